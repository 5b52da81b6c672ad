//! Finds out what an operation will need from the disk, and reads that beforehand.
//!
//! A transaction is applied under the lock of the state, so everybody waits while it reads metadata, or the rest of a block
//! that it changes in part. Here, the search for what is missing takes the lock and never waits for the disk; reading it waits
//! and takes no lock. What was read stays in the caches of the tree and of the kernel.
//!
//! Nothing depends on a prefetch: what is still missing later is read then, and errors are reported then.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::Bytes;
use denc::ByteStr;
use os::{Access, AccessKind};
use sorted::SortedMap;
use types::IntervalSet;

use crate::alloc::Run;
use crate::chunk_map::{PerChunk, owners_key};
use crate::key;
use crate::kv::{KvBase, KvError, Table, Wait};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, INLINE_SIZE, Onode, chunk_key};
use crate::owners::{group_key, place};
use crate::patch::base_key;
use crate::read::decode_row;
use crate::state::{Shared, State};

/// For how many requests a store counts as cold for each time that it has waited for its disk, and at most.
const COLD_REQUESTS: u32 = 256;
const COLD_REQUESTS_MAX: u32 = 64 * COLD_REQUESTS;
/// Of a longer range, only the beginning is prefetched: two objects of an image.
const CHUNKS_MAX: u64 = 64;
/// The same for a scan.
const SCAN_MAX: Quota = Quota { rows: 2048, bytes: 1 << 20 };
/// A scan looks at this many rows after those that it returns.
const SCAN_EXTRA_ROWS: usize = 2;
/// Each round finds what the next one needs: the onode; bases of its attributes; chunks and their owners; owners of blocks, and old data.
const ROUNDS: usize = 4;

/// Counts down the requests since the store waited for its disk. Threads may overwrite each other's counts, which does no harm.
#[derive(Debug, Default)]
pub struct Coldness(AtomicU32);

impl Coldness {
    pub fn note_waits(&self, waits: u32) {
        if waits > 0 {
            let left = self.0.load(Relaxed).saturating_add(waits.saturating_mul(COLD_REQUESTS));
            self.0.store(left.min(COLD_REQUESTS_MAX), Relaxed);
        }
    }

    fn count_request(&self) -> bool {
        self.0.load(Relaxed).checked_sub(1).inspect(|left| self.0.store(*left, Relaxed)).is_some()
    }
}

/// How much more a scan looks at.
#[derive(Debug, Clone, Copy)]
struct Quota {
    rows: usize,
    bytes: usize,
}

impl Quota {
    /// Counts a row; `false` if it was the last one.
    fn take(&mut self, value: &[u8]) -> bool {
        *self = Self { rows: self.rows.saturating_sub(1), bytes: self.bytes.saturating_sub(value.len()) };
        self.rows > 0 && self.bytes > 0
    }
}

/// Something that is not in memory.
#[derive(Debug)]
enum Miss {
    Row(Table, Vec<u8>),
    Rows { table: Table, from: Vec<u8>, to: Vec<u8>, quota: Quota },
    Data(Run),
}

impl Shared {
    /// See [`os::Residency::is_cold`].
    pub fn is_cold(&self) -> bool {
        self.coldness.note_waits(self.read_state().layers.base.take_waits());
        self.coldness.count_request()
    }

    /// See [`os::Residency::would_wait`].
    pub fn would_wait(&self, access: &Access) -> bool {
        !self.misses(access, 1).is_empty()
    }

    /// Reads what [`Self::would_wait`] is about.
    pub fn prefetch(&self, accesses: &[Access]) {
        let base = self.read_state().layers.base.clone();
        let mut open: Vec<&Access> = accesses.iter().collect();
        for _ in 0..ROUNDS {
            let mut misses = Vec::new();
            open.retain(|access| {
                let found = self.misses(access, usize::MAX);
                let may_lack_more = found.iter().any(|miss| !matches!(miss, Miss::Data(_)));
                misses.extend(found);
                may_lack_more
            });
            // The disk gets all of them at once.
            for miss in misses.iter().filter(|_| misses.len() > 1) {
                match miss {
                    Miss::Row(table, key) => drop(base.get(*table, key, Wait::Later)),
                    Miss::Rows { table, from, to, .. } => drop(base.range(*table, from, to, Wait::Later)),
                    Miss::Data(_) => {}
                }
            }
            misses.into_iter().for_each(|miss| self.read_missing(&*base, miss));
        }
    }

