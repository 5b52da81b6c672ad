//! The OSD maps in the store, and the OSD's superblock.
//!
//! Each epoch is stored as a full map and as the incremental that led to it, which is for peers and clients that are a
//! few epochs behind. One transaction writes both and the superblock with the range of epochs. It is submitted before
//! anything that depends on the map, and the store keeps the order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use denc::{Decoder, from_bytes, to_bytes};
use messages::{MOSDMap, OsdSuperblock};
use os::{Coll, ObjectRead, ReadError, Transaction, TxOp};
use osdmap::{Incremental, OsdMap};
use types::{Epoch, GHObject, HObject, OsdId, Uuid, features};

/// Decoded maps kept in memory.
const CACHE_MAX: usize = 64;
/// Encoded maps kept in memory. Peers and clients mostly lack the newest ones, and those that were submitted during the
/// current input cannot be read yet.
const RECENT_MAX: usize = 16;
/// The most incrementals in one message (Ceph: `osd_map_share_max_epochs`).
const SHARE_MAX: u32 = 40;
/// The same for their size. The kernel accepts no message of more than 16 MiB.
const SHARE_BYTES_MAX: u64 = 10 << 20;

/// Why a map that was received or stored cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MapError {
    #[error("reading {what} from the store")]
    Read {
        what: String,
        #[source]
        source: ReadError,
    },
    #[error("{what} does not decode")]
    Decode { what: String, source: denc::DecodeError },
    #[error("{0} is missing in the store")]
    Missing(String),
    #[error("no OSD has used this store yet: start the OSD once, and stop it again")]
    Unused,
    #[error("incremental {epoch} does not apply to map {on}: {why}")]
    Apply { epoch: Epoch, on: Epoch, why: String },
}

/// See the file's documentation.
#[derive(Debug)]
pub struct Maps {
    pub superblock: OsdSuperblock,
    current: Arc<OsdMap>,
    cache: BTreeMap<Epoch, Arc<OsdMap>>,
    /// The newest epochs, encoded: the full map, and the incremental if one was received.
    recent: BTreeMap<Epoch, (Bytes, Option<Bytes>)>,
    /// Where [`Self::trim_stragglers`] goes on.
    unsearched: Option<GHObject>,
}

fn meta_object(name: &str) -> GHObject {
    let hash = name.bytes().fold(0u32, |h, b| h.rotate_left(5) ^ u32::from(b));
    HObject { oid: name.into(), pool: -1, hash, ..HObject::default() }.into()
}

fn superblock_object() -> GHObject {
    meta_object("osd_superblock")
}

pub(crate) fn full_object(epoch: Epoch) -> GHObject {
    meta_object(&format!("osdmap.{epoch}"))
}

pub(crate) fn inc_object(epoch: Epoch) -> GHObject {
    meta_object(&format!("inc_osdmap.{epoch}"))
}

fn epoch_of(oid: &GHObject, prefix: &str) -> Option<Epoch> {
    oid.hobj.oid.to_string_lossy().strip_prefix(prefix)?.parse().ok()
}

pub(crate) fn read_whole(store: &dyn ObjectRead, oid: &GHObject) -> Result<Option<Bytes>, MapError> {
    store
        .read(Coll::Meta, oid, 0, u64::from(u32::MAX))
        .map_err(|source| MapError::Read { what: oid.hobj.oid.to_string(), source })
}

/// A full map. One that cannot be read is made again from the map before and its incremental: otherwise one bad block would keep
/// the OSD from starting, and its PGs from being exported.
pub(crate) fn read_full(store: &dyn ObjectRead, epoch: Epoch) -> Result<Option<Bytes>, MapError> {
    let read = |oid| read_whole(store, &oid).ok().flatten();
    let rebuilt = || osdmap::rebuild_full(epoch, |at| read(full_object(at)), |at| read(inc_object(at)));
    read_whole(store, &full_object(epoch)).or_else(|e| rebuilt().map(Some).ok_or(e))
}

