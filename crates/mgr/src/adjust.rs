//! Changes `pg_num` and `pgp_num` step by step until they reach their targets (Ceph: `DaemonServer::adjust_pgs`).
//!
//! PGs are split in large steps, limited by `mon_osd_max_creating_pgs` and by the length of their logs, but merged one at a
//! time: `pg_num_pending` decreases, the two PGs stop I/O, and only then `pg_num` decreases. `pgp_num`, which moves data,
//! changes slowly enough to keep the misplaced share of objects below `target_max_misplaced_ratio`.
//!
//! Ceph makes a step every two seconds. We make the next one when the statistics show that each PG of the pool is where
//! the map places it.

use std::collections::{BTreeMap, BTreeSet};

use osdmap::OsdMap;
use types::flags::pg_state;
use types::{OsdId, PgId, PgPool, PoolId, osd_state, pool};

use crate::stats::PgMap;

/// Limits for a step.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// `mon_osd_max_creating_pgs`.
    pub max_creating: u32,
    /// `osd_pg_log_dups_tracked`, as the monitors have it.
    pub dups_tracked: u64,
    /// `target_max_misplaced_ratio`.
    pub max_misplaced: f64,
    /// `mgr_debug_aggressive_pg_num_changes`.
    pub aggressive: bool,
}

/// A change that the monitor must make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// `osd pool set POOL pg_num_actual N`
    PgNum(PoolId, u32),
    /// `osd pool set POOL pgp_num_actual N`
    PgpNum(PoolId, u32),
    /// A PG cannot be merged while it has an upmap.
    ClearUpmap(PgId),
}

const ACTIVE_CLEAN: u64 = pg_state::ACTIVE | pg_state::CLEAN;
/// How many log entries the PGs of a pool may have that one OSD splits at once. It stores those of the new PGs again, and
/// all its clients wait meanwhile.
const SPLIT_ENTRIES_MAX: i64 = 50_000;
/// The space that a full OSD must have left for that. On larger disks a split does no harm, and may help to spread the data.
const SPLIT_SPACE_MIN: u64 = 64 << 20;

/// Of the whole cluster.
struct Health {
    /// The share of object copies that are misplaced.
    misplaced: f64,
    degraded: f64,
    /// The number of inactive and unknown PGs.
    inactive: u64,
}

impl Health {
    fn of(pgs: &PgMap) -> Self {
        let sum = &pgs.total().stats.sum;
        let copies = sum.num_object_copies.max(1) as f64;
        let is_inactive = |s: &&types::PgStat| s.state & (pg_state::ACTIVE | pg_state::PEERED) == 0;
        Self {
            misplaced: sum.num_objects_misplaced.max(0) as f64 / copies,
            degraded: sum.num_objects_degraded.max(0) as f64 / copies,
            inactive: pgs.pgs.values().filter(is_inactive).count() as u64,
        }
    }
}

pub fn steps(pgs: &PgMap, map: &OsdMap, limits: Limits) -> Vec<Step> {
    let mut steps = Vec::new();
    let has_target = |p: &PgPool| p.pg_num != p.pg_num_target || p.pgp_num != p.pgp_num_target;
    if !map.pools.values().any(|p| has_target(p)) {
        return steps;
    }
    let creating = pgs.pgs.values().filter(|s| s.state == 0 || s.state & pg_state::CREATING != 0).count();
    let mut left = Limits { max_creating: limits.max_creating.max(1).saturating_sub(creating as u32), ..limits };
    let health = Health::of(pgs);
    for (id, p) in map.pools.iter().filter(|(_, p)| has_target(p)) {
        if left.max_creating == 0 {
            break;
        }
        if p.pg_num != p.pg_num_target
            && !p.has_flag(pool::flag::CREATING)
            && step_pg_num(pgs, map, *id, p, &mut left, &mut steps)
        {
            continue;
        }
        steps.extend(step_pgp_num(pgs, map, *id, p, &health, limits));
    }
    steps
}

