//! Backfill: of copies that are too old for the log, and of copies that move.

use std::assert_matches;
use std::time::Duration;

use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::client::Mix;
use sim::{Cluster, Plan};

/// Four OSDs with pools of size three, and logs so short that OSDs must be backfilled after any downtime.
fn cluster(seed: u64, model_disks: bool) -> Cluster {
    let mut plan = Plan { osds: 4, model_disks, ..Plan::default() };
    for (name, value) in [
        ("osd_min_pg_log_entries", "3"),
        ("osd_max_pg_log_entries", "3"),
        ("osd_pg_log_trim_min", "1"),
        ("osd_backfill_scan_max", "4"),
        ("osd_backfill_retry_interval", "5"),
    ] {
        plan.options.push((name.into(), value.into()));
    }
    let mut c = Cluster::new(seed, &plan);
    c.wait_up(4);
    c.create_pool(8);
    c.wait_clean();
    c
}

fn osd(c: &mut Cluster, verb: &str, id: usize) {
    c.command(&json!({"prefix": format!("osd {verb}"), "ids": [id.to_string()]}));
}

#[test]
fn an_osd_that_was_away_for_longer_than_the_log_is_backfilled_under_load() {
    let mut c = cluster(11, true);
    c.more_writes(200);
    c.kill_osd(1);
    c.more_writes(400);
    c.start_osd(1);
    c.more_writes(100);
    c.settle();
}

#[test]
fn objects_that_are_deleted_during_a_backfill_do_not_stay_on_its_target() {
    (1..=12).for_each(delete_during_backfill);
}

fn delete_during_backfill(seed: u64) {
    let mut c = cluster(seed, true);
    c.work.borrow_mut().mix = Mix { objects: 200, think: Duration::from_millis(10), fills: true, ..Mix::default() };
    c.more_writes(300);
    c.command(&json!({"prefix": "osd set", "key": "nobackfill"}));
    c.kill_osd(1);
    c.more_writes(300);
    c.start_osd(1);
    c.load(false);
    c.run(5);
    c.command(&json!({"prefix": "osd unset", "key": "nobackfill"}));
    c.work.borrow_mut().mix.think = Duration::from_micros(500);
    c.work.borrow_mut().deleting = true;
    c.load(true);
    c.world.run_for(Duration::from_millis(100));
    c.settle();
}

#[test]
fn data_leaves_an_osd_that_is_out_and_comes_back_when_it_is_in() {
    let mut c = cluster(12, true);
    c.more_writes(200);
    osd(&mut c, "out", 2);
    c.more_writes(200);
    c.wait_clean();
    osd(&mut c, "in", 2);
    c.more_writes(100);
    c.settle();
}

#[test]
fn pgs_that_return_to_an_osd_do_not_wait_until_it_has_deleted_them() {
    let mut c = cluster(17, true);
    c.work.borrow_mut().mix = Mix { objects: 200, think: Duration::from_millis(10), fills: true, ..Mix::default() };
    for (name, value) in [("osd_delete_sleep", "100"), ("osd_target_transaction_size", "1")] {
        c.command(&json!({"prefix": "config set", "who": "osd", "name": name, "value": value}));
    }
    c.more_writes(300);
    osd(&mut c, "out", 2);
    c.wait_clean();
    c.command(&json!({"prefix": "osd set", "key": "nobackfill"}));
    osd(&mut c, "in", 2);
    c.load(false);
    c.run(101);
    c.more_writes(100);
    let stored: u64 = c.world.disk(c.osds[2]).reader().space_by_pool().values().map(|pool| pool.stored).sum();
    assert!(stored > 30_000, "{stored}");
    c.command(&json!({"prefix": "osd unset", "key": "nobackfill"}));
    c.settle();
}

#[test]
fn a_backfill_survives_that_its_target_and_its_source_die() {
    let mut c = cluster(13, true);
    c.more_writes(300);
    for round in 0..4 {
        osd(&mut c, if round % 2 == 0 { "out" } else { "in" }, 3);
        c.world.run_for(Duration::from_millis(700));
        c.kill_osd(round % 3);
        c.more_writes(60);
        c.start_osd(round % 3);
        c.world.run_for(Duration::from_millis(900));
    }
    c.settle();
}

