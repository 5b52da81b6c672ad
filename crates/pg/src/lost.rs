//! Giving up unfound objects, on an operator's command: `pg ID mark_unfound_lost revert|delete`.
//!
//! Each object gets an entry in the log, which says that it is deleted, or that it is reverted to its newest known copy, at a
//! new version. No data is sent with it; recovery brings every member there, as after any write that a member missed (Ceph:
//! `mark_all_unfound_lost`).
//!
//! Unlike in Ceph, a revert first tries the copies again that could not be read, and also uses those of former members.

use bytes::Bytes;
use denc::ByteStr;
use messages::MOSDRepOp;
use node::Level;
use os::TxOp;
use sorted::SortedMap;
use types::errno::{EAGAIN, EINVAL, EROFS};
use types::{EVersion, HObject, LogEntry, LogOp, ObjectInfo, ObjectStatSum, OsdId, RareOfEntry, features};

use crate::copy::{OnCommit, PgCopy};
use crate::env::Env;
use crate::log::{PgLog, UNKNOWN_VERSION};
use crate::object::OI_ATTR;
use crate::pg::Pg;
use crate::primary::Primary;

/// How many objects are given up in one write. Each write takes kilobytes until all members have committed it.
const OBJECTS_PER_WRITE: usize = 256;

/// What to do with an unfound object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// Revert it to its newest copy; delete it if there is none.
    Revert,
    Delete,
}

impl Pg {
    /// `pg ID mark_unfound_lost`: gives the answer to the operator, or an errno and the reason.
    ///
    /// # Errors
    /// If this is not the primary, if not all members are active yet, or if an OSD that might have the objects was neither
    /// asked nor declared lost.
    pub fn mark_unfound_lost(&mut self, env: &mut Env, how: Lost) -> Result<String, (i32, String)> {
        let done = self.as_primary(env, |p, pg, env| p.mark_unfound_lost(pg, env, how));
        done.unwrap_or_else(|| Err((EROFS, "not primary".into())))
    }
}

impl Primary {
    fn mark_unfound_lost(&mut self, pg: &mut PgCopy, env: &mut Env, how: Lost) -> Result<String, (i32, String)> {
        self.check_no_salvage()?;
        let unfound: Vec<HObject> = self.missing_loc.unfound().cloned().collect();
        let count = unfound.len();
        if count == 0 || !self.is_active() {
            return Ok("pg has no unfound objects".into());
        }
        if !self.all_activated() {
            // They would be activated with a log that has these writes already, and could not follow it.
            return Err((EAGAIN, "pg is not active on all members yet, try again".into()));
        }
        if !self.unfound_are_lost(pg) {
            let why = "unfound objects but we haven't probed all sources, not marking lost";
            return Err((EINVAL, format!("pg has {count} {why}")));
        }
        if self.locate_in_known_copies(pg) {
            self.resume(pg, env);
            pg.stat_changed(env);
            let why = "an OSD outside the acting set may have unfound objects, try again when recovery has asked it";
            return Err((EAGAIN, why.into()));
        }
        let mut retried = 0;
        for some in unfound.chunks(OBJECTS_PER_WRITE) {
            let mut entries = Vec::new();
            for soid in some {
                match how {
                    Lost::Revert if self.keep_readable_copy(pg, env, soid) => (),
                    Lost::Revert if self.retry_sources(pg, env, soid) => retried += 1,
                    _ => entries.extend(self.give_up_object(pg, env, soid, how)),
                }
            }
            self.submit_entries(pg, env, &entries);
        }
        self.resume(pg, env);
        pg.stat_changed(env);
        let mut text = format!("pg has {count} objects unfound and apparently lost marking");
        if retried > 0 {
            text = format!(
                "{text}; trying to read {retried} again first: repeat the command if any are unfound afterwards"
            );
        }
        env.cluster_log(Level::Info, format!("{} {text}", pg.id.pgid));
        Ok(text)
    }
}

