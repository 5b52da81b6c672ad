//! Which commands are safe now.
//!
//! "Safe" means that the command loses no acknowledged write, lets none be acknowledged on a single disk, and
//! interrupts no I/O. Each verdict is computed from the facts and gives its reason; if the facts do not suffice, the
//! verdict is "unknown".

use sorted::SortedSet;
use types::{OsdId, PgId, PoolId};

use crate::facts::{BadObject, Facts, PgFacts};
use crate::finding::{Finding, Safety, Text};
use crate::words;

fn yes(why: impl Into<Text>) -> Safety {
    Safety::Yes(why.into())
}

fn no(why: impl Into<Text>) -> Safety {
    Safety::No(why.into())
}

fn unknown(why: impl Into<Text>) -> Safety {
    Safety::Unknown(why.into())
}

/// Starting an OSD that belongs to the cluster.
pub fn start_osd() -> Safety {
    yes("a returning OSD only adds copies")
}

/// Starting a monitor that belongs to the cluster.
pub(crate) fn start_mon() -> Safety {
    yes("a returning monitor only adds a vote")
}

/// A command that changes nothing.
pub(crate) fn read_only() -> Safety {
    yes("it changes nothing")
}

/// A command that makes more copies of data without removing any.
pub(crate) fn only_adds_copies() -> Safety {
    yes("it only adds copies")
}

/// OSDs that can hold data now: up and in.
pub fn usable(f: &Facts) -> impl Fn(OsdId) -> bool + '_ {
    |osd| f.is_up(osd) && f.is_in(osd)
}

/// How many failure domains a pool's rule can use without these OSDs, counting only OSDs that are up and in.
pub fn domains_without(f: &Facts, pool: PoolId, gone: &[OsdId]) -> Option<usize> {
    let rule = f.pools.get(&pool)?.rule;
    f.crush.domains(rule, &|osd| usable(f)(osd) && !gone.contains(&osd))
}

/// Whether other OSDs can take over the copies of this one, for at least one of its pools.
pub fn can_be_recreated(f: &Facts, osd: OsdId) -> bool {
    let has_place = |id: &PoolId| domains_without(f, *id, &[osd]).is_none_or(|left| left >= f.pools[id].size);
    pools_on(f, osd).is_none_or(|pools| pools.is_empty() || pools.iter().any(has_place))
}

/// `only 2 failure domains`, or `no failure domain`.
pub(crate) fn domains(n: usize) -> String {
    if n == 0 { "no failure domain".to_owned() } else { format!("only {}", words::count(n as u64, "failure domain")) }
}

/// The pools whose rule may use an OSD; `None` if a rule is too complex to analyse.
fn pools_on(f: &Facts, osd: OsdId) -> Option<Vec<PoolId>> {
    let mut pools = Vec::new();
    for (id, pool) in &f.pools {
        if f.crush.devices(pool.rule)?.contains(&osd) {
            pools.push(*id);
        }
    }
    Some(pools)
}

/// Whether this many more bytes fit on these OSDs. CRUSH distributes unevenly, so twice an OSD's share must fit below the
/// nearfull ratio.
fn fits(f: &Facts, osds: &SortedSet<OsdId>, bytes: u64) -> Result<(), String> {
    let here: Vec<OsdId> = osds.iter().copied().filter(|osd| usable(f)(*osd)).collect();
    if here.is_empty() {
        return Err("no OSD is left to take the copies".to_owned());
    }
    let all_kb = here.iter().map(|id| f.osds[id].kb).sum::<u64>().max(1);
    for id in &here {
        let osd = &f.osds[id];
        if osd.kb == 0 {
            return Err(format!("it is not known how full osd.{id} is"));
        }
        // A large OSD gets more than the average, and a small one may have the weight of a large one.
        let part = (1.0 / here.len() as f64).max(osd.kb as f64 / all_kb as f64);
        let share = bytes as f64 * (2.0 * part).min(1.0);
        let after = osd.used_ratio() + share / 1024.0 / osd.kb as f64;
        if after > f.nearfull_ratio {
            let limit = words::percent(f.nearfull_ratio);
            return Err(format!(
                "osd.{id} might fill up to {}, above the nearfull limit of {limit}",
                words::percent(after)
            ));
        }
    }
    Ok(())
}

