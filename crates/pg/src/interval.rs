//! Who serves the PG in one map, and what past intervals mean for peering.
//!
//! There may be a write that we do not know of if, in some past interval, enough OSDs were together to accept one and
//! their primary was known to be alive (`up_thru`). Peering must hear from one member of each such interval, or wait
//! (`down`). (Ceph: `PastIntervals::PriorSet`)

use osdmap::OsdMap;
use sorted::{SortedMap, SortedSet};
use types::past_intervals::{self, CompactInterval, EndedInterval, IntervalView, PgInterval, close_interval};
use types::{CRUSH_ITEM_NONE, Epoch, OsdId, PastIntervals, PgHistory, PgId};

/// Who serves a PG, according to one map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpActing {
    pub up: Vec<OsdId>,
    pub up_primary: OsdId,
    pub acting: Vec<OsdId>,
    pub acting_primary: OsdId,
}

impl UpActing {
    pub fn of(map: &OsdMap, pgid: PgId) -> Self {
        if map.pool(pgid.pool).is_none() {
            return Self { up_primary: -1, acting_primary: -1, ..Self::default() };
        }
        let m = map.pg_to_up_acting(pgid);
        Self { up: m.up, up_primary: m.up_primary, acting: m.acting, acting_primary: m.acting_primary }
    }

    fn view<'a>(&'a self, map: &'a OsdMap, pgid: PgId) -> IntervalView<'a> {
        IntervalView {
            up: &self.up,
            up_primary: self.up_primary,
            acting: &self.acting,
            acting_primary: self.acting_primary,
            pool: map.pool(pgid.pool),
            map_flags: map.flags,
        }
    }
}

/// The OSDs of a set, without its holes.
pub fn members(osds: &[OsdId]) -> impl Iterator<Item = OsdId> {
    osds.iter().copied().filter(|o| *o != CRUSH_ITEM_NONE && *o >= 0)
}

/// Whether a new interval starts with `map`.
pub fn is_new_interval(old: &UpActing, new: &UpActing, last: &OsdMap, map: &OsdMap, pgid: PgId) -> bool {
    past_intervals::is_new_interval(pgid, &old.view(last, pgid), &new.view(map, pgid))
}

/// Remembers the interval that ended before `map_epoch`.
pub fn note_past_interval(
    past: &mut PastIntervals,
    old: &UpActing,
    history: &PgHistory,
    last: &OsdMap,
    map_epoch: Epoch,
    pgid: PgId,
) {
    let info = last.info(old.acting_primary);
    let ended = EndedInterval {
        view: old.view(last, pgid),
        same_interval_since: history.same_interval_since,
        last_epoch_clean: history.last_epoch_clean,
        primary_up_thru: info.up_thru,
        primary_up_from: info.up_from,
        could_have_gone_active: members(&old.acting).next().is_some(),
    };
    past.add_interval(false, &close_interval(&ended, map_epoch), |osd| last.info(osd).lost_at);
}

/// Remembers that the members in `map` may have taken writes in the epochs before it, whose maps were skipped. The interval
/// that continues would not show that: their `up_thru` can be older than `map`.
pub fn note_skipped_maps(past: &mut PastIntervals, now: &UpActing, map: &OsdMap) {
    let (epoch, acting) = (map.epoch - 1, now.acting.clone());
    let maybe_went_rw = members(&acting).next().is_some();
    let skipped = PgInterval { first: epoch, last: epoch, acting, maybe_went_rw, ..PgInterval::default() };
    // They may as well never have served, so they cannot speak for older intervals, as if their data had been lost.
    past.add_interval(false, &skipped, |_| Epoch::MAX);
}

/// Whether an OSD's copies are not to be waited for: it was declared lost since it went down, or removed. If it has never been up, it
/// only has the number of a removed one.
pub fn is_given_up(map: &OsdMap, osd: OsdId) -> bool {
    let info = map.info(osd);
    !map.exists(osd) || info.up_from == 0 || info.lost_at > info.up_from
}

/// `None` if the OSD does not exist any more.
fn lost_at(map: &OsdMap, osd: OsdId) -> Option<Epoch> {
    map.exists(osd).then(|| map.info(osd).lost_at)
}

/// Whom peering must ask, and whether it can go on at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PriorSet {
    /// OSDs that are up and may know something.
    pub probe: SortedSet<OsdId>,
    /// Former members that are not up.
    pub down: SortedSet<OsdId>,
    /// Those of them that have been removed from the cluster.
    removed: SortedSet<OsdId>,
    /// OSDs without which we may miss a write, and their `lost_at` when we looked.
    pub blocked_by: SortedMap<OsdId, Epoch>,
    /// No survivor of some interval that may have taken writes is up.
    pub pg_down: bool,
}

impl PriorSet {
    /// `started`: when an OSD's copy was last activated, if it is known to be complete; otherwise 0.
    pub fn new(
        past: &PastIntervals,
        last_epoch_started: Epoch,
        now: &UpActing,
        map: &OsdMap,
        started: impl Fn(OsdId) -> Epoch,
    ) -> Self {
        let mut prior = Self::default();
        prior.probe.extend(members(&now.acting).chain(members(&now.up)));
        for shard in past.all_participants() {
            if map.is_up(shard.osd) {
                prior.probe.insert(shard.osd);
            } else {
                prior.down.insert(shard.osd);
                prior.removed.extend((!map.exists(shard.osd)).then_some(shard.osd));
            }
        }
        let mut blocked: Vec<&CompactInterval> = Vec::new();
        for interval in past.mayberw_back_to(last_epoch_started) {
            // Further members of an earlier interval are of no use until all those of the later one are lost.
            let is_superseded = blocked.iter().any(|later| later.acting.is_subset(&interval.acting));
            if !is_superseded && prior.consider(interval, map, &started) {
                blocked.push(interval);
            }
        }
        prior
    }

    /// Returns whether the PG must wait for a member of this interval.
    fn consider(&mut self, interval: &CompactInterval, map: &OsdMap, started: impl Fn(OsdId) -> Epoch) -> bool {
        let mut survivors = false;
        let mut waiting_for = SortedMap::new();
        for shard in &interval.acting {
            let may_return = |lost_at| map.is_down(shard.osd) && map.up_from(shard.osd) > lost_at;
            match lost_at(map, shard.osd) {
                // It has started with an empty or outdated store since, or an operator has given it up. Unlike in Ceph, that says
                // nothing about the other members, so it counts only if it turns out to have a copy from that interval after
                // all. If it has been up since and is down again, that is unknown.
                Some(lost_at) if lost_at > interval.first && !may_return(lost_at) => {
                    survivors |= started(shard.osd) >= interval.first;
                }
                _ if map.is_up(shard.osd) => survivors = true,
                // It was removed from the cluster, so waiting for it would never end.
                None => (),
                Some(lost_at) => {
                    waiting_for.insert(shard.osd, lost_at);
                }
            }
        }
        let is_blocked = !survivors && !waiting_for.is_empty();
        if is_blocked {
            self.pg_down = true;
            self.blocked_by.extend(waiting_for);
        }
        is_blocked
    }

    /// Whether a new map invalidates what was decided from this set.
    pub fn affected_by(&self, map: &OsdMap) -> bool {
        let relost = |osd: &OsdId| self.blocked_by.get(osd).is_some_and(|at| lost_at(map, *osd) != Some(*at));
        self.probe.iter().any(|o| map.is_down(*o) && !self.down.contains(o) || relost(o))
            || self.down.iter().any(|o| map.is_up(*o) || !map.exists(*o) && !self.removed.contains(o) || relost(o))
    }
}
