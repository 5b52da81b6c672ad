//! A set of block numbers.
//!
//! It takes memory only where there are any, so a disk may be as large as it likes: 32 MiB for each TiB in use.

const WORDS: usize = 4096;
/// The numbers of a page: a bit for each block of 1 GiB.
const PAGE: u64 = 64 * WORDS as u64;

#[derive(Debug, Clone)]
struct Page {
    /// How many bits are set.
    used: u32,
    words: [u64; WORDS],
}

impl Page {
    fn new() -> Box<Self> {
        Box::new(Self { used: 0, words: [0; WORDS] })
    }
}

#[derive(Debug, Clone, Default)]
pub struct Bitmap {
    pages: Vec<Option<Box<Page>>>,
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

    pub fn contains(&self, block: u64) -> bool {
        let (page, word, bit) = place(block);
        self.pages.get(page).and_then(Option::as_ref).is_some_and(|page| page.words[word] & bit != 0)
    }

    /// `false` if it was there already.
    pub fn insert(&mut self, block: u64) -> bool {
        let (page, word, bit) = place(block);
        if self.pages.len() <= page {
            self.pages.resize_with(page + 1, || None);
        }
        let page = self.pages[page].get_or_insert_with(Page::new);
        let new = page.words[word] & bit == 0;
        page.words[word] |= bit;
        page.used += u32::from(new);
        self.len += u64::from(new);
        new
    }

    /// `false` if it was not there.
    pub fn remove(&mut self, block: u64) -> bool {
        let (at, word, bit) = place(block);
        let Some(page) = self.pages.get_mut(at).and_then(Option::as_mut) else { return false };
        let had = page.words[word] & bit != 0;
        page.words[word] &= !bit;
        page.used -= u32::from(had);
        self.len -= u64::from(had);
        had
    }

    /// The first block from `from` on that it does not contain.
    pub fn next_absent(&self, from: u64) -> u64 {
        let mut at = from;
        loop {
            let (page, word, _) = place(at);
            let Some(page) = self.pages.get(page).and_then(Option::as_ref) else { return at };
            if u64::from(page.used) == PAGE {
                at = (at / PAGE + 1) * PAGE;
                continue;
            }
            let taken = page.words[word] | ((1 << (at % 64)) - 1);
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
        self.pages.get(page).and_then(Option::as_ref).map_or(0, |page| page.words[word])
    }

    /// The last `n` contiguous blocks below `end` that it does not contain: the first of them.
    pub fn last_absent_run(&self, end: u64, n: u64) -> Option<u64> {
        // All blocks in `at..free_end` are absent.
        let (mut at, mut free_end) = (end, end);
        while free_end - at < n {
            let word = at.checked_sub(1)? / 64;
            if self.pages.get(place(at - 1).0).and_then(Option::as_ref).is_some_and(|page| u64::from(page.used) == PAGE)
            {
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
        let in_page = |(n, page): (usize, &Option<Box<Page>>)| {
            let (word, bits) = page.as_ref()?.words.iter().enumerate().rfind(|(_, bits)| **bits != 0)?;
            Some(n as u64 * PAGE + word as u64 * 64 + u64::from(bits.ilog2()))
        };
        self.pages.iter().enumerate().rev().find_map(in_page)
    }

    /// For each page that is not empty: its number (u32), how many blocks of it are there (u32), and, unless all are, a
    /// bit for each.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (n, page) in self.pages.iter().enumerate() {
            let Some(page) = page.as_ref().filter(|page| page.used > 0) else { continue };
            out.extend_from_slice(&(n as u32).to_le_bytes());
            out.extend_from_slice(&page.used.to_le_bytes());
            if u64::from(page.used) < PAGE {
                page.words.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
            }
        }
        out
    }

    /// `None` if this is no encoded bitmap.
    pub fn decode(mut from: &[u8]) -> Option<Self> {
        let mut found = Self::default();
        while !from.is_empty() {
            let number = u32::from_le_bytes(*from.split_off(..4)?.first_chunk()?) as usize;
            let used = u32::from_le_bytes(*from.split_off(..4)?.first_chunk()?);
            let mut page = Page::new();
            if u64::from(used) == PAGE {
                page.words.fill(u64::MAX);
            } else {
                let words = from.split_off(..8 * WORDS)?.as_chunks::<8>().0;
                page.words.iter_mut().zip(words).for_each(|(to, word)| *to = u64::from_le_bytes(*word));
            }
            page.used = page.words.iter().map(|word| word.count_ones()).sum();
            if page.used != used || number < found.pages.len() {
                return None;
            }
            found.pages.resize_with(number, || None);
            found.pages.push(Some(page));
            found.len += u64::from(used);
        }
        Some(found)
    }
}

/// The same blocks, whatever pages there are.
impl PartialEq for Bitmap {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.encode() == other.encode()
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
        let raw = set.encode();
        assert!(raw.len() < 5 * 33_000, "{}", raw.len());
        let back = Bitmap::decode(&raw).unwrap();
        assert!(back == set && blocks.iter().all(|b| back.contains(*b)));
        assert_eq!((back.len(), back.last()), (7 + PAGE, Some(1 << 38)));
        assert!(set.remove(1 << 38) && !set.remove(1 << 38) && !set.remove(1 << 50) && back != set);
        assert_eq!((set.last(), Bitmap::decode(&raw[1..]).is_none()), (Some(8 * PAGE - 1), true));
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
