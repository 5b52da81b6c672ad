//! The sockets ("links") and sessions of one of a daemon's addresses.
//!
//! The driver owns the sockets and calls:
//! ```text
//! accept → link                       a socket was accepted
//! Action::Dial{link, addr} → link_up  a socket is needed, and is connected
//! recv_buf + received                 bytes were read
//! transmit, after take_dirty          bytes have to be written
//! link_lost                           the socket is lost
//! Action::Hangup{link, …}             the socket is no longer needed
//! handle_timeout at next_deadline
//! ```
//! After each call, it takes what to do with sockets from [`Messenger::poll_action`], and what the daemon has to know
//! from [`Messenger::poll_event`].
//!
//! [`config`] has the settings, [`links`] handles dialling and failures, [`events`] what arrives on a link, and
//! [`client`] and [`server`] the two sides of the session handshake.
//!
//! Invariants:
//! - A session has at most one link, and a link that serves a session has that session's key.
//! - Each key that appeared in `Auth` or `Connected` gets exactly one `Reset` or `Adopted`, unless [`Messenger::close`] ended it.
//! - Within a session, a message is delivered at most once: sequence numbers up to `in_seq` are ignored.
//!
//! If two peers dial each other at once, the connection from the lower address stays, as in Ceph
//! (`ProtocolV2::handle_existing_connection`).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use auth::{EntityType, METHOD_NONE, MODE_CRC, Protection, Session as Secrets};
use bytes::{Bytes, BytesMut};
use foldhash::HashMap;
use types::{
    AddrType, ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON, EntityAddr, EntityAddrVec, EntityName, MessageFrame, UTime,
};

use crate::connection::{Connection, Side};
use crate::control::{AuthBadMethod, AuthDone, Control};
use crate::detached::Detached;
use crate::error::{LinkError, ProtocolError};
use crate::login::{AUTH_MODE_AUTHORIZER, AUTH_MODE_MON, Credentials, Login, NonePayload};
use crate::session::{Session, SessionState, dial_addr};
use crate::tx::TxQueue;
use crate::v1::{self, AnyConnection};

mod client;
mod config;
mod events;
mod links;
mod server;

pub use config::{Config, Timing};

/// A session, or an incoming link while it authenticates. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnKey(pub u64);

/// A socket. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkKey(pub u64);

/// Who is at the other end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    pub name: EntityName,
    pub addrs: EntityAddrVec,
    /// The features that both sides support.
    pub features: u64,
    /// On incoming connections the peer's; on outgoing ones ours, which the peer assigned or confirmed.
    pub global_id: u64,
    /// Such as `client.admin`. Only on incoming connections.
    pub entity: String,
}

/// What the driver has to do with a socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Connect one to `addr`; answer with [`Messenger::link_up`] or [`Messenger::link_lost`].
    Dial { link: LinkKey, addr: SocketAddr },
    /// Write as much of `unsent` as the socket accepts, and close it. The link no longer exists.
    Hangup { link: LinkKey, unsent: TxQueue },
}

/// What the daemon has to know.
#[derive(Debug)]
pub enum Event {
    /// A peer wants to connect, with a method that is allowed. Answer with [`Messenger::auth_reply`].
    Auth {
        conn: ConnKey,
        /// What the peer says that it is (`ENTITY_TYPE_*`).
        peer_type: u8,
        method: u32,
        payload: Bytes,
        /// This is a further round of the same method.
        more: bool,
        /// The connection will be encrypted, for which both sides need a secret.
        secure: bool,
        from: SocketAddr,
    },
    /// A monitor has accepted us, and has issued tickets. Comes before `Connected`.
    Tickets {
        conn: ConnKey,
        client: Box<auth::Client>,
    },
    /// A peer that we have dialled does not accept who we are: `result` is its error, or 0 if it only names the methods
    /// that it allows.
    Denied {
        name: EntityName,
        addrs: EntityAddrVec,
        result: i32,
    },
    Connected {
        conn: ConnKey,
        peer: PeerInfo,
        incoming: bool,
    },
    Message {
        conn: ConnKey,
        message: MessageFrame,
    },
    Reset {
        conn: ConnKey,
    },
    /// A peer has connected again, and its connection belongs to the session `by` from now on. As with `Reset`, nothing more
    /// comes from `conn`.
    Adopted {
        conn: ConnKey,
        by: ConnKey,
    },
    RemoteReset {
        conn: ConnKey,
    },
    /// Nobody listens at the address. A lossy session ends, a lossless one dials again.
    Refused {
        name: EntityName,
        addrs: EntityAddrVec,
    },
    KeepaliveAck {
        conn: ConnKey,
        stamp: UTime,
    },
    /// A socket was closed because of an error. For the log.
    Dropped {
        peer: SocketAddr,
        error: LinkError,
    },
}

