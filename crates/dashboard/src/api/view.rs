//! The cluster as the page shows it. `page/src/lib/api.ts` has the same fields.

use std::hash::{DefaultHasher, Hash, Hasher};

use mgr::{PoolUse, Snapshot};
use osdmap::OsdMap;
use serde_json::{Value, json};
use sorted::SortedMap;
use types::flags::{osd_state, pg_state};
use types::stats::ObjectStatSum;
use types::{OsdId, PoolId};

use super::history::{SERIES, Sample};

/// Rates of one pool, or of all, per second.
#[derive(Debug, Clone, Copy, Default)]
struct Rates {
    read_bytes: u64,
    write_bytes: u64,
    reads: u64,
    writes: u64,
    recovery_bytes: u64,
}

impl Rates {
    fn new(delta: Option<&(f64, ObjectStatSum)>) -> Self {
        let Some((seconds, d)) = delta.filter(|(seconds, _)| *seconds > 0.0) else { return Self::default() };
        let rate = |n: i64, unit: f64| (n.max(0) as f64 * unit / seconds) as u64;
        Self {
            read_bytes: rate(d.num_rd_kb, 1024.0),
            write_bytes: rate(d.num_wr_kb, 1024.0),
            reads: rate(d.num_rd, 1.0),
            writes: rate(d.num_wr, 1.0),
            recovery_bytes: rate(d.num_bytes_recovered, 1.0),
        }
    }
}

/// The name of the host in the CRUSH map that has each OSD.
fn hosts(map: &OsdMap) -> SortedMap<OsdId, &str> {
    let crush = &map.crush;
    // Copies of hosts for one device class have names like `host~ssd`.
    let hosts = crush.buckets().filter_map(|b| Some((b, crush.item_name(b.id).filter(|name| !name.contains('~'))?)));
    let of_host = hosts.filter(|(bucket, _)| crush.type_name(crush.item_type(bucket.id)) == Some("host"));
    of_host.flat_map(|(bucket, name)| bucket.items.iter().filter(|id| **id >= 0).map(move |id| (*id, name))).collect()
}

fn fullness(state: u32) -> &'static str {
    [(osd_state::FULL, "full"), (osd_state::BACKFILLFULL, "backfillfull"), (osd_state::NEARFULL, "nearfull")]
        .into_iter()
        .find_map(|(bit, name)| (state & bit != 0).then_some(name))
        .unwrap_or_default()
}

fn osds(s: &Snapshot) -> Vec<Value> {
    let hosts = hosts(&s.osdmap);
    let one = |id: OsdId| {
        let stat = s.stats.osds.get(&id).cloned().unwrap_or_default();
        let ms = |ns: u64| ns as f64 / 1e6;
        json!({
            "id": id,
            "host": hosts.get(&id).copied().unwrap_or_default(),
            "class": s.osdmap.crush.item_class(id).unwrap_or_default(),
            "up": s.osdmap.is_up(id),
            "in": s.osdmap.is_in(id),
            "full": fullness(s.osdmap.state(id)),
            "size": stat.statfs.total,
            "used": stat.statfs.used_raw(),
            "pgs": stat.num_pgs,
            "commit_ms": ms(stat.os_perf_stat.os_commit_latency_ns),
            "apply_ms": ms(stat.os_perf_stat.os_apply_latency_ns),
        })
    };
    s.osdmap.osds().map(one).collect()
}

/// What the page shows of all PGs together. With 10,000 of them, reading them is most of the work, so it is done once.
#[derive(Default)]
struct Pgs {
    /// The number of PGs, and of clean ones, by pool.
    counts: SortedMap<PoolId, (u64, u64)>,
    /// PGs that copy objects, and those that wait for it.
    moving: u64,
    waiting: u64,
    /// Copies of objects that these lack.
    copies: i64,
    scrubs: u64,
    deep_scrubs: u64,
    /// Changes when the answer of [`pgs`] does, so that the page asks for all PGs only then.
    tag: String,
}

