//! PGs with fewer copies up than min_size: peered, but they accept no I/O.

use std::collections::BTreeMap;

use types::{OsdId, PgId, PoolId};

use super::{down_osds_of, downtime, failed_stores_last, mark_out, marked_out_in, no_place, pools_of, start_osds};
use crate::command::Command;
use crate::facts::{Facts, PgFacts};
use crate::finding::{Advice, Finding, Severity, Waiting, codes};
use crate::safety;
use crate::words;

/// More commands for several pools would hide the first ones.
const ADVICE_MAX: usize = 8;

/// Whether min_size is all that keeps a PG from being active.
fn is_below(f: &Facts, id: PgId, pg: &PgFacts) -> bool {
    let has_few = f.pool_of(id).is_some_and(|p| pg.acting.len() < p.min_size);
    let has_other_cause = ["active", "down", "incomplete", "stale", "peering"].iter().any(|s| pg.is(s));
    has_few && !has_other_cause && !pg.acting.is_empty() && !pg.is_unknown()
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let mut groups: BTreeMap<(PoolId, usize), Vec<PgId>> = BTreeMap::new();
    let is_explained = |id: &PgId| {
        found.iter().any(|x| ["device-rule", "uneven-weights"].contains(&x.cause) && x.pgs.contains(id))
            || no_place::is_alone(f, id.pool)
    };
    for (id, pg) in f.pgs.iter().filter(|(id, pg)| is_below(f, **id, pg) && !is_explained(id)) {
        groups.entry((id.pool, pg.acting.len())).or_default().push(*id);
    }
    for ((pool, copies), pgs) in groups {
        found.push(finding(f, pool, copies, pgs));
    }
}

fn finding(f: &Facts, id: PoolId, copies: usize, pgs: Vec<PgId>) -> Finding {
    let pool = &f.pools[&id];
    let down = down_osds_of(f, id);
    let reason = match (&down[..], safety::domains_without(f, id, &[])) {
        ([], Some(domains)) => format!("its CRUSH rule finds {}", safety::domains(domains)),
        ([], None) => "no OSD is down".to_owned(),
        (osds, _) => format!("{} {} down", words::osds(osds), words::is(osds.len())),
    };
    let (copies_up, need) = (words::count(copies as u64, "copy"), if pgs.len() == 1 { "needs" } else { "need" });
    let sentence = format!(
        "{} of pool {} {} {copies_up} up and {need} {} (min_size): {reason}.",
        words::pgs(&pgs),
        pool.name,
        words::has(pgs.len()),
        pool.min_size
    );
    let facts: Vec<(PgId, &PgFacts)> = pgs.iter().filter_map(|id| Some((*id, f.pgs.get(id)?))).collect();
    let example = facts.first().map(|(id, pg)| format!("PG {id} is {} on {}", pg.state_text, words::osds(&pg.acting)));
    let unfound: u64 = facts.iter().map(|(_, pg)| pg.unfound).sum();
    Finding {
        evidence: example.into_iter().chain(down.iter().map(|osd| downtime(f, *osd))).collect(),
        data: match (unfound, copies) {
            (0, 1) => "intact: the copy that is up has every acknowledged write, but it is the only one".into(),
            (0, _) => "intact: the copies that are up have every acknowledged write".into(),
            (n, _) => format!("the newest version of {} is on no OSD that is up", words::count(n, "object")).into(),
        },
        io: "blocked; resumes when another copy is up".into(),
        waiting: waiting(f, id, &down),
        advice: advice(f, id, copies, &down),
        osds: down.iter().copied().chain(facts.iter().flat_map(|(_, pg)| pg.acting.iter().copied())).collect(),
        pools: vec![id],
        pgs,
        health: codes(&["PG_AVAILABILITY", "PG_DEGRADED"]),
        ..Finding::new("below-min-size", Severity::IoBlocked, sentence)
    }
}

