//! Clients that wait to be authenticated, and what happens to clients while there is no quorum.
//!
//! A monitor answers clients while it is in a quorum and has global ids to give. Without a quorum it lets them wait, so
//! that they connect to another monitor. Whoever waits longer wants this very monitor (`ceph ping`, `ceph tell`): it gets a
//! short session, in which only requests that this monitor can answer by itself are handled (Ceph:
//! `Monitor::dispatch_op`, before it requires a quorum).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use auth::METHOD_CEPHX;
use node::{AuthReply, ConnId, Output};
use types::errno::EINVAL;
use types::{ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON};

use crate::auth::{Claim, answer};
use crate::core::{Cx, Mon};
use crate::jobs::Proxies;
use crate::logins::Request;
use crate::peers::LeaderRequest;

/// How long to wait for the grant of an id that a client has and this monitor does not know yet.
const ID_GRANT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the first keys for tickets.
const SERVICE_KEYS_TIMEOUT: Duration = Duration::from_secs(5);
/// Clients that can use any monitor have found another one after this time.
const NO_QUORUM_AUTH_DELAY: Duration = Duration::from_secs(1);
/// Long enough for one request.
const NO_QUORUM_SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time without a quorum, a monitor disconnects its clients, so that they find another one (Ceph: twice
/// `mon_lease`).
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// A client that waits to be authenticated.
#[derive(Debug)]
struct PendingAuth {
    since: Duration,
    request: Request,
    claim: Claim,
}

#[derive(Debug, Default)]
pub struct AuthQueue {
    pending: VecDeque<PendingAuth>,
    /// Sessions that were opened without a quorum, and when.
    no_quorum_sessions: BTreeMap<ConnId, Duration>,
    no_quorum_since: Option<Duration>,
}

impl AuthQueue {
    /// Whether this session was opened without a quorum.
    pub fn is_no_quorum_session(&self, conn: ConnId) -> bool {
        self.no_quorum_sessions.contains_key(&conn)
    }

    pub fn reset(&mut self, conn: ConnId) {
        self.pending.retain(|a| a.request.conn != conn);
        self.no_quorum_sessions.remove(&conn);
    }
}

impl Mon {
    /// `more`: this is the answer to a challenge.
    pub(crate) fn on_auth(&mut self, cx: &mut Cx, request: Request, more: bool) {
        if more || request.is_ticket() {
            return self.on_proof(cx, request);
        }
        let conn = request.conn;
        let Ok(claim) = Claim::decode(request.payload.clone()) else {
            return cx.out.push(Output::AuthReply { conn, reply: AuthReply::Bad { errno: EINVAL } });
        };
        // Monitors need no global id, and authenticate each other before there is a quorum that could grant one.
        if request.peer_type == ENTITY_TYPE_MON {
            return cx.out.push(Output::AuthReply { conn, reply: answer(ENTITY_TYPE_MON, &claim, 0) });
        }
        // The client tries again, or another monitor. The remaining files are reserved for daemons.
        if self.health.open_files.is_at_limit() && request.peer_type == ENTITY_TYPE_CLIENT {
            return cx.out.push(Output::Close { conn });
        }
        self.auth_queue.pending.push_back(PendingAuth { since: cx.now.mono, request, claim });
    }

    /// Authenticates waiting clients if this monitor can serve them now.
    pub(crate) fn answer_auth(&mut self, cx: &mut Cx) {
        if !self.in_quorum() || self.state.is_new() {
            return self.answer_auth_without_quorum(cx);
        }
        for client in std::mem::take(&mut self.auth_queue.pending) {
            // If the id was granted by another monitor, this one may not know it yet. With another id, the client's
            // repeated requests would not be recognized.
            let is_unknown = client.claim.global_id >= self.ids.max();
            let waited = cx.now.mono.saturating_sub(client.since);
            // The leader makes the keys for tickets as soon as somebody may log in with a key.
            let lacks_keys = client.request.method == METHOD_CEPHX && !self.keys.can_issue_tickets();
            if is_unknown && waited < ID_GRANT_TIMEOUT || lacks_keys && waited < SERVICE_KEYS_TIMEOUT {
                self.auth_queue.pending.push_back(client);
                continue;
            }
            match self.ids.assign(client.claim.global_id) {
                Some((id, is_new)) => self.admit(cx, client, id, is_new),
                None => self.auth_queue.pending.push_back(client),
            }
        }
    }

    /// Without a quorum, a client keeps the id that it claims to have. A new client has 0 until it reaches a quorum.
    fn answer_auth_without_quorum(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        let waited = |a: &PendingAuth| now.saturating_sub(a.since) >= NO_QUORUM_AUTH_DELAY;
        while let Some(client) = self.auth_queue.pending.pop_front_if(|a| waited(a)) {
            // A monitor that has no state yet does not know anybody's key. Others may.
            if self.state.is_new() && client.request.method == METHOD_CEPHX {
                cx.out.push(Output::Close { conn: client.request.conn });
                continue;
            }
            self.auth_queue.no_quorum_sessions.insert(client.request.conn, cx.now.mono);
            let id = client.claim.global_id;
            self.admit(cx, client, id, id == 0);
        }
    }

    /// Lets a client in, or, if it has a key, asks for a proof.
    fn admit(&mut self, cx: &mut Cx, client: PendingAuth, global_id: u64, is_new: bool) {
        let PendingAuth { request, claim, .. } = client;
        let reply = match request.method {
            METHOD_CEPHX => self.challenge(&request, claim.entity, global_id, is_new),
            _ => answer(request.peer_type, &claim, global_id),
        };
        cx.out.push(Output::AuthReply { conn: request.conn, reply });
    }

    /// Requests more global ids before they run out.
    pub(crate) fn request_ids(&mut self, cx: &mut Cx) {
        if self.in_quorum() && self.ids.is_running_low() && !self.forwards.is_waiting_for(&LeaderRequest::Ids) {
            self.request_own(cx, LeaderRequest::Ids);
        }
    }

    /// Closes sessions that were opened without a quorum after their time, and, after a while without a quorum, all others.
    pub(crate) fn close_sessions_without_quorum(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        if self.in_quorum() {
            self.auth_queue.no_quorum_since = None;
        } else {
            let since = *self.auth_queue.no_quorum_since.get_or_insert(now);
            if now.saturating_sub(since) >= NO_QUORUM_TIMEOUT {
                // Proxy sessions belong to other monitors: a leader that was just elected is not in a quorum yet.
                let is_own = |c: &ConnId| !self.auth_queue.is_no_quorum_session(*c) && !Proxies::is_proxy(*c);
                let own: Vec<ConnId> = self.sessions.conns().into_iter().filter(is_own).collect();
                own.into_iter().for_each(|conn| self.close_session(cx, conn));
            }
        }
        let is_over = |_: &ConnId, since: &mut Duration| now - *since >= NO_QUORUM_SESSION_TIMEOUT;
        let over: Vec<ConnId> = self.auth_queue.no_quorum_sessions.extract_if(.., is_over).map(|(c, _)| c).collect();
        over.into_iter().for_each(|conn| self.close_session(cx, conn));
    }

    pub(crate) fn close_session(&mut self, cx: &mut Cx, conn: ConnId) {
        cx.out.push(Output::Close { conn });
        self.sessions.close(conn);
        self.forwards.forget(conn);
        self.logins.forget(conn);
    }
}
