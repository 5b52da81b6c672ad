//! Scenarios with one failure each.

use std::time::Duration;

use rados::{Reply, Request, TellTarget};
use serde_json::{Value, json};
use sim::{Cluster, Plan};

fn cluster(seed: u64) -> Cluster {
    cluster_as(seed, &Plan::default())
}

fn cluster_as(seed: u64, plan: &Plan) -> Cluster {
    let mut c = Cluster::new(seed, plan);
    c.wait_up(3);
    c.create_pool(8);
    c.wait_clean();
    c
}

#[test]
fn what_is_written_to_a_new_pool_is_read_back_and_on_every_replica() {
    let mut c = cluster(1);
    c.more_writes(200);
    c.settle();
}

#[test]
fn a_lost_osd_stops_nobody_and_catches_up_from_the_log() {
    let mut c = cluster(2);
    c.more_writes(50);
    c.kill_osd(1);
    c.more_writes(100);
    c.wait_pgs(&["active+undersized+degraded", "active+undersized"]);
    c.start_osd(1);
    c.more_writes(50);
    c.settle();
}

#[test]
fn an_osd_with_an_empty_disk_does_not_stand_in_for_one_that_has_the_newest_writes() {
    let mut c = cluster(2);
    c.more_writes(50);
    c.kill_osd(2);
    c.more_writes(100);
    c.load(false);
    c.kill_osd(0);
    c.kill_osd(1);
    c.wipe_osd(1);
    c.start_osd(1);
    c.start_osd(2);
    c.run(60);
    c.wait_pgs(&["down"]);
    c.start_osd(0);
    c.settle();
}

#[test]
fn operations_wait_for_a_primary_that_is_still_deleting_its_earlier_copy() {
    let mut plan = Plan { osds: 4, ..Plan::default() };
    // It recovers by the log and stays the primary, so no `pg_temp` makes clients send their operations again.
    let many = ["osd_min_pg_log_entries", "osd_max_pg_log_entries", "osd_force_auth_primary_missing_objects"];
    let options = many.map(|name| (name, "9999")).into_iter();
    let options = options.chain([("osd_target_transaction_size", "1"), ("osd_delete_sleep", "60")]);
    plan.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut c = Cluster::new(2, &plan);
    c.wait_up(4);
    c.create_pool(8);
    c.more_writes(20);
    c.load(false);
    c.command(&json!({"prefix": "osd out", "ids": ["0"]}));
    c.wait_clean();
    c.command(&json!({"prefix": "osd in", "ids": ["0"]}));
    c.run(3);
    c.load(true);
    c.run(70);
    c.settle();
}

#[test]
fn a_power_cut_of_everything_loses_nothing_that_was_acknowledged() {
    for raw_disks in [false, true] {
        let mut c = cluster_as(3, &Plan { raw_disks, ..Plan::default() });
        for _ in 0..3 {
            c.more_writes(50);
            c.kill_all_daemons();
            c.run(2);
            c.start_all();
        }
        c.more_writes(50);
        c.settle();
    }
}

#[test]
fn a_torn_log_tail_is_cut_off_and_filled_from_the_others() {
    let mut c = cluster(4);
    c.more_writes(50);
    for round in 0..4 {
        // A crash may keep any unsynced pages, so the end of the store's log is torn.
        c.kill_osd(round % 3);
        c.more_writes(20);
        c.start_osd(round % 3);
        c.wait_clean();
    }
    c.settle();
}

#[test]
fn an_osd_that_is_cut_off_serves_nothing_stale() {
    let mut c = cluster(5);
    c.more_writes(50);
    for osd in 0..3 {
        c.cut_off(osd);
        // It leads some PGs, and clients still reach it: it must stop serving before the others take over.
        c.more_writes(50);
        c.heal();
        c.wait_clean();
    }
    c.settle();
}

#[test]
fn below_min_size_nothing_is_written_until_an_osd_is_back() {
    let mut c = cluster(6);
    c.more_writes(50);
    c.kill_osd(0);
    c.kill_osd(1);
    c.wait_up(1);
    let before = c.acked();
    c.run(30);
    assert_eq!(c.acked(), before, "one copy is not enough");
    c.start_osd(0);
    c.more_writes(50);
    c.start_osd(1);
    c.settle();
}

#[test]
fn a_monitor_that_restarts_interrupts_no_writes() {
    let mut c = cluster(7);
    c.load(true);
    c.run(2);
    c.world.crash(c.mons[0]);
    c.more_writes(20);
    c.start_all();
    c.more_writes(20);
    c.settle();
}

