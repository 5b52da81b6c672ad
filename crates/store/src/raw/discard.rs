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
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard};

use crate::alloc::Run;
use crate::device::BlockDevice;
use crate::onode::BLOCK;
use crate::raw::SharedAllocator;

/// Blocks are discarded in ranges of 4 MiB, …
const RANGE: u64 = 1024;
/// … once this many of them have become free, or the last one; …
const WORTH: u64 = RANGE / 4;
/// … and shorter runs than this are left out: many small discards take longer than they gain.
const RUN_MIN: u64 = 32;

/// How many ranges are remembered, 4 TiB. What is forgotten is discarded when more of it becomes free.
const RANGES_MAX: usize = 1 << 20;

/// After so many errors in a row, a device is given up. Each is followed by a pause.
const ERRORS_MAX: u32 = 100;

/// What a device frees only as a whole, such as a chunk of a thin volume. In bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiscardUnit {
    /// Not zero.
    pub len: u64,
    /// Where the first whole one begins.
    pub first: u64,
}

impl Default for DiscardUnit {
    fn default() -> Self {
        Self { len: BLOCK, first: 0 }
    }
}

impl DiscardUnit {
    fn blocks(self) -> u64 {
        self.len / BLOCK
    }

    /// These blocks, with the rest of the units that they touch.
    fn widen(self, blocks: Range<u64>) -> Range<u64> {
        let shift = self.len - self.first % self.len;
        let start = ((blocks.start * BLOCK + shift) / self.len * self.len).saturating_sub(shift);
        let end = (blocks.end * BLOCK + shift).next_multiple_of(self.len) - shift;
        start / BLOCK..end.div_ceil(BLOCK)
    }
}

#[derive(Debug, Default)]
pub struct Discards {
    unit: DiscardUnit,
    freed: Mutex<Freed>,
    /// How many discards have failed since the last that succeeded.
    errors: AtomicU32,
    has_ended: AtomicBool,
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

    fn forget_due(&mut self, ranges: Range<u64>) {
        for range in self.due.extract_if(ranges, |_| true) {
            self.blocks.remove(&range);
        }
    }
}

