//! Log-based recovery on the primary: which object is next, and how far each is.
//!
//! What the primary lacks it pulls, then pushes to the replicas that lack it as well. Deletes are carried out, not
//! copied. An object that a client waits for goes first ([`crate::awaited`]). (Ceph: `PrimaryLogPG::recover_primary`,
//! `recover_replicas`)
//!
//! [`Recovery`] keeps what is being done for each object; the primary carries it out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use messages::{MOSDPGRecoveryDelete, MOSDPGRecoveryDeleteReply};
use node::Token;
use os::TxOp;
use sorted::{SortedMap, SortedSet};
use types::{EVersion, HObject, OsdId, PgShard, osdmap_flag};

use crate::awaited::{AwaitedQueue, Direction};
use crate::copy::{OnCommit, PgCopy};
use crate::env::{Env, PgOutput};
use crate::pg::Pg;
use crate::prefetch::Prefetch;
use crate::primary::Primary;
use crate::replica::Replica;
use crate::replicated::{Pushes, Reuse, Transfer};
use crate::reserve::{Halt, Stage};

/// How many deletes share one message and one slot, since each is far cheaper than an object.
const DELETES: usize = 32;
/// How many missing objects are searched for such deletes.
const DELETES_WITHIN: usize = 512;

/// What is being done for an object.
#[derive(Debug)]
enum Work {
    /// It is being fetched from this OSD.
    Pull(OsdId, Box<Transfer>),
    /// It was fetched, and is being written to our disk.
    Landing,
    /// It is being sent to these.
    Push(SortedMap<OsdId, Transfer>),
    /// These have not deleted it yet.
    Delete(SortedSet<OsdId>),
    /// It is being rebuilt from damaged copies ([`crate::salvage`]). Any other work may replace this.
    Salvage,
}

impl Work {
    fn direction(&self) -> Option<Direction> {
        match self {
            Self::Pull(..) | Self::Landing => Some(Direction::Pull),
            Self::Push(_) => Some(Direction::Push),
            Self::Delete(_) | Self::Salvage => None,
        }
    }
}

/// The objects that are being recovered.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    objects: BTreeMap<HObject, Work>,
    /// Pushes that were stopped after their last piece. If our copy cannot be read, these OSDs may get the only good ones.
    unconfirmed: BTreeMap<HObject, SortedMap<OsdId, Transfer>>,
    /// Objects that hold a slot of the OSD.
    slotted: BTreeSet<HObject>,
    pub awaited: AwaitedQueue,
    pub prefetch: Prefetch,
    /// The slots for the objects that are being prefetched. If they were given back, less urgent PGs would get them.
    kept_slots: u32,
    /// For each member, the version before which all that it lacks was unfound. The search for the next object begins there.
    pub unfound_up_to: SortedMap<OsdId, EVersion>,
    /// The OSD has been asked for slots since it last gave some.
    pub queued: bool,
    /// The cluster log says that objects are lost.
    pub unfound_told: bool,
    /// Heads that have become missing in this interval only because they could not be looked up, …
    pub may_not_exist: BTreeSet<HObject>,
    /// … and when that is tried again.
    pub look_up_at: Option<Duration>,
}

impl Recovery {
    pub fn is_idle(&self) -> bool {
        self.objects.is_empty()
    }

    pub fn is_recovering(&self, soid: &HObject) -> bool {
        self.objects.contains_key(soid)
    }

    /// Whether it was recovered or deleted here, but that may not be in the store yet: ops must not read it.
    pub fn is_settling(&self, soid: &HObject) -> bool {
        matches!(self.objects.get(soid), Some(Work::Landing | Work::Delete(_)))
    }

    /// The first object at or after `from` that was fetched, and may not be in the store yet.
    pub fn first_landing(&self, from: &HObject) -> Option<&HObject> {
        self.objects.range(from..).find(|(_, work)| matches!(work, Work::Landing)).map(|(soid, _)| soid)
    }

    /// A member of a head's family for which [`Self::is_settling`] holds.
    pub fn settling_in_family(&self, head: &HObject) -> Option<&HObject> {
        let family = self.objects.range(head.with_snap(0)..=head.clone());
        family.map(|(soid, _)| soid).find(|soid| self.is_settling(soid))
    }

