use std::assert_matches;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use os::{Algorithm, Coll, Compression, CompressionMode, MemStore, ObjectRead, ReadError, Transaction, TxOp};
use store::sim::{CrashLoss, SimDisk};
use store::{BlockDevice, OpenError, Options, Store, SubmitError, WalError, fsck_devices};

use crate::gen_txn::{Rng, apply_both, contents, first_txn, object, open, options, pg, superblock, txn};

const COLL: Coll = Coll::Meta;

fn write(n: u64, len: usize) -> Transaction {
    let data = Bytes::from(vec![n as u8 + 1; len]);
    Transaction { ops: vec![TxOp::Write { coll: COLL, oid: object(n), off: 0, data, fadvise: 0 }] }
}

/// A store with `n` objects of one block, each committed on its own; nothing is checkpointed.
fn disk_with(n: u64) -> SimDisk {
    let disk = SimDisk::new();
    let store = open(&disk).unwrap();
    store.submit(0, &first_txn()).unwrap();
    store.commit_step().unwrap();
    for i in 0..n {
        store.submit(i, &write(i, 4096)).unwrap();
        store.commit_step().unwrap();
    }
    drop(store);
    disk.crash(CrashLoss::None, &mut |_| 0)
}

/// Where in a device these bytes are.
fn find(device: &dyn BlockDevice, what: &[u8]) -> u64 {
    let mut all = vec![0; device.len() as usize];
    device.read_at(0, &mut all).unwrap();
    let at = all.windows(what.len()).position(|w| w == what);
    at.expect("it was written") as u64
}

#[test]
fn a_flipped_bit_in_the_middle_of_the_log_stops_the_open() {
    let disk = disk_with(3);
    disk.wal.flip_bits(find(&*disk.wal, &[1; 4096]) + 99, 4);
    let refused = open(&disk).map(|_| ());
    assert_matches!(refused, Err(OpenError::Wal(WalError::Damaged { expected: 2, later: 3, .. })));
    let found = fsck_devices(&disk.devices(), &superblock());
    assert!(found.len() == 1 && found[0].0.starts_with("the log is damaged: transaction 2"), "{found:?}");
}

#[test]
fn it_does_so_even_if_the_only_later_batch_is_torn() {
    let disk = disk_with(3);
    [2, 3].into_iter().for_each(|byte| disk.wal.flip_bits(find(&*disk.wal, &[byte; 4096]) + 99, 4));
    assert_matches!(open(&disk).map(drop), Err(OpenError::Wal(WalError::Damaged { expected: 3, later: 4, .. })));
}

#[test]
fn a_damaged_number_in_the_last_header_is_no_later_batch() {
    for is_checkpointed in [false, true] {
        let disk = disk_with(0);
        let store = open(&disk).unwrap();
        store.submit(0, &write(0, 10)).unwrap();
        store.commit_step().unwrap();
        is_checkpointed.then(|| store.close().unwrap());
        let disk = disk.crash(CrashLoss::None, &mut |_| 0);
        let header = find(&*disk.wal, &[1; 10]) / 64 * 64;
        let is_header = |at: &u64| {
            let mut magic = [0; 8];
            disk.wal.read_at(*at, &mut magic).is_ok() && magic == *b"SPIRWAL1"
        };
        disk.wal.flip_bits((0..=header).rev().step_by(64).find(is_header).unwrap() + 30, 1);
        assert_eq!(open(&disk).unwrap().stat(COLL, &object(0)).unwrap().is_some(), is_checkpointed);
    }
}

#[test]
fn a_damaged_last_batch_is_a_torn_tail() {
    let disk = disk_with(3);
    disk.wal.flip_bits(find(&*disk.wal, &[3; 4096]) + 99, 4);
    let store = open(&disk).unwrap();
    assert!(store.stat(COLL, &object(1)).unwrap().is_some() && store.stat(COLL, &object(2)).unwrap().is_none());
}

#[test]
fn a_torn_batch_never_counts_later() {
    let disk = disk_with(3);
    let at = find(&*disk.wal, &[3; 4096]) + 99;
    for _ in 0..2 {
        disk.wal.flip_bits(at, 4);
        assert!(open(&disk).unwrap().stat(COLL, &object(2)).unwrap().is_none());
    }
}

