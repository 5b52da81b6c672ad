//! New maps: whether the interval continues, or ends and peering starts over.

use osdmap::OsdMap;
use types::pool::flag as pool_flag;
use types::{Epoch, PgPool, osdmap_flag};

use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::interval::{UpActing, is_new_interval, note_past_interval, note_skipped_maps};
use crate::persist::Leftovers;
use crate::pg::{Pg, Role};
use crate::primary::{Phase, Primary};

impl Pg {
    /// Advances to the next map (`env.map`, one epoch later unless the monitors no longer have that). A new interval resets
    /// peering. Gives the PGs that split off, which are at this map, too.
    pub fn advance_map(&mut self, env: &mut Env) -> Vec<Self> {
        let pg = &mut self.pg;
        let last = std::mem::replace(&mut pg.map, env.map.clone());
        let pool_before = pg.pool.clone();
        if let Some(pool) = pg.map.pools.get(&pg.id.pgid.pool) {
            pg.pool = pool.clone();
        }
        if !self.has_part() {
            // If the PG belongs here again, the OSD creates a new copy.
            let children = self.split_off(env, &last);
            self.finish(env);
            return children;
        }
        self.pg.note_full(&last);
        self.pg.note_pause(&last, env.now.mono);
        self.pg.note_purged_snaps();
        let next = UpActing::of(&self.pg.map, self.pg.id.pgid);
        if is_new_interval(&self.pg.ua, &next, &last, &self.pg.map, self.pg.id.pgid) {
            self.start_interval(env, &last, next);
        } else if let Role::Primary(p) = &mut self.role {
            p.advance_map(&mut self.pg, env, &pool_before);
            p.refresh_space_reports(&mut self.pg, env, &last);
        } else if last.blocklist != self.pg.map.blocklist {
            self.pg.leases.blocklist_changed(self.pg.map.epoch);
        }
        // A new OSD that gets the number of a removed one must not pass for a survivor of its intervals.
        self.pg.dirty.big |= self.pg.past.remove_members(|osd| !env.map.exists(osd));
        let mut children = self.split_off(env, &last);
        // After the split, since the children have members of their own.
        self.pg.note_skipped_maps(&last);
        self.finish(env);
        self.wait_for_split(&mut children);
        children
    }

    /// The PG has advanced to the newest map at hand: acts on it.
    pub fn activate_map(&mut self, env: &mut Env) {
        let is_stale = self.pg.map.epoch - self.pg.persisted_epoch > env.cfg.epoch_persisted_max_stale;
        if !self.has_part() {
            // A deletion can wait for long, and the OSD keeps all maps since the stored epoch.
            if is_stale && self.is_deleting() && !self.is_removed() {
                self.note_epoch_of_removal(self.pg.map.epoch);
                self.finish(env);
            }
            return self.answer_while_deleting(env);
        }
        if self.state_name() == "Reset" {
            self.start(env);
        } else {
            match &mut self.role {
                Role::Primary(p) => p.map_activated(&mut self.pg, env),
                Role::Replica(r) => r.notify_primary(&mut self.pg, env),
                Role::Deleting(_) | Role::Failed => (),
            }
        }
        if is_stale {
            self.pg.dirty.epoch = true;
        }
        self.finish(env);
        for (from, msg) in std::mem::take(&mut self.pg.waiting_for_map) {
            self.peer_message(env, from, msg);
        }
        self.pg.requeue_waiting_for_map();
        // Refuses blocklisted clients' ops now, or they could outlast the entry.
        self.pg.waiting.requeue_where(|op| op.is_blocklisted(&self.pg.map));
        self.run_ready(env);
        self.finish(env);
    }

    /// Starts a new interval: the roles, and all that was agreed on in the last one, end (Ceph:
    /// `start_peering_interval`).
    fn start_interval(&mut self, env: &mut Env, last: &OsdMap, next: UpActing) {
        let was_primary = self.pg.leads();
        let same_primary = next.acting_primary == self.pg.ua.acting_primary;
        self.note_confirmed(last, &next);
        self.pg.note_interval(last, next);
        let leads = self.pg.leads();
        self.pg.leases.new_interval(&self.pg.ua, leads, env.now.mono, &mut self.pg.info.history);
        match &mut self.role {
            Role::Primary(p) => {
                p.release_reservations(&self.pg, env);
                p.stop_trimming(&mut self.pg, env);
                p.abandon_choices(&mut self.pg);
                self.pg.request_scrub(p.scrub.interrupted());
            }
            Role::Replica(r) => r.release_slot(env),
            Role::Deleting(_) | Role::Failed => (),
        }
        env.scrubs.forget(self.pg.id);
        self.pg.release_scrub_waiters();
        self.interrupt_ops(env, same_primary && leads);
        self.pg.forget_committed();
        if matches!(&self.role, Role::Replica(r) if r.is_active()) {
            self.pg.expect_resends(env.now.mono);
        }
        if was_primary || leads {
            env.out.push(PgOutput::PgTempDone);
            env.out.push(PgOutput::MergeOff);
        }
        if !leads {
            self.pg.log.drop_indexes();
        }
        self.role = Role::of(&self.pg);
        self.pg.last_peering_reset = self.pg.map.epoch;
        self.pg.entered(env, self.state_name());
        if self.pg.ua.acting.is_empty() && self.pg.ua.up_primary == self.pg.whoami {
            // The pg_temp has no members left; only the primary of the up set can withdraw it.
            env.out.push(PgOutput::PgTemp { want: Vec::new(), forced: false });
        }
        env.out.push(PgOutput::PeersChanged);
    }

