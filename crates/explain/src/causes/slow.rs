//! Slow operations, grouped by what delays them.

use std::cmp::Reverse;

use sorted::{SortedMap, SortedSet};
use types::{OsdId, PgId};

use super::mark_out;
use crate::command::Command;
use crate::facts::{self, Facts, SlowOp};
use crate::finding::{Advice, Finding, Severity, Waiting, codes};
use crate::safety;
use crate::words;

/// What delays an operation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Bottleneck {
    /// A replica's disk, or the network to it.
    Replica(OsdId),
    /// The OSD's own disk.
    Disk(OsdId),
    /// The OSD's own queue.
    Queue(OsdId),
    /// The PG's state: peering, min_size, a missing object.
    Pg(String),
    /// One of the PG's OSDs has too little free space.
    Space,
    Unknown,
}

/// The slow operations with the same bottleneck.
#[derive(Default)]
struct Group {
    count: usize,
    osds: SortedSet<OsdId>,
    /// The age and description of the oldest.
    oldest: (f64, String),
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let Some(check) = f.checks.get("SLOW_OPS") else { return };
    let mut groups: SortedMap<Bottleneck, Group> = SortedMap::new();
    for (osd, ops) in &f.slow {
        for op in ops {
            for bottleneck in bottlenecks(f, *osd, op) {
                let group = groups.entry(bottleneck).or_default();
                group.count += 1;
                group.osds.insert(*osd);
                if op.age > group.oldest.0 {
                    group.oldest = (op.age, op.description.clone());
                }
            }
        }
    }
    if groups.is_empty() {
        let osds = f.osds_named_by("SLOW_OPS").into_iter().collect();
        found.push(finding(f, &Bottleneck::Unknown, osds, vec![check.summary.clone()]));
    }
    // If several OSDs wait for the same one, that one is the most likely cause.
    let mut groups: Vec<(Bottleneck, Group)> = groups.into_iter().collect();
    groups.sort_by_key(|(_, group)| Reverse(group.count));
    for (bottleneck, Group { count, osds, oldest: (age, example) }) in groups.into_iter().take(3) {
        let osds: Vec<OsdId> = osds.into_iter().collect();
        let ops = words::count(count as u64, "operation");
        let summary = format!("{ops} on {}, the oldest for {}", words::osds(&osds), words::duration(age as u64));
        found.push(finding(f, &bottleneck, osds, vec![summary, shorten(&example)]));
    }
}

/// The first words of `osd_op(client.4123.0:17 1.2 …`, which identify an operation.
fn shorten(description: &str) -> String {
    let words: Vec<&str> = description.split(' ').take(3).collect();
    words.join(" ").chars().take(70).collect()
}

fn bottlenecks(f: &Facts, osd: OsdId, op: &SlowOp) -> Vec<Bottleneck> {
    if let Some(replicas) = op.last_event.strip_prefix("waiting for subops from ") {
        let ids = replicas.split(',').filter_map(|id| id.split('(').next()?.trim().parse().ok());
        return ids.map(Bottleneck::Replica).collect();
    }
    let pg_state = |reason: &str| {
        if reason.contains("source of a copy") {
            return vec![Bottleneck::Pg("the PG of the object that they copy".to_owned())];
        }
        if reason.contains("waiting for room") {
            return vec![Bottleneck::Space];
        }
        let named = op.description.split(' ').nth(1).and_then(|word| word.parse::<PgId>().ok());
        let pg = named.and_then(|id| f.pgs.get_key_value(&id));
        let text = pg.map_or_else(|| reason.to_owned(), |(id, pg)| format!("PG {id} ({})", pg.state_text));
        vec![Bottleneck::Pg(text)]
    };
    if !op.place.is_empty() {
        let at = facts::osds_in(&op.place).first().copied().unwrap_or(osd);
        return match op.place.split(' ').next() {
            Some("replica") => vec![Bottleneck::Replica(at)],
            _ if op.place.starts_with("the queue") => vec![Bottleneck::Queue(at)],
            _ if op.place.starts_with("the disk") => vec![Bottleneck::Disk(at)],
            _ => pg_state(&op.place),
        };
    }
    match (op.flag_point.as_str(), op.last_event.as_str()) {
        ("waiting for sub ops", _) => vec![Bottleneck::Unknown],
        ("queued for pg", _) => vec![Bottleneck::Queue(osd)],
        ("delayed", reason) => pg_state(reason),
        ("started" | "reached pg" | "commit sent; apply or cleanup", _) => vec![Bottleneck::Disk(osd)],
        _ => vec![Bottleneck::Unknown],
    }
}

