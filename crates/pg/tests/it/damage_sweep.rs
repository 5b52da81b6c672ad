//! Random tests in which disks keep damaging data, while OSDs fail or fill up, the PG moves, and scrubs and repairs run. Each
//! acknowledged write has reached a good disk, so none may be lost: in the end, all objects and snapshots must be the same as in a
//! healthy cluster that gets the same writes in the order of their versions.

use std::collections::{BTreeMap, BTreeSet};

use pg::Lost;
use types::{HObject, OpArgs, OsdId, OsdOp, SNAP_HEAD, SnapId, op};

use crate::cluster::{Cluster, POOL, get, set_keys, set_xattr};
use crate::sweep::{Rng, disturb, each_seed, restore_health, shorten_logs, some_change};

const OBJECTS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Objects have up to eight blocks.
const SCALE: u64 = 10;

struct Write {
    name: &'static str,
    ops: Vec<OsdOp>,
    snaps: Vec<SnapId>,
    reply: Option<String>,
}

impl Write {
    /// `None` if it has failed.
    fn version(&self) -> Option<u64> {
        self.reply.as_ref()?.strip_prefix("ok ")?.split_once('\'')?.1.parse().ok()
    }
}

struct Run {
    c: Cluster,
    rng: Rng,
    sick: Vec<OsdId>,
    snaps_max: usize,
    /// By tid.
    writes: BTreeMap<u64, Write>,
    /// Whether a rollback succeeds would depend on when these are removed.
    rolled_back_to: BTreeSet<SnapId>,
}

impl Run {
    fn step(&mut self, text: &str) {
        let Self { c, rng, .. } = self;
        let (name, osd) = (OBJECTS[rng.below(OBJECTS.len())], rng.below(c.hosts.len()) as OsdId);
        match rng.below(48) {
            0..9 => self.write(name, text),
            9..12 => {
                let snap = c.snaps.get(rng.below(4)).copied().unwrap_or(SNAP_HEAD);
                send_at(c, name, snap, get());
            }
            12 | 13 => {
                disturb(c, rng, c.hosts.len());
                let min_size = self.sick.len() as u8 + 1;
                if c.map().pools[&POOL].min_size < min_size {
                    c.next_map(|inc, map| inc.pool_mut(map, POOL).unwrap().min_size = min_size);
                }
            }
            14..17 => self.damage(name),
            17 if c.snaps.len() < self.snaps_max => _ = c.make_snap(),
            17 if self.snaps_max > 0 => {
                let snap = c.snaps[rng.below(self.snaps_max)];
                if !self.rolled_back_to.contains(&snap) {
                    c.remove_snap(snap);
                }
            }
            18 => c.scrub(["deep-scrub", "repair"][rng.below(2)], 1),
            19 if rng.below(4) == 0 => self.recover(),
            20 => c.hosts.get_mut(&osd).unwrap().is_cold = rng.below(2) == 0,
            21 if rng.below(4) == 0 => c.set_space(osd, [0, 100 << 20][rng.below(2)], 1 << 40),
            22 => self.resend(1),
            23..27 => (0..c.hosts.len()).for_each(|osd| _ = c.finish_prefetch(osd as OsdId, rng.below(4) > 0)),
            _ => (0..rng.below(16)).for_each(|_| c.step_one(rng.below(1000))),
        }
    }

    fn write(&mut self, name: &'static str, text: &str) {
        let Self { c, rng, .. } = self;
        let mut ops = match rng.below(10) {
            0 => set_keys(1 + rng.below(100)),
            1 => set_xattr(text),
            _ => some_change(c, rng, text, SCALE),
        };
        // A copy reads its source earlier, and a whiteout keeps its `truncate_seq` only until it is trimmed.
        ops.retain(|o| o.op != op::COPY_FROM && !matches!(o.args, OpArgs::Extent { truncate_seq: 1.., .. }));
        for o in &ops {
            if let OpArgs::Snap { snapid } = o.args {
                self.rolled_back_to.insert(snapid);
            }
        }
        if !ops.is_empty() {
            let tid = c.send_op(c.leader(), name, ops.clone());
            self.writes.insert(tid, Write { name, ops, snaps: c.snaps.clone(), reply: None });
        }
    }

    fn damage(&mut self, name: &str) {
        let members: [fn(&HObject) -> bool; 3] = [|_| true, HObject::is_head, HObject::is_snap];
        let (c, members) = (&mut self.c, members[self.rng.below(3)]);
        let sick = self.sick[self.rng.below(self.sick.len())];
        match self.rng.below(6) {
            0 | 1 => c.make_unreadable_if(sick, name, members),
            2 if !c.hosts[&sick].running => c.make_attrs_unreadable_if(sick, name, members),
            3 => c.make_omap_unreadable_if(sick, name, members),
            _ => c.damage_block(sick, name, self.rng.below(8) as u64 * os::BLOCK),
        }
    }

    fn recover(&mut self) {
        for osd in self.c.hosts.keys().copied().collect::<Vec<_>>() {
            self.c.set_space(osd, 1 << 40, 1 << 40);
            self.c.hosts.get_mut(&osd).unwrap().is_cold = false;
            while self.c.end_prefetch(osd, true).is_some() {}
        }
        restore_health(&mut self.c);
        self.c.with_pg(self.c.leader(), pg::Pg::recheck_space);
        self.c.settle();
    }

    /// Takes the replies, and sends the oldest writes again that have none.
    fn resend(&mut self, max: usize) {
        for (tid, write) in self.writes.iter_mut().filter(|(_, write)| write.reply.is_none()) {
            write.reply = self.c.take_reply(*tid);
        }
        let open = self.writes.iter().filter(|(_, write)| write.reply.is_none());
        open.take(max).for_each(|(tid, _)| self.c.resend(self.c.leader(), *tid));
    }

