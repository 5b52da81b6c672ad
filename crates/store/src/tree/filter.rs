//! The Bloom filter of a segment: a key that is not in it has no row there.
//!
//! Part of the format: neither the hash nor the choice of bits may change.

/// Bits set per key, all in one cache line.
const PROBES: u32 = 6;
/// With this many bits per key, about one in 700 absent keys passes. A look-up asks the filters of up to 20 runs. Stored
/// filters may have another size.
const BITS_PER_KEY: usize = 16;
const LINE_BYTES: usize = 64;

/// Spreads the bits of `word` over 64 bits.
fn fold(word: u64) -> u64 {
    let wide = u128::from(word) * 0x9e37_79b9_7f4a_7c15;
    (wide as u64) ^ (wide >> 64) as u64
}

fn hash(key: &[u8]) -> u64 {
    let (words, rest) = key.as_chunks::<8>();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    let start = fold(key.len() as u64 ^ 0xe703_7ed1_a0b4_28db);
    words.iter().chain([&last]).fold(start, |h, word| fold(h ^ u64::from_le_bytes(*word)))
}

/// The bits of one cache line.
#[derive(Debug, Clone, Copy, Default)]
#[repr(align(64))]
struct Line([u64; LINE_BYTES / 8]);

/// What a filter keeps of a key.
#[derive(Debug, Clone, Copy)]
pub struct KeyHash(u64);

impl KeyHash {
    pub fn of(key: &[u8]) -> Self {
        Self(hash(key))
    }

    fn line(self, lines: usize) -> usize {
        ((u128::from(self.0) * lines as u128) >> 64) as usize
    }

    fn set_bits(self, line: &mut Line) {
        // Nine bits per probe, independent of those that chose the line.
        let bits = fold(self.0 ^ 0x8ebc_6af0_9c88_c6e3);
        for bit in (0..PROBES).map(|i| (bits >> (9 * i)) as usize & 511) {
            line.0[bit / 64] |= 1 << (bit % 64);
        }
    }
}

/// A key to look for. Its bits are the same in all filters, so they are computed once.
#[derive(Debug)]
pub struct Probe {
    hash: KeyHash,
    bits: Line,
}

impl Probe {
    pub fn of(key: &[u8]) -> Self {
        let mut probe = Self { hash: KeyHash::of(key), bits: Line::default() };
        probe.hash.set_bits(&mut probe.bits);
        probe
    }
}

#[derive(Debug)]
pub struct Filter(Box<[Line]>);

impl Filter {
    pub fn new(keys: &[KeyHash]) -> Self {
        let count = Self::len_for(keys.len()) / LINE_BYTES;
        let mut lines = vec![Line::default(); count];
        keys.iter().for_each(|key| key.set_bits(&mut lines[key.line(count)]));
        Self(lines.into())
    }

    /// The size of a filter of so many keys.
    pub fn len_for(keys: usize) -> usize {
        (keys * BITS_PER_KEY).div_ceil(8 * LINE_BYTES).max(1) * LINE_BYTES
    }

    /// `None` if this cannot be a filter.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (lines, rest) = bytes.as_chunks::<LINE_BYTES>();
        let line = |raw: &[u8; LINE_BYTES]| Line(std::array::from_fn(|i| u64::from_le_bytes(raw.as_chunks().0[i])));
        (!lines.is_empty() && rest.is_empty()).then(|| Self(lines.iter().map(line).collect()))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|line| line.0).flat_map(u64::to_le_bytes).collect()
    }

    pub fn mem_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    /// Few instructions and no early exit, so that the processor loads the next filter while it waits for this one.
    #[inline(always)]
    pub fn may_contain(&self, key: &Probe) -> bool {
        let line = &self.0[key.hash.line(self.0.len())];
        key.bits.0.iter().zip(&line.0).fold(0, |missing, (wanted, set)| missing | (wanted & !set)) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_contains_what_was_put_in_and_little_else() {
        let key = |i: u32| format!("benchmark_data_host_{i}").into_bytes();
        let stored = Filter::new(&(0..20_000).map(|i| KeyHash::of(&key(i))).collect::<Vec<_>>()).to_bytes();
        let filter = Filter::from_bytes(&stored).unwrap();
        assert!((0..20_000).all(|i| filter.may_contain(&Probe::of(&key(i)))));
        let wrong = (20_000..120_000).filter(|i| filter.may_contain(&Probe::of(&key(*i)))).count();
        assert!(wrong < 200, "{wrong} of 100,000");
    }

    #[test]
    fn the_bits_are_those_that_stored_filters_have() {
        let mut stored = [0; 3 * LINE_BYTES];
        [87, 298, 380, 429, 443, 509].into_iter().for_each(|bit: usize| stored[bit / 8] |= 1 << (bit % 8));
        assert!(Filter::from_bytes(&stored).unwrap().may_contain(&Probe::of(b"123456789")));
        assert_eq!(Filter::new(&[KeyHash::of(b"123456789"); 90]).to_bytes(), stored);
    }

    #[test]
    fn the_hash_is_the_one_that_stored_filters_have() {
        assert_eq!(
            [hash(b""), hash(b"12345678"), hash(b"123456789")].map(|h| h % 1_000_003),
            [644_350, 554_840, 961_611]
        );
    }
}
