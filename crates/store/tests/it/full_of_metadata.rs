//! Disks that are full, and have much metadata: it can be removed, and then its space is free.

use std::assert_matches;

use bytes::Bytes;
use os::{Coll, ObjectRead, Transaction, TxOp};
use store::sim::{CrashLoss, SimDisk};
use store::{Options, Remedy, Role, Store, Superblock};
use types::GHObject;

use crate::gen_txn::{Rng, first_txn, object, superblock};

const MIB: u64 = 1 << 20;
const SIZE: u64 = 160 * MIB;
const OMAPS: u64 = 40;
const KEYS: usize = 400;
const COLL: Coll = Coll::Meta;

fn parts(disk: &SimDisk) -> (store::Devices, Superblock) {
    match disk.is_raw() {
        true => disk.raw_devices().unwrap(),
        false => (disk.devices(), Superblock { size: 1 << 30, wal_ring: 8 * MIB, ..superblock() }),
    }
}

fn open(disk: &SimDisk) -> Store {
    let (devices, superblock) = parts(disk);
    Store::open_devices(devices, Options::default(), "sim", &superblock).unwrap()
}

fn check(disk: &SimDisk) {
    let (devices, superblock) = parts(disk);
    assert_eq!(store::fsck_devices(&devices, &superblock), []);
}

fn run(store: &Store, op: TxOp) {
    store.submit(0, &Transaction { ops: vec![op] }).unwrap();
    store.commit_step().unwrap();
}

fn write(oid: GHObject, len: usize) -> TxOp {
    TxOp::Write { coll: COLL, oid, off: 0, data: Bytes::from(vec![7; len]), fadvise: 0 }
}

/// A raw device and a file system, each with 64 MB of omaps, in keys of this length, and data in the rest.
fn full_disks(key_len: usize) -> [SimDisk; 2] {
    [SimDisk::raw(SIZE, 8 * MIB, &[]), SimDisk::within(SIZE).0].map(|disk| {
        let (store, mut rng) = (open(&disk), Rng(4));
        store.submit(0, &first_txn()).unwrap();
        let mut random = |len: usize| rng.noise(len as u64);
        for n in 0..OMAPS {
            let keys = (0..KEYS).map(|_| (random(key_len).into(), random(4000 - key_len).into())).collect();
            run(&store, TxOp::OmapSet { coll: COLL, oid: object(n), keys });
        }
        store.close().unwrap();
        let store = open(&disk);
        for n in (1000..).take_while(|_| store.statfs().available > 3 * MIB) {
            run(&store, write(object(n), 256 << 10));
        }
        store.close().unwrap();
        disk
    })
}

fn remove_every_other_omap(store: &Store) {
    (0..OMAPS).step_by(2).for_each(|n| run(store, TxOp::Remove { coll: COLL, oid: object(n) }));
}

fn assert_others_are_whole(store: &Store) {
    for n in (1..OMAPS).step_by(2) {
        assert_eq!(store.whole_omap(COLL, &object(n)).unwrap().len(), KEYS);
    }
}

/// With short keys it is the merges that would need more space than there is, with long ones the removals themselves.
#[test]
fn removed_omaps_give_their_space_back_without_further_writes() {
    for key_len in [16, 3900] {
        for disk in full_disks(key_len) {
            let store = open(&disk);
            remove_every_other_omap(&store);
            store.close().unwrap();
            check(&disk);
            let store = open(&disk);
            store.commit_step().unwrap();
            let space = store.statfs();
            assert!(space.available > SIZE / 16, "keys of {key_len}, raw {}: {space:?}", disk.is_raw());
            assert_others_are_whole(&store);
            store.close().unwrap();
            check(&disk);
        }
    }
}

/// Writes a block to an object of the OSD's own, such as a map.
fn write_for_osd(store: &Store, n: u64) -> Result<(), store::SubmitError> {
    let mut oid = object(n);
    oid.hobj.pool = -1;
    let taken = store.submit(0, &Transaction { ops: vec![write(oid, 4096)] });
    store.commit_step().unwrap();
    taken
}

