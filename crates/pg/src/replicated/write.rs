//! Replicated writes: the primary's transaction and log entries go to every member of the acting set;
//! the client is answered when all of them have it on disk (Ceph: `ReplicatedBackend`,
//! `PrimaryLogPG::issue_repop`).
//!
//! Invariants:
//! - Writes are answered in the order of their versions.
//! - The log entry, the info and the objects change in one transaction, on the primary and on each
//!   replica.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use denc::Encoder;
use messages::{MOSDOpReply, MOSDRepOp, MOSDRepOpReply};
use node::{Level, Token};
use os::{Coll, Transaction, TxOp};
use types::{
    DataSegment, EVersion, Epoch, GHObject, HObject, KnownCrcs, LogEntry, OsdId, OsdReqId, PgShard, SnapId, features,
    op_flag, osd_flag,
};

use crate::client::ClientOp;
use crate::copy::{OnCommit, PgCopy};
use crate::env::{Env, PgOutput};
use crate::injected_bugs::{self, Bug};
use crate::ops::WriteSet;
use crate::persist::EncodedEntry;
use crate::primary::Primary;
use crate::replica::Replica;
use crate::snap_map;
use crate::space_needed::space_for_write;
use crate::track::Event;
use crate::watch::Effects;

/// A write under way.
#[derive(Debug)]
pub(crate) struct RepOp {
    pub tid: u64,
    pub version: EVersion,
    /// Who has not committed yet.
    waiting: Vec<OsdId>,
    /// About how much space it takes on each disk; counted while space is scarce.
    need: u64,
    sent: Sent,
    /// `None` for writes of our own, such as the removal of a watch.
    pub op: Option<Box<ClientOp>>,
    reply: Option<Box<MOSDOpReply>>,
    effects: Option<Box<Effects>>,
}

/// What is sent to the replicas; kept to be resent until they have it on disk.
#[derive(Debug)]
struct Sent {
    reqid: OsdReqId,
    poid: HObject,
    /// The object did not exist before.
    creates: bool,
    /// The backfill targets that had not reached the object. They must not get the data later either: backfill may pass the
    /// object without sending it, if a further write deletes it.
    only_logged_by: Vec<OsdId>,
    entries: Bytes,
    data: DataSegment,
}

impl Sent {
    /// The changes for a member that may have an older object of this name: with its session, it can lose the request to
    /// remove that.
    fn after_removal(&self, coll: Coll) -> DataSegment {
        let mut txn: Transaction = denc::from_bytes(self.data.to_bytes()).expect("we encoded it");
        txn.ops.insert(0, TxOp::Remove { coll, oid: self.poid.clone().into() });
        txn.to_segment(&KnownCrcs::NONE)
    }
}

/// Writes under way, oldest first; their tids count up by one.
#[derive(Debug, Default)]
pub(crate) struct RepOps {
    queue: VecDeque<RepOp>,
    last_tid: u64,
}

impl RepOps {
    fn next_tid(&mut self) -> u64 {
        self.last_tid += 1;
        self.last_tid
    }

    /// The write of this number.
    fn get_mut(&mut self, tid: u64) -> Option<&mut RepOp> {
        let place = tid.checked_sub(self.queue.front()?.tid)?;
        self.queue.get_mut(usize::try_from(place).ok()?)
    }

    /// The oldest write, if everyone has it on disk.
    fn take_done(&mut self) -> Option<RepOp> {
        self.queue.pop_front_if(|r| r.waiting.is_empty())
    }

    /// The oldest write under way, and who does not have it yet.
    pub fn oldest(&self) -> Option<(u64, &[OsdId])> {
        self.queue.front().map(|r| (r.tid, r.waiting.as_slice()))
    }

    pub fn take_ops(&mut self) -> Vec<ClientOp> {
        self.queue.drain(..).filter_map(|r| r.op).map(|op| *op).collect()
    }

    pub fn ops(&self) -> impl Iterator<Item = &ClientOp> {
        self.queue.iter().filter_map(|r| r.op.as_deref())
    }
}

