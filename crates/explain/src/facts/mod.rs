//! What is known about a cluster, decoded from the answers to Ceph's commands. Missing fields are empty or zero, never
//! an error, because the answers differ a little between releases.

mod crush;
pub(crate) mod json;
mod map;
mod pg;

use std::collections::BTreeMap;

use serde_json::Value;
use sorted::{SortedMap, SortedSet};
use types::{OsdId, PgId, PoolId};

pub use crush::Crush;
use json::{int, items, stamp, text};
pub use map::{OsdFacts, PoolFacts};
pub use pg::{BadCopy, BadObject, BadSnapset, Interval, PgFacts, Query, UnfoundAt};

use crate::answers::Answers;
use crate::place::Place;

/// A health check that is raised.
#[derive(Debug, Clone, Default)]
pub struct Check {
    pub is_error: bool,
    pub summary: String,
    pub detail: Vec<String>,
    pub muted: bool,
}

/// A slow operation.
#[derive(Debug, Clone, Default)]
pub struct SlowOp {
    pub description: String,
    /// In seconds.
    pub age: f64,
    /// Its state in Ceph's words.
    pub flag_point: String,
    pub last_event: String,
    /// Where most of the time went, in the words of a Spirula OSD.
    pub place: String,
}

/// A link between two hosts that does not work well.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BadLink {
    /// Sentences.
    pub what: String,
    pub help: String,
}

/// Why a running daemon does not react.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hang {
    /// Its process, with this PID, was stopped by a signal.
    Suspended(u32),
    /// It does not answer on its admin socket.
    Silent,
}

impl Hang {
    /// `suspended 1234` or `silent`.
    fn parse(text: &str) -> Option<Self> {
        match text.split_once(' ') {
            Some(("suspended", pid)) => Some(Self::Suspended(pid.parse().ok()?)),
            _ => (text == "silent").then_some(Self::Silent),
        }
    }
}

/// What an OSD logs when its store fails, between its name and the reason (`osd::STORE_FAILED`).
pub const STORE_FAILED: &str = ": the store failed, no more writes are acknowledged: ";
/// An OSD whose store has failed is down after this time at the latest.
const SHUTDOWN_SECS: u64 = 60;

/// What an OSD logs after its name when its disk begins to hang, and when it is back.
const DISK_HANGS: &str = ": its disk has not answered for ";
const DISK_ANSWERS: &str = ": its disk answers again";
/// An OSD whose disk hangs is down after this time at the latest, even if too few others are left to report it (`mon_osd_report_timeout`).
const HANG_SECS: u64 = 16 * 60;

/// The lines of the cluster log, with their times.
fn log_lines(log: &Value) -> Vec<(u64, String)> {
    let lines = log.as_array().into_iter().flatten();
    lines.filter_map(|l| Some((stamp(&text(l, "stamp"))?, text(l, "message")))).collect()
}

/// The time with which a line begins, and the rest.
fn dated(line: &str) -> Option<(u64, String)> {
    let (time, rest) = line.split_once(' ')?;
    Some((stamp(time)?, rest.to_owned()))
}

/// The OSD and the reason, without the advice that follows it.
fn store_error(line: &str) -> Option<(OsdId, String)> {
    let (osd, why) = line.strip_prefix("osd.")?.split_once(STORE_FAILED)?;
    let why = why.split(". ").next().unwrap_or(why);
    Some((osd.parse().ok()?, why.to_owned()))
}

/// Since when the disks of OSDs hang, unless they have answered or failed since, or their OSDs have booted.
fn hanging_disks(mut lines: Vec<&(u64, String)>) -> SortedMap<OsdId, u64> {
    lines.sort_by_key(|(at, _)| *at);
    let mut since = SortedMap::new();
    for (at, line) in lines {
        let Some(osd) = line.strip_prefix("osd.").and_then(|rest| rest.split([':', ' ']).next()?.parse().ok()) else {
            continue;
        };
        if line.contains(DISK_HANGS) {
            since.insert(osd, *at);
        } else if line.ends_with(DISK_ANSWERS) || line.ends_with(" boot") || line.contains(STORE_FAILED) {
            since.remove(&osd);
        }
    }
    since
}

