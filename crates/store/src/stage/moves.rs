//! Moves blocks to other places of the disk; see [`crate::defragment`].

use super::{Result, Stage, SubmitError};
use crate::defragment::Scattered;
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS};
use crate::record::Piece;

impl<'a> Stage<'a> {
    /// The object must still have the blocks, and be their only owner, and the store must have space for them.
    /// Neither its data nor its space changes.
    pub(super) fn move_blocks(&mut self, scattered: &'a Scattered) -> Result<()> {
        let mut free = self.state.alloc.lock();
        free.reuse_first = self.shared.should_reuse_blocks();
        let runs = free.alloc_if(scattered.blocks.len() as u64, |runs| scattered.is_improved_by(runs));
        drop(free);
        let runs = runs.ok_or(SubmitError::NoSpace { wanted: scattered.data.len() as u64, left: 0 })?;
        self.changes.overlay.taken.extend(&runs);
        let slot = self.existing(scattered.coll, &scattered.oid)?.expect("the caller looked");
        let places = runs.iter().flat_map(|(first, n)| *first..first + n);
        self.edit(slot, |stage, onode| {
            for (old, phys) in scattered.blocks.iter().zip(places) {
                let chunk = match onode.chunked {
                    // Clones that have the same row get the new places, too.
                    true => {
                        let (chunk, dirty) = stage.chunk_of(onode, old.number / CHUNK_BLOCKS)?;
                        *dirty = true;
                        chunk
                    }
                    false => &mut onode.inline,
                };
                let at = (old.number % CHUNK_BLOCKS) as usize;
                assert_eq!(chunk.get(at), Block::Plain { phys: old.phys, crc: old.crc }, "the caller looked");
                chunk.set(at, Block::Plain { phys, crc: old.crc });
                stage.changes.overlay.free_block(old.phys);
            }
            Ok(())
        })?;
        let mut rest = scattered.data.clone();
        for (phys, blocks) in runs {
            let data = rest.split_to((blocks * BLOCK) as usize);
            self.direct.push(Piece { phys, blocks, data, cached: scattered.is_cached });
        }
        Ok(())
    }
}
