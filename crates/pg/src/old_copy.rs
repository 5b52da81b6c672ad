//! Recovers only the data that has changed: the receiver keeps the rest from its old copy of the object, or of the head
//! that a clone was made from. Attributes and omap are always sent whole.
//!
//! What has changed comes from the log, whose entries lead from each version of an object to the one before. Ceph uses the
//! sum of these entries in the missing set, which has only ten ranges. The receiver looks it up again, from the version that
//! it really has, before it keeps anything. If that fails, the whole object is sent.
//!
//! An old copy is named in `clone_subset`, like a clone that shares data.

use messages::ObjectRecoveryInfo;
use types::{EVersion, HObject, IntervalSet, LogOp, OsdId};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::injected_bugs::{self, Bug};
use crate::log::PgLog;
use crate::missing::Missing;
use crate::primary::Primary;

/// A replica sets this bit in the `tid` of its confirmation of an activation if it can keep data of old copies, and send
/// scattered ranges in one piece. Older versions send 0.
pub(crate) const KEEPS_OLD_DATA: u64 = 1;

/// Keeping fewer blocks than this is not worth the work.
const KEPT_BLOCKS_MIN: u64 = 4;

/// An object in one of its versions.
type Versioned<'a> = (&'a HObject, EVersion);

/// The ranges in which the data of `new` may differ from that of `old`, reading zeros beyond its end. `None` if the log does
/// not show how one came from the other.
pub(crate) fn changed_ranges(log: &PgLog, old: Versioned, new: Versioned) -> Option<IntervalSet> {
    let (mut soid, mut version) = (new.0.clone(), new.1);
    let mut changed = IntervalSet::new();
    while version > old.1 {
        let entry = log.find(version).filter(|e| e.soid == soid && e.prior_version < version)?;
        match entry.op {
            LogOp::Modify if injected_bugs::has(Bug::ForgottenChange) && !changed.is_empty() => (),
            LogOp::Modify if !entry.clean_regions.new_object => changed.union_of(&entry.clean_regions.dirty_data()),
            LogOp::Clone => soid = soid.head(),
            _ => return None,
        }
        version = entry.prior_version;
    }
    ((&soid, version) == old && !version.is_zero()).then_some(changed)
}

/// The version of a member's old copy. `None` if it has none, or one that is known to be bad.
fn old_version(missing: &Missing, soid: &HObject) -> Option<EVersion> {
    missing.get(soid).filter(|item| !item.clean_regions.new_object).map(|item| item.have)
}

/// Which of the `wanted` ranges of `new` a member can keep from its copy of `source`. Changes count in whole blocks.
fn ranges_to_keep(
    pg: &PgCopy,
    env: &Env,
    (missing, source): (&Missing, &HObject),
    new: Versioned,
    mut wanted: IntervalSet,
) -> Option<IntervalSet> {
    // The old copy may be one that a scrub has found to be bad.
    let block = env.cfg.recovery_block().filter(|_| !pg.has_scrub_errors())?;
    for (off, len) in changed_ranges(&pg.log, (source, old_version(missing, source)?), new)?.iter() {
        let (start, end) = (off - off % block, (off + len).checked_next_multiple_of(block)?);
        wanted.erase(start, end - start);
    }
    (wanted.size() >= KEPT_BLOCKS_MIN * block).then_some(wanted)
}

/// The ranges of an object that are neither sent nor taken from another object.
fn uncovered(info: &ObjectRecoveryInfo) -> IntervalSet {
    let mut rest = IntervalSet::from_iter([(0, info.size)]);
    [&info.copy_subset].into_iter().chain(info.clone_subset.values()).for_each(|ranges| rest.subtract(ranges));
    rest
}

/// Makes a push send what it has left to an old copy. False if there is none.
pub(crate) fn send_unchanged_too(info: &mut ObjectRecoveryInfo) -> bool {
    let source = info.clone_subset.keys().find(|source| is_old_copy(source, info)).cloned();
    source.and_then(|source| info.clone_subset.remove(&source)).map(|kept| info.copy_subset.union_of(&kept)).is_some()
}

/// Whether a source of a pushed object's data is an old copy, as opposed to a clone that shares it.
pub(crate) fn is_old_copy(source: &HObject, info: &ObjectRecoveryInfo) -> bool {
    source.is_head() || *source == info.soid
}

impl Primary {
    /// Leaves out of a push what the receiver can keep.
    pub(crate) fn leave_out_unchanged(&self, pg: &PgCopy, env: &Env, osd: OsdId, info: &mut ObjectRecoveryInfo) {
        let Some(missing) = self.peers.missing.get(&osd).filter(|_| self.peers.keep_old_data.contains(&osd)) else {
            return;
        };
        let kept = [info.soid.clone(), info.soid.head()].into_iter().find_map(|source| {
            let (new, wanted) = ((&info.soid, info.version), info.copy_subset.clone());
            Some((ranges_to_keep(pg, env, (missing, &source), new, wanted)?, source))
        });
        if let Some((kept, source)) = kept {
            info.copy_subset.subtract(&kept);
            info.clone_subset.insert(source, kept);
        }
    }
}

impl PgCopy {
    /// Leaves out of a pull what we can keep. Its source need not know why.
    pub(crate) fn leave_out_unchanged(&self, env: &Env, info: &mut ObjectRecoveryInfo) {
        let Ok(Some(old)) = env.store.stat(self.coll(), &info.soid.clone().into()) else { return };
        let mut wanted = IntervalSet::from_iter([(0, old.size)]);
        wanted.intersection_of(&info.copy_subset);
        let kept = ranges_to_keep(self, env, (&self.missing, &info.soid), (&info.soid, info.version), wanted);
        info.copy_subset.subtract(&kept.unwrap_or_default());
    }

