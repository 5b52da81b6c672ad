//! Old data that a transaction must keep, and cannot read.
//!
//! It is stored as unreadable, and the old block is freed. That must not happen to data that is only out of reach.

use std::cell::Cell;
use std::iter::{once, successors};

use super::Stage;
use crate::alloc::Run;
use crate::device::{BlockDevice, read_repeatedly};
use crate::onode::BLOCK;

/// What reading old data has shown, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OldData {
    Intact,
    /// The transaction may be logged after a sync of `block`. If a write-back has failed, the log still has the data, and only
    /// that sync reports it.
    Damaged,
    /// The disk reads nothing, as when its path is down. The transaction must not be logged.
    OutOfReach,
}

impl Stage<'_> {
    /// Reads these runs [repeatedly](read_repeatedly), and notes the cause if that fails.
    pub(super) fn read_old<T, E>(
        &mut self,
        runs: &[Run],
        mut read: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> Option<T> {
        let (shared, cause) = (self.shared, Cell::new(OldData::Damaged));
        // Between the attempts, since the disk may be back after the last one.
        let before_next = || {
            shared.drop_cached(runs);
            if cause.get() == OldData::Damaged && is_away(&*shared.devices.block) {
                cause.set(OldData::OutOfReach);
            }
        };
        let found = read_repeatedly(|| read(self), before_next).ok();
        if found.is_none() {
            self.old_data = self.old_data.max(cause.get());
        }
        found
    }
}

/// Reads a few blocks that are spread over the device, and returns whether several fail and none has data. Zeros prove nothing,
/// since a hole is read without the disk. Normally the first block is enough, which has the label or the superblock.
fn is_away(device: &dyn BlockDevice) -> bool {
    let blocks = once(0).chain(successors(Some(32), |block| Some(block * 8)));
    let mut errors = 0;
    for block in blocks.take_while(|block| *block < device.len() / BLOCK) {
        let mut data = Vec::new();
        match device.read_from_disk(block * BLOCK, BLOCK as usize, &mut data) {
            Ok(()) if data.iter().any(|byte| *byte != 0) => return false,
            Ok(()) => (),
            Err(_) => errors += 1,
        }
    }
    errors > 1
}
