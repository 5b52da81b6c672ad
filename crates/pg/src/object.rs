//! Object contexts: what the primary keeps in memory of objects that ops touch, and the locks on them.
//!
//! Invariants:
//! - A context says what the newest *submitted* transaction made of the object, committed or not:
//!   whoever submits a [`crate::ops::WriteSet`] puts its contexts here in the same step.
//! - Contexts outlive nothing: an interval change clears them all ([`ObjectContexts::clear`]), a push
//!   that replaces an object forgets its own ([`ObjectContexts::forget`]).

use std::sync::Arc;

use denc::from_bytes;
use foldhash::HashMap;
use os::{Coll, ObjectRead, ReadError};
use types::{EVersion, GHObject, HObject, ObjectInfo, SnapSet};

/// `OI_ATTR`: the attribute that holds the object's `object_info_t`.
pub const OI_ATTR: &str = "_";
/// `SS_ATTR`: the attribute of a head that holds its `SnapSet`.
pub const SS_ATTR: &str = "snapset";

/// `ObjectState`: whether the object exists, and its info.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectState {
    pub exists: bool,
    pub oi: ObjectInfo,
}

/// `ObjectContext` without its locks and watchers (see [`ObjectContexts::rw`], `crate::watch`).
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectContext {
    pub obs: ObjectState,
    /// The snapset. Only that of a head is kept up to date. Every op takes a context, and few change this.
    pub ssc: Arc<SnapSet>,
}

impl ObjectContext {
    /// One that does not exist yet.
    pub fn absent(soid: HObject) -> Self {
        let oi = ObjectInfo { soid, ..ObjectInfo::default() };
        Self { obs: ObjectState { exists: false, oi }, ssc: Arc::default() }
    }

    /// Approximate memory use.
    fn mem_bytes(&self) -> usize {
        let ranges: usize = self.ssc.clone_overlap.values().map(|overlap| overlap.num_intervals()).sum();
        let snaps: usize = self.ssc.clone_snaps.values().map(Vec::len).sum();
        CONTEXT_BYTES + self.ssc.clones.len() * CLONE_BYTES + (ranges + snaps) * ITEM_BYTES
    }
}

/// How an op must be ordered against others on its object (Ceph: `RWState`). Writes are pipelined. Reads wait for
/// writes that have not committed everywhere, so that none sees what may yet be lost; so does a write that depends on
/// data that it reads, unless it can follow them (`crate::pipelining`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    None,
    Read,
    Write,
    Exclusive,
}

/// The ops that hold a lock on an object: how many, and which kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum RwState {
    #[default]
    Free,
    Readers(u32),
    Writers(u32),
    Exclusive,
}

impl RwState {
    fn taken(self, lock: Lock) -> Option<Self> {
        match (self, lock) {
            (held, Lock::None) => Some(held),
            (Self::Free, Lock::Read) => Some(Self::Readers(1)),
            (Self::Readers(n), Lock::Read) => Some(Self::Readers(n + 1)),
            (Self::Free, Lock::Write) => Some(Self::Writers(1)),
            (Self::Writers(n), Lock::Write) => Some(Self::Writers(n + 1)),
            (Self::Free, Lock::Exclusive) => Some(Self::Exclusive),
            _ => None,
        }
    }

    fn released(self, lock: Lock) -> Self {
        match (self, lock) {
            (held, Lock::None) => held,
            (Self::Readers(1), Lock::Read) | (Self::Writers(1), Lock::Write) | (Self::Exclusive, Lock::Exclusive) => {
                Self::Free
            }
            (Self::Readers(n), Lock::Read) => Self::Readers(n - 1),
            (Self::Writers(n), Lock::Write) => Self::Writers(n - 1),
            (held, lock) => panic!("released {lock:?}, but the object is {held:?}"),
        }
    }
}

#[derive(Debug, Default)]
struct Slot {
    /// `None` while only a lock is held.
    context: Option<ObjectContext>,
    rw: RwState,
}

/// About the memory of a context without clones.
const CONTEXT_BYTES: usize = 512;
/// What a snapset needs for a clone besides its lists, and for an item in these.
const CLONE_BYTES: usize = 136;
const ITEM_BYTES: usize = 16;

/// The contexts of one PG, loaded from the store on first use, and the locks on its objects.
#[derive(Debug, Default)]
pub struct ObjectContexts {
    // Never iterated where order could be seen.
    slots: HashMap<HObject, Slot>,
    /// For how many contexts without clones there is memory.
    limit: usize,
    /// The memory of those that were added since idle ones were last dropped, …
    added_bytes: usize,
    /// … how many were in use then, and how many of these were clones.
    in_use: usize,
    clones_in_use: usize,
    /// See [`Self::snapsets_sent_after`]. `None` until the next op.
    snapsets_sent_after: Option<EVersion>,
}

