//! From activation to clean: what an active primary waits for, and the slots that recovery and backfill
//! need, here and on the other members.
//!
//! ```text
//!  Activating ─► WaitLocalRecoveryReserved ─► WaitRemoteRecoveryReserved ─► Recovering ◄─► NotRecovering
//!      │                                                                       │
//!      ├─► WaitLocalBackfillReserved ─► WaitRemoteBackfillReserved ─► Backfilling ◄─► NotBackfilling
//!      │                                                                       │
//!      └──────────────────────────────────────────────────────────────► Recovered ─► Clean
//! ```
//! If a slot is taken back (by a more urgent PG, or because a disk fills), the PG returns to the start of its row;
//! transfers under way are still completed. (Ceph: the states of `PeeringState::Active` and of
//! `PeeringState::ReplicaActive`)

use std::time::Duration;

use messages::{MBackfillReserve, MRecoveryReserve};
use types::OsdId;

use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::missing::Missing;
use crate::pg::{Pg, Role};
use crate::primary::{Active, Phase, Primary};
use crate::replica::Replica;

/// How far an active PG is on its way to clean.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stage {
    Activating,
    WaitLocalRecoveryReserved,
    /// Replicas that have not granted a slot yet; the first one is being asked.
    WaitRemoteRecoveryReserved(Vec<OsdId>),
    Recovering,
    NotRecovering(Pause),
    WaitLocalBackfillReserved,
    /// The same for backfill targets.
    WaitRemoteBackfillReserved(Vec<OsdId>),
    Backfilling,
    NotBackfilling(Pause),
    Recovered,
    Clean,
}

/// Why recovery is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halt {
    /// Only unfound objects are left.
    Unfound,
    /// A member has no space.
    TooFull,
    /// A member took its slot back before it had granted it.
    Revoked,
    /// The objects of a copy cannot be listed.
    Unlistable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pause {
    pub why: Halt,
    /// When to try again; `None`: when something changes.
    pub until: Option<Duration>,
}

/// A slot that we hold, or wait for, on behalf of our primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RemoteSlot {
    for_backfill: bool,
    granted: bool,
}

/// Priorities that an operator set (`pg force-recovery`, `pg force-backfill`). They outlast the interval, and end when
/// the PG is clean.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Forced {
    pub recovery: bool,
    pub backfill: bool,
}

/// (base, maximum) of each priority (Ceph: `OSD_RECOVERY_PRIORITY_BASE` and related constants)
mod priority {
    pub const BACKFILL: (i64, i64) = (100, 139);
    pub const BACKFILL_DEGRADED: (i64, i64) = (140, 179);
    pub const RECOVERY: (i64, i64) = (180, 219);
    pub const INACTIVE: (i64, i64) = (220, 253);
    pub const BACKFILL_FORCED: u32 = 254;
    pub const RECOVERY_FORCED: u32 = 255;
}

impl Stage {
    pub fn is_backfill(&self) -> bool {
        matches!(
            self,
            Self::WaitLocalBackfillReserved
                | Self::WaitRemoteBackfillReserved(_)
                | Self::Backfilling
                | Self::NotBackfilling(_)
        )
    }
}

impl Primary {
    pub(crate) fn stage(&self) -> Option<&Stage> {
        match &self.phase {
            Phase::Active(a) => Some(&a.stage),
            _ => None,
        }
    }

    pub(crate) fn set_stage(&mut self, pg: &mut PgCopy, env: &mut Env, stage: Stage) {
        if let Some(active) = self.active() {
            pg.check_merge(env, &stage);
            active.stage = stage;
        }
        pg.note_state(env, self.state_name());
        pg.stat_changed(env);
    }

    // --- the primary's way

    /// All members are active: recover what is missing, or be clean at once.
    pub(crate) fn begin_recovery(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(active) = self.active() else { return };
        if !active.all_activated {
            return;
        }
        if !self.needs_recovery(pg) {
            return self.recovery_done(pg, env);
        }
        if self.is_too_full_to_recover(pg, env) && self.missed_deletes(pg).next().is_none() {
            let until = Some(env.now.mono + env.cfg.recovery_retry_interval);
            return self.set_stage(pg, env, Stage::NotRecovering(Pause { why: Halt::TooFull, until }));
        }
        let priority = self.recovery_priority(pg);
        self.set_stage(pg, env, Stage::WaitLocalRecoveryReserved);
        env.out.push(PgOutput::ReserveLocal { priority });
    }

