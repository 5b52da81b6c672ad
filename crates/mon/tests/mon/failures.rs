//! Whose word counts when an OSD is said to be down, and what keeps an OSD up, in or out.

use std::time::Duration;

use messages::{MOSDBeacon, MOSDBoot, MOSDFailure, MPGStats};
use node::{ConnId, Input};
use types::{EntityName, OsdId};

use crate::harness::{Cluster, addr, failure};

const FAILED: u8 = MOSDFailure::FAILED;
const REFUSED: u8 = MOSDFailure::FAILED | MOSDFailure::IMMEDIATE;
const ISOLATED: u8 = MOSDFailure::FAILED | MOSDFailure::ISOLATED;

fn field(c: &mut Cluster, id: OsdId, name: &str) -> i64 {
    let dump = c.json(r#"{"prefix":"osd dump","format":"json"}"#);
    dump["osds"][id as usize][name].as_i64().unwrap()
}

fn up(c: &mut Cluster, id: OsdId) -> bool {
    field(c, id, "up") == 1
}

/// OSDs, two on each host, and their sessions.
fn cluster(osds: i32, options: &[(&str, &str)]) -> (Cluster, Vec<ConnId>) {
    let mut c = Cluster::with(options);
    let conns = (0..osds).map(|osd| boot(&mut c, osd, 0)).collect();
    (c, conns)
}

/// Boots as a process that first came up in this epoch, or not yet (0).
fn boot(c: &mut Cluster, osd: OsdId, boot_epoch: u32) -> ConnId {
    let conn = c.connect(EntityName::osd(osd), &format!("osd.{osd}"), addr(7000 + osd as u16 * 4, 9));
    let mut m: MOSDBoot = c.boot_message(osd);
    m.metadata.insert("hostname".into(), format!("h{}", osd / 2));
    m.boot_epoch = boot_epoch;
    c.send(conn, m);
    conn
}

fn beacon(c: &mut Cluster, conn: ConnId) {
    c.send(conn, MOSDBeacon { osd_beacon_report_interval: 5, ..MOSDBeacon::default() });
}

#[test]
fn reporters_in_the_same_place_count_once() {
    let (mut c, conns) = cluster(6, &[("mon_osd_reporter_subtree_level", "host")]);
    c.send(conns[2], failure(0, 25, FAILED));
    c.send(conns[3], failure(0, 25, FAILED));
    c.pass(3);
    assert!(up(&mut c, 0), "two OSDs of one host are one witness");
    c.send(conns[4], failure(0, 25, FAILED));
    assert!(!up(&mut c, 0));
    let log = c.ok(r#"{"prefix":"log last","num":20}"#);
    let line =
        "osd.0 failed (root=default,host=h0) (2 reporters from different host after 25.000000 >= grace 20.000000)";
    assert!(log.contains(line), "{log}");
}

#[test]
fn an_osd_whose_port_another_one_has_is_down() {
    let (mut c, _) = cluster(4, &[]);
    // After a power failure of its host, osd.1 is the first to start, and gets a port of osd.0, whose disk is broken.
    let conn = c.connect(EntityName::osd(1), "osd.1", addr(7002, 10));
    let mut m: MOSDBoot = c.boot_message(1);
    m.cluster_addrs = addr(7030, 10).into();
    c.send(conn, m);
    c.pass(1);
    assert_eq!([0, 1, 2, 3].map(|osd| up(&mut c, osd)), [false, true, true, true]);
    let log = c.ok(r#"{"prefix":"log last","num":20}"#);
    assert!(log.contains("osd.0 failed (root=default,host=h0) (osd.1 has its port)"), "{log}");
}

#[test]
fn a_late_boot_does_not_end_the_osd_that_has_got_its_port_since() {
    let (mut c, _) = cluster(4, &[]);
    let conn = c.connect(EntityName::osd(0), "osd.0", addr(7014, 10));
    let mut m: MOSDBoot = c.boot_message(0);
    (m.cluster_addrs, m.paxos.version) = (addr(7030, 10).into(), field(&mut c, 3, "up_from") as u64 - 1);
    c.send(conn, m);
    c.pass(1);
    assert!(up(&mut c, 3));
}

#[test]
fn only_an_osd_that_starts_is_added_to_the_crush_map() {
    let (mut c, _) = cluster(3, &[]);
    let first_up = field(&mut c, 0, "up_from") as u32;
    let epoch = |c: &mut Cluster| c.json(r#"{"prefix":"osd dump","format":"json"}"#)["epoch"].as_u64().unwrap() as u32;
    let row = |c: &mut Cluster, boot_epoch: &dyn Fn(&mut Cluster) -> u32| {
        c.ok(r#"{"prefix":"osd crush rm-device-class","ids":["osd.0"]}"#);
        c.ok(r#"{"prefix":"osd crush rm","name":"osd.0"}"#);
        c.ok(r#"{"prefix":"osd down","ids":["osd.0"]}"#);
        let boot_epoch = boot_epoch(c);
        boot(c, 0, boot_epoch);
        assert!(up(c, 0));
        let tree = c.json(r#"{"prefix":"osd tree","format":"json"}"#);
        let rows = ["nodes", "stray"].into_iter().flat_map(|list| tree[list].as_array().unwrap().clone());
        let row = rows.into_iter().find(|row| row["id"] == 0).unwrap();
        (row["crush_weight"] != 0, row["device_class"].as_str().unwrap_or_default().to_owned())
    };
    let added = (true, "hdd".to_owned());
    assert_eq!(row(&mut c, &|_| first_up), (false, String::new()), "it was marked down by mistake");
    assert_eq!(row(&mut c, &|_| 0), added, "its process was started again");
    assert_eq!(row(&mut c, &epoch), added, "version d83a904 always names the epoch of its map");
}

#[test]
fn a_withdrawn_report_does_not_count() {
    let (mut c, conns) = cluster(4, &[]);
    c.send(conns[1], failure(0, 19, FAILED));
    c.send(conns[1], failure(0, 0, 0));
    c.send(conns[2], failure(0, 25, FAILED));
    c.pass(10);
    assert!(up(&mut c, 0));
}

#[test]
fn isolated_reporters_do_not_count_against_an_osd_that_sends_something() {
    let (mut c, conns) = cluster(6, &[]);
    c.pass(60);
    // Host h2 is cut off. Its OSDs see nobody, the others do not see them.
    for second in 0..30 {
        for conn in &conns {
            beacon(&mut c, *conn);
        }
        for cut_off in [4, 5] {
            for healthy in 0..4 {
                c.send(conns[cut_off], failure(healthy, 20 + second, ISOLATED));
            }
        }
        c.pass(1);
    }
    for osd in 0..6 {
        assert!(up(&mut c, osd), "osd.{osd}");
    }
    c.send(conns[0], failure(4, 25, FAILED));
    c.send(conns[1], failure(4, 25, FAILED));
    assert!(!up(&mut c, 4), "the others' word counts");
}

#[test]
fn earlier_reports_of_an_isolated_reporter_do_not_count_either() {
    let (mut c, conns) = cluster(6, &[]);
    c.pass(60);
    c.send(conns[4], failure(0, 19, FAILED));
    c.send(conns[4], failure(1, 19, ISOLATED));
    beacon(&mut c, conns[0]);
    c.send(conns[5], failure(0, 20, ISOLATED));
    for _ in 0..30 {
        beacon(&mut c, conns[0]);
        c.pass(1);
    }
    assert!(up(&mut c, 0));
}

#[test]
fn if_most_osds_have_died_the_reports_of_the_others_count() {
    let (mut c, conns) = cluster(6, &[]);
    c.pass(60);
    for _ in 0..28 {
        conns[..2].iter().for_each(|conn| beacon(&mut c, *conn));
        c.pass(1);
    }
    for dead in 2..6 {
        for reporter in &conns[..2] {
            c.send(*reporter, failure(dead, 26, ISOLATED));
        }
        assert!(!up(&mut c, dead), "osd.{dead} has said nothing to anybody");
    }
}

#[test]
fn a_refused_connection_marks_an_osd_down_if_its_session_has_ended_or_others_confirm_it() {
    let (mut c, conns) = cluster(6, &[]);
    c.send(conns[2], failure(0, 0, REFUSED));
    assert!(up(&mut c, 0), "it has a session with us: a firewall between two hosts refuses as well");
    c.input(Input::Reset { conn: conns[0] });
    assert!(!up(&mut c, 0));
    c.send(conns[2], failure(1, 0, REFUSED));
    assert!(up(&mut c, 1));
    c.send(conns[4], failure(1, 0, REFUSED));
    c.pass(1);
    assert!(!up(&mut c, 1), "two say so");
    // Its host was started anew, and the session here did not notice.
    c.send(conns[2], failure(3, 0, REFUSED));
    c.pass(7);
    assert!(up(&mut c, 3));
    c.pass(2);
    assert!(!up(&mut c, 3));
    let log = c.ok(r#"{"prefix":"log last","num":30}"#);
    assert!(log.contains("osd.0 failed (root=default,host=h0) (connection refused reported by osd.2)"), "{log}");
}

#[test]
fn an_osd_that_is_refused_to_others_and_still_connected_may_answer_clients() {
    let (mut c, conns) = cluster(6, &[]);
    let dead_epoch = |c: &Cluster, osd| c.mon.osdmap().xinfo(osd).dead_epoch;
    c.send(conns[2], failure(0, 0, REFUSED));
    c.send(conns[4], failure(0, 0, REFUSED));
    c.pass(1);
    assert_eq!((up(&mut c, 0), dead_epoch(&c, 0)), (false, 0));
    c.send(conns[2], failure(1, 0, REFUSED));
    c.send(conns[4], failure(1, 0, REFUSED));
    c.input(Input::Reset { conn: conns[1] });
    assert!(!up(&mut c, 1) && dead_epoch(&c, 1) > 0);
}

#[test]
fn an_operator_can_declare_an_osd_dead_whether_it_is_up_or_down() {
    let mut c = Cluster::with_osds(2);
    let is_dead = |c: &Cluster, osd| c.mon.osdmap().xinfo(osd).dead_epoch > c.mon.osdmap().info(osd).up_from;
    c.ok(r#"{"prefix": "osd down", "ids": ["1"], "definitely_dead": true}"#);
    c.ok(r#"{"prefix": "osd down", "ids": ["0"]}"#);
    assert!(is_dead(&c, 1) && !is_dead(&c, 0));
    c.ok(r#"{"prefix": "osd down", "ids": ["0"], "definitely_dead": true}"#);
    assert!(is_dead(&c, 0));
}

#[test]
fn an_osd_can_be_stopped_whether_it_is_up_or_down() {
    let mut c = Cluster::with_osds(2);
    c.ok(r#"{"prefix": "osd down", "ids": ["0"]}"#);
    let stop = r#"{"prefix": "osd stop", "ids": ["0", "1"]}"#;
    assert_eq!(c.run(stop).1, "stop down osd.0. stop osd.1. ");
    assert_eq!(c.run(stop).1, "osd.0 is already stopped. osd.1 is already stopped. ");
    assert!(!up(&mut c, 1));
}

#[test]
fn only_a_new_process_of_a_stopped_osd_may_boot() {
    let mut c = Cluster::with_osds(1);
    let conn = c.boot(0);
    c.ok(r#"{"prefix": "osd stop", "ids": ["0"]}"#);
    c.send(conn, messages::MOSDBoot { boot_epoch: c.mon.osdmap().up_from(0), ..c.boot_message(0) });
    assert!(!up(&mut c, 0));
    c.boot(0);
    assert!(up(&mut c, 0));
}

#[test]
fn an_osd_that_has_not_connected_to_a_new_leader_may_answer_clients() {
    let mut c = cluster(4, &[]).0.restart();
    let reporter = c.connect(EntityName::osd(2), "osd.2", addr(7008, 9));
    c.send(reporter, failure(0, 0, REFUSED));
    c.pass(7);
    assert_eq!((up(&mut c, 0), c.mon.osdmap().xinfo(0).dead_epoch), (false, 0));
}

/// A firewall between two hosts refuses connections for as long as it is there.
#[test]
fn a_refused_connection_does_not_mark_an_osd_down_that_is_connected_to_another_monitor() {
    let (mut c, conns) = cluster(4, &[]);
    c.report(0, MPGStats::default());
    c.input(Input::Reset { conn: conns[0] });
    c.send(conns[2], failure(0, 0, REFUSED));
    for _ in 0..4 {
        assert!(up(&mut c, 0), "it has a session with the manager");
        c.pass(5);
        c.report(0, MPGStats::default());
    }
    c.input(Input::Reset { conn: ConnId(10_000) });
    assert!(!up(&mut c, 0));
}

#[test]
fn a_monitor_that_stood_still_hears_osds_before_it_marks_them_down() {
    let (mut c, conns) = cluster(4, &[("mon_osd_report_timeout", "30")]);
    c.send(conns[2], failure(0, 0, REFUSED));
    c.mono += Duration::from_secs(100);
    // The others' messages are read first, and those of osd.0 a little later.
    conns[1..].iter().for_each(|conn| beacon(&mut c, *conn));
    c.input(Input::Wake);
    assert!(up(&mut c, 0));
    c.pass(1);
    beacon(&mut c, conns[0]);
    c.pass(20);
    assert!(up(&mut c, 0));
    // If it really is dead, it is marked down a little later.
    c.send(conns[2], failure(1, 0, REFUSED));
    c.mono += Duration::from_secs(100);
    c.pass(7);
    assert!(up(&mut c, 1));
    c.pass(3);
    assert!(!up(&mut c, 1));
}

#[test]
fn failures_that_were_withdrawn_while_a_monitor_stood_still_do_not_count() {
    let (mut c, conns) = cluster(4, &[]);
    c.mono += Duration::from_secs(60);
    c.send(conns[1], failure(0, 25, FAILED));
    c.send(conns[2], failure(0, 25, FAILED));
    c.send(conns[1], failure(0, 0, 0));
    c.send(conns[2], failure(0, 0, 0));
    c.pass(5);
    assert!(up(&mut c, 0));
    c.mono += Duration::from_secs(60);
    c.send(conns[1], failure(0, 25, FAILED));
    c.send(conns[2], failure(0, 25, FAILED));
    c.pass(2);
    assert!(!up(&mut c, 0));
}

#[test]
fn an_osd_that_was_wrongly_marked_down_before_has_more_time() {
    let (mut c, mut conns) = cluster(4, &[]);
    let first_up = field(&mut c, 0, "up_from") as u32;
    let report = |c: &mut Cluster, conns: &[ConnId], secs: i32| {
        c.send(conns[2], failure(0, secs, FAILED));
        c.send(conns[3], failure(0, secs, FAILED));
    };
    report(&mut c, &conns, 21);
    assert!(!up(&mut c, 0));
    c.pass(100);
    // Its process has run all the time.
    conns[0] = boot(&mut c, 0, first_up);
    assert!(up(&mut c, 0));
    report(&mut c, &conns, 22);
    assert!(up(&mut c, 0), "0.3 of 30 s of lagging are granted");
    report(&mut c, &conns, 0);
    c.pass(10);
    assert!(!up(&mut c, 0));
}

#[test]
fn an_osd_without_beacons_is_marked_down_after_the_report_timeout() {
    let (mut c, conns) = cluster(3, &[("mon_osd_report_timeout", "30")]);
    for _ in 0..28 {
        conns[1..].iter().for_each(|conn| beacon(&mut c, *conn));
        c.pass(1);
    }
    assert!(up(&mut c, 0));
    conns[1..].iter().for_each(|conn| beacon(&mut c, *conn));
    c.pass(5);
    assert!(!up(&mut c, 0) && up(&mut c, 1) && up(&mut c, 2));
}

fn kill(c: &mut Cluster, conns: &[ConnId], osd: usize) {
    c.input(Input::Reset { conn: conns[osd] });
    let by = (0..conns.len()).rev().find(|o| *o != osd).unwrap();
    c.send(conns[by], failure(osd as OsdId, 0, REFUSED));
    assert!(!up(c, osd as OsdId));
}

const OUT: [(&str, &str); 2] = [("mon_osd_down_out_interval", "10"), ("mon_osd_min_up_ratio", "0")];

#[test]
fn a_whole_host_that_is_down_stays_in_with_the_subtree_limit() {
    let (mut c, conns) = cluster(6, &[OUT[0], OUT[1], ("mon_osd_down_out_subtree_limit", "host")]);
    kill(&mut c, &conns, 0);
    kill(&mut c, &conns, 1);
    c.pass(25);
    assert_eq!((field(&mut c, 0, "in"), field(&mut c, 1, "in")), (1, 1));
    boot(&mut c, 1, 0);
    c.pass(8);
    assert_eq!(field(&mut c, 0, "in"), 1, "the time begins anew");
    c.pass(5);
    assert_eq!(field(&mut c, 0, "in"), 0, "one OSD is no host");
}

#[test]
fn if_all_osds_are_down_none_is_marked_out() {
    let (mut c, conns) = cluster(4, &OUT);
    (0..3).for_each(|osd| kill(&mut c, &conns, osd));
    c.pass(1);
    c.ok(r#"{"prefix":"osd down","ids":["3"]}"#);
    c.pass(25);
    assert_eq!(field(&mut c, 0, "in"), 1, "the default limit is a rack; what is above it counts as well");
}

#[test]
fn no_more_are_marked_out_than_the_ratio_allows() {
    let (mut c, conns) = cluster(6, &[OUT[0], OUT[1], ("mon_osd_min_in_ratio", "0.75")]);
    [0, 2, 4].into_iter().for_each(|osd| kill(&mut c, &conns, osd));
    c.pass(30);
    let out = (0..6).filter(|osd| field(&mut c, *osd, "in") == 0).count();
    assert_eq!(out, 2, "with four of six in, the ratio is below 0.75");
}

#[test]
fn flags_apply_to_the_cluster_an_osd_a_host_or_a_class() {
    for (set, unset) in [
        (r#"{"prefix":"osd set","key":"noout"}"#, r#"{"prefix":"osd unset","key":"noout"}"#),
        (r#"{"prefix":"osd add-noout","ids":["0"]}"#, r#"{"prefix":"osd rm-noout","ids":["osd.0"]}"#),
        (
            r#"{"prefix":"osd set-group","flags":"noout","who":["h0"]}"#,
            r#"{"prefix":"osd unset-group","flags":"noout","who":["h0"]}"#,
        ),
        (
            r#"{"prefix":"osd set-group","flags":"noout,nodown","who":["hdd"]}"#,
            r#"{"prefix":"osd unset-group","flags":"noout,nodown","who":["hdd"]}"#,
        ),
    ] {
        let (mut c, conns) = cluster(6, &OUT);
        kill(&mut c, &conns, 0);
        c.ok(set);
        c.pass(20);
        assert_eq!(field(&mut c, 0, "in"), 1, "{set}");
        c.ok(unset);
        c.pass(2);
        assert_eq!(field(&mut c, 0, "in"), 0, "{unset}");
    }
}

#[test]
fn nodown_noup_and_noin_are_respected() {
    let (mut c, conns) = cluster(6, &OUT);
    c.ok(r#"{"prefix":"osd set-group","flags":"nodown","who":["h0"]}"#);
    c.input(Input::Reset { conn: conns[0] });
    c.send(conns[2], failure(0, 0, REFUSED));
    c.send(conns[2], failure(1, 30, FAILED));
    c.send(conns[4], failure(1, 30, FAILED));
    c.pass(2);
    assert!(up(&mut c, 0) && up(&mut c, 1));
    c.ok(r#"{"prefix":"osd unset-group","flags":"nodown","who":["h0"]}"#);
    c.pass(1);
    assert!(!up(&mut c, 0) && !up(&mut c, 1));
    c.pass(15);
    assert_eq!(field(&mut c, 0, "in"), 0);
    c.ok(r#"{"prefix":"osd set-group","flags":"noup","who":["hdd"]}"#);
    boot(&mut c, 0, 0);
    assert!(!up(&mut c, 0));
    c.ok(r#"{"prefix":"osd unset-group","flags":"noup","who":["hdd"]}"#);
    c.ok(r#"{"prefix":"osd add-noin","ids":["0"]}"#);
    boot(&mut c, 0, 0);
    assert!(up(&mut c, 0));
    assert_eq!(field(&mut c, 0, "in"), 0);
}

#[test]
fn no_command_makes_a_host_so_heavy_that_it_gets_all_the_data() {
    let (mut c, _) = cluster(3, &[]);
    c.ok(r#"{"prefix":"osd crush set","id":0,"weight":20000,"args":["host=large","root=default"]}"#);
    let (r, status, _) = c.run(r#"{"prefix":"osd crush set","id":1,"weight":20000,"args":["host=large"]}"#);
    assert!(r == -75 && status.contains("too heavy"), "{r}: {status}");
}
