//! The memory that clients' operations use until they are answered, including replication.
//!
//! Each operation carries its [`Share`], which is released when the operation is dropped, however it ends. Operations
//! that wait for room on a disk hold none: only further operations, above all deletions, can end that wait, so they
//! must be let in. Reads that wait for an unfound object are set aside, since that may last until an operator acts; but only
//! up to a limit, because all of them start at once when it is found.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How many shares may be set aside, and their size.
const ASIDE_OPS_MAX: u64 = 16_384;
const ASIDE_BYTES_MAX: u64 = 128 << 20;

/// The sum of all shares.
#[derive(Debug, Clone, Default)]
pub struct ClientLoad(Arc<Sums>);

#[derive(Debug, Default)]
struct Sums {
    held: Counts,
    aside: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    ops: AtomicU64,
    bytes: AtomicU64,
}

impl ClientLoad {
    /// Operations under way.
    pub fn ops(&self) -> u64 {
        self.0.held.ops.load(Relaxed)
    }

    /// The size of their data and of the replies that they will need.
    pub fn bytes(&self) -> u64 {
        self.0.held.bytes.load(Relaxed)
    }

    pub(crate) fn take(&self, bytes: u64) -> Share {
        let mut share = Share { load: self.clone(), bytes, state: State::Released };
        share.hold();
        share
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    Held,
    Aside,
    #[default]
    Released,
}

/// What one operation holds.
#[derive(Debug, Default)]
pub(crate) struct Share {
    load: ClientLoad,
    bytes: u64,
    state: State,
}

impl Share {
    pub fn held_bytes(&self) -> Option<u64> {
        (self.state == State::Held).then_some(self.bytes)
    }

    /// Counts the operation again after [`Self::release`] or [`Self::set_aside`].
    pub fn hold(&mut self) {
        self.change_to(State::Held);
    }

    /// The operation has turned out to need this much.
    pub fn raise_to(&mut self, bytes: u64) {
        if bytes > self.bytes && self.state == State::Held {
            self.load.0.held.bytes.fetch_add(bytes - std::mem::replace(&mut self.bytes, bytes), Relaxed);
        }
    }

    pub fn release(&mut self) {
        self.change_to(State::Released);
    }

    /// Stops counting the operation, unless too many others were set aside.
    pub fn set_aside(&mut self) {
        let aside = &self.load.0.aside;
        if aside.ops.load(Relaxed) < ASIDE_OPS_MAX && aside.bytes.load(Relaxed) < ASIDE_BYTES_MAX {
            self.change_to(State::Aside);
        }
    }

    fn change_to(&mut self, state: State) {
        if state == self.state {
            return;
        }
        if let Some(counts) = self.counts() {
            counts.ops.fetch_sub(1, Relaxed);
            counts.bytes.fetch_sub(self.bytes, Relaxed);
        }
        self.state = state;
        if let Some(counts) = self.counts() {
            counts.ops.fetch_add(1, Relaxed);
            counts.bytes.fetch_add(self.bytes, Relaxed);
        }
    }

    fn counts(&self) -> Option<&Counts> {
        match self.state {
            State::Held => Some(&self.load.0.held),
            State::Aside => Some(&self.load.0.aside),
            State::Released => None,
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

    #[test]
    fn only_so_much_is_set_aside() {
        for (bytes, fitting) in [(4 << 20, 32), (1, ASIDE_OPS_MAX)] {
            let load = ClientLoad::default();
            let mut shares: Vec<Share> = (0..fitting + 3).map(|_| load.take(bytes)).collect();
            shares.iter_mut().for_each(Share::set_aside);
            assert_eq!((load.ops(), load.bytes()), (3, 3 * bytes));
            shares.swap_remove(0);
            shares.iter_mut().for_each(Share::set_aside);
            assert_eq!(load.ops(), 2);
            shares.iter_mut().for_each(Share::hold);
            assert_eq!(load.ops(), fitting + 2);
        }
    }
}
