//! Connections to the other monitors.
//!
//! Each monitor sends over connections that it opens, and receives over those that others open. They are lossy, since all
//! messages may be lost. There is never more than one connection attempt per monitor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use messages::{MMonPeer, Message};
use node::{ConnId, Dest, Endpoint, Level, Output, Peer, Token};
use quorum::MemberId;
use sorted::SortedMap;
use types::{EntityAddr, EntityAddrVec, EntityName};

use crate::core::{Cx, Mon};

pub mod wire;

pub use wire::{Client, Envelope, Hello, LeaderReply, LeaderRequest, PeerMsg};

/// The delay before the next attempt after a refused connection.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// If a monitor sends nothing for this time although messages are sent to it, the connection may be dead and is replaced.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
/// Messages that wait for a connection; further ones are dropped.
const WAITING_MAX: usize = 64;
const SENDERS_MAX: usize = 64;
/// Larger messages are sent in parts of this size, and no more than this many.
const PART_SIZE: usize = 32 << 20;
const PARTS_MAX: u32 = WAITING_MAX as u32;
/// What monitors accept that know no parts (`msgr::Limits`).
const MESSAGE_MAX: usize = 128 << 20;

/// A monitor's name, address and rank (-1 if it has none).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub name: String,
    pub addr: EntityAddr,
    pub rank: i64,
}

#[derive(Debug)]
enum Link {
    Down { retry: Duration },
    Connecting { since: Duration, waiting: VecDeque<(Message, Option<Token>)> },
    Up { conn: ConnId },
}

/// The connections to and from other monitors.
#[derive(Debug, Default)]
pub struct Links {
    to: SortedMap<EntityAddr, Link>,
    /// When each monitor last sent something, or the first message to it.
    heard: SortedMap<EntityAddr, Duration>,
    /// The addresses of all that have sent something, members or not.
    senders: SortedMap<MemberId, EntityAddr>,
    /// Connections that monitors have opened.
    from: BTreeSet<ConnId>,
    /// The addresses of monitors that accept messages in parts.
    part_takers: BTreeSet<EntityAddr>,
    parts: BTreeMap<ConnId, Parts>,
    /// Monitors of other clusters that a new one has asked, and has warned of.
    of_other_clusters: BTreeSet<EntityAddr>,
}

/// What has come of a message in parts.
#[derive(Debug, Default)]
struct Parts {
    next: u32,
    payload: BytesMut,
}

impl Parts {
    /// Returns the message if this is its last part.
    fn add(&mut self, number: u32, is_last: bool, data: &Bytes) -> Option<Bytes> {
        if number == 0 {
            *self = Self::default();
        }
        if number != self.next || number >= PARTS_MAX {
            // An earlier part was lost.
            *self = Self { next: PARTS_MAX, ..Self::default() };
            return None;
        }
        self.next += 1;
        self.payload.extend_from_slice(data);
        is_last.then(|| std::mem::take(self).payload.freeze())
    }
}

impl Links {
    pub fn send(&mut self, cx: &mut Cx, rank: i64, addr: EntityAddr, msg: Message, after: Option<Token>) {
        let now = cx.now.mono;
        let heard = *self.heard.entry(addr).or_insert(now);
        let link = self.to.entry(addr).or_insert(Link::Down { retry: Duration::ZERO });
        match link {
            Link::Up { conn } if now.saturating_sub(heard) > SILENCE_TIMEOUT => {
                cx.out.push(Output::Close { conn: *conn });
                self.heard.insert(addr, now);
                *link = Link::Down { retry: Duration::ZERO };
            }
            Link::Connecting { since, .. } if now.saturating_sub(*since) > CONNECT_TIMEOUT => {
                cx.out.push(Output::ClosePeer { via: Endpoint::Public, addrs: addr.into() });
                *link = Link::Down { retry: Duration::ZERO };
            }
            _ => {}
        }
        match link {
            Link::Up { conn } => cx.out.push(Output::Send { to: Dest::Conn(*conn), msg, after }),
            Link::Connecting { waiting, .. } if waiting.len() < WAITING_MAX => waiting.push_back((msg, after)),
            Link::Connecting { .. } => {}
            Link::Down { retry } if *retry <= now => {
                let to = Dest::Peer { via: Endpoint::Public, name: EntityName::mon(rank), addrs: addr.into() };
                cx.out.push(Output::Send { to, msg, after });
                *link = Link::Connecting { since: now, waiting: VecDeque::new() };
            }
            Link::Down { .. } => {}
        }
    }

