//! msgr2 on one socket: banner, hello, authentication, then frames.
//!
//! Bytes go in with [`Connection::handle_bytes`] or directly into [`Connection::recv_buf`], events come out of
//! [`Connection::poll_event`], and bytes out of [`Connection::transmit`]. Sessions are handled by [`crate::Messenger`].
//!
//! ```text
//! Banner → Hello → Auth ⇄ (AuthDecision) → Signature → Session → Open
//! ```
//! The accepting side sends its banner only after it has read that of the peer, which may be a client of messenger v1.
//! Ceph's clients of either protocol send theirs first.
//!
//! Invariants:
//! - A frame is accepted only in the phase that it belongs to. Anything else is an error, after which the connection
//!   returns nothing more.
//! - While the server decides on an authentication, the peer may send nothing.

use auth::secure::Sealer;
use auth::{MODE_SECURE, Session};
use bytes::{BufMut, Bytes, BytesMut};
use types::{EntityAddr, MessageFrame, UTime};

use crate::control::{AuthBadMethod, AuthDone, AuthRequest, Control, Hello};
use crate::error::ProtocolError;
use crate::frame::{Codec, Frame, FrameReader, Limits, Tag, put_frame, put_sealed_frame};
use crate::login::Login;
use crate::message::{Received, message_header, open_message};
use crate::tx::TxQueue;

const BANNER: &[u8] = b"ceph v2\n";
const BANNER_V1: &[u8] = b"ceph v0";
const BANNER_PAYLOAD: u16 = 16;
/// `CEPH_MSGR2_FEATURE_REVISION_1`, which is offered but not required.
const MSGR2_REVISION_1: u64 = 1;
/// More than any authentication needs. It limits what has to be kept for the signatures.
const HANDSHAKE_MAX: usize = 1 << 20;

/// Whether this side dialled or accepted the socket.
#[derive(Debug)]
pub enum Side {
    /// Dialled. `peer_type` is the expected type of the peer.
    Client { peer_type: u8, login: Box<Login> },
    /// Accepted.
    Server,
}

/// What the owner of the connection has to handle.
#[derive(Debug)]
pub enum ConnEvent {
    /// The peer's type, and our address as the peer sees it.
    Hello(Hello),
    /// On the server. Answer with [`Connection::auth_done`], `auth_more` or `auth_bad`.
    AuthRequest {
        method: u32,
        preferred_modes: Vec<u32>,
        payload: Bytes,
        more: bool,
    },
    /// `global_id` is the id that the server has for the client. The client continues with `ClientIdent` or
    /// `Reconnect`.
    Authenticated {
        global_id: u64,
    },
    /// A frame of the session handshake.
    Session(Control),
    Message(Received),
    Ack(u64),
    KeepaliveAck(UTime),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Banner,
    Hello,
    /// The server waits for a request, the client for the reply.
    Auth,
    /// The daemon decides. Only on the server.
    AuthDecision,
    Signature,
    Session,
    Open,
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Self::Banner => "expecting the banner",
            Self::Hello => "expecting the hello",
            Self::Auth => "authenticating",
            Self::AuthDecision => "deciding on an authentication",
            Self::Signature => "expecting the signature",
            Self::Session => "setting up the session",
            Self::Open => "open",
        }
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Connection {
    side: Side,
    phase: Phase,
    our_type: u8,
    /// The peer's address as seen from here, which our hello contains.
    peer_addr: EntityAddr,
    rx: FrameReader,
    /// The limits after the handshake.
    limits: Limits,
    tx: TxQueue,
    codec: Codec,
    /// In secure mode, after authentication.
    sealer: Option<Sealer>,
    auth_rounds: u32,
    /// What both sides share after authentication with keys. Without keys, signatures are zeros.
    session: Option<Session>,
    global_id: u64,
    /// The bytes sent before the signature, which the peer signs.
    sent: Vec<u8>,
}

