//! Row changes that are not in the base yet, and the merged view of all layers.
//!
//! From newest to oldest: the changes of the running transaction, the active overlay, the frozen ones, the base.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use crate::alloc::{Phys, Run};
use crate::key;
use crate::key_filter::KeyFilter;
use crate::kv::{KvBase, KvError, Table, Wait};
use crate::row_map::{Row, RowMap};
use crate::scanned::{KnownRange, Scanned};
use crate::space::Space;

/// The most that a checkpoint writes to mark a chunk row as removed. Neighbours have nearly the same key.
const DROPPED_CHUNK_BYTES: u64 = 12;

/// Rows that were set (`Some`) or removed (`None`), and dropped objects and omaps.
#[derive(Debug, Default)]
pub struct Overlay {
    rows: [RowMap; Table::ALL.len()],
    /// All rows of these chunk or omap numbers are removed, including those in `rows`. Look-ups need not check this: numbers
    /// are never reused, and nothing refers to a dropped one.
    drops: BTreeSet<(Table, u64)>,
    /// How many chunk rows are removed that way.
    dropped_chunks: u64,
    /// Blocks that were taken, …
    pub taken: Vec<Run>,
    /// … and those that become free when this is checkpointed.
    pub freed: Vec<Run>,
    /// How the space of each pool changes.
    pub space: Space,
    /// The last transaction in it.
    pub last_txn: u64,
    pub next_id: u64,
}

impl Overlay {
    pub fn is_empty(&self) -> bool {
        self.rows.iter().all(RowMap::is_empty) && self.drops.is_empty() && self.freed.is_empty()
    }

    /// Approximate memory use.
    pub fn mem_bytes(&self) -> usize {
        let rows: usize = self.rows.iter().map(RowMap::mem_bytes).sum();
        rows + self.drops.len() * size_of::<(Table, u64)>() + (self.taken.len() + self.freed.len()) * size_of::<Run>()
    }

    /// The most that its checkpoint writes.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.mem_bytes() as u64 + self.index_bytes() + self.dropped_chunks * DROPPED_CHUNK_BYTES
    }

    /// The part of that for long keys in indexes.
    pub fn index_bytes(&self) -> u64 {
        self.rows.iter().map(|rows| rows.index_bytes() as u64).sum()
    }

    /// The space for the rows that it sets, without those that it removes.
    pub fn bytes_set(&self) -> u64 {
        self.sizes_set().sum()
    }

    /// That for each of them.
    pub fn sizes_set(&self) -> impl Iterator<Item = u64> {
        Table::ALL.into_iter().flat_map(|table| self.sizes_set_in(table))
    }

    pub fn sizes_set_in(&self, table: Table) -> impl Iterator<Item = u64> {
        self.rows(table).filter_map(|(key, value)| Some((key.len() + os::index_bytes(key.len()) + value?.len()) as u64))
    }

    /// Removes all changes, but keeps enough memory for those of a small transaction.
    pub fn clear(&mut self) {
        self.rows.iter_mut().for_each(RowMap::clear);
        for runs in [&mut self.taken, &mut self.freed] {
            runs.clear();
            runs.shrink_to(64);
        }
        (self.drops, self.dropped_chunks, self.space) = Default::default();
    }

    pub fn set(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        self.rows[table as usize].set(key, value);
    }

    /// Removes all rows of a chunk or omap number.
    pub fn drop_numbered(&mut self, table: Table, id: u64) {
        self.drops.insert((table, id));
    }

    /// The same for the chunks of an object. Unlike those of an omap, its rows must all be removed by the next checkpoint.
    pub fn drop_chunks(&mut self, id: u64, rows: usize) {
        self.drop_numbered(Table::Chunk, id);
        self.dropped_chunks += rows as u64;
    }

    /// Records that a block is no longer used.
    pub fn free_block(&mut self, phys: Phys) {
        match self.freed.last_mut() {
            Some((start, n)) if *start + *n == phys => *n += 1,
            _ => self.freed.push((phys, 1)),
        }
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Option<Option<Bytes>> {
        self.rows[table as usize].get(key).map(|value| value.map(Bytes::copy_from_slice))
    }

    fn is_dropped(&self, table: Table, key: &[u8]) -> bool {
        !self.drops.is_empty() && key::parse_numbered(key).is_some_and(|(id, _)| self.drops.contains(&(table, id)))
    }

    /// The rows of a table, in no particular order.
    pub fn rows(&self, table: Table) -> impl Iterator<Item = Row<'_>> {
        self.rows[table as usize].unsorted().filter(move |(key, _)| !self.is_dropped(table, key))
    }

    /// The same, sorted.
    pub fn sorted_rows(&self, table: Table) -> impl Iterator<Item = Row<'_>> {
        self.rows[table as usize].sorted_from(&[]).filter(move |(key, _)| !self.is_dropped(table, key))
    }

    /// The rows in `from..to`, sorted.
    pub fn range<'a>(&'a self, table: Table, from: &[u8], to: &'a [u8]) -> impl Iterator<Item = Row<'a>> + use<'a> {
        let rows = self.rows[table as usize].sorted_from(from).take_while(move |(key, _)| *key < to);
        rows.filter(move |(key, _)| !self.is_dropped(table, key))
    }

    pub fn drops(&self, table: Table) -> impl Iterator<Item = u64> {
        self.drops.iter().filter(move |(t, _)| *t == table).map(|(_, id)| *id)
    }

    /// Sets or removes all these rows.
    pub fn set_all(&mut self, table: Table, mut rows: RowMap) {
        self.rows[table as usize].absorb(&mut rows);
    }

    /// Adds the changes of a later transaction, which must be cleared before they are used again.
    fn merge(&mut self, later: &mut Self) {
        self.drops.extend(&later.drops);
        self.dropped_chunks += later.dropped_chunks;
        self.rows.iter_mut().zip(&mut later.rows).for_each(|(rows, later)| rows.absorb(later));
        self.taken.extend(&later.taken);
        self.freed.extend(&later.freed);
        self.space.merge(&later.space);
    }
}

