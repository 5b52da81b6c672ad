//! Clients that die after any number of writes, or do not get the reply to the last one: another client repeats the
//! operation, and all data is as expected, also where the object maps decide what is read.

use std::sync::Arc;

use bytes::Bytes;
use cls::rbd::BitVector;
use denc::{ByteStr, to_bytes};
use sorted::SortedMap;
use types::errno::{EEXIST, EINVAL, ENOENT};

use crate::clone::metadata;
use crate::directory::{CHILDREN, DIRECTORY, TRASH};
use crate::header::Header;
use crate::object_map::{map_object, state};
use crate::testing::Fake;
use crate::tests::{OBJECT, Random, contents, small};
use crate::{CloneOptions, Image, Pool, Quiesce, Result, Snap, Writer, clone, create, quiet, remove};

const SIZE: u64 = 7 * OBJECT + 100;
const VICTIM: u64 = 77;

/// The contents of the image, with an empty name, and of its snapshots.
type Contents = SortedMap<String, Vec<u8>>;

/// An image with random data and two snapshots.
fn image(pool: &Pool, of_clone: bool, random: &mut Random) -> Contents {
    let fill = |image: &Image, random: &mut Random| {
        for step in 0..8_u8 {
            let at = random.below(SIZE);
            let len = (1 + random.below(2 * OBJECT)).min(SIZE - at);
            image.write(at, &Bytes::from(vec![random.below(250) as u8 + 1 + step % 2; len as usize])).expect("written");
        }
    };
    if of_clone {
        create(pool, "parent", SIZE, &small()).expect("created");
        let parent = Writer::open(pool, "parent").expect("open");
        fill(&parent, random);
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        clone(&parent, "s", pool, "disk", &CloneOptions::default()).expect("a clone");
        // It stays in the trash until the clone no longer needs it.
        parent.snap_remove("s").expect("removed");
    } else {
        create(pool, "disk", SIZE, &small()).expect("created");
    }
    let image = Writer::open(pool, "disk").expect("open");
    let mut all = Contents::new();
    for snap in ["one", "two"] {
        image.write(random.below(SIZE - 100), &Bytes::from(vec![7; 100])).expect("written");
        image.snap_create(snap, Quiesce::Skip).expect("a snapshot");
        all.insert(snap.to_owned(), contents(&image));
    }
    if !of_clone {
        fill(&image, random);
    }
    all.insert(String::new(), contents(&image));
    all
}

fn check(pool: &Pool, expected: &Contents, when: &str) {
    let header = Image::open(pool, "disk").expect("open").header().expect("its header");
    let snaps: Vec<_> = header.snaps.values().map(|snap| snap.name.clone()).collect();
    assert_eq!(snaps.len(), expected.len() - 1, "{when}: {snaps:?}");
    for (snap, data) in expected {
        let open = || {
            let image = Image::open(pool, "disk")?;
            if snap.is_empty() { Ok(image) } else { image.at_snap(snap) }
        };
        let image = open().expect("open");
        assert!(contents(&image) == *data, "{when}: '{snap}'");
        image.load_object_map().expect("its map");
        assert!(contents(&image) == *data, "{when}: '{snap}' with its map");
    }
}

/// Kills a client after each possible number of writes during `what`, and repeats that with another client. `change` turns
/// the contents before into those afterwards.
fn kill_during(name: &str, what: impl Fn(&Image) -> Result<()>, change: impl Fn(&mut Contents)) {
    for (of_clone, cut_off) in [(false, false), (false, true), (true, false), (true, true)] {
        for writes in 0.. {
            let fake = Arc::new(Fake::default());
            let (pool, victims) = (fake.pool(10), fake.pool(VICTIM));
            let mut expected = image(&pool, of_clone, &mut Random(writes + 1));
            let victim = Writer::open(&victims, "disk").expect("open");
            match cut_off {
                false => fake.kill_after(VICTIM, writes as u32),
                true => fake.cut_off_after(VICTIM, writes as u32),
            }
            // EINVAL: an image without a parent cannot be flattened.
            let has_ended = matches!(what(&victim), Ok(()) | Err(EINVAL));
            fake.kill(VICTIM);
            let (kind, how) =
                (["an image", "a clone"][usize::from(of_clone)], ["killed", "cut off"][usize::from(cut_off)]);
            let when = format!("{name} of {kind}, {how} after {writes} writes");
            let other = Writer::open(&pool, "disk").expect("open");
            match what(&other) {
                // It was complete.
                Ok(()) | Err(EEXIST | ENOENT | EINVAL) => {}
                Err(errno) => panic!("{when}: {errno}"),
            }
            change(&mut expected);
            check(&pool, &expected, &when);
            // The maps also have to be right for later writes.
            let now = expected.get_mut("").expect("the image");
            for at in (0..now.len()).step_by(OBJECT as usize / 2) {
                now[at] = 255;
                other.write(at as u64, &Bytes::from_static(&[255])).expect("written");
            }
            check(&pool, &expected, &format!("{when}, and written"));
            if has_ended {
                break;
            }
        }
    }
}

