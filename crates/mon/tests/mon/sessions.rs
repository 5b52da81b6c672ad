//! Clients come in, learn the maps, and hear of changes.

use std::assert_matches;

use bytes::Bytes;
use messages::{Body, MMonGetMap, MMonGetOSDMap, MMonGetVersion, MMonSubscribe, MPing, SubscribeItem};
use node::{AuthReply, ConnId, Endpoint, Input};
use types::MonMap;

use crate::harness::{Cluster, addr, fsid, setup};

fn subscribe(items: &[(&str, u64, u8)]) -> MMonSubscribe {
    let what = items.iter().map(|(w, start, flags)| ((*w).to_owned(), SubscribeItem { start: *start, flags: *flags }));
    MMonSubscribe { what: what.collect(), hostname: "vm".to_owned() }
}

fn add_epochs(c: &mut Cluster, count: u32) {
    for verb in ["set", "unset"].into_iter().cycle().take(count as usize) {
        c.ok(&format!(r#"{{"prefix":"osd {verb}","key":"noout"}}"#));
    }
}

#[test]
fn a_new_client_gets_an_id_a_monmap_and_its_settings() {
    let mut c = Cluster::new();
    // As recorded: mode 10, client, "admin", no global id yet.
    let payload = Bytes::from_static(b"\x0a\x08\0\0\0\x05\0\0\0admin\0\0\0\0\0\0\0\0");
    c.input(Input::Auth {
        conn: ConnId(99),
        via: Endpoint::Public,
        peer_type: 8,
        method: 1,
        payload,
        more: false,
        secure: false,
        from: crate::harness::CLIENT_IP,
    });
    let AuthReply::Done { global_id, .. } = &c.auth[0].1 else { panic!("{:?}", c.auth) };
    assert!(*global_id > 4000);
    let conn = c.client();
    c.send(conn, MMonGetMap {});
    c.send(conn, subscribe(&[("config", 0, 0), ("monmap", 0, 0)]));
    let got = c.received(conn);
    let [Body::MMonMap(first), Body::MConfig(config), Body::MMonMap(_)] = got.as_slice() else { panic!("{got:?}") };
    assert!(config.config.is_empty());
    let map: MonMap = denc::from_bytes(first.map.clone()).unwrap();
    assert_eq!((map.epoch, map.fsid, map.ranks.as_slice()), (1, fsid(), ["a".to_owned()].as_slice()));
}

#[test]
fn map_subscribers_get_a_full_map_and_then_increments() {
    let mut c = Cluster::new();
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 0, 0)]));
    let got = c.received(conn);
    let [Body::MOSDMap(m)] = got.as_slice() else { panic!("{got:?}") };
    let first = m.last().unwrap();
    assert!(m.incremental_maps.is_empty() && m.maps.len() == 1);
    let mut map: osdmap::OsdMap = denc::from_bytes(m.maps[&first].clone()).unwrap();
    c.ok(r#"{"prefix":"osd pool create","pool":"p"}"#);
    let got = c.received(conn);
    let [Body::MOSDMap(m)] = got.as_slice() else { panic!("{got:?}") };
    let inc: osdmap::Incremental = denc::from_bytes(m.incremental_maps[&(first + 1)].clone()).unwrap();
    map.apply(&inc).unwrap();
    assert_eq!(map.pool_id("p"), Some(1));
    assert_eq!(osdmap::OsdMap::crc_of_encoded(&map.encode_canonical()), inc.full_crc);
}

#[test]
fn a_onetime_subscription_ends_and_an_old_start_gets_every_increment() {
    let mut c = Cluster::new();
    for name in ["a", "b", "c"] {
        c.ok(&format!(r#"{{"prefix":"osd pool create","pool":"{name}"}}"#));
    }
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 2, SubscribeItem::ONETIME)]));
    let got = c.received(conn);
    let [Body::MOSDMap(m)] = got.as_slice() else { panic!("{got:?}") };
    assert_eq!(m.incremental_maps.keys().copied().collect::<Vec<_>>(), [2, 3, 4]);
    c.ok(r#"{"prefix":"osd pool create","pool":"d"}"#);
    assert_eq!(c.received(conn), vec![]);
}

