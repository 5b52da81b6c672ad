//! When free space goes back to what is below the store: a raw device is told (`raw::discard`), and a file gets
//! [holes](crate::holes).

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::alloc::RETURN_AFTER;
use crate::device::Layout;
use crate::onode::BLOCK;
use crate::state::{Shared, State, reserve};

/// Space is discarded after it has been free for one or two such periods, …
pub const PERIOD: Duration = Duration::from_secs(15);
/// … but a file system with enough space can wait: filling a hole takes about twice as long as overwriting.
const PERIOD_OF_FILES: Duration = Duration::from_mins(5);

impl Shared {
    pub fn discard_period(&self) -> Duration {
        if self.devices.layout.is_raw() || self.is_low_on_space() { PERIOD } else { PERIOD_OF_FILES }
    }

    /// Deleted data is only free after a checkpoint, and deletions alone log too little to cause one.
    pub fn freeze_if_much_was_deleted(&self) {
        let is_due = |state: &State| state.pending_free >= RETURN_AFTER && state.layers.frozen.is_empty();
        // Waiting for the lock behind a slow read would hold up all other reads.
        if is_due(&self.read_state()) {
            self.write_state().freeze();
        }
    }

    /// Lets free space become older. It is discarded after the second time.
    pub fn age_discards(&self) {
        match &self.devices.layout {
            Layout::Raw(segments) => segments.age_discards(),
            Layout::Files => self.hole_puncher.age(&self.read_state().alloc),
            Layout::Reserved(_) => (),
        }
    }

    /// Discards one range that has been free for a while; `false` if there is none.
    pub fn discard_next(&self) -> bool {
        match &self.devices.layout {
            Layout::Raw(segments) => segments.discard(),
            Layout::Files => {
                let free = self.read_state().alloc.clone();
                let used = free.lock().used() * BLOCK;
                let kept = match self.free_in_snapshots.load(Ordering::Relaxed) > 0 {
                    true => 0,
                    // Even if others take all that is returned, the OSD is only about four fifths full.
                    false => 2 * reserve(self.size()) + (used + self.devices.kv.len()) / 4,
                };
                self.hole_puncher.run(&*self.devices.block, &free, kept / BLOCK)
            }
            Layout::Reserved(_) => false,
        }
    }

    /// Discards free space, however new, until none is left or `stop` returns `true`.
    pub fn discard_all(&self, stop: &dyn Fn() -> bool) {
        if self.options.discard {
            self.age_discards();
            self.age_discards();
            while !stop() && self.discard_next() {}
        }
    }
}

#[cfg(test)]
pub mod tests {
    use std::io;
    use std::sync::atomic::{AtomicU64, Ordering};

    use crate::device::BlockDevice;
    use crate::onode::BLOCK;
    use crate::raw::SharedAllocator;

    /// A device that only discards, and checks meanwhile that no writer could get those blocks.
    #[derive(Debug)]
    pub struct Watchful {
        free: SharedAllocator,
        blocks: AtomicU64,
    }

    impl Watchful {
        pub fn new(free: &SharedAllocator) -> Self {
            Self { free: free.clone(), blocks: 0.into() }
        }

        /// How many it has discarded.
        pub fn blocks(&self) -> u64 {
            self.blocks.load(Ordering::Relaxed)
        }
    }

    impl BlockDevice for Watchful {
        fn discard(&self, off: u64, len: u64) -> io::Result<bool> {
            assert!((off / BLOCK..(off + len) / BLOCK).all(|block| !self.free.lock().claim(block)));
            self.blocks.fetch_add(len / BLOCK, Ordering::Relaxed);
            Ok(true)
        }

        fn punch_hole(&self, off: u64, len: u64) -> io::Result<bool> {
            self.discard(off, len)
        }

        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
            unreachable!()
        }

        fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
            unreachable!()
        }

        fn sync(&self) -> io::Result<()> {
            unreachable!()
        }

        fn len(&self) -> u64 {
            unreachable!()
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }
    }
}
