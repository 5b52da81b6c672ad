//! The threaded store on real files.

use std::assert_matches;
use std::path::PathBuf;
use std::sync::mpsc;

use bytes::Bytes;
use os::{Coll, MemStore, ObjectRead, Transaction, TxOp};
use sorted::SortedMap;
use store::{Geometry, OpenError, Options, ReadRequest, RingReads, Store, StoreEvent, SuperblockError, fsck};
use types::{GHObject, HObject, Uuid, op_flag};

use crate::gen_txn::{Rng, apply_both, contents, first_txn, from_disk, options, txn};

/// A folder that goes away with the test.
pub struct Dir(pub PathBuf);

impl Dir {
    pub fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("spirula-store-{}-{name}", std::process::id()));
        let meta: SortedMap<_, _> = [("whoami".to_owned(), "3".to_owned())].into();
        let geometry = Geometry { uuid: Uuid::from_random([3; 16]), size: 256 << 20, wal_ring: 2 << 20 };
        Store::mkfs(&dir, &geometry, meta).unwrap();
        Self(dir)
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn open(dir: &Dir) -> (Store, mpsc::Receiver<StoreEvent>) {
    let (send, events) = mpsc::channel();
    let store = Store::open(&dir.0, options(), move |e| drop(send.send(e))).unwrap();
    (store, events)
}

#[test]
fn commits_are_reported_in_order_and_everything_is_there_after_a_drop_or_a_close() {
    let dir = Dir::new("order");
    let mut rng = Rng(1);
    let mut model = MemStore::new();
    let mut token = 0;
    for round in 0..4 {
        let (store, events) = open(&dir);
        if round == 0 {
            apply_both(&store, &mut model, 0, &first_txn());
            assert_eq!(events.recv(), Ok(StoreEvent::Committed(vec![0])));
        }
        let first = token + 1;
        for _ in 0..300 {
            if apply_both(&store, &mut model, token + 1, &txn(&mut rng)) {
                token += 1;
            }
        }
        assert_eq!(contents(&store).unwrap(), contents(&model).unwrap());
        if round % 2 == 0 {
            store.close().unwrap()
        } else {
            drop(store)
        }
        let reported = events.into_iter().flat_map(|e| match e {
            StoreEvent::Committed(tokens) => tokens,
            StoreEvent::Failed(why) => panic!("{why}"),
        });
        assert_eq!(reported.collect::<Vec<_>>(), (first..=token).collect::<Vec<_>>());
        assert_eq!(fsck(&dir.0), []);
    }
    let (store, _) = open(&dir);
    assert_eq!(contents(&store).unwrap(), contents(&model).unwrap());
    assert_eq!(store.meta()["whoami"], "3");
}

#[test]
fn a_reader_on_another_thread_never_sees_a_wrong_byte_while_objects_change() {
    let dir = Dir::new("reader");
    let (store, _events) = open(&dir);
    store.submit(0, &first_txn()).unwrap();
    let mut rng = Rng(5);
    let reader = store.reader();
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|s| {
        let reading = s.spawn(|| {
            let mut reads = 0;
            while !done.load(std::sync::atomic::Ordering::Relaxed) {
                for n in 0..5 {
                    let oid = crate::gen_txn::object(n);
                    reader.read(os::Coll::Meta, &oid, 0, u64::MAX).expect("checksums are right");
                    reader.try_read_now(os::Coll::Meta, &oid, 0, u64::MAX);
                    reader.omap_range(os::Coll::Meta, &oid, None, 9).expect("checksums are right");
                    reads += 1;
                }
            }
            reads
        });
        for i in 1..1500 {
            let _ = store.submit(i, &txn(&mut rng));
        }
        done.store(true, std::sync::atomic::Ordering::Relaxed);
        assert!(reading.join().unwrap() > 0);
    });
    store.close().unwrap();
    assert_eq!(fsck(&dir.0), []);
}