#[test]
fn a_last_batch_that_was_read_wrongly_once_is_not_lost() {
    // Its header is in the first of these pages, or in the one before.
    for offset in [-1, 0, 1] {
        let disk = disk_with(3);
        disk.wal.misread((find(&*disk.wal, &[3; 4096]) / 4096).strict_add_signed(offset));
        assert!(open(&disk).unwrap().stat(COLL, &object(2)).unwrap().is_some());
    }
}

#[test]
fn metadata_that_was_read_wrongly_once_keeps_no_store_closed() {
    let disk = disk_with(3);
    open(&disk).unwrap().close().unwrap();
    disk.kv.misread_everything();
    assert!(open(&disk).unwrap().stat(COLL, &object(2)).unwrap().is_some());
}

#[test]
fn a_block_that_was_read_wrongly_once_is_neither_made_bad_by_a_write_nor_reported() {
    let disk = disk_with(1);
    open(&disk).unwrap().close().unwrap();
    disk.block.misread_everything();
    assert!(fsck_devices(&disk.devices(), &superblock()).is_empty());
    let store = open(&disk).unwrap();
    disk.block.misread_everything();
    assert_eq!(&store.read(COLL, &object(0), 0, 1).unwrap().unwrap()[..], [1]);
    disk.block.misread_everything();
    let ops = vec![TxOp::Write { coll: COLL, oid: object(0), off: 100, data: Bytes::from_static(b"new"), fadvise: 0 }];
    store.submit(10, &Transaction { ops }).unwrap();
    store.commit_step().unwrap();
    assert_eq!(&store.read(COLL, &object(0), 99, 5).unwrap().unwrap()[..], b"\x01new\x01");
}

#[test]
fn a_bad_sector_in_an_outdated_beginning_of_the_log_keeps_no_store_closed() {
    let disk = disk_with(3);
    open(&disk).unwrap().close().unwrap();
    disk.wal.make_page_unreadable(0);
    assert!(open(&disk).unwrap().stat(COLL, &object(2)).unwrap().is_some());
}

#[test]
fn a_bad_sector_in_the_log_behind_its_last_batch_keeps_no_store_closed() {
    let disk = disk_with(3);
    let behind = find(&*disk.wal, &[3; 4096]) / 4096 + 2;
    (behind..disk.wal.len() / 4096).for_each(|page| disk.wal.make_page_unreadable(page));
    let store = open(&disk).unwrap();
    assert!((0..3).all(|n| store.stat(COLL, &object(n)).unwrap().is_some()));
    // Until the log has gone round.
    for n in 3..100 {
        store.submit(n, &write(n, 4096)).unwrap();
        store.commit_step().unwrap();
    }
    drop(store);
    assert!(open(&disk).unwrap().stat(COLL, &object(99)).unwrap().is_some());
}

#[test]
fn bad_sectors_where_the_next_checkpoint_goes_keep_no_store_closed() {
    let disk = disk_with(3);
    for n in 3..6 {
        let store = open(&disk).unwrap();
        store.submit(0, &write(n, 4096)).unwrap();
        store.commit_step().unwrap();
    }
    let mut harmless = 0;
    for page in disk.kv.used_pages() {
        let hurt = disk.crash(CrashLoss::None, &mut |_| 0);
        hurt.kv.make_page_unreadable(page);
        let found = fsck_devices(&hurt.devices(), &superblock());
        assert!(found.iter().all(|f| !f.0.contains("cannot be written")), "page {page}: {found:?}");
        harmless += usize::from(found.is_empty() && open(&hurt).is_ok());
    }
    assert!(harmless > 0);
}

#[test]
fn a_flipped_bit_in_data_is_an_error_that_names_disk_object_and_offset() {
    let disk = disk_with(1);
    open(&disk).unwrap().close().unwrap();
    disk.block.flip_bits(find(&*disk.block, &[1; 4096]) + 7, 1);
    let store = open(&disk).unwrap();
    let Err(ReadError::Io { coll, oid, off, why }) = store.read(COLL, &object(0), 0, 10) else { panic!("no error") };
    assert_eq!((coll, *oid, off), (COLL, object(0), 0));
    assert!(why.starts_with("sim: block ") && why.contains("crc32c"), "{why}");
    assert_eq!(store.reader().try_read_now(COLL, &object(0), 0, 10), None);
    drop(store);
    let found = fsck_devices(&disk.devices(), &superblock());
    assert!(found.len() == 1 && found[0].0.contains("crc32c"), "{found:?}");
}