/// The same for PGs of several pools.
pub(super) fn joined(f: &Facts, _: Vec<OsdId>, pgs: Vec<PgId>) -> Finding {
    let pools = pools_of(&pgs);
    let mut down: Vec<OsdId> = pools.iter().flat_map(|pool| down_osds_of(f, *pool)).collect();
    down.sort_unstable();
    down.dedup();
    let copies =
        |pool: PoolId| pgs.iter().filter(|id| id.pool == pool).map(|id| f.pgs[id].acting.len()).min().unwrap_or(0);
    let mut all: Vec<Advice> = Vec::new();
    for new in pools.iter().flat_map(|pool| advice(f, *pool, copies(*pool), &down)) {
        if all.len() < ADVICE_MAX && all.iter().all(|known| known.command != new.command) {
            all.push(new);
        }
    }
    let single: Vec<PgId> = pgs.iter().copied().filter(|id| f.pgs[id].acting.len() == 1).collect();
    let sentence = format!(
        "{} {} down: {} of {} have fewer copies up than min_size.",
        words::osds(&down),
        words::is(down.len()),
        words::pgs(&pgs),
        words::count(pools.len() as u64, "pool")
    );
    let waits = pools.iter().map(|pool| waiting(f, *pool, &down));
    Finding {
        evidence: down.iter().map(|osd| downtime(f, *osd)).collect(),
        data: match &single[..] {
            [] => "intact: the copies that are up have every acknowledged write".into(),
            some => format!("intact, but {} {} only one copy up", words::pgs(some), words::has(some.len())).into(),
        },
        io: "blocked; resumes when another copy is up".into(),
        waiting: waits.min_by_key(|waiting| waiting.helps).unwrap_or_else(|| Waiting::no("will not help")),
        advice: all,
        osds: down,
        pools,
        pgs,
        health: codes(&["PG_AVAILABILITY", "PG_DEGRADED"]),
        ..Finding::new("below-min-size", Severity::IoBlocked, sentence)
    }
}

/// Whether enough other OSDs can take over when those that are down are marked out.
fn can_move(f: &Facts, pool: PoolId) -> bool {
    let min_size = f.pools.get(&pool).map_or(0, |p| p.min_size);
    safety::domains_without(f, pool, &[]).is_some_and(|domains| domains >= min_size)
}

fn waiting(f: &Facts, pool: PoolId, down: &[OsdId]) -> Waiting {
    let in_: Vec<OsdId> = down.iter().copied().filter(|osd| f.is_in(*osd)).collect();
    match marked_out_in(f, &in_).filter(|_| !in_.is_empty() && can_move(f, pool)) {
        Some(secs) => {
            let after = words::duration(secs);
            Waiting::yes(
                Some(secs),
                format!("will help: in {after}, OSDs that are still down are marked out and others take over"),
            )
        }
        None => Waiting::no("will not help: enough of these OSDs must come back"),
    }
}

fn advice(f: &Facts, id: PoolId, copies: usize, down: &[OsdId]) -> Vec<Advice> {
    let pool = &f.pools[&id];
    let mut all = start_osds(f, down, "the PGs resume I/O within seconds and copy only what changed");
    if can_move(f, id) {
        all.extend(down.iter().filter(|osd| f.is_in(**osd)).take(3).filter_map(|osd| {
            let does = format!("gives up on osd.{osd} for now: other OSDs take over, using the remaining copies");
            mark_out(f, *osd, does)
        }));
    }
    let command = Command::pool_set(&pool.name, "min_size", &copies.to_string());
    let copies_text = words::count(copies as u64, "copy");
    let does = format!("lets I/O resume at once with {copies_text}; set it back to {} afterwards", pool.min_size);
    let safe = safety::lower_min_size(&pool.name, copies);
    all.push(
        Advice::new(command, does, safe)
            .with_risk("until then, every PG of the pool may accept writes with fewer copies"),
    );
    failed_stores_last(f, &mut all);
    all
}
