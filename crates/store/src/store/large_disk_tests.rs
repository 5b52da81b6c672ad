//! Raw devices of a realistic size, on which the store's thresholds have other proportions than on small ones. Nearly all of
//! their space only passes for being in use.

use bytes::Bytes;
use os::{Coll, ObjectRead, TxOp};
use types::{GHObject, HObject};

use super::*;
use crate::Role;
use crate::sim::SimDisk;
use crate::tree::tests::Interrupted;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const COLL: Coll = Coll::Meta;

fn new_disk(others: &[(Role, u64)]) -> SimDisk {
    let disk = SimDisk::raw(1024 * GIB, 16 * MIB, others);
    let store = open(&disk, GIB);
    run(&store, TxOp::MkColl { coll: COLL, bits: 0 });
    store.close().unwrap();
    disk
}

fn open(disk: &SimDisk, free: u64) -> Store {
    let (devices, superblock) = disk.raw_devices().unwrap();
    let store = Store::open_devices(devices, Options::default(), "sim", &superblock).unwrap();
    leave_free(&store, free);
    store
}

fn leave_free(store: &Store, free: u64) {
    let mut state = store.reader.shared.write_state();
    let taken = store.size() / BLOCK - state.alloc.lock().used() - free / BLOCK;
    state.alloc.lock().set_promised(|promised| promised + taken);
    state.unowned += taken;
}

fn run(store: &Store, op: TxOp) {
    store.submit(0, &Transaction { ops: vec![op] }).unwrap();
    store.commit_step().unwrap();
}

fn object(n: u32) -> GHObject {
    HObject { oid: n.to_string().as_str().into(), pool: -1, ..HObject::default() }.into()
}

/// Gives each of these objects an omap entry of 512 KiB that does not compress.
fn set_rows(store: &Store, objects: std::ops::Range<u32>) {
    set_rows_of(store, objects, 512 << 10);
}

fn set_rows_of(store: &Store, objects: std::ops::Range<u32>, bytes: usize) {
    let states = std::iter::successors(Some(1_u64), |n| Some(n.wrapping_mul(6_364_136_223_846_793_005) + 2));
    let value: Bytes = states.take(bytes).map(|n| (n >> 40) as u8).collect();
    for oid in objects.map(object) {
        run(store, TxOp::OmapSet { coll: COLL, oid, keys: [("key".into(), value.clone())].into() });
    }
}

#[test]
fn maps_get_the_space_that_is_too_small_for_metadata_to_grow() {
    let data = vec![1; MIB as usize].into();
    run(&open(&new_disk(&[]), 4 * MIB), TxOp::Write { coll: COLL, oid: object(0), off: 0, data, fadvise: 0 });
}

#[test]
fn a_map_may_take_the_space_into_which_a_merge_is_about_to_write() {
    let (mut devices, superblock) = new_disk(&[]).raw_devices().unwrap();
    let (map, osd) = (Bytes::from(vec![1; MIB as usize]), Arc::new(Mutex::new(None::<Arc<Store>>)));
    let write = TxOp::Write { coll: COLL, oid: object(999), off: 0, data: map.clone(), fadvise: 0 };
    let (kv, waiting, txn) = (devices.kv.clone(), osd.clone(), Transaction { ops: vec![write] });
    let before_write = Box::new(move |end| {
        if let Some(store) = waiting.lock().unwrap().take_if(|_| end > kv.allocated()) {
            store.submit(0, &txn).unwrap();
        }
    });
    devices.kv = Arc::new(Interrupted { below: devices.kv, before_write, after_failed_write: Box::new(|| ()) });
    let store = Arc::new(Store::open_devices(devices, Options::default(), "sim", &superblock).unwrap());
    set_rows_of(&store, 0..80, 120 << 10);
    store.committer.flush().unwrap();
    // Metadata can grow by one step, but not after the map.
    leave_free(&store, 16 * MIB + MIB / 2);
    *osd.lock().unwrap() = Some(store.clone());
    // While somebody reads, the merge cannot reuse the space of what it has copied.
    let base = store.reader.shared.read_state().layers.base.clone();
    let mut readers = Vec::new();
    while osd.lock().unwrap().is_some() {
        assert!(readers.len() < 10, "the metadata does not grow");
        readers.push(base.range(Table::Omap, &[], &[0xff], kv::Wait::Yes).unwrap());
        store.compact();
        store.commit_step().unwrap();
    }
    drop(readers);
    store.commit_step().unwrap();
    store.committer.flush().unwrap();
    assert!(store.read(COLL, &object(999), 0, MIB).unwrap() == Some(map));
    assert!((0..80).all(|n| store.whole_omap(COLL, &object(n)).unwrap().len() == 1));
}