    /// A connection to or from a monitor is open.
    pub fn connected(&mut self, cx: &mut Cx, conn: ConnId, peer: &Peer, incoming: bool) {
        if incoming {
            self.from.insert(conn);
            return;
        }
        let found = self
            .to
            .iter_mut()
            .find(|(addr, link)| peer.addrs.0.contains(addr) && matches!(link, Link::Connecting { .. }));
        let Some((addr, link)) = found else { return };
        self.heard.insert(*addr, cx.now.mono);
        if let Link::Connecting { waiting, .. } = std::mem::replace(link, Link::Up { conn }) {
            for (msg, after) in waiting {
                cx.out.push(Output::Send { to: Dest::Conn(conn), msg, after });
            }
        }
    }

    /// The message with this content. `None` if it is invalid, or a part of one that is not complete.
    fn open(&mut self, conn: ConnId, payload: Bytes) -> Option<Envelope> {
        let envelope = denc::from_bytes::<Envelope>(payload).ok()?;
        let PeerMsg::Part { number, is_last, data } = &envelope.body else { return Some(envelope) };
        let whole = self.parts.entry(conn).or_default().add(*number, *is_last, data)?;
        self.parts.remove(&conn);
        denc::from_bytes::<Envelope>(whole).ok()
    }

    pub fn reset(&mut self, conn: ConnId) {
        self.from.remove(&conn);
        self.parts.remove(&conn);
        if let Some(link) = self.to.values_mut().find(|l| matches!(l, Link::Up { conn: c } if *c == conn)) {
            *link = Link::Down { retry: Duration::ZERO };
        }
    }

    pub fn refused(&mut self, now: Duration, addrs: &EntityAddrVec) {
        for addr in &addrs.0 {
            if let Some(link) = self.to.get_mut(addr).filter(|l| matches!(l, Link::Connecting { .. })) {
                *link = Link::Down { retry: now + RETRY_DELAY };
            }
        }
    }

    pub fn is_from_mon(&self, conn: ConnId) -> bool {
        self.from.contains(&conn)
    }

    fn heard(&mut self, now: Duration, envelope: &Envelope) {
        let Envelope { from, at: addr, takes_parts, .. } = *envelope;
        // That may have been relayed, and then says nothing about the connection to its sender.
        if !matches!(envelope.body, PeerMsg::Join { .. }) {
            self.heard.insert(addr, now);
        }
        match takes_parts {
            true => self.part_takers.insert(addr),
            false => self.part_takers.remove(&addr),
        };
        self.senders.insert(from, addr);
        if self.senders.len() > SENDERS_MAX {
            self.senders.pop_first();
        }
    }
}

impl Mon {
    /// The place of a member by the replicated state, or, before there is one, by the setup.
    pub(crate) fn mon_place(&self, id: MemberId) -> Option<Place> {
        if let Some((name, addr)) = self.learners.get(&id) {
            return Some(Place { name: name.clone(), addr: *addr, rank: -1 });
        }
        if let Some(members) = self.member_names() {
            let map = self.monmap();
            let name = members.into_iter().find(|(_, m)| *m == id)?.0;
            let addr = map.mons.get(&name)?.public_addrs.0.first().copied()?;
            let rank = map.rank_of(&name)? as i64;
            return Some(Place { name, addr, rank });
        }
        let at = usize::try_from(id).ok()?;
        let (name, addr) = self.setup.mons.get(at)?.clone();
        Some(Place { name, addr, rank: at as i64 })
    }

    /// The rank and address of a member, even if the state does not have it yet or any more.
    fn address(&self, id: MemberId) -> Option<(i64, EntityAddr)> {
        let known = self.mon_place(id).map(|p| (p.rank, p.addr));
        let heard = self.links.senders.get(&id).map(|addr| (-1, *addr));
        // Only the leader's state is current. Another one's may be from before a monitor moved, and the setup of one that joins
        // has the others in any order, not by their ids.
        let is_outdated = heard.zip(known).is_some_and(|(heard, known)| heard.1 != known.1) && !self.log.is_leading();
        if is_outdated { heard } else { known.or(heard) }
    }

    pub(crate) fn send_peer(&mut self, cx: &mut Cx, to: MemberId, body: PeerMsg, after: Option<Token>) {
        if let Some((rank, addr)) = self.address(to) {
            self.send_peer_at(cx, rank, addr, body, after);
        }
    }

    pub(crate) fn send_peer_at(
        &mut self,
        cx: &mut Cx,
        rank: i64,
        addr: EntityAddr,
        body: PeerMsg,
        after: Option<Token>,
    ) {
        if self.left_quorum {
            return;
        }
        let payload = self.envelope(body);
        if payload.len() <= PART_SIZE {
            return self.links.send(cx, rank, addr, MMonPeer { payload }.into(), after);
        }
        if self.links.part_takers.contains(&addr) {
            let last = (payload.len() - 1) / PART_SIZE;
            for number in 0..=last {
                let data = payload.slice(number * PART_SIZE..payload.len().min((number + 1) * PART_SIZE));
                let part = PeerMsg::Part { number: number as u32, is_last: number == last, data };
                self.links.send(cx, rank, addr, MMonPeer { payload: self.envelope(part) }.into(), after);
            }
        } else if payload.len() <= MESSAGE_MAX {
            self.links.send(cx, rank, addr, MMonPeer { payload }.into(), after);
        } else {
            let size = payload.len() >> 20;
            let why =
                format!("the monitor at {addr} is of a version that does not accept {size} MiB at once: upgrade it");
            cx.log(Level::Warn, why);
        }
    }

