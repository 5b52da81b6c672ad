//! Limits how many of an OSD's PGs are scrubbed at once.
//!
//! Scheduled scrubs need a slot (`osd_max_scrubs`) on the primary and on each replica. A scrub that an operator requests
//! for one PG needs none, so that it starts at once. Of a request for several PGs (`osd scrub N`, `osd deep-scrub all`)
//! only some are scrubbed at a time, and under client load only one: no more chunks would run at once ([`Pace`]), and a PG
//! does not trim snapshots while it is scrubbed.

use std::collections::{BTreeSet, VecDeque};

use node::Load;
use types::SpgId;

use super::pace::Pace;

/// How many PGs of a request for several are scrubbed at once without client load. With fewer, disks would be idle while
/// scrub maps are sent.
const REQUESTED_MAX: usize = 8;

const MINUTES_PER_DAY: f64 = 1440.0;

/// The slots of one OSD, and the number of its copies that were repaired.
#[derive(Debug, Default)]
pub struct ScrubSlots {
    max: usize,
    /// Scheduled scrubs with a slot, by whether we are the primary or a replica.
    local: BTreeSet<SpgId>,
    remote: BTreeSet<SpgId>,
    /// PGs of requests for several: those being scrubbed, and those in the queue.
    requested: BTreeSet<SpgId>,
    waiting: VecDeque<SpgId>,
    /// PGs that have left the queue and have not been told yet.
    granted: Vec<SpgId>,
    pub pace: Pace,
    /// The size of the findings that all PGs store. Scrubs add to it, and the OSD counts again regularly.
    pub finding_bytes: usize,
    load: Option<Load>,
    /// The average load over about a day.
    daily: f64,
    recovering: bool,
    repaired: u64,
}

impl ScrubSlots {
    pub fn new(max: usize) -> Self {
        Self { max, ..Self::default() }
    }

    pub fn set_max(&mut self, max: usize) {
        self.max = max;
    }

    fn has_free_slot(&self) -> bool {
        self.local.len() + self.remote.len() < self.max
    }

    pub(crate) fn take_local(&mut self, id: SpgId) -> bool {
        self.local.contains(&id) || self.has_free_slot() && self.local.insert(id)
    }

    /// For a PG of a request for several: whether it may start now. Otherwise it is queued.
    pub(crate) fn take_requested(&mut self, id: SpgId) -> bool {
        if !self.holds_requested(id) && !self.waiting.contains(&id) {
            self.waiting.push_back(id);
        }
        self.grant_requested();
        self.granted.retain(|granted| *granted != id);
        self.holds_requested(id)
    }

    pub(crate) fn holds_requested(&self, id: SpgId) -> bool {
        self.requested.contains(&id)
    }

    /// The PG is done, so the next one in the queue may start. It may still be queued itself, if it was requested alone as well.
    pub(crate) fn release_requested(&mut self, id: SpgId) {
        self.waiting.retain(|waits| *waits != id);
        if self.requested.remove(&id) {
            self.grant_requested();
        }
    }

    fn grant_requested(&mut self) {
        let max = if self.pace.has_client_load() { 1 } else { REQUESTED_MAX };
        while self.requested.len() < max
            && let Some(next) = self.waiting.pop_front()
        {
            self.requested.insert(next);
            self.granted.push(next);
        }
    }

    /// The PGs that may start now and must be told.
    pub fn take_granted(&mut self) -> Vec<SpgId> {
        std::mem::take(&mut self.granted)
    }

    /// The load of the machine, about once a minute.
    pub fn set_load(&mut self, load: Load) {
        self.daily = match self.load {
            Some(_) => (self.daily * (MINUTES_PER_DAY - 1.0) + load.minute) / MINUTES_PER_DAY,
            None => load.minute,
        };
        self.load = Some(load);
    }

    /// Whether the load is low enough for scheduled scrubs: below the threshold per CPU, or below the daily average and
    /// falling (Ceph: `OSD::scrub_load_below_threshold`).
    pub(crate) fn load_permits(&self, threshold: f64) -> bool {
        self.load.is_none_or(|l| {
            let per_cpu = l.minute / f64::from(l.cpus.max(1));
            per_cpu < threshold || l.minute < self.daily && l.minute < l.quarter
        })
    }

