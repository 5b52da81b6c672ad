//! How the OSD joins the cluster.
//!
//! It loads its store and asks the monitors for maps. Once it has the newest map it sends `MOSDBoot`, and repeats it in
//! each new session, until a map shows it up at its addresses. If a later map marks it down although it runs, it logs
//! that and boots again.

use std::time::Duration;

use messages::{MOSDBoot, Paxos};
use node::{Level, Output};
use sorted::SortedMap;
use types::options::Source;
use types::{error_chain, features};

use crate::context::Cx;
use crate::maps::Maps;
use crate::{Osd, State, Timer};

/// How long to wait for a map that shows the OSD up before `MOSDBoot` is repeated: a new leader among the monitors does
/// not know requests that the old one received.
const BOOT_TIMEOUT: Duration = Duration::from_secs(10);

impl Osd {
    pub(crate) fn start(&mut self, cx: &mut Cx) {
        let me = self.setup.whoami;
        self.delay_recovery(cx.now);
        // The logs of PGs may arrive before the first tick.
        self.note_fullness(cx);
        match Maps::load(cx.store) {
            Err(e) => {
                let why = error_chain(&e);
                let text = format!("osd.{me}: cannot use its store: {why} (`spirula store repair` says what helps)");
                return cx.fail(text);
            }
            Ok(None) => {
                let (maps, txn) = Maps::mkfs(me, self.setup.fsid, self.setup.osd_fsid);
                self.submit_own(cx, txn);
                self.maps = Some(maps);
            }
            Ok(Some(maps)) => {
                let sb = &maps.superblock;
                if (sb.whoami, sb.cluster_fsid, sb.osd_fsid) != (me, self.setup.fsid, self.setup.osd_fsid) {
                    let text = format!(
                        "osd.{me}: the store belongs to osd.{} ({}) of cluster {}: nothing was changed; give this OSD \
                         its own folder",
                        sb.whoami, sb.osd_fsid, sb.cluster_fsid
                    );
                    return cx.fail(text);
                }
                self.epoch_at_start = maps.epoch();
                self.maps = Some(maps);
                self.update_compression(cx);
                self.send_memory_limits(cx);
                if let Err(text) = self.load_pgs(cx) {
                    return cx.fail(format!("osd.{me}: {text}"));
                }
            }
        }
        self.mon.set_fsid(self.setup.fsid);
        self.mon.subscribe("osdmap", self.epoch().max(1).into(), false);
        self.mon.subscribe("monmap", 0, false);
        self.mon.subscribe("mgrmap", 0, false);
        self.mon.subscribe("config", 0, false);
        self.mon.subscribe("osd_pg_creates", 0, false);
        self.mon.start(cx.now, cx.out);
        self.plan_tick(cx.now);
    }

    /// Sends `MOSDBoot` if this OSD has the newest map and is down in it.
    pub(crate) fn try_boot(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let map = maps.current();
        let me = self.setup.whoami;
        if self.state != State::PreBoot
            || self.disk_latency.hangs
            || self.mon.conn().is_none()
            || map.epoch == 0
            || map.epoch < self.cluster_maps.newest
            || self.map_backlog.has_waiting()
            || self.cluster_maps.awaited_until.is_some_and(|until| cx.now.mono < until)
        {
            return;
        }
        if !map.exists(me) || map.is_destroyed(me) {
            return cx.log(
                Level::Warn,
                format!("osd.{me} is not in the map: register it with `ceph osd new {} {me}`", self.setup.osd_fsid),
            );
        }
        if map.test_flag(osdmap::flag::NOUP) || map.state(me) & osdmap::state::NOUP != 0 {
            return;
        }
        self.state = State::Booting { until: cx.now.mono + BOOT_TIMEOUT, epoch: map.epoch };
        let l = &self.setup.listening;
        let boot = MOSDBoot {
            paxos: Paxos { version: map.epoch.into(), ..Paxos::default() },
            sb: maps.superblock.clone(),
            hb_back_addrs: l.published(l.hb_back),
            cluster_addrs: l.published(l.cluster),
            // If it was up before, it was wrongly marked down, and gets more time to answer from now on.
            boot_epoch: self.boot_epoch,
            hb_front_addrs: l.published(l.hb_front),
            metadata: self.metadata(),
            osd_features: features::ALL,
        };
        self.mon.send(boot, cx.out);
        self.timers.set(Timer::Tick, cx.now.mono + Duration::from_secs(1));
    }

