//! Random histories of an object of several chunks and its clones. Each transaction has many changes, which mostly begin or end
//! near the edge of a chunk. Meanwhile the data is compressed and defragmented, and the power fails.

use os::{BLOCK, MemStore, ObjectRead, ScrubRead, Transaction, TxOp};
use store::Store;
use store::sim::{CrashLoss, SimDisk};
use types::GHObject;

use crate::gen_txn::{self, Place, Rng, apply_both, compression, data, findings, first_txn, open, pg, scrub_read};

const CHUNK: u64 = 32 * BLOCK;
const CHUNKS: u64 = 7;
const MEMBERS: u64 = 6;

/// The head is number 0.
fn member(n: u64) -> GHObject {
    let mut oid = gen_txn::object(0);
    oid.hobj.snap = if n == 0 { oid.hobj.snap } else { n };
    oid
}

fn position(rng: &mut Rng) -> u64 {
    let distance = [0, 0, 0, 1, BLOCK - 1, BLOCK, 3 * BLOCK, rng.below(32) * BLOCK, rng.below(CHUNK)];
    let (edge, distance) = (rng.below(CHUNKS + 1) * CHUNK, distance[rng.below(9) as usize]);
    if rng.below(2) == 0 { edge + distance } else { edge.saturating_sub(distance) }
}

fn range(rng: &mut Rng) -> (u64, u64) {
    let start = position(rng);
    let end =
        if rng.below(2) == 0 { position(rng) } else { start + [BLOCK, rng.below(3 * BLOCK)][rng.below(2) as usize] };
    (start.min(end), start.abs_diff(end))
}

fn change(rng: &mut Rng) -> Vec<TxOp> {
    let (coll, head, other) = (pg(0), member(0), member(1 + rng.below(MEMBERS - 1)));
    let oid = if rng.below(3) == 0 { member(rng.below(MEMBERS)) } else { head.clone() };
    let (off, len) = range(rng);
    let copy = |oid: GHObject, dest| vec![TxOp::Touch { coll, oid: oid.clone() }, TxOp::Clone { coll, oid, dest }];
    match rng.below(20) {
        0..7 => vec![TxOp::Write { coll, oid, off, data: data(rng, len), fadvise: 0 }],
        7 | 8 => vec![TxOp::Zero { coll, oid, off, len }],
        9 | 10 => vec![TxOp::Truncate { coll, oid, size: off + len }],
        11..14 => copy(oid, other),
        14 => [vec![TxOp::Remove { coll, oid: head.clone() }], copy(other, head)].concat(),
        15 | 16 => vec![TxOp::Remove { coll, oid: other }],
        _ => {
            let (source, dest) = if rng.below(2) == 0 { (oid, other) } else { (other, oid) };
            let dest_off =
                if rng.below(4) == 0 { position(rng).min(CHUNKS * CHUNK - len.min(CHUNKS * CHUNK)) } else { off };
            vec![
                TxOp::Touch { coll, oid: source.clone() },
                TxOp::CloneRange { coll, oid: source, dest, off, len, dest_off },
            ]
        }
    }
}

fn assert_same_data(store: &Store, model: &MemStore, when: &str) {
    for oid in (0..MEMBERS).map(member) {
        let [found, expected] = [store as &dyn ObjectRead, model].map(|s| s.read(pg(0), &oid, 0, u64::MAX).unwrap());
        assert!(found == expected, "{when}: {oid}");
        // Recovery sends only these.
        let mut rest = expected.unwrap_or_default().to_vec();
        for (off, len) in store.extents(pg(0), &oid, 0, u64::MAX).unwrap() {
            rest[off as usize..(off + len) as usize].fill(0);
        }
        assert!(rest.iter().all(|byte| *byte == 0), "{when}: {oid} has data outside of its extents");
    }
}

fn defragment(store: &Store, oid: &GHObject) {
    let read = ScrubRead { fragment_max: 1 << 20, ..scrub_read(pg(0), oid, 0, u64::MAX) };
    for blocks in store.reader().scrub(&read).unwrap().into_iter().flat_map(|found| found.scattered) {
        store.defragment(&blocks);
    }
}

fn play(seed: u64, mut disk: SimDisk) {
    let (mut rng, mut store, mut model) = (Rng(seed), open(&disk).unwrap(), MemStore::new());
    apply_both(&store, &mut model, 0, &first_txn());
    let empty = store.statfs().allocated;
    for step in 1..120 {
        if rng.below(4) == 0 {
            let pools =
                [(1, compression(rng.next()))].into_iter().filter(|_| !seed.is_multiple_of(3) && rng.below(3) > 0);
            store.set_compression(pools.collect());
        }
        let ops = (0..1 + rng.below(6)).flat_map(|_| change(&mut rng)).collect();
        apply_both(&store, &mut model, step, &Transaction { ops });
        match rng.below(16) {
            0..7 => drop(store.commit_step().unwrap()),
            7 | 8 => store.compact(),
            9..12 => defragment(&store, &member(rng.below(MEMBERS))),
            12 => {
                store.commit_step().unwrap();
                disk = disk.crash(CrashLoss::Random, &mut |n| rng.below(n));
                assert_eq!(findings(&disk.crash(CrashLoss::None, &mut |_| 0)), [], "seed {seed} step {step}");
                store = open(&disk).unwrap();
            }
            _ => (),
        }
        if step % 4 == 0 {
            assert_same_data(&store, &model, &format!("seed {seed} step {step}"));
        }
    }
    let ops = (0..MEMBERS).map(|n| TxOp::Remove { coll: pg(0), oid: member(n) }).collect();
    apply_both(&store, &mut model, 0, &Transaction { ops });
    assert_eq!(store.statfs().allocated, empty, "seed {seed}");
    store.close().unwrap();
    assert_eq!(findings(&disk), [], "seed {seed}");
}

/// `STORE_SEEDS` runs more.
#[test]
fn clones_read_as_in_the_model_and_leave_no_block_behind() {
    let seeds = std::env::var("STORE_SEEDS").map_or(12, |n| n.parse().unwrap());
    (0..seeds).for_each(|seed| play(seed, [Place::Files, Place::Raw][seed as usize % 2].disk()));
}
