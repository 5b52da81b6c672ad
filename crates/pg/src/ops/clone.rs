//! Snapshots: finding the clone for a snapshot, cloning at the first write after a snapshot, and rolling back.
//!
//! A head and its clones, oldest first, form a family. A clone holds the object's state at the snapshots in its
//! `clone_snaps`; `clone_overlap` has the ranges that it shares with the next newer member, to account for space.
//! Recovery copies these ranges from one member to another, so whatever changes a member's data must remove them there.
//!
//! Ceph: `PrimaryLogPG::find_object_context`, `make_writeable`, `_rollback_to`.

use std::cmp::Reverse;
use std::sync::Arc;

use bytes::Bytes;
use denc::{Encoder, to_bytes};
use messages::MOSDOp;
use os::TxOp;
use types::errno::{EBUSY, EINVAL, EIO, ENOENT};
use types::osd_op::op_flag;
use types::{HObject, IntervalSet, LogEntry, LogOp, ObjectInfo, SNAP_HEAD, SnapId, SnapSet, object_flag, osd_flag};

use super::exec::{Exec, OI_NAME, SS_NAME, Step, Stop};
use super::limits::OVERLAP_RANGES_KEPT;
use super::precheck::context_of;
use super::{Blocked, OpEnv};
use crate::injected_bugs::{self, Bug};
use crate::object::{ObjectContext, ObjectState};

/// How the names of images' data objects begin, in formats 2 and 1.
const IMAGE_DATA_PREFIXES: [&[u8]; 2] = [b"rbd_data.", b"rb."];

/// The object that holds the requested state.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    Object(HObject),
    Nothing,
}

/// Finds the member of a family that holds the state at `snap`. The head must be readable.
pub(super) fn find(env: &OpEnv, head: &HObject, snapset: &SnapSet, snap: SnapId, map_to_clone: bool) -> Step<Found> {
    if snap == SNAP_HEAD || snap > snapset.seq {
        return Ok(Found::Object(head.clone()));
    }
    let clone = match map_to_clone {
        true => snapset.clones.iter().find(|c| **c == snap),
        false => snapset.clones.iter().find(|c| **c >= snap),
    };
    let Some(clone) = clone else { return Ok(Found::Nothing) };
    let soid = available(env, head.with_snap(*clone))?;
    let holds = snapset.clone_snaps.get(clone).is_some_and(|snaps| snaps.contains(&snap));
    let removed = env.removed_snaps.is_some_and(|r| r.contains(snap));
    Ok(if map_to_clone || holds && !removed { Found::Object(soid) } else { Found::Nothing })
}

/// Like [`find`], but unlike in Ceph, a removed snapshot of an image shows a deep copy the next state that still exists.
///
/// librbd 16 copies an image by listing each object's clones and reading them at their newest snapshots, even removed
/// ones. It takes ENOENT for a hole, and of later states it copies only what has changed. So a deep copy or migration
/// would silently lose data of the image and its other snapshots. The next state has all the data that they need.
///
/// Its reads have the flag `NOCACHE`. Those through the parent of a clone do not, and need ENOENT: their client may not know
/// yet that the clone was flattened.
pub(super) fn find_for_read(env: &OpEnv, head: &HObject, snapset: &SnapSet, msg: &MOSDOp) -> Step<Found> {
    let (snap, map_to_clone) = (msg.hobj.snap, msg.has_flag(osd_flag::MAP_SNAP_CLONE));
    let may_be_copy = msg.ops.iter().any(|op| op.flags & op_flag::FADVISE_NOCACHE != 0);
    if !may_be_copy || !is_removed_snap_of_image(env, head, snap) || map_to_clone {
        return find(env, head, snapset, snap, map_to_clone);
    }
    match snapset.clones.iter().find(|c| **c >= snap) {
        Some(clone) => available(env, head.with_snap(*clone)).map(Found::Object),
        None => Ok(Found::Object(head.clone())),
    }
}

fn is_removed_snap_of_image(env: &OpEnv, head: &HObject, snap: SnapId) -> bool {
    let is_removed = env.removed_snaps.is_some_and(|r| r.contains(snap)) || env.purged_snaps.contains(snap);
    is_removed && IMAGE_DATA_PREFIXES.iter().any(|prefix| head.oid.as_bytes().starts_with(prefix))
}

fn available(env: &OpEnv, clone: HObject) -> Step<HObject> {
    if env.availability.is_missing(&clone) { Err(Stop::Blocked(Blocked::Missing(clone))) } else { Ok(clone) }
}

