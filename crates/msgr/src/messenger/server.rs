//! The session handshake on the side that accepted the connection.

use std::time::Duration;

use types::{EntityAddr, EntityName};

use super::{ConnKey, Event, LinkKey, Messenger};
use crate::control::{ClientIdent, Control, FLAG_LOSSY, Reconnect, ServerIdent};
use crate::error::{LinkError, ProtocolError};
use crate::session::{Policy, Session, SessionState, dial_addr};
use crate::v1::AnyConnection;

impl Messenger {
    pub(super) fn on_client_ident(
        &mut self,
        now: Duration,
        link: LinkKey,
        ident: ClientIdent,
    ) -> Result<(), ProtocolError> {
        let addr = dial_addr(&ident.addrs);
        if addr.is_blank() {
            return Err(ProtocolError::NoAddress);
        }
        if !self.config.addrs.0.contains(&ident.target) {
            return Err(ProtocolError::NotUs { wanted: ident.target });
        }
        check_features(&ident.features_required, self.config.features)?;
        let Some(l) = self.links.get(&link) else { return Ok(()) };
        let policy = self.config.policies.of(l.peer_type, false);
        // What we require of peers are features that clients of messenger v1 need not have.
        let is_v1 = l.connection.as_ref().is_some_and(AnyConnection::is_v1);
        let required = if is_v1 { 0 } else { policy.features_required };
        let missing = required & !ident.features_supported;
        if missing != 0 {
            self.reply(link, &Control::IdentMissingFeatures(missing));
            return Ok(());
        }
        if policy.lossy {
            if policy.registered
                && let Some(old) = self.clients.get(&addr).copied()
            {
                self.replace_client(now, old);
            }
            self.accept_new(now, link, policy, addr, ident);
            return Ok(());
        }
        match self.peers.get(&addr).copied() {
            Some(existing) => self.on_existing(now, link, policy, existing, addr, ident),
            None => {
                self.accept_new(now, link, policy, addr, ident);
                Ok(())
            }
        }
    }

    /// A lossy client has connected again, so its old connection is dead even if its socket is still open.
    pub(super) fn replace_client(&mut self, now: Duration, old: ConnKey) {
        match self.sessions.get(&old).and_then(|s| s.link) {
            Some(link) => self.drop_link(now, link, LinkError::Closed),
            None => self.forget(old),
        }
    }

    /// Creates a session for an incoming link.
    pub(super) fn accept_new(
        &mut self,
        now: Duration,
        link: LinkKey,
        policy: Policy,
        addr: EntityAddr,
        ident: ClientIdent,
    ) {
        let Some(l) = self.links.get_mut(&link) else { return };
        l.serves = true;
        let key = l.key;
        let name = EntityName { kind: l.peer_type, num: ident.gid };
        self.sessions.insert(key, Session::new(policy, name, ident.addrs.clone()));
        if !policy.lossy {
            self.peers.insert(addr, key);
        } else if policy.registered {
            self.clients.insert(addr, key);
        }
        self.welcome(now, link, key, &ident);
    }

    /// Accepts a `ClientIdent` for the session of this link.
    pub(super) fn welcome(&mut self, now: Duration, link: LinkKey, key: ConnKey, ident: &ClientIdent) {
        let global_seq = self.new_global_seq(0);
        let cookie = self.new_cookie();
        let Some(session) = self.sessions.get_mut(&key) else { return };
        session.link = Some(link);
        session.name.num = ident.gid;
        session.features = ident.features_supported & self.config.features;
        session.client_cookie = ident.cookie;
        session.server_cookie = if session.policy.lossy { 0 } else { cookie };
        session.peer_global_seq = ident.global_seq;
        session.connect_seq = 0;
        session.in_seq = 0;
        session.clear_acks();
        let answer = Control::ServerIdent(ServerIdent {
            addrs: self.config.addrs.clone(),
            gid: self.config.name.num,
            global_seq,
            features_supported: self.config.features,
            features_required: session.policy.features_required,
            flags: if session.policy.lossy { FLAG_LOSSY } else { 0 },
            cookie: session.server_cookie,
        });
        self.reply(link, &answer);
        self.session_open(now, link, key, true);
    }

