//! Puts a salvaged object in the place of its damaged copies.
//!
//! 1. A clone stops sharing its lost ranges with its neighbours, or recovery would copy the zeros into them. A head does so in
//!    the next step.
//! 2. The object replaces our copy, and a repair sends it to the other members. It keeps its version for now: it differs from
//!    the others only where they are unreadable, and if peering rolled a write back, that would remove the only whole copy.
//! 3. When all members have it, it gets a new version, so that the copies on other OSDs count as outdated.

use std::sync::Arc;

use denc::to_bytes;
use messages::{ObjectRecoveryInfo, ObjectRecoveryProgress, PushOp};
use os::{ReadError, TxOp};
use sorted::SortedMap;
use types::{EVersion, HObject, IntervalSet, OsdReqId, SnapId, SnapSet, features};

use super::{Attempt, Outcome, Step};
use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::lost::revert_attrs;
use crate::object::{OI_ATTR, SS_ATTR};
use crate::ops::{self, OpEnv, WriteSet};
use crate::primary::Primary;

impl Primary {
    /// All of the object has been read: steps 1 and 2.
    pub(super) fn replace_by_salvaged(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        attempt: &mut Attempt,
        may_zero: bool,
        doubts_head: bool,
    ) -> Step {
        let (reader, soid) = (&attempt.reader, attempt.reader.soid());
        if self.osds_with_pg(pg).any(|osd| !attempt.asked.contains(&osd)) {
            // One has come back: start again.
            self.stop_transfer(pg, soid);
            return Step::Continue;
        }
        let is_damaged = self.missing_loc.is_unfound(soid) || self.scrub.unreadable_objects().any(|o| o == soid);
        let info = match (reader.info(), reader.defect()) {
            (None, _) if attempt.need.is_zero() => return Step::failed("its version is unknown"),
            (None, _) => return Step::Done(Outcome::NoCopy),
            _ if !is_damaged && reader.without_errors().any(|osd| pg.is_acting(osd)) => {
                return Step::Done(Outcome::Intact);
            }
            (_, Some(why)) => return Step::failed(why),
            (Some(info), None) => info,
        };
        let has_zeros = !reader.lost.is_empty();
        if has_zeros && let Some(osd) = self.unasked_holders(pg, EVersion::ZERO).find(|o| !attempt.asked.contains(o)) {
            return Step::failed(format!("osd.{osd} may have a better copy: start it, or declare it lost"));
        }
        if has_zeros && !may_zero {
            // A revert would give up all other unfound objects as well.
            let older = reader.older_copy().filter(|_| self.missing_loc.unfound().eq([soid]));
            return Step::Done(Outcome::Unconfirmed { lost: reader.lost.clone(), older });
        }
        if let Some(step) = self.recover_head_of(pg, env, soid) {
            return step;
        }
        if has_zeros && let Some(step) = self.unshare_salvaged(pg, env, soid, &reader.lost, doubts_head) {
            return step;
        }
        pg.move_into_place(env, info.clone(), attempt.need, &reader.lost);
        self.repair_from_salvaged(pg, env, soid, attempt.need);
        self.pulled(pg, soid, attempt.need, info.size);
        self.resume(pg, env);
        Step::Done(if has_zeros { Outcome::Zeroed(reader.lost.clone()) } else { Outcome::Restored })
    }

    /// Step 3. False if it has to wait.
    pub(super) fn record_salvaged(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        let has_arrived = self.is_on_all_members(soid);
        if has_arrived && self.serves(pg) {
            // If the info cannot be read, the repair that follows reports it.
            let _ = self.write_for_salvage(pg, env, soid, |op_env| ops::record_replaced(op_env, soid));
        }
        has_arrived
    }

    fn is_on_all_members(&self, soid: &HObject) -> bool {
        self.missing_loc.needs(soid).is_none() && !self.recovery.is_recovering(soid)
    }

