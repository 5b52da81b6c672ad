//! A cache of blocks of rows.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;

use crate::recent::{MemBytes, Recent};

/// The serial number of a segment, and where in it the block begins.
pub type Place = (u64, u64);

impl MemBytes for Bytes {
    fn mem_bytes(&self) -> usize {
        self.len()
    }
}

#[derive(Debug)]
pub struct BlockCache {
    blocks: Mutex<Recent<Place, Bytes>>,
}

impl BlockCache {
    pub fn new(max_bytes: usize) -> Self {
        Self { blocks: Mutex::new(Recent::new(max_bytes)) }
    }

    pub fn set_max_bytes(&self, max_bytes: usize) {
        self.lock().set_max_bytes(max_bytes);
    }

    fn lock(&self) -> MutexGuard<'_, Recent<Place, Bytes>> {
        self.blocks.lock().unwrap_or_else(|p| p.into_inner())
    }

    pub fn get(&self, place: Place) -> Option<Bytes> {
        self.lock().get(&place)
    }

    pub fn insert(&self, place: Place, block: Bytes) {
        self.lock().insert(place, block);
    }

    pub fn remove(&self, places: impl Iterator<Item = Place>) {
        let mut blocks = self.lock();
        places.for_each(|place| _ = blocks.take(&place));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_insertion_frees_only_a_few_blocks() {
        let block: std::sync::Arc<[u8]> = vec![0; 100].into();
        let (cache, held) = (BlockCache::new(100_000), || std::sync::Arc::strong_count(&block));
        for n in 0..5000 {
            let before = held();
            cache.insert((n, 0), Bytes::from_owner(block.clone()));
            assert!((before - 1..=1000).contains(&held()), "{n}");
        }
    }
}
