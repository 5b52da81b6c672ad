//! Statistics of objects, PGs and pools.

use std::ops::{AddAssign, SubAssign};

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use sorted::{SortedMap, SortedSet};

use crate::framed::framed;
use crate::ids::{EVersion, Epoch, OsdId, PgId, PgShard, Version};
use crate::interval_set::IntervalSet;
use crate::osd_stat::StoreStatfs;
use crate::time::UTime;

macro_rules! object_stat_sum {
    ($($since:literal => $field:ident: $ty:ty,)*) => {
        /// `object_stat_sum_t`: counts over objects. The fields have Ceph's names.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct ObjectStatSum {
            $(pub $field: $ty,)*
        }

        impl AddAssign<&Self> for ObjectStatSum {
            fn add_assign(&mut self, o: &Self) {
                $(self.$field = self.$field.wrapping_add(o.$field);)*
            }
        }

        impl SubAssign<&Self> for ObjectStatSum {
            fn sub_assign(&mut self, o: &Self) {
                $(self.$field = self.$field.wrapping_sub(o.$field);)*
            }
        }

        impl ObjectStatSum {
            /// Raises values below `min` to it, because sums of differences may be negative.
            pub fn floor(&mut self, min: i32) {
                $(self.$field = self.$field.max(min.into());)*
            }

            pub fn is_zero(&self) -> bool {
                *self == Self::default()
            }

            /// An estimate for each of `n` PGs that one is split into, before it is known which objects each has.
            fn shares(&self, n: u32) -> Vec<Self> {
                let of = |i: u32| Self { $($field: share(self.$field.into(), i, n) as $ty,)* };
                (0..n).map(of).collect()
            }
        }

        /// The encoded size of all fields. Each replicated write carries them, so they are encoded and decoded as one
        /// block, with one bounds check.
        const SUM_BYTES: usize = 0 $(+ size_of::<$ty>())*;

        impl Encode for ObjectStatSum {
            fn encode(&self, e: &mut Encoder) {
                let mut block = [0u8; SUM_BYTES];
                let mut rest = &mut block[..];
                $(*next_field(&mut rest) = self.$field.to_le_bytes();)*
                e.versioned(20, 14, |e| e.raw(&block));
            }
        }

        impl Decode for ObjectStatSum {
            const MIN_SIZE: usize = 6;
            fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
                d.versioned("object_stat_sum_t", 20, |d, v| {
                    if v < 17 {
                        return Err(DecodeError::TooOld { what: "object_stat_sum_t", version: v });
                    }
                    // Older versions lack the last fields, which stay zero.
                    let len = 0 $(+ usize::from(v >= $since) * size_of::<$ty>())*;
                    let mut block = [0u8; SUM_BYTES];
                    block[..len].copy_from_slice(d.slice(len)?);
                    let mut rest = &mut block[..];
                    Ok(Self { $($field: <$ty>::from_le_bytes(*next_field(&mut rest)),)* })
                })
            }
        }
    };
}

/// Splits off the first `N` bytes.
#[inline]
fn next_field<'a, const N: usize>(rest: &mut &'a mut [u8]) -> &'a mut [u8; N] {
    let (field, after) = std::mem::take(rest).split_first_chunk_mut::<N>().expect("the block has space for all fields");
    *rest = after;
    field
}

// Each field with the version that added it, in the order of the encoding.
object_stat_sum! {
    17 => num_bytes: i64,
    17 => num_objects: i64,
    17 => num_object_clones: i64,
    17 => num_object_copies: i64,
    17 => num_objects_missing_on_primary: i64,
    17 => num_objects_degraded: i64,
    17 => num_objects_unfound: i64,
    17 => num_rd: i64,
    17 => num_rd_kb: i64,
    17 => num_wr: i64,
    17 => num_wr_kb: i64,
    17 => num_scrub_errors: i64,
    17 => num_objects_recovered: i64,
    17 => num_bytes_recovered: i64,
    17 => num_keys_recovered: i64,
    17 => num_shallow_scrub_errors: i64,
    17 => num_deep_scrub_errors: i64,
    17 => num_objects_dirty: i64,
    17 => num_whiteouts: i64,
    17 => num_objects_omap: i64,
    17 => num_objects_hit_set_archive: i64,
    17 => num_objects_misplaced: i64,
    17 => num_bytes_hit_set_archive: i64,
    17 => num_flush: i64,
    17 => num_flush_kb: i64,
    17 => num_evict: i64,
    17 => num_evict_kb: i64,
    17 => num_promote: i64,
    17 => num_flush_mode_high: i32,
    17 => num_flush_mode_low: i32,
    17 => num_evict_mode_some: i32,
    17 => num_evict_mode_full: i32,
    17 => num_objects_pinned: i64,
    17 => num_objects_missing: i64,
    17 => num_legacy_snapsets: i64,
    17 => num_large_omap_objects: i64,
    18 => num_objects_manifest: i64,
    19 => num_omap_bytes: i64,
    19 => num_omap_keys: i64,
    20 => num_objects_repaired: i64,
}

