//! Ceph's crc32c: the Castagnoli polynomial, with a seed from the caller and without the final inversion.

use crc_fast::{CrcAlgorithm, Digest};

/// `ceph_crc32c(seed, data)`.
pub fn crc32c(seed: u32, data: &[u8]) -> u32 {
    // The crate computes the iSCSI variant, which inverts the result. For that variant's own seed, which the segments
    // of all frames have, it needs no `Digest`: a large struct, and slower to set up than a short input is to sum.
    if seed == u32::MAX {
        return !crc_fast::crc32_iscsi(data);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, seed.into());
    digest.update(data);
    !(digest.finalize() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_is_that_of_ceph() {
        assert_eq!(crc32c(0, b"foo bar baz"), 4_119_623_852);
        assert_eq!(crc32c(1234, b"foo bar baz"), 881_700_046);
        assert_eq!(crc32c(u32::MAX, b"123456789") ^ u32::MAX, 0xe306_9283);
    }

    #[test]
    fn a_sum_can_be_continued_with_it_as_the_seed() {
        let data: Vec<u8> = (0..5000u32).map(|i| (i % 251) as u8).collect();
        let first = crc32c(u32::MAX, &data[..1]);
        for len in 1..data.len() {
            assert_eq!(crc32c(first, &data[1..len]), crc32c(u32::MAX, &data[..len]), "{len}");
        }
    }
}
