//! The session with the manager, and the reports that it receives.
//!
//! The manager's address is in the MgrMap. The OSD sends `MMgrOpen`, the manager answers with the interval
//! (`mgr_stats_period`), and then reports follow at that interval and soon after a PG has changed its state.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use denc::Decoder;
use messages::{DaemonHealthMetric, MMgrConfigure, MMgrOpen, MMgrReport, MPGStats, PerfQueries};
use node::{ConnId, Dest, Endpoint, Level, Now, OpenFiles, Output, Peer};
use os::{CompressedSpace, ObjectRead};
use sorted::{SortedMap, SortedSet};
use types::options::Source;
use types::{ENTITY_TYPE_MGR, EntityName, MgrMap, ObjectStorePerfStat, OsdStat, PoolId, SpgId, StoreStatfs};

use crate::context::Cx;
use crate::sessions::Conn;
use crate::{Osd, Timer, metadata_space};

/// The delay after a PG's change, so that one report covers many changes.
const REPORT_DELAY: Duration = Duration::from_millis(50);
/// How long to wait after a failed connection.
const RETRY: Duration = Duration::from_secs(1);
/// How long the messenger may try to reach a manager that does not answer. It keeps all messages meanwhile.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The session with the manager.
#[derive(Debug, Default)]
pub struct MgrSession {
    map: MgrMap,
    conn: Option<ConnId>,
    /// Since when `MMgrOpen` waits for a connection.
    connecting_since: Option<Duration>,
    /// The interval that the manager asked for.
    period: Option<Duration>,
    /// PGs whose state changed since the last report.
    changed: BTreeSet<SpgId>,
    seq: u32,
    /// The options as they were last sent.
    config: Bytes,
    /// Counters of lower priority are not reported.
    threshold: u8,
    /// The counters that this session has declared.
    declared: SortedSet<String>,
}

impl MgrSession {
    /// Whether this is the connection to the manager.
    pub(crate) fn is_conn(&self, conn: ConnId) -> bool {
        self.conn == Some(conn)
    }

    #[cfg(test)]
    pub(crate) fn set_conn(&mut self, conn: ConnId) {
        self.conn = Some(conn);
    }
}

impl Osd {
    pub(crate) fn new_mgr_map(&mut self, cx: &mut Cx, raw: Bytes) {
        let map: MgrMap = match Decoder::new(raw).get() {
            Ok(map) => map,
            Err(e) => return cx.log(Level::Warn, format!("the monitors sent an mgrmap that does not decode: {e}")),
        };
        self.mon.sub_got("mgrmap", map.epoch.into());
        let moved = map.active_addrs != self.mgr.map.active_addrs || map.active_gid != self.mgr.map.active_gid;
        let old = std::mem::replace(&mut self.mgr.map, map);
        if moved {
            (self.mgr.conn, self.mgr.connecting_since) = (None, None);
            // Also if it never answered, or connecting to it would be retried forever.
            if !old.active_addrs.is_empty() {
                cx.out.push(Output::ClosePeer { via: Endpoint::Public, addrs: old.active_addrs });
            }
            self.mgr.period = None;
        }
        self.connect_mgr(cx);
    }

    fn connect_mgr(&mut self, cx: &mut Cx) {
        let mgr = &self.mgr;
        if mgr.conn.is_some() || mgr.map.active_addrs.is_empty() {
            return;
        }
        self.timers.set(Timer::Report, cx.now.mono + RETRY);
        match mgr.connecting_since {
            Some(since) if cx.now.mono < since + CONNECT_TIMEOUT => return,
            Some(_) => cx.out.push(Output::ClosePeer { via: Endpoint::Public, addrs: mgr.map.active_addrs.clone() }),
            None => (),
        }
        let mgr = &mgr.map;
        let to = Dest::Peer {
            via: Endpoint::Public,
            name: EntityName::mgr(mgr.active_gid as i64),
            addrs: mgr.active_addrs.clone(),
        };
        let config = self.config_for_mgr();
        self.mgr.config = config.clone();
        self.mgr.declared.clear();
        let open = MMgrOpen { daemon_name: self.setup.whoami.to_string(), config, ..MMgrOpen::default() };
        cx.out.push(Output::Send { to, msg: open.into(), after: None });
        self.mgr.connecting_since = Some(cx.now.mono);
    }

    /// Whether the peer is the active manager. Another one may have become active since the connection was started.
    pub(crate) fn mgr_connected(&mut self, conn: ConnId, peer: &Peer) -> bool {
        let is_active = peer.addrs == self.mgr.map.active_addrs;
        if is_active {
            self.mgr.conn = Some(conn);
        }
        is_active
    }