    fn read_missing(&self, base: &dyn KvBase, miss: Miss) {
        match miss {
            Miss::Row(table, key) => drop(base.get(table, &key, Wait::Yes)),
            Miss::Rows { table, from, to, mut quota } => {
                let rows = base.range(table, &from, &to, Wait::Yes).into_iter().flatten().map_while(Result::ok);
                // The first one was counted already.
                rows.skip(1).take_while(|(_, value)| quota.take(value)).for_each(drop);
            }
            Miss::Data((first, n)) => {
                drop(self.devices.block.read_onto(first * BLOCK, (n * BLOCK) as usize, &mut Vec::new()));
            }
        }
    }

    /// Up to `max` of the things that are known to be missing. Those that they refer to may be missing, too.
    fn misses(&self, access: &Access, max: usize) -> Vec<Miss> {
        let (state, chunk_owners) = (&self.read_state(), SortedMap::new());
        let mut search = Search { shared: self, state, misses: Vec::new(), max, chunk_owners };
        search.access(access);
        self.coldness.note_waits(u32::from(!search.misses.is_empty()));
        search.misses
    }
}

/// Makes the look-ups that a read or [`crate::stage`] will make.
struct Search<'a> {
    shared: &'a Shared,
    state: &'a State,
    misses: Vec<Miss>,
    max: usize,
    /// By the number of the chunk rows; `None` as for [`Self::row`].
    chunk_owners: SortedMap<u64, Option<PerChunk>>,
}

