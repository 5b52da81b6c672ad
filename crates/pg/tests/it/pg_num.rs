//! One PG that becomes two, and two that become one. What whole clusters make of it is in `sim`.

use std::time::Duration;

use os::{Coll, MemStore, ObjectRead};
use pg::Pg;
use types::pool::PgMergeMeta;
use types::{GHObject, OsdId, PgId, SpgId};

use crate::cluster::{Cluster, get, pgid, put, remove};
use crate::sweep::restore_health;

fn child_id() -> SpgId {
    PgId::new(1, 1).into()
}

/// One OSD whose PG has some objects.
fn cluster() -> Cluster {
    let mut c = Cluster::new(1, 1, 1);
    c.settle();
    for n in 0..12 {
        c.send_op(0, &format!("o{n}"), put("x"));
        c.settle();
    }
    c.send_op(0, "o3", remove());
    c.settle();
    c
}

fn objects(store: &MemStore, id: SpgId) -> Vec<GHObject> {
    let (all, _) = store.list(Coll::Pg(id), &GHObject::min(), 99).expect("it can be read");
    all.into_iter().filter(|o| !o.is_pgmeta()).collect()
}

fn split(c: &mut Cluster, osd: OsdId) -> Pg {
    c.set_pg_num(2, PgMergeMeta::default());
    let mut children = c.split(osd);
    assert_eq!(children.len(), 1);
    children.pop().expect("just counted")
}

/// What the store has of the PG, at the newest map.
fn load(c: &mut Cluster, id: SpgId) -> Pg {
    let map = c.map();
    c.with_env(0, &map, |_, env| Pg::load(id, env).expect("it is whole"))
}

#[test]
fn a_split_shares_out_objects_log_and_counts_by_the_hash() {
    let mut c = cluster();
    let before: Vec<_> = c.pg(0).expect("the PG").log_entries().cloned().collect();
    let info = c.pg(0).expect("the PG").info().clone();
    let child = split(&mut c, 0);
    let parent = c.pg(0).expect("the PG");
    for (pg, bit) in [(parent, 0), (&child, 1)] {
        let expected: Vec<_> = before.iter().filter(|e| e.soid.hash & 1 == bit).cloned().collect();
        assert!(!expected.is_empty());
        assert_eq!(pg.log_entries().cloned().collect::<Vec<_>>(), expected);
        assert_eq!((pg.info().last_update, pg.info().log_tail), (info.last_update, info.log_tail));
        assert_eq!(pg.info().last_complete, info.last_update);
        assert_eq!(pg.info().history.last_epoch_split, c.map().epoch);
        assert_eq!(pg.info().history.last_epoch_started, info.history.last_epoch_started);
        assert!(pg.info().stats.stats_invalid);
        let found = objects(&c.hosts[&0].live, pg.id());
        assert!(!found.is_empty() && found.iter().all(|o| o.hobj.hash & 1 == bit));
    }
    let sum = |pg: &Pg| pg.info().stats.stats.sum.num_objects;
    assert_eq!((sum(parent) + sum(&child), child.info().history.epoch_created), (11, c.map().epoch));
}

#[test]
fn a_replica_of_a_pg_that_is_activated_late_does_not_read_all_maps_since_its_creation() {
    let mut c = Cluster::new(2, 2, 1);
    (0..100).for_each(|_| c.next_map(|_, _| ()));
    c.settle();
    assert!((1..10).contains(&c.maps_read_for_peers), "{}", c.maps_read_for_peers);
    assert!(c.pg(c.primary()).is_some_and(Pg::is_active_everywhere));
}

