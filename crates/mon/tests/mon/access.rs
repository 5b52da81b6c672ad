//! Capabilities hold: what a key does not allow is refused as Ceph refuses it, and reported once.

use std::assert_matches;

use bytes::Bytes;
use messages::{
    Body, MCommand, MLog, MMonCommand, MMonGetVersion, MMonSubscribe, MPoolOp, MStatfs, PoolOp, SubscribeItem,
};
use node::{ConnId, Endpoint, Input, Peer};
use types::errno::{EACCES, EPERM};
use types::{EntityName, features};

use crate::harness::{Cluster, addr, fsid};

impl Cluster {
    fn connect_with(&mut self, via: Endpoint, name: EntityName, entity: &str, caps: &str) -> ConnId {
        let conn = self.new_conn();
        let (addrs, entity, caps) = (addr(0, 5).into(), entity.to_owned(), caps.to_owned());
        let peer = Peer { name, addrs, features: features::ALL, global_id: 4242, entity, caps };
        self.input(Input::Connected { conn, via, peer, incoming: true });
        conn
    }

    pub fn client_with(&mut self, caps: &str) -> ConnId {
        self.connect_with(Endpoint::Public, EntityName::client(4242), "client.x", caps)
    }

    /// The errno and text of a command's answer.
    pub fn command(&mut self, conn: ConnId, json: &str) -> (i32, String) {
        let cmd = vec![json.to_owned()];
        self.send(conn, MMonCommand { paxos: 0.into(), fsid: fsid(), cmd, data: Bytes::new() });
        match &self.received(conn)[..] {
            [Body::MMonCommandAck(m)] => (-m.r, m.rs.clone()),
            other => panic!("{json}: {other:?}"),
        }
    }

