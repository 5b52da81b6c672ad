//! Random tests in which one disk keeps damaging data, while OSDs fail, the PG moves, and scrubs and repairs run. Each
//! acknowledged write has reached two disks, so none may be lost, and a last repair must make all copies equal.

use std::collections::BTreeSet;

use types::{HObject, OsdId};

use crate::cluster::{Cluster, POOL, append, get, remove, roll_back};
use crate::sweep::{Rng, disturb, each_seed, restore_health, shorten_logs};

/// The first ones are only appended to; the others are removed and rolled back as well.
const OBJECTS: [&str; 7] = ["a", "b", "c", "d", "x", "y", "z"];
const APPEND_ONLY: usize = 4;

struct Run {
    c: Cluster,
    rng: Rng,
    sick: OsdId,
    snaps_max: usize,
    /// With tid, object and text.
    appends: Vec<(u64, &'static str, String)>,
    acked: BTreeSet<u64>,
}

impl Run {
    fn step(&mut self, text: String) {
        let Self { c, rng, .. } = self;
        let at = rng.below(OBJECTS.len());
        let name = OBJECTS[at];
        match rng.below(40) {
            0..9 if at < APPEND_ONLY => self.appends.push((c.send_op(c.leader(), name, append(&text)), name, text)),
            0..9 => {
                let ops = match rng.below(6) {
                    0 if !c.snaps.is_empty() => roll_back(c.snaps[rng.below(c.snaps.len())]),
                    0 | 1 => remove(),
                    _ => append(&text),
                };
                c.send_op(c.leader(), name, ops);
            }
            9..12 => {
                let snap = c.snaps.get(rng.below(4)).copied().unwrap_or(types::SNAP_HEAD);
                c.read_at = snap;
                c.send_op(c.leader(), name, get());
                c.read_at = types::SNAP_HEAD;
            }
            12 | 13 => {
                disturb(c, rng, c.hosts.len());
                if c.map().pools[&POOL].min_size < 2 {
                    c.next_map(|inc, map| inc.pool_mut(map, POOL).unwrap().min_size = 2);
                }
            }
            14..17 => {
                let members: [fn(&HObject) -> bool; 3] = [|_| true, HObject::is_head, HObject::is_snap];
                c.make_unreadable_if(self.sick, name, members[rng.below(3)]);
            }
            17 if c.snaps.len() < self.snaps_max => _ = c.make_snap(),
            17 if self.snaps_max > 0 => c.remove_snap(c.snaps[rng.below(self.snaps_max)]),
            18 => c.scrub(["deep-scrub", "repair"][rng.below(2)], 1),
            19 if rng.below(4) == 0 => restore_health(c),
            _ => (0..rng.below(16)).for_each(|_| c.step_one(rng.below(1000))),
        }
    }

    fn collect_acks(&mut self) {
        for (tid, ..) in &self.appends {
            self.acked.extend(self.c.take_reply(*tid).filter(|reply| reply.starts_with("ok")).map(|_| *tid));
        }
    }

    /// A write that was not acknowledged may have reached only the bad disk. Recovery may find such objects one by one.
    fn revert(&mut self) {
        for _ in 0..10 {
            if !self.c.state().contains("unfound") {
                break;
            }
            self.c.with_pg(self.c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, pg::Lost::Revert)));
            restore_health(&mut self.c);
        }
    }

    fn check(&mut self) {
        let c = &mut self.c;
        assert!(c.state().starts_with("active+clean up"), "{}; {:#?}", c.state(), c.log);
        assert!(c.compare().contains("identical"), "{}; {:#?}", c.compare(), c.log);
        for (osd, host) in &c.hosts {
            assert_eq!(host.slots, 0, "recovery slots of osd.{osd}");
            assert!(host.pg.is_none() || c.partial(*osd) == 0, "osd.{osd} keeps a part of an object");
        }
        for (tid, name, text) in &self.appends {
            let read = c.send_op(c.leader(), name, get());
            c.settle();
            let data = c.take_reply(read).unwrap();
            let times = usize::from(self.acked.contains(tid))..=1;
            assert!(times.contains(&data.matches(text).count()), "op {tid}, {text} in {name}: {data}");
        }
    }
}

fn play(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut c = Cluster::new(3 + rng.below(3) as i32, 3, 2);
    let has_short_log = rng.below(2) == 0;
    if has_short_log {
        shorten_logs(&mut c);
    }
    c.cfg.recovery_max_chunk = [16, 1 << 20][rng.below(2)];
    c.recovery_slots = [1, 3][rng.below(2)];
    c.settle();
    let (sick, snaps_max) = (rng.below(3) as OsdId, rng.below(4));
    let mut run = Run { c, rng, sick, snaps_max, appends: Vec::new(), acked: BTreeSet::new() };
    (0..400).for_each(|i| run.step(format!("<{i}>")));
    restore_health(&mut run.c);
    run.collect_acks();
    run.revert();
    // Only the log shows that a waiting write was given up.
    if !has_short_log {
        run.collect_acks();
    }
    run.c.scrub("repair", 1);
    restore_health(&mut run.c);
    run.check();
}

#[test]
fn one_disk_that_damages_data_loses_nothing() {
    each_seed(play);
}
