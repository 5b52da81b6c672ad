//! The queue of objects to be repaired, and the progress of the repair. What it decides is carried out in
//! [`repair`](super::repair).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use sorted::SortedMap;
use types::dump::Dump;
use types::{EVersion, HObject, OsdId, PgId, ScrubShard, SnapId, SnapSet};

use super::compare::Finding;
use super::later_writes::LaterWrites;
use super::verdict::{Logged, Verdict};
use crate::bad_copies::BadCopies;
use crate::env::{Env, PgOutput};
use crate::log::PgLog;

/// The number of objects that are repaired at once.
const IN_PROGRESS_MAX: usize = 3;
/// When to try again to repair an object that is in use.
const RETRY: Duration = Duration::from_millis(100);
/// If a copy becomes unreadable again within this time after it was replaced, …
const UNREADABLE_WITHIN: Duration = Duration::from_secs(60);
/// … and more often than this in a row, the disk cannot be relied upon.
const REPLACED_MAX: u32 = 3;
/// The number of reasons in the summary.
const REASONS_MAX: usize = 5;

/// The contents of a copy that an operator chose, which its info must match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenCopy {
    pub version: EVersion,
    pub size: u64,
    pub data: Option<u32>,
    pub omap: Option<u32>,
}

/// An object to be repaired.
#[derive(Debug, Clone)]
pub(crate) struct Repair {
    pub copies: BadCopies,
    /// The number of errors that this resolves.
    pub shallow: u32,
    pub deep: u32,
    /// The PG's last write when the copies were compared.
    last_update: EVersion,
    /// Our copy has a different size or other attributes than the good ones. Later writes were based on these.
    misled: bool,
    pub chosen: Option<ChosenCopy>,
    /// The snapset of a chosen head, until its overlap with the newest clone has been cleared.
    pub chosen_snapset: Option<SnapSet>,
    /// Our copy has a flaw, but can be sent. It stays, unless an intact one arrives within this interval.
    pub is_readable: bool,
}

/// What to do with a repair, given the log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Start,
    /// The object has been deleted since.
    Deleted,
    /// The object has been written since, so the scrub's findings no longer apply.
    Outdated,
}

impl Repair {
    /// `None` if the finding does not say what to do.
    pub fn of(finding: &Finding, whoami: OsdId) -> Option<Self> {
        let shard = |osd: OsdId| finding.report.shards.get(&osd.into());
        let (bad, good, version, is_delete) = match finding.verdict.clone() {
            Verdict::Replace { good, bad, version } => (bad, good, version, false),
            Verdict::Remove { bad, version } => (bad, Vec::new(), version, true),
            Verdict::Consistent | Verdict::Undecided(_) => return None,
        };
        let same = |a: &ScrubShard, b: &ScrubShard| a.size == b.size && a.attrs == b.attrs;
        let best = good.first().and_then(|osd| shard(*osd));
        let misled = !is_delete
            && bad.contains(&whoami)
            && !shard(whoami).zip(best).is_some_and(|(ours, theirs)| same(ours, theirs));
        Some(Self {
            copies: BadCopies { soid: finding.soid.clone(), bad, good, version, is_delete },
            shallow: finding.shallow,
            deep: finding.deep,
            last_update: finding.last_update,
            misled,
            chosen: None,
            chosen_snapset: None,
            is_readable: false,
        })
    }

    /// The repair of copies that no scrub has counted, such as one that could not be read for a client or for recovery.
    pub fn of_unreadable(copies: BadCopies, last_update: EVersion) -> Self {
        let (chosen, chosen_snapset) = (None, None);
        Self { copies, shallow: 0, deep: 0, last_update, misled: false, chosen, chosen_snapset, is_readable: false }
    }