impl Pgs {
    fn new(s: &Snapshot) -> Self {
        const MOVING: u64 = pg_state::RECOVERING | pg_state::BACKFILLING;
        const WAITING: u64 = pg_state::RECOVERY_WAIT | pg_state::BACKFILL_WAIT;
        let (mut all, mut hasher) = (Self::default(), DefaultHasher::new());
        for (id, pg) in &s.stats.pgs {
            (id.pool, id.seed, pg.state, &pg.acting).hash(&mut hasher);
            let (count, clean) = all.counts.entry(id.pool).or_default();
            *count += 1;
            *clean += u64::from(pg.state & pg_state::CLEAN != 0 && pg.state & pg_state::STALE == 0);
            if pg.state & (MOVING | WAITING) != 0 {
                all.moving += u64::from(pg.state & MOVING != 0);
                all.waiting += u64::from(pg.state & MOVING == 0);
                all.copies += pg.stats.sum.num_objects_degraded + pg.stats.sum.num_objects_misplaced;
            }
            match (pg.state & pg_state::DEEP_SCRUB != 0, pg.state & pg_state::SCRUBBING != 0) {
                (true, _) => all.deep_scrubs += 1,
                (false, true) => all.scrubs += 1,
                _ => {}
            }
        }
        s.osdmap.pool_names.hash(&mut hasher);
        all.tag = format!("{:x}", hasher.finish());
        all
    }
}

fn pools(s: &Snapshot, all: &Pgs) -> Vec<Value> {
    let sums = s.stats.pools(&s.osdmap);
    let one = |(id, pool): (&PoolId, &std::sync::Arc<types::PgPool>)| {
        let usage = PoolUse::new(&s.stats, &s.osdmap, pool, &sums.get(id).cloned().unwrap_or_default());
        let rates = Rates::new(s.stats.delta(Some(*id)).as_ref());
        let (pgs, clean) = all.counts.get(id).copied().unwrap_or_default();
        json!({
            "id": id,
            "name": s.osdmap.pool_name(*id).unwrap_or_default(),
            "application": pool.application_metadata.keys().next().map(String::as_str).unwrap_or_default(),
            "copies": pool.size,
            "min_copies": pool.min_size,
            "pgs": pgs,
            "pgs_clean": clean,
            "objects": usage.objects,
            "stored": usage.stored(),
            "used": usage.used(),
            "available": usage.max_avail,
            "read_bytes": rates.read_bytes,
            "write_bytes": rates.write_bytes,
            "reads": rates.reads,
            "writes": rates.writes,
        })
    };
    s.osdmap.pools.iter().map(one).collect()
}

/// What is moving, and when it will be done.
fn tasks(s: &Snapshot, pgs: &Pgs, rates: Rates) -> Vec<Value> {
    let mut all = Vec::new();
    if pgs.moving + pgs.waiting > 0 {
        let progress = s.recovery.as_ref();
        all.push(json!({"kind": "recovery", "pgs": pgs.moving, "waiting": pgs.waiting, "copies": pgs.copies.max(0),
            "bytes": rates.recovery_bytes, "done": progress.map(|p| p.share),
            "seconds_left": progress.and_then(|p| p.remaining_secs)}));
    }
    let kinds = [("scrub", pgs.scrubs), ("deep-scrub", pgs.deep_scrubs)].into_iter().filter(|(_, pgs)| *pgs > 0);
    all.extend(kinds.map(|(kind, pgs)| json!({"kind": kind, "pgs": pgs})));
    all
}

/// Everything but the PGs and the report, which is JSON already.
pub fn cluster(s: &Snapshot, report: &str) -> String {
    let (all, rates) = (Pgs::new(s), Rates::new(s.stats.delta(None).as_ref()));
    let space = s.stats.capacity(&s.osdmap);
    let mons: Vec<Value> = s.mons.iter().map(|m| json!({"name": m.name, "in_quorum": m.in_quorum})).collect();
    let mut text = json!({
        "time": s.now.wall.sec,
        "fsid": s.osdmap.fsid.to_string(),
        "version": types::version::short(),
        "health": s.health,
        "tasks": tasks(s, &all, rates),
        "size": space.total,
        "used": space.used_raw(),
        "read_bytes": rates.read_bytes,
        "write_bytes": rates.write_bytes,
        "reads": rates.reads,
        "writes": rates.writes,
        "osds": osds(s),
        "pools": pools(s, &all),
        "mons": mons,
        "manager": s.mgrmap.active_name,
        "pgs": all.tag,
    })
    .to_string();
    text.pop();
    text + ",\"report\":" + report + "}"
}

