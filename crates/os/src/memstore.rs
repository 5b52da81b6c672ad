//! The reference model of a store, in memory. It defines what every transaction and every read means.
//!
//! Invariants:
//! - Data is kept in pages of 4 KiB; missing pages are holes. Bytes of a page beyond the object's size are zero. Pages that
//!   a write fills are not copied: all stores to which the same transaction is applied share them.
//! - A transaction is applied completely or, if any change is refused, not at all.
//! - The objects of all PGs of a pool are in one map; a PG's collection is a range of it ([`Coll::bounds`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use denc::ByteStr;
use sorted::SortedMap;
use types::{GHObject, IntervalSet, PgId, PoolId, SpgId};

use crate::{
    Coll, FasterDevices, OBJECT_SIZE_MAX, ObjectRead, ObjectStat, OmapPage, PoolSpace, ReadError, Statfs, Transaction,
    TxOp,
};

const PAGE: u64 = crate::BLOCK;

/// Why a transaction was refused. That is always a bug in the core or the peer that sent it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("there is no collection {0}")]
    NoCollection(Coll),
    #[error("collection {0} exists already")]
    CollectionExists(Coll),
    #[error("collection {0} is not empty")]
    NotEmpty(Coll),
    #[error("there is no object {1} in {0} to copy from")]
    NoObject(Coll, Box<GHObject>),
    #[error("object {1} does not belong into {0}")]
    Misplaced(Coll, Box<GHObject>),
    #[error("{0} and {1} are no parts of one PG")]
    Unrelated(Coll, Coll),
    #[error("object {1} in {0} would exceed the largest size of an object")]
    TooLarge(Coll, Box<GHObject>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Object {
    size: u64,
    pages: BTreeMap<u64, Bytes>,
    attrs: SortedMap<ByteStr, Bytes>,
    omap_header: Bytes,
    omap: BTreeMap<ByteStr, Bytes>,
    /// Of its keys and values.
    omap_bytes: u64,
    /// See [`MemStore::make_data_unreadable`] and the methods after it.
    data_unreadable: bool,
    omap_unreadable: bool,
    attrs_unreadable: bool,
    /// See [`MemStore::make_block_unreadable`].
    bad_pages: BTreeSet<u64>,
}

/// Changes a page, which is copied if others share it. An empty one is new.
fn change(page: &mut Bytes, change: impl FnOnce(&mut [u8])) {
    let mut own = BytesMut::from(std::mem::take(page));
    own.resize(PAGE as usize, 0);
    change(&mut own);
    *page = own.freeze();
}

fn pair_bytes(key: &ByteStr, value: &Bytes) -> u64 {
    (key.len() + value.len()) as u64
}

impl Object {
    fn write(&mut self, mut off: u64, mut data: Bytes) {
        if !data.is_empty() {
            self.size = self.size.max(off + data.len() as u64);
        }
        while !data.is_empty() {
            let at = (off % PAGE) as usize;
            let part = data.split_to(data.len().min(PAGE as usize - at));
            let (index, len) = (off / PAGE, part.len());
            if len as u64 == PAGE {
                self.pages.insert(index, part);
                self.bad_pages.remove(&index);
            } else {
                change(self.pages.entry(index).or_default(), |page| page[at..at + len].copy_from_slice(&part));
                if at == 0 && off + len as u64 == self.size {
                    self.bad_pages.remove(&index);
                }
            }
            off += len as u64;
        }
    }

    /// Turns whole pages into holes, and zeros parts of pages.
    fn punch(&mut self, off: u64, end: u64) {
        self.pages.retain(|&i, _| !(off <= i * PAGE && (i + 1) * PAGE <= end));
        self.bad_pages.retain(|i| self.pages.contains_key(i));
        for (i, page) in self.pages.range_mut(off / PAGE..=end / PAGE) {
            let start = off.clamp(i * PAGE, (i + 1) * PAGE) - i * PAGE;
            let stop = end.clamp(i * PAGE, (i + 1) * PAGE) - i * PAGE;
            if start < stop {
                change(page, |page| page[start as usize..stop as usize].fill(0));
            }
        }
    }

    fn zero(&mut self, off: u64, len: u64) {
        self.punch(off, off + len);
        if len > 0 {
            self.size = self.size.max(off + len);
        }
    }

    fn truncate(&mut self, size: u64) {
        if size < self.size {
            self.punch(size, self.size.next_multiple_of(PAGE));
        }
        self.size = size;
        self.data_unreadable &= size > 0;
    }

    fn space(&self) -> PoolSpace {
        let allocated = self.pages.len() as u64 * PAGE;
        // Only the last page can reach beyond the object's end.
        let beyond = self.pages.last_key_value().map_or(0, |(i, _)| ((i + 1) * PAGE).saturating_sub(self.size));
        PoolSpace { allocated, stored: allocated - beyond, ..PoolSpace::default() }
    }

    fn set_key(&mut self, key: &ByteStr, value: &Bytes) {
        self.remove_key(key);
        self.omap_bytes += pair_bytes(key, value);
        self.omap.insert(key.clone(), value.clone());
    }

    fn remove_key(&mut self, key: &ByteStr) {
        self.omap_bytes -= self.omap.remove(key).map_or(0, |value| pair_bytes(key, &value));
    }

    fn metadata_bytes(&self) -> u64 {
        let attrs: u64 = self.attrs.iter().map(|(name, value)| pair_bytes(name, value)).sum();
        attrs + self.omap_header.len() as u64 + self.omap_bytes
    }

    fn read(&self, off: u64, len: u64) -> Bytes {
        let end = off.saturating_add(len).min(self.size);
        let mut out = BytesMut::zeroed(end.saturating_sub(off) as usize);
        for (i, page) in self.pages.range(off / PAGE..) {
            let (start, stop) = (off.max(i * PAGE), end.min((i + 1) * PAGE));
            if start < stop {
                let part = &page[(start - i * PAGE) as usize..(stop - i * PAGE) as usize];
                out[(start - off) as usize..(stop - off) as usize].copy_from_slice(part);
            }
        }
        out.freeze()
    }

    /// The parts of a range that lie in bad pages, as start and end.
    fn bad_ranges(&self, off: u64, len: u64) -> impl Iterator<Item = (u64, u64)> {
        let end = off.saturating_add(len).min(self.size);
        self.bad_pages
            .iter()
            .map(move |i| (off.max(i * PAGE), end.min((i + 1) * PAGE)))
            .filter(|(start, end)| start < end)
    }

    fn extents(&self, off: u64, len: u64) -> Vec<(u64, u64)> {
        let end = off.saturating_add(len).min(self.size);
        let mut out: Vec<(u64, u64)> = Vec::new();
        for i in self.pages.keys() {
            let (start, stop) = (off.max(i * PAGE), end.min((i + 1) * PAGE));
            match out.last_mut() {
                _ if start >= stop => {}
                Some(last) if last.0 + last.1 == start => last.1 += stop - start,
                _ => out.push((start, stop - start)),
            }
        }
        out
    }
}

/// The objects of all PGs of a pool.
type Objects = BTreeMap<GHObject, Arc<Object>>;

/// A store in memory. Clones share objects until they are changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemStore {
    /// The number of hash bits that identify each PG.
    colls: BTreeMap<Coll, u32>,
    rows: BTreeMap<Coll, Objects>,
    /// See [`MemStore::make_unlistable`].
    is_unlistable: bool,
    /// See [`MemStore::make_lookups_fail`].
    lookups_fail: bool,
    /// See [`MemStore::make_key_lookups_fail`].
    key_lookups_fail: bool,
    /// In bytes; `None`: as if on a disk of 10 GiB.
    size: Option<u64>,
    /// The bytes of all objects' data and metadata. An OSD asks for them before each write.
    used: (u64, u64),
}

