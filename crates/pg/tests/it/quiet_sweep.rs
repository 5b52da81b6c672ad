//! Random tests of a PG that is seldom written. In a busy one, the next write or peering heals many a mistake before anybody
//! looks. Here a few faults follow each other closely, often in the middle of peering, and then the copies are compared.

use std::collections::BTreeMap;
use std::time::Duration;

use types::OsdId;

use crate::cluster::{Cluster, append, get, pgid, remove, roll_back};
use crate::sweep::{Rng, each_seed, restore_health, shorten_logs};

#[derive(Clone, Copy, PartialEq)]
enum Extra {
    /// The PG moves among five OSDs.
    Moves,
    /// There are snapshots, deletions and rollbacks as well.
    Snapshots,
    /// OSDs are declared lost, and return with their own writes.
    LostOsds,
    /// The same, and the PG splits once.
    Split,
}

struct Run {
    c: Cluster,
    rng: Rng,
    extra: Extra,
    /// The object of each write, by its tid.
    appends: BTreeMap<u64, String>,
    has_split: bool,
}

impl Run {
    fn new(seed: u64, extra: Extra) -> Self {
        let mut rng = Rng::new(seed);
        let osds = if extra == Extra::Split { 3 } else { 3 + rng.below(3) };
        let mut c = Cluster::new(osds as i32, 2 + rng.below(2) as u8, 1);
        c.map_by_map = rng.below(2) == 0;
        if rng.below(3) == 0 {
            shorten_logs(&mut c);
        }
        c.settle();
        let mut run = Self { c, rng, extra, appends: BTreeMap::new(), has_split: false };
        if extra == Extra::Split {
            // The cluster cannot follow a PG that leaves an OSD while its other half stays.
            run.c.next_map(|inc, map| inc.pool_mut(map, 1).unwrap().size = 3);
            run.move_pg();
            run.c.settle();
        }
        for _ in 0..6 {
            run.write();
            run.c.settle();
        }
        run
    }

    fn pick(&mut self, running: bool) -> Option<OsdId> {
        let all: Vec<OsdId> = self.c.hosts.iter().filter(|(_, h)| h.running == running).map(|(o, _)| *o).collect();
        all.get(self.rng.below(all.len().max(1))).copied()
    }

    fn write(&mut self) {
        // Objects with even numbers stay in the PG when it splits.
        let name = format!("o{}", if self.has_split { 2 * self.rng.below(4) } else { self.rng.below(8) });
        let (c, text) = (&mut self.c, format!("<{}>", self.appends.len()));
        let ops = match (self.extra, self.rng.below(6)) {
            (Extra::Moves, _) | (_, 2..) => append(&text),
            (_, 0) if !c.snaps.is_empty() => roll_back(c.snaps[self.rng.below(c.snaps.len())]),
            _ => remove(),
        };
        self.appends.insert(c.send_op(c.leader(), &name, ops), name);
    }

    fn kill(&mut self, osd: OsdId) {
        if self.c.hosts[&osd].running {
            self.c.kill(osd);
            self.c.mark_dead(&[osd]);
        }
    }

    fn move_pg(&mut self) {
        let mut to: Vec<OsdId> = self.c.hosts.keys().copied().collect();
        (1..to.len()).for_each(|i| to.swap(i, self.rng.below(i + 1)));
        self.c.next_map(|inc, map| {
            to.truncate(inc.pool_mut(map, 1).unwrap().size.into());
            inc.new_pg_upmap.insert(pgid().pgid, to);
        });
    }

    fn do_extra(&mut self) {
        match self.extra {
            Extra::Moves => self.move_pg(),
            Extra::Snapshots if self.c.snaps.len() < 3 => _ = self.c.make_snap(),
            Extra::Snapshots => self.c.remove_snap(self.c.snaps[self.rng.below(3)]),
            Extra::Split if !self.has_split && self.rng.below(6) == 0 => {
                self.c.split_in_two();
                self.has_split = true;
            }
            Extra::LostOsds | Extra::Split => {
                let Some(lost) = self.pick(false) else { return };
                self.c.next_map(|inc, map| _ = inc.new_lost.insert(lost, map.epoch));
                self.c.settle();
                self.c.tick(Duration::from_secs(60));
            }
        }
    }

    fn event(&mut self) {
        match self.rng.below(12) {
            0..2 => self.write(),
            // Probably divergent.
            2 => {
                self.write();
                (0..self.rng.below(6)).for_each(|_| self.c.step_one(6 - self.rng.below(2)));
                self.kill(self.c.leader());
            }
            3 => self.pick(true).into_iter().for_each(|osd| self.kill(osd)),
            4..8 => self.pick(false).into_iter().for_each(|osd| self.c.start(&[osd])),
            8 => self.move_pg(),
            _ => self.do_extra(),
        }
        // Without the monitors, peering stops just before the activation.
        self.c.mon = self.rng.below(4) != 0;
        match self.rng.below(3) {
            0 => (0..self.rng.below(60)).for_each(|_| self.c.step_one(self.rng.below(1000))),
            _ => self.c.settle(),
        }
    }

    fn recover_and_check(&mut self) {
        let c = &mut self.c;
        restore_health(c);
        if matches!(self.extra, Extra::LostOsds | Extra::Split) {
            c.with_pg(c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, pg::Lost::Revert)));
            restore_health(c);
        }
        let (state, compared) = (c.state(), c.compare());
        assert!(
            state.starts_with("active+clean up") && compared.contains("identical"),
            "{state}; {compared}; {:?}",
            c.log
        );
        for osd in c.map().pg_to_up_acting(pgid().pgid).acting {
            assert_eq!(c.pg(osd).unwrap().missing_objects().count(), 0, "osd.{osd} lacks objects of a clean PG");
        }
    }

    /// Each append is sent again unless it was acknowledged, and must then be there once.
    fn check_appends(&mut self) {
        let c = &mut self.c;
        for (n, (tid, name)) in self.appends.iter().enumerate() {
            if c.take_reply(*tid).is_none() {
                c.resend(c.leader(), *tid);
            }
            c.settle();
            let read = c.send_op(c.leader(), name, get());
            c.settle();
            let data = c.take_reply(read).unwrap();
            assert_eq!(data.matches(&format!("<{n}>")).count(), 1, "append {n} to {name}: {data}");
        }
    }
}

fn sweep(extra: Extra) {
    each_seed(|seed| {
        let mut run = Run::new(seed, extra);
        for _ in 0..5 {
            (0..2 + run.rng.below(24)).for_each(|_| run.event());
            run.recover_and_check();
        }
        if extra == Extra::Moves {
            run.check_appends();
        }
    });
}

#[test]
fn a_quiet_pg_that_moves_keeps_each_write_once() {
    sweep(Extra::Moves);
}

#[test]
fn the_copies_of_a_quiet_pg_with_snapshots_are_alike() {
    sweep(Extra::Snapshots);
}

#[test]
fn the_copies_of_a_quiet_pg_are_alike_after_osds_were_lost() {
    sweep(Extra::LostOsds);
}

#[test]
fn the_copies_of_a_quiet_pg_are_alike_after_a_split() {
    sweep(Extra::Split);
}
