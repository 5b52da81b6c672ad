//! Leaves out of a transfer the blocks that an object shares on its source's disk with members of its family that the
//! receiver has. The [overlaps](crate::snap_subsets) in the snapset miss those that a rollback has brought back, so without
//! this a recovered copy could take many times the space of the others.
//!
//! The source's copies of those members must equal the receiver's. A primary knows that when it pushes. A pull names the
//! members, and the version of the head: a source whose head has that version has the same history of the family.
//! Only an operator can change a clone's data without a write to the head:
//!
//! - A chosen copy gets a new version, so a source must know the versions of all members that a pull names.
//! - A salvaged copy keeps its version for a while. What it has lost is a hole, so the receiver refuses to share holes.

use messages::ObjectRecoveryInfo;
use types::{EVersion, GHObject, HObject, IntervalSet, SNAP_HEAD, SnapSet};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::old_copy::changed_ranges;

/// How many older members of a family are searched for an object's blocks, and how many newer ones.
const RELATIVES_MAX: usize = 32;
/// The oldest clones are searched as well, since images are often rolled back to one of their first snapshots.
const OLDEST_MAX: usize = 4;
/// Distant clones are not searched if that could save at most `1 / MISSED_PART` of an object.
const MISSED_PART: u64 = 32;

/// The members that may have blocks of an object, among those that the receiver `has`.
pub(crate) fn relatives(set: &SnapSet, soid: &HObject, has: impl Fn(&HObject) -> bool) -> Vec<HObject> {
    let at = set.clones.partition_point(|clone| *clone < soid.snap);
    let mut older =
        (0..at).rev().map(|i| (i, soid.with_snap(set.clones[i]))).filter(|(_, clone)| has(clone)).peekable();
    // Without a rollback, the nearest one has all that the object shares with older ones.
    let is_rolled_back = older.peek().is_some_and(|(nearest, _)| (*nearest..at).any(|i| may_be_rolled_back(set, i)));
    let older = older.map(|(_, clone)| clone);
    let mut members = if is_rolled_back { nearest_and_oldest(older) } else { older.take(1).collect() };
    let newer = set.clones[at..].iter().chain(&[SNAP_HEAD]).filter(|snap| **snap > soid.snap);
    members.extend(newer.map(|snap| soid.with_snap(*snap)).filter(&has).take(RELATIVES_MAX));
    members
}

/// Selects among older clones, of which the newest comes first.
fn nearest_and_oldest(mut older: impl DoubleEndedIterator<Item = HObject>) -> Vec<HObject> {
    let mut clones: Vec<HObject> = older.by_ref().take(RELATIVES_MAX).collect();
    clones.extend(older.rev().take(OLDEST_MAX));
    clones
}

/// Whether the head may have been rolled back past the clone with this index while that was the newest. Its overlap is then
/// cut down to those of the clones before it.
///
/// Trimming the clone that it was rolled back to cuts down the overlap before it further. All that is left to see then is
/// that the restored data has changed twice.
fn may_be_rolled_back(set: &SnapSet, index: usize) -> bool {
    let overlap = |i: usize| set.clone_overlap.get(&set.clones[i]);
    let Some((own, before)) = overlap(index).zip(index.checked_sub(1).and_then(overlap)) else { return false };
    if own.is_subset_of(before) {
        return true;
    }
    let older = &set.clones[..index];
    let searched = older.iter().rev().take(RELATIVES_MAX).chain(older.iter().take(OLDEST_MAX));
    let size = searched.filter_map(|clone| set.clone_size.get(clone).copied()).max().unwrap_or(0);
    let mut changed_twice = IntervalSet::from_iter([(0, size)]);
    changed_twice.subtract(own);
    changed_twice.subtract(before);
    changed_twice.size() > size / MISSED_PART
}

