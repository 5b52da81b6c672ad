//! An imported PG equals the exported one, and a damaged file is refused.

use std::assert_matches;
use std::collections::BTreeMap;

use bytes::Bytes;
use os::{Coll, MemStore, ObjectRead, Transaction, TxOp};
use sorted::SortedMap;
use types::{
    EVersion, GHObject, HObject, LogEntry, ObjectInfo, PastIntervals, PgId, PgInfo, SNAP_HEAD, SpgId, Uuid, features,
};

use super::*;
use crate::log::PgLog;
use crate::missing::Missing;
use crate::persist::{Dirty, Parts};
use crate::snap_map::clone_index;

fn id() -> SpgId {
    PgId::new(3, 1).into()
}

fn coll() -> Coll {
    Coll::Pg(id())
}

fn oid(name: &str, snap: u64) -> GHObject {
    HObject { pool: 3, hash: 1, snap, oid: name.into(), ..HObject::default() }.into()
}

fn v(version: u64) -> EVersion {
    EVersion { epoch: 4, version }
}

fn meta() -> MemStore {
    let mut store = MemStore::new();
    let mut txn = Transaction::new();
    txn.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
    store.apply(&txn).expect("a new store");
    store
}

/// A PG with a head, a clone of it, and an object with an omap and a hole.
fn a_pg() -> MemStore {
    let mut store = meta();
    let mut txn = Transaction::new();
    txn.push(TxOp::MkColl { coll: coll(), bits: 1 });
    let mut clones = crate::snap_map::SnapMap::default();
    let mut entries = Vec::new();
    for (n, (name, snap)) in [("a", 5), ("a", SNAP_HEAD), ("big", SNAP_HEAD)].into_iter().enumerate() {
        let (oid, version) = (oid(name, snap), v(n as u64 + 1));
        let info = ObjectInfo { soid: oid.hobj.clone(), version, ..ObjectInfo::default() };
        let attrs = [("_".into(), denc::to_bytes(&info, features::ALL))].into();
        let data = Bytes::from(vec![n as u8 + 1; 5000]);
        txn.push(TxOp::Write { coll: coll(), oid: oid.clone(), off: n as u64 * 1_500_000, data, fadvise: 0 });
        txn.push(TxOp::SetAttrs { coll: coll(), oid: oid.clone(), attrs });
        entries.push(LogEntry { soid: oid.hobj.clone(), version, ..LogEntry::default() });
        if snap == 5 {
            clones.set(&oid.hobj, [5, 4]);
        }
    }
    let keys: SortedMap<_, _> = (0..3000).map(|n| (format!("key{n:05}").into(), Bytes::from(vec![7; 500]))).collect();
    txn.push(TxOp::OmapSet { coll: coll(), oid: oid("big", SNAP_HEAD), keys });
    let header = Bytes::from_static(b"header");
    txn.push(TxOp::OmapSetHeader { coll: coll(), oid: oid("big", SNAP_HEAD), header });
    let info = PgInfo { last_update: v(3), last_complete: v(3), ..PgInfo::new(id()) };
    let mut log = PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new());
    log.replace(types::PgLogData { head: v(3), log: entries, ..Default::default() });
    let (past, mut missing) = (PastIntervals::default(), Missing::default());
    let parts = Parts { id: id(), epoch: 9, info: &info, past: &past, log: &mut log, missing: &mut missing };
    persist::write(Dirty { info: true, big: true, epoch: true, ..Dirty::default() }, parts, &mut txn);
    clones.prepare(&store, coll(), &mut txn).expect("readable");
    store.apply(&txn).expect("a sound transaction");
    store
}

fn head() -> Head {
    let (fsid, osd_fsid) = (Uuid::from_random([1; 16]), Uuid::from_random([2; 16]));
    let map = Bytes::from_static(b"a map");
    Head { pgid: id(), fsid, whoami: 2, osd_fsid, epoch: 0, map, last_update: EVersion::ZERO, lacks_writes: true }
}

fn exported(store: &MemStore) -> (Vec<u8>, Exported) {
    let mut file = Vec::new();
    let done = export(store, head(), &mut file).expect("it can be read");
    (file, done)
}

fn imported(file: &[u8], upto: usize) -> (MemStore, Result<Totals, ImportError>) {
    imported_with_bits(file, 1, upto)
}

