//! A set of block numbers.
//!
//! It has a page for each GiB of a disk. Only pages that are neither empty nor full take memory, 32 KiB each.

use std::ops::Range;

const WORDS: usize = 4096;
/// The numbers of a page: a bit for each block of 1 GiB.
pub const PAGE: u64 = 64 * WORDS as u64;
/// The memory of a page that is neither empty nor full.
pub const PAGE_BYTES: usize = 8 * WORDS;

#[derive(Debug, Clone, Default, PartialEq)]
struct Page {
    /// How many bits are set.
    used: u32,
    /// `None` if all bits are the same.
    words: Option<Box<[u64; WORDS]>>,
}

const EMPTY: &Page = &Page { used: 0, words: None };

impl Page {
    fn is_full(&self) -> bool {
        u64::from(self.used) == PAGE
    }

    fn word(&self, n: usize) -> u64 {
        self.words.as_ref().map_or(if self.is_full() { u64::MAX } else { 0 }, |words| words[n])
    }

    /// Sets or clears bits of a word; returns how many have changed.
    fn change(&mut self, n: usize, bits: u64, set: bool) -> u32 {
        let before = self.word(n);
        let changed = bits & if set { !before } else { before };
        if changed == 0 {
            return 0;
        }
        self.words.get_or_insert_with(|| Box::new([before; WORDS]))[n] ^= changed;
        let count = changed.count_ones();
        self.used = if set { self.used + count } else { self.used - count };
        if self.used == 0 || self.is_full() {
            self.words = None;
        }
        count
    }
}

#[derive(Debug, Clone, Default)]
pub struct Bitmap {
    pages: Vec<Page>,
    len: u64,
}

/// The page of a block, the word in it, and the bit in that.
fn place(block: u64) -> (usize, usize, u64) {
    ((block / PAGE) as usize, (block % PAGE / 64) as usize, 1 << (block % 64))
}

impl Bitmap {
    /// How many blocks it contains.
    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn mem_bytes(&self) -> usize {
        self.pages.len() * size_of::<Page>()
            + self.pages.iter().filter(|page| page.words.is_some()).count() * PAGE_BYTES
    }

    fn page(&self, n: usize) -> &Page {
        self.pages.get(n).unwrap_or(EMPTY)
    }

    pub fn contains(&self, block: u64) -> bool {
        let (page, word, bit) = place(block);
        self.page(page).word(word) & bit != 0
    }

    /// `false` if it was there already.
    pub fn insert(&mut self, block: u64) -> bool {
        self.change_word(block, 1 << (block % 64), true) == 1
    }

    /// `false` if it was not there.
    #[cfg(test)]
    pub fn remove(&mut self, block: u64) -> bool {
        self.change_word(block, 1 << (block % 64), false) == 1
    }

    /// Inserts (`set`) or removes blocks; returns for how many of them that is a change.
    pub fn change(&mut self, blocks: Range<u64>, set: bool) -> u64 {
        let (mut at, mut changed) = (blocks.start, 0);
        while at < blocks.end {
            let n = (64 - at % 64).min(blocks.end - at);
            changed += self.change_word(at, u64::MAX >> (64 - n) << (at % 64), set);
            at += n;
        }
        changed
    }

    /// The same for bits of the word that has `block`.
    fn change_word(&mut self, block: u64, bits: u64, set: bool) -> u64 {
        let (page, word, _) = place(block);
        if set && self.pages.len() <= page {
            self.pages.resize_with(page + 1, Page::default);
        }
        let changed = self.pages.get_mut(page).map_or(0, |page| page.change(word, bits, set).into());
        self.len = if set { self.len + changed } else { self.len - changed };
        changed
    }

    /// The first block from `from` on that it does not contain.
    pub fn next_absent(&self, from: u64) -> u64 {
        let mut at = from;
        loop {
            let (page, word, _) = place(at);
            if self.page(page).is_full() {
                at = (at / PAGE + 1) * PAGE;
                continue;
            }
            let taken = self.page(page).word(word) | ((1 << (at % 64)) - 1);
            if taken != u64::MAX {
                return at / 64 * 64 + u64::from(taken.trailing_ones());
            }
            at = (at / 64 + 1) * 64;
        }
    }

