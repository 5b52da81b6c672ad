//! Sends each operation to the OSD that the map shows, until it gets a reply (Ceph: `Objecter`).
//!
//! Invariants:
//! - An operation keeps its tid when it is sent again, so that OSDs recognise it and apply it only once. It gets a new
//!   tid only after a reply of `EAGAIN`, which means that it was not applied.
//! - Operations are sent again in the order of their tids.
//! - An operation is in flight on at most one session, and only the reply to the last attempt counts.
//! - A pool that is missing from the map may be new. The operation fails only when the map is as new as the newest map
//!   that a monitor had after the operation was submitted.
//! - Once we were blocklisted, all operations fail with `EBLOCKLISTED`, even when the blocklist entry has expired.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use messages::{BackoffOp, MOSDBackoff, MOSDOp, MOSDOpReply, Message, PRIO_CLIENT_OP};
use node::{ConnId, Dest, Endpoint, Now, Output, Peer, Timers};
use osdmap::OsdMap;
use sorted::{SortedMap, SortedSet};
use types::osd_op::osd_flag;
use types::{EntityAddrVec, EntityName, Epoch, HObject, OsdId, errno, features};

use crate::op::{ObjectOp, OpReply};
use crate::session::{Backoff, Session};
use crate::silence::Silence;
use crate::target::{Change, Target};

/// Identifies an operation from [`Objecter::submit`] to [`Objecter::take_done`].
pub type OpId = u64;

/// Whether the pool of an operation exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PoolCheck {
    /// The map has the pool.
    Exists,
    /// The pool is missing, and a monitor must be asked for its newest epoch.
    Unknown,
    /// A monitor is being asked with this handle.
    Asked(u64),
    /// The pool does not exist if it is missing from the map with this epoch.
    MissingAt(Epoch),
}

#[derive(Debug, Clone)]
struct Pending {
    id: OpId,
    op: ObjectOp,
    submitted_at: Now,
    target: Target,
    /// The OSD with the session on which the operation is in flight.
    sent_to: Option<OsdId>,
    attempts: i32,
    check: PoolCheck,
    deadline: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// The delay after failed connections to an OSD is over.
    Retry(OsdId),
    Deadline(u64),
}

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// See the file's documentation. The owner must pass on maps, messages and connection events.
#[derive(Debug)]
pub struct Objecter {
    map: Arc<OsdMap>,
    via: Endpoint,
    ops: BTreeMap<u64, Pending>,
    /// The tids of `ops` that must be sent.
    unsent: SortedSet<u64>,
    sessions: SortedMap<OsdId, Session>,
    /// Open connections to OSDs, including those that the owner uses for other purposes.
    conns: BTreeMap<ConnId, (OsdId, EntityAddrVec)>,
    /// The number of failed connections since the last reply.
    failures: SortedMap<OsdId, u32>,
    /// We have just closed the connections to these. The news that one has opened may still be on its way.
    abandoned: SortedSet<OsdId>,
    timers: Timers<Timer>,
    next_tid: u64,
    done: VecDeque<(OpId, OpReply)>,
    timeout: Option<Duration>,
    /// Operations wait until the monitors have assigned our name.
    ready: bool,
    silence: Silence,
    is_blocklisted: bool,
}

impl Objecter {
    /// `nonce` is that of our address. After `timeout`, operations fail with `ETIMEDOUT`. With `None`, they never do.
    pub fn new(via: Endpoint, nonce: u32, timeout: Option<Duration>) -> Self {
        Self {
            map: Arc::default(),
            via,
            ops: BTreeMap::new(),
            unsent: SortedSet::new(),
            sessions: SortedMap::new(),
            conns: BTreeMap::new(),
            failures: SortedMap::new(),
            abandoned: SortedSet::new(),
            timers: Timers::default(),
            next_tid: 1,
            done: VecDeque::new(),
            timeout,
            ready: false,
            silence: Silence::new(nonce),
            is_blocklisted: false,
        }
    }

    pub fn map(&self) -> &Arc<OsdMap> {
        &self.map
    }

    /// Our name is known, so operations can be sent.
    pub fn set_ready(&mut self, out: &mut Vec<Output>) {
        self.ready = true;
        self.send_unsent(out);
    }