    /// Whether another member of the object's family is being fetched or sent: the next one can share data with it.
    pub fn is_family_busy(&self, soid: &HObject) -> bool {
        let mut family = self.objects.range(soid.with_snap(0)..=soid.head());
        family.any(|(_, work)| !matches!(work, Work::Delete(_)))
    }

    /// All objects under way.
    pub fn objects(&self) -> impl Iterator<Item = &HObject> {
        self.objects.keys()
    }

    pub fn object_count(&self) -> usize {
        self.objects.len()
    }

    /// Stops what is being done for an object. The OSDs for which `counts` holds may still confirm a push.
    pub fn stop(&mut self, soid: &HObject, counts: impl Fn(OsdId) -> bool) {
        if let Some(Work::Push(mut to)) = self.objects.remove(soid) {
            to.retain(|osd, transfer| transfer.progress.is_complete() && counts(*osd));
            self.unconfirmed.insert(soid.clone(), to);
        }
    }

    pub fn salvage(&mut self, soid: &HObject) {
        self.objects.insert(soid.clone(), Work::Salvage);
    }

    pub fn is_salvaging(&self, soid: &HObject) -> bool {
        matches!(self.objects.get(soid), Some(Work::Salvage))
    }

    // --- pulls

    pub fn pull(&mut self, soid: &HObject, from: OsdId, transfer: Transfer) {
        self.objects.insert(soid.clone(), Work::Pull(from, Box::new(transfer)));
    }

    pub fn pulls(&self) -> impl Iterator<Item = (&HObject, OsdId, &Transfer)> {
        self.objects.iter().filter_map(|(soid, work)| match work {
            Work::Pull(from, transfer) => Some((soid, *from, &**transfer)),
            _ => None,
        })
    }

    /// What is being fetched from this OSD.
    pub fn pulled_from(&mut self, soid: &HObject, osd: OsdId) -> Option<&mut Transfer> {
        match self.objects.get_mut(soid) {
            Some(Work::Pull(from, transfer)) if *from == osd => Some(transfer),
            _ => None,
        }
    }

    /// The whole object is in the transaction under way.
    pub fn land(&mut self, soid: &HObject) {
        self.objects.insert(soid.clone(), Work::Landing);
    }

    /// Whether any object that was recovered is not on our disk yet.
    pub fn is_landing(&self) -> bool {
        self.objects.values().any(|work| matches!(work, Work::Landing))
    }

    /// The object is on our disk. False if it was not being written.
    pub fn landed(&mut self, soid: &HObject) -> bool {
        let landed = matches!(self.objects.get(soid), Some(Work::Landing));
        if landed {
            self.objects.remove(soid);
        }
        landed
    }

    /// Drops pulls from OSDs that are down, so that they can start again elsewhere. Gives how many slots are free
    /// again.
    pub fn drop_pulls_from(&mut self, gone: impl Fn(OsdId) -> bool) -> u32 {
        let dropped = self.objects.extract_if(.., |_, work| matches!(work, Work::Pull(from, _) if gone(*from)));
        dropped.filter(|(soid, _)| self.slotted.remove(soid)).count() as u32
    }

    // --- pushes

    pub fn push(&mut self, soid: &HObject, to: SortedMap<OsdId, Transfer>) {
        self.unconfirmed.remove(soid);
        self.objects.insert(soid.clone(), Work::Push(to));
    }

    pub fn pushes(&self) -> impl Iterator<Item = (&HObject, OsdId)> {
        let pushed = self.objects.iter().filter_map(|(soid, work)| match work {
            Work::Push(to) => Some((soid, to)),
            _ => None,
        });
        pushed.flat_map(|(soid, to)| to.keys().map(move |osd| (soid, *osd)))
    }

    /// What is being sent to this OSD.
    pub fn pushed_to(&mut self, soid: &HObject, osd: OsdId) -> Option<&mut Transfer> {
        match self.objects.get_mut(soid) {
            Some(Work::Push(to)) => to.get_mut(&osd),
            _ => None,
        }
    }

