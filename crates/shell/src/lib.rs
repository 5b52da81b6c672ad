//! What every driver needs around a [`Node`], without I/O.
//!
//! The shell contains the node, its messengers and its keys. It decides which input comes next, performs the outputs that
//! concern connections, delays messages until their transaction has committed, verifies who connects, and decides which
//! clients' requests are read. Everything else it passes to the driver as [`Effect`]s. The driver owns sockets, disk and
//! clock, and does this:
//!
//! ```text
//! loop:
//!   next_input → handle          one input
//!   poll_effect → perform it     all of them, before the next input
//! a socket can be read or written, or `resume` names it:
//!   advance → Step::Read         read the socket into `recv_buf`
//!           → Step::Progress     handle the inputs, then advance again
//! take_dirty → transmit, wrote   write the queued bytes
//! committed, prefetched, wake at next_deadline
//! ```
//! With workers ([`Worker`]), other threads serve the sockets of clients in the same way, and call
//! [`Worker::handle_next`] in place of `handle`.
//!
//! Invariants:
//! - Effects are in the order of the node's outputs, and the driver performs all of them before the next input.
//! - A message with `after` is passed to its messenger when that token has committed, before the node learns of that.
//! - Messages from daemons are always read. Only clients may have to wait; see [`flow`].
//! - No key leaves the shell, except that a monitor knows everybody's.

#![forbid(unsafe_code)]

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use auth::{EntityType, Protection, Refusals};
use bytes::BytesMut;
use foldhash::HashMap;
use messages::{Body, DecodeError, Message, MessageFrame};
use msgr::{Action, AuthVerdict, ConnKey, Credentials, Event, LinkError, Messenger, TxQueue};
use node::{AuthReply, ConnId, Dest, Endpoint, Input, Level, Node, Now, OpenFiles, Output, Peer, Token};
use os::ObjectRead;
use types::{ENTITY_TYPE_CLIENT, EntityAddrVec, EntityName, KnownCrcs};

mod address;
mod awaiting_commit;
mod effect;
pub mod flow;
pub mod injected_bugs;
mod keys;
mod lending;
mod parked;
mod passed_ops;
mod precompression;
mod prefetch;
mod shard_reads;
mod worker;

pub use address::Address;
pub use effect::{Dropped, Effect, Step};
pub use flow::Limits;
pub use keys::Identity;
pub use prefetch::PrefetchId;
pub use worker::{Lent, Orders, Reports, Worker};

use address::{ADDRESSES, join, split};
use awaiting_commit::{Committed, SendsAwaitingCommit};
use flow::Flow;
use injected_bugs::Bug;
use keys::{Admitted, Keys, Request, Verified};
use lending::Lending;
use parked::Parked;
use prefetch::{Pause, Prefetching, Requester};
use worker::Report;

/// A socket, numbered by the shell and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// What a driver does with sockets, whether the shell or one of its workers serves them.
pub trait Sockets {
    /// Handles the next frame that has arrived on a socket, if its peer's requests may be read now.
    fn advance(&mut self, now: Duration, link: LinkId) -> Step;

    /// The buffer to read into, after [`Step::Read`].
    fn recv_buf(&mut self, link: LinkId) -> Option<&mut BytesMut>;

    /// The bytes to write. Call [`Self::wrote`] afterwards.
    fn transmit(&mut self, link: LinkId) -> Option<&mut TxQueue>;

    fn wrote(&mut self, now: Duration, link: LinkId);

    /// The socket was lost, or could not be connected.
    fn link_lost(&mut self, now: Duration, link: LinkId, error: LinkError);
}

/// The messenger at one of the node's addresses.
struct Transport {
    endpoint: Endpoint,
    messenger: Messenger,
}

