//! What the OSD regularly sends to the monitors or needs from them: beacons, `up_thru` and `pg_temp`.
//!
//! A request is repeated until a map shows that it was granted. So are reports of new PGs, in each session.

use std::time::Duration;

use messages::{MOSDAlive, MOSDBeacon, MOSDPGCreated, MOSDPGTemp, Message, Paxos};
use node::{Dest, Output, Token};
use sorted::{SortedMap, SortedSet};
use types::{Epoch, OsdId, PgId, pool};

use crate::context::Cx;
use crate::{Osd, State, Timer};

/// How long to wait for a map before a request is repeated.
const REPEAT: Duration = Duration::from_secs(5);

/// Requests that the map does not show yet.
#[derive(Debug, Default)]
pub(crate) struct MonRequests {
    /// The highest epoch that a PG needs as `up_thru`.
    up_thru: Epoch,
    /// The acting sets that PGs ask for, and whether they insist.
    pub pg_temp: SortedMap<PgId, (Vec<OsdId>, bool)>,
    repeat_at: Option<Duration>,
    /// The transaction with the newest map.
    pub maps_stored: Option<Token>,
    /// New PGs that were reported. The monitors may not know of all of them until their pool is complete.
    created: SortedSet<PgId>,
}

impl Osd {
    pub(crate) fn send_beacon(&mut self, cx: &mut Cx) {
        let interval = self.cfg.secs("osd_beacon_report_interval").max(Duration::from_secs(1));
        self.timers.set(Timer::Beacon, cx.now.mono + interval);
        if self.state != State::Active {
            return;
        }
        // Only primaries know when their PGs were last clean.
        let led: Vec<_> = self.pgs.values().filter(|pg| pg.is_primary()).collect();
        let beacon = MOSDBeacon {
            paxos: Paxos { version: self.epoch().into(), ..Paxos::default() },
            pgs: led.iter().map(|pg| pg.id().pgid).collect(),
            min_last_epoch_clean: led.iter().map(|pg| pg.last_epoch_clean()).min().unwrap_or(self.epoch()),
            osd_beacon_report_interval: interval.as_secs() as u32,
            ..MOSDBeacon::default()
        };
        self.mon.send(beacon, cx.out);
    }

    /// A PG becomes active only after a map shows that this OSD was up in the PG's interval.
    pub(crate) fn need_up_thru(&mut self, cx: &mut Cx, want: Epoch) {
        if want > self.mon_requests.up_thru {
            self.mon_requests.up_thru = want;
            self.request_up_thru(cx);
        }
    }

    pub(crate) fn request_up_thru(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let map = maps.current();
        if self.state == State::Active && map.info(self.setup.whoami).up_thru < self.mon_requests.up_thru {
            let paxos = Paxos { version: map.epoch.into(), ..Paxos::default() };
            self.send_after_maps(cx, MOSDAlive { paxos, want: self.mon_requests.up_thru }.into());
        }
    }

    /// Sends a request that raises `up_thru`, which must never be an epoch that a crash can take from the store (see
    /// [`crate::outdated_store`]). Without a session nothing is sent, as each new one begins with these requests.
    fn send_after_maps(&self, cx: &mut Cx, msg: Message) {
        if let Some(conn) = self.mon.conn() {
            cx.out.push(Output::Send { to: Dest::Conn(conn), msg, after: self.mon_requests.maps_stored });
        }
    }

    /// Reports a PG that was created. Until the monitors know of all of a pool's PGs, its `pg_num` cannot change.
    pub(crate) fn pg_created(&mut self, cx: &mut Cx, pgid: PgId) {
        self.forget_complete_pools();
        self.mon_requests.created.insert(pgid);
        self.send_created(cx, pgid);
    }

    /// Repeats the reports of new PGs, since the last session with the monitors may have lost them.
    pub(crate) fn resend_created(&mut self, cx: &mut Cx) {
        self.forget_complete_pools();
        for pgid in self.mon_requests.created.clone() {
            self.send_created(cx, pgid);
        }
    }