impl Connection {
    /// A connection whose socket is connected. On the client, queues the banner.
    pub fn new(side: Side, our_type: u8, peer_addr: EntityAddr, limits: Limits) -> Self {
        let mut connection = Self {
            side,
            phase: Phase::Banner,
            our_type,
            peer_addr,
            rx: FrameReader::new(limits.handshake()),
            limits,
            tx: TxQueue::default(),
            codec: Codec::default(),
            sealer: None,
            auth_rounds: 0,
            session: None,
            global_id: 0,
            sent: Vec::new(),
        };
        if connection.is_client() {
            connection.send_banner();
        }
        connection
    }

    fn send_banner(&mut self) {
        let mut banner = BytesMut::new();
        banner.put_slice(BANNER);
        banner.put_u16_le(BANNER_PAYLOAD);
        banner.put_u64_le(MSGR2_REVISION_1);
        banner.put_u64_le(0);
        self.tx.put(&banner);
        self.sent.extend_from_slice(&banner);
    }

    pub fn is_client(&self) -> bool {
        matches!(self.side, Side::Client { .. })
    }

    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// The id that the server has for the client, after authentication.
    pub fn global_id(&self) -> u64 {
        self.global_id
    }

    pub fn handle_bytes(&mut self, bytes: &[u8]) {
        self.rx.extend(bytes);
    }

    /// The buffer to read into. The next [`Self::poll_event`] handles it.
    pub fn recv_buf(&mut self) -> &mut BytesMut {
        self.rx.recv_buf()
    }

    /// What was received, as long as nothing of it was read. For a peer that turns out to speak messenger v1.
    pub(crate) fn unread(&self) -> &[u8] {
        self.rx.peek()
    }

    /// The length of a frame that has arrived only in part, if it is known.
    pub fn partial_frame(&self) -> usize {
        self.rx.partial_frame()
    }

    /// The bytes to write.
    pub fn transmit(&mut self) -> &mut TxQueue {
        &mut self.tx
    }

    pub fn unsent(&self) -> usize {
        self.tx.len()
    }

    /// Sends a control frame. The owner does that only for the session handshake.
    pub fn send_control(&mut self, control: &Control) {
        let payload = control.payload();
        let recording = matches!(self.phase, Phase::Banner | Phase::Hello | Phase::Auth | Phase::AuthDecision);
        let before = self.tx.len();
        self.put_frame(control.tag(), &payload, None);
        if recording {
            self.sent.extend(self.tx.copy_from(before));
        }
    }

    pub fn send_message(&mut self, message: &MessageFrame, seq: u64, ack_seq: u64) {
        let header = message_header(message, seq, ack_seq);
        self.put_frame(Tag::Message, &header, Some(message));
    }

    fn put_frame(&mut self, tag: Tag, head: &[u8], message: Option<&MessageFrame>) {
        match &mut self.sealer {
            Some(sealer) => put_sealed_frame(&mut self.tx, sealer, tag, head, message),
            None => put_frame(&mut self.tx, self.codec, tag, head, message),
        }
    }

    /// Ends the session handshake, so that messages can be sent and received.
    pub fn open(&mut self, is_lossy: bool) {
        self.rx.set_limits(if is_lossy { self.limits } else { self.limits.lossless() });
        self.phase = Phase::Open;
    }

    /// The next event in the bytes received so far.
    ///
    /// # Errors
    /// If the peer violated the protocol. The connection has to be closed.
    pub fn poll_event(&mut self) -> Result<Option<ConnEvent>, ProtocolError> {
        if self.phase == Phase::Banner && !self.read_banner()? {
            return Ok(None);
        }
        loop {
            if self.rx.recorded().len() > HANDSHAKE_MAX {
                return Err(ProtocolError::HandshakeTooLong { max: HANDSHAKE_MAX });
            }
            let Some(frame) = self.rx.next_frame()? else { return Ok(None) };
            if let Some(event) = self.handle_frame(frame)? {
                return Ok(Some(event));
            }
        }
    }

