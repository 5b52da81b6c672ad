//! What a PG holds in memory, or does in one step, stays bounded with many snapshots or many waiting clients.

use std::time::Duration;

use messages::Body;
use types::{OpArgs, OsdId, OsdOp, op, osdmap_flag};

use crate::cluster::{Cluster, POOL, get, put, swap, write_at};

fn settled(osds: i32) -> Cluster {
    let mut c = Cluster::new(osds, osds as u8, 1);
    c.settle();
    c
}

fn write(c: &mut Cluster, name: &str) {
    c.send_op(c.leader(), name, put("x"));
    c.settle();
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{prefix}{n}")).collect()
}

/// Three OSDs that recover only what clients wait for, seven objects at a time.
fn without_recovery() -> Cluster {
    let mut c = settled(3);
    c.cfg.pgs = 25;
    c.next_map(|inc, map| inc.set_flags(map, osdmap_flag::NORECOVER, true));
    c
}

/// Writes objects of one byte while these OSDs are down.
fn write_without(c: &mut Cluster, osds: &[OsdId], names: &[String]) {
    osds.iter().for_each(|osd| c.kill(*osd));
    c.mark_dead(osds);
    c.settle();
    names.iter().for_each(|name| write(c, name));
    c.start(osds);
    c.settle();
    c.pushed = 0;
}

#[test]
fn the_snapshots_of_a_new_clone_count_for_flow_control_and_do_not_stay_in_the_log() {
    let mut c = settled(2);
    write(&mut c, "o");
    (0..500).for_each(|_| _ = c.make_snap());
    c.settle();
    c.send_op(c.leader(), "o", put("y"));
    assert!(c.client_bytes > 100_000, "{}", c.client_bytes);
    c.settle();
    for osd in 0..2 {
        let entries: Vec<_> = c.pg(osd).unwrap().log_entries().cloned().collect();
        assert!(entries.len() == 3 && denc::to_bytes(&entries, types::features::ALL).len() < 1000);
    }
}

#[test]
fn a_deletion_removes_few_keys_at_a_time_however_long_the_log_is_and_however_many_snapshots_clones_have() {
    let mut c = settled(1);
    names("o", 10).iter().for_each(|name| write(&mut c, name));
    (0..500).for_each(|_| _ = c.make_snap());
    c.settle();
    names("o", 10).iter().cycle().take(1200).for_each(|name| write(&mut c, name));
    c.next_map(|inc, _| _ = inc.old_pools.insert(POOL));
    c.settle();
    assert!(c.pg(0).is_none() && c.most_keys_removed < 1100, "{}", c.most_keys_removed);
}

#[test]
fn a_deletion_removes_few_large_objects_at_a_time_but_pauses_no_more_often() {
    let mut c = settled(1);
    for name in names("o", 15) {
        c.send_op(0, &name, write_at(4 << 20, "x"));
        c.settle();
    }
    let pause = Duration::from_secs(5);
    (c.cfg.delete_sleep, c.cfg.target_transaction_size) = (pause, 10);
    c.next_map(|inc, _| _ = inc.old_pools.insert(POOL));
    c.settle();
    // One after the temporary objects, and one after the first ten.
    for _ in 0..2 {
        assert!(c.pg(0).is_some());
        c.tick(pause);
        c.settle();
    }
    assert!(c.pg(0).is_none() && c.most_objects_removed <= 3, "{}", c.most_objects_removed);
}

/// An object of 4 MiB with this many clones, each of which differs from the next by so many small writes.
fn with_clones(clones: usize, writes: u64) -> (Cluster, Vec<u64>) {
    let mut c = settled(1);
    c.send_op(0, "a", write_at((4 << 20) - 1, "x"));
    c.settle();
    let snapshot = |_| {
        let snap = c.make_snap();
        (0..writes).for_each(|n| _ = c.send_op(0, "a", write_at((n << 17) + 100, "y")));
        c.settle();
        snap
    };
    let snaps = (0..clones).map(snapshot).collect();
    (c, snaps)
}

#[test]
fn the_more_clones_differ_the_fewer_are_trimmed_at_a_time() {
    for (writes, at_a_time) in [(1, 16), (32, 3)] {
        let (mut c, snaps) = with_clones(20, writes);
        snaps.into_iter().for_each(|snap| c.remove_snap(snap));
        c.settle();
        assert_eq!((c.family(0, "a").as_str(), c.most_objects_removed), ("head, 0 keys", at_a_time));
    }
}