    /// Handles the `ClientIdent` of a lossless peer with which there is a session already.
    /// (Ceph: `ProtocolV2::handle_existing_connection`.)
    pub(super) fn on_existing(
        &mut self,
        now: Duration,
        link: LinkKey,
        policy: Policy,
        existing: ConnKey,
        addr: EntityAddr,
        ident: ClientIdent,
    ) -> Result<(), ProtocolError> {
        let us = dial_addr(&self.config.addrs);
        let Some(session) = self.sessions.get_mut(&existing) else { return Ok(()) };
        if session.peer_global_seq > ident.global_seq {
            // Outdated: the peer has dialled or answered since.
            self.drop_link(now, link, LinkError::Closed);
            return Ok(());
        }
        if session.policy.lossy {
            self.close_with_reset(existing);
            self.accept_new(now, link, policy, addr, ident);
            return Ok(());
        }
        let established = session.server_cookie != 0 && session.client_cookie != 0;
        if established && session.client_cookie != ident.cookie {
            // The peer has lost its state of the session.
            if policy.resetcheck {
                session.reset();
                if session.announced {
                    self.events.push_back(Event::RemoteReset { conn: existing });
                }
            }
        } else if session.client_cookie != ident.cookie
            && matches!(session.state, SessionState::Connecting | SessionState::Backoff { .. })
            && addr > us
        {
            // Both sides dial at once, and our connection takes precedence.
            if let SessionState::Backoff { .. } = session.state {
                self.dial(now, existing);
            }
            self.reply(link, &Control::Wait);
            return Ok(());
        }
        self.adopt(link, existing);
        self.welcome(now, link, existing, &ident);
        Ok(())
    }

    /// Closes a lossy session that a new one replaces.
    pub(super) fn close_with_reset(&mut self, conn: ConnKey) {
        let announced = self.sessions.get(&conn).is_some_and(|s| s.announced);
        self.close(conn);
        if announced {
            self.events.push_back(Event::Reset { conn });
        }
    }

    /// Makes an incoming link the link of an existing session.
    pub(super) fn adopt(&mut self, link: LinkKey, conn: ConnKey) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let old = session.link.replace(link);
        session.queue.rewind();
        session.backoff = Duration::ZERO;
        if let Some(old) = old.filter(|old| *old != link) {
            self.hang_up(old);
        }
        if let Some(l) = self.links.get_mut(&link) {
            l.serves = true;
            let kept = std::mem::replace(&mut l.key, conn);
            if l.auth_sent {
                self.events.push_back(Event::Adopted { conn: kept, by: conn });
            }
        }
    }

    /// Ceph: `ProtocolV2::handle_reconnect`.
    pub(super) fn on_reconnect(
        &mut self,
        now: Duration,
        link: LinkKey,
        reconnect: Reconnect,
    ) -> Result<(), ProtocolError> {
        let addr = dial_addr(&reconnect.addrs);
        let us = dial_addr(&self.config.addrs);
        let Some(l) = self.links.get(&link) else { return Ok(()) };
        let policy = self.config.policies.of(l.peer_type, false);
        let Some(existing) = self.peers.get(&addr).copied() else {
            self.reply(link, &Control::SessionReset(true));
            return Ok(());
        };
        let Some(session) = self.sessions.get_mut(&existing) else { return Ok(()) };
        let refusal = if session.client_cookie != reconnect.client_cookie {
            Some(Control::SessionReset(policy.resetcheck))
        } else if session.server_cookie == 0 {
            // This side was the client and never received the reply. Start over, but keep the queued messages.
            Some(Control::SessionReset(false))
        } else if session.server_cookie != reconnect.server_cookie && session.in_seq.max(reconnect.msg_seq) > 0 {
            // A late handshake has opened another session under the same client cookie. Its numbers are not ours.
            Some(Control::SessionReset(policy.resetcheck))
        } else if session.peer_global_seq > reconnect.global_seq {
            Some(Control::SessionRetryGlobal(session.peer_global_seq))
        } else if session.connect_seq > reconnect.connect_seq {
            Some(Control::SessionRetry(session.connect_seq))
        } else if session.connect_seq == reconnect.connect_seq && addr > us && !session.policy.server {
            Some(Control::Wait)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            if refusal == Control::Wait && matches!(session.state, SessionState::Backoff { .. }) {
                self.dial(now, existing);
            }
            self.reply(link, &refusal);
            return Ok(());
        }
        // They also differ if two handshakes have crossed, and each side has accepted the other's.
        session.server_cookie = reconnect.server_cookie;
        session.connect_seq = reconnect.connect_seq;
        session.peer_global_seq = reconnect.global_seq;
        session.acknowledged(reconnect.msg_seq);
        let in_seq = session.in_seq;
        self.adopt(link, existing);
        self.reply(link, &Control::ReconnectOk(in_seq));
        self.session_open(now, link, existing, true);
        Ok(())
    }
}

pub(super) fn check_features(required: &u64, ours: u64) -> Result<(), ProtocolError> {
    match required & !ours {
        0 => Ok(()),
        missing => Err(ProtocolError::OurFeatures { missing }),
    }
}
