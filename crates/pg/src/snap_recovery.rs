//! Recovers a head and its clones without sending their shared data twice. The primary pulls the head first, because its
//! snapset says what the clones share. It pushes a clone first, because only clones never change.

use std::borrow::Cow;
use std::sync::Arc;

use messages::{ObjectRecoveryInfo, PullOp, PushOp};
use os::{ObjectRead, TxOp};
use types::{GHObject, HObject, IntervalSet, OsdId, SnapSet};

use crate::copy::PgCopy;
use crate::env::{Env, PgConfig};
use crate::object::SS_ATTR;
use crate::old_copy::is_old_copy;
use crate::ops::snapset_bytes;
use crate::primary::Primary;
use crate::snap_subsets::{Subsets, clone_subsets, head_subsets, shared_with_head};

/// Keeping this many bytes shared is worth waiting for a clone to arrive.
const SHARED_MIN: u64 = os::BLOCK;

fn subsets(env: &Env, family: &SnapSet, soid: &HObject, size: u64, has: impl Fn(&HObject) -> bool) -> Option<Subsets> {
    let limit = env.cfg.recover_clone_overlap_limit;
    match soid.is_snap() {
        // The snapset may be wrong.
        true if family.clone_size.get(&soid.snap) != Some(&size) => None,
        true => clone_subsets(family, soid, has, limit),
        false => Some(head_subsets(family, soid, size, has, limit)),
    }
}

/// What a source sends of its copy `ours` in answer to a pull.
pub(crate) fn to_send(env: &Env, mut ours: ObjectRecoveryInfo, pull: &PullOp) -> ObjectRecoveryInfo {
    let asked = &pull.recovery_info;
    // Later pulls of the head ask for what the first answer has left to be sent.
    if !ours.soid.is_snap() && pull.recovery_progress.first {
        let has = |clone: &HObject| asked.clone_subset.contains_key(clone);
        let found = head_subsets(&ours.ss, &ours.soid, ours.size, has, env.cfg.recover_clone_overlap_limit);
        (ours.copy_subset, ours.clone_subset) = (found.data, found.clones);
    }
    ours.copy_subset.intersection_of(&asked.copy_subset);
    ours
}

/// Whether a source provides all the data that a pull has asked for. If not, it answers an earlier pull: for less, or
/// with another version of the head.
pub(crate) fn provides_all(sent: &ObjectRecoveryInfo, asked: &ObjectRecoveryInfo) -> bool {
    let mut lacking = IntervalSet::from_iter([(0, sent.size)]);
    lacking.intersection_of(&asked.copy_subset);
    lacking.subtract(&sent.copy_subset);
    let named = sent.clone_subset.iter().filter(|(clone, _)| asked.clone_subset.contains_key(clone));
    named.for_each(|(_, ranges)| lacking.subtract(ranges));
    lacking.is_empty() && (sent.head_version.is_none() || sent.head_version == asked.head_version)
}

/// What is sent with a piece. Of a clone's family, the receiver needs only the clone's snapshots. Ceph sends the whole
/// snapset with every clone, which takes time in proportion to the square of their number.
///
/// A head's first piece has the snapset among its attributes as well, and no message could carry a large one twice.
pub(crate) fn for_receiver(cfg: &PgConfig, info: &ObjectRecoveryInfo) -> ObjectRecoveryInfo {
    if !info.soid.is_snap() {
        let ss = if cfg.is_small_snapset(snapset_bytes(&info.ss)) { info.ss.clone() } else { Arc::default() };
        return ObjectRecoveryInfo { ss, ..info.clone() };
    }
    let own = info.ss.clone_snaps.get(&info.soid.snap).map(|snaps| (info.soid.snap, snaps.clone()));
    let ss = SnapSet { seq: info.ss.seq, clone_snaps: own.into_iter().collect(), ..SnapSet::default() };
    ObjectRecoveryInfo { ss: ss.into(), ..info.clone() }
}