/// See the file's documentation.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Whether this is a Spirula cluster: `spirula start` starts its daemons, and `pg repair` never guesses.
    pub spirula: bool,
    /// When the PG statistics were made, in seconds since 1970.
    pub now: u64,
    pub status: String,
    pub checks: SortedMap<String, Check>,
    pub mons: Vec<String>,
    pub quorum: Vec<String>,
    pub epoch: u32,
    pub flags: SortedSet<String>,
    pub full_ratio: f64,
    pub backfillfull_ratio: f64,
    pub nearfull_ratio: f64,
    pub pools: SortedMap<PoolId, PoolFacts>,
    pub osds: SortedMap<OsdId, OsdFacts>,
    pub crush: Crush,
    /// The upmaps that name all OSDs of a PG (`ceph osd pg-upmap`).
    pub upmaps: SortedMap<PgId, Vec<OsdId>>,
    pub pgs: BTreeMap<PgId, PgFacts>,
    pub queries: SortedMap<PgId, Query>,
    pub unfound: SortedMap<PgId, Vec<String>>,
    pub inconsistent: SortedMap<PgId, Vec<BadObject>>,
    pub bad_snapsets: SortedMap<PgId, Vec<BadSnapset>>,
    pub slow: SortedMap<OsdId, Vec<SlowOp>>,
    /// The cluster log: (seconds since 1970, message).
    pub log: Vec<(u64, String)>,
    /// Its errors, which reach further back.
    pub errors: Vec<(u64, String)>,
    /// Why the stores of OSDs failed last, and when.
    pub store_errors: SortedMap<OsdId, (u64, String)>,
    /// Since when the disks of OSDs hang.
    pub hanging_disks: SortedMap<OsdId, u64>,
    pub recovering_objects_per_sec: u64,
    pub recovering_bytes_per_sec: u64,
    /// `mon_osd_down_out_interval`, `mon_osd_min_in_ratio`.
    pub down_out_interval: Option<u64>,
    pub min_in_ratio: Option<f64>,
    /// Which daemons on this machine are running; empty if that is unknown.
    pub processes: SortedMap<String, bool>,
    /// Those of them that run, and do not react.
    pub hanging: SortedMap<String, Hang>,
    /// The errors with which their logs end, and when these happened.
    pub last_errors: SortedMap<String, (u64, String)>,
    /// What `spirula net test` found last, and when, in seconds since 1970.
    pub network: Vec<BadLink>,
    pub network_tested: u64,
    pub place: Place,
    /// The addresses of clients that were blocked, and until when.
    pub blocklist: SortedMap<String, String>,
    /// Questions without an answer, each with the reason.
    pub unanswered: SortedMap<String, String>,
}