#[test]
fn large_maps_are_sent_in_several_messages() {
    let mut c = Cluster::new();
    c.ok(r#"{"prefix":"config set","who":"mon","name":"osd_map_message_max_bytes","value":"1"}"#);
    for name in ["a", "b", "c"] {
        c.ok(&format!(r#"{{"prefix":"osd pool create","pool":"{name}"}}"#));
    }
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 2, SubscribeItem::ONETIME)]));
    c.send(conn, MMonGetOSDMap { full_first: 1, full_last: 2, inc_first: 3, inc_last: 4, ..Default::default() });
    let epochs = |body: Body| match body {
        Body::MOSDMap(m) => (m.first().unwrap(), m.last().unwrap()),
        other => panic!("{other:?}"),
    };
    assert_eq!(c.received(conn).into_iter().map(epochs).collect::<Vec<_>>(), [(2, 2), (3, 3), (4, 4), (1, 1)]);
}

#[test]
fn clients_that_have_just_fetched_a_map_are_told_that_an_osd_is_down() {
    let mut c = Cluster::with_osds(3);
    let fetch = |c: &mut Cluster, conn| {
        c.send(conn, subscribe(&[("osdmap", 0, SubscribeItem::ONETIME)]));
        let got = c.received(conn);
        let [Body::MOSDMap(m)] = got.as_slice() else { panic!("{got:?}") };
        m.newest_map
    };
    let [old, new, without_map] = [(); 3].map(|()| c.client());
    fetch(&mut c, old);
    c.pass(31);
    let has = fetch(&mut c, new);
    c.ok(r#"{"prefix":"osd set","key":"noout"}"#);
    assert_eq!(c.received(new), vec![]);
    for (osd, epochs) in [(1, vec![has + 1, has + 2]), (2, vec![has + 3])] {
        c.ok(&format!(r#"{{"prefix":"osd down","ids":["{osd}"]}}"#));
        let got = c.received(new);
        let [Body::MOSDMap(m)] = got.as_slice() else { panic!("{got:?}") };
        assert_eq!(m.incremental_maps.keys().copied().collect::<Vec<_>>(), epochs);
    }
    assert_eq!([c.received(old), c.received(without_map)], [vec![], vec![]]);
}

#[test]
fn settings_are_sent_to_the_daemons_that_they_apply_to() {
    let mut c = Cluster::new();
    let conn = c.client();
    c.send(conn, subscribe(&[("config", 0, 0)]));
    c.received(conn);
    c.ok(r#"{"prefix":"config set","who":"osd","name":"osd_heartbeat_grace","value":"7"}"#);
    assert_eq!(c.received(conn), vec![]);
    c.ok(r#"{"prefix":"config set","who":"client.admin","name":"rados_osd_op_timeout","value":"3"}"#);
    let got = c.received(conn);
    let [Body::MConfig(m)] = got.as_slice() else { panic!("{got:?}") };
    assert_eq!(m.config.get("rados_osd_op_timeout").map(String::as_str), Some("3"));
}

#[test]
fn a_subscription_to_another_log_level_ends_the_previous_one() {
    let mut c = Cluster::new();
    let conn = c.client();
    c.send(conn, subscribe(&[("log-info", 0, 0)]));
    c.ok(r#"{"prefix":"log","logtext":["one"]}"#);
    let is_log = |b: &Body| matches!(b, Body::MLog(_));
    assert!(c.received(conn).iter().any(is_log));
    // As librados does: it asks for the new one, and only forgets the other.
    c.send(conn, subscribe(&[("log-error", 0, 0)]));
    c.ok(r#"{"prefix":"log","logtext":["two"]}"#);
    assert!(!c.received(conn).iter().any(is_log));
    c.send(conn, subscribe(&[("log-info", 0, 0)]));
    c.ok(r#"{"prefix":"log","logtext":["three"]}"#);
    assert!(c.received(conn).iter().any(is_log));
}

/// The version of the last message with lines of the log, and these lines without the audit log.
fn last_log(bodies: Vec<Body>) -> (u64, Vec<String>) {
    let is_log = |body| if let Body::MLog(m) = body { Some(m) } else { None };
    let Some(m) = bodies.into_iter().filter_map(is_log).next_back() else { return (0, vec![]) };
    (m.paxos.version, m.entries.into_iter().filter(|e| e.channel == "cluster").map(|e| e.msg).collect())
}

#[test]
fn a_subscription_to_the_log_begins_with_its_last_line() {
    let mut c = Cluster::new();
    let conn = c.client();
    c.send(conn, subscribe(&[("log-debug", 0, 0)]));
    let got = c.received(conn);
    let logs: Vec<_> =
        got.iter().filter_map(|b| if let Body::MLog(m) = b { Some(m.entries.len()) } else { None }).collect();
    assert_eq!(logs, [1]);
}

#[test]
fn a_client_that_reconnects_misses_no_line_of_the_log() {
    let mut c = Cluster::new();
    let conn = c.client();
    c.send(conn, subscribe(&[("log-info", 0, 0)]));
    c.ok(r#"{"prefix":"log","logtext":["one"]}"#);
    let (seen, _) = last_log(c.received(conn));
    c.ok(r#"{"prefix":"log","logtext":["two"]}"#);
    // As librados does in a new session, it asks for what follows the last message that it got.
    let conn = c.client();
    c.send(conn, subscribe(&[("log-info", seen + 1, 0)]));
    assert_eq!(last_log(c.received(conn)).1, ["two"]);
}

#[test]
fn invalid_commands_are_refused_with_ceph_s_messages() {
    let mut c = Cluster::new();
    for (text, why) in [
        ("get_command_descriptions", "unparseable JSON get_command_descriptions"),
        ("", "unparseable JSON "),
        ("[]", "not JSON object []"),
        ("{}", "command prefix not found"),
        (r#"{"prefix":""}"#, "command prefix must not be empty"),
    ] {
        let (r, rs, _) = c.run(text);
        assert_eq!((r, rs.as_str()), (-22, why));
    }
}

#[test]
fn versions_and_pings_are_answered() {
    let mut c = Cluster::new();
    let conn = c.client();
    c.send(conn, MMonGetVersion { handle: 7, what: "osdmap".to_owned() });
    c.send(conn, MPing::default());
    let got = c.received(conn);
    let [Body::MMonGetVersionReply(v), Body::MPing(p)] = got.as_slice() else { panic!("{got:?}") };
    assert_eq!((v.handle, v.version, v.oldest_version), (7, 1, 1));
    let json: String = denc::from_bytes(p.front.clone()).unwrap();
    let pong: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert!(pong["health"]["status"].is_string() && pong["mon_status"]["state"] == "leader");
}

#[test]
fn an_osd_behind_the_oldest_map_gets_that_one_in_full() {
    let mut c = Cluster::new();
    add_epochs(&mut c, 920);
    let mut c = c.restart();
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 2, 0)]));
    let maps: Vec<_> = c
        .received(conn)
        .into_iter()
        .map(|b| match b {
            Body::MOSDMap(m) => m,
            other => panic!("{other:?}"),
        })
        .collect();
    let oldest = maps[0].oldest_map;
    assert!(oldest > 2 && maps[0].maps.keys().eq([&oldest]), "{oldest}");
    let mut map: osdmap::OsdMap = denc::from_bytes(maps[0].maps[&oldest].clone()).unwrap();
    for bytes in maps.iter().flat_map(|m| m.incremental_maps.values()) {
        map.apply(&denc::from_bytes(bytes.clone()).unwrap()).unwrap();
    }
    assert_eq!(map.epoch, maps[0].newest_map);
}

#[test]
fn an_empty_osd_gets_the_next_map_if_the_oldest_is_unreadable() {
    let mut c = Cluster::with_osds(2);
    let oldest = types::HObject { oid: "osdmap.1".into(), pool: -1, snap: types::SNAP_HEAD, ..Default::default() };
    c.store.make_data_unreadable(os::Coll::Meta, &oldest.into()).unwrap();
    let mut c = c.restart();
    let conn = c.connect(types::EntityName::osd(1), "osd.1", crate::harness::addr(7004, 9));
    c.send(conn, subscribe(&[("osdmap", 1, 0)]));
    let got = c.received(conn);
    let [Body::MOSDMap(full), Body::MOSDMap(rest)] = got.as_slice() else { panic!("{got:?}") };
    assert_eq!((full.oldest_map, full.maps.keys().next(), rest.first()), (2, Some(&2), Some(3)));
}

/// Otherwise it would ask for that map again and again.
#[test]
fn a_client_is_told_to_skip_an_epoch_that_is_unreadable() {
    let mut c = Cluster::with_osds(2);
    for name in ["osdmap.2", "inc_osdmap.2"] {
        let map = types::HObject { oid: name.into(), pool: -1, snap: types::SNAP_HEAD, ..Default::default() };
        c.store.make_data_unreadable(os::Coll::Meta, &map.into()).unwrap();
    }
    let mut c = c.restart();
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 2, 0)]));
    let got = c.received(conn);
    let [Body::MOSDMap(full), ..] = got.as_slice() else { panic!("{got:?}") };
    assert_eq!((full.oldest_map, full.maps.keys().next(), full.last()), (3, Some(&3), Some(3)));
}

#[test]
fn only_clients_skip_two_unreadable_maps_at_the_beginning() {
    let mut c = Cluster::with_osds(2);
    for name in ["osdmap.1", "inc_osdmap.1", "osdmap.2"] {
        let map = types::HObject { oid: name.into(), pool: -1, snap: types::SNAP_HEAD, ..Default::default() };
        _ = c.store.make_data_unreadable(os::Coll::Meta, &map.into());
    }
    let mut c = c.restart();
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 1, 0)]));
    let got = c.received(conn);
    let [Body::MOSDMap(full), ..] = got.as_slice() else { panic!("{got:?}") };
    assert_eq!((full.oldest_map, full.maps.keys().next()), (3, Some(&3)));
    let conn = c.connect(types::EntityName::osd(1), "osd.1", crate::harness::addr(7004, 9));
    c.send(conn, subscribe(&[("osdmap", 1, 0)]));
    let got = c.received(conn);
    assert!(!got.is_empty() && got.iter().all(|m| matches!(m, Body::MOSDMap(m) if m.oldest_map <= 2)), "{got:?}");
}

