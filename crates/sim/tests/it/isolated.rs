//! A host that reaches the monitors but not the other hosts must not affect those.

use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::{Cluster, Plan, PoolPlan};

/// Isolates two of six OSDs from the others; `ways` selects the directions.
fn cut_a_host_off(seed: u64, ways: [bool; 2]) {
    let mut plan = Plan { osds: 6, clients: 1, model_disks: true, ..Plan::default() };
    for (option, value) in [("osd_heartbeat_grace", "6"), ("osd_heartbeat_interval", "1")] {
        plan.options.push((option.into(), value.into()));
    }
    let mut c = Cluster::new(seed, &plan);
    c.wait_up(6);
    c.create_pool(8);
    c.wait_clean();
    c.load(true);
    c.run(60);
    for n in 4..6 {
        for other in 0..4 {
            let (inside, outside) = (c.osds[n], c.osds[other]);
            if ways[0] {
                c.world.cut_one_way(&[inside], &[outside]);
            }
            if ways[1] {
                c.world.cut_one_way(&[outside], &[inside]);
            }
        }
    }
    for _ in 0..12 {
        c.run(3);
        let reply = c.command(&json!({"prefix": "osd dump", "format": "json"}));
        let dump: serde_json::Value = serde_json::from_slice(&reply.data).unwrap();
        for osd in 0..4 {
            let o = &dump["osds"][osd];
            assert_eq!((&o["up"], &o["down_at"]), (&1.into(), &0.into()), "seed {seed} {ways:?}: osd.{osd} is healthy");
        }
    }
    let reply = c.command(&json!({"prefix": "osd dump", "format": "json"}));
    let dump: serde_json::Value = serde_json::from_slice(&reply.data).unwrap();
    for osd in 4..6 {
        let o = &dump["osds"][osd];
        assert_eq!(o["up"], 0, "seed {seed} {ways:?}: osd.{osd} is cut off, and stays down while it is");
        assert!(o["up_from"].as_u64() < o["down_at"].as_u64());
    }
    c.heal();
    c.wait_up(6);
    c.settle();
}

#[test]
fn no_healthy_osd_is_marked_down_for_an_isolated_host() {
    for (seed, ways) in [(1, [true, true]), (2, [true, false]), (3, [false, true]), (4, [true, true])] {
        cut_a_host_off(4_200 + seed, ways);
    }
}

#[test]
fn writes_that_wait_for_a_silent_replica_do_not_stop_the_other_pgs_of_their_primary() {
    for seed in 4_400..4_404 {
        let mut plan = Plan { osds: 3, clients: 1, model_disks: true, ..Plan::default() };
        for (option, value) in [("osd_client_message_cap", "4"), ("osd_heartbeat_grace", "20")] {
            plan.options.push((option.into(), value.into()));
        }
        let mut c = Cluster::new(seed, &plan);
        c.wait_up(3);
        c.create_pool_as(&PoolPlan { size: 2, min_size: 1, pg_num: 32 });
        c.wait_clean();
        let Reply::Pool(pool) = c.ask(Request::FindPool(Cluster::pool_name(0))) else { panic!("no pool") };
        let [stuck, healthy] = [[0, 2], [0, 1]].map(|acting| {
            let is_there = |name: &String| {
                let reply = c.command(&json!({"prefix": "osd map", "pool": "data", "object": name, "format": "json"}));
                serde_json::from_slice::<serde_json::Value>(&reply.data).unwrap()["acting"] == json!(acting)
            };
            (0..200).map(|n| format!("o{n}")).find(is_there).unwrap()
        });
        let write = |name: &String| Request::Op(Box::new(ObjectOp::new(pool, name.clone()).write(0, "x".into())));
        c.cut_off(2);
        let waiting = [(); 6].map(|()| c.post(write(&stuck)));
        let other = c.post(write(&healthy));
        assert!(c.wait_reply(other, std::time::Duration::from_secs(4)), "seed {seed}");
        assert!(waiting.into_iter().all(|write| c.wait_reply(write, std::time::Duration::from_secs(90))));
    }
}

fn up_osds(c: &mut Cluster) -> u64 {
    let reply = c.command(&json!({"prefix": "osd stat", "format": "json"}));
    let stat: serde_json::Value = serde_json::from_slice(&reply.data).unwrap();
    stat["num_up_osds"].as_u64().unwrap()
}

