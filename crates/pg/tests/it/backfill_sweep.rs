//! Backfill beside clients. In the random tests, many objects are created and deleted, so that the pages of each copy's list
//! begin and end at other objects, and at some that no longer exist.

use std::time::Duration;

use types::OsdId;

use crate::cluster::{Cluster, append, pgid, remove, roll_back};
use crate::sweep::{Rng, disturb, each_seed, recover_and_compare, shorten_logs};

fn change(c: &mut Cluster, rng: &mut Rng, objects: usize) {
    let ops = match rng.below(16) {
        0..7 => remove(),
        7 if !c.snaps.is_empty() => roll_back(c.snaps[rng.below(c.snaps.len())]),
        _ => append(&format!("<{}>", rng.below(1000))),
    };
    c.send_op(c.leader(), &format!("o{}", rng.below(objects)), ops);
}

fn play(seed: u64) {
    let mut rng = Rng::new(seed);
    let (osds, objects, snaps_max) = (3 + rng.below(2), 8 + rng.below(30), rng.below(3));
    let mut c = Cluster::new(osds as i32, 3, 1);
    shorten_logs(&mut c);
    c.cfg.backfill_scan_max = 2 + rng.below(5);
    // With the longer log, the primary can follow it instead of listing its objects again.
    c.cfg.min_pg_log_entries = [2, 20][rng.below(2)];
    c.cfg.max_pg_log_entries = c.cfg.min_pg_log_entries;
    c.recovery_slots = [1, 3][rng.below(2)];
    let work = |c: &mut Cluster, rng: &mut Rng| {
        for _ in 0..40 {
            match rng.below(20) {
                0 if c.snaps.len() < snaps_max => _ = c.make_snap(),
                0 if snaps_max > 0 => c.remove_snap(c.snaps[0]),
                _ => change(c, rng, objects),
            }
            c.settle();
        }
    };
    c.settle();
    work(&mut c, &mut rng);
    for _ in 0..3 {
        let first = rng.below(3) as OsdId;
        let away = &[first, (first + 1) % 3][..1 + rng.below(2)];
        for osd in away {
            c.kill(*osd);
            c.mark_dead(&[*osd]);
            c.tick(Duration::from_secs(20));
            work(&mut c, &mut rng);
        }
        c.start(away);
        for _ in 0..400 {
            match rng.below(200) {
                0 => disturb(&mut c, &mut rng, osds),
                1..60 => change(&mut c, &mut rng, objects),
                _ => (0..rng.below(16)).for_each(|_| c.step_one(rng.below(1000))),
            }
        }
        recover_and_compare(&mut c, seed);
    }
}

/// The PG moves on before the OSDs that it has left have deleted it.
fn move_back_and_forth(seed: u64) {
    let (mut rng, mut c) = (Rng::new(seed), Cluster::new(5, 3, 2));
    (c.cfg.delete_sleep, c.cfg.target_transaction_size) = (Duration::from_secs(5), 1 + rng.below(3));
    if rng.below(2) == 0 {
        shorten_logs(&mut c);
    }
    c.settle();
    for _ in 0..6 {
        let mut to: Vec<OsdId> = (0..5).collect();
        to.rotate_left(rng.below(5));
        c.next_map(|inc, _| _ = inc.new_pg_upmap.insert(pgid().pgid, to[..3].to_vec()));
        for _ in 0..100 {
            match rng.below(100) {
                0 => disturb(&mut c, &mut rng, 5),
                1 => _ = c.make_snap(),
                2..30 => change(&mut c, &mut rng, 30),
                _ => (0..rng.below(16)).for_each(|_| c.step_one(rng.below(1000))),
            }
        }
        recover_and_compare(&mut c, seed);
    }
}

#[test]
fn copies_are_alike_after_the_pg_has_returned_to_osds_that_were_deleting_it() {
    each_seed(move_back_and_forth);
}

#[test]
fn copies_are_alike_after_a_backfill_during_which_objects_came_and_went() {
    each_seed(play);
}

fn write(c: &mut Cluster) -> u64 {
    let tid = c.send_op(0, "a", append("x"));
    c.settle();
    tid
}

/// A backfill of one object that has the target's list, and gets no turn by itself.
fn backfill_without_turns() -> Cluster {
    let mut c = Cluster::new(3, 3, 2);
    shorten_logs(&mut c);
    c.settle();
    c.kill(2);
    c.mark_dead(&[2]);
    c.settle();
    (0..8).for_each(|_| _ = write(&mut c));
    c.recovery_slots = 0;
    c.start(&[2]);
    c.settle();
    c.with_pg(0, |pg, env| assert_eq!(pg.recover(env, 1), 0));
    c.settle();
    c
}

/// Gives the backfill a turn while a write is in progress, unless that waits. Returns whether it sent the object.
fn turn_beside_a_write(c: &mut Cluster) -> bool {
    c.hold.insert(("MOSDRepOp".to_owned(), 1));
    write(c);
    let mut started = 0;
    c.with_pg(0, |pg, env| started = pg.recover(env, 1));
    c.unhold();
    c.settle();
    started > 0
}

#[test]
fn a_write_does_not_wait_long_for_the_next_turn_of_a_backfill() {
    let mut c = backfill_without_turns();
    assert!(!turn_beside_a_write(&mut c));
    let tid = write(&mut c);
    assert_eq!(c.take_reply(tid), None);
    c.tick(Duration::from_millis(100));
    c.settle();
    assert!(c.take_reply(tid).unwrap().starts_with("ok"));
}

#[test]
fn a_backfill_with_rare_turns_gets_an_object_that_is_written_all_the_time() {
    let mut c = backfill_without_turns();
    let is_sent = (0..8).any(|_| {
        c.tick(Duration::from_secs(1));
        c.settle();
        turn_beside_a_write(&mut c)
    });
    assert!(is_sent);
}
