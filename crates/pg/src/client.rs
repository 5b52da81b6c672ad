//! Clients' ops: which are dropped, what each waits for, and in which order they are carried out.
//!
//! An op waits in exactly one list of [`Waiting`](crate::waiting::Waiting). When the reason may be gone, its ops are tried
//! again from the start, in order. (Ceph: `PrimaryLogPG::do_request`, `do_op`)
//!
//! Invariant: the writes to an object are carried out in the order in which they arrived, whatever each has to wait for.
//! All lists have that order ([`op_queue`](crate::op_queue)), and no op passes one on its object that waits. Only ops that
//! may use the last space on a disk do not wait behind those that may not; the writes of their own client that they pass fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use messages::{BackoffOp, Body, MOSDOp, MOSDOpReply, Message};
use node::{ConnId, Level, Now, Peer};
use os::Coll;
use osdmap::OsdMap;
use types::errno::{EIO, ENOSPC, ESHUTDOWN};
use types::{EVersion, EntityAddrVec, EntityName, HObject, LogEntry, OsdReqId, features, op, osd_flag};

use crate::client_load::Share;
use crate::copy::PgCopy;
use crate::env::{Env, OpSurroundings, PgOutput};
use crate::injected_bugs::{self, Bug};
use crate::lease::Readable;
use crate::log::{PgLog, Recorded};
use crate::missing;
use crate::missing_loc::MissingLoc;
use crate::object::Lock;
use crate::ops::{self, Access, Blocked, Copied, Executed, OpEnv, Prefetched, Volume, WriteSet};
use crate::perf_groups::Answered;
use crate::pg::{Pg, Role};
use crate::primary::{Phase, Primary};
use crate::recovery::Recovery;
use crate::replica_read::may_read_anywhere;
use crate::scrub::Scrub;
use crate::session::Session;
use crate::space::{Admission, SpaceNeeded};
use crate::track::{ClientInfo, Event, OpReport, Trace, Tracker};
use crate::watch::{Effects, Expired};

/// The connection of writes that no client asked for.
const OWN: ConnId = ConnId(u64::MAX);
/// Thousands of reads can queue behind a write. After this many, the OSD serves others before the PG's next step.
const QUEUED_READS_MAX: usize = 8;

/// A client's op, from its arrival to its answer.
#[derive(Debug)]
pub(crate) struct ClientOp {
    pub conn: ConnId,
    pub session: Arc<Session>,
    /// Counts up by one for each op that arrives; see [`op_queue`](crate::op_queue).
    pub arrival: u64,
    pub tid: u64,
    pub priority: u16,
    pub msg: Box<MOSDOp>,
    pub reqid: OsdReqId,
    pub access: Access,
    pub prefetched: Prefetched,
    pub copied: Option<Box<Copied>>,
    /// The result of the request that it repeats, which the log may forget while the op waits for recovery.
    pub recorded: Option<Box<Recorded>>,
    pub space_needed: Option<Box<SpaceNeeded>>,
    /// What it holds on [`Self::head`].
    pub lock: Lock,
    /// What it holds in memory.
    pub share: Share,
    pub trace: Box<Trace>,
    pub has_waited: bool,
}

impl ClientOp {
    /// An op that has just arrived, and has no place in the order of its PG's ops yet.
    pub fn new(
        (conn, session): (ConnId, Arc<Session>),
        (tid, priority): (u64, u16),
        msg: Box<MOSDOp>,
        access: Access,
        share: Share,
        trace: Box<Trace>,
    ) -> Self {
        Self {
            reqid: msg.reqid(session.peer.name, tid),
            conn,
            session,
            arrival: 0,
            tid,
            priority,
            msg,
            access,
            prefetched: Prefetched::new(),
            copied: None,
            recorded: None,
            space_needed: None,
            lock: Lock::None,
            share,
            trace,
            has_waited: false,
        }
    }

    /// Ends the op, and returns the message for its client.
    pub fn end(mut self, now: Now, tracker: &mut Tracker, reply: MOSDOpReply) -> Message {
        if self.access.write {
            self.trace.mark(now, Event::CommitSent);
            tracker.answered(now, &self.trace);
        }
        let Self { trace, reqid, msg, session, tid, priority, .. } = self;
        tracker.finish(now, trace, || (describe(reqid, &msg), Some(client_info(&session.peer, tid))));
        Message::new(reply).with_tid(tid).with_priority(priority)
    }

    pub fn is_watch(&self) -> bool {
        self.msg.ops.iter().any(|op| op.op == types::osd_op::op::WATCH)
    }

    /// Stands for a write that no client asked for.
    pub fn own(head: &HObject) -> Self {
        let msg = MOSDOp { hobj: head.clone(), ..MOSDOp::default() };
        let peer = Peer {
            name: EntityName::default(),
            addrs: EntityAddrVec::default(),
            features: 0,
            global_id: 0,
            entity: String::new(),
            caps: "allow *".to_owned(),
        };
        let client = (OWN, Arc::new(Session::new(peer)));
        Self::new(client, (0, 0), Box::new(msg), Access::default(), Share::default(), Box::default())
    }

    pub fn may_read_anywhere(&self) -> bool {
        may_read_anywhere(&self.msg, self.access)
    }

    /// Whether no client asked for it.
    fn is_own(&self) -> bool {
        self.conn == OWN
    }

    pub fn delayed(&mut self, now: Now, why: &'static str) {
        self.trace.mark(now, Event::Delayed(why));
        self.prepare_to_wait();
    }

    /// Frees the memory that [`Self::share`] does not count.
    pub fn prepare_to_wait(&mut self) {
        if !std::mem::replace(&mut self.has_waited, true) {
            self.msg.copy_small_data();
        }
    }

    /// Whether it wants an error rather than to wait when there is no space, or frees space.
    pub fn tries_when_full(&self) -> bool {
        self.msg.flags & (osd_flag::FULL_TRY | osd_flag::FULL_FORCE) != 0
    }

