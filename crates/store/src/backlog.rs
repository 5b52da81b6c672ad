//! The frozen overlays that wait for their checkpoint, as far as commits need to know them.
//!
//! This repeats a part of [`crate::overlay::Layers::frozen`], and changes with it under the lock of the state. The commit thread
//! cannot ask the state: a transaction that is being applied holds its lock, and may be waiting for the disk.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use crate::overlay::Overlay;

/// The maximum size of frozen overlays in memory while a checkpoint could be made.
const FROZEN_MAX: usize = 128 << 20;

#[derive(Debug)]
struct Frozen {
    last_txn: u64,
    mem_bytes: usize,
}

/// Oldest first.
#[derive(Debug, Default)]
pub struct Backlog(Mutex<VecDeque<Frozen>>);

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Frozen>> {
        self.0.lock().unwrap_or_else(|p| p.into_inner())
    }

    pub fn push(&self, overlay: &Overlay) {
        self.lock().push_back(Frozen { last_txn: overlay.last_txn, mem_bytes: overlay.mem_bytes() });
    }

    /// The oldest overlay has had its checkpoint.
    pub fn pop(&self) {
        self.lock().pop_front();
    }

    pub fn last_txns(&self) -> Vec<u64> {
        self.lock().iter().map(|frozen| frozen.last_txn).collect()
    }

    /// The last transaction of the newest overlay that is committed as a whole.
    pub fn ready(&self, committed: u64) -> Option<u64> {
        self.lock().iter().map(|frozen| frozen.last_txn).rfind(|last| *last <= committed)
    }

    /// Whether changes pile up in memory although a checkpoint could be made. The log may still have space then: large
    /// changes are stored outside it.
    pub fn is_too_long(&self, committed: u64) -> bool {
        let all = self.lock();
        let bytes: usize = all.iter().map(|frozen| frozen.mem_bytes).sum();
        bytes > FROZEN_MAX && all.front().is_some_and(|oldest| oldest.last_txn <= committed)
    }
}
