//! Applies one transaction. All its changes are collected here, and become visible together or, if one is refused, not
//! at all.
//!
//! Data is never overwritten in place: each written block gets a new location, and the old block is freed once a
//! checkpoint contains the change. So whatever a crash loses, the blocks that the checkpoint and the log refer to are
//! intact, and clones can share them.

mod attrs;
mod changes;
mod chunks;
mod damage;
mod data;
mod moves;
mod packed;
mod sharing;
mod slots;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use os::{ApplyError, Coll, OBJECT_SIZE_MAX, Transaction, TxOp};
use types::{GHObject, KnownCrcs, PoolId, op_flag};

pub use self::changes::Changes;
pub use self::damage::OldData;
use self::data::PieceIndex;
use self::slots::SlotId;
use crate::chunk_map::{PerChunk, owners_key};
use crate::defragment::Scattered;
use crate::extent::Extent;
use crate::key;
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, CHUNK_BLOCKS, Chunk, Onode, chunk_key};
use crate::overlay::Overlay;
use crate::owners::{Owners, group_key};
use crate::pack::{Packed, PackedWrites};
use crate::read::read_onode;
use crate::record::{Piece, SpilledMeta};
use crate::space::{Counts, slack};
use crate::state::{ROWS_CHECKED_MIN, Shared, State};

/// Hints that data need not stay in the page cache.
const NOT_READ_SOON: u32 = op_flag::FADVISE_DONTNEED | op_flag::FADVISE_NOCACHE;