#[test]
fn large_and_small_data_is_the_same_from_memory_and_from_the_disk() {
    let dir = Dir::new("sources");
    let (store, events) = open(&dir);
    store.submit(0, &first_txn()).unwrap();
    let reader = store.reader();
    let sizes = [100, 5000, 300 << 10, (1 << 20) + 7, 4 << 20, 4 << 20, 4 << 20, 4 << 20];
    let data =
        |n: usize, salt: u64| bytes::Bytes::from_iter((0..sizes[n] as u64).map(|i| (i * 31 + i / 4096 + salt) as u8));
    let mut token = 0;
    // Written twice: the second time to places of which memory may keep what was there before.
    for salt in 1..=2 {
        for n in 0..sizes.len() {
            token += 1;
            let (coll, oid, fadvise) = (Coll::Meta, crate::gen_txn::object(n as u64), 0);
            store
                .submit(
                    token,
                    &Transaction { ops: vec![TxOp::Write { coll, oid, off: 0, data: data(n, salt), fadvise }] },
                )
                .unwrap();
        }
        while !matches!(events.recv().unwrap(), StoreEvent::Committed(tokens) if tokens.last() == Some(&token)) {}
        for (n, size) in sizes.iter().map(|size| *size as u64).enumerate() {
            let oid = crate::gen_txn::object(n as u64);
            for (off, len) in [(0, size), (90, 5), (4096, 8192), (0, 1 << 20)] {
                let end = (off + len).min(size);
                let want = data(n, salt).slice(off.min(end) as usize..end as usize);
                let read = reader.read(Coll::Meta, &oid, off, len).unwrap().unwrap();
                let fresh = from_disk(&reader, Coll::Meta, &oid, off, len).unwrap().unwrap();
                assert!(read == want && fresh == want, "object {n}, {len} bytes from {off}");
            }
        }
    }
    store.close().unwrap();
    assert_eq!(fsck(&dir.0), []);
}

#[test]
fn small_writes_that_bypass_the_page_cache_replace_what_it_has() {
    let (dir, coll, oid) = (Dir::new("uncached"), Coll::Meta, crate::gen_txn::object(1));
    let (mut rng, mut image) = (Rng(4), vec![0; 2 << 20]);
    for round in 0..6 {
        let store = Store::open(&dir.0, Options::default(), |_| {}).unwrap();
        if round == 0 {
            store.submit(0, &first_txn()).unwrap();
        }
        for token in 1..3000 {
            let (at, data) = (4096 * (token as usize % 512), rng.next().to_le_bytes().repeat(512));
            image[at..at + 4096].copy_from_slice(&data);
            // As on an OSD that is the primary of a third of its PGs.
            let fadvise = if rng.below(3) == 0 { 0 } else { op_flag::FADVISE_DONTNEED };
            let ops = vec![TxOp::Write { coll, oid: oid.clone(), off: at as u64, data: data.into(), fadvise }];
            store.submit(token, &Transaction { ops }).unwrap();
            let at = 4096 * rng.below(token.min(512)) as usize;
            let found = store.read(coll, &oid, at as u64, 4096).unwrap().unwrap();
            assert!(found == image[at..at + 4096], "round {round}, write {token}");
        }
        assert!(from_disk(&store.reader(), coll, &oid, 0, u64::MAX).unwrap().unwrap() == image);
        if round % 2 == 1 {
            store.close().unwrap();
        }
    }
    assert_eq!(fsck(&dir.0), []);
}

#[test]
fn a_transaction_larger_than_the_log_is_kept_and_its_blocks_come_back() {
    let dir = Dir::new("large");
    let (store, events) = open(&dir);
    let mut model = MemStore::new();
    apply_both(&store, &mut model, 0, &first_txn());
    let used = store.reader().statfs().allocated;
    let oid = crate::gen_txn::object(1);
    for token in 1..=5 {
        let value = bytes::Bytes::from(vec![token as u8; 700 << 10]);
        let keys = (0..12).map(|k| (format!("key{k}").into(), value.clone())).collect();
        let txn = Transaction { ops: vec![TxOp::OmapSet { coll: Coll::Meta, oid: oid.clone(), keys }] };
        assert!(apply_both(&store, &mut model, token, &txn));
    }
    drop(store);
    let last = events.into_iter().last();
    assert_matches!(&last, Some(StoreEvent::Committed(tokens)) if tokens.last() == Some(&5));
    let (store, _events) = open(&dir);
    assert_eq!(contents(&store).unwrap(), contents(&model).unwrap());
    assert_eq!(store.reader().statfs().allocated, used);
    store.close().unwrap();
    assert_eq!(fsck(&dir.0), []);
}

