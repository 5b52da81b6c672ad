//! Messages: which part of the OSD or which PG handles them, and whether they can be handled yet.

use messages::{Body, Message};
use monclient::Event;
use node::{ConnId, Endpoint, Level, Now};
use pg::{Pg, Stray};
use types::{Epoch, OsdId, SpgId};

use crate::context::Cx;
use crate::deferred::DeferredMessage;
use crate::heartbeat::HbNet;
use crate::ops::SubOp;
use crate::{Osd, State};

impl Osd {
    pub(crate) fn message(&mut self, cx: &mut Cx, conn: ConnId, via: Endpoint, msg: Message) {
        match via {
            Endpoint::HbBack => self.heartbeat(cx, conn, HbNet::Back, &msg),
            Endpoint::HbFront => self.heartbeat(cx, conn, HbNet::Front, &msg),
            Endpoint::Cluster if self.failed => {}
            Endpoint::Cluster => self.peer_message(cx, conn, msg),
            Endpoint::Public | Endpoint::Mgr => self.public_message(cx, conn, msg),
        }
        self.grant_slots(cx);
    }

    fn public_message(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) {
        if let Some(event) = self.mon.message(conn, &msg) {
            return self.mon_event(cx, event);
        }
        let from_mon = self.mon.conn() == Some(conn);
        match msg.body {
            Body::MOSDMap(m) if from_mon => self.maps_from_monitor(cx, m),
            Body::MOSDPGCreate2(m) if from_mon => self.pg_creates_requested(cx, &m),
            Body::MMgrMap(m) if from_mon => self.new_mgr_map(cx, m.map),
            Body::MLogAck(m) if from_mon => self.cluster_log.acknowledged(m.last),
            Body::MOSDMarkMeDown(_) if from_mon => {
                if matches!(self.state, State::Stopping { .. }) {
                    self.exit(cx);
                }
            }
            // A failed store cannot keep the result of anything below.
            _ if self.failed => {}
            Body::MMgrConfigure(m) => self.mgr_configured(cx.now, conn, &m),
            Body::MPGStatsAck(_) => {}
            Body::MOSDForceRecovery(m) if self.mgr.is_conn(conn) => self.force_recovery(cx, &m),
            Body::MOSDScrub2(m) if from_mon || self.mgr.is_conn(conn) => self.order_scrubs(cx, conn, m),
            Body::MCommand(m) => self.command(cx, conn, msg.tid, &m),
            Body::MOSDOp(_) | Body::MOSDBackoff(_) => self.client_op(cx, conn, msg, cx.now),
            _ if self.is_client(conn) && is_between_daemons(&msg) => self.refuse_message(cx, conn, &msg),
            _ => cx.log(Level::Debug, format!("ignoring a message of type {}, which is not for OSDs", msg.body.name())),
        }
    }

    fn is_client(&self, conn: ConnId) -> bool {
        self.conns.get(&conn).is_some_and(|c| c.peer().name.is_client())
    }