fn share(all: i64, i: u32, n: u32) -> i64 {
    let n = i64::from(n.max(1));
    all / n + i64::from(i64::from(i) < all % n)
}

impl ObjectStatSum {
    /// The estimate for each of `n` PGs that one is split into (Ceph: `object_stat_sum_t::split`). Errors that scrubs
    /// found may be in any of them, so each PG gets their full number.
    pub fn split(&self, n: u32) -> Vec<Self> {
        let anywhere = |all: i64| if all == 0 { 0 } else { 1 + all / i64::from(n.max(1)) };
        let mut shares = self.shares(n);
        for s in &mut shares {
            s.num_shallow_scrub_errors = anywhere(self.num_shallow_scrub_errors);
            s.num_deep_scrub_errors = anywhere(self.num_deep_scrub_errors);
            s.num_scrub_errors = s.num_shallow_scrub_errors + s.num_deep_scrub_errors;
            s.num_legacy_snapsets = anywhere(self.num_legacy_snapsets);
        }
        shares
    }
}

/// `object_stat_collection_t`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectStatCollection {
    pub sum: ObjectStatSum,
}

impl AddAssign<&Self> for ObjectStatCollection {
    fn add_assign(&mut self, o: &Self) {
        self.sum += &o.sum;
    }
}

impl SubAssign<&Self> for ObjectStatCollection {
    fn sub_assign(&mut self, o: &Self) {
        self.sum -= &o.sum;
    }
}

impl Encode for ObjectStatCollection {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(2, 2, |e| {
            e.put(&self.sum);
            e.u32(0); // formerly sums by category
        });
    }
}

impl Decode for ObjectStatCollection {
    const MIN_SIZE: usize = 6;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("object_stat_collection_t", 2, |d, _| Ok(Self { sum: d.get()? }))
    }
}

/// `pg_stat_t`: the statistics that a PG's primary reports to the manager.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PgStat {
    pub version: EVersion,
    pub reported_seq: Version,
    pub reported_epoch: Epoch,
    /// Bits of [`crate::flags::pg_state`].
    pub state: u64,
    pub log_start: EVersion,
    pub ondisk_log_start: EVersion,
    pub created: Epoch,
    pub last_epoch_clean: Epoch,
    pub parent: PgId,
    pub parent_split_bits: u32,
    pub last_scrub: EVersion,
    pub last_scrub_stamp: UTime,
    pub stats: ObjectStatCollection,
    pub log_size: i64,
    pub ondisk_log_size: i64,
    pub up: Vec<OsdId>,
    pub acting: Vec<OsdId>,
    pub last_fresh: UTime,
    pub last_change: UTime,
    pub last_active: UTime,
    pub last_clean: UTime,
    pub last_unstale: UTime,
    pub mapping_epoch: Epoch,
    pub last_deep_scrub: EVersion,
    pub last_deep_scrub_stamp: UTime,
    pub stats_invalid: bool,
    pub last_clean_scrub_stamp: UTime,
    pub last_became_active: UTime,
    pub dirty_stats_invalid: bool,
    pub up_primary: OsdId,
    pub acting_primary: OsdId,
    pub omap_stats_invalid: bool,
    pub hitset_stats_invalid: bool,
    pub blocked_by: Vec<OsdId>,
    pub last_undegraded: UTime,
    pub last_fullsized: UTime,
    pub hitset_bytes_stats_invalid: bool,
    pub last_peered: UTime,
    pub last_became_peered: UTime,
    pub pin_stats_invalid: bool,
    pub snaptrimq_len: u32,
    pub purged_snaps: IntervalSet,
    pub manifest_stats_invalid: bool,
    pub avail_no_missing: Vec<PgShard>,
    pub object_location_counts: SortedMap<SortedSet<PgShard>, i32>,
}

impl Encode for PgStat {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(26, 22, |e| {
            e.put(&self.version);
            e.u64(self.reported_seq);
            e.u32(self.reported_epoch);
            e.u32(self.state as u32); // the upper half follows below
            e.put(&self.log_start);
            e.put(&self.ondisk_log_start);
            e.u32(self.created);
            e.u32(self.last_epoch_clean);
            e.put(&self.parent);
            e.u32(self.parent_split_bits);
            e.put(&self.last_scrub);
            e.put(&self.last_scrub_stamp);
            e.put(&self.stats);
            e.i64(self.log_size);
            e.i64(self.ondisk_log_size);
            e.put(&self.up);
            e.put(&self.acting);
            e.put(&self.last_fresh);
            e.put(&self.last_change);
            e.put(&self.last_active);
            e.put(&self.last_clean);
            e.put(&self.last_unstale);
            e.u32(self.mapping_epoch);
            e.put(&self.last_deep_scrub);
            e.put(&self.last_deep_scrub_stamp);
            e.bool(self.stats_invalid);
            e.put(&self.last_clean_scrub_stamp);
            e.put(&self.last_became_active);
            e.bool(self.dirty_stats_invalid);
            e.i32(self.up_primary);
            e.i32(self.acting_primary);
            e.bool(self.omap_stats_invalid);
            e.bool(self.hitset_stats_invalid);
            e.put(&self.blocked_by);
            e.put(&self.last_undegraded);
            e.put(&self.last_fullsized);
            e.bool(self.hitset_bytes_stats_invalid);
            e.put(&self.last_peered);
            e.put(&self.last_became_peered);
            e.bool(self.pin_stats_invalid);
            e.u32(self.snaptrimq_len);
            e.u32((self.state >> 32) as u32);
            e.put(&self.purged_snaps);
            e.bool(self.manifest_stats_invalid);
            e.put(&self.avail_no_missing);
            e.put(&self.object_location_counts);
        });
    }
}

