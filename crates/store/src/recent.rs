//! Caches of what was used not long ago.

use std::borrow::Borrow;
use std::collections::hash_map::IntoIter;
use std::hash::Hash;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};

use crate::onode::{Chunk, Onode};

/// By key. Also records objects that do not exist, so that creating one needs no look-up.
pub type OnodeCache = Recent<Vec<u8>, Option<Arc<Onode>>>;
/// By the number of the chunk row and the chunk's own.
pub type ChunkCache = Recent<(u64, u64), Arc<Chunk>>;

/// The most that a lower limit frees at once, which takes a few milliseconds.
const FREED_AT_ONCE_MAX: usize = 16 << 20;

/// There are two generations: entries that are not used while the young one fills up are dropped.
#[derive(Debug)]
pub struct Recent<K, V> {
    /// With the size of each entry, which takes several cache misses to compute.
    young: HashMap<K, (V, usize)>,
    old: HashMap<K, (V, usize)>,
    /// The generation before that. Freeing all of it at once would hold up every read and write.
    expired: IntoIter<K, (V, usize)>,
    young_bytes: usize,
    /// Of the old and the expired entries.
    older_bytes: usize,
    max_bytes: usize,
}

/// What a key or a value takes in a cache.
pub trait MemBytes {
    fn mem_bytes(&self) -> usize;
}

impl MemBytes for Vec<u8> {
    fn mem_bytes(&self) -> usize {
        self.capacity()
    }
}

impl MemBytes for (u64, u64) {
    fn mem_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

impl MemBytes for Option<Arc<Onode>> {
    fn mem_bytes(&self) -> usize {
        const ABSENT: usize = 64;
        self.as_ref().map_or(ABSENT, |onode| onode.mem_bytes())
    }
}

impl MemBytes for Arc<Chunk> {
    fn mem_bytes(&self) -> usize {
        /// Both allocations.
        const ENTRY: usize = 80;
        ENTRY + Chunk::mem_bytes(self)
    }
}

impl<K: Hash + Eq + MemBytes, V: MemBytes + Clone> Recent<K, V> {
    pub fn new(max_bytes: usize) -> Self {
        let (young, old, expired) = (HashMap::new(), HashMap::new(), IntoIter::default());
        Self { young, old, expired, young_bytes: 0, older_bytes: 0, max_bytes }
    }

    /// Frees the oldest entries beyond the limit, up to [`FREED_AT_ONCE_MAX`]; the rest goes as the cache is used.
    pub fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
        let kept = max_bytes.max(self.bytes().saturating_sub(FREED_AT_ONCE_MAX));
        let excess = |cache: &Self| cache.bytes().saturating_sub(kept);
        self.free_expired(excess(self));
        let bytes = excess(self);
        self.older_bytes -= evict(&mut self.old, bytes);
        let bytes = excess(self);
        self.young_bytes -= evict(&mut self.young, bytes);
    }

    pub fn get<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        if let Some((found, _)) = self.young.get(key) {
            return Some(found.clone());
        }
        let (key, found) = self.take_old(key)?;
        self.insert(key, found.clone());
        Some(found)
    }

    /// Removes an entry, which is to be changed and put back.
    pub fn take<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Some((found, bytes)) = self.young.remove(key) else { return self.take_old(key).map(|(_, found)| found) };
        self.young_bytes -= bytes;
        Some(found)
    }

    pub fn insert(&mut self, key: K, value: V) {
        let bytes = key.mem_bytes() + value.mem_bytes();
        self.young_bytes += bytes;
        self.take_old(&key);
        if let Some((_, before)) = self.young.insert(key, (value, bytes)) {
            self.young_bytes -= before;
        }
        self.free_expired(2 * bytes);
        // Expired entries are left only after the limit was lowered.
        if self.young_bytes > self.max_bytes / 2 && self.expired.len() == 0 {
            let empty = HashMap::with_capacity(self.young.len());
            self.expired = std::mem::replace(&mut self.old, std::mem::replace(&mut self.young, empty)).into_iter();
            self.older_bytes += std::mem::take(&mut self.young_bytes);
        }
    }

    fn bytes(&self) -> usize {
        self.young_bytes + self.older_bytes
    }

    fn take_old<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let (key, (found, bytes)) = self.old.remove_entry(key)?;
        self.older_bytes -= bytes;
        Some((key, found))
    }

    fn free_expired(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let Some((_, (_, freed))) = self.expired.next() else {
                // Frees the table itself.
                self.expired = IntoIter::default();
                return;
            };
            self.older_bytes -= freed;
            bytes = bytes.saturating_sub(freed);
        }
    }
}

/// Removes any entries of at least this size together, or all. Returns their size.
fn evict<K, V>(entries: &mut HashMap<K, (V, usize)>, bytes: usize) -> usize {
    let (mut all, mut freed) = (entries.extract_if(|_, _| true), 0);
    while freed < bytes
        && let Some((_, (_, size))) = all.next()
    {
        freed += size;
    }
    freed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_of_absent_objects_count_against_the_limit() {
        let mut cache = OnodeCache::new(1 << 20);
        (0..20_000).for_each(|n| cache.insert(format!("{n:02000}").into_bytes(), None));
        assert!(cache.young.keys().chain(cache.old.keys()).map(Vec::len).sum::<usize>() <= 1 << 20);
    }

    #[test]
    fn a_lower_limit_frees_the_oldest_entries_of_an_idle_cache_in_steps() {
        const MIB: usize = 1 << 20;
        let block = bytes::Bytes::from(vec![0; MIB - 16]);
        let mut cache = Recent::new(40 * MIB);
        (0..39).for_each(|n| cache.insert((n, 0), block.clone()));
        for (max, left) in [(40, 39), (30, 30), (2, 14), (2, 2), (0, 0)] {
            cache.set_max_bytes(max * MIB);
            assert_eq!((cache.young.len() + cache.old.len(), cache.bytes()), (left, left * MIB));
            assert!(max < 30 || cache.young.len() == 18);
        }
    }

    #[test]
    fn an_insertion_frees_only_a_few_entries_and_the_limit_holds() {
        let chunk = Arc::new(Chunk::default());
        let mut cache = ChunkCache::new(1000 * ((0, 0).mem_bytes() + MemBytes::mem_bytes(&chunk)));
        for n in 0..9000 {
            if n == 5000 {
                cache.set_max_bytes(cache.max_bytes / 10);
            }
            let before = Arc::strong_count(&chunk);
            cache.insert((n, 0), chunk.clone());
            assert!((before - 1..=1005).contains(&Arc::strong_count(&chunk)), "{n}");
        }
        assert!(Arc::strong_count(&chunk) <= 105);
    }
}
