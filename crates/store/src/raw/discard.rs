//! Tells a device which space is free, so that an SSD or a thinly provisioned volume can use it.
//!
//! Space that is used again soon is not discarded, because writing to it would then be slower. So a range waits until
//! [`Discards::age`] has been called twice without much more of it becoming free.
//!
//! Invariant: nothing durable refers to a block that is being discarded, and nobody can write to it. Only free blocks are
//! discarded, and they are taken from the allocator meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use crate::device::BlockDevice;
use crate::onode::BLOCK;
use crate::raw::SharedAllocator;

/// Blocks are discarded in ranges of 4 MiB, …
const RANGE: u64 = 1024;
/// … once this many of them have become free; …
const WORTH: u64 = RANGE / 4;
/// … and shorter runs than this are left out: many small discards take longer than they gain.
const RUN_MIN: u64 = 32;

/// How many ranges are remembered, 4 TiB. What is forgotten is discarded when more of it becomes free.
const RANGES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct Discards {
    freed: Mutex<Freed>,
    unsupported: AtomicBool,
}

#[derive(Debug, Default)]
struct Freed {
    /// How many blocks have become free in each range since it was last discarded.
    blocks: BTreeMap<u64, u64>,
    /// The ranges that are worth it: since the last call of [`Self::age`], since the one before, …
    new: BTreeSet<u64>,
    waiting: BTreeSet<u64>,
    /// … and for longer.
    due: BTreeSet<u64>,
}

impl Freed {
    fn add(&mut self, range: u64, blocks: u64) {
        let sum = self.blocks.entry(range).or_default();
        *sum += blocks;
        if (*sum - blocks) / WORTH < *sum / WORTH {
            self.unlist(range);
            self.new.insert(range);
        }
        if self.blocks.len() > RANGES_MAX {
            // Any other one: those that become free at random places are forgotten at random, too.
            let next = self.blocks.range(range + 1..).next().or(self.blocks.first_key_value());
            if let Some((&forgotten, _)) = next {
                self.blocks.remove(&forgotten);
                self.unlist(forgotten);
            }
        }
    }

    fn unlist(&mut self, range: u64) {
        for list in [&mut self.new, &mut self.waiting, &mut self.due] {
            list.remove(&range);
        }
    }

    fn age(&mut self) {
        let waited = std::mem::replace(&mut self.waiting, std::mem::take(&mut self.new));
        self.due.extend(waited);
    }

    fn next(&mut self) -> Option<u64> {
        let range = self.due.pop_first()?;
        self.blocks.remove(&range);
        Some(range)
    }
}

impl Discards {
    fn lock(&self) -> MutexGuard<'_, Freed> {
        self.freed.lock().unwrap_or_else(|p| p.into_inner())
    }

    pub fn add(&self, blocks: Range<u64>) {
        if self.unsupported.load(Ordering::Relaxed) {
            return;
        }
        let mut freed = self.lock();
        let mut at = blocks.start;
        while at < blocks.end {
            let end = (at / RANGE + 1) * RANGE;
            freed.add(at / RANGE, end.min(blocks.end) - at);
            at = end;
        }
    }

    /// Some time has passed.
    pub fn age(&self) {
        self.lock().age();
    }

    /// Whether [`Self::age`] would change anything.
    pub fn has_waiting(&self) -> bool {
        let freed = self.lock();
        !freed.new.is_empty() || !freed.waiting.is_empty()
    }

    /// Discards what is free in one range; `false` if there is nothing to do.
    pub fn run(&self, device: &dyn BlockDevice, free: &SharedAllocator) -> bool {
        // On a full disk, writes might need just these blocks.
        if self.unsupported.load(Ordering::Relaxed) || !free.can_spare(RANGE) {
            return false;
        }
        let next = self.lock().next();
        let Some(range) = next else { return false };
        for run in free.take_free(range * RANGE..(range + 1) * RANGE, RUN_MIN) {
            let discarded = device.discard(run.start * BLOCK, (run.end - run.start) * BLOCK);
            free.give_back(run);
            // The space is free in any case.
            if !matches!(discarded, Ok(true)) && !self.unsupported.swap(true, Ordering::Relaxed) {
                match discarded {
                    Ok(_) => tracing::info!("the device does not support discard"),
                    Err(e) => tracing::warn!("the device is no longer told which space is free: {e}"),
                }
            }
        }
        true
    }
}