    /// A new tid, for other messages that the owner sends to OSDs.
    pub fn take_tid(&mut self) -> u64 {
        let tid = self.next_tid;
        self.next_tid += 1;
        tid
    }

    /// The connection to the current primary of the object's PG, if one is open.
    pub(crate) fn conn_for(&self, op: &ObjectOp) -> Option<ConnId> {
        let mut target = Target::default();
        if target.update(op, &self.map) == Change::PoolGone {
            return None;
        }
        self.sessions.get(&target.osd)?.conn
    }

    /// Starts an operation. [`Self::take_done`] returns the result.
    pub fn submit(&mut self, now: Now, mut op: ObjectOp, out: &mut Vec<Output>) -> OpId {
        let tid = self.take_tid();
        if self.is_blocklisted {
            self.done.push_back((tid, OpReply::failed(errno::EBLOCKLISTED)));
            return tid;
        }
        if op.is_write() {
            op.mtime.get_or_insert(now.wall);
            self.silence.writes();
        }
        let deadline = self.timeout.map(|t| now.mono + t);
        if let Some(at) = deadline {
            self.timers.set(Timer::Deadline(tid), at);
        }
        let mut pending = Pending {
            id: tid,
            op,
            submitted_at: now,
            target: Target::spread_by(tid),
            sent_to: None,
            attempts: 0,
            check: PoolCheck::Exists,
            deadline,
        };
        if pending.target.update(&pending.op, &self.map) == Change::PoolGone {
            pending.check = PoolCheck::Unknown;
        }
        self.ops.insert(tid, pending);
        self.unsent.insert(tid);
        self.send_unsent(out);
        tid
    }

    /// Drops an operation. It may still take effect.
    pub fn cancel(&mut self, id: OpId) {
        if let Some(tid) = self.tid_of(id) {
            self.remove(tid);
        }
    }

    fn tid_of(&self, id: OpId) -> Option<u64> {
        if self.ops.get(&id).is_some_and(|p| p.id == id) {
            return Some(id);
        }
        self.ops.iter().find(|(_, p)| p.id == id).map(|(tid, _)| *tid)
    }

    fn remove(&mut self, tid: u64) -> Option<Pending> {
        self.unsent.remove(&tid);
        self.timers.cancel(&Timer::Deadline(tid));
        self.ops.remove(&tid)
    }

    fn finish(&mut self, tid: u64, reply: OpReply) {
        if let Some(pending) = self.remove(tid) {
            self.done.push_back((pending.id, reply));
        }
    }

    pub fn take_done(&mut self) -> Option<(OpId, OpReply)> {
        self.done.pop_front()
    }

    // --- maps

    /// Applies the next map. Call this for each epoch in order, and then [`Self::send_unsent`]. `skipped`: there are
    /// missing epochs before this one, in which PGs may have moved.
    pub fn advance(&mut self, map: Arc<OsdMap>, skipped: bool, out: &mut Vec<Output>) {
        if self.silence.is_blocklisted(&map, skipped) {
            self.fail_for_good(out);
        }
        self.silence.has_map(map.epoch);
        self.map = map;
        self.end_stale_sessions(out);
        for (tid, pending) in &mut self.ops {
            // By the time that a write arrives, the OSDs may have forgotten them, and would make a clone that stays.
            if let Some(removed) = self.map.new_removed_snaps.get(&pending.op.pool) {
                pending.op.snapc.snaps.retain(|snap| !removed.contains(*snap));
            }
            match pending.target.update(&pending.op, &self.map) {
                Change::PoolGone => {
                    if pending.check == PoolCheck::Exists {
                        pending.check = PoolCheck::Unknown;
                    }
                    pending.sent_to = None;
                    self.unsent.insert(*tid);
                    continue;
                }
                Change::None if !skipped => {}
                _ => {
                    pending.sent_to = None;
                    self.unsent.insert(*tid);
                }
            }
            pending.check = PoolCheck::Exists;
        }
        self.fail_ops_without_pool();
    }

