//! How much of `osd_memory_target` the store gets for its caches. All else that an OSD holds has limits of its own: PG logs,
//! requests in flight, and changes that wait for a checkpoint. The caches make room for what only some OSDs need: the lists of
//! missing objects, the findings of scrubs, and the logs of very many PGs. They shrink further if the process turns out
//! to have too much, which only the driver can tell.

use node::{MemoryLimits, Output};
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
/// What the pieces of objects may take at once when an OSD returns. The caches could not make room for them fast enough.
const RECOVERY: u64 = 32 * MIB;

/// What the PGs need that [`BASE`] does not include.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MemoryNeeds {
    bytes: u64,
    expects_recovery: bool,
}

impl MemoryNeeds {
    fn limits(self, target: u64) -> MemoryLimits {
        // A quarter is left for what the caches do not count: their tables, and gaps in the heap.
        let cache_max = (target.saturating_sub(BASE + self.bytes) / 4 * 3).max(CACHE_MIN);
        // The rest is for what comes faster than the caches shrink.
        let resident = (target - target / 16).saturating_sub(if self.expects_recovery { RECOVERY } else { 0 });
        MemoryLimits { resident: resident as usize, cache_min: CACHE_MIN as usize, cache_max: cache_max as usize }
    }
}

impl Osd {
    pub(crate) fn send_memory_limits(&self, cx: &mut Cx) {
        cx.out.push(Output::Memory(self.memory_needs.limits(self.cfg.u64("osd_memory_target"))));
    }

    /// Counts what the PGs need, and adapts the limits.
    pub(crate) fn count_memory_needs(&mut self, cx: &mut Cx) {
        self.scrubs.finding_bytes = self.pgs.values().filter_map(|pg| Some(pg.scrub_results()?.bytes())).sum();
        let bytes = self.scrubs.finding_bytes + self.pgs.values().map(|pg| pg.missing_bytes()).sum::<usize>();
        let logs = self.pgs.values().map(|pg| pg.log_bytes()).sum::<usize>() as u64;
        let needs = MemoryNeeds {
            bytes: (bytes as u64 + logs.saturating_sub(LOGS)) / STEP * STEP,
            expects_recovery: self.pgs.values().any(|pg| pg.expects_recovery()),
        };
        if needs != std::mem::replace(&mut self.memory_needs, needs) {
            self.send_memory_limits(cx);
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
        let cache_mib = |target| MemoryNeeds::default().limits(target).cache_max >> 20;
        assert_eq!([128 * MIB, default, 4096 * MIB].map(cache_mib), [14, 56, 2936]);
    }

    #[test]
    fn room_is_kept_for_a_recovery_before_it_begins() {
        let resident_mib =
            |expects_recovery| MemoryNeeds { bytes: 0, expects_recovery }.limits(256 * MIB).resident >> 20;
        assert_eq!([false, true].map(resident_mib), [240, 208]);
    }
}
