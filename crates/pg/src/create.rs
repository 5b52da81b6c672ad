//! Creating a PG, because the monitors or a peer say that it should exist, and loading one from the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use messages::{Body, Message};
use node::Level;
use os::{Coll, ObjectRead, TxOp};
use osdmap::OsdMap;
use types::{EVersion, Epoch, GHObject, HObject, ObjectInfo, PastIntervals, PgHistory, PgInfo, SpgId};

use crate::copy::PgCopy;
use crate::early_history::EarlyHistory;
use crate::env::Env;
use crate::object::OI_ATTR;
use crate::persist::{self, Dirty};
use crate::pg::{LoadError, Pg};

impl Pg {
    /// Creates a PG for the monitors (`MOSDPGCreate2`). It starts at `env.map`; `maps` provides those up to there that its
    /// history has not seen.
    pub fn create(early: EarlyHistory, env: &mut Env, maps: &dyn Fn(Epoch) -> Option<Arc<OsdMap>>) -> Self {
        Self::create_with(early, env, None, maps)
    }

    /// Creates a PG because a peer's message (see [`crate::stray_message`]) assumes that it exists. As in
    /// [`Self::create`], `maps` provides the maps since the epoch of the message. It takes over the [`Self::remains`] of an
    /// old copy, which the caller drops.
    pub fn create_for_peer(
        id: SpgId,
        env: &mut Env,
        msg: &Message,
        remains: Option<PgInfo>,
        maps: &dyn Fn(Epoch) -> Option<Arc<OsdMap>>,
    ) -> Self {
        let as_of = |epoch, info: &PgInfo, past: &PastIntervals| {
            EarlyHistory::as_of(id, epoch, info.history.clone(), past.clone())
        };
        let early = match &msg.body {
            Body::MOSDPGNotify2(m) => as_of(m.notify.epoch_sent, &m.notify.info, &m.notify.past_intervals),
            // A primary may activate a PG thousands of epochs after its peering began.
            Body::MOSDPGLog(m) => as_of(m.query_epoch, &m.info, &m.past_intervals).brought_up_to(m.epoch),
            _ => EarlyHistory::as_of(id, env.map.epoch, PgHistory::default(), PastIntervals::default()),
        };
        Self::create_with(early, env, remains, maps)
    }

    /// Creates an empty PG, and brings it to `env.map`.
    fn create_with(
        mut early: EarlyHistory,
        env: &mut Env,
        remains: Option<PgInfo>,
        maps: &dyn Fn(Epoch) -> Option<Arc<OsdMap>>,
    ) -> Self {
        (early.next_epoch()..=env.map.epoch).for_each(|epoch| early.advance(maps(epoch)));
        let EarlyHistory { id, history, past, reset, .. } = early;
        let has_remains = remains.is_some();
        let info = PgInfo { history, ..remains.unwrap_or_else(|| PgInfo::new(id)) };
        let mut pg = PgCopy::new(id, env, info);
        pg.past = past;
        pg.last_peering_reset = reset.min(env.map.epoch);
        match has_remains {
            true => pg.reuse_collection(),
            false => pg.make_collections(),
        }
        pg.note_mapping(pg.info.history.same_interval_since);
        let mut pg = Self::with_role(pg);
        pg.begin(env);
        pg
    }

    /// The map epoch at which the stored PG stands; [`Pg::load`] wants that map.
    ///
    /// # Errors
    /// If the store has no such PG or cannot read it.
    pub fn stored_epoch(id: SpgId, store: &dyn ObjectRead) -> Result<Epoch, LoadError> {
        persist::read_epoch(id, store)
    }

    /// Loads a PG from the store, at the map of [`Pg::stored_epoch`].
    ///
    /// # Errors
    /// If the stored PG cannot be read or decoded.
    pub fn load(id: SpgId, env: &mut Env) -> Result<Self, LoadError> {
        let stored = persist::read(id, env.store)?;
        let mut pg = PgCopy::new(id, env, stored.info);
        pg.past = stored.past;
        pg.log = stored.log;
        pg.missing = stored.missing;
        pg.load_purged_snaps(stored.recently_purged);
        pg.persisted_epoch = stored.epoch;
        if stored.deleting.is_none() {
            pg.drop_leftovers(env)?;
            pg.verify_missing(env);
            pg.show_missing();
        }
        let mut pg = Self::with_role(pg);
        if let Some(leftovers) = stored.deleting {
            pg.start_delete(env, leftovers);
            pg.skip_deleted(env.store);
        }
        pg.begin(env);
        Ok(pg)
    }

