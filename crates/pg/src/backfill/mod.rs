//! Backfill on the primary: copies objects to members that the log cannot bring up to date.
//!
//! Primary and targets list their objects in order, in pieces; the primary walks along all lists at
//! once. What a target has and the primary has not is removed there, what differs in its version is
//! pushed, what is equal stays. (Ceph: `PrimaryLogPG::recover_backfill`)
//!
//! ```text
//!   objects in order ──────────────────────────────────────────────────────────────►
//!   ├── on every target ──┤── pushed, some still on their way ──┤── not come to yet ──
//!                    last_backfill                        last_started
//! ```
//! A write to an object up to `last_started` goes to the targets whole; beyond it they only log it, for
//! they will get the object as it is then. While an object is on its way it is locked for reading, so
//! that writes wait; one that is being written is not started.
//!
//! [`Backfill`] decides (`walk`), the primary carries it out (here), and targets do as they are told (`target`).

mod target;
mod walk;

use std::collections::BTreeMap;

use messages::{MOSDPGBackfill, MOSDPGBackfillRemove, MOSDPGScan};
use node::Level;
use os::ReadError;
use sorted::SortedMap;
use types::{EVersion, GHObject, HObject, ObjectStatSum, OsdId, PgShard, SnapSet, osdmap_flag};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::{Lock, ObjectContext, read_object_info};
use crate::primary::Primary;
use crate::reserve::{Halt, Stage};

pub(crate) use walk::{Backfill, Interval};
use walk::{Next, Progress};

/// A target removes the objects of a message in one step, and its clients wait meanwhile.
const REMOVALS_MAX: usize = 8;

impl Primary {
    pub(crate) fn is_backfilling(&self) -> bool {
        self.stage() == Some(&Stage::Backfilling)
    }

    /// Whether an operator has set a flag that forbids backfill.
    fn backfill_is_held(&self, pg: &PgCopy) -> bool {
        let flagged = |f| pg.map.test_flag(f);
        flagged(osdmap_flag::NOBACKFILL) || flagged(osdmap_flag::NOREBALANCE) && !self.is_degraded(pg)
    }

    /// Goes on with at most `max` more objects on their way; says how many were started.
    pub(crate) fn continue_backfill(&mut self, pg: &mut PgCopy, env: &mut Env, max: u32) -> u32 {
        // The object that was next need not be so any more, for example if it was deleted. If it is, and is still in use,
        // its writes wait again.
        self.give_way(pg);
        if !pg.missing.is_empty() || self.backfill_is_held(pg) || self.backfill.any_finishing() {
            return 0;
        }
        let (infos, targets) = (&self.peers.info, &self.backfill_targets);
        self.backfill.begin(targets.iter().filter_map(|o| Some((*o, infos.get(o)?.last_backfill.clone()))));
        if !self.backfill.can_follow(&pg.log) && self.postpones_listing(pg, env, &self.backfill.last_started().clone())
        {
            return 0;
        }
        let mut started = 0;
        let mut removals = SortedMap::new();
        let compared = self.compare_lists(pg, env, max, &mut started, &mut removals);
        self.send_removals(pg, env, removals);
        // After an error, our list may lack the objects that were created since.
        self.move_last_backfill(pg, env, compared.is_ok());
        match compared {
            Ok(()) => _ = self.blocked_by.remove(&pg.whoami),
            Err(e) => {
                if !self.blocked_by.contains(&pg.whoami) {
                    let text = format!("{} cannot list its objects to backfill others: {e}", pg.id.pgid);
                    env.cluster_log(Level::Error, text);
                }
                self.cannot_list(pg, env, pg.whoami);
            }
        }
        started
    }

    fn send_removals(&mut self, pg: &PgCopy, env: &mut Env, removals: SortedMap<OsdId, Vec<(HObject, EVersion)>>) {
        for (osd, objects) in removals {
            self.backfill.note_removed(osd, &objects);
            pg.send_removals(env, osd, &objects);
        }
    }

    /// The objects of a copy cannot be listed: tries again later. Until then, the statistics name its OSD.
    fn cannot_list(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        self.blocked_by.insert(osd);
        if self.is_backfilling() {
            self.pause(pg, env, Halt::Unlistable);
        }
    }