    pub fn is_blocklisted(&self, map: &OsdMap) -> bool {
        map.is_blocklisted_any(&self.session.peer.addrs)
    }

    fn knows_backoff(&self) -> bool {
        self.session.peer.features & features::RADOS_BACKOFF == features::RADOS_BACKOFF
    }

    /// What came of its request, if that has been carried out already.
    pub fn earlier_result(&self, log: &PgLog) -> Option<Recorded> {
        log.request(&self.reqid).or_else(|| self.recorded.as_deref().cloned())
    }

    pub fn head(&self) -> HObject {
        self.msg.hobj.head()
    }
}

/// Whether an OSD reads an object for a `COPY_FROM`.
fn is_copy_request(session: &Session, msg: &MOSDOp) -> bool {
    session.peer.name.is_osd() && msg.ops.iter().all(|o| matches!(o.op, op::ASSERT_VER | op::COPY_GET))
}

/// What a client sent along with its operations.
fn bytes_in(msg: &MOSDOp) -> u64 {
    msg.ops.iter().map(|op| op.indata.len() as u64).sum()
}

/// As Ceph prints it: `osd_op(client.4138.0:165 1.2 1:4ff44963:::a:head [write 0~4] snapc 0=[] ondisk+write e9)`.
pub(crate) fn describe(reqid: OsdReqId, m: &MOSDOp) -> String {
    let ops: Vec<String> = m.ops.iter().map(ToString::to_string).collect();
    let snaps: Vec<String> = m.snaps.iter().map(|s| format!("{s:x}")).collect();
    let retry = if m.retry_attempt > 0 { format!(" RETRY={}", m.retry_attempt) } else { String::new() };
    format!(
        "osd_op({reqid} {} {} [{}] snapc {:x}=[{}]{retry} {} e{})",
        m.pgid,
        m.hobj,
        ops.join(","),
        m.snap_seq,
        snaps.join(","),
        osd_flag::to_string(m.flags),
        m.map_epoch
    )
}

/// A client's op that arrived at `since` and waits for a map, before any PG has seen it.
pub fn waiting_op(peer: &Peer, msg: &Message, since: Now) -> Option<OpReport> {
    let Body::MOSDOp(m) = &msg.body else { return None };
    let mut trace = Trace::arrived(since);
    trace.mark(since, Event::Delayed("wait for new map"));
    let description = describe(m.reqid(peer.name, msg.tid), m);
    Some(OpReport { description, client: Some(client_info(peer, msg.tid)), trace })
}

fn client_info(peer: &Peer, tid: u64) -> ClientInfo {
    ClientInfo { name: peer.name.to_string(), addr: peer.addrs.legacy_or_first().legacy_str(), tid }
}

/// Which objects ops cannot read here, and which are missing on other members.
struct Unreadable<'a> {
    missing: &'a missing::Missing,
    /// What other members lack, if that is known here.
    loc: Option<&'a MissingLoc>,
    /// `None` if no other copy could have what is gone here.
    log: Option<&'a PgLog>,
    scrub: Option<&'a Scrub>,
    /// What it has just done may not be in the store yet.
    recovery: Option<&'a Recovery>,
}

impl ops::Availability for Unreadable<'_> {
    fn is_missing(&self, soid: &HObject) -> bool {
        self.missing.contains(soid) || self.recovery.is_some_and(|r| r.is_settling(soid))
    }

    fn is_degraded(&self, soid: &HObject) -> bool {
        self.missing.contains(soid) || self.loc.is_some_and(|loc| loc.needs(soid).is_some())
    }

    fn first_missing(&self, from: &HObject) -> Option<HObject> {
        let landing = self.recovery.and_then(|recovery| recovery.first_landing(from));
        self.missing.first_from(from).into_iter().chain(landing).min().cloned()
    }

    fn is_deleted(&self, soid: &HObject) -> bool {
        self.missing.get(soid).is_some_and(|item| item.is_delete) || self.recovery.is_some_and(|r| r.is_deleting(soid))
    }

    fn loss(&self, soid: &HObject) -> ops::Loss {
        let Some(log) = self.log else { return ops::Loss::None };
        // Only clones that their head's snapset has are looked for.
        match log.newest(soid).map_or(soid.is_snap(), LogEntry::is_update) {
            true if self.scrub.is_some_and(|s| s.repairs.is_unrecoverable(soid)) => ops::Loss::Total,
            true => ops::Loss::Local,
            false => ops::Loss::None,
        }
    }
}

impl Pg {
    /// `MOSDOp`, `MOSDBackoff` (acknowledgements): what clients send.
    pub fn client_message(&mut self, env: &mut Env, conn: ConnId, session: &Arc<Session>, msg: Message) {
        self.client_message_since(env, conn, session, msg, env.now);
    }

    /// A client's message that arrived at `since` and had to wait for a map or the PG.
    pub fn client_message_since(
        &mut self,
        env: &mut Env,
        conn: ConnId,
        session: &Arc<Session>,
        msg: Message,
        since: Now,
    ) {
        let (tid, priority) = (msg.tid, msg.priority);
        // What may go on came first: a client's writes to an object are answered in its order.
        self.run_ready(env);
        match msg.body {
            // The client will repeat it.
            Body::MOSDOp(msg) if self.pg.backoffs.blocks(conn, &msg.hobj.head()) => {
                if let Role::Primary(p) = &mut self.role {
                    p.note_backed_off(&self.pg, env, msg.reqid(session.peer.name, tid), msg.hobj.head());
                }
            }
            Body::MOSDOp(mut msg) => {
                self.pg.drop_purged_snaps(&mut msg.snaps);
                match Access::of(&msg) {
                    Ok(access) => {
                        if is_copy_request(session, &msg)
                            && self.client_ops().any(|op| (op.conn, op.tid) == (conn, tid))
                        {
                            // It is repeated every few seconds, for as long as the first one waits.
                            return self.finish(env);
                        }
                        let memory = self.pg.likely_memory(env.store, session, &msg, access);
                        let share = env.tracker.client_load().take(memory);
                        let trace = env.tracker.begin(since, env.now);
                        let mut op = ClientOp::new((conn, session.clone()), (tid, priority), msg, access, share, trace);
                        op.arrival = self.pg.waiting.next_arrival();
                        self.admit(env, op);
                    }
                    Err(errno) => {
                        let reply = MOSDOpReply::to(&msg, -errno, self.pg.map.epoch, osd_flag::ACK | osd_flag::ONDISK);
                        let msg = Message::new(reply).with_tid(tid).with_priority(priority);
                        env.out.push(PgOutput::ToClient { conn, msg, after: None });
                    }
                }
            }
            Body::MOSDBackoff(m) if m.op == BackoffOp::AckBlock => self.pg.backoffs.confirmed(conn, m.id),
            _ => (),
        }
        self.run_ready(env);
        self.finish(env);
    }

