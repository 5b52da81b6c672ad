//! Chunk rows that several objects have.

use std::ops::Range;
use std::sync::Arc;

use super::{Result, SlotId, Stage};
use crate::chunk_map::PerChunk;
use crate::kv::{Table, Wait};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, INLINE_SIZE, Onode, chunk_key};
use crate::read::{decode_row, read_chunk};
use crate::space::Counts;

impl Stage<'_> {
    pub(super) fn chunk(&mut self, id: u64, number: u64) -> Result<&mut (Chunk, bool)> {
        if !self.chunks.contains_key(&(id, number)) {
            let chunk = match self.changes.overlay.get(Table::Chunk, &chunk_key(id, number)) {
                Some(None) => Chunk::default(),
                Some(Some(row)) => decode_row(Table::Chunk, row)?,
                None => {
                    let cached = self.shared.lock_chunks().take(&(id, number));
                    Arc::unwrap_or_clone(cached.map_or_else(|| read_chunk(self.state, id, number, Wait::Yes), Ok)?)
                }
            };
            self.chunks.insert((id, number), (chunk, false));
        }
        Ok(self.chunks.get_mut(&(id, number)).expect("just put there"))
    }

    pub(super) fn chunk_of(&mut self, onode: &Onode, number: u64) -> Result<&mut (Chunk, bool)> {
        self.chunk(onode.chunk_id(number), number)
    }

    /// A chunk of an object, whose row will be written.
    pub(super) fn chunk_to_edit<'a>(&'a mut self, onode: &'a mut Onode, number: u64) -> Result<&'a mut Chunk> {
        if !onode.chunked {
            return Ok(&mut onode.inline);
        }
        self.own_chunk(onode, number)?;
        let (chunk, dirty) = self.chunk_of(onode, number)?;
        *dirty = true;
        Ok(chunk)
    }

    /// How many further objects have the chunk rows of a number.
    fn chunk_owners(&mut self, id: u64) -> Result<&mut (PerChunk, bool)> {
        if !self.chunk_owners.contains_key(&id) {
            self.chunk_owners.insert(id, (self.state.owners_of_chunks(id)?, false));
        }
        Ok(self.chunk_owners.get_mut(&id).expect("just put there"))
    }

    /// Takes a chunk row from an object; `false` if no other one has it, and nothing was changed.
    fn leave_chunk(&mut self, onode: &mut Onode, number: u64) -> Result<bool> {
        let (id, number) = (onode.chunk_id(number), number as u32);
        if id == onode.id {
            return Ok(false);
        }
        let (owners, dirty) = self.chunk_owners(id)?;
        let others = owners.get(number);
        if others > 0 {
            owners.set(number, others - 1);
            *dirty = true;
            onode.borrowed.set(number, 0);
        }
        Ok(others > 0)
    }

    /// Gives an object a row of its own for a chunk, if others have the same.
    fn own_chunk(&mut self, onode: &mut Onode, number: u64) -> Result<()> {
        let before = onode.chunk_id(number);
        if self.leave_chunk(onode, number)? {
            let chunk = self.chunk(before, number)?.0.clone();
            // The space was counted when the object was cloned.
            self.add_owners(chunk.plain_places())?;
            self.add_owners(chunk.packed_places())?;
            self.chunks.insert((onode.id, number), (chunk, true));
        }
        Ok(())
    }

    /// Frees a whole chunk, unless others have it.
    pub(super) fn drop_chunk(&mut self, onode: &mut Onode, number: u64) -> Result<()> {
        let before = onode.chunk_id(number);
        if self.leave_chunk(onode, number)? {
            let counts = Counts::chunk(&self.chunk(before, number)?.0);
            self.counts += -(counts + counts.as_shared());
            return Ok(());
        }
        // Beyond its end, an object refers to nothing.
        onode.borrowed.set(number as u32, 0);
        let (chunk, dirty) = self.chunk(before, number)?;
        if chunk.0.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::take(chunk);
        *dirty = true;
        self.counts += -Counts::chunk(&chunk);
        self.give_up_all(chunk.plain_places())?;
        chunk.extents().try_for_each(|extent| self.give_up_extent(extent))
    }

    /// Gives `clone` the chunk rows of its source.
    pub(super) fn share_chunks(&mut self, slot: SlotId, source: &Onode, clone: &mut Onode) -> Result<()> {
        let (ids, held) = self.renumber(slot, source)?;
        ids.runs().try_for_each(|(part, id)| self.add_row_owner(id, part))?;
        self.counts += held + held.as_shared();
        (clone.borrowed, clone.held) = (ids, Some(held));
        Ok(())
    }

    /// Replaces some chunks of `dest` by those of another object, which must have them whole. `dest` grows to at least
    /// `size`, which must be too large for an object without chunk rows. Objects that have these must know their space.
    pub(super) fn share_some_chunks(
        &mut self,
        (slot, source): (SlotId, &Onode),
        dest: SlotId,
        numbers: Range<u64>,
        size: u64,
    ) -> Result<()> {
        let has_own_rows = numbers.clone().any(|number| source.chunk_id(number) == source.id);
        let ids = if has_own_rows { self.renumber(slot, source)?.0 } else { source.borrowed.clone() };
        self.edit_data(dest, |stage, onode| {
            stage.grow(onode, size)?;
            for number in numbers.clone() {
                stage.drop_chunk(onode, number)?;
                let counts = Counts::chunk(&stage.chunk_of(source, number)?.0);
                stage.counts += counts + counts.as_shared();
            }
            for (run, id) in ids.runs() {
                let part = run.start.max(numbers.start as u32)..run.end.min(numbers.end as u32);
                if !part.is_empty() {
                    onode.borrowed.change(part.clone(), |_| id);
                    stage.add_row_owner(id, part)?;
                }
            }
            Ok(())
        })
    }

    /// Gives an object a new number, so that others can have its present rows without seeing what it writes from now on.
    /// Returns the numbers of these rows, and their space.
    fn renumber(&mut self, slot: SlotId, source: &Onode) -> Result<(PerChunk, Counts)> {
        let (held, mut ids) = (self.held(source)?, source.borrowed.clone());
        ids.change(0..source.size.div_ceil(INLINE_SIZE) as u32, |id| if id == 0 { source.id } else { id });
        let id = self.new_id();
        self.edit(slot, |_, onode| {
            (onode.id, onode.borrowed, onode.held) = (id, ids.clone(), Some(held));
            Ok(())
        })?;
        Ok((ids, held))
    }

    fn add_row_owner(&mut self, id: u64, chunks: Range<u32>) -> Result<()> {
        let (owners, dirty) = self.chunk_owners(id)?;
        owners.change(chunks, |owners| owners + 1);
        *dirty = true;
        Ok(())
    }

    /// The space of an object with chunks.
    fn held(&mut self, onode: &Onode) -> Result<Counts> {
        let known = onode.held;
        if let Some(held) = known.filter(|_| !cfg!(debug_assertions)) {
            return Ok(held);
        }
        let mut counted = Counts::default();
        for number in 0..onode.size.div_ceil(INLINE_SIZE) {
            counted += Counts::chunk(&self.chunk_of(onode, number)?.0);
        }
        assert!(known.is_none_or(|held| held == counted), "an object knows its space: {known:?} is {counted:?}");
        Ok(counted)
    }

    /// Frees all blocks from index `from` on.
    pub(super) fn drop_blocks_from(&mut self, onode: &mut Onode, from: u64) -> Result<()> {
        let blocks = onode.size.div_ceil(BLOCK);
        let mut i = from;
        while i < blocks {
            if onode.chunked && i.is_multiple_of(CHUNK_BLOCKS) {
                self.drop_chunk(onode, i / CHUNK_BLOCKS)?;
                i += CHUNK_BLOCKS;
                continue;
            }
            self.set_block(onode, i, Block::Hole)?;
            i += 1;
        }
        Ok(())
    }
}