/// Returns whether `pgp_num` has to wait: a merge starts or is under way, or data would move that is still to be split, and
/// then move again.
fn step_pg_num(pgs: &PgMap, map: &OsdMap, id: PoolId, p: &PgPool, left: &mut Limits, steps: &mut Vec<Step>) -> bool {
    if p.pg_num_target > p.pg_num {
        if is_too_full_to_split(pgs, map, id) {
            return false;
        }
        let has_peered = |s: &types::PgStat| s.state & (pg_state::ACTIVE | pg_state::PEERED) != 0;
        if (0..p.pg_num).all(|seed| pgs.pgs.get(&PgId::new(id, seed)).is_some_and(has_peered)) {
            let add =
                splittable(pgs, id, p.pg_num, left.max_creating.min(p.pg_num_target - p.pg_num), left.dups_tracked);
            left.max_creating -= add;
            steps.push(Step::PgNum(id, p.pg_num + add));
        }
        return true;
    }
    let source = PgId::new(id, p.pg_num - 1);
    let Some(target) = source.parent() else { return false };
    let is_merging = p.pg_num != p.pg_num_pending;
    let mut ready = !is_merging && p.pg_num != p.pgp_num;
    for pg in [source, target] {
        if map.pg_upmap.contains_key(&pg) || map.pg_upmap_items.contains_key(&pg) {
            steps.push(Step::ClearUpmap(pg));
            ready = false;
        }
        ready &= pgs.pgs.get(&pg).is_some_and(|s| s.state & ACTIVE_CLEAN == ACTIVE_CLEAN && is_up_to_date(map, pg, s));
    }
    let acting = |pg| pgs.pgs.get(&pg).map(|s| (&s.acting, s.acting_primary));
    if !ready || acting(source) != acting(target) {
        return is_merging;
    }
    steps.push(Step::PgNum(id, p.pg_num - 1));
    true
}

/// An OSD cannot refuse a split, and would stop if it had no space for the new logs.
fn is_too_full_to_split(pgs: &PgMap, map: &OsdMap, id: PoolId) -> bool {
    let is_full = |osd: &OsdId| {
        map.state(*osd) & osd_state::FULL != 0
            && pgs.osds.get(osd).is_some_and(|stat| stat.statfs.available < SPLIT_SPACE_MIN)
    };
    pgs.pgs.iter().any(|(pg, stat)| pg.pool == id && stat.acting.iter().chain(&stat.up).any(is_full))
}

/// How many of the `wanted` new PGs stay within [`SPLIT_ENTRIES_MAX`]; at least one.
fn splittable(pgs: &PgMap, id: PoolId, pg_num: u32, wanted: u32, dups_tracked: u64) -> u32 {
    let (mut parents, mut entries) = (BTreeSet::new(), BTreeMap::<OsdId, i64>::new());
    let fits = |seed: &u32| {
        let parent = PgId::new(id, *seed).ancestor(pg_num);
        let Some(stat) = pgs.pgs.get(&parent) else { return true };
        // The entries are divided among the new PGs, but each gets all older requests that are remembered.
        let dups = (stat.version.version.min(dups_tracked) as i64).saturating_sub(stat.log_size).max(0);
        let added = if parents.insert(parent) { stat.log_size.saturating_add(dups) } else { dups };
        stat.acting.iter().all(|osd| {
            let sum = entries.entry(*osd).or_default();
            *sum = sum.saturating_add(added);
            *sum <= SPLIT_ENTRIES_MAX
        })
    };
    ((pg_num..pg_num + wanted).take_while(fits).count() as u32).max(1)
}

/// Whether a PG's statistics are from the interval of this map.
fn is_up_to_date(map: &OsdMap, pg: PgId, stat: &types::PgStat) -> bool {
    let mapping = map.pg_to_up_acting(pg);
    stat.up == mapping.up && stat.acting == mapping.acting
}

