//! Deleting a PG from this OSD, because its pool was deleted or it has moved away. Objects are deleted in small
//! batches, the collection last (Ceph: `Started/ToDelete`, `PG::do_delete_work`).
//!
//! First the copy is marked as invalid (nothing backfilled, no log), so that after a crash in the middle the rest is
//! not taken for the PG.
//!
//! If the PG belongs here again meanwhile, its peering does not wait for the end: a new copy takes over the [remains](Pg::remains)
//! and is backfilled, which keeps the objects that are still up to date.

use std::time::Duration;

use node::{Now, Token};
use os::{Access, AccessKind, Coll, ObjectRead, ReadError, TxOp};
use types::{EVersion, Epoch, GHObject, HObject, OsdId, PastIntervals, PgInfo, osd_state};

use crate::accesses;
use crate::copy::{OnCommit, PgCopy};
use crate::env::{Env, PgConfig, PgOutput};
use crate::missing::Missing;
use crate::ops::SHARED_PART;
use crate::persist::{Leftovers, clear_metadata, mark_deleting, write_epoch};
use crate::pg::{Pg, Role};
use crate::prefetch::Prefetch;
use crate::replica;

/// When to try again after objects could not be listed or looked up.
const RETRY: Duration = Duration::from_secs(60);
/// A batch ends after clones with this many snapshots in all, each of which has a key in the index.
const BATCH_SNAPS_MAX: usize = 1000;
/// It also ends after objects of this size in all. Clients wait while the store frees their blocks, and it may have to look up
/// the owners of each.
const BATCH_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug)]
pub(crate) struct Deleting {
    /// The temp collection first, then the PG's own.
    colls: Vec<Coll>,
    next: GHObject,
    /// The end of a pause between batches (`osd_delete_sleep`).
    not_before: Option<Duration>,
    /// How many objects were deleted since the last pause. A batch that was cut short needs none.
    since_pause: usize,
    /// The last batch could not be read.
    is_stuck: bool,
    leftovers: Leftovers,
    prefetch: Prefetch,
}

/// How soon a copy should delete its next batch. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Its PG waits, probably only for the removal of the temp collection.
    AwaitedBriefly,
    /// Its PG waits for the end of the deletion.
    Awaited,
    Background,
}

impl Pg {
    /// The primary says that this copy is not needed.
    pub(crate) fn on_remove(&mut self, env: &mut Env, from: OsdId, epoch: Epoch) {
        let pg = &self.pg;
        let needed = pg.is_acting(pg.whoami) || pg.is_up_member(pg.whoami);
        let stray = matches!(&self.role, Role::Replica(r) if r.phase == replica::Phase::Stray);
        if !pg.is_stale(from, epoch) && !needed && stray {
            self.start_delete(env, self.leftovers(env.store));
        }
    }

    pub(crate) fn start_delete(&mut self, env: &mut Env, leftovers: Leftovers) {
        let pg = &mut self.pg;
        pg.recall_ops_for_later_maps(env);
        pg.info.last_backfill = HObject::min();
        pg.info.last_update = EVersion::ZERO;
        pg.info.last_complete = EVersion::ZERO;
        pg.info.log_tail = EVersion::ZERO;
        // At once instead of key by key: all PGs of a pool begin this in the same step.
        (pg.log, pg.missing, pg.stored_up_to) = Default::default();
        clear_metadata(pg.id, &mut pg.txn);
        pg.past = PastIntervals::default();
        pg.dirty.big = true;
        pg.write_metadata();
        mark_deleting(pg.id, leftovers, &mut pg.txn);
        let colls = vec![Coll::Temp(pg.id), pg.coll()];
        let (next, prefetch) = (GHObject::min(), Prefetch::default());
        let deleting = Deleting { colls, next, not_before: None, since_pause: 0, is_stuck: false, leftovers, prefetch };
        self.role = Role::Deleting(deleting);
        self.pg.entered(env, self.state_name());
    }

    /// After a restart: leaves out the collections that were deleted before it.
    pub(crate) fn skip_deleted(&mut self, store: &dyn ObjectRead) {
        if let Role::Deleting(d) = &mut self.role {
            d.colls.retain(|coll| store.collection_exists(*coll));
        }
    }

    /// Whether the copy is being deleted.
    pub fn is_deleting(&self) -> bool {
        matches!(self.role, Role::Deleting(_))
    }

    /// The info with which a new copy takes over, if this one is being deleted although the PG belongs here again. The OSD
    /// then treats the PG as absent.
    pub fn remains(&self, cfg: &PgConfig) -> Option<PgInfo> {
        let (Role::Deleting(d), pg) = (&self.role, &self.pg) else { return None };
        let is_usable = d.leftovers == Leftovers::Whole && !d.is_stuck && d.colls == [pg.coll()];
        // Otherwise the backfill may never begin: on a full disk, or in a PG that lacks members.
        let is_full = pg.map.state(pg.whoami) & (osd_state::BACKFILLFULL | osd_state::FULL) != 0;
        let can_backfill = !is_full && cfg.allow_recovery_below_min_size;
        (is_usable && can_backfill && pg.is_mapped_here()).then(|| pg.info_of_remains())
    }

