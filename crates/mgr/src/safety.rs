//! Which OSDs can be stopped or destroyed safely: `osd ok-to-stop`, `osd safe-to-destroy`, and the check before `osd
//! destroy` and `osd purge`.

use osdmap::OsdMap;
use sorted::SortedSet;
use types::dump::Dump;
use types::errno::{EAGAIN, EBUSY};
use types::flags::pg_state;
use types::{OsdId, PgId, PgShard, PgStat};

use crate::stats::PgMap;

/// The effect on PGs if some OSDs stop (Ceph: `offline_pg_report`).
#[derive(Debug, Default, Clone)]
pub struct OfflineReport {
    osds: SortedSet<OsdId>,
    ok: SortedSet<PgId>,
    not_ok: SortedSet<PgId>,
    unknown: SortedSet<PgId>,
    become_degraded: Vec<PgId>,
    become_more_degraded: Vec<PgId>,
    no_pool: Vec<PgId>,
    already_inactive: Vec<PgId>,
    become_inactive: Vec<PgId>,
}

impl OfflineReport {
    fn new(pgs: &PgMap, map: &OsdMap, osds: SortedSet<OsdId>) -> Self {
        let mut report = Self { osds, ..Self::default() };
        pgs.pgs.iter().for_each(|(id, s)| report.count(map, *id, s));
        report
    }

    fn count(&mut self, map: &OsdMap, id: PgId, s: &PgStat) {
        if s.state == 0 {
            self.unknown.insert(id);
            return;
        }
        // If a PG is degraded, only its complete copies count.
        let degraded = s.state & pg_state::DEGRADED != 0;
        let complete: Vec<OsdId> = match degraded && !s.avail_no_missing.is_empty() {
            true => s.avail_no_missing.iter().map(|shard| shard.osd).collect(),
            false => s.acting.clone(),
        };
        let is_stopped = |osd: &OsdId| self.osds.contains(osd);
        // Objects that members lack may be on a single OSD, which need not be a member.
        let is_gone = |shard: &PgShard| is_stopped(&shard.osd) || !map.is_up(shard.osd);
        let mut locations = s.object_location_counts.keys();
        let hides_objects = locations.any(|at| at.iter().any(|shard| is_stopped(&shard.osd)) && at.iter().all(is_gone));
        let counted = if hides_objects || complete.iter().any(is_stopped) {
            &complete
        } else if s.acting.iter().any(is_stopped) {
            // Unlike in Ceph, also if a member stops that is still recovering: the PG needs `min_size` members.
            &s.acting
        } else {
            return;
        };
        // Unlike Ceph, without OSDs that have stopped since the PG's last report. Otherwise, whoever stops two hosts one after
        // the other would hear twice that all data stays available.
        let left = counted.iter().filter(|osd| map.is_up(**osd) && !is_stopped(osd)).count();
        let mut is_bad = false;
        let mut add_to = |list: &mut Vec<PgId>| {
            list.push(id);
            is_bad = true;
        };
        let min_size = map.pool(id.pool).map(|p| usize::from(p.min_size));
        if min_size.is_none() {
            add_to(&mut self.no_pool);
        }
        if s.state & pg_state::ACTIVE == 0 {
            add_to(&mut self.already_inactive);
        }
        if hides_objects || min_size.is_some_and(|min_size| left < min_size) {
            add_to(&mut self.become_inactive);
        }
        if is_bad {
            self.not_ok.insert(id);
            return;
        }
        self.ok.insert(id);
        match degraded {
            true => self.become_more_degraded.push(id),
            false => self.become_degraded.push(id),
        }
    }

    pub fn is_ok(&self) -> bool {
        self.not_ok.is_empty() && self.unknown.is_empty()
    }

    /// The error, unless the OSDs can stop.
    pub fn objection(&self) -> Option<(i32, String)> {
        if !self.unknown.is_empty() {
            return Some((
                EAGAIN,
                format!("{} pgs have unknown state; cannot draw any conclusions", self.unknown.len()),
            ));
        }
        let bad = self.not_ok.len();
        let text = || format!("unsafe to stop osd(s) at this time ({bad} PGs are or would become offline)");
        (bad > 0).then(|| (EBUSY, text()))
    }

    pub fn dump(&self) -> Dump {
        let mut d = Dump::obj()
            .with("ok_to_stop", self.is_ok())
            .with("osds", Dump::arr("osd", self.osds.iter().copied()))
            .with("num_ok_pgs", self.ok.len())
            .with("num_not_ok_pgs", self.not_ok.len());
        if !self.unknown.is_empty() {
            d.put("num_unknown_pgs", self.unknown.len());
            d.put("unknown_pgs", Dump::arr("pg", self.unknown.iter().copied()));
        }
        let lists = [
            ("bad_no_pool_pgs", &self.no_pool),
            ("bad_already_inactive", &self.already_inactive),
            ("bad_become_inactive", &self.become_inactive),
            ("ok_become_degraded", &self.become_degraded),
            ("ok_become_more_degraded", &self.become_more_degraded),
        ];
        for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            d.put(name, Dump::arr("pg", list.iter().copied()));
        }
        d
    }
}

