use bytes::Bytes;
use os::{Coll, MemStore, Transaction, TxOp};
use store::sim::{CrashLoss, SimDevice, SimDisk};
use store::{BlockDevice, Options, Store, Superblock};
use types::GHObject;

use crate::gen_txn::{
    Place, Rng, apply_both, compression, contents, findings, first_txn, object, open, open_with, options, superblock,
    txn,
};

/// One of a disk's devices.
type Device = fn(&SimDisk) -> &SimDevice;

/// The device whose syncs do nothing.
type Liar = Option<Device>;

/// What a run does: transactions, after which of them it commits, and what the model holds after each.
struct Plan {
    seed: u64,
    place: Place,
    compresses: bool,
    discards: bool,
    /// Each transaction must find the allocator filling gaps.
    fills_gaps: bool,
    txns: Vec<Transaction>,
    commit: Vec<bool>,
    states: Vec<Vec<String>>,
    /// The disk to begin with, if it is not an empty one.
    prepared: Option<SimDisk>,
}

impl Plan {
    fn new(seed: u64, place: Place, len: usize) -> Self {
        let mut model = MemStore::new();
        model.apply(&first_txn()).unwrap();
        Self::after(model, seed, place, len)
    }

    /// On a disk with so many gaps of 252 KiB, between the blocks of one object, that small writes go there.
    fn among_gaps(seed: u64, place: Place, len: usize) -> Self {
        let (disk, gaps) = match place {
            Place::Files => (SimDisk::new(), 1150),
            _ => (SimDisk::raw(128 << 20, superblock().wal_ring, &[]), 400),
        };
        if !disk.is_raw() {
            disk.block.set_len(512 << 20).unwrap();
        }
        let (store, mut model) = (open(&disk).unwrap(), MemStore::new());
        let (coll, kept, removed) = (Coll::Meta, object(100), object(101));
        let write = |oid: &_, off, data| TxOp::Write { coll, oid: GHObject::clone(oid), off, data, fadvise: 0 };
        assert!(apply_both(&store, &mut model, 0, &first_txn()));
        for n in 0..gaps {
            let (off, dest_off, mut data) = (n << 18, n << 12, vec![0; 1 << 18]);
            data[..4096].fill(n as u8 | 1);
            model.apply(&Transaction { ops: vec![write(&kept, dest_off, data[..4096].to_vec().into())] }).unwrap();
            let share = TxOp::CloneRange { coll, oid: removed.clone(), dest: kept.clone(), off, len: 4096, dest_off };
            store.submit(0, &Transaction { ops: vec![write(&removed, off, data.into()), share] }).unwrap();
            store.commit_step().unwrap();
        }
        store.submit(0, &Transaction { ops: vec![TxOp::Remove { coll, oid: removed }] }).unwrap();
        store.close().unwrap();
        // Each crash would copy the list of them.
        disk.block.forget_pages_of_zeros();
        Self { prepared: Some(disk), fills_gaps: true, ..Self::after(model, seed, place, len) }
    }

    fn after(mut model: MemStore, seed: u64, place: Place, len: usize) -> Self {
        let mut rng = Rng(seed);
        let states = vec![contents(&model).unwrap()];
        let (compresses, discards, fills_gaps, txns, commit, prepared) = Default::default();
        let mut plan = Self { seed, place, compresses, discards, fills_gaps, txns, commit, states, prepared };
        while plan.txns.len() < len {
            let txn = txn(&mut rng);
            if model.apply(&txn).is_ok() {
                plan.txns.push(txn);
                plan.commit.push(rng.below(3) == 0);
                plan.states.push(contents(&model).unwrap());
            }
        }
        plan
    }

    /// A closed store with its collections.
    fn disk(&self) -> SimDisk {
        if let Some(disk) = &self.prepared {
            return disk.crash(CrashLoss::All, &mut |_| 0);
        }
        let disk = self.place.disk();
        let store = open(&disk).unwrap();
        store.submit(0, &first_txn()).unwrap();
        store.close().unwrap();
        disk.crash(CrashLoss::All, &mut |_| 0)
    }

