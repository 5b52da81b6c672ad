//! The checkpointed metadata: a log-structured tree in one file or region, `kv`.
//!
//! ```text
//! header (twice two pages) ─► manifest ─► runs of segments of sorted rows, newest first
//!                                    └──► which blocks of the disk are in use
//! ```
//!
//! A commit writes new segments and a new manifest into free space, syncs them, and then writes the header that refers to
//! them, and syncs again. So a crash leaves either the old state or the new one. What only the old one has is free from
//! the next commit on.
//!
//! A checkpoint adds a run. Every commit also continues to merge older runs, in proportion to what it adds: so their
//! number stays small, no commit takes long, and there is no thread of which a simulation would not know.
//!
//! What is found damaged ends the store at the next commit. It is noted on the device, and everything is verified when the
//! tree is opened the next time: a store of which a part is unreadable must not start again and again.
//!
//! Every byte that is read is covered by a checksum, up to that in the header. `docs/formats/store.md` has the format.

mod cache;
mod cells;
mod copy;
mod dropped;
mod filter;
mod index;
mod merge;
mod segment;
mod storage;
#[cfg(test)]
pub mod tests;
mod tidy;
mod usage;
mod version;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use denc::{DecodeError, Decoder, Encoder};

use self::cache::BlockCache;
use self::cells::{Blob, CELL, Cells};
use self::dropped::Dropped;
use self::merge::Merge;
use self::segment::{Builder, Reading, SEGMENT_BYTES, Segment, tree_key};
use self::storage::Storage;
use self::version::{Older, Phase, Run, Slice, Version, View};
use crate::bitmap::Bitmap;
use crate::crc::crc32c;
use crate::device::{BlockDevice, read_repeatedly};
use crate::kv::{KvBase, KvError, Mark, Row, Rows, Table, Wait};
use crate::overlay::Overlay;
use crate::space::Space;

const MAGIC: &[u8; 8] = b"SPIRTREE";
const FORMAT: u32 = 1;
/// A header is written to two pages at once, so that one of them may be damaged.
const PAGE: usize = 4096;
const SLOT: u64 = 2 * PAGE as u64;
/// Where damage is noted.
const NOTE_AT: u64 = 2 * SLOT;
const NOTE: &[u8; 16] = b"found damage in ";

/// How much is merged for each byte that a commit adds, in each group of runs. Twice as much as is needed, but no more, or
/// commits take long when there are many groups.
const MERGED_PER_BYTE: usize = 2;
/// The same for a group with the oldest run, which is merged to free space.
const MERGED_PER_BYTE_OLDEST: usize = 4;
/// A checkpoint may always deal with removed rows of this size. More can wait for the small steps of [`Writer::tidy`].
const REMOVED_AT_ONCE: usize = 8 * SEGMENT_BYTES;
/// Segments are synced each time this much was written. All at once, they would hold up the log on the same disk.
const UNSYNCED_MAX: usize = 4 << 20;
/// The device is cut when more than this is free at its end, and more than a quarter of it.
const FREE_END_MAX: u64 = 16 << 20;
/// Indexes may take this much, however small the cache is: a look-up needs one of each run.
const INDEX_BYTES_MIN: usize = if cfg!(test) { 2 << 10 } else { 48 << 20 };
/// What they must leave to blocks.
const BLOCK_BYTES_MIN: usize = 8 << 20;

pub struct TreeBase {
    storage: Arc<Storage>,
    /// For blocks and indexes together.
    cache_bytes: AtomicUsize,
    cache: BlockCache,
    /// What readers see.
    visible: RwLock<Arc<View>>,
    writer: Mutex<Writer>,
    /// Something could not be read.
    is_damaged: AtomicBool,
}

impl std::fmt::Debug for TreeBase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TreeBase")
    }
}

fn index_bytes_max(cache_bytes: usize) -> usize {
    (cache_bytes / 4 * 3).max(INDEX_BYTES_MIN)
}

fn unreadable(e: impl std::fmt::Display) -> KvError {
    KvError::Db(format!("`kv` cannot be read: {e}"))
}

fn unwritable(e: io::Error) -> KvError {
    KvError::io("`kv` cannot be written", &e)
}

