//! Repairs objects: replaces copies that are known to be bad by good ones, or removes them.
//!
//! A repair starts with the findings of a scrub, with an operator's choice ([`keep_copy`](super::keep_copy)), or with a
//! read that fails on our disk. [`Repairs`](super::repairs::Repairs) decides what to repair and when;
//! [`bad_copies`](crate::bad_copies) tells recovery.

use node::Level;
use types::{EVersion, HObject, OsdId};

use super::bad_objects::BadObjects;
use super::keep_copy::log_choices;
use super::repairs::{Check, Repair};
use super::{Kind, Scrub};
use crate::bad_copies::BadCopies;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;
use crate::replicated::Reuse;

/// The number of objects with a bad snapset that are logged.
const SNAPSETS_LOGGED_MAX: usize = 10;
/// The same for undecided objects, which take a line for each copy.
const CHOICES_LOGGED_MAX: usize = 100;

impl Primary {
    /// Starts to repair what a scrub found. `snapsets` is the number of snapsets that it has already corrected.
    pub(super) fn repair_findings(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        requested: bool,
        found: BadObjects,
        snapsets: usize,
    ) {
        let bad_snapsets = self.scrub.bad_snapsets.clone();
        if found.count == 0 && snapsets == 0 && bad_snapsets.is_empty() {
            return;
        }
        let (pgid, repairs) = (pg.id.pgid, &mut self.scrub.repairs);
        let other_heads = bad_snapsets.len().saturating_sub(found.with_bad_snapset);
        repairs.begin(requested, found.count - found.postponed + snapsets + other_heads, snapsets);
        repairs.add(found.repairs);
        found.unrepairable.iter().for_each(|(why, count)| repairs.failed(why, *count));
        // If the snapset is bad on all copies, choosing one of them does not help.
        for f in self.scrub.undecided.iter().filter(|f| !bad_snapsets.contains(&f.soid)).take(CHOICES_LOGGED_MAX) {
            log_choices(pgid, env, f, &self.scrub.undecided);
        }
        if found.postponed > 0 {
            env.cluster_log(
                Level::Warn,
                format!("{pgid} repair: {} objects are left for the next repair", found.postponed),
            );
        }
        if !bad_snapsets.is_empty() {
            for head in bad_snapsets.iter().take(SNAPSETS_LOGGED_MAX) {
                let text = format!(
                    "{pgid} {head}: the snapset does not match the clones; to rebuild it from the existing clones: ceph \
                     tell {pgid} rebuild_snapset {}",
                    head.oid
                );
                env.cluster_log(Level::Error, text);
            }
            let snapsets = match bad_snapsets.len() {
                1 => "1 snapset is".to_owned(),
                count => format!("{count} snapsets are"),
            };
            let why = format!("{snapsets} wrong on all copies (`rados list-inconsistent-snapset {pgid}`)");
            repairs.failed(&why, 0);
        }
        repairs.start_at(env.now.mono);
        self.start_repairs(pg, env);
    }

    /// Starts the repairs that are due.
    pub(super) fn start_repairs(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if !self.scrub.repairs.take_due(env.now.mono) {
            return;
        }
        self.scrub.repairs.take_reserved().iter().for_each(|head| self.requeue_for_lock(pg, head));
        if !self.serves(pg) {
            return;
        }
        for (soid, chosen) in self.scrub.repairs.take_unrecorded() {
            self.record_chosen(pg, env, &soid, &chosen);
        }
        for (head, since) in self.scrub.repairs.take_stale_overlaps() {
            self.clear_overlaps(pg, env, head, since);
        }
        while let Some(mut repair) = self.scrub.repairs.next() {
            if self.is_in_recovery(&repair.copies.soid) {
                self.scrub.repairs.postpone(repair, false);
            } else if pg.contexts.is_locked(&repair.copies.soid.head()) || self.unshare_beforehand(pg, env, &mut repair)
            {
                self.scrub.repairs.postpone(repair, true);
            } else {
                self.start_repair(pg, env, repair);
            }
        }
        self.scrub.repairs.end_round(env.now.mono);
        self.finish_repairs(pg, env);
    }