    /// Log-based recovery is complete; members that the log does not reach are backfilled.
    fn recovery_done(&mut self, pg: &mut PgCopy, env: &mut Env) {
        pg.forced.recovery = false;
        if self.needs_backfill() { self.begin_backfill(pg, env) } else { self.enter_recovered(pg, env) }
    }

    fn begin_backfill(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let priority = self.backfill_priority(pg);
        self.set_stage(pg, env, Stage::WaitLocalBackfillReserved);
        env.out.push(PgOutput::ReserveLocal { priority });
    }

    /// Backfill is complete.
    pub(crate) fn backfilled(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.release_reservations(pg, env);
        pg.forced = Forced::default();
        self.enter_recovered(pg, env);
    }

    /// Pauses recovery or backfill for a while, or until something changes.
    pub(crate) fn pause(&mut self, pg: &mut PgCopy, env: &mut Env, why: Halt) {
        let Some(stage) = self.stage().cloned() else { return };
        let until = match why {
            Halt::Unfound => None,
            _ if stage.is_backfill() => Some(env.now.mono + env.cfg.backfill_retry_interval),
            _ => Some(env.now.mono + env.cfg.recovery_retry_interval),
        };
        self.release_reservations(pg, env);
        let pause = Pause { why, until };
        if stage.is_backfill() {
            self.pause_backfill(pg);
            if let Some(active) = self.active() {
                active.backfill_toofull |= why == Halt::TooFull;
            }
            self.set_stage(pg, env, Stage::NotBackfilling(pause));
        } else {
            self.set_stage(pg, env, Stage::NotRecovering(pause));
        }
    }

    /// Something changed: continues if recovery was paused because of unfound objects.
    pub(crate) fn resume(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.recovery.unfound_up_to.clear();
        let stopped = |p: &Pause| p.why == Halt::Unfound;
        match self.stage() {
            Some(Stage::NotRecovering(p) | Stage::NotBackfilling(p)) if stopped(p) => self.begin_recovery(pg, env),
            Some(Stage::Recovering | Stage::Backfilling) => self.queue_recovery(pg, env),
            _ => (),
        }
        self.recover_awaited(pg, env);
    }

    /// When a pause ends.
    pub(crate) fn recovery_wakeup(&self) -> Option<Duration> {
        match self.stage() {
            Some(Stage::NotRecovering(p) | Stage::NotBackfilling(p)) => p.until,
            _ => None,
        }
    }

    pub(crate) fn recovery_due(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.recovery_wakeup().is_some_and(|at| at <= env.now.mono) {
            self.begin_recovery(pg, env);
        }
    }

    // --- priorities

    /// How urgent recovery is (Ceph: `get_recovery_priority`).
    pub(crate) fn recovery_priority(&self, pg: &PgCopy) -> u32 {
        if pg.forced.recovery {
            return priority::RECOVERY_FORCED;
        }
        let lacks_nothing = |o: &&OsdId| self.peers.missing.get(o).is_some_and(Missing::is_empty);
        let members = self.actingbackfill.difference(&self.backfill_targets);
        let complete = usize::from(pg.missing.is_empty()) + members.filter(lacks_nothing).count();
        let min_size = usize::from(pg.pool.min_size);
        match min_size.checked_sub(complete) {
            Some(short @ 1..) => pg.adjusted(priority::INACTIVE, short),
            _ => pg.adjusted(priority::RECOVERY, 0),
        }
    }

    /// How urgent backfill is (Ceph: `get_backfill_priority`).
    fn backfill_priority(&self, pg: &PgCopy) -> u32 {
        if pg.forced.backfill {
            return priority::BACKFILL_FORCED;
        }
        let (size, min_size) = (usize::from(pg.pool.size), usize::from(pg.pool.min_size));
        let acting = pg.actingset().len();
        if acting < min_size {
            pg.adjusted(priority::INACTIVE, min_size - acting)
        } else if acting < size {
            pg.adjusted(priority::BACKFILL_DEGRADED, size - acting)
        } else if self.is_degraded(pg) {
            pg.adjusted(priority::BACKFILL_DEGRADED, 0)
        } else {
            pg.adjusted(priority::BACKFILL, 0)
        }
    }

    /// Requests the reservations again.
    fn start_over(&mut self, pg: &mut PgCopy, env: &mut Env) {
        match self.stage() {
            Some(Stage::WaitRemoteRecoveryReserved(_) | Stage::Recovering) => {
                self.release_reservations(pg, env);
                self.begin_recovery(pg, env);
            }
            Some(Stage::WaitRemoteBackfillReserved(_) | Stage::Backfilling) => {
                self.release_reservations(pg, env);
                self.pause_backfill(pg);
                self.begin_backfill(pg, env);
            }
            _ => (),
        }
    }

