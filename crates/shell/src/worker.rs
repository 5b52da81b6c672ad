//! A worker serves the sockets of some clients on a thread of its own, so that the node's thread has only the node to
//! run.
//!
//! The shell accepts and authenticates everybody. When a client's session has begun, a shell that has workers passes its
//! connection to one of them ([`Effect::Lend`](crate::Effect::Lend)). The worker decodes and encodes, and decides which of
//! its clients are read. What its [`Shard`] can answer stays on this thread. For the rest, worker and shell exchange batches:
//! [`Reports`] and [`Orders`].
//!
//! Invariants:
//! - A session is served by one worker, and each direction is one queue. So a connection is closed after what was
//!   sent before.
//! - Of a session's requests for one object, only reads pass each other, as they may in the node ([`crate::passed_ops`],
//!   [`crate::shard_reads`]).
//! - A worker never has more unhandled messages with the shell than its part of [`node::Node::client_room`] allows,
//!   except for a single one that is larger, and those of [exempt](crate::flow) clients.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use foldhash::HashMap;
use messages::{Body, DecodeError, Message};
use msgr::{Detached, LinkError, TxQueue};
use node::{ConnId, Now, Peer, Served, Shard, Wanted};
use os::ObjectRead;

use crate::flow::{Flow, MESSAGE_MIN, is_command};
use crate::injected_bugs::{self, Bug};
use crate::passed_ops::PassedOps;
use crate::shard_reads::ShardReads;
use crate::{Limits, LinkId, Sockets, Step};

/// A client with this many unanswered commands is no longer [exempt](crate::flow).
const UNANSWERED_MAX: u32 = 64;

/// Estimates how many of a client's messages the node has not handled yet.
#[derive(Debug, Default)]
struct Unanswered {
    requests: u32,
    /// Since the last reply: they get none of their own.
    pings: u32,
}

impl Unanswered {
    fn add(&mut self, msg: &Message) {
        let count = if matches!(msg.body, Body::MPing(_)) { &mut self.pings } else { &mut self.requests };
        *count = count.saturating_add(1);
    }

    fn replied(&mut self) {
        *self = Self { requests: self.requests.saturating_sub(1), pings: 0 };
    }

    fn are_too_many(&self) -> bool {
        self.requests.max(self.pings) >= UNANSWERED_MAX
    }
}

/// What a shell passes to one of its workers, all at once and in order.
#[derive(Debug)]
pub struct Orders {
    pub(crate) orders: Vec<Order>,
    pub(crate) room: Room,
}

#[derive(Debug)]
pub(crate) enum Order {
    Send { link: LinkId, msg: Message },
    SetReading { link: LinkId, is_read: bool },
    Hangup { link: LinkId },
}

/// What a worker passes to its shell, all at once and in order.
#[derive(Debug, Default)]
pub struct Reports {
    pub(crate) reports: Vec<Report>,
    /// Clients that have caught up with their replies, and the [`data_len`] of those since the last time.
    pub(crate) caught_up: Vec<(ConnId, u64)>,
    /// Clients wait for room, so the worker has to know when there is more.
    pub(crate) is_waiting: bool,
}

#[derive(Debug)]
pub(crate) enum Report {
    Message {
        conn: ConnId,
        msg: Message,
        /// What it takes of the worker's room.
        cost: u64,
    },
    Lost {
        conn: ConnId,
        error: LinkError,
    },
    Undecodable {
        conn: ConnId,
        kind: u16,
        source: DecodeError,
    },
}

impl Report {
    pub fn ends_session(&self) -> bool {
        !matches!(self, Self::Message { .. })
    }

    pub fn needs_room(&self) -> bool {
        matches!(self, Self::Message { msg, .. } if !is_command(msg))
    }
}

/// How much the node accepts from one worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Room {
    pub bytes: u64,
    /// The cost of all messages that the node has taken from this worker since the beginning.
    pub taken: u64,
}

