//! OSDs whose metadata does not fit on their `block.db` (`BLUEFS_SPILLOVER`).

use types::{OsdId, OsdStat};

use super::mark_out;
use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::{safety, words};

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let Some(check) = f.checks.get(OsdStat::SPILLOVER).filter(|check| !check.muted) else { return };
    let osds: Vec<OsdId> = f.osds_named_by(OsdStat::SPILLOVER).into_iter().collect();
    let Some(&first) = osds.first() else { return };
    let compact = Command::manual(format!("ceph tell osd.{first} compact"));
    let frees = "frees the space of metadata that was deleted or replaced, and moves back what then fits";
    let grows =
        format!("if you have enlarged its --db device, lets osd.{first} use all of it and move the metadata back");
    let empties = format!(
        "moves its data to other OSDs; when all PGs are clean, give osd.{first} a new store with a larger --db, and mark it in"
    );
    let accept = Command::manual(format!("ceph config set osd.{first} bluestore_warn_on_bluefs_spillover false"));
    let mut advice = vec![
        Advice::new(compact, frees, Safety::Yes("clients continue, though they share the disks with it".into())),
        Advice::new(Command::restart_osd(f, first), grows, safety::stop(f, first)),
        Advice::new(accept, "ends the warning, if the OSD is fast enough", Safety::Yes("it moves nothing".into())),
    ];
    advice.extend(mark_out(f, first, empties));
    let sentence = format!("The device for the metadata of {} is too small.", words::osds(&osds));
    found.push(Finding {
        evidence: check.detail.iter().take(4).map(|line| line.trim().to_owned()).collect(),
        data: "intact: the rest of the metadata is on the disk with the data".into(),
        io: "continues, but is slower where it needs that metadata".into(),
        waiting: Waiting::no(
            "will not help, unless many objects are deleted or the OSD has restarted with a larger device",
        ),
        advice,
        osds,
        health: codes(&[OsdStat::SPILLOVER]),
        ..Finding::new("spillover", Severity::Note, sentence)
    });
}
