//! Decides whether small writes stay in the page cache, which only pays off if clients read.
//!
//! A long run of writes without reads would fill the cache with gigabytes that nobody needs. Reclaiming these takes CPU time,
//! and can stall the disk of a virtual machine whose host takes the memory back.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How many bytes are cached without any read.
const CREDIT_MAX: u64 = 256 << 20;
/// How many more each byte that is read allows.
const CREDIT_PER_READ_BYTE: u64 = 16;

/// Threads may overwrite each other's changes, which is cheaper than exact counts and does no harm.
#[derive(Debug, Default)]
pub struct CacheCredit {
    spent: AtomicU64,
}

impl CacheCredit {
    /// Whether a write of so many bytes is to be cached.
    pub fn take(&self, bytes: u64) -> bool {
        let spent = self.spent.load(Relaxed) + bytes;
        if spent > CREDIT_MAX {
            return false;
        }
        self.spent.store(spent, Relaxed);
        true
    }

    pub fn note_read(&self, bytes: u64) {
        // Mostly without a store, so that threads that only read do not slow each other down.
        if let spent @ 1.. = self.spent.load(Relaxed) {
            self.spent.store(spent.saturating_sub(bytes.saturating_mul(CREDIT_PER_READ_BYTE)), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_cached_up_to_a_limit_and_again_after_reads() {
        let credit = CacheCredit::default();
        let cached_blocks = || (0..).take_while(|_| credit.take(4096)).count();
        assert_eq!(cached_blocks(), 65_536);
        credit.note_read(4096);
        assert_eq!(cached_blocks(), 16);
        credit.note_read(u64::MAX);
        assert_eq!(cached_blocks(), 65_536);
    }
}