/// Writes maps until an OSD could not start any more; returns the number of the first one that is refused.
fn fill_with_maps(disk: &SimDisk) -> u64 {
    // Closing may free some blocks.
    (0..2).fold(0, |first, _| {
        let store = open(disk);
        let refused = (first..).find(|n| write_for_osd(&store, *n).is_err()).unwrap();
        store.close().unwrap();
        refused
    })
}

/// `store remove-pg` updates the OSD's superblock first, and is needed most when maps have taken all they may.
#[test]
fn a_tool_can_write_for_the_osd_when_the_osd_cannot() {
    let [disk, _] = full_disks(16);
    let refused = fill_with_maps(&disk);

    let (devices, superblock) = parts(&disk);
    let options = Options { uses_last_blocks: true, ..Options::default() };
    let store = Store::open_devices(devices, options, "sim", &superblock).unwrap();
    write_for_osd(&store, refused).unwrap();
    (1000..1020).for_each(|n| run(&store, TxOp::Remove { coll: COLL, oid: object(n) }));
    store.close().unwrap();
    check(&disk);
    write_for_osd(&open(&disk), refused + 1).unwrap();
}

/// As when a pool is deleted: the store is never idle, and the rows that mark all objects as removed exceed the free space.
#[test]
fn many_objects_can_be_removed_from_a_full_disk_without_a_pause() {
    let raw = || SimDisk::raw(SIZE, 8 * MIB, &[]);
    for (disk, data_len) in [(raw(), 100), (raw(), 0), (SimDisk::within(SIZE).0, 100), (SimDisk::within(SIZE).0, 0)] {
        let mut rng = Rng(5);
        let mut with_long_name = |n| {
            let mut oid = object(n);
            oid.hobj.oid = rng.noise(600).into();
            oid
        };
        let objects: Vec<GHObject> = (0..20_000).map(&mut with_long_name).collect();
        let in_batches = |store: &Store, op: &dyn Fn(GHObject) -> TxOp| {
            for batch in objects.chunks(30) {
                store.submit(0, &Transaction { ops: batch.iter().cloned().map(op).collect() }).unwrap();
                store.commit_step().unwrap();
            }
        };
        let store = open(&disk);
        store.submit(0, &first_txn()).unwrap();
        in_batches(&store, &|oid| write(oid, data_len));
        store.close().unwrap();
        let store = open(&disk);
        for n in (100_000..).take_while(|_| store.statfs().available > 3 * MIB) {
            run(&store, write(object(n), 256 << 10));
        }
        store.close().unwrap();
        // Removing empty objects frees nothing before a merge, which needs the reserve.
        let refused = if disk.is_raw() && data_len > 0 { fill_with_maps(&disk) } else { 0 };

        let store = open(&disk);
        in_batches(&store, &|oid| TxOp::Remove { coll: COLL, oid });
        store.close().unwrap();
        check(&disk);
        let store = open(&disk);
        store.commit_step().unwrap();
        write_for_osd(&store, refused).unwrap();
    }
}

#[test]
fn removed_omaps_are_replayed_on_a_full_disk() {
    for disk in full_disks(3900) {
        let (store, mut rng) = (open(&disk), Rng(1));
        remove_every_other_omap(&store);
        let disk = disk.crash(CrashLoss::Random, &mut |n| rng.below(n));
        let store = open(&disk);
        // A map, without which an OSD cannot start.
        let mut map = object(0);
        map.hobj.pool = -1;
        run(&store, write(map, 64 << 10));
        assert_others_are_whole(&store);
        store.close().unwrap();
        check(&disk);
    }
}