impl Primary {
    /// Takes our own copy back if it can be read again: a disk's errors may pass.
    fn keep_readable_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        // Reading the older copies of thousands of objects would hold up the OSD.
        let may_be_current = pg.missing.get(soid).filter(|item| item.have.is_zero() || item.have >= item.need);
        let Some(need) = may_be_current.map(|item| item.need) else { return false };
        // The version is unknown if the object's info could not be read either.
        let stored = || pg.stored_version(env.store, soid).ok().flatten().unwrap_or_default();
        let need = if need.is_zero() { stored() } else { need };
        if !pg.is_intact(env.store, soid, need) {
            pg.contexts.forget(soid);
            return false;
        }
        env.cluster_log(Level::Info, format!("{} {soid} can be read again, and is kept", pg.id.pgid));
        self.found_here(pg, soid, need);
        true
    }

    /// Asks the other OSDs once more that could not send an object. `false` if there are none.
    fn retry_sources(&mut self, pg: &PgCopy, env: &Env, soid: &HObject) -> bool {
        if self.exists_in_unknown_version(pg, env, soid) {
            // No log tells what they have, so they are all asked.
            for (osd, ..) in self.peers.known_copies(pg).filter(|(_, info, _)| !info.is_empty()) {
                self.missing_loc.remove_location(soid, osd);
            }
        }
        self.missing_loc.retry_before_revert(soid, |osd| osd != pg.whoami && self.peers.info.contains_key(&osd))
    }

    /// If our store cannot even tell that an object exists, an old copy may be one of a deleted object.
    pub(crate) fn exists_in_unknown_version(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> bool {
        soid.is_head()
            && self.missing_loc.needs(soid).is_some_and(|item| item.need.is_zero())
            && matches!(env.store.stat(pg.coll(), &soid.clone().into()), Ok(Some(_)))
    }

    /// A source could not send an object. Completes the operator's revert if that was the last attempt.
    pub(crate) fn revert_after_retry(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        if self.missing_loc.take_due_revert(soid) && self.unfound_are_lost(pg) && self.check_no_salvage().is_ok() {
            env.cluster_log(Level::Info, format!("{} {soid} still cannot be read, and is given up", pg.id.pgid));
            let entry = self.give_up_object(pg, env, soid, Lost::Revert);
            self.submit_entries(pg, env, entry.as_slice());
            self.resume(pg, env);
        }
    }

    /// Our copy has the version that we lacked, once the transaction under way has committed.
    fn found_here(&mut self, pg: &mut PgCopy, soid: &HObject, version: EVersion) {
        pg.contexts.forget(soid);
        pg.got(soid, version);
        self.missing_loc.add_location(soid, pg.whoami);
        self.recovery.land(soid);
        pg.then.push(OnCommit::Recovered { reset: pg.last_peering_reset, soid: soid.clone() });
    }

    /// Logs that an object is given up, and returns the entry, which has to be submitted.
    fn give_up_object(&mut self, pg: &mut PgCopy, env: &Env, soid: &HObject, how: Lost) -> Option<LogEntry> {
        let item = self.missing_loc.needs(soid)?.clone();
        pg.info.stats.stats_invalid = true;
        self.given_up.add(soid);
        let holders = self.newest_held(pg, env, soid, item.need);
        let back_to = holders.first().map(|(v, _)| *v).filter(|_| how == Lost::Revert);
        let version = pg.next_version();
        let entry = LogEntry {
            op: if back_to.is_some() { LogOp::LostRevert } else { LogOp::LostDelete },
            soid: soid.clone(),
            version,
            // If the version is unknown, the object was last written before the log begins, if ever.
            prior_version: if item.need.is_zero() { pg.log.tail.min(UNKNOWN_VERSION) } else { item.need },
            rare: RareOfEntry { reverting_to: back_to.unwrap_or_default(), ..RareOfEntry::default() }.boxed(),
            mtime: env.now.wall,
            ..LogEntry::default()
        };
        pg.missing.add_next_event(&entry);
        for osd in self.actingbackfill.clone() {
            if osd != pg.whoami
                && self.is_backfilled_at(osd, soid)
                && let Some(missing) = self.peers.missing.get_mut(&osd)
            {
                missing.add_next_event(&entry);
            }
        }
        self.missing_loc.recovered(soid);
        self.missing_loc.add_active_missing(&pg.missing.only(soid));
        for (have, osd) in holders.into_iter().filter(|(v, _)| Some(*v) == back_to) {
            self.add_older_source(soid, osd, version, have);
        }
        let deleted = i64::from(back_to.is_none());
        let stats = ObjectStatSum {
            num_objects: -deleted,
            num_object_clones: if soid.is_head() { 0 } else { -deleted },
            ..ObjectStatSum::default()
        };
        pg.contexts.forget(soid);
        self.log_write(pg, env, vec![entry.clone()], Vec::new(), &stats);
        Some(entry)
    }

    /// The older copies of an unfound object, newest first (Ceph: `pick_newest_available`). Those to which a revert has failed
    /// count only if there are no others, and only on members: what a former member has is partly a guess.
    fn newest_held(&self, pg: &PgCopy, env: &Env, soid: &HObject, need: EVersion) -> Vec<(EVersion, OsdId)> {
        let ours = pg.missing.get(soid).map(|i| (i.have, pg.whoami));
        let theirs = self.actingbackfill.iter().filter_map(|o| Some((self.peers.missing.get(o)?.get(soid)?.have, *o)));
        let former = self.held_by_former_members(pg, soid, need);
        let mut held: Vec<_> =
            ours.into_iter().chain(theirs).chain(former).chain(self.missing_loc.shown(soid)).collect();
        // A backfill target may have a copy from before the object was deleted.
        let created = pg.created_at(soid, need).unwrap_or_default();
        held.retain(|(v, _)| !v.is_zero() && *v >= created);
        held.sort_by_key(|(v, _)| std::cmp::Reverse(*v));
        let tried: Vec<EVersion> = pg.reverted_to(need).collect();
        let has_failed = |(v, osd): &(EVersion, OsdId)| {
            tried.contains(v) && (*osd != pg.whoami || pg.stored_version(env.store, soid).is_err())
        };
        let (mut failed, others): (Vec<_>, Vec<_>) = held.into_iter().partition(has_failed);
        failed.retain(|(_, osd)| self.actingbackfill.contains(osd));
        if others.is_empty() { failed } else { others }
    }

    /// Only for heads, because the prior version of a clone is one of its head.
    fn held_by_former_members(&self, pg: &PgCopy, soid: &HObject, need: EVersion) -> Vec<(EVersion, OsdId)> {
        let former = self.peers.known_copies(pg).filter(|(osd, info, _)| {
            soid.is_head() && !self.actingbackfill.contains(osd) && *soid <= info.last_backfill
        });
        let held = former.filter_map(|(osd, _, missing)| {
            let recorded = missing.get(soid).filter(|item| item.need == need).map(|item| item.have);
            Some((recorded.or_else(|| self.older_version_at(pg, osd, soid, need))?, osd))
        });
        held.collect()
    }

    /// Makes an OSD that has the version `have` a source for the revert `need`.
    fn add_older_source(&mut self, soid: &HObject, osd: OsdId, need: EVersion, have: EVersion) {
        // A pull asks for the older version only where the object is missing.
        if let Some(missing) = self.peers.missing.get_mut(&osd).filter(|_| !self.actingbackfill.contains(&osd)) {
            missing.add(soid, need, have, false);
        }
        self.missing_loc.add_location(soid, osd);
    }

    /// A reverted object can also be fetched from copies that still hold the version that it was reverted to, if the
    /// members changed before the revert was carried out (Ceph: `recover_primary`). Whether there are any.
    pub(crate) fn locate_reverted(&mut self, pg: &PgCopy) -> bool {
        let needs = self.missing_loc.all().map(|(soid, item)| (soid, item.need, pg.version_to_fetch(item.need)));
        let reverted: Vec<(HObject, EVersion, EVersion)> = needs
            .filter(|(_, need, back_to)| need != back_to)
            .map(|(soid, need, back_to)| (soid.clone(), need, back_to))
            .collect();
        let mut found = false;
        for (soid, need, back_to) in reverted {
            for (_, osd) in self.held_by_former_members(pg, &soid, need).into_iter().filter(|(v, _)| *v == back_to) {
                self.add_older_source(&soid, osd, need, back_to);
            }
            let theirs = self.peers.missing.iter().map(|(osd, missing)| (*osd, missing));
            for (osd, missing) in theirs.chain([(pg.whoami, &pg.missing)]) {
                if missing.get(&soid).is_some_and(|item| item.have == back_to) {
                    self.missing_loc.add_location(&soid, osd);
                    found = true;
                }
            }
        }
        found
    }

    /// The write after version `before` is on disk on all members. If it gives up objects, recovery
    /// [has waited](PgCopy::is_uncommitted_loss) for that.
    pub(crate) fn losses_committed(&mut self, pg: &mut PgCopy, env: &mut Env, before: EVersion) {
        if pg.log.after(before).take_while(|e| e.version <= pg.last_update_ondisk).any(is_given_up) {
            self.resume(pg, env);
        }
    }

    /// Completes a revert here if we hold the right version already: only the version in its info changes.
    pub(crate) fn revert_here(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, need: EVersion) -> bool {
        let back_to = pg.version_to_fetch(need);
        if back_to == need || pg.missing.get(soid).is_none_or(|i| i.have != back_to) {
            return false;
        }
        let coll = pg.coll();
        // A read error may pass, so the copy still counts: the next revert must not delete it.
        let Ok(raw) = env.store.attr(coll, &soid.clone().into(), OI_ATTR.as_bytes()) else { return false };
        let Some(attr) = raw.and_then(|raw| at_version(raw, need)) else {
            pg.missing.revise_have(soid, EVersion::ZERO);
            return false;
        };
        let attrs = SortedMap::from([(OI_ATTR.into(), attr)]);
        pg.txn.push(TxOp::SetAttrs { coll, oid: soid.clone().into(), attrs });
        self.found_here(pg, soid, need);
        true
    }
}