/// Whether these OSDs can stop. If there are fewer than `max`, the report includes other OSDs that can stop together
/// with them, from the same host, rack and so on (Ceph: `_maximize_ok_to_stop_set`).
pub fn ok_to_stop(pgs: &PgMap, map: &OsdMap, osds: SortedSet<OsdId>, max: usize) -> OfflineReport {
    let mut best = OfflineReport::new(pgs, map, osds.clone());
    let (Some(first), true) = (osds.first(), best.is_ok() && osds.len() < max) else { return best };
    let mut osds = osds.clone();
    for above in map.crush.ancestors(*first) {
        let mut failed = false;
        for osd in map.crush.devices_below(above) {
            if !map.is_up(osd) || !osds.insert(osd) {
                continue;
            }
            let report = OfflineReport::new(pgs, map, osds.clone());
            if report.is_ok() {
                best = report;
            } else {
                osds.remove(&osd);
                failed = true;
            }
            if osds.len() == max {
                return best;
            }
        }
        if failed {
            break;
        }
    }
    best
}

/// Whether OSDs can be destroyed.
#[derive(Debug, Default)]
pub struct Destruction {
    osds: SortedSet<OsdId>,
    safe: SortedSet<OsdId>,
    active: SortedSet<OsdId>,
    missing_stats: SortedSet<OsdId>,
    stored_pgs: SortedSet<OsdId>,
    unknown: usize,
    /// The number of PGs on these OSDs. A PG on two of them counts twice.
    pgs: usize,
}

impl Destruction {
    pub fn new(pgs: &PgMap, map: &OsdMap, osds: SortedSet<OsdId>) -> Self {
        let unknown = pgs.pgs.values().filter(|s| s.state == 0).count();
        // Unlike in Ceph, a PG that was clean when its last OSD went down is not: its data is on none that is up.
        let healthy = pg_state::ACTIVE | pg_state::CLEAN;
        let clean = pgs.pgs.values().all(|s| s.state & (healthy | pg_state::STALE) == healthy);
        let mut d = Self { unknown, ..Self::default() };
        for osd in osds.iter().copied() {
            let on_it = pgs.pgs.values().filter(|s| s.acting.contains(&osd) || s.up.contains(&osd)).count();
            let stat = pgs.osds.get(&osd).filter(|_| map.is_up(osd));
            let list = if !map.exists(osd) {
                &mut d.safe
            } else if on_it > 0 {
                d.pgs += on_it;
                &mut d.active
            } else if clean {
                &mut d.safe
            } else if stat.is_none() {
                &mut d.missing_stats
            } else if stat.is_some_and(|s| s.num_pgs > 0) {
                &mut d.stored_pgs
            } else {
                &mut d.safe
            };
            list.insert(osd);
        }
        d.osds = osds;
        d
    }

    /// The error if PGs are unknown.
    pub fn unknown_pgs(&self) -> Option<(i32, String)> {
        let text = || format!("{} pgs have unknown state; cannot draw any conclusions", self.unknown);
        (self.unknown > 0).then(|| (EAGAIN, text()))
    }

    /// The error, unless all OSDs can be destroyed.
    pub fn objection(&self) -> Option<(i32, String)> {
        if self.unknown > 0 {
            return self.unknown_pgs();
        }
        let mut text = String::new();
        let mut say = |osds: &SortedSet<OsdId>, what: &str| {
            if !osds.is_empty() {
                text.push_str(&format!("OSD(s) {} {what}", names(osds)));
            }
        };
        if self.safe == self.osds {
            return None;
        }
        say(&self.safe, "are safe to destroy without reducing data durability. ");
        say(&self.active, &format!("have {} pgs currently mapped to them. ", self.pgs));
        say(
            &self.missing_stats,
            "have no reported stats, and not all PGs are active+clean; we cannot draw any conclusions. ",
        );
        say(
            &self.stored_pgs,
            "last reported they still store some PG data, and not all PGs are active+clean; we cannot be sure they \
             aren't still needed.",
        );
        let errno = if self.active.is_empty() && self.stored_pgs.is_empty() { EAGAIN } else { EBUSY };
        Some((errno, text))
    }

    pub fn approval(&self) -> String {
        format!("OSD(s) {} are safe to destroy without reducing data durability.", names(&self.osds))
    }

    pub fn dump(&self) -> Dump {
        let list = |osds: &SortedSet<OsdId>| Dump::arr("osd", osds.iter().copied());
        Dump::obj()
            .with("safe_to_destroy", list(&self.safe))
            .with("active", list(&self.active))
            .with("missing_stats", list(&self.missing_stats))
            .with("stored_pgs", list(&self.stored_pgs))
    }
}

