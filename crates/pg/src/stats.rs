//! The state flags of a PG, which are derived here and nowhere else, and its statistics for the manager (Ceph:
//! `PeeringState::update_calc_stats`, `prepare_stats_for_publish`).

use node::Now;
use sorted::{SortedMap, SortedSet};
use types::pg_state as flag;
use types::{IntervalSet, OsdId, PgShard, PgStat};

use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::interval::members;
use crate::peering::Step;
use crate::pg::{Pg, Role};
use crate::primary::{Active, Phase, Primary};
use crate::replica;
use crate::reserve::{Halt, Stage};

/// Whether the manager knows the current statistics.
#[derive(Debug, Default)]
pub(crate) struct Published {
    /// Something has changed since.
    pub changed: bool,
}

/// Maximum number of intervals of purged snapshots in one report: Ceph's default of
/// `osd_max_snap_prune_intervals_per_epoch`.
pub(crate) const PURGED_INTERVALS_MAX: usize = 512;

impl Pg {
    /// Current bits of [`types::pg_state`].
    pub fn state(&self) -> u64 {
        let remapped = if self.pg.ua.up == self.pg.ua.acting { 0 } else { flag::REMAPPED };
        remapped
            | match &self.role {
                Role::Primary(p) => p.state(&self.pg),
                Role::Replica(r) if r.phase == replica::Phase::Active => self.pg.active_or_peered(),
                Role::Replica(_) | Role::Deleting(_) | Role::Failed => 0,
            }
    }

    /// The size of this copy's objects, with holes and before compression.
    pub fn logical_bytes(&self) -> u64 {
        self.pg.info.stats.stats.sum.num_bytes.max(0).cast_unsigned()
    }

    /// The size of the omap of this PG's objects, as the last deep scrub found it.
    pub fn omap_bytes(&self) -> i64 {
        self.pg.info.stats.stats.sum.num_omap_bytes.max(0)
    }

    /// The statistics for the manager, if this OSD has to report them.
    pub fn stat(&mut self, now: Now) -> Option<PgStat> {
        // Also on a former primary: when it is primary again, it has to report its changes.
        self.pg.published.changed = false;
        if !self.is_primary() {
            return None;
        }
        self.refresh_stat(now);
        let s = &mut self.pg.info.stats;
        s.reported_epoch = self.pg.map.epoch;
        s.reported_seq += 1;
        Some(self.reported_stat())
    }

    /// The statistics as of the last refresh, with what only reports have.
    pub(crate) fn reported_stat(&self) -> PgStat {
        // The monitor accepts only so many at once.
        let purged_snaps = self.pg.info.purged_snaps.iter().take(PURGED_INTERVALS_MAX).collect();
        PgStat { purged_snaps, ..self.pg.info.stats.clone() }
    }

    pub(crate) fn refresh_stat(&mut self, now: Now) {
        let state = self.state();
        let seen = self.primary().map(|p| p.overview(&self.pg)).unwrap_or_default();
        let missing = self.pg.missing.len() as i64;
        let copies = usize::from(self.pg.pool.size).max(self.pg.ua.up.len()).max(self.pg.ua.acting.len()) as i64;
        let h = &self.pg.info.history;
        let s = &mut self.pg.info.stats;
        s.version = self.pg.info.last_update;
        s.created = h.epoch_created;
        s.last_epoch_clean = h.last_epoch_clean;
        s.last_scrub = h.last_scrub;
        s.last_scrub_stamp = h.last_scrub_stamp;
        s.last_deep_scrub = h.last_deep_scrub;
        s.last_deep_scrub_stamp = h.last_deep_scrub_stamp;
        s.last_clean_scrub_stamp = h.last_clean_scrub_stamp;
        s.log_size = (self.pg.log.head.version - self.pg.log.tail.version) as i64;
        s.ondisk_log_size = s.log_size;
        s.log_start = self.pg.log.tail;
        s.ondisk_log_start = self.pg.log.tail;
        s.blocked_by = seen.blocked_by;
        s.avail_no_missing = seen.complete;
        s.object_location_counts = seen.locations;
        s.snaptrimq_len = seen.snaptrimq_len;
        // These statistics travel with every write, so only reports have them. Older builds stored them.
        s.purged_snaps = IntervalSet::new();
        let sum = &mut s.stats.sum;
        sum.num_object_copies = sum.num_objects * copies;
        sum.num_objects_missing_on_primary = missing;
        sum.num_objects_degraded = seen.degraded;
        sum.num_objects_misplaced = seen.misplaced;
        sum.num_objects_unfound = seen.unfound;
        stamp(s, state, now);
    }
}

