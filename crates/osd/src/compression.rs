//! How the store compresses each pool's data: the pool's `compression_*` options, and `bluestore_compression_*` for those
//! that it does not set.

use node::Output;
use os::{Algorithm, Compression, CompressionMode, PoolCompression};
use osdmap::OsdMap;
use types::options::Config;
use types::{PgPool, PoolOptValue};

use crate::Osd;
use crate::context::Cx;

/// Unlike Ceph, whose default is 8 KiB for objects that are read and written at random: pieces of this size take less
/// space, and a part that is overwritten leaves the others alone for longer.
const BLOB_SIZE: u64 = 64 << 10;

/// For any disk, for hard disks, and for SSDs.
const MAX_BLOB_SIZE_OPTIONS: [&str; 3] = [
    "bluestore_compression_max_blob_size",
    "bluestore_compression_max_blob_size_hdd",
    "bluestore_compression_max_blob_size_ssd",
];
const MIN_BLOB_SIZE_OPTIONS: [&str; 3] = [
    "bluestore_compression_min_blob_size",
    "bluestore_compression_min_blob_size_hdd",
    "bluestore_compression_min_blob_size_ssd",
];

/// `None` if nothing is compressed.
fn settings(pool: &PgPool, cfg: &Config, is_rotational: bool) -> Option<Compression> {
    let text = |name| match pool.opts.get(name) {
        Some(PoolOptValue::Str(value)) => Some(value.as_str()),
        _ => None,
    };
    let size = |name, [any, hdd, ssd]: [&str; 3]| {
        let own = pool.opts.get_i64(name).and_then(|size| u64::try_from(size).ok());
        let of_disk = Some(if is_rotational { hdd } else { ssd }).filter(|option| cfg.is_set(option));
        [own, Some(cfg.u64(any)), of_disk.map(|option| cfg.u64(option))].into_iter().flatten().find(|size| *size > 0)
    };
    let max_blob_size = size("compression_max_blob_size", MAX_BLOB_SIZE_OPTIONS).unwrap_or(BLOB_SIZE);
    let min_blob_size = size("compression_min_blob_size", MIN_BLOB_SIZE_OPTIONS);
    let mode = text("compression_mode").unwrap_or_else(|| cfg.str("bluestore_compression_mode"));
    let algorithm = text("compression_algorithm").unwrap_or_else(|| cfg.str("bluestore_compression_algorithm"));
    let ratio = pool.opts.get_f64("compression_required_ratio");
    let mode = CompressionMode::from_name(mode).filter(|mode| *mode != CompressionMode::None)?;
    Some(Compression {
        mode,
        algorithm: Algorithm::from_name(algorithm)?,
        required_ratio: ratio.unwrap_or_else(|| cfg.f64("bluestore_compression_required_ratio")),
        min_blob_size: min_blob_size.unwrap_or(BLOB_SIZE.min(max_blob_size)),
        max_blob_size,
    })
}

/// The settings of all pools that are compressed.
pub(crate) fn of_pools(map: &OsdMap, cfg: &Config, is_rotational: bool) -> PoolCompression {
    map.pools.iter().filter_map(|(id, pool)| Some((*id, settings(pool, cfg, is_rotational)?))).collect()
}

impl Osd {
    /// Tells the store how to compress, if that has changed.
    pub(crate) fn update_compression(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let now = of_pools(maps.current(), &self.cfg, self.setup.is_rotational());
        if now != self.compression {
            self.compression = now.clone();
            cx.out.push(Output::Compress(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use types::options::Source;

    use super::*;

    #[test]
    fn a_small_maximum_lowers_the_default_size_of_other_pieces() {
        let mut pool = PgPool::default();
        pool.opts.set("compression_mode", Some(PoolOptValue::Str("force".into())));
        let mut sizes_with = |name, size| {
            pool.opts.set(name, Some(PoolOptValue::Int(size)));
            settings(&pool, &Config::daemon(), false).map(|how| (how.min_blob_size, how.max_blob_size))
        };
        assert_eq!(sizes_with("compression_max_blob_size", 1 << 17), Some((BLOB_SIZE, 1 << 17)));
        assert_eq!(sizes_with("compression_max_blob_size", 1 << 14), Some((1 << 14, 1 << 14)));
        assert_eq!(sizes_with("compression_min_blob_size", 1 << 13), Some((1 << 13, 1 << 14)));
    }

    #[test]
    fn a_size_for_the_kind_of_disk_counts_unless_there_is_one_for_all() {
        let mut cfg = Config::daemon();
        cfg.set("bluestore_compression_mode", "force", Source::File).unwrap();
        let mut sizes_with = |name, size| {
            cfg.set(name, size, Source::File).unwrap();
            [true, false].map(|is_rotational| settings(&PgPool::default(), &cfg, is_rotational).unwrap().min_blob_size)
        };
        assert_eq!(sizes_with("bluestore_compression_min_blob_size_hdd", "8192"), [8192, BLOB_SIZE]);
        assert_eq!(sizes_with("bluestore_compression_min_blob_size", "16384"), [16384; 2]);
    }
}
