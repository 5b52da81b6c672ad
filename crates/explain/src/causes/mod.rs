//! The causes, one file each: a cause reads the facts and adds its findings.

mod all_out;
mod app;
mod below_min_size;
mod clients;
mod clock;
mod device_rule;
mod disk_shared;
mod down;
mod flags;
mod flapping;
mod full;
mod incomplete;
mod inconsistent;
mod mons;
mod moving;
mod network;
mod no_place;
mod no_redundancy;
mod not_answering;
mod osd_down;
mod other;
mod outdated_monitors;
mod peering;
mod pg_limit;
mod repairs;
mod rule_size;
mod slow;
mod slow_disk;
mod snaptrim_error;
mod spillover;
mod stale;
mod uneven_weights;
mod unfound;
mod unscrubbed;
mod upmap;

use types::{OsdId, PgId, PoolId};

use crate::command::{Act, Command};
use crate::facts::{Facts, Hang, OsdFacts};
use crate::finding::{Advice, Finding, Safety, Text};
use crate::safety;
use crate::words;

type Cause = fn(&Facts, &mut Vec<Finding>);

/// In the order in which equally bad findings are printed. `osd_down` and `other` consider what those before them have found.
const CAUSES: &[Cause] = &[
    mons::find,
    outdated_monitors::find,
    unfound::find,
    inconsistent::find,
    snaptrim_error::find,
    stale::find,
    down::find,
    incomplete::find,
    rule_size::find,
    device_rule::find,
    all_out::find,
    uneven_weights::find,
    below_min_size::find,
    no_place::find,
    pg_limit::find,
    peering::find,
    not_answering::find,
    disk_shared::find,
    full::find,
    flags::find,
    slow::find,
    slow_disk::find,
    network::find,
    flapping::find,
    repairs::find,
    spillover::find,
    upmap::find,
    moving::find,
    no_redundancy::find,
    unscrubbed::find,
    clients::find,
    clock::find,
    osd_down::find,
    app::find,
    other::find,
];

/// The risk of commands that copy data between OSDs.
const RECOVERY_TRAFFIC: &str = "recovery traffic";

pub fn all(f: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    CAUSES.iter().for_each(|cause| cause(f, &mut found));
    found
}

/// Makes one finding about PGs that need these OSDs.
type Join = fn(&Facts, Vec<OsdId>, Vec<PgId>) -> Finding;

const JOINED: [(&str, Join); 3] =
    [("stale", stale::finding), ("down", down::finding), ("below-min-size", below_min_size::joined)];

/// When several OSDs are down, each set of them that a PG needs has a finding, and each pool. That is right for a question
/// about that PG or pool, but for the whole cluster it would be one trouble told many times.
pub fn join(f: &Facts, found: &mut Vec<Finding>) {
    for (cause, join) in JOINED {
        let needs_osds = |x: &Finding| x.cause == cause && x.osds.iter().any(|osd| !f.is_up(*osd));
        let Some(at) = found.iter().position(needs_osds).filter(|_| found.iter().filter(|x| needs_osds(x)).count() > 1)
        else {
            continue;
        };
        let (mut osds, mut pgs) = (Vec::new(), Vec::new());
        for x in found.extract_if(.., |x| needs_osds(x)) {
            osds.extend(x.osds);
            pgs.extend(x.pgs);
        }
        osds.sort_unstable();
        osds.dedup();
        pgs.sort_unstable();
        found.insert(at, join(f, osds, pgs));
    }
}

/// `osd.3 has been down for 8 s (process not running, marked out)`.
fn downtime(f: &Facts, osd: OsdId) -> String {
    let Some(facts) = f.osds.get(&osd) else { return format!("osd.{osd} is not in the OSD map") };
    let down = match facts.down_stamp {
        Some(at) => format!("has been down for {}", words::duration(f.since(at))),
        None => "is down".to_owned(),
    };
    let name = format!("osd.{osd}");
    let process = f.processes.get(&name).map(|runs| match (runs, f.hanging.get(&name)) {
        (_, Some(Hang::Suspended(_))) => "process suspended",
        (_, Some(Hang::Silent)) => "process does not answer",
        (true, None) => "process still running",
        (false, None) => "process not running",
    });
    let notes: Vec<&str> = process.into_iter().chain((facts.weight == 0.0).then_some("marked out")).collect();
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join(", ")) };
    let why = match f.store_error(osd) {
        Some(why) => format!(", because its store failed: {why}"),
        None if f.has_hanging_disk(osd) => ", because its disk does not answer".to_owned(),
        None => String::new(),
    };
    let error = f.last_error(osd).map(|why| format!("; its log ends with an error: {why}")).unwrap_or_default();
    format!("osd.{osd} {down}{notes}{why}{error}")
}