#[test]
fn a_deletion_removes_a_large_object_apart_from_its_clone() {
    let (mut c, _) = with_clones(1, 1);
    c.next_map(|inc, _| _ = inc.old_pools.insert(POOL));
    c.settle();
    // The head goes together with the PG's own object.
    assert!(c.pg(0).is_none() && c.most_objects_removed <= 2, "{}", c.most_objects_removed);
}

#[test]
fn only_so_many_objects_that_clients_wait_for_are_pushed_at_once() {
    let (mut c, names) = (without_recovery(), names("o", 50));
    let replica = (c.leader() + 1) % 3;
    write_without(&mut c, &[replica], &names);
    c.hold.insert(("MOSDPGPush".to_owned(), replica));
    let tids: Vec<u64> = names.iter().map(|name| c.send_op(c.leader(), name, put("y"))).collect();
    c.settle();
    assert_eq!(c.pushed, 7);
    c.unhold();
    c.settle();
    assert!(tids.into_iter().all(|tid| c.take_reply(tid).unwrap().starts_with("ok")));
}

#[test]
fn a_small_write_that_waits_does_not_keep_the_buffer_in_which_it_has_arrived() {
    for awaited in ["MOSDPGPush", "MOSDRepOp"] {
        let (mut c, names) = (without_recovery(), names("o", 1));
        let replica = (c.leader() + 1) % 3;
        write_without(&mut c, &[replica], &names);
        c.hold.insert((awaited.to_owned(), replica));
        let buffer = bytes::Bytes::from(vec![b'y'; 64 << 10]);
        let name = if awaited == "MOSDPGPush" { "o0" } else { "new" };
        c.send_op(c.leader(), name, vec![OsdOp::extent(op::WRITEFULL, 0, 2, buffer.slice(..2))]);
        c.sent.clear();
        c.settle();
        assert!(buffer.is_unique(), "{awaited}");
        c.unhold();
        c.settle();
        let tid = c.send_op(c.leader(), name, get());
        c.settle();
        assert_eq!(c.take_reply(tid).unwrap(), "\"yy\"");
    }
}

#[test]
fn objects_that_were_pulled_for_reads_are_not_all_pushed_at_once() {
    let (mut c, names) = (without_recovery(), names("o", 50));
    let (primary, replica) = (c.leader(), (c.leader() + 1) % 3);
    write_without(&mut c, &[primary, replica], &names);
    c.hold.insert(("MOSDPGPush".to_owned(), replica));
    let tids: Vec<u64> = names.iter().flat_map(|name| [name; 2]).map(|name| c.send_op(primary, name, get())).collect();
    c.settle();
    assert!(tids.into_iter().all(|tid| c.take_reply(tid).unwrap() == "\"x\""));
    assert_eq!(c.pushed, 50 + 7);
}

#[test]
fn a_replica_that_takes_no_pushes_holds_up_others_only_for_a_moment() {
    let mut c = without_recovery();
    let [stuck, other] = [1, 2].map(|n| (c.leader() + n) % 3);
    write_without(&mut c, &[stuck], &names("stuck", 10));
    write_without(&mut c, &[other], &names("other", 1));
    c.hold.insert(("MOSDPGPush".to_owned(), stuck));
    names("stuck", 10).iter().for_each(|name| write(&mut c, name));
    let tid = c.send_op(c.leader(), "other0", put("y"));
    c.tick(Duration::from_secs(2));
    c.settle();
    assert!(c.take_reply(tid).unwrap().starts_with("ok"));
}

#[test]
fn a_read_of_a_whole_object_counts_with_its_size_while_it_waits_but_not_with_all_the_room() {
    for (size_mib, counted_mib) in [(3, 3), (100, 16)] {
        let mut c = settled(2);
        c.send_op(c.leader(), "o", write_at(size_mib << 20, "x"));
        c.settle();
        c.send_op(c.leader(), "o", write_at(0, "y"));
        c.send_op(c.leader(), "o", get());
        assert_eq!(c.client_bytes >> 20, counted_mib);
    }
}

#[test]
fn a_log_with_long_names_takes_no_more_memory() {
    let mut c = settled(2);
    (c.cfg.target_pg_log_entries_per_osd, c.cfg.min_pg_log_entries, c.cfg.pg_log_trim_min) = (100, 1, 1);
    (c.cfg.max_pg_log_entries, c.cfg.pg_log_dups_tracked) = (1000, 1);
    let bytes = [120, 1000].map(|len| {
        (0..200).for_each(|n| write(&mut c, &format!("{n:len$}")));
        [0, 1].map(|osd| c.pg(osd).unwrap().log_bytes())
    });
    assert!((0..2).all(|osd| (80..105).contains(&(100 * bytes[1][osd] / bytes[0][osd]))), "{bytes:?}");
}

