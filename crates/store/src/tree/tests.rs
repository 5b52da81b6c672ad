//! The tree against a model, with segments so small that merges take many commits.

use std::collections::BTreeMap;

use os::{Coll, ObjectRead, Transaction, TxOp};
use types::{GHObject, HObject, Uuid};

use super::*;
use crate::bitmap::{PAGE, PAGE_BYTES};
use crate::onode::{Block, Chunk, chunk_key};
use crate::raw::SharedAllocator;
use crate::scratch;
use crate::sim::{CrashLoss, SimDisk};
use crate::superblock::Superblock;
use crate::volume::FileSystem;
use crate::{Options, Store};

type Model = BTreeMap<(Table, Vec<u8>), Bytes>;

pub struct Rng(pub u64);

impl Rng {
    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }
}

/// Changes as a checkpoint has them, which the model gets, too.
fn changes(rng: &mut Rng, model: &mut Model, used: &mut Bitmap, number: u64) -> Overlay {
    let mut overlay = Overlay::default();
    for _ in 0..rng.below(150) {
        let table = Table::ALL[rng.below(5) as usize];
        // Numbers grow, as they do in a store.
        let (id, rest) = (number / 4 + rng.below(3), rng.below(400));
        // Some names begin alike for longer than the part by which segments are found first.
        let prefix = if table == Table::Omap { "a name with a very long beginning" } else { "name" };
        let key = [&id.to_be_bytes()[..], format!("{prefix} {rest:04}").as_bytes()].concat();
        let value = (rng.below(4) > 0).then(|| Bytes::from(vec![rng.below(256) as u8; rng.below(60) as usize]));
        match value.clone() {
            Some(value) => drop(model.insert((table, key.clone()), value)),
            None => drop(model.remove(&(table, key.clone()))),
        }
        overlay.set(table, &key, value.as_deref());
    }
    if rng.below(3) == 0 {
        let (table, id) = ([Table::Chunk, Table::Omap][rng.below(2) as usize], number / 4 + rng.below(3));
        overlay.drop_numbered(table, id);
        model.retain(|(t, key), _| *t != table || !key.starts_with(&id.to_be_bytes()));
    }
    for _ in 0..rng.below(20) {
        // Around the ends of pages, where parts of the map end as well.
        let (first, blocks) = ((1 + rng.below(5)) * PAGE - 30 + rng.below(60), 1 + rng.below(9));
        let run = first..first + blocks;
        if overlay.freed.iter().any(|(start, n)| *start < run.end && first < start + n) {
            // A store takes no block that the same checkpoint frees.
        } else if run.clone().all(|b| !used.contains(b)) {
            run.for_each(|b| assert!(used.insert(b)));
            overlay.taken.push((first, blocks));
        } else if run.clone().all(|b| used.contains(b)) {
            run.for_each(|b| assert!(used.remove(b)));
            overlay.freed.push((first, blocks));
        }
    }
    overlay
}

fn rows(base: &TreeBase) -> Model {
    let all = |table| {
        base.range(table, &[], &[0xff; 16], Wait::Yes).unwrap().map(move |row| row.map(|(k, v)| ((table, k), v)))
    };
    Table::ALL.into_iter().flat_map(all).collect::<Result<_, _>>().unwrap()
}

/// All rows, some looked up one by one, and a part of the rows of one number.
fn agrees(base: &TreeBase, model: &Model, rng: &mut Rng) {
    assert!(rows(base) == *model);
    for _ in 0..20 {
        let Some(((table, key), value)) = model.iter().nth(rng.below(model.len() as u64 + 1) as usize) else {
            continue;
        };
        assert_eq!(base.get(*table, key, Wait::Yes).unwrap().as_ref(), Some(value));
        assert_eq!(base.get(*table, &key[..key.len() - 1], Wait::Yes).unwrap(), None);
        let end = (u64::from_be_bytes(*key.first_chunk().unwrap()) + 1).to_be_bytes();
        let found = base.range(*table, key, &end, Wait::Yes).unwrap().map(|row| row.unwrap().0);
        let expected = model.range((*table, key.clone())..(*table, end.to_vec())).map(|((_, key), _)| key.clone());
        assert!(found.eq(expected));
    }
}

#[test]
fn it_has_the_rows_of_its_model_while_runs_are_merged_and_after_it_is_opened_again() {
    for seed in 0..4 {
        let (mut rng, mut model, mut used) = (Rng(seed), Model::new(), Bitmap::default());
        let disk = SimDisk::new();
        let open = || TreeBase::open(disk.kv.clone(), 10_000).unwrap();
        let mut base = open();
        for number in 0..200 {
            let mark = Mark { wal_pos: number, ..Mark::first() };
            let overlay = changes(&mut rng, &mut model, &mut used, number);
            base.apply(&overlay, mark).unwrap();
            base.refresh().unwrap();
            if number % 7 == 0 {
                base = open();
                assert!(base.check().unwrap());
            }
            agrees(&base, &model, &mut rng);
            assert_eq!(base.mark().unwrap(), mark);
            assert!(base.usage().unwrap().unwrap().0 == used);
            assert!(base.visible().version.runs.len() < 40, "{}", base.visible().version.runs.len());
        }
        assert!(base.lock().durable.usage.further_parts().len() > 1);
        let live: usize = model.iter().map(|((_, key), value)| key.len() + value.len()).sum();
        assert!(disk.kv.len() < 40 * CELL + 20 * live as u64, "{} for {live}", disk.kv.len());
    }
}

#[test]
fn a_crash_at_any_step_leaves_the_state_before_or_after_a_commit() {
    for (seed, lost) in [(1, CrashLoss::All), (2, CrashLoss::Random), (3, CrashLoss::Suffix)] {
        for ops in (0..500).step_by(9) {
            let (mut rng, mut model, mut used) = (Rng(seed), Model::new(), Bitmap::default());
            let disk = SimDisk::new();
            let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
            disk.fail_after(Some(ops));
            let (mut before, mut number) = ((model.clone(), used.clone()), 0);
            loop {
                let overlay = changes(&mut rng, &mut model, &mut used, number);
                if base.apply(&overlay, Mark::first()).is_err() {
                    break;
                }
                base.refresh().unwrap();
                (before, number) = ((model.clone(), used.clone()), number + 1);
            }
            let after = TreeBase::open(disk.crash(lost, &mut |n| rng.below(n)).kv.clone(), 10_000).unwrap();
            let found = (rows(&after), after.usage().unwrap().unwrap().0);
            assert!(found == before || found == (model, used), "seed {seed}, after {ops} writes, commit {number}");
        }
    }
}

