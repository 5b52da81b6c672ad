//! PGs for which CRUSH gives up although there are enough failure domains. It draws them by weight and has a limited
//! number of tries for each copy, so it may never draw a light one.

use types::{OsdId, PgId, PoolId};

use super::no_place::{lacks_osds, with_effect};
use super::{RECOVERY_TRAFFIC, down_osds_of};
use crate::command::Command;
use crate::facts::{Facts, PgFacts};
use crate::finding::{Advice, Finding, Safety, Severity, Waiting};
use crate::safety;
use crate::words;

/// If CRUSH gives up more rarely than this, a PG with too few OSDs more likely has outdated statistics.
const PLAUSIBLE_FAILURE_RATE: f64 = 1e-6;
/// The suggested number of tries makes it this rare.
const WANTED_FAILURE_RATE: f64 = 1e-9;
/// Spirula's monitors refuse a CRUSH map with more tries.
const TRIES_MAX: u64 = 10_000;

/// How likely CRUSH is to place the last copy of a pool's PG, once the heaviest failure domains have the others.
struct Odds {
    heaviest: Vec<String>,
    /// The share of the weight that remains: the chance of one try.
    rest: f64,
    tries: u32,
}

impl Odds {
    /// `None` if there are too few failure domains, or if the rule is too complex.
    fn of(f: &Facts, id: PoolId) -> Option<Self> {
        let pool = f.pools.get(&id)?;
        let override_weight = |osd: OsdId| f.osds.get(&osd).map_or(0.0, |osd| osd.weight);
        let mut heaviest = f.crush.shares(pool.rule, &override_weight)?;
        let others = heaviest.split_off(pool.size.checked_sub(1)?.min(heaviest.len()));
        let rest: f64 = others.iter().map(|(_, share)| share).sum();
        let heaviest = heaviest.into_iter().map(|(name, _)| name).collect();
        (rest > 0.0).then_some(Self { heaviest, rest, tries: f.crush.tries(pool.rule)? })
    }

    fn failure_rate(&self) -> f64 {
        (1.0 - self.rest).powf(self.tries.into())
    }

    fn tries_needed(&self) -> u64 {
        ((WANTED_FAILURE_RATE.ln() / (1.0 - self.rest).ln()).ceil() as u64).next_multiple_of(100)
    }
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    for (id, pool) in &f.pools {
        let is_short = |(id, pg): &(&PgId, &PgFacts)| lacks_osds(pool, pg) && !f.upmaps.contains_key(id);
        let pgs: Vec<PgId> = f.pgs_of(*id).filter(is_short).map(|(id, _)| *id).collect();
        // An OSD that is down but still in keeps its place: that is another cause.
        if pgs.is_empty() || down_osds_of(f, *id).into_iter().any(|osd| f.is_in(osd)) {
            continue;
        }
        if let Some(odds) = Odds::of(f, *id).filter(|odds| odds.failure_rate() >= PLAUSIBLE_FAILURE_RATE) {
            found.push(finding(f, *id, pgs, &odds));
        }
    }
}

fn finding(f: &Facts, id: PoolId, pgs: Vec<PgId>, odds: &Odds) -> Finding {
    let pool = &f.pools[&id];
    let sentence = format!(
        "CRUSH finds fewer than {} for {} of pool {}: the weights are so uneven that it gives up after {} tries.",
        words::count(pool.size as u64, "OSD"),
        words::pgs(&pgs),
        pool.name,
        odds.tries
    );
    let rest = words::percent(odds.rest);
    let evidence = match &odds.heaviest[..] {
        [] => format!("only {rest} of the weight is on OSDs that are in"),
        heaviest => format!(
            "once {} {} a copy, only {rest} of the weight is left for the last one",
            words::list(heaviest),
            words::has(heaviest.len())
        ),
    };
    let is_available = pgs.iter().all(|id| f.pgs[id].is("active"));
    let severity = if is_available { Severity::Warning } else { Severity::IoBlocked };
    Finding {
        evidence: vec![evidence],
        data: match pgs.iter().all(|id| f.pgs[id].acting.len() >= pool.size) {
            true => "intact: the OSDs that had the copies before keep and serve them".into(),
            false => "intact, with fewer copies than intended".into(),
        },
        waiting: Waiting::no("will not help: CRUSH has the same result until its map changes"),
        advice: advice(odds),
        pools: vec![id],
        pgs,
        ..with_effect(Finding::new("uneven-weights", severity, sentence), pool, is_available)
    }
}

fn advice(odds: &Odds) -> Vec<Advice> {
    let more_tries = Some(odds.tries_needed()).filter(|tries| *tries <= TRIES_MAX).map(|tries| {
        let command = Command::manual(format!(
            "ceph osd getcrushmap -o crush.old && crushtool -i crush.old --set-choose-total-tries {tries} -o crush.new \
             && ceph osd setcrushmap -i crush.new"
        ));
        let safe = Safety::Yes("no copy is removed until its replacement is complete".into());
        let does = format!("lets CRUSH try {tries} times (crushtool is in Ceph's package ceph-base)");
        Advice::new(command, does, safe).with_risk(RECOVERY_TRAFFIC)
    });
    let does = "shows the weights; even them out by adding OSDs, or with `ceph osd crush reweight`";
    more_tries
        .into_iter()
        .chain([Advice::new(Command::manual("ceph osd df tree"), does, safety::read_only())])
        .collect()
}
