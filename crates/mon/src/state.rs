//! The replicated state: the effect of all committed proposals.
//!
//! Most of it is keys and values, in memory and in the omap of one object. OSD maps are objects of their own, a full and an
//! incremental one per epoch. Applying an entry changes the memory and adds to a transaction, which also advances
//! `applied`. So after a crash the state is that after some entry, and the log delivers the following ones again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use denc::{ByteStr, Decoder, Encode, Encoder, from_bytes, to_bytes};
use os::{Coll, ObjectRead, ReadError, Transaction, TxOp};
use osdmap::{Incremental, OsdMap};
use quorum::{Entry, Index, MemberId, Payload, Snapshot};
use sorted::SortedMap;
use types::{Epoch, GHObject, HObject, UTime};

use crate::change::{Change, Proposal, Space};
use crate::keys::StoredEntity;

mod fetched;

use fetched::Fetched;
pub use fetched::{Maps, MapsWanted};

/// Keys of [`Space::Meta`].
pub mod meta {
    pub const FSID: &str = "fsid";
    /// Global ids below this one may have been assigned.
    pub const GLOBAL_ID_MAX: &str = "global_id_max";
    pub const MONMAP: &str = "monmap";
    pub const MGRMAP: &str = "mgrmap";
    pub const CONFIG_VERSION: &str = "config_version";
    pub const LOG_NEXT: &str = "log_next";
    pub const SERVICEMAP: &str = "servicemap";
    /// What the cluster log last said about each health check.
    pub const HEALTH_LOGGED: &str = "health_logged";
    /// The id of each monitor's store, by name.
    pub const MEMBERS: &str = "members";
    /// See `quorum_record.rs`.
    pub const QUORUM: &str = "quorum";
    /// The keys that tickets are sealed with (`auth::ServiceKeys`).
    pub const SERVICE_KEYS: &str = "service_keys";
    /// The types of keys in use (`keys::Ciphers`).
    pub const CIPHERS: &str = "ciphers";

    /// Until when an address stays on the blocklist, if that is later than the map says.
    pub fn blocklisted(addr: &types::EntityAddr) -> String {
        let range = if addr.kind == types::AddrType::Cidr { "cidr:" } else { "" };
        format!("blocklisted/{range}{}", addr.legacy_str())
    }

    /// Present while an OSD has a device class that was only assumed, because its disk is unknown.
    pub fn assumed_class(osd: types::OsdId) -> String {
        format!("assumed_class/{osd}")
    }
}

const APPLIED: &str = "applied";
const FIRST_MAP: &str = "osdmap_first";
/// Which maps were fetched for a snapshot. It is not replicated either.
const FETCHED: &str = "osdmap_fetched";
/// The id of this store in the log. It is not replicated.
const MEMBER: &str = "member";
const READ_STEP: usize = 512;
/// Snapshots with the OSD maps, and without.
const WITH_MAPS: u8 = 1;
const WITHOUT_MAPS: u8 = 2;
/// Encoded maps held in memory.
const CACHED_MAPS: usize = 64;

/// Why the state cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("reading the monitor's state")]
    Read(#[from] ReadError),
    #[error("the monitor's state is corrupt: {what}")]
    Decode {
        what: String,
        #[source]
        source: denc::DecodeError,
    },
    #[error("the OSD map of epoch {0} is missing")]
    MapMissing(Epoch),
}

/// What an entry has changed, for the notification of subscribers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    pub osdmap: bool,
    pub spaces: BTreeSet<Space>,
    pub keys: Vec<(Space, String)>,
    /// Entities that were removed, or whose capabilities are others now.
    pub revoked: BTreeSet<String>,
}

/// See the file's documentation.
#[derive(Debug)]
pub struct State {
    pub applied: Index,
    /// The time of the last proposal.
    pub stamp: UTime,
    pub osdmap: Arc<OsdMap>,
    /// The oldest OSD map that is kept.
    pub first_map: Epoch,
    /// The id of this store in the log, if it has one.
    pub member: Option<MemberId>,
    kv: BTreeMap<Space, SortedMap<String, Bytes>>,
    full: BTreeMap<Epoch, Bytes>,
    inc: BTreeMap<Epoch, Bytes>,
    fetched: Option<Fetched>,
}

fn object(name: String) -> GHObject {
    GHObject::from(HObject { oid: name.into(), pool: -1, snap: types::SNAP_HEAD, ..HObject::default() })
}

fn kv_object() -> GHObject {
    object("mon_state".to_owned())
}