    /// Ends sessions with OSDs that are down or have restarted.
    fn end_stale_sessions(&mut self, out: &mut Vec<Output>) {
        let map = &self.map;
        let stale = |osd: OsdId, s: &Session| !map.is_up(osd) || map.addrs(osd) != s.addrs;
        let ended: Vec<OsdId> = self.sessions.iter().filter(|(osd, s)| stale(**osd, s)).map(|(osd, _)| *osd).collect();
        for osd in ended {
            if let Some(session) = self.sessions.get(&osd) {
                out.push(Output::ClosePeer { via: self.via, addrs: session.addrs.clone() });
            }
            self.drop_session(osd);
            self.failures.remove(&osd);
            self.timers.cancel(&Timer::Retry(osd));
        }
    }

    /// The cluster no longer serves us. Another client may have taken over what we wrote to.
    fn fail_for_good(&mut self, out: &mut Vec<Output>) {
        self.is_blocklisted = true;
        self.stop_connecting(out);
        for tid in self.ops.keys().copied().collect::<Vec<_>>() {
            self.finish(tid, OpReply::failed(errno::EBLOCKLISTED));
        }
    }

    /// To be called before each input is handled.
    pub fn check_silence(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.silence.check(now) {
            for osd in self.stop_connecting(out) {
                self.abandoned.insert(osd);
                self.timers.set(Timer::Retry(osd), now.mono + RETRY_FIRST);
            }
        }
    }

    /// Whether a missing map would end this client, because it may have blocklisted us.
    pub fn needs_each_map(&self) -> bool {
        self.silence.needs_each_map()
    }

    /// Takes back the operations that wait for a connection. The messenger would send them whenever it gets one.
    /// Returns the OSDs that they are for.
    fn stop_connecting(&mut self, out: &mut Vec<Output>) -> Vec<OsdId> {
        let osds: Vec<OsdId> = self.sessions.iter().filter(|(_, s)| s.conn.is_none()).map(|(osd, _)| *osd).collect();
        for osd in &osds {
            out.push(Output::ClosePeer { via: self.via, addrs: self.sessions[osd].addrs.clone() });
            self.drop_session(*osd);
        }
        osds
    }

    /// Whether the owner must ask a monitor for its newest epoch, and then call [`Self::asked_latest`].
    pub fn wants_latest(&self) -> bool {
        let wants = |p: &Pending| p.check == PoolCheck::Unknown || (self.silence.wants_latest() && p.op.is_write());
        self.unsent.iter().any(|tid| wants(&self.ops[tid]))
    }

    /// A monitor is being asked; [`Self::latest`] will get the reply to this handle.
    pub fn asked_latest(&mut self, now: Now, handle: u64) {
        self.silence.asked_latest(handle, now);
        for p in self.ops.values_mut().filter(|p| p.check == PoolCheck::Unknown) {
            p.check = PoolCheck::Asked(handle);
        }
    }

    /// The newest map of a monitor has this epoch.
    pub fn latest(&mut self, handle: u64, epoch: Epoch, out: &mut Vec<Output>) {
        for p in self.ops.values_mut().filter(|p| p.check == PoolCheck::Asked(handle)) {
            p.check = PoolCheck::MissingAt(epoch);
        }
        self.fail_ops_without_pool();
        if self.silence.holds_writes() {
            self.silence.latest(handle, epoch);
            self.silence.has_map(self.map.epoch);
            self.send_unsent(out);
        }
    }

    fn fail_ops_without_pool(&mut self) {
        let epoch = self.map.epoch;
        let has_no_pool = |p: &Pending| matches!(p.check, PoolCheck::MissingAt(newest) if newest <= epoch);
        let gone: Vec<u64> = self.unsent.iter().copied().filter(|tid| has_no_pool(&self.ops[tid])).collect();
        for tid in gone {
            self.finish(tid, OpReply::failed(errno::ENOENT));
        }
    }

    // --- sending

    /// Sends all unsent operations that can be sent, in order.
    pub fn send_unsent(&mut self, out: &mut Vec<Output>) {
        if !self.ready || self.unsent.is_empty() {
            return;
        }
        let tids: Vec<u64> = self.unsent.iter().copied().collect();
        for tid in tids {
            if self.send(tid, out) {
                self.unsent.remove(&tid);
            }
        }
    }

