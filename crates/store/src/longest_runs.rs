//! How long the free runs in each GiB of a disk are at most, so that a search for a longer one can skip it.
//!
//! Without this, each new segment of metadata on a full, fragmented disk would read the whole bitmap a dozen times.
//! Only pages in which a search has failed are measured, so other disks pay nothing.
//!
//! Invariant: no free run within a page is longer than the page's limit. Runs that cross into another page may be missed.

use crate::alloc::{Phys, Run};
use crate::bitmap::{Bitmap, PAGE};

/// The limit of a page that has not been measured.
const UNKNOWN: u32 = u32::MAX;
/// With this many free blocks on one side of a freed run, counting stops and its page has to be measured again.
const NEIGHBOURS_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct LongestRuns {
    /// In blocks, for each page of the bitmap.
    limits: Vec<u32>,
}

impl LongestRuns {
    pub fn mem_bytes(&self) -> usize {
        size_of_val(&self.limits[..])
    }

    /// Moves the end of a backward search for `n` free blocks past the pages that cannot have them.
    pub fn skip(&self, end: Phys, n: u64) -> Phys {
        let may_fit = |page: &u64| self.limits.get(*page as usize).is_none_or(|limit| u64::from(*limit) >= n);
        (0..end.div_ceil(PAGE)).rfind(may_fit).map_or(0, |page| end.min((page + 1) * PAGE))
    }

    /// Sets the exact limit of the page that has this block.
    pub fn measure(&mut self, used: &Bitmap, block: Phys) {
        let page = (block / PAGE) as usize;
        self.limits.resize(self.limits.len().max(page + 1), UNKNOWN);
        self.limits[page] = used.longest_absent_run(page);
    }

    /// Must be called when a run has been removed from `used`.
    pub fn note_freed(&mut self, used: &Bitmap, (start, count): Run) {
        let end = start + count;
        let limits = self.limits.iter_mut().take(end.div_ceil(PAGE) as usize).skip((start / PAGE) as usize);
        for limit in limits.filter(|limit| **limit != UNKNOWN) {
            let is_free = |block: &Phys| !used.contains(*block);
            let before = (0..start).rev().take(NEIGHBOURS_MAX).take_while(is_free).count();
            let after = (end..).take(NEIGHBOURS_MAX).take_while(is_free).count();
            let joined = (before + after) as u32 + count.min(PAGE) as u32;
            *limit = if before.max(after) == NEIGHBOURS_MAX { UNKNOWN } else { joined.max(*limit) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_skipped_until_freed_blocks_join_into_a_long_enough_run() {
        for side in [0, 3, 63, 64, 500] {
            let (mut used, mut runs, middle) = (Bitmap::default(), LongestRuns::default(), PAGE + 1000);
            used.change(0..3 * PAGE, true);
            used.change(middle - side..middle + side + 1, false);
            used.insert(middle);
            (0..3).for_each(|page| runs.measure(&used, page * PAGE));
            assert_eq!(runs.skip(3 * PAGE, side + 1), 0);
            used.remove(middle);
            runs.note_freed(&used, (middle, 1));
            assert_eq!([3 * PAGE, middle, PAGE].map(|end| runs.skip(end, 2 * side + 1)), [2 * PAGE, middle, 0]);
        }
    }

    #[test]
    fn a_freed_run_counts_in_all_its_pages() {
        let (mut used, mut runs) = (Bitmap::default(), LongestRuns::default());
        used.change(0..4 * PAGE, true);
        (0..4).for_each(|page| runs.measure(&used, page * PAGE));
        used.change(PAGE - 5..3 * PAGE, false);
        runs.note_freed(&used, (PAGE - 5, 2 * PAGE + 5));
        assert_eq!([1, 2, 3, 4, 5].map(|pages| runs.skip(pages * PAGE, 5) / PAGE), [1, 2, 3, 3, 5]);
    }
}
