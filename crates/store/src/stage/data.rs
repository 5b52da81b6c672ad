//! Changes of objects' data.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::{Result, Stage, SubmitError};
use crate::alloc::{Phys, Run};
use crate::crc::crc32c;
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, INLINE_SIZE, Onode, by_chunk};
use crate::pack::Packed;
use crate::read::{Source, copy_piece};
use crate::record::Piece;
use crate::space::Counts;

/// The maximum size of a transaction's data that goes through the log.
const LOGGED_MAX: usize = 1 << 20;

/// The previous contents of a block that is partly overwritten. If they cannot be read, the new block is stored with a
/// wrong checksum, so that reads fail until all of it is overwritten. A bad sector must not stop the PG from writing to
/// the rest of the block; other copies have the lost part.
pub(super) struct OldBlock {
    pub data: Vec<u8>,
    pub unreadable: bool,
}

/// Data to be copied, by offset, and the ranges that cannot be read.
pub(super) struct Copied {
    pub data: Vec<(u64, Bytes)>,
    pub unreadable: Vec<(u64, u64)>,
}

/// Finds the pieces of a transaction by their places. Most transactions never ask, so it is filled only then.
#[derive(Default)]
pub(super) struct PieceIndex {
    /// By first block: the list that has the piece, and its position there.
    places: BTreeMap<Phys, (usize, usize)>,
    /// How many pieces of each list are in it.
    known: [usize; 2],
}

impl PieceIndex {
    /// The piece that has this block. The lists may only have grown since the last call.
    fn find<'a>(&mut self, lists: [&'a [Piece]; 2], block: Phys) -> Option<&'a Piece> {
        for (list, pieces) in lists.iter().enumerate() {
            let new = std::mem::replace(&mut self.known[list], pieces.len())..pieces.len();
            self.places.extend(new.map(|at| (pieces[at].phys, (list, at))));
        }
        let (_, (list, at)) = self.places.range(..=block).next_back()?;
        Some(&lists[*list][*at]).filter(|piece| block < piece.phys + piece.blocks)
    }
}