    /// Checks whether the repair is still valid, and updates the version that the good copies have by now.
    pub fn check(&mut self, log: &PgLog, later: &LaterWrites) -> Check {
        let (last, written_until) = later.last(log, &self.copies.soid);
        let is_written = written_until > self.last_update;
        if self.copies.is_delete {
            let is_last = last == Logged::Delete(self.copies.version) || last == Logged::Nothing && !is_written;
            return if is_last { Check::Start } else { Check::Outdated };
        }
        if is_written && matches!(last, Logged::Delete(_)) {
            return Check::Deleted;
        }
        if is_written && (self.misled || self.chosen.is_some() || later.is_rolled_back(&self.copies.soid)) {
            return Check::Outdated;
        }
        // The log may have a later write that no copy has, and that the operator has given up.
        if last != Logged::Nothing && self.chosen.is_none() {
            self.copies.version = written_until;
        }
        Check::Start
    }
}

/// The progress of a repair, for its summary.
#[derive(Debug, Default)]
struct Progress {
    /// Whether an operator requested it.
    requested: bool,
    total: usize,
    repaired: usize,
    /// Why other objects were not repaired.
    failed: SortedMap<String, usize>,
}

/// The result of a finished repair.
pub(crate) struct Summary {
    pub requested: bool,
    pub is_complete: bool,
    pub message: String,
}

#[derive(Debug, Default)]
pub(crate) struct Repairs {
    queue: VecDeque<Repair>,
    /// Taken from the queue in this round, but their objects are in use.
    busy: Vec<Repair>,
    /// The heads that were locked in the last round. New writes wait, or a busy object would never be free.
    reserved: BTreeSet<HObject>,
    in_progress: BTreeMap<HObject, Repair>,
    progress: Option<Progress>,
    next_start: Option<Duration>,
    /// Objects without a readable copy. They are not tried again in this interval.
    unrecoverable: BTreeSet<HObject>,
    /// The versions in which our copies contradicted their digests when they were to be sent. Each is replaced only once.
    wrong_digests: BTreeMap<HObject, EVersion>,
    /// Copies of ours that were unreadable: when last, and how often in a row. Each version counts by itself, because a
    /// rollback can bring an old bad block back.
    unreadable: BTreeMap<(HObject, EVersion), (Duration, u32)>,
    /// The clones that have been replaced since the last summary, and on which OSDs.
    replaced_clones: BTreeMap<HObject, Vec<OsdId>>,
    /// Heads whose overlaps have yet to be cleared, and from which snapshot on.
    stale_overlaps: BTreeMap<HObject, SnapId>,
    /// Chosen copies that have replaced the others, but are not in the log yet.
    unrecorded: BTreeMap<HObject, ChosenCopy>,
}

impl Repairs {
    pub fn is_idle(&self) -> bool {
        let has_writes = !self.stale_overlaps.is_empty() || !self.unrecorded.is_empty();
        self.queue.is_empty() && self.busy.is_empty() && self.in_progress.is_empty() && !has_writes
    }

    pub fn is_queued(&self, soid: &HObject) -> bool {
        self.queue.iter().chain(&self.busy).any(|repair| repair.copies.soid == *soid)
    }

    pub fn is_unrecoverable(&self, soid: &HObject) -> bool {
        self.unrecoverable.contains(soid)
    }

    pub fn unrecoverable(&self) -> impl Iterator<Item = &HObject> {
        self.unrecoverable.iter()
    }

    pub fn note_wrong_digest(&mut self, soid: &HObject, version: EVersion) {
        self.wrong_digests.insert(soid.clone(), version);
    }

    pub fn had_wrong_digest(&self, soid: &HObject, version: EVersion) -> bool {
        self.wrong_digests.get(soid) == Some(&version)
    }

    /// The objects for which [`Repair::is_readable`] holds.
    pub fn readable_in_progress(&self) -> impl Iterator<Item = &HObject> {
        self.in_progress.iter().filter(|(_, repair)| repair.is_readable).map(|(soid, _)| soid)
    }

    pub fn is_repairing(&self, soid: &HObject) -> bool {
        self.in_progress.contains_key(soid)
    }

    /// Whether an OSD gets the object because its copy is bad. Another one may only have missed a write.
    pub fn replaces_copy_of(&self, soid: &HObject, osd: OsdId) -> bool {
        self.in_progress.get(soid).is_some_and(|repair| repair.copies.bad.contains(&osd))
    }

