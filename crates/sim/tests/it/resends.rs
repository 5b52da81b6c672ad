//! Writes that are sent again much later are applied once. Random scenarios cannot show that: their PGs remember all requests.

use bytes::Bytes;
use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::{Cluster, Plan, PoolPlan};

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
    assert!(appends.iter().all(|request| !c.wait_reply(*request, std::time::Duration::ZERO)));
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
    let quota = |val| json!({"prefix": "osd pool set-quota", "pool": "data", "field": "max_objects", "val": val});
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
    let removal = ObjectOp { oid: "b".into(), ..object(&c) }.remove_to_free_space();
    for _ in 0..100 {
        c.ask(Request::Op(Box::new(removal.clone())));
    }
    c.command(&quota("0"));
    c.run(30);
    assert_eq!(read(&mut c), "x");
}
