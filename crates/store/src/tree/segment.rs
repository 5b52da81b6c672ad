//! A segment: up to a few MiB of sorted rows that never change.
//!
//! ```text
//! segment:  blocks │ filter │ index                       the manifest says where it is, and its last key
//! block:    rows; each key without what it has in common with the one before
//! row:      common, rest, 1 + value (0: the row was removed) as variable-length numbers; rest of the key; value
//! ```
//!
//! Filter and index are read when they are needed, verified against the checksum in the manifest, and kept as long as
//! [`Storage`] has room for them.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use lz4_flex::block::{CompressTable, compress_into_with_table, get_maximum_output_size};

use super::cache::{BlockCache, Place};
use super::cells::Blob;
use super::filter::{Filter, KeyHash, Probe};
use super::index::{Index, IndexBuilder, StoredBlock};
use super::long_keys::is_long;
use super::storage::Storage;
use crate::crc::crc32c;
use crate::key::common_len;
use crate::kv::{KvError, Table, Wait};

/// A segment ends with the first row that reaches this.
pub const SEGMENT_BYTES: usize = if cfg!(test) { 6 << 10 } else { 2 << 20 };
/// A block ends with the first row that reaches this.
const BLOCK_BYTES: usize = if cfg!(test) { 500 } else { 8 << 10 };
/// The most that the three numbers of a row take.
const ROW_NUMBERS_MAX: usize = 15;
/// Bytes of a key that all rows of an object or omap number have in common: the table and the number.
const NUMBERED: usize = 9;

/// The key of a row in a tree, which has all tables.
pub fn tree_key(table: Table, key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + key.len());
    out.push(table as u8);
    out.extend_from_slice(key);
    out
}

/// The part of a key that all rows of its object or omap number have, if it has one.
pub fn numbered_part(key: &[u8]) -> Option<&[u8]> {
    let numbered = [Table::Chunk as u8, Table::Omap as u8].contains(key.first()?);
    key.get(..NUMBERED).filter(|_| numbered)
}

fn put_number(out: &mut Vec<u8>, mut n: usize) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

fn take_number(from: &[u8], at: &mut usize) -> Option<usize> {
    let mut n = 0;
    for shift in (0..35).step_by(7) {
        let byte = *from.get(*at)?;
        *at += 1;
        n |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(n);
        }
    }
    None
}

/// Collects the rows of one new segment after the other.
#[derive(Default)]
pub struct Builder {
    out: Vec<u8>,
    last: Vec<u8>,
    last_place: RowPlace,
    hashes: Vec<KeyHash>,
    counts: Counts,
    block_start: usize,
    /// What the index will have as the key of the present block.
    block_key: Vec<u8>,
    index: IndexBuilder,
    /// Blocks are compressed if that saves an eighth.
    packer: Option<Packer>,
    /// How many bytes were pushed.
    plain: usize,
}

/// What LZ4 needs memory for, which is used again for the next block.
#[derive(Default)]
struct Packer {
    table: CompressTable,
    out: Vec<u8>,
}

impl Packer {
    fn pack(&mut self, block: &[u8]) -> &[u8] {
        let max = get_maximum_output_size(block.len());
        if self.out.len() < max {
            self.out.resize(max, 0);
        }
        let len = compress_into_with_table(block, &mut self.out, &mut self.table);
        &self.out[..len.expect("there is space for what cannot be compressed")]
    }
}

impl Builder {
    /// For rows that will stay for long.
    pub fn compressing() -> Self {
        Self { packer: Some(Packer::default()), ..Self::default() }
    }

