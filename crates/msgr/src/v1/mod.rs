//! Messenger v1 (`ceph v027`) on one accepted socket: for Linux before 5.11 and `ms_mode=legacy`, and for other old
//! clients. Daemons speak msgr2 with each other.
//!
//! [`Connection`] has the same inputs, outputs and events as that of msgr2, so that sessions and the layers above see no
//! difference. `AnyConnection` is either of the two.
//!
//! ```text
//! daemons:   Banner → Connect ⇄ Deciding → Session → Open
//! monitors:  Banner → Connect → Login (⇄ deciding) → Session → Open
//! ```
//!
//! # The handshake
//!
//! Both sides send their banner and address at once, the server also the client's address as it sees it. The client sends a
//! `Connect`, with an authorizer for a daemon other than a monitor, until the server answers that they are connected
//! (`ReplyTag`). An authorizer is that of msgr2, and goes through the same events: [`ConnEvent::AuthRequest`], a
//! challenge, and [`ConnEvent::AuthRequest`] again. A `Connect` that names no earlier session becomes a `ClientIdent`.
//!
//! # Monitors
//!
//! Clients connect to a monitor without an authorizer, and log in with messages. This file translates these into the same
//! events, so that a monitor sees a login as in msgr2:
//!
//! | client | server | as in msgr2 |
//! |---|---|---|
//! | `MAuth`, protocol 0: the methods that it supports, its name, its global id | | `AUTH_REQUEST` |
//! | | `MAuthReply`: the method, the global id, a challenge | `AUTH_REPLY_MORE` |
//! | `MAuth`, protocol 2: the answer to the challenge | | `AUTH_REQUEST_MORE` |
//! | | `MAuthReply`: the global id, tickets | `AUTH_DONE` |
//!
//! Without keys, the first reply is the last. Clients need their global id with the challenge, because a new one makes them
//! start over. Before a client has logged in, its other messages are ignored, as in Ceph. Later `MAuth`s, which request
//! tickets, are messages like any other.
//!
//! # Messages
//!
//! A tag, a header, three segments, and a footer with their checksums. If the client has authenticated with a ticket, each
//! message is signed ([`auth::Session::sign_message`]); messages from and to monitors are not. Signatures of clients before
//! release 13 (Linux before 4.19, without backports) do not cover the whole message (CVE-2018-1129). Unlike in Ceph, where
//! an option decides, these clients cannot use keys, and learn which features they lack.
//!
//! # Invariants
//!
//! - Only clients are accepted, whose sessions end with their sockets.
//! - Memory is not reserved on the basis of announced lengths alone, see `frame.rs`.
//! - Without having authenticated, a peer can make this side buffer no more than a control frame of msgr2, and no more
//!   than `UNREAD_MAX` bytes of answers.
//! - A message is returned only when it is complete, and its checksums and signature are correct.

use std::collections::VecDeque;
use std::net::SocketAddr;

use auth::{EntityType, METHOD_CEPHX, MODE_CRC, MessageSums, Protection, Session};
use bytes::{Buf, Bytes, BytesMut};
use denc::{Decoder, Encode, Encoder};
use types::errno::EOPNOTSUPP;
use types::{
    AddrType, DataSegment, ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON, ENTITY_TYPE_OSD, EntityAddr, EntityName, MessageFrame,
    UTime, crc32c, features,
};

use crate::connection::ConnEvent;
use crate::control::{ClientIdent, Control, FLAG_LOSSY, Hello, Reconnect, ServerIdent};
use crate::frame::Limits;
use crate::message::Received;
use crate::recv_buffer::{DataPlace, READ_MAX, ReadSize, split_frame};
use crate::tx::TxQueue;

mod any;
mod error;
mod login;
mod wire;

pub(crate) use any::AnyConnection;
pub use error::V1Error;

use login::LoginRequest;
use wire::{Connect, ConnectReply, Footer, Header, ReplyTag, tag};

const BANNER: &[u8] = b"ceph v027";
/// An address in the banner: `entity_addr_t` in its old form.
const ADDR_LEN: usize = 136;
/// The maximum length of an authorizer, which contains the client's capabilities.
const AUTHORIZER_MAX: u32 = 64 << 10;
/// The maximum number of bytes that a client leaves unread before it is connected.
const UNREAD_MAX: usize = 256 << 10;
/// What clients need for signatures.
const SIGNING: u64 = features::MSG_AUTH | features::CEPHX_V2;

