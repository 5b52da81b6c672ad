//! New OSD maps: how they reach this OSD and its PGs, and how they are passed on to peers and clients that lack them.

use std::sync::Arc;
use std::time::Duration;

use messages::MOSDMap;
use node::{ConnId, Endpoint, Level, Output};
use osdmap::OsdMap;
use types::{Epoch, OsdId, error_chain};

use crate::Osd;
use crate::context::Cx;

/// A monitor that sends this many messages in a row without the next map does not have it. Single ones can cross a request.
const GAPS_MAX: u32 = 10;

/// Which maps there are in the cluster, as far as this OSD knows.
#[derive(Debug, Default)]
pub(crate) struct ClusterMaps {
    /// The oldest map that the monitors still have, as they say.
    pub oldest: Epoch,
    /// The newest map that a monitor or an OSD offered. An epoch that some other message mentions does not count.
    pub newest: Epoch,
    /// The newest epoch that was mentioned anywhere and that the monitors were asked for.
    requested: Epoch,
    /// The monitors' incrementals were of no use, so they were asked for a full map. It may skip epochs.
    full_requested: bool,
    /// How many messages from the monitors in a row lacked the next map.
    gaps: u32,
    /// The session with the monitors has brought no map yet. The OSD does not boot before it does, or before this time.
    pub awaited_until: Option<Duration>,
}

impl Osd {
    /// Asks the monitors for the maps up to an epoch that somebody else has.
    pub(crate) fn request_epoch(&mut self, cx: &mut Cx, epoch: Epoch) {
        if epoch > self.epoch() && epoch > self.cluster_maps.requested {
            self.cluster_maps.requested = epoch;
            self.request_next_maps(cx);
        }
    }

    /// Asks the monitors for all maps after ours, and for ours to compare it ([`crate::forked_maps`]).
    pub(crate) fn request_next_maps(&mut self, cx: &mut Cx) {
        // Otherwise the monitor would send all that waits once more.
        if !self.map_backlog.has_waiting() {
            self.request_maps_from(cx, self.epoch().max(1).into());
        }
    }

    /// Asks the monitors for their newest map, to skip to it.
    fn request_full_map(&mut self, cx: &mut Cx) {
        self.cluster_maps.full_requested = true;
        self.request_maps_from(cx, 0);
    }

    /// A message had later maps but not the next one, or one that cannot be used.
    fn next_map_left_out(&mut self, cx: &mut Cx, from_mon: bool) {
        self.cluster_maps.gaps += u32::from(from_mon);
        if self.cluster_maps.gaps < GAPS_MAX {
            return self.request_next_maps(cx);
        }
        self.cluster_maps.gaps = 0;
        if self.pgs.is_empty() {
            return self.request_full_map(cx);
        }
        let text = format!(
            "the monitor sends no usable maps after epoch {}, and this OSD needs each of them; trying the next monitor. \
             If none has them, see `spirula mon rebuild --help`",
            self.epoch()
        );
        cx.log(Level::Error, text);
        self.map_backlog.forget_waiting();
        self.mon.leave(cx.now, cx.out);
    }

    fn request_maps_from(&mut self, cx: &mut Cx, epoch: u64) {
        self.mon.subscribe("osdmap", epoch, false);
        self.mon.renew(cx.out);
    }

    /// Maps from the monitors or from another OSD.
    pub(crate) fn new_maps(&mut self, cx: &mut Cx, m: &MOSDMap, from_mon: bool) {
        if m.fsid != self.setup.fsid || from_mon && self.stop_if_forked(cx, m) {
            return;
        }
        if from_mon {
            self.cluster_maps.oldest = self.cluster_maps.oldest.max(m.oldest_map);
            self.cluster_maps.awaited_until = None;
            // Old maps may have filled the store, which would not take the new ones.
            self.trim_maps(cx);
        }
        self.cluster_maps.newest = self.cluster_maps.newest.max(m.newest_map);
        let Some(maps) = &mut self.maps else { return };
        // PGs need every map to see who served them in which interval, so epochs are skipped only if no monitor has
        // them any more.
        let has_none = maps.epoch() == 0;
        let before = maps.current().clone();
        let may_skip = has_none || from_mon && (self.cluster_maps.full_requested || m.oldest_map > maps.epoch() + 1);
        let mut added = match maps.add(m, may_skip) {
            Ok(added) => added,
            Err(e) => {
                cx.log(
                    Level::Warn,
                    format!("cannot use the maps that were received, requesting others: {}", error_chain(&e)),
                );
                return match from_mon && self.pgs.is_empty() {
                    true => self.request_full_map(cx),
                    false => self.next_map_left_out(cx, from_mon),
                };
            }
        };
        if added.gap && added.maps.is_empty() {
            return self.next_map_left_out(cx, from_mon);
        }
        if added.maps.is_empty() {
            // It may have waited to compare its newest map.
            return self.try_boot(cx);
        }
        (self.cluster_maps.full_requested, self.cluster_maps.gaps) = (false, 0);
        self.notice_outdated_store(cx, &mut added.txn);
        let bytes = added.txn.data_len();
        let token = self.submit_own(cx, added.txn);
        self.mon_requests.maps_stored = Some(token);
        self.map_backlog.submitted(token, bytes);
        // The next session begins with our newest map again.
        self.mon.sub_got("osdmap", (self.epoch() - 1).into());
        self.heartbeat_peers_changed = true;
        // Must precede anything that PGs send under the new maps, which would be lost with an old session.
        self.close_sessions_with_down_osds(cx, &added.maps);
        self.stop_dialling_old_instances(cx, &before, &added.maps);
        if let Some(newest) = added.maps.last() {
            self.heartbeats.forget_old_clocks(|osd| newest.up_from(osd));
            self.space.new_map(newest);
        }
        self.update_compression(cx);
        self.advance_all(cx, &added.maps);
        self.notify_osd_down(cx, &added.maps);
        self.update_state(cx);
        self.request_up_thru(cx);
        let newest = self.maps.as_ref().map_or(0, |maps| maps.superblock.newest_map);
        if added.gap {
            self.request_next_maps(cx);
        } else if m.newest_map > newest {
            self.request_epoch(cx, m.newest_map);
        }
    }

