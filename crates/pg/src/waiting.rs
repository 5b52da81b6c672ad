//! The lists in which clients' ops wait, one for each reason. [`client`](crate::client) decides where an op goes.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use node::Now;
use types::{EVersion, HObject, OsdReqId, osd_flag};

use crate::client::ClientOp;
use crate::injected_bugs::{self, Bug};
use crate::op_queue::OpQueue;

#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// To be tried, or retried, at once.
    pub ready: OpQueue,
    pub for_map: OpQueue,
    /// For the PG to be active.
    pub for_active: OpQueue,
    /// For a new lease, or for the end of another primary's.
    pub for_readable: OpQueue,
    /// For the end of a chunk of a scrub.
    pub for_scrub: OpQueue,
    /// For space on some disk; see `space`.
    pub for_room: OpQueue,
    // Accessed by key, or sorted: the order of a map never matters.
    pub for_object: HashMap<HObject, OpQueue>,
    pub for_lock: HashMap<HObject, OpQueue>,
    /// The heads whose ops in `for_lock` are tried one by one, until one has to wait again. Trying all of them each time
    /// would take quadratic time.
    unlocked: BTreeSet<HObject>,
    /// The heads whose first op in `for_lock` may be able to run in the PG's next step; see `pipelining`.
    pub for_step: BTreeSet<HObject>,
    /// Resends of writes that are under way.
    pub for_commit: BTreeMap<EVersion, Vec<ClientOp>>,
    /// Why ops wait in `for_readable`; shown in the PG's state.
    pub laggy: bool,
    pub wait: bool,
    last_arrival: u64,
}

impl Waiting {
    pub fn next_arrival(&mut self) -> u64 {
        self.last_arrival += 1;
        self.last_arrival
    }

    /// Whether an op waits for the lock on an object.
    pub fn is_lock_wanted(&self, head: &HObject) -> bool {
        self.for_lock.get(head).is_some_and(|ops| !ops.is_empty())
    }

    /// Whether a read of this object that arrives now might have to go behind an op that waits.
    pub fn may_delay(&self, head: &HObject) -> bool {
        let queues = [&self.ready, &self.for_active, &self.for_readable];
        queues.iter().any(|ops| !ops.is_empty()) || self.is_lock_wanted(head)
    }

    /// Whether an op that arrived before this one waits for the lock on its object.
    pub fn is_lock_wanted_before(&self, head: &HObject, op: &ClientOp) -> bool {
        self.for_lock.get(head).and_then(|ops| ops.iter().next()).is_some_and(|first| first.arrival <= op.arrival)
    }

    /// Takes the resends of a write that is about to be logged out of the queues that other writes pass. By their turn, the log
    /// could have forgotten the request.
    pub fn take_resends(&mut self, op: &ClientOp) -> Vec<ClientOp> {
        if injected_bugs::has(Bug::OvertakenResend) {
            return Vec::new();
        }
        let by_object = [&mut self.for_lock, &mut self.for_object].into_iter().filter(|queues| !queues.is_empty());
        let queues = by_object.filter_map(|queues| queues.get_mut(&op.head()));
        let queues = queues.chain([&mut self.for_scrub, &mut self.for_room]);
        queues.flat_map(|queue| std::iter::from_fn(|| queue.take(op.reqid))).collect()
    }

    /// The next op to try. Of the queues for locks, only `reads_left` more reads are taken: the rest keeps its place, as if
    /// the last one still had the lock.
    pub fn pop_ready(&mut self, reads_left: &mut usize) -> Option<ClientOp> {
        if let Some(op) = self.ready.pop() {
            return Some(op);
        }
        while let Some(head) = self.unlocked.first().filter(|_| *reads_left > 0) {
            if let Some(op) = self.for_lock.get_mut(head).and_then(OpQueue::pop) {
                *reads_left -= usize::from(!op.access.write);
                return Some(op);
            }
            self.for_lock.remove(head);
            self.unlocked.pop_first();
        }
        None
    }

