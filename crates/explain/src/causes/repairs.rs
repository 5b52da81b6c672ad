//! Disks that returned bad copies, which were repaired.

use types::OsdId;

use super::mark_out;
use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Severity, Waiting, codes};
use crate::safety;
use crate::words;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let failing = f.osds_named_by("OSD_TOO_MANY_REPAIRS");
    for (id, osd) in f.osds.iter().filter(|(_, o)| o.repaired > 0) {
        found.push(finding(f, *id, osd.repaired, failing.contains(id)));
    }
}

fn finding(f: &Facts, id: OsdId, repaired: u64, is_failing: bool) -> Finding {
    let copies = if repaired == 1 { "1 bad copy".to_owned() } else { format!("{repaired} bad copies") };
    let common = |severity, sentence: String| Finding {
        evidence: vec![format!("{} since it started", words::count(repaired, "repair"))],
        data: "intact: every bad copy was repaired from a good one".into(),
        osds: vec![id],
        health: codes(&["OSD_TOO_MANY_REPAIRS"]),
        ..Finding::new("repairs", severity, sentence)
    };
    if !is_failing {
        let sentence = format!("The disk of osd.{id} returned {copies}, repaired from other OSDs.");
        let waiting = Waiting::no("nothing to do for now; if it happens again, the disk may be failing");
        return Finding { waiting, ..common(Severity::Note, sentence) };
    }
    let does = format!("moves its data to other OSDs; when all PGs are clean, purge osd.{id} and replace its disk");
    let advice = mark_out(f, id, does).unwrap_or_else(|| {
        let does =
            format!("shows whether the data of osd.{id}, which is out, has moved; then purge it and replace its disk");
        Advice::new(Command::manual(format!("ceph osd safe-to-destroy {id}")), does, safety::read_only())
    });
    Finding {
        waiting: Waiting::no("makes it worse: failing disks do not recover"),
        advice: vec![advice],
        ..common(Severity::Warning, format!("The disk of osd.{id} returned {copies} and should be replaced."))
    }
}
