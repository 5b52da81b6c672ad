//! Random tests: OSDs die, hang, lose connections and return in any order, while a client appends to objects. At the end
//! every acknowledged append must be there exactly once, any other at most once, and all copies must be equal. A read from
//! any member must return all appends that were acknowledged or read before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use pg::injected_bugs::{Bug, inject};
use types::{OpArgs, OsdId, OsdOp, op};

use crate::cluster::{Cluster, append, copy_from, get, put, remove, roll_back, write_at};

/// Has its own algorithm (xorshift64*), so that a seed always gives the same test.
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    pub fn below(&mut self, n: usize) -> usize {
        (self.next() >> 33) as usize % n
    }
}

const OBJECTS: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

struct Client {
    /// Appends by tid: object and text.
    appends: BTreeMap<u64, (&'static str, String)>,
    acked: BTreeSet<u64>,
}

impl Client {
    fn collect(&mut self, c: &mut Cluster) {
        for tid in self.appends.keys() {
            while let Some(reply) = c.take_reply(*tid) {
                assert!(reply.starts_with("ok"), "append {tid} was answered {reply}");
                self.acked.insert(*tid);
            }
        }
    }

    fn resend_one(&self, c: &mut Cluster, rng: &mut Rng) {
        let open: Vec<u64> = self.appends.keys().copied().filter(|t| !self.acked.contains(t)).collect();
        if !open.is_empty() {
            c.resend(c.leader(), open[rng.below(open.len())]);
        }
    }
}

type Append = (&'static str, String);

/// Reads from any member.
#[derive(Default)]
struct Reader {
    /// Appends that were acknowledged or read.
    known: BTreeSet<Append>,
    open: BTreeMap<u64, OpenRead>,
    /// The number of reads that replicas served.
    served: usize,
}

struct OpenRead {
    object: &'static str,
    /// The appends that it must return.
    known: Vec<Append>,
    at_replica: bool,
}

impl Reader {
    fn read(&mut self, c: &mut Cluster, client: &Client, osd: OsdId, object: &'static str) {
        let acked = client.appends.iter().filter(|(tid, _)| client.acked.contains(tid));
        self.known.extend(acked.map(|(_, append)| append.clone()));
        let known = self.known.iter().filter(|(o, _)| *o == object).cloned().collect();
        let at_replica = c.pg(osd).is_some_and(|pg| !pg.is_primary());
        self.open.insert(c.read_near(osd, object), OpenRead { object, known, at_replica });
    }

    fn collect(&mut self, c: &mut Cluster) {
        for (tid, read) in std::mem::take(&mut self.open) {
            let Some(shown) = c.take_reply(tid) else {
                self.open.insert(tid, read);
                continue;
            };
            if shown == "error -11" {
                continue;
            }
            let lacks = read.known.iter().find(|(_, text)| !shown.contains(text));
            assert_eq!(lacks, None, "read {tid} is stale: {shown}");
            let texts = shown.split_inclusive('>').filter_map(|s| Some(s[s.find('<')?..].to_owned()));
            self.known.extend(texts.map(|text| (read.object, text)));
            self.served += usize::from(read.at_replica);
        }
    }
}

fn hosts_running(c: &Cluster, yes: bool) -> Vec<OsdId> {
    c.hosts.iter().filter(|(_, h)| h.running == yes).map(|(o, _)| *o).collect()
}

pub fn disturb(c: &mut Cluster, rng: &mut Rng, osds: usize) {
    let osd = rng.below(osds) as OsdId;
    match rng.below(if osds > 3 { 18 } else { 16 }) {
        0 | 1 => c.kill(osd),
        2 | 3 => {
            let gone: Vec<OsdId> = hosts_running(c, false).into_iter().filter(|o| c.map().is_up(*o)).collect();
            if !gone.is_empty() {
                if rng.below(2) == 0 { c.mark_down(&gone) } else { c.mark_dead(&gone) }
            }
        }
        4 | 5 => {
            let gone: Vec<OsdId> = hosts_running(c, false);
            if !gone.is_empty() {
                c.start(&[gone[rng.below(gone.len())]]);
            }
        }
        6 => {
            let host = c.hosts.get_mut(&osd).expect("a host");
            host.slow_disk = !host.slow_disk;
        }
        7 => {
            let other = rng.below(osds) as OsdId;
            if other != osd {
                c.cut.insert((osd.min(other), osd.max(other)));
            }
        }
        8 => c.heal(),
        9 => c.mon = !c.mon,
        10 => {
            let host = c.hosts.get_mut(&osd).expect("a host");
            host.deaf = !host.deaf;
        }
        11 => c.tick(Duration::from_secs(1 + rng.below(10) as u64)),
        12 | 13 => {
            let other = rng.below(osds) as OsdId;
            if other != osd {
                c.lose_session(osd, other);
            }
        }
        // An operator changes `min_size`, or makes the PG peer again.
        14 => {
            let least = 1 + rng.below(2) as u8;
            c.next_map(|inc, map| inc.pool_mut(map, 1).expect("the pool").min_size = least);
        }
        15 => {
            let leader = c.leader();
            c.next_map(|inc, _| {
                inc.new_pg_temp.insert(crate::cluster::pgid().pgid, vec![leader]);
            });
        }
        // The PG moves.
        _ => {
            let mut to: Vec<OsdId> = (0..osds as OsdId).collect();
            to.rotate_left(rng.below(osds));
            let (a, b) = (rng.below(3), rng.below(osds));
            to.swap(a, b);
            to.truncate(3);
            c.next_map(|inc, _| {
                inc.new_pg_upmap.insert(crate::cluster::pgid().pgid, to);
            });
        }
    }
}

/// Ends all disturbances and waits until the cluster is healthy.
pub fn restore_health(c: &mut Cluster) {
    c.mon = true;
    c.cut.clear();
    for host in c.hosts.values_mut() {
        host.slow_disk = false;
        host.deaf = false;
    }
    c.heal();
    let gone = hosts_running(c, false);
    let to_mark: Vec<OsdId> = gone.iter().copied().filter(|o| c.map().is_up(*o)).collect();
    if !to_mark.is_empty() {
        c.mark_down(&to_mark);
    }
    if !gone.is_empty() {
        c.start(&gone);
    }
    for _ in 0..8 {
        c.settle();
        c.tick(Duration::from_secs(7));
    }
}

/// Makes logs so short that an OSD must be backfilled when it returns, in many small steps.
pub fn shorten_logs(c: &mut Cluster) {
    c.cfg.max_pg_log_entries = 2;
    c.cfg.min_pg_log_entries = 2;
    c.cfg.pg_log_trim_min = 1;
    c.cfg.backfill_scan_max = 2;
}

fn play(seed: u64, osds: usize, min_size: u8, steps: usize, short_log: bool) -> usize {
    play_with(seed, osds, min_size, steps, short_log, disturb)
}

/// Also fills disks and frees them. The small one refuses even short logs. With 100 MiB, writes go on but a backfill target does
/// not store its log.
fn disturb_space(c: &mut Cluster, rng: &mut Rng, osds: usize) {
    disturb(c, rng, osds);
    let (free, size) = [(0, 1 << 20), (100 << 20, 1 << 40), (100 << 20, 1 << 40), (1 << 40, 1 << 40)][rng.below(4)];
    c.set_space(rng.below(osds) as OsdId, free, size);
}

/// Returns the number of reads that replicas served.
fn play_with(
    seed: u64,
    osds: usize,
    min_size: u8,
    steps: usize,
    short_log: bool,
    disturb: fn(&mut Cluster, &mut Rng, usize),
) -> usize {
    let mut rng = Rng::new(seed);
    let mut c = Cluster::new(osds as i32, 3, min_size);
    if rng.below(2) == 0 {
        c.cfg.recovery_max_chunk = 40;
    }
    if seed.is_multiple_of(3) {
        c.cfg.large_log_bytes = 1;
    }
    c.map_by_map = rng.below(2) == 0;
    if short_log {
        shorten_logs(&mut c);
    }
    c.settle();
    let mut client = Client { appends: BTreeMap::new(), acked: BTreeSet::new() };
    let mut reader = Reader::default();
    for i in 0..steps {
        match rng.below(10) {
            0 | 1 => {
                let object = OBJECTS[rng.below(OBJECTS.len())];
                let text = format!("<{i}>");
                let tid = c.send_op(c.leader(), object, append(&text));
                client.appends.insert(tid, (object, text));
            }
            2 => client.resend_one(&mut c, &mut rng),
            3 => disturb(&mut c, &mut rng, osds),
            4 | 5 => {
                let (osd, object) = (rng.below(osds) as OsdId, OBJECTS[rng.below(OBJECTS.len())]);
                if c.hosts[&osd].running {
                    reader.read(&mut c, &client, osd, object);
                }
            }
            _ => {
                for _ in 0..rng.below(12) {
                    let choice = rng.below(1000);
                    c.step_one(choice);
                }
            }
        }
        client.collect(&mut c);
        reader.collect(&mut c);
    }
    (0..osds).for_each(|osd| c.set_space(osd as OsdId, 1 << 40, 1 << 40));
    restore_health(&mut c);
    c.with_pg(c.leader(), pg::Pg::recheck_space);
    c.settle();
    client.collect(&mut c);
    let state = c.state();
    assert!(state.starts_with("active+clean up"), "seed {seed}: {state}; {:?}", c.log);
    assert!(!c.log.iter().any(|line| line.contains("has lost writes")), "seed {seed}: {:?}", c.log);
    let compared = c.compare();
    assert!(compared.contains("identical"), "seed {seed}: {compared}");
    let open: Vec<u64> = client.appends.keys().copied().filter(|t| !client.acked.contains(t)).collect();
    let primary = c.leader();
    for object in OBJECTS {
        let before = read(&mut c, primary, object);
        for (tid, (_, text)) in client.appends.iter().filter(|(_, (o, _))| *o == object) {
            let times = before.matches(text.as_str()).count();
            let acked = client.acked.contains(tid);
            assert!(times <= 1 && (!acked || times == 1), "seed {seed}: {text} is {times} times in {object}: {before}");
        }
    }
    for tid in open {
        c.resend(primary, tid);
        c.settle();
        client.collect(&mut c);
        assert!(client.acked.contains(&tid), "seed {seed}: op {tid} has no reply in a healthy cluster");
    }
    for object in OBJECTS {
        let after = read(&mut c, primary, object);
        for (_, text) in client.appends.values().filter(|(o, _)| *o == object) {
            assert_eq!(after.matches(text.as_str()).count(), 1, "seed {seed}: {text} in {object}: {after}");
        }
    }
    reader.served
}

/// An operator marks OSDs as lost that return later with their own writes, and gives up unfound objects. Acknowledged writes
/// may then be lost, but all copies must be equal, and the PG must be clean.
fn give_up(seed: u64, osds: usize) {
    let mut rng = Rng::new(seed);
    let mut c = Cluster::new(osds as i32, 3, 1);
    if rng.below(2) == 0 {
        shorten_logs(&mut c);
    }
    c.settle();
    for i in 0..200 {
        match rng.below(10) {
            0..=2 => {
                let object = OBJECTS[rng.below(OBJECTS.len())];
                let ops = if rng.below(4) == 0 { remove() } else { append(&format!("<{i}>")) };
                c.send_op(c.leader(), object, ops);
            }
            3 => disturb(&mut c, &mut rng, osds),
            4 => {
                let map = c.map();
                let gone: Vec<OsdId> = hosts_running(&c, false).into_iter().filter(|o| map.is_down(*o)).collect();
                if !gone.is_empty() {
                    let lost = gone[rng.below(gone.len())];
                    c.next_map(|inc, map| {
                        inc.new_lost.insert(lost, map.epoch);
                    });
                }
            }
            5 => {
                let how = if rng.below(2) == 0 { pg::Lost::Revert } else { pg::Lost::Delete };
                // It may be refused.
                c.with_pg(c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, how)));
            }
            _ => {
                for _ in 0..rng.below(12) {
                    let choice = rng.below(1000);
                    c.step_one(choice);
                }
            }
        }
    }
    restore_health(&mut c);
    c.with_pg(c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, pg::Lost::Revert)));
    restore_health(&mut c);
    let state = c.state();
    assert!(state.starts_with("active+clean up"), "seed {seed}: {state}; {:?}", c.log);
    assert!(!c.log.iter().any(|line| line.contains("has lost writes")), "seed {seed}: {:?}", c.log);
    let compared = c.compare();
    assert!(compared.contains("identical"), "seed {seed}: {compared}; {:?}", c.log);
}

