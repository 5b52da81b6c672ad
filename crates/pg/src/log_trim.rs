//! Keeps a PG's log within its share of the OSD's entries.
//!
//! Writes trim it. But the share shrinks when the OSD gets more PGs, so unlike in Ceph, a clean PG also trims without a write.

use messages::MOSDPGTrim;
use types::{EVersion, OsdId};

use crate::copy::PgCopy;
use crate::env::{Env, PgConfig};
use crate::pg::Pg;
use crate::primary::Primary;
use crate::replica::Replica;

impl Pg {
    /// Whether [`Self::trim_idle_log`] would do something.
    pub fn has_idle_log_to_trim(&self, cfg: &PgConfig) -> bool {
        self.idle_trim_to(cfg).is_some()
    }

    /// Trims the logs of all members. One that misses this catches up at a later write.
    pub fn trim_idle_log(&mut self, env: &mut Env) {
        let Some(trim_to) = self.idle_trim_to(env.cfg) else { return };
        self.as_primary(env, |p, pg, env| {
            p.trim_to = trim_to;
            pg.trim_log(env, trim_to);
            for osd in p.replicas() {
                env.send_osd(osd, MOSDPGTrim { epoch: pg.map.epoch, pgid: pg.id, trim_to });
            }
            pg.stat_changed(env);
        });
    }

    fn idle_trim_to(&self, cfg: &PgConfig) -> Option<EVersion> {
        self.primary()?.next_trim_to(&self.pg, cfg).filter(|_| self.is_clean_and_idle())
    }
}

impl Primary {
    /// Up to where logs may be trimmed, if that is due: what is on disk everywhere, and no more than needed to keep the log
    /// within its size. A member that still has to be brought up to date does not hold this up, since what it lacks is
    /// known by now (Ceph: `calc_trim_to_aggressive`, which `pglog_hardlimit` asks for).
    pub(crate) fn next_trim_to(&self, pg: &PgCopy, cfg: &PgConfig) -> Option<EVersion> {
        let extra = if self.given_up.is_empty() { 0 } else { cfg.pg_log_extra_max };
        let kept = cfg.pg_log_entries(pg.log.mean_name_len()) + extra;
        let count = pg.log.size().saturating_sub(kept).min(cfg.pg_log_trim_max);
        if count < cfg.pg_log_trim_min && cfg.pg_log_trim_max >= cfg.pg_log_trim_min {
            return None;
        }
        let last = pg.log.entries().nth(count.checked_sub(1)?)?;
        Some(last.version.min(pg.last_update_ondisk)).filter(|to| *to > self.trim_to)
    }
}

impl Replica {
    pub(crate) fn on_trim(&self, pg: &mut PgCopy, env: &Env, from: OsdId, m: &MOSDPGTrim) {
        let is_from_primary = self.is_active() && from == pg.ua.acting_primary && !pg.is_stale(from, m.epoch);
        if is_from_primary && m.trim_to <= pg.info.last_update {
            pg.last_update_ondisk = pg.last_update_ondisk.max(m.trim_to);
            pg.trim_log(env, m.trim_to);
        }
    }
}