/// Discards all free space, and returns how many bytes; `None` if the device cannot. Nothing else may use the store meanwhile.
pub fn free_space(device: &dyn BlockDevice, free: &SharedAllocator) -> io::Result<Option<u64>> {
    const PART: u64 = (1 << 30) / BLOCK;
    let (blocks, mut bytes) = (free.lock().blocks(), 0);
    for start in (0..blocks).step_by(PART as usize) {
        let runs = free.take_free(start..blocks.min(start + PART), RUN_MIN);
        runs.iter().for_each(|run| free.give_back(run.clone()));
        for run in runs {
            let len = (run.end - run.start) * BLOCK;
            if !device.discard(run.start * BLOCK, len)? {
                return Ok(None);
            }
            bytes += len;
        }
    }
    Ok(Some(bytes))
}

/// Discards a whole device before a store is created on it, as file systems do.
pub fn all(device: &dyn BlockDevice) {
    const PART: u64 = 1 << 30;
    let mut at = 0;
    while at < device.len() && device.discard(at, PART.min(device.len() - at)).unwrap_or(false) {
        at += PART;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alloc::Allocator;
    use crate::discard::tests::Watchful;
    use crate::sim::SimDisk;

    #[test]
    fn only_long_runs_of_free_blocks_are_discarded_and_they_are_free_again_afterwards() {
        let (disk, discards) = (SimDisk::new(), Discards::default());
        let mut alloc = Allocator::new(10 * RANGE);
        alloc.alloc(4 * RANGE).unwrap();
        alloc.free((RANGE + 10, 300));
        alloc.free((RANGE + 400, 5));
        alloc.free((3 * RANGE, 100));
        let free = SharedAllocator::new(alloc);
        let used = free.lock().used();
        discards.add(RANGE + 10..RANGE + 310);
        discards.add(3 * RANGE..3 * RANGE + 100);
        discards.age();
        discards.age();
        assert!(discards.run(&*disk.block, &free));
        assert_eq!((disk.discarded(), free.lock().used()), (300 * BLOCK, used));
        assert!(!discards.run(&*disk.block, &free), "100 blocks are not worth it");
    }

    /// Block by block, this takes minutes.
    #[test]
    fn the_free_space_of_a_large_device_is_found_quickly() {
        let free = SharedAllocator::new(Allocator::new(1 << 33));
        let runs = free.take_free(0..u64::MAX, RUN_MIN);
        assert_eq!((runs.len(), free.lock().used()), (1, 1 << 33));
    }

    #[test]
    fn nobody_gets_blocks_while_they_are_being_discarded() {
        let (discards, free) = (Discards::default(), SharedAllocator::new(Allocator::new(10 * RANGE)));
        discards.add(RANGE..2 * RANGE);
        discards.age();
        discards.age();
        let device = Watchful::new(&free);
        assert!(discards.run(&device, &free));
        assert_eq!(device.blocks(), RANGE);
    }

    #[test]
    fn only_so_many_ranges_are_remembered() {
        let mut freed = Freed::default();
        let last = 2 * RANGES_MAX as u64;
        (0..=last).for_each(|range| freed.add(range, WORTH));
        freed.age();
        freed.age();
        assert_eq!((freed.blocks.len(), freed.due.len()), (RANGES_MAX, RANGES_MAX));
        let all: Vec<_> = std::iter::from_fn(|| freed.next()).collect();
        assert_eq!((all.len(), all.last(), freed.blocks.len()), (RANGES_MAX, Some(&last), 0));
    }

    #[test]
    fn a_range_that_is_overwritten_again_and_again_is_not_discarded() {
        let mut freed = Freed::default();
        (1..=2).for_each(|range| freed.add(range, WORTH));
        let due = [(); 4].map(|()| {
            freed.add(1, WORTH);
            freed.age();
            freed.next()
        });
        assert_eq!(due, [None, Some(2), None, None]);
        freed.age();
        assert_eq!(freed.next(), Some(1));
    }
}