    /// How often the cluster log has a refusal with this text.
    fn refusals(&mut self, text: &str) -> usize {
        let log = self.ok(r#"{"prefix":"log last","num":1000}"#);
        log.lines().filter(|line| line.contains("may not do this") && line.contains(text)).count()
    }
}

#[test]
fn a_command_needs_its_capability() {
    let mut c = Cluster::new();
    let df = r#"{"prefix":"osd df"}"#;
    let create = r#"{"prefix":"osd pool create","pool":"p"}"#;
    let list = r#"{"prefix":"auth ls"}"#;
    let of_admin = r#"{"prefix":"auth get","entity":"client.admin"}"#;
    let set = r#"{"prefix":"config-key set","key":"k","val":"v"}"#;
    for (caps, command, allowed) in [
        ("allow r", df, true),
        ("allow r", create, false),
        ("allow rw", create, true),
        ("allow rw", list, false),
        ("allow rx", list, true),
        ("allow rwx", set, false),
        ("allow *", set, true),
        ("allow service config-key rw", set, true),
        ("allow service osd rw", create, true),
        ("allow service mon rw", create, false),
        ("allow command \"osd df\"", df, true),
        ("allow command \"auth get\" with entity=client.admin", of_admin, true),
        ("allow command \"auth get\" with entity=client.x", of_admin, false),
        ("allow r network 127.0.0.0/8", df, true),
        ("allow r network 10.0.0.0/8", df, false),
        ("profile rbd", df, true),
        ("profile rbd", create, false),
        ("nonsense", df, false),
    ] {
        let conn = c.client_with(caps);
        let (errno, text) = c.command(conn, command);
        let refused = (errno, text.as_str()) == (EACCES, "access denied");
        assert_eq!(!refused, allowed, "{caps}: {command}: {errno} {text}");
    }
    let conn = c.client_with("allow r");
    assert_eq!(c.command(conn, r#"{"prefix":"get_command_descriptions"}"#).0, 0, "everybody may ask for these");
}

#[test]
fn a_refusal_is_in_the_cluster_log_once() {
    let mut c = Cluster::new();
    let conn = c.client_with("allow r");
    for _ in 0..3 {
        assert_eq!(c.command(conn, r#"{"prefix":"osd pool create","pool":"p"}"#).0, EACCES);
    }
    let line =
        "client.x at 127.0.0.1 may not do this: 'osd pool create' needs the capability mon \"allow service osd rw\"";
    assert_eq!(c.refusals(line), 1);
}

#[test]
fn ceph_tell_needs_everything() {
    let mut c = Cluster::new();
    let tell = MCommand { fsid: fsid(), cmd: vec![r#"{"prefix":"mon_status"}"#.to_owned()], data: Bytes::new() };
    for (caps, r) in [("allow rw", -EACCES), ("allow rwx", 0), ("allow *", 0)] {
        let conn = c.client_with(caps);
        c.send(conn, tell.clone());
        let got = c.received(conn);
        assert_matches!(&got[..], [Body::MCommandReply(m)] if m.r == r, "{caps}: {got:?}");
    }
}

#[test]
fn messages_without_the_capability_for_them_are_dropped() {
    let mut c = Cluster::new();
    let statfs = MStatfs { fsid: fsid(), ..MStatfs::default() };
    for (caps, answers) in [("allow r", 2), ("allow service mon r", 1), ("allow service pg r", 1), ("allow w", 0)] {
        let conn = c.client_with(caps);
        c.send(conn, MMonGetVersion { handle: 7, what: "osdmap".to_owned() });
        c.send(conn, statfs.clone());
        c.send(conn, MLog { fsid: fsid(), ..MLog::default() });
        assert_eq!(c.received(conn).len(), answers, "{caps}");
    }
    // Whoever has an OSD's name but not its capabilities cannot change the map.
    for (caps, boots) in [("allow rw", false), ("allow profile osd", true)] {
        let conn = c.connect_with(Endpoint::Public, EntityName::osd(0), "osd.0", caps);
        c.send(conn, c.boot_message(0));
        assert_eq!(c.mon.osdmap().is_up(0), boots, "{caps}");
    }
}

#[test]
fn a_client_gets_only_the_maps_that_its_key_allows() {
    let mut c = Cluster::new();
    let all = ["monmap", "config", "osdmap", "mgrmap"];
    for (caps, maps) in [("allow r", 4), ("allow service mon r", 3), ("allow w", 2)] {
        let conn = c.client_with(caps);
        let what = all.map(|what| (what.to_owned(), SubscribeItem { start: 0, flags: 0 }));
        c.send(conn, MMonSubscribe { what: what.into(), hostname: "vm".to_owned() });
        assert_eq!(c.received(conn).len(), maps, "{caps}");
    }
}

#[test]
fn whoever_may_write_to_a_pool_may_take_his_own_snapshots_of_it() {
    let mut c = Cluster::new();
    c.ok(r#"{"prefix":"osd pool create","pool":"images"}"#);
    for (osd_caps, pool, errno) in [
        ("profile rbd pool=images", 1, 0),
        ("allow rw pool=images namespace=a", 1, 0),
        ("allow rw", 1, 0),
        ("allow r pool=images", 1, EPERM),
        ("allow rw pool=other", 1, EPERM),
        ("allow rw pool=images", 9, EPERM),
    ] {
        c.ok(r#"{"prefix":"auth rm","entity":"client.x"}"#);
        let caps = format!(r#"["mon","profile rbd","osd",{osd_caps:?}]"#);
        c.ok(&format!(r#"{{"prefix":"auth get-or-create","entity":"client.x","caps":{caps}}}"#));
        let conn = c.client_with("profile rbd");
        let mut code = |op| {
            c.send(conn, MPoolOp { fsid: fsid(), pool, op, ..MPoolOp::default() });
            match &c.received(conn)[..] {
                [Body::MPoolOpReply(m)] => -m.reply_code.cast_signed(),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(code(PoolOp::CreateUnmanagedSnap), errno, "{osd_caps} {pool}");
        assert_eq!(code(PoolOp::CreateSnap), EPERM);
    }
}

#[test]
fn the_manager_checks_its_own_capabilities() {
    let mut c = Cluster::new();
    for (caps, command, allowed) in [
        ("allow r", "pg stat", true),
        ("", "pg stat", false),
        ("allow *", "version", true),
        ("allow r", "version", false),
        ("allow service pg r", "pg stat", true),
        ("allow r", "balancer on", false),
        ("allow module balancer rw", "balancer on", true),
        ("profile rbd", "balancer on", false),
    ] {
        let conn = c.connect_with(Endpoint::Mgr, EntityName::client(4242), "client.x", caps);
        let cmd = vec![format!(r#"{{"prefix":"{command}"}}"#)];
        let msg = MCommand { fsid: fsid(), cmd, data: Bytes::new() }.into();
        c.input(Input::Message { conn, via: Endpoint::Mgr, msg });
        let got = c.received(conn);
        let [Body::MCommandReply(m)] = &got[..] else { panic!("{command}: {got:?}") };
        assert_eq!(m.r != -EACCES, allowed, "{caps}: {command}: {} {}", m.r, m.rs);
    }
    assert_eq!(c.refusals("'pg stat' needs the capability mgr \"allow service pg r\""), 1);
}

/// Recorded from Ceph 16.2.15. Each column is one of [`COLUMNS`]; `-` stands for "access denied".
///
/// `osd in` is missing on purpose: Ceph takes the permissions of the first command whose name begins with these letters,
/// which is `osd info`, so that whoever may read may do it.
const RECORDED: &[(&str, &str)] = &[
    ("-YYY-YYY----", r#"{"prefix":"osd out","ids":["9"]}"#),
    ("-YYY-YYY----", r#"{"prefix":"osd down","ids":["9"]}"#),
    ("-YYY-YYY----", r#"{"prefix":"osd set","key":"noout"}"#),
    ("-YYY-YYY----", r#"{"prefix":"osd unset","key":"noout"}"#),
    ("-YYY-YYY----", r#"{"prefix":"osd pool create","pool":"zz","pg_num":8}"#),
    ("-YYY-YYY----", r#"{"prefix":"osd pool set","pool":"nope","var":"size","val":"2"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd df"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd tree"}"#),
    ("--YY---Y----", r#"{"prefix":"auth ls"}"#),
    ("--YY---Y----", r#"{"prefix":"auth get","entity":"client.admin"}"#),
    ("-YYY---Y----", r#"{"prefix":"config set","who":"osd","name":"osd_max_backfills","value":"1"}"#),
    ("YYYY---Y-Y--", r#"{"prefix":"config get","who":"osd.0"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"config dump"}"#),
    ("---Y---Y----", r#"{"prefix":"config-key ls"}"#),
    ("---Y---Y----", r#"{"prefix":"config-key set","key":"k","val":"v"}"#),
    ("---Y---Y----", r#"{"prefix":"config-key get","key":"k"}"#),
    ("---Y---Y----", r#"{"prefix":"config-key exists","key":"k"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"mon dump"}"#),
    ("-YYY---Y----", r#"{"prefix":"mon add","name":"a","addr":"1.2.3.4"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"status"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"health"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"df"}"#),
    ("-YYY---Y----", r#"{"prefix":"log","logtext":["x"]}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"log last"}"#),
    ("YYYYY-Y--YY-", r#"{"prefix":"pg stat"}"#),
    ("-YYY--Y-----", r#"{"prefix":"pg scrub","pgid":"99.1"}"#),
    ("-YYYYYYY----", r#"{"prefix":"osd blocklist","blocklistop":"add","addr":"1.2.3.4:0/7"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd blocklist ls"}"#),
    ("YYYY---Y-Y--", r#"{"prefix":"mgr module ls"}"#),
    ("YYYY---Y-Y--", r#"{"prefix":"mgr dump"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"quorum_status"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"versions"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"fsid"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"time-sync-status"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd crush dump"}"#),
    ("-YYY-YYY----", r#"{"prefix":"osd crush add-bucket","name":"zz1","type":"host"}"#),
    ("YYYY---Y-Y--", r#"{"prefix":"fs ls"}"#),
    ("YYYY---Y-Y--", r#"{"prefix":"fs dump"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"mon metadata"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd metadata"}"#),
    ("YYYYY-YYYYY-", r#"{"prefix":"report"}"#),
    ("YYYY---Y-Y--", r#"{"prefix":"balancer status"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd getmap"}"#),
    ("YYYYYYYY-YY-", r#"{"prefix":"osd lspools"}"#),
];

const COLUMNS: [&str; 12] = [
    "allow r",
    "allow rw",
    "allow rwx",
    "allow *",
    "profile rbd",
    "allow service osd rw",
    "profile osd",
    "allow profile mgr",
    "allow service mon r",
    "profile read-only",
    "profile simple-rados-client",
    "allow command \"osd in\"",
];

#[test]
fn commands_are_allowed_to_the_same_keys_as_in_ceph() {
    let mut c = Cluster::with_osds(1);
    let mut wrong = Vec::new();
    for (column, caps) in COLUMNS.iter().enumerate() {
        for (expected, command) in RECORDED {
            let conn = c.client_with(caps);
            let (errno, text) = c.command(conn, command);
            let allowed = (errno, text.as_str()) != (EACCES, "access denied");
            if allowed != (expected.as_bytes()[column] == b'Y') {
                wrong.push(format!("{caps}: {command}: {errno} {text}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
