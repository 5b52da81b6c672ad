//! After a prefetch, reads and transactions do not wait for metadata, nor for the data that a write keeps.

use std::slice::from_ref;

use bytes::Bytes;
use os::{Access, AccessKind, Algorithm, Coll, Compression, CompressionMode, ObjectRead, Residency, Transaction, TxOp};
use store::sim::SimDisk;
use store::{Options, Store};

use crate::gen_txn::{Place, Rng, first_txn, object, open, open_with, options, pg};

const OBJECTS: u64 = 24;
const SIZE: u64 = 600_000;

fn write(n: u64, off: u64, data: Bytes) -> TxOp {
    TxOp::Write { coll: pg(0), oid: object(n), off, data, fadvise: 0 }
}

/// A store with large objects, of which some are compressed, and some have clones.
fn filled(place: Place) -> SimDisk {
    let (disk, mut rng) = (place.disk(), Rng(1));
    let store = open(&disk).unwrap();
    let (mode, algorithm) = (CompressionMode::Force, Algorithm::Lz4);
    let how = Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 64 << 10, max_blob_size: 64 << 10 };
    store.set_compression([(1, how)].into());
    store.submit(0, &first_txn()).unwrap();
    for n in 0..OBJECTS {
        let data = (0..SIZE).map(|i| if n % 2 == 0 || i & 32 == 0 { rng.next() as u8 } else { 0 }).collect();
        let mut ops = vec![write(n, 0, data)];
        if n % 3 == 0 {
            ops.push(TxOp::Clone { coll: pg(0), oid: object(n), dest: object(OBJECTS + n) });
            ops.push(write(n, 4096, vec![1; 4096].into()));
        }
        store.submit(0, &Transaction { ops }).unwrap();
        store.commit_step().unwrap();
    }
    let keys = (0..9).map(|k| (k.to_string().into(), vec![k; 8000].into())).collect();
    store.submit(0, &Transaction { ops: vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(0), keys }] }).unwrap();
    store.close().unwrap();
    disk
}

fn open_cold(disk: &SimDisk) -> Store {
    let store = open_with(disk, Options { kv_cache_bytes: 0, chunk_cache_bytes: 0, ..options() }).unwrap();
    // The tree still keeps the block that it has read last.
    store.omap_values(Coll::Meta, &object(0), &["5".into()]).unwrap();
    disk.block.empty_page_cache();
    disk.kv.empty_page_cache();
    store
}

fn waits(disk: &SimDisk) -> u64 {
    disk.block.waits() + disk.kv.waits()
}

#[test]
fn a_transaction_waits_for_the_disk_only_if_that_was_foreseen_and_nothing_was_prefetched() {
    for place in [Place::Files, Place::Raw, Place::Separate] {
        let (disk, mut rng, mut waited) = (filled(place), Rng(2), 0);
        for round in 0..120 {
            let (store, n) = (open_cold(&disk), rng.below(OBJECTS));
            let unit = [512, 4096][rng.below(2) as usize];
            let (off, len) = (rng.below(SIZE / unit) * unit, (1 + rng.below(20)) * unit);
            let (coll, oid) = (pg(0), object(n));
            let (op, off, len) = match rng.below(12) {
                2 if round > 100 => (TxOp::Remove { coll, oid: oid.clone() }, 0, u64::MAX),
                0 => (TxOp::Truncate { coll, oid: oid.clone(), size: off }, off, u64::MAX),
                1 => (TxOp::Zero { coll, oid: oid.clone(), off, len }, off, len),
                _ => (write(n, off, vec![2; len as usize].into()), off, len),
            };
            let range = Access::new(coll, oid, AccessKind::Write { off, len, after_clone: false });
            if round % 4 == 1 {
                // Only the data is missing then.
                store.reader().prefetch(from_ref(&range));
                disk.block.empty_page_cache();
            } else if round % 4 != 0 {
                store.reader().prefetch(from_ref(&range));
                assert!(!store.reader().would_wait(&range), "{place:?}: {range:?}");
            }
            let before = waits(&disk);
            let is_foreseen = store.reader().would_wait(&range);
            assert_eq!(waits(&disk), before, "the question itself never waits");
            store.submit(0, &Transaction { ops: vec![op] }).unwrap();
            assert_eq!(waits(&disk) > before, is_foreseen, "{place:?}: {range:?}");
            waited += u32::from(is_foreseen);
            store.close().unwrap();
        }
        assert!(waited > 30, "{place:?}: {waited}");
    }
}

#[test]
fn a_read_needs_only_its_data_after_a_prefetch() {
    let disk = filled(Place::Files);
    let store = open_cold(&disk);
    let range = Access::new(pg(0), object(3), AccessKind::Read { off: 100_000, len: 400_000 });
    assert!(store.try_read(pg(0), &object(3), 100_000, 400_000).is_none() && waits(&disk) == 0);
    assert!(store.reader().would_wait(&range));
    store.reader().prefetch(from_ref(&range));
    assert_eq!(disk.block.waits(), 0);
    let before = disk.kv.waits();
    assert_eq!(store.read(range.coll, &range.oid, 100_000, 400_000).unwrap().unwrap().len(), 400_000);
    assert_eq!(disk.kv.waits(), before);
}

