//! `OSD_FULL`, `OSD_BACKFILLFULL`, `OSD_NEARFULL`: OSDs above one of these ratios. Unlike in Ceph, the details for full OSDs
//! include the affected pools and what to do.

use mgr::Severity;
use node::Now;
use osdmap::state;
use sorted::SortedSet;
use types::OsdId;

use super::{Checks, report};
use crate::core::Mon;

pub fn check(mon: &Mon, _: Now, checks: &mut Checks) {
    let map = &mon.state.osdmap;
    // Only an OSD itself clears its flags, and one that is down or out stops no pool (Ceph: `OSDMap::get_full_osd_counts`).
    // Unlike in Ceph, it counts while PGs move away from it, because their writes may wait for it.
    let is_used =
        |osd: &OsdId| map.is_up(*osd) && (map.is_in(*osd) || map.pg_temp.values().any(|acting| acting.contains(osd)));
    for (code, bit, severity, word, what) in [
        ("OSD_FULL", state::FULL, Severity::Err, "full", "full"),
        ("OSD_BACKFILLFULL", state::BACKFILLFULL, Severity::Warn, "backfillfull", "backfill full"),
        ("OSD_NEARFULL", state::NEARFULL, Severity::Warn, "nearfull", "near full"),
    ] {
        let osds: Vec<OsdId> = map.osds().filter(|osd| map.state(*osd) & bit != 0 && is_used(osd)).collect();
        if osds.is_empty() {
            continue;
        }
        let mut lines: Vec<String> = osds.iter().map(|osd| format!("osd.{osd} is {what}")).collect();
        if bit == state::FULL {
            lines.extend(help(mon, &osds));
        }
        report(checks, code, severity, format!("{} {word} osd(s)", osds.len()), osds.len() as u64, lines);
    }
}

fn help(mon: &Mon, full: &[OsdId]) -> Vec<String> {
    let map = &mon.state.osdmap;
    let on_full = |(_, stat): &(&types::PgId, &types::PgStat)| stat.acting.iter().any(|osd| full.contains(osd));
    let pools: SortedSet<_> = mon.mgr.stats.pgs.iter().filter(on_full).map(|(pg, _)| pg.pool).collect();
    let names: Vec<String> = pools.iter().filter_map(|id| Some(format!("'{}'", map.pool_name(*id)?))).collect();
    let mut lines = vec![];
    if !names.is_empty() {
        lines.push(format!("writes to pools {} wait or fail (ENOSPC) until there is space", names.join(", ")));
    }
    lines.push(
        "to free space: `rados -p POOL rm OBJECT --force-full` (a plain `rados rm` waits in the client) or `rbd rm \
         POOL/IMAGE`, remove snapshots or a pool; or add OSDs; or free space on the OSDs' file systems, if they hold other files, too; \
         or, for the moment, set a slightly higher `ceph osd set-full-ratio`"
            .to_owned(),
    );
    lines
}
