//! `Started/Primary/Active`: from activation to clean. What lies between, recovery and backfill with their
//! reservations, is in `reserve`.

use messages::{MOSDPGInfo2, MOSDPGLog, MOSDPGRemove, Message};
use node::Level;
use osdmap::OsdMap;
use types::pool::flag;
use types::{EVersion, Epoch, HObject, OsdId, PastIntervals, PgInfo, PgPool, PgQueryKind, osdmap_flag};

use crate::copy::{OnCommit, PgCopy};
use crate::env::{Env, PgOutput};
use crate::given_up::GivenUp;
use crate::interval::{is_given_up, members};
use crate::lease::Readable;
use crate::log_admission::TAKES_REFUSAL;
use crate::missing::Missing;
use crate::peering::Chosen;
use crate::pg::Pg;
use crate::primary::{Activation, Active, Catchup, Phase, Primary};
use crate::reserve::{Forced, Stage};

/// Whether the monitors have confirmed that an OSD that is down no longer serves anyone.
pub(crate) fn is_dead(map: &OsdMap, osd: OsdId) -> bool {
    // An OSD that was removed may still be running.
    map.exists(osd) && map.xinfo(osd).dead_epoch > map.info(osd).up_from
}

/// The info of a member that is backfilled from the start (Ceph: the backfill part of `activate`).
fn restart_backfill(info: &mut PgInfo, ours: &PgInfo) {
    info.last_update = ours.last_update;
    info.last_complete = ours.last_update;
    info.last_backfill = HObject::min();
    info.last_epoch_started = ours.last_epoch_started;
    info.last_interval_started = ours.last_interval_started;
    info.history = ours.history.clone();
    // It may become primary one day, and its versions must not go backwards then.
    info.last_user_version = ours.last_user_version;
    info.hit_set = ours.hit_set.clone();
    info.purged_snaps = ours.purged_snaps.clone();
    // Reservations count the space that it uses already.
    let held = info.stats.stats.sum.num_bytes.max(0);
    info.stats.stats = Default::default();
    info.stats.stats.sum.num_bytes = held;
}

impl Pg {
    /// It is the turn of the log that [`PgOutput::QueueLog`] announced. Returns whether the member still needed it.
    pub fn send_log(&mut self, env: &mut Env, osd: OsdId) -> bool {
        self.as_primary(env, |primary, pg, env| primary.send_activation(pg, env, osd)).unwrap_or(false)
    }
}

impl PgCopy {
    /// Whether there are enough members to take writes.
    pub(crate) fn enough_members(&self) -> bool {
        members(&self.ua.acting).count() >= usize::from(self.pool.min_size)
    }

    /// The part of activation that primary and replicas share.
    pub(crate) fn activate_self(&mut self, env: &Env) {
        self.await_resends(env.now.mono);
        self.dirty.info = true;
        self.dirty.big = true;
        self.info.last_complete = self.complete_to();
        self.info.stats.stats.sum.num_objects_missing = self.missing.len() as i64;
    }

    /// The newest write up to which this copy lacks nothing.
    pub(crate) fn complete_to(&self) -> EVersion {
        let Some(first) = self.missing.oldest_need() else { return self.info.last_update };
        let before = self.log.last_before(first).map_or(self.log.tail.min(first), |e| e.version);
        // Without a log, as after a merge, the last write is also its tail.
        if before < self.info.last_update { before } else { EVersion::ZERO }
    }

    /// Makes the info show that objects are missing. A primary asks only such copies which these are.
    pub(crate) fn show_missing(&mut self) {
        self.info.last_complete = self.info.last_complete.min(self.complete_to());
    }
}

impl Primary {
    /// Our own activation is on disk.
    pub(crate) fn activation_committed(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if let Phase::Active(a) = &mut self.phase {
            a.activated.insert(pg.whoami);
            self.check_all_activated(pg, env);
        }
    }

    /// Whether clients' ops, and those of our own, may be carried out.
    pub(crate) fn serves(&self, pg: &PgCopy) -> bool {
        let active = matches!(&self.phase, Phase::Active(Active { all_activated: true, .. }));
        active && pg.enough_members() && !pg.is_premerge()
    }

    pub(crate) fn active(&mut self) -> Option<&mut Active> {
        match &mut self.phase {
            Phase::Active(a) => Some(a),
            _ => None,
        }
    }

