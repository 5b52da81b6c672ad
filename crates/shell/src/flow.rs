//! Flow control: which clients' requests are read at the moment.
//!
//! Memory is bounded where work enters. [`node::Node::client_room`] says how many more bytes of requests the node
//! accepts. A client's message reserves its part of that room when its first bytes arrive. While there is too little,
//! the client queues and its socket is not read, so that the kernel's buffers fill up and the client itself has to
//! wait.
//!
//! Four rules keep one client from blocking the others:
//! - Room is reserved for one message at a time, so a client with much to send queues again for each.
//! - A client that does not read its replies has none of its requests read until it does.
//! - Unread replies and messages that arrive slowly have an allowance of their own, and only the excess counts against the
//!   room. Once half of it is used, each client may leave less unread.
//! - A client that transfers nothing for a while, in either direction, does not count against the others' room.
//!
//! A client that has sent only commands is exempt: its small messages are read without room. So `ceph tell` and `ceph pg`
//! reach an OSD that is stuck, which is when they are needed most. If such a message turns out to be an operation, the caller
//! ends the exemption and makes that one wait.

use std::collections::VecDeque;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use messages::{Body, Message};

use crate::LinkId;

/// Limits for a single client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of replies that a client may leave unread before its requests are no longer read.
    pub unsent: u64,
    /// A client that has transferred nothing for this long no longer counts against the room.
    pub stalled: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { unsent: 8 << 20, stalled: Duration::from_secs(1) }
    }
}

/// The smallest size assumed for a queued client's next message.
pub(crate) const MESSAGE_MIN: u64 = 16 << 10;

/// The allowance for what waits for slow clients, as a multiple of [`Limits::unsent`].
const ALLOWANCE_FACTOR: u64 = 8;
/// How much lower that limit is while half of the allowance is used.
const SCARCE_DIVISOR: u64 = 8;

/// Clients are checked this many times within [`Limits::stalled`]. A message that takes as long as one such period is slow.
const CHECKS: u32 = 4;

/// Clients also send pings while they wait for the reply to a command.
pub(crate) fn is_command(msg: &Message) -> bool {
    matches!(msg.body, Body::MCommand(_) | Body::MPing(_))
}

/// What one client takes, or all together.
#[derive(Debug, Clone, Copy, Default)]
struct Claimed {
    of_room: u64,
    of_allowance: u64,
}

impl Claimed {
    fn add(&mut self, other: Self) {
        self.of_room += other.of_room;
        self.of_allowance += other.of_allowance;
    }

    fn remove(&mut self, other: Self) {
        self.of_room -= other.of_room;
        self.of_allowance -= other.of_allowance;
    }
}

/// What one client has in transit, and its place in the queue.
#[derive(Debug, Default)]
struct Claim {
    /// The length of the message that is being received.
    incoming: u64,
    /// When room was reserved for it.
    reserved_at: Duration,
    is_slow: bool,
    /// Bytes of replies that the client has not read.
    unsent: u64,
    moved_at: Duration,
    stalled: bool,
    /// If it is queued, the room that it needs.
    wants: Option<u64>,
    /// It has left the queue and not completed a message since. If there is no room for that message once its length is
    /// known, the client is queued at the front.
    has_turn: bool,
    /// None of its requests are read until it has read its replies.
    is_behind: bool,
    /// Nor while earlier ones are [parked](crate::parked).
    has_parked: bool,
}

impl Claim {
    fn counts(&self) -> Claimed {
        match (self.stalled, self.is_slow) {
            (true, _) => Claimed::default(),
            (false, true) => Claimed { of_room: 0, of_allowance: self.incoming + self.unsent },
            (false, false) => Claimed { of_room: self.incoming, of_allowance: self.unsent },
        }
    }

    fn reserve(&mut self, now: Duration, bytes: u64) {
        if bytes != self.incoming {
            (self.incoming, self.reserved_at, self.is_slow) = (bytes, now, false);
        }
    }