/// The daemon's answer to [`Event::Auth`].
#[derive(Debug)]
pub enum AuthVerdict {
    /// `session` is what both sides share from now on; `None` without keys.
    Done {
        entity: String,
        global_id: u64,
        payload: Bytes,
        session: Option<Secrets>,
    },
    /// `global_id` is the id that a monitor has for the client. Old clients need it with the challenge.
    More {
        global_id: u64,
        payload: Bytes,
    },
    Bad {
        result: i32,
    },
}

#[derive(Debug)]
struct Link {
    /// `None` until the driver has connected, and after [`Messenger::detach`].
    connection: Option<AnyConnection>,
    detached: bool,
    /// The session that it serves, or the key of the next one.
    key: ConnKey,
    serves: bool,
    peer: SocketAddr,
    peer_type: u8,
    /// For an outgoing link, until it is connected.
    login: Option<Box<Login>>,
    /// Ceph's numbers of the method and mode in use.
    method: u32,
    mode: u32,
    /// [`Event::Auth`] was sent with `key`.
    auth_sent: bool,
    entity: String,
    dirty: bool,
    active_at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Handshake(LinkKey),
    Idle(LinkKey),
    Redial(ConnKey),
    Ack(ConnKey),
    Unacknowledged(ConnKey),
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Messenger {
    config: Config,
    global_id: u64,
    global_seq: u64,
    next_key: u64,
    next_link: u64,
    random: u64,
    links: HashMap<LinkKey, Link>,
    sessions: HashMap<ConnKey, Session>,
    /// Sessions that this side can dial or the peer can resume, by the peer's address.
    peers: HashMap<EntityAddr, ConnKey>,
    /// Registered lossy clients.
    clients: HashMap<EntityAddr, ConnKey>,
    timers: BTreeSet<(Duration, Timer)>,
    actions: VecDeque<Action>,
    events: VecDeque<Event>,
    dirty: Vec<LinkKey>,
}

impl Messenger {
    pub fn new(config: Config) -> Self {
        Self {
            global_id: 0,
            global_seq: 0,
            next_key: config.key_start,
            next_link: 0,
            random: config.seed,
            links: HashMap::default(),
            sessions: HashMap::default(),
            peers: HashMap::default(),
            clients: HashMap::default(),
            timers: BTreeSet::new(),
            actions: VecDeque::new(),
            events: VecDeque::new(),
            dirty: Vec::new(),
            config,
        }
    }

    // ---- For the driver

    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Moves the links that have something to write to `into`, each once.
    pub fn take_dirty(&mut self, into: &mut Vec<LinkKey>) {
        for link in self.dirty.drain(..) {
            if let Some(l) = self.links.get_mut(&link) {
                l.dirty = false;
                into.push(link);
            }
        }
    }

    pub fn transmit(&mut self, link: LinkKey) -> Option<&mut TxQueue> {
        self.links.get_mut(&link)?.connection.as_mut().map(AnyConnection::transmit)
    }