    /// Returns whether the operation was sent. If not, it waits for a map, the end of a backoff, or a timer.
    fn send(&mut self, tid: u64, out: &mut Vec<Output>) -> bool {
        let Some(pending) = self.ops.get_mut(&tid) else { return true };
        let osd = pending.target.osd;
        let must_wait = pending.check != PoolCheck::Exists
            || pending.target.paused
            || osd < 0
            || !self.map.is_up(osd)
            || (pending.op.is_write() && self.silence.holds_writes());
        if must_wait || self.timers.is_set(&Timer::Retry(osd)) {
            return false;
        }
        let addrs = self.map.addrs(osd);
        let conns = &self.conns;
        let session = self.sessions.entry(osd).or_insert_with(|| {
            let conn = conns.iter().find(|(_, (_, a))| *a == addrs).map(|(conn, _)| *conn);
            Session { addrs, conn, ..Session::default() }
        });
        let hobj = pending.target.hobject(&pending.op);
        if session.is_blocked(pending.target.pgid, &hobj) {
            return false;
        }
        let to = match session.conn {
            Some(conn) => Dest::Conn(conn),
            None => Dest::Peer { via: self.via, name: EntityName::osd(osd), addrs: session.addrs.clone() },
        };
        let msg = message(pending, hobj, self.map.epoch);
        pending.attempts += 1;
        pending.sent_to = Some(osd);
        out.push(Output::Send { to, msg: Message::from(msg).with_tid(tid).with_priority(PRIO_CLIENT_OP), after: None });
        true
    }

    // --- sessions

    /// An outgoing connection is open.
    pub fn connected(&mut self, conn: ConnId, peer: &Peer) {
        let Some(osd) = osd_of(peer.name).filter(|osd| !self.abandoned.contains(osd)) else { return };
        self.conns.insert(conn, (osd, peer.addrs.clone()));
        if let Some(session) = self.sessions.get_mut(&osd).filter(|s| s.addrs == peer.addrs) {
            session.conn = Some(conn);
        }
    }

    /// A connection was lost. After the first failure, its operations are sent again at once.
    pub fn reset(&mut self, now: Now, conn: ConnId, out: &mut Vec<Output>) {
        if let Some((osd, _)) = self.conns.remove(&conn)
            && self.sessions.get(&osd).is_some_and(|s| s.conn == Some(conn))
        {
            self.session_failed(now, osd, false, out);
        }
    }

    /// An OSD refused a connection.
    pub fn refused(&mut self, now: Now, name: EntityName, addrs: &EntityAddrVec, out: &mut Vec<Output>) {
        if let Some(osd) = osd_of(name).filter(|osd| self.sessions.get(osd).is_some_and(|s| s.addrs == *addrs)) {
            self.session_failed(now, osd, true, out);
        }
    }

    fn session_failed(&mut self, now: Now, osd: OsdId, refused: bool, out: &mut Vec<Output>) {
        self.drop_session(osd);
        let failures = self.failures.entry(osd).or_default();
        *failures += 1;
        if *failures > 1 || refused {
            let wait = (RETRY_FIRST * 2u32.pow((*failures - 1).min(5))).min(RETRY_MAX);
            self.timers.set(Timer::Retry(osd), now.mono + wait);
        }
        self.send_unsent(out);
    }

    /// The OSD whose session uses this connection.
    fn osd_at(&self, conn: ConnId) -> Option<OsdId> {
        let osd = self.conns.get(&conn)?.0;
        (self.sessions.get(&osd)?.conn == Some(conn)).then_some(osd)
    }

    fn drop_session(&mut self, osd: OsdId) {
        if let Some(conn) = self.sessions.remove(&osd).and_then(|s| s.conn) {
            self.conns.remove(&conn);
        }
        for (tid, pending) in self.ops.iter_mut().filter(|(_, p)| p.sent_to == Some(osd)) {
            pending.sent_to = None;
            self.unsent.insert(*tid);
        }
    }

    // --- replies

