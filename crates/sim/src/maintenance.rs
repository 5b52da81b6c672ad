//! What long scenarios add to the [`faults`](crate::faults): an operator's changes to pools, CRUSH and options, orders for
//! single PGs, new OSDs, changes of the monitors' leader, and calm periods in which no PG may stay busy.

use std::time::Duration;

use serde_json::{Value, json};
use types::{PgId, pg_state};

use crate::cluster::Cluster;
use crate::faults::FLAGS;
use crate::rng::Rng;
use crate::world::{FaultRates, HostId};

/// The kinds of changes in a scenario.
#[derive(Debug)]
pub struct Maintenance {
    kinds: Vec<Kind>,
    /// Commands that revert what would keep PGs from becoming clean.
    undo: Vec<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Size,
    CrushWeight,
    NewOsd,
    Repeer,
    PrimaryTemp,
    Scrub,
    Force,
    Flags,
    Option,
    Leader,
    Calm,
}

const ALL: &[Kind] = &[
    Kind::Size,
    Kind::CrushWeight,
    Kind::NewOsd,
    Kind::Repeer,
    Kind::PrimaryTemp,
    Kind::Scrub,
    Kind::Force,
    Kind::Flags,
    Kind::Option,
    Kind::Leader,
];

/// Options that are changed while OSDs run, with their values.
const OPTIONS: &[(&str, &[&str])] = &[
    ("osd_max_backfills", &["0", "1", "4"]),
    ("osd_recovery_sleep", &["0", "0.3", "2"]),
    ("osd_recovery_delay_start", &["0", "5"]),
    ("osd_snap_trim_sleep", &["0", "1"]),
    ("osd_max_trimming_pgs", &["0", "1"]),
];

/// The maximum time that PGs may be busy when nothing disturbs them.
const CALM_AFTER: Duration = Duration::from_secs(200);

/// No more OSDs are added to a cluster that has this many.
const MAX_OSDS: usize = 9;

impl Maintenance {
    pub fn new(rng: &mut Rng) -> Self {
        let mut kinds: Vec<Kind> = ALL.iter().copied().filter(|_| rng.percent(60)).collect();
        kinds.extend([Kind::Leader, Kind::Calm]);
        Self { kinds, undo: Vec::new() }
    }

    /// From now on, pools keep their size.
    pub fn keep_size(&mut self) {
        self.kinds.retain(|kind| *kind != Kind::Size);
    }

    /// Makes one change.
    pub fn one(&mut self, c: &mut Cluster, rng: &mut Rng) {
        let pools = c.work.borrow().pools.clone();
        let pool = rng.below(pools.len() as u64) as usize;
        let pgid = PgId::new(pools[pool], rng.below(3) as u32).to_string();
        let osd = rng.below(c.osds.len() as u64);
        match *rng.pick(&self.kinds) {
            Kind::Size => {
                let val = rng.between(2, c.osds.len().min(4) as u64).to_string();
                let pool = Cluster::pool_name(pool);
                c.order(&json!({"prefix": "osd pool set", "pool": pool, "var": "size", "val": val}));
            }
            Kind::CrushWeight => {
                c.order(&crush_weight(osd, *rng.pick(&[0.0, 0.1, 1.0])));
                // With very different weights, CRUSH may not find enough OSDs.
                self.undo.extend((0..c.osds.len() as u64).map(|osd| crush_weight(osd, 1.0)));
            }
            Kind::NewOsd => {
                if c.osds.len() < MAX_OSDS && c.answers(&json!({"prefix": "osd stat"}), Duration::from_secs(2)) {
                    c.add_osd();
                }
            }
            Kind::Repeer => c.order(&json!({"prefix": "pg repeer", "pgid": pgid})),
            Kind::PrimaryTemp => {
                c.order(&json!({"prefix": "osd primary-temp", "pgid": pgid, "id": osd}));
                self.undo.push(json!({"prefix": "osd primary-temp", "pgid": pgid, "id": -1}));
            }
            Kind::Scrub => {
                let prefix = *rng.pick(&["pg scrub", "pg deep-scrub", "pg repair"]);
                c.order_manager(&json!({"prefix": prefix, "pgid": pgid}));
            }
            Kind::Force => {
                let prefix = *rng.pick(&["pg force-recovery", "pg force-backfill", "pg cancel-force-backfill"]);
                c.order_manager(&json!({"prefix": prefix, "pgid": [pgid]}));
            }
            Kind::Flags => {
                let key = *rng.pick(&["noscrub", "nodeep-scrub", "nosnaptrim"]);
                c.order(&json!({"prefix": if rng.percent(60) { "osd set" } else { "osd unset" }, "key": key}));
                self.undo.push(json!({"prefix": "osd unset", "key": key}));
            }
            Kind::Option => {
                let (name, values) = *rng.pick(OPTIONS);
                c.order(&json!({"prefix": "config set", "who": "osd", "name": name, "value": rng.pick(values)}));
                self.undo.push(json!({"prefix": "config rm", "who": "osd", "name": name}));
            }
            Kind::Leader => unseat_leader(c, rng),
            Kind::Calm => wait_for_calm(c),
        }
    }