fn damaged(what: &str) -> KvError {
    KvError::Damaged(format!(" ({what})"))
}

/// The commit's number, and where its manifest is.
fn encode_header(number: u64, manifest: Blob, crc: u32) -> Vec<u8> {
    let mut e = Encoder::with_capacity(0, PAGE);
    e.raw(MAGIC);
    e.u32(FORMAT);
    e.u64(number);
    e.put(&manifest);
    e.u32(crc);
    e.u32(crc32c(e.as_slice()));
    let mut page = e.finish().to_vec();
    page.resize(PAGE, 0);
    page.repeat(2)
}

fn decode_header(page: &[u8]) -> Result<(u64, Blob, u32), DecodeError> {
    let mut d = Decoder::new(Bytes::copy_from_slice(page));
    let (magic, format) = (d.take(MAGIC.len())?, d.u32()?);
    let header = (d.u64()?, d.get()?, d.u32()?);
    let end = d.pos();
    if *magic != MAGIC[..] || d.u32()? != crc32c(&page[..end]) {
        return Err(DecodeError::Invalid { what: "header", value: 0 });
    }
    if format != FORMAT {
        return Err(DecodeError::TooNew { what: "metadata tree", compat: format as u8, known: FORMAT as u8 });
    }
    Ok(header)
}

/// The pages of both headers. One that cannot be read is empty: the other page of its header is the same.
fn read_headers(device: &dyn BlockDevice) -> io::Result<Vec<u8>> {
    let mut all = vec![0; device.len().min(2 * SLOT) as usize];
    for (at, header) in (0..).step_by(SLOT as usize).zip(all.chunks_mut(SLOT as usize)) {
        let pages = (at..).step_by(PAGE).zip(header.chunks_mut(PAGE));
        let read: Vec<_> = pages.map(|(at, page)| read_header_page(device, at, page)).collect();
        if read.iter().all(Result::is_err) {
            read.into_iter().collect::<io::Result<()>>()?;
        }
    }
    Ok(all)
}

/// One wrong read must not make the header before count, so a page that is none is read again.
fn read_header_page(device: &dyn BlockDevice, at: u64, page: &mut [u8]) -> io::Result<()> {
    let read = || {
        device.read_at(at, page).inspect_err(|_| page.fill(0)).map_err(Some)?;
        decode_header(page).map(drop).map_err(|_| None)
    };
    match read_repeatedly(read, || device.drop_cached(at, PAGE as u64)) {
        Err(Some(e)) => Err(e),
        Ok(()) | Err(None) => Ok(()),
    }
}

/// Whether the device has a tree.
pub fn is_tree(device: &dyn BlockDevice) -> io::Result<bool> {
    Ok(read_headers(device)?.chunks(PAGE).any(|page| page.starts_with(MAGIC)))
}

/// Removes the note of damage, if the device has a tree. That then opens without being verified as a whole.
pub fn forget_damage(device: &dyn BlockDevice) -> io::Result<()> {
    match device.len() >= NOTE_AT + PAGE as u64 && is_tree(device)? {
        true => device.write_at(NOTE_AT, &[0; PAGE]),
        false => Ok(()),
    }
}