#[test]
fn a_second_opener_an_empty_folder_and_a_second_mkfs_get_one_clear_line() {
    let dir = Dir::new("lock");
    let (_store, _events) = open(&dir);
    let refused = |r: Result<Store, OpenError>| r.map(|_| ()).unwrap_err().to_string();
    assert_eq!(
        refused(Store::open_unthreaded(&dir.0, Options::default())),
        "another process uses this store (it holds the lock on `lock`)"
    );
    let nothing = std::env::temp_dir();
    assert_matches!(fsck(&nothing).as_slice(), [f] if f.0.starts_with("there is no store in this folder"));
    let again = Store::mkfs(&dir.0, &Geometry::new(Uuid::default(), 1 << 30), SortedMap::new());
    assert_matches!(again, Err(OpenError::Superblock(SuperblockError::InUse)));
}

#[test]
fn a_store_that_was_copied_in_part_is_not_taken_for_an_interrupted_mkfs() {
    let dir = Dir::new("partial");
    let mkfs_without = |names: &[&str]| {
        names.iter().for_each(|name| std::fs::remove_file(dir.0.join(name)).unwrap());
        Store::mkfs(&dir.0, &Geometry::new(Uuid::default(), 64 << 20), SortedMap::new())
    };
    mkfs_without(&["superblock"]).unwrap();
    assert_matches!(mkfs_without(&["superblock", "wal"]), Err(OpenError::MissingSuperblock));
    assert_matches!(mkfs_without(&["kv"]), Err(OpenError::MissingSuperblock));
}

#[test]
fn a_file_that_was_emptied_does_not_pass_for_a_new_store_and_repair_says_what_helps() {
    for name in ["kv", "block"] {
        let dir = Dir::new(&format!("emptied-{name}"));
        Store::open_unthreaded(&dir.0, Options::default()).unwrap().close().unwrap();
        std::fs::File::options().write(true).open(dir.0.join(name)).unwrap().set_len(0).unwrap();
        let refused = Store::open_unthreaded(&dir.0, Options::default()).map(drop);
        assert_matches!(refused, Err(OpenError::EmptyFile(n)) if n == name);
        let done = store::repair(&dir.0, store::Depth::All, false).unwrap();
        assert!(done.repaired.is_empty() && done.unrepaired[0].1.contains("move"), "{done:?}");
    }
}

#[test]
fn a_store_that_is_looked_at_does_not_change() {
    let dir = Dir::new("looked-at");
    let read = || ["wal", "kv", "block"].map(|name| std::fs::read(dir.0.join(name)).unwrap());
    let before = read();
    let store = Store::open_read_only(&dir.0, Options::default()).unwrap();
    assert_matches!(Store::open_unthreaded(&dir.0, Options::default()), Err(OpenError::Superblock(_)));
    store.close().unwrap();
    assert!(read() == before);
}

/// Waits until the read that was started has finished.
fn finish(ring: &mut RingReads) -> (ReadRequest, Option<Bytes>) {
    ring.submit();
    loop {
        match ring.next_finished() {
            Some(finished) => return finished,
            None => std::thread::yield_now(),
        }
    }
}