impl Discards {
    pub fn new(unit: DiscardUnit) -> Self {
        Self { unit, ..Self::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Freed> {
        self.freed.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Records that these blocks have become free. Sorted runs take the least time.
    pub fn add(&self, runs: &[Run], free: &SharedAllocator) {
        if self.has_ended.load(Ordering::Relaxed) {
            return;
        }
        let parts = runs.iter().flat_map(|&(first, n)| {
            let in_range = move |range: u64| (first + n).min((range + 1) * RANGE) - first.max(range * RANGE);
            (first / RANGE..(first + n).div_ceil(RANGE)).map(move |range| (range, in_range(range)))
        });
        for parts in parts.collect::<Vec<_>>().chunk_by(|a, b| a.0 == b.0) {
            let (range, blocks) = (parts[0].0, parts.iter().map(|(_, blocks)| blocks).sum());
            let end = (range + 1) * RANGE;
            // However few the last blocks of a range are, no more will follow.
            let is_worth_it = blocks >= WORTH || free.lock().bitmap().next_present(range * RANGE..end) >= end;
            self.lock().add(range, if is_worth_it { WORTH } else { blocks });
        }
    }

    /// Some time has passed.
    pub fn age(&self) {
        self.lock().age();
    }

    /// Discards what is free in one range; `false` if there is nothing to do for now. What is free for us may be in use for
    /// another process that has taken the disk over, so `check_owner` must succeed first.
    pub fn run(
        &self,
        device: &dyn BlockDevice,
        free: &SharedAllocator,
        check_owner: impl FnOnce() -> io::Result<()>,
    ) -> bool {
        // On a full disk, writes might need just these blocks.
        if self.has_ended.load(Ordering::Relaxed) || !free.can_spare(RANGE + 2 * self.unit.blocks()) {
            return false;
        }
        let next = self.lock().next();
        let Some(range) = next else { return false };
        if let Err(e) = check_owner() {
            return self.end(Some(&e));
        }
        let (blocks, mut result) = (self.unit.widen(range * RANGE..(range + 1) * RANGE), Ok(true));
        let runs = free.take_free(blocks.clone(), RUN_MIN.max(self.unit.blocks()));
        let is_tried = !runs.is_empty();
        for run in runs {
            if matches!(result, Ok(true)) {
                result = device.discard(run.start * BLOCK, (run.end - run.start) * BLOCK);
            }
            // The space is free in any case.
            free.give_back(run);
        }
        match result {
            Ok(true) => {
                if is_tried {
                    self.errors.store(0, Ordering::Relaxed);
                }
                // A large unit has several ranges.
                self.lock().forget_due(blocks.start.div_ceil(RANGE)..blocks.end / RANGE);
                true
            }
            Ok(false) => self.end(None),
            Err(e) => self.retry_later(range, &e),
        }
    }

    /// The path to a volume may be down for a while. Returns `false`.
    fn retry_later(&self, range: u64, error: &io::Error) -> bool {
        match self.errors.fetch_add(1, Ordering::Relaxed) + 1 {
            1 => tracing::warn!("a discard has failed, and will be repeated: {error}"),
            ERRORS_MAX.. => return self.end(Some(error)),
            _ => (),
        }
        self.lock().add(range, WORTH);
        false
    }

    /// Stops discarding for good. Returns `false`.
    fn end(&self, error: Option<&io::Error>) -> bool {
        self.has_ended.store(true, Ordering::Relaxed);
        *self.lock() = Freed::default();
        match error {
            None => tracing::info!("the device does not support discard"),
            Some(e) => tracing::warn!("the device is no longer told which space is free: {e}"),
        }
        false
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
        discards.add(&[(RANGE + 10, 300), (3 * RANGE, 100)], &free);
        discards.age();
        discards.age();
        assert!(discards.run(&*disk.block, &free, || Ok(())));
        assert_eq!((disk.discarded(), free.lock().used()), (300 * BLOCK, used));
        assert!(!discards.run(&*disk.block, &free, || Ok(())), "100 blocks are not worth it");
    }

    /// A device whose first half is in use.
    struct Lab {
        disk: SimDisk,
        free: SharedAllocator,
        discards: Discards,
    }

    impl Lab {
        fn new(unit: DiscardUnit) -> Self {
            let mut alloc = Allocator::new(40 * RANGE);
            assert!(alloc.claim_all(1..20 * RANGE));
            Self { disk: SimDisk::new(), free: SharedAllocator::new(alloc), discards: Discards::new(unit) }
        }

        fn delete(&self, run: Run) {
            self.free.lock().free(run);
            self.discards.add(&[run], &self.free);
        }

        fn run(&self) -> bool {
            self.discards.run(&*self.disk.block, &self.free, || Ok(()))
        }

        /// The number of blocks in each step.
        fn discard_all(&self) -> Vec<u64> {
            (0..2).for_each(|_| self.discards.age());
            let step = || {
                let before = self.disk.discarded();
                self.run().then(|| (self.disk.discarded() - before) / BLOCK)
            };
            std::iter::from_fn(step).collect()
        }
    }

    #[test]
    fn a_range_is_discarded_again_when_its_last_blocks_are_free() {
        let lab = Lab::new(DiscardUnit::default());
        let steps = [(RANGE, 1000), (RANGE + 1000, 20), (RANGE + 1020, 4)].map(|run| {
            lab.delete(run);
            lab.discard_all()
        });
        assert_eq!(steps, [vec![1000], vec![], vec![RANGE]]);
    }

    #[test]
    fn large_units_of_a_device_are_discarded_whole() {
        // As for a partition that begins at 1 MiB, on a thin volume with chunks of 16 MiB.
        let unit = DiscardUnit { len: 16 << 20, first: 15 << 20 };
        assert_eq!([0..1, 3839..3841].map(|blocks| unit.widen(blocks)), [0..3840, 0..3840 + 4096]);
        let lab = Lab::new(unit);
        lab.delete((3840, 2 * 4096));
        assert_eq!(lab.discard_all(), [4096, 2 * 4096, 4096]);
    }

    #[test]
    fn a_discard_that_fails_is_repeated_but_not_for_ever() {
        let lab = Lab::new(DiscardUnit::default());
        for (range, errors, expected) in [(1, ERRORS_MAX - 1, 1), (2, 3, 1), (3, ERRORS_MAX, 0)] {
            lab.delete((range * RANGE, RANGE));
            lab.disk.fail_after(Some(0));
            for _ in 0..errors {
                // This range is in use again, so it shows nothing about the device.
                lab.discards.add(&[(0, RANGE)], &lab.free);
                assert!(lab.discard_all().iter().all(|blocks| *blocks == 0));
            }
            lab.disk.fail_after(None);
            assert_eq!(lab.discard_all().len(), expected, "after {errors} errors");
        }
        assert_eq!(lab.free.lock().used(), 17 * RANGE);
    }

    #[test]
    fn ranges_that_are_due_are_not_discarded_once_the_disk_was_taken_over() {
        let lab = Lab::new(DiscardUnit::default());
        lab.delete((RANGE, 3 * RANGE));
        (0..2).for_each(|_| lab.discards.age());
        assert!(lab.run());
        assert!(!lab.discards.run(&*lab.disk.block, &lab.free, || Err(io::Error::other("taken over"))));
        assert!(!lab.run(), "even if the label cannot be read now");
        assert_eq!(lab.disk.discarded(), RANGE * BLOCK);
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
        discards.add(&[(RANGE, RANGE)], &free);
        discards.age();
        discards.age();
        let device = Watchful::new(&free);
        assert!(discards.run(&device, &free, || Ok(())));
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
