//! A set of block numbers.
//!
//! It has a page for each GiB of a disk, and a word for each 64 blocks. Only pages and words that are neither empty nor full
//! take memory: at most 34 KiB for a page, and 4 KiB if it holds objects of 4 MiB.

use std::ops::Range;

const WORDS: usize = 4096;
const GROUPS: usize = WORDS / 64;
/// The numbers of a page: a bit for each block of 1 GiB.
pub const PAGE: u64 = 64 * WORDS as u64;
/// The encoded bits of a page that is neither empty nor full.
pub const PAGE_BYTES: usize = 8 * WORDS;
/// After so many steps, [`Bitmap::last_absent_run`] stops. A step covers a gap, a word or a full page.
const SEARCH_STEPS: u64 = 4096;
/// The same for [`Bitmap::next_gap`], which writes wait for.
const GAP_STEPS: u64 = 256;

/// Whether a word is neither empty nor full.
fn is_mixed(word: u64) -> bool {
    word != 0 && word != u64::MAX
}

/// 64 words.
#[derive(Debug, Clone, Default, PartialEq)]
struct Group {
    /// A bit for each word that is full, …
    full: u64,
    /// … and for each that is in `mixed_words`.
    mixed: u64,
    mixed_words: Box<[u64]>,
}

impl Group {
    fn of(words: [u64; 64]) -> Self {
        let mask = |is_in: fn(u64) -> bool| words.iter().rfold(0, |mask, word| mask << 1 | u64::from(is_in(*word)));
        let mixed_words = words.into_iter().filter(|word| is_mixed(*word)).collect();
        Self { full: mask(|word| word == u64::MAX), mixed: mask(is_mixed), mixed_words }
    }

    /// Where a word is in `mixed_words`, or would be.
    fn index(&self, n: usize) -> usize {
        (self.mixed & ((1 << n) - 1)).count_ones() as usize
    }

    fn word(&self, n: usize) -> u64 {
        match (self.mixed >> n & 1, self.full >> n & 1) {
            (1, _) => self.mixed_words[self.index(n)],
            (_, 1) => u64::MAX,
            _ => 0,
        }
    }

