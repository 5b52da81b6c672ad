//! Finds the ranges in which objects have the same blocks, from their metadata alone.

use std::sync::Arc;

use types::IntervalSet;

use crate::alloc::Phys;
use crate::kv::{KvError, Wait};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Onode};
use crate::owners::GROUP;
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
            let groups = blocks.chunk_by(|a, b| counted_at(a) / GROUP == counted_at(b) / GROUP).count();
            if groups > 0 && groups + 1 < others.len() && state.further_row_owners(onode, chunk)? == 0 {
                let mut further = state.further_owners(blocks.iter().map(counted_at))?.into_iter();
                blocks.retain(|_| further.next() > Some(0));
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

/// The place for which the table `shared` counts a block's owners.
fn counted_at((_, block): &Numbered) -> Phys {
    match block {
        Block::Hole => 0,
        Block::Plain { phys, .. } => *phys,
        Block::Packed(extent, _) => extent.place(),
    }
}
