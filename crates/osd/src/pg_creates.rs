//! New PGs: the monitors name them, and the OSD that leads one creates it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use messages::MOSDPGCreate2;
use node::Level;
use pg::{EarlyHistory, Pg};
use types::{Epoch, SpgId, error_chain};

use crate::context::Cx;
use crate::maps::MapError;
use crate::{Osd, State};

/// How many maps are read in one step for PGs that were requested long ago.
const MAPS_AT_ONCE: usize = 16;

#[derive(Debug)]
struct Request {
    /// The first map in which this OSD is sure to lead the PG.
    due: Epoch,
    early: EarlyHistory,
}

/// PGs that the monitors want created and that are not here yet.
#[derive(Debug, Default)]
pub(crate) struct PgCreates {
    requested: BTreeMap<SpgId, Request>,
    /// How many of them exceed the number of PGs that this OSD may hold.
    over_limit: usize,
    /// Some can be created once more maps have been read.
    is_reading: bool,
}

impl PgCreates {
    pub fn is_runnable(&self) -> bool {
        self.is_reading
    }
}

impl Osd {
    pub(crate) fn pg_creates_requested(&mut self, cx: &mut Cx, m: &MOSDPGCreate2) {
        self.mon.sub_got("osd_pg_creates", m.epoch.into());
        self.request_epoch(cx, m.epoch);
        for (&id, &(created, stamp)) in &m.pgs {
            let begun = self.pg_creates.requested.remove(&id).map(|r| r.early).filter(|e| e.created() == created);
            let early = begun.unwrap_or_else(|| EarlyHistory::new(id, created, stamp));
            self.pg_creates.requested.insert(id, Request { due: m.epoch.max(created), early });
        }
        if m.epoch <= self.epoch() {
            self.retry_deferred(cx);
        }
    }

    /// Creates the PGs that the monitors requested, up to the number that this OSD may hold. Unlike in Ceph, the limit
    /// does not apply to copies of existing PGs: refusing them would leave data with too few copies.
    pub(crate) fn create_requested_pgs(&mut self, cx: &mut Cx) {
        self.pg_creates.is_reading = false;
        if self.state != State::Active || self.pg_creates.requested.is_empty() {
            return;
        }
        let Some(map) = self.maps.as_ref().map(|maps| maps.current().clone()) else { return };
        self.report_existing(cx, map.epoch);
        let requested = &mut self.pg_creates.requested;
        // A copy that is being deleted has to be gone first.
        requested.retain(|id, r| {
            r.due > map.epoch || map.pg_exists(id.pgid) && self.pgs.get(id).is_none_or(|pg| pg.is_deleting())
        });
        let due = requested.iter().filter(|(id, r)| r.due <= map.epoch && !self.pgs.contains_key(id));
        let mut due: Vec<SpgId> = due.map(|(id, _)| *id).collect();
        let max = self.cfg.u64("mon_max_pg_per_osd") as f64 * self.cfg.f64("osd_max_pg_per_osd_hard_ratio");
        let free = (max as usize).saturating_sub(self.pgs.len());
        let over_limit = due.len().saturating_sub(free);
        due.truncate(free);
        if let Err(e) = self.read_early_maps(cx, &due) {
            return cx.fail(format!("cannot create PGs: {}", error_chain(&e)));
        }
        for id in due {
            match self.pg_creates.requested.entry(id) {
                Entry::Occupied(r) if r.get().early.next_epoch() >= map.epoch => {
                    let early = r.remove().early;
                    self.create_pg(cx, id, early);
                }
                _ => self.pg_creates.is_reading = true,
            }
        }
        if std::mem::replace(&mut self.pg_creates.over_limit, over_limit) < over_limit {
            let (me, count) = (self.setup.whoami, self.pgs.len());
            let text = format!(
                "osd.{me} has {count} PGs and does not create {over_limit} more: its limit is {max:.0} \
                 (mon_max_pg_per_osd * osd_max_pg_per_osd_hard_ratio)"
            );
            self.cluster_log.add(cx.now, Level::Warn, text);
        }
    }

    /// Shows these PGs the next few maps before the current one. Each is read once for all of them.
    fn read_early_maps(&mut self, cx: &Cx, due: &[SpgId]) -> Result<(), MapError> {
        let Some(maps) = self.maps.as_ref().filter(|_| !due.is_empty()) else { return Ok(()) };
        let requests = self.pg_creates.requested.iter_mut().filter(|(id, _)| due.binary_search(id).is_ok());
        let mut histories: Vec<&mut EarlyHistory> = requests.map(|(_, r)| &mut r.early).collect();
        let first = histories.iter().map(|early| early.next_epoch()).min().unwrap_or(maps.epoch());
        let lookup = maps.lookup(cx.store);
        for epoch in (first..maps.epoch()).take(MAPS_AT_ONCE) {
            let map = lookup(epoch)?;
            histories.iter_mut().filter(|e| e.next_epoch() == epoch).for_each(|early| early.advance(map.clone()));
        }
        Ok(())
    }

