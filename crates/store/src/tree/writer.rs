//! The commits of a tree: a run for each checkpoint, the next steps of the merges, a manifest and a header.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::cache::BlockCache;
use super::cells::{Blob, CELL, Cells};
use super::dropped::Dropped;
use super::long_keys::KEY_MAX;
use super::merge::Merge;
use super::run_builder::RunBuilder;
use super::segment::{SEGMENT_BYTES, Segment};
use super::storage::Storage;
use super::version::{Older, Phase, Run, Slice, Version};
use super::{PAGE, SLOT, encode_header, unwritable};
use crate::bitmap::Bitmap;
use crate::crc::crc32c;
use crate::kv::{KvError, Mark, Table};
use crate::overlay::Overlay;
use crate::space::Space;

/// How much is merged for each byte that a commit adds, in each group of runs. Twice as much as is needed, but no more, or
/// commits take long when there are many groups.
const MERGED_PER_BYTE: usize = 2;
/// The same for a group with the oldest run, which is merged to free space.
const MERGED_PER_BYTE_OLDEST: usize = 4;
/// A checkpoint may always deal with removed rows of this size. More can wait for the small steps of [`Writer::tidy`].
const REMOVED_AT_ONCE: usize = 8 * SEGMENT_BYTES;
/// Runs of this size fit into a cell when they are merged, even if they then compress less well.
const SMALL_RUNS_MAX: u64 = CELL / 4 * 3;
/// Segments are synced each time this much was written. All at once, they would hold up the log on the same disk.
const UNSYNCED_MAX: usize = 4 << 20;
/// The device is cut when more than this is free at its end, and more than a quarter of it.
const FREE_END_MAX: u64 = 16 << 20;

/// What only commits need.
pub struct Writer {
    pub storage: Arc<Storage>,
    pub cells: Cells,
    /// [`SEGMENT_BYTES`], unless the disk is small or a test needs more.
    pub segment_bytes: usize,
    /// What is kept back from data.
    pub reserve: u64,
    /// The device has refused a blob for lack of space. Unlike a failed sync, that puts nothing else in doubt.
    pub is_refused: bool,
    /// The commit did not fit, and is tried again with only what is necessary.
    pub is_last_attempt: bool,
    /// How much was written since the last sync.
    unsynced: usize,
    /// As of the last commit.
    pub durable: Arc<Version>,
    /// Where its manifest is, and the checksum.
    pub manifest: Option<(Blob, u32)>,
    /// What the next one has besides: changes of the blocks in use, and keys.
    pub manifest_growth: u64,
    /// Segments that the last commit does not have any more. Readers may.
    pub retired: Vec<Arc<Segment>>,
    /// Other space that it does not need.
    pub free: Vec<Blob>,
    /// Bytes of removed rows for which the merges have not yet been continued.
    pub unmerged: usize,
    /// While it gives back space: what a merge must free to be worth it.
    pub tidying: Option<u64>,
    /// Set until the space of [`Version::dropped`] is free: the device is cut only after that list has become empty.
    pub frees_dropped: bool,
    /// All runs are to be merged as soon as no other merge is in progress.
    pub is_merge_requested: bool,
    /// See [`crate::kv::KvBase::stop_reading_old_rows`].
    pub reads_old_rows: bool,
}

impl Writer {
    pub fn new(storage: Arc<Storage>, cells: Cells, durable: Arc<Version>, manifest: Option<(Blob, u32)>) -> Self {
        let merging = durable.runs.iter().filter(|run| run.phase == Phase::Merging);
        let unmerged = merging.map(|run| durable.removed_by(run) as usize).sum();
        Self {
            storage,
            cells,
            segment_bytes: SEGMENT_BYTES,
            reserve: 0,
            is_refused: false,
            is_last_attempt: false,
            unsynced: 0,
            durable,
            manifest,
            manifest_growth: 0,
            retired: Vec::new(),
            free: Vec::new(),
            unmerged,
            tidying: None,
            frees_dropped: false,
            is_merge_requested: false,
            reads_old_rows: true,
        }
    }