    /// Changes the state if the newest map shows the OSD up or down.
    pub(crate) fn update_state(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let (me, map) = (self.setup.whoami, maps.current().clone());
        let is_up = map.is_up(me) && map.addrs(me).0.contains(&self.setup.listening.public);
        // The flag stays in the map until the next process boots.
        let must_stop = map.state(me) & osdmap::state::STOP != 0 && self.boot_epoch != 0;
        match self.state {
            State::PreBoot | State::Booting { .. } | State::WaitingForHealthy if must_stop => self.stop_as_told(cx),
            State::PreBoot | State::Booting { .. } if is_up => {
                self.state = State::Active;
                if self.boot_epoch == 0 {
                    self.boot_epoch = map.up_from(me);
                }
                self.mark_mounted(cx, map.up_from(me));
                self.heartbeat_peers_changed = true;
                self.timers.set(Timer::Beacon, cx.now.mono);
                cx.log(Level::Info, format!("osd.{me} is up since epoch {}", map.up_from(me)));
                self.activate_all(cx);
            }
            State::PreBoot => self.try_boot(cx),
            State::Booting { .. } if map.test_flag(osdmap::flag::NOUP) => self.state = State::PreBoot,
            // An earlier process had come up without storing that map. The monitors ignore what was sent before it.
            State::Booting { epoch, .. } if map.up_from(me) > epoch => {
                self.state = State::PreBoot;
                self.try_boot(cx);
            }
            State::Booting { .. } => {}
            State::Active if !is_up => {
                let epoch = map.epoch;
                if map.exists(me) {
                    let down_at = map.info(me).down_at;
                    self.cluster_log.warn(cx.now, format!("Map e{epoch} wrongly marked me down at e{down_at}"));
                }
                self.heartbeats.forget();
                self.close_osd_sessions(cx, &map);
                if must_stop {
                    return self.stop_as_told(cx);
                }
                if let Some(why) = self.markdowns.note(cx.now.mono, &self.cfg) {
                    return self.stop_flapping(cx, why);
                }
                self.state = State::WaitingForHealthy;
                self.heartbeat_peers_changed = true;
                self.refresh_heartbeat_peers();
                self.heartbeats.ping_now();
                self.ping_round(cx);
                self.boot_if_healthy(cx);
            }
            State::Active | State::WaitingForHealthy => {}
            State::Stopping { .. } if !map.is_up(me) => self.exit(cx),
            State::Stopping { .. } => {}
        }
    }

    fn stop_as_told(&self, cx: &mut Cx) {
        cx.log(Level::Info, format!("osd.{} was told to stop (`ceph osd stop`)", self.setup.whoami));
        cx.out.push(Output::Exit { code: 0 });
    }

    /// As in Ceph, the exit code is 0, so that a supervisor does not restart the OSD.
    fn stop_flapping(&mut self, cx: &mut Cx, why: String) {
        self.report_error(cx, format!("osd.{}: {why}", self.setup.whoami));
        cx.out.push(Output::Exit { code: 0 });
    }

    /// After being marked down although it runs, the OSD boots again only when enough peers answer its pings. Otherwise
    /// it is the one that is cut off, and would be marked down again (Ceph: `OSD::start_waiting_for_healthy`).
    pub(crate) fn boot_if_healthy(&mut self, cx: &mut Cx) {
        if self.state != State::WaitingForHealthy || self.disk_latency.hangs {
            return;
        }
        if let Err((healthy, all)) = self.heartbeats.healthy(cx.now)
            && self.markdowns.any(cx.now.mono, &self.cfg)
        {
            let text = format!("osd.{}: not booting yet: {healthy} of {all} peers answer", self.setup.whoami);
            return cx.log(Level::Debug, text);
        }
        self.heartbeats.forget();
        self.state = State::PreBoot;
        // An earlier `MOSDBoot` may have reached the monitors late, so that the map shows it up again already.
        self.update_state(cx);
    }