impl Stage<'_> {
    pub(super) fn block(&mut self, onode: &Onode, i: u64) -> Result<Block> {
        if !onode.chunked {
            return Ok(onode.inline.get(i as usize));
        }
        Ok(self.chunk_of(onode, i / CHUNK_BLOCKS)?.0.get((i % CHUNK_BLOCKS) as usize))
    }

    /// The blocks with these numbers, which must not begin beyond the object's end.
    pub(super) fn blocks(&mut self, onode: &Onode, numbers: Range<u64>) -> Result<Vec<Block>> {
        let mut blocks = Vec::with_capacity((numbers.end - numbers.start) as usize);
        for part in by_chunk(numbers) {
            let chunk = self.chunk_with(onode, part.start)?;
            blocks.extend(part.map(|i| chunk.get((i % CHUNK_BLOCKS) as usize)));
        }
        Ok(blocks)
    }

    /// The chunk that has a block, which must not begin beyond the object's end.
    fn chunk_with<'a>(&'a mut self, onode: &'a Onode, i: u64) -> Result<&'a Chunk> {
        Ok(if onode.chunked { &self.chunk_of(onode, i / CHUNK_BLOCKS)?.0 } else { &onode.inline })
    }

    /// The first block from number `i` on that has data, or else begins the next chunk.
    fn hole_end(&mut self, onode: &Onode, i: u64) -> Result<u64> {
        let mut later = self.chunk_with(onode, i)?.0.iter().skip((i % CHUNK_BLOCKS) as usize);
        Ok(later.position(|block| !block.is_hole()).map_or((i + 1).next_multiple_of(CHUNK_BLOCKS), |n| i + n as u64))
    }

    /// Sets blocks of one chunk at once, from number `first` on. `false` if it has done nothing, because they are not all plain, or
    /// the object has data there.
    pub(super) fn fill_hole(&mut self, onode: &mut Onode, first: u64, blocks: &[Block]) -> Result<bool> {
        let are_plain = blocks.iter().all(|block| matches!(block, Block::Plain { .. }));
        if blocks.is_empty() || !are_plain || self.hole_end(onode, first)? < first + blocks.len() as u64 {
            return Ok(false);
        }
        let (chunk, at) = (self.chunk_to_edit(onode, first / CHUNK_BLOCKS)?, (first % CHUNK_BLOCKS) as usize);
        chunk.0.resize(chunk.0.len().max(at + blocks.len()), Block::Hole);
        chunk.0[at..at + blocks.len()].clone_from_slice(blocks);
        self.counts += Counts::plain(blocks.len() as i64);
        Ok(true)
    }

    /// Sets a block of an object, and frees the previous one.
    pub(super) fn set_block(&mut self, onode: &mut Onode, i: u64, block: Block) -> Result<()> {
        let old = self.block(onode, i)?;
        if old == block {
            return Ok(());
        }
        let mut counts = -Counts::block(&old);
        counts += Counts::block(&block);
        let chunk = self.chunk_to_edit(onode, i / CHUNK_BLOCKS)?;
        if let Some(extent) = block.extent().filter(|e| !chunk.has(e)) {
            counts += Counts::extent(extent);
        }
        chunk.set((i % CHUNK_BLOCKS) as usize, block);
        let is_rest = old.extent().is_some_and(|extent| chunk.has(extent));
        match old {
            Block::Hole => {}
            Block::Plain { phys, .. } => self.give_up(phys)?,
            Block::Packed(extent, _) if is_rest => self.torn.push((i / CHUNK_BLOCKS, extent)),
            Block::Packed(extent, _) => {
                counts += -Counts::extent(&extent);
                self.give_up_extent(&extent)?;
            }
        }
        self.counts += counts;
        Ok(())
    }

    /// Extends the object to at least `size`.
    pub(super) fn grow(&mut self, onode: &mut Onode, size: u64) -> Result<()> {
        onode.size = onode.size.max(size);
        if onode.size > INLINE_SIZE && !onode.chunked {
            onode.chunked = true;
            let inline = std::mem::take(&mut onode.inline);
            // `edit_data` adds `counts` at its end.
            let before = Counts::chunk(&inline) + -self.counts.own();
            onode.held = self.shared.packer.is_allowed().then_some(before);
            *self.chunk(onode.id, 0)? = (inline, true);
        }
        Ok(())
    }

    /// Writes data; `packed` is what of it is compressed.
    pub(super) fn write(&mut self, onode: &mut Onode, off: u64, data: &Bytes, packed: Option<&Packed>) -> Result<()> {
        let mut pieces = Vec::new();
        let mut at = off;
        if let Some(packed) = packed {
            at = self.write_packed(onode, off, data, packed, &mut pieces)?;
        }
        self.write_plain(onode, at, &data.slice((at - off) as usize..), &mut pieces)?;
        self.route(pieces);
        Ok(())
    }

    /// Stores data as it is. The caller writes `pieces`.
    pub(super) fn write_plain(
        &mut self,
        onode: &mut Onode,
        off: u64,
        data: &Bytes,
        pieces: &mut Vec<Piece>,
    ) -> Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        let end = off + data.len() as u64;
        self.grow(onode, end)?;
        let (first, last) = (off / BLOCK, (end - 1) / BLOCK);
        let mut runs = self.alloc(last - first + 1)?.into_iter();
        let mut run = (0, 0);
        // How many whole blocks in a row are not in `pieces` yet.
        let mut blocks = 0;
        for i in first..=last {
            if run.1 == 0 {
                run = runs.next().expect("as many as asked for");
            }
            let phys = run.0;
            run = (run.0 + 1, run.1 - 1);
            let (start, stop) = (off.max(i * BLOCK), end.min((i + 1) * BLOCK));
            let part = (start - off) as usize..(stop - off) as usize;
            if stop - start == BLOCK {
                let block = &data[part.clone()];
                let crc = self.known.of_block(block).unwrap_or_else(|| crc32c(block));
                self.set_block(onode, i, Block::Plain { phys, crc })?;
                blocks += 1;
                if run.1 == 0 || end - stop < BLOCK {
                    let data = data.slice(part.end - (blocks * BLOCK) as usize..part.end);
                    pieces.push(Piece { phys: phys + 1 - blocks, blocks, data, cached: false });
                    blocks = 0;
                }
                continue;
            }
            // Nothing is left of a last block that is written from its start to the object's end, even if it was damaged.
            let is_replaced = start == i * BLOCK && stop == onode.size;
            let old = if is_replaced { Block::Hole } else { self.block(onode, i)? };
            let mut block = self.old_block(&old);
            block.data[(start - i * BLOCK) as usize..(stop - i * BLOCK) as usize].copy_from_slice(&data[part]);
            pieces.push(self.replace_block(phys, block, onode, i)?);
        }
        Ok(())
    }

    pub(super) fn replace_block(&mut self, phys: Phys, block: OldBlock, onode: &mut Onode, i: u64) -> Result<Piece> {
        let OldBlock { data: mut buf, unreadable } = block;
        let crc = crc32c(&buf);
        self.set_block(onode, i, Block::Plain { phys, crc: if unreadable { !crc } else { crc } })?;
        let len = buf.iter().rposition(|b| *b != 0).map_or(0, |last| last + 1);
        buf.truncate(len);
        Ok(Piece { phys, blocks: 1, data: buf.into(), cached: false })
    }

    /// Large data is written directly to its final place, small data through the log.
    pub(super) fn route(&mut self, pieces: Vec<Piece>) {
        let bytes: usize = pieces.iter().map(|p| p.data.len()).sum();
        if bytes >= self.shared.options.large_write
            || self.logged_bytes + bytes > LOGGED_MAX
            || self.shared.exceeds_half_a_record(self.logged_bytes + bytes)
        {
            self.direct.extend(pieces);
        } else {
            self.logged_bytes += bytes;
            let cached = !self.is_small_uncached;
            let copy = |piece: Piece| Piece { cached, data: self.changes.copy_logged(&piece.data, cached), ..piece };
            self.logged.extend(pieces.into_iter().map(copy));
        }
    }

    pub(super) fn alloc(&mut self, n: u64) -> Result<Vec<Run>> {
        let spare = match self.is_for_osd {
            true => self.shared.spare_blocks_for_osd(self.state, n),
            false => self.shared.spare_blocks(self.state),
        };
        let no_space = SubmitError::NoSpace { wanted: n * BLOCK, left: spare * BLOCK };
        if n > spare {
            return Err(no_space);
        }
        let mut free = self.state.alloc.lock();
        free.reuse_first = self.shared.should_reuse_blocks();
        let runs = if self.is_small_uncached { free.alloc_apart(n) } else { free.alloc(n) }.ok_or(no_space)?;
        drop(free);
        self.changes.overlay.taken.extend(&runs);
        Ok(runs)
    }

    /// The previous contents of a block, including writes of this transaction.
    pub(super) fn old_block(&mut self, block: &Block) -> OldBlock {
        let (phys, crc) = match block {
            Block::Hole => return OldBlock { data: vec![0; BLOCK as usize], unreadable: false },
            Block::Plain { phys, crc } => (*phys, *crc),
            Block::Packed(extent, i) => return self.unpacked_block(extent, *i),
        };
        if let Some(piece) = self.own_piece(phys) {
            let mut data = vec![0; BLOCK as usize];
            copy_piece(piece, phys, &mut data);
            let unreadable = crc32c(&data) != crc;
            return OldBlock { data, unreadable };
        }
        self.shared.cache_credit.note_read(BLOCK);
        let mut data = Vec::with_capacity(BLOCK as usize);
        if self.shared.try_read_run(phys, 1, &mut data).is_some() && crc32c(&data) == crc {
            return OldBlock { data, unreadable: false };
        }
        self.shared.coldness.note_waits(1);
        // An unreadable block stays so for good, so transient errors get another chance.
        let read = |stage: &mut Self| {
            data.clear();
            stage.shared.read_blocks(std::slice::from_ref(block), Source::Anywhere, &mut data)
        };
        let unreadable = self.read_old(&[(phys, 1)], read).is_none();
        data.resize(BLOCK as usize, 0);
        OldBlock { data, unreadable }
    }

    /// The data of this transaction that goes to a place on the disk.
    pub(super) fn own_piece(&mut self, phys: Phys) -> Option<&Piece> {
        self.pieces.find([&self.logged, &self.direct], phys)
    }

    /// Marks the blocks of a range as unreadable, since their source was.
    pub(super) fn mark_unreadable(&mut self, onode: &mut Onode, off: u64, end: u64) -> Result<()> {
        let mut pieces = Vec::new();
        for i in off / BLOCK..end.div_ceil(BLOCK) {
            let phys = self.alloc(1)?[0].0;
            pieces.push(self.replace_block(
                phys,
                OldBlock { data: vec![0; BLOCK as usize], unreadable: true },
                onode,
                i,
            )?);
        }
        self.route(pieces);
        Ok(())
    }

    /// The data in a range without its holes, and the parts that cannot be read.
    pub(super) fn data_in(&mut self, onode: &Onode, off: u64, end: u64) -> Result<Copied> {
        let end = end.min(onode.size);
        let mut out: Vec<(u64, Vec<u8>)> = Vec::new();
        let mut unreadable = Vec::new();
        let mut at = off;
        while at < end {
            let i = at / BLOCK;
            let stop = end.min((i + 1) * BLOCK);
            let block = self.block(onode, i)?;
            if !block.is_hole() {
                let old = self.old_block(&block);
                if old.unreadable {
                    unreadable.push((at, stop));
                }
                let part = &old.data[(at - i * BLOCK) as usize..(stop - i * BLOCK) as usize];
                match out.last_mut() {
                    Some((start, bytes)) if *start + bytes.len() as u64 == at => bytes.extend_from_slice(part),
                    _ => out.push((at, part.to_vec())),
                }
            }
            at = stop;
        }
        Ok(Copied { data: out.into_iter().map(|(at, bytes)| (at, bytes.into())).collect(), unreadable })
    }

    /// Turns whole blocks into holes, and zeros parts of blocks.
    pub(super) fn punch(&mut self, onode: &mut Onode, off: u64, end: u64) -> Result<()> {
        let mut at = off;
        let mut pieces = Vec::new();
        while at < end {
            let i = at / BLOCK;
            let data = self.hole_end(onode, i)?;
            if data > i {
                at = data * BLOCK;
                continue;
            }
            let stop = end.min((i + 1) * BLOCK);
            if stop - at == BLOCK {
                self.set_block(onode, i, Block::Hole)?;
            } else {
                let old = self.block(onode, i)?;
                let mut block = self.old_block(&old);
                block.data[(at - i * BLOCK) as usize..(stop - i * BLOCK) as usize].fill(0);
                let phys = self.alloc(1)?[0].0;
                pieces.push(self.replace_block(phys, block, onode, i)?);
            }
            at = stop;
        }
        self.route(pieces);
        Ok(())
    }

    pub(super) fn zero(&mut self, onode: &mut Onode, off: u64, len: u64) -> Result<()> {
        if len == 0 {
            return Ok(());
        }
        self.punch(onode, off, (off + len).min(onode.size.next_multiple_of(BLOCK)))?;
        self.grow(onode, off + len)
    }

    pub(super) fn truncate(&mut self, onode: &mut Onode, size: u64) -> Result<()> {
        if size >= onode.size {
            return self.grow(onode, size);
        }
        self.drop_blocks_from(onode, size.div_ceil(BLOCK))?;
        onode.size = size;
        self.punch(onode, size, size.next_multiple_of(BLOCK))
    }
}
