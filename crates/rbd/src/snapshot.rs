//! Creates, removes and protects snapshots, and rolls images back to them.

use cls::rbd::{BitVector, ChildSpec, SnapshotNamespace, features};
use denc::{ByteStr, to_bytes};
use sorted::SortedSet;
use types::errno::{EBUSY, EEXIST, EINVAL, ENOENT, ENOSYS, EOPNOTSUPP, ESTALE, EUCLEAN};
use types::{SNAP_HEAD, SnapId};

use crate::cluster::{Errno, Pool, Result};
use crate::data::Change;
use crate::directory::CHILDREN;
use crate::header::{Snap, flag};
use crate::image::{Image, State};
use crate::notify::{Operation, snap_flag};
use crate::object_map::{self, ObjectMap, map_object};
use crate::work::{Progress, each};
use crate::{journal, lock, remove};

/// `RBD_PROTECTION_STATUS_*`.
mod protection {
    pub const UNPROTECTED: u8 = 0;
    pub const UNPROTECTING: u8 = 1;
    pub const PROTECTED: u8 = 2;
}

/// Whether to ask clients that use the image to pause writes for a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quiesce {
    Skip,
    /// Ignore errors.
    Try,
    Must,
}

pub(crate) fn missing_is_fine(errno: Errno) -> Result<()> {
    if errno == ENOENT { Ok(()) } else { Err(errno) }
}

/// Whether a snapshot is in the trash, but no clone needs it.
fn is_unused(snap: &Snap) -> bool {
    snap.is_in_trash() && snap.child_count == 0
}

/// The name that a snapshot in the trash had if it was a user's.
fn original_name(snap: &Snap) -> Option<&str> {
    match &snap.namespace {
        SnapshotNamespace::Trash { original_name, original_kind: 0 } => {
            std::str::from_utf8(original_name.as_bytes()).ok()
        }
        _ => None,
    }
}

impl Image {
    /// # Errors
    /// EEXIST if the name is taken; EDQUOT if the limit is reached; the errno of a client that refuses to pause.
    pub fn snap_create(&self, name: &str, quiesce: Quiesce) -> Result<()> {
        self.snap_create_as(name, &SnapshotNamespace::User, quiesce)
    }

    pub(crate) fn snap_create_as(&self, name: &str, namespace: &SnapshotNamespace, quiesce: Quiesce) -> Result<()> {
        // Check this before acquiring the lock, which can take a while.
        if self.header()?.snap_named(name).is_some() {
            return Err(EEXIST);
        }
        let flags = match quiesce {
            Quiesce::Skip => snap_flag::SKIP_QUIESCE,
            Quiesce::Try => snap_flag::IGNORE_QUIESCE_ERROR,
            Quiesce::Must => 0,
        };
        let operation = Operation::SnapCreate { name: name.into(), namespace: namespace.clone(), flags };
        if self.acquire_or_delegate(operation, &crate::quiet)? {
            return Ok(());
        }
        let request = u64::from(self.meta.cluster().random());
        // Not while we hold the state: a client may need the lock to flush.
        let paused = if quiesce == Quiesce::Skip { Ok(()) } else { self.quiesce(request, true) };
        let result = match (paused, quiesce) {
            (Err(errno), Quiesce::Must) => Err(errno),
            _ => self.add_snap_now(name, namespace),
        };
        // Before clients resume: without an exclusive lock, only this tells them of the snapshot.
        self.notify_change();
        if quiesce != Quiesce::Skip {
            // If this fails, clients resume after a timeout.
            let _ = self.quiesce(request, false);
        }
        result
    }

    fn add_snap_now(&self, name: &str, namespace: &SnapshotNamespace) -> Result<()> {
        let mut state = self.writable_state_mut()?;
        if state.header.snap_named(name).is_some() {
            return Err(EEXIST);
        }
        // The snapshot would lack writes that were acknowledged.
        if state.header.has(features::JOURNALING) && journal::needs_replay(&self.meta, &self.id)? {
            return Err(EUCLEAN);
        }
        let added = self.add_snap(&mut state, name, namespace);
        self.drop_unused_snaps(&mut state);
        added
    }

