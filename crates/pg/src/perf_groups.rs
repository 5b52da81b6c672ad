//! Performance counters for groups of objects that the manager defines; `rbd perf image iostat` uses them for images
//! (Ceph: `DynamicPerfStats`).
//!
//! Only what the manager asks for is counted. Each report resets the counters.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::time::Duration;

use denc::ByteStr;
use messages::{MOSDOp, PerfKey, PerfLimit, PerfQueries, PerfQuery, PerfReport, PerfReports, perf_counter, perf_key};
use node::Peer;
use regex::bytes::{Regex, RegexBuilder};
use sorted::{SortedMap, SortedSet};
use types::{OsdId, OsdReqId};

/// A client op that was answered.
#[derive(Debug, Clone, Copy)]
pub struct Answered<'a> {
    pub osd: OsdId,
    pub peer: &'a Peer,
    pub reqid: OsdReqId,
    pub msg: &'a MOSDOp,
    pub reads: bool,
    pub writes: bool,
    pub took: Duration,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

impl Answered<'_> {
    /// The text that a pattern of this kind is matched against, as Ceph formats it.
    fn part(&self, kind: u8) -> Option<Cow<'_, [u8]>> {
        let text = match kind {
            perf_key::CLIENT_ID => self.reqid.name.to_string(),
            perf_key::CLIENT_ADDRESS => self.peer.addrs.legacy_or_first().to_string(),
            perf_key::POOL_ID => self.msg.pgid.pgid.pool.to_string(),
            perf_key::NAMESPACE => return Some(self.msg.hobj.nspace.as_bytes().into()),
            perf_key::OSD_ID => self.osd.to_string(),
            perf_key::PG_ID => self.msg.pgid.to_string(),
            perf_key::OBJECT_NAME => return Some(self.msg.hobj.oid.as_bytes().into()),
            perf_key::SNAP_ID => self.msg.hobj.snap.cast_signed().to_string(),
            _ => return None,
        };
        Some(text.into_bytes().into())
    }

    /// What the op adds to a counter: a value, and the number of ops that it stands for.
    fn increment(&self, counter: u8) -> (u64, u64) {
        let if_any = |holds: bool, value: u64| (if holds { value } else { 0 }, u64::from(holds));
        let nanos = u64::try_from(self.took.as_nanos()).unwrap_or(u64::MAX);
        match counter {
            perf_counter::OPS => (1, 1),
            perf_counter::WRITE_OPS => if_any(self.writes, 1),
            perf_counter::READ_OPS => if_any(self.reads, 1),
            perf_counter::BYTES => (self.bytes_in + self.bytes_out, 1),
            perf_counter::WRITE_BYTES => if_any(self.writes, self.bytes_in),
            perf_counter::READ_BYTES => if_any(self.reads, self.bytes_out),
            perf_counter::LATENCY => (nanos, 1),
            perf_counter::WRITE_LATENCY => if_any(self.writes, nanos),
            perf_counter::READ_LATENCY => if_any(self.reads, nanos),
            _ => (0, 0),
        }
    }
}

/// A query of the manager and its counters.
#[derive(Debug)]
struct ActiveQuery {
    query: PerfQuery,
    limits: SortedSet<PerfLimit>,
    /// The kinds of text that make up the key of a group, and the patterns whose captures are its parts.
    parts: Vec<(u8, Regex)>,
    groups: SortedMap<PerfKey, Vec<(u64, u64)>>,
}

impl ActiveQuery {
    /// `None` if the key is invalid. A pattern without captures would put all objects into one group.
    fn new(query: &PerfQuery, limits: &SortedSet<PerfLimit>) -> Option<Self> {
        let part = |sub: &messages::PerfSubKey| {
            let pattern = std::str::from_utf8(sub.pattern.as_bytes()).ok()?;
            // Object names need not be UTF-8.
            let regex = RegexBuilder::new(pattern).unicode(false).build().ok()?;
            (regex.captures_len() > 1 && sub.kind <= perf_key::SNAP_ID).then_some((sub.kind, regex))
        };
        let parts: Option<Vec<_>> = query.key.iter().map(part).collect();
        let parts = parts.filter(|parts| !parts.is_empty())?;
        Some(Self { query: query.clone(), limits: limits.clone(), parts, groups: SortedMap::new() })
    }

    fn key(&self, op: &Answered) -> Option<PerfKey> {
        let groups = |(kind, regex): &(u8, Regex)| {
            let text = op.part(*kind)?;
            let found = regex.captures(&text)?;
            let group = |m: Option<regex::bytes::Match>| ByteStr::from(m.map_or(&b""[..], |m| m.as_bytes()));
            Some(found.iter().skip(1).map(group).collect())
        };
        self.parts.iter().map(groups).collect()
    }

    /// Returns and resets the counters. If there are more groups than the limits allow, only those with the highest values
    /// are reported. (Unlike Ceph, which chooses at random.)
    fn report(&mut self) -> PerfReport {
        let counters = self.query.counters.clone();
        let mut groups = std::mem::take(&mut self.groups);
        let len = groups.len() as u64;
        if !self.limits.is_empty() && self.limits.iter().all(|limit| limit.max_count < len) {
            let mut kept = SortedSet::new();
            for limit in &self.limits {
                let Some(index) = counters.iter().position(|c| *c == limit.order_by) else { continue };
                let mut order: Vec<&PerfKey> = groups.keys().collect();
                order.sort_by_key(|key| Reverse(groups[*key][index]));
                kept.extend(order.into_iter().take(limit.max_count as usize).cloned());
            }
            groups.retain(|key, _| kept.contains(key));
        }
        PerfReport { counters, groups }
    }
}

