//! Removes the clones of removed snapshots in the background, a few at a time (Ceph: `PrimaryLogPG::SnapTrimmer`).
//!
//! ```text
//!  NotTrimming ─► WaitReservation ─► AwaitAsyncWork ─► WaitRepops ─► WaitTrimTimer ─┐
//!       ▲  (osd_max_trimming_pgs)      ▲   │  ▲                                     │
//!       │                              │   ▼  └──────── osd_snap_trim_sleep ◄───────┘
//!       └── the snap has no clones ────┼── ·
//!                                 WaitRWLock (a client uses the object)
//! ```
//! The queue is the map's `removed_snaps_queue` without the snapshots that this PG has already trimmed
//! (`pg_info_t::purged_snaps`). Only the primary of a clean PG trims, with replicated writes like those of clients.
//!
//! While another PG of the pool cannot trim, snapshots stay in the map's queue. The info, which many writes store, then has only as
//! many of the first ones as a report can have. The primary remembers the others; the next one searches their clones again.
//!
//! Unless a pause is configured, there is one only on a hard disk under client load, in proportion to how long the
//! round took. (Unlike Ceph, which pauses for 5 s there, and so needs hours for a snapshot of a large image.)
//!
//! A damaged clone keeps its snapshots in the queue until the PG is repaired. Unlike in Ceph, all other clones are trimmed
//! meanwhile, so that the pool does not fill up.
//!
//! Invariant: in every state except `NotTrimming` the PG has requested a slot from the OSD, or holds one.

use std::time::Duration;

use node::{Level, Now, Token};
use os::{Access, AccessKind};
use sorted::SortedSet;
use types::{HObject, IntervalSet, OsdReqId, SnapId, osdmap_flag, pg_state};

use crate::accesses;
use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::object::Lock;
use crate::ops::{self, TrimError};
use crate::persist;
use crate::pg::Pg;
use crate::prefetch::Prefetch;
use crate::primary::Primary;
use crate::snap_map::{self, CloneSearch};
use crate::stats::PURGED_INTERVALS_MAX;

/// The pause after a round on a hard disk under client load, as a multiple of the round's duration, and its limit.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long to wait if a scrub keeps writes from the next clone.
const SCRUB_PAUSE: Duration = Duration::from_millis(100);
/// How many snapshots without clones are purged in one step, after one that is trimmed.
const EMPTY_SNAPS_MAX: usize = 100;
/// With more damaged clones, trimming stops: each round has to search past them.
const DAMAGED_MAX: usize = 100;
/// How many ranges of purged snapshots a PG remembers because they are the newest, and how many because they were purged last.
const RECENTLY_PURGED_MAX: usize = 64;

#[derive(Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    NotTrimming,
    WaitReservation,
    AwaitAsyncWork,
    /// Waits for the lock of this head.
    WaitRWLock(HObject),
    /// Waits until these writes are committed on all members.
    WaitRepops(SortedSet<u64>),
    WaitTrimTimer {
        until: Duration,
    },
}

#[derive(Debug, Default)]
pub(crate) struct SnapTrim {
    /// Removed snapshots that are not trimmed yet (Ceph: `snap_trimq`).
    queue: IntervalSet,
    state: State,
    /// The snapshot being trimmed. Valid from `AwaitAsyncWork` on.
    snap: SnapId,
    /// The first clone of the last round.
    last: Option<HObject>,
    /// The head whose lock the next round needs. Clients' operations on it wait until then.
    awaited: Option<HObject>,
    /// When the last round began, with its prefetches.
    round_began: Duration,
    prefetch: Prefetch,
    /// The last attempt failed in a way that affects all clones.
    error: bool,
    /// Clones that are skipped until the next scrub or repair.
    damaged: SortedSet<HObject>,
    /// The snapshots that have only such clones left.
    blocked: IntervalSet,
}

impl SnapTrim {
    pub fn queue(&self) -> &IntervalSet {
        &self.queue
    }

