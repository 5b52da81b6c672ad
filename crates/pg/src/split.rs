//! Splitting a PG: when a map increases the pool's `pg_num`, part of the PG's objects moves to new PGs (Ceph:
//! `OSD::split_pgs`, `PeeringState::split_into`).
//!
//! The children are as complete as their parent: they get its history and past intervals, the log entries and missing
//! objects of their own hashes, and all of its dups. Then each PG peers on its own.
//!
//! Invariant: the split is part of the transaction that brings the parent to the map that splits it. So after a crash
//! there is either the parent at the map before, or parent and children at this map.

use os::{Coll, TxOp};
use osdmap::OsdMap;
use types::{GHObject, HObject, ObjectStatSum, PgInfo, SpgId};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::persist::{self, Dirty};
use crate::pg::{Pg, Role};

/// The statistics of a PG that was split or merged are estimates.
fn approximate(info: &mut PgInfo, sum: ObjectStatSum) {
    info.stats.stats.sum = sum;
    info.stats.stats_invalid = true;
}

impl Pg {
    /// Creates the PGs that our map splits off. This happens in our own transaction; [`Self::wait_for_split`] must be
    /// called once that is submitted.
    pub(crate) fn split_off(&mut self, env: &mut Env, last: &OsdMap) -> Vec<Self> {
        let pgid = self.pg.id.pgid;
        let (Some(before), Some(after)) = (last.pool(pgid.pool), self.pg.map.pool(pgid.pool)) else {
            return Vec::new();
        };
        let ids = pgid.split_children(before.pg_num, after.pg_num);
        if ids.is_empty() || self.is_removed() {
            return Vec::new();
        }
        if let Role::Failed = self.role {
            self.check_can_follow(env);
            return Vec::new();
        }
        let pg_num = after.pg_num;
        // Each child gets a copy of all dups, and the manager reckons with the usual number.
        self.pg.drop_busy_dups(env);
        let mut sums = self.pg.info.stats.stats.sum.split(ids.len() as u32 + 1).into_iter();
        let mut children = Vec::with_capacity(ids.len());
        for (pgid, sum) in ids.into_iter().zip(&mut sums) {
            let id = SpgId { pgid, ..self.pg.id };
            children.push(self.split_one(env, last, id, pgid.split_bits(pg_num), sum));
        }
        approximate(&mut self.pg.info, sums.next().unwrap_or_default());
        self.pg.info.last_complete = self.pg.complete_to();
        self.pg.dirty.info = true;
        self.pg.dirty.big = true;
        self.note_epoch_of_removal(self.pg.map.epoch);
        children
    }

    fn split_one(&mut self, env: &mut Env, last: &OsdMap, id: SpgId, bits: u32, sum: ObjectStatSum) -> Self {
        let mut child = Self::with_role(self.pg.split_one(env, id, bits, sum));
        if self.is_deleting() {
            let leftovers = self.leftovers(env.store);
            child.start_delete(env, leftovers);
        } else {
            child.pg.note_skipped_maps(last);
            child.pg.write_metadata();
        }
        self.pg.txn.append(std::mem::take(&mut child.pg.txn));
        child
    }

    /// The children's messages wait until the transaction that created them has committed.
    pub(crate) fn wait_for_split(&self, children: &mut [Self]) {
        for child in children {
            child.pg.last_submitted = self.pg.last_submitted;
            child.pg.flush = Some(self.pg.last_submitted);
        }
    }
}

impl PgCopy {
    fn split_one(&mut self, env: &Env, id: SpgId, bits: u32, sum: ObjectStatSum) -> Self {
        let belongs = |o: &HObject| o.in_pg(id.pgid, bits);
        let log = self.log.split_off(belongs);
        self.watches.split_off(belongs);
        if self.info.is_incomplete() {
            // Backfill starts over in both: its progress says nothing about the parts.
            self.info.last_backfill = HObject::min();
            self.missing.clear();
        }
        let mut info = PgInfo { pgid: id, ..self.info.clone() };
        info.history.epoch_created = self.map.epoch;
        info.stats.parent_split_bits = bits;
        approximate(&mut info, sum);

        let mut child = Self::new(id, env, info);
        (child.log, child.stored_up_to) = (log, self.stored_up_to);
        child.missing = self.missing.split_off(belongs);
        (child.past, child.extra_dups) = (self.past.clone(), self.extra_dups);
        (child.recently_purged, child.last_purged) = (self.recently_purged.clone(), self.last_purged.clone());
        persist::write_purged(id, &child.recently_purged, &mut child.txn);
        child.info.last_complete = child.complete_to();
        if child.ua.acting_primary != self.ua.acting_primary {
            child.info.history.same_primary_since = self.map.epoch;
        }
        child.note_mapping(self.map.epoch);
        child.leases.split_from(&self.leases);
        let leads = child.leads();
        child.leases.new_interval(&child.ua, leads, env.now.mono, &mut child.info.history);
        child.dirty = Dirty { info: true, big: true, ..Dirty::default() };

        let (coll, dest) = (self.coll(), child.coll());
        self.txn.push(TxOp::MkColl { coll: dest, bits });
        self.txn.push(TxOp::SplitColl { coll, bits, rem: id.pgid.seed, dest });
        self.txn.push(TxOp::MkColl { coll: Coll::Temp(id), bits: 0 });
        self.txn.push(TxOp::Touch { coll: dest, oid: GHObject::pgmeta(id.pgid) });
        child
    }
}
