//! Reads that an OSD's shards answer.

use std::assert_matches;
use std::panic::catch_unwind;
use std::time::Duration;

use bytes::Bytes;
use rados::{ObjectOp, OpReply, Reply, Request, TellTarget};
use serde_json::{Value, json};
use sim::{Cluster, Plan, PoolPlan};
use types::errno::{ENAMETOOLONG, ESHUTDOWN};
use types::osd_flag;

/// With it, OSDs have one shard and everything in memory.
const SEED: u64 = 1;

/// Three OSDs with one PG, an object that contains "old", and the number of its primary.
fn cluster() -> (Cluster, ObjectOp, usize) {
    let mut c = Cluster::new(SEED, &Plan::default());
    c.wait_up(3);
    c.create_pool_as(&PoolPlan { size: 3, min_size: 2, pg_num: 1 });
    c.wait_clean();
    let object = ObjectOp::new(c.work.borrow().pools[0], "a");
    ask(&mut c, object.clone().write_full(Bytes::from("old")));
    c.run(1);
    let leads = |n: &usize| c.world.osd(c.osds[*n]).unwrap().pgs().any(|pg| pg.is_primary());
    let primary = (0..3).find(leads).unwrap();
    (c, object, primary)
}

fn post(c: &mut Cluster, op: ObjectOp) -> u64 {
    c.post(Request::Op(Box::new(op)))
}

fn reply(c: &mut Cluster, request: u64) -> OpReply {
    let Some(Reply::Op(reply)) = c.reply(request) else { panic!("no reply") };
    reply
}

fn ask(c: &mut Cluster, op: ObjectOp) -> OpReply {
    let request = post(c, op);
    reply(c, request)
}

fn tell(c: &mut Cluster, osd: usize, command: &Value) -> Value {
    let request = Request::Tell { target: TellTarget::Osd(osd as i32), cmd: command.to_string(), data: Bytes::new() };
    let Reply::Command(reply) = c.ask(request) else { panic!("no reply") };
    serde_json::from_slice(&reply.data).unwrap_or_default()
}

/// Sends a read ten times, and returns how often a shard has answered.
fn answered_by_shards(c: &mut Cluster, read: &ObjectOp) -> u64 {
    let before = c.world.answered_by_shards();
    (0..10).for_each(|_| assert_eq!(ask(c, read.clone()).result, 0));
    c.world.answered_by_shards() - before
}

#[test]
fn their_reads_are_counted_like_all_others() {
    let (mut c, object, primary) = cluster();
    assert_eq!(answered_by_shards(&mut c, &object.read(0, 3)), 10);
    let counters = &tell(&mut c, primary, &json!({"prefix": "perf dump"}))["osd"];
    assert_eq!([&counters["op_r"], &counters["op_r_out_bytes"], &counters["op"]], [10, 30, 11]);
    assert_eq!(tell(&mut c, primary, &json!({"prefix": "dump_historic_ops"}))["ops"].as_array().unwrap().len(), 11);
    let pg = c.world.osd(c.osds[primary]).unwrap().pgs().next().unwrap();
    assert_eq!(pg.info().stats.stats.sum.num_rd, 10);
}

#[test]
fn they_answer_reads_of_metadata_and_reads_from_replicas() {
    let (mut c, object, _) = cluster();
    assert_eq!(answered_by_shards(&mut c, &object.clone().stat().getxattrs().omap_get(b"", 10)), 10);
    let anywhere = object.read(0, 3).with_flags(osd_flag::BALANCE_READS);
    // Until then, replicas do not know that the write has committed.
    (0..10).for_each(|_| _ = ask(&mut c, anywhere.clone()));
    assert_eq!(answered_by_shards(&mut c, &anywhere), 10);
}

#[test]
fn they_answer_nothing_while_all_messages_are_logged() {
    let (mut c, object, primary) = cluster();
    for (level, answered) in [("1", 0), ("0", 10)] {
        tell(&mut c, primary, &json!({"prefix": "config set", "var": "debug_ms", "val": [level]}));
        assert_eq!(answered_by_shards(&mut c, &object.clone().read(0, 3)), answered);
    }
}

#[test]
fn a_read_sees_the_write_that_its_client_has_sent_just_before() {
    let read_after_write = || {
        let (mut c, object, _) = cluster();
        let requests = [object.clone().write_full(Bytes::from("new")), object.read(0, 3)].map(|op| post(&mut c, op));
        assert_eq!(reply(&mut c, requests[1]).data(0), "new");
    };
    read_after_write();
    shell::injected_bugs::inject(Some(shell::injected_bugs::Bug::OvertakingRead));
    assert!(catch_unwind(read_after_write).is_err());
}

#[test]
fn a_write_that_a_member_may_lack_is_shown_to_nobody() {
    let read_during_writes = || {
        let (mut c, object, primary) = cluster();
        c.work.borrow_mut().mix.objects = 1;
        c.cut_off(primary);
        c.load(true);
        c.run(2);
        let read = post(&mut c, ObjectOp { oid: "hot-0".into(), ..object }.stat());
        assert!(!c.wait_reply(read, Duration::from_secs(1)));
    };
    read_during_writes();
    pg::injected_bugs::inject(Some(pg::injected_bugs::Bug::UnlockedShardRead));
    assert!(catch_unwind(read_during_writes).is_err());
}

/// A cluster whose shards read all data from the disk, which takes this long. They have just left a read to the OSD.
fn uncached_cluster(read_time: Duration) -> (Cluster, ObjectOp) {
    let (mut c, object, _) = cluster();
    (c.world.uncached_percent, c.world.shard_read_time) = (100, read_time);
    ask(&mut c, object.clone().read(0, 3));
    (c, object)
}