#[test]
fn a_flipped_bit_is_an_error_and_never_a_wrong_row() {
    let (mut rng, mut model, mut used) = (Rng(5), Model::new(), Bitmap::default());
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    for number in 0..60 {
        let mut overlay = changes(&mut rng, &mut model, &mut used, number);
        // Images of the used blocks would only make the device longer.
        (overlay.taken, overlay.freed) = Default::default();
        base.apply(&overlay, Mark::first()).unwrap();
        base.refresh().unwrap();
    }
    let mut noticed = 0;
    for off in (0..disk.kv.len()).step_by(1009) {
        let hurt = disk.crash(CrashLoss::None, &mut |_| 0).kv.clone();
        hurt.flip_bits(off, 1 << (off % 8));
        let Ok(mut base) = TreeBase::open(hurt, 1 << 20) else {
            noticed += 1;
            continue;
        };
        for ((table, key), value) in &model {
            match base.get(*table, key, Wait::Yes) {
                Ok(found) => assert_eq!(found.as_ref(), Some(value)),
                Err(_) => noticed += 1,
            }
        }
        noticed += u32::from(base.check().is_err());
    }
    assert!(noticed > 100, "{noticed}");
}

#[test]
fn damage_ends_the_store_at_the_next_commit_and_is_looked_for_when_it_opens_again() {
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 0).unwrap();
    let change = |key: u8| {
        let mut overlay = Overlay::default();
        overlay.set(Table::Coll, &[key], Some(b"a value that can be found"));
        overlay
    };
    base.apply(&change(1), Mark::first()).unwrap();
    base.refresh().unwrap();
    let mut all = vec![0; disk.kv.len() as usize];
    disk.kv.read_at(0, &mut all).unwrap();
    let at = all.windows(7).position(|w| w == b"a value").unwrap() as u64;
    disk.kv.flip_bits(at, 1);
    assert!(base.get(Table::Coll, &[1], Wait::Yes).is_err() && base.apply(&change(2), Mark::first()).is_err());
    drop(base);
    let refused = TreeBase::open(disk.kv.clone(), 0).map(drop).unwrap_err().to_string();
    assert!(refused.contains("does not match its checksum"), "{refused}");
    disk.kv.flip_bits(at, 1);
    for _ in 0..2 {
        let base = TreeBase::open(disk.kv.clone(), 0).unwrap();
        assert!(base.get(Table::Coll, &[1], Wait::Yes).unwrap().is_some());
    }
}

#[test]
fn the_newest_row_is_found_among_many_runs_whose_keys_begin_alike() {
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    let key = |i: u16| [&[7; 40][..], &i.to_be_bytes()].concat();
    for step in 1..=12_u16 {
        let mut overlay = Overlay::default();
        (0..600).step_by(step.into()).for_each(|i| overlay.set(Table::Object, &key(i), Some(&[step as u8; 50])));
        base.apply(&overlay, Mark::first()).unwrap();
        base.refresh().unwrap();
        for i in 0..610_u16 {
            let newest = (1..=step).rfind(|n| i < 600 && i.is_multiple_of(*n));
            assert_eq!(base.get(Table::Object, &key(i), Wait::Yes).unwrap().map(|value| u16::from(value[0])), newest);
        }
    }
}

#[test]
fn a_removal_is_stored_only_while_there_is_something_to_remove() {
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    let key = |i: u8| [&9u64.to_be_bytes()[..], &[i]].concat();
    let change = |value: Option<Bytes>| {
        let mut overlay = Overlay::default();
        (0..100).for_each(|i| overlay.set(Table::Omap, &key(i), value.as_deref()));
        base.apply(&overlay, Mark::first()).unwrap();
        base.refresh().unwrap();
        base.visible().version.runs.len()
    };
    assert_eq!(change(None), 0);
    assert_eq!(change(Some(Bytes::from_static(b"value"))), 1);
    let may_have_rows = [Table::Chunk, Table::Omap, Table::Shared].map(|table| base.may_have_rows(table).unwrap());
    assert_eq!(may_have_rows, [false, true, false]);
    assert!(base.get(Table::Omap, &key(3), Wait::Yes).unwrap().is_some());
    change(None);
    assert_eq!(base.get(Table::Omap, &key(3), Wait::Yes).unwrap(), None);
}

#[test]
fn space_at_the_end_goes_back_to_the_file_system() {
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    let value = Bytes::from(vec![7; 1 << 20]);
    let key = |i: u8| vec![0, 0, 0, 0, 0, 0, 0, 9, i];
    let mut overlay = Overlay::default();
    (0..40).for_each(|i| overlay.set(Table::Omap, &key(i), Some(&value)));
    base.apply(&overlay, Mark::first()).unwrap();
    assert!(disk.kv.len() > 40 << 20);
    for _ in 0..60 {
        let mut overlay = Overlay::default();
        (0..40).for_each(|i| overlay.set(Table::Omap, &key(i), None));
        overlay.set(Table::Coll, &[1], Some(&[]));
        base.refresh().unwrap();
        base.apply(&overlay, Mark::first()).unwrap();
    }
    assert!(disk.kv.len() < 20 << 20, "{}", disk.kv.len());
    assert_eq!(base.get(Table::Omap, &key(3), Wait::Yes).unwrap(), None);
}

/// Two omaps of 2 MB each, with the numbers 1 and 2.
fn two_omaps() -> (SimDisk, TreeBase, Model) {
    let (disk, mut rng, mut model, mut overlay) = (SimDisk::new(), Rng(1), Model::new(), Overlay::default());
    for (id, n) in [1_u64, 2].into_iter().flat_map(|id| (0..2000_u32).map(move |n| (id, n))) {
        let key = [&id.to_be_bytes()[..], &n.to_be_bytes()].concat();
        let value: Bytes = (0..1000).map(|_| rng.below(256) as u8).collect();
        overlay.set(Table::Omap, &key, Some(&value));
        model.insert((Table::Omap, key), value);
    }
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    base.apply(&overlay, Mark::first()).unwrap();
    (disk, base, model)
}

#[test]
fn a_checkpoint_that_removes_much_leaves_the_merges_to_small_commits() {
    for (is_dropped, restarts) in [(true, false), (false, false), (false, true)] {
        let ((disk, mut base, mut model), mut overlay) = (two_omaps(), Overlay::default());
        let removed: Vec<_> = model.extract_if(.., |(_, key), _| key.starts_with(&2_u64.to_be_bytes())).collect();
        match is_dropped {
            true => overlay.drop_numbered(Table::Omap, 2),
            false => removed.iter().for_each(|((table, key), _)| overlay.set(*table, key, None)),
        }
        let mut written = disk.kv.bytes_written();
        base.apply(&overlay, Mark::first()).unwrap();
        if restarts {
            base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
        }
        loop {
            let bytes = disk.kv.bytes_written() - written;
            assert!(bytes < 500_000, "dropped: {is_dropped}; a commit of {bytes} bytes");
            written += bytes;
            base.refresh().unwrap();
            if !base.tidy(None).unwrap() {
                break;
            }
        }
        let version = base.visible().version.clone();
        assert!(version.bytes() < 2_200_000 && version.dropped.is_empty(), "dropped: {is_dropped}");
        assert!(rows(&base) == model);
    }
}

