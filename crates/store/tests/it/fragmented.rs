//! Objects whose blocks were scattered over the disk by small writes.

use os::{Algorithm, Compression, CompressionMode, ObjectRead, ReadError, Transaction, TxOp};
use store::sim::SimDisk;
use store::{BlockDevice, Store};

use crate::gen_txn::{Place, Rng, findings, first_txn, from_disk, object, open, pg};

const BLOCK: usize = 4096;
const SIZE: usize = 4 << 20;

/// Writes to the object, and to `content`.
fn write(store: &Store, content: &mut [u8], off: usize, data: Vec<u8>) {
    content[off..][..data.len()].copy_from_slice(&data);
    let write = TxOp::Write { coll: pg(0), oid: object(0), off: off as u64, data: data.into(), fadvise: 0 };
    store.submit(0, &Transaction { ops: vec![write] }).unwrap();
}

/// A closed store with an object of which 300 blocks were overwritten, and its content.
fn fragmented(place: Place, mode: CompressionMode) -> (SimDisk, Vec<u8>) {
    let (disk, mut rng, mut content) = (place.disk(), Rng(1), vec![0; SIZE]);
    let (store, algorithm) = (open(&disk).unwrap(), Algorithm::Lz4);
    let how = Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 64 << 10, max_blob_size: 64 << 10 };
    store.set_compression([(1, how)].into());
    store.submit(0, &first_txn()).unwrap();
    write(&store, &mut content, 0, (0..SIZE / 64).flat_map(|_| [rng.next() as u8; 64]).collect());
    for _ in 0..300 {
        let off = rng.below((SIZE / BLOCK) as u64) as usize * BLOCK;
        write(&store, &mut content, off, rng.noise(BLOCK as u64));
        store.commit_step().unwrap();
    }
    store.close().unwrap();
    (disk, content)
}

/// What a read returns when no data is in memory, and how often it waits for the disk.
fn cold<T>(disk: &SimDisk, read: impl Fn() -> T) -> (T, u64) {
    // For its metadata.
    read();
    disk.block.empty_page_cache();
    (read(), disk.block.waits())
}

#[test]
fn reads_and_fsck_do_not_wait_for_the_disk_once_for_each_run() {
    for (place, mode) in [(Place::Files, CompressionMode::None), (Place::Separate, CompressionMode::Force)] {
        let (disk, content) = fragmented(place, mode);
        let reader = open(&disk).unwrap().reader();
        let check = |off: usize, len: usize, read: &dyn Fn(u64, u64) -> Result<_, ReadError>| {
            let (data, waits) = cold(&disk, || read(off as u64, len as u64).unwrap());
            assert!(data == Some(bytes::Bytes::copy_from_slice(&content[off..off + len])));
            assert!(waits <= 2 + len as u64 / (100 << 10), "{place:?}: {waits} for {len} bytes");
        };
        let ranges = [(0, SIZE), (5000, 2 << 20), (1 << 20, 256 << 10)];
        for (off, len) in ranges {
            check(off, len, &|off, len| reader.read(pg(0), &object(0), off, len));
            check(off, len, &|off, len| from_disk(&reader, pg(0), &object(0), off, len));
        }
        disk.block.read_singly();
        for (off, len) in ranges {
            check(off, len, &|off, len| reader.read(pg(0), &object(0), off, len));
        }
        assert!(from_disk(&reader, pg(0), &object(0), 0, SIZE as u64).unwrap().unwrap() == content);
        let (found, waits) = cold(&disk, || findings(&disk));
        assert!(found.is_empty() && waits <= 80, "{place:?}: {waits}, {found:?}");
    }
}

#[test]
fn many_runs_that_were_read_wrongly_once_are_not_reported() {
    for mode in [CompressionMode::None, CompressionMode::Force] {
        let (disk, content) = fragmented(Place::Files, mode);
        let reader = open(&disk).unwrap().reader();
        disk.block.misread_everything();
        assert!(reader.read(pg(0), &object(0), 0, 512 << 10).unwrap().unwrap() == content[..512 << 10]);
    }
}