#[test]
fn they_read_from_the_disk_and_leave_some_reads_to_be_measured() {
    let (mut c, object) = uncached_cluster(Duration::from_millis(20));
    assert_matches!(answered_by_shards(&mut c, &object.read(0, 3)), 5..=9);
}

#[test]
fn a_read_from_the_disk_does_not_see_the_write_that_its_client_has_sent_just_after() {
    let (mut c, object) = uncached_cluster(Duration::from_millis(200));
    let requests = [object.clone().read(0, 3), object.write_full(Bytes::from("new"))].map(|op| post(&mut c, op));
    assert_eq!(reply(&mut c, requests[0]).data(0), "old");
}

#[test]
fn a_read_that_hangs_is_left_to_the_osd() {
    let (mut c, object) = uncached_cluster(Duration::from_secs(60));
    let read = post(&mut c, object.read(0, 3));
    assert!(!c.wait_reply(read, Duration::from_millis(400)) && c.wait_reply(read, Duration::from_millis(200)));
}

#[test]
fn data_that_was_overwritten_while_it_was_read_is_not_returned() {
    let run = |seed| {
        let mut plan = Plan { clients: 8, model_disks: true, ..Plan::default() };
        (plan.mix.objects, plan.mix.depth, plan.mix.think) = (16, 1, Duration::from_millis(2));
        let mut c = Cluster::new(seed, &plan);
        (c.world.uncached_percent, c.world.shard_read_time) = (100, Duration::from_millis(20));
        c.wait_up(3);
        c.create_pool(1);
        c.wait_clean();
        c.load(true);
        c.run(4);
        c.settle();
    };
    run(SEED);
    pg::injected_bugs::inject(Some(pg::injected_bugs::Bug::OutdatedShardRead));
    let panic = [1, 5, 7, 11].into_iter().find_map(|seed| catch_unwind(|| run(seed)).err()).expect("it is found");
    assert!(panic.downcast_ref::<String>().is_some_and(|text| text.contains("no valid order")));
}

/// Repairs an object while a shard reads its damaged byte.
fn reads_correctly_during_repair(seed: u64) -> bool {
    let mut c = Cluster::new(seed, &Plan { model_disks: true, ..Plan::default() });
    c.wait_up(3);
    c.create_pool_as(&PoolPlan { size: 3, min_size: 2, pg_num: 1 });
    c.wait_clean();
    let object = ObjectOp::new(c.work.borrow().pools[0], "a");
    ask(&mut c, object.clone().write_full(Bytes::from("ab")));
    c.run(1);
    let primary = *c.osds.iter().find(|h| c.world.osd(**h).unwrap().pgs().any(|pg| pg.is_primary())).unwrap();
    // The object's digest covers only reads of all of it.
    let bytes = [(0, "a"), (1, "b")].map(|(off, byte)| (object.clone().read(off, 1), byte));
    let damaged = (0..1000).find_map(|_| {
        c.world.damage_contents(primary);
        bytes.iter().find(|(read, byte)| ask(&mut c, read.clone()).data(0) != byte)
    });
    let (read, byte) = damaged.unwrap();
    (c.world.uncached_percent, c.world.shard_read_time) = (100, Duration::from_millis(450));
    // Some are left to the OSD.
    let on_shard = |_| Some(post(&mut c, read.clone())).filter(|read| !c.wait_reply(*read, Duration::from_millis(20)));
    let request = (0..10).find_map(on_shard).unwrap();
    c.post_mgr_command(&json!({"prefix": "pg repair", "pgid": format!("{}.0", object.pool)}));
    assert!(!c.wait_reply(request, Duration::from_millis(400)));
    assert_eq!(c.world.osd(primary).unwrap().repaired(), 1);
    reply(&mut c, request).data(0) == byte
}

#[test]
fn data_that_was_repaired_while_it_was_read_is_not_returned() {
    let all_are_correct = || [1, 5, 7, 11].into_iter().all(reads_correctly_during_repair);
    assert!(all_are_correct());
    pg::injected_bugs::inject(Some(pg::injected_bugs::Bug::OutdatedShardRead));
    assert!(!all_are_correct());
}

#[test]
fn a_primary_that_is_cut_off_answers_only_until_its_lease_ends() {
    let (mut c, object, primary) = cluster();
    c.command(&json!({"prefix": "osd set", "key": "nodown"}));
    c.run(2);
    ask(&mut c, object.clone().stat());
    c.cut_off(primary);
    assert_eq!(answered_by_shards(&mut c, &object.clone().read(0, 3)), 10);
    c.run(20);
    let read = post(&mut c, object.read(0, 3));
    assert!(!c.wait_reply(read, Duration::from_secs(5)));
    c.heal();
    assert_eq!(reply(&mut c, read).data(0), "old");
}

#[test]
fn names_that_are_too_long_are_not_kept() {
    let (mut c, object, primary) = cluster();
    let before = tell(&mut c, primary, &json!({"prefix": "cache status"}));
    let read = ObjectOp { oid: "x".repeat(10_000).into(), ..object }.stat();
    assert_eq!(ask(&mut c, read).result, -ENAMETOOLONG);
    assert_eq!(tell(&mut c, primary, &json!({"prefix": "cache status"})), before);
}

#[test]
fn a_blocklisted_client_cannot_read() {
    let (mut c, object, _) = cluster();
    let addr = sim::World::addr(c.operator, node::Endpoint::Public, 0).sock.unwrap().ip();
    c.command(&json!({"prefix": "osd blocklist", "blocklistop": "add", "addr": addr.to_string()}));
    c.run(5);
    // The second time with the map that says so.
    (0..2).for_each(|_| assert_eq!(ask(&mut c, object.clone().read(0, 3)).result, -ESHUTDOWN));
}