    /// Carries out the next steps until `max` objects are on their way, or something has to be waited for.
    fn compare_lists(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        max: u32,
        started: &mut u32,
        removals: &mut SortedMap<OsdId, Vec<(HObject, EVersion)>>,
    ) -> Result<(), ReadError> {
        if !self.backfill.follow_log(&pg.log) {
            let from = self.backfill.last_started().clone();
            self.list_ours(pg, env, from)?;
        }
        self.backfill.skip_done(&self.peers.info);
        while *started < max && self.backfill.scanning().is_empty() && !self.backfill.is_far_ahead() {
            match self.backfill.next(&self.peers.info) {
                Next::List(from) => {
                    if self.postpones_listing(pg, env, &from) {
                        break;
                    }
                    self.recovery.prefetch.step_taken();
                    self.list_ours(pg, env, from)?;
                }
                Next::Ask => {
                    // The answer confirms them.
                    self.send_removals(pg, env, std::mem::take(removals));
                    for osd in self.backfill.scanning() {
                        self.ask_for_list(pg, env, *osd);
                    }
                }
                Next::Remove(soid, holders) => {
                    for (osd, version) in holders {
                        removals.entry(osd).or_default().push((soid.clone(), version));
                    }
                }
                Next::Copy { soid, version, lacking } => {
                    let targets: Vec<OsdId> = lacking.iter().map(|(osd, _)| *osd).collect();
                    if self.postpones_copy(pg, env, &soid, &targets) || self.replaces_damaged_copy(pg, env, &soid) {
                        break;
                    }
                    if !lacking.is_empty() {
                        if !self.may_send(pg, env, &soid) {
                            break;
                        }
                        *started += 1;
                        self.send_to_targets(pg, env, &soid, version, &lacking);
                    }
                    // At the end, the targets get the sums of the whole PG.
                    let set = soid.is_snap().then(|| pg.family(env, &soid));
                    let sum = pg.sums_of(env, &soid, set.as_deref()).unwrap_or_default();
                    self.backfill.pass(soid, sum);
                    self.recovery.prefetch.step_taken();
                }
                Next::End => break,
            }
        }
        Ok(())
    }

