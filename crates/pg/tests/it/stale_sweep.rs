//! Random tests in which a PG with two copies moves between OSDs that keep old ones, while its primary's copies become unreadable.
//! A read may fail or wait, but never returns what an acknowledged write has replaced or deleted.

use std::time::Duration;

use types::{OsdId, osdmap_flag};

use crate::cluster::{Cluster, get, pgid, put, remove};
use crate::sweep::{Rng, each_seed, restore_health, shorten_logs};

const OSDS: usize = 4;
const FLAGS: [u32; 2] = [osdmap_flag::NORECOVER, osdmap_flag::NOBACKFILL];
const ABSENT: &str = "error -2";

#[derive(Default)]
struct Object {
    name: &'static str,
    /// Each write's request, and what a read returns after it.
    writes: Vec<(u64, String)>,
    /// The oldest of these that a read may still return.
    oldest: usize,
    /// The reads without an answer, each with `oldest` as it was then.
    reads: Vec<(u64, usize)>,
}

impl Object {
    fn new(name: &'static str) -> Self {
        Self { name, writes: vec![(0, ABSENT.to_owned())], ..Self::default() }
    }

    fn write(&mut self, c: &mut Cluster, text: Option<&str>) {
        let tid = c.send_op(c.leader(), self.name, text.map_or_else(remove, put));
        self.writes.push((tid, text.map_or(ABSENT.to_owned(), |text| format!("\"{text}\""))));
    }

    fn read(&mut self, c: &mut Cluster) {
        self.reads.push((c.send_op(c.leader(), self.name, get()), self.oldest));
    }

    fn check(&mut self, c: &mut Cluster) {
        for (n, (tid, _)) in self.writes.iter().enumerate().skip(self.oldest + 1) {
            if c.take_reply(*tid).is_some_and(|reply| reply.starts_with("ok")) {
                self.oldest = n;
            }
        }
        self.reads.retain(|(tid, oldest)| {
            let Some(found) = c.take_reply(*tid) else { return true };
            let allowed = &self.writes[*oldest..];
            let is_right = found == "error -5" || allowed.iter().any(|(_, text)| *text == found);
            assert!(is_right, "{} is {found} after {allowed:?}", self.name);
            false
        });
    }

    /// The operator gives up writes, but that is no reason for a deleted object to return.
    fn may_be_reverted(&mut self) {
        if self.writes[self.oldest..].iter().any(|(_, text)| text != ABSENT) {
            self.oldest = 0;
            self.reads.iter_mut().for_each(|(_, oldest)| *oldest = 0);
        }
    }
}

/// Writes to other objects, until only backfill can bring an OSD up to date that is away.
fn trim_log(c: &mut Cluster) {
    let usual = c.cfg.clone();
    shorten_logs(c);
    for n in 0..4 {
        c.send_op(c.leader(), &format!("other{n}"), put("x"));
        c.settle();
    }
    c.cfg = usual;
}

/// Stops or starts an OSD. Sometimes the monitor hesitates, so that the acting set stays as it is for a while.
fn toggle(c: &mut Cluster, rng: &mut Rng, osd: OsdId) {
    if c.hosts[&osd].running {
        c.kill(osd);
        return c.mark_dead(&[osd]);
    }
    c.mon = rng.below(2) == 0;
    c.start(&[osd]);
    c.settle();
    c.mon = true;
}

fn place(c: &mut Cluster, osds: Vec<OsdId>) {
    c.next_map(|inc, _| drop(inc.new_pg_upmap.insert(pgid().pgid, osds)));
    c.settle();
}

fn hold_back(c: &mut Cluster, flag: u32, on: bool) {
    c.next_map(|inc, map| inc.set_flags(map, flag, on));
    c.settle();
}

fn damage(c: &mut Cluster, rng: &mut Rng, object: &mut Object) {
    let leader = c.leader();
    match rng.below(5) {
        0 | 1 => c.make_attrs_unreadable_if(leader, object.name, |_| true),
        2 => c.make_unreadable(leader, object.name),
        _ => {
            c.hosts.get_mut(&leader).unwrap().live.make_lookups_fail(true);
            object.read(c);
            c.settle();
            c.hosts.get_mut(&leader).unwrap().live.make_lookups_fail(false);
        }
    }
}

fn revert(c: &mut Cluster, objects: &mut [Object]) {
    objects.iter_mut().for_each(|object| object.check(c));
    objects.iter_mut().for_each(Object::may_be_reverted);
    c.with_pg(c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, pg::Lost::Revert)));
}

/// Leaves copies of different ages on the OSDs, some of which are down.
fn make_history(c: &mut Cluster, rng: &mut Rng, objects: &mut [Object]) {
    let mut partner = 1;
    for round in 0..2 + rng.below(3) {
        if round == 0 || rng.below(2) == 0 {
            place(c, vec![0, partner]);
        }
        if round == 0 || rng.below(5) == 0 {
            trim_log(c);
        }
        for object in &mut *objects {
            match rng.below(4) {
                0 | 1 => object.write(c, Some(&round.to_string())),
                2 => object.write(c, None),
                _ => (),
            }
            c.settle();
            object.check(c);
        }
        let osd = if rng.below(2) == 0 { partner } else { other_osd(rng) };
        partner = other_osd(rng);
        toggle(c, rng, osd);
        hold_back(c, FLAGS[rng.below(2)], rng.below(3) != 0);
    }
}

fn other_osd(rng: &mut Rng) -> OsdId {
    1 + rng.below(OSDS - 1) as OsdId
}

fn play(rng: &mut Rng, reverts: bool) {
    let mut c = Cluster::new(OSDS as i32, 2, 1);
    let mut objects = ["a", "b", "c", "d"].map(Object::new);
    make_history(&mut c, rng, &mut objects);
    for step in 0..14 {
        let (object, osd) = (&mut objects[rng.below(4)], other_osd(rng));
        match if step < 3 { 0 } else { rng.below(16) } {
            0 => damage(&mut c, rng, object),
            1..4 => hold_back(&mut c, FLAGS[0] | FLAGS[1], false),
            4..7 => toggle(&mut c, rng, osd),
            7 => trim_log(&mut c),
            8 => c.tick(Duration::from_secs(30)),
            9 if reverts => revert(&mut c, &mut objects),
            10 => object.write(&mut c, (rng.below(2) == 0).then_some("last")),
            11 => c.make_attrs_unreadable_if(osd, object.name, |_| true),
            12 => c.scrub("repair", 1),
            13 => place(&mut c, vec![osd, 0]),
            14 => place(&mut c, vec![0, osd]),
            _ => object.read(&mut c),
        }
        c.settle();
        objects.iter_mut().for_each(|object| object.check(&mut c));
    }
    hold_back(&mut c, FLAGS[0] | FLAGS[1], false);
    restore_health(&mut c);
    if reverts {
        revert(&mut c, &mut objects);
    }
    for object in &mut objects {
        object.read(&mut c);
        c.settle();
        object.check(&mut c);
    }
}

/// The runs are short, and few of them reach a rare case.
fn play_often(seed: u64, reverts: bool) {
    let mut rng = Rng::new(seed);
    (0..20).for_each(|_| play(&mut rng, reverts));
}

#[test]
fn no_read_returns_an_outdated_copy() {
    each_seed(|seed| play_often(seed, false));
}

#[test]
fn no_revert_brings_a_deleted_object_back() {
    each_seed(|seed| play_often(seed, true));
}