    /// Continues with transaction `from` until the disk fails: up to which transaction were they committed, how many
    /// were submitted, and did it fail?
    fn apply(&self, disk: &SimDisk, from: usize) -> (usize, usize, bool) {
        let (mut acked, mut submitted) = (from, from);
        let Ok(store) = open_with(disk, Options { discard: self.discards, ..options() }) else {
            return (acked, submitted, true);
        };
        if self.compresses {
            store.set_compression([(1, compression(self.seed))].into());
        }
        for (txn, commit) in self.txns.iter().zip(&self.commit).skip(from) {
            assert!(store.fills_gaps() || !self.fills_gaps, "transaction {submitted} would not go into gaps");
            store.submit(submitted as u64, txn).expect("the model took it");
            submitted += 1;
            if !commit {
                continue;
            }
            if store.commit_step().is_err() {
                return (acked, submitted, true);
            }
            acked = submitted;
        }
        (acked, submitted, false)
    }

    /// Lets the disk fail after `ops` writes and syncs, crashes, and looks at what is found again.
    /// `None` when the disk did not fail any more.
    fn run(&self, ops: u64, lost: CrashLoss, liar: Liar) -> Option<Result<(), String>> {
        let disk = self.disk();
        liar.iter().for_each(|device| device(&disk).ignore_syncs());
        disk.fail_after(Some(ops));
        let (acked, submitted, failed) = self.apply(&disk, 0);
        let mut rng = Rng(self.seed ^ ops);
        let after = disk.crash(lost, &mut |n| rng.below(n));
        // Checking all blocks takes longer than the rest, so only some crashes get it.
        failed.then(|| check(&after, &self.states[acked..=submitted], ops.is_multiple_of(8)))
    }

    /// The process ends after `ops` writes and syncs, but what it wrote stays in memory, where the next process finds it.
    /// Every second time it is there only, as after an I/O error. Power fails while that one works. `None` when the first one came to its end.
    fn run_twice(&self, ops: u64, lost: CrashLoss) -> Option<Result<(), String>> {
        let disk = self.disk();
        disk.fail_after(Some(ops));
        let (acked, submitted, failed) = self.apply(&disk, 0);
        if !failed {
            return None;
        }
        disk.fail_after(None);
        if ops % 2 == 1 {
            [&disk.block, &disk.wal, &disk.kv].into_iter().for_each(|device| device.give_up_unsynced());
        }
        let found = open(&disk).map(|store| contents(&store).expect("it can be read")).expect("it opens");
        let Some(there) = self.states[acked..=submitted].iter().position(|state| *state == found) else {
            return Some(Err("an acknowledged transaction is gone, or one is half there".to_owned()));
        };
        let mut rng = Rng(self.seed ^ ops);
        disk.fail_after(Some(rng.below(60)));
        let (acked, submitted, _) = self.apply(&disk, acked + there);
        let after = disk.crash(lost, &mut |n| rng.below(n));
        Some(check(&after, &self.states[acked..=submitted], false))
    }

    /// Runs with a crash at every step, or at every `stride`th; gives how many there were.
    fn crash_everywhere(&self, lost: CrashLoss, liar: Liar, stride: u64) -> Result<u64, String> {
        let mut ops = 0;
        while let Some(found) = self.run(ops, lost, liar) {
            found.map_err(|why| format!("seed {}, crash after {ops} writes, {lost:?}: {why}", self.seed))?;
            ops += stride;
        }
        Ok(ops)
    }
}

/// `allowed`: the acknowledged state, and those after each transaction submitted since.
fn check(disk: &SimDisk, allowed: &[Vec<String>], thorough: bool) -> Result<(), String> {
    let findings = if thorough { findings(disk) } else { Vec::new() };
    if !findings.is_empty() {
        return Err(format!("fsck finds {findings:?}"));
    }
    let store = open(disk).map_err(|e| format!("does not open: {e}"))?;
    let found = contents(&store).map_err(|e| format!("cannot be read: {e}"))?;
    if !allowed.contains(&found) {
        return Err("an acknowledged transaction is gone, or one is half there".to_owned());
    }
    // What was recovered must survive another crash at once.
    drop(store);
    let again = open(&disk.crash(CrashLoss::All, &mut |_| 0)).map_err(|e| format!("second crash: {e}"))?;
    let same = contents(&again).is_ok_and(|c| c == found);
    same.then_some(()).ok_or("a second crash lost what was recovered".to_owned())
}