    /// Whether the connection was the manager's.
    pub(crate) fn mgr_reset(&mut self, now: Now, conn: ConnId) -> bool {
        if self.mgr.conn != Some(conn) {
            return false;
        }
        (self.mgr.conn, self.mgr.connecting_since) = (None, None);
        self.mgr.period = None;
        // The next manager sends its own queries.
        self.set_perf_queries(&PerfQueries::new());
        self.timers.set(Timer::Report, now.mono + RETRY);
        true
    }

    pub(crate) fn mgr_refused(&mut self, now: Now) {
        self.mgr.connecting_since = None;
        self.timers.set(Timer::Report, now.mono + RETRY);
    }

    pub(crate) fn mgr_configured(&mut self, now: Now, conn: ConnId, m: &MMgrConfigure) {
        // Not only over `self.mgr.conn`: the session may have been reconnected since `MMgrOpen`.
        let is_mgr = |c: &Conn| c.peer().name.kind == ENTITY_TYPE_MGR && c.peer().addrs == self.mgr.map.active_addrs;
        if self.conns.get(&conn).is_some_and(is_mgr) {
            self.mgr.conn = Some(conn);
            self.mgr.period = Some(Duration::from_secs(m.stats_period.max(1).into()));
            self.mgr.threshold = u8::try_from(m.stats_threshold).unwrap_or(u8::MAX);
            self.set_perf_queries(&m.osd_perf_metric_queries);
            self.timers.set(Timer::Report, now.mono);
        }
    }

    fn set_perf_queries(&mut self, queries: &PerfQueries) {
        self.tracker.groups.set_queries(queries);
        self.shards.are_outdated = true;
    }

    pub(crate) fn report_soon(&mut self, now: Now, id: SpgId) {
        self.mgr.changed.insert(id);
        if self.mgr.period.is_some() {
            let soon = now.mono + REPORT_DELAY;
            if self.timers.next().is_none_or(|next| next > soon) || !self.timers.is_set(&Timer::Report) {
                self.timers.set(Timer::Report, soon);
            } else if self.mgr.changed.len() == 1 {
                // The next regular report may be much later.
                self.timers.set(Timer::Report, soon);
            }
        }
    }

    pub(crate) fn send_report(&mut self, cx: &mut Cx) {
        let Some(conn) = self.mgr.conn else { return self.connect_mgr(cx) };
        let Some(period) = self.mgr.period else { return };
        self.timers.set(Timer::Report, cx.now.mono + period);
        self.mgr.changed.clear();
        self.mgr.seq += 1;
        self.collect_from_shards(cx.now);
        let mut report = MMgrReport::new(self.setup.whoami.to_string());
        let slow = self.slow_ops(cx.now);
        let oldest = u32::try_from(slow.oldest.as_secs()).unwrap_or(u32::MAX);
        let OpenFiles { open, max } = self.open_files;
        report.daemon_health_metrics = vec![
            DaemonHealthMetric::pair(DaemonHealthMetric::SLOW_OPS, slow.count, oldest),
            DaemonHealthMetric::pair(DaemonHealthMetric::OPEN_FILES, open, max),
        ];
        if slow.count > 0
            && let Some(why) = self.explain_oldest(cx.now)
        {
            // A field that Ceph's managers read only from service daemons.
            report.task_status = Some([(DaemonHealthMetric::SLOW_OPS_WHY.to_owned(), why)].into());
        }
        let threshold = self.mgr.threshold;
        let counters = self.perf(cx.store);
        let counters = types::counters::values(&counters).filter(|(_, def, _)| def.priority >= threshold);
        report.set_counters(counters, &mut self.mgr.declared);
        if !self.tracker.groups.is_idle() {
            report.set_perf(&self.tracker.groups.take_reports());
        }
        let config = self.config_for_mgr();
        if config != self.mgr.config {
            self.mgr.config = config.clone();
            report.config = config;
        }
        cx.send(conn, report);
        let stats = self.pg_stats(cx.now, cx.store);
        cx.send(conn, stats);
    }

    /// The options that differ from their defaults, for `config show`: name → source → value.
    fn config_for_mgr(&self) -> Bytes {
        let level = |source: &Source| match source {
            Source::Mon => 1i32,
            Source::File => 2,
            Source::Cmdline => 4,
            Source::Override => 5,
        };
        let all: SortedMap<String, SortedMap<i32, String>> = self
            .cfg
            .changed()
            .map(|(name, values)| (name.to_owned(), values.iter().map(|(s, v)| (level(s), v.clone())).collect()))
            .collect();
        denc::to_bytes(&all, types::features::ALL)
    }

