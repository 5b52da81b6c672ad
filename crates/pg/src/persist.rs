//! How a PG is stored: keys in the omap of its collection's pgmeta object, which change in the same transaction as the
//! objects that they describe.
//!
//! | key | value |
//! |---|---|
//! | `_info` | `pg_info_t` |
//! | `_fastinfo` | `pg_fast_info_t`: what a write changes of it; counts if its version is newer |
//! | `_biginfo` | `past_intervals` |
//! | `_epoch` | the map epoch at which the PG stands (u32) |
//! | `_purged` | the snapshots that left the map's queue last (`interval_set`); may be absent or incomplete |
//! | `_deleting` | this copy is on its way out; see [`Leftovers`] |
//! | `EPOCH.VERSION` | a log entry |
//! | `dup_EPOCH.VERSION/REQUEST` | what is left of a trimmed one |
//! | `missing/OBJECT` | the object (`hobject_t`) and a `pg_missing_item`; OBJECT is its encoding, so unique |
//!
//! (Ceph: PG::_prepare_write_info, PGLog::write_log_and_missing; the missing keys differ in their names, and Ceph has no
//! `_purged`.)

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use denc::{ByteStr, Decode, Decoder, Encoder, to_bytes};
use os::{Coll, ObjectRead, Transaction, TxOp};
use sorted::SortedMap;
use types::{
    EVersion, Epoch, GHObject, HObject, IntervalSet, LogDup, LogEntry, MissingItem, ObjectStatSum, PastIntervals,
    PgFastInfo, PgInfo, SpgId, features,
};

use crate::log::{PgLog, dup_key, entry_key};
use crate::missing::Missing;
use crate::pg::LoadError;

const INFO: &str = "_info";
const FAST_INFO: &str = "_fastinfo";
const BIG_INFO: &str = "_biginfo";
const EPOCH: &str = "_epoch";
const PURGED: &str = "_purged";
const DELETING: &str = "_deleting";
const DUP_PREFIX: &[u8] = b"dup_";
const MISSING_PREFIX: &[u8] = b"missing/";

/// Nearly every transaction sets this key.
static FAST_INFO_KEY: LazyLock<ByteStr> = LazyLock::new(|| FAST_INFO.into());
/// The size of an encoded [`PgFastInfo`]. A buffer without spare room becomes `Bytes` without a second allocation.
const FAST_INFO_BYTES: usize = 186;

/// How many keys are read at a time.
const PAGE: usize = 1024;

/// Which parts have changed and belong into the next transaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Dirty {
    /// Only what [`PgFastInfo`] holds.
    pub fast: bool,
    pub info: bool,
    /// Past intervals.
    pub big: bool,
    /// The map epoch.
    pub epoch: bool,
}

/// What is written.
pub struct Parts<'a> {
    pub id: SpgId,
    pub epoch: Epoch,
    pub info: &'a PgInfo,
    pub past: &'a PastIntervals,
    pub log: &'a mut PgLog,
    pub missing: &'a mut Missing,
}

/// An entry of the log whose encoding is at hand, because it travels between OSDs in the form in which it is stored.
#[derive(Debug)]
pub struct EncodedEntry {
    version: EVersion,
    bytes: Bytes,
}

impl EncodedEntry {
    /// The entry of a write that has only one, as nearly all have. `list` is the encoding of `entries`.
    pub fn only_one(entries: &[LogEntry], list: &Bytes) -> Option<Self> {
        const COUNT_BYTES: usize = 4;
        let [entry] = entries else { return None };
        Some(Self { version: entry.version, bytes: list.slice(COUNT_BYTES..) })
    }
}

fn pgmeta(id: SpgId) -> (Coll, GHObject) {
    (Coll::Pg(id), GHObject::pgmeta(id.pgid))
}

fn encode_fast_info(info: &PgInfo) -> Bytes {
    let mut e = Encoder::with_capacity(features::ALL, FAST_INFO_BYTES);
    e.put(&PgFastInfo::from(info));
    e.finish()
}

fn encode_pair(soid: &HObject, item: &MissingItem) -> Bytes {
    let mut e = Encoder::new(features::ALL);
    e.put(soid);
    e.put(item);
    e.finish()
}

fn missing_key(soid: &HObject) -> ByteStr {
    let mut key = MISSING_PREFIX.to_vec();
    key.extend_from_slice(&to_bytes(soid, features::ALL));
    key.into()
}

/// Whether the small info record can hold the change of the sums since the large one was written.
pub fn fits_fast_info(written: &ObjectStatSum, now: &ObjectStatSum) -> bool {
    let mut same = now.clone();
    same.num_bytes = written.num_bytes;
    same.num_objects = written.num_objects;
    same.num_object_copies = written.num_object_copies;
    same.num_rd = written.num_rd;
    same.num_rd_kb = written.num_rd_kb;
    same.num_wr = written.num_wr;
    same.num_wr_kb = written.num_wr_kb;
    same.num_objects_dirty = written.num_objects_dirty;
    same == *written
}

