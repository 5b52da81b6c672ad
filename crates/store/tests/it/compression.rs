//! Compressed data: what it takes, what it shares, and what damage does to it.

use std::sync::Arc;

use bytes::Bytes;
use os::{Algorithm, Coll, Compression, CompressionMode, ObjectRead, Payload, PoolSpace, Transaction, TxOp};
use store::sim::SimDisk;
use store::{Store, fsck_devices};

use crate::gen_txn::{Rng, first_txn, from_disk, object, open, pg, superblock};

const BLOCK: u64 = 4096;
const MIB: u64 = 1 << 20;
const COMPRESSIBLE: u32 = 256;
const INCOMPRESSIBLE: u32 = 512;

fn settings(mode: CompressionMode, algorithm: Algorithm) -> Compression {
    Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 64 << 10, max_blob_size: 128 << 10 }
}

fn compressing(disk: &SimDisk) -> Store {
    let store = open(disk).unwrap();
    store.set_compression([(1, settings(CompressionMode::Force, Algorithm::Lz4))].into());
    store
}

fn new_store() -> (SimDisk, Store) {
    let disk = SimDisk::new();
    let store = compressing(&disk);
    store.submit(0, &first_txn()).unwrap();
    (disk, store)
}

fn change(store: &Store, ops: Vec<TxOp>) {
    store.submit(0, &Transaction { ops }).unwrap();
    store.commit_step().unwrap();
}

/// Half of it is random, so that it takes a bit more than half of its space.
fn text(seed: u64, len: u64) -> Bytes {
    let mut rng = Rng(seed);
    (0..len).map(|i| if i & 32 == 0 { rng.next() as u8 } else { b'.' }).collect()
}

fn write(n: u64, off: u64, data: &Bytes) -> TxOp {
    TxOp::Write { coll: pg(0), oid: object(n), off, data: data.clone(), fadvise: 0 }
}

fn remove(n: u64) -> TxOp {
    TxOp::Remove { coll: pg(0), oid: object(n) }
}

fn clone(from: u64, to: u64) -> TxOp {
    TxOp::Clone { coll: pg(0), oid: object(from), dest: object(to) }
}

fn read(store: &Store, n: u64) -> Vec<u8> {
    store.read(pg(0), &object(n), 0, u64::MAX).unwrap().unwrap().to_vec()
}

fn space(store: &Store) -> PoolSpace {
    store.space_by_pool().get(&1).copied().unwrap_or_default()
}

fn assert_sound(disk: &SimDisk, store: Store) {
    store.close().unwrap();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
}

#[test]
fn pieces_are_counted_as_kept_or_rejected() {
    let ((_disk, store), mut rng) = (new_store(), Rng(1));
    let random: Bytes = rng.noise(MIB / 4).into();
    change(&store, vec![write(0, 0, &text(1, MIB)), write(1, 0, &random)]);
    read(&store, 0);
    let counts = store.compression_counts();
    assert_eq!((counts.kept, counts.rejected, counts.inline, counts.decompressed), (16, 4, 20, 16));
    assert!(!counts.compress_time.is_zero() && !counts.decompress_time.is_zero());
}

/// For an append.
fn precompress(store: &Store, data: &Bytes) -> Arc<[Payload]> {
    let payloads = [Payload { coll: pg(0), oid: object(0), off: None, data: data.clone(), hints: None }].into();
    store.reader().precompress(&payloads);
    payloads
}

#[test]
fn precompressed_data_is_not_compressed_again() {
    let ((disk, store), data) = (new_store(), text(1, MIB));
    let _payloads = precompress(&store, &data);
    assert_eq!(store.compression_counts().kept, 16);
    change(&store, vec![write(0, 0, &data)]);
    assert_eq!((store.compression_counts().kept, space(&store).compressed.original), (16, MIB));
    assert!(read(&store, 0) == data);
    assert_sound(&disk, store);
}

#[test]
fn appends_are_precompressed_for_the_end_that_their_object_will_have() {
    let ((disk, store), start, parts) = (new_store(), text(1, 1000), [text(2, MIB), text(3, MIB)]);
    change(&store, vec![write(0, 0, &start)]);
    let _payloads = parts.each_ref().map(|part| precompress(&store, part));
    change(&store, vec![write(0, 1000, &parts[0])]);
    change(&store, vec![write(0, 1000 + MIB, &parts[1])]);
    assert!(store.compression_counts().inline == 0 && space(&store).compressed.original > MIB * 3 / 2);
    assert!(read(&store, 0) == [&start[..], &parts[0], &parts[1]].concat());
    assert_sound(&disk, store);
}