#[test]
fn power_can_fail_while_their_space_is_given_back() {
    const CRASHES: usize = 8;
    let mut rng = Rng(2);
    for removed in full_disks(16) {
        remove_every_other_omap(&open(&removed));
        let copy = || removed.crash(CrashLoss::None, &mut |_| 0);
        // A step without transactions tidies.
        let (steps, expected) = {
            let disk = copy();
            let (store, ops) = (open(&disk), disk.ops());
            let expected = store.statfs().available + SIZE / 16;
            store.commit_step().unwrap();
            assert!(store.statfs().available > expected, "raw {}", disk.is_raw());
            (disk.ops() - ops, expected)
        };
        for step in (0..steps).step_by(steps as usize / CRASHES) {
            let disk = copy();
            let store = open(&disk);
            disk.fail_after(Some(step));
            assert!(store.commit_step().is_err(), "step {step} of {steps}");
            let disk = disk.crash(CrashLoss::Random, &mut |n| rng.below(n));
            let store = open(&disk);
            store.commit_step().unwrap();
            assert!(store.statfs().available > expected, "step {step} of {steps}, raw {}", disk.is_raw());
            assert_others_are_whole(&store);
            store.close().unwrap();
            check(&disk);
        }
    }
}

#[test]
fn a_large_change_is_refused_if_its_checkpoint_would_not_fit() {
    let mut rng = Rng(3);
    let value = Bytes::from(rng.noise(16 * MIB));
    // The second of two has to leave room for the checkpoint of the first.
    for (available, count, accepted) in [(20, 1, 0), (36, 1, 1), (40, 2, 1), (52, 2, 2)] {
        let disk = SimDisk::raw(SIZE, 8 * MIB, &[]);
        let store = open(&disk);
        store.submit(0, &first_txn()).unwrap();
        for n in (1000..).take_while(|_| store.statfs().available > available * MIB) {
            run(&store, write(object(n), 1 << 20));
        }
        let set = |n| TxOp::OmapSet { coll: COLL, oid: object(n), keys: [("key".into(), value.clone())].into() };
        let fits = |n: &u64| store.submit(0, &Transaction { ops: vec![set(*n)] }).is_ok();
        assert_eq!((0..count).filter(fits).count(), accepted, "with {available} MiB");
        store.close().unwrap();
        check(&disk);
    }
}

/// The index of a segment repeats keys that differ only at their ends.
#[test]
fn long_keys_are_refused_if_their_checkpoint_would_not_fit() {
    let mut rng = Rng(3);
    let noise: Bytes = rng.noise(MIB).into();
    for (key_len, value_len) in [(noise.len(), 0), (16_000, 0), (4000, 4200)] {
        let disk = SimDisk::raw(SIZE, 64 * MIB, &[]);
        let store = open(&disk);
        store.submit(0, &first_txn()).unwrap();
        for n in (1000..).take_while(|_| store.statfs().available > 16 * MIB) {
            run(&store, write(object(n), 1 << 20));
        }
        let fits = |i: &usize| {
            let row = |j: usize| ([&noise[..key_len], &[*i as u8, j as u8]].concat().into(), noise.slice(..value_len));
            let keys = (0..noise.len() / (key_len + value_len)).map(row).collect();
            store.submit(0, &Transaction { ops: vec![TxOp::OmapSet { coll: COLL, oid: object(0), keys }] }).is_ok()
        };
        let accepted = (0..20).take_while(fits).count();
        store.close().unwrap();
        check(&disk);
        assert!((4..16).contains(&accepted), "{accepted} MiB");
    }
}

#[test]
fn their_removal_is_refused_too() {
    let mut rng = Rng(3);
    let noise = rng.noise(16_000);
    let accepted = [26, 48].map(|available| {
        let disk = SimDisk::raw(SIZE, 8 * MIB, &[]);
        let store = open(&disk);
        store.submit(0, &first_txn()).unwrap();
        let keys = (0..800_u16).map(|n| ([&noise[..], &n.to_be_bytes()].concat().into(), Bytes::new())).collect();
        run(&store, TxOp::OmapSet { coll: COLL, oid: object(0), keys });
        store.close().unwrap();
        let store = open(&disk);
        for n in (1000..).take_while(|_| store.statfs().available > available * MIB) {
            run(&store, write(object(n), 1 << 20));
        }
        let all = TxOp::OmapRmRange { coll: COLL, oid: object(0), first: "".into(), last: vec![0xff; 9].into() };
        let accepted = store.submit(0, &Transaction { ops: vec![all] }).is_ok();
        store.close().unwrap();
        check(&disk);
        accepted
    });
    assert_eq!(accepted, [false, true]);
}