    /// What its objects are like, for their deletion.
    pub(crate) fn leftovers(&self, store: &dyn ObjectRead) -> Leftovers {
        match &self.role {
            Role::Deleting(d) => d.leftovers,
            _ if self.pg.has_scrub_errors() => Leftovers::MayBeBad,
            _ if may_have_bad_copy(&self.pg.missing, |soid| self.pg.stored_version(store, soid)) => Leftovers::MayBeBad,
            _ => Leftovers::Whole,
        }
    }

    /// Whether [`Self::delete_some`] would do something now. The OSD decides when to call that.
    pub fn wants_to_delete(&self, now: Now) -> bool {
        matches!(&self.role, Role::Deleting(d) if d.next_coll(now).is_some())
    }

    /// A stray also holds messages that nobody waits for, such as a second order to delete it.
    pub fn urgency_of_deletion(&self) -> Urgency {
        match self.holds_messages() && self.pg.is_mapped_here() {
            true if self.has_temp() => Urgency::AwaitedBriefly,
            true => Urgency::Awaited,
            false => Urgency::Background,
        }
    }

    /// Deletes a batch of objects.
    pub fn delete_some(&mut self, env: &mut Env) {
        if let Role::Deleting(d) = &mut self.role {
            d.delete_some(&mut self.pg, env);
            self.finish(env);
        }
    }

    /// The prefetch for which [`Self::delete_some`] waits.
    pub fn prefetch_of_deletion(&self) -> Option<Token> {
        if let Role::Deleting(d) = &self.role { d.prefetch.running() } else { None }
    }

    /// Whether everything is deleted, or will be once the transaction under way has committed.
    pub fn is_removed(&self) -> bool {
        matches!(&self.role, Role::Deleting(d) if d.colls.is_empty())
    }

    /// Whether the temp collection still exists.
    pub(crate) fn has_temp(&self) -> bool {
        match &self.role {
            Role::Deleting(d) => d.colls.first() == Some(&Coll::Temp(self.pg.id)),
            _ => true,
        }
    }

    /// A merge brought in objects that have to be deleted as well.
    pub(crate) fn delete_from_the_start(&mut self, store: &dyn ObjectRead, sources: &[Self]) {
        if let Role::Deleting(d) = &mut self.role {
            d.next = GHObject::min();
            if sources.iter().any(|source| source.leftovers(store) == Leftovers::MayBeBad) {
                d.leftovers = Leftovers::MayBeBad;
                mark_deleting(self.pg.id, d.leftovers, &mut self.pg.txn);
            }
        }
    }

    /// Stores the epoch of a copy that is being deleted, so that a restart does not repeat the maps before it, with their
    /// splits and merges.
    pub(crate) fn note_epoch_of_removal(&mut self, epoch: Epoch) {
        if self.is_deleting() {
            self.pg.persisted_epoch = epoch;
            write_epoch(self.pg.id, epoch, &mut self.pg.txn);
        }
    }
}

impl Deleting {
    pub fn next_wakeup(&self) -> Option<Duration> {
        self.not_before
    }

    pub fn wake(&mut self, now: Now) {
        self.not_before.take_if(|at| *at <= now.mono);
    }

    /// Whether it was the deletion's prefetch that has ended.
    pub fn read_done(&mut self, token: Token) -> bool {
        self.prefetch.read_done(token)
    }

    /// The collection of the next batch, if that may go now.
    fn next_coll(&self, now: Now) -> Option<Coll> {
        let may_go = self.not_before.is_none_or(|at| at <= now.mono) && self.prefetch.running().is_none();
        self.colls.first().copied().filter(|_| may_go)
    }