/// What a primary knows of all copies, for the statistics.
#[derive(Debug, Default)]
struct Overview {
    degraded: i64,
    misplaced: i64,
    unfound: i64,
    blocked_by: Vec<OsdId>,
    /// Members that lack nothing.
    complete: Vec<PgShard>,
    /// Number of objects by location.
    locations: SortedMap<SortedSet<PgShard>, i32>,
    snaptrimq_len: u32,
}

impl Primary {
    fn overview(&self, pg: &PgCopy) -> Overview {
        let (degraded, misplaced) = self.degraded_and_misplaced(pg);
        let (complete, locations) = self.whereabouts(pg);
        Overview {
            degraded,
            misplaced,
            unfound: self.missing_loc.num_unfound() as i64,
            blocked_by: self.blocked_by.iter().copied().collect(),
            complete,
            locations,
            snaptrimq_len: self.trim.queue().size() as u32,
        }
    }

    /// Bits of [`types::pg_state`] that only a primary sets.
    fn state(&self, pg: &PgCopy) -> u64 {
        let creating = if pg.info.history.last_epoch_started == 0 { flag::CREATING } else { 0 };
        creating
            | match &self.phase {
                Phase::Reset => 0,
                // Peering goes on once the acting set has changed.
                Phase::WaitActingChange => flag::PEERING,
                Phase::Peering(p) => match p.step {
                    Step::Down => flag::DOWN,
                    Step::Incomplete => flag::INCOMPLETE,
                    _ => flag::PEERING,
                },
                Phase::Active(a) => self.active_flags(pg, a),
            }
    }
}

impl PgCopy {
    fn active_or_peered(&self) -> u64 {
        if self.is_premerge() {
            return flag::PEERED | flag::PREMERGE;
        }
        if self.enough_members() { flag::ACTIVE } else { flag::PEERED }
    }

    /// Asks the OSD to report to the manager soon.
    pub(crate) fn stat_changed(&mut self, env: &mut Env) {
        if !std::mem::replace(&mut self.published.changed, true) {
            env.out.push(PgOutput::StatChanged);
        }
    }
}

impl Primary {
    fn active_flags(&self, pg: &PgCopy, a: &Active) -> u64 {
        let mut s = if a.all_activated { pg.active_or_peered() } else { flag::ACTIVATING };
        if pg.actingset().len() < usize::from(pg.pool.size) {
            s |= flag::UNDERSIZED;
        }
        if self.is_degraded(pg) {
            s |= flag::DEGRADED;
        }
        if a.backfill_toofull {
            s |= flag::BACKFILL_TOOFULL;
        }
        if pg.forced.recovery {
            s |= flag::FORCED_RECOVERY;
        }
        if pg.forced.backfill {
            s |= flag::FORCED_BACKFILL;
        }
        if pg.waiting.laggy {
            s |= flag::LAGGY;
        }
        if pg.waiting.wait {
            s |= flag::WAIT;
        }
        s | self.trim.flags()
            | self.scrub_flags(pg)
            | match &a.stage {
                Stage::Activating | Stage::Recovered => 0,
                Stage::WaitLocalRecoveryReserved | Stage::WaitRemoteRecoveryReserved(_) => flag::RECOVERY_WAIT,
                Stage::Recovering => flag::RECOVERING,
                Stage::NotRecovering(p) => match p.why {
                    Halt::Unfound => flag::RECOVERY_UNFOUND,
                    Halt::TooFull => flag::RECOVERY_TOOFULL,
                    Halt::Revoked | Halt::Unlistable => flag::RECOVERY_WAIT,
                },
                Stage::WaitLocalBackfillReserved | Stage::WaitRemoteBackfillReserved(_) => flag::BACKFILL_WAIT,
                Stage::Backfilling => flag::BACKFILLING,
                Stage::NotBackfilling(p) if p.why == Halt::Unfound => flag::BACKFILL_UNFOUND,
                Stage::NotBackfilling(p) if p.why == Halt::Unlistable => flag::BACKFILL_WAIT,
                Stage::NotBackfilling(_) => 0,
                Stage::Clean if self.is_clean(pg) => flag::CLEAN,
                Stage::Clean => 0,
            }
    }

    pub(crate) fn is_degraded(&self, pg: &PgCopy) -> bool {
        self.degraded_and_misplaced(pg).0 > 0
    }

    /// How many objects a member lacks: for backfill targets according to their statistics, for others according to the
    /// log.
    fn lacking(&self, pg: &PgCopy, osd: OsdId) -> i64 {
        let objects = pg.info.stats.stats.sum.num_objects.max(0);
        if osd == pg.whoami {
            return pg.missing.len() as i64;
        }
        match (self.peers.missing.get(&osd), self.peers.info.get(&osd)) {
            (Some(m), _) if !self.backfill_targets.contains(&osd) => m.len() as i64,
            (_, Some(i)) => (objects - i.stats.stats.sum.num_objects.max(0)).max(0),
            (_, None) => objects,
        }
    }