    /// A scrub has found clones of snapshots that have left the map's queue, as in a copy that was away while they were trimmed.
    pub fn queue_again(&mut self, snaps: &IntervalSet) {
        self.queue.union_of(snaps);
    }

    /// Bits of [`pg_state`].
    pub fn flags(&self) -> u64 {
        let state = match &self.state {
            State::NotTrimming => 0,
            State::WaitReservation => pg_state::SNAPTRIM_WAIT,
            _ => pg_state::SNAPTRIM,
        };
        if self.error || !self.damaged.is_empty() { state | pg_state::SNAPTRIM_ERROR } else { state }
    }

    fn next_snap(&self) -> Option<SnapId> {
        if self.blocked.is_empty() {
            return self.queue.range_start();
        }
        let mut rest = self.queue.clone();
        rest.subtract(&self.blocked);
        rest.range_start()
    }

    /// When the pause between two rounds ends.
    pub fn next_wakeup(&self) -> Option<Duration> {
        match self.state {
            State::WaitTrimTimer { until } => Some(until),
            _ => None,
        }
    }

    /// Whether [`Primary::trim_some`] has anything to do now.
    pub fn is_runnable(&self, now: Now) -> bool {
        let is_due = self.state == State::AwaitAsyncWork || self.next_wakeup().is_some_and(|at| at <= now.mono);
        is_due && self.prefetch.running().is_none()
    }

    /// Whether it was the trimming's prefetch that has ended.
    pub fn read_done(&mut self, token: Token) -> bool {
        self.prefetch.read_done(token)
    }

    /// How long to pause after the round that ends now.
    fn pause(&self, env: &Env) -> Duration {
        let (cfg, now) = (&env.cfg, env.now.mono);
        match cfg.snap_trim_sleep.is_zero() && cfg.is_rotational && env.scrubs.pace.has_client_load() {
            true => (now.saturating_sub(self.round_began) * PAUSE_FACTOR).min(PAUSE_MAX),
            false => cfg.snap_trim_sleep,
        }
    }

    /// Whether operations on a head have to wait. Otherwise a busy object could keep us waiting for ever.
    pub fn awaits(&self, head: &HObject) -> bool {
        self.awaited.as_ref() == Some(head)
    }

    /// The lock of a head has been released.
    pub fn unlocked(&mut self, head: &HObject) {
        if matches!(&self.state, State::WaitRWLock(h) if h == head) {
            self.state = State::AwaitAsyncWork;
        }
    }
}

impl Pg {
    /// The OSD grants one of its `osd_max_trimming_pgs` slots.
    pub fn snap_trim_reserved(&mut self, env: &mut Env) {
        if self.as_primary(env, Primary::snap_trim_reserved).is_none() {
            env.out.push(PgOutput::CancelSnapTrim);
        }
    }
}

impl PgCopy {
    fn search_clones(&self, snap: SnapId, max: usize, last: Option<&HObject>) -> CloneSearch {
        let pgid = self.id.pgid;
        CloneSearch::new(pgid, pgid.split_bits(self.pool.pg_num), snap, max, last)
    }

    /// What it takes to remove those clones that go when the snapshot is trimmed from these. Reads their heads.
    fn accesses_of_removals(&self, env: &Env, clones: &[HObject], snap: SnapId) -> Vec<Access> {
        let (coll, removed) = (self.coll(), self.map.removed_snaps_queue.get(&self.id.pgid.pool));
        let is_removed = |s: &SnapId| *s == snap || removed.is_some_and(|removed| removed.contains(*s));
        let mut all = Vec::new();
        for clone in clones {
            for gone in ops::clones_to_remove(&self.family(env, clone), clone.snap, is_removed) {
                all.extend(accesses::of_removal(coll, clone.with_snap(gone).into()));
            }
        }
        all
    }

    /// Moves the first of the trimmed snapshots into the info, and the others out of it. Returns whether it has changed.
    fn record_purged(&mut self) -> bool {
        self.more_purged.union_of(&self.info.purged_snaps);
        let first: IntervalSet = self.more_purged.iter().take(PURGED_INTERVALS_MAX).collect();
        self.more_purged.subtract(&first);
        std::mem::replace(&mut self.info.purged_snaps, first) != self.info.purged_snaps
    }

