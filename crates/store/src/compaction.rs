//! The state of a compaction that an operator has asked for. The work itself is that of [`crate::kv::KvBase::tidy`].

use std::sync::{Mutex, MutexGuard};

#[derive(Debug, Default)]
pub struct Compaction(Mutex<Phase>);

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// Waits for the checkpoint of the transactions before this one, which may have removed rows.
    Requested(u64),
    Running,
}

impl Compaction {
    /// `next_txn` is the number that the next transaction gets. A running compaction begins again.
    pub fn request(&self, next_txn: u64) {
        *self.phase() = Phase::Requested(next_txn);
    }

    /// Whether a requested compaction begins now. `waiting` is the last transaction of the oldest frozen overlay.
    pub fn begins(&self, waiting: impl FnOnce() -> Option<u64>) -> bool {
        let mut phase = self.phase();
        let begins = matches!(*phase, Phase::Requested(next_txn) if waiting().is_none_or(|txn| txn >= next_txn));
        if begins {
            *phase = Phase::Running;
        }
        begins
    }

    /// Records that there is nothing left to tidy.
    pub fn end(&self) {
        let mut phase = self.phase();
        if *phase == Phase::Running {
            *phase = Phase::Idle;
        }
    }

    pub fn is_pending(&self) -> bool {
        *self.phase() != Phase::Idle
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.0.lock().unwrap_or_else(|p| p.into_inner())
    }
}
