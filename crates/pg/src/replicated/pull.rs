//! Fetching objects: the primary pulls what it lacks from a copy that has it
//! (Ceph: `ReplicatedBackend::prepare_pull`, `handle_pull_response`, `handle_pull`).

use std::collections::BTreeMap;

use messages::{MOSDPGPull, MOSDPGPush, ObjectRecoveryInfo, ObjectRecoveryProgress, PullOp, PushOp};
use node::Level;
use types::{EVersion, HObject, IntervalSet, LogEntry, OsdId, PgInfo, PgShard};

use super::digests::{Digests, WrongDigest};
use super::piece::{Piece, PieceState, Transfer, has_sound_attrs, is_sane};
use crate::awaited::Direction;
use crate::copy::{OnCommit, PgCopy};
use crate::env::{Env, PgOutput};
use crate::log::UNKNOWN_VERSION;
use crate::lost::revert_attrs;
use crate::primary::Primary;
use crate::replica::{Phase, Replica};
use crate::shared_blocks::take_from;
use crate::snap_recovery::{for_receiver, provides_all, to_send};

/// Which of our own data a pull may use in place of the source's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    /// That of our clones and of our old copy.
    Anything,
    /// The same without the head, because clients are writing to it.
    ExceptHead,
    /// Our copy is bad, and so may be the blocks that its family shares with it: only that of clones that were just repaired.
    Repaired,
    Nothing,
}

impl Primary {
    /// Fetches an object from another copy.
    pub(crate) fn start_pull(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        soid: &HObject,
        need: EVersion,
        reuse: Reuse,
    ) -> bool {
        let mut sources = self.missing_loc.best_locations(soid, pg.whoami);
        let least_doubt = sources.iter().map(|osd| self.scrub.doubt(soid, *osd)).min();
        sources.retain(|osd| Some(self.scrub.doubt(soid, *osd)) == least_doubt);
        // Spread the load over the sources, deterministically.
        let Some(from) = sources.get(soid.hash as usize % sources.len().max(1)).copied() else { return false };
        let whole = ObjectRecoveryInfo {
            soid: soid.clone(),
            version: self.version_to_pull(pg, env, from, soid, need),
            size: u64::MAX,
            copy_subset: IntervalSet::from_iter([(0, u64::MAX)]),
            ..ObjectRecoveryInfo::default()
        };
        let info = match reuse {
            Reuse::Anything | Reuse::ExceptHead => {
                let is_trusted = !pg.has_scrub_errors() && self.given_up.trusts_overlaps(soid);
                let may_use = |member: &HObject| is_trusted && (member.is_snap() || reuse == Reuse::Anything);
                let mut info = pg.with_local_clones(env, whole, may_use);
                let source = if pg.is_acting(from) { Some(&pg.info) } else { self.peers.info.get(&from) };
                pg.offer_relatives(env, &mut info, source.map_or(EVersion::ZERO, |info| info.last_update), may_use);
                // Older versions would send each range in a piece of its own.
                if self.peers.keep_old_data.contains(&from) {
                    pg.leave_out_unchanged(env, &mut info);
                }
                info
            }
            Reuse::Repaired if soid.is_snap() && self.scrub.repairs.has_replaced_clones() => {
                pg.with_local_clones(env, whole, |clone| self.scrub.may_repair_from(soid, clone, pg.whoami))
            }
            Reuse::Repaired | Reuse::Nothing => whole,
        };
        let progress = ObjectRecoveryProgress { first: true, ..ObjectRecoveryProgress::default() };
        let transfer = Transfer { info, progress, awaited: 0, digests: Some(Digests::default()) };
        self.recovery.pull(soid, from, transfer.clone());
        env.send_osd(from, self.next_pull(pg, env, soid, &transfer));
        pg.stat_changed(env);
        true
    }

