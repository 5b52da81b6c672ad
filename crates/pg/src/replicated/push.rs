//! Sending objects: the primary pushes to replicas what they lack, in pieces
//! (Ceph: `ReplicatedBackend::start_pushes`, `handle_push`, `handle_push_reply`).

use messages::{MOSDPGPush, MOSDPGPushReply, Message, ObjectRecoveryProgress, PushReplyOp};
use node::{Level, Token};
use sorted::SortedMap;
use types::{EVersion, HObject, IntervalSet, OsdId, PgShard};

use super::digests::Digests;
use super::piece::{COUNTER_BITS, Piece, PieceState, Transfer, is_sane};
use crate::awaited::Direction;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::old_copy::send_unchanged_too;
use crate::primary::Primary;
use crate::replica::Replica;

/// The outcome of [`Primary::start_pushes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pushes {
    Started,
    /// No member lacks the object.
    NotNeeded,
    /// Our copy cannot be read.
    Unreadable,
}

impl Primary {
    /// Sends a replica the next piece of an object.
    pub(crate) fn push_piece(&mut self, pg: &mut PgCopy, env: &mut Env, to: OsdId, transfer: Transfer) {
        let soid = transfer.info.soid.clone();
        let is_repair = self.scrub.repairs.replaces_copy_of(&soid, to);
        let max_bytes = self.piece_max_bytes(pg, env, &soid);
        let state = pg.start_piece(env, Piece { to, transfer, is_repair, is_salvage: false, max_bytes });
        self.piece_pushed(pg, env, &soid, to, state);
    }

    pub(crate) fn piece_pushed(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        soid: &HObject,
        to: OsdId,
        state: PieceState,
    ) {
        match state {
            PieceState::Reading => (),
            PieceState::Sent(number, progress, digests) => {
                if let Some(t) = self.recovery.pushed_to(soid, to) {
                    (t.awaited, t.progress, t.digests) = (number, progress, digests);
                }
            }
            PieceState::WrongDigest(version) => self.source_is_wrong(pg, env, soid, version),
            PieceState::Own(answer) => self.salvage_answered(env, to, *answer),
            PieceState::Failed(answer) if to == pg.whoami => self.salvage_answered(env, to, *answer),
            PieceState::Failed(_) => self.source_failed(pg, env, soid),
        }
    }

    /// Stops the transfer of an object. Pieces that are still being read must not get into the next one.
    pub(crate) fn stop_transfer(&mut self, pg: &mut PgCopy, soid: &HObject) {
        // The version of a copy that is being repaired says nothing.
        self.recovery.stop(soid, |osd| !self.scrub.repairs.replaces_copy_of(soid, osd));
        pg.pieces.forget(|p| p.transfer.info.soid == *soid);
        pg.drop_temp_object(soid);
    }

    /// We cannot read what a replica lacks: perhaps another copy can be read.
    pub(crate) fn source_failed(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        self.stop_transfer(pg, soid);
        if !self.repair_own_copy(pg, env, soid) {
            match self.scrub.repairs.is_repairing(soid) {
                true => self.cancel_repair(pg, env, soid, "the good copy could not be read"),
                false => self.lose_own_copy(pg, env, soid),
            }
        }
        self.give_up(pg, env, soid);
    }

    /// Our copy contradicts its digests. It is sent after all if the other copies have gone meanwhile.
    fn source_is_wrong(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, version: EVersion) {
        self.stop_transfer(pg, soid);
        self.replace_wrong_copy(pg, env, soid, version);
        if self.scrub.repairs.is_repairing(soid) {
            self.give_up(pg, env, soid);
        } else if self.start_pushes(pg, env, soid) != Pushes::Started {
            self.source_failed(pg, env, soid);
        }
    }

    /// A replica lacks an old copy or a clone whose data we left out of a push: it gets that data, too.
    pub(crate) fn push_refused(&mut self, pg: &mut PgCopy, env: &mut Env, by: OsdId, soid: &HObject) -> bool {
        let Some(transfer) = self.recovery.pushed_to(soid, by) else { return false };
        if transfer.info.clone_subset.is_empty() {
            return true;
        }
        if !send_unchanged_too(&mut transfer.info) {
            transfer.info.clone_subset.clear();
            transfer.info.copy_subset = IntervalSet::from_iter([(0, transfer.info.size)]);
        }
        transfer.restart();
        let transfer = transfer.clone();
        pg.pieces.forget(|p| p.to == by && p.transfer.info.soid == *soid);
        self.push_piece(pg, env, by, transfer);
        true
    }