impl PgCopy {
    /// Drops copy operations whose source has been lost from our disk, because the store would fail on them. The
    /// outcome is no worse than that of any write to a lost object, and scrubs repair it. `is_on_its_way` tells which
    /// objects the store has already been given, but may not show yet.
    fn leave_out_lost(&self, env: &mut Env, txn: &mut Transaction, is_on_its_way: impl Fn(&HObject) -> bool) {
        let is_copy = |op: &TxOp| matches!(op, TxOp::Clone { .. } | TxOp::CloneRange { .. });
        if !txn.ops.iter().any(is_copy) {
            return;
        }
        let mut made: BTreeSet<GHObject> = BTreeSet::new();
        let mut lost: BTreeSet<GHObject> = BTreeSet::new();
        txn.ops.retain(|op| match op {
            TxOp::Clone { coll, oid, dest } | TxOp::CloneRange { coll, oid, dest, .. } => {
                let is_there = || !matches!(env.store.stat(*coll, oid), Ok(None));
                let here = made.contains(oid) || is_there() || is_on_its_way(&oid.hobj);
                let into = if here { &mut made } else { &mut lost };
                into.insert(if here { dest } else { oid }.clone());
                here
            }
            TxOp::MoveRename { dest, .. } => {
                made.insert(dest.clone());
                true
            }
            TxOp::Create { oid, .. }
            | TxOp::Touch { oid, .. }
            | TxOp::Write { oid, .. }
            | TxOp::Truncate { oid, .. }
            | TxOp::SetAttrs { oid, .. } => {
                made.insert(oid.clone());
                true
            }
            _ => true,
        });
        for oid in lost {
            let text =
                format!("{} {} is lost on osd.{}; a repair will restore it", self.id.pgid, oid.hobj, self.whoami);
            env.cluster_log(Level::Error, text);
        }
    }

    /// A copy that has a write must also know that its interval went active, even before the primary says so (Ceph:
    /// `append_log`). Whether that is new. (A backfill target outside the acting set learns it only from the primary,
    /// because its own info counts for an older interval. Unlike Ceph, which then withdraws what the target was told.)
    fn note_started(&mut self) -> bool {
        let started = (self.info.last_epoch_started, self.info.last_interval_started);
        let history = &mut self.info.history;
        let known = (history.last_epoch_started, history.last_interval_started);
        history.last_epoch_started = known.0.max(started.0);
        history.last_interval_started = known.1.max(started.1);
        known != (history.last_epoch_started, history.last_interval_started)
    }

    /// Decodes a write. It must neither touch another collection nor break the order of the log.
    fn decode_repop(&self, m: &MOSDRepOp) -> Result<(Transaction, Vec<LogEntry>), String> {
        let mut txn: Transaction = denc::from_bytes(m.data.to_bytes()).map_err(|e| e.to_string())?;
        for op in &mut txn.ops {
            // Most clients read from the primary, so this copy need not stay in memory.
            if let TxOp::Write { fadvise, .. } = op {
                *fadvise |= op_flag::FADVISE_DONTNEED;
            }
        }
        let entries: Vec<LogEntry> = denc::from_bytes(m.log_entries.clone()).map_err(|e| e.to_string())?;
        let ours = |c: Coll| c == self.coll() || c == Coll::Temp(self.id);
        let harmless = |op: &TxOp| {
            let (coll, dest) = op.colls();
            ours(coll) && dest.is_none_or(ours) && !matches!(op, TxOp::RmColl { .. } | TxOp::SplitColl { .. })
        };
        if !txn.ops.iter().all(harmless) {
            return Err("it touches another collection".into());
        }
        let is_known = |e: &LogEntry| match self.log.find(e.version) {
            Some(known) => known.reqid == e.reqid && known.soid == e.soid,
            None => e.version <= self.log.tail,
        };
        if entries.last().is_some_and(|e| e.version <= self.log.head) && entries.iter().all(is_known) {
            return Ok((txn, entries));
        }
        let mut last = self.log.head;
        for e in &entries {
            // A gap means that a write was lost on the way.
            if e.version <= last || e.version.version != last.version + 1 {
                return Err(format!("version {} follows {last}", e.version));
            }
            last = e.version;
        }
        Ok((txn, entries))
    }
}