/// Called with the key and value of each row.
pub type EachRow<'a, E> = dyn FnMut(&[u8], &Bytes) -> Result<(), E> + 'a;

/// All layers below the running transaction.
#[derive(Debug)]
pub struct Layers {
    pub active: Overlay,
    /// Oldest first.
    pub frozen: VecDeque<Arc<Overlay>>,
    pub base: Arc<dyn KvBase>,
    /// Objects that may exist in the base or a layer; `None` if unknown.
    pub present: Option<KeyFilter>,
    /// The base has no chunk or omap with this number or a higher one.
    pub base_ids: u64,
    scanned: Mutex<Scanned>,
}

impl Layers {
    pub fn over(base: Arc<dyn KvBase>) -> Self {
        let (active, frozen) = (Overlay::default(), VecDeque::new());
        Self { active, frozen, base, present: None, base_ids: u64::MAX, scanned: Mutex::default() }
    }

    /// Adds the changes of a transaction, which must be cleared before they are used again.
    pub fn merge(&mut self, changes: &mut Overlay) {
        if let Some(present) = &mut self.present {
            changes.rows(Table::Object).filter(|(_, row)| row.is_some()).for_each(|(key, _)| present.insert(key));
        }
        let scanned = self.scanned.get_mut().unwrap_or_else(|p| p.into_inner());
        if !scanned.is_empty() {
            for table in [Table::Object, Table::Omap] {
                changes.rows(table).for_each(|(key, row)| scanned.change(table, key, row.is_some()));
            }
        }
        self.active.merge(changes);
    }