/// Makes members of the family the only sources of their ranges, and drops the sources that provide nothing.
pub(crate) fn take_from(info: &mut ObjectRecoveryInfo, shared: impl IntoIterator<Item = (HObject, IntervalSet)>) {
    for (member, ranges) in shared {
        info.clone_subset.values_mut().chain([&mut info.copy_subset]).for_each(|other| other.subtract(&ranges));
        info.clone_subset.entry(member).or_default().union_of(&ranges);
    }
    info.clone_subset.retain(|_, ranges| !ranges.is_empty());
}

impl PgCopy {
    /// If a scrub has found errors, the receiver's clones may differ from the source's.
    fn may_share_blocks(&self, env: &Env) -> bool {
        env.cfg.recover_clone_overlap_limit > 0 && !self.has_scrub_errors()
    }

    /// Which of the `wanted` data of an object is in the same blocks of our disk as that of members that the receiver `has`.
    pub(crate) fn shared_blocks(
        &self,
        env: &Env,
        (family, soid): (&SnapSet, &HObject),
        wanted: &IntervalSet,
        has: impl Fn(&HObject) -> bool,
    ) -> Vec<(HObject, IntervalSet)> {
        let members = relatives(family, soid, |member| has(member) && !self.missing.contains(member));
        if members.is_empty() || wanted.is_empty() || !self.may_share_blocks(env) {
            return Vec::new();
        }
        let others: Vec<GHObject> = members.iter().cloned().map(GHObject::from).collect();
        // After an error, the data is sent.
        let found = env.store.shared_ranges(self.coll(), &soid.clone().into(), wanted, &others).unwrap_or_default();
        members.into_iter().zip(found).filter(|(_, ranges)| !ranges.is_empty()).collect()
    }

    /// Leaves such blocks out of a transfer.
    pub(crate) fn leave_out_shared(
        &self,
        env: &Env,
        family: &SnapSet,
        info: &mut ObjectRecoveryInfo,
        has: impl Fn(&HObject) -> bool,
    ) {
        let shared = self.shared_blocks(env, (family, &info.soid), &info.copy_subset, has);
        shared.iter().for_each(|(_, ranges)| info.shared_blocks.union_of(ranges));
        take_from(info, shared);
    }

    /// Whether our members of the family have data in all the blocks that a source has left out.
    pub(crate) fn has_shared_blocks(&self, env: &Env, info: &ObjectRecoveryInfo) -> bool {
        info.clone_subset.iter().all(|(member, ranges)| {
            let mut needed = info.shared_blocks.clone();
            needed.intersection_of(ranges);
            let Some((start, end)) = needed.range_start().zip(needed.range_end()) else { return true };
            let extents = env.store.extents(self.coll(), &member.clone().into(), start, end - start);
            extents.is_ok_and(|extents| needed.is_subset_of(&extents.into_iter().collect()))
        })
    }

    /// The version of our copy of an object's head, including writes that the store does not show yet.
    fn head_version(&self, env: &Env, soid: &HObject) -> Option<EVersion> {
        let head = soid.head();
        match self.contexts.get(&head) {
            _ if self.missing.contains(&head) => None,
            Some(context) => context.obs.exists.then_some(context.obs.oi.version),
            None => self.stored_version(env.store, &head).ok()?,
        }
    }

    /// Names in a pull, without ranges, the members whose blocks its source may leave out. The source knows the PG's
    /// writes up to `last_known`.
    pub(crate) fn offer_relatives(
        &self,
        env: &Env,
        info: &mut ObjectRecoveryInfo,
        last_known: EVersion,
        may_use: impl Fn(&HObject) -> bool,
    ) {
        if !self.may_share_blocks(env) {
            return;
        }
        let (soid, has) = (&info.soid, |member: &HObject| may_use(member) && self.has_object(env.store, member));
        let (members, head_version) = if soid.is_snap() {
            (relatives(&info.ss, soid, has), self.head_version(env, soid))
        } else {
            // Our snapset is too old to show a rollback.
            let family = self.family(env, soid);
            let clones = family.clones.iter().rev().map(|snap| soid.with_snap(*snap));
            (nearest_and_oldest(clones.filter(has)), Some(info.version))
        };
        let is_known = |member: &HObject| {
            member.is_head() || self.stored_version(env.store, member).is_ok_and(|stored| stored <= Some(last_known))
        };
        if !members.is_empty() && members.iter().chain(info.clone_subset.keys()).all(is_known) {
            info.head_version = head_version;
            for member in members {
                info.clone_subset.entry(member).or_default();
            }
        }
    }

