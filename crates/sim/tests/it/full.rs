//! Disks that become full and are emptied again, and quotas.

use std::time::Duration;

use rados::{ObjectOp, Request};
use serde_json::json;
use sim::client::Mix;
use sim::{Cluster, Plan, PoolPlan};

fn cluster(seed: u64, model_disk_bytes: Option<u64>) -> Cluster {
    let mix = Mix { objects: 400, bytes: 100_000, think: Duration::from_millis(20), fills: true, ..Mix::default() };
    let mut c = Cluster::new(seed, &Plan { model_disks: true, model_disk_bytes, mix, ..Plan::default() });
    c.wait_up(3);
    if model_disk_bytes.is_some() {
        // The smallest one leads no PG, so only the others can see to it that writes fit there.
        c.command(&json!({"prefix": "osd primary-affinity", "id": 2, "weight": 0.0}));
    }
    c.create_pool(8);
    c.wait_clean();
    c.load(true);
    c
}

/// Runs until no write is acknowledged any more.
fn until_it_waits(c: &mut Cluster) {
    for _ in 0..60 {
        let before = c.acked();
        c.run(5);
        if c.acked() == before {
            return;
        }
    }
    panic!("it never became full:\n{}", c.report());
}

fn delete(c: &mut Cluster, seconds: u64) {
    c.work.borrow_mut().deleting = true;
    // All clients may be waiting for replies.
    c.load(true);
    c.run(seconds);
}

/// Deletes most objects. Then clients must be able to write again.
fn empty(c: &mut Cluster) {
    delete(c, 10);
    c.work.borrow_mut().deleting = false;
    // Some deletions may be in flight.
    c.more_writes(40);
}

/// The disks differ in size, and at first no monitor says that any of them is full.
pub fn run(seed: u64) {
    let mut c = cluster(seed, Some(32 << 20));
    let mon = c.mons[0];
    c.world.pause(mon, Duration::from_secs(25));
    until_it_waits(&mut c);
    c.kill_osd(2);
    c.run(5);
    c.start_osd(2);
    c.wait_up(3);
    empty(&mut c);
    until_it_waits(&mut c);
    empty(&mut c);
    delete(&mut c, 10);
    c.settle();
}

#[test]
fn a_full_cluster_loses_nothing_and_goes_on_when_objects_are_deleted() {
    run(1);
}

/// Large disks, on which clients have not written yet. osd.2 leads no PG.
fn idle_cluster(depth: usize) -> Cluster {
    let mix =
        Mix { objects: 400, bytes: 100_000, depth, think: Duration::from_millis(2), fills: true, ..Mix::default() };
    let mut c = Cluster::new(4, &Plan { model_disks: true, mix, ..Plan::default() });
    c.wait_up(3);
    c.command(&json!({"prefix": "osd primary-affinity", "id": 2, "weight": 0.0}));
    c.create_pool(8);
    c.wait_clean();
    c
}

#[test]
fn writes_continue_when_a_replica_has_space_again_though_no_map_showed_it_full() {
    let mut c = idle_cluster(2);
    c.more_writes(10);
    c.world.crash(c.mons[0]);
    // Less than the reserve of so small a disk.
    c.world.set_free_space(c.osds[2], 1500 << 10);
    until_it_waits(&mut c);
    c.world.set_free_space(c.osds[2], 10 << 30);
    c.more_writes(50);
    c.start_all();
    c.settle();
}

#[test]
fn objects_that_a_full_primary_lacks_can_be_read() {
    let mut c = Cluster::new(1, &Plan { model_disks: true, ..Plan::default() });
    c.wait_up(3);
    c.create_pool(8);
    c.wait_clean();
    let pool = c.work.borrow().pools[0];
    let objects = || (0..40).map(|n| ObjectOp::new(pool, &format!("missed{n}")[..]));
    c.kill_osd(0);
    for object in objects() {
        c.ask(Request::Op(Box::new(object.write_full(vec![1; 100_000].into()))));
    }
    c.world.set_free_space(c.osds[0], 500 << 10);
    c.start_osd(0);
    c.wait_up(3);
    c.run(30);
    let epoch = c.command(&json!({"prefix": "osd stat", "format": "json"}));
    for object in objects() {
        let read = c.post(Request::Op(Box::new(object.read(0, 100_000))));
        assert!(c.wait_reply(read, Duration::from_secs(5)), "{}", c.report());
    }
    c.run(30);
    assert_eq!(c.command(&json!({"prefix": "osd stat", "format": "json"})), epoch, "PGs go back and forth");
    c.world.set_free_space(c.osds[0], 10 << 30);
    c.wait_clean();
}