/// A PG has moved away from this OSD, which pauses for a minute after each object that it deletes.
fn deleting_slowly() -> (Cluster, OsdId) {
    let mut c = Cluster::new(2, 1, 1);
    c.settle();
    let from = c.primary();
    for n in 0..6 {
        c.send_op(from, &format!("o{n}"), put("x"));
        c.settle();
    }
    (c.cfg.delete_sleep, c.cfg.target_transaction_size) = (Duration::from_secs(60), 1);
    c.next_map(|inc, _| drop(inc.new_pg_upmap.insert(pgid().pgid, vec![1 - from])));
    c.settle();
    assert!(c.pg(from).is_some_and(Pg::is_deleting), "it has moved away");
    (c, from)
}

/// Otherwise its OSD would keep all maps meanwhile, and read them again at a start.
#[test]
fn a_copy_that_is_being_deleted_stores_newer_epochs() {
    let (mut c, from) = deleting_slowly();
    let before = c.pg(from).unwrap().stored_at();
    for _ in 0..=c.cfg.epoch_persisted_max_stale {
        c.next_map(|_, _| ());
    }
    c.settle();
    assert!(c.pg(from).is_some_and(|pg| pg.is_deleting() && pg.stored_at() > before));
}

#[test]
fn a_copy_that_is_split_while_it_is_being_deleted_is_deleted_to_the_end() {
    let (mut c, from) = deleting_slowly();
    let child = split(&mut c, from);
    assert!(child.is_deleting());
    c.settle();
    c.cfg.delete_sleep = Duration::ZERO;
    c.tick(Duration::from_secs(60));
    c.settle();
    assert!(c.pg(from).is_none());
}

/// Lets the PG return to an OSD that has deleted two of its objects, after a client has deleted one of the others. Returns
/// whether a write is answered while that OSD deletes no more.
fn serves_on_return(c: &mut Cluster, from: OsdId) -> bool {
    let has_four = (0..5).any(|_| {
        c.tick(Duration::from_secs(60));
        c.settle();
        objects(&c.hosts[&from].live, pgid()).len() == 4
    });
    assert!(has_four);
    let stale = objects(&c.hosts[&from].live, pgid())[0].hobj.oid.to_string();
    c.send_op(1 - from, &stale, remove());
    c.settle();
    c.pushed = 0;
    c.next_map(|inc, _| drop(inc.new_pg_upmap.insert(pgid().pgid, vec![from])));
    c.settle();
    let tid = c.send_op(c.leader(), "new", put("x"));
    c.settle();
    c.take_reply(tid).is_some_and(|reply| reply.starts_with("ok"))
}

#[test]
fn a_pg_that_returns_during_its_deletion_serves_at_once_and_keeps_the_objects_that_are_up_to_date() {
    for restarts in [false, true] {
        let (mut c, from) = deleting_slowly();
        if restarts {
            c.kill(from);
            c.mark_dead(&[from]);
            c.start(&[from]);
        }
        assert!(serves_on_return(&mut c, from));
        assert_eq!((c.state(), c.pushed), (format!("active+clean up [{from}]"), 2));
        assert_eq!(objects(&c.hosts[&from].live, pgid()).len(), 6);
    }
}

#[test]
fn a_copy_that_could_not_be_read_is_not_kept_when_its_pg_returns() {
    let mut c = Cluster::new(3, 2, 1);
    (c.cfg.delete_sleep, c.cfg.target_transaction_size) = (Duration::from_secs(30), 1);
    let move_to = |c: &mut Cluster, to: [OsdId; 2]| {
        c.next_map(|inc, _| drop(inc.new_pg_upmap.insert(pgid().pgid, to.to_vec())));
        c.settle();
    };
    move_to(&mut c, [0, 1]);
    c.send_op(0, "a", put("x"));
    c.settle();
    c.make_unreadable(0, "a");
    c.hold.insert(("MOSDPGPull".to_owned(), 1));
    c.send_op(0, "a", get());
    c.settle();
    c.lose();
    c.unhold();
    move_to(&mut c, [1, 2]);
    assert!(c.pg(0).is_some_and(Pg::is_deleting) && objects(&c.hosts[&0].live, pgid()).len() == 1);
    move_to(&mut c, [1, 0]);
    restore_health(&mut c);
    assert_eq!(c.compare(), "1 objects, identical on [1, 0]");
}