    /// The buffer to read into. Call [`Self::received`] afterwards.
    pub fn recv_buf(&mut self, link: LinkKey) -> Option<&mut BytesMut> {
        self.links.get_mut(&link)?.connection.as_mut().map(AnyConnection::recv_buf)
    }

    pub fn handle_bytes(&mut self, now: Duration, link: LinkKey, bytes: &[u8]) {
        if let Some(connection) = self.links.get_mut(&link).and_then(|l| l.connection.as_mut()) {
            connection.handle_bytes(bytes);
            self.received(now, link);
        }
    }

    /// A socket was accepted. The peer's first bytes decide on the protocol, unless this messenger has only an address of
    /// messenger v1.
    pub fn accept(&mut self, now: Duration, peer: SocketAddr) -> LinkKey {
        let link = self.new_link_key();
        let key = self.new_conn_key();
        let Config { name, limits, ref addrs, .. } = self.config;
        let connection = match addrs.0.first() {
            Some(&addr) if addr.kind == AddrType::Legacy && addrs.msgr2().is_none() => self.accept_v1(addr, peer),
            _ => {
                let seen_as = EntityAddr { kind: AddrType::Msgr2, nonce: 0, sock: Some(peer) };
                AnyConnection::V2(Box::new(Connection::new(Side::Server, name.kind, seen_as, limits)))
            }
        };
        self.links.insert(link, Link::new(Some(connection), key, false, peer, now));
        self.timers.insert((now + self.config.timing.handshake, Timer::Handshake(link)));
        self.mark_dirty(link);
        link
    }

    fn accept_v1(&self, addr: EntityAddr, peer: SocketAddr) -> AnyConnection {
        let Config { name, features, protection, limits, .. } = self.config;
        let server = v1::Server { name, addr, features, protection, limits };
        AnyConnection::V1(Box::new(v1::Connection::accept(server, peer)))
    }

    /// A peer at a port of msgr2 has sent the banner of messenger v1. `false` if this port does not serve both.
    fn switch_to_v1(&mut self, link: LinkKey) -> bool {
        let ours = &self.config.addrs;
        let shared = ours.msgr2().map(|addr| addr.as_legacy()).filter(|addr| ours.0.contains(addr));
        let (Some(addr), Some(l)) = (shared, self.links.get(&link)) else { return false };
        let Some(AnyConnection::V2(before)) = l.connection.as_ref().filter(|c| !c.is_client()) else { return false };
        let mut connection = self.accept_v1(addr, l.peer);
        connection.handle_bytes(before.unread());
        self.links.entry(link).and_modify(|l| l.connection = Some(connection));
        self.mark_dirty(link);
        true
    }

    /// The socket that [`Action::Dial`] asked for is connected.
    pub fn link_up(&mut self, now: Duration, link: LinkKey) {
        let Some(l) = self.links.get_mut(&link) else { return };
        let Some(session) = self.sessions.get(&l.key) else { return };
        let Some(login) = l.login.take() else { return };
        let side = Side::Client { peer_type: session.peer_type, login };
        let connection = Connection::new(side, self.config.name.kind, session.target(), self.config.limits);
        l.connection = Some(AnyConnection::V2(Box::new(connection)));
        l.active_at = now;
        self.mark_dirty(link);
    }

    /// The socket was lost, or could not be connected.
    pub fn link_lost(&mut self, now: Duration, link: LinkKey, error: LinkError) {
        if let Some(l) = self.links.remove(&link) {
            self.fault(now, link, l, error);
        }
    }

    /// Handles everything that was read into [`Self::recv_buf`].
    pub fn received(&mut self, now: Duration, link: LinkKey) {
        while self.step(now, link) {}
    }

    /// Handles the next frame that has arrived; `false` if more bytes are needed.
    pub fn step(&mut self, now: Duration, link: LinkKey) -> bool {
        let Some(l) = self.links.get_mut(&link) else { return false };
        l.active_at = now;
        let Some(connection) = &mut l.connection else { return false };
        let before = connection.unsent();
        let polled = connection.poll_event();
        if connection.unsent() != before {
            self.mark_dirty(link);
        }
        match polled {
            Ok(Some(event)) => self.on_event(now, link, event),
            Ok(None) => return false,
            Err(ProtocolError::BannerV1) if self.switch_to_v1(link) => {}
            Err(error) => self.drop_link(now, link, error.into()),
        }
        true
    }

