//! What arrives on a link: messages, acknowledgements, and the steps that lead to a session.

use std::net::SocketAddr;
use std::time::Duration;

use auth::{EntityType, MODE_SECURE};
use types::errno::EOPNOTSUPP;
use types::{AddrType, EntityAddr};

use super::{ConnKey, Event, LinkKey, Messenger, PeerInfo, Timer};
use crate::connection::ConnEvent;
use crate::control::{Control, Hello};
use crate::error::{LinkError, ProtocolError};
use crate::message::Received;
use crate::session::SessionState;
use crate::v1::AnyConnection;

/// After this many messages or bytes, an acknowledgement is sent at once instead of with the next message.
const ACK_COUNT: u32 = 64;
const ACK_BYTES: usize = 256 * 1024;

impl Messenger {
    pub(super) fn on_event(&mut self, now: Duration, link: LinkKey, event: ConnEvent) {
        let Some(l) = self.links.get_mut(&link) else { return };
        let key = l.key;
        match event {
            ConnEvent::Message(received) => self.on_message(now, key, received),
            ConnEvent::Ack(seq) => {
                if let Some(session) = self.sessions.get_mut(&key) {
                    session.acknowledged(seq);
                }
            }
            ConnEvent::KeepaliveAck(stamp) => self.events.push_back(Event::KeepaliveAck { conn: key, stamp }),
            ConnEvent::Hello(hello) => self.on_hello(link, &hello),
            ConnEvent::AuthRequest { method, preferred_modes, payload, more } => {
                if !more && !self.allow(link, method, &preferred_modes) {
                    return;
                }
                let Some(l) = self.links.get_mut(&link) else { return };
                l.auth_sent = true;
                let (peer_type, method, secure, from) = (l.peer_type, l.method, l.mode == MODE_SECURE, l.peer);
                self.events.push_back(Event::Auth { conn: key, peer_type, method, payload, more, secure, from });
            }
            ConnEvent::Authenticated { global_id } => self.on_authenticated(link, key, global_id),
            ConnEvent::Session(control) => self.on_session_frame(now, link, key, control),
        }
    }

    /// Chooses the mode of a connection, or refuses the method: a peer that requires encryption must not get an
    /// unencrypted session (Ceph: `pick_con_mode`, `_auth_bad_method`).
    fn allow(&mut self, link: LinkKey, method: u32, preferred_modes: &[u32]) -> bool {
        let (us, protection) = (EntityType::of_peer(self.config.name.kind), self.config.protection);
        let Some(l) = self.links.get_mut(&link) else { return false };
        let (peer_type, peer) = (l.peer_type, EntityType::of_peer(l.peer_type));
        l.method = method;
        let mode = protection.pick_mode(us, peer, method, preferred_modes);
        if let Some(mode) = mode.filter(|_| protection.methods(us, peer).contains(method)) {
            l.mode = mode;
            return true;
        }
        let refusal = self.refusal(peer_type, method, -EOPNOTSUPP);
        if let Some(connection) = self.links.get_mut(&link).and_then(|l| l.connection.as_mut()) {
            connection.auth_bad(refusal);
            self.mark_dirty(link);
        }
        false
    }

    pub(super) fn on_message(&mut self, now: Duration, key: ConnKey, received: Received) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        session.acknowledged(received.ack_seq);
        if received.seq <= session.in_seq {
            return;
        }
        session.in_seq = received.seq;
        if !session.policy.lossy {
            session.unacked += 1;
            session.unacked_bytes += received.message.len();
            if session.unacked >= ACK_COUNT || session.unacked_bytes >= ACK_BYTES {
                session.clear_acks();
                let ack = Control::Ack(session.in_seq);
                self.send_control(key, &ack);
            } else if !session.ack_timer {
                session.ack_timer = true;
                self.timers.insert((now + self.config.timing.ack_delay, Timer::Ack(key)));
            }
        }
        self.events.push_back(Event::Message { conn: key, message: received.message });
    }

    pub(super) fn on_hello(&mut self, link: LinkKey, hello: &Hello) {
        if let Some(l) = self.links.get_mut(&link) {
            l.peer_type = hello.entity_type;
        }
        // As in Ceph, a client learns its own address from its peers.
        let blank = self.config.addrs.0.first().is_none_or(EntityAddr::is_blank);
        if let (true, Some(seen)) = (blank, hello.peer_addr.sock) {
            let sock = Some(SocketAddr::new(seen.ip(), 0));
            self.config.addrs = EntityAddr { kind: AddrType::Any, nonce: self.config.nonce, sock }.into();
        }
    }

    pub(super) fn on_session_frame(&mut self, now: Duration, link: LinkKey, key: ConnKey, control: Control) {
        let done = match control {
            Control::ClientIdent(ident) => self.on_client_ident(now, link, ident),
            Control::Reconnect(reconnect) => self.on_reconnect(now, link, reconnect),
            Control::ServerIdent(ident) => self.on_server_ident(now, link, key, ident),
            Control::ReconnectOk(seq) => self.on_reconnect_ok(now, link, key, seq),
            Control::IdentMissingFeatures(missing) => Err(ProtocolError::OurFeatures { missing }),
            Control::SessionReset(full) => {
                self.on_session_reset(link, key, full);
                Ok(())
            }
            Control::SessionRetry(seq) => {
                self.on_retry(link, key, |session| session.connect_seq = seq.saturating_add(1));
                Ok(())
            }
            Control::SessionRetryGlobal(seq) => {
                let global_seq = self.new_global_seq(seq);
                self.on_retry(link, key, |session| session.global_seq = global_seq);
                Ok(())
            }
            Control::Wait => {
                // The peer dials as well, and its connection takes precedence. If it does not arrive, dialling again is
                // this side's turn.
                self.drop_link(now, link, LinkError::Closed);
                Ok(())
            }
            other => Err(ProtocolError::Unexpected { tag: other.tag(), phase: "setting up the session" }),
        };
        if let Err(error) = done {
            self.drop_link(now, link, error.into());
        }
    }

    /// The session is established: sends the queued messages.
    pub(super) fn session_open(&mut self, now: Duration, link: LinkKey, key: ConnKey, incoming: bool) {
        let Some(l) = self.links.get_mut(&link) else { return };
        let Some(session) = self.sessions.get_mut(&key) else { return };
        if let Some(connection) = &mut l.connection {
            connection.open(session.policy.lossy);
        }
        session.state = SessionState::Open;
        session.backoff = Duration::ZERO;
        if !session.announced {
            session.announced = true;
            let connection = l.connection.as_ref();
            let peer = PeerInfo {
                name: session.name,
                addrs: session.addrs.clone(),
                features: session.features,
                global_id: connection.map_or(0, AnyConnection::global_id),
                entity: l.entity.clone(),
            };
            self.events.push_back(Event::Connected { conn: key, peer, incoming });
        }
        self.timers.insert((now + self.config.timing.idle, Timer::Idle(link)));
        self.send_queued(now, key);
    }
}