    /// The objects whose stopped pushes an OSD has not confirmed.
    pub fn unconfirmed_by(&self, osd: OsdId) -> Vec<HObject> {
        self.unconfirmed.iter().filter(|(_, to)| to.contains_key(&osd)).map(|(soid, _)| soid.clone()).collect()
    }

    /// The version that an OSD has, if this reply is for the last piece of a push that was stopped.
    pub fn arrived_late(&mut self, soid: &HObject, osd: OsdId, tid: u64) -> Option<EVersion> {
        let transfers = self.unconfirmed.get_mut(soid)?;
        transfers.get(&osd).filter(|transfer| transfer.awaits(tid))?;
        transfers.remove(&osd).map(|transfer| transfer.info.version)
    }

    /// An OSD has the whole object. Gives the transfer, and whether it was the last.
    pub fn arrived(&mut self, soid: &HObject, osd: OsdId) -> Option<(Transfer, bool)> {
        let Some(Work::Push(to)) = self.objects.get_mut(soid) else { return None };
        let done = to.remove(&osd)?;
        let last = to.is_empty();
        if last {
            self.objects.remove(soid);
        }
        Some((done, last))
    }

    /// Restarts everything that is being sent to an OSD, and gives it.
    pub fn restart_pushes(&mut self, osd: OsdId) -> Vec<Transfer> {
        let to_osd = self.objects.values_mut().filter_map(|work| match work {
            Work::Push(to) => to.get_mut(&osd),
            _ => None,
        });
        let restart = |t: &mut Transfer| {
            t.restart();
            t.clone()
        };
        to_osd.map(restart).collect()
    }

    // --- deletes

    /// Waits for these OSDs to delete an object.
    pub fn delete(&mut self, soid: HObject, who: SortedSet<OsdId>) {
        self.objects.insert(soid, Work::Delete(who));
    }

    pub fn is_deleting(&self, soid: &HObject) -> bool {
        matches!(self.objects.get(soid), Some(Work::Delete(_)))
    }

    pub fn has_deletes(&self) -> bool {
        self.objects.values().any(|work| matches!(work, Work::Delete(_)))
    }

    /// An OSD has deleted an object. Whether it was the last.
    pub fn deleted(&mut self, soid: &HObject, osd: OsdId) -> bool {
        let Some(Work::Delete(who)) = self.objects.get_mut(soid) else { return false };
        who.remove(&osd);
        let last = who.is_empty();
        if last {
            self.objects.remove(soid);
        }
        last
    }

    /// Objects that an OSD has not confirmed to have deleted.
    pub fn undeleted_at(&self, osd: OsdId) -> impl Iterator<Item = &HObject> {
        let waits = move |work: &Work| matches!(work, Work::Delete(who) if who.contains(&osd));
        self.objects.iter().filter(move |(_, work)| waits(work)).map(|(soid, _)| soid)
    }

    // --- slots

    /// An object takes a slot of the OSD.
    pub fn take_slot(&mut self, soid: &HObject) {
        let is_new = self.slotted.insert(soid.clone());
        debug_assert!(is_new, "only one slot of {soid} would be given back");
    }

    /// The work on an object has ended. Whether it had a slot.
    pub fn release_slot(&mut self, soid: &HObject) -> bool {
        self.slotted.remove(soid)
    }

    /// The work under way goes on without slots. Gives how many it had.
    fn release_all_slots(&mut self) -> u32 {
        std::mem::take(&mut self.slotted).len() as u32
    }

    /// The objects that are being pulled, or pushed, without a slot.
    pub fn without_slot(&self, direction: Direction) -> impl Iterator<Item = &HObject> {
        let alike = self.objects.iter().filter(move |(_, work)| work.direction() == Some(direction));
        alike.map(|(soid, _)| soid).filter(|soid| !self.slotted.contains(soid))
    }

    /// The interval is over. Gives how many slots are free again.
    pub fn interrupt(&mut self) -> u32 {
        let Self { slotted, kept_slots, .. } = std::mem::take(self);
        slotted.len() as u32 + kept_slots
    }
}