    fn reserve_next(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let (pgid, query_epoch) = (pg.id, pg.map.epoch);
        match self.stage() {
            Some(Stage::WaitRemoteRecoveryReserved(left)) => match left.first().copied() {
                Some(osd) => {
                    let (kind, priority) = (MRecoveryReserve::REQUEST, self.recovery_priority(pg));
                    env.send_osd(osd, MRecoveryReserve { pgid, query_epoch, kind, priority });
                }
                None => {
                    self.set_stage(pg, env, Stage::Recovering);
                    self.queue_recovery(pg, env);
                }
            },
            Some(Stage::WaitRemoteBackfillReserved(left)) => match left.first().copied() {
                Some(osd) => self.request_backfill_slot(pg, env, osd),
                None => {
                    if let Some(active) = self.active() {
                        active.backfill_toofull = false;
                    }
                    self.set_stage(pg, env, Stage::Backfilling);
                    self.queue_recovery(pg, env);
                }
            },
            _ => (),
        }
    }

    /// The session with a member was lost, and perhaps our request for a slot, its answer, or the message that we no
    /// longer need the slot.
    pub(crate) fn reserve_again(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        let (pgid, query_epoch) = (pg.id, pg.map.epoch);
        let is_target = self.backfill_targets.contains(&osd);
        match self.stage() {
            Some(Stage::WaitRemoteRecoveryReserved(left) | Stage::WaitRemoteBackfillReserved(left))
                if left.first() == Some(&osd) =>
            {
                self.reserve_next(pg, env);
            }
            // It holds its slot. One whose turn has not come may still hold an earlier one, and gets the release below.
            Some(Stage::WaitRemoteRecoveryReserved(left)) if !left.contains(&osd) => (),
            Some(Stage::WaitRemoteBackfillReserved(left)) if is_target && !left.contains(&osd) => (),
            Some(Stage::Recovering) => (),
            Some(Stage::Backfilling) if is_target => (),
            _ if is_target => {
                let kind = MBackfillReserve::RELEASE;
                env.send_osd(osd, MBackfillReserve { pgid, query_epoch, kind, ..MBackfillReserve::default() });
            }
            _ if self.actingbackfill.contains(&osd) => {
                let kind = MRecoveryReserve::RELEASE;
                env.send_osd(osd, MRecoveryReserve { pgid, query_epoch, kind, priority: 0 });
            }
            _ => (),
        }
    }

    fn request_backfill_slot(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        let held = self.peers.info.get(&osd).map_or(0, |i| i.stats.stats.sum.num_bytes);
        let on_disk = |bytes| env.space.bytes_on_disk(pg.id.pgid.pool, bytes);
        let m = MBackfillReserve {
            pgid: pg.id,
            query_epoch: pg.map.epoch,
            kind: MBackfillReserve::REQUEST,
            priority: self.backfill_priority(pg),
            primary_num_bytes: on_disk(pg.info.stats.stats.sum.num_bytes),
            shard_num_bytes: on_disk(held.max(0)),
        };
        env.send_osd(osd, m);
    }

    fn remote_granted(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, for_backfill: bool) {
        let left = match self.active() {
            Some(Active { stage: Stage::WaitRemoteRecoveryReserved(left), .. }) if !for_backfill => left,
            Some(Active { stage: Stage::WaitRemoteBackfillReserved(left), .. }) if for_backfill => left,
            _ => return,
        };
        if left.first() == Some(&from) {
            left.remove(0);
            self.reserve_next(pg, env);
        }
    }

    pub(crate) fn queue_recovery(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let priority = match self.stage() {
            Some(stage) if stage.is_backfill() => self.backfill_priority(pg),
            _ => self.recovery_priority(pg),
        };
        self.recovery.queued = true;
        env.out.push(PgOutput::QueueRecovery { priority });
    }
}

impl PgCopy {
    /// Adds the pool's `recovery_priority`, from -10 to 10.
    fn adjusted(&self, (base, max): (i64, i64), urgency: usize) -> u32 {
        let of_pool = self.pool.opts.get_i64("recovery_priority").unwrap_or(0).clamp(-10, 10);
        (base + urgency as i64 + of_pool + 10).clamp(0, max) as u32
    }
}

impl Pg {
    /// `pg force-recovery`, `pg force-backfill` and the commands that cancel them (`MOSDForceRecovery`).
    pub fn force(&mut self, env: &mut Env, recovery: bool, on: bool) {
        self.as_primary(env, |p, pg, env| p.force(pg, env, recovery, on));
    }