    /// Tries all that is ready, except for the rest of a long queue of reads.
    pub(crate) fn run_ready(&mut self, env: &mut Env) {
        if let Role::Primary(p) = &mut self.role {
            p.start_awaited(&mut self.pg, env);
        }
        let mut reads_left = QUEUED_READS_MAX;
        while let Some(op) = self.pg.waiting.pop_ready(&mut reads_left) {
            self.admit(env, op);
        }
    }

    /// Carries the op out if it can be done here, or finds what it has to wait for.
    fn admit(&mut self, env: &mut Env, op: ClientOp) {
        let pg = &mut self.pg;
        let Some(op) = pg.screen(env, op) else { return };
        let reads_here = pg.is_acting(pg.whoami) && op.may_read_anywhere();
        match &mut self.role {
            Role::Primary(p) => p.admit(pg, env, op),
            Role::Replica(r) if reads_here => r.read_at_replica(pg, env, op),
            Role::Deleting(_) if reads_here => pg.send_to_primary(env, op),
            Role::Replica(_) | Role::Deleting(_) | Role::Failed => drop_op(env, &op),
        }
    }

    /// A client's connection is gone: nobody waits for these answers any more. What is under way goes
    /// on; the client finds it by its request id.
    pub fn conn_reset(&mut self, env: &mut Env, conn: ConnId) {
        let pg = &mut self.pg;
        pg.backoffs.conn_reset(conn);
        if let Role::Primary(p) = &mut self.role {
            p.interrupt_copies(pg, env, |op| op.conn == conn);
        }
        pg.waiting.retain(|op| op.conn != conn);
        // Some may have waited only behind a rollback of that client's.
        pg.requeue_for_clones(|_| true);
        self.run_ready(env);
        self.pg.watches.conn_reset(env.now, conn);
        self.finish(env);
    }

    /// The space that partly recovered objects may still need.
    pub fn promised_bytes(&self, now: Now) -> u64 {
        self.pg.temp_objects.values().map(|temp| temp.bytes_to_come(now.mono)).sum()
    }

    pub fn is_partly_recovered(&self, soid: &HObject) -> bool {
        self.pg.temp_objects.contains_key(soid)
    }

    pub fn waits_for_room(&self) -> bool {
        self.pg.waiting.any_for_room()
    }

    // --- what is under way

    /// Clients' ops that have no answer yet.
    fn client_ops(&self) -> impl Iterator<Item = &ClientOp> {
        let writes = self.primary().into_iter().flat_map(|p| p.repops.ops());
        self.pg.waiting.iter().chain(writes).chain(self.pg.reads.ops()).filter(|op| !op.is_own())
    }

    /// Clients' ops that have no answer yet, for `dump_ops_in_flight`.
    pub fn ops_in_flight(&self) -> Vec<OpReport> {
        let report = |op: &ClientOp| OpReport {
            description: describe(op.reqid, &op.msg),
            client: Some(client_info(&op.session.peer, op.tid)),
            trace: Trace::clone(&op.trace),
        };
        self.client_ops().map(report).collect()
    }

    /// How many these are, without the work of describing them.
    pub fn ops_in_flight_count(&self) -> usize {
        self.client_ops().count()
    }

    /// Clients' ops that have been waiting for an answer since before `before`: when each arrived, and its current
    /// state.
    pub fn slow_ops(&self, before: Duration) -> impl Iterator<Item = (Duration, &'static str)> {
        let slow = move |op: &&ClientOp| op.trace.initiated() < before;
        self.client_ops().filter(slow).map(|op| (op.trace.initiated(), op.trace.flag_point()))
    }

    /// The ops that count as [load](crate::client_load): when each arrived, and its size.
    pub fn counted_ops(&self) -> impl Iterator<Item = (Duration, u64)> {
        self.client_ops().filter_map(|op| Some((op.trace.initiated(), op.share.held_bytes()?)))
    }

    /// Reads no longer count as load if their object has become unfound while they waited.
    pub fn release_reads_of_unfound(&mut self) {
        let Role::Primary(p) = &self.role else { return };
        let stuck = self.pg.waiting.for_object.iter_mut().filter(|(soid, _)| p.missing_loc.is_unfound(soid));
        stuck.flat_map(|(_, ops)| ops.iter_mut()).filter(|op| !op.access.write).for_each(|op| op.share.set_aside());
    }

