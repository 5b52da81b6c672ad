//! Finds the ranges in which objects have the same blocks, from their metadata alone.

use std::sync::Arc;

use types::IntervalSet;

use crate::chunk_map::{PerChunk, owners_key};
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Onode};
use crate::owners::{Owners, group_key, place};
use crate::read::decode_row;
use crate::state::{Shared, State};

/// The most rows that one search looks up, since the OSD waits for it. An object of 4 MiB has 32.
const LOOKUPS_MAX: usize = 4096;

/// A block with its number in the object.
type Numbered = (u64, Block);

impl Shared {
    /// See [`os::ObjectRead::shared_ranges`].
    pub fn shared_ranges(
        &self,
        state: &State,
        onode: &Onode,
        wanted: &IntervalSet,
        others: &[Option<Arc<Onode>>],
    ) -> Result<Vec<IntervalSet>, KvError> {
        let mut found = vec![IntervalSet::new(); others.len()];
        let mut numbers = os::blocks_touched(wanted, onode.size).peekable();
        let mut lookups = 0;
        while let Some(chunk) = numbers.peek().map(|i| i / CHUNK_BLOCKS).filter(|_| lookups < LOOKUPS_MAX) {
            let (mut blocks, mut row) = (Vec::new(), None);
            while let Some(i) = numbers.next_if(|i| i / CHUNK_BLOCKS == chunk) {
                blocks.push((i, self.block_of(state, onode, &mut row, i, Wait::Yes)?));
            }
            blocks.retain(|(_, block)| !block.is_hole());
            lookups += 1;
            // A block with a single owner would be looked for in all the others. But for scattered blocks, that is less work.
            let groups = blocks.chunk_by(is_same_group).count();
            if groups > 0 && groups + 1 < others.len() && !is_row_shared(state, onode, chunk)? {
                blocks = with_other_owners(state, &blocks)?;
                lookups += groups;
            }
            for (other, ranges) in others.iter().zip(&mut found) {
                let Some(other) = other.as_ref().filter(|_| !blocks.is_empty()) else { continue };
                let mut row = None;
                lookups += 1;
                for (i, block) in std::mem::take(&mut blocks) {
                    match os::shareable_len(i, onode.size, other.size) {
                        Some(len) if self.block_of(state, other, &mut row, i, Wait::Yes)? == block => {
                            ranges.insert(i * BLOCK, len);
                        }
                        _ => blocks.push((i, block)),
                    }
                }
            }
        }
        Ok(found)
    }
}

/// Whether another object has the same row for this chunk. Such a row counts as one owner of its blocks.
fn is_row_shared(state: &State, onode: &Onode, chunk: u64) -> Result<bool, KvError> {
    let Some(row) = state.layers.get(Table::ChunkOwners, &owners_key(onode.chunk_id(chunk)))? else { return Ok(false) };
    Ok(decode_row::<PerChunk>(Table::ChunkOwners, row)?.get(chunk as u32) > 0)
}

/// Those of the blocks that have more than one owner.
fn with_other_owners(state: &State, blocks: &[Numbered]) -> Result<Vec<Numbered>, KvError> {
    let mut kept = Vec::new();
    for group in blocks.chunk_by(is_same_group) {
        if let Some(row) = state.layers.get(Table::Shared, &group_key(group_and_bit(&group[0]).0))? {
            let shared = decode_row::<Owners>(Table::Shared, row)?.blocks();
            kept.extend(group.iter().filter(|block| shared & group_and_bit(block).1 != 0).cloned());
        }
    }
    Ok(kept)
}

fn is_same_group(a: &Numbered, b: &Numbered) -> bool {
    group_and_bit(a).0 == group_and_bit(b).0
}

/// Where the table `shared` counts a block's owners.
fn group_and_bit((_, block): &Numbered) -> (u32, u128) {
    place(match block {
        Block::Hole => 0,
        Block::Plain { phys, .. } => *phys,
        Block::Packed(extent, _) => extent.place(),
    })
}
