//! A disk that is much slower than the others.

use types::OsdId;

use super::mark_out;
use super::slow::stop_slow_osd;
use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::words;

/// A disk is slow if its latency in ms and the ratio to the usual latency both exceed one of these pairs.
const LIMITS: [(f64, f64); 2] = [(500.0, 5.0), (100.0, 20.0)];

fn is_slow(ms: f64, usual: Option<f64>) -> bool {
    // Without other disks to compare with, only the longer time counts.
    LIMITS.iter().any(|(min, ratio)| ms >= *min && usual.map_or(*min >= 500.0, |usual| usual * ratio <= ms))
}

/// The median latency of the other disks of the same device class that had writes recently.
fn usual_latency(f: &Facts, id: OsdId) -> Option<f64> {
    let class = f.crush.class_of(id);
    let others = f.osds.iter().filter(|(other, o)| **other != id && o.up && o.commit_ms > 0.0);
    let mut others: Vec<f64> =
        others.filter(|(other, _)| f.crush.class_of(**other) == class).map(|(_, o)| o.commit_ms).collect();
    others.sort_unstable_by(f64::total_cmp);
    others.get(others.len() / 2).copied()
}

/// `5.1 s`, `812 ms`, `0.4 ms`.
fn ms(ms: f64) -> String {
    match ms {
        0.0..10.0 => format!("{ms:.1} ms"),
        10.0..1000.0 => format!("{ms:.0} ms"),
        _ => format!("{:.1} s", ms / 1000.0),
    }
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    for (id, osd) in f.osds.iter().filter(|(_, o)| o.up) {
        // If all disks are equally slow, the cause is the load and not a disk.
        let usual = usual_latency(f, *id);
        if is_slow(osd.commit_ms, usual) {
            found.push(finding(f, *id, osd.commit_ms, usual));
        }
    }
}

fn finding(f: &Facts, id: OsdId, latency: f64, usual: Option<f64>) -> Finding {
    let usual = usual.map_or_else(String::new, |usual| format!(", compared with {} on other disks", ms(usual)));
    let primary_of = f.pgs.values().filter(|pg| pg.acting_primary == id).count() as u64;
    let move_data = format!("moves the data of osd.{id} to other OSDs, so that you can replace its disk");
    let move_reads = format!(
        "moves reads to other OSDs (osd.{id} is the primary of {} now); writes still wait for it",
        words::count(primary_of, "PG")
    );
    let never_primary =
        Advice::new(Command::never_primary(id), move_reads, Safety::Yes("it changes primaries, not copies".into()));
    let sentence = format!("The disk of osd.{id} is slow: a write takes {}{usual}.", ms(latency));
    Finding {
        evidence: vec![format!("`ceph osd perf` shows a commit latency of {}", ms(latency))],
        data: "intact: writes are acknowledged only when they are on disk".into(),
        io: "slow for every write to a PG with a copy on it".into(),
        waiting: Waiting::no("helps only if the disk recovers: check the kernel log and its SMART values"),
        advice: [stop_slow_osd(f, id)].into_iter().chain(mark_out(f, id, move_data)).chain([never_primary]).collect(),
        osds: vec![id],
        health: codes(&["SLOW_OPS"]),
        ..Finding::new("disk-slow", Severity::Warning, sentence)
    }
}
