//! An OSD that is recovered or backfilled needs no more space for snapshots than the others. The stores are real ones.

use std::assert_matches;

use messages::PoolOp;
use os::BLOCK;
use rados::{ObjectOp, Reply, Request};
use sim::{Cluster, Plan, Rng};
use types::{GHObject, PoolId, SnapId};

/// In blocks. The largest have several chunks in the store.
const SIZES: [u64; 8] = [2, 3, 8, 8, 20, 20, 70, 70];

struct Workload {
    cluster: Cluster,
    rng: Rng,
    pool: PoolId,
    snaps: Vec<SnapId>,
}

impl Workload {
    fn new(seed: u64, options: &[(&str, &str)]) -> Self {
        let mut plan = Plan { model_disks: false, ..Plan::default() };
        plan.options.extend(options.iter().map(|(name, value)| ((*name).into(), (*value).into())));
        let mut cluster = Cluster::new(seed, &plan);
        cluster.wait_up(3);
        cluster.create_pool(4);
        cluster.wait_clean();
        let Reply::Pool(pool) = cluster.ask(Request::FindPool(Cluster::pool_name(0))) else { panic!("no pool") };
        let mut work = Self { cluster, rng: Rng::new(seed), pool, snaps: Vec::new() };
        for (n, size) in SIZES.into_iter().enumerate() {
            work.write(n, 0..size);
        }
        work
    }

    fn run(&mut self, n: usize, build: impl FnOnce(ObjectOp) -> ObjectOp) {
        let reply = self.cluster.ask(Request::Op(Box::new(build(ObjectOp::new(self.pool, format!("shared-{n}"))))));
        assert_matches!(&reply, Reply::Op(r) if r.result == 0);
    }

    fn write(&mut self, n: usize, blocks: impl IntoIterator<Item = u64>) {
        let data = self.rng.next().to_le_bytes().repeat(BLOCK as usize / 8);
        self.run(n, |op| blocks.into_iter().fold(op, |op, i| op.write(i * BLOCK, data.clone().into())));
    }

    /// Writes a few bytes, and not a whole block.
    fn patch(&mut self, n: usize, off: u64) {
        let data = self.rng.next().to_le_bytes().to_vec();
        self.run(n, |op| op.write(off, data.into()));
    }

    /// Returns the snapshot's name and number.
    fn snapshot(&mut self) -> (String, SnapId) {
        let name = format!("snap-{}", self.snaps.len());
        let request = Request::PoolOp { pool: self.pool, op: PoolOp::CreateSnap, name: name.clone(), snap: 0 };
        let Reply::Map(map) = self.cluster.ask(request) else { panic!("no snapshot") };
        let snap = map.pool(self.pool).unwrap().snap_by_name(&name).unwrap();
        self.snaps.push(snap);
        (name, snap)
    }

    /// Starts an OSD that was killed, and checks that it ends up with as many blocks as the others.
    fn recover_exactly(&mut self, osd: usize) {
        self.cluster.start_osd(osd);
        self.cluster.wait_up(3);
        self.cluster.wait_clean();
        self.cluster.compare_replicas();
        assert_eq!(self.blocks_on(osd), self.blocks_on((osd + 1) % 3), "osd.{osd}");
    }

    /// Takes a snapshot, and then writes to each object, deletes it, or rolls it back.
    fn round(&mut self) {
        self.snapshot();
        for (n, size) in SIZES.into_iter().enumerate() {
            let blocks: Vec<u64> = (0..self.rng.between(1, size)).map(|_| self.rng.below(size)).collect();
            self.write(n, blocks);
            let snap = self.snaps[self.rng.below(self.snaps.len() as u64) as usize];
            match self.rng.below(8) {
                0 => self.run(n, ObjectOp::remove),
                1..4 => self.run(n, |op| op.rollback(snap)),
                _ => (),
            }
        }
    }

    fn snapsets(&self, osd: usize) -> Vec<bytes::Bytes> {
        let store = self.cluster.world.disk(self.cluster.osds[osd]).reader();
        let of =
            |coll| store.list(coll, &GHObject::min(), usize::MAX).unwrap().0.into_iter().map(move |oid| (coll, oid));
        let objects = store.collections().into_iter().flat_map(of);
        objects.filter_map(|(coll, oid)| store.attr(coll, &oid, b"snapset").unwrap()).collect()
    }

    fn blocks_on(&self, osd: usize) -> u64 {
        self.cluster.world.disk(self.cluster.osds[osd]).reader().space_by_pool()[&self.pool].allocated / BLOCK
    }
}