    /// Whether a repair that an operator requested is in progress.
    pub fn is_requested(&self) -> bool {
        self.progress.as_ref().is_some_and(|p| p.requested)
    }

    pub fn next_start(&self) -> Option<Duration> {
        self.next_start
    }

    pub fn start_at(&mut self, at: Duration) {
        self.next_start = Some(at);
    }

    /// Whether repairs are due. Clears the timer.
    pub fn take_due(&mut self, now: Duration) -> bool {
        self.next_start.take_if(|at| *at <= now).is_some()
    }

    /// Adds objects to the progress. Some of them may be repaired already.
    pub fn begin(&mut self, requested: bool, total: usize, repaired: usize) {
        let p = self.progress.get_or_insert_default();
        p.requested |= requested;
        p.total += total;
        p.repaired += repaired;
    }

    pub fn add(&mut self, repairs: impl IntoIterator<Item = Repair>) {
        self.queue.extend(repairs);
        // A head must be repaired before its clones, because it knows what they share.
        let order = |r: &Repair| (r.copies.soid.head(), r.copies.soid.is_snap(), r.copies.soid.clone());
        self.queue.make_contiguous().sort_by_cached_key(order);
    }

    /// Adds the clones that were made of a head since the scrub, with their versions: they have its bad copies too. Each
    /// resolves one deep error.
    pub fn add_clones(&mut self, head: &Repair, clones: Vec<(HObject, EVersion)>) {
        for (soid, version) in clones {
            self.begin(false, 1, 0);
            let copies = BadCopies { soid, version, ..head.copies.clone() };
            self.queue.push_back(Repair { deep: 1, ..Repair::of_unreadable(copies, version) });
        }
    }

    /// The objects whose copies are being replaced with one that an operator chose.
    pub fn choices_in_progress(&self) -> impl Iterator<Item = &HObject> {
        self.in_progress.iter().filter(|(_, repair)| repair.chosen.is_some()).map(|(soid, _)| soid)
    }

    /// The next object to be repaired, unless enough repairs are in progress.
    pub fn next(&mut self) -> Option<Repair> {
        if self.in_progress.len() < IN_PROGRESS_MAX { self.queue.pop_front() } else { None }
    }

    /// The object of a repair is in use. `is_locked`: by a client.
    pub fn postpone(&mut self, repair: Repair, is_locked: bool) {
        self.reserved.extend(is_locked.then(|| repair.copies.soid.head()));
        self.busy.push(repair);
    }

    /// Puts the postponed repairs back into the queue.
    pub fn end_round(&mut self, now: Duration) {
        if !self.busy.is_empty() {
            self.next_start = Some(now + RETRY);
            self.queue.extend(self.busy.drain(..));
        }
    }

    pub fn is_reserved(&self, head: &HObject) -> bool {
        self.reserved.contains(head)
    }

    /// Nobody holds the lock of a head any more.
    pub fn freed(&mut self, head: &HObject) {
        if self.is_reserved(head) {
            self.start_at(Duration::ZERO);
        }
    }

    pub fn take_reserved(&mut self) -> BTreeSet<HObject> {
        std::mem::take(&mut self.reserved)
    }

    /// Overlaps that cannot be cleared now are tried again later.
    pub fn postpone_overlaps(&mut self, head: HObject, since: SnapId, now: Duration) {
        let first = self.stale_overlaps.entry(head).or_insert(since);
        *first = since.min(*first);
        self.next_start.get_or_insert(now + RETRY);
    }

    pub fn take_stale_overlaps(&mut self) -> BTreeMap<HObject, SnapId> {
        std::mem::take(&mut self.stale_overlaps)
    }

    /// A choice that cannot be recorded now is tried again later.
    pub fn postpone_choice(&mut self, soid: HObject, chosen: ChosenCopy, now: Duration) {
        self.unrecorded.insert(soid, chosen);
        self.next_start.get_or_insert(now + RETRY);
    }

