//! Requests that wait in a worker while the driver reads their data for its [`node::Shard`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use messages::{Body, MOSDOp};
use node::Wanted;

use crate::LinkId;
use crate::worker::Request;

/// After this time, a request goes to the node, which reports slow operations and notices a disk that hangs.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct ShardReads {
    /// By the number of their read, which is the order of arrival.
    waiting: BTreeMap<u64, (Request, Box<Wanted>)>,
    last_number: u64,
    /// Those that the driver has not started.
    new: VecDeque<u64>,
}

impl ShardReads {
    pub fn add(&mut self, request: Request, wanted: Box<Wanted>) {
        self.last_number += 1;
        self.waiting.insert(self.last_number, (request, wanted));
        self.new.push_back(self.last_number);
    }

    pub fn next_to_start(&mut self) -> Option<(u64, &Wanted)> {
        let number = std::iter::from_fn(|| self.new.pop_front()).find(|number| self.waiting.contains_key(number))?;
        Some((number, &self.waiting[&number].1))
    }

    pub fn take(&mut self, number: u64) -> Option<(Request, Box<Wanted>)> {
        self.waiting.remove(&number)
    }

    /// A client's requests for the object of `op`, or for any if there is none.
    pub fn take_of(&mut self, link: LinkId, op: Option<&MOSDOp>) -> Vec<Request> {
        let is_for_object = |request: &Request| match (op, &request.msg.body) {
            (Some(op), Body::MOSDOp(waiting)) => waiting.hobj.is_same_family(&op.hobj),
            _ => true,
        };
        let taken = self.waiting.extract_if(.., |_, (request, _)| request.link == link && is_for_object(request));
        taken.map(|(_, (request, _))| request).collect()
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.waiting.first_key_value().map(|(_, (_, wanted))| wanted.since.mono + WAIT_MAX)
    }

    /// A request that has waited for too long.
    pub fn take_late(&mut self, now: Duration) -> Option<Request> {
        self.next_deadline().filter(|at| *at <= now)?;
        self.waiting.pop_first().map(|(_, (request, _))| request)
    }
}