    /// Whether it contains none of the 64 blocks from `64 * n` on.
    pub fn is_word_empty(&self, n: u64) -> bool {
        self.word(n) == 0
    }

    /// The first such word between two blocks: its first block.
    pub fn next_empty_word(&self, from: u64, to: u64) -> Option<u64> {
        (from.div_ceil(64)..to / 64).find(|n| self.is_word_empty(*n)).map(|n| 64 * n)
    }

    fn word(&self, n: u64) -> u64 {
        let (page, word, _) = place(64 * n);
        self.page(page).word(word)
    }

    /// The last `n` contiguous blocks below `end` that it does not contain: the first of them.
    pub fn last_absent_run(&self, end: u64, n: u64) -> Option<u64> {
        // All blocks in `at..free_end` are absent.
        let (mut at, mut free_end) = (end, end);
        while free_end - at < n {
            let word = at.checked_sub(1)? / 64;
            if self.page(place(at - 1).0).is_full() {
                at = (at - 1) / PAGE * PAGE;
                free_end = at;
                continue;
            }
            let below = self.word(word) & (u64::MAX >> (63 - (at - 1) % 64));
            match below.checked_ilog2() {
                None => at = word * 64,
                Some(highest) if free_end - (word * 64 + u64::from(highest) + 1) >= n => break,
                // Only the absent blocks at the beginning of this word can belong to so long a run.
                Some(_) if n >= 64 => (at, free_end) = (word * 64, word * 64 + u64::from(below.trailing_zeros())),
                Some(highest) => {
                    at = word * 64 + u64::from(highest + 1 - (below << (63 - highest)).leading_ones());
                    free_end = at;
                }
            }
        }
        Some(free_end - n)
    }

    /// The highest block that it contains.
    pub fn last(&self) -> Option<u64> {
        let (n, page) = self.pages.iter().enumerate().rfind(|(_, page)| page.used > 0)?;
        let word = (0..WORDS).rfind(|word| page.word(*word) != 0)?;
        Some(n as u64 * PAGE + word as u64 * 64 + u64::from(page.word(word).ilog2()))
    }

    /// Encodes so many pages that are not empty, from the one that begins with the block `first` on. Also returns the first
    /// block of the next one.
    ///
    /// For each page that is not empty: its number (u32), how many blocks of it are there (u32), and, unless all are, a
    /// bit for each.
    pub fn encode(&self, first: u64, pages_max: usize) -> (Vec<u8>, Option<u64>) {
        let mut out = Vec::new();
        let mut pages = self.pages.iter().enumerate().skip(place(first).0).filter(|(_, page)| page.used > 0);
        for (n, page) in pages.by_ref().take(pages_max) {
            out.extend_from_slice(&(n as u32).to_le_bytes());
            out.extend_from_slice(&page.used.to_le_bytes());
            page.words
                .iter()
                .flat_map(|words| words.iter())
                .for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
        }
        (out, pages.next().map(|(n, _)| n as u64 * PAGE))
    }

    /// How many bytes all pages take when they are encoded.
    pub fn encoded_len(&self) -> usize {
        let pages = self.pages.iter().filter(|page| page.used > 0);
        pages.map(|page| 8 + page.words.as_ref().map_or(0, |_| PAGE_BYTES)).sum()
    }

    /// Adds encoded pages, which must follow all that it has; `None` if they do not, or are malformed.
    pub fn append_encoded(&mut self, mut from: &[u8]) -> Option<()> {
        while !from.is_empty() {
            let number = u32::from_le_bytes(*from.split_off(..4)?.first_chunk()?) as usize;
            let mut page = Page { used: u32::from_le_bytes(*from.split_off(..4)?.first_chunk()?), words: None };
            if !page.is_full() {
                let words = from.split_off(..PAGE_BYTES)?.as_chunks::<8>().0;
                let words: Box<[u64]> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
                let used: u32 = words.iter().map(|word| word.count_ones()).sum();
                page.words = Some(words.try_into().ok().filter(|_| used == page.used && used > 0)?);
            }
            if number < self.pages.len() {
                return None;
            }
            self.len += u64::from(page.used);
            self.pages.resize_with(number, Page::default);
            self.pages.push(page);
        }
        Some(())
    }
}

