//! Replays calls that were recorded on Ceph, on in-memory objects. `tests/clients/rbd_calls.py` has the list of calls; it
//! can record them again and replay them on a cluster.

use sorted::SortedMap;
use types::UTime;

use crate::testing::Object;

const CALLS: &str = include_str!("../testdata/calls.txt");

fn unhex(hex: &str) -> Vec<u8> {
    let digit = |b: u8| (b as char).to_digit(16).expect("hex") as u8;
    hex.trim_matches('-').as_bytes().as_chunks::<2>().0.iter().map(|p| digit(p[0]) << 4 | digit(p[1])).collect()
}

/// Masks what differs between runs: UUIDs, and times within this range of seconds.
fn mask_random(mut data: Vec<u8>, span: &std::ops::RangeInclusive<u32>) -> Vec<u8> {
    let is_uuid = |text: &[u8]| std::str::from_utf8(text).is_ok_and(|t| t.parse::<types::Uuid>().is_ok());
    for at in 0..data.len().saturating_sub(35) {
        if is_uuid(&data[at..at + 36]) {
            data[at..at + 36].fill(b'u');
        }
    }
    for at in 0..data.len().saturating_sub(7) {
        if span.contains(&u32::from_le_bytes(data[at..at + 4].try_into().expect("4 bytes"))) {
            data[at..at + 8].fill(b't');
        }
    }
    data
}

#[test]
fn every_recorded_call_returns_what_it_returns_on_ceph() {
    let (header, calls) = CALLS.split_once('\n').expect("a line that says when");
    let times: Vec<u32> = header.split([' ', ':']).filter_map(|word| word.parse().ok()).collect();
    let span = times[0]..=times[1];
    let (mut objects, mut wrong, mut count) = (SortedMap::<&str, Object>::new(), Vec::new(), 0);
    for line in calls.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let &[oid, class, method, input, errno, output] = &fields[..] else { panic!("six fields: {line}") };
        let object = objects.entry(oid).or_default();
        object.now = UTime { sec: times[0], nsec: 5 };
        count += 1;
        let answer = if class == "-" {
            (object.exists, object.data) = (true, unhex(input));
            Ok(Vec::new())
        } else {
            object.call(class, method, &unhex(input))
        };
        let expected = match errno.parse().expect("an errno") {
            0 => Ok(unhex(output)),
            errno => Err(errno),
        };
        let comparable = |answer: Result<Vec<u8>, i32>| answer.map(|data| mask_random(data, &span));
        if comparable(answer.clone()) != comparable(expected) {
            let shown = answer.map(|data| data.iter().map(|b| format!("{b:02x}")).collect::<String>());
            wrong.push(format!("{count}. {line}\n  here {shown:?}"));
        }
    }
    assert!(wrong.is_empty(), "{} of {count} answers differ:\n{}", wrong.len(), wrong.join("\n"));
}