/// One or more operations of any kind that changes data, mostly small writes. Offsets are multiplied by `scale`.
pub fn some_change(c: &Cluster, rng: &mut Rng, text: &str, scale: u64) -> Vec<OsdOp> {
    let (off, len) = (scale * rng.below(3000) as u64, 1 + scale * rng.below(300) as u64);
    let mut ops = match rng.below(24) {
        0 => remove(),
        1 => put(&text.repeat(rng.below(500))),
        2 => copy_from(OBJECTS[rng.below(2)]),
        3 if !c.snaps.is_empty() => roll_back(c.snaps[rng.below(c.snaps.len())]),
        4 | 5 => vec![OsdOp::extent(op::TRUNCATE, off, 0, Bytes::new())],
        6..9 => vec![OsdOp::extent(op::ZERO, off, len, Bytes::new())],
        9 | 10 => append(text),
        // A write that has overtaken a truncation.
        11 => {
            let (length, truncate_size, truncate_seq) = (text.len() as u64, len * 8, rng.below(9) as u32);
            let args = OpArgs::Extent { offset: off, length, truncate_size, truncate_seq };
            vec![OsdOp::new(op::WRITE, args, Bytes::from(text.to_owned()))]
        }
        _ => write_at(off, &text.repeat(1 + rng.below(20))),
    };
    if rng.below(5) == 0 {
        ops.extend(some_change(c, rng, text, scale));
    }
    ops
}

