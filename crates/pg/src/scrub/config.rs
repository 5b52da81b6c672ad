//! The options of scrubs, cached.

use std::time::Duration;

use types::options::Config;

#[derive(Debug, Clone, PartialEq)]
pub struct ScrubConfig {
    pub chunk_min: usize,
    pub chunk_max: usize,
    pub max_preemptions: u64,
    pub deep_stride: u64,
    pub deep_keys: usize,
    pub defragment: bool,
    /// Digests are recorded only for objects that were not written for this number of seconds.
    pub digest_min_age: u64,
    pub large_omap_keys: u64,
    pub large_omap_bytes: u64,
    pub sleep: Duration,
    pub min_interval: f64,
    pub max_interval: f64,
    pub deep_interval: f64,
    pub randomize_ratio: f64,
    pub deep_randomize_ratio: f64,
    pub auto_repair: bool,
    /// A scheduled scrub that finds more inconsistent objects than this repairs none of them.
    pub auto_repair_num_errors: usize,
    /// About so many objects are repaired after one scrub; each takes memory until then. Not an option.
    pub repairs_max: usize,
    pub load_threshold: f64,
    pub during_recovery: bool,
    /// From, until; all day if they are equal.
    pub hours: (i64, i64),
    pub week_days: (i64, i64),
}

impl ScrubConfig {
    pub fn new(c: &Config) -> Self {
        let count = |name| usize::try_from(c.u64(name)).unwrap_or(usize::MAX);
        Self {
            chunk_min: count("osd_scrub_chunk_min"),
            chunk_max: count("osd_scrub_chunk_max"),
            max_preemptions: c.u64("osd_scrub_max_preemptions"),
            deep_stride: c.u64("osd_deep_scrub_stride").max(4096),
            deep_keys: count("osd_deep_scrub_keys").max(1),
            defragment: c.bool("osd_deep_scrub_defragment"),
            digest_min_age: c.u64("osd_deep_scrub_update_digest_min_age"),
            large_omap_keys: c.u64("osd_deep_scrub_large_omap_object_key_threshold"),
            large_omap_bytes: c.u64("osd_deep_scrub_large_omap_object_value_sum_threshold"),
            sleep: Duration::try_from_secs_f64(c.f64("osd_scrub_sleep")).unwrap_or_default(),
            min_interval: c.f64("osd_scrub_min_interval"),
            max_interval: c.f64("osd_scrub_max_interval"),
            deep_interval: c.f64("osd_deep_scrub_interval"),
            randomize_ratio: c.f64("osd_scrub_interval_randomize_ratio"),
            deep_randomize_ratio: c.f64("osd_deep_scrub_randomize_ratio"),
            auto_repair: c.bool("osd_scrub_auto_repair"),
            auto_repair_num_errors: count("osd_scrub_auto_repair_num_errors"),
            repairs_max: 50_000,
            load_threshold: c.f64("osd_scrub_load_threshold"),
            during_recovery: c.bool("osd_scrub_during_recovery"),
            hours: (c.i64("osd_scrub_begin_hour"), c.i64("osd_scrub_end_hour")),
            week_days: (c.i64("osd_scrub_begin_week_day"), c.i64("osd_scrub_end_week_day")),
        }
    }
}