    /// Peering is complete: brings the members up to date and starts serving (Ceph: `activate` on the primary).
    pub(crate) fn activate(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let activation = pg.map.epoch;
        if pg.enough_members() {
            pg.report_lost_intervals(env);
            // Only if writes can follow: a later peering must then find a member of this interval.
            pg.info.last_epoch_started = activation;
            pg.info.last_interval_started = pg.info.history.same_interval_since;
        }
        self.blocked_by = self.replicas().collect();
        let active = Active {
            activated: Default::default(),
            all_activated: false,
            activating: Default::default(),
            stage: Stage::Activating,
            backfill_toofull: false,
        };
        self.enter(pg, env, Phase::Active(active));
        self.queue_removed_snaps(pg);
        self.given_up = GivenUp::of_log(&pg.log);
        pg.contexts.set_limit(env.cfg.contexts_of_pg());
        self.need_up_thru = false;
        pg.expect_resends(env.now.mono);
        pg.activate_self(env);
        pg.last_update_ondisk = pg.info.last_update;
        pg.then.push(OnCommit::Activated { reset: pg.last_peering_reset, activation });

        pg.set_lease_interval(env);
        pg.leases.renew(pg.whoami, env.now.mono);
        pg.leases.refresh_history(env.now.mono, &mut pg.info.history);
        for osd in self.actingbackfill.clone() {
            if osd != pg.whoami {
                self.activate_replica(pg, env, osd);
            }
        }
        self.locate_missing(pg, env);
        pg.stat_changed(env);
    }

    /// Activates a member: sends it the info and what it lacks of the log.
    fn activate_replica(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        let Some(info) = self.peers.info.get_mut(&osd) else { return };
        let missing = self.peers.missing.entry(osd).or_default();
        missing.set_remote();
        let is_target = self.backfill_targets.contains(&osd);
        let with_past = info.dne();
        // It may be a backfill target because the authoritative log does not reach it, even if ours does, or because it
        // lacks many objects.
        let restarts = is_target && !info.is_incomplete();
        // A merge with a part missing leaves the right version, but not the requests of that part.
        let is_half_merged = info.last_backfill.is_min() && info.log_tail == info.last_update;
        let how = if info.last_update == pg.info.last_update && !info.is_empty() && !restarts && !is_half_merged {
            Catchup::UpToDate
        } else if pg.log.tail > info.last_update || info.last_backfill == HObject::min() || restarts {
            restart_backfill(info, &pg.info);
            missing.clear();
            // Include recent writes, so that it recognises resent requests.
            info.log_tail = pg.log.copy_up_to(env.cfg.max_pg_log_entries).tail;
            Catchup::Backfill
        } else {
            for e in pg.log.after(info.last_update).filter(|e| !e.is_error() && e.soid <= info.last_backfill) {
                missing.add_next_event(e);
            }
            missing.shrink_to_fit();
            Catchup::LogSince(info.last_update)
        };
        info.last_update = pg.info.last_update;
        if missing.is_empty() {
            info.last_complete = info.last_update;
        }
        if let Some(active) = self.active() {
            active.activating.insert(osd, Activation { how, with_past });
        }
        self.send_or_queue_activation(pg, env, osd);
    }

    /// What a member is told that has not confirmed its activation yet.
    fn activation_of(&self, osd: OsdId) -> Option<&Activation> {
        match &self.phase {
            Phase::Active(a) => a.activating.get(&osd),
            _ => None,
        }
    }

    /// Sends, or resends, what activates a member, unless that has a large log, which waits for its turn.
    pub(crate) fn send_or_queue_activation(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        let bytes = match self.activation_of(osd).map(|told| &told.how) {
            None | Some(Catchup::UpToDate) => 0,
            Some(Catchup::Backfill) => pg.log.message_bytes(pg.log.size()),
            Some(Catchup::LogSince(version)) => pg.log.message_bytes(pg.log.after(*version).len()),
        };
        match bytes >= env.cfg.large_log_bytes {
            true => env.out.push(PgOutput::QueueLog { osd, bytes }),
            false => _ = self.send_activation(pg, env, osd),
        }
    }