/// A raw disk that is full of data, with a log that has room for more metadata than the disk has.
fn full_of_data(others: &[(Role, u64)]) -> (SimDisk, Store) {
    let disk = SimDisk::raw(SIZE, 32 * MIB, others);
    let store = open(&disk);
    store.submit(0, &first_txn()).unwrap();
    for n in (1000..).take_while(|_| store.statfs().available > MIB) {
        run(&store, write(object(n), 1 << 20));
    }
    store.close().unwrap();
    let store = open(&disk);
    (disk, store)
}

/// Something like the log of a PG.
fn log_of(n: u64, entries: usize, rng: &mut Rng) -> Transaction {
    let mut random = |len| rng.noise(len);
    let keys = (0..entries).map(|_| (random(30).into(), random(200).into())).collect();
    Transaction { ops: vec![TxOp::OmapSet { coll: COLL, oid: object(n), keys }] }
}

#[test]
fn rows_are_refused_while_the_store_can_still_start_and_delete() {
    for others in [&[][..], &[(Role::Db, 64 * MIB)]] {
        let ((disk, store), mut rng) = (full_of_data(others), Rng(5));
        let fits = |n: &u64| store.submit(0, &log_of(*n, 3000, &mut rng)).is_ok() && store.commit_step().is_ok();
        let accepted = (0..100).take_while(fits).count() as u64;
        assert!(accepted > 20 * others.len() as u64 && accepted < 100, "{accepted}");
        let disk = disk.crash(CrashLoss::All, &mut |_| 0);
        check(&disk);
        let store = open(&disk);
        assert_eq!(store.whole_omap(COLL, &object(accepted - 1)).unwrap().len(), 3000);
        let mut map = object(0);
        map.hobj.pool = -1;
        run(&store, write(map, 64 << 10));
        // The next attempt gets these blocks without waiting for a checkpoint.
        (1000..1010).for_each(|n| run(&store, TxOp::Remove { coll: COLL, oid: object(n) }));
        store.submit(0, &log_of(accepted, 3000, &mut rng)).unwrap();
        store.close().unwrap();
        check(&disk);
    }
}

#[test]
fn data_leaves_space_for_the_rows_that_wait_for_a_checkpoint() {
    let (disk, mut rng) = (SimDisk::raw(SIZE, 32 * MIB, &[]), Rng(9));
    let store = open(&disk);
    let submit = |txn: Transaction| store.submit(0, &txn);
    submit(first_txn()).unwrap();
    (0..16).for_each(|n| submit(log_of(n, 3000, &mut rng)).unwrap());
    let put = |n| submit(Transaction { ops: vec![write(object(n), 1 << 20)] });
    (1000..).take_while(|_| store.statfs().available > MIB).for_each(|n| put(n).expect("it was said to fit"));
    let refusal = (2000..).find_map(|n| put(n).err());
    assert_matches!(refusal, Some(store::SubmitError::NoSpace { .. }));
    store.close().unwrap();
    check(&disk);
}

#[test]
fn rows_and_their_merges_leave_space_for_maps() {
    for (entries, others) in [(150, &[][..]), (1500, &[(Role::Db, 64 * MIB)])] {
        let ((disk, mut store), mut rng, mut n) = (full_of_data(others), Rng(7), 0);
        for start in 0..4 {
            while store.submit(0, &log_of(n, entries, &mut rng)).is_ok() {
                store.commit_step().unwrap();
                n += 1;
            }
            store.commit_step().unwrap();
            drop(store);
            store = open(&disk);
            let mut map = object(start);
            map.hobj.pool = -1;
            run(&store, write(map, 64 << 10));
        }
    }
}

