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
mod long_keys;
mod merge;
mod room;
mod run_builder;
mod segment;
mod storage;
#[cfg(test)]
pub mod tests;
mod tidy;
mod usage;
mod version;
mod writer;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use denc::{DecodeError, Decoder, Encoder};

use self::cache::BlockCache;
use self::cells::{Blob, CELL, Cells};
use self::merge::Merge;
use self::room::{GAP_MIN, MERGE_MIN, held};
use self::segment::{Reading, SEGMENT_BYTES, tree_key};
use self::storage::Storage;
use self::version::{Run, Version, View};
use self::writer::Writer;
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
    /// [`Writer::segment_bytes`], for those who cannot wait for a commit.
    segment_bytes: AtomicUsize,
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

/// The sizes of the spaces that these blobs leave between the headers and `len`.
fn gaps_between(blobs: impl Iterator<Item = Blob>, len: u64) -> Vec<u64> {
    let mut blobs: Vec<Blob> = blobs.collect();
    blobs.sort_unstable_by_key(|blob| blob.cell);
    let starts = std::iter::once(CELL).chain(blobs.iter().map(|blob| blob.end().next_multiple_of(CELL)));
    let ends = blobs.iter().map(|blob| u64::from(blob.cell) * CELL).chain([len]);
    starts.zip(ends).map(|(start, end)| end.saturating_sub(start)).collect()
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
        let (mut version, manifest) = match device.len() {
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
        let storage = Arc::new(Storage::new(device, index_bytes_max(cache_bytes)));
        version.read_long_keys(&storage);
        version.manifest = manifest.map(|(blob, _)| blob);
        let durable = Arc::new(version);
        let visible = RwLock::new(Arc::new(View::of(durable.clone())));
        let writer = Writer::new(storage.clone(), cells, durable, manifest);
        let cache = BlockCache::new(cache_bytes);
        let mut base = Self {
            storage,
            cache_bytes: cache_bytes.into(),
            cache,
            visible,
            writer: Mutex::new(writer),
            segment_bytes: SEGMENT_BYTES.into(),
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
            tracing::info!("checking all metadata, since some could not be read before");
            base.check()?;
            base.storage.device().write_at(NOTE_AT, &[0; PAGE]).map_err(unwritable)?;
        }
        Ok(base)
    }

    /// The state that the newest header refers to, and where it is.
    fn load(device: &dyn BlockDevice) -> Result<(Version, (Blob, u32)), KvError> {
        let pages = read_headers(device).map_err(unreadable)?;
        let headers = pages.as_chunks::<PAGE>().0.iter().map(|page| decode_header(page));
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

    /// The space for rows in gaps that are larger than this.
    fn in_gaps_above(&self, bytes: u64) -> u64 {
        let version = self.visible().version.clone();
        let gaps = gaps_between(version.blobs().chain(version.manifest), held(self.storage.device()));
        let usable: u64 = gaps.into_iter().filter(|gap| *gap > bytes).sum();
        // The next manifest is written while this one is still needed.
        usable.saturating_sub(version.manifest.map_or(0, |blob| blob.len.next_multiple_of(CELL)))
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
        version.check_readable(&from, &to).inspect_err(|e| self.note_damage(e))?;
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

    fn stop_reading_old_rows(&self) {
        self.lock().reads_old_rows = false;
    }

    fn tidy(&self, gain_min: Option<u64>) -> Result<bool, KvError> {
        if self.is_damaged.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // Reads load indexes, too, and lead to no commit.
        self.divide_cache();
        self.lock().tidy(&self.cache, gain_min).inspect_err(|e| self.note_damage(e))
    }

    fn tidying_awaits_readers(&self) -> bool {
        !self.is_damaged.load(Ordering::Relaxed) && self.lock().tidying_awaits_readers()
    }

    fn request_compaction(&self) {
        let mut writer = self.lock();
        (writer.tidying, writer.is_merge_requested) = (Some(0), true);
    }

    fn set_cache_bytes(&self, bytes: usize) {
        self.cache_bytes.store(bytes, Ordering::Relaxed);
        self.divide_cache();
    }

    fn set_reserve(&self, bytes: u64) {
        let mut writer = self.lock();
        writer.fit_segments_to(bytes);
        self.segment_bytes.store(writer.segment_bytes, Ordering::Relaxed);
    }

    fn refresh(&self) -> Result<(), KvError> {
        self.prepare_refresh()()
    }

    fn prepare_refresh(&self) -> Box<dyn FnMut() -> Result<(), KvError> + '_> {
        let durable = self.lock().durable.clone();
        let mut view = Arc::new(View::of(durable));
        Box::new(move || {
            std::mem::swap(&mut *self.visible.write().unwrap_or_else(|p| p.into_inner()), &mut view);
            Ok(())
        })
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

    fn unused(&self, row_bytes: u64) -> u64 {
        // A row cannot be split, and may follow others in its segment.
        self.in_gaps_above(self.segment_bytes.load(Ordering::Relaxed) as u64 + row_bytes)
    }

    fn unused_with_small_gaps(&self, row_bytes: u64) -> u64 {
        // Segments shrink to fit into these, but the manifest does not.
        let fits_manifest = self.has_room_within(held(self.storage.device()));
        if fits_manifest { self.in_gaps_above(GAP_MIN + row_bytes) } else { self.unused(row_bytes) }
    }

    #[cfg(test)]
    fn set_segment_bytes(&self, bytes: usize) {
        self.lock().segment_bytes = bytes;
        self.segment_bytes.store(bytes, Ordering::Relaxed);
    }

    fn has_room_within(&self, len: u64) -> bool {
        let version = self.visible().version.clone();
        let gaps = gaps_between(version.blobs().chain(version.manifest), len);
        let manifest = version.manifest.map_or(0, |blob| blob.len.next_multiple_of(CELL));
        // The run may take a cell of the same gap, and the manifest may grow by one.
        let fits_manifest = gaps.iter().any(|gap| *gap >= manifest + 2 * CELL);
        // With less, no merge could begin after that checkpoint.
        fits_manifest && gaps.iter().sum::<u64>() >= manifest + 2 * CELL + 2 * MERGE_MIN as u64
    }

    fn has_room_for_usage(&self, used: &Bitmap) -> bool {
        used.encoded_len() <= self.lock().room_for_images()
    }

    fn set_usage(&self, used: &Bitmap, space: &Space) -> Result<(), KvError> {
        let mut writer = self.lock();
        let version = Version::clone(&writer.durable);
        writer.commit_usage(version, used, space)
    }

    /// Reads all rows.
    fn check(&mut self) -> Result<bool, KvError> {
        let version = self.visible().version.clone();
        version.check_all_readable()?;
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