fn full_object(epoch: Epoch) -> GHObject {
    object(format!("osdmap.{epoch}"))
}

fn inc_object(epoch: Epoch) -> GHObject {
    object(format!("inc_osdmap.{epoch}"))
}

fn kv_key(space: Space, key: &str) -> ByteStr {
    format!("{}/{key}", space.as_str()).into()
}

impl Default for State {
    fn default() -> Self {
        Self {
            applied: 0,
            stamp: UTime::ZERO,
            osdmap: Arc::new(OsdMap::default()),
            first_map: 0,
            member: None,
            kv: BTreeMap::new(),
            full: BTreeMap::new(),
            inc: BTreeMap::new(),
            fetched: None,
        }
    }
}

impl State {
    /// Loads the state, which is empty if the store is.
    ///
    /// # Errors
    /// If the store cannot be read, or has what [`State::apply`] never writes.
    pub fn load(store: &dyn ObjectRead) -> Result<Self, LoadError> {
        let mut state = Self::default();
        if !store.collection_exists(Coll::Meta) || store.stat(Coll::Meta, &kv_object())?.is_none() {
            return Ok(state);
        }
        let (mut epoch, mut fetched): (Epoch, (Epoch, Epoch)) = (0, (0, 0));
        let mut after: Option<ByteStr> = None;
        loop {
            let (page, more) =
                store.omap_range(Coll::Meta, &kv_object(), after.as_ref().map(ByteStr::as_bytes), READ_STEP)?;
            for (key, value) in &page {
                let key = key.to_string_lossy();
                let corrupt = |source| LoadError::Decode { what: key.to_string(), source };
                match &*key {
                    APPLIED => (state.applied, state.stamp, epoch) = from_triple(value.clone()).map_err(corrupt)?,
                    MEMBER => state.member = Some(from_bytes(value.clone()).map_err(corrupt)?),
                    FIRST_MAP => state.first_map = from_bytes(value.clone()).map_err(corrupt)?,
                    FETCHED => fetched = from_bytes(value.clone()).map_err(corrupt)?,
                    _ => state.take(&key, value.clone()),
                }
            }
            after = page.last().map(|(key, _)| key.clone());
            if !more || after.is_none() {
                break;
            }
        }
        if epoch > 0 {
            state.osdmap = state.stored_map(store, epoch)?;
        }
        state.load_fetched(store, fetched)?;
        Ok(state)
    }

    fn take(&mut self, key: &str, value: Bytes) {
        let Some((space, key)) = key.split_once('/') else { return };
        if let Some(space) = Space::ALL.into_iter().find(|s| s.as_str() == space) {
            self.kv.entry(space).or_default().insert(key.to_owned(), value);
        }
    }

    pub fn get(&self, space: Space, key: &str) -> Option<&Bytes> {
        self.kv.get(&space)?.get(key)
    }

    /// A decoded value; `None` if there is none, or if it cannot be decoded.
    pub fn value<T: denc::Decode>(&self, space: Space, key: &str) -> Option<T> {
        from_bytes(self.get(space, key)?.clone()).ok()
    }

    pub fn text(&self, space: Space, key: &str) -> Option<&str> {
        std::str::from_utf8(self.get(space, key)?).ok()
    }

    pub fn space(&self, space: Space) -> impl DoubleEndedIterator<Item = (&String, &Bytes)> {
        self.kv.get(&space).into_iter().flatten()
    }

    /// The number and size in bytes of the items in memory.
    pub fn memory(&self) -> [(&'static str, (usize, usize)); 2] {
        let kv = self.kv.values().flatten().fold((0, 0), |(n, bytes), (k, v)| (n + 1, bytes + k.len() + v.len()));
        let maps = self.full.values().chain(self.inc.values()).fold((0, 0), |(n, bytes), m| (n + 1, bytes + m.len()));
        [("mon_state", kv), ("osdmap", maps)]
    }

    /// The keys of a space from `first` on.
    pub fn space_from(&self, space: Space, first: &str) -> impl Iterator<Item = (&String, &Bytes)> {
        let from = (std::ops::Bound::Included(first), std::ops::Bound::Unbounded);
        self.kv.get(&space).into_iter().flat_map(move |keys| keys.range::<str, _>(from))
    }

    /// Whether the first maps are not committed yet.
    pub fn is_new(&self) -> bool {
        self.osdmap.epoch == 0
    }

    /// The full map of an epoch, encoded, if it is kept. One that cannot be read is made again.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn full_map(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Option<Bytes>, ReadError> {
        let full = |epoch| match self.full.get(&epoch) {
            Some(bytes) => Ok(Some(bytes.clone())),
            None => store.read(Coll::Meta, &full_object(epoch), 0, u64::MAX),
        };
        let rebuilt = || osdmap::rebuild_full(epoch, |at| full(at).ok()?, |at| self.inc_map(store, at).ok()?);
        full(epoch).or_else(|e| rebuilt().map(Some).ok_or(e))
    }

