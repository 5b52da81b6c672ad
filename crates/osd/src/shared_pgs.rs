//! The OSD's PGs, each behind a lock, so that [shards](crate::shards) can use it between the OSD's own calls.
//!
//! A PG that the OSD has used is claimed until the input has ended and the store shows all that was submitted. A shard leaves a
//! claimed PG alone. So it sees a PG only as a later input would, and the OSD waits at most for one read that has begun.
//!
//! Shards never queue for a lock. Therefore they cannot starve the OSD, and it may look at a PG twice at the same time.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};

use pg::Pg;
use types::SpgId;

/// How often a shard tries a lock that another one has: for about as long as a few small reads take.
const ATTEMPTS: usize = 512;

const NO_PANIC: &str = "no thread has panicked in a PG";
const IS_HERE: &str = "a slot is emptied only when its PG is removed";

#[derive(Debug)]
struct Slot {
    /// `None` once it has been removed: shards learn of that later.
    pg: RwLock<Option<Pg>>,
    /// The last input during which the OSD has used it.
    claimed_in: AtomicU64,
}

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct Pgs {
    slots: BTreeMap<SpgId, Arc<Slot>>,
    /// The number of the present input.
    input: u64,
    /// The claims of earlier inputs than this one have ended.
    claims_from: Arc<AtomicU64>,
    /// PGs have come or gone since [`Self::take_changed`].
    has_changed: bool,
}

impl Pgs {
    /// Ends all claims. The store must show all transactions.
    pub fn release(&mut self) {
        self.input += 1;
        self.claims_from.store(self.input, Release);
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn contains_key(&self, id: &SpgId) -> bool {
        self.slots.contains_key(id)
    }

    pub fn keys(&self) -> impl Iterator<Item = &SpgId> {
        self.slots.keys()
    }

    pub fn get(&self, id: &SpgId) -> Option<PgRef<'_>> {
        Some(self.claim(self.slots.get(id)?).read())
    }

    pub fn get_mut(&mut self, id: &SpgId) -> Option<PgMut<'_>> {
        Some(self.claim(self.slots.get(id)?).write())
    }

    pub fn values(&self) -> impl Iterator<Item = PgRef<'_>> {
        self.slots.values().map(|slot| self.claim(slot).read())
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = PgMut<'_>> {
        self.slots.values().map(|slot| self.claim(slot).write())
    }

    /// As [`Self::values`] without claiming them, for checks, which should not change what shards do.
    pub fn inspect(&self) -> impl Iterator<Item = PgRef<'_>> {
        self.slots.values().map(|slot| slot.read())
    }

    pub fn insert(&mut self, id: SpgId, pg: Pg) {
        self.remove(&id);
        self.slots.insert(id, Arc::new(Slot { pg: RwLock::new(Some(pg)), claimed_in: self.input.into() }));
        self.has_changed = true;
    }

    pub fn remove(&mut self, id: &SpgId) -> Option<Pg> {
        let slot = self.slots.remove(id)?;
        self.has_changed = true;
        self.claim(&slot).write().0.take()
    }

    /// Whether PGs have come or gone since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// The present PGs, for a shard.
    pub fn share(&self) -> SharedPgs {
        SharedPgs { slots: self.slots.clone(), claims_from: self.claims_from.clone() }
    }

    fn claim<'a>(&self, slot: &'a Slot) -> &'a Slot {
        // The lock that follows makes it visible to whoever has that next.
        slot.claimed_in.store(self.input, Relaxed);
        slot
    }
}

impl Slot {
    fn read(&self) -> PgRef<'_> {
        PgRef(self.pg.read().expect(NO_PANIC))
    }

    fn write(&self) -> PgMut<'_> {
        PgMut(self.pg.write().expect(NO_PANIC))
    }
}

/// A shard's access to the PGs.
#[derive(Debug, Default)]
pub(crate) struct SharedPgs {
    slots: BTreeMap<SpgId, Arc<Slot>>,
    claims_from: Arc<AtomicU64>,
}

