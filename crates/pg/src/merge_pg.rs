//! Two PGs become one as the pool's `pg_num` shrinks (Ceph: `PeeringState::merge_from`, `OSD::advance_pg`).
//!
//! ```text
//!  pg_num_pending falls ─► both peer again and stop taking ops (peered, premerge) ─► both clean
//!        ─► the primary tells the monitors (MOSDPGReadyToMerge) ─► pg_num falls: the merge itself
//! ```
//! Nothing is written once both are clean and stopped, so each member has all there is. A copy that was not there, or
//! is at another version than the monitors were told, becomes an empty backfill target.
//!
//! Invariant: the merge is part of the transaction that brings the target to the map that merges it. So after a crash
//! there are either two PGs at the map before, or one PG at this map.

use os::{Coll, ObjectRead, ReadError, TxOp};
use types::pool::PgMergeMeta;
use types::{EVersion, GHObject, HObject, IntervalSet, PgId, PgInfo, PgPool, SpgId, osdmap_flag};

use crate::copy::PgCopy;
use crate::env::{Env, MergeReady, PgOutput};
use crate::given_up::GivenUp;
use crate::persist::{self, Dirty};
use crate::pg::{Pg, Role};
use crate::reserve::Stage;

impl PgCopy {
    /// Whether this copy is complete, at the version that the monitors were told.
    fn is_whole(&self, expected: Option<EVersion>) -> bool {
        let info = &self.info;
        let lacks_objects = info.has_missing() || !self.missing.is_empty() || info.is_incomplete();
        !lacks_objects && !info.dne() && expected.is_none_or(|v| v == info.last_update)
    }

    /// Merges info, history and log of the sources into this copy.
    fn join(&mut self, env: &Env, pool: &PgPool, all_here: bool, sources: Vec<Self>) {
        let meta = &pool.last_pg_merge_meta;
        let told = meta.source_pgid != PgMergeMeta::default().source_pgid;
        let as_told = |version| told.then_some(version);
        // An OSD that has skipped maps sees only the last of the pool's merges.
        let is_about_us = !told || meta.source_pgid.parent() == Some(self.id.pgid);
        let mut whole = is_about_us && all_here && self.is_whole(as_told(meta.target_version));
        for source in &sources {
            whole &= source.is_whole(as_told(meta.source_version));
            whole &= !told || source.id.pgid == meta.source_pgid;
        }
        let was_here = self.info.history.epoch_created != 0;
        let mut logs = Vec::with_capacity(sources.len());
        for source in sources {
            self.info.last_update = self.info.last_update.max(source.info.last_update);
            let has = source.stored_up_to.unwrap_or(source.info.last_update);
            self.stored_up_to = self.stored_up_to.map(|ours| ours.max(has));
            self.info.last_user_version = self.info.last_user_version.max(source.info.last_user_version);
            self.info.stats.stats.sum += &source.info.stats.stats.sum;
            self.info.stats.stats_invalid |= source.info.stats.stats_invalid;
            // A snapshot is purged only if it is in both.
            self.info.purged_snaps.intersection_of(&source.info.purged_snaps);
            // These are purged in the whole pool, but a copy knows only those since it was created.
            self.recently_purged.union_of(&source.recently_purged);
            // Both had the same mapping since before the merge, so they have the same intervals.
            if self.past.is_empty() {
                self.past = source.past;
            }
            if !was_here && self.info.history.epoch_created == 0 {
                self.info.history = source.info.history;
            }
            self.leases.split_from(&source.leases);
            self.extra_dups.merge(source.extra_dups, env.now.mono);
            logs.push(source.log);
        }
        if !was_here && (is_about_us || self.info.history.epoch_created == 0) {
            self.adopt_history(meta);
        }
        self.info.last_complete = self.info.last_update;
        self.info.log_tail = self.info.last_update;
        if !whole {
            self.info.last_backfill = HObject::min();
            // What is missing here may not have been trimmed.
            self.info.purged_snaps = IntervalSet::new();
        }
        self.log.absorb(logs, self.info.last_update, self.dups_tracked(env));
        self.missing.clear();
        persist::write_purged(self.id, &self.recently_purged, &mut self.txn);
        self.dirty = Dirty { info: true, big: true, ..self.dirty };
    }

    /// Whether the PG has stopped taking ops because it is to be merged.
    pub(crate) fn is_premerge(&self) -> bool {
        self.pool.pending_merge(self.id.pgid).is_some()
    }

    /// Calls a merge off if the PG will not be clean soon, since clients wait meanwhile. All members are active.
    pub(crate) fn check_merge(&mut self, env: &mut Env, stage: &Stage) {
        let is_held = !matches!(stage, Stage::Recovered | Stage::Clean) && self.map.test_flag(osdmap_flag::NORECOVER);
        let takes_long = is_held || stage.is_backfill() || matches!(stage, Stage::NotRecovering(_));
        if let Some(role) = self.pool.pending_merge(self.id.pgid)
            && (takes_long || self.actingset().len() != usize::from(self.pool.size))
        {
            env.out.push(PgOutput::Merge { role, ready: None });
        }
    }