#[test]
fn a_second_order_to_delete_a_copy_does_not_make_that_urgent() {
    let (mut c, from) = deleting_slowly();
    let again = messages::MOSDPGRemove { epoch: c.map().epoch, pg_list: vec![pgid()] };
    c.with_pg(from, |pg, env| pg.peer_message(env, 1 - from, again.into()));
    let pg = c.pg(from).unwrap();
    assert_eq!((pg.holds_messages(), pg.urgency_of_deletion()), (true, pg::Urgency::Background));
}

/// No backfill would begin, and so nothing would free its space.
#[test]
fn an_osd_that_is_too_full_goes_on_deleting_a_pg_that_returns() {
    let (mut c, from) = deleting_slowly();
    c.next_map(|inc, map| inc.set_state(map, from, types::osd_state::BACKFILLFULL, true));
    assert!(!serves_on_return(&mut c, from));
    c.next_map(|inc, map| inc.set_state(map, from, types::osd_state::BACKFILLFULL, false));
    c.settle();
    assert_eq!(c.state(), format!("active+clean up [{from}]"));
}

#[test]
fn the_objects_of_an_interrupted_import_are_deleted_first_and_without_further_pauses() {
    let (mut c, from) = deleting_slowly();
    let (coll, oid) = (Coll::Pg(pgid()), GHObject::pgmeta(pgid().pgid));
    let mark = os::TxOp::OmapSet { coll, oid, keys: [("_deleting".into(), bytes::Bytes::new())].into() };
    c.hosts.get_mut(&from).unwrap().durable.apply(&os::Transaction { ops: vec![mark] }).unwrap();
    c.kill(from);
    c.mark_dead(&[from]);
    c.start(&[from]);
    assert!(!serves_on_return(&mut c, from));
    c.tick(Duration::from_secs(60));
    c.settle();
    assert_eq!((c.state(), c.pushed), (format!("active+clean up [{from}]"), 5));
}

/// Otherwise the PG would wait for this OSD for ever.
#[test]
fn an_osd_leaves_if_a_pg_returns_whose_old_copy_it_cannot_delete() {
    let (mut c, from) = deleting_slowly();
    let leaves_within_minutes = |c: &mut Cluster| {
        for _ in 0..3 {
            c.tick(Duration::from_secs(60));
            c.settle();
        }
        c.log.iter().any(|line| line.contains("leaves"))
    };
    c.hosts.get_mut(&from).unwrap().live.make_unlistable(true);
    assert!(!leaves_within_minutes(&mut c));
    c.next_map(|inc, _| drop(inc.new_pg_upmap.insert(pgid().pgid, vec![from])));
    assert!(leaves_within_minutes(&mut c));
}

/// The store would fail, and again after each restart.
#[test]
fn objects_whose_metadata_cannot_be_read_are_not_deleted_until_it_can() {
    let (mut c, from) = deleting_slowly();
    let left_after_minutes = |c: &mut Cluster, fail| {
        c.hosts.get_mut(&from).unwrap().live.make_lookups_fail(fail);
        for _ in 0..10 {
            c.tick(Duration::from_secs(60));
            c.settle();
        }
        c.pg(from).map(|_| objects(&c.hosts[&from].live, pgid()).len())
    };
    let before = objects(&c.hosts[&from].live, pgid()).len();
    assert_eq!([true, false].map(|fail| left_after_minutes(&mut c, fail)), [Some(before), None]);
}

#[test]
fn a_crash_leaves_the_parent_as_it_was_or_both_as_they_are() {
    let mut c = cluster();
    c.hosts.get_mut(&0).expect("the host").slow_disk = true;
    let child = split(&mut c, 0);
    assert!(!c.hosts[&0].durable.collection_exists(Coll::Pg(child_id())));
    assert_eq!(objects(&c.hosts[&0].durable, pgid()).len(), 11);

    c.sync(0);
    let again = load(&mut c, child_id());
    assert_eq!((again.info(), again.stored_at()), (child.info(), c.map().epoch));
    assert!(again.log_entries().eq(child.log_entries()));
    let parent = load(&mut c, pgid());
    assert_eq!((parent.info(), parent.stored_at()), (c.pg(0).expect("the PG").info(), c.map().epoch));
}