#[test]
fn the_space_of_removed_rows_comes_back_however_well_they_compress() {
    const ROWS: u32 = 20_000;
    for (key_len, value_len, at_once) in [(400, 5, ROWS), (400, 5, 200), (0, 2000, ROWS)] {
        let base = TreeBase::open(SimDisk::new().kv, 10_000).unwrap();
        let (prefix, value) = ([&9u64.to_be_bytes()[..], &vec![b'k'; key_len]].concat(), vec![b'v'; value_len]);
        let key = |i: u32| [&prefix[..], &i.wrapping_mul(2_654_435_761).to_be_bytes()].concat();
        let change = |rows: std::ops::Range<u32>, value: Option<&[u8]>| {
            let mut overlay = Overlay::default();
            rows.for_each(|i| overlay.set(Table::Omap, &key(i), value));
            base.apply(&overlay, Mark::first()).unwrap();
            while base.tidy(None).unwrap() {}
            base.refresh().unwrap();
            base.visible().version.bytes()
        };
        change(0..ROWS, Some(&value));
        compact(&base).unwrap();
        let full = change(0..0, None);
        let sizes: Vec<u64> = (0..ROWS).step_by(at_once as usize).map(|i| change(i..i + at_once, None)).collect();
        let left = sizes[sizes.len() - 1];
        assert!(left < full / 10, "{left} of {full} bytes; keys of {key_len}, {at_once} at once");
    }
}

#[test]
fn a_large_dropped_omap_stays_gone_after_a_crash_and_its_space_comes_back() {
    for steps in [0, 1, 10, 60] {
        let ((disk, base, mut model), mut overlay, mut rng) = (two_omaps(), Overlay::default(), Rng(steps));
        model.retain(|(_, key), _| key.starts_with(&2_u64.to_be_bytes()));
        overlay.drop_numbered(Table::Omap, 1);
        base.apply(&overlay, Mark::first()).unwrap();
        disk.fail_after(Some(steps));
        while let Ok(has_stepped) = base.tidy(None) {
            assert!(has_stepped, "it ends within {steps} steps");
        }
        let base = TreeBase::open(disk.crash(CrashLoss::Random, &mut |n| rng.below(n)).kv, 10_000).unwrap();
        assert!(rows(&base) == model, "after {steps} steps");
        while base.tidy(None).unwrap() {}
        base.refresh().unwrap();
        assert!(rows(&base) == model && base.visible().version.bytes() < 2_200_000, "after {steps} steps");
    }
}

/// A device that loses nearly all its free space to object data as soon as it grows.
#[derive(Debug)]
struct Contested {
    below: Arc<dyn BlockDevice>,
    len_max: u64,
    len_before: u64,
}

impl BlockDevice for Contested {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.below.read_at(off, buf)
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        match off + data.len() as u64 <= self.len_max {
            true => self.below.write_at(off, data),
            false => Err(io::ErrorKind::StorageFull.into()),
        }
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

    fn room_to_grow(&self) -> Option<u64> {
        Some(if self.len() > self.len_before + 4 * CELL { self.len_max - self.len() } else { 1 << 30 })
    }
}

/// Fills a tree. Returns changes that begin a merge, or else drop all omaps, and the rows after them.
fn before_much_work(base: &TreeBase, is_merge: bool) -> (Overlay, Model) {
    let (mut rng, mut model) = (Rng(3), Model::new());
    let mut overlay_of = |ids: std::ops::Range<u64>| {
        let mut overlay = Overlay::default();
        for id in ids.flat_map(|id| [id; 60]) {
            let key: Vec<u8> = id.to_be_bytes().into_iter().chain((0..100).map(|_| rng.below(256) as u8)).collect();
            overlay.set(Table::Omap, &key, Some(&[]));
            model.insert((Table::Omap, key), Bytes::new());
        }
        overlay
    };
    (0..7).for_each(|run| base.apply(&overlay_of(10 * run..10 * run + 10), Mark::first()).unwrap());
    // The eighth run of this size begins a merge.
    let mut last = if is_merge { overlay_of(70..80) } else { Overlay::default() };
    if !is_merge {
        (0..70).for_each(|id| last.drop_numbered(Table::Omap, id));
        model.clear();
    }
    (last, model)
}

#[test]
fn merges_and_removals_end_early_if_data_takes_the_space_meanwhile() {
    for is_merge in [true, false] {
        let disk = SimDisk::new();
        let (last, model) = before_much_work(&TreeBase::open(disk.kv.clone(), 10_000).unwrap(), is_merge);
        let len_before = disk.kv.len();
        let device = Contested { below: disk.kv.clone(), len_max: len_before + 24 * CELL, len_before };
        let base = TreeBase::open(Arc::new(device), 10_000).unwrap();
        base.apply(&last, Mark::first()).unwrap();
        base.refresh().unwrap();
        assert!(rows(&base) == model, "merge: {is_merge}");
    }
}

/// A device on which a test can act as another thread, after the tree has decided on a write and before it is done.
pub struct Interrupted {
    pub below: Arc<dyn BlockDevice>,
    /// Gets the end of the write.
    pub before_write: Box<dyn Fn(u64) + Send + Sync>,
    pub after_failed_write: Box<dyn Fn() + Send + Sync>,
}

impl std::fmt::Debug for Interrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.below.fmt(f)
    }
}

impl BlockDevice for Interrupted {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.below.read_at(off, buf)
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        (self.before_write)(off + data.len() as u64);
        self.below.write_at(off, data).inspect_err(|_| (self.after_failed_write)())
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn len(&self) -> u64 {
        self.below.len()
    }

    fn allocated(&self) -> u64 {
        self.below.allocated()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.below.set_len(len)
    }

    fn step(&self) -> u64 {
        self.below.step()
    }

    fn room_to_grow(&self) -> Option<u64> {
        self.below.room_to_grow()
    }
}

/// The tree of a raw disk, whose free blocks are all taken just before it first grows by more than so many cells.
fn losing_space_after(disk: &SimDisk, cells: u64) -> (TreeBase, SharedAllocator) {
    let (device, free) = device_losing_space_after(disk, cells);
    (TreeBase::open(Arc::new(device), 10_000).unwrap(), free)
}