/// See the crate's documentation.
pub struct Shell<N> {
    node: N,
    transports: Vec<Transport>,
    awaiting_commit: SendsAwaitingCommit<Message>,
    keys: Keys,
    /// The methods and modes that are allowed, as the node's options had it last.
    protection: Protection,
    /// Why peers were refused.
    refusals: Refusals,
    /// Peers that have authenticated, until they are connected.
    admitted: HashMap<ConnId, Admitted>,
    open_files: OpenFiles,
    inbox: VecDeque<Input>,
    outputs: Vec<Output>,
    effects: VecDeque<Effect>,
    flow: Flow,
    lending: Lending,
    prefetching: Prefetching,
    parked: Parked,
    reports_sends: bool,
    /// The node has ended. Nobody is admitted any more.
    is_exiting: bool,
}

impl<N: Node> Shell<N> {
    /// A node behind its addresses. The first input is [`Input::Start`].
    pub fn new(node: N, addresses: Vec<Address>, identity: Identity, limits: Limits) -> Self {
        assert!(addresses.len() as u64 <= ADDRESSES, "connection numbers have space for {ADDRESSES} addresses");
        let transport =
            |(index, a): (usize, Address)| Transport { endpoint: a.endpoint, messenger: a.messenger(index as u64) };
        let kind = addresses.first().map_or(EntityType::Client, |a| EntityType::of_peer(a.name.kind));
        let mut keys = Keys::new(kind, identity);
        let seeds: Vec<[u8; 32]> = addresses.iter().map(|_| keys.new_seed()).collect();
        let mut shell = Self {
            node,
            transports: addresses.into_iter().enumerate().map(transport).collect(),
            awaiting_commit: SendsAwaitingCommit::default(),
            keys,
            protection: Protection::default(),
            refusals: Refusals::default(),
            admitted: HashMap::default(),
            open_files: OpenFiles::default(),
            inbox: VecDeque::from([Input::Start]),
            outputs: Vec::new(),
            effects: VecDeque::new(),
            flow: Flow::new(limits),
            lending: Lending::default(),
            prefetching: Prefetching::default(),
            parked: Parked::default(),
            reports_sends: false,
            is_exiting: false,
        };
        for (transport, seed) in shell.transports.iter_mut().zip(seeds) {
            transport.messenger.set_random(auth::Random::new(seed));
        }
        shell.use_credentials(Duration::ZERO, &shell.keys.credentials());
        shell.follow_protection();
        shell
    }

    fn use_credentials(&mut self, now: Duration, credentials: &Credentials) {
        for address in 0..self.transports.len() {
            self.transports[address].messenger.set_credentials(now, credentials.clone());
            self.take_actions(address);
        }
    }

    /// Applies the node's options about methods and modes, if they have changed.
    fn follow_protection(&mut self) {
        let protection = self.node.protection();
        if protection != self.protection {
            self.protection = protection;
            self.transports.iter_mut().for_each(|t| t.messenger.set_protection(protection));
        }
    }

    pub fn node(&self) -> &N {
        &self.node
    }

    /// Whether each message that is sent becomes an [`Effect::Sent`] from now on.
    pub fn watch_sends(&mut self, yes: bool) {
        self.reports_sends = yes;
    }

    // ---- Workers

    /// One more worker for clients' sessions, before the first input. Workers are numbered from 0.
    pub fn hire(&mut self) -> Worker {
        self.lending.hire();
        Worker::new(self.flow.limits, self.node.new_shard())
    }

    /// Takes what a worker reports. [`Self::next_input`] returns the messages in it.
    pub fn receive(&mut self, worker: usize, reports: Reports) {
        self.lending.receive(worker, reports);
    }

    /// Holds back what workers have reported, what is parked and clients' requests that have waited for a prefetch, or ends
    /// that, so that a driver can do other work in between.
    pub fn pause_reports(&mut self, is_paused: bool) {
        self.lending.set_paused(is_paused);
        self.parked.set_paused(is_paused);
        match is_paused {
            true => self.prefetching.pause(Pause::Clients),
            false => self.prefetching.end_pause(),
        }
    }

    /// Extends that pause to the messages of other OSDs that have waited for a prefetch.
    pub fn pause_daemons(&mut self) {
        self.prefetching.pause(Pause::All);
    }

    /// How many sessions have messages that are held back.
    pub fn paused_sessions(&self) -> usize {
        self.lending.paused_sessions() + self.parked.paused_sessions() + self.prefetching.paused_sessions()
    }