/// Merges the child back; `told`: at the versions that the monitors know.
fn merge(c: &mut Cluster, mut child: Pg, told: bool) {
    let before = c.map();
    let version = c.pg(0).expect("the PG").info().last_update;
    let source_version = if told { child.info().last_update } else { types::EVersion::new(1, 1) };
    let meta =
        PgMergeMeta { source_pgid: child_id().pgid, source_version, target_version: version, ..PgMergeMeta::default() };
    c.set_pg_num(1, meta);
    let map = c.map();
    c.with_env(0, &before, |_, env| child.leave(env));
    c.with_env(0, &map, |host, env| {
        let target = host.pg.as_mut().expect("the PG");
        target.absorb(env, &[child_id()], vec![child]).expect("the store can be read");
        assert!(target.advance_map(env).is_empty());
    });
}

#[test]
fn a_merge_joins_objects_and_counts_and_still_knows_every_request() {
    let mut c = cluster();
    let requests: Vec<_> = c.pg(0).expect("the PG").log_entries().map(|e| e.reqid).collect();
    let child = split(&mut c, 0);
    merge(&mut c, child, true);
    let pg = c.pg(0).expect("the PG");
    assert_eq!((pg.info().last_backfill.is_max(), pg.log_entries().count()), (true, 0));
    assert_eq!((pg.info().log_tail, pg.info().last_complete), (pg.info().last_update, pg.info().last_update));
    assert_eq!(pg.info().stats.stats.sum.num_objects, 11);
    assert_eq!(objects(&c.hosts[&0].live, pgid()).len(), 11);
    assert!(!c.hosts[&0].live.collection_exists(Coll::Pg(child_id())));
    assert!(!c.hosts[&0].live.collection_exists(Coll::Temp(child_id())));
    assert!(requests.iter().all(|r| pg.knows_request(r)));
    c.settle();
    assert!(load(&mut c, pgid()).knows_request(&requests[0]));
}

/// Loads the PG without its purged snapshots, as if it had come to this OSD after they were purged.
fn forget_purged_snaps(c: &mut Cluster) {
    c.settle();
    let (coll, oid) = (Coll::Pg(pgid()), GHObject::pgmeta(pgid().pgid));
    let forget = os::Transaction { ops: vec![os::TxOp::OmapRm { coll, oid, keys: vec!["_purged".into()] }] };
    c.hosts.get_mut(&0).expect("the host").live.apply(&forget).expect("the PG is there");
    c.sync(0);
    let pg = load(c, pgid());
    c.hosts.get_mut(&0).expect("the host").pg = Some(pg);
}

#[test]
fn a_copy_that_a_merge_leaves_incomplete_claims_no_purged_snapshots() {
    for is_whole in [true, false] {
        let mut c = cluster();
        let snap = c.make_snap();
        c.remove_snap(snap);
        c.settle();
        let child = split(&mut c, 0);
        merge(&mut c, child, is_whole);
        assert_eq!(c.pg(0).expect("the PG").info().purged_snaps.contains(snap), is_whole);
    }
}