impl Pg {
    /// Starts at most `slots` recoveries of objects and says how many slots it has taken; each comes back
    /// as [`PgOutput::RecoveryDone`].
    pub fn recover(&mut self, env: &mut Env, slots: u32) -> u32 {
        self.as_primary(env, |p, pg, env| p.recover(pg, env, slots)).unwrap_or(0)
    }
}

impl Primary {
    fn recover(&mut self, pg: &mut PgCopy, env: &mut Env, slots: u32) -> u32 {
        self.recovery.queued = false;
        if self.recovery.prefetch.running().is_some() { 0 } else { self.use_slots(pg, env, slots) }
    }

    /// Returns how many of them were taken, for objects or for a prefetch.
    fn use_slots(&mut self, pg: &mut PgCopy, env: &mut Env, slots: u32) -> u32 {
        let recovering = matches!(self.stage(), Some(Stage::Recovering | Stage::Backfilling));
        if !recovering || pg.map.test_flag(osdmap_flag::NORECOVER) {
            return 0;
        }
        let is_too_full = self.is_too_full_to_recover(pg, env);
        let next = match is_too_full {
            true if self.is_backfilling() => Vec::new(),
            true => self.missed_deletes(pg).take(slots as usize).cloned().collect(),
            false => self.next_objects(pg, slots),
        };
        if is_too_full && next.is_empty() {
            // The deletes under way may be all that is missing; the last one queues the PG again.
            if self.is_backfilling() || !self.recovery.has_deletes() {
                self.pause(pg, env, Halt::TooFull);
            }
            return 0;
        }
        if self.postpones_recovery(pg, env, &next) {
            self.recovery.kept_slots = slots;
            return slots;
        }
        let (mut started, unfound) = (0, self.missing_loc.num_unfound());
        for soid in next {
            // It may have been started together with another.
            let begun = self.recovery.is_recovering(&soid) || self.recovery.is_family_busy(&soid);
            if begun {
                continue;
            }
            let clone = self.clone_to_push_first(pg, env, &soid);
            for next in clone.into_iter().chain([soid]) {
                // A clone that could not be read may have started its head already.
                if !self.recovery.is_recovering(&next) && self.recover_object(pg, env, &next) {
                    self.recovery.take_slot(&next);
                    self.recovery.prefetch.step_taken();
                    started += 1;
                    break;
                }
            }
        }
        if started < slots && self.is_backfilling() {
            started += self.continue_backfill(pg, env, slots - started);
        }
        if self.recovery.prefetch.running().is_some() {
            self.recovery.kept_slots = slots - started;
            return slots;
        }
        match started {
            0 if self.missing_loc.num_unfound() > unfound => self.queue_recovery(pg, env),
            0 => self.recovery_idle(pg, env),
            _ => (),
        }
        started
    }

    /// A full member defers the pushes that are under way, perhaps for long. If they kept their slots, no PG of this OSD could
    /// recover, and this one could not even pause and give back its reservations.
    pub(crate) fn release_slots_if_too_full(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if !self.recovery.slotted.is_empty() && self.is_too_full_to_recover(pg, env) {
            env.out.push(PgOutput::RecoveryDone { slots: self.recovery.release_all_slots() });
            self.queue_recovery(pg, env);
        }
    }

    /// Whether it was the prefetch of recovery or backfill that has ended.
    pub(crate) fn recovery_read_done(&mut self, pg: &mut PgCopy, env: &mut Env, token: Token) -> bool {
        if !self.recovery.prefetch.read_done(token) {
            return false;
        }
        let kept = std::mem::take(&mut self.recovery.kept_slots);
        match kept - self.use_slots(pg, env, kept) {
            // It may be able to use further ones.
            0 => self.queue_recovery(pg, env),
            slots => env.out.push(PgOutput::RecoveryDone { slots }),
        }
        true
    }
}

impl Primary {
    /// The next objects to recover: what we lack first, then what replicas lack, oldest writes first.
    fn next_objects(&mut self, pg: &PgCopy, max: u32) -> Vec<HObject> {
        let next = self.search_missing(pg, max);
        if next.is_empty() && self.recovery.unfound_up_to.values().any(|version| !version.is_zero()) {
            // Some may have been found since.
            self.recovery.unfound_up_to.clear();
            return self.search_missing(pg, max);
        }
        next
    }

