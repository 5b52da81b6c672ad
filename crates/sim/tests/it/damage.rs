//! Silent disk corruption during a workload: clients never read wrong data, and everything is repaired automatically.

use std::panic::catch_unwind;

use pg::injected_bugs::{Bug, inject};
use sim::world::{HostId, World};
use sim::{Cluster, Plan, PoolPlan};
use types::pg_state;

/// A cluster that scrubs as often as it can.
fn cluster(seed: u64, model_disks: bool, size: usize) -> Cluster {
    let mut plan = Plan { clients: 2, model_disks, ..Plan::default() };
    // Corruption that no read detects affects only replicas, so clients must read from primaries.
    plan.mix.balanced = if model_disks { 0 } else { 50 };
    plan.mix.bytes = 9_000;
    plan.mix.objects = 60;
    for (name, value) in [
        ("osd_scrub_min_interval", "5"),
        ("osd_deep_scrub_interval", "5"),
        ("osd_scrub_interval_randomize_ratio", "0"),
        ("osd_max_scrubs", "4"),
        ("osd_deep_scrub_update_digest_min_age", "2"),
    ] {
        plan.options.push((name.into(), value.into()));
    }
    let mut c = Cluster::new(seed, &plan);
    c.wait_up(3);
    c.create_pool_as(&PoolPlan { size, min_size: 1, pg_num: 4 });
    c.wait_clean();
    c
}

/// Runs until each PG has been deep-scrubbed from beginning to end.
fn wait_deep_scrubbed(c: &mut Cluster) {
    let since = c.world.now();
    let stamps = |c: &Cluster| {
        let led = c.osds.iter().filter_map(|h| c.world.osd(*h)).flat_map(|o| o.pgs()).filter(|pg| pg.is_primary());
        led.map(|pg| (pg.id(), pg.info().history.last_deep_scrub_stamp)).collect::<sorted::SortedMap<_, _>>()
    };
    // A scrub that is already running may have passed the damage.
    for _ in 0..2 {
        let before = stamps(c);
        while stamps(c).iter().any(|(id, stamp)| before.get(id) == Some(stamp)) {
            c.run(1);
            assert!(c.world.now() < since + std::time::Duration::from_secs(600), "some PG is never scrubbed");
        }
    }
}

/// Runs until each PG has been deep-scrubbed, and all damage is repaired.
fn wait_repaired(c: &mut Cluster) {
    let since = c.world.now();
    wait_deep_scrubbed(c);
    let errors = pg_state::INCONSISTENT | pg_state::REPAIR;
    let repaired = |c: &Cluster| {
        let led = c.osds.iter().filter_map(|h| c.world.osd(*h)).flat_map(|o| o.pgs()).filter(|pg| pg.is_primary());
        led.map(|pg| pg.state()).all(|s| s & errors == 0)
    };
    while !repaired(c) {
        c.run(1);
        assert!(c.world.now() < since + std::time::Duration::from_secs(900), "some damage is never repaired");
    }
}

/// The number of copies repaired.
fn repaired(c: &Cluster) -> u64 {
    c.osds.iter().filter_map(|h| c.world.osd(*h)).map(osd::Osd::repaired).sum()
}

fn corrupt_data(seed: u64, rounds: usize) -> u64 {
    let mut c = cluster(seed, false, 3);
    c.load(true);
    c.run(30);
    for round in 0..rounds {
        // One disk at a time, so that each object keeps intact copies.
        let osd = c.osds[round % c.osds.len()];
        // Most pages on the disk are no longer in use.
        (0..1000).for_each(|_| c.world.corrupt(osd));
        wait_repaired(&mut c);
        eprintln!("seed {seed} round {round}: {} repaired", repaired(&c));
    }
    c.settle();
    repaired(&c)
}

/// Corrupts metadata, including what no checksum covers: one copy of each object, but many objects.
fn corrupt_metadata(seed: u64, rounds: usize, with_snapshots: bool) -> u64 {
    let mut c = cluster(seed, true, 3);
    let snapshots = with_snapshots.then(|| c.start_snapshots(0));
    c.load(true);
    c.run(30);
    for round in 0..rounds {
        let osd = c.osds[round % c.osds.len()];
        (0..60).for_each(|_| {
            c.world.corrupt_silently(osd);
            c.world.run_for(std::time::Duration::from_millis(20));
        });
        wait_repaired(&mut c);
        eprintln!("seed {seed} round {round}: {} repaired", repaired(&c));
    }
    if let Some(work) = snapshots {
        c.end_snapshots(&work);
        c.settle();
        c.wait_trimmed();
    } else {
        c.settle();
    }
    repaired(&c)
}

