//! The state of a session that survives its sockets: policy, sequence numbers, and messages that may have to be resent.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;

use types::{EntityAddr, EntityAddrVec, EntityName, MessageFrame, features};

use crate::messenger::LinkKey;

/// How a session handles the loss of a socket (Ceph: `Messenger::Policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// The session ends with its socket.
    pub lossy: bool,
    /// This side never dials.
    pub server: bool,
    /// If there is nothing to send, wait until the peer reconnects.
    pub standby: bool,
    /// Detect a peer that has lost its state of the session: drop the messages that are queued for it, and notify the
    /// daemon.
    pub resetcheck: bool,
    /// A lossy client has one connection. Another one replaces it.
    pub registered: bool,
    pub features_required: u64,
}

impl Policy {
    const fn new(lossy: bool, server: bool, standby: bool, resetcheck: bool, registered: bool) -> Self {
        Self { lossy, server, standby, resetcheck, registered, features_required: features::MSG_ADDR2 }
    }

    /// This side dials. The session ends with its socket.
    pub const fn lossy_client() -> Self {
        Self::new(true, false, false, false, true)
    }

    /// Either side dials, no message is lost, and a peer that has lost its state is detected (Ceph:
    /// `lossless_peer_reuse`).
    pub const fn lossless_peer() -> Self {
        Self::new(false, false, true, true, true)
    }

    /// Others dial. The session ends with its socket.
    pub const fn stateless_server() -> Self {
        Self::new(true, true, false, false, false)
    }

    /// As [`Self::stateless_server`], with one connection per client.
    pub const fn stateless_registered_server() -> Self {
        Self::new(true, true, false, false, true)
    }
}

/// The policy for each kind of peer.
#[derive(Debug, Clone)]
pub struct Policies {
    pub incoming: Policy,
    pub outgoing: Policy,
    /// By the peer's type, in both directions.
    pub by_type: Vec<(u8, Policy)>,
}

/// The policies of Ceph's daemons (`ceph_osd.cc`, `ceph_mon.cc`). Unlike Ceph's, our monitors need no lossless sessions
/// with each other, because their log resends what is lost.
impl Policies {
    fn with(incoming: Policy, by_type: Vec<(u8, Policy)>) -> Self {
        Self { incoming, outgoing: Policy::lossy_client(), by_type }
    }

    /// Sessions end with their sockets: clients, monitors, managers, heartbeats.
    pub fn stateless() -> Self {
        Self::with(Policy::stateless_server(), Vec::new())
    }

    /// For an OSD's clients: one connection each.
    pub fn for_clients() -> Self {
        Self::with(Policy::stateless_registered_server(), Vec::new())
    }

    /// For the cluster network: sessions between OSDs are lossless.
    pub fn between_osds() -> Self {
        Self::with(Policy::stateless_server(), vec![(types::ENTITY_TYPE_OSD, Policy::lossless_peer())])
    }

    pub(crate) fn of(&self, peer_type: u8, outgoing: bool) -> Policy {
        let other = if outgoing { self.outgoing } else { self.incoming };
        self.by_type.iter().find(|(t, _)| *t == peer_type).map_or(other, |(_, p)| *p)
    }
}

/// Messages in the order of their sequence numbers: first those that were sent and not acknowledged, then the others.
/// The first one's number is `acked + 1`.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    acked: u64,
    messages: VecDeque<MessageFrame>,
    /// How many of them were sent over the current link.
    on_link: usize,
    /// How many of them were sent over any link.
    sent: usize,
}