    fn search_missing(&mut self, pg: &PgCopy, max: u32) -> Vec<HObject> {
        let theirs = self.actingbackfill.iter().filter_map(|osd| Some((*osd, self.peers.missing.get(osd)?)));
        let is_unfound = |soid: &HObject| self.missing_loc.is_unfound(&pg.head_first(soid));
        let lists: Vec<_> = [(pg.whoami, &pg.missing)]
            .into_iter()
            .chain(theirs)
            .map(|(osd, missing)| {
                missing.by_version_skipping(self.recovery.unfound_up_to.entry(osd).or_default(), &is_unfound)
            })
            .collect();
        let mut next = Vec::new();
        for soid in lists.into_iter().flatten() {
            if next.len() >= max as usize {
                break;
            }
            let soid = &*pg.head_first(soid);
            let busy = self.recovery.is_recovering(soid) || self.recovery.is_family_busy(soid);
            let family_waits = || next.iter().any(|o: &HObject| o.is_same_family(soid));
            if !busy && !self.missing_loc.is_unfound(soid) && !family_waits() {
                next.push(soid.clone());
            }
        }
        next
    }

    /// Recovers an object at once, without a slot.
    pub(crate) fn recover_now(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        let soid = &pg.head_first(soid).into_owned();
        if !self.recovery.is_recovering(soid)
            && let Some(clone) = self.clone_to_push_first(pg, env, soid)
            && (self.recovery.is_recovering(&clone) || self.recover_object(pg, env, &clone))
        {
            // `give_up` continues with the head.
            return;
        }
        self.start_if_possible(pg, env, soid);
    }

    pub(crate) fn start_if_possible(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if !self.recovery.is_recovering(soid) && !self.missing_loc.is_unfound(soid) {
            self.recover_object(pg, env, soid);
        }
    }

    /// Starts to recover one object. False if nothing can be done for it now.
    fn recover_object(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        let Some(item) = self.missing_loc.needs(soid) else { return false };
        let (need, is_delete) = (item.need, item.is_delete);
        if pg.is_uncommitted_loss(need) {
            false
        } else if is_delete {
            self.recover_deletes(pg, env, soid, need)
        } else if pg.missing.contains(soid) {
            // If we have that version, our copy is bad.
            let is_old = pg.stored_version(env.store, soid).is_ok_and(|stored| stored != Some(need));
            let reuse = if is_old { Reuse::Anything } else { Reuse::Repaired };
            self.revert_here(pg, env, soid, need) || {
                // Our old copy may have counted for a revert that we cannot carry out, or that has left the log.
                self.missing_loc.remove_location(soid, pg.whoami);
                self.start_pull(pg, env, soid, need, reuse)
            }
        } else {
            if self.start_pushes(pg, env, soid) == Pushes::Unreadable {
                self.source_failed(pg, env, soid);
            }
            self.recovery.is_recovering(soid)
        }
    }

    /// Pushes an object to the targets of backfill that are known to lack it.
    pub(crate) fn start_backfill_push(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        self.recovery.take_slot(soid);
        if self.start_pushes(pg, env, soid) == Pushes::Started {
            return;
        }
        // Our copy cannot be read; another one may be good.
        if !self.lose_unreadable_copy(pg, env, soid) {
            self.lose_own_copy(pg, env, soid);
        }
        self.give_up(pg, env, soid);
    }

    /// Who of the acting set lacks it, besides us.
    pub(crate) fn replicas_lacking(&self, pg: &PgCopy, soid: &HObject) -> Vec<OsdId> {
        let lacks = |o: &OsdId| self.peers.missing.get(o).is_some_and(|m| m.contains(soid));
        self.actingbackfill.iter().copied().filter(|o| *o != pg.whoami && lacks(o)).collect()
    }

