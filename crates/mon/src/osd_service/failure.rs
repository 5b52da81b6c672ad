//! Decides that an OSD is down: enough of its peers, in different places, have reported for long enough that it does not
//! answer (Ceph: `OSDMonitor::check_failure`).
//!
//! Unlike in Ceph, reports have different weights:
//! - A reporter that has lost most of its own peers ([`MOSDFailure::ISOLATED`]) is probably the one that is isolated. Its
//!   report only counts if the OSD has sent nothing to the monitor or the manager since it is said to have failed: two
//!   healthy OSDs that cannot reach each other report each other.
//! - A refused connection may be due to a firewall. It proves that the OSD is dead if its sessions with the monitor and the
//!   manager have ended, too. An OSD that is refused to reporters from enough places is down, but may still answer clients.
//!   So may one that has never connected to this leader: it may be stopped for a while, or unable to reach the monitors.
//!
//! Reports are only in the leader's memory. A new leader gets them again (`forward.rs`).

use std::time::Duration;

use messages::{ClogLevel, MOSDBeacon, MOSDFailure};
use node::ConnId;
use osdmap::{OsdMap, flag, state};
use sorted::{SortedMap, SortedSet};
use types::OsdId;

use super::location;
use crate::core::{Cx, Mon};

/// The report of one OSD about another.
#[derive(Debug, Clone, Copy)]
struct Report {
    /// When the OSD last answered.
    since: Duration,
    isolated: bool,
    /// When connections were first refused, if they are.
    refused: Option<Duration>,
}

/// The reports about one OSD, by reporter.
#[derive(Debug, Default)]
pub struct Failure {
    reports: SortedMap<OsdId, Report>,
}

impl Failure {
    /// The times from which refused connections count.
    pub fn refusals(&mut self) -> impl Iterator<Item = &mut Duration> {
        self.reports.values_mut().filter_map(|r| r.refused.as_mut())
    }
}

/// After a refused connection, an OSD with a session is down if it does not send its next report to the manager, and nothing
/// else, even though that is late by this time.
const REPORT_LATE: Duration = Duration::from_secs(3);
/// When a process ends, this monitor notices the end of its sessions no later than this after the first report.
const SESSION_END: Duration = Duration::from_secs(1);
/// How long OSDs may need to connect to a new leader.
const CONNECT_GRACE: Duration = Duration::from_secs(6);

impl Mon {
    pub(super) fn osd_failure(&mut self, cx: &mut Cx, conn: ConnId, m: &MOSDFailure) {
        let target = m.target_osd;
        let Some(reporter) = self.reporter(conn) else { return };
        if m.fsid != self.setup.fsid || reporter == target {
            return;
        }
        let map = self.state.osdmap.clone();
        if !map.is_up(target) || map.addrs(target) != m.target_addrs {
            // The report is about another instance of the OSD, so the reporter has an old map.
            return self.send_maps(cx, conn, m.epoch.saturating_add(1));
        }
        if m.flags & MOSDFailure::FAILED == 0 {
            return self.withdraw_report(target, reporter);
        }
        let silent = Duration::from_secs(u64::try_from(m.failed_for).unwrap_or(0));
        let since = cx.now.mono.saturating_sub(silent);
        let isolated = m.flags & MOSDFailure::ISOLATED != 0;
        let refused = (m.flags & MOSDFailure::IMMEDIATE != 0).then_some(cx.now.mono);
        let failure = self.osd.failures.entry(target).or_default();
        let report = failure.reports.entry(reporter).or_insert(Report { since, isolated, refused });
        report.isolated = isolated;
        report.refused = report.refused.or(refused);
        if isolated {
            // It was already isolated when it sent its earlier reports.
            self.osd.failures.values_mut().filter_map(|f| f.reports.get_mut(&reporter)).for_each(|r| r.isolated = true);
        }
        self.check_failure(cx, target);
    }

    fn withdraw_report(&mut self, target: OsdId, reporter: OsdId) {
        if let Some(failure) = self.osd.failures.get_mut(&target) {
            failure.reports.remove(&reporter);
            if failure.reports.is_empty() {
                self.osd.failures.remove(&target);
            }
        }
    }

    pub(super) fn check_failures(&mut self, cx: &mut Cx) {
        for osd in self.osd.failures.keys().copied().collect::<Vec<_>>() {
            self.check_failure(cx, osd);
        }
    }

