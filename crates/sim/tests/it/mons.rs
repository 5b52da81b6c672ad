//! Clusters with several monitors: failed leaders, partitions without a majority, and lost stores.

use std::time::Duration;

use serde_json::{Value, json};
use sim::cluster::{Cluster, Plan};

fn cluster(seed: u64, mons: usize) -> Cluster {
    let mut c = Cluster::new(seed, &Plan { mons, ..Plan::default() });
    c.wait_up(3);
    c
}

fn quorum(c: &mut Cluster) -> Vec<String> {
    let reply = c.command(&json!({"prefix": "quorum_status"}));
    let status: Value = serde_json::from_slice(&reply.data).expect("JSON");
    let names = status["quorum_names"].as_array().expect("names");
    names.iter().map(|n| n.as_str().expect("a name").to_owned()).collect()
}

/// Waits until the quorum consists of these monitors.
fn wait_quorum(c: &mut Cluster, names: &[&str]) {
    for _ in 0..60 {
        if quorum(c) == names {
            return;
        }
        c.run(1);
    }
    panic!("the quorum is {:?}, not {names:?}", quorum(c));
}

#[test]
fn three_monitors_serve_a_cluster() {
    let mut c = cluster(1, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.create_pool(4);
    c.wait_clean();
    c.load(true);
    c.run(5);
    c.settle();
    assert!(c.acked() > 50);
}

#[test]
fn a_leader_that_dies_is_replaced_within_three_seconds() {
    for seed in 1..=5 {
        let mut c = cluster(seed, 3);
        c.create_pool(4);
        c.wait_clean();
        c.load(true);
        let leader = c.leader().expect("there is one");
        c.world.crash(c.mons[leader]);
        let before = c.world.now();
        c.command(&json!({"prefix": "osd pool set", "pool": "data", "var": "min_size", "val": "1"}));
        let took = c.world.now() - before;
        assert!(took < Duration::from_secs(3), "seed {seed}: {took:?}");
        c.run(10);
        c.start_all();
        wait_quorum(&mut c, &["a", "b", "c"]);
        c.settle();
    }
}

#[test]
fn a_cluster_finds_its_only_monitor_again_after_a_power_failure() {
    let mut c = cluster(9, 1);
    c.run(10);
    c.world.power_loss(c.mons[0]);
    c.run(1);
    c.world.start(c.mons[0]);
    // Only the monitor can tell the OSDs of a new pool.
    c.create_pool(4);
    assert!(c.becomes_clean(Duration::from_secs(60)), "{}", c.report());
}

#[test]
fn the_manager_answers_a_command_that_its_monitor_could_not_commit() {
    for seed in 1..=5 {
        let mut c = cluster(seed, 3);
        wait_quorum(&mut c, &["a", "b", "c"]);
        let ask = |c: &mut Cluster, mode| c.post_mgr_command(&json!({"prefix": "balancer mode", "mode": mode}));
        let first = ask(&mut c, "none");
        assert!(c.wait_reply(first, Duration::from_secs(10)));
        // All monitors are separated until the leader gives up, and then it may become the leader again.
        let mons = c.mons.clone();
        (0..3).for_each(|n| c.world.cut(&[mons[n]], &[mons[(n + 1) % 3]]));
        let number = ask(&mut c, "upmap");
        c.run(3);
        c.heal();
        assert!(c.wait_reply(number, Duration::from_secs(30)), "seed {seed}");
    }
}

#[test]
fn without_a_majority_nothing_is_answered_and_io_goes_on() {
    let mut c = cluster(2, 3);
    c.create_pool(4);
    c.wait_clean();
    c.load(true);
    c.run(2);
    let leader = c.leader().expect("there is one");
    let (one, other) = (c.mons[(leader + 1) % 3], c.mons[(leader + 2) % 3]);
    c.world.crash(one);
    c.world.crash(other);
    c.run(1);
    let answered = c.answers(&json!({"prefix": "osd tree"}), Duration::from_secs(30));
    assert!(!answered, "a command was answered by one monitor of three");
    let before = c.acked();
    c.run(10);
    assert!(c.acked() > before + 50, "clients that have the maps go on");
    c.start_all();
    c.settle();
}

#[test]
fn a_monitor_whose_store_was_lost_is_taken_in_again() {
    let mut c = cluster(3, 3);
    c.create_pool(4);
    c.wait_clean();
    for n in 0..3 {
        c.world.crash(c.mons[n]);
        c.wipe_mon(n);
        c.run(5);
        c.world.start(c.mons[n]);
        wait_quorum(&mut c, &["a", "b", "c"]);
        let members: Vec<_> = c.world.mons().map(|(_, m)| m.raft().members().len()).collect();
        assert_eq!(members, [3, 3, 3]);
    }
    c.settle();
}

#[test]
fn a_monitor_that_is_far_behind_fetches_the_maps_that_it_lacks() {
    let mut c = cluster(5, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    let behind = c.mons[(c.leader().expect("there is one") + 1) % 3];
    c.world.crash(behind);
    for _ in 0..150 {
        c.command(&json!({"prefix": "osd set", "key": "noout"}));
        c.command(&json!({"prefix": "osd unset", "key": "noout"}));
    }
    c.world.start(behind);
    c.run(2);
    // What it has fetched so far counts after a restart, too.
    c.world.crash(behind);
    c.world.start(behind);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.run(1);
    let maps = |host| {
        let disk = c.world.disk(host).reader();
        let read = |epoch: u32, kind: &str| {
            let oid = types::HObject {
                oid: format!("{kind}.{epoch}").into(),
                pool: -1,
                snap: types::SNAP_HEAD,
                ..Default::default()
            };
            disk.read(os::Coll::Meta, &oid.into(), 0, u64::MAX).expect("the disk can be read")
        };
        (1..=400).map(|epoch| (epoch, read(epoch, "osdmap"), read(epoch, "inc_osdmap"))).collect::<Vec<_>>()
    };
    let all: Vec<_> = c.mons.iter().map(|host| maps(*host)).collect();
    assert!(all[0].iter().filter(|(_, full, inc)| full.is_some() && inc.is_some()).count() > 300);
    assert!(all[0] == all[1] && all[1] == all[2], "the monitors have different maps");
}

#[test]
fn a_majority_may_need_a_monitor_that_is_far_behind() {
    let mut c = cluster(7, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.world.crash(c.mons[2]);
    for _ in 0..150 {
        c.command(&json!({"prefix": "osd set", "key": "noout"}));
        c.command(&json!({"prefix": "osd unset", "key": "noout"}));
    }
    c.world.crash(c.mons[0]);
    c.world.start(c.mons[2]);
    wait_quorum(&mut c, &["b", "c"]);
}

#[test]
fn a_monitor_that_is_removed_goes_and_comes_back_when_it_is_added() {
    let mut c = cluster(4, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.command(&json!({"prefix": "mon rm", "name": "c"}));
    wait_quorum(&mut c, &["a", "b"]);
    c.run(30);
    assert!(!c.world.is_up(c.mons[2]), "it was told that it is not wanted");
    let addr = sim::World::addr(c.mons[2], node::Endpoint::Public, 0).to_string();
    c.command(&json!({"prefix": "mon add", "name": "c", "addr": addr}));
    c.start_all();
    wait_quorum(&mut c, &["a", "b", "c"]);
    // The leader can be removed as well.
    let leader = c.leader().expect("there is one");
    let name = ["a", "b", "c"][leader];
    c.command(&json!({"prefix": "mon rm", "name": name}));
    let left: Vec<&str> = ["a", "b", "c"].into_iter().filter(|n| *n != name).collect();
    wait_quorum(&mut c, &left);
}

#[test]
fn a_clock_that_is_off_is_named_with_its_skew_until_it_is_right_again() {
    let mut c = cluster(6, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.command(&json!({"prefix": "config set", "who": "mon", "name": "mon_timecheck_interval", "value": "5"}));
    let skewed = |c: &mut Cluster| {
        let reply = c.command(&json!({"prefix": "health", "detail": "detail", "format": "json"}));
        let health: Value = serde_json::from_slice(&reply.data).expect("JSON");
        health["checks"].get("MON_CLOCK_SKEW").cloned()
    };
    // The first round started with the default interval of five minutes.
    c.run(310);
    assert_eq!(skewed(&mut c), None);
    c.world.jump_clock(c.mons[2], -2_000_000_000);
    c.run(8);
    let check = skewed(&mut c).expect("it is raised");
    assert_eq!(check["summary"]["message"], "clock skew detected on mon.c");
    let line = check["detail"][0]["message"].as_str().expect("a line");
    assert!(line.starts_with("mon.c clock skew 1.99") || line.starts_with("mon.c clock skew 2s"), "{line}");
    let reply = c.command(&json!({"prefix": "time-sync-status"}));
    let status: Value = serde_json::from_slice(&reply.data).expect("JSON");
    let clocks = &status["time_skew_status"];
    assert_eq!(clocks["c"]["health"], "HEALTH_WARN");
    assert_eq!((&clocks["a"]["health"], &clocks["b"]["health"]), (&json!("HEALTH_OK"), &json!("HEALTH_OK")));
    assert!(clocks["c"]["skew"].as_f64().is_some_and(|s| s < -1.9), "{clocks}");
    assert_eq!(quorum(&mut c), ["a", "b", "c"], "nothing rests on it");
    c.world.jump_clock(c.mons[2], 2_000_000_000);
    c.run(8);
    assert_eq!(skewed(&mut c), None);
}

#[test]
fn seeds_of_faults_at_monitors_break_no_rule() {
    // In 16 and 21, processes stand still. Those after them found bugs: a reply lost after a clock jump, a late reply of a
    // former manager accepted as that of the active one, a command reported as done although a new leader had dropped it,
    // and OSDs that never got new tickets, since the leader's clock was ahead and it had dropped the key of the old ones.
    for seed in (1..=8).chain([16, 21, 530_041, 541_498, 541_721, 542_447, 700_239]) {
        sim::mon_scenario::run(seed, sim::Trace::default(), &mut |_| {});
    }
}

#[test]
fn features_count_the_clients_of_all_monitors() {
    let mut c = cluster(8, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.run(10);
    let connected: usize = c.world.mons().map(|(_, m)| m.clients()).sum();
    assert!(connected > 1, "several clients are connected: {connected}");
    let reply = c.command(&json!({"prefix": "features", "format": "json"}));
    let features: Value = serde_json::from_slice(&reply.data).expect("JSON");
    assert_eq!(features["client"][0]["num"], connected);
    assert_eq!(features["mon"][0]["num"], 3);
}

#[test]
fn no_snapshots_are_made_for_a_monitor_while_it_is_down() {
    let mut c = cluster(7, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.world.crash(c.mons[2]);
    // A new leader does not know which entries it has.
    c.world.crash(c.mons[0]);
    c.world.start(c.mons[0]);
    wait_quorum(&mut c, &["a", "b"]);
    c.world.trace = sim::Trace::keeping(usize::MAX);
    for _ in 0..200 {
        c.command(&json!({"prefix": "osd set", "key": "noout"}));
        c.command(&json!({"prefix": "osd unset", "key": "noout"}));
    }
    c.run(60);
    let snapshots = |c: &Cluster| c.world.trace.lines().filter(|line| line.contains("gets a snapshot")).count();
    assert_eq!(snapshots(&c), 0);
    c.world.start(c.mons[2]);
    wait_quorum(&mut c, &["a", "b", "c"]);
    assert_eq!(snapshots(&c), 1);
}

#[test]
fn a_monitor_that_is_removed_while_it_catches_up_gets_no_vote() {
    let mut c = cluster(3, 3);
    wait_quorum(&mut c, &["a", "b", "c"]);
    c.world.crash(c.mons[2]);
    c.wipe_mon(2);
    c.run(5);
    c.world.trace = sim::Trace::keeping(100);
    c.world.start(c.mons[2]);
    c.world
        .run_while(Duration::from_secs(30), |world| world.trace.lines().any(|line| line.ends_with("is catching up")));
    c.world.cut(&c.mons[2..], &c.mons[..2]);
    c.command(&json!({"prefix": "mon rm", "name": "c"}));
    c.heal();
    c.run(30);
    assert_eq!(c.world.mon(c.mons[0]).expect("it runs").raft().members().len(), 2);
}