#[test]
fn what_is_written_into_a_bad_block_leaves_it_bad_until_all_of_it_is_written() {
    let disk = disk_with(1);
    open(&disk).unwrap().close().unwrap();
    disk.block.flip_bits(find(&*disk.block, &[1; 4096]) + 7, 1);
    let store = open(&disk).unwrap();
    let change = |token, op| {
        store.submit(token, &Transaction { ops: vec![op] }).unwrap();
        store.commit_step().unwrap();
    };
    let write = |off, len| {
        let data = Bytes::from(vec![9; len]);
        TxOp::Write { coll: COLL, oid: object(0), off, data, fadvise: 0 }
    };
    let reads = |n| store.read(COLL, &object(n), 0, 5000);
    change(10, write(100, 8));
    assert!(reads(0).is_err());
    change(11, TxOp::Clone { coll: COLL, oid: object(0), dest: object(1) });
    assert!(reads(1).is_err() && store.stat(COLL, &object(1)).unwrap().is_some());
    change(12, TxOp::Truncate { coll: COLL, oid: object(0), size: 2000 });
    change(13, write(4096, 10));
    assert!(reads(0).is_err());
    change(14, write(0, 4096));
    assert_eq!(reads(0).unwrap().unwrap().len(), 4106);
    change(15, TxOp::Remove { coll: COLL, oid: object(1) });
    assert_eq!(reads(1).unwrap(), None);
}

#[test]
fn a_bad_last_block_is_good_again_when_it_is_written_up_to_the_end_of_its_object() {
    let disk = disk_with(1);
    open(&disk).unwrap().close().unwrap();
    disk.block.flip_bits(find(&*disk.block, &[1; 4096]) + 7, 1);
    let store = open(&disk).unwrap();
    let write = |off, len| TxOp::Write { coll: COLL, oid: object(0), off, data: vec![9; len].into(), fadvise: 0 };
    let read_after = |token, op| {
        store.submit(token, &Transaction { ops: vec![op] }).unwrap();
        store.commit_step().unwrap();
        store.read(COLL, &object(0), 0, 5000).ok().flatten()
    };
    assert_eq!(read_after(10, TxOp::Truncate { coll: COLL, oid: object(0), size: 2000 }), None);
    assert_eq!(read_after(11, write(0, 1999)), None);
    assert_eq!(read_after(12, write(1, 1999)), None);
    assert_eq!(read_after(13, write(0, 2000)).unwrap(), vec![9; 2000]);
}

fn open_settling_at_once(disk: &SimDisk, compresses: bool) -> Store {
    let (mode, algorithm) = (CompressionMode::Force, Algorithm::Lz4);
    let lz4 = Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 8192, max_blob_size: 128 << 10 };
    let options = Options { deferred_bytes: 1, ..options() };
    disk.block.set_len(superblock().size).unwrap();
    let store = Store::open_devices(disk.devices(), options, "sim", &superblock()).unwrap();
    store.set_compression(compresses.then_some((1, lz4)).into_iter().collect());
    store
}

fn write_to_pg(data: &[u8]) -> Transaction {
    let data = Bytes::copy_from_slice(data);
    Transaction { ops: vec![TxOp::Write { coll: pg(0), oid: object(0), off: 0, data, fadvise: 0 }] }
}

#[test]
fn a_block_whose_write_back_has_failed_is_not_made_bad_while_the_log_has_it() {
    for is_compressed in [false, true] {
        let disk = disk_with(0);
        let store = open_settling_at_once(&disk, is_compressed);
        store.submit(0, &write_to_pg(&[7; 16 << 10])).unwrap();
        store.commit_step().unwrap();
        disk.block.fail_write_back();
        store.submit(1, &write_to_pg(b"x")).unwrap();
        assert!(store.commit_step().is_err());
        drop(store);
        assert_eq!(open(&disk).unwrap().read(pg(0), &object(0), 0, u64::MAX).unwrap().unwrap(), [7; 16 << 10][..]);
    }
}