/// Restores the snapset of a head's first piece, if [`for_receiver`] has left it out.
pub(crate) fn restore_snapset(push: &mut PushOp) {
    if *push.recovery_info.ss == SnapSet::default()
        && push.soid.is_head()
        && let Some(Ok(set)) = push.attrset.get(SS_ATTR.as_bytes()).cloned().map(denc::from_bytes)
    {
        push.recovery_info.ss = set;
    }
}

impl PgCopy {
    /// The object to recover first: the head, if we lack that as well (Ceph: `recover_missing`).
    pub(crate) fn head_first<'a>(&self, soid: &'a HObject) -> Cow<'a, HObject> {
        if soid.is_snap() {
            let head = soid.head();
            if self.missing.contains(&head) {
                return Cow::Owned(head);
            }
        }
        Cow::Borrowed(soid)
    }

    /// The snapset of our copy of the head.
    pub(crate) fn family(&self, env: &Env, soid: &HObject) -> Arc<SnapSet> {
        let head = soid.head();
        if let Some(context) = self.contexts.get(&head) {
            return context.ssc.clone();
        }
        let raw = env.store.attr(self.coll(), &head.into(), SS_ATTR.as_bytes()).ok().flatten();
        raw.and_then(|raw| env.snapsets.decode(raw)).unwrap_or_default()
    }

    /// The same for a clone that is sent. If the snapset is damaged, our index of clones says which snapshots it has:
    /// without them, the receiver would never trim it.
    pub(crate) fn family_naming(&self, env: &Env, clone: &HObject) -> Arc<SnapSet> {
        let mut family = self.family(env, clone);
        if !family.clone_snaps.contains_key(&clone.snap)
            && let Ok(snaps) = self.snap_map.current(env.store, clone)
        {
            Arc::make_mut(&mut family).clone_snaps.insert(clone.snap, snaps.iter().rev().copied().collect());
        }
        family
    }

    /// Whether a scrub has found errors. Then recovery does not build on what a copy has already.
    pub(crate) fn has_scrub_errors(&self) -> bool {
        self.info.stats.stats.sum.num_scrub_errors != 0
    }

    /// Whether we have an object, and its data can stand for that of another.
    pub(crate) fn has_object(&self, store: &dyn ObjectRead, soid: &HObject) -> bool {
        let exists = || store.stat(self.coll(), &GHObject::from(soid.clone())).is_ok_and(|s| s.is_some());
        !self.missing.contains(soid) && exists() && !self.has_wrong_size(store, soid)
    }

    /// Limits the pull of a clone to the data that our other clones do not share. What a head shares is known only to its
    /// source, so its pull names our newest clone, without ranges. Older versions ignore that, and send everything.
    pub(crate) fn with_local_clones(
        &self,
        env: &Env,
        info: ObjectRecoveryInfo,
        is_intact: impl Fn(&HObject) -> bool,
    ) -> ObjectRecoveryInfo {
        let ss = self.family(env, &info.soid);
        let has = |clone: &HObject| is_intact(clone) && self.has_object(env.store, clone);
        if !info.soid.is_snap() {
            let newest = ss.clones.iter().rev().map(|snap| info.soid.with_snap(*snap)).find(has);
            let clone_subset = newest.into_iter().map(|clone| (clone, IntervalSet::new())).collect();
            return ObjectRecoveryInfo { clone_subset, ..info };
        }
        match clone_subsets(&ss, &info.soid, has, env.cfg.recover_clone_overlap_limit) {
            Some(Subsets { data, clones }) => {
                let size = ss.clone_size.get(&info.soid.snap).copied().unwrap_or(u64::MAX);
                ObjectRecoveryInfo { size, copy_subset: data, clone_subset: clones, ss, ..info }
            }
            None => info,
        }
    }

    /// Whether a pulled object can be completed with data of its family: a client may have written to the head since the
    /// pull was requested, and any member may have turned out to be damaged.
    pub(crate) fn still_shared(&self, env: &Env, info: &ObjectRecoveryInfo) -> bool {
        // This checks the ranges too, which may come from a wrong size in the snapset.
        if !self.has_clones(env, info) || !self.has_shared_blocks(env, info) {
            return false;
        }
        if !info.soid.is_snap() {
            return self.has_old_copies(env, info);
        }
        let head = info.soid.head();
        let Some(shared) = info.clone_subset.get(&head) else { return true };
        self.has_object(env.store, &head)
            && (shared.is_subset_of(&shared_with_head(&self.family(env, &head), info.soid.snap))
                || self.is_head_unchanged(env, info, shared))
    }

    /// Whether we have the clones whose data a push leaves out.
    pub(crate) fn has_clones(&self, env: &Env, info: &ObjectRecoveryInfo) -> bool {
        info.clone_subset.iter().all(|(member, ranges)| {
            member.is_same_family(&info.soid)
                && (is_old_copy(member, info) || self.has_object(env.store, member))
                && ranges.range_end() <= Some(info.size)
        })
    }

    /// Copies the data that a recovered object shares with other members of its family.
    pub(crate) fn copy_from_clones(&mut self, info: &ObjectRecoveryInfo) {
        let (coll, dest) = (self.coll(), GHObject::from(info.soid.clone()));
        for (clone, ranges) in info.clone_subset.iter().filter(|(member, _)| **member != info.soid) {
            for (off, len) in ranges.iter() {
                let (oid, dest) = (clone.clone().into(), dest.clone());
                self.txn.push(TxOp::CloneRange { coll, oid, dest, off, len, dest_off: off });
            }
        }
    }
}

