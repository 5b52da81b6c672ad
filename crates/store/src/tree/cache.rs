//! A cache of blocks of rows.
//!
//! It has two generations: blocks that are not used while the young one fills up are dropped.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use foldhash::HashMap;

/// The first cell of a segment, and where in it the block begins.
pub type Place = (u32, u32);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Place, Bytes>,
    old: HashMap<Place, Bytes>,
    young_bytes: usize,
    max_bytes: usize,
}

#[derive(Debug)]
pub struct BlockCache {
    blocks: Mutex<Generations>,
}

impl BlockCache {
    pub fn new(max_bytes: usize) -> Self {
        Self { blocks: Mutex::new(Generations { max_bytes, ..Generations::default() }) }
    }

    /// A cache that has too much shrinks as it is used.
    pub fn set_max_bytes(&self, max_bytes: usize) {
        self.lock().max_bytes = max_bytes;
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.blocks.lock().unwrap_or_else(|p| p.into_inner())
    }

    pub fn get(&self, place: Place) -> Option<Bytes> {
        let mut blocks = self.lock();
        if let Some(found) = blocks.young.get(&place) {
            return Some(found.clone());
        }
        let found = blocks.old.remove(&place)?;
        Self::put(&mut blocks, place, found.clone());
        Some(found)
    }

    pub fn insert(&self, place: Place, block: Bytes) {
        Self::put(&mut self.lock(), place, block);
    }

    fn put(blocks: &mut Generations, place: Place, block: Bytes) {
        blocks.young_bytes += block.len();
        blocks.young.insert(place, block);
        if blocks.young_bytes > blocks.max_bytes / 2 {
            blocks.old = std::mem::take(&mut blocks.young);
            blocks.young_bytes = 0;
        }
    }

    /// Forgets the blocks of segments whose space is used again.
    pub fn forget(&self, gone: impl Fn(u32) -> bool) {
        let blocks = &mut *self.lock();
        for generation in [&mut blocks.young, &mut blocks.old] {
            generation.retain(|(cell, _), _| !gone(*cell));
        }
        blocks.young_bytes = blocks.young.values().map(Bytes::len).sum();
    }
}
