//! The manager: sessions with daemons and clients, settings, and what it does every second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::CryptoKey;
use auth::caps::MgrCaps;
use bytes::Bytes;
use denc::Decoder;
use messages::{
    Body, DaemonHealthMetric, DeclaredCounters, MCommand, MCommandReply, MMgrConfigure, MMgrOpen, MMgrReport, Message,
};
use node::{ConnId, Dest, Now, OpenFiles, Output, Peer};
use osdmap::OsdMap;
use sorted::{SortedMap, SortedSet};
use types::counters::Value;
use types::dump::Dump;
use types::options::{Config, Source};
use types::{EntityAddr, EntityAddrVec, EntityName, Epoch, MgrMap, OsdId, ServiceDaemon, ServiceMap};

use crate::balancer::{self, Balancer, Change};
use crate::commands::{Answer, Client, Outcome, Reply, Request, ToMonitor};
use crate::digest::Digest;
use crate::health::{SlowOps, Thresholds};
use crate::images::{self, ImageCommand, ImageRequest, Images};
use crate::progress::{Progress, Recoveries};
use crate::registry;
use crate::services::Services;
use crate::stats::PgMap;
use crate::summary::Summary;

/// Daemons report only counters with at least this priority (Ceph: `mgr_stats_threshold`).
pub const STATS_THRESHOLD: u8 = 5;

/// A connection of a daemon or client.
#[derive(Debug)]
pub(crate) struct Session {
    pub peer: Peer,
    /// What it may do, as its key says.
    pub caps: MgrCaps,
    /// Whether it has proved with a key who it is.
    has_key: bool,
    /// `osd.3`, or `SERVICE.NAME` of a service daemon; `None` for clients.
    daemon: Option<String>,
    slow_ops: SlowOps,
    files: OpenFiles,
    declared: Arc<DeclaredCounters>,
    counters: Arc<Vec<Value>>,
}

/// The performance counters of a daemon.
#[derive(Debug, Clone)]
pub struct DaemonCounters {
    /// `osd.3`
    pub daemon: String,
    pub types: Arc<DeclaredCounters>,
    /// In the order of `types`.
    pub values: Arc<Vec<Value>>,
}

/// No daemon has as many counters.
const COUNTERS_MAX: usize = 20_000;

/// The options that a daemon reported: name → level → value (Ceph: `CONF_DEFAULT` … `CONF_FINAL`).
type DaemonConfig = SortedMap<String, SortedMap<i32, String>>;

/// The number of a source in a [`DaemonConfig`].
fn level(source: Source) -> i32 {
    match source {
        Source::Mon => 1,
        Source::File => 2,
        Source::Cmdline => 4,
        Source::Override => 5,
    }
}

/// See the crate's documentation.
#[derive(Debug)]
pub struct Mgr {
    /// Shared with snapshots.
    pub stats: Arc<PgMap>,
    sessions: BTreeMap<ConnId, Session>,
    /// What clients were refused, for the cluster log.
    pub(crate) refused: Vec<String>,
    daemon_configs: SortedMap<String, DaemonConfig>,
    services: Services,
    images: Images,
    recoveries: Recoveries,
    /// The options in force, which are those of the monitor, and over them what `tell mgr config set` has set.
    config: Config,
    mon_config: Config,
    overrides: SortedMap<&'static str, String>,
    name: String,
    module_settings: SortedMap<String, String>,
    balancer: Balancer,
    mgrmap_epoch: Epoch,
    /// Enabled modules, besides those that are always on.
    modules: SortedSet<String>,
    /// The OSD map that the statistics are up to date with.
    osdmap_epoch: Epoch,
    stopped: bool,
    /// Since when OSDs can report to this manager.
    gathers_since: Option<Duration>,
}