    /// (Ceph: `Start`)
    fn start(&mut self, env: &mut Env) {
        self.pg.started_since = env.now.wall;
        if self.pg.map.pool(self.pg.id.pgid.pool).is_none() {
            self.start_delete(env, Leftovers::Whole);
        } else {
            match &mut self.role {
                Role::Primary(p) => p.start_peering(&mut self.pg, env),
                Role::Replica(r) => r.start(&mut self.pg, env),
                Role::Deleting(_) | Role::Failed => (),
            }
        }
        env.out.push(PgOutput::PeersChanged);
    }
}

impl Primary {
    /// A map that starts no new interval.
    fn advance_map(&mut self, pg: &mut PgCopy, env: &mut Env, pool_before: &PgPool) {
        if self.peering_is_void(&pg.map) {
            pg.last_peering_reset = pg.map.epoch;
            self.want_acting.clear();
            env.out.push(PgOutput::PgTempDone);
            self.blocked_by.clear();
            // Their infos say what they would have after following a log that may no longer be the authoritative one.
            for osd in std::mem::take(&mut self.peers.missing).into_keys() {
                self.forget_peer(osd);
            }
            self.enter(pg, env, Phase::Reset);
        } else if self.is_active() {
            self.active_advance(pg, env, pool_before);
        }
        self.remove_down_peers(pg, env);
        self.adjust_need_up_thru(pg, env);
    }

    /// Whether the new map invalidates the results of peering, although the interval continues.
    fn peering_is_void(&self, map: &OsdMap) -> bool {
        match &self.phase {
            Phase::Peering(p) => p.is_void(map),
            Phase::WaitActingChange => self.want_acting.iter().any(|o| !map.is_up(*o)),
            Phase::Reset | Phase::Active(_) => false,
        }
    }

    fn map_activated(&mut self, pg: &mut PgCopy, env: &mut Env) {
        match &self.phase {
            Phase::Peering(_) => self.peering_map_activated(pg, env),
            Phase::Active(_) => {
                self.active_map_activated(pg, env);
                let map = pg.map.clone();
                self.interrupt_reads(pg, env, |op| op.is_blocklisted(&map));
                // The writes of a lock's next owner would wait behind a rollback of the former one.
                pg.requeue_for_clones(|op| op.is_blocklisted(&map));
                self.drop_shut_out_watches(pg, env);
            }
            Phase::Reset | Phase::WaitActingChange => (),
        }
    }
}

impl PgCopy {
    /// Records the new mapping and the interval that has ended.
    fn note_interval(&mut self, last: &OsdMap, next: UpActing) {
        let (epoch, pgid) = (self.map.epoch, self.id.pgid);
        let was = std::mem::replace(&mut self.ua, next);
        note_past_interval(&mut self.past, &was, &self.info.history, last, epoch, pgid);
        let h = &mut self.info.history;
        h.same_interval_since = epoch;
        let pg_num = |map: &OsdMap| map.pool(pgid.pool).map_or(0, |p| p.pg_num);
        if pgid.is_split(pg_num(last), pg_num(&self.map)) {
            h.last_epoch_split = epoch;
        }
        if was.up != self.ua.up || was.up_primary != self.ua.up_primary {
            h.same_up_since = epoch;
        }
        if was.acting_primary != self.ua.acting_primary {
            h.same_primary_since = epoch;
        }
        self.show_missing();
        self.dirty.big = true;
        self.flush = (self.last_submitted > self.last_committed).then_some(self.last_submitted);
        self.note_mapping(epoch);
    }

    /// Records who may have served since `last`, if maps were skipped. Even with the same mapping as before, there may have been
    /// intervals in between.
    pub(crate) fn note_skipped_maps(&mut self, last: &OsdMap) {
        if last.epoch + 1 < self.map.epoch {
            note_skipped_maps(&mut self.past, &self.ua, &self.map);
            self.dirty.big = true;
        }
    }

    /// Updates the mapping in the statistics, which changed in `epoch`.
    pub(crate) fn note_mapping(&mut self, epoch: Epoch) {
        let s = &mut self.info.stats;
        s.up.clone_from(&self.ua.up);
        s.acting.clone_from(&self.ua.acting);
        s.up_primary = self.ua.up_primary;
        s.acting_primary = self.ua.acting_primary;
        s.mapping_epoch = epoch;
    }

    /// Records when the pool or the cluster became full: writes that clients sent before they knew are held back (Ceph:
    /// `check_full_transition`).
    fn note_full(&mut self, last: &OsdMap) {
        if self.is_full_in(&self.map) && !self.is_full_in(last) {
            self.info.history.last_epoch_marked_full = self.map.epoch;
            self.dirty.info = true;
        }
    }

    pub(crate) fn is_full_in(&self, map: &OsdMap) -> bool {
        map.test_flag(osdmap_flag::FULL) || map.pool(self.id.pgid.pool).is_some_and(|p| p.has_flag(pool_flag::FULL))
    }
}

impl Primary {
    fn adjust_need_up_thru(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if !self.need_up_thru {
            return;
        }
        if pg.map.info(pg.whoami).up_thru >= pg.info.history.same_interval_since {
            self.need_up_thru = false;
        } else {
            env.out.push(PgOutput::UpThru { want: pg.info.history.same_interval_since });
        }
    }
}
