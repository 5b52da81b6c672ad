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
        self.scrub.written(&pg.log, &entries, &contexts, stats);
        self.trim_to = self.next_trim_to(pg, env.cfg).unwrap_or(self.trim_to);
        for entry in entries {
            pg.snap_map.note_entry(&entry);
            self.backfill.note_entry(&entry);
            pg.append_entry(entry);
        }
        pg.trim_log(env, self.trim_to);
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
}
