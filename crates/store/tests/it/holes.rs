//! A store in a folder gives the space of deleted data back to its file system.

use os::{Coll, MemStore, ObjectRead, Transaction, TxOp};
use store::sim::{CrashLoss, SimDisk};
use store::{BlockDevice, FileSystem, OpenError, Options, Store, Superblock};

use crate::full::{OBJECT, remove, write};
use crate::gen_txn::{Rng, apply_both, contents, findings, first_txn, object, options, superblock, txn};

fn open(disk: &SimDisk, superblock: &Superblock) -> Store {
    Store::open_devices(disk.devices(), Options { discard: true, ..options() }, "sim", superblock).unwrap()
}

fn commit(store: &Store, txns: impl IntoIterator<Item = Transaction>) {
    for txn in txns {
        store.submit(0, &txn).unwrap();
        store.commit_step().unwrap();
    }
}

/// Writes 40 MiB and deletes all but a tenth, without returning any space.
fn write_and_delete(disk: &SimDisk) {
    let store = crate::gen_txn::open(disk).unwrap();
    commit(&store, [first_txn()].into_iter().chain((0..160).map(write)));
    commit(&store, (0..160).filter(|n| n % 10 != 9).map(remove));
    store.close().unwrap();
    assert!(disk.block.allocated() >= 40 << 20);
}

#[test]
fn space_that_was_freed_before_the_start_is_returned_except_for_a_margin() {
    let disk = SimDisk::new();
    write_and_delete(&disk);
    open(&disk, &superblock()).close().unwrap();
    assert!((9 << 20..11 << 20).contains(&disk.block.allocated()), "{}", disk.block.allocated());
    assert_eq!(findings(&disk), []);
}

#[test]
fn what_a_store_with_holes_promises_can_be_written_to_a_full_file_system() {
    for restarts in [false, true] {
        let (disk, space) = SimDisk::within(60 << 20);
        write_and_delete(&disk);
        let mut store = open(&disk, &superblock());
        commit(&store, [write(1000)]);
        if restarts {
            store.close().unwrap();
            store = open(&disk, &superblock());
        }
        space.set_used_by_others(u64::MAX);
        let (before, fit) = (disk.block.allocated(), store.statfs().available / OBJECT as u64);
        assert!(fit > 10 && before < 12 << 20, "{fit} objects, {before} bytes");
        commit(&store, (2000..2000 + fit).map(write));
        assert_eq!(disk.block.allocated(), before, "no hole is filled");
        assert_eq!(store.read(Coll::Meta, &object(159), 0, u64::MAX).unwrap().unwrap(), vec![159; OBJECT]);
    }
}

#[test]
fn metadata_gets_the_space_of_deleted_data_on_a_full_file_system() {
    let (disk, space) = SimDisk::within(60 << 20);
    let store = open(&disk, &superblock());
    // Every other object of 64 KiB stays, so the gaps are too short for ordinary holes.
    let data = |n| bytes::Bytes::from(vec![n as u8 | 1; 64 << 10]);
    let write = |n| TxOp::Write { coll: Coll::Meta, oid: object(n), off: 0, data: data(n), fadvise: 0 };
    commit(&store, [first_txn()].into_iter().chain((0..400).map(|n| Transaction { ops: vec![write(n)] })));
    commit(&store, (0..400).step_by(2).map(remove));
    store.close().unwrap();
    let store = open(&disk, &superblock());
    space.set_used_by_others(u64::MAX);
    let (mut rng, promised) = (Rng(1), store.statfs().available);
    assert!(promised > 4 << 20, "half of {promised} bytes must exceed the reserve");
    for n in 0..promised / 2 / 20_000 {
        let value = rng.noise(20_000);
        let keys = [("key".into(), value.into())].into();
        commit(&store, [Transaction { ops: vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(2000 + n), keys }] }]);
    }
    store.close().unwrap();
    let store = open(&disk, &superblock());
    for n in (1..400).step_by(2) {
        assert!(store.read(Coll::Meta, &object(n), 0, u64::MAX).unwrap().unwrap() == data(n), "object {n}");
    }
    assert_eq!(findings(&disk), []);
}

#[test]
fn metadata_is_merged_in_the_space_of_deleted_data_if_the_file_system_filled_up_while_the_store_was_closed() {
    let (disk, space) = SimDisk::within(60 << 20);
    write_and_delete(&disk);
    space.set_reserve(0).unwrap();
    space.set_used_by_others(u64::MAX);
    let (store, mut rng) = (crate::gen_txn::open(&disk).unwrap(), Rng(1));
    let before = disk.kv.len();
    for _ in 0..300 {
        let value = rng.noise(60_000);
        let keys = [("key".into(), value.into())].into();
        commit(&store, [Transaction { ops: vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(2000), keys }] }]);
    }
    assert!(disk.kv.len() < before + (2 << 20), "from {before} to {} bytes", disk.kv.len());
}

fn open_with_long_log(disk: &SimDisk) -> Result<Store, OpenError> {
    Store::open_devices(disk.devices(), Options::default(), "sim", &Superblock { wal_ring: 16 << 20, ..superblock() })
}

/// Deletes so many objects, and then leaves more metadata in the log than the reserve has space for. Returns the contents.
fn delete_and_fill_the_log(disk: &SimDisk, deleted: u64) -> MemStore {
    let (mut rng, mut model) = (Rng(1), MemStore::new());
    let mut run = |txns: Vec<Transaction>| {
        let store = open_with_long_log(disk).unwrap();
        for txn in txns {
            apply_both(&store, &mut model, 0, &txn);
            store.commit_step().unwrap();
        }
        store
    };
    let first = [first_txn()].into_iter().chain((0..100).map(write)).chain((40..40 + deleted).map(remove));
    run(first.collect()).close().unwrap();
    let mut omap = |n, len| {
        let value = rng.noise(len);
        let keys = [("key".into(), value.into())].into();
        Transaction { ops: vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(n), keys }] }
    };
    // The first omap is too large for a record, and is spilled into `block`.
    run(vec![omap(200, 1_500_000), write(300), remove(99), omap(201, 900_000), omap(202, 900_000)]);
    model
}

