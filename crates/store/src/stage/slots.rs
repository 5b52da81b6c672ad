//! The objects that a transaction has looked at. Each is found by its key once, and by its index from then on.

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use crate::onode::Onode;
use crate::recent::OnodeCache;

/// Memory for this many objects is kept for the next transaction.
const KEPT_MAX: usize = 16;

/// An index into [`Slots::slots`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotId(usize);

#[derive(Debug)]
struct Slot {
    key: Vec<u8>,
    onode: Option<Arc<Onode>>,
    /// It is in [`Slots::dirty`].
    is_dirty: bool,
    /// The object did not exist before the transaction.
    is_new: bool,
}

/// An object that has a slot is not in the cache, not even as absent.
#[derive(Debug, Default)]
pub struct Slots {
    slots: Vec<Slot>,
    by_key: HashTable<usize>,
    hasher: RandomState,
    /// Those that have changed since their rows were written.
    dirty: Vec<usize>,
}

impl Slots {
    pub fn find(&self, key: &[u8]) -> Option<SlotId> {
        self.by_key.find(self.hasher.hash_one(key), |i| self.slots[*i].key == key).map(|i| SlotId(*i))
    }

    /// Adds an object that has no slot yet, as it is stored.
    pub fn add(&mut self, key: Vec<u8>, onode: Option<Arc<Onode>>) -> SlotId {
        let index = self.slots.len();
        self.slots.push(Slot { key, is_new: onode.is_none(), onode, is_dirty: false });
        let hash = |i: &usize| self.hasher.hash_one(self.slots[*i].key.as_slice());
        self.by_key.insert_unique(hash(&index), index, hash);
        SlotId(index)
    }

    pub fn key(&self, id: SlotId) -> &[u8] {
        &self.slots[id.0].key
    }

    pub fn onode(&self, id: SlotId) -> Option<&Onode> {
        self.slots[id.0].onode.as_deref()
    }

    /// The onode as it is now. While that is kept, a change of it makes a copy.
    pub fn shared(&self, id: SlotId) -> Option<Arc<Onode>> {
        self.slots[id.0].onode.clone()
    }

    /// Takes the onode out. Unless it is put back, the object is removed.
    pub fn take(&mut self, id: SlotId) -> Option<Arc<Onode>> {
        let onode = self.slots[id.0].onode.take()?;
        self.mark_dirty(id);
        Some(onode)
    }

    pub fn put(&mut self, id: SlotId, onode: Arc<Onode>) {
        self.slots[id.0].onode = Some(onode);
        self.mark_dirty(id);
    }

    fn mark_dirty(&mut self, id: SlotId) {
        if !std::mem::replace(&mut self.slots[id.0].is_dirty, true) {
            self.dirty.push(id.0);
        }
    }

    /// Calls `edit` for the objects that were there before the transaction, and whose rows are yet to be written.
    pub fn edit_changed(&mut self, mut edit: impl FnMut(&mut Arc<Onode>)) {
        for i in &self.dirty {
            if let Slot { onode: Some(onode), is_new: false, .. } = &mut self.slots[*i] {
                edit(onode);
            }
        }
    }

    /// Calls `write` for the objects that have changed since the last call, in the order of their keys.
    pub fn write_dirty(&mut self, mut write: impl FnMut(&[u8], Option<&Onode>)) {
        self.dirty.sort_unstable_by_key(|i| self.slots[*i].key.as_slice());
        for i in self.dirty.drain(..) {
            let slot = &mut self.slots[i];
            slot.is_dirty = false;
            write(&slot.key, slot.onode.as_deref());
        }
    }

    /// Removes all slots, and caches the objects that are worth it. Their rows must have been written.
    pub fn move_to(&mut self, cache: &mut OnodeCache) {
        assert!(self.dirty.is_empty(), "the cache agrees with the rows");
        for Slot { key, onode, is_new, .. } in self.slots.drain(..) {
            // Many small objects are written once and not used again soon. Keeping their onodes costs more than decoding
            // the few that are, and displaces others.
            let is_new_and_small = is_new && onode.as_ref().is_some_and(|onode| !onode.chunked);
            if !is_new_and_small {
                cache.insert(key, onode);
            }
        }
        self.by_key.clear();
        if self.slots.capacity() > KEPT_MAX {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn onode(id: u64) -> Arc<Onode> {
        Arc::new(Onode { id, ..Onode::default() })
    }

    fn written(slots: &mut Slots) -> Vec<(u8, Option<u64>)> {
        let mut rows = Vec::new();
        slots.write_dirty(|key, onode| rows.push((key[0], onode.map(|onode| onode.id))));
        rows
    }

    #[test]
    fn objects_are_found_by_key_until_they_move_to_the_cache() {
        let (mut slots, mut cache) = (Slots::default(), OnodeCache::new(1 << 20));
        for count in [3, 200, 3] {
            let ids: Vec<_> = (0..count).map(|n: u8| slots.add(vec![n], Some(onode(n.into())))).collect();
            assert!((0..count).zip(ids).all(|(n, id)| slots.find(&[n]) == Some(id)));
            slots.move_to(&mut cache);
            assert!((0..count).all(|n| slots.find(&[n]).is_none() && cache.take(&[n][..]).is_some()));
        }
    }

    #[test]
    fn changed_objects_are_written_once_and_in_order() {
        let mut slots = Slots::default();
        let [changed, removed, _] = [3, 2, 1].map(|n| slots.add(vec![n], Some(onode(1))));
        let absent = slots.add(vec![0], None);
        slots.put(changed, onode(7));
        slots.put(changed, onode(8));
        assert!(slots.take(removed).is_some() && slots.take(absent).is_none());
        assert_eq!(written(&mut slots), [(2, None), (3, Some(8))]);
        slots.put(removed, onode(9));
        assert_eq!(written(&mut slots), [(2, Some(9))]);
    }
}