fn imported_with_bits(file: &[u8], bits: u32, upto: usize) -> (MemStore, Result<Totals, ImportError>) {
    let (mut done, mut view) = (0, meta());
    // Reads must show each transaction at once. The store is borrowed meanwhile, so import again for each transaction.
    let result = loop {
        let (mut n, mut next) = (0, view.clone());
        let result = import(file, &view, bits, Transaction::new(), &mut |txn| {
            n += 1;
            if n <= done {
                return Ok(());
            }
            if n > upto || n > done + 1 {
                return Err("interrupted".to_owned());
            }
            next.apply(&txn).map_err(|e| e.to_string())
        });
        if n <= done || done >= upto {
            break result;
        }
        (done, view) = (done + 1, next);
    };
    (view, result)
}

#[test]
fn an_imported_pg_equals_the_exported_one() {
    let store = a_pg();
    let (file, done) = exported(&store);
    let (head, totals) = check(&file[..]).expect("a valid file");
    assert_eq!((head.epoch, head.last_update, head.lacks_writes, totals), (9, v(3), true, done.totals));
    assert_eq!(totals, Totals { objects: 3, bytes: totals.bytes, omap_keys: 3000, skipped: 0 });
    let (copy, result) = imported(&file, usize::MAX);
    assert_eq!(result.expect("imported"), totals);
    assert_eq!(copy, store);
    assert_eq!(clone_index(&copy), clone_index(&store));
}

#[test]
fn an_export_of_the_first_release_is_imported() {
    let mut file = Vec::new();
    let packed = include_bytes!("../../testdata/export-d83a904.gz");
    std::io::copy(&mut flate2::read::GzDecoder::new(&packed[..]), &mut file).expect("a gzip file");
    let (head, totals) = check(&file[..]).expect("a valid file");
    assert_eq!((head.last_update.to_string(), totals.objects), ("11'7".to_owned(), 4));
    let (copy, result) = imported_with_bits(&file, 0, usize::MAX);
    result.expect("imported");
    let coll = Coll::Pg(head.pgid);
    let (objects, _) = copy.list(coll, &GHObject::min(), usize::MAX).expect("readable");
    let find = |name: &str, snap| objects.iter().find(|o| o.hobj.oid == name && o.hobj.snap == snap).expect(name);
    let data = |name, snap, off| copy.read(coll, find(name, snap), off, 100).expect("readable").expect(name);
    assert_eq!([data("a", 1, 0), data("a", SNAP_HEAD, 0), data("c", SNAP_HEAD, 70_000)], ["before", "after", "far"]);
    let omap = copy.whole_omap(coll, find("b", SNAP_HEAD)).expect("readable");
    assert_eq!(omap, [("key".into(), "value".into())]);
    assert!(!head.lacks_writes);
    assert_eq!(clone_index(&copy).expect("readable").0.len(), 1);
    assert_eq!(persist::read(head.pgid, &copy).expect("readable").info.last_update, head.last_update);
}

#[test]
fn an_import_interrupted_anywhere_leaves_no_pg_or_one_marked_as_being_deleted() {
    let (file, _) = exported(&a_pg());
    for upto in 0..20 {
        let (copy, result) = imported(&file, upto);
        if result.is_ok() {
            assert!(upto > 2, "several transactions");
            return;
        }
        assert!(!copy.collection_exists(coll()) || summary(id(), &copy).expect("it can be read").deleting);
    }
    panic!("the import never finished");
}

#[test]
fn an_object_has_no_version_until_all_of_it_is_imported() {
    let (mut store, big) = (a_pg(), oid("a", SNAP_HEAD));
    let data = Bytes::from(vec![7; 9 << 20]);
    let ops = vec![TxOp::Write { coll: coll(), oid: big.clone(), off: 0, data: data.clone(), fadvise: 0 }];
    store.apply(&Transaction { ops }).unwrap();
    let (file, _) = exported(&store);
    for upto in 1..8 {
        let (copy, _) = imported(&file, upto);
        let is_whole = copy.read(coll(), &big, 0, u64::MAX).unwrap().is_some_and(|read| read == data);
        assert!(is_whole || copy.attr(coll(), &big, b"_").unwrap().is_none(), "after {upto} transactions");
    }
}

