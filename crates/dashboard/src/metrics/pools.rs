//! Metrics of pools and the states of their PGs.

use std::sync::Arc;

use mgr::{PoolUse, Snapshot};
use sorted::SortedMap;
use types::flags::pg_state;
use types::{PgPool, PoolId, PoolOptValue, PoolStat};

use super::text::{COUNTER, GAUGE, Text, UNTYPED};

struct Pool<'a> {
    id: String,
    name: &'a str,
    info: &'a PgPool,
    stat: PoolStat,
    usage: PoolUse,
    /// Copies, bytes and keys that recovery restored in the last seconds, and how many these are.
    recovered: (f64, [i64; 3]),
    /// The number of PGs by state.
    states: SortedMap<u64, u64>,
}

impl Pool<'_> {
    fn pgs_in(&self, state: u64) -> u64 {
        let is_in = |pg: u64| if state == 0 { pg == 0 } else { pg & state != 0 };
        self.states.iter().filter(|(pg, _)| is_in(**pg)).map(|(_, count)| count).sum()
    }

    fn recovery_rate(&self, what: usize) -> f64 {
        let (secs, counts) = self.recovered;
        if secs > 0.0 { (counts[what].max(0) as f64 / secs).floor() } else { 0.0 }
    }
}

fn collect<'a>(s: &'a Snapshot) -> Vec<Pool<'a>> {
    let mut states: SortedMap<PoolId, SortedMap<u64, u64>> = SortedMap::new();
    for (id, pg) in &s.stats.pgs {
        *states.entry(id.pool).or_default().entry(pg.state).or_default() += 1;
    }
    let mut stats = s.stats.pools(&s.osdmap);
    let pool = |(id, info): (&PoolId, &'a Arc<PgPool>)| {
        let stat = stats.remove(id).unwrap_or_default();
        let recovered = s.stats.delta(Some(*id)).map_or((0.0, [0; 3]), |(secs, sum)| {
            (secs, [sum.num_objects_recovered, sum.num_bytes_recovered, sum.num_keys_recovered])
        });
        Pool {
            id: id.to_string(),
            name: s.osdmap.pool_name(*id).unwrap_or_default(),
            usage: PoolUse::new(&s.stats, &s.osdmap, info, &stat),
            info,
            stat,
            recovered,
            states: states.remove(id).unwrap_or_default(),
        }
    };
    s.osdmap.pools.iter().map(pool).collect()
}

fn compression_mode(pool: &PgPool) -> &str {
    match pool.opts.get("compression_mode") {
        Some(PoolOptValue::Str(mode)) => mode,
        _ => "none",
    }
}

/// Name, type, help text and value.
type Metric = (&'static str, &'static str, &'static str, fn(&Pool) -> f64);

const METRICS: &[Metric] = &[
    ("ceph_pg_total", GAUGE, "PG Total Count per Pool", |p| p.states.values().sum::<u64>() as f64),
    ("ceph_pool_recovering_objects_per_sec", GAUGE, "OSD pool stats: recovering_objects_per_sec", |p| {
        p.recovery_rate(0)
    }),
    ("ceph_pool_recovering_bytes_per_sec", GAUGE, "OSD pool stats: recovering_bytes_per_sec", |p| p.recovery_rate(1)),
    ("ceph_pool_recovering_keys_per_sec", GAUGE, "OSD pool stats: recovering_keys_per_sec", |p| p.recovery_rate(2)),
    ("ceph_pool_num_objects_recovered", GAUGE, "OSD pool stats: num_objects_recovered", |p| {
        p.recovered.1[0].max(0) as f64
    }),
    ("ceph_pool_num_bytes_recovered", GAUGE, "OSD pool stats: num_bytes_recovered", |p| p.recovered.1[1].max(0) as f64),
    ("ceph_pool_max_avail", GAUGE, "DF pool max_avail", |p| p.usage.max_avail as f64),
    ("ceph_pool_avail_raw", GAUGE, "DF pool avail_raw", |p| p.usage.avail_raw as f64),
    ("ceph_pool_stored", GAUGE, "DF pool stored", |p| p.usage.stored() as f64),
    ("ceph_pool_stored_raw", GAUGE, "DF pool stored_raw", |p| p.usage.stored_raw() as f64),
    ("ceph_pool_objects", GAUGE, "DF pool objects", |p| p.usage.objects as f64),
    // Only cache tiers have dirty objects.
    ("ceph_pool_dirty", GAUGE, "DF pool dirty", |_| 0.0),
    ("ceph_pool_quota_bytes", GAUGE, "DF pool quota_bytes", |p| p.info.quota_max_bytes as f64),
    ("ceph_pool_quota_objects", GAUGE, "DF pool quota_objects", |p| p.info.quota_max_objects as f64),
    ("ceph_pool_rd", COUNTER, "DF pool rd", |p| p.stat.stats.sum.num_rd.max(0) as f64),
    ("ceph_pool_rd_bytes", COUNTER, "DF pool rd_bytes", |p| p.stat.stats.sum.num_rd_kb.max(0) as f64 * 1024.0),
    ("ceph_pool_wr", COUNTER, "DF pool wr", |p| p.stat.stats.sum.num_wr.max(0) as f64),
    ("ceph_pool_wr_bytes", COUNTER, "DF pool wr_bytes", |p| p.stat.stats.sum.num_wr_kb.max(0) as f64 * 1024.0),
    ("ceph_pool_compress_bytes_used", GAUGE, "DF pool compress_bytes_used", |p| p.usage.compressed as f64),
    ("ceph_pool_compress_under_bytes", GAUGE, "DF pool compress_under_bytes", |p| p.usage.under_compression as f64),
    ("ceph_pool_bytes_used", GAUGE, "DF pool bytes_used", |p| p.usage.used() as f64),
    ("ceph_pool_percent_used", GAUGE, "DF pool percent_used", |p| p.usage.percent),
];

pub fn pools(text: &mut Text, s: &Snapshot) {
    let pools = collect(s);
    for (name, kind, help, value) in METRICS {
        text.family(name, kind, help);
        pools.iter().for_each(|pool| text.sample(name, &[("pool_id", &pool.id)], value(pool)));
    }
    for (bit, state) in pg_state::NAMES.into_iter().chain([(0, "unknown")]) {
        let name = format!("ceph_pg_{state}");
        text.family(&name, GAUGE, &format!("PG {state} per pool"));
        pools.iter().for_each(|pool| text.sample(&name, &[("pool_id", &pool.id)], pool.pgs_in(bit) as f64));
    }
    let name = "ceph_pool_objects_repaired";
    text.family(name, COUNTER, "Number of objects repaired in a pool");
    for pool in &pools {
        text.sample(name, &[("poolid", &pool.id)], pool.stat.stats.sum.num_objects_repaired.max(0) as f64);
    }
    let name = "ceph_pool_metadata";
    text.family(name, UNTYPED, "POOL Metadata");
    for pool in &pools {
        let labels = [
            ("pool_id", &*pool.id),
            ("name", pool.name),
            ("type", "replicated"),
            ("description", &format!("replica:{}", pool.info.size)),
            ("compression_mode", compression_mode(pool.info)),
        ];
        text.sample(name, &labels, 1.0);
    }
    let sum = s.stats.capacity(&s.osdmap);
    text.single("ceph_cluster_total_bytes", GAUGE, "DF total_bytes", sum.total as f64);
    text.single("ceph_cluster_total_used_bytes", GAUGE, "DF total_used_bytes", sum.used() as f64);
    text.single("ceph_cluster_total_used_raw_bytes", GAUGE, "DF total_used_raw_bytes", sum.used_raw() as f64);
}
