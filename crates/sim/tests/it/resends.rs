//! Writes that are sent again much later are applied once. Other scenarios cannot show that: their PGs remember all requests.

use std::time::Duration;

use bytes::Bytes;
use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::{Cluster, Plan, PoolPlan, Rng};

/// Two OSDs with PGs that remember 16 requests, or 80 if they are busy. Also returns a primary.
fn forgetful_cluster(min_size: usize, pg_num: u32) -> (Cluster, usize) {
    let mut plan = Plan { osds: 2, ..Plan::default() };
    let short = ["osd_min_pg_log_entries", "osd_max_pg_log_entries", "osd_pg_log_trim_min"].map(|name| (name, "2"));
    let options = short.into_iter().chain([("osd_pg_log_dups_tracked", "16")]);
    plan.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut c = Cluster::new(1, &plan);
    c.wait_up(2);
    c.create_pool_as(&PoolPlan { size: 2, min_size, pg_num });
    c.wait_clean();
    let leads = |n: &usize| c.world.osd(c.osds[*n]).unwrap().pgs().any(|pg| pg.is_primary());
    let primary = (0..2).find(leads).unwrap();
    (c, primary)
}

fn object(c: &Cluster) -> ObjectOp {
    ObjectOp::new(c.work.borrow().pools[0], "a")
}

fn append(c: &mut Cluster, text: &'static str) -> u64 {
    c.post(Request::Op(Box::new(object(c).append(Bytes::from(text)))))
}

fn quota(objects: &str) -> serde_json::Value {
    json!({"prefix": "osd pool set-quota", "pool": "data", "field": "max_objects", "val": objects})
}

/// Writes that go on while the pool is full, ten at a time. Stops if they are not answered, and returns the last one.
fn remove_often(c: &mut Cluster, count: u64) -> u64 {
    let removal = ObjectOp { oid: "other".into(), ..object(c) }.remove_to_free_space();
    let mut last = 0;
    for n in 1..=count {
        last = c.post(Request::Op(Box::new(removal.clone())));
        if n % 10 == 0 && !c.wait_reply(last, Duration::from_secs(1)) {
            break;
        }
    }
    last
}

fn read(c: &mut Cluster) -> Bytes {
    read_object(c, object(c))
}

fn read_object(c: &mut Cluster, object: ObjectOp) -> Bytes {
    let Reply::Op(reply) = c.ask(Request::Op(Box::new(object.read(0, 0)))) else { panic!("no read") };
    reply.data(0)
}

#[test]
fn more_appends_in_flight_than_a_pg_remembers_are_not_forgotten_when_it_peers() {
    let (mut c, primary) = forgetful_cluster(1, 1);
    c.world.power_loss(c.osds[1 - primary]);
    for _ in 0..100 {
        append(&mut c, "x");
    }
    c.run(1);
    // Other writes come before the resends.
    c.world.cut(&[c.operator], &c.osds.clone());
    c.more_writes(1);
    c.load(false);
    c.heal();
    c.run(30);
    assert_eq!(read(&mut c).len(), 100);
}

#[test]
fn appends_that_wait_for_an_unfound_object_are_not_forgotten() {
    let (mut c, primary) = forgetful_cluster(2, 1);
    append(&mut c, "1");
    c.run(1);
    c.command(&json!({"prefix": "osd set", "key": "norecover"}));

    // The replica gets their log entries, but not their data.
    c.kill_osd(1 - primary);
    let appends = ["2", "3"].map(|text| append(&mut c, text));
    c.run(10);
    c.world.cut(&[c.operator], &c.osds.clone());
    c.start_osd(1 - primary);
    c.run(30);
    c.kill_osd(primary);
    c.command(&json!({"prefix": "osd pool set", "pool": "data", "var": "min_size", "val": "1"}));
    c.run(30);
    c.heal();
    c.run(30);

    c.more_writes(400);
    c.load(false);
    assert!(appends.iter().all(|request| !c.wait_reply(*request, Duration::ZERO)));
    c.start_osd(primary);
    c.command(&json!({"prefix": "osd unset", "key": "norecover"}));
    c.settle();
    assert_eq!(read(&mut c), "123");
}

#[test]
fn nor_are_those_that_were_in_flight_before_a_merge() {
    let (mut c, _) = forgetful_cluster(2, 2);
    c.command(&json!({"prefix": "osd pool set", "pool": "data", "var": "pgp_num", "val": "1"}));
    c.run(30);
    c.wait_clean();
    let leads = |n: &usize| c.world.osd(c.osds[*n]).unwrap().pgs().any(|pg| pg.is_primary());
    let replica = 1 - (0..2).find(leads).unwrap();
    c.world.power_loss(c.osds[replica]);
    for _ in 0..100 {
        append(&mut c, "x");
    }
    c.run(1);
    c.world.cut(&[c.operator], &c.osds.clone());
    c.run(30);
    c.set_pg_num(1);
    c.start_osd(replica);
    c.wait_pg_num();
    c.more_writes(1);
    c.load(false);
    c.heal();
    c.run(30);
    assert_eq!(read(&mut c).len(), 100);
}