impl Primary {
    /// Whether a push to an OSD can rely on this member. The head does not count, because clients may write to it meanwhile.
    pub(crate) fn has_clone(&self, osd: OsdId, member: &HObject) -> bool {
        let is_recovered = self.peers.missing.get(&osd).is_some_and(|missing| !missing.contains(member));
        member.is_snap() && is_recovered && self.is_backfilled_at(osd, member)
    }

    /// Leaves out of a push what the receiver already has in clones, according to the snapset.
    pub(crate) fn with_clones_of(
        &self,
        pg: &PgCopy,
        env: &Env,
        osd: OsdId,
        family: &SnapSet,
        info: ObjectRecoveryInfo,
    ) -> ObjectRecoveryInfo {
        let is_repair = self.scrub.repairs.is_repairing(&info.soid);
        let is_intact = |clone: &HObject| match is_repair {
            true => self.scrub.may_repair_from(&info.soid, clone, osd),
            // A target of backfill has got most of them just now, and whole clones could fill its disk.
            false => !pg.has_scrub_errors() || self.backfill_targets.contains(&osd),
        };
        let has =
            |clone: &HObject| self.has_clone(osd, clone) && is_intact(clone) && self.given_up.trusts_overlaps(clone);
        match subsets(env, family, &info.soid, info.size, has) {
            Some(Subsets { data, clones }) => ObjectRecoveryInfo { copy_subset: data, clone_subset: clones, ..info },
            None => info,
        }
    }

    /// Leaves out the further [blocks](crate::shared_blocks) that the object shares with the receiver's clones.
    pub(crate) fn leave_out_shared(
        &self,
        pg: &PgCopy,
        env: &Env,
        osd: OsdId,
        family: &SnapSet,
        info: &mut ObjectRecoveryInfo,
    ) {
        // The first release would also share holes.
        if !self.scrub.repairs.is_repairing(&info.soid) && self.peers.keep_old_data.contains(&osd) {
            let has = |clone: &HObject| self.has_clone(osd, clone) && !self.recovery.is_settling(clone);
            pg.leave_out_shared(env, family, info, has);
        }
    }