#[test]
fn rows_can_be_removed_after_others_were_refused() {
    for others in [&[][..], &[(Role::Db, 64 * MIB)]] {
        let ((disk, store), mut rng, mut n) = (full_of_data(others), Rng(8), 0);
        for entries in [1500, 150] {
            while store.submit(0, &log_of(n, entries, &mut rng)).is_ok() {
                store.commit_step().unwrap();
                n += 1;
            }
        }
        let keys = store.whole_omap(COLL, &object(0)).unwrap().into_iter().map(|(key, _)| key).collect();
        run(&store, TxOp::OmapRm { coll: COLL, oid: object(0), keys });
        (1..n).for_each(|n| run(&store, TxOp::Remove { coll: COLL, oid: object(n) }));
        store.close().unwrap();
        let store = open(&disk);
        store.commit_step().unwrap();
        // Without that device, there were too few rows to be worth a merge.
        assert!(store.submit(0, &log_of(n, 1500, &mut rng)).is_ok() || others.is_empty());
        store.close().unwrap();
        check(&disk);
    }
}

/// Deleting a clone sets the owners of its blocks again, and the snapset of its head.
#[test]
fn a_clone_can_be_removed_after_rows_were_refused() {
    let (disk, mut rng) = (SimDisk::raw(SIZE, 32 * MIB, &[]), Rng(8));
    let store = open(&disk);
    store.submit(0, &first_txn()).unwrap();
    let [head, clone] = [500, 501].map(object);
    let data = Bytes::from(vec![7; MIB as usize]);
    for off in (0..120).map(|n| n * MIB) {
        run(&store, TxOp::Write { coll: COLL, oid: head.clone(), off, data: data.clone(), fadvise: 0 });
    }
    // In each group of blocks, there are ten different numbers of owners.
    for off in (0..240).map(|group| group * MIB / 2) {
        let share = |n: u64| TxOp::CloneRange {
            coll: COLL,
            oid: head.clone(),
            dest: object(500 + n),
            off,
            len: n << 12,
            dest_off: off,
        };
        store.submit(0, &Transaction { ops: (1..=10).map(share).collect() }).unwrap();
        store.commit_step().unwrap();
    }
    let snapset = |oid: &GHObject, rng: &mut Rng| {
        let value = rng.noise(50_000).into();
        TxOp::SetAttrs { coll: COLL, oid: oid.clone(), attrs: [("snapset".into(), value)].into() }
    };
    run(&store, snapset(&head, &mut rng));
    store.close().unwrap();
    let store = open(&disk);
    for n in (1000..).take_while(|_| store.statfs().available > MIB) {
        run(&store, write(object(n), 1 << 20));
    }
    let fits = |n: &u64| store.submit(0, &log_of(*n, 150, &mut rng)).is_ok() && store.commit_step().is_ok();
    assert!((0..500).take_while(fits).count() < 500);
    assert!(store.submit(0, &Transaction { ops: vec![snapset(&clone, &mut rng)] }).is_err(), "that one is new");
    run(&store, TxOp::Remove { coll: COLL, oid: clone });
    run(&store, snapset(&head, &mut rng));
    let disk = disk.crash(CrashLoss::All, &mut |_| 0);
    write_for_osd(&open(&disk), 200_000).unwrap();
    check(&disk);
}

#[test]
fn fsck_says_if_the_replay_has_no_space() {
    let (mut disk, mut rng, mut numbers) = (full_of_data(&[]).0, Rng(6), 0..1000);
    // Such small changes are never refused. It is the OSD that stops writing when its disk is full.
    for _ in 0..10 {
        let (devices, superblock) = parts(&disk);
        let Ok(store) = Store::open_devices(devices, Options::default(), "sim", &superblock) else { break };
        let failure = numbers.find_map(|n| store.submit(0, &log_of(n, 100, &mut rng)).err());
        assert_matches!(failure, Some(store::SubmitError::Failed(_)));
        disk = disk.crash(CrashLoss::None, &mut |_| 0);
    }
    let (devices, superblock) = parts(&disk);
    let ops = disk.ops();
    let remedies: Vec<Remedy> = store::fsck_devices(&devices, &superblock).iter().map(|f| f.1).collect();
    assert_eq!((remedies, disk.ops()), (vec![Remedy::Enlarge], ops));
    assert!(Store::open_devices(devices, Options::default(), "sim", &superblock).is_err());
}

