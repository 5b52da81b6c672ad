//! A store with one file from a backup, or from another store, is refused before anything is written.

use os::{Coll, Transaction, TxOp};
use store::{Geometry, Store, fsck};
use types::{HObject, Uuid};

use crate::files::Dir;
use crate::gen_txn::options;

const RING: usize = 2 << 20;
/// Written to the log, and past it.
const SMALL: usize = 16 << 10;
const LARGE: usize = 64 << 10;

fn new(name: &str, uuid: u8) -> Dir {
    let dir = Dir(std::env::temp_dir().join(format!("spirula-mixed-{}-{name}", std::process::id())));
    let geometry = Geometry { uuid: Uuid([uuid; 16]), size: 32 << 20, wal_ring: RING as u64 };
    Store::mkfs(&dir.0, &geometry, Default::default()).unwrap();
    run(&dir, &[TxOp::MkColl { coll: Coll::Meta, bits: 0 }, write(SMALL)]).close().unwrap();
    dir
}

fn write(len: usize) -> TxOp {
    let data = vec![(len >> 10) as u8; len].into();
    TxOp::Write { coll: Coll::Meta, oid: HObject::default().into(), off: 0, data, fadvise: 0 }
}

fn run(dir: &Dir, ops: &[TxOp]) -> Store {
    let store = Store::open_unthreaded(&dir.0, options()).unwrap();
    for op in ops {
        store.submit(1, &Transaction { ops: vec![op.clone()] }).unwrap();
        store.commit_step().unwrap();
    }
    store
}

fn read(dir: &Dir, name: &str) -> Vec<u8> {
    std::fs::read(dir.0.join(name)).unwrap()
}

/// Why the store does not open with this file. With its own, it is intact afterwards.
fn refusal(dir: &Dir, name: &str, other: &[u8]) -> String {
    let own = read(dir, name);
    std::fs::write(dir.0.join(name), other).unwrap();
    let opened = Store::open_unthreaded(&dir.0, options()).map(drop);
    std::fs::write(dir.0.join(name), own).unwrap();
    assert_eq!(fsck(&dir.0), []);
    opened.unwrap_err().to_string()
}

#[test]
fn old_metadata_does_not_make_the_log_overwrite_newer_data() {
    let dir = new("reused", 1);
    let old = read(&dir, "kv");
    for len in [SMALL, LARGE, LARGE, LARGE] {
        run(&dir, &[write(len)]).close().unwrap();
    }
    assert!(refusal(&dir, "kv", &old).contains("the metadata is older than the log"));
}

#[test]
fn files_from_different_rounds_of_the_log_are_refused() {
    let dir = new("rounds", 1);
    let (kv, wal) = (read(&dir, "kv"), read(&dir, "wal"));
    run(&dir, &vec![write(SMALL); 3 * RING / SMALL]).close().unwrap();
    assert!(refusal(&dir, "kv", &kv).contains("the metadata is older than the log"));
    let grown = [&wal[..], &vec![0; RING - wal.len()]].concat();
    assert!(refusal(&dir, "wal", &grown).contains("the log is older than the metadata"));
}

#[test]
fn the_log_of_another_store_does_not_pass_for_an_empty_one() {
    let (dir, other) = (new("ours", 1), new("theirs", 2));
    assert!(refusal(&dir, "wal", &read(&other, "wal")).contains("the log belongs to another store"));
}

#[test]
fn the_log_is_not_replayed_into_the_data_of_another_store() {
    let (dir, other) = (new("replays", 1), new("victim", 2));
    drop(run(&dir, &[write(SMALL + 1)]));
    let swap = || {
        let (ours, theirs, aside) = (dir.0.join("block"), other.0.join("block"), dir.0.join("aside"));
        [(&ours, &aside), (&theirs, &ours), (&aside, &theirs)].map(|(from, to)| std::fs::rename(from, to).unwrap())
    };
    let before = read(&other, "block");
    swap();
    let refused = Store::open_unthreaded(&dir.0, options()).unwrap_err().to_string();
    assert!(refused.contains("`block` belongs to another store"), "{refused}");
    assert_eq!(store::repair(&dir.0, store::Depth::All, false).unwrap_err().to_string(), refused);
    swap();
    assert!(read(&other, "block") == before);
    assert_eq!((fsck(&dir.0), fsck(&other.0)), (vec![], vec![]));
}

#[test]
fn data_with_a_damaged_label_or_none_is_used() {
    let dir = new("label", 1);
    for damaged in [10..11, 0..4096] {
        let mut block = read(&dir, "block");
        block[damaged].fill(0);
        std::fs::write(dir.0.join("block"), block).unwrap();
        run(&dir, &[write(LARGE)]).close().unwrap();
        assert_eq!(fsck(&dir.0), []);
    }
}

#[test]
fn growing_with_an_old_superblock_cuts_nothing_off() {
    let dir = new("grown", 1);
    let old = read(&dir, "superblock");
    Store::grow(&dir.0, 64 << 20).unwrap();
    let write_at = |off| TxOp::Write {
        coll: Coll::Meta,
        oid: HObject::default().into(),
        off,
        data: vec![7; 1 << 20].into(),
        fadvise: 0,
    };
    run(&dir, &(0..48).map(|n| write_at(n << 20)).collect::<Vec<_>>()).close().unwrap();
    std::fs::write(dir.0.join("superblock"), old).unwrap();
    let done = store::repair(&dir.0, store::Depth::All, false).unwrap();
    assert!(done.repaired.is_empty() && done.unrepaired.len() == 1, "{done:?}");
    assert!(done.unrepaired[0].1.contains("bluestore_block_size"), "{done:?}");
    let size = Store::grow(&dir.0, 40 << 20).unwrap();
    assert_eq!((fsck(&dir.0), size), (vec![], 64 << 20));
}

#[test]
fn a_link_to_a_file_that_is_not_mounted_is_no_reason_to_give_up_the_store() {
    for name in ["block", "kv", "wal"] {
        let dir = new("unmounted", 1);
        std::fs::remove_file(dir.0.join(name)).unwrap();
        std::os::unix::fs::symlink("mounted/later", dir.0.join(name)).unwrap();
        let found = fsck(&dir.0);
        assert!(found.len() == 1 && found[0].1 == store::Remedy::CorrectDevices, "{found:?}");
    }
}