    fn envelope(&self, body: PeerMsg) -> Bytes {
        let at = self.setup.listening.public;
        let envelope = Envelope { fsid: self.setup.fsid, from: self.log.me(), at, takes_parts: true, body };
        denc::to_bytes(&envelope, types::features::ALL)
    }

    /// For a sender that may not know the leader's address. The leader answers it directly.
    fn relay_to_leader(&mut self, cx: &mut Cx, envelope: &Envelope) {
        let leader = self.log.leader().filter(|leader| ![self.log.me(), envelope.from].contains(leader));
        if let Some((rank, addr)) = leader.and_then(|leader| self.address(leader)) {
            let payload = denc::to_bytes(envelope, types::features::ALL);
            self.links.send(cx, rank, addr, MMonPeer { payload }.into(), None);
        }
    }

    /// Whether there is a connection to a member.
    pub(crate) fn is_linked(&self, id: MemberId) -> bool {
        self.address(id).is_some_and(|(_, addr)| matches!(self.links.to.get(&addr), Some(Link::Up { .. })))
    }

    /// Whether a member accepts messages in parts, and fetches OSD maps itself.
    pub(crate) fn takes_parts(&self, id: MemberId) -> bool {
        self.address(id).is_some_and(|(_, addr)| self.links.part_takers.contains(&addr))
    }

    fn on_other_cluster(&mut self, cx: &mut Cx, envelope: &Envelope) {
        let (ours, theirs) = (self.setup.fsid, envelope.fsid);
        match envelope.body {
            PeerMsg::Join { addr, .. } => {
                let why = format!("this is a monitor of cluster {ours}, not of {theirs}");
                self.send_peer_at(cx, -1, addr, PeerMsg::Refused { why, fatal: true }, None);
            }
            // Another address may still lead to the right cluster.
            PeerMsg::Refused { .. } if self.state.is_new() && self.links.of_other_clusters.insert(envelope.at) => {
                let (name, at) = (&self.setup.name, envelope.at);
                cx.log(
                    Level::Warn,
                    format!("mon.{name} cannot join {at}: it is a monitor of cluster {theirs}, not of {ours}"),
                );
            }
            _ => {}
        }
    }

    pub(crate) fn peer_message(&mut self, cx: &mut Cx, conn: ConnId, m: MMonPeer) {
        if self.left_quorum || !self.links.is_from_mon(conn) {
            return;
        }
        let Some(envelope) = self.links.open(conn, m.payload) else { return };
        if envelope.fsid != self.setup.fsid {
            return self.on_other_cluster(cx, &envelope);
        }
        self.links.heard(cx.now.mono, &envelope);
        let from = envelope.from;
        match envelope.body {
            PeerMsg::Raft(m) if m.from == from => {
                self.refuse_removed_monitor(cx, from);
                self.step_log(cx, m);
            }
            PeerMsg::Raft(_) => {}
            PeerMsg::Request { rid, request } => self.on_leader_request(cx, from, rid, request),
            PeerMsg::Reply { rid, applied, reply } => self.on_leader_reply(cx, rid, applied, reply),
            PeerMsg::Join { name, addr } if self.log.is_leading() => self.on_join(cx, from, name, addr),
            PeerMsg::Join { .. } => self.relay_to_leader(cx, &envelope),
            PeerMsg::Refused { why, fatal } => self.on_refused_join(cx, &why, fatal),
            PeerMsg::TimeRequest { round } => self.on_time_request(cx, from, round),
            PeerMsg::TimeReply { round, stamp } => self.on_time_reply(cx, from, round, stamp),
            PeerMsg::ClientCounts(report) => self.on_client_counts(from, report),
            PeerMsg::MapsWanted(wanted) => self.on_maps_wanted(cx, from, wanted),
            PeerMsg::Maps(maps) => self.on_maps(cx, maps),
            PeerMsg::Part { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_join_does_not_keep_a_silent_connection_open() {
        let (mut links, at) = (Links::default(), EntityAddr::default());
        let bodies = [PeerMsg::TimeRequest { round: 1 }, PeerMsg::Join { name: "c".to_owned(), addr: at }];
        for (secs, body) in (1..).zip(bodies) {
            let envelope = Envelope { fsid: types::Uuid::default(), from: 2, at, takes_parts: true, body };
            links.heard(Duration::from_secs(secs), &envelope);
        }
        assert_eq!(links.heard.get(&at), Some(&Duration::from_secs(1)));
    }
}