#[test]
fn nor_are_those_that_wait_for_recovery_displaced_by_the_renewals_of_others() {
    let (mut c, primary) = forgetful_cluster(2, 1);
    c.command(&json!({"prefix": "osd set", "key": "norecover"}));
    c.kill_osd(1 - primary);
    for _ in 0..100 {
        append(&mut c, "x");
    }
    c.run(10);
    // The primary has then forgotten the originals, and gets the resends one by one.
    c.world.cut(&[c.operator], &c.osds.clone());
    c.kill_osd(primary);
    c.start_all();
    c.run(30);
    c.heal();
    c.run(10);
    c.command(&json!({"prefix": "osd unset", "key": "norecover"}));
    c.run(10);
    assert_eq!(read(&mut c).len(), 100);
}

#[test]
fn nor_are_those_that_were_in_flight_before_a_split() {
    let (mut c, primary) = forgetful_cluster(2, 1);
    let objects = ["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| ObjectOp { oid: name.into(), ..object(&c) });
    c.world.power_loss(c.osds[1 - primary]);
    for op in objects.iter().flat_map(|object| std::iter::repeat_n(object, 30)) {
        c.post(Request::Op(Box::new(op.clone().append(Bytes::from("x")))));
    }
    c.run(1);
    c.world.cut(&[c.operator], &c.osds.clone());
    c.set_pg_num(4);
    c.start_osd(1 - primary);
    c.wait_pg_num();
    c.more_writes(1);
    c.load(false);
    c.heal();
    c.run(30);
    assert_eq!(objects.map(|object| read_object(&mut c, object).len()), [30; 8]);
}

#[test]
fn nor_are_those_of_a_client_that_waits_until_its_pool_has_space() {
    let (mut c, primary) = forgetful_cluster(1, 1);
    c.command(&json!({"prefix": "osd set", "key": "nodown"}));
    c.world.power_loss(c.osds[1 - primary]);
    append(&mut c, "x");
    c.run(1);
    c.command(&quota("1"));
    c.run(30);
    c.command(&json!({"prefix": "osd unset", "key": "nodown"}));
    c.kill_osd(primary);
    c.start_all();
    c.run(100);
    remove_often(&mut c, 100);
    c.command(&quota("0"));
    c.run(30);
    assert_eq!(read(&mut c), "x");
}

/// Bursts of numbered appends between faults, none of which keeps the client from its cluster.
fn append_during_faults(seed: u64) {
    let mut rng = Rng::new(seed);
    let (mut c, _) = forgetful_cluster(rng.between(1, 2) as usize, 1);
    let (mut expected, mut last) = (String::from("start,"), append(&mut c, "start,"));
    let mut last_removal = last;
    for step in 0..40 {
        let osd = *rng.pick(&c.osds);
        match rng.below(14) {
            // No more are in flight than a busy PG remembers.
            0..3 if c.wait_reply(last, Duration::ZERO) => (0..rng.between(1, 40)).for_each(|n| {
                let text = format!("{step}.{n},");
                expected += &text;
                last = c.post(Request::Op(Box::new(object(&c).append(text.into()))));
            }),
            0..6 if c.wait_reply(last_removal, Duration::ZERO) => last_removal = remove_often(&mut c, 150),
            0..6 => c.start_all(),
            6 => c.world.crash(osd),
            7 => c.world.power_loss(osd),
            8 => c.world.hang_disk(osd, Duration::from_secs(10)),
            9..11 => c.world.start_if_down(osd),
            11..13 => drop(c.command(&quota(if rng.percent(50) { "1" } else { "0" }))),
            _ => drop(c.command(&json!({"prefix": if rng.percent(40) { "osd pause" } else { "osd unpause" }}))),
        }
        c.run(*rng.pick(&[0, 0, 0, 0, 1, 1, 10, 70]));
    }
    c.start_all();
    c.command(&quota("0"));
    c.command(&json!({"prefix": "osd unpause"}));
    assert!(c.wait_reply(last, Duration::from_secs(300)), "seed {seed}: the last append was not answered");
    assert_eq!(read(&mut c), expected, "seed {seed}");
}

#[test]
fn appends_are_applied_once_and_in_order_during_random_faults() {
    let seeds = std::env::var("SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(20);
    (0..seeds).for_each(append_during_faults);
}