    /// Ends the sessions with OSDs that one of these maps shows as down, even if a later map shows them up at the same
    /// addresses: they closed their side when they learnt that they were down.
    fn close_sessions_with_down_osds(&mut self, cx: &mut Cx, maps: &[Arc<OsdMap>]) {
        let stale: Vec<ConnId> = self
            .conns
            .iter()
            .filter(|(_, c)| c.via == Endpoint::Cluster && c.peer().name.is_osd())
            .filter(|(id, c)| {
                let osd = c.peer().name.num as OsdId;
                // A peer may know later maps than we do. Only what a map says about this instance counts, and if the
                // peer sent something that needs a later map, the session was made after it came up again.
                maps.iter().any(|map| {
                    let down = map.exists(osd) && map.is_down(osd) && map.cluster_addrs(osd) == c.peer().addrs;
                    down && !self.deferred.has_later_than(**id, map.epoch)
                })
            })
            .map(|(id, _)| *id)
            .collect();
        for conn in stale {
            self.close_session(cx, conn);
        }
    }

    /// Gives up connection attempts to instances that have ended. Whoever listens at their addresses now refuses them,
    /// so they would be retried forever (Ceph: `OSD::note_down_osd`).
    fn stop_dialling_old_instances(&mut self, cx: &mut Cx, before: &Arc<OsdMap>, maps: &[Arc<OsdMap>]) {
        let addresses = |map: &OsdMap, osd: OsdId| {
            [
                (Endpoint::Cluster, map.cluster_addrs(osd)),
                (Endpoint::HbBack, map.hb_back_addrs(osd)),
                (Endpoint::HbFront, map.hb_front_addrs(osd)),
            ]
        };
        let mut before = before;
        for map in maps {
            let ended =
                |osd: &OsdId| before.is_up(*osd) && (map.is_down(*osd) || map.up_from(*osd) != before.up_from(*osd));
            for osd in before.osds().filter(|osd| ended(osd) && *osd != self.setup.whoami) {
                // A ping before the next tick would dial it again.
                self.heartbeats.forget_peer(osd);
                for (via, addrs) in addresses(before, osd) {
                    if !self.conns.values().any(|c| c.via == via && c.peer().addrs == addrs) {
                        cx.out.push(Output::ClosePeer { via, addrs });
                    }
                }
            }
            before = map;
        }
    }

    /// Sends newer maps to the clients whose operations PGs dropped during this input.
    pub(crate) fn share_requested_maps(&mut self, cx: &mut Cx) {
        for (conn, has) in std::mem::take(&mut self.map_shares) {
            self.share_map(cx, conn, has);
        }
    }

    /// Sends newer maps to a peer whose message shows that it has epoch `has`.
    pub(crate) fn share_map(&mut self, cx: &mut Cx, conn: ConnId, has: Epoch) {
        let Some(maps) = &self.maps else { return };
        let Some(c) = self.conns.get_mut(&conn) else { return };
        let since = has.max(c.sent_epoch);
        if since >= maps.epoch() {
            return;
        }
        match maps.share(cx.store, since, self.cluster_maps.oldest) {
            Ok(m) => {
                c.sent_epoch = maps.epoch();
                cx.send(conn, m);
            }
            Err(e) => cx.log(Level::Warn, format!("cannot send maps to {}: {}", c.peer().name, error_chain(&e))),
        }
    }

