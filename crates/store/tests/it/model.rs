use denc::ByteStr;
use os::{Coll, MemStore, ObjectRead, Statfs, Transaction, TxOp};
use store::Store;
use store::sim::SimDisk;
use types::{GHObject, IntervalSet, PoolId};

use crate::gen_txn::{Place, Rng, apply_both, contents, findings, first_txn, object, open, open_compressing, txn};

/// The size of each pool's data, and of all data. A store keeps these sums up to date, and computes them again when it opens.
fn stored(store: &dyn ObjectRead) -> (Vec<(PoolId, u64)>, u64) {
    let pools = store.space_by_pool().into_iter().map(|(pool, space)| (pool, space.stored));
    (pools.filter(|(_, stored)| *stored > 0).collect(), store.statfs().stored)
}

/// Checks that the ranges that objects share in the store are equal in the model, and returns their size.
fn shared_bytes(store: &Store, model: &MemStore) -> u64 {
    let (all, mut bytes) = (IntervalSet::from_iter([(0, u64::MAX)]), 0);
    for coll in model.collections() {
        let (objects, _) = model.list(coll, &GHObject::min(), usize::MAX).unwrap();
        for (i, oid) in objects.iter().enumerate() {
            for (ranges, other) in store.shared_ranges(coll, oid, &all, &objects[..i]).unwrap().iter().zip(&objects) {
                let equal = model.shared_ranges(coll, oid, ranges, std::slice::from_ref(other)).unwrap();
                assert_eq!(*ranges, equal[0], "{oid} and {other}");
                bytes += ranges.size();
            }
        }
    }
    bytes
}

#[test]
fn random_transactions_read_as_in_the_model_before_and_after_commits_and_reopens() {
    let raw = (20..26).zip(Place::RAW.into_iter().cycle());
    run((0..20).map(|seed| (seed, Place::Files)).chain(raw), &|_, disk| open(disk).unwrap());
}

#[test]
fn compressed_data_reads_as_in_the_model_as_well() {
    let places = [Place::Files, Place::Files, Place::Raw, Place::Separate];
    run((32..56).zip(places.into_iter().cycle()), &|seed, disk| open_compressing(disk, seed).unwrap());
}

/// The store remembers what scans have found, and answers later ones from that.
#[test]
fn short_scans_between_changes_find_what_the_model_has() {
    for (seed, objects) in [(1, 1), (2, 3), (3, 20), (4, 200)] {
        let (mut rng, disk, coll) = (Rng(seed), Place::Files.disk(), Coll::Meta);
        let (store, mut model) = (open(&disk).unwrap(), MemStore::new());
        apply_both(&store, &mut model, 0, &first_txn());
        let key = |rng: &mut Rng| ByteStr::from(format!("{:x}", rng.below(300)));
        for step in 1..4000 {
            let oid = object(rng.below(objects));
            let [after, before] = [(); 2].map(|()| (rng.below(3) == 0).then(|| key(&mut rng)));
            let [after, before] = [&after, &before].map(|key| key.as_ref().map(ByteStr::as_bytes));
            let max = rng.below(40) as usize;
            let scan = |s: &dyn ObjectRead| (s.omap_between(coll, &oid, after, before, max), s.list(coll, &oid, max));
            let found = scan(&store);
            assert_eq!(found, scan(&model), "seed {seed} step {step}");
            let op = match rng.below(40) {
                0 => TxOp::OmapClear { coll, oid },
                1 => TxOp::Remove { coll, oid },
                2..5 => TxOp::OmapRmRange { coll, oid, first: "3".into(), last: "a".into() },
                5..20 => {
                    let keys = (0..max).map(|_| (key(&mut rng), step.to_string().into())).collect();
                    TxOp::OmapSet { coll, oid, keys }
                }
                _ => {
                    let taken = found.0.unwrap().0.into_iter().map(|(key, _)| key);
                    TxOp::OmapRm { coll, oid, keys: taken.filter(|_| rng.below(20) > 0).collect() }
                }
            };
            assert!(apply_both(&store, &mut model, step, &Transaction { ops: vec![op] }));
            store.commit_step().unwrap();
        }
    }
}

fn run(seeds: impl Iterator<Item = (u64, Place)>, open: &dyn Fn(u64, &SimDisk) -> Store) {
    let mut shared = 0;
    for (seed, place) in seeds {
        let mut rng = Rng(seed);
        let disk = place.disk();
        let mut store = open(seed, &disk);
        let mut model = MemStore::new();
        apply_both(&store, &mut model, 0, &first_txn());
        for i in 1..150 {
            apply_both(&store, &mut model, i, &txn(&mut rng));
            let before = store.statfs();
            match rng.below(12) {
                0..4 => drop(store.commit_step().unwrap()),
                4 => {
                    store.commit_step().unwrap();
                    drop(store);
                    store = open(seed, &disk);
                }
                5 => {
                    store.close().unwrap();
                    store = open(seed, &disk);
                }
                6 => store.compact(),
                _ => {}
            }
            let after = store.statfs();
            let space = |s: Statfs| (s.allocated, s.compressed);
            assert_eq!(space(after), space(before), "seed {seed} step {i}");
            assert_eq!(stored(&store), stored(&model), "seed {seed} step {i}");
            if i % 10 == 0 {
                assert_eq!(contents(&store).unwrap(), contents(&model).unwrap(), "seed {seed} step {i}");
                shared += shared_bytes(&store, &model);
            }
        }
        store.close().unwrap();
        assert_eq!(findings(&disk), [], "seed {seed}");
    }
    assert!(shared > 0);
}