/// Parts of objects change and snapshots come and go while OSDs fail, so that old copies are brought up to date.
fn change_parts(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut c = Cluster::new(3, 3, 1 + rng.below(2) as u8);
    c.cfg.recovery_max_chunk = [64, 1024][rng.below(2)];
    if seed.is_multiple_of(3) {
        c.cfg.large_log_bytes = 1;
    }
    c.map_by_map = rng.below(2) == 0;
    c.settle();
    for i in 0..300 {
        match rng.below(24) {
            0..10 => {
                let ops = some_change(&c, &mut rng, &format!("<{i}>"), 1);
                c.send_op(c.leader(), OBJECTS[rng.below(2)], ops);
            }
            10..14 => disturb(&mut c, &mut rng, 3),
            14 if c.snaps.len() < 3 => _ = c.make_snap(),
            14 => c.remove_snap(c.snaps[rng.below(3)]),
            15 => c.settle(),
            _ => (0..rng.below(30)).for_each(|_| c.step_one(rng.below(1000))),
        }
        if i % 60 == 59 {
            recover_and_compare(&mut c, seed);
        }
    }
}

pub fn recover_and_compare(c: &mut Cluster, seed: u64) {
    restore_health(c);
    let (state, compared) = (c.state(), c.compare());
    let is_well = state.starts_with("active+clean") && compared.contains("identical");
    assert!(is_well, "seed {seed}: {state}; {compared}; {:?}", c.log);
}

