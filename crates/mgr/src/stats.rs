//! The statistics that OSDs report for each PG and each store.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use denc::{Encode, Encoder};
use messages::MPGStats;
use node::Now;
use osdmap::OsdMap;
use sorted::SortedMap;
use types::features;
use types::flags::pg_state;
use types::stats::{ObjectStatSum, PoolStat};
use types::{IntervalSet, OsdId, OsdStat, PgId, PgStat, PoolId, StoreStatfs, UTime};

use crate::Pgs;

/// `PGMap`.
#[derive(Debug, Clone, Default)]
pub struct PgMap {
    pub version: u64,
    pub stamp: UTime,
    pub pgs: Pgs,
    pub osds: SortedMap<OsdId, OsdStat>,
    /// The space that each pool uses on each OSD.
    pub pool_space: BTreeMap<(PoolId, OsdId), StoreStatfs>,
    /// Samples from which rates are calculated.
    history: VecDeque<(Duration, SortedMap<PoolId, ObjectStatSum>)>,
    /// The same by primary.
    osd_history: VecDeque<(Duration, SortedMap<OsdId, OsdRates>)>,
}

/// Client I/O that an OSD handles as a primary: per second, or all of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OsdRates {
    pub writes: u64,
    /// Bytes.
    pub written: u64,
    pub reads: u64,
    /// Bytes.
    pub read: u64,
}

impl OsdRates {
    pub(crate) fn add(&mut self, pg: &ObjectStatSum) {
        let count = |n: i64| n.max(0).cast_unsigned();
        self.writes += count(pg.num_wr);
        self.written += count(pg.num_wr_kb) << 10;
        self.reads += count(pg.num_rd);
        self.read += count(pg.num_rd_kb) << 10;
    }
}

/// The features that `pg getmap` is encoded with. Ceph writes latencies in nanoseconds there, although no peer of
/// release 16 has that feature.
pub const FEATURES: u64 = features::ALL | features::OS_PERF_STAT_NS;
/// Rates are averages over about this time.
const RATE_WINDOW: Duration = Duration::from_secs(6);

impl PgMap {
    /// Applies an OSD's report. Older statistics of a PG are ignored.
    pub fn report(&mut self, now: Now, from: OsdId, m: &MPGStats, map: &OsdMap) {
        self.version += 1;
        self.stamp = now.wall;
        if map.exists(from) {
            self.osds.insert(from, m.osd_stat.clone());
            self.pool_space.retain(|(_, osd), _| *osd != from);
            self.pool_space.extend(m.pool_stat.iter().map(|(pool, space)| ((*pool, from), space.clone())));
        }
        for (id, stat) in &m.pg_stat {
            if !map.pg_exists(*id) {
                continue;
            }
            let is_newer = self.pgs.get(id).is_none_or(|k| {
                k.state == 0 || (stat.reported_epoch, stat.reported_seq) > (k.reported_epoch, k.reported_seq)
            });
            if is_newer {
                let mut stat = stat.clone();
                // As in `note_merges`, which a new manager has missed.
                let merge = map.pool(id.pool).map(|pool| &pool.last_pg_merge_meta);
                if merge.is_some_and(|m| stat.reported_epoch < m.ready_epoch && m.source_pgid.parent() == Some(*id)) {
                    stat.purged_snaps = IntervalSet::default();
                }
                self.pgs.insert(*id, stat);
            }
        }
    }

    /// Applies a new map: adds new PGs as unknown, removes deleted ones, and marks PGs stale whose primary is down and
    /// that no other OSD has reported.
    pub fn follow(&mut self, now: Now, map: &OsdMap) {
        self.version += 1;
        self.stamp = now.wall;
        self.note_merges(map);
        self.pgs.retain(|id| map.pg_exists(*id));
        self.osds.retain(|osd, _| map.exists(*osd));
        // Unlike in Ceph, a dead OSD's copies do not count beside those that replace them.
        self.pool_space.retain(|(pool, osd), _| (map.is_up(*osd) || map.is_in(*osd)) && map.pools.contains_key(pool));
        for (pool, info) in &map.pools {
            for seed in 0..info.pg_num {
                let id = PgId::new(*pool, seed);
                if self.pgs.get(&id).is_none() {
                    self.pgs.insert(id, unknown(now, map, id));
                }
            }
        }
        let is_lost = |stat: &PgStat| {
            stat.state & pg_state::STALE == 0 && stat.acting_primary >= 0 && !map.is_up(stat.acting_primary)
        };
        let lost: Vec<PgId> = self.pgs.iter().filter(|(_, stat)| is_lost(stat)).map(|(id, _)| *id).collect();
        for id in lost {
            // Its last OSDs stay, as in Ceph: if all of them are down, only these have its data.
            let Some(stat) = self.pgs.get_mut(&id) else { continue };
            stat.state |= pg_state::STALE;
            stat.last_unstale = now.wall;
        }
    }

