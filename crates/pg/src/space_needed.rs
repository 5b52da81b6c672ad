//! How much disk space a write, a push or a log needs at most, until the store's next checkpoint.
//!
//! Small changes of metadata pass through the store's log, which has its own space. Large ones take blocks until the
//! checkpoint has written them again, so they count twice.

use std::collections::BTreeSet;

use bytes::Bytes;
use denc::ByteStr;
use messages::PushOp;
use os::{Coll, ObjectRead, Transaction, TxOp};
use sorted::{SortedMap, SortedSet};
use types::{GHObject, HObject, LogDup, LogEntry, LogOp, OpReturn, SnapId};

use crate::object::{OI_ATTR, SS_ATTR};
use crate::ops::WriteSet;
use crate::ops::limits::{RETURN_BYTES, pairs_bytes};
use crate::snap_map::{self, name_bytes};

/// The least that a write takes: a block, its row in the metadata and its log entry.
pub(crate) const WRITE_MIN: u64 = 16 << 10;
/// The least that each further change of an omap takes in the same write.
const OMAP_SET_MIN: u64 = 128;
/// A clone shares the blocks of its source; the list of them takes this fraction of the data.
const CLONE_SHARE: u64 = 256;
/// Removing omap keys takes space before it frees any. Up to this much, the reserve has it.
const SMALL_REMOVAL: u64 = 1 << 20;
/// Up to this much metadata, the reserve has the space for writing it again.
const SMALL_METADATA: u64 = 1 << 20;
/// What a row of an omap takes in a record besides what it takes in a message: its table, and the omap's number.
const ROW_PREFIX: usize = 9;

/// An upper estimate of the disk space that a write needs: 0 if it frees space or writes no data.
pub(crate) fn space_for_write(store: &dyn ObjectRead, coll: Coll, write: &WriteSet) -> u64 {
    let clones = write.log.iter().filter(|entry| entry.op == LogOp::Clone);
    let index: u64 = clones.map(|e| clone_index_bytes(&e.soid, e.rare().snaps_raw.len() / size_of::<SnapId>())).sum();
    space_needed(store, coll, &write.txn) + if index > SMALL_METADATA { 2 * index } else { index }
}

/// The same for its transaction, which does not have the index of a new clone yet.
fn space_needed(store: &dyn ObjectRead, coll: Coll, txn: &Transaction) -> u64 {
    // Keys share their blocks, in however many operations they come.
    let mut omap_min = WRITE_MIN;
    let (mut removals, mut metadata) = (0, 0);
    let each = |op: &TxOp| match op {
        TxOp::Write { data, .. } => WRITE_MIN + data.len() as u64,
        TxOp::OmapSet { keys, .. } => {
            metadata += omap_bytes(keys);
            std::mem::replace(&mut omap_min, OMAP_SET_MIN)
        }
        TxOp::SetAttrs { attrs, .. } => {
            metadata += pairs_bytes(attrs);
            0
        }
        TxOp::OmapSetHeader { header, .. } => {
            metadata += header.len() as u64;
            0
        }
        TxOp::Clone { oid, .. } => {
            let size = store.stat(coll, oid).ok().flatten().map_or(0, |s| s.size);
            let omap = omap_sum(store, coll, oid, (&[], None), |key, value| key.len() + value.len());
            metadata += attrs_bytes(store, coll, oid, |_| true) + header_bytes(store, coll, oid);
            WRITE_MIN + size / CLONE_SHARE + omap
        }
        TxOp::OmapRmRange { oid, first, last, .. } => {
            removals += omap_sum(store, coll, oid, (first.as_bytes(), Some(last.as_bytes())), |key, _| key.len());
            0
        }
        TxOp::OmapRm { keys, .. } => {
            removals += keys.iter().map(|key| row_space(key.len()) + index_space(key)).sum::<u64>();
            0
        }
        TxOp::CloneRange { len, .. } => WRITE_MIN + len / CLONE_SHARE,
        TxOp::Create { .. } | TxOp::Touch { .. } | TxOp::Truncate { .. } | TxOp::Zero { .. } => WRITE_MIN,
        _ => 0,
    };
    let sum = txn.ops.iter().map(each).sum::<u64>() + metadata;
    let large = |bytes, small| if bytes > small { bytes } else { 0 };
    let kept = large(kept_metadata(store, coll, txn), SMALL_METADATA);
    sum + large(removals, SMALL_REMOVAL) + large(metadata, SMALL_METADATA) + 2 * kept
}

