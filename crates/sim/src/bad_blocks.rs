//! Scenarios in which objects have bad blocks in all of their copies, and an operator salvages them during faults.
//!
//! Each block that one remaining copy could read must survive, in the head and in every snapshot, also if only a newer
//! snapshot or the head had it in common with them. The others may become zeros.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use messages::PoolOp;
use os::Coll;
use rados::{ObjectOp, OpReply, Reply, Request, TellTarget};
use serde_json::json;
use types::{GHObject, PoolId, SNAP_HEAD, SnapId, pg_state};

use crate::cluster::{Cluster, Plan, PoolPlan};
use crate::rng::Rng;
use crate::scenario::{Shown, Summary};
use crate::sick_disk::{led, unreadable};
use crate::trace::Trace;
use crate::world::HostId;

const BLOCK: usize = 4096;
const BLOCKS: usize = 20;
/// The blocks that may go bad; few, so that copies often lose the same one. The last is not full.
const FRAGILE: [usize; 4] = [0, 15, 16, BLOCKS - 1];
/// The block that clients write during the faults.
const BUSY: usize = 7;
const NAMES: [&str; 4] = ["old-a", "old-b", "old-c", "old-d"];

/// An object at a snapshot, or its head.
type View = (&'static str, SnapId);

struct Scenario<'a> {
    c: &'a mut Cluster,
    rng: Rng,
    pool: PoolId,
    data: BTreeMap<View, Vec<u8>>,
    /// The fragile blocks that are good in some copy.
    good: BTreeSet<(View, usize)>,
    /// The block of an object that was overwritten after a snapshot and before the next.
    overwritten: BTreeMap<View, usize>,
    /// Writes whose replies have not been checked.
    writes: Vec<u64>,
    /// Whether clients write to the damaged objects. The log is then long, because a copy that has missed a write helps only
    /// while that is in it. And all members share each bad block, because recovery may build a head from a clone's.
    is_busy: bool,
}

/// Runs a seed. If it fails, passes the trace to `show` and panics.
pub fn run(seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    let mut rng = Rng::new(seed ^ 0x0bad_b10c);
    let is_busy = rng.percent(50);
    let (plan, size) = (plan(&mut rng, is_busy), *rng.pick(&[1, 2, 2, 3]));
    let mut shown = Shown(Cluster::with_trace(seed, &plan, trace), show);
    let c = &mut shown.0;
    c.wait_up(plan.osds as u64);
    c.create_pool_as(&PoolPlan { size, min_size: 1, pg_num: *rng.pick(&[1, 2]) });
    c.wait_clean();
    let pool = c.work.borrow().pools[0];
    let mut s = Scenario {
        c,
        rng,
        pool,
        data: [].into(),
        good: [].into(),
        overwritten: [].into(),
        writes: Vec::new(),
        is_busy,
    };
    s.fill();
    s.damage(size);
    s.c.load(true);
    (0..s.rng.between(5, 25)).for_each(|_| s.step());
    s.c.load(false);
    s.salvage_all();
    s.check();
    Summary::of(s.c)
}

fn plan(rng: &mut Rng, has_long_log: bool) -> Plan {
    let mut plan = Plan { osds: 4, clients: 1, model_disks: true, ..Plan::default() };
    plan.mix.think = Duration::from_millis(500);
    let log = if has_long_log { "3000" } else { "10" };
    let options = [
        ("osd_min_pg_log_entries", log),
        ("osd_max_pg_log_entries", log),
        ("osd_pg_log_trim_min", "1"),
        ("osd_recovery_max_chunk", *rng.pick(&["10000", "8388608"])),
        ("osd_pg_object_context_cache_count", *rng.pick(&["0", "64"])),
    ];
    plan.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    plan
}

