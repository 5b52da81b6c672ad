//! Decides which copy of a damaged object is asked for what.
//!
//! First every possible source is asked for the attributes, which shows who has the object. The omap and the data follow, in
//! order. A range that no copy can read is asked for again in smaller parts, and at most a block is given up at a time.
//! Of that block, the bytes are still taken that an older copy or a neighbour has in common with it.

use std::collections::VecDeque;

use messages::{ObjectRecoveryInfo, ObjectRecoveryProgress, PullOp, PushOp};
use sorted::SortedSet;
use types::{EVersion, HObject, IntervalSet, OsdId, crc32c, object_flag};

use super::sources::{Source, unchanged};
use crate::log::{PgLog, UNKNOWN_VERSION};
use crate::replicated::{has_sound_attrs, is_sane};

/// The size of a read, then of those within one that has failed. The steps are large because a disk may take many seconds to
/// refuse each read.
pub(super) const READ_SIZES: [u64; 3] = [1 << 20, 64 << 10, BLOCK];
/// What the store keeps a checksum for.
const BLOCK: u64 = 4096;

#[derive(Debug, Default)]
pub(super) struct Reader {
    soid: HObject,
    unasked: VecDeque<Source>,
    holders: Vec<Source>,
    /// Which of the holders is asked next.
    turn: usize,
    /// As the first holder describes the object.
    info: ObjectRecoveryInfo,
    progress: ObjectRecoveryProgress,
    /// The ends of the failed reads that the next one lies in, the largest first.
    failed_ends: Vec<u64>,
    digest: u32,
    /// The ranges that no copy can read.
    pub lost: IntervalSet,
    /// The OSDs that have failed to read something.
    failed: SortedSet<OsdId>,
    /// A member whose copy is not older, but cannot be combined with the others.
    conflict: Option<OsdId>,
    /// A member has a newer copy than the holders.
    is_outdated: bool,
}

impl Reader {
    /// Earlier sources are preferred.
    pub fn new(soid: HObject, sources: Vec<Source>) -> Self {
        Self { soid, unasked: sources.into(), digest: u32::MAX, ..Self::default() }
    }

    pub fn soid(&self) -> &HObject {
        &self.soid
    }

    /// `None` while no source is known to have the object.
    pub fn info(&self) -> Option<&ObjectRecoveryInfo> {
        (!self.holders.is_empty()).then_some(&self.info)
    }

    /// Whom to ask next, and for what. `None` at the end.
    pub fn request(&self) -> Option<(OsdId, PullOp)> {
        let attrs_only = ObjectRecoveryProgress { first: true, omap_complete: true, ..Default::default() };
        let at = self.progress.data_recovered_to;
        let (source, recovery_progress, len) = match self.unasked.front() {
            Some(source) => (source, attrs_only, 0),
            None if !self.progress.omap_complete => (self.holders.get(self.turn)?, self.progress.clone(), 0),
            None if at < self.info.size => (self.holders.get(self.turn)?, self.progress.clone(), self.read_end() - at),
            None => return None,
        };
        let (soid, version, copy_subset) = (source.soid.clone(), source.version, IntervalSet::from_iter([(at, len)]));
        // The flag tells the source not to log each read error.
        let recovery_info =
            ObjectRecoveryInfo { soid: soid.clone(), version, copy_subset, object_exist: true, ..Default::default() };
        Some((source.osd, PullOp { soid, recovery_info, recovery_progress }))
    }

    /// Whether this answers the current request. Answers can come twice, and a late refusal must not cost another block.
    pub fn expects(&self, from: OsdId, answer: &PushOp) -> bool {
        self.request().is_some_and(|(osd, pull)| {
            let (asked, answered) = (&pull.recovery_info, &answer.recovery_info);
            let is_about_its_copy = !answer.version.is_zero() || answered.version < self.info.version;
            let takes_any = asked.version.is_zero() || asked.version == UNKNOWN_VERSION && is_about_its_copy;
            (osd, &pull.soid, &pull.recovery_progress) == (from, &answer.soid, &answer.before_progress)
                && (asked.version == answered.version || takes_any)
                && asked.copy_subset == answered.copy_subset
        })
    }