#[test]
fn a_map_does_not_take_the_space_of_rows_that_wait_for_a_checkpoint() {
    let store = open(&new_disk(&[]), GIB);
    let unused = store.reader.shared.read_state().layers.base.unused(0);
    set_rows_of(&store, 0..1, (unused - MIB / 2) as usize);
    store.committer.flush().unwrap();
    // These rows need metadata to grow by one step, which it could not after the map.
    leave_free(&store, 16 * MIB + MIB / 2);
    set_rows_of(&store, 1000..1025, 30 << 10);
    let write = TxOp::Write { coll: COLL, oid: object(999), off: 0, data: vec![1; MIB as usize].into(), fadvise: 0 };
    let result = store.submit(0, &Transaction { ops: vec![write] });
    store.commit_step().unwrap();
    store.committer.flush().unwrap();
    std::assert_matches!(result, Err(SubmitError::NoSpace { .. }));
}

#[test]
fn maps_are_refused_before_their_own_checkpoint_has_no_space() {
    // The first map would take the last step of metadata, or there is none.
    for free in [16 * MIB + MIB / 2, 12 * MIB] {
        let store = open(&new_disk(&[]), GIB);
        let unused = store.reader.shared.read_state().layers.base.unused(0);
        set_rows_of(&store, 0..1, (unused - MIB / 2) as usize);
        store.committer.flush().unwrap();
        leave_free(&store, free);
        let is_refused = |n: &u32| {
            let data = vec![1; MIB as usize].into();
            let write = TxOp::Write { coll: COLL, oid: object(*n), off: 0, data, fadvise: 0 };
            let result = store.submit(0, &Transaction { ops: vec![write] });
            store.commit_step().unwrap();
            store.committer.flush().unwrap();
            matches!(result, Err(SubmitError::NoSpace { .. }))
        };
        // Each checkpoint takes a cell, and too few are left for a merge.
        assert!((100..110).find(is_refused).is_some(), "{free} bytes are free");
        store.close().unwrap();
    }
}

#[test]
fn maps_get_the_last_step_of_metadata_if_the_rows_that_wait_do_not_need_it() {
    let store = open(&new_disk(&[]), 16 * MIB + MIB / 2);
    set_rows_of(&store, 0..25, 30 << 10);
    for n in 100..116 {
        run(&store, TxOp::Write { coll: COLL, oid: object(n), off: 0, data: vec![1; MIB as usize].into(), fadvise: 0 });
    }
    store.close().unwrap();
}

#[test]
fn a_map_gets_back_the_step_that_a_merge_has_taken() {
    map_after_a_merge_into_the_last_step(&[], 32 * MIB);
}

#[test]
fn a_map_gets_back_the_step_into_which_a_merge_has_spilled() {
    // The log leaves one step of it.
    map_after_a_merge_into_the_last_step(&[(Role::Db, 40 * MIB)], 16 * MIB);
}

fn map_after_a_merge_into_the_last_step(others: &[(Role, u64)], on_main_device: u64) {
    let store = open(&new_disk(others), GIB);
    set_rows_of(&store, 0..1, 5 << 20);
    for first in [100, 200, 300, 400] {
        store.committer.flush().unwrap();
        set_rows_of(&store, first..first + 16, 120 << 10);
    }
    leave_free(&store, 16 * MIB + MIB / 2);
    // All rows fit into 14 MiB, but the fourth run begins a merge that copies 4 MiB.
    store.committer.flush().unwrap();
    assert_eq!(store.reader.shared.devices.kv.allocated(), on_main_device, "the merge takes the last step");
    run(&store, TxOp::Write { coll: COLL, oid: object(999), off: 0, data: vec![1; MIB as usize].into(), fadvise: 0 });
    store.close().unwrap();
}