    /// The interval is over. Ops go back to the start of the queue if we lead the PG in the next one as well (those
    /// that were logged will be found there); else the clients send them to whoever does.
    pub(crate) fn interrupt_ops(&mut self, env: &mut Env, stays_primary: bool) {
        let pg = &mut self.pg;
        pg.contexts.clear();
        pg.watches.end_interval(env.now, stays_primary);
        env.space.forget(pg.id);
        pg.waiting.laggy = false;
        pg.waiting.wait = false;
        let repetitions = std::mem::take(&mut pg.waiting.for_commit);
        let mut ops: Vec<ClientOp> = repetitions.into_values().flatten().collect();
        if let Role::Primary(p) = &mut self.role {
            pg.lift_all_backoffs(env);
            p.interrupt_salvage(pg, env);
            ops.extend(p.repops.take_ops());
            let slots = p.recovery.interrupt();
            env.out.extend((slots > 0).then_some(PgOutput::RecoveryDone { slots }));
        }
        ops.extend(pg.reads.take_ops());
        ops.extend(pg.waiting.take_all());
        pg.drop_transfers();
        if stays_primary {
            for op in &mut ops {
                // Before the answer: a client that knows of the new interval does not take a failed ping for a lost watch.
                if op.is_watch() {
                    env.out.push(PgOutput::ShareMap { conn: op.conn, has: op.msg.map_epoch });
                }
                op.lock = Lock::None;
                op.prefetched.clear();
                op.copied = None;
                // Peering may roll that request back.
                op.recorded = None;
            }
            pg.waiting.for_active = ops.into_iter().collect();
        } else {
            for op in ops {
                // A client repeats such a read only where the members have changed.
                match op.may_read_anywhere() {
                    true => pg.send_to_primary(env, op),
                    false => drop_op(env, &op),
                }
            }
        }
    }
}

impl Primary {
    /// Whether the PG may stay inactive until an operator or another OSD acts.
    fn unavailable_for_long(&self, pg: &PgCopy, env: &Env) -> bool {
        match &self.phase {
            Phase::Peering(p) => p.is_stuck() || env.cfg.backoff_on_peering,
            Phase::Active(a) => a.all_activated && !self.serves(pg),
            _ => env.cfg.backoff_on_peering,
        }
    }

    /// Carries the op out, or puts it in the list of what it has to wait for. What a read must wait for here must also keep it
    /// from [`shard_read`](crate::shard_read).
    fn admit(&mut self, pg: &mut PgCopy, env: &mut Env, mut op: ClientOp) {
        if !op.access.pg_op && !pg.holds(&op.msg.hobj) {
            // The client used another map, or made a mistake: the object is not in this PG.
            return drop_op(env, &op);
        }
        if pg.is_outdated(&op) {
            return drop_op(env, &op);
        }
        if !self.serves(pg) {
            if self.unavailable_for_long(pg, env) && op.knows_backoff() {
                return pg.back_off_pg(env, &op);
            }
            let active = self.all_activated();
            op.delayed(env.now, if active { "waiting for active" } else { "waiting for peered" });
            return pg.waiting.for_active.push(op);
        }
        match pg.readable(env.now.mono) {
            Readable::Yes if pg.waiting.for_readable.is_empty() => (),
            // The timer for those that wait is still to come.
            Readable::Yes => {
                pg.waiting.for_readable.push(op);
                return pg.waiting.ready.append(&mut pg.waiting.for_readable);
            }
            blocked => {
                let flag = if blocked == Readable::Wait { &mut pg.waiting.wait } else { &mut pg.waiting.laggy };
                let news = !std::mem::replace(flag, true);
                if news {
                    pg.stat_changed(env);
                }
                op.delayed(env.now, "waiting for readable");
                return pg.waiting.for_readable.push(op);
            }
        }
        if let Some(needs) = pg.lacks_caps(env.cfg, &op) {
            return pg.refuse(env, op, &needs);
        }
        if op.access.pg_op {
            op.trace.mark(env.now, Event::Started);
            return self.serve_op(pg, env, op);
        }
        let head = op.head();
        let absent = pg.missing.contains(&head) || self.recovery.is_settling(&head);
        let is_degraded = absent || self.missing_loc.needs(&head).is_some();
        if op.access.write
            && !injected_bugs::has(Bug::DroppedDup)
            && let Some(recorded) = op.earlier_result(&pg.log)
        {
            let Some(given_up) = self.answer_when_recovered(pg, env, op, recorded) else { return };
            op = given_up;
        }
        // What a copy will replace can still be read. Otherwise two objects that are copied from each other would wait for
        // each other for ever.
        if !absent && is_copy_request(&op.session, &op.msg) && pg.reads.is_copied_to(&head) {
            op.trace.mark(env.now, Event::Started);
            return self.serve_op(pg, env, op);
        }
        // It goes behind those that came first, whatever they will have to wait for next.
        if pg.waiting.is_lock_wanted_before(&head, &op) || self.trim.awaits(&head) {
            return pg.waiting.hold_for_lock(env.now, op, head);
        }
        if absent || op.access.write_ordered() && is_degraded {
            return self.wait_for_object(pg, env, op, head);
        }
        // Ceph: `objects_blocked_on_degraded_snap`.
        if op.access.write_ordered()
            && let Some(clone) = pg.waiting.clone_awaited(&head, |earlier| earlier.access.write_ordered()).cloned()
        {
            return self.wait_for_object(pg, env, op, clone);
        }
        let Some(mut op) = self.correct_before(pg, env, op, &head) else { return };
        if op.access.write_ordered() && self.scrub.blocks(&head) {
            op.delayed(env.now, "waiting for scrub");
            return pg.waiting.for_scrub.push(op);
        }
        if op.access.write_ordered() && (pg.waiting.is_room_awaited(&op) || self.still_lacks_space(pg, env, &op)) {
            op.delayed(env.now, "waiting for room");
            return pg.waiting.hold_for_room(op);
        }
        if op.access.write && self.is_reserved(&head) || self.scrub.repairs.awaits_lock(&head) {
            return pg.waiting.hold_for_lock(env.now, op, head);
        }
        let Some(lock) = pg.lock_for(env, &op, &head) else { return pg.waiting.hold_for_lock(env.now, op, head) };
        // The client's earlier writes that wait for room would undo this one, which may be the deletion that makes room. They
        // fail only now that it has the lock: until then, one may be the resend of a write that is still reading.
        while op.access.write
            && let Some(passed) = pg.waiting.take_passed_write(&op)
        {
            self.fail_op(pg, env, passed, ENOSPC);
        }
        op.trace.mark(env.now, Event::Started);
        self.serve_op(pg, env, ClientOp { lock, ..op });
    }