    fn check_failure(&mut self, cx: &mut Cx, osd: OsdId) {
        if cx.now.mono < self.osd.catching_up || !self.can_mark_down(osd) {
            return;
        }
        let map = self.state.osdmap.clone();
        let Some(failure) = self.osd.failures.get_mut(&osd) else { return };
        failure.reports.retain(|reporter, _| map.exists(*reporter));
        if let Some((by, is_dead)) = self.refusal(cx, osd) {
            let text = format!("osd.{osd} failed ({}) (connection refused reported by osd.{by})", location(&map, osd));
            self.pending.clog(ClogLevel::Info, text);
            let next = self.map();
            next.mark_down(cx.now.wall, osd);
            if is_dead {
                // PGs do not have to wait for its leases (Ceph: `OSDMonitor::force_failure`).
                next.inc.xinfo_mut(&map, osd).dead_epoch = map.epoch + 1;
            }
        } else if let Some(why) = self.timed_out(cx, osd, false).or_else(|| self.timed_out(cx, osd, true)) {
            self.pending.clog(ClogLevel::Info, format!("osd.{osd} failed ({}) ({why})", location(&map, osd)));
            self.map().mark_down(cx.now.wall, osd);
        }
    }

    /// The reporter of a refused connection, if the OSD is down because of it, and whether its process has ended.
    fn refusal(&self, cx: &Cx, osd: OsdId) -> Option<(OsdId, bool)> {
        let reports = &self.osd.failures.get(&osd)?.reports;
        let refused: SortedMap<OsdId, Duration> =
            reports.iter().filter(|(_, r)| !r.isolated).filter_map(|(osd, r)| Some((*osd, r.refused?))).collect();
        let (by, first) = refused.iter().min_by_key(|(_, at)| **at)?;
        let heard_since = self.osd.last_heard.get(&osd).is_some_and(|at| at > first);
        let grace = Duration::from_secs(self.mgr.stats_period().into()) + REPORT_LATE;
        let refused_for = cx.now.mono.saturating_sub(*first);
        let silent = !self.mgr.is_stopped() && refused_for >= grace && !heard_since;
        let needed = self.config.u64("mon_osd_min_down_reporters").max(2);
        let confirmed = refused_for >= SESSION_END && self.places(refused.keys()).len() as u64 >= needed;
        let has_left = self.has_left(cx, osd);
        let is_dead = has_left && self.osd.disconnected.contains(&osd);
        (has_left || confirmed || silent).then_some((*by, is_dead))
    }

    /// Whether the instance that is up has no session any more with this monitor, nor with the manager. An OSD may be connected
    /// to any monitor, but all are connected to the manager, which is in the leader's process.
    fn has_left(&self, cx: &Cx, osd: OsdId) -> bool {
        let has_come = self.osd.disconnected.contains(&osd)
            || self.leading_since.is_some_and(|began| cx.now.mono.saturating_sub(began.mono) >= CONNECT_GRACE);
        let would_be_here = self.log.members().len() == 1 || !self.mgr.is_stopped();
        has_come && would_be_here && !self.is_connected(osd)
    }

    /// Whether the instance that is up has a session with this monitor or the manager.
    pub(super) fn is_connected(&self, osd: OsdId) -> bool {
        let (name, addrs) = (types::EntityName::osd(osd), self.state.osdmap.addrs(osd));
        let here = self.sessions.iter().any(|(_, s)| s.peer.name == name && s.peer.addrs == addrs);
        here || self.mgr.is_connected(osd, &addrs)
    }