    fn version_to_pull(&self, pg: &PgCopy, env: &Env, from: OsdId, soid: &HObject, need: EVersion) -> EVersion {
        let looks_for_any = self.missing_loc.awaits_revert(soid) && self.exists_in_unknown_version(pg, env, soid);
        if looks_for_any && !self.is_up_to_date(pg, from, soid) {
            return UNKNOWN_VERSION;
        }
        // A source that lacks the object itself holds the version that it was reverted to.
        let lacks_it = self.peers.missing.get(&from).is_some_and(|m| m.contains(soid));
        let awaits_backfill = self.backfill_targets.contains(&from) && !self.is_backfilled_at(from, soid);
        if lacks_it || awaits_backfill { pg.version_to_fetch(need) } else { need }
    }

    /// Pieces of objects that we pull arrive.
    pub(crate) fn on_push(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGPush) {
        if !pg.is_stale(from, m.map_epoch) && self.is_active() {
            self.recovery.awaited.note_progress(Direction::Pull, env.now.mono);
            for push in m.pushes {
                match self.recovery.is_salvaging(&push.soid) || self.salvage_expects(from, &push) {
                    true => self.salvage_answered(env, from, push),
                    false => self.pull_answered(pg, env, from, push),
                }
            }
        }
    }

    /// Whether the snapset that an OSD sends with a clone may be older than ours, and not know that clone's snapshots.
    fn may_have_old_head(&self, pg: &PgCopy, osd: OsdId, clone: &HObject) -> bool {
        let head = clone.head();
        let lacks_it = self.peers.missing.get(&osd).is_some_and(|missing| missing.contains(&head));
        lacks_it && !pg.missing.contains(&head) || self.peers.info.get(&osd).is_some_and(PgInfo::is_incomplete)
    }

    /// Whether the version that an OSD sends may have been replaced, deleted or rolled back. A former member may not know that, and
    /// the answer may be one to an earlier pull.
    fn may_be_outdated(&self, pg: &PgCopy, from: OsdId, soid: &HObject, version: EVersion) -> bool {
        match pg.log.newest(soid) {
            Some(entry) => entry.is_delete() || entry.version != version,
            None if pg.is_acting(from) => false,
            None => version > pg.log.tail || self.has_diverged(from),
        }
    }

    fn pull_answered(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, mut push: PushOp) {
        let soid = push.soid.clone();
        let need = pg.missing.get(&soid).map(|item| item.need).unwrap_or_default();
        if push.version.is_zero() && self.push_refused(pg, env, from, &soid) {
            return;
        }
        let wanted = self.recovery.pulled_from(&soid, from).map(|transfer| transfer.info.version);
        if wanted == Some(UNKNOWN_VERSION) && push.before_progress.first && !push.version.is_zero() {
            // Only a revert may use it.
            self.missing_loc.note_shown(&soid, from, push.version);
            return self.pull_failed(pg, env, &soid, from);
        }
        let is_stale = wanted == Some(EVersion::ZERO) && self.may_be_outdated(pg, from, &soid, push.version);
        let is_bad = push.before_progress.first && (is_stale || self.is_bad_copy(&push));
        if soid.is_snap() && self.may_have_old_head(pg, from, &soid) {
            let ours = pg.family(env, &soid);
            // Our head may have been reverted to a time before the clone.
            if ours.clone_snaps.contains_key(&soid.snap) {
                push.recovery_info.ss = ours;
            }
        }
        let Some(transfer) = self.recovery.pulled_from(&soid, from) else { return };
        // A repeated pull has two answers, and the second one may come during a later pull.
        let is_other_version = !transfer.info.version.is_zero() && push.version != transfer.info.version;
        if (push.before_progress != transfer.progress || is_other_version) && !push.version.is_zero() {
            return;
        }
        if push.version.is_zero() || !is_sane(&push) || is_bad {
            return self.pull_failed(pg, env, &soid, from);
        }
        if !provides_all(&push.recovery_info, &transfer.info) {
            return;
        }
        let wrong_digest = transfer.digests.as_mut().and_then(|digests| digests.add(&push).err());
        if self.tries_other_source(pg, env, from, &push, wrong_digest) {
            return;
        }
        let Some(transfer) = self.recovery.pulled_from(&soid, from) else { return };
        transfer.progress = push.after_progress.clone();
        if push.before_progress.first {
            // If we know the family, we decided ourselves what to take from it. The source may add to that.
            let ours = &transfer.info;
            let known = ours.size != u64::MAX;
            let theirs = push.recovery_info.clone();
            transfer.info = ObjectRecoveryInfo {
                version: if ours.version.is_zero() { theirs.version } else { ours.version },
                ss: if known { ours.ss.clone() } else { theirs.ss },
                clone_subset: if soid.is_snap() { ours.clone_subset.clone() } else { BTreeMap::new() },
                ..theirs
            };
            take_from(&mut transfer.info, theirs.clone_subset);
        }
        let reverted = pg.log.find(need).is_some_and(LogEntry::is_lost_revert);
        if reverted {
            revert_attrs(&mut push.attrset, need);
        }
        let version = if reverted { need } else { transfer.info.version };
        let bytes = transfer.info.copy_subset.size();
        let mut next = transfer.clone();
        let is_last = push.after_progress.is_complete();
        if is_last && !(pg.still_shared(env, &next.info) && pg.take_rest_from_old_copy(env, &mut next.info)) {
            self.stop_transfer(pg, &soid);
            let used_head = soid.is_snap() && next.info.clone_subset.contains_key(&soid.head());
            let reuse = if used_head && next.info.head_version.is_some() { Reuse::ExceptHead } else { Reuse::Nothing };
            if !self.start_pull(pg, env, &soid, version, reuse) {
                self.give_up(pg, env, &soid);
            }
            return;
        }
        if pg.write_piece(env, push, &next.info) {
            if let Some(repair) = self.scrub.repairs.in_progress(&soid).filter(|r| !r.copies.good.contains(&from)) {
                repair.copies.good.push(from);
            }
            self.pulled(pg, &soid, version, bytes);
            env.tracker.count_recovered(bytes);
        } else {
            // Only after the commit, or the pieces from a faster disk would pile up in memory.
            let msg = self.next_pull(pg, env, &soid, &next).into();
            let after = Some(pg.submit(env));
            env.out.push(PgOutput::ToOsd { osd: from, msg, after });
        }
    }