    fn read_banner(&mut self) -> Result<bool, ProtocolError> {
        let head = self.rx.peek();
        let n = head.len().min(BANNER.len());
        if head[..n] != BANNER[..n] {
            let v1 = head.starts_with(BANNER_V1);
            return Err(if v1 { ProtocolError::BannerV1 } else { ProtocolError::Banner });
        }
        let Some(length) = head.get(BANNER.len()..BANNER.len() + 2) else { return Ok(false) };
        let len = usize::from(u16::from_le_bytes([length[0], length[1]]));
        // Later revisions may extend the payload, within limits.
        if !(usize::from(BANNER_PAYLOAD)..=256).contains(&len) {
            return Err(ProtocolError::BannerLength { len });
        }
        let start = BANNER.len() + 2;
        let Some(raw) = self.rx.take_raw(start + len) else { return Ok(false) };
        if !self.is_client() {
            self.send_banner();
        }
        let word = |at: usize| u64::from_le_bytes(raw[at..at + 8].try_into().expect("8 bytes"));
        let (supported, required) = (word(start), word(start + 8));
        if required & !MSGR2_REVISION_1 != 0 {
            return Err(ProtocolError::BannerFeatures { required, ours: MSGR2_REVISION_1 });
        }
        self.codec = if supported & MSGR2_REVISION_1 != 0 { Codec::CrcRev1 } else { Codec::CrcRev0 };
        self.rx.set_codec(self.codec);
        self.phase = Phase::Hello;
        self.send_control(&Control::Hello(Hello { entity_type: self.our_type, peer_addr: self.peer_addr }));
        Ok(true)
    }

    fn unexpected(&self, tag: Tag) -> ProtocolError {
        ProtocolError::Unexpected { tag, phase: self.phase.name() }
    }

    fn handle_frame(&mut self, frame: Frame) -> Result<Option<ConnEvent>, ProtocolError> {
        if frame.tag == Tag::Message {
            return match self.phase {
                Phase::Open => Ok(Some(ConnEvent::Message(open_message(frame)?))),
                _ => Err(self.unexpected(Tag::Message)),
            };
        }
        let tag = frame.tag;
        let control = Control::open(frame)?;
        match (self.phase, control) {
            (Phase::Open, Control::Ack(seq)) => Ok(Some(ConnEvent::Ack(seq))),
            (Phase::Open, Control::Keepalive2(stamp)) => {
                self.send_control(&Control::Keepalive2Ack(stamp));
                Ok(None)
            }
            (Phase::Open, Control::Keepalive2Ack(stamp)) => Ok(Some(ConnEvent::KeepaliveAck(stamp))),
            (Phase::Hello, Control::Hello(hello)) => self.handle_hello(hello).map(Some),
            (Phase::Auth, control) => self.handle_auth(control),
            (Phase::Signature, Control::AuthSignature(signature)) => self.handle_signature(signature).map(Some),
            (Phase::Session, control) if self.is_session_frame(tag) => Ok(Some(ConnEvent::Session(control))),
            _ => Err(self.unexpected(tag)),
        }
    }

    /// Whether the peer may send this frame in the session handshake.
    fn is_session_frame(&self, tag: Tag) -> bool {
        if self.is_client() {
            matches!(
                tag,
                Tag::ServerIdent
                    | Tag::IdentMissingFeatures
                    | Tag::SessionReset
                    | Tag::SessionRetry
                    | Tag::SessionRetryGlobal
                    | Tag::SessionReconnectOk
                    | Tag::Wait
            )
        } else {
            matches!(tag, Tag::ClientIdent | Tag::SessionReconnect)
        }
    }

    fn handle_hello(&mut self, hello: Hello) -> Result<ConnEvent, ProtocolError> {
        self.phase = Phase::Auth;
        if let Side::Client { peer_type, login } = &mut self.side {
            if hello.entity_type != *peer_type {
                return Err(ProtocolError::PeerType { wanted: *peer_type, got: hello.entity_type });
            }
            let request = login.request().ok_or(ProtocolError::NoMethod)?;
            self.send_control(&Control::AuthRequest(request));
        }
        Ok(ConnEvent::Hello(hello))
    }