/// Sets and removes rows of all sizes, and data, on a disk that is full most of the time. Up to `key_max` bytes of a row are
/// in its key. Returns how much was refused.
fn churn(seed: u64, steps: u64, key_max: usize) -> u64 {
    const OBJECTS: u64 = 400;
    let (mut rng, mut refused) = (Rng(seed), 0);
    let db = [(Role::Db, 32 * MIB)];
    let disk = SimDisk::raw(96 * MIB, [4, 16][rng.below(2) as usize] * MIB, &db[..rng.below(3) as usize / 2]);
    let noise: Bytes = rng.noise(16 * MIB).into();
    let mut store = open(&disk);
    store.submit(0, &first_txn()).unwrap();
    let (mut len, mut data_share, commit_one_in) = (0, 0, 1 + rng.below(20));
    for step in 0..steps {
        if step % 100 == 0 {
            len = [100, 4000, 100_000, 1 << 20, 3 << 20, 8 << 20][rng.below(6) as usize];
            data_share = rng.below(5);
        }
        let (oid, rows) = (object(rng.below(OBJECTS)), 1 + rng.below(500_000 / len.max(1000) as u64));
        let op = match rng.below(10) {
            // An OSD takes no writes then.
            _ if store.statfs().available < MIB => TxOp::Remove { coll: COLL, oid },
            0..2 => TxOp::Remove { coll: COLL, oid },
            n if n < 2 + data_share => write(oid, 1 << 20),
            _ => {
                let row = |_| {
                    let from = rng.below(8 * MIB) as usize;
                    let (key, value) = noise[from..from + len].split_at(len.min(key_max));
                    // Keys that begin alike are long in the index of a segment too.
                    let unique = rng.next().to_le_bytes();
                    let key = if seed.is_multiple_of(2) { [&unique, key] } else { [&noise[..key.len()], &unique] };
                    (key.concat().into(), noise.slice_ref(value))
                };
                TxOp::OmapSet { coll: COLL, oid, keys: (0..rows).map(row).collect() }
            }
        };
        refused += u64::from(store.submit(0, &Transaction { ops: vec![op] }).is_err());
        if rng.below(commit_one_in) == 0 {
            store.commit_step().unwrap_or_else(|why| panic!("seed {seed}, step {step}: {why}"));
        }
        if rng.below(100) == 0 {
            store.close().unwrap_or_else(|why| panic!("seed {seed}, step {step}: {why}"));
            store = open(&disk);
            write_for_osd(&store, OBJECTS).unwrap_or_else(|why| panic!("seed {seed}, step {step}: {why}"));
        }
    }
    (0..OBJECTS).for_each(|n| run(&store, TxOp::Remove { coll: COLL, oid: object(n) }));
    store.compact();
    store.commit_step().unwrap();
    assert!(store.statfs().available > 48 * MIB, "seed {seed}: {:?}", store.statfs());
    refused
}

#[test]
fn whatever_a_full_raw_device_accepts_can_be_checkpointed_and_removed_again() {
    // A merge meets a removed row that fits nowhere; the only gaps are on `block.db`; rows are larger than the gaps; merging
    // such rows would leave no space for maps.
    for seed in [20, 33, 41, 3] {
        assert!(churn(seed, 1500, 0) > 0, "seed {seed} never fills the disk");
    }
}

#[test]
fn the_same_holds_with_long_keys() {
    // The keys would fill the manifest; those of a removed omap are larger than the gaps.
    for (seed, steps, key_max) in [(1, 400, 1 << 20), (4, 400, 30_000), (12, 1200, 1 << 20)] {
        assert!(churn(seed, steps, key_max) > 0, "seed {seed} never fills the disk");
    }
}

const ROWS: u64 = 100;

fn key(n: u64, row: u64) -> denc::ByteStr {
    let mut rng = Rng(n * ROWS + row + 1);
    rng.noise(256).into()
}

