//! Random tests in which a PG moves, old copies stay behind, and the monitors trim their maps whenever it is clean. OSDs that
//! return skip those maps. No acknowledged append may be lost, whichever OSDs are up.

use std::time::Duration;

use types::OsdId;

use crate::cluster::{Cluster, append, get, pgid};
use crate::sweep::{Rng, each_seed, restore_health};

const OSDS: usize = 3;

fn play(seed: u64) {
    let mut rng = Rng::new(seed);
    let size = 1 + rng.below(2);
    let (mut c, mut acked) = (Cluster::new(OSDS as i32, size as u8, 1), Vec::new());
    c.settle();
    c.hold.extend((0..OSDS as OsdId).map(|osd| ("MOSDPGRemove".to_owned(), osd)));
    for i in 0..150 {
        let osd = rng.below(OSDS);
        let is_running = c.hosts[&(osd as OsdId)].running;
        match rng.below(4) {
            0 if is_running => {
                c.kill(osd as OsdId);
                c.mark_dead(&[osd as OsdId]);
            }
            0 | 1 if !is_running => c.start(&[osd as OsdId]),
            2 => {
                let to = (osd..osd + size).map(|osd| (osd % OSDS) as OsdId).collect();
                c.next_map(|inc, _| drop(inc.new_pg_upmap.insert(pgid().pgid, to)));
            }
            _ => c.tick(Duration::from_secs(30)),
        }
        c.settle();
        c.lose();
        if c.state().starts_with("active") {
            let text = format!("<{i}>");
            let tid = c.send_op(c.leader(), "a", append(&text));
            c.settle();
            acked.extend(c.take_reply(tid).filter(|reply| reply.starts_with("ok")).map(|_| text));
        }
        if c.state().starts_with("active+clean") {
            let epoch = c.map().epoch as usize;
            c.hosts.values_mut().filter(|host| !host.running).for_each(|host| host.skips_to = epoch);
        }
    }
    c.unhold();
    restore_health(&mut c);
    assert!(c.state().starts_with("active+clean"), "{}", c.state());
    let read = c.send_op(c.leader(), "a", get());
    c.settle();
    let data = c.take_reply(read).unwrap();
    assert_eq!(acked.iter().find(|text| !data.contains(*text)), None, "{data}");
}

#[test]
fn no_acknowledged_write_is_lost_when_osds_skip_maps() {
    each_seed(play);
}