    fn set_word(&mut self, n: usize, word: u64) {
        let (bit, index) = (1 << n, self.index(n));
        let (before, rest) = self.mixed_words.split_at(index);
        match (self.mixed & bit != 0, is_mixed(word)) {
            (true, true) => self.mixed_words[index] = word,
            (true, false) => self.mixed_words = [before, &rest[1..]].concat().into(),
            (false, true) => self.mixed_words = [before, &[word], rest].concat().into(),
            (false, false) => {}
        }
        self.mixed = self.mixed & !bit | u64::from(is_mixed(word)) << n;
        self.full = self.full & !bit | u64::from(word == u64::MAX) << n;
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Page {
    /// How many bits are set.
    used: u32,
    /// How many words are neither empty nor full, …
    mixed: u16,
    /// … and how many are not empty.
    not_empty: u16,
    /// `None` if all bits are the same.
    groups: Option<Box<[Group; GROUPS]>>,
}

const EMPTY: &Page = &Page { used: 0, mixed: 0, not_empty: 0, groups: None };

impl Page {
    /// A page that is neither empty nor full, from its encoded bits; `None` unless `used` of them are set.
    fn decode(used: u32, bits: &[u8]) -> Option<Self> {
        let words: &[[u8; 8]; WORDS] = bits.as_chunks().0.try_into().ok()?;
        let found: u32 = words.iter().map(|word| u64::from_le_bytes(*word).count_ones()).sum();
        let groups: [Group; GROUPS] =
            std::array::from_fn(|n| Group::of(words.as_chunks().0[n].map(u64::from_le_bytes)));
        let count = |mask: fn(&Group) -> u64| groups.iter().map(|group| mask(group).count_ones() as u16).sum();
        let (mixed, not_empty) = (count(|group| group.mixed), count(|group| group.mixed | group.full));
        (found == used && used > 0).then(|| Self { used, mixed, not_empty, groups: Some(Box::new(groups)) })
    }

    fn full() -> Self {
        Self { used: PAGE as u32, mixed: 0, not_empty: WORDS as u16, groups: None }
    }

    fn is_full(&self) -> bool {
        u64::from(self.used) == PAGE
    }

    fn word(&self, n: usize) -> u64 {
        self.groups.as_ref().map_or(if self.is_full() { u64::MAX } else { 0 }, |groups| groups[n / 64].word(n % 64))
    }

    /// Sets or clears bits of a word; returns how many have changed.
    fn change(&mut self, n: usize, bits: u64, set: bool) -> u32 {
        let before = self.word(n);
        let changed = bits & if set { !before } else { before };
        if changed == 0 {
            return 0;
        }
        // Without groups, `before` is all ones or all zeros, as every other word.
        let uniform = || Box::new(std::array::from_fn(|_| Group { full: before, ..Group::default() }));
        self.groups.get_or_insert_with(uniform)[n / 64].set_word(n % 64, before ^ changed);
        self.mixed = self.mixed + u16::from(is_mixed(before ^ changed)) - u16::from(is_mixed(before));
        self.not_empty = self.not_empty + u16::from(before != changed) - u16::from(before != 0);
        let count = changed.count_ones();
        self.used = if set { self.used + count } else { self.used - count };
        if self.used == 0 || self.is_full() {
            self.groups = None;
        }
        count
    }

    /// Sets or clears all bits; returns how many have changed.
    fn fill(&mut self, set: bool) -> u32 {
        let before = std::mem::replace(self, if set { Self::full() } else { Self::default() });
        before.used.abs_diff(self.used)
    }

    fn mem_bytes(&self) -> usize {
        size_of::<Self>() + self.groups.as_deref().map_or(0, size_of_val) + 8 * self.mixed as usize
    }
}

#[derive(Debug, Clone, Default)]
pub struct Bitmap {
    pages: Vec<Page>,
    len: u64,
    /// How many words are not empty.
    not_empty: u64,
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
        self.pages.iter().map(Page::mem_bytes).sum()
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
            if at.is_multiple_of(PAGE) && blocks.end - at >= PAGE {
                changed += self.change_page(at, set, |page| page.fill(set));
                at += PAGE;
                continue;
            }
            let n = (64 - at % 64).min(blocks.end - at);
            changed += self.change_word(at, u64::MAX >> (64 - n) << (at % 64), set);
            at += n;
        }
        changed
    }

    /// The same for bits of the word that has `block`.
    fn change_word(&mut self, block: u64, bits: u64, set: bool) -> u64 {
        let (_, word, _) = place(block);
        self.change_page(block, set, |page| page.change(word, bits, set))
    }

    fn change_page(&mut self, block: u64, set: bool, change: impl FnOnce(&mut Page) -> u32) -> u64 {
        let (page, ..) = place(block);
        if set && self.pages.len() <= page {
            self.pages.resize_with(page + 1, Page::default);
        }
        let Some(page) = self.pages.get_mut(page) else { return 0 };
        self.not_empty -= u64::from(page.not_empty);
        let changed = u64::from(change(page));
        self.not_empty += u64::from(page.not_empty);
        self.len = if set { self.len + changed } else { self.len - changed };
        changed
    }

    /// The first block from `from` on that it does not contain.
    pub fn next_absent(&self, from: u64) -> u64 {
        self.first_absent(from..u64::MAX)
    }