#[test]
fn a_backfill_survives_that_sessions_between_osds_end() {
    let mut c = cluster(15, true);
    c.world.trace = sim::Trace::keeping(usize::MAX);
    c.more_writes(200);
    for id in 0..3 {
        c.kill_osd(id);
        c.more_writes(200);
        c.start_osd(id);
        c.world.lose_sessions(30);
        c.wait_clean();
    }
    c.settle();
    for lost in ["lost: Messages", "lost: Nothing"] {
        assert!(c.world.trace.lines().filter(|line| line.ends_with(lost)).count() > 10, "{lost}");
    }
}

#[test]
fn a_target_without_room_says_so_and_is_filled_when_there_is_room() {
    let mut c = cluster(14, false);
    c.more_writes(200);
    c.load(false);
    c.command(&json!({"prefix": "osd set-nearfull-ratio", "ratio": 0.0001}));
    c.command(&json!({"prefix": "osd set-backfillfull-ratio", "ratio": 0.0002}));
    osd(&mut c, "out", 0);
    let full = "active+remapped+backfill_toofull";
    c.wait_pgs(&["active+clean", full, "active+remapped+backfill_wait+backfill_toofull"]);
    assert!(c.report().contains("toofull"), "{}", c.report());
    c.command(&json!({"prefix": "osd set-backfillfull-ratio", "ratio": 0.9}));
    c.settle();
}

const DISK_BYTES: u64 = 64 << 20;

/// Three of four OSDs have the only PG, whose objects are together larger than a disk. Returns one of the three.
fn with_more_than_a_disk(mode: &str, fill: impl Fn(ObjectOp) -> ObjectOp) -> (Cluster, usize) {
    let mut plan = Plan { osds: 4, model_disks: false, disk_bytes: DISK_BYTES, ..Plan::default() };
    let options = [("osd_min_pg_log_entries", "3"), ("osd_max_pg_log_entries", "3"), ("osd_pg_log_trim_min", "1")];
    plan.options.extend(options.map(|(name, value)| (name.into(), value.into())));
    plan.options.push(("osd_recovery_max_chunk".into(), "1048576".into()));
    let mut c = Cluster::new(16, &plan);
    c.wait_up(4);
    c.create_pool(1);
    set_compression(&mut c, mode);
    c.wait_clean();
    let Reply::Pool(pool) = c.ask(Request::FindPool(Cluster::pool_name(0))) else { panic!("no pool") };
    for n in 0..DISK_BYTES >> 20 {
        let reply = c.ask(Request::Op(Box::new(fill(ObjectOp::new(pool, format!("large-{n}"))))));
        assert_matches!(&reply, Reply::Op(r) if r.result == 0);
    }
    let has_data = |n: &usize| c.world.disk(c.osds[*n]).reader().space_by_pool().contains_key(&pool);
    let member = (0..4).find(has_data).unwrap();
    (c, member)
}

fn set_compression(c: &mut Cluster, mode: &str) {
    c.command(
        &json!({"prefix": "osd pool set", "pool": Cluster::pool_name(0), "var": "compression_mode", "val": mode}),
    );
    c.run(2);
}

#[test]
fn holes_need_no_room_on_a_target() {
    let (mut c, member) = with_more_than_a_disk("none", |op| op.write(1 << 20, vec![1; 4096].into()));
    osd(&mut c, "out", member);
    c.run(5);
    c.wait_clean();
    c.compare_replicas();
}

#[test]
fn compressed_data_needs_less_room_on_a_target_as_long_as_the_pool_compresses() {
    let (mut c, member) = with_more_than_a_disk("force", |op| op.write(0, vec![1; 1 << 20].into()));
    set_compression(&mut c, "none");
    osd(&mut c, "out", member);
    c.wait_pgs(&["active+remapped+backfill_toofull"]);
    let written = |c: &Cluster| c.osds.iter().map(|osd| c.world.disk(*osd).reader().statfs().allocated).max().unwrap();
    assert!(written(&c) < DISK_BYTES / 8, "it is refused before it begins");
    set_compression(&mut c, "force");
    c.wait_clean();
    c.compare_replicas();
}