    /// Whether backfill, a salvage or a repair gets the lock of this head before any new write.
    pub(crate) fn is_reserved(&self, head: &HObject) -> bool {
        let repairs = &self.scrub.repairs;
        self.backfill.is_awaited(head)
            || self.is_salvaging(head)
            || repairs.awaits_lock(head)
            || repairs.is_reserved(head)
    }

    /// The object has to be recovered first, before those that no client waits for.
    pub(crate) fn wait_for_object(&mut self, pg: &mut PgCopy, env: &mut Env, mut op: ClientOp, soid: HObject) {
        self.unlock(pg, &mut op);
        op.prefetched.clear();
        let hold_back = env.cfg.backoff_on_degraded || env.cfg.backoff_on_unfound && self.missing_loc.is_unfound(&soid);
        // After a backoff, clients send only the ops for that head again: not those that need one of its clones, nor listings.
        if hold_back && soid == op.head() && op.knows_backoff() {
            for reqid in pg.back_off_object(env, &op) {
                self.note_backed_off(pg, env, reqid, soid.clone());
            }
            return self.recover_soon(pg, env, &soid);
        }
        let here = pg.missing.contains(&soid);
        op.delayed(env.now, if here { "waiting for missing object" } else { "waiting for degraded object" });
        if !op.access.write && self.missing_loc.is_unfound(&soid) {
            op.share.set_aside();
        }
        pg.waiting.for_object.entry(soid.clone()).or_default().push(op);
        self.recover_soon(pg, env, &soid);
    }

    /// Runs the op vector, and does what follows from the outcome. The op holds its lock.
    pub(crate) fn serve_op(&mut self, pg: &mut PgCopy, env: &mut Env, mut op: ClientOp) {
        let result = pg.with_op_env(Some(self), env, &op, |op_env| ops::execute(op_env, &op.msg));
        match result {
            Executed::Reply { .. } | Executed::Blocked(_) | Executed::Drop if op.follows_writes() => {
                self.wait_until_free(pg, env, op);
            }
            Executed::Reply { reply, effects, read } => {
                self.unlock(pg, &mut op);
                pg.count_read(read);
                if let Some(effects) = effects {
                    pg.apply_effects(env, *effects);
                }
                pg.reply(env, op, *reply);
            }
            Executed::Write(ws) => match self.check_space(pg, env, &op, &ws) {
                Admission::Admit => self.submit_op(pg, env, op, *ws),
                Admission::Wait(needed) => {
                    return self.wait_for_room(pg, env, ClientOp { space_needed: Some(needed.into()), ..op });
                }
                Admission::Refuse => self.fail_op(pg, env, op, ENOSPC),
            },
            Executed::Blocked(Blocked::Missing(soid)) => self.wait_for_object(pg, env, op, soid),
            Executed::Blocked(Blocked::Full) => self.wait_for_room(pg, env, op),
            Executed::Blocked(Blocked::Read(ranges)) => pg.start_reads(env, op, ranges),
            Executed::Blocked(Blocked::Damaged { soid, why }) => self.damaged(pg, env, op, &soid, why),
            Executed::Blocked(Blocked::Unlistable(why)) => {
                env.cluster_log(Level::Error, format!("{} cannot list objects: {why}", pg.id.pgid));
                self.fail_op(pg, env, op, EIO);
            }
            Executed::Blocked(Blocked::Remote(source)) => {
                let token = env.tokens.next();
                env.out.push(PgOutput::Fetch { token, source });
                op.delayed(env.now, "waiting for the source of a copy");
                // Those that read this object for another copy may go ahead now.
                pg.waiting.requeue_all_for_lock(&op.head());
                pg.reads.copies.insert(token, op);
            }
            Executed::Drop => {
                self.unlock(pg, &mut op);
                drop_op(env, &op);
            }
        }
        if pg.watches.take_unchecked() {
            self.drop_shut_out_watches(pg, env);
        }
    }

    fn submit_op(&mut self, pg: &mut PgCopy, env: &mut Env, mut op: ClientOp, ws: WriteSet) {
        let reqid = op.reqid;
        op.prefetched.clear();
        op.copied = None;
        pg.let_writes_follow(&mut op);
        let resends = pg.waiting.take_resends(&op);
        let version = ws.log.last().map_or(pg.info.last_update, |entry| entry.version);
        self.submit_write(pg, env, Some(op), reqid, ws);
        resends.into_iter().for_each(|op| self.answer_with_original(pg, env, op, version));
    }

    /// Ends an op with an error that may pass. That of a write is logged, or its resend could succeed after the client's
    /// later writes.
    pub(crate) fn fail_op(&mut self, pg: &mut PgCopy, env: &mut Env, mut op: ClientOp, errno: i32) {
        if op.access.write && !op.access.pg_op {
            let ws = pg.with_op_env(Some(self), env, &op, |op_env| ops::logged_error(op_env, &op.msg, errno));
            return self.submit_op(pg, env, op, *ws);
        }
        self.unlock(pg, &mut op);
        pg.reply_error(env, op, -errno);
    }

    /// The op gives up its lock and queues for it again, for instance until the writes that it has joined have committed.
    pub(crate) fn wait_until_free(&mut self, pg: &mut PgCopy, env: &Env, mut op: ClientOp) {
        self.unlock(pg, &mut op);
        let head = op.head();
        pg.waiting.hold_for_lock(env.now, op, head);
    }

    fn wait_for_room(&mut self, pg: &mut PgCopy, env: &Env, mut op: ClientOp) {
        self.unlock(pg, &mut op);
        op.prefetched.clear();
        op.copied = None;
        op.delayed(env.now, "waiting for room");
        pg.waiting.hold_for_room(op);
    }