impl Primary {
    /// Logs, replicates and submits a write; gives its number.
    pub(crate) fn submit_write(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        mut op: Option<ClientOp>,
        reqid: OsdReqId,
        ws: WriteSet,
    ) -> u64 {
        let last = ws.log.last().expect("every write leaves an entry in the log");
        let (version, poid) = (last.version, last.soid.clone());
        let creates = last.is_update() && last.prior_version.is_zero();
        let known = op.as_ref().map_or(&KnownCrcs::NONE, |op| &op.msg.known_crcs);
        let (entries, data) = (encode_entries(&ws.log), ws.txn.to_segment(known));
        let encoded = EncodedEntry::only_one(&ws.log, &entries);
        if let Some(op) = &mut op {
            // Snapshots make a small write large: it carries the snapset, and a new clone is indexed for each of its own.
            let snaps = ws.log[0].rare().snaps_raw.len() / size_of::<SnapId>();
            op.share.raise_to((data.len() + snaps * snap_map::BYTES_PER_SNAP) as u64);
            // A replica may be silent for long.
            op.prepare_to_wait();
        }
        let only_logged_by =
            self.backfill_targets.iter().copied().filter(|o| !self.is_backfilled_at(*o, &poid)).collect();
        let sent = Sent { reqid, poid, creates, only_logged_by, entries, data };
        let need = if env.space.is_low() { space_for_write(env.store, pg.coll(), &ws) } else { 0 };
        if ws.leaves_out_snapset() {
            pg.contexts.resend_snapsets();
        }
        if ws.txn.ops.iter().any(|op| matches!(op, TxOp::Clone { dest, .. } if dest.hobj.is_head())) {
            self.scrub.rolled_back(&sent.poid);
        }
        self.log_write(pg, env, ws.log, ws.contexts, &ws.stats);
        pg.txn.append(ws.txn);
        pg.dirty.fast = true;
        pg.write_metadata_with(encoded);
        let repop = self.replicate(pg, env, version, sent, need);
        if let (Some(op), [replicas @ .., _]) = (&mut op, repop.waiting.as_slice())
            && !replicas.is_empty()
        {
            op.trace.sub_ops_sent(env.now, replicas);
        }
        (repop.op, repop.reply, repop.effects) = (op.map(Box::new), ws.reply, ws.effects);
        repop.tid
    }

    /// Replicates and submits the newest entries of the log as one write. They change no data, so they may be of different
    /// objects.
    pub(crate) fn submit_entries(&mut self, pg: &mut PgCopy, env: &mut Env, entries: &[LogEntry]) {
        let Some(last) = entries.last() else { return };
        let sent = Sent {
            reqid: OsdReqId::default(),
            poid: last.soid.clone(),
            creates: false,
            only_logged_by: Vec::new(),
            entries: encode_entries(entries),
            data: Transaction::new().to_segment(&KnownCrcs::NONE),
        };
        pg.dirty.fast = true;
        pg.write_metadata_with(None);
        self.replicate(pg, env, last.version, sent, 0);
    }

    /// Submits the PG's transaction, and sends the write to the replicas. It waits for them and, last in its list, for us.
    fn replicate(&mut self, pg: &mut PgCopy, env: &mut Env, version: EVersion, sent: Sent, need: u64) -> &mut RepOp {
        let tid = self.repops.next_tid();
        pg.then.push(OnCommit::RepOp { reset: pg.last_peering_reset, tid });
        pg.submit(env);
        let mut waiting: Vec<OsdId> = self.replicas().collect();
        for osd in &waiting {
            env.space.sent(*osd, pg.id, need);
            self.send_repop(pg, env, *osd, tid, version, &sent);
        }
        waiting.push(pg.whoami);
        self.repops.queue.push_back(RepOp { tid, version, waiting, need, sent, op: None, reply: None, effects: None });
        self.repops.queue.back_mut().expect("it was just added")
    }