    /// Names our old copy as the source of what a pull has left out. False if it cannot provide that.
    pub(crate) fn take_rest_from_old_copy(&self, env: &Env, info: &mut ObjectRecoveryInfo) -> bool {
        let rest = uncovered(info);
        if rest.is_empty() {
            return true;
        }
        let is_here = self.old_copy_has(env, &info.soid, info, &rest);
        info.clone_subset.insert(info.soid.clone(), rest);
        is_here
    }

    /// Whether we have the data that a push leaves to old copies.
    pub(crate) fn has_old_copies(&self, env: &Env, info: &ObjectRecoveryInfo) -> bool {
        let mut old = info.clone_subset.iter().filter(|(source, _)| is_old_copy(source, info));
        old.all(|(source, ranges)| self.old_copy_has(env, source, info, ranges))
    }

    /// Whether our copy of `source` has these ranges as they are in the object that is being recovered.
    fn old_copy_has(&self, env: &Env, source: &HObject, info: &ObjectRecoveryInfo, ranges: &IntervalSet) -> bool {
        let Ok(Some(stored)) = self.stored_version(env.store, source) else { return false };
        // The store does not show what was submitted during the same input; the missing set does.
        if old_version(&self.missing, source) != Some(stored) {
            return false;
        }
        let Some(mut changed) = changed_ranges(&self.log, (source, stored), (&info.soid, info.version)) else {
            return false;
        };
        changed.intersection_of(ranges);
        changed.is_empty() && !self.has_wrong_size(env.store, source)
    }
}

#[cfg(test)]
mod tests {
    use types::{LogEntry, SNAP_HEAD, SnapId};

    use super::*;

    fn object(snap: SnapId) -> HObject {
        HObject { oid: "a".into(), snap, ..HObject::default() }
    }

    fn v(version: u64) -> EVersion {
        if version == 0 { EVersion::ZERO } else { EVersion::new(1, version) }
    }

    /// Each write is its kind, the member of the family, and the version before. That with version N changes byte 10 N.
    fn log(writes: &[(LogOp, SnapId, u64)]) -> PgLog {
        let entries = writes.iter().zip(2..).map(|((op, snap, prior), version)| {
            let (soid, prior_version) = (object(*snap), v(*prior));
            let mut entry = LogEntry { op: *op, soid, version: v(version), prior_version, ..LogEntry::default() };
            entry.clean_regions.mark_data_region_dirty(10 * version, 1);
            entry
        });
        PgLog::new(v(1), v(writes.len() as u64 + 1), entries.collect(), Vec::new())
    }

    fn changed(log: &PgLog, old: (SnapId, u64), new: (SnapId, u64)) -> Option<Vec<u64>> {
        let ranges = changed_ranges(log, (&object(old.0), v(old.1)), (&object(new.0), v(new.1)))?;
        Some(ranges.iter().map(|(off, _)| off).collect())
    }

    #[test]
    fn changes_are_followed_from_a_clone_to_the_head_that_it_was_made_from() {
        let head = |prior| (LogOp::Modify, SNAP_HEAD, prior);
        let log = log(&[head(1), (LogOp::Clone, 7, 2), head(2), head(4)]);
        assert_eq!(changed(&log, (SNAP_HEAD, 1), (SNAP_HEAD, 5)), Some(vec![20, 40, 50]));
        assert_eq!(changed(&log, (SNAP_HEAD, 4), (SNAP_HEAD, 5)), Some(vec![50]));
        assert_eq!(changed(&log, (SNAP_HEAD, 1), (7, 3)), Some(vec![20]));
        assert_eq!(changed(&log, (SNAP_HEAD, 4), (7, 3)), None, "the head is newer");
        assert_eq!(changed(&log, (7, 1), (7, 3)), None, "the clone never had that version");
        assert_eq!(changed(&log, (SNAP_HEAD, 3), (SNAP_HEAD, 5)), None, "nor the head this one");
    }

    #[test]
    fn a_copy_that_was_replaced_by_a_version_that_is_still_too_old_is_not_used() {
        let (head, mut missing) = (object(SNAP_HEAD), Missing::default());
        let log = log(&[(LogOp::Modify, SNAP_HEAD, 1), (LogOp::Modify, SNAP_HEAD, 2)]);
        [2, 3].into_iter().for_each(|version| missing.add_next_event(log.find(v(version)).unwrap()));
        assert_eq!(old_version(&missing, &head), Some(v(1)));
        missing.got(&head, v(2));
        assert!(missing.contains(&head) && old_version(&missing, &head).is_none());
    }

    #[test]
    fn nothing_is_known_across_a_deletion_a_revert_or_the_tail_of_the_log() {
        for op in [LogOp::Delete, LogOp::LostRevert, LogOp::LostDelete] {
            let log = log(&[(op, SNAP_HEAD, 1), (LogOp::Modify, SNAP_HEAD, 2)]);
            assert_eq!(changed(&log, (SNAP_HEAD, 1), (SNAP_HEAD, 3)), None);
        }
        let log = log(&[(LogOp::Modify, SNAP_HEAD, 1), (LogOp::Modify, SNAP_HEAD, 0)]);
        assert_eq!(changed(&log, (SNAP_HEAD, 0), (SNAP_HEAD, 2)), None);
        assert_eq!(changed(&log, (SNAP_HEAD, 0), (SNAP_HEAD, 3)), None);
        assert_eq!(changed(&log, (SNAP_HEAD, 2), (SNAP_HEAD, 3)), None);
    }
}