fn remove_keys(n: u64) -> TxOp {
    TxOp::OmapRm { coll: COLL, oid: object(n), keys: (0..ROWS).map(|row| key(n, row)).collect() }
}

/// Fills a raw disk with omaps without values, and returns their number.
fn fill_with_keys(open: &dyn Fn() -> Store) -> u64 {
    let (store, mut omaps) = (open(), 0);
    store.submit(0, &first_txn()).unwrap();
    while store.statfs().available > 3 * MIB {
        let keys = (0..ROWS).map(|row| (key(omaps, row), Bytes::new())).collect();
        run(&store, TxOp::OmapSet { coll: COLL, oid: object(omaps), keys });
        omaps += 1;
    }
    store.close().unwrap();
    let store = open();
    store.commit_step().unwrap();
    for n in (100_000..).take_while(|_| store.statfs().available > MIB / 4) {
        run(&store, write(object(n), 64 << 10));
    }
    store.close().unwrap();
    omaps
}

/// Rows that are all key take as much again when they are marked as removed. A sixteenth of them is more than is free.
#[test]
fn a_disk_that_is_full_of_keys_can_be_emptied_bit_by_bit() {
    let disk = SimDisk::raw(SIZE, 8 * MIB, &[]);
    let omaps = fill_with_keys(&|| open(&disk));
    let mut store = open(&disk);
    for n in (0..omaps / 4).step_by(4) {
        run(&store, remove_keys(n));
        if n % 80 == 0 {
            store.close().unwrap();
            store = open(&disk);
            write_for_osd(&store, 200_000).unwrap_or_else(|why| panic!("{n} of {omaps}: {why}"));
            store.commit_step().unwrap();
        }
    }
    assert!(store.statfs().available > SIZE / 32, "{:?}", store.statfs());
    store.close().unwrap();
    check(&disk);
}

#[test]
fn keys_can_be_removed_from_a_full_disk_without_a_pause() {
    let full = SimDisk::raw(SIZE, 8 * MIB, &[]);
    let omaps = fill_with_keys(&|| open(&full));
    // A merge gets to the last ones last.
    for removed in [0..omaps / 4, omaps - omaps / 4..omaps] {
        let disk = full.crash(CrashLoss::None, &mut |_| 0);
        let store = open(&disk);
        removed.for_each(|n| run(&store, remove_keys(n)));
        let disk = disk.crash(CrashLoss::All, &mut |_| 0);
        write_for_osd(&open(&disk), 200_000).unwrap();
        check(&disk);
    }
}

/// As after `store remove-pg`. The OSD writes its maps before the store has been idle.
#[test]
fn a_few_omaps_that_are_removed_make_room_for_maps() {
    let disk = SimDisk::raw(SIZE, 8 * MIB, &[]);
    let omaps = fill_with_keys(&|| open(&disk));
    let refused = fill_with_maps(&disk);
    let store = open(&disk);
    (0..omaps / 40).for_each(|n| run(&store, TxOp::Remove { coll: COLL, oid: object(n) }));
    store.close().unwrap();
    let store = open(&disk);
    (refused..refused + 100).for_each(|n| write_for_osd(&store, n).unwrap());
    store.close().unwrap();
    check(&disk);
}

#[test]
fn a_store_with_threads_waits_for_its_merges_too() {
    let lab = crate::raw::Lab::new("full-of-keys");
    let devices = store::DevicePaths { block: lab.device("block", SIZE), wal: None, db: None };
    let dir = lab.mkfs("osd.0", &devices).unwrap();
    let omaps = fill_with_keys(&|| Store::open_unthreaded(&dir, Options::default()).unwrap());
    let store = Store::open(&dir, Options::default(), |_| ()).unwrap();
    for n in omaps - omaps / 4..omaps {
        store.submit(0, &Transaction { ops: vec![remove_keys(n)] }).unwrap();
    }
    let mut maps = object(200_000);
    maps.hobj.pool = -1;
    store.submit(0, &Transaction { ops: vec![write(maps, 16 << 20)] }).unwrap();
    store.close().unwrap();
    assert_eq!(store::fsck(&dir), []);
}
