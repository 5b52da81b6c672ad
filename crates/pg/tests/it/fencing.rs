//! A random test: a client keeps appending to an object while it is blocklisted and OSDs lag behind, stall and restart. Its
//! successor reads from any member, and must never see the object change, even after the entry is gone.

use std::time::Duration;

use messages::Body;
use types::{Epoch, osd_flag};

use crate::cluster::{Cluster, append, get, put};
use crate::sweep::{Rng, each_seed, restore_health};

fn disturb(c: &mut Cluster, rng: &mut Rng) {
    let osd = rng.below(3) as i32;
    let host = c.hosts.get_mut(&osd).unwrap();
    match rng.below(10) {
        0..3 => host.deaf ^= true,
        3 => host.slow_disk ^= true,
        4 => host.hang_at = Some(0),
        5 | 6 => {
            host.hang_at = None;
            (0..20).for_each(|_| c.end_hanging_read(osd));
        }
        7 => c.tick(Duration::from_secs(4)),
        _ if !host.running => c.start(&[osd]),
        _ if c.hosts.values().all(|host| host.running) => {
            c.kill(osd);
            c.mark_dead(&[osd]);
        }
        _ => (),
    }
}

/// Sends an op with the OSD's own map, or with a later one if the client has this epoch.
fn send(c: &mut Cluster, osd: i32, epoch: Epoch, ops: Vec<types::OsdOp>) -> u64 {
    c.known_map = c.pg(osd).map(|pg| pg.map().epoch.max(epoch));
    c.send_op(osd, "a", ops)
}

fn play(seed: u64) {
    let (mut rng, mut c) = (Rng::new(seed), Cluster::new(3, 3, 2));
    c.map_by_map = true;
    c.settle();
    // So large that reading it takes further steps.
    c.send_op(0, "a", put(&"x".repeat(70_000)));
    c.settle();
    let former = c.client.clone();
    c.change_client();
    let successor = c.client.clone();
    let (mut fenced_in, mut reads) = (None, Vec::new());
    for step in 0..600 {
        (c.client, c.op_flags) = (former.clone(), 0);
        if step == 300 {
            c.blocklist_client();
            fenced_in = Some(c.map().epoch);
        }
        let osd = rng.below(3) as i32;
        match (rng.below(16), fenced_in) {
            (0, _) => disturb(&mut c, &mut rng),
            (1 | 2, _) if step < 500 => {
                let first = if rng.below(6) == 0 { get() } else { Vec::new() };
                send(&mut c, osd, 0, [first, append("x")].concat());
            }
            (3..6, Some(epoch)) => {
                (c.client, c.op_flags) = (successor.clone(), osd_flag::LOCALIZE_READS);
                reads.push(send(&mut c, osd, epoch, get()));
            }
            _ => (0..rng.below(20)).for_each(|_| c.step_one(rng.below(1000))),
        }
    }
    // The entry lasts until all OSDs have seen it.
    c.hosts.values_mut().for_each(|host| host.deaf = false);
    while c.take_maps() {}
    c.next_map(|inc, map| inc.old_blocklist = map.blocklist.entries.keys().copied().collect());
    for osd in 0..3 {
        c.hosts.get_mut(&osd).unwrap().hang_at = None;
        (0..200).for_each(|_| c.end_hanging_read(osd));
    }
    restore_health(&mut c);
    (c.client, c.op_flags, c.known_map) = (successor, 0, None);
    reads.push(c.send_op(c.leader(), "a", get()));
    c.settle();
    let size = |msg: &messages::Message| match &msg.body {
        Body::MOSDOpReply(r) if reads.contains(&msg.tid) && r.result >= 0 => Some(r.ops[0].outdata.len()),
        _ => None,
    };
    let mut sizes: Vec<usize> = c.replies.iter().filter_map(size).collect();
    sizes.dedup();
    assert_eq!(sizes.len(), 1, "{sizes:?}");
}

#[test]
fn an_object_does_not_change_after_the_successor_of_a_blocklisted_client_has_read_it() {
    // A run is short, and few have a race.
    each_seed(|seed| (0..5).for_each(|n| play(5 * seed + n)));
}