    /// Whether recovery is using the object, or another one of its family.
    fn is_in_recovery(&self, soid: &HObject) -> bool {
        self.recovery.objects().any(|o| o.is_same_family(soid)) || self.missing_loc.needs(soid).is_some()
    }

    fn start_repair(&mut self, pg: &mut PgCopy, env: &mut Env, mut repair: Repair) {
        let check = repair.check(&pg.log, &self.scrub.later_writes);
        self.scrub.later_writes.forget(&repair.copies.soid);
        match check {
            Check::Start => {
                let (copies, is_chosen) = (repair.copies.clone(), repair.chosen.is_some());
                let clones = self.scrub.later_writes.take_clones(&copies.soid);
                // The PG must stay inconsistent if the interval ends before they are repaired.
                pg.count_deep_errors(clones.len());
                self.scrub.repairs.add_clones(&repair, clones);
                self.scrub.repairs.started(repair);
                if !self.replace_copies(pg, env, &copies) {
                    self.cancel_repair(pg, env, &copies.soid, "the good copy could not be read");
                } else if is_chosen {
                    // See `abandon_choices`.
                    pg.missing.keep_in_memory(&copies.soid);
                }
            }
            Check::Deleted => self.repaired(pg, env, &repair, false),
            Check::Outdated => self.repair_failed(pg, env, &repair.copies.soid, "written since the scrub: scrub again"),
        }
    }

    /// The interval has ended, and with it the knowledge of which copies were chosen. Ours that were to be replaced count as
    /// present again. Otherwise recovery would fetch any other, and the two would outvote the chosen one. The same
    /// holds for those that are [readable](Repair::is_readable): another copy may be worse, or none may be left.
    pub(crate) fn abandon_choices(&self, pg: &mut PgCopy) {
        let repairs = &self.scrub.repairs;
        repairs.choices_in_progress().chain(repairs.readable_in_progress()).for_each(|soid| pg.missing.remove(soid));
    }

    // --- called by recovery

    /// All members have the object.
    pub(crate) fn repair_recovered(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if self.missing_loc.needs(soid).is_some() {
            return;
        }
        if let Some(repair) = self.scrub.repairs.take(soid) {
            if let Some(chosen) = &repair.chosen {
                self.record_chosen(pg, env, soid, chosen);
                self.unshare_chosen(pg, env, soid);
            }
            self.repaired(pg, env, &repair, true);
            self.scrub.repairs.start_at(env.now.mono);
            self.retry_snap_trim(pg, env);
        }
    }

    /// The recovery of an object has ended without success. Tries the next good copy.
    pub(crate) fn repair_stalled(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if self.recovery.is_recovering(soid) {
            return;
        }
        if self.scrub.repairs.is_repairing(soid)
            && self.missing_loc.is_unfound(soid)
            && let Some(item) = pg.missing.get(soid)
        {
            for osd in self.outsiders_with(pg, soid, item.need) {
                self.missing_loc.add_location(soid, osd);
            }
        }
        let Some(repair) = self.scrub.repairs.in_progress(soid) else { return };
        if !self.missing_loc.is_unfound(soid) {
            let need = pg.missing.get(soid).map(|item| item.need);
            if need.is_some_and(|need| self.start_pull(pg, env, soid, need, Reuse::Repaired)) {
                return;
            }
        } else if repair.is_readable {
            self.cancel_repair(pg, env, soid, "no other copy is intact");
            // A wrong digest is recorded separately, and does not keep clients from the object.
            return self.scrub.repairs.set_unrecoverable(soid, pg.is_flawed(env.store, soid));
        } else if !repair.copies.is_delete {
            let (bad, version) = (repair.copies.bad.clone(), repair.copies.version);
            // A flawed copy is better than none.
            let is_lost = !pg.is_flawed(env.store, soid);
            if is_lost && pg.missing.contains(soid) && pg.is_awaited(soid) && self.may_be_elsewhere(pg, version) {
                self.scrub.repairs.abandon(soid, env.now.mono);
                return self.look_elsewhere(pg, env);
            }
            if is_lost && self.replicas_lacking(pg, soid).iter().any(|o| !bad.contains(o)) {
                // Another member needs the object for recovery, and nobody has it: it is unfound.
                self.scrub.repairs.abandon(soid, env.now.mono);
                return;
            }
        } else {
            return;
        }
        self.cancel_repair(pg, env, soid, "no other copy could be read");
    }