const COMPLEX_RULE: &str = "the CRUSH rule is too complex to analyse";

/// Marking an OSD out: its copies are recreated on other OSDs.
pub fn out(f: &Facts, osd: OsdId) -> Safety {
    if f.unanswered.contains_key("osd dump") {
        return unknown("the pools are unknown");
    }
    let Some(pools) = pools_on(f, osd) else { return unknown(COMPLEX_RULE) };
    if pools.is_empty() {
        return yes("no pool uses this OSD");
    }
    let bytes = match f.osds.get(&osd) {
        Some(o) if o.kb > 0 => o.kb_used_data * 1024,
        _ => return unknown(format!("it is not known how much data osd.{osd} has")),
    };
    let mut devices = SortedSet::new();
    for id in pools {
        let pool = &f.pools[&id];
        let Some(left) = domains_without(f, id, &[osd]) else { return unknown(COMPLEX_RULE) };
        // The copy of one that is down is not there in any case.
        let enough = if f.is_up(osd) { pool.size } else { pool.min_size };
        if left < enough {
            return no(format!("pool {} keeps {} copies, and {} would be left", pool.name, pool.size, domains(left)));
        }
        let mut neighbours = f.crush.neighbours(pool.rule, osd).unwrap_or_default();
        neighbours.retain(|other| usable(f)(*other));
        // Each failure domain has a copy of everything then, so this OSD's copies cannot leave theirs.
        if left <= pool.size
            && !neighbours.is_empty()
            && let Err(why) = fits(f, &neighbours, bytes)
        {
            return no(format!("{why}, since its copies must stay on the same {}", f.crush.domain(pool.rule)));
        }
        devices.extend(f.crush.devices(pool.rule).unwrap_or_default());
    }
    devices.remove(&osd);
    match fits(f, &devices, bytes) {
        Err(why) => no(why),
        Ok(()) => yes("the other OSDs have enough space, and no copy is removed until its replacement is complete"),
    }
}

/// Lowering `min_size`.
pub fn lower_min_size(pool: &str, to: usize) -> Safety {
    if to < 2 {
        return no(format!("writes to pool {pool} would be acknowledged on a single disk, and lost if it fails"));
    }
    yes(format!("every write is still on {to} disks before it is acknowledged"))
}

/// Raising a pool's size.
pub fn grow(f: &Facts, pool: PoolId, size: usize) -> Safety {
    let Some(p) = f.pools.get(&pool) else { return unknown("the pool is unknown") };
    let (Some(domains_now), Some(devices)) = (domains_without(f, pool, &[]), f.crush.devices(p.rule)) else {
        return unknown(COMPLEX_RULE);
    };
    if domains_now < size {
        return no(format!("its CRUSH rule finds {}", domains(domains_now)));
    }
    let bytes: u64 = f.pgs_of(pool).map(|(_, pg)| pg.bytes).sum::<u64>() * size.saturating_sub(p.size) as u64;
    match fits(f, &devices, bytes) {
        Err(why) => no(why),
        Ok(()) => yes("it only adds copies, and there is enough space for them"),
    }
}

/// Switching a pool to another rule, which moves its data.
pub fn change_rule(f: &Facts, pool: PoolId, rule: i64) -> Safety {
    let Some(p) = f.pools.get(&pool) else { return unknown("the pool is unknown") };
    let (Some(found), Some(devices)) = (f.crush.domains(rule, &usable(f)), f.crush.devices(rule)) else {
        return unknown(COMPLEX_RULE);
    };
    if found < p.size {
        return no(format!("that rule finds {}", domains(found)));
    }
    let bytes: u64 = f.pgs_of(pool).map(|(_, pg)| pg.bytes * p.size as u64).sum();
    match fits(f, &devices, bytes) {
        Err(why) => no(why),
        Ok(()) => yes("there is enough space, and no copy is removed until its replacement is complete"),
    }
}

