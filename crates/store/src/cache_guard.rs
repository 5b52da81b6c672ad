//! Keeps writes through the page cache away from direct writes next to them.
//!
//! The kernel caches in units that can be larger than a block, for instance with pages of 64 KiB. If a unit becomes dirty while
//! a part of it is written directly, the kernel cannot drop it, and fails the next sync. File systems keep such writes apart
//! themselves; block devices do not.

use std::ops::Range;
use std::sync::{Condvar, Mutex, PoisonError};

/// The largest unit of the page cache.
const UNIT: u64 = 2 << 20;

/// The units that a write touches, and whether it is direct.
type Write = (Range<u64>, bool);

#[derive(Debug, Default)]
pub struct CacheGuard {
    running: Mutex<Vec<Write>>,
    ended: Condvar,
}

impl CacheGuard {
    /// Runs a write once no write of the other kind is near it.
    pub fn write<T>(&self, off: u64, len: usize, is_direct: bool, write: impl FnOnce() -> T) -> T {
        let ours = (off / UNIT..(off + len as u64).div_ceil(UNIT), is_direct);
        let conflicts =
            |(units, kind): &Write| *kind != is_direct && units.start < ours.0.end && ours.0.start < units.end;
        let lock = || self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.ended.wait_while(lock(), |running| running.iter().any(conflicts));
        waited.unwrap_or_else(PoisonError::into_inner).push(ours.clone());
        let result = write();
        let mut running = lock();
        let at = running.iter().position(|other| *other == ours).expect("it was added above");
        running.swap_remove(at);
        self.ended.notify_all();
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn only_a_write_of_the_other_kind_in_the_same_unit_waits() {
        let (guard, is_direct_running) = (CacheGuard::default(), AtomicBool::new(true));
        std::thread::scope(|scope| {
            let near = guard.write(4096, 1 << 20, true, || {
                let near = scope.spawn(|| guard.write(0, 4096, false, || is_direct_running.load(Ordering::SeqCst)));
                guard.write(UNIT, 4096, false, || ());
                guard.write(0, 4096, true, || ());
                (0..1000).for_each(|_| std::thread::yield_now());
                is_direct_running.store(false, Ordering::SeqCst);
                near
            });
            assert_eq!(near.join().ok(), Some(false));
        });
    }
}