#[test]
fn reads_without_a_thread_return_what_is_on_the_disk_or_nothing() {
    let dir = Dir::new("ring");
    let coll = Coll::Meta;
    let object = |name: &str| GHObject::from(HObject { oid: name.into(), ..HObject::default() });
    let data = Bytes::from_iter((0..300_000u32).map(|i| (i.wrapping_mul(77) >> 8) as u8));
    let write = |name, off, data| TxOp::Write { coll, oid: object(name), off, data, fadvise: 0 };
    let (store, _events) = open(&dir);
    store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }, write("a", 0, data.clone())] }).unwrap();
    store.close().unwrap();
    let (store, events) = open(&dir);
    let Ok(mut ring) = RingReads::new(&store.reader()) else { return eprintln!("skipped: no io_uring here") };
    let request = |off, len| ReadRequest { token: 5, coll, oid: object("a"), off, len };
    for (off, len) in [(0, 4096), (5000, 10), (299_000, 60_000), (70_000, 50_000)] {
        assert!(ring.start(&request(off, len)));
        let end = data.len().min((off + len) as usize);
        assert_eq!(finish(&mut ring), (request(off, len), Some(data.slice(off as usize..end))));
    }
    // Too large; beyond the end; not there; still in memory.
    store.submit(1, &Transaction { ops: vec![write("a", 8192, data.slice(..4096))] }).unwrap();
    assert!([(0, 100_000), (400_000, 1), (8192, 4096)].iter().all(|(off, len)| !ring.start(&request(*off, *len))));
    assert!(!ring.start(&ReadRequest { oid: object("b"), ..request(0, 1) }));
    assert_eq!(events.recv(), Ok(StoreEvent::Committed(vec![1])));
    // A damaged block.
    let block = dir.0.join("block");
    let mut raw = std::fs::read(&block).unwrap();
    let at = raw.windows(4096).position(|bytes| bytes == &data[40_960..45_056]).unwrap();
    raw[at] ^= 1;
    std::fs::write(&block, raw).unwrap();
    assert!(ring.start(&request(40_960, 100)));
    assert_eq!(finish(&mut ring), (request(40_960, 100), None));
    // The end of the file is lost, with a part of what is read.
    std::fs::File::options().write(true).open(&block).unwrap().set_len(at as u64 + 10_000).unwrap();
    assert!(ring.start(&request(45_056, 16_384)));
    assert_eq!(finish(&mut ring), (request(45_056, 16_384), None));
    let why = store.read(coll, &object("a"), 45_056, 16_384).unwrap_err().to_string();
    assert!(why.contains("its end is lost"), "{why}");
}

#[test]
fn a_store_that_may_grow_takes_more_than_its_first_size() {
    let dir = Dir::new("grows");
    let oid = |n: u8| crate::gen_txn::object(n.into());
    let data = |n: u8| Bytes::from(vec![n + 1; 8 << 20]);
    let write = |n: u8| Transaction {
        ops: vec![TxOp::Write { coll: Coll::Meta, oid: oid(n), off: 0, data: data(n), fadvise: 0 }],
    };
    let store = Store::open_unthreaded(&dir.0, Options { grows: true, ..Options::default() }).unwrap();
    store.submit(0, &first_txn()).unwrap();
    // Without a new superblock, no new block may be used.
    let obstacle = dir.0.join("superblock.tmp");
    std::fs::create_dir(&obstacle).unwrap();
    let commit = |n: &u8| store.submit(0, &write(*n)).is_ok() && store.commit_step().is_ok();
    let fitted = (0..40).take_while(commit).count() as u8;
    assert!((25..32).contains(&fitted) && store.size() == 256 << 20, "{fitted}");
    std::fs::remove_dir(&obstacle).unwrap();
    assert!((fitted..40).all(|n| commit(&n)));
    assert_eq!(store.size(), 1 << 30);
    // As if it were killed.
    drop(store);
    let store = Store::open_unthreaded(&dir.0, Options::default()).unwrap();
    assert!((0..40).all(|n| store.reader().read(Coll::Meta, &oid(n), 0, u64::MAX).unwrap() == Some(data(n))));
    assert_eq!((store.size(), &*store.meta()["whoami"]), (1 << 30, "3"));
    store.close().unwrap();
    assert_eq!(fsck(&dir.0), []);
}