    /// A merged PG may not have trimmed snapshots that one of the two had. Until it is reported, it has trimmed none.
    fn note_merges(&mut self, map: &OsdMap) {
        let pg_num = |id: &PgId| map.pool(id.pool).map(|p| p.pg_num).filter(|pg_num| id.seed >= *pg_num);
        let merged: Vec<PgId> = self.pgs.iter().filter_map(|(id, _)| Some(id.ancestor(pg_num(id)?))).collect();
        for id in merged {
            let Some(stat) = self.pgs.get_mut(&id) else { continue };
            stat.purged_snaps = IntervalSet::default();
            // Reports from before the merge no longer count.
            (stat.reported_epoch, stat.reported_seq) = (map.epoch, 0);
        }
    }

    /// The space of each OSD that counts as the cluster's: as in Ceph, one that is out does not.
    pub fn capacities<'a>(&'a self, map: &'a OsdMap) -> impl Iterator<Item = (OsdId, &'a StoreStatfs)> {
        self.osds.iter().filter(|(osd, _)| map.is_in(**osd)).map(|(osd, stat)| (*osd, &stat.statfs))
    }

    /// The sum of [`Self::capacities`].
    pub fn capacity(&self, map: &OsdMap) -> StoreStatfs {
        let mut sum = StoreStatfs::default();
        self.capacities(map).for_each(|(_, space)| sum += space);
        sum
    }

    /// The sums of each pool, even if it has no PGs.
    pub fn pools(&self, map: &OsdMap) -> SortedMap<PoolId, PoolStat> {
        self.pools_on(map, |_| true)
    }

    /// The same with the space on some OSDs only.
    pub fn pools_on(&self, map: &OsdMap, counts: impl Fn(OsdId) -> bool) -> SortedMap<PoolId, PoolStat> {
        let mut sums = self.pgs.sums().pools.clone();
        for pool in map.pools.keys() {
            sums.entry(*pool).or_default();
        }
        for ((pool, _), space) in self.pool_space.iter().filter(|((_, osd), _)| counts(*osd)) {
            if let Some(sum) = sums.get_mut(pool) {
                sum.store_stats += space;
                sum.num_store_stats += 1;
            }
        }
        sums
    }

    /// The snapshots that all PGs of a pool have trimmed, for pools whose PGs have all been reported (Ceph:
    /// `PGMap::calc_purged_snaps`).
    pub fn purged_snaps(&self) -> SortedMap<PoolId, IntervalSet> {
        let mut purged: SortedMap<PoolId, Option<IntervalSet>> = SortedMap::new();
        for (id, stat) in &self.pgs {
            let known = purged.entry(id.pool).or_insert_with(|| Some(stat.purged_snaps.clone()));
            match known {
                _ if stat.state == 0 => *known = None,
                Some(known) => known.intersection_of(&stat.purged_snaps),
                None => (),
            }
        }
        purged.into_iter().filter_map(|(pool, snaps)| Some((pool, snaps?))).collect()
    }

    /// The sum over all PGs.
    pub fn total(&self) -> &PoolStat {
        &self.pgs.sums().total
    }

    /// Records a sample for rates, about once a second.
    pub fn sample(&mut self, now: Now) {
        self.stamp = now.wall;
        let sums = self.pgs.sums();
        let pools = sums.pools.iter().map(|(id, sum)| (*id, sum.stats.sum.clone())).collect();
        add_sample(&mut self.history, now.mono, pools);
        add_sample(&mut self.osd_history, now.mono, sums.primaries.clone());
    }

    pub fn osd_rates(&self, osd: OsdId) -> OsdRates {
        let (Some(first), Some(last)) = (self.osd_history.front(), self.osd_history.back()) else {
            return OsdRates::default();
        };
        let (Some(before), Some(after)) = (first.1.get(&osd), last.1.get(&osd)) else { return OsdRates::default() };
        let seconds = (last.0 - first.0).as_secs_f64();
        let rate = |of: fn(&OsdRates) -> u64| match seconds {
            0.0 => 0,
            // It is less than before if PGs have moved to another primary.
            _ => (of(after).saturating_sub(of(before)) as f64 / seconds) as u64,
        };
        OsdRates {
            writes: rate(|s| s.writes),
            written: rate(|s| s.written),
            reads: rate(|s| s.reads),
            read: rate(|s| s.read),
        }
    }

    /// The change over the last seconds, and how many these are; for one pool or for all.
    pub fn delta(&self, pool: Option<PoolId>) -> Option<(f64, ObjectStatSum)> {
        let (first, last) = (self.history.front()?, self.history.back()?);
        let seconds = (last.0 - first.0).as_secs_f64();
        if seconds <= 0.0 {
            return None;
        }
        let sum_of = |sums: &SortedMap<PoolId, ObjectStatSum>| {
            let mut sum = ObjectStatSum::default();
            for (id, s) in sums {
                if pool.is_none_or(|wanted| wanted == *id) {
                    sum += s;
                }
            }
            sum
        };
        let mut delta = sum_of(&last.1);
        delta -= &sum_of(&first.1);
        Some((seconds, delta))
    }
}

