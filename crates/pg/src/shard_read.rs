//! Reads on an OSD's other threads ([`node::Shard`]).
//!
//! The PG keeps nothing of such a read. It never queues, takes no lock on its object and has no outputs, so it changes only
//! caches and statistics. Whatever could make it wait is left to [`client`](crate::client), which gets the request as if
//! nothing had happened.
//!
//! If its data is not in memory, it is checked and carried out once more when that has been read. The data counts only if the
//! object was neither written nor repaired meanwhile.

use std::sync::Arc;

use bytes::Bytes;
use messages::{Body, MOSDOp, Message};
use node::{ConnId, Now, Served, Wanted};
use os::ObjectRead;

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::{OpSurroundings, PgConfig};
use crate::injected_bugs::{self, Bug};
use crate::lease::Readable;
use crate::object::Lock;
use crate::ops::{self, Access, Blocked, Executed, ReadRange};
use crate::pg::{Pg, Role};
use crate::primary::Primary;
use crate::session::Session;
use crate::track::{Event, Tracker};

/// What a shard has of an [`Env`](crate::Env).
pub struct ShardEnv<'a> {
    pub now: Now,
    /// Must show every transaction that the PG has submitted.
    pub store: &'a dyn ObjectRead,
    pub cfg: &'a PgConfig,
    pub tracker: &'a mut Tracker,
}

impl Pg {
    /// Whether [`Self::read_on_shard`] may answer such a request, and what it accesses then.
    pub fn access_on_shard(msg: &MOSDOp) -> Option<Access> {
        Access::of(msg).ok().filter(|access| access.lock() == Lock::Read && !access.pg_op && !access.watches)
    }

    /// See [`node::Shard::serve`]. `access` is from [`Self::access_on_shard`].
    pub fn read_on_shard(
        &mut self,
        env: &mut ShardEnv,
        (conn, session): (ConnId, &Arc<Session>),
        (request, access): (Message, Access),
        data: Option<(Box<Wanted>, Bytes)>,
    ) -> Served {
        let Message { tid, priority, body: Body::MOSDOp(msg) } = request else { return Served::Declined(request) };
        let arrived = data.as_ref().map_or(env.now, |(wanted, _)| wanted.since);
        let (share, trace) = (env.tracker.client_load().take(0), env.tracker.begin(arrived, arrived));
        let mut op = ClientOp::new((conn, session.clone()), (tid, priority), msg, access, share, trace);
        op.trace.mark(arrived, Event::Started);
        let request = |op: ClientOp| Message { tid, priority, body: Body::MOSDOp(op.msg) };
        if let Some((wanted, data)) = data {
            if !self.pg.was_unchanged(&op.head(), wanted.mark) && !injected_bugs::has(Bug::OutdatedShardRead) {
                return Served::Declined(request(op));
            }
            op.prefetched.insert(ReadRange { soid: wanted.oid.hobj, off: wanted.off, len: wanted.len }, data.into());
        }
        match self.try_read(env, &op) {
            Some(Executed::Reply { reply, effects: None, read }) => {
                if self.is_primary() {
                    self.pg.count_read(read);
                }
                self.pg.count(env.now, env.tracker, &op, &reply);
                Served::Reply(op.end(env.now, env.tracker, *reply))
            }
            Some(Executed::Blocked(Blocked::Read(ranges))) if ranges.len() == 1 && op.prefetched.is_empty() => {
                let ReadRange { ref soid, off, len } = ranges[0];
                let (coll, oid, mark) = (self.pg.coll(), soid.clone().into(), self.pg.read_mark(soid));
                let wanted = Wanted { coll, oid, off, len, since: env.now, mark };
                Served::NeedsData(request(op), Box::new(wanted))
            }
            _ => Served::Declined(request(op)),
        }
    }

    /// `None` if the op may not be carried out here and now.
    fn try_read(&mut self, env: &ShardEnv, op: &ClientOp) -> Option<Executed> {
        let pg = &mut self.pg;
        if !pg.is_in_order(env, op) {
            return None;
        }
        match &self.role {
            Role::Primary(p) if p.may_read_now(pg, env.now, op) => pg.execute_read(Some(p), env, op),
            Role::Replica(r) if r.may_read_now(pg, env.now, op) => {
                let executed = pg.execute_read(None, env, op);
                // The primary's writes do not update the contexts here.
                pg.contexts.clear();
                executed
            }
            _ => None,
        }
    }
}

impl Primary {
    /// Whether [`Self::admit`] would carry out this read without any wait. Trimming need not come first, since no
    /// lock is taken.
    fn may_read_now(&self, pg: &PgCopy, now: Now, op: &ClientOp) -> bool {
        let head = op.head();
        let is_free = pg.contexts.is_readable(&head) && !pg.waiting.may_delay(&head);
        self.serves(pg)
            && pg.readable(now.mono) == Readable::Yes
            && (is_free || injected_bugs::has(Bug::UnlockedShardRead))
            && !self.given_up.contains(&head)
            && !self.scrub.repairs.awaits_lock(&head)
    }
}

impl PgCopy {
    /// Whether the client has the PG's map, and may send this op here now.
    fn is_in_order(&self, env: &ShardEnv, op: &ClientOp) -> bool {
        op.msg.map_epoch == self.map.epoch
            && self.holds(&op.msg.hobj)
            && !op.is_blocklisted(&self.map)
            && !self.backoffs.blocks(op.conn, &op.head())
            && self.lacks_caps(env.cfg, op).is_none()
    }

    fn execute_read(&mut self, primary: Option<&Primary>, env: &ShardEnv, op: &ClientOp) -> Option<Executed> {
        let around = OpSurroundings { now: env.now, store: env.store, cfg: env.cfg, failsafe_full: false };
        self.with_op_env_in(primary, around, op, |op_env| {
            let head = op.head();
            // A name that is too long must not get into the cache.
            if ops::checked_access(op_env, &op.msg).is_err() || op_env.availability.is_missing(&head) {
                return None;
            }
            // The first op on an object with watchers starts their timers.
            let context = op_env.contexts.load(op_env.store, op_env.coll(), &head).ok()?;
            context.obs.oi.watchers.is_empty().then(|| ops::execute(op_env, &op.msg))
        })
    }
}