impl Facts {
    pub fn decode(answers: &Answers) -> Self {
        let of = |name: &str| answers.got.get(name).unwrap_or(&Value::Null);
        let mut f = Self { unanswered: answers.failed.clone(), ..Self::default() };
        f.health(of("health detail"));
        f.monitors(of("status"), of("mon dump"));
        f.map(of("osd dump"));
        f.devices(of("osd metadata"));
        f.crush = Crush::decode(of("osd crush dump"));
        f.statistics(of("pg dump"));
        if let Some(pgs) = &answers.pgs {
            f.pgs.clone_from(pgs);
        }
        f.find_unmapped_pgs();
        f.log = log_lines(of("log last"));
        f.errors = log_lines(of("log errors"));
        f.store_errors = f
            .log
            .iter()
            .chain(&f.errors)
            .filter_map(|(at, line)| store_error(line).map(|(osd, why)| (osd, (*at, why))))
            .collect();
        f.hanging_disks = hanging_disks(f.errors.iter().chain(&f.log).collect());
        let versions = of("versions")["overall"].as_object();
        f.spirula = versions.is_some_and(|all| all.keys().any(|v| v.contains("spirula")));
        // What `ceph.conf` sets has priority.
        let option =
            |key: &str| number(&of("place")["options"][key]).or_else(|| number(of(&format!("config get mon {key}"))));
        f.down_out_interval = option("mon_osd_down_out_interval").map(|n| n as u64);
        f.min_in_ratio = option("mon_osd_min_in_ratio");
        if let Some(all) = of("processes").as_object() {
            f.processes = all.iter().map(|(name, state)| (name.clone(), state != &Value::Bool(false))).collect();
            f.hanging =
                all.iter().filter_map(|(name, state)| Some((name.clone(), Hang::parse(state.as_str()?)?))).collect();
        }
        let errors = of("place")["last_errors"].as_object().into_iter().flatten();
        f.last_errors = errors.filter_map(|(name, line)| Some((name.clone(), dated(line.as_str()?)?))).collect();
        f.network_test(of("net test"));
        f.place = Place::decode(of("place"));
        let blocked = of("osd dump")["blocklist"].as_object().into_iter().flatten();
        f.blocklist =
            blocked.map(|(addr, until)| (addr.clone(), until.as_str().unwrap_or_default().to_owned())).collect();
        for (name, answer) in &answers.got {
            f.details(name, answer);
        }
        f
    }

    /// Reads the answer to a question about one PG or OSD, such as `pg 1.0 query`.
    fn details(&mut self, name: &str, answer: &Value) {
        let words: Vec<&str> = name.split(' ').collect();
        match words[..] {
            ["pg", pg, "query"] => {
                pg.parse().ok().map(|id| self.queries.insert(id, Query::decode(answer)));
            }
            ["pg", pg, "list_unfound"] => {
                let names = items(answer, "objects").map(|o| text(&o["oid"], "oid")).collect();
                pg.parse().ok().map(|id| self.unfound.insert(id, names));
            }
            ["list-inconsistent-obj", pg] => {
                let objects = items(answer, "inconsistents").map(BadObject::decode).collect();
                pg.parse().ok().map(|id| self.inconsistent.insert(id, objects));
            }
            ["list-inconsistent-snapset", pg] => {
                let all = BadSnapset::decode(answer);
                pg.parse().ok().map(|id| self.bad_snapsets.insert(id, all));
            }
            ["tell", osd, verb @ ("dump_blocked_ops" | "explain_slow_ops")] => {
                let ops = match verb {
                    "explain_slow_ops" => {
                        answer.as_str().unwrap_or_default().lines().filter_map(explained_op).collect()
                    }
                    _ => items(answer, "ops").map(blocked_op).collect(),
                };
                let id = osd.strip_prefix("osd.").and_then(|id| id.parse().ok());
                id.map(|id| self.slow.insert(id, ops));
            }
            _ => {}
        }
    }

    fn network_test(&mut self, dump: &Value) {
        let record = dump["spirula/net-test"].as_str().and_then(|record| serde_json::from_str(record).ok());
        let record: Value = record.unwrap_or_default();
        self.network_tested = int(&record, "at").max(0) as u64;
        let problems = items(&record, "problems");
        self.network = problems.map(|p| BadLink { what: text(p, "what"), help: text(p, "help") }).collect();
    }

    fn health(&mut self, health: &Value) {
        self.status = text(health, "status");
        let checks = health["checks"].as_object().into_iter().flatten();
        for (code, check) in checks {
            let detail = items(check, "detail").map(|line| text(line, "message")).collect();
            let is_error = text(check, "severity") == "HEALTH_ERR";
            let muted = check["muted"].as_bool().unwrap_or(false);
            let summary = text(&check["summary"], "message");
            self.checks.insert(code.clone(), Check { is_error, summary, detail, muted });
        }
    }