    /// Whether a choice waits for the lock of this head. Nobody else may take it first: a write would be based on an info
    /// that does not match the chosen copy.
    pub fn awaits_lock(&self, head: &HObject) -> bool {
        self.unrecorded.keys().any(|soid| soid.is_same_family(head))
    }

    pub fn take_unrecorded(&mut self) -> BTreeMap<HObject, ChosenCopy> {
        std::mem::take(&mut self.unrecorded)
    }

    pub fn started(&mut self, repair: Repair) {
        self.in_progress.insert(repair.copies.soid.clone(), repair);
    }

    /// The same for a repair that no scrub has asked for. The summary of a scrub's repairs includes those that end meanwhile.
    pub fn started_unplanned(&mut self, repair: Repair) {
        if let Some(p) = &mut self.progress {
            p.total += 1;
        }
        self.started(repair);
    }

    pub fn in_progress(&mut self, soid: &HObject) -> Option<&mut Repair> {
        self.in_progress.get_mut(soid)
    }

    /// A repair has ended.
    pub fn take(&mut self, soid: &HObject) -> Option<Repair> {
        self.in_progress.remove(soid)
    }

    /// A repair has ended because no member has the object. Recovery takes over.
    pub fn abandon(&mut self, soid: &HObject, now: Duration) {
        self.take(soid);
        self.failed("no member has a readable copy", 1);
        self.start_at(now);
    }

    /// Bad copies have been replaced.
    pub fn replaced(&mut self, repair: &Repair) {
        let BadCopies { soid, bad, is_delete, .. } = &repair.copies;
        self.set_unrecoverable(soid, false);
        if soid.is_snap() && !is_delete && repair.chosen.is_none() {
            self.replaced_clones.insert(soid.clone(), bad.clone());
        }
    }

    pub fn has_replaced_clones(&self) -> bool {
        !self.replaced_clones.is_empty()
    }

    /// Whether `soid` is being repaired on an OSD, and may get the data that it shares from `clone` there. Only a clone that
    /// has just been replaced is known not to have the same bad blocks.
    pub fn may_share(&self, soid: &HObject, clone: &HObject, osd: OsdId) -> bool {
        self.in_progress.get(soid).is_some_and(|repair| repair.chosen.is_none())
            && self.replaced_clones.get(clone).is_some_and(|osds| osds.contains(&osd))
    }

    pub fn repaired(&mut self) {
        if let Some(p) = &mut self.progress {
            p.repaired += 1;
        }
    }

    /// Objects were not repaired, for this reason.
    pub fn failed(&mut self, why: &str, objects: usize) {
        if let Some(p) = &mut self.progress {
            *p.failed.entry(why.to_owned()).or_default() += objects;
        }
    }

    pub fn set_unrecoverable(&mut self, soid: &HObject, is_unrecoverable: bool) {
        match is_unrecoverable {
            true => drop(self.unrecoverable.insert(soid.clone())),
            false => drop(self.unrecoverable.remove(soid)),
        }
    }

    /// A copy of ours is unreadable and will be replaced. If that has happened several times in a short time, the disk is
    /// failing, and the OSD should leave its PGs to the others.
    pub fn count_unreadable(&mut self, pgid: PgId, env: &mut Env, soid: &HObject, version: EVersion) {
        let now = env.now.mono;
        self.replaced_clones.clear();
        self.unreadable.retain(|_, (at, _)| now < *at + UNREADABLE_WITHIN);
        let (at, times) = self.unreadable.entry((soid.clone(), version)).or_insert((now, 0));
        (*at, *times) = (now, *times + 1);
        if *times > REPLACED_MAX {
            let why = format!("{pgid} {soid} was repaired {REPLACED_MAX} times and cannot be read back");
            env.out.push(PgOutput::DiskFails { why });
        }
    }