    /// Whether [`Self::pop_ready`] has left ops in the queue for a lock that may be free.
    pub fn has_unlocked(&self) -> bool {
        !self.unlocked.is_empty()
    }

    pub fn requeue_for_lock(&mut self, head: &HObject) {
        if self.for_lock.contains_key(head) {
            self.unlocked.insert(head.clone());
        }
    }

    /// Also tries the ops behind one that has to wait again.
    pub fn requeue_all_for_lock(&mut self, head: &HObject) {
        if let Some(mut ops) = self.for_lock.remove(head) {
            self.ready.append(&mut ops);
        }
    }

    pub fn requeue_first_for_lock(&mut self, head: &HObject) {
        if let Some(op) = self.for_lock.get_mut(head).and_then(OpQueue::pop) {
            self.ready.push(op);
        }
    }

    pub fn hold_for_lock(&mut self, now: Now, mut op: ClientOp, head: HObject) {
        op.delayed(now, "waiting for rw locks");
        if !self.is_lock_wanted_before(&head, &op) {
            self.unlocked.remove(&head);
        }
        self.for_lock.entry(head).or_default().push(op);
    }

    /// Tries these ops again, whatever they wait for, unless that is a commit.
    pub fn requeue_where(&mut self, which: impl Fn(&ClientOp) -> bool) {
        let mut found: OpQueue = self.queues_mut().flat_map(|ops| ops.take_where(&which)).collect();
        self.ready.append(&mut found);
    }

    /// A clone of this head that such an op waits for.
    pub fn clone_awaited(&self, head: &HObject, by: impl Fn(&ClientOp) -> bool) -> Option<&HObject> {
        let mut clones = self.for_object.iter().filter(|(soid, _)| !soid.is_head() && soid.head() == *head);
        clones.find(|(_, ops)| ops.iter().any(&by)).map(|(soid, _)| soid)
    }

    /// All of them but those that wait for a map or a commit.
    pub fn take_all(&mut self) -> OpQueue {
        let by_object = self.for_object.drain().chain(self.for_lock.drain()).flat_map(|(_, ops)| ops);
        let mut all: OpQueue = by_object.collect();
        let others = [&mut self.for_scrub, &mut self.for_room, &mut self.ready, &mut self.for_readable];
        others.into_iter().chain([&mut self.for_active]).for_each(|ops| all.append(ops));
        all
    }

    /// Whether an op has to wait behind those that wait for room: a write always, a read behind its object's writes.
    /// `FULL_TRY` never waits, and `FULL_FORCE` only behind other such ops on its object.
    pub fn is_room_awaited(&self, op: &ClientOp) -> bool {
        let of_object = |other: &ClientOp| other.msg.hobj.is_same_family(&op.msg.hobj);
        let mut waiting = self.for_room.iter();
        match op.tries_when_full() {
            true => !op.msg.has_flag(osd_flag::FULL_TRY) && waiting.any(|o| o.tries_when_full() && of_object(o)),
            false => waiting.any(|o| op.access.write || of_object(o)),
        }
    }

    /// Takes a write that waits for room, and that the same client has sent to the same object before `op`.
    pub fn take_passed_write(&mut self, op: &ClientOp) -> Option<ClientOp> {
        let is_earlier_write =
            |o: &&ClientOp| o.access.write && o.reqid.name == op.reqid.name && o.reqid.tid < op.reqid.tid;
        let passed = self.for_room.iter().filter(is_earlier_write).find(|o| o.msg.hobj.is_same_family(&op.msg.hobj))?;
        self.for_room.take(passed.reqid)
    }

    pub fn hold_for_room(&mut self, mut op: ClientOp) {
        op.share.release();
        self.for_room.push(op);
    }

    pub fn any_for_room(&self) -> bool {
        !self.for_room.is_empty()
    }