impl Mgr {
    /// `name` is the manager's, as in `mgr.NAME`.
    pub fn new(name: &str, config: &Config) -> Self {
        let mut mgr = Self {
            stats: Arc::default(),
            sessions: BTreeMap::new(),
            refused: Vec::new(),
            daemon_configs: SortedMap::new(),
            services: Services::default(),
            images: Images::default(),
            recoveries: Recoveries::default(),
            config: Config::daemon(),
            mon_config: Config::daemon(),
            overrides: SortedMap::new(),
            name: name.to_owned(),
            module_settings: SortedMap::new(),
            balancer: Balancer::default(),
            mgrmap_epoch: 0,
            modules: registry::ENABLED.map(str::to_owned).into(),
            osdmap_epoch: 0,
            stopped: false,
            gathers_since: None,
        };
        mgr.configure(config);
        mgr
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Drops all state and all sessions, as if a manager's process had ended.
    pub fn stop(&mut self, out: &mut Vec<Output>) {
        self.stopped = true;
        self.gathers_since = None;
        self.stats = Arc::default();
        self.daemon_configs.clear();
        self.balancer.clear();
        self.images.stop();
        self.recoveries = Recoveries::default();
        self.services.clear();
        self.osdmap_epoch = 0;
        for conn in std::mem::take(&mut self.sessions).into_keys() {
            out.push(Output::Close { conn });
        }
    }

    pub fn start(&mut self) {
        self.stopped = false;
        if self.sessions.is_empty() {
            self.gathers_since = None;
        }
    }

    /// Applies the options of the monitor.
    pub fn configure(&mut self, config: &Config) {
        self.mon_config = config.clone();
        self.config = config.clone().named(&format!("mgr.{}", self.name));
        for (name, value) in &self.overrides {
            self.config.set(name, value, Source::Override).expect("the value was accepted before");
        }
    }

    /// Applies options that a `tell` has changed. They stay in force when the monitor's change.
    pub(crate) fn set_overrides(&mut self, config: &Config) {
        let overrides = |config: &Config| -> SortedMap<&'static str, String> {
            config.changed().filter_map(|(name, by)| Some((name, by.get(&Source::Override)?.clone()))).collect()
        };
        let mon_config = std::mem::take(&mut self.mon_config);
        let of_mon = overrides(&mon_config);
        self.overrides =
            overrides(config).into_iter().filter(|(name, value)| of_mon.get(name) != Some(value)).collect();
        self.configure(&mon_config);
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Applies the settings of modules, which the monitors store.
    pub fn configure_modules(&mut self, settings: &SortedMap<String, String>) {
        self.balancer.configure(settings);
        if self.module_settings != *settings {
            self.module_settings.clone_from(settings);
        }
    }

    /// The settings of the manager, which have the options of modules.
    pub fn module_settings(&self) -> &SortedMap<String, String> {
        &self.module_settings
    }

    /// `offset` is local time minus UTC, in seconds.
    pub fn set_utc_offset(&mut self, offset: i32) {
        self.balancer.set_utc_offset(offset);
    }

    pub fn set_mgr_map(&mut self, map: &MgrMap) {
        self.mgrmap_epoch = map.epoch;
        if self.modules != map.modules {
            self.modules.clone_from(&map.modules);
        }
    }

    pub(crate) fn mgrmap_epoch(&self) -> Epoch {
        self.mgrmap_epoch
    }

    pub(crate) fn has_module(&self, name: &str) -> bool {
        self.modules.contains(name)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}

/// Sessions and their messages.
impl Mgr {
    /// `has_key`: the peer has proved who it is.
    pub fn connected(&mut self, conn: ConnId, peer: Peer, has_key: bool, out: &mut Vec<Output>) {
        if self.stopped {
            return out.push(Output::Close { conn });
        }
        let caps = MgrCaps::parse(&peer.caps).unwrap_or_default();
        let session = Session {
            peer,
            caps,
            has_key,
            daemon: None,
            slow_ops: SlowOps::default(),
            files: OpenFiles::default(),
            declared: Arc::default(),
            counters: Arc::default(),
        };
        self.sessions.insert(conn, session);
    }

    pub(crate) fn session(&self, conn: ConnId) -> Option<&Session> {
        self.sessions.get(&conn)
    }

    /// Ends the sessions of entities whose keys were deleted or restricted.
    pub fn end_sessions(&mut self, is_revoked: impl Fn(&str) -> bool, out: &mut Vec<Output>) {
        let revoked = |s: &Session| s.has_key && is_revoked(&s.peer.entity);
        let conns = self.sessions.iter().filter(|(_, s)| revoked(s)).map(|(conn, _)| *conn);
        for conn in conns.collect::<Vec<_>>() {
            out.push(Output::Close { conn });
            self.reset(conn);
        }
    }

    /// Ends a session, if this is one: the client sends its open commands again in the next.
    pub fn close(&mut self, conn: ConnId, out: &mut Vec<Output>) {
        if self.sessions.contains_key(&conn) {
            out.push(Output::Close { conn });
            self.reset(conn);
        }
    }

    pub fn reset(&mut self, conn: ConnId) {
        if self.sessions.remove(&conn).is_some() {
            self.images.reset(conn);
        }
    }

    /// The OSD at the other end, if it is one.
    pub fn osd_of(&self, conn: ConnId) -> Option<OsdId> {
        let name = self.sessions.get(&conn)?.peer.name;
        OsdId::try_from(name.num).ok().filter(|_| name.is_osd())
    }

    /// Whether this instance of an OSD has a session with the manager.
    pub fn is_connected(&self, osd: OsdId, addrs: &EntityAddrVec) -> bool {
        let name = EntityName::osd(osd);
        self.sessions.values().any(|s| s.peer.name == name && s.peer.addrs == *addrs)
    }

    pub fn conn_of_osd(&self, osd: OsdId) -> Option<ConnId> {
        let daemon = format!("osd.{osd}");
        self.sessions.iter().find(|(_, s)| s.daemon.as_deref() == Some(&daemon)).map(|(conn, _)| *conn)
    }

    /// Handles a message. If it is a command that needs the monitor, that is returned.
    pub fn message(
        &mut self,
        now: Now,
        map: &OsdMap,
        conn: ConnId,
        msg: Message,
        out: &mut Vec<Output>,
    ) -> Option<ToMonitor> {
        if self.stopped {
            out.push(Output::Close { conn });
            return None;
        }
        match msg.body {
            Body::MMgrOpen(m) => self.open(now, conn, &m, out),
            Body::MMgrReport(m) => self.report(now, conn, *m),
            Body::MPGStats(m) => {
                if let Some(osd) = self.osd_of(conn) {
                    Arc::make_mut(&mut self.stats).report(now, osd, &m, map);
                }
            }
            Body::MMgrClose(m) => {
                self.services.close(now, &m.service_name, &m.daemon_name);
                self.reset(conn);
                // The daemon waits for this reply before it exits.
                out.push(Output::Send { to: Dest::Conn(conn), msg: m.into(), after: None });
            }
            Body::MCommand(MCommand { cmd, data, .. }) => {
                if let Some(Reply { r, rs, data }) = self.answer_tell(conn, &cmd) {
                    let reply = Message::from(MCommandReply { r, rs, data }).with_tid(msg.tid);
                    out.push(Output::Send { to: Dest::Conn(conn), msg: reply, after: None });
                    return None;
                }
                let client = Client::new(conn, msg.tid, false, &cmd);
                return self.client_command(now, map, client, &cmd, data, out);
            }
            Body::MMgrCommand(m) => {
                let client = Client::new(conn, msg.tid, true, &m.cmd);
                return self.client_command(now, map, client, &m.cmd, m.data, out);
            }
            _ => {}
        }
        None
    }

    fn open(&mut self, now: Now, conn: ConnId, m: &MMgrOpen, out: &mut Vec<Output>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let peer = &session.peer;
        let service = if m.service_name.is_empty() { peer.name.kind_str() } else { &m.service_name };
        session.daemon = Some(format!("{service}.{}", m.daemon_name));
        if let Some((metadata, status)) = &m.service_daemon {
            let (gid, addr): (_, EntityAddr) = (peer.global_id, peer.addrs.legacy_or_first());
            let daemon = ServiceDaemon { gid, addr, metadata: metadata.clone(), ..ServiceDaemon::default() };
            self.services.open(now, &m.service_name, &m.daemon_name, daemon, status.clone());
        }
        self.set_daemon_config(conn, m.config.clone());
        self.configure_daemon(conn, out);
    }

    fn report(&mut self, now: Now, conn: ConnId, m: MMgrReport) {
        let metric = |kind| m.daemon_health_metrics.iter().find(|metric| metric.kind == kind);
        if let Some(session) = self.sessions.get_mut(&conn) {
            if let Some(files) = metric(DaemonHealthMetric::OPEN_FILES) {
                let (open, max) = files.numbers();
                session.files = OpenFiles { open, max };
            }
            if let Some(slow) = metric(DaemonHealthMetric::SLOW_OPS) {
                let (count, oldest_secs) = slow.numbers();
                let why = m.task_status.as_ref().and_then(|s| s.get(DaemonHealthMetric::SLOW_OPS_WHY).cloned());
                session.slow_ops = SlowOps { count, oldest_secs, why };
            }
        }
        self.take_counters(conn, &m);
        if let Some(reports) = m.perf() {
            self.images.report(now.mono, reports);
        }
        self.services.report(now, &m);
        self.set_daemon_config(conn, m.config);
    }

    fn take_counters(&mut self, conn: ConnId, m: &MMgrReport) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|s| s.daemon.is_some()) else { return };
        if session.declared.len() + m.declare_types.len() > COUNTERS_MAX {
            return;
        }
        let values = match m.declare_types.is_empty() && m.undeclare_types.is_empty() {
            true => m.counters(&session.declared),
            false => m.take_counters(Arc::make_mut(&mut session.declared)),
        };
        // A report without counters keeps the last ones.
        if let Some(values) = values.ok().filter(|values| !values.is_empty()) {
            session.counters = Arc::new(values);
        }
    }

