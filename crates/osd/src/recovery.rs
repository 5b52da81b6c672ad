//! The resources of this OSD that recovery and backfill may use: slots for PGs, slots for objects, space and time.
//!
//! A PG needs a slot here ([`PgSlots::local`]) and one on each member that it writes to ([`PgSlots::remote`]); there
//! are `osd_max_backfills` of each. Objects of these PGs then share `osd_recovery_max_active`: at most
//! `osd_recovery_max_single_start` of one PG before the next PG's turn, with pauses of `osd_recovery_sleep`. (Ceph:
//! `OSDService::local_reserver`, `_maybe_queue_recovery`, `tentative_backfill_full`)

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use messages::{Body, MOSDForceRecovery, MOSDScrub2, Message};
use node::{ConnId, Now};
use os::{CompressionMode, ObjectRead, PoolSpace};
use pg::{Pg, PoolSize};
use sorted::SortedMap;
use types::options::Config;
use types::{HObject, LogEntry, OsdId, PoolId, SpgId};

use crate::context::Cx;
use crate::recovery_throttle::{Allowed, ClientLatency, RecoveryThrottle};
use crate::reserver::{Change, Reserver};
use crate::{Osd, Timer};

/// Slots that PGs compete for.
#[derive(Debug)]
pub(crate) struct PgSlots {
    /// For PGs that this OSD leads, to recover or backfill.
    pub local: Reserver<SpgId>,
    /// For PGs that others lead, to write to this OSD.
    pub remote: Reserver<SpgId>,
    /// For PGs that this OSD leads, to trim snapshots.
    pub trim: Reserver<SpgId>,
}

impl PgSlots {
    pub fn new(cfg: &Config) -> Self {
        let backfills = cfg.u64("osd_max_backfills") as usize;
        let trims = cfg.u64("osd_max_trimming_pgs") as usize;
        Self { local: Reserver::new(backfills), remote: Reserver::new(backfills), trim: Reserver::new(trims) }
    }

    pub fn configure(&mut self, cfg: &Config) {
        let backfills = cfg.u64("osd_max_backfills") as usize;
        self.local.set_max(backfills);
        self.remote.set_max(backfills);
        self.trim.set_max(cfg.u64("osd_max_trimming_pgs") as usize);
    }

    pub fn check(&self) {
        [&self.local, &self.remote, &self.trim].into_iter().for_each(Reserver::check);
    }
}

/// PGs with objects to recover, and the slots that they share.
#[derive(Debug, Default)]
pub struct RecoveryQueue {
    /// By priority, then in the order of their turns.
    waiting: BTreeSet<(Reverse<u32>, u64, SpgId)>,
    /// How many turns have been assigned.
    turns: u64,
    /// No recovery starts before this time (`osd_recovery_sleep`, `osd_recovery_delay_start`).
    not_before: Duration,
    /// The value of `osd_recovery_delay_start` that was last applied.
    delay: Duration,
    /// Slots that primaries requested during this input: priority, and the space that the backfill needs.
    remote_requests: Vec<(SpgId, u32, Option<u64>)>,
    /// How many bytes backfills to this OSD may still write.
    reserved_bytes: BTreeMap<SpgId, u64>,
    throttle: RecoveryThrottle,
    /// Pushes that wait for free space, by PG, sender and object.
    deferred_pushes: BTreeMap<(SpgId, OsdId, HObject), Vec<(ConnId, Message)>>,
}

impl RecoveryQueue {
    /// Whether objects are recovering or wait to.
    pub fn is_busy(&self) -> bool {
        self.throttle.in_progress() > 0 || !self.waiting.is_empty()
    }

    pub fn request_remote(&mut self, id: SpgId, priority: u32, space: Option<u64>) {
        self.remote_requests.push((id, priority, space));
    }

    /// See [`RecoveryThrottle::figures`].
    pub fn throttle_figures(&self) -> (f64, f64) {
        self.throttle.figures()
    }

    pub fn forget(&mut self, id: SpgId) {
        self.waiting.retain(|(.., pg)| *pg != id);
    }

    pub fn check(&self, slots: &PgSlots) {
        for id in self.reserved_bytes.keys() {
            assert!(slots.remote.contains(*id), "space is reserved for pg {id}, which has no slot");
        }
    }
}

impl Osd {
    // --- slots for PGs

    pub(crate) fn cancel_remote(&mut self, id: SpgId) {
        self.recovery.remote_requests.retain(|(pg, ..)| *pg != id);
        self.recovery.reserved_bytes.remove(&id);
        self.slots.remote.cancel(id);
    }