#[test]
fn an_idle_store_makes_no_checkpoint_while_much_space_is_left() {
    let makes_checkpoint = |free| {
        let store = open(&new_disk(&[]), free);
        let mark = || store.reader.shared.read_state().layers.base.mark().unwrap();
        let before = mark();
        run(&store, TxOp::Touch { coll: COLL, oid: object(0) });
        store.commit_step().unwrap();
        mark() != before
    };
    assert_eq!([110 * GIB, 40 * GIB].map(makes_checkpoint), [false, true]);
}

#[test]
fn metadata_returns_to_its_own_device_although_the_main_one_is_nearly_full() {
    let store = open(&new_disk(&[(Role::Db, 64 * MIB)]), 110 * GIB);
    let spilled = || store.reader.shared.devices.layout.faster_devices().spilled;
    let checkpoint = || {
        store.committer.flush().unwrap();
        store.commit_step().unwrap();
    };
    set_rows(&store, 0..80);
    checkpoint();
    assert!(spilled() > 0);
    (0..70).for_each(|n| run(&store, TxOp::OmapRm { coll: COLL, oid: object(n), keys: vec!["key".into()] }));
    checkpoint();
    assert_eq!((spilled(), store.whole_omap(COLL, &object(79)).unwrap().len()), (0, 1));
}

#[test]
fn replaced_rows_are_given_back_if_the_list_of_the_metadatas_space_is_full() {
    let store = open(&new_disk(&[]), 50 * GIB);
    for _ in 0..2 {
        set_rows(&store, 0..12);
        store.committer.flush().unwrap();
    }
    store.commit_step().unwrap();
    let devices = &store.reader.shared.devices;
    let Layout::Raw(segments) = &devices.layout else { unreachable!() };
    segments.relabel(|label| _ = label.superblock.meta.insert("filler".into(), "x".repeat(800_000))).unwrap();
    assert_eq!(store.statfs().available, 0);
    store.commit_step().unwrap();
    assert!(devices.kv.len() < 8 * MIB, "{} for rows of 6 MiB", devices.kv.len());
}

#[test]
fn the_chunks_of_removed_objects_count_for_the_next_checkpoint() {
    let disk = new_disk(&[]);
    let store = open(&disk, GIB);
    for oid in (0..32).map(object) {
        let write = |n: u64| TxOp::Write { coll: COLL, oid: oid.clone(), off: n << 17, data: "x".into(), fadvise: 0 };
        store.submit(0, &Transaction { ops: (0..1024).map(write).collect() }).unwrap();
        store.commit_step().unwrap();
    }
    store.committer.flush().unwrap();
    (0..32).for_each(|n| run(&store, TxOp::Remove { coll: COLL, oid: object(n) }));
    let expected = store.reader.shared.read_state().layers.checkpoint_bytes();
    let before = disk.block.bytes_written();
    store.committer.flush().unwrap();
    let written = disk.block.bytes_written() - before;
    assert!((expected / 4..=expected).contains(&written), "{written} bytes instead of {expected}");
}

/// As when snapshots are trimmed, each of which rewrites the snapset of a head.
#[test]
fn rows_can_be_replaced_when_maps_have_left_only_small_gaps() {
    let store = open(&new_disk(&[]), GIB);
    store.reader.shared.read_state().layers.base.set_segment_bytes(2 << 20);
    let mut states = std::iter::successors(Some(1_u64), |n| Some(n.wrapping_mul(6_364_136_223_846_793_005) + 2));
    let mut replace = || {
        let value = states.by_ref().take(50_000).map(|n| (n >> 40) as u8).collect();
        run(&store, TxOp::SetAttrs { coll: COLL, oid: object(1), attrs: [("snapset".into(), value)].into() });
    };
    replace();
    let unused = store.reader.shared.read_state().layers.base.unused(0);
    set_rows_of(&store, 0..1, (unused - 7 * MIB / 4) as usize);
    store.committer.flush().unwrap();
    leave_free(&store, 12 * MIB);
    (0..60).for_each(|_| replace());
    store.close().unwrap();
}

#[test]
fn rows_get_the_gaps_that_a_merge_is_about_to_leave() {
    let store = open(&new_disk(&[]), GIB);
    store.reader.shared.read_state().layers.base.set_segment_bytes(2 << 20);
    for _ in 0..3 {
        set_rows_of(&store, 0..160, 30 << 10);
        store.committer.flush().unwrap();
    }
    leave_free(&store, 12 * MIB);
    store.compact();
    set_rows_of(&store, 1000..1001, 768 << 10);
    store.close().unwrap();
}
