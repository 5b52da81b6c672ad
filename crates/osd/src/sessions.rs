//! Connections to clients, daemons and monitors, and what happens when one ends.

use std::sync::Arc;
use std::time::Duration;

use messages::Message;
use node::{ConnId, Endpoint, Level, Output, Peer};
use osdmap::OsdMap;
use pg::{Refused, Session};
use types::{EntityAddrVec, EntityName, Epoch, OsdId};

use crate::context::Cx;
use crate::deferred::MESSAGES_MAX;
use crate::{Osd, State, Timer};

/// A connection, incoming or outgoing.
#[derive(Debug)]
pub(crate) struct Conn {
    pub session: Arc<Session>,
    pub via: Endpoint,
    /// The newest map that was sent over it.
    pub sent_epoch: Epoch,
    /// When a client last sent an operation, and the newest map that it is known to have.
    pub last_op: Option<(Duration, Epoch)>,
}

impl Conn {
    pub fn peer(&self) -> &Peer {
        &self.session.peer
    }
}

impl Osd {
    pub(crate) fn connected(&mut self, cx: &mut Cx, conn: ConnId, via: Endpoint, mut peer: Peer, incoming: bool) {
        if !incoming && self.mon.connected(conn, &peer, cx.out) {
            self.await_first_map(cx);
            // Whatever was sent in the last session may have been lost.
            self.heartbeats.report_again();
            self.request_up_thru(cx);
            self.send_pg_temp(cx);
            // Its epoch shows monitors that they have lost maps.
            self.send_beacon(cx);
            self.resend_merges(cx);
            self.resend_created(cx);
            self.cluster_log.resend();
            if matches!(self.state, State::Booting { .. }) {
                self.state = State::PreBoot;
            }
            self.timers.set(Timer::Tick, cx.now.mono);
        } else if !incoming && peer.name.kind == types::ENTITY_TYPE_MGR && !self.mgr_connected(conn, &peer) {
            return cx.out.push(Output::Close { conn });
        }
        if !incoming {
            // Whom we have connected to is a daemon of this cluster. Other OSDs read objects over such connections.
            "allow *".clone_into(&mut peer.caps);
        }
        self.conns.insert(conn, Conn { session: Session::new(peer).into(), via, sent_epoch: 0, last_op: None });
    }

    pub(crate) fn reset(&mut self, cx: &mut Cx, conn: ConnId) {
        let lost = self.conns.remove(&conn);
        if self.mon.reset(cx.now, conn, cx.out) || self.mgr_reset(cx.now, conn) {
            return;
        }
        self.deferred.drop_from(conn);
        let Some((peer, via)) = lost.map(|c| (c.peer().name, c.via)) else { return };
        if matches!(via, Endpoint::HbBack | Endpoint::HbFront) {
            self.heartbeat_reset(cx, peer);
        }
        if peer.is_client() || via == Endpoint::Cluster {
            self.session_lost(cx, conn, peer);
        }
    }

    /// The peer has started the session over: it knows nothing of what we sent, and what it sent is lost.
    pub(crate) fn remote_reset(&mut self, cx: &mut Cx, conn: ConnId) {
        let Some(c) = self.conns.get_mut(&conn).filter(|c| c.via == Endpoint::Cluster) else { return };
        c.sent_epoch = 0;
        let peer = c.peer().name;
        self.session_lost(cx, conn, peer);
    }

    pub(crate) fn refused(&mut self, cx: &mut Cx, via: Endpoint, name: EntityName, addrs: &EntityAddrVec) {
        match via {
            Endpoint::Public if name.is_mon() => self.mon.refused(cx.now, name, cx.out),
            Endpoint::Public | Endpoint::Mgr => self.mgr_refused(cx.now),
            Endpoint::HbBack | Endpoint::HbFront | Endpoint::Cluster => self.peer_refused(cx, name, addrs),
        }
    }

    /// Messages in transit over a connection are lost. PGs that wait for one from an OSD ask again, and drop what they
    /// keep for a client.
    pub(crate) fn session_lost(&mut self, cx: &mut Cx, conn: ConnId, peer: EntityName) {
        self.drop_deferred_pushes(conn);
        if peer.is_osd() {
            self.heartbeats.session_changed(cx.now, peer.num as OsdId);
        }
        for id in self.pg_ids() {
            if peer.is_client() {
                self.with_pg(cx, id, |pg, env| pg.conn_reset(env, conn));
            } else if peer.is_osd() {
                self.with_pg(cx, id, |pg, env| pg.peer_reset(env, peer.num as OsdId));
            }
        }
    }

    pub(crate) fn close_session(&mut self, cx: &mut Cx, conn: ConnId) {
        self.conns.remove(&conn);
        self.deferred.drop_from(conn);
        cx.out.push(Output::Close { conn });
    }

    /// Ends the session with a peer that has sent what only other daemons may send (Ceph: `OSD::require_osd_peer`).
    pub(crate) fn refuse_message(&mut self, cx: &mut Cx, conn: ConnId, msg: &Message) {
        let Some(c) = self.conns.get(&conn) else { return };
        let (peer, name, kind) = (c.peer(), c.peer().name, msg.body.name());
        if self.refusals.is_news(cx.now, peer, Refused::Message(kind)) {
            let text = pg::refusal(peer, &format!("only daemons may send {kind} to this address"));
            self.cluster_log.add(cx.now, Level::Warn, text);
        }
        self.close_session(cx, conn);
        self.session_lost(cx, conn, name);
    }

    /// Closes all sessions with other OSDs, after a map has marked this OSD down although it runs. The peers have
    /// closed their side, and what is queued for them is obsolete. Once the OSD is up again it makes new sessions.
    pub(crate) fn close_osd_sessions(&mut self, cx: &mut Cx, map: &OsdMap) {
        let open: Vec<ConnId> =
            self.conns.iter().filter(|(_, c)| c.via == Endpoint::Cluster).map(|(id, _)| *id).collect();
        for conn in open {
            self.close_session(cx, conn);
        }
        // Also those that are not connected yet.
        for osd in map.osds().filter(|o| *o != self.setup.whoami) {
            cx.out.push(Output::ClosePeer { via: Endpoint::Cluster, addrs: map.cluster_addrs(osd) });
        }
    }

    /// Ends the sessions of which a message had to be dropped: within a session, none may get lost.
    pub(crate) fn close_overflowed_sessions(&mut self, cx: &mut Cx) {
        for conn in self.deferred.take_overflowed() {
            let Some(c) = self.conns.get(&conn) else { continue };
            let peer = c.peer().name;
            let text = format!(
                "more than {MESSAGES_MAX} messages need a later map than e{}; disconnecting {peer}, so that it resends",
                self.epoch(),
            );
            cx.log(Level::Warn, text);
            self.close_session(cx, conn);
            self.session_lost(cx, conn, peer);
        }
    }
}
