//! Finds the rows of object or omap numbers that are dropped.

use std::collections::{BTreeSet, btree_set};
use std::iter::Peekable;
use std::sync::Arc;

use super::cache::BlockCache;
use super::cells::CELL;
use super::merge::Merge;
use super::segment::{Reading, tree_key};
use super::storage::Storage;
use super::version::Version;
use crate::kv::{KvError, Table, Wait};

/// What a row that marks a key as removed takes besides the key, at most.
const ROW_OVERHEAD: usize = 8;

/// The keys of these rows, in order.
pub struct Dropped<'a> {
    storage: &'a Storage,
    cache: &'a BlockCache,
    before: Arc<Version>,
    table: Table,
    /// The present number, and those that follow.
    ids: Peekable<btree_set::IntoIter<u64>>,
    /// The rows of the present number, and where they end.
    rows: Option<(Merge<'a>, Vec<u8>)>,
    /// How much space is left to mark them as removed.
    room: usize,
    /// How much of it is certain to take keys that may be too large for gaps.
    room_for_large: usize,
}

impl<'a> Dropped<'a> {
    pub fn new(
        storage: &'a Storage,
        cache: &'a BlockCache,
        before: Arc<Version>,
        table: Table,
        ids: impl IntoIterator<Item = u64>,
    ) -> Self {
        let ids = BTreeSet::from_iter(ids).into_iter().peekable();
        Self { storage, cache, before, table, ids, rows: None, room: usize::MAX, room_for_large: usize::MAX }
    }

    /// Ends early if it would take more bytes than these to mark the remaining keys as removed. That is only possible for
    /// omaps.
    pub fn limit_to(&mut self, bytes: usize) {
        if self.table == Table::Omap {
            self.room = self.room.min(bytes);
        }
    }

    /// The same for keys that are larger than a cell.
    pub fn limit_large_to(&mut self, bytes: usize) {
        self.room_for_large = bytes;
    }

    /// Must not be called again after it has returned `None`.
    pub fn next(&mut self) -> Result<Option<Vec<u8>>, KvError> {
        while let Some(&id) = self.ids.peek() {
            let (rows, end) = match &mut self.rows {
                Some(present) => present,
                none => {
                    let [from, end] = [id, id + 1].map(|id| tree_key(self.table, &id.to_be_bytes()));
                    let reading = Reading::Blocks(self.cache, Wait::Yes);
                    none.insert((Merge::range(self.storage, reading, self.before.clone(), &from, &end)?, end))
                }
            };
            while rows.next()? && rows.key() < end.as_slice() {
                if rows.value().is_some() {
                    let bytes = rows.key().len() + os::index_bytes(rows.key().len()) + ROW_OVERHEAD;
                    let large = if rows.key().len() > CELL as usize { bytes } else { 0 };
                    if bytes > self.room || large > self.room_for_large {
                        return Ok(None);
                    }
                    self.room -= bytes;
                    self.room_for_large -= large;
                    return Ok(Some(rows.key().to_vec()));
                }
            }
            self.rows = None;
            self.ids.next();
        }
        Ok(None)
    }

    /// The numbers that may have further rows.
    pub fn left_out(self) -> impl Iterator<Item = u64> {
        self.ids
    }
}