    /// Sends a write to one member. A backfill target that has not reached the object only logs it (Ceph:
    /// `should_send_op`, `generate_subop`).
    fn send_repop(&self, pg: &PgCopy, env: &mut Env, osd: OsdId, tid: u64, version: EVersion, sent: &Sent) {
        let target = self.peers.info.get(&osd).filter(|i| i.is_incomplete());
        let mut pg_stats = target.map_or(&pg.info.stats, |i| &i.stats).clone();
        // If it is resent, they count later writes too, which may never arrive.
        pg_stats.stats_invalid |= version != pg.info.last_update;
        let m = MOSDRepOp {
            map_epoch: pg.map.epoch,
            min_epoch: pg.last_peering_reset,
            reqid: sent.reqid,
            pgid: pg.id,
            poid: sent.poid.clone(),
            acks_wanted: osd_flag::ONDISK as u8,
            version,
            log_entries: sent.entries.clone(),
            pg_stats,
            pg_trim_to: self.trim_to,
            from: PgShard::from(pg.whoami),
            min_last_complete_ondisk: pg.last_update_ondisk,
            data: match sent.only_logged_by.contains(&osd) {
                true => Transaction::new().to_segment(&KnownCrcs::NONE),
                false if sent.creates && self.backfill.may_still_have(osd, &sent.poid) => sent.after_removal(pg.coll()),
                false => sent.data.clone(),
            },
            ..MOSDRepOp::default()
        };
        env.send_osd(osd, messages::Message::new(m).with_tid(tid));
    }

    /// Resends the writes that a member has not confirmed, in order.
    pub(crate) fn resend_repops(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        for r in self.repops.queue.iter().filter(|r| r.waiting.contains(&osd)) {
            self.send_repop(pg, env, osd, r.tid, r.version, &r.sent);
        }
    }

    // --- commits on the primary

    pub(crate) fn on_repop_reply(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: &MOSDRepOpReply) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() {
            return;
        }
        // Writes that need no space, such as failed ones, must not take the turn of one that waits for an idle OSD.
        match self.repops.get_mut(tid).is_some_and(|repop| repop.need > 0) {
            true => env.space.reported(env.now.mono, from, m.result),
            false => env.space.reported_without_write(env.now.mono, from, m.result),
        }
        self.repop_committed(pg, env, from, tid);
    }

    /// A member, perhaps this one, has a write on disk.
    pub(crate) fn repop_committed(&mut self, pg: &mut PgCopy, env: &mut Env, by: OsdId, tid: u64) {
        let Some(repop) = self.repops.get_mut(tid) else { return };
        if repop.waiting.contains(&by) {
            repop.waiting.retain(|o| *o != by);
            env.space.committed(by, pg.id, repop.need);
        }
        if let Some(op) = &mut repop.op {
            op.trace.mark(env.now, if by == pg.whoami { Event::OpCommit } else { Event::SubOpCommit(by) });
        }
        while let Some(done) = self.repops.take_done() {
            self.write_done(pg, env, done);
        }
    }

    /// All members have a write on disk: answers the client.
    fn write_done(&mut self, pg: &mut PgCopy, env: &mut Env, repop: RepOp) {
        let before = std::mem::replace(&mut pg.last_update_ondisk, repop.version);
        if let Some(effects) = repop.effects {
            pg.apply_effects(env, *effects);
        }
        if let Some(mut op) = repop.op {
            self.unlock(pg, &mut op);
            let watches_too_late = op.is_watch() && op.is_blocklisted(&pg.map);
            if let Some(reply) = repop.reply {
                pg.reply(env, *op, *reply);
            }
            if watches_too_late {
                self.drop_shut_out_watches(pg, env);
            }
        } else {
            self.losses_committed(pg, env, before);
        }
        self.trim_committed(pg, env, repop.tid);
        self.scrub.write_committed(env.now, repop.tid);
        self.wake_salvage(env.now);
        self.answer_repetitions(pg, env, repop.version);
        pg.requeue_for_room();
    }
}