    /// Whether our copy has a damaged info, snapset or size, and another member's replaces it first. Otherwise the damage would
    /// spread to the targets, and the members that have an intact copy may leave the PG afterwards.
    fn replaces_damaged_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        let is_sound =
            pg.contexts.load(env.store, pg.coll(), soid).is_ok() && !self.has_replaceable_flaw(pg, env, soid);
        !is_sound && self.repair_own_copy(pg, env, soid)
    }

    /// Locks an object so that it can be sent. False if it has to wait.
    fn may_send(&mut self, pg: &mut PgCopy, env: &Env, soid: &HObject) -> bool {
        // If it was just fetched in place of a bad copy, the store may not show it yet, and it may hold a slot already.
        if self.recovery.is_recovering(soid) || self.waits_for_family(pg, env, soid) {
            return false;
        }
        self.interrupt_copies(pg, env, |op| op.msg.hobj.is_same_family(soid));
        let locked = pg.contexts.try_lock(&soid.head(), Lock::Read);
        if !locked {
            self.backfill.wait_for(soid.head());
        }
        locked
    }

    fn send_to_targets(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        soid: &HObject,
        version: EVersion,
        lacking: &[(OsdId, EVersion)],
    ) {
        for (osd, have) in lacking {
            self.peers.missing.entry(*osd).or_default().add(soid, version, *have, false);
        }
        self.backfill.send(soid);
        self.start_backfill_push(pg, env, soid);
    }

    // --- lists

    /// Lists our objects from `begin` on, as they are after the newest write.
    fn list_ours(&mut self, pg: &PgCopy, env: &Env, begin: HObject) -> Result<(), ReadError> {
        // The store may not show yet what was submitted last: the log says what that changed.
        let version = pg.last_update_ondisk.max(pg.log.tail);
        let list = pg.list_objects(env, begin)?;
        self.backfill.take_ours(Interval { version, ..list }, &pg.log);
        Ok(())
    }

    fn ask_for_list(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        let Some(list) = self.backfill.lists().1.get(&osd) else { return };
        let m = MOSDPGScan {
            op: MOSDPGScan::GET_DIGEST,
            map_epoch: pg.map.epoch,
            query_epoch: pg.last_peering_reset,
            from: PgShard::from(pg.whoami),
            pgid: pg.id,
            begin: list.end.clone(),
            ..MOSDPGScan::default()
        };
        env.send_osd(osd, m);
    }

    /// The session with a target was lost, and with it what was on its way. (`transfer_again` resends objects that were
    /// being pushed. If the target forgets its progress, that costs only a comparison.)
    pub(crate) fn backfill_again(&mut self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        let removals = self.backfill.removed(osd).iter().filter(|removal| !removal.is_back);
        let objects: Vec<_> = removals.map(|removal| (removal.soid.clone(), removal.version)).collect();
        pg.send_removals(env, osd, &objects);
        if self.backfill.scanning().contains(&osd) {
            self.ask_for_list(pg, env, osd);
        }
        if self.backfill.is_finishing(osd) {
            self.tell_target(pg, env, osd);
        }
    }

    /// A target lists a piece of what it holds.
    pub(crate) fn on_scan(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGScan) {
        let void = pg.is_stale(from, m.map_epoch) || pg.is_old(m.map_epoch, m.query_epoch);
        let is_reply = matches!(m.op, MOSDPGScan::DIGEST | MOSDPGScan::FAILED);
        if void || !is_reply || !self.is_active() || !self.backfill.answered(from, &m.begin) {
            return;
        }
        if m.op == MOSDPGScan::FAILED {
            return self.cannot_list(pg, env, from);
        }
        match denc::from_bytes::<BTreeMap<HObject, EVersion>>(m.data) {
            Ok(mut objects) if m.end > m.begin => {
                objects.retain(|o, _| *o >= m.begin && *o < m.end);
                let list = Interval { version: EVersion::ZERO, begin: m.begin, end: m.end, objects };
                self.backfill.take_theirs(from, list);
                self.blocked_by.remove(&from);
                if self.backfill.scanning().is_empty() {
                    self.queue_recovery(pg, env);
                }
            }
            _ => {
                env.cluster_log(Level::Error, format!("{} osd.{from} sent an invalid list of objects", pg.id.pgid));
                self.cannot_list(pg, env, from);
            }
        }
    }

    // --- progress

    /// An object that was pushed has arrived at every target, or was given up.
    pub(crate) fn backfill_object_done(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if self.backfill.arrived(soid) {
            self.unlock_backfilled(pg, soid);
            self.move_last_backfill(pg, env, false);
        }
    }

    /// Lets writes go on to the heads of unfound clones. That is safe even if these are found and sent later, since clones never
    /// change. An unfound head stays locked, but its ops then wait for the object instead, so that clients hold them back.
    pub(crate) fn stop_blocking_for_unfound(&mut self, pg: &mut PgCopy) {
        let unfound = self.backfill.in_flight().filter(|soid| self.missing_loc.is_unfound(soid));
        for soid in unfound.cloned().collect::<Vec<_>>() {
            match soid.is_snap() {
                true => self.unlock_backfilled(pg, &soid),
                false => pg.waiting.requeue_all_for_lock(&soid.head()),
            }
        }
    }

    fn unlock_backfilled(&mut self, pg: &mut PgCopy, soid: &HObject) {
        let head = soid.head();
        if self.backfill.take_lock(soid) && pg.contexts.unlock(&head, Lock::Read) {
            self.requeue_for_lock(pg, &head);
        }
    }

    /// Applies what a client's write changes in the statistics (Ceph: `apply_op_stats`, `apply_stats`).
    pub(crate) fn note_backfill_sums(&mut self, soid: &HObject, delta: &ObjectStatSum) {
        let mut pending = false;
        for osd in &self.backfill_targets {
            let Some(info) = self.peers.info.get_mut(osd).filter(|i| i.is_incomplete()) else { continue };
            if *soid <= info.last_backfill {
                info.stats.stats.sum += delta;
                info.stats.stats.sum.floor(0);
            } else {
                pending = true;
            }
        }
        if pending {
            self.backfill.wrote(soid, delta);
        }
    }

    /// Moves `last_backfill` up to the first object that is still on its way, and has the targets note it.
    fn move_last_backfill(&mut self, pg: &mut PgCopy, env: &mut Env, may_finish: bool) {
        let Progress { passed, reached, tell } = self.backfill.advance(may_finish);
        for osd in &self.backfill_targets {
            let Some(info) = self.peers.info.get_mut(osd) else { continue };
            for (_, sum) in passed.iter().filter(|(soid, _)| **soid > info.last_backfill) {
                info.stats.stats.sum += sum;
            }
            let Some(reached) = reached.as_ref().filter(|r| **r > info.last_backfill) else { continue };
            info.last_backfill = reached.clone();
            if reached.is_max() {
                // Log-based recovery in the meantime may have made the sums wrong.
                info.stats = pg.info.stats.clone();
            }
        }
        if tell {
            for osd in self.backfill_targets.clone() {
                self.tell_target(pg, env, osd);
            }
            pg.stat_changed(env);
        }
    }

    fn tell_target(&mut self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        let Some(info) = self.peers.info.get(&osd) else { return };
        let finish = info.last_backfill.is_max();
        if finish {
            self.backfill.finish(osd);
        }
        let m = MOSDPGBackfill {
            op: if finish { MOSDPGBackfill::FINISH } else { MOSDPGBackfill::PROGRESS },
            map_epoch: pg.map.epoch,
            query_epoch: pg.last_peering_reset,
            pgid: pg.id,
            last_backfill: info.last_backfill.clone(),
            stats: if finish { &pg.info.stats } else { &info.stats }.clone(),
        };
        env.send_osd(osd, m);
    }

    /// A target has stored that it is complete.
    pub(crate) fn on_backfill(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDPGBackfill) {
        let void = pg.is_stale(from, m.map_epoch) || pg.is_old(m.map_epoch, m.query_epoch);
        let finished = !void && m.op == MOSDPGBackfill::FINISH_ACK && self.is_active();
        if finished && self.backfill.finished(from) {
            self.queue_recovery(pg, env);
        }
    }

    /// Whether all targets have confirmed that they are complete.
    pub(crate) fn backfill_is_done(&self) -> bool {
        !self.needs_backfill() && self.backfill.is_settled()
    }

    // --- beside clients

    /// Lets the writes go on that waited so that backfill could get at an object.
    pub(crate) fn give_way(&mut self, pg: &mut PgCopy) {
        if let Some(head) = self.backfill.give_way() {
            self.requeue_for_lock(pg, &head);
        }
    }

    /// The object that is to be pushed next may have become free.
    pub(crate) fn kick_backfill(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.backfill.take_free() {
            self.backfill.await_turn(env.now.mono);
            self.queue_recovery(pg, env);
        }
    }

    pub(crate) fn give_way_if_due(&mut self, pg: &mut PgCopy, env: &Env) {
        if self.backfill.give_way_at.is_some_and(|at| at <= env.now.mono) {
            self.backfill.missed_turns += 1;
            self.give_way(pg);
        }
    }

    /// No operation holds the object any more.
    pub(crate) fn object_is_free(&mut self, pg: &mut PgCopy, head: &HObject) {
        self.backfill.freed(head);
        self.scrub.repairs.freed(head);
        self.requeue_for_lock(pg, head);
    }

    /// Backfill loses its slots; objects on their way still arrive.
    pub(crate) fn pause_backfill(&mut self, pg: &mut PgCopy) {
        self.backfill.pause();
        self.give_way(pg);
    }
}