    /// An operator can request a PG that exists (`ceph osd force-create-pg`). One that is active is reported at once.
    /// Unlike in Ceph, where the pool stays incomplete, and keeps its `pg_num`, until that PG peers again.
    fn report_existing(&mut self, cx: &mut Cx, epoch: Epoch) {
        let is_active = |id: &SpgId| self.pgs.get(id).is_some_and(|pg| pg.is_active_everywhere());
        let requested = self.pg_creates.requested.iter().filter(|(_, r)| r.due <= epoch);
        let active: Vec<SpgId> = requested.map(|(id, _)| *id).filter(is_active).collect();
        active.into_iter().for_each(|id| self.pg_created(cx, id.pgid));
    }

    pub(crate) fn create_pg(&mut self, cx: &mut Cx, id: SpgId, early: EarlyHistory) {
        if self.pgs.contains_key(&id) {
            return;
        }
        let Some(maps) = &self.maps else { return };
        let map = maps.current().clone();
        if map.pg_exists(id.pgid) && map.pg_to_up_acting(id.pgid).acting_primary == self.setup.whoami {
            self.add_new_pg(cx, id, |env, maps| Pg::create(early, env, maps));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use messages::MOSDMap;
    use node::{Node, Output};
    use os::Coll;
    use osdmap::Incremental;
    use types::{PgId, UTime};

    use super::*;
    use crate::maps::{Maps, full_object, inc_object};
    use crate::testing::{at, learn, led_by, osd, with_pool};

    /// It would not know that osd.1 may have written to the PG.
    #[test]
    fn no_pg_is_created_without_the_maps_since_it_was_requested() {
        let ((mut osd, mut store), id) = (osd(), SpgId::from(PgId::new(1, 0)));
        let maps = osd.maps.as_mut().unwrap();
        let encoded = |inc: Incremental| (inc.epoch, denc::to_bytes(&inc, types::features::ALL));
        let incremental_maps = [with_pool(), led_by(3, 0)].map(encoded).into();
        store.apply(&maps.add(&MOSDMap { incremental_maps, ..MOSDMap::default() }, false).unwrap().txn).unwrap();
        *maps = Maps::load(&store).unwrap().unwrap();
        for oid in [full_object(2), inc_object(2)] {
            store.make_data_unreadable(Coll::Meta, &oid).unwrap();
        }
        osd.state = State::Active;
        for is_requested in [false, true] {
            let mut out = Vec::new();
            let cx = &mut Cx { now: at(2), store: &store, out: &mut out };
            match is_requested {
                true => osd.pg_creates_requested(cx, &request(id, 3)),
                false => osd.create_pg(cx, id, EarlyHistory::new(id, 2, UTime::default())),
            }
            assert!(osd.pgs.is_empty() && osd.pg_out.is_empty());
            assert_matches!(out.last(), Some(Output::Exit { code: 1 }), "{out:?}");
        }
    }

    /// For a PG of the second map.
    fn request(id: SpgId, epoch: Epoch) -> MOSDPGCreate2 {
        MOSDPGCreate2 { epoch, pgs: [(id, (2, UTime::default()))].into(), ..MOSDPGCreate2::default() }
    }

    #[test]
    fn a_pg_that_was_requested_long_ago_is_created_in_steps() {
        let ((mut osd, mut store), id) = (osd(), SpgId::from(PgId::new(1, 0)));
        let maps = osd.maps.as_mut().unwrap();
        let encoded = |inc: Incremental| (inc.epoch, denc::to_bytes(&inc, types::features::ALL));
        let later = (3..=200).map(|epoch| led_by(epoch, i32::from(epoch < 50)));
        let incremental_maps = [with_pool()].into_iter().chain(later).map(encoded).collect();
        store.apply(&maps.add(&MOSDMap { incremental_maps, ..MOSDMap::default() }, false).unwrap().txn).unwrap();
        osd.state = State::Active;
        let (cx, mut steps) = (&mut Cx { now: at(2), store: &store, out: &mut Vec::new() }, 0);
        // Monitors repeat their requests.
        while steps == 0 || osd.runnable() && osd.pgs.is_empty() {
            osd.pg_creates_requested(cx, &request(id, 200));
            steps += 1;
            assert!(steps < 100);
        }
        assert!(steps > 10 && !osd.pg_creates.is_runnable(), "{steps}");
        assert_eq!(osd.pgs.get(&id).unwrap().info().history.same_primary_since, 50);
    }

    #[test]
    fn a_request_waits_for_the_map_in_which_this_osd_leads_the_pg() {
        let ((osd, store), id) = (osd(), SpgId::from(PgId::new(1, 0)));
        let (mut osd, _) = learn(osd, &store, with_pool(), 1);
        let cx = &mut Cx { now: at(2), store: &store, out: &mut Vec::new() };
        osd.pg_creates_requested(cx, &request(id, 3));
        osd.create_requested_pgs(cx);
        let (mut osd, _) = learn(osd, &store, led_by(3, 0), 3);
        osd.create_requested_pgs(cx);
        assert!(osd.pgs.contains_key(&id));
    }
}