#[test]
fn a_file_truncated_or_changed_anywhere_is_refused() {
    let (file, _) = exported(&a_pg());
    for at in (0..file.len()).step_by(50_021).chain(file.len() - 60..file.len()) {
        assert!(check(&file[..at]).is_err(), "cut at {at}");
        let mut other = file.clone();
        other[at] ^= 4;
        assert!(check(&other[..]).is_err(), "flipped at {at}");
    }
    let twice = [&file[..], &file[8..]].concat();
    assert_matches!(check(&twice[..]), Err(FileError::Trailing));
    assert_matches!(check(&b"something else"[..]), Err(FileError::NotAnExport));
}

#[test]
fn an_object_that_could_not_be_exported_is_in_the_missing_set_of_the_import() {
    let mut store = a_pg();
    store.make_data_unreadable(coll(), &oid("big", SNAP_HEAD)).expect("it is there");
    let (file, done) = exported(&store);
    assert_eq!((done.unreadable.len(), done.totals.skipped), (1, 1));
    let (copy, result) = imported(&file, usize::MAX);
    result.expect("imported");
    assert_eq!(copy.stat(coll(), &oid("big", SNAP_HEAD)), Ok(None));
    let stored = persist::read(id(), &copy).expect("it can be read");
    let item = stored.missing.get(&oid("big", SNAP_HEAD).hobj).expect("it is known to be missing");
    assert_eq!((item.need, stored.info.last_complete), (v(3), EVersion::ZERO));
    assert!(stored.deleting.is_none());
}

#[test]
fn a_clone_is_exported_although_the_index_of_clones_is_unreadable() {
    let mut store = a_pg();
    let set = types::SnapSet { clone_snaps: [(5, vec![5, 4])].into(), ..Default::default() };
    let attrs = [("snapset".into(), denc::to_bytes(&set, features::ALL))].into();
    let ops = vec![TxOp::SetAttrs { coll: coll(), oid: oid("a", SNAP_HEAD), attrs }];
    store.apply(&Transaction { ops }).expect("a sound transaction");
    let (intact, _) = exported(&store);
    let (index, _) = store.list(Coll::Meta, &GHObject::min(), 1).expect("it can be read");
    store.make_omap_unreadable(Coll::Meta, &index[0]).expect("it is there");
    assert!(exported(&store).0 == intact);
}

/// What an imported copy misses, if `big` could not be read at its export, and its record was changed in this way before.
fn missing_after_import(change: impl FnOnce(&mut PgInfo, &mut Missing)) -> Missing {
    let (mut store, big) = (a_pg(), oid("big", SNAP_HEAD));
    let persist::Stored { mut info, past, mut log, mut missing, epoch, .. } =
        persist::read(id(), &store).expect("readable");
    change(&mut info, &mut missing);
    let mut txn = Transaction::new();
    let parts = Parts { id: id(), epoch, info: &info, past: &past, log: &mut log, missing: &mut missing };
    persist::write(Dirty { info: true, big: true, ..Dirty::default() }, parts, &mut txn);
    store.apply(&txn).expect("a sound transaction");
    store.make_data_unreadable(coll(), &big).expect("it is there");
    let (copy, result) = imported(&exported(&store).0, usize::MAX);
    result.expect("imported");
    persist::read(id(), &copy).expect("it can be read").missing
}

#[test]
fn an_unreadable_object_that_needed_another_version_at_the_export_needs_that_after_the_import() {
    let big = oid("big", SNAP_HEAD).hobj;
    // It is stored at version 3, which either was overwritten or turned out to be divergent.
    for need in [v(9), v(2)] {
        let missing = missing_after_import(|_, missing| missing.add(&big, need, v(3), false));
        assert_eq!(missing.get(&big).map(|item| (item.need, item.have)), Some((need, EVersion::ZERO)));
    }
}

#[test]
fn an_unreadable_object_that_backfill_had_not_reached_is_not_missing() {
    let big = oid("big", SNAP_HEAD).hobj;
    for (reached, is_missing) in [(oid("a", SNAP_HEAD).hobj, false), (big.clone(), true)] {
        assert_eq!(missing_after_import(|info, _| info.last_backfill = reached).contains(&big), is_missing);
    }
}

