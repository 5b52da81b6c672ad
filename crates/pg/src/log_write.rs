//! What a write changes besides its object, in every kind of pool: the log, the info and the statistics.

use types::{LogEntry, ObjectStatSum};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::ObjectContext;
use crate::primary::Primary;

impl Primary {
    /// Adds a write to the log and the statistics, and to what we know of the other members.
    pub(crate) fn log_write(
        &mut self,
        pg: &mut PgCopy,
        env: &Env,
        entries: Vec<LogEntry>,
        contexts: Vec<ObjectContext>,
        stats: &ObjectStatSum,
    ) {
        pg.info.stats.stats.sum += stats;
        pg.info.stats.stats.sum.floor(0);
        if let Some(e) = entries.last() {
            self.note_backfill_sums(&e.soid, stats);
        }
        self.scrub.written(&entries, stats);
        self.calc_trim_to(pg, env);
        for entry in entries {
            pg.snap_map.note_entry(&entry);
            pg.append_entry(entry);
        }
        pg.log.trim(self.trim_to, env.cfg.pg_log_dups_tracked);
        for context in contexts {
            pg.contexts.put(context);
        }
        for osd in self.actingbackfill.iter().filter(|o| **o != pg.whoami) {
            let Some(info) = self.peers.info.get_mut(osd) else { continue };
            if info.last_complete == info.last_update {
                info.last_complete = pg.info.last_update;
            }
            info.last_update = pg.info.last_update;
        }
    }

    /// Decides up to where logs may be trimmed: what is on disk everywhere, and no more than needed to keep the log
    /// within its size. A member that still has to be brought up to date does not hold this up, since what it lacks is
    /// known by now (Ceph: `calc_trim_to_aggressive`, which `pglog_hardlimit` asks for).
    fn calc_trim_to(&mut self, pg: &mut PgCopy, env: &Env) {
        let target = env.cfg.pg_log_entries();
        let limit = pg.last_update_ondisk;
        if limit.is_zero() || limit <= self.trim_to || pg.log.size() <= target {
            return;
        }
        let count = (pg.log.size() - target).min(env.cfg.pg_log_trim_max);
        if count < env.cfg.pg_log_trim_min && env.cfg.pg_log_trim_max >= env.cfg.pg_log_trim_min {
            return;
        }
        if let Some(e) = pg.log.entries().nth(count - 1) {
            self.trim_to = self.trim_to.max(e.version.min(limit));
        }
    }
}
