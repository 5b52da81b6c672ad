//! Gives the space of deleted data back to the file system, by punching holes into the file `block`.
//!
//! Blocks that have been written before are faster to write, and cannot be taken by other programs. So a store keeps some
//! [spare](crate::alloc::Allocator::spare) blocks, and returns only as many as it has not needed for a whole period. But
//! they count as available for log and metadata too, so a write that finds the file system full [gets them](SpareBlocks) at once.
//!
//! Invariant: nothing durable refers to a block that becomes a hole, and nobody can write to it. Only free blocks are
//! returned, and they are taken from the allocator meanwhile.

use std::io::ErrorKind::{Interrupted, OutOfMemory, QuotaExceeded, StorageFull};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use crate::alloc::{Allocator, Phys};
use crate::device::BlockDevice;
use crate::onode::BLOCK;
use crate::raw::SharedAllocator;

/// How many blocks are punched at a time: writes to the file wait meanwhile.
const STEP: u64 = 1024;
/// How many are searched at a time, with the allocator locked.
const SEARCH: u64 = 1 << 18;

/// Tells the allocator which blocks take space on the file system.
pub fn find(device: &dyn BlockDevice, alloc: &mut Allocator) {
    let Some(data) = device.data_ranges() else { return alloc.mark_written(device.allocated() / BLOCK) };
    // Block 0 never has object data.
    let mut end = 1;
    for range in data {
        alloc.mark_written(range.end.div_ceil(BLOCK));
        alloc.mark_hole(end..range.start / BLOCK);
        end = range.end.div_ceil(BLOCK);
    }
}

#[derive(Debug, Default)]
pub struct HolePuncher(Mutex<Pass>);

/// One search from the end of the file to its beginning, where the allocator prefers to put data.
#[derive(Debug, Default)]
struct Pass {
    /// How many blocks were spare during all of the last period, and have not been returned.
    unneeded: u64,
    end: Phys,
    unsupported: bool,
}

impl HolePuncher {
    fn lock(&self) -> MutexGuard<'_, Pass> {
        self.0.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Ends a period, and begins to return what it has not needed.
    pub fn age(&self, free: &SharedAllocator) {
        let (mut pass, mut free) = (self.lock(), free.lock());
        (pass.unneeded, pass.end) = (free.take_spare_min(), free.never_written());
    }

    /// Takes one step, but leaves at least `kept` spare blocks; `false` if there is nothing more to do.
    pub fn run(&self, device: &dyn BlockDevice, free: &SharedAllocator, kept: u64) -> bool {
        let mut pass = self.lock();
        pass.unneeded = pass.unneeded.min(free.lock().spare());
        if pass.unsupported || pass.end == 0 || pass.unneeded < kept + Allocator::HOLE_MIN {
            return false;
        }
        let start = (pass.end - 1) / SEARCH * SEARCH;
        let taken = free.lock().take_spare(start..pass.end, STEP.min(pass.unneeded - kept));
        let Some(run) = taken else {
            pass.end = start;
            return true;
        };
        let blocks = run.end - run.start;
        (pass.end, pass.unneeded) = (run.start, pass.unneeded - blocks);
        match punch(device, free, run) {
            Ok(true) => return true,
            // The next run may succeed. Even a hole can need space, if it splits an extent.
            Err(e) if matches!(e.kind(), StorageFull | QuotaExceeded | Interrupted | OutOfMemory) => return true,
            Ok(false) => tracing::info!("the file system cannot take back the space of deleted data"),
            Err(e) => tracing::warn!("the space of deleted data is no longer returned to the file system: {e}"),
        }
        pass.unsupported = true;
        false
    }
}

/// Turns a run that was [taken](Allocator::take_spare) into a hole, and frees it in any case.
fn punch(device: &dyn BlockDevice, free: &SharedAllocator, run: Range<Phys>) -> std::io::Result<bool> {
    let punched = device.punch_hole(run.start * BLOCK, (run.end - run.start) * BLOCK);
    free.lock().give_back_spare(run, matches!(punched, Ok(true)));
    punched
}

/// The free blocks of a store that take space on its file system.
#[derive(Debug)]
pub struct SpareBlocks {
    /// Weak, because the device has the volume that has this.
    device: Weak<dyn BlockDevice>,
    free: SharedAllocator,
    /// Where the search continues, towards the beginning of the file.
    end: Phys,
}

impl SpareBlocks {
    pub fn new(device: &Arc<dyn BlockDevice>, free: SharedAllocator) -> Self {
        Self { device: Arc::downgrade(device), free, end: 0 }
    }

    /// Returns about this much to the file system, however scattered it is; `false` if nothing could be returned.
    pub fn release(&mut self, bytes: u64) -> bool {
        let Some(device) = self.device.upgrade() else { return false };
        let wanted = bytes.div_ceil(BLOCK).max(Allocator::HOLE_MIN);
        let (mut released, mut has_wrapped) = (0, false);
        while released < wanted && self.free.lock().spare() > 0 {
            if self.end == 0 {
                if std::mem::replace(&mut has_wrapped, true) {
                    break;
                }
                self.end = self.free.lock().never_written();
            }
            let start = self.end.saturating_sub(SEARCH);
            let (mut free, most) = (self.free.lock(), STEP.min(wanted - released));
            // Long runs first: on some file systems, short holes free nothing.
            let taken = free.take_spare(start..self.end, most).or_else(|| free.take_any_spare(start..self.end, most));
            drop(free);
            self.end = taken.as_ref().map_or(start, |run| run.start);
            if let Some(run) = taken {
                let blocks = run.end - run.start;
                if !matches!(punch(&*device, &self.free, run), Ok(true)) {
                    break;
                }
                released += blocks;
            }
        }
        released > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discard::tests::Watchful;
    use crate::sim::SimDisk;

    #[test]
    fn nobody_gets_blocks_while_they_become_a_hole() {
        let free = SharedAllocator::new(Allocator::new(8 * STEP));
        let runs = free.lock().alloc(4 * STEP).unwrap();
        runs.into_iter().for_each(|run| free.lock().free(run));
        let device = Arc::new(Watchful::new(&free));
        assert!(SpareBlocks::new(&(device.clone() as Arc<dyn BlockDevice>), free).release(STEP * BLOCK));
        assert_eq!(device.blocks(), STEP);
    }

    #[test]
    fn only_what_a_whole_period_has_not_needed_is_returned() {
        let (disk, puncher) = (SimDisk::new(), HolePuncher::default());
        let free = SharedAllocator::new(Allocator::new(8 * STEP));
        let period = |needed| {
            let runs = free.lock().alloc(needed).unwrap();
            runs.into_iter().for_each(|run| free.lock().free(run));
            puncher.age(&free);
            while puncher.run(&*disk.block, &free, STEP - 1) {}
            disk.discarded() / BLOCK
        };
        assert_eq!([8 * STEP - 1, 3 * STEP, 0, 0].map(period), [0, 4 * STEP, 7 * STEP, 7 * STEP]);
        assert_eq!(free.lock().used(), 1);
    }
}