impl SendQueue {
    pub fn push(&mut self, message: MessageFrame) {
        self.messages.push_back(message);
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// The number of the last message that was sent over a lossy session.
    pub fn last_seq(&self) -> u64 {
        self.acked
    }

    /// The next message to send, with its number. A lossy session does not keep it.
    ///
    /// # Panics
    /// If data that is sent again has changed in memory. The peer would reject it every time, and all behind it would wait.
    pub fn next(&mut self, lossy: bool) -> Option<(u64, Cow<'_, MessageFrame>)> {
        if lossy {
            debug_assert_eq!(self.on_link, 0);
            let message = self.messages.pop_front()?;
            self.acked += 1;
            return Some((self.acked, Cow::Owned(message)));
        }
        let message = self.messages.get(self.on_link)?;
        let is_resent = self.on_link < self.sent;
        assert!(!is_resent || message.data.is_intact(), "data has changed in memory: test this host's RAM");
        self.on_link += 1;
        self.sent = self.sent.max(self.on_link);
        Some((self.acked + self.on_link as u64, Cow::Borrowed(message)))
    }

    /// Whether the peer has yet to acknowledge a message that was sent over the current link.
    pub fn awaits_ack(&self) -> bool {
        self.on_link > 0
    }

    /// The peer acknowledges the messages up to `seq`. Numbers that were never sent are ignored. Returns how many there
    /// were.
    pub fn ack(&mut self, seq: u64) -> usize {
        let n = usize::try_from(seq.saturating_sub(self.acked)).unwrap_or(usize::MAX).min(self.sent);
        self.messages.drain(..n);
        self.acked += n as u64;
        self.on_link = self.on_link.saturating_sub(n);
        self.sent -= n;
        n
    }

    /// The link was lost, so the next one has to carry all messages.
    pub fn rewind(&mut self) {
        self.on_link = 0;
    }
}

/// The state of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionState {
    /// This side is dialling.
    Connecting,
    /// Will dial again.
    Backoff {
        until: Duration,
    },
    /// There is no valid ticket for this kind of peer. Dials when one arrives.
    NoTicket,
    /// Has nothing to send. Dials for the next message, unless the peer does first.
    Standby,
    Open,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub policy: Policy,
    pub peer_type: u8,
    /// As the daemon named the peer. After the handshake, the number is the one that the peer gave.
    pub name: EntityName,
    pub addrs: EntityAddrVec,
    pub state: SessionState,
    pub link: Option<LinkKey>,
    pub queue: SendQueue,
    pub in_seq: u64,
    pub unacked: u32,
    pub unacked_bytes: usize,
    pub ack_timer: bool,
    /// Since when the peer has had something to acknowledge, if it has.
    pub awaiting_since: Duration,
    pub awaiting_timer: bool,
    /// How often in a row a link was given up because the peer acknowledged nothing.
    pub silent_links: u32,
    pub client_cookie: u64,
    pub server_cookie: u64,
    pub connect_seq: u64,
    pub global_seq: u64,
    pub peer_global_seq: u64,
    pub features: u64,
    pub backoff: Duration,
    /// [`crate::Event::Connected`] was sent.
    pub announced: bool,
}

impl Session {
    pub fn new(policy: Policy, name: EntityName, addrs: EntityAddrVec) -> Self {
        Self {
            policy,
            peer_type: name.kind,
            name,
            addrs,
            state: SessionState::Connecting,
            link: None,
            queue: SendQueue::default(),
            in_seq: 0,
            unacked: 0,
            unacked_bytes: 0,
            ack_timer: false,
            awaiting_since: Duration::ZERO,
            awaiting_timer: false,
            silent_links: 0,
            client_cookie: 0,
            server_cookie: 0,
            connect_seq: 0,
            global_seq: 0,
            peer_global_seq: 0,
            features: features::ALL,
            backoff: Duration::ZERO,
            announced: false,
        }
    }

    /// Drops the state of the session and its queued messages (Ceph: `reset_session`).
    pub fn reset(&mut self) {
        self.queue = SendQueue::default();
        self.in_seq = 0;
        self.clear_acks();
        self.client_cookie = 0;
        self.server_cookie = 0;
        self.connect_seq = 0;
        self.peer_global_seq = 0;
    }

    pub fn acknowledged(&mut self, seq: u64) {
        if self.queue.ack(seq) > 0 {
            self.silent_links = 0;
        }
    }

    pub fn clear_acks(&mut self) {
        self.unacked = 0;
        self.unacked_bytes = 0;
    }

    pub fn target(&self) -> EntityAddr {
        dial_addr(&self.addrs)
    }
}

/// The address that is dialled and that identifies a peer.
pub(crate) fn dial_addr(addrs: &EntityAddrVec) -> EntityAddr {
    addrs.msgr2().or(addrs.0.first()).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn m(tid: u64) -> Cow<'static, MessageFrame> {
        Cow::Owned(MessageFrame { tid, ..Default::default() })
    }

    #[test]
    fn a_lossless_queue_resends_unacknowledged_messages_with_the_same_numbers() {
        let mut q = SendQueue::default();
        (1..=4).for_each(|tid| q.push(m(tid).into_owned()));
        assert_eq!(q.next(false), Some((1, m(1))));
        assert_eq!(q.next(false), Some((2, m(2))));
        assert_eq!(q.next(false), Some((3, m(3))));
        q.ack(1);
        q.rewind();
        q.ack(2);
        assert_eq!(q.next(false), Some((3, m(3))));
        assert_eq!(q.next(false), Some((4, m(4))));
        assert_eq!(q.next(false), None);
    }

    #[test]
    fn an_acknowledgement_of_unsent_messages_is_ignored() {
        let mut q = SendQueue::default();
        (1..=3).for_each(|tid| q.push(m(tid).into_owned()));
        q.next(false);
        q.ack(u64::MAX);
        assert_eq!(q.next(false), Some((2, m(2))));
    }

    #[test]
    #[should_panic(expected = "changed in memory")]
    fn data_that_no_longer_matches_its_checksum_is_not_sent_again() {
        let data = types::DataSegment::received(vec![0; 1 << 20].into(), Some(1));
        let mut q = SendQueue::default();
        q.push(MessageFrame { data, ..Default::default() });
        q.next(false);
        q.rewind();
        q.next(false);
    }
}