/// Removing an OSD from the cluster for good, with everything on its disk.
pub fn purge(f: &Facts, osd: OsdId) -> Safety {
    if f.is_up(osd) {
        return no("it is up");
    }
    if f.unanswered.contains_key("pg dump") {
        return unknown("the PG states are unknown");
    }
    let unclean: Vec<PgId> =
        f.pgs.iter().filter(|(_, pg)| !pg.is_clean() || pg.is("inconsistent")).map(|(id, _)| *id).collect();
    if !unclean.is_empty() {
        let are = words::is(unclean.len());
        return unknown(format!("{} {are} not clean, so its disk may still be needed", words::pgs(&unclean)));
    }
    let uses_it = |pg: &PgFacts| pg.up.contains(&osd) || pg.acting.contains(&osd);
    if f.pgs.values().any(uses_it) {
        return no("PGs are still mapped to it");
    }
    let down_at = f.osds.get(&osd).map_or(0, |o| o.down_at);
    if f.pgs.is_empty() || f.pgs.values().any(|pg| pg.reported_epoch < down_at) {
        return unknown("the PG states were reported before it went down");
    }
    let complete = |(id, pg): (&PgId, &PgFacts)| f.pool_of(*id).is_some_and(|p| pg.acting.len() >= p.size);
    if !f.pgs.iter().all(complete) {
        return unknown("some PGs do not have all their copies");
    }
    yes("every PG is clean, with all its copies on other OSDs")
}

/// Stopping an OSD for a while.
pub fn stop(f: &Facts, osd: OsdId) -> Safety {
    if !f.is_up(osd) {
        return yes("the cluster is not using it");
    }
    if f.unanswered.contains_key("pg dump") || f.unanswered.contains_key("osd dump") {
        return unknown("the PG states are unknown");
    }
    if f.flags.contains("nodown") || f.osds[&osd].state.contains("nodown") {
        return no("with the nodown flag set, it would still count as up and I/O to it would hang");
    }
    // The statistics may be older than the failure of another OSD, and the monitors may not have noticed it yet.
    let serves = |other: &OsdId| *other != osd && f.is_up(*other) && !f.is_dead(*other) && !f.is_hanging(*other);
    let (mut below_min_size, mut single, mut absent) = (Vec::new(), Vec::new(), SortedSet::new());
    for (id, pg) in &f.pgs {
        if pg.is_unknown() {
            return unknown(format!("the state of PG {id} is unknown"));
        }
        if !pg.acting.contains(&osd) {
            continue;
        }
        let Some(pool) = f.pool_of(*id) else { return unknown(format!("the pool of PG {id} is unknown")) };
        if pg.is("inconsistent") {
            return no(format!("PG {id} is inconsistent, and this OSD may have the only good copy"));
        }
        // An incomplete copy does not count, and the statistics do not say which copies of a degraded PG those are.
        if pg.degraded > 0 || pg.is("degraded") || pg.is("stale") || !pg.is("active") {
            return no(format!("PG {id} is {} and has no copy to spare", pg.state_text));
        }
        let left = pg.acting.iter().filter(|other| serves(other)).count();
        if left < pool.min_size {
            below_min_size.push(*id);
        } else if left < 2 {
            single.push(*id);
        } else {
            continue;
        }
        absent.extend(pg.acting.iter().copied().filter(|other| *other != osd && !serves(other)));
    }
    let because = match &absent.into_iter().collect::<Vec<_>>()[..] {
        [] => String::new(),
        osds => {
            format!(", because {} {} not answer either", words::osds(osds), if osds.len() == 1 { "does" } else { "do" })
        }
    };
    match (&below_min_size[..], &single[..]) {
        ([], []) => yes("every PG on it keeps enough complete copies to serve I/O"),
        ([], single) => no(format!(
            "{} would have a single copy left{because}, and new writes would be lost with that disk",
            words::pgs(single)
        )),
        (below, _) => no(format!("{} would drop below min_size{because}", words::pgs(below))),
    }
}