    /// The client will repeat this op, so its later ones on the object must not come first, whatever they wait for. Returns
    /// their request ids.
    pub fn drop_later(&mut self, op: &ClientOp) -> Vec<OsdReqId> {
        let mut dropped = Vec::new();
        let mut stays = |o: &ClientOp| {
            let is_later = o.conn == op.conn && o.arrival > op.arrival && o.msg.hobj.is_same_family(&op.msg.hobj);
            dropped.extend(is_later.then_some(o.reqid));
            !is_later
        };
        self.queues_mut().for_each(|ops| ops.retain(&mut stays));
        dropped.sort_unstable();
        dropped
    }

    /// In no particular order.
    fn queues_mut(&mut self) -> impl Iterator<Item = &mut OpQueue> {
        let queues = [&mut self.ready, &mut self.for_map, &mut self.for_active, &mut self.for_readable].into_iter();
        let queues = queues.chain([&mut self.for_scrub, &mut self.for_room]);
        queues.chain(self.for_object.values_mut()).chain(self.for_lock.values_mut())
    }

    pub fn iter(&self) -> impl Iterator<Item = &ClientOp> {
        let queues = [&self.ready, &self.for_map, &self.for_active, &self.for_readable, &self.for_scrub].into_iter();
        let queues = queues.chain([&self.for_room]).chain(self.for_object.values()).chain(self.for_lock.values());
        queues.flat_map(OpQueue::iter).chain(self.for_commit.values().flatten())
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut ClientOp> {
        let queues = [&mut self.ready, &mut self.for_map, &mut self.for_active, &mut self.for_readable].into_iter();
        let queues = queues.chain([&mut self.for_scrub, &mut self.for_room]);
        let queues = queues.chain(self.for_object.values_mut()).chain(self.for_lock.values_mut());
        queues.flat_map(OpQueue::iter_mut).chain(self.for_commit.values_mut().flatten())
    }

    pub fn retain(&mut self, keep: impl Fn(&ClientOp) -> bool) {
        self.queues_mut().for_each(|l| l.retain(&keep));
        self.for_commit.values_mut().for_each(|l| l.retain(&keep));
    }
}

#[cfg(test)]
mod tests {
    use node::ConnId;

    use super::*;

    fn op(arrival: u64) -> ClientOp {
        ClientOp { arrival, ..ClientOp::own(&HObject::default()) }
    }

    #[test]
    fn a_queue_for_a_lock_is_tried_only_up_to_the_first_op_that_waits_again() {
        let (head, mut waiting) = (op(0).head(), Waiting::default());
        let now = Now { mono: Default::default(), wall: Default::default() };
        let next = |waiting: &mut Waiting| waiting.pop_ready(&mut 1).map(|op| op.arrival);
        (1..=3).for_each(|n| waiting.hold_for_lock(now, op(n), head.clone()));
        waiting.requeue_for_lock(&head);
        waiting.hold_for_lock(now, op(4), head.clone());
        assert_eq!([(); 2].map(|()| next(&mut waiting)), [Some(1), Some(2)]);
        waiting.hold_for_lock(now, op(2), head.clone());
        assert_eq!(next(&mut waiting), None);
        waiting.requeue_for_lock(&head);
        assert_eq!([(); 4].map(|()| next(&mut waiting)), [Some(2), Some(3), Some(4), None]);
        assert!(waiting.for_lock.is_empty());
    }

    #[test]
    fn a_backoff_drops_the_later_ops_of_its_client_wherever_they_wait() {
        let mut waiting = Waiting::default();
        let op = |conn, arrival| ClientOp { conn: ConnId(conn), ..op(arrival) };
        waiting.for_lock.insert(op(1, 0).head(), [op(1, 1), op(1, 3), op(2, 4)].into_iter().collect());
        waiting.for_object.insert(HObject { snap: 7, ..op(1, 0).head() }, [op(1, 5)].into_iter().collect());
        waiting.ready.push(op(1, 6));
        assert_eq!(waiting.drop_later(&op(1, 2)).len(), 3);
        assert_eq!(waiting.iter().map(|op| op.arrival).collect::<Vec<_>>(), [1, 4]);
    }
}