    /// Grants free slots, and takes slots back for PGs of higher priority. Called after each input.
    pub(crate) fn grant_slots(&mut self, cx: &mut Cx) {
        for (id, priority, space) in std::mem::take(&mut self.recovery.remote_requests) {
            match space {
                Some(bytes) if !self.has_space(cx.store, bytes) => self.with_pg(cx, id, Pg::remote_too_full),
                _ => {
                    self.recovery.reserved_bytes.extend(space.map(|bytes| (id, bytes)));
                    self.slots.remote.request(id, priority);
                }
            }
        }
        while let Some(change) = self.slots.local.next() {
            match change {
                Change::Granted(id) => self.with_pg(cx, id, Pg::local_reserved),
                Change::Preempted(id) => self.with_pg(cx, id, Pg::local_preempted),
            }
        }
        while let Some(change) = self.slots.remote.next() {
            match change {
                Change::Granted(id) => self.with_pg(cx, id, Pg::remote_reserved),
                Change::Preempted(id) => {
                    self.recovery.reserved_bytes.remove(&id);
                    self.with_pg(cx, id, Pg::remote_preempted);
                }
            }
        }
        // All have the same priority, so a slot is preempted only when `osd_max_trimming_pgs` is lowered. The PG then
        // finishes what it has begun.
        while let Some(change) = self.slots.trim.next() {
            if let Change::Granted(id) = change {
                self.with_pg(cx, id, Pg::snap_trim_reserved);
            }
        }
    }

    // --- space

    /// Measures what the pools' objects take on this disk, from which PGs estimate the space for a backfill.
    pub(crate) fn measure_pools(&mut self, store: &dyn ObjectRead) {
        let mut sizes: SortedMap<PoolId, PoolSize> = SortedMap::new();
        for pg in self.pgs.values().filter(|pg| !pg.is_deleting()) {
            let size = sizes.entry(pg.id().pgid.pool).or_default();
            size.logical = size.logical.saturating_add(pg.logical_bytes());
        }
        for (pool, PoolSpace { allocated, compressed, .. }) in store.space_by_pool() {
            // A new copy is compressed as the pool says now; if that depends on hints, perhaps not at all.
            let compresses = self.compression.get(&pool).is_some_and(|how| how.mode != CompressionMode::Passive);
            let saved = compressed.allocated_if_plain.saturating_sub(compressed.allocated);
            let expands_by = if compresses { 0 } else { saved };
            sizes.entry(pool).or_default().on_disk = allocated + expands_by;
        }
        self.space.set_pool_sizes(sizes);
    }

    /// Whether the disk stays below `backfillfull_ratio` with this many bytes more and with all that other backfills
    /// may still write.
    fn has_space(&self, store: &dyn ObjectRead, bytes: u64) -> bool {
        let Some(maps) = &self.maps else { return false };
        let ratio = f64::from(maps.current().backfillfull_ratio);
        let s = store.statfs();
        if s.total == 0 || ratio <= 0.0 {
            return true;
        }
        let reserved: u64 = self.recovery.reserved_bytes.values().sum();
        let used = s.total.saturating_sub(s.available) as f64 + reserved as f64 + bytes as f64;
        used < ratio * s.total as f64
    }

    /// Ends the backfills to this OSD if the disk has become too full for them.
    pub(crate) fn stop_backfill_if_full(&mut self, cx: &mut Cx) {
        if self.recovery.reserved_bytes.is_empty() {
            return;
        }
        let reserved = std::mem::take(&mut self.recovery.reserved_bytes);
        if self.has_space(cx.store, 0) {
            self.recovery.reserved_bytes = reserved;
            return;
        }
        for id in reserved.into_keys() {
            self.with_pg(cx, id, Pg::remote_too_full);
        }
    }

    /// Defers a push that the disk has no space for. Its sender starts no others until it is answered.
    pub(crate) fn defer_push(&mut self, now: Now, conn: ConnId, msg: &Message) -> bool {
        let Body::MOSDPGPush(m) = &msg.body else { return false };
        let Some(first) = m.pushes.first() else { return false };
        // A piece from the primary that still waits belongs to a transfer that it has given up, and would disturb the new
        // one. But answers to our pulls stay until the interval ends: this one may be the late answer to a repeated pull.
        let key = (m.pgid, m.from.osd, first.soid.clone());
        let is_answer = self.pgs.get(&m.pgid).is_none_or(|pg| pg.is_primary());
        let mut waiting = self.recovery.deferred_pushes.remove(&key).unwrap_or_default();
        waiting
            .retain(|(_, old)| is_answer && matches!(&old.body, Body::MOSDPGPush(old) if old.min_epoch >= m.min_epoch));
        let promised = || {
            // A transfer that starts again must not wait for the space that is promised to itself.
            let has_begun = |pg: &Pg| m.pushes.iter().all(|push| pg.is_partly_recovered(&push.soid));
            match self.pgs.get(&m.pgid).as_deref().is_some_and(has_begun) {
                true => 0,
                false => self.pgs.values().map(|pg| pg.promised_bytes(now)).sum(),
            }
        };
        let defer = !self.space.fits_push(m, promised);
        if defer {
            waiting.push((conn, msg.clone()));
        }
        if !waiting.is_empty() {
            self.recovery.deferred_pushes.insert(key, waiting);
        }
        defer
    }