#[test]
fn a_replay_gets_the_space_of_deleted_data_wherever_the_power_fails() {
    let ((disk, space), mut rng) = (SimDisk::within(60 << 20), Rng(2));
    let expected = contents(&delete_and_fill_the_log(&disk, 40)).unwrap();
    space.set_used_by_others(u64::MAX);
    for steps in 0.. {
        let first = disk.crash(CrashLoss::Random, &mut |n| rng.below(n));
        first.fail_after(Some(steps));
        let is_done = open_with_long_log(&first).is_ok();
        let second = first.crash(CrashLoss::Random, &mut |n| rng.below(n));
        assert!(contents(&open_with_long_log(&second).unwrap()).unwrap() == expected, "after {steps} steps");
        if is_done {
            assert!(first.discarded() > 2 << 20, "{}", first.discarded());
            break;
        }
    }
}

#[test]
fn a_replay_without_enough_space_leaves_the_blocks_that_its_log_needs() {
    let (disk, space) = SimDisk::within(60 << 20);
    let expected = contents(&delete_and_fill_the_log(&disk, 8)).unwrap();
    space.set_used_by_others(u64::MAX);
    assert!(open_with_long_log(&disk).is_err() && disk.discarded() > 0);
    space.set_used_by_others(0);
    assert!(contents(&open_with_long_log(&disk).unwrap()).unwrap() == expected);
}

#[test]
fn a_write_does_not_punch_all_free_blocks_if_a_snapshot_has_them() {
    let (disk, space) = SimDisk::within(60 << 20);
    write_and_delete(&disk);
    disk.block.snapshot();
    let options = Options { discard: true, ..options() };
    let devices = disk.devices();
    let (kv, _store) = (devices.kv.clone(), Store::open_devices(devices, options, "sim", &superblock()).unwrap());
    space.set_used_by_others(u64::MAX);
    let before = disk.discarded();
    kv.write_at(kv.len(), &[1; 8192]).unwrap();
    assert_eq!(disk.discarded() - before, 1 << 20);
}

#[test]
fn with_a_snapshot_of_its_file_a_store_promises_only_what_the_file_system_has() {
    let (disk, _space) = SimDisk::within(60 << 20);
    write_and_delete(&disk);
    disk.block.snapshot();
    // The second round has only the space that deleting the first one's objects has freed.
    for _ in 0..2 {
        let store = open(&disk, &superblock());
        let fit = store.statfs().available / OBJECT as u64;
        assert!((50..80).contains(&fit), "{fit} objects");
        commit(&store, (2000..2000 + fit).map(write));
        commit(&store, (2000..2000 + fit).map(remove));
        store.close().unwrap();
    }
}

#[test]
fn free_blocks_that_a_snapshot_does_not_share_stay_available() {
    let (disk, space) = SimDisk::within(60 << 20);
    let store = crate::gen_txn::open(&disk).unwrap();
    commit(&store, [first_txn()].into_iter().chain((0..80).map(write)));
    disk.block.snapshot();
    commit(&store, (80..160).map(write).chain((80..160).map(remove)));
    store.close().unwrap();
    let store = crate::gen_txn::open(&disk).unwrap();
    space.set_used_by_others(u64::MAX);
    let fit = store.statfs().available / OBJECT as u64;
    assert!(fit > 70, "{fit} objects");
    commit(&store, (2000..2000 + fit).map(write));
}

#[test]
fn no_crash_needs_what_has_become_a_hole() {
    let (mut disk, mut rng, mut model, mut returned) = (SimDisk::new(), Rng(3), MemStore::new(), 0);
    let mut store = open(&disk, &superblock());
    apply_both(&store, &mut model, 0, &first_txn());
    for round in 0..12 {
        for n in 1000..1060 {
            apply_both(&store, &mut model, 0, &if round % 2 == 0 { write(n) } else { remove(n) });
            apply_both(&store, &mut model, 0, &txn(&mut rng));
            let before = disk.discarded();
            store.commit_step().unwrap();
            if disk.discarded() > before {
                returned += disk.discarded();
                disk = disk.crash(CrashLoss::Random, &mut |n| rng.below(n));
                store = open(&disk, &superblock());
                assert!(contents(&store).unwrap() == contents(&model).unwrap(), "round {round}, object {n}");
            }
        }
    }
    store.close().unwrap();
    assert!(returned > 20 << 20, "{returned}");
    assert_eq!(findings(&disk), []);
}

#[test]
fn an_idle_store_discards_what_was_deleted() {
    // Too large for deletions to fill an overlay or the log.
    let (size, wal_ring) = (256 << 20, 4 << 20);
    for disk in [SimDisk::new(), SimDisk::raw(size, wal_ring, &[])] {
        let (devices, superblock) = match disk.is_raw() {
            true => disk.raw_devices().unwrap(),
            false => (disk.devices(), Superblock { size, wal_ring, ..superblock() }),
        };
        let options = Options { discard: true, ..Options::default() };
        let store = Store::open_devices(devices, options, "sim", &superblock).unwrap();
        commit(&store, [first_txn()].into_iter().chain((0..300).map(write)));
        let before = disk.discarded();
        commit(&store, (0..300).map(remove));
        assert!(disk.discarded() - before > 32 << 20, "raw: {}", disk.is_raw());
    }
}
