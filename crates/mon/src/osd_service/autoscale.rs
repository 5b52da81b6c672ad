//! Applies the recommendations of [`mgr::autoscale`] to pools whose `pg_autoscale_mode` is `on` (Ceph: the manager's module
//! `pg_autoscaler`).

use std::time::Duration;

use messages::ClogLevel;
use mgr::autoscale::{PoolStatus, status};
use node::Level;
use types::pool;

use crate::core::{Cx, Mon};

/// The option for the time between two checks.
const INTERVAL: &str = "mgr/pg_autoscaler/sleep_interval";
const INTERVAL_SECS: u64 = 60;

impl Mon {
    pub(crate) fn autoscale_status(&self) -> Vec<PoolStatus> {
        status(&self.mgr.stats, &self.state.osdmap, self.config.u64("mon_target_pg_per_osd"))
    }

    /// Whether every PG and OSD has reported since this monitor became the leader. A pool with incomplete statistics
    /// looks smaller than it is, and its PGs would be merged.
    pub(crate) fn knows_all_pgs(&self) -> bool {
        let (stats, map) = (&self.mgr.stats, &self.state.osdmap);
        let known = map.osds().filter(|osd| map.is_up(*osd)).all(|osd| stats.osds.contains_key(&osd));
        let count: usize = map.pools.values().map(|pool| pool.pg_num as usize).sum();
        known && stats.pgs.len() == count && stats.pgs.values().all(|pg| pg.state != 0)
    }

    pub(crate) fn autoscale(&mut self, cx: &mut Cx) {
        let is_on = |pool: &pool::PgPool| pool.pg_autoscale_mode == pool::PG_AUTOSCALE_ON;
        if self.osd.next_autoscale > cx.now.mono || !self.state.osdmap.pools.values().any(|pool| is_on(pool)) {
            return;
        }
        self.osd.next_autoscale = cx.now.mono + Duration::from_secs(self.module_secs(INTERVAL, INTERVAL_SECS).max(1));
        if self.mgr.is_stopped() || self.is_noautoscale_set() || !self.knows_all_pgs() {
            return;
        }
        for p in self.autoscale_status().into_iter().filter(PoolStatus::would_adjust) {
            // No OSD reports the space of such a PG.
            if self.mgr.stats.pgs.iter().any(|(id, pg)| id.pool == p.id && pg.state & types::pg_state::STALE != 0) {
                continue;
            }
            let text =
                format!("pg_autoscaler: changing pg_num of pool '{}' from {} to {}", p.name, p.pg_num, p.pg_num_final);
            match self.set_pg_num(p.id, p.pg_num_final.into()) {
                Ok(()) => self.pending.clog(ClogLevel::Info, text),
                Err((_, why)) => cx.log(Level::Warn, format!("{text}: {why}")),
            }
        }
    }
}