impl PgCopy {
    /// The version at which an object is fetched from a copy that lacks the one needed: for a reverted object, the one
    /// that it was reverted to.
    pub(crate) fn version_to_fetch(&self, need: EVersion) -> EVersion {
        self.log.find(need).filter(|e| e.is_lost_revert()).map_or(need, |e| e.rare().reverting_to)
    }

    /// The versions that this write and those just before it have reverted to, if they are reverts.
    fn reverted_to(&self, version: EVersion) -> impl Iterator<Item = EVersion> {
        let revert = |version| self.log.find(version).filter(|e| e.is_lost_revert() && e.prior_version < e.version);
        std::iter::successors(revert(version), move |e| revert(e.prior_version)).map(|e| e.rare().reverting_to)
    }

    /// The write that created the object which has this version, if the log goes back so far.
    pub(crate) fn created_at(&self, soid: &HObject, version: EVersion) -> Option<EVersion> {
        let entry = |version| self.log.find(version).filter(|e| e.soid == *soid && e.prior_version < e.version);
        let mut writes = std::iter::successors(entry(version), |e| entry(e.prior_version));
        writes.find(|e| e.prior_version.is_zero()).map(|e| e.version)
    }

    /// Whether this write gives up an object, and may still turn out to be divergent. A copy that has carried out a revert is
    /// then removed, and it may be the only one; a member that has deleted its copy without the entry would not miss it.
    pub(crate) fn is_uncommitted_loss(&self, version: EVersion) -> bool {
        version > self.last_update_ondisk && self.log.find(version).is_some_and(is_given_up)
    }

