//! Makes a head's snapset from the clones that exist: on an operator's command ([`crate::scrub`]), and after an object was
//! given up ([`crate::given_up`]).
//!
//! | part of the snapset | source |
//! |---|---|
//! | clones | the clones that the primary has |
//! | sizes | their object infos |
//! | snapshots of a clone | the index of clones ([`crate::snap_map`]) without those that were trimmed, else the old snapset, else the clone's own id |
//! | overlaps | none, which is always valid |
//! | `seq` | the old snapset, so that a read at a lost snapshot does not return the head. If that does not decode, the newest clone; the next write may then make an unneeded clone |
//!
//! Clones without a head get a whiteout, as if a client had deleted the object.

use std::collections::BTreeMap;
use std::sync::Arc;

use os::{ObjectRead, ReadError};
use types::{GHObject, HObject, LogEntry, ObjectInfo, SnapId, SnapSet, object_flag};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::{ObjectContext, ObjectState, SS_ATTR, read_object_info};
use crate::ops;
use crate::primary::Primary;

/// How many objects are listed at a time in search of a head's clones.
const LIST_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A repair has found the snapset wrong on all copies, and no member has a clone that the primary lacks.
    Damaged,
    /// The snapset was right at its time. A clone in it that we lack stays unless it was deleted or trimmed since.
    GivenUp,
}

pub(crate) struct RebuiltSnapset {
    /// A whiteout without a version if there is no head.
    pub head: ObjectInfo,
    pub snapset: SnapSet,
    /// Whether the stored snapset and the index have these clones and snapshots already, and its overlaps can be trusted.
    pub is_unchanged: bool,
    /// Clones whose snapshots the index does not have.
    pub guessed: Vec<SnapId>,
    /// Clones whose entry in the index may be wrong on a member.
    to_index: Vec<HObject>,
}

impl RebuiltSnapset {
    pub fn lacks_head(&self) -> bool {
        self.head.version.is_zero()
    }
}

impl PgCopy {
    pub(crate) fn rebuild_snapset(
        &self,
        store: &dyn ObjectRead,
        head: &HObject,
        reason: Reason,
    ) -> Result<RebuiltSnapset, ReadError> {
        let (coll, oid) = (self.coll(), GHObject::from(head.clone()));
        let info = match store.stat(coll, &oid)? {
            Some(_) => ObjectInfo { soid: head.clone(), ..self.required_info(store, head)? },
            None => ObjectInfo { flags: object_flag::WHITEOUT, ..ObjectInfo::new(head.clone()) },
        };
        let old = store.attr(coll, &oid, SS_ATTR.as_bytes())?;
        let old = old.and_then(|raw| denc::from_bytes::<SnapSet>(raw).ok()).unwrap_or_default();
        let old_snaps = |clone: SnapId| old.clone_snaps.get(&clone).cloned().unwrap_or_else(|| vec![clone]);
        let trusts_old = reason == Reason::GivenUp;
        let is_gone = |clone| {
            let soid = head.with_snap(clone);
            self.was_deleted(&soid) || self.was_trimmed(store, &soid, &old_snaps(clone))
        };
        let kept = old.clone_size.iter().filter(|(clone, _)| trusts_old && !is_gone(**clone));
        let mut clones: BTreeMap<SnapId, (u64, Vec<SnapId>)> =
            kept.map(|(clone, size)| (*clone, (*size, old_snaps(*clone)))).collect();
        let (mut guessed, mut to_index) = (Vec::new(), Vec::new());
        for clone in self.stored_clones(store, head)? {
            let indexed: Vec<SnapId> = self.snap_map.current(store, &clone)?.into_iter().rev().collect();
            let listed = old.clone_snaps.get(&clone.snap);
            let mut snaps = self.untrimmed(&indexed, listed.filter(|_| trusts_old));
            if snaps.is_empty() {
                snaps = old_snaps(clone.snap);
                guessed.push(clone.snap);
            }
            // Recovery fills a member's index from the old snapset.
            if snaps != indexed || listed.is_some_and(|listed| *listed != snaps) {
                to_index.push(clone.clone());
            }
            clones.insert(clone.snap, (self.required_info(store, &clone)?.size, snaps));
        }
        let newest = clones.keys().next_back().copied().unwrap_or(0);
        let mut snapset = SnapSet { seq: old.seq.max(newest), ..SnapSet::default() };
        for (clone, (size, snaps)) in clones {
            snapset.clones.push(clone);
            snapset.clone_size.insert(clone, size);
            snapset.clone_overlap.insert(clone, Arc::default());
            snapset.clone_snaps.insert(clone, snaps);
        }
        let overlaps_hold = !trusts_old || old.clone_overlap.values().all(|overlap| overlap.is_empty());
        let is_unchanged = snapset.clone_snaps == old.clone_snaps && to_index.is_empty() && overlaps_hold;
        Ok(RebuiltSnapset { head: info, snapset, is_unchanged, guessed, to_index })
    }