/// Makes the superblock again from the maps, of which the newest must know the OSD. It does not say when the OSD was last up.
fn rebuild_superblock(store: &dyn ObjectRead, osd_fsid: Uuid) -> Option<OsdSuperblock> {
    let (objects, _) = store.list(Coll::Meta, &GHObject::min(), usize::MAX).ok()?;
    let epochs: BTreeSet<Epoch> = objects.iter().filter_map(|oid| epoch_of(oid, "osdmap.")).collect();
    let newest_map = *epochs.last()?;
    // An import may have left single maps that are older.
    let oldest_map = (1..=newest_map).rev().take_while(|epoch| epochs.contains(epoch)).last()?;
    let map = Maps::read(store, newest_map).ok()?;
    let new = Maps::mkfs(map.identify_osd(osd_fsid)?, map.fsid, osd_fsid).0.superblock;
    Some(OsdSuperblock { oldest_map, newest_map, current_epoch: newest_map, ..new })
}

pub(crate) fn write_superblock(superblock: &OsdSuperblock, txn: &mut Transaction) {
    write_whole(txn, superblock_object(), to_bytes(superblock, features::ALL));
}

pub(crate) fn write_whole(txn: &mut Transaction, oid: GHObject, data: Bytes) {
    txn.push(TxOp::Truncate { coll: Coll::Meta, oid: oid.clone(), size: 0 });
    txn.push(TxOp::Write { coll: Coll::Meta, oid, off: 0, data, fadvise: 0 });
}

impl Maps {
    /// Loads the superblock and the newest map; `None` if the store is empty.
    ///
    /// # Errors
    /// If the store is damaged.
    pub fn load(store: &dyn ObjectRead) -> Result<Option<Self>, MapError> {
        if !store.collection_exists(Coll::Meta) {
            return Ok(None);
        }
        let Some(raw) = read_whole(store, &superblock_object())? else { return Ok(None) };
        let superblock =
            from_bytes(raw).map_err(|source| MapError::Decode { what: "the superblock".into(), source })?;
        Self::with_superblock(store, superblock).map(Some)
    }

    /// The same for an export, which can do with a superblock that is made again. An OSD must not start with one: more than that
    /// may be lost, as in a truncated store. `uuid` is that of the store.
    pub(crate) fn load_for_export(store: &dyn ObjectRead, uuid: Uuid) -> Result<Option<Self>, MapError> {
        Self::load(store).or_else(|e| Self::with_superblock(store, rebuild_superblock(store, uuid).ok_or(e)?).map(Some))
    }

    fn new(superblock: OsdSuperblock) -> Self {
        Self { superblock, current: Arc::default(), cache: BTreeMap::new(), recent: BTreeMap::new(), unsearched: None }
    }

    fn with_superblock(store: &dyn ObjectRead, superblock: OsdSuperblock) -> Result<Self, MapError> {
        let mut maps = Self { unsearched: Some(GHObject::min()), ..Self::new(superblock) };
        if maps.superblock.current_epoch > 0 {
            maps.current = maps.get(store, maps.superblock.current_epoch)?;
        }
        Ok(maps)
    }

    /// Initializes an empty store.
    pub fn mkfs(whoami: OsdId, cluster_fsid: Uuid, osd_fsid: Uuid) -> (Self, Transaction) {
        let superblock = OsdSuperblock { cluster_fsid, whoami, osd_fsid, weight: 1.0, ..OsdSuperblock::default() };
        let maps = Self::new(superblock);
        let mut txn = Transaction::new();
        txn.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
        maps.write_superblock(&mut txn);
        (maps, txn)
    }

    pub fn write_superblock(&self, txn: &mut Transaction) {
        write_superblock(&self.superblock, txn);
    }

    /// The number of encoded maps in memory, and their size.
    pub fn memory(&self) -> (usize, usize) {
        let bytes = |(map, inc): &(Bytes, Option<Bytes>)| map.len() + inc.as_ref().map_or(0, Bytes::len);
        (self.recent.len(), self.recent.values().map(bytes).sum())
    }