    /// Nothing is left to recover, or only unfound objects.
    fn recovery_idle(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let lost = self.recovery.is_idle() && self.missing_loc.unfound().next().is_some();
        match self.stage() {
            Some(Stage::Recovering) if !self.needs_recovery(pg) => {
                self.release_reservations(pg, env);
                self.begin_recovery(pg, env);
            }
            Some(Stage::Backfilling) if self.backfill_is_done() && !self.recovery.is_landing() => {
                self.backfilled(pg, env)
            }
            Some(Stage::Recovering | Stage::Backfilling) if lost => {
                self.pause(pg, env, Halt::Unfound);
                self.discover_missing(pg, env);
                if self.locate_in_known_copies(pg) {
                    self.resume(pg, env);
                }
            }
            _ => (),
        }
    }

    // --- deletes

    /// The deletes that members have missed, and that can start now. Unlike in Ceph, a full member does not stop them: it may
    /// be full only because it has missed them. Clones are left out, because a family has to be recovered in order.
    pub(crate) fn missed_deletes<'a>(&'a self, pg: &'a PgCopy) -> impl Iterator<Item = &'a HObject> {
        let deleted = self.missing_loc.all().filter(|(soid, item)| item.is_delete && soid.is_head());
        deleted
            .filter(|(_, item)| !pg.is_uncommitted_loss(item.need))
            .map(|(soid, _)| soid)
            .filter(|soid| !self.recovery.is_recovering(soid) && !self.recovery.is_family_busy(soid))
    }

    fn recover_deletes(&mut self, pg: &mut PgCopy, env: &mut Env, first: &HObject, version: EVersion) -> bool {
        let mut told: SortedMap<OsdId, Vec<(HObject, EVersion)>> = SortedMap::new();
        let (coll, reset) = (pg.coll(), pg.last_peering_reset);
        let more = match self.is_too_full_to_recover(pg, env) {
            // The oldest missing objects stay, and would hide the deletes behind them.
            true => {
                let others = self.missed_deletes(pg).filter(|soid| !soid.is_same_family(first)).take(DELETES - 1);
                others.filter_map(|soid| Some((soid.clone(), self.missing_loc.needs(soid)?.need))).collect()
            }
            false => self.more_deletes(pg, first),
        };
        for (soid, version) in [(first.clone(), version)].into_iter().chain(more) {
            if pg.missing.contains(&soid) {
                pg.contexts.forget(&soid);
                pg.txn.push(TxOp::Remove { coll, oid: soid.clone().into() });
                pg.got(&soid, version);
            }
            let replicas = self.replicas_lacking(pg, &soid);
            for osd in &replicas {
                told.entry(*osd).or_default().push((soid.clone(), version));
            }
            pg.then.push(OnCommit::Recovered { reset, soid: soid.clone() });
            self.recovery.delete(soid, replicas.into_iter().chain([pg.whoami]).collect());
        }
        for (osd, objects) in told {
            pg.send_deletes(env, osd, objects);
        }
        true
    }

    /// Other deletes that can share the message. Not those of clones, because a family has to be recovered in order.
    pub(crate) fn more_deletes(&self, pg: &PgCopy, first: &HObject) -> Vec<(HObject, EVersion)> {
        let ours = pg.missing.by_version();
        let theirs = self.actingbackfill.iter().filter_map(|o| self.peers.missing.get(o)).flat_map(|m| m.by_version());
        let mut more: BTreeMap<&HObject, EVersion> = BTreeMap::new();
        for soid in ours.chain(theirs).take(DELETES_WITHIN).filter(|o| !o.is_snap() && !o.is_same_family(first)) {
            if more.len() + 1 == DELETES {
                break;
            }
            let delete =
                self.missing_loc.needs(soid).filter(|item| item.is_delete && !pg.is_uncommitted_loss(item.need));
            if let Some(item) = delete
                && !self.recovery.is_recovering(soid)
                && !self.recovery.is_family_busy(soid)
            {
                more.insert(soid, item.need);
            }
        }
        more.into_iter().map(|(soid, need)| (soid.clone(), need)).collect()
    }

