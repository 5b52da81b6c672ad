//! crc32c, as all our on-disk formats use it.

use std::sync::LazyLock;

use crc_fast::{CrcAlgorithm, Digest};

use crate::onode::BLOCK;

pub fn crc32c(data: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(data)
}

/// The checksum of the parts' concatenation.
pub fn crc32c_of(parts: &[&[u8]]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    parts.iter().for_each(|part| digest.update(part));
    digest.finalize() as u32
}

/// The checksum of blocks, one after the other, from those of each. It takes a hundredth of the time of summing them.
pub fn crc32c_of_blocks(crcs: impl Iterator<Item = u32>) -> u32 {
    /// What each byte of a checksum contributes when another block follows.
    static SHIFTED: LazyLock<[[u32; 256]; 4]> = LazyLock::new(|| {
        std::array::from_fn(|i| std::array::from_fn(|byte| types::crc32c_zeros((byte as u32) << (8 * i), BLOCK)))
    });
    let shifted = &*SHIFTED;
    crcs.fold(0, |before, crc| {
        before.to_le_bytes().iter().zip(shifted).fold(crc, |sum, (byte, table)| sum ^ table[usize::from(*byte)])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksums_of_blocks_give_that_of_all_together() {
        let data: Vec<u8> = (0..300 * BLOCK).map(|i| (i * i / 7) as u8).collect();
        for blocks in [0, 1, 2, 300] {
            let data = &data[..blocks * BLOCK as usize];
            assert_eq!(crc32c_of_blocks(data.chunks(BLOCK as usize).map(crc32c)), crc32c(data));
        }
    }
}