    /// A clone needs the snapset of its head. `None` if all members have that.
    fn recover_head_of(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> Option<Step> {
        let head = soid.head();
        if soid.is_head() || self.is_on_all_members(&head) {
            return None;
        }
        if self.missing_loc.is_unfound(&head) {
            return Some(Step::failed("its head must be salvaged first"));
        }
        self.start_if_possible(pg, env, &head);
        Some(Step::Wait)
    }

    /// Step 1. `None` when it is done.
    fn unshare_salvaged(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        soid: &HObject,
        lost: &IntervalSet,
        doubts_head: bool,
    ) -> Option<Step> {
        let head = soid.head();
        // Transfers that have begun rely on the old overlaps.
        if self.recovery.objects().any(|other| other != soid && other.is_same_family(soid)) {
            return Some(Step::Wait);
        }
        // Less is shared, so more bytes count.
        pg.info.stats.stats_invalid = true;
        let mut family = Arc::unwrap_or_clone(pg.family(env, soid));
        if soid.is_head() || !unshare(&mut family, soid.snap, lost) {
            return None;
        }
        if doubts_head {
            return Some(Step::failed(format!(
                "the primary's copy of its head may be wrong: run `ceph pg repair {}` first",
                pg.id.pgid
            )));
        }
        match self.write_for_salvage(pg, env, soid, |op_env| ops::record_snapset(op_env, &head, family)) {
            Ok(is_written) => is_written.then_some(Step::Wait),
            Err(e) => Some(Step::failed(format!("its head cannot be read: {e}"))),
        }
    }

    /// Changes metadata, and returns whether there was anything to write. Our read lock keeps other writers away, and
    /// readers do not mind.
    fn write_for_salvage(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        soid: &HObject,
        change: impl FnOnce(&mut OpEnv) -> Result<Option<Box<WriteSet>>, ReadError>,
    ) -> Result<bool, ReadError> {
        let write = pg.with_op_env(Some(self), env, &ClientOp::own(&soid.head()), change)?;
        Ok(write.map(|write| self.submit_write(pg, env, None, OsdReqId::default(), *write)).is_some())
    }
}

impl PgCopy {
    pub(super) fn has_uncommitted_write(&self, head: &HObject) -> bool {
        self.log.after(self.last_update_ondisk).any(|entry| entry.soid.is_same_family(head))
    }

    /// Replaces our copy by the temporary object. Its `version` is not the one that was read if a revert is pending.
    fn move_into_place(&mut self, env: &Env, mut info: ObjectRecoveryInfo, version: EVersion, lost: &IntervalSet) {
        if info.soid.is_snap() {
            // The source's head may be out of date.
            info.ss = self.family_naming(env, &info.soid);
        }
        let after_progress = ObjectRecoveryProgress { data_complete: true, omap_complete: true, ..Default::default() };
        self.write_piece(env, PushOp { soid: info.soid.clone(), after_progress, ..PushOp::default() }, &info);
        let ObjectRecoveryInfo { soid, mut oi, mut ss, .. } = info;
        let mut attrs = SortedMap::new();
        if !lost.is_empty() {
            oi.clear_data_digest();
        }
        if soid.is_head() && unshare(Arc::make_mut(&mut ss), soid.snap, lost) {
            attrs.insert(SS_ATTR.into(), to_bytes(&ss, features::ALL));
        }
        attrs.insert(OI_ATTR.into(), to_bytes(&oi, features::ALL));
        revert_attrs(&mut attrs, version);
        self.txn.push(TxOp::SetAttrs { coll: self.coll(), oid: soid.into(), attrs });
    }
}

/// Removes ranges from what a member shares with the one before it and the one after it. Returns whether any were shared.
fn unshare(family: &mut SnapSet, member: SnapId, ranges: &IntervalSet) -> bool {
    let before = family.clones.iter().copied().rfind(|clone| *clone < member);
    let mut is_changed = false;
    for clone in before.into_iter().chain([member]) {
        if let Some(overlap) = family.clone_overlap.get_mut(&clone) {
            let size = overlap.size();
            Arc::make_mut(overlap).subtract(ranges);
            is_changed |= overlap.size() < size;
        }
    }
    is_changed
}
