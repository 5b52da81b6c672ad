//! The target's side of backfill: it lists what it has, takes what is pushed, removes what it is told to,
//! and remembers how far it is (Ceph: `do_scan`, `do_backfill`, `do_backfill_remove`).
//!
//! Invariant: `last_backfill` is stored no sooner than the objects up to it, for the primary speaks of it
//! only when they are acknowledged, and the store keeps the order of what it is given.

use denc::to_bytes;
use messages::{MOSDPGBackfill, MOSDPGBackfillRemove, MOSDPGScan};
use node::Level;
use os::TxOp;
use types::{OsdId, PgShard, features};

use super::Interval;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::peering::ACCEPT;
use crate::replica::Replica;

impl Replica {
    pub(crate) fn on_scan(&mut self, pg: &PgCopy, env: &mut Env, from: OsdId, m: MOSDPGScan) {
        let void = pg.is_stale(from, m.map_epoch) || pg.is_old(m.map_epoch, m.query_epoch);
        if !void && m.op == MOSDPGScan::GET_DIGEST && self.is_active() {
            self.send_list(pg, env, from, m);
        }
    }

    pub(crate) fn on_backfill(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGBackfill) {
        let void = pg.is_stale(from, m.map_epoch) || pg.is_old(m.map_epoch, m.query_epoch);
        if !void && m.op == ACCEPT {
            self.on_accept(pg, env, from, &m);
        } else if !void && matches!(m.op, MOSDPGBackfill::PROGRESS | MOSDPGBackfill::FINISH) && self.is_active() {
            self.note_progress(pg, env, from, m);
        }
    }

    /// Lists our objects for the primary, or tells it that they cannot be listed. It then asks again later.
    fn send_list(&mut self, pg: &PgCopy, env: &mut Env, from: OsdId, m: MOSDPGScan) {
        let reply = MOSDPGScan {
            map_epoch: pg.map.epoch,
            query_epoch: m.query_epoch,
            from: PgShard::from(pg.whoami),
            pgid: pg.id,
            ..MOSDPGScan::default()
        };
        let listed = pg.list_objects(env, m.begin.clone());
        let failed_before = std::mem::replace(&mut self.cannot_list, listed.is_err());
        let reply = match listed {
            Ok(Interval { begin, end, objects, .. }) => {
                MOSDPGScan { op: MOSDPGScan::DIGEST, data: to_bytes(&objects, features::ALL), begin, end, ..reply }
            }
            Err(e) => {
                if !failed_before {
                    let text = format!("{} cannot list its objects to be backfilled: {e}", pg.id.pgid);
                    env.cluster_log(Level::Error, text);
                }
                MOSDPGScan { op: MOSDPGScan::FAILED, begin: m.begin, ..reply }
            }
        };
        env.send_osd(from, reply);
    }

    /// Stores how far this copy is complete.
    fn note_progress(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGBackfill) {
        let finish = m.op == MOSDPGBackfill::FINISH;
        if finish {
            self.release_slot(env);
        }
        pg.store_log();
        pg.info.last_backfill = m.last_backfill;
        let held = pg.info.stats.stats.sum.num_bytes;
        pg.info.stats = m.stats;
        if !finish {
            // Objects beyond it may still be here and use space. If backfill is interrupted, it reserves only the rest.
            let sum = &mut pg.info.stats.stats.sum;
            sum.num_bytes = sum.num_bytes.max(held);
        }
        pg.dirty.info = true;
        pg.write_metadata();
        let after = Some(pg.submit(env));
        if finish {
            let ack = MOSDPGBackfill {
                op: MOSDPGBackfill::FINISH_ACK,
                map_epoch: pg.map.epoch,
                query_epoch: m.query_epoch,
                pgid: pg.id,
                ..MOSDPGBackfill::default()
            };
            env.out.push(PgOutput::ToOsd { osd: from, msg: ack.into(), after });
        }
    }

    /// Removes objects that no longer exist.
    pub(crate) fn on_backfill_remove(&mut self, pg: &mut PgCopy, from: OsdId, m: MOSDPGBackfillRemove) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() || from != pg.ua.acting_primary {
            return;
        }
        let coll = pg.coll();
        for (soid, _) in m.objects {
            pg.contexts.forget(&soid);
            pg.txn.push(TxOp::Remove { coll, oid: soid.into() });
        }
    }
}
