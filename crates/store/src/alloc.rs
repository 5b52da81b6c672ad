//! The block allocator.
//!
//! Its bitmap is stored at every checkpoint. A freed block becomes available only after a checkpoint contains the change
//! that freed it: until then the log or the previous checkpoint may still refer to it.
//!
//! Each search continues where the last one ended, so that data written together lies together. Free stretches behind
//! that point are reused before blocks that were never written: the file system or thin volume below has already
//! allocated them, and writes them at least twice as fast (ext4 on a thin volume, with syncs: 0.9 GB/s against 0.4).
//!
//! As a result, every block below the highest one ever allocated has been written, and the file system holds space for
//! it, except for [holes](crate::holes) and up to 1 MiB that [`Allocator::alloc_apart`] has set aside. While the file system
//! is low on space ([`Allocator::reuse_first`]), only these blocks are allocated as long as there are enough of them.
//!
//! Small overwrites leave gaps that never join, since some block between them stays. Once these are most of the free space,
//! or a file is several times as large as its data, small writes go there, and leave the stretches to large ones.

use std::ops::Range;

use crate::bitmap::Bitmap;
use crate::longest_runs::LongestRuns;

/// A block's number on the device. 0 stands for a hole.
pub type Phys = u64;

/// Contiguous blocks: the first, and how many.
pub type Run = (Phys, u64);

/// The largest disk has 1 PiB.
pub const BLOCKS_MAX: u64 = 1 << 38;

/// Free blocks that are worth going back for: a word of the bitmap, …
const STRETCH: u64 = 64;
/// … once they add up to this many.
pub const RETURN_AFTER: u64 = 16 << 10;
/// How far a search for such a stretch goes among holes, and in the space that is kept for long runs.
const SEARCH_MAX: u64 = 1 << 18;
/// How many blocks [`Allocator::alloc_apart`] sets aside at a time.
const APART: u64 = 256;
/// Small data is split into pieces of no less than this, unless there are no such gaps nearby.
const PIECE_MIN: u64 = 16;
/// The gaps in a file may be this many times its data, and so many blocks more.
const GAPS_PER_USED: u64 = 2;
const GAPS_BESIDES: u64 = 1 << 16;

#[derive(Debug)]
pub struct Allocator {
    used: Bitmap,
    longest_runs: LongestRuns,
    blocks: u64,
    /// Used blocks that hold no object data, but a raw device's log and metadata.
    reserved: u64,
    /// Blocks that count as used although they have not been chosen yet. At least so many are absent from `used`.
    promised: u64,
    /// Where the next search starts.
    cursor: Phys,
    /// The same for [`Self::take_gaps`].
    gap_cursor: Phys,
    /// Blocks that the cursor has skipped for [`Self::alloc_apart`]. They count as free, so others may take them.
    apart: Range<Phys>,
    /// Blocks in free stretches of 64 behind the cursor, and the first of them.
    behind: u64,
    first_behind: Phys,
    /// No block from here on has ever been written.
    never_written: Phys,
    /// The blocks before that for which the file system holds no space.
    holes: Bitmap,
    /// See [`Self::take_spare_min`].
    spare_min: u64,
    pub reuse_first: bool,
    /// Data is only put behind this if there is no space before it.
    data_end: Phys,
}

impl Allocator {
    /// Holes are multiples of so many blocks, unless the file system is full. Smaller ones would only fragment the file.
    pub const HOLE_MIN: u64 = STRETCH;

    /// All of `blocks` are free except block 0, whose number stands for a hole.
    pub fn new(blocks: u64) -> Self {
        Self::with(blocks, Bitmap::default()).expect("there is no block beyond the end")
    }

    /// `None` if there are `used` blocks beyond the end.
    pub fn with(blocks: u64, mut used: Bitmap) -> Option<Self> {
        used.insert(0);
        let never_written = used.last().map_or(1, |last| last + 1);
        let blocks = blocks.min(BLOCKS_MAX);
        let allocator = Self {
            used,
            longest_runs: LongestRuns::default(),
            blocks,
            reserved: 0,
            promised: 0,
            cursor: 1,
            gap_cursor: 1,
            apart: 0..0,
            behind: 0,
            first_behind: Phys::MAX,
            never_written,
            holes: Bitmap::default(),
            spare_min: u64::MAX,
            reuse_first: false,
            data_end: blocks,
        };
        (never_written <= blocks).then_some(allocator)
    }