impl Search<'_> {
    fn access(&mut self, Access { coll, oid, kind }: &Access) {
        if let AccessKind::List { max } = kind {
            let Some((first, end)) = self.state.colls.get(coll).map(|bits| key::bounds(*coll, *bits)) else { return };
            return self.rows(Table::Object, key::object(*coll, oid).max(first), end, *max);
        }
        let Some(onode) = self.state.key_in(*coll, oid).and_then(|key| self.onode(key)) else { return };
        match kind {
            AccessKind::Read { off, len } => self.chunks(&onode, *off, *len),
            AccessKind::Write { off, len, after_clone } => {
                if *after_clone {
                    self.clone_of(&onode);
                }
                self.write(&onode, *off, *len, *after_clone);
            }
            AccessKind::Share(ranges) => self.share(&onode, ranges),
            AccessKind::OmapKeys(keys) if onode.omap_id != 0 => {
                keys.iter()
                    .for_each(|name| drop(self.row(Table::Omap, &key::numbered(onode.omap_id, name.as_bytes()))));
            }
            AccessKind::OmapRange { from, before, max } => {
                self.omap(&onode, from.as_bytes(), before.as_ref().map(ByteStr::as_bytes), *max);
            }
            AccessKind::Attrs | AccessKind::OmapKeys(_) | AccessKind::List { .. } => {}
        }
    }

    fn chunks(&mut self, onode: &Onode, off: u64, len: u64) {
        for number in chunks_in(off, off.saturating_add(len).min(onode.size)) {
            self.chunk(onode, number);
        }
    }

    fn clone_of(&mut self, onode: &Onode) {
        self.owners_of_blocks(&onode.inline);
        self.omap(onode, &[], None, usize::MAX);
        if !onode.chunked {
            return;
        }
        for (_, id) in onode.chunk_rows().take(CHUNKS_MAX as usize) {
            self.chunk_owners(id);
        }
        if onode.held.is_none() {
            self.chunks(onode, 0, u64::MAX);
        }
    }

    fn share(&mut self, onode: &Onode, ranges: &IntervalSet) {
        let (start, end) = ranges.range_start().zip(ranges.range_end()).unwrap_or_default();
        for number in chunks_in(start, end.min(onode.size)) {
            let chunk = self.chunk(onode, number);
            let is_whole =
                (number + 1) * INLINE_SIZE <= onode.size && ranges.contains_range(number * INLINE_SIZE, INLINE_SIZE);
            if onode.held.is_some() && is_whole && (number > 0 || ranges.contains_range(0, INLINE_SIZE + 1)) {
                self.chunk_owners(onode.chunk_id(number));
            } else if let Some(chunk) = chunk {
                self.owners_of_blocks(&chunk);
            }
        }
        // Parts of blocks are copied.
        let edges = ranges.iter().flat_map(|(off, len)| [off, off.saturating_add(len)]);
        for edge in edges.filter(|at| !at.is_multiple_of(BLOCK) && *at < onode.size).take(CHUNKS_MAX as usize) {
            let block =
                self.chunk(onode, edge / INLINE_SIZE).map(|chunk| chunk.get((edge / BLOCK % CHUNK_BLOCKS) as usize));
            self.data_of(&block.unwrap_or_default());
        }
    }

    fn write(&mut self, onode: &Onode, off: u64, len: u64, after_clone: bool) {
        let (end, truncates) = (off.saturating_add(len), len == u64::MAX);
        // A write counts the space behind the object's end in its last block.
        if !onode.size.is_multiple_of(BLOCK) {
            self.chunk(onode, onode.size / INLINE_SIZE);
        }
        // A write that extends the object finds out that its new chunks have no rows.
        let stop = if onode.chunked && !truncates { end } else { end.min(onode.size.next_multiple_of(BLOCK)) };
        for number in chunks_in(off, stop) {
            let chunk = self.chunk(onode, number);
            let is_shared = self.has_other_owners(onode, number).map(|has| has || after_clone && onode.chunked);
            let (Some(chunk), Some(is_shared)) = (chunk, is_shared) else { continue };
            let start = number * CHUNK_BLOCKS;
            // The blocks stay with the other owners of the chunk.
            if is_shared && truncates && off <= start * BLOCK {
                continue;
            }
            let replaced = (off / BLOCK).saturating_sub(start) as usize..(stop.div_ceil(BLOCK) - start) as usize;
            let old = Chunk(chunk.0.iter().take(replaced.end).skip(replaced.start).cloned().collect());
            self.owners_of_blocks(if is_shared { &chunk } else { &old });
            let keeps_data = |at: &u64| !at.is_multiple_of(BLOCK) && (*at == off || end < onode.size);
            for edge in [off, end].into_iter().filter(|at| keeps_data(at) && at / INLINE_SIZE == number) {
                self.data_of(&chunk.get((edge / BLOCK - start) as usize));
            }
            // A small rest of a compressed extent is stored as plain blocks.
            for extent in old.extents() {
                let rest = chunk.blocks_in(extent).filter(|(at, _)| !replaced.contains(at)).count() as u64;
                if (1..=extent.stored_blocks()).contains(&rest) {
                    self.data_of(&Block::Packed(extent.clone(), 0));
                }
            }
        }
    }

    fn omap(&mut self, onode: &Onode, from: &[u8], before: Option<&[u8]>, max: usize) {
        if onode.omap_id != 0 {
            let (from, to) = key::omap_bounds(onode.omap_id, from, before);
            self.rows(Table::Omap, from, to, max);
        }
    }

    fn rows(&mut self, table: Table, from: Vec<u8>, to: Vec<u8>, max: usize) {
        let mut quota = Quota { rows: max.saturating_add(SCAN_EXTRA_ROWS).min(SCAN_MAX.rows), ..SCAN_MAX };
        let (layers, mut last) = (&self.state.layers, from.clone());
        let scanned = layers.scan_and_remember(table, &from, &to, Wait::No, &mut |key, value| {
            key.clone_into(&mut last);
            if quota.take(value) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if matches!(scanned, Err(KvError::NotInMemory)) {
            // The base may still have the rows that were removed there.
            let from = layers.scanned().skip(table, &last).unwrap_or(last);
            self.misses.push(Miss::Rows { table, from, to, quota });
        }
    }

    /// `None` if it is not in memory, or cannot be read.
    fn row(&mut self, table: Table, key: &[u8]) -> Option<Option<Bytes>> {
        if self.misses.len() >= self.max {
            return None;
        }
        let found = self.state.layers.look_up(table, key, Wait::No);
        if matches!(found, Err(KvError::NotInMemory)) {
            self.misses.push(Miss::Row(table, key.to_vec()));
        }
        found.ok()
    }

    fn onode(&mut self, key: Vec<u8>) -> Option<Arc<Onode>> {
        if let Some(cached) = self.shared.lock_onodes().get(key.as_slice()) {
            return cached;
        }
        let row = self.row(Table::Object, &key)?;
        let mut onode: Option<Onode> = row.map(|row| decode_row(Table::Object, row)).transpose().ok()?;
        if let Some(onode) = &mut onode {
            let bases =
                onode.patches.values().map(|patch| (patch.base, self.row(Table::Attribute, &base_key(patch.base))));
            let mut bases: SortedMap<_, _> = bases.collect();
            onode.complete(|id| bases.remove(&id).flatten().ok_or(KvError::NotInMemory)).ok()?;
        }
        let onode = onode.map(Arc::new);
        self.shared.lock_onodes().insert(key, onode.clone());
        onode
    }

    fn chunk(&mut self, onode: &Onode, number: u64) -> Option<Arc<Chunk>> {
        if !onode.chunked {
            return Some(Arc::new(onode.inline.clone()));
        }
        let id = onode.chunk_id(number);
        if let Some(cached) = self.shared.lock_chunks().get(&(id, number)) {
            return Some(cached);
        }
        let row = self.row(Table::Chunk, &chunk_key(id, number))?;
        let chunk = Arc::new(row.map(|row| decode_row(Table::Chunk, row)).transpose().ok()?.unwrap_or_default());
        self.shared.lock_chunks().insert((id, number), Arc::clone(&chunk));
        Some(chunk)
    }

    /// Whether other objects have the same chunk row, so that a write copies it. `None` as for [`Self::row`].
    fn has_other_owners(&mut self, onode: &Onode, number: u64) -> Option<bool> {
        let id = onode.chunk_id(number);
        if id == onode.id {
            return Some(false);
        }
        Some(self.chunk_owners(id)?.get(number as u32) > 0)
    }

    fn chunk_owners(&mut self, id: u64) -> Option<&PerChunk> {
        if !self.chunk_owners.contains_key(&id) {
            let decode =
                |row: Option<Bytes>| row.and_then(|row| decode_row(Table::ChunkOwners, row).ok()).unwrap_or_default();
            let owners = self.row(Table::ChunkOwners, &owners_key(id)).map(decode);
            self.chunk_owners.insert(id, owners);
        }
        self.chunk_owners.get(&id)?.as_ref()
    }

    fn owners_of_blocks(&mut self, chunk: &Chunk) {
        if !self.state.may_share_blocks {
            return;
        }
        let mut groups: Vec<u32> = chunk.places().map(|phys| place(phys).0).collect();
        groups.sort_unstable();
        groups.dedup();
        for group in groups {
            self.row(Table::Shared, &group_key(group));
        }
    }

    fn data_of(&mut self, block: &Block) {
        match block {
            Block::Hole => {}
            Block::Plain { phys, .. } => self.data((*phys, 1)),
            Block::Packed(extent, _) => extent.runs.iter().for_each(|run| self.data(*run)),
        }
    }

    fn data(&mut self, run: Run) {
        let is_known = self.misses.iter().any(|miss| matches!(miss, Miss::Data(known) if *known == run));
        let is_in_memory = || self.shared.try_read_run(run.0, run.1 as usize, &mut Vec::new()).is_some();
        if self.misses.len() < self.max && !is_known && !is_in_memory() {
            self.misses.push(Miss::Data(run));
        }
    }
}

/// The numbers of the chunks with the bytes `off..end`, as far as they are prefetched.
fn chunks_in(off: u64, end: u64) -> impl Iterator<Item = u64> {
    let count = if off < end { CHUNKS_MAX } else { 0 };
    (off / INLINE_SIZE..end.div_ceil(INLINE_SIZE)).take(count as usize)
}
