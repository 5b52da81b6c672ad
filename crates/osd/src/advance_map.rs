//! Advancing the PGs to new maps: one map after the other, and all PGs at each, because maps split and merge PGs.
//!
//! A merge needs all of its PGs at the previous map. So the PGs that a map merges are merged first, and then each PG
//! takes the map, which may split it.

use std::collections::BTreeMap;
use std::sync::Arc;

use node::Level;
use osdmap::OsdMap;
use pg::Pg;
use types::SpgId;

use crate::Osd;
use crate::context::Cx;

impl Osd {
    /// Advances all PGs through new maps, and lets them act at the last one.
    pub(crate) fn advance_all(&mut self, cx: &mut Cx, maps: &[Arc<OsdMap>]) {
        for map in maps {
            self.advance_to(cx, map);
        }
        self.activate_all(cx);
    }

    /// Advances the PGs that are at an earlier map to this one.
    pub(crate) fn advance_to(&mut self, cx: &mut Cx, map: &Arc<OsdMap>) {
        for (target, before) in self.merge_targets(map) {
            self.merge_into(cx, target, &before, map);
        }
        for id in self.pg_ids() {
            self.advance_one(cx, id, map);
        }
    }

    fn advance_one(&mut self, cx: &mut Cx, id: SpgId, map: &Arc<OsdMap>) {
        let (pgs, mut env) = self.pgs_and_env(cx, map);
        let Some(mut pg) = pgs.get_mut(&id) else { return };
        let children = if pg.map().epoch < map.epoch { pg.advance_map(&mut env) } else { Vec::new() };
        drop(pg);
        self.perform(cx, id);
        if children.is_empty() {
            return;
        }
        for child in children {
            self.pgs.insert(child.id(), child);
        }
        self.pg_cfg.pgs = self.pgs.len();
        self.heartbeat_peers_changed = true;
        // Clients may be waiting for them.
        self.deferred.retry_soon();
    }

    /// The PGs that this map merges others into, if any of them is here, and the map that it is at.
    fn merge_targets(&self, map: &Arc<OsdMap>) -> BTreeMap<SpgId, Arc<OsdMap>> {
        let mut targets = BTreeMap::new();
        for pg in self.pgs.values().filter(|pg| pg.map().epoch < map.epoch) {
            let (id, pool) = (pg.id(), pg.id().pgid.pool);
            let (Some(old), Some(new)) = (pg.map().pool(pool), map.pool(pool)) else { continue };
            let target = id.pgid.merge_target(old.pg_num, new.pg_num);
            let itself = || id.pgid.is_merge_target(old.pg_num, new.pg_num).then_some(id.pgid);
            if let Some(pgid) = target.or_else(itself) {
                // After a crash at a gap in the maps, each PG is at its stored one, and an idle one may not know all siblings.
                let newest: &mut Arc<OsdMap> = targets.entry(SpgId { pgid, ..id }).or_insert_with(|| pg.map().clone());
                if newest.epoch < pg.map().epoch {
                    newest.clone_from(pg.map());
                }
            }
        }
        targets
    }

    /// Merges those of the target's siblings that are here into it. They are at the map `before`.
    fn merge_into(&mut self, cx: &mut Cx, target: SpgId, before: &Arc<OsdMap>, map: &Arc<OsdMap>) {
        let pg_num = |map: &OsdMap| map.pool(target.pgid.pool).map_or(0, |p| p.pg_num);
        let siblings = target.pgid.split_children(pg_num(map), pg_num(before));
        let expected: Vec<SpgId> = siblings.into_iter().map(|pgid| SpgId { pgid, ..target }).collect();
        let mut sources = Vec::new();
        for id in &expected {
            let Some(mut source) = self.pgs.remove(id) else { continue };
            source.leave(&mut self.env(cx, before));
            self.perform(cx, *id);
            self.forget_pg(cx.now, *id);
            sources.push(source);
        }
        let mut pg = match self.pgs.remove(&target) {
            Some(pg) if !pg.is_removed() => pg,
            _ => Pg::placeholder(target, &mut self.env(cx, before)),
        };
        if let Err(e) = pg.absorb(&mut self.env(cx, map), &expected, sources) {
            self.forget_pg(cx.now, target);
            return cx.fail(format!("cannot merge pg {target}: {e}"));
        }
        self.pgs.insert(target, pg);
        self.pg_cfg.pgs = self.pgs.len();
        cx.log(Level::Info, format!("merged {expected:?} into pg {target}"));
        self.advance_one(cx, target, map);
    }
}

#[cfg(test)]
mod tests {
    use types::{PgId, PgPool};

    use super::*;
    use crate::testing::{at, osd};

    #[test]
    fn a_merge_includes_the_pgs_that_the_map_of_its_target_did_not_have_yet() {
        let map = |epoch, pg_num| {
            let mut map = OsdMap::default();
            map.epoch = epoch;
            map.pools.insert(1, PgPool { kind: 1, size: 1, pg_num, pgp_num: 1, ..PgPool::default() }.into());
            Arc::new(map)
        };
        let ((mut osd, store), mut out) = (osd(), Vec::new());
        let cx = Cx { now: at(0), store: &store, out: &mut out };
        for (seed, map) in [(0, map(3, 3)), (3, map(4, 4))] {
            let id = PgId::new(1, seed).into();
            let pg = Pg::placeholder(id, &mut osd.env(&cx, &map));
            osd.pgs.insert(id, pg);
        }
        assert!(osd.merge_targets(&map(90, 1)).values().map(|before| before.epoch).eq([4]));
    }
}
