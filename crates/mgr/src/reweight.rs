//! `osd reweight-by-utilization` and `osd reweight-by-pg` lower the reweight of full OSDs, and raise it again for
//! others (Ceph: `reweight::by_utilization`).

use std::fmt::Write;

use osdmap::{Incremental, OsdMap};
use sorted::{SortedMap, SortedSet};
use types::dump::{Dump, general_float};
use types::errno::{EDOM, EINVAL};
use types::{OsdId, PgId, PoolId};

use crate::stats::PgMap;

#[derive(Debug)]
pub struct Request {
    pub overload_percent: i64,
    /// The largest change of a weight.
    pub change_max: f64,
    pub osds_max: usize,
    /// Compares the number of PGs, not of bytes.
    pub by_pg: bool,
    /// The pools whose PGs count; all if empty.
    pub pools: SortedSet<PoolId>,
    pub no_increasing: bool,
    pub least: Least,
}

/// With less data per OSD, differences are mostly chance, and the request is refused.
#[derive(Debug)]
pub struct Least {
    /// `mon_reweight_min_pgs_per_osd`
    pub pgs: u64,
    /// `mon_reweight_min_bytes_per_osd`
    pub bytes: u64,
}

/// New weights, and their effect.
#[derive(Debug)]
pub struct Plan {
    pub weights: SortedMap<OsdId, u32>,
    pub text: String,
    pub dump: Dump,
}

/// How full each OSD is, in bytes or PGs relative to its size.
struct Load {
    average: f64,
    by_osd: Vec<(OsdId, f64)>,
}

fn by_pgs(pgs: &PgMap, map: &OsdMap, request: &Request) -> Result<Load, (i32, String)> {
    let pools = &request.pools;
    let weight = |osd: OsdId| f64::from(map.crush.item_weight(osd).unwrap_or(0)) / 65_536.0;
    let mut counts: SortedMap<OsdId, usize> = SortedMap::new();
    let chosen = pgs.pgs.iter().filter(|(id, _)| pools.is_empty() || pools.contains(&id.pool));
    for osd in chosen.flat_map(|(_, s)| &s.acting) {
        if map.exists(*osd) && weight(*osd) > 0.0 {
            *counts.entry(*osd).or_default() += 1;
        }
    }
    let (osds, copies): (usize, usize) = (counts.len(), counts.values().sum());
    if osds == 0 || ((copies / osds) as u64) < request.least.pgs {
        return Err((EDOM, format!("Refusing to reweight: we only have {copies} PGs across {osds} osds!\n")));
    }
    let total: f64 = counts.keys().map(|osd| weight(*osd)).sum();
    let by_osd = counts.iter().map(|(osd, n)| (*osd, *n as f64 / weight(*osd))).collect();
    Ok(Load { average: copies as f64 / total, by_osd })
}

fn by_bytes(pgs: &PgMap, map: &OsdMap, least: u64) -> Result<Load, (i32, String)> {
    let sum = pgs.capacity(map);
    let osds = pgs.osds.len().max(1) as u64;
    let refuse = |bytes: u64, what: &str| {
        let text = format!("Refusing to reweight: we only have {} {what} across all osds!\n", bytes >> 10);
        if bytes / osds < least { Err((EDOM, text)) } else { Ok(()) }
    };
    refuse(sum.total, "kb")?;
    refuse(sum.used_raw(), "kb used")?;
    let by_osd = pgs.capacities(map).filter(|(_, space)| space.total > 0);
    let by_osd = by_osd.map(|(osd, space)| (osd, space.used_raw_ratio())).collect();
    Ok(Load { average: sum.used_raw_ratio(), by_osd })
}

impl Plan {
    /// # Errors
    /// If the request is invalid, or there is too little data to judge.
    pub fn new(pgs: &PgMap, map: &OsdMap, request: &Request) -> Result<Self, (i32, String)> {
        if request.overload_percent <= 100 {
            let text = "You must give a percentage higher than 100. The reweighting threshold will be calculated as \
                        <average-utilization> times <input-percentage>. For example, an argument of 200 would reweight \
                        OSDs which are twice as utilized as the average OSD.\n";
            return Err((EINVAL, text.to_owned()));
        }
        let mut load =
            if request.by_pg { by_pgs(pgs, map, request)? } else { by_bytes(pgs, map, request.least.bytes)? };
        let average = load.average;
        let overload = average * request.overload_percent as f64 / 100.0;
        load.by_osd.sort_by(|a, b| (b.1 - average).abs().total_cmp(&(a.1 - average).abs()));
        let weights = changes(map, request, &load, overload);

        let mut dump = Dump::obj()
            .with("overload_min", request.overload_percent)
            .with("max_change", request.change_max)
            .with("max_change_osds", request.osds_max)
            .with("average_utilization", average)
            .with("overload_utilization", overload);
        let fixed = |w: u32| f64::from(w) / 65_536.0;
        let rows = weights.iter().map(|(osd, new)| {
            let old = fixed(map.weight(*osd));
            Dump::obj().with("osd", *osd).with("weight", old).with("new_weight", fixed(*new))
        });
        dump.put("reweights", Dump::arr("osd", rows));
        let effect = Effect::new(map, &weights, &request.pools);
        dump.put("utilization", effect.dump());
        let mut text = effect.text();
        let change = general_float(request.change_max, 6);
        let _ = writeln!(text, "\noload {}\nmax_change {change}", request.overload_percent);
        let _ = writeln!(text, "max_change_osds {}\naverage_utilization {average:.4}", request.osds_max);
        let _ = writeln!(text, "overload_utilization {overload:.4}");
        for (osd, new) in &weights {
            let _ = writeln!(text, "osd.{osd} weight {:.4} -> {:.4}", fixed(map.weight(*osd)), fixed(*new));
        }
        Ok(Self { weights: weights.into_iter().collect(), text, dump })
    }
}