    fn handle_auth(&mut self, control: Control) -> Result<Option<ConnEvent>, ProtocolError> {
        let tag = control.tag();
        let Side::Client { login, .. } = &mut self.side else { return self.handle_auth_request(control) };
        match control {
            Control::AuthBadMethod(refusal) => {
                let AuthBadMethod { method, result, allowed_methods: allowed, .. } = refusal.clone();
                let request = login.on_bad_method(&refusal);
                let request = request.ok_or(ProtocolError::AuthRefused { method, result, allowed })?;
                self.send_control(&Control::AuthRequest(request));
                Ok(None)
            }
            Control::AuthReplyMore(payload) => {
                let reply = login.on_reply_more(payload).map_err(ProtocolError::Auth)?;
                self.send_control(&Control::AuthRequestMore(reply));
                Ok(None)
            }
            Control::AuthDone(done) => {
                self.session = login.on_done(&done).map_err(ProtocolError::Auth)?;
                self.global_id = done.global_id;
                self.finish_auth(done.con_mode)?;
                Ok(None)
            }
            _ => Err(self.unexpected(tag)),
        }
    }

    fn handle_auth_request(&mut self, control: Control) -> Result<Option<ConnEvent>, ProtocolError> {
        let event = match control {
            Control::AuthRequest(AuthRequest { method, preferred_modes, payload }) => {
                ConnEvent::AuthRequest { method, preferred_modes, payload, more: false }
            }
            Control::AuthRequestMore(payload) if self.auth_rounds > 0 => {
                ConnEvent::AuthRequest { method: 0, preferred_modes: Vec::new(), payload, more: true }
            }
            other => return Err(self.unexpected(other.tag())),
        };
        self.phase = Phase::AuthDecision;
        Ok(Some(event))
    }

    /// On the server: accepts the authentication.
    ///
    /// # Errors
    /// [`ProtocolError::ConnectionMode`] if the connection is to be encrypted, and `session` has no secret for it.
    pub fn auth_done(&mut self, done: AuthDone, session: Option<Session>) -> Result<(), ProtocolError> {
        if self.phase != Phase::AuthDecision {
            return Ok(());
        }
        let mode = done.con_mode;
        self.global_id = done.global_id;
        self.session = session;
        self.send_control(&Control::AuthDone(done));
        self.finish_auth(mode)
    }

    /// On the server: requests another round.
    pub fn auth_more(&mut self, payload: Bytes) {
        if self.phase != Phase::AuthDecision {
            return;
        }
        self.auth_rounds += 1;
        self.send_control(&Control::AuthReplyMore(payload));
        self.phase = Phase::Auth;
    }

    /// On the server: refuses the method. The peer may try another.
    pub fn auth_bad(&mut self, refusal: AuthBadMethod) {
        if self.phase != Phase::AuthDecision {
            return;
        }
        self.send_control(&Control::AuthBadMethod(refusal));
        self.phase = Phase::Auth;
    }

    /// Each side signs everything that the other one has sent so far. In secure mode, the signatures are the first
    /// frames that are encrypted.
    fn finish_auth(&mut self, mode: u32) -> Result<(), ProtocolError> {
        let signature = self.sign(self.rx.recorded());
        self.rx.stop_recording();
        self.phase = Phase::Signature;
        if mode == MODE_SECURE {
            let side = if self.is_client() { auth::Side::Client } else { auth::Side::Server };
            let keys = self.session.as_ref().and_then(|session| session.secure(side));
            let (sealer, opener) = keys.ok_or(ProtocolError::ConnectionMode(mode))?;
            self.sealer = Some(sealer);
            self.rx.set_opener(opener);
        }
        self.send_control(&Control::AuthSignature(signature));
        Ok(())
    }

    fn sign(&self, handshake: &[u8]) -> [u8; 32] {
        self.session.as_ref().map_or([0; 32], |session| session.sign_handshake(&[handshake]))
    }

    /// On the client, after authentication with a monitor: the tickets that it has issued.
    pub(crate) fn take_client(&mut self) -> Option<Box<auth::Client>> {
        match &mut self.side {
            Side::Client { login, .. } => login.take_client(),
            Side::Server => None,
        }
    }

    fn handle_signature(&mut self, signature: [u8; 32]) -> Result<ConnEvent, ProtocolError> {
        let sent = std::mem::take(&mut self.sent);
        if signature != self.sign(&sent) {
            return Err(ProtocolError::Signature);
        }
        self.phase = Phase::Session;
        Ok(ConnEvent::Authenticated { global_id: self.global_id })
    }
}