fn device_losing_space_after(disk: &SimDisk, cells: u64) -> (Interrupted, SharedAllocator) {
    let (below, free) = disk.raw_metadata();
    let (len_max, taker, is_taken) = (below.len() + cells * CELL, free.clone(), AtomicBool::new(false));
    let before_write = Box::new(move |end| {
        if end > len_max && !is_taken.swap(true, Ordering::Relaxed) {
            take_all_blocks(&taker);
        }
    });
    (Interrupted { below, before_write, after_failed_write: Box::new(|| ()) }, free)
}

fn take_all_blocks(free: &SharedAllocator) {
    let mut free = free.lock();
    let left = free.blocks() - free.used();
    free.set_promised(|_| left);
}

#[test]
fn a_checkpoint_does_with_less_if_the_space_is_taken_just_before_it_writes() {
    for (is_merge, cells) in [(true, 25), (true, 40), (false, 5), (false, 20)] {
        let disk = SimDisk::raw(64 << 20, 1 << 20, &[]);
        let (last, model) = before_much_work(&losing_space_after(&disk, 1000).0, is_merge);
        let (base, free) = losing_space_after(&disk, cells);
        base.apply(&last, Mark::first()).unwrap();
        base.refresh().unwrap();
        assert!(free.lock().used_by_data() > 1, "the space was never taken");
        assert!(rows(&base) == model, "merge: {is_merge}, {cells} cells");
        // This would overwrite whatever the first attempt has wrongly left as free.
        free.lock().set_promised(|_| 0);
        compact(&base).unwrap();
        assert!(rows(&base) == model, "merge: {is_merge}, {cells} cells");
    }
}

/// A transaction that is refused for lack of space gives back the blocks that it has taken so far.
#[test]
fn a_checkpoint_survives_if_the_space_is_gone_only_while_it_writes() {
    let disk = SimDisk::raw(64 << 20, 1 << 20, &[]);
    let (last, model) = before_much_work(&losing_space_after(&disk, 1000).0, true);
    let ((device, free), (failed, failures)) = (device_losing_space_after(&disk, 25), std::sync::mpsc::channel());
    let after_failed_write = Box::new(move || {
        free.lock().set_promised(|_| 0);
        failed.send(()).unwrap();
    });
    let base = TreeBase::open(Arc::new(Interrupted { after_failed_write, ..device }), 10_000).unwrap();
    base.apply(&last, Mark::first()).unwrap();
    base.refresh().unwrap();
    assert_eq!(failures.try_iter().count(), 1);
    assert!(rows(&base) == model);
}

fn compact(base: &TreeBase) -> Result<(), KvError> {
    base.request_compaction();
    while base.tidy(None)? {
        base.refresh()?;
    }
    Ok(())
}

#[test]
fn a_compaction_that_loses_its_space_just_before_it_writes_survives_that_and_a_crash_at_any_step() {
    let (prepared, mut rng, mut model) = (SimDisk::raw(64 << 20, 1 << 20, &[]), Rng(3), Model::new());
    let base = losing_space_after(&prepared, 1000).0;
    (0..3).for_each(|_| base.apply(&random_rows(&mut rng, &mut model, 20, 1000), Mark::first()).unwrap());
    let failures = (0..).take_while(|ops| {
        let disk = prepared.crash(CrashLoss::All, &mut |_| 0);
        let (base, free) = losing_space_after(&disk, 6);
        disk.fail_after(Some(*ops));
        let result = compact(&base);
        let after = losing_space_after(&disk.crash(CrashLoss::Random, &mut |n| rng.below(n)), 1000).0;
        assert!(rows(&after) == model, "crash after {ops} writes");
        assert!(!matches!(result, Err(KvError::Full(_))), "{result:?}");
        assert!(result.is_err() || free.lock().used_by_data() > 1, "the space was never taken");
        result.is_err()
    });
    assert!(failures.count() > 10);
}

/// A tree that cannot grow, and has this many gaps of so many cells.
fn with_gaps(disk: &SimDisk, gaps: usize, cells: u64) -> TreeBase {
    with_gaps_of(disk, &vec![cells; gaps])
}

/// The same with gaps of these sizes.
fn with_gaps_of(disk: &SimDisk, gaps: &[u64]) -> TreeBase {
    TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    let len = disk.kv.len().next_multiple_of(CELL);
    let len_max = len + gaps.iter().map(|cells| (cells + 1) * CELL).sum::<u64>();
    disk.kv.set_len(len_max).unwrap();
    let device = Contested { below: disk.kv.clone(), len_max, len_before: 0 };
    let base = TreeBase::open(Arc::new(device), 10_000).unwrap();
    let mut writer = base.lock();
    while writer.cells.find(CELL).end() <= len {
        writer.cells.alloc(CELL);
    }
    let mut end = len / CELL;
    for cells in gaps {
        end += cells + 1;
        assert!(writer.cells.claim(Blob { cell: end as u32 - 1, len: CELL }));
    }
    writer.segment_bytes = 16 * CELL as usize;
    drop(writer);
    base
}

/// Rows of this size that cannot be compressed.
fn random_rows(rng: &mut Rng, model: &mut Model, rows: usize, bytes: usize) -> Overlay {
    let mut overlay = Overlay::default();
    for _ in 0..rows {
        let [key, value] = [30, bytes].map(|len| (0..len).map(|_| rng.below(256) as u8).collect::<Vec<_>>());
        overlay.set(Table::Object, &key, Some(&value));
        model.insert((Table::Object, key), value.into());
    }
    overlay
}

#[test]
fn on_a_full_disk_segments_are_as_small_as_the_gaps() {
    for (rows_of_a_run, bytes) in [(10_000, 0), (300, 1000), (6, 50_000)] {
        let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
        let base = with_gaps(&disk, 100, 4);
        // The eighth run of this size begins a merge.
        for _ in 0..8 {
            base.apply(&random_rows(&mut rng, &mut model, rows_of_a_run, bytes), Mark::first()).unwrap();
        }
        base.refresh().unwrap();
        base.request_compaction();
        while base.tidy(None).unwrap() {
            base.refresh().unwrap();
        }
        assert!(rows(&base) == model && base.visible().version.runs.len() == 1, "rows of {bytes} bytes");
    }
}

#[test]
fn on_a_nearly_full_disk_gaps_are_filled_before_the_tree_grows() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let base = with_gaps(&disk, 20, 4);
    let end = base.lock().cells.end();
    let device = Contested { below: disk.kv.clone(), len_max: end + 40 * CELL, len_before: 0 };
    base.lock().storage = Arc::new(Storage::new(Arc::new(device), INDEX_BYTES_MIN));
    base.apply(&random_rows(&mut rng, &mut model, 2000, 1000), Mark::first()).unwrap();
    assert_eq!(base.lock().cells.end(), end);
}

