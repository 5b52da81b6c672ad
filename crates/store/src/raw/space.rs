//! The free blocks of a device, which object data and metadata share.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::alloc::{Allocator, Run};

/// An allocator that the metadata may use while the store writes a checkpoint. It has a lock of its own, because
/// whoever holds the store's state may be waiting for metadata. Nobody waits for anything while holding this lock.
#[derive(Debug, Clone)]
pub struct SharedAllocator(Arc<Mutex<Allocator>>);

fn run(blocks: &Range<u64>) -> Run {
    (blocks.start, blocks.end - blocks.start)
}

impl SharedAllocator {
    pub fn new(free: Allocator) -> Self {
        Self(Arc::new(Mutex::new(free)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Allocator> {
        self.0.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Takes blocks for something other than object data, in as few runs as possible; `None` if fewer are free.
    pub fn take(&self, blocks: u64) -> Option<Vec<Range<u64>>> {
        let mut free = self.lock();
        if free.blocks() - free.used() < blocks {
            return None;
        }
        let (mut runs, mut left, mut longest, mut end) = (Vec::new(), blocks, blocks, free.blocks());
        // Enough single blocks are free.
        while left > 0 {
            match free.alloc_run(end, longest.min(left)) {
                Some((first, n)) => {
                    runs.push(first..first + n);
                    (left, end) = (left - n, first);
                }
                None => (longest, end) = (longest / 2, free.blocks()),
            }
        }
        free.set_reserved(|reserved| reserved + blocks);
        Some(runs)
    }

    /// Takes the free runs of a range that have at least `min` blocks.
    pub fn take_free(&self, range: Range<u64>, min: u64) -> Vec<Range<u64>> {
        let mut free = self.lock();
        let mut runs: Vec<Range<u64>> = Vec::new();
        for block in range.filter(|block| free.claim(*block)) {
            match runs.last_mut() {
                Some(run) if run.end == block => run.end += 1,
                _ => runs.push(block..block + 1),
            }
        }
        let (long, short): (Vec<_>, Vec<_>) = runs.into_iter().partition(|run| run.end - run.start >= min);
        short.iter().for_each(|blocks| free.free(run(blocks)));
        let taken: u64 = long.iter().map(|run| run.end - run.start).sum();
        free.set_reserved(|reserved| reserved + taken);
        long
    }

    /// Whether more than a sixteenth of the device would be free without so many blocks.
    pub fn can_spare(&self, blocks: u64) -> bool {
        let free = self.lock();
        free.blocks() - free.used() > free.blocks() / 16 + blocks
    }

    /// Frees blocks that [`Self::take`] or [`Self::take_free`] returned.
    pub fn give_back(&self, blocks: Range<u64>) {
        let mut free = self.lock();
        free.free(run(&blocks));
        free.set_reserved(|reserved| reserved - (blocks.end - blocks.start));
    }
}