fn step_pgp_num(pgs: &PgMap, map: &OsdMap, id: PoolId, p: &PgPool, health: &Health, limits: Limits) -> Option<Step> {
    let (now, target) = (p.pgp_num, p.pg_num_pending.min(p.pgp_num_target));
    if target == now || target > now && now == p.pg_num {
        return None;
    }
    let objects: i64 = pgs.pgs.iter().filter(|(pg, _)| pg.pool == id).map(|(_, s)| s.stats.sum.num_objects).sum();
    if !limits.aggressive {
        let known = |seed: u32| {
            let pg = PgId::new(id, seed);
            pgs.pgs.get(&pg).is_some_and(|s| is_up_to_date(map, pg, s))
        };
        let busy = health.inactive > 0 || health.degraded > 0.0 || health.misplaced > limits.max_misplaced;
        if busy || !(0..p.pg_num).all(known) {
            return None;
        }
    }
    // With about one object per PG, hardly any data moves.
    let is_empty = target > now && objects <= i64::from(p.pgp_num_target);
    if limits.aggressive || is_empty {
        return Some(Step::PgpNum(id, target));
    }
    // This assumes that all PGs have the same size. The factor of 2 allows for larger ones.
    let misplace_max = (limits.max_misplaced - health.misplaced).min(limits.max_misplaced / 2.0);
    let most = ((f64::from(p.pg_num) * misplace_max) as u32).max(1);
    let mut next = target.clamp(now.saturating_sub(most), now.saturating_add(most));
    if p.pgp_num_target == p.pg_num_target && p.pgp_num_target < p.pg_num {
        // PGs that wait for being merged are all on the OSDs of few others, so there should not be many of them.
        let ahead = ((f64::from(p.pg_num) * limits.max_misplaced) as u32).max(8);
        next = next.max(p.pg_num.saturating_sub(ahead)).min(now);
    }
    (next != now).then_some(Step::PgpNum(id, next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::PgStat;

    const LIMITS: Limits = Limits { max_creating: 1024, dups_tracked: 3000, max_misplaced: 0.05, aggressive: false };

    fn map(p: PgPool) -> OsdMap {
        let mut map = OsdMap::default();
        map.pools.insert(1, p.into());
        map
    }

    fn pool(pg_num: u32, pgp_num: u32, target: u32) -> PgPool {
        PgPool {
            pg_num,
            pgp_num,
            pg_num_pending: pg_num,
            pg_num_target: target,
            pgp_num_target: target,
            ..PgPool::default()
        }
    }

    /// PGs in this state with ten objects each.
    fn pgs(n: u32, state: u64) -> PgMap {
        let mut pgs = PgMap::default();
        for seed in 0..n {
            let mut stat = PgStat { state, ..PgStat::default() };
            stat.stats.sum.num_objects = 10;
            stat.stats.sum.num_object_copies = 30;
            pgs.pgs.insert(PgId::new(1, seed), stat);
        }
        pgs
    }

    #[test]
    fn a_pool_is_not_split_while_a_full_osd_has_no_space_for_the_new_logs() {
        let splits = |state, available| {
            let (mut m, mut pgs) = (OsdMap::default(), pgs(8, ACTIVE_CLEAN));
            let mut inc = osdmap::Incremental::new(types::Uuid::default(), 1);
            (inc.new_max_osd, inc.new_state) = (Some(1), [(0, osd_state::EXISTS | state)].into());
            m.apply(&inc).unwrap();
            m.pools.insert(1, pool(8, 8, 32).into());
            pgs.pgs.get_mut(&PgId::new(1, 3)).unwrap().acting = vec![0];
            pgs.osds.entry(0).or_default().statfs.available = available;
            steps(&pgs, &m, LIMITS) == [Step::PgNum(1, 32)]
        };
        assert!(!splits(osd_state::FULL, 30 << 20));
        assert!(splits(osd_state::FULL, 1 << 30) && splits(0, 30 << 20));
    }

    #[test]
    fn a_pool_grows_in_one_step_when_all_its_pgs_are_active() {
        let m = map(pool(8, 8, 32));
        assert_eq!(steps(&pgs(8, ACTIVE_CLEAN), &m, LIMITS), [Step::PgNum(1, 32)]);
        assert_eq!(steps(&pgs(8, ACTIVE_CLEAN), &m, Limits { max_creating: 6, ..LIMITS }), [Step::PgNum(1, 14)]);
        assert_eq!(steps(&pgs(7, ACTIVE_CLEAN), &m, LIMITS), []);
        let creating = PgPool { flags: pool::flag::CREATING, ..pool(8, 8, 32) };
        assert_eq!(steps(&pgs(8, ACTIVE_CLEAN), &map(creating), LIMITS), []);
    }

    #[test]
    fn an_osd_splits_only_a_few_long_logs_at_once_and_no_data_moves_until_all_are_split() {
        let next = |pg_num, log_size, osds| {
            let mut pgs = PgMap::default();
            for seed in 0..pg_num {
                let version = types::EVersion::new(1, 1_000_000);
                let stat = PgStat {
                    version,
                    state: ACTIVE_CLEAN,
                    log_size,
                    acting: vec![seed as OsdId % osds],
                    ..PgStat::default()
                };
                pgs.pgs.insert(PgId::new(1, seed), stat);
            }
            steps(&pgs, &map(pool(pg_num, 1, 128)), Limits { aggressive: true, ..LIMITS })
        };
        assert_eq!(next(32, 10_000, 1), [Step::PgNum(1, 37)]);
        assert_eq!(next(32, 10_000, 4), [Step::PgNum(1, 52)]);
        assert_eq!(next(32, 1_000_000, 1), [Step::PgNum(1, 33)]);
        assert_eq!(next(4, 10_000, 1), [Step::PgNum(1, 128)], "a log counts once");
        assert_eq!(next(4, 1_000, 1), [Step::PgNum(1, 27)], "its dups count for each new PG");
    }

    #[test]
    fn pgp_num_changes_in_steps_that_misplace_little_data() {
        let m = map(pool(128, 64, 128));
        assert_eq!(steps(&pgs(128, ACTIVE_CLEAN), &m, LIMITS), [Step::PgpNum(1, 67)]);
        let mut busy = pgs(128, ACTIVE_CLEAN);
        busy.pgs.get_mut(&PgId::new(1, 0)).expect("there").stats.sum.num_objects_misplaced = 300;
        assert_eq!(steps(&busy, &m, LIMITS), []);
        let mut degraded = pgs(128, ACTIVE_CLEAN);
        degraded.pgs.get_mut(&PgId::new(1, 0)).expect("there").stats.sum.num_objects_degraded = 1;
        assert_eq!(steps(&degraded, &m, LIMITS), []);
        assert_eq!(steps(&degraded, &m, Limits { aggressive: true, ..LIMITS }), [Step::PgpNum(1, 128)]);
    }

    #[test]
    fn pgs_are_merged_one_at_a_time_when_both_are_clean_on_the_same_osds() {
        let clean = pgs(8, ACTIVE_CLEAN);
        assert_eq!(steps(&clean, &map(pool(8, 8, 4)), LIMITS), [Step::PgpNum(1, 7)]);
        assert_eq!(steps(&clean, &map(pool(8, 7, 4)), LIMITS), [Step::PgNum(1, 7)]);
        let pending = PgPool { pg_num_pending: 7, ..pool(8, 4, 4) };
        assert_eq!(steps(&clean, &map(pending), LIMITS), []);
        let pending = PgPool { pg_num_pending: 7, ..pool(8, 7, 2) };
        assert_eq!(steps(&clean, &map(pending), LIMITS), [], "the two must not move meanwhile");
        let mut unclean = pgs(8, ACTIVE_CLEAN);
        unclean.pgs.get_mut(&PgId::new(1, 3)).expect("there").state = pg_state::ACTIVE;
        assert_eq!(steps(&unclean, &map(pool(8, 4, 4)), LIMITS), []);
        let mut apart = pgs(8, ACTIVE_CLEAN);
        apart.pgs.get_mut(&PgId::new(1, 3)).expect("there").acting = vec![1, 2];
        assert_eq!(steps(&apart, &map(pool(8, 4, 4)), LIMITS), []);
    }
}