    /// Reverts what would keep PGs from becoming clean.
    pub fn undo(self, c: &mut Cluster) {
        self.undo.iter().for_each(|order| c.order(order));
    }
}

fn crush_weight(osd: u64, weight: f64) -> Value {
    json!({"prefix": "osd crush reweight", "name": format!("osd.{osd}"), "weight": weight})
}

/// Ends all that holds PGs up, but starts no OSD and moves no PG: a new interval would free a PG that is stuck. Each PG must
/// then finish its work, or say what it lacks.
fn wait_for_calm(c: &mut Cluster) {
    const BUSY: u64 = pg_state::PEERING
        | pg_state::ACTIVATING
        | pg_state::RECOVERING
        | pg_state::RECOVERY_WAIT
        | pg_state::BACKFILLING
        | pg_state::BACKFILL_WAIT
        | pg_state::LAGGY
        | pg_state::WAIT;
    const FULL: u64 = pg_state::BACKFILL_TOOFULL | pg_state::RECOVERY_TOOFULL;
    c.heal();
    c.world.fault_rates = FaultRates::default();
    FLAGS.iter().for_each(|key| c.order(&json!({"prefix": "osd unset", "key": key})));
    OPTIONS.iter().for_each(|(name, _)| c.order(&json!({"prefix": "config rm", "who": "osd", "name": name})));
    let end = c.world.now() + CALM_AFTER;
    loop {
        // There may be no OSD left to report them.
        let stopped: Vec<usize> = (0..c.osds.len()).filter(|n| !c.world.is_up(c.osds[*n])).collect();
        stopped.iter().for_each(|n| c.order(&json!({"prefix": "osd down", "ids": [n.to_string()]})));
        c.run(3);
        let led = c.world.osds().flat_map(|(_, osd)| osd.pgs()).filter(|pg| pg.is_primary());
        let busy: Vec<_> =
            led.filter(|pg| pg.state() & BUSY != 0 && pg.state() & FULL == 0).map(|pg| pg.id()).collect();
        if busy.is_empty() {
            return;
        }
        assert!(c.world.now() < end, "PGs {busy:?} are stuck:\n{}", c.report());
    }
}

/// The leader stops, or loses contact with the other monitors. OSDs and clients may still reach it.
fn unseat_leader(c: &mut Cluster, rng: &mut Rng) {
    let Some(leader) = c.leader().map(|n| c.mons[n]) else { return };
    let others: Vec<HostId> = c.mons.iter().copied().filter(|mon| *mon != leader).collect();
    match rng.below(4) {
        0 => c.world.cut(&[leader], &others),
        1 => c.world.pause(leader, Duration::from_millis(rng.between(1_000, 20_000))),
        how => {
            if how == 2 {
                c.world.crash(leader)
            } else {
                c.world.power_loss(leader)
            }
            c.world.run_for(Duration::from_millis(rng.between(1, 10_000)));
            c.world.start(leader);
        }
    }
}
