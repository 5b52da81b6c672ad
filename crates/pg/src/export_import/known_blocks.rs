//! Remembers which clone of a family had which data, so that an import can share it again. The file has each in full.

use std::hash::BuildHasher;

use foldhash::HashMap;
use foldhash::quality::FixedState;
use types::SnapId;

/// The blocks of 4 GiB, in about 34 MiB of memory. Beyond that, all are forgotten.
const BLOCKS_MAX: usize = 1 << 20;

/// For the hash of a block's offset and data, the newest clone that has it.
#[derive(Debug, Default)]
pub(super) struct KnownBlocks(HashMap<u64, SnapId>);

impl KnownBlocks {
    /// Notes that a member of the family has this block. Returns an earlier one that probably has it too.
    pub fn note(&mut self, member: SnapId, off: u64, block: &[u8]) -> Option<SnapId> {
        if self.0.len() >= BLOCKS_MAX {
            self.0.clear();
        }
        self.0.insert(FixedState::default().hash_one((off, block)), member).filter(|earlier| *earlier != member)
    }
}
