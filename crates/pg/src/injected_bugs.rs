//! Bugs that tests can switch on to prove that the simulator finds them. Builds without debug assertions, as users run
//! them, do not contain them.

/// One of the bugs that every implementation had once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A replica says that a write is on its disk when it has only been submitted.
    AckBeforeCommit,
    /// A primary takes writes before the map shows that it is alive.
    SkippedUpThru,
    /// A write that was answered is carried out again when its client repeats it.
    DroppedDup,
    /// A new primary serves though an earlier one may still hold a lease.
    IgnoredLease,
    /// A backfill target keeps the version of an object that it has, though it is an older one.
    StaleBackfill,
    /// A deletion leaves nothing to the snapshots that were taken before it.
    SkippedClone,
    /// A replica serves reads of what is not known to be on disk on every member.
    UncommittedRead,
    /// A replica goes on to serve reads when its lease has ended.
    EndlessReplicaLease,
    /// An operation that has to wait again does so behind later ones.
    OvertakenWrite,
    /// A resend stays in the queue for the lock when its original is carried out.
    OvertakenResend,
    /// An operation that fails keeps what its calls of object classes have written.
    TornCall,
    /// A copy may have pieces of several versions of its source.
    MixedCopy,
    /// Notifies do not wait for a watcher whose client has yet to reconnect.
    ForgottenWatch,
    /// A write is sent to disks that have no space for it.
    IgnoredSpace,
    /// Recovery sends only the last change of the data that an old copy lacks.
    ForgottenChange,
    /// A write reads its object before the store shows the write that it follows.
    LostUpdate,
    /// Recovery passes on a copy that contradicts its digests.
    IgnoredDigests,
    /// A replica serves a blocklisted client's successor while its primary still takes that client's writes.
    UnfencedRead,
    /// A shard reads an object whose last write has not committed.
    UnlockedShardRead,
    /// A shard returns data that a write has replaced while it was read.
    OutdatedShardRead,
}

impl Bug {
    pub const ALL: [(&str, Self); 20] = [
        ("ack-before-commit", Self::AckBeforeCommit),
        ("skipped-up-thru", Self::SkippedUpThru),
        ("dropped-dup", Self::DroppedDup),
        ("ignored-lease", Self::IgnoredLease),
        ("stale-backfill", Self::StaleBackfill),
        ("skipped-clone", Self::SkippedClone),
        ("uncommitted-read", Self::UncommittedRead),
        ("endless-replica-lease", Self::EndlessReplicaLease),
        ("overtaken-write", Self::OvertakenWrite),
        ("overtaken-resend", Self::OvertakenResend),
        ("torn-call", Self::TornCall),
        ("mixed-copy", Self::MixedCopy),
        ("forgotten-watch", Self::ForgottenWatch),
        ("ignored-space", Self::IgnoredSpace),
        ("forgotten-change", Self::ForgottenChange),
        ("lost-update", Self::LostUpdate),
        ("ignored-digests", Self::IgnoredDigests),
        ("unfenced-read", Self::UnfencedRead),
        ("unlocked-shard-read", Self::UnlockedShardRead),
        ("outdated-shard-read", Self::OutdatedShardRead),
    ];
}

#[cfg(debug_assertions)]
mod switch {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// All PGs of this thread have this bug from now on.
    pub fn inject(bug: Option<Bug>) {
        BUG.set(bug);
    }

    pub(crate) fn has(bug: Bug) -> bool {
        BUG.get() == Some(bug)
    }
}

#[cfg(not(debug_assertions))]
mod switch {
    pub fn inject(bug: Option<super::Bug>) {
        assert!(bug.is_none(), "only builds with debug assertions can have a bug put back");
    }

    pub(crate) fn has(_: super::Bug) -> bool {
        false
    }
}

pub(crate) use switch::has;
pub use switch::inject;
