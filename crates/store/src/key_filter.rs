//! A Bloom filter over the keys of all objects.
//!
//! Creating an object first checks whether it exists. Without the filter this means walking the pages of the base and
//! the trees of the layers above it, a tenth of the cost of a small write. The filter answers nearly always with one
//! cache line.
//!
//! Invariant: every key that has a row, or had one since the store was opened, is in the filter. A key that is not in
//! the filter has no row. Since keys never leave it, it gives up at a certain size, and then has them all.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;

/// Bits set per key, all in one cache line.
const PROBES: u32 = 6;
/// With this many bits per key and six probes, about one in two hundred absent keys passes.
const BITS_PER_KEY: usize = 16;
const FIRST_KEYS: usize = 32 << 10;
/// Together, these have 8 MiB, for four million keys.
const FILTERS_MAX: usize = 7;

type Line = [u64; 8];

/// Filters of growing size; keys are added to the last one.
#[derive(Debug, Default)]
pub struct KeyFilter {
    filters: Vec<Vec<Line>>,
    /// How many more keys the last filter takes.
    room: usize,
    has_given_up: bool,
}

/// The hash is not seeded: somebody who chooses colliding names only makes look-ups as slow as they would be without a
/// filter.
fn hash(key: &[u8]) -> u64 {
    FixedState::with_seed(0).hash_one(key)
}

/// The cache line and the bits of a hash.
fn places(hash: u64, lines: usize) -> (usize, impl Iterator<Item = (usize, u64)>) {
    let line = (((hash >> 32) * lines as u64) >> 32) as usize;
    // Nine bits per probe, taken from the half of the hash that did not choose the line. It has only 32 bits, so it is
    // multiplied first.
    let stirred = (hash & 0xffff_ffff).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (line, (0..PROBES).map(move |i| (stirred >> (10 + 9 * i)) & 511).map(|bit| ((bit / 64) as usize, 1 << (bit % 64))))
}

impl KeyFilter {
    pub fn insert(&mut self, key: &[u8]) {
        let hash = hash(key);
        if self.has(hash) {
            return;
        }
        if self.room == 0 {
            if self.filters.len() == FILTERS_MAX {
                *self = Self { has_given_up: true, ..Self::default() };
                return;
            }
            self.room = FIRST_KEYS << self.filters.len();
            self.filters.push(vec![Line::default(); self.room * BITS_PER_KEY / 512]);
        }
        self.room -= 1;
        let Some(filter) = self.filters.last_mut() else { return };
        let (line, bits) = places(hash, filter.len());
        bits.for_each(|(word, bit)| filter[line][word] |= bit);
    }

    pub fn may_contain(&self, key: &[u8]) -> bool {
        self.has(hash(key))
    }

    fn has(&self, hash: u64) -> bool {
        let is_in = |filter: &Vec<Line>| {
            let (line, mut bits) = places(hash, filter.len());
            bits.all(|(word, bit)| filter[line][word] & bit != 0)
        };
        self.has_given_up || self.filters.iter().rev().any(is_in)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(i: u32) -> Vec<u8> {
        format!("benchmark_data_host_{i}").into_bytes()
    }

    #[test]
    fn what_was_put_in_is_found_and_little_else() {
        let mut p = KeyFilter::default();
        (0..200_000).for_each(|i| p.insert(&key(i)));
        assert!((0..200_000).all(|i| p.may_contain(&key(i))));
        let wrong = (200_000..300_000).filter(|i| p.may_contain(&key(*i))).count();
        assert!(wrong < 2_500, "{wrong} of 100,000");
    }

    #[test]
    fn a_full_one_frees_its_memory_and_denies_no_key() {
        let mut p = KeyFilter { filters: vec![vec![Line::default()]; FILTERS_MAX], ..KeyFilter::default() };
        (0..2).for_each(|i| p.insert(&key(i)));
        assert!(p.filters.is_empty() && (0..3).all(|i| p.may_contain(&key(i))));
    }

    #[test]
    fn an_empty_one_holds_nothing() {
        assert!(!KeyFilter::default().may_contain(b"a"));
    }
}