impl TreeBase {
    /// Opens a tree, or creates one if the device is empty.
    ///
    /// # Errors
    /// [`KvError::Damaged`] if header or manifest are damaged, or something is missing at the end of the device. Segments
    /// are verified when they are read.
    pub fn open(device: Arc<dyn BlockDevice>, cache_bytes: usize) -> Result<Self, KvError> {
        let mut cells = Cells::default();
        cells.claim(Blob { cell: 0, len: CELL });
        let (version, manifest) = match device.len() {
            0 => (Version::default(), None),
            _ => Self::load(&*device).map(|(version, manifest)| (version, Some(manifest)))?,
        };
        for blob in version.blobs().chain(manifest.map(|(blob, _)| blob)) {
            if blob.end() > device.len() {
                return Err(damaged(&format!(
                    "it ends at {} instead of {}: its end was cut off",
                    device.len(),
                    blob.end()
                )));
            }
            if !cells.claim(blob) {
                return Err(damaged("two parts of it are in the same place"));
            }
        }
        let durable = Arc::new(version);
        let visible = RwLock::new(Arc::new(View::of(durable.clone())));
        let (retired, free) = (Vec::new(), Vec::new());
        let storage = Arc::new(Storage::new(device, index_bytes_max(cache_bytes)));
        let writer = Writer {
            storage: storage.clone(),
            unsynced: 0,
            cells,
            durable,
            manifest,
            retired,
            free,
            unmerged: 0,
            tidying: None,
            frees_dropped: false,
            is_merge_requested: false,
        };
        let cache = BlockCache::new(cache_bytes);
        let mut base = Self {
            storage,
            cache_bytes: cache_bytes.into(),
            cache,
            visible,
            writer: Mutex::new(writer),
            is_damaged: false.into(),
        };
        if manifest.is_none() {
            base.lock().commit(Version { mark: Mark::first(), ..Version::default() })?;
            base.refresh()?;
            return Ok(base);
        }
        // The process that wrote the header may have ended before it synced it. What only the state before needs counts as
        // free from now on, so that state must not come back.
        base.lock().write_header()?;
        // If nobody can tell, it is looked for.
        if base.is_noted().unwrap_or(true) {
            base.check()?;
            base.storage.device().write_at(NOTE_AT, &[0; PAGE]).map_err(unwritable)?;
        }
        Ok(base)
    }

    /// The state that the newest header refers to, and where it is.
    fn load(device: &dyn BlockDevice) -> Result<(Version, (Blob, u32)), KvError> {
        let pages = read_headers(device).map_err(unreadable)?;
        let headers = pages.chunks_exact(PAGE).map(decode_header);
        if let Some(Err(e @ DecodeError::TooNew { .. })) =
            headers.clone().find(|h| matches!(h, Err(DecodeError::TooNew { .. })))
        {
            return Err(KvError::Db(e.to_string()));
        }
        let newest = headers.flatten().max_by_key(|(number, ..)| *number);
        let (_, blob, crc) = newest.ok_or_else(|| damaged("none of its headers is intact"))?;
        if blob.end() > device.len() {
            return Err(damaged("its end was cut off"));
        }
        let manifest = blob.read_verified(device, 0..blob.len, crc);
        let manifest = manifest.map_err(|why| damaged(&format!("the manifest {why}")))?;
        let version = denc::from_bytes(Bytes::from(manifest)).map_err(|e| match e {
            DecodeError::TooNew { .. } => KvError::Db(e.to_string()),
            _ => damaged(&e.to_string()),
        })?;
        Ok((version, (blob, crc)))
    }

    /// Whether damage was found when the tree was last open.
    fn is_noted(&self) -> io::Result<bool> {
        let mut note = [0; NOTE.len()];
        let is_there = self.storage.device().len() >= NOTE_AT + PAGE as u64;
        Ok(is_there && self.storage.device().read_at(NOTE_AT, &mut note).map(|()| note == *NOTE)?)
    }

    fn note_damage(&self, e: &KvError) {
        if !matches!(e, KvError::Damaged(_)) || self.is_damaged.swap(true, Ordering::Relaxed) {
            return;
        }
        let mut page = [&NOTE[..], e.to_string().as_bytes()].concat();
        page.resize(PAGE, 0);
        // If the disk does not even take this, damage is found again.
        let _ = self.storage.device().write_at(NOTE_AT, &page).and_then(|()| self.storage.device().sync());
    }

    /// Blocks get the memory that indexes leave.
    fn divide_cache(&self) {
        let all = self.cache_bytes.load(Ordering::Relaxed);
        let indexes = self.storage.limit_indexes(index_bytes_max(all));
        self.cache.set_max_bytes(all.saturating_sub(indexes).max(all.min(BLOCK_BYTES_MIN)));
    }

    fn lock(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().unwrap_or_else(|p| p.into_inner())
    }

    fn visible(&self) -> Arc<View> {
        self.visible.read().unwrap_or_else(|p| p.into_inner()).clone()
    }
}

