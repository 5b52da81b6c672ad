//! Telling clients to hold back ops that cannot be served for a while, so that they do not pile up
//! here (Ceph: `Backoff`, doc/dev/osd_internals/backoff).
//!
//! A client that was told to block a range repeats all its ops there when it may continue, in their order. Meanwhile we drop
//! them:
//!
//! ```text
//!  Sent ───► Confirmed ───► may continue        by then, the client has sent nothing for a while
//!    └─────► Lifted ──────► confirmed           it may continue, but has sent more before it heard of the backoff
//! ```
//! Invariants:
//! - A client that was told to block a range is told to unblock it, at the latest when the interval
//!   ends, or loses its session. It would wait forever else.
//! - No op is carried out here that the client repeats. It would come before earlier ones that were dropped, and of two
//!   writes to one place the older one would stay.

use std::collections::BTreeMap;

use messages::{BackoffOp, MOSDBackoff};
use node::ConnId;
use types::{HObject, OsdReqId};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The client may not have heard of it.
    Sent,
    Confirmed,
    /// The client may continue, but has not confirmed the backoff yet.
    Lifted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Backoff {
    id: u64,
    begin: HObject,
    /// Equal to `begin`: this object only.
    end: HObject,
    state: State,
}

impl Backoff {
    fn covers(&self, soid: &HObject) -> bool {
        *soid == self.begin || *soid >= self.begin && *soid < self.end
    }

    fn is_of_object(&self) -> bool {
        self.begin == self.end
    }
}

/// Outlasts the interval, because a client may not have confirmed a backoff by then.
#[derive(Debug, Default)]
pub(crate) struct Backoffs {
    by_conn: BTreeMap<ConnId, Vec<Backoff>>,
}

impl Backoffs {
    /// Whether the client will repeat what it has sent for this object.
    pub fn blocks(&self, conn: ConnId, soid: &HObject) -> bool {
        !self.by_conn.is_empty() && self.by_conn.get(&conn).is_some_and(|l| l.iter().any(|b| b.covers(soid)))
    }

    /// The objects that clients hold back ops on.
    pub fn objects(&self) -> impl Iterator<Item = &HObject> {
        let held_back = |b: &&Backoff| b.is_of_object() && b.state != State::Lifted;
        self.by_conn.values().flatten().filter(held_back).map(|b| &b.begin)
    }

    /// The connections of which ops are being dropped.
    pub fn conns(&self) -> impl Iterator<Item = ConnId> {
        self.by_conn.keys().copied()
    }

    /// The client has confirmed a backoff: all that it sent before has arrived.
    pub fn confirmed(&mut self, conn: ConnId, id: u64) {
        let Some(list) = self.by_conn.get_mut(&conn) else { return };
        list.retain(|b| b.id != id || b.state != State::Lifted);
        list.iter_mut().filter(|b| b.id == id).for_each(|b| b.state = State::Confirmed);
        if list.is_empty() {
            self.by_conn.remove(&conn);
        }
    }

    pub fn conn_reset(&mut self, conn: ConnId) {
        self.by_conn.remove(&conn);
    }
}

impl PgCopy {
    /// Blocks the whole PG.
    pub(crate) fn back_off_pg(&mut self, env: &mut Env, op: &ClientOp) {
        let (begin, end) = (self.id.pgid.hobj_start(), self.id.pgid.hobj_end(self.pool.pg_num));
        self.back_off(env, op, begin, end);
        self.waiting.drop_later(op);
    }

    /// Blocks the op's object. Returns the later requests that are dropped with it.
    pub(crate) fn back_off_object(&mut self, env: &mut Env, op: &ClientOp) -> Vec<OsdReqId> {
        self.back_off(env, op, op.head(), op.head());
        self.waiting.drop_later(op)
    }

    /// Has the client of an op, which the caller drops, hold back what is in a range.
    fn back_off(&mut self, env: &mut Env, op: &ClientOp, begin: HObject, end: HObject) {
        let conn = op.conn;
        if self.backoffs.blocks(conn, &op.head()) {
            return;
        }
        // Unique in the client's session, which all PGs of this OSD share.
        let id = env.tokens.next().0;
        // OSDs, which copy objects from here, confirm nothing. The order of what they read does not matter.
        let state = if op.session.peer.name.is_osd() { State::Confirmed } else { State::Sent };
        let backoff = Backoff { id, begin, end, state };
        self.send_backoff(env, conn, BackoffOp::Block, &backoff);
        self.backoffs.by_conn.entry(conn).or_default().push(backoff);
    }

    /// Unblocks the ranges that `frees` selects.
    fn lift(&mut self, env: &mut Env, frees: impl Fn(&Backoff) -> bool) {
        let mut by_conn = std::mem::take(&mut self.backoffs.by_conn);
        for (conn, list) in &mut by_conn {
            for b in list.iter().filter(|b| b.state != State::Lifted && frees(b)) {
                self.send_backoff(env, *conn, BackoffOp::Unblock, b);
            }
            list.retain(|b| b.state != State::Confirmed || !frees(b));
            list.iter_mut().filter(|b| frees(b)).for_each(|b| b.state = State::Lifted);
        }
        by_conn.retain(|_, list| !list.is_empty());
        self.backoffs.by_conn = by_conn;
    }

    /// The interval is over.
    pub(crate) fn lift_all_backoffs(&mut self, env: &mut Env) {
        self.lift(env, |_| true);
    }

    /// The PG is active.
    pub(crate) fn lift_pg_backoffs(&mut self, env: &mut Env) {
        self.lift(env, |b| !b.is_of_object());
    }

    /// The object has been recovered, or is known to be lost.
    pub(crate) fn lift_object_backoffs(&mut self, env: &mut Env, soid: &HObject) {
        self.lift(env, |b| b.is_of_object() && b.begin == *soid);
    }

    fn send_backoff(&self, env: &mut Env, conn: ConnId, op: BackoffOp, b: &Backoff) {
        let m = MOSDBackoff {
            pgid: self.id,
            map_epoch: self.map.epoch,
            op,
            id: b.id,
            begin: b.begin.clone(),
            end: b.end.clone(),
        };
        env.out.push(PgOutput::ToClient { conn, msg: m.into(), after: None });
    }
}
