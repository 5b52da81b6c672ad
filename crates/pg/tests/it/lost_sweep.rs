//! Random tests of giving up objects that have snapshots. An OSD returns, and all others are lost before it has recovered.
//! The snapshots that it has got must stay readable, scrubs must find nothing, and all clones must be trimmed in the end.

use std::collections::BTreeMap;
use std::time::Duration;

use pg::Lost;
use types::{OsdId, OsdOp, SNAP_HEAD, SnapId};

use crate::cluster::{Cluster, append, get, pgid, remove, roll_back};
use crate::op;
use crate::sweep::{Rng, each_seed, shorten_logs};

const OBJECTS: [&str; 4] = ["a", "b", "c", "d"];

struct Run {
    c: Cluster,
    rng: Rng,
    /// Whether trimmed snapshots leave the map. Then the OSD that returns must lead: a new copy would not know of them.
    prunes: bool,
    /// What a read returned when the snapshot was made.
    snapshots: BTreeMap<(SnapId, &'static str), String>,
}

impl Run {
    fn read(&mut self, name: &str, snap: SnapId) -> String {
        let leader = self.c.leader();
        self.c.read_at = snap;
        let answer = op(&mut self.c, leader, name, get()).unwrap();
        self.c.read_at = SNAP_HEAD;
        answer
    }

    fn send_write(&mut self) {
        let (c, rng) = (&mut self.c, &mut self.rng);
        let ops: Vec<OsdOp> = match rng.below(8) {
            0 => remove(),
            1 if !c.snaps.is_empty() => roll_back(c.snaps[rng.below(c.snaps.len())]),
            _ => append(&format!("<{}>", rng.below(1000))),
        };
        c.send_op(c.leader(), OBJECTS[rng.below(OBJECTS.len())], ops);
    }

    fn work(&mut self) {
        for _ in 0..self.rng.below(20) {
            match self.rng.below(6) {
                0 | 1 => {
                    let snap = self.c.make_snap();
                    for name in OBJECTS {
                        let data = self.read(name, SNAP_HEAD);
                        self.snapshots.insert((snap, name), data);
                    }
                }
                2 if !self.c.snaps.is_empty() => self.c.remove_snap(self.c.snaps[self.rng.below(self.c.snaps.len())]),
                _ => self.send_write(),
            }
            self.c.settle();
            if self.prunes {
                self.c.prune_snaps();
                self.c.settle();
            }
        }
    }

    fn some_steps(&mut self, max: usize) {
        (0..self.rng.below(max)).for_each(|_| self.c.step_one(self.rng.below(1000)));
    }

    fn move_to(&mut self, osds: [OsdId; 2]) {
        self.c.next_map(|inc, _| _ = inc.new_pg_upmap.insert(pgid().pgid, osds.into()));
    }

    fn set_norecover(&mut self, on: bool) {
        self.c.next_map(|inc, map| inc.set_flags(map, types::osdmap_flag::NORECOVER, on));
    }

    fn lose(&mut self, osd: OsdId) {
        self.c.kill(osd);
        self.c.mark_dead(&[osd]);
        self.c.next_map(|inc, map| _ = inc.new_lost.insert(osd, map.epoch));
    }

    fn rest(&mut self) {
        for _ in 0..4 {
            self.c.settle();
            self.c.tick(Duration::from_secs(20));
        }
        self.c.settle();
    }

    /// The snapshots for which an OSD has a clone of that name that is up to date.
    fn clones_on(&self, osd: OsdId) -> Vec<(SnapId, &'static str)> {
        let is_there = |(snap, name): &(SnapId, &str)| {
            let mut missing = self.c.pg(osd).unwrap().missing_objects();
            self.c.snaps.contains(snap)
                && self.c.family(osd, name).split(',').next().unwrap().split(' ').any(|s| s == snap.to_string())
                && !missing.any(|(soid, ..)| soid.oid == *name && soid.snap == *snap)
        };
        self.snapshots.keys().copied().filter(is_there).collect()
    }

    fn assert_consistent(&mut self) {
        self.c.scrub("deep-scrub", 1);
        self.rest();
        let (state, compared) = (self.c.state(), self.c.compare());
        let is_well = state.starts_with("active+clean up") && compared.contains("identical");
        assert!(is_well, "{state}; {compared}; {:#?}", self.c.log);
    }
}

fn play(seed: u64) {
    let mut run = Run {
        c: Cluster::new(5, 2, 1),
        rng: Rng::new(seed),
        prunes: seed.is_multiple_of(2),
        snapshots: BTreeMap::new(),
    };
    run.move_to([0, 1]);
    run.c.settle();
    run.work();
    run.c.kill(1);
    run.c.mark_dead(&[1]);
    run.move_to([0, 2]);
    run.c.settle();
    run.work();

    run.set_norecover(true);
    run.move_to([0, 1]);
    run.c.start(&[1]);
    run.rest();
    run.set_norecover(false);
    run.some_steps(120);
    [0, 2].into_iter().for_each(|osd| run.lose(osd));
    let members = if run.prunes { [[1, 3], [1, 4], [1, 3]] } else { [[1, 3], [3, 1], [3, 4]] };
    let first = run.rng.below(3);
    run.move_to(members[first]);
    run.rest();

    let kept = run.clones_on(if run.c.pg(1).is_some() { 1 } else { run.c.leader() });
    let how = [Lost::Revert, Lost::Delete][run.rng.below(2)];
    if run.rng.below(2) == 0 {
        shorten_logs(&mut run.c);
    }
    run.c.with_pg(run.c.leader(), |pg, env| _ = pg.mark_unfound_lost(env, how).unwrap());
    for _ in 0..run.rng.below(8) {
        match run.rng.below(6) {
            0 => run.move_to(members[(first + 1) % 2]),
            _ => run.send_write(),
        }
        run.some_steps(20);
    }
    run.rest();
    // A new interval may have undone it.
    run.c.with_pg(run.c.leader(), |pg, env| _ = pg.mark_unfound_lost(env, how).unwrap());
    run.rest();

    for (snap, name) in kept {
        assert_eq!(run.read(name, snap), run.snapshots[&(snap, name)], "{name} at {snap}; {:#?}", run.c.log);
    }
    run.assert_consistent();
    run.c.snaps.clone().into_iter().for_each(|snap| run.c.remove_snap(snap));
    run.rest();
    for name in OBJECTS {
        let family = run.c.family(run.c.leader(), name);
        assert!(["head, 0 keys", ", 0 keys"].contains(&&*family), "{name}: {family}; {:#?}", run.c.log);
    }
    run.assert_consistent();
}

#[test]
fn the_snapshots_that_are_left_stay_readable_and_are_trimmed() {
    each_seed(play);
}
