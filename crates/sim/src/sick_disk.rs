//! One disk on which objects become unreadable during other faults. No client may notice, and all is repaired in the end.

use std::time::Duration;

use bytes::Bytes;
use os::{Coll, ObjectRead};
use osd::PgRef;
use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sorted::SortedSet;
use types::{EVersion, GHObject, HObject, ObjectInfo, PoolId, SpgId, pg_state};

use crate::cluster::{Cluster, Plan, PoolPlan};
use crate::corruption::{Damage, is_malformed};
use crate::rng::Rng;
use crate::world::HostId;

/// Which objects are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victims {
    /// Any, while each write needs two OSDs. One that was not acknowledged can still be on the sick disk alone: its object is
    /// then unfound, and the scenario ends early.
    Any,
    /// Only some that are written before the faults begin. Another disk always has them, even in pools of two copies.
    Old,
}

/// See the module documentation.
#[derive(Debug)]
pub struct SickDisk {
    host: HostId,
    victims: Victims,
    /// The pool of the old objects.
    pool: PoolId,
    /// The requests that read old objects, each with the object's number.
    reads: Vec<(u64, u8)>,
}

const OLD_OBJECTS: u8 = 20;
const OLD_PREFIX: &str = "old-";
/// The maximum time until all damage is repaired.
const REPAIRED_AFTER: Duration = Duration::from_secs(300);

impl Victims {
    /// Makes a cluster one that can bear this damage.
    pub fn prepare(self, plan: &mut Plan, pools: &mut [PoolPlan]) {
        // The real store would lose maps and logs as well.
        plan.model_disks = true;
        if self == Self::Any {
            plan.osds = plan.osds.max(3);
            for pool in pools {
                (pool.size, pool.min_size) = (pool.size.max(3), 2);
            }
        }
    }
}

impl SickDisk {
    /// Chooses the disk, and writes the old objects.
    pub fn new(c: &mut Cluster, rng: &mut Rng, victims: Victims) -> Self {
        // The OSD ends if the same object is damaged again and again.
        c.world.trace.allowed_error = Some("cannot be read back");
        let pool = c.work.borrow().pools[0];
        for n in 0..OLD_OBJECTS {
            c.ask(Request::Op(Box::new(old_object(pool, n).write_full(old_data(n)))));
        }
        Self { host: *rng.pick(&c.osds), victims, pool, reads: Vec::new() }
    }

    /// May damage a few objects, and begin to read an old one.
    pub fn damage(&mut self, c: &mut Cluster, rng: &mut Rng) {
        let allowed = |_, oid: &GHObject| {
            let is_old = oid.hobj.oid.as_bytes().starts_with(OLD_PREFIX.as_bytes());
            match self.victims {
                _ if is_old && oid.hobj.is_head() => Damage::Undecodable,
                Victims::Any => Damage::Unreadable,
                Victims::Old => Damage::None,
            }
        };
        (0..rng.below(4)).for_each(|_| c.world.corrupt_in(self.host, &allowed));
        if rng.percent(50) {
            let n = rng.below(OLD_OBJECTS.into()) as u8;
            self.reads.push((c.post(Request::Op(Box::new(old_object(self.pool, n).read(0, 0)))), n));
        }
    }

    /// Repairs all damage, and checks the reads of old objects. False if an object is lost for a good reason.
    pub fn heal(self, c: &mut Cluster) -> bool {
        if !self.repair(c) {
            return false;
        }
        for (request, n) in self.reads {
            match c.reply(request) {
                Some(Reply::Op(reply)) if reply.result >= 0 && reply.ops[0].outdata.to_bytes() == old_data(n) => {}
                other => panic!("a read of {OLD_PREFIX}{n} ended with {other:?}"),
            }
        }
        true
    }

    /// Whether a primary lacks an object of which no disk has a readable copy.
    fn has_lost_last_copy(c: &Cluster) -> bool {
        unfound(c).any(|(soid, need)| !c.osds.iter().any(|h| has(c.world.disk(*h).reader(), &soid, need)))
    }

    /// Repairs PGs until all their objects are readable. False if that is impossible.
    fn repair(&self, c: &mut Cluster) -> bool {
        let end = c.world.now() + REPAIRED_AFTER;
        loop {
            c.start_all();
            let damaged = unreadable(c.world.disk(self.host).reader());
            let mut pgs: SortedSet<SpgId> = damaged.iter().map(|(id, _)| *id).collect();
            // Clients may have overwritten what a scrub found.
            pgs.extend(led(c).filter(|pg| pg.state() & pg_state::INCONSISTENT != 0).map(|pg| pg.id()));
            if pgs.is_empty() {
                return true;
            }
            // With its info, an object may have lost its version, and then an OSD that was away cannot be trusted to have it.
            let lacks_version = unfound(c).any(|(_, need)| need.is_zero());
            if lacks_version || self.victims == Victims::Any && Self::has_lost_last_copy(c) {
                return false;
            }
            assert!(c.world.now() < end, "never repaired: {damaged:?}\n{}", c.report());
            for id in &pgs {
                c.order_manager(&json!({"prefix": "pg repair", "pgid": id.to_string()}));
            }
            c.run(10);
        }
    }
}

fn old_object(pool: PoolId, n: u8) -> ObjectOp {
    ObjectOp::new(pool, format!("{OLD_PREFIX}{n}"))
}

fn old_data(n: u8) -> Bytes {
    vec![n; 2_000].into()
}

/// The PGs that take writes, on their primaries.
pub(crate) fn led(c: &Cluster) -> impl Iterator<Item = PgRef<'_>> {
    c.world.osds().flat_map(|(_, osd)| osd.pgs()).filter(|pg| pg.may_write())
}

/// The unfound objects and their versions, also in PGs that have too few members to take writes.
fn unfound(c: &Cluster) -> impl Iterator<Item = (HObject, EVersion)> {
    let of = |pg: PgRef| pg.unfound().map(|(soid, version)| (soid.clone(), version)).collect::<Vec<_>>();
    c.world.osds().flat_map(|(_, osd)| osd.pgs()).flat_map(of)
}

/// Whether a store has a readable copy of this version of an object.
fn has(store: &dyn ObjectRead, soid: &HObject, version: EVersion) -> bool {
    let oid: GHObject = soid.clone().into();
    store.collections().into_iter().any(|coll| {
        let info = store.attr(coll, &oid, b"_").ok().flatten().and_then(|raw| denc::from_bytes::<ObjectInfo>(raw).ok());
        info.is_some_and(|info| info.version == version) && is_readable(store, coll, &oid)
    })
}

fn is_readable(store: &dyn ObjectRead, coll: Coll, oid: &GHObject) -> bool {
    !is_malformed(store, coll, oid) && store.read(coll, oid, 0, u64::MAX).is_ok() && store.whole_omap(coll, oid).is_ok()
}

/// The first unreadable object of each PG.
pub(crate) fn unreadable(store: &dyn ObjectRead) -> Vec<(SpgId, GHObject)> {
    let first = |coll: Coll| {
        let Coll::Pg(id) = coll else { return None };
        let (all, _) = store.list(coll, &GHObject::min(), usize::MAX).expect("the model lists its objects");
        Some((id, all.into_iter().find(|oid| !is_readable(store, coll, oid))?))
    };
    store.collections().into_iter().filter_map(first).collect()
}
