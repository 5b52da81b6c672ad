//! PGs that copy data (recovery, backfill, remapped): how long it takes, and what holds it up.

use types::{OsdId, PgId};

use super::pools_of;
use crate::command::Command;
use crate::facts::{Facts, PgFacts};
use crate::finding::{Advice, Finding, Severity, Waiting, codes};
use crate::safety;
use crate::words;

/// States of PGs that copy data or wait to do so.
const STATES: &[&str] = &[
    "recovering",
    "recovery_wait",
    "recovery_toofull",
    "backfilling",
    "backfill_wait",
    "backfill_toofull",
    "forced_recovery",
    "forced_backfill",
    "remapped",
];

fn is_moving(pg: &PgFacts) -> bool {
    let has_work = pg.degraded + pg.misplaced > 0;
    // It stays where it is, because CRUSH finds too few OSDs elsewhere.
    let is_settled = pg.is("clean") && pg.is("remapped");
    !is_settled
        && !pg.is("stale")
        && !pg.is_unknown()
        && STATES.iter().any(|s| pg.is(s))
        && (has_work || pg.is("remapped"))
}

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let pgs: Vec<(PgId, &PgFacts)> = f.pgs.iter().filter(|(_, pg)| is_moving(pg)).map(|(id, pg)| (*id, pg)).collect();
    if !pgs.is_empty() {
        found.push(finding(f, &pgs));
    }
}

fn finding(f: &Facts, pgs: &[(PgId, &PgFacts)]) -> Finding {
    let ids: Vec<PgId> = pgs.iter().map(|(id, _)| *id).collect();
    let degraded: u64 = pgs.iter().map(|(_, pg)| pg.degraded).sum();
    let misplaced: u64 = pgs.iter().map(|(_, pg)| pg.misplaced).sum();
    let in_state = |name: &str| pgs.iter().filter(|(_, pg)| pg.is(name)).count();
    let too_full = in_state("backfill_toofull") + in_state("recovery_toofull");
    let flags = ["norecover", "nobackfill", "norebalance", "pause"];
    let flags: Vec<&str> = flags.into_iter().filter(|flag| f.flags.contains(*flag)).collect();

    let activity = match (degraded, misplaced) {
        (0, 0) => "about to move data".to_owned(),
        (0, m) => format!("rebalancing: {} to go", words::count(m, "misplaced object")),
        (d, 0) => format!("recovering: {} to go", words::count(d, "object copy")),
        (d, m) => {
            format!("recovering: {} and {} to go", words::count(d, "object copy"), words::count(m, "misplaced object"))
        }
    };
    let obstacle = match (&flags[..], too_full) {
        ([], 0) => String::new(),
        ([], n) => format!("; {} blocked because {} too full", words::count(n as u64, "PG"), full_osds(f)),
        (flags, _) => {
            format!("; suspended by the {} flag{}", flags.join(" and "), if flags.len() == 1 { "" } else { "s" })
        }
    };
    let states = STATES.iter().map(|s| (in_state(s), *s)).filter(|(n, s)| *n > 0 && *s != "remapped");
    let mut evidence: Vec<String> = states.map(|(n, s)| format!("{n} {s}")).collect();
    if f.recovering_objects_per_sec > 0 {
        let (objects, bytes) = (f.recovering_objects_per_sec, words::bytes(f.recovering_bytes_per_sec));
        evidence.push(format!("{} and {bytes} per second", words::count(objects, "object")));
    }
    let severity = if degraded > 0 { Severity::Warning } else { Severity::Note };
    let sentence = format!("{} {} {activity}{obstacle}.", words::pgs(&ids), words::is(ids.len()));
    let resume = |flag: &&str| {
        Advice::new(Command::unset(flag), "clears the flag; the PGs copy data again", safety::only_adds_copies())
            .with_risk("recovery competes with clients for disk time")
    };
    let mut finding = Finding {
        evidence,
        data: match degraded {
            0 => "intact: every object has all its copies, though not all in their final place".into(),
            _ => "intact, but some objects have fewer copies than intended".into(),
        },
        waiting: waiting(f, degraded + misplaced, &flags, too_full),
        advice: flags.iter().filter(|flag| **flag != "pause").map(resume).collect(),
        osds: pgs.iter().flat_map(|(_, pg)| pg.up.iter().chain(&pg.acting).copied()).collect(),
        pools: pools_of(&ids),
        health: codes(&["PG_DEGRADED", "OBJECT_MISPLACED", "PG_BACKFILL_FULL", "PG_RECOVERY_FULL"]),
        pgs: ids,
        ..Finding::new("moving", severity, sentence)
    };
    if in_state("recovery_toofull") > 0 {
        finding.io =
            "in PGs that are recovery_toofull, operations on objects that a full OSD lacks may be blocked".into();
    }
    finding
}

/// `osd.1 is`, for a sentence about what is too full.
fn full_osds(f: &Facts) -> String {
    let full = f.osds.iter().filter(|(_, o)| o.state.contains("backfillfull") || o.state.contains("full"));
    let full: Vec<OsdId> = full.map(|(id, _)| *id).collect();
    match full.is_empty() {
        true => "an OSD is".to_owned(),
        false => format!("{} {}", words::osds(&full), words::is(full.len())),
    }
}

fn waiting(f: &Facts, left: u64, flags: &[&str], too_full: usize) -> Waiting {
    if !flags.is_empty() {
        return Waiting::no("will not help while the flag is set");
    }
    match f.recovering_objects_per_sec {
        0 if too_full > 0 => Waiting::no("will not help until there is free space"),
        _ if too_full > 0 => Waiting::no("helps the blocked PGs only if space becomes free; the others continue"),
        0 => Waiting::yes(None, "will help; there is no estimate yet: ask again in a few seconds"),
        rate => {
            let secs = left.div_ceil(rate);
            let text = format!(
                "will help: about {} for {} at {rate} per second",
                words::duration(secs),
                words::count(left, "object copy")
            );
            Waiting::yes(Some(secs), text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    #[test]
    fn a_full_osd_blocks_io_in_a_recovery_but_not_in_a_backfill() {
        let mut f = Lab::default().facts();
        let mut said = |state: &str, rate| {
            let pg = PgFacts { acting: vec![0, 1, 2], degraded: 5, ..PgFacts::in_state(state.to_owned()) };
            f.recovering_objects_per_sec = rate;
            finding(&f, &[(PgId::new(1, 0), &pg)])
        };
        let (recovery, backfill) = ("active+recovery_toofull+degraded", "active+backfill_toofull+degraded");
        assert!(said(recovery, 0).io.ends_with("may be blocked"));
        assert_eq!(said(backfill, 0).io, "not affected");
        assert_eq!(said(recovery, 0).waiting.text, "will not help until there is free space");
        assert!(said(recovery, 9).waiting.text.starts_with("helps the blocked PGs only if"));
    }
}
