//! Starts scrubs: requested ones as soon as the PG is clean, others on schedule.
//!
//! A scheduled scrub is due `osd_scrub_min_interval` after the last one, plus a random delay of up to
//! `osd_scrub_interval_randomize_ratio` of that. It starts only in the configured hours and on the configured days (local
//! time), and only if the machine is not too busy (`osd_scrub_load_threshold`), unless `osd_scrub_max_interval` has passed.
//! It does not start while the OSD recovers objects (`osd_scrub_during_recovery`). It is a deep scrub if the last one was
//! `osd_deep_scrub_interval` ago, or at random (`osd_deep_scrub_randomize_ratio`). (Ceph: `OSDService::ScrubJob`,
//! `PG::sched_scrub`)
//!
//! A scheduled scrub that is late takes more time from clients, so that a cluster that is always busy catches up.

use std::ops::Range;
use std::time::Duration;

use messages::MOSDScrub2;
use types::UTime;
use types::dump::Dump;
use types::errno::EPERM;

use super::config::ScrubConfig;
use super::pace::Urgency;
use super::run::{Run, is_disabled};
use super::{Kind, Scrub};
use crate::copy::PgCopy;
use crate::env::Env;
use crate::pg::Pg;
use crate::primary::Primary;

/// How often to check whether a scrub is due, and whether a requested one can start.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const REQUEST_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Added by [`Pg::age_scrub`], to be certain that the scrub is due.
const AGE_EXTRA_SECS: u32 = 100;
/// After a read error, the PG is scrubbed only if the last deep scrub was longer ago than this. While such scrubs fail or leave
/// errors, each pause is four times as long as the last, since clients may repeat the read for days.
const READ_ERROR_PAUSE_SECS: u32 = 60;
const READ_ERROR_PAUSE_MAX_SECS: u32 = 24 * 3600;
/// A deep scrub is late from this multiple of its interval on. With the default options, it starts by 1.21 if nothing is
/// in its way, and `PG_NOT_DEEP_SCRUBBED` is raised at 1.75.
const DEEP_LATE_RATIO: f64 = 1.25;

/// A pseudo-random number in 0..1, which is the same for the same arguments.
fn random(parts: &[u64]) -> f64 {
    let mut h: u64 = 0x9e37_79b9_7f4a_7c15;
    for p in parts {
        h = (h ^ p).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        h ^= h >> 29;
        h = h.wrapping_mul(0x94d0_49bb_1331_11eb);
        h ^= h >> 32;
    }
    (h >> 11) as f64 / (1_u64 << 53) as f64
}

/// The hour and the day of the week (0 is Sunday) in a time zone that is this many seconds ahead of UTC.
fn hour_and_day(now: UTime, utc_offset: i32) -> (i64, i64) {
    let secs = i64::from(now.sec) + i64::from(utc_offset);
    // 1 January 1970 was a Thursday.
    (secs.div_euclid(3600).rem_euclid(24), (secs.div_euclid(86400) + 4).rem_euclid(7))
}

/// Whether `x` is in the cyclic range `from..until`, which includes everything if both are equal.
fn within(x: i64, (from, until): (i64, i64)) -> bool {
    match from.cmp(&until) {
        std::cmp::Ordering::Less => (from..until).contains(&x),
        std::cmp::Ordering::Equal => true,
        std::cmp::Ordering::Greater => x >= from || x < until,
    }
}

impl Pg {
    /// `pg scrub`, `pg deep-scrub` and `pg repair` (`MOSDScrub2`).
    pub fn order_scrub(&mut self, env: &mut Env, m: &MOSDScrub2) {
        self.as_primary(env, |p, pg, env| {
            pg.request_scrub(Some(Kind::request(m.deep, m.repair, m.scrub_pgs.len() > 1)));
            p.scrub.next_check = Some(env.now.mono);
            p.start_due_scrub(pg, env);
        });
    }

    /// `tell PG scrub|deep_scrub`: makes the last scrub look as if it had been `ago` seconds earlier, or as long ago as the
    /// maximum interval if that is 0. A scheduled scrub follows (Ceph: `PrimaryLogPG::do_command`).
    ///
    /// # Errors
    /// If we are not the primary.
    pub fn age_scrub(&mut self, env: &mut Env, deep: bool, ago: u32) -> Result<Dump, (i32, String)> {
        let done = self.as_primary(env, |p, pg, env| {
            let intervals = Intervals::of(pg, &env.cfg.scrub);
            let interval = if deep { intervals.deep } else { intervals.max };
            let ago = if ago > 0 { ago } else { interval as u32 };
            let now = env.now.wall;
            let stamp = UTime { sec: now.sec.saturating_sub(ago).saturating_sub(AGE_EXTRA_SECS), ..now };
            let h = &mut pg.info.history;
            *if deep { &mut h.last_deep_scrub_stamp } else { &mut h.last_scrub_stamp } = stamp;
            pg.dirty.info = true;
            p.schedule_scrub(pg, env);
            pg.stat_changed(env);
            Dump::obj().with("deep", deep).with("stamp", Dump::text(stamp))
        });
        done.ok_or_else(|| (EPERM, "Not primary".into()))
    }
}