    /// Writes ignore the snapshots in the map's queue. Those that leave it must not get a clone from an older write,
    /// or from a client that has not learned of their removal yet: nobody would trim it.
    pub(crate) fn note_purged_snaps(&mut self) {
        let Some(purged) = self.map.new_purged_snaps.get(&self.id.pgid.pool) else { return };
        for op in self.waiting.iter_mut().chain(self.reads.ops_mut()) {
            op.msg.snaps.retain(|snap| !purged.contains(*snap));
        }
        // Those that were purged last are often the oldest, as when a schedule removes them.
        let was_last = |&(first, len): &(u64, u64)| self.last_purged.iter().any(|s| (first..first + len).contains(s));
        let older = self.recently_purged.iter().rev().skip(RECENTLY_PURGED_MAX);
        let excess: IntervalSet = older.filter(|range| !was_last(range)).collect();
        self.recently_purged.subtract(&excess);
        self.recently_purged.union_of(purged);
        self.last_purged.extend(purged.iter().rev().take(RECENTLY_PURGED_MAX).map(|(first, _)| first));
        self.last_purged.drain(..self.last_purged.len().saturating_sub(RECENTLY_PURGED_MAX));
        persist::write_purged(self.id, &self.recently_purged, &mut self.txn);
    }

    /// Those that were stored although they are not among the newest must have been purged last.
    pub(crate) fn load_purged_snaps(&mut self, stored: IntervalSet) {
        let older = stored.iter().rev().skip(RECENTLY_PURGED_MAX);
        self.last_purged = older.take(RECENTLY_PURGED_MAX).map(|(first, _)| first).collect();
        self.recently_purged = stored;
    }

    /// Removes from the snapshots of a new write those that [`Self::note_purged_snaps`] has seen.
    pub(crate) fn drop_purged_snaps(&self, snaps: &mut Vec<SnapId>) {
        snaps.retain(|snap| !self.recently_purged.contains(*snap));
    }
}

impl Primary {
    // --- the queue

    /// Fills the queue when the PG becomes active (Ceph: `PeeringState::activate`).
    pub(crate) fn queue_removed_snaps(&mut self, pg: &mut PgCopy) {
        let mut queue = pg.map.removed_snaps_queue.get(&pg.id.pgid.pool).cloned().unwrap_or_default();
        let mut purged = queue.clone();
        purged.intersection_of(&pg.info.purged_snaps);
        queue.subtract(&purged);
        // Snapshots that have left the map's queue need not be stored any longer.
        pg.info.purged_snaps = purged;
        pg.more_purged.clear();
        self.trim.queue = queue;
    }

    /// A new map of the same interval may remove snapshots, or report some as trimmed by all PGs (Ceph:
    /// `PG::on_active_advmap`).
    pub(crate) fn advance_snaps(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let (map, pool) = (pg.map.clone(), pg.id.pgid.pool);
        if let Some(removed) = map.new_removed_snaps.get(&pool) {
            self.trim.queue.union_of(removed);
            pg.stat_changed(env);
        }
        let Some(purged) = map.new_purged_snaps.get(&pool) else { return };
        pg.info.purged_snaps.subtract(purged);
        pg.more_purged.subtract(purged);
        pg.record_purged();
        // Another primary of this PG may have trimmed them.
        self.trim.queue.subtract(purged);
        pg.dirty.info = true;
        self.share_info(pg, env);
        pg.stat_changed(env);
    }

    // --- states

    /// Requests a slot if the PG can trim and has anything to trim.
    pub(crate) fn kick_snap_trim(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.trim.state == State::NotTrimming && self.can_trim(pg) {
            self.set_trim_state(pg, env, State::WaitReservation);
            env.out.push(PgOutput::ReserveSnapTrim);
        }
    }

