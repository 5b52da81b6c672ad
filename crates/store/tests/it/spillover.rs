//! Metadata that has overflowed `block.db` returns there, and a compaction frees the space of outdated rows.

use bytes::Bytes;
use os::{Coll, ObjectRead, Transaction, TxOp};
use store::sim::{CrashLoss, SimDisk};
use store::{BlockDevice, Role, Store};

use crate::gen_txn::{Place, Rng, findings, first_txn, object, open, superblock};

const MIB: u64 = 1 << 20;

fn value(n: u64) -> Bytes {
    let mut rng = Rng(n + 1);
    rng.noise(100_000).into()
}

fn run(store: &Store, op: TxOp) {
    store.submit(1, &Transaction { ops: vec![op] }).unwrap();
    store.commit_step().unwrap();
}

fn set(store: &Store, n: u64) {
    run(store, TxOp::OmapSet { coll: Coll::Meta, oid: object(n), keys: [("key".into(), value(n))].into() });
}

fn spilled(store: &Store) -> u64 {
    store.faster_devices().spilled
}

/// Writes omaps until so many bytes have spilled over, and returns their number.
fn overflow(disk: &SimDisk, bytes: u64) -> u64 {
    let store = open(disk).unwrap();
    store.submit(0, &first_txn()).unwrap();
    let count = (0..).take_while(|_| spilled(&store) < bytes).map(|n| set(&store, n)).count();
    store.close().unwrap();
    count as u64
}

/// A disk whose `block.db` has overflowed and was then enlarged, and its number of omaps. Segments have 1 MiB.
fn enlarged() -> (SimDisk, u64) {
    let disk = SimDisk::raw(1 << 30, superblock().wal_ring, &[(Role::Db, 12 * MIB)]);
    let count = overflow(&disk, 3 * MIB);
    disk.kv.set_len(40 * MIB).unwrap();
    disk.kv.sync().unwrap();
    disk.grow().unwrap();
    (disk, count)
}

fn close_and_check(store: Store, disk: &SimDisk, count: u64) {
    for n in 0..count {
        assert!(store.whole_omap(Coll::Meta, &object(n)).unwrap() == [("key".into(), value(n))], "omap {n}");
    }
    store.close().unwrap();
    assert_eq!(findings(disk), []);
}

#[test]
fn metadata_returns_when_most_of_it_has_been_removed() {
    let disk = Place::Separate.disk();
    let count = overflow(&disk, 4 * MIB);
    let store = open(&disk).unwrap();
    let space = store.statfs();
    assert!(space.available > space.total / 4, "it is not nearly full: {space:?}");
    (1..count).for_each(|n| run(&store, TxOp::Remove { coll: Coll::Meta, oid: object(n) }));
    store.commit_step().unwrap();
    assert_eq!(spilled(&store), 0);
    close_and_check(store, &disk, 1);
}

#[test]
fn metadata_returns_to_an_enlarged_device_and_leaves_its_space_to_data() {
    let (disk, count) = enlarged();
    let store = open(&disk).unwrap();
    let expected = store.statfs().available + spilled(&store);
    store.commit_step().unwrap();
    assert_eq!((spilled(&store), store.statfs().available), (0, expected));
    close_and_check(store, &disk, count);
}

#[test]
fn power_can_fail_at_each_step_of_its_return() {
    let ((before, count), mut rng) = (enlarged(), Rng(2));
    let failures = (0..).take_while(|step| {
        let disk = before.crash(CrashLoss::None, &mut |_| 0);
        let store = open(&disk).unwrap();
        disk.fail_after(Some(*step));
        let has_failed = store.commit_step().is_err();
        for lost in [CrashLoss::All, CrashLoss::Random] {
            let disk = disk.crash(lost, &mut |n| rng.below(n));
            let store = open(&disk).unwrap();
            store.commit_step().unwrap();
            assert_eq!(spilled(&store), 0, "step {step}");
            close_and_check(store, &disk, count);
        }
        has_failed
    });
    assert!(failures.count() > 12);
}

#[test]
fn what_the_disk_has_returned_wrongly_does_not_replace_the_original() {
    let (disk, count) = enlarged();
    let store = open(&disk).unwrap();
    disk.block.misread_everything();
    store.commit_step().unwrap();
    assert_eq!(spilled(&store), 0);
    close_and_check(store, &disk, count);
}

#[test]
fn a_segment_that_cannot_be_read_stays_and_the_others_return() {
    let (disk, count) = enlarged();
    let store = open(&disk).unwrap();
    disk.block.fail_reads(3);
    store.commit_step().unwrap();
    assert_eq!(spilled(&store), MIB);
    close_and_check(store, &disk, count);
}

#[test]
fn a_compaction_frees_the_space_of_rows_that_were_removed_or_replaced() {
    const OMAPS: u64 = 200;
    for place in [Place::Files, Place::Raw] {
        let disk = place.disk();
        let store = open(&disk).unwrap();
        store.submit(0, &first_txn()).unwrap();
        (0..OMAPS).chain(0..OMAPS / 4).for_each(|n| set(&store, n));
        (OMAPS / 2..OMAPS).for_each(|n| run(&store, TxOp::Remove { coll: Coll::Meta, oid: object(n) }));
        let before = store.statfs().internal_metadata;
        store.compact();
        assert!(store.is_compacting());
        store.commit_step().unwrap();
        assert!(!store.is_compacting());
        let after = store.statfs().internal_metadata;
        assert!(after + 8 * MIB < before && after < 16 * MIB, "{place:?}: from {before} to {after} bytes");
        close_and_check(store, &disk, OMAPS / 2);
    }
}