#[test]
fn a_read_counts_with_its_real_size_once_that_is_known() {
    let mut c = settled(1);
    c.send_op(c.leader(), "o", put(&"x".repeat(3 << 20)));
    c.settle();
    c.send_op(c.leader(), "o", vec![types::OsdOp::call("rbd", "object_map_load", &[])]);
    assert_eq!(c.client_bytes, 3 << 20);
}

#[test]
fn a_read_from_the_disk_counts_with_the_blocks_that_it_touches() {
    let mut c = settled(1);
    c.send_op(c.leader(), "o", put(&"x".repeat(1 << 20)));
    c.settle();
    let read = types::OsdOp::extent(types::op::READ, os::BLOCK - 1, 16 * os::BLOCK + 2, bytes::Bytes::new());
    c.send_op(c.leader(), "o", vec![read]);
    assert_eq!(c.client_bytes, 18 * os::BLOCK);
}

#[test]
fn reads_that_queued_behind_a_write_are_answered_a_few_at_a_time_and_before_later_writes() {
    let mut c = settled(1);
    c.send_op(c.leader(), "o", put("x"));
    let stat = types::OsdOp { op: types::op::STAT, ..Default::default() };
    (0..500).for_each(|_| _ = c.send_op(c.leader(), "o", vec![stat.clone()]));
    while c.answered().is_empty() {
        c.step();
    }
    assert!(c.answered().len() < 100, "{}", c.answered().len());
    write(&mut c, "o");
    assert!(c.answered().len() == 502 && c.answered().is_sorted());
}

#[test]
fn a_request_for_a_copy_waits_only_once_however_often_it_is_repeated() {
    let mut c = settled(2);
    let primary = c.leader();
    c.send_op(primary, "a", put("one"));
    c.connect_as_osd();
    let tid = c.send_op(primary, "a", vec![OsdOp::new(op::COPY_GET, OpArgs::CopyGet { max: 100 }, Vec::new())]);
    (0..10).for_each(|_| c.resend(primary, tid));
    assert_eq!(c.pg(primary).unwrap().counted_ops().count(), 2);
    c.settle();
    assert_eq!(c.replies.len(), 2);
    // Its reply may have been lost.
    c.resend(primary, tid);
    c.settle();
    assert_eq!(c.answered(), [tid - 1, tid]);
}

#[test]
fn unfound_objects_are_given_up_many_at_a_time() {
    let (mut c, old, new) = (without_recovery(), names("old", 30), names("new", 270));
    old.iter().for_each(|name| write(&mut c, name));
    let only = c.leader();
    write_without(&mut c, &[(only + 1) % 3, (only + 2) % 3], &[old.clone(), new].concat());
    c.kill(only);
    c.mark_dead(&[only]);
    c.next_map(|inc, map| {
        inc.new_lost.insert(only, map.epoch);
        inc.set_flags(map, osdmap_flag::NORECOVER, false);
    });
    c.settle();
    let primary = c.leader();
    assert!(c.pg(primary).unwrap().missing_bytes() > 300 * (2 * 150 + 60), "two missing sets, and the locations");
    c.with_pg(primary, |pg, env| assert!(pg.mark_unfound_lost(env, pg::Lost::Revert).unwrap().contains("300")));
    assert_eq!(c.net.iter().filter(|(.., msg)| matches!(msg.body, Body::MOSDRepOp(_))).count(), 2);
    c.settle();
    assert!(c.compare().starts_with("30 objects, identical"), "{}", c.compare());
    assert_eq!(c.pg(primary).unwrap().missing_bytes(), 0);
}

#[test]
fn a_copy_that_no_longer_leads_frees_the_indexes_of_its_log() {
    let mut c = settled(3);
    names("object", 100).iter().for_each(|name| write(&mut c, name));
    let (first, next) = (c.leader(), (c.leader() + 1) % 3);
    let bytes = |c: &Cluster| c.pg(first).unwrap().log_bytes();
    let as_primary = bytes(&c);
    c.next_map(|inc, _| _ = inc.new_primary_temp.insert(types::PgId::new(POOL, 0), next));
    c.settle();
    // For each write, 24 bytes in the index of requests and 8 in that of objects.
    assert_eq!((c.leader(), as_primary - bytes(&c)), (next, 100 * 32));
}