/// Appends to `txn` what has changed.
pub fn write(dirty: Dirty, parts: Parts<'_>, txn: &mut Transaction) {
    write_with(dirty, parts, None, txn);
}

/// As [`write()`], but does not encode the entry `encoded` again.
pub fn write_with(dirty: Dirty, parts: Parts<'_>, mut encoded: Option<EncodedEntry>, txn: &mut Transaction) {
    let mut set: SortedMap<ByteStr, Bytes> = SortedMap::new();
    let mut remove: Vec<ByteStr> = Vec::new();
    if dirty.info || dirty.big {
        set.insert(INFO.into(), to_bytes(parts.info, features::ALL));
        remove.push(FAST_INFO_KEY.clone());
    } else if dirty.fast {
        set.insert(FAST_INFO_KEY.clone(), encode_fast_info(parts.info));
    }
    if dirty.big {
        set.insert(BIG_INFO.into(), to_bytes(parts.past, features::ALL));
    }
    if dirty.epoch || dirty.info || dirty.big {
        set.insert(EPOCH.into(), to_bytes(&parts.epoch, features::ALL));
    }
    let changes = parts.log.take_changes();
    set.extend(changes.set.iter().map(|e| {
        let known = encoded.take_if(|known| known.version == e.version);
        (entry_key(e.version), known.map_or_else(|| to_bytes(*e, features::ALL), |known| known.bytes))
    }));
    set.extend(changes.set_dups.iter().map(|d| (dup_key((d.version, d.reqid)), to_bytes(*d, features::ALL))));
    remove.extend(changes.remove);
    let (missing, found) = parts.missing.take_changes();
    set.extend(missing.into_iter().map(|(soid, item)| (missing_key(soid), encode_pair(soid, item))));
    remove.extend(found.iter().map(missing_key));

    if set.is_empty() && remove.is_empty() {
        return;
    }
    let (coll, oid) = pgmeta(parts.id);
    if !remove.is_empty() {
        txn.push(TxOp::OmapRm { coll, oid: oid.clone(), keys: remove });
    }
    if !set.is_empty() {
        txn.push(TxOp::OmapSet { coll, oid, keys: set });
    }
}

/// Removes all keys. The info and the past intervals have to be written again in the same transaction.
pub fn clear_metadata(id: SpgId, txn: &mut Transaction) {
    let (coll, oid) = pgmeta(id);
    txn.push(TxOp::OmapClear { coll, oid });
}

/// The objects of a copy that is being deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leftovers {
    /// Each has the contents of its version.
    Whole,
    /// An import may have been interrupted within one of them, or a scrub or a read has found errors in the PG.
    MayBeBad,
}

/// The value of the mark for [`Leftovers::Whole`]. Otherwise it is empty, as earlier releases always write it.
const WHOLE: &[u8] = &[1];

/// Marks the copy as being deleted, so that it does not look complete after a crash.
pub fn mark_deleting(id: SpgId, leftovers: Leftovers, txn: &mut Transaction) {
    let (coll, oid) = pgmeta(id);
    let value = if leftovers == Leftovers::Whole { Bytes::from_static(WHOLE) } else { Bytes::new() };
    txn.push(TxOp::OmapSet { coll, oid, keys: [(DELETING.into(), value)].into() });
}

/// The copy is complete and valid from now on.
pub fn unmark_deleting(id: SpgId, txn: &mut Transaction) {
    let (coll, oid) = pgmeta(id);
    txn.push(TxOp::OmapRm { coll, oid, keys: vec![DELETING.into()] });
}

/// Stores only the PG's map epoch.
pub fn write_epoch(id: SpgId, epoch: Epoch, txn: &mut Transaction) {
    let (coll, oid) = pgmeta(id);
    txn.push(TxOp::OmapSet { coll, oid, keys: [(EPOCH.into(), to_bytes(&epoch, features::ALL))].into() });
}

/// Stores the snapshots that were purged recently.
pub fn write_purged(id: SpgId, snaps: &IntervalSet, txn: &mut Transaction) {
    if snaps.is_empty() {
        return;
    }
    let (coll, oid) = pgmeta(id);
    txn.push(TxOp::OmapSet { coll, oid, keys: [(PURGED.into(), to_bytes(snaps, features::ALL))].into() });
}

/// What was stored.
#[derive(Debug)]
pub struct Stored {
    pub deleting: Option<Leftovers>,
    pub epoch: Epoch,
    pub info: PgInfo,
    pub past: PastIntervals,
    pub log: PgLog,
    pub missing: Missing,
    pub recently_purged: IntervalSet,
}