    /// Whether the next row is the first one of a segment.
    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Keys must be pushed in ascending order. A row without a value was removed.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.out.capacity() == 0 {
            // Growing step by step would copy all of it several times. The eighth is for filter and index.
            self.out.reserve(SEGMENT_BYTES + SEGMENT_BYTES / 8);
        }
        let mut shared = common_len(&self.last, key);
        let new_object = shared < NUMBERED;
        if self.out.len() == self.block_start {
            // The shortest key that is larger than all before.
            key[..key.len().min(shared + 1)].clone_into(&mut self.block_key);
            shared = 0;
        }
        self.plain += key.len() + value.map_or(0, <[u8]>::len);
        put_number(&mut self.out, shared);
        put_number(&mut self.out, key.len() - shared);
        put_number(&mut self.out, value.map_or(0, |v| v.len() + 1));
        self.out.extend_from_slice(&key[shared..]);
        self.out.extend_from_slice(value.unwrap_or_default());
        self.counts.rows += 1;
        self.counts.removed += u32::from(value.is_none());
        self.hashes.push(KeyHash::of(key));
        if let Some(part) = numbered_part(key).filter(|_| new_object) {
            self.hashes.push(KeyHash::of(part));
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        if self.out.len() - self.block_start >= BLOCK_BYTES {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        let (plain, mut plain_len) = (self.out.len() - self.block_start, 0);
        if let Some(packer) = &mut self.packer {
            let packed = packer.pack(&self.out[self.block_start..]);
            if packed.len() < plain - plain / 8 {
                plain_len = plain as u32;
                self.out.truncate(self.block_start);
                self.out.extend_from_slice(packed);
            }
        }
        self.last_place = RowPlace { block: self.index.block_count() as u32, end: plain as u32 };
        self.index.push(&self.block_key, self.out.len() as u32, crc32c(&self.out[self.block_start..]), plain_len);
        self.block_start = self.out.len();
    }

    /// The most that the segment would take if it ended with this row.
    pub fn len_with(&self, key: &[u8], value: Option<&[u8]>) -> u64 {
        let row = ROW_NUMBERS_MAX + key.len() + value.map_or(0, <[u8]>::len);
        let tail = Filter::len_for(self.hashes.len() + 2) + self.index.len_with(self.block_key.len().max(key.len()));
        (self.out.len() + row + tail) as u64
    }

    /// Whether it is as large as a segment should be. Rows that compress well must fit into memory as well.
    pub fn is_full(&self, segment_bytes: usize) -> bool {
        self.out.len() >= segment_bytes || self.plain >= 4 * segment_bytes
    }

    /// Ends the segment: passes its bytes to `write`, which chooses their place, and returns what describes them.
    pub fn finish<T, E>(&mut self, write: impl FnOnce(&[u8]) -> Result<T, E>) -> Result<(T, Description), E> {
        if self.out.len() > self.block_start {
            self.end_block();
        }
        let tail = std::mem::take(&mut self.index).encode(&Filter::new(&self.hashes));
        let (bytes, counts) = (self.out.len() as u32, self.counts);
        let (last, last_place) = (self.last.as_slice().into(), is_long(&self.last).then_some(self.last_place));
        let described = Description { bytes, counts, tail_crc: crc32c(&tail), last, last_place };
        self.out.extend_from_slice(&tail);
        let written = write(&self.out)?;
        self.out.clear();
        self.last.clear();
        self.block_key.clear();
        self.hashes.clear();
        (self.counts, self.block_start, self.plain) = Default::default();
        Ok((written, described))
    }
}

/// How many rows there are, and how many of them only say that there is none any more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub rows: u32,
    pub removed: u32,
}

/// What the manifest has about a segment besides its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Bytes of all blocks; filter and index follow.
    pub bytes: u32,
    pub counts: Counts,
    pub tail_crc: u32,
    pub last: Arc<[u8]>,
    /// The row with that key, if the manifest has only its beginning.
    pub last_place: Option<RowPlace>,
}

/// Where a row is in its segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowPlace {
    /// The number of its block, …
    pub block: u32,
    /// … and where it ends there, before compression.
    pub end: u32,
}

/// A segment on the device.
#[derive(Debug)]
pub struct Segment {
    pub blob: Blob,
    pub described: Description,
    /// Tells its blocks in the cache from those of earlier segments in the same place.
    serial: u64,
    index: RwLock<Option<Index>>,
    is_index_used: AtomicBool,
}

fn damaged(what: &str, at: Blob) -> KvError {
    KvError::Damaged(format!(" ({what} of the segment at cell {} does not match its checksum)", at.cell))
}