    /// Whether the first piece of an object shows a copy that is of no use for a repair. One that is as bad as ours would be
    /// fetched again and again.
    fn is_bad_copy(&mut self, push: &PushOp) -> bool {
        let repair = self.scrub.repairs.in_progress(&push.soid);
        repair.is_some_and(|repair| if repair.chosen.is_some() { !has_sound_attrs(push) } else { has_flaw(push) })
    }

    /// Starts again with another source, if this piece shows a flaw and another OSD may have a better copy. This one stays as
    /// the last resort, unless ours is no worse.
    fn tries_other_source(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        from: OsdId,
        push: &PushOp,
        wrong_digest: Option<WrongDigest>,
    ) -> bool {
        let (soid, repair) = (&push.soid, self.scrub.repairs.in_progress(&push.soid));
        let is_usable = !(push.before_progress.first && has_flaw(push));
        if is_usable && wrong_digest.is_none() || repair.as_ref().is_some_and(|repair| repair.chosen.is_some()) {
            return false;
        }
        let keeps_ours = repair.is_some_and(|repair| repair.is_readable);
        let need = pg.missing.get(soid).map(|item| item.need).unwrap_or_default();
        for osd in self.outsiders_with(pg, soid, need) {
            self.missing_loc.add_location(soid, osd);
        }
        let is_only_one = self.missing_loc.locations(soid).all(|o| o == from || o == pg.whoami);
        if !keeps_ours && (is_only_one || self.missing_loc.is_doubtful(soid, from)) {
            return false;
        }
        let why = wrong_digest.map_or_else(|| "its size or its attributes are wrong".to_owned(), |e| e.to_string());
        env.cluster_log(Level::Error, format!("{} cannot recover {soid} from osd.{from}: {why}", pg.id.pgid));
        if let Some(repair) = self.scrub.repairs.in_progress(soid) {
            repair.copies.good.retain(|osd| *osd != from);
        }
        if keeps_ours {
            self.pull_failed(pg, env, soid, from);
        } else {
            self.stop_transfer(pg, soid);
            self.missing_loc.doubt_location(soid, from, is_usable);
            self.start_pull(pg, env, soid, need, Reuse::Nothing);
        }
        true
    }

