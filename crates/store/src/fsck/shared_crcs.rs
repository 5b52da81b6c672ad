//! Finds shared blocks whose owners have different checksums, without keeping one for each block.
//!
//! A shared block is read for its first owner only. That proves nothing about another owner that expects other data in it.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash3_64;

use crate::alloc::Phys;
use crate::owners::place;

/// A sum for each group of blocks. The first owner of a block adds a hash of its checksum once for each further owner, and
/// each of these subtracts the hash of its own. So the sum ends at zero if they all agree.
#[derive(Debug, Default)]
pub struct SharedCrcs(BTreeMap<u32, u64>);

impl SharedCrcs {
    pub fn add_first_owner(&mut self, phys: Phys, crc: u32, further_owners: u32) {
        self.add(phys, crc, further_owners.into());
    }

    pub fn add_further_owner(&mut self, phys: Phys, crc: u32) {
        self.add(phys, crc, -1);
    }

    fn add(&mut self, phys: Phys, crc: u32, times: i64) {
        let hash = XxHash3_64::oneshot(&(u128::from(phys) << 32 | u128::from(crc)).to_le_bytes());
        let sum = self.0.entry(place(phys).0).or_default();
        *sum = sum.wrapping_add(hash.wrapping_mul(times.cast_unsigned()));
    }

    /// For a group whose numbers of owners are wrong, so that its sum means nothing.
    pub fn ignore(&mut self, group: u32) {
        self.0.remove(&group);
    }

    /// The groups in which the owners of a block disagree.
    pub fn disputed(self) -> BTreeSet<u32> {
        self.0.into_iter().filter(|(_, sum)| *sum != 0).map(|(group, _)| group).collect()
    }
}