    /// A write that was not acknowledged may have reached only bad disks. Recovery may find such objects one by one.
    /// Returns whether there were any.
    fn revert(&mut self) -> bool {
        let reverts = (0..12).take_while(|round| {
            // An object whose older versions are on bad disks alone has to be deleted.
            let how = if *round < 8 { Lost::Revert } else { Lost::Delete };
            let is_needed = self.c.state().contains("unfound");
            self.c.with_pg(self.c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, how)));
            self.recover();
            is_needed
        });
        reverts.count() > 0
    }

    fn check_copies(&mut self) {
        let c = &mut self.c;
        assert!(c.state().starts_with("active+clean up"), "{}; {:#?}", c.state(), c.log);
        assert!(c.compare().contains("identical"), "{}; {:#?}", c.compare(), c.log);
        for (osd, host) in &c.hosts {
            assert_eq!(host.slots, 0, "recovery slots of osd.{osd}");
            assert!(host.pg.is_none() || c.partial(*osd) == 0, "osd.{osd} keeps a part of an object");
        }
    }

    /// The writes to an object, and the cluster's log.
    fn history(&self, name: &str) -> String {
        let show = |(tid, w): (&u64, &Write)| {
            let ops: Vec<_> = w.ops.iter().map(|o| (o.name(), &o.args)).collect();
            format!("op {tid}: {ops:?} {:?} -> {:?}", w.snaps, w.reply)
        };
        let writes: Vec<String> = self.writes.iter().filter(|(_, w)| w.name == name).map(show).collect();
        format!("{writes:#?} {:#?}", self.c.log)
    }

    fn check_contents(&mut self, has_reverted: bool) {
        let mut healthy = Cluster::new(1, 1, 1);
        healthy.settle();
        let done: BTreeMap<u64, &Write> = self.writes.values().filter_map(|w| Some((w.version()?, w))).collect();
        for write in done.values() {
            healthy.snaps.clone_from(&write.snaps);
            healthy.send_op(0, write.name, write.ops.clone());
            healthy.settle();
        }
        for name in OBJECTS {
            let writes = || done.values().filter(|write| write.name == name);
            // Whether a write from before a snapshot gets into it depends on when a whiteout was trimmed. And a write that was
            // given up may have made a clone on a bad disk alone.
            let is_in_order = |snap| writes().map(|write| write.snaps.contains(snap)).is_sorted();
            let snaps = match !has_reverted && self.c.snaps.iter().all(is_in_order) {
                true => self.c.snaps.clone(),
                false if writes().any(|write| write.ops.iter().any(|o| o.op == op::ROLLBACK)) => continue,
                false => Vec::new(),
            };
            for snap in snaps.into_iter().chain([SNAP_HEAD]) {
                let (found, expected) = (contents(&mut self.c, name, snap), contents(&mut healthy, name, snap));
                assert!(found == expected, "{name} at snapshot {snap:x} differs; {}", self.history(name));
            }
        }
    }
}

fn send_at(c: &mut Cluster, name: &str, snap: SnapId, ops: Vec<OsdOp>) -> u64 {
    c.read_at = snap;
    let tid = c.send_op(c.leader(), name, ops);
    c.read_at = SNAP_HEAD;
    tid
}

/// Data, attributes and keys.
fn contents(c: &mut Cluster, name: &str, snap: SnapId) -> String {
    let keys = OsdOp { op: op::OMAPGETKEYS, indata: denc::to_bytes(&(String::new(), 1000_u64), 0), ..OsdOp::default() };
    let attrs = OsdOp::new(op::GETXATTRS, OpArgs::Xattr { name_len: 0, value_len: 0, cmp_op: 0, cmp_mode: 0 }, "");
    let tid = send_at(c, name, snap, [get(), vec![attrs, keys]].concat());
    c.settle();
    c.take_reply(tid).unwrap()
}

fn play(seed: u64, bad_disks: u8) {
    let mut rng = Rng::new(seed);
    let mut c = Cluster::new(3 + rng.below(3) as i32, 3, bad_disks + 1);
    let has_short_log = rng.below(2) == 0;
    if has_short_log {
        shorten_logs(&mut c);
    }
    c.cfg.recovery_max_chunk = [5000, 1 << 20][rng.below(2)];
    c.recovery_slots = [1, 3][rng.below(2)];
    c.map_by_map = rng.below(2) == 0;
    // Mostly one that does not exist.
    c.older = Some(rng.below(12) as OsdId);
    c.settle();
    let (first, snaps_max) = (rng.below(3) as OsdId, rng.below(4));
    let sick = (first..).take(bad_disks.into()).map(|osd| osd % 3).collect();
    let mut run = Run { c, rng, sick, snaps_max, writes: BTreeMap::new(), rolled_back_to: BTreeSet::new() };
    (0..400).for_each(|i| run.step(&format!("<{i}>").repeat(SCALE as usize)));
    run.recover();
    let has_reverted = run.revert();
    run.resend(usize::MAX);
    run.recover();
    run.resend(0);
    assert!(run.writes.values().all(|write| write.reply.is_some()), "a write is not answered; {:#?}", run.c.log);
    run.c.scrub("repair", 1);
    run.recover();
    run.check_copies();
    // Only the log shows that a waiting write was given up.
    if !(has_short_log && has_reverted) {
        run.check_contents(has_reverted);
    }
}

#[test]
fn one_disk_that_damages_data_loses_nothing() {
    each_seed(|seed| play(seed, 1));
}

#[test]
fn two_such_disks_lose_nothing_if_writes_need_three_copies() {
    each_seed(|seed| play(seed, 2));
}
