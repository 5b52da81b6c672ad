//! Clones, which share the blocks of their source.

use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use os::Coll;
use sorted::SortedMap;
use types::GHObject;

use super::data::Copied;
use super::{Result, SlotId, Stage};
use crate::alloc::Phys;
use crate::extent::Extent;
use crate::key;
use crate::kv::Table;
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, INLINE_SIZE, Onode, by_chunk};
use crate::owners::{Owners, by_group, place, places_in};
use crate::read::decode_row;
use crate::row_map::RowMap;
use crate::space::Counts;

impl Stage<'_> {
    fn owners(&mut self, group: u32) -> Result<&mut (Owners, bool)> {
        let vacant = match self.owners.entry(group) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        Ok(vacant.insert((self.state.owners_of_group(group)?, false)))
    }

    /// Whether another chunk has the extent, too.
    pub(super) fn is_shared(&mut self, extent: &Extent) -> Result<bool> {
        let (group, bit) = place(extent.place());
        Ok(self.may_have_owners(group) && self.owners(group)?.0.blocks() & bit != 0)
    }

    fn may_have_owners(&self, group: u32) -> bool {
        self.state.may_share_blocks || self.owners.contains_key(&group)
    }

    /// Takes a block from an object. It is free unless others have it, too.
    pub(super) fn give_up(&mut self, phys: Phys) -> Result<()> {
        if self.take_owner(phys)? {
            self.counts += -Counts::shared((1, 0));
        }
        Ok(())
    }

    /// The same for many blocks, which is faster if they are near each other.
    pub(super) fn give_up_all(&mut self, places: impl Iterator<Item = Phys>) -> Result<()> {
        for (group, blocks) in by_group(places) {
            let mut free = blocks;
            if self.may_have_owners(group) {
                let (owners, dirty) = self.owners(group)?;
                free = owners.remove(blocks);
                *dirty |= free != blocks;
            }
            self.counts += -Counts::shared(((blocks & !free).count_ones().into(), 0));
            places_in(group, free).for_each(|phys| self.changes.overlay.free_block(phys));
        }
        Ok(())
    }

    /// Takes a compressed extent from a chunk.
    pub(super) fn give_up_extent(&mut self, extent: &Extent) -> Result<()> {
        for phys in extent.places() {
            if self.take_owner(phys)? {
                self.counts += -Counts::shared((0, 1));
            }
        }
        Ok(())
    }

    /// Whether the block still has an owner.
    fn take_owner(&mut self, phys: Phys) -> Result<bool> {
        let (group, bit) = place(phys);
        if self.may_have_owners(group) {
            let (owners, dirty) = self.owners(group)?;
            if owners.remove(bit) == 0 {
                *dirty = true;
                return Ok(true);
            }
        }
        self.changes.overlay.free_block(phys);
        Ok(false)
    }

    /// Counts the owners of a block for the new one that replaces it in all of them.
    pub(super) fn move_owners(&mut self, from: Phys, to: Phys) -> Result<()> {
        let (group, bit) = place(from);
        let further = if self.may_have_owners(group) { self.owners(group)?.0.further_of(bit) } else { 0 };
        for ((group, bit), further) in [(place(from), 0), (place(to), further)].into_iter().filter(|_| further > 0) {
            let (owners, dirty) = self.owners(group)?;
            owners.set_further(bit, further);
            *dirty = true;
        }
        Ok(())
    }

    /// Gives another object all that `chunk` refers to.
    fn share(&mut self, chunk: &Chunk) -> Result<()> {
        let plain = self.add_owners(chunk.plain_places())?;
        let packed = self.add_owners(chunk.packed_places())?;
        self.counts += Counts::shared((plain, packed));
        Ok(())
    }

    /// Gives another chunk a compressed extent.
    fn share_extent(&mut self, extent: &Extent) -> Result<()> {
        let packed = self.add_owners(extent.places())?;
        self.counts += Counts::shared((0, packed));
        Ok(())
    }

    /// Returns how many blocks got another owner.
    pub(super) fn add_owners(&mut self, places: impl Iterator<Item = Phys>) -> Result<i64> {
        let mut added = 0;
        for (group, blocks) in by_group(places) {
            let (owners, dirty) = self.owners(group)?;
            owners.add(blocks);
            *dirty = true;
            added += i64::from(blocks.count_ones());
        }
        Ok(added)
    }

    pub(super) fn clone_object(&mut self, coll: Coll, oid: &GHObject, dest: &GHObject) -> Result<()> {
        let source = self.source(coll, oid)?;
        if oid == dest {
            return Ok(());
        }
        self.check_belongs(coll, dest)?;
        let dest = self.slot(coll, dest)?;
        self.remove(dest)?;
        let mut clone = Onode { id: self.new_id(), patches: SortedMap::new(), ..Onode::clone(&source) };
        self.share(&source.inline)?;
        self.counts += Counts::chunk(&source.inline);
        // An object that shares rows has none of its own to copy.
        if source.chunked && (self.shared.packer.is_allowed() || !source.borrowed.is_empty()) {
            let slot = self.slot(coll, oid)?;
            self.share_chunks(slot, &source, &mut clone)?;
        } else if source.chunked {
            for (k, row) in self.chunk_rows(source.id)? {
                let chunk: Chunk = decode_row(Table::Chunk, row.clone())?;
                self.share(&chunk)?;
                self.counts += Counts::chunk(&chunk);
                self.changes.overlay.set(Table::Chunk, &key::numbered(clone.id, &k[8..]), Some(&row));
            }
        }
        if source.omap_id != 0 {
            clone.omap_id = self.new_id();
            self.copy_omap(source.omap_id, clone.omap_id)?;
        }
        let slack = self.slack(&clone)?;
        self.count(dest, slack);
        self.changes.slots.put(dest, clone.into());
        Ok(())
    }

    /// Copies all rows of an omap to another number.
    fn copy_omap(&mut self, from: u64, to: u64) -> Result<()> {
        let (first, end) = (key::numbered(from, &[]), key::numbered(from + 1, &[]));
        let mut copy = RowMap::default();
        self.state.layers.scan(Some(&self.changes.overlay), Table::Omap, &first, &end, &mut |k, value| {
            copy.set(&key::numbered(to, &k[8..]), Some(value));
            ControlFlow::Continue(())
        })?;
        self.changes.overlay.set_all(Table::Omap, copy);
        Ok(())
    }

    /// All chunk rows of an object number.
    fn chunk_rows(&mut self, id: u64) -> Result<Vec<(Vec<u8>, bytes::Bytes)>> {
        self.rows(Table::Chunk, &key::numbered(id, &[]), &key::numbered(id + 1, &[]), usize::MAX)
    }

    /// Makes a range of an object the same as a range of `source`, which may be the same object.
    ///
    /// Whole chunks at the same offset share their rows, as in a clone. That spares counting the owners of their blocks,
    /// which takes a row for each block of an object that was written at random.
    pub(super) fn clone_range(
        &mut self,
        dest: SlotId,
        (slot, source): (SlotId, &Onode),
        off: u64,
        len: u64,
        dest_off: u64,
    ) -> Result<()> {
        let end = off.saturating_add(len);
        let chunks = off.div_ceil(INLINE_SIZE)..end.min(source.size) / INLINE_SIZE;
        // Objects from older stores do not know their space, and finding it out would read all of their rows.
        let is_old = |onode: &Onode| onode.chunked && onode.held.is_none();
        let both_have_rows = source.chunked && end > INLINE_SIZE;
        let can_share = self.shared.packer.is_allowed() && !is_old(source) && !self.onode(dest).is_some_and(is_old);
        if chunks.is_empty() || !both_have_rows || slot == dest || off != dest_off || !can_share {
            return self.clone_blocks(dest, source, off, len, dest_off);
        }
        let edges = [off..chunks.start * INLINE_SIZE, chunks.end * INLINE_SIZE..end];
        self.share_some_chunks((slot, source), dest, chunks, end)?;
        let mut edges = edges.into_iter().filter(|edge| !edge.is_empty());
        edges.try_for_each(|edge| self.clone_blocks(dest, source, edge.start, edge.end - edge.start, edge.start))
    }

    /// Whole blocks are shared, and so is the last one if both objects end in the range. The rest is copied.
    fn clone_blocks(&mut self, dest: SlotId, source: &Onode, off: u64, len: u64, dest_off: u64) -> Result<()> {
        let end = off.saturating_add(len);
        // Beyond an object's end, its last block has zeros.
        let both_end = source.size <= end && self.onode(dest).is_some_and(|onode| onode.size <= dest_off + len);
        let end_block = if both_end { u64::MAX } else { end / BLOCK };
        let whole = match off % BLOCK == dest_off % BLOCK {
            true => off.div_ceil(BLOCK)..end_block.min(source.size.div_ceil(BLOCK)),
            false => 0..0,
        };
        let mut blocks = Vec::new();
        let mut parts = vec![(off, end)];
        if !whole.is_empty() {
            blocks = self.blocks(source, whole.clone())?;
            parts = vec![(off, whole.start * BLOCK), (whole.end * BLOCK, end)];
        }
        let parts = parts.into_iter().map(|(from, to)| self.data_in(source, from, to)).collect::<Result<Vec<_>>>()?;
        self.edit_data(dest, |stage, onode| {
            // Before the destination gives up its blocks, which may be the same ones.
            let shared: Vec<Chunk> = blocks.chunks(CHUNK_BLOCKS as usize).map(|part| Chunk(part.to_vec())).collect();
            shared.iter().try_for_each(|part| stage.share(part))?;
            stage.zero(onode, dest_off, len)?;
            if !blocks.is_empty() {
                stage.put_shared_blocks((dest, onode), (dest_off + (whole.start * BLOCK - off)) / BLOCK, &blocks)?;
            }
            shared.iter().flat_map(Chunk::extents).try_for_each(|extent| stage.give_up_extent(extent))?;
            for Copied { data, unreadable } in parts {
                for (at, bytes) in data {
                    stage.write(onode, dest_off + (at - off), &bytes, None)?;
                }
                let moved = |at: u64| dest_off + (at - off);
                unreadable.iter().try_for_each(|(from, to)| stage.mark_unreadable(onode, moved(*from), moved(*to)))?;
            }
            Ok(())
        })
    }

    /// Sets the blocks of an object from number `first` on. The plain ones have their new owner already.
    fn put_shared_blocks(&mut self, (slot, onode): (SlotId, &mut Onode), first: u64, blocks: &[Block]) -> Result<()> {
        for part in by_chunk(first..first + blocks.len() as u64) {
            let blocks = &blocks[(part.start - first) as usize..(part.end - first) as usize];
            if self.fill_hole(onode, part.start, blocks)? {
                continue;
            }
            let number = part.start / CHUNK_BLOCKS;
            for (i, block) in part.zip(blocks) {
                // Each chunk owns its extents once.
                if let Some(extent) = block.extent()
                    && !self.chunk_to_edit(onode, number)?.has(extent)
                {
                    self.share_extent(extent)?;
                    self.cloned_extents.push((slot, number, extent.clone()));
                }
                self.set_block(onode, i, block.clone())?;
            }
        }
        Ok(())
    }
}
