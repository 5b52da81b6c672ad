//! A double-ended queue in blocks of one size, for the log's entries and dups.
//!
//! Logs are most of an OSD's memory. A `VecDeque` either doubles, which wastes up to half of it, or grows in small
//! steps, each of which copies everything to new pages. Here an item never moves, and less than two blocks are unused.
//!
//! Invariant: no block is empty, and all but the first and the last are full.

use std::collections::VecDeque;
use std::ops::{Index, Range};

/// A power of two, so that the allocator does not round it up.
const BLOCK_BYTES: usize = 8192;

#[derive(Debug, Clone)]
pub(crate) struct BlockDeque<T> {
    blocks: VecDeque<VecDeque<T>>,
    len: usize,
}

impl<T> BlockDeque<T> {
    /// The number of items in a full block.
    const BLOCK_LEN: usize = BLOCK_BYTES / size_of::<T>();

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, at: usize) -> Option<&T> {
        let first = self.blocks.front()?;
        match at.checked_sub(first.len()) {
            None => first.get(at),
            Some(rest) => self.blocks.get(1 + rest / Self::BLOCK_LEN)?.get(rest % Self::BLOCK_LEN),
        }
    }

    pub fn front(&self) -> Option<&T> {
        self.blocks.front()?.front()
    }

    pub fn back(&self) -> Option<&T> {
        self.blocks.back()?.back()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.blocks.iter().flatten()
    }

    pub fn range(&self, range: Range<usize>) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        range.map(move |at| &self[at])
    }

    /// The index of the first item for which `is_before` is false. It must be false for all later ones, too.
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = usize::midpoint(low, high);
            if is_before(&self[middle]) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The item with this key. The items must be sorted by their keys.
    pub fn search<K: Ord>(&self, key: K, key_of: impl Fn(&T) -> K) -> Option<&T> {
        // Saves the search for what has just been taken off the front.
        if key < key_of(self.front()?) {
            return None;
        }
        self.get(self.partition_point(|item| key_of(item) < key)).filter(|&item| key_of(item) == key)
    }

    pub fn push_back(&mut self, item: T) {
        if self.blocks.back().is_none_or(|block| block.len() == Self::BLOCK_LEN) {
            self.blocks.push_back(VecDeque::with_capacity(Self::BLOCK_LEN));
        }
        self.blocks.back_mut().expect("there is a block").push_back(item);
        self.len += 1;
    }

    pub fn push_front(&mut self, item: T) {
        if self.blocks.front().is_none_or(|block| block.len() == Self::BLOCK_LEN) {
            self.blocks.push_front(VecDeque::with_capacity(Self::BLOCK_LEN));
        }
        self.blocks.front_mut().expect("there is a block").push_front(item);
        self.len += 1;
    }

    pub fn pop_front_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        let block = self.blocks.front_mut()?;
        let item = block.pop_front_if(|item| is_due(item))?;
        if block.is_empty() {
            self.blocks.pop_front();
        }
        self.len -= 1;
        Some(item)
    }

    pub fn pop_back_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        let block = self.blocks.back_mut()?;
        let item = block.pop_back_if(|item| is_due(item))?;
        if block.is_empty() {
            self.blocks.pop_back();
        }
        self.len -= 1;
        Some(item)
    }

    /// Takes all items, in order.
    pub fn take_all(&mut self) -> Vec<T> {
        std::mem::take(self).blocks.into_iter().flatten().collect()
    }
}

impl<T> Default for BlockDeque<T> {
    fn default() -> Self {
        Self { blocks: VecDeque::new(), len: 0 }
    }
}

impl<T> From<Vec<T>> for BlockDeque<T> {
    fn from(items: Vec<T>) -> Self {
        let mut deque = Self::default();
        for item in items {
            deque.push_back(item);
        }
        deque
    }
}

impl<T> Index<usize> for BlockDeque<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        self.get(at).expect("the index is below the length")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four fill a block.
    type Item = [u64; 256];

    #[test]
    fn it_behaves_like_a_plain_deque() {
        let (mut ours, mut plain) = (BlockDeque::<Item>::default(), VecDeque::<Item>::new());
        let mut seed = 7_u64;
        for n in 0..2000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            match (seed >> 33) % 4 {
                0 => {
                    ours.push_back([n; 256]);
                    plain.push_back([n; 256]);
                }
                1 => {
                    ours.push_front([n; 256]);
                    plain.push_front([n; 256]);
                }
                2 => assert_eq!(ours.pop_front_if(|_| true), plain.pop_front()),
                _ => assert_eq!(ours.pop_back_if(|_| true), plain.pop_back()),
            }
            assert_eq!((ours.len(), ours.front(), ours.back()), (plain.len(), plain.front(), plain.back()));
            assert!(ours.iter().eq(&plain) && ours.range(0..ours.len()).eq(&plain));
            assert_eq!(ours.get(ours.len()), None);
        }
        assert_eq!(ours.take_all(), Vec::from(plain));
    }

    #[test]
    fn a_search_finds_exactly_what_is_there() {
        let mut even = BlockDeque::from((0..20).map(|n| [2 * n; 256]).collect::<Vec<Item>>());
        even.pop_front_if(|_| true);
        let found: Vec<u64> = (0..50_u64).filter_map(|n| even.search(n, |item| item[0])).map(|item| item[0]).collect();
        assert_eq!(found, (1..20).map(|n| 2 * n).collect::<Vec<u64>>());
    }

    #[test]
    fn less_than_two_blocks_are_unused() {
        let mut deque = BlockDeque::<Item>::default();
        for n in 0..200 {
            deque.push_back([n; 256]);
            deque.pop_front_if(|item| item[0] + 50 < n);
            let places: usize = deque.blocks.iter().map(VecDeque::capacity).sum();
            assert!(places < deque.len() + 8, "{places} places for {} items", deque.len());
        }
    }
}
