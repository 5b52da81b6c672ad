//! How much of `osd_memory_target` the store gets for its caches. All else that an OSD holds has limits of its own: PG logs,
//! requests in flight, and changes that wait for a checkpoint. The caches make room for what only some OSDs need: the lists of
//! missing objects, the findings of scrubs, and the logs of very many PGs.

use node::Output;
use pg::Pg;

use crate::Osd;
use crate::context::Cx;

const MIB: u64 = 1 << 20;
/// What a busy OSD needs besides the caches, with the default limits.
const BASE: u64 = 181 * MIB;
/// The part of that for PG logs: those of 128 PGs, of which it leads a third.
const LOGS: u64 = 104 * MIB;
/// With less, most operations would have to read metadata again.
const CACHE_MIN: u64 = 14 * MIB;
/// The caches make room in steps of this size.
const STEP: u64 = 8 * MIB;

/// A quarter is left for what the caches do not count: their tables, and gaps in the heap.
fn cache_bytes(target: u64) -> usize {
    (target.saturating_sub(BASE) / 4 * 3).max(CACHE_MIN) as usize
}

impl Osd {
    /// Tells the store the size of its caches.
    pub(crate) fn update_cache_bytes(&self, cx: &mut Cx) {
        let target = self.cfg.u64("osd_memory_target").saturating_sub(self.bytes_beyond_base);
        cx.out.push(Output::CacheBytes(cache_bytes(target)));
    }

    /// Counts the memory that [`BASE`] does not include, and adapts the caches.
    pub(crate) fn count_bytes_beyond_base(&mut self, cx: &mut Cx) {
        self.scrubs.finding_bytes = self.pgs.values().filter_map(|pg| Some(pg.scrub_results()?.bytes())).sum();
        let bytes = self.scrubs.finding_bytes + self.pgs.values().map(|pg| pg.missing_bytes()).sum::<usize>();
        let logs = self.pgs.values().map(|pg| pg.log_bytes()).sum::<usize>() as u64;
        let bytes = (bytes as u64 + logs.saturating_sub(LOGS)) / STEP * STEP;
        if bytes != std::mem::replace(&mut self.bytes_beyond_base, bytes) {
            self.update_cache_bytes(cx);
        }
    }

    /// Trims the log of one PG that exceeds its share and has no writes to do that. All at once would hold up clients.
    pub(crate) fn trim_idle_log(&mut self, cx: &mut Cx) {
        let first = |is_due: &dyn Fn(&Pg) -> bool| self.pgs.values().find(|pg| is_due(pg)).map(|pg| pg.id());
        if let Some(id) = first(&|pg| pg.has_idle_log_to_trim(&self.pg_cfg)) {
            self.with_pg(cx, id, Pg::trim_idle_log);
        } else if let Some(id) = first(&|pg| pg.has_idle_dups(&self.pg_cfg, cx.now.mono)) {
            self.with_pg(cx, id, Pg::drop_idle_dups);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_get_most_of_what_is_above_the_base() {
        let default = types::options::Config::daemon().u64("osd_memory_target");
        assert_eq!([128 * MIB, default, 4096 * MIB].map(|target| cache_bytes(target) >> 20), [14, 56, 2936]);
    }
}