/// The space for the data, omaps and attributes that a transaction carries, without a PG's own records.
pub(crate) fn space_for_contents(txn: &Transaction) -> u64 {
    let each = |op: &TxOp| match op {
        TxOp::OmapSet { oid, keys, .. } if !oid.is_pgmeta() => omap_bytes(keys),
        TxOp::SetAttrs { attrs, .. } => pairs_bytes(attrs),
        TxOp::OmapSetHeader { header, .. } => header.len() as u64,
        _ => 0,
    };
    let metadata: u64 = txn.ops.iter().map(each).sum();
    txn.data_len() as u64 + if metadata > SMALL_METADATA { 2 * metadata } else { metadata }
}

/// The space for a write that changes only an object's info, if that is more than the reserve has for it.
pub(crate) fn space_for_info(store: &dyn ObjectRead, coll: Coll, oid: &GHObject) -> Option<u64> {
    let kept = attrs_bytes(store, coll, oid, |_| true) + header_bytes(store, coll, oid);
    (kept > SMALL_METADATA).then_some(2 * kept)
}

/// Whether a transaction makes a client's attribute or an omap header larger. However small, such writes add up.
pub(crate) fn adds_metadata(store: &dyn ObjectRead, txn: &Transaction) -> bool {
    txn.ops.iter().any(|op| match op {
        TxOp::SetAttrs { coll, oid, attrs } => attrs.iter().any(|(name, value)| {
            let is_larger =
                || store.attr(*coll, oid, name.as_bytes()).ok().flatten().is_none_or(|old| value.len() > old.len());
            name != OI_ATTR && name != SS_ATTR && is_larger()
        }),
        TxOp::OmapSetHeader { coll, oid, header } => header.len() as u64 > header_bytes(store, *coll, oid),
        _ => false,
    })
}

/// The same as [`space_needed`] for a piece of an object. A later piece writes the attributes of the first one again.
pub(crate) fn space_for_push(push: &PushOp) -> u64 {
    let attrs = pairs_bytes(&push.attrset) + push.omap_header.len() as u64;
    let snaps = push.recovery_info.ss.clone_snaps.get(&push.soid.snap).map_or(0, Vec::len);
    let metadata = attrs + omap_bytes(&push.omap_entries) + clone_index_bytes(&push.soid, snaps);
    let later = if push.after_progress.is_complete() { 0 } else { attrs };
    WRITE_MIN + push.data.len() as u64 + if metadata > SMALL_METADATA { 2 * metadata + later } else { metadata }
}

/// The same for a PG's log that is stored all at once.
pub(crate) fn space_for_log<'a>(
    entries: impl IntoIterator<Item = &'a LogEntry>,
    dups: impl IntoIterator<Item = &'a LogDup>,
) -> u64 {
    /// Key and value, without an object's name, a clone's snapshots and the results of operations.
    const ENTRY: usize = 250;
    const DUP: usize = 120;
    let results = |all: &[OpReturn]| all.iter().map(|result| RETURN_BYTES + result.data.len()).sum::<usize>();
    let entry = |e: &LogEntry| ENTRY + name_bytes(&e.soid) + e.rare().snaps_raw.len() + results(&e.rare().op_returns);
    let dups = dups.into_iter().map(|dup| DUP + results(&dup.op_returns));
    entries.into_iter().map(entry).chain(dups).map(row_space).sum()
}

/// The same for the missing set of a copy that lacks the objects of these entries.
pub(crate) fn space_for_missing(entries: &[LogEntry]) -> u64 {
    /// Key and value, without the name that both have.
    const ITEM: usize = 170;
    let objects: BTreeSet<&HObject> = entries.iter().map(|e| &e.soid).collect();
    objects.into_iter().map(|soid| row_space(ITEM + 2 * name_bytes(soid))).sum()
}

/// The rows that list a clone under each of its snapshots. The store's indexes may repeat their keys.
fn clone_index_bytes(clone: &HObject, snaps: usize) -> u64 {
    (snap_map::index_bytes(clone, snaps) + 2 * snaps * name_bytes(clone)) as u64
}

/// The attributes and omap headers that a transaction leaves as they are, in the objects that it changes. The store may have
/// to write them again.
fn kept_metadata(store: &dyn ObjectRead, coll: Coll, txn: &Transaction) -> u64 {
    // Each change of an object sets its info.
    let changed = txn.ops.iter().filter_map(|op| if let TxOp::SetAttrs { oid, .. } = op { Some(oid) } else { None });
    changed.collect::<SortedSet<_>>().into_iter().map(|oid| kept_of(store, coll, txn, oid)).sum()
}

fn kept_of(store: &dyn ObjectRead, coll: Coll, txn: &Transaction, object: &GHObject) -> u64 {
    let (mut replaced, mut keeps_header) = (BTreeSet::new(), true);
    for op in &txn.ops {
        match op {
            TxOp::Remove { oid, .. } if oid == object => return 0,
            TxOp::SetAttrs { oid, attrs, .. } if oid == object => replaced.extend(attrs.keys()),
            TxOp::RmAttr { oid, name, .. } if oid == object => _ = replaced.insert(name),
            TxOp::OmapSetHeader { oid, .. } | TxOp::OmapClear { oid, .. } if oid == object => keeps_header = false,
            _ => (),
        }
    }
    let header = if keeps_header { header_bytes(store, coll, object) } else { 0 };
    header + attrs_bytes(store, coll, object, |name| !replaced.contains(name))
}