fn check_space_after_absence(options: &[(&str, &str)]) {
    for seed in crate::snapshots::seeds() {
        let mut work = Workload::new(seed, options);
        work.round();
        // Each OSD is a source after it was a receiver.
        for osd in 0..3 {
            work.cluster.kill_osd(osd);
            (0..4).for_each(|_| work.round());
            work.cluster.start_osd(osd);
            work.cluster.wait_up(3);
            work.cluster.wait_clean();
            work.cluster.compare_replicas();
            // A few blocks of an old copy are sent again if they are not worth keeping.
            let (own, others) = (work.blocks_on(osd), work.blocks_on((osd + 1) % 3));
            assert!(own <= others + others / 100, "SIM_SNAP_SEED={seed}: osd.{osd} has {own} blocks, others {others}");
        }
    }
}

#[test]
fn recovery_keeps_blocks_shared() {
    check_space_after_absence(&[]);
}

#[test]
fn recovery_in_pieces_keeps_blocks_shared() {
    check_space_after_absence(&[("osd_recovery_max_chunk", "16384")]);
}

#[test]
fn backfill_keeps_blocks_shared() {
    let short_log = ["osd_min_pg_log_entries", "osd_max_pg_log_entries", "osd_pg_log_trim_min"].map(|name| (name, "2"));
    check_space_after_absence(&short_log);
}

#[test]
fn blocks_stay_shared_if_the_primary_and_a_replica_both_lack_them() {
    for seed in crate::snapshots::seeds() {
        let mut work = Workload::new(seed, &[]);
        (0..4).for_each(|_| work.round());
        for osd in [0, 1] {
            work.cluster.kill_osd(osd);
            work.cluster.wipe_osd(osd);
        }
        work.cluster.order(&serde_json::json!({"prefix": "osd set", "key": "norecover"}));
        work.cluster.start_all();
        work.cluster.wait_up(3);
        work.cluster.run(30);
        work.cluster.order(&serde_json::json!({"prefix": "osd unset", "key": "norecover"}));
        work.cluster.wait_clean();
        work.cluster.compare_replicas();
        let blocks = [0, 1, 2].map(|osd| work.blocks_on(osd));
        assert_eq!(blocks, [blocks[2]; 3], "SIM_SNAP_SEED={seed}");
    }
}

#[test]
fn blocks_stay_shared_if_the_snapshot_of_a_rollback_was_removed() {
    let mut work = Workload::new(1, &[]);
    let all = || 0..SIZES.len();
    for _ in 0..3 {
        work.snapshot();
        all().for_each(|n| work.write(n, [0]));
        let (name, good) = work.snapshot();
        all().for_each(|n| work.run(n, |op| op.truncate(BLOCK)));
        work.snapshot();
        all().for_each(|n| work.run(n, |op| op.rollback(good)));
        work.cluster.ask(Request::PoolOp { pool: work.pool, op: PoolOp::DeleteSnap, name, snap: 0 });
        work.cluster.run(10);
    }
    work.cluster.kill_osd(0);
    work.cluster.wipe_osd(0);
    work.recover_exactly(0);
}

#[test]
fn blocks_that_are_written_in_part_stay_shared() {
    let mut work = Workload::new(1, &[]);
    for osd in 0..3 {
        work.cluster.kill_osd(osd);
        for round in 0..3 {
            work.snapshot();
            (2..SIZES.len()).for_each(|n| work.patch(n, 2 * round * BLOCK + 512));
        }
        work.recover_exactly(osd);
    }
}

#[test]
fn a_partial_last_block_stays_shared_after_a_rollback() {
    let mut work = Workload::new(1, &[]);
    let patch_ends = |work: &mut Workload| (0..SIZES.len()).for_each(|n| work.patch(n, SIZES[n] * BLOCK));
    patch_ends(&mut work);
    let (_, good) = work.snapshot();
    patch_ends(&mut work);
    work.snapshot();
    (0..SIZES.len()).for_each(|n| work.run(n, |op| op.rollback(good)));
    work.cluster.kill_osd(0);
    work.cluster.wipe_osd(0);
    work.recover_exactly(0);
}

/// From 4 KiB on, the store keeps a snapset as a base and a patch.
#[test]
fn large_snapsets_survive_power_failures_and_recovery() {
    for seed in crate::snapshots::seeds() {
        let mut work = Workload::new(seed, &[]);
        (0..40).for_each(|_| work.round());
        for osd in 0..3 {
            work.cluster.kill_osd(osd);
            work.round();
            let before = work.snapsets((osd + 1) % 3);
            assert!(before.iter().any(|snapset| snapset.len() > 4096), "SIM_SNAP_SEED={seed}: all snapsets are small");
            work.cluster.power_loss_all();
            work.cluster.start_all();
            work.cluster.wait_up(3);
            work.cluster.wait_clean();
            work.cluster.compare_replicas();
            assert!(work.snapsets(osd) == before, "SIM_SNAP_SEED={seed}: osd.{osd} has other snapsets");
        }
    }
}
