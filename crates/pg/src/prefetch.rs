//! Lets work in the background wait for metadata that is not in memory, while the OSD's thread serves clients.
//!
//! A step first asks whether the store would wait. If so, the step is given up, and begins again after a prefetch. So it must not
//! have changed anything before it asks.

use node::Token;
use os::Access;

use crate::env::{Env, PgOutput};

/// After this many prefetches, a step goes on and waits for the disk itself: what was read may not stay in memory.
const PREFETCHES_MAX: u8 = 4;

#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    running: Option<Token>,
    /// How many there were for the next step.
    count: u8,
}

impl Prefetch {
    /// Whether the step has to wait, because a prefetch is running or begins now.
    pub fn postpones(&mut self, env: &mut Env, accesses: impl IntoIterator<Item = Access>) -> bool {
        if self.running.is_none() && self.count < PREFETCHES_MAX {
            let store = env.store.residency();
            let accesses: Vec<Access> = accesses.into_iter().skip_while(|access| !store.would_wait(access)).collect();
            if !accesses.is_empty() {
                let token = env.tokens.next();
                env.out.push(PgOutput::Prefetch { token, accesses });
                (self.running, self.count) = (Some(token), self.count + 1);
            }
        }
        self.running.is_some()
    }

    /// As [`Self::postpones`], for the last question of a step.
    pub fn postpones_last(&mut self, env: &mut Env, accesses: impl IntoIterator<Item = Access>) -> bool {
        let waits = self.postpones(env, accesses);
        if !waits {
            self.step_taken();
        }
        waits
    }

    /// The next step gets prefetches of its own.
    pub fn step_taken(&mut self) {
        self.count = 0;
    }

    pub fn running(&self) -> Option<Token> {
        self.running
    }

    /// Whether the next step was postponed before.
    pub fn has_postponed(&self) -> bool {
        self.count > 0
    }

    /// Whether it was this prefetch that has ended.
    pub fn read_done(&mut self, token: Token) -> bool {
        self.running.take_if(|running| *running == token).is_some()
    }
}
