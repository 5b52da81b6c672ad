//! Finds out what an operation will need from the disk, and reads that beforehand.
//!
//! A transaction is applied under the lock of the state, so everybody waits while it reads metadata, or the rest of a block
//! that it changes in part. Here, the search for what is missing takes the lock and never waits for the disk; reading it waits
//! and takes no lock. What was read stays in the caches of the tree and of the kernel.
//!
//! Nothing depends on a prefetch: what is still missing later is read then, and errors are reported then.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::Bytes;
use os::ObjectRange;
use sorted::SortedMap;

use crate::alloc::Run;
use crate::chunk_map::{PerChunk, owners_key};
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, INLINE_SIZE, Onode, chunk_key};
use crate::owners::{group_key, place};
use crate::patch::base_key;
use crate::read::decode_row;
use crate::state::{Shared, State};

/// For how many requests a store counts as cold after it has waited for its disk.
const COLD_REQUESTS: u32 = 256;
/// Of a longer range, only the beginning is prefetched: two objects of an image.
const CHUNKS_MAX: u64 = 64;
/// Each round finds what the next one needs: the onode; bases of its attributes; chunks and their owners; owners of blocks, and old data.
const ROUNDS: usize = 4;

/// Counts down the requests since the store last waited for its disk. Threads may overwrite each other's counts, which does no
/// harm.
#[derive(Debug, Default)]
pub struct Coldness(AtomicU32);

impl Coldness {
    pub fn note_wait(&self) {
        self.0.store(COLD_REQUESTS, Relaxed);
    }

    fn count_request(&self) -> bool {
        self.0.load(Relaxed).checked_sub(1).inspect(|left| self.0.store(*left, Relaxed)).is_some()
    }
}

/// Something that is not in memory.
#[derive(Debug)]
enum Miss {
    Row(Table, Vec<u8>),
    Data(Run),
}

impl Shared {
    /// See [`os::Residency::is_cold`].
    pub fn is_cold(&self) -> bool {
        if self.read_state().layers.base.take_waited() {
            self.coldness.note_wait();
        }
        self.coldness.count_request()
    }

    /// See [`os::Residency::would_wait`].
    pub fn would_wait(&self, range: &ObjectRange) -> bool {
        !self.misses(range, 1).is_empty()
    }

    /// Reads what [`Self::would_wait`] is about.
    pub fn prefetch(&self, range: &ObjectRange) {
        let base = self.read_state().layers.base.clone();
        for _ in 0..ROUNDS {
            let misses = self.misses(range, usize::MAX);
            for miss in &misses {
                match miss {
                    Miss::Row(table, key) => drop(base.get(*table, key, Wait::Yes)),
                    Miss::Data((first, n)) => {
                        drop(self.devices.block.read_onto(first * BLOCK, (n * BLOCK) as usize, &mut Vec::new()));
                    }
                }
            }
            if !misses.iter().any(|miss| matches!(miss, Miss::Row(..))) {
                return;
            }
        }
    }

    /// Up to `max` of the things that are known to be missing. Those that they refer to may be missing, too.
    fn misses(&self, range: &ObjectRange, max: usize) -> Vec<Miss> {
        let mut search = Search { shared: self, state: &self.read_state(), misses: Vec::new(), max };
        search.object(range);
        if !search.misses.is_empty() {
            self.coldness.note_wait();
        }
        search.misses
    }
}

/// Makes the look-ups that a read or [`crate::stage`] will make.
struct Search<'a> {
    shared: &'a Shared,
    state: &'a State,
    misses: Vec<Miss>,
    max: usize,
}

impl Search<'_> {
    fn object(&mut self, range: &ObjectRange) {
        let Some(onode) = self.state.key_in(range.coll, &range.oid).and_then(|key| self.onode(key)) else { return };
        let end = range.off.saturating_add(range.len);
        // A write counts the space behind the object's end in its last block.
        if range.is_written && !onode.size.is_multiple_of(BLOCK) {
            self.chunk(&onode, onode.size / BLOCK / CHUNK_BLOCKS);
        }
        // A write that extends the object finds out that its new chunks have no rows.
        let may_extend = range.is_written && onode.chunked && end < u64::MAX;
        let blocks = range.off / BLOCK..if may_extend { end } else { end.min(onode.size) }.div_ceil(BLOCK);
        if range.len == 0 || blocks.is_empty() {
            return;
        }
        for number in (blocks.start / CHUNK_BLOCKS..blocks.end.div_ceil(CHUNK_BLOCKS)).take(CHUNKS_MAX as usize) {
            let chunk = self.chunk(&onode, number);
            if !range.is_written {
                continue;
            }
            let is_copied = self.has_other_owners(&onode, number);
            let Some(chunk) = chunk else { continue };
            let start = number * CHUNK_BLOCKS;
            let replaced = blocks.start.saturating_sub(start) as usize..(blocks.end - start) as usize;
            let old = Chunk(chunk.0.iter().take(replaced.end).skip(replaced.start).cloned().collect());
            self.owners_of_blocks(if is_copied { &chunk } else { &old });
            for edge in
                [range.off, end].into_iter().filter(|at| !at.is_multiple_of(BLOCK) && at / INLINE_SIZE == number)
            {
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

    /// Whether other objects have the same chunk row, so that a write copies it.
    fn has_other_owners(&mut self, onode: &Onode, number: u64) -> bool {
        let id = onode.chunk_id(number);
        let row = (id != onode.id).then(|| self.row(Table::ChunkOwners, &owners_key(id))).flatten().flatten();
        let owners = row.and_then(|row| decode_row::<PerChunk>(Table::ChunkOwners, row).ok());
        owners.is_some_and(|owners| owners.get(number as u32) > 0)
    }

    fn owners_of_blocks(&mut self, chunk: &Chunk) {
        if !self.state.may_share_blocks {
            return;
        }
        let mut groups: Vec<u32> = chunk.places().map(|phys| place(phys).0).collect();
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
