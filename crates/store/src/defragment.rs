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
//! - A block moves only if it has been in use ever since it was read, and it keeps its checksum.
//! - It moves for all its owners at once, so objects share exactly as much as before.

mod family;

use bytes::Bytes;
use os::{Coll, ReadError, ScrubRead, Statfs};
use types::GHObject;

use crate::alloc::{Phys, Run};
use crate::buffers::ReadBuffer;
use crate::freed::FreedMark;
use crate::onode::{BLOCK, Block};
use crate::reader::Reader;
use crate::state::Shared;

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
    /// The object, and the others that may have them.
    pub(crate) family: Vec<GHObject>,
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

impl Placed {
    /// As its chunk has it.
    pub fn to_block(self) -> Block {
        Block::Plain { phys: self.phys, crc: self.crc }
    }
}

impl Scattered {
    /// Whether moving the blocks to these places gains enough.
    pub(crate) fn is_improved_by(&self, runs: &[Run]) -> bool {
        fragments(runs.to_vec()) * GAIN_MIN <= self.fragments
    }
}

impl Reader {
    /// Reads for a deep scrub; `None` if there is no such object.
    ///
    /// # Errors
    /// As [`os::ObjectRead::read`].
    pub fn scrub(&self, read: &ScrubRead) -> Result<Option<Scrubbed>, ReadError> {
        let Some((plan, whole)) = self.shared.read_ranges(read.coll, &read.oid, &read.ranges)? else { return Ok(None) };
        let numbers = os::blocks_touched(&read.ranges, u64::MAX);
        let blocks = numbers.zip(&plan.blocks).zip(whole.chunks(BLOCK as usize));
        let (plain, data): (Vec<Placed>, Vec<&[u8]>) = blocks
            .filter_map(|((number, block), data)| match *block {
                Block::Plain { phys, crc } => Some((Placed { number, phys, crc }, data)),
                _ => None,
            })
            .unzip();
        let parts = plain.chunks(BLOCKS_MAX).zip(data.chunks(BLOCKS_MAX));
        let scattered = parts.filter_map(|(blocks, data)| self.scattered(read, plan.mark, blocks, data));
        Ok(Some(Scrubbed { data: plan.cut(&whole), scattered: scattered.take(MOVES_QUEUED_MAX).collect() }))
    }

    /// Those of the blocks that can move, if that is worth it.
    fn scattered(&self, read: &ScrubRead, mark: FreedMark, blocks: &[Placed], data: &[&[u8]]) -> Option<Scattered> {
        let (shared, device) = (&self.shared, &self.shared.devices.block);
        let fragments_if_many = |blocks: &[Placed]| {
            let count = fragments(blocks.iter().map(|block| (block.phys, 1)).collect());
            let are_small = blocks.len() as u64 * BLOCK <= count.saturating_mul(read.fragment_max);
            (count >= FRAGMENTS_MIN && are_small).then_some(count)
        };
        fragments_if_many(blocks).filter(|_| shared.has_space_to_move(blocks.len()))?;
        let (family, are_owned) = self.family(read.coll, &read.oid, blocks)?;
        // A snapshot of the file system would keep the old place.
        let can_move = |i: &usize| are_owned[*i] && !device.is_shared(blocks[*i].phys * BLOCK);
        let (blocks, data): (Vec<_>, Vec<_>) = (0..blocks.len()).filter(can_move).map(|i| (blocks[i], data[i])).unzip();
        let fragments = fragments_if_many(&blocks)?;
        // Aligned, for direct I/O.
        let mut copy = ReadBuffer::new(blocks.len() * BLOCK as usize);
        data.iter().for_each(|bytes| copy.buf.extend_from_slice(bytes));
        let cached = blocks.iter().filter(|block| device.in_page_cache(block.phys * BLOCK, BLOCK as usize)).count();
        let is_cached = cached * 4 >= blocks.len();
        Some(Scattered { coll: read.coll, family, blocks, data: copy.into_bytes(), is_cached, fragments, mark })
    }
}

impl Shared {
    /// Whether the blocks can move now.
    pub fn may_move(&self, Scattered { coll, family, blocks, mark, .. }: &Scattered) -> bool {
        if !self.has_space_to_move(blocks.len()) {
            return false;
        }
        let state = self.read_state();
        // An object may have a freed block again, with other data that has the same checksum.
        !self.recently_freed.may_include(*mark, blocks.iter().map(|block| (block.phys, 1)))
            && self.are_owned_by(&state, *coll, family, blocks).is_ok_and(|are| !are.contains(&false))
    }

    /// The old places stay in use until the next checkpoint. Clients' writes should never have to wait for that.
    fn has_space_to_move(&self, blocks: usize) -> bool {
        let Statfs { available, total, .. } = self.statfs();
        let state = self.read_state();
        available >= total / AVAILABLE_ONE_IN
            && state.pending_free + blocks as u64 <= self.spare_blocks_for_optional(&state) / 2
    }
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