    fn is_over(&self) -> bool {
        let waits = self.wants.is_some() || self.is_behind || self.has_parked;
        self.incoming == 0 && self.unsent == 0 && !waits && !self.has_turn
    }
}

/// See the file's documentation.
#[derive(Debug)]
pub(crate) struct Flow {
    pub limits: Limits,
    /// Only for clients with something in transit. Usually there are none.
    claims: HashMap<LinkId, Claim>,
    claimed: Claimed,
    queue: VecDeque<LinkId>,
    /// Clients that have read their replies, or have no more parked requests, and may continue.
    caught_up: Vec<LinkId>,
    next_stall_check: Duration,
    /// Clients whose small messages need no room.
    exempt: HashSet<LinkId>,
}

impl Flow {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            claims: HashMap::default(),
            claimed: Claimed::default(),
            queue: VecDeque::new(),
            caught_up: Vec::new(),
            next_stall_check: Duration::ZERO,
            exempt: HashSet::default(),
        }
    }

    /// A client's session has begun.
    pub fn exempt(&mut self, link: LinkId) {
        self.exempt.insert(link);
    }

    pub fn has_exempt(&self) -> bool {
        !self.exempt.is_empty()
    }

    /// All further messages of this client need room. Returns whether that is new.
    pub fn end_exemption(&mut self, link: LinkId) -> bool {
        self.has_exempt() && self.exempt.remove(&link)
    }

    /// Whether no client waits.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.caught_up.is_empty()
    }

    /// When to check whether a client is slow or has stalled.
    pub fn next_deadline(&self) -> Option<Duration> {
        (!self.queue.is_empty()).then_some(self.next_stall_check)
    }

    fn room_taken(&self) -> u64 {
        self.claimed.of_room + self.claimed.of_allowance.saturating_sub(ALLOWANCE_FACTOR * self.limits.unsent)
    }

    /// How much a client may leave unread at the moment.
    pub fn unsent_max(&self) -> u64 {
        let is_scarce = self.claimed.of_allowance > ALLOWANCE_FACTOR * self.limits.unsent / 2;
        if is_scarce { self.limits.unsent / SCARCE_DIVISOR } else { self.limits.unsent }
    }

    fn update(&mut self, link: LinkId, change: impl FnOnce(&mut Claim)) {
        let claim = self.claims.entry(link).or_default();
        self.claimed.remove(claim.counts());
        change(claim);
        self.claimed.add(claim.counts());
        if claim.is_over() {
            self.claims.remove(&link);
        }
    }

    /// Whether the next bytes of this client may be read; if not, it queues. `frame` is the length of a message of
    /// which only a part has arrived, `unsent` the size of the replies that the client has not read, `room` what the
    /// node accepts.
    pub fn may_read(&mut self, now: Duration, link: LinkId, frame: u64, unsent: u64, room: u64) -> bool {
        let claim = self.claims.get(&link);
        if claim.is_none() && frame == 0 && unsent == 0 && self.queue.is_empty() && room > self.room_taken() {
            return true;
        }
        if claim.is_some_and(|c| c.wants.is_some() || c.has_parked) || !self.has_read_enough(now, link, unsent) {
            return false;
        }
        let claim = self.claims.get(&link);
        let has_turn = claim.is_some_and(|c| c.has_turn);
        let reserved = claim.map_or(0, |c| c.counts().of_room);
        let goes_on = if frame == 0 { has_turn && room > 0 } else { claim.is_some_and(|c| c.incoming >= frame) };
        let fits = goes_on
            || (self.queue.is_empty() || has_turn) && self.has_room(frame, reserved, room)
            || frame <= MESSAGE_MIN && self.exempt.contains(&link);
        self.update(link, |c| {
            c.reserve(now, if fits { frame } else { 0 });
            c.wants = (!fits).then_some(frame.max(MESSAGE_MIN));
            (c.has_turn, c.stalled, c.moved_at) = (has_turn && fits && frame == 0, false, now);
        });
        if !fits {
            if self.queue.is_empty() {
                self.next_stall_check = now + self.limits.stalled / CHECKS;
            }
            if has_turn {
                self.queue.push_front(link);
            } else {
                self.queue.push_back(link);
            }
        }
        fits
    }

    /// Stops reading from a client because it has parked requests, or ends that. It gives up its place and its room.
    pub fn set_reading(&mut self, link: LinkId, is_read: bool) {
        self.queue.retain(|queued| *queued != link);
        self.update(link, |c| (c.has_parked, c.incoming, c.wants, c.has_turn) = (!is_read, 0, None, false));
        if is_read {
            self.caught_up.push(link);
        }
    }

    /// A message of this client is complete, which ends its turn.
    pub fn took_message(&mut self, link: LinkId) {
        if self.claims.get(&link).is_some_and(|c| c.has_turn) {
            self.update(link, |c| c.has_turn = false);
        }
    }

    /// Whether a peer has read enough of its replies.
    pub fn has_read_enough(&mut self, now: Duration, link: LinkId, unsent: u64) -> bool {
        self.wrote(now, link, unsent);
        let enough = unsent <= self.unsent_max();
        if !enough {
            self.update(link, |c| c.is_behind = true);
        }
        enough
    }

    /// Notes the size of the replies that the client has not read.
    pub fn wrote(&mut self, now: Duration, link: LinkId, unsent: u64) {
        let before = self.claims.get(&link).map_or((0, false), |c| (c.unsent, c.is_behind));
        if before.0 == unsent {
            return;
        }
        let caught_up = before.1 && unsent <= self.unsent_max() / 2;
        self.update(link, |c| {
            (c.unsent, c.stalled, c.moved_at) = (unsent, false, now);
            c.is_behind &= !caught_up;
        });
        if caught_up {
            self.caught_up.push(link);
        }
    }

    /// Whether there is room for a message of this length, if it replaces `own`. Always true while nothing else is in
    /// transit, because the message may be longer than the maximum.
    fn has_room(&self, frame: u64, own: u64, room: u64) -> bool {
        let claimed = self.room_taken() - own;
        room > 0 && (claimed == 0 || claimed + frame < room)
    }

    /// The next client whose requests may be read again.
    pub fn resume(&mut self, now: Duration, room: u64) -> Option<LinkId> {
        if let Some(link) = self.caught_up.pop() {
            return Some(link);
        }
        if now >= self.next_stall_check {
            self.check_for_stalled(now);
        }
        while let Some(link) = self.queue.front().copied() {
            let Some(wants) = self.claims.get(&link).and_then(|c| c.wants) else {
                self.queue.pop_front();
                continue;
            };
            if !self.has_room(wants, 0, room) {
                return None;
            }
            self.queue.pop_front();
            self.update(link, |c| {
                c.reserve(now, wants);
                (c.wants, c.has_turn, c.moved_at) = (None, true, now);
            });
            return Some(link);
        }
        None
    }

    fn check_for_stalled(&mut self, now: Duration) {
        self.next_stall_check = now + self.limits.stalled / CHECKS;
        #[allow(clippy::iter_over_hash_type, reason = "sums do not depend on the order")]
        for claim in self.claims.values_mut() {
            self.claimed.remove(claim.counts());
            claim.stalled |= claim.moved_at + self.limits.stalled <= now;
            claim.is_slow = claim.reserved_at + self.limits.stalled / CHECKS <= now;
            self.claimed.add(claim.counts());
        }
    }

    /// The socket was closed.
    pub fn forget(&mut self, link: LinkId) {
        self.end_exemption(link);
        if let Some(claim) = self.claims.remove(&link) {
            self.claimed.remove(claim.counts());
            self.caught_up.retain(|l| *l != link);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: LinkId = LinkId(1);
    const B: LinkId = LinkId(2);
    const C: LinkId = LinkId(3);
    const MIB: u64 = 1 << 20;
    /// For unread replies.
    const ALLOWANCE: u64 = 64 * MIB;

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_turn_that_an_idle_client_did_not_use_admits_nothing_once_the_room_is_gone() {
        let mut flow = Flow::new(Limits::default());
        assert!(!flow.may_read(at(0), A, 0, 0, 0));
        assert_eq!(flow.resume(at(1), MIB), Some(A));
        // Its socket turns out to be empty.
        assert!(flow.may_read(at(1), A, 0, 0, MIB));
        assert!(!flow.may_read(at(60_000), A, 0, 0, 0));
        assert_eq!(flow.resume(at(60_001), MIB), Some(A));
    }

    #[test]
    fn an_exempt_client_needs_room_only_for_large_messages() {
        let mut flow = Flow::new(Limits::default());
        [B, C].into_iter().for_each(|link| flow.exempt(link));
        assert!(!flow.may_read(at(0), A, 0, 0, 0));
        assert!(flow.may_read(at(0), B, 0, 0, 0) && flow.may_read(at(0), B, MESSAGE_MIN, 0, 0));
        assert!(!flow.may_read(at(0), C, MESSAGE_MIN + 1, 0, 0));
        assert!(flow.end_exemption(B) && !flow.end_exemption(B));
        assert!(!flow.may_read(at(0), B, 0, 0, 0));
    }

    #[test]
    fn messages_take_turns_when_there_is_no_room_for_all() {
        let mut flow = Flow::new(Limits::default());
        let room = 10 * MIB;
        assert!(flow.may_read(at(0), A, 6 * MIB, 0, room));
        assert!(!flow.may_read(at(0), B, 6 * MIB, 0, room));
        // There would be room for this one, but B came first.
        assert!(!flow.may_read(at(0), C, MIB, 0, room));
        // A message for which room is reserved may be completed.
        assert!(flow.may_read(at(1), A, 6 * MIB, 0, room));
        assert_eq!(flow.resume(at(1), room), None);
        // A is queued again for its next message.
        assert!(!flow.may_read(at(2), A, 0, 0, room));
        assert_eq!(flow.resume(at(2), room), Some(B));
        assert!(flow.may_read(at(2), B, 6 * MIB, 0, room));
        assert_eq!(flow.resume(at(2), room), Some(C));
        assert_eq!(flow.resume(at(2), room), Some(A));
        assert!(flow.is_idle());
    }

    #[test]
    fn a_turn_lasts_until_a_message_is_complete() {
        let mut flow = Flow::new(Limits::default());
        assert!(flow.may_read(at(0), A, MIB, 0, MIB));
        assert!(!flow.may_read(at(0), B, 0, 0, MIB));
        assert!(!flow.may_read(at(0), C, 0, 0, MIB));
        flow.forget(A);
        assert_eq!(flow.resume(at(1), MIB), Some(B));
        // The length of its message is known only after the first bytes were read.
        assert!(flow.may_read(at(1), B, 0, 0, MIB));
        assert!(flow.may_read(at(1), B, 0, 0, MIB));
        flow.took_message(B);
        assert!(!flow.may_read(at(1), B, 0, 0, MIB));
        assert_eq!(flow.resume(at(1), MIB), Some(C));
        // There is no room for this one yet, but it is next.
        flow.wrote(at(1), A, ALLOWANCE + MIB);
        assert!(!flow.may_read(at(1), C, MIB, 0, MIB));
        flow.wrote(at(1), A, 0);
        assert_eq!(flow.resume(at(1), MIB), Some(C));
    }

    #[test]
    fn a_message_longer_than_the_maximum_is_read_alone() {
        let mut flow = Flow::new(Limits::default());
        assert!(flow.may_read(at(0), A, 100 * MIB, 0, MIB));
        assert!(!flow.may_read(at(0), B, 100 * MIB, 0, MIB));
        flow.forget(A);
        // The node accepts nothing.
        assert_eq!(flow.resume(at(0), 0), None);
        assert_eq!(flow.resume(at(0), 1), Some(B));
    }

    #[test]
    fn requests_of_a_client_that_does_not_read_its_replies_wait_until_it_does() {
        let mut flow = Flow::new(Limits::default());
        flow.wrote(at(0), A, 9 * MIB);
        assert!(!flow.may_read(at(0), A, 0, 9 * MIB, u64::MAX));
        flow.wrote(at(1), A, 5 * MIB);
        assert_eq!(flow.resume(at(1), u64::MAX), None);
        flow.wrote(at(2), A, 4 * MIB);
        assert_eq!(flow.resume(at(2), u64::MAX), Some(A));
        assert!(flow.may_read(at(2), A, 0, 4 * MIB, u64::MAX));
    }

    #[test]
    fn a_client_with_parked_requests_is_not_read_and_takes_no_room() {
        let mut flow = Flow::new(Limits::default());
        assert!(flow.may_read(at(0), A, MIB, 0, MIB));
        assert!(!flow.may_read(at(0), B, 0, 0, MIB) && !flow.may_read(at(0), C, 0, 0, MIB));
        flow.set_reading(A, false);
        flow.set_reading(B, false);
        assert_eq!([(); 2].map(|()| flow.resume(at(0), MIB)), [Some(C), None]);
        assert!(!flow.may_read(at(0), B, 0, 0, MIB));
        flow.set_reading(B, true);
        assert_eq!(flow.resume(at(0), MIB), Some(B));
        assert!(flow.may_read(at(0), B, 0, 0, MIB));
    }

    #[test]
    fn slow_readers_wait_themselves_and_hold_up_others_only_if_memory_runs_out() {
        let (mut flow, room) = (Flow::new(Limits::default()), 64 * MIB);
        let read_all = |flow: &mut Flow, link| {
            let asked = (0..).take_while(|replies| flow.may_read(at(0), LinkId(link), 0, replies * 4 * MIB, room));
            asked.count()
        };
        assert_eq!([10, 11, 12, 13, 14].map(|link| read_all(&mut flow, link)), [3, 3, 3, 1, 1]);
        assert!((15..35).all(|link| read_all(&mut flow, link) == 1));
        assert!(flow.may_read(at(0), A, 4096, 0, room));
        assert_eq!([35, 36].map(|link| read_all(&mut flow, link)), [1, 0]);
    }

    #[test]
    fn a_message_that_arrives_slowly_keeps_others_waiting_only_for_a_moment() {
        let (mut flow, room) = (Flow::new(Limits::default()), 64 * MIB);
        assert!(flow.may_read(at(0), A, room, 0, room));
        assert!(!flow.may_read(at(10), B, 0, 0, room));
        assert!(flow.may_read(at(200), A, room, 0, room));
        assert_eq!([200, 260].map(|ms| flow.resume(at(ms), room)), [None, Some(B)]);
        // The allowance does not hold two of them.
        assert!(flow.may_read(at(260), B, room, 0, room));
        assert!(!flow.may_read(at(260), C, 0, 0, room));
        assert_eq!(flow.resume(at(900), room), None);
    }

    #[test]
    fn a_client_that_transfers_nothing_does_not_keep_others_waiting() {
        let mut flow = Flow::new(Limits::default());
        flow.wrote(at(0), A, ALLOWANCE + 8 * MIB);
        assert!(!flow.may_read(at(500), B, 0, 0, 8 * MIB));
        assert_eq!(flow.resume(at(900), 8 * MIB), None);
        assert_eq!(flow.next_deadline(), Some(at(1_150)));
        assert_eq!(flow.resume(at(1_500), 8 * MIB), Some(B));
        assert!(flow.may_read(at(1_500), B, 0, 0, 8 * MIB));
        // It counts again as soon as it transfers something.
        flow.wrote(at(2_000), A, ALLOWANCE + 7 * MIB);
        assert!(!flow.may_read(at(2_000), C, 2 * MIB, 0, 8 * MIB));
    }
}