    /// `MOSDOpReply`.
    pub fn reply(&mut self, conn: ConnId, tid: u64, reply: MOSDOpReply, out: &mut Vec<Output>) {
        let Some(osd) = self.osd_at(conn) else { return };
        self.failures.remove(&osd);
        let Some(pending) = self.ops.get_mut(&tid).filter(|p| p.sent_to == Some(osd)) else { return };
        if reply.retry_attempt >= 0 && reply.retry_attempt != pending.attempts - 1 {
            return; // a reply to an earlier attempt
        }
        if let Some(redirect) = reply.redirect.filter(|r| !r.is_empty()) {
            pending.op.pool = redirect.locator.pool;
            pending.op.key = redirect.locator.key;
            pending.op.nspace = redirect.locator.nspace;
            if !redirect.object.is_empty() {
                pending.op.oid = redirect.object;
            }
            pending.op.flags |= osd_flag::REDIRECTED | osd_flag::IGNORE_CACHE | osd_flag::IGNORE_OVERLAY;
            return self.submit_again(tid, out);
        }
        if reply.result == -errno::EAGAIN {
            pending.op.flags &= !(osd_flag::BALANCE_READS | osd_flag::LOCALIZE_READS);
            return self.submit_again(tid, out);
        }
        if reply.result == -errno::EBLOCKLISTED {
            return self.fail_for_good(out);
        }
        self.silence.answered(pending.submitted_at);
        let done = OpReply { result: reply.result, version: reply.user_version, ops: reply.ops };
        self.finish(tid, done);
    }

    /// The OSD did not apply the operation, so it is sent again with a new tid.
    fn submit_again(&mut self, tid: u64, out: &mut Vec<Output>) {
        let Some(mut pending) = self.remove(tid) else { return };
        let tid = self.take_tid();
        pending.sent_to = None;
        pending.attempts = 0;
        pending.target = Target::default();
        if pending.target.update(&pending.op, &self.map) == Change::PoolGone {
            pending.check = PoolCheck::Unknown;
        }
        if let Some(at) = pending.deadline {
            self.timers.set(Timer::Deadline(tid), at);
        }
        self.ops.insert(tid, pending);
        self.unsent.insert(tid);
        self.send_unsent(out);
    }

    /// `MOSDBackoff`.
    pub fn backoff(&mut self, conn: ConnId, m: MOSDBackoff, out: &mut Vec<Output>) {
        let Some(osd) = self.osd_at(conn) else { return };
        let Some(session) = self.sessions.get_mut(&osd) else { return };
        match m.op {
            BackoffOp::Block => {
                let ack = MOSDBackoff { op: BackoffOp::AckBlock, map_epoch: self.map.epoch, ..m.clone() };
                session.backoffs.insert(m.id, Backoff { pgid: m.pgid, begin: m.begin, end: m.end });
                out.push(Output::Send { to: Dest::Conn(conn), msg: ack.into(), after: None });
            }
            BackoffOp::Unblock => {
                let Some(backoff) = session.backoffs.remove(&m.id) else { return };
                // The OSD has dropped the operations that arrived during the backoff.
                for (tid, p) in &mut self.ops {
                    if p.sent_to == Some(osd) && backoff.covers(p.target.pgid, &p.target.hobject(&p.op)) {
                        p.sent_to = None;
                        self.unsent.insert(*tid);
                    }
                }
                self.send_unsent(out);
            }
            BackoffOp::AckBlock => {}
        }
    }

    // --- time

    pub fn next_wakeup(&self) -> Option<Duration> {
        self.timers.next()
    }

    pub fn wake(&mut self, now: Now, out: &mut Vec<Output>) {
        while let Some(timer) = self.timers.pop_due(now.mono) {
            match timer {
                Timer::Retry(osd) => {
                    self.abandoned.remove(&osd);
                    self.send_unsent(out);
                }
                Timer::Deadline(tid) => self.finish(tid, OpReply::failed(errno::ETIMEDOUT)),
            }
        }
    }