impl ObjectContexts {
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    /// Sets how many idle contexts are kept at most. Those with many clones count several times.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// The context of `soid`, read from the store unless it is here; one that does not exist if the
    /// store has no such object.
    ///
    /// # Errors
    /// If the store cannot read it, or what it holds is not an `object_info_t`.
    pub fn load(
        &mut self,
        store: &dyn ObjectRead,
        coll: Coll,
        soid: &HObject,
    ) -> Result<&mut ObjectContext, ReadError> {
        // Two look-ups instead of a match: the borrow checker does not let an early return keep the first.
        if self.slots.get(soid).is_none_or(|s| s.context.is_none()) {
            self.make_room();
            let context = read_context(store, coll, soid)?;
            self.added_bytes += context.mem_bytes();
            return Ok(self.slots.entry(soid.clone()).or_default().context.insert(context));
        }
        Ok(self.slots.get_mut(soid).and_then(|s| s.context.as_mut()).expect("it was just found"))
    }

    /// The context if it is here.
    pub fn get(&self, soid: &HObject) -> Option<&ObjectContext> {
        self.slots.get(soid)?.context.as_ref()
    }

    /// Replaces the context.
    pub fn put(&mut self, context: ObjectContext) {
        let bytes = context.mem_bytes();
        match self.slots.get_mut(&context.obs.oi.soid) {
            Some(slot) => {
                let before = slot.context.replace(context).map_or(0, |before| before.mem_bytes());
                self.added_bytes += bytes.saturating_sub(before);
            }
            None => {
                self.make_room();
                self.added_bytes += bytes;
                let soid = context.obs.oi.soid.clone();
                self.slots.insert(soid, Slot { context: Some(context), rw: RwState::Free });
            }
        }
    }

    /// Takes the lock if no op holds another kind.
    pub fn try_lock(&mut self, soid: &HObject, lock: Lock) -> bool {
        if lock == Lock::None {
            return true;
        }
        match self.slots.get_mut(soid) {
            Some(slot) => slot.rw.taken(lock).map(|rw| slot.rw = rw).is_some(),
            None => {
                let rw = RwState::Free.taken(lock).expect("a free object can be locked");
                self.slots.insert(soid.clone(), Slot { context: None, rw });
                true
            }
        }
    }

    /// Releases a lock that [`Self::try_lock`] took. True if the object is free now, so that ops that wait for it can
    /// be retried.
    pub fn unlock(&mut self, soid: &HObject, lock: Lock) -> bool {
        if lock == Lock::None {
            return false;
        }
        let slot = self.slots.get_mut(soid).expect("a locked object has a slot");
        slot.rw = slot.rw.released(lock);
        let free = slot.rw == RwState::Free;
        if free && slot.context.is_none() {
            self.slots.remove(soid);
        }
        // If only one object is used, its clones are in use whenever there is a need for room.
        if free && self.clones_in_use > self.limit {
            self.drop_idle();
        }
        free
    }

    /// Turns the exclusive lock on an object into a lock for writing.
    pub fn share_with_writers(&mut self, soid: &HObject) {
        let slot = self.slots.get_mut(soid).expect("a locked object has a slot");
        assert_eq!(slot.rw, RwState::Exclusive);
        slot.rw = RwState::Writers(1);
    }

    /// Whether the object is locked by writes that others may join.
    pub fn has_writers(&self, soid: &HObject) -> bool {
        self.slots.get(soid).is_some_and(|s| matches!(s.rw, RwState::Writers(_)))
    }

    /// Whether a read would get its lock.
    pub fn is_readable(&self, soid: &HObject) -> bool {
        self.slots.get(soid).is_none_or(|s| s.rw.taken(Lock::Read).is_some())
    }

    /// Whether an op holds a lock on the object.
    pub fn is_locked(&self, soid: &HObject) -> bool {
        self.slots.get(soid).is_some_and(|s| s.rw != RwState::Free)
    }

    /// Every head with clones and a later version has the snapset that our writes have sent to all members.
    pub fn snapsets_sent_after(&mut self, last_update: EVersion) -> EVersion {
        *self.snapsets_sent_after.get_or_insert(last_update)
    }

    /// Makes the next write to each object send its whole snapset.
    pub fn resend_snapsets(&mut self) {
        self.snapsets_sent_after = None;
    }

    /// Drops the context of an object that was changed otherwise than by an op. Locks stay.
    pub fn forget(&mut self, soid: &HObject) {
        self.resend_snapsets();
        if let Some(slot) = self.slots.get_mut(soid) {
            slot.context = None;
            if slot.rw == RwState::Free {
                self.slots.remove(soid);
            }
        }
    }

    /// Drops everything, including locks: the interval is over, and with it all ops under way.
    pub fn clear(&mut self) {
        self.slots.clear();
        self.resend_snapsets();
    }

