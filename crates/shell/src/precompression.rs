//! Decides whose data other threads compress next, while [`crate::prefetch`] holds its message.
//!
//! Data from OSDs starts at once, because all PGs' messages wait behind it. Clients take turns, and little of their data
//! is in progress at a time. So if compression is the limit, the backlog stays with the clients that cause it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Weak};

use node::ConnId;
use os::Payload;

use crate::prefetch::HeldId;

/// With this much of clients' data in progress, no more is started. It is enough for all threads.
const CLIENT_BYTES_MAX: usize = 2 << 20;

/// The data is gone if its message could not wait.
pub(crate) type Job = (HeldId, Weak<[Payload]>);

#[derive(Debug, Default)]
pub(crate) struct Precompression {
    of_osds: VecDeque<Job>,
    /// No queue is empty.
    of_clients: BTreeMap<ConnId, VecDeque<Job>>,
    last_client: Option<ConnId>,
    /// The sizes of clients' jobs in progress, and their sum.
    started: BTreeMap<HeldId, usize>,
    started_bytes: usize,
}

impl Precompression {
    pub fn add(&mut self, id: HeldId, payloads: &Arc<[Payload]>, is_client: bool) {
        let queue = if is_client { self.of_clients.entry(id.conn).or_default() } else { &mut self.of_osds };
        queue.push_back((id, Arc::downgrade(payloads)));
    }

    /// The next job for the driver to start.
    pub fn start(&mut self) -> Option<Job> {
        if !self.of_osds.is_empty() || self.of_clients.is_empty() || self.started_bytes >= CLIENT_BYTES_MAX {
            return self.of_osds.pop_front();
        }
        let later = self.of_clients.range((self.last_client.map_or(Unbounded, Excluded), Unbounded));
        let conn = *later.chain(&self.of_clients).next()?.0;
        let queue = self.of_clients.get_mut(&conn)?;
        let (id, payloads) = queue.pop_front()?;
        if queue.is_empty() {
            self.of_clients.remove(&conn);
        }
        let bytes = payloads.upgrade().map_or(0, |all| all.iter().map(|payload| payload.data.len()).sum());
        self.started.insert(id, bytes);
        (self.last_client, self.started_bytes) = (Some(conn), self.started_bytes + bytes);
        Some((id, payloads))
    }

    pub fn done(&mut self, id: HeldId) {
        self.started_bytes -= self.started.remove(&id).unwrap_or(0);
    }
}