impl Replica {
    /// A write from the primary.
    pub(crate) fn on_repop(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: &mut MOSDRepOp) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() || from != pg.ua.acting_primary {
            return;
        }
        let (mut txn, entries) = match pg.decode_repop(m) {
            Ok((_, entries)) if entries.last().is_some_and(|e| e.version <= pg.log.head) => {
                // A resent write: it is in the log, and on disk once the last transaction is.
                let epochs = (m.map_epoch, m.min_epoch);
                return self.reply_repop(pg, env, (from, tid), epochs, m.reqid, pg.last_submitted);
            }
            Ok(decoded) => decoded,
            Err(why) => {
                let text = format!("{} write {} from osd.{from} is refused: {why}", pg.id.pgid, m.version);
                return env.cluster_log(Level::Error, text);
            }
        };
        pg.leave_out_lost(env, &mut txn, |soid| self.is_on_its_way(pg, soid));
        pg.dirty.info |= pg.note_started();
        pg.note_lost(m, &entries);
        let encoded = EncodedEntry::only_one(&entries, &m.log_entries);
        let first = entries.first().map(|e| e.version);
        for entry in entries {
            // Empty: backfill will bring the object.
            if !txn.is_empty() {
                pg.snap_map.note_entry(&entry);
            }
            pg.append_entry(entry);
        }
        pg.show_missing();
        pg.dirty.info |= pg.info.stats.stats_invalid != m.pg_stats.stats_invalid;
        std::mem::swap(&mut pg.info.stats, &mut m.pg_stats);
        pg.last_update_ondisk = pg.last_update_ondisk.max(m.min_last_complete_ondisk);
        pg.trim_log(env, m.pg_trim_to.min(pg.info.last_update));
        pg.txn.append(txn);
        pg.dirty.fast = true;
        pg.write_metadata_with(encoded);
        let after = pg.submit(env);
        self.written.extend(first.map(|version| (after, version)));
        self.reply_repop(pg, env, (from, tid), (m.map_epoch, m.min_epoch), m.reqid, after);
    }

    /// Whether an object was written or recovered by a transaction that has not committed. The store does not show what
    /// was submitted during the same input: messages that had to wait for a map are handled all at once.
    fn is_on_its_way(&self, pg: &PgCopy, soid: &HObject) -> bool {
        let is_uncommitted = |e: &LogEntry| self.written.front().is_some_and(|(_, first)| e.version >= *first);
        match pg.log.newest(soid).filter(|e| is_uncommitted(e)) {
            Some(newest) => newest.is_update(),
            None => self.recovered.contains_key(&soid.head()),
        }
    }

    fn reply_repop(
        &self,
        pg: &PgCopy,
        env: &mut Env,
        (to, tid): (OsdId, u64),
        (map_epoch, min_epoch): (Epoch, Epoch),
        reqid: OsdReqId,
        after: Token,
    ) {
        let reply = MOSDRepOpReply {
            map_epoch,
            min_epoch,
            reqid,
            pgid: pg.id,
            ack_type: osd_flag::ONDISK as u8,
            result: env.space.local_report(),
            last_complete_ondisk: pg.info.last_complete,
            from: PgShard::from(pg.whoami),
        };
        let msg = messages::Message::new(reply).with_tid(tid);
        let uncommitted = after > pg.last_committed && !injected_bugs::has(Bug::AckBeforeCommit);
        let after = uncommitted.then_some(after);
        env.out.push(PgOutput::ToOsd { osd: to, msg, after });
    }
}

fn encode_entries(entries: &[LogEntry]) -> Bytes {
    let mut e = Encoder::with_capacity(features::ALL, 256 * entries.len());
    e.seq(entries.iter());
    e.finish()
}