    /// How many snapshots users may create, if there is a limit.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn snap_limit(&self) -> Result<Option<u64>> {
        match self.pool().ask(&self.header_object(), "rbd", "snapshot_get_limit", &[]) {
            Ok(u64::MAX) | Err(EOPNOTSUPP) => Ok(None),
            limit => limit.map(Some),
        }
    }

    fn add_snap(&self, state: &mut State, name: &str, namespace: &SnapshotNamespace) -> Result<()> {
        let id = loop {
            let id = self.data.new_snap()?;
            let input = to_bytes(&(ByteStr::from(name), (id, namespace.clone())), 0);
            match self.meta.change(&self.header_object(), "snapshot_add", &input) {
                Ok(()) => break id,
                // Another client has taken a snapshot with a newer ID.
                Err(ESTALE) => {}
                // The ID must not be removed: if only the reply was lost, the snapshot exists. Otherwise no data belongs to it.
                Err(errno) => return Err(errno),
            }
        };
        // The next writes must contain the new snapshot.
        self.refresh(state)?;
        if state.map.is_some() {
            self.create_snap_map(state, id).inspect_err(|_| {
                let _ = object_map::invalidate(&self.meta, &self.id, id);
            })?;
            state.map = Some(ObjectMap::open(&self.meta, &self.id, &state.header)?);
        }
        Ok(())
    }

    /// Copies the image's map for the snapshot, and marks all objects in the image's map as unchanged.
    fn create_snap_map(&self, state: &State, id: SnapId) -> Result<()> {
        let head = map_object(&self.id, SNAP_HEAD);
        let map = self.meta.run(self.meta.object(&head[..]).read(0, 0))?.data(0);
        self.meta.run(self.meta.object(map_object(&self.id, id)).write_full(map))?;
        if state.header.has(features::FAST_DIFF) {
            let op = self.meta.object(head).call("lock", "assert_locked", &lock::assertion(), false);
            self.meta.run(op.call("rbd", "object_map_snap_add", &[], true))?;
        }
        Ok(())
    }

    /// Removes a snapshot. If it still has clones, it is moved to the trash, and removed together with the last clone. Also
    /// completes a removal that was interrupted when the snapshot had lost its name already.
    ///
    /// # Errors
    /// EBUSY if the snapshot is protected.
    pub fn snap_remove(&self, name: &str) -> Result<()> {
        let header = self.header()?;
        match header.snap_named(name) {
            Some(snap) if snap.is_protected => Err(EBUSY),
            Some(snap) if self.acquire_or_delegate(Operation::remove(snap), &crate::quiet)? => Ok(()),
            Some(snap) => self.snap_remove_id(snap.id),
            None => {
                let unfinished =
                    header.snaps.values().find(|snap| is_unused(snap) && original_name(snap) == Some(name));
                self.snap_remove_id(unfinished.ok_or(ENOENT)?.id)
            }
        }
    }

    /// # Errors
    /// EBUSY if the snapshot is protected, or is in the trash and has clones.
    pub fn snap_remove_id(&self, id: SnapId) -> Result<()> {
        let mut state = self.writable_state_mut()?;
        let removed = self.drop_snap(&mut state, id);
        self.drop_unused_snaps(&mut state);
        drop(state);
        self.notify_change();
        removed
    }

    /// Removes what killed clients have left in the trash of snapshots. If this fails, the next command does it.
    fn drop_unused_snaps(&self, state: &mut State) {
        if !state.header.has(features::EXCLUSIVE_LOCK) {
            // A living client may be removing them.
            return;
        }
        let unused: Vec<SnapId> = state.header.snaps.values().filter(|s| is_unused(s)).map(|s| s.id).collect();
        for id in unused {
            let _ = self.drop_snap(state, id);
        }
    }

    pub(crate) fn drop_snap(&self, state: &mut State, id: SnapId) -> Result<()> {
        let was_in_trash = state.header.snaps.get(&id).map(Snap::is_in_trash).ok_or(ENOENT)?;
        if !was_in_trash {
            match self.meta.change(&self.header_object(), "snapshot_trash_add", &to_bytes(&id, 0)) {
                Ok(()) | Err(EEXIST | EOPNOTSUPP) => {}
                failed => return failed,
            }
        }
        // Cloning does not lock the parent, but requires that the snapshot is not in the trash. So only now the number
        // of clones can no longer grow.
        self.refresh(state)?;
        let snap = state.header.snaps.get(&id).cloned().ok_or(ENOENT)?;
        if snap.child_count > 0 {
            return if was_in_trash { Err(EBUSY) } else { Ok(()) };
        }
        // Detach the parent if only this snapshot used it.
        let others = state.header.snaps.values().filter(|s| s.id != id).any(|s| s.overlap.is_some());
        if snap.overlap.is_some() && state.header.overlap.is_none() && !others {
            remove::detach_parent(self, &state.header)?;
        }
        if state.header.has(features::OBJECT_MAP) {
            self.drop_snap_map(state, &snap)?;
        }
        self.data.free_snap(id).or_else(missing_is_fine)?;
        self.meta.change(&self.header_object(), "snapshot_remove", &to_bytes(&id, 0))?;
        self.refresh(state)?;
        if state.map.is_some() {
            state.map = Some(ObjectMap::open(&self.meta, &self.id, &state.header)?);
        }
        Ok(())
    }

    /// Removes the map of a snapshot. Its changes are added to the map of the next snapshot, or to that of the image.
    fn drop_snap_map(&self, state: &State, snap: &Snap) -> Result<()> {
        let oid = map_object(&self.id, snap.id);
        if state.header.has(features::FAST_DIFF) {
            let map = match self.meta.ask::<BitVector>(&oid, "rbd", "object_map_load", &[]) {
                Err(ENOENT) => return Ok(()),
                map => map.ok().filter(|_| snap.flags & flag::OBJECT_MAP_INVALID == 0),
            };
            for next in state.header.snaps.range(snap.id + 1..).map(|(id, _)| *id).chain([SNAP_HEAD]) {
                let merged = map.as_ref().map(|map| {
                    let mut op = self.meta.object(map_object(&self.id, next));
                    if next == SNAP_HEAD {
                        op = op.call("lock", "assert_locked", &lock::assertion(), false);
                    }
                    self.meta.run(op.call("rbd", "object_map_snap_remove", &to_bytes(map, 0), true))
                });
                match merged {
                    // A client was killed while it made or removed that snapshot.
                    Some(Err(ENOENT)) => continue,
                    Some(Ok(_)) => {}
                    Some(Err(_)) | None => object_map::invalidate(&self.meta, &self.id, next)?,
                }
                break;
            }
        }
        self.meta.run(self.meta.object(oid).remove()).map(drop).or_else(missing_is_fine)
    }

    /// Restores the image from a snapshot.
    ///
    /// # Errors
    /// ENOENT if the snapshot does not exist. EROFS if another client writes to the image: its file system would not survive.
    pub fn snap_rollback(&self, name: &str, progress: Progress<'_>) -> Result<()> {
        self.header()?.snap_named(name).ok_or(ENOENT)?;
        self.refuse_other_owner()?;
        let mut state = self.writable_state_mut()?;
        let snap = state.header.snap_named(name).cloned().ok_or(ENOENT)?;
        let done = self.roll_back(&mut state, &snap, progress);
        drop(state);
        self.notify_change();
        done
    }

    fn roll_back(&self, state: &mut State, snap: &Snap, progress: Progress<'_>) -> Result<()> {
        if state.header.size != snap.size {
            self.resize_locked(state, snap.size, &crate::quiet)?;
        }
        let then = Self::new(&self.meta, &self.name, &self.id, None)?.at_snap(&snap.name)?;
        then.load_object_map()?;
        let state = &*state;
        let layout = state.header.layout;
        let shown = |overlap: u64, no: u64| layout.of_object(no, overlap).map(|piece| piece.len).sum::<u64>();
        each(0..layout.objects(snap.size), progress, |no| {
            // Do not keep this state: reading may have to replace it.
            let existed = then.state()?.map.as_ref().is_none_or(|map| map.may_exist(no));
            let exists = state.map.as_ref().is_none_or(|map| map.may_exist(no));
            let head_shows = shown(state.header.overlap_at(SNAP_HEAD), no);
            if shown(snap.overlap.unwrap_or(0), no) > head_shows {
                // The snapshot still reads this object from the parent, and the image cannot do that any more.
                return self.copy_from_snap(state, &then, no);
            }
            if !existed && !exists {
                return Ok(());
            }
            self.roll_back_object(state, snap.id, no, existed)
        })
    }

    fn copy_from_snap(&self, state: &State, then: &Self, no: u64) -> Result<()> {
        for piece in state.header.layout.of_object(no, state.header.size) {
            let mut data = vec![0; piece.len as usize];
            then.read(piece.at, &mut data)?;
            let range = piece.offset..piece.offset + piece.len;
            let change = match types::is_zero(&data) {
                true => Change::Zero(range),
                false => Change::Write { offset: piece.offset, data: data.into() },
            };
            self.change_object(state, no, &change)?;
        }
        Ok(())
    }

    /// `existed`: the object may have existed at the snapshot.
    fn roll_back_object(&self, state: &State, snap: SnapId, no: u64, existed: bool) -> Result<()> {
        use object_map::state::{EXISTS, NONEXISTENT, PENDING};
        let map = |new, only| match &state.map {
            Some(map) => map.update(&self.meta, &self.id, no..no + 1, new, only),
            None => Ok(()),
        };
        map(EXISTS, None)?;
        let op = self.writes_to(state, no, state.header.snapc.clone());
        self.data.run(op.rollback(snap)).map(drop).or_else(missing_is_fine)?;
        // If the object did not exist at the snapshot, the rollback has removed it.
        let is_gone = !existed || state.map.is_some() && !self.has_object(state, no)?;
        if is_gone {
            map(PENDING, Some(EXISTS))?;
            map(NONEXISTENT, Some(PENDING))?;
        }
        Ok(())
    }

    fn has_object(&self, state: &State, no: u64) -> Result<bool> {
        match self.data.run(self.data.object(state.header.data_object(no)).stat()) {
            Ok(_) => Ok(true),
            Err(ENOENT) => Ok(false),
            Err(errno) => Err(errno),
        }
    }

    /// Protects a snapshot from removal. Clones with `old_format` require that.
    ///
    /// # Errors
    /// EBUSY if the snapshot is already protected.
    pub fn snap_protect(&self, name: &str) -> Result<()> {
        let is_free = |snap: &Snap| if snap.is_protected { Err(EBUSY) } else { Ok(()) };
        self.protection(name, is_free, |id| self.set_protection(id, protection::PROTECTED))
    }

    /// # Errors
    /// EINVAL if the snapshot is not protected, EBUSY if it has clones with `old_format`.
    pub fn snap_unprotect(&self, name: &str) -> Result<()> {
        let is_protected = |snap: &Snap| if snap.is_protected { Ok(()) } else { Err(EINVAL) };
        self.protection(name, is_protected, |id| {
            // In this state, no clones can be created.
            self.set_protection(id, protection::UNPROTECTING)?;
            match old_children(&self.meta, &self.id, id) {
                Ok(children) if children.is_empty() => self.set_protection(id, protection::UNPROTECTED),
                found => {
                    self.set_protection(id, protection::PROTECTED)?;
                    Err(found.err().unwrap_or(EBUSY))
                }
            }
        })
    }

    /// `check` runs before and after the lock is acquired.
    fn protection(
        &self,
        name: &str,
        check: impl Fn(&Snap) -> Result<()>,
        change: impl FnOnce(SnapId) -> Result<()>,
    ) -> Result<()> {
        check(self.header()?.snap_named(name).ok_or(ENOENT)?)?;
        let state = self.writable_state_mut()?;
        if !state.header.has(features::LAYERING) {
            return Err(ENOSYS);
        }
        let snap = state.header.snap_named(name).ok_or(ENOENT)?;
        let changed = check(snap).and_then(|()| change(snap.id));
        drop(state);
        self.notify_change();
        changed
    }

    /// Protects a snapshot or not, whatever its clones.
    pub(crate) fn force_protection(&self, id: SnapId, is_protected: bool) -> Result<()> {
        self.set_protection(id, if is_protected { protection::PROTECTED } else { protection::UNPROTECTED })
    }

    fn set_protection(&self, id: SnapId, status: u8) -> Result<()> {
        self.meta.change(&self.header_object(), "set_protection_status", &to_bytes(&(id, status), 0))
    }

    /// The clones of a snapshot.
    ///
    /// # Errors
    /// If a pool cannot be read.
    pub fn children(&self, id: SnapId) -> Result<Vec<ChildSpec>> {
        Ok([old_children(&self.meta, &self.id, id)?, self.new_children(id)?].concat())
    }

    /// The clones that the header lists: all but those with `old_format`, which a snapshot in the trash does not have.
    ///
    /// # Errors
    /// If the header cannot be read.
    pub fn new_children(&self, id: SnapId) -> Result<Vec<ChildSpec>> {
        let oid = self.header_object();
        match self.meta.ask::<SortedSet<ChildSpec>>(&oid, "rbd", "children_list", &to_bytes(&id, 0)) {
            Ok(children) => Ok(children.into_iter().collect()),
            Err(ENOENT | EOPNOTSUPP) => Ok(Vec::new()),
            Err(errno) => Err(errno),
        }
    }
}

/// The clones with `old_format`, which each pool lists separately.
fn old_children(pool: &Pool, id: &str, snap: SnapId) -> Result<Vec<ChildSpec>> {
    let parent = to_bytes(&(pool.id, (ByteStr::from(id), snap)), 0);
    let mut all = Vec::new();
    for pool_id in pool.map()?.pools.keys() {
        let other = pool.other(*pool_id, pool.nspace.clone());
        match other.ask::<SortedSet<ByteStr>>(CHILDREN, "rbd", "get_children", &parent) {
            Ok(ids) => {
                let child = |image_id| ChildSpec { pool_id: *pool_id, pool_namespace: pool.nspace.clone(), image_id };
                all.extend(ids.into_iter().map(child));
            }
            Err(ENOENT) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(all)
}