#[test]
fn segments_that_move_into_gaps_leave_one_for_the_manifest() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    // Two cells stay free, between the manifest and the segments.
    base.lock().cells.alloc(2 * CELL);
    for overlay in [random_rows(&mut rng, &mut model, 30, 1000), Overlay::default()] {
        base.apply(&overlay, Mark::first()).unwrap();
        base.refresh().unwrap();
    }
    let len_max = base.visible().version.blobs().map(Blob::end).max().unwrap().next_multiple_of(CELL);
    disk.kv.set_len(len_max).unwrap();
    let base = TreeBase::open(Arc::new(Contested { below: disk.kv.clone(), len_max, len_before: 0 }), 10_000).unwrap();
    while base.tidy(Some(0)).unwrap() {
        base.refresh().unwrap();
    }
    assert!(rows(&base) == model && disk.kv.len() < len_max);
}

/// Makes the manifest take eight cells, with a quarter of one to spare.
fn enlarge_manifest(base: &TreeBase) {
    let mut writer = base.lock();
    let ids = (8 * CELL - CELL / 4 - writer.manifest.unwrap().0.len) / 8;
    let version = Version { dropped: (0..ids).collect(), ..Version::clone(&writer.durable) };
    writer.commit(version).unwrap();
}

#[test]
fn a_checkpoint_leaves_to_a_large_manifest_the_only_gap_that_it_fits_into() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    enlarge_manifest(&TreeBase::open(disk.kv.clone(), 10_000).unwrap());
    let base = with_gaps_of(&disk, &[8, 1, 1, 1, 1]);
    (0..3).for_each(|_| base.apply(&random_rows(&mut rng, &mut model, 1, 100), Mark::first()).unwrap());
    base.refresh().unwrap();
    assert!(rows(&base) == model);
}

#[test]
fn merges_use_the_gaps_that_are_too_small_for_a_large_manifest() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    (0..2).for_each(|_| base.apply(&random_rows(&mut rng, &mut model, 200, 1000), Mark::first()).unwrap());
    enlarge_manifest(&base);
    let base = with_gaps_of(&disk, &[9, 4, 4, 4, 4, 4, 4]);
    merge_all_runs(&base);
    base.refresh().unwrap();
    assert!(rows(&base) == model && base.visible().version.runs.len() == 1);
}

#[test]
fn merges_use_the_rest_of_the_last_step_of_a_raw_device() {
    let (kv, free) = SimDisk::raw(1 << 40, 1 << 20, &[]).raw_metadata();
    let (base, mut rng, mut model) = (TreeBase::open(kv.clone(), 10_000).unwrap(), Rng(3), Model::new());
    base.lock().segment_bytes = 16 * CELL as usize;
    (0..2).for_each(|_| base.apply(&random_rows(&mut rng, &mut model, 900, 10_000), Mark::first()).unwrap());
    take_all_blocks(&free);
    assert!(kv.room_to_grow() == Some(0) && kv.allocated() - kv.len() > 8 << 20);
    merge_all_runs(&base);
    base.refresh().unwrap();
    assert!(rows(&base) == model && base.visible().version.runs.len() == 1);
}

/// As far as there is space. Unlike a compaction, it keeps the list of dropped omaps.
fn merge_all_runs(base: &TreeBase) {
    let mut writer = base.lock();
    let mut version = Version::clone(&writer.durable);
    version.start_merge_of_all();
    while writer.merge(&mut version, 1 << 30).unwrap() {
        writer.commit(version.clone()).unwrap();
        writer.reclaim(&base.cache).unwrap();
    }
}

#[test]
fn a_merge_leaves_space_for_the_next_checkpoints_beside_a_large_manifest() {
    for cells in 12..28 {
        let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
        let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
        base.lock().segment_bytes = 32 * CELL as usize;
        (0..2).for_each(|_| base.apply(&random_rows(&mut rng, &mut model, 2000, 1000), Mark::first()).unwrap());
        enlarge_manifest(&base);
        let base = with_gaps(&disk, 1, cells);
        merge_all_runs(&base);
        for _ in 0..2 {
            let applied = base.apply(&random_rows(&mut rng, &mut model, 1, 100), Mark::first());
            assert!(applied.is_ok(), "{cells} cells: {applied:?}");
        }
    }
}

#[test]
fn images_of_the_used_blocks_leave_space_for_a_large_manifest() {
    let (disk, mut used, mut overlay) = (SimDisk::new(), fragmented(4), Overlay::default());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    base.set_usage(&used, &Space::default()).unwrap();
    enlarge_manifest(&base);
    let base = with_gaps_of(&disk, &[&[9][..], &[1; 20]].concat());
    overlay.freed = (0..4 * PAGE).step_by(2048).filter(|block| used.remove(*block)).map(|block| (block, 1)).collect();
    base.apply(&overlay, Mark::first()).unwrap();
    assert!(base.usage().unwrap().unwrap().0 == used);
}

