//! Clones share blocks with their source.

use bytes::Bytes;
use os::{Coll, MemStore, ObjectRead, Transaction, TxOp};
use store::sim::SimDisk;
use store::{BlockDevice, Store, fsck_devices};

use crate::gen_txn::{first_txn, object, open, superblock};

const COLL: Coll = Coll::Meta;
const BLOCK: u64 = 4096;

fn new_store() -> (SimDisk, Store) {
    let disk = SimDisk::new();
    let store = open(&disk).unwrap();
    store.submit(0, &first_txn()).unwrap();
    (disk, store)
}

fn change(store: &Store, op: TxOp) {
    store.submit(0, &Transaction { ops: vec![op] }).unwrap();
    store.commit_step().unwrap();
}

fn write(n: u64, off: u64, fill: u8, len: u64) -> TxOp {
    TxOp::Write { coll: COLL, oid: object(n), off, data: Bytes::from(vec![fill; len as usize]), fadvise: 0 }
}

fn allocated(store: &Store) -> u64 {
    store.statfs().allocated
}

#[test]
fn a_clone_takes_no_space_keeps_its_data_and_its_blocks_are_free_when_both_are_gone() {
    const SIZE: u64 = 4 << 20;
    let (disk, store) = new_store();
    let empty = allocated(&store);
    change(&store, write(0, 0, 1, SIZE));
    assert_eq!(allocated(&store), empty + SIZE);
    change(&store, TxOp::Clone { coll: COLL, oid: object(0), dest: object(1) });
    assert_eq!(allocated(&store), empty + SIZE, "a clone copies no data");
    change(&store, write(0, 10 * BLOCK, 2, BLOCK));
    assert_eq!(allocated(&store), empty + SIZE + BLOCK);
    assert_eq!(store.statfs().stored, 2 * SIZE);
    let at = |store: &Store, n, off| store.read(COLL, &object(n), off, 1).unwrap().unwrap()[0];
    assert_eq!((at(&store, 0, 10 * BLOCK), at(&store, 1, 10 * BLOCK)), (2, 1));
    change(&store, TxOp::Remove { coll: COLL, oid: object(0) });
    store.close().unwrap();

    let store = open(&disk).unwrap();
    assert_eq!(allocated(&store), empty + SIZE);
    assert_eq!((at(&store, 1, 0), at(&store, 1, SIZE - 1)), (1, 1));
    change(&store, TxOp::Remove { coll: COLL, oid: object(1) });
    assert_eq!(allocated(&store), empty);
    store.close().unwrap();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
}

#[test]
fn chunks_that_clones_share_survive_whatever_one_of_them_does() {
    const SIZE: u64 = 1 << 20;
    let (disk, store) = new_store();
    let empty = allocated(&store);
    let (clone, truncate) = (
        |from, to| TxOp::Clone { coll: COLL, oid: object(from), dest: object(to) },
        |n, size| TxOp::Truncate { coll: COLL, oid: object(n), size },
    );
    change(&store, write(0, 0, 1, SIZE));
    change(&store, clone(0, 1));
    change(&store, clone(1, 2));
    change(&store, write(1, 40 * BLOCK, 2, BLOCK));
    change(&store, TxOp::Remove { coll: COLL, oid: object(0) });
    change(&store, TxOp::Remove { coll: COLL, oid: object(1) });
    assert_eq!(store.read(COLL, &object(2), 0, u64::MAX).unwrap().unwrap(), vec![1; SIZE as usize]);
    // It alone has the chunks now, under a number that is not its own.
    change(&store, truncate(2, SIZE / 2));
    change(&store, truncate(2, SIZE));
    change(&store, clone(2, 3));
    change(&store, write(3, 0, 3, SIZE));
    change(&store, truncate(2, 0));
    store.close().unwrap();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
    let store = open(&disk).unwrap();
    assert_eq!(store.read(COLL, &object(3), 0, u64::MAX).unwrap().unwrap(), vec![3; SIZE as usize]);
    assert_eq!(allocated(&store), empty + SIZE);
}