    pub fn handle_timeout(&mut self, now: Duration) {
        while let Some((at, timer)) = self.timers.first().copied() {
            if at > now {
                return;
            }
            self.timers.pop_first();
            match timer {
                Timer::Handshake(link) => self.on_handshake_timer(now, link),
                Timer::Idle(link) => self.on_idle_timer(now, link),
                Timer::Redial(conn) => self.on_redial_timer(now, conn),
                Timer::Ack(conn) => self.on_ack_timer(conn),
                Timer::Unacknowledged(conn) => self.on_unacknowledged_timer(now, conn),
            }
        }
    }

    // ---- For the daemon

    /// Sets the name and the id to use from now on.
    pub fn set_identity(&mut self, name: EntityName, global_id: u64) {
        self.config.name = name;
        self.global_id = global_id;
    }

    /// Uses these keys and tickets from now on. Sessions that have waited for a ticket are dialled.
    pub fn set_credentials(&mut self, now: Duration, credentials: Credentials) {
        self.config.credentials = credentials;
        let waiting = self.sessions.iter().filter(|(_, s)| s.state == SessionState::NoTicket).map(|(conn, _)| *conn);
        let mut waiting: Vec<ConnKey> = waiting.collect();
        waiting.sort_unstable();
        for conn in waiting {
            self.dial(now, conn);
        }
    }

    /// For keys and nonces.
    pub fn set_random(&mut self, random: auth::Random) {
        self.config.random = random;
    }

    /// Applies to connections that begin from now on.
    pub fn set_protection(&mut self, protection: Protection) {
        self.config.protection = protection;
    }

    /// The session with exactly this instance of a peer. Dials if there is none.
    pub fn peer(&mut self, now: Duration, name: EntityName, addrs: &EntityAddrVec) -> ConnKey {
        let target = dial_addr(addrs);
        if let Some(key) = self.peers.get(&target) {
            return *key;
        }
        let key = self.new_conn_key();
        let policy = self.config.policies.of(name.kind, true);
        self.sessions.insert(key, Session::new(policy, name, addrs.clone()));
        self.peers.insert(target, key);
        self.dial(now, key);
        key
    }

    /// The session with this instance, if there is one.
    pub fn find_peer(&self, addrs: &EntityAddrVec) -> Option<ConnKey> {
        self.peers.get(&dial_addr(addrs)).copied()
    }

    /// The features to encode messages for; all of ours while the peer's are unknown.
    pub fn features(&self, conn: ConnKey) -> Option<u64> {
        self.sessions.get(&conn).map(|s| s.features)
    }

    /// Whether a client made the connection, and it is ready for messages.
    pub fn serves_client(&self, link: LinkKey) -> bool {
        let Some(l) = self.links.get(&link).filter(|l| l.peer_type == ENTITY_TYPE_CLIENT) else { return false };
        l.connection.as_ref().is_some_and(|c| !c.is_client() && c.is_open())
    }

    /// Gives away the connection of a client whose session has just begun. The session stays, and still ends with
    /// [`Self::link_lost`] or [`Self::close`], but it must not be sent to. `None` if the connection has to stay.
    pub fn detach(&mut self, conn: ConnKey) -> Option<(LinkKey, Detached)> {
        let session = self.sessions.get(&conn)?;
        let link = session.link.filter(|link| session.policy.lossy && self.serves_client(*link))?;
        let l = self.links.get_mut(&link)?;
        let connection = l.connection.take()?;
        l.detached = true;
        let (in_seq, out_seq) = (session.in_seq, session.queue.last_seq());
        let idle = self.config.timing.idle;
        Some((link, Detached { connection, features: session.features, in_seq, out_seq, idle }))
    }

