//! Large attributes, such as the snapset of an object with many clones, are not logged with every write.

use std::sync::Arc;

use bytes::Bytes;
use os::{Access, AccessKind, Coll, ObjectRead, Residency, Splice, Transaction, TxOp};
use store::sim::SimDisk;
use store::{Options, Store};
use types::{IntervalSet, SnapSet};

use crate::gen_txn::{Rng, findings, first_txn, object, open_with, options};

const COLL: Coll = Coll::Meta;

fn open(disk: &SimDisk) -> Store {
    open_with(disk, Options { kv_cache_bytes: 0, overlay_bytes: 1 << 20, ..options() }).unwrap()
}

fn commit(store: &Store, ops: Vec<TxOp>) {
    store.submit(0, &Transaction { ops }).unwrap();
    store.commit_step().unwrap();
}

fn set(n: u64, value: &Bytes) -> TxOp {
    TxOp::SetAttrs { coll: COLL, oid: object(n), attrs: [("large".into(), value.clone())].into() }
}

fn splice(n: u64, at: usize, old: Bytes, new: Bytes) -> TxOp {
    let splices = vec![Splice { at: at as u32, old, new }];
    TxOp::SpliceAttr { coll: COLL, oid: object(n), name: "large".into(), splices }
}

fn get(store: &Store, n: u64) -> Option<Bytes> {
    store.attr(COLL, &object(n), b"large").unwrap()
}

/// Changes a snapset as a write to a random block does.
fn write_block(set: &mut SnapSet, rng: &mut Rng, is_after_snapshot: bool) -> Bytes {
    if is_after_snapshot {
        set.seq += 1;
        set.clones.push(set.seq);
        set.clone_overlap.insert(set.seq, IntervalSet::from_iter([(0, 4 << 20)]).into());
        set.clone_size.insert(set.seq, 4 << 20);
        set.clone_snaps.insert(set.seq, vec![set.seq]);
    }
    Arc::make_mut(set.clone_overlap.get_mut(&set.seq).unwrap()).erase(4096 * rng.below(1024), 4096);
    denc::to_bytes(set, 0)
}

/// A store in which object 0 has an attribute with a base, and the attribute's value.
fn with_base() -> (SimDisk, Store, Bytes) {
    let (disk, mut rng) = (SimDisk::new(), Rng(1));
    let (store, value) = (open(&disk), rng.noise(20_000).into());
    commit(&store, first_txn().ops);
    commit(&store, vec![set(0, &value)]);
    commit(&store, vec![TxOp::Truncate { coll: COLL, oid: object(0), size: 1 }]);
    (disk, store, value)
}

#[test]
fn a_write_to_an_object_with_a_hundred_clones_stores_little_of_its_snapset() {
    let (disk, mut rng, mut snapset) = (SimDisk::new(), Rng(1), SnapSet::default());
    let store = open(&disk);
    commit(&store, first_txn().ops);
    (0..5000).for_each(|n| drop(write_block(&mut snapset, &mut rng, n % 50 == 0)));
    let written = || disk.wal.bytes_written() + disk.block.bytes_written() + disk.kv.bytes_written();
    let before = written();
    let mut value = Bytes::new();
    for n in 0..500 {
        value = write_block(&mut snapset, &mut rng, n % 50 == 0);
        commit(&store, vec![set(0, &value)]);
    }
    store.close().unwrap();
    let each = (written() - before) / 500;
    assert!(value.len() > 80_000 && each < 10_000, "{each} bytes for a snapset of {}", value.len());
    assert_eq!(get(&open(&disk), 0), Some(value));
}

#[test]
fn a_clone_keeps_a_large_attribute_whatever_becomes_of_its_source() {
    let (coll, oid) = (COLL, object(0));
    for op in [
        TxOp::Remove { coll, oid: oid.clone() },
        TxOp::RmAttrs { coll, oid: oid.clone() },
        TxOp::RmAttr { coll, oid: oid.clone(), name: "large".into() },
        TxOp::MoveRename { coll, oid: oid.clone(), dest_coll: coll, dest: object(2) },
        TxOp::Clone { coll, oid: object(1), dest: oid.clone() },
        set(0, &"small".into()),
        splice(0, 7, Bytes::new(), "added".into()),
        splice(0, 7, "not there".into(), Bytes::new()),
    ] {
        let (disk, store, value) = with_base();
        commit(&store, vec![TxOp::Clone { coll, oid: oid.clone(), dest: object(1) }]);
        commit(&store, vec![op.clone()]);
        store.close().unwrap();
        assert_eq!(findings(&disk), [], "{op:?}");
        assert_eq!(get(&open(&disk), 1), Some(value), "{op:?}");
    }
}

