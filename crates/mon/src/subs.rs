//! Subscriptions: maps, settings, the cluster log, and PGs to create.

use std::collections::BTreeMap;
use std::time::Duration;

use auth::Protection;
use bytes::Bytes;
use denc::Encoder;
use messages::{ClogEntry, ClogLevel, MConfig, MLog, MMgrMap, MMonMap, MMonSubscribe, MServiceMap};
use messages::{MOSDPGCreate2, Paxos};
use node::{ConnId, Level};
use sorted::SortedMap;
use types::options::Source;
use types::{Epoch, PgId, SpgId, UTime};

use crate::change::Space;
use crate::config_db::{self, Recipient, Setting};
use crate::core::{Cx, Mon};
use crate::state::meta;

/// For each OSD, the PGs that it has to create: their epochs and times.
type Creates = BTreeMap<i64, Vec<(PgId, (Epoch, UTime))>>;

/// How long after it has fetched an OSD map a client is told that an OSD is down.
const RECENT: Duration = Duration::from_secs(30);

/// The subscriptions to the cluster log, with the minimum level of each.
const LOG_SUBS: [(&str, ClogLevel); 5] = [
    ("log-debug", ClogLevel::Debug),
    ("log-info", ClogLevel::Info),
    ("log-sec", ClogLevel::Sec),
    ("log-warn", ClogLevel::Warn),
    ("log-error", ClogLevel::Error),
];