/// The accepting side.
#[derive(Debug, Clone, Copy)]
pub struct Server {
    pub name: EntityName,
    /// The address that clients dial.
    pub addr: EntityAddr,
    pub features: u64,
    pub protection: Protection,
    pub limits: Limits,
}

impl Server {
    fn is_monitor(&self) -> bool {
        self.name.kind == ENTITY_TYPE_MON
    }

    /// `CEPH_MONC_PROTOCOL`, `CEPH_OSDC_PROTOCOL`. Managers have none.
    fn protocol_version(&self) -> u32 {
        match self.name.kind {
            ENTITY_TYPE_MON => 15,
            ENTITY_TYPE_OSD => 24,
            _ => 0,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Banner,
    /// The client has to send a [`Connect`].
    Connect,
    /// The daemon decides on an authorizer.
    Deciding,
    /// At a monitor: the client has to send an `MAuth`, or the monitor decides on one.
    Login {
        deciding: bool,
    },
    /// The messenger decides on the session.
    Session,
    Open,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Connection {
    server: Server,
    phase: Phase,
    /// The socket's address, then that of the client.
    peer: EntityAddr,
    buf: BytesMut,
    read_size: ReadSize,
    /// Of a message that has arrived only in part.
    header: Option<Header>,
    /// The client has yet to send the number of the last message that it has received.
    seq_due: bool,
    tx: TxQueue,
    events: VecDeque<ConnEvent>,
    /// The client's last request.
    connect: Connect,
    /// The client was sent a challenge.
    challenged: bool,
    /// At a monitor: the method of the login.
    method: u32,
    global_id: u64,
    /// The answer to the authorizer, which is sent with that to the [`Connect`].
    proof: Bytes,
    /// For signatures.
    session: Option<Session>,
    out_seq: u64,
}

impl Connection {
    /// A connection that was accepted from `peer`. Queues the banner.
    pub fn accept(server: Server, peer: SocketAddr) -> Self {
        let peer = EntityAddr { kind: AddrType::Legacy, nonce: 0, sock: Some(peer) };
        let mut tx = TxQueue::default();
        tx.put(BANNER);
        // Without features, addresses have their old form.
        let mut e = Encoder::new(0);
        server.addr.encode(&mut e);
        peer.encode(&mut e);
        tx.put(e.as_slice());
        Self {
            server,
            phase: Phase::Banner,
            peer,
            buf: BytesMut::new(),
            read_size: ReadSize::default(),
            header: None,
            seq_due: false,
            tx,
            events: VecDeque::new(),
            connect: Connect::default(),
            challenged: false,
            method: 0,
            global_id: 0,
            proof: Bytes::new(),
            session: None,
            out_seq: 0,
        }
    }

    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// The id that the client has from the monitors, after authentication.
    pub fn global_id(&self) -> u64 {
        self.global_id
    }

    pub fn handle_bytes(&mut self, bytes: &[u8]) {
        self.buf.extend_from_slice(bytes);
    }

    /// The buffer to read into. The next [`Self::poll_event`] handles it.
    pub fn recv_buf(&mut self) -> &mut BytesMut {
        let missing = self.partial_frame().saturating_sub(self.buf.len());
        // An unauthenticated peer must not make us allocate much just by announcing a length.
        let most = if matches!(self.phase, Phase::Open) { usize::MAX } else { READ_MAX };
        let data = self.header.map(|h| DataPlace {
            at: h.front_len as usize + h.middle_len as usize,
            len: h.data_len,
            in_page: h.data_off,
        });
        self.read_size.make_room(&mut self.buf, missing.min(most), data);
        &mut self.buf
    }

    /// The length of a message that has arrived only in part, if it is known.
    pub fn partial_frame(&self) -> usize {
        self.header.map_or(0, |h| self.body_len(&h))
    }

    /// The bytes to write.
    pub fn transmit(&mut self) -> &mut TxQueue {
        &mut self.tx
    }

    pub fn unsent(&self) -> usize {
        self.tx.len()
    }

    /// Ends the handshake, so that messages can be sent and received.
    pub fn open(&mut self) {
        self.phase = Phase::Open;
    }

    /// The next event in the bytes received so far.
    ///
    /// # Errors
    /// If the peer violated the protocol. The connection has to be closed.
    pub fn poll_event(&mut self) -> Result<Option<ConnEvent>, V1Error> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            if self.phase != Phase::Open && self.tx.len() > UNREAD_MAX {
                return Err(V1Error::Unread { max: UNREAD_MAX });
            }
            let progress = match self.phase {
                Phase::Banner => self.read_banner()?,
                Phase::Connect => self.read_connect()?,
                Phase::Deciding if !self.buf.is_empty() => return Err(V1Error::Impatient),
                Phase::Deciding | Phase::Session => false,
                Phase::Login { .. } | Phase::Open => self.read_tagged()?,
            };
            if !progress {
                return Ok(None);
            }
        }
    }

    // ---- The handshake. Each reader returns whether there was enough to read.

    fn read_banner(&mut self) -> Result<bool, V1Error> {
        let n = self.buf.len().min(BANNER.len());
        if self.buf[..n] != BANNER[..n] {
            return Err(V1Error::Banner);
        }
        if self.buf.len() < BANNER.len() + ADDR_LEN {
            return Ok(false);
        }
        self.buf.advance(BANNER.len());
        let addr = self.buf.split_to(ADDR_LEN).freeze();
        let claimed: EntityAddr = denc::from_bytes(addr).map_err(V1Error::Address)?;
        // A client that does not know its IP address yet is told it with our banner.
        let sock = match (claimed.sock, self.peer.sock) {
            (Some(sock), Some(seen)) if sock.ip().is_unspecified() => Some(SocketAddr::new(seen.ip(), sock.port())),
            (None, Some(seen)) => Some(SocketAddr::new(seen.ip(), 0)),
            (claimed, _) => claimed,
        };
        self.peer = EntityAddr { kind: AddrType::Legacy, nonce: claimed.nonce, sock };
        self.phase = Phase::Connect;
        Ok(true)
    }

    fn read_connect(&mut self) -> Result<bool, V1Error> {
        if self.buf.len() < Connect::LEN {
            return Ok(false);
        }
        let raw = Bytes::copy_from_slice(&self.buf[..Connect::LEN]);
        let connect = Connect::decode(&mut Decoder::new(raw)).expect("the length is right");
        let len = connect.authorizer_len;
        if len > AUTHORIZER_MAX {
            return Err(V1Error::AuthorizerTooLong { len, max: AUTHORIZER_MAX });
        }
        if self.buf.len() < Connect::LEN + len as usize {
            return Ok(false);
        }
        self.buf.advance(Connect::LEN);
        let authorizer = self.buf.split_to(len as usize).freeze();
        self.on_connect(connect, authorizer)?;
        Ok(true)
    }

    fn on_connect(&mut self, connect: Connect, authorizer: Bytes) -> Result<(), V1Error> {
        if connect.host_type != u32::from(ENTITY_TYPE_CLIENT) {
            return Err(V1Error::NotAClient(connect.host_type));
        }
        self.connect = connect;
        if connect.protocol_version != self.server.protocol_version() {
            self.answer(ReplyTag::BadProtocolVersion);
            return Ok(());
        }
        if self.features_required() & !connect.features != 0 {
            self.answer(ReplyTag::Features);
            return Ok(());
        }
        let hello = Hello { entity_type: ENTITY_TYPE_CLIENT, peer_addr: EntityAddr::default() };
        self.events.push_back(ConnEvent::Hello(hello));
        if self.server.is_monitor() {
            self.accept_connect(0);
            self.phase = Phase::Login { deciding: false };
            return Ok(());
        }
        self.phase = Phase::Deciding;
        self.request_auth(connect.authorizer_protocol, authorizer, self.challenged);
        Ok(())
    }

    fn request_auth(&mut self, method: u32, payload: Bytes, more: bool) {
        self.events.push_back(ConnEvent::AuthRequest { method, preferred_modes: vec![MODE_CRC], payload, more });
    }

    fn features_required(&self) -> u64 {
        let signing = if self.connect.authorizer_protocol == METHOD_CEPHX { SIGNING } else { 0 };
        // Older clients name an object's hash instead of its PG, and would wait for ever.
        if self.server.is_monitor() { signing } else { signing | features::RESEND_ON_SPLIT }
    }

    /// The features that both sides support.
    fn features(&self) -> u64 {
        self.connect.features & self.server.features
    }

    /// Answers a [`Connect`] that does not lead to a connection yet. The client sends another, or gives up.
    fn answer(&mut self, tag: ReplyTag) {
        self.answer_with(tag, 0, 0, &[]);
    }

    fn answer_with(&mut self, tag: ReplyTag, global_seq: u32, connect_seq: u32, payload: &[u8]) {
        let features = self.features() | self.features_required();
        let protocol_version = self.server.protocol_version();
        let reply = ConnectReply { tag, features, global_seq, connect_seq, protocol_version, flags: 0 };
        self.tx.put(&reply.encode(payload));
        self.phase = Phase::Connect;
    }

    /// Answers that the client is connected.
    fn accept_connect(&mut self, global_seq: u64) {
        self.seq_due = self.connect.features & features::RECONNECT_SEQ != 0;
        let reply = ConnectReply {
            tag: if self.seq_due { ReplyTag::Seq } else { ReplyTag::Ready },
            features: self.server.features,
            global_seq: global_seq as u32, // Ceph's counters have 32 bits here
            connect_seq: self.connect.connect_seq.wrapping_add(1),
            protocol_version: self.server.protocol_version(),
            flags: FLAG_LOSSY as u8,
        };
        self.tx.put(&reply.encode(&std::mem::take(&mut self.proof)));
        if self.seq_due {
            // The last message that we have received: none, since no session outlives its socket.
            self.tx.put(&0u64.to_le_bytes());
        }
    }

    // ---- Authentication: the owner's decisions

    /// Accepts who the client is. `session` is what both sides share from now on.
    pub fn auth_done(&mut self, global_id: u64, payload: &Bytes, session: Option<Session>) {
        match self.phase {
            Phase::Deciding => {
                self.proof = payload.clone();
                self.session = session.filter(|_| self.features() & SIGNING == SIGNING);
            }
            Phase::Login { deciding: true } => self.send_message(&login::reply(self.method, 0, global_id, payload)),
            _ => return,
        }
        self.challenged = false;
        self.global_id = global_id;
        self.phase = Phase::Session;
        self.events.push_back(ConnEvent::Session(self.ident()));
    }

    /// Sends a challenge.
    pub fn auth_more(&mut self, global_id: u64, payload: &Bytes) {
        match self.phase {
            Phase::Deciding => self.answer_with(ReplyTag::ChallengeAuthorizer, 0, 0, payload),
            Phase::Login { deciding: true } => {
                self.send_message(&login::reply(self.method, 0, global_id, payload));
                self.phase = Phase::Login { deciding: false };
            }
            _ => return,
        }
        self.challenged = true;
    }

    /// Refuses who the client says that it is. It may try again. `result` is a negative errno.
    pub fn auth_bad(&mut self, result: i32) {
        match self.phase {
            Phase::Deciding => self.answer(ReplyTag::BadAuthorizer),
            Phase::Login { deciding: true } => {
                self.send_message(&login::reply(self.method, result, 0, &[]));
                self.phase = Phase::Login { deciding: false };
            }
            _ => return,
        }
        self.challenged = false;
    }

    // ---- The session

    /// What an msgr2 client would send now.
    fn ident(&self) -> Control {
        let (addrs, global_seq) = (self.peer.into(), self.connect.global_seq.into());
        // A monitor has accepted the connection before the login.
        if self.connect.connect_seq > 0 && !self.server.is_monitor() {
            return Control::Reconnect(Reconnect {
                addrs,
                client_cookie: 0,
                server_cookie: 0,
                global_seq,
                connect_seq: self.connect.connect_seq.into(),
                msg_seq: 0,
            });
        }
        Control::ClientIdent(ClientIdent {
            addrs,
            target: self.server.addr,
            // Clients have no number but their global id.
            gid: -1,
            global_seq,
            features_supported: self.connect.features,
            features_required: 0,
            flags: FLAG_LOSSY,
            cookie: 0,
        })
    }

    /// Sends what corresponds to a control frame of msgr2.
    pub fn send_control(&mut self, control: &Control) {
        match control {
            Control::ServerIdent(ServerIdent { global_seq, .. }) if !self.server.is_monitor() => {
                self.accept_connect(*global_seq);
            }
            Control::IdentMissingFeatures(_) => self.answer(ReplyTag::Features),
            Control::SessionReset(_) => self.answer(ReplyTag::ResetSession),
            Control::SessionRetry(seq) => self.answer_with(ReplyTag::RetrySession, 0, *seq as u32 + 1, &[]),
            Control::SessionRetryGlobal(seq) => self.answer_with(ReplyTag::RetryGlobal, *seq as u32, 0, &[]),
            Control::Wait => self.answer(ReplyTag::Wait),
            Control::Ack(seq) => self.put_tagged(tag::ACK, seq),
            Control::Keepalive2(_) if self.features() & features::MSGR_KEEPALIVE2 == 0 => {
                self.tx.put(&[tag::KEEPALIVE]);
            }
            Control::Keepalive2(stamp) => self.put_tagged(tag::KEEPALIVE2, stamp),
            Control::Keepalive2Ack(stamp) => self.put_tagged(tag::KEEPALIVE2_ACK, stamp),
            _ => {}
        }
    }

    fn put_tagged(&mut self, tag: u8, value: &impl Encode) {
        let mut e = Encoder::with_capacity(0, 9);
        e.u8(tag);
        e.put(value);
        self.tx.put(e.as_slice());
    }

    // ---- Messages

    /// Whether footers have space for a signature.
    fn signs(&self) -> bool {
        self.features() & features::MSG_AUTH != 0
    }

    /// Sends a message with the next number: those of logins count as well.
    pub fn send_message(&mut self, m: &MessageFrame) {
        self.out_seq += 1;
        let mut header = Header::of(m, self.out_seq);
        let raw = header.encode(self.server.name);
        let mut footer = Footer {
            front_crc: crc32c(0, &m.front),
            middle_crc: crc32c(0, &m.middle),
            data_crc: m.data.crc32c(0),
            signature: 0,
            flags: Footer::COMPLETE,
        };
        if let Some(session) = &self.session {
            footer.signature = session.sign_message(&sums(&header, &footer));
            footer.flags |= Footer::SIGNED;
        }
        self.tx.put(&[tag::MESSAGE]);
        self.tx.put(&raw);
        for segment in [&m.front, &m.middle].into_iter().chain(m.data.parts()) {
            self.tx.put_bytes(segment);
        }
        let signs = self.signs();
        footer.put(&mut self.tx, signs);
    }

    /// Reads what follows a tag.
    fn read_tagged(&mut self) -> Result<bool, V1Error> {
        if self.header.is_some() {
            return self.read_message();
        }
        if self.seq_due {
            if self.buf.len() < 8 {
                return Ok(false);
            }
            self.buf.advance(8);
            self.seq_due = false;
        }
        let Some(&tag) = self.buf.first() else { return Ok(false) };
        match tag {
            tag::MESSAGE => return self.read_message(),
            // Nothing follows. After `CLOSE`, the peer closes its socket.
            tag::KEEPALIVE | tag::CLOSE => {
                self.buf.advance(1);
                return Ok(true);
            }
            tag::ACK | tag::KEEPALIVE2 | tag::KEEPALIVE2_ACK => {}
            _ => return Err(V1Error::UnknownTag(tag)),
        }
        if self.buf.len() < 9 {
            return Ok(false);
        }
        self.buf.advance(1);
        if tag == tag::ACK {
            let seq = self.buf.get_u64_le();
            self.events.push_back(ConnEvent::Ack(seq));
            return Ok(true);
        }
        let stamp = UTime { sec: self.buf.get_u32_le(), nsec: self.buf.get_u32_le() };
        if tag == tag::KEEPALIVE2 {
            self.send_control(&Control::Keepalive2Ack(stamp));
        } else {
            self.events.push_back(ConnEvent::KeepaliveAck(stamp));
        }
        Ok(true)
    }

    /// The length of what follows a header.
    fn body_len(&self, h: &Header) -> usize {
        let segments: usize = [h.front_len, h.middle_len, h.data_len].iter().map(|len| *len as usize).sum();
        segments + Footer::len(self.signs())
    }

    fn read_header(&mut self) -> Result<Option<Header>, V1Error> {
        if self.header.is_none() {
            let Some(raw) = self.buf.get(1..1 + Header::LEN) else { return Ok(None) };
            let header = Header::parse(raw.try_into().expect("the length is right")).ok_or(V1Error::HeaderCrc)?;
            let limits = self.server.limits;
            let [front, middle, data] = match self.phase {
                Phase::Open => [limits.front, limits.middle, limits.data],
                _ => [limits.control, 0, 0],
            };
            let parts = [("front", header.front_len, front), ("middle", header.middle_len, middle)];
            for (part, len, max) in parts.into_iter().chain([("data", header.data_len, data)]) {
                if len > max {
                    return Err(V1Error::TooLong { kind: header.kind, part, len, max });
                }
            }
            self.buf.advance(1 + Header::LEN);
            self.header = Some(header);
        }
        Ok(self.header)
    }

    fn read_message(&mut self) -> Result<bool, V1Error> {
        let Some(h) = self.read_header()? else { return Ok(false) };
        let len = self.body_len(&h);
        if self.buf.len() < len {
            return Ok(false);
        }
        self.header = None;
        let mut body = split_frame(&mut self.buf, len).freeze();
        let mut segment = |len: u32| body.split_to(len as usize);
        let (front, middle, data) = (segment(h.front_len), segment(h.middle_len), segment(h.data_len));
        let footer = Footer::parse(&body);
        if footer.flags & Footer::COMPLETE == 0 {
            // The client has withdrawn the message while it was sending it.
            return Ok(true);
        }
        self.check(&h, &footer, [&front, &middle, &data])?;
        if self.phase != Phase::Open {
            return self.on_early_message(h.kind, front).map(|()| true);
        }
        // Here the seed is 0, but everywhere else all ones.
        let is_known = footer.flags & Footer::NO_DATA_CRC == 0 && data.len() >= DataSegment::SHARED_MIN;
        let data_crc = is_known.then(|| footer.data_crc ^ types::crc32c_zeros(u32::MAX, h.data_len.into()));
        let message = MessageFrame {
            kind: h.kind,
            tid: h.tid,
            priority: h.priority,
            version: h.version,
            compat_version: h.compat_version,
            data_off: h.data_off,
            front,
            middle,
            data: DataSegment::received(data, data_crc),
        };
        // Clients acknowledge nothing in lossy sessions.
        self.events.push_back(ConnEvent::Message(Received { seq: h.seq, ack_seq: 0, message }));
        Ok(true)
    }

    fn check(&self, h: &Header, footer: &Footer, [front, middle, data]: [&Bytes; 3]) -> Result<(), V1Error> {
        let has_data_crc = footer.flags & Footer::NO_DATA_CRC == 0;
        let parts = [
            ("front", front, footer.front_crc, true),
            ("middle", middle, footer.middle_crc, true),
            ("data", data, footer.data_crc, has_data_crc),
        ];
        for (part, segment, crc, has_crc) in parts {
            if has_crc && crc32c(0, segment) != crc {
                return Err(V1Error::Crc { kind: h.kind, part });
            }
        }
        match &self.session {
            Some(session) if session.sign_message(&sums(h, footer)) != footer.signature => {
                Err(V1Error::Signature { kind: h.kind })
            }
            _ => Ok(()),
        }
    }

    /// A message to a monitor from a client that has not logged in.
    fn on_early_message(&mut self, kind: u16, front: Bytes) -> Result<(), V1Error> {
        if kind != login::REQUEST {
            return Ok(());
        }
        if self.phase != (Phase::Login { deciding: false }) {
            return Err(V1Error::Impatient);
        }
        match LoginRequest::decode(front).map_err(V1Error::Login)? {
            LoginRequest::Continue { .. } if !self.challenged => return Err(V1Error::LoginOrder),
            LoginRequest::Continue { payload } => self.request_auth(self.method, payload, true),
            LoginRequest::Begin { methods, payload } => {
                let allowed = self.server.protection.methods(EntityType::Mon, EntityType::Client);
                let can_sign = self.features() & SIGNING == SIGNING;
                let usable = |method: &u32| methods.contains(method) && (can_sign || *method != METHOD_CEPHX);
                let Some(method) = allowed.iter().find(usable) else {
                    self.send_message(&login::reply(0, -EOPNOTSUPP, 0, &[]));
                    return Ok(());
                };
                self.method = method;
                self.request_auth(method, payload, false);
            }
        }
        self.phase = Phase::Login { deciding: true };
        Ok(())
    }
}

fn sums(h: &Header, footer: &Footer) -> MessageSums {
    MessageSums {
        header_crc: h.crc,
        front_crc: footer.front_crc,
        front_len: h.front_len,
        middle_crc: footer.middle_crc,
        middle_len: h.middle_len,
        data_crc: footer.data_crc,
        data_len: h.data_len,
        seq: h.seq,
    }
}