#[test]
fn a_crash_at_any_step_keeps_what_was_acknowledged_and_nothing_half() {
    for (seed, lost) in [
        (1, CrashLoss::All),
        (2, CrashLoss::Random),
        (3, CrashLoss::Suffix),
        (4, CrashLoss::None),
        (5, CrashLoss::Random),
    ] {
        let steps = Plan::new(seed, Place::Files, 40).crash_everywhere(lost, None, 1).unwrap();
        assert!(steps > 40, "only {steps} steps");
    }
}

#[test]
fn power_that_fails_after_a_process_was_killed_loses_nothing_either() {
    for (seed, lost) in [(51, CrashLoss::All), (52, CrashLoss::Random), (53, CrashLoss::All)] {
        let plan = Plan::new(seed, Place::Files, 150);
        let runs = (0..).step_by(5).map_while(|ops| Some((ops, plan.run_twice(ops, lost)?)));
        let count =
            runs.inspect(|(ops, run)| assert_eq!(*run, Ok(()), "seed {seed}, killed after {ops} writes")).count();
        assert!(count > 30, "only {count} runs");
    }
}

#[test]
fn power_that_fails_after_a_process_was_killed_loses_nothing_on_raw_devices() {
    for ((seed, place), lost) in (54..).zip(Place::RAW).zip([CrashLoss::All, CrashLoss::Random, CrashLoss::All]) {
        let plan = Plan::new(seed, place, 60);
        let runs = (0..).step_by(3).map_while(|ops| Some((ops, plan.run_twice(ops, lost)?)));
        let count = runs.inspect(|(ops, run)| assert_eq!(*run, Ok(()), "{place:?}, killed after {ops} writes")).count();
        assert!(count > 30, "only {count} runs");
    }
}

#[test]
fn no_crash_needs_what_was_discarded() {
    let discards_something = |plan: &Plan| {
        let disk = plan.disk();
        plan.apply(&disk, 0);
        disk.discarded() > 0
    };
    for (first, place) in (71..).zip([Place::Files, Place::Raw, Place::SmallDb]) {
        let mut plans = (first..first + 10).map(|seed| Plan { discards: true, ..Plan::new(seed, place, 400) });
        let plan = plans.find(discards_something).unwrap_or_else(|| panic!("{place:?} discards nothing"));
        plan.crash_everywhere(CrashLoss::All, None, 173).unwrap();
    }
}

#[test]
fn power_that_fails_after_a_killed_process_extended_the_log_keeps_no_store_closed() {
    let superblock = Superblock { wal_ring: 8 << 20, ..superblock() };
    let open = |disk: &SimDisk| Store::open_devices(disk.devices(), Options::default(), "sim", &superblock);
    // Writes until the log becomes longer, or the disk fails; returns how often it was written or synced before the last
    // commit.
    let run = |ops: Option<u64>| {
        let disk = SimDisk::new();
        let store = open(&disk).unwrap();
        store.submit(0, &first_txn()).unwrap();
        store.commit_step().unwrap();
        disk.fail_after(ops.map(|ops| ops - disk.ops()));
        let data = Bytes::from(vec![7; 60_000]);
        let (len, mut before) = (disk.wal.len(), 0);
        while disk.wal.len() == len {
            before = disk.ops();
            let ops = vec![TxOp::Write { coll: Coll::Meta, oid: object(0), off: 0, data: data.clone(), fadvise: 0 }];
            store.submit(1, &Transaction { ops }).unwrap();
            if store.commit_step().is_err() {
                break;
            }
        }
        disk.fail_after(None);
        drop(store);
        (disk, before)
    };
    let (disk, first) = run(None);
    for ops in first..disk.ops() {
        let (disk, _) = run(Some(ops));
        open(&disk).unwrap();
        let reopened = open(&disk.crash(CrashLoss::All, &mut |_| 0)).map(drop);
        assert!(reopened.is_ok(), "killed after {ops} writes: {reopened:?}");
    }
}