    /// As [`Self::with`]; the blocks that were `taken` since are in use as well.
    pub fn with_taken<'a>(blocks: u64, used: Bitmap, taken: impl IntoIterator<Item = &'a Run>) -> Option<Self> {
        let mut allocator = Self::with(blocks, used)?;
        for (first, n) in taken {
            (*first..first + n).for_each(|block| _ = allocator.claim(block));
        }
        Some(allocator)
    }

    /// Keeps a sixteenth at the end free for [`Self::alloc_run`] as long as possible. Data that is overwritten bit by bit
    /// leaves no long free runs.
    pub fn prefer_runs_at_end(&mut self) {
        self.data_end = self.blocks - self.blocks / 16;
    }

    /// Adds free blocks at the end of a file.
    pub fn enlarge(&mut self, blocks: u64) {
        self.blocks = blocks.clamp(self.blocks, BLOCKS_MAX);
        self.data_end = self.blocks;
    }

    pub fn blocks(&self) -> u64 {
        self.blocks
    }

    /// How many blocks are in use or promised.
    pub fn used(&self) -> u64 {
        self.used.len() + self.promised
    }

    /// As [`Self::used`], without blocks that hold no object data.
    pub fn used_by_data(&self) -> u64 {
        self.used() - self.reserved
    }

    /// Changes how many of the used blocks hold no object data.
    pub fn set_reserved(&mut self, change: impl FnOnce(u64) -> u64) {
        self.reserved = change(self.reserved);
    }

    /// Changes how many free blocks must be left for [`Self::alloc_run`].
    pub fn set_promised(&mut self, change: impl FnOnce(u64) -> u64) {
        self.promised = change(self.promised);
    }

    /// The blocks in use.
    pub fn bitmap(&self) -> &Bitmap {
        &self.used
    }

    pub fn mem_bytes(&self) -> usize {
        self.used.mem_bytes() + self.holes.mem_bytes() + self.longest_runs.mem_bytes()
    }

    /// Marks a block as in use; `false` if it already is, or does not exist, or all free blocks are promised.
    pub fn claim(&mut self, block: Phys) -> bool {
        if block >= self.blocks || self.used() >= self.blocks || !self.used.insert(block) {
            return false;
        }
        self.mark_written(block + 1);
        true
    }

    /// The same for all of these blocks, or else for none.
    pub fn claim_all(&mut self, blocks: Range<Phys>) -> bool {
        let fits = blocks.end <= self.blocks && self.used() + (blocks.end - blocks.start) <= self.blocks;
        if !fits || self.used.next_present(blocks.clone()) < blocks.end {
            return blocks.is_empty();
        }
        self.used.change(blocks.clone(), true);
        self.mark_written(blocks.end);
        true
    }

    /// Records that all blocks before `end` have been written.
    pub fn mark_written(&mut self, end: Phys) {
        self.never_written = self.never_written.max(end.min(self.blocks));
    }

    /// Allocates `n` blocks in as few runs as a search from the cursor finds; `None` if fewer are free.
    pub fn alloc(&mut self, n: u64) -> Option<Vec<Run>> {
        let runs = self.take(n, n < STRETCH && self.fills_gaps())?;
        runs.iter().for_each(|(first, n)| self.mark_filled(*first..first + n));
        Some(runs)
    }

    /// As [`Self::alloc`] without a preference for gaps, if `suits` accepts the runs. Otherwise the next search begins behind
    /// them.
    pub fn alloc_if(&mut self, n: u64, suits: impl FnOnce(&[Run]) -> bool) -> Option<Vec<Run>> {
        let runs = self.take(n, false)?;
        if !suits(&runs) {
            runs.iter().for_each(|(first, n)| _ = self.used.change(*first..first + n, false));
            self.cursor = self.cursor.min(self.never_written);
            return None;
        }
        runs.iter().for_each(|(first, n)| self.mark_filled(*first..first + n));
        Some(runs)
    }

    /// Searches `n` blocks, and marks them as used.
    fn take(&mut self, n: u64, prefers_gaps: bool) -> Option<Vec<Run>> {
        if self.blocks - self.used() < n {
            return None;
        }
        if self.behind >= RETURN_AFTER {
            self.go_to(self.first_behind);
        }
        let limit = self.limit_for(n);
        let skips_holes = self.reuse_first && self.holes.len() > 0 && self.spare() >= n;
        let mut runs = if prefers_gaps { self.take_gaps(n, limit) } else { Vec::new() };
        let mut left = n - runs.iter().map(|(_, n)| n).sum::<u64>();
        // Many blocks skip gaps that would split them into small pieces, unless there is nothing else.
        let mut skips_gaps = true;
        while left > 0 {
            let mut start = self.next_free(limit, skips_holes);
            if skips_gaps && left >= STRETCH && !self.is_stretch(start) {
                let near = self.next_stretch(start..limit.min(start + SEARCH_MAX), skips_holes);
                let end = if skips_holes { 0 } else { limit.min(self.data_end) };
                let anywhere =
                    || [start..end, 0..start.min(end)].into_iter().find_map(|all| self.next_stretch(all, false));
                let stretch = near.or_else(anywhere);
                skips_gaps = stretch.is_some();
                start = stretch.unwrap_or(start);
            } else if skips_gaps && !self.reuse_first && (2..STRETCH).contains(&left) {
                let gap = self.gap_near(start..limit, left.min(PIECE_MIN));
                skips_gaps = gap.is_some();
                start = gap.unwrap_or(start);
            }
            let mut end = start;
            while end < limit
                && end - start < left
                && !(skips_holes && self.holes.contains(end))
                && self.used.insert(end)
            {
                end += 1;
            }
            left -= end - start;
            self.cursor = end;
            runs.push((start, end - start));
        }
        Some(runs)
    }

    /// The block before which `n` more are placed.
    fn limit_for(&self, n: u64) -> Phys {
        // Blocks in use behind a limit count as well, so this errs on the safe side.
        let is_enough = |limit: Phys| limit.saturating_sub(self.used()) >= n;
        // Overwritten data wanders through all that it may use, so the space for long runs is given up by halves.
        let mut limits = (0..4).map(|halvings| self.blocks - ((self.blocks - self.data_end) >> halvings));
        match self.reuse_first {
            true if is_enough(self.never_written) => self.never_written,
            _ => limits.find(|limit| is_enough(*limit)).unwrap_or(self.blocks),
        }
    }

    /// Whether small writes should go into the gaps between used blocks, although that makes them slower.
    pub fn fills_gaps(&self) -> bool {
        let is_file = self.data_end == self.blocks;
        let in_file = if is_file { GAPS_PER_USED * self.used() + GAPS_BESIDES } else { u64::MAX };
        let gaps = self.used.in_gaps();
        !self.reuse_first && gaps > RETURN_AFTER && gaps > in_file.min((self.limit_for(1) - self.used()) / 2)
    }

    /// Takes up to `n` blocks below `limit` from gaps, as far as a short search finds any that are long enough.
    fn take_gaps(&mut self, mut n: u64, limit: Phys) -> Vec<Run> {
        let (mut runs, limit) = (Vec::new(), limit.min(self.never_written));
        while n > 0 {
            let start = match self.used.next_gap(self.gap_cursor..limit, n.min(PIECE_MIN)) {
                Ok(start) => start,
                Err(next) => {
                    self.gap_cursor = if next < limit { next } else { 0 };
                    break;
                }
            };
            // A stretch that is begun would count as a gap.
            let next_word = start / STRETCH + 1;
            let end = if self.used.is_word_empty(next_word) { limit.min(next_word * STRETCH) } else { limit };
            self.gap_cursor = self.used.next_present(start..end.min(start + n));
            let taken = self.used.change(start..self.gap_cursor, true);
            runs.push((start, taken));
            n -= taken;
        }
        runs
    }

    /// As [`Self::alloc`], for a second kind of small data. Successive calls get adjacent blocks where there are enough, even
    /// if `alloc` is called in between.
    pub fn alloc_apart(&mut self, n: u64) -> Option<Vec<Run>> {
        if self.reuse_first || self.fills_gaps() || self.blocks - self.used() < n {
            return self.alloc(n);
        }
        let start = self.apart.start;
        let found = self.apart.clone().take(n as usize).take_while(|block| self.used.insert(*block)).count() as u64;
        self.apart.start += found;
        self.mark_filled(start..self.apart.start);
        let mut runs = Vec::from_iter((found > 0).then_some((start, found)));
        if found < n {
            runs.extend(self.alloc(n - found).expect("there are enough"));
            let next = self.cursor..self.data_end.min(self.cursor + APART);
            let free = next.take_while(|block| !self.used.contains(*block)).count() as u64;
            self.apart = self.cursor..self.cursor + free;
            self.cursor = self.apart.end;
        }
        Some(runs)
    }

    /// Allocates `n` contiguous blocks, the last ones there are before `end`: data is put as far to the front as possible.
    /// The error is that of [`Bitmap::last_absent_run`].
    pub fn alloc_run(&mut self, end: Phys, n: u64) -> Result<Run, Phys> {
        let end = self.longest_runs.skip(end, n);
        let found = self.used.last_absent_run(end, n);
        let start = found.inspect_err(|_| self.longest_runs.measure(&self.used, end.saturating_sub(1)))?;
        self.used.change(start..start + n, true);
        self.mark_written(start + n);
        Ok((start, n))
    }

    /// Continues the search at this block.
    pub fn go_to(&mut self, block: Phys) {
        (self.cursor, self.behind, self.first_behind) = (block, 0, Phys::MAX);
    }

    /// Whether enough contiguous blocks are free from here on.
    fn is_stretch(&self, start: Phys) -> bool {
        (start..start + STRETCH).all(|block| !self.used.contains(block))
    }

    /// The first of `n` contiguous free blocks near the beginning of a range.
    fn gap_near(&self, within: Range<Phys>, n: u64) -> Option<Phys> {
        const NEAR: u64 = 256 * STRETCH;
        let Range { start, end } = within;
        if self.used.next_present(start..end.min(start + n)) == start + n {
            return Some(start);
        }
        let end = end.min(start + NEAR);
        let stretch = self.next_stretch(start..end, false);
        self.used.next_gap(start..stretch.unwrap_or(end), n).ok().or(stretch)
    }

    /// The first block of the first free word of the bitmap in a range.
    fn next_stretch(&self, within: Range<Phys>, skips_holes: bool) -> Option<Phys> {
        let mut free = self.used.empty_words(within.start.div_ceil(STRETCH)..within.end / STRETCH);
        free.find(|n| !skips_holes || self.holes.is_word_empty(*n)).map(|n| n * STRETCH)
    }

    /// The first free block at or after the cursor, or else before it. There must be one below `limit`.
    fn next_free(&self, limit: Phys, skips_holes: bool) -> Phys {
        let first_from = |from: Phys| {
            let mut found = self.used.next_absent(from);
            while skips_holes && self.holes.contains(found) {
                found = self.used.next_absent(self.holes.next_absent(found));
            }
            found
        };
        match first_from(self.cursor) {
            found if found < limit => found,
            _ => first_from(0),
        }
    }

    pub fn free(&mut self, (start, count): Run) {
        self.spare_min = self.spare_min.min(self.spare());
        let freed = self.used.change(start..start + count, false);
        debug_assert_eq!(freed, count, "blocks from {start} on are freed twice");
        self.longest_runs.note_freed(&self.used, (start, count));
        // Data that was overwritten bit by bit comes free in small pieces. The last one completes a stretch.
        let end = (start + count).min(self.cursor);
        for stretch in (start / STRETCH..end.div_ceil(STRETCH)).filter(|n| self.used.is_word_empty(*n)) {
            self.behind += STRETCH;
            self.first_behind = self.first_behind.min(stretch * STRETCH);
        }
    }

    // --- space on the file system

    pub fn never_written(&self) -> Phys {
        self.never_written
    }

    /// How many free blocks take space on the file system, at least.
    pub fn spare(&self) -> u64 {
        self.never_written.saturating_sub(self.used() + self.holes.len())
    }

    /// Whether a block is one of them.
    pub fn is_spare(&self, block: Phys) -> bool {
        block < self.never_written && !self.used.contains(block) && !self.holes.contains(block)
    }

    /// The least that [`Self::spare`] has been since the last call.
    pub fn take_spare_min(&mut self) -> u64 {
        std::mem::replace(&mut self.spare_min, u64::MAX).min(self.spare())
    }

    /// Records that the file system holds no space for these blocks.
    pub fn mark_hole(&mut self, blocks: Range<Phys>) {
        self.holes.change(blocks.start..blocks.end.min(self.never_written), true);
    }

    /// Records that these blocks are about to be written.
    fn mark_filled(&mut self, blocks: Range<Phys>) {
        self.mark_written(blocks.end);
        if self.holes.len() > 0 {
            self.holes.change(blocks, false);
        }
    }

    /// Takes the last free run of a range that could become a hole, up to `blocks_max` of it.
    pub fn take_spare(&mut self, within: Range<Phys>, blocks_max: u64) -> Option<Range<Phys>> {
        let is_spare = |n: &u64| self.used.is_word_empty(*n) && !self.holes.is_word_full(*n);
        let words = within.start.div_ceil(STRETCH)..within.end.min(self.never_written) / STRETCH;
        let last = words.clone().rfind(is_spare)?;
        let first = (words.start..=last).rev().take((blocks_max / STRETCH) as usize).take_while(is_spare).last()?;
        let run = first * STRETCH..(last + 1) * STRETCH;
        self.reserved += self.used.change(run.clone(), true);
        Some(run)
    }

    /// As [`Self::take_spare`], but the run may be as short as one block.
    pub fn take_any_spare(&mut self, within: Range<Phys>, blocks_max: u64) -> Option<Range<Phys>> {
        let may_have = |n: &u64| !self.used.is_word_full(*n) && !self.holes.is_word_full(*n);
        let words = (within.start / STRETCH..within.end.div_ceil(STRETCH)).rev().filter(may_have);
        let is_wanted = |block: &Phys| within.contains(block) && self.is_spare(*block);
        let last = words.flat_map(|n| (n * STRETCH..(n + 1) * STRETCH).rev()).find(is_wanted)?;
        let first = (0..=last).rev().take(blocks_max as usize).take_while(is_wanted).last()?;
        self.reserved += self.used.change(first..last + 1, true);
        Some(first..last + 1)
    }

    /// Frees what [`Self::take_spare`] returned. Unlike other freed blocks, it is not worth going back for.
    pub fn give_back_spare(&mut self, run: Range<Phys>, is_hole: bool) {
        self.reserved -= self.used.change(run.clone(), false);
        self.longest_runs.note_freed(&self.used, (run.start, run.end - run.start));
        if is_hole {
            self.mark_hole(run);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_block_but_the_first_is_given_out_once() {
        let mut a = Allocator::new(130);
        let mut seen: Vec<Phys> = Vec::new();
        while let Some(runs) = a.alloc(3) {
            seen.extend(runs.iter().flat_map(|(start, n)| *start..start + n));
        }
        seen.sort_unstable();
        assert_eq!(seen, (1..130).collect::<Vec<_>>());
    }

    #[test]
    fn runs_that_do_not_suit_stay_free_and_unwritten() {
        let mut a = Allocator::new(1000);
        a.alloc(29).unwrap();
        a.free((2, 20));
        a.mark_hole(2..22);
        a.go_to(1);
        assert_eq!(a.alloc_if(23, |runs| runs != [(2, 20), (30, 3)]), None);
        assert_eq!((a.used(), a.spare(), a.never_written()), (10, 0, 30));
        assert_eq!(a.alloc_if(23, |runs| runs.len() == 1), Some(vec![(30, 23)]));
    }

    #[test]
    fn freed_blocks_are_found_again_after_going_round() {
        let mut a = Allocator::new(100);
        assert_eq!(a.alloc(99), Some(vec![(1, 99)]));
        a.free((5, 2));
        a.free((64, 1));
        assert_eq!(a.alloc(4), None);
        assert_eq!(a.alloc(3), Some(vec![(5, 2), (64, 1)]));
    }

    #[test]
    fn contiguous_blocks_come_from_the_end() {
        let mut a = Allocator::new(1000);
        assert_eq!((a.alloc_run(a.blocks(), 100), a.alloc_run(a.blocks(), 37)), (Ok((900, 100)), Ok((863, 37))));
        a.alloc(850).unwrap();
        assert_eq!((a.alloc_run(a.blocks(), 13), a.alloc_run(a.blocks(), 12)), (Err(0), Ok((851, 12))));
        a.free((870, 7));
        assert_eq!(
            (a.alloc_run(a.blocks(), 8), a.alloc_run(a.blocks(), 7), a.alloc_run(a.blocks(), 1)),
            (Err(0), Ok((870, 7)), Err(0))
        );
    }

    #[test]
    fn data_leaves_the_end_to_long_runs_as_long_as_it_can() {
        let mut a = Allocator::new(1600);
        a.prefer_runs_at_end();
        a.alloc(1400).unwrap();
        a.free((5, 1));
        a.alloc(99).unwrap();
        assert_eq!((a.alloc(1), a.alloc_run(a.blocks(), 99)), (Some(vec![(5, 1)]), Ok((1501, 99))));
        assert_eq!((a.alloc(1), a.alloc(1)), (Some(vec![(1500, 1)]), None));
    }

    #[test]
    fn small_overwrites_leave_long_runs_on_a_disk_that_is_95_percent_full() {
        let (blocks, used) = (1 << 18, 249_000);
        let mut a = Allocator::new(blocks);
        a.prefer_runs_at_end();
        a.alloc(used).unwrap();
        for n in 0..30_000 {
            a.alloc(1).unwrap();
            a.free((1 + n * 7919 % used, 1));
        }
        assert_eq!(a.alloc_run(blocks, 4096), Ok((blocks - 4096, 4096)));
    }

    /// Of the small writes, one in 64 stays, and the others are overwritten soon.
    #[test]
    fn a_file_does_not_grow_for_ever_if_a_few_blocks_stay_between_overwritten_ones() {
        for (len, is_apart) in [(1, false), (1, true), (4, false)] {
            let mut a = Allocator::new(1 << 30);
            for _ in 0..1_000_000 / 64 {
                let mut write = |_| if is_apart { a.alloc_apart(len) } else { a.alloc(len) }.unwrap();
                let written: Vec<_> = (0..64 / len).map(&mut write).collect();
                assert!(written.iter().all(|runs| runs.len() == 1), "{written:?}");
                written[1..].iter().for_each(|runs| a.free(runs[0]));
            }
            assert!(a.never_written() < 4 * a.used() + GAPS_BESIDES, "{} for {}", a.never_written(), a.used());
        }
    }

    #[test]
    fn small_writes_leave_the_last_stretches_to_large_ones() {
        // A raw device that is 90 % full.
        let (blocks, stretches) = (1 << 22, 1 << 14);
        let mut a = Allocator::new(blocks);
        a.prefer_runs_at_end();
        a.alloc(a.data_end - 1).unwrap();
        (2 * stretches..a.data_end).step_by(28).for_each(|block| a.free((block, 1)));
        a.free((stretches, stretches));
        (0..stretches).for_each(|_| _ = a.alloc(1).unwrap());
        assert_eq!(a.alloc(1024).unwrap().len(), 1);
    }

    #[test]
    fn blocks_from_gaps_are_given_out_once_too() {
        for is_raw in [false, true] {
            let (mut a, mut taken, mut runs) = (Allocator::new(1 << 18), Bitmap::default(), Vec::new());
            if is_raw {
                a.prefer_runs_at_end();
            }
            let (mut state, mut with_gaps) = (7_u64, 0);
            for _ in 0..150_000 {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let (random, n) =
                    ((state >> 33) as usize, [1, 1, 1, 1, 1, 2, 4, 17, 40, 70][(state >> 20) as usize % 10]);
                if a.used() > a.blocks() * 3 / 4 {
                    let (first, n) = runs.swap_remove(random % runs.len());
                    a.free((first, n));
                    taken.change(first..first + n, false);
                    continue;
                }
                with_gaps += u32::from(a.fills_gaps());
                let new = if random % 2 == 0 { a.alloc(n) } else { a.alloc_apart(n) }.unwrap();
                assert!(new.iter().all(|(first, n)| *first > 0 && *n > 0 && first + n <= a.never_written()), "{new:?}");
                assert_eq!(new.iter().map(|(first, n)| taken.change(*first..first + n, true)).sum::<u64>(), n);
                runs.extend(new);
            }
            taken.insert(0);
            let mut stored = Bitmap::default();
            stored.append_encoded(&taken.encode(0, usize::MAX).0).unwrap();
            assert!(stored == a.used && stored.in_gaps() == a.used.in_gaps() && with_gaps > 1000, "{with_gaps}");
        }
    }

    #[test]
    fn long_rows_that_came_free_are_used_before_untouched_space() {
        let mut a = Allocator::new(1 << 20);
        a.alloc(100_000).unwrap();
        a.free((1000, 16_000));
        (20_000..30_000).step_by(2).for_each(|block| a.free((block, 1)));
        assert_eq!(a.alloc(1024), Some(vec![(100_001, 1024)]), "not enough yet");
        a.free((50_000, 1024));
        assert_eq!(a.alloc(1024), Some(vec![(1024, 1024)]));
        assert_eq!(a.alloc(14_960).unwrap()[..2], [(2048, 14_952), (20_000, 1)]);
    }

    #[test]
    fn data_that_was_overwritten_bit_by_bit_makes_room_for_large_data() {
        let mut a = Allocator::new(1 << 20);
        a.alloc(40_000).unwrap();
        // Every second block of the first part stays in use.
        (1000..2000).step_by(2).for_each(|block| a.free((block, 1)));
        (2048..20_000).step_by(2).for_each(|block| a.free((block, 1)));
        (2049..20_000).step_by(2).for_each(|block| a.free((block, 1)));
        assert_eq!(a.alloc(100), Some(vec![(2048, 100)]));
        a.go_to(1000);
        assert_eq!(a.alloc(1), Some(vec![(1000, 1)]));
        assert_eq!(a.alloc(100), Some(vec![(2176, 100)]));
        a.go_to(1000);
        assert_eq!(a.alloc(3), Some(vec![(2148, 3)]), "small data is not split either");
    }

    #[test]
    fn large_data_takes_small_gaps_only_if_there_is_no_stretch_however_far_away() {
        const AGED: u64 = 3 * SEARCH_MAX;
        let mut used = Bitmap::default();
        (0..AGED).step_by(16).for_each(|first| _ = used.change(first..first + 15, true));
        used.change(640..704, false);
        let mut a = Allocator::with(AGED + 1024, used).unwrap();
        a.go_to(1000);
        assert_eq!(a.alloc(1000), Some(vec![(AGED, 1000)]));
        a.go_to(1000);
        assert_eq!(a.alloc(64), Some(vec![(640, 64)]));
        assert_eq!(a.alloc(64).unwrap().len(), 64);
    }

    #[test]
    fn without_room_below_only_what_was_written_once_is_used_while_that_suffices() {
        let mut a = Allocator::new(1000);
        a.alloc(500).unwrap();
        a.free((10, 5));
        a.reuse_first = true;
        assert_eq!(a.alloc(3), Some(vec![(10, 3)]));
        assert_eq!(a.alloc(3), Some(vec![(13, 2), (501, 1)]), "there are not enough");
    }

    #[test]
    fn two_kinds_of_data_that_take_turns_each_lie_together_and_fill_the_disk() {
        let mut a = Allocator::new(5000);
        let (mut common, mut apart) = (Vec::new(), Vec::new());
        let blocks = |runs: Option<Vec<Run>>| runs.into_iter().flatten().flat_map(|(start, n)| start..start + n);
        while a.used() < a.blocks() {
            common.extend(blocks(a.alloc(1)));
            apart.extend(blocks(a.alloc_apart(3)));
        }
        for kind in [&common, &apart] {
            let runs = kind.chunk_by(|a, b| a + 1 == *b).count();
            assert!(runs < 80, "{runs}");
        }
        common.extend(apart);
        common.sort_unstable();
        assert!(common.into_iter().eq(1..5000));
    }
}