impl KvBase for TreeBase {
    fn get(&self, table: Table, key: &[u8], wait: Wait) -> Result<Option<Bytes>, KvError> {
        let found = self.visible().get(&self.storage, &self.cache, &tree_key(table, key), wait);
        found.inspect_err(|e| self.note_damage(e))
    }

    fn take_waits(&self) -> u32 {
        self.storage.take_waits()
    }

    fn range(&self, table: Table, from: &[u8], to: &[u8], wait: Wait) -> Result<Rows<'_>, KvError> {
        if from >= to {
            return Ok(Box::new(std::iter::empty()));
        }
        let (from, to) = (tree_key(table, from), tree_key(table, to));
        let version = self.visible().version.clone();
        let merge = Merge::range(&self.storage, Reading::Blocks(&self.cache, wait), version.clone(), &from, &to);
        let merge = merge.inspect_err(|e| self.note_damage(e))?;
        Ok(Box::new(Range { merge, version, to }.inspect(|row| _ = row.as_ref().inspect_err(|e| self.note_damage(e)))))
    }

    fn may_have_rows(&self, table: Table) -> Result<bool, KvError> {
        let (from, to, version) = ([table as u8], [table as u8 + 1], self.visible().version.clone());
        let any = || {
            let mut rows = Merge::range(&self.storage, Reading::Blocks(&self.cache, Wait::Yes), version, &from, &to)?;
            Ok(rows.next()? && *rows.key() < to[..])
        };
        any().inspect_err(|e| self.note_damage(e))
    }

    fn table_bytes(&self, table: Table) -> Result<u64, KvError> {
        let (from, to, version) = ([table as u8], [table as u8 + 1], self.visible().version.clone());
        let of_run = |run: &Run| Ok(run.bytes_before(&self.storage, &to)? - run.bytes_before(&self.storage, &from)?);
        version.runs.iter().map(of_run).sum()
    }

    fn apply(&self, changes: &Overlay, mark: Mark) -> Result<(), KvError> {
        if self.is_damaged.load(Ordering::Relaxed) {
            return Err(damaged("a part of it could not be read"));
        }
        let mut writer = self.lock();
        writer.reclaim(&self.cache).map_err(unwritable)?;
        self.divide_cache();
        writer.apply(changes, mark).inspect_err(|e| self.note_damage(e))
    }

    fn tidy(&self, gain_min: Option<u64>) -> Result<bool, KvError> {
        if self.is_damaged.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // Reads load indexes, too, and lead to no commit.
        self.divide_cache();
        self.lock().tidy(&self.cache, gain_min).inspect_err(|e| self.note_damage(e))
    }

    fn request_compaction(&self) {
        let mut writer = self.lock();
        (writer.tidying, writer.is_merge_requested) = (Some(0), true);
    }

    fn set_cache_bytes(&self, bytes: usize) {
        self.cache_bytes.store(bytes, Ordering::Relaxed);
        self.divide_cache();
    }

    fn refresh(&self) -> Result<(), KvError> {
        let durable = self.lock().durable.clone();
        let view = Arc::new(View::of(durable));
        *self.visible.write().unwrap_or_else(|p| p.into_inner()) = view;
        Ok(())
    }

    fn mark(&self) -> Result<Mark, KvError> {
        Ok(self.lock().durable.mark)
    }

    fn usage(&self) -> Result<Option<(Bitmap, Space)>, KvError> {
        let durable = self.lock().durable.clone();
        Ok(Some((durable.usage.load(self.storage.device())?, durable.usage.space.clone())))
    }

    fn used_blocks(&self) -> Result<Option<Bitmap>, KvError> {
        let durable = self.lock().durable.clone();
        usage::of_version(&self.storage, &durable).map(Some)
    }

    fn unused(&self) -> u64 {
        let mut blobs: Vec<Blob> = self.visible().version.blobs().collect();
        blobs.sort_unstable_by_key(|blob| blob.cell);
        let device = self.storage.device();
        let starts = std::iter::once(CELL).chain(blobs.iter().map(|blob| blob.end().next_multiple_of(CELL)));
        let ends = blobs.iter().map(|blob| u64::from(blob.cell) * CELL).chain([device.allocated().max(device.len())]);
        // A full segment does not fit into smaller gaps.
        let gaps = starts.zip(ends).map(|(start, end)| end.saturating_sub(start));
        gaps.filter(|gap| *gap > SEGMENT_BYTES as u64).sum()
    }

    fn has_room_for_usage(&self, used: &Bitmap) -> bool {
        used.encoded_len() <= self.lock().room_to_merge()
    }

    fn set_usage(&self, used: &Bitmap, space: &Space) -> Result<(), KvError> {
        let mut writer = self.lock();
        let version = Version::clone(&writer.durable);
        writer.commit_usage(version, used, space)
    }

    /// Reads all rows.
    fn check(&mut self) -> Result<bool, KvError> {
        let version = self.visible().version.clone();
        for run in 0..version.runs.len() {
            let mut rows = Merge::new(&self.storage, version.clone(), run..run + 1)?;
            while rows.next()? {}
        }
        // The map of used blocks can be rebuilt.
        Ok(true)
    }
}