#[test]
fn a_crash_of_raw_devices_at_any_step_loses_nothing_either() {
    let lost = [CrashLoss::Random, CrashLoss::Suffix, CrashLoss::All];
    for ((seed, place), lost) in (21..).zip(Place::RAW).zip(lost) {
        let steps = Plan::new(seed, place, 40).crash_everywhere(lost, None, 1).unwrap();
        assert!(steps > 40, "only {steps} steps");
        Plan::new(seed, place, 250).crash_everywhere(CrashLoss::Random, None, 59).unwrap();
    }
}

#[test]
fn a_crash_at_any_step_loses_nothing_while_small_writes_fill_gaps() {
    for (seed, place, lost) in [(82, Place::Raw, CrashLoss::Random), (83, Place::Files, CrashLoss::Suffix)] {
        let steps = Plan::among_gaps(seed, place, 30).crash_everywhere(lost, None, 1).unwrap();
        assert!(steps > 40, "only {steps} steps");
    }
}

#[test]
fn crashes_lose_nothing_while_small_writes_fill_gaps() {
    let plan = Plan::among_gaps(81, Place::Raw, 250);
    for (lost, stride) in [(CrashLoss::Random, 19), (CrashLoss::All, 31)] {
        let steps = plan.crash_everywhere(lost, None, stride).unwrap();
        assert!(steps > 400, "only {steps} steps");
    }
}

#[test]
fn a_crash_at_any_step_keeps_compressed_data_as_well() {
    let places = [Place::Files, Place::Files, Place::Raw, Place::Separate];
    let lost = [CrashLoss::All, CrashLoss::Random, CrashLoss::Suffix, CrashLoss::Random];
    for ((seed, place), lost) in (31..).zip(places).zip(lost) {
        let plan = Plan { compresses: true, ..Plan::new(seed, place, 40) };
        let steps = plan.crash_everywhere(lost, None, 1).unwrap();
        assert!(steps > 30, "only {steps} steps");
        let plan = Plan { compresses: true, ..Plan::new(seed, place, 250) };
        plan.crash_everywhere(lost, None, 37).unwrap();
    }
}

#[test]
fn crashes_after_the_log_has_gone_round_lose_nothing_either() {
    for (seed, lost) in [(11, CrashLoss::Random), (12, CrashLoss::Suffix), (13, CrashLoss::All)] {
        let steps = Plan::new(seed, Place::Files, 250).crash_everywhere(lost, None, 17).unwrap();
        assert!(steps > 400, "only {steps} steps");
    }
}

const DEVICES: [(Place, Device); 5] = [
    (Place::Files, |d| &d.block),
    (Place::Files, |d| &d.wal),
    (Place::Files, |d| &d.kv),
    (Place::Raw, |d| &d.block),
    (Place::Separate, |d| &d.kv),
];

#[test]
fn after_a_power_failure_a_device_that_ignored_syncs_is_refused_or_has_what_once_was_there() {
    let (mut refused, mut read) = (0, 0);
    for (seed, (place, device)) in (61..).zip(DEVICES) {
        let plan = Plan::new(seed, place, 250);
        for ops in (50..).step_by(83) {
            let disk = plan.disk();
            device(&disk).ignore_syncs();
            disk.fail_after(Some(ops));
            if !plan.apply(&disk, 0).2 {
                break;
            }
            let (mut rng, lost) = (Rng(ops), [CrashLoss::All, CrashLoss::Random][ops as usize % 2]);
            match open(&disk.crash(lost, &mut |n| rng.below(n))) {
                Ok(store) => {
                    // Reading what is lost fails.
                    let known = contents(&store).ok().map(|found| plan.states.contains(&found));
                    assert_ne!(known, Some(false), "{place:?}, crash after {ops} writes");
                    read += u32::from(known.is_some());
                }
                Err(e) => {
                    let line = types::error_chain(&e);
                    assert!(!line.contains('\n'), "{line}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 5 && read > 5, "{refused} were refused, {read} could be read");
}

#[test]
fn a_device_whose_syncs_do_nothing_is_noticed_by_this_very_test() {
    for (i, (place, device)) in DEVICES.into_iter().enumerate() {
        // Long enough for the log to go round: before that, it alone holds everything.
        let noticed =
            (1..5).any(|seed| Plan::new(seed, place, 250).crash_everywhere(CrashLoss::All, Some(device), 97).is_err());
        assert!(noticed, "device {i}");
    }
}