    /// A replica lacks an object that was given up as well.
    pub(crate) fn note_lost(&mut self, m: &MOSDRepOp, entries: &[LogEntry]) {
        for e in entries.iter().filter(|e| is_given_up(e)) {
            // The rest of it will never come, and must not keep space from other objects.
            self.drop_temp_object(&e.soid);
            if e.soid <= self.info.last_backfill && e.version <= m.version {
                self.missing.add_next_event(e);
                self.contexts.forget(&e.soid);
                self.dirty.info = true;
            } else if e.is_delete() {
                // Backfill may have sent it already, and will not return to it.
                self.txn.push(TxOp::Remove { coll: self.coll(), oid: e.soid.clone().into() });
            }
        }
    }
}

/// Whether an operator has given up this write to an object, as far as the log shows.
pub(crate) fn is_write_given_up(log: &PgLog, soid: &HObject, write: EVersion) -> bool {
    // Goes back through the history of the object's present state.
    let (mut reached, mut is_deleted) = (log.head, false);
    for e in log.after(write).rev().chain(log.find(write)) {
        match e.op {
            _ if e.version > reached || e.soid != *soid => (),
            LogOp::LostRevert => reached = e.rare().reverting_to,
            LogOp::LostDelete => is_deleted = true,
            // A client had deleted it anyway.
            LogOp::Delete => is_deleted = false,
            _ => (),
        }
    }
    reached < write || is_deleted
}