impl SharedPgs {
    /// The PG, unless it is gone, claimed, or busy for long.
    pub fn try_get(&self, id: SpgId) -> Option<PgMut<'_>> {
        let slot = self.slots.get(&id)?;
        let is_claimed = || slot.claimed_in.load(Relaxed) >= self.claims_from.load(Acquire);
        for _ in 0..ATTEMPTS {
            if is_claimed() {
                return None;
            }
            match slot.pg.try_write() {
                Ok(pg) => return (pg.is_some() && !is_claimed()).then_some(PgMut(pg)),
                Err(TryLockError::WouldBlock) => std::hint::spin_loop(),
                Err(TryLockError::Poisoned(_)) => return None,
            }
        }
        None
    }
}

/// A PG that nobody changes meanwhile.
#[derive(Debug)]
pub struct PgRef<'a>(RwLockReadGuard<'a, Option<Pg>>);

/// A PG that nobody else uses meanwhile.
#[derive(Debug)]
pub(crate) struct PgMut<'a>(RwLockWriteGuard<'a, Option<Pg>>);

impl Deref for PgRef<'_> {
    type Target = Pg;

    fn deref(&self) -> &Pg {
        self.0.as_ref().expect(IS_HERE)
    }
}

impl Deref for PgMut<'_> {
    type Target = Pg;

    fn deref(&self) -> &Pg {
        self.0.as_ref().expect(IS_HERE)
    }
}

impl DerefMut for PgMut<'_> {
    fn deref_mut(&mut self) -> &mut Pg {
        self.0.as_mut().expect(IS_HERE)
    }
}

#[cfg(test)]
mod tests {
    use node::{Input, Node as _, Output};
    use types::PgId;

    use super::*;
    use crate::Osd;
    use crate::context::Cx;
    use crate::testing::{at, learn, osd, with_pool};

    fn id() -> SpgId {
        PgId::new(1, 0).into()
    }

    /// An OSD that has just got a PG.
    fn osd_with_pg() -> (Osd, os::MemStore) {
        let (osd, store) = osd();
        let (mut osd, _) = learn(osd, &store, with_pool(), 1);
        let map = osd.maps.as_ref().unwrap().current().clone();
        let pg = Pg::placeholder(id(), &mut osd.env(&Cx { now: at(1), store: &store, out: &mut Vec::new() }, &map));
        osd.pgs.insert(id(), pg);
        osd.pg_cfg.pgs = 1;
        osd.plan_tick(at(1));
        (osd, store)
    }

    #[test]
    fn a_shard_gets_a_pg_unless_it_is_claimed_busy_or_gone() {
        let mut pgs = osd_with_pg().0.pgs;
        let shared = pgs.share();
        assert!(shared.try_get(id()).is_none());
        pgs.release();
        pgs.inspect().for_each(drop);
        assert!(shared.try_get(id()).is_some_and(|_held| shared.try_get(id()).is_none()));
        drop(pgs.get(&id()));
        assert!(shared.try_get(id()).is_none());
        pgs.remove(&id());
        pgs.release();
        assert!(shared.try_get(id()).is_none());
    }

    #[test]
    fn a_pg_stays_claimed_until_the_store_has_its_transaction() {
        let (mut osd, store) = osd_with_pg();
        let (shared, mut out) = (osd.pgs.share(), Vec::new());
        let inc = osdmap::Incremental::new(types::Uuid::default(), 3);
        let maps = messages::MOSDMap {
            incremental_maps: [(3, denc::to_bytes(&inc, types::features::ALL))].into(),
            newest_map: 3,
            ..Default::default()
        };
        let (conn, via) = (node::ConnId(1), node::Endpoint::Cluster);
        let peer = crate::testing::peer(types::EntityName::osd(1), "allow *");
        osd.handle(at(1), &store, Input::Connected { conn, via, peer, incoming: true }, &mut Vec::new());
        assert!(shared.try_get(id()).is_some());
        osd.handle(at(1), &store, Input::Message { conn, via, msg: maps.into() }, &mut out);
        assert!(out.iter().any(|output| matches!(output, Output::Submit { .. })));
        assert!(shared.try_get(id()).is_none());
        osd.handle(at(1), &store, Input::Continue, &mut Vec::new());
        assert!(shared.try_get(id()).is_some());
    }
}
