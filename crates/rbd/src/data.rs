//! Reads and writes the data of images.
//!
//! A clone has only those objects that were written since its creation; the others are read from its parent. So the
//! first write to an object copies the parent's data into it ("copy-up"). The clone's snapshots need that data, too
//! (Ceph: `ObjectRequest`, `CopyupRequest`).

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use cls::rbd::features;
use rados::ObjectOp;
use types::errno::{EBUSY, EINVAL, ENODEV, ENOENT};
use types::{SNAP_HEAD, SnapContext, SnapId};

use crate::cluster::Result;
use crate::header::Header;
use crate::image::{Image, State};
use crate::object_map::{self, state};
use crate::owner::Owner;

/// A change of an object.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Write {
        offset: u64,
        data: Bytes,
    },
    /// Zeroes a range and frees its space.
    Zero(Range<u64>),
    /// Only copies the parent's data, for `flatten`.
    CopyUp,
}

impl Change {
    fn covers(&self, object_size: u64) -> bool {
        match self {
            Self::Write { offset, data } => *offset == 0 && data.len() as u64 == object_size,
            Self::Zero(range) => range.start == 0 && range.end >= object_size,
            Self::CopyUp => false,
        }
    }

    /// Adds the ops for this change. `has_parent`: removing the object would make the parent's data visible again.
    fn add_to(&self, op: ObjectOp, object_size: u64, has_parent: bool) -> ObjectOp {
        match self {
            Self::Write { data, .. } if self.covers(object_size) => op.write_full(data.clone()),
            Self::Write { offset, data } => op.write(*offset, data.clone()),
            Self::Zero(_) if self.covers(object_size) && !has_parent => op.remove(),
            Self::Zero(_) if self.covers(object_size) => op.create(false).truncate(0),
            // At the end of an object, the OSD truncates it. Unlike `truncate`, that never makes it longer, which a full pool
            // would refuse.
            Self::Zero(range) => op.zero(range.start, range.end - range.start),
            Self::CopyUp => op,
        }
    }
}