/// A client's connection, on its way to a worker.
#[derive(Debug)]
pub struct Lent {
    pub(crate) conn: ConnId,
    pub(crate) connection: Detached,
    /// The client, if it may send operations to this address.
    pub(crate) client: Option<Peer>,
}

/// A client's message that has been neither answered nor reported.
#[derive(Debug)]
pub(crate) struct Request {
    pub link: LinkId,
    pub conn: ConnId,
    pub msg: Message,
    /// What it takes of the worker's room.
    pub cost: u64,
}

/// What [`Worker::handle_next`] has yet to look at.
#[derive(Debug)]
enum Arrived {
    Request(Request),
    /// The end of a session.
    End(LinkId, Report),
}

#[derive(Debug)]
struct Link {
    conn: ConnId,
    connection: Detached,
    dirty: bool,
    /// For [`Reports::caught_up`].
    replied: u64,
    unanswered: Unanswered,
    passed: PassedOps,
    active_at: Duration,
}

/// See the file's documentation.
#[derive(Debug)]
pub struct Worker {
    links: HashMap<LinkId, Link>,
    shard: Option<Box<dyn Shard>>,
    flow: Flow,
    room: Room,
    /// The cost of all messages that were passed to the shell since the beginning, or may be.
    handed: u64,
    arrived: VecDeque<Arrived>,
    reads: ShardReads,
    answered: u64,
    reports: Vec<Report>,
    caught_up: Vec<(ConnId, u64)>,
    said_waiting: bool,
    hangups: VecDeque<(LinkId, TxQueue)>,
    dirty: Vec<LinkId>,
    /// No connection has been idle for too long before this.
    idle_check: Option<Duration>,
}

impl Worker {
    pub(crate) fn new(limits: Limits, shard: Option<Box<dyn Shard>>) -> Self {
        Self {
            links: HashMap::default(),
            shard,
            flow: Flow::new(limits),
            // Enough to begin with. The shell says how much there really is with its first orders.
            room: Room { bytes: MESSAGE_MIN, taken: 0 },
            handed: 0,
            arrived: VecDeque::new(),
            reads: ShardReads::default(),
            answered: 0,
            reports: Vec::new(),
            caught_up: Vec::new(),
            said_waiting: false,
            hangups: VecDeque::new(),
            dirty: Vec::new(),
            idle_check: None,
        }
    }

    /// Serves a socket from now on. Bytes of the client may already be there: call [`Sockets::advance`] for it.
    pub fn serve(&mut self, now: Duration, link: LinkId, lent: Lent) {
        let Lent { conn, connection, client } = lent;
        if let (Some(shard), Some(client)) = (&mut self.shard, client) {
            shard.connected(conn, client);
        }
        let idle_at = now + connection.idle();
        self.idle_check = Some(self.idle_check.map_or(idle_at, |at| at.min(idle_at)));
        let (unanswered, passed) = Default::default();
        self.links.insert(link, Link { conn, connection, dirty: true, replied: 0, unanswered, passed, active_at: now });
        self.flow.exempt(link);
        // The end of the handshake is still to be written.
        self.dirty.push(link);
    }

    /// How many more bytes may be passed to the shell.
    fn room(&self) -> u64 {
        self.room.bytes.saturating_sub(self.handed - self.room.taken)
    }

    /// Whether there is something for [`Self::handle_next`].
    pub fn has_arrived(&self) -> bool {
        !self.arrived.is_empty()
    }

    /// Offers the next message that has arrived to the shard, or reports it. `now` must have been read after
    /// [`Sockets::advance`] returned: leases are checked with it.
    pub fn handle_next(&mut self, now: Now, store: &dyn ObjectRead) {
        match self.arrived.pop_front() {
            Some(Arrived::Request(request)) => self.offer(now, store, request, None),
            Some(Arrived::End(link, report)) => {
                self.abandon_reads(link);
                self.reports.push(report);
            }
            None => {}
        }
    }

