//! Scrubs store scattered blocks together again.

use bytes::Bytes;
use os::{MemStore, ObjectRead, ScrubRead, Transaction, TxOp};
use store::sim::{CrashLoss, SimDisk};
use store::{Scattered, Store};
use types::GHObject;

use crate::gen_txn::{self, Place, Rng, apply_both, compression, contents, findings, first_txn, open, pg, scrub_read};

const BLOCK: u64 = 4096;
const MIB: u64 = 1 << 20;

fn random(rng: &mut Rng, blocks: u64) -> Bytes {
    (0..blocks * BLOCK / 64).flat_map(|_| [rng.next() as u8; 64]).collect()
}

fn write(n: u64, block: u64, data: Bytes) -> TxOp {
    TxOp::Write { coll: pg(0), oid: object(n), off: block * BLOCK, data, fadvise: 0 }
}

fn clone(n: u64, dest: u64) -> TxOp {
    TxOp::Clone { coll: pg(0), oid: object(n), dest: object(dest) }
}

/// Objects 0 and 1 have the clones 10 to 99.
fn object(n: u64) -> GHObject {
    let mut oid = gen_txn::object(if (10..100).contains(&n) { n % 2 } else { n });
    oid.hobj.snap = if (10..100).contains(&n) { n } else { oid.hobj.snap };
    oid
}

fn scattered(store: &Store, n: u64, fragment_max: u64) -> Vec<Scattered> {
    let read = ScrubRead { fragment_max, ..scrub_read(pg(0), &object(n), 0, u64::MAX) };
    store.reader().scrub(&read).unwrap().map(|found| found.scattered).unwrap_or_default()
}

/// A store and its model.
struct Pair {
    disk: SimDisk,
    store: Store,
    model: MemStore,
    rng: Rng,
    fillers: u64,
}

impl Pair {
    fn new(place: Place) -> Self {
        let disk = place.disk();
        let mut pair = Self { store: open(&disk).unwrap(), disk, model: MemStore::new(), rng: Rng(1), fillers: 0 };
        pair.apply(first_txn().ops);
        pair
    }

    /// Object 0 has so many blocks, and twelve of them are somewhere else.
    fn fragmented(place: Place, blocks: u64) -> Self {
        let mut pair = Self::new(place);
        let data = random(&mut pair.rng, blocks);
        pair.apply(vec![write(0, 0, data)]);
        pair.scatter(0, (0..12).map(|n| n * (blocks / 12)));
        pair
    }

    fn apply(&mut self, ops: Vec<TxOp>) {
        apply_both(&self.store, &mut self.model, 0, &Transaction { ops });
        self.store.commit_step().unwrap();
    }

    /// Writes these blocks, with other data between them.
    fn scatter(&mut self, n: u64, blocks: impl Iterator<Item = u64>) {
        for block in blocks {
            let (data, filler) = (random(&mut self.rng, 1), random(&mut self.rng, 20));
            self.fillers += 1;
            self.apply(vec![write(n, block, data), write(100 + self.fillers % 40, 0, filler)]);
        }
    }

    /// Returns how many parts of the object were moved.
    fn defragment(&self, n: u64) -> usize {
        scattered(&self.store, n, 128 << 10).iter().filter(|blocks| self.store.defragment(blocks)).count()
    }

    /// How many requests the disk gets for an object.
    fn requests(&self, n: u64) -> u64 {
        self.store.commit_step().unwrap();
        self.disk.block.read_singly();
        self.disk.block.empty_page_cache();
        scattered(&self.store, n, 0);
        self.disk.block.waits()
    }

    fn check(self) {
        let expected = contents(&self.model).unwrap();
        assert_eq!(contents(&self.store).unwrap(), expected);
        self.store.close().unwrap();
        assert_eq!(findings(&self.disk), []);
        assert_eq!(contents(&open(&self.disk).unwrap()).unwrap(), expected);
    }
}