    /// What to pass to a worker. To be called for each after each turn.
    pub fn take_orders(&mut self, worker: usize) -> Option<Orders> {
        self.lending.take_orders(worker, self.client_room())
    }

    fn lend(&mut self, conn: ConnId, via: Endpoint, peer: &Peer) {
        let address = (conn.0 % ADDRESSES) as usize;
        let Some((link, connection)) = self.transports[address].messenger.detach(ConnKey(conn.0)) else { return };
        let link = join(address, link);
        self.flow.forget(link);
        let worker = self.lending.lend(conn, link);
        let client = (via == Endpoint::Public).then(|| peer.clone());
        self.effects.push_back(Effect::Lend { link, worker, lent: Box::new(Lent { conn, connection, client }) });
    }

    /// Makes an input of the next thing that a worker has reported; `false` if there is none, or if it has to wait.
    fn take_report(&mut self, now: Duration) -> bool {
        let Self { lending, node, prefetching, .. } = self;
        let Some(report) = lending.next_report(|| prefetching.room(node.client_room()) > 0) else { return false };
        match report {
            Report::Message { conn, msg, .. } => {
                let via = self.transports[(conn.0 % ADDRESSES) as usize].endpoint;
                self.inbox.push_back(Input::Message { conn, via, msg });
            }
            Report::Lost { conn, error } => {
                let address = (conn.0 % ADDRESSES) as usize;
                let messenger = &mut self.transports[address].messenger;
                let link = messenger.link_of(ConnKey(conn.0)).map(|(link, _)| link);
                self.lending.forget(conn);
                if let Some(link) = link {
                    messenger.link_lost(now, link, error);
                    self.take_actions(address);
                }
            }
            Report::Undecodable { conn, kind, source } => {
                self.lending.forget(conn);
                self.undecodable((conn.0 % ADDRESSES) as usize, ConnKey(conn.0), kind, source);
            }
        }
        true
    }

    // ---- Inputs

    /// Queues an input that does not come from the network: a finished read, a command, a signal.
    pub fn push(&mut self, input: Input) {
        if let Input::OpenFiles(files) = input {
            self.open_files = files;
        }
        self.inbox.push_back(input);
    }

    /// The next input for the node. Messages for which `store` would wait come after an [`Effect::Prefetch`], those
    /// with much to compress after an [`Effect::Precompress`], and those whose replies may be large when there is memory.
    pub fn next_input(&mut self, now: Duration, store: &dyn ObjectRead) -> Option<Input> {
        match self.parked.take_turn() {
            true => self.next_unparked(now).or_else(|| self.next_passing(now, store)),
            false => self.next_passing(now, store).or_else(|| self.next_unparked(now)),
        }
    }

    /// The next input that need not be parked.
    fn next_passing(&mut self, now: Duration, store: &dyn ObjectRead) -> Option<Input> {
        loop {
            let input = self.next_prefetched(now, store)?;
            if let Some(input) = self.pass_or_park(now, input) {
                return Some(input);
            }
        }
    }

    fn next_prefetched(&mut self, now: Duration, store: &dyn ObjectRead) -> Option<Input> {
        loop {
            self.prefetching.go_on(store.residency(), &|msg| self.node.accesses(store, msg));
            let started = std::iter::from_fn(|| self.prefetching.next_started());
            self.effects.extend(started.map(|(id, accesses)| Effect::Prefetch { id, accesses }));
            self.effects.extend(std::iter::from_fn(|| self.prefetching.next_compression()));
            if let Some(input) = self.prefetching.next_released() {
                return Some(input);
            }
            let Some(input) = self.next_arrived(now) else { return self.prefetching.next_ready() };
            let accesses = |msg: &Message| self.node.accesses(store, msg);
            let payloads = |msg: &Message| self.node.payloads(msg);
            if let Some(input) = self.prefetching.admit(now, store.residency(), &accesses, &payloads, input) {
                return Some(input);
            }
        }
    }