    /// Takes the answer to the current request. Returns whether it is the next piece of the object.
    pub fn take(&mut self, answer: &PushOp, log: &PgLog) -> bool {
        let is_good = !answer.version.is_zero() && is_sane(answer);
        if let Some(source) = self.unasked.pop_front() {
            if source.version.is_zero() {
                let differs = answer.version >= self.info.version && !self.whole_copies().any(|osd| osd == source.osd);
                self.is_outdated |= answer.version > self.info.version;
                self.conflict = self.conflict.or(differs.then_some(source.osd));
                return false;
            }
            if source.version == UNKNOWN_VERSION {
                let is_older = is_good && answer.version < self.info.version;
                let shared = unchanged(log, &self.soid, answer.version, self.info.version).filter(|_| is_older);
                // It has failed a read before, so a revert to it is not advised.
                self.failed.extend(shared.is_some().then_some(source.osd));
                return shared.is_some()
                    && self.add_holder(Source { version: answer.version, shared, ..source }, answer);
            }
            return is_good && self.add_holder(source, answer);
        }
        let end = answer.after_progress.data_recovered_to;
        let is_in_range = (self.progress.data_recovered_to..=self.read_end()).contains(&end)
            && answer.data_included.is_subset_of(&answer.recovery_info.copy_subset);
        if !is_good || !is_in_range {
            self.read_failed();
            return false;
        }
        self.add_to_digest(answer);
        self.progress = ObjectRecoveryProgress { data_complete: false, ..answer.after_progress.clone() };
        self.advance_to(end);
        true
    }

    /// At the end: why the result cannot be used, if so.
    pub fn defect(&self) -> Option<String> {
        if let Some(osd) = self.conflict {
            return Some(format!("the copy on osd.{osd} is newer, or has other metadata: run `ceph pg repair` first"));
        }
        let oi = &self.info.oi;
        if !self.progress.omap_complete {
            return Some("no copy of its omap can be read".to_owned());
        }
        let is_wrong = self.lost.is_empty() && oi.test_flag(object_flag::DATA_DIGEST) && oi.data_digest != self.digest;
        is_wrong.then(|| "its data does not match the recorded digest".to_owned())
    }

    /// The OSDs that have the object, and have read all that they were asked for.
    pub fn without_errors(&self) -> impl Iterator<Item = OsdId> {
        self.whole_copies().filter(|osd| !self.failed.contains(osd))
    }

    /// The newest of the copies that have missed writes, unless it has failed a read too.
    pub fn older_copy(&self) -> Option<(OsdId, EVersion)> {
        let older = self.holders.iter().filter(|source| source.shared.is_some() && source.soid == self.soid);
        let is_readable = |source: &&Source| !self.failed.contains(&source.osd);
        let newest = older.max_by_key(|source| (source.version, is_readable(source)));
        newest.filter(is_readable).map(|source| (source.osd, source.version))
    }

    /// Whether an OSD has the object, and all members have said that they have no newer one.
    pub fn is_current_on(&self, osd: OsdId) -> bool {
        self.unasked.is_empty() && !self.is_outdated && self.whole_copies().any(|holder| holder == osd)
    }

    fn whole_copies(&self) -> impl Iterator<Item = OsdId> {
        self.holders.iter().filter(|source| source.shared.is_none()).map(|source| source.osd)
    }

