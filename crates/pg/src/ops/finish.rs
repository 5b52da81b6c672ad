//! Turns the result of an op vector into a transaction, log entries and a reply.
//!
//! Ceph: `PrimaryLogPG::execute_ctx`, `prepare_transaction`, `finish_ctx`, `record_write_error`.

use std::sync::Arc;

use bytes::Bytes;
use cls::Errno;
use denc::{Encoder, to_bytes};
use messages::{MOSDOp, MOSDOpReply, OpResult};
use os::{Transaction, TxOp};
use types::errno::{EAGAIN, EDQUOT, EINVAL, ENOENT, ENOSPC, EOVERFLOW};
use types::pool::flag;
use types::{EVersion, HObject, LogEntry, LogOp, ObjectStatSum, OpReturn, RareOfEntry, Version, osd_flag};

use super::access::calls;
use super::clone::TxnHead;
use super::exec::{Exec, OI_NAME, SS_NAME, Stop};
use super::limits::{RETURN_BYTES, RETURNS_BYTES_MAX};
use super::precheck::refuse;
use super::{Executed, OpEnv, Volume, WriteSet};
use crate::injected_bugs::{self, Bug};
use crate::object::ObjectContext;
use crate::watch::Effects;

/// The info and snapset of an object seldom need more.
const INFO_SIZE_HINT: usize = 320;

impl Exec<'_, '_> {
    /// Runs the vector and returns its outcome.
    pub fn finish(mut self, mut reply: Box<MOSDOpReply>) -> Executed {
        if !self.snapc.is_valid() {
            return self.fail(reply, EINVAL);
        }
        let result = match self.run_ops(&mut reply.ops) {
            Ok(result) => result,
            Err(Stop::Errno(EAGAIN)) => return Executed::Drop,
            Err(Stop::Errno(errno)) => return self.fail(reply, errno),
            Err(Stop::Refused(errno)) => return refuse(self.env, self.msg, errno),
            Err(Stop::Blocked(why)) => return Executed::Blocked(why),
        };
        // An object that was created and deleted by the same vector never existed (Ceph: `PGTransaction::remove`).
        let never_existed = !self.obs.exists && !self.before.exists && !self.was_lost();
        if !self.modify || never_existed {
            return self.nothing_changed(reply, result);
        }
        if let Some(refused) = self.check_full() {
            return match refused {
                EAGAIN => Executed::Drop,
                errno => self.fail(reply, errno),
            };
        }
        match self.bound_returns(&mut reply, result) {
            Ok(result) => self.write_out(reply, result),
            // As in Ceph, this is not logged.
            Err(errno) => {
                reply.result = -errno;
                Executed::Reply { reply, effects: None, read: Volume::default() }
            }
        }
    }

    /// A pool that is full or at its quota accepts no write that needs more space. Clients usually hold such writes back;
    /// others are dropped, and the client resends them when the flag is cleared.
    fn check_full(&self) -> Option<Errno> {
        let creates = self.stats.num_objects > 0 && !moves_image_to_trash(self.msg);
        let grows = self.stats.num_bytes > 0 || creates;
        if !grows || !self.env.pool.has_flag(flag::FULL) || self.msg.has_flag(osd_flag::FULL_FORCE) {
            return None;
        }
        let over_quota = self.env.pool.has_flag(flag::FULL_QUOTA);
        match self.msg.has_flag(osd_flag::FULL_TRY) {
            true if over_quota => Some(EDQUOT),
            true => Some(ENOSPC),
            false => Some(EAGAIN),
        }
    }

    /// The results of a write are stored in the log for resends, so only those that the client asks for, up to a limit.
    fn bound_returns(&self, reply: &mut MOSDOpReply, result: i32) -> Result<i32, Errno> {
        if !self.access.returnvec {
            for op in &mut reply.ops {
                op.outdata.clear();
            }
            return Ok(0);
        }
        let mut outcome = Ok(result);
        for op in &mut reply.ops {
            if op.outdata.len() > self.env.cfg.max_write_op_reply_len {
                op.outdata.clear();
                op.rval = -EOVERFLOW;
                outcome = Err(EOVERFLOW);
            }
        }
        if self.returns_that_fit(reply) < returns_that_matter(reply) {
            reply.ops.iter_mut().for_each(|op| op.outdata.clear());
            return Err(EOVERFLOW);
        }
        outcome
    }

    /// The data of an op's result that the log may keep.
    fn kept(&self, result: &OpResult) -> Bytes {
        if result.outdata.len() <= self.env.cfg.max_write_op_reply_len {
            result.outdata.to_bytes()
        } else {
            Bytes::new()
        }
    }

