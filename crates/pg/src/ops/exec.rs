//! The state that the ops of a vector share, and the table of op codes.
//!
//! Ceph: `PrimaryLogPG::do_osd_ops`.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use cls::Errno;
use denc::{ByteStr, Decode, Decoder, Encoder};
use messages::{MOSDOp, OpResult};
use os::{Coll, ReadError, Transaction, TxOp};
use types::errno::{EAGAIN, ECANCELED, EINVAL, ENOENT, EOPNOTSUPP, EOVERFLOW, ERANGE};
use types::osd_op::{OpArgs, OsdOp, op, op_flag};
use types::{
    GHObject, HObject, IntervalSet, ObjectCleanRegions, ObjectStatSum, OsdReqId, SnapContext, SnapSet, UTime, Version,
    object_flag,
};

use super::access::{Access, Call};
use super::compact::compact;
use super::limits::written_bytes;
use super::{Blocked, OpEnv, ReadRange};
use crate::object::ObjectState;
use crate::watch::Effect;

/// Why a vector stops early.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Errno(Errno),
    /// Like [`Self::Errno`], but not logged: a resend is executed again.
    Refused(Errno),
    Blocked(Blocked),
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

/// The result of a single op.
pub(super) type Step<T = ()> = Result<T, Stop>;

/// The names of the attributes that every write sets, allocated once.
pub(super) static OI_NAME: LazyLock<ByteStr> = LazyLock::new(|| crate::object::OI_ATTR.into());
pub(super) static SS_NAME: LazyLock<ByteStr> = LazyLock::new(|| crate::object::SS_ATTR.into());

/// What a copy takes over from its source besides the contents; see [`CopyData`](super::CopyData).
#[derive(Debug, Clone)]
pub(super) struct CopiedMeta {
    pub user_version: Version,
    pub mtime: UTime,
    pub reqids: Vec<(OsdReqId, Version)>,
    pub reqid_return_codes: Vec<(u32, i32)>,
}

/// The state of a vector (Ceph: `OpContext`).
pub(super) struct Exec<'a, 'e> {
    pub env: &'a mut OpEnv<'e>,
    pub msg: &'a MOSDOp,
    pub access: Access,
    pub goid: GHObject,
    /// The object before the vector.
    pub before: ObjectState,
    /// The object after the ops so far.
    pub obs: ObjectState,
    /// The snapset of the head, even if a clone is addressed.
    pub snapset: Arc<SnapSet>,
    pub snapset_before: Arc<SnapSet>,
    pub snapc: SnapContext,
    pub txn: Transaction,
    pub stats: ObjectStatSum,
    /// Ranges that were changed and so are no longer shared with the newest clone.
    pub modified: IntervalSet,
    pub clean: ObjectCleanRegions,
    /// Whether anything must be written, even if only the object's info.
    pub modify: bool,
    /// Whether the change gives the object a new user version.
    pub user_modify: bool,
    pub undirty: bool,
    /// Set by `COPY_FROM`.
    pub copied: Option<CopiedMeta>,
    pub effects: Vec<Effect>,
    /// Large reads that must be done before the vector can finish.
    pub wanted: Vec<ReadRange>,
    /// The bytes that the ops so far have read or written.
    pub data_bytes: u64,
    /// The blocks, ranges and other metadata that they have gone through without moving any data.
    pub visited: u64,
}

impl<'a, 'e> Exec<'a, 'e> {
    pub fn new(
        env: &'a mut OpEnv<'e>,
        msg: &'a MOSDOp,
        access: Access,
        obs: ObjectState,
        snapset: Arc<SnapSet>,
        snapc: SnapContext,
    ) -> Self {
        Self {
            goid: obs.oi.soid.clone().into(),
            before: obs.clone(),
            obs,
            env,
            msg,
            access,
            snapset_before: snapset.clone(),
            snapset,
            snapc,
            txn: Transaction::new(),
            stats: ObjectStatSum::default(),
            modified: IntervalSet::default(),
            clean: ObjectCleanRegions::default(),
            modify: false,
            user_modify: false,
            undirty: false,
            copied: None,
            effects: Vec::new(),
            wanted: Vec::new(),
            data_bytes: 0,
            visited: 0,
        }
    }

    pub fn soid(&self) -> &HObject {
        &self.goid.hobj
    }

    pub fn coll(&self) -> Coll {
        self.env.coll()
    }

    /// Whether the object exists for clients: a whiteout, which is kept for its clones, does not.
    pub fn is_visible(&self) -> bool {
        self.obs.exists && !self.obs.oi.is_whiteout()
    }

