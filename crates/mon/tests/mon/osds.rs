//! OSDs come up, fail, and are taken out.

use messages::{
    Body, MMonCommand, MMonSubscribe, MOSDAlive, MOSDBoot, MOSDFailure, MOSDMarkMeDown, MOSDPGCreated, SubscribeItem,
};
use node::{Endpoint, Input};
use types::EntityName;

use crate::harness::{Cluster, addr, failure, fsid};

fn osd(c: &mut Cluster, id: usize) -> serde_json::Value {
    c.json(r#"{"prefix":"osd dump","format":"json"}"#)["osds"][id].clone()
}

#[test]
fn an_osd_that_boots_is_up_and_in_under_its_host() {
    let mut c = Cluster::with_osds(3);
    let tree = c.ok(r#"{"prefix":"osd tree"}"#);
    for part in ["root default", "host vm", "osd.0", "osd.2", "hdd"] {
        assert!(tree.contains(part), "{tree}");
    }
    let o = osd(&mut c, 1);
    assert_eq!((&o["up"], &o["in"]), (&1.into(), &1.into()));
    assert_eq!(c.ok(r#"{"prefix":"osd ls"}"#), "0\n1\n2\n");
    let crush = c.json(r#"{"prefix":"osd crush tree","format":"json"}"#);
    let weight = crush["nodes"][2]["crush_weight"].as_f64().unwrap();
    assert!((weight - 10.0 / 1024.0).abs() < 1e-4, "{weight}");
}

#[test]
fn a_pool_s_pgs_are_created_by_their_primaries_until_reported() {
    let mut c = Cluster::new();
    let conns: Vec<_> = (0..3).map(|osd| c.boot(osd)).collect();
    let what = [("osd_pg_creates".to_owned(), SubscribeItem { start: 0, flags: 0 })];
    for conn in &conns {
        c.send(*conn, MMonSubscribe { what: what.clone().into(), hostname: String::new() });
        c.received(*conn);
    }
    c.ok(r#"{"prefix":"osd pool create","pool":"p","pg_num":16}"#);
    let mut told = vec![];
    for conn in &conns {
        for body in c.received(*conn) {
            if let Body::MOSDPGCreate2(m) = body {
                told.extend(m.pgs.keys().map(|pg| pg.pgid));
            }
        }
    }
    told.sort();
    assert_eq!(told.len(), 16);
    let pgid = told[0];
    c.send(conns[0], MOSDPGCreated { pgid, ..MOSDPGCreated::default() });
    // A new primary is told of those that are left, and of them only.
    let again = c.boot(0);
    c.send(again, MMonSubscribe { what: what.into(), hostname: String::new() });
    for body in c.received(again) {
        if let Body::MOSDPGCreate2(m) = body {
            assert!(!m.pgs.keys().any(|pg| pg.pgid == pgid));
        }
    }
}

#[test]
fn the_primary_is_told_to_create_a_lost_pg_again() {
    let mut c = Cluster::new();
    let conns: Vec<_> = (0..3).map(|osd| c.boot(osd)).collect();
    let what = [("osd_pg_creates".to_owned(), SubscribeItem { start: 0, flags: 0 })];
    conns.iter().for_each(|conn| {
        c.send(*conn, MMonSubscribe { what: what.clone().into(), hostname: String::new() });
    });
    let told = |c: &mut Cluster| {
        let received = conns.iter().flat_map(|conn| c.received(*conn)).collect::<Vec<_>>();
        let created = received.into_iter().filter_map(|body| match body {
            Body::MOSDPGCreate2(m) => Some(m.pgs.keys().map(|pg| pg.pgid).collect::<Vec<_>>()),
            _ => None,
        });
        created.flatten().collect::<Vec<_>>()
    };
    c.ok(r#"{"prefix":"osd pool create","pool":"p","pg_num":1}"#);
    let pgs = told(&mut c);
    c.send(conns[0], MOSDPGCreated { pgid: pgs[0], ..MOSDPGCreated::default() });
    // The OSDs have newer maps by now.
    c.ok(r#"{"prefix":"osd set","key":"noout"}"#);
    assert_eq!(told(&mut c), []);
    let pgid = pgs[0];
    c.ok(&format!(r#"{{"prefix":"osd force-create-pg","pgid":"{pgid}","yes_i_really_mean_it":true}}"#));
    assert_eq!(told(&mut c), pgs);
}

#[test]
fn an_osd_is_marked_down_by_two_reporters_after_the_grace_and_later_out() {
    let mut c = Cluster::with(&[("mon_osd_down_out_interval", "30")]);
    let conns: Vec<_> = (0..4).map(|osd| c.boot(osd)).collect();
    c.send(conns[0], failure(2, 25, MOSDFailure::FAILED));
    c.pass(2);
    assert_eq!(osd(&mut c, 2)["up"], 1, "one reporter is not enough");
    c.send(conns[1], failure(2, 5, MOSDFailure::FAILED));
    assert_eq!(osd(&mut c, 2)["up"], 1, "not all agree for the whole grace");
    c.pass(20);
    assert_eq!(osd(&mut c, 2)["up"], 0);
    let health = c.ok(r#"{"prefix":"health"}"#);
    assert!(health.contains("1 osds down"), "{health}");
    assert_eq!(osd(&mut c, 2)["in"], 1);
    c.pass(31);
    assert_eq!(osd(&mut c, 2)["in"], 0);
    c.boot(2);
    let o = osd(&mut c, 2);
    assert_eq!((&o["up"], &o["in"]), (&1.into(), &1.into()), "it was taken out by itself, so it comes in again");
}

#[test]
fn a_refused_connection_is_a_failure_at_once_unless_nodown_is_set() {
    let mut c = Cluster::new();
    let conns: Vec<_> = (0..3).map(|osd| c.boot(osd)).collect();
    c.ok(r#"{"prefix":"osd set","key":"nodown"}"#);
    c.send(conns[0], failure(1, 0, MOSDFailure::FAILED | MOSDFailure::IMMEDIATE));
    assert_eq!(osd(&mut c, 1)["up"], 1);
    c.ok(r#"{"prefix":"osd unset","key":"nodown"}"#);
    c.input(node::Input::Reset { conn: conns[1] });
    c.send(conns[0], failure(1, 0, MOSDFailure::FAILED | MOSDFailure::IMMEDIATE));
    assert_eq!(osd(&mut c, 1)["up"], 0);
}

#[test]
fn an_osd_that_stops_is_marked_down_and_gets_a_reply() {
    let mut c = Cluster::new();
    let conns: Vec<_> = (0..3).map(|osd| c.boot(osd)).collect();
    let m = MOSDMarkMeDown {
        fsid: fsid(),
        target_osd: 0,
        target_addrs: addr(7000, 9).into(),
        request_ack: true,
        ..MOSDMarkMeDown::default()
    };
    c.received(conns[0]);
    c.send(conns[0], m);
    assert!(c.received(conns[0]).iter().any(|b| matches!(b, Body::MOSDMarkMeDown(m) if !m.request_ack)));
    assert_eq!(osd(&mut c, 0)["up"], 0);
}

#[test]
fn up_thru_is_recorded_in_the_map() {
    let mut c = Cluster::new();
    let conn = c.boot(0);
    c.send(conn, MOSDAlive { paxos: 3.into(), want: 2 });
    assert!(osd(&mut c, 0)["up_thru"].as_u64().unwrap() >= 2);
}

#[test]
fn a_second_instance_of_an_osd_replaces_the_first() {
    let mut c = Cluster::with_osds(1);
    let conn = c.connect(types::EntityName::osd(0), "osd.0", addr(8000, 10));
    c.send(conn, c.boot_message(0));
    let o = osd(&mut c, 0);
    assert_eq!((&o["up"], &o["public_addr"]), (&1.into(), &"127.0.0.1:8000/10".into()));
}

#[test]
fn a_boot_message_from_before_an_osd_was_last_up_is_ignored() {
    let mut c = Cluster::with_osds(3);
    let earlier = |c: &Cluster, epoch: u64| MOSDBoot { paxos: epoch.into(), ..c.boot_message(0) };
    // The process that is up now is another one.
    let conn = c.connect(EntityName::osd(0), "osd.0", addr(8000, 8));
    c.send(conn, earlier(&c, 1));
    c.pass(1);
    assert_eq!(osd(&mut c, 0)["public_addr"], "127.0.0.1:7000/9");
    // Its own message comes again after it has ended.
    c.ok(r#"{"prefix":"osd down","ids":["0"]}"#);
    let conn = c.connect(EntityName::osd(0), "osd.0", addr(7000, 9));
    c.send(conn, earlier(&c, 1));
    c.pass(1);
    assert_eq!(osd(&mut c, 0)["up"], 0);
    let epoch = c.json(r#"{"prefix":"osd dump","format":"json"}"#)["epoch"].as_u64().unwrap();
    c.send(conn, earlier(&c, epoch));
    assert_eq!(osd(&mut c, 0)["up"], 1);
}

#[test]
fn a_new_osd_has_the_device_class_that_it_is_made_with() {
    let mut c = Cluster::with_osds(1);
    let mut make = |uuid: u8, id: i32, class: &str| {
        let command =
            format!(r#"{{"prefix":"osd new","uuid":"2f9e1c1a-5a5e-4a3c-9f0e-0000000000{uuid:02}","id":"{id}"}}"#);
        let (r, why, _) = c.run_with(&command, format!(r#"{{"crush_device_class":"{class}"}}"#).into());
        let crush = c.json(r#"{"prefix":"osd crush dump"}"#);
        let devices = crush["devices"].as_array().unwrap();
        (r, why, devices.iter().find(|device| device["id"] == id).map(|device| device["class"].clone()))
    };
    let has = |class: &str| (0, String::new(), Some(class.into()));
    assert_eq!(make(10, 1, "nvme"), has("nvme"));
    // As in Ceph: one that exists or replaces a destroyed OSD keeps its class.
    assert_eq!(make(10, 1, "ssd"), has("nvme"));
    assert_eq!(make(11, 2, ""), (0, String::new(), None));
}

#[test]
fn an_osd_with_an_id_that_would_make_maps_huge_is_refused() {
    let mut c = Cluster::with_osds(1);
    for id in [10_000, 2_000_000, i32::MAX] {
        let (r, why, _) =
            c.run(&format!(r#"{{"prefix":"osd new","uuid":"2f9e1c1a-5a5e-4a3c-9f0e-00000000000a","id":"{id}"}}"#));
        assert_eq!(r, -types::errno::ERANGE, "{why}");
        let conn = c.connect(EntityName::osd(id), &format!("osd.{id}"), addr(7100, 9));
        let mut boot = c.boot_message(1);
        boot.sb.whoami = id;
        c.send(conn, boot);
    }
    assert_eq!(c.ok(r#"{"prefix":"osd ls"}"#), "0\n");
}

#[test]
fn an_osd_that_boots_while_it_is_removed_stays_removed() {
    for (remove, is_left) in [("purge", false), ("destroy", true)] {
        let mut c = Cluster::with_osds(3);
        c.ok(r#"{"prefix":"osd down","ids":["2"]}"#);
        let (admin, conn) = (c.client(), c.connect(EntityName::osd(2), "osd.2", addr(7020, 10)));
        let order = |json: String| {
            let m = MMonCommand { paxos: 0.into(), fsid: fsid(), cmd: vec![json], data: bytes::Bytes::new() };
            Input::Message { conn: admin, via: Endpoint::Public, msg: m.into() }
        };
        // While the first change is committed, the others gather.
        let boot = MOSDBoot { paxos: u64::from(c.mon.osdmap().epoch).into(), ..c.boot_message(2) }.into();
        c.input_all([
            order(r#"{"prefix":"osd set","key":"noout"}"#.to_owned()),
            order(format!(r#"{{"prefix":"osd {remove}-actual","id":"2","yes_i_really_mean_it":true}}"#)),
            Input::Message { conn, via: Endpoint::Public, msg: boot },
        ]);
        let up = osd(&mut c, 2)["up"].as_i64();
        assert_eq!(up, is_left.then_some(0), "{remove}");
    }
}

#[test]
fn max_osd_can_shrink_right_after_an_osd_is_removed() {
    let mut c = Cluster::with_osds(3);
    c.ok(r#"{"prefix":"osd down","ids":["2"]}"#);
    let commands = [
        r#"{"prefix":"osd purge-actual","id":"2","yes_i_really_mean_it":true}"#,
        r#"{"prefix":"osd setmaxosd","newmax":2}"#,
    ];
    assert_eq!(c.run_together(&commands.map(|json| (json, bytes::Bytes::new()))), [0, 0]);
    assert_eq!(c.mon.osdmap().max_osd(), 2);
}

#[test]
fn a_client_stays_blocklisted_as_long_as_the_last_request_said() {
    let mut c = Cluster::new();
    for (addr, range) in [("10.0.0.9:0/7", ""), ("10.7.0.0/24", r#","range":"range""#)] {
        let change = |op: &str, secs: u32| {
            format!(r#"{{"prefix":"osd blocklist"{range},"blocklistop":"{op}","addr":"{addr}","expire":{secs}.0}}"#)
        };
        let ls = r#"{"prefix":"osd blocklist ls"}"#;
        c.ok(&change("add", 10));
        c.pass(5);
        c.ok(&change("add", 100));
        c.ok(&change("add", 1));
        c.pass(90);
        assert!(!c.ok(ls).is_empty(), "{addr} was allowed again too early");
        c.pass(15);
        assert_eq!(c.ok(ls), "");
        // The earlier times do not apply to a new entry.
        c.ok(&change("add", 10));
        c.ok(&change("add", 100));
        c.ok(&change("rm", 0));
        assert_eq!(c.ok(ls), "");
        c.ok(&change("add", 10));
        c.pass(15);
        assert_eq!(c.ok(ls), "");
    }
}

#[test]
fn a_client_stays_blocklisted_when_the_clock_jumps() {
    let mut c = Cluster::new();
    for addr in ["10.0.0.9:0/7", r#"10.7.0.0/24","range":"range"#] {
        c.ok(&format!(r#"{{"prefix":"osd blocklist","blocklistop":"add","addr":"{addr}","expire":30.0}}"#));
    }
    let mut listed = |ahead, secs| {
        c.clock_ahead = ahead;
        c.pass(secs);
        c.ok(r#"{"prefix":"osd blocklist ls"}"#).lines().count()
    };
    assert_eq!((listed(0, 5), listed(7200, 20), listed(7200, 10)), (2, 2, 0));
}

#[test]
fn a_network_on_the_blocklist_needs_the_length_of_its_prefix() {
    let mut c = Cluster::new();
    let mut add = |addr: &str| {
        let words = format!(r#""range":"range","blocklistop":"add","addr":"{addr}""#);
        c.run(&format!(r#"{{"prefix":"osd blocklist",{words}}}"#))
    };
    for (addr, why) in [
        ("10.0.0.5", "You specified a range command, but 10.0.0.5:0/0 does not parse as a CIDR range"),
        ("10.0.0.0:7/8", "You specified a range command, but 10.0.0.0:7/8 does not parse as a CIDR range"),
        ("10.0.0.0/33", "Too many bits in range for that protocol!"),
        ("[fd00::]:0/129", "Too many bits in range for that protocol!"),
    ] {
        assert_eq!(add(addr), (-22, why.to_owned(), String::new()), "{addr}");
    }
    assert_eq!((add("10.0.0.0/8").0, add("[fd00::]:0/8").0), (0, 0));
}

#[test]
fn an_osd_that_is_marked_out_and_in_keeps_its_weight() {
    let mut c = Cluster::with_osds(3);
    c.ok(r#"{"prefix":"osd reweight","id":"1","weight":0.5}"#);
    c.ok(r#"{"prefix":"osd out","ids":["1"]}"#);
    assert_eq!(osd(&mut c, 1)["weight"], 0.0);
    c.ok(r#"{"prefix":"osd in","ids":["1"]}"#);
    assert_eq!(osd(&mut c, 1)["weight"], 0.5);
}

#[test]
fn an_osd_that_says_that_it_has_the_last_possible_map_is_answered() {
    let mut c = Cluster::with_osds(3);
    let conn = c.boot(0);
    let mut boot = c.boot_message(0);
    boot.sb.current_epoch = u32::MAX;
    c.send(conn, boot);
    c.ok(r#"{"prefix":"osd down","ids":["2"]}"#);
    c.send(conn, MOSDFailure { epoch: u32::MAX, ..failure(2, 30, MOSDFailure::FAILED) });
    assert_eq!(c.ok(r#"{"prefix":"osd ls"}"#), "0\n1\n2\n");
}

#[test]
fn flags_are_set_on_the_osds_that_exist_and_the_rest_is_named() {
    let mut c = Cluster::with_osds(2);
    let mut add = |ids: &str| {
        let (r, rs, _) = c.run(&format!(r#"{{"prefix":"osd add-noup","ids":{ids}}}"#));
        (r, rs)
    };
    let unknown = |who: &str| format!("unable to parse osd id or crush node or device class: \"{who}\". ");
    assert_eq!(add(r#"["1234567"]"#), (-22, unknown("1234567")));
    assert_eq!(add(r#"["0","nosuch","7"]"#), (0, unknown("nosuch") + "osd.7 does not exist. "));
    assert_eq!(add(r#"["7"]"#), (0, "osd.7 does not exist. ".to_owned()));
    assert!(osd(&mut c, 0)["state"].to_string().contains("noup"));
    let too_large = "osd id 1234567 is too largeinvalid osd id-34".to_owned();
    assert_eq!(c.run(r#"{"prefix":"osd out","ids":["1234567"]}"#), (-22, too_large, String::new()));
}

#[test]
fn an_osd_with_newer_maps_is_marked_down_but_not_another_process_with_its_id() {
    let mut c = Cluster::new();
    let own = c.boot(0);
    let mut ahead = c.boot_message(0);
    ahead.sb.current_epoch = 1000;
    let other = c.connect(EntityName::osd(0), "osd.0", addr(7100, 10));
    c.send(other, ahead.clone());
    assert_eq!(osd(&mut c, 0)["up"], 1);
    c.send(own, ahead);
    assert_eq!(osd(&mut c, 0)["up"], 0);
}
