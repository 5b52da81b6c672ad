//! Calculates how many PGs each pool should have (Ceph: the manager's module `pg_autoscaler`).
//!
//! Each OSD below a CRUSH root should hold `mon_target_pg_per_osd` PGs. Pools get shares of these in proportion to the
//! data that they hold or are expected to hold (`target_size_ratio`, `target_size_bytes`). The rest is divided among
//! the pools with the flag `bulk`: first those that need more than an even share, then the others evenly. `pg_num_min`
//! and `pg_num_max` limit each result. A pool only changes if its number is wrong by more than a factor of three. Pools
//! whose root shares OSDs with another root are ignored.

use osdmap::OsdMap;
use sorted::SortedSet;
use types::dump::{Dump, general_float};
use types::table::Table;
use types::{OsdId, PgPool, PoolId, pg_autoscale_mode_name, pool};

use crate::pool_use::PoolUse;
use crate::stats::PgMap;
use crate::text;

/// For pools without the option `pg_num_min`.
const PG_NUM_MIN: u32 = 32;
const THRESHOLD: f64 = 3.0;

/// The PGs that a pool has and should have, and why.
#[derive(Debug, Clone)]
pub struct PoolStatus {
    pub id: PoolId,
    pub name: String,
    pub mode: String,
    pub pg_num: u32,
    pub pg_num_final: u32,
    /// The number is wrong by more than the threshold.
    pub is_wrong: bool,
    /// `target_size_bytes`; 0 if a ratio is set, which takes precedence.
    pub target_bytes: u64,
    /// Raw bytes stored per byte of data.
    pub rate: f64,
    /// The CRUSH root that the pool's rule takes.
    pub root: i32,
    /// The size of the OSDs below that root.
    pub capacity: u64,
    ideal: f64,
    logical_used: u64,
    capacity_ratio: f64,
    target_ratio: f64,
    effective_ratio: f64,
    bias: f64,
    bulk: bool,
}

/// The pools whose roots have OSDs in common.
#[derive(Debug, Default)]
struct Group {
    osds: SortedSet<OsdId>,
    pools: usize,
    /// The number of pools that have their share.
    pools_done: usize,
    capacity: u64,
    /// The PGs that are not assigned to a pool yet, counting each copy.
    pg_left: i64,
    target_ratio: f64,
    target_bytes: f64,
}

/// The groups, and the group of each root, in the order of the pools that use them. As in Ceph, the order can affect
/// which roots count as overlapping.
#[derive(Debug, Default)]
struct Roots {
    groups: Vec<Group>,
    of_root: Vec<(i32, usize)>,
    overlapping: SortedSet<i32>,
}

impl Roots {
    fn new(pgs: &PgMap, map: &OsdMap, pgs_per_osd: u64) -> Self {
        let mut roots = Self::default();
        for (id, pool) in &map.pools {
            let Some(root) = root_of(map, pool) else { continue };
            let osds: SortedSet<OsdId> = map.crush.devices_below(root).into_iter().collect();
            let at = roots.group_for(root, &osds);
            let group = &mut roots.groups[at];
            group.osds.extend(osds);
            group.pools += 1;
            let (ratio, bytes) = targets(pool);
            group.target_ratio += ratio;
            group.target_bytes += bytes as f64 * map.raw_used_rate(*id);
        }
        for group in &mut roots.groups {
            group.pg_left = (group.osds.len() as u64).saturating_mul(pgs_per_osd).cast_signed();
            group.capacity =
                pgs.capacities(map).filter(|(osd, _)| group.osds.contains(osd)).map(|(_, space)| space.total).sum();
        }
        roots
    }

    /// The first group that has an OSD of this root, or a new one.
    fn group_for(&mut self, root: i32, osds: &SortedSet<OsdId>) -> usize {
        let shares = |(_, group): &&(i32, usize)| !self.groups[*group].osds.is_disjoint(osds);
        let at = match self.of_root.iter().find(shares).copied() {
            Some((other, group)) => {
                if other != root {
                    self.overlapping.extend([other, root]);
                }
                group
            }
            None => {
                self.groups.push(Group::default());
                self.groups.len() - 1
            }
        };
        match self.of_root.iter_mut().find(|(known, _)| *known == root) {
            Some((_, group)) => *group = at,
            None => self.of_root.push((root, at)),
        }
        at
    }

    fn group(&self, root: i32) -> Option<usize> {
        self.of_root.iter().find(|(known, _)| *known == root).map(|(_, group)| *group)
    }
}