#[test]
fn a_member_that_returns_sends_only_its_divergent_writes() {
    for divergent in [0, 3] {
        let mut c = settled(3);
        names("old", 50).iter().for_each(|name| write(&mut c, name));
        let [away, next, last] = [0, 1, 2].map(|n| (c.leader() + n) % 3);
        c.lossy.extend([(away, next), (away, last)]);
        names("old", divergent).iter().for_each(|name| write(&mut c, name));
        c.kill(away);
        c.lossy.clear();
        c.next_map(|inc, _| _ = inc.new_primary_affinity.insert(away, 0));
        c.logs_sent.clear();
        write_without(&mut c, &[away], &names("new", 5));
        assert_eq!(c.logs_sent, [(away, divergent), (c.leader(), 5)]);
        assert!(c.compare().starts_with("55 objects, identical"), "{}", c.compare());
    }
}

#[test]
fn nothing_piles_up_for_an_unreachable_replica() {
    let mut c = settled(3);
    c.cut.insert((0, 2));
    let tid = c.send_op(0, "a", put("x"));
    c.settle();
    c.unreachable.insert(2);
    let queued = c.stuck.len();
    for _ in 0..100 {
        c.tick(Duration::from_secs(7));
        c.settle();
    }
    assert_eq!((c.stuck.len(), c.take_reply(tid)), (queued + 1, None));
    // Its pings may still fail.
    c.heal();
    for _ in 0..5 {
        c.tick(Duration::from_secs(7));
        c.settle();
    }
    assert!(c.take_reply(tid).is_some_and(|reply| reply.starts_with("ok")));
    let read = c.send_op(0, "a", get());
    c.settle();
    assert!(c.take_reply(read).is_some_and(|reply| reply.contains('x')), "{}", c.state());
}

#[test]
fn a_write_that_waits_for_space_is_not_carried_out_again_and_again() {
    let mut c = settled(3);
    write(&mut c, "a");
    c.set_space(0, 10 << 20, 1 << 40);
    let tid = c.send_op(0, "a", swap("x", "y"));
    c.settle();
    // From now on it would fail.
    c.tamper(0, "a", |coll, oid| os::TxOp::Write { coll, oid, off: 0, data: "z".into(), fadvise: 0 });
    let mut is_answered_after = |secs| {
        c.next_map(|_, _| ());
        c.tick(Duration::from_secs(secs));
        c.with_pg(0, pg::Pg::recheck_space);
        c.settle();
        c.take_reply(tid).is_some()
    };
    assert_eq!([5, 5, 60].map(&mut is_answered_after), [false, false, true]);
}

#[test]
fn trimmed_snapshots_do_not_pile_up_in_the_info_while_another_pg_cannot_trim() {
    let mut c = settled(3);
    let purged = |c: &Cluster, osd| c.pg(osd).unwrap().info().purged_snaps.clone();
    c.make_snap();
    let removed: types::IntervalSet = (1..=1200).map(|n| (10 + 2 * n, 1)).collect();
    // Those that come last are reported first, as by the other PGs.
    for part in [removed.iter().skip(100).collect(), removed.first_n(100)] {
        c.next_map(|inc, _| drop(inc.new_removed_snaps.insert(POOL, part)));
        c.settle();
    }
    assert_eq!([purged(&c, 0), purged(&c, 2)], [removed.first_n(512), removed.first_n(512)]);
    c.prune_snaps();
    c.settle();
    assert_eq!(purged(&c, 2), removed.iter().skip(512).take(512).collect());
    c.kill(0);
    c.mark_dead(&[0]);
    c.start(&[0]);
    c.settle();
    for _ in 0..2 {
        c.prune_snaps();
        c.settle();
    }
    assert!(c.map().removed_snaps_queue.get(&POOL).is_none_or(|queue| queue.is_empty()));
}

#[test]
fn an_object_that_cannot_be_repaired_does_not_keep_its_pg_scrubbing() {
    let mut c = settled(1);
    write(&mut c, "a");
    c.make_unreadable(0, "a");
    for _ in 0..6 * 60 {
        c.tick(Duration::from_secs(60));
        c.send_op(0, "a", get());
        c.settle();
        c.tick(Duration::from_secs(1));
        c.settle();
    }
    let scrubs = c.log.iter().filter(|line| line.contains("deep-scrub starts")).count();
    assert_eq!(scrubs, 5, "in six hours");
}