/// An OSD's reply to a command without arguments.
fn tell(c: &mut Cluster, osd: i32, prefix: &str) -> Value {
    let cmd = json!({"prefix": prefix}).to_string();
    let request = Request::Tell { target: TellTarget::Osd(osd), cmd, data: bytes::Bytes::new() };
    let Reply::Command(reply) = c.ask(request) else { panic!("{prefix}: no answer") };
    serde_json::from_slice(&reply.data).unwrap_or_else(|e| panic!("{prefix}: {e}: {reply:?}"))
}

#[test]
fn an_osd_whose_disk_hangs_is_down_until_the_disk_is_back() {
    let up = |c: &mut Cluster| {
        let reply = c.command(&json!({"prefix": "osd stat", "format": "json"}));
        serde_json::from_slice::<Value>(&reply.data).unwrap()["num_up_osds"].clone()
    };
    for seed in 1..=4 {
        let mut c = cluster(seed);
        c.more_writes(20);
        c.world.hang_disk(c.osds[1], Duration::from_secs(100));
        c.run(45);
        c.more_writes(20);
        c.load(false);
        for _ in 0..8 {
            assert_eq!(up(&mut c), 2);
            c.run(5);
        }
        let health = c.command(&json!({"prefix": "health"}));
        assert!(!String::from_utf8_lossy(&health.data).contains("slow ops"), "{health:?}");
        c.run(20);
        c.wait_up(3);
        c.more_writes(20);
        c.settle();
    }
}

#[test]
fn an_operation_that_hangs_is_shown_by_its_osd_and_by_the_clusters_health() {
    let mut plan = Plan::default();
    for (option, value) in [("osd_heartbeat_grace", "60"), ("osd_op_complaint_time", "3")] {
        plan.options.push((option.into(), value.into()));
    }
    let mut c = Cluster::new(16, &plan);
    c.wait_up(3);
    c.create_pool(8);
    c.wait_clean();
    c.more_writes(20);
    // Operations block on it, and on primaries that wait for it.
    c.cut_off(2);
    c.run(12);
    let health = c.command(&json!({"prefix": "health"}));
    let health = String::from_utf8_lossy(&health.data).into_owned();
    assert!(health.contains(" slow ops, oldest one blocked for ") && health.contains("osd.1 has slow ops"), "{health}");
    let blocked = tell(&mut c, 1, "dump_blocked_ops");
    let op = &blocked["ops"][0];
    assert!(op["description"].as_str().is_some_and(|d| d.starts_with("osd_op(client.")), "{blocked}");
    assert_eq!(op["type_data"]["flag_point"], "waiting for sub ops");
    let events: Vec<&str> =
        op["type_data"]["events"].as_array().unwrap().iter().map(|e| e["event"].as_str().unwrap()).collect();
    assert_eq!(events[..4], ["initiated", "queued_for_pg", "reached_pg", "started"]);
    c.heal();
    c.run(5);
    c.more_writes(20);
    c.settle();
    assert_eq!(tell(&mut c, 1, "dump_blocked_ops")["num_blocked_ops"], 0);
    let slowest = tell(&mut c, 1, "dump_historic_slow_ops");
    assert!(slowest["Ops"].as_array().is_some_and(|ops| !ops.is_empty()), "{slowest}");
    let health = c.command(&json!({"prefix": "health"}));
    assert!(!String::from_utf8_lossy(&health.data).contains("slow ops"), "{health:?}");
}

#[test]
fn large_logs_reach_a_returning_osd_in_turns_although_it_fails_meanwhile() {
    const PGS: u32 = 32;
    let mut c = Cluster::new(3, &Plan { osds: 3, ..Plan::default() });
    c.wait_up(3);
    c.create_pool(PGS);
    c.wait_clean();
    c.kill_osd(2);
    // 16 MiB of logs, but few objects to recover.
    let pool = c.work.borrow().pools[0];
    for n in 0..8000 {
        let op = rados::ObjectOp::new(pool, format!("{:02000}", n % 400)).append("x".into());
        let number = c.post(rados::Request::Op(Box::new(op)));
        assert!(n % 100 != 99 || c.wait_reply(number, Duration::from_secs(60)));
    }
    let with_log = |c: &Cluster| {
        let pgs = c.world.osd(c.osds[2]).into_iter().flat_map(|osd| osd.pgs());
        pgs.filter(|pg| pg.log_bytes() > 0).count()
    };
    c.start_osd(2);
    while with_log(&c) == 0 {
        c.world.run_for(Duration::from_micros(50));
    }
    c.world.hang_disk(c.osds[2], Duration::from_millis(900));
    c.world.run_for(Duration::from_millis(800));
    assert!(with_log(&c) <= 22, "{} of {PGS} logs have arrived, though none was stored", with_log(&c));
    c.world.lose_sessions(4);
    c.kill_osd(2);
    c.start_osd(2);
    c.settle();
}