/// Two commands of one report may each be safe, but not both: after the first, an OSD is missing. Whoever reads the report may
/// carry out all of it.
pub(crate) fn one_at_a_time(f: &Facts, findings: &mut [Finding]) {
    let mut gone: SortedSet<OsdId> = SortedSet::new();
    for advice in findings.iter_mut().flat_map(|finding| &mut finding.advice).filter(|advice| advice.safe.is_yes()) {
        let Some((osd, verdict)) = advice.command.takes_away() else { continue };
        let others: Vec<OsdId> = gone.iter().copied().filter(|other| *other != osd).collect();
        if !others.is_empty() {
            let (mut without, mut data) = (f.clone(), 0);
            for other in &others {
                if let Some(other) = without.osds.get_mut(other) {
                    (other.up, other.weight) = (false, 0.0);
                    data += other.kb_used_data;
                }
            }
            // Their copies need space as well.
            if let Some(this) = without.osds.get_mut(&osd) {
                this.kb_used_data += data;
            }
            if !verdict(&without, osd).is_yes() {
                let others = words::osds(&others);
                advice.safe = no(format!("it is safe now, but not after the commands for {others}: ask again then"));
                continue;
            }
        }
        gone.insert(osd);
    }
}

/// Running `pg repair`: whether it cannot overwrite a good copy.
pub fn repair(f: &Facts, pg: PgId) -> Safety {
    if f.spirula {
        return yes("it overwrites only copies that checksums, digests or the PG log prove bad");
    }
    match f.inconsistent.get(&pg) {
        Some(all) if !all.is_empty() => {
            let proven = |e: &String| e.contains("read_error") || e.contains("missing") || e.contains("mismatch_info");
            let is_certain =
                |o: &BadObject| !o.is_undecided() && o.bad.iter().all(|copy| copy.errors.iter().any(proven));
            match all.iter().find(|o| !is_certain(o)) {
                None => yes("every bad copy is proven bad, and another copy has no errors"),
                Some(o) => unknown(format!("nothing shows which copy of {} is good", o.name)),
            }
        }
        _ => unknown("the scrub results are not available"),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::command::Command;
    use crate::facts::Hang;
    use crate::finding::{Advice, Severity};
    use crate::testing::Lab;

    #[test]
    fn copies_that_must_stay_on_a_host_need_space_there() {
        let out =
            |hosts, used| out(&Lab { hosts, osds_per_host: 2, used, domain: "host", ..Lab::default() }.facts(), 0);
        assert_matches!(&out(3, 50), Safety::No(why) if why.contains("must stay on the same host"),
            "{:?}",
            out(3, 50));
        assert!(out(3, 40).is_yes(), "{:?}", out(3, 40));
        assert!(out(6, 50).is_yes(), "other hosts can take them: {:?}", out(6, 50));
    }

    #[test]
    fn an_osd_is_needed_while_another_does_not_answer() {
        let mut f = Lab::default().facts();
        assert!(stop(&f, 0).is_yes());
        f.processes = [("osd.1".to_owned(), true)].into();
        f.hanging = [("osd.1".to_owned(), Hang::Silent)].into();
        assert_eq!(stop(&f, 0).why(), "PG 1.0 would drop below min_size, because osd.1 does not answer either");
        let dead = Lab { down: vec![2], ..Lab::default() }.facts();
        assert!(!stop(&dead, 0).is_yes(), "the PG has not reported yet that osd.2 is down");
    }

    #[test]
    fn the_last_but_one_copy_is_needed_even_if_one_is_enough_for_clients() {
        let mut f = Lab { pgs: vec![vec![0, 1]], ..Lab::default() }.facts();
        let pool = f.pools.get_mut(&1).expect("the pool");
        (pool.size, pool.min_size) = (2, 1);
        assert!(stop(&f, 0).why().contains("would have a single copy"), "{:?}", stop(&f, 0));
    }

    #[test]
    fn of_two_commands_only_the_first_is_safe_if_both_are_not() {
        let of = |osd, f: &Facts| Finding {
            advice: vec![Advice::new(Command::stop_osd(f, osd), "stops it", stop(f, osd))],
            ..Finding::new("disk-slow", Severity::Warning, "")
        };
        let verdicts = |f: &Facts| {
            let mut findings = [of(0, f), of(1, f)];
            one_at_a_time(f, &mut findings);
            findings.map(|finding| finding.advice[0].safe.is_yes())
        };
        assert_eq!(verdicts(&Lab::default().facts()), [true, false]);
        assert_eq!(verdicts(&Lab { pgs: vec![vec![0, 2, 3]], ..Lab::default() }.facts()), [true, true]);
    }
}
