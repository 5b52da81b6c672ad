//! Gives back the space of removed rows when the disk is nearly full.
//!
//! Otherwise merges advance only with checkpoints, and a full disk takes no writes that would lead to one. Space is free for
//! data only once the device is cut, so what is left after the merges moves to its beginning.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cache::BlockCache;
use super::cells::Blob;
use super::dropped::Dropped;
use super::segment::{SEGMENT_BYTES, Segment};
use super::version::Version;
use super::{Writer, unreadable, unwritable};
use crate::kv::{KvError, Table};

/// What a step merges or moves, like a checkpoint of this size. Real ones wait for it.
const STEP_BYTES: usize = 2 * SEGMENT_BYTES;

impl Writer {
    /// Takes one step; `false` if there is nothing to do.
    pub(super) fn tidy(&mut self) -> Result<bool, KvError> {
        let mut next = Version::clone(&self.durable);
        if !next.is_merging() {
            next.dropped = self.dropped_with_rows()?;
            next.start_merge_for_space();
        }
        if next.is_merging() {
            self.merge(&mut next, STEP_BYTES)?;
        } else if next.dropped == self.durable.dropped && !self.move_to_front(&mut next)? {
            return self.cut().map(|()| false);
        }
        self.commit(next).map(|()| true)
    }

    /// The dropped omaps of which merges have left any rows.
    fn dropped_with_rows(&self) -> Result<BTreeSet<u64>, KvError> {
        let (cache, mut found) = (BlockCache::new(SEGMENT_BYTES), BTreeSet::new());
        for &id in &self.durable.dropped {
            if Dropped::new(&*self.device, &cache, self.durable.clone(), Table::Omap, [id]).next()?.is_some() {
                found.insert(id);
            }
        }
        Ok(found)
    }

    /// Whether it is worth cutting the device to this length.
    fn is_worth_cutting_to(&self, end: u64) -> bool {
        let len = self.device.len();
        len > end + (len / 16).max(2 * SEGMENT_BYTES as u64)
    }

    /// Copies the last blobs into gaps, as long as they fit. Returns whether the commit of `version` frees any.
    fn move_to_front(&mut self, version: &mut Version) -> Result<bool, KvError> {
        if !self.is_worth_cutting_to(self.cells.used()) {
            return Ok(false);
        }
        let manifest = self.manifest.map(|(blob, _)| blob);
        let mut blobs: Vec<Blob> = version.blobs().chain(manifest).collect();
        blobs.sort_unstable_by_key(|blob| blob.cell);
        let mut moved = 0;
        while let Some(blob) = blobs.pop().filter(|blob| self.cells.find(blob.len).cell < blob.cell) {
            moved += blob.len;
            // Each commit writes a new manifest, into the first gap that is left.
            if Some(blob) == manifest {
                break;
            }
            self.move_blob(version, blob)?;
            if moved >= STEP_BYTES as u64 {
                break;
            }
        }
        Ok(moved > 0)
    }

    /// Its checksums stay as they are, so damage is still found.
    fn move_blob(&mut self, version: &mut Version, from: Blob) -> Result<(), KvError> {
        let to = self.write(&from.read(&*self.device, 0..from.len).map_err(unreadable)?)?;
        let mut slices = version.runs.iter_mut().flat_map(|run| &mut run.slices);
        match slices.find(|slice| slice.segment.blob == from) {
            Some(slice) => {
                let copy = Arc::new(Segment::new(to, slice.segment.described.clone()));
                self.retired.push(std::mem::replace(&mut slice.segment, copy));
            }
            None => {
                version.usage.move_image(to);
                self.free.push(from);
            }
        }
        Ok(())
    }

    fn cut(&mut self) -> Result<(), KvError> {
        let end = self.cells.end();
        if self.is_worth_cutting_to(end) { self.set_len(end).map_err(unwritable) } else { Ok(()) }
    }
}