#[test]
fn precompressed_data_is_not_used_for_another_write_or_other_settings() {
    let data = text(1, MIB);
    for (off, written, algorithm) in [
        (BLOCK, data.clone(), Algorithm::Lz4),
        (0, data.slice(..500_000), Algorithm::Lz4),
        (0, text(2, MIB), Algorithm::Lz4),
        (0, data.clone(), Algorithm::Zstd),
    ] {
        let (_disk, store) = new_store();
        let _payloads = precompress(&store, &data);
        store.set_compression([(1, settings(CompressionMode::Force, algorithm))].into());
        change(&store, vec![write(0, off, &written)]);
        assert!(read(&store, 0)[off as usize..] == written && store.compression_counts().kept > 16);
    }
}

#[test]
fn precompressed_data_is_not_used_after_its_buffer_was_reused() {
    let ((_disk, store), data) = (new_store(), text(1, MIB));
    drop(precompress(&store, &data));
    let mut buffer = data.try_into_mut().unwrap();
    buffer.fill(7);
    change(&store, vec![write(0, 0, &buffer.freeze())]);
    assert!(read(&store, 0) == [7; MIB as usize]);
}

#[test]
fn compressed_data_takes_less_space_and_reads_as_before() {
    for algorithm in Algorithm::ALL {
        let (disk, store) = new_store();
        store.set_compression([(1, settings(CompressionMode::Force, algorithm))].into());
        let data = text(1, MIB + 1000);
        change(&store, vec![write(0, 0, &data)]);
        let used = space(&store);
        assert_eq!(used.stored, data.len() as u64);
        assert!(used.allocated < MIB * 7 / 8, "{algorithm:?}: {used:?}");
        // All but the last block, with which nothing can be gained.
        assert_eq!((used.compressed.original, used.compressed.allocated), (MIB, used.allocated - BLOCK));
        assert!(used.compressed.compressed <= used.compressed.allocated);
        store.close().unwrap();

        let store = compressing(&disk);
        assert_eq!(space(&store), used);
        assert!(read(&store, 0) == data, "{algorithm:?}");
        for (off, len) in [(0, 1), (70_000, 5000), (65_536, 65_536), (60_000, 200_000), (MIB - 5, 500)] {
            let found = store.read(pg(0), &object(0), off, len).unwrap().unwrap();
            assert!(found == data.slice(off as usize..(off + len) as usize), "{algorithm:?}: {off}~{len}");
            let now = store.reader().try_read_now(pg(0), &object(0), off, len);
            assert!(now.is_none_or(|now| now.unwrap() == found));
        }
        change(&store, vec![remove(0)]);
        assert_eq!(space(&store), PoolSpace::default());
        assert_sound(&disk, store);
    }
}

#[test]
fn what_does_not_reach_the_ratio_or_is_not_wanted_is_stored_as_it_is() {
    let (_disk, store) = new_store();
    let compressed = |op: TxOp| {
        change(&store, vec![remove(0)]);
        change(&store, vec![op]);
        space(&store).compressed.original
    };
    let mut rng = Rng(7);
    let noise: Bytes = rng.noise(MIB).into();
    assert_eq!(compressed(write(0, 0, &noise)), 0);
    let text = text(1, MIB);
    assert_eq!(compressed(write(0, 0, &text)), MIB);
    let strict = Compression { required_ratio: 0.3, ..settings(CompressionMode::Force, Algorithm::Lz4) };
    store.set_compression([(1, strict)].into());
    assert_eq!(compressed(write(0, 0, &text)), 0);
    store.set_compression([].into());
    assert_eq!(compressed(write(0, 0, &text)), 0);
    assert!(read(&store, 0) == text);
}

#[test]
fn hints_are_kept_with_the_object_and_its_clones() {
    let (disk, store) = new_store();
    let hint = |n, flags| TxOp::SetAllocHint { coll: pg(0), oid: object(n), object_size: MIB, write_size: MIB, flags };
    change(&store, vec![hint(0, COMPRESSIBLE), hint(1, INCOMPRESSIBLE), clone(0, 2)]);
    store.close().unwrap();
    let store = open(&disk).unwrap();
    let data = text(1, MIB);
    for (mode, expected) in [
        (CompressionMode::Passive, [true, false, true, false]),
        (CompressionMode::Aggressive, [true, false, true, true]),
        (CompressionMode::Force, [true; 4]),
    ] {
        store.set_compression([(1, settings(mode, Algorithm::Zstd))].into());
        let compresses = [0, 1, 2, 3].map(|n| {
            let before = space(&store).compressed.original;
            change(&store, vec![write(n, 0, &data)]);
            let after = space(&store).compressed.original;
            change(&store, vec![TxOp::Truncate { coll: pg(0), oid: object(n), size: 0 }]);
            after > before
        });
        assert_eq!(compresses, expected, "{mode:?}");
    }
}

