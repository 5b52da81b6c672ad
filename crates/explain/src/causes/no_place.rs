//! PGs with fewer copies than intended, because CRUSH finds no OSD for the others.

use types::{OsdId, PgId, PoolId};

use super::{RECOVERY_TRAFFIC, down_osds_of, downtime, other_rule, start_osds};
use crate::command::Command;
use crate::facts::{Facts, PgFacts, PoolFacts};
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::place::quoted;
use crate::safety;
use crate::words;

/// Whether nothing else keeps the pool from having enough copies: no OSD that it could use is down.
pub(super) fn is_alone(f: &Facts, id: PoolId) -> bool {
    let domains = f.pools.get(&id).and_then(|pool| f.crush.domains(pool.rule, &|osd| f.is_in(osd)));
    let has_place = |pool: &PoolFacts| domains.is_none_or(|domains| !(1..pool.size).contains(&domains));
    down_osds_of(f, id).is_empty() && !f.pools.get(&id).is_none_or(has_place)
}

/// Whether the map gives a PG fewer OSDs than its pool has copies.
pub(super) fn lacks_osds(pool: &PoolFacts, pg: &PgFacts) -> bool {
    pg.up.len() < pool.size && (pg.is("undersized") || pg.is("remapped"))
}

/// Adds what such PGs mean for clients and for the cluster's health.
pub(super) fn with_effect(finding: Finding, pool: &PoolFacts, is_available: bool) -> Finding {
    Finding {
        io: match is_available {
            true => "not affected".into(),
            false => format!("blocked: min_size requires {}", words::count(pool.min_size as u64, "copy")).into(),
        },
        health: match is_available {
            true => codes(&["PG_DEGRADED", "OBJECT_MISPLACED"]),
            false => codes(&["PG_AVAILABILITY", "PG_DEGRADED", "OBJECT_MISPLACED"]),
        },
        ..finding
    }
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    for (id, pool) in &f.pools {
        let pgs: Vec<PgId> = f.pgs_of(*id).filter(|(_, pg)| lacks_osds(pool, pg)).map(|(id, _)| *id).collect();
        // An OSD that is down but still in keeps its place: that is another cause.
        let Some(domains) = f.crush.domains(pool.rule, &|osd| f.is_in(osd)) else { continue };
        let is_explained =
            found.iter().any(|other| ["device-rule", "all-out"].contains(&other.cause) && other.pools.contains(id));
        if !pgs.is_empty() && (1..pool.size).contains(&domains) && !is_explained {
            found.extend(finding(f, *id, pgs, domains));
        }
    }
}

fn finding(f: &Facts, id: PoolId, pgs: Vec<PgId>, domains: usize) -> Option<Finding> {
    let pool = &f.pools[&id];
    let rule = f.crush.rules.get(&pool.rule)?;
    let (root, domain) = rule.shape.as_ref()?;
    let devices = f.crush.devices(pool.rule).unwrap_or_default();
    let out = f.osds.iter().filter(|(osd, o)| o.up && o.weight == 0.0 && devices.contains(osd));
    let out: Vec<OsdId> = out.map(|(osd, _)| *osd).collect();
    let down = down_osds_of(f, id);
    let found = words::count(domains as u64, if domain == "osd" { "OSD" } else { domain });
    let sentence = format!(
        "{} of pool {} cannot have {}: rule {} finds only {found} under {root}.",
        words::pgs(&pgs),
        pool.name,
        words::count(pool.size as u64, "copy"),
        rule.name
    );
    let evidence = out.iter().map(|osd| format!("osd.{osd} is up but marked out"));
    let is_available = pgs.iter().all(|id| f.pgs[id].is("active"));
    let severity = if is_available || !is_alone(f, id) { Severity::Warning } else { Severity::IoBlocked };
    let is_empty = pgs.iter().all(|id| f.pgs[id].objects == 0);
    Some(Finding {
        evidence: evidence.chain(down.iter().map(|osd| downtime(f, *osd))).collect(),
        data: match pgs.iter().all(|id| f.pgs[id].acting.len() >= pool.size) {
            _ if is_empty => "none yet in these PGs".into(),
            true => "intact: OSDs that are out still have and serve their copies".into(),
            false => "intact, with fewer copies than intended".into(),
        },
        waiting: Waiting::no(match domain.as_str() {
            "osd" => "will not help: there is no OSD for the missing copies".to_owned(),
            domain => format!("will not help: the missing copies need an OSD on another {domain}"),
        }),
        advice: advice(f, id, domain, domains, &out, &down),
        osds: out.into_iter().chain(down).collect(),
        pools: vec![id],
        pgs,
        ..with_effect(Finding::new("no-place", severity, sentence), pool, is_available)
    })
}