/// Advises to mark an OSD out, unless it is known to be out already.
fn mark_out(f: &Facts, osd: OsdId, does: impl Into<Text>) -> Option<Advice> {
    (f.is_in(osd) || f.unanswered.contains_key("osd dump"))
        .then(|| Advice::new(Command::out(osd), does, safety::out(f, osd)).with_risk(RECOVERY_TRAFFIC))
}

/// Moves commands that start an OSD that has failed behind others that are safe: it will probably fail again.
fn failed_stores_last(f: &Facts, advice: &mut [Advice]) {
    let has_failed = |a: &Advice| match &a.command.act {
        Act::Start(name) => {
            let osd = name.strip_prefix("osd.").and_then(|id| id.parse().ok());
            osd.is_some_and(|osd| f.store_error(osd).or(f.last_error(osd)).is_some())
        }
        _ => false,
    };
    if advice.iter().any(has_failed) {
        advice.sort_by_key(|a| match &a.safe {
            _ if has_failed(a) => 1,
            Safety::Yes(_) => 0,
            _ => 2,
        });
    }
}

/// The outdated states that the statistics show for PGs that are mapped to no OSD.
fn outdated_states(f: &Facts, pgs: &[PgId]) -> Vec<String> {
    let mut states: Vec<&str> = pgs.iter().filter_map(|id| f.pgs[id].last_state.as_deref()).collect();
    states.sort_unstable();
    states.dedup();
    let explained = |state| format!("the statistics still say {state}, because no OSD is left to update them");
    states.into_iter().map(explained).collect()
}

/// How to bring OSDs back, one command each; `then` says what happens next.
fn start_osds(f: &Facts, osds: &[OsdId], then: &str) -> Vec<Advice> {
    let name = |osd: &OsdId| format!("osd.{osd}");
    let is_dead = |daemon: &str| f.processes.get(daemon) == Some(&false);
    let mut local = f.processes.keys().filter(|daemon| daemon.starts_with("osd."));
    let may_start = |osd: &OsdId| is_dead(&name(osd)) && f.last_error(*osd).is_none();
    if osds.len() > 1 && osds.iter().all(may_start) && local.all(|daemon| is_dead(daemon)) {
        let does = "starts all daemons that are not running";
        return vec![Advice::new(Command::start_all(f), does, safety::start_osd())];
    }
    let start = |osd: &OsdId| match f.processes.get(&format!("osd.{osd}")) {
        Some(true) if f.flags.contains("noup") => Advice::new(
            Command::unset("noup"),
            format!("lets osd.{osd} rejoin: it is running, and only the noup flag keeps it out"),
            safety::start_osd(),
        ),
        Some(true) if f.osds.get(osd).is_some_and(|o| o.state.contains("noup")) => Advice::new(
            Command::allow_up(*osd),
            format!("lets osd.{osd} rejoin: it is running, and only its own noup flag keeps it out"),
            safety::start_osd(),
        ),
        _ if f.has_hanging_disk(*osd) => Advice::new(
            Command::manual("dmesg -T | tail -50"),
            format!(
                "on {}, may show why the disk of osd.{osd} hangs; if the OSD still runs, it returns when the disk answers",
                f.host_of(*osd)
            ),
            Safety::Yes("it only reads".into()),
        ),
        _ if f.hanging.contains_key(&name(osd)) => {
            not_answering::wake(&name(osd), f.hanging[&name(osd)], safety::stop(f, *osd))
        }
        Some(true) => Advice::new(
            Command::restart_osd(f, *osd),
            format!(
                "restarts osd.{osd}, which is running although the monitors see it as down (first see {})",
                f.log_of(&name(osd))
            ),
            safety::stop(f, *osd),
        ),
        _ if f.ran_out_of_space(*osd) => Advice::new(
            Command::start_osd(f, *osd),
            format!(
                "starts osd.{osd}, after you have made room on its disk, or marked it out so that it gets no further PGs; {then}"
            ),
            safety::start_osd(),
        ),
        _ if f.store_error(*osd).is_some() => Advice::new(
            Command::start_osd(f, *osd),
            format!("starts osd.{osd}, after you have checked or replaced its disk; {then}"),
            safety::start_osd(),
        ),
        _ if f.last_error(*osd).is_some() => Advice::new(
            Command::start_osd(f, *osd),
            format!("starts osd.{osd}, after you have dealt with the error in its log; {then}"),
            safety::start_osd(),
        ),
        _ => Advice::new(Command::start_osd(f, *osd), format!("starts osd.{osd}; {then}"), safety::start_osd()),
    };
    let mut all: Vec<Advice> = osds.iter().take(6).map(start).collect();
    all.dedup_by(|a, b| a.command == b.command);
    all
}

