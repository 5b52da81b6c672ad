//! Deep scrubs defragment objects beside writes, snapshots and power failures. The stores are real ones.

use std::time::Duration;

use messages::PoolOp;
use os::BLOCK;
use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::{Cluster, Plan, Rng};
use types::{PoolId, SNAP_HEAD, SnapId};

const OBJECTS: usize = 2;
const BLOCKS: u64 = 48;

struct Workload {
    cluster: Cluster,
    rng: Rng,
    pool: PoolId,
    /// What the objects contain now, and in each snapshot.
    heads: Vec<Vec<u8>>,
    snaps: Vec<(SnapId, Vec<Vec<u8>>)>,
}

impl Workload {
    fn new(seed: u64) -> Self {
        let plan = Plan { model_disks: false, raw_disks: seed % 2 == 1, ..Plan::default() };
        let mut cluster = Cluster::new(seed, &plan);
        cluster.wait_up(3);
        cluster.create_pool(1);
        cluster.wait_clean();
        let Reply::Pool(pool) = cluster.ask(Request::FindPool(Cluster::pool_name(0))) else { panic!("no pool") };
        Self { cluster, rng: Rng::new(seed), pool, heads: vec![Vec::new(); OBJECTS], snaps: Vec::new() }
    }

    fn run(&mut self, op: ObjectOp) -> rados::OpReply {
        match self.cluster.ask(Request::Op(Box::new(op))) {
            Reply::Op(reply) if reply.result >= 0 => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Writes a block, and other data that separates it from the next one on the disk.
    fn write(&mut self, n: usize) {
        let data = self.rng.next().to_le_bytes().repeat(BLOCK as usize / 8);
        let off = (self.rng.below(BLOCKS) * BLOCK) as usize;
        let head = &mut self.heads[n];
        head.resize(head.len().max(off + data.len()), 0);
        head[off..][..data.len()].copy_from_slice(&data);
        self.run(ObjectOp::new(self.pool, format!("image-{n}")).write(off as u64, data.clone().into()));
        for _ in 0..2 {
            self.run(ObjectOp::new(self.pool, "filler").write(0, data.repeat(9).into()));
        }
    }

    fn snapshot(&mut self) {
        let name = format!("snap-{}", self.snaps.len());
        let request = Request::PoolOp { pool: self.pool, op: PoolOp::CreateSnap, name: name.clone(), snap: 0 };
        let Reply::Map(map) = self.cluster.ask(request) else { panic!("no snapshot") };
        self.snaps.push((map.pool(self.pool).unwrap().snap_by_name(&name).unwrap(), self.heads.clone()));
    }

    fn start_deep_scrub(&mut self) {
        self.cluster.post_mgr_command(&json!({"prefix": "pg deep-scrub", "pgid": format!("{}.0", self.pool)}));
    }

    fn on_each_osd(&self, figure: impl Fn(&dyn os::ObjectRead) -> u64) -> Vec<u64> {
        self.cluster.osds.iter().map(|osd| figure(self.cluster.world.disk(*osd).reader())).collect()
    }

    fn check(&mut self) {
        self.cluster.wait_clean();
        self.cluster.compare_replicas();
        for (snap, objects) in self.snaps.clone().into_iter().chain([(SNAP_HEAD, self.heads.clone())]) {
            for (n, content) in objects.iter().enumerate() {
                let op = ObjectOp::new(self.pool, format!("image-{n}")).read(0, BLOCKS * BLOCK);
                assert!(self.run(ObjectOp { snap, ..op }).data(0) == content.as_slice(), "object {n} at {snap}");
            }
        }
    }
}

#[test]
fn every_copy_is_defragmented_once_and_so_is_what_was_written_after_a_snapshot() {
    let mut work = Workload::new(0);
    let (pool, mut before) = (work.pool, vec![0; 3]);
    for _ in 0..2 {
        (0..16).for_each(|_| (0..OBJECTS).for_each(|n| work.write(n)));
        let space = work.on_each_osd(|store| store.space_by_pool()[&pool].allocated);
        let [first, second] = [(); 2].map(|()| {
            work.start_deep_scrub();
            work.cluster.run(20);
            work.on_each_osd(|store| store.defragmented_bytes())
        });
        assert!(first.iter().zip(&before).all(|(now, before)| *now >= before + 16 * BLOCK), "{before:?}, {first:?}");
        assert_eq!((&second, work.on_each_osd(|store| store.space_by_pool()[&pool].allocated)), (&first, space));
        before = second;
        work.snapshot();
    }
    work.check();
}

#[test]
fn defragmentation_can_be_turned_off() {
    let mut work = Workload::new(0);
    (0..16).for_each(|_| work.write(0));
    for (value, moves) in [("false", false), ("true", true)] {
        let name = "osd_deep_scrub_defragment";
        work.cluster.order(&json!({"prefix": "config set", "who": "osd", "name": name, "value": value}));
        work.cluster.run(2);
        work.start_deep_scrub();
        work.cluster.run(20);
        assert_eq!(work.on_each_osd(|store| store.defragmented_bytes().min(1)), [u64::from(moves); 3]);
    }
}

#[test]
fn writes_and_power_failures_during_defragmentation_lose_nothing() {
    for seed in crate::snapshots::seeds() {
        let (mut work, mut moved) = (Workload::new(seed), 0);
        for _ in 0..4 {
            (0..14).for_each(|_| (0..OBJECTS).for_each(|n| work.write(n)));
            work.start_deep_scrub();
            let before = work.on_each_osd(|store| store.defragmented_bytes());
            for _ in 0..2000 {
                if work.on_each_osd(|store| store.defragmented_bytes()) != before {
                    moved += 1;
                    break;
                }
                match work.rng.percent(2) {
                    true => work.write(0),
                    false => work.cluster.world.run_until(work.cluster.world.now() + Duration::from_millis(1)),
                }
            }
            work.cluster.power_loss_all();
            work.cluster.start_all();
            work.cluster.wait_up(3);
            work.check();
            work.snapshot();
        }
        assert!(moved > 1, "seed {seed}");
    }
}