/// The object that an op may create, change or remove, and the second one of a rename.
fn changed_by(op: &TxOp) -> [Option<(Coll, &GHObject)>; 2] {
    match op {
        TxOp::MkColl { .. } | TxOp::RmColl { .. } | TxOp::SplitColl { .. } | TxOp::MergeColl { .. } => [None, None],
        TxOp::MoveRename { coll, oid, dest_coll, dest } => {
            let (from, to) = ((row(*coll), oid), (row(*dest_coll), dest));
            [Some(from), (to != from).then_some(to)]
        }
        TxOp::Clone { coll, dest: oid, .. }
        | TxOp::CloneRange { coll, dest: oid, .. }
        | TxOp::Create { coll, oid, .. }
        | TxOp::Touch { coll, oid, .. }
        | TxOp::SetAllocHint { coll, oid, .. }
        | TxOp::Write { coll, oid, .. }
        | TxOp::Zero { coll, oid, .. }
        | TxOp::Truncate { coll, oid, .. }
        | TxOp::Remove { coll, oid, .. }
        | TxOp::SetAttrs { coll, oid, .. }
        | TxOp::SpliceAttr { coll, oid, .. }
        | TxOp::RmAttr { coll, oid, .. }
        | TxOp::RmAttrs { coll, oid, .. }
        | TxOp::OmapClear { coll, oid, .. }
        | TxOp::OmapSet { coll, oid, .. }
        | TxOp::OmapRm { coll, oid, .. }
        | TxOp::OmapRmRange { coll, oid, .. }
        | TxOp::OmapSetHeader { coll, oid, .. } => [Some((row(*coll), oid)), None],
    }
}