    /// How many copies of objects are missing, and how many are on the wrong OSD.
    fn degraded_and_misplaced(&self, pg: &PgCopy) -> (i64, i64) {
        let Some(stage) = self.stage() else { return (0, 0) };
        let up: SortedSet<OsdId> = members(&pg.ua.up).collect();
        let absent = usize::from(pg.pool.size).saturating_sub(up.len());
        let objects = pg.info.stats.stats.sum.num_objects.max(0);
        if *stage == Stage::Recovering {
            let (degraded, misplaced) = self.missing_by_count(&up);
            return (degraded + objects * absent as i64, misplaced);
        }
        // How much each member of the up set lacks, and how much each OSD lacks that holds a copy instead.
        let mut targets: Vec<i64> = up.iter().map(|o| self.lacking(pg, *o)).collect();
        targets.extend((absent > 0).then_some(objects * absent as i64));
        let mut sources: Vec<i64> = pg.actingset().difference(&up).map(|o| self.lacking(pg, *o)).collect();
        targets.sort_unstable();
        sources.sort_unstable();
        let (mut degraded, mut misplaced) = (0, 0);
        let mut sources = sources.into_iter();
        for target in targets.into_iter().rev() {
            match sources.next() {
                Some(source) if target >= source => {
                    misplaced += target - source;
                    degraded += source;
                }
                _ => degraded += target,
            }
        }
        misplaced += sources.map(|s| (objects - s).max(0)).sum::<i64>();
        (degraded, misplaced)
    }

    /// During log-based recovery the locations of each object are known (Ceph: `get_missing_by_count`).
    fn missing_by_count(&self, up: &SortedSet<OsdId>) -> (i64, i64) {
        let (mut degraded, mut misplaced) = (0, 0);
        for (osds, objects) in self.missing_loc.by_locations().filter(|(osds, _)| !osds.is_empty()) {
            let in_place = osds.iter().filter(|osd| up.contains(osd)).count();
            let (lacking, elsewhere) = (up.len() - in_place, osds.len() - in_place);
            misplaced += objects * lacking.min(elsewhere);
            degraded += objects * lacking.saturating_sub(elsewhere);
        }
        (degraded as i64, misplaced as i64)
    }

    /// Members that lack nothing, and the number of objects by location. Reported only while there is something to
    /// recover, as in Ceph.
    fn whereabouts(&self, pg: &PgCopy) -> (Vec<PgShard>, SortedMap<SortedSet<PgShard>, i32>) {
        let active = self.is_active();
        if !active || self.is_clean(pg) && pg.ua.up == pg.ua.acting {
            return (Vec::new(), SortedMap::new());
        }
        let mut complete = Vec::new();
        if pg.missing.is_empty() {
            complete.push(PgShard::from(pg.whoami));
        }
        let whole = |o: &OsdId| self.peers.info.get(o).is_none_or(|i| !i.is_incomplete());
        let others = self.peers.missing.iter().filter(|(o, m)| **o != pg.whoami && m.is_empty() && whole(o));
        complete.extend(others.map(|(o, _)| PgShard::from(*o)));
        let shards = |osds: &SortedSet<OsdId>| osds.iter().copied().map(PgShard::from).collect();
        let mut locations: SortedMap<SortedSet<PgShard>, i32> =
            self.missing_loc.by_locations().map(|(osds, objects)| (shards(osds), objects as i32)).collect();
        let rest = pg.info.stats.stats.sum.num_objects - self.missing_loc.all().len() as i64;
        if rest > 0 {
            *locations.entry(shards(&pg.actingset())).or_default() += rest as i32;
        }
        (complete, locations)
    }
}

/// Updates when the PG was last in each state.
fn stamp(s: &mut PgStat, state: u64, now: Now) {
    let now = now.wall;
    let was = s.state;
    let active_or_peered = flag::ACTIVE | flag::PEERED;
    if was != state {
        s.last_change = now;
        if state & flag::ACTIVE == 0 && was & flag::ACTIVE != 0 {
            s.last_active = now;
        }
        if state & flag::ACTIVE != 0 && was & flag::ACTIVE == 0 {
            s.last_became_active = now;
        }
        if state & active_or_peered != 0 && was & active_or_peered == 0 {
            s.last_became_peered = now;
        }
        s.state = state;
    }
    s.last_fresh = now;
    s.last_unstale = now;
    if state & flag::CLEAN != 0 {
        s.last_clean = now;
    }
    if state & flag::ACTIVE != 0 {
        s.last_active = now;
    }
    if state & active_or_peered != 0 {
        s.last_peered = now;
    }
    if state & flag::DEGRADED == 0 {
        s.last_undegraded = now;
    }
    if state & flag::UNDERSIZED == 0 {
        s.last_fullsized = now;
    }
}