    fn delete_some(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(coll) = self.next_coll(env.now) else { return };
        let max = env.cfg.target_transaction_size;
        if self.prefetch.postpones(env, [Access::new(coll, self.next.clone(), AccessKind::List { max })]) {
            return;
        }
        let batch = match env.store.collection_exists(coll) {
            true => env.store.list(coll, &self.next, max),
            false => Ok((Vec::new(), None)),
        };
        let (objects, next) = match batch {
            Ok(batch) => batch,
            Err(e) => return self.retry_later(pg, env, &e),
        };
        let attrs = objects.iter().flat_map(|oid| accesses::of_change(coll, oid.clone(), AccessKind::Attrs));
        if self.prefetch.postpones(env, attrs) {
            return;
        }
        let (objects, next, bytes) = match pg.shorten_batch(env, coll, objects, next) {
            Ok(batch) => batch,
            // The store would fail on that object, and again after each restart.
            Err(e) => return self.retry_later(pg, env, &e),
        };
        self.is_stuck = false;
        let removals = objects.iter().map(|oid| Access::new(coll, oid.clone(), AccessKind::REMOVE));
        if self.prefetch.postpones_last(env, removals) {
            return;
        }
        let sum = &mut pg.info.stats.stats.sum;
        sum.num_bytes = (sum.num_bytes - bytes as i64).max(0);
        self.since_pause += objects.len();
        self.not_before = None;
        if next.is_none() || self.since_pause >= env.cfg.target_transaction_size {
            self.since_pause = 0;
            // If the PG belongs here again, its peering may wait for us.
            let pauses = !env.cfg.delete_sleep.is_zero() && !pg.is_mapped_here();
            self.not_before = pauses.then(|| env.now.mono + env.cfg.delete_sleep);
        }
        for oid in objects.into_iter().filter(|o| next.is_none() || !o.is_pgmeta()) {
            pg.txn.push(TxOp::Remove { coll, oid });
        }
        match next {
            Some(next) => self.next = next,
            None => {
                self.colls.remove(0);
                self.next = GHObject::min();
                if env.store.collection_exists(coll) {
                    // The listing does not include the pgmeta object.
                    pg.txn.push(TxOp::Remove { coll, oid: GHObject::pgmeta(pg.id.pgid) });
                    pg.txn.push(TxOp::RmColl { coll });
                }
                if self.colls.is_empty() {
                    pg.then.push(OnCommit::Removed);
                }
            }
        }
    }

    /// Until all is gone, the copy must not count as removed.
    fn retry_later(&mut self, pg: &PgCopy, env: &mut Env, why: &ReadError) {
        self.not_before = Some(env.now.mono + RETRY);
        let text = format!("{} cannot be deleted: {why}", pg.id.pgid);
        if std::mem::replace(&mut self.is_stuck, true) && pg.is_mapped_here() {
            let why = format!("{text}; the PG belongs here again, and can only peer without this OSD");
            env.out.push(PgOutput::DiskFails { why });
        }
        env.cluster_log(node::Level::Error, text);
    }
}

impl PgCopy {
    /// What others are told of a copy that is being deleted: it has nothing, and can only be backfilled.
    pub(crate) fn info_of_remains(&self) -> PgInfo {
        let mut info = PgInfo { last_backfill: HObject::min(), ..PgInfo::new(self.id) };
        // If backfill reserved all of its space again, the remains could keep it from ever starting.
        info.stats.stats.sum.num_bytes = self.info.stats.stats.sum.num_bytes;
        info
    }

    /// Whether the map has this OSD in the up or acting set. A copy that is being deleted does not follow these sets.
    pub(crate) fn is_mapped_here(&self) -> bool {
        let mapping = self.map.pg_to_up_acting(self.id.pgid);
        mapping.up.contains(&self.whoami) || mapping.acting.contains(&self.whoami)
    }

    /// Shortens a batch of large objects, or of clones with many snapshots. `next` is where the batch after it begins. Also
    /// returns the size of its objects.
    fn shorten_batch(
        &self,
        env: &Env,
        coll: Coll,
        mut objects: Vec<GHObject>,
        next: Option<GHObject>,
    ) -> Result<(Vec<GHObject>, Option<GHObject>, u64), ReadError> {
        let (mut snaps, mut bytes, mut last_large, mut count) = (0, 0, None, 0);
        for oid in &objects {
            // The store prefetches for each object as if the others stayed, so it would not expect to free what they share.
            let shares = last_large.is_some_and(|last| oid.hobj.is_same_family(last));
            if snaps >= BATCH_SNAPS_MAX || bytes >= BATCH_BYTES_MAX || shares {
                break;
            }
            let size = env.store.stat(coll, oid)?.map_or(0, |stat| stat.size);
            if size > SHARED_PART {
                last_large = Some(&oid.hobj);
            }
            bytes += size;
            if oid.hobj.is_snap() && !oid.is_pgmeta() {
                snaps += self.snap_map.current(env.store, &oid.hobj).map_or(0, |snaps| snaps.len());
            }
            count += 1;
        }
        let rest = objects.drain(count..).next();
        Ok((objects, rest.or(next), bytes))
    }
}

/// Whether an object may be missing because it is bad, and not because of its `stored` version.
fn may_have_bad_copy<E>(missing: &Missing, stored: impl Fn(&HObject) -> Result<Option<EVersion>, E>) -> bool {
    let mut unknown = missing.iter().filter(|(_, item)| item.have.is_zero() && !item.is_delete);
    !unknown.all(|(soid, item)| stored(soid).is_ok_and(|version| version < Some(item.need)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_object_may_be_a_bad_copy_unless_it_is_known_to_be_absent_or_older() {
        let (mut missing, version) = (Missing::default(), |n| Ok(Some(EVersion::new(1, n))));
        missing.add(&HObject::default(), EVersion::new(1, 5), EVersion::ZERO, false);
        let found = [Ok(None), version(4), version(5), Err(())].map(|stored| may_have_bad_copy(&missing, |_| stored));
        assert_eq!(found, [false, false, true, true]);
    }
}