    /// Of how many ops the log may keep the results.
    fn returns_that_fit(&self, reply: &MOSDOpReply) -> usize {
        let (max, mut bytes) = (RETURNS_BYTES_MAX.max(self.env.cfg.max_write_op_reply_len.saturating_mul(4)), 0);
        let fits = |result: &&OpResult| {
            bytes += RETURN_BYTES + self.kept(result).len();
            bytes <= max
        };
        reply.ops.iter().take_while(fits).count()
    }

    /// The results of the ops, to be stored in the log for resends. What is above the limits is left out; only a vector
    /// that changes nothing has any of that.
    fn op_returns(&self, reply: &MOSDOpReply) -> Vec<OpReturn> {
        if !self.access.returnvec {
            return Vec::new();
        }
        let results = &reply.ops[..self.returns_that_fit(reply).min(returns_that_matter(reply))];
        results.iter().map(|o| OpReturn { rval: o.rval, data: self.kept(o).to_vec() }).collect()
    }

    /// A read, or a write without effect.
    fn nothing_changed(self, mut reply: Box<MOSDOpReply>, result: i32) -> Executed {
        reply.result = result;
        let effects = self.effects_of(self.obs.oi.user_version);
        if !self.access.write {
            reply.set_reply_versions(EVersion::ZERO, self.obs.oi.user_version);
            let read = Volume { ops: self.stats.num_rd, kib: self.stats.num_rd_kb };
            return Executed::Reply { reply, effects, read };
        }
        reply.set_reply_versions(self.env.next_version, self.obs.oi.user_version);
        let op_returns = self.op_returns(&reply);
        // A whiteout that an empty write would have brought back stays.
        let stats = ObjectStatSum { num_whiteouts: 0, ..self.stats.clone() };
        let entry = error_entry(self.env, self.goid.hobj.clone(), -result, op_returns);
        let effects = effects.map(|e| *e);
        Executed::Write(log_only(entry, reply, effects, stats))
    }

    /// A vector that failed. If it would write, the failure is logged, so that a resend gets the same reply.
    fn fail(self, mut reply: Box<MOSDOpReply>, errno: Errno) -> Executed {
        if injected_bugs::has(Bug::TornCall) && !self.txn.ops.is_empty() && calls(self.msg).next().is_some() {
            return self.write_out(reply, -errno);
        }
        reply.result = -errno;
        if self.access.write {
            reply.set_reply_versions(self.env.next_version, self.before.oi.user_version);
        }
        if errno == ENOENT {
            reply.set_enoent_reply_versions(self.env.last_update, self.env.last_user_version);
        }
        if !self.access.write {
            return Executed::Reply { reply, effects: None, read: Volume::default() };
        }
        let op_returns = self.op_returns(&reply);
        let entry = error_entry(self.env, self.goid.hobj.clone(), errno, op_returns);
        Executed::Write(log_only(entry, reply, None, ObjectStatSum::default()))
    }

    fn effects_of(&self, user_version: Version) -> Option<Box<Effects>> {
        if self.effects.is_empty() {
            return None;
        }
        Some(Box::new(Effects {
            soid: self.goid.hobj.clone(),
            conn: self.env.conn,
            entity: self.env.reqid.name,
            user_version,
            list: self.effects.clone(),
        }))
    }

    fn write_out(mut self, mut reply: Box<MOSDOpReply>, result: i32) -> Executed {
        let mut version = self.env.next_version;
        let mut log = Vec::with_capacity(2);
        let mut contexts = Vec::with_capacity(2);
        let mut txn = std::mem::take(&mut self.txn);
        if self.goid.hobj.is_head()
            && let Some((TxnHead(first), entry, context)) = self.make_writeable()
        {
            log.push(entry);
            contexts.push(context);
            version.version += 1;
            txn.ops.splice(0..0, first);
        }
        let user_version = self.bump_user_version(version);
        let op = if self.obs.exists { LogOp::Modify } else { LogOp::Delete };
        if self.obs.exists {
            self.put_info(version, &mut txn);
        } else {
            self.obs.oi = types::ObjectInfo::new(self.goid.hobj.clone());
            self.snapset = Arc::default();
        }
        reply.result = result;
        reply.set_reply_versions(version, user_version);
        let effects = self.effects_of(user_version);
        let (extra_reqids, extra_reqid_return_codes) =
            self.copied.take().map(|c| (c.reqids, c.reqid_return_codes)).unwrap_or_default();
        let op_returns = self.op_returns(&reply);
        let rare = RareOfEntry { extra_reqids, extra_reqid_return_codes, op_returns, ..RareOfEntry::default() };
        log.push(LogEntry {
            op,
            soid: self.goid.hobj.clone(),
            version,
            prior_version: self.before.oi.version,
            user_version,
            reqid: self.env.reqid,
            mtime: self.msg.mtime,
            return_code: if self.access.returnvec { result } else { 0 },
            clean_regions: self.clean,
            rare: rare.boxed(),
        });
        contexts.push(ObjectContext { obs: self.obs, ssc: self.snapset });
        Executed::Write(Box::new(WriteSet { txn, log, contexts, stats: self.stats, reply: Some(reply), effects }))
    }

