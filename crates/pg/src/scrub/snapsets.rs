//! Checks that each head has exactly the clones in its snapset, and counts objects for the PG's statistics (Ceph:
//! `PrimaryLogPG::scrub_snapshot_metadata`).
//!
//! A head and its clones form a family. A chunk has only whole families.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use denc::from_bytes;
use sorted::SortedSet;
use types::scrub_result::snapset_error as err;
use types::{HObject, InconsistentSnapset, ObjectInfo, ObjectStatSum, PgId, ScrubObject, SnapId, SnapSet, object_flag};

use crate::object::{OI_ATTR, SS_ATTR};

#[derive(Debug, Default)]
pub(crate) struct Families {
    pub reports: Vec<InconsistentSnapset>,
    pub errors: u32,
    /// The heads of families with errors, except where only an object's data has the wrong size.
    pub bad: BTreeSet<HObject>,
    /// Error messages for the cluster log.
    pub messages: Vec<String>,
    /// Messages that are not errors.
    pub notes: Vec<String>,
    /// Snapsets that can be corrected from the clones.
    pub corrected: Vec<CorrectedSnapset>,
    /// The snapshots of all clones.
    pub snaps: BTreeSet<SnapId>,
    /// The statistics of the checked objects.
    pub sum: ObjectStatSum,
}

/// A corrected snapset, the number of errors that this resolves, and the clones that they were reported for.
#[derive(Debug)]
pub(crate) struct CorrectedSnapset {
    pub head: HObject,
    pub snapset: SnapSet,
    pub errors: u32,
    pub clones: Vec<HObject>,
}

/// Checks the families of a chunk. `mode` is the kind of scrub as it appears in messages.
pub(crate) fn check(mode: &str, pgid: PgId, objects: &BTreeMap<&HObject, &ScrubObject>) -> Families {
    let mut found = Families::default();
    // Not always neighbours: see the order of `HObject`.
    let mut families: BTreeMap<HObject, Vec<_>> = BTreeMap::new();
    for (&soid, &o) in objects {
        families.entry(soid.head()).or_default().push((soid, o));
    }
    for (head, family) in families {
        Family { mode, pgid, head, wrong_sizes: 0, out: &mut found }.check(&family);
    }
    found
}

/// Whether a clone's overlap with the next newer one lies within the clone.
fn overlap_fits(ss: &SnapSet, clone: SnapId, size: u64) -> bool {
    ss.clone_overlap.get(&clone).is_some_and(|shared| shared.iter().all(|(off, len)| off.saturating_add(len) <= size))
}

/// Corrects a snapset: takes the sizes from the clones and removes impossible overlaps. An empty overlap is always valid;
/// it only means that no space counts as shared. `None` if nothing is wrong, or if a clone is missing or damaged.
fn corrected(ss: &SnapSet, members: &[(&HObject, &ScrubObject)]) -> Option<SnapSet> {
    let mut fixed = ss.clone();
    let members: BTreeMap<SnapId, &ScrubObject> = members.iter().map(|(soid, o)| (soid.snap, *o)).collect();
    for clone in &ss.clones {
        let o = members.get(clone)?;
        let oi: ObjectInfo = from_bytes(o.attrs.get(OI_ATTR.as_bytes())?.clone()).ok()?;
        if oi.size != o.size || o.read_error || o.stat_error {
            return None;
        }
        fixed.clone_size.insert(*clone, oi.size);
        if !overlap_fits(&fixed, *clone, oi.size) {
            fixed.clone_overlap.insert(*clone, Arc::default());
        }
    }
    (fixed != *ss).then_some(fixed)
}

struct Family<'a> {
    mode: &'a str,
    pgid: PgId,
    head: HObject,
    /// Objects whose size differs from that in their info. Ceph reports them here, but no new snapset helps them.
    wrong_sizes: u32,
    out: &'a mut Families,
}