impl Image {
    /// Reads a range of the image, or of the snapshot that is open. Beyond the end there are zeros.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn read(&self, offset: u64, buf: &mut [u8]) -> Result<()> {
        buf.fill(0);
        self.read_into_zeros(offset, buf).map(drop)
    }

    /// Like [`Self::read`], for a buffer of zeros: it is not touched where no object exists. Returns whether any does.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_into_zeros(&self, offset: u64, buf: &mut [u8]) -> Result<bool> {
        self.read_at(self.snap, offset, buf)
    }

    /// The same for any snapshot.
    pub(crate) fn read_at(&self, snap: SnapId, offset: u64, buf: &mut [u8]) -> Result<bool> {
        match self.read_as_known(snap, offset, buf) {
            // The image may no longer need its parent, and that may be gone. Without a watch, we do not learn of this.
            Err(ENOENT | ENODEV) if self.has_other_origin(snap)? => {
                buf.fill(0);
                self.read_as_known(snap, offset, buf)
            }
            read => read,
        }
    }

    /// Reads the header again, and returns whether data now comes from elsewhere.
    fn has_other_origin(&self, snap: SnapId) -> Result<bool> {
        let origin = |header: &Header| (header.origin(snap), header.overlap_at(snap));
        let before = origin(&self.state()?.header);
        self.is_stale.store(true, Ordering::Release);
        Ok(origin(&self.state()?.header) != before)
    }

    fn read_as_known(&self, snap: SnapId, offset: u64, buf: &mut [u8]) -> Result<bool> {
        let state = self.state()?;
        if snap != SNAP_HEAD && !state.header.snaps.contains_key(&snap) {
            return Err(ENOENT);
        }
        if state.header.has(features::MIGRATING) && state.header.migration.is_none() {
            // A migration to this image is being prepared, so it has no data yet.
            return Err(EBUSY);
        }
        let size = state.header.size_at(snap);
        let len = (buf.len() as u64).min(size.saturating_sub(offset));
        let mut rest = &mut buf[..usize::try_from(len).map_err(|_| EINVAL)?];
        let mut has_data = false;
        for piece in state.header.layout.pieces(offset, len) {
            let (buf, next) = rest.split_at_mut(piece.len as usize);
            rest = next;
            has_data |= self.read_object(&state, snap, piece.object, piece.offset, buf)?
                || self.read_parent(&state, snap, piece.at, buf)?;
        }
        Ok(has_data)
    }

    /// Whether a range may contain data, as far as the loaded object map shows.
    pub(crate) fn may_have_data(&self, offset: u64, len: u64) -> Result<bool> {
        let state = self.state()?;
        let Some(map) = &state.map else { return Ok(true) };
        let is_in_parent = offset < state.header.overlap_at(self.snap);
        Ok(is_in_parent || state.header.layout.pieces(offset, len).any(|piece| map.may_exist(piece.object)))
    }

    /// Reads into a buffer of zeros. Returns whether the object exists.
    fn read_object(&self, state: &State, snap: SnapId, no: u64, offset: u64, buf: &mut [u8]) -> Result<bool> {
        // The loaded map belongs to the selected snapshot.
        if snap == self.snap && state.map.as_ref().is_some_and(|map| !map.may_exist(no)) {
            return Ok(false);
        }
        let op = self.data.object(state.header.data_object(no)).read(offset, buf.len() as u64);
        let data = match self.data.run(ObjectOp { snap, ..op }) {
            Err(ENOENT) if self.data.exists() => return Ok(false),
            // The data is lost with its pool. Zeros would pass for a good copy.
            Err(ENOENT) => return Err(ENODEV),
            read => read?.data(0),
        };
        // Objects may be shorter than the object size.
        let len = data.len().min(buf.len());
        buf[..len].copy_from_slice(&data[..len]);
        Ok(true)
    }

    /// Reads from the parent into a buffer of zeros. Returns whether it has data there that is visible.
    fn read_parent(&self, state: &State, snap: SnapId, offset: u64, buf: &mut [u8]) -> Result<bool> {
        let shown = state.header.overlap_at(snap).saturating_sub(offset).min(buf.len() as u64) as usize;
        if shown == 0 {
            return Ok(false);
        }
        match self.parent(state, snap)? {
            Some((parent, snap)) => parent.read_at(snap, offset, &mut buf[..shown]),
            None => Ok(false),
        }
    }

    // --- writing

    /// Returns when all copies are on disk.
    ///
    /// # Errors
    /// EINVAL beyond the end of the image; EROFS if the image is read-only, or another client keeps its lock.
    pub fn write(&self, offset: u64, data: &Bytes) -> Result<()> {
        let state = self.state_to_change(offset, data.len() as u64)?;
        state.header.layout.pieces(offset, data.len() as u64).try_for_each(|piece| {
            let at = (piece.at - offset) as usize;
            let data = data.slice(at..at + piece.len as usize);
            self.change_object(&state, piece.object, &Change::Write { offset: piece.offset, data })
        })
    }

    /// Zeroes a range and frees its space.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn zero(&self, offset: u64, len: u64) -> Result<()> {
        let state = self.state_to_change(offset, len)?;
        let mut ranges = state.header.layout.ranges(offset, len);
        ranges.try_for_each(|(object, range)| self.change_object(&state, object, &Change::Zero(range)))
    }

    /// Prepares for a change of a range.
    fn state_to_change(&self, offset: u64, len: u64) -> Result<RwLockReadGuard<'_, State>> {
        let state = self.writable_state()?;
        if offset.checked_add(len).is_none_or(|end| end > state.header.size) {
            return Err(EINVAL);
        }
        self.update_mtime();
        Ok(state)
    }

    fn guard(&self, no: u64) -> &RwLock<()> {
        &self.guards[(no % self.guards.len() as u64) as usize]
    }

    pub(crate) fn change_object(&self, state: &State, no: u64, change: &Change) -> Result<()> {
        let object_size = state.header.layout.object_size();
        let has_parent = state.header.layout.of_object(no, state.header.overlap_at(SNAP_HEAD)).next().is_some();
        // The parent's data is needed neither for the image nor for a snapshot.
        let replaces_all = change.covers(object_size) && state.header.snapc.snaps.is_empty();
        let needs_parent = has_parent && !replaces_all;
        if matches!(change, Change::CopyUp) && !has_parent {
            return Ok(());
        }
        let removes = matches!(change, Change::Zero(_)) && change.covers(object_size) && !has_parent;
        // If the map already shows the object as existing, it needs no update.
        let is_known = || state.map.as_ref().is_none_or(|map| map.state(no) == state::EXISTS);
        if !removes {
            let _shared = self.guard(no).read().unwrap_or_else(PoisonError::into_inner);
            if is_known() {
                match self.apply(state, no, change, needs_parent, has_parent) {
                    Err(ENOENT) if needs_parent => {}
                    done => return done,
                }
            }
        }
        let _alone = self.guard(no).write().unwrap_or_else(PoisonError::into_inner);
        let may_exist = state.map.as_ref().is_none_or(|map| map.may_exist(no));
        if !may_exist && !has_parent && !matches!(change, Change::Write { .. }) {
            return Ok(());
        }
        if needs_parent {
            if may_exist && !matches!(change, Change::CopyUp) {
                self.set_object_state(state, no, state::EXISTS, None)?;
            }
            match if may_exist { self.apply(state, no, change, true, true) } else { Err(ENOENT) } {
                Err(ENOENT) => self.copy_up(state, no, change),
                done => done,
            }
        } else if removes {
            self.set_object_state(state, no, state::PENDING, Some(state::EXISTS))?;
            match self.apply(state, no, change, false, false) {
                Ok(()) | Err(ENOENT) => self.set_object_state(state, no, state::NONEXISTENT, Some(state::PENDING)),
                failed => failed,
            }
        } else {
            self.set_object_state(state, no, state::EXISTS, None)?;
            self.apply(state, no, change, false, has_parent)
        }
    }

    /// Updates the object map.
    pub(crate) fn set_object_state(&self, state: &State, no: u64, new: u8, only: Option<u8>) -> Result<()> {
        match &state.map {
            Some(map) => map.update(&self.meta, &self.id, no..no + 1, new, only),
            None => Ok(()),
        }
    }

    /// `must_exist`: fail with ENOENT if the object does not exist.
    fn apply(&self, state: &State, no: u64, change: &Change, must_exist: bool, has_parent: bool) -> Result<()> {
        let mut op = self.writes_to(state, no, state.header.snapc.clone());
        if must_exist {
            op = op.stat();
        }
        let size = state.header.layout.object_size();
        if matches!(change, Change::Write { .. }) {
            op = op.set_alloc_hint(size, size, self.alloc_flags()?);
        }
        op = change.add_to(op, size, has_parent);
        match self.data.run(op) {
            // There was no data to zero.
            Err(ENOENT) if !must_exist && matches!(change, Change::Zero(_)) => Ok(()),
            done => done.map(drop),
        }
    }

    pub(crate) fn writes_to(&self, state: &State, no: u64, snapc: SnapContext) -> ObjectOp {
        ObjectOp { snapc, ..self.data.object(state.header.data_object(no)) }
    }

    /// Creates an object with the parent's data, then applies the change.
    fn copy_up(&self, state: &State, no: u64, change: &Change) -> Result<()> {
        let layout = &state.header.layout;
        let pieces = || layout.of_object(no, state.header.overlap_at(SNAP_HEAD));
        // The kernel provides this memory only where data is read into it.
        let mut data = vec![0; pieces().map(|piece| piece.len as usize).sum()];
        let (mut rest, mut has_data) = (&mut data[..], false);
        for piece in pieces() {
            let (buf, next) = rest.split_at_mut(piece.len as usize);
            rest = next;
            has_data |= self.read_parent(state, SNAP_HEAD, piece.at, buf)?;
        }
        let is_zero = !has_data || types::is_zero(&data);
        // A missing object reads as zeros, too.
        if is_zero && !matches!(change, Change::Write { .. }) {
            return Ok(());
        }
        let snapc = &state.header.snapc;
        // It would create the object, so it comes after `copyup`, which leaves an existing one alone.
        let (size, flags) = (layout.object_size(), self.alloc_flags()?);
        let hinted = |op: ObjectOp| op.set_alloc_hint(size, size, flags);
        let mut op = self.writes_to(state, no, snapc.clone());
        if is_zero {
            self.set_object_state(state, no, state::EXISTS, None)?;
            op = hinted(op);
        } else if snapc.snaps.is_empty() {
            self.set_object_state(state, no, state::EXISTS, None)?;
            op = hinted(op.call("rbd", "copyup", &data, true));
        } else {
            self.set_state_in_snaps(state, no)?;
            // Without another change, the object is the same as in the newest snapshot.
            let is_clean = matches!(change, Change::CopyUp) && state.header.has(features::FAST_DIFF);
            self.set_object_state(state, no, if is_clean { state::EXISTS_CLEAN } else { state::EXISTS }, None)?;
            // With an empty snapshot context the data is older than all snapshots, so all of them contain it.
            let first = self.writes_to(state, no, SnapContext::default());
            self.data.run(hinted(first.call("rbd", "copyup", &data, true)))?;
        }
        let op = change.add_to(op, size, true);
        if op.ops.is_empty() { Ok(()) } else { self.data.run(op).map(drop) }
    }

    /// Updates the object maps of all snapshots, because the object will exist there, too: as changed in the oldest,
    /// and as unchanged in the others. Those in which it exists already keep their state.
    fn set_state_in_snaps(&self, state: &State, no: u64) -> Result<()> {
        if state.map.is_none() {
            return Ok(());
        }
        let fast_diff = state.header.has(features::FAST_DIFF);
        let mut oldest_first: Vec<SnapId> = state.header.snapc.snaps.clone();
        oldest_first.sort_unstable();
        for (n, snap) in oldest_first.into_iter().enumerate() {
            let new = if n > 0 && fast_diff { state::EXISTS_CLEAN } else { state::EXISTS };
            match object_map::change(&self.meta, &self.id, snap, no..no + 1, new, Some(state::NONEXISTENT)) {
                // The image was smaller at that time, or had no map.
                Ok(()) | Err(ENOENT | types::errno::ERANGE) => {}
                failed => return failed,
            }
        }
        Ok(())
    }

    /// Updates the modification time in the header, at most once a minute (Ceph: `rbd_mtime_update_interval`).
    fn update_mtime(&self) {
        if self.owner.as_ref().is_some_and(Owner::should_update_mtime) {
            // Informational only: a failure does not matter.
            let _ = self.meta.change(&self.header_object(), "set_modify_timestamp", &[]);
        }
    }
}