#[test]
fn the_maps_since_an_osd_went_down_are_kept() {
    let mut c = Cluster::with_osds(1);
    c.ok(r#"{"prefix":"osd down","ids":["0"]}"#);
    add_epochs(&mut c, 660);
    let conn = c.client();
    c.send(conn, subscribe(&[("osdmap", 3, 0)]));
    let first = c.received(conn).into_iter().find_map(|b| match b {
        Body::MOSDMap(m) => Some(m),
        _ => None,
    });
    assert_eq!(first.unwrap().oldest_map, 1);
}

#[test]
fn a_monitor_without_a_quorum_only_answers_requests_to_itself() {
    let mut c = Cluster::on(os::MemStore::default(), &[]);
    let mons = ["a", "b", "c"].into_iter().zip(3300..).map(|(name, port)| (name.to_owned(), addr(port, 0)));
    c.mon = mon::Mon::new(mon::Setup { mons: mons.collect(), is_founder: true, ..setup(&[]) });
    c.input(Input::Start);
    // Recorded from real Ceph's `ceph` program.
    let payload = bytes::Bytes::from_static(b"\x0a\x08\0\0\0\x05\0\0\0admin\0\0\0\0\0\0\0\0");
    c.input(Input::Auth {
        conn: ConnId(77),
        via: Endpoint::Public,
        peer_type: 8,
        method: 1,
        payload,
        more: false,
        secure: false,
        from: crate::harness::CLIENT_IP,
    });
    assert!(c.auth.is_empty(), "those who look for any monitor find another first");
    c.pass(2);
    assert_matches!(c.auth[..], [(ConnId(77), AuthReply::Done { .. })], "{:?}", c.auth);
    let conn = c.client();
    c.send(conn, MPing::default());
    let pong = c.received(conn);
    assert_matches!(&pong[..], [Body::MPing(_)], "{pong:?}");
    let (r, _, status) = c.tell(r#"{"prefix":"mon_status"}"#);
    assert!(r == 0 && status.contains(r#""state": "electing""#), "{status}");
}

#[test]
fn an_address_for_old_clients_is_in_the_monitor_map_while_it_is_configured() {
    let count = |c: &mut Cluster| {
        let map = c.json(r#"{"prefix": "mon dump", "format": "json"}"#);
        map["mons"][0]["public_addrs"]["addrvec"].as_array().unwrap().len()
    };
    let mut c = Cluster::new();
    assert_eq!(count(&mut c), 1);
    let v1 = types::EntityAddr { kind: types::AddrType::Legacy, ..addr(6789, 0) };
    c.mon = mon::Mon::new(mon::Setup { v1_addrs: [("a".to_owned(), v1)].into(), ..setup(&[]) });
    c.input(Input::Start);
    assert_eq!(count(&mut c), 2);
    let mut c = c.restart();
    assert_eq!(count(&mut c), 1);
}

#[test]
fn the_port_of_msgr2_can_be_announced_for_old_clients() {
    let addrs = |c: &mut Cluster| {
        let map = c.json(r#"{"prefix": "mon dump", "format": "json"}"#);
        let all = map["mons"][0]["public_addrs"]["addrvec"].as_array().unwrap().clone();
        all.iter().map(|a| format!("{}:{}", a["type"], a["addr"]).replace('"', "")).collect::<Vec<_>>()
    };
    let set = |addrs: &str| format!(r#"{{"prefix": "mon set-addrs", "name": "a", "addrs": "{addrs}"}}"#);
    let both = ["v2:127.0.0.1:3300", "v1:127.0.0.1:3300"];
    let mut c = Cluster::new();
    // The order does not matter.
    c.ok(&set("[v1:127.0.0.1:3300/0,v2:127.0.0.1:3300/0]"));
    assert_eq!(addrs(&mut c), both);
    let mut c = c.restart();
    assert_eq!(addrs(&mut c), both, "it needs no setting");
    let (_, added, _) = c.run(r#"{"prefix": "mon add", "name": "b", "addr": "127.0.0.1:3301"}"#);
    assert_eq!(added, "adding mon.b at [v2:127.0.0.1:3301/0,v1:127.0.0.1:3301/0]");
    c.ok(&set("v2:127.0.0.1:3300"));
    assert_eq!(addrs(&mut c), both[..1]);
    for (addrs, words) in [
        ("v2:127.0.0.1:3301", "mon.a cannot change its v2 address"),
        ("v1:127.0.0.1:3300", "mon.a cannot change its v2 address"),
        ("[v2:127.0.0.1:3300,v1:127.0.0.1:6789]", "mon.a does not listen at"),
    ] {
        let (r, rs, _) = c.run(&set(addrs));
        assert!(r == -95 && rs.starts_with(words), "{addrs}: {r} {rs}");
    }
    assert_eq!(c.run(&set("[v2:127.0.0.1:3300")).0, -22);
}

#[test]
fn many_maps_are_sent_in_turns_and_once_even_if_they_are_requested_again() {
    let mut c = Cluster::new();
    add_epochs(&mut c, 200);
    let [a, b] = [(); 2].map(|()| c.client());
    let message = |conn, msg| node::Input::Message { conn, via: node::Endpoint::Public, msg };
    let from = |conn, epoch| message(conn, subscribe(&[("osdmap", epoch, 0)]).into());
    let cmd = vec![r#"{"prefix":"osd set","key":"noout"}"#.to_owned()];
    let change = messages::MMonCommand { paxos: 0.into(), fsid: fsid(), cmd, data: Default::default() };
    c.sent.clear();
    c.input_all([from(a, 2), from(b, 2), from(a, 41), message(b, change.into())]);
    let order: Vec<_> = c.sent.iter().map(|(conn, m)| (*conn, matches!(m.body, Body::MOSDMap(_)))).collect();
    assert_eq!(order[..5], [(a, true), (b, true), (b, false), (a, true), (b, true)]);
    let maps = c.received(a).into_iter().flat_map(|body| match body {
        Body::MOSDMap(m) => m.incremental_maps.keys().copied().collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    });
    assert_eq!(maps.collect::<Vec<_>>(), Vec::from_iter(2..=202));
}

#[test]
fn osds_are_told_when_maps_have_been_trimmed() {
    let mut c = Cluster::with(&[("mon_min_osdmap_epochs", "5"), ("paxos_service_trim_min", "1")]);
    let (osd, client) = (c.boot(0), c.client());
    add_epochs(&mut c, 20);
    [osd, client].into_iter().for_each(|conn| c.send(conn, subscribe(&[("osdmap", 0, 0)])));
    c.ok(r#"{"prefix":"config set","who":"mon","name":"mon_osd_force_trim_to","value":"10"}"#);
    c.sent.clear();
    c.pass(10);
    let got = c.received(osd);
    assert_matches!(got.as_slice(), [Body::MOSDMap(m)] if m.oldest_map == 10 && m.last().is_none(), "{got:?}");
    assert_eq!(c.received(client), vec![]);
}