impl Exec<'_, '_> {
    /// `LIST_SNAPS`: `obj_list_snap_response_t`.
    pub fn list_snaps(&mut self) -> Step<Bytes> {
        self.stats.num_rd += 1;
        let set = &self.snapset;
        let mut e = Encoder::new(0);
        let mut complete = true;
        e.versioned(2, 1, |e| {
            e.u32((set.clones.len() + usize::from(self.is_visible())) as u32);
            for clone in &set.clones {
                let parts = (set.clone_snaps.get(clone), set.clone_overlap.get(clone), set.clone_size.get(clone));
                let (Some(snaps), Some(overlap), Some(size)) = parts else {
                    complete = false;
                    return;
                };
                // The reply lists the oldest first, the snapset the newest.
                let snaps: Vec<SnapId> = snaps.iter().rev().copied().collect();
                put_clone_info(e, *clone, &snaps, &overlap.iter().collect::<Vec<_>>(), *size);
            }
            if self.is_visible() {
                put_clone_info(e, SNAP_HEAD, &[], &[], self.obs.oi.size);
            }
            e.u64(set.seq);
        });
        if complete { Ok(e.finish()) } else { Err(EINVAL.into()) }
    }

    /// Clones the object at the first write after a snapshot. Returns the clone's log entry and context, and its changes,
    /// which must come first in the transaction.
    pub fn make_writeable(&mut self) -> Option<(TxnHead, LogEntry, ObjectContext)> {
        self.account_flags();
        let forgotten = !self.is_visible() && injected_bugs::has(Bug::SkippedClone);
        let cloned = (self.needs_clone() && !forgotten).then(|| self.clone_head());
        self.account_overlap();
        if self.snapc.seq > self.snapset.seq {
            let set = Arc::make_mut(&mut self.snapset);
            set.seq = self.snapc.seq;
            set.snaps.clear();
        }
        cloned
    }

    /// Whether this is the first write to the object after a snapshot.
    pub fn needs_clone(&self) -> bool {
        let existed = self.before.exists && !self.before.oi.is_whiteout();
        existed && self.snapc.snaps.first().is_some_and(|s| *s > self.snapset.seq)
    }

    /// Waits if recovery has yet to delete an earlier clone of the same name, which an operator has given up.
    pub fn check_clone_name(&self) -> Step {
        let clone = self.needs_clone().then(|| self.soid().with_snap(self.snapc.seq));
        match clone.filter(|clone| self.env.availability.is_degraded(clone)) {
            Some(clone) => Err(Stop::Blocked(Blocked::Missing(clone))),
            None => Ok(()),
        }
    }

    /// Updates the dirty flag, which every write sets, and the statistics that depend on flags.
    fn account_flags(&mut self) {
        let was_dirty = self.before.oi.test_flag(object_flag::DIRTY);
        let oi = &mut self.obs.oi;
        if self.obs.exists && !self.undirty {
            oi.set_flag(object_flag::DIRTY);
        } else {
            oi.clear_flag(object_flag::DIRTY);
        }
        self.stats.num_objects_dirty += i64::from(oi.test_flag(object_flag::DIRTY)) - i64::from(was_dirty);
        let had_omap = self.before.exists && self.before.oi.is_omap();
        let has_omap = self.obs.exists && oi.is_omap();
        self.stats.num_objects_omap += i64::from(has_omap) - i64::from(had_omap);
    }

    fn clone_head(&mut self) -> (TxnHead, LogEntry, ObjectContext) {
        let coid = self.soid().with_snap(self.snapc.seq);
        let snaps: Vec<SnapId> = self.snapc.snaps.iter().copied().take_while(|s| *s > self.snapset.seq).collect();
        let (version, before) = (self.env.next_version, &self.before.oi);
        let info = ObjectInfo {
            soid: coid.clone(),
            version,
            prior_version: before.version,
            watchers: sorted::SortedMap::new(),
            ..before.clone()
        };
        let coll = self.coll();
        let oi = to_bytes(&info, types::features::ALL);
        let head = TxnHead(vec![
            TxOp::Clone { coll, oid: self.goid.clone(), dest: coid.clone().into() },
            TxOp::SetAttrs { coll, oid: coid.clone().into(), attrs: [(OI_NAME.clone(), oi)].into() },
            TxOp::RmAttr { coll, oid: coid.clone().into(), name: SS_NAME.clone() },
        ]);
        self.stats.num_objects += 1;
        self.stats.num_object_clones += 1;
        self.stats.num_objects_dirty += i64::from(info.test_flag(object_flag::DIRTY));
        self.stats.num_objects_omap += i64::from(info.is_omap());
        let mut entry = LogEntry {
            op: LogOp::Clone,
            soid: coid,
            version,
            prior_version: before.version,
            user_version: before.user_version,
            mtime: self.obs.oi.mtime,
            ..LogEntry::default()
        };
        entry.set_snaps(&snaps);
        let (clone, set) = (entry.soid.snap, Arc::make_mut(&mut self.snapset));
        set.clones.push(clone);
        set.clone_size.insert(clone, info.size);
        set.clone_overlap.insert(clone, Arc::new([(0, info.size)].into_iter().collect()));
        set.clone_snaps.insert(clone, snaps);
        let context = ObjectContext { obs: ObjectState { exists: true, oi: info }, ssc: Arc::default() };
        (head, entry, context)
    }