/// The rows of a range.
struct Range<'a> {
    merge: Merge<'a>,
    version: Arc<Version>,
    to: Vec<u8>,
}

impl Iterator for Range<'_> {
    type Item = Result<Row, KvError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.merge.next() {
                Ok(true) if self.merge.key() < self.to.as_slice() => {}
                Ok(_) => return None,
                Err(e) => return Some(Err(e)),
            }
            if let Some(value) = self.merge.value().filter(|_| !self.version.is_dropped(self.merge.key())) {
                return Some(Ok((self.merge.key()[1..].to_vec(), Bytes::copy_from_slice(value))));
            }
        }
    }
}

/// What only commits need.
struct Writer {
    storage: Arc<Storage>,
    cells: Cells,
    /// How much was written since the last sync.
    unsynced: usize,
    /// As of the last commit.
    durable: Arc<Version>,
    /// Where its manifest is, and the checksum.
    manifest: Option<(Blob, u32)>,
    /// Segments that the last commit does not have any more. Readers may.
    retired: Vec<Arc<Segment>>,
    /// Other space that it does not need.
    free: Vec<Blob>,
    /// Bytes of removed rows for which the merges have not yet been continued.
    unmerged: usize,
    /// While it gives back space: what a merge must free to be worth it.
    tidying: Option<u64>,
    /// Set until the space of [`Version::dropped`] is free: the device is cut only after that list has become empty.
    frees_dropped: bool,
    /// All runs are to be merged as soon as no other merge is in progress.
    is_merge_requested: bool,
}

impl Writer {
    /// Frees what neither the last commit nor a reader needs.
    fn reclaim(&mut self, cache: &BlockCache) -> io::Result<()> {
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
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.storage.device().set_len(len)?;
        self.storage.device().sync()
    }

    fn write(&mut self, bytes: &[u8]) -> Result<Blob, KvError> {
        let blob = self.cells.alloc(bytes.len() as u64);
        for (at, part) in (u64::from(blob.cell) * CELL..).step_by(UNSYNCED_MAX).zip(bytes.chunks(UNSYNCED_MAX)) {
            self.storage.device().write_at(at, part).map_err(unwritable)?;
            self.unsynced += part.len();
            if self.unsynced >= UNSYNCED_MAX {
                self.unsynced = 0;
                self.storage.device().sync().map_err(unwritable)?;
            }
        }
        Ok(blob)
    }

    fn apply(&mut self, changes: &Overlay, mark: Mark) -> Result<(), KvError> {
        let mut next = Version { mark, ..Version::clone(&self.durable) };
        let added = self.run_of(changes, &mut next.dropped)?;
        // What is removed counts with its size, or a device that was full of metadata would stay full when all of it was
        // removed: only merges give the space back, and nothing would continue them.
        self.unmerged += next.removed_by(&added) as usize;
        let bytes = added.bytes() as usize;
        if bytes > 0 {
            next.runs.insert(0, added);
        }
        next.start_merges();
        let removed = self.unmerged.min(bytes.max(REMOVED_AT_ONCE));
        self.merge(&mut next, bytes + removed)?;
        self.unmerged = if next.is_merging() { self.unmerged - removed } else { 0 };
        next.usage.add(changes);
        self.limit_usage_changes(&mut next)?;
        self.commit(next)
    }