    /// Removes watches from their objects' infos; those that cannot be written now are tried again. One write for each
    /// object, since each write stores the whole list of watchers.
    fn remove_watches(&mut self, pg: &mut PgCopy, env: &mut Env, expired: &[Expired]) {
        // A removal needs less room than the write behind which a ping may wait.
        let (alive, expired): (Vec<_>, Vec<_>) = expired.iter().cloned().partition(|watch| {
            let (_, client) = watch.watch;
            pg.waiting.for_room.iter().any(|op| op.reqid.name == client && op.is_watch() && op.head() == watch.soid)
        });
        alive.iter().for_each(|watch| pg.watches.retry_expiry(env.now, watch));
        for expired in expired.chunk_by(|a, b| a.soid == b.soid) {
            let mut is_written = false;
            let remove = |op_env: &mut OpEnv| ops::remove_watches(op_env, expired).inspect(|_| is_written = true);
            if !self.change_watchers(pg, env, &expired[0].soid.head(), remove) {
                expired.iter().for_each(|watch| pg.watches.retry_expiry(env.now, watch));
            } else if !is_written {
                let mut sends = Vec::new();
                expired.iter().for_each(|watch| pg.watches.forget(watch, &mut sends));
                send_to_clients(env, sends);
            }
        }
    }

    /// Makes a change to an object's watchers, if there is one to make. False if the object cannot be written now.
    fn change_watchers(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        head: &HObject,
        change: impl FnOnce(&mut OpEnv) -> Option<Box<WriteSet>>,
    ) -> bool {
        // What a client's write would wait for.
        let absent = pg.missing.contains(head) || self.recovery.is_settling(head);
        let whole = !absent && self.missing_loc.needs(head).is_none() && !self.given_up.contains(head);
        let taken = self.scrub.blocks(head) || self.is_reserved(head) || !self.has_space_for_info(pg, env, head);
        // An info that cannot be read still has its watchers.
        let is_unreadable = |pg: &mut PgCopy| pg.contexts.load(env.store, Coll::Pg(pg.id), head).is_err();
        if !self.serves(pg) || !whole || taken || is_unreadable(pg) || !pg.contexts.try_lock(head, Lock::Write) {
            return false;
        }
        let op = ClientOp::own(head);
        if let Some(ws) = pg.with_op_env(Some(self), env, &op, change) {
            self.submit_write(pg, env, Some(ClientOp { lock: Lock::Write, ..op }), OsdReqId::default(), *ws);
        } else {
            pg.contexts.unlock(head, Lock::Write);
        }
        true
    }

    /// Our copy of the object cannot be read. Fetches it from another copy, or waits for an OSD that may have one;
    /// otherwise the client gets EIO (Ceph: `rep_repair_primary_object`).
    pub(crate) fn damaged(&mut self, pg: &mut PgCopy, env: &mut Env, op: ClientOp, soid: &HObject, why: String) {
        env.cluster_log(Level::Error, format!("{} {soid}: {why}", pg.id.pgid));
        if self.missing_loc.needs(soid).is_some_and(|item| item.is_delete) {
            // There is nothing to fetch: a member that still has it only has to delete it.
            return self.wait_for_object(pg, env, op, soid.clone());
        }
        // A PG that was never written has no object to recover, and could not tell its peers that it lacks one.
        let may_come_back = !pg.info.last_update.is_zero()
            && (self.repair_own_copy(pg, env, soid) || self.wait_for_other_copy(pg, env, soid));
        if !may_come_back && !self.is_left_to_recovery(pg, soid) {
            self.scrub_after_read_error(pg, env);
            return self.fail_op(pg, env, op, EIO);
        }
        // Other snapshots probably have the same bad block.
        if !pg.family(env, soid).clones.is_empty() {
            self.scrub_after_read_error(pg, env);
        }
        self.wait_for_object(pg, env, op, soid.clone());
    }

    /// Ends notifies and watches whose time is up.
    pub(crate) fn watches_due(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if pg.watches.next_deadline().is_none_or(|d| d > env.now.mono) {
            return;
        }
        let mut sends = Vec::new();
        let expired = pg.watches.expire(env.now, &mut sends);
        send_to_clients(env, sends);
        self.remove_watches(pg, env, &expired);
        let answers_pings = pg.readable(env.now.mono) == Readable::Yes;
        for updates in pg.watches.silence_updates(env.now, answers_pings).chunk_by(|a, b| a.soid == b.soid) {
            if !self.change_watchers(pg, env, &updates[0].soid.head(), |op_env| ops::record_silence(op_env, updates)) {
                updates.iter().for_each(|update| pg.watches.retry_update(env.now, update));
            }
        }
    }

    /// Clients that the map shuts out watch no more.
    pub(crate) fn drop_shut_out_watches(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let map = pg.map.clone();
        let expired = pg.watches.expire_blocklisted(|addr| map.is_blocklisted(addr));
        self.remove_watches(pg, env, &expired);
    }

    pub(crate) fn requeue_for_lock(&mut self, pg: &mut PgCopy, head: &HObject) {
        self.trim.unlocked(head);
        pg.waiting.requeue_for_lock(head);
    }

    /// Resent ops are answered together with the original write, before the next write is.
    pub(crate) fn answer_repetitions(&mut self, pg: &mut PgCopy, env: &mut Env, version: EVersion) {
        while let Some(entry) = pg.waiting.for_commit.first_entry().filter(|e| *e.key() <= version) {
            let (version, ops) = entry.remove_entry();
            ops.into_iter().for_each(|op| self.answer_with_original(pg, env, op, version));
        }
    }

