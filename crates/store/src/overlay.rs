//! Row changes that are not in the base yet, and the merged view of all layers.
//!
//! From newest to oldest: the changes of the running transaction, the active overlay, the frozen ones, the base. Values
//! are shared, so freezing and reading copy nothing.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use crate::alloc::{Phys, Run};
use crate::key;
use crate::key_filter::KeyFilter;
use crate::kv::{KvBase, KvError, Table};
use crate::scanned::{KnownRange, Scanned};
use crate::space::Space;

/// A key, and how it begins. The beginning decides most comparisons: it includes an object's hash, and the version of an
/// entry in a PG's log. Unlike the key itself, it is in the tree's node, where no other cache line must be waited for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RowKey<'a> {
    start: [u64; 5],
    all: Cow<'a, [u8]>,
}

impl<'a> RowKey<'a> {
    fn new(key: impl Into<Cow<'a, [u8]>>) -> Self {
        let all = key.into();
        let mut start = [0; 40];
        let len = all.len().min(start.len());
        start[..len].copy_from_slice(&all[..len]);
        let words = start.as_chunks::<8>().0;
        Self { start: std::array::from_fn(|i| u64::from_be_bytes(words[i])), all }
    }
}

type RowTree<'a> = BTreeMap<RowKey<'a>, Option<Bytes>>;

/// Rows that were set (`Some`) or removed (`None`), and dropped objects and omaps.
#[derive(Debug, Default)]
pub struct Overlay {
    rows: [RowTree<'static>; Table::ALL.len()],
    /// All rows of these chunk or omap numbers are removed. Look-ups need not check this list: numbers are never
    /// reused, and nothing refers to a dropped one.
    drops: Vec<(Table, u64)>,
    /// Blocks that were taken, …
    pub taken: Vec<Run>,
    /// … and those that become free when this is checkpointed.
    pub freed: Vec<Run>,
    /// How the space of each pool changes.
    pub space: Space,
    /// Approximate memory use.
    pub bytes: usize,
    /// The last transaction in it.
    pub last_txn: u64,
    pub next_id: u64,
}

/// Memory per row in addition to key and value.
const ROW_OVERHEAD: usize = 96;

impl Overlay {
    pub fn is_empty(&self) -> bool {
        self.rows.iter().all(BTreeMap::is_empty) && self.drops.is_empty() && self.freed.is_empty()
    }

    pub fn set(&mut self, table: Table, key: Vec<u8>, value: Option<Bytes>) {
        self.set_row(table, RowKey::new(key), value);
    }

    fn set_row(&mut self, table: Table, key: RowKey<'static>, value: Option<Bytes>) {
        self.bytes += key.all.len() + value.as_ref().map_or(0, Bytes::len) + ROW_OVERHEAD;
        if let Some(old) = self.rows[table as usize].insert(key, value) {
            self.bytes = self.bytes.saturating_sub(old.map_or(0, |v| v.len()) + ROW_OVERHEAD);
        }
    }

    /// Removes all rows of a chunk or omap number.
    pub fn drop_numbered(&mut self, table: Table, id: u64) {
        let rows = &mut self.rows[table as usize];
        let [from, to] = [id, id + 1].map(|id| RowKey::new(key::numbered(id, &[])));
        let gone: Vec<_> = rows.range(from..to).map(|(k, _)| k.clone()).collect();
        for key in gone {
            let old = rows.remove(&key).flatten();
            self.bytes = self.bytes.saturating_sub(key.all.len() + old.map_or(0, |v| v.len()) + ROW_OVERHEAD);
        }
        self.bytes += 16;
        self.drops.push((table, id));
    }