    /// The OSD has a slot for us.
    pub fn local_reserved(&mut self, env: &mut Env) {
        if self.as_primary(env, Primary::local_reserved).is_none() {
            env.out.push(PgOutput::CancelLocal);
        }
    }

    /// A more urgent PG needs our slot on this OSD.
    pub fn local_preempted(&mut self, env: &mut Env) {
        self.as_primary(env, Primary::start_over);
    }

    /// The OSD has a slot for the recovery that our primary leads.
    pub fn remote_reserved(&mut self, env: &mut Env) {
        match &mut self.role {
            Role::Replica(r) if r.slot.is_some_and(|s| !s.granted) => {
                if r.slot.is_some_and(|s| s.for_backfill) && !self.pg.store_log_if_it_fits(env) {
                    return self.remote_too_full(env);
                }
                r.slot_reserved(&self.pg, env);
            }
            _ => env.out.push(PgOutput::CancelRemote),
        }
        self.finish(env);
    }

    /// A more urgent PG needs the slot.
    pub fn remote_preempted(&mut self, env: &mut Env) {
        if let Role::Replica(r) = &mut self.role
            && let Some(slot) = r.slot.take()
        {
            r.tell_primary(&self.pg, env, slot, MRecoveryReserve::REVOKE, MBackfillReserve::REVOKE);
        }
        self.finish(env);
    }

    /// This OSD has no space for what backfill would bring.
    pub fn remote_too_full(&mut self, env: &mut Env) {
        if let Role::Replica(r) = &mut self.role
            && let Some(slot) = r.slot.take_if(|s| s.for_backfill)
        {
            env.out.push(PgOutput::CancelRemote);
            let kind = if slot.granted { MBackfillReserve::REVOKE_TOOFULL } else { MBackfillReserve::REJECT_TOOFULL };
            r.tell_primary(&self.pg, env, slot, MRecoveryReserve::REVOKE, kind);
        }
        self.finish(env);
    }
}

impl Primary {
    fn force(&mut self, pg: &mut PgCopy, env: &mut Env, recovery: bool, on: bool) {
        let Some(stage) = self.stage().cloned() else { return };
        let concerned = self.is_degraded(pg)
            || match recovery {
                true => matches!(
                    stage,
                    Stage::WaitLocalRecoveryReserved | Stage::WaitRemoteRecoveryReserved(_) | Stage::Recovering
                ),
                false => stage.is_backfill(),
            };
        let flag = if recovery { &mut pg.forced.recovery } else { &mut pg.forced.backfill };
        if *flag == on || on && !concerned {
            return;
        }
        *flag = on;
        let priority = if stage.is_backfill() { self.backfill_priority(pg) } else { self.recovery_priority(pg) };
        env.out.push(PgOutput::UpdateLocal { priority });
        pg.stat_changed(env);
    }

    // --- the primary's slots

    fn local_reserved(&mut self, pg: &mut PgCopy, env: &mut Env) {
        match self.stage() {
            Some(Stage::WaitLocalRecoveryReserved) => {
                let others = self.replicas().collect();
                self.set_stage(pg, env, Stage::WaitRemoteRecoveryReserved(others));
                self.reserve_next(pg, env);
            }
            Some(Stage::WaitLocalBackfillReserved) => {
                let targets = self.backfill_targets.iter().copied().collect();
                self.set_stage(pg, env, Stage::WaitRemoteBackfillReserved(targets));
                self.reserve_next(pg, env);
            }
            _ => env.out.push(PgOutput::CancelLocal),
        }
    }

    /// Gives back what this PG has reserved, here and elsewhere.
    pub(crate) fn release_reservations(&self, pg: &PgCopy, env: &mut Env) {
        let (pgid, query_epoch) = (pg.id, pg.map.epoch);
        match self.stage() {
            Some(Stage::WaitLocalRecoveryReserved | Stage::WaitLocalBackfillReserved) => {
                env.out.push(PgOutput::CancelLocal);
            }
            Some(Stage::WaitRemoteRecoveryReserved(_) | Stage::Recovering) => {
                env.out.push(PgOutput::CancelLocal);
                for osd in self.replicas() {
                    let kind = MRecoveryReserve::RELEASE;
                    env.send_osd(osd, MRecoveryReserve { pgid, query_epoch, kind, priority: 0 });
                }
            }
            Some(Stage::WaitRemoteBackfillReserved(_) | Stage::Backfilling) => {
                env.out.push(PgOutput::CancelLocal);
                for osd in &self.backfill_targets {
                    let kind = MBackfillReserve::RELEASE;
                    env.send_osd(*osd, MBackfillReserve { pgid, query_epoch, kind, ..MBackfillReserve::default() });
                }
            }
            _ => (),
        }
    }