#[test]
fn a_write_follows_the_hints_that_its_transaction_leaves() {
    let hint = |n, flags| TxOp::SetAllocHint { coll: pg(0), oid: object(n), object_size: MIB, write_size: MIB, flags };
    let (data, remove) = (text(1, MIB), TxOp::Remove { coll: pg(0), oid: object(0) });
    let compresses = |ops| {
        let (_, store) = new_store();
        store.set_compression([(1, settings(CompressionMode::Passive, Algorithm::Lz4))].into());
        change(&store, vec![hint(0, COMPRESSIBLE), hint(1, 0)]);
        change(&store, ops);
        space(&store).compressed.original > 0
    };
    assert!(!compresses(vec![remove, write(0, 0, &data)]));
    assert!(!compresses(vec![clone(1, 0), write(0, 0, &data)]));
    assert!(compresses(vec![clone(0, 1), write(1, 0, &data)]));
    assert!(compresses(vec![write(1, 0, &data), hint(1, COMPRESSIBLE)]));
}

#[test]
fn an_object_that_is_overwritten_in_small_pieces_never_takes_more_than_plain_data() {
    let (disk, store) = new_store();
    let mut data = text(1, MIB).to_vec();
    change(&store, vec![write(0, 0, &data.clone().into())]);
    let mut rng = Rng(5);
    let mut pages: Vec<u64> = (0..MIB / BLOCK).collect();
    while !pages.is_empty() {
        let page = pages.swap_remove(rng.below(pages.len() as u64) as usize);
        let new = text(page, BLOCK);
        data[(page * BLOCK) as usize..][..BLOCK as usize].copy_from_slice(&new);
        change(&store, vec![write(0, page * BLOCK, &new)]);
        let used = space(&store);
        assert!(used.allocated <= MIB, "{used:?} with {} pages left", pages.len());
    }
    assert!(read(&store, 0) == data);
    assert_eq!((space(&store).allocated, space(&store).compressed.original), (MIB, 0));
    assert_sound(&disk, store);
}

#[test]
fn clones_share_extents_which_are_free_when_nobody_has_any_of_their_blocks() {
    let (disk, store) = new_store();
    let data = text(1, MIB);
    change(&store, vec![write(0, 0, &data)]);
    let alone = space(&store);
    change(&store, vec![clone(0, 1)]);
    let both = space(&store);
    assert_eq!((both.allocated, both.compressed.allocated), (alone.allocated, alone.compressed.allocated));
    assert_eq!((both.stored, both.compressed.original), (2 * MIB, 2 * MIB));
    assert_eq!(both.compressed.allocated_if_plain, MIB);
    let page = text(2, BLOCK);
    change(&store, vec![write(0, 5 * BLOCK, &page)]);
    assert_eq!(space(&store).allocated, alone.allocated + BLOCK);
    let changed = [&data[..5 * BLOCK as usize], &page, &data[6 * BLOCK as usize..]].concat();
    change(&store, vec![remove(1)]);
    store.close().unwrap();
    let store = compressing(&disk);
    assert!(read(&store, 0) == changed);
    assert_eq!(space(&store).allocated, alone.allocated + BLOCK);
    change(&store, vec![remove(0)]);
    assert_eq!(space(&store), PoolSpace::default());
    assert_sound(&disk, store);
}

#[test]
fn small_writes_after_a_clone_copy_less_than_they_overwrite() {
    let (disk, store) = new_store();
    let mut data = text(1, 16 * BLOCK).to_vec();
    change(&store, vec![write(0, 0, &data.clone().into()), clone(0, 1)]);
    let before = space(&store).allocated;
    for n in 0..15 {
        let new = text(n, BLOCK);
        data[(n * BLOCK) as usize..][..BLOCK as usize].copy_from_slice(&new);
        change(&store, vec![write(0, n * BLOCK, &new)]);
        let added = space(&store).allocated - before;
        assert!(added < 2 * (n + 1) * BLOCK, "{added} bytes after {} writes", n + 1);
    }
    change(&store, vec![remove(1)]);
    assert_eq!(space(&store).allocated, 16 * BLOCK);
    assert!(read(&store, 0) == data);
    assert_sound(&disk, store);
}