#[test]
fn removing_a_pg_also_removes_its_clones_from_the_index() {
    let mut store = a_pg();
    let mut steps = Vec::new();
    let whole = store.clone();
    let removed = remove_pg(id(), &whole, &mut |txn| {
        steps.push(txn);
        Ok(())
    });
    assert_eq!(removed.expect("it can be read"), 3);
    steps.iter().for_each(|txn| store.apply(txn).expect("a sound transaction"));
    assert_eq!(store.collections(), [Coll::Meta]);
    assert_eq!(clone_index(&store), Ok((BTreeMap::new(), 0)));
}

#[test]
fn a_head_that_is_put_together_from_its_clone_and_the_file_is_as_it_was() {
    let mut store = a_pg();
    let data: Bytes = (0..50_000_u32).map(|n| (n % 251) as u8).collect();
    let write = |snap, off, data| TxOp::Write { coll: coll(), oid: oid("a", snap), off, data, fadvise: 0 };
    let ops = vec![write(5, 0, data.clone()), write(SNAP_HEAD, 0, data), write(SNAP_HEAD, 9000, "other".into())];
    store.apply(&Transaction { ops }).expect("it applies");
    let (copy, result) = imported(&exported(&store).0, usize::MAX);
    assert!(result.is_ok() && copy == store);
}

#[test]
fn an_import_writes_the_data_of_a_family_once_even_after_rollbacks() {
    const SIZE: usize = 32 << 10;
    let mut store = a_pg();
    for (snap, fill) in [(1, 7), (2, 8), (3, 7), (SNAP_HEAD, 8)] {
        let data = vec![fill; SIZE].into();
        let ops = vec![TxOp::Write { coll: coll(), oid: oid("back", snap), off: 0, data, fadvise: 0 }];
        store.apply(&Transaction { ops }).expect("a sound transaction");
    }
    let (file, _) = exported(&store);
    let (copy, _) = imported(&file, usize::MAX);
    assert!(exported(&copy).0 == file);
    let mut written = Vec::new();
    let mut note_writes = |txn: Transaction| {
        written.extend(txn.ops.into_iter().filter_map(|op| match op {
            TxOp::Write { oid, data, .. } if data.len() == SIZE => Some(oid.hobj.snap),
            _ => None,
        }));
        Ok(())
    };
    import(&file[..], &copy, 1, Transaction::new(), &mut note_writes).expect("a sound file");
    assert_eq!(written, [1, 2]);
}

#[test]
fn clones_with_many_snapshots_are_imported_and_removed_a_few_at_a_time() {
    let (mut store, mut txn, mut clones) = (a_pg(), Transaction::new(), crate::snap_map::SnapMap::default());
    for n in 0..6 {
        let clone = oid(&n.to_string().repeat(1000), 1000);
        clones.set(&clone.hobj, 1..=1000);
        txn.push(TxOp::Touch { coll: coll(), oid: clone });
    }
    clones.prepare(&store, coll(), &mut txn).expect("readable");
    store.apply(&txn).expect("a sound transaction");
    let mut sizes = Vec::new();
    let mut submit = |txn: Transaction| {
        sizes.push(bytes_in(&txn));
        Ok(())
    };
    // It fails at its very end, since this store shows nothing of what was submitted.
    let imported = import(&exported(&store).0[..], &meta(), 1, Transaction::new(), &mut submit);
    assert_matches!(imported, Err(ImportError::Load(_)));
    remove_pg(id(), &store, &mut submit).expect("removed");
    assert!(sizes.iter().all(|bytes| *bytes < 6_000_000), "{sizes:?}");
}

#[test]
fn a_failed_write_is_not_the_version_of_a_skipped_object() {
    let (mut store, big) = (a_pg(), oid("big", SNAP_HEAD));
    let persist::Stored { mut info, past, mut log, mut missing, epoch, .. } = persist::read(id(), &store).unwrap();
    log.append(LogEntry { op: types::LogOp::Error, soid: big.hobj.clone(), version: v(4), ..LogEntry::default() });
    (info.last_update, info.last_complete) = (v(4), v(4));
    let mut txn = Transaction::new();
    let parts = Parts { id: id(), epoch, info: &info, past: &past, log: &mut log, missing: &mut missing };
    persist::write(Dirty { info: true, big: true, ..Dirty::default() }, parts, &mut txn);
    store.apply(&txn).unwrap();
    store.make_attrs_unreadable(coll(), &big).unwrap();
    let (copy, _) = imported(&exported(&store).0, usize::MAX);
    assert_eq!(persist::read(id(), &copy).unwrap().missing.get(&big.hobj).unwrap().need, v(3));
}