#[test]
fn a_long_hole_is_left_to_another_thread() {
    let (disk, mut content) = (Place::Files.disk(), vec![0; 64 << 20]);
    let store = open(&disk).unwrap();
    store.submit(0, &first_txn()).unwrap();
    write(&store, &mut content, (64 << 20) - 1, vec![1]);
    let is_read_now = |len| store.reader().try_read_now(pg(0), &object(0), 0, len).is_some();
    assert_eq!([4 << 20, u64::MAX].map(is_read_now), [true, false]);
}

#[test]
fn the_checksum_that_comes_with_a_read_is_that_of_its_data() {
    for mode in [CompressionMode::None, CompressionMode::Force] {
        let (disk, mut content) = fragmented(Place::Files, mode);
        let store = open(&disk).unwrap();
        // After a hole, and ending within a block.
        content.resize(2 * SIZE + 100_000, 0);
        write(&store, &mut content, 2 * SIZE, vec![5; 100_000]);
        for (off, len) in [(0, SIZE), (BLOCK, 64 << 10), (1, 64 << 10), (0, 70_000), (BLOCK, SIZE), (2 * SIZE, 100_000)]
        {
            let data = store.reader().read_segment(pg(0), &object(0), off as u64, len as u64).unwrap().unwrap();
            assert_eq!(data.crc32c(7), types::crc32c(7, &content[off..off + len]), "{len} bytes at {off}");
        }
    }
}

#[test]
fn hundreds_of_runs_are_left_to_another_thread_even_if_they_are_in_memory() {
    let (disk, content) = fragmented(Place::Files, CompressionMode::None);
    let reader = open(&disk).unwrap().reader();
    disk.block.empty_page_cache();
    disk.block.start_reading(0, disk.block.len() as usize);
    reader.read(pg(0), &object(0), 0, SIZE as u64).unwrap();
    assert!(reader.try_read_now(pg(0), &object(0), 0, 1 << 20).unwrap().unwrap() == content[..1 << 20]);
    assert!(reader.try_read_now(pg(0), &object(0), 0, SIZE as u64).is_none());
    disk.block.hide_cache();
    assert!(reader.read(pg(0), &object(0), 0, SIZE as u64).unwrap().unwrap() == content);
    assert_eq!(disk.block.waits(), 0, "the thread finds them in memory");
}

#[test]
fn data_that_is_not_in_its_place_yet_is_read_from_memory() {
    let (disk, mut content) = fragmented(Place::Files, CompressionMode::None);
    let store = open(&disk).unwrap();
    (0..20).for_each(|n| write(&store, &mut content, n * 50 * BLOCK, vec![n as u8; BLOCK]));
    disk.block.empty_page_cache();
    assert!(store.read(pg(0), &object(0), 0, SIZE as u64).unwrap().unwrap() == content);
    assert!(from_disk(&store.reader(), pg(0), &object(0), 0, SIZE as u64).unwrap().unwrap() == content);
}

#[test]
fn a_bad_block_is_named_and_tried_only_twice() {
    for is_unreadable in [false, true] {
        let (disk, mut content) = fragmented(Place::Files, CompressionMode::None);
        let (store, bad) = (open(&disk).unwrap(), 700 * BLOCK);
        write(&store, &mut content, bad, vec![0xee; BLOCK]);
        store.close().unwrap();
        let is_bad = |page: &u64| {
            let mut data = [0; BLOCK];
            disk.block.read_at(page * BLOCK as u64, &mut data).is_ok() && data == [0xee; BLOCK]
        };
        let page = disk.block.used_pages().into_iter().find(is_bad).unwrap();
        match is_unreadable {
            true => disk.block.make_page_unreadable(page),
            false => disk.block.flip_bits(page * BLOCK as u64, 1),
        }
        let store = open(&disk).unwrap();
        disk.block.empty_page_cache();
        let Err(ReadError::Io { off, .. }) = store.read(pg(0), &object(0), 0, SIZE as u64) else { panic!("no error") };
        assert_eq!((off, disk.block.failed_reads()), (bad as u64, if is_unreadable { 2 } else { 0 }));
    }
}
