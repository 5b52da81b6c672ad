//! Random scenarios: first faults during a workload, then all faults are healed and the cluster must recover.
//!
//! The seed determines the cluster, its pools and options, the workload, and the [`faults`](crate::faults). Invariants
//! are checked all the time, the clients' history at the end.

use std::time::Duration;

use serde_json::json;

use crate::client::{Mix, Snaps};
use crate::cluster::{Cluster, Plan, PoolPlan};
use crate::faults::Faults;
use crate::history::Counts;
use crate::invariants::{lost_writes, scrubs};
use crate::maintenance::Maintenance;
use crate::rng::Rng;
use crate::sick_disk::{SickDisk, Victims};
use crate::takeover::Takeovers;
use crate::trace::Trace;
use crate::world::FaultRates;

/// The results of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub trace_hash: u64,
    pub counts: Counts,
    /// Simulated time.
    pub took: Duration,
}

impl Summary {
    pub(crate) fn of(c: &Cluster) -> Self {
        Self { trace_hash: c.world.trace.hash(), counts: c.work.borrow().history.counts, took: c.world.now() }
    }
}

/// A cluster whose trace is shown if the scenario fails.
pub(crate) struct Shown<'a>(pub Cluster, pub &'a mut dyn FnMut(&Trace));

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (self.1)(&self.0.world.trace);
        }
    }
}

/// Runs a seed. Panics with a description if an invariant is violated.
pub fn run(seed: u64) -> Summary {
    run_traced(seed, Trace::default(), &mut |_| {})
}

/// As [`run`], with a trace that is passed to `show` on a failure.
pub fn run_traced(seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    run_as(Shape::Usual, seed, trace, show)
}

/// As [`run_traced`], on a cluster with many OSDs and PGs, where most faults affect only some PGs.
pub fn run_wide(seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    run_as(Shape::Wide, seed, trace, show)
}

/// As [`run_traced`], with several times as many faults, among them those of a quorum of monitors and the
/// [`maintenance`](crate::maintenance) of a cluster.
pub fn run_long(seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    run_as(Shape::Long, seed, trace, show)
}

/// As [`run_long`], with a [`SickDisk`].
pub fn run_sick(seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    // Other properties depend on the seed's remainders, so this one should not.
    let victims = *Rng::new(seed).pick(&[Victims::Any, Victims::Old]);
    run_as(Shape::Sick(victims), seed, trace, show)
}

/// As [`run_long`], on disks that fill up. In the end, clients must be able to delete their objects.
pub fn run_full(seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    run_as(Shape::Full, seed, trace, show)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Usual,
    Wide,
    Long,
    Sick(Victims),
    Full,
}

impl Shape {
    fn is_long(self) -> bool {
        matches!(self, Self::Long | Self::Sick(_) | Self::Full)
    }
}

