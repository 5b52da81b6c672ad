//! The check of the check: known bugs, put back, are found.

use std::panic::catch_unwind;
use std::time::Duration;

use pg::injected_bugs::{Bug, inject};
use serde_json::json;
use sim::{Cluster, Plan};

/// Asserts that one of the seeds finds a bug with the check that says `expected`, or with any if that is empty. In other seeds,
/// another check may be first.
fn assert_found(bug: Bug, seeds: std::ops::Range<u64>, expected: &str) {
    inject(Some(bug));
    let mut panics = seeds.filter_map(|seed| catch_unwind(|| sim::scenario::run(seed)).err());
    let is_found = panics.any(|panic| panic.downcast_ref::<String>().is_some_and(|text| text.contains(expected)));
    inject(None);
    assert!(is_found, "no seed says {expected:?}");
}

#[test]
fn an_acknowledgement_before_the_commit_is_found() {
    assert_found(Bug::AckBeforeCommit, 1..10, "not on the disk");
}

#[test]
fn a_skipped_up_thru_is_found() {
    assert_found(Bug::SkippedUpThru, 1..10, "accepts writes");
}

#[test]
fn a_dropped_dup_is_found() {
    assert_found(Bug::DroppedDup, 117..180, "no valid order");
}

#[test]
fn a_command_that_is_done_twice_is_found() {
    mon::injected_bugs::forget_answers(true);
    let found = (1..60).find_map(|seed| {
        let run = || sim::mon_scenario::run(seed, sim::Trace::default(), &mut |_| {});
        let panic = catch_unwind(run).err()?;
        Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
    });
    mon::injected_bugs::forget_answers(false);
    let found = found.expect("it is found");
    assert!(found.contains("was executed ") && !found.contains("was executed 0 times"), "{found}");
}

#[test]
fn daemons_that_wait_for_each_other_to_read_are_found() {
    shell::injected_bugs::inject(Some(shell::injected_bugs::Bug::EverybodyWaits));
    let found = (67..180).find_map(|seed| {
        let panic = catch_unwind(|| sim::scenario::run(seed)).err()?;
        Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
    });
    shell::injected_bugs::inject(None);
    let found = found.expect("it is found");
    assert!(found.contains("no writes after everything was healed"), "{found}");
}

/// Finds bugs about who may serve reads: one member of a PG does not learn that there is a new interval.
fn read_from_two_intervals(bug: Bug) -> String {
    let run = || {
        let mut c = Cluster::new(7, &Plan::default());
        c.wait_up(3);
        c.create_pool(8);
        c.wait_clean();
        c.cut_off(0);
        c.command(&json!({"prefix": "osd down", "ids": ["0"]}));
        c.run(5);
    };
    run();
    inject(Some(bug));
    let panic = catch_unwind(run).expect_err("it is found");
    inject(None);
    panic.downcast_ref::<String>().cloned().unwrap_or_default()
}

#[test]
fn a_lease_that_is_ignored_is_found() {
    let found = read_from_two_intervals(Bug::IgnoredLease);
    assert!(found.contains("is read from"), "{found}");
}

#[test]
fn a_replica_that_serves_after_its_lease_is_found() {
    let found = read_from_two_intervals(Bug::EndlessReplicaLease);
    assert!(found.contains("is read from"), "{found}");
}

#[test]
fn a_backfill_that_takes_an_old_version_for_the_newest_is_found() {
    assert_found(Bug::StaleBackfill, 203..300, "differ");
}

#[test]
fn a_change_that_recovery_leaves_out_is_found() {
    assert_found(Bug::ForgottenChange, 1..100, "");
}

#[test]
fn a_lost_update_is_found() {
    assert_found(Bug::LostUpdate, 1..30, "no valid order");
}

#[test]
fn a_deletion_that_leaves_nothing_to_snapshots_is_found() {
    assert_found(Bug::SkippedClone, 3..30, "");
}