    /// Forgets the deferred pushes of the objects that a replicated write changes: the primary has given them up, and they would
    /// undo the write.
    pub(crate) fn drop_overtaken_pushes(&mut self, msg: &Message) {
        let Body::MOSDRepOp(m) = &msg.body else { return };
        if self.recovery.deferred_pushes.is_empty() {
            return;
        }
        let entries: Vec<LogEntry> = denc::from_bytes(m.log_entries.clone()).unwrap_or_default();
        for entry in entries.into_iter().filter(|entry| !entry.is_error()) {
            self.recovery.deferred_pushes.remove(&(m.pgid, m.from.osd, entry.soid));
        }
    }

    /// Forgets the deferred pushes of a session that was lost. Their sender starts again, and they would overtake that.
    pub(crate) fn drop_deferred_pushes(&mut self, conn: ConnId) {
        self.recovery.deferred_pushes.retain(|_, waiting| {
            waiting.retain(|(from, _)| *from != conn);
            !waiting.is_empty()
        });
    }

    /// Retries what waits for free space.
    pub(crate) fn retry_waiting_for_space(&mut self, cx: &mut Cx) {
        // Those that still do not fit are deferred again.
        for (conn, msg) in std::mem::take(&mut self.recovery.deferred_pushes).into_values().flatten() {
            self.peer_message(cx, conn, msg);
        }
        let waiting: Vec<SpgId> = self.pgs.values().filter(|pg| pg.waits_for_room()).map(|pg| pg.id()).collect();
        for id in waiting {
            self.with_pg(cx, id, Pg::recheck_space);
        }
    }

    // --- slots for objects

    pub(crate) fn queue_recovery(&mut self, now: Now, id: SpgId, priority: u32) {
        self.recovery.forget(id);
        self.recovery.turns += 1;
        self.recovery.waiting.insert((Reverse(priority), self.recovery.turns, id));
        self.timers.set(Timer::Recovery, now.mono.max(self.recovery.not_before));
    }

    /// Applies `osd_recovery_delay_start`, if it has changed: recovery starts that long from now.
    pub(crate) fn delay_recovery(&mut self, now: Now) {
        let delay = self.cfg.secs("osd_recovery_delay_start");
        if std::mem::replace(&mut self.recovery.delay, delay) != delay {
            self.recovery.not_before = now.mono + delay;
            self.timers.set(Timer::Recovery, self.recovery.not_before);
        }
    }

    pub(crate) fn recovery_done(&mut self, now: Now, slots: u32) {
        self.recovery.throttle.finished(now.mono, slots);
        if !self.recovery.waiting.is_empty() {
            self.timers.set(Timer::Recovery, now.mono.max(self.recovery.not_before));
        }
    }

    /// Passes the latency of recently answered operations to the throttle.
    pub(crate) fn measure_client_latency(&mut self, now: Now) {
        let (ops, total) = self.tracker.take_answered();
        self.recovery.throttle.measured(now.mono, ClientLatency { ops, total });
    }

    /// Starts recoveries while slots are free, the most urgent PG first.
    pub(crate) fn run_recovery(&mut self, cx: &mut Cx) {
        let is_paused = self.maps.as_ref().is_some_and(|m| m.current().test_flag(osdmap::flag::NORECOVER));
        if is_paused {
            self.recovery.not_before = self.recovery.not_before.max(cx.now.mono + Duration::from_secs(1));
        }
        self.measure_client_latency(cx.now);
        let sleep = self.recovery_sleep();
        let single = u32::try_from(self.cfg.u64("osd_recovery_max_single_start")).unwrap_or(u32::MAX).max(1);
        while cx.now.mono >= self.recovery.not_before && !self.recovery.waiting.is_empty() {
            let (max, pause) = match self.recovery.throttle.allowed(cx.now.mono, self.recovery_max()) {
                Allowed::Slots(max, pause) => (max, pause.max(sleep)),
                Allowed::Until(until) => {
                    self.recovery.not_before = until;
                    break;
                }
            };
            let free = max.saturating_sub(self.recovery.throttle.in_progress());
            if free == 0 {
                break;
            }
            let Some((Reverse(priority), _, id)) = self.recovery.waiting.pop_first() else { break };
            let slots = if pause.is_zero() { single.min(free) } else { 1 };
            // Counted before the call, because recoveries that finish within it release their slots.
            self.recovery.throttle.started(cx.now.mono, slots);
            let started = self.ask_pg(cx, id, |pg, env| pg.recover(env, slots)).unwrap_or(0);
            self.recovery.throttle.not_started(slots - started);
            if started > 0 {
                self.recovery.not_before = cx.now.mono + pause;
            }
            // It may have more to recover, which has to wait for its next turn.
            let queued = self.recovery.waiting.iter().any(|(.., pg)| *pg == id);
            if started == slots && pause.is_zero() && !queued {
                self.queue_recovery(cx.now, id, priority);
            }
        }
        if !self.recovery.waiting.is_empty() && self.recovery.not_before > cx.now.mono {
            self.timers.set(Timer::Recovery, self.recovery.not_before);
        }
    }

