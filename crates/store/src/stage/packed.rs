//! Compressed extents in a transaction.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::data::OldBlock;
use super::{Effort, Result, Stage};
use crate::alloc::Run;
use crate::extent::Extent;
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Onode};
use crate::pack::{Packed, PackedExtent};
use crate::read::{Source, copy_piece};
use crate::record::Piece;

/// Copying the rest of a shared extent frees nothing, so it must keep one in this many blocks free.
const KEPT_ONE_IN: u64 = 10;

impl Stage<'_> {
    /// Stores what of a write is compressed, and the rest of the data before it. The caller writes `pieces`, and what
    /// comes from the returned offset on.
    pub(super) fn write_packed(
        &mut self,
        onode: &mut Onode,
        off: u64,
        data: &Bytes,
        packed: &Packed,
        pieces: &mut Vec<Piece>,
    ) -> Result<u64> {
        let end = off + data.len() as u64;
        let before = onode.size;
        self.grow(onode, end)?;
        let mut at = off;
        // Which part of `packed.data` the last piece has.
        let mut last = 0..0;
        let bounds = |part: &PackedExtent| (part.first * BLOCK, (part.first + u64::from(part.extent.blocks)) * BLOCK);
        let mut parts = &packed.extents[..];
        // The data behind the write in its last block must stay.
        if let [others @ .., part] = parts
            && bounds(part).1 > end
            && before > end
            && !self.block(onode, end / BLOCK)?.is_hole()
        {
            parts = others;
        }
        // All at once, or each extent would take the first small gaps that it finds.
        let mut free = VecDeque::from(self.alloc(parts.iter().map(|part| part.extent.stored_blocks()).sum())?);
        for part in parts {
            let (start, stop) = bounds(part);
            if at < start {
                self.write_plain(onode, at, &data.slice((at - off) as usize..(start - off) as usize), pieces)?;
                last = 0..0;
            }
            let runs = take_blocks(&mut free, part.extent.stored_blocks());
            self.store_extent(onode, (part, runs), &packed.data, &mut last, pieces)?;
            at = stop.min(end);
        }
        Ok(at)
    }

    fn store_extent(
        &mut self,
        onode: &mut Onode,
        (part, runs): (&PackedExtent, Vec<Run>),
        data: &Bytes,
        last: &mut Range<usize>,
        pieces: &mut Vec<Piece>,
    ) -> Result<()> {
        let mut from = part.at;
        for &(phys, blocks) in &runs {
            let to = from + (blocks * BLOCK) as usize;
            match pieces.last_mut() {
                // Extents that lie together are written together.
                Some(piece) if last.end == from && from > 0 && piece.phys + piece.blocks == phys => {
                    last.end = to;
                    piece.blocks += blocks;
                    piece.data = data.slice(last.clone());
                }
                _ => {
                    *last = from..to;
                    pieces.push(Piece { phys, blocks, data: data.slice(from..to), cached: false });
                }
            }
            from = to;
        }
        let extent = Arc::new(Extent { runs: runs.into(), ..part.extent.clone() });
        (0..extent.blocks)
            .try_for_each(|i| self.set_block(onode, part.first + u64::from(i), Block::Packed(extent.clone(), i)))
    }

    /// A block of an extent, including extents of this transaction.
    pub(super) fn unpacked_block(&mut self, extent: &Arc<Extent>, i: u8) -> OldBlock {
        let from = usize::from(i) * BLOCK as usize;
        match self.unpack(extent) {
            Some(data) => OldBlock { data: data[from..from + BLOCK as usize].to_vec(), unreadable: false },
            None => OldBlock { data: vec![0; BLOCK as usize], unreadable: true },
        }
    }

    /// The data of an extent; `None` if it cannot be read.
    fn unpack(&mut self, extent: &Arc<Extent>) -> Option<&[u8]> {
        if self.unpacked.as_ref().is_none_or(|(known, _)| known.place() != extent.place()) {
            let data = self.read_old(&extent.runs, |stage| {
                let (stored, mut data) = (stage.stored(extent)?, Vec::new());
                stage.shared.packer.unpack(extent, &stored, &mut data).map(|()| data)
            });
            self.unpacked = Some((extent.clone(), data));
        }
        self.unpacked.as_ref()?.1.as_deref()
    }

    fn stored(&mut self, extent: &Extent) -> std::result::Result<Vec<u8>, String> {
        if self.own_piece(extent.place()).is_none() {
            if let Some(stored) = self.shared.try_read_extent(extent) {
                return Ok(stored);
            }
            self.shared.coldness.note_waits(1);
            return self.shared.read_extent(extent, Source::Anywhere);
        }
        let mut stored = vec![0; (extent.stored_blocks() * BLOCK) as usize];
        let mut rest = &mut stored[..];
        for (first, n) in &extent.runs {
            let (run, behind) = rest.split_at_mut((n * BLOCK) as usize);
            self.logged.iter().chain(&self.direct).for_each(|piece| copy_piece(piece, *first, run));
            rest = behind;
        }
        Ok(stored)
    }

    /// Stores the rest of an extent as plain blocks as soon as these take no more space than the extent, which is free
    /// then. So an object that is overwritten piece by piece never takes more space than it would without compression,
    /// until the disk is almost full.
    ///
    /// An extent that a clone has too stays in use, so this waits until the rest takes half as much. It then copies less than
    /// was overwritten. Never doing it would leave almost whole extents unused once the clones are gone.
    pub(super) fn unpack_rests(&mut self, onode: &mut Onode) -> Result<()> {
        if self.effort == Effort::Least {
            self.torn.clear();
        }
        for (number, extent) in std::mem::take(&mut self.torn) {
            let chunk = if onode.chunked { &self.chunk_of(onode, number)?.0 } else { &onode.inline };
            let place = |(i, block): (usize, &Block)| match block {
                Block::Packed(_, part) => Some((number * CHUNK_BLOCKS + i as u64, u64::from(*part))),
                _ => None,
            };
            let rest: Vec<(u64, u64)> = chunk.blocks_in(&extent).filter_map(place).collect();
            let (blocks, stored) = (rest.len() as u64, extent.stored_blocks());
            if blocks == 0 || blocks > stored {
                continue;
            }
            // Nobody has counted these blocks when the write was admitted, nor when those behind it were.
            let (most, kept) = match self.is_shared(&extent)? {
                true => (stored / 2, self.shared.size() / BLOCK / KEPT_ONE_IN),
                false => (stored, 0),
            };
            if blocks <= most && blocks + kept <= self.shared.spare_blocks_for_optional(self.state) {
                self.unpack_rest(onode, &extent, &rest)?;
            }
        }
        self.torn.clear();
        Ok(())
    }

    /// Treats an extent of which only a part was cloned as if the other blocks had been overwritten. This waits for the end of
    /// the transaction, whose later ranges may bring the other blocks, and which may remove the source.
    pub(super) fn unpack_cloned_parts(&mut self) -> Result<()> {
        for extents in std::mem::take(&mut self.cloned_extents).chunk_by(|a, b| a.0 == b.0) {
            self.torn.extend(extents.iter().map(|(_, number, extent)| (*number, extent.clone())));
            self.edit_data(extents[0].0, |_, _| Ok(()))?;
        }
        Ok(())
    }

    /// `rest` has the blocks' numbers in the object and in the extent.
    fn unpack_rest(&mut self, onode: &mut Onode, extent: &Arc<Extent>, rest: &[(u64, u64)]) -> Result<()> {
        // What cannot be read stays as it is, so that reading it fails.
        let Some(data) = self.unpack(extent).map(Bytes::copy_from_slice) else { return Ok(()) };
        let mut pieces = Vec::new();
        for run in rest.chunk_by(|(i, part), (next, next_part)| i + 1 == *next && part + 1 == *next_part) {
            let (off, from) = (run[0].0 * BLOCK, run[0].1 * BLOCK);
            let len = (run.len() as u64 * BLOCK).min(onode.size - off);
            self.write_plain(onode, off, &data.slice(from as usize..(from + len) as usize), &mut pieces)?;
        }
        self.route(pieces);
        Ok(())
    }
}

/// Takes the first `n` blocks of these runs.
fn take_blocks(runs: &mut VecDeque<Run>, mut n: u64) -> Vec<Run> {
    let mut taken = Vec::new();
    while n > 0 {
        let (start, blocks) = runs.pop_front().expect("blocks were allocated for each extent");
        if blocks > n {
            runs.push_front((start + n, blocks - n));
        }
        taken.push((start, blocks.min(n)));
        n -= blocks.min(n);
    }
    taken
}