/// For `pg getmap`.
impl Encode for PgMap {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(8, 8, |e| {
            e.u64(self.version);
            e.put(&self.pgs);
            e.put(&self.osds);
            // `last_osdmap_epoch` and `last_pg_scan`, which Ceph's manager leaves at 0, too.
            e.u32(0);
            e.u32(0);
            e.put(&self.stamp);
            e.put(&self.pool_space);
        });
    }
}

fn add_sample<T>(history: &mut VecDeque<(Duration, T)>, now: Duration, sums: T) {
    history.push_back((now, sums));
    while history.front().is_some_and(|(at, _)| *at + RATE_WINDOW < now) && history.len() > 2 {
        history.pop_front();
    }
}

/// A PG that no OSD has reported yet.
fn unknown(now: Now, map: &OsdMap, id: PgId) -> PgStat {
    let mapping = map.pg_to_up_acting(id);
    PgStat {
        created: map.epoch,
        up: mapping.up,
        up_primary: mapping.up_primary,
        acting: mapping.acting,
        acting_primary: mapping.acting_primary,
        last_fresh: now.wall,
        last_change: now.wall,
        last_active: now.wall,
        last_peered: now.wall,
        last_clean: now.wall,
        last_unstale: now.wall,
        last_undegraded: now.wall,
        last_fullsized: now.wall,
        // Otherwise its scrubs would appear to be overdue.
        last_scrub_stamp: now.wall,
        last_deep_scrub_stamp: now.wall,
        ..PgStat::default()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use denc::{DecodeError, Decoder};

    use super::*;

    fn decoded(d: &mut Decoder) -> Result<(PgMap, [u32; 2]), DecodeError> {
        d.versioned("PGMap", 8, |d, _| {
            let (version, pgs, osds) = (d.u64()?, d.get::<BTreeMap<PgId, PgStat>>()?, d.get()?);
            let unused = [d.u32()?, d.u32()?];
            let (stamp, pool_space) = (d.get()?, d.get()?);
            let pgs = pgs.into_iter().collect();
            Ok((PgMap { version, pgs, osds, stamp, pool_space, ..PgMap::default() }, unused))
        })
    }

    #[test]
    fn a_snapshot_that_only_one_of_two_merged_pgs_has_trimmed_is_not_purged() {
        let now = Now { mono: Duration::ZERO, wall: UTime::ZERO };
        let map = |epoch, pg_num| {
            let mut map = OsdMap::default();
            map.epoch = epoch;
            map.pools.insert(1, types::PgPool { pg_num, ..types::PgPool::default() }.into());
            map
        };
        let report = |pgs: &mut PgMap, map: &OsdMap, epoch, seed, purged: &[(u64, u64)]| {
            let purged_snaps = purged.iter().copied().collect();
            let stat = PgStat { state: 1, reported_epoch: epoch, reported_seq: 9, purged_snaps, ..PgStat::default() };
            let m = MPGStats { pg_stat: [(PgId::new(1, seed), stat)].into_iter().collect(), ..MPGStats::default() };
            pgs.report(now, 0, &m, map);
        };
        let (mut pgs, before, after) = (PgMap::default(), map(5, 2), map(6, 1));
        pgs.follow(now, &before);
        report(&mut pgs, &before, 5, 0, &[(3, 1)]);
        report(&mut pgs, &before, 5, 1, &[]);
        let purged = |pgs: &PgMap| pgs.purged_snaps()[&1].size();
        assert_eq!(purged(&pgs), 0);
        pgs.follow(now, &after);
        assert_eq!(purged(&pgs), 0);
        report(&mut pgs, &after, 5, 0, &[(3, 1)]);
        assert_eq!(purged(&pgs), 0, "a late report from before the merge");
        report(&mut pgs, &after, 6, 0, &[(3, 1)]);
        assert_eq!(purged(&pgs), 1);

        // A new manager has not seen the merge.
        let last_pg_merge_meta =
            types::pool::PgMergeMeta { source_pgid: PgId::new(1, 1), ready_epoch: 6, ..Default::default() };
        let (mut pgs, mut after) = (PgMap::default(), after);
        after.pools.insert(1, types::PgPool { pg_num: 1, last_pg_merge_meta, ..types::PgPool::default() }.into());
        pgs.follow(now, &after);
        report(&mut pgs, &after, 5, 0, &[(3, 1)]);
        assert_eq!(purged(&pgs), 0);
        report(&mut pgs, &after, 6, 0, &[(3, 1)]);
        assert_eq!(purged(&pgs), 1);
    }

    #[test]
    fn an_osd_that_is_out_is_no_capacity_and_its_copies_count_until_it_is_down() {
        let now = Now { mono: Duration::ZERO, wall: UTime::ZERO };
        let (mut pgs, mut map) = (PgMap::default(), OsdMap::default());
        map.set_max_osd(1);
        map.pools.insert(1, types::PgPool::default().into());
        let space = StoreStatfs { total: 100, allocated: 7, ..StoreStatfs::default() };
        let osd_stat = OsdStat { statfs: space.clone(), ..OsdStat::default() };
        let m = MPGStats { osd_stat, pool_stat: [(1, space)].into(), ..MPGStats::default() };
        let (up, is_in) = (osdmap::state::UP, osdmap::WEIGHT_IN);
        // Bits of the state are toggled.
        for (state, weight, expected) in [(up, is_in, (100, 7)), (0, 0, (0, 7)), (up, 0, (0, 0))] {
            let mut inc = osdmap::Incremental::after(&map);
            inc.new_weight.insert(0, weight);
            inc.new_state.extend((state != 0).then_some((0, state)));
            map.apply(&inc).unwrap();
            pgs.follow(now, &map);
            if map.is_up(0) {
                pgs.report(now, 0, &m, &map);
            }
            assert_eq!((pgs.capacity(&map).total, pgs.pools(&map)[&1].store_stats.allocated), expected);
        }
    }

    #[test]
    fn a_map_from_ceph_can_be_decoded_and_encoded() {
        let mut recorded = Vec::new();
        let packed: &[u8] = include_bytes!("../testdata/pgmap.bin.gz");
        flate2::read::GzDecoder::new(packed).read_to_end(&mut recorded).unwrap();
        let (map, unused) = decoded(&mut Decoder::new(recorded.clone().into())).unwrap();
        assert_eq!((map.version, map.osds.len(), unused), (289, 3, [0, 0]));
        let ours = denc::to_bytes(&map, FEATURES);
        // Ceph does not sort the entries.
        assert_eq!(ours.len(), recorded.len());
        let (again, _) = decoded(&mut Decoder::new(ours)).unwrap();
        assert!(again.pgs.iter().eq(map.pgs.iter()) && (again.osds, again.pool_space) == (map.osds, map.pool_space));
    }
}