    /// Whether the log says why an object is gone. Otherwise our disk may have lost it.
    pub(crate) fn was_deleted(&self, soid: &HObject) -> bool {
        self.log.newest(soid).is_some_and(LogEntry::is_delete)
    }

    /// Whether these snapshots of a clone have all been removed, and the index no longer has it.
    fn was_trimmed(&self, store: &dyn ObjectRead, clone: &HObject, snaps: &[SnapId]) -> bool {
        let removed = self.map.removed_snaps_queue.get(&clone.pool);
        self.untrimmed(snaps, None).iter().all(|snap| removed.is_some_and(|removed| removed.contains(*snap)))
            && self.snap_map.current(store, clone).is_ok_and(|indexed| indexed.is_empty())
    }

    /// A clone's snapshots in the index, without those that were trimmed as far as we know. A reverted clone has missed that.
    fn untrimmed(&self, indexed: &[SnapId], in_snapset: Option<&Vec<SnapId>>) -> Vec<SnapId> {
        let purged = [&self.info.purged_snaps, &self.more_purged, &self.recently_purged];
        let is_purged = |snap| purged.iter().any(|snaps| snaps.contains(snap));
        let is_left = |snap: &SnapId| !is_purged(*snap) && in_snapset.is_none_or(|listed| listed.contains(snap));
        indexed.iter().copied().filter(is_left).collect()
    }

    /// The info of an object that exists.
    fn required_info(&self, store: &dyn ObjectRead, soid: &HObject) -> Result<ObjectInfo, ReadError> {
        let (coll, oid) = (self.coll(), GHObject::from(soid.clone()));
        let info = read_object_info(store, coll, &oid)?;
        info.ok_or_else(|| ReadError::Io { coll, oid: Box::new(oid), off: 0, why: "it has no object info".into() })
    }

    fn stored_clones(&self, store: &dyn ObjectRead, head: &HObject) -> Result<Vec<HObject>, ReadError> {
        let (mut clones, mut next) = (Vec::new(), Some(GHObject::from(head.with_snap(0))));
        while let Some(from) = next.filter(|from| from.hobj < *head) {
            let found;
            (found, next) = store.list(self.coll(), &from, LIST_MAX)?;
            clones.extend(found.into_iter().map(|o| o.hobj).filter(|o| o.is_snap() && o.is_same_family(head)));
        }
        Ok(clones)
    }
}

impl Primary {
    /// Stores the snapset on all members. The head must not be locked.
    pub(crate) fn write_snapset(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        rebuilt: RebuiltSnapset,
    ) -> Result<(), ReadError> {
        let is_stored = !rebuilt.lacks_head();
        let RebuiltSnapset { head: oi, snapset, to_index, .. } = rebuilt;
        let head = oi.soid.clone();
        // The next scrub counts the clones and their bytes again.
        pg.info.stats.stats_invalid = true;
        if oi.is_whiteout() && snapset.clones.is_empty() {
            // No trimming would ever remove it.
            let remove = |op_env: &mut ops::OpEnv| Ok(is_stored.then(|| ops::remove_whiteout(op_env, &oi)));
            return self.write_internally(pg, env, &head, remove).map(drop);
        }
        // The stored snapset may not decode, so the context cannot be loaded from the store.
        pg.contexts.put(ObjectContext { obs: ObjectState { exists: true, oi }, ssc: snapset.clone().into() });
        self.write_internally(pg, env, &head, |op_env| ops::record_rebuilt(op_env, &head, snapset))?;
        // Each member updates its index from the log entries.
        for clone in to_index {
            self.write_internally(pg, env, &head, |op_env| ops::record_digests(op_env, &clone, None, None))?;
        }
        Ok(())
    }
}
