//! Bugs that tests can switch on to prove that the simulator finds them. Builds without debug assertions, as users run
//! them, do not contain them.

/// A bug of the shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Nodes stop reading from any peer, daemons included, that does not read what they send. Two daemons that send each
    /// other a lot then block each other forever.
    EverybodyWaits,
    /// A shard answers a read while its client's earlier write is on the way to the node.
    OvertakingRead,
}

impl Bug {
    pub const ALL: [(&str, Self); 2] =
        [("everybody-waits", Self::EverybodyWaits), ("overtaking-read", Self::OvertakingRead)];
}

#[cfg(debug_assertions)]
mod switch {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// All shells of this thread have this bug from now on.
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