    /// A scrub or a repair has ended, so damaged clones may be intact now.
    pub(crate) fn retry_snap_trim(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.trim.blocked = IntervalSet::new();
        if !std::mem::take(&mut self.trim.damaged).is_empty() {
            pg.stat_changed(env);
        }
        self.kick_snap_trim(pg, env);
    }

    fn can_trim(&self, pg: &PgCopy) -> bool {
        self.trim.next_snap().is_some()
            && self.is_clean(pg)
            && self.scrub.permits_trimming()
            // Otherwise recovery could restore a clone that has just been trimmed.
            && self.missing_loc.all().next().is_none()
            && !self.given_up.has_pending()
            && !pg.map.test_flag(osdmap_flag::NOSNAPTRIM)
            && !pg.is_premerge()
    }

    fn set_trim_state(&mut self, pg: &mut PgCopy, env: &mut Env, state: State) {
        self.trim.state = state;
        pg.stat_changed(env);
    }

    /// Releases the slot and keeps the queue.
    fn pause_trimming(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.stop_awaiting(pg);
        self.trim.prefetch = Prefetch::default();
        if self.trim.state != State::NotTrimming {
            env.out.push(PgOutput::CancelSnapTrim);
            self.set_trim_state(pg, env, State::NotTrimming);
        }
    }

    /// Lets the operations go on that waited behind us, at the end of the current call.
    fn stop_awaiting(&mut self, pg: &mut PgCopy) {
        if let Some(head) = self.trim.awaited.take() {
            self.requeue_for_lock(pg, &head);
        }
    }

    /// The interval has ended.
    pub(crate) fn stop_trimming(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.pause_trimming(pg, env);
        self.trim = SnapTrim::default();
    }

    /// A write is committed on all members. It may be one of ours.
    pub(crate) fn trim_committed(&mut self, pg: &mut PgCopy, env: &mut Env, tid: u64) {
        let State::WaitRepops(in_flight) = &mut self.trim.state else { return };
        if !in_flight.remove(&tid) || !in_flight.is_empty() {
            return;
        }
        if self.trim.error || !self.can_trim(pg) {
            return self.pause_trimming(pg, env);
        }
        let sleep = self.trim.pause(env);
        self.trim.state = match sleep.is_zero() {
            true => State::AwaitAsyncWork,
            false => State::WaitTrimTimer { until: env.now.mono + sleep },
        };
    }

    /// Trims a few clones, if that is due. Returns whether there is more to do now.
    pub(crate) fn trim_some(&mut self, pg: &mut PgCopy, env: &mut Env) -> bool {
        if !self.trim.is_runnable(env.now) {
            return false;
        }
        if !self.can_trim(pg) {
            self.pause_trimming(pg, env);
            self.kick_snap_trim(pg, env);
            return false;
        }
        if !self.trim.prefetch.has_postponed() {
            (self.trim.state, self.trim.round_began) = (State::AwaitAsyncWork, env.now.mono);
        }
        let (snap, max) = (self.trim.snap, env.cfg.pg_max_concurrent_snap_trims.max(1));
        let search = pg.search_clones(snap, max.saturating_add(self.trim.damaged.len()), self.trim.last.as_ref());
        // Clients must not wait for a prefetch. The round has had its own before it waited for the lock.
        let may_wait = self.trim.awaited.is_none();
        if may_wait && self.trim.prefetch.postpones(env, search.accesses()) {
            return false;
        }
        let mut found = search.run(env.store);
        let has_clones = found.as_ref().is_ok_and(|clones| !clones.is_empty());
        if let Ok(clones) = &mut found {
            clones.retain(|clone| !self.trim.damaged.contains(clone));
            clones.truncate(max);
        }
        if may_wait && self.prefetches_clones(pg, env, found.as_deref().unwrap_or_default()) {
            return false;
        }
        self.stop_awaiting(pg);
        match found {
            Ok(_) if !has_clones => self.snap_trimmed(pg, env),
            Ok(clones) if clones.is_empty() => {
                self.trim.blocked.insert_one(snap);
                self.turn_to_next_snap(pg, env);
            }
            Ok(clones) => self.trim_clones(pg, env, &clones),
            Err(e) => self.trim_failed(pg, env, format!("cannot read the clones of snapshot {snap}: {e}")),
        }
        self.trim.is_runnable(env.now)
    }