#[test]
fn a_replica_that_shows_what_others_may_lack_is_found() {
    let run = |seed| {
        let mut plan = Plan { clients: 3, ..Plan::default() };
        plan.mix.balanced = 90;
        let mut c = Cluster::new(seed, &plan);
        c.wait_up(3);
        c.create_pool(8);
        c.wait_clean();
        c.load(true);
        // Of two replicas one hears of writes later than the other.
        for _ in 0..6 {
            let (one, other) = (c.osds[0], c.osds[1]);
            c.world.cut(&[one], &[other]);
            c.world.run_for(Duration::from_millis(1_500));
            c.heal();
            c.run(2);
        }
        c.settle();
    };
    run(1);
    inject(Some(Bug::UncommittedRead));
    let panic = (1..20).find_map(|seed| catch_unwind(|| run(seed)).err());
    inject(None);
    let found = panic.and_then(|p| p.downcast_ref::<String>().cloned()).expect("it is found");
    assert!(found.contains("no valid order"), "{found}");
}

#[test]
fn a_write_that_overtakes_an_earlier_one_is_found() {
    let run = |seed| {
        let mut plan = Plan { clients: 3, model_disks: true, ..Plan::default() };
        (plan.mix.objects, plan.mix.balanced) = (1, 0);
        // Clients send more all the time, also when nothing is answered any longer.
        (plan.mix.depth, plan.mix.think) = (40, Duration::from_secs(1));
        let mut c = Cluster::new(seed, &plan);
        c.wait_up(3);
        c.create_pool(1);
        c.wait_clean();
        c.load(true);
        // Replicas get all writes, but the primary hears nothing from one of them until its lease has ended. Then it
        // hears of the writes first.
        for primary in 0..3 {
            let (replica, primary) = (c.osds[(primary + 1) % 3], c.osds[primary]);
            c.world.cut_one_way(&[replica], &[primary]);
            c.run(18);
            c.heal();
            c.run(4);
        }
        c.settle();
    };
    run(1);
    inject(Some(Bug::OvertakenWrite));
    let panic = (1..6).find_map(|seed| catch_unwind(|| run(seed)).err());
    inject(None);
    let found = panic.and_then(|p| p.downcast_ref::<String>().cloned()).expect("it is found");
    assert!(found.contains("overtook"), "{found}");
}

/// What a scenario finds with a bug; without it, the first seed finds nothing.
fn found_by(bug: Bug, run: impl Fn(u64) + std::panic::RefUnwindSafe) -> String {
    run(1);
    inject(Some(bug));
    let panic = (1..6).find_map(|seed| catch_unwind(|| run(seed)).err());
    inject(None);
    panic.and_then(|p| p.downcast_ref::<String>().cloned()).expect("it is found")
}

#[test]
fn a_class_call_that_outlasts_its_failed_operation_is_found() {
    assert_found(Bug::TornCall, 4..30, "no valid order");
}

#[test]
fn a_copy_of_several_versions_is_found() {
    let found = found_by(Bug::MixedCopy, |seed| _ = crate::copies::run(seed));
    // The digest of the data may tell it as well.
    assert!(found.contains("was copied, but is none of") || found.contains("-5"), "{found}");
}

#[test]
fn a_watch_that_is_forgotten_is_found() {
    let found = found_by(Bug::ForgottenWatch, |seed| _ = crate::watches::run(seed));
    assert!(found.contains("missed notifies"), "{found}");
}

#[test]
fn a_read_before_the_last_write_of_a_blocklisted_client_is_found() {
    let found = found_by(Bug::UnfencedRead, |seed| _ = crate::takeovers::run(seed));
    assert!(found.contains("changed after its takeover"), "{found}");
}

#[test]
fn a_write_to_a_disk_without_space_is_found() {
    let found = found_by(Bug::IgnoredSpace, crate::full::run);
    assert!(found.contains("does not fit on its disk"), "{found}");
}