    /// Our copy could not be read for a client or for recovery. Returns whether it is being replaced.
    pub(crate) fn repair_own_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        if self.scrub.repairs.is_repairing(soid) {
            return pg.missing.contains(soid) || self.repair_source(pg, env, soid);
        }
        // If no other member has the object, a flawed copy is kept for now: strays may not have it either.
        let stays = self.others_with(pg, soid).is_empty() && pg.is_flawed(env.store, soid);
        if self.scrub.repairs.is_unrecoverable(soid) || !self.lose_unreadable_copy(pg, env, soid) {
            return false;
        }
        let Some(version) = pg.missing.get(soid).map(|i| i.need) else { return false };
        let good: Vec<OsdId> = self.missing_loc.locations(soid).filter(|o| *o != pg.whoami).collect();
        let copies = BadCopies { soid: soid.clone(), bad: vec![pg.whoami], good, version, is_delete: false };
        self.scrub.repairs.started_unplanned(Repair::of_unreadable(copies, pg.info.last_update));
        if stays {
            self.keep_until_replaced(pg, soid);
        }
        self.fetch_copy(pg, env, soid, version)
    }

    /// See [`Repair::is_readable`] and [`Self::abandon_choices`].
    fn keep_until_replaced(&mut self, pg: &mut PgCopy, soid: &HObject) {
        if let Some(repair) = self.scrub.repairs.in_progress(soid) {
            repair.is_readable = true;
            pg.missing.keep_in_memory(soid);
        }
    }

    /// Our copy contradicts its digests. Looks for an intact one before it is sent to anybody.
    pub(crate) fn replace_wrong_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, version: EVersion) {
        self.scrub.repairs.note_wrong_digest(soid, version);
        if self.may_replace_own_copy(pg, soid, version) {
            self.repair_own_copy(pg, env, soid);
            self.keep_until_replaced(pg, soid);
        }
    }

    /// Goes on with those of these repairs whose source has gone down.
    pub(crate) fn resume_readable_repairs(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let fetched = self.scrub.repairs.readable_in_progress().filter(|soid| pg.missing.contains(soid));
        for soid in fetched.cloned().collect::<Vec<_>>() {
            self.repair_stalled(pg, env, &soid);
        }
    }

    /// Our copy was to replace others and could not be read. Returns whether another good copy replaces it first.
    fn repair_source(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        let Some(Repair { copies, .. }) = self.scrub.repairs.in_progress(soid) else { return false };
        copies.good.retain(|o| *o != pg.whoami);
        if copies.is_delete || copies.good.is_empty() {
            return false;
        }
        // It may have been replaced already, and be unreadable again.
        if !copies.bad.contains(&pg.whoami) {
            copies.bad.push(pg.whoami);
        }
        let version = copies.version;
        self.replace_source(pg, env, soid, version)
    }

    /// Our copy has been rebuilt, and replaces all others once it is on disk. A scrub then verifies the result.
    pub(crate) fn repair_from_salvaged(&mut self, pg: &mut PgCopy, env: &Env, soid: &HObject, version: EVersion) {
        let lacking = self.replicas_lacking(pg, soid);
        let bad = self.replicas().filter(|osd| self.is_backfilled_at(*osd, soid) && !lacking.contains(osd)).collect();
        let copies = BadCopies { soid: soid.clone(), bad, good: vec![pg.whoami], version, is_delete: false };
        // Those that lack it must not keep parts of an older copy either.
        self.mark_bad_copies(pg, &BadCopies { bad: [&copies.bad[..], &lacking].concat(), ..copies.clone() });
        self.scrub.repairs.started_unplanned(Repair::of_unreadable(copies, pg.info.last_update));
        self.scrub.repairs.set_unrecoverable(soid, false);
        self.scrub.undecided.retain(|f| f.soid != *soid);
        pg.scrub_request = Some(Kind::REPAIR);
        self.schedule_scrub(pg, env);
    }

    // --- ends

    /// The repair of an object cannot continue.
    pub(crate) fn cancel_repair(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, why: &str) {
        let Some(repair) = self.scrub.repairs.take(soid) else { return };
        self.scrub.repairs.set_unrecoverable(soid, true);
        self.keep_copies(pg, env, &repair.copies);
        self.repair_failed(pg, env, soid, why);
        self.scrub.repairs.start_at(env.now.mono);
        self.kick_snap_trim(pg, env);
    }

    /// `replaced`: whether any copy was changed, which is not the case if the object has been deleted meanwhile.
    fn repaired(&mut self, pg: &mut PgCopy, env: &mut Env, repair: &Repair, replaced: bool) {
        let BadCopies { soid, bad, good, is_delete, .. } = &repair.copies;
        if let Some(results) = &mut self.scrub.results {
            results.remove(soid);
        }
        // Peering can cancel the scrub that has to follow a rollback, so the PG stays inconsistent until then.
        let deep_min = self.scrub.later_writes.has_rollbacks().into();
        pg.count_repaired(repair, deep_min, replaced);
        if replaced && !bad.is_empty() {
            self.scrub.repairs.replaced(repair);
            if !is_delete && bad.contains(&pg.whoami) {
                env.scrubs.count_repair();
            }
            let what = match is_delete {
                true => format!("removed the deleted object {soid} from osd {bad:?}"),
                false => format!("replaced the bad copies of {soid} on osd {bad:?} with those on osd {good:?}"),
            };
            env.cluster_log(Level::Info, format!("{} repair: {what}", pg.id.pgid));
        }
        self.scrub.repairs.repaired();
        self.finish_repairs(pg, env);
    }

    fn repair_failed(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, why: &str) {
        env.cluster_log(Level::Error, format!("{} repair: cannot repair {soid}: {why}", pg.id.pgid));
        self.scrub.repairs.failed(why, 1);
        self.finish_repairs(pg, env);
    }

    /// Logs the summary when all repairs have ended.
    fn finish_repairs(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(summary) = self.scrub.repairs.finish() else { return };
        self.scrub.repair_failed = summary.requested && !summary.is_complete;
        let goes_on =
            std::mem::take(&mut self.scrub.scrub_again) && (summary.is_complete || self.scrub.too_many.is_some());
        if goes_on || self.scrub.later_writes.has_rollbacks() {
            pg.request_scrub(Some(Kind { requested: goes_on || summary.requested, ..Kind::REPAIR }));
            self.scrub.next_check = Some(env.now.mono);
        }
        let level = if summary.is_complete { Level::Info } else { Level::Error };
        env.cluster_log(level, format!("{} repair: {}", pg.id.pgid, summary.message));
        self.schedule_scrub(pg, env);
        self.share_info(pg, env);
        pg.stat_changed(env);
    }
}

