//! Full disks, and file systems that run full below a store: it takes no more, goes on, and opens again.

use bytes::Bytes;
use os::{Coll, MemStore, ObjectRead, Transaction, TxOp};
use store::sim::{CrashLoss, SimDisk};
use store::{FileSystem, Options, Store, SubmitError, Superblock};
use types::{GHObject, PgId};

use crate::gen_txn::{
    self, Place, Rng, apply_both, contents, contents_of, findings, first_txn, object, open_compressing, options,
    superblock, txn,
};

pub const OBJECT: usize = 256 << 10;

pub fn write(n: u64) -> Transaction {
    let data = Bytes::from(vec![n as u8 | 1; OBJECT]);
    Transaction { ops: vec![TxOp::Write { coll: Coll::Meta, oid: object(n), off: 0, data, fadvise: 0 }] }
}

pub fn remove(n: u64) -> Transaction {
    Transaction { ops: vec![TxOp::Remove { coll: Coll::Meta, oid: object(n) }] }
}

fn open(disk: &SimDisk, superblock: &Superblock) -> Store {
    Store::open_devices(disk.devices(), options(), "sim", superblock).unwrap()
}

fn available(store: &Store) -> u64 {
    store.statfs().available
}

#[test]
fn a_store_promises_what_the_file_system_has_and_no_more() {
    let (disk, space) = SimDisk::within(24 << 20);
    let store = open(&disk, &superblock());
    store.submit(0, &first_txn()).unwrap();
    store.commit_step().unwrap();
    let before = available(&store);
    assert!((16 << 20..24 << 20).contains(&before), "{before}");
    space.set_used_by_others(10 << 20);
    let after = available(&store);
    assert!(after <= before - (9 << 20) && after > 0, "{after}");
    space.set_used_by_others(u64::MAX);
    assert_eq!(available(&store), 0);
}

#[test]
fn a_full_file_system_ends_no_store_and_deleted_space_is_used_again() {
    let (disk, space) = SimDisk::within(24 << 20);
    let superblock = superblock();
    let mut store = open(&disk, &superblock);
    store.submit(0, &first_txn()).unwrap();
    store.commit_step().unwrap();
    let mut token = 1;
    let mut run = |store: &Store, txn: &Transaction| {
        store.submit(token, txn).unwrap();
        assert_eq!(store.commit_step().unwrap(), [token]);
        token += 1;
    };
    let mut written = 0;
    while available(&store) > 2 * OBJECT as u64 {
        run(&store, &write(written));
        written += 1;
    }
    assert!(written > 40, "{written}");
    // Others take what is left, to the last byte.
    space.set_used_by_others(u64::MAX);
    assert_eq!(available(&store), 0);
    for n in 0..20 {
        run(&store, &remove(n));
    }
    store.close().unwrap();
    store = open(&disk, &superblock);
    let free = available(&store);
    assert!(free > 10 * OBJECT as u64, "{free}");
    for n in 0..10 {
        run(&store, &write(1000 + n));
    }
    for n in (20..written).chain(1000..1010) {
        let read = store.read(Coll::Meta, &object(n), 0, u64::MAX).unwrap().unwrap();
        assert!(read.len() == OBJECT && read.iter().all(|b| *b == n as u8 | 1), "object {n}");
    }
}

#[test]
fn what_is_committed_to_make_room_for_a_write_is_reported_as_well() {
    let store = open(&SimDisk::new(), &superblock());
    store.submit(0, &first_txn()).unwrap();
    // Three times the size of the store.
    let all: Vec<u64> = (0..=3 * superblock().size / OBJECT as u64).collect();
    all[1..].iter().for_each(|token| store.submit(*token, &write(7)).unwrap());
    assert_eq!(store.commit_step().unwrap(), all);
}

#[test]
fn a_nearly_full_disk_takes_each_transaction_as_a_whole_or_not_at_all() {
    let places = [Place::Files, Place::Raw, Place::Separate, Place::SmallDb];
    for (seed, place) in (0..8).zip(places.into_iter().cycle()) {
        let open = |disk: &SimDisk| match seed / 4 {
            0 => gen_txn::open(disk).unwrap(),
            _ => open_compressing(disk, seed).unwrap(),
        };
        let (mut disk, mut rng, mut model) = (place.disk(), Rng(seed), MemStore::new());
        let mut store = open(&disk);
        apply_both(&store, &mut model, 0, &first_txn());
        let filler = |op: &dyn Fn(Coll, GHObject) -> TxOp, n: u64| {
            let mut oid = object(n);
            oid.hobj.pool = 2;
            Transaction { ops: vec![op(Coll::Pg(PgId::new(2, 0).into()), oid)] }
        };
        let data = Bytes::from(vec![7; OBJECT]);
        let write = |coll, oid| TxOp::Write { coll, oid, off: 0, data: data.clone(), fadvise: 0 };
        let block = |coll, oid| TxOp::Write { coll, oid, off: 0, data: data.slice(..4096), fadvise: 0 };
        let remove = |coll, oid| TxOp::Remove { coll, oid };
        store.submit(0, &filler(&|coll, _| TxOp::MkColl { coll, bits: 0 }, 0)).unwrap();
        let large = (0..).take_while(|n| store.submit(*n, &filler(&write, *n)).is_ok()).count() as u64;
        let small = (large..).take_while(|n| store.submit(*n, &filler(&block, *n)).is_ok()).count() as u64;
        store.submit(0, &filler(&remove, 0)).unwrap();

        let same = |store: &Store, model: &MemStore| {
            let of_store = contents_of(store, &model.collections()).unwrap();
            of_store == contents(model).unwrap()
        };
        let (mut taken, mut refused) = (0, 0);
        for i in 0..400 {
            let txn = txn(&mut rng);
            let mut next = model.clone();
            match (store.submit(i, &txn), next.apply(&txn)) {
                (Ok(()), Ok(())) => (model, taken) = (next, taken + 1),
                (Err(SubmitError::Refused(_)), Err(_)) => {}
                (Err(SubmitError::NoSpace { .. }), _) => refused += 1,
                (a, b) => panic!("seed {seed}, step {i}: the store says {a:?}, the model {b:?}"),
            }
            if rng.below(4) == 0 {
                store.commit_step().unwrap();
            }
            if i % 100 == 0 {
                store.commit_step().unwrap();
                assert!(same(&store, &model), "seed {seed}, step {i}");
                disk = disk.crash(CrashLoss::Random, &mut |n| rng.below(n));
                store = open(&disk);
                assert!(same(&store, &model), "seed {seed}, after a crash at step {i}");
            }
        }
        assert!(taken > 50 && refused > 0, "seed {seed}: {taken} were taken, {refused} refused");
        (0..large + small).for_each(|n| store.submit(n, &filler(&remove, n)).unwrap());
        (0..large / 2).for_each(|n| store.submit(n, &filler(&write, n)).unwrap());
        store.close().unwrap();
        assert_eq!(findings(&disk), [], "seed {seed}");
    }
}

