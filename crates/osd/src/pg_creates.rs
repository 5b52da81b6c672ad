//! New PGs: the monitors name them, and the OSD that leads one creates it.

use std::collections::BTreeMap;

use messages::MOSDPGCreate2;
use node::Level;
use pg::Pg;
use types::{Epoch, SpgId, UTime};

use crate::context::Cx;
use crate::{Osd, State};

#[derive(Debug, Clone, Copy)]
struct Request {
    /// The first map in which this OSD is sure to lead the PG.
    due: Epoch,
    /// When the PG was created in the map.
    created: (Epoch, UTime),
}

/// PGs that the monitors want created and that are not here yet.
#[derive(Debug, Default)]
pub(crate) struct PgCreates {
    requested: BTreeMap<SpgId, Request>,
    /// How many of them exceed the number of PGs that this OSD may hold.
    over_limit: usize,
}

impl Osd {
    pub(crate) fn pg_creates_requested(&mut self, cx: &mut Cx, m: &MOSDPGCreate2) {
        self.mon.sub_got("osd_pg_creates", m.epoch.into());
        self.request_epoch(cx, m.epoch);
        let request = |created: (Epoch, UTime)| Request { due: m.epoch.max(created.0), created };
        self.pg_creates.requested.extend(m.pgs.iter().map(|(id, created)| (*id, request(*created))));
        if m.epoch <= self.epoch() {
            self.retry_deferred(cx);
        }
    }

    /// Creates the PGs that the monitors requested, up to the number that this OSD may hold. Unlike in Ceph, the limit
    /// does not apply to copies of existing PGs: refusing them would leave data with too few copies.
    pub(crate) fn create_requested_pgs(&mut self, cx: &mut Cx) {
        if self.state != State::Active || self.pg_creates.requested.is_empty() {
            return;
        }
        let Some(map) = self.maps.as_ref().map(|maps| maps.current().clone()) else { return };
        self.report_existing(cx, map.epoch);
        let requested = &mut self.pg_creates.requested;
        // A copy that is being deleted has to be gone first.
        requested.retain(|id, r| {
            r.due > map.epoch || map.pg_exists(id.pgid) && self.pgs.get(id).is_none_or(Pg::is_deleting)
        });
        let due = requested.iter().filter(|(id, r)| r.due <= map.epoch && !self.pgs.contains_key(id));
        let due: Vec<_> = due.map(|(id, r)| (*id, r.created)).collect();
        let max = self.cfg.u64("mon_max_pg_per_osd") as f64 * self.cfg.f64("osd_max_pg_per_osd_hard_ratio");
        let free = (max as usize).saturating_sub(self.pgs.len());
        for (id, (created, stamp)) in due.iter().take(free) {
            self.pg_creates.requested.remove(id);
            self.create_pg(cx, *id, *created, *stamp);
        }
        let over_limit = due.len().saturating_sub(free);
        if std::mem::replace(&mut self.pg_creates.over_limit, over_limit) < over_limit {
            let (me, count) = (self.setup.whoami, self.pgs.len());
            let text = format!(
                "osd.{me} has {count} PGs and does not create {over_limit} more: its limit is {max:.0} \
                 (mon_max_pg_per_osd * osd_max_pg_per_osd_hard_ratio)"
            );
            self.cluster_log.add(cx.now, Level::Warn, text);
        }
    }

    /// An operator can request a PG that exists (`ceph osd force-create-pg`). One that is active is reported at once.
    /// Unlike in Ceph, where the pool stays incomplete, and keeps its `pg_num`, until that PG peers again.
    fn report_existing(&mut self, cx: &mut Cx, epoch: Epoch) {
        let is_active = |id: &SpgId| self.pgs.get(id).is_some_and(Pg::is_active_everywhere);
        let requested = self.pg_creates.requested.iter().filter(|(_, r)| r.due <= epoch);
        let active: Vec<SpgId> = requested.map(|(id, _)| *id).filter(is_active).collect();
        active.into_iter().for_each(|id| self.pg_created(cx, id.pgid));
    }

    fn create_pg(&mut self, cx: &mut Cx, id: SpgId, created: Epoch, stamp: UTime) {
        if self.pgs.contains_key(&id) {
            return;
        }
        let Some(maps) = &self.maps else { return };
        let map = maps.current().clone();
        if map.pg_exists(id.pgid) && map.pg_to_up_acting(id.pgid).acting_primary == self.setup.whoami {
            let lookup = maps.lookup(cx.store);
            let pg = Pg::create(id, &mut self.env(cx, &map), created, stamp, &lookup);
            self.add_pg(cx, id, pg);
        }
    }
}

#[cfg(test)]
mod tests {
    use osdmap::Incremental;
    use types::{PgId, PgPool, Uuid};

    use super::*;
    use crate::testing::{at, learn, osd};

    #[test]
    fn a_request_waits_for_the_map_in_which_this_osd_leads_the_pg() {
        let ((osd, store), id) = (osd(), SpgId::from(PgId::new(1, 0)));
        let led_by = |epoch, primary| {
            let mut inc = Incremental::new(Uuid::default(), epoch);
            inc.new_pg_temp.insert(id.pgid, vec![primary]);
            inc
        };
        let mut first = led_by(2, 1);
        first.new_up_client.insert(0, node::Listening::default().public.into());
        first.new_pools.insert(1, PgPool { kind: 1, size: 1, pg_num: 1, pgp_num: 1, ..PgPool::default() });
        let (mut osd, _) = learn(osd, &store, first, 1);
        let cx = &mut Cx { now: at(2), store: &store, out: &mut Vec::new() };
        let pgs = [(id, (2, UTime::default()))].into();
        osd.pg_creates_requested(cx, &MOSDPGCreate2 { epoch: 3, pgs, ..MOSDPGCreate2::default() });
        osd.create_requested_pgs(cx);
        let (mut osd, _) = learn(osd, &store, led_by(3, 0), 3);
        osd.create_requested_pgs(cx);
        assert!(osd.pgs.contains_key(&id));
    }
}