    /// The length of a frame that has arrived only in part, if it is known.
    pub fn partial_frame(&self, link: LinkKey) -> usize {
        self.links.get(&link).and_then(|l| l.connection.as_ref()).map_or(0, AnyConnection::partial_frame)
    }

    /// The socket that a session uses at the moment, and the peer's address.
    pub fn link_of(&self, conn: ConnKey) -> Option<(LinkKey, SocketAddr)> {
        let link = self.sessions.get(&conn)?.link?;
        Some((link, self.links.get(&link)?.peer))
    }

    /// Queues a message; `false` if the session does not exist.
    pub fn send(&mut self, now: Duration, conn: ConnKey, message: MessageFrame) -> bool {
        let Some(session) = self.sessions.get_mut(&conn) else { return false };
        session.queue.push(message);
        match session.state {
            SessionState::Open => self.send_queued(now, conn),
            SessionState::Standby => self.dial(now, conn),
            SessionState::Connecting | SessionState::Backoff { .. } | SessionState::NoTicket => {}
        }
        true
    }

    /// Sends a keepalive, to which the peer replies: [`Event::KeepaliveAck`].
    pub fn keepalive(&mut self, conn: ConnKey, stamp: UTime) {
        self.send_control(conn, &Control::Keepalive2(stamp));
    }

    /// Ends a session or an authentication (Ceph: `mark_down`). What was sent before is still written if the socket
    /// accepts it.
    pub fn close(&mut self, conn: ConnKey) {
        if let Some(session) = self.sessions.get(&conn) {
            let link = session.link;
            self.forget(conn);
            if let Some(link) = link {
                self.hang_up(link);
            }
        } else if let Some((&link, _)) = self.links.iter().find(|(_, l)| l.key == conn) {
            self.hang_up(link);
        }
    }

    fn hang_up(&mut self, link: LinkKey) -> Option<Link> {
        let mut removed = self.links.remove(&link)?;
        let unsent = removed.connection.as_mut().map(|c| std::mem::take(c.transmit())).unwrap_or_default();
        self.actions.push_back(Action::Hangup { link, unsent });
        Some(removed)
    }

    pub fn auth_reply(&mut self, now: Duration, conn: ConnKey, verdict: AuthVerdict) {
        let Some((&link, l)) = self.links.iter_mut().find(|(_, l)| l.key == conn && !l.serves) else { return };
        let (peer_type, method, con_mode) = (l.peer_type, l.method, l.mode);
        let Some(connection) = &mut l.connection else { return };
        match verdict {
            AuthVerdict::Done { entity, global_id, payload, session } => {
                l.entity = entity;
                let is_v1 = connection.is_v1();
                if let Err(error) = connection.auth_done(AuthDone { global_id, con_mode, payload }, session) {
                    return self.drop_link(now, link, error.into());
                }
                if is_v1 {
                    // Its client has already sent what the session needs.
                    self.received(now, link);
                }
            }
            AuthVerdict::More { global_id, payload } => connection.auth_more(global_id, payload),
            AuthVerdict::Bad { result } => {
                let refusal = self.refusal(peer_type, method, result);
                if let Some(connection) = self.links.get_mut(&link).and_then(|l| l.connection.as_mut()) {
                    connection.auth_bad(refusal);
                }
            }
        }
        self.mark_dirty(link);
    }

    /// Refuses a method, and names those that this kind of peer may use.
    fn refusal(&self, peer_type: u8, method: u32, result: i32) -> AuthBadMethod {
        let (us, peer) = (EntityType::of_peer(self.config.name.kind), EntityType::of_peer(peer_type));
        let methods = self.config.protection.methods(us, peer);
        let best = methods.iter().next().unwrap_or(METHOD_NONE);
        let modes = self.config.protection.modes(us, peer, best);
        AuthBadMethod { method, result, allowed_methods: methods.to_vec(), allowed_modes: modes.to_vec() }
    }

