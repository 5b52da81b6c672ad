//! OSDs that count as full because other files fill the file system that they are on.

use types::OsdId;

use crate::command::Command;
use crate::facts::{Facts, OsdFacts};
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::words;

/// Other files have to take at least this part of the space.
const OTHERS_MIN: f64 = 0.3;

/// The part of an OSD's space that something else takes. The size that an OSD reports is what it has and what it can still
/// get, so it shrinks when others fill the file system.
fn others(osd: &OsdFacts) -> f64 {
    let missing = osd.kb_device.saturating_sub(osd.kb);
    if osd.kb == 0 || osd.kb_device == 0 { 0.0 } else { missing as f64 / osd.kb_device as f64 }
}

/// Whether the space of an OSD is taken by something else.
pub(super) fn is_taken(f: &Facts, id: OsdId) -> bool {
    f.osds.get(&id).is_some_and(|osd| others(osd) >= OTHERS_MIN)
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    for (code, severity, label) in
        [("OSD_FULL", Severity::IoBlocked, "full"), ("OSD_BACKFILLFULL", Severity::Warning, "too full for backfill")]
    {
        let osds: Vec<OsdId> = f.osds_named_by(code).into_iter().filter(|id| is_taken(f, *id)).collect();
        if let Some(first) = osds.first() {
            found.push(finding(f, &osds, *first, (code, severity, label)));
            return;
        }
    }
}

fn finding(f: &Facts, osds: &[OsdId], first: OsdId, (code, severity, label): (&str, Severity, &str)) -> Finding {
    let osd = &f.osds[&first];
    let sentence =
        format!("The file system below {} is {label}: it has other files, or is too small.", words::osds(osds));
    let size = |kb: u64| words::bytes(kb * 1024);
    let does = "shows the file system and its free space; then remove what is not the cluster's, or enlarge it";
    let path = f.place.folder().map_or("DIRECTORY_OF_THE_OSD".into(), |folder| format!("{folder}/osd.{first}/store"));
    let command = Command::manual(format!("df -h {}", crate::place::quoted(&path)));
    Finding {
        evidence: vec![format!("osd.{first} has {} of the {} that it may use", size(osd.kb), size(osd.kb_device))],
        io: match severity {
            Severity::IoBlocked => "reads continue; writes to the pools on these OSDs are blocked".into(),
            _ => "not affected, but no data is backfilled to them".into(),
        },
        waiting: Waiting::no("will not help; writes resume within seconds once there is space"),
        advice: vec![Advice::new(command, does, Safety::Yes("it changes nothing".into()))],
        osds: osds.to_vec(),
        health: codes(&[
            code,
            "POOL_FULL",
            "POOL_BACKFILLFULL",
            "OSD_NEARFULL",
            "POOL_NEARFULL",
            "MON_DISK_CRIT",
            "MON_DISK_LOW",
        ]),
        ..Finding::new("disk-shared", severity, sentence)
    }
}