    /// Leaves out of the first answer to a pull what is shared with the members that it names.
    pub(crate) fn use_offered(&self, env: &Env, ours: &mut ObjectRecoveryInfo, asked: &ObjectRecoveryInfo) {
        let (Some(version), head) = (asked.head_version, ours.soid.head()) else { return };
        // The blocks come from the store, so the version must too.
        let is_same = self.stored_version(env.store, &head).is_ok_and(|stored| stored == Some(version));
        if is_same && !self.missing.contains(&head) && head <= self.info.last_backfill {
            self.leave_out_shared(env, &ours.ss.clone(), ours, |member| asked.clone_subset.contains_key(member));
            ours.head_version = Some(version);
        }
    }

    /// Whether no write has changed these ranges of the head since the source of a pull looked at it.
    pub(crate) fn is_head_unchanged(&self, env: &Env, info: &ObjectRecoveryInfo, ranges: &IntervalSet) -> bool {
        let Some((then, now)) = info.head_version.zip(self.head_version(env, &info.soid)) else { return false };
        let head = info.soid.head();
        changed_ranges(&self.log, (&head, then), (&head, now)).is_some_and(|mut changed| {
            changed.intersection_of(ranges);
            changed.is_empty()
        })
    }
}

#[cfg(test)]
mod tests {
    use types::SnapId;

    use super::*;

    /// Clones 1, 2, … with these overlaps.
    fn searched(overlaps: &[(u64, u64)], snap: SnapId, has: impl Fn(SnapId) -> bool) -> Vec<SnapId> {
        let clones = (1..).take(overlaps.len()).collect();
        let clone_overlap = (1..).zip(overlaps.iter().map(|range| IntervalSet::from_iter([*range]).into())).collect();
        let clone_size = (1..).zip(overlaps.iter().map(|_| 50)).collect();
        let set = SnapSet { clones, clone_overlap, clone_size, ..SnapSet::default() };
        relatives(&set, &HObject::default().with_snap(snap), |member| has(member.snap)).iter().map(|o| o.snap).collect()
    }

    #[test]
    fn distant_older_clones_are_searched_only_after_a_rollback() {
        let (written, rolled_back) = ([(10, 40), (0, 40), (10, 40), (0, 40)], [(10, 40), (0, 40), (10, 30), (0, 50)]);
        assert_eq!(searched(&written, 4, |_| true), [3, SNAP_HEAD]);
        assert_eq!(searched(&rolled_back, 4, |_| true), [3, 2, 1, SNAP_HEAD]);
        assert_eq!(searched(&rolled_back, SNAP_HEAD, |_| true), [4]);
        assert_eq!(searched(&rolled_back, SNAP_HEAD, |snap| snap != 4), [3, 2, 1]);
    }

    #[test]
    fn a_rollback_is_noticed_after_its_clone_was_trimmed() {
        // The first ten bytes were written before the snapshot that is gone, and the last twenty after it.
        assert_eq!(searched(&[(10, 20), (0, 30)], SNAP_HEAD, |_| true), [2, 1]);
        assert_eq!(searched(&[(10, 39), (0, 49)], SNAP_HEAD, |_| true), [2]);
    }

    #[test]
    fn the_search_does_not_grow_with_the_family() {
        assert_eq!(searched(&[(0, 0); 1000], 500, |_| true).len(), 2 * RELATIVES_MAX + OLDEST_MAX);
    }
}