    fn stored_full_map(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Bytes, LoadError> {
        self.full_map(store, epoch)?.ok_or(LoadError::MapMissing(epoch))
    }

    pub(crate) fn stored_map(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Arc<OsdMap>, LoadError> {
        let map = from_bytes::<OsdMap>(self.stored_full_map(store, epoch)?);
        map.map(Arc::new).map_err(|source| LoadError::Decode { what: format!("OSD map {epoch}"), source })
    }

    /// The incremental that leads to an epoch, encoded, if it is kept.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn inc_map(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Option<Bytes>, ReadError> {
        match self.inc.get(&epoch) {
            Some(bytes) => Ok(Some(bytes.clone())),
            None => store.read(Coll::Meta, &inc_object(epoch), 0, u64::MAX),
        }
    }

    /// The same for another monitor, which accepts only incrementals. If ours cannot be read, it gets one with the full map.
    fn inc_for_monitor(&self, store: &dyn ObjectRead, epoch: Epoch) -> Result<Bytes, LoadError> {
        let substitute = || osdmap::incremental_with(self.full_map(store, epoch).ok()??);
        self.inc_map(store, epoch).or_else(|e| substitute().map(Some).ok_or(e))?.ok_or(LoadError::MapMissing(epoch))
    }

    /// Applies a committed entry, and adds its effect to `txn`.
    ///
    /// # Panics
    /// If the entry is invalid: this monitor must not continue with a state that differs from that of the others.
    pub fn apply(&mut self, entry: &Entry, txn: &mut Transaction) -> Effects {
        let mut effects = Effects::default();
        if let Payload::Data(data) = &entry.payload {
            let proposal: Proposal = from_bytes(data.clone()).expect("the log holds what a leader encoded");
            self.stamp = proposal.stamp;
            let mut puts = SortedMap::new();
            for change in proposal.changes {
                self.apply_one(change, txn, &mut puts, &mut effects);
            }
            flush_puts(txn, &mut puts);
        }
        self.applied = entry.index;
        self.write_value(txn, APPLIED, &((self.applied, self.stamp), self.osdmap.epoch));
        effects
    }

    fn apply_one(
        &mut self,
        change: Change,
        txn: &mut Transaction,
        puts: &mut SortedMap<ByteStr, Bytes>,
        effects: &mut Effects,
    ) {
        match change {
            Change::Put { space, key, value } => {
                puts.insert(kv_key(space, &key), value.clone());
                effects.spaces.insert(space);
                effects.keys.push((space, key.clone()));
                let old = self.kv.entry(space).or_default().insert(key.clone(), value.clone());
                if space == Space::Auth && old.is_some_and(|old| capabilities(old) != capabilities(value)) {
                    effects.revoked.insert(key);
                }
            }
            Change::Rm { space, key } => {
                flush_puts(txn, puts);
                txn.push(TxOp::OmapRm { coll: Coll::Meta, oid: kv_object(), keys: vec![kv_key(space, &key)] });
                self.kv.entry(space).or_default().remove(&key);
                if space == Space::Auth {
                    effects.revoked.insert(key.clone());
                }
                effects.spaces.insert(space);
                effects.keys.push((space, key));
            }
            Change::FirstOsdMap(bytes) => {
                let map = denc::from_bytes::<OsdMap>(bytes.clone()).expect("the leader encoded the first map");
                self.first_map = map.epoch;
                self.write_value(txn, FIRST_MAP, &self.first_map);
                self.new_map(map, bytes, txn);
                effects.osdmap = true;
            }
            Change::OsdMapInc(bytes) => {
                let inc = denc::from_bytes::<Incremental>(bytes.clone()).expect("the leader encoded the incremental");
                // Two leaders may have proposed the next map; only the first one counts.
                if inc.epoch != self.osdmap.epoch + 1 {
                    return;
                }
                let mut map = OsdMap::clone(&self.osdmap);
                map.apply(&inc).expect("the leader applied it before it proposed it");
                let full = map.encode_canonical();
                put_object(txn, inc_object(inc.epoch), bytes.clone());
                cache(&mut self.inc, inc.epoch, bytes);
                self.new_map(map, full, txn);
                effects.osdmap = true;
            }
            Change::TrimMaps(first) => self.trim(first, txn),
        }
    }

    fn new_map(&mut self, map: OsdMap, full: Bytes, txn: &mut Transaction) {
        put_object(txn, full_object(map.epoch), full.clone());
        cache(&mut self.full, map.epoch, full);
        self.osdmap = Arc::new(map);
    }

    /// Deletes the maps before `first`, but never the newest one.
    fn trim(&mut self, first: Epoch, txn: &mut Transaction) {
        let first = first.min(self.osdmap.epoch);
        for epoch in self.first_map..first {
            txn.push(TxOp::Remove { coll: Coll::Meta, oid: full_object(epoch) });
            txn.push(TxOp::Remove { coll: Coll::Meta, oid: inc_object(epoch) });
        }
        self.first_map = self.first_map.max(first);
        self.write_value(txn, FIRST_MAP, &self.first_map);
    }

    /// Writes this state to an empty store, as that of a single monitor.
    pub fn write_new(
        txn: &mut Transaction,
        stamp: UTime,
        (first, newest): (Epoch, Epoch),
        keys: Vec<(Space, String, Bytes)>,
        full: impl Iterator<Item = (Epoch, Bytes)>,
        inc: impl Iterator<Item = (Epoch, Bytes)>,
    ) {
        full.for_each(|(epoch, bytes)| put_object(txn, full_object(epoch), bytes));
        inc.for_each(|(epoch, bytes)| put_object(txn, inc_object(epoch), bytes));
        let mut keys: SortedMap<ByteStr, Bytes> =
            keys.into_iter().map(|(space, key, value)| (kv_key(space, &key), value)).collect();
        keys.insert(FIRST_MAP.into(), to_bytes(&first, 0));
        keys.insert(APPLIED.into(), to_bytes(&((0 as Index, stamp), newest), 0));
        txn.push(TxOp::OmapSet { coll: Coll::Meta, oid: kv_object(), keys });
        Self::write_member(0, txn);
    }

    /// Writes the id of this store.
    pub fn write_member(me: MemberId, txn: &mut Transaction) {
        let keys = [(MEMBER.into(), to_bytes(&me, 0))].into();
        txn.push(TxOp::OmapSet { coll: Coll::Meta, oid: kv_object(), keys });
    }

    /// The state, for a monitor that needs entries which are deleted: all keys and, if `with_maps`, the oldest map and the
    /// incrementals after it. Without them, its size does not depend on the number of maps.
    ///
    /// # Errors
    /// If the store cannot be read, or a map is missing.
    pub fn snapshot(&self, store: &dyn ObjectRead, with_maps: bool) -> Result<Bytes, LoadError> {
        let mut e = Encoder::new(types::features::ALL);
        let newest = self.osdmap.epoch;
        e.u8(if with_maps { WITH_MAPS } else { WITHOUT_MAPS });
        e.put(&((self.applied, self.stamp), (self.first_map, newest)));
        let kv: SortedMap<String, Bytes> = self
            .kv
            .iter()
            .flat_map(|(space, keys)| keys.iter().map(|(k, v)| (format!("{}/{k}", space.as_str()), v.clone())))
            .collect();
        e.put(&kv);
        if with_maps && newest > 0 {
            e.blob(&self.stored_full_map(store, self.first_map)?);
            for epoch in self.first_map + 1..=newest {
                e.blob(&self.inc_for_monitor(store, epoch)?);
            }
        }
        Ok(e.finish())
    }

    /// The first and the last OSD map that must be there before this snapshot is installed, since it does not have them.
    pub fn maps_needed(snapshot: &Bytes) -> Option<(Epoch, Epoch)> {
        let mut d = Decoder::new(snapshot.clone());
        let format = d.u8().ok()?;
        let (_, epochs) = d.get::<((Index, UTime), (Epoch, Epoch))>().ok()?;
        (format == WITHOUT_MAPS).then_some(epochs)
    }

    /// Replaces this state with a snapshot of another monitor's, and adds the changes to `txn`.
    ///
    /// # Errors
    /// If the snapshot is invalid or needs a map that is not there; then nothing has changed.
    pub fn install(
        &mut self,
        store: &dyn ObjectRead,
        snapshot: &Snapshot,
        txn: &mut Transaction,
    ) -> Result<(), LoadError> {
        let corrupt = |source| LoadError::Decode { what: "a snapshot".to_owned(), source };
        let mut d = Decoder::new(snapshot.data.clone());
        let mut next = Self { member: self.member, ..Self::default() };
        let mut added = Transaction::new();
        next.fill(&mut d, &mut added).map_err(corrupt)?;
        next.applied = snapshot.meta.index;
        let mut kept = None;
        if let Some((first, newest)) = Self::maps_needed(&snapshot.data).filter(|(_, newest)| *newest > 0) {
            next.osdmap = self.stored_map(store, newest)?;
            // What was written a moment ago can only be read here.
            next.full = std::mem::take(&mut self.full);
            next.inc = std::mem::take(&mut self.inc);
            for maps in [&mut next.full, &mut next.inc] {
                maps.retain(|epoch, _| (first..=newest).contains(epoch));
            }
            kept = Some(first..=newest);
        }
        self.delete_maps_except(kept, txn);
        txn.push(TxOp::Remove { coll: Coll::Meta, oid: kv_object() });
        txn.ops.append(&mut added.ops);
        if let Some(me) = self.member {
            Self::write_member(me, txn);
        }
        next.write_value(txn, FIRST_MAP, &next.first_map);
        next.write_value(txn, APPLIED, &((next.applied, next.stamp), next.osdmap.epoch));
        *self = next;
        Ok(())
    }

    fn fill(&mut self, d: &mut Decoder, txn: &mut Transaction) -> Result<(), denc::DecodeError> {
        let format = d.u8()?;
        if !matches!(format, WITH_MAPS | WITHOUT_MAPS) {
            return Err(denc::DecodeError::Invalid { what: "snapshot's format", value: format.into() });
        }
        let ((applied, stamp), (first, newest)) = d.get::<((Index, UTime), (Epoch, Epoch))>()?;
        (self.applied, self.stamp, self.first_map) = (applied, stamp, first);
        let kv: SortedMap<String, Bytes> = d.get()?;
        let keys = kv.iter().map(|(k, v)| (ByteStr::from(k.as_str()), v.clone())).collect();
        txn.push(TxOp::OmapSet { coll: Coll::Meta, oid: kv_object(), keys });
        // Copied, or each value would keep the whole snapshot in memory.
        kv.into_iter().for_each(|(key, value)| self.take(&key, Bytes::copy_from_slice(&value)));
        if newest == 0 || format == WITHOUT_MAPS {
            return Ok(());
        }
        let bytes = d.blob()?;
        self.new_map(from_bytes::<OsdMap>(bytes.clone())?, bytes, txn);
        for epoch in first.saturating_add(1)..=newest {
            let bytes = d.blob()?;
            let inc = from_bytes::<Incremental>(bytes.clone())?;
            let mut map = OsdMap::clone(&self.osdmap);
            if inc.epoch != epoch || map.apply(&inc).is_err() {
                return Err(denc::DecodeError::Invalid { what: "map in a snapshot", value: epoch.into() });
            }
            let full = map.encode_canonical();
            put_object(txn, inc_object(epoch), bytes.clone());
            cache(&mut self.inc, epoch, bytes);
            self.new_map(map, full, txn);
        }
        Ok(())
    }

    fn write_value(&self, txn: &mut Transaction, key: &str, value: &impl Encode) {
        let keys = [(key.into(), to_bytes(value, 0))].into();
        txn.push(TxOp::OmapSet { coll: Coll::Meta, oid: kv_object(), keys });
    }
}

/// Those of a stored entity.
fn capabilities(entity: Bytes) -> Option<SortedMap<String, String>> {
    from_bytes::<StoredEntity>(entity).ok().map(|stored| stored.0.caps)
}

type Triple = (Index, UTime, Epoch);

fn from_triple(bytes: Bytes) -> Result<Triple, denc::DecodeError> {
    let ((applied, stamp), epoch) = from_bytes::<((Index, UTime), Epoch)>(bytes)?;
    Ok((applied, stamp, epoch))
}

fn flush_puts(txn: &mut Transaction, puts: &mut SortedMap<ByteStr, Bytes>) {
    if !puts.is_empty() {
        txn.push(TxOp::OmapSet { coll: Coll::Meta, oid: kv_object(), keys: std::mem::take(puts) });
    }
}

fn put_object(txn: &mut Transaction, oid: GHObject, data: Bytes) {
    txn.push(TxOp::Write { coll: Coll::Meta, oid, off: 0, data, fadvise: 0 });
}

fn cache(maps: &mut BTreeMap<Epoch, Bytes>, epoch: Epoch, bytes: Bytes) {
    maps.insert(epoch, bytes);
    while maps.len() > CACHED_MAPS {
        maps.pop_first();
    }
}