    /// Whether the round has to wait until the store has these clones in memory.
    fn prefetches_clones(&mut self, pg: &PgCopy, env: &mut Env, clones: &[HObject]) -> bool {
        let (coll, SnapTrim { prefetch, snap, .. }) = (pg.coll(), &mut self.trim);
        let members = clones.iter().flat_map(|clone| [clone.clone(), clone.head()]);
        prefetch.postpones(env, members.flat_map(|soid| accesses::of_change(coll, soid.into(), AccessKind::Attrs))) || {
            let removals = pg.accesses_of_removals(env, clones, *snap);
            prefetch.postpones_last(env, removals)
        }
    }

    /// The snapshot has no clones any longer. Most PGs have none for the next ones either, and these need no turn of
    /// their own.
    fn snap_trimmed(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let mut trimmed = Some(self.trim.snap);
        for _ in 0..=EMPTY_SNAPS_MAX {
            let Some(snap) = trimmed else { break };
            self.trim.queue.erase(snap, 1);
            pg.more_purged.insert_one(snap);
            let is_empty = |snap: &SnapId| {
                let search = pg.search_clones(*snap, 1, None);
                let is_in_memory = !search.accesses().any(|access| env.store.residency().would_wait(&access));
                is_in_memory && search.run(env.store).is_ok_and(|clones| clones.is_empty())
            };
            trimmed = self.trim.next_snap().filter(|_| pg.snap_map.is_stored()).filter(is_empty);
        }
        if pg.record_purged() {
            pg.dirty.info = true;
            self.share_info(pg, env);
        }
        self.turn_to_next_snap(pg, env);
    }

    /// Lets other PGs trim first.
    fn turn_to_next_snap(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.trim.last = None;
        self.pause_trimming(pg, env);
        self.kick_snap_trim(pg, env);
    }

    fn trim_clones(&mut self, pg: &mut PgCopy, env: &mut Env, clones: &[HObject]) {
        let mut in_flight = SortedSet::new();
        let (mut locked, mut is_scrubbed) = (None, false);
        self.trim.last = clones.first().cloned();
        for clone in clones {
            let head = clone.head();
            is_scrubbed = self.scrub.blocks(&head);
            if is_scrubbed {
                break;
            }
            if !self.has_space_to_trim(pg, env, clone) {
                self.skip_clone(pg, env, clone, "no space for its large attributes; free some, and scrub the PG");
                break;
            }
            if self.fails_to_correct(pg, env, &head) {
                let why = format!("its snapset must be corrected first; run `ceph pg repair {}`", pg.id.pgid);
                self.skip_clone(pg, env, clone, &why);
                break;
            }
            if in_flight.is_empty() {
                // Otherwise we would keep our slot for as long as the source of a copy is unavailable.
                self.interrupt_copies(pg, env, |op| op.msg.hobj.is_same_family(clone));
            }
            // Clients that already wait go first, except before the first clone: otherwise we might never trim.
            let yields = !in_flight.is_empty() && pg.waiting.is_lock_wanted(&head);
            let is_needed_first = self.scrub.repairs.awaits_lock(&head) || self.given_up.contains(&head);
            if yields || is_needed_first || !pg.contexts.try_lock(&head, Lock::Write) {
                locked = Some(head);
                break;
            }
            match self.trim_clone(pg, env, clone) {
                Ok(tid) => in_flight.insert(tid),
                // Ceph stops trimming in both cases until the PG is repaired.
                Err(e @ TrimError::Lost) => {
                    self.unlock_untrimmed(pg, &head);
                    // It is fetched first, when nothing else of ours is under way: then it is trimmed on all members.
                    if in_flight.is_empty() && !self.fetch_lost_clone(pg, env, clone, &e) {
                        continue;
                    }
                    break;
                }
                Err(TrimError::NoClone) => {
                    self.unlock_untrimmed(pg, &head);
                    pg.snap_map.forget(clone, self.trim.snap, &mut pg.txn);
                    continue;
                }
                Err(e) => {
                    self.unlock_untrimmed(pg, &head);
                    self.skip_clone(pg, env, clone, &format!("{e}; run `ceph pg repair {}`", pg.id.pgid));
                    break;
                }
            };
        }
        match locked {
            _ if !in_flight.is_empty() => self.set_trim_state(pg, env, State::WaitRepops(in_flight)),
            _ if self.trim.error => self.pause_trimming(pg, env),
            _ if is_scrubbed => self.trim.state = State::WaitTrimTimer { until: env.now.mono + SCRUB_PAUSE },
            Some(head) => {
                self.trim.awaited = Some(head.clone());
                self.set_trim_state(pg, env, State::WaitRWLock(head));
            }
            None => (),
        }
    }