fn advice(f: &Facts, id: PoolId, domain: &str, domains: usize, out: &[OsdId], down: &[OsdId]) -> Vec<Advice> {
    let pool = &f.pools[&id];
    let mark_in = |osd: &OsdId| {
        Advice::new(Command::osd_in(*osd), format!("lets osd.{osd} take copies again"), safety::only_adds_copies())
            .with_risk(RECOVERY_TRAFFIC)
    };
    let mut all: Vec<Advice> = out.iter().map(mark_in).collect();
    all.extend(start_osds(f, down, "if the monitors marked it out, they mark it in again, and it takes copies"));
    if domain == "osd" {
        let does = "adds an OSD, which takes copies automatically";
        all.push(Advice::new(Command::add_osd(f), does, safety::only_adds_copies()).with_risk(RECOVERY_TRAFFIC));
    } else if out.is_empty() && down.is_empty() {
        all.extend(other_rule(f, id).or_else(|| rule_for_osds(f, id)));
    }
    if domains >= 2 && out.is_empty() && down.is_empty() {
        let does = format!("settles for {domains} copies: the warning clears, and nothing is copied");
        all.push(
            Advice::new(
                Command::pool_set(&pool.name, "size", &domains.to_string()),
                does,
                fewer_copies(f, id, domains),
            )
            .with_risk("the pool survives one failure fewer than intended"),
        );
    }
    all
}

/// A new rule that lets several copies be on one host, if there are enough OSDs for them.
fn rule_for_osds(f: &Facts, id: PoolId) -> Option<Advice> {
    let pool = f.pools.get(&id)?;
    let (root, _) = f.crush.rules.get(&pool.rule)?.shape.as_ref()?;
    let (root, class) = root.split_once('~').unwrap_or((root, ""));
    let usable = f.crush.devices(pool.rule)?.into_iter().filter(|osd| safety::usable(f)(*osd)).count();
    if usable < pool.size {
        return None;
    }
    let name = "copies-on-any-osd";
    let text = format!(
        "{} && ceph osd pool set {} crush_rule {name}",
        format!("ceph osd crush rule create-replicated {name} {} osd {class}", quoted(root)).trim_end(),
        quoted(&pool.name)
    );
    let safe = Safety::Yes("each copy is still on a disk of its own".into());
    let does = "makes a rule for which different OSDs are enough, and lets the pool use it";
    Some(
        Advice::new(Command::manual(text), does, safe)
            .with_risk("a host that fails can take several copies with it; use it if you have no other host"),
    )
}

/// Lowering a pool's size: never safe, but there are worse reasons than one.
fn fewer_copies(f: &Facts, id: PoolId, size: usize) -> Safety {
    let Some(pool) = f.pools.get(&id) else { return Safety::Unknown("the pool is unknown".into()) };
    if pool.min_size < 2 {
        return Safety::No("the pool may already serve I/O with a single copy (min_size 1)".into());
    }
    if f.pgs_of(id).any(|(_, pg)| pg.acting.len() != size) {
        return Safety::No("some PGs have a different number of copies now".into());
    }
    Safety::No("all data has one copy fewer until you change it back".into())
}