    /// The counters that daemons report.
    pub fn counters(&self) -> Vec<DaemonCounters> {
        let reported = self.sessions.values().filter(|s| !s.counters.is_empty());
        let counters = reported.filter_map(|s| {
            let (types, values) = (s.declared.clone(), s.counters.clone());
            Some(DaemonCounters { daemon: s.daemon.clone()?, types, values })
        });
        counters.collect()
    }

    /// Tells a daemon what to report, and how often.
    fn configure_daemon(&self, conn: ConnId, out: &mut Vec<Output>) {
        let mut configure = MMgrConfigure::new(self.stats_period(), STATS_THRESHOLD.into());
        if self.osd_of(conn).is_some() {
            self.images.configure(&mut configure);
        }
        out.push(Output::Send { to: Dest::Conn(conn), msg: configure.into(), after: None });
    }

    fn configure_osds(&self, out: &mut Vec<Output>) {
        let osds = self.sessions.iter().filter(|(conn, s)| s.daemon.is_some() && self.osd_of(**conn).is_some());
        osds.for_each(|(conn, _)| self.configure_daemon(*conn, out));
    }

    /// How often daemons report, in seconds.
    pub fn stats_period(&self) -> u32 {
        (self.config.u64("mgr_stats_period") as u32).max(1)
    }