    /// Seldom enough to take constant time for each context that was added.
    fn make_room(&mut self) {
        if self.added_bytes >= self.limit.max(self.in_use).saturating_mul(CONTEXT_BYTES) {
            self.drop_idle();
        }
    }

    /// All of them at once, so that it does not depend on the map's order.
    fn drop_idle(&mut self) {
        let rest = self.slots.drain().filter(|(soid, slot)| slot.rw != RwState::Free || soid.is_snap());
        let (locked, mut clones): (Vec<_>, Vec<_>) = rest.partition(|(_, slot)| slot.rw != RwState::Free);
        self.slots.shrink_to(self.limit);
        self.slots.extend(locked);
        // The store may not show the write yet that holds the lock of their head.
        clones.retain(|(clone, _)| self.is_locked(&clone.head()));
        self.clones_in_use = clones.len();
        self.slots.extend(clones);
        (self.added_bytes, self.in_use) = (0, self.slots.len());
    }
}

/// The `object_info_t` of an object, if it is there.
///
/// # Errors
/// If the store cannot read it, or it does not decode.
pub fn read_object_info(store: &dyn ObjectRead, coll: Coll, oid: &GHObject) -> Result<Option<ObjectInfo>, ReadError> {
    let Some(raw) = store.attr(coll, oid, OI_ATTR.as_bytes())? else { return Ok(None) };
    from_bytes(raw).map(Some).map_err(|why| ReadError::Io {
        coll,
        oid: Box::new(oid.clone()),
        off: 0,
        why: format!("attribute {OI_ATTR}: {why}"),
    })
}

fn read_context(store: &dyn ObjectRead, coll: Coll, soid: &HObject) -> Result<ObjectContext, ReadError> {
    let oid = GHObject::from(soid.clone());
    let damaged = |name: &str, why: &dyn std::fmt::Display| ReadError::Io {
        coll,
        oid: Box::new(oid.clone()),
        off: 0,
        why: format!("attribute {name}: {why}"),
    };
    // Every object has an info, and every head a snapset: an object that lost them must not be taken for a new one.
    const GONE: &str = "is gone";
    let Some(raw) = store.attr(coll, &oid, OI_ATTR.as_bytes())? else {
        return match store.stat(coll, &oid)? {
            Some(_) => Err(damaged(OI_ATTR, &GONE)),
            None => Ok(ObjectContext::absent(soid.clone())),
        };
    };
    let oi: ObjectInfo = from_bytes(raw).map_err(|e| damaged(OI_ATTR, &e))?;
    if oi.soid != *soid {
        return Err(damaged(OI_ATTR, &format!("is that of {}", oi.soid)));
    }
    let ssc = match soid.is_head() {
        true => match store.attr(coll, &oid, SS_ATTR.as_bytes())? {
            Some(raw) => from_bytes(raw).map_err(|e| damaged(SS_ATTR, &e))?,
            None => return Err(damaged(SS_ATTR, &GONE)),
        },
        false => SnapSet::default(),
    };
    Ok(ObjectContext { obs: ObjectState { exists: true, oi }, ssc: Arc::new(ssc) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(n: u32) -> HObject {
        HObject { oid: n.to_string().into(), snap: types::SNAP_HEAD, ..HObject::default() }
    }

    #[test]
    fn fewer_contexts_are_kept_if_they_have_many_clones() {
        let most_kept = |clones| {
            let mut contexts = ObjectContexts { limit: 100, ..ObjectContexts::default() };
            let ssc = Arc::new(SnapSet { clones: (0..clones).collect(), ..SnapSet::default() });
            let count_after = |n| {
                contexts.put(ObjectContext { ssc: ssc.clone(), ..ObjectContext::absent(head(n)) });
                contexts.count()
            };
            (0..1000).map(count_after).max()
        };
        assert_eq!([0, 100].map(most_kept), [Some(100), Some(4)]);
    }

    #[test]
    fn the_clones_of_the_only_object_in_use_do_not_pile_up() {
        let mut contexts = ObjectContexts { limit: 10, ..ObjectContexts::default() };
        for snap in 1..1000 {
            assert!(contexts.try_lock(&head(0), Lock::Write));
            contexts.put(ObjectContext::absent(head(0).with_snap(snap)));
            contexts.unlock(&head(0), Lock::Write);
            assert!(contexts.count() <= 30);
        }
    }

    #[test]
    fn a_locked_head_and_its_clones_are_kept() {
        let mut contexts = ObjectContexts::default();
        assert!(contexts.try_lock(&head(0), Lock::Write));
        let family = |n| [head(n).with_snap(7), head(n)];
        (0..100).flat_map(family).for_each(|soid| contexts.put(ObjectContext::absent(soid)));
        let is_kept = |n| family(n).map(|soid| contexts.get(&soid).is_some());
        assert_eq!([0, 1].map(is_kept), [[true; 2], [false; 2]]);
    }
}
