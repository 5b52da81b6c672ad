//! Heartbeats between OSDs: which OSDs are pinged, and the messages. [`crate::heartbeat`] decides which peers have
//! failed.

use messages::{Body, MOSDPing, Message, PingOp};
use node::{ConnId, Dest, Endpoint, Output};
use sorted::{SortedMap, SortedSet};
use types::{EntityAddrVec, EntityName, OsdId};

use crate::context::Cx;
use crate::heartbeat::{HbAddrs, HbNet, PingTo, Sender, Wanted};
use crate::maps::Maps;
use crate::{Osd, State};

impl Osd {
    fn us(&self) -> Sender {
        let up_from = self.maps.as_ref().map_or(0, |m| m.current().up_from(self.setup.whoami));
        Sender { fsid: self.setup.fsid, epoch: self.epoch(), up_from }
    }

    pub(crate) fn heartbeat(&mut self, cx: &mut Cx, conn: ConnId, net: HbNet, msg: &Message) {
        let Body::MOSDPing(m) = &msg.body else { return };
        let Some(peer) = self.conns.get(&conn).map(|c| c.peer().name) else { return };
        if !peer.is_osd() {
            return self.refuse_message(cx, conn, msg);
        }
        if m.fsid != self.setup.fsid {
            return;
        }
        let from = peer.num as OsdId;
        let us = self.us();
        match m.op {
            PingOp::Ping if self.disk_latency.hangs => {}
            PingOp::Ping => {
                let reply = self.heartbeats.ping(cx.now, us, from, m);
                cx.send(conn, reply);
                self.send_you_died(cx, conn, from, m);
            }
            PingOp::PingReply => {
                if let Some(alive) = self.heartbeats.reply(cx.now, us, from, net, m) {
                    self.mon.send(alive, cx.out);
                }
                self.boot_if_healthy(cx);
            }
            PingOp::YouDied => self.request_epoch(cx, m.map_epoch),
            PingOp::Heartbeat | PingOp::StartHeartbeat | PingOp::StopHeartbeat => {}
        }
        if m.map_epoch > self.epoch() && self.state == State::Active {
            self.request_epoch(cx, m.map_epoch);
        }
    }

    /// Tells a peer that it is down, if its own map is too old to show that.
    fn send_you_died(&mut self, cx: &mut Cx, conn: ConnId, from: OsdId, m: &MOSDPing) {
        let Some(maps) = &self.maps else { return };
        let map = maps.current();
        if !map.is_up(from) && (!map.exists(from) || map.info(from).down_at > m.map_epoch) {
            let dead = self.heartbeats.you_died(cx.now, self.us(), m);
            cx.send(conn, dead);
        }
    }

    pub(crate) fn ping_round(&mut self, cx: &mut Cx) {
        if matches!(self.state, State::Active | State::WaitingForHealthy) {
            let pings = self.heartbeats.round(cx.now, self.us());
            send_pings(pings, cx.out);
            self.check_heartbeats(cx);
        }
    }

    pub(crate) fn check_heartbeats(&mut self, cx: &mut Cx) {
        if self.state != State::Active {
            return;
        }
        for report in self.heartbeats.failures(cx.now, self.us()) {
            for why in report.why {
                self.cluster_log.warn(cx.now, why);
            }
            self.mon.send(report.failure, cx.out);
        }
    }

    /// A heartbeat connection broke. Pinging the peer now shows whether it is still there: if it was killed, it
    /// refuses.
    pub(crate) fn heartbeat_reset(&mut self, cx: &mut Cx, from: EntityName) {
        if self.state == State::Active && from.is_osd() {
            let pings = self.heartbeats.ping_early(cx.now, self.us(), from.num as OsdId);
            send_pings(pings, cx.out);
        }
    }

    pub(crate) fn peer_refused(&mut self, cx: &mut Cx, name: EntityName, addrs: &EntityAddrVec) {
        if self.state != State::Active || !name.is_osd() || !self.cfg.bool("osd_fast_fail_on_connection_refused") {
            return;
        }
        if let Some(report) = self.heartbeats.refused(cx.now, self.us(), name.num as OsdId, addrs) {
            self.mon.send(report, cx.out);
        }
    }