impl Family<'_> {
    fn error(&mut self, soid: &HObject, message: &str) {
        self.out.errors += 1;
        self.out.messages.push(format!("{} {} {soid} : {message}", self.mode, self.pgid));
    }

    fn check(&mut self, members: &[(&HObject, &ScrubObject)]) {
        let head = self.head.clone();
        let head_member = members.iter().find(|(o, _)| **o == head);
        let mut report = InconsistentSnapset { object: (&head).into(), ..InconsistentSnapset::default() };
        let errors_before = self.out.errors;
        let snapset = head_member.and_then(|(_, o)| self.snapset(&head, o, &mut report));
        let corrected = snapset.as_ref().and_then(|ss| corrected(ss, members));
        let listed: BTreeSet<SnapId> = snapset.iter().flat_map(|ss| &ss.clones).copied().collect();
        let mut bad_clones = Vec::new();
        let mut any_clone_is_bad = false;
        let mut present = SortedSet::new();
        for (soid, o) in members {
            present.insert(soid.snap);
            let mut own = InconsistentSnapset { object: (*soid).into(), ..InconsistentSnapset::default() };
            let oi = self.info(soid, o, &mut own);
            let belongs = **soid == head || listed.contains(&soid.snap);
            if belongs {
                self.count(soid, oi.as_ref(), corrected.as_ref().or(snapset.as_ref()));
            }
            if **soid == head {
                report.errors |= own.errors;
                continue;
            }
            match &snapset {
                Some(ss) if listed.contains(&soid.snap) => self.check_clone(ss, soid, oi.as_ref(), &mut own),
                _ => {
                    let ignored = head_member.is_some() && snapset.is_none();
                    let message = match ignored {
                        true => "clone ignored due to missing snapset",
                        false => "is an unexpected clone",
                    };
                    self.error(soid, message);
                    own.errors |= err::HEADLESS_CLONE;
                    report.clones.push(soid.snap);
                    if head_member.is_some() {
                        report.errors |= err::EXTRA_CLONES;
                    }
                }
            }
            if own.errors != 0 {
                any_clone_is_bad = true;
                bad_clones.push((*soid).clone());
                self.out.reports.push(own);
            }
        }
        if let Some(ss) = &snapset {
            self.out.snaps.extend(ss.clone_snaps.values().flatten());
            self.find_missing_clones(ss, &present, &mut report);
            let errors = self.out.errors - errors_before;
            if let Some(snapset) = corrected.filter(|_| report.errors == 0) {
                self.out.corrected.push(CorrectedSnapset { head: head.clone(), snapset, errors, clones: bad_clones });
            }
        }
        if self.out.errors > errors_before + self.wrong_sizes {
            self.out.bad.insert(head.clone());
        }
        // In Ceph's order: the newest first.
        report.clones.reverse();
        if head_member.is_some() && (report.errors != 0 || any_clone_is_bad) {
            self.out.reports.push(report);
        }
    }

    fn find_missing_clones(&mut self, ss: &SnapSet, present: &SortedSet<SnapId>, report: &mut InconsistentSnapset) {
        let head = self.head.clone();
        // Like Ceph, the message has the number of missing clones since the last present one.
        let mut in_a_row = 0;
        for clone in ss.clones.iter().rev() {
            if present.contains(clone) {
                in_a_row = 0;
                continue;
            }
            in_a_row += 1;
            self.error(&head, &format!("expected clone {} {in_a_row} missing", head.with_snap(*clone)));
            report.errors |= err::CLONE_MISSING;
            report.missing.push(*clone);
        }
        if !report.missing.is_empty() {
            let (mode, pgid, missing) = (self.mode, self.pgid, report.missing.len());
            self.out.notes.push(format!("{mode} {pgid} {head} : {missing} missing clone(s)"));
        }
    }

    fn snapset(&mut self, head: &HObject, o: &ScrubObject, report: &mut InconsistentSnapset) -> Option<SnapSet> {
        let Some(raw) = o.attrs.get(SS_ATTR.as_bytes()) else {
            self.error(head, &format!("no '{SS_ATTR}' attr"));
            report.errors |= err::SNAPSET_MISSING;
            return None;
        };
        match from_bytes::<SnapSet>(Bytes::clone(raw)) {
            Ok(ss) => {
                report.snapset = raw.clone();
                if !ss.clones.is_empty() && ss.seq == 0 {
                    self.error(head, "snaps.seq not set");
                    report.errors |= err::SNAP_ERROR;
                }
                Some(ss)
            }
            Err(e) => {
                self.error(head, &format!("can't decode '{SS_ATTR}' attr {e}"));
                report.errors |= err::SNAPSET_CORRUPTED;
                None
            }
        }
    }

    fn info(&mut self, soid: &HObject, o: &ScrubObject, report: &mut InconsistentSnapset) -> Option<ObjectInfo> {
        let Some(raw) = o.attrs.get(OI_ATTR.as_bytes()) else {
            self.error(soid, &format!("no '{OI_ATTR}' attr"));
            report.errors |= err::INFO_MISSING;
            return None;
        };
        match from_bytes::<ObjectInfo>(raw.clone()) {
            Ok(oi) => {
                if oi.size != o.size {
                    let words = format!(
                        "on disk size ({}) does not match object info size ({}) adjusted for ondisk to ({})",
                        o.size, oi.size, oi.size
                    );
                    self.error(soid, &words);
                    self.wrong_sizes += 1;
                    report.errors |= err::SIZE_MISMATCH;
                }
                Some(oi)
            }
            Err(e) => {
                self.error(soid, &format!("can't decode '{OI_ATTR}' attr {e}"));
                report.errors |= err::INFO_CORRUPTED | err::INFO_MISSING;
                None
            }
        }
    }

    fn check_clone(&mut self, ss: &SnapSet, soid: &HObject, oi: Option<&ObjectInfo>, own: &mut InconsistentSnapset) {
        let mut error = None;
        match ss.clone_size.get(&soid.snap) {
            None => error = Some("is missing in clone_size".to_owned()),
            Some(size) => {
                if let Some(oi) = oi.filter(|oi| oi.size != *size) {
                    error = Some(format!("size {} != clone_size {size}", oi.size));
                } else if !ss.clone_overlap.contains_key(&soid.snap) {
                    error = Some("is missing in clone_overlap".to_owned());
                } else if !overlap_fits(ss, soid.snap, *size) {
                    error = Some("bad interval_set in clone_overlap".to_owned());
                }
            }
        }
        if let Some(message) = error {
            self.error(soid, &message);
            own.errors |= err::SIZE_MISMATCH;
        }
    }

    /// Adds an object to the statistics.
    fn count(&mut self, soid: &HObject, oi: Option<&ObjectInfo>, snapset: Option<&SnapSet>) {
        let sum = &mut self.out.sum;
        sum.num_objects += 1;
        sum.num_object_clones += i64::from(soid.is_snap());
        let Some(oi) = oi else { return };
        sum.num_bytes += match (soid.is_snap(), snapset) {
            (false, _) => oi.size.cast_signed(),
            (true, Some(ss)) => ss.clone_bytes(soid.snap).unwrap_or(0).cast_signed(),
            (true, None) => 0,
        };
        let count = |flag, n: &mut i64| *n += i64::from(oi.test_flag(flag));
        count(object_flag::DIRTY, &mut sum.num_objects_dirty);
        count(object_flag::WHITEOUT, &mut sum.num_whiteouts);
        count(object_flag::OMAP, &mut sum.num_objects_omap);
        count(object_flag::CACHE_PIN, &mut sum.num_objects_pinned);
        count(object_flag::MANIFEST, &mut sum.num_objects_manifest);
    }
}