    /// Removes the snapshot from a clone, or the clone. The write releases the head's lock. Returns the write's number.
    fn trim_clone(&mut self, pg: &mut PgCopy, env: &mut Env, clone: &HObject) -> Result<u64, TrimError> {
        let (op, snap) = (ClientOp::own(&clone.head()), self.trim.snap);
        let ws = pg.with_op_env(Some(self), env, &op, |op_env| ops::trim_clone(op_env, clone, snap))?;
        let op = ClientOp { lock: Lock::Write, ..op };
        snap_map::unlist(clone, snap, &mut pg.txn);
        Ok(self.submit_write(pg, env, Some(op), OsdReqId::default(), *ws))
    }

    /// Fetches a clone that our disk has lost. If no other member has it, we forget it, and this is false.
    fn fetch_lost_clone(&mut self, pg: &mut PgCopy, env: &mut Env, clone: &HObject, why: &TrimError) -> bool {
        env.cluster_log(Level::Error, format!("{} {clone}: {why}", pg.id.pgid));
        let fetches = self.repair_own_copy(pg, env, clone);
        if !fetches {
            pg.snap_map.forget(clone, self.trim.snap, &mut pg.txn);
        }
        fetches
    }

    /// Trimming changes the info of the head, and of the clone unless that is removed.
    fn has_space_to_trim(&self, pg: &PgCopy, env: &Env, clone: &HObject) -> bool {
        let is_removed = || !pg.accesses_of_removals(env, std::slice::from_ref(clone), self.trim.snap).is_empty();
        self.has_space_for_info(pg, env, &clone.head()) && (self.has_space_for_info(pg, env, clone) || is_removed())
    }

    fn skip_clone(&mut self, pg: &mut PgCopy, env: &mut Env, clone: &HObject, why: &str) {
        env.cluster_log(Level::Error, format!("{} cannot trim {clone}: {why}", pg.id.pgid));
        if self.trim.damaged.len() < DAMAGED_MAX {
            self.trim.damaged.insert(clone.clone());
        } else {
            self.trim.error = true;
        }
        pg.stat_changed(env);
    }

    fn unlock_untrimmed(&mut self, pg: &mut PgCopy, head: &HObject) {
        if pg.contexts.unlock(head, Lock::Write) {
            self.requeue_for_lock(pg, head);
        }
    }

    fn trim_failed(&mut self, pg: &mut PgCopy, env: &mut Env, why: String) {
        env.cluster_log(Level::Error, format!("{} {why}", pg.id.pgid));
        self.trim.error = true;
        self.pause_trimming(pg, env);
    }
}

impl Primary {
    fn snap_trim_reserved(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.trim.state != State::WaitReservation {
            env.out.push(PgOutput::CancelSnapTrim);
        } else if let Some(snap) = self.trim.next_snap().filter(|_| self.can_trim(pg)) {
            self.trim.snap = snap;
            self.trim.error = false;
            self.set_trim_state(pg, env, State::AwaitAsyncWork);
        } else {
            self.pause_trimming(pg, env);
        }
    }
}