/// The key in `rows` for a collection's objects.
fn row(coll: Coll) -> Coll {
    match coll {
        Coll::Pg(pg) => Coll::Pg(SpgId { pgid: PgId::new(pg.pgid.pool, 0), shard: pg.shard }),
        other => other,
    }
}

impl MemStore {
    pub fn new() -> Self {
        Self::default()
    }

    /// As if on a disk with this many bytes, which only [`ObjectRead::statfs`] shows.
    pub fn with_size(size: u64) -> Self {
        Self { size: Some(size), ..Self::default() }
    }

    pub fn set_size(&mut self, size: u64) {
        self.size = Some(size);
    }

    /// Applies a transaction completely, or not at all.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn apply(&mut self, txn: &Transaction) -> Result<(), ApplyError> {
        let mut next = self.clone();
        txn.ops.iter().try_for_each(|op| next.apply_op(op))?;
        *self = next;
        Ok(())
    }

    /// As [`Self::apply`], but much cheaper: after an error the store is left in an undefined state. For callers that
    /// cannot continue then.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn apply_in_place(&mut self, txn: &Transaction) -> Result<(), ApplyError> {
        txn.ops.iter().try_for_each(|op| self.apply_op(op))
    }

    /// Makes reads of an object's data fail until it is emptied, as a bad sector does. For tests.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn make_data_unreadable(&mut self, coll: Coll, oid: &GHObject) -> Result<(), ApplyError> {
        let object = self.find(coll, oid)?.ok_or_else(|| ApplyError::NoObject(coll, oid.clone().into()))?;
        object.data_unreadable = true;
        Ok(())
    }

    /// The same for the block at `off`, unless it is a hole, until all of it is overwritten. Later clones inherit the damage.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn make_block_unreadable(&mut self, coll: Coll, oid: &GHObject, off: u64) -> Result<(), ApplyError> {
        let object = self.find(coll, oid)?.ok_or_else(|| ApplyError::NoObject(coll, oid.clone().into()))?;
        object.bad_pages.extend(Some(off / PAGE).filter(|page| object.pages.contains_key(page)));
        Ok(())
    }

    /// The same for its omap.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn make_omap_unreadable(&mut self, coll: Coll, oid: &GHObject) -> Result<(), ApplyError> {
        let object = self.find(coll, oid)?.ok_or_else(|| ApplyError::NoObject(coll, oid.clone().into()))?;
        object.omap_unreadable = true;
        Ok(())
    }

    /// The same for its single attributes.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn make_attrs_unreadable(&mut self, coll: Coll, oid: &GHObject) -> Result<(), ApplyError> {
        let object = self.find(coll, oid)?.ok_or_else(|| ApplyError::NoObject(coll, oid.clone().into()))?;
        object.attrs_unreadable = true;
        Ok(())
    }

    /// Makes all lists of objects fail, or ends that.
    pub fn make_unlistable(&mut self, yes: bool) {
        self.is_unlistable = yes;
    }

    /// Makes it fail to return the size or the attributes of any object, even one that does not exist, or ends that.
    pub fn make_lookups_fail(&mut self, yes: bool) {
        self.lookups_fail = yes;
    }

    /// Makes it fail to return single omap keys, while ranges of them can be read; or ends that.
    pub fn make_key_lookups_fail(&mut self, yes: bool) {
        self.key_lookups_fail = yes;
    }

    fn look_up_attrs(&self, coll: Coll, oid: &GHObject) -> Result<Option<&SortedMap<ByteStr, Bytes>>, ReadError> {
        match self.look_up(coll, oid)? {
            Some(o) if o.attrs_unreadable => Err(ReadError::Io {
                coll,
                oid: oid.clone().into(),
                off: 0,
                why: "the attributes cannot be read".into(),
            }),
            found => Ok(found.map(|o| &o.attrs)),
        }
    }

    fn look_up(&self, coll: Coll, oid: &GHObject) -> Result<Option<&Object>, ReadError> {
        match self.lookups_fail {
            true => Err(ReadError::Io { coll, oid: oid.clone().into(), off: 0, why: "unreadable index".to_owned() }),
            false => Ok(self.object(coll, oid)),
        }
    }

    fn bits(&self, coll: Coll) -> Result<u32, ApplyError> {
        self.colls.get(&coll).copied().ok_or(ApplyError::NoCollection(coll))
    }

    fn row_mut(&mut self, coll: Coll) -> Result<&mut Objects, ApplyError> {
        self.bits(coll)?;
        Ok(self.rows.entry(row(coll)).or_default())
    }

    /// The map for an object to be created.
    fn place_mut(&mut self, coll: Coll, oid: &GHObject) -> Result<&mut Objects, ApplyError> {
        if !coll.holds(self.bits(coll)?, oid) {
            return Err(ApplyError::Misplaced(coll, oid.clone().into()));
        }
        self.row_mut(coll)
    }

    fn objects(&self, coll: Coll) -> impl Iterator<Item = (&GHObject, &Arc<Object>)> {
        let found = self.colls.get(&coll).zip(self.rows.get(&row(coll)));
        found.into_iter().flat_map(move |(bits, row)| {
            let (first, end) = coll.bounds(*bits);
            row.range(first..end)
        })
    }

    /// The object, created if necessary. Refused if it would extend beyond the maximum size.
    fn make(&mut self, coll: Coll, oid: &GHObject, end: Option<u64>) -> Result<&mut Object, ApplyError> {
        if end.is_none_or(|end| end > OBJECT_SIZE_MAX) {
            return Err(ApplyError::TooLarge(coll, oid.clone().into()));
        }
        Ok(Arc::make_mut(self.place_mut(coll, oid)?.entry(oid.clone()).or_default()))
    }

    /// The object, if it exists.
    fn peek(&self, coll: Coll, oid: &GHObject) -> Result<Option<&Arc<Object>>, ApplyError> {
        let bits = self.bits(coll)?;
        Ok(self.rows.get(&row(coll)).and_then(|r| r.get(oid)).filter(|_| coll.holds(bits, oid)))
    }

    /// The object, if it exists, to be changed.
    fn find(&mut self, coll: Coll, oid: &GHObject) -> Result<Option<&mut Object>, ApplyError> {
        if self.peek(coll, oid)?.is_none() {
            return Ok(None);
        }
        Ok(self.row_mut(coll)?.get_mut(oid).map(Arc::make_mut))
    }

    fn source(&mut self, coll: Coll, oid: &GHObject) -> Result<Arc<Object>, ApplyError> {
        let missing = || ApplyError::NoObject(coll, oid.clone().into());
        self.peek(coll, oid)?.cloned().ok_or_else(missing)
    }

    fn apply_op(&mut self, op: &TxOp) -> Result<(), ApplyError> {
        let used = |store: &Self| {
            let objects = changed_by(op).into_iter().flatten().filter_map(|(row, oid)| store.rows.get(&row)?.get(oid));
            objects.fold((0, 0), |(data, metadata), o| (data + o.space().stored, metadata + o.metadata_bytes()))
        };
        let before = used(self);
        self.change(op)?;
        let after = used(self);
        self.used = (self.used.0 + after.0 - before.0, self.used.1 + after.1 - before.1);
        Ok(())
    }

    fn change(&mut self, op: &TxOp) -> Result<(), ApplyError> {
        match op {
            TxOp::MkColl { coll, bits } => {
                if self.colls.contains_key(coll) {
                    return Err(ApplyError::CollectionExists(*coll));
                }
                self.colls.insert(*coll, *bits);
            }
            TxOp::RmColl { coll } => {
                self.bits(*coll)?;
                if self.objects(*coll).next().is_some() {
                    return Err(ApplyError::NotEmpty(*coll));
                }
                self.colls.remove(coll);
            }
            TxOp::SplitColl { coll, bits, rem, dest } => {
                self.bits(*coll)?;
                self.bits(*dest)?;
                if !dest.ends_in(*bits, *rem) || !coll.is_sibling(*dest, 0) {
                    return Err(ApplyError::Unrelated(*coll, *dest));
                }
                self.colls.insert(*coll, *bits);
                self.colls.insert(*dest, *bits);
            }
            TxOp::MergeColl { coll, dest, bits } => {
                self.bits(*dest)?;
                self.bits(*coll)?;
                if coll == dest || !coll.is_sibling(*dest, *bits) {
                    return Err(ApplyError::Unrelated(*coll, *dest));
                }
                self.colls.remove(coll);
                self.colls.insert(*dest, *bits);
            }
            TxOp::Create { coll, oid } | TxOp::Touch { coll, oid } | TxOp::SetAllocHint { coll, oid, .. } => {
                self.make(*coll, oid, Some(0))?;
            }
            TxOp::Write { coll, oid, off, data, .. } => {
                self.make(*coll, oid, off.checked_add(data.len() as u64))?.write(*off, data.clone());
            }
            TxOp::Zero { coll, oid, off, len } => {
                self.make(*coll, oid, off.checked_add(*len))?.zero(*off, *len);
            }
            TxOp::Truncate { coll, oid, size } => self.make(*coll, oid, Some(*size))?.truncate(*size),
            TxOp::Remove { coll, oid } => {
                if self.peek(*coll, oid)?.is_some() {
                    self.row_mut(*coll)?.remove(oid);
                }
            }
            TxOp::SetAttrs { coll, oid, attrs } => {
                let attrs = attrs.iter().map(|(k, v)| (k.clone(), v.clone()));
                self.make(*coll, oid, Some(0))?.attrs.extend(attrs);
            }
            TxOp::SpliceAttr { coll, oid, name, splices } => {
                if let Some(object) = self.find(*coll, oid)?
                    && let Some(value) = object.attrs.remove(name).and_then(|value| crate::spliced(value, splices))
                {
                    object.attrs.insert(name.clone(), value);
                }
            }
            TxOp::RmAttr { coll, oid, name } => {
                self.find(*coll, oid)?.map(|o| o.attrs.remove(name));
            }
            TxOp::RmAttrs { coll, oid } => {
                self.find(*coll, oid)?.map(|o| std::mem::take(&mut o.attrs));
            }
            TxOp::Clone { coll, oid, dest } => {
                let copy = self.source(*coll, oid)?;
                self.place_mut(*coll, dest)?.insert(dest.clone(), copy);
            }
            TxOp::CloneRange { coll, oid, dest, off, len, dest_off } => {
                let source = self.source(*coll, oid)?;
                let dest = self.make(*coll, dest, dest_off.checked_add(*len))?;
                dest.zero(*dest_off, *len);
                for (start, n) in source.extents(*off, *len) {
                    dest.write(dest_off + (start - off), source.read(start, n));
                }
                for (start, end) in source.bad_ranges(*off, *len) {
                    dest.bad_pages.extend([start, end - 1].map(|at| (dest_off + (at - off)) / PAGE));
                }
            }
            TxOp::OmapClear { coll, oid } => {
                if let Some(o) = self.find(*coll, oid)? {
                    o.omap.clear();
                    o.omap_bytes = 0;
                    o.omap_header.clear();
                }
            }
            TxOp::OmapSet { coll, oid, keys } => {
                let o = self.make(*coll, oid, Some(0))?;
                keys.iter().for_each(|(key, value)| o.set_key(key, value));
            }
            TxOp::OmapRm { coll, oid, keys } => {
                if let Some(o) = self.find(*coll, oid)? {
                    keys.iter().for_each(|key| o.remove_key(key));
                }
            }
            TxOp::OmapRmRange { coll, oid, first, last } => {
                if let Some(o) = self.find(*coll, oid)? {
                    o.omap.retain(|k, _| k < first || k >= last);
                    o.omap_bytes = o.omap.iter().map(|(key, value)| pair_bytes(key, value)).sum();
                }
            }
            TxOp::OmapSetHeader { coll, oid, header } => {
                self.make(*coll, oid, Some(0))?.omap_header = header.clone();
            }
            TxOp::MoveRename { coll, oid, dest_coll, dest } => {
                self.bits(*dest_coll)?;
                if self.peek(*coll, oid)?.is_some() {
                    self.place_mut(*dest_coll, dest)?;
                    let object = self.row_mut(*coll)?.remove(oid).expect("just found");
                    self.place_mut(*dest_coll, dest)?.insert(dest.clone(), object);
                }
            }
        }
        Ok(())
    }

    fn object(&self, coll: Coll, oid: &GHObject) -> Option<&Object> {
        self.peek(coll, oid).ok()?.map(|o| &**o)
    }

    /// The object, if its omap can be read.
    fn omap_of(&self, coll: Coll, oid: &GHObject) -> Result<Option<&Object>, ReadError> {
        match self.object(coll, oid) {
            Some(o) if o.omap_unreadable => {
                Err(ReadError::Io { coll, oid: Box::new(oid.clone()), off: 0, why: "a bad row of its omap".into() })
            }
            found => Ok(found),
        }
    }
}