    /// Seconds by which the machine's local time is ahead of UTC.
    pub(crate) fn utc_offset(&self) -> i32 {
        self.load.map_or(0, |l| l.utc_offset)
    }

    /// Whether this OSD is recovering objects.
    pub fn set_recovering(&mut self, on: bool) {
        self.recovering = on;
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.recovering
    }

    /// Takes a slot for a scrub by another primary.
    pub(crate) fn take_remote(&mut self, id: SpgId) -> bool {
        self.remote.contains(&id) || self.has_free_slot() && self.remote.insert(id)
    }

    pub(crate) fn release_local(&mut self, id: SpgId) {
        self.local.remove(&id);
    }

    pub(crate) fn release_remote(&mut self, id: SpgId) {
        self.remote.remove(&id);
    }

    /// The PG's interval has ended, or it has been removed.
    pub fn forget(&mut self, id: SpgId) {
        self.local.remove(&id);
        self.remote.remove(&id);
        self.release_requested(id);
    }

    /// A copy on this OSD was repaired.
    pub(crate) fn count_repair(&mut self) {
        self.repaired += 1;
    }

    /// The number of slots in use, as primary and as replica.
    pub fn taken(&self) -> (usize, usize) {
        (self.local.len(), self.remote.len())
    }

    /// The number of copies on this OSD that were repaired since it started.
    pub fn repaired(&self) -> u64 {
        self.repaired
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::PgId;

    use super::*;

    fn pg(seed: u32) -> SpgId {
        PgId::new(1, seed).into()
    }

    #[test]
    fn pgs_of_a_request_for_many_start_when_others_are_done() {
        let mut slots = ScrubSlots::new(1);
        let started: Vec<u32> = (0..20).filter(|n| slots.take_requested(pg(*n))).collect();
        assert_eq!(started, [0, 1, 2, 3, 4, 5, 6, 7]);
        slots.release_requested(pg(2));
        assert_eq!(slots.take_granted(), [pg(8)], "the one that has waited longest is next");
        assert!(slots.take_requested(pg(8)) && !slots.take_requested(pg(12)));
        slots.forget(pg(9));
        slots.forget(pg(8));
        assert_eq!(slots.take_granted(), [pg(10)], "a PG that is gone makes room as well");
    }

    #[test]
    fn a_pg_that_was_scrubbed_before_its_turn_gets_no_slot() {
        let mut slots = ScrubSlots::new(1);
        slots.pace = Pace::with_load(1000, Duration::from_millis(1));
        assert_eq!([0, 1, 2].map(|n| slots.take_requested(pg(n))), [true, false, false]);
        slots.release_requested(pg(1));
        slots.release_requested(pg(0));
        assert_eq!(slots.take_granted(), [pg(2)]);
    }

    #[test]
    fn a_busy_machine_is_not_scrubbed_unless_it_is_less_busy_than_usual() {
        let load = |minute, quarter| Load { minute, quarter, cpus: 4, utc_offset: 0 };
        let mut slots = ScrubSlots::new(1);
        assert!(slots.load_permits(0.5), "the load is unknown");
        slots.set_load(load(6.0, 6.0));
        assert!(!slots.load_permits(0.5) && slots.load_permits(2.0));
        slots.set_load(load(1.9, 6.0));
        assert!(slots.load_permits(0.5));
        slots.set_load(load(4.0, 5.0));
        assert!(slots.load_permits(0.5), "it is falling");
        slots.set_load(load(4.0, 3.0));
        assert!(!slots.load_permits(0.5));
    }

    #[test]
    fn under_client_load_one_pg_of_a_request_for_many_is_scrubbed_at_a_time() {
        let mut slots = ScrubSlots::new(1);
        slots.pace = Pace::with_load(1000, Duration::from_millis(1));
        let started: Vec<u32> = (0..20).filter(|n| slots.take_requested(pg(*n))).collect();
        assert_eq!(started, [0]);
        slots.release_requested(pg(0));
        assert_eq!(slots.take_granted(), [pg(1)]);
        slots.pace = Pace::default();
        assert!(!slots.take_requested(pg(19)), "it is last in the queue");
        assert_eq!(slots.take_granted(), (2..9).map(pg).collect::<Vec<_>>(), "the clients are gone");
    }
}