    /// The driver has finished an [`Effect::Prefetch`] or [`Effect::Precompress`], with or without success.
    pub fn prefetched(&mut self, id: PrefetchId) {
        match id.0 {
            Requester::Node(token) => self.push(Input::ReadDone { token, result: Ok(None) }),
            Requester::Message(id) => self.prefetching.done(id),
            Requester::Payloads(id) => self.prefetching.compressed(id),
        }
    }

    /// How many more bytes of clients' requests are accepted.
    fn client_room(&self) -> u64 {
        self.prefetching.room(self.node.client_room())
    }

    fn next_arrived(&mut self, now: Duration) -> Option<Input> {
        loop {
            if let Some(input) = self.inbox.pop_front() {
                return Some(input);
            }
            let event = self.transports.iter_mut().enumerate().find_map(|(n, d)| Some((n, d.messenger.poll_event()?)));
            if let Some((address, event)) = event {
                self.take_actions(address);
                self.on_event(now, address, event);
            } else if !self.take_report(now) {
                return None;
            }
        }
    }

    /// Lets the node handle an input, and performs its outputs. `observe` is called with them first.
    pub fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, observe: impl FnOnce(&[Output])) {
        let mut outputs = std::mem::take(&mut self.outputs);
        let known = known_crcs(&input);
        self.node.handle(now, store, input, &mut outputs);
        observe(&outputs);
        // A message may precede the transaction that it has to wait for.
        for output in &outputs {
            if let Output::Submit { token, .. } = output {
                self.awaiting_commit.submitted(*token);
            }
        }
        for output in outputs.drain(..) {
            self.perform(now.mono, output, &known);
        }
        self.outputs = outputs;
        self.follow_protection();
    }

    /// This token and all before it have committed: sends the messages that waited for them, and queues an input for
    /// each.
    pub fn committed(&mut self, now: Duration, up_to: Token) {
        let Committed { tokens, sends } = self.awaiting_commit.committed(up_to);
        self.inbox.extend(tokens.into_iter().map(Input::Committed));
        for (conn, message) in sends {
            self.send_now(now, conn, message);
        }
    }

    /// How many submitted transactions have not committed.
    pub fn uncommitted(&self) -> usize {
        self.awaiting_commit.uncommitted()
    }

    /// Whether all submitted transactions have committed.
    pub fn all_committed(&self) -> bool {
        self.awaiting_commit.all_committed()
    }

    // ---- Time

    /// When [`Self::wake`] is due.
    pub fn next_deadline(&self) -> Option<Duration> {
        let sessions = self.transports.iter().filter_map(|d| d.messenger.next_deadline());
        let own = [
            self.node.next_wakeup(),
            self.flow.next_deadline(),
            self.keys.next_deadline(),
            self.prefetching.next_deadline(),
        ];
        sessions.chain(own.into_iter().flatten()).min()
    }

    /// Handles everything that is due.
    pub fn wake(&mut self, now: Duration) {
        for address in 0..self.transports.len() {
            let messenger = &mut self.transports[address].messenger;
            if messenger.next_deadline().is_some_and(|at| at <= now) {
                messenger.handle_timeout(now);
                self.take_actions(address);
            }
        }
        self.renew_tickets(now);
        self.prefetching.wake(now);
        if self.node.next_wakeup().is_some_and(|at| at <= now) {
            self.inbox.push_back(Input::Wake);
        }
    }

    /// Requests the tickets and keys that are due.
    fn renew_tickets(&mut self, now: Duration) {
        while let Some((conn, request)) = self.keys.poll_request(now) {
            self.send_now(now, conn, request.into());
        }
    }

    // ---- Sockets

    /// A socket was accepted at the address with this index.
    pub fn accept(&mut self, now: Duration, address: usize, peer: SocketAddr) -> LinkId {
        join(address, self.transports[address].messenger.accept(now, peer))
    }

    /// The socket that [`Effect::Dial`] asked for is connected. `false` if it is no longer wanted.
    pub fn link_up(&mut self, now: Duration, link: LinkId) -> bool {
        let (address, key) = split(link);
        let messenger = &mut self.transports[address].messenger;
        messenger.link_up(now, key);
        messenger.transmit(key).is_some()
    }

    /// A socket that had to wait and may continue: call [`Self::advance`] for it. To be called after each turn until
    /// there is none.
    pub fn resume(&mut self, now: Duration) -> Option<LinkId> {
        if self.flow.is_idle() { None } else { self.flow.resume(now, self.client_room()) }
    }

    /// Whether the peer on this link is a client.
    pub fn serves_client(&self, link: LinkId) -> bool {
        let (address, key) = split(link);
        self.transports[address].messenger.serves_client(key)
    }

    /// Appends the links that have something to write to `into`, each once.
    pub fn take_dirty(&mut self, into: &mut Vec<LinkId>) {
        let mut keys = Vec::new();
        for (address, transport) in self.transports.iter_mut().enumerate() {
            transport.messenger.take_dirty(&mut keys);
            into.extend(keys.drain(..).map(|key| join(address, key)));
        }
    }

    /// Whether one of these sockets has unsent bytes.
    pub fn has_unsent(&mut self, links: impl Iterator<Item = LinkId>) -> bool {
        let mut links = links;
        links.any(|link| self.transmit(link).is_some_and(|tx| !tx.is_empty()))
    }

    /// Whether a peer has been admitted, and its session has not begun yet. A monitor should not exit then: a Ceph client
    /// stops looking for other monitors once one has admitted it, and resumes only when a session ends.
    pub fn has_unfinished_logins(&self) -> bool {
        self.is_monitor() && !self.admitted.is_empty()
    }

    /// The socket address of a connection's peer.
    pub fn peer_of(&self, conn: ConnId) -> Option<SocketAddr> {
        let transport = self.transports.get((conn.0 % ADDRESSES) as usize)?;
        transport.messenger.link_of(ConnKey(conn.0)).map(|(_, peer)| peer)
    }

    // ---- Events from messengers

    fn take_actions(&mut self, address: usize) {
        while let Some(action) = self.transports[address].messenger.poll_action() {
            self.effects.push_back(match action {
                Action::Dial { link, addr } => Effect::Dial { link: join(address, link), addr },
                Action::Hangup { link, unsent } => {
                    let link = join(address, link);
                    if self.lending.hang_up(link) {
                        continue;
                    }
                    self.flow.forget(link);
                    Effect::Hangup { link, unsent }
                }
            });
        }
    }

    fn on_event(&mut self, now: Duration, address: usize, event: Event) {
        let via = self.transports[address].endpoint;
        let input = match event {
            Event::Message { conn, message } => return self.on_message(now, address, conn, message),
            Event::Auth { conn, peer_type, method, payload, more, secure, from } => {
                let conn = ConnId(conn.0);
                if !self.is_monitor() {
                    let request = Request { peer_type, method, payload, secure, renewals: 0 };
                    return self.verify(now, conn, request);
                }
                Input::Auth { conn, via, peer_type, method, payload, more, secure, from: from.ip() }
            }
            Event::Tickets { conn, client } => {
                self.keys.begin_session(now, ConnId(conn.0), *client);
                return self.use_credentials(now, &self.keys.credentials());
            }
            Event::Denied { name, addrs, result } => {
                if !name.is_mon() {
                    self.keys.on_refused_ticket(now, name.kind);
                } else if self.keys.on_refusal() {
                    return self.use_credentials(now, &self.keys.credentials());
                }
                Input::Denied { via, name, addrs, errno: result.abs() }
            }
            Event::Connected { conn, peer, incoming } => {
                let conn = ConnId(conn.0);
                let admitted = self.admitted.remove(&conn);
                let msgr::PeerInfo { mut name, addrs, features, global_id, entity } = peer;
                let mut caps = String::new();
                if let Some(admitted) = admitted {
                    name = admitted.name(name);
                    caps = admitted.caps;
                }
                if let Some(link) = self.own_link(conn).filter(|link| self.serves_client(*link)) {
                    self.flow.exempt(link);
                }
                let peer = Peer { name, addrs, features, global_id, entity, caps };
                if incoming && self.lending.has_workers() {
                    self.lend(conn, via, &peer);
                }
                Input::Connected { conn, via, peer, incoming }
            }
            Event::Reset { conn } => return self.reset(ConnId(conn.0)),
            Event::Adopted { conn, by } => {
                if let Some(admitted) = self.admitted.remove(&ConnId(conn.0)) {
                    self.admitted.insert(ConnId(by.0), admitted);
                }
                return self.reset(ConnId(conn.0));
            }
            Event::RemoteReset { conn } => Input::RemoteReset { conn: ConnId(conn.0) },
            Event::Refused { name, addrs } => Input::Refused { via, name, addrs },
            Event::KeepaliveAck { .. } => return,
            Event::Dropped { peer, error } => {
                return self.effects.push_back(Effect::Dropped { via, peer: Some(peer), why: error.into() });
            }
        };
        self.inbox.push_back(input);
    }

    fn is_monitor(&self) -> bool {
        self.keys.is_monitor()
    }

    /// Answers a peer that wants to connect to a daemon other than a monitor.
    fn verify(&mut self, now: Duration, conn: ConnId, request: Request) {
        // The last few files are reserved for daemons. The client tries again.
        if request.peer_type == ENTITY_TYPE_CLIENT && self.open_files.is_at_limit() {
            return self.close(conn);
        }
        let verdict = match self.keys.verify(conn, request) {
            Verified::Reply(verdict) => verdict,
            Verified::Admitted(verdict, admitted) => {
                self.admitted.insert(conn, admitted);
                verdict
            }
            Verified::Refused(verdict, why) => {
                if self.refusals.is_new(now, &why) {
                    let text = format!("refused a connection: {why}");
                    self.effects.push_back(Effect::Log { level: Level::Warn, text });
                }
                verdict
            }
            Verified::Later => return self.renew_tickets(now),
        };
        self.authenticated(now, conn, verdict);
    }

    fn authenticated(&mut self, now: Duration, conn: ConnId, verdict: AuthVerdict) {
        let address = (conn.0 % ADDRESSES) as usize;
        if let Some(transport) = self.transports.get_mut(address) {
            transport.messenger.auth_reply(now, ConnKey(conn.0), verdict);
            self.take_actions(address);
        }
    }

    fn on_message(&mut self, now: Duration, address: usize, conn: ConnKey, frame: MessageFrame) {
        let Transport { endpoint: via, messenger } = &mut self.transports[address];
        let via = *via;
        let Some(features) = messenger.features(conn) else { return };
        let kind = frame.kind;
        match Message::decode(frame, features) {
            Ok(Message { body: Body::MAuthReply(reply), .. }) if self.keys.issued_by(ConnId(conn.0)) => {
                if let Err(text) = self.keys.on_reply(now, &reply) {
                    self.effects.push_back(Effect::Log { level: Level::Warn, text });
                }
                if reply.result != 0 && self.keys.on_refusal() {
                    self.use_credentials(now, &self.keys.credentials());
                    self.transports[address].messenger.close(conn);
                    self.take_actions(address);
                    return self.reset(ConnId(conn.0));
                }
                self.renew_tickets(now);
                self.use_credentials(now, &self.keys.credentials());
                for (conn, request) in self.keys.take_waiting() {
                    self.verify(now, conn, request);
                }
            }
            Ok(msg) => {
                if !flow::is_command(&msg) {
                    self.note_op(ConnId(conn.0));
                }
                self.inbox.push_back(Input::Message { conn: ConnId(conn.0), via, msg });
            }
            Err(source) => self.undecodable(address, conn, kind, source),
        }
    }

    /// A peer has sent a message that does not decode: closes its session.
    fn undecodable(&mut self, address: usize, conn: ConnKey, kind: u16, source: DecodeError) {
        let Transport { endpoint: via, messenger } = &mut self.transports[address];
        let peer = messenger.link_of(conn).map(|(_, peer)| peer);
        messenger.close(conn);
        self.effects.push_back(Effect::Dropped { via: *via, peer, why: Dropped::Message { kind, source } });
        self.take_actions(address);
        self.reset(ConnId(conn.0));
    }

    /// Ends a session as if it had failed, and tells the node. For simulations.
    pub fn lose_session(&mut self, conn: ConnId) {
        self.close(conn);
        self.reset(conn);
    }

    fn reset(&mut self, conn: ConnId) {
        self.forget(conn);
        self.inbox.push_back(Input::Reset { conn });
    }

    fn forget(&mut self, conn: ConnId) {
        self.awaiting_commit.drop_conn(conn);
        self.admitted.remove(&conn);
        self.keys.forget(conn);
    }

    // ---- Outputs

    /// The next thing for the driver to do.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn perform(&mut self, now: Duration, output: Output, known: &KnownCrcs) {
        let effect = match output {
            Output::Send { to, msg, after } => return self.send(now, to, msg, after),
            Output::Close { conn } => return self.close(conn),
            Output::ClosePeer { via, addrs } => return self.close_peer(via, &addrs),
            Output::Identity { name, global_id } => return self.set_identity(name, global_id),
            Output::AuthReply { conn, reply } => return self.auth_reply(now, conn, reply),
            Output::MonitorKey(key) => return self.use_credentials(now, &Credentials::Monitor(key.into())),
            Output::Submit { token, txn } => Effect::Submit { token, txn, known: known.clone() },
            Output::Compress(pools) => Effect::Compress(pools),
            Output::Memory(limits) => Effect::Memory(limits),
            Output::Compact => Effect::Compact,
            Output::Read { token, coll, oid, off, len } => Effect::Read { token, coll, oid, off, len },
            Output::ScrubRead { token, read } => Effect::ScrubRead { token, read },
            Output::Prefetch { token, accesses } => {
                Effect::Prefetch { id: PrefetchId(Requester::Node(token)), accesses }
            }
            Output::AdminReply { id, body } => Effect::AdminReply { id, body },
            Output::Log { level, text } => Effect::Log { level, text },
            Output::Exit { code } => {
                self.is_exiting = true;
                Effect::Exit { code }
            }
        };
        self.effects.push_back(effect);
    }

    fn send(&mut self, now: Duration, to: Dest, msg: Message, after: Option<Token>) {
        let conn = match to {
            Dest::Conn(conn) => conn,
            Dest::Peer { via, name, addrs } => {
                let Some(address) = self.address_of(via) else {
                    let text = format!("cannot send to {name} at {addrs}: this node has no {via:?} address");
                    return self.effects.push_back(Effect::Log { level: Level::Error, text });
                };
                let conn = self.transports[address].messenger.peer(now, name, &addrs);
                self.take_actions(address);
                ConnId(conn.0)
            }
        };
        if let Some(msg) = self.awaiting_commit.push(conn, after, msg) {
            self.send_now(now, conn, msg);
        }
    }

    fn send_now(&mut self, now: Duration, conn: ConnId, msg: Message) {
        let address = (conn.0 % ADDRESSES) as usize;
        let Some(features) = self.transports.get(address).and_then(|t| t.messenger.features(ConnKey(conn.0))) else {
            return;
        };
        if self.lending.serves(conn) {
            if self.reports_sends {
                self.report_send(address, conn, msg.clone(), msg.encode(features));
            }
            return self.lending.send(conn, msg);
        }
        let frame = msg.encode(features);
        if self.reports_sends {
            self.report_send(address, conn, msg, frame.clone());
        }
        self.transports[address].messenger.send(now, ConnKey(conn.0), frame);
        self.take_actions(address);
    }

    fn report_send(&mut self, address: usize, conn: ConnId, msg: Message, frame: MessageFrame) {
        let Transport { endpoint, messenger } = &self.transports[address];
        let peer = messenger.link_of(ConnKey(conn.0)).map(|(_, peer)| peer);
        self.effects.push_back(Effect::Sent { via: *endpoint, peer, msg: Box::new(msg), frame: Box::new(frame) });
    }

    fn address_of(&self, via: Endpoint) -> Option<usize> {
        self.transports.iter().position(|d| d.endpoint == via)
    }

    fn close(&mut self, conn: ConnId) {
        self.forget(conn);
        self.prefetching.drop_conn(conn);
        self.parked.drop_conn(conn);
        let address = (conn.0 % ADDRESSES) as usize;
        if let Some(d) = self.transports.get_mut(address) {
            d.messenger.close(ConnKey(conn.0));
            self.take_actions(address);
        }
    }

    fn close_peer(&mut self, via: Endpoint, addrs: &EntityAddrVec) {
        let Some(address) = self.address_of(via) else { return };
        if let Some(conn) = self.transports[address].messenger.find_peer(addrs) {
            self.close(ConnId(conn.0));
        }
    }

    fn set_identity(&mut self, name: EntityName, global_id: u64) {
        for transport in self.transports.iter_mut().filter(|d| d.endpoint != Endpoint::Mgr) {
            transport.messenger.set_identity(name, global_id);
        }
    }

    fn auth_reply(&mut self, now: Duration, conn: ConnId, reply: AuthReply) {
        let verdict = match reply {
            AuthReply::Done { .. } if self.is_exiting => {
                self.close(conn);
                return self.reset(conn);
            }
            AuthReply::Done { name, entity, caps, global_id, payload, session } => {
                self.admitted.insert(conn, Admitted { name, caps });
                AuthVerdict::Done { entity, global_id, payload, session }
            }
            AuthReply::More { global_id, payload } => AuthVerdict::More { global_id, payload },
            AuthReply::Bad { errno } => AuthVerdict::Bad { result: -errno.abs() },
        };
        self.authenticated(now, conn, verdict);
    }
}