    /// The next read for the driver to start, with its number for [`Self::read_done`].
    pub fn next_read(&mut self) -> Option<(u64, &Wanted)> {
        self.reads.next_to_start()
    }

    /// A read has ended. Without data, its request goes to the node, which finds out what is wrong.
    pub fn read_done(&mut self, now: Now, store: &dyn ObjectRead, number: u64, data: Option<Bytes>) {
        match (self.reads.take(number), data) {
            (Some((request, wanted)), Some(data)) => self.offer(now, store, request, Some((wanted, data))),
            (Some((request, _)), None) => self.pass_on(request),
            (None, _) => {}
        }
    }

    /// How many requests the shard has answered, for tests.
    pub fn answered(&self) -> u64 {
        self.answered
    }

    fn offer(&mut self, now: Now, store: &dyn ObjectRead, request: Request, data: Option<(Box<Wanted>, Bytes)>) {
        let may_answer = self.may_answer(&request);
        let Request { link, conn, msg, cost } = request;
        let served = match &mut self.shard {
            Some(shard) if may_answer => shard.serve(now, store, conn, msg, data),
            _ => Served::Declined(msg),
        };
        match served {
            Served::Reply(reply) => {
                self.handed -= cost;
                self.answered += 1;
                self.send(link, &reply);
            }
            Served::NeedsData(msg, wanted) => self.reads.add(Request { link, conn, msg, cost }, wanted),
            Served::Declined(msg) => {
                // A write must not change what they return.
                if let Body::MOSDOp(op) = &msg.body {
                    self.reads.take_of(link, Some(op)).into_iter().for_each(|read| self.pass_on(read));
                }
                self.pass_on(Request { link, conn, msg, cost });
            }
        }
    }

    fn may_answer(&mut self, request: &Request) -> bool {
        let (Some(served), Body::MOSDOp(op)) = (self.links.get_mut(&request.link), &request.msg.body) else {
            return false;
        };
        // Without memory for a reply, the shell parks the request.
        let has_memory = self.room.bytes > 0 && served.connection.transmit().len() as u64 <= self.flow.unsent_max();
        has_memory && (!served.passed.may_be_before(op) || injected_bugs::has(Bug::OvertakingRead))
    }

    fn pass_on(&mut self, Request { link, conn, msg, cost }: Request) {
        if let (Some(served), Body::MOSDOp(op)) = (self.links.get_mut(&link), &msg.body) {
            served.passed.add(msg.tid, op);
        }
        self.reports.push(Report::Message { conn, msg, cost });
    }

    /// The end of a session has to be its last report.
    fn abandon_reads(&mut self, link: LinkId) {
        self.handed -= self.reads.take_of(link, None).iter().map(|read| read.cost).sum::<u64>();
    }

    fn send(&mut self, link: LinkId, msg: &Message) -> Option<&mut Link> {
        self.mark_dirty(link);
        // The client may have disconnected.
        let served = self.links.get_mut(&link)?;
        served.connection.send(&msg.encode(served.connection.features()));
        served.unanswered.replied();
        Some(served)
    }

    /// Does what the shell wants.
    pub fn obey(&mut self, orders: Orders) {
        self.room = orders.room;
        for order in orders.orders {
            match order {
                Order::Send { link, msg } => {
                    let Some(served) = self.send(link, &msg) else { continue };
                    served.replied += data_len(&msg);
                    if let Body::MOSDOpReply(reply) = &msg.body {
                        served.passed.replied(msg.tid, reply);
                    }
                }
                Order::SetReading { link, is_read } => {
                    if self.links.contains_key(&link) {
                        self.flow.set_reading(link, is_read);
                    }
                }
                Order::Hangup { link } => self.hang_up(link),
            }
        }
    }

