//! PGs that no OSD reports any more, because all that served them are gone.

use sorted::{SortedMap, SortedSet};
use types::{OsdId, PgId};

use super::{down_osds_of, downtime, pools_of, start_osds};
use crate::command::Command;
use crate::facts::{Facts, PgFacts, PoolFacts};
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::words;

/// The maximum number of lost PGs that get a command each.
const CREATED_MAX: usize = 3;

/// After this time, an OSD that is up and has a PG has reported it.
const REPORTED_SECS: u64 = 30;
/// After this time, it has probably lost the PG.
const OVERDUE_SECS: u64 = 60;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let mut groups: SortedMap<Vec<OsdId>, Vec<PgId>> = SortedMap::new();
    for (id, pg) in f.pgs.iter().filter(|(id, pg)| pg.is("stale") || is_unreported(f, **id, pg)) {
        let mut members: SortedSet<OsdId> =
            if pg.is_unknown() { SortedSet::new() } else { pg.acting.iter().copied().collect() };
        if members.is_empty() {
            // The map assigns it to no OSD any more: any that is down may have it.
            members.extend(down_osds_of(f, id.pool));
        }
        groups.entry(members.into_iter().collect()).or_default().push(*id);
    }
    for (members, pgs) in groups {
        found.push(finding(f, members, pgs));
    }
}

/// Whether all OSDs with a PG seem to have been down since before the manager started: it does not know such a PG at all, and it
/// may be mapped to others by now.
fn is_unreported(f: &Facts, id: PgId, pg: &PgFacts) -> bool {
    let is_mapped = |pool: &PoolFacts| f.crush.domains(pool.rule, &|osd| f.is_in(osd)) != Some(0);
    pg.is_unknown()
        && pg.last_state.is_none()
        && (pg.acting.is_empty() || f.since(pg.last_change) >= REPORTED_SECS)
        && f.pool_of(id).is_some_and(is_mapped)
        && !down_osds_of(f, id.pool).is_empty()
}

pub(super) fn finding(f: &Facts, members: Vec<OsdId>, pgs: Vec<PgId>) -> Finding {
    let (up, gone): (Vec<OsdId>, Vec<OsdId>) = members.into_iter().partition(|osd| f.is_up(*osd) && !f.is_dead(*osd));
    let (down, removed): (Vec<OsdId>, Vec<OsdId>) = gone.into_iter().partition(|osd| f.osds.contains_key(osd));
    let reported =
        pgs.iter().filter_map(|id| f.pgs.get(id)).filter(|pg| !pg.is_unknown()).map(|pg| pg.last_fresh).max();
    let mut evidence = vec![match reported {
        Some(at) => format!("last reported {} ago", words::duration(f.since(at))),
        None => "not reported since the manager started".to_owned(),
    }];
    evidence.extend(down.iter().map(|osd| downtime(f, *osd)));
    if !removed.is_empty() {
        evidence.push(format!("former OSDs that were removed from the cluster: {}", words::osds(&removed)));
    }
    let (which, are) = (words::pgs(&pgs), words::is(pgs.len()));
    let common = |severity, sentence: String| Finding {
        evidence,
        pools: pools_of(&pgs),
        pgs: pgs.clone(),
        health: codes(&["PG_AVAILABILITY"]),
        ..Finding::new("stale", severity, sentence)
    };
    if !up.is_empty() {
        // Another member becomes the primary, and reports.
        let (osds, are_up) = (words::osds(&up), words::is(up.len()));
        let sentence = format!("{which} {are} stale: no OSD reports, although {osds} {are_up} up.");
        if reported.is_some_and(|at| f.since(at) > OVERDUE_SECS) && down.is_empty() {
            return Finding {
                data: format!("unknown: {osds} may have started with an empty or a wrong store").into(),
                io: "blocked".into(),
                waiting: Waiting::no(
                    "helps only just after a start; otherwise check the mounts, or import the PGs from the old store",
                ),
                osds: up,
                ..common(Severity::IoBlocked, sentence)
            };
        }
        return Finding {
            data: "unchanged since the last report".into(),
            io: "blocked until then".into(),
            waiting: Waiting::yes(Some(60), "will help: the OSDs should report within a minute"),
            osds: up,
            ..common(Severity::IoBlocked, sentence)
        };
    }
    if down.is_empty() {
        let sentence = format!("{which} {are} lost: all OSDs with copies were removed from the cluster.");
        return Finding {
            data: "lost, unless a removed disk still has it: `spirula store export` takes a PG from such a disk".into(),
            io: "blocked".into(),
            advice: pgs.iter().take(CREATED_MAX).map(|id| create_again(*id)).collect(),
            ..common(Severity::DataAtRisk, sentence)
        };
    }
    let sentence =
        format!("{which} {are} unavailable: the OSDs with the latest copies are down ({}).", words::osds(&down));
    Finding {
        data: "unchanged since the last report; recoverable as long as one of these disks is intact".into(),
        io: "blocked; resumes when enough of these OSDs are back".into(),
        waiting: Waiting::no("will not help: no other OSD has a current copy"),
        advice: start_osds(f, &down, "its PGs resume I/O when min_size copies are up"),
        osds: down,
        ..common(Severity::IoBlocked, sentence)
    }
}

fn create_again(id: PgId) -> Advice {
    let does = format!("makes PG {id} again, without data, so that its pool can be used");
    let safe = Safety::No("if a disk with its data comes back, nothing is taken from there any more".into());
    Advice::new(Command::force_create(id), does, safe).with_risk("its data is given up for good")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    /// The finding about a PG in this state with these last OSDs, of which 2 and 3 are down.
    fn found(state: &str, acting: &[OsdId]) -> Finding {
        let mut f = Lab { down: vec![2, 3], ..Lab::default() }.facts();
        let pg = PgFacts { acting: acting.to_vec(), ..PgFacts::in_state(state.to_owned()) };
        f.pgs = [(PgId::new(1, 0), pg)].into();
        let mut found = Vec::new();
        find(&f, &mut found);
        found.remove(0)
    }

    #[test]
    fn waiting_helps_only_if_another_osd_with_the_pg_is_up() {
        assert!(found("stale+active+clean", &[2, 0]).waiting.helps);
        assert!(!found("stale+active+clean", &[2, 3]).waiting.helps);
    }

    #[test]
    fn an_osd_that_is_up_and_does_not_report_for_long_may_have_lost_the_pg() {
        let lost = found("stale+active+clean", &[0]);
        assert!(!lost.waiting.helps && format!("{:?}", lost.data).contains("empty"));
    }

    #[test]
    fn a_pg_whose_osds_were_all_removed_can_only_be_created_again() {
        let lost = found("stale+active+clean", &[7, 8]);
        assert_eq!(lost.severity, Severity::DataAtRisk);
        let commands: Vec<&str> = lost.advice.iter().map(|advice| advice.command.text.as_str()).collect();
        assert_eq!(commands, ["ceph osd force-create-pg 1.0 --yes-i-really-mean-it"]);
    }

    #[test]
    fn a_pg_that_the_manager_does_not_know_waits_for_osds_that_are_down() {
        assert_eq!(found("unknown", &[]).osds, [2, 3]);
    }
}
