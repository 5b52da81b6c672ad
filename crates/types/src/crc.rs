//! Ceph's crc32c: the Castagnoli polynomial, with a seed from the caller and without the final inversion.

use crc_fast::{CrcAlgorithm, Digest};

/// `ceph_crc32c(seed, data)`.
pub fn crc32c(seed: u32, data: &[u8]) -> u32 {
    // The crate computes the iSCSI variant, which inverts the result. For that variant's own seed, which the segments
    // of all frames have, it needs no `Digest`: a large struct, and slower to set up than a short input is to sum.
    if seed == u32::MAX {
        return !crc_fast::crc32_iscsi(data);
    }
    // Another seed has the same effect as changing the first four bytes. That is worth a copy for the preambles of frames.
    let mut short = [0; 32];
    if let Some(copy) = short.get_mut(..data.len())
        && let Some(first) = data.first_chunk()
    {
        copy.copy_from_slice(data);
        copy[..4].copy_from_slice(&(u32::from_le_bytes(*first) ^ !seed).to_le_bytes());
        return !crc_fast::crc32_iscsi(copy);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, seed.into());
    digest.update(data);
    !(digest.finalize() as u32)
}

/// `crc32c(seed, data)`, from the length of `data` and its `crc32c(u32::MAX, data)`.
///
/// The checksum is linear: another seed changes it by the seeds' difference, shifted past the data. The crate can combine
/// checksums too, but builds its tables at each call.
pub fn crc32c_continued(seed: u32, crc: u32, len: usize) -> u32 {
    crc ^ crc32c_zeros(!seed, len as u64)
}

/// `crc32c` of `len` zero bytes, without reading them.
pub fn crc32c_zeros(seed: u32, len: u64) -> u32 {
    let shifts = BYTE_SHIFTS.iter().enumerate().filter(|(bit, _)| (len >> bit) & 1 == 1);
    shifts.fold(seed, |crc, (_, shift)| multiply(crc, *shift))
}

/// Polynomials are reflected: the highest bit is x⁰.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// At index `i`, the factor that shifts a checksum by 2ⁱ bytes.
const BYTE_SHIFTS: [u32; 64] = {
    let mut shifts = [1 << (31 - 8); 64];
    let mut i = 1;
    while i < shifts.len() {
        shifts[i] = multiply(shifts[i - 1], shifts[i - 1]);
        i += 1;
    }
    shifts
};

/// The product modulo [`POLYNOMIAL`].
const fn multiply(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    while a != 0 {
        product ^= b * (a >> 31);
        a <<= 1;
        b = (b >> 1) ^ (POLYNOMIAL * (b & 1));
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_need_not_be_read() {
        for (seed, len) in [(7, 0), (0, 5), (u32::MAX, 4096), (1234, 100_001)] {
            assert_eq!(crc32c_zeros(seed, len), crc32c(seed, &vec![0; len as usize]));
        }
    }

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

    #[test]
    fn the_sum_for_any_seed_follows_from_that_for_all_ones() {
        let data: Vec<u8> = (0..1u32 << 22).map(|i| (i % 251) as u8).collect();
        for len in (0..300).chain([data.len() - 1, data.len()]) {
            for seed in [0, 0x1234_5678, u32::MAX] {
                assert_eq!(crc32c_continued(seed, crc32c(u32::MAX, &data[..len]), len), crc32c(seed, &data[..len]));
            }
        }
    }
}