    /// The summary, if all repairs have ended.
    pub fn finish(&mut self) -> Option<Summary> {
        if !self.is_idle() {
            return None;
        }
        self.replaced_clones.clear();
        let p = self.progress.take()?;
        let mut message = format!("repaired {} of {} objects", p.repaired, p.total);
        if !p.failed.is_empty() {
            let reasons: Vec<&str> = p.failed.keys().take(REASONS_MAX).map(String::as_str).collect();
            message += &format!("; {} not repaired: {}", p.total.saturating_sub(p.repaired), reasons.join("; "));
        }
        Some(Summary { requested: p.requested, is_complete: p.failed.is_empty(), message })
    }

    pub fn dump(&self) -> Option<Dump> {
        let p = self.progress.as_ref()?;
        Some(
            Dump::obj().with("objects", p.total).with("repaired", p.repaired).with("under_way", self.in_progress.len()),
        )
    }
}

#[cfg(test)]
mod tests {
    use types::{LogEntry, LogOp};

    use super::*;

    const SCRUBBED: EVersion = EVersion { epoch: 1, version: 5 };

    fn soid() -> HObject {
        HObject { oid: "a".into(), ..HObject::default() }
    }

    /// A log with one write to the object.
    fn log(op: LogOp, version: u64) -> PgLog {
        let version = EVersion::new(1, version);
        let entry = LogEntry { op, soid: soid(), version, ..LogEntry::default() };
        PgLog::new(EVersion::new(1, 1), version, vec![entry], Vec::new())
    }

    fn repair(is_delete: bool, version: u64) -> Repair {
        let version = EVersion::new(1, version);
        Repair::of_unreadable(BadCopies { soid: soid(), bad: vec![1], good: vec![0, 2], version, is_delete }, SCRUBBED)
    }

    #[test]
    fn a_repair_that_no_scrub_asked_for_does_not_hide_one_that_failed() {
        let mut repairs = Repairs::default();
        repairs.begin(true, 1, 0);
        repairs.failed("no good copy", 1);
        repairs.started_unplanned(repair(false, 4));
        repairs.take(&soid());
        repairs.repaired();
        assert_eq!(repairs.finish().unwrap().message, "repaired 1 of 2 objects; 1 not repaired: no good copy");
    }

    #[test]
    fn the_repairs_go_on_when_one_is_left_to_recovery() {
        let mut repairs = Repairs::default();
        repairs.begin(true, 1, 0);
        repairs.started(repair(false, 4));
        repairs.abandon(&soid(), Duration::ZERO);
        assert!(repairs.take_due(Duration::ZERO));
        assert!(repairs.finish().is_some_and(|summary| !summary.is_complete));
    }

    #[test]
    fn good_copies_have_the_version_of_the_last_write() {
        let mut repair = repair(false, 4);
        assert_eq!(repair.check(&log(LogOp::Modify, 7), &LaterWrites::default()), Check::Start);
        assert_eq!(repair.copies.version, EVersion::new(1, 7));
    }

    #[test]
    fn an_object_that_was_deleted_since_the_scrub_needs_no_repair() {
        assert_eq!(repair(false, 4).check(&log(LogOp::Delete, 7), &LaterWrites::default()), Check::Deleted);
        assert_eq!(
            repair(true, 4).check(&log(LogOp::Delete, 4), &LaterWrites::default()),
            Check::Start,
            "one copy was not deleted"
        );
        assert_eq!(
            repair(true, 4).check(&log(LogOp::Modify, 7), &LaterWrites::default()),
            Check::Outdated,
            "it was created again"
        );
    }

    #[test]
    fn a_write_after_the_scrub_invalidates_a_choice_and_what_was_based_on_a_wrong_copy() {
        let chosen = Some(ChosenCopy { version: EVersion::new(1, 4), size: 0, data: None, omap: None });
        for repair in [Repair { misled: true, ..repair(false, 4) }, Repair { chosen, ..repair(false, 4) }] {
            assert_eq!(repair.clone().check(&log(LogOp::Modify, 4), &LaterWrites::default()), Check::Start);
            assert_eq!(repair.clone().check(&log(LogOp::Modify, 7), &LaterWrites::default()), Check::Outdated);
        }
    }
}
