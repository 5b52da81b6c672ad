//! A random test: a client has many ops in flight on one object, and resends them one by one while the PG works on the
//! earlier attempts. Every op must be answered, and writes in the order in which they were sent: librbd's cache asserts that.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use pg::injected_bugs::{Bug, inject};

use crate::cluster::{Cluster, append, copy_from, get, put, roll_back, swap, take};
use crate::sweep::{Rng, each_seed, restore_health, shorten_logs};

#[derive(Default)]
struct Client {
    /// The ops without an answer, and whether each is a write.
    open: BTreeMap<u64, bool>,
    /// Resends that have not arrived yet.
    on_the_way: VecDeque<u64>,
}

impl Client {
    fn send(&mut self, c: &mut Cluster, rng: &mut Rng) {
        if let Some(tid) = self.on_the_way.pop_front() {
            return c.resend(c.leader(), tid);
        }
        let kind = rng.below(16);
        let ops = match kind {
            0..4 => get(),
            4..8 => swap("1", "1"),
            8 => take(),
            // Too large to be read at once.
            9 => put(&"x".repeat(200 << 10)),
            10 if !c.snaps.is_empty() => roll_back(c.snaps[0]),
            11 => append("y"),
            12 => copy_from("b"),
            _ => put("1"),
        };
        self.open.insert(c.send_op(c.leader(), "a", ops), kind >= 4);
    }

    fn resend_all(&mut self) {
        self.on_the_way = self.open.keys().copied().collect();
    }

    fn collect(&mut self, c: &mut Cluster) {
        for tid in c.answered().into_iter().filter(|tid| !self.on_the_way.contains(tid)) {
            if self.open.remove(&tid) == Some(true) {
                let earlier = self.open.range(..tid).find(|(_, is_write)| **is_write);
                assert_eq!(earlier, None, "write {tid} is answered first");
            }
        }
        c.replies.clear();
    }
}

/// Makes ops wait for something else than the lock, or ends that. True if clients resend their ops because of it.
fn disturb(c: &mut Cluster, rng: &mut Rng) -> bool {
    let kind = rng.below(9);
    match kind {
        0 | 1 if c.hosts[&2].running => {
            c.kill(2);
            c.mark_dead(&[2]);
        }
        0 | 1 => c.start(&[2]),
        2 => c.hang_up(),
        // A client also resends when the cluster is no longer paused or full.
        3 => (),
        4 => c.scrub("deep-scrub", 1),
        5 if c.snaps.len() < 2 => _ = c.make_snap(),
        5 => c.remove_snap(c.snaps[1]),
        6 => c.tick(Duration::from_secs(20)),
        _ => (0..rng.below(20)).for_each(|_| _ = c.step()),
    }
    kind <= 3
}

fn play(seed: u64) {
    let (mut rng, mut c, mut client) = (Rng::new(seed), Cluster::new(3, 3, 2), Client::default());
    if rng.below(3) == 0 {
        shorten_logs(&mut c);
    }
    c.send_op(c.leader(), "b", put("1"));
    c.settle();
    for _ in 0..600 {
        match rng.below(30) {
            0 if disturb(&mut c, &mut rng) => client.resend_all(),
            1..14 if client.open.len() < 24 || !client.on_the_way.is_empty() => client.send(&mut c, &mut rng),
            _ => (0..rng.below(6)).for_each(|_| c.step_one(rng.below(1000))),
        }
        client.collect(&mut c);
    }
    while !client.on_the_way.is_empty() {
        client.send(&mut c, &mut rng);
        client.collect(&mut c);
    }
    // Peering would wake up an op that has been forgotten in a queue.
    for _ in 0..8 {
        c.settle();
        c.tick(Duration::from_secs(7));
    }
    client.collect(&mut c);
    assert_eq!(client.open, BTreeMap::new(), "{}", c.state());
    restore_health(&mut c);
    assert!(c.compare().contains("identical"));
}

#[test]
fn resent_writes_are_answered_in_order() {
    each_seed(play);
}

#[test]
fn a_resend_that_passes_an_earlier_one_is_found() {
    inject(Some(Bug::OvertakenResend));
    let found = (1..60).any(|seed| std::panic::catch_unwind(|| play(seed)).is_err());
    inject(None);
    assert!(found);
}
