//! How much pools contain, and how much can still be written to them: `ceph df`.

use osdmap::OsdMap;
use sorted::SortedMap;
use types::osd_stat::failsafe_bytes;
use types::{OsdId, PgPool, PoolStat};

use crate::stats::PgMap;

/// The usage of a pool: the data that clients stored, and the space that it takes on all OSDs.
#[derive(Debug, Clone, Copy, Default)]
pub struct PoolUse {
    pub stored_data: u64,
    pub stored_omap: u64,
    pub used_data: u64,
    pub used_omap: u64,
    pub objects: u64,
    /// From 0 to 1.
    pub percent: f64,
    pub max_avail: u64,
    pub avail_raw: u64,
    /// The average number of copies of an object.
    copies: f64,
    /// What compressed data takes, and how much it was before.
    pub compressed: u64,
    pub under_compression: u64,
}

impl PoolUse {
    /// Ceph: `PGMapDigest::dump_object_stat_sum`.
    pub fn new(pgs: &PgMap, map: &OsdMap, p: &PgPool, stat: &PoolStat) -> Self {
        Self::with_avail(p, stat, rule_avail(pgs, map, p))
    }

    /// [`Self::stored`], without the work of finding out how much is available.
    pub fn stored_in(p: &PgPool, stat: &PoolStat) -> u64 {
        Self::with_avail(p, stat, 0).stored()
    }

    fn with_avail(p: &PgPool, stat: &PoolStat, avail_raw: u64) -> Self {
        let sum = &stat.stats.sum;
        let mut copies = f64::from(p.size);
        if sum.num_object_copies > 0 {
            let degraded = sum.num_objects_degraded.clamp(0, sum.num_object_copies);
            copies *= (sum.num_object_copies - degraded) as f64 / sum.num_object_copies as f64;
        }
        let each = |bytes: i64| if copies > 0.0 { (bytes.max(0) as f64 / copies) as u64 } else { 0 };
        let store = &stat.store_stats;
        let (stored_data, used_data, used_omap) = match stat.num_store_stats {
            0 => (sum.num_bytes, sum.num_bytes, sum.num_omap_bytes),
            _ => (each(store.data_stored).cast_signed(), store.allocated, store.omap_allocated),
        };
        // Primaries derive the omaps' space from this, whether the other copies have been recovered or not.
        let stored_omap = sum.num_omap_bytes;
        let [stored_data, stored_omap, used_data, used_omap] =
            [stored_data, stored_omap, used_data, used_omap].map(|n| n.max(0).cast_unsigned());
        let used = used_data + used_omap;
        let percent = if used + avail_raw > 0 { used as f64 / (used + avail_raw) as f64 } else { 0.0 };
        let max_avail = each(avail_raw.cast_signed());
        let objects = sum.num_objects.max(0) as u64;
        let [compressed, under_compression] =
            [store.data_compressed_allocated, store.data_compressed_original].map(|n| n.max(0).cast_unsigned());
        Self {
            stored_data,
            stored_omap,
            used_data,
            used_omap,
            objects,
            percent,
            max_avail,
            avail_raw,
            copies,
            compressed,
            under_compression,
        }
    }

    pub fn stored(&self) -> u64 {
        self.stored_data + self.stored_omap
    }

    /// With all copies.
    pub fn stored_raw(&self) -> u64 {
        (self.stored() as f64 * self.copies) as u64
    }

    pub fn used(&self) -> u64 {
        self.used_data + self.used_omap
    }
}

/// The number of bytes that clients can still write to a pool (Ceph: `PGMapDigest::get_pool_free_space`).
pub fn pool_free_space(pgs: &PgMap, map: &OsdMap, p: &PgPool) -> u64 {
    rule_avail(pgs, map, p) / u64::from(p.size).max(1)
}

/// The number of raw bytes that can be written with a rule until the first OSD is full (Ceph: `PGMap::get_rule_avail`).
fn rule_avail(pgs: &PgMap, map: &OsdMap, p: &PgPool) -> u64 {
    let rule = map.crush.rule(p.crush_rule.into());
    let mut weights: SortedMap<OsdId, f64> = SortedMap::new();
    for root in rule.into_iter().flat_map(crush::Rule::takes) {
        for osd in map.crush.devices_below(root) {
            let share = f64::from(map.crush.item_weight(osd).unwrap_or(0)) * f64::from(map.weight(osd));
            *weights.entry(osd).or_default() += share;
        }
    }
    let all: f64 = weights.values().sum();
    let full = f64::from(map.full_ratio);
    let avail = |(osd, weight): (&OsdId, &f64)| {
        let statfs = &pgs.osds.get(osd)?.statfs;
        let unusable = (statfs.total as f64 * (1.0 - full)).max(failsafe_bytes(statfs.total) as f64);
        (*weight > 0.0).then(|| (statfs.available as f64 - unusable).max(0.0) * all / weight)
    };
    let least = weights.iter().filter_map(avail).reduce(f64::min);
    least.map_or(0, |bytes| bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omaps_do_not_seem_to_grow_while_copies_are_recovered() {
        let mut stat = PoolStat { num_store_stats: 3, ..PoolStat::default() };
        let sum = &mut stat.stats.sum;
        (sum.num_object_copies, sum.num_objects_degraded, sum.num_omap_bytes) = (30, 10, 700);
        (stat.store_stats.data_stored, stat.store_stats.omap_allocated) = (2 * 5000, 3 * 700);
        assert_eq!(PoolUse::stored_in(&PgPool { size: 3, ..PgPool::default() }, &stat), 5700);
    }
}
