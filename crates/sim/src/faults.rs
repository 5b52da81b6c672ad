//! The faults of a random scenario: in hosts, the network and clocks, and by operators.
//!
//! No fault destroys more than a cluster must survive: a disk is wiped only after all PGs have been clean since the
//! last time.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::disk::SimStore;
use crate::rng::Rng;
use crate::world::{FaultRates, HostId};

/// The kinds of faults in a scenario. Not all occur in every one, which makes scenarios differ more.
pub struct Faults {
    kinds: Vec<Kind>,
    /// The names of the pools.
    pools: Vec<String>,
    /// Commands that revert what the operator did.
    undo: Vec<Value>,
    /// The disk that was replaced last, and its OSD.
    retired: Option<(usize, Box<dyn SimStore>)>,
    /// Whether such a disk was put back.
    pub has_outdated_store: bool,
    /// The hosts whose clocks may jump, besides OSDs.
    clocks: [HostId; 2],
    /// A temporary pool with the next step of its life, and the number of those before it.
    aside: Option<Aside>,
    asides: usize,
}

#[derive(Debug, Clone, Copy)]
enum Aside {
    Fill,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Kill,
    Stop,
    Power,
    Blackout,
    Monitor,
    Client,
    Pause,
    CutOff,
    CutPair,
    Refuse,
    OneWay,
    CutClient,
    Storm,
    Clock,
    Flap,
    OutIn,
    Reweight,
    Affinity,
    PgTemp,
    Upmap,
    MinSize,
    Flags,
    PgNum,
    Pool,
    Wipe,
    /// Only in scenarios with [`Faults::reach_quotas`].
    Quota,
}

const ALL: &[Kind] = &[
    Kind::Kill,
    Kind::Stop,
    Kind::Power,
    Kind::Blackout,
    Kind::Monitor,
    Kind::Client,
    Kind::Pause,
    Kind::CutOff,
    Kind::CutPair,
    Kind::Refuse,
    Kind::OneWay,
    Kind::CutClient,
    Kind::Storm,
    Kind::Clock,
    Kind::Flap,
    Kind::OutIn,
    Kind::Reweight,
    Kind::Affinity,
    Kind::PgTemp,
    Kind::Upmap,
    Kind::MinSize,
    Kind::Flags,
    Kind::PgNum,
    Kind::Pool,
    Kind::Wipe,
];

pub(crate) const FLAGS: &[&str] =
    &["noup", "nodown", "noout", "noin", "norecover", "nobackfill", "norebalance", "pause"];

impl Faults {
    pub fn new(c: &Cluster, rng: &mut Rng) -> Self {
        let share = *rng.pick(&[25, 50, 100]);
        let mut kinds: Vec<Kind> = ALL.iter().copied().filter(|_| rng.percent(share)).collect();
        // Every scenario kills something.
        kinds.push(*rng.pick(&[Kind::Kill, Kind::Power, Kind::Blackout]));
        let pools = (0..c.work.borrow().pools.len()).map(Cluster::pool_name).collect();
        Self {
            kinds,
            pools,
            undo: Vec::new(),
            retired: None,
            has_outdated_store: false,
            clocks: [c.mons[0], c.clients[0]],
            aside: None,
            asides: 0,
        }
    }

    /// Pools also reach their quotas from now on.
    pub fn reach_quotas(&mut self) {
        self.kinds.push(Kind::Quota);
    }

    /// For clusters that discard old maps. A client whose clock jumps may have been suspended, and gives up if it cannot
    /// see in each map that it was not blocklisted meanwhile.
    pub fn keep_clocks_of_clients(&mut self) {
        self.clocks[1] = self.clocks[0];
    }

    /// No disk is wiped from now on.
    pub fn keep_disks(&mut self) {
        self.kinds.retain(|kind| *kind != Kind::Wipe);
    }

    /// Pools keep their `min_size` from now on.
    pub fn keep_min_size(&mut self) {
        self.kinds.retain(|kind| *kind != Kind::MinSize);
    }