    /// `raw` is empty if the daemon's options have not changed.
    fn set_daemon_config(&mut self, conn: ConnId, raw: Bytes) {
        if raw.is_empty() {
            return;
        }
        let Some(daemon) = self.sessions.get(&conn).and_then(|s| s.daemon.clone()) else { return };
        if let Ok(config) = Decoder::new(raw).get::<DaemonConfig>() {
            self.daemon_configs.insert(daemon, config);
        }
    }

    /// The options of a daemon that has reported them, or of this process, which is also a monitor.
    pub(crate) fn daemon_config(&self, daemon: &str) -> Option<DaemonConfig> {
        let of = |config: &Config| {
            let by_level = |by: &SortedMap<Source, String>| by.iter().map(|(s, v)| (level(*s), v.clone())).collect();
            config.changed().map(|(name, by)| (name.to_owned(), by_level(by))).collect()
        };
        match daemon.split_once('.') {
            Some(("mon", name)) if name == self.name => Some(of(&self.mon_config)),
            Some(("mgr", name)) if name == self.name => Some(of(&self.config)),
            _ => self.daemon_configs.get(daemon).cloned(),
        }
    }

    /// The open files of each daemon that reports them.
    pub fn open_files(&self) -> impl Iterator<Item = (&str, OpenFiles)> {
        self.sessions.values().filter_map(|s| Some((s.daemon.as_deref()?, s.files)))
    }

