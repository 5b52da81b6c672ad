//! Fuzzes the methods of object classes, on objects in states from recorded calls.

use std::collections::HashMap;

use cls::testing::Object;

use crate::decoders::{Run, Target, unhex};
use crate::noise::Noise;

/// The object's state is saved after every few calls.
const KEPT_EVERY: usize = 5;

/// The only method that may need much memory for a small input: an object map has a state for each of up to 256 million
/// objects.
const LARGE: &str = "object_map_resize";

pub fn all() -> Vec<Target> {
    let methods: Vec<(&str, &str)> =
        cls::CLASSES.iter().flat_map(|c| c.methods.iter().map(|m| (c.name, m.name))).collect();
    let (mut objects, mut kept) = (HashMap::<&str, (Object, usize, usize)>::new(), vec![Object::default()]);
    let (mut seeds, mut large) = (Vec::new(), Vec::new());
    // An input consists of the numbers of a saved state and a method, and the method's input.
    for line in include_str!("../../cls/testdata/calls.txt").lines().filter(|l| !l.starts_with('#')) {
        let fields: Vec<&str> = line.split(' ').collect();
        let input = unhex(fields[3].trim_matches('-'));
        let (object, calls, state) = objects.entry(fields[0]).or_default();
        if fields[1] == "-" {
            (object.exists, object.data) = (true, input);
        } else {
            let method = methods.iter().position(|m| *m == (fields[1], fields[2])).expect("a method that there is");
            let seed = [&(*state as u16).to_le_bytes()[..], &(method as u16).to_le_bytes(), &input].concat();
            if fields[2] == LARGE { &mut large } else { &mut seeds }.push(seed);
            // Other tests check its result.
            let _ = object.call(fields[1], fields[2], &input);
        }
        *calls += 1;
        if calls.is_multiple_of(KEPT_EVERY) {
            *state = kept.len();
            kept.push(object.clone());
        }
    }
    // Methods without recorded calls begin with inputs whose fields are all empty, with and without a version.
    let recorded: Vec<[u8; 2]> = seeds.iter().chain(&large).map(|seed| [seed[2], seed[3]]).collect();
    for method in (0..methods.len() as u16).map(u16::to_le_bytes).filter(|method| !recorded.contains(method)) {
        let starts: [&[u8]; 2] = [&[], &[1, 1, 64, 0, 0, 0]];
        seeds.extend(starts.map(|start| [&[0, 0], &method[..], start, &[0; 64]].concat()));
    }
    let target = |name: &str, seeds, at_rest, is_meant: fn(&str) -> bool| {
        let (methods, kept) = (methods.clone(), kept.clone());
        let run: Run = Box::new(move |_: &mut Noise, bytes: &[u8]| {
            let Some(([s0, s1, m0, m1], input)) = bytes.split_first_chunk::<4>() else { return };
            let (class, method) = methods[usize::from(u16::from_le_bytes([*m0, *m1])) % methods.len()];
            if is_meant(method) {
                let mut object = kept[usize::from(u16::from_le_bytes([*s0, *s1])) % kept.len()].clone();
                let _ = object.call(class, method, input);
            }
        });
        Target { name: name.to_owned(), seeds, per_byte: 64, at_rest, run }
    };
    vec![
        target("object classes", seeds, 8 << 20, |method| method != LARGE),
        target(LARGE, large, 512 << 20, |method| method == LARGE),
    ]
}