    pub(crate) fn on_recovery_reserve(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MRecoveryReserve) {
        if pg.is_stale(from, m.query_epoch) || !self.is_active() {
            return;
        }
        match m.kind {
            MRecoveryReserve::GRANT => self.remote_granted(pg, env, from, false),
            MRecoveryReserve::REVOKE => self.start_over(pg, env),
            _ => (),
        }
    }

    pub(crate) fn on_backfill_reserve(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MBackfillReserve) {
        if pg.is_stale(from, m.query_epoch) {
            return;
        }
        match (self.stage(), m.kind) {
            (Some(_), MBackfillReserve::GRANT) => self.remote_granted(pg, env, from, true),
            (
                Some(Stage::WaitRemoteBackfillReserved(_) | Stage::Backfilling),
                MBackfillReserve::REJECT_TOOFULL | MBackfillReserve::REVOKE_TOOFULL,
            ) => self.pause(pg, env, Halt::TooFull),
            (Some(Stage::WaitRemoteBackfillReserved(_)), MBackfillReserve::REVOKE) => {
                self.pause(pg, env, Halt::Revoked);
            }
            (Some(Stage::Backfilling), MBackfillReserve::REVOKE) => self.start_over(pg, env),
            _ => (),
        }
    }
}

impl Replica {
    /// Gives back the slot that our primary asked for.
    pub(crate) fn release_slot(&mut self, env: &mut Env) {
        env.out.extend(self.slot.take().map(|_| PgOutput::CancelRemote));
    }

    pub(crate) fn on_recovery_reserve(&mut self, pg: &PgCopy, env: &mut Env, from: OsdId, m: &MRecoveryReserve) {
        if pg.is_stale(from, m.query_epoch) || !self.is_active() {
            return;
        }
        match m.kind {
            MRecoveryReserve::REQUEST => self.asked_for_slot(pg, env, false, m.priority, None),
            MRecoveryReserve::RELEASE => self.release_slot(env),
            _ => (),
        }
    }

    pub(crate) fn on_backfill_reserve(&mut self, pg: &PgCopy, env: &mut Env, from: OsdId, m: &MBackfillReserve) {
        if pg.is_stale(from, m.query_epoch) || !self.is_active() {
            return;
        }
        match m.kind {
            MBackfillReserve::REQUEST => {
                let space = m.primary_num_bytes.saturating_sub(m.shard_num_bytes).max(0).cast_unsigned();
                self.asked_for_slot(pg, env, true, m.priority, Some(space + pg.space_for_unstored_log()));
            }
            MBackfillReserve::RELEASE => self.release_slot(env),
            _ => (),
        }
    }

    /// The OSD has a slot for us: the primary may begin.
    fn slot_reserved(&mut self, pg: &PgCopy, env: &mut Env) {
        if let Some(slot) = &mut self.slot {
            slot.granted = true;
            let slot = *slot;
            self.tell_primary(pg, env, slot, MRecoveryReserve::GRANT, MBackfillReserve::GRANT);
        }
    }
}

impl Replica {
    // --- the replica

    fn asked_for_slot(&mut self, pg: &PgCopy, env: &mut Env, for_backfill: bool, priority: u32, space: Option<u64>) {
        let granted = RemoteSlot { for_backfill, granted: true };
        if self.slot == Some(granted) {
            // The primary asks again because our answer was lost.
            return self.tell_primary(pg, env, granted, MRecoveryReserve::GRANT, MBackfillReserve::GRANT);
        }
        if self.slot.is_some_and(|slot| slot.for_backfill != for_backfill) {
            // The release of that one was lost.
            self.release_slot(env);
        }
        self.slot = Some(RemoteSlot { for_backfill, granted: false });
        env.out.push(PgOutput::ReserveRemote { priority, space });
    }

    fn tell_primary(&self, pg: &PgCopy, env: &mut Env, slot: RemoteSlot, recovery: u32, backfill: u32) {
        let (pgid, query_epoch, to) = (pg.id, pg.map.epoch, pg.ua.acting_primary);
        match slot.for_backfill {
            false => env.send_osd(to, MRecoveryReserve { pgid, query_epoch, kind: recovery, priority: 0 }),
            true => {
                let m = MBackfillReserve { pgid, query_epoch, kind: backfill, ..MBackfillReserve::default() };
                env.send_osd(to, m);
            }
        }
    }
}
