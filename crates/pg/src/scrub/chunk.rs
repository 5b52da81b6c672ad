//! Compares the members' scrub maps of a chunk, and collects the findings of a scrub.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use node::Level;
use sorted::SortedMap;
use types::{HObject, IntervalSet, ObjectStatSum, OsdId, PgId, ScrubMap, ScrubObject};

use super::Kind;
use super::bad_objects::BadObjects;
use super::candidate::info_in;
use super::compare::{Compared, Finding, PgFacts, compare};
use super::results::Results;
use super::snapsets::{self, CorrectedSnapset};
use super::verdict::{Logged, Verdict};
use super::writes::DigestUpdate;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::PgLog;

/// The most messages per chunk in the cluster log.
const MESSAGES_MAX: usize = 32;
/// The most digests that are recorded for a chunk, with a write for each. Later scrubs record those of further clones.
const DIGESTS_MAX: usize = 256;

/// What a scrub has found so far.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The number of objects.
    pub scrubbed: u64,
    /// The number of errors that any scrub finds, and of those that only a deep scrub finds.
    pub shallow: u32,
    pub deep: u32,
    /// The number of objects of which copies are missing, and of those with bad copies.
    pub missing: usize,
    pub inconsistent: usize,
    pub objects: BadObjects,
    /// The heads with errors in their snapsets.
    pub bad_snapsets: BTreeSet<HObject>,
    /// The number of snapsets that were corrected.
    pub corrected_snapsets: usize,
    /// Another repair can correct more snapsets when this one has repaired the clones.
    pub repair_again: bool,
    /// Snapshots that count as trimmed, but still have clones.
    pub untrimmed: IntervalSet,
    /// The statistics of the scrubbed objects.
    pub sum: ObjectStatSum,
    pub omap: OmapStats,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OmapStats {
    pub keys: i64,
    pub bytes: i64,
    pub large_objects: i64,
}

impl Findings {
    /// Adds a chunk. Returns the digests and snapsets that can be written.
    pub fn add_chunk(
        &mut self,
        pg: &PgCopy,
        env: &mut Env,
        kind: Kind,
        maps: &SortedMap<OsdId, ScrubMap>,
        results: &mut Results,
    ) -> (Vec<DigestUpdate>, Vec<CorrectedSnapset>) {
        let mut messages = Vec::new();
        let (auth_copies, mut digests, found) = self.compare_objects(pg, env, maps, results, &mut messages);
        let mut families = snapsets::check(kind.mode(), pg.id.pgid, &auth_copies);
        self.shallow += families.errors;
        self.bad_snapsets.append(&mut families.bad);
        self.sum += &families.sum;
        for snap in families.snaps.into_iter().filter(|snap| pg.recently_purged.contains(*snap)) {
            self.untrimmed.insert_one(snap);
        }
        messages.append(&mut families.messages);
        families.reports.iter().for_each(|report| results.add_snapset(report, &mut env.scrubs.finding_bytes));
        for note in families.notes {
            env.cluster_log(Level::Info, note);
        }
        log_errors(pg.id.pgid, env, messages);
        // All members apply changes to what the primary's copy has, so the whole family must be consistent.
        let inconsistent: BTreeSet<HObject> = found.iter().map(|f| f.soid.head()).collect();
        digests.retain(|d| !inconsistent.contains(&d.soid.head()));
        digests.truncate(DIGESTS_MAX);
        let corrected = if kind.repair { families.corrected } else { Vec::new() };
        let (now, later): (Vec<_>, Vec<_>) = corrected.into_iter().partition(|c| !inconsistent.contains(&c.head));
        for CorrectedSnapset { head, .. } in later {
            if !found.iter().any(|f| f.soid.is_same_family(&head) && matches!(f.verdict, Verdict::Undecided(_))) {
                self.bad_snapsets.remove(&head);
                self.repair_again = true;
            }
        }
        let repairs_max = if kind.repair && kind.deep { env.cfg.scrub.repairs_max } else { 0 };
        self.objects.add(found, pg.whoami, &self.bad_snapsets, repairs_max);
        (digests, now)
    }