/// The checksums of a write's data. One that has to wait in the node is summed again by the store.
fn known_crcs(input: &Input) -> KnownCrcs {
    match input {
        Input::Message { msg: Message { body: Body::MOSDOp(m), .. }, .. } => m.known_crcs.clone(),
        Input::Message { msg: Message { body: Body::MOSDRepOp(m), .. }, .. } => m.data.known_crcs(),
        _ => KnownCrcs::NONE,
    }
}

impl<N: Node> Sockets for Shell<N> {
    fn advance(&mut self, now: Duration, link: LinkId) -> Step {
        let (address, key) = split(link);
        let messenger = &mut self.transports[address].messenger;
        let Some(unsent) = messenger.transmit(key).map(|tx| tx.len()) else { return Step::Gone };
        if messenger.serves_client(key) {
            let (frame, room) = (messenger.partial_frame(key), self.prefetching.room(self.node.client_room()));
            if !self.flow.may_read(now, link, frame as u64, unsent as u64, room) {
                return Step::Wait;
            }
        } else if injected_bugs::has(Bug::EverybodyWaits) && !self.flow.has_read_enough(now, link, unsent as u64) {
            return Step::Wait;
        }
        let progress = messenger.step(now, key);
        if progress {
            self.flow.took_message(link);
        }
        self.take_actions(address);
        if progress { Step::Progress } else { Step::Read }
    }

    fn recv_buf(&mut self, link: LinkId) -> Option<&mut BytesMut> {
        let (address, key) = split(link);
        self.transports[address].messenger.recv_buf(key)
    }

    fn transmit(&mut self, link: LinkId) -> Option<&mut TxQueue> {
        let (address, key) = split(link);
        self.transports[address].messenger.transmit(key)
    }

    fn wrote(&mut self, now: Duration, link: LinkId) {
        let (address, key) = split(link);
        let messenger = &mut self.transports[address].messenger;
        if injected_bugs::has(Bug::EverybodyWaits) || messenger.serves_client(key) {
            let unsent = messenger.transmit(key).map_or(0, |tx| tx.len());
            self.flow.wrote(now, link, unsent as u64);
        }
    }

    fn link_lost(&mut self, now: Duration, link: LinkId, error: LinkError) {
        let (address, key) = split(link);
        self.flow.forget(link);
        self.transports[address].messenger.link_lost(now, key, error);
        self.take_actions(address);
    }
}
