//! How much a commit may write on a disk that is nearly full.
//!
//! What it replaces is free only after the commit, and that must not fail: the replay of the log would fail, too.

use std::io;

use super::cells::{Blob, CELL, Cells};
use super::unwritable;
use super::usage::IMAGE_BYTES_MAX;
use super::version::Version;
use super::writer::Writer;
use crate::device::{BlockDevice, is_full};
use crate::kv::KvError;
use crate::raw::NoFreeSegment;

/// With less room, a merge would take what the next checkpoint needs.
pub const MERGE_MIN: usize = 4 * CELL as usize;
/// If the device can grow by this much, the largest row and a manifest fit at its end.
const PLENTY: u64 = 1 << 30;
/// If it can grow by less than this, segments are made smaller to fit into gaps …
const GAPS_FIRST_BELOW: u64 = 64 << 20;
/// … of at least this size.
pub const GAP_MIN: u64 = 4 * CELL;
/// What the rest of a commit may add to the manifest.
const MANIFEST_MARGIN: u64 = CELL / 2;
/// A merge frees a segment only when it has copied all of it, so it may need space for one of each run, and then some.
const SEGMENTS_PER_RESERVE: u64 = 16;

/// What a writer has to forget if blobs that it has written are not committed after all.
pub struct UndoPoint {
    cells: Cells,
    retired: usize,
    free: usize,
    manifest_growth: u64,
    unmerged: usize,
    is_merge_requested: bool,
}

/// The space that a device has without growing. What it has allocated leaves out `block.db`.
pub fn held(device: &dyn BlockDevice) -> u64 {
    device.allocated().max(reach(device, 0))
}

/// Where a device ends if it grows by `room`.
fn reach(device: &dyn BlockDevice, room: u64) -> u64 {
    device.len().next_multiple_of(device.step()).saturating_add(room)
}

impl Writer {
    /// Makes the segments of a small disk so small that its reserve is enough for a merge.
    pub fn fit_segments_to(&mut self, reserve: u64) {
        self.reserve = reserve;
        let cells = (reserve / SEGMENTS_PER_RESERVE).max(GAP_MIN) / CELL;
        // The rest of the last cell is for the last row and the index.
        self.segment_bytes = self.segment_bytes.min((cells * CELL + CELL / 2) as usize);
    }

    /// Runs a step that ends with at most one commit, and starts it again if others have taken the space that it counted on.
    ///
    /// Nothing holds that space, and the OSD's maps may take nearly all of it at any time. Holding it would refuse them, and
    /// unlike a merge they cannot wait.
    ///
    /// If the step does not fit even so, it is undone, and [`Self::is_refused`] is set.
    fn retry_with_less_room<T>(&mut self, step: impl Fn(&mut Self) -> Result<T, KvError>) -> Result<T, KvError> {
        loop {
            let (len, room) = (self.storage.device().len(), self.storage.device().room_to_grow());
            let before = self.undo_point();
            self.is_refused = false;
            let result = step(self);
            if !self.is_refused {
                return result;
            }
            // The manifest is the last blob, so no header refers to anything that the step has written.
            self.undo(before);
            self.set_len(len).map_err(unwritable).inspect_err(|_| self.is_refused = false)?;
            if self.storage.device().room_to_grow() >= room {
                return result;
            }
        }
    }

    pub fn undo_point(&self) -> UndoPoint {
        let Self { manifest_growth, unmerged, is_merge_requested, .. } = *self;
        let (cells, retired, free) = (self.cells.clone(), self.retired.len(), self.free.len());
        UndoPoint { cells, retired, free, manifest_growth, unmerged, is_merge_requested }
    }

    /// Nothing may have been committed since.
    pub fn undo(&mut self, to: UndoPoint) {
        self.cells = to.cells;
        self.retired.truncate(to.retired);
        self.free.truncate(to.free);
        (self.manifest_growth, self.unmerged, self.is_merge_requested) =
            (to.manifest_growth, to.unmerged, to.is_merge_requested);
    }

    /// Runs a step as [`Self::retry_with_less_room`] does, and once more with only what is necessary if it does not fit. The room
    /// for merges and images is an estimate, since they change the size of the manifest.
    pub fn retry_with_less_work<T>(&mut self, step: impl Fn(&mut Self) -> Result<T, KvError>) -> Result<T, KvError> {
        let mut result = self.retry_with_less_room(&step);
        if self.is_refused {
            self.is_last_attempt = true;
            result = self.retry_with_less_room(&step);
            self.is_last_attempt = false;
        }
        result
    }

    /// The same for a step that can be left undone; `false` if it does not fit.
    pub fn step_if_it_fits(&mut self, step: impl Fn(&mut Self) -> Result<bool, KvError>) -> Result<bool, KvError> {
        match self.retry_with_less_work(step) {
            Err(KvError::Full(_)) if self.is_refused => Ok(false),
            result => result,
        }
    }

    /// Whether a blob was not written because the device cannot grow as far. A thin volume that is full refuses other blobs
    /// too, which is a disk error.
    pub fn is_refusal(&self, error: &io::Error, blob: Blob) -> bool {
        // The blocks may be free again by now, if a transaction had taken them and was refused itself.
        let had_no_blocks = error.get_ref().is_some_and(|source| source.is::<NoFreeSegment>());
        had_no_blocks || is_full(error) && self.is_out_of_reach(blob)
    }