    /// Whether the member still needed it. Nothing is written until all members are active, so a late or resent message is the
    /// same as an early one.
    fn send_activation(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) -> bool {
        let Some((told, theirs)) = self.activation_of(osd).zip(self.peers.info.get(&osd)) else { return false };
        let (epoch, query_epoch) = (pg.map.epoch, pg.last_peering_reset);
        let lease = Some(pg.leases.lease());
        let (info, log) = match told.how {
            Catchup::UpToDate => {
                let (spgid, info) = (pg.id, pg.info.clone());
                let m = MOSDPGInfo2 { spgid, epoch_sent: epoch, min_epoch: epoch, info, lease, ..Default::default() };
                env.send_osd(osd, m);
                return true;
            }
            Catchup::Backfill => (theirs.clone(), pg.log.copy_up_to(env.cfg.max_pg_log_entries)),
            Catchup::LogSince(v) => (pg.info.clone(), pg.log.copy_after(v)),
        };
        let past_intervals = if told.with_past { pg.past.clone() } else { PastIntervals::default() };
        let m = MOSDPGLog { epoch, query_epoch, info, log, past_intervals, lease, ..MOSDPGLog::default() };
        env.send_osd(osd, Message::new(m).with_tid(TAKES_REFUSAL));
        true
    }

    /// Finds out which copies have the objects that a member lacks (Ceph: the `missing_loc` part of `activate`).
    fn locate_missing(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.missing_loc.clear();
        self.missing_loc.add_active_missing(&pg.missing);
        for osd in &self.actingbackfill {
            if let Some(m) = self.peers.missing.get(osd) {
                self.missing_loc.add_active_missing(m);
            }
        }
        self.missing_loc.shrink_to_fit();
        // An object can also become unfound later, when a copy turns out to be unreadable.
        let participants = pg.past.all_participants().iter().map(|s| s.osd);
        self.peers.might_have_unfound = participants.chain(self.peers.info.keys().copied()).collect();
        self.peers.might_have_unfound.remove(&pg.whoami);
        if !self.needs_recovery(pg) {
            return;
        }
        self.missing_loc.add_source(pg.whoami, &pg.info, &pg.missing, &pg.log);
        for (osd, missing) in &self.peers.missing {
            if let Some(info) = self.peers.info.get(osd) {
                self.missing_loc.add_source(*osd, info, missing, &pg.log);
            }
        }
        self.locate_reverted(pg);
        self.discover_missing(pg, env);
    }

    /// Asks other OSDs for their logs while some objects are unfound.
    pub(crate) fn discover_missing(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.missing_loc.unfound().next().is_none() {
            return;
        }
        for osd in self.peers.might_have_unfound.clone() {
            let known = self.peers.missing.contains_key(&osd) || self.peers.missing_requested.contains(&osd);
            let empty = self.peers.info.get(&osd).is_some_and(|i| i.is_empty() || i.dne());
            if pg.map.is_down(osd) || self.peers.purged.contains(&osd) || known || empty {
                continue;
            }
            self.peers.missing_requested.insert(osd);
            pg.ask(env, osd, PgQueryKind::FullLog, EVersion::ZERO);
        }
    }

    /// Whether a member lacks an object that the log says it should have, or we have not committed one that we recovered:
    /// a stray copy may be the only other one until then. Objects that are being backfilled do not count.
    pub(crate) fn needs_recovery(&self, pg: &PgCopy) -> bool {
        let lacks = |m: &Missing| m.iter().any(|(soid, _)| !self.backfill.is_in_flight(soid));
        !pg.missing.is_empty()
            || self.recovery.is_landing()
            || self.actingbackfill.iter().any(|o| self.peers.missing.get(o).is_some_and(lacks))
    }

    /// Whether a backfill target does not have all objects yet.
    pub(crate) fn needs_backfill(&self) -> bool {
        self.backfill_targets.iter().any(|o| self.peers.info.get(o).is_some_and(PgInfo::is_incomplete))
    }

    /// A member has committed its activation.
    pub(crate) fn replica_activated(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDPGInfo2) {
        if let Some(ack) = &m.lease_ack {
            env.space.reported_with_lease(env.now.mono, from, m.free_space);
            self.take_lease_ack(pg, env, from, ack);
        }
        if !self.actingbackfill.contains(&from) {
            return;
        }
        let Some(active) = self.active() else { return };
        if active.activated.insert(from) {
            active.activating.remove(&from);
            self.blocked_by.remove(&from);
            env.out.push(PgOutput::LogStored { osd: from });
            self.check_all_activated(pg, env);
        }
    }

