//! Remembers which blocks have become free lately.
//!
//! A read looks its blocks up under the lock and reads them without it, so they may have been freed and written again by then.
//! Checksums cannot tell: all pages that end with their own crc32c have the same one. A slow read must not be repeated just
//! because a checkpoint has freed other blocks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use crate::alloc::Run;

/// How many runs are remembered, 1 MiB of memory, …
const RUNS_MAX: usize = 1 << 16;
/// … and in how many lists.
const LISTS_MAX: usize = 64;

/// How many lists of blocks had been freed at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreedMark(u64);

#[derive(Debug, Default)]
pub struct RecentlyFreed {
    /// Changes only while `lists` is locked.
    count: AtomicU64,
    /// The newest first; each is sorted.
    lists: Mutex<VecDeque<Vec<Run>>>,
}

impl RecentlyFreed {
    pub fn mark(&self) -> FreedMark {
        FreedMark(self.count.load(Ordering::SeqCst))
    }

    /// Must be called before these sorted runs become free.
    pub fn note(&self, runs: &[Run]) {
        let mut lists = self.lock();
        lists.push_front(runs.to_vec());
        while lists.len() > LISTS_MAX || lists.iter().map(Vec::len).sum::<usize>() > RUNS_MAX {
            lists.pop_back();
        }
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    /// Whether any of these blocks may have become free after the mark was taken.
    pub fn may_include(&self, since: FreedMark, mut runs: impl Iterator<Item = Run>) -> bool {
        if self.mark() == since {
            return false;
        }
        let lists = self.lock();
        let newer = (self.mark().0 - since.0) as usize;
        newer > lists.len() || runs.any(|run| lists.iter().take(newer).any(|list| overlaps(list, run)))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Vec<Run>>> {
        self.lists.lock().unwrap_or_else(|p| p.into_inner())
    }
}

fn overlaps(sorted: &[Run], (first, n): Run) -> bool {
    sorted.get(sorted.partition_point(|(start, len)| start + len <= first)).is_some_and(|(start, _)| *start < first + n)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocks_that_were_freed_after_the_mark_count() {
        let freed = RecentlyFreed::default();
        freed.note(&[(1, 5)]);
        let mark = freed.mark();
        freed.note(&[(10, 2), (20, 1)]);
        freed.note(&[(30, 1)]);
        let includes = |run| freed.may_include(mark, std::iter::once(run));
        assert!([(9, 2), (11, 1), (15, 10), (30, 1)].into_iter().all(includes));
        assert!(![(1, 5), (9, 1), (12, 8), (31, 1)].into_iter().any(includes));
    }

    #[test]
    fn what_was_forgotten_may_include_any_block() {
        for (lists, runs) in [(LISTS_MAX, 1), (2, RUNS_MAX as u64 / 2)] {
            let freed = RecentlyFreed::default();
            let (mark, others) = (freed.mark(), Vec::from_iter((0..runs).map(|n| (10 + 2 * n, 1))));
            (0..lists).for_each(|_| freed.note(&others));
            assert!(!freed.may_include(mark, std::iter::once((1, 1))));
            freed.note(&others);
            assert!(freed.may_include(mark, std::iter::once((1, 1))));
        }
    }
}