    /// How we prove who we are to this kind of peer. `None` without a ticket for it.
    fn login(&mut self, now: Duration, peer_type: u8) -> Option<Box<Login>> {
        let Config { name, entity_id, credentials, protection, random, .. } = &mut self.config;
        let us = NonePayload {
            auth_mode: if peer_type == ENTITY_TYPE_MON { AUTH_MODE_MON } else { AUTH_MODE_AUTHORIZER },
            entity_type: name.kind,
            entity_id: entity_id.clone(),
            global_id: self.global_id,
        };
        let random = auth::Random::new(random.array());
        Login::new(us, peer_type, credentials, *protection, now, random).map(Box::new)
    }

    // ---- Helpers

    fn new_conn_key(&mut self) -> ConnKey {
        let key = self.next_key;
        self.next_key += self.config.key_step.max(1);
        ConnKey(key)
    }

    fn new_link_key(&mut self) -> LinkKey {
        self.next_link += 1;
        LinkKey(self.next_link)
    }

    /// A random number other than zero (splitmix64).
    fn new_cookie(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)).max(1)
    }

    /// Ceph: `get_global_seq`.
    fn new_global_seq(&mut self, above: u64) -> u64 {
        self.global_seq = self.global_seq.max(above).saturating_add(1);
        self.global_seq
    }

    fn mark_dirty(&mut self, link: LinkKey) {
        if let Some(l) = self.links.get_mut(&link)
            && !l.dirty
        {
            l.dirty = true;
            self.dirty.push(link);
        }
    }

    fn connection_of(&mut self, conn: ConnKey) -> Option<(LinkKey, &mut AnyConnection)> {
        let link = self.sessions.get(&conn)?.link?;
        let connection = self.links.get_mut(&link)?.connection.as_mut()?;
        Some((link, connection))
    }

    fn send_control(&mut self, conn: ConnKey, control: &Control) {
        if let Some((link, connection)) = self.connection_of(conn) {
            connection.send_control(control);
            self.mark_dirty(link);
        }
    }

    fn reply(&mut self, link: LinkKey, control: &Control) {
        if let Some(connection) = self.links.get_mut(&link).and_then(|l| l.connection.as_mut()) {
            connection.send_control(control);
            self.mark_dirty(link);
        }
    }

    /// Writes the queued messages to the open link.
    fn send_queued(&mut self, now: Duration, conn: ConnKey) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let Some(link) = session.link else { return };
        let Some(connection) = self.links.get_mut(&link).and_then(|l| l.connection.as_mut()) else { return };
        let awaited_ack = session.queue.awaits_ack();
        let mut has_sent = false;
        while let Some((seq, message)) = session.queue.next(session.policy.lossy) {
            connection.send_message(&message, seq, session.in_seq);
            has_sent = true;
        }
        if has_sent {
            session.clear_acks();
        }
        if !awaited_ack && session.queue.awaits_ack() {
            session.awaiting_since = now;
            if !std::mem::replace(&mut session.awaiting_timer, true) {
                self.timers.insert((now + self.config.timing.ack_timeout, Timer::Unacknowledged(conn)));
            }
        }
        self.mark_dirty(link);
    }

    /// Removes a session, but not its link.
    fn forget(&mut self, conn: ConnKey) {
        if let Some(session) = self.sessions.remove(&conn) {
            let addr = session.target();
            for map in [&mut self.peers, &mut self.clients] {
                if map.get(&addr) == Some(&conn) {
                    map.remove(&addr);
                }
            }
        }
    }
}

impl Link {
    fn new(connection: Option<AnyConnection>, key: ConnKey, serves: bool, peer: SocketAddr, now: Duration) -> Self {
        Self {
            connection,
            detached: false,
            key,
            serves,
            peer,
            peer_type: 0,
            login: None,
            method: METHOD_NONE,
            mode: MODE_CRC,
            auth_sent: false,
            entity: String::new(),
            dirty: false,
            active_at: now,
        }
    }
}