    /// Replicas have stored pieces: sends the next ones.
    pub(crate) fn on_push_reply(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: MOSDPGPushReply) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() {
            return;
        }
        self.recovery.awaited.note_progress(Direction::Push, env.now.mono);
        for PushReplyOp { soid } in m.replies {
            if let Some(version) = self.recovery.arrived_late(&soid, from, tid) {
                self.pushed_late(pg, env, &soid, from, version);
            }
            // Otherwise it answers a push from before the transfer was restarted.
            let Some(transfer) = self.recovery.pushed_to(&soid, from).filter(|t| t.awaits(tid)) else { continue };
            transfer.awaited = 0;
            if transfer.progress.data_complete && transfer.progress.omap_complete {
                self.pushed(pg, env, &soid, from);
            } else {
                let transfer = transfer.clone();
                self.push_piece(pg, env, from, transfer);
            }
        }
    }

    pub(crate) fn start_pushes(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> Pushes {
        let replicas = self.replicas_lacking(pg, soid);
        if replicas.is_empty() {
            return Pushes::NotNeeded;
        }
        if self.has_replaceable_flaw(pg, env, soid) {
            return Pushes::Unreadable;
        }
        let Some(info) = pg.push_info(env, soid) else { return Pushes::Unreadable };
        // A copy that has missed a write would be pushed again and again.
        let needs = |osd: &OsdId| self.peers.missing.get(osd).and_then(|m| m.get(soid)).map(|item| item.need);
        if replicas.iter().filter_map(needs).any(|need| need > info.version) && !self.scrub.repairs.is_repairing(soid) {
            return Pushes::Unreadable;
        }
        let progress = ObjectRecoveryProgress { first: true, ..ObjectRecoveryProgress::default() };
        let family = pg.family(env, soid);
        let is_checked = self.may_replace_own_copy(pg, soid, info.version)
            && !self.scrub.repairs.had_wrong_digest(soid, info.version);
        let digests = is_checked.then(Digests::default);
        let all: SortedMap<OsdId, Transfer> = replicas
            .into_iter()
            .map(|osd| {
                let mut info = self.with_clones_of(pg, env, osd, &family, info.clone());
                self.leave_out_unchanged(pg, env, osd, &mut info);
                self.leave_out_shared(pg, env, osd, &family, &mut info);
                (osd, Transfer { info, progress: progress.clone(), awaited: 0, digests })
            })
            .collect();
        self.recovery.push(soid, all.clone());
        for (to, transfer) in all {
            // Our copy may have failed for the one before.
            if self.recovery.pushed_to(soid, to).is_some() {
                self.push_piece(pg, env, to, transfer);
            }
        }
        pg.stat_changed(env);
        Pushes::Started
    }

    /// A replica has the whole object.
    pub(crate) fn pushed(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, to: OsdId) {
        let Some((done, last)) = self.recovery.arrived(soid, to) else { return };
        if let Some(missing) = self.peers.missing.get_mut(&to) {
            missing.got(soid, done.info.version);
        }
        self.missing_loc.add_location(soid, to);
        let sum = &mut pg.info.stats.stats.sum;
        sum.num_objects_recovered += 1;
        let bytes = done.info.copy_subset.size();
        sum.num_bytes_recovered += bytes as i64;
        env.tracker.count_recovered(bytes);
        if last {
            self.object_recovered(pg, env, soid);
        }
    }

    /// The same after we have stopped the push. That matters only if we now lack the object ourselves.
    fn pushed_late(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, to: OsdId, version: EVersion) {
        if pg.missing.get(soid).is_some_and(|item| item.need == version) {
            if let Some(missing) = self.peers.missing.get_mut(&to) {
                missing.got(soid, version);
            }
            self.missing_loc.add_location(soid, to);
            self.resume(pg, env);
        }
    }

    /// The session with an OSD was lost: requests again what it was to send, and sends again from the beginning what it
    /// was to get.
    pub(crate) fn transfer_again(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        for (soid, _, transfer) in self.recovery.pulls().filter(|(_, from, _)| *from == osd) {
            env.send_osd(osd, self.next_pull(pg, env, soid, transfer));
        }
        for soid in self.recovery.undeleted_at(osd) {
            if let Some(item) = self.missing_loc.needs(soid) {
                pg.send_deletes(env, osd, vec![(soid.clone(), item.need)]);
            }
        }
        // No confirmation will come for these, but a pull shows whether they have arrived.
        for soid in self.recovery.unconfirmed_by(osd) {
            if pg.missing.contains(&soid) {
                self.missing_loc.add_location(&soid, osd);
                self.resume(pg, env);
            }
        }
        // Pieces that are being read belong to the old transfer.
        let again = self.recovery.restart_pushes(osd);
        pg.pieces.forget(|p| p.to == osd && again.iter().any(|t| t.info.soid == p.transfer.info.soid));
        for transfer in again {
            self.push_piece(pg, env, osd, transfer);
        }
    }
}