#[test]
fn a_bad_sector_below_data_that_is_still_in_memory_fails_no_read() {
    let disk = disk_with(0);
    let store = open(&disk).unwrap();
    let append = TxOp::Write { coll: COLL, oid: object(0), off: 16 << 10, data: vec![1; 4096].into(), fadvise: 0 };
    for txn in [write(0, 16 << 10), Transaction { ops: vec![append] }] {
        store.submit(0, &txn).unwrap();
        store.commit_step().unwrap();
    }
    disk.block.make_page_unreadable(find(&*disk.block, &[1; 16 << 10]) / 4096 + 4);
    assert_eq!(store.read(COLL, &object(0), 0, u64::MAX).unwrap().unwrap(), vec![1; 20 << 10]);
}

#[test]
fn a_disk_that_hiccups_twice_makes_no_block_bad() {
    let disk = disk_with(1);
    let store = open(&disk).unwrap();
    disk.block.fail_reads(2);
    let ops = vec![TxOp::Write { coll: COLL, oid: object(0), off: 100, data: Bytes::from_static(b"new"), fadvise: 0 }];
    store.submit(10, &Transaction { ops }).unwrap();
    store.commit_step().unwrap();
    assert_eq!(&store.read(COLL, &object(0), 99, 5).unwrap().unwrap()[..], b"\x01new\x01");
}

#[test]
fn a_disk_that_is_away_for_a_while_ends_the_store_and_makes_no_block_bad() {
    for is_compressed in [false, true] {
        let disk = disk_with(0);
        let store = open_settling_at_once(&disk, is_compressed);
        store.submit(0, &write_to_pg(&[7; 16 << 10])).unwrap();
        store.commit_step().unwrap();
        disk.block.fail_reads(u32::MAX);
        assert_matches!(store.submit(1, &write_to_pg(b"x")), Err(SubmitError::Failed(_)));
        disk.block.fail_reads(0);
        assert!(store.close().is_err());
        assert_eq!(open(&disk).unwrap().read(pg(0), &object(0), 0, u64::MAX).unwrap().unwrap(), [7; 16 << 10][..]);
    }
}

#[test]
fn bad_sectors_in_the_label_and_in_data_do_not_end_the_store() {
    let disk = disk_with(0);
    let store = open_settling_at_once(&disk, false);
    store.submit(0, &write_to_pg(&[7; 16 << 10])).unwrap();
    store.commit_step().unwrap();
    (0..8).for_each(|page| disk.block.make_page_unreadable(page));
    store.submit(1, &write_to_pg(b"x")).unwrap();
    store.commit_step().unwrap();
}

/// A disk whose reads take until somebody else has submitted a transaction, and then fail.
#[derive(Debug)]
struct SlowToFail {
    below: Arc<dyn BlockDevice>,
    begun: Mutex<Sender<()>>,
    submitted: Mutex<Receiver<()>>,
}