    /// Injects one fault, or ends one.
    pub fn one(&mut self, c: &mut Cluster, rng: &mut Rng) {
        match rng.below(10) {
            0..=1 => return self.start_someone(c, rng),
            2 => return c.heal(),
            _ => {}
        }
        let osd = rng.below(c.osds.len() as u64) as usize;
        match *rng.pick(&self.kinds) {
            Kind::Kill => self.kill_or_start(c, osd),
            Kind::Stop => c.stop_osd(osd),
            Kind::Power => c.world.power_loss(c.osds[osd]),
            Kind::Blackout => {
                c.power_loss_all();
                c.world.run_for(Duration::from_millis(rng.between(1, 3_000)));
                c.start_all();
            }
            Kind::Monitor => {
                let mon = if c.mons.len() > 1 { *rng.pick(&c.mons) } else { c.mons[0] };
                c.world.crash(mon);
                c.world.run_for(Duration::from_millis(rng.between(1, 3_000)));
                c.start_all();
            }
            Kind::Client => {
                let client = *rng.pick(&c.clients);
                c.world.crash(client);
                c.world.start_if_down(client);
            }
            Kind::Pause => {
                let everyone = c.mons.iter().chain(&c.osds).chain(&c.clients).copied().collect::<Vec<_>>();
                let longest = *rng.pick(&[300, 4_000, 30_000]);
                c.world.pause(*rng.pick(&everyone), Duration::from_millis(rng.between(1, longest)));
            }
            Kind::CutOff => c.cut_off(osd),
            Kind::CutPair => {
                let other = *rng.pick(&c.osds);
                c.world.cut(&[c.osds[osd]], &[other]);
            }
            Kind::Refuse => {
                let others: Vec<HostId> = c.osds.iter().copied().filter(|h| *h != c.osds[osd]).collect();
                others.into_iter().filter(|_| rng.percent(60)).for_each(|other| c.world.refuse(c.osds[osd], other));
            }
            Kind::OneWay => self.cut_one_way(c, osd, rng),
            Kind::CutClient => {
                let client = *rng.pick(&c.clients);
                c.world.cut(&[client], &[c.osds[osd]]);
            }
            Kind::Storm => {
                c.world.fault_rates = if rng.percent(60) { FaultRates::high() } else { FaultRates::default() };
            }
            Kind::Clock => {
                let host = *rng.pick(&[self.clocks[0], c.osds[osd], self.clocks[1]]);
                let far = *rng.pick(&[1_000_000, 10_000_000_000, 86_400_000_000_000]);
                let by = rng.below(far) as i64;
                c.world.jump_clock(host, if rng.percent(50) { by } else { -by });
            }
            Kind::Flap => {
                for _ in 0..rng.between(1, 4) {
                    let osd = rng.below(c.osds.len() as u64);
                    c.order(&json!({"prefix": "osd down", "ids": [osd.to_string()]}));
                    c.world.run_for(Duration::from_millis(rng.below(1_500)));
                }
            }
            Kind::OutIn => {
                let what = if rng.percent(50) { "osd out" } else { "osd in" };
                self.order(c, json!({"prefix": what, "ids": [osd.to_string()]}));
                self.undo.push(json!({"prefix": "osd in", "ids": [osd.to_string()]}));
            }
            Kind::Reweight => {
                let weight = rng.between(1, 10) as f64 / 10.0;
                self.order(c, json!({"prefix": "osd reweight", "id": osd, "weight": weight}));
                self.undo.push(json!({"prefix": "osd reweight", "id": osd, "weight": 1.0}));
            }
            Kind::Affinity => {
                let weight = *rng.pick(&[0.0, 0.5, 1.0]);
                self.order(c, json!({"prefix": "osd primary-affinity", "id": osd, "weight": weight}));
                self.undo.push(json!({"prefix": "osd primary-affinity", "id": osd, "weight": 1.0}));
            }
            Kind::PgTemp => self.pg_temp(c, rng),
            Kind::Upmap => self.upmap(c, rng),
            Kind::MinSize => {
                let (pool, val) = (rng.pick(&self.pools).clone(), rng.between(1, 2).to_string());
                self.order(c, json!({"prefix": "osd pool set", "pool": pool, "var": "min_size", "val": val}));
            }
            Kind::PgNum => {
                let (pool, val) = (rng.pick(&self.pools).clone(), rng.between(1, 8).to_string());
                self.order(c, json!({"prefix": "osd pool set", "pool": pool, "var": "pg_num", "val": val}));
            }
            Kind::Pool => self.pool_aside(c, rng),
            Kind::Wipe => self.wipe(c, osd),
            Kind::Quota => {
                let (pool, field) = (rng.pick(&self.pools).clone(), *rng.pick(&["max_objects", "max_bytes"]));
                let quota =
                    |val: &str| json!({"prefix": "osd pool set-quota", "pool": pool, "field": field, "val": val});
                self.order(c, quota(if rng.percent(50) { "1" } else { "0" }));
                self.undo.push(quota("0"));
            }
            Kind::Flags => {
                let flag = *rng.pick(FLAGS);
                let what = if rng.percent(60) { "osd set" } else { "osd unset" };
                self.order(c, json!({"prefix": what, "key": flag}));
                self.undo.push(json!({"prefix": "osd unset", "key": flag}));
            }
        }
    }

    fn order(&self, c: &mut Cluster, json: Value) {
        c.order(&json);
    }

    fn start_someone(&mut self, c: &mut Cluster, rng: &mut Rng) {
        let down: Vec<HostId> = c.osds.iter().copied().filter(|o| !c.world.is_up(*o)).collect();
        match down.is_empty() {
            true => c.heal(),
            false => c.world.start(*rng.pick(&down)),
        }
    }

