//! Checks a client's op vector, finds the object that it works on, and runs it.
//!
//! Ceph: `PrimaryLogPG::do_op`.

use cls::Errno;
use messages::{MOSDOp, MOSDOpReply};
use types::errno::{EINVAL, EIO, EMSGSIZE, ENAMETOOLONG, ENFILE, ENOENT, EOLDSNAPC};
use types::{HObject, SNAP_DIR, SNAP_HEAD, SnapContext, object_flag, op, osd_flag};

use super::access::Access;
use super::clone::{Found, find_for_read};
use super::exec::{Exec, Stop};
use super::{Blocked, Executed, Loss, OpEnv, Volume, copy};
use crate::object::ObjectContext;

/// Runs a client's op vector. The PG has checked that it is the right PG for the op, that the client is not on the
/// blocklist, that the op has not been done before, and, if [`Access::write_ordered`], that the object is not degraded.
pub fn execute(env: &mut OpEnv, msg: &MOSDOp) -> Executed {
    let access = match checked_access(env, msg) {
        Ok(access) => access,
        Err(errno) => return refuse(env, msg, errno),
    };
    if access.pg_op {
        return super::list::run_pg_ops(env, msg);
    }
    if access.write_ordered() && was_sent_before_full(env, msg) {
        return Executed::Drop;
    }
    if access.write && env.failsafe_full && !msg.has_flag(osd_flag::FULL_TRY) {
        return Executed::Blocked(Blocked::Full);
    }
    let head = msg.hobj.head();
    if env.availability.is_missing(&head) {
        return Executed::Blocked(Blocked::Missing(head));
    }
    match run_on_object(env, msg, access, &head) {
        Ok(executed) => executed,
        Err(Stop::Errno(errno) | Stop::Refused(errno)) => refuse(env, msg, errno),
        Err(Stop::Blocked(why)) => Executed::Blocked(why),
    }
}

/// # Errors
/// The errno for a request that is wrong whatever its object contains.
pub(crate) fn checked_access(env: &OpEnv, msg: &MOSDOp) -> Result<Access, Errno> {
    let access = Access::of(msg)?;
    if access.pg_op {
        return Ok(access);
    }
    let (oid, cfg) = (&msg.hobj, env.cfg);
    let too_long = oid.oid.len() > cfg.max_object_name_len
        || oid.key.len() > cfg.max_object_name_len
        || oid.nspace.len() > cfg.max_object_namespace_len;
    if too_long {
        return Err(ENAMETOOLONG);
    }
    if oid.oid.is_empty() || access.write && oid.snap != SNAP_HEAD {
        return Err(EINVAL);
    }
    let payload: u64 = msg.ops.iter().map(|op| op.indata.len() as u64).sum();
    if access.write && cfg.max_write_size > 0 && payload > cfg.max_write_size {
        return Err(EMSGSIZE);
    }
    let all_list_snaps = msg.ops.iter().all(|o| o.op == op::LIST_SNAPS);
    let none_lists_snaps = msg.ops.iter().all(|o| o.op != op::LIST_SNAPS);
    let fits = if oid.snap == SNAP_DIR { all_list_snaps } else { none_lists_snaps };
    if fits { Ok(access) } else { Err(EINVAL) }
}

/// Writes that were sent before the cluster or the pool became full are dropped; the client resends them if it still
/// wants them.
fn was_sent_before_full(env: &OpEnv, msg: &MOSDOp) -> bool {
    let tries = msg.has_flag(osd_flag::FULL_TRY) || msg.has_flag(osd_flag::FULL_FORCE);
    env.last_epoch_marked_full > msg.map_epoch && !tries
}

/// An error reply without results. It is not logged, so a resend is executed again.
pub(super) fn refuse(env: &OpEnv, msg: &MOSDOp, errno: Errno) -> Executed {
    let reply = MOSDOpReply::to(msg, -errno, env.epoch, msg.flags & (osd_flag::ACK | osd_flag::ONDISK));
    Executed::Reply { reply: Box::new(reply), effects: None, read: Volume::default() }
}