    fn monitors(&mut self, status: &Value, dump: &Value) {
        self.quorum = items(status, "quorum_names").filter_map(|n| n.as_str().map(str::to_owned)).collect();
        self.mons = items(dump, "mons").map(|m| text(m, "name")).collect();
        let pgmap = &status["pgmap"];
        self.recovering_objects_per_sec = int(pgmap, "recovering_objects_per_sec").max(0) as u64;
        self.recovering_bytes_per_sec = int(pgmap, "recovering_bytes_per_sec").max(0) as u64;
    }

    fn statistics(&mut self, dump: &Value) {
        // Newer releases wrap the answer in `pg_map`.
        let dump = if dump["pg_map"].is_object() { &dump["pg_map"] } else { dump };
        self.now = stamp(&text(dump, "stamp")).unwrap_or(0);
        for pg in items(dump, "pg_stats") {
            if let Ok(id) = text(pg, "pgid").parse() {
                self.pgs.insert(id, PgFacts::decode(pg));
            }
        }
        for stat in items(dump, "osd_stats") {
            if let Some(osd) = self.osds.get_mut(&(int(stat, "osd") as OsdId)) {
                osd.add_stat(stat);
            }
        }
    }

    /// If CRUSH finds no OSD for a PG any more, the statistics show its last state forever, perhaps `active+clean`.
    fn find_unmapped_pgs(&mut self) {
        let is_unmapped = |p: &PoolFacts| {
            !self.crush.takes_size(p.rule, p.size) || self.crush.domains(p.rule, &|osd| self.is_in(osd)) == Some(0)
        };
        let pools: SortedSet<PoolId> = self.pools.iter().filter(|(_, p)| is_unmapped(p)).map(|(id, _)| *id).collect();
        for (id, pg) in &mut self.pgs {
            // A remapped PG has a primary, which still reports.
            if pools.contains(&id.pool) && !pg.is("remapped") {
                pg.set_unmapped();
            }
        }
    }

    /// Why an OSD that is down has stopped, if its store had failed.
    pub fn store_error(&self, osd: OsdId) -> Option<&str> {
        let down_since = self.osds.get(&osd).filter(|o| !o.up)?.down_stamp?;
        let (at, why) = self.store_errors.get(&osd)?;
        (at + SHUTDOWN_SECS >= down_since).then_some(why)
    }

    /// The error with which the log of a stopped OSD ends, as after a failed start, unless [`Self::store_error`] has it.
    pub fn last_error(&self, osd: OsdId) -> Option<&str> {
        let (at, error) = self.last_errors.get(&format!("osd.{osd}")).filter(|_| self.is_dead(osd))?;
        let is_old = self.osds.get(&osd)?.down_stamp.is_some_and(|down_since| at + HANG_SECS < down_since);
        let is_known = self.store_error(osd).is_some_and(|why| error.contains(why));
        (!is_old && !is_known).then_some(error)
    }

    /// Whether an OSD is down because its store had no space.
    pub fn ran_out_of_space(&self, osd: OsdId) -> bool {
        self.store_error(osd).is_some_and(types::errno::tells_of_no_space)
    }

    /// Whether an OSD is down because its disk hangs.
    pub fn has_hanging_disk(&self, osd: OsdId) -> bool {
        let down_since = self.osds.get(&osd).filter(|o| !o.up && !self.is_dead(osd)).and_then(|o| o.down_stamp);
        down_since.zip(self.hanging_disks.get(&osd)).is_some_and(|(down_since, at)| at + HANG_SECS >= down_since)
    }

    pub fn is_up(&self, osd: OsdId) -> bool {
        self.osds.get(&osd).is_some_and(|o| o.up)
    }

    /// Whether it should run on this machine, and does not.
    pub fn is_dead(&self, osd: OsdId) -> bool {
        self.processes.get(&format!("osd.{osd}")) == Some(&false)
    }

    /// Whether it runs on this machine, and does not react.
    pub fn is_hanging(&self, osd: OsdId) -> bool {
        self.hanging.contains_key(&format!("osd.{osd}"))
    }

    pub fn is_in(&self, osd: OsdId) -> bool {
        self.osds.get(&osd).is_some_and(|o| o.weight > 0.0)
    }