    /// The clone that a replica should get before a head, even if we have to pull it first. Otherwise the replica would
    /// store their shared data twice.
    pub(crate) fn clone_to_push_first(&self, pg: &PgCopy, env: &Env, head: &HObject) -> Option<HObject> {
        if !head.is_head() || pg.missing.contains(head) || self.scrub.repairs.is_repairing(head) {
            return None;
        }
        let lacking_head = self.replicas_lacking(pg, head);
        if lacking_head.is_empty() {
            return None;
        }
        let family = pg.family(env, head);
        let can_go_first = |clone: &HObject| {
            self.missing_loc.needs(clone).is_some_and(|item| !item.is_delete)
                && !self.missing_loc.is_unfound(clone)
                && !self.scrub.repairs.is_repairing(clone)
                && self.replicas_lacking(pg, clone).iter().any(|osd| lacking_head.contains(osd))
        };
        let newest = head.with_snap(*family.clones.last()?);
        let overlap = shared_with_head(&family, newest.snap);
        if overlap.size() >= SHARED_MIN && can_go_first(&newest) {
            return Some(newest);
        }
        // After a rollback, the rest may be in another clone.
        if !pg.is_awaited(head) {
            // Only our disk can tell which one, so we need them all.
            let lacking = self.missing_loc.clones_of(head).map(|(clone, _)| clone);
            if let Some(clone) = lacking.filter(|clone| pg.missing.contains(clone)).find(|clone| can_go_first(clone)) {
                return Some(clone.clone());
            }
        }
        let mut rest = IntervalSet::from_iter([(0, u64::MAX)]);
        rest.subtract(&overlap);
        let shared = pg.shared_blocks(env, (&family, head), &rest, can_go_first);
        shared.into_iter().max_by_key(|(_, ranges)| ranges.size()).map(|(clone, _)| clone)
    }

    /// Whether the backfill of an object should wait for a clone that is being sent and shares data with it.
    pub(crate) fn waits_for_family(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> bool {
        if !self.backfill.in_flight().any(|o| o.is_same_family(soid)) {
            return false;
        }
        let is_in_flight = |clone: &HObject| clone.is_snap() && self.backfill.is_in_flight(clone);
        let size = env.store.stat(pg.coll(), &soid.clone().into()).ok().flatten().map_or(0, |s| s.size);
        let (family, whole) = (pg.family(env, soid), IntervalSet::from_iter([(0, size)]));
        let shared = subsets(env, &family, soid, size, is_in_flight);
        shared.is_some_and(|s| s.clones.values().map(IntervalSet::size).sum::<u64>() >= SHARED_MIN)
            || !pg.shared_blocks(env, (&family, soid), &whole, is_in_flight).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(data: (u64, u64), clone: Option<(u64, u64)>) -> ObjectRecoveryInfo {
        let clone_subset = clone.map(|range| (HObject::default().with_snap(4), [range].into_iter().collect()));
        let (copy_subset, clone_subset) = ([data].into_iter().collect(), clone_subset.into_iter().collect());
        ObjectRecoveryInfo { size: 100, copy_subset, clone_subset, ..ObjectRecoveryInfo::default() }
    }

    #[test]
    fn the_answer_to_a_pull_of_a_part_is_not_taken_for_the_whole_object() {
        let (whole, part) = (info((0, u64::MAX), None), info((0, 10), Some((10, 90))));
        assert!(provides_all(&info((0, 100), None), &whole));
        assert!(provides_all(&info((0, 10), None), &part));
        assert!(!provides_all(&info((0, 10), None), &whole));
        assert!(provides_all(&part, &info((0, u64::MAX), Some((0, 0)))));
        assert!(!provides_all(&part, &whole));
    }

    #[test]
    fn an_answer_that_relies_on_an_earlier_head_is_not_taken() {
        let at = |version| ObjectRecoveryInfo {
            head_version: Some(types::EVersion::new(1, version)),
            ..info((0, 10), Some((10, 90)))
        };
        assert!(provides_all(&at(2), &at(2)));
        assert!(!provides_all(&at(1), &at(2)));
    }
}