fn run_on_object(env: &mut OpEnv, msg: &MOSDOp, access: Access, head: &HObject) -> Result<Executed, Stop> {
    let mut context = context_of(env, head, || replaces_object(msg, access))?;
    let snapset = context.ssc.clone();
    if msg.hobj.snap != SNAP_HEAD && msg.hobj.snap != SNAP_DIR {
        let found = match context.obs.exists {
            true => find_for_read(env, head, &snapset, msg)?,
            false => Found::Nothing,
        };
        let Found::Object(soid) = found else { return not_found(env, msg) };
        if soid != *head {
            context = context_of(env, &soid, || false)?;
        }
    }
    let oi = &context.obs.oi;
    if access.read && oi.test_flag(object_flag::LOST) {
        return Err(ENFILE.into());
    }
    let visible = context.obs.exists && (msg.hobj.snap == SNAP_DIR || !oi.is_whiteout());
    if !visible && !access.write && !access.cache {
        return not_found(env, msg);
    }
    if !oi.watchers.is_empty() {
        env.watches.adopt(env.now, &oi.soid, &oi.watchers);
    }
    let snapc = snap_context(env, msg, access);
    if access.write && msg.has_flag(osd_flag::ORDERSNAP) && snapc.seq < snapset.seq {
        return Err(EOLDSNAPC.into());
    }
    let reply = MOSDOpReply::to(msg, 0, env.epoch, osd_flag::ACK | osd_flag::ONDISK);
    Ok(Exec::new(env, msg, access, context.obs, snapset, snapc).finish(Box::new(reply)))
}

/// Whether the result of a vector does not depend on the data that the object had.
fn replaces_object(msg: &MOSDOp, access: Access) -> bool {
    !access.read && msg.ops.iter().any(|o| matches!(o.op, op::WRITEFULL | op::DELETE | op::COPY_FROM | op::COPY_FROM2))
}

/// An object's context. Fails if the object should exist but our disk has lost it, unless no member has it, it is replaced, and
/// it has no clones. Those would be lost with the old snapset.
pub(super) fn context_of(
    env: &mut OpEnv,
    soid: &HObject,
    is_replaced: impl Fn() -> bool,
) -> Result<ObjectContext, Stop> {
    let damaged = |why: String| Stop::Blocked(Blocked::Damaged { soid: soid.clone(), why });
    let (store, coll) = (env.store, env.coll());
    let context = env.contexts.load(store, coll, soid).map_err(|e| damaged(e.to_string()))?.clone();
    if context.obs.exists {
        return Ok(context);
    }
    match env.availability.loss(soid) {
        Loss::None => Ok(context),
        Loss::Local if soid.is_snap() => Err(damaged("is gone, though its head's snapset has it".to_owned())),
        Loss::Local => Err(damaged("is gone, though the log knows that it was written".to_owned())),
        Loss::Total if is_replaced() && !may_have_clones(env, soid) => Ok(context),
        Loss::Total => Err(EIO.into()),
    }
}

/// Looks at the store and at what recovery has yet to fetch, since a lost head has no snapset.
fn may_have_clones(env: &OpEnv, head: &HObject) -> bool {
    let first = head.with_snap(0);
    let is_clone = |soid: &HObject| soid.is_snap() && soid.is_same_family(head);
    let Ok((stored, _)) = env.store.list(env.coll(), &first.clone().into(), 1) else { return true };
    stored.iter().any(|oid| is_clone(&oid.hobj)) || env.availability.first_missing(&first).is_some_and(|o| is_clone(&o))
}

/// There is nothing to read. `COPY_GET` has a reply of its own for this.
fn not_found(env: &OpEnv, msg: &MOSDOp) -> Result<Executed, Stop> {
    match msg.ops.first() {
        Some(first) if first.op == op::COPY_GET => Ok(copy::reply_not_found(env, msg)),
        _ => Err(ENOENT.into()),
    }
}

/// The snapshots that a write must preserve: the pool's, or those that the client sent.
fn snap_context(env: &OpEnv, msg: &MOSDOp, access: Access) -> SnapContext {
    if !access.write && !access.cache {
        return SnapContext::default();
    }
    if env.pool.is_pool_snaps_mode() && !msg.has_flag(osd_flag::ENFORCE_SNAPC) {
        return env.pool.snap_context();
    }
    let mut snaps = msg.snaps.clone();
    if let Some(removed) = env.removed_snaps {
        snaps.retain(|s| !removed.contains(*s));
    }
    SnapContext { seq: msg.snap_seq, snaps }
}
