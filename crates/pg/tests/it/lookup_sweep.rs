//! Random tests in which one OSD is at times unable to read the metadata of its objects, while others fail and return. It must
//! not take such an object for absent: once its disk works again, all copies are equal, and no acknowledged append is lost.

use types::OsdId;

use crate::cluster::{Cluster, append, get, pgid, remove, roll_back};
use crate::sweep::{Rng, disturb, each_seed, restore_health, shorten_logs};

/// These are only appended to.
const LOGS: [&str; 3] = ["a", "b", "c"];
/// These are removed and rolled back as well.
const OTHERS: [&str; 3] = ["x", "y", "z"];

fn set_sick(c: &mut Cluster, osd: OsdId, is_sick: bool) {
    c.hosts.get_mut(&osd).unwrap().live.make_lookups_fail(is_sick);
}

fn play(seed: u64, has_snapshots: bool) {
    let mut rng = Rng::new(seed);
    let osds = 3 + rng.below(2);
    let (mut c, sick, mut appends) = (Cluster::new(osds as i32, 3, 2), rng.below(3) as OsdId, Vec::new());
    if rng.below(2) == 0 {
        shorten_logs(&mut c);
    }
    c.settle();
    for i in 0..200 {
        let text = format!("<{i}>");
        match rng.below(20) {
            0..3 => {
                let name = LOGS[rng.below(LOGS.len())];
                appends.push((c.send_op(c.leader(), name, append(&text)), name, text));
            }
            3..6 => {
                let ops = match rng.below(6) {
                    0 if !c.snaps.is_empty() => roll_back(c.snaps[rng.below(c.snaps.len())]),
                    0..3 => remove(),
                    _ => append(&text),
                };
                c.send_op(c.leader(), OTHERS[rng.below(OTHERS.len())], ops);
            }
            6..9 => disturb(&mut c, &mut rng, osds),
            9 | 10 => set_sick(&mut c, sick, rng.below(2) == 0),
            11 if has_snapshots && c.snaps.len() < 3 => _ = c.make_snap(),
            11 if has_snapshots => c.remove_snap(c.snaps[rng.below(3)]),
            12 => c.settle(),
            _ => (0..rng.below(20)).for_each(|_| c.step_one(rng.below(1000))),
        }
    }
    set_sick(&mut c, sick, false);
    restore_health(&mut c);
    // A revert first tries the copies again that could not be read.
    for _ in 0..2 {
        c.with_pg(c.leader(), |pg, env| drop(pg.mark_unfound_lost(env, pg::Lost::Revert)));
        restore_health(&mut c);
    }
    let (state, compared) = (c.state(), c.compare());
    assert!(state.starts_with("active+clean") && compared.contains("identical"), "{state}; {compared}; {:?}", c.log);
    for osd in c.map().pg_to_up_acting(pgid().pgid).acting {
        assert_eq!(c.pg(osd).unwrap().missing_objects().count(), 0, "osd.{osd} lacks objects of a clean PG");
    }
    for (tid, name, text) in appends {
        let is_acked = c.take_reply(tid).is_some_and(|reply| reply.starts_with("ok"));
        let read = c.send_op(c.leader(), name, get());
        c.settle();
        let data = c.take_reply(read).unwrap();
        assert!((usize::from(is_acked)..=1).contains(&data.matches(&text).count()), "{text} in {name}: {data}");
    }
}

#[test]
fn unreadable_metadata_is_not_taken_for_an_absent_object() {
    each_seed(|seed| play(seed, false));
}

#[test]
fn the_same_holds_with_snapshots() {
    each_seed(|seed| play(seed, true));
}