    /// The OSD's host in the CRUSH map.
    pub fn host_of(&self, osd: OsdId) -> String {
        self.crush.host_of(osd).unwrap_or("its host").to_owned()
    }

    /// Whether the cluster consists of hosts, and is not in a folder of one machine.
    pub fn is_spread(&self) -> bool {
        let hosts: SortedSet<&str> =
            self.osds.values().map(|osd| osd.hostname.as_str()).filter(|host| !host.is_empty()).collect();
        self.place.is_host || hosts.len() > 1
    }

    /// The host on which commands for a daemon have to be typed, if it is another machine.
    pub fn elsewhere(&self, daemon: &str) -> Option<String> {
        if self.processes.contains_key(daemon) || !self.is_spread() {
            return None;
        }
        match daemon.strip_prefix("osd.").and_then(|id| id.parse().ok()) {
            Some(id) => {
                let host = self.osds.get(&id).map(|osd| osd.hostname.clone()).filter(|host| !host.is_empty());
                Some(host.unwrap_or_else(|| self.host_of(id)))
            }
            // On hosts, a monitor has the name of its host.
            None => daemon.strip_prefix("mon.").map(str::to_owned),
        }
    }

    /// A daemon's log: its path, or where it is.
    pub(crate) fn log_of(&self, daemon: &str) -> String {
        match self.elsewhere(daemon) {
            Some(host) => format!("the log of {daemon} on {host}"),
            None => self.place.log_of(daemon),
        }
    }

    pub fn pool_of(&self, pg: PgId) -> Option<&PoolFacts> {
        self.pools.get(&pg.pool)
    }

    pub fn pool_name(&self, pool: PoolId) -> String {
        self.pools.get(&pool).map_or_else(|| pool.to_string(), |p| p.name.clone())
    }

    /// Seconds from a time to the statistics'.
    pub fn since(&self, then: u64) -> u64 {
        self.now.saturating_sub(then)
    }

    /// The OSDs that a health check mentions.
    pub fn osds_named_by(&self, code: &str) -> SortedSet<OsdId> {
        let Some(check) = self.checks.get(code) else { return SortedSet::new() };
        let lines = std::iter::once(&check.summary).chain(&check.detail);
        lines.flat_map(|line| osds_in(line)).collect()
    }

    pub fn pgs_of(&self, pool: PoolId) -> impl Iterator<Item = (&PgId, &PgFacts)> {
        self.pgs.iter().filter(move |(id, _)| id.pool == pool)
    }
}

/// The OSDs that a text mentions.
pub(crate) fn osds_in(line: &str) -> Vec<OsdId> {
    line.split("osd.")
        .skip(1)
        .filter_map(|rest| {
            let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
            rest[..digits].parse().ok()
        })
        .collect()
}

/// A number, also in quotes.
fn number(v: &Value) -> Option<f64> {
    v.as_f64().or_else(|| v.as_str()?.trim().trim_matches('"').parse().ok())
}

/// Parses a line of `explain_slow_ops`, such as
/// `osd_op(…) is under way for 11.020 s, of which 11.001 s in replica osd.2 (its disk, or the network to it)`.
fn explained_op(line: &str) -> Option<SlowOp> {
    let (description, rest) = line.split_once(" is under way for ")?;
    let (age, place) = rest.split_once(" s, of which ")?;
    let (_, place) = place.split_once(" s in ")?;
    let (description, place) = (description.to_owned(), place.to_owned());
    Some(SlowOp { description, age: age.parse().ok()?, place, ..SlowOp::default() })
}

/// An operation in `dump_blocked_ops`.
fn blocked_op(op: &Value) -> SlowOp {
    let data = &op["type_data"];
    SlowOp {
        description: text(op, "description"),
        age: op["age"].as_f64().unwrap_or(0.0),
        flag_point: text(data, "flag_point"),
        place: String::new(),
        last_event: items(data, "events").last().map(|e| text(e, "event")).unwrap_or_default(),
    }
}