#[test]
fn a_checkpoint_succeeds_whenever_its_row_and_its_manifest_fit_into_the_gaps() {
    let (prepared, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let base = TreeBase::open(prepared.kv.clone(), 10_000).unwrap();
    base.set_usage(&fragmented(2), &Space::default()).unwrap();
    // The next run begins a merge.
    (0..7).for_each(|_| base.apply(&random_rows(&mut rng, &mut model, 60, 1000), Mark::first()).unwrap());
    enlarge_manifest(&base);
    for _ in 0..400 {
        let mut gaps: Vec<u64> = (0..rng.below(5)).map(|_| 1 + rng.below(7)).collect();
        let (largest, frees) = (8 + rng.below(5), [0, 100, 900, 1000, 2000, 4200, 8000][rng.below(7) as usize]);
        gaps.insert(rng.below(gaps.len() as u64 + 1) as usize, largest);
        let base = with_gaps_of(&prepared.crash(CrashLoss::None, &mut |_| 0), &gaps);
        let (mut used, mut overlay) = (fragmented(2), random_rows(&mut rng, &mut Model::new(), 50, 1000));
        overlay.freed = (0..frees).map(|n| n / 2 * 128 + n % 2 * 2).map(|block| (block, 1)).collect();
        assert!(overlay.freed.iter().all(|(block, _)| used.remove(*block)));
        // The run takes one cell. The changes stay in the manifest, or become an image of two cells.
        let with_changes = (8 * CELL - CELL / 4 + 16 * frees + 200).div_ceil(CELL);
        let fits = fit_into(&gaps, &[1, with_changes]) || fit_into(&gaps, &[1, 2, 8]);
        match base.apply(&overlay, Mark::first()) {
            Ok(()) => assert!(base.usage().unwrap().unwrap().0 == used),
            Err(e) => assert!(!fits, "gaps of {gaps:?} cells, {frees} blocks freed: {e}"),
        }
    }
}

/// Whether there is any way to put blobs of these sizes into the gaps.
fn fit_into(gaps: &[u64], blobs: &[u64]) -> bool {
    let Some((blob, rest)) = blobs.split_first() else { return true };
    (0..gaps.len()).filter(|i| gaps[*i] >= *blob).any(|i| {
        let mut left = gaps.to_vec();
        left[i] -= blob;
        fit_into(&left, rest)
    })
}

#[test]
fn small_checkpoints_do_not_use_up_the_last_cells() {
    for (is_manifest_large, gaps) in [(false, &[1, 1, 1, 1, 1][..]), (false, &[6]), (true, &[8, 4]), (true, &[12])] {
        let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
        if is_manifest_large {
            enlarge_manifest(&TreeBase::open(disk.kv.clone(), 10_000).unwrap());
        }
        let base = with_gaps_of(&disk, gaps);
        for n in 0..200 {
            let applied = base.apply(&random_rows(&mut rng, &mut model, 1, 100), Mark::first());
            assert!(applied.is_ok(), "gaps of {gaps:?} cells, checkpoint {n}: {applied:?}");
            base.refresh().unwrap();
        }
        assert!(rows(&base) == model);
    }
}

#[test]
fn small_runs_are_merged_however_well_their_rows_compress() {
    let base = with_gaps_of(&SimDisk::new(), &[5]);
    for checkpoint in 0..100_u64 {
        let mut overlay = Overlay::default();
        let key = |n: u64| [&[7; 200][..], &(20 * checkpoint + n).to_be_bytes()].concat();
        (0..20).for_each(|n| overlay.set(Table::Object, &key(n), Some(&[])));
        base.apply(&overlay, Mark::first()).unwrap();
        base.refresh().unwrap();
        assert!(!base.visible().version.is_merging(), "checkpoint {checkpoint}");
    }
    assert_eq!(rows(&base).len(), 2000);
}

#[test]
fn the_space_of_two_manifests_does_not_count_as_unused() {
    let disk = SimDisk::new();
    enlarge_manifest(&TreeBase::open(disk.kv.clone(), 10_000).unwrap());
    disk.kv.set_len(100 * CELL).unwrap();
    let unused = TreeBase::open(disk.kv.clone(), 10_000).unwrap().unused(0);
    assert!((80 * CELL..=84 * CELL).contains(&unused), "{} cells", unused / CELL);
}

#[test]
fn the_manifest_stays_small_however_long_the_keys_are() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(4), Model::new());
    let mut merges_seen = 0;
    for _ in 0..40 {
        let (base, mut overlay) = (TreeBase::open(disk.kv.clone(), 10_000).unwrap(), Overlay::default());
        agrees(&base, &model, &mut rng);
        for n in std::iter::repeat_with(|| rng.below(900)).take(20) {
            let key = [&[0; 1000][..], &n.to_be_bytes()].concat();
            overlay.set(Table::Object, &key, Some(&[]));
            model.insert((Table::Object, key), Bytes::new());
        }
        base.apply(&overlay, Mark::first()).unwrap();
        let writer = base.lock();
        assert!(writer.manifest.unwrap().0.len < 200 + 120 * writer.durable.blobs().count() as u64);
        merges_seen += u32::from(writer.durable.is_merging());
    }
    assert!(merges_seen > 0);
}

#[test]
fn an_unreadable_long_key_fails_the_reads_of_its_omap_and_no_others() {
    let (disk, mut overlay) = (SimDisk::new(), Overlay::default());
    let key = |id: u64, n: u64| [&id.to_be_bytes()[..], &[0; 1000], &n.to_be_bytes()].concat();
    (0..3).for_each(|id| (0..30).for_each(|n| overlay.set(Table::Omap, &key(id, n), Some(&[]))));
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    base.apply(&overlay, Mark::first()).unwrap();
    let segment = base.lock().durable.runs[0].slices[7].segment.clone();
    let in_last_row = u64::from(segment.blob.cell) * CELL + u64::from(segment.described.bytes) - 1;
    disk.kv.flip_bits(in_last_row, 1);

    let mut base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    // The rest of the key must not be forgotten just because it was unreadable once.
    disk.kv.flip_bits(in_last_row, 1);
    assert!(base.apply(&overlay, Mark::first()).is_err() && base.check().is_err());
    let count = |id: u64| base.range(Table::Omap, &id.to_be_bytes(), &key(id, 99), Wait::Yes).map(Iterator::count).ok();
    assert_eq!([0, 1, 2].map(count), [Some(30), None, Some(30)]);
    assert!((0..3).all(|id| {
        (0..30).all(|n| base.get(Table::Omap, &key(id, n), Wait::Yes).is_ok_and(|row| row.is_some()) == (id != 1))
    }));
    assert_eq!(rows(&TreeBase::open(disk.kv.clone(), 10_000).unwrap()).len(), 90);
}

#[test]
fn a_merge_waits_if_its_next_row_fits_into_no_gap() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    for (rows, bytes) in [(100, 100), (1, 5 * CELL as usize), (100, 100)] {
        base.apply(&random_rows(&mut rng, &mut model, rows, bytes), Mark::first()).unwrap();
    }
    let runs_after_compaction = |base: TreeBase| {
        base.request_compaction();
        assert!((0..100).any(|_| !base.tidy(None).unwrap()), "it tries again and again");
        base.apply(&Overlay::default(), Mark::first()).unwrap();
        base.refresh().unwrap();
        assert!(rows(&base) == model);
        base.visible().version.runs.len()
    };
    assert!(runs_after_compaction(with_gaps(&disk, 50, 4)) > 1);
    assert_eq!(runs_after_compaction(TreeBase::open(disk.kv.clone(), 10_000).unwrap()), 1);
}

#[test]
fn a_compaction_frees_the_space_when_the_last_reader_has_left() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let (base, mut removal) = (TreeBase::open(disk.kv.clone(), 10_000).unwrap(), Overlay::default());
    for _ in 0..2 {
        base.apply(&random_rows(&mut rng, &mut model, 1000, 10_000), Mark::first()).unwrap();
    }
    base.refresh().unwrap();
    let reader = base.visible().version.clone();
    let tidy = || {
        while base.tidy(None).unwrap() {
            base.refresh().unwrap();
        }
        base.tidying_awaits_readers()
    };
    model.keys().skip(100).for_each(|(table, key)| removal.set(*table, key, None));
    base.apply(&removal, Mark::first()).unwrap();
    base.refresh().unwrap();
    base.request_compaction();
    let awaited = tidy();
    drop(reader);
    let awaits = tidy();
    assert!(disk.kv.len() < 8 << 20, "{} bytes", disk.kv.len());
    assert_eq!([awaited, awaits], [true, false]);
}