#[test]
fn a_short_log_takes_all_that_waits_when_the_file_system_runs_low() {
    let (disk, space) = SimDisk::within(64 << 20);
    let superblock = Superblock { wal_ring: 16 << 20, ..superblock() };
    let options = Options { overlay_bytes: 64 << 20, ..options() };
    let store = Store::open_devices(disk.devices(), options, "sim", &superblock).unwrap();
    store.submit(0, &first_txn()).unwrap();
    store.commit_step().unwrap();
    let data = Bytes::from(vec![7; 16 << 10]);
    let write = |n| Transaction {
        ops: vec![TxOp::Write { coll: Coll::Meta, oid: object(n), off: 0, data: data.clone(), fadvise: 0 }],
    };
    let mut written = 0;
    let mut submit = |mib: u64| {
        (0..mib * 64).for_each(|_| {
            written += 1;
            store.submit(written, &write(written)).unwrap();
        });
        written
    };
    submit(1);
    store.commit_step().unwrap();
    let last = submit(3);
    space.set_used_by_others(52 << 20);
    assert_eq!(store.commit_step().unwrap().last(), Some(&last));
}

#[test]
fn what_was_deleted_makes_room_on_a_full_file_system_at_once() {
    let (disk, space) = SimDisk::within(48 << 20);
    // Nothing else leads to a checkpoint.
    let superblock = Superblock { size: 1 << 30, wal_ring: 16 << 20, ..superblock() };
    let options = Options { overlay_bytes: 64 << 20, ..options() };
    let store = Store::open_devices(disk.devices(), options, "sim", &superblock).unwrap();
    let run = |txn: &Transaction| {
        store.submit(0, txn).unwrap();
        store.commit_step().unwrap();
    };
    run(&first_txn());
    let fill =
        |from: u64| (from..).take_while(|_| available(&store) > 2 * OBJECT as u64).map(|n| run(&write(n))).count();
    let written = fill(0) as u64;
    space.set_used_by_others(u64::MAX);
    (0..written).for_each(|n| run(&remove(n)));
    assert!(fill(1000) as u64 > written * 3 / 4);
}

#[test]
fn a_large_write_gets_the_space_of_what_was_deleted_just_before() {
    let (disk, space) = SimDisk::within(64 << 20);
    let superblock = Superblock { size: 1 << 30, wal_ring: 16 << 20, ..superblock() };
    let options = Options { overlay_bytes: 64 << 20, ..options() };
    let store = Store::open_devices(disk.devices(), options, "sim", &superblock).unwrap();
    let run = |txn: &Transaction| {
        store.submit(0, txn).unwrap();
        store.commit_step().unwrap();
    };
    run(&first_txn());
    (0..).take_while(|_| available(&store) > 16 << 20).for_each(|n| run(&write(n)));
    (0..(12 << 20) / OBJECT as u64).for_each(|n| run(&remove(n)));
    let data = vec![7; available(&store) as usize - (2 << 20)].into();
    run(&Transaction { ops: vec![TxOp::Write { coll: Coll::Meta, oid: object(1000), off: 0, data, fadvise: 0 }] });
    assert!(space.reserve() > 0);
}

#[test]
fn a_log_that_went_round_early_goes_on_when_the_file_system_has_space_again() {
    for low_for in (100..800).step_by(100) {
        let (disk, space) = SimDisk::within(1 << 30);
        let superblock = Superblock { size: 1 << 30, wal_ring: 64 << 20, ..superblock() };
        let options = Options { overlay_bytes: 64 << 20, ..options() };
        space.set_used_by_others(960 << 20);
        let store = Store::open_devices(disk.devices(), options, "sim", &superblock).unwrap();
        store.submit(0, &first_txn()).unwrap();
        let data = Bytes::from(vec![7; 16 << 10]);
        for n in 0..low_for + 1100 {
            if n == low_for {
                space.set_used_by_others(0);
            }
            let op = TxOp::Write { coll: Coll::Meta, oid: object(n % 8), off: 0, data: data.clone(), fadvise: 0 };
            store.submit(n, &Transaction { ops: vec![op] }).unwrap();
            store.commit_step().unwrap_or_else(|e| panic!("low for {low_for} writes, at {n}: {e}"));
        }
    }
}
