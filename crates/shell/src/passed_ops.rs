//! The objects for which a worker has passed a client's operations to the node, and not sent their replies yet.
//!
//! A further request for such an object goes the same way. If a [`node::Shard`] answered it, a read could miss the write that
//! its client has sent just before.

use std::hash::BuildHasher as _;

use foldhash::HashMap;
use foldhash::quality::FixedState;
use messages::{MOSDOp, MOSDOpReply};
use types::PoolId;

/// The node drops some operations without a reply, so their objects would pile up.
const OBJECTS_MAX: usize = 4096;

/// See the file's documentation. One for each session.
#[derive(Debug, Default)]
pub(crate) struct PassedOps {
    /// The `tid` and the attempt of the last operation, by [`key`].
    last: HashMap<u64, (u64, i32)>,
    tid_max: u64,
    /// Objects were forgotten, so any may have operations until one after this `tid` is answered. The node has handled all
    /// earlier ones by then.
    forgotten_up_to: Option<u64>,
}

impl PassedOps {
    pub fn may_be_before(&self, op: &MOSDOp) -> bool {
        self.forgotten_up_to.is_some() || !self.last.is_empty() && self.last.contains_key(&key_of(op))
    }

    pub fn add(&mut self, tid: u64, op: &MOSDOp) {
        if self.last.len() >= OBJECTS_MAX {
            (self.last, self.forgotten_up_to) = (HashMap::default(), Some(self.tid_max));
        }
        self.tid_max = self.tid_max.max(tid);
        self.last.insert(key_of(op), (tid, op.retry_attempt));
    }

    pub fn replied(&mut self, tid: u64, reply: &MOSDOpReply) {
        self.forgotten_up_to.take_if(|forgotten| tid > *forgotten);
        let key = key(reply.pgid.pool, reply.oid.as_bytes());
        if self.last.get(&key) == Some(&(tid, reply.retry_attempt)) {
            self.last.remove(&key);
        }
    }
}

fn key_of(op: &MOSDOp) -> u64 {
    key(op.pgid.pgid.pool, op.hobj.oid.as_bytes())
}

/// From what a reply says of its object. Objects may share a key: when the last operation on any of them is answered, the node
/// has handled the others, too.
fn key(pool: PoolId, name: &[u8]) -> u64 {
    FixedState::default().hash_one((pool, name))
}

#[cfg(test)]
mod tests {
    use types::HObject;

    use super::*;

    fn op(name: impl ToString) -> MOSDOp {
        MOSDOp { hobj: HObject { oid: name.to_string().into(), ..HObject::default() }, ..MOSDOp::default() }
    }

    fn reply(name: impl ToString) -> MOSDOpReply {
        MOSDOpReply::to(&op(name), 0, 1, 0)
    }

    #[test]
    fn an_object_is_busy_until_its_last_operation_is_answered() {
        let mut passed = PassedOps::default();
        [1, 2].into_iter().for_each(|tid| passed.add(tid, &op("a")));
        passed.replied(1, &reply("a"));
        assert!(passed.may_be_before(&op("a")) && !passed.may_be_before(&op("b")));
        passed.replied(2, &reply("a"));
        assert!(!passed.may_be_before(&op("a")));
    }

    #[test]
    fn the_answer_to_an_earlier_attempt_does_not_count() {
        let (mut passed, again) = (PassedOps::default(), MOSDOp { retry_attempt: 1, ..op("a") });
        passed.add(1, &again);
        passed.replied(1, &reply("a"));
        assert!(passed.may_be_before(&op("a")));
        passed.replied(1, &MOSDOpReply::to(&again, 0, 1, 0));
        assert!(!passed.may_be_before(&op("a")));
    }

    #[test]
    fn forgotten_operations_keep_all_objects_busy_until_a_later_one_is_answered() {
        let (mut passed, last) = (PassedOps::default(), OBJECTS_MAX as u64);
        (0..=last).for_each(|tid| passed.add(tid, &op(tid)));
        passed.replied(last - 1, &reply(last - 1));
        assert!(passed.last.len() == 1 && passed.may_be_before(&op("other")));
        passed.replied(last, &reply(last));
        assert!(!passed.may_be_before(&op(0)));
    }
}