impl ObjectRead for MemStore {
    fn statfs(&self) -> Statfs {
        let total = self.size.unwrap_or(10 << 30);
        let (stored, internal_metadata) = self.used;
        let available = total.saturating_sub(stored + internal_metadata);
        Statfs { total, available, allocated: stored, stored, internal_metadata, ..Statfs::default() }
    }

    fn faster_devices(&self) -> FasterDevices {
        FasterDevices::default()
    }

    fn space_by_pool(&self) -> SortedMap<PoolId, PoolSpace> {
        let mut pools: SortedMap<PoolId, PoolSpace> = SortedMap::new();
        for (row, objects) in &self.rows {
            let (Coll::Pg(pg) | Coll::Temp(pg)) = row else { continue };
            for space in objects.values().map(|o| o.space()).filter(|s| s.allocated > 0) {
                let pool = pools.entry(pg.pgid.pool).or_default();
                pool.allocated += space.allocated;
                pool.stored += space.stored;
            }
        }
        pools
    }

    fn collections(&self) -> Vec<Coll> {
        self.colls.keys().copied().collect()
    }

    fn collection_exists(&self, coll: Coll) -> bool {
        self.colls.contains_key(&coll)
    }

    fn stat(&self, coll: Coll, oid: &GHObject) -> Result<Option<ObjectStat>, ReadError> {
        Ok(self.look_up(coll, oid)?.map(|o| ObjectStat { size: o.size }))
    }

