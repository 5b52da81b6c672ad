//! Finds the scattered blocks among those that a deep scrub has read, so that they can be stored together again.
//!
//! Every overwrite goes to a new place, so small writes scatter an image over the disk. A deep scrub has to read and verify all
//! of it anyway, and writing it once more in one piece costs less than that.
//!
//! ```text
//! Reader::scrub (any thread) ─► Scattered ─► Store::defragment (the thread that submits) ─► a transaction without a token
//! ```
//!
//! Invariants:
//! - A block moves only if the object still has the very block that was read, and keeps its checksum.
//! - Only plain blocks with a single owner move, so objects share exactly as much as before.

use bytes::Bytes;
use os::{Access, AccessKind, Coll, ReadError, ScrubRead, Statfs};
use sorted::SortedMap;
use types::{GHObject, IntervalSet};

use crate::alloc::{Phys, Run};
use crate::buffers::ReadBuffer;
use crate::freed::FreedMark;
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, Block};
use crate::owners::{Owners, group_key, place};
use crate::read::{Plan, decode_row};
use crate::state::{Shared, State};

/// How many blocks one transaction moves at most.
const BLOCKS_MAX: usize = 256;
/// How many such transactions may wait for their commit to begin. Those of clients wait behind them.
pub const MOVES_QUEUED_MAX: usize = 16;
/// Fewer fragments are not worth a transaction.
const FRAGMENTS_MIN: u64 = 8;
/// A hard disk passes over so many blocks without a seek.
const GAP_MAX: u64 = 16;
/// The new places must have this many times fewer fragments.
const GAIN_MIN: u64 = 4;
/// Nothing moves while less than one in so many bytes is available. Below a thin volume or a snapshot, a move may take space for
/// good, which must not make the OSD nearly full.
const AVAILABLE_ONE_IN: u64 = 5;

/// The result of a [`ScrubRead`].
#[derive(Debug)]
pub struct Scrubbed {
    pub data: Bytes,
    /// For [`Store::defragment`](crate::Store::defragment).
    pub scattered: Vec<Scattered>,
}

/// Blocks of an object that are worth moving, and their verified data.
#[derive(Debug)]
pub struct Scattered {
    pub(crate) coll: Coll,
    pub(crate) oid: GHObject,
    /// In the order of their numbers.
    pub(crate) blocks: Vec<Placed>,
    pub(crate) data: Bytes,
    /// Much of it is in the page cache, where it should stay.
    pub(crate) is_cached: bool,
    fragments: u64,
    /// From before the data was read.
    mark: FreedMark,
}

/// A plain block of an object.
#[derive(Debug, Clone, Copy)]
pub struct Placed {
    pub number: u64,
    pub phys: Phys,
    pub crc: u32,
}

impl Scattered {
    /// Whether moving the blocks to these places gains enough.
    pub(crate) fn is_improved_by(&self, runs: &[Run]) -> bool {
        fragments(runs.to_vec()) * GAIN_MIN <= self.fragments
    }
}

impl Shared {
    /// See [`crate::Reader::scrub`].
    pub fn scrub(&self, read: &ScrubRead) -> Result<Option<Scrubbed>, ReadError> {
        let Some((plan, whole)) = self.read_ranges(read.coll, &read.oid, &read.ranges)? else { return Ok(None) };
        let numbers = os::blocks_touched(&read.ranges, u64::MAX);
        let blocks = numbers.zip(&plan.blocks).zip(whole.chunks(BLOCK as usize));
        let plain: Vec<(Placed, &[u8])> = blocks
            .filter_map(|((number, block), data)| match *block {
                Block::Plain { phys, crc } => Some((Placed { number, phys, crc }, data)),
                _ => None,
            })
            .collect();
        let parts = plain.chunks(BLOCKS_MAX).filter_map(|part| self.scattered(read, &plan, part));
        let scattered = parts.take(MOVES_QUEUED_MAX).collect();
        Ok(Some(Scrubbed { data: plan.cut(&whole), scattered }))
    }