    pub fn push(&mut self, op: TxOp) {
        self.modify = true;
        self.data_bytes += written_bytes(&op);
        self.txn.push(op);
    }

    /// Creates the object unless it exists. The transaction needs no operation for that: writing the object's info
    /// creates it.
    ///
    /// An existing object or a whiteout counts as changed only if the op itself changes it: an empty `WRITEFULL` does not
    /// bring a whiteout back (Ceph: `maybe_create_new_object`).
    pub fn create_object(&mut self) {
        if !self.obs.exists {
            if self.was_lost() {
                // Other members may have an unreadable copy.
                self.push(TxOp::Remove { coll: self.coll(), oid: self.goid.clone() });
            }
            self.modify = true;
            self.stats.num_objects += 1;
            self.obs.exists = true;
            self.obs.oi.clear_data_digest();
            self.obs.oi.clear_omap_digest();
            self.clean.new_object = true;
        } else if self.obs.oi.is_whiteout() {
            self.obs.oi.clear_flag(object_flag::WHITEOUT);
            self.stats.num_whiteouts -= 1;
        }
    }

    /// Our copy could not be read; another one may be good.
    pub fn damaged(&self, error: ReadError) -> Stop {
        Stop::Blocked(Blocked::Damaged { soid: self.soid().clone(), why: error.to_string() })
    }

    /// Runs all ops, stores their results in `results`, and returns the result of the vector.
    pub fn run_ops(&mut self, results: &mut [OpResult]) -> Step<i32> {
        let msg = self.msg;
        let mut result = 0;
        for (op, out) in msg.ops.iter().zip(results) {
            self.check_request_bytes()?;
            let before = self.data_bytes;
            let outcome = self.run_op(op, out);
            self.data_bytes = self.data_bytes.max(before + out.outdata.len() as u64);
            result = match outcome {
                Ok(value) => value.unwrap_or(result),
                Err(Stop::Errno(errno)) => -errno,
                // An earlier op that lacks its data may yet fail.
                Err(Stop::Blocked(_)) if !self.wanted.is_empty() => break,
                Err(stop) => return Err(stop),
            };
            out.rval = result;
            if result < 0 {
                if op.has_flag(op_flag::FAILOK) && result != -EAGAIN {
                    result = 0;
                } else if self.wanted.is_empty() {
                    return Err(Stop::Errno(-result));
                } else {
                    // The reply to a failed vector includes what its earlier ops read.
                    break;
                }
            }
        }
        if !self.wanted.is_empty() {
            return Err(self.wait_for_reads());
        }
        if self.modify {
            self.check_request_bytes()?;
            if self.txn.ops.len() > 1 {
                compact(&mut self.txn.ops, self.env.coll(), &self.goid);
            }
            self.check_attrs_bytes()?;
            self.check_record_bytes()?;
            self.check_clone_name()?;
        }
        Ok(result)
    }