fn root_of(map: &OsdMap, pool: &PgPool) -> Option<i32> {
    map.crush.rule(pool.crush_rule.into())?.takes().next()
}

/// `target_size_ratio` and `target_size_bytes`; the ratio takes precedence.
fn targets(pool: &PgPool) -> (f64, u64) {
    let ratio = pool.opts.get_f64("target_size_ratio").unwrap_or(0.0);
    let bytes = pool.opts.get_i64("target_size_bytes").and_then(|n| u64::try_from(n).ok()).unwrap_or(0);
    (ratio, if ratio == 0.0 { bytes } else { 0 })
}

/// All pools whose OSDs have reported their size, in the order in which they get their shares.
pub fn status(pgs: &PgMap, map: &OsdMap, pgs_per_osd: u64) -> Vec<PoolStatus> {
    // The copies on an OSD that is down count as degraded, so with its space the pool would seem to have grown.
    let sums = pgs.pools_on(map, |osd| map.is_up(osd));
    let mut roots = Roots::new(pgs, map, pgs_per_osd);
    let mut small = vec![];
    let mut bulk = vec![];
    for (id, pool) in &map.pools {
        let Some(root) = root_of(map, pool).filter(|root| !roots.overlapping.contains(root)) else { continue };
        let Some(at) = roots.group(root).filter(|at| roots.groups[*at].capacity > 0) else { continue };
        let used = sums.get(id).map_or(0, |sum| PoolUse::stored_in(pool, sum));
        let status = measure(map, (*id, &**pool), root, used, &roots.groups[at]);
        let kind = if status.bulk { &mut bulk } else { &mut small };
        kind.push((status, pool, at));
    }
    let mut all = vec![];
    for (mut status, pool, at) in small {
        let share = roots.groups[at].take(status.capacity_ratio);
        status.set_pg_num(pool, status.capacity_ratio, share);
        all.push(status);
    }
    let mut even = vec![];
    for (mut status, pool, at) in bulk {
        if status.capacity_ratio > roots.groups[at].even_share() {
            let share = roots.groups[at].take(status.capacity_ratio);
            status.set_pg_num(pool, status.capacity_ratio, share);
            all.push(status);
        } else {
            even.push((status, pool, at));
        }
    }
    for (mut status, pool, at) in even {
        let group = &roots.groups[at];
        let ratio = group.even_share();
        status.set_pg_num(pool, ratio, ratio * group.pg_left as f64);
        all.push(status);
    }
    all
}

impl Group {
    /// Gives a pool its share of the remainder.
    fn take(&mut self, ratio: f64) -> f64 {
        let share = ratio * self.pg_left as f64;
        self.pg_left -= share as i64;
        self.pools_done += 1;
        share
    }

    fn even_share(&self) -> f64 {
        1.0 / self.pools.saturating_sub(self.pools_done).max(1) as f64
    }
}

/// The status of a pool, without the number of PGs that it should have.
fn measure(map: &OsdMap, (id, pool): (PoolId, &PgPool), root: i32, used: u64, group: &Group) -> PoolStatus {
    let (target_ratio, target_bytes) = targets(pool);
    let (rate, capacity) = (map.raw_used_rate(id), group.capacity as f64);
    let mut effective_ratio = if group.target_ratio > 0.0 { target_ratio / group.target_ratio } else { target_ratio };
    effective_ratio *= 1.0 - (group.target_bytes / capacity).min(1.0);
    PoolStatus {
        id,
        name: map.pool_name(id).unwrap_or_default().to_owned(),
        mode: pg_autoscale_mode_name(pool.pg_autoscale_mode).to_owned(),
        pg_num: pool.pg_num_target,
        pg_num_final: pool.pg_num_target,
        is_wrong: false,
        target_bytes,
        rate,
        root,
        capacity: group.capacity,
        ideal: 0.0,
        logical_used: used,
        capacity_ratio: (used.max(target_bytes) as f64 * rate / capacity).max(effective_ratio),
        target_ratio,
        effective_ratio,
        bias: pool.opts.get_f64("pg_autoscale_bias").unwrap_or(1.0),
        bulk: pool.has_flag(pool::flag::BULK),
    }
}

fn nearest_power_of_two(n: f64) -> u32 {
    let above = match n.clamp(0.0, 1e9) as u32 {
        0 => 0,
        whole => whole.next_power_of_two(),
    };
    let below = above >> 1;
    if f64::from(above) - n > n - f64::from(below) { below } else { above }
}