fn attrs_bytes(store: &dyn ObjectRead, coll: Coll, oid: &GHObject, counts: impl Fn(&ByteStr) -> bool) -> u64 {
    let attrs = store.attrs(coll, oid).ok().flatten().unwrap_or_default();
    pairs_bytes(attrs.iter().filter(|(name, _)| counts(name)))
}

fn index_space(key: &ByteStr) -> u64 {
    os::index_bytes(ROW_PREFIX + key.len()) as u64
}

fn omap_bytes(rows: &SortedMap<ByteStr, Bytes>) -> u64 {
    pairs_bytes(rows) + rows.keys().map(|key| ROW_PREFIX as u64 + index_space(key)).sum::<u64>()
}

fn header_bytes(store: &dyn ObjectRead, coll: Coll, oid: &GHObject) -> u64 {
    store.omap_header(coll, oid).map_or(0, |header| header.len() as u64)
}

/// The space for a row of this size. It is written twice: for the log, and at the checkpoint.
fn row_space(bytes: usize) -> u64 {
    const OVERHEAD: usize = 24;
    2 * (OVERHEAD + bytes) as u64
}

/// The space for rows that replace or copy those of an omap in a range of keys. `row_bytes` has what each of them holds.
fn omap_sum(
    store: &dyn ObjectRead,
    coll: Coll,
    oid: &GHObject,
    (from, to): (&[u8], Option<&[u8]>),
    row_bytes: impl Fn(&[u8], &[u8]) -> usize,
) -> u64 {
    const PAGE: usize = 256;
    let space = |(key, value): (&ByteStr, &Bytes)| row_space(row_bytes(key.as_bytes(), value)) + index_space(key);
    let first = store.omap_values(coll, oid, &[from.into()]).ok().filter(|_| to.is_none_or(|to| from < to));
    let (mut after, mut sum) = (from.to_vec(), first.unwrap_or_default().iter().map(space).sum());
    while let Ok((rows, has_more)) = store.omap_between(coll, oid, Some(&after), to, PAGE) {
        sum += rows.iter().map(|(key, value)| space((key, value))).sum::<u64>();
        match rows.last() {
            Some((last, _)) if has_more => after = last.as_bytes().to_vec(),
            _ => break,
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_omaps_need_space_to_be_cloned_pushed_or_removed_by_range() {
        let (coll, oid) = (Coll::Meta, GHObject::from(HObject::default()));
        let row = |n| (format!("{n:01000}").into(), bytes::Bytes::from(vec![0; 1000]));
        let keys: SortedMap<_, _> = (0..1000).map(row).collect();
        let mut store = os::MemStore::new();
        let set = TxOp::OmapSet { coll, oid: oid.clone(), keys: keys.clone() };
        store.apply(&Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }, set] }).expect("it applies");
        let megabytes = |op| space_needed(&store, coll, &Transaction { ops: vec![op] }) / 1_000_000;
        assert_eq!(megabytes(TxOp::Clone { coll, oid: oid.clone(), dest: oid.clone() }), 4);
        let remove = |last| TxOp::OmapRmRange { coll, oid: oid.clone(), first: row(0).0, last: row(last).0 };
        assert_eq!([300, 600, 2000].map(remove).map(megabytes), [0, 1, 2]);
        assert_eq!(space_for_push(&PushOp { omap_entries: keys, ..Default::default() }) / 1_000_000, 4);
    }

    #[test]
    fn the_first_key_of_an_omap_or_a_range_counts_too() {
        let (coll, oid, mut store) = (Coll::Meta, GHObject::from(HObject::default()), os::MemStore::new());
        let (key, value) = ("k".repeat(1_000_000), bytes::Bytes::from(vec![0; 2_000_000]));
        let keys = [("".into(), value), (key.as_str().into(), "".into())].into();
        let ops = vec![TxOp::MkColl { coll, bits: 0 }, TxOp::OmapSet { coll, oid: oid.clone(), keys }];
        store.apply(&Transaction { ops }).expect("it applies");
        let megabytes = |op| space_needed(&store, coll, &Transaction { ops: vec![op] }) / 1_000_000;
        assert_eq!(megabytes(TxOp::Clone { coll, oid: oid.clone(), dest: oid.clone() }), 7);
        assert_eq!(megabytes(TxOp::OmapRmRange { coll, oid, first: key.into(), last: "l".into() }), 3);
    }

    #[test]
    fn long_keys_need_space_in_the_index_too() {
        let (coll, oid) = (Coll::Meta, GHObject::from(HObject::default()));
        let keys: SortedMap<_, _> = (0..1000).map(|n| (format!("{n:01024}").into(), Bytes::new())).collect();
        let txn = Transaction { ops: vec![TxOp::OmapSet { coll, oid, keys: keys.clone() }] };
        let push = PushOp { omap_entries: keys, ..Default::default() };
        let needed = [space_needed(&os::MemStore::new(), coll, &txn), space_for_contents(&txn), space_for_push(&push)];
        assert_eq!(needed.map(|bytes| bytes / 1_000_000), [4; 3]);
    }

    #[test]
    fn tiny_rows_need_space_for_what_the_store_adds_to_each() {
        let keys = (0..100_000_u32).map(|n| (n.to_be_bytes().to_vec().into(), Bytes::new())).collect();
        assert!(space_for_push(&PushOp { omap_entries: keys, ..Default::default() }) >= 2 * 100_000 * (4 + 17));
    }

    #[test]
    fn a_clone_needs_space_in_the_index_for_each_of_its_snapshots() {
        let soid = HObject { snap: 10_000, ..HObject::default() };
        let snaps: Vec<SnapId> = (1..=10_000).collect();
        let mut entry = LogEntry { op: LogOp::Clone, soid: soid.clone(), ..LogEntry::default() };
        entry.rare.get_or_insert_default().snaps_raw = denc::to_bytes(&snaps, 0).to_vec();
        let (txn, stats) = Default::default();
        let write = WriteSet { txn, log: vec![entry], contexts: Vec::new(), stats, reply: None, effects: None };
        let mut push = PushOp { soid, ..Default::default() };
        push.recovery_info.ss =
            types::SnapSet { clone_snaps: [(push.soid.snap, snaps)].into(), ..<_>::default() }.into();
        let needed = [space_for_write(&os::MemStore::new(), Coll::Meta, &write), space_for_push(&push)];
        assert_eq!(needed.map(|bytes| bytes / 1_000_000), [4; 2]);
    }

    #[test]
    fn a_log_needs_space_for_the_results_that_it_keeps() {
        let mut entry = LogEntry::default();
        entry.rare.get_or_insert_default().op_returns = vec![OpReturn { rval: 0, data: vec![0; 4000] }];
        assert!(space_for_log([&entry], [&LogDup::from(&entry)]) > 4 * 4000);
    }

    #[test]
    fn many_small_changes_of_an_omap_need_little_space() {
        let (coll, oid) = (Coll::Meta, GHObject::from(HObject::default()));
        let set = TxOp::OmapSet { coll, oid, keys: [("key".into(), "value".into())].into() };
        assert!(space_needed(&os::MemStore::new(), coll, &Transaction { ops: vec![set; 10_000] }) < 2 << 20);
    }

    #[test]
    fn removing_many_omap_keys_needs_space_in_however_many_operations_they_come() {
        let (coll, keys) = (Coll::Meta, (0..1000).map(|n| format!("{n:0100}").into()).collect());
        let remove = TxOp::OmapRm { coll, oid: GHObject::min(), keys };
        let needed = |ops| space_needed(&os::MemStore::new(), coll, &Transaction { ops: vec![remove.clone(); ops] });
        assert_eq!([needed(1), needed(10)], [0, 2_480_000]);
    }

    #[test]
    fn large_attributes_need_space_whenever_they_are_written_again() {
        let (coll, oid) = (Coll::Meta, GHObject::from(HObject::default()));
        let attrs = |name: &str, len| SortedMap::from([(name.into(), bytes::Bytes::from(vec![0; len]))]);
        let set = |name, len| TxOp::SetAttrs { coll, oid: oid.clone(), attrs: attrs(name, len) };
        let mut store = os::MemStore::new();
        let ops = vec![TxOp::MkColl { coll, bits: 0 }, set("large", 5_000_000)];
        store.apply(&Transaction { ops }).expect("it applies");
        let megabytes = |ops| space_needed(&store, coll, &Transaction { ops }) / 1_000_000;
        assert_eq!(megabytes(vec![set("small", 1), set("_", 1)]), 10);
        assert_eq!(megabytes(vec![set("large", 3_000_000)]), 6);
        assert_eq!(megabytes(vec![TxOp::Clone { coll, oid: oid.clone(), dest: GHObject::min() }]), 10);
        assert_eq!(megabytes(vec![TxOp::RmAttr { coll, oid: oid.clone(), name: "large".into() }, set("_", 1)]), 0);
        assert_eq!(megabytes(vec![TxOp::Remove { coll, oid: oid.clone() }, set("_", 1)]), 0);
        assert_eq!(
            space_for_push(&PushOp { attrset: attrs("large", 5_000_000), ..Default::default() }) / 1_000_000,
            15
        );
    }
}