/// Switching a pool to another rule that can place all its copies.
fn other_rule(f: &Facts, id: PoolId) -> Option<Advice> {
    let pool = f.pools.get(&id)?;
    let has_domains = |rule: i64| f.crush.domains(rule, &safety::usable(f)).is_some_and(|found| found >= pool.size);
    let fits = |(rule, _): &(&i64, &_)| f.crush.takes_size(**rule, pool.size) && has_domains(**rule);
    let (rule, found) = f.crush.rules.iter().find(fits)?;
    let does =
        format!("switches the pool to CRUSH rule {}, which can place all copies, and moves its data", found.name);
    let command = Command::pool_set(&pool.name, "crush_rule", &found.name);
    let risk = "the data ends up on other disks than intended";
    Some(Advice::new(command, does, safety::change_rule(f, id, *rule)).with_risk(risk))
}

/// The OSDs that a pool's rule may use and that are down; all that are down if the rule is too complex.
fn down_osds_of(f: &Facts, pool: PoolId) -> Vec<OsdId> {
    let devices = f.pools.get(&pool).and_then(|p| f.crush.devices(p.rule));
    let is_used = |osd: &OsdId| devices.as_ref().is_none_or(|d| d.contains(osd));
    f.osds.iter().filter(|(_, o)| !o.up).map(|(id, _)| *id).filter(is_used).collect()
}

/// In how many seconds the last of these OSDs is marked out automatically; `None` if not all are.
fn marked_out_in(f: &Facts, osds: &[OsdId]) -> Option<u64> {
    let interval = f.down_out_interval.filter(|secs| *secs > 0)?;
    if f.flags.contains("noout") {
        return None;
    }
    let is_up = |osd| f.is_up(osd) && !f.is_dead(osd);
    let may_be = |(id, o): &(&OsdId, &OsdFacts)| {
        o.weight > 0.0 && !o.up && !o.state.contains("noout") && !f.crush.rack_is_down(**id, &is_up)
    };
    let mut next: Vec<(u64, OsdId)> =
        f.osds.iter().filter(may_be).filter_map(|(id, o)| Some((o.down_stamp?, *id))).collect();
    next.sort_unstable();
    // The monitors go on as long as enough are in (`mon_osd_min_in_ratio`).
    let (all, in_) = (f.osds.len(), f.osds.values().filter(|o| o.weight > 0.0).count());
    let are_enough = |out: &usize| (in_ - out) as f64 / all as f64 >= f.min_in_ratio.unwrap_or(0.75);
    next.truncate((0..next.len()).take_while(are_enough).count());
    let left = |osd: &OsdId| {
        let (since, _) = next.iter().find(|(_, id)| id == osd)?;
        Some(interval.saturating_sub(f.since(*since)))
    };
    let wait: Option<Vec<u64>> = osds.iter().filter(|osd| f.is_in(**osd) && !f.is_up(**osd)).map(left).collect();
    wait?.into_iter().max()
}

/// For objects that may have no other copies than damaged ones.
fn salvage(id: PgId) -> Advice {
    let does = "reads all damaged copies block by block, and restores each object whose blocks can all be read somewhere; \
                `ceph log last` then lists the blocks that cannot, and the command that keeps the rest";
    Advice::new(Command::salvage(id), does, Safety::Yes("it gives up nothing without --yes-i-really-mean-it".into()))
}

/// The pools of these PGs, each once.
fn pools_of(pgs: &[PgId]) -> Vec<PoolId> {
    let mut pools: Vec<PoolId> = pgs.iter().map(|pg| pg.pool).collect();
    pools.dedup();
    pools
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    #[test]
    fn osds_are_marked_out_until_too_few_are_in() {
        let wait = |hosts, osds_per_host, down: &[OsdId]| {
            let lab = Lab { hosts, osds_per_host, down: down.to_vec(), ..Lab::default() };
            marked_out_in(&lab.facts(), down)
        };
        assert_eq!(wait(1, 3, &[1]), Some(540));
        assert_eq!(wait(1, 3, &[1, 2]), None, "after the first, only two of three are in");
        assert_eq!(wait(1, 4, &[1, 2]), Some(540));
        assert_eq!(wait(1, 4, &[0, 1, 2, 3]), None, "they have failed together");
    }
}
