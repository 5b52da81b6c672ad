//! Parks requests that do not say how large their replies will be, until there is memory for those.
//!
//! [Flow control](crate::flow) admits a request by its expected size. But a read of an omap or of a whole object may return
//! a thousand times that, and many of them can gather during a prefetch or with a worker. So such a request reaches the node
//! only while the node has room, and its client keeps up with the replies. So does a client's first operation, which was
//! read without room.
//!
//! Invariants:
//! - The messages of a session stay in order: later ones are parked, too. They are dropped if the session ends.
//! - Parked messages do not count against the room, or a client that stops reading would block all others. Instead, no more
//!   are read from their client.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use messages::Body;
use msgr::ConnKey;
use node::{ConnId, Endpoint, Input, Node};

use crate::address::{ADDRESSES, join};
use crate::{LinkId, Shell, Sockets as _};

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct Parked {
    /// No queue is empty.
    queues: BTreeMap<ConnId, VecDeque<Input>>,
    /// Clients whose first operation has been read, and is on its way here.
    first_ops: BTreeSet<ConnId>,
    /// Parked messages take turns with other inputs.
    is_next: bool,
    is_paused: bool,
}

impl Parked {
    /// Whether the next input should be a parked message.
    pub fn take_turn(&mut self) -> bool {
        self.is_next = !self.is_next;
        self.is_next
    }

    /// A pause begins only if messages wait.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused && !self.queues.is_empty();
    }

    pub fn paused_sessions(&self) -> usize {
        if self.is_paused { self.queues.len() } else { 0 }
    }

    pub fn drop_conn(&mut self, conn: ConnId) {
        self.queues.remove(&conn);
        self.first_ops.remove(&conn);
    }
}

impl<N: Node> Shell<N> {
    /// Something other than a command has been read from a connection that no worker serves.
    pub(crate) fn note_op(&mut self, conn: ConnId) {
        if self.flow.has_exempt() && self.own_link(conn).is_some_and(|link| self.flow.end_exemption(link)) {
            self.parked.first_ops.insert(conn);
        }
    }

    /// Returns the input if the node can have it now. Otherwise [`Self::next_unparked`] will.
    pub(crate) fn pass_or_park(&mut self, now: Duration, input: Input) -> Option<Input> {
        match input {
            Input::Message { conn, via: Endpoint::Public, ref msg } => {
                if !self.parked.queues.contains_key(&conn) {
                    let may_be_large = matches!(&msg.body, Body::MOSDOp(op) if op.may_return_more());
                    let needs_room = self.parked.first_ops.remove(&conn) || may_be_large;
                    if !needs_room || self.is_daemon(conn) || self.can_answer(now, conn) {
                        return Some(input);
                    }
                    self.set_reading(conn, false);
                }
                self.parked.queues.entry(conn).or_default().push_back(input);
                return None;
            }
            // Not earlier, or later messages that were held for a prefetch could pass those that are dropped.
            Input::Reset { conn } => self.parked.drop_conn(conn),
            _ => {}
        }
        Some(input)
    }

    /// The next parked message that the node can have.
    pub(crate) fn next_unparked(&mut self, now: Duration) -> Option<Input> {
        if self.parked.queues.is_empty() || self.parked.is_paused {
            return None;
        }
        let queues = std::mem::take(&mut self.parked.queues);
        let conn = queues.keys().copied().find(|conn| self.can_answer(now, *conn));
        self.parked.queues = queues;
        let conn = conn?;
        let queue = self.parked.queues.get_mut(&conn)?;
        let input = queue.pop_front();
        if queue.is_empty() {
            self.parked.drop_conn(conn);
            self.set_reading(conn, true);
        }
        input
    }

    /// Whether this client is still there, and there is memory for another reply to it. If it has too many to read,
    /// [`Self::resume`] or a report of its worker will tell when that is over.
    fn can_answer(&mut self, now: Duration, conn: ConnId) -> bool {
        if self.node.client_room() == 0 {
            return false;
        }
        if let Some(unread) = self.lending.unread(conn) {
            return unread <= self.flow.limits.unsent;
        }
        self.own_link(conn).is_some_and(|link| {
            let unsent = self.transmit(link).map_or(0, |tx| tx.len());
            self.flow.has_read_enough(now, link, unsent as u64)
        })
    }

    fn set_reading(&mut self, conn: ConnId, is_read: bool) {
        match self.own_link(conn) {
            Some(link) => self.flow.set_reading(link, is_read),
            None => self.lending.set_reading(conn, is_read),
        }
    }

    fn is_daemon(&self, conn: ConnId) -> bool {
        self.own_link(conn).is_some_and(|link| !self.serves_client(link))
    }

    /// The socket of a session, unless a worker serves it or it is gone.
    pub(crate) fn own_link(&self, conn: ConnId) -> Option<LinkId> {
        let address = (conn.0 % ADDRESSES) as usize;
        let (link, _) = self.transports.get(address)?.messenger.link_of(ConnKey(conn.0))?;
        (!self.lending.serves(conn)).then(|| join(address, link))
    }
}