    /// The op repeats a write of this interval. Like that write, it needs no lease to be answered.
    fn answer_with_original(&mut self, pg: &mut PgCopy, env: &mut Env, op: ClientOp, version: EVersion) {
        let Some(op) = pg.screen(env, op) else { return };
        match op.earlier_result(&pg.log) {
            Some(recorded) => pg.answer_again(env, op, Recorded { version, ..recorded }),
            None => self.admit(pg, env, op),
        }
    }

    /// Whether reads may be served again.
    pub(crate) fn recheck_readable(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.recheck_clean(pg, env);
        if pg.readable(env.now.mono) != Readable::Yes {
            return pg.plan_readable_check(env);
        }
        pg.waiting.ready.append(&mut pg.waiting.for_readable);
        let waited = std::mem::take(&mut pg.waiting.wait);
        if waited {
            pg.watches.serve(env.now);
        }
        if std::mem::take(&mut pg.waiting.laggy) | waited {
            pg.stat_changed(env);
        }
    }

    pub(crate) fn unlock(&mut self, pg: &mut PgCopy, op: &mut ClientOp) {
        let lock = std::mem::replace(&mut op.lock, Lock::None);
        let head = op.head();
        if pg.contexts.unlock(&head, lock) {
            self.object_is_free(pg, &head);
        }
    }
}

impl PgCopy {
    /// Defers an op that needs a newer map, and refuses one from a blocklisted client.
    fn screen(&mut self, env: &mut Env, mut op: ClientOp) -> Option<ClientOp> {
        op.share.hold();
        if op.msg.map_epoch > self.map.epoch {
            op.delayed(env.now, "op must wait for map");
            self.waiting.for_map.push(op);
            None
        } else if op.is_blocklisted(&self.map) {
            // As in Ceph, missing capabilities are reported first.
            match self.lacks_caps(env.cfg, &op) {
                Some(needs) => self.refuse(env, op, &needs),
                None => self.reply_error(env, op, -ESHUTDOWN),
            }
            None
        } else {
            Some(op)
        }
    }

    /// This copy is going away. What waits for a later map is meant for the PG as it is then.
    pub(crate) fn recall_ops_for_later_maps(&mut self, env: &mut Env) {
        let ops = std::iter::from_fn(|| self.waiting.for_map.pop());
        // Backoffs may have dropped such ops, and the next copy would not drop the later ones.
        env.out.extend(ops.map(|op| op.conn).chain(self.backoffs.conns()).map(|conn| PgOutput::Recall { conn }));
    }

    /// Whether an object belongs to this PG.
    pub(crate) fn holds(&self, soid: &HObject) -> bool {
        let pgid = self.id.pgid;
        soid.in_pg(pgid, pgid.split_bits(self.pool.pg_num))
    }

    /// Whether the client will resend this op, perhaps to another OSD, so that it must not be carried out here (Ceph:
    /// `can_discard_op`).
    fn is_outdated(&self, op: &ClientOp) -> bool {
        let epoch = op.msg.map_epoch;
        let h = &self.info.history;
        epoch < h.same_primary_since || epoch < self.pool.last_force_op_resend || epoch < h.last_epoch_split
    }

    /// Runs `f` with all that an op works on. A primary also knows which objects other members lack.
    pub(crate) fn with_op_env<R>(
        &mut self,
        primary: Option<&Primary>,
        env: &Env,
        op: &ClientOp,
        f: impl FnOnce(&mut OpEnv) -> R,
    ) -> R {
        let &Env { now, store, cfg, failsafe_full, .. } = env;
        self.with_op_env_in(primary, OpSurroundings { now, store, cfg, failsafe_full }, op, f)
    }

    pub(crate) fn with_op_env_in<R>(
        &mut self,
        primary: Option<&Primary>,
        env: OpSurroundings,
        op: &ClientOp,
        f: impl FnOnce(&mut OpEnv) -> R,
    ) -> R {
        let next_version = self.next_version();
        let has_peers = primary.is_none_or(|p| p.actingbackfill.len() > 1);
        let all_splice = primary.is_some_and(|p| p.replicas().all(|osd| p.peers.splice_attrs.contains(&osd)));
        let may_splice = all_splice && !self.has_scrub_errors();
        let snapsets_sent_after = self.contexts.snapsets_sent_after(self.info.last_update);
        self.contexts.set_limit(env.cfg.contexts_of_pg());
        let mut op_env = OpEnv {
            now: env.now,
            pgid: self.id,
            pool: &self.pool,
            epoch: self.map.epoch,
            cfg: env.cfg,
            store: env.store,
            contexts: &mut self.contexts,
            watches: &mut self.watches,
            availability: &Unreadable {
                missing: &self.missing,
                loc: primary.map(|p| &p.missing_loc),
                log: has_peers.then_some(&self.log),
                scrub: primary.map(|p| &p.scrub),
                recovery: primary.map(|p| &p.recovery),
            },
            removed_snaps: self.map.removed_snaps_queue.get(&self.id.pgid.pool),
            purged_snaps: &self.recently_purged,
            last_epoch_marked_full: self.info.history.last_epoch_marked_full,
            failsafe_full: env.failsafe_full,
            next_version,
            last_update: self.info.last_update,
            last_user_version: self.info.last_user_version,
            conn: op.conn,
            peer: &op.session.peer,
            reqid: op.reqid,
            prefetched: &op.prefetched,
            copied: op.copied.as_deref(),
            scrub_results: primary.and_then(|p| p.scrub.results.as_ref()),
            same_interval_since: self.info.history.same_interval_since,
            splice_snapsets_after: may_splice.then_some(snapsets_sent_after),
        };
        f(&mut op_env)
    }