#[test]
fn a_range_to_the_end_of_a_small_compressed_object_takes_no_space() {
    let (disk, store) = new_store();
    let data = text(1, 30_000);
    change(&store, vec![write(0, 0, &data)]);
    let before = space(&store).allocated;
    let range = TxOp::CloneRange { coll: pg(0), oid: object(0), dest: object(1), off: 0, len: 30_000, dest_off: 0 };
    change(&store, vec![range]);
    assert_eq!((space(&store).allocated, read(&store, 1)), (before, data.to_vec()));
    assert_sound(&disk, store);
}

/// Clones one block of object 0 to the same place in object 1.
fn clone_block(i: u64) -> TxOp {
    TxOp::CloneRange { coll: pg(0), oid: object(0), dest: object(1), off: i * BLOCK, len: BLOCK, dest_off: i * BLOCK }
}

#[test]
fn a_few_cloned_blocks_do_not_keep_their_whole_extent() {
    let rename = TxOp::MoveRename { coll: pg(0), oid: object(1), dest_coll: pg(0), dest: object(0) };
    // As in backfill and import, where the source is trimmed later, and as in recovery, where it is replaced at once.
    for (cloned, then, later, left) in [(1, vec![], vec![remove(0)], 1), (7, vec![remove(0), rename], vec![], 0)] {
        let ((disk, store), old, new) = (new_store(), text(1, 16 * BLOCK), text(2, (16 - cloned) * BLOCK));
        change(&store, vec![write(0, 0, &old)]);
        change(&store, [vec![write(1, cloned * BLOCK, &new)], (0..cloned).map(clone_block).collect(), then].concat());
        change(&store, later);
        assert!(space(&store).allocated <= 16 * BLOCK, "{:?} with {cloned} blocks", space(&store));
        assert!(read(&store, left) == [&old[..(cloned * BLOCK) as usize], &new].concat());
        assert_sound(&disk, store);
    }
}

#[test]
fn an_extent_that_is_cloned_block_by_block_stays_shared() {
    let ((disk, store), data) = (new_store(), text(1, 16 * BLOCK));
    change(&store, vec![write(0, 0, &data)]);
    let before = space(&store).allocated;
    change(&store, (0..16).map(clone_block).collect());
    assert_eq!((space(&store).allocated, read(&store, 1)), (before, data.to_vec()));
    assert_sound(&disk, store);
}

#[test]
fn an_object_may_be_replaced_after_a_range_was_cloned_to_it() {
    let ((disk, store), data) = (new_store(), text(1, 16 * BLOCK));
    change(&store, vec![write(0, 0, &data)]);
    let far = TxOp::CloneRange { coll: pg(0), oid: object(0), dest: object(1), off: 0, len: BLOCK, dest_off: MIB };
    change(&store, vec![far, remove(1), clone_block(0)]);
    assert!(read(&store, 1) == data[..BLOCK as usize]);
    assert_sound(&disk, store);
}

#[test]
fn ranges_share_extents_wherever_they_are_put() {
    let (disk, store) = new_store();
    let mut model = text(1, 64 * BLOCK).to_vec();
    change(&store, vec![write(0, 0, &model.clone().into())]);
    let alone = space(&store).allocated;
    let mut range = |from: u64, blocks: u64, to: u64| {
        let (off, len, dest_off) = (from * BLOCK, blocks * BLOCK, to * BLOCK);
        let part = model[off as usize..(off + len) as usize].to_vec();
        model.resize(model.len().max((dest_off + len) as usize), 0);
        model[dest_off as usize..][..len as usize].copy_from_slice(&part);
        let (coll, oid) = (pg(0), object(0));
        change(&store, vec![TxOp::CloneRange { coll, oid: oid.clone(), dest: oid, off, len, dest_off }]);
        assert!(read(&store, 0) == model, "{from}, {blocks} blocks, to {to}");
    };
    // Over the border of a chunk, into the same chunk, onto a part of itself.
    range(3, 20, 90);
    assert_eq!(space(&store).allocated, alone);
    range(90, 4, 95);
    range(0, 64, 70);
    let len = model.len() as u64;
    assert_eq!(space(&store).stored, len - 6 * BLOCK, "there is a hole between");
    change(&store, vec![TxOp::Truncate { coll: pg(0), oid: object(0), size: 0 }]);
    assert_eq!(space(&store), PoolSpace::default());
    assert_sound(&disk, store);
}