    /// Writes the rows of an overlay. Omaps that it drops go to `left_out` if there is no space to remove their rows, or
    /// if they are so large that merging all runs is worth it.
    fn run_of(&mut self, changes: &Overlay, left_out: &mut BTreeSet<u64>) -> Result<Run, KvError> {
        let mut run = RunBuilder::default();
        let (storage, before) = (self.storage.clone(), self.durable.clone());
        let mut older = Older::new(&storage, before.clone(), 0);
        // No row is read twice, but neighbours may be in the same block.
        let cache = BlockCache::new(SEGMENT_BYTES);
        let large = before.gain_worth_a_merge().max(REMOVED_AT_ONCE as u64);
        let mut key = Vec::new();
        for table in Table::ALL {
            let is_large = |id: &u64| table == Table::Omap && before.omap_bytes_at_least(*id) > large;
            let (large_omaps, others): (Vec<_>, Vec<_>) = changes.drops(table).partition(is_large);
            left_out.extend(large_omaps);
            let mut dropped = Dropped::new(&storage, &cache, before.clone(), table, others);
            dropped.limit_to(self.room_to_merge() / 2);
            let mut gone = dropped.next()?;
            for (row, value) in changes.sorted_rows(table) {
                key.clear();
                key.push(table as u8);
                key.extend_from_slice(row);
                while let Some(next) = gone.take_if(|next| *next <= key) {
                    if next < key {
                        self.push_removal(&mut run, &next, &mut dropped)?;
                    }
                    gone = dropped.next()?;
                }
                // Much is removed soon after it was written, log entries above all.
                if value.is_some() || older.may_have(&key)? {
                    run.push(self, &key, value)?;
                }
            }
            while let Some(next) = gone {
                self.push_removal(&mut run, &next, &mut dropped)?;
                gone = dropped.next()?;
            }
            left_out.extend(dropped.left_out());
        }
        run.finish(self)
    }

    /// Continues all merges, after a run of this size was added.
    fn merge(&mut self, version: &mut Version, added: usize) -> Result<(), KvError> {
        let mut at = version.runs.len();
        while at > 0 {
            at -= 1;
            if version.runs[at].phase == Phase::Growing && self.has_room_to_merge() {
                let is_oldest = at + 1 == version.runs.len();
                let bytes = added * if is_oldest { MERGED_PER_BYTE_OLDEST } else { MERGED_PER_BYTE };
                at = self.merge_into(version, at, bytes)?;
            }
        }
        Ok(())
    }

    /// How much a merge may write. What it replaces is free only after the commit, and that must not fail: the replay of
    /// the log would fail, too. Half is left for gaps, and for what the commit writes.
    fn room_to_merge(&self) -> usize {
        let Some(room) = self.storage.device().room_to_grow() else { return usize::MAX };
        ((room + self.storage.device().allocated().saturating_sub(self.cells.used())) / 2) as usize
    }

    /// With less, a merge would take what the next checkpoint needs.
    fn has_room_to_merge(&self) -> bool {
        self.room_to_merge() as u64 >= 4 * CELL
    }

    /// [`Self::room_to_merge`] again if the last row has ended a segment, since data may have taken space meanwhile.
    fn room_after_segment(&self, run: &RunBuilder) -> usize {
        match run.is_between_segments() {
            true if self.has_room_to_merge() => self.room_to_merge(),
            true => 0,
            false => usize::MAX,
        }
    }

    /// Marks a row of a dropped number as removed.
    fn push_removal(&mut self, run: &mut RunBuilder, key: &[u8], dropped: &mut Dropped) -> Result<(), KvError> {
        run.push(self, key, None)?;
        dropped.limit_to(self.room_after_segment(run) / 2);
        Ok(())
    }