impl PoolStatus {
    /// Calculates `pg_num_final` from the pool's share of PGs, counting each copy.
    fn set_pg_num(&mut self, pool: &PgPool, ratio: f64, share: f64) {
        let option = |name: &str| pool.opts.get_i64(name).and_then(|n| u32::try_from(n).ok());
        self.ideal = share / f64::from(pool.size.max(1)) * self.bias;
        self.pg_num_final = nearest_power_of_two(self.ideal).max(option("pg_num_min").unwrap_or(PG_NUM_MIN));
        if let Some(most) = option("pg_num_max").filter(|most| *most > 0) {
            self.pg_num_final = self.pg_num_final.min(most);
        }
        let (now, then) = (f64::from(self.pg_num), f64::from(self.pg_num_final));
        self.is_wrong = (then > now * THRESHOLD || then < now / THRESHOLD) && (0.0..=1.0).contains(&ratio);
    }

    pub fn would_adjust(&self) -> bool {
        self.is_wrong && self.mode == "on"
    }

    /// The raw space that the pool uses or is expected to use.
    pub fn raw_used(&self) -> f64 {
        self.logical_used.max(self.target_bytes) as f64 * self.rate
    }

    /// Like Ceph's, the keys are sorted.
    fn dump(&self) -> Dump {
        Dump::obj()
            .with("actual_capacity_ratio", self.logical_used as f64 * self.rate / self.capacity as f64)
            .with("actual_raw_used", self.logical_used as f64 * self.rate)
            .with("bias", self.bias)
            .with("bulk", self.bulk)
            .with("capacity_ratio", self.capacity_ratio)
            .with("crush_root_id", self.root)
            .with("effective_target_ratio", self.effective_ratio)
            .with("logical_used", self.logical_used)
            .with("pg_autoscale_mode", &self.mode)
            .with("pg_num_final", self.pg_num_final)
            .with("pg_num_ideal", self.ideal as i64)
            .with("pg_num_target", self.pg_num)
            .with("pool_id", self.id)
            .with("pool_name", &self.name)
            .with("raw_used", self.raw_used())
            .with("raw_used_rate", self.rate)
            .with("subtree_capacity", self.capacity)
            .with("target_bytes", self.target_bytes)
            .with("target_ratio", self.target_ratio)
            .with("would_adjust", self.would_adjust())
    }
}

pub fn dump(all: &[PoolStatus]) -> Dump {
    Dump::arr("pool", all.iter().map(PoolStatus::dump))
}