#[test]
fn the_first_burst_of_writes_does_not_overfill_a_replica() {
    let mut c = idle_cluster(200);
    c.world.set_free_space(c.osds[2], 12 << 20);
    c.run(10);
    // Its first reply comes after all writes could have been sent.
    c.world.pause(c.osds[2], Duration::from_secs(3));
    c.load(true);
    c.run(5);
    c.world.set_free_space(c.osds[2], 10 << 30);
    c.settle();
}

#[test]
fn the_burst_after_a_full_flag_is_cleared_does_not_overfill_a_replica() {
    let mut c = idle_cluster(200);
    c.world.set_free_space(c.osds[2], 4 << 20);
    c.run(10);
    c.load(true);
    c.run(5);
    // The flag is cleared while the replica cannot answer.
    c.world.pause(c.mons[0], Duration::from_secs(3));
    c.world.set_free_space(c.osds[2], 7 << 20);
    c.run(2);
    c.world.pause(c.osds[2], Duration::from_secs(3));
    c.run(5);
    c.world.set_free_space(c.osds[2], 10 << 30);
    c.settle();
}

#[test]
fn omaps_and_attributes_fill_a_cluster_as_data_does() {
    let mut c = cluster(1, Some(32 << 20));
    c.work.borrow_mut().mix.fills_metadata = 100;
    until_it_waits(&mut c);
    empty(&mut c);
    delete(&mut c, 10);
    c.settle();
}

#[test]
fn a_pg_waits_if_its_log_does_not_fit_on_the_osd_that_it_moves_to() {
    let mut c = Cluster::new(5, &Plan { model_disks: true, ..Plan::default() });
    c.wait_up(3);
    c.command(&json!({"prefix": "osd out", "ids": ["2"]}));
    c.create_pool_as(&PoolPlan { size: 2, min_size: 0, pg_num: 2 });
    c.wait_clean();
    let pool = c.work.borrow().pools[0];
    for n in 0..600 {
        c.ask(Request::Op(Box::new(ObjectOp::new(pool, format!("{n:02000}")).write_full("x".into()))));
    }
    c.world.set_free_space(c.osds[2], 1 << 20);
    c.run(3);
    c.command(&json!({"prefix": "osd pool set", "pool": "data", "var": "size", "val": "3"}));
    c.command(&json!({"prefix": "osd in", "ids": ["2"]}));
    c.wait_pgs(&["active+undersized+degraded+remapped+backfill_toofull"]);
    c.kill_osd(2);
    c.start_osd(2);
    c.wait_up(3);
    c.world.set_free_space(c.osds[2], 10 << 30);
    c.settle();
}

#[test]
fn a_pool_at_its_quota_waits_for_deletions_or_a_larger_quota() {
    let mut c = cluster(2, None);
    let quota = |val: &str| json!({"prefix": "osd pool set-quota", "pool": "data", "field": "max_objects", "val": val});
    c.command(&quota("100"));
    until_it_waits(&mut c);
    c.command(&quota("1K"));
    c.more_writes(20);
    c.command(&quota("100"));
    until_it_waits(&mut c);
    empty(&mut c);
    until_it_waits(&mut c);
    c.command(&quota("0"));
    c.more_writes(50);
    c.settle();
}

#[test]
fn a_disk_without_space_for_two_copies_of_all_objects_recovers_them_while_clients_wait() {
    let mix = Mix {
        objects: 230,
        bytes: 100_000,
        depth: 400,
        think: Duration::from_millis(10),
        fills: true,
        ..Mix::default()
    };
    let options = vec![("osd_recovery_max_chunk".to_owned(), "1024".to_owned())];
    let plan = Plan { model_disks: true, model_disk_bytes: Some(64 << 20), mix, options, ..Plan::default() };
    let mut c = Cluster::new(3, &plan);
    c.wait_up(3);
    c.create_pool(8);
    c.wait_clean();
    c.load(true);
    c.more_writes(600);
    c.kill_osd(2);
    c.more_writes(600);
    // So that many operations arrive at once, while all objects are still missing.
    for key in ["norecover", "pause"] {
        c.command(&json!({"prefix": "osd set", "key": key}));
    }
    c.start_osd(2);
    c.wait_up(3);
    c.run(20);
    c.command(&json!({"prefix": "osd unset", "key": "pause"}));
    // Transfers start again while all space is promised.
    for _ in 0..20 {
        c.world.run_for(Duration::from_millis(100));
        c.world.lose_sessions(3);
    }
    c.more_writes(600);
    c.command(&json!({"prefix": "osd unset", "key": "norecover"}));
    c.settle();
}