    /// Runs one op. `None` keeps the result of the preceding op, as Ceph does.
    fn run_op(&mut self, osd_op: &OsdOp, out: &mut OpResult) -> Step<Option<i32>> {
        if types::osd_op::is_write(osd_op.op) && !keeps_user_version(osd_op.op) {
            self.user_modify = true;
        }
        let input = &osd_op.indata;
        match (osd_op.op, without_old_truncate(osd_op.args)) {
            (op::READ | op::SYNC_READ, OpArgs::Extent { offset, length, truncate_size, truncate_seq }) => {
                (out.outdata, out.op.args) = self.read_op(offset, length, truncate_size, truncate_seq)?;
                Ok(Some(0))
            }
            (op::SPARSE_READ, OpArgs::Extent { offset, length, truncate_size, truncate_seq }) => {
                self.sparse_read(offset, length, truncate_size, truncate_seq, out).map(Some)
            }
            (op::MAPEXT, OpArgs::Extent { offset, length, .. }) => {
                out.outdata = self.map_extents(offset, length)?.into();
                Ok(None)
            }
            (op::CMPEXT, OpArgs::Extent { offset, length, truncate_size, truncate_seq }) => {
                self.compare_extent(offset, length, truncate_size, truncate_seq, input, out).map(|()| Some(0))
            }
            (op::CHECKSUM, OpArgs::Checksum { offset, length, chunk_size, kind }) => {
                self.checksum(offset, length, chunk_size, kind, input, out).map(|()| Some(0))
            }
            (op::CALL, _) => self.call(osd_op, out).map(Some),
            (op::STAT, _) => {
                out.outdata = self.stat()?.into();
                Ok(None)
            }
            (op::ISDIRTY, _) => {
                out.outdata = Bytes::copy_from_slice(&[u8::from(self.obs.oi.test_flag(object_flag::DIRTY))]).into();
                self.stats.num_rd += 1;
                Ok(Some(0))
            }
            (op::UNDIRTY, _) => {
                if self.obs.oi.test_flag(object_flag::DIRTY) {
                    self.undirty = true;
                    self.modify = true;
                    self.stats.num_wr += 1;
                }
                Ok(Some(0))
            }
            // There are no cache tiers.
            (op::CACHE_TRY_FLUSH | op::CACHE_FLUSH | op::CACHE_EVICT | op::CACHE_PIN | op::CACHE_UNPIN, _) => {
                Err(EINVAL.into())
            }
            (op::ASSERT_VER, OpArgs::AssertVer { ver, .. }) => self.assert_version(ver).map(|()| None),
            (op::LIST_WATCHERS, _) => {
                out.outdata = self.list_watchers().into();
                Ok(Some(0))
            }
            (op::LIST_SNAPS, _) => {
                out.outdata = self.list_snaps()?.into();
                Ok(Some(0))
            }
            (op::NOTIFY, OpArgs::Notify { cookie }) => {
                out.outdata = self.notify(cookie, input).into();
                Ok(None)
            }
            (op::NOTIFY_ACK, OpArgs::Notify { cookie }) => {
                self.notify_ack(cookie, input);
                Ok(None)
            }
            (op::WATCH, OpArgs::Watch { cookie, op, timeout, .. }) => self.watch(cookie, op, timeout).map(|()| Some(0)),
            (op::GETXATTR, OpArgs::Xattr { name_len, .. }) => {
                let (name, _) = split_name(input, name_len)?;
                out.outdata = self.xattr(name)?.into();
                if let OpArgs::Xattr { value_len, .. } = &mut out.op.args {
                    *value_len = out.outdata.len() as u32;
                }
                Ok(Some(0))
            }
            (op::GETXATTRS, _) => {
                out.outdata = self.xattrs_op()?.into();
                Ok(Some(0))
            }
            (op::CMPXATTR, OpArgs::Xattr { name_len, value_len, cmp_op, cmp_mode }) => {
                self.compare_xattr(input, name_len, value_len, cmp_op, cmp_mode).map(Some)
            }
            (op::OMAPGETKEYS, _) => {
                out.outdata = self.omap_keys_op(input)?.into();
                Ok(None)
            }
            (op::OMAPGETVALS, _) => {
                out.outdata = self.omap_values_op(input)?.into();
                Ok(None)
            }
            (op::OMAPGETHEADER, _) => {
                out.outdata = self.omap_header()?.into();
                Ok(None)
            }
            (op::OMAPGETVALSBYKEYS, _) => {
                out.outdata = self.omap_values_by_keys_op(input)?.into();
                Ok(None)
            }
            (op::OMAP_CMP, _) => self.omap_compare(input).map(|()| None),
            (op::COPY_GET, _) => {
                out.outdata = self.copy_get(input)?.into();
                Ok(Some(0))
            }
            (op::TMAPGET, _) => {
                out.outdata = self.tmap_get()?.into();
                Ok(Some(0))
            }
            (op::ZERO, OpArgs::Extent { offset, length, .. }) => self.zero(offset, length, &mut out.op.op),
            _ => self.run_write_op(osd_op).map(Some),
        }
    }