    /// The number of slow operations of each daemon that has some.
    pub fn slow_op_counts(&self) -> SortedMap<String, u32> {
        self.slow_ops().into_iter().map(|(daemon, slow)| (daemon, slow.count)).collect()
    }

    /// By daemon.
    pub(crate) fn slow_ops(&self) -> SortedMap<String, SlowOps> {
        let slow = self.sessions.values().filter(|s| s.slow_ops.count > 0);
        slow.filter_map(|s| Some((s.daemon.clone()?, s.slow_ops.clone()))).collect()
    }

    /// The counters of `perf dump`.
    pub(crate) fn perf(&self) -> Dump {
        let daemons = self.sessions.values().filter(|s| s.daemon.is_some()).count();
        let mgr = Dump::obj()
            .with("num_sessions", self.sessions.len())
            .with("num_daemons", daemons)
            .with("num_pg", self.stats.pgs.len())
            .with("num_osd", self.stats.osds.len());
        Dump::obj().with("mgr", mgr)
    }
}

/// Commands.
impl Mgr {
    fn client_command(
        &mut self,
        now: Now,
        map: &OsdMap,
        client: Client,
        cmd: &[String],
        input: Bytes,
        out: &mut Vec<Output>,
    ) -> Option<ToMonitor> {
        // Before capabilities are checked, so that they are for the same pool as the task.
        let with_pool = images::with_default_pool(cmd, self.config.str("rbd_default_pool"));
        let cmd = with_pool.as_ref().map_or(cmd, std::slice::from_ref);
        let outcome = match self.refusal(client.conn, cmd, false) {
            Some(refusal) => Outcome::Reply(refusal),
            None => self.run_command(now, map, cmd),
        };
        let reply = match outcome {
            Outcome::Reply(reply) => reply,
            Outcome::Send(messages, reply) => {
                out.extend(messages);
                reply
            }
            Outcome::Monitor { cmd, data } => return Some(ToMonitor { client, cmd, input, data }),
            Outcome::Images { counts } => {
                let period = Duration::from_secs(self.stats_period().into());
                let (recoveries, places) = (self.recoveries(now), self.places(client.conn, cmd)?);
                let command = ImageCommand { cmd, recoveries, places, counts };
                if self.images.command(now.mono, period, command, client) {
                    self.configure_osds(out);
                }
                return None;
            }
        };
        out.push(Output::Send { to: Dest::Conn(client.conn), msg: client.reply(reply), after: None });
        None
    }

    /// `progress clear`
    pub(crate) fn forget_recoveries(&mut self) {
        self.recoveries.clear_ended();
    }

    /// Runs a manager's command that a client sent to the monitor. If the monitor must run a command for it, that is
    /// returned, too; its output follows that of the reply.
    pub fn command_from_monitor(
        &mut self,
        now: Now,
        map: &OsdMap,
        cmd: &[String],
        out: &mut Vec<Output>,
    ) -> (Reply, Option<String>) {
        match self.run_command(now, map, cmd) {
            Outcome::Reply(reply) => (reply, None),
            Outcome::Send(messages, reply) => {
                out.extend(messages);
                (reply, None)
            }
            Outcome::Monitor { cmd, data } => (Reply { data, ..Reply::default() }, Some(cmd)),
            Outcome::Images { .. } => (images::not_at_monitor(), None),
        }
    }

    pub(crate) fn balancer_command(&mut self, r: &Request, run: balancer::Handler) -> Answer {
        let misplaced_max = self.misplaced_max();
        let cluster = balancer::Cluster { now: r.now, stats: &self.stats, map: r.map, misplaced_max };
        run(&mut self.balancer, &cluster, r.args)
    }