/// Why a transaction was refused. Nothing of it is visible.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SubmitError {
    #[error("the store has failed: {0}")]
    Failed(String),
    #[error(transparent)]
    Refused(#[from] ApplyError),
    #[error("no space left: {wanted} bytes are needed, {left} are available")]
    NoSpace { wanted: u64, left: u64 },
    #[error(transparent)]
    Kv(#[from] KvError),
}

/// Copies a small value that stays in memory after its commit: a slice would keep the whole network frame alive.
fn owned(value: &Bytes) -> Bytes {
    Bytes::copy_from_slice(value)
}

type Result<T> = std::result::Result<T, SubmitError>;

/// The result of a transaction, besides its [`Changes`].
pub struct Staged {
    pub colls: Option<BTreeMap<Coll, u32>>,
    /// Data to be written to the log.
    pub logged: Vec<Piece>,
    /// Data to be written and synced before the log record.
    pub direct: Vec<Piece>,
    pub old_data: OldData,
    /// All chunks that it looked at.
    chunks: BTreeMap<(u64, u64), (Chunk, bool)>,
    /// By how much attributes have grown, not counting those that have shrunk.
    added_attr_bytes: u64,
}

impl Staged {
    /// Whether it mostly replaces rows, as the removal of a clone does with a snapset and with the owners of its blocks.
    pub fn adds_little(&self, task: Task, changes: &Overlay) -> bool {
        let adds_contents = |op: &TxOp| {
            matches!(op, TxOp::Create { .. } | TxOp::Touch { .. } | TxOp::Clone { .. } | TxOp::CloneRange { .. })
                || matches!(op, TxOp::Write { .. } | TxOp::OmapSetHeader { .. })
        };
        matches!(task, Task::Apply(txn, ..) if !txn.ops.iter().any(adds_contents))
            && self.added_attr_bytes + changes.sizes_set_in(Table::Omap).sum::<u64>() < ROWS_CHECKED_MIN
    }

    /// Puts its objects and chunks into the caches.
    pub fn fill_caches(&mut self, shared: &Shared, changes: &mut Changes) {
        changes.slots.move_to(&mut shared.lock_onodes());
        let mut chunks = shared.lock_chunks();
        std::mem::take(&mut self.chunks).into_iter().for_each(|(key, (chunk, _))| chunks.insert(key, Arc::new(chunk)));
    }

    /// Allocates blocks for encoded changes that are too large for the log. If there is no space, the transaction is
    /// undone.
    pub fn spill_meta(
        &mut self,
        shared: &Shared,
        state: &mut State,
        changes: &Overlay,
        meta: &Bytes,
    ) -> Result<SpilledMeta> {
        let blocks = (meta.len() as u64).div_ceil(BLOCK);
        // The record has 32 bits for the length.
        let spare = shared.spare_blocks_for_spill(state, changes).min(u64::from(u32::MAX) / BLOCK);
        let Some(runs) = (blocks <= spare).then(|| state.alloc.lock().alloc(blocks)).flatten() else {
            return Err(self.refuse(state, blocks * BLOCK, spare * BLOCK));
        };
        let spilled = SpilledMeta::new(runs, meta);
        self.direct.extend(spilled.pieces(meta));
        Ok(spilled)
    }

    /// Undoes a transaction for which there is no space: frees the blocks that it has taken.
    pub fn refuse(&self, state: &State, wanted: u64, left: u64) -> SubmitError {
        for piece in self.logged.iter().chain(&self.direct) {
            state.alloc.lock().free((piece.phys, piece.blocks));
        }
        SubmitError::NoSpace { wanted, left }
    }
}

pub struct Stage<'a> {
    shared: &'a Shared,
    state: &'a mut State,
    /// The object that was last found to belong to its collection. Most operations are on the same one as that before.
    last: Option<(Coll, &'a GHObject, SlotId)>,
    chunks: BTreeMap<(u64, u64), (Chunk, bool)>,
    /// By group, and whether it has changed since its row was written.
    owners: BTreeMap<u32, (Owners, bool)>,
    /// By number of the chunk rows, and whether it has changed since its row was written.
    chunk_owners: BTreeMap<u64, (PerChunk, bool)>,
    changes: &'a mut Changes,
    colls: Option<BTreeMap<Coll, u32>>,
    logged: Vec<Piece>,
    logged_bytes: usize,
    direct: Vec<Piece>,
    pieces: PieceIndex,
    /// Changes of the current object that are not yet added to the space of its pool.
    counts: Counts,
    /// Compressed extents of the current object of which some blocks were replaced, and their chunks.
    torn: Vec<(u64, Arc<Extent>)>,
    /// Compressed extents that objects got with cloned ranges, and their chunks.
    cloned_extents: Vec<(SlotId, u64, Arc<Extent>)>,
    /// The extent that was decompressed last, with its data unless it is damaged: a disk may need seconds to refuse a read.
    unpacked: Option<(Arc<Extent>, Option<Vec<u8>>)>,
    /// The current operation writes an object of the OSD itself, which is in no pool.
    is_for_osd: bool,
    /// The current operation writes a few whole blocks that need not stay in the page cache.
    is_small_uncached: bool,
    known: &'a KnownCrcs,
    effort: Effort,
    /// See [`Staged::added_attr_bytes`].
    added_attr_bytes: u64,
    old_data: OldData,
}

/// Whether a transaction may take space for work that can be left undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    Full,
    /// It did not fit otherwise.
    Least,
}

