//! OSDs that are marked down and come back again and again.

use sorted::SortedMap;
use types::OsdId;

use super::mark_out;
use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Severity, Waiting};
use crate::safety;
use crate::words;

/// The default of `osd_max_markdown_period`.
const PERIOD_SECS: u64 = 600;
/// Fewer failures may be ordinary restarts.
const FAILURES_MIN: usize = 3;

/// What the cluster log says about an OSD.
#[derive(Default)]
struct History {
    failures: usize,
    boots: usize,
    last_reason: String,
}

/// Splits `osd.3 failed (root=…) (2 reporters…)` or `osd.3 … boot`.
fn subject(message: &str) -> Option<(OsdId, &str)> {
    let (id, event) = message.strip_prefix("osd.")?.split_once(' ')?;
    Some((id.parse().ok()?, event))
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    // The statistics may be older than the end of the log.
    let now = f.log.iter().map(|(at, _)| *at).max().unwrap_or(0).max(f.now);
    let mut osds: SortedMap<OsdId, History> = SortedMap::new();
    for (_, message) in f.log.iter().filter(|(at, _)| now.saturating_sub(*at) <= PERIOD_SECS) {
        let Some((osd, event)) = subject(message) else { continue };
        let history = osds.entry(osd).or_default();
        if event.starts_with("failed (") {
            history.failures += 1;
            let reason = event.rsplit_once('(').map(|(_, reason)| reason.trim_end_matches(')'));
            history.last_reason = reason.unwrap_or_default().to_owned();
        } else if event.ends_with("boot") && history.boots < history.failures {
            history.boots += 1;
        }
    }
    for (osd, history) in osds {
        if history.failures >= FAILURES_MIN && history.boots >= FAILURES_MIN - 1 {
            found.push(finding(f, osd, &history));
        }
    }
}

fn finding(f: &Facts, osd: OsdId, history: &History) -> Finding {
    let History { failures, boots, last_reason } = history;
    let period = words::duration(PERIOD_SECS);
    // Other OSDs found nobody listening at its address.
    let crashes = last_reason.starts_with("connection refused");
    let sentence = match crashes {
        true => format!("osd.{osd} keeps crashing: {failures} crashes and {boots} restarts in the last {period}."),
        false => format!("osd.{osd} is flapping: marked down {failures} times and back {boots} times in {period}."),
    };
    let state = if f.is_up(osd) { "up" } else { "down" };
    let does = "shows which of its heartbeats are slow, by peer and network";
    let network = Advice::new(Command::ask_osd(osd, "dump_osd_network"), does, safety::read_only());
    let does = format!("moves the data of osd.{osd} to other OSDs, so that you can stop and examine it");
    Finding {
        evidence: vec![format!("last failure: {last_reason}"), format!("now {state}, on host {}", f.host_of(osd))],
        data: "not affected, but its PGs peer and recover each time".into(),
        io: "to its PGs stalls for a few seconds each time".into(),
        waiting: Waiting::no(match crashes {
            true => format!("will not help: {} says why", f.log_of(&format!("osd.{osd}"))),
            false => "will not help: check its network, disk and memory".to_owned(),
        }),
        advice: (f.is_up(osd) && !crashes).then_some(network).into_iter().chain(mark_out(f, osd, does)).collect(),
        osds: vec![osd],
        ..Finding::new("flapping", Severity::Warning, sentence)
    }
}
