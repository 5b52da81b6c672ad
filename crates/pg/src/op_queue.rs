//! Clients' ops that wait for something, in the order in which they arrived.
//!
//! An op may have to wait for several things, one after the other, while later ops on its object have to wait for only
//! some of them. So it does not join a queue at the end, but takes its place in the order of arrival. Otherwise a
//! client's write could overtake an earlier one, and the older data would stay. (Ceph: `requeue_ops`, which puts ops back
//! at the front of a queue.)

use std::collections::{VecDeque, vec_deque};

use types::OsdReqId;

use crate::client::ClientOp;
use crate::injected_bugs::{self, Bug};

#[derive(Debug, Default)]
pub(crate) struct OpQueue(VecDeque<ClientOp>);

impl OpQueue {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> vec_deque::Iter<'_, ClientOp> {
        self.0.iter()
    }

    pub fn iter_mut(&mut self) -> vec_deque::IterMut<'_, ClientOp> {
        self.0.iter_mut()
    }

    pub fn push(&mut self, op: ClientOp) {
        let at = match injected_bugs::has(Bug::OvertakenWrite) {
            true => self.0.len(),
            false => self.0.partition_point(|o| o.arrival <= op.arrival),
        };
        self.0.insert(at, op);
    }

    /// Takes the op that arrived first.
    pub fn pop(&mut self) -> Option<ClientOp> {
        self.0.pop_front()
    }

    /// Takes the first op with this request id.
    pub fn take(&mut self, reqid: OsdReqId) -> Option<ClientOp> {
        self.0.remove(self.0.iter().position(|op| op.reqid == reqid)?)
    }

    pub fn take_where(&mut self, which: impl Fn(&ClientOp) -> bool) -> Self {
        if !self.0.iter().any(&which) {
            return Self::default();
        }
        let taken;
        (taken, self.0) = std::mem::take(&mut self.0).into_iter().partition(which);
        Self(taken)
    }

    /// Moves all ops of another queue into this one.
    pub fn append(&mut self, other: &mut Self) {
        let ends = self.0.back().zip(other.0.front());
        let in_order = ends.is_none_or(|(last, next)| last.arrival <= next.arrival);
        self.0.append(&mut other.0);
        if !in_order && !injected_bugs::has(Bug::OvertakenWrite) {
            self.0.make_contiguous().sort_by_key(|op| op.arrival);
        }
    }

    pub fn retain(&mut self, keep: impl FnMut(&ClientOp) -> bool) {
        self.0.retain(keep);
    }
}

impl FromIterator<ClientOp> for OpQueue {
    fn from_iter<T: IntoIterator<Item = ClientOp>>(ops: T) -> Self {
        let mut ops: VecDeque<ClientOp> = ops.into_iter().collect();
        ops.make_contiguous().sort_by_key(|op| op.arrival);
        Self(ops)
    }
}

impl IntoIterator for OpQueue {
    type Item = ClientOp;
    type IntoIter = vec_deque::IntoIter<ClientOp>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use types::HObject;

    use super::*;

    fn queue(arrivals: &[u64]) -> OpQueue {
        arrivals.iter().map(|n| ClientOp { arrival: *n, ..ClientOp::own(&HObject::default()) }).collect()
    }

    fn order(queue: &OpQueue) -> Vec<u64> {
        queue.iter().map(|op| op.arrival).collect()
    }

    #[test]
    fn an_op_that_waits_again_takes_its_old_place() {
        let mut waiting = queue(&[3, 5]);
        queue(&[4, 1, 6]).into_iter().for_each(|op| waiting.push(op));
        assert_eq!(order(&waiting), [1, 3, 4, 5, 6]);
        waiting.append(&mut queue(&[2, 7]));
        assert_eq!(order(&waiting), [1, 2, 3, 4, 5, 6, 7]);
    }
}