/// What a transaction does.
#[derive(Debug, Clone, Copy)]
pub enum Task<'a> {
    /// Operations, what of their data is compressed, and what is summed already.
    Apply(&'a Transaction, &'a PackedWrites, &'a KnownCrcs, Effort),
    Defragment(&'a Scattered),
}

impl<'a> Stage<'a> {
    /// Does all of `task`. `changes` must be empty. On an error the state is unchanged.
    pub fn run(shared: &'a Shared, state: &'a mut State, changes: &'a mut Changes, task: Task<'a>) -> Result<Staged> {
        let mut stage = Self {
            shared,
            state,
            last: None,
            chunks: BTreeMap::new(),
            owners: BTreeMap::new(),
            chunk_owners: BTreeMap::new(),
            changes,
            colls: None,
            logged: Vec::new(),
            logged_bytes: 0,
            direct: Vec::new(),
            pieces: PieceIndex::default(),
            counts: Counts::default(),
            torn: Vec::new(),
            cloned_extents: Vec::new(),
            unpacked: None,
            is_for_osd: false,
            is_small_uncached: false,
            known: &KnownCrcs::NONE,
            effort: Effort::Least,
            added_attr_bytes: 0,
            old_data: OldData::Intact,
        };
        let done = match task {
            Task::Apply(txn, packed, known, effort) => {
                (stage.known, stage.effort) = (known, effort);
                stage.apply_all(&txn.ops, packed).and_then(|()| stage.unpack_cloned_parts())
            }
            Task::Defragment(scattered) => stage.move_blocks(scattered),
        };
        if let Err(e) = done.and_then(|()| stage.write_rows()) {
            for &run in &stage.changes.overlay.taken {
                stage.state.alloc.lock().free(run);
            }
            return Err(e);
        }
        let Self { colls, logged, direct, chunks, added_attr_bytes, old_data, .. } = stage;
        Ok(Staged { colls, logged, direct, old_data, chunks, added_attr_bytes })
    }

    fn apply_all(&mut self, ops: &'a [TxOp], packed: &PackedWrites) -> Result<()> {
        let removes_more_attrs = |a: &TxOp, b: &TxOp| match (a, b) {
            (TxOp::RmAttr { coll, oid, .. }, TxOp::RmAttr { coll: c, oid: o, .. }) => (coll, oid) == (c, o),
            _ => false,
        };
        let mut at = 0;
        for group in ops.chunk_by(removes_more_attrs) {
            match group {
                [TxOp::RmAttr { coll, oid, .. }, _, ..] => self.edit_if_exists(*coll, oid, |stage, onode| {
                    stage.remove_attrs(onode, group);
                    Ok(())
                })?,
                _ => self.apply(&group[0], packed.get(&at))?,
            }
            at += group.len();
        }
        Ok(())
    }

    fn apply(&mut self, op: &'a TxOp, packed: Option<&Packed>) -> Result<()> {
        self.is_for_osd = matches!(op, TxOp::Write { coll: Coll::Meta, oid, .. } if oid.hobj.pool < 0);
        // Whoever writes a part of a block will probably do so again, and then the rest of it is read.
        self.is_small_uncached = matches!(op, TxOp::Write { off, data, fadvise, .. } if data.len() < self.shared.options.large_write
            && [*off, data.len() as u64].iter().all(|n| n.is_multiple_of(BLOCK))
            && (fadvise & NOT_READ_SOON != 0 || !self.shared.cache_credit.take(data.len() as u64)));
        match op {
            TxOp::MkColl { coll, bits } => {
                if self.colls().contains_key(coll) {
                    return Err(ApplyError::CollectionExists(*coll).into());
                }
                self.set_coll(*coll, Some(*bits));
            }
            TxOp::RmColl { coll } => {
                self.check_coll(*coll)?;
                let (first, end) = key::bounds(*coll, self.bits(*coll)?);
                if self.has_objects(&first, &end)? {
                    return Err(ApplyError::NotEmpty(*coll).into());
                }
                self.set_coll(*coll, None);
            }
            TxOp::SplitColl { coll, bits, rem, dest } => {
                self.check_coll(*coll)?;
                self.check_coll(*dest)?;
                if !dest.ends_in(*bits, *rem) || !coll.is_sibling(*dest, 0) {
                    return Err(ApplyError::Unrelated(*coll, *dest).into());
                }
                self.set_coll(*coll, Some(*bits));
                self.set_coll(*dest, Some(*bits));
            }
            TxOp::MergeColl { coll, dest, bits } => {
                self.check_coll(*dest)?;
                self.check_coll(*coll)?;
                if coll == dest || !coll.is_sibling(*dest, *bits) {
                    return Err(ApplyError::Unrelated(*coll, *dest).into());
                }
                self.set_coll(*coll, None);
                self.set_coll(*dest, Some(*bits));
            }
            TxOp::Create { coll, oid } | TxOp::Touch { coll, oid } => {
                self.ensure_object(*coll, oid, Some(0))?;
            }
            TxOp::SetAllocHint { coll, oid, flags, .. } => {
                let slot = self.ensure_object(*coll, oid, Some(0))?;
                let hints = if self.shared.packer.is_allowed() { *flags } else { 0 };
                if self.onode(slot).is_some_and(|onode| onode.hints != hints) {
                    self.edit(slot, |_, onode| {
                        onode.hints = hints;
                        Ok(())
                    })?;
                }
            }
            TxOp::Write { coll, oid, off, data, fadvise } => {
                let slot = self.ensure_object(*coll, oid, off.checked_add(data.len() as u64))?;
                let first = self.direct.len();
                self.edit_data(slot, |stage, onode| stage.write(onode, *off, data, packed))?;
                let cached = fadvise & NOT_READ_SOON == 0 && first < self.direct.len() && self.shared.choose_cached();
                self.direct[first..].iter_mut().for_each(|piece| piece.cached = cached);
            }
            TxOp::Zero { coll, oid, off, len } => {
                let slot = self.ensure_object(*coll, oid, off.checked_add(*len))?;
                self.edit_data(slot, |stage, onode| stage.zero(onode, *off, *len))?;
            }
            TxOp::Truncate { coll, oid, size } => {
                let slot = self.ensure_object(*coll, oid, Some(*size))?;
                self.edit_data(slot, |stage, onode| stage.truncate(onode, *size))?;
            }
            TxOp::Remove { coll, oid } => {
                if let Some(slot) = self.existing(*coll, oid)? {
                    self.remove(slot)?;
                }
            }
            TxOp::SetAttrs { coll, oid, attrs } => {
                let slot = self.ensure_object(*coll, oid, Some(0))?;
                self.edit(slot, |stage, onode| {
                    stage.set_attrs(onode, attrs);
                    Ok(())
                })?;
            }
            TxOp::SpliceAttr { coll, oid, name, splices } => self.edit_if_exists(*coll, oid, |stage, onode| {
                if !stage.splice_attr(onode, name, splices) {
                    tracing::error!("{coll} {oid}: attribute {name} differs from the primary's; repair the PG");
                }
                Ok(())
            })?,
            TxOp::RmAttr { coll, oid, name } => self.edit_if_exists(*coll, oid, |stage, onode| {
                stage.remove_attr(onode, name);
                Ok(())
            })?,
            TxOp::RmAttrs { coll, oid } => self.edit_if_exists(*coll, oid, |stage, onode| {
                stage.clear_attrs(onode);
                Ok(())
            })?,
            TxOp::Clone { coll, oid, dest } => self.clone_object(*coll, oid, dest)?,
            TxOp::CloneRange { coll, oid, dest, off, len, dest_off } => {
                self.source(*coll, oid)?;
                let dest = self.ensure_object(*coll, dest, dest_off.checked_add(*len))?;
                let (slot, source) = (self.slot(*coll, oid)?, self.source(*coll, oid)?);
                self.clone_range(dest, (slot, &source), *off, *len, *dest_off)?;
            }
            TxOp::OmapClear { coll, oid } => self.edit_if_exists(*coll, oid, |stage, onode| {
                stage.clear_omap(onode);
                Ok(())
            })?,
            TxOp::OmapSet { coll, oid, keys } => {
                let id = self.ensure_omap(*coll, oid)?;
                keys.iter().for_each(|(k, v)| self.changes.set_omap(id, k.as_bytes(), Some(v)));
            }
            TxOp::OmapRm { coll, oid, keys } => {
                if let Some(id) = self.existing_omap(*coll, oid)? {
                    keys.iter().for_each(|k| self.changes.set_omap(id, k.as_bytes(), None));
                }
            }
            TxOp::OmapRmRange { coll, oid, first, last } => {
                if let Some(id) = self.existing_omap(*coll, oid)? {
                    self.remove_omap_range(&key::numbered(id, first.as_bytes()), &key::numbered(id, last.as_bytes()))?;
                }
            }
            TxOp::OmapSetHeader { coll, oid, header } => {
                let slot = self.ensure_object(*coll, oid, Some(0))?;
                self.edit(slot, |_, onode| {
                    onode.omap_header = owned(header);
                    Ok(())
                })?;
            }
            TxOp::MoveRename { coll, oid, dest_coll, dest } => {
                self.bits(*dest_coll)?;
                if let Some(from) = self.existing(*coll, oid)? {
                    self.check_belongs(*dest_coll, dest)?;
                    let to = self.slot(*dest_coll, dest)?;
                    self.rename(from, to)?;
                }
            }
        }
        Ok(())
    }

    // Collections.

    fn colls(&self) -> &BTreeMap<Coll, u32> {
        self.colls.as_ref().unwrap_or(&self.state.colls)
    }

    fn bits(&self, coll: Coll) -> Result<u32> {
        self.colls().get(&coll).copied().ok_or(ApplyError::NoCollection(coll).into())
    }

    fn check_coll(&self, coll: Coll) -> Result<()> {
        self.bits(coll).map(drop)
    }

    /// Whether the object belongs to the collection.
    fn holds(&self, coll: Coll, oid: &GHObject) -> Result<bool> {
        Ok(coll.holds(self.bits(coll)?, oid))
    }

    /// Refuses objects that do not belong to the collection.
    fn check_belongs(&self, coll: Coll, oid: &GHObject) -> Result<()> {
        let holds = self.holds(coll, oid)?;
        holds.then_some(()).ok_or_else(|| ApplyError::Misplaced(coll, oid.clone().into()).into())
    }

    fn set_coll(&mut self, coll: Coll, bits: Option<u32>) {
        self.last = None;
        let colls = self.colls.get_or_insert_with(|| self.state.colls.clone());
        match bits {
            Some(bits) => drop(colls.insert(coll, bits)),
            None => drop(colls.remove(&coll)),
        }
        self.changes.put(Table::Coll, &key::coll(coll), bits.as_ref());
    }

    /// Rows with the changes of this transaction.
    fn rows(&mut self, table: Table, from: &[u8], to: &[u8], max: usize) -> Result<Vec<(Vec<u8>, Bytes)>> {
        self.write_rows()?;
        let mut out = Vec::new();
        self.state.layers.scan(Some(&self.changes.overlay), table, from, to, &mut |k, v| {
            out.push((k.to_vec(), v.clone()));
            if out.len() >= max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(out)
    }

    /// The rows below this transaction are scanned apart from its own, so that the next scan can skip them.
    fn remove_omap_range(&mut self, from: &[u8], to: &[u8]) -> Result<()> {
        let overlay = &mut self.changes.overlay;
        let own = overlay.range(Table::Omap, from, to).filter(|(_, value)| value.is_some());
        let own: Vec<Vec<u8>> = own.map(|(key, _)| key.to_vec()).collect();
        own.iter().for_each(|key| overlay.set(Table::Omap, key, None));
        self.state.layers.scan(None, Table::Omap, from, to, &mut |key, _| {
            overlay.set(Table::Omap, key, None);
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    // Objects.

    /// Whether there are objects in a range.
    fn has_objects(&mut self, first: &[u8], end: &[u8]) -> Result<bool> {
        let known = self.state.layers.scanned().keys(Table::Object, first, end);
        let Some(known) = known else { return Ok(!self.rows(Table::Object, first, end, 1)?.is_empty()) };
        self.write_rows()?;
        let stays = |key: &Vec<u8>| self.changes.overlay.get(Table::Object, key).is_none_or(|row| row.is_some());
        let is_inside = |key: &[u8]| first <= key && key < end;
        let is_new = self.changes.overlay.rows(Table::Object).any(|(key, row)| row.is_some() && is_inside(key));
        Ok(is_new || known.iter().any(stays))
    }

    /// The slot of an object, whether it exists or not.
    fn slot(&mut self, coll: Coll, oid: &GHObject) -> Result<SlotId> {
        let key = key::object(coll, oid);
        if let Some(slot) = self.changes.slots.find(&key) {
            return Ok(slot);
        }
        let cached = self.shared.lock_onodes().take(key.as_slice());
        let onode = cached.map_or_else(|| read_onode(self.state, &key, Wait::Yes), Ok)?;
        Ok(self.changes.slots.add(key, onode))
    }

    /// The same; `None` if the object does not belong to the collection.
    fn slot_in(&mut self, coll: Coll, oid: &'a GHObject) -> Result<Option<SlotId>> {
        if let Some((last_coll, last_oid, slot)) = self.last
            && last_coll == coll
            && last_oid == oid
        {
            return Ok(Some(slot));
        }
        if !self.holds(coll, oid)? {
            return Ok(None);
        }
        let slot = self.slot(coll, oid)?;
        self.last = Some((coll, oid, slot));
        Ok(Some(slot))
    }

    /// The slot of an object that exists in the collection.
    fn existing(&mut self, coll: Coll, oid: &'a GHObject) -> Result<Option<SlotId>> {
        Ok(self.slot_in(coll, oid)?.filter(|slot| self.onode(*slot).is_some()))
    }

    fn onode(&self, slot: SlotId) -> Option<&Onode> {
        self.changes.slots.onode(slot)
    }

    fn pool(&self, slot: SlotId) -> Option<PoolId> {
        key::pool(self.changes.slots.key(slot))
    }

    fn new_id(&mut self) -> u64 {
        self.state.next_id += 1;
        self.state.next_id - 1
    }

    /// Creates the object if it does not exist, and returns its slot. Refuses it if it would extend beyond the maximum
    /// size.
    fn ensure_object(&mut self, coll: Coll, oid: &'a GHObject, end: Option<u64>) -> Result<SlotId> {
        if end.is_none_or(|end| end > OBJECT_SIZE_MAX) {
            return Err(ApplyError::TooLarge(coll, oid.clone().into()).into());
        }
        let slot = self.slot_in(coll, oid)?.ok_or_else(|| ApplyError::Misplaced(coll, oid.clone().into()))?;
        if self.onode(slot).is_none() {
            let id = self.new_id();
            self.changes.slots.put(slot, Arc::new(Onode { id, ..Onode::default() }));
        }
        Ok(slot)
    }

    /// Changes an existing object.
    fn edit(&mut self, slot: SlotId, change: impl FnOnce(&mut Self, &mut Onode) -> Result<()>) -> Result<()> {
        let mut onode = self.changes.slots.take(slot).expect("the caller made it or looked");
        let changed = change(self, Arc::make_mut(&mut onode));
        self.changes.slots.put(slot, onode);
        changed
    }

    /// Changes the data of an existing object, and accounts for the space.
    fn edit_data(&mut self, slot: SlotId, change: impl FnOnce(&mut Self, &mut Onode) -> Result<()>) -> Result<()> {
        self.edit(slot, |stage, onode| {
            let before = stage.slack(onode)?;
            change(stage, onode)?;
            stage.unpack_rests(onode)?;
            onode.held = onode.held.map(|held| held + stage.counts.own());
            let slack = stage.slack(onode)? - before;
            stage.count(slot, slack);
            Ok(())
        })
    }

    fn slack(&mut self, onode: &Onode) -> Result<i64> {
        slack(onode.size, |i| self.block(onode, i))
    }

    /// Accounts for a change of one object's data.
    fn count(&mut self, slot: SlotId, slack: i64) {
        let pool = self.pool(slot);
        self.changes.overlay.space.add(pool, Counts { slack, ..std::mem::take(&mut self.counts) });
    }

    fn edit_if_exists(
        &mut self,
        coll: Coll,
        oid: &'a GHObject,
        change: impl FnOnce(&mut Self, &mut Onode) -> Result<()>,
    ) -> Result<()> {
        self.existing(coll, oid)?.map_or(Ok(()), |slot| self.edit(slot, change))
    }

    fn source(&mut self, coll: Coll, oid: &GHObject) -> Result<Arc<Onode>> {
        let slot = self.holds(coll, oid)?.then(|| self.slot(coll, oid)).transpose()?;
        let found = slot.and_then(|slot| self.changes.slots.shared(slot));
        found.ok_or_else(|| ApplyError::NoObject(coll, oid.clone().into()).into())
    }

    fn remove(&mut self, slot: SlotId) -> Result<()> {
        let Some(mut onode) = self.changes.slots.take(slot).map(Arc::unwrap_or_clone) else { return Ok(()) };
        let slack = self.slack(&onode)?;
        self.drop_blocks_from(&mut onode, 0)?;
        self.torn.clear();
        self.cloned_extents.retain(|(owner, ..)| *owner != slot);
        self.count(slot, -slack);
        self.clear_omap(&mut onode);
        self.clear_attrs(&mut onode);
        if onode.chunked {
            let own = self.chunks.extract_if(.., |(id, _), _| *id == onode.id);
            self.changes.overlay.drop_chunks(onode.id, own.filter(|(_, (_, is_changed))| *is_changed).count());
        }
        Ok(())
    }

    /// Renames an existing object.
    fn rename(&mut self, from: SlotId, to: SlotId) -> Result<()> {
        if from == to {
            return Ok(());
        }
        self.remove(to)?;
        let onode = self.changes.slots.take(from).expect("the caller looked");
        if self.pool(from) != self.pool(to) {
            self.move_space(&onode, self.pool(from), self.pool(to))?;
        }
        self.changes.slots.put(to, onode);
        self.cloned_extents.iter_mut().filter(|(owner, ..)| *owner == from).for_each(|(owner, ..)| *owner = to);
        Ok(())
    }

    /// Moves the space of a renamed object to its new pool.
    fn move_space(&mut self, onode: &Onode, from: Option<PoolId>, to: Option<PoolId>) -> Result<()> {
        let mut counts = Counts { slack: self.slack(onode)?, ..Counts::chunk(&onode.inline) };
        if onode.chunked {
            for number in 0..onode.size.div_ceil(CHUNK_BLOCKS * BLOCK) {
                counts += Counts::chunk(&self.chunk_of(onode, number)?.0);
            }
        }
        self.changes.overlay.space.add(from, -counts);
        self.changes.overlay.space.add(to, counts);
        Ok(())
    }

    // Omap.

    /// The omap number of an object that the transaction has not looked at, if the cache has it. Nearly every transaction
    /// changes the omap of its PG and not the onode, which can stay in the cache.
    fn cached_omap(&self, coll: Coll, oid: &GHObject) -> Result<Option<u64>> {
        if !self.holds(coll, oid)? {
            return Ok(None);
        }
        let key = key::object(coll, oid);
        let onode = self.shared.lock_onodes().get(key.as_slice()).flatten();
        Ok(onode.map(|o| o.omap_id).filter(|id| *id != 0))
    }

    /// Creates the object and its omap if they do not exist, and returns the omap's number.
    fn ensure_omap(&mut self, coll: Coll, oid: &'a GHObject) -> Result<u64> {
        if let Some(id) = self.cached_omap(coll, oid)? {
            return Ok(id);
        }
        let slot = self.ensure_object(coll, oid, Some(0))?;
        let id = self.onode(slot).expect("the caller made it").omap_id;
        if id != 0 {
            return Ok(id);
        }
        let id = self.new_id();
        self.edit(slot, |_, onode| {
            onode.omap_id = id;
            Ok(())
        })?;
        Ok(id)
    }

    fn existing_omap(&mut self, coll: Coll, oid: &'a GHObject) -> Result<Option<u64>> {
        if let Some(id) = self.cached_omap(coll, oid)? {
            return Ok(Some(id));
        }
        let onode = self.slot_in(coll, oid)?.and_then(|slot| self.onode(slot));
        Ok(onode.map(|o| o.omap_id).filter(|id| *id != 0))
    }

    fn clear_omap(&mut self, onode: &mut Onode) {
        if onode.omap_id != 0 {
            self.changes.overlay.drop_numbered(Table::Omap, onode.omap_id);
            onode.omap_id = 0;
        }
        onode.omap_header.clear();
    }

    /// Encodes changed onodes and chunks into rows.
    fn write_rows(&mut self) -> Result<()> {
        self.add_bases();
        self.changes.put_onodes();
        for ((id, number), (chunk, dirty)) in &mut self.chunks {
            if std::mem::take(dirty) {
                self.changes.put(Table::Chunk, &chunk_key(*id, *number), Some(&*chunk).filter(|c| !c.0.is_empty()));
            }
        }
        for (id, (owners, dirty)) in &mut self.chunk_owners {
            if std::mem::take(dirty) {
                self.changes.put(Table::ChunkOwners, &owners_key(*id), Some(&*owners).filter(|o| !o.is_empty()));
            }
        }
        for (group, (owners, dirty)) in &mut self.owners {
            if std::mem::take(dirty) {
                self.changes.put(Table::Shared, &group_key(*group), Some(&*owners).filter(|o| !o.is_empty()));
            }
        }
        Ok(())
    }
}