    pub fn current(&self) -> &Arc<OsdMap> {
        &self.current
    }

    pub fn epoch(&self) -> Epoch {
        self.current.epoch
    }

    /// The map of a stored epoch.
    ///
    /// # Errors
    /// If it is missing or damaged.
    pub fn get(&mut self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Arc<OsdMap>, MapError> {
        if let Some(map) = self.peek(epoch) {
            return Ok(map);
        }
        let map = Arc::new(Self::read(store, epoch)?);
        self.remember(map.clone());
        Ok(map)
    }

    /// Looks up the maps that are stored now, without borrowing `self`. Those that are not in memory are read one at a time: a
    /// cluster that has been degraded for long has thousands. A damaged map is an error; one that is not stored is not.
    pub fn lookup<'a>(
        &self,
        store: &'a dyn ObjectRead,
    ) -> impl Fn(Epoch) -> Result<Option<Arc<OsdMap>>, MapError> + use<'a> {
        let (mut known, oldest) = (self.cache.clone(), self.superblock.oldest_map.max(1));
        known.insert(self.epoch(), self.current.clone());
        move |epoch| match known.get(&epoch) {
            _ if epoch < oldest => Ok(None),
            Some(map) => Ok(Some(map.clone())),
            None => match Self::read(store, epoch) {
                Err(MapError::Missing(_)) => Ok(None),
                read => read.map(|map| Some(Arc::new(map))),
            },
        }
    }

    /// The map of an epoch, if it is in memory.
    fn peek(&self, epoch: Epoch) -> Option<Arc<OsdMap>> {
        if self.current.epoch == epoch { Some(self.current.clone()) } else { self.cache.get(&epoch).cloned() }
    }

    /// Reads and decodes a stored map.
    ///
    /// # Errors
    /// If it is missing or damaged.
    pub fn read(store: &dyn ObjectRead, epoch: Epoch) -> Result<OsdMap, MapError> {
        let what = || format!("osdmap.{epoch}");
        let raw = read_full(store, epoch)?.ok_or_else(|| MapError::Missing(what()))?;
        decode_map(raw).map_err(|source| MapError::Decode { what: what(), source })
    }

    fn remember(&mut self, map: Arc<OsdMap>) {
        self.cache.insert(map.epoch, map);
        while self.cache.len() > CACHE_MAX {
            self.cache.pop_first();
        }
    }

    /// Adds the maps of a message that follow the newest one, up to the first epoch that it lacks. If `may_skip` is set,
    /// the message may begin with a later full map.
    ///
    /// # Errors
    /// If one of them does not decode or apply. Nothing is changed then.
    pub fn add(&mut self, m: &MOSDMap, may_skip: bool) -> Result<Added, MapError> {
        let (Some(first), Some(last)) = (m.first(), m.last()) else { return Ok(Added::default()) };
        let ours = self.epoch();
        if last <= ours {
            return Ok(Added::default());
        }
        let mut next = ours + 1;
        if first > next {
            if !may_skip || !m.maps.contains_key(&first) {
                return Ok(Added { gap: true, ..Added::default() });
            }
            next = first;
        }
        let is_sent = |epoch: &Epoch| m.maps.contains_key(epoch) || m.incremental_maps.contains_key(epoch);
        let newest = (next..=last).take_while(is_sent).last();
        let mut added = Added { gap: newest != Some(last), ..Added::default() };
        let Some(last) = newest else { return Ok(added) };
        let mut encoded = Vec::new();
        let mut map = self.current.clone();
        for epoch in next..=last {
            let (new, full, inc) = one_map(&map, epoch, m)?;
            if let Some(inc) = &inc {
                write_whole(&mut added.txn, inc_object(epoch), inc.clone());
            }
            write_whole(&mut added.txn, full_object(epoch), full.clone());
            encoded.push((epoch, (full, inc)));
            map = Arc::new(new);
            added.maps.push(map.clone());
        }
        if self.superblock.oldest_map == 0 || next > ours + 1 {
            self.superblock.oldest_map = next;
            self.unsearched = Some(GHObject::min());
        }
        self.superblock.newest_map = last;
        self.superblock.current_epoch = last;
        self.write_superblock(&mut added.txn);
        for map in &added.maps {
            self.remember(map.clone());
        }
        self.recent.extend(encoded);
        while self.recent.len() > RECENT_MAX {
            self.recent.pop_first();
        }
        self.current = map;
        Ok(added)
    }

    /// Deletes maps before `bound`, a limited number per call.
    pub fn trim(&mut self, bound: Epoch) -> Option<Transaction> {
        /// More than a message from a monitor adds.
        const MAX_PER_CALL: u32 = 50;
        let oldest = self.superblock.oldest_map;
        let end = bound.min(self.epoch()).min(oldest + MAX_PER_CALL);
        if oldest == 0 || end <= oldest {
            return None;
        }
        let mut txn = Transaction::new();
        for epoch in oldest..end {
            txn.push(TxOp::Remove { coll: Coll::Meta, oid: full_object(epoch) });
            txn.push(TxOp::Remove { coll: Coll::Meta, oid: inc_object(epoch) });
        }
        self.superblock.oldest_map = end;
        self.write_superblock(&mut txn);
        Some(txn)
    }

    /// Deletes some of the maps that a gap or an import has left before the oldest one, once no PG `needs` them.
    pub fn trim_stragglers(&mut self, store: &dyn ObjectRead, needs: Epoch) -> Option<Transaction> {
        const LISTED_PER_CALL: usize = 100;
        let oldest = self.superblock.oldest_map;
        let from = self.unsearched.take_if(|_| needs >= oldest)?;
        let objects;
        (objects, self.unsearched) = store.list(Coll::Meta, &from, LISTED_PER_CALL).ok()?;
        let is_old = |oid: &GHObject| {
            ["osdmap.", "inc_osdmap."].iter().any(|prefix| epoch_of(oid, prefix).is_some_and(|epoch| epoch < oldest))
        };
        let ops: Vec<_> =
            objects.into_iter().filter(is_old).map(|oid| TxOp::Remove { coll: Coll::Meta, oid }).collect();
        (!ops.is_empty()).then_some(Transaction { ops })
    }

    /// The message for a peer that has epoch `since`: the incrementals that it lacks, or the newest full map if they
    /// are too many, too large or no longer stored. `oldest` is the oldest map that the monitors have.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn share(&self, store: &dyn ObjectRead, since: Epoch, oldest: Epoch) -> Result<MOSDMap, MapError> {
        let empty = || MOSDMap {
            fsid: self.superblock.cluster_fsid,
            oldest_map: oldest,
            newest_map: self.superblock.newest_map,
            ..MOSDMap::default()
        };
        let full = |epoch| self.full(store, epoch)?.ok_or_else(|| MapError::Missing(format!("osdmap.{epoch}")));
        let newest = self.epoch();
        // The full map is sent alone, because the kernel's client ignores incrementals in the same message. An OSD
        // requests the epochs in between from the monitors.
        let only_newest = || Ok(MOSDMap { maps: [(newest, full(newest)?)].into(), ..empty() });
        let from = since + 1;
        if since == 0 || from < self.superblock.oldest_map || newest - since > SHARE_MAX {
            return only_newest();
        }
        let mut m = empty();
        for epoch in from..=newest {
            // The full map also stands in for an incremental that cannot be read.
            match self.incremental(store, epoch).unwrap_or(None) {
                Some(inc) => m.incremental_maps.insert(epoch, inc),
                None => m.maps.insert(epoch, full(epoch)?),
            };
            if m.bytes() > SHARE_BYTES_MAX {
                return only_newest();
            }
        }
        Ok(m)
    }

    fn full(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Option<Bytes>, MapError> {
        match self.recent.get(&epoch) {
            Some((full, _)) => Ok(Some(full.clone())),
            None => read_full(store, epoch),
        }
    }

    fn incremental(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Option<Bytes>, MapError> {
        match self.recent.get(&epoch) {
            Some((_, inc)) => Ok(inc.clone()),
            None => read_whole(store, &inc_object(epoch)),
        }
    }
}

/// The result of [`Maps::add`].
#[derive(Debug, Default)]
pub struct Added {
    /// In order of their epochs.
    pub maps: Vec<Arc<OsdMap>>,
    pub txn: Transaction,
    /// The message has later maps, but not the next one.
    pub gap: bool,
}

pub(crate) fn decode_map(raw: Bytes) -> Result<OsdMap, denc::DecodeError> {
    Decoder::new(raw).get::<OsdMap>()
}

/// The map of `epoch` from a message: its full map, or else its incremental applied to the map before. With it come the
/// encoded full map and incremental.
fn one_map(before: &OsdMap, epoch: Epoch, m: &MOSDMap) -> Result<(OsdMap, Bytes, Option<Bytes>), MapError> {
    let inc_raw = m.incremental_maps.get(&epoch).cloned();
    if let Some(full) = m.maps.get(&epoch) {
        let map =
            decode_map(full.clone()).map_err(|source| MapError::Decode { what: format!("osdmap.{epoch}"), source })?;
        return Ok((map, full.clone(), inc_raw));
    }
    let raw = inc_raw.ok_or_else(|| MapError::Missing(format!("inc_osdmap.{epoch}")))?;
    let inc: Incremental = Decoder::new(raw.clone())
        .get()
        .map_err(|source| MapError::Decode { what: format!("inc_osdmap.{epoch}"), source })?;
    let mut map = before.clone();
    map.apply(&inc).map_err(|e| MapError::Apply { epoch, on: before.epoch, why: e.to_string() })?;
    let full = map.encode_canonical();
    Ok((map, full, Some(raw)))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use os::MemStore;

    use super::*;

    fn message(maps: impl IntoIterator<Item = (Epoch, Bytes)>) -> MOSDMap {
        MOSDMap { maps: maps.into_iter().collect(), ..MOSDMap::default() }
    }

    #[test]
    fn unreadable_full_maps_are_made_again_from_their_incrementals() {
        let (mut maps, txn) = Maps::mkfs(0, Uuid::default(), Uuid::default());
        let inc = |epoch| Incremental { new_max_osd: Some(epoch as i32), ..Incremental::new(Uuid::default(), epoch) };
        let incremental_maps = (1..=4).map(|epoch| (epoch, to_bytes(&inc(epoch), features::ALL))).collect();
        let mut store = MemStore::new();
        store.apply(&txn).unwrap();
        store.apply(&maps.add(&MOSDMap { incremental_maps, ..MOSDMap::default() }, false).unwrap().txn).unwrap();
        let intact = read_full(&store, 4).unwrap();
        [3, 4].into_iter().for_each(|epoch| store.make_data_unreadable(Coll::Meta, &full_object(epoch)).unwrap());
        assert_eq!(read_full(&store, 4).unwrap(), intact);
        assert_eq!(Maps::load(&store).unwrap().unwrap().current().max_osd(), 4);
        store.make_data_unreadable(Coll::Meta, &inc_object(2)).unwrap();
        let shared = Maps::load(&store).unwrap().unwrap().share(&store, 1, 1).unwrap();
        assert!(shared.maps.keys().eq([&2]) && shared.incremental_maps.keys().eq([&3, &4]));
        store.make_data_unreadable(Coll::Meta, &inc_object(3)).unwrap();
        assert_matches!(Maps::load(&store), Err(MapError::Read { what, .. }) if what == "osdmap.4");
    }

    #[test]
    fn an_unreadable_superblock_is_made_again_for_exports_if_the_newest_map_knows_the_osd() {
        let (fsid, uuid) = (Uuid([1; 16]), Uuid([2; 16]));
        let (mut maps, txn) = Maps::mkfs(1, fsid, uuid);
        let mut first = Incremental { new_max_osd: Some(2), ..Incremental::new(fsid, 1) };
        (first.new_state, first.new_uuid) = ([(1, types::osd_state::EXISTS)].into(), [(1, uuid)].into());
        let incs = [first, Incremental::new(fsid, 2), Incremental::new(fsid, 3)];
        let incremental_maps = incs.iter().map(|inc| (inc.epoch, to_bytes(inc, features::ALL))).collect();
        let added = maps.add(&MOSDMap { incremental_maps, ..MOSDMap::default() }, false).unwrap();
        let mut store = MemStore::new();
        [txn, added.txn, maps.trim(2).unwrap()].iter().for_each(|txn| store.apply(txn).unwrap());
        store.make_data_unreadable(Coll::Meta, &superblock_object()).unwrap();
        assert_eq!(Maps::load_for_export(&store, uuid).unwrap().unwrap().superblock, maps.superblock);
        assert!(Maps::load_for_export(&store, Uuid([3; 16])).is_err());
        assert!(Maps::load(&store).is_err());
    }

    #[test]
    fn the_newest_map_is_shared_in_place_of_large_incrementals() {
        let mut maps = Maps::mkfs(0, Uuid::default(), Uuid::default()).0;
        let inc = |epoch| {
            let mut inc = Incremental::new(Uuid::default(), epoch);
            inc.cluster_snapshot = "x".repeat(4 << 20);
            (epoch, to_bytes(&inc, features::ALL))
        };
        maps.add(&MOSDMap { incremental_maps: (1..=4).map(inc).collect(), ..MOSDMap::default() }, false).unwrap();
        let [near, far] = [2, 1].map(|since| maps.share(&MemStore::default(), since, 1).unwrap());
        assert!(near.maps.is_empty() && near.incremental_maps.keys().eq([&3, &4]));
        assert!(far.maps.keys().eq([&4]) && far.incremental_maps.is_empty());
    }

    fn map(epoch: Epoch) -> Bytes {
        let mut map = OsdMap::default();
        map.epoch = epoch;
        map.encode_canonical()
    }

    #[test]
    fn maps_from_before_a_gap_are_deleted_when_no_pg_needs_them() {
        let ((mut maps, txn), mut store) = (Maps::mkfs(0, Uuid::default(), Uuid::default()), MemStore::new());
        store.apply(&txn).unwrap();
        for epoch in (1..150).chain([900]) {
            store.apply(&maps.add(&message([(epoch, map(epoch))]), true).unwrap().txn).unwrap();
        }
        assert!(maps.trim_stragglers(&store, 149).is_none());
        while let Some(txn) = maps.trim_stragglers(&store, 900) {
            store.apply(&txn).unwrap();
        }
        let left = store.list(Coll::Meta, &GHObject::min(), 9).unwrap().0;
        assert_eq!(BTreeSet::from_iter(left), [superblock_object(), full_object(900)].into());
    }

    #[test]
    fn epochs_are_skipped_only_if_permitted() {
        let mut maps = Maps::mkfs(0, Uuid::default(), Uuid::default()).0;
        assert_eq!(maps.add(&message([(3, map(3))]), true).unwrap().maps.len(), 1);
        let later = message([(60, map(60)), (61, map(61))]);
        assert!(maps.add(&later, false).unwrap().gap);
        assert_eq!((maps.epoch(), maps.superblock.oldest_map), (3, 3));
        assert_eq!(maps.add(&later, true).unwrap().maps.len(), 2);
        assert_eq!((maps.epoch(), maps.superblock.oldest_map), (61, 60));
        // `oldest_map` is the monitors' oldest, not the first that this OSD has.
        assert_eq!(maps.share(&MemStore::default(), 60, 2).unwrap().oldest_map, 2);
        let far_behind = maps.share(&MemStore::default(), 3, 2).unwrap();
        assert!(far_behind.maps.keys().eq([&61]) && far_behind.incremental_maps.is_empty());
    }
}