    /// Removes the written ranges from the overlap with the newest clone. From now on they need space twice.
    fn account_overlap(&mut self) {
        if self.snapset.clones.is_empty() {
            return;
        }
        let Some((_, newest)) = self.snapset.clone_overlap.last_key_value() else { return };
        let mut unshared = std::mem::take(&mut self.modified);
        unshared.intersection_of(newest);
        if unshared.is_empty() {
            return;
        }
        let overlaps = &mut Arc::make_mut(&mut self.snapset).clone_overlap;
        let older: usize = overlaps.values().rev().skip(1).map(|overlap| overlap.num_intervals()).sum();
        let Some(mut newest) = overlaps.last_entry() else { return };
        let newest = Arc::make_mut(newest.get_mut());
        newest.subtract(&unshared);
        self.stats.num_bytes += unshared.size().cast_signed();
        // Unlike in Ceph, a snapset stays small. It is always safe to say that less is shared than really is.
        if older + newest.num_intervals() > self.env.cfg.overlap_ranges_max {
            let kept = largest_ranges(newest, OVERLAP_RANGES_KEPT);
            self.stats.num_bytes += (newest.size() - kept.size()).cast_signed();
            *newest = kept;
        }
    }

    /// `ROLLBACK`: restores the head to its state at a snapshot, deleting it if it did not exist then.
    pub fn rollback(&mut self, snap: SnapId) -> Step {
        let head = self.soid().clone();
        // Ceph deletes the object, so removing the snapshot during a rollback would erase the rest of the image. librbd takes
        // ENOENT for success.
        if is_removed_snap_of_image(self.env, &head, snap) {
            return Err(EINVAL.into());
        }
        let found = match self.before.exists {
            true => find(self.env, &head, &self.snapset, snap, false)?,
            false => Found::Nothing,
        };
        let source = match found {
            // The head has not changed since. This write may still have to clone it.
            Found::Object(soid) if soid == head && !self.before.oi.is_whiteout() => {
                self.modify = true;
                return Ok(());
            }
            // Every member restores the head from its own copy of the clone.
            Found::Object(soid) if soid != head && self.env.availability.is_degraded(&soid) => {
                return Err(Stop::Blocked(Blocked::Missing(soid)));
            }
            Found::Object(soid) if soid != head => soid,
            _ => return self.rollback_to_nothing(),
        };
        // A clone that our disk has lost or damaged comes from another copy first.
        let clone = context_of(self.env, &source, || false)?.obs;
        if !clone.exists {
            // The snapset has it, so it is lost, and there is no other copy. Ceph would delete the head as well.
            return Err(EIO.into());
        }
        if clone.oi.is_whiteout() {
            return self.rollback_to_nothing();
        }
        self.restore(snap, clone.oi);
        Ok(())
    }

    fn rollback_to_nothing(&mut self) -> Step {
        if !self.before.oi.watchers.is_empty() {
            return Err(EBUSY.into());
        }
        match self.delete() {
            // It does not exist anyway.
            Err(Stop::Errno(ENOENT)) => Ok(()),
            other => other,
        }
    }

    fn restore(&mut self, snap: SnapId, from: ObjectInfo) {
        let coll = self.coll();
        if self.obs.exists {
            self.push(TxOp::Remove { coll, oid: self.goid.clone() });
        }
        self.push(TxOp::Clone { coll, oid: from.soid.clone().into(), dest: self.goid.clone() });
        // The head shares the ranges that this clone and all newer ones share.
        let mut shared: Option<IntervalSet> = None;
        for overlap in self.snapset.clone_overlap.range(snap..).map(|(_, o)| o) {
            self.visited += 1 + overlap.num_intervals() as u64;
            match &mut shared {
                Some(s) => s.intersection_of(overlap),
                None => shared = Some(IntervalSet::clone(overlap)),
            }
        }
        let size = self.obs.oi.size;
        let mut modified: IntervalSet = [(0, size)].into_iter().collect();
        modified.subtract(&shared.unwrap_or_default());
        self.modified.union_of(&modified);
        self.create_object();
        self.clean.mark_data_region_dirty(0, size.max(from.size));
        self.clean.mark_omap_dirty();
        self.resize(from.size);
        self.note_alloc_hint(from.expected_object_size, from.expected_write_size, from.alloc_hint_flags);
        let oi = &mut self.obs.oi;
        const COPIED: u32 = object_flag::DATA_DIGEST | object_flag::OMAP_DIGEST | object_flag::OMAP;
        oi.flags = oi.flags & !COPIED | from.flags & COPIED;
        (oi.data_digest, oi.omap_digest) = (from.data_digest, from.omap_digest);
    }
}

fn largest_ranges(set: &IntervalSet, count: usize) -> IntervalSet {
    let mut ranges: Vec<(u64, u64)> = set.iter().collect();
    ranges.sort_by_key(|(_, len)| Reverse(*len));
    ranges.into_iter().take(count).collect()
}

/// Operations that must come before all others in the transaction.
pub(super) struct TxnHead(pub Vec<TxOp>);

/// `clone_info`.
fn put_clone_info(e: &mut Encoder, clone: SnapId, snaps: &[SnapId], overlap: &[(u64, u64)], size: u64) {
    e.versioned(1, 1, |e| {
        e.u64(clone);
        e.seq(snaps.iter());
        e.seq(overlap.iter());
        e.u64(size);
    });
}