    /// Moves rows to a growing run from those before it; returns where these begin.
    fn merge_into(&mut self, version: &mut Version, growing: usize, bytes: usize) -> Result<usize, KvError> {
        let before = version.runs[..growing].iter().rposition(|run| run.phase != Phase::Merging);
        let first = before.map_or(0, |i| i + 1);
        let (storage, current) = (self.storage.clone(), Arc::new(version.clone()));
        let mut older = Older::new(&storage, current.clone(), growing + 1);
        let mut rows = Merge::new(&storage, current.clone(), first..growing)?;
        let mut run = RunBuilder::compressing();
        // The last key that was merged, if there are more.
        let mut last = None;
        let mut room = self.room_to_merge();
        while rows.next()? {
            // If nothing older has the key, nobody must be told that it was removed.
            if !current.is_dropped(rows.key()) && (rows.value().is_some() || older.may_have(rows.key())?) {
                run.push(self, rows.key(), rows.value())?;
                room = room.saturating_sub(rows.key().len() + rows.value().map_or(0, <[u8]>::len));
                room = room.min(self.room_after_segment(&run));
            }
            // If nothing but removed rows follows, a segment may never become full.
            let enough = if run.is_between_segments() { bytes } else { 2 * bytes + 4 * SEGMENT_BYTES };
            if rows.passed >= enough || room == 0 {
                last = Some(rows.key().into());
                break;
            }
        }
        drop(rows);
        version.runs[growing].slices.extend(run.finish(self)?.slices);
        let inputs = version.runs.drain(first..growing).collect::<Vec<_>>();
        let Some(last) = last else {
            self.retire(inputs.into_iter().flat_map(|run| run.slices));
            version.runs[first].phase = Phase::Complete;
            if version.runs[first].slices.is_empty() {
                version.runs.remove(first);
            }
            return Ok(first);
        };
        for (i, mut run) in inputs.into_iter().enumerate() {
            self.retire(run.remove_merged(&last).into_iter());
            version.runs.insert(first + i, run);
        }
        Ok(first)
    }

    fn retire(&mut self, slices: impl Iterator<Item = Slice>) {
        self.retired.extend(slices.map(|slice| slice.segment));
    }

    /// Commits, with new images of the blocks in use.
    fn commit_usage(&mut self, mut version: Version, used: &Bitmap, space: &Space) -> Result<(), KvError> {
        self.replace_usage(&mut version.usage, used)?;
        version.usage.space = space.clone();
        self.commit(version)
    }

    fn commit(&mut self, mut version: Version) -> Result<(), KvError> {
        version.number = self.durable.number + 1;
        let manifest = denc::to_bytes(&version, 0);
        let blob = self.write(&manifest)?;
        self.storage.device().sync().map_err(unwritable)?;
        self.unsynced = 0;
        self.free.extend(self.manifest.replace((blob, crc32c(&manifest))).map(|(blob, _)| blob));
        self.durable = Arc::new(version);
        self.write_header()
    }

    /// Makes the present state the one that is found after a crash.
    fn write_header(&mut self) -> Result<(), KvError> {
        let Some((manifest, crc)) = self.manifest else { return Ok(()) };
        let number = self.durable.number;
        self.storage.device().write_at(number % 2 * SLOT, &encode_header(number, manifest, crc)).map_err(unwritable)?;
        self.storage.device().sync().map_err(unwritable)
    }
}

/// Writes rows to as many segments as they need.
#[derive(Default)]
struct RunBuilder {
    segment: Builder,
    run: Run,
}

impl RunBuilder {
    fn compressing() -> Self {
        Self { segment: Builder::compressing(), ..Self::default() }
    }

    fn push(&mut self, writer: &mut Writer, key: &[u8], value: Option<&[u8]>) -> Result<(), KvError> {
        self.segment.push(key, value);
        if self.segment.is_full() { self.end_segment(writer) } else { Ok(()) }
    }

    fn is_between_segments(&self) -> bool {
        self.segment.is_empty()
    }

    fn end_segment(&mut self, writer: &mut Writer) -> Result<(), KvError> {
        if !self.segment.is_empty() {
            let (blob, described) = self.segment.finish(|bytes| writer.write(bytes))?;
            self.run.slices.push(Slice { segment: Arc::new(Segment::new(blob, described)), after: None });
        }
        Ok(())
    }

    fn finish(mut self, writer: &mut Writer) -> Result<Run, KvError> {
        self.end_segment(writer)?;
        Ok(self.run)
    }
}
