//! A random test: a client that obeys backoffs writes to one object, and its writes wait for maps, space, scrubs and recovery.
//! They must be carried out in the order in which they were sent, and all of them unless the object is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use messages::{BackoffOp, Body};
use pg::Pg;
use types::{EVersion, osd_flag, osdmap_flag};

use crate::cluster::{Cluster, append, copy_from, get, put, roll_back, swap};
use crate::sweep::{Rng, each_seed, restore_health};

const PLENTY: u64 = 1 << 40;

#[derive(Default)]
struct Client {
    /// The writes without an answer.
    open: BTreeSet<u64>,
    done: BTreeMap<u64, EVersion>,
    backoffs: BTreeSet<u64>,
    must_resend: bool,
}

impl Client {
    fn receive(&mut self, c: &mut Cluster) {
        c.confirm_backoffs();
        for msg in std::mem::take(&mut c.replies) {
            match msg.body {
                Body::MOSDBackoff(m) if m.op == BackoffOp::Block => _ = self.backoffs.insert(m.id),
                Body::MOSDBackoff(m) => self.must_resend |= self.backoffs.remove(&m.id),
                Body::MOSDOpReply(r) if self.open.remove(&msg.tid) && r.result == 0 => {
                    self.done.insert(msg.tid, r.replay_version);
                    assert!(self.done.values().is_sorted(), "{:?}", self.done);
                }
                _ => (),
            }
        }
        if self.backoffs.is_empty() && std::mem::take(&mut self.must_resend) {
            self.open.iter().for_each(|tid| c.resend(0, *tid));
        }
    }
}

fn disturb(c: &mut Cluster, client: &mut Client, rng: &mut Rng) {
    let other = 1 + rng.below(2) as i32;
    let primary = c.hosts.get_mut(&0).unwrap();
    match rng.below(17) {
        0 | 1 => primary.failsafe_full ^= true,
        2 | 3 => primary.deaf ^= true,
        4 => c.with_pg(0, Pg::recheck_space),
        5 => c.next_map(|inc, map| inc.set_flags(map, osdmap_flag::NOSCRUB, true)),
        6 => c.scrub("deep-scrub", 1),
        7 => c.tick(Duration::from_secs(5)),
        // A read then finds no good copy, unless osd.2 has one.
        8 => [0, 1].into_iter().for_each(|osd| c.make_unreadable(osd, "a")),
        9 => c.set_space(other, [10 << 20, PLENTY][rng.below(2)], PLENTY),
        10 | 11 if c.snaps.len() < 3 => _ = c.make_snap(),
        10 | 11 => c.remove_snap(c.snaps[1]),
        12 => {
            c.hang_up();
            c.replies.clear();
            client.backoffs.clear();
            client.must_resend = true;
        }
        _ => {
            if c.hosts[&other].running {
                c.kill(other);
                c.mark_dead(&[other]);
            } else {
                c.start(&[other]);
            }
            client.must_resend = true;
        }
    }
}

fn play(seed: u64) {
    let mut rng = Rng::new(seed);
    let (mut c, mut client) = (Cluster::new(3, 3, 1 + rng.below(2) as u8), Client::default());
    (c.cfg.backoff_on_degraded, c.map_by_map) = (rng.below(3) == 0, rng.below(2) == 0);
    let flags = [0, osd_flag::FULL_FORCE, osd_flag::FULL_TRY];
    let flags = [flags[rng.below(2)], flags[rng.below(3)]];
    c.client_is_late = true;
    c.settle();
    c.send_op(0, "a", put("x"));
    c.send_op(0, "b", put("x"));
    c.settle();
    for _ in 0..1500 {
        match rng.below(24) {
            0 => disturb(&mut c, &mut client, &mut rng),
            1..4 if client.backoffs.is_empty() && !client.must_resend => {
                let ops = match rng.below(12) {
                    0 if !c.snaps.is_empty() => roll_back(c.snaps[0]),
                    1 => swap("x", "x"),
                    2 => copy_from("b"),
                    3 | 4 => put("x"),
                    _ => append("x"),
                };
                c.op_flags = flags[usize::from(rng.below(4) == 0)];
                client.open.insert(c.send_op(0, "a", ops));
            }
            4 => _ = c.send_op(0, "a", get()),
            _ => (0..rng.below(10)).for_each(|_| c.step_one(rng.below(1000))),
        }
        if rng.below(3) == 0 {
            client.receive(&mut c);
        }
    }
    client.must_resend |= c.hosts.values().any(|host| !host.running);
    c.hosts.get_mut(&0).unwrap().failsafe_full = false;
    (1..3).for_each(|osd| c.set_space(osd, PLENTY, PLENTY));
    restore_health(&mut c);
    for _ in 0..6 {
        c.with_pg(0, Pg::recheck_space);
        c.settle();
        c.tick(Duration::from_secs(7));
        client.receive(&mut c);
    }
    assert!(client.open.is_empty() || c.state().contains("unfound"), "{:?} {}", client.open, c.state());
}

#[test]
fn writes_that_wait_or_are_backed_off_keep_their_order() {
    each_seed(play);
}