    /// What the shell has to know since the last call.
    pub fn take_reports(&mut self) -> Option<Reports> {
        let is_waiting = !self.flow.is_idle();
        if self.reports.is_empty() && self.caught_up.is_empty() && is_waiting == self.said_waiting {
            return None;
        }
        self.said_waiting = is_waiting;
        let (reports, caught_up) = (std::mem::take(&mut self.reports), std::mem::take(&mut self.caught_up));
        Some(Reports { reports, caught_up, is_waiting })
    }

    /// Write as much of this as the socket accepts, and close it.
    pub fn poll_hangup(&mut self) -> Option<(LinkId, TxQueue)> {
        self.hangups.pop_front()
    }

    /// As [`Shell::resume`](crate::Shell::resume).
    pub fn resume(&mut self, now: Duration) -> Option<LinkId> {
        if self.flow.is_idle() { None } else { self.flow.resume(now, self.room()) }
    }

    /// As [`Shell::take_dirty`](crate::Shell::take_dirty).
    pub fn take_dirty(&mut self, into: &mut Vec<LinkId>) {
        for link in self.dirty.drain(..) {
            if let Some(served) = self.links.get_mut(&link) {
                served.dirty = false;
                into.push(link);
            }
        }
    }

    /// Whether something was not written yet.
    pub fn has_unsent(&mut self) -> bool {
        self.links.values_mut().any(|served| !served.connection.transmit().is_empty())
    }

    /// When [`Self::wake`] is due.
    pub fn next_deadline(&self) -> Option<Duration> {
        [self.flow.next_deadline(), self.reads.next_deadline(), self.idle_check].into_iter().flatten().min()
    }

    /// Gives up reads that take too long, and closes the connections that were idle for too long.
    pub fn wake(&mut self, now: Duration) {
        while let Some(late) = self.reads.take_late(now) {
            self.pass_on(late);
        }
        if self.idle_check.is_none_or(|at| at > now) {
            return;
        }
        let idle_at = |served: &Link| served.active_at + served.connection.idle();
        let mut expired: Vec<LinkId> =
            self.links.iter().filter(|(_, served)| idle_at(served) <= now).map(|(link, _)| *link).collect();
        expired.sort_unstable();
        for link in expired {
            let idle = self.links.get(&link).map_or(0, |served| served.connection.idle().as_secs());
            self.drop_link(link, LinkError::Idle(idle));
        }
        self.idle_check = self.links.values().map(idle_at).min();
    }

    fn mark_dirty(&mut self, link: LinkId) {
        if let Some(served) = self.links.get_mut(&link)
            && !std::mem::replace(&mut served.dirty, true)
        {
            self.dirty.push(link);
        }
    }

    fn forget(&mut self, link: LinkId) -> Option<Link> {
        let served = self.links.remove(&link)?;
        self.flow.forget(link);
        if let Some(shard) = &mut self.shard {
            shard.reset(served.conn);
        }
        Some(served)
    }

    fn hang_up(&mut self, link: LinkId) {
        if let Some(mut served) = self.forget(link) {
            self.hangups.push_back((link, std::mem::take(served.connection.transmit())));
        }
    }

    /// Closes a connection because of an error.
    fn drop_link(&mut self, link: LinkId, error: LinkError) {
        if let Some(served) = self.links.get(&link) {
            self.arrived.push_back(Arrived::End(link, Report::Lost { conn: served.conn, error }));
            self.hang_up(link);
        }
    }
}

/// What a message of this length takes of a worker's room. Unless it is [parked](crate::parked), the node serves it however
/// little of the replies the client reads, so these count as well.
fn cost_of(msg: &Message, len: usize) -> u64 {
    let needed = if let Body::MOSDOp(op) = &msg.body { op.memory_needed() } else { 0 };
    needed.max(len as u64).max(MESSAGE_MIN)
}

/// The size of the data in a reply to an operation.
pub(crate) fn data_len(msg: &Message) -> u64 {
    if let Body::MOSDOpReply(reply) = &msg.body { reply.data_len() } else { 0 }
}