    /// The last piece of a pulled object is in the transaction under way.
    pub(crate) fn pulled(&mut self, pg: &mut PgCopy, soid: &HObject, version: EVersion, bytes: u64) {
        self.recovery.land(soid);
        pg.contexts.forget(soid);
        pg.got(soid, version);
        self.missing_loc.add_location(soid, pg.whoami);
        let sum = &mut pg.info.stats.stats.sum;
        sum.num_objects_recovered += 1;
        sum.num_bytes_recovered += bytes as i64;
        let reset = pg.last_peering_reset;
        pg.then.push(OnCommit::Recovered { reset, soid: soid.clone() });
    }

    /// The source does not have the object.
    pub(crate) fn pull_failed(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, from: OsdId) {
        self.stop_transfer(pg, soid);
        self.missing_loc.remove_location(soid, from);
        self.give_up(pg, env, soid);
        self.revert_after_retry(pg, env, soid);
        self.recover_awaited(pg, env);
    }

    pub(super) fn next_pull(&self, pg: &PgCopy, env: &Env, soid: &HObject, t: &Transfer) -> MOSDPGPull {
        let pull = PullOp {
            soid: soid.clone(),
            recovery_info: for_receiver(env.cfg, &t.info),
            recovery_progress: t.progress.clone(),
        };
        pg.pull_message(pull, self.piece_max_bytes(pg, env, soid))
    }
}

impl PgCopy {
    pub(crate) fn pull_message(&self, pull: PullOp, max_bytes: u64) -> MOSDPGPull {
        MOSDPGPull {
            from: PgShard::from(self.whoami),
            pgid: self.id,
            map_epoch: self.map.epoch,
            min_epoch: self.last_peering_reset,
            pulls: vec![pull],
            cost: max_bytes,
        }
    }

    /// Begins to read the piece that a pull asks for.
    pub(crate) fn answer_pull(&mut self, env: &mut Env, to: OsdId, pull: PullOp, max_bytes: u64) -> PieceState {
        let (soid, wanted) = (&pull.soid, pull.recovery_info.version);
        // The primary does not know the version any more: it wants that of the last write.
        let is_newest = wanted.is_zero() && !self.missing.contains(soid) && *soid <= self.info.last_backfill;
        let takes_any = is_newest || wanted == UNKNOWN_VERSION;
        let Some(info) = self.push_info(env, soid).filter(|i| i.version == wanted || takes_any) else {
            return PieceState::failed(&pull.recovery_info, &pull.recovery_progress);
        };
        let mut info = to_send(env, info, &pull);
        if pull.recovery_progress.first {
            self.use_offered(env, &mut info, &pull.recovery_info);
        }
        let transfer = Transfer { info, progress: pull.recovery_progress, awaited: 0, digests: None };
        let max_bytes = max_bytes.min(env.cfg.recovery_max_chunk);
        // Only a salvage sets this flag.
        let is_salvage = pull.recovery_info.object_exist;
        self.start_piece(env, Piece { to, transfer, is_repair: false, is_salvage, max_bytes })
    }
}

impl Replica {
    /// The primary asks for pieces.
    pub(crate) fn on_pull(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGPull) {
        if pg.is_stale(from, m.map_epoch) || self.phase == Phase::Reset || from != pg.ua.acting_primary {
            return;
        }
        for pull in m.pulls {
            // The cost of a pull is how much the primary wants at most.
            let state = pg.answer_pull(env, from, pull, m.cost);
            self.piece_pulled(pg, env, from, state);
        }
    }

    /// Tells the primary if a piece that it asked for cannot be read.
    pub(crate) fn piece_pulled(&self, pg: &PgCopy, env: &mut Env, to: OsdId, state: PieceState) {
        if let Some(refusal) = state.into_unsent() {
            pg.send_push(env, to, refusal, false);
        }
    }
}

/// Whether the first piece of an object shows a wrong size, or attributes that cannot be decoded.
fn has_flaw(push: &PushOp) -> bool {
    push.recovery_info.size != push.recovery_info.oi.size || !has_sound_attrs(push)
}