    /// The PG is clean. It is not ready while snapsets wait for their correction, since a merge drops the log that names them.
    pub(crate) fn ready_to_merge(&mut self, env: &mut Env, given_up: &GivenUp) {
        if let Some(role) = self.pool.pending_merge(self.id.pgid) {
            let h = &self.info.history;
            let ready = MergeReady {
                version: self.info.last_update,
                last_epoch_started: h.last_epoch_started,
                last_epoch_clean: h.last_epoch_clean,
            };
            // Only an OSD that leads both can report them. They differ after `osd primary-temp`.
            let source = PgId { seed: self.pool.pg_num - 1, ..self.id.pgid };
            let mut both = [source].into_iter().chain(source.parent());
            let leads_both = both.all(|pgid| self.map.pg_to_up_acting(pgid).acting_primary == self.whoami);
            let is_ready = leads_both && !given_up.has_wrong_snapset(self, env);
            env.out.push(PgOutput::Merge { role, ready: is_ready.then_some(ready) });
        }
    }

    /// There was no copy of the target here: takes the history that the monitors were told.
    fn adopt_history(&mut self, meta: &PgMergeMeta) {
        let h = &mut self.info.history;
        h.last_epoch_clean = meta.last_epoch_clean;
        h.last_epoch_started = meta.last_epoch_started;
        self.info.last_epoch_started = meta.last_epoch_started;
        if h.epoch_created == 0 {
            h.same_interval_since = h.last_epoch_clean;
        }
        if h.last_epoch_clean < self.past.bounds().0 {
            self.past.adjust_start_backwards(h.last_epoch_clean);
        }
        if h.last_epoch_started < h.same_interval_since {
            h.same_interval_since = h.last_epoch_clean;
            h.same_up_since = h.same_up_since.min(h.same_interval_since);
            h.same_primary_since = h.same_primary_since.min(h.same_interval_since);
        }
    }
}

impl Pg {
    /// An empty PG that stands for one without a copy here, so that the objects of its siblings have a destination.
    pub fn placeholder(id: SpgId, env: &mut Env) -> Self {
        let mut pg = PgCopy::new(id, env, PgInfo::new(id));
        pg.make_collections();
        Self::with_role(pg)
    }

    /// The last call to a PG that is merged into another one: releases clients, slots and peers.
    pub fn leave(&mut self, env: &mut Env) {
        match &mut self.role {
            Role::Primary(p) => p.release_reservations(&self.pg, env),
            Role::Replica(r) => r.release_slot(env),
            Role::Deleting(_) | Role::Failed => (),
        }
        self.interrupt_ops(env, false);
        self.pg.recall_ops_for_later_maps(env);
        env.out.push(PgOutput::PgTempDone);
        self.finish(env);
    }

    /// Merges those siblings of `expected` that are here into this PG, as the next map (`env.map`) wants it.
    /// [`Self::advance_map`] to that map must follow at once: it submits the change.
    ///
    /// # Errors
    /// If the store cannot be read; nothing is changed then.
    pub fn absorb(&mut self, env: &mut Env, expected: &[SpgId], sources: Vec<Self>) -> Result<(), ReadError> {
        sources.iter().chain([&*self]).for_each(|pg| pg.check_can_follow(env));
        let pgid = self.pg.id.pgid;
        let Some(pool) = env.map.pools.get(&pgid.pool).cloned() else { return Ok(()) };
        let bits = pgid.split_bits(pool.pg_num);
        let mut moves = Vec::new();
        for id in expected {
            let source = sources.iter().find(|s| s.pg.id == *id);
            take_collections(env.store, *id, source, self.pg.coll(), bits, &mut moves)?;
        }
        self.pg.txn.ops.extend(moves);
        if self.is_deleting() {
            // The objects that were merged are deleted as well.
            self.delete_from_the_start(env.store, &sources);
            self.note_epoch_of_removal(env.map.epoch);
            return Ok(());
        }
        let all_here = sources.len() == expected.len() && !sources.iter().any(Self::is_deleting);
        self.pg.join(env, &pool, all_here, sources.into_iter().map(|s| s.pg).collect());
        Ok(())
    }
}

/// The operations that move a source's objects to `dest`, and remove everything else of it.
fn take_collections(
    store: &dyn ObjectRead,
    id: SpgId,
    source: Option<&Pg>,
    dest: Coll,
    bits: u32,
    moves: &mut Vec<TxOp>,
) -> Result<(), ReadError> {
    let (coll, temp) = (Coll::Pg(id), Coll::Temp(id));
    if source.is_none_or(Pg::is_removed) {
        // The range of hashes is merged even if there are no objects.
        moves.push(TxOp::MkColl { coll, bits });
    }
    if source.is_some_and(Pg::has_temp) {
        let (left, _) = store.list(temp, &GHObject::min(), usize::MAX)?;
        moves.extend(left.into_iter().map(|oid| TxOp::Remove { coll: temp, oid }));
        moves.push(TxOp::RmColl { coll: temp });
    }
    moves.push(TxOp::Remove { coll, oid: GHObject::pgmeta(id.pgid) });
    moves.push(TxOp::MergeColl { coll, dest, bits });
    Ok(())
}