    /// The different places of these OSDs.
    fn places<'a>(&self, osds: impl IntoIterator<Item = &'a OsdId>) -> SortedSet<String> {
        let level = self.config.str("mon_osd_reporter_subtree_level");
        osds.into_iter().map(|osd| place(&self.state.osdmap, *osd, level)).collect()
    }

    /// A description of the failure, if enough reporters say that the OSD has not answered for long enough. `all`: includes
    /// reports of isolated OSDs, if the OSD is silent to the monitor, too.
    fn timed_out(&self, cx: &Cx, osd: OsdId, all: bool) -> Option<String> {
        let reports = &self.osd.failures.get(&osd)?.reports;
        let counted = reports.iter().filter(|(_, r)| all || !r.isolated);
        let since = counted.clone().map(|(_, r)| r.since).max()?;
        let reporters: Vec<OsdId> = counted.map(|(reporter, _)| *reporter).collect();
        let places = self.places(&reporters).len();
        let failed_for = cx.now.mono.saturating_sub(since).as_secs_f64();
        let mut grace = self.grace(cx, osd, &reporters, failed_for);
        if all {
            // A healthy OSD needs time to send something.
            grace *= 1.25;
        }
        let enough = failed_for >= grace && places as u64 >= self.config.u64("mon_osd_min_down_reporters");
        if !enough || all && !self.is_silent_here(cx, osd, since) {
            return None;
        }
        let level = self.config.str("mon_osd_reporter_subtree_level");
        Some(format!("{places} reporters from different {level} after {failed_for:.6} >= grace {grace:.6}"))
    }

    /// Whether the OSD has also sent nothing to the monitor and the manager since `since`. Its most frequent messages are
    /// those to the manager, so this cannot be known without one, nor for some time after this monitor became the leader.
    fn is_silent_here(&self, cx: &Cx, osd: OsdId, since: Duration) -> bool {
        let grace = self.config.secs("osd_heartbeat_grace");
        let listening = !self.mgr.is_stopped()
            && self.leading_since.is_some_and(|began| cx.now.mono.saturating_sub(began.mono) >= grace * 2);
        // It may have failed up to one ping interval after the last ping that it answered.
        listening && self.osd.last_heard.get(&osd).is_none_or(|at| *at <= since + grace / 4)
    }

    /// How many seconds an OSD may be silent: more if it or the reporters were wrongly marked down before. The effect
    /// decreases over time.
    fn grace(&self, cx: &Cx, osd: OsdId, reporters: &[OsdId], failed_for: f64) -> f64 {
        let grace = self.config.f64("osd_heartbeat_grace");
        if !self.config.bool("mon_osd_adjust_heartbeat_grace") {
            return grace;
        }
        let map = &self.state.osdmap;
        let age = |osd: OsdId| cx.now.wall.since(map.xinfo(osd).down_stamp).as_secs_f64();
        let peers: f64 = reporters.iter().map(|r| self.laggy_secs(*r, age(*r))).sum();
        grace + self.laggy_secs(osd, failed_for) + peers / reporters.len().max(1) as f64
    }

    /// The number of seconds for which this OSD is likely to be silent without being down, from its history.
    pub(super) fn laggy_secs(&self, osd: OsdId, age: f64) -> f64 {
        let decay = 0.5f64.ln() / self.config.f64("mon_osd_laggy_halflife").max(1.0);
        let x = self.state.osdmap.xinfo(osd);
        (age * decay).exp() * f64::from(x.laggy_interval) * f64::from(x.laggy_probability)
    }

    /// Whether an OSD may be marked down: not with `nodown`, and not if too few are up (Ceph: `OSDMonitor::can_mark_down`).
    pub(super) fn can_mark_down(&mut self, osd: OsdId) -> bool {
        let least = self.config.f64("mon_osd_min_up_ratio");
        if self.state.osdmap.is_forbidden(osd, flag::NODOWN, state::NODOWN) {
            return false;
        }
        let map = self.map();
        if !map.is_up(osd) {
            return false;
        }
        let all = map.osds().count();
        let up = map.osds().filter(|o| map.is_up(*o)).count();
        all > 0 && up as f64 / all as f64 >= least
    }

    pub(super) fn osd_beacon(&mut self, cx: &mut Cx, conn: ConnId, m: &MOSDBeacon) {
        let name = self.sessions.get(conn).map(|session| session.peer.name).filter(|name| name.is_osd());
        let Some(sender) = name.and_then(|name| OsdId::try_from(name.num).ok()) else { return };
        if self.refuse_if_ahead(cx, conn, sender, m.paxos.version.try_into().unwrap_or(0)) {
            return;
        }
        if let Some(osd) = self.reporter(conn) {
            self.osd.beacon(cx.now, osd, m.osd_beacon_report_interval);
            self.osd.clean_epochs.report(osd, m);
        }
    }

    /// Marks OSDs down that nobody reports and that send no beacons.
    pub(super) fn check_beacons(&mut self, cx: &mut Cx) {
        if cx.now.mono < self.osd.catching_up {
            return;
        }
        let timeout = self.config.secs("mon_osd_report_timeout");
        let silent = |(heard, interval): &(Duration, u32)| {
            let limit = timeout.max(Duration::from_secs(u64::from(*interval) * 2));
            cx.now.mono.saturating_sub(*heard) > limit
        };
        let late: Vec<OsdId> = self.osd.beacons.iter().filter(|(_, h)| silent(h)).map(|(osd, _)| *osd).collect();
        for osd in late {
            if self.can_mark_down(osd) {
                let heard = self.osd.beacons[&osd].0;
                let secs = cx.now.mono.saturating_sub(heard).as_secs_f64();
                let text = format!("osd.{osd} marked down after no beacon for {secs:.6} seconds");
                self.pending.clog(ClogLevel::Info, text);
                self.map().mark_down(cx.now.wall, osd);
            }
        }
    }
}

/// The name of the CRUSH bucket of this type that has the OSD; the OSD itself if there is none.
fn place(map: &OsdMap, osd: OsdId, level: &str) -> String {
    let place = map.crush.full_location(osd).into_iter().find(|(kind, _)| kind == level);
    place.map_or_else(|| format!("osd.{osd}"), |(_, name)| name)
}
