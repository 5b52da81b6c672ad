//! The memory that clients' operations use until they are answered, including replication.
//!
//! Each operation carries its [`Share`], which is released when the operation is dropped, however it ends. Operations
//! that wait for room on a disk hold none: only further operations, above all deletions, can end that wait, so they
//! must be let in. Nor do reads that wait for an unfound object: that may last until an operator acts, and they hold no data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The sum of all shares.
#[derive(Debug, Clone, Default)]
pub struct ClientLoad(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    ops: AtomicU64,
    bytes: AtomicU64,
}

impl ClientLoad {
    /// Operations under way.
    pub fn ops(&self) -> u64 {
        self.0.ops.load(Relaxed)
    }

    /// The size of their data and of the replies that they will need.
    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    pub(crate) fn take(&self, bytes: u64) -> Share {
        let mut share = Share { load: self.clone(), bytes, held: false };
        share.hold();
        share
    }
}

/// What one operation holds.
#[derive(Debug, Default)]
pub(crate) struct Share {
    load: ClientLoad,
    bytes: u64,
    held: bool,
}

impl Share {
    pub fn held_bytes(&self) -> Option<u64> {
        self.held.then_some(self.bytes)
    }

    /// Counts the operation again after [`Self::release`].
    pub fn hold(&mut self) {
        if !std::mem::replace(&mut self.held, true) {
            self.load.0.ops.fetch_add(1, Relaxed);
            self.load.0.bytes.fetch_add(self.bytes, Relaxed);
        }
    }

    /// The operation has turned out to need this much.
    pub fn raise_to(&mut self, bytes: u64) {
        if bytes > self.bytes && self.held {
            self.load.0.bytes.fetch_add(bytes - std::mem::replace(&mut self.bytes, bytes), Relaxed);
        }
    }

    pub fn release(&mut self) {
        if std::mem::take(&mut self.held) {
            self.load.0.ops.fetch_sub(1, Relaxed);
            self.load.0.bytes.fetch_sub(self.bytes, Relaxed);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_given_back_once_however_it_ends() {
        let load = ClientLoad::default();
        let (mut a, b) = (load.take(10), load.take(5));
        assert_eq!((load.ops(), load.bytes()), (2, 15));
        a.release();
        a.release();
        assert_eq!((load.ops(), load.bytes()), (1, 5));
        a.hold();
        drop(b);
        assert_eq!((load.ops(), load.bytes()), (1, 10));
        drop(a);
        drop(Share::default());
        assert_eq!((load.ops(), load.bytes()), (0, 0));
    }
}