    fn mon_event(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::MonMap(raw) => self.new_mon_map(cx, raw),
            Event::Config(values) => self.apply_config(cx, &values),
            Event::CommandDone { .. } => {}
            Event::Version { newest, .. } => self.request_epoch(cx, newest as Epoch),
        }
    }

    fn new_mon_map(&mut self, cx: &mut Cx, raw: bytes::Bytes) {
        match denc::Decoder::new(raw).get::<types::MonMap>() {
            Ok(map) => {
                self.mon.sub_got("monmap", map.epoch.into());
                self.mon.set_mons(monclient::mons_of(&map));
            }
            Err(e) => cx.log(Level::Warn, format!("the monitors sent a monmap that does not decode: {e}")),
        }
    }

    /// Handles the deferred messages again; those that are still too early are deferred again.
    pub(crate) fn retry_deferred(&mut self, cx: &mut Cx) {
        self.create_requested_pgs(cx);
        if self.state != State::Active {
            // PGs serve only while the OSD is up. When a map shows it up, this is called again.
            return;
        }
        self.recall_dropped(cx);
        for DeferredMessage { conn, msg, arrived } in self.deferred.take_all() {
            match self.conns.get(&conn) {
                Some(c) if c.via == Endpoint::Cluster => self.peer_message(cx, conn, msg),
                _ if matches!(msg.body, Body::MOSDScrub2(_)) => self.public_message(cx, conn, msg),
                Some(_) => self.client_op(cx, conn, msg, arrived),
                None => {}
            }
        }
    }

    /// Once a PG is here, or another OSD leads it, disconnects the clients whose operations for it were dropped: then
    /// they send all of them again, in order.
    fn recall_dropped(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let (pgs, map, me) = (&self.pgs, maps.current(), self.setup.whoami);
        let leads = |id: SpgId| map.pg_exists(id.pgid) && map.pg_to_up_acting(id.pgid).acting_primary == me;
        for conn in self.deferred.take_dropped(|id| !is_here(pgs.get(&id).as_deref()) && leads(id)) {
            let peer = self.conns.get(&conn).map(|c| c.peer().name);
            // OSDs, which copy objects, repeat their requests by themselves.
            if let Some(client) = peer.filter(|name| !name.is_osd()) {
                self.close_session(cx, conn);
                self.session_lost(cx, conn, client);
            }
        }
    }

    fn client_op(&mut self, cx: &mut Cx, conn: ConnId, msg: Message, arrived: Now) {
        let Some((id, needs)) = pg::route(&msg) else { return };
        if let Some(c) = self.conns.get_mut(&conn) {
            c.note_op(cx.now, needs);
        }
        self.share_map(cx, conn, needs);
        if needs > self.epoch() {
            self.request_epoch(cx, needs);
        }
        if self.deferred.drops(conn, id) {
            return;
        }
        if is_here(self.pgs.get(&id).as_deref()) {
            if self.deferred.has_any_for(conn, id) {
                // The PG arrived while this OSD was down. Earlier operations go first, or an older write could replace
                // a newer one.
                self.deferred.push(conn, msg, arrived);
                return self.deferred.retry_soon();
            }
            let Some(session) = self.conns.get(&conn).map(|c| c.session.clone()) else { return };
            self.note_fullness(cx);
            self.with_pg(cx, id, |pg, env| pg.client_message_since(env, conn, &session, msg, arrived));
            return;
        }
        let Some(maps) = &self.maps else { return };
        let map = maps.current();
        let members = map.pg_to_up_acting(id.pgid);
        let ours = map.pg_exists(id.pgid) && members.acting_primary == self.setup.whoami;
        if needs > map.epoch {
            return self.deferred.push(conn, msg, arrived);
        }
        if ours {
            return self.deferred.push_for_absent_pg(conn, id, msg, arrived, self.client_room.size_cap() / 2);
        }
        // Any other client used an old map. It has been sent a newer one and will resend to the right OSD.
        if let Body::MOSDOp(op) = &msg.body
            && members.acting.contains(&self.setup.whoami)
            && let Some(reply) = pg::answer_without_pg(op, map.epoch)
        {
            cx.send(conn, Message::new(reply).with_tid(msg.tid).with_priority(msg.priority));
        }
    }

    pub(crate) fn peer_message(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) {
        let Some(c) = self.conns.get(&conn) else { return };
        if !c.peer().name.is_osd() {
            return self.refuse_message(cx, conn, &msg);
        }
        let from = c.peer().name.num as OsdId;
        self.heartbeats.session_changed(cx.now, from);
        match &msg.body {
            Body::MOSDMap(m) => return self.new_maps(cx, m, false),
            // Between OSDs these belong to `COPY_FROM`.
            Body::MOSDOp(_) => return self.client_op(cx, conn, msg, cx.now),
            Body::MOSDOpReply(_) => return self.copies.replied(msg),
            Body::MOSDBackoff(_) => return,
            _ => {}
        }
        let Some((id, needs)) = pg::route(&msg) else {
            let text = format!("ignoring a message of type {} from osd.{from}, which is not for a PG", msg.body.name());
            return cx.log(Level::Debug, text);
        };
        if needs > self.epoch() {
            self.request_epoch(cx, needs);
            return self.deferred.push(conn, msg, cx.now);
        }
        let Some(map) = self.maps.as_ref().map(|maps| maps.current()) else { return };
        let is_current = map.is_up(from) && map.osd(from).is_some_and(|o| o.addrs.cluster == c.peer().addrs);
        if !is_current || self.state != State::Active {
            // The sender is an instance that has ended or that our map does not show yet. A live one resends when the
            // map changes.
            return;
        }
        self.share_map(cx, conn, needs);
        let remains = self.pgs.get(&id).and_then(|pg| pg.remains(&self.pg_cfg));
        if !self.pgs.contains_key(&id) || remains.is_some() {
            let Some(map) = self.maps.as_ref().map(|maps| maps.current().clone()) else { return };
            match pg::stray_message(&mut self.env(cx, &map), &msg, remains.as_ref()) {
                Stray::Create => self.create_pg_for_peer(cx, id, &msg, remains),
                Stray::Reply(reply) => return self.send_osd(cx, from, *reply, None),
                Stray::Ignore => return,
            }
        }
        if matches!(msg.body, Body::MOSDRepOp(_) | Body::MOSDPGPush(_)) {
            self.note_fullness(cx);
        }
        self.drop_overtaken_pushes(&msg);
        if self.defer_push(cx.now, conn, &msg) {
            return;
        }
        let sub_op = SubOp::of(&msg);
        let before = self.submitted.back().copied();
        self.with_pg(cx, id, |pg, env| pg.peer_message(env, from, msg));
        if let (Some(sub_op), Some(last)) = (sub_op, self.submitted.back().copied())
            && Some(last) != before
        {
            self.sub_ops.begin(cx.now, last.0, sub_op, &mut self.tracker);
        }
    }
}

