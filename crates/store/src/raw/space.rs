//! The free blocks of a device, which object data and metadata share.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::alloc::{Allocator, Run};

/// An allocator that the metadata may use while the store writes a checkpoint. It has a lock of its own, because
/// whoever holds the store's state may be waiting for metadata. Nobody waits for anything while holding this lock.
#[derive(Debug, Clone)]
pub struct SharedAllocator(Arc<Locks>);

#[derive(Debug)]
struct Locks {
    /// Held while waiting for `free`. A mutex is not fair: without this, a thread that unlocks `free` and locks it
    /// again at once would keep the others out.
    next: Mutex<()>,
    free: Mutex<Allocator>,
}

fn run(blocks: &Range<u64>) -> Run {
    (blocks.start, blocks.end - blocks.start)
}

impl SharedAllocator {
    pub fn new(free: Allocator) -> Self {
        Self(Arc::new(Locks { next: Mutex::default(), free: Mutex::new(free) }))
    }

    pub fn lock(&self) -> MutexGuard<'_, Allocator> {
        let _next = self.0.next.lock().unwrap_or_else(|p| p.into_inner());
        self.0.free.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Takes blocks for something other than object data, in as few runs as possible; `None` if fewer are free.
    /// The search can be long, so it holds the lock for one short part at a time.
    pub fn take(&self, blocks: u64) -> Option<Vec<Range<u64>>> {
        self.take_with(blocks, || ())
    }

    /// Calls `unlocked` after each part of the search, so that tests can act as another thread.
    fn take_with(&self, blocks: u64, mut unlocked: impl FnMut()) -> Option<Vec<Range<u64>>> {
        let mut free = self.lock();
        let device_end = free.blocks();
        if device_end - free.used() < blocks {
            return None;
        }
        // From here on, others must leave enough single blocks free.
        free.set_promised(|promised| promised + blocks);
        free.set_reserved(|reserved| reserved + blocks);
        drop(free);
        let (mut runs, mut left, mut longest, mut end) = (Vec::new(), blocks, blocks, device_end);
        while left > 0 {
            let mut free = self.lock();
            match free.alloc_run(end, longest.min(left)) {
                Ok((first, n)) => {
                    free.set_promised(|promised| promised - n);
                    runs.push(first..first + n);
                    (left, end) = (left - n, first);
                }
                // Even a pass for single blocks can fail, if they were freed where it had already been.
                Err(0) => (longest, end) = ((longest / 2).max(1), device_end),
                Err(next_end) => end = next_end,
            }
            drop(free);
            unlocked();
        }
        Some(runs)
    }

    /// Takes the free runs of a range that have at least `min` blocks.
    pub fn take_free(&self, range: Range<u64>, min: u64) -> Vec<Range<u64>> {
        let mut free = self.lock();
        let runs = free.bitmap().absent_runs(range.start..range.end.min(free.blocks()));
        let mut long: Vec<_> = runs.filter(|run| run.end - run.start >= min).collect();
        long.retain(|run| free.claim_all(run.clone()));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bitmap::{Bitmap, PAGE};

    /// A device on which only these blocks are free.
    fn with_free(blocks: u64, free: impl IntoIterator<Item = u64>) -> SharedAllocator {
        let mut used = Bitmap::default();
        used.change(0..blocks, true);
        free.into_iter().for_each(|block| assert!(used.remove(block)));
        SharedAllocator::new(Allocator::with(blocks, used).unwrap())
    }

    #[test]
    fn a_long_search_releases_the_lock_many_times() {
        // The only two adjacent free blocks are at the front, and the search begins at the end.
        let space = with_free(PAGE, (1..PAGE).step_by(2).chain([2]));
        let mut releases = 0;
        let runs = space.take_with(2, || releases += u32::from(space.0.free.try_lock().is_ok())).unwrap();
        assert_eq!(runs.iter().map(run).collect::<Vec<_>>(), [(2, 2)]);
        assert!(releases >= 30, "{releases}");
    }

    #[test]
    fn a_fragmented_device_is_searched_only_once() {
        let pages = 40;
        let space = with_free(pages * PAGE, (1..pages * PAGE).step_by(1000));
        let steps = || {
            let mut steps = 0;
            assert_eq!(space.take_with(16, || steps += 1).unwrap().len(), 16);
            steps
        };
        let (first, second) = (steps(), steps());
        assert!(first < 2 * pages && second < pages, "{first}, then {second}");
        space.lock().free((5 * PAGE, 16));
        assert_eq!(space.take(16).iter().flatten().map(run).collect::<Vec<_>>(), [(5 * PAGE, 16)]);
    }

    #[test]
    fn others_cannot_take_the_blocks_that_a_search_needs() {
        let space = with_free(1000, (1..1000).step_by(2));
        let runs = space.take_with(4, || {
            while space.lock().alloc(1).is_some() {}
            assert!(space.take(1).is_none() && space.take_free(0..1000, 1).is_empty());
            assert_eq!(space.lock().used_by_data(), 996);
        });
        assert_eq!(runs, Some(vec![999..1000, 997..998, 995..996, 993..994]));
        runs.into_iter().flatten().for_each(|blocks| space.give_back(blocks));
        assert_eq!(space.lock().used(), 996);
    }

    #[test]
    fn a_search_finds_a_block_that_was_freed_where_it_had_already_been() {
        let last = 2 * PAGE - 100;
        let space = with_free(last + 1, [5]);
        let mut freed = Some((last, 1));
        let runs = space.take_with(1, || {
            if let Some(freed) = freed.take() {
                space.lock().free(freed);
                assert_eq!(space.lock().alloc(1), Some(vec![(5, 1)]));
            }
        });
        assert_eq!(runs.iter().flatten().map(run).collect::<Vec<_>>(), [(last, 1)]);
    }

    #[test]
    fn a_waiting_thread_gets_the_lock_before_its_last_holder() {
        let space = with_free(10, [5]);
        std::thread::scope(|scope| {
            let held = space.lock();
            scope.spawn(|| space.lock().alloc(1));
            // Until that thread waits for the allocator.
            while space.0.next.try_lock().is_ok() {
                std::thread::yield_now();
            }
            drop(held);
            assert_eq!(space.lock().used(), 10);
        });
    }
}
