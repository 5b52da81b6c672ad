//! Compares the members' copies of an object and reports the result as Ceph does (Ceph: `be_select_auth_object`,
//! `be_compare_scrub_objects`). Which copies are good is decided in [`verdict`](super::verdict).

use std::cmp::Reverse;

use sorted::{SortedMap, SortedSet};
use types::scrub_result::{object_error as oe, shard_error as se};
use types::{EVersion, HObject, InconsistentObject, OsdId, PgId, PgShard, ScrubMap, ScrubShard};

use super::candidate::Candidate;
use super::differences::Differences;
use super::verdict::{Logged, Verdict, judge};

/// An inconsistent object.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    pub soid: HObject,
    pub report: InconsistentObject,
    /// The number of errors that any scrub finds, and of those that only a deep scrub finds.
    pub shallow: u32,
    pub deep: u32,
    /// The number of members without a copy.
    pub missing: usize,
    /// The number of bad copies, including missing ones.
    pub bad: usize,
    pub verdict: Verdict,
    /// The PG's last write when the members read their copies.
    pub last_update: EVersion,
    /// Messages for the cluster log.
    pub messages: Vec<String>,
}

impl Finding {
    /// The members whose copies are bad, but would be sent without an error.
    pub fn wrong_copies(&self) -> impl Iterator<Item = OsdId> {
        let bad = if let Verdict::Replace { bad, .. } = &self.verdict { &bad[..] } else { &[] };
        let readable = self.report.shards.iter().filter(|(_, s)| s.errors & (se::READ_ERROR | se::MISSING) == 0);
        readable.map(|(at, _)| at.osd).filter(|osd| bad.contains(osd))
    }
}

/// The result of comparing the copies of one object.
#[derive(Debug)]
pub(crate) struct Compared {
    /// The member with the authoritative copy. Snapsets are checked with these copies.
    pub auth: Option<OsdId>,
    pub finding: Option<Finding>,
}

/// What the comparison needs to know of the PG.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PgFacts {
    pub pgid: PgId,
    pub primary: OsdId,
    pub max_object_size: u64,
    /// The PG's last write when the members read their copies.
    pub last_update: EVersion,
}

/// Compares the members' copies of an object.
pub(crate) fn compare(pg: PgFacts, soid: &HObject, maps: &SortedMap<OsdId, ScrubMap>, logged: Logged) -> Compared {
    let copies: Vec<Candidate> =
        maps.iter().filter_map(|(osd, m)| Some(Candidate::new(*osd, soid, m.objects.get(soid)?))).collect();
    let absent: Vec<OsdId> = maps.iter().filter(|(_, m)| !m.objects.contains_key(soid)).map(|(o, _)| *o).collect();
    let (verdict, good) = judge(&copies, &absent, logged, pg.last_update);
    // Like Ceph, report the primary's copy as authoritative if it is one of the good ones.
    let auth = good.iter().find(|o| **o == pg.primary).or(good.first()).copied();
    let auth = auth.or_else(|| cephs_choice(pg.primary, &copies));
    let auth = auth.and_then(|osd| copies.iter().find(|c| c.osd == osd));
    let finding = report(pg, soid, &copies, &absent, auth, verdict);
    Compared { auth: auth.map(|c| c.osd), finding }
}

/// The copy that Ceph would choose if none is known to be good: the newest without errors, preferably the primary's.
fn cephs_choice(primary: OsdId, copies: &[Candidate]) -> Option<OsdId> {
    let intact = copies.iter().filter(|c| c.errors == 0 && c.oi.is_some());
    intact.max_by_key(|c| (c.version(), c.proven, c.osd == primary, Reverse(c.osd))).map(|c| c.osd)
}

/// The finding in the form of Ceph; `None` if the object is consistent.
fn report(
    pg: PgFacts,
    soid: &HObject,
    copies: &[Candidate],
    absent: &[OsdId],
    auth: Option<&Candidate>,
    verdict: Verdict,
) -> Option<Finding> {
    let pgid = pg.pgid;
    let mut messages = Vec::new();
    let mut report = InconsistentObject { object: soid.into(), ..InconsistentObject::default() };
    let mut bad: SortedSet<OsdId> = absent.iter().copied().collect();
    let (mut shallow, mut deep) = (0, 0);
    let mut count = |errors: u64, deep_errors: u64| match errors {
        0 => (),
        _ if errors & deep_errors != 0 => deep += 1,
        _ => shallow += 1,
    };
    for c in copies {
        let mut shard = shard_of(c, pg.primary);
        if !c.messages.is_empty() {
            messages.push(format!("{pgid} shard {} soid {soid} : {}", c.osd, c.messages.join(", ")));
        }
        let mut differs = false;
        if let Some(auth) = auth {
            shard.selected_oi = c.osd == auth.osd;
            let found = Differences::find(soid, c, auth, pg.max_object_size, report.errors);
            shard.errors |= found.shard_errors;
            report.errors |= found.object_errors;
            differs = !found.messages.is_empty();
            let shard = if shard.errors != 0 { format!(" shard {}", c.osd) } else { String::new() };
            if differs {
                messages.push(format!("{pgid}{shard} soid {soid} : {}", found.messages.join(", ")));
            }
        }
        count(shard.errors, se::DEEP);
        if shard.errors != 0 || differs {
            bad.insert(c.osd);
        }
        report.union_errors |= shard.errors;
        report.shards.insert(PgShard::from(c.osd), shard);
    }
    for osd in absent {
        let shard = ScrubShard { errors: se::MISSING, primary: *osd == pg.primary, ..ScrubShard::default() };
        count(shard.errors, 0);
        report.union_errors |= shard.errors;
        report.shards.insert(PgShard::from(*osd), shard);
        messages.push(format!("{pgid} shard {osd} {soid} : missing"));
    }
    if let Verdict::Remove { bad: holders, .. } = &verdict {
        // The report calls the object missing on the other members, because Ceph has no term for this case.
        bad.extend(holders);
        messages.push(format!("{pgid} soid {soid} : deleted, but still on osd {holders:?}"));
    }
    match auth {
        Some(auth) => report.version = auth.oi.as_ref().map_or(0, |oi| oi.user_version),
        None if !copies.is_empty() => {
            messages.push(format!("{pgid} soid {soid} : failed to pick suitable object info"));
        }
        None => (),
    }
    count(report.errors, oe::DEEP);
    if bad.is_empty() && report.errors == 0 {
        return None;
    }
    for c in copies {
        if let Some(shard) = report.shards.get_mut(&PgShard::from(c.osd)) {
            shard.attrs = c.o.attrs.clone();
        }
    }
    if shallow + deep == 0 {
        shallow = 1;
    }
    if let Verdict::Undecided(why) = &verdict {
        messages.push(format!("{pgid} soid {soid} : {why}"));
    }
    Some(Finding {
        soid: soid.clone(),
        report,
        shallow,
        deep,
        missing: absent.len(),
        bad: bad.len(),
        verdict,
        last_update: pg.last_update,
        messages,
    })
}

/// Without the attributes, which are copied only for a finding.
fn shard_of(c: &Candidate, primary: OsdId) -> ScrubShard {
    ScrubShard {
        errors: c.errors,
        primary: c.osd == primary,
        attrs: SortedMap::new(),
        size: c.o.size,
        omap_digest: c.o.omap_digest_present.then_some(c.o.omap_digest),
        data_digest: c.o.digest_present.then_some(c.o.digest),
        selected_oi: false,
    }
}