#[test]
fn scattered_blocks_are_read_in_one_piece_afterwards_and_take_the_same_space() {
    for (place, blocks) in [(Place::Files, 256), (Place::Files, 30), (Place::Separate, 200)] {
        let pair = Pair::fragmented(place, blocks);
        let space = pair.store.space_by_pool();
        assert!(pair.requests(0) >= 12);
        assert_eq!(pair.defragment(0), 1);
        assert!(pair.store.commit_step().unwrap().is_empty(), "no token");
        assert_eq!((pair.requests(0), pair.defragment(0), pair.store.space_by_pool()), (1, 0, space));
        pair.check();
    }
}

#[test]
fn few_or_large_fragments_stay() {
    let mut pair = Pair::fragmented(Place::Files, 256);
    assert!(scattered(&pair.store, 0, 16 << 10).is_empty());
    pair.scatter(1, 0..7);
    assert!(scattered(&pair.store, 1, MIB).is_empty());
    pair.scatter(1, 7..8);
    assert_eq!(scattered(&pair.store, 1, BLOCK).len(), 1);
}

#[test]
fn blocks_stay_that_an_unrelated_object_or_an_earlier_clone_has() {
    for other in [1, 10] {
        let mut pair = Pair::fragmented(Place::Files, 256);
        pair.apply(vec![clone(0, other)]);
        assert_eq!(pair.defragment(0), 0, "it has the same rows");
        pair.scatter(0, (0..12).map(|n| n * 21 + 1));
        let space = pair.store.space_by_pool();
        assert_eq!(pair.defragment(0), 1);
        assert_eq!((pair.store.defragmented_bytes(), pair.store.space_by_pool()), (12 * BLOCK, space));
        pair.check();
    }
}

#[test]
fn blocks_stay_if_a_rollback_has_given_the_head_the_rows_of_an_earlier_clone() {
    let mut pair = Pair::fragmented(Place::Files, 256);
    pair.apply(vec![clone(0, 10)]);
    pair.scatter(0, (0..8).map(|chunk| chunk * 32 + 1));
    pair.apply(vec![clone(0, 12), clone(10, 0)]);
    assert_eq!((pair.defragment(10), pair.requests(10)), (1, 1));
    let before = pair.store.defragmented_bytes();
    assert_eq!(pair.defragment(12), 1);
    assert_eq!((pair.store.defragmented_bytes() - before, pair.requests(10)), (8 * BLOCK, 1));
    pair.check();
}

#[test]
fn a_clone_and_a_head_with_the_same_rows_move_together() {
    let mut pair = Pair::fragmented(Place::Files, 256);
    pair.apply(vec![clone(0, 10)]);
    assert_eq!((pair.defragment(10), pair.requests(0), pair.requests(10)), (1, 1, 1));
    pair.check();
}

#[test]
fn blocks_move_for_all_later_clones_and_the_head_but_not_for_earlier_ones() {
    for blocks in [30, 256] {
        let mut pair = Pair::fragmented(Place::Files, blocks);
        for n in [10, 12, 14] {
            pair.apply(vec![clone(0, n)]);
            pair.scatter(0, (0..blocks).step_by(32).map(|first| first + n));
        }
        let space = pair.store.space_by_pool();
        assert_eq!([14, 10, 10].map(|n| pair.defragment(n)), [usize::from(blocks > 30), 1, 0]);
        assert_eq!((pair.requests(10), pair.store.space_by_pool()), (1, space));
        // Each owner is counted for the new place.
        for n in [12, 10, 0] {
            pair.apply(vec![TxOp::Remove { coll: pg(0), oid: object(n) }]);
        }
        pair.check();
    }
}

#[test]
fn blocks_stay_that_too_many_clones_have() {
    for (clones, moved) in [(40, 1), (45, 0)] {
        let mut pair = Pair::new(Place::Files);
        pair.scatter(0, (0..24).map(|n| n * 32));
        for n in 0..clones {
            let data = random(&mut pair.rng, 1);
            let writes = (0..24).map(|chunk| write(0, chunk * 32 + 1, data.slice(..1)));
            pair.store
                .submit(0, &Transaction { ops: [clone(0, 10 + 2 * n)].into_iter().chain(writes).collect() })
                .unwrap();
            pair.store.commit_step().unwrap();
        }
        assert_eq!(pair.defragment(10), moved);
        pair.store.close().unwrap();
        assert_eq!(findings(&pair.disk), []);
    }
}