    /// Describes each pending operation, and what it waits for.
    pub fn describe(&self) -> Vec<String> {
        let state = |p: &Pending| match (p.sent_to, p.target.paused, p.check) {
            (Some(osd), ..) => format!("at osd.{osd}"),
            (None, true, _) => "paused by a flag in the OSD map".to_owned(),
            (None, ..) if p.op.is_write() && self.silence.holds_writes() => {
                "waiting for the monitors: is this client blocklisted?".to_owned()
            }
            (None, _, PoolCheck::Exists) => format!("waiting for osd.{}", p.target.osd),
            (None, ..) => "waiting for a map that shows whether its pool exists".to_owned(),
        };
        self.ops
            .iter()
            .map(|(tid, p)| {
                let names: Vec<&str> = p.op.ops.iter().map(|o| o.name()).collect();
                format!("tid {tid} {} {} [{}] {}", p.target.pgid, p.op.oid, names.join(","), state(p))
            })
            .collect()
    }
}

fn osd_of(name: EntityName) -> Option<OsdId> {
    if name.is_osd() { OsdId::try_from(name.num).ok() } else { None }
}

fn message(p: &Pending, hobj: HObject, map_epoch: Epoch) -> MOSDOp {
    let retry = if p.attempts > 0 { osd_flag::RETRY } else { 0 };
    let (snap_seq, snaps) = if p.op.is_write() { (p.op.snapc.seq, p.op.snapc.snaps.clone()) } else { (0, Vec::new()) };
    MOSDOp {
        pgid: p.target.pgid,
        hobj,
        map_epoch,
        flags: p.op.flags | osd_flag::ONDISK | osd_flag::RETURNVEC | retry,
        mtime: p.op.mtime.unwrap_or_default(),
        ops: p.op.ops.clone(),
        snap_seq,
        snaps,
        retry_attempt: p.attempts,
        features: features::ALL,
        ..MOSDOp::default()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use messages::Body;
    use osdmap::Incremental;
    use types::{SnapContext, UTime};

    use super::*;
    use crate::testing::{first_map, peer};

    #[test]
    fn a_write_that_waits_forgets_snapshots_that_are_removed() {
        let (mut objecter, mut out) = (Objecter::new(Endpoint::Public, 7, None), vec![]);
        let mut map = first_map(|_| ());
        objecter.advance(Arc::new(map.clone()), false, &mut out);
        let snapc = SnapContext { seq: 3, snaps: vec![3, 2] };
        let op = ObjectOp { snapc, ..ObjectOp::new(1, "o").create(false) };
        objecter.submit(Now { mono: Duration::from_secs(1), wall: UTime::default() }, op, &mut out);
        let mut inc = Incremental::after(&map);
        inc.new_removed_snaps.entry(1).or_default().insert_one(3);
        map.apply(&inc).expect("it follows");
        objecter.advance(Arc::new(map), false, &mut out);
        objecter.connected(ConnId(1), &peer(EntityName::osd(0)));
        objecter.set_ready(&mut out);
        let snaps = |output| match output {
            Output::Send { msg: Message { body: Body::MOSDOp(m), .. }, .. } => Some(m.snaps),
            _ => None,
        };
        assert_eq!(out.into_iter().filter_map(snaps).collect::<Vec<_>>(), [[2]]);
    }

    #[test]
    fn a_read_of_a_snapshot_is_sent_again_when_the_backoff_for_its_head_ends() {
        let (mut objecter, mut out) = (Objecter::new(Endpoint::Public, 7, None), vec![]);
        objecter.set_ready(&mut out);
        objecter.advance(Arc::new(first_map(|_| ())), false, &mut out);
        objecter.connected(ConnId(1), &peer(EntityName::osd(0)));
        let read = ObjectOp { snap: 3, ..ObjectOp::new(1, "o").stat() };
        objecter.submit(Now { mono: Duration::from_secs(1), wall: UTime::default() }, read, &mut out);
        let Some(Output::Send { msg: Message { body: Body::MOSDOp(sent), .. }, .. }) = out.pop() else {
            panic!("no read")
        };
        let (pgid, head) = (sent.pgid, sent.hobj.head());
        for op in [BackoffOp::Block, BackoffOp::Unblock] {
            let backoff = MOSDBackoff { pgid, map_epoch: 1, op, id: 1, begin: head.clone(), end: head.clone() };
            objecter.backoff(ConnId(1), backoff, &mut out);
        }
        assert_matches!(out.last(), Some(Output::Send { msg: Message { body: Body::MOSDOp(_), .. }, .. }), "{out:?}");
    }
}