/// All PGs: `{"states": […], "pools": [{"id", "name", "copies", "pgs": [[state, osd, …], …]}]}`. With 10,000 PGs this is
/// 200 KB, and written without an intermediate tree.
pub fn pgs(s: &Snapshot) -> String {
    use std::fmt::Write;
    let mut states: Vec<u64> = Vec::new();
    let mut pools = String::new();
    for (id, pool) in &s.osdmap.pools {
        let name = json!(s.osdmap.pool_name(*id).unwrap_or_default());
        let comma = if pools.is_empty() { "" } else { "," };
        let _ = write!(pools, "{comma}{{\"id\":{id},\"name\":{name},\"copies\":{},\"pgs\":[", pool.size);
        for seed in 0..pool.pg_num {
            let pg = s.stats.pgs.get(&types::PgId::new(*id, seed));
            let state = pg.map_or(0, |pg| pg.state);
            let at = states.iter().position(|known| *known == state).unwrap_or_else(|| {
                states.push(state);
                states.len() - 1
            });
            let _ = write!(pools, "{}[{at}", if seed == 0 { "" } else { "," });
            for osd in pg.into_iter().flat_map(|pg| &pg.acting).filter(|osd| s.osdmap.exists(**osd)) {
                let _ = write!(pools, ",{osd}");
            }
            pools.push(']');
        }
        pools.push_str("]}");
    }
    let states: Vec<String> = states.into_iter().map(pg_state::to_string).collect();
    format!("{{\"states\":{},\"pools\":[{pools}]}}", json!(states))
}

/// A point of the history.
pub fn sample(s: &Snapshot) -> Sample {
    let rates = Rates::new(s.stats.delta(None).as_ref());
    let up = s.stats.osds.iter().filter(|(osd, _)| s.osdmap.is_up(**osd));
    let mut latencies: Vec<u64> = up.map(|(_, stat)| stat.os_perf_stat.os_commit_latency_ns).collect();
    latencies.sort_unstable();
    let ms = |at: Option<usize>| at.and_then(|at| latencies.get(at)).map_or(0.0, |ns| *ns as f32 / 1e6);
    let values: [f32; SERIES.len()] = [
        rates.read_bytes as f32,
        rates.write_bytes as f32,
        rates.reads as f32,
        rates.writes as f32,
        rates.recovery_bytes as f32,
        ms(Some(latencies.len() / 2)),
        ms(latencies.len().checked_sub(1)),
    ];
    Sample { time: s.now.wall.sec, values }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use types::PgId;

    use super::*;
    use crate::testing::snapshot;

    #[test]
    fn the_page_gets_what_it_shows() {
        let mut s = snapshot(20, 3);
        let before = Pgs::new(&s).tag;
        let all: Value = serde_json::from_str(&cluster(&s, r#"{"healthy":true}"#)).unwrap();
        assert_eq!((&all["report"]["healthy"], &all["osds"][12]["host"]), (&json!(true), &json!("h1")));
        assert_eq!(
            (&all["pools"][0]["pgs_clean"], &all["pools"][0]["name"]),
            (&json!(3), &json!("a \"quoted\" <name>"))
        );
        let degraded = Arc::make_mut(&mut s.stats).pgs.get_mut(&PgId::new(1, 2)).unwrap();
        (degraded.state, degraded.acting) = (pg_state::ACTIVE | pg_state::DEGRADED, vec![4, types::CRUSH_ITEM_NONE]);
        assert_ne!(Pgs::new(&s).tag, before);
        let map: Value = serde_json::from_str(&pgs(&s)).unwrap();
        assert_eq!(map["states"], json!(["active+clean", "active+degraded"]));
        assert_eq!(map["pools"][0]["pgs"], json!([[0, 0, 1, 2], [0, 1, 2, 3], [1, 4]]));
    }

    /// The quickest of several runs, because other tests run at the same time.
    #[test]
    fn with_250_osds_and_10000_pgs_an_answer_takes_less_than_100_ms() {
        let s = snapshot(250, 10_000);
        let time = |make: &dyn Fn() -> String| {
            let times = (0..5).map(|_| {
                let begin = Instant::now();
                assert!(make().len() > 10_000);
                begin.elapsed()
            });
            times.min().unwrap()
        };
        let times = [time(&|| cluster(&s, "null")), time(&|| pgs(&s))];
        println!("{times:?}");
        assert!(times.iter().all(|time| *time < Duration::from_millis(100)), "{times:?}");
    }
}