/// Corrupts one of two copies. It is not always possible to tell which one is intact, but an intact copy must never be
/// replaced.
fn corrupt_one_of_two(seed: u64, rounds: usize) -> u64 {
    let mut c = cluster(seed, true, 2);
    c.load(true);
    c.run(30);
    let osd = c.osds[seed as usize % c.osds.len()];
    for round in 0..rounds {
        // Only a few: an OSD shuts down if its disk damages the same object again and again.
        (0..20).for_each(|_| {
            c.world.corrupt_silently(osd);
            c.world.run_for(std::time::Duration::from_millis(20));
        });
        wait_deep_scrubbed(&mut c);
        eprintln!("seed {seed} round {round}: {} repaired", repaired(&c));
    }
    c.read_all();
    repaired(&c)
}

#[test]
fn of_two_copies_the_sound_one_is_never_replaced() {
    assert!(corrupt_one_of_two(1, 3) > 10, "hardly anything was repaired");
}

#[test]
fn corrupt_clones_and_snapsets_are_repaired() {
    assert!(corrupt_metadata(2, 2, true) > 20, "hardly anything was repaired");
}

#[test]
fn corrupt_metadata_is_repaired_and_no_client_sees_it() {
    assert!(corrupt_metadata(1, 3, false) > 20, "hardly anything was repaired");
}

#[test]
fn corrupt_data_is_repaired_and_never_returned_to_clients() {
    assert!(corrupt_data(1, 3) > 0, "hardly anything was repaired");
}

/// Damages one of three disks, replaces the others one after the other, and reads everything from the new ones.
fn replace_the_intact_disks(seed: u64, damage: fn(&mut World, HostId)) {
    let mut plan = Plan { clients: 2, model_disks: true, ..Plan::default() };
    (plan.mix.balanced, plan.mix.objects) = (0, 60);
    let mut c = Cluster::new(seed, &plan);
    c.wait_up(3);
    c.create_pool_as(&PoolPlan { size: 3, min_size: 1, pg_num: 8 });
    c.load(true);
    c.run(10);
    c.settle();
    (0..100).for_each(|_| damage(&mut c.world, c.osds[0]));
    for osd in [1, 2] {
        c.kill_osd(osd);
        c.run(10);
        c.wipe_osd(osd);
        c.start_osd(osd);
        c.run(10);
        c.wait_clean();
    }
    c.kill_osd(0);
    c.run(10);
    c.read_all();
}

#[test]
fn short_copies_and_bad_snapsets_do_not_spread_when_the_other_disks_are_replaced_before_any_scrub() {
    replace_the_intact_disks(1, World::damage_size_or_snapset);
}

#[test]
fn copies_with_wrong_digests_do_not_spread_when_the_other_disks_are_replaced_before_any_scrub() {
    (1..=3).for_each(|seed| replace_the_intact_disks(seed, World::damage_contents));
    inject(Some(Bug::IgnoredDigests));
    let found = catch_unwind(|| replace_the_intact_disks(1, World::damage_contents));
    assert!(found.is_err(), "a recovery that ignores digests is not noticed");
}

#[test]
#[ignore = "takes minutes: SEEDS=n"]
fn data_with_many_seeds() {
    let seeds = std::env::var("SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(20);
    let repaired: u64 = (100..100 + seeds).map(|seed| corrupt_data(seed, 4)).sum();
    println!("{repaired} copies were repaired");
    assert!(repaired >= seeds);
}

#[test]
#[ignore = "takes minutes: SEEDS=n"]
fn metadata_with_many_seeds() {
    let seeds = std::env::var("SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(20);
    let repaired: u64 = (100..100 + seeds).map(|seed| corrupt_metadata(seed, 4, seed % 2 == 1)).sum();
    println!("{repaired} copies were repaired");
    assert!(repaired >= 20 * seeds);
}

#[test]
#[ignore = "takes minutes: SEEDS=n"]
fn two_copies_with_many_seeds() {
    let seeds = std::env::var("SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(20);
    let repaired: u64 = (100..100 + seeds).map(|seed| corrupt_one_of_two(seed, 4)).sum();
    println!("{repaired} copies were repaired");
    assert!(repaired >= 10 * seeds);
}