#[test]
fn only_the_ranges_of_a_read_are_returned_and_moved() {
    let mut pair = Pair::new(Place::Files);
    pair.scatter(0, (0..20).map(|n| n * 50));
    pair.apply(vec![TxOp::Truncate { coll: pg(0), oid: object(0), size: 900 * BLOCK + 5 }]);
    let ranges = (4..30).map(|n| (n * 50 * BLOCK, 2 * BLOCK)).collect();
    let read = ScrubRead { coll: pg(0), oid: object(0), ranges, fragment_max: BLOCK };
    let found = pair.store.reader().scrub(&read).unwrap().unwrap();
    assert!(Some(found.data) == read.read_from(&pair.model).unwrap());
    assert!(pair.store.defragment(&found.scattered[0]));
    assert!(scattered(&pair.store, 0, MIB).is_empty(), "five fragments are left");
    pair.check();
}

#[test]
fn blocks_stay_if_their_object_has_changed_since_the_read() {
    let (coll, oid) = (pg(0), object(0));
    for change in [
        vec![write(0, 5, vec![1; 10].into())],
        vec![TxOp::Truncate { coll, oid: oid.clone(), size: 100 * BLOCK }],
        vec![TxOp::Remove { coll, oid: oid.clone() }],
        vec![TxOp::CloneRange { coll, oid: oid.clone(), dest: object(1), off: 0, len: BLOCK, dest_off: 0 }],
        vec![clone(0, 1), write(1, 0, vec![1; 10].into())],
        vec![clone(0, 10), write(0, 1, vec![1; 10].into())],
    ] {
        let mut pair = Pair::fragmented(Place::Files, 256);
        let found = scattered(&pair.store, 0, MIB);
        pair.apply(change.clone());
        assert!(!pair.store.defragment(&found[0]), "{change:?}");
        pair.check();
    }
}

#[test]
fn a_checkpoint_that_frees_other_blocks_prevents_nothing() {
    let mut pair = Pair::fragmented(Place::Files, 256);
    let found = scattered(&pair.store, 0, MIB);
    pair.apply(vec![TxOp::Remove { coll: pg(0), oid: object(101) }]);
    pair.store.compact();
    pair.store.commit_step().unwrap();
    assert!(pair.store.defragment(&found[0]));
}

#[test]
fn a_nearly_full_disk_is_left_as_it_is() {
    let mut pair = Pair::fragmented(Place::Raw, 256);
    let found = scattered(&pair.store, 0, MIB);
    let (mut at, data) = (0, random(&mut pair.rng, 256));
    while pair.store.statfs().available > pair.store.statfs().total / 6 {
        pair.store.submit(0, &Transaction { ops: vec![write(1, at, data.clone())] }).unwrap();
        pair.store.commit_step().unwrap();
        at += 256;
    }
    assert!(!pair.store.defragment(&found[0]) && scattered(&pair.store, 0, MIB).is_empty());
}

#[test]
fn a_move_skips_free_space_that_is_just_as_scattered() {
    for (step, gaps) in [(25, 40), (2, 40), (2, 500)] {
        let mut pair = Pair::fragmented(Place::Files, 24);
        let data = random(&mut pair.rng, 1024);
        pair.apply(vec![write(1, 0, data)]);
        let gap = |n: u64| TxOp::Zero { coll: pg(0), oid: object(1), off: n * step * BLOCK, len: BLOCK };
        pair.apply((0..gaps).map(gap).collect());
        // The search for free blocks begins at the front again.
        pair.store.close().unwrap();
        pair.store = open(&pair.disk).unwrap();
        assert_eq!((pair.defragment(0), pair.requests(0) < 12), (1, true), "{gaps} gaps");
        pair.check();
    }
}

