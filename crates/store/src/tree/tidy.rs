//! Gives back the space of removed rows when a checkpoint has left that for later, when the disk is nearly full, when the
//! metadata has overflowed its own device, and when an operator asks for a compaction.
//!
//! Otherwise merges advance only with checkpoints, and a full disk takes no writes that would lead to one. Space is free for
//! data only once the device is cut, so what is left after the merges moves to its beginning.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cache::BlockCache;
use super::cells::Blob;
use super::dropped::Dropped;
use super::room::held;
use super::segment::{SEGMENT_BYTES, Segment};
use super::unwritable;
use super::version::Version;
use super::writer::Writer;
use crate::kv::{KvError, Table};

/// What a step merges or moves, like a checkpoint of this size. Real ones wait for it.
const STEP_BYTES: usize = 2 * SEGMENT_BYTES;

impl Writer {
    /// See [`crate::kv::KvBase::tidy`]. Once begun, it goes on until the space is free: a disk that is no longer nearly full
    /// is still without most of it.
    pub(super) fn tidy(&mut self, cache: &BlockCache, gain_min: Option<u64>) -> Result<bool, KvError> {
        let gain_min = [gain_min, self.tidying].into_iter().flatten().min();
        self.frees_dropped |= !self.durable.dropped.is_empty();
        let is_wanted = gain_min.is_some() || self.frees_dropped;
        if !is_wanted && self.unmerged == 0 {
            return Ok(false);
        }
        self.reclaim(cache).map_err(unwritable)?;
        // The last step may have ended without a commit.
        self.manifest_growth = 0;
        if self.step_if_it_fits(Self::continue_merges)? {
            return Ok(true);
        }
        let has_stepped = is_wanted && self.step_if_it_fits(|writer| writer.tidy_step(gain_min))?;
        let goes_on = has_stepped || !self.retired.is_empty();
        self.tidying = gain_min.filter(|_| goes_on);
        self.frees_dropped &= goes_on;
        self.is_merge_requested &= goes_on;
        Ok(has_stepped)
    }

    /// See [`crate::kv::KvBase::tidying_awaits_readers`].
    pub(super) fn tidying_awaits_readers(&self) -> bool {
        (self.tidying.is_some() || self.frees_dropped) && !self.retired.is_empty()
    }

    /// Takes a step of the merges that checkpoints have left undone; `false` if there is none.
    fn continue_merges(&mut self) -> Result<bool, KvError> {
        if self.unmerged == 0 {
            return Ok(false);
        }
        let mut next = Version::clone(&self.durable);
        if !self.merge(&mut next, STEP_BYTES)? {
            self.unmerged = 0;
            return Ok(false);
        }
        // That is only an estimate, and too low for values that compress well. So merges go on until the next checkpoint.
        self.unmerged = self.unmerged.saturating_sub(STEP_BYTES).max(next.is_merging().into());
        self.commit(next).map(|()| true)
    }

    /// Without `gain_min`, only dropped omaps are a reason to merge.
    fn tidy_step(&mut self, gain_min: Option<u64>) -> Result<bool, KvError> {
        let mut next = Version::clone(&self.durable);
        if !next.is_merging() {
            next.dropped = self.dropped_with_rows()?;
        }
        let goes_on = self.tidying.is_some() && next.is_merging();
        let is_needed = goes_on || self.is_merge_requested || !next.dropped.is_empty();
        let is_worth_it = gain_min
            .is_some_and(|bytes| next.is_worth_merging(bytes.max(STEP_BYTES as u64)) || self.removals_fill_disk(&next));
        let cut_min = gain_min.filter(|_| !self.frees_dropped).unwrap_or(0).max(STEP_BYTES as u64);
        let has_gaps = self.is_worth_cutting_to(self.cells.used(), cut_min);
        let has_merged = (is_needed || is_worth_it) && self.has_room_to_merge() && self.merge_all(&mut next)?;
        if !has_merged && next.dropped == self.durable.dropped && !(has_gaps && self.move_to_front(&mut next)?) {
            let end = self.cells.end();
            if self.is_worth_cutting_to(end, cut_min) {
                self.set_len(end).map_err(unwritable)?;
            }
            return Ok(false);
        }
        self.commit(next).map(|()| true)
    }

