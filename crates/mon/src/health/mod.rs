//! Health checks. Each file has one check, or a few related ones, and one line in [`CHECKS`].

use std::cell::RefCell;

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use messages::ClogLevel;
use mgr::{HealthCheck, Severity};
use node::{Now, OpenFiles};
use sorted::SortedMap;
use types::UTime;
use types::dump::Dump;

use crate::change::Space;
use crate::core::{Cx, Mon};
use crate::state::meta;

mod autoscaler;
mod bad_caps;
mod clock_skew;
mod crush_tunables;
mod flags;
mod full_order;
mod insecure_auth;
mod key_types;
mod mgr_down;
mod mgr_module;
mod misplaced;
mod mon_disk;
mod mon_disk_big;
mod mon_down;
mod no_down_out;
mod open_files;
mod osd_down;
mod osd_full;
mod osd_orphan;
mod pg_count;
mod pg_full;
mod pool_app;
mod pool_full;
mod pool_quota;
mod pool_redundancy;
mod pool_unmapped;
mod recent_crash;
mod slow_ping;
mod too_few_osds;

/// The checks that are raised, by code.
pub type Checks = SortedMap<String, HealthCheck>;

/// Adds to `checks` what is wrong.
type Check = fn(&Mon, Now, &mut Checks);

const CHECKS: &[Check] = &[
    osd_down::check,
    osd_full::check,
    full_order::check,
    osd_orphan::check,
    slow_ping::check,
    no_down_out::check,
    pg_full::check,
    pg_count::check,
    autoscaler::check,
    misplaced::check,
    pool_redundancy::check,
    pool_unmapped::check,
    crush_tunables::check,
    mon_disk::check,
    mon_disk_big::check,
    open_files::check,
    flags::check,
    pool_full::check,
    pool_quota::check,
    pool_app::check,
    too_few_osds::check,
    mgr_down::check,
    mgr_module::check,
    mon_down::check,
    clock_skew::check,
    insecure_auth::check,
    key_types::check,
    bad_caps::check,
    recent_crash::check,
];

/// Raises a check.
fn report(checks: &mut Checks, code: &str, severity: Severity, summary: String, count: u64, detail: Vec<String>) {
    checks.insert(code.to_owned(), HealthCheck { severity, summary, count, detail });
}

/// The plural ending for `n` items.
fn plural(n: usize) -> &'static str {
    if n == 1 { "" } else { "s" }
}

/// `health_mute_t`: a check that an operator has muted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mute {
    /// The mute stays when the check is cleared.
    pub sticky: bool,
    /// Zero if the mute does not expire.
    pub until: UTime,
    pub summary: String,
    pub count: u64,
}

impl Mute {
    /// The time left, such as `59m`; `None` if the mute does not expire.
    fn left(&self, now: Now) -> Option<String> {
        (self.until != UTime::ZERO).then(|| mgr::text::age(self.until.since(now.wall).as_secs()))
    }

    /// As `health detail` shows it before the check.
    fn tag(&self, now: Now) -> String {
        let left = self.left(now).map_or_else(String::new, |left| format!(" ttl {left}"));
        format!("(MUTED{left}{}) ", if self.sticky { ", STICKY" } else { "" })
    }
}

impl Encode for Mute {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(1, 1, |e| {
            e.bool(self.sticky);
            e.put(&self.until);
            e.string(&self.summary);
            e.u64(self.count);
        });
    }
}

impl Decode for Mute {
    const MIN_SIZE: usize = 27;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("health_mute_t", 1, |d, _| {
            Ok(Self { sticky: d.bool()?, until: d.get()?, summary: d.string()?, count: d.u64()? })
        })
    }
}

/// The severity and summary of each check, as the cluster log has them last.
type Logged = SortedMap<String, (String, String)>;