impl PgCopy {
    fn send_removals(&self, env: &mut Env, to: OsdId, objects: &[(HObject, EVersion)]) {
        for some in objects.chunks(REMOVALS_MAX) {
            env.send_osd(to, MOSDPGBackfillRemove { pgid: self.id, map_epoch: self.map.epoch, objects: some.to_vec() });
        }
    }

    /// What one object adds to the sums of a copy (Ceph: `add_object_context_to_pg_stat`).
    fn sums_of(&mut self, env: &Env, soid: &HObject, family: Option<&SnapSet>) -> Result<ObjectStatSum, ReadError> {
        let clone_bytes = family.and_then(|set| set.clone_bytes(soid.snap));
        let ObjectContext { obs, .. } = self.contexts.load(env.store, self.coll(), soid)?;
        let is = |flag: u32| i64::from(obs.oi.flags & flag != 0);
        Ok(ObjectStatSum {
            num_objects: 1,
            num_bytes: clone_bytes.unwrap_or(obs.oi.size) as i64,
            num_objects_dirty: is(types::object_flag::DIRTY),
            num_whiteouts: is(types::object_flag::WHITEOUT),
            num_objects_omap: is(types::object_flag::OMAP),
            num_object_clones: i64::from(soid.is_snap()),
            ..ObjectStatSum::default()
        })
    }

    /// Lists up to `osd_backfill_scan_max` objects of this copy, from `begin` on. Those whose info is damaged are there as
    /// well, with version 0: they must not count as deleted.
    pub(crate) fn list_objects(&self, env: &Env, begin: HObject) -> Result<Interval, ReadError> {
        let coll = self.coll();
        let max = env.cfg.backfill_scan_max.max(1);
        let (found, next) = env.store.list(coll, &GHObject::from(begin.clone()), max)?;
        let mut objects = BTreeMap::new();
        for oid in found.into_iter().filter(|o| !o.is_pgmeta()) {
            let info = read_object_info(env.store, coll, &oid).ok().flatten();
            objects.insert(oid.hobj, info.map_or(EVersion::ZERO, |info| info.version));
        }
        let end = next.map_or_else(HObject::max, |n| n.hobj);
        Ok(Interval { version: EVersion::ZERO, begin, end, objects })
    }
}