    fn read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<Bytes>, ReadError> {
        let object = self.object(coll, oid);
        if object.is_some_and(|o| o.data_unreadable || o.bad_ranges(off, len).next().is_some()) {
            return Err(ReadError::Io { coll, oid: Box::new(oid.clone()), off, why: "bad checksum".into() });
        }
        Ok(object.map(|o| o.read(off, len)))
    }

    fn extents(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Vec<(u64, u64)>, ReadError> {
        Ok(self.object(coll, oid).map(|o| o.extents(off, len)).unwrap_or_default())
    }

    /// Finds all equal pages. A real store knows only those that were cloned. An unreadable page is shared with nothing.
    fn shared_ranges(
        &self,
        coll: Coll,
        oid: &GHObject,
        wanted: &IntervalSet,
        others: &[GHObject],
    ) -> Result<Vec<IntervalSet>, ReadError> {
        let mut found = vec![IntervalSet::new(); others.len()];
        let Some(object) = self.object(coll, oid) else { return Ok(found) };
        let is_readable = |i: &u64| !object.data_unreadable && !object.bad_pages.contains(i);
        for i in crate::blocks_touched(wanted, object.size).filter(|i| object.pages.contains_key(i) && is_readable(i)) {
            let shared_len = |other| {
                let other = self.object(coll, other).filter(|o| o.pages.get(&i) == object.pages.get(&i))?;
                crate::shareable_len(i, object.size, other.size)
            };
            if let Some((ranges, len)) = found.iter_mut().zip(others).find_map(|(set, o)| Some((set, shared_len(o)?))) {
                ranges.insert(i * PAGE, len);
            }
        }
        Ok(found)
    }

    fn attr(&self, coll: Coll, oid: &GHObject, name: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.look_up_attrs(coll, oid)?.and_then(|attrs| attrs.get(name).cloned()))
    }

