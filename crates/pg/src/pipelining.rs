//! Lets a write that depends on what it reads, such as a method of an object class, follow earlier writes to its object
//! before they have committed. Ceph makes each wait for the one before, which limits an image's object map or a bucket's
//! index to one change for each round trip to the replicas.
//!
//! This is safe because its outcome is logged, even if it fails or changes nothing: it is answered after the earlier writes
//! have committed, and if they are rolled back, so is it. An op with any other outcome runs again when the object is free.
//!
//! The store does not show what was submitted during the same input, so each such op in a queue takes a step of its own.

use types::HObject;

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::injected_bugs::{self, Bug};
use crate::object::Lock;
use crate::pg::Pg;

impl ClientOp {
    /// Whether it reads what writes that have not committed have made of its object.
    pub(crate) fn follows_writes(&self) -> bool {
        self.lock == Lock::Write && self.access.is_pipelined_update()
    }
}

impl PgCopy {
    /// Takes the lock that the op needs, or joins the writes that hold it. `None` if the op has to wait.
    pub(crate) fn lock_for(&mut self, env: &Env, op: &ClientOp, head: &HObject) -> Option<Lock> {
        let lock = op.access.lock();
        if self.contexts.try_lock(head, lock) {
            return Some(lock);
        }
        if !op.access.is_pipelined_update() || !self.contexts.has_writers(head) {
            return None;
        }
        if !self.store_is_current(env, head) {
            self.waiting.for_step.insert(head.clone());
            return None;
        }
        self.contexts.try_lock(head, Lock::Write).then_some(Lock::Write)
    }

    /// Whether the store shows the last write to the object.
    fn store_is_current(&self, env: &Env, head: &HObject) -> bool {
        let Some(context) = self.contexts.get(head) else { return false };
        let version = context.obs.exists.then_some(context.obs.oi.version);
        self.stored_version(env.store, head).is_ok_and(|stored| stored == version)
            || injected_bugs::has(Bug::LostUpdate)
    }

    /// An op has read all that it needs, and its write is about to be submitted: others may follow it.
    pub(crate) fn let_writes_follow(&mut self, op: &mut ClientOp) {
        if op.lock != Lock::Exclusive || !op.access.is_pipelined_update() {
            return;
        }
        let head = op.head();
        self.contexts.share_with_writers(&head);
        op.lock = Lock::Write;
        if self.waiting.is_lock_wanted(&head) {
            self.waiting.for_step.insert(head);
        }
    }
}

impl Pg {
    pub(crate) fn has_lock_queues_to_step(&self) -> bool {
        !self.pg.waiting.for_step.is_empty() || self.pg.waiting.has_unlocked()
    }

    /// Tries the first op in each queue that may be able to move on.
    pub(crate) fn step_lock_queues(&mut self, env: &mut Env) {
        for head in std::mem::take(&mut self.pg.waiting.for_step) {
            // The rest of the queue is tried when the last of these writes has committed, if not before.
            if !self.pg.contexts.has_writers(&head) {
                continue;
            }
            let before = self.pg.last_submitted;
            self.pg.waiting.requeue_first_for_lock(&head);
            self.run_ready(env);
            if self.pg.last_submitted != before && self.pg.waiting.is_lock_wanted(&head) {
                self.pg.waiting.for_step.insert(head);
            } else {
                self.pg.waiting.for_step.remove(&head);
            }
        }
    }
}
