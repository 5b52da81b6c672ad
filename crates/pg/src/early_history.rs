//! The intervals of a PG from before an OSD has a copy of it, which it finds in its stored maps (Ceph:
//! `OSD::build_initial_pg_history`).

use std::sync::Arc;

use osdmap::OsdMap;
use types::{Epoch, PastIntervals, PgHistory, SpgId, UTime};

use crate::interval::{UpActing, is_new_interval, note_past_interval};

/// It takes one map at a time, since there can be thousands.
#[derive(Debug)]
pub struct EarlyHistory {
    pub(crate) id: SpgId,
    pub(crate) history: PgHistory,
    pub(crate) past: PastIntervals,
    /// When the last interval began, as far as the maps have shown.
    pub(crate) reset: Epoch,
    next: Epoch,
    /// The last map that had the pool.
    last: Option<(Arc<OsdMap>, UpActing)>,
}

impl EarlyHistory {
    /// Of a PG that the monitors first wanted in epoch `created`.
    pub fn new(id: SpgId, created: Epoch, stamp: UTime) -> Self {
        let history = PgHistory {
            epoch_created: created,
            epoch_pool_created: created,
            same_up_since: created,
            same_interval_since: created,
            same_primary_since: created,
            last_scrub_stamp: stamp,
            last_deep_scrub_stamp: stamp,
            last_clean_scrub_stamp: stamp,
            ..PgHistory::default()
        };
        Self::as_of(id, created, history, PastIntervals::default())
    }

    /// Continues what was known in this epoch.
    pub(crate) fn as_of(id: SpgId, epoch: Epoch, history: PgHistory, past: PastIntervals) -> Self {
        Self { id, history, past, reset: epoch, next: epoch, last: None }
    }

    /// The peer that it is from had reached this later epoch. If that has seen no new interval, its maps need not be read again.
    pub(crate) fn brought_up_to(mut self, epoch: Epoch) -> Self {
        if self.history.same_interval_since <= self.next {
            self.next = self.next.max(epoch);
        }
        self
    }

    pub fn created(&self) -> Epoch {
        self.history.epoch_created
    }

    pub fn next_epoch(&self) -> Epoch {
        self.next
    }

    /// Takes the map of [`Self::next_epoch`]; `None` if that is not stored.
    pub fn advance(&mut self, map: Option<Arc<OsdMap>>) {
        self.next += 1;
        let (pgid, history) = (self.id.pgid, &mut self.history);
        let Some(map) = map.filter(|map| map.pool(pgid.pool).is_some()) else { return };
        let now = UpActing::of(&map, pgid);
        if let Some((before, was)) = &self.last
            && is_new_interval(was, &now, before, &map, pgid)
        {
            note_past_interval(&mut self.past, was, history, before, map.epoch, pgid);
            self.reset = map.epoch;
            history.same_interval_since = map.epoch;
            let pg_num = |map: &OsdMap| map.pool(pgid.pool).map_or(0, |p| p.pg_num);
            if pgid.is_split(pg_num(before), pg_num(&map)) {
                history.last_epoch_split = map.epoch;
            }
            if was.up != now.up || was.up_primary != now.up_primary {
                history.same_up_since = map.epoch;
            }
            if was.acting_primary != now.acting_primary {
                history.same_primary_since = map.epoch;
            }
        }
        self.past.remove_members(|osd| !map.exists(osd));
        self.last = Some((map, now));
    }
}