    fn attrs(&self, coll: Coll, oid: &GHObject) -> Result<Option<SortedMap<ByteStr, Bytes>>, ReadError> {
        Ok(self.look_up_attrs(coll, oid)?.cloned())
    }

    fn omap_header(&self, coll: Coll, oid: &GHObject) -> Result<Bytes, ReadError> {
        Ok(self.omap_of(coll, oid)?.map(|o| o.omap_header.clone()).unwrap_or_default())
    }

    fn omap_values(
        &self,
        coll: Coll,
        oid: &GHObject,
        keys: &[ByteStr],
    ) -> Result<SortedMap<ByteStr, Bytes>, ReadError> {
        if self.key_lookups_fail {
            return Err(ReadError::Io { coll, oid: oid.clone().into(), off: 0, why: "unreadable key".to_owned() });
        }
        let Some(o) = self.omap_of(coll, oid)? else { return Ok(SortedMap::new()) };
        Ok(keys.iter().filter_map(|k| Some((k.clone(), o.omap.get(k)?.clone()))).collect())
    }

    fn omap_between(
        &self,
        coll: Coll,
        oid: &GHObject,
        after: Option<&[u8]>,
        before: Option<&[u8]>,
        max: usize,
    ) -> Result<(Vec<(ByteStr, Bytes)>, bool), ReadError> {
        use std::ops::Bound::{Excluded, Unbounded};
        let Some(o) = self.omap_of(coll, oid)? else { return Ok((Vec::new(), false)) };
        let rest = o.omap.range::<[u8], _>((after.map_or(Unbounded, Excluded), Unbounded));
        let mut rest = rest.take_while(|(key, _)| before.is_none_or(|before| key.as_bytes() < before));
        let mut page = OmapPage::new(max);
        let _ = rest.try_for_each(|(key, value)| page.add(key.as_bytes(), value));
        Ok(page.finish())
    }

    fn list(&self, coll: Coll, from: &GHObject, max: usize) -> Result<(Vec<GHObject>, Option<GHObject>), ReadError> {
        if self.is_unlistable {
            let oid = Box::new(from.clone());
            return Err(ReadError::Io { coll, oid, off: 0, why: "unreadable index".to_owned() });
        }
        let Some((bits, objects)) = self.colls.get(&coll).zip(self.rows.get(&row(coll))) else {
            return Ok((Vec::new(), None));
        };
        let (first, end) = coll.bounds(*bits);
        let first = first.max(from.clone()).min(end.clone());
        let mut rest = objects.range(first..end);
        let page = rest.by_ref().take(max).map(|(oid, _)| oid.clone()).collect();
        Ok((page, rest.next().map(|(oid, _)| oid.clone())))
    }
}