impl Decode for PgStat {
    const MIN_SIZE: usize = 6;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("pg_stat_t", 26, |d, v| {
            if v < 24 {
                return Err(DecodeError::TooOld { what: "pg_stat_t", version: v });
            }
            let mut s = Self {
                version: d.get()?,
                reported_seq: d.u64()?,
                reported_epoch: d.u32()?,
                state: d.u32()?.into(),
                log_start: d.get()?,
                ondisk_log_start: d.get()?,
                created: d.u32()?,
                last_epoch_clean: d.u32()?,
                parent: d.get()?,
                parent_split_bits: d.u32()?,
                last_scrub: d.get()?,
                last_scrub_stamp: d.get()?,
                stats: d.get()?,
                log_size: d.i64()?,
                ondisk_log_size: d.i64()?,
                up: d.get()?,
                acting: d.get()?,
                last_fresh: d.get()?,
                last_change: d.get()?,
                last_active: d.get()?,
                last_clean: d.get()?,
                last_unstale: d.get()?,
                mapping_epoch: d.u32()?,
                last_deep_scrub: d.get()?,
                last_deep_scrub_stamp: d.get()?,
                stats_invalid: d.bool()?,
                last_clean_scrub_stamp: d.get()?,
                last_became_active: d.get()?,
                dirty_stats_invalid: d.bool()?,
                up_primary: d.i32()?,
                acting_primary: d.i32()?,
                omap_stats_invalid: d.bool()?,
                hitset_stats_invalid: d.bool()?,
                blocked_by: d.get()?,
                last_undegraded: d.get()?,
                last_fullsized: d.get()?,
                hitset_bytes_stats_invalid: d.bool()?,
                last_peered: d.get()?,
                last_became_peered: d.get()?,
                pin_stats_invalid: d.bool()?,
                snaptrimq_len: d.u32()?,
                ..Self::default()
            };
            s.state |= u64::from(d.u32()?) << 32;
            s.purged_snaps = d.get()?;
            s.manifest_stats_invalid = if v >= 25 { d.bool()? } else { true };
            if v >= 26 {
                s.avail_no_missing = d.get()?;
                s.object_location_counts = d.get()?;
            }
            Ok(s)
        })
    }
}

/// `pool_stat_t`: the sum over a pool's PGs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolStat {
    pub stats: ObjectStatCollection,
    pub log_size: i64,
    pub ondisk_log_size: i64,
    /// The number of copies in all up sets.
    pub up: i32,
    pub acting: i32,
    pub store_stats: StoreStatfs,
    /// How many OSDs reported their usage of the pool.
    pub num_store_stats: i32,
}

framed! { PoolStat, "pool_stat_t", 7, compat 5, min 6;
    stats, log_size, ondisk_log_size, up, acting; 7 => store_stats, num_store_stats;
}

impl PoolStat {
    /// Adds one PG.
    pub fn add_pg(&mut self, pg: &PgStat) {
        self.stats += &pg.stats;
        self.log_size = self.log_size.wrapping_add(pg.log_size);
        self.ondisk_log_size = self.ondisk_log_size.wrapping_add(pg.ondisk_log_size);
        self.up += pg.up.len() as i32;
        self.acting += pg.acting.len() as i32;
    }

    /// Adds the PGs of another sum.
    pub fn add_pgs(&mut self, other: &Self) {
        self.stats += &other.stats;
        self.log_size = self.log_size.wrapping_add(other.log_size);
        self.ondisk_log_size = self.ondisk_log_size.wrapping_add(other.ondisk_log_size);
        self.up += other.up;
        self.acting += other.acting;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_sum_of_an_older_version_lacks_the_last_fields() {
        let old = ObjectStatSum { num_bytes: -1, num_evict_mode_full: 2, num_omap_keys: 3, ..ObjectStatSum::default() };
        let new = ObjectStatSum { num_objects_repaired: 4, ..old.clone() };
        let bytes = denc::to_bytes(&new, 0);
        let decode = |version: u8, missing: usize| {
            let mut e = Encoder::new(0);
            e.versioned(version, 14, |e| e.raw(&bytes[6..bytes.len() - missing]));
            denc::from_bytes::<ObjectStatSum>(e.finish())
        };
        assert_eq!(decode(20, 0), Ok(new));
        assert_eq!(decode(19, 8), Ok(old));
        assert_matches!(decode(20, 8), Err(DecodeError::Short { .. }));
    }
}
