//! Unfound objects: no OSD that is up has their newest version.

use sorted::SortedSet;
use types::{OsdId, PgId};

use super::{downtime, pools_of, salvage, start_osds};
use crate::command::Command;
use crate::facts::{Facts, PgFacts};
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::words;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    for (id, pg) in f.pgs.iter().filter(|(_, pg)| pg.unfound > 0) {
        found.push(finding(f, *id, pg));
    }
}

fn finding(f: &Facts, id: PgId, pg: &PgFacts) -> Finding {
    let query = f.queries.get(&id);
    let candidates = query.map(|q| &q.might_have_unfound[..]).unwrap_or_default();
    // The PG also lists those that were removed or declared lost.
    let may_return = |osd: &OsdId| f.osds.get(osd).is_some_and(|o| !o.up && o.up_from > 0 && o.lost_at <= o.up_from);
    let down: SortedSet<OsdId> = candidates.iter().map(|m| m.osd).filter(may_return).collect();
    let down: Vec<OsdId> = down.into_iter().collect();
    let unqueried = candidates.iter().filter(|m| f.is_up(m.osd) && m.status != "already probed");
    let unqueried: Vec<OsdId> = unqueried.map(|m| m.osd).collect();
    let objects = words::count(pg.unfound, "object");
    let source = match (&down[..], &unqueried[..]) {
        ([], []) => "all OSDs that could have it were queried or are lost".to_owned(),
        ([], osds) => format!("{} {} not answered yet", words::osds(osds), words::has(osds.len())),
        (osds, _) => {
            let (osds, are) = (words::osds(osds), words::is(osds.len()));
            format!("{osds} may have {}, but {are} down", if pg.unfound == 1 { "it" } else { "them" })
        }
    };
    let mut evidence: Vec<String> = down.iter().map(|osd| downtime(f, *osd)).collect();
    if let Some(names) = f.unfound.get(&id).filter(|names| !names.is_empty()) {
        // Clones have the name of their head.
        let mut names = names.clone();
        names.dedup();
        evidence.push(format!("unfound: {}", words::list(&names)));
    }
    let mut advice = start_osds(f, &down, "the PG then recovers the objects from it by itself");
    if query.is_some() {
        advice.extend(down.iter().take(3).map(|osd| declare_lost(*osd, &objects)));
        advice.extend((f.spirula && down.is_empty()).then(|| salvage(id)));
        advice.push(give_up(id, &objects, &down));
    }
    let sentence = format!("PG {id} cannot find the newest version of {objects}; {source}.");
    Finding {
        evidence,
        data: match down.is_empty() && unqueried.is_empty() {
            true if f.spirula => "lost unless a damaged copy can be salvaged, or a removed disk comes back".into(),
            true => format!("the newest version of {objects} is lost unless a removed disk comes back").into(),
            false => "recoverable as long as the disks of those OSDs are intact".into(),
        },
        io: "blocked for these objects; the PG's other objects are available".into(),
        waiting: match unqueried.is_empty() {
            true => Waiting::no("will not help"),
            false => Waiting::yes(Some(30), "may help for some seconds: OSDs are still being queried"),
        },
        advice,
        pgs: vec![id],
        osds: down.into_iter().chain(pg.acting.iter().copied()).collect(),
        pools: pools_of(&[id]),
        health: codes(&["OBJECT_UNFOUND", "PG_DAMAGED", "PG_DEGRADED"]),
        ..Finding::new("unfound", Severity::DataAtRisk, sentence)
    }
}

/// Until then, `mark_unfound_lost` is refused.
fn declare_lost(osd: OsdId, objects: &str) -> Advice {
    let does = format!("says that the disk of osd.{osd} is lost, without which the PG does not give up {objects}");
    let why = format!("osd.{osd} may have the newest version; do this only if its disk is gone for good");
    Advice::new(Command::lost(osd), does, Safety::No(why.into()))
        .with_risk(format!("acknowledged writes that only osd.{osd} has are lost for good"))
}

fn give_up(id: PgId, objects: &str, down: &[OsdId]) -> Advice {
    let why = match down {
        [] => "this is the last resort: acknowledged writes are lost for good".to_owned(),
        down => format!("{} may have the newest version", words::osds(down)),
    };
    let does = format!("gives up on {objects}: each reverts to its previous version, or is deleted if it has none");
    Advice::new(Command::mark_unfound_lost(id, "revert"), does, Safety::No(why.into()))
        .with_risk("the last acknowledged writes to them are lost")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::{Query, UnfoundAt};
    use crate::testing::Lab;

    #[test]
    fn a_salvage_comes_first_once_the_osds_that_are_down_are_lost_or_removed() {
        let (mut f, id) = (Facts { spirula: true, ..Lab { down: vec![2], ..Lab::default() }.facts() }, PgId::new(1, 0));
        let might_have_unfound = vec![UnfoundAt { osd: 2, status: "osd is down".to_owned() }];
        f.queries.insert(id, Query { might_have_unfound, ..Query::default() });
        let pg = PgFacts { unfound: 1, ..PgFacts::in_state("active+backfill_unfound".to_owned()) };
        let first = |f: &Facts| finding(f, id, &pg).advice[0].command.text.clone();
        assert_eq!(first(&f), "ceph tell 1.0 salvage", "it has never been up");
        f.osds.get_mut(&2).unwrap().up_from = 1;
        assert!(first(&f).contains("start"));
        f.osds.get_mut(&2).unwrap().lost_at = u32::MAX;
        assert_eq!(first(&f), "ceph tell 1.0 salvage");
        f.osds.remove(&2);
        assert_eq!(first(&f), "ceph tell 1.0 salvage");
    }
}