fn names(osds: &SortedSet<OsdId>) -> String {
    osds.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use node::Now;
    use osdmap::{Incremental, WEIGHT_IN, state};
    use types::{PgPool, UTime};

    use super::*;

    /// Three OSDs that are up, and a pool of three copies with one PG.
    fn map() -> OsdMap {
        let mut map = OsdMap::default();
        let mut change = Incremental::after(&map);
        change.new_max_osd = Some(3);
        change.new_state = (0..3).map(|osd| (osd, state::UP)).collect();
        change.new_weight = (0..3).map(|osd| (osd, WEIGHT_IN)).collect();
        change
            .new_pools
            .insert(1, PgPool { kind: 1, size: 3, min_size: 2, pg_num: 1, pgp_num: 1, ..PgPool::default() });
        map.apply(&change).expect("the first map");
        map
    }

    fn stop(map: &mut OsdMap, osds: &[OsdId]) {
        let mut change = Incremental::after(map);
        change.new_state = osds.iter().map(|osd| (*osd, state::UP)).collect();
        map.apply(&change).expect("the next map");
    }

    fn with_pg(state: u64, acting: &[OsdId], complete: &[OsdId]) -> PgMap {
        let avail_no_missing = complete.iter().map(|osd| PgShard::from(*osd)).collect();
        let (acting_primary, acting) = (acting[0], acting.to_vec());
        let stat = PgStat { state, up: acting.clone(), acting, acting_primary, avail_no_missing, ..PgStat::default() };
        let mut pgs = PgMap::default();
        pgs.pgs.insert(PgId::new(1, 0), stat);
        pgs
    }

    const CLEAN: u64 = pg_state::ACTIVE | pg_state::CLEAN;

    #[test]
    fn an_osd_that_has_just_stopped_is_not_counted_on() {
        let (mut map, pgs) = (map(), with_pg(CLEAN, &[0, 1, 2], &[]));
        assert!(ok_to_stop(&pgs, &map, [0].into(), 1).is_ok());
        stop(&mut map, &[1]);
        assert!(!ok_to_stop(&pgs, &map, [0].into(), 1).is_ok(), "the PG has not reported yet that osd.1 is down");
    }

    #[test]
    fn an_osd_that_still_recovers_may_be_needed() {
        let (mut map, degraded) = (map(), pg_state::ACTIVE | pg_state::DEGRADED);
        let is_ok = |map: &OsdMap, acting: &[OsdId], complete: &[OsdId], osd| {
            ok_to_stop(&with_pg(degraded, acting, complete), map, [osd].into(), 1).is_ok()
        };
        assert!(is_ok(&map, &[0, 1, 2], &[0, 1], 2), "two complete copies are left");
        stop(&mut map, &[2]);
        assert!(!is_ok(&map, &[0, 1], &[0], 1), "clients would wait: a single copy would be left");
    }

    #[test]
    fn an_osd_that_alone_has_some_objects_is_needed_even_if_it_is_no_member() {
        for acting in [&[0, 1, 2][..], &[0, 1]] {
            let mut pgs = with_pg(pg_state::ACTIVE | pg_state::DEGRADED, acting, &[]);
            assert!(ok_to_stop(&pgs, &map(), [2].into(), 1).is_ok());
            pgs.pgs.get_mut(&PgId::new(1, 0)).unwrap().object_location_counts.insert([PgShard::from(2)].into(), 1);
            assert!(!ok_to_stop(&pgs, &map(), [2].into(), 1).is_ok());
        }
    }

    #[test]
    fn the_last_osds_of_a_clean_pg_are_needed_when_all_of_them_are_down() {
        let (mut map, mut pgs) = (map(), with_pg(CLEAN, &[0, 1, 2], &[]));
        stop(&mut map, &[0, 1, 2]);
        pgs.follow(Now { mono: Duration::ZERO, wall: UTime::ZERO }, &map);
        assert_eq!(pgs.pgs.values().map(|pg| pg.state).collect::<Vec<_>>(), [CLEAN | pg_state::STALE]);
        let objection = Destruction::new(&pgs, &map, [1].into()).objection();
        assert_eq!(objection, Some((EBUSY, "OSD(s) 1 have 1 pgs currently mapped to them. ".to_owned())));
    }

    #[test]
    fn nothing_is_known_of_an_osd_that_is_down_while_a_pg_is_stale() {
        let (mut map, pgs) = (map(), with_pg(CLEAN | pg_state::STALE, &[0], &[]));
        stop(&mut map, &[0, 1]);
        assert!(Destruction::new(&pgs, &map, [1].into()).objection().is_some_and(|(errno, _)| errno == EAGAIN));
    }
}
