//! Blocks that get other data with the same checksum, which is what all pages have that end with their own crc32c.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier, Mutex};

use bytes::Bytes;
use os::{Algorithm, Compression, CompressionMode, ObjectRead, ScrubRead, Transaction, TxOp};
use store::sim::SimDisk;
use store::{BlockDevice, Store};
use types::GHObject;

use crate::gen_txn::{Rng, first_txn, from_disk, object, options, pg, scrub_read, superblock};

/// 64 KiB, each page of which begins with a record and its checksum.
fn pages(seed: u64) -> Bytes {
    let mut rng = Rng(seed);
    let mut page: Vec<u8> = (0..28).map(|_| rng.next() as u8).collect();
    page.extend(types::crc32c(0, &page).to_le_bytes());
    page.resize(4096, 0);
    page.repeat(16).into()
}

/// Commits, and makes a checkpoint.
fn change(store: &Store, op: TxOp) {
    store.submit(0, &Transaction { ops: vec![op] }).unwrap();
    store.commit_step().unwrap();
    store.compact();
    store.commit_step().unwrap();
}

fn write(store: &Store, n: u64, seed: u64) {
    change(store, TxOp::Write { coll: pg(0), oid: object(n), off: 0, data: pages(seed), fadvise: 0 });
}

fn first_page(store: &dyn ObjectRead, n: u64) -> Bytes {
    store.read(pg(0), &object(n), 0, 4096).unwrap().unwrap()
}

/// If there is a barrier, the next read meets the test there twice before it reads, and twice afterwards.
#[derive(Debug)]
struct Pausing {
    below: Arc<dyn BlockDevice>,
    pause: Mutex<Option<Arc<Barrier>>>,
    single_reads: AtomicU64,
    gathered_reads: AtomicU64,
}

impl Pausing {
    fn with_pause<T>(&self, read: impl FnOnce() -> T) -> T {
        let pause = self.pause.lock().unwrap().take();
        let wait = || pause.iter().for_each(|barrier| _ = [barrier.wait(), barrier.wait()]);
        wait();
        let read = read();
        wait();
        read
    }
}

impl BlockDevice for Pausing {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.single_reads.fetch_add(1, Ordering::Relaxed);
        self.with_pause(|| self.below.read_at(off, buf))
    }

    fn read_together(&self, runs: &[(u64, u64)], depth: usize) -> io::Result<Option<Bytes>> {
        self.gathered_reads.fetch_add(1, Ordering::Relaxed);
        self.with_pause(|| self.below.read_together(runs, depth))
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

/// Its file system is so small that freed blocks are used again at once.
fn new_store() -> (Arc<Pausing>, Store) {
    let mut devices = SimDisk::within(24 << 20).0.devices();
    let block = Arc::new(Pausing {
        below: devices.block,
        pause: Mutex::default(),
        single_reads: 0.into(),
        gathered_reads: 0.into(),
    });
    devices.block = block.clone();
    let store = Store::open_devices(devices, options(), "sim", &superblock()).unwrap();
    store.submit(0, &first_txn()).unwrap();
    (block, store)
}

#[test]
fn what_was_decompressed_is_not_taken_for_the_next_extent_in_its_place() {
    let (_, store) = new_store();
    let (mode, algorithm) = (CompressionMode::Force, Algorithm::Snappy);
    let how = Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 64 << 10, max_blob_size: 64 << 10 };
    store.set_compression([(1, how)].into());
    for n in 0..4 {
        write(&store, n, n + 1);
        assert!(first_page(&store, n) == pages(n + 1)[..4096], "object {n}");
        change(&store, TxOp::Remove { coll: pg(0), oid: object(n) });
    }
    assert_eq!(store.compression_counts().kept, 4);
}

#[test]
fn a_slow_read_does_not_return_the_data_of_the_object_that_got_its_blocks() {
    for gets_them_back in [false, true] {
        let ((block, store), barrier) = (new_store(), Arc::new(Barrier::new(2)));
        write(&store, 0, 1);
        *block.pause.lock().unwrap() = Some(barrier.clone());
        let reader = store.reader();
        std::thread::scope(|scope| {
            let read = scope.spawn(move || first_page(&reader, 0));
            barrier.wait();
            write(&store, 0, 2);
            write(&store, 1, 3);
            barrier.wait();
            barrier.wait();
            if gets_them_back {
                change(&store, TxOp::Remove { coll: pg(0), oid: object(1) });
                write(&store, 0, 2);
            }
            barrier.wait();
            assert!(read.join().unwrap() == pages(2)[..4096], "gets them back: {gets_them_back}");
        });
    }
}

#[test]
fn a_slow_read_is_repeated_only_if_its_own_blocks_were_freed_and_then_gathers_them_again() {
    for (changed, reads) in [(1, 1), (0, 2)] {
        let ((block, store), barrier) = (new_store(), Arc::new(Barrier::new(2)));
        let rewrite =
            |n, off| TxOp::Write { coll: pg(0), oid: object(n), off, data: pages(1).slice(..4096), fadvise: 0 };
        write(&store, 0, 1);
        write(&store, 1, 2);
        change(&store, rewrite(0, 8192));
        *block.pause.lock().unwrap() = Some(barrier.clone());
        let counts = || [&block.single_reads, &block.gathered_reads].map(|count| count.swap(0, Ordering::Relaxed));
        counts();
        let reader = store.reader();
        std::thread::scope(|scope| {
            let read = scope.spawn(move || from_disk(&reader, pg(0), &object(0), 0, u64::MAX));
            barrier.wait();
            change(&store, rewrite(changed, 0));
            (0..3).for_each(|_| _ = barrier.wait());
            assert!(read.join().unwrap().unwrap().unwrap() == pages(1));
        });
        assert_eq!(counts(), [0, reads]);
    }
}

#[test]
fn a_late_move_does_not_bring_old_data_back_to_an_object_that_has_its_blocks_again() {
    let (_, store) = new_store();
    let page = |n: u64, seed| TxOp::Write {
        coll: pg(0),
        oid: object(0),
        off: n * 4096,
        data: pages(seed).slice(..4096),
        fadvise: 0,
    };
    let fill = |seed| {
        for n in 0..8 {
            change(&store, page(n, seed));
            (1..3).for_each(|other| write(&store, 10 * n + other, seed));
        }
    };
    let read = ScrubRead { fragment_max: 4096, ..scrub_read(pg(0), &object(0), 0, u64::MAX) };
    let scattered = || store.reader().scrub(&read).unwrap().unwrap().scattered.remove(0);
    fill(1);
    let old = scattered();
    for oid in store.list(pg(0), &GHObject::min(), 100).unwrap().0 {
        change(&store, TxOp::Remove { coll: pg(0), oid });
    }
    fill(2);
    assert!(!store.defragment(&old) && store.defragment(&scattered()));
    assert!(first_page(&store, 0) == pages(2)[..4096]);
}
