//! Moves blocks to other places of the disk; see [`crate::defragment`].

use super::{Result, SlotId, Stage, SubmitError};
use crate::alloc::Phys;
use crate::defragment::{Placed, Scattered};
use crate::onode::{BLOCK, CHUNK_BLOCKS, Chunk};
use crate::record::Piece;

/// How often a move looks further for free blocks that are close enough together. That costs far less than reading them did.
const SEARCHES_MAX: usize = 16;

/// A block, and its new place.
type Move = (Placed, Phys);

impl<'a> Stage<'a> {
    /// The family must still be all the owners of the blocks, and the store must have space for them. No object's data or
    /// space changes.
    pub(super) fn move_blocks(&mut self, scattered: &'a Scattered) -> Result<()> {
        let mut free = self.state.alloc.lock();
        free.reuse_first = self.shared.should_reuse_blocks();
        let search = |_| free.alloc_if(scattered.blocks.len() as u64, |runs| scattered.is_improved_by(runs));
        let runs = (0..SEARCHES_MAX).find_map(search);
        drop(free);
        let runs = runs.ok_or(SubmitError::NoSpace { wanted: scattered.data.len() as u64, left: 0 })?;
        self.changes.overlay.taken.extend(&runs);
        let places = runs.iter().flat_map(|(first, n)| *first..first + n);
        let moves: Vec<Move> = scattered.blocks.iter().copied().zip(places).collect();
        for oid in &scattered.family {
            if let Some(slot) = self.existing(scattered.coll, oid)? {
                self.move_in_object(slot, &moves)?;
            }
        }
        for (old, phys) in moves {
            self.move_owners(old.phys, phys)?;
            self.changes.overlay.free_block(old.phys);
        }
        let mut rest = scattered.data.clone();
        for (phys, blocks) in runs {
            let data = rest.split_to((blocks * BLOCK) as usize);
            self.direct.push(Piece { phys, blocks, data, cached: scattered.is_cached });
        }
        Ok(())
    }

    fn move_in_object(&mut self, slot: SlotId, moves: &[Move]) -> Result<()> {
        for part in moves.chunk_by(|(a, _), (b, _)| a.number / CHUNK_BLOCKS == b.number / CHUNK_BLOCKS) {
            let (number, onode) = (part[0].0.number / CHUNK_BLOCKS, self.onode(slot).expect("the caller looked"));
            if !onode.has_chunk(number) {
                break;
            }
            if onode.chunked {
                // Unlike a write, this changes the row for all objects that have it.
                let (chunk, dirty) = self.chunk(onode.chunk_id(number), number)?;
                *dirty |= move_in_chunk(chunk, part);
                continue;
            }
            let mut inline = onode.inline.clone();
            if move_in_chunk(&mut inline, part) {
                self.edit(slot, |_, onode| {
                    onode.inline = inline;
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}

/// Returns whether the chunk has any of the blocks.
fn move_in_chunk(chunk: &mut Chunk, moves: &[Move]) -> bool {
    let mut has_any = false;
    for (old, phys) in moves {
        let at = (old.number % CHUNK_BLOCKS) as usize;
        if chunk.get(at) == old.to_block() {
            chunk.set(at, Placed { phys: *phys, ..*old }.to_block());
            has_any = true;
        }
    }
    has_any
}