#[test]
fn the_first_write_to_a_clone_costs_about_as_much_as_any_other() {
    let (disk, store) = new_store();
    change(&store, write(0, 0, 1, 4 << 20));
    let logged = |ops: Vec<TxOp>| {
        let before = disk.wal.bytes_written();
        store.submit(0, &Transaction { ops }).unwrap();
        store.commit_step().unwrap();
        disk.wal.bytes_written() - before
    };
    let plain = logged(vec![write(0, 0, 2, BLOCK)]);
    let clone = TxOp::Clone { coll: COLL, oid: object(0), dest: object(1) };
    let first = logged(vec![clone, write(0, 0, 3, BLOCK)]);
    // The log is written in whole blocks.
    assert!(first <= plain + BLOCK, "{first} bytes, {plain} without a clone");
}

#[test]
fn a_range_of_whole_chunks_costs_as_little_as_a_clone_however_scattered_its_blocks_are() {
    const SIZE: u64 = 4 << 20;
    let (disk, store) = new_store();
    let empty = allocated(&store);
    for i in 0..SIZE / BLOCK {
        change(&store, write(0, i * 37 % (SIZE / BLOCK) * BLOCK, 1, BLOCK));
    }
    let before = disk.wal.bytes_written();
    let (off, len) = (BLOCK, SIZE - 2 * BLOCK);
    change(&store, TxOp::CloneRange { coll: COLL, oid: object(0), dest: object(1), off, len, dest_off: off });
    assert_eq!(disk.wal.bytes_written() - before, BLOCK);
    assert_eq!(allocated(&store), empty + SIZE);

    change(&store, write(0, SIZE / 2, 2, BLOCK));
    change(&store, write(1, SIZE / 4, 3, BLOCK));
    let at = |n, off| store.read(COLL, &object(n), off, 1).unwrap().unwrap()[0];
    assert_eq!([0, 1].map(|n| [0, SIZE / 4, SIZE / 2].map(|off| at(n, off))), [[1, 1, 2], [0, 3, 1]]);
    change(&store, TxOp::Remove { coll: COLL, oid: object(0) });
    assert_eq!(allocated(&store), empty + len);
    store.close().unwrap();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
}

#[test]
fn ranges_share_whole_blocks_and_an_object_may_share_with_itself() {
    let (disk, store) = new_store();
    change(&store, write(0, 0, 1, 10 * BLOCK));
    let before = allocated(&store);
    let range =
        |off, len, dest_off| TxOp::CloneRange { coll: COLL, oid: object(0), dest: object(0), off, len, dest_off };
    change(&store, range(0, 10 * BLOCK, 10 * BLOCK));
    // Each block is there twice now, and then four times.
    change(&store, range(0, 20 * BLOCK, 20 * BLOCK));
    assert_eq!(allocated(&store), before);
    change(&store, range(100, 2 * BLOCK, 100 + 40 * BLOCK));
    assert_eq!(allocated(&store), before + 2 * BLOCK, "parts of blocks are copied");
    change(&store, TxOp::Truncate { coll: COLL, oid: object(0), size: 10 * BLOCK });
    assert_eq!(allocated(&store), before);
    assert_eq!(store.read(COLL, &object(0), 0, u64::MAX).unwrap().unwrap(), vec![1; 10 * BLOCK as usize]);
    change(&store, TxOp::Remove { coll: COLL, oid: object(0) });
    store.close().unwrap();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
}

#[test]
fn a_partial_last_block_is_shared_only_if_both_objects_end_in_the_range() {
    const SIZE: u64 = BLOCK + 100;
    let (disk, store) = new_store();
    let mut model = MemStore::new();
    model.apply(&first_txn()).unwrap();
    let mut both = |op: TxOp| {
        model.apply(&Transaction { ops: vec![op.clone()] }).unwrap();
        change(&store, op);
        assert_eq!(store.read(COLL, &object(1), 0, u64::MAX), model.read(COLL, &object(1), 0, u64::MAX));
    };
    // The source was longer once.
    both(write(0, 0, 1, 2 * BLOCK));
    both(TxOp::Truncate { coll: COLL, oid: object(0), size: SIZE });
    let before = allocated(&store);
    for (len, dest_size) in [SIZE - 1, SIZE, SIZE + 1].into_iter().flat_map(|len| [1, len, len + 1].map(|n| (len, n))) {
        both(write(1, 0, 2, dest_size));
        both(TxOp::CloneRange { coll: COLL, oid: object(0), dest: object(1), off: 0, len, dest_off: 0 });
        assert_eq!(allocated(&store) == before, len >= SIZE && dest_size <= len, "{len} of {dest_size}");
        both(TxOp::Truncate { coll: COLL, oid: object(1), size: 2 * BLOCK });
        both(TxOp::Remove { coll: COLL, oid: object(1) });
    }
    store.close().unwrap();
    assert_eq!(fsck_devices(&disk.devices(), &superblock()), []);
}