#[test]
fn blocks_stay_if_a_snapshot_of_the_file_system_has_them() {
    let pair = Pair::fragmented(Place::Files, 256);
    pair.store.compact();
    pair.store.commit_step().unwrap();
    pair.disk.block.snapshot();
    assert_eq!(pair.defragment(0), 0);
}

#[test]
fn only_so_many_moves_wait_for_their_commit() {
    let mut pair = Pair::new(Place::Files);
    (0..8).for_each(|block| (0..20).for_each(|n| pair.scatter(n, std::iter::once(block))));
    assert_eq!((0..20).map(|n| pair.defragment(n)).sum::<usize>(), 16);
    pair.store.commit_step().unwrap();
    assert_eq!((0..20).map(|n| pair.defragment(n)).sum::<usize>(), 4);
}

#[test]
fn a_crash_at_any_step_of_a_move_and_of_the_reuse_of_its_blocks_changes_no_data() {
    for (place, lost) in
        [(Place::Files, CrashLoss::Random), (Place::Files, CrashLoss::All), (Place::Raw, CrashLoss::Random)]
    {
        let mut pair = Pair::fragmented(place, 64);
        pair.apply(vec![clone(0, 10), write(0, 3, vec![1; 10].into())]);
        let Pair { disk, store, model, mut rng, .. } = pair;
        store.close().unwrap();
        let (expected, other) = (model.read(pg(0), &object(0), 0, MIB).unwrap(), random(&mut rng, 100));
        for ops in 0.. {
            let disk = disk.crash(CrashLoss::All, &mut |_| 0);
            let store = open(&disk).unwrap();
            disk.fail_after(Some(ops));
            assert!(store.defragment(&scattered(&store, 10, MIB)[0]));
            let is_done = (1..3).all(|n| {
                store.compact();
                store.submit(0, &Transaction { ops: vec![write(n, 0, other.clone())] }).is_ok()
                    && store.commit_step().is_ok()
            });
            let after = disk.crash(lost, &mut |n| rng.below(n));
            assert!(open(&after).unwrap().read(pg(0), &object(0), 0, MIB).unwrap() == expected, "after {ops} writes");
            assert_eq!(findings(&after), [], "{place:?} after {ops} writes");
            if is_done {
                assert!(ops > 10);
                break;
            }
        }
    }
}

#[test]
fn late_moves_between_random_changes_leave_what_the_model_has() {
    let (mut moved, mut refused) = (0, 0);
    for (seed, place) in (0..8).zip([Place::Files, Place::Raw].into_iter().cycle()) {
        let (mut pair, mut rng, mut found) = (Pair::fragmented(place, 80), Rng(seed), Vec::new());
        for _ in 0..150 {
            let [n, other] = [(); 2].map(|()| [0, 0, 1, 10, 12, 14][rng.below(6) as usize]);
            let block = rng.below(80);
            let (coll, oid, off) = (pg(0), object(n), block * BLOCK);
            match rng.below(16) {
                0 | 15 => pair.apply(vec![clone(n, other)]),
                1 => pair.apply(vec![TxOp::CloneRange {
                    coll,
                    oid,
                    dest: object(other),
                    off,
                    len: 90_000,
                    dest_off: off * rng.below(2),
                }]),
                2 => pair.apply(vec![TxOp::Truncate { coll, oid, size: off + 77 }]),
                3 => pair.apply(vec![write(n, block, random(&mut rng, 16))]),
                4 => pair.store.set_compression([(1, compression(seed))].into_iter().filter(|_| block < 40).collect()),
                5 => pair.store.compact(),
                6..9 => pair.scatter(n, (0..10).map(|_| rng.below(80))),
                9..12 => found = scattered(&pair.store, n, MIB),
                _ => match found.pop().map(|blocks| pair.store.defragment(&blocks)) {
                    Some(true) => moved += 1,
                    Some(false) => refused += 1,
                    None => {}
                },
            }
        }
        pair.check();
    }
    assert!(moved > 10 && refused > 3, "{moved}, {refused}");
}
