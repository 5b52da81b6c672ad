//! The checksums of the blocks of large data.
//!
//! A frame has one checksum for all its data, and a store one for each block. Summing the blocks as they arrive gives both in
//! one pass, while the data is still in the processor's cache. The frame's checksum then verifies those of the blocks.

use std::sync::LazyLock;

use crate::crc::{crc32c, crc32c_zeros};

const BLOCK: usize = 4096;

/// With the final inversion, as stores have it.
fn inverted_crc(data: &[u8]) -> u32 {
    !crc32c(u32::MAX, data)
}

/// The inverted checksum of blocks of 4 KiB, one after the other, from those of each. The first may have any size. It takes a
/// hundredth of the time of summing them.
pub fn crc32c_of_blocks(crcs: impl Iterator<Item = u32>) -> u32 {
    /// What each byte of a checksum contributes when another block follows.
    static SHIFTED: LazyLock<[[u32; 256]; 4]> = LazyLock::new(|| {
        std::array::from_fn(|i| std::array::from_fn(|byte| crc32c_zeros((byte as u32) << (8 * i), BLOCK as u64)))
    });
    let shifted = &*SHIFTED;
    crcs.fold(0, |before, crc| {
        before.to_le_bytes().iter().zip(shifted).fold(crc, |sum, (byte, table)| sum ^ table[usize::from(*byte)])
    })
}

/// See the file's documentation. Each call must be given the same data, or more of it.
#[derive(Debug, Clone, Default)]
pub struct BlockCrcs {
    /// Where the first whole block begins.
    start: usize,
    crcs: Vec<u32>,
}

impl BlockCrcs {
    /// For data that begins at this offset of a block.
    pub fn new(offset: usize) -> Self {
        Self { start: offset.next_multiple_of(BLOCK) - offset, crcs: Vec::new() }
    }

    /// Sums the whole blocks that are new, and returns what follows them.
    pub fn catch_up<'a>(&mut self, data: &'a [u8]) -> &'a [u8] {
        let new = data.get(self.start + self.crcs.len() * BLOCK..).unwrap_or_default();
        let (blocks, rest) = new.as_chunks::<BLOCK>();
        self.crcs.extend(blocks.iter().map(|block| inverted_crc(block)));
        rest
    }

    /// The same as `crc32c(u32::MAX, data)`.
    pub fn crc32c(&mut self, data: &[u8]) -> u32 {
        let (head, tail) = (&data[..self.start.min(data.len())], self.catch_up(data));
        crc32c(!crc32c_of_blocks([inverted_crc(head)].iter().chain(&self.crcs).copied()), tail)
    }

    /// The inverted checksum of a range of the data, if that is one of the blocks.
    pub(crate) fn get(&self, offset: usize, len: usize) -> Option<u32> {
        let from_start = offset.checked_sub(self.start).filter(|at| at.is_multiple_of(BLOCK) && len == BLOCK)?;
        self.crcs.get(from_start / BLOCK).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data() -> Vec<u8> {
        (0..300 * BLOCK).map(|i| (i * i / 7) as u8).collect()
    }

    #[test]
    fn the_checksums_of_blocks_give_that_of_all_together() {
        let data = data();
        for blocks in [0, 1, 2, 300] {
            let data = &data[..blocks * BLOCK];
            assert_eq!(crc32c_of_blocks(data.chunks(BLOCK).map(inverted_crc)), inverted_crc(data));
        }
    }

    #[test]
    fn the_result_does_not_depend_on_where_data_begins_and_how_it_arrives() {
        let data = data();
        for offset in [0, 1, 4082, BLOCK, usize::from(u16::MAX)] {
            for (len, step) in [(0, 1), (5, 1), (BLOCK, 7), (5 * BLOCK + 14, 1448), (9 * BLOCK - 1, 3 * BLOCK)] {
                let (data, mut crcs) = (&data[..len], BlockCrcs::new(offset));
                (0..len).step_by(step).for_each(|arrived| _ = crcs.catch_up(&data[..arrived]));
                assert_eq!(crcs.crc32c(data), crc32c(u32::MAX, data));
                for at in 0..len {
                    let block = data.get(at..at + BLOCK).filter(|_| (offset + at).is_multiple_of(BLOCK));
                    assert_eq!((crcs.get(at, BLOCK), crcs.get(at, 1)), (block.map(inverted_crc), None));
                }
            }
        }
    }
}