    /// Whether the device cannot grow as far as this blob.
    pub fn is_out_of_reach(&self, blob: Blob) -> bool {
        let device = self.storage.device();
        device.room_to_grow().is_some_and(|room| blob.end() > reach(device, room))
    }

    /// The first place for a blob. If the manifest might then have none, the smallest one, which spares the largest.
    pub fn place_before_manifest(&self, len: u64) -> Blob {
        let first = self.cells.find(len);
        let Some(room) = self.storage.device().room_to_grow().filter(|room| *room < PLENTY) else { return first };
        let manifest = self.cells.find_after(first, self.next_manifest_len() + MANIFEST_MARGIN);
        if !self.is_last_attempt && !self.is_out_of_reach(manifest) {
            return first;
        }
        self.cells.find_smallest(len, reach(self.storage.device(), room)).unwrap_or(first)
    }

    /// As far as that is known yet.
    fn next_manifest_len(&self) -> u64 {
        self.manifest.map_or(0, |(blob, _)| blob.len) + self.manifest_growth
    }

    /// How much a merge may write. Half of what the manifest leaves is kept for the ends of gaps, and for the next checkpoints.
    pub fn room_to_merge(&self) -> usize {
        let device = self.storage.device();
        let Some(room) = device.room_to_grow() else { return usize::MAX };
        let needed = self.cells.used() + self.next_manifest_len().next_multiple_of(CELL);
        ((room + held(device)).saturating_sub(needed) / 2) as usize
    }

    pub fn has_room_to_merge(&self) -> bool {
        !self.is_last_attempt && self.room_to_merge() >= MERGE_MIN
    }

    /// Whether merges might end before there are enough small runs to begin one, each of which takes a whole cell.
    pub fn is_short_of_cells(&self) -> bool {
        self.room_to_merge() < 2 * MERGE_MIN
    }

    /// Whether the rows that mark others as removed take a good part of the space that is left. Small removals are always admitted, so
    /// they would take all of it before a merge of all runs is worth it otherwise.
    pub fn removals_fill_disk(&self, version: &Version) -> bool {
        let bytes: u64 = version.runs.iter().map(|run| version.removed_by(run).min(run.bytes())).sum();
        bytes >= (self.room_to_merge() / 2).max(MERGE_MIN) as u64
    }

    /// How large a segment may become whose first row needs so many bytes. The last free space of a disk is needed for the
    /// OSD's maps as well, so gaps are filled first then.
    pub fn room_for_segment(&self, first_row: u64) -> u64 {
        let Some(room) = self.storage.device().room_to_grow().filter(|room| *room < PLENTY) else { return u64::MAX };
        let gap = self.cells.gaps().max().filter(|gap| room < GAPS_FIRST_BELOW && *gap >= first_row.max(GAP_MIN));
        self.room_in_one_piece(room).min(gap.unwrap_or(u64::MAX))
    }

    /// Whether a merge may write a segment of this size that has a large row. [`Self::room_to_merge`] counts gaps that are
    /// too small for it, so such rows would take the last space at the end, without which the OSD cannot write maps.
    pub fn may_merge_large(&self, len: u64) -> bool {
        let Some(room) = self.storage.device().room_to_grow().filter(|room| *room < PLENTY) else { return true };
        self.free_pieces(room.saturating_sub(self.reserve / 4)).any(|piece| piece >= len)
    }

    /// How much may be written of the map of used blocks, whose images are not made smaller.
    pub fn room_for_images(&self) -> usize {
        let Some(room) = self.storage.device().room_to_grow() else { return usize::MAX };
        let large_pieces: u64 = self.free_pieces(room).filter(|piece| *piece >= IMAGE_BYTES_MAX).sum();
        let for_any_image = large_pieces.saturating_sub(self.next_manifest_len().next_multiple_of(CELL));
        self.room_to_merge().min(self.room_in_one_piece(room).max(for_any_image / 2) as usize)
    }

    /// Whether a blob of this size would leave space for the manifest.
    pub fn has_room_for(&self, len: u64) -> bool {
        self.storage.device().room_to_grow().is_none_or(|room| len <= self.room_in_one_piece(room))
    }

    /// The size of the largest blob that would leave space for the manifest, if the device can grow by `room`.
    fn room_in_one_piece(&self, room: u64) -> u64 {
        let manifest = (self.next_manifest_len() + MANIFEST_MARGIN).next_multiple_of(CELL);
        let two_largest = |(first, second): (u64, u64), piece: u64| (first.max(piece), second.max(first.min(piece)));
        let (largest, second) = self.free_pieces(room).fold((0, 0), two_largest);
        if self.is_last_attempt && second > 0 {
            return second;
        }
        if second >= manifest { largest } else { largest.saturating_sub(manifest).max(second) }
    }

    /// The sizes of the gaps, and of the space at the end.
    fn free_pieces(&self, room: u64) -> impl Iterator<Item = u64> {
        let at_end = reach(self.storage.device(), room).saturating_sub(self.cells.end());
        self.cells.gaps().chain([at_end / CELL * CELL])
    }
}
