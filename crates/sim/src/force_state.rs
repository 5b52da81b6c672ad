//! Forces PG states that rarely occur by chance, to test what `explain` says about them: down, incomplete, unfound,
//! stale, or mapped by a rule without enough OSDs.
//!
//! No data is lost: all acknowledged writes are on disks that return when the faults are healed.

use rados::{Reply, Request};
use serde_json::json;
use types::{PgId, PoolId};

use crate::cluster::Cluster;
use crate::rng::Rng;

/// A state that can be forced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForcedState {
    /// The only OSD with the last writes is down.
    Down,
    /// The newest versions of some objects are known, but the OSDs that have them are down.
    Unfound,
    /// One copy is partially backfilled, one disk is new, and the complete copy is down.
    Incomplete,
    /// All OSDs of the PG are down.
    Stale,
    /// The pool's rule selects a device class with too few OSDs.
    DeviceRule,
}

impl ForcedState {
    pub const ALL: [Self; 5] = [Self::Down, Self::Unfound, Self::Incomplete, Self::Stale, Self::DeviceRule];

    /// Forces the state in the first pool of a clean cluster; `false` if that is impossible.
    pub fn force(self, c: &mut Cluster, rng: &mut Rng) -> bool {
        let Some(acting) = first_acting(c) else { return false };
        let enough = if self == Self::Incomplete { 3 } else { 2 };
        if self != Self::DeviceRule && acting.len() < enough {
            return false;
        }
        match self {
            Self::Down => down(c, &acting),
            Self::Unfound => unfound(c, &acting),
            Self::Incomplete => incomplete(c, &acting),
            Self::Stale => {
                acting.iter().for_each(|osd| c.kill_osd(*osd));
                c.run(20);
            }
            Self::DeviceRule => device_rule(c, rng),
        }
        true
    }
}

/// Reverts the operator's changes.
pub fn undo(c: &mut Cluster) {
    let pools = c.work.borrow().pools.len();
    for n in 0..pools {
        pool_set(c, n, "crush_rule", "replicated_rule");
    }
}

fn pool_set(c: &mut Cluster, pool: usize, var: &str, val: &str) {
    let order = json!({"prefix": "osd pool set", "pool": Cluster::pool_name(pool), "var": var, "val": val});
    c.order(&order);
}

fn flag(c: &mut Cluster, verb: &str, key: &str) {
    c.order(&json!({"prefix": format!("osd {verb}"), "key": key}));
}

/// The acting set of the first PG of the first pool.
fn first_acting(c: &mut Cluster) -> Option<Vec<usize>> {
    let pool: PoolId = *c.work.borrow().pools.first()?;
    let Reply::Map(map) = c.ask(Request::LatestMap) else { return None };
    let acting = map.pg_to_up_acting(PgId::new(pool, 0)).acting;
    Some(acting.iter().filter_map(|osd| usize::try_from(*osd).ok()).collect())
}

fn down(c: &mut Cluster, acting: &[usize]) {
    let (alone, others) = acting.split_first().expect("there are at least two");
    pool_set(c, 0, "min_size", "1");
    others.iter().for_each(|osd| c.kill_osd(*osd));
    c.run(20);
    c.kill_osd(*alone);
    c.run(1);
    others.iter().for_each(|osd| c.start_osd(*osd));
    c.run(20);
}

fn unfound(c: &mut Cluster, acting: &[usize]) {
    let (late, others) = acting.split_first().expect("there are at least two");
    pool_set(c, 0, "min_size", "1");
    for key in ["norecover", "nobackfill"] {
        flag(c, "set", key);
    }
    c.kill_osd(*late);
    c.run(20);
    // Client requests would trigger the recovery of their objects.
    c.load(false);
    c.run(5);
    c.start_osd(*late);
    c.run(15);
    others.iter().for_each(|osd| c.kill_osd(*osd));
    c.run(15);
    c.load(true);
}

fn incomplete(c: &mut Cluster, acting: &[usize]) {
    let (half, others) = acting.split_first().expect("there are at least three");
    // Prevents writes while only two of the three OSDs are up.
    pool_set(c, 0, "min_size", &others.len().to_string());
    flag(c, "set", "nobackfill");
    flag(c, "set", "norecover");
    c.kill_osd(*half);
    c.run(10);
    c.wipe_osd(*half);
    c.start_osd(*half);
    c.run(15);
    others.iter().for_each(|osd| c.kill_osd(*osd));
    c.run(5);
    c.wipe_osd(others[0]);
    c.start_osd(others[0]);
    // Otherwise the PG would be down.
    others[1..].iter().for_each(|osd| c.order(&json!({"prefix": "osd lost", "id": osd, "yes_i_really_mean_it": true})));
    c.run(15);
}

fn device_rule(c: &mut Cluster, rng: &mut Rng) {
    let set_class = |c: &mut Cluster, class: &str| {
        c.order(&json!({"prefix": "osd crush rm-device-class", "ids": ["0"]}));
        c.order(&json!({"prefix": "osd crush set-device-class", "class": class, "ids": ["0"]}));
    };
    set_class(c, "ssd");
    let rule = json!({"prefix": "osd crush rule create-replicated", "name": "fast", "root": "default", "type": "osd",
        "class": "ssd"});
    c.order(&rule);
    c.run(1);
    if rng.percent(50) {
        // No OSD of the class is left.
        set_class(c, "hdd");
    }
    pool_set(c, 0, "crush_rule", "fast");
    c.run(20);
}