    pub(crate) fn on_recovery_delete_reply(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        from: OsdId,
        m: MOSDPGRecoveryDeleteReply,
    ) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() {
            return;
        }
        for (soid, version) in &m.objects {
            if let Some(missing) = self.peers.missing.get_mut(&from) {
                missing.got(soid, *version);
            }
            self.deleted_at(pg, env, soid, from);
        }
    }

    fn deleted_at(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, osd: OsdId) {
        if self.recovery.deleted(soid, osd) {
            self.object_recovered(pg, env, soid);
        }
    }

    // --- pulls

    /// An object that we recovered is on our disk: pushes it to the replicas that lack it.
    pub(crate) fn recovered_on_disk(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if self.recovery.is_deleting(soid) {
            return self.deleted_at(pg, env, soid, pg.whoami);
        }
        if !self.recovery.landed(soid) {
            return;
        }
        let must_wait = self.clone_to_push_first(pg, env, soid).is_some() || self.push_must_wait(pg, env, soid);
        if must_wait && !self.backfill.is_in_flight(soid) {
            // Recovery returns to the object later; a write that waits for it speeds that up.
            self.give_up(pg, env, soid);
        } else {
            match self.start_pushes(pg, env, soid) {
                Pushes::Started => self.recovery.awaited.note_progress(Direction::Push, env.now.mono),
                Pushes::NotNeeded => self.object_recovered(pg, env, soid),
                Pushes::Unreadable => self.source_failed(pg, env, soid),
            }
        }
        pg.requeue_for_object(soid);
        pg.lift_object_backoffs(env, soid);
    }

    /// Whether an object that was pulled for a client finds too many pushes under way. A clone must not wait if its head follows.
    fn push_must_wait(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> bool {
        let is_for_client = !self.recovery.slotted.contains(soid) && !self.scrub.repairs.is_repairing(soid);
        is_for_client
            && (soid.is_head() || !pg.is_awaited(&soid.head()))
            && !self.replicas_lacking(pg, soid).is_empty()
            && !self.has_room_for(env, Direction::Push)
    }

    // --- pushes

    /// Every member has the object.
    pub(crate) fn object_recovered(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        let somebody_lacks = pg.missing.contains(soid) || !self.replicas_lacking(pg, soid).is_empty();
        if !somebody_lacks {
            self.missing_loc.recovered(soid);
        }
        pg.dirty.info = true;
        self.repair_recovered(pg, env, soid);
        self.backfill_object_done(pg, env, soid);
        self.give_up(pg, env, soid);
        pg.requeue_for_object(soid);
        pg.lift_object_backoffs(env, soid);
    }

    /// Ends the work on an object, and continues with others if there are any.
    pub(crate) fn give_up(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if self.recovery.release_slot(soid) {
            env.out.push(PgOutput::RecoveryDone { slots: 1 });
        }
        self.repair_stalled(pg, env, soid);
        self.wake_salvage(env.now);
        // An unfound clone must not hold up its head, which is intact.
        if self.missing_loc.is_unfound(soid) {
            self.stop_blocking_for_unfound(pg);
            if soid.is_snap() && pg.is_awaited(soid) {
                self.stop_awaiting_unfound_clones(pg);
            }
        }
        if soid.is_snap() && pg.is_awaited(&soid.head()) {
            self.start_if_possible(pg, env, &soid.head());
        }
        match self.stage() {
            Some(Stage::Recovering) => (),
            // Only walking along the lists shows whether more has to be pushed.
            Some(Stage::Backfilling) => return self.queue_recovery(pg, env),
            _ => return,
        }
        if self.recovery.queued {
            return pg.stat_changed(env);
        }
        if self.next_objects(pg, 1).is_empty() {
            if self.recovery.is_idle() {
                self.recovery_idle(pg, env);
            } else if self.is_too_full_to_recover(pg, env) {
                // To pause: what is under way may wait for space.
                self.queue_recovery(pg, env);
            }
        } else {
            self.queue_recovery(pg, env);
        }
        pg.stat_changed(env);
    }

    /// Neither we nor any other OSD can read an object that members lack: it is unfound.
    pub(crate) fn lose_own_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        // What backfill sends is only known as missing on its targets.
        let of_targets = self.backfill_targets.iter().find_map(|osd| self.peers.missing.get(osd)?.get(soid));
        let Some(need) = self.missing_loc.needs(soid).or(of_targets).map(|item| item.need) else { return };
        // Backfill lists an object whose info is unreadable with version 0.
        let need = if need.is_zero() { self.needed_version(pg, env, soid) } else { need };
        if self.missing_loc.locations(soid).any(|osd| osd != pg.whoami) {
            self.scrub.repairs.count_unreadable(pg.id.pgid, env, soid, need);
        }
        self.mark_own_copy_missing(pg, env, soid, need);
        pg.contexts.forget(soid);
        pg.info.last_complete = pg.complete_to();
    }
}

