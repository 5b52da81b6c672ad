//! Logins with keys (cephx): of clients and daemons at the monitor, and of whoever connects to the manager.
//!
//! ```text
//! first request ─► `auth_queue.rs`: a global id ─► challenge ─► proof ─► session, tickets
//!                                                                  MAuth ─► more tickets, rotating keys
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;

use auth::{
    Acceptor, Admitted, Answer, AuthorizerError, Entity, GlobalIdStatus, METHOD_CEPHX, MonAnswer, MonSession, Peer,
    Refusal, SECURE_SECRET_LEN,
};
use bytes::Bytes;
use messages::{MAuth, MAuthReply, Message};
use node::{AuthReply, ConnId, Endpoint, Level, Output};
use types::errno::{EACCES, EPERM};
use types::{ENTITY_TYPE_MON, error_chain};

use crate::core::{Cx, Mon};

/// An authentication request: the first one, or the answer to a challenge.
#[derive(Debug, Clone)]
pub struct Request {
    pub conn: ConnId,
    pub via: Endpoint,
    /// What the peer says that it is.
    pub peer_type: u8,
    pub method: u32,
    pub payload: Bytes,
    pub secure: bool,
    /// Where the peer connects from.
    pub from: IpAddr,
}

impl Request {
    fn secret_len(&self) -> usize {
        if self.secure { SECURE_SECRET_LEN } else { 0 }
    }

    /// Whether the peer presents a ticket for a service, not for a session with a monitor.
    pub fn is_ticket(&self) -> bool {
        self.method == METHOD_CEPHX && (self.via == Endpoint::Mgr || self.peer_type == ENTITY_TYPE_MON)
    }
}

/// What is known of a connection that has not proved who it is yet, or that may ask for more tickets.
#[derive(Debug)]
enum Login {
    Session(MonSession),
    Service(Acceptor),
    /// The peer had a ticket for this service.
    TicketHolder,
}

#[derive(Debug, Default)]
pub struct Logins(BTreeMap<ConnId, Login>);

impl Logins {
    /// Whether this connection was made with a ticket. It is forgotten here.
    pub fn take_ticket_holder(&mut self, conn: ConnId) -> bool {
        matches!(self.0.remove(&conn), Some(Login::TicketHolder))
    }

    /// Whether this client has kept its global id without a proof that it is its own.
    pub fn reclaimed_insecurely(&self, conn: ConnId) -> bool {
        let status = |login: &Login| match login {
            Login::Session(session) => Some(session.global_id_status()),
            _ => None,
        };
        self.0.get(&conn).and_then(status) == Some(GlobalIdStatus::ReclaimedInsecurely)
    }

    /// Whether this client has proved who it is.
    pub fn has_session(&self, conn: ConnId) -> bool {
        matches!(self.0.get(&conn), Some(Login::Session(_)))
    }

    pub fn forget(&mut self, conn: ConnId) {
        self.0.remove(&conn);
    }
}

/// The errno for a peer, and what is logged.
struct Refused(i32, String);

/// Instead of an errno: this monitor lacks a key that others have. It closes the connection, and the peer tries again.
const LATER: i32 = 0;

impl Mon {
    /// Challenges a client to prove that it has a key. `is_new`: it has just got its global id.
    pub(crate) fn challenge(&mut self, request: &Request, entity: Entity, global_id: u64, is_new: bool) -> AuthReply {
        if !entity.may_connect_as(request.peer_type) {
            return AuthReply::Bad { errno: EACCES };
        }
        let (session, payload) = MonSession::start(entity, global_id, is_new, &mut self.keys.random);
        self.logins.0.insert(request.conn, Login::Session(session));
        AuthReply::More { global_id, payload }
    }

    /// Answers the proof that follows a challenge, or a ticket.
    pub(crate) fn on_proof(&mut self, cx: &mut Cx, request: Request) {
        let conn = request.conn;
        let answer = match self.logins.0.remove(&conn) {
            Some(Login::Session(session)) => self.check_proof(cx, request, session),
            Some(Login::Service(acceptor)) => self.check_ticket(request, acceptor),
            _ if request.is_ticket() => self.check_ticket(request, Acceptor::default()),
            _ => Err(Refused(EPERM, "it has not been challenged".to_owned())),
        };
        let reply = answer.unwrap_or_else(|Refused(errno, why)| {
            if self.refusals.is_new(cx.now.mono, &why) {
                cx.log(Level::Warn, format!("refused a connection: {why}"));
            }
            AuthReply::Bad { errno }
        });
        if reply == (AuthReply::Bad { errno: LATER }) {
            return cx.out.push(Output::Close { conn });
        }
        cx.out.push(Output::AuthReply { conn, reply });
    }