/// Measures the time from the death of an OSD to the map that marks it down.
#[test]
fn a_killed_osd_is_down_at_once_and_a_frozen_one_soon_after_the_grace() {
    for (interval, grace) in [("6", "20"), ("1", "6")] {
        let mut plan = Plan { osds: 3, clients: 1, model_disks: true, ..Plan::default() };
        for (option, value) in [("osd_heartbeat_grace", grace), ("osd_heartbeat_interval", interval)] {
            plan.options.push((option.into(), value.into()));
        }
        plan.options.push(("mon_osd_adjust_heartbeat_grace".into(), "false".into()));
        let mut c = Cluster::new(4_300, &plan);
        c.wait_up(3);
        c.create_pool(8);
        c.wait_clean();
        c.run(30);
        let took = |c: &mut Cluster, up: u64| {
            let began = c.world.now();
            while up_osds(c) > up {
                c.world.run_for(std::time::Duration::from_millis(50));
            }
            (c.world.now() - began).as_secs_f64()
        };
        c.kill_osd(1);
        let killed = took(&mut c, 2);
        assert!(killed < 1.5, "killed: {killed} s");
        c.start_osd(1);
        c.wait_up(3);
        c.wait_clean();
        c.run(30);
        // For its peers, a host without power looks like a frozen one.
        c.cut_off(2);
        let frozen = took(&mut c, 2);
        assert!(frozen < grace.parse::<f64>().unwrap() + 2.0, "frozen: {frozen} s with a grace of {grace} s");
        c.heal();
        c.wait_up(3);
    }
}

/// The refused OSDs are connected to different monitors, of which each becomes the leader once.
#[test]
fn a_firewall_between_two_hosts_marks_no_osd_down_whoever_leads_the_monitors() {
    let mut plan = Plan { mons: 3, osds: 4, clients: 1, model_disks: true, ..Plan::default() };
    plan.options.push(("mon_osd_min_down_reporters".into(), "2".into()));
    let mut c = Cluster::new(4_400, &plan);
    c.wait_up(4);
    c.run(30);
    c.world.refuse(c.osds[0], c.osds[1]);
    for _ in 0..3 {
        c.run(30);
        let leader = c.mons[c.leader().expect("there is one")];
        c.world.crash(leader);
        c.run(10);
        c.world.start(leader);
    }
    // A leader that stands still is replaced.
    let leader = c.mons[c.leader().expect("there is one")];
    c.world.pause(leader, std::time::Duration::from_secs(9));
    c.run(30);
    let reply = c.command(&json!({"prefix": "osd dump", "format": "json"}));
    let dump: serde_json::Value = serde_json::from_slice(&reply.data).unwrap();
    for osd in dump["osds"].as_array().expect("a list") {
        assert_eq!((&osd["up"], &osd["down_at"]), (&1.into(), &0.into()), "{osd}");
    }
}

#[test]
fn a_single_monitor_that_stood_still_marks_no_osd_down_that_another_one_cannot_reach() {
    for seed in 0..4 {
        let mut plan = Plan { osds: 4, clients: 1, model_disks: true, ..Plan::default() };
        plan.options.push(("mon_osd_min_down_reporters".into(), "2".into()));
        let mut c = Cluster::new(4_500 + seed, &plan);
        c.wait_up(4);
        c.run(30);
        c.world.refuse(c.osds[0], c.osds[1]);
        c.world.run_for(std::time::Duration::from_millis(300 * (seed + 1)));
        c.world.pause(c.mons[0], std::time::Duration::from_secs(7 + seed));
        c.run(30);
        assert_eq!(up_osds(&mut c), 4);
        let reply = c.command(&json!({"prefix": "osd dump", "format": "json"}));
        let dump: serde_json::Value = serde_json::from_slice(&reply.data).unwrap();
        assert!((0..4).all(|osd| dump["osds"][osd]["down_at"] == 0), "seed {seed}: {}", dump["osds"]);
    }
}

/// If the OSD were taken for dead, its PGs would not wait for its leases, and the simulator would find two primaries.
#[test]
fn an_osd_behind_a_firewall_that_stands_still_while_the_monitor_restarts_is_down_but_not_dead() {
    let mut c = Cluster::new(4_600, &Plan { osds: 4, clients: 1, model_disks: true, ..Plan::default() });
    c.wait_up(4);
    c.create_pool(8);
    c.run(30);
    c.world.refuse(c.osds[0], c.osds[1]);
    c.run(7);
    c.world.pause(c.osds[0], std::time::Duration::from_secs(40));
    c.world.crash(c.mons[0]);
    c.world.start(c.mons[0]);
    c.run(12);
    assert_eq!(up_osds(&mut c), 3);
}

#[test]
fn osds_that_cannot_reach_each_other_stop_queueing_messages_and_go_on_afterwards() {
    let mut c = Cluster::new(3, &Plan { osds: 3, clients: 2, model_disks: true, ..Plan::default() });
    c.wait_up(3);
    c.create_pool(8);
    c.wait_clean();
    c.command(&json!({"prefix": "osd set", "key": "nodown"}));
    c.load(true);
    c.run(2);
    c.world.cut(&[c.osds[2]], &c.osds[..2]);
    c.run(600);
    c.load(false);
    c.world.trace = sim::Trace::keeping(usize::MAX);
    c.heal();
    c.run(30);
    let leases = c.world.trace.lines().filter(|line| line.contains("osd.2: ") && line.contains("MOSDPGLease ")).count();
    assert!((1..200).contains(&leases), "{leases}");
    c.more_writes(100);
    c.settle();
}