#[test]
fn a_store_is_cold_for_a_while_after_it_has_waited() {
    let disk = filled(Place::Files);
    let store = open_cold(&disk);
    let requests_while_cold = || (0..100_000).take_while(|_| store.reader().is_cold()).count();
    requests_while_cold();
    let partial_write = || store.submit(0, &Transaction { ops: vec![write(2, 512, vec![1; 512].into())] }).unwrap();
    store.stat(pg(0), &object(2)).unwrap();
    assert!((1..2000).contains(&requests_while_cold()), "for metadata");
    store.reader().prefetch(&[Access::new(
        pg(0),
        object(2),
        AccessKind::Write { off: 0, len: 4096, after_clone: false },
    )]);
    requests_while_cold();
    partial_write();
    assert!((1..2000).contains(&requests_while_cold()), "for the rest of a block");
    partial_write();
    assert_eq!(requests_while_cold(), 0);
}

/// Has metadata in many blocks: an omap, small objects, and clones whose blocks and chunks have owners all over their tables.
fn with_much_metadata(place: Place) -> SimDisk {
    let (disk, mut rng) = (place.disk(), Rng(3));
    let store = open(&disk).unwrap();
    let submit = |ops| {
        store.submit(0, &Transaction { ops }).unwrap();
        store.commit_step().unwrap();
    };
    submit(first_txn().ops);
    let mut noise = |n: usize| Bytes::from(rng.noise(n as u64));
    let keys = (0..2000).map(|k| (format!("{k:04}").into(), noise(100))).collect();
    submit(vec![TxOp::OmapSet { coll: pg(0), oid: object(1), keys }]);
    submit(vec![write(0, 0, noise(SIZE as usize))]);
    for snap in 0..4 {
        let clone = TxOp::Clone { coll: pg(0), oid: object(0), dest: object(10 + snap) };
        submit(vec![clone, write(0, snap << 17, noise(4096))]);
        for n in (1000 * (snap + 1)..).take(600) {
            let grow = TxOp::Truncate { coll: pg(0), oid: object(n), size: SIZE };
            submit(vec![grow, TxOp::Clone { coll: pg(0), oid: object(n), dest: object(100_000 + n) }]);
        }
    }
    let keys = (0..9).map(|k| (k.to_string().into(), vec![k; 8000].into())).collect();
    submit(vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(0), keys }]);
    store.close().unwrap();
    disk
}

#[test]
fn omaps_listings_and_clones_do_not_wait_after_a_prefetch() {
    let (coll, max) = (pg(0), 500);
    let submit = |store: &Store, ops| store.submit(0, &Transaction { ops }).unwrap();
    let keys = || ["0100", "1900"].map(Into::into).to_vec();
    let range =
        |from: &str, before: &str, max| AccessKind::OmapRange { from: from.into(), before: Some(before.into()), max };
    type Work<'a> = &'a dyn Fn(&Store);
    let cases: [(u64, AccessKind, Work); 7] = [
        (1, AccessKind::OmapKeys(keys()), &|s| assert_eq!(s.omap_values(coll, &object(1), &keys()).unwrap().len(), 2)),
        (1, range("0300", "9", max), &|s| assert!(s.omap_range(coll, &object(1), Some(b"0299"), max).unwrap().1)),
        (1, range("0300", "0900", usize::MAX), &|s| {
            submit(s, vec![TxOp::OmapRmRange { coll, oid: object(1), first: "0300".into(), last: "0900".into() }]);
        }),
        (0, AccessKind::List { max }, &|s| assert!(s.list(coll, &object(0), max).unwrap().1.is_some())),
        (0, AccessKind::Share([(100, 400_000)].into_iter().collect()), &|s| {
            let (oid, dest) = (object(0), object(1));
            submit(s, vec![TxOp::CloneRange { coll, oid, dest, off: 100, len: 400_000, dest_off: 100 }]);
        }),
        (11, AccessKind::REMOVE, &|s| submit(s, vec![TxOp::Remove { coll, oid: object(11) }])),
        (0, AccessKind::Write { off: 0, len: 4096, after_clone: true }, &|s| {
            submit(s, vec![TxOp::Clone { coll, oid: object(0), dest: object(20) }, write(0, 0, vec![1; 4096].into())]);
        }),
    ];
    for place in [Place::Files, Place::Raw] {
        let disk = with_much_metadata(place);
        for (n, kind, work) in &cases {
            let (store, access) = (open_cold(&disk), Access::new(coll, object(*n), kind.clone()));
            store.stat(coll, &object(1)).unwrap();
            // Builds for tests count the chunks of what they clone.
            store.reader().prefetch(&[Access::new(coll, object(*n), AccessKind::READ_ALL)]);
            let before = waits(&disk);
            assert!(store.reader().would_wait(&access) && waits(&disk) == before, "{place:?}: {access:?}");
            store.reader().prefetch(from_ref(&access));
            assert!(!store.reader().would_wait(&access), "{place:?}: {access:?}");
            let before = waits(&disk);
            work(&store);
            assert_eq!(waits(&disk), before, "{place:?}: {access:?}");
            store.close().unwrap();
        }
    }
}

#[test]
fn the_disk_gets_the_reads_of_a_prefetch_at_once() {
    for place in [Place::Files, Place::Raw] {
        let disk = with_much_metadata(place);
        let store = open_cold(&disk);
        let keys = |keys: &[&str]| {
            Access::new(pg(0), object(1), AccessKind::OmapKeys(keys.iter().map(|k| (*k).into()).collect()))
        };
        store.reader().prefetch(&[keys(&["0000"])]);
        let (before, access) = (waits(&disk), keys(&["0500", "1000", "1500"]));
        assert!(store.reader().would_wait(&access));
        store.reader().prefetch(from_ref(&access));
        // What a simulated disk has begun to read is there at once.
        assert_eq!((store.reader().would_wait(&access), waits(&disk)), (false, before), "{place:?}");
    }
}