pub(crate) fn is_given_up(entry: &LogEntry) -> bool {
    matches!(entry.op, LogOp::LostRevert | LogOp::LostDelete)
}

/// Changes the attributes of an object to those after the revert, unless they are already.
pub(crate) fn revert_attrs(attrs: &mut SortedMap<ByteStr, Bytes>, version: EVersion) {
    if let Some(attr) = attrs.get(OI_ATTR.as_bytes()).cloned().and_then(|raw| at_version(raw, version)) {
        attrs.insert(OI_ATTR.into(), attr);
    }
}

fn at_version(raw: Bytes, version: EVersion) -> Option<Bytes> {
    let mut oi: ObjectInfo = denc::from_bytes(raw).ok()?;
    if oi.version == version {
        return None;
    }
    oi.prior_version = std::mem::replace(&mut oi.version, version);
    Some(denc::to_bytes(&oi, features::ALL))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of these entries about one object were given up. The numbers are the versions that reverts go back to.
    fn given_up(ops: &[(LogOp, u64)]) -> Vec<u64> {
        let (mut log, v) = (PgLog::default(), |version| EVersion { epoch: 1, version });
        for (&(op, back_to), n) in ops.iter().zip(1..) {
            let rare = RareOfEntry { reverting_to: v(back_to), ..RareOfEntry::default() }.boxed();
            log.append(LogEntry { op, version: v(n), rare, ..LogEntry::default() });
        }
        let writes = log.entries().filter(|e| !is_given_up(e));
        writes.filter(|e| is_write_given_up(&log, &e.soid, e.version)).map(|e| e.version.version).collect()
    }

    #[test]
    fn a_write_is_given_up_if_the_present_state_does_not_come_from_it() {
        let (write, delete, lost) = ((LogOp::Modify, 0), (LogOp::Delete, 0), (LogOp::LostDelete, 0));
        let revert = |to| (LogOp::LostRevert, to);
        assert_eq!(given_up(&[write, write, delete, write, revert(1), write]), [2, 3, 4]);
        assert_eq!(given_up(&[write, write, write, revert(1), revert(2)]), [3]);
        assert_eq!(given_up(&[write, write, revert(1), write, revert(3)]), [2, 4]);
        assert_eq!(given_up(&[write, delete, write, lost, write]), [3]);
    }
}