impl PgCopy {
    pub(crate) fn send_deletes(&self, env: &mut Env, to: OsdId, objects: Vec<(HObject, EVersion)>) {
        let m = MOSDPGRecoveryDelete {
            from: PgShard::from(self.whoami),
            pgid: self.id,
            map_epoch: self.map.epoch,
            min_epoch: self.last_peering_reset,
            cost: 0,
            objects,
        };
        env.send_osd(to, m);
    }

    /// Whether this copy has carried out a write to the object whose version `is_later`.
    ///
    /// # Errors
    /// If the log has such a write, and the object's version cannot be read.
    pub(crate) fn has_later_write(
        &self,
        env: &Env,
        soid: &HObject,
        is_later: impl Fn(EVersion) -> bool,
    ) -> Result<bool, crate::pg::LoadError> {
        let Some(newest) = self.log.newest(soid).filter(|e| is_later(e.version)) else { return Ok(false) };
        let carried_out = (!newest.is_delete()).then_some(newest.version);
        Ok(!self.missing.contains(soid) && self.stored_version(env.store, soid)? == carried_out)
    }

    // --- ends

    /// This copy has the object (or has deleted it) at `version`.
    pub(crate) fn got(&mut self, soid: &HObject, version: EVersion) {
        self.missing.got(soid, version);
        self.reads.note_replaced(soid);
        self.info.last_complete = self.complete_to();
        self.info.stats.stats.sum.num_objects_missing = self.missing.len() as i64;
        self.dirty.info = true;
    }
}

impl Replica {
    /// A replica carries out deletes that it missed.
    pub(crate) fn on_recovery_delete(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGRecoveryDelete) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() {
            return;
        }
        let coll = pg.coll();
        for (soid, version) in &m.objects {
            pg.txn.push(TxOp::Remove { coll, oid: soid.clone().into() });
            pg.got(soid, *version);
        }
        let after = Some(self.submit_recovered(pg, env, m.objects.iter().map(|(soid, _)| soid)));
        let reply = MOSDPGRecoveryDeleteReply {
            from: PgShard::from(pg.whoami),
            pgid: pg.id,
            map_epoch: m.map_epoch,
            min_epoch: m.min_epoch,
            objects: m.objects,
        };
        env.out.push(PgOutput::ToOsd { osd: from, msg: reply.into(), after });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(name: &str) -> HObject {
        HObject { oid: name.into(), pool: 1, ..HObject::default() }
    }

    fn transfer() -> Transfer {
        Transfer { info: Default::default(), progress: Default::default(), awaited: 0, digests: None }
    }

    #[test]
    fn a_pull_whose_source_is_down_gives_its_slot_back() {
        let mut r = Recovery::default();
        for (name, from) in [("a", 1), ("b", 2), ("c", 1)] {
            r.pull(&object(name), from, transfer());
        }
        r.take_slot(&object("a"));
        r.take_slot(&object("b"));
        assert_eq!(r.drop_pulls_from(|osd| osd == 1), 1);
        assert!(!r.is_recovering(&object("a")) && r.is_recovering(&object("b")));
        assert_eq!(r.interrupt(), 1);
    }

    #[test]
    fn an_object_is_pushed_when_the_last_replica_has_it() {
        let mut r = Recovery::default();
        r.push(&object("a"), [(1, transfer()), (2, transfer())].into());
        assert_eq!(r.arrived(&object("a"), 1).map(|(_, last)| last), Some(false));
        assert!(r.arrived(&object("a"), 1).is_none());
        assert_eq!(r.arrived(&object("a"), 2).map(|(_, last)| last), Some(true));
        assert!(r.is_idle());
    }
}