impl Mon {
    pub(crate) fn subscribe(&mut self, cx: &mut Cx, conn: ConnId, m: MMonSubscribe) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        for what in session.subscribe(m) {
            match what.as_str() {
                "monmap" => self.send_monmap_sub(cx, conn),
                "osdmap" => self.send_osdmap_sub(cx, conn),
                "osd_pg_creates" => {
                    let creates = self.creates();
                    self.send_creates(cx, conn, &creates);
                }
                "config" => self.send_config(cx, conn),
                "mgrmap" => self.send_mgrmap(cx, conn),
                "servicemap" => self.send_servicemap(cx, conn),
                "fsmap" => self.send_fsmap(cx, conn),
                // Without a file system, Ceph does not answer `mdsmap` either.
                "fsmap.user" => self.send_fsmap_user(cx, conn),
                other if other.starts_with("log-") => self.send_log(cx, conn),
                _ => {}
            }
        }
    }

    // --- OSD maps

    pub(crate) fn notify_osdmap(&mut self, cx: &mut Cx) {
        for conn in self.sessions.subscribed("osdmap") {
            self.send_osdmap_sub(cx, conn);
        }
        if self.state.osdmap.marks_osd_down() {
            self.notify_osd_down(cx);
        }
    }

    /// Unlike Ceph, sends the newest map to clients that have recently fetched one. A client whose first OSD stops while it
    /// connects has no session that could end, and would ask for a map only after 10 to 15 s (Ceph: `Objecter::tick`).
    fn notify_osd_down(&mut self, cx: &mut Cx) {
        let (newest, now) = (self.state.osdmap.epoch, cx.now.mono);
        let mut behind = Vec::new();
        for (conn, session) in self.sessions.iter_mut() {
            let is_recent = session.osd_map_fetched_at.is_some_and(|at| now.saturating_sub(at) < RECENT);
            if is_recent && session.peer.name.is_client() && session.osd_epoch < newest {
                behind.push((conn, std::mem::replace(&mut session.osd_epoch, newest)));
            }
        }
        for (conn, has) in behind {
            self.send_maps(cx, conn, has + 1);
        }
    }

    fn send_osdmap_sub(&mut self, cx: &mut Cx, conn: ConnId) {
        let newest = self.state.osdmap.epoch;
        let Some(session) = self.sessions.get_mut(conn) else { return };
        let Some(item) = session.wants("osdmap", newest.into()).filter(|_| newest > 0) else { return };
        if item.start > 0 {
            let first = Epoch::try_from(item.start).unwrap_or(Epoch::MAX);
            self.send_maps(cx, conn, first);
        } else {
            self.send_latest_map(cx, conn);
        }
        if let Some(session) = self.sessions.get_mut(conn) {
            session.sent("osdmap", newest.into());
            session.osd_epoch = newest;
            session.osd_map_fetched_at = Some(cx.now.mono);
        }
    }

    pub(crate) fn full(&self, cx: &mut Cx, epoch: Epoch) -> Option<Bytes> {
        self.state.full_map(cx.store, epoch).unwrap_or_else(|e| {
            cx.log(Level::Error, format!("OSD map {epoch}: {e}"));
            None
        })
    }

    pub(crate) fn inc(&self, cx: &mut Cx, epoch: Epoch) -> Option<Bytes> {
        self.state.inc_map(cx.store, epoch).unwrap_or_else(|e| {
            cx.log(Level::Error, format!("OSD map increment {epoch}: {e}"));
            None
        })
    }

    // --- the other maps

    pub(crate) fn notify_maps(&mut self, cx: &mut Cx) {
        for conn in self.sessions.conns() {
            self.send_monmap_sub(cx, conn);
            self.send_mgrmap(cx, conn);
            self.send_servicemap(cx, conn);
        }
    }

    pub(crate) fn send_monmap(&self, cx: &mut Cx, conn: ConnId) {
        let map = denc::to_bytes(&self.monmap(), types::features::ALL);
        cx.send(conn, MMonMap { map });
    }

    fn send_monmap_sub(&mut self, cx: &mut Cx, conn: ConnId) {
        let epoch = self.monmap().epoch.into();
        let Some(session) = self.sessions.get_mut(conn) else { return };
        if session.wants("monmap", epoch).is_some() {
            session.sent("monmap", epoch);
            self.send_monmap(cx, conn);
        }
    }

    fn send_mgrmap(&mut self, cx: &mut Cx, conn: ConnId) {
        let Some(bytes) = self.state.get(Space::Meta, meta::MGRMAP).cloned() else { return };
        let epoch = self.mgrmap().epoch.into();
        let Some(session) = self.sessions.get_mut(conn) else { return };
        if session.wants("mgrmap", epoch).is_some() {
            session.sent("mgrmap", epoch);
            cx.send(conn, MMgrMap { map: bytes });
        }
    }

    fn send_servicemap(&mut self, cx: &mut Cx, conn: ConnId) {
        let Some(bytes) = self.state.get(Space::Meta, meta::SERVICEMAP).cloned() else { return };
        let epoch = self.service_map_epoch();
        let Some(session) = self.sessions.get_mut(conn) else { return };
        if session.wants("servicemap", epoch).is_some() {
            session.sent("servicemap", epoch);
            cx.send(conn, MServiceMap { map: bytes });
        }
    }

    // --- settings

    pub(crate) fn settings(&self) -> Vec<Setting> {
        let rows = self.state.space(Space::Config).filter_map(|(key, value)| {
            let (target, option) = config_db::parse_key(key)?;
            Some(Setting { target, option, value: String::from_utf8_lossy(value).into_owned() })
        });
        rows.collect()
    }

    /// An option of a manager module, in seconds.
    pub(crate) fn module_secs(&self, option: &str, usual: u64) -> u64 {
        let settings = self.settings();
        let found = config_db::effective(&settings, &self.recipient("mgr.x", ""));
        found.get(option).and_then(|s| s.value.parse().ok()).unwrap_or(usual)
    }

    /// The daemon or client of this name, with its location in the CRUSH map.
    pub(crate) fn recipient(&self, entity: &str, host: &str) -> Recipient {
        let mut who = Recipient { entity: entity.to_owned(), host: host.to_owned(), ..Recipient::default() };
        let crush = &self.state.osdmap.crush;
        if let Some(osd) = entity.strip_prefix("osd.").and_then(|id| id.parse().ok()) {
            who.device_class = crush.item_class(osd).map(str::to_owned);
            who.location = crush.full_location_ordered(osd);
        } else if let Some(bucket) = crush.item_id(host) {
            who.location = crush.full_location_ordered(bucket);
        }
        who
    }

    pub(crate) fn config_for(&self, who: &Recipient) -> SortedMap<String, String> {
        let settings = self.settings();
        let found = config_db::effective(&settings, who);
        found.into_iter().map(|(option, s)| (option, s.value.clone())).collect()
    }

    pub(crate) fn notify_config(&mut self, cx: &mut Cx) {
        for conn in self.sessions.subscribed("config") {
            self.send_config(cx, conn);
        }
    }

    /// Sends the settings, even if there are none: clients wait for them.
    fn send_config(&mut self, cx: &mut Cx, conn: ConnId) {
        let Some(session) = self.sessions.get(conn) else { return };
        let who = self.recipient(&session.peer.entity, &session.host);
        let config = self.config_for(&who);
        let Some(session) = self.sessions.get_mut(conn) else { return };
        if session.config.as_ref() != Some(&config) {
            session.config = Some(config.clone());
            cx.send(conn, MConfig { config });
        }
    }

    /// Applies the settings for this monitor.
    pub(crate) fn reload_config(&mut self) {
        let who = self.recipient(&format!("mon.{}", self.setup.name), &self.setup.hostname);
        let values = self.config_for(&who);
        let pairs = values.iter().map(|(k, v)| (k.as_str(), v.as_str()));
        // Names are checked when they are set. Those set with `--force` may be unknown.
        let _ = self.config.replace(Source::Mon, pairs);
        let who = self.recipient(&format!("mgr.{}", self.setup.name), &self.setup.hostname);
        let settings = self.config_for(&who);
        self.mgr.configure_modules(&settings);
        self.configured();
    }

    /// Passes changed options on to the parts that keep a copy.
    pub(crate) fn configured(&mut self) {
        self.mgr.configure(&self.config);
        self.logging = self.logging.configured(&self.config, &["debug_mon", "debug_paxos", "debug_mgr", "debug_auth"]);
        self.protection = Protection::configured(&self.config);
        self.keys.configure(&self.config);
    }

    // --- the cluster log

    pub(crate) fn log_lines(&self) -> impl DoubleEndedIterator<Item = (u64, ClogEntry)> {
        self.state.space(Space::ClusterLog).filter_map(|(key, value)| {
            Some((u64::from_str_radix(key, 16).ok()?, denc::from_bytes(value.clone()).ok()?))
        })
    }

    pub(crate) fn notify_log(&mut self, cx: &mut Cx) {
        for conn in self.sessions.conns() {
            self.send_log(cx, conn);
        }
    }

    /// Sends new lines to a subscriber. A new subscription begins with the last line; in Ceph, with those that were committed
    /// last (`LogMonitor::check_sub`).
    fn send_log(&mut self, cx: &mut Cx, conn: ConnId) {
        let next: u64 = self.state.value(Space::Meta, meta::LOG_NEXT).unwrap_or(0);
        let Some(session) = self.sessions.get(conn) else { return };
        let Some((what, least)) = LOG_SUBS.into_iter().find(|(what, _)| session.subs.contains_key(*what)) else {
            return;
        };
        let last = next.saturating_sub(1);
        let from = match session.subs[what].start {
            0 => last,
            start => start,
        };
        let lines = self.log_lines().filter(|(n, e)| *n >= from && e.level >= least);
        let entries: Vec<ClogEntry> = lines.map(|(_, e)| e).collect();
        if let Some(item) = self.sessions.get_mut(conn).and_then(|s| s.subs.get_mut(what)) {
            item.start = next.max(1);
        }
        if !entries.is_empty() {
            // The number of the last line. librados ignores messages unless it grows, and continues after it when it has a
            // new session.
            cx.send(conn, MLog { paxos: Paxos::from(last), fsid: self.setup.fsid, entries });
        }
    }

    // --- PGs to create

    pub(crate) fn notify_creates(&mut self, cx: &mut Cx) {
        // Once for all OSDs: placing thousands of PGs takes a while.
        let creates = self.creates();
        for conn in self.sessions.subscribed("osd_pg_creates") {
            self.send_creates(cx, conn, &creates);
        }
    }

    /// The PGs that are to be created, by acting primary.
    fn creates(&self) -> Creates {
        let mut creates = Creates::new();
        for (pgid, since) in self.creating() {
            let primary = self.state.osdmap.pg_to_up_acting(pgid).acting_primary;
            creates.entry(primary.into()).or_default().push((pgid, since));
        }
        creates
    }

    /// Tells an OSD which PGs to create: those of which it is the acting primary and that were not reported as created
    /// (Ceph: `OSDMonitor::send_pg_creates`).
    fn send_creates(&mut self, cx: &mut Cx, conn: ConnId, creates: &Creates) {
        let Some(session) = self.sessions.get(conn) else { return };
        if !session.peer.name.is_osd() {
            return;
        }
        let map = &self.state.osdmap;
        let Some(item) = session.wants("osd_pg_creates", map.epoch.into()) else { return };
        let (osd, from) = (session.peer.name.num, item.start);
        let mut pgs = BTreeMap::new();
        for (pgid, (epoch, stamp)) in creates.get(&osd).into_iter().flatten().copied() {
            // Skip those that were sent before and still have the same primary.
            let sent = from > u64::from(epoch) && !self.osd.primary_changed_since(pgid, from);
            if !sent {
                pgs.insert(SpgId::from(pgid), (epoch, stamp));
            }
        }
        let epoch = map.epoch;
        if !pgs.is_empty() {
            cx.send(conn, MOSDPGCreate2 { epoch, pgs, ..MOSDPGCreate2::default() });
        }
        if let Some(session) = self.sessions.get_mut(conn) {
            session.sent("osd_pg_creates", epoch.into());
        }
    }

    pub(crate) fn creating(&self) -> impl Iterator<Item = (types::PgId, (Epoch, UTime))> {
        self.state
            .space(Space::Creating)
            .filter_map(|(key, value)| Some((key.parse().ok()?, denc::from_bytes(value.clone()).ok()?)))
    }
}

/// The front of a reply to a ping: the JSON as a string.
pub(crate) fn ping_front(json: &str) -> Bytes {
    let mut e = Encoder::new(0);
    e.string(json);
    e.finish()
}