impl PgCopy {
    /// Adds to the scrub that is waiting to start: a request for less must not cancel a repair.
    pub(crate) fn request_scrub(&mut self, kind: Option<Kind>) {
        self.scrub_request = self.scrub_request.into_iter().chain(kind).reduce(Kind::with);
    }
}

impl Primary {
    /// Our copy of an object is unreadable, and it is unknown whether another one is good, or what else is affected:
    /// compare all copies.
    pub(crate) fn scrub_after_read_error(&mut self, pg: &mut PgCopy, env: &Env) {
        let (now, ended) = (env.now.wall.sec, pg.info.history.last_deep_scrub_stamp.sec);
        let has_errors = pg.info.stats.stats.sum.num_scrub_errors > 0;
        let (last, pause) = match self.scrub.after_read_error {
            Some((began, pause)) if has_errors || ended < began => (ended.max(began), pause),
            _ => (ended, READ_ERROR_PAUSE_SECS),
        };
        let is_recent = now.saturating_sub(last) < pause;
        let has_scrub = self.scrub.run.is_some() || pg.scrub_request.is_some();
        if env.cfg.scrub.auto_repair && !is_recent && !has_scrub {
            pg.scrub_request = Some(Kind { requested: false, ..Kind::REPAIR });
            self.scrub.after_read_error = Some((now, (4 * pause).min(READ_ERROR_PAUSE_MAX_SECS)));
            self.scrub.next_check = Some(env.now.mono + REQUEST_CHECK_INTERVAL);
        }
    }

    /// Starts a scrub that was requested or is due.
    pub(super) fn start_due_scrub(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let is_next = pg.scrub_request.is_some_and(|k| k.is_queued) && env.scrubs.holds_requested(pg.id);
        if !is_next && self.scrub.next_check.is_none_or(|at| at > env.now.mono) {
            return;
        }
        self.scrub.next_check = Some(env.now.mono + CHECK_INTERVAL);
        let Some(kind) = pg.scrub_request else {
            if self.can_scrub(pg)
                && let Some(kind) = scheduled_scrub(pg, env, &self.scrub)
            {
                self.reserve_scrub(pg, env, kind);
            }
            return;
        };
        self.scrub.next_check = Some(env.now.mono + REQUEST_CHECK_INTERVAL);
        if self.scrub.run.as_ref().is_some_and(|r| kind.replaces(r.kind)) {
            self.abort_scrub(pg, env);
        }
        let can_start = self.can_scrub(pg);
        if can_start && (!kind.is_queued || env.scrubs.take_requested(pg.id)) {
            pg.scrub_request = None;
            self.scrub.run = Some(Run::start(pg, env, kind));
            self.scrub_started(pg, env, kind);
        } else if !can_start && self.scrub.run.is_none() {
            // Let other PGs start first.
            env.scrubs.release_requested(pg.id);
        }
    }

    /// Whether all copies are complete, and no correction, scrub, repair or salvage is in progress.
    fn can_scrub(&self, pg: &PgCopy) -> bool {
        let is_whole = self.is_clean(pg) && self.missing_loc.all().next().is_none() && !pg.is_premerge();
        is_whole
            && !self.given_up.has_pending()
            && self.scrub.run.is_none()
            && self.scrub.repairs.is_idle()
            && self.salvage.is_none()
    }

    /// Sets the next check for a due scrub. It is soon, but not at the same time in all PGs.
    pub(crate) fn schedule_scrub(&mut self, pg: &PgCopy, env: &Env) {
        let spread = random(&[pg.id.pgid.pool.cast_unsigned(), pg.id.pgid.seed.into(), 1]);
        let delay = if pg.scrub_request.is_some() { Duration::ZERO } else { CHECK_INTERVAL.mul_f64(spread) };
        self.scrub.next_check = Some(env.now.mono + delay + REQUEST_CHECK_INTERVAL);
    }

    /// Tries again after a random number of seconds in this range.
    pub(super) fn retry_scrub(&mut self, pg: &PgCopy, env: &Env, secs: Range<f64>) {
        let seed = [pg.id.pgid.pool.cast_unsigned(), pg.id.pgid.seed.into(), env.now.mono.as_millis() as u64];
        let delay = secs.start + (secs.end - secs.start) * random(&seed);
        self.scrub.next_check = Some(env.now.mono + Duration::from_secs_f64(delay));
    }
}

/// The intervals between scrubs in seconds: the pool's, or the general ones.
struct Intervals {
    min: f64,
    max: f64,
    deep: f64,
}