#[test]
fn splices_change_a_large_attribute_and_store_little() {
    let ((disk, store, value), mut rng) = (with_base(), Rng(2));
    let (mut value, before) = (value.to_vec(), disk.wal.bytes_written());
    for _ in 0..300 {
        let at = rng.below(19_000) as usize;
        let new: Bytes = (0..rng.below(40)).map(|_| rng.next() as u8).collect();
        let old = value.splice(at..at + rng.below(30) as usize, new.clone()).collect();
        commit(&store, vec![splice(0, at, old, new)]);
    }
    let each = (disk.wal.bytes_written() - before) / 300;
    assert!(each < 7000, "{each} bytes for a splice");
    assert!(get(&store, 0).unwrap() == value);
    store.close().unwrap();
    assert_eq!(findings(&disk), []);
    assert!(get(&open(&disk), 0).unwrap() == value);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it measures time")]
fn many_operations_on_an_object_with_many_attributes_take_about_as_long_as_setting_these() {
    let (_disk, store, value) = with_base();
    let name = |n: usize| format!("{n:08}").into();
    let timed = |ops| {
        let (txn, start) = (Transaction { ops }, std::time::Instant::now());
        store.submit(0, &txn).unwrap();
        start.elapsed()
    };
    let attrs = (0..200_000).map(|n| (name(n), Bytes::new())).collect();
    let setting = timed(vec![TxOp::SetAttrs { coll: COLL, oid: object(0), attrs }]);
    let share = |n| TxOp::CloneRange { coll: COLL, oid: object(0), dest: object(1), off: n, len: 1, dest_off: n };
    let sharing = timed((0..300).map(share).collect());
    let remove = |name| TxOp::RmAttr { coll: COLL, oid: object(0), name };
    let removing = timed((0..40_000).rev().map(name).map(remove).collect());
    let limit = 10 * setting + std::time::Duration::from_secs(1);
    assert!(sharing.max(removing) < limit, "{sharing:?} and {removing:?} against {setting:?}");
    assert_eq!((store.attrs(COLL, &object(0)).unwrap().unwrap().len(), get(&store, 0)), (160_001, Some(value)));
    commit(&store, ["large".into(), name(50_000)].map(remove).into());
    assert_eq!((store.attrs(COLL, &object(0)).unwrap().unwrap().len(), get(&store, 0)), (159_999, None));
}

#[test]
fn a_refused_transaction_leaves_a_large_attribute_as_it_was() {
    let (disk, store, value) = with_base();
    for op in [set(0, &value.slice(9000..)), splice(0, 7, value.slice(7..9), "new".into())] {
        assert!(store.submit(0, &Transaction { ops: vec![op, TxOp::RmColl { coll: COLL }] }).is_err());
        assert_eq!(get(&store, 0).as_ref(), Some(&value));
    }
    store.close().unwrap();
    assert_eq!(findings(&disk), []);
}

#[test]
fn a_large_attribute_is_prefetched_with_its_object() {
    let (disk, store, value) = with_base();
    // These lie between the onode and the base, and one of them is in the block that the tree keeps.
    let keys = (0..9).map(|k| (k.to_string().into(), vec![k; 8000].into())).collect();
    commit(&store, vec![TxOp::OmapSet { coll: COLL, oid: object(1), keys }]);
    store.close().unwrap();
    let store = open(&disk);
    store.omap_values(COLL, &object(1), &["5".into()]).unwrap();
    disk.kv.empty_page_cache();
    let range = Access::new(COLL, object(0), AccessKind::Attrs);
    assert!(store.reader().would_wait(&range));
    store.reader().prefetch(std::slice::from_ref(&range));
    let before = disk.kv.waits();
    assert!(!store.reader().would_wait(&range));
    assert_eq!((get(&store, 0), disk.kv.waits()), (Some(value), before));
}