    fn run_write_op(&mut self, osd_op: &OsdOp) -> Step<i32> {
        let (input, flags) = (&osd_op.indata, osd_op.flags);
        match (osd_op.op, without_old_truncate(osd_op.args)) {
            (op::WRITE, OpArgs::Extent { offset, length, truncate_size, truncate_seq }) => {
                check_payload(length, input)?;
                self.write(offset, input.clone(), truncate_size, truncate_seq.into(), flags)
            }
            (op::WRITEFULL, OpArgs::Extent { length, .. }) => {
                check_payload(length, input)?;
                self.write_full(input.clone(), flags)
            }
            (op::APPEND, OpArgs::Extent { length, .. }) => {
                check_payload(length, input)?;
                let (size, truncate_seq) = (self.obs.oi.size, self.obs.oi.truncate_seq);
                self.write(size, input.clone(), 0, truncate_seq, flags)
            }
            (op::WRITESAME, OpArgs::WriteSame { offset, length, data_length }) => {
                self.write_same(offset, length, data_length, input, flags)
            }
            (op::TRUNCATE, OpArgs::Extent { offset, truncate_seq, .. }) => self.truncate(offset, offset, truncate_seq),
            (op::TRIMTRUNC, OpArgs::Extent { truncate_size, truncate_seq, .. }) => {
                self.truncate(truncate_size, truncate_size, truncate_seq)
            }
            (op::CREATE, _) => self.create(osd_op.has_flag(op_flag::EXCL), input),
            (op::DELETE, _) => self.delete(),
            (op::STARTSYNC, _) => {
                self.modify = true;
                Ok(())
            }
            (op::SETALLOCHINT, OpArgs::AllocHint { expected_object_size, expected_write_size, flags }) => {
                self.set_alloc_hint(expected_object_size, expected_write_size, flags);
                Ok(())
            }
            (op::SETXATTR, OpArgs::Xattr { name_len, value_len, .. }) => self.set_xattr_op(input, name_len, value_len),
            (op::RMXATTR, OpArgs::Xattr { name_len, .. }) => {
                let (name, _) = split_name(input, name_len)?;
                self.rm_xattr(name)
            }
            (op::OMAPSETVALS, _) => decoded(input).and_then(|pairs| self.omap_set(pairs, input.len())),
            (op::OMAPSETHEADER, _) => self.omap_set_header(input.clone()),
            (op::OMAPCLEAR, _) => self.omap_clear(),
            (op::OMAPRMKEYS, _) => self.omap_rm_op(input),
            (op::OMAPRMKEYRANGE, _) => self.omap_rm_range_op(input),
            (op::ROLLBACK, OpArgs::Snap { snapid }) => self.rollback(snapid),
            (op::COPY_FROM | op::COPY_FROM2, _) => self.copy_from(osd_op),
            (op::TMAPPUT, _) => self.tmap_put(input),
            (op::TMAPUP, _) => self.tmap_update(input),
            (op::TMAP2OMAP, OpArgs::Tmap2Omap { flags }) => self.tmap_to_omap(flags),
            // Manifests and unknown ops.
            _ => Err(EOPNOTSUPP.into()),
        }
        .map(|()| 0)
    }

    pub fn stat(&mut self) -> Step<Bytes> {
        self.stats.num_rd += 1;
        if !self.is_visible() {
            return Err(ENOENT.into());
        }
        let mut e = Encoder::with_capacity(0, 16);
        e.u64(self.obs.oi.size);
        e.put(&self.obs.oi.mtime);
        Ok(e.finish())
    }

    fn assert_version(&self, version: u64) -> Step {
        match version {
            0 => Err(EINVAL.into()),
            v if v < self.obs.oi.user_version => Err(ERANGE.into()),
            v if v > self.obs.oi.user_version => Err(EOVERFLOW.into()),
            _ => Ok(()),
        }
    }

    fn call(&mut self, osd_op: &OsdOp, out: &mut OpResult) -> Step<i32> {
        let call = Call::parse(osd_op)?;
        self.user_modify |= call.method.flags.writes();
        let mut e = Encoder::new(self.env.peer.features);
        let result = super::call::run(self, call, &mut e);
        out.outdata = e.finish().into();
        result
    }
}

/// Writes that users do not see, and copies, which take over the version of their source.
fn keeps_user_version(code: u16) -> bool {
    matches!(code, op::WATCH | op::UNDIRTY | op::COPY_FROM | op::COPY_FROM2 | op::CACHE_PIN | op::CACHE_UNPIN)
}

/// Old clients send sequence 1 and size -1 if there was no truncation.
fn without_old_truncate(args: OpArgs) -> OpArgs {
    match args {
        OpArgs::Extent { offset, length, truncate_size: u64::MAX, truncate_seq: 1 } => {
            OpArgs::Extent { offset, length, truncate_size: 0, truncate_seq: 0 }
        }
        other => other,
    }
}

fn check_payload(length: u64, payload: &Bytes) -> Step {
    if length == payload.len() as u64 { Ok(()) } else { Err(EINVAL.into()) }
}

/// Decodes an op's input. Trailing bytes are ignored, as in Ceph.
pub(super) fn decoded<T: Decode>(input: &Bytes) -> Step<T> {
    Decoder::new(input.clone()).get().map_err(|_| EINVAL.into())
}

/// Splits the input after the name of the attribute.
pub(super) fn split_name(input: &Bytes, name_len: u32) -> Step<(&[u8], &[u8])> {
    input.split_at_checked(name_len as usize).ok_or_else(|| EINVAL.into())
}

/// The result of a comparison that fails.
pub(super) fn canceled<T>() -> Step<T> {
    Err(ECANCELED.into())
}

/// Kibibytes, rounded up.
pub(super) fn kib(bytes: u64) -> i64 {
    i64::try_from(bytes.div_ceil(1024)).unwrap_or(i64::MAX)
}