    /// Records that a block is no longer used.
    pub fn free_block(&mut self, phys: Phys) {
        match self.freed.last_mut() {
            Some((start, n)) if *start + *n == phys => *n += 1,
            _ => self.freed.push((phys, 1)),
        }
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Option<Option<Bytes>> {
        let rows: &RowTree<'_> = &self.rows[table as usize];
        rows.get(&RowKey::new(key)).cloned()
    }

    pub fn rows(&self, table: Table) -> impl Iterator<Item = (&[u8], &Option<Bytes>)> {
        self.rows[table as usize].iter().map(|(key, value)| (&*key.all, value))
    }

    /// The rows in `from..to`.
    fn range<'a>(
        &'a self,
        table: Table,
        from: &'a [u8],
        to: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a Option<Bytes>)> {
        let rows: &'a RowTree<'a> = &self.rows[table as usize];
        let bounds = (Bound::Included(RowKey::new(from)), Bound::Excluded(RowKey::new(to)));
        rows.range(bounds).map(|(key, value)| (&*key.all, value))
    }

    pub fn drops(&self, table: Table) -> impl Iterator<Item = u64> {
        self.drops.iter().filter(move |(t, _)| *t == table).map(|(_, id)| *id)
    }

    /// Adds the changes of a later transaction.
    pub fn merge(&mut self, later: Self) {
        for (table, id) in later.drops {
            self.drop_numbered(table, id);
        }
        for (table, rows) in Table::ALL.into_iter().zip(later.rows) {
            for (key, value) in rows {
                self.set_row(table, key, value);
            }
        }
        self.bytes += (later.taken.len() + later.freed.len()) * size_of::<Run>();
        self.taken.extend(later.taken);
        self.freed.extend(later.freed);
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

    /// Adds the changes of a transaction.
    pub fn merge(&mut self, changes: Overlay) {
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

    pub fn scanned(&self) -> MutexGuard<'_, Scanned> {
        self.scanned.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Whether the filter rules the object out.
    fn is_absent(&self, table: Table, key: &[u8]) -> bool {
        table == Table::Object && self.present.as_ref().is_some_and(|p| !p.may_contain(key))
    }

    /// Whether the row cannot be in the base.
    fn is_new(&self, table: Table, key: &[u8]) -> bool {
        matches!(table, Table::Chunk | Table::Omap | Table::ChunkOwners)
            && key::parse_numbered(key).is_some_and(|(id, _)| id >= self.base_ids)
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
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
        self.base.get(table, key)
    }

    /// Calls `each` for all rows of a table until it returns an error.
    pub fn scan_all<E: From<KvError>>(&self, table: Table, each: &mut EachRow<'_, E>) -> Result<(), E> {
        let mut result = Ok(());
        // No key begins with 16 bytes of 0xff: the first ones hold a small number.
        self.scan(None, table, &[], &[0xff; 16], &mut |key, value| {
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
        if from >= to {
            return Ok(());
        }
        if top.is_some() {
            return self.scan_rows(top, table, from, to, each);
        }
        let mut seen = KnownRange::new(table, from, to);
        self.scan_rows(None, table, from, to, &mut |key, value| {
            let flow = each(key, value);
            seen = seen.take().and_then(|seen| if flow.is_break() { Some(seen.until(key)) } else { seen.with(key) });
            flow
        })?;
        seen.into_iter().for_each(|seen| self.scanned().add(seen));
        Ok(())
    }

    fn scan_rows(
        &self,
        top: Option<&Overlay>,
        table: Table,
        from: &[u8],
        to: &[u8],
        each: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        // Before this, all rows were removed.
        let skipped = self.scanned().skip(table, from);
        let start = skipped.as_deref().unwrap_or(from).min(to);
        // Newest first: of equal keys, the first one found counts.
        let overlays = [&self.active].into_iter().chain(self.frozen.iter().rev().map(|o| &**o));
        let overlays = top.into_iter().map(|o| (o, from)).chain(overlays.map(|o| (o, start)));
        let mut layers: Vec<_> = overlays.map(|(o, from)| o.range(table, from, to).peekable()).collect();
        let mut base = self.base.range(table, start, to)?;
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
            let key = in_overlays.expect("just seen").to_vec();
            if in_base == Some(key.as_slice()) {
                base_row = base.next().transpose()?;
            }
            let mut newest = None;
            for layer in &mut layers {
                if let Some((_, value)) = layer.next_if(|(k, _)| **k == *key) {
                    newest.get_or_insert(value);
                }
            }
            if let Some(Some(value)) = newest
                && each(&key, value).is_break()
            {
                return Ok(());
            }
        }
    }
}