impl BlockDevice for SlowToFail {
    fn read_at(&self, _off: u64, _buf: &mut [u8]) -> io::Result<()> {
        self.begun.lock().unwrap().send(()).unwrap();
        let submitted = self.submitted.lock().unwrap().recv_timeout(Duration::from_secs(10));
        Err(io::Error::other(if submitted.is_ok() { "bad sector" } else { "nobody else could submit" }))
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.below.write_at(off, data)
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn len(&self) -> u64 {
        self.below.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.below.set_len(len)
    }
}

#[test]
fn nobody_waits_for_a_bad_sector_except_who_reads_it() {
    let disk = disk_with(1);
    open(&disk).unwrap().close().unwrap();
    let ((begun, begins), (submits, submitted)) = (channel(), channel());
    let mut devices = disk.devices();
    devices.block = Arc::new(SlowToFail { below: devices.block, begun: begun.into(), submitted: submitted.into() });
    let store = Store::open_devices(devices, options(), "sim", &superblock()).unwrap();
    let reader = store.reader();
    std::thread::scope(|scope| {
        let read = scope.spawn(move || reader.read(COLL, &object(0), 0, 10).unwrap_err().to_string());
        while begins.recv_timeout(Duration::from_secs(1)).is_ok() {
            store.submit(1, &write(1, 4096)).unwrap();
            submits.send(()).unwrap();
        }
        let why = read.join().unwrap();
        assert!(why.contains("bad sector"), "{why}");
    });
}

#[test]
fn a_flipped_bit_anywhere_in_the_metadata_never_changes_what_is_read() {
    let mut rng = Rng(7);
    let disk = SimDisk::new();
    let store = open(&disk).unwrap();
    let mut model = MemStore::new();
    apply_both(&store, &mut model, 0, &first_txn());
    for i in 0..60 {
        apply_both(&store, &mut model, i, &txn(&mut rng));
    }
    store.close().unwrap();
    let truth = contents(&model).unwrap();
    let mut noticed = 0;
    for _ in 0..200 {
        let hurt = disk.crash(CrashLoss::None, &mut |_| 0);
        hurt.kv.flip_bits(rng.below(hurt.kv.len()), 1 << rng.below(8));
        // Whatever redb makes of a broken page, a panic included, is better than a wrong answer.
        let read = std::panic::catch_unwind(|| open(&hurt).ok().and_then(|store| contents(&store).ok()));
        match read {
            Ok(Some(found)) => assert_eq!(found, truth),
            _ => noticed += 1,
        }
    }
    assert!(noticed > 0);
}

#[test]
fn a_sound_store_has_no_findings_and_fsck_changes_nothing() {
    let mut rng = Rng(3);
    let disk = SimDisk::new();
    let store = open(&disk).unwrap();
    let mut model = MemStore::new();
    apply_both(&store, &mut model, 0, &first_txn());
    for i in 0..200 {
        apply_both(&store, &mut model, i, &txn(&mut rng));
        if i % 3 == 0 {
            store.commit_step().unwrap();
        }
    }
    store.commit_step().unwrap();
    let disk = disk.crash(CrashLoss::All, &mut |_| 0);
    let ops = disk.ops();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
    assert_eq!(disk.ops(), ops);
    assert_eq!(contents(&open(&disk).unwrap()).unwrap(), contents(&model).unwrap());
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it measures time")]
fn fsck_needs_no_longer_for_an_object_if_there_are_many() {
    const OBJECTS: u64 = 40_000;
    let disk = disk_with(0);
    let store = open(&disk).unwrap();
    for first in (0..OBJECTS).step_by(1000) {
        // Large, but without data.
        let ops = (first..first + 1000).map(|n| TxOp::Truncate { coll: COLL, oid: object(n), size: 200_000 }).collect();
        store.submit(first, &Transaction { ops }).unwrap();
    }
    store.close().unwrap();
    let begin = Instant::now();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
    assert!(begin.elapsed() < Duration::from_secs(5), "{:?}", begin.elapsed());
}

#[test]
fn a_disk_that_fails_ends_the_store_and_nothing_is_reported_after() {
    let disk = disk_with(1);
    let store = open(&disk).unwrap();
    disk.fail_after(Some(0));
    store.submit(1, &write(1, 100)).unwrap();
    assert!(store.commit_step().is_err());
    disk.fail_after(None);
    assert!(store.submit(2, &write(2, 100)).is_err());
    assert!(store.commit_step().is_err());
}

#[test]
fn a_full_disk_refuses_writes_lets_deletes_through_and_takes_writes_again() {
    let disk = disk_with(0);
    let store: Store = open(&disk).unwrap();
    let mut taken = 0;
    while store.submit(taken, &write(taken, 1 << 20)).is_ok() {
        store.commit_step().unwrap();
        taken += 1;
    }
    assert!(taken > 30, "{taken}");
    assert!(store.statfs().available < 1 << 20);
    let remove = TxOp::Remove { coll: COLL, oid: object(0) };
    store.submit(taken, &Transaction { ops: vec![remove] }).unwrap();
    store.submit(taken + 1, &write(taken, 1 << 20)).expect("the space of the deleted object is found again");
    store.commit_step().unwrap();
    assert_eq!(store.read(COLL, &object(1), 5, 1).unwrap().unwrap(), &[2][..]);
}

#[test]
fn data_that_is_still_in_memory_is_read_without_the_disk() {
    let disk = disk_with(0);
    let store = open(&disk).unwrap();
    let block =
        |i: u64| TxOp::Write { coll: COLL, oid: object(0), off: i * 4096, data: vec![7; 4096].into(), fadvise: 0 };
    store.submit(0, &Transaction { ops: vec![block(0), block(1)] }).unwrap();
    disk.block.fail_reads(u32::MAX);
    assert_eq!(store.read(COLL, &object(0), 0, 8192).unwrap().unwrap(), vec![7; 8192]);
}