    /// Common to new and loaded PGs (Ceph: `Initial`).
    fn begin(&mut self, env: &mut Env) {
        let pg = &mut self.pg;
        pg.set_lease_interval(env);
        let served = pg.info.history.last_epoch_started.max(pg.info.last_epoch_started) > 0;
        let leads = pg.leads();
        pg.leases.started(env.now.mono, pg.info.history.prior_readable_until_ub, served);
        pg.leases.new_interval(&pg.ua, leads, env.now.mono, &mut pg.info.history);
        self.finish(env);
    }
}

impl PgCopy {
    /// Creates the collections of a new PG.
    pub(crate) fn make_collections(&mut self) {
        let coll = self.coll();
        self.txn.push(TxOp::MkColl { coll, bits: self.id.pgid.split_bits(self.pool.pg_num) });
        self.txn.push(TxOp::MkColl { coll: Coll::Temp(self.id), bits: 0 });
        self.txn.push(TxOp::Touch { coll, oid: GHObject::pgmeta(self.id.pgid) });
        self.dirty = Dirty { info: true, big: true, ..Dirty::default() };
    }

    /// The same if an old copy has left its collection, with objects.
    fn reuse_collection(&mut self) {
        self.txn.push(TxOp::MkColl { coll: Coll::Temp(self.id), bits: 0 });
        persist::clear_metadata(self.id, &mut self.txn);
        self.dirty = Dirty { info: true, big: true, ..Dirty::default() };
    }

    /// Checks the stored missing set against log and objects: an object that was written since `last_complete` is
    /// missing if the store does not have it at its newest version (Ceph: `read_log_and_missing`, with
    /// `debug_verify_stored_missing`). All three change in one transaction, so a difference is a bug or a disk error.
    /// It is corrected, because a write to an object that is not there would make matters worse.
    ///
    /// The opposite is no error: a bad copy counts as missing although it has the right version.
    fn verify_missing(&mut self, env: &mut Env) {
        let since = self.log.after(self.info.last_complete);
        let written = since.filter(|e| !e.is_error() && e.soid <= self.info.last_backfill);
        // In the order of the store, since there can be thousands to read from a hard disk.
        let mut newest = BTreeMap::new();
        newest.extend(written.map(|e| (&e.soid, e)));
        let mut wrong = Vec::new();
        for e in newest.into_values().filter(|e| !self.missing.contains(&e.soid)) {
            // One that cannot be read is repaired like any other damaged object.
            let Ok(stored) = self.stored_version(env.store, &e.soid) else { continue };
            let is_here = if e.is_delete() { stored.is_none() } else { stored.is_some_and(|v| v >= e.version) };
            if !is_here {
                wrong.push((e.soid.clone(), e.version, stored.unwrap_or_default(), e.is_delete()));
            }
        }
        for (soid, version, have, is_delete) in wrong {
            let text = format!("{} {soid} is missing at {version}, unlike the stored missing set says", self.id.pgid);
            env.cluster_log(Level::Error, text);
            self.missing.add(&soid, version, have, is_delete);
        }
    }

    pub(crate) fn stored_version(&self, store: &dyn ObjectRead, soid: &HObject) -> Result<Option<EVersion>, LoadError> {
        let raw = store.attr(self.coll(), &soid.clone().into(), OI_ATTR.as_bytes());
        let raw = raw.map_err(|e| LoadError::Read(self.id, e))?;
        Ok(raw.and_then(|raw| denc::from_bytes::<ObjectInfo>(raw).ok()).map(|oi| oi.version))
    }

    /// Removes partly transferred objects that were left when the OSD stopped.
    fn drop_leftovers(&mut self, env: &mut Env) -> Result<(), LoadError> {
        let coll = Coll::Temp(self.id);
        if !env.store.collection_exists(coll) {
            self.txn.push(TxOp::MkColl { coll, bits: 0 });
            return Ok(());
        }
        let mut from = GHObject::min();
        loop {
            let page = env.store.list(coll, &from, 256);
            let (objects, next) = page.map_err(|e| LoadError::Read(self.id, e))?;
            self.txn.ops.extend(objects.into_iter().map(|oid| TxOp::Remove { coll, oid }));
            match next {
                Some(next) => from = next,
                None => return Ok(()),
            }
        }
    }
}