impl Sockets for Worker {
    fn advance(&mut self, now: Duration, link: LinkId) -> Step {
        let room = self.room();
        let Some(Link { conn, connection, active_at, unanswered, .. }) = self.links.get_mut(&link) else {
            return Step::Gone;
        };
        let unsent = connection.transmit().len();
        if !self.flow.may_read(now, link, connection.partial_frame() as u64, unsent as u64, room) {
            return Step::Wait;
        }
        *active_at = now;
        let conn = *conn;
        let next = connection.next_message();
        let has_more_to_send = connection.transmit().len() != unsent;
        match next {
            Ok(Some(frame)) => {
                let (len, kind) = (frame.len(), frame.kind);
                match Message::decode(frame, connection.features()) {
                    Ok(msg) => {
                        let cost = cost_of(&msg, len);
                        self.handed += cost;
                        unanswered.add(&msg);
                        if !is_command(&msg) || unanswered.are_too_many() {
                            self.flow.end_exemption(link);
                        }
                        self.arrived.push_back(Arrived::Request(Request { link, conn, msg, cost }));
                        self.flow.took_message(link);
                    }
                    Err(source) => {
                        self.arrived.push_back(Arrived::End(link, Report::Undecodable { conn, kind, source }));
                        self.hang_up(link);
                    }
                }
            }
            Ok(None) if !has_more_to_send => return Step::Read,
            Ok(None) => {
                self.mark_dirty(link);
                return Step::Read;
            }
            Err(error) => self.drop_link(link, error.into()),
        }
        if has_more_to_send {
            self.mark_dirty(link);
        }
        Step::Progress
    }

    fn recv_buf(&mut self, link: LinkId) -> Option<&mut BytesMut> {
        Some(self.links.get_mut(&link)?.connection.recv_buf())
    }

    fn transmit(&mut self, link: LinkId) -> Option<&mut TxQueue> {
        Some(self.links.get_mut(&link)?.connection.transmit())
    }

    fn wrote(&mut self, now: Duration, link: LinkId) {
        let Some(served) = self.links.get_mut(&link) else { return };
        let unsent = served.connection.transmit().len() as u64;
        self.flow.wrote(now, link, unsent);
        // Early enough that the shell seldom has to wait for it.
        if served.replied > self.flow.unsent_max() / 4 && unsent <= self.flow.unsent_max() / 2 {
            self.caught_up.push((served.conn, std::mem::take(&mut served.replied)));
        }
    }

    fn link_lost(&mut self, _now: Duration, link: LinkId, error: LinkError) {
        if let Some(served) = self.forget(link) {
            self.arrived.push_back(Arrived::End(link, Report::Lost { conn: served.conn, error }));
        }
    }
}

#[cfg(test)]
mod tests {
    use types::osd_op::{OsdOp, op};

    use super::*;

    #[test]
    fn pings_add_up_only_while_nothing_is_answered() {
        let (mut unanswered, ping) = (Unanswered::default(), Message::new(messages::MPing::default()));
        for _ in 0..2 * UNANSWERED_MAX {
            unanswered.add(&Message::new(messages::MCommand::default()));
            unanswered.add(&ping);
            unanswered.replied();
        }
        assert!(!unanswered.are_too_many());
        (0..UNANSWERED_MAX).for_each(|_| unanswered.add(&ping));
        assert!(unanswered.are_too_many());
    }

    #[test]
    fn a_read_costs_what_its_reply_takes() {
        let read =
            |len| messages::MOSDOp { ops: vec![OsdOp::extent(op::READ, 0, len, Bytes::new())], ..Default::default() };
        assert_eq!([0, 1, 4 << 20].map(|len| cost_of(&Message::new(read(len)), 200)), [1 << 20, MESSAGE_MIN, 4 << 20]);
    }
}