    fn check_all_activated(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let members = self.actingbackfill.len();
        let Some(active) = self.active() else { return };
        if active.all_activated || active.activated.len() < members {
            return;
        }
        active.all_activated = true;
        pg.watches.serve(env.now);
        self.renew_leases(pg, env);
        pg.waiting.wait = pg.readable(env.now.mono) == Readable::Wait;
        pg.plan_readable_check(env);
        if pg.pool.has_flag(flag::CREATING) {
            env.out.push(PgOutput::Created);
        }
        // Only now is it true for all members: a later peering must know of this interval. With too few members, our info names
        // an earlier activation, which may not have reached the others.
        if pg.enough_members() {
            pg.info.history.last_epoch_started = pg.info.last_epoch_started;
            pg.info.history.last_interval_started = pg.info.last_interval_started;
        }
        pg.dirty.info = true;
        self.share_info(pg, env);
        self.begin_recovery(pg, env);
        self.hand_over_if_full(pg, env);
        pg.stat_changed(env);
        pg.lift_pg_backoffs(env);
        pg.requeue_for_activation();
    }

    /// Sends the current history to all members that are active. One that still waits for its log would take it for its
    /// activation.
    pub(crate) fn share_info(&mut self, pg: &mut PgCopy, env: &mut Env) {
        pg.leases.refresh_history(env.now.mono, &mut pg.info.history);
        for osd in self.actingbackfill.iter().copied().filter(|o| *o != pg.whoami) {
            if self.activation_of(osd).is_some() {
                continue;
            }
            if let Some(info) = self.peers.info.get_mut(&osd) {
                info.last_epoch_started = pg.info.last_epoch_started;
                info.last_interval_started = pg.info.last_interval_started;
                info.history.merge(&pg.info.history);
            }
            let m = MOSDPGInfo2 {
                spgid: pg.id,
                epoch_sent: pg.map.epoch,
                min_epoch: pg.map.epoch,
                info: pg.info.clone(),
                lease: Some(pg.leases.lease()),
                lease_ack: None,
                free_space: None,
            };
            env.send_osd(osd, m);
        }
    }

    // --- the way to clean

    /// `Recovered`: requests another acting set if that is better now. Otherwise the PG is clean, as soon as no lease
    /// of an earlier interval runs.
    pub(crate) fn enter_recovered(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.set_stage(pg, env, Stage::Recovered);
        // The peers' infos are from before recovery, and an OSD that misses many objects is not chosen as primary.
        for (osd, missing) in &self.peers.missing {
            if let Some(info) = self.peers.info.get_mut(osd) {
                info.stats.stats.sum.num_objects_missing = missing.len() as i64;
            }
        }
        if pg.ua.acting != pg.ua.up && self.choose_acting(pg, env, true, false) == Chosen::Change {
            return;
        }
        if pg.readable(env.now.mono) == Readable::Wait {
            // Keep the past intervals: they say whose lease it is.
            return pg.plan_readable_check(env);
        }
        self.set_stage(pg, env, Stage::Clean);
        self.try_mark_clean(pg, env);
    }

    /// The PG may have been waiting only for the lease of an earlier interval.
    pub(crate) fn recheck_clean(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let waits = self.stage() == Some(&Stage::Recovered) && self.want_acting.is_empty();
        if waits && pg.readable(env.now.mono) != Readable::Wait {
            self.enter_recovered(pg, env);
        }
    }

    fn try_mark_clean(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if pg.actingset().len() == usize::from(pg.pool.size) {
            pg.info.history.last_epoch_clean = pg.map.epoch;
            pg.info.history.last_interval_clean = pg.info.history.same_interval_since;
            pg.past.clear();
            pg.dirty.big = true;
            self.purge_strays(pg, env);
            pg.ready_to_merge(env, &self.given_up);
        }
        pg.forced = Forced::default();
        self.share_info(pg, env);
        self.kick_snap_trim(pg, env);
        self.schedule_scrub(pg, env);
        pg.stat_changed(env);
    }

    /// Whether the PG has as many copies as the pool wants, and all are complete.
    pub(crate) fn is_clean(&self, pg: &PgCopy) -> bool {
        let clean = matches!(&self.phase, Phase::Active(a) if a.stage == Stage::Clean);
        clean && pg.actingset().len() == usize::from(pg.pool.size)
    }

    /// Tells stray copies to delete themselves.
    pub(crate) fn purge_strays(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let strays = std::mem::take(&mut self.peers.strays);
        if strays.is_empty() {
            return;
        }
        for osd in strays {
            if pg.map.is_up(osd) {
                env.send_osd(osd, MOSDPGRemove { epoch: pg.map.epoch, pg_list: vec![pg.id] });
            }
            self.peers.info.remove(&osd);
            self.peers.missing.remove(&osd);
            self.peers.missing_requested.remove(&osd);
            self.missing_loc.remove_source(|o| o == osd);
            self.peers.purged.insert(osd);
        }
        env.out.push(PgOutput::PeersChanged);
    }