fn finding(f: &Facts, bottleneck: &Bottleneck, mut osds: Vec<OsdId>, evidence: Vec<String>) -> Finding {
    let (cause, sentence, culprit) = match bottleneck {
        Bottleneck::Replica(osd) => {
            let sentence = format!("Operations are slow: they wait for the replica on osd.{osd}, its disk or network.");
            ("slow-replica", sentence, Some(*osd))
        }
        Bottleneck::Disk(osd) => {
            ("slow-disk", format!("Operations are slow: they wait for the disk of osd.{osd}."), Some(*osd))
        }
        Bottleneck::Queue(osd) => ("slow-queue", format!("Operations are slow: osd.{osd} is overloaded."), Some(*osd)),
        Bottleneck::Pg(pg) => ("slow-pg", format!("Operations are blocked by {pg}."), None),
        Bottleneck::Space => {
            ("slow-space", "Writes are blocked: an OSD of their PGs has too little free space.".to_owned(), None)
        }
        Bottleneck::Unknown => ("slow", "Operations are slow, for an unknown reason.".to_owned(), None),
    };
    let advice = advice(f, bottleneck, culprit, osds.first().copied());
    osds.extend(culprit);
    Finding {
        evidence,
        data: "intact: operations that were not acknowledged are still in progress".into(),
        io: "delayed for these operations only".into(),
        waiting: match bottleneck {
            Bottleneck::Pg(_) => Waiting::no("will not help until that is fixed: see the finding about the PG"),
            Bottleneck::Space => Waiting::no("will not help until there is free space: `ceph osd df` shows where"),
            Bottleneck::Queue(_) => Waiting::yes(None, "will help when clients reduce their load"),
            _ => Waiting::no("helps only if the disk or network recovers"),
        },
        advice,
        osds,
        health: codes(&["SLOW_OPS"]),
        ..Finding::new(cause, Severity::IoBlocked, sentence)
    }
}

fn advice(f: &Facts, bottleneck: &Bottleneck, culprit: Option<OsdId>, reporter: Option<OsdId>) -> Vec<Advice> {
    let mut all = Vec::new();
    if let Some(osd) = culprit.or(reporter).filter(|osd| f.is_up(*osd)) {
        let command = if f.spirula { "explain_slow_ops" } else { "dump_historic_slow_ops" };
        let does = "shows where the time of each slow operation went";
        all.push(Advice::new(Command::ask_osd(osd, command), does, safety::read_only()));
    }
    if let Some(osd) = culprit.filter(|osd| f.is_up(*osd) && !matches!(bottleneck, Bottleneck::Queue(_))) {
        all.push(stop_slow_osd(f, osd));
        let does = format!("moves the data of osd.{osd} to other OSDs");
        all.extend(mark_out(f, osd, does));
    }
    all
}

pub(super) fn stop_slow_osd(f: &Facts, osd: OsdId) -> Advice {
    let does = format!("takes osd.{osd} out of the way at once; its PGs continue with their other copies");
    Advice::new(Command::stop_osd(f, osd), does, safety::stop(f, osd)).with_risk("one copy fewer until it is back")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::PgFacts;

    #[test]
    fn an_operation_is_blocked_by_its_own_pg_or_by_a_lack_of_space() {
        let mut f = Facts::default();
        for id in ["1.1", "1.1a"] {
            f.pgs.insert(id.parse().unwrap(), PgFacts { state_text: "peering".into(), ..PgFacts::default() });
        }
        let found = |reason| {
            let description = "osd_op(client.4123.0:17 1.1a 1:58000000:::a:head [write 0~5])".to_owned();
            let place = format!("its PG's state on osd.1 (waiting for {reason})");
            bottlenecks(&f, 1, &SlowOp { description, place, ..SlowOp::default() })
        };
        assert_eq!(found("peered"), [Bottleneck::Pg("PG 1.1a (peering)".to_owned())]);
        assert_eq!(found("room"), [Bottleneck::Space]);
    }

    #[test]
    fn a_copy_that_waits_for_its_source_blames_neither_a_disk_nor_its_own_pg() {
        let place = "its PG's state on osd.1 (waiting for the source of a copy)".to_owned();
        let found = bottlenecks(&Facts::default(), 1, &SlowOp { place, ..SlowOp::default() });
        assert_eq!(found, [Bottleneck::Pg("the PG of the object that they copy".to_owned())]);
    }
}
