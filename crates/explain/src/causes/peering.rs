//! PGs that are still peering, or that no OSD has reported yet.

use types::{OsdId, PgId};

use super::{downtime, pools_of, start_osds};
use crate::facts::{Facts, OsdFacts, PgFacts};
use crate::finding::{Finding, Severity, Text, Waiting, codes};
use crate::words;

/// Peering normally takes less.
const NORMAL_SECS: u64 = 30;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let is_inactive = |pg: &PgFacts| !pg.is("active") && !pg.is("stale");
    let is_explained = |id: &PgId| found.iter().any(|x| x.pgs.contains(id));
    let pgs = f.pgs.iter().filter(|(id, pg)| is_inactive(pg) && !is_explained(id)).map(|(id, _)| *id);
    let (unknown, peering): (Vec<PgId>, Vec<PgId>) = pgs.partition(|id| f.pgs[id].is_unknown());
    if !unknown.is_empty() {
        let sentence = format!("No OSD has reported {} to this manager yet.", words::pgs(&unknown));
        let waiting = Waiting::yes(Some(NORMAL_SECS), "will help: OSDs report every few seconds");
        found.push(Finding { waiting, ..finding(unknown, sentence) });
    }
    if !peering.is_empty() {
        found.push(still_peering(f, peering));
    }
}

fn still_peering(f: &Facts, pgs: Vec<PgId>) -> Finding {
    let secs = pgs.iter().map(|id| f.since(f.pgs[id].last_change)).max().unwrap_or(0);
    let mut osds: Vec<OsdId> = pgs.iter().filter_map(|id| f.queries.get(id)).flat_map(|q| q.probing.clone()).collect();
    osds.sort_unstable();
    osds.dedup();
    let states = pgs.iter().filter_map(|id| Some((id, f.queries.get(id)?.states.first()?)));
    // The state may have changed since the statistics were made.
    let states = states.filter(|(_, state)| !state.contains("/Active")).take(2);
    let states = states.map(|(id, state)| format!("PG {id} is in {}", state.trim_start_matches("Started/Primary/")));
    let queried = (!osds.is_empty()).then(|| format!("queried: {}", words::osds(&osds)));
    let sentence = format!(
        "{} {} been peering for {}: the OSDs are working out which writes are the latest.",
        words::pgs(&pgs),
        words::has(pgs.len()),
        words::duration(secs)
    );
    let is_new = |osd: &OsdFacts| !osd.up && osd.down_stamp.is_some_and(|at| f.since(at) < NORMAL_SECS);
    let lost: Vec<OsdId> = f.osds.iter().filter(|(_, osd)| is_new(osd)).map(|(id, _)| *id).collect();
    if secs < NORMAL_SECS && !lost.is_empty() {
        let (who, have, are) = (words::osds(&lost), words::has(lost.len()), words::is(pgs.len()));
        let sentence = format!("{who} {have} just gone down: {} {are} switching to other copies.", words::pgs(&pgs));
        return Finding {
            evidence: lost.iter().map(|osd| downtime(f, *osd)).collect(),
            waiting: Waiting::yes(Some(NORMAL_SECS), "will help: that takes seconds"),
            advice: start_osds(f, &lost, "it copies only what changed in the meantime"),
            osds: lost,
            ..finding(pgs, sentence)
        };
    }
    Finding {
        evidence: states.chain(queried).collect(),
        waiting: match secs {
            0..NORMAL_SECS => Waiting::yes(Some(NORMAL_SECS), "will help: peering takes seconds"),
            _ => Waiting::no("has not helped so far: perhaps a queried OSD does not answer; check their logs"),
        },
        osds,
        ..finding(pgs, sentence)
    }
}

fn finding(pgs: Vec<PgId>, sentence: impl Into<Text>) -> Finding {
    Finding {
        io: "blocked until then".into(),
        pools: pools_of(&pgs),
        pgs,
        health: codes(&["PG_AVAILABILITY"]),
        ..Finding::new("peering", Severity::IoBlocked, sentence)
    }
}