impl Scenario<'_> {
    /// Writes the objects, and takes snapshots between changes.
    fn fill(&mut self) {
        for name in NAMES {
            let data: Vec<u8> = (0..BLOCKS * BLOCK - 100).map(|i| (i / 1000) as u8 + 1).collect();
            self.ask(
                ObjectOp::new(self.pool, name)
                    .write_full(data.clone().into())
                    .omap_set([(&b"key"[..], name.as_bytes())]),
            );
            self.data.insert((name, SNAP_HEAD), data);
        }
        for snap in 1..=self.rng.below(4) {
            self.c.ask(Request::PoolOp { pool: self.pool, op: PoolOp::CreateSnap, name: snap.to_string(), snap: 0 });
            for name in NAMES {
                self.data.insert((name, snap), self.data[&(name, SNAP_HEAD)].clone());
                if self.rng.percent(70) {
                    let block = self.rng.below(BLOCKS as u64 - 1) as usize;
                    self.write(name, block);
                    self.overwritten.insert((name, snap), block);
                }
            }
            self.check_writes();
        }
    }

    fn ask(&mut self, op: ObjectOp) -> OpReply {
        match self.c.ask(Request::Op(Box::new(op.clone()))) {
            Reply::Op(reply) if reply.result >= 0 => reply,
            other => panic!("an operation on {} at {} ended with {other:?}", op.oid, op.snap),
        }
    }

    fn write(&mut self, name: &'static str, block: usize) {
        let data = vec![self.rng.between(100, 255) as u8; BLOCK];
        self.data.get_mut(&(name, SNAP_HEAD)).expect("it was written")[block * BLOCK..][..BLOCK].copy_from_slice(&data);
        let op = ObjectOp::new(self.pool, name).write((block * BLOCK) as u64, data.into());
        self.writes.push(self.c.post(Request::Op(Box::new(op))));
    }

    fn check_writes(&mut self) {
        for request in std::mem::take(&mut self.writes) {
            let reply = self.c.reply(request);
            assert!(matches!(&reply, Some(Reply::Op(r)) if r.result == 0), "a write ended with {reply:?}");
        }
    }

    /// Damages all disks. One of them may be replaced or drained.
    fn damage(&mut self, copies: usize) {
        let osd = self.rng.below(self.c.osds.len() as u64) as usize;
        if copies > 1 && self.rng.percent(60) {
            self.c.kill_osd(osd);
            self.c.run(10);
            self.c.wipe_osd(osd);
        }
        for host in self.c.osds.clone() {
            NAMES.into_iter().for_each(|name| self.damage_family(host, name));
        }
        for (&newer, &older) in self.data.keys().rev().zip(self.data.keys().rev().skip(1)) {
            let is_shared = |block: &usize| older.0 == newer.0 && self.overwritten.get(&older) != Some(block);
            for block in FRAGILE.into_iter().filter(is_shared) {
                if self.good.contains(&(newer, block)) {
                    self.good.insert((older, block));
                }
            }
        }
        self.c.start_all();
        if self.rng.percent(40) {
            self.c.order(&json!({"prefix": "osd out", "ids": [osd.to_string()]}));
        }
    }

    fn damage_family(&mut self, host: HostId, name: &'static str) {
        let store = self.c.world.disk(host).reader();
        let list = |coll| store.list(coll, &GHObject::min(), usize::MAX).expect("the model lists its objects").0;
        let all = store.collections().into_iter().flat_map(|coll| list(coll).into_iter().map(move |oid| (coll, oid)));
        let family: Vec<(Coll, GHObject)> = all.filter(|(_, oid)| oid.hobj.oid == name).collect();
        for block in FRAGILE {
            // Members usually share a bad block, but recovery may have stored them apart.
            let (percent, mut first_snap) = (*self.rng.pick(&[0, 0, if self.is_busy { 100 } else { 50 }, 100]), 0);
            for (coll, oid) in &family {
                let views = self.data.range((name, first_snap)..=(name, oid.hobj.snap)).map(|(view, _)| (*view, block));
                if self.rng.percent(percent) {
                    self.c.world.damage_block(host, *coll, oid, (block * BLOCK) as u64);
                } else {
                    self.good.extend(views);
                }
                first_snap = oid.hobj.snap + 1;
            }
        }
    }

    /// Starts a salvage, and disturbs it.
    fn step(&mut self) {
        let confirmed = self.rng.percent(70);
        self.salvage(confirmed);
        let soon = *self.rng.pick(&[50, 300, 2000]);
        self.c.world.run_for(Duration::from_millis(self.rng.below(soon)));
        let (host, (name, snap)) =
            (*self.rng.pick(&self.c.osds), *self.rng.pick(&Vec::from_iter(self.data.keys().copied())));
        match self.rng.below(8) {
            0 | 1 if self.c.world.is_up(host) => self.c.world.crash(host),
            2 => self.c.world.lose_sessions(3),
            3 if self.is_busy => self.write(name, BUSY),
            4 | 5 => {
                _ = self.c.post(Request::Op(Box::new(ObjectOp { snap, ..ObjectOp::new(self.pool, name).read(0, 0) })))
            }
            6 => self.repair(),
            _ => self.c.start_all(),
        }
        self.c.run(*self.rng.pick(&[0, 1, 5]));
        if self.rng.percent(50) {
            self.c.start_all();
        }
    }

    fn salvage(&mut self, confirmed: bool) {
        for (id, osd) in Vec::from_iter(led(self.c).map(|pg| (pg.id(), pg.acting()[0]))) {
            let cmd =
                json!({"prefix": "salvage", "pgid": id.to_string(), "yes_i_really_mean_it": confirmed}).to_string();
            self.c.world.note("operator", &cmd);
            self.c.post(Request::Tell { target: TellTarget::Osd(osd), cmd, data: Bytes::new() });
        }
    }

    fn repair(&mut self) {
        for id in Vec::from_iter(led(self.c).map(|pg| pg.id())) {
            self.c.order_manager(&json!({"prefix": "pg repair", "pgid": id.to_string()}));
        }
    }

    /// Backfill stops at the first bad object that it finds, so each may need a command of its own.
    fn salvage_all(&mut self) {
        for _ in 0..NAMES.len() + 4 {
            self.c.start_all();
            self.repair();
            self.c.run(30);
            let is_readable = self.c.osds.iter().all(|host| unreadable(self.c.world.disk(*host).reader()).is_empty());
            if is_readable && led(self.c).all(|pg| pg.state() == pg_state::ACTIVE | pg_state::CLEAN) {
                return;
            }
            self.salvage(true);
            self.c.run(20);
        }
        panic!("some damage remains\n{}", self.c.report());
    }

    fn check(&mut self) {
        self.check_writes();
        self.c.settle();
        // Recovery builds members from each other, which shows whether their overlaps are right.
        for osd in 0..2 {
            self.c.command(&json!({"prefix": "osd in", "ids": ["all"]}));
            self.c.command(&json!({"prefix": "osd out", "ids": [osd.to_string()]}));
            self.c.wait_clean();
        }
        self.c.compare_replicas();
        for (view @ (name, snap), written) in self.data.clone() {
            let reply = self.ask(ObjectOp { snap, ..ObjectOp::new(self.pool, name).read(0, 0).omap_get(b"", 10) });
            assert!(reply.data(1).windows(name.len()).any(|value| value == name.as_bytes()), "{view:?} lost its omap");
            assert_eq!(reply.data(0).len(), written.len(), "the size of {view:?}");
            for (block, (read, written)) in reply.data(0).chunks(BLOCK).zip(written.chunks(BLOCK)).enumerate() {
                if read == written {
                    continue;
                }
                assert!(
                    FRAGILE.contains(&block) && !self.good.contains(&(view, block)),
                    "block {block} of {view:?} could have been kept"
                );
                assert!(read.iter().all(|byte| *byte == 0), "block {block} of {view:?} has other data");
            }
        }
    }
}