    /// Chooses the OSDs to ping: members of our PGs, the neighbours by id, and more if these are too few.
    pub(crate) fn refresh_heartbeat_peers(&mut self) {
        if !matches!(self.state, State::Active | State::WaitingForHealthy)
            || !std::mem::take(&mut self.heartbeat_peers_changed)
        {
            return;
        }
        let Some(map) = self.maps.as_ref().map(Maps::current).cloned() else { return };
        let me = self.setup.whoami;
        let level = map.crush.type_id(self.cfg.str("mon_osd_reporter_subtree_level"));
        let of_level = map.crush.buckets().filter(|b| Some(b.type_id.into()) == level && !map.crush.is_shadow(b.id));
        let below = |bucket: i32| map.crush.devices_below(bucket).into_iter().map(move |osd| (osd, bucket));
        let subtrees: SortedMap<OsdId, i32> = of_level.flat_map(|b| below(b.id)).collect();
        let subtree = |osd: OsdId| subtrees.get(&osd).copied().unwrap_or(osd);
        let own_subtree = subtree(me);
        let up: Vec<OsdId> = map.osds().filter(|o| *o != me && map.is_up(*o)).collect();
        let mut wanted: SortedSet<OsdId> = self.pgs.values().flat_map(|pg| pg.heartbeat_peers()).collect();
        wanted.retain(|o| *o != me && map.is_up(*o));
        wanted.extend(up.iter().find(|o| **o > me).or(up.first()));
        wanted.extend(up.iter().rev().find(|o| **o < me).or(up.last()));
        let mut peers: SortedMap<OsdId, i32> = wanted.into_iter().map(|o| (o, subtree(o))).collect();
        let min_peers =
            (self.cfg.u64("osd_heartbeat_min_peers") as usize).max(self.cfg.u64("mon_osd_min_down_reporters") as usize);
        // The monitors want reports from several subtrees, so there must be peers in enough of them.
        let min_subtrees = self.cfg.u64("mon_osd_min_down_reporters") as usize + 1;
        let mut monitoring: SortedSet<i32> = peers.values().copied().collect();
        let after_me = || up.iter().filter(|o| **o > me).chain(up.iter().filter(|o| **o < me));
        for osd in after_me() {
            if monitoring.len() >= min_subtrees {
                break;
            }
            if monitoring.insert(subtree(*osd)) {
                peers.insert(*osd, subtree(*osd));
            }
        }
        for osd in after_me() {
            if peers.len() >= min_peers {
                break;
            }
            peers.entry(*osd).or_insert_with(|| subtree(*osd));
        }
        let mut sizes: SortedMap<i32, usize> = monitoring.into_iter().map(|subtree| (subtree, 0)).collect();
        peers.values().for_each(|subtree| *sizes.entry(*subtree).or_default() += 1);
        self.heartbeats.set_pingers(peers.len() - sizes.values().max().copied().unwrap_or(0));
        let peers = peers.into_iter().map(|(o, subtree)| {
            let addrs = HbAddrs {
                front: map.hb_front_addrs(o),
                back: map.hb_back_addrs(o),
                cluster: map.cluster_addrs(o),
                public: map.addrs(o),
            };
            (o, Wanted { addrs, is_remote: subtree != own_subtree })
        });
        self.heartbeats.set_peers(peers.collect());
    }
}

fn send_pings(pings: Vec<PingTo>, out: &mut Vec<Output>) {
    for p in pings {
        let via = match p.net {
            HbNet::Back => Endpoint::HbBack,
            HbNet::Front => Endpoint::HbFront,
        };
        if p.new_connection {
            out.push(Output::ClosePeer { via, addrs: p.addrs.clone() });
        }
        let to = Dest::Peer { via, name: EntityName::osd(p.osd), addrs: p.addrs };
        out.push(Output::Send { to, msg: p.ping.into(), after: None });
    }
}