    /// The same, but the search ends with the range. The result is not in it if all of it is there.
    fn first_absent(&self, blocks: Range<u64>) -> u64 {
        let mut at = blocks.start;
        while at < blocks.end {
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
        at
    }

    /// The first block in a range that it contains, or else the range's end.
    pub fn next_present(&self, blocks: Range<u64>) -> u64 {
        let mut at = blocks.start;
        while at < blocks.end {
            let (page, word, _) = place(at);
            match self.page(page).word(word) >> (at % 64) {
                0 if self.page(page).used == 0 => at = (at / PAGE + 1) * PAGE,
                0 => at = (at / 64 + 1) * 64,
                bits => return blocks.end.min(at + u64::from(bits.trailing_zeros())),
            }
        }
        blocks.end
    }

    /// The runs of blocks in a range that it does not contain.
    pub fn absent_runs(&self, blocks: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let run_from = move |at: u64| {
            let first = self.first_absent(at..blocks.end);
            (first < blocks.end).then(|| first..self.next_present(first..blocks.end))
        };
        std::iter::successors(run_from(blocks.start), move |last| run_from(last.end))
    }

    /// How many blocks are absent from words that are not empty.
    pub fn in_gaps(&self) -> u64 {
        64 * self.not_empty - self.len
    }

    /// The first of `n` contiguous absent blocks in a range, within a word that is not empty.
    ///
    /// A call only searches briefly. The error is the block with which to continue.
    pub fn next_gap(&self, blocks: Range<u64>, n: u64) -> Result<u64, u64> {
        let mut at = blocks.start;
        for _ in 0..GAP_STEPS {
            let (page, word, _) = place(at);
            let (page, word) = (self.page(page), self.page(page).word(word));
            let absent = if word == 0 { 0 } else { !word >> (at % 64) };
            let firsts = (1..n).fold(absent, |firsts, _| firsts & firsts >> 1);
            at = match firsts {
                0 if page.mixed == 0 => (at / PAGE + 1) * PAGE,
                0 => (at / 64 + 1) * 64,
                _ => at + u64::from(firsts.trailing_zeros()),
            };
            if at >= blocks.end {
                break;
            }
            if firsts != 0 {
                return Ok(at);
            }
        }
        Err(at)
    }

    /// Whether it contains none of the 64 blocks from `64 * n` on.
    pub fn is_word_empty(&self, n: u64) -> bool {
        self.word(n) == 0
    }

    /// Whether it contains all of them.
    pub fn is_word_full(&self, n: u64) -> bool {
        self.word(n) == u64::MAX
    }

    /// The numbers of the empty words among these. Pages that have none take no time.
    pub fn empty_words(&self, words: Range<u64>) -> impl Iterator<Item = u64> {
        const OF_PAGE: u64 = WORDS as u64;
        let pages = words.start / OF_PAGE..words.end.div_ceil(OF_PAGE);
        let pages = pages.filter(|page| usize::from(self.page(*page as usize).not_empty) < WORDS);
        let in_page = move |page: u64| words.start.max(page * OF_PAGE)..words.end.min((page + 1) * OF_PAGE);
        pages.flat_map(in_page).filter(|n| self.is_word_empty(*n))
    }

    fn word(&self, n: u64) -> u64 {
        let (page, word, _) = place(64 * n);
        self.page(page).word(word)
    }

    /// The last `n` contiguous blocks below `end` that it does not contain: the first of them.
    ///
    /// A call only searches briefly. The error is the `end` with which to continue, or 0 if there is no such run.
    pub fn last_absent_run(&self, end: u64, n: u64) -> Result<u64, u64> {
        // All blocks in `at..free_end` are absent.
        let (mut at, mut free_end, mut steps) = (end, end, 0);
        while free_end - at < n {
            if at == 0 {
                return Err(0);
            }
            // Each call must make progress, however long the run is.
            if steps >= SEARCH_STEPS && free_end < end {
                return Err(free_end);
            }
            steps += 1;
            let word = (at - 1) / 64;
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
        Ok(free_end - n)
    }

    /// The greatest number of contiguous blocks within a page that it does not contain.
    pub fn longest_absent_run(&self, page: usize) -> u32 {
        let (page, mut longest, mut at_end) = (self.page(page), 0, 0);
        for word in (0..WORDS).map(|n| page.word(n)) {
            longest = longest.max(at_end + word.trailing_zeros());
            at_end = if word == 0 { at_end + 64 } else { word.leading_zeros() };
            if word.count_zeros() > longest {
                // Each step shortens all runs by one.
                let steps = std::iter::successors(Some(!word), |absent| Some(absent & absent << 1));
                longest = longest.max(steps.take_while(|absent| *absent != 0).count() as u32);
            }
        }
        longest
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
            if !page.is_full() {
                (0..WORDS).for_each(|n| out.extend_from_slice(&page.word(n).to_le_bytes()));
            }
        }
        (out, pages.next().map(|(n, _)| n as u64 * PAGE))
    }

    /// How many bytes all pages take when they are encoded.
    pub fn encoded_len(&self) -> usize {
        let pages = self.pages.iter().filter(|page| page.used > 0);
        pages.map(|page| 8 + if page.is_full() { 0 } else { PAGE_BYTES }).sum()
    }

    /// Adds encoded pages, which must follow all that it has; `None` if they do not, or are malformed.
    pub fn append_encoded(&mut self, mut from: &[u8]) -> Option<()> {
        while !from.is_empty() {
            let number = u32::from_le_bytes(*from.split_off(..4)?.first_chunk()?) as usize;
            let used = u32::from_le_bytes(*from.split_off(..4)?.first_chunk()?);
            let page = match u64::from(used) {
                PAGE => Page::full(),
                _ => Page::decode(used, from.split_off(..PAGE_BYTES)?)?,
            };
            if number < self.pages.len() {
                return None;
            }
            self.len += u64::from(page.used);
            self.not_empty += u64::from(page.not_empty);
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

    /// Gives a number below its argument.
    fn random() -> impl FnMut(u64) -> u64 {
        let mut state = 7_u64;
        move |n| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % n
        }
    }

    #[test]
    fn absent_runs_are_those_that_single_blocks_show() {
        let (mut set, mut below) = (Bitmap::default(), random());
        set.change(PAGE..2 * PAGE + 70, true);
        for _ in 0..3000 {
            let first = below(PAGE);
            set.change(first..first + below(130), true);
        }
        for range in [0..4 * PAGE + 5, 77..1000, PAGE..PAGE + 9, 3 * PAGE + 1..3 * PAGE + 3, 5..5] {
            let absent: Vec<u64> = range.clone().filter(|block| !set.contains(*block)).collect();
            let runs = absent.chunk_by(|a, b| a + 1 == *b).map(|run| run[0]..run[0] + run.len() as u64);
            assert!(set.absent_runs(range.clone()).eq(runs), "{range:?}");
        }
    }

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
    fn empty_words_are_found_after_any_changes_and_after_decoding() {
        let (mut set, mut below) = (Bitmap::default(), random());
        set.change(0..3 * PAGE, true);
        for _ in 0..300 {
            let (first, most) = (below(3 * PAGE), [200, 200, 2 * PAGE][below(3) as usize]);
            set.change(first..first + below(most), most > 200 || below(2) == 0);
            let mut back = Bitmap::default();
            back.append_encoded(&set.encode(0, usize::MAX).0).unwrap();
            let words = below(5000)..below(20_000);
            let expected: Vec<u64> = words.clone().filter(|n| set.is_word_empty(*n)).collect();
            assert!(back == set && set.empty_words(words).eq(expected));
        }
    }

    #[test]
    fn only_pages_that_are_neither_empty_nor_full_take_memory() {
        let mut set = Bitmap::default();
        let pages = |set: &Bitmap| set.mem_bytes() / size_of::<[Group; GROUPS]>();
        assert_eq!((set.change(70..5 * PAGE + 3, true), pages(&set)), (5 * PAGE - 67, 2));
        assert_eq!([69, 70, 5 * PAGE + 2, 5 * PAGE + 3].map(|block| set.contains(block)), [false, true, true, false]);
        assert_eq!((set.change(0..71, true), pages(&set)), (70, 1));
        assert!(set.remove(PAGE + 9) && set.contains(PAGE + 8) && set.contains(2 * PAGE - 1) && pages(&set) == 2);
        assert_eq!((set.change(PAGE..9 * PAGE, false), pages(&set), set.len()), (4 * PAGE + 2, 0, PAGE));
    }

    #[test]
    fn memory_grows_with_the_number_of_gaps() {
        // Every other run of so many blocks is used.
        let kib_per_gib = |run: u64| {
            let mut set = Bitmap::default();
            (1..PAGE).step_by(2 * run as usize).for_each(|first| _ = set.change(first..first + run, true));
            set.mem_bytes() >> 10
        };
        assert_eq!([1024, 128, 1].map(kib_per_gib), [4, 18, 34]);
    }

    #[test]
    fn after_random_changes_it_has_the_bits_of_a_plain_bitmap() {
        let (mut set, mut plain, mut below) = (Bitmap::default(), vec![false; 2 * PAGE as usize], random());
        for round in 0..40 {
            for _ in 0..200 {
                let (first, longest, used) = (below(2 * PAGE), 1 << below(16), below(2) == 0);
                let end = (first + 1 + below(longest)).min(2 * PAGE);
                let blocks = &mut plain[first as usize..end as usize];
                assert_eq!(set.change(first..end, used), blocks.iter().filter(|was| **was != used).count() as u64);
                blocks.fill(used);
            }
            let (raw, _) = set.encode(0, usize::MAX);
            let bytes = plain.chunks(8).map(|bits| bits.iter().rfold(0, |byte, bit| byte << 1 | u8::from(*bit)));
            let stored = raw.chunks(8 + PAGE_BYTES).flat_map(|page| &page[8..]);
            assert!(stored.copied().eq(bytes), "round {round}");
            let mut back = Bitmap::default();
            back.append_encoded(&raw).unwrap();
            assert!(back == set && back.mem_bytes() == set.mem_bytes(), "round {round}");
        }
    }

    #[test]
    fn whole_pages_are_changed_at_once() {
        let mut set = Bitmap::default();
        set.insert(PAGE + 5);
        assert_eq!((set.change(7..1 << 38, true), set.next_absent(7)), ((1 << 38) - 8, 1 << 38));
        assert_eq!((set.change(9..1 << 38, false), set.len(), set.last()), ((1 << 38) - 9, 2, Some(8)));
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
        assert_eq!(runs.map(|(end, n)| set.last_absent_run(end, n).ok()), expected);
    }

    #[test]
    fn the_last_absent_run_is_the_one_that_a_plain_search_finds() {
        let (mut set, mut below) = (Bitmap::default(), random());
        let mut at = 0;
        while at < 5000 {
            let (gap, used) = (below(40) * below(5), 1 + below(60) * below(3));
            (at + gap..at + gap + used).for_each(|block| _ = set.insert(block));
            at += gap + used;
        }
        for _ in 0..3000 {
            let (end, n) = (below(5000), 1 + below(170));
            let plain = (0..(end + 1).saturating_sub(n)).rfind(|first| (*first..first + n).all(|b| !set.contains(b)));
            assert_eq!(set.last_absent_run(end, n), plain.ok_or(0), "{n} below {end}");
        }
        (PAGE..3 * PAGE).for_each(|block| _ = set.insert(block));
        assert_eq!(set.last_absent_run(3 * PAGE + 5, 6), Ok(PAGE - 6));
    }

    #[test]
    fn the_longest_absent_run_is_the_one_that_a_plain_search_finds() {
        let mut below = random();
        for longest in [1, 3, 20, 63, 64, 65, 300, PAGE] {
            let mut set = Bitmap::default();
            set.change(0..2 * PAGE, true);
            for _ in 0..20 {
                let first = below(2 * PAGE);
                set.change(first..first + below(longest), false);
            }
            let plain: Vec<bool> = (PAGE..2 * PAGE).map(|block| set.contains(block)).collect();
            assert_eq!(plain.split(|used| *used).map(|run| run.len() as u32).max(), Some(set.longest_absent_run(1)));
        }
    }

    #[test]
    fn a_search_that_stops_in_the_middle_of_a_run_finds_it_when_continued() {
        for word in SEARCH_STEPS - 5..SEARCH_STEPS {
            let mut set = Bitmap::default();
            (0..2 * SEARCH_STEPS).for_each(|n| _ = set.insert(64 * n));
            let first = 64 * word + 1;
            set.change(first..first + 255, false);
            let end = set.last_absent_run(128 * SEARCH_STEPS, 255).unwrap_err();
            assert_eq!(set.last_absent_run(end, 255), Ok(first));
        }
    }
}