/// An object of several blocks is often rolled back while OSDs fail and the PG moves. Recovery runs in small steps between
/// the writes, so that the head changes while its clones are on their way.
fn roll_back_blocks(seed: u64) {
    const SCALE: u64 = 10;
    let mut rng = Rng::new(seed);
    let osds = 3 + rng.below(3);
    let mut c = Cluster::new(osds as i32, 3, 1);
    c.cfg.recovery_max_chunk = [3000, 1 << 20][rng.below(2)];
    if seed.is_multiple_of(4) {
        (c.cfg.overlap_ranges_max, c.cfg.attrs_bytes_max) = (6, 4000);
    }
    if rng.below(4) == 0 {
        shorten_logs(&mut c);
    }
    let change = |c: &mut Cluster, rng: &mut Rng| {
        let text = format!("<{}>", rng.below(1000)).repeat(SCALE as usize);
        let ops = match rng.below(8) {
            0 => put(&text.repeat(500)),
            1..3 if !c.snaps.is_empty() => roll_back(c.snaps[rng.below(c.snaps.len())]),
            _ => some_change(c, rng, &text, SCALE),
        };
        c.send_op(c.leader(), OBJECTS[0], ops);
    };
    c.settle();
    for _ in 0..3 {
        let away = [c.leader(), rng.below(osds) as OsdId][rng.below(2)];
        c.kill(away);
        c.mark_dead(&[away]);
        for _ in 0..16 {
            c.settle();
            match rng.below(4) {
                0 if c.snaps.len() < 6 => _ = c.make_snap(),
                0 => c.remove_snap(c.snaps[rng.below(6)]),
                _ => change(&mut c, &mut rng),
            }
        }
        c.start(&[away]);
        for _ in 0..60 {
            match rng.below(24) {
                0..6 => change(&mut c, &mut rng),
                6 => disturb(&mut c, &mut rng, osds),
                7 if rng.below(3) == 0 => _ = c.make_snap(),
                _ => (0..rng.below(8)).for_each(|_| c.step_one(rng.below(1000))),
            }
        }
        recover_and_compare(&mut c, seed);
    }
}

