//! OSDs that are down, unless other causes have covered all their effects.

use types::{OsdId, PgId};

use super::{downtime, failed_stores_last, mark_out, marked_out_in, pools_of, start_osds};
use crate::command::Command;
use crate::facts::{Facts, PgFacts};
use crate::finding::{Advice, Finding, Severity, Waiting, codes};
use crate::safety;
use crate::words;

/// Causes that say why a PG has too few copies. Others may name the same PGs for another reason.
const OF_MISSING_COPIES: [&str; 14] = [
    "stale",
    "down",
    "incomplete",
    "unfound",
    "rule-size",
    "device-rule",
    "all-out",
    "below-min-size",
    "no-place",
    "uneven-weights",
    "peering",
    "osd-died",
    "osd-hangs",
    "upmap",
];

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let down: Vec<OsdId> = f.osds.iter().filter(|(_, o)| !o.up).map(|(id, _)| *id).collect();
    if down.is_empty() {
        return;
    }
    let others = || found.iter().filter(|x| OF_MISSING_COPIES.contains(&x.cause));
    let is_explained = |id: &PgId| others().any(|x| x.pgs.contains(id));
    let pgs = f.pgs.iter().filter(|(id, pg)| lacks_copies(pg) && !is_explained(id)).map(|(id, _)| *id);
    let pgs: Vec<PgId> = pgs.collect();
    if !pgs.is_empty() || !down.iter().all(|osd| others().any(|x| x.osds.contains(osd))) {
        found.push(finding(f, down, pgs));
    }
}

fn lacks_copies(pg: &PgFacts) -> bool {
    pg.is("active") && (pg.is("undersized") || pg.is("degraded"))
}

/// Whether only two copies are up and one of them lacks objects, because more are missing than those of the third.
fn is_recovering_the_second(f: &Facts, id: PgId) -> bool {
    let (pg, size) = (&f.pgs[&id], f.pool_of(id).map_or(0, |pool| pool.size));
    pg.acting.len() == 2 && pg.degraded > pg.objects * size.saturating_sub(2) as u64
}

fn finding(f: &Facts, down: Vec<OsdId>, pgs: Vec<PgId>) -> Finding {
    let (in_, out): (Vec<OsdId>, Vec<OsdId>) = down.iter().partition(|osd| f.is_in(**osd));
    let all_clean = f.pgs.values().all(PgFacts::is_clean);
    let effect = match pgs.len() {
        0 if !all_clean => "see the findings above for the affected PGs".to_owned(),
        0 => "every PG has all its copies on other OSDs".to_owned(),
        n => format!("{} {} too few copies", words::pgs(&pgs), words::has(n)),
    };
    let sentence = format!("{} {} down: {effect}.", words::osds(&down), words::is(down.len()));
    let single: Vec<PgId> = pgs.iter().copied().filter(|id| f.pgs[id].acting.len() == 1).collect();
    let partly_single: Vec<PgId> = pgs.iter().copied().filter(|id| is_recovering_the_second(f, *id)).collect();
    let severity = if pgs.is_empty() { Severity::Note } else { Severity::Warning };
    let (they, their) = if in_.len() == 1 { ("it is", "its") } else { ("they are", "their") };
    let waiting = match marked_out_in(f, &in_).filter(|_| !in_.is_empty()) {
        Some(secs) => {
            let after = words::duration(secs);
            let text = format!("in {after} {they} marked out, and {their} copies are recreated elsewhere if possible");
            Waiting::yes(Some(secs), text)
        }
        None if !in_.is_empty() => Waiting::no(format!(
            "will not help: {they} not marked out automatically, so {their} copies are not recreated elsewhere"
        )),
        None if pgs.is_empty() => Waiting::no("is not necessary"),
        None => Waiting::no("will not bring it back; its copies are recreated elsewhere if possible"),
    };
    let is_out_by_hand = |osd: &OsdId| !f.osds[osd].state.contains("autoout");
    let then = match out.iter().any(is_out_by_hand) {
        true => "it copies only what changed in the meantime; one that somebody marked out must also be marked in",
        false => "it copies only what changed in the meantime",
    };
    let mut advice = start_osds(f, &down, then);
    advice.extend(in_.iter().filter(|osd| safety::can_be_recreated(f, **osd)).take(3).filter_map(|osd| {
        let does = format!("recreates the copies of osd.{osd} on other OSDs now, without waiting for it");
        mark_out(f, *osd, does)
    }));
    advice.extend(out.iter().take(3).map(|osd| {
        let does = format!("removes osd.{osd} from the cluster, if it will never come back");
        Advice::new(Command::purge(*osd), does, safety::purge(f, *osd)).with_risk("data that only its disk has is lost")
    }));
    failed_stores_last(f, &mut advice);
    Finding {
        evidence: down.iter().take(6).map(|osd| downtime(f, *osd)).collect(),
        data: match (&single[..], &partly_single[..]) {
            _ if pgs.is_empty() && all_clean => "intact, with all copies".into(),
            _ if pgs.is_empty() => "see the findings above".into(),
            ([], []) => "intact: every object has at least two copies up".into(),
            ([], some) => format!("intact, but some objects of {} have only one copy up", words::pgs(some)).into(),
            (single, _) => {
                format!("intact, but {} {} only one copy up", words::pgs(single), words::has(single.len())).into()
            }
        },
        waiting,
        advice,
        pools: pools_of(&pgs),
        osds: down,
        pgs,
        health: codes(&["OSD_DOWN", "OSD_HOST_DOWN", "OSD_ROOT_DOWN", "PG_DEGRADED"]),
        ..Finding::new("osd-down", severity, sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    #[test]
    fn a_pg_that_lacks_copies_is_reported_even_if_it_has_another_trouble() {
        let mut f = Lab { down: vec![2], ..Lab::default() }.facts();
        let id = PgId::new(1, 0);
        let pg = PgFacts { acting: vec![0, 1], ..PgFacts::in_state("active+undersized+degraded".to_owned()) };
        f.pgs = [(id, pg)].into();
        let reported = |cause| {
            let mut found =
                vec![Finding { pgs: vec![id], osds: vec![2], ..Finding::new(cause, Severity::IoBlocked, "") }];
            find(&f, &mut found);
            found.get(1).map(|down| down.pgs.clone())
        };
        assert_eq!(reported("quota"), Some(vec![id]));
        assert_eq!(reported("below-min-size"), None);
    }

    #[test]
    fn two_copies_are_not_two_while_one_of_them_recovers() {
        let mut f = Lab { down: vec![2], ..Lab::default() }.facts();
        let mut data = |degraded| {
            let state = PgFacts::in_state("active+undersized+degraded".to_owned());
            f.pgs = [(PgId::new(1, 0), PgFacts { acting: vec![0, 1], objects: 10, degraded, ..state })].into();
            finding(&f, vec![2], vec![PgId::new(1, 0)]).data
        };
        assert_eq!(data(10), "intact: every object has at least two copies up");
        assert_eq!(data(13), "intact, but some objects of PG 1.0 have only one copy up");
    }
}