    /// Deletes maps that no PG here needs and that the monitors have trimmed.
    pub(crate) fn trim_maps(&mut self, cx: &mut Cx) {
        let Some(maps) = &mut self.maps else { return };
        // After a restart a PG continues from the epoch that it has stored, which may be older than its current one.
        let needed = self.pgs.values().map(|pg| pg.stored_at()).min().unwrap_or(maps.epoch());
        let txn = maps.trim(needed.min(self.cluster_maps.oldest));
        if let Some(txn) = txn.or_else(|| maps.trim_stragglers(cx.store, needed)) {
            self.submit_own(cx, txn);
        }
    }
}

#[cfg(test)]
mod tests {
    use osdmap::Incremental;
    use types::{EntityName, PgId, UTime, features};

    use super::*;
    use crate::State;
    use crate::testing::{at, learn, led_by, osd, peer, with_pool};

    #[test]
    fn old_maps_are_deleted_before_new_ones_are_stored() {
        let (osd, store) = osd();
        let mut osd = (2..=100).fold(osd, |osd, epoch| learn(osd, &store, led_by(epoch, 1), 1).0);
        let incs = (101..=140).map(|epoch| (epoch, denc::to_bytes(&led_by(epoch, 1), features::ALL)));
        let m = MOSDMap { incremental_maps: incs.collect(), oldest_map: 90, newest_map: 140, ..MOSDMap::default() };
        let mut out = Vec::new();
        osd.new_maps(&mut Cx { now: at(2), store: &store, out: &mut out }, &m, true);
        let removals = out.iter().filter_map(|output| match output {
            Output::Submit { txn, .. } => {
                Some(txn.ops.iter().filter(|op| matches!(op, os::TxOp::Remove { .. })).count())
            }
            _ => None,
        });
        assert!(removals.take(1).eq([2 * 50]));
    }

    /// In the epoch that the monitor cannot read, another OSD may have written to the PG.
    #[test]
    fn an_osd_with_pgs_skips_no_map_that_a_monitor_left_out() {
        let (osd, store) = osd();
        let mut osd = learn(learn(osd, &store, with_pool(), 1).0, &store, led_by(3, 0), 1).0;
        let cx = &mut Cx { now: at(2), store: &store, out: &mut Vec::new() };
        let id = PgId::new(1, 0).into();
        osd.create_pg(cx, id, pg::EarlyHistory::new(id, 2, UTime::default()));
        osd.mon.set_mons(vec![monclient::MonAddr { rank: 0, addrs: Default::default() }]);
        osd.mon.start(cx.now, cx.out);
        assert!(osd.mon.connected(ConnId(1), &peer(EntityName::mon(0), ""), cx.out));
        let incs = [led_by(4, 0), led_by(5, 1), led_by(6, 0)];
        let mut newest = (**osd.maps.as_ref().unwrap().current()).clone();
        incs.iter().for_each(|inc| newest.apply(inc).unwrap());
        let message = |epochs: &[Epoch]| {
            let incs = incs.iter().filter(|inc| epochs.contains(&inc.epoch));
            let incremental_maps = incs.map(|inc| (inc.epoch, denc::to_bytes(inc, features::ALL))).collect();
            MOSDMap { incremental_maps, oldest_map: 1, newest_map: 6, ..MOSDMap::default() }
        };
        osd.new_maps(cx, &message(&[4, 6]), true);
        for _ in 0..GAPS_MAX {
            assert_eq!(osd.mon.conn(), Some(ConnId(1)));
            osd.new_maps(cx, &MOSDMap { maps: [(6, newest.encode_canonical())].into(), ..message(&[]) }, true);
        }
        assert_eq!((osd.epoch(), osd.mon.conn()), (4, None));
        // The same if the map is there, but cannot be used.
        osd.new_maps(cx, &MOSDMap { incremental_maps: [(5, "junk".into())].into(), ..message(&[]) }, true);
        osd.new_maps(cx, &MOSDMap { maps: [(6, newest.encode_canonical())].into(), ..message(&[]) }, true);
        assert_eq!(osd.epoch(), 4);
        osd.new_maps(cx, &message(&[4, 5, 6]), true);
        assert_eq!(osd.epoch(), 6);
    }

    #[test]
    fn an_osd_that_is_down_is_not_pinged_any_more() {
        let (mut osd, store) = osd();
        let state = std::mem::replace(&mut osd.state, State::Active);
        osd.refresh_heartbeat_peers();
        osd.state = state;
        assert_eq!(osd.heartbeats.peers().len(), 1);
        let map = osd.maps.as_ref().unwrap().current().clone();
        let mut down = Incremental::after(&map);
        down.mark_down(&map, 1);
        assert_eq!(learn(osd, &store, down, 1).0.heartbeats.peers().len(), 0);
    }
}
