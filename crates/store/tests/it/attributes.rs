//! Large attributes, such as the snapset of an object with many clones, are not logged with every write.

use bytes::Bytes;
use os::{Coll, ObjectRange, ObjectRead, Residency, Transaction, TxOp};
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

fn get(store: &Store, n: u64) -> Option<Bytes> {
    store.attr(COLL, &object(n), b"large").unwrap()
}

/// Changes a snapset as a write to a random block does.
fn write_block(set: &mut SnapSet, rng: &mut Rng, is_after_snapshot: bool) -> Bytes {
    if is_after_snapshot {
        set.seq += 1;
        set.clones.push(set.seq);
        set.clone_overlap.insert(set.seq, IntervalSet::from_iter([(0, 4 << 20)]));
        set.clone_size.insert(set.seq, 4 << 20);
        set.clone_snaps.insert(set.seq, vec![set.seq]);
    }
    set.clone_overlap.get_mut(&set.seq).unwrap().erase(4096 * rng.below(1024), 4096);
    denc::to_bytes(set, 0)
}

/// A store in which object 0 has an attribute with a base, and the attribute's value.
fn with_base() -> (SimDisk, Store, Bytes) {
    let (disk, mut rng) = (SimDisk::new(), Rng(1));
    let (store, value) = (open(&disk), (0..20_000).map(|_| rng.next() as u8).collect());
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
fn a_refused_transaction_leaves_a_large_attribute_as_it_was() {
    let (disk, store, value) = with_base();
    let ops = vec![set(0, &value.slice(9000..)), TxOp::RmColl { coll: COLL }];
    assert!(store.submit(0, &Transaction { ops }).is_err());
    assert_eq!(get(&store, 0), Some(value));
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
    let range = ObjectRange { coll: COLL, oid: object(0), off: 0, len: 0, is_written: false };
    assert!(store.reader().would_wait(&range));
    store.reader().prefetch(&range);
    let before = disk.kv.waits();
    assert!(!store.reader().would_wait(&range));
    assert_eq!((get(&store, 0), disk.kv.waits()), (Some(value), before));
}
