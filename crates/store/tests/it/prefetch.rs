//! After a prefetch, reads and transactions do not wait for metadata, nor for the data that a write keeps.

use bytes::Bytes;
use os::{Algorithm, Coll, Compression, CompressionMode, ObjectRange, ObjectRead, Residency, Transaction, TxOp};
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
                0 => (TxOp::Truncate { coll, oid: oid.clone(), size: off }, off, u64::MAX),
                1 => (TxOp::Zero { coll, oid: oid.clone(), off, len }, off, len),
                _ => (write(n, off, vec![2; len as usize].into()), off, len),
            };
            let range = ObjectRange { coll, oid, off, len, is_written: true };
            if round % 4 == 1 {
                // Only the data is missing then.
                store.reader().prefetch(&range);
                disk.block.empty_page_cache();
            } else if round % 4 != 0 {
                store.reader().prefetch(&range);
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
    let range = ObjectRange { coll: pg(0), oid: object(3), off: 100_000, len: 400_000, is_written: false };
    assert!(store.reader().would_wait(&range));
    store.reader().prefetch(&range);
    assert_eq!(disk.block.waits(), 0);
    let before = disk.kv.waits();
    assert_eq!(store.read(range.coll, &range.oid, range.off, range.len).unwrap().unwrap().len(), 400_000);
    assert_eq!(disk.kv.waits(), before);
}

#[test]
fn a_store_is_cold_for_a_while_after_it_has_waited() {
    let disk = filled(Place::Files);
    let store = open_cold(&disk);
    let requests_while_cold = || (0..1000).take_while(|_| store.reader().is_cold()).count();
    requests_while_cold();
    let partial_write = || store.submit(0, &Transaction { ops: vec![write(2, 512, vec![1; 512].into())] }).unwrap();
    store.stat(pg(0), &object(2)).unwrap();
    assert!((1..1000).contains(&requests_while_cold()), "for metadata");
    store.reader().prefetch(&ObjectRange { coll: pg(0), oid: object(2), off: 0, len: 4096, is_written: true });
    requests_while_cold();
    partial_write();
    assert!((1..1000).contains(&requests_while_cold()), "for the rest of a block");
    partial_write();
    assert_eq!(requests_while_cold(), 0);
}