#[test]
fn a_damaged_extent_damages_all_its_blocks_in_each_object_that_has_it() {
    let (disk, store) = new_store();
    let data = text(1, 128 << 10);
    change(&store, vec![write(0, 0, &data), clone(0, 1)]);
    store.close().unwrap();
    // In the first of the two extents.
    disk.block.flip_bits(BLOCK + 7, 1);
    let found = fsck_devices(&disk.devices(), &superblock());
    assert!(found.len() == 2 && found[0].0.contains("object0") && found[1].0.contains("object1"), "{found:?}");
    assert!(found[0].0.contains("compressed extent at block 1: crc32c"), "{found:?}");
    let store = compressing(&disk);
    let reads = |n, page: u64| store.read(pg(0), &object(n), page * BLOCK, BLOCK).is_ok();
    assert_eq!(
        [(0, 0), (0, 15), (0, 16), (1, 3), (1, 31)].map(|(n, page)| reads(n, page)),
        [false, false, true, false, true]
    );
    // A new page can be read, and a part of one does not hide that the rest is lost. The others stay bad.
    change(&store, vec![write(0, 2 * BLOCK, &text(3, BLOCK)), write(0, 4 * BLOCK, &text(3, 100))]);
    assert_eq!([2, 3, 4].map(|page| reads(0, page)), [true, false, false]);
    change(&store, vec![write(0, 0, &data)]);
    assert!(read(&store, 0) == data && !reads(1, 0));
    change(&store, vec![remove(1)]);
    assert_sound(&disk, store);
}

#[test]
fn a_write_tries_an_unreadable_extent_only_a_few_times() {
    let (disk, store) = new_store();
    change(&store, vec![write(0, 0, &text(1, 64 << 10))]);
    store.close().unwrap();
    disk.block.make_page_unreadable(1);
    let store = open(&disk).unwrap();
    change(&store, vec![write(0, 0, &text(2, 15 * BLOCK))]);
    assert!((1..=3).contains(&disk.block.failed_reads()), "{}", disk.block.failed_reads());
}

#[test]
fn cutting_shared_extents_does_not_use_up_the_reserve() {
    let (disk, store) = new_store();
    let (mut n, data) = (0, text(1, MIB));
    while store.statfs().available > 2 * MIB {
        change(&store, vec![write(n, 0, &data), clone(n, n + 10_000)]);
        n += 1;
    }
    for (n, extent) in (0..n).flat_map(|n| (0..16).map(move |extent| (n, extent))) {
        change(&store, vec![TxOp::Zero { coll: pg(0), oid: object(n), off: extent * 16 * BLOCK, len: 14 * BLOCK }]);
    }
    change(&store, vec![write(n, 0, &text(2, 64 << 10))]);
    assert_sound(&disk, store);
}

/// The OSD has admitted further writes by their size alone.
#[test]
fn cutting_shared_extents_takes_nothing_of_the_last_tenth() {
    let disk = SimDisk::raw(128 * MIB, 8 * MIB, &[]);
    let store = compressing(&disk);
    store.submit(0, &first_txn()).unwrap();
    change(&store, vec![write(0, 0, &text(1, MIB)), clone(0, 1)]);
    let rest = Bytes::from(vec![1; (store.statfs().available - 8 * MIB) as usize]);
    change(&store, vec![TxOp::Write { coll: Coll::Meta, oid: object(1), off: 0, data: rest, fadvise: 0 }]);
    let before = space(&store).allocated;
    for extent in 0..16 {
        change(&store, vec![TxOp::Zero { coll: pg(0), oid: object(0), off: extent * 16 * BLOCK, len: 14 * BLOCK }]);
    }
    assert_eq!(space(&store).allocated, before);
}

#[test]
fn cutting_extents_leaves_the_space_that_the_rest_of_its_transaction_needs() {
    let disk = SimDisk::raw(128 * MIB, 8 * MIB, &[]);
    let store = compressing(&disk);
    store.submit(0, &first_txn()).unwrap();
    change(&store, vec![write(0, 0, &text(1, 32 * MIB))]);
    let cut = |extent: u64| TxOp::Zero { coll: pg(0), oid: object(0), off: extent * 16 * BLOCK, len: 8 * BLOCK };
    let rest = Bytes::from(vec![1; (store.statfs().available - 2 * MIB) as usize]);
    let plain = TxOp::Write { coll: Coll::Meta, oid: object(1), off: 0, data: rest, fadvise: 0 };
    store.set_compression(Default::default());
    change(&store, (0..512).map(cut).chain([plain]).collect());
    assert!(read(&store, 0)[..8 * BLOCK as usize].iter().all(|byte| *byte == 0));
}

