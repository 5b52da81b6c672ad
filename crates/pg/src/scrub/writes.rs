//! Writes that a scrub makes to objects' infos and snapsets. They are logged and replicated like those of clients.
//!
//! A deep scrub records the digests of objects whose copies are equal, so that a later one can identify a bad copy, even
//! if it is the majority. Recently written objects are left out: the next write would clear the digest (Ceph:
//! `scrub_snapshot_metadata`, `osd_deep_scrub_update_digest_min_age`).

use node::Level;
use os::ReadError;
use sorted::SortedSet;
use types::{HObject, ObjectInfo, OsdReqId, ScrubObject, SnapId, UTime, object_flag};

use super::repairs::{Check, ChosenCopy, Repair};
use super::snapsets::CorrectedSnapset;
use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::Lock;
use crate::ops::{self, OpEnv, WriteSet};
use crate::primary::Primary;

/// Digests to be recorded in an object's info.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DigestUpdate {
    pub soid: HObject,
    data: Option<u32>,
    omap: Option<u32>,
}

impl DigestUpdate {
    /// For an object whose copies are equal; `None` if there is nothing to record.
    pub fn of(soid: &HObject, oi: &ObjectInfo, o: &ScrubObject, now: UTime, min_age_secs: u64) -> Option<Self> {
        let lacks = |present: bool, flag| present && !oi.test_flag(flag);
        let is_needed =
            lacks(o.digest_present, object_flag::DATA_DIGEST) || lacks(o.omap_digest_present, object_flag::OMAP_DIGEST);
        let age = u64::from(now.sec.saturating_sub(oi.local_mtime.sec));
        (is_needed && age > min_age_secs).then(|| Self {
            soid: soid.clone(),
            data: o.digest_present.then_some(o.digest),
            omap: o.omap_digest_present.then_some(o.omap_digest),
        })
    }
}

impl Primary {
    /// Makes a write to an object, or a clone, of `head`'s family. Returns its number; `None` if the object is in use or
    /// there is nothing to write.
    pub(crate) fn write_internally(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        head: &HObject,
        write: impl FnOnce(&mut OpEnv) -> Result<Option<Box<WriteSet>>, ReadError>,
    ) -> Result<Option<u64>, ReadError> {
        if !pg.contexts.try_lock(head, Lock::Write) {
            return Ok(None);
        }
        let op = ClientOp::own(head);
        let written = pg.with_op_env(Some(self), env, &op, write);
        if let Ok(Some(ws)) = written {
            let op = ClientOp { lock: Lock::Write, ..op };
            return Ok(Some(self.submit_write(pg, env, Some(op), OsdReqId::default(), *ws)));
        }
        if pg.contexts.unlock(head, Lock::Write) {
            self.requeue_for_lock(pg, head);
        }
        written.map(|_| None)
    }

    /// Records digests. Returns the numbers of the writes. Objects that are in use, being recovered or too large for
    /// a full disk are skipped, because the next scrub can do it.
    pub(super) fn record_digests(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        updates: Vec<DigestUpdate>,
    ) -> SortedSet<u64> {
        let mut writes = SortedSet::new();
        for DigestUpdate { soid, data, omap } in updates {
            let head = soid.head();
            if [&soid, &head].into_iter().any(|o| self.missing_loc.needs(o).is_some())
                || !self.has_space_for_info(pg, env, &soid)
            {
                continue;
            }
            match self.write_internally(pg, env, &head, |op_env| ops::record_digests(op_env, &soid, data, omap)) {
                Ok(write) => writes.extend(write),
                Err(e) => {
                    let text = format!("{} cannot record the digest of {soid}: {e}", pg.id.pgid);
                    env.cluster_log(Level::Error, text);
                }
            }
        }
        writes
    }

    /// Writes corrected snapsets. Returns those that were written, with the numbers of the writes.
    pub(super) fn correct_snapsets(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        corrected: Vec<CorrectedSnapset>,
    ) -> Vec<(u64, CorrectedSnapset)> {
        let mut written = Vec::new();
        for c in corrected {
            if self.missing_loc.needs(&c.head).is_some() {
                continue;
            }
            let (head, snapset) = (&c.head, c.snapset.clone());
            let write = self.write_internally(pg, env, head, |op_env| ops::record_snapset(op_env, head, snapset));
            let Ok(Some(tid)) = write else { continue };
            let text = format!("{} repair: corrected the snapset of {head} from its clones", pg.id.pgid);
            env.cluster_log(Level::Info, text);
            written.push((tid, c));
        }
        written
    }