    fn check_proof(&mut self, cx: &mut Cx, request: Request, mut session: MonSession) -> Result<AuthReply, Refused> {
        let (conn, peer_type, secret_len) = (request.conn, request.peer_type, request.secret_len());
        let (server, random) = self.keys.server(&self.state, cx.now.wall);
        let answer = session.handle(request.payload, secret_len, &server, random);
        let MonAnswer { payload, admitted } = match answer {
            Ok(answer) => answer,
            Err(why @ (Refusal::Behind(_) | Refusal::NoServiceKeys)) => return Err(Refused(LATER, error_chain(&why))),
            Err(why) => {
                self.record_refused_login(cx, session.entity(), request.from, &why);
                return Err(Refused(why.errno(), error_chain(&why)));
            }
        };
        let (entity, global_id) = (session.entity().clone(), session.global_id());
        let Some(Admitted { session: keys, caps }) = admitted else {
            return Err(Refused(EACCES, format!("{entity} has not proved who it is")));
        };
        self.logins.0.insert(conn, Login::Session(session));
        let name = entity.instance(peer_type, global_id);
        Ok(AuthReply::Done { name, entity: entity.to_string(), caps, global_id, payload, session: Some(keys) })
    }

    fn check_ticket(&mut self, request: Request, mut acceptor: Acceptor) -> Result<AuthReply, Refused> {
        let (conn, peer_type, secret_len) = (request.conn, request.peer_type, request.secret_len());
        let no_keys = || Refused(LATER, "there are no keys for tickets yet".to_owned());
        let (keys, random) = self.keys.for_authorizers(request.via).ok_or_else(no_keys)?;
        let answer = acceptor.handle(request.payload, keys, secret_len, random);
        let refused = |why: AuthorizerError| {
            let lacks_key = matches!(why, AuthorizerError::Key { is_newer: true, .. });
            Refused(if lacks_key { LATER } else { EACCES }, error_chain(&why))
        };
        let peer = match answer.map_err(refused)? {
            Answer::More(payload) => {
                self.logins.0.insert(conn, Login::Service(acceptor));
                return Ok(AuthReply::More { global_id: 0, payload });
            }
            Answer::Done { payload, peer } => (payload, peer),
        };
        let (payload, Peer { entity, global_id, caps, session }) = peer;
        if !entity.may_connect_as(peer_type) {
            return Err(Refused(EACCES, format!("{entity} says that it is another kind of daemon")));
        }
        self.logins.0.insert(conn, Login::TicketHolder);
        let name = entity.instance(peer_type, global_id);
        Ok(AuthReply::Done { name, entity: entity.to_string(), caps, global_id, payload, session: Some(session) })
    }

    /// Ends the sessions of entities whose keys were deleted or restricted, so that they have to log in again. The answer
    /// to the command that did it may be for one of them, so they get a moment to read it.
    pub(crate) fn revoke_sessions(&mut self, cx: &mut Cx, is_revoked: impl Fn(&str) -> bool) {
        for (conn, session) in self.sessions.iter_mut() {
            if self.logins.has_session(conn) && is_revoked(&session.peer.entity) {
                session.is_revoked = true;
            }
        }
        self.mgr.end_sessions(is_revoked, cx.out);
    }

    pub(crate) fn close_revoked_sessions(&mut self, cx: &mut Cx) {
        let revoked: Vec<ConnId> = self.sessions.iter().filter(|(_, s)| s.is_revoked).map(|(conn, _)| conn).collect();
        revoked.into_iter().for_each(|conn| self.close_session(cx, conn));
    }

    /// A client that has logged in wants more tickets, or a daemon its rotating keys.
    pub(crate) fn on_ticket_request(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: MAuth) {
        let Some(Login::Session(session)) = self.logins.0.get_mut(&conn) else { return };
        // There was no quorum to give it an id. Any answer would make librados finish connecting, as `client.0`.
        if session.global_id() == 0 {
            return;
        }
        let (server, random) = self.keys.server(&self.state, cx.now.wall);
        let answer = session.handle(m.auth_payload, 0, &server, random);
        let mut reply = MAuthReply { protocol: METHOD_CEPHX, global_id: session.global_id(), ..MAuthReply::default() };
        match answer {
            Ok(answer) => reply.result_bl = answer.payload,
            Err(why) => {
                reply.result = -why.errno();
                let why = error_chain(&why);
                if self.refusals.is_new(cx.now.mono, &why) {
                    cx.log(Level::Warn, format!("refused a request for tickets: {why}"));
                }
            }
        }
        cx.send(conn, Message::new(reply).with_tid(tid));
    }
}