    fn misplaced_max(&self) -> f64 {
        self.config.f64("target_max_misplaced_ratio")
    }

    /// What the balancer wants to change now, if anything.
    pub fn balance(&mut self, now: Now, map: &OsdMap) -> Option<Change> {
        let misplaced_max = self.misplaced_max();
        let cluster = balancer::Cluster { now, stats: &self.stats, map, misplaced_max };
        if self.stopped { None } else { self.balancer.act(&cluster) }
    }

    /// Removes the plan that `balancer execute` names, and returns its change.
    pub fn take_plan(&mut self, name: &str) -> Option<Change> {
        self.balancer.take_plan(name)
    }
}

/// Work on images, which another thread does.
impl Mgr {
    /// From now on a thread takes the requests of [`Self::take_image_request`].
    pub fn serve_images(&mut self) {
        self.images.served = true;
    }

    pub(crate) fn serves_images(&self) -> bool {
        self.images.served
    }

    /// The key of [`crate::IMAGES_ENTITY`] was changed or removed, or is known now.
    pub fn set_images_key(&mut self, key: Option<CryptoKey>) {
        self.images.set_key(key);
    }

    /// Whether that thread runs tasks, which `progress` shows.
    pub(crate) fn has_image_tasks(&self) -> bool {
        self.images.active
    }

    /// About once a second, at the active manager only.
    pub fn tick_images(&mut self, now: Now, map: &OsdMap, out: &mut Vec<Output>) {
        if !self.stopped && self.images.tick(now.mono, map) {
            self.configure_osds(out);
        }
    }

    /// Instead of [`Self::tick_images`], while the monitor cannot be sure that it leads.
    pub fn tick_images_without_lease(&mut self, now: Now) {
        self.images.tick_without_lease(now.mono);
    }

    pub fn take_image_request(&mut self) -> Option<ImageRequest> {
        self.images.take_request()
    }

    /// The answer to an [`ImageRequest::Command`].
    pub fn image_answer(&mut self, id: u64, reply: Reply, out: &mut Vec<Output>) {
        out.extend(self.images.answer(id, reply));
    }
}

/// Statistics.
impl Mgr {
    /// About once a second.
    pub fn tick(&mut self, now: Now, map: &OsdMap, thresholds: Thresholds) -> Digest {
        if !self.stopped {
            self.gathers_since.get_or_insert(now.mono);
        }
        self.follow(now, map);
        self.services.prune(now, self.config.secs("mgr_service_beacon_grace"));
        // Gateways and mirror daemons have a new name at each start.
        let is_connected = |daemon: &String| self.sessions.values().any(|s| s.daemon.as_ref() == Some(daemon));
        self.daemon_configs.retain(|daemon, _| daemon.starts_with("osd.") || is_connected(daemon));
        Arc::make_mut(&mut self.stats).sample(now);
        self.recoveries.tick(now, &self.stats);
        self.digest(now, map, thresholds)
    }

    /// For how long OSDs have been able to report.
    pub fn gathers_for(&self, now: Now) -> Duration {
        self.gathers_since.map_or(Duration::ZERO, |since| now.mono.saturating_sub(since))
    }

    /// Brings the statistics up to date with a new map.
    pub fn follow(&mut self, now: Now, map: &OsdMap) {
        if map.epoch != self.osdmap_epoch && !self.stopped {
            self.osdmap_epoch = map.epoch;
            Arc::make_mut(&mut self.stats).follow(now, map);
        }
    }

    pub fn summary(&self, map: &OsdMap) -> Summary {
        Summary::new(&self.stats, map)
    }

    /// The recovery under way.
    pub fn recovery(&self, now: Now) -> Option<Progress> {
        self.recoveries.current(now)
    }

    /// The recovery under way, and earlier ones.
    pub(crate) fn recoveries(&self, now: Now) -> Vec<Progress> {
        self.recoveries.all(now)
    }

    pub fn services(&self) -> &ServiceMap {
        self.services.map()
    }

    pub(crate) fn service_status(&self) -> Dump {
        self.services.status()
    }
}
