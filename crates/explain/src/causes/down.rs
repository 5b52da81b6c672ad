//! PGs that are down: an OSD that is not up may have acknowledged writes that no other copy has.

use sorted::{SortedMap, SortedSet};
use types::{OsdId, PgId};

use super::{downtime, pools_of, start_osds};
use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::words;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let mut groups: SortedMap<Vec<OsdId>, Vec<PgId>> = SortedMap::new();
    for (id, pg) in f.pgs.iter().filter(|(_, pg)| pg.is("down") && !pg.is("stale")) {
        let mut blocking = match f.queries.get(id) {
            Some(q) if !q.blocked_by.is_empty() => q.blocked_by.iter().map(|(osd, _)| *osd).collect(),
            _ => pg.blocked_by.clone(),
        };
        blocking.sort_unstable();
        groups.entry(blocking).or_default().push(*id);
    }
    for (blocking, pgs) in groups {
        found.push(finding(f, blocking, pgs));
    }
}

pub(super) fn finding(f: &Facts, blocking: Vec<OsdId>, pgs: Vec<PgId>) -> Finding {
    let (who, are) = (words::osds(&blocking), words::is(blocking.len()));
    let reason = match blocking.is_empty() {
        true => "an OSD that is down may hold acknowledged writes that no other OSD has".to_owned(),
        false => format!("{who} may hold acknowledged writes that no other OSD has, and {are} down"),
    };
    let sentence = format!("{} {} down: {reason}.", words::pgs(&pgs), words::is(pgs.len()));
    let mut evidence: Vec<String> =
        pgs.iter().filter_map(|id| served_by_missing_osds(f, *id, &blocking)).take(3).collect();
    evidence.extend(blocking.iter().map(|osd| downtime(f, *osd)));
    let mut advice = start_osds(f, &blocking, "the PG then recovers and resumes I/O by itself");
    advice.extend(blocking.iter().take(3).map(|osd| declare_lost(f, *osd, &blocking, &pgs)));
    Finding {
        evidence,
        data: match &blocking[..] {
            [] => "recoverable as long as the disk of that OSD is intact".into(),
            [_] => format!("recoverable as long as the disk of {who} is intact").into(),
            _ => format!("recoverable as long as the disks of {who} are intact").into(),
        },
        io: match &blocking[..] {
            [] => "blocked; resumes when that OSD is back".into(),
            [_] => format!("blocked; resumes when {who} is back").into(),
            _ => "blocked; resumes when enough of these OSDs are back, perhaps with the first".into(),
        },
        waiting: Waiting::no("will not help: the PG cannot continue without that copy"),
        advice,
        osds: blocking,
        pools: pools_of(&pgs),
        pgs,
        health: codes(&["PG_AVAILABILITY"]),
        ..Finding::new("down", Severity::IoBlocked, sentence)
    }
}

/// The last interval in which the PG was served only by OSDs that are down now, or have lost their data.
fn served_by_missing_osds(f: &Facts, id: PgId, blocking: &[OsdId]) -> Option<String> {
    let past = &f.queries.get(&id)?.past;
    let is_missing = |osd: &OsdId, since| !f.is_up(*osd) || f.osds.get(osd).is_some_and(|o| o.lost_at > since);
    let blocks = |acting: &[OsdId]| acting.iter().any(|osd| blocking.is_empty() || blocking.contains(osd));
    let missing = past.iter().rfind(|i| blocks(&i.acting) && i.acting.iter().all(|osd| is_missing(osd, i.first)))?;
    let osds = words::osds(&missing.acting);
    let served = format!("only {osds} served PG {id} in epochs {} to {}", missing.first, missing.last);
    let running: Vec<OsdId> = missing.acting.iter().copied().filter(|osd| f.is_up(*osd)).collect();
    if running.is_empty() {
        return Some(served);
    }
    let (who, are) = (words::osds(&running), words::is(running.len()));
    Some(format!(
        "{served}; {who} {are} up, but with another store than at that time, or after `store remove-pg`: if the old \
         store still exists, putting it back helps too"
    ))
}

/// Further OSDs that the PGs may wait for once the `blocking` ones are lost.
fn earlier_members(f: &Facts, blocking: &[OsdId], pgs: &[PgId]) -> Vec<OsdId> {
    let intervals = pgs.iter().filter_map(|id| f.queries.get(id)).flat_map(|q| &q.past);
    let has_lost = |osd: &OsdId, since| f.osds.get(osd).is_none_or(|o| o.lost_at > since);
    let survivors = intervals.map(|i| i.acting.iter().copied().filter(|osd| !has_lost(osd, i.first)));
    let waited_for = survivors.filter(|osds| !osds.clone().any(|osd| f.is_up(osd))).flatten();
    waited_for.filter(|osd| !blocking.contains(osd)).collect::<SortedSet<OsdId>>().into_iter().collect()
}

/// A PG needs one member of each former acting set, unless all of them are lost. A primary of Ceph or of the first release goes
/// on when one is, although the disks of the others may be intact.
fn declare_lost(f: &Facts, osd: OsdId, blocking: &[OsdId], pgs: &[PgId]) -> Advice {
    let objects: u64 = pgs.iter().filter_map(|id| f.pgs.get(id)).map(|pg| pg.objects).sum();
    // An incomplete copy may report no objects.
    let content = if objects == 0 { String::new() } else { format!(" ({})", words::count(objects, "object")) };
    let resume = if pgs.len() == 1 { "the PG resumes" } else { "the PGs resume" };
    let does = format!("gives up on osd.{osd}: {resume} with older copies{content}");
    let others: Vec<OsdId> = blocking.iter().copied().filter(|other| *other != osd).collect();
    let (does, who, why) = match &others[..] {
        [] => (
            does,
            format!("osd.{osd} has"),
            format!("osd.{osd} may have the only copy of some writes; do this only if its disk is gone for good"),
        ),
        others => (
            format!("{does}, at the latest when you have given up on {} too", words::osds(others)),
            format!("{} have", words::osds(blocking)),
            format!(
                "{} may have the same writes; do this only if all these disks are gone for good, not just one",
                words::osds(others)
            ),
        ),
    };
    let does = match &earlier_members(f, blocking, pgs)[..] {
        [] => does,
        earlier => format!("{does}, but may then still wait for the earlier copies on {}", words::osds(earlier)),
    };
    Advice::new(Command::lost(osd), does, Safety::No(why.into()))
        .with_risk(format!("acknowledged writes that only {who} are lost for good"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::{Interval, Query};
    use crate::testing::Lab;

    #[test]
    fn giving_up_the_last_member_names_an_earlier_one_that_is_down() {
        let does = |down| {
            let (mut f, id) = (Lab { down, ..Lab::default() }.facts(), PgId::new(1, 0));
            let past =
                [(10, vec![1, 2]), (20, vec![1])].map(|(first, acting)| Interval { first, last: first + 9, acting });
            f.queries.insert(id, Query { past: past.into(), ..Query::default() });
            declare_lost(&f, 1, &[1], &[id]).does.to_string()
        };
        assert!(does(vec![1, 2]).ends_with("may then still wait for the earlier copies on osd.2"));
        assert!(does(vec![1]).ends_with("the PG resumes with older copies"));
    }
}