    fn pg_stats(&mut self, now: Now, store: &dyn ObjectRead) -> MPGStats {
        let pg_stat = self.pgs.values_mut().filter_map(|mut pg| Some((pg.id().pgid, pg.stat(now)?))).collect();
        MPGStats {
            fsid: self.setup.fsid,
            epoch: self.epoch(),
            pg_stat,
            osd_stat: self.osd_stat(store),
            pool_stat: self.space_by_pool(store),
            ..MPGStats::default()
        }
    }

    /// The space that the PGs here use. The store counts data. The size of omap is known only from the last deep scrub
    /// and only to the primary, which reports it for all copies.
    fn space_by_pool(&self, store: &dyn ObjectRead) -> SortedMap<PoolId, StoreStatfs> {
        let mut pools: SortedMap<PoolId, StoreStatfs> = SortedMap::new();
        for pg in self.pgs.values() {
            let pool = pools.entry(pg.id().pgid.pool).or_default();
            if pg.is_primary() {
                let copies = i64::try_from(pg.acting().len()).unwrap_or(1);
                pool.omap_allocated = pool.omap_allocated.saturating_add(pg.omap_bytes().saturating_mul(copies));
            }
        }
        for (id, space) in store.space_by_pool() {
            let pool = pools.entry(id).or_default();
            (pool.allocated, pool.data_stored) = (space.allocated.cast_signed(), space.stored.cast_signed());
            put_compressed(pool, space.compressed);
        }
        pools
    }

    pub(crate) fn osd_stat(&self, store: &dyn ObjectRead) -> OsdStat {
        let s = store.statfs();
        let written = u64::try_from(self.disk_latency.write_mean().as_nanos()).unwrap_or(u64::MAX);
        let up_from = self.maps.as_ref().map_or(0, |m| m.current().up_from(self.setup.whoami));
        let mut statfs = StoreStatfs {
            total: s.total,
            available: s.available,
            allocated: s.allocated as i64,
            data_stored: s.stored as i64,
            omap_allocated: s.omap_allocated as i64,
            internal_metadata: s.internal_metadata as i64,
            ..StoreStatfs::default()
        };
        put_compressed(&mut statfs, s.compressed);
        let warns = self.cfg.bool("bluestore_warn_on_bluefs_spillover");
        let alerts = metadata_space::spillover(&store.faster_devices()).filter(|_| warns);
        OsdStat {
            statfs,
            os_alerts: alerts.map(|alerts| (self.setup.whoami, alerts)).into_iter().collect(),
            num_shards_repaired: self.scrubs.repaired(),
            hb_peers: self.heartbeats.peers().into_iter().collect(),
            hb_pingtime: self.heartbeats.ping_times(),
            up_from,
            // Submitted transactions can be read at once, so there is no separate latency for applying them.
            os_perf_stat: ObjectStorePerfStat { os_commit_latency_ns: written, os_apply_latency_ns: written },
            seq: self.stat_seq(),
            num_pgs: self.pgs.len() as u32,
            num_osds: 1,
            num_per_pool_osds: 1,
            num_per_pool_omap_osds: 1,
            ..OsdStat::default()
        }
    }

    /// As in Ceph, the epoch in which the OSD came up in the upper half, and the number of reports in the lower.
    pub(crate) fn stat_seq(&self) -> u64 {
        let up_from = self.maps.as_ref().map_or(0, |m| m.current().up_from(self.setup.whoami));
        u64::from(up_from) << 32 | u64::from(self.mgr.seq)
    }
}

fn put_compressed(statfs: &mut StoreStatfs, space: CompressedSpace) {
    statfs.data_compressed = space.compressed.cast_signed();
    statfs.data_compressed_allocated = space.allocated.cast_signed();
    statfs.data_compressed_original = space.original.cast_signed();
}

#[cfg(test)]
mod tests {
    use types::{AddrType, EntityAddr};

    use super::*;
    use crate::testing::{at, osd};

    #[test]
    fn only_one_message_waits_for_a_manager_that_does_not_answer() {
        let ((mut osd, store), mut out) = (osd(), Vec::new());
        osd.mgr.map.active_addrs = EntityAddr::parse("v2:127.0.0.1:6800/1", AddrType::Msgr2).unwrap().into();
        for sec in 0..100 {
            osd.send_report(&mut Cx { now: at(sec), store: &store, out: &mut out });
        }
        osd.mgr_refused(at(100));
        osd.send_report(&mut Cx { now: at(101), store: &store, out: &mut out });
        let is_send = |output: &Output| matches!(output, Output::Send { .. });
        assert_eq!(out.iter().map(is_send).collect::<Vec<_>>(), [true, false, true, true]);
    }
}
