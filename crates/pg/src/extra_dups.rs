//! For how many writes a PG remembers a request, so that it recognises a resend.
//!
//! Ceph always takes `osd_pg_log_dups_tracked`. Our OSDs are faster, and admit more requests than that at once, so a PG remembers
//! more in three cases. All are rare enough to cost little memory.
//! - It is busy: a client whose connection breaks has seconds to send its writes again, as it has on Ceph.
//! - It has just peered: clients then send all unanswered writes again, however many and however old they are.
//! - Its clients are paused, by a full pool or by `ceph osd pause`. They repeat nothing until that ends, while deletions and
//!   snapshot trims go on. So the requests from before the pause stay, and later ones are forgotten as usual.

use std::time::Duration;

use osdmap::OsdMap;
use types::{EVersion, Epoch, Version, osdmap_flag};

use crate::copy::PgCopy;
use crate::env::{Env, PgConfig};
use crate::pg::{Pg, Role};

/// How long after a PG serves again it expects the resends.
const RESENDS_WITHIN: Duration = Duration::from_secs(60);
/// A busy PG keeps the requests of the current and the previous period of this length.
const PERIOD: Duration = Duration::from_secs(10);
/// During a pause, dups are trimmed this many times in `osd_pg_log_dups_tracked` writes.
const TRIMS_WHILE_PAUSED: usize = 8;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ExtraDups {
    /// The newest write that is known to have committed in an earlier interval.
    committed: EVersion,
    /// How many may have been unanswered when the PG peered.
    count: usize,
    until: Duration,
    recent: Option<Periods>,
    pause: Pause,
}

/// The last time that clients were paused.
#[derive(Debug, Clone, Copy, Default)]
struct Pause {
    /// The first epoch without `pausewr`. The PG's history tells when its pool became full.
    flag_cleared: Epoch,
    /// Until when their resends may come.
    until: Duration,
    /// After which write dups are trimmed next.
    trim_at: Version,
}

/// The PG's versions at the beginning of two periods.
#[derive(Debug, Clone, Copy)]
struct Periods {
    previous: Version,
    current: Version,
    ends: Duration,
}

impl ExtraDups {
    fn count_at(&self, now: Duration) -> usize {
        if now < self.until { self.count } else { 0 }
    }

    /// An old request is logged again, which must not displace one whose resend is still to come.
    pub fn note_renewal(&mut self) {
        self.count += 1;
    }

    /// Takes over those of a PG that is merged into this one.
    pub fn merge(&mut self, other: Self, now: Duration) {
        (self.count, self.until) = (self.count_at(now).max(other.count_at(now)), Duration::MAX);
    }
}

impl PgCopy {
    /// An interval has ended.
    pub(crate) fn forget_committed(&mut self) {
        let committed = std::mem::take(&mut self.last_update_ondisk);
        self.extra_dups.committed = self.extra_dups.committed.max(committed);
    }

    /// Notes the writes that may be unanswered. After a restart, these are all in the log.
    pub(crate) fn expect_resends(&mut self, now: Duration) {
        // Not their number: a split leaves gaps between the versions.
        let oldest = self.log.after(self.extra_dups.committed).next().map(|entry| entry.version.version);
        let logged = oldest.map_or(0, |oldest| (self.log.head.version + 1).saturating_sub(oldest));
        let unanswered = logged as usize + self.waiting.iter().count();
        self.extra_dups.count = unanswered.max(self.extra_dups.count_at(now));
        self.extra_dups.until = Duration::MAX;
    }

    /// We activate. If the PG can serve, clients will send their writes again soon.
    pub(crate) fn await_resends(&mut self, now: Duration) {
        if self.enough_members() && !self.is_premerge() {
            self.extra_dups.until = self.extra_dups.until.min(now + RESENDS_WITHIN);
        }
        // A pause may have ended while the PG was inactive, or this OSD was down.
        self.extra_dups.pause.until = now + RESENDS_WITHIN;
    }