pub fn read_epoch(id: SpgId, store: &dyn ObjectRead) -> Result<Epoch, LoadError> {
    let (coll, oid) = pgmeta(id);
    let found = store.omap_values(coll, &oid, &[EPOCH.into()]).map_err(|e| LoadError::Read(id, e))?;
    let raw = found.into_values().next().ok_or(LoadError::Corrupt(id, EPOCH))?;
    decode(id, EPOCH, raw)
}

fn decode<T: Decode>(id: SpgId, what: &'static str, raw: Bytes) -> Result<T, LoadError> {
    denc::from_bytes(raw).map_err(|_| LoadError::Corrupt(id, what))
}

fn decode_pair(id: SpgId, raw: Bytes) -> Result<(HObject, MissingItem), LoadError> {
    let mut d = Decoder::new(raw);
    let pair = d.get::<(HObject, MissingItem)>();
    pair.map_err(|_| LoadError::Corrupt(id, "a missing item"))
}

pub fn read(id: SpgId, store: &dyn ObjectRead) -> Result<Stored, LoadError> {
    let (coll, oid) = pgmeta(id);
    let mut named: SortedMap<ByteStr, Bytes> = SortedMap::new();
    let (mut entries, mut dups, mut missing) = (Vec::<LogEntry>::new(), Vec::<LogDup>::new(), BTreeMap::new());
    let mut after: Option<ByteStr> = None;
    loop {
        let page = store.omap_range(coll, &oid, after.as_ref().map(ByteStr::as_bytes), PAGE);
        let (pairs, more) = page.map_err(|e| LoadError::Read(id, e))?;
        after = pairs.last().map(|(k, _)| k.clone());
        for (key, value) in pairs {
            match key.as_bytes() {
                k if k.starts_with(b"_") => {
                    named.insert(key, value);
                }
                k if k.starts_with(DUP_PREFIX) => dups.push(decode(id, "a dup", value)?),
                k if k.starts_with(MISSING_PREFIX) => {
                    let (soid, item) = decode_pair(id, value)?;
                    missing.insert(soid, item);
                }
                _ => entries.push(decode(id, "a log entry", value)?),
            }
        }
        if !more {
            break;
        }
    }
    let leftovers = |mark: &Bytes| if mark == WHOLE { Leftovers::Whole } else { Leftovers::MayBeBad };
    let deleting = named.get(DELETING.as_bytes()).map(leftovers);
    // The PG can do without them.
    let recently_purged =
        named.remove(PURGED.as_bytes()).and_then(|raw| denc::from_bytes(raw).ok()).unwrap_or_default();
    let mut take = |key: &'static str| named.remove(key.as_bytes()).ok_or(LoadError::Corrupt(id, key));
    let mut info: PgInfo = decode(id, INFO, take(INFO)?)?;
    if let Ok(raw) = take(FAST_INFO) {
        decode::<PgFastInfo>(id, FAST_INFO, raw)?.apply_to(&mut info);
    }
    let past = decode(id, BIG_INFO, take(BIG_INFO)?)?;
    let epoch = decode(id, EPOCH, take(EPOCH)?)?;
    let sorted = entries.iter().zip(entries.iter().skip(1)).all(|(a, b)| a.version < b.version);
    let inside = entries.first().is_none_or(|e| e.version > info.log_tail);
    let ends = entries.last().is_none_or(|e| e.version <= info.last_update);
    if !(sorted && inside && ends) {
        return Err(LoadError::Corrupt(id, "the log"));
    }
    let log = PgLog::new(info.log_tail, info.last_update, entries, dups);
    Ok(Stored { deleting, epoch, info, past, log, missing: Missing::from_items(missing), recently_purged })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fast_info_fills_its_buffer_exactly() {
        assert_eq!(encode_fast_info(&PgInfo::default()).len(), FAST_INFO_BYTES);
    }

    #[test]
    fn the_same_is_stored_whether_or_not_an_entry_comes_encoded() {
        let entry = |v| LogEntry { version: EVersion::new(1, v), user_version: v, ..LogEntry::default() };
        let entries = [entry(1), entry(2), entry(3)];
        let stored = |encoded: Option<EncodedEntry>| {
            let (info, past) = (PgInfo::default(), PastIntervals::default());
            let (mut log, mut missing) = (PgLog::default(), Missing::from_items(BTreeMap::new()));
            for e in &entries {
                log.append(e.clone());
            }
            let id = SpgId::default();
            let parts = Parts { id, epoch: 1, info: &info, past: &past, log: &mut log, missing: &mut missing };
            let mut txn = Transaction::new();
            write_with(Dirty::default(), parts, encoded, &mut txn);
            txn
        };
        for sent in [vec![entry(2)], vec![entry(4)], entries.to_vec(), Vec::new()] {
            let encoded = EncodedEntry::only_one(&sent, &to_bytes(&sent, features::ALL));
            assert_eq!(encoded.is_some(), sent.len() == 1);
            assert_eq!(stored(encoded), stored(None));
        }
    }
}