    fn send_created(&mut self, cx: &mut Cx, pgid: PgId) {
        let paxos = Paxos { version: self.epoch().into(), ..Paxos::default() };
        self.mon.send(MOSDPGCreated { paxos, pgid }, cx.out);
    }

    fn forget_complete_pools(&mut self) {
        let Some(maps) = &self.maps else { return };
        let is_incomplete = |id| maps.current().pool(id).is_some_and(|p| p.has_flag(pool::flag::CREATING));
        self.mon_requests.created.retain(|pgid| is_incomplete(pgid.pool));
    }

    /// Repeats requests that no map shows as granted. The leader may have failed before they were committed, or dropped
    /// them because of the map that it had.
    pub(crate) fn repeat_mon_requests(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let needs_up_thru = maps.current().info(self.setup.whoami).up_thru < self.mon_requests.up_thru;
        if self.state != State::Active || !needs_up_thru && self.mon_requests.pg_temp.is_empty() {
            self.mon_requests.repeat_at = None;
        } else if *self.mon_requests.repeat_at.get_or_insert(cx.now.mono + REPEAT) <= cx.now.mono {
            self.mon_requests.repeat_at = Some(cx.now.mono + REPEAT);
            self.request_up_thru(cx);
            self.send_pg_temp(cx);
        }
    }

    pub(crate) fn send_pg_temp(&mut self, cx: &mut Cx) {
        if self.mon_requests.pg_temp.is_empty() {
            return;
        }
        for forced in [false, true] {
            let wanted = self.mon_requests.pg_temp.iter().filter(|(_, (_, f))| *f == forced);
            let pg_temp: SortedMap<_, _> = wanted.map(|(id, (want, _))| (*id, want.clone())).collect();
            if !pg_temp.is_empty() {
                let epoch = self.epoch();
                let paxos = Paxos { version: epoch.into(), ..Paxos::default() };
                self.send_after_maps(cx, MOSDPGTemp { paxos, map_epoch: epoch, pg_temp, forced }.into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use messages::Body;
    use monclient::{MonAddr, MonClient};
    use node::{ConnId, Endpoint, Peer};
    use osdmap::Incremental;
    use types::{EntityAddrVec, EntityName, PgPool, Uuid};

    use super::*;
    use crate::testing::{at, learn, osd};

    fn reports(out: &[Output]) -> usize {
        let is_report =
            |o: &&Output| matches!(o, Output::Send { msg: Message { body: Body::MOSDPGCreated(_), .. }, .. });
        out.iter().filter(is_report).count()
    }

    #[test]
    fn a_new_pg_is_reported_in_each_session_until_its_pool_is_complete() {
        let (osd, store) = osd();
        let with_pool = |epoch, flags| {
            let mut inc = Incremental::new(Uuid::default(), epoch);
            inc.new_pools.insert(1, PgPool { kind: 1, size: 1, pg_num: 1, pgp_num: 1, flags, ..PgPool::default() });
            inc
        };
        let new_session = |osd: &mut Osd, conn| {
            let (mut out, addrs) = (Vec::new(), EntityAddrVec::default());
            let cx = &mut Cx { now: at(2), store: &store, out: &mut out };
            osd.mon.start(cx.now, cx.out);
            let (name, entity, caps) = (EntityName::mon(0), String::new(), String::new());
            let peer = Peer { name, addrs, features: 0, global_id: 0, entity, caps };
            osd.connected(cx, ConnId(conn), Endpoint::Public, peer, false);
            reports(&out)
        };
        let (mut osd, _) = learn(osd, &store, with_pool(2, pool::flag::CREATING), 1);
        osd.mon = MonClient::new(vec![MonAddr { rank: 0, addrs: EntityAddrVec::default() }], "h", 0);
        assert_eq!(new_session(&mut osd, 1), 0);
        let mut out = Vec::new();
        osd.pg_created(&mut Cx { now: at(2), store: &store, out: &mut out }, PgId::new(1, 0));
        assert_eq!(reports(&out), 1);
        assert_eq!(new_session(&mut osd, 2), 1);
        let (mut osd, _) = learn(osd, &store, with_pool(3, 0), 3);
        assert_eq!(new_session(&mut osd, 3), 0);
    }
}
