//! OSDs that start with an older store than they last had.

use std::time::Duration;

use serde_json::json;
use sim::{Cluster, Plan, SimStore};

fn cluster(seed: u64, pgs: u32) -> Cluster {
    let mut c = Cluster::new(seed, &Plan::default());
    c.wait_up(3);
    c.create_pool(pgs);
    c.wait_clean();
    c.more_writes(50);
    c
}

/// osd.0 and osd.1 take writes, and then osd.1 returns with an older disk, together with osd.2. If it `boots_late`, it has
/// stored the newest maps by then.
fn only_osd_0_has_the_newest_writes(c: &mut Cluster, older: Box<dyn SimStore>, boots_late: bool) {
    c.kill_osd(2);
    c.more_writes(100);
    c.load(false);
    c.kill_osd(0);
    c.kill_osd(1);
    c.world.replace_disk(c.osds[1], older);
    if boots_late {
        c.command(&json!({"prefix": "osd set", "key": "noup"}));
        c.start_osd(1);
        c.run(5);
        c.kill_osd(1);
        c.command(&json!({"prefix": "osd unset", "key": "noup"}));
    }
    c.start_osd(1);
    c.start_osd(2);
    c.run(60);
    c.wait_pgs(&["down"]);
    c.start_osd(0);
    c.settle();
}

#[test]
fn a_disk_that_was_replaced_does_not_stand_in_for_its_successor() {
    let mut c = cluster(1, 1);
    // It never requests `up_thru`, so that only the monitors can tell.
    c.command(&json!({"prefix": "osd primary-affinity", "id": 1, "weight": 0.0}));
    c.wait_clean();
    c.kill_osd(1);
    let retired = c.wipe_osd(1);
    c.start_osd(1);
    c.wait_up(3);
    c.wait_clean();
    only_osd_0_has_the_newest_writes(&mut c, retired, false);
}

#[test]
fn a_snapshot_of_a_disk_does_not_stand_in_for_what_was_written_to_it_later() {
    for boots_late in [false, true] {
        let mut c = cluster(2, 8);
        let snapshot = c.world.snapshot_disk(c.osds[1]);
        only_osd_0_has_the_newest_writes(&mut c, snapshot, boots_late);
        assert!(boots_late || c.world.osd(c.osds[1]).unwrap().reported_for_lost_writes().contains(&1));
    }
}

#[test]
fn pgs_wait_for_an_outdated_store_that_has_their_newest_writes() {
    let mut c = cluster(3, 8);
    c.kill_osd(2);
    c.more_writes(100);
    c.load(false);
    c.run(5);
    c.kill_osd(0);
    let backup = c.world.snapshot_disk(c.osds[0]);
    c.start_osd(0);
    c.run(20);
    c.kill_osd(0);
    c.kill_osd(1);
    c.world.replace_disk(c.osds[0], backup);
    c.start_osd(0);
    c.run(20);
    assert_eq!(c.world.osd(c.osds[0]).unwrap().reported_for_lost_writes(), [0]);
    c.kill_osd(0);
    c.wipe_osd(1);
    c.start_osd(1);
    c.start_osd(2);
    c.run(60);
    c.wait_pgs(&["down"]);
    c.start_osd(0);
    c.settle();
}

#[test]
fn a_crash_before_the_commit_of_a_map_does_not_make_a_store_outdated() {
    let mut c = cluster(4, 8);
    c.world.hang_disk(c.osds[0], Duration::from_secs(10));
    c.kill_osd(2);
    c.run(5);
    c.world.power_loss(c.osds[0]);
    c.run(10);
    c.start_all();
    c.settle();
    assert_eq!(c.world.osd(c.osds[0]).unwrap().reported_for_lost_writes(), [0; 0]);
}

#[test]
fn osds_do_not_follow_a_monitor_that_was_restored_from_an_older_copy() {
    for osds_restart in [false, true] {
        let mut c = cluster(5, 8);
        c.load(false);
        let backup = c.world.snapshot_disk(c.mons[0]);
        let change_maps = |c: &mut Cluster| {
            for prefix in ["osd set", "osd unset"].repeat(3) {
                c.command(&json!({"prefix": prefix, "key": "noscrub"}));
            }
            c.run(5);
        };
        change_maps(&mut c);
        c.world.crash(c.mons[0]);
        c.world.replace_disk(c.mons[0], backup);
        if osds_restart {
            (0..3).for_each(|n| c.kill_osd(n));
        }
        c.world.check_nothing();
        c.world.trace.allowed_error = Some("restored from an older copy");
        c.start_all();
        c.run(4);
        let stat = c.command(&json!({"prefix": "osd stat"})).data;
        assert!(String::from_utf8_lossy(&stat).contains(" 0 up"), "{stat:?}");
        change_maps(&mut c);
        assert!(c.osds.iter().all(|osd| !c.world.is_up(*osd)), "{}", c.report());
    }
}

#[test]
fn the_cluster_log_says_when_a_pg_goes_on_without_its_newest_writes() {
    let mut c = cluster(6, 1);
    c.kill_osd(2);
    c.more_writes(20);
    c.load(false);
    c.world.check_nothing();
    for n in [0, 1] {
        c.kill_osd(n);
        c.wipe_osd(n);
    }
    c.start_all();
    c.run(60);
    let log = c.command(&json!({"prefix": "log last", "num": 100})).data;
    let log = String::from_utf8_lossy(&log);
    assert!(log.contains("has lost the writes of epochs") && log.contains("(osd.0, osd.1)"), "{log}");
}