    /// Returns the authoritative copies, digests that can be recorded, and the findings.
    fn compare_objects<'a>(
        &mut self,
        pg: &PgCopy,
        env: &mut Env,
        maps: &'a SortedMap<OsdId, ScrubMap>,
        results: &mut Results,
        messages: &mut Vec<String>,
    ) -> (BTreeMap<&'a HObject, &'a ScrubObject>, Vec<DigestUpdate>, Vec<Finding>) {
        let (last_update, max_object_size) = (pg.info.last_update, env.cfg.max_object_size);
        let facts = PgFacts { pgid: pg.id.pgid, primary: pg.whoami, max_object_size, last_update };
        let objects: BTreeSet<&HObject> = maps.values().flat_map(|m| m.objects.keys()).collect();
        let logged = newest_entries(&pg.log, &objects);
        let (mut auth_copies, mut digests, mut found) = (BTreeMap::new(), Vec::new(), Vec::new());
        for soid in objects {
            let entry = logged.get(soid).copied().unwrap_or(Logged::Nothing);
            let Compared { auth, finding } = compare(facts, soid, maps, entry);
            self.scrubbed += 1;
            let is_deleted = matches!(&finding, Some(f) if matches!(f.verdict, Verdict::Remove { .. }));
            // Without a good copy, the primary's at least shows that the object exists.
            let auth = maps.get(&auth.unwrap_or(pg.whoami)).and_then(|m| m.objects.get(soid));
            if let Some(o) = auth.filter(|_| !is_deleted) {
                self.omap.add(pg.id.pgid, env, soid, o);
                auth_copies.insert(soid, o);
                if finding.is_none()
                    && let Some(oi) = info_in(&o.attrs)
                {
                    digests.extend(DigestUpdate::of(soid, &oi, o, env.now.wall, env.cfg.scrub.digest_min_age));
                }
            }
            if let Some(mut finding) = finding {
                self.shallow += finding.shallow;
                self.deep += finding.deep;
                self.missing += usize::from(finding.missing > 0);
                self.inconsistent += usize::from(finding.bad > finding.missing);
                messages.append(&mut finding.messages);
                results.add_object(&finding.report, &mut env.scrubs.finding_bytes);
                results.add_wrong_copies(soid, finding.wrong_copies().collect());
                found.push(finding);
            }
        }
        (auth_copies, digests, found)
    }
}

impl OmapStats {
    fn add(&mut self, pgid: PgId, env: &mut Env, soid: &HObject, o: &ScrubObject) {
        self.keys += o.object_omap_keys.cast_signed();
        self.bytes += o.object_omap_bytes.cast_signed();
        if o.large_omap_object_found {
            self.large_objects += 1;
            let (keys, bytes) = (o.large_omap_object_key_count, o.large_omap_object_value_size);
            let raw = PgId::new(pgid.pool, soid.hash);
            let text = format!(
                "Large omap object found. Object: {soid} PG: {raw} ({pgid}) Key count: {keys} Size (bytes): {bytes}"
            );
            env.cluster_log(Level::Warn, text);
        }
    }
}

/// The newest log entry of each of these objects.
fn newest_entries(log: &PgLog, objects: &BTreeSet<&HObject>) -> HashMap<HObject, Logged> {
    let mut newest = HashMap::new();
    // A chunk is a range of reversed hashes, and comparing these is much quicker than searching for each entry.
    let positions = || objects.iter().map(|soid| soid.hash.reverse_bits());
    let range = positions().min().unwrap_or(u32::MAX)..=positions().max().unwrap_or(0);
    let is_wanted = |soid: &HObject| range.contains(&soid.hash.reverse_bits()) && objects.contains(soid);
    for e in log.entries().rev().filter(|e| is_wanted(&e.soid) && !e.is_error()) {
        newest.entry(e.soid.clone()).or_insert(Logged::of(e));
    }
    newest
}

fn log_errors(pgid: PgId, env: &mut Env, messages: Vec<String>) {
    let more = messages.len().saturating_sub(MESSAGES_MAX);
    for message in messages.into_iter().take(MESSAGES_MAX) {
        env.cluster_log(Level::Error, message);
    }
    if more > 0 {
        env.cluster_log(Level::Error, format!("{pgid} {more} more errors of this chunk are not logged"));
    }
}