#[test]
fn a_merge_that_waits_for_a_row_goes_on_when_that_is_removed() {
    let (disk, mut rng, mut model) = (SimDisk::new(), Rng(3), Model::new());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    for (rows, bytes) in [(100, 100), (1, 5 * CELL as usize), (100, 100)] {
        base.apply(&random_rows(&mut rng, &mut model, rows, bytes), Mark::first()).unwrap();
    }
    let (base, mut removal) = (with_gaps(&disk, 50, 4), Overlay::default());
    model.extract_if(.., |_, value| value.len() > 100).for_each(|((table, key), _)| removal.set(table, &key, None));
    for changes in [Overlay::default(), removal] {
        base.apply(&changes, Mark::first()).unwrap();
        base.request_compaction();
        while base.tidy(None).unwrap() {}
    }
    base.refresh().unwrap();
    assert!(rows(&base) == model && base.visible().version.bytes() < CELL);
}

#[test]
fn a_full_disk_gets_back_the_space_of_a_few_large_rows_among_many_small_ones() {
    for is_dropped in [false, true] {
        let (mut rng, mut model) = (Rng(3), Model::new());
        let base = TreeBase::open(SimDisk::new().kv, 10_000).unwrap();
        let (mut all, mut removal) = (random_rows(&mut rng, &mut model, 20_000, 0), Overlay::default());
        for id in 1..=100 {
            let value: Vec<u8> = (0..50_000).map(|_| rng.below(256) as u8).collect();
            all.set(Table::Omap, &crate::key::numbered(id, b"key"), Some(&value));
            match is_dropped {
                true => removal.drop_numbered(Table::Omap, id),
                false => removal.set(Table::Omap, &crate::key::numbered(id, b"key"), None),
            }
        }
        [all, removal].iter().for_each(|changes| base.apply(changes, Mark::first()).unwrap());
        while base.tidy(Some(0)).unwrap() {}
        base.refresh().unwrap();
        assert!(rows(&base) == model && base.visible().version.bytes() < 2 << 20);
    }
}

#[test]
fn a_bad_sector_in_the_first_pages_keeps_no_tree_closed() {
    let disk = SimDisk::new();
    let open = || TreeBase::open(disk.kv.clone(), 10_000);
    let mark = |wal_pos| Mark { wal_pos, ..Mark::first() };
    for number in 0..10 {
        open().unwrap().apply(&Overlay::default(), mark(number)).unwrap();
        disk.kv.make_page_unreadable(number % 5);
        assert!(is_tree(&*disk.kv).unwrap());
        let looked_at = TreeBase::open(scratch::over_one(&(disk.kv.clone() as Arc<dyn BlockDevice>)), 10_000);
        assert_eq!(looked_at.unwrap().mark().unwrap(), mark(number));
        assert_eq!(open().unwrap().mark().unwrap(), mark(number));
    }
    (0..4).for_each(|page| disk.kv.make_page_unreadable(page));
    assert!(open().is_err(), "the state before the last one is no substitute");
}

#[test]
fn a_damaged_map_of_used_blocks_is_made_again_from_the_rows() {
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    let chunk = Chunk([7, 9].map(|phys| Block::Plain { phys, crc: 0 }).into());
    let mut overlay = Overlay::default();
    overlay.set(Table::Chunk, &chunk_key(1, 0), Some(&denc::to_bytes(&chunk, 0)));
    overlay.taken = vec![(7, 1), (9, 1)];
    base.apply(&overlay, Mark::first()).unwrap();
    let (used, space) = base.usage().unwrap().unwrap();
    base.set_usage(&used, &space).unwrap();
    let image = base.lock().durable.usage.blobs().next().unwrap();
    disk.kv.flip_bits(u64::from(image.cell) * CELL, 1);
    assert!(base.usage().is_err() && base.used_blocks().unwrap().unwrap() == used);
    // So many changes that they need a new image.
    let runs: Vec<_> = (0..20_000).map(|n| (100 + 2 * n, 1)).collect();
    let mut many = Overlay::default();
    (many.taken, many.freed) = (runs.clone(), runs);
    base.apply(&many, Mark::first()).unwrap();
    assert!(base.usage().unwrap().unwrap().0 == used);
}

#[test]
fn a_store_with_a_damaged_map_of_used_blocks_opens_without_space_for_a_new_one() {
    let ((disk, space), coll, oid) = (SimDisk::within(32 << 20), Coll::Meta, GHObject::from(HObject::default()));
    let superblock = Superblock {
        uuid: Uuid::from_random([9; 16]),
        size: 16 << 20,
        wal_ring: 1 << 20,
        log_tag: None,
        meta: [].into(),
    };
    let open = || Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap();
    let write = TxOp::Write { coll, oid: oid.clone(), off: 0, data: "data".into(), fadvise: 0 };
    let store = open();
    store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }, write] }).unwrap();
    store.close().unwrap();
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    let (used, pools) = base.usage().unwrap().unwrap();
    base.set_usage(&used, &pools).unwrap();
    let image = base.lock().durable.usage.blobs().next().unwrap();
    disk.kv.flip_bits(u64::from(image.cell) * CELL, 1);
    space.set_reserve(0).unwrap();
    space.set_used_by_others(u64::MAX);
    assert_eq!(open().read(coll, &oid, 0, 4).unwrap().unwrap(), "data");
}

#[test]
fn tidying_does_not_copy_what_the_disk_has_returned_wrongly() {
    let (disk, mut rng, mut model, mut used) = (SimDisk::new(), Rng(1), Model::new(), Bitmap::default());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    for number in 0..200 {
        base.apply(&changes(&mut rng, &mut model, &mut used, number), Mark::first()).unwrap();
    }
    base.set_usage(&used, &base.usage().unwrap().unwrap().1).unwrap();
    let mut removals = Overlay::default();
    for ((table, key), _) in model.extract_if(.., |_, _| rng.below(10) > 0) {
        removals.set(table, &key, None);
    }
    base.apply(&removals, Mark::first()).unwrap();
    let before = disk.kv.len();
    loop {
        disk.kv.misread_everything();
        if !base.tidy(Some(0)).unwrap() {
            break;
        }
    }
    assert!(disk.kv.len() < before / 2, "{} of {before} bytes are left", disk.kv.len());
    let mut base = TreeBase::open(disk.crash(CrashLoss::None, &mut |_| 0).kv, 10_000).unwrap();
    assert!(base.check().unwrap() && rows(&base) == model && base.usage().unwrap().unwrap().0 == used);
}

/// Every second word of so many pages.
fn fragmented(pages: u64) -> Bitmap {
    let mut used = Bitmap::default();
    (0..pages * PAGE).step_by(128).for_each(|first| _ = used.change(first..first + 64, true));
    used
}