    /// The most that the checkpoints of all overlays write.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.overlays().map(Overlay::checkpoint_bytes).sum()
    }

    /// Oldest first.
    pub fn overlays(&self) -> impl Iterator<Item = &Overlay> {
        self.frozen.iter().map(|overlay| &**overlay).chain([&self.active])
    }

    pub fn scanned(&self) -> MutexGuard<'_, Scanned> {
        self.scanned.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Whether the filter rules the object out.
    fn is_absent(&self, table: Table, key: &[u8]) -> bool {
        table == Table::Object && self.present.as_ref().is_some_and(|p| !p.may_contain(key))
    }

    /// Whether the row cannot be in the base.
    fn is_new(&self, table: Table, key: &[u8]) -> bool {
        matches!(table, Table::Chunk | Table::Omap | Table::ChunkOwners | Table::Attribute)
            && key::parse_numbered(key).is_some_and(|(id, _)| id >= self.base_ids)
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.look_up(table, key, Wait::Yes)
    }

    pub fn look_up(&self, table: Table, key: &[u8], wait: Wait) -> Result<Option<Bytes>, KvError> {
        if self.is_absent(table, key) {
            return Ok(None);
        }
        if let Some(found) = self.active.get(table, key) {
            return Ok(found);
        }
        for overlay in self.frozen.iter().rev() {
            if let Some(found) = overlay.get(table, key) {
                return Ok(found);
            }
        }
        if self.is_new(table, key) {
            return Ok(None);
        }
        self.base.get(table, key, wait)
    }

    /// Calls `each` for all rows of a table until it returns an error.
    pub fn scan_all<E: From<KvError>>(&self, table: Table, each: &mut EachRow<'_, E>) -> Result<(), E> {
        let mut result = Ok(());
        // No key begins with 16 bytes of 0xff: the first ones hold a small number.
        self.scan_rows(None, table, &[], &[0xff; 16], Wait::Yes, &mut |key, value| {
            result = each(key, value);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        result
    }

    /// Calls `each` for the rows in `from..to` in order until it breaks. `top` takes precedence over all layers.
    pub fn scan(
        &self,
        top: Option<&Overlay>,
        table: Table,
        from: &[u8],
        to: &[u8],
        each: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        match top {
            Some(_) if from >= to => Ok(()),
            Some(_) => self.scan_rows(top, table, from, to, Wait::Yes, each),
            None => self.scan_and_remember(table, from, to, Wait::Yes, each),
        }
    }

    /// As [`Self::scan`] without a transaction.
    pub fn scan_and_remember(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        wait: Wait,
        each: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        if from >= to {
            return Ok(());
        }
        let mut seen = KnownRange::new(table, from, to);
        self.scan_below(table, from, to, wait, &mut |key, value| {
            let flow = each(key, value);
            match &mut seen {
                Some(seen) if flow.is_break() => seen.end_before(key),
                Some(seen) => seen.push(key),
                None => (),
            }
            flow
        })?;
        seen.into_iter().for_each(|seen| self.scanned().add(seen));
        Ok(())
    }

    /// Jumps from row to row while they are known and far apart, such as the items that are stuck at the head of a queue.
    /// The range must not have rows of a dropped number, which look-ups would find.
    fn scan_below(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        wait: Wait,
        each: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        let next_from = |from: &[u8]| self.scanned().next_isolated(table, from).filter(|key| **key < *to);
        let mut rest = from.to_vec();
        while let Some(key) = next_from(&rest) {
            if self.look_up(table, &key, wait)?.is_some_and(|value| each(&key, &value).is_break()) {
                return Ok(());
            }
            rest = key;
            rest.push(0);
        }
        self.scan_rows(None, table, &rest, to, wait, each)
    }

    fn scan_rows(
        &self,
        top: Option<&Overlay>,
        table: Table,
        from: &[u8],
        to: &[u8],
        wait: Wait,
        each: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        // Before this, all rows were removed.
        let skipped = self.scanned().skip(table, from);
        let start = skipped.as_deref().unwrap_or(from).min(to);
        // Newest first: of equal keys, the first one found counts.
        let overlays = [&self.active].into_iter().chain(self.frozen.iter().rev().map(|o| &**o));
        let overlays = top.into_iter().map(|o| (o, from)).chain(overlays.map(|o| (o, start)));
        let mut layers: Vec<_> = overlays.map(|(o, from)| o.range(table, from, to).peekable()).collect();
        let mut base = self.base.range(table, start, to, wait)?;
        let mut base_row = base.next().transpose()?;
        loop {
            let in_overlays = layers.iter_mut().filter_map(|l| l.peek().map(|(k, _)| *k)).min();
            let in_base = base_row.as_ref().map(|(k, _)| k.as_slice());
            let from_base = match (in_overlays, in_base) {
                (None, None) => return Ok(()),
                (Some(_), None) => false,
                (None, Some(_)) => true,
                (Some(o), Some(b)) => b < o,
            };
            if from_base {
                let (key, value) = base_row.take().expect("just seen");
                base_row = base.next().transpose()?;
                if each(&key, &value).is_break() {
                    return Ok(());
                }
                continue;
            }
            let key = in_overlays.expect("just seen");
            if in_base == Some(key) {
                base_row = base.next().transpose()?;
            }
            let mut newest = None;
            for layer in &mut layers {
                if let Some((_, value)) = layer.next_if(|(k, _)| *k == key) {
                    newest.get_or_insert(value);
                }
            }
            if let Some(Some(value)) = newest
                && each(key, &Bytes::copy_from_slice(value)).is_break()
            {
                return Ok(());
            }
        }
    }
}