    /// All copies now equal the one that the operator chose, so the object's info must match it. This needs a new version,
    /// because the log may have a later write that no copy has.
    pub(super) fn record_chosen(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, chosen: &ChosenCopy) {
        let head = soid.head();
        if self.missing_loc.needs(soid).is_some() || pg.contexts.is_locked(&head) {
            return self.scrub.repairs.postpone_choice(soid.clone(), chosen.clone(), env.now.mono);
        }
        pg.contexts.forget(soid);
        // If this fails, the next scrub reports the object again.
        let _ = self.write_internally(pg, env, &head, |op_env| ops::record_chosen(op_env, soid, chosen));
    }

    /// A chosen copy may differ from its neighbours in ranges that the snapset calls shared, and recovery would build one
    /// from the other. Later overlaps are cleared too: a rollback may pass the data on before the snapset can be written.
    pub(super) fn unshare_chosen(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if let Some(since) = first_overlap(pg, env, soid) {
            self.clear_overlaps(pg, env, soid.head(), since);
        }
    }

    /// Does the same before a chosen copy replaces the others, since the interval could end before [`Self::unshare_chosen`].
    /// Returns whether the repair has to wait for that write.
    pub(super) fn unshare_beforehand(&mut self, pg: &mut PgCopy, env: &mut Env, repair: &mut Repair) -> bool {
        if repair.chosen.is_none() {
            return false;
        }
        if repair.copies.soid.is_head() {
            // After a write, the snapset from the time of the scrub would replace a newer one.
            let (set, later) = (repair.chosen_snapset.take(), &self.scrub.later_writes);
            let Some(set) = set.filter(|_| repair.check(&pg.log, later) == Check::Start) else { return false };
            let head = &repair.copies.soid;
            let written = self.write_internally(pg, env, head, |op_env| Ok(ops::unshare_head(op_env, head, set)));
            return matches!(written, Ok(Some(_)));
        }
        let soid = &repair.copies.soid;
        let (head, repairs) = (soid.head(), &self.scrub.repairs);
        if repairs.is_queued(&head) || repairs.is_unrecoverable(&head) || self.missing_loc.needs(&head).is_some() {
            return false;
        }
        let Some(since) = first_overlap(pg, env, soid) else { return false };
        // An error is logged by the attempt after the repair.
        let written = self.write_internally(pg, env, &head, |op_env| ops::clear_overlaps(op_env, &head, since));
        matches!(written, Ok(Some(_)))
    }

    /// Clears a family's overlaps from a snapshot on, as soon as its head can be written. No scrub would find them wrong.
    pub(super) fn clear_overlaps(&mut self, pg: &mut PgCopy, env: &mut Env, head: HObject, since: SnapId) {
        if self.scrub.repairs.is_unrecoverable(&head) {
            // Our copy may be the bad one, and its info would replace that of the others.
            let text = format!("{} cannot clear the overlaps of {head}: its repair has failed", pg.id.pgid);
            return env.cluster_log(Level::Error, text);
        }
        // A write would invalidate a choice among the copies of the head.
        let must_wait = self.scrub.repairs.is_queued(&head)
            || self.missing_loc.needs(&head).is_some()
            || self.recovery.is_recovering(&head);
        let mut got_lock = false;
        if !must_wait {
            let written = self.write_internally(pg, env, &head, |op_env| {
                got_lock = true;
                ops::clear_overlaps(op_env, &head, since)
            });
            if let Err(e) = written {
                env.cluster_log(Level::Error, format!("{} cannot clear the overlaps of {head}: {e}", pg.id.pgid));
            }
        }
        if !got_lock {
            self.scrub.repairs.postpone_overlaps(head, since, env.now.mono);
        }
    }
}

/// The snapshot from which on overlaps concern an object; `None` for a head without clones.
fn first_overlap(pg: &PgCopy, env: &mut Env, soid: &HObject) -> Option<SnapId> {
    match soid.is_snap() {
        true => Some(soid.snap.saturating_sub(1)),
        false => pg.family(env, soid).clones.last().copied(),
    }
}