impl Scrub {
    /// Whether the repair of a clone on an OSD may use the data of another clone there. Otherwise, one bad block that many
    /// clones share would leave each with a copy of all its data. The snapset says what they share, so it must be consistent.
    pub(crate) fn may_repair_from(&self, soid: &HObject, clone: &HObject, osd: OsdId) -> bool {
        let is_consistent =
            |head| !self.bad_snapsets.contains(head) && self.results.as_ref().is_some_and(|r| r.clears_snapset(head));
        soid.is_snap() && self.repairs.may_share(soid, clone, osd) && is_consistent(&soid.head())
    }
}

impl PgCopy {
    fn count_deep_errors(&mut self, errors: usize) {
        let sum = &mut self.info.stats.stats.sum;
        sum.num_deep_scrub_errors += errors as i64;
        sum.num_scrub_errors += errors as i64;
        self.dirty.info |= errors > 0;
    }

    /// Removes the errors of a repaired object from the statistics, but leaves at least `deep_min` deep ones.
    fn count_repaired(&mut self, repair: &Repair, deep_min: i64, replaced: bool) {
        let sum = &mut self.info.stats.stats.sum;
        sum.num_shallow_scrub_errors = (sum.num_shallow_scrub_errors - i64::from(repair.shallow)).max(0);
        sum.num_deep_scrub_errors = (sum.num_deep_scrub_errors - i64::from(repair.deep)).max(deep_min);
        sum.num_scrub_errors = sum.num_shallow_scrub_errors + sum.num_deep_scrub_errors;
        sum.num_objects_repaired += i64::from(replaced);
        self.dirty.info = true;
    }
}