#[test]
fn copies_are_alike_after_shared_blocks_were_left_out() {
    each_seed(roll_back_blocks);
}

#[test]
fn copies_are_alike_after_only_changes_were_recovered() {
    each_seed(change_parts);
}

#[test]
fn a_change_that_recovery_leaves_out_is_found() {
    inject(Some(Bug::ForgottenChange));
    let found = (1..20).any(|seed| std::panic::catch_unwind(|| change_parts(seed)).is_err());
    inject(None);
    assert!(found);
}

fn read(c: &mut Cluster, primary: OsdId, object: &str) -> String {
    let tid = c.send_op(primary, object, get());
    c.settle();
    c.take_reply(tid).expect("an answer")
}

fn sweep(osds: usize, min_size: u8, short_log: bool) {
    let served = AtomicUsize::new(0);
    each_seed(|seed| {
        served.fetch_add(play(seed, osds, min_size, 150, short_log), Ordering::Relaxed);
    });
    assert_ne!(served.into_inner(), 0, "no replica served a read");
}

/// At least one seed must find the bug.
fn finds(bug: Bug) {
    inject(Some(bug));
    let found = (1..600).any(|seed| std::panic::catch_unwind(|| play(seed, 3, 2, 150, false)).is_err());
    inject(None);
    assert!(found, "no seed finds {bug:?}");
}

#[test]
fn a_replica_that_shows_what_others_may_lack_is_found() {
    finds(Bug::UncommittedRead);
}

#[test]
fn a_replica_that_serves_after_its_lease_is_found() {
    finds(Bug::EndlessReplicaLease);
}

pub fn each_seed(play: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let env = |name: &str, default: u64| std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default);
    let first = env("PG_SEED", 1);
    for seed in first..first + env("PG_SEEDS", 60) {
        let result = std::panic::catch_unwind(|| play(seed));
        assert!(result.is_ok(), "seed {seed} fails: PG_SEED={seed} PG_SEEDS=1");
    }
}

#[test]
fn no_acknowledged_write_is_lost_or_doubled_whatever_fails() {
    sweep(3, 2, false);
}

#[test]
fn the_same_holds_when_the_pg_moves_about() {
    sweep(5, 2, false);
}

#[test]
fn the_same_holds_when_one_copy_is_enough_to_go_on() {
    sweep(3, 1, false);
}

#[test]
fn the_same_holds_when_copies_are_backfilled() {
    sweep(4, 2, true);
}

#[test]
fn copies_are_alike_in_the_end_whatever_an_operator_gave_up() {
    each_seed(|seed| give_up(seed, 3));
    each_seed(|seed| give_up(seed, 5));
}

#[test]
fn the_same_holds_when_disks_have_no_space_for_logs() {
    for (short_log, min_size) in [(false, 1), (false, 2), (true, 1), (true, 2)] {
        each_seed(|seed| _ = play_with(seed, 5, min_size, 300, short_log, disturb_space));
    }
}
