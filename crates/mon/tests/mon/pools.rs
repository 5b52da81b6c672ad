//! Pools: their size, what their CRUSH rule takes, their options and what the autoscaler makes of these; the maps that
//! are kept for them.

use bytes::Bytes;
use crush::CrushMap;
use messages::{
    Body, MMonCommand, MOSDBeacon, MOSDPGCreated, MOSDPGReadyToMerge, MOSDPGTemp, MPGStats, MPoolOp, Message, PoolOp,
};
use node::{ConnId, Endpoint, Input};
use types::flags::pg_state;
use types::{PgId, PgStat};

use crate::harness::{Cluster, fsid};

fn create(c: &mut Cluster, name: &str, more: &str) -> (i32, String) {
    let (r, rs, _) = c.run(&format!(r#"{{"prefix":"osd pool create","pool":"{name}","pg_num":8{more}}}"#));
    (r, rs)
}

fn set(c: &mut Cluster, name: &str, var: &str, val: &str) -> (i32, String) {
    let (r, rs, _) = c.run(&format!(r#"{{"prefix":"osd pool set","pool":"{name}","var":"{var}","val":"{val}"}}"#));
    (r, rs)
}

fn get(c: &mut Cluster, name: &str, var: &str) -> serde_json::Value {
    c.json(&format!(r#"{{"prefix":"osd pool get","pool":"{name}","var":"{var}","format":"json"}}"#))[var].clone()
}

fn dump(c: &mut Cluster) -> serde_json::Value {
    c.json(r#"{"prefix":"osd dump","format":"json"}"#)
}

#[test]
fn a_crush_map_does_not_replace_one_that_its_editor_has_not_seen() {
    let mut c = Cluster::with_osds(3);
    let version = dump(&mut c)["crush_version"].as_u64().unwrap();
    let conn = c.client();
    let cmd = vec![r#"{"prefix":"osd getcrushmap"}"#.to_owned()];
    c.send(conn, MMonCommand { paxos: 0.into(), fsid: fsid(), cmd, data: Bytes::new() });
    let [Body::MMonCommandAck(read)] = &c.received(conn)[..] else { panic!("it is not answered") };
    let results = c.run_together(&[
        (r#"{"prefix":"osd crush add-bucket","name":"r1","type":"rack"}"#, Bytes::new()),
        (&format!(r#"{{"prefix":"osd setcrushmap","prior_version":{version}}}"#), read.data.clone()),
    ]);
    assert_eq!(results, [0, -types::errno::EPERM]);
    assert!(c.ok(r#"{"prefix":"osd tree"}"#).contains("rack r1"));
}

/// A client waits for the map that an answer names, so that has to come.
#[test]
fn a_pool_operation_without_effect_names_the_current_map() {
    let mut c = Cluster::new();
    let conn = c.client();
    let message = |tid, msg: Message| Input::Message { conn, via: Endpoint::Public, msg: msg.with_tid(tid) };
    let set = |key: &str| -> Message {
        let cmd = vec![format!(r#"{{"prefix":"config-key set","key":"{key}","val":"x"}}"#)];
        MMonCommand { paxos: 0.into(), fsid: fsid(), cmd, data: Bytes::new() }.into()
    };
    let on_no_pool = |op| -> Message { MPoolOp { fsid: fsid(), pool: 99, op, ..MPoolOp::default() }.into() };
    let (delete, snapshot) = (on_no_pool(PoolOp::Delete), on_no_pool(PoolOp::CreateUnmanagedSnap));
    // While the first change is committed, the others gather.
    c.input_all([message(1, set("a")), message(2, set("b")), message(3, delete), message(4, snapshot)]);
    let answers = c.received(conn).into_iter().filter_map(|body| match body {
        Body::MPoolOpReply(m) => Some((m.reply_code.cast_signed(), u64::from(m.epoch))),
        _ => None,
    });
    let answers: Vec<(i32, u64)> = answers.collect();
    let epoch = dump(&mut c)["epoch"].as_u64().unwrap();
    assert_eq!(answers, [(0, epoch), (-types::errno::ENOENT, epoch)]);
}

/// Adds a rule like the first one, of another name and for pools of these sizes.
fn add_rule(c: &mut Cluster, name: &str, least: u8, most: u8) -> (i32, String) {
    let conn = c.client();
    let cmd = vec![r#"{"prefix":"osd getcrushmap"}"#.to_owned()];
    c.send(conn, MMonCommand { paxos: 0.into(), fsid: fsid(), cmd, data: Bytes::new() });
    let answer = c.received(conn).into_iter().find_map(|b| match b {
        Body::MMonCommandAck(m) => Some(m.data),
        _ => None,
    });
    let map: CrushMap = denc::from_bytes(answer.expect("an answer")).expect("a map");
    let text = map.decompile();
    // The last word on a rule of this name counts.
    let text = text.split(&format!("rule {name} ")).next().expect("there is a first part").trim_end();
    let rule = format!(
        "\nrule {name} {{\n\tid 7\n\ttype replicated\n\tmin_size {least}\n\tmax_size {most}\n\tstep take default\n\tstep \
         choose firstn 0 type osd\n\tstep emit\n}}\n"
    );
    let text = text.trim_end_matches("# end crush map").to_owned() + &rule;
    let map = CrushMap::compile(&text).unwrap_or_else(|e| panic!("{e}: {text}"));
    let (r, rs, _) = c.run_with(r#"{"prefix":"osd setcrushmap"}"#, denc::to_bytes(&map, types::features::ALL));
    (r, rs)
}

#[test]
fn a_read_during_a_commit_does_not_lose_later_changes() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    let conn = c.client();
    let command = |words: &str| {
        let cmd = vec![format!(r#"{{"pool":"p",{words}}}"#)];
        let msg = MMonCommand { paxos: 0.into(), fsid: fsid(), cmd, data: Bytes::new() }.into();
        Input::Message { conn, via: Endpoint::Public, msg }
    };
    // The second is answered while the first is being committed, the third waits for that.
    c.input_all([
        command(r#""prefix":"osd pool set","var":"noscrub","val":"1""#),
        command(r#""prefix":"osd pool get","var":"size""#),
        command(r#""prefix":"osd pool set","var":"nodeep-scrub","val":"1""#),
    ]);
    let is_ack = |body: &Body| matches!(body, Body::MMonCommandAck(m) if m.r == 0);
    assert_eq!(c.received(conn).iter().filter(|body| is_ack(body)).count(), 3);
    assert_eq!((get(&mut c, "p", "noscrub"), get(&mut c, "p", "nodeep-scrub")), (true.into(), true.into()));
}

#[test]
fn each_change_of_size_also_sets_min_size() {
    for (default, wanted) in [("0", [1, 2, 2, 3]), ("2", [2, 2, 2, 2]), ("3", [2, 3, 3, 3])] {
        let mut c = Cluster::with(&[("osd_pool_default_min_size", default)]);
        (0..5).for_each(|osd| _ = c.boot(osd));
        assert_eq!(create(&mut c, "p", r#","size":2"#).0, 0);
        assert_eq!(get(&mut c, "p", "min_size"), wanted[0], "{default}");
        for (size, wanted) in (2..=5).zip(wanted) {
            assert_eq!(set(&mut c, "p", "size", &size.to_string()).0, 0);
            assert_eq!(get(&mut c, "p", "min_size"), wanted, "{default}, size {size}");
            // What a person chose for a size holds as long as the size is not set again.
            assert_eq!(set(&mut c, "p", "min_size", "1").0, 0);
        }
    }
}

#[test]
fn a_pool_s_size_must_fit_its_rule() {
    let mut c = Cluster::with_osds(3);
    let bigger = "pool size is bigger than the crush rule max size";
    assert_eq!(add_rule(&mut c, "two_only", 1, 2).0, 0);
    assert_eq!(create(&mut c, "three", r#","rule":"two_only""#), (-22, bigger.to_owned()));
    assert_eq!(create(&mut c, "two", r#","rule":"two_only","size":2"#).0, 0);
    assert_eq!(set(&mut c, "two", "size", "3"), (-22, bigger.to_owned()));
    assert_eq!(create(&mut c, "p", "").0, 0);
    assert_eq!(set(&mut c, "p", "crush_rule", "two_only"), (-22, bigger.to_owned()));
    let (r, rs) = add_rule(&mut c, "two_only", 3, 10);
    assert_eq!((r, rs.as_str()), (-22, "pool 1 size 2 does not fall within rule 7 min_size 3 and max_size 10"));
    assert_eq!(add_rule(&mut c, "two_only", 1, 10).0, 0);
    assert_eq!(set(&mut c, "two", "size", "3").0, 0);
}

#[test]
fn the_options_of_pool_create_are_stored() {
    let mut c = Cluster::with_osds(3);
    let wish = r#","bulk":true,"target_size_ratio":0.3,"target_size_bytes":1000000,"pg_num_min":4,"pg_num_max":64"#;
    assert_eq!(create(&mut c, "p", wish).0, 0);
    assert_eq!(get(&mut c, "p", "bulk"), true);
    assert_eq!(get(&mut c, "p", "pg_num_max"), 64);
    let pool = &dump(&mut c)["pools"][0];
    let options =
        r#"{"pg_num_max":64,"pg_num_min":4,"target_size_bytes":1000000,"target_size_ratio":0.30000001192092896}"#;
    assert_eq!(pool["options"].to_string(), options);
    assert!(pool["flags_names"].as_str().unwrap().ends_with(",bulk"), "{pool}");
    let detail = c.ok(r#"{"prefix":"osd pool ls","detail":"detail"}"#);
    let end = "stripe_width 0 pg_num_max 64 pg_num_min 4 target_size_bytes 1000000 target_size_ratio 0.3\n\n";
    assert!(detail.ends_with(end), "{detail:?}");
    for (val, is) in [("false", false), ("1", true), ("0", false), ("true", true)] {
        assert_eq!(set(&mut c, "p", "bulk", val).0, 0);
        assert_eq!(get(&mut c, "p", "bulk"), is);
    }
    assert_eq!(set(&mut c, "p", "bulk", "perhaps").0, -22);
}

#[test]
fn options_that_only_clients_use_are_stored_as_well() {
    let mut c = Cluster::with_osds(3);
    assert_eq!((create(&mut c, "p", "").0, create(&mut c, "chunks", "").0), (0, 0));
    for (var, val) in [("dedup_chunk_algorithm", "fastcdc"), ("dedup_cdc_chunk_size", "8192"), ("dedup_tier", "chunks")]
    {
        assert_eq!(set(&mut c, "p", var, val).0, 0, "{var}");
    }
    assert_eq!(get(&mut c, "p", "dedup_chunk_algorithm"), "fastcdc");
    assert_eq!(get(&mut c, "p", "dedup_tier"), 2);
    assert_eq!(set(&mut c, "p", "dedup_tier", "nothing"), (-2, "unrecognized pool 'nothing'".to_owned()));
}

/// Three OSDs tell their size, and the first one that all PGs are clean, and empty.
fn tell_all(c: &mut Cluster, pools: i64) {
    for osd in 0..3 {
        let mut stats = MPGStats::default();
        stats.osd_stat.statfs.total = 10 << 30;
        if osd == 0 {
            let state = pg_state::ACTIVE | pg_state::CLEAN;
            let pgs = (1..=pools).flat_map(|pool| (0..8).map(move |seed| PgId::new(pool, seed)));
            stats.pg_stat = pgs.map(|pg| (pg, PgStat { state, reported_seq: 1, ..PgStat::default() })).collect();
        }
        c.report(osd, stats);
    }
}

#[test]
fn the_autoscaler_changes_pools_whose_mode_is_on() {
    let mut c = Cluster::with_osds(3);
    for (name, more) in [
        ("on", r#","autoscale_mode":"on""#),
        ("most", r#","autoscale_mode":"on","pg_num_max":16"#),
        ("bulk", r#","autoscale_mode":"on","bulk":true"#),
        ("warn", r#","autoscale_mode":"warn","bulk":true"#),
        ("off", ""),
    ] {
        assert_eq!(create(&mut c, name, more).0, 0);
    }
    c.ok(r#"{"prefix":"osd pool set noautoscale"}"#);
    for (name, mode) in [("on", "on"), ("most", "on"), ("bulk", "on"), ("warn", "warn")] {
        assert_eq!(set(&mut c, name, "pg_autoscale_mode", mode).0, 0);
    }
    let targets = |c: &mut Cluster| -> Vec<i64> {
        let dump = dump(c);
        dump["pools"].as_array().unwrap().iter().filter_map(|p| p["pg_num_target"].as_i64()).collect()
    };
    c.pass(70);
    assert_eq!(targets(&mut c), [8; 5], "noautoscale is set");
    c.ok(r#"{"prefix":"config rm","who":"mgr","name":"mgr/pg_autoscaler/noautoscale"}"#);
    c.pass(70);
    assert_eq!(targets(&mut c), [8; 5], "not all PGs are known");
    tell_all(&mut c, 5);
    c.pass(70);
    assert_eq!(targets(&mut c), [32, 8, 64, 8, 8]);
}

#[test]
fn the_autoscaler_leaves_a_pool_alone_while_one_of_its_pgs_is_stale() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    assert_eq!(set(&mut c, "p", "pg_autoscale_mode", "on").0, 0);
    tell_all(&mut c, 1);
    let clean = pg_state::ACTIVE | pg_state::CLEAN;
    for (reported_seq, state, target) in [(2, clean | pg_state::STALE, 8), (3, clean, 32)] {
        let mut stats = MPGStats::default();
        stats.osd_stat.statfs.total = 10 << 30;
        stats.pg_stat.insert(PgId::new(1, 0), PgStat { state, reported_seq, ..PgStat::default() });
        c.report(0, stats);
        c.pass(70);
        assert_eq!(dump(&mut c)["pools"][0]["pg_num_target"], target);
    }
}

#[test]
fn an_upmap_is_removed_when_the_pool_s_size_changes() {
    let mut c = Cluster::with_osds(4);
    assert_eq!(create(&mut c, "p", "").0, 0);
    for size in ["2", "3"] {
        let up = c.json(r#"{"prefix":"pg map","pgid":"1.0","format":"json"}"#)["up"].clone();
        let pin: Vec<String> = up.as_array().unwrap().iter().rev().map(|osd| format!("\"{osd}\"")).collect();
        c.ok(&format!(r#"{{"prefix":"osd pg-upmap","pgid":"1.0","id":[{}]}}"#, pin.join(",")));
        assert_eq!(dump(&mut c)["pg_upmap"].as_array().unwrap().len(), 1);
        assert_eq!(set(&mut c, "p", "size", size).0, 0);
        assert_eq!(dump(&mut c)["pg_upmap"], serde_json::json!([]), "size {size}");
    }
}

#[test]
fn old_maps_are_deleted_once_all_pgs_are_clean() {
    let mut c = Cluster::with(&[("mon_min_osdmap_epochs", "20"), ("paxos_service_trim_min", "5")]);
    let conns: Vec<_> = (0..3).map(|osd| c.boot(osd)).collect();
    assert_eq!(create(&mut c, "p", "").0, 0);
    for _ in 0..20 {
        c.ok(r#"{"prefix":"osd set","key":"noout"}"#);
        c.ok(r#"{"prefix":"osd unset","key":"noout"}"#);
    }
    let kept = |c: &mut Cluster| {
        c.pass(2);
        let report = c.json(r#"{"prefix":"report"}"#);
        (report["osdmap_first_committed"].as_u64().unwrap(), report["osdmap_last_committed"].as_u64().unwrap())
    };
    let (first, last) = kept(&mut c);
    assert!(first == 1 && last > 40, "{first} to {last}");
    // Each leads some PGs; the last one has still to read a map.
    for (osd, (conn, pgs)) in conns.iter().zip([0..3, 3..8, 0..0]).enumerate() {
        let epoch = if osd == 2 { 15 } else { last as u32 };
        let pgs = pgs.map(|seed| PgId::new(1, seed)).collect();
        let told =
            MOSDBeacon { paxos: u64::from(epoch).into(), pgs, min_last_epoch_clean: epoch, ..MOSDBeacon::default() };
        c.send(*conn, told);
    }
    assert_eq!(kept(&mut c).0, 15);
    c.send(conns[2], MOSDBeacon { paxos: last.into(), min_last_epoch_clean: last as u32, ..MOSDBeacon::default() });
    let (first, last) = kept(&mut c);
    assert_eq!(first, last - 20);
}

#[test]
fn removed_snapshots_leave_the_queue_with_their_pool() {
    let mut c = Cluster::with_osds(3);
    assert_eq!((create(&mut c, "p", "").0, create(&mut c, "q", "").0), (0, 0));
    for pool in ["p", "q"] {
        c.ok(&format!(r#"{{"prefix":"osd pool mksnap","pool":"{pool}","snap":"s"}}"#));
        c.ok(&format!(r#"{{"prefix":"osd pool rmsnap","pool":"{pool}","snap":"s"}}"#));
    }
    let queue = |c: &mut Cluster| -> Vec<i64> {
        c.pass(1);
        dump(c)["removed_snaps_queue"].as_array().unwrap().iter().filter_map(|q| q["pool"].as_i64()).collect()
    };
    assert_eq!(queue(&mut c), [1, 2]);
    c.ok(r#"{"prefix":"osd pool rm","pool":"p","pool2":"p","yes_i_really_really_mean_it":true}"#);
    assert_eq!(queue(&mut c), [2]);
}

#[test]
fn a_pool_is_removed_only_if_its_name_is_given_twice_and_removal_is_allowed() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    let rm = |c: &mut Cluster, more: &str| c.run(&format!(r#"{{"prefix":"osd pool rm","pool":"p"{more}}}"#)).0;
    let all = r#","pool2":"p","yes_i_really_really_mean_it_not_faking":true"#;
    assert_eq!(rm(&mut c, r#","yes_i_really_really_mean_it_not_faking":true"#), -1);
    assert_eq!(rm(&mut c, r#","pool2":"q","yes_i_really_really_mean_it":true"#), -1);
    let allow = |c: &mut Cluster, yes: bool| {
        let set = format!(r#"{{"prefix":"config set","var":"mon_allow_pool_delete","val":["{yes}"]}}"#);
        assert_eq!(c.tell(&set).0, 0);
    };
    allow(&mut c, false);
    assert_eq!(rm(&mut c, all), -1);
    allow(&mut c, true);
    assert_eq!(rm(&mut c, all), 0);
}

#[test]
fn a_weight_set_is_removed_with_its_pool() {
    let mut c = Cluster::with_osds(3);
    assert_eq!((create(&mut c, "p", "").0, create(&mut c, "q", "").0), (0, 0));
    for pool in ["p", "q"] {
        c.ok(&format!(r#"{{"prefix":"osd crush weight-set create","pool":"{pool}","mode":"flat"}}"#));
    }
    c.ok(r#"{"prefix":"osd pool rm","pool":"p","pool2":"p","yes_i_really_really_mean_it":true}"#);
    assert_eq!(c.ok(r#"{"prefix":"osd crush weight-set ls"}"#), "q\n");
}

#[test]
fn nopgchange_also_stops_a_split_on_its_way() {
    let mut c = Cluster::with_osds(3);
    assert_eq!((create(&mut c, "p", "").0, create(&mut c, "q", "").0), (0, 0));
    let conn = c.boot(0);
    for pgid in (1..=2).flat_map(|pool| (0..8).map(move |seed| PgId::new(pool, seed))) {
        c.send(conn, MOSDPGCreated { paxos: 0.into(), pgid });
    }
    tell_all(&mut c, 2);
    c.pass(2);
    for pool in ["p", "q"] {
        assert_eq!(set(&mut c, pool, "pg_num", "16").0, 0);
    }
    assert_eq!(set(&mut c, "p", "nopgchange", "true").0, 0);
    c.pass(5);
    assert_eq!((get(&mut c, "p", "pg_num"), get(&mut c, "q", "pg_num")), (8.into(), 16.into()));
}

#[test]
fn the_number_of_pgs_stays_within_the_pool_s_limits() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", r#","pg_num_min":4,"pg_num_max":16"#).0, 0);
    assert_eq!(set(&mut c, "p", "pg_num", "2"), (-22, "specified pg_num 2 < pg_num_min 4".to_owned()));
    assert_eq!(set(&mut c, "p", "pg_num", "32"), (-22, "specified pg_num 32 > pg_num_max 16".to_owned()));
    assert_eq!(set(&mut c, "p", "pg_num", "16").0, 0);
}

#[test]
fn a_quota_of_10k_is_ten_thousand_objects_or_10240_bytes() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    for (field, value) in [("max_objects", 10_000), ("max_bytes", 10_240)] {
        let quota = format!(r#"{{"prefix":"osd pool set-quota","pool":"p","field":"{field}","val":"10K"}}"#);
        assert_eq!(c.run(&quota).1, format!("set-quota {field} = {value} for pool p"));
    }
}

#[test]
fn what_everybody_gets_with_the_map_is_short() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    let long = "x".repeat(129);
    let mut app = |verb: &str, rest: &str| {
        let (r, rs, _) = c.run(&format!(r#"{{"prefix":"osd pool application {verb}","pool":"p",{rest}}}"#));
        (r, rs.rsplit(' ').next().unwrap_or_default().to_owned())
    };
    let limit = (-22, "128".to_owned());
    assert_eq!(app("enable", &format!(r#""app":"{long}""#)), limit);
    assert_eq!(app("enable", r#""app":"a""#).0, 0);
    assert_eq!(app("set", &format!(r#""app":"a","key":"{long}","value":"v""#)), limit);
    assert_eq!(app("set", &format!(r#""app":"a","key":"k","value":"{long}""#)), limit);
    for key in 0..64 {
        assert_eq!(app("set", &format!(r#""app":"a","key":"{key}","value":"v""#)).0, 0);
    }
    assert_eq!(app("set", r#""app":"a","key":"one_more","value":"v""#), (-22, "64".to_owned()));
    assert_eq!(app("set", r#""app":"a","key":"7","value":"w""#).0, 0);
}

#[test]
fn an_upmap_must_have_as_many_osds_as_the_pool_s_size() {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    let (r, rs, _) = c.run(r#"{"prefix":"osd pg-upmap","pgid":"1.0","id":["0","1"]}"#);
    assert_eq!(r, 0, "as Ceph says");
    assert!(rs.starts_with("set 1.0 pg_upmap mapping to [0,1]") && rs.contains("size is 3"), "{rs}");
    assert_eq!(dump(&mut c)["pg_upmap"], serde_json::json!([]));
}

/// A pool whose PG 1.7 is about to be merged into 1.3, the session of an OSD, and since when.
fn merging() -> (Cluster, ConnId, u64) {
    let mut c = Cluster::with_osds(3);
    assert_eq!(create(&mut c, "p", "").0, 0);
    let conn = c.boot(0);
    for seed in 0..8 {
        c.send(conn, MOSDPGCreated { pgid: PgId::new(1, seed), ..MOSDPGCreated::default() });
    }
    assert_eq!(set(&mut c, "p", "pg_num", "7").0, 0);
    // When all PGs are clean, the last one and its parent are to be merged.
    for reported_seq in 1..9 {
        let map = c.mon.osdmap().clone();
        let clean = |pgid| {
            let at = map.pg_to_up_acting(pgid);
            let state = pg_state::ACTIVE | pg_state::CLEAN;
            let stat = PgStat { state, up: at.up, acting: at.acting, reported_seq, ..PgStat::default() };
            (pgid, PgStat { reported_epoch: map.epoch, ..stat })
        };
        let pg_stat = (0..8).map(|seed| clean(PgId::new(1, seed))).collect();
        c.report(0, MPGStats { pg_stat, ..MPGStats::default() });
        c.pass(1);
    }
    let pool = dump(&mut c)["pools"][0].clone();
    assert_eq!((&pool["pg_num"], &pool["pg_num_pending"]), (&8.into(), &7.into()));
    let since = pool["last_force_op_resend_preluminous"].as_str().expect("text").parse().expect("a number");
    (c, conn, since)
}

fn ready_to_merge(sent_at: u64) -> MOSDPGReadyToMerge {
    MOSDPGReadyToMerge { paxos: sent_at.into(), pgid: PgId::new(1, 7), ready: true, ..MOSDPGReadyToMerge::default() }
}

#[test]
fn a_late_report_about_an_earlier_attempt_does_not_merge_pgs() {
    let (mut c, conn, pending_since) = merging();
    for (sent_at, pg_num) in [(pending_since - 1, 8), (pending_since, 7)] {
        c.send(conn, ready_to_merge(sent_at));
        assert_eq!(dump(&mut c)["pools"][0]["pg_num"], pg_num, "sent at e{sent_at}");
    }
}

/// Its OSDs may be deleting the target by now, and would delete the source with it.
#[test]
fn a_late_report_does_not_merge_pgs_of_which_one_has_moved() {
    let (mut c, conn, since) = merging();
    let pg_temp = [(PgId::new(1, 3), vec![2])].into();
    c.send(conn, MOSDPGTemp { map_epoch: since as u32, pg_temp, forced: true, ..MOSDPGTemp::default() });
    c.send(conn, ready_to_merge(since));
    assert_eq!(dump(&mut c)["pools"][0]["pg_num"], 8);
}

/// Their new copies may still lack objects, and no copy of the merged PG would count as complete.
#[test]
fn a_late_report_does_not_merge_pgs_that_have_moved_together() {
    for is_back in [false, true] {
        let (mut c, conn, since) = merging();
        for osds in [vec![2], vec![]].into_iter().take(1 + usize::from(is_back)) {
            let pg_temp = [3, 7].map(|seed| (PgId::new(1, seed), osds.clone())).into();
            c.send(conn, MOSDPGTemp { map_epoch: since as u32, pg_temp, forced: true, ..MOSDPGTemp::default() });
        }
        c.send(conn, ready_to_merge(since));
        assert_eq!(dump(&mut c)["pools"][0]["pg_num"], 8);
    }
}

#[test]
fn no_temporary_mapping_is_left_of_a_merged_pg() {
    let (mut c, conn, since) = merging();
    let input = |msg: Message| Input::Message { conn, via: Endpoint::Public, msg };
    let pg_temp = [(PgId::new(1, 7), vec![2])].into();
    let temp = MOSDPGTemp { map_epoch: since as u32, pg_temp, forced: true, ..MOSDPGTemp::default() };
    // While the first change is committed, the others gather.
    let other = MOSDPGTemp { pg_temp: [(PgId::new(1, 0), vec![2])].into(), ..temp.clone() };
    c.input_all([input(other.into()), input(ready_to_merge(since).into()), input(temp.into())]);
    let dump = dump(&mut c);
    assert_eq!((&dump["pools"][0]["pg_num"], dump["pg_temp"].as_array().expect("a list").len()), (&7.into(), 1));
}
