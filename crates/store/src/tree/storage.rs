//! The device of a tree, and which indexes of its segments are in memory.
//!
//! Indexes take about 3 bytes for each row. When they reach their limit, those go that were not used since the last time they
//! were looked at (the "clock" algorithm).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use super::segment::Segment;
use crate::device::BlockDevice;

#[derive(Debug)]
pub struct Storage {
    device: Arc<dyn BlockDevice>,
    indexes: Mutex<Indexes>,
    waits: AtomicU32,
}

#[derive(Debug)]
struct Indexes {
    /// Segments whose index is in memory, and its size. The first one is looked at next.
    loaded: VecDeque<(Weak<Segment>, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl Storage {
    pub fn new(device: Arc<dyn BlockDevice>, index_bytes_max: usize) -> Self {
        let indexes = Mutex::new(Indexes { loaded: VecDeque::new(), bytes: 0, bytes_max: index_bytes_max });
        Self { device, indexes, waits: 0.into() }
    }

    /// A reader has to wait for the disk.
    pub fn note_wait(&self) {
        self.waits.fetch_add(1, Relaxed);
    }

    /// How often that has happened since the last call.
    pub fn take_waits(&self) -> u32 {
        if self.waits.load(Relaxed) == 0 { 0 } else { self.waits.swap(0, Relaxed) }
    }

    pub fn device(&self) -> &dyn BlockDevice {
        &*self.device
    }

    fn lock(&self) -> MutexGuard<'_, Indexes> {
        self.indexes.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Sets the limit; returns how much the indexes take.
    pub fn limit_indexes(&self, bytes_max: usize) -> usize {
        let mut indexes = self.lock();
        indexes.loaded.retain(|(segment, _)| segment.strong_count() > 0);
        indexes.bytes = indexes.loaded.iter().map(|(_, bytes)| bytes).sum();
        indexes.bytes_max = bytes_max;
        indexes.evict();
        indexes.bytes
    }

    /// A segment has read its index.
    pub fn add_index(&self, segment: &Arc<Segment>, bytes: usize) {
        let mut indexes = self.lock();
        indexes.bytes += bytes;
        indexes.evict();
        indexes.loaded.push_back((Arc::downgrade(segment), bytes));
    }
}

impl Indexes {
    fn evict(&mut self) {
        // Other threads may use indexes as fast as they are looked at, so each is spared once at most.
        let mut may_spare = self.loaded.len();
        while self.bytes > self.bytes_max
            && let Some((weak, bytes)) = self.loaded.pop_front()
        {
            match weak.upgrade() {
                Some(segment) if may_spare > 0 && segment.take_index_used() => {
                    may_spare -= 1;
                    self.loaded.push_back((weak, bytes));
                }
                segment => {
                    segment.inspect(|segment| segment.drop_index());
                    self.bytes -= bytes;
                }
            }
        }
    }
}