/// The same blocks, however many empty pages follow.
impl PartialEq for Bitmap {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.pages.iter().zip(&other.pages).all(|(ours, theirs)| ours == theirs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_set_is_small_and_comes_back() {
        let mut set = Bitmap::default();
        let blocks = [0, 63, 64, PAGE - 1, PAGE, 5 * PAGE + 77, 1 << 38];
        assert!(blocks.iter().all(|b| set.insert(*b)) && !set.insert(64));
        (7 * PAGE..8 * PAGE).for_each(|b| assert!(set.insert(b)));
        let (raw, _) = set.encode(0, usize::MAX);
        assert!(raw.len() < 5 * 33_000 && raw.len() == set.encoded_len(), "{}", raw.len());
        let mut back = Bitmap::default();
        back.append_encoded(&raw).unwrap();
        assert!(back == set && blocks.iter().all(|b| back.contains(*b)));
        assert_eq!((back.len(), back.last()), (7 + PAGE, Some(1 << 38)));
        assert!(set.remove(1 << 38) && !set.remove(1 << 38) && !set.remove(1 << 50) && back != set);
        assert_eq!((set.last(), Bitmap::default().append_encoded(&raw[1..])), (Some(8 * PAGE - 1), None));
    }

    #[test]
    fn only_pages_that_are_neither_empty_nor_full_take_memory() {
        let mut set = Bitmap::default();
        let pages = |set: &Bitmap| set.mem_bytes() / PAGE_BYTES;
        assert_eq!((set.change(70..5 * PAGE + 3, true), pages(&set)), (5 * PAGE - 67, 2));
        assert_eq!([69, 70, 5 * PAGE + 2, 5 * PAGE + 3].map(|block| set.contains(block)), [false, true, true, false]);
        assert_eq!((set.change(0..71, true), pages(&set)), (70, 1));
        assert!(set.remove(PAGE + 9) && set.contains(PAGE + 8) && set.contains(2 * PAGE - 1) && pages(&set) == 2);
        assert_eq!((set.change(PAGE..9 * PAGE, false), pages(&set), set.len()), (4 * PAGE + 2, 0, PAGE));
    }

    #[test]
    fn the_next_absent_block_may_be_pages_away() {
        let mut set = Bitmap::default();
        (10..2 * PAGE + 5).for_each(|b| assert!(set.insert(b)));
        assert_eq!(
            [0, 9, 10, PAGE, 3 * PAGE].map(|from| set.next_absent(from)),
            [0, 9, 2 * PAGE + 5, 2 * PAGE + 5, 3 * PAGE]
        );
        set.remove(PAGE + 64);
        assert_eq!(set.next_absent(11), PAGE + 64);
    }

    #[test]
    fn the_last_absent_run_may_be_in_the_middle_of_words() {
        let mut set = Bitmap::default();
        [100, 300, 302].iter().for_each(|b| assert!(set.insert(*b)));
        let runs = [(400, 97), (400, 98), (301, 1), (302, 1), (300, 200), (100, 101), (1000, 697), (1000, 698)];
        let expected = [Some(303), Some(202), Some(299), Some(301), None, None, Some(303), None];
        assert_eq!(runs.map(|(end, n)| set.last_absent_run(end, n)), expected);
    }

    #[test]
    fn the_last_absent_run_is_the_one_that_a_plain_search_finds() {
        let mut set = Bitmap::default();
        let mut random = 7_u64;
        let mut below = |n: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) % n
        };
        let mut at = 0;
        while at < 5000 {
            let (gap, used) = (below(40) * below(5), 1 + below(60) * below(3));
            (at + gap..at + gap + used).for_each(|block| _ = set.insert(block));
            at += gap + used;
        }
        for _ in 0..3000 {
            let (end, n) = (below(5000), 1 + below(170));
            let plain = (0..(end + 1).saturating_sub(n)).rfind(|first| (*first..first + n).all(|b| !set.contains(b)));
            assert_eq!(set.last_absent_run(end, n), plain, "{n} below {end}");
        }
        (PAGE..3 * PAGE).for_each(|block| _ = set.insert(block));
        assert_eq!(set.last_absent_run(3 * PAGE + 5, 6), Some(PAGE - 6));
    }
}