impl Segment {
    pub fn new(blob: Blob, described: Description) -> Self {
        static NEXT_SERIAL: AtomicU64 = AtomicU64::new(0);
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);
        Self { blob, described, serial, index: RwLock::default(), is_index_used: false.into() }
    }

    /// Removes its blocks from the cache. If its index is not in memory, they are left to expire.
    pub fn remove_from(&self, cache: &BlockCache) {
        if let Some(index) = &*self.index.read().unwrap_or_else(|p| p.into_inner()) {
            cache.remove((0..).map_while(|n| index.block(n)).map(|block| self.place_of(&block)));
        }
    }

    fn place_of(&self, block: &StoredBlock) -> Place {
        (self.serial, block.place.start.into())
    }

    fn read(&self, storage: &Storage, part: Range<u32>, crc: u32, wait: Wait) -> Result<Vec<u8>, KvError> {
        let part = part.start.into()..part.end.into();
        match self.blob.read_from_memory(storage.device(), part.clone(), crc) {
            Some(found) => return Ok(found),
            None if wait == Wait::Yes => storage.note_wait(),
            None => {
                if wait == Wait::Later {
                    self.blob.start_reading(storage.device(), part);
                }
                return Err(KvError::NotInMemory);
            }
        }
        let found = self.blob.read_verified(storage.device(), part, crc);
        found.map_err(|why| KvError::Damaged(format!(" (a part of the segment at cell {} {why})", self.blob.cell)))
    }

    /// All its bytes, verified. Blocks that end before the key `first` are no longer used, and become zeros.
    pub fn read_all(self: &Arc<Self>, storage: &Storage, first: &[u8]) -> Result<Vec<u8>, KvError> {
        let Description { bytes, tail_crc, .. } = self.described;
        self.blob.start_reading(storage.device(), 0..self.blob.len);
        let blocks: Vec<StoredBlock> = self.with_index(storage, Wait::Yes, |index| {
            (index.block_with(first)..).map_while(|n| index.block(n)).collect()
        })?;
        let mut all = Vec::with_capacity(self.blob.len as usize);
        all.resize(blocks.first().map_or(bytes, |block| block.place.start) as usize, 0);
        for block in blocks {
            all.extend(self.read(storage, block.place, block.crc, Wait::Yes)?);
        }
        all.extend(self.read(storage, bytes..self.blob.len as u32, tail_crc, Wait::Yes)?);
        Ok(all)
    }

    fn with_index<T>(
        self: &Arc<Self>,
        storage: &Storage,
        wait: Wait,
        ask: impl FnOnce(&Index) -> T,
    ) -> Result<T, KvError> {
        if let Some(index) = &*self.index.read().unwrap_or_else(|p| p.into_inner()) {
            self.mark_index_used();
            return Ok(ask(index));
        }
        let Description { bytes, tail_crc, .. } = self.described;
        let tail = self.read(storage, bytes..self.blob.len as u32, tail_crc, wait)?;
        let index = Index::decode(tail, bytes).map_err(|_| damaged("the index", self.blob))?;
        let (answer, bytes) = (ask(&index), index.mem_bytes());
        // Another thread may have been faster.
        if self.replace_index(Some(index)).is_none() {
            storage.add_index(self, bytes);
        }
        Ok(answer)
    }

    fn replace_index(&self, index: Option<Index>) -> Option<Index> {
        std::mem::replace(&mut self.index.write().unwrap_or_else(|p| p.into_inner()), index)
    }

    fn mark_index_used(&self) {
        if !self.is_index_used.load(Ordering::Relaxed) {
            self.is_index_used.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the index was used since the last call.
    pub fn take_index_used(&self) -> bool {
        self.is_index_used.swap(false, Ordering::Relaxed)
    }

    pub fn drop_index(&self) {
        self.replace_index(None);
    }

    /// The bytes of the blocks before the one that would have the key.
    pub fn bytes_before(self: &Arc<Self>, storage: &Storage, key: &[u8]) -> Result<u32, KvError> {
        self.with_index(storage, Wait::Yes, |index| index.block(index.block_with(key)).map_or(0, |b| b.place.start))
    }

    pub fn key_at(self: &Arc<Self>, storage: &Storage, place: RowPlace) -> Result<Arc<[u8]>, KvError> {
        let no_row = || damaged("a row", self.blob);
        let block =
            self.with_index(storage, Wait::Yes, |index| index.block(place.block as usize))?.ok_or_else(no_row)?;
        let stored = self.read(storage, block.place.clone(), block.crc, Wait::Yes)?;
        let mut rows = BlockRows::new(self.plain(&block, stored.into())?);
        while rows.at != place.end as usize {
            rows.next().filter(|has_row| *has_row).ok_or_else(no_row)?;
        }
        Ok(rows.key.into())
    }

    /// Whether it may have the key, or rows of the object or omap number.
    pub fn may_contain(self: &Arc<Self>, storage: &Storage, probe: &Probe, wait: Wait) -> Result<bool, KvError> {
        self.with_index(storage, wait, |index| index.filter.may_contain(probe))
    }

    /// As [`Self::may_contain`] for several segments, so that their cache misses overlap. The answer is `true` where no
    /// filter is at hand.
    pub fn may_contain_each<const N: usize>(segments: [Option<&Arc<Self>>; N], probe: &Probe) -> [bool; N] {
        // Taking a lock waits for all loads and stores before it. So the segments are loaded first, and their filters last.
        segments.iter().flatten().for_each(|segment| segment.mark_index_used());
        // Not blocking rules out a deadlock.
        let indexes = segments.map(|segment| segment?.index.try_read().ok());
        std::array::from_fn(|i| match indexes[i].as_deref() {
            Some(Some(index)) => index.filter.may_contain(probe),
            _ => true,
        })
    }

    /// The value of the row with this key: `Some(None)` if it was removed here.
    pub fn get(
        self: &Arc<Self>,
        storage: &Storage,
        cache: &BlockCache,
        key: &[u8],
        probe: &Probe,
        wait: Wait,
    ) -> Result<Option<Option<Bytes>>, KvError> {
        let find = |index: &Index| index.block(index.filter.may_contain(probe).then(|| index.block_with(key))?);
        let Some(block) = self.with_index(storage, wait, find)? else { return Ok(None) };
        let mut rows = BlockRows::new(self.block(storage, cache, &block, wait)?);
        while rows.next().ok_or_else(|| damaged("a row", self.blob))? {
            match rows.key.as_slice().cmp(key) {
                std::cmp::Ordering::Less => {}
                std::cmp::Ordering::Equal => return Ok(Some(rows.value().map(Bytes::copy_from_slice))),
                std::cmp::Ordering::Greater => break,
            }
        }
        Ok(None)
    }

    fn block(&self, storage: &Storage, cache: &BlockCache, block: &StoredBlock, wait: Wait) -> Result<Bytes, KvError> {
        let place = self.place_of(block);
        if let Some(found) = cache.get(place) {
            return Ok(found);
        }
        let rows = self.plain(block, self.read(storage, block.place.clone(), block.crc, wait)?.into())?;
        cache.insert(place, rows.clone());
        Ok(rows)
    }

    fn plain(&self, block: &StoredBlock, stored: Bytes) -> Result<Bytes, KvError> {
        if block.plain_len == 0 {
            return Ok(stored);
        }
        let plain = lz4_flex::block::decompress(&stored, block.plain_len as usize);
        plain.map(Bytes::from).map_err(|_| damaged("a compressed block", self.blob))
    }

    /// A block for somebody who goes through all of them. `ahead` has what was read with the last one.
    fn next_block(&self, storage: &Storage, ahead: &mut Ahead, block: &StoredBlock) -> Result<Bytes, KvError> {
        let Range { start, end } = block.place;
        if ahead.get(start..end).is_none() {
            let end = end.max(start.saturating_add(READ_AHEAD).min(self.described.bytes));
            // If the disk refuses, the blocks are read one by one, and more than once.
            let stored = self.blob.read(storage.device(), start.into()..end.into()).unwrap_or_default().into();
            *ahead = Ahead { start, stored };
        }
        match ahead.get(start..end).filter(|stored| crc32c(stored) == block.crc) {
            Some(stored) => self.plain(block, stored),
            None => self.plain(block, self.read(storage, start..end, block.crc, Wait::Yes)?.into()),
        }
    }
}

/// How much is read at once for a merge. It stops in the middle of segments, so that more would often be read in vain.
const READ_AHEAD: u32 = 256 << 10;

/// Successive blocks as they are stored, from this place in the segment on.
#[derive(Debug, Default)]
struct Ahead {
    start: u32,
    stored: Bytes,
}

impl Ahead {
    fn get(&self, part: Range<u32>) -> Option<Bytes> {
        let [from, to] = [part.start, part.end].map(|at| at.checked_sub(self.start).map(|at| at as usize));
        let (from, to) = (from?, to?);
        (to <= self.stored.len()).then(|| self.stored.slice(from..to))
    }
}

/// The rows of a block, one after the other.
#[derive(Debug, Default)]
struct BlockRows {
    block: Bytes,
    at: usize,
    key: Vec<u8>,
    /// Where the value begins, and its length, unless the row was removed.
    value: (usize, Option<usize>),
}

impl BlockRows {
    fn new(block: Bytes) -> Self {
        Self { block, ..Self::default() }
    }

    /// Starts with another block.
    fn restart(&mut self, block: Bytes) {
        (self.block, self.at, self.value) = (block, 0, Default::default());
        self.key.clear();
    }

    fn value(&self) -> Option<&[u8]> {
        let (start, len) = self.value;
        len.map(|len| &self.block[start..start + len])
    }

    /// Goes to the next row; `Some(false)` at the end, `None` if the block is malformed.
    fn next(&mut self) -> Option<bool> {
        if self.at == self.block.len() {
            return Some(false);
        }
        let (from, at) = (&self.block[..], &mut self.at);
        let (shared, rest, value) = (take_number(from, at)?, take_number(from, at)?, take_number(from, at)?);
        let (start, len) = (*at + rest, value.checked_sub(1));
        let end = start + len.unwrap_or(0);
        if shared > self.key.len() || end > from.len() {
            return None;
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(&from[*at..start]);
        (self.value, self.at) = ((start, len), end);
        Some(true)
    }
}

/// Where a cursor gets blocks from.
#[derive(Debug, Clone, Copy)]
pub enum Reading<'a> {
    /// One at a time, through the cache: for short ranges.
    Blocks(&'a BlockCache, Wait),
    /// Many at a time, past the cache: for merges.
    Segments,
}

impl Reading<'_> {
    pub fn wait(self) -> Wait {
        if let Self::Blocks(_, wait) = self { wait } else { Wait::Yes }
    }
}

/// Goes through the rows of a segment.
#[derive(Debug)]
pub struct Cursor {
    segment: Arc<Segment>,
    ahead: Ahead,
    block: usize,
    rows: BlockRows,
}

impl Cursor {
    /// Starts before the first row with at least this key. [`Self::next`] goes to it.
    pub fn new(segment: Arc<Segment>, storage: &Storage, from: &[u8], wait: Wait) -> Result<Self, KvError> {
        let block = segment.with_index(storage, wait, |index| index.block_with(from))?;
        Ok(Self { segment, ahead: Ahead::default(), block, rows: BlockRows::default() })
    }

    pub fn key(&self) -> &[u8] {
        &self.rows.key
    }

    pub fn value(&self) -> Option<&[u8]> {
        self.rows.value()
    }

    /// Where the present row is.
    pub fn place(&self) -> RowPlace {
        RowPlace { block: self.block as u32 - 1, end: self.rows.at as u32 }
    }

    /// `false` at the end.
    pub fn next(&mut self, storage: &Storage, reading: Reading) -> Result<bool, KvError> {
        while !self.rows.next().ok_or_else(|| damaged("a row", self.segment.blob))? {
            let Some(block) = self.segment.with_index(storage, reading.wait(), |index| index.block(self.block))? else {
                return Ok(false);
            };
            self.rows.restart(match reading {
                Reading::Blocks(cache, wait) => self.segment.block(storage, cache, &block, wait)?,
                Reading::Segments => self.segment.next_block(storage, &mut self.ahead, &block)?,
            });
            self.block += 1;
        }
        Ok(true)
    }
}