pub fn table(all: &[PoolStatus]) -> String {
    let headings =
        ["SIZE", "TARGET SIZE", "RATE", "RAW CAPACITY", "RATIO", "TARGET RATIO", "EFFECTIVE RATIO", "BIAS", "PG_NUM"];
    let table = headings.into_iter().fold(Table::new().left("POOL"), Table::far_right);
    let mut table = table.far_right("NEW PG_NUM").left("AUTOSCALE").left("BULK");
    let some = |is: bool, text: String| if is { text } else { String::new() };
    let number = |v: f64| if v.fract() == 0.0 { format!("{v:.1}") } else { general_float(v, 6) };
    for p in all {
        table.row([
            p.name.clone(),
            text::units(p.logical_used, 6),
            some(p.target_bytes > 0, text::units(p.target_bytes, 6)),
            number(p.rate),
            text::units(p.capacity, 6),
            format!("{:.4}", p.capacity_ratio),
            some(p.target_ratio > 0.0, format!("{:.4}", p.target_ratio)),
            some(p.effective_ratio > 0.0, format!("{:.4}", p.effective_ratio)),
            number(p.bias),
            p.pg_num.to_string(),
            some(p.would_adjust(), p.pg_num_final.to_string()),
            p.mode.clone(),
            if p.bulk { "True" } else { "False" }.to_owned(),
        ]);
    }
    text::padded_table(&table)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use serde_json::Value;
    use types::{OsdStat, PgId, PgStat};

    use super::*;

    #[test]
    fn a_number_between_two_powers_is_rounded_up() {
        let of = [(0.2, 0), (0.9, 0), (1.0, 1), (2.9, 2), (3.0, 4), (23.0, 16), (24.0, 32), (25.0, 32), (96.5, 128)];
        for (n, nearest) in of {
            assert_eq!(nearest_power_of_two(n), nearest, "{n}");
        }
    }

    /// A map, and the results of Ceph 16.2.15 for its pools.
    fn recorded(packed: &[u8], results: &str) -> (OsdMap, Vec<Value>) {
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(packed).read_to_end(&mut bytes).expect("gzip");
        let expected = results.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        (denc::from_bytes(bytes).expect("a map"), expected.collect())
    }

    /// Statistics with OSDs of 10 GiB, and pools of the recorded sizes.
    fn stats(map: &OsdMap, expected: &[Value]) -> PgMap {
        let mut pgs = PgMap::default();
        for osd in map.osds() {
            let mut stat = OsdStat::default();
            stat.statfs.total = 10 << 30;
            pgs.osds.insert(osd, stat);
        }
        for pool in expected {
            let mut stat = PgStat::default();
            stat.stats.sum.num_bytes = pool["logical_used"].as_i64().expect("bytes");
            pgs.pgs.insert(PgId::new(pool["pool_id"].as_i64().expect("a pool"), 0), stat);
        }
        pgs
    }

    fn is_same(a: &Value, b: &Value) -> bool {
        match (a.as_f64(), b.as_f64()) {
            (Some(a), Some(b)) => (a - b).abs() <= 1e-9 * a.abs().max(b.abs()),
            _ => a == b,
        }
    }

    #[test]
    fn results_are_the_same_as_those_of_ceph() {
        macro_rules! case {
            ($name:literal) => {
                (
                    $name,
                    recorded(
                        include_bytes!(concat!("../testdata/autoscale/", $name, ".osdmap.gz")),
                        include_str!(concat!("../testdata/autoscale/", $name, ".jsonl")),
                    ),
                )
            };
        }
        for (name, (map, expected)) in [case!("options"), case!("classes"), case!("overlap"), case!("overcommitted")] {
            let ours = status(&stats(&map, &expected), &map, 100);
            assert_eq!(ours.len(), expected.len(), "{name}");
            for (ours, expected) in ours.iter().zip(&expected) {
                let ours: Value = serde_json::from_str(&ours.dump().to_json()).expect("JSON");
                let (ours, expected) = (ours.as_object().expect("a pool"), expected.as_object().expect("a pool"));
                assert!(ours.keys().eq(expected.keys()), "{name}: {ours:?}");
                for (key, value) in expected {
                    assert!(is_same(&ours[key], value), "{name}, {key}: {} should be {value}\n{ours:?}", ours[key]);
                }
            }
        }
    }

    #[test]
    fn a_pool_counts_with_its_omaps_and_without_its_holes() {
        let (map, expected) = recorded(
            include_bytes!("../testdata/autoscale/options.osdmap.gz"),
            include_str!("../testdata/autoscale/options.jsonl"),
        );
        let (mut pgs, pool) = (stats(&map, &expected), expected[0]["pool_id"].as_i64().unwrap());
        let copies = i64::from(map.pools[&pool].size);
        let space =
            types::StoreStatfs { data_stored: 5000 * copies, omap_allocated: 700 * copies, ..Default::default() };
        pgs.pool_space.insert((pool, 0), space.clone());
        pgs.pgs.get_mut(&PgId::new(pool, 0)).unwrap().stats.sum.num_omap_bytes = 700;
        // This OSD is not up.
        pgs.pool_space.insert((pool, map.max_osd()), space);
        let ours: Value = serde_json::from_str(&status(&pgs, &map, 100)[0].dump().to_json()).unwrap();
        assert_eq!(ours["logical_used"].as_f64(), Some(5700.0));
    }

    #[test]
    fn the_table_is_formatted_like_in_ceph() {
        let (map, expected) = recorded(
            include_bytes!("../testdata/autoscale/classes.osdmap.gz"),
            include_str!("../testdata/autoscale/classes.jsonl"),
        );
        assert_eq!(table(&status(&stats(&map, &expected), &map, 100)), TABLE);
    }

    const TABLE: &str = "\
POOL      SIZE  TARGET SIZE  RATE  RAW CAPACITY   RATIO  TARGET RATIO  EFFECTIVE RATIO  BIAS  PG_NUM  NEW PG_NUM  AUTOSCALE  BULK   
data    188.0M                3.0        30720M  0.0184                                  1.0      32              on         False  
two         0                 2.0        30720M  0.0000                                  1.0       8          32  on         False  
warned      0         1907M   3.0        30720M  0.1863                                  1.0      16              warn       False  
ratio       0                 1.0        10240M  0.3178        0.2000           0.3178   1.0      16              on         False  
biased      0        476.8M   1.0        10240M  0.0466                                  4.0       8          32  on         False  
big     104.0M                3.0        30720M  0.0102                                  1.0      32              on         True   
even        0                 2.0        30720M  0.0000                                  1.0      64              on         True   
ratio2      0                 1.0        10240M  0.6356        0.4000           0.6356   1.0     128              on         True   ";
}