    fn kill_or_start(&mut self, c: &mut Cluster, osd: usize) {
        let host = c.osds[osd];
        if c.world.is_up(host) {
            c.world.crash(host);
        } else {
            c.world.start(host);
        }
    }

    /// Drops the packets between one host and some others in one direction.
    fn cut_one_way(&mut self, c: &mut Cluster, osd: usize, rng: &mut Rng) {
        let everyone: Vec<HostId> = c.mons.iter().copied().chain(c.osds.iter().copied()).collect();
        let some: Vec<HostId> = everyone.into_iter().filter(|h| *h != c.osds[osd] && rng.percent(60)).collect();
        if rng.percent(50) {
            c.world.cut_one_way(&[c.osds[osd]], &some);
        } else {
            c.world.cut_one_way(&some, &[c.osds[osd]]);
        }
    }

    /// Creates, fills or deletes a temporary pool.
    fn pool_aside(&mut self, c: &mut Cluster, rng: &mut Rng) {
        let name = format!("aside{}", self.asides);
        self.aside = match self.aside {
            None => {
                let (size, pg_num) = (rng.between(1, c.osds.len().min(3) as u64), rng.between(1, 8));
                c.order(&json!({"prefix": "osd pool create", "pool": name, "pg_num": pg_num, "pgp_num": pg_num,
                    "size": size, "yes_i_really_mean_it": true}));
                Some(Aside::Fill)
            }
            Some(Aside::Fill) => {
                c.write_aside(&name, rng.between(1, 30));
                Some(Aside::Delete)
            }
            Some(Aside::Delete) => {
                self.delete_aside(c);
                None
            }
        };
    }

    fn delete_aside(&mut self, c: &mut Cluster) {
        let name = format!("aside{}", self.asides);
        c.order(&json!({"prefix": "osd pool delete", "pool": name, "pool2": name,
            "yes_i_really_really_mean_it": true}));
        self.asides += 1;
    }

    /// Sets a random `pg_temp`.
    fn pg_temp(&mut self, c: &mut Cluster, rng: &mut Rng) {
        let pool = *rng.pick(&c.work.borrow().pools);
        let pgid = types::PgId::new(pool, rng.below(2) as u32).to_string();
        let mut ids: Vec<String> = (0..c.osds.len()).map(|n| n.to_string()).collect();
        while ids.len() > 1 && rng.percent(50) {
            ids.remove(rng.below(ids.len() as u64) as usize);
        }
        if ids.len() > 1 && rng.percent(50) {
            ids.rotate_left(1);
        }
        self.order(c, json!({"prefix": "osd pg-temp", "pgid": pgid, "id": ids}));
        self.undo.push(json!({"prefix": "osd pg-temp", "pgid": pgid, "id": []}));
    }

    /// Moves copies of some PGs to other OSDs.
    fn upmap(&mut self, c: &mut Cluster, rng: &mut Rng) {
        let pool = *rng.pick(&c.work.borrow().pools);
        for _ in 0..rng.between(1, 4) {
            let pgid = types::PgId::new(pool, rng.below(8) as u32).to_string();
            let mut ids: Vec<String> = (0..c.osds.len()).map(|n| n.to_string()).collect();
            let (from, to) = (rng.below(ids.len() as u64) as usize, rng.below(ids.len() as u64) as usize);
            if rng.percent(70) {
                ids = vec![from.to_string(), to.to_string()];
                self.order(c, json!({"prefix": "osd pg-upmap-items", "pgid": pgid, "id": ids}));
            } else {
                ids.rotate_left(from);
                ids.truncate(rng.between(1, 3) as usize);
                self.order(c, json!({"prefix": "osd pg-upmap", "pgid": pgid, "id": ids}));
            }
            self.undo.push(json!({"prefix": "osd rm-pg-upmap-items", "pgid": pgid}));
            self.undo.push(json!({"prefix": "osd rm-pg-upmap", "pgid": pgid}));
        }
    }

    /// Replaces an OSD's disk with an empty one after all PGs are clean. Every second time, the one that was replaced
    /// is put back instead.
    fn wipe(&mut self, c: &mut Cluster, osd: usize) {
        self.undo(c);
        c.heal();
        c.world.fault_rates = FaultRates::default();
        c.start_all();
        if !c.becomes_clean(Duration::from_secs(100)) {
            return;
        }
        let retired = self.retired.take();
        let osd = retired.as_ref().map_or(osd, |(osd, _)| *osd);
        c.kill_osd(osd);
        match retired {
            Some((_, disk)) => {
                c.world.replace_disk(c.osds[osd], disk);
                self.has_outdated_store = true;
            }
            None => self.retired = Some((osd, c.wipe_osd(osd))),
        }
        c.start_osd(osd);
    }

    /// Reverts what the operator did.
    pub fn undo(&mut self, c: &mut Cluster) {
        for order in std::mem::take(&mut self.undo) {
            c.order(&order);
        }
        if self.aside.take().is_some() {
            self.delete_aside(c);
        }
    }
}
