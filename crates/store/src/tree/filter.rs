//! The Bloom filter of a segment: a key that is not in it has no row there.
//!
//! Part of the format: neither the hash nor the choice of bits may change.

/// Bits set per key, all in one cache line.
const PROBES: u32 = 6;
/// With this many bits per key, about one in a hundred absent keys passes.
const BITS_PER_KEY: usize = 10;
const LINE_BYTES: usize = 64;

/// Spreads the bits of `word` over 64 bits.
fn fold(word: u64) -> u64 {
    let wide = u128::from(word) * 0x9e37_79b9_7f4a_7c15;
    (wide as u64) ^ (wide >> 64) as u64
}

pub fn hash(key: &[u8]) -> u64 {
    let (words, rest) = key.as_chunks::<8>();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    let start = fold(key.len() as u64 ^ 0xe703_7ed1_a0b4_28db);
    words.iter().chain([&last]).fold(start, |h, word| fold(h ^ u64::from_le_bytes(*word)))
}

/// The cache line of a hash, and the bits in it.
fn places(hash: u64, lines: usize) -> (usize, impl Iterator<Item = (usize, u8)>) {
    let line = ((u128::from(hash) * lines as u128) >> 64) as usize;
    // Nine bits per probe, independent of those that chose the line.
    let bits = fold(hash ^ 0x8ebc_6af0_9c88_c6e3);
    let places = (0..PROBES).map(move |i| (bits >> (9 * i)) as usize & 511);
    (line * LINE_BYTES, places.map(|bit| (bit / 8, 1 << (bit % 8))))
}

#[derive(Debug, Default)]
pub struct Filter(Vec<u8>);

impl Filter {
    pub fn new(hashes: &[u64]) -> Self {
        let lines = (hashes.len() * BITS_PER_KEY).div_ceil(8 * LINE_BYTES).max(1);
        let mut bytes = vec![0; lines * LINE_BYTES];
        for hash in hashes {
            let (line, bits) = places(*hash, lines);
            bits.for_each(|(byte, bit)| bytes[line + byte] |= bit);
        }
        Self(bytes)
    }

    /// `None` if this cannot be a filter.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (!bytes.is_empty() && bytes.len().is_multiple_of(LINE_BYTES)).then(|| Self(bytes.to_vec()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn may_contain(&self, hash: u64) -> bool {
        let (line, bits) = places(hash, self.0.len() / LINE_BYTES);
        let line = &self.0[line..line + LINE_BYTES];
        // No early exit: that branch cannot be predicted, and would keep the processor from loading the next filter meanwhile.
        bits.fold(0, |missing, (byte, bit)| missing | (bit & !line[byte])) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_contains_what_was_put_in_and_little_else() {
        let key = |i: u32| hash(format!("benchmark_data_host_{i}").as_bytes());
        let filter = Filter::new(&(0..20_000).map(key).collect::<Vec<_>>());
        assert!((0..20_000).all(|i| filter.may_contain(key(i))));
        let wrong = (20_000..120_000).filter(|i| filter.may_contain(key(*i))).count();
        assert!(wrong < 2_000, "{wrong} of 100,000");
    }

    #[test]
    fn the_hash_is_the_one_that_stored_filters_have() {
        assert_eq!(
            [hash(b""), hash(b"12345678"), hash(b"123456789")].map(|h| h % 1_000_003),
            [644_350, 554_840, 961_611]
        );
    }
}