impl Intervals {
    fn of(pg: &PgCopy, c: &ScrubConfig) -> Self {
        let of_pool = |name: &str| pg.pool.opts.get_f64(name).filter(|v| *v > 0.0);
        Self {
            min: of_pool("scrub_min_interval").unwrap_or(c.min_interval),
            max: of_pool("scrub_max_interval").unwrap_or(c.max_interval),
            deep: of_pool("deep_scrub_interval").unwrap_or(c.deep_interval),
        }
    }
}

/// A pseudo-random number in 0..1, which changes with each scrub.
fn random_until_scrub(pg: &PgCopy, n: u64) -> f64 {
    let last = pg.info.history.last_scrub_stamp;
    random(&[pg.id.pgid.pool.cast_unsigned(), pg.id.pgid.seed.into(), last.sec.into(), last.nsec.into(), n])
}

/// The time in seconds from the last scrub until the next scheduled one is due.
fn wait_secs(pg: &PgCopy, cfg: &ScrubConfig) -> f64 {
    Intervals::of(pg, cfg).min * (1.0 + random_until_scrub(pg, 2) * cfg.randomize_ratio)
}

/// When the next scheduled scrub is due, and from when on it may start at any hour and load.
pub(super) fn due(pg: &PgCopy, cfg: &ScrubConfig) -> [UTime; 2] {
    let last = pg.info.history.last_scrub_stamp;
    [wait_secs(pg, cfg), Intervals::of(pg, cfg).max]
        .map(|secs| UTime { sec: last.sec.saturating_add(secs as u32), ..last })
}

/// The scheduled scrub that is due, if any.
fn scheduled_scrub(pg: &PgCopy, env: &Env, scrub: &Scrub) -> Option<Kind> {
    let (h, now, cfg) = (&pg.info.history, env.now.wall, &env.cfg.scrub);
    let intervals = Intervals::of(pg, cfg);
    let age = |stamp: UTime| f64::from(now.sec) - f64::from(stamp.sec);
    // Statistics that are only estimates are a reason to scrub now, unless errors would keep that from correcting them.
    let are_estimates = pg.info.stats.stats_invalid || scrub.replaced_losses > 0;
    let needs_stats = are_estimates && pg.info.stats.stats.sum.num_scrub_errors == 0;
    if age(h.last_scrub_stamp) < wait_secs(pg, cfg) && !needs_stats {
        return None;
    }
    if env.scrubs.is_recovering() && !cfg.during_recovery {
        return None;
    }
    let is_overdue = intervals.max > 0.0 && age(h.last_scrub_stamp) >= intervals.max;
    let is_permitted = is_scrub_time(env) && env.scrubs.load_permits(cfg.load_threshold);
    if !is_overdue && !needs_stats && !is_permitted {
        return None;
    }
    let [shallow_ok, deep_ok] = [false, true].map(|deep| !is_disabled(pg, Kind { deep, ..Kind::default() }));
    let has_deep_errors = pg.info.stats.stats.sum.num_deep_scrub_errors > 0;
    let is_deep_due = age(h.last_deep_scrub_stamp) >= intervals.deep || has_deep_errors;
    let deep = deep_ok && (is_deep_due || shallow_ok && random_until_scrub(pg, 3) < cfg.deep_randomize_ratio);
    // A shallow scrub would discard the findings of a deep one.
    if !deep && (!shallow_ok || has_deep_errors) {
        return None;
    }
    let is_late = is_overdue || deep && age(h.last_deep_scrub_stamp) >= intervals.deep * DEEP_LATE_RATIO;
    let urgency = if is_late { Urgency::Prompt } else { Urgency::Background };
    Some(Kind { deep, repair: cfg.auto_repair, urgency, ..Kind::default() })
}

fn is_scrub_time(env: &Env) -> bool {
    let (hour, day) = hour_and_day(env.now.wall, env.scrubs.utc_offset());
    within(hour, env.cfg.scrub.hours) && within(day, env.cfg.scrub.week_days)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_hours_can_include_midnight_and_equal_hours_are_the_whole_day() {
        assert!(within(5, (0, 0)) && within(23, (22, 6)) && within(3, (22, 6)) && !within(6, (22, 6)));
        assert!(within(8, (8, 9)) && !within(9, (8, 9)));
    }

    #[test]
    fn hours_and_days_are_in_local_time() {
        // Saturday, 21 November 2026, 23:30 UTC.
        let at = UTime { sec: 1_795_303_800, nsec: 0 };
        assert_eq!(hour_and_day(at, 0), (23, 6));
        assert_eq!(hour_and_day(at, 5400), (1, 0));
        assert_eq!(hour_and_day(at, -5 * 3600), (18, 6));
        assert_eq!(hour_and_day(UTime::ZERO, -3600), (23, 3));
    }

    #[test]
    fn random_numbers_are_spread_over_the_whole_range() {
        let all: Vec<f64> = (0..1000).map(|n| random(&[1, n])).collect();
        assert!(all.iter().all(|c| (0.0..1.0).contains(c)));
        let mean = all.iter().sum::<f64>() / 1000.0;
        assert!((0.45..0.55).contains(&mean), "{mean}");
    }
}