#[test]
fn a_merge_keeps_the_purged_snapshots_that_only_the_source_knew() {
    for restarts in [false, true] {
        let mut c = cluster();
        let snap = c.make_snap();
        c.remove_snap(snap);
        c.settle();
        c.prune_snaps();
        c.settle();
        let child = split(&mut c, 0);
        forget_purged_snaps(&mut c);
        merge(&mut c, child, true);
        c.with_pg(0, Pg::activate_map);
        c.settle();
        if restarts {
            c.kill(0);
            c.start(&[0]);
            c.settle();
        }
        // Leases of earlier intervals run out.
        c.tick(Duration::from_secs(60));
        c.snaps = vec![snap];
        let tid = c.send_op(0, "o1", put("y"));
        c.settle();
        assert!(c.take_reply(tid).is_some_and(|reply| reply.starts_with("ok")), "restarts: {restarts}");
        assert_eq!(c.family(0, "o1"), "head, 0 keys", "restarts: {restarts}");
    }
}

#[test]
fn a_copy_that_is_not_what_the_monitors_were_told_is_filled_again() {
    let mut c = cluster();
    let child = split(&mut c, 0);
    merge(&mut c, child, false);
    assert!(c.pg(0).expect("the PG").info().last_backfill.is_min());
}

#[test]
fn a_copy_whose_deletion_was_interrupted_by_a_restart_can_be_merged() {
    let mut c = cluster();
    split(&mut c, 0);
    let (coll, oid) = (Coll::Pg(child_id()), GHObject::pgmeta(child_id().pgid));
    let mut half_deleted = os::Transaction::new();
    half_deleted.push(os::TxOp::OmapSet { coll, oid, keys: [("_deleting".into(), bytes::Bytes::new())].into() });
    half_deleted.push(os::TxOp::RmColl { coll: Coll::Temp(child_id()) });
    c.hosts.get_mut(&0).expect("the host").live.apply(&half_deleted).expect("both are there");
    let child = load(&mut c, child_id());
    assert!(child.is_deleting());
    merge(&mut c, child, true);
    assert!(c.pg(0).expect("the PG").info().last_backfill.is_min());
}

/// Merges the child into a target that is not here.
fn merge_without_target(c: &mut Cluster, meta: PgMergeMeta) -> Pg {
    let mut child = split(c, 0);
    let before = c.map();
    c.with_env(0, &before, |_, env| child.leave(env));
    // As if this OSD had the source only: its objects go where the target's would be.
    let target = PgId::new(1, 0);
    c.set_pg_num(1, meta);
    let map = c.map();
    let host = c.hosts.get_mut(&0).expect("the host");
    let mut gone = os::Transaction::new();
    for oid in host.live.list(Coll::Pg(pgid()), &GHObject::min(), 99).expect("readable").0 {
        gone.push(os::TxOp::Remove { coll: Coll::Pg(pgid()), oid });
    }
    gone.push(os::TxOp::RmColl { coll: Coll::Pg(pgid()) });
    gone.push(os::TxOp::RmColl { coll: Coll::Temp(pgid()) });
    host.live.apply(&gone).expect("it was empty");
    host.pg = None;
    let pg = c.with_env(0, &before, |_, env| Pg::placeholder(target.into(), env));
    c.with_env(0, &map, |_, env| {
        let mut pg = pg;
        pg.absorb(env, &[child_id()], vec![child]).expect("the store can be read");
        pg.advance_map(env);
        pg
    })
}

#[test]
fn a_copy_that_has_skipped_its_merge_does_not_take_the_history_of_a_later_one() {
    let meta =
        PgMergeMeta { source_pgid: PgId::new(1, 3), last_epoch_started: 4, last_epoch_clean: 4, ..Default::default() };
    let pg = merge_without_target(&mut cluster(), meta);
    assert_eq!((pg.info().history.last_epoch_started, pg.info().last_backfill.is_min()), (3, true));
}

#[test]
fn a_half_that_is_not_here_makes_an_empty_target_of_the_other() {
    let mut c = cluster();
    let meta = PgMergeMeta { source_pgid: child_id().pgid, last_epoch_clean: 3, ..PgMergeMeta::default() };
    let pg = merge_without_target(&mut c, meta);
    assert!(pg.info().last_backfill.is_min() && !pg.info().dne());
    assert!(!objects(&c.hosts[&0].live, pgid()).is_empty());
}