    /// Continues the merges, or begins one of all runs; `false` if there is no space for that.
    fn merge_all(&mut self, version: &mut Version) -> Result<bool, KvError> {
        if !version.is_merging() {
            version.start_merge_of_all();
            self.is_merge_requested = false;
        }
        self.merge(version, STEP_BYTES)
    }

    /// The dropped omaps of which merges have left any rows.
    fn dropped_with_rows(&self) -> Result<BTreeSet<u64>, KvError> {
        let (cache, mut found) = (BlockCache::new(SEGMENT_BYTES), BTreeSet::new());
        for &id in &self.durable.dropped {
            if Dropped::new(&self.storage, &cache, self.durable.clone(), Table::Omap, [id]).next()?.is_some() {
                found.insert(id);
            }
        }
        Ok(found)
    }

    /// Whether it is worth cutting the device to this length.
    fn is_worth_cutting_to(&self, end: u64, gain_min: u64) -> bool {
        let device = self.storage.device();
        // The OSD's maps need free blocks, however few that are beside all the metadata.
        let is_out_of_blocks = device.room_to_grow().is_some_and(|room| room < self.reserve / 4);
        // A raw device has given a whole step, however little of it a merge has used.
        let frees_blocks = || held(device).saturating_sub(end.next_multiple_of(device.step())) >= self.reserve / 4;
        let gain = device.len().saturating_sub(end);
        gain > gain_min.max(device.len() / 16) || is_out_of_blocks && gain > 0 && frees_blocks()
    }

    /// Copies the last blobs into gaps, as long as they fit. Returns whether the commit of `version` frees any.
    fn move_to_front(&mut self, version: &mut Version) -> Result<bool, KvError> {
        let manifest = self.manifest.map(|(blob, _)| blob);
        let mut blobs: Vec<Blob> = version.blobs().chain(manifest).collect();
        blobs.sort_unstable_by_key(|blob| blob.cell);
        let mut moved = 0;
        while let Some(blob) = blobs.pop().filter(|blob| self.cells.find(blob.len).cell < blob.cell) {
            // Each commit writes a new manifest, into the first gap that is left.
            if Some(blob) == manifest {
                return Ok(true);
            }
            if !self.has_room_for(blob.len) || self.place_before_manifest(blob.len).cell > blob.cell {
                break;
            }
            self.move_blob(version, blob)?;
            moved += blob.len;
            if moved >= STEP_BYTES as u64 {
                break;
            }
        }
        Ok(moved > 0)
    }

    /// It is verified first: the original is about to be freed, and the disk may have returned wrong data only this time.
    fn move_blob(&mut self, version: &mut Version, from: Blob) -> Result<(), KvError> {
        let mut slices = version.runs.iter_mut().flat_map(|run| &mut run.slices);
        match slices.find(|slice| slice.segment.blob == from) {
            Some(slice) => {
                let first = slice.after.as_deref().unwrap_or_default();
                let to = self.write(&slice.segment.read_all(&self.storage, first)?)?;
                let copy = Arc::new(Segment::new(to, slice.segment.described.clone()));
                self.retired.push(std::mem::replace(&mut slice.segment, copy));
            }
            None => {
                // A damaged image stays so, and the blocks in use are counted when it is needed.
                let image = version.usage.read_image(self.storage.device(), from);
                let to = self.write(&image.unwrap_or_else(|| vec![0; from.len as usize]))?;
                version.usage.move_image(from, to);
                self.free.push(from);
            }
        }
        Ok(())
    }
}