#[test]
fn a_write() {
    let data = Bytes::from(vec![9; 2 * OBJECT as usize]);
    kill_during(
        "write",
        |image| image.write(OBJECT / 2, &data),
        |all| {
            all.get_mut("").expect("the image")[OBJECT as usize / 2..][..data.len()].fill(9);
        },
    );
}

#[test]
fn a_discard() {
    let (at, len) = (OBJECT / 2, 3 * OBJECT);
    kill_during(
        "discard",
        |image| image.zero(at, len),
        |all| {
            all.get_mut("").expect("the image")[at as usize..][..len as usize].fill(0);
        },
    );
}

#[test]
fn a_new_size() {
    let (small, large) = (2 * OBJECT + 50, 12 * OBJECT);
    let resize = |image: &Image| {
        image.resize(small, true, &quiet)?;
        image.resize(large, true, &quiet)
    };
    kill_during("resize", resize, |all| {
        let now = all.get_mut("").expect("the image");
        now.truncate(small as usize);
        now.resize(large as usize, 0);
    });
}

#[test]
fn a_new_snapshot() {
    kill_during(
        "snap create",
        |image| image.snap_create("three", Quiesce::Skip),
        |all| {
            all.insert("three".to_owned(), all[""].clone());
        },
    );
}

#[test]
fn the_removal_of_a_snapshot() {
    kill_during("snap rm", |image| image.snap_remove("one"), |all| drop(all.remove("one")));
}

#[test]
fn a_new_snapshot_completes_the_removal_of_another_one() {
    for writes in 0..12 {
        let fake = Arc::new(Fake::default());
        image(&fake.pool(10), false, &mut Random(1));
        fake.kill_after(VICTIM, writes);
        let _ = Writer::open(&fake.pool(VICTIM), "disk").and_then(|victim| victim.snap_remove("one"));
        let image = Writer::open(&fake.pool(10), "disk").expect("open");
        image.snap_create("three", Quiesce::Skip).expect("a snapshot");
        let header = image.header().expect("its header");
        assert!(header.snaps.values().all(Snap::is_users), "after {writes} writes: {:?}", header.snaps);
    }
}

#[test]
fn the_changes_of_a_removed_snapshot_pass_the_next_one_if_that_is_half_removed() {
    for writes in 0..12 {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        let id = create(&pool, "disk", SIZE, &small()).expect("created");
        let image = Writer::open(&pool, "disk").expect("open");
        for snap in ["base", "changed", "half", "last"] {
            if matches!(snap, "base" | "changed") {
                image.write(0, &Bytes::from(snap)).expect("written");
            }
            image.snap_create(snap, Quiesce::Skip).expect("a snapshot");
        }
        drop(image);
        fake.kill_after(VICTIM, writes);
        let _ = Writer::open(&fake.pool(VICTIM), "disk").and_then(|victim| victim.snap_remove("half"));
        fake.kill(VICTIM);
        let image = Writer::open(&pool, "disk").expect("open");
        image.snap_remove("changed").expect("removed");
        let _ = image.snap_remove("half");
        assert_eq!(state_in_snap(&pool, &id, "last", 0), state::EXISTS, "after {writes} writes");
    }
}

fn state_in_snap(pool: &Pool, id: &str, snap: &str, no: u64) -> u8 {
    let snap = Header::read(pool, id).expect("a header").snap_named(snap).expect("a snapshot").id;
    pool.ask::<BitVector>(&map_object(id, snap), "rbd", "object_map_load", &[]).expect("a map").get(no)
}