/// Whether a PG can take clients' operations. A copy that is being deleted cannot: if the PG belongs here again, they wait for
/// the next one.
fn is_here(pg: Option<&Pg>) -> bool {
    pg.is_some_and(|pg| !pg.is_deleting())
}

/// Whether only OSDs, monitors and managers send it to OSDs. Clients' operations do not get here.
fn is_between_daemons(msg: &Message) -> bool {
    use Body::{MOSDForceRecovery, MOSDMap, MOSDPGCreate2, MOSDPing, MOSDScrub2};
    matches!(msg.body, MOSDForceRecovery(_) | MOSDMap(_) | MOSDPGCreate2(_) | MOSDPing(_) | MOSDScrub2(_))
        || pg::route(msg).is_some()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use messages::{MCommand, MOSDOp, MOSDPGNotify2, MOSDPing, MOSDRepOp};
    use node::{Node as _, Output};
    use osdmap::Incremental;
    use types::errno::{EACCES, EAGAIN};
    use types::osd_op::{OsdOp, op};
    use types::{EntityAddrVec, HObject, PgId, PgInfo, PgNotify, PgPool, Uuid, osd_flag, osd_state};

    use super::*;
    use crate::testing::{at, client, client_with, learn, osd};

    /// Sends a message to the OSD, and returns what that makes it do.
    fn send(osd: &mut Osd, conn: u64, via: Endpoint, msg: impl Into<Message>) -> Vec<Output> {
        let (store, mut out) = (os::MemStore::new(), Vec::new());
        osd.message(&mut Cx { now: at(2), store: &store, out: &mut out }, ConnId(conn), via, msg.into());
        out
    }

    #[test]
    fn a_client_that_sends_what_only_daemons_may_send_is_disconnected_and_logged_once() {
        let (mut osd, _) = osd();
        let cases: [(Endpoint, fn() -> Message); 4] = [
            (Endpoint::HbFront, || MOSDPing::default().into()),
            (Endpoint::Cluster, || MOSDOp::default().into()),
            (Endpoint::Public, || MOSDRepOp::default().into()),
            (Endpoint::Public, || messages::MOSDMap::default().into()),
        ];
        for (via, msg) in cases {
            for is_first in [true, false] {
                client(&mut osd, 7, None);
                let logged = osd.cluster_log.entries.len();
                let out = send(&mut osd, 7, via, msg());
                assert!(out.iter().any(|o| matches!(o, Output::Close { conn: ConnId(7) })), "{out:?}");
                assert_eq!(osd.cluster_log.entries.len() > logged, is_first);
                assert!(osd.conns.is_empty());
            }
        }
    }

    #[test]
    fn commands_need_all_capabilities() {
        let (mut osd, _) = osd();
        let cases = [("allow *", 0), ("allow r, allow *", 0), ("allow rwx", -EACCES), ("", -EACCES)];
        for (conn, (caps, expected)) in (0..).zip(cases) {
            client_with(&mut osd, conn, caps);
            let cmd = vec![r#"{"prefix": "version"}"#.to_owned()];
            let out = send(&mut osd, conn, Endpoint::Public, MCommand { cmd, ..MCommand::default() });
            let results = out.iter().filter_map(|o| match o {
                Output::Send { msg: Message { body: Body::MCommandReply(reply), .. }, .. } => Some(reply.r),
                _ => None,
            });
            assert_eq!(results.collect::<Vec<_>>(), [expected], "{caps}");
        }
    }

    #[test]
    fn an_operation_for_a_pg_that_was_merged_or_never_existed_is_dropped_and_for_a_later_map_kept() {
        let (osd, store) = osd();
        let mut inc = Incremental::new(Uuid::default(), 2);
        inc.new_pools.insert(1, PgPool { kind: 1, size: 1, pg_num: 1, pgp_num: 1, ..PgPool::default() });
        let (mut osd, _) = learn(osd, &store, inc, 1);
        client(&mut osd, 7, None);
        for (map_epoch, kept) in [(1, 0), (2, 0), (3, 1)] {
            let pgid = SpgId::from(PgId::new(1, 1));
            send(&mut osd, 7, Endpoint::Public, MOSDOp { pgid, map_epoch, ..MOSDOp::default() });
            assert_eq!(osd.deferred.iter().count(), kept, "sent at e{map_epoch}");
        }
    }

    fn absent() -> SpgId {
        PgId::new(1, 0).into()
    }

    /// An OSD that is up and leads a PG that it does not have, with a client.
    fn osd_without_its_pg() -> (Osd, os::MemStore) {
        let (osd, store) = osd();
        let mut inc = Incremental::new(Uuid::default(), 2);
        inc.new_up_client.insert(0, node::Listening::default().public.into());
        inc.new_pools.insert(1, PgPool { kind: 1, size: 1, pg_num: 1, pgp_num: 1, ..PgPool::default() });
        inc.new_pg_temp.insert(absent().pgid, vec![0]);
        let (mut osd, _) = learn(osd, &store, inc, 1);
        assert_eq!(osd.state, State::Active);
        client(&mut osd, 7, None);
        (osd, store)
    }

    /// The client writes 100 bytes.
    fn write(osd: &mut Osd, cx: &mut Cx, tid: u64) {
        let ops = vec![OsdOp::extent(op::WRITEFULL, 0, 100, vec![1u8; 100])];
        let hobj = HObject { pool: 1, ..HObject::default() };
        let msg = MOSDOp { pgid: absent(), hobj, map_epoch: 2, flags: osd_flag::WRITE, ops, ..MOSDOp::default() };
        osd.client_op(cx, ConnId(7), Message::new(msg).with_tid(tid), at(2));
    }

    /// The PG arrives. It is not active before the monitors know that the OSD is up.
    fn create(osd: &mut Osd, cx: &mut Cx) {
        let mut info = PgInfo::new(absent());
        info.history.same_interval_since = 2;
        let notify = PgNotify { query_epoch: 2, epoch_sent: 2, info, ..PgNotify::default() };
        osd.create_pg_for_peer(cx, absent(), &MOSDPGNotify2 { spgid: absent(), notify }.into(), None);
    }

    /// Without a history, it would go active empty.
    #[test]
    fn the_answer_of_an_osd_without_a_pg_does_not_create_it() {
        let (mut osd, store) = osd_without_its_pg();
        let map = osd.maps.as_ref().unwrap().current().clone();
        let (cx, info) = (&Cx { now: at(2), store: &store, out: &mut Vec::new() }, PgInfo::new(absent()));
        let notify = PgNotify { query_epoch: 2, epoch_sent: 2, info: info.clone(), ..PgNotify::default() };
        let log = messages::MOSDPGLog { epoch: 2, query_epoch: 2, info, ..Default::default() };
        for answer in [MOSDPGNotify2 { spgid: absent(), notify }.into(), log.into()] {
            assert_matches!(pg::stray_message(&mut osd.env(cx, &map), &answer, None), Stray::Ignore);
        }
    }

    #[test]
    fn a_scrub_that_is_ordered_with_a_later_map_waits_for_it() {
        let (mut osd, store) = osd_without_its_pg();
        osd.mgr.set_conn(ConnId(7));
        let order = messages::MOSDScrub2 { epoch: 3, scrub_pgs: vec![absent()], ..Default::default() };
        send(&mut osd, 7, Endpoint::Mgr, order);
        create(&mut osd, &mut Cx { now: at(2), store: &store, out: &mut Vec::new() });
        let is_ordered = |osd: &Osd| {
            osd.pgs.get(&absent()).unwrap().scrub_schedule(&osd.pg_cfg.scrub).to_json().contains(r#""forced":true"#)
        };
        assert!(!is_ordered(&osd));
        let (mut osd, _) = learn(osd, &store, Incremental::new(Uuid::default(), 3), 3);
        osd.retry_deferred(&mut Cx { now: at(3), store: &store, out: &mut Vec::new() });
        assert!(is_ordered(&osd));
    }

    #[test]
    fn an_operation_does_not_pass_an_earlier_one_that_waits_until_the_osd_is_up() {
        let (mut osd, store) = osd_without_its_pg();
        let cx = &mut Cx { now: at(2), store: &store, out: &mut Vec::new() };
        osd.state = State::PreBoot;
        write(&mut osd, cx, 1);
        create(&mut osd, cx);
        write(&mut osd, cx, 2);
        osd.state = State::Active;
        osd.activate_all(cx);
        let tids = osd.pgs.get(&absent()).unwrap().ops_in_flight().into_iter().filter_map(|op| Some(op.client?.tid));
        assert_eq!(tids.collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn operations_for_a_pg_that_nobody_creates_leave_room_for_others() {
        let (mut osd, store) = osd_without_its_pg();
        osd.cfg.set("osd_client_message_size_cap", "1000", types::options::Source::Cmdline).unwrap();
        osd.client_room.configure(&osd.cfg);
        let mut out = Vec::new();
        let cx = &mut Cx { now: at(2), store: &store, out: &mut out };
        (1..=20).for_each(|tid| write(&mut osd, cx, tid));
        assert_eq!(osd.client_room(), 500);
        create(&mut osd, cx);
        write(&mut osd, cx, 21);
        assert!(osd.pgs.get(&absent()).unwrap().ops_in_flight().is_empty(), "it must not pass those that were dropped");
        osd.retry_deferred(cx);
        // So that it sends all of them again.
        assert!(out.iter().any(|o| matches!(o, Output::Close { conn: ConnId(7) })));
    }

    #[test]
    fn a_read_for_any_member_is_answered_though_the_pg_is_not_here_yet() {
        let (osd, store) = osd();
        let pg = PgId::new(1, 0);
        let mut inc = Incremental::new(Uuid::default(), 2);
        inc.new_up_client.insert(0, EntityAddrVec::default());
        inc.new_state.insert(0, osd_state::EXISTS);
        inc.new_pools.insert(1, PgPool { kind: 1, size: 2, pg_num: 1, pgp_num: 1, ..PgPool::default() });
        inc.new_pg_temp.insert(pg, vec![1, 0]);
        let (mut osd, _) = learn(osd, &store, inc, 1);
        client(&mut osd, 7, None);
        let mut answers = |flags| {
            let pgid = SpgId { pgid: pg, ..SpgId::default() };
            let ops = vec![OsdOp { op: op::STAT, ..OsdOp::default() }];
            let op = MOSDOp { pgid, map_epoch: 2, flags, ops, ..MOSDOp::default() };
            let mut out = Vec::new();
            let cx = &mut Cx { now: at(2), store: &store, out: &mut out };
            osd.client_op(cx, ConnId(7), Message::new(op), at(2));
            let results = out.into_iter().filter_map(|o| match o {
                Output::Send { msg: Message { body: Body::MOSDOpReply(reply), .. }, .. } => Some(reply.result),
                _ => None,
            });
            results.collect::<Vec<i32>>()
        };
        assert_eq!(answers(osd_flag::READ | osd_flag::BALANCE_READS), [-EAGAIN]);
        assert_eq!(answers(osd_flag::READ), Vec::<i32>::new());
    }
}
