//! Keeps an OSD's process within its memory target (Ceph: `PriorityCache::Manager::tune_memory`).
//!
//! The node can only estimate what it needs beside the store's caches: gaps in the heap alone vary by tens of MiB with the load. So
//! the caches give way while the process has too much, and grow again while it has less.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use node::MemoryLimits;

use crate::allocator;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The caches free no more than about this at a time, so a larger cut would not show before the next one.
const CUT_STEP_MAX: usize = 32 << 20;
/// The pause after trimming the heap, as a multiple of the time that took. A process may never get below its limit.
const TRIM_PAUSE_FACTOR: u32 = 200;
/// On a busy machine, much of that time may have been spent waiting for a processor.
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct MemoryTuner {
    /// `None` for nodes without a store.
    limits: Option<MemoryLimits>,
    /// How much less than their maximum the caches get.
    cut: usize,
    /// It stays open, since descriptors may run out.
    status: Option<File>,
    check_at: Duration,
    release_at: Duration,
    trim_at: Duration,
}

impl MemoryTuner {
    /// Returns the size of the caches.
    pub fn set_limits(&mut self, limits: MemoryLimits) -> usize {
        self.status = self.status.take().or_else(|| File::open("/proc/self/status").ok());
        self.limits = Some(limits);
        self.cut_by(limits, self.cut)
    }

    /// Gives unused memory back to the system when that is due. Returns the size of the caches if they have to adapt.
    pub fn tune(&mut self, now: Duration) -> Option<usize> {
        if now < self.check_at {
            return None;
        }
        self.check_at = now + CHECK_EVERY;
        let has_too_much = self.limits.zip(self.resident()).is_some_and(|(limits, bytes)| bytes > limits.resident);
        if self.release_at <= now || has_too_much {
            self.release_at = now + allocator::RELEASE_EVERY;
            allocator::release_unused_memory();
        }
        if self.trim_at <= now && has_too_much {
            let began = Instant::now();
            allocator::trim_heap();
            self.trim_at = now + (began.elapsed() * TRIM_PAUSE_FACTOR).min(TRIM_PAUSE_MAX);
        }
        self.adapt(self.limits?, self.resident()?)
    }

    /// The caches grow more slowly than they shrink, because they take a while to fill what they were given.
    fn adapt(&mut self, limits: MemoryLimits, resident: usize) -> Option<usize> {
        match resident.checked_sub(limits.resident) {
            Some(excess) => Some(self.cut_by(limits, self.cut + excess.min(CUT_STEP_MAX))),
            None if self.cut == 0 => None,
            None => Some(self.cut_by(limits, self.cut.saturating_sub((limits.resident - resident) / 4))),
        }
    }

    fn cut_by(&mut self, limits: MemoryLimits, bytes: usize) -> usize {
        self.cut = bytes.min(limits.cache_max.saturating_sub(limits.cache_min));
        limits.cache_max - self.cut
    }

    /// The bytes that the process has in memory; `None` except on Linux.
    fn resident(&self) -> Option<usize> {
        let mut text = [0; 4096];
        let len = self.status.as_ref()?.read_at(&mut text, 0).ok()?;
        let text = String::from_utf8_lossy(&text[..len]);
        let kib: usize = text.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()?;
        Some(kib << 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const LIMITS: MemoryLimits = MemoryLimits { resident: 240 * MIB, cache_min: 14 * MIB, cache_max: 56 * MIB };

    #[test]
    fn the_caches_get_what_the_rest_of_the_process_leaves_within_their_limits() {
        let mut tuner = MemoryTuner::default();
        let mut cache = tuner.set_limits(LIMITS);
        for (rest, expected) in [(100, 56), (210, 30), (400, 14), (200, 40), (100, 56)] {
            for _ in 0..30 {
                // Each byte of the caches is in use.
                cache = tuner.adapt(LIMITS, rest * MIB + cache).unwrap_or(cache);
            }
            assert_eq!(cache.div_ceil(MIB), expected, "beside {rest} MiB");
        }
    }

    #[test]
    fn a_process_above_its_limit_is_noticed_once_a_second() {
        let mut tuner = MemoryTuner::default();
        assert_eq!(tuner.tune(Duration::ZERO), None);
        tuner.set_limits(MemoryLimits { resident: 0, cache_min: 5, cache_max: 100 });
        let sizes = [1000, 1500, 2000].map(|ms| tuner.tune(Duration::from_millis(ms)));
        assert_eq!(sizes, [Some(5), None, Some(5)]);
    }
}