    fn mark_mounted(&mut self, cx: &mut Cx, up_from: types::Epoch) {
        let Some(maps) = &mut self.maps else { return };
        if maps.superblock.mounted >= up_from {
            return;
        }
        maps.superblock.mounted = up_from;
        maps.superblock.clean_thru = up_from;
        let mut txn = os::Transaction::new();
        maps.write_superblock(&mut txn);
        self.submit_own(cx, txn);
    }

    /// `MConfig`: the options from the monitors' configuration database, which replace those of the last message.
    pub(crate) fn apply_config(&mut self, cx: &mut Cx, values: &SortedMap<String, String>) {
        let refused = self.cfg.replace(Source::Mon, values.iter().map(|(k, v)| (k.as_str(), v.as_str())));
        for e in refused {
            cx.log(Level::Warn, format!("ignoring a value from the configuration database: {e}"));
        }
        self.configure(cx.now);
        self.update_compression(cx);
        self.send_memory_limits(cx);
    }

    /// What `osd metadata` shows. The driver provides what concerns the host.
    fn metadata(&self) -> SortedMap<String, String> {
        let l = &self.setup.listening;
        let mut m = self.setup.metadata.clone();
        let mut put = |k: &str, v: String| {
            m.insert(k.to_owned(), v);
        };
        put("back_addr", l.published(l.cluster).in_brackets());
        put("front_addr", l.published(l.public).in_brackets());
        put("hb_back_addr", l.published(l.hb_back).in_brackets());
        put("hb_front_addr", l.published(l.hb_front).in_brackets());
        put("hostname", self.setup.hostname.clone());
        put("ceph_version", types::version::full());
        put("ceph_version_short", types::version::short().to_owned());
        put("ceph_release", types::version::RELEASE.to_owned());
        // Proxmox, Rook and Ceph's dashboards know only names of Ceph's stores.
        put("osd_objectstore", "bluestore".to_owned());
        m
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use messages::{Body, Message};
    use monclient::{MonAddr, MonClient};
    use node::{ConnId, Peer};
    use osdmap::Incremental;
    use types::{EntityAddrVec, EntityName, Uuid, osd_state};

    use super::*;
    use crate::markdowns::Markdowns;
    use crate::testing::{at, learn, osd};

    #[test]
    fn an_osd_knows_that_its_disk_is_full_before_its_first_tick() {
        let (mut osd, mut store) = osd();
        store.set_size(1);
        osd.start(&mut Cx { now: at(1), store: &store, out: &mut Vec::new() });
        let push = messages::MOSDPGPush { pushes: vec![Default::default()], ..Default::default() };
        assert!(!osd.space.fits_push(&push, || 0));
    }

    #[test]
    fn an_osd_that_is_up_again_before_it_has_checked_its_peers_serves_after_that() {
        let (osd, store) = osd();
        let boots = |epoch| {
            let mut inc = Incremental::new(Uuid::default(), epoch);
            inc.new_up_client.insert(0, node::Listening::default().public.into());
            inc
        };
        let (osd, _) = learn(osd, &store, boots(2), 1);
        assert_eq!(osd.state, State::Active);
        let mut down = Incremental::new(Uuid::default(), 3);
        down.new_state.insert(0, osd_state::UP);
        let (mut osd, _) = learn(osd, &store, down, 2);
        osd.state = State::WaitingForHealthy;
        // The monitors have handled a repeated `MOSDBoot`.
        let (mut osd, _) = learn(osd, &store, boots(4), 3);
        osd.markdowns = Markdowns::default();
        osd.boot_if_healthy(&mut Cx { now: at(4), store: &store, out: &mut Vec::new() });
        assert_eq!(osd.state, State::Active);
    }

    #[test]
    fn only_a_process_that_was_up_says_that_it_was_wrongly_marked_down() {
        let (osd, store) = osd();
        let boot_epoch = |osd: &mut Osd| {
            let mut out = Vec::new();
            osd.state = State::PreBoot;
            osd.try_boot(&mut Cx { now: at(1), store: &store, out: &mut out });
            out.into_iter().find_map(|output| match output {
                Output::Send { msg: Message { body: Body::MOSDBoot(m), .. }, .. } => Some(m.boot_epoch),
                _ => None,
            })
        };
        let mut exists = Incremental::new(Uuid::default(), 2);
        exists.new_state.insert(0, osd_state::EXISTS);
        let (mut osd, _) = learn(osd, &store, exists, 1);
        open_session(&mut osd);
        assert_eq!(boot_epoch(&mut osd), Some(0), "it has been down since before this process began");
        let mut up = Incremental::new(Uuid::default(), 3);
        up.new_up_client.insert(0, node::Listening::default().public.into());
        let (osd, _) = learn(osd, &store, up, 2);
        let mut down = Incremental::new(Uuid::default(), 4);
        down.new_state.insert(0, osd_state::UP);
        let (mut osd, _) = learn(osd, &store, down, 3);
        assert_eq!(boot_epoch(&mut osd), Some(3));
    }

    #[test]
    fn an_osd_boots_when_the_monitors_have_shown_the_same_map_or_none_for_a_while() {
        let mut exists = Incremental::new(Uuid::default(), 2);
        exists.new_state.insert(0, osd_state::EXISTS);
        let forked = Incremental { modified: types::UTime { sec: 1, nsec: 0 }, ..exists.clone() };
        for (shown, secs, boots) in
            [(None, 1, false), (None, 5, true), (Some(&exists), 1, true), (Some(&forked), 1, false)]
        {
            let (osd, store) = osd();
            let (mut osd, _) = learn(osd, &store, exists.clone(), 1);
            open_session(&mut osd);
            osd.await_first_map(&Cx { now: at(1), store: &store, out: &mut Vec::new() });
            match shown {
                Some(inc) => (osd, _) = learn(osd, &store, inc.clone(), secs),
                None => osd.try_boot(&mut Cx { now: at(secs), store: &store, out: &mut Vec::new() }),
            }
            assert_eq!(matches!(osd.state, State::Booting { .. }), boots, "{:?} after {secs} s", osd.state);
        }
    }

    #[test]
    fn a_boot_message_that_the_monitors_ignore_is_sent_again_with_the_newest_map() {
        let (osd, store) = osd();
        let mut exists = Incremental::new(Uuid::default(), 2);
        exists.new_state.insert(0, osd_state::EXISTS);
        let (mut osd, _) = learn(osd, &store, exists, 1);
        open_session(&mut osd);
        osd.try_boot(&mut Cx { now: at(1), store: &store, out: &mut Vec::new() });
        assert_matches!(osd.state, State::Booting { epoch: 2, .. });
        let mut earlier = Incremental::new(Uuid::default(), 3);
        earlier.new_up_client.insert(0, EntityAddrVec::default());
        let (osd, _) = learn(osd, &store, earlier, 2);
        assert_matches!(osd.state, State::Booting { epoch: 3, .. });
    }

    #[test]
    fn an_osd_that_is_down_stops_when_told_to_unless_it_has_just_been_started() {
        let (osd, store) = osd();
        let mut stop = Incremental::new(Uuid::default(), 2);
        stop.new_state.insert(0, osd_state::EXISTS | osd_state::STOP);
        let (mut osd, _) = learn(osd, &store, stop, 1);
        let exits = [0, 1].map(|boot_epoch| {
            let mut out = Vec::new();
            (osd.state, osd.boot_epoch) = (State::PreBoot, boot_epoch);
            osd.update_state(&mut Cx { now: at(2), store: &store, out: &mut out });
            out.iter().any(|output| matches!(output, Output::Exit { code: 0 }))
        });
        assert_eq!(exits, [false, true]);
    }

    fn open_session(osd: &mut Osd) {
        let (mut out, addrs) = (Vec::new(), EntityAddrVec::default());
        osd.mon = MonClient::new(vec![MonAddr { rank: 0, addrs: addrs.clone() }], "h", 0);
        osd.mon.start(at(1), &mut out);
        let (name, entity, caps) = (EntityName::mon(0), String::new(), String::new());
        let peer = Peer { name, addrs, features: 0, global_id: 0, entity, caps };
        assert!(osd.mon.connected(ConnId(1), &peer, &mut out));
    }
}