/// Adds to the counters of a group, which has none if it is new.
fn add_to(sums: &mut Vec<(u64, u64)>, increments: impl ExactSizeIterator<Item = (u64, u64)>) {
    sums.resize(increments.len(), (0, 0));
    for (sum, (value, count)) in sums.iter_mut().zip(increments) {
        *sum = (sum.0.saturating_add(value), sum.1.saturating_add(count));
    }
}

/// The queries that the manager has asked for.
#[derive(Debug, Default)]
pub struct PerfGroups(Vec<ActiveQuery>);

impl PerfGroups {
    /// Replaces all queries. The counters of a query that was there before are kept.
    pub fn set_queries(&mut self, queries: &PerfQueries) {
        let mut old = std::mem::take(&mut self.0);
        for (query, limits) in queries {
            match old.iter().position(|active| active.query == *query) {
                Some(index) => self.0.push(ActiveQuery { limits: limits.clone(), ..old.swap_remove(index) }),
                None => self.0.extend(ActiveQuery::new(query, limits)),
            }
        }
    }

    pub fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, op: &Answered) {
        for active in &mut self.0 {
            let Some(key) = active.key(op) else { continue };
            let increments = active.query.counters.iter().map(|counter| op.increment(*counter));
            add_to(active.groups.entry(key).or_default(), increments);
        }
    }

    /// Makes a shard count for the same queries.
    pub fn pass_queries_to(&self, shard: &mut Self) {
        shard.set_queries(&self.0.iter().map(|active| (active.query.clone(), active.limits.clone())).collect());
    }

    /// Moves the counts of a shard here.
    pub(crate) fn take_from(&mut self, shard: &mut Self) {
        for theirs in &mut shard.0 {
            let Some(ours) = self.0.iter_mut().find(|ours| ours.query == theirs.query) else { continue };
            for (key, sums) in std::mem::take(&mut theirs.groups) {
                add_to(ours.groups.entry(key).or_default(), sums.into_iter());
            }
        }
    }

    /// Returns and resets all counters.
    pub fn take_reports(&mut self) -> PerfReports {
        self.0.iter_mut().map(|active| (active.query.clone(), active.report())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use messages::PerfSubKey;
    use types::{EntityAddrVec, EntityName};

    fn query(kind: u8, pattern: &str) -> PerfQuery {
        let key = vec![PerfSubKey { kind, pattern: pattern.into() }];
        PerfQuery {
            key,
            counters: vec![perf_counter::WRITE_OPS, perf_counter::READ_BYTES, perf_counter::WRITE_LATENCY],
        }
    }

    fn answer(groups: &mut PerfGroups, object: &str, reads: bool) {
        let peer = Peer {
            name: EntityName::client(7),
            addrs: EntityAddrVec::default(),
            features: 0,
            global_id: 7,
            entity: String::new(),
            caps: "allow *".to_owned(),
        };
        let mut msg = MOSDOp::default();
        msg.hobj.oid = object.into();
        groups.add(&Answered {
            osd: 1,
            peer: &peer,
            reqid: OsdReqId::default(),
            msg: &msg,
            reads,
            writes: !reads,
            took: Duration::from_nanos(5),
            bytes_in: 10,
            bytes_out: 100,
        });
    }

    const IMAGE: &str = r"^(?:rbd|journal)_data\.(?:([0-9]+)\.)?([^.]+)\.";

    #[test]
    fn ops_are_counted_by_image() {
        let mut groups = PerfGroups::default();
        let images = query(perf_key::OBJECT_NAME, IMAGE);
        groups.set_queries(&[(images.clone(), SortedSet::new())].into());
        answer(&mut groups, "rbd_data.10ab.0000000000000001", false);
        answer(&mut groups, "rbd_data.10ab.0000000000000002", false);
        answer(&mut groups, "rbd_data.3.10ab.0000000000000002", true);
        answer(&mut groups, "rbd_header.10ab", false);
        let report = &groups.take_reports()[&images];
        let key = |pool: &str| vec![vec![pool.into(), "10ab".into()]];
        assert_eq!(report.groups[&key("")], [(2, 2), (0, 0), (10, 2)]);
        assert_eq!(report.groups[&key("3")], [(0, 0), (100, 1), (0, 0)]);
        assert_eq!(report.groups.len(), 2);
        assert!(groups.take_reports()[&images].groups.is_empty(), "a report resets the counters");
    }

    #[test]
    fn the_groups_with_the_highest_counters_are_reported() {
        let mut groups = PerfGroups::default();
        let names = query(perf_key::OBJECT_NAME, "^(.*)$");
        let limit = PerfLimit { order_by: perf_counter::WRITE_OPS, max_count: 2 };
        groups.set_queries(&[(names.clone(), [limit].into())].into());
        for (object, times) in [("a", 1), ("b", 3), ("c", 2)] {
            (0..times).for_each(|_| answer(&mut groups, object, false));
        }
        let reported: Vec<PerfKey> = groups.take_reports().remove(&names).unwrap().groups.into_keys().collect();
        assert_eq!(reported, [vec![vec!["b"]], vec![vec!["c"]]]);
    }

    #[test]
    fn invalid_queries_are_ignored() {
        let mut groups = PerfGroups::default();
        let bad = [query(perf_key::OBJECT_NAME, "("), query(perf_key::OBJECT_NAME, "x"), query(99, "(.)")];
        groups.set_queries(&bad.into_iter().map(|query| (query, SortedSet::new())).collect());
        assert!(groups.is_idle());
    }
}