impl Replica {
    /// The primary pushes objects to us.
    pub(crate) fn on_push(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: MOSDPGPush) {
        if !pg.is_stale(from, m.map_epoch) && self.is_active() && from == pg.ua.acting_primary {
            self.pushed_to_us(pg, env, from, tid, m);
        }
    }

    fn pushed_to_us(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: MOSDPGPush) {
        // The primary's when it sent this; older versions do not say so.
        let last_write = tid >> COUNTER_BITS;
        let mut replies = Vec::new();
        for push in m.pushes {
            if !is_sane(&push) || !pg.has_clones(env, &push.recovery_info) {
                let text = format!("{} push of {} from osd.{from} is invalid", pg.id.pgid, push.soid);
                env.cluster_log(Level::Error, text);
                // The fault may be ours: we may have lost a clone that the primary relies on.
                pg.refuse_object(env, from, push.soid);
                continue;
            }
            let is_first_or_last = push.before_progress.first || push.after_progress.is_complete();
            let has_the_rest = |info| pg.has_old_copies(env, info) && pg.has_shared_blocks(env, info);
            let (soid, version) = (push.soid.clone(), push.recovery_info.version);
            // Our confirmation was lost. The primary may be unable to read what it has left out.
            let is_repeated = !m.is_repair
                && !push.recovery_info.clone_subset.is_empty()
                && !pg.missing.contains(&soid)
                && pg.stored_version(env.store, &soid).is_ok_and(|stored| stored == Some(version));
            if is_repeated {
                replies.push(PushReplyOp { soid });
                continue;
            }
            if is_first_or_last && !has_the_rest(&push.recovery_info) {
                // Our log may be shorter than the primary's, or a clone may have been salvaged.
                pg.refuse_object(env, from, soid);
                continue;
            }
            let is_later = |write: EVersion| match m.is_repair {
                false => write > version,
                // An operator may have chosen a copy that is older than ours.
                true => last_write > 0 && write.version > last_write,
            };
            let Ok(is_outdated) = pg.has_later_write(env, &soid, is_later) else {
                let text = format!("{} cannot read which version of {soid} it has, and refuses a copy", pg.id.pgid);
                env.cluster_log(Level::Error, text);
                // Taking it might undo a write, and confirming it might leave us without the object.
                pg.refuse_object(env, from, soid);
                continue;
            };
            if is_outdated {
                // It was delayed, and the object was pushed again and written meanwhile.
                replies.push(PushReplyOp { soid });
                continue;
            }
            let is_next = pg.temp_objects.get(&soid).is_some_and(|temp| {
                temp.progress == push.before_progress && temp.copy_subset == push.recovery_info.copy_subset
            });
            if !push.before_progress.first && !is_next {
                // It belongs to an earlier transfer, and would leave a hole.
                continue;
            }
            let info = push.recovery_info.clone();
            if pg.write_piece(env, push, &info) {
                pg.got(&soid, version);
                if m.is_repair {
                    env.scrubs.count_repair();
                }
            }
            replies.push(PushReplyOp { soid });
        }
        let after = Some(self.submit_recovered(pg, env, replies.iter().map(|r| &r.soid)));
        let reply = MOSDPGPushReply {
            from: PgShard::from(pg.whoami),
            pgid: pg.id,
            map_epoch: m.map_epoch,
            min_epoch: m.min_epoch,
            replies,
            cost: 0,
        };
        env.out.push(PgOutput::ToOsd { osd: from, msg: Message::new(reply).with_tid(tid), after });
    }

    /// Submits what was recovered of these objects.
    pub(crate) fn submit_recovered<'a>(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        objects: impl Iterator<Item = &'a HObject>,
    ) -> Token {
        pg.write_metadata();
        let token = pg.submit(env);
        self.recovered.extend(objects.map(|soid| (soid.head(), token)));
        token
    }
}