fn run_as(shape: Shape, seed: u64, trace: Trace, show: &mut dyn FnMut(&Trace)) -> Summary {
    let mut rng = Rng::new(seed ^ 0x005e_ed0f_5ce7_a210);
    let mut plan = plan(&mut rng);
    plan.keys = seed % 2 == 1;
    if seed % 4 == 2 {
        scrub_always(&mut plan);
    }
    if seed % 7 < 3 {
        // Clients have too few objects to fill this cache.
        plan.options.push(("osd_pg_object_context_cache_count".to_owned(), "0".to_owned()));
    }
    if seed % 3 == 1 {
        // Clients have too few objects to reach the default, at which a PG gets another primary during recovery.
        plan.options.push(("osd_force_auth_primary_missing_objects".to_owned(), "0".to_owned()));
    }
    if seed % 13 < 6 {
        // Only for zlib are enough writes so large that they wait for other threads. They do so with model disks, too.
        let options = [("bluestore_compression_mode", "force"), ("bluestore_compression_algorithm", "zlib")];
        plan.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    if seed % 11 < 2 {
        // Clients have too few requests in flight to reach the default.
        plan.options.push(("osd_client_message_cap".to_owned(), "4".to_owned()));
    }
    let extras = if shape == Shape::Full { Extras::default() } else { Extras::of(seed) };
    plan.mix.calls = extras.calls;
    if extras.copies {
        // Sources change while they are read piece by piece.
        plan.options.push(("osd_copyfrom_max_chunk".to_owned(), "2000".to_owned()));
    }
    let mut pools = pools(&mut rng, plan.osds);
    match shape {
        Shape::Usual => {}
        Shape::Wide => widen(&mut plan, &mut pools, &mut rng),
        Shape::Long => lengthen(&mut plan, &mut rng),
        Shape::Full => {
            lengthen(&mut plan, &mut rng);
            shrink_disks(&mut plan, seed);
        }
        Shape::Sick(victims) => {
            lengthen(&mut plan, &mut rng);
            victims.prepare(&mut plan, &mut pools);
        }
    }
    // In a long run, snapshots of the pool would make thousands of clones.
    if seed % 17 < 4 && (shape == Shape::Usual || shape == Shape::Long && plan.mix.snaps != Snaps::OfPool) {
        crowd(&mut plan, &mut rng);
    }
    let mut shown = Shown(Cluster::with_trace(seed, &plan, trace), show);
    let c = &mut shown.0;
    c.world.note("seed", &format!("{plan:?} {pools:?}"));
    c.wait_up(plan.osds as u64);
    pools.iter().for_each(|pool| c.create_pool_as(pool));
    c.wait_clean();
    play(c, &mut rng, shape, extras);
    Summary::of(c)
}

/// What is added to some scenarios.
#[derive(Debug, Clone, Copy, Default)]
struct Extras {
    /// Clients call methods of object classes.
    calls: bool,
    /// A client copies objects.
    copies: bool,
    /// Clients watch an object and notify each other.
    watches: bool,
    /// Clients are blocklisted, and others take over their objects.
    takeovers: bool,
    /// Pools reach their quotas.
    quotas: bool,
    /// Sessions between OSDs end although no map changes.
    lost_sessions: bool,
}

impl Extras {
    fn of(seed: u64) -> Self {
        let kind = seed % 5;
        let (calls, lost_sessions) = (matches!(kind, 0 | 1 | 4), kind == 3);
        Self { calls, copies: kind == 0, watches: kind == 1, takeovers: kind == 2, quotas: kind == 4, lost_sessions }
    }
}

fn plan(rng: &mut Rng) -> Plan {
    let mut plan = Plan {
        osds: *rng.pick(&[2, 3, 3, 3, 3, 4, 4, 4, 5, 6]),
        clients: rng.between(1, 3) as usize,
        op_timeout: rng.percent(50).then(|| Duration::from_secs(rng.between(5, 30))),
        // The real store has its own tests, so a few runs with it are enough.
        model_disks: rng.percent(80),
        mix: Mix {
            objects: rng.between(2, 8),
            depth: rng.between(1, 4) as usize,
            think: Duration::from_millis(*rng.pick(&[20, 80, 300])),
            bytes: *rng.pick(&[100, 600, 5_000]),
            snaps: *rng.pick(&[Snaps::None, Snaps::None, Snaps::OfClients, Snaps::OfPool]),
            ..Mix::default()
        },
        ..Plan::default()
    };
    let mut option = |name: &str, values: &[&str]| {
        let value = (*rng.pick(values)).to_owned();
        plan.options.retain(|(n, _)| n != name);
        plan.options.push((name.to_owned(), value));
    };
    option("osd_recovery_max_chunk", &["1024", "8388608"]);
    option("osd_recovery_max_omap_entries_per_chunk", &["3", "8096"]);
    option("osd_recovery_max_active", &["0", "1", "3"]);
    option("osd_heartbeat_grace", &["6", "12", "20"]);
    option("osd_heartbeat_interval", &["2", "6"]);
    // More than a run writes. A client that is cut off from an OSD may resend an operation after many others, and one
    // that is no longer in the log is correctly executed again.
    option("osd_pg_log_dups_tracked", &["100000"]);
    option("osd_pg_epoch_persisted_max_stale", &["2", "40"]);
    if !plan.model_disks {
        plan.raw_disks = rng.percent(50);
        plan.options.push(("bluestore_compression_mode".to_owned(), "force".to_owned()));
    }
    // With short logs, OSDs that were down for a while must be backfilled.
    if rng.percent(30) {
        let short = [("osd_min_pg_log_entries", "20"), ("osd_max_pg_log_entries", "40"), ("osd_pg_log_trim_min", "5")];
        plan.options.extend(short.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }
    plan
}

/// Each PG is scrubbed every few seconds, beside clients and faults.
fn scrub_always(plan: &mut Plan) {
    let options = [
        ("osd_scrub_min_interval", "3"),
        ("osd_deep_scrub_interval", "6"),
        ("osd_scrub_interval_randomize_ratio", "0"),
        ("osd_max_scrubs", "4"),
        ("osd_scrub_chunk_min", "1"),
        ("osd_scrub_chunk_max", "3"),
        ("osd_deep_scrub_update_digest_min_age", "2"),
    ];
    plan.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
}

fn widen(plan: &mut Plan, pools: &mut Vec<PoolPlan>, rng: &mut Rng) {
    plan.osds = rng.between(7, 12) as usize;
    plan.mix.objects = rng.between(20, 60);
    let more = rng.between(1, 2);
    pools.extend((0..more).map(|_| PoolPlan { size: *rng.pick(&[2, 3, 4, 5]), min_size: 0, pg_num: 0 }));
    for pool in pools {
        pool.pg_num = *rng.pick(&[8, 16, 32]);
    }
}

fn lengthen(plan: &mut Plan, rng: &mut Rng) {
    plan.mons = *rng.pick(&[1, 3, 3]);
    plan.osds += rng.below(2) as usize;
    // Most of a run's time goes to the clients' operations.
    plan.mix.think = plan.mix.think.max(Duration::from_millis(60) * plan.clients as u32);
    // Things that take a real cluster hours happen within one run, and work is done in many small steps.
    let groups: [&[(&str, &str)]; 5] = [
        &[("mon_min_osdmap_epochs", "3"), ("paxos_service_trim_min", "1"), ("osd_beacon_report_interval", "3")],
        &[("osd_map_message_max", "2"), ("osd_map_message_max_bytes", "1000")],
        &[("osd_backfill_scan_min", "1"), ("osd_backfill_scan_max", "2")],
        &[("osd_target_transaction_size", "2"), ("osd_delete_sleep", "0.5")],
        &[("osd_min_pg_log_entries", "3"), ("osd_max_pg_log_entries", "6"), ("osd_pg_log_trim_min", "1")],
    ];
    for (name, value) in groups.into_iter().filter(|_| rng.percent(40)).flatten() {
        plan.options.retain(|(n, _)| n != name);
        plan.options.push(((*name).to_owned(), (*value).to_owned()));
    }
}

/// PGs have many objects, which come and go while recovery, backfill and deletion slowly pass over them.
fn crowd(plan: &mut Plan, rng: &mut Rng) {
    plan.mix.objects = rng.between(30, 120);
    plan.mix.removals = 25;
    plan.mix.think = Duration::from_millis(20) * plan.clients as u32;
    let log = rng.pick(&["6", "40"]);
    for (name, value) in [
        ("osd_recovery_sleep", *rng.pick(&["0.02", "0.1"])),
        ("osd_recovery_max_single_start", *rng.pick(&["1", "3"])),
        ("osd_delete_sleep", *rng.pick(&["0", "0.5"])),
        ("osd_target_transaction_size", "2"),
        ("osd_backfill_scan_min", "1"),
        ("osd_backfill_scan_max", *rng.pick(&["2", "5"])),
        ("osd_min_pg_log_entries", log),
        ("osd_max_pg_log_entries", log),
        ("osd_pg_log_trim_min", "1"),
    ] {
        plan.options.retain(|(n, _)| n != name);
        plan.options.push((name.to_owned(), value.to_owned()));
    }
}

fn shrink_disks(plan: &mut Plan, seed: u64) {
    (plan.model_disks, plan.model_disk_bytes) = (true, Some(32 << 20));
    let think = Duration::from_millis(40) * plan.clients as u32;
    let fills_metadata = [0, 30, 100][(seed % 3) as usize];
    plan.mix = Mix { objects: 400, bytes: 100_000, think, fills: true, fills_metadata, ..Mix::default() };
    plan.options.retain(|(name, _)| name != "osd_recovery_max_chunk");
    plan.options.push(("osd_recovery_max_chunk".to_owned(), "65536".to_owned()));
}

fn pools(rng: &mut Rng, osds: usize) -> Vec<PoolPlan> {
    let count = 1 + usize::from(rng.percent(25));
    let pool = |rng: &mut Rng| {
        let size = (*rng.pick(&[2, 3, 3, 3, 4])).min(osds);
        let min_size = if rng.percent(70) { 0 } else { rng.between(1, size as u64) as usize };
        PoolPlan { size, min_size, pg_num: *rng.pick(&[1, 2, 4, 4, 8]) }
    };
    (0..count).map(|_| pool(rng)).collect()
}

/// Injects faults during the workload, then heals them, and checks that the cluster becomes clean and clients can
/// write.
fn play(c: &mut Cluster, rng: &mut Rng, shape: Shape, extras: Extras) {
    c.load(true);
    c.run(1);
    let snaps = c.work.borrow().mix.snaps;
    let snapshots = (snaps == Snaps::OfPool).then(|| c.start_snapshots(0));
    let copies = extras.copies.then(|| c.start_copies(0));
    let watches = extras.watches.then(|| c.start_watches(0));
    let mut takeovers = Takeovers::default();
    let mut faults = Faults::new(c, rng);
    if extras.quotas {
        faults.reach_quotas();
    }
    let mut maintenance = shape.is_long().then(|| Maintenance::new(rng));
    if shape.is_long() {
        faults.keep_clocks_of_clients();
    }
    let mut sick = None;
    if let Shape::Sick(victims) = shape {
        sick = Some(SickDisk::new(c, rng, victims));
        faults.keep_disks();
        if victims == Victims::Any {
            faults.keep_min_size();
            maintenance.iter_mut().for_each(Maintenance::keep_size);
        }
    }
    let steps = if shape.is_long() { rng.between(15, 50) } else { rng.between(4, 12) };
    for _ in 0..steps {
        if extras.lost_sessions {
            c.world.lose_sessions(20);
        }
        if extras.takeovers {
            takeovers.begin(c, Duration::from_millis(rng.between(100, 8_000)));
            // It does not get the next maps, or its writes arrive late.
            if let Some(owner) = takeovers.owner().filter(|_| rng.percent(30)) {
                c.run(1);
                let others = if rng.percent(50) { c.mons.clone() } else { vec![*rng.pick(&c.osds)] };
                c.world.cut(&[owner], &others);
            }
        }
        match maintenance.as_mut().filter(|_| rng.percent(35)) {
            Some(maintenance) => maintenance.one(c, rng),
            None => faults.one(c, rng),
        }
        sick.iter_mut().for_each(|disk| disk.damage(c, rng));
        // Often several faults overlap.
        let longest = *rng.pick(&[50, 1_000, 4_000, 15_000]);
        c.world.run_for(Duration::from_millis(rng.between(0, longest)));
    }
    c.world.lose_sessions(0);
    faults.undo(c);
    if let Some(maintenance) = maintenance {
        maintenance.undo(c);
    }
    c.heal();
    c.world.fault_rates = FaultRates::default();
    c.start_all();
    let before = c.acked();
    let healed = c.world.now();
    let pause = c.osds.iter().chain(&c.mons).map(|host| c.world.pause_left(*host)).max().unwrap_or_default();
    // An OSD that was to stop while it did not reach the monitors ends 5 s later.
    c.run(6);
    c.start_all();
    if shape == Shape::Full {
        delete_objects(c);
    }
    if sick.is_some_and(|disk| !disk.heal(c)) {
        return c.check_history();
    }
    while c.acked() < before + 20 {
        if c.world.now() >= healed + LIVELY_AFTER {
            c.check_history();
            panic!("no writes after everything was healed:\n{}", c.report());
        }
        c.run(1);
    }
    // An OSD that was told to stop during a pause ends only after it, and new clients need a monitor that runs.
    if !pause.is_zero() {
        c.world.run_for((healed + pause + Duration::from_secs(6)).saturating_sub(c.world.now()));
        c.start_all();
    }
    if let Some(work) = &snapshots {
        c.end_snapshots(work);
    }
    if let Some(work) = &copies {
        c.end_copies(work);
    }
    if let Some(work) = &watches {
        c.end_watches(work, 0);
    }
    takeovers.end(c);
    c.settle();
    if !matches!(shape, Shape::Sick(_)) {
        scrubs::found_nothing(&c.world);
    }
    if !faults.has_outdated_store {
        lost_writes::none_reported(&c.world);
    }
    if snaps != Snaps::None || copies.is_some() {
        c.remove_snapshots();
        c.wait_trimmed();
        c.compare_replicas();
    }
    c.wait_deleted();
}

fn delete_objects(c: &mut Cluster) {
    // A PG may lack members because it does not fit on their disks.
    let pools = c.work.borrow().pools.len();
    for pool in (0..pools).map(Cluster::pool_name) {
        c.order(&json!({"prefix": "osd pool set", "pool": pool, "var": "min_size", "val": "1"}));
    }
    c.work.borrow_mut().deleting = true;
    c.load(true);
    c.run(100);
    c.start_all();
}

/// The maximum time from the last fault to the next writes.
const LIVELY_AFTER: Duration = Duration::from_secs(150);