    /// Returns whether the object now begins with this answer.
    fn add_holder(&mut self, mut source: Source, answer: &PushOp) -> bool {
        let (info, is_first) = (&answer.recovery_info, self.holders.is_empty());
        if !has_sound_attrs(answer) || info.size != info.oi.size {
            return false;
        }
        let copy_subset = IntervalSet::from_iter([(0, info.size)]);
        match &mut source.shared {
            None if is_first || is_salvaged_from(info, &self.info) => {
                self.info = ObjectRecoveryInfo { copy_subset, clone_subset: Default::default(), ..info.clone() };
                self.holders.insert(0, source);
                return true;
            }
            None if info.size == self.info.size => (),
            Some(shared) if !is_first => {
                shared.intersection_of(&copy_subset);
                // An interrupted salvage may have put zeros into this copy of the head, which only its own snapset tells.
                if self.soid.is_snap() && info.soid.is_head() {
                    let Some(overlap) = info.ss.clone_overlap.get(&self.soid.snap) else { return false };
                    shared.intersection_of(overlap);
                }
            }
            _ => return false,
        }
        self.holders.push(source);
        false
    }

    fn read_end(&self) -> u64 {
        let end_of = |size| (self.progress.data_recovered_to + 1).next_multiple_of(size).min(self.info.size);
        match READ_SIZES.get(self.failed_ends.len()) {
            Some(size) => end_of(*size),
            None => end_of(BLOCK).min(self.next_shared_edge()),
        }
    }

    /// The next offset at which a range begins or ends that a holder shares.
    fn next_shared_edge(&self) -> u64 {
        let ranges = self.holders.iter().filter_map(|source| source.shared.as_ref()).flat_map(IntervalSet::iter);
        let edges = ranges.flat_map(|(off, len)| [off, off + len]);
        edges.filter(|edge| *edge > self.progress.data_recovered_to).min().unwrap_or(u64::MAX)
    }

    fn read_failed(&mut self) {
        self.failed.insert(self.holders[self.turn].osd);
        let (at, end) = (self.progress.data_recovered_to, self.read_end());
        let covers = |shared: &IntervalSet| self.progress.omap_complete && shared.contains_range(at, end - at);
        let has_it = |turn: &usize| self.holders[*turn].shared.as_ref().is_none_or(covers);
        self.turn = (self.turn + 1..self.holders.len()).find(has_it).unwrap_or(self.holders.len());
        if self.turn < self.holders.len() || !self.progress.omap_complete {
            return;
        }
        let is_within_block = READ_SIZES.get(self.failed_ends.len()).is_none_or(|size| *size == BLOCK);
        if is_within_block && self.next_shared_edge() >= end {
            self.lost.insert(at, end - at);
            self.advance_to(end);
        } else {
            self.failed_ends.push(end);
            self.turn = 0;
        }
    }

    fn advance_to(&mut self, at: u64) {
        self.progress.data_recovered_to = at;
        self.failed_ends.retain(|end| *end > at);
        self.turn = 0;
    }

    fn add_to_digest(&mut self, piece: &PushOp) {
        let (mut at, mut data) = (self.progress.data_recovered_to, piece.data.clone());
        for (off, len) in piece.data_included.iter().chain([(piece.after_progress.data_recovered_to, 0)]) {
            let hole = vec![0; off.saturating_sub(at) as usize];
            self.digest = crc32c(crc32c(self.digest, &hole), &data.split_to(len as usize));
            at = off + len;
        }
    }
}

/// Whether an interrupted salvage has put zeros into `copy`. They do not go with the digest and overlaps of `other`.
fn is_salvaged_from(copy: &ObjectRecoveryInfo, other: &ObjectRecoveryInfo) -> bool {
    let claims = |info: &ObjectRecoveryInfo| {
        let overlap = info.ss.clones.last().and_then(|clone| info.ss.clone_overlap.get(clone));
        (info.oi.test_flag(object_flag::DATA_DIGEST), overlap.filter(|_| info.soid.is_head()).map(|o| o.size()))
    };
    (copy.version, copy.size) == (other.version, other.size) && claims(copy) < claims(other)
}