    /// Notes whether clients were still paused in the previous map.
    pub(crate) fn note_pause(&mut self, last: &OsdMap, now: Duration) {
        let had_flag = last.test_flag(osdmap_flag::PAUSEWR);
        if had_flag {
            self.extra_dups.pause.flag_cleared = self.map.epoch;
        }
        if had_flag || self.is_full_in(last) {
            self.extra_dups.pause.until = now + RESENDS_WITHIN;
        }
    }

    /// The epochs before which requests are kept for paused clients, if there are such requests: one for each kind of pause.
    fn paused_since(&self, now: Duration) -> Option<[Epoch; 2]> {
        let (pause, has_flag) = (&self.extra_dups.pause, self.map.test_flag(osdmap_flag::PAUSEWR));
        let flag_cleared = if has_flag { Epoch::MAX } else { pause.flag_cleared };
        let marked_full = self.info.history.last_epoch_marked_full;
        let last = flag_cleared.max(marked_full);
        let may_resend = || has_flag || now < pause.until || self.is_full_in(&self.map) || !self.enough_members();
        (last > 0 && may_resend() && self.log.reaches_before(last)).then_some([flag_cleared, marked_full])
    }

    pub(crate) fn dups_tracked(&self, env: &Env) -> usize {
        let usual = env.cfg.pg_log_dups_tracked;
        let recent = self.extra_dups.recent.map_or(0, |p| self.log.head.version.saturating_sub(p.previous)) as usize;
        let if_busy = recent.min(usual.saturating_mul(env.cfg.busy_dups_factor));
        usual.saturating_add(self.extra_dups.count_at(env.now.mono)).max(if_busy)
    }

    /// Forgets the requests that are remembered only because the PG was busy, or its clients were paused.
    pub(crate) fn drop_busy_dups(&mut self, env: &Env) {
        let extra = self.extra_dups.count_at(env.now.mono);
        self.log.trim(self.log.tail, env.cfg.pg_log_dups_tracked.saturating_add(extra));
    }

    pub(crate) fn trim_log(&mut self, env: &Env, to: EVersion) {
        let (recent, current) = (&mut self.extra_dups.recent, self.log.head.version);
        if recent.is_none_or(|periods| periods.ends <= env.now.mono) {
            let previous = recent.map_or(current, |periods| periods.current);
            *recent = Some(Periods { previous, current, ends: env.now.mono + PERIOD });
        }
        let tracked = self.dups_tracked(env);
        let Some(epochs) = self.paused_since(env.now.mono) else { return self.log.trim(to, tracked) };
        self.log.trim(to, usize::MAX);
        let (usual, extra) = (env.cfg.pg_log_dups_tracked, &mut self.extra_dups);
        if extra.pause.trim_at <= current {
            extra.pause.trim_at = current + (usual / TRIMS_WHILE_PAUSED) as u64;
            let kept_max = usual.saturating_mul(env.cfg.busy_dups_factor).saturating_add(extra.count);
            self.log.trim_dups_except_before(epochs, kept_max, tracked);
        }
    }
}

impl Pg {
    /// Whether the PG remembers more requests than usual, and has had no write for so long that it need not.
    pub fn has_idle_dups(&self, cfg: &PgConfig, now: Duration) -> bool {
        let (extra, log) = (&self.pg.extra_dups, &self.pg.log);
        let is_active = match &self.role {
            Role::Primary(p) => p.is_active(),
            Role::Replica(r) => r.is_active(),
            Role::Deleting(_) | Role::Failed => false,
        };
        is_active
            && extra.recent.is_none_or(|periods| periods.ends + PERIOD <= now)
            && extra.count_at(now) == 0
            && log.has_dups_beyond(cfg.pg_log_dups_tracked)
            && self.pg.paused_since(now).is_none()
    }

    pub fn drop_idle_dups(&mut self, env: &mut Env) {
        if self.has_idle_dups(env.cfg, env.now.mono) {
            self.pg.drop_busy_dups(env);
            self.finish(env);
        }
    }
}