    /// `osd_recovery_max_active`, or the default for the kind of disk.
    fn recovery_max(&self) -> u32 {
        let by_kind =
            if self.setup.is_rotational() { "osd_recovery_max_active_hdd" } else { "osd_recovery_max_active_ssd" };
        match self.cfg.u64("osd_recovery_max_active") {
            0 => self.cfg.u64(by_kind) as u32,
            set => set as u32,
        }
    }

    fn recovery_sleep(&self) -> Duration {
        let by_kind = if self.setup.is_rotational() { "osd_recovery_sleep_hdd" } else { "osd_recovery_sleep_ssd" };
        let general = self.cfg.secs("osd_recovery_sleep");
        if general.is_zero() { self.cfg.secs(by_kind) } else { general }
    }

    // --- operators' requests

    /// `pg scrub`, `osd deep-scrub`, `pg repair` and the like. PGs that another OSD leads ignore it.
    pub(crate) fn order_scrubs(&mut self, cx: &mut Cx, conn: ConnId, m: MOSDScrub2) {
        if m.fsid != self.setup.fsid {
            return;
        }
        if m.epoch > self.epoch() {
            // We may lead the PGs only in that map.
            self.request_epoch(cx, m.epoch);
            return self.deferred.push(conn, m.into(), cx.now);
        }
        for id in &m.scrub_pgs {
            self.with_pg(cx, *id, |pg, env| pg.order_scrub(env, &m));
        }
    }

    /// `pg force-recovery` and the like, forwarded by the manager.
    pub(crate) fn force_recovery(&mut self, cx: &mut Cx, m: &MOSDForceRecovery) {
        if m.fsid != self.setup.fsid {
            return;
        }
        let on = m.options & MOSDForceRecovery::CANCEL == 0;
        let ids = if m.forced_pgs.is_empty() { self.pg_ids() } else { m.forced_pgs.clone() };
        for id in ids {
            for (flag, recovery) in [(MOSDForceRecovery::RECOVERY, true), (MOSDForceRecovery::BACKFILL, false)] {
                if m.options & flag != 0 {
                    self.with_pg(cx, id, |pg, env| pg.force(env, recovery, on));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use messages::{MOSDPGPush, PushOp};

    use super::*;

    #[test]
    fn the_late_answer_to_a_repeated_pull_does_not_replace_the_one_that_waits_for_space() {
        let (mut osd, _) = crate::testing::osd();
        osd.space.set_local(0, 1 << 30);
        let mut waiting_after = |tid, min_epoch| {
            let answer = MOSDPGPush { min_epoch, pushes: vec![PushOp::default()], ..MOSDPGPush::default() };
            assert!(osd.defer_push(crate::testing::at(0), ConnId(1), &Message::new(answer).with_tid(tid)));
            osd.recovery.deferred_pushes.values().flatten().map(|(_, msg)| msg.tid).collect::<Vec<_>>()
        };
        assert_eq!(waiting_after(2, 5), [2]);
        assert_eq!(waiting_after(1, 5), [2, 1]);
        assert_eq!(waiting_after(3, 6), [3]);
    }

    #[test]
    fn a_write_to_an_object_drops_its_push_that_waits_for_space() {
        let (mut osd, _) = crate::testing::osd();
        osd.space.set_local(0, 1 << 30);
        let push = MOSDPGPush { pushes: vec![PushOp::default()], ..MOSDPGPush::default() };
        assert!(osd.defer_push(crate::testing::at(0), ConnId(1), &push.into()));
        for (op, left) in [(types::LogOp::Error, 1), (types::LogOp::Modify, 0)] {
            let log_entries = denc::to_bytes(&vec![LogEntry { op, ..LogEntry::default() }], types::features::ALL);
            osd.drop_overtaken_pushes(&messages::MOSDRepOp { log_entries, ..Default::default() }.into());
            assert_eq!(osd.recovery.deferred_pushes.len(), left);
        }
    }
}