    /// The version that users see. It is at least the log's version, because old clients know only that.
    fn bump_user_version(&mut self, version: EVersion) -> Version {
        let oi = &mut self.obs.oi;
        if let Some(copied) = &self.copied {
            oi.user_version = copied.user_version;
        }
        if self.user_modify {
            let next = self.env.last_user_version.max(oi.user_version) + 1;
            oi.user_version = next.max(version.version);
        }
        oi.user_version
    }

    /// Adds the object's info and snapset to the transaction.
    fn put_info(&mut self, version: EVersion, txn: &mut Transaction) {
        let oi = &mut self.obs.oi;
        oi.version = version;
        oi.prior_version = self.before.oi.version;
        oi.last_reqid = self.env.reqid;
        if let Some(copied) = &self.copied {
            oi.mtime = copied.mtime;
        } else if !self.msg.mtime.is_zero() {
            oi.mtime = self.msg.mtime;
            oi.local_mtime = self.env.now.wall;
        }
        let mut e = Encoder::with_capacity(types::features::ALL, INFO_SIZE_HINT);
        e.put(&*oi);
        let mut attrs = sorted::SortedMap::from([(OI_NAME.clone(), e.finish())]);
        let (coll, splices) = (self.env.coll(), self.snapset_splices(txn));
        if self.goid.hobj.is_head() && splices.is_none() {
            attrs.insert(SS_NAME.clone(), to_bytes(&self.snapset, types::features::ALL));
        }
        txn.push(TxOp::SetAttrs { coll, oid: self.goid.clone(), attrs });
        if let Some(splices) = splices {
            txn.push(TxOp::SpliceAttr { coll, oid: self.goid.clone(), name: SS_NAME.clone(), splices });
        }
    }
}

/// The number of ops up to the last one whose result is not 0 without data, which a resend gets for the rest.
fn returns_that_matter(reply: &MOSDOpReply) -> usize {
    reply.ops.iter().rposition(|op| op.rval != 0 || !op.outdata.is_empty()).map_or(0, |last| last + 1)
}

/// An image is removed by way of its pool's trash. Ceph refuses to create that object, so it cannot remove the first image
/// of a pool that is full.
fn moves_image_to_trash(msg: &MOSDOp) -> bool {
    msg.has_flag(osd_flag::FULL_TRY)
        && calls(msg).any(|call| call.class.name == "rbd" && call.method.name == "trash_add")
}

/// The write that only logs that a vector has failed.
pub(crate) fn logged_error(env: &OpEnv, msg: &MOSDOp, errno: Errno) -> Box<WriteSet> {
    let mut reply = Box::new(MOSDOpReply::to(msg, -errno, env.epoch, osd_flag::ACK | osd_flag::ONDISK));
    reply.set_reply_versions(env.next_version, 0);
    log_only(error_entry(env, msg.hobj.head(), errno, Vec::new()), reply, None, ObjectStatSum::default())
}

fn error_entry(env: &OpEnv, soid: HObject, errno: Errno, op_returns: Vec<OpReturn>) -> LogEntry {
    LogEntry {
        op: LogOp::Error,
        soid,
        version: env.next_version,
        reqid: env.reqid,
        return_code: -errno,
        rare: RareOfEntry { op_returns, ..RareOfEntry::default() }.boxed(),
        ..LogEntry::default()
    }
}

fn log_only(entry: LogEntry, reply: Box<MOSDOpReply>, effects: Option<Effects>, stats: ObjectStatSum) -> Box<WriteSet> {
    Box::new(WriteSet {
        txn: Transaction::new(),
        log: vec![entry],
        contexts: Vec::new(),
        stats,
        reply: Some(reply),
        effects: effects.map(Box::new),
    })
}