    /// The op was carried out before, or is under way.
    pub(crate) fn answer_again(&mut self, env: &mut Env, mut op: ClientOp, recorded: Recorded) {
        if recorded.version > self.last_update_ondisk {
            op.delayed(env.now, "waiting for ondisk");
            return self.waiting.for_commit.entry(recorded.version).or_default().push(op);
        }
        let reached = osd_flag::ACK | osd_flag::ONDISK;
        let mut reply = MOSDOpReply::to(&op.msg, recorded.return_code, self.map.epoch, reached);
        reply.set_reply_versions(recorded.version, recorded.user_version);
        if op.access.returnvec {
            for (result, recorded) in reply.ops.iter_mut().zip(recorded.op_returns) {
                result.rval = recorded.rval;
                result.outdata = bytes::Bytes::from(recorded.data).into();
            }
        }
        self.reply(env, op, reply);
    }

    /// Answers an op; that is its end.
    pub(crate) fn reply(&self, env: &mut Env, op: ClientOp, reply: MOSDOpReply) {
        self.count(env.now, env.tracker, &op, &reply);
        self.end_op(env, op, reply);
    }

    /// The same without counting it as served.
    pub(crate) fn end_op(&self, env: &mut Env, op: ClientOp, reply: MOSDOpReply) {
        let conn = op.conn;
        env.out.push(PgOutput::ToClient { conn, msg: op.end(env.now, env.tracker, reply), after: None });
    }

    /// Counts an op as served.
    pub(crate) fn count(&self, now: Now, tracker: &mut Tracker, op: &ClientOp, reply: &MOSDOpReply) {
        let (reads, writes) = (op.access.read, op.access.write);
        let (bytes_in, bytes_out) = (bytes_in(&op.msg), reply.data_len());
        op.note_reply_size(bytes_out);
        tracker.count(now, &op.trace, (reads, writes), bytes_in, bytes_out);
        if !tracker.groups.is_idle() {
            let took = now.mono.saturating_sub(op.trace.initiated());
            let (osd, peer, reqid, msg) = (self.whoami, &op.session.peer, op.reqid, &*op.msg);
            tracker.groups.add(&Answered { osd, peer, reqid, msg, reads, writes, took, bytes_in, bytes_out });
        }
    }

    pub(crate) fn count_read(&mut self, read: Volume) {
        let sum = &mut self.info.stats.stats.sum;
        sum.num_rd += read.ops;
        sum.num_rd_kb += read.kib;
    }

    fn reply_error(&self, env: &mut Env, op: ClientOp, result: i32) {
        let reply = self.error_reply(&op, result);
        self.reply(env, op, reply);
    }

    /// The same without counting the op as served.
    pub(crate) fn end_with_error(&self, env: &mut Env, op: ClientOp, result: i32) {
        let reply = self.error_reply(&op, result);
        self.end_op(env, op, reply);
    }

    fn error_reply(&self, op: &ClientOp, result: i32) -> MOSDOpReply {
        MOSDOpReply::to(&op.msg, result, self.map.epoch, osd_flag::ACK | osd_flag::ONDISK)
    }

    pub(crate) fn apply_effects(&mut self, env: &mut Env, effects: Effects) {
        let mut sends = Vec::new();
        self.watches.apply(env.now, effects, &mut sends);
        send_to_clients(env, sends);
    }

    /// The objects that clients' ops wait for, here or at the clients.
    pub(crate) fn awaited_objects(&self) -> BTreeSet<HObject> {
        let here = self.waiting.for_object.iter().filter(|(_, ops)| !ops.is_empty()).map(|(soid, _)| soid);
        here.chain(self.backoffs.objects()).cloned().collect()
    }

    pub(crate) fn is_awaited(&self, soid: &HObject) -> bool {
        self.waiting.for_object.get(soid).is_some_and(|ops| !ops.is_empty())
            || self.backoffs.objects().any(|o| o == soid)
    }

    // --- requeueing

    pub(crate) fn requeue_waiting_for_map(&mut self) {
        self.waiting.ready.append(&mut self.waiting.for_map);
    }

    pub(crate) fn requeue_for_activation(&mut self) {
        self.waiting.ready.append(&mut self.waiting.for_active);
    }

    pub(crate) fn requeue_for_room(&mut self) {
        self.waiting.ready.append(&mut self.waiting.for_room);
    }

    pub(crate) fn release_scrub_waiters(&mut self) {
        self.waiting.ready.append(&mut self.waiting.for_scrub);
    }

    /// Tries all ops again that wait for a clone together with such a one.
    pub(crate) fn requeue_for_clones(&mut self, with: impl Fn(&ClientOp) -> bool) {
        let awaited = self.waiting.for_object.iter().filter(|(soid, ops)| !soid.is_head() && ops.iter().any(&with));
        let mut clones: Vec<HObject> = awaited.map(|(soid, _)| soid.clone()).collect();
        clones.sort();
        clones.iter().for_each(|soid| self.requeue_for_object(soid));
    }

    pub(crate) fn requeue_for_object(&mut self, soid: &HObject) {
        if let Some(mut ops) = self.waiting.for_object.remove(soid) {
            self.waiting.ready.append(&mut ops);
        }
    }
}

/// Drops an op that the client repeats when it has a newer map: another primary will serve it, or the pool is or was
/// full. If the client sends nothing else, only we can tell it of that map: otherwise it would wait until it asks the
/// monitors by itself, ten seconds and more (Ceph: `OSD::dequeue_op`, which shares its map before it drops an op).
fn drop_op(env: &mut Env, op: &ClientOp) {
    env.out.push(PgOutput::ShareMap { conn: op.conn, has: op.msg.map_epoch });
}

pub(crate) fn send_to_clients(env: &mut Env, sends: Vec<(ConnId, Message)>) {
    for (conn, msg) in sends {
        env.out.push(PgOutput::ToClient { conn, msg, after: None });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::Availability;

    #[test]
    fn a_clone_that_was_just_fetched_is_missing_until_the_store_has_it() {
        let (mut recovery, clone) = (Recovery::default(), HObject::default().with_snap(2));
        recovery.land(&clone);
        let missing = &missing::Missing::default();
        assert!(
            Unreadable { missing, loc: None, log: None, scrub: None, recovery: Some(&recovery) }.is_missing(&clone)
        );
    }
}