/// Lowers the weights of OSDs above the threshold, and raises those of OSDs below the average that were lowered before.
/// The OSDs that are furthest from the average come first.
fn changes(map: &OsdMap, request: &Request, load: &Load, overload: f64) -> Vec<(OsdId, u32)> {
    let step = (request.change_max * 65_536.0) as u32;
    let mut weights = vec![];
    for (osd, used) in &load.by_osd {
        let weight = map.weight(*osd);
        if weight == 0 {
            continue;
        }
        let fair = (load.average / used * f64::from(weight)) as u32;
        if *used >= overload {
            weights.push((*osd, fair.max(weight.saturating_sub(step))));
        } else if !request.no_increasing && *used <= load.average {
            let more = fair.min(weight.saturating_add(step)).min(osdmap::WEIGHT_IN);
            if more > weight {
                weights.push((*osd, more));
            }
        }
        if weights.len() >= request.osds_max {
            break;
        }
    }
    weights
}

/// The distribution of PGs before and after the change (Ceph: `summarize_mapping_stats`).
struct Effect {
    moved: usize,
    total: usize,
    average: f64,
    /// Standard deviations.
    before: f64,
    after: f64,
    expected: f64,
    /// The OSDs with the fewest and the most PGs, and their numbers of PGs before and after.
    min: (OsdId, usize, usize),
    max: (OsdId, usize, usize),
}

impl Effect {
    fn new(map: &OsdMap, weights: &[(OsdId, u32)], pools: &SortedSet<PoolId>) -> Self {
        let mut inc = Incremental::after(map);
        inc.new_weight.extend(weights.iter().copied());
        let mut next = map.clone();
        let applied = next.apply(&inc).is_ok();
        let (mut moved, mut total) = (0, 0);
        let (mut before, mut after): (SortedMap<OsdId, usize>, SortedMap<OsdId, usize>) = Default::default();
        for (id, pool) in map.pools.iter().filter(|(id, _)| pools.is_empty() || pools.contains(id)) {
            for seed in 0..pool.pg_num {
                let pg = PgId::new(*id, seed);
                let up = map.pg_to_up_acting(pg).up;
                let then = if applied { next.pg_to_up_acting(pg).up } else { up.clone() };
                total += usize::from(pool.size);
                moved += up.iter().filter(|osd| !then.contains(osd)).count();
                up.iter().for_each(|osd| *before.entry(*osd).or_default() += 1);
                then.iter().for_each(|osd| *after.entry(*osd).or_default() += 1);
            }
        }
        let osds: Vec<OsdId> = map.osds().filter(|o| map.is_up(*o) && map.is_in(*o)).collect();
        let count = osds.len().max(1) as f64;
        let average = total as f64 / count;
        let of = |counts: &SortedMap<OsdId, usize>, osd: &OsdId| counts.get(osd).copied().unwrap_or(0);
        let deviation = |counts: &SortedMap<OsdId, usize>| {
            (osds.iter().map(|o| (of(counts, o) as f64 - average).powi(2)).sum::<f64>() / count).sqrt()
        };
        let row = |osd: &OsdId| (*osd, of(&before, osd), of(&after, osd));
        let min = osds.iter().min_by_key(|o| of(&before, o)).map_or((0, 0, 0), row);
        let max = osds.iter().rev().max_by_key(|o| of(&before, o)).map_or((0, 0, 0), row);
        let expected = (average * (1.0 - 1.0 / count)).sqrt();
        Self { moved, total, average, before: deviation(&before), after: deviation(&after), expected, min, max }
    }

    fn dump(&self) -> Dump {
        Dump::obj()
            .with("moved_pgs", self.moved)
            .with("total_pgs", self.total)
            .with("avg_pgs", self.average)
            .with("std_dev", self.before)
            .with("expected_baseline_std_dev", self.expected)
            .with("new_std_dev", self.after)
            .with("min_osd", self.min.0)
            .with("min_osd_pgs", self.min.1)
            .with("new_min_osd_pgs", self.min.2)
            .with("max_osd", self.max.0)
            .with("max_osd_pgs", self.max.1)
            .with("new_max_osd_pgs", self.max.2)
    }

    fn text(&self) -> String {
        // Ceph prints six digits here.
        let short = |v: f64| general_float(v, 6);
        let share = if self.total > 0 { self.moved as f64 * 100.0 / self.total as f64 } else { 0.0 };
        let mut out = format!("moved {} / {} ({}%)\n", self.moved, self.total, short(share));
        let _ = writeln!(out, "avg {}", short(self.average));
        let (before, after, expected) = (short(self.before), short(self.after), short(self.expected));
        let _ = writeln!(out, "stddev {before} -> {after} (expected baseline {expected})");
        for (what, (osd, old, new)) in [("min", self.min), ("max", self.max)] {
            let times = |n: usize| if self.average > 0.0 { short(n as f64 / self.average) } else { "0".to_owned() };
            let _ = writeln!(out, "{what} osd.{osd} with {old} -> {new} pgs ({} -> {} * mean)", times(old), times(new));
        }
        out
    }
}