#[test]
fn no_commit_writes_more_than_a_few_parts_of_the_map_of_used_blocks() {
    let (disk, mut rng, mut used) = (SimDisk::new(), Rng(1), Bitmap::default());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    // Filled in order, which takes few changes, and then overwritten all over.
    for first in (0..40).map(|page| page * PAGE) {
        let mut overlay = Overlay::default();
        overlay.taken = vec![(first, used.change(first..first + PAGE, true))];
        base.apply(&overlay, Mark::first()).unwrap();
    }
    let mut written = Vec::new();
    for _ in 0..100 {
        let mut overlay = Overlay::default();
        overlay.freed = (0..20).map(|_| (rng.below(40 * PAGE), 1)).filter(|(block, _)| used.remove(*block)).collect();
        let before = disk.kv.bytes_written();
        base.apply(&overlay, Mark::first()).unwrap();
        written.push((disk.kv.bytes_written() - before) / PAGE_BYTES as u64);
    }
    assert!((2..8).contains(written.iter().max().unwrap()), "{written:?}");
    assert!(TreeBase::open(disk.kv.clone(), 10_000).unwrap().usage().unwrap().unwrap().0 == used);
}

#[test]
fn after_deletions_all_over_the_disk_several_commits_share_the_new_images() {
    let (disk, mut used) = (SimDisk::new(), fragmented(80));
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    base.set_usage(&used, &Space::default()).unwrap();
    let mut overlay = Overlay::default();
    overlay.freed = (0..80 * PAGE).step_by(8192).filter(|block| used.remove(*block)).map(|block| (block, 1)).collect();
    let mut written = Vec::new();
    for _ in 0..12 {
        let before = disk.kv.bytes_written();
        base.apply(&std::mem::take(&mut overlay), Mark::first()).unwrap();
        written.push((disk.kv.bytes_written() - before) / PAGE_BYTES as u64);
    }
    assert!(written.iter().all(|pages| *pages <= 10) && written[11] == 0, "{written:?}");
    assert!(TreeBase::open(disk.kv.clone(), 10_000).unwrap().usage().unwrap().unwrap().0 == used);
}

#[test]
fn on_a_full_disk_changes_stay_in_the_manifest_until_there_is_space_for_images() {
    let ((disk, space), mut used) = (SimDisk::within(8 << 20), fragmented(40));
    let base = TreeBase::open(disk.devices().kv, 10_000).unwrap();
    base.set_usage(&used, &Space::default()).unwrap();
    space.set_used_by_others((8 << 20) - disk.kv.allocated() - 8 * CELL);
    let mut overlay = Overlay::default();
    overlay.freed =
        (0..40 * PAGE).step_by(1 << 13).map(|block| (block, used.change(block..block + 1, false))).collect();
    base.apply(&overlay, Mark::first()).unwrap();
    let manifest_len = || base.lock().manifest.unwrap().0.len;
    assert!(base.usage().unwrap().unwrap().0 == used && manifest_len() > 10_000);
    space.set_used_by_others(0);
    (0..4).for_each(|_| base.apply(&Overlay::default(), Mark::first()).unwrap());
    assert!(base.usage().unwrap().unwrap().0 == used && manifest_len() < 10_000);
}

#[test]
fn a_map_of_used_blocks_in_one_piece_is_split_when_it_is_written_again() {
    let (disk, mut used) = (SimDisk::new(), fragmented(7));
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    // As in formats 1 and 2 of the manifest.
    let (image, _) = used.encode(0, usize::MAX);
    let mut usage = Encoder::with_capacity(0, 100);
    usage.bool(true);
    usage.put(&base.lock().write(&image).unwrap());
    usage.u32(crc32c(&image));
    usage.blob(&[]);
    usage.put(&Space::default());
    base.lock().commit(Version { usage: denc::from_bytes(usage.finish()).unwrap(), ..Version::default() }).unwrap();
    for (n, further_parts) in [(1, 0), (500, 3)] {
        let mut overlay = Overlay::default();
        overlay.freed = (0..n).map(|i| (6 * PAGE - 128 * i, 1)).filter(|(block, _)| used.remove(*block)).collect();
        TreeBase::open(disk.kv.clone(), 10_000).unwrap().apply(&overlay, Mark::first()).unwrap();
        let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
        assert!(base.usage().unwrap().unwrap().0 == used);
        assert_eq!(base.lock().durable.usage.further_parts().len(), further_parts);
    }
}

#[test]
fn indexes_stay_within_their_limit() {
    let disk = SimDisk::new();
    let base = TreeBase::open(disk.kv.clone(), 2000).unwrap();
    let mut overlay = Overlay::default();
    (0..5000_u32).for_each(|i| overlay.set(Table::Object, &i.to_be_bytes(), Some(&[i as u8; 50])));
    base.apply(&overlay, Mark::first()).unwrap();
    base.refresh().unwrap();
    for i in (0..5000_u32).map(|i| i * 7919 % 5000) {
        assert_eq!(base.get(Table::Object, &i.to_be_bytes(), Wait::Yes).unwrap().unwrap()[0], i as u8);
    }
    let segments = base.visible().version.runs[0].slices.len();
    let bytes = base.storage.limit_indexes(usize::MAX);
    assert!(segments > 30 && (INDEX_BYTES_MIN / 2..=INDEX_BYTES_MIN).contains(&bytes), "{segments}, {bytes}");
}

#[test]
fn the_size_of_each_table_is_known() {
    let (mut rng, disk) = (Rng(1), SimDisk::new());
    let base = TreeBase::open(disk.kv.clone(), 10_000).unwrap();
    for number in 0..20_u64 {
        let mut overlay = Overlay::default();
        for (table, rows) in [(Table::Object, 100), (Table::Omap, 200), (Table::Attribute, 50)] {
            for row in 0..rows {
                let value: Vec<u8> = (0..500).map(|_| rng.below(256) as u8).collect();
                overlay.set(table, &(number * 1000 + row).to_be_bytes(), Some(&value));
            }
        }
        base.apply(&overlay, Mark::first()).unwrap();
    }
    base.refresh().unwrap();
    let megabytes = |table| base.table_bytes(table).unwrap() as f64 / 1e6;
    for (table, expected) in [(Table::Object, 1.0), (Table::Chunk, 0.0), (Table::Omap, 2.0), (Table::Attribute, 0.5)] {
        assert!((expected..=1.1 * expected + 0.01).contains(&megabytes(table)), "{table:?}: {}", megabytes(table));
    }
}

#[test]
fn a_tree_without_headers_is_called_damaged() {
    let disk = SimDisk::new();
    TreeBase::open(disk.kv.clone(), 10_000).unwrap().apply(&Overlay::default(), Mark::first()).unwrap();
    disk.kv.write_at(0, &[0; 2 * SLOT as usize]).unwrap();
    let e = crate::kv::open_verified(disk.kv.clone(), 10_000).unwrap_err();
    assert!(e.to_string().contains("is damaged (its header is destroyed)"), "{e}");
}
