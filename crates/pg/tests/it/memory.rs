//! What a PG holds in memory stays bounded under loads with many snapshots or many waiting clients.

use types::osdmap_flag;

use crate::cluster::{Cluster, put};

fn settled(osds: i32) -> Cluster {
    let mut c = Cluster::new(osds, osds as u8, 1);
    c.settle();
    c
}

fn write(c: &mut Cluster, name: &str) {
    c.send_op(c.leader(), name, put("x"));
    c.settle();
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
fn only_so_many_objects_that_clients_wait_for_are_recovered_at_once() {
    let mut c = settled(2);
    c.cfg.pgs = 100;
    c.next_map(|inc, map| inc.set_flags(map, osdmap_flag::NORECOVER, true));
    let (primary, names) = (c.leader(), (0..50).map(|n| format!("o{n}")).collect::<Vec<_>>());
    let replica = 1 - primary;
    c.kill(replica);
    c.mark_dead(&[replica]);
    c.settle();
    names.iter().for_each(|name| write(&mut c, name));
    c.start(&[replica]);
    c.settle();
    c.pushed = 0;
    c.hold.insert(("MOSDPGPush".to_owned(), replica));
    let tids: Vec<u64> = names.iter().map(|name| c.send_op(primary, name, put("y"))).collect();
    c.settle();
    assert_eq!(c.pushed, 7, "one byte for each object");
    c.hold.clear();
    c.unhold();
    c.settle();
    assert!(tids.into_iter().all(|tid| c.take_reply(tid).unwrap().starts_with("ok")));
}
