//! Requests that gather while a proposal is in flight have the same effect as one after the other.

use bytes::Bytes;
use messages::{Body, MMonCommand, MOSDBoot, MPoolOp, Message, PoolOp};
use node::{Endpoint, Input};
use os::MemStore;
use serde_json::{Value, json};
use types::{EntityName, OsdId, Uuid};

use crate::harness::{Cluster, addr, fsid};

#[derive(Debug, Clone)]
enum Request {
    Command(Value),
    Boot(OsdId),
    Pool(PoolOp, u32, &'static str),
}

fn command(prefix: &str, mut args: Value) -> Request {
    args["prefix"] = prefix.into();
    Request::Command(args)
}

fn dump(c: &mut Cluster) -> Value {
    c.json(r#"{"prefix":"osd dump","format":"json"}"#)
}

/// Pools a and b. osd.1 and osd.2 have half their weight; osd.2 is down and was marked out for that.
fn prepared() -> MemStore {
    let mut c = Cluster::with(&[("mon_osd_down_out_interval", "1")]);
    (0..4).for_each(|osd| _ = c.boot(osd));
    for (pool, osd) in [("a", 1), ("b", 2)] {
        c.ok(&json!({"prefix": "osd pool create", "pool": pool, "pg_num": 1}).to_string());
        c.ok(&json!({"prefix": "osd reweight", "id": osd, "weight": 0.5}).to_string());
    }
    c.ok(r#"{"prefix":"osd crush add-bucket","name":"r","type":"rack"}"#);
    c.ok(r#"{"prefix":"osd crush rule create-replicated","name":"old","root":"default","type":"osd"}"#);
    c.ok(r#"{"prefix":"osd erasure-code-profile set","name":"old"}"#);
    c.ok(r#"{"prefix":"osd down","ids":["2"]}"#);
    c.pass(20);
    assert_eq!(dump(&mut c)["osds"][2]["state"], json!(["autoout", "exists"]));
    c.store
}

fn started(store: &MemStore) -> Cluster {
    let mut c = Cluster::on(store.clone(), &[]);
    c.input(Input::Start);
    c
}

/// Sends the requests while another change is being committed, and returns their errnos.
fn send(c: &mut Cluster, requests: &[&Request]) -> Vec<Option<i32>> {
    let epoch = dump(c)["epoch"].as_u64().unwrap();
    let earlier = command("config-key set", json!({"key": "earlier", "val": c.new_conn().0.to_string()}));
    let (mut conns, mut inputs) = (Vec::new(), Vec::new());
    for request in [&[&earlier], requests].concat() {
        let (conn, msg): (_, Message) = match *request {
            Request::Command(ref json) => {
                let m = MMonCommand { paxos: 0.into(), fsid: fsid(), cmd: vec![json.to_string()], data: Bytes::new() };
                (c.client(), m.into())
            }
            Request::Boot(osd) => {
                let conn = c.connect(EntityName::osd(osd), &format!("osd.{osd}"), addr(7100, 10));
                (conn, MOSDBoot { paxos: epoch.into(), ..c.boot_message(osd) }.into())
            }
            Request::Pool(op, pool, name) => {
                let m = MPoolOp { fsid: fsid(), op, pool, name: name.to_owned(), crush_rule: -1, ..MPoolOp::default() };
                (c.client(), m.into())
            }
        };
        conns.push(conn);
        inputs.push(Input::Message { conn, via: Endpoint::Public, msg });
    }
    c.input_all(inputs);
    let newest = dump(c)["epoch"].as_u64().unwrap();
    let errno = |body| match body {
        Body::MMonCommandAck(m) => Some(m.r),
        Body::MPoolOpReply(m) => {
            assert!(u64::from(m.epoch) <= newest, "the client waits for a map that does not come");
            Some(m.reply_code.cast_signed())
        }
        _ => None,
    };
    conns[1..].iter().map(|conn| c.received(*conn).into_iter().find_map(errno)).collect()
}

/// The errnos and the maps as lines, without epochs and times.
fn outcome(mut c: Cluster, errnos: &[Option<i32>]) -> Vec<String> {
    fn flatten(path: &str, value: &Value, lines: &mut Vec<String>) {
        const TIMES: [&str; 8] = ["epoch", "last_", "_at", "up_from", "version", "stamp", "modified", "new_removed"];
        match value {
            Value::Object(fields) => {
                let kept = fields.iter().filter(|(name, _)| !TIMES.iter().any(|time| name.contains(time)));
                kept.for_each(|(name, value)| flatten(&format!("{path}.{name}"), value, lines));
            }
            Value::Array(items) => {
                items.iter().enumerate().for_each(|(n, value)| flatten(&format!("{path}.{n}"), value, lines));
            }
            _ => lines.push(format!("{path} = {value}")),
        }
    }
    let mut lines = vec![format!("{errnos:?}")];
    flatten("map", &dump(&mut c), &mut lines);
    flatten("crush", &c.json(r#"{"prefix":"osd crush dump"}"#), &mut lines);
    lines
}

fn check_pairs(requests: &[Request]) {
    let store = prepared();
    let mut wrong = Vec::new();
    for (a, b) in requests.iter().flat_map(|a| requests.iter().map(move |b| (a, b))) {
        let [mut together, mut apart] = [(); 2].map(|()| started(&store));
        let errnos = (send(&mut together, &[a, b]), [send(&mut apart, &[a]), send(&mut apart, &[b])].concat());
        let (found, expected) = (outcome(together, &errnos.0), outcome(apart, &errnos.1));
        if found != expected {
            let first = found.iter().zip(&expected).find(|(found, expected)| found != expected);
            wrong.push(format!("{a:?}, {b:?}: {first:?}"));
        }
    }
    assert!(wrong.is_empty(), "{} pairs:\n{}", wrong.len(), wrong.join("\n"));
}

fn remove_osd(how: &str, osd: OsdId) -> Request {
    command(how, json!({"id": osd, "yes_i_really_mean_it": true}))
}

fn remove_pool_a() -> Request {
    command("osd pool rm", json!({"pool": "a", "pool2": "a", "yes_i_really_really_mean_it": true}))
}

#[test]
fn any_two_changes_of_osds_act_in_their_order() {
    let mut requests = vec![Request::Boot(2), command("osd set", json!({"key": "noup"}))];
    for prefix in ["osd out", "osd in", "osd down", "osd stop", "osd add-noin", "osd add-noup"] {
        requests.push(command(prefix, json!({"ids": ["1", "2", "4"]})));
    }
    requests.extend(["osd purge-actual", "osd destroy-actual", "osd lost"].map(|how| remove_osd(how, 2)));
    requests.extend([3, 9].map(|n| command("osd new", json!({"uuid": Uuid([n; 16]).to_string()}))));
    requests.extend(["osd reweight", "osd primary-affinity"].map(|how| command(how, json!({"id": 2, "weight": 0.25}))));
    check_pairs(&requests);
}

#[test]
fn any_two_changes_of_pools_act_in_their_order() {
    check_pairs(&[
        remove_pool_a(),
        Request::Pool(PoolOp::Delete, 1, ""),
        Request::Pool(PoolOp::Create, 0, "a"),
        Request::Pool(PoolOp::CreateUnmanagedSnap, 1, ""),
        command("osd pool create", json!({"pool": "c", "pg_num": 1})),
        command("osd pool rename", json!({"srcpool": "a", "destpool": "c"})),
        command("osd pool rename", json!({"srcpool": "b", "destpool": "a"})),
        command("osd pool mksnap", json!({"pool": "a", "snap": "s"})),
        command("osd pool rmsnap", json!({"pool": "a", "snap": "s"})),
        command("osd pool set", json!({"pool": "a", "var": "nodelete", "val": "1"})),
        command("osd pool set", json!({"pool": "a", "var": "crush_rule", "val": "old"})),
        command("osd pool set", json!({"pool": "c", "var": "size", "val": "2"})),
        command("osd crush rule rm", json!({"name": "old"})),
        command("osd erasure-code-profile set", json!({"name": "old"})),
        command("osd erasure-code-profile rm", json!({"name": "old"})),
    ]);
}

#[test]
fn any_two_changes_of_crush_act_in_their_order() {
    check_pairs(&[
        Request::Boot(2),
        remove_osd("osd purge-actual", 2),
        command("osd crush rm", json!({"name": "osd.2"})),
        command("osd crush rm", json!({"name": "r"})),
        command("osd crush move", json!({"name": "vm", "args": ["rack=r"]})),
        command("osd crush rename-bucket", json!({"srcname": "r", "dstname": "s"})),
        command("osd crush reweight", json!({"name": "osd.2", "weight": 2.0})),
        command("osd crush set", json!({"id": 2, "weight": 3.0, "args": ["host=other"]})),
        command("osd crush rm-device-class", json!({"ids": ["2"]})),
        command("osd crush set-device-class", json!({"class": "ssd", "ids": ["2"]})),
        command("osd crush rule create-replicated", json!({"name": "new", "root": "r", "type": "osd"})),
        command("osd set-group", json!({"flags": "noup", "who": ["r", "vm"]})),
    ]);
}

#[test]
fn a_boot_that_had_to_wait_does_not_bring_back_a_purged_osd() {
    let mut c = started(&prepared());
    send(&mut c, &[&remove_osd("osd purge-actual", 2)]);
    send(&mut c, &[&Request::Boot(2)]);
    assert_eq!(c.ok(r#"{"prefix":"osd ls"}"#), "0\n1\n3\n");
}

#[test]
fn the_name_of_a_pool_is_not_used_again_in_the_map_that_frees_it() {
    let mut c = started(&prepared());
    let before = dump(&mut c)["epoch"].as_u64().unwrap();
    assert_eq!(send(&mut c, &[&remove_pool_a(), &Request::Pool(PoolOp::Create, 0, "a")]), [Some(0); 2]);
    let next = c.json(&json!({"prefix": "osd dump", "format": "json", "epoch": before + 1}).to_string());
    assert_eq!(next["pools"].as_array().unwrap().len(), 1);
}

fn blocklist(op: &str, n: u32) -> Request {
    command("osd blocklist", json!({"blocklistop": op, "addr": format!("10.0.0.1:0/{n}")}))
}

#[test]
fn the_map_that_an_answer_names_comes_even_if_its_changes_are_undone() {
    let requests = [&blocklist("add", 1), &Request::Pool(PoolOp::Delete, 99, ""), &blocklist("rm", 1)];
    assert_eq!(send(&mut started(&prepared()), &requests), [Some(0); 3]);
}

#[test]
fn no_request_overtakes_one_that_waits_for_its_own_map() {
    let mut c = started(&prepared());
    send(&mut c, &[&blocklist("add", 1), &command("osd blocklist clear", json!({})), &blocklist("add", 2)]);
    assert!(dump(&mut c)["blocklist"].as_object().unwrap().keys().eq(["10.0.0.1:0/2"]));
}

#[test]
fn snapshots_and_blocklistings_of_many_clients_share_a_map() {
    let mut c = started(&prepared());
    let before = dump(&mut c)["epoch"].as_u64().unwrap();
    let snapshot = Request::Pool(PoolOp::CreateUnmanagedSnap, 1, "");
    let requests = [&snapshot, &blocklist("add", 1), &Request::Boot(2), &snapshot, &blocklist("add", 2)];
    assert_eq!(send(&mut c, &requests), [Some(0), Some(0), None, Some(0), Some(0)]);
    assert_eq!(dump(&mut c)["epoch"], before + 1);
}