#[test]
fn a_bad_block_in_a_shared_chunk_is_reported_for_each_object_that_has_it() {
    let (disk, store) = new_store();
    change(&store, write(0, 0, 1, 1 << 20));
    change(&store, TxOp::Clone { coll: COLL, oid: object(0), dest: object(1) });
    change(&store, write(0, 0, 2, BLOCK));
    store.close().unwrap();
    disk.block.flip_bits(BLOCK + 7, 1);
    disk.block.flip_bits(100 * BLOCK + 7, 1);
    let found = fsck_devices(&disk.devices(), &superblock());
    let names: Vec<_> =
        found.iter().map(|f| f.0.split_once(": block ").unwrap().0.split_once(' ').unwrap().1).collect();
    let named =
        |n: u64, at: u64| names.iter().filter(|name| **name == format!("{} at {}", object(n), at * BLOCK)).count();
    assert_eq!((named(0, 0), named(1, 0), named(0, 99), named(1, 99), names.len()), (0, 1, 1, 1, 3), "{found:?}");
}

#[test]
fn a_bad_block_is_reported_for_each_object_that_has_it() {
    let (disk, store) = new_store();
    change(&store, write(0, 0, 1, BLOCK));
    change(&store, TxOp::Clone { coll: COLL, oid: object(0), dest: object(1) });
    store.close().unwrap();
    disk.block.flip_bits(BLOCK + 7, 1);
    let found = fsck_devices(&disk.devices(), &superblock());
    assert!(found.len() == 2 && found[0].0.contains("object0") && found[1].0.contains("object1"), "{found:?}");
    let store = open(&disk).unwrap();
    assert!((0..2).all(|n| store.read(COLL, &object(n), 0, 1).is_err()));
    // What repairs one of them does not touch the other.
    change(&store, write(0, 0, 1, BLOCK));
    assert!(store.read(COLL, &object(0), 0, 1).is_ok() && store.read(COLL, &object(1), 0, 1).is_err());
}

#[test]
fn adjacent_blocks_that_cannot_be_read_are_one_finding() {
    let (disk, store) = new_store();
    change(&store, write(0, 0, 1, 64 * BLOCK));
    store.close().unwrap();
    // The first block of the disk holds no data.
    disk.block.set_len(10 * BLOCK).unwrap();
    let found = fsck_devices(&disk.devices(), &superblock());
    let place = format!("{} at {} to {}: ", object(0), 9 * BLOCK, 64 * BLOCK);
    assert!(found.len() == 1 && found[0].0.contains(&place), "{found:?}");
}

#[test]
fn shared_blocks_are_found_in_the_first_object_that_has_them() {
    // With its blocks in the onode, and in chunk rows. The last block is not whole.
    for blocks in [10, 100] {
        let (_disk, store) = new_store();
        change(&store, write(0, BLOCK, 1, (blocks - 1) * BLOCK + 7));
        for n in 1..=2 {
            change(&store, TxOp::Clone { coll: COLL, oid: object(0), dest: object(n) });
        }
        change(&store, write(1, 2 * BLOCK, 2, 1));
        change(&store, write(0, 5 * BLOCK, 3, 1));
        let found = |wanted: &[(u64, u64)]| -> Vec<Vec<(u64, u64)>> {
            let found =
                store.shared_ranges(COLL, &object(0), &wanted.iter().copied().collect(), &[3, 1, 2].map(object));
            found
                .unwrap()
                .iter()
                .map(|set| set.iter().map(|(off, len)| (off / BLOCK, len.div_ceil(BLOCK))).collect())
                .collect()
        };
        assert_eq!(found(&[(0, u64::MAX)]), [vec![], vec![(1, 1), (3, 2), (6, blocks - 5)], vec![(2, 1)]]);
        assert_eq!(found(&[(2 * BLOCK + 1, 1), (3 * BLOCK - 1, 2)]), [vec![], vec![(3, 1)], vec![(2, 1)]]);
        assert_eq!(found(&[(blocks * BLOCK + 7, BLOCK)]), [[]; 3], "it is beyond the end");
        change(&store, TxOp::Truncate { coll: COLL, oid: object(1), size: blocks * BLOCK + 8 });
        assert_eq!(found(&[(blocks * BLOCK, 7)]), [vec![], vec![], vec![(blocks, 1)]]);
    }
}