#[test]
fn a_clone_that_is_shrunk_again_keeps_the_changes_in_its_snapshots_maps() {
    for writes in 0..12 {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        create(&pool, "parent", 2 * OBJECT, &small()).expect("created");
        let parent = Writer::open(&pool, "parent").expect("open");
        parent.write(OBJECT, &Bytes::from("parent")).expect("written");
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        let id = clone(&parent, "s", &pool, "disk", &CloneOptions::default()).expect("a clone");
        let victim = Writer::open(&fake.pool(VICTIM), "disk").expect("open");
        for snap in ["one", "two"] {
            victim.write(OBJECT, &Bytes::from(snap)).expect("written");
            victim.snap_create(snap, Quiesce::Skip).expect("a snapshot");
        }
        fake.kill_after(VICTIM, writes);
        let _ = victim.resize(OBJECT, true, &quiet);
        fake.kill(VICTIM);
        Writer::open(&pool, "disk").and_then(|image| image.resize(OBJECT, true, &quiet)).expect("shrunk");
        assert_eq!(state_in_snap(&pool, &id, "two", 1), state::EXISTS, "after {writes} writes");
    }
}

#[test]
fn a_rollback() {
    kill_during(
        "snap rollback",
        |image| image.snap_rollback("one", &quiet),
        |all| {
            all.insert(String::new(), all["one"].clone());
        },
    );
}

#[test]
fn flattening() {
    kill_during("flatten", |image| image.flatten(&quiet), |_| ());
}

/// An image with data, metadata and the protected snapshot `s`, so that cloning it takes every step.
fn protected_parent(pool: &Pool) -> Writer {
    create(pool, "parent", SIZE, &small()).expect("created");
    let parent = Writer::open(pool, "parent").expect("open");
    parent.write(OBJECT, &Bytes::from_static(b"inherited")).expect("written");
    let mut pairs: SortedMap<ByteStr, Bytes> = SortedMap::new();
    pairs.insert(ByteStr::from("key"), Bytes::from_static(b"value"));
    pool.change(&parent.header_object(), "metadata_set", &to_bytes(&pairs, 0)).expect("set");
    parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
    parent.snap_protect("s").expect("protected");
    parent
}

#[test]
fn an_interrupted_clone_can_be_removed_and_made_again() {
    for (old_format, cut_off) in [(false, false), (false, true), (true, false), (true, true)] {
        let options = CloneOptions { old_format, ..CloneOptions::default() };
        for writes in 0_u32.. {
            let when = format!("after {writes} writes (old format: {old_format}, cut off: {cut_off})");
            let fake = Arc::new(Fake::default());
            let (pool, victims) = (fake.pool(10), fake.pool(VICTIM));
            let parent = protected_parent(&pool);
            let victims_parent = Image::open(&victims, "parent").expect("open");
            match cut_off {
                false => fake.kill_after(VICTIM, writes),
                true => fake.cut_off_after(VICTIM, writes),
            }
            let has_ended = clone(&victims_parent, "s", &victims, "disk", &options).is_ok();
            fake.kill(VICTIM);
            if !has_ended {
                // The first write takes the name.
                let removed = if writes == 0 && !cut_off { Err(ENOENT) } else { Ok(()) };
                assert_eq!(remove(&pool, "disk", &quiet), removed, "{when}");
                assert_eq!(clone(&parent, "s", &pool, "disk", &options).map(drop), Ok(()), "{when}");
            }
            let disk = Image::open(&pool, "disk").expect("open");
            assert!(contents(&disk) == contents(&parent), "{when}");
            assert_eq!(metadata(&disk).expect("its metadata").len(), 1, "{when}");
            // A clone that is still registered would keep the snapshot, and with it the parent.
            assert_eq!(remove(&pool, "disk", &quiet), Ok(()), "{when}");
            assert_eq!(parent.snap_unprotect("s"), Ok(()), "{when}");
            assert_eq!(parent.snap_remove("s"), Ok(()), "{when}");
            drop(parent);
            assert_eq!(remove(&pool, "parent", &quiet), Ok(()), "{when}");
            let left: Vec<String> = fake.names().into_iter().filter(|name| name.as_str() != CHILDREN).collect();
            assert_eq!(left, [DIRECTORY, TRASH], "{when}");
            if has_ended {
                break;
            }
        }
    }
}