    // --- maps and messages while active

    /// A map that starts no new interval.
    pub(crate) fn active_advance(&mut self, pg: &mut PgCopy, env: &mut Env, pool_before: &PgPool) {
        let map = pg.map.clone();
        let gone = |o: &OsdId| map.is_down(*o) && !pg.is_acting(*o) && !pg.is_up_member(*o);
        if self.want_acting.iter().any(gone) {
            self.remove_down_peers(pg, env);
            self.choose_acting(pg, env, false, true);
        }
        if *pool_before != *pg.pool {
            pg.set_lease_interval(env);
        }
        self.advance_snaps(pg, env);
        if pg.info.stats.reported_epoch + env.cfg.pg_stat_report_interval_max < map.epoch {
            pg.stat_changed(env);
        }
        if pg.leases.forget_dead(|o| is_dead(&map, o)) && pg.leases.all_heard() {
            self.recheck_readable(pg, env);
        }
    }

    pub(crate) fn active_map_activated(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.resume_readable_repairs(pg, env);
        self.discover_missing(pg, env);
        let unfound = self.missing_loc.num_unfound();
        if unfound > 0 && self.unfound_are_lost(pg) && !self.recovery.unfound_told {
            self.recovery.unfound_told = true;
            env.cluster_log(Level::Error, format!("{} has {unfound} objects unfound and apparently lost", pg.id.pgid));
        }
        if pg.map.test_flag(osdmap_flag::NORECOVER) {
            // Backfill may not continue for a long time.
            self.give_way(pg);
        }
        if let Some(stage) = self.stage().filter(|_| self.all_activated()) {
            pg.check_merge(env, stage);
        }
        self.release_slots_if_too_full(pg, env);
        self.hand_over_if_full(pg, env);
        if self.all_activated()
            && self.needs_backfill()
            && self.needs_recovery(pg)
            && self.is_too_full_to_recover(pg, env)
        {
            // A member may have become full that the PG can do without.
            self.choose_acting(pg, env, false, true);
        }
        if matches!(self.stage(), Some(Stage::Recovering | Stage::Backfilling)) {
            // A flag that forbids recovery may have been removed.
            self.queue_recovery(pg, env);
        }
        self.recover_awaited(pg, env);
        self.kick_snap_trim(pg, env);
    }

    /// Whether every OSD that might have the unfound objects was asked, is empty, was removed, or was declared lost
    /// since it went down (Ceph: `all_unfound_are_queried_or_lost`).
    pub(crate) fn unfound_are_lost(&self, pg: &PgCopy) -> bool {
        self.peers.might_have_unfound.iter().all(|o| {
            let nothing = self.peers.info.get(o).is_some_and(|i| i.is_empty() || i.dne());
            self.peers.missing.contains_key(o) || nothing || is_given_up(&pg.map, *o)
        })
    }

    /// An OSD outside the acting set reports a copy: it may be a better member.
    pub(crate) fn active_notified(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, info: &PgInfo, sent: Epoch) {
        if self.peers.purged.contains(&from) {
            // It was told to delete its copy; the message may have been lost.
            if self.is_clean(pg) && !pg.is_up_member(from) && !pg.is_acting(from) {
                env.send_osd(from, MOSDPGRemove { epoch: pg.map.epoch, pg_list: vec![pg.id] });
            }
            return;
        }
        if self.peers.info.contains_key(&from) {
            return self.note_refusal(pg, env, from, info);
        }
        self.take_info(pg, env, from, info, sent);
        self.discover_missing(pg, env);
        self.choose_acting(pg, env, false, true);
    }

    /// An OSD that may have unfound objects sends its log.
    pub(crate) fn active_log(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLog) {
        if !self.peers.missing_requested.remove(&from) {
            return;
        }
        // Even if its log does not join ours: when asked for a certain version, it sends that or none.
        self.take_replica_log(pg, from, m);
        // Its notification is ignored if that comes later.
        self.note_if_stray(pg, env, from);
        let (Some(info), Some(missing)) = (self.peers.info.get(&from), self.peers.missing.get(&from)) else { return };
        let found = self.missing_loc.add_source(from, info, missing, &pg.log) | self.locate_in_known_copies(pg);
        if self.locate_reverted(pg) || found {
            self.resume(pg, env);
            pg.stat_changed(env);
        }
    }
}