#[test]
fn cutting_shared_extents_takes_nothing_of_a_full_file_system() {
    let (disk, file_system) = SimDisk::within(48 * MIB);
    let store = compressing(&disk);
    store.submit(0, &first_txn()).unwrap();
    change(&store, vec![write(0, 0, &text(1, MIB)), clone(0, 1)]);
    file_system.set_used_by_others(u64::MAX);
    let before = space(&store).allocated;
    for extent in 0..16 {
        change(&store, vec![TxOp::Zero { coll: pg(0), oid: object(0), off: extent * 16 * BLOCK, len: 14 * BLOCK }]);
    }
    assert_eq!(space(&store).allocated, before);
}

#[test]
fn an_extent_of_which_some_blocks_were_overwritten_counts_once_for_a_read_that_must_not_wait() {
    let (_disk, store) = new_store();
    let data = text(1, 16 * BLOCK);
    change(&store, vec![write(0, 0, &data)]);
    change(&store, [2, 4, 6].map(|i| write(0, i * BLOCK, &data.slice((i * BLOCK) as usize..).slice(..4096))).into());
    assert_eq!(space(&store).compressed.original, 13 * BLOCK);
    // Loads its metadata.
    read(&store, 0);
    assert!(store.try_read(pg(0), &object(0), 0, MIB).is_some_and(|read| read.unwrap().unwrap() == data));
}

#[test]
fn a_full_disk_takes_compressed_data_until_it_is_full_and_lets_it_go_again() {
    let (disk, store) = new_store();
    let (mut n, data) = (0, text(1, MIB));
    while store.submit(n, &Transaction { ops: vec![write(n, 0, &data)] }).is_ok() {
        store.commit_step().unwrap();
        n += 1;
    }
    assert!(n * MIB > superblock().size, "{n} MiB fit on a disk of 64");
    // Cutting an extent in two would need blocks that are not there.
    change(&store, vec![TxOp::Truncate { coll: pg(0), oid: object(0), size: 500_000 }]);
    assert!(read(&store, 0) == data.slice(..500_000));
    (0..n).for_each(|n| change(&store, vec![remove(n)]));
    assert_eq!(space(&store), PoolSpace::default());
    assert_sound(&disk, store);
}

#[test]
fn the_osds_own_objects_are_never_compressed() {
    let (_disk, store) = new_store();
    let (coll, oid, data) = (Coll::Meta, object(0), text(1, MIB));
    change(&store, vec![TxOp::Write { coll, oid, off: 0, data, fadvise: 0 }]);
    assert_eq!(store.statfs().compressed.original, 0);
}

#[test]
fn a_scrub_reads_the_disk_even_if_the_extent_was_decompressed_just_before() {
    let (disk, store) = new_store();
    let data = text(1, 64 << 10);
    change(&store, vec![write(0, 0, &data)]);
    let read = || store.read(pg(0), &object(0), 100, 100).map(Option::unwrap);
    assert!(read().unwrap() == data.slice(100..200));
    disk.block.flip_bits(BLOCK + 7, 1);
    assert!(read().unwrap() == data.slice(100..200));
    assert!(from_disk(&store.reader(), pg(0), &object(0), 100, 100).is_err());
}

#[test]
fn a_large_compressed_write_skips_small_gaps() {
    let (disk, store) = new_store();
    let noise = |n| {
        let mut rng = Rng(n + 1);
        Bytes::from(rng.noise(BLOCK))
    };
    change(&store, (1..=1000).map(|n| write(n, 0, &noise(n))).collect());
    change(&store, (1..=1000).step_by(2).map(remove).collect());
    store.close().unwrap();
    let (store, data) = (compressing(&disk), text(1, 2 * MIB));
    let before = disk.ops();
    change(&store, vec![write(0, 0, &data)]);
    assert!(disk.ops() - before < 10, "{} writes and syncs", disk.ops() - before);
    assert!(read(&store, 0) == data && space(&store).compressed.original == 2 * MIB);
    assert_sound(&disk, store);
}