/// What health checks need besides the replicated state, and what was logged last.
#[derive(Debug, Default)]
pub struct HealthWatch {
    /// The available space on this monitor's disk.
    pub disk_avail_percent: Option<u8>,
    /// The size of its store, in bytes.
    pub disk_used: u64,
    /// The open files of this process.
    pub open_files: OpenFiles,
    /// What the check of all capabilities has found.
    caps: RefCell<bad_caps::Known>,
    crashes: RefCell<crate::commands::crash::NewReports>,
    /// What the cluster log says, with the changes that are not committed yet. `None` at a new leader, which reads it from
    /// the replicated state.
    logged: Option<Logged>,
    /// When a change of each check was last logged (Ceph: `mon_health_log_update_period`).
    updated: SortedMap<String, std::time::Duration>,
}

impl Mon {
    pub(crate) fn health_checks(&self, now: Now) -> Checks {
        let mut checks = self.mgr_digest(now).checks;
        CHECKS.iter().for_each(|check| check(self, now, &mut checks));
        checks
    }

    fn mutes(&self) -> SortedMap<String, Mute> {
        let rows = self.state.space(Space::HealthMute);
        rows.filter_map(|(code, v)| Some((code.clone(), denc::from_bytes(v.clone()).ok()?))).collect()
    }