    fn scattered(&self, read: &ScrubRead, plan: &Plan, blocks: &[(Placed, &[u8])]) -> Option<Scattered> {
        let fragments_if_many = |blocks: &[(Placed, &[u8])]| {
            let count = fragments(blocks.iter().map(|(block, _)| (block.phys, 1)).collect());
            let are_small = blocks.len() as u64 * BLOCK <= count.saturating_mul(read.fragment_max);
            (count >= FRAGMENTS_MIN && are_small).then_some(count)
        };
        fragments_if_many(blocks).filter(|_| self.has_space_to_move(blocks.len()))?;
        // Transactions would wait while the owners are read from the disk.
        let ranges: IntervalSet = blocks.iter().map(|(block, _)| (block.number * BLOCK, BLOCK)).collect();
        let write =
            |(off, len)| Access::new(read.coll, read.oid.clone(), AccessKind::Write { off, len, after_clone: false });
        self.prefetch(&ranges.iter().map(write).collect::<Vec<_>>());
        let shared = shared_blocks(&self.read_state(), blocks.iter().map(|(block, _)| block.phys)).ok()?;
        // A snapshot of the file system is an owner, too.
        let is_own = |phys: Phys| !shared.contains(&phys) && !self.devices.block.is_shared(phys * BLOCK);
        let own: Vec<_> = blocks.iter().filter(|(block, _)| is_own(block.phys)).copied().collect();
        let fragments = fragments_if_many(&own)?;
        // Aligned, for direct I/O.
        let mut data = ReadBuffer::new(own.len() * BLOCK as usize);
        own.iter().for_each(|(_, bytes)| data.buf.extend_from_slice(bytes));
        let cached = own.iter().filter(|(b, _)| self.devices.block.in_page_cache(b.phys * BLOCK, BLOCK as usize));
        Some(Scattered {
            coll: read.coll,
            oid: read.oid.clone(),
            is_cached: cached.count() * 4 >= own.len(),
            blocks: own.into_iter().map(|(block, _)| block).collect(),
            data: data.into_bytes(),
            fragments,
            mark: plan.mark,
        })
    }

    /// The old places stay in use until the next checkpoint. Clients' writes should never have to wait for that.
    pub fn has_space_to_move(&self, blocks: usize) -> bool {
        let Statfs { available, total, .. } = self.statfs();
        let state = self.read_state();
        available >= total / AVAILABLE_ONE_IN
            && state.pending_free + blocks as u64 <= self.spare_blocks_for_optional(&state) / 2
    }

    /// Whether the object still has these blocks with this data, and is their only owner.
    pub fn is_unchanged(&self, scattered: &Scattered) -> Result<bool, KvError> {
        let state = self.read_state();
        // Otherwise the object may have them again, with other data that has the same checksums.
        if self.recently_freed.may_include(scattered.mark, scattered.blocks.iter().map(|block| (block.phys, 1))) {
            return Ok(false);
        }
        let Some(key) = state.key_in(scattered.coll, &scattered.oid) else { return Ok(false) };
        let Some(onode) = self.onode(&state, &key, Wait::Yes)? else { return Ok(false) };
        let mut chunk = None;
        for &Placed { number, phys, crc } in &scattered.blocks {
            if self.block_of(&state, &onode, &mut chunk, number, Wait::Yes)? != (Block::Plain { phys, crc }) {
                return Ok(false);
            }
        }
        Ok(shared_blocks(&state, scattered.blocks.iter().map(|block| block.phys))?.is_empty())
    }
}

/// Those of the blocks that have more than one owner.
fn shared_blocks(state: &State, blocks: impl Iterator<Item = Phys>) -> Result<Vec<Phys>, KvError> {
    let (mut groups, mut shared) = (SortedMap::new(), Vec::new());
    for phys in blocks.filter(|_| state.may_share_blocks) {
        let (group, bit) = place(phys);
        if !groups.contains_key(&group) {
            let row = state.layers.get(Table::Shared, &group_key(group))?;
            let owners: Option<Owners> = row.map(|row| decode_row(Table::Shared, row)).transpose()?;
            groups.insert(group, owners.map_or(0, |owners| owners.blocks()));
        }
        if groups.get(&group).is_some_and(|blocks| blocks & bit != 0) {
            shared.push(phys);
        }
    }
    Ok(shared)
}

/// How many fragments these runs make. One that closely follows another takes a request but no seek, and counts a quarter.
fn fragments(mut runs: Vec<Run>) -> u64 {
    runs.sort_unstable();
    let groups = |gap: u64| runs.chunk_by(|(first, n), (next, _)| *next <= first + n + gap).count() as u64;
    (3 * groups(GAP_MAX) + groups(0)).div_ceil(4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_count_less_the_closer_they_are_in_any_order() {
        let every = |step: u64| fragments((0..101).rev().map(|n| (n * step, 2)).collect());
        assert_eq!([2, 3, 18, 19].map(every), [1, 26, 26, 101]);
    }
}