    /// Frees what neither the last commit nor a reader needs.
    pub fn reclaim(&mut self, cache: &BlockCache) -> io::Result<()> {
        let (gone, kept) = std::mem::take(&mut self.retired).into_iter().partition(|s| Arc::strong_count(s) == 1);
        self.retired = kept;
        for segment in Vec::into_iter(gone) {
            segment.remove_from(cache);
            self.cells.free(segment.blob);
        }
        self.free.drain(..).for_each(|blob| self.cells.free(blob));
        let (end, len) = (self.cells.end(), self.storage.device().len());
        if len > end + FREE_END_MAX.max(len / 4) {
            self.set_len(end)?;
        }
        Ok(())
    }

    /// A raw device has the space back only after the sync.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        self.storage.device().set_len(len)?;
        self.storage.device().sync()
    }

    /// Writes a blob for the next commit.
    pub fn write(&mut self, bytes: &[u8]) -> Result<Blob, KvError> {
        self.write_to(self.place_before_manifest(bytes.len() as u64), bytes)
    }

    fn write_to(&mut self, blob: Blob, bytes: &[u8]) -> Result<Blob, KvError> {
        self.cells.claim(blob);
        // For a part of a page, the kernel would read the rest, which is slow, and fails on a bad sector.
        let (pages, rest) = bytes.split_at(bytes.len() / PAGE * PAGE);
        let mut last = rest.to_vec();
        last.resize(rest.len().next_multiple_of(PAGE), 0);
        let mut at = u64::from(blob.cell) * CELL;
        for part in pages.chunks(UNSYNCED_MAX).chain(last.chunks(PAGE)) {
            let written = self.storage.device().write_at(at, part);
            at += part.len() as u64;
            self.is_refused = written.as_ref().is_err_and(|e| self.is_refusal(e, blob));
            written.map_err(unwritable)?;
            self.unsynced += part.len();
            if self.unsynced >= UNSYNCED_MAX {
                self.unsynced = 0;
                self.storage.device().sync().map_err(unwritable)?;
            }
        }
        Ok(blob)
    }

    pub fn apply(&mut self, changes: &Overlay, mark: Mark) -> Result<(), KvError> {
        self.retry_with_less_work(|writer| writer.try_apply(changes, mark))
    }

    fn try_apply(&mut self, changes: &Overlay, mark: Mark) -> Result<(), KvError> {
        let mut next = Version { mark, ..Version::clone(&self.durable) };
        next.usage.add(changes);
        self.manifest_growth = next.usage.bytes_of_changes().saturating_sub(self.durable.usage.bytes_of_changes());
        let (added, removed_key_bytes) = self.run_of(changes, &mut next.dropped)?;
        // What is removed counts with its size, or a device that was full of metadata would stay full when all of it was
        // removed: only merges give the space back, and nothing would continue them. Merges count rows as they are in
        // memory, where keys that begin alike are many times as long as on the disk.
        self.unmerged += (next.removed_by(&added) as usize).max(removed_key_bytes);
        let bytes = added.bytes() as usize;
        if bytes > 0 {
            next.runs.insert(0, added);
        }
        if !self.reads_old_rows {
            return self.commit(next);
        }
        if self.is_last_attempt {
            self.make_manifest_fit(&mut next)?;
            return self.commit(next);
        }
        if self.is_short_of_cells() {
            self.merge_small_runs(&mut next)?;
        }
        next.start_merges();
        let removed = self.unmerged.min(bytes.max(REMOVED_AT_ONCE));
        self.merge(&mut next, bytes + removed)?;
        self.unmerged = if next.is_merging() { self.unmerged - removed } else { 0 };
        self.limit_usage_changes(&mut next)?;
        self.commit(next)
    }

    /// Writes the rows of an overlay. Omaps that it drops go to `left_out` if there is no space to remove their rows, or
    /// if they are so large that merging all runs is worth it. Also returns the length of the keys that it removes.
    fn run_of(&mut self, changes: &Overlay, left_out: &mut BTreeSet<u64>) -> Result<(Run, usize), KvError> {
        let mut run = RunBuilder::default();
        let (storage, before) = (self.storage.clone(), self.durable.clone());
        let mut older = Older::new(&storage, before.clone(), 0);
        // No row is read twice, but neighbours may be in the same block.
        let cache = BlockCache::new(SEGMENT_BYTES);
        let large = before.gain_worth_a_merge().max(REMOVED_AT_ONCE as u64);
        let mut key = Vec::new();
        for table in Table::ALL {
            let is_large = |id: &u64| table == Table::Omap && before.omap_bytes_at_least(*id) > large;
            let (large_omaps, others): (Vec<_>, Vec<_>) =
                changes.drops(table).filter(|_| self.reads_old_rows).partition(is_large);
            left_out.extend(large_omaps);
            let mut dropped = Dropped::new(&storage, &cache, before.clone(), table, others);
            dropped.limit_to(if self.is_last_attempt { 0 } else { self.room_to_merge() / 2 });
            let at_end = storage.device().room_to_grow().unwrap_or(u64::MAX);
            dropped.limit_large_to((at_end.saturating_sub(changes.checkpoint_bytes()) / 2) as usize);
            let mut gone = dropped.next()?;
            for (row, value) in changes.sorted_rows(table) {
                key.clear();
                key.push(table as u8);
                key.extend_from_slice(row);
                while let Some(next) = gone.take_if(|next| *next <= key) {
                    if next < key {
                        self.push_removal(&mut run, &next, &mut older, &mut dropped)?;
                    }
                    gone = dropped.next()?;
                }
                // Much is removed soon after it was written, log entries above all.
                if value.is_some() || !self.reads_old_rows || run.count_removal(&mut older, &key)? {
                    run.push(self, &key, value)?;
                }
            }
            while let Some(next) = gone {
                self.push_removal(&mut run, &next, &mut older, &mut dropped)?;
                gone = dropped.next()?;
            }
            left_out.extend(dropped.left_out());
        }
        let removed_key_bytes = run.removed_key_bytes;
        Ok((run.finish(self)?, removed_key_bytes))
    }

    /// Continues all merges, after a run of this size was added; `false` if there is no space to continue any.
    pub fn merge(&mut self, version: &mut Version, added: usize) -> Result<bool, KvError> {
        let (mut at, mut has_merged) = (version.runs.len(), false);
        while at > 0 {
            at -= 1;
            if version.runs[at].phase == Phase::Growing && self.has_room_to_merge() {
                let is_oldest = at + 1 == version.runs.len();
                let bytes = added * if is_oldest { MERGED_PER_BYTE_OLDEST } else { MERGED_PER_BYTE };
                if let Some(first) = self.merge_into(version, at, bytes, self.room_to_merge())? {
                    (at, has_merged) = (first, true);
                }
            }
        }
        Ok(has_merged)
    }

    /// Merges the newest runs that fit into one cell together, wholly or not at all: there may be no room to continue later.
    fn merge_small_runs(&mut self, version: &mut Version) -> Result<(), KvError> {
        let mut merged = version.clone();
        let Some(growing) = merged.start_merge_of_newest(SMALL_RUNS_MAX) else { return Ok(()) };
        let before = self.undo_point();
        // Their rows may be many times as large as they are on the disk.
        self.merge_into(&mut merged, growing, usize::MAX / 4, usize::MAX)?;
        let merges = |version: &Version| version.runs.iter().filter(|run| run.phase == Phase::Growing).count();
        if merges(&merged) == merges(version) {
            *version = merged;
        } else {
            self.undo(before);
        }
        Ok(())
    }

    /// Marks a row of a dropped number as removed.
    fn push_removal(
        &mut self,
        run: &mut RunBuilder,
        key: &[u8],
        older: &mut Older,
        dropped: &mut Dropped,
    ) -> Result<(), KvError> {
        run.count_removal(older, key)?;
        run.push(self, key, None)?;
        dropped.limit_to(run.room_left() / 2);
        Ok(())
    }

    /// Moves rows to a growing run from those before it; returns where these begin, or `None` if the first row fits
    /// nowhere. It stops after about `bytes` of rows, and before it has written `room`.
    fn merge_into(
        &mut self,
        version: &mut Version,
        growing: usize,
        bytes: usize,
        mut room: usize,
    ) -> Result<Option<usize>, KvError> {
        let before = version.runs[..growing].iter().rposition(|run| run.phase != Phase::Merging);
        let first = before.map_or(0, |i| i + 1);
        // Each run records how far it has been merged.
        self.manifest_growth += ((growing - first) * KEY_MAX) as u64;
        let (storage, current) = (self.storage.clone(), Arc::new(version.clone()));
        let mut older = Older::new(&storage, current.clone(), growing + 1);
        let mut rows = Merge::new(&storage, current.clone(), first..growing)?;
        let mut run = RunBuilder::compressing();
        // The last key that was merged.
        let mut last = Vec::new();
        let is_complete = loop {
            if !rows.next()? {
                break true;
            }
            // If nothing older has the key, nobody must be told that it was removed.
            if !current.is_dropped(rows.key())
                && (rows.value().is_some() || run.count_removal(&mut older, rows.key())?)
            {
                let len = rows.key().len() + os::index_bytes(rows.key().len()) + rows.value().map_or(0, <[u8]>::len);
                if len <= room && run.try_push(self, rows.key(), rows.value())? {
                    room = (room - len).min(run.room_left());
                } else if len < CELL as usize || !Merge::has_row(&storage, current.clone(), 0..first, rows.key())? {
                    // A large row might never fit, but it is left out once a newer run has removed it.
                    break false;
                }
            }
            rows.key().clone_into(&mut last);
            // If nothing but removed rows follows, a segment may never become full.
            let enough = if run.is_between_segments() { bytes } else { 2 * bytes + 4 * SEGMENT_BYTES };
            if rows.passed >= enough {
                break false;
            }
        };
        drop(rows);
        if !is_complete && last.is_empty() {
            return Ok(None);
        }
        let merged = run.finish(self)?;
        version.runs[growing].removes_large += merged.removes_large;
        version.runs[growing].slices.extend(merged.slices);
        let inputs = version.runs.drain(first..growing).collect::<Vec<_>>();
        if is_complete {
            self.retire(inputs.into_iter().flat_map(|run| run.slices));
            version.runs[first].phase = Phase::Complete;
            if version.runs[first].slices.is_empty() {
                version.runs.remove(first);
            }
            return Ok(Some(first));
        }
        let last = last.into();
        for (i, mut run) in inputs.into_iter().enumerate() {
            self.retire(run.remove_merged(&storage, &last)?.into_iter());
            version.runs.insert(first + i, run);
        }
        Ok(Some(first))
    }

    fn retire(&mut self, slices: impl Iterator<Item = Slice>) {
        self.retired.extend(slices.map(|slice| slice.segment));
    }

    /// Commits, with new images of the blocks in use.
    pub fn commit_usage(&mut self, mut version: Version, used: &Bitmap, space: &Space) -> Result<(), KvError> {
        self.replace_usage(&mut version.usage, used)?;
        version.usage.space = space.clone();
        self.commit(version)
    }

    pub fn commit(&mut self, mut version: Version) -> Result<(), KvError> {
        // Otherwise the commit is only in memory, for an export.
        if self.reads_old_rows {
            version.check_all_readable()?;
        }
        version.number = self.durable.number + 1;
        let manifest = denc::to_bytes(&version, 0);
        let blob = self.write_to(self.cells.find(manifest.len() as u64), &manifest)?;
        self.storage.device().sync().map_err(unwritable)?;
        (self.unsynced, self.manifest_growth) = (0, 0);
        self.free.extend(self.manifest.replace((blob, crc32c(&manifest))).map(|(blob, _)| blob));
        version.manifest = Some(blob);
        self.durable = Arc::new(version);
        self.write_header()
    }

    /// Makes the present state the one that is found after a crash.
    pub fn write_header(&mut self) -> Result<(), KvError> {
        let Some((manifest, crc)) = self.manifest else { return Ok(()) };
        let number = self.durable.number;
        self.storage.device().write_at(number % 2 * SLOT, &encode_header(number, manifest, crc)).map_err(unwritable)?;
        self.storage.device().sync().map_err(unwritable)
    }
}