    fn status_word(checks: &Checks, mutes: &SortedMap<String, Mute>) -> &'static str {
        let visible = checks.iter().filter(|(code, _)| !mutes.contains_key(*code));
        visible.map(|(_, c)| c.severity).max().map_or("HEALTH_OK", Severity::as_str)
    }

    /// The status, without muted checks.
    pub(crate) fn health_status(&self, checks: &Checks) -> &'static str {
        Self::status_word(checks, &self.mutes())
    }

    pub(crate) fn health_dump(&self, now: Now, detail: bool) -> Dump {
        let (checks, mutes) = (self.health_checks(now), self.mutes());
        let mut all = Dump::obj();
        for (code, c) in &checks {
            let summary = Dump::obj().with("message", &c.summary).with("count", c.count);
            let mut d = Dump::obj().with("severity", c.severity.as_str()).with("summary", summary);
            if detail {
                let lines = c.detail.iter().map(|line| Dump::obj().with("message", line));
                d.put("detail", Dump::arr("item", lines));
            }
            all.put(code.clone(), d.with("muted", mutes.contains_key(code)));
        }
        let muted = mutes.iter().map(|(code, m)| {
            let mut d = Dump::obj().with("code", code);
            if !m.until.is_zero() {
                d.put("ttl", m.until);
            }
            d.with("sticky", m.sticky).with("summary", &m.summary).with("count", m.count)
        });
        Dump::obj()
            .with("status", Self::status_word(&checks, &mutes))
            .with("checks", all)
            .with("mutes", Dump::arr("mute", muted))
    }

    /// The status, and the summaries of all checks that are not muted.
    pub(crate) fn health_summary(&self, now: Now) -> Vec<String> {
        let (checks, mutes) = (self.health_checks(now), self.mutes());
        let mut lines = vec![Self::status_word(&checks, &mutes).to_owned()];
        let visible = checks.iter().filter(|(code, _)| !mutes.contains_key(*code));
        lines.extend(visible.map(|(_, c)| c.summary.clone()));
        if !mutes.is_empty() {
            let left = |m: &Mute| m.left(now).map_or_else(String::new, |left| format!("({left})"));
            let codes: Vec<_> = mutes.iter().map(|(code, m)| format!("{code}{}", left(m))).collect();
            lines.push(format!("(muted: {})", codes.join(" ")));
        }
        lines
    }

    pub(crate) fn health_text(&self, now: Now, detail: bool) -> String {
        let (checks, mutes) = (self.health_checks(now), self.mutes());
        let summary = self.health_summary(now);
        let mut t = summary[0].clone();
        if summary.len() > 1 {
            t += " ";
            t += &summary[1..].join("; ");
        }
        t.push('\n');
        if detail {
            for (code, c) in &checks {
                let tag = match c.severity {
                    Severity::Ok => "[OK]",
                    Severity::Warn => "[WRN]",
                    Severity::Err => "[ERR]",
                };
                let muted = mutes.get(code).map_or_else(String::new, |mute| mute.tag(now));
                t += &format!("{muted}{tag} {code}: {}\n", c.summary);
                c.detail.iter().for_each(|line| t += &format!("    {line}\n"));
            }
        }
        t
    }

    /// Logs checks that were raised, changed or cleared.
    pub(crate) fn watch_health(&mut self, cx: &mut Cx) {
        let disk = cx.store.statfs();
        self.health.disk_avail_percent = (disk.available * 100).checked_div(disk.total).map(|p| p as u8);
        self.health.disk_used = disk.allocated + disk.internal_metadata + disk.omap_allocated;
        if self.awaits_statistics(cx.now) {
            // What the manager checks would seem to be cleared.
            return;
        }
        let now = self.health_checks(cx.now);
        let stored = || self.state.value(Space::Meta, meta::HEALTH_LOGGED).unwrap_or_default();
        let before = self.health.logged.take().unwrap_or_else(stored);
        let as_logged = |c: &HealthCheck| (c.severity.as_str().to_owned(), c.summary.clone());
        let mut logged: Logged = now.iter().map(|(code, c)| (code.clone(), as_logged(c))).collect();
        let period = self.config.secs("mon_health_log_update_period");
        for (code, c) in &now {
            let level = match c.severity {
                Severity::Ok => ClogLevel::Info,
                Severity::Warn => ClogLevel::Warn,
                Severity::Err => ClogLevel::Error,
            };
            match before.get(code) {
                None => self.pending.clog(level, format!("Health check failed: {} ({code})", c.summary)),
                Some(old) if *old != logged[code] => {
                    // Do not log each change of a count.
                    let last = self.health.updated.get(code).copied();
                    if last.is_some_and(|at| at + period > cx.now.mono) {
                        logged.insert(code.clone(), old.clone());
                        continue;
                    }
                    self.health.updated.insert(code.clone(), cx.now.mono);
                    self.pending.clog(level, format!("Health check update: {} ({code})", c.summary));
                }
                Some(_) => {}
            }
        }
        for (code, (_, summary)) in before.iter().filter(|(code, _)| !now.contains_key(*code)) {
            self.pending.clog(ClogLevel::Info, format!("Health check cleared: {code} (was: {summary})"));
        }
        if now.is_empty() && !before.is_empty() {
            self.pending.clog(ClogLevel::Info, "Cluster is now healthy".to_owned());
        }
        self.check_mutes(cx, &now);
        self.health.updated.retain(|code, _| now.contains_key(code));
        if logged != before {
            self.pending.put_value(Space::Meta, meta::HEALTH_LOGGED, &logged);
        }
        self.health.logged = Some(logged);
    }

    /// This monitor has become the leader.
    pub(crate) fn begin_health_log(&mut self) {
        self.health.logged = None;
    }

    /// Ends mutes when they expire, when the check is cleared, or when it gets worse (Ceph: `HealthMonitor::check_mutes`).
    fn check_mutes(&mut self, cx: &mut Cx, now: &Checks) {
        for (code, mut mute) in self.mutes() {
            let check = now.get(&code).filter(|_| !mute.sticky);
            let why = if !mute.until.is_zero() && mute.until <= cx.now.wall {
                Some(format!("passed TTL {}", mute.until))
            } else if mute.sticky || !self.digest_is_complete {
                None
            } else if check.is_none() {
                Some("health alert cleared".to_owned())
            } else if mute.count > 0 {
                let count = check.map_or(0, |c| c.count);
                (count > mute.count).then(|| format!("count increased from {} to {count}", mute.count))
            } else {
                let changed = check.is_some_and(|c| c.summary != mute.summary);
                changed.then(|| "summary changed".to_owned())
            };
            if let Some(why) = why {
                self.pending.clog(ClogLevel::Info, format!("Health alert mute {code} cleared ({why})"));
                self.pending.rm(Space::HealthMute, code);
            } else if let Some(count) = check.map(|c| c.count).filter(|n| self.digest_is_complete && *n < mute.count) {
                // If the count increases again, the mute ends.
                mute.count = count;
                self.pending.put_value(Space::HealthMute, code, &mute);
            }
        }
    }
}
