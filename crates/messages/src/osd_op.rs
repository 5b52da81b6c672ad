//! Clients' operations on objects. This is the hot path: payloads are shared with the frame, and only names and the
//! list of ops are allocated.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use denc::{ByteStr, DecodeError, Decoder, Encoder};
use types::osd_op::{OSD_OP_SIZE, OpArgs, OsdOp, is_read, op, osd_flag};
use types::{
    DataSegment, EVersion, EntityName, Epoch, HObject, KnownCrcs, ObjectLocator, OsdReqId, PgId, RequestRedirect,
    SnapId, SpgId, UTime, Version,
};

use crate::MessageFrame;
use crate::payload::{Payload, Trace, refuse_older};

/// `MOSDOp`: a compound operation on one object, or on a whole PG if `hobj` has no name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MOSDOp {
    pub pgid: SpgId,
    /// With the object's raw hash; for operations on a PG, any hash in it.
    pub hobj: HObject,
    /// Of the client's map.
    pub map_epoch: Epoch,
    /// Bits of [`types::osd_op::osd_flag`].
    pub flags: u32,
    /// The original request, if the sender forwards one; see [`Self::reqid`].
    pub explicit_reqid: OsdReqId,
    pub client_inc: u32,
    pub mtime: UTime,
    pub ops: Vec<OsdOp>,
    /// The snapshot context of writes: the id of the newest snapshot, and all that exist in descending order.
    pub snap_seq: SnapId,
    pub snaps: Vec<SnapId>,
    /// 0 for the first attempt, -1 if unknown.
    pub retry_attempt: i32,
    pub features: u64,
    /// For the ops' data. Not a part of the encoding.
    pub known_crcs: KnownCrcs,
    pub attachment: Attachment,
}

/// Something that the receiver keeps for as long as the request. It is neither encoded nor compared.
#[derive(Debug, Clone, Default)]
pub struct Attachment(pub Option<Arc<dyn Debug + Send + Sync>>);

impl PartialEq for Attachment {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Attachment {}

impl Default for MOSDOp {
    fn default() -> Self {
        Self {
            pgid: SpgId::default(),
            hobj: HObject::default(),
            map_epoch: 0,
            flags: 0,
            explicit_reqid: OsdReqId::default(),
            client_inc: 0,
            mtime: UTime::ZERO,
            ops: Vec::new(),
            snap_seq: 0,
            snaps: Vec::new(),
            retry_attempt: -1,
            features: 0,
            known_crcs: KnownCrcs::NONE,
            attachment: Attachment(None),
        }
    }
}

impl MOSDOp {
    /// The most that a read counts for before it runs. It may ask for any length, but objects are rarely larger than this.
    pub const READ_MAX: u64 = 16 << 20;

    /// The data that it brings, and what it reads or generates.
    pub fn memory_needed(&self) -> u64 {
        /// A length of 0 asks for a whole object, whose size only its PG knows.
        const WHOLE: u64 = 1 << 20;
        /// By default, a longer write is refused.
        const WRITE_MAX: u64 = 128 << 20;
        let of = |o: &OsdOp| {
            let more = match (o.op, &o.args) {
                (op::READ | op::SYNC_READ, OpArgs::Extent { length: 0, .. })
                | (op::CHECKSUM, OpArgs::Checksum { length: 0, .. }) => WHOLE,
                (op::READ | op::SPARSE_READ | op::SYNC_READ, OpArgs::Extent { length, .. })
                | (op::CHECKSUM, OpArgs::Checksum { length, .. }) => (*length).min(Self::READ_MAX),
                (op::WRITESAME, OpArgs::WriteSame { length, .. }) => (*length).min(WRITE_MAX),
                _ => 0,
            };
            o.indata.len() as u64 + more
        };
        self.ops.iter().map(of).sum()
    }

    /// Lets go of the buffer in which a small request has arrived with others. That is far larger than what
    /// [`Self::memory_needed`] counts. An attachment refers to the data where it is, so then that stays.
    pub fn copy_small_data(&mut self) {
        let len: usize = self.ops.iter().map(|op| op.indata.len()).sum();
        if len < DataSegment::SHARED_MIN && self.attachment.0.is_none() {
            self.ops.iter_mut().for_each(|op| op.indata = Bytes::copy_from_slice(&op.indata));
        }
    }

    /// Whether it reads without a length, or with one that most likely stands for the whole object.
    pub fn reads_whole_object(&self) -> bool {
        self.ops.iter().any(|o| match (o.op, &o.args) {
            (op::READ | op::SPARSE_READ | op::SYNC_READ, OpArgs::Extent { length, .. })
            | (op::CHECKSUM, OpArgs::Checksum { length, .. }) => !(1..=Self::READ_MAX).contains(length),
            _ => false,
        })
    }

    /// Whether the reply may be much larger than [`Self::memory_needed`] says.
    pub fn may_return_more(&self) -> bool {
        let returns_any_size = |o: &OsdOp| match o.op {
            op::READ | op::SPARSE_READ | op::SYNC_READ | op::CHECKSUM | op::STAT | op::NOTIFY | op::NOTIFY_ACK => false,
            op::ASSERT_VER | op::CMPEXT | op::CMPXATTR | op::OMAP_CMP => false,
            code => code == op::CALL || is_read(code),
        };
        self.reads_whole_object() || self.ops.iter().any(returns_any_size)
    }

    /// The id of the operation, which resends share: the one that the sender gave, or its own name and the header's
    /// tid.
    pub fn reqid(&self, sender: EntityName, tid: u64) -> OsdReqId {
        let explicit = self.explicit_reqid;
        if explicit.name != EntityName::default() || explicit.tid != 0 {
            return explicit;
        }
        OsdReqId { name: sender, tid, inc: explicit.inc }
    }

    /// The PG by the object's raw hash, before the pool's `pg_num` is applied.
    pub fn raw_pg(&self) -> PgId {
        PgId::new(self.pgid.pgid.pool, self.hobj.hash)
    }

    pub fn has_flag(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }

    /// The fields of the object, which follow the trace in version 8 and precede the ops in older versions.
    fn decode_tail(&mut self, d: &mut Decoder, data: &DataSegment) -> Result<(), DecodeError> {
        self.hobj.oid = d.get()?;
        let heads = decode_heads(d, |d| Ok(d.u16()?.into()))?;
        self.hobj.snap = d.u64()?;
        self.snap_seq = d.u64()?;
        self.snaps = d.get()?;
        self.ops = OsdOp::split_data(heads, data.to_bytes())?;
        // Otherwise they are of no use, and could keep bytes alive that `memory_needed` does not count.
        if self.ops.iter().any(|op| op.indata.len() == data.len()) {
            self.known_crcs = data.known_crcs();
        }
        Ok(())
    }

    fn set_place(&mut self, locator: ObjectLocator) {
        self.hobj.pool = self.pgid.pgid.pool;
        self.hobj.key = locator.key;
        self.hobj.nspace = locator.nspace;
    }

    /// The fields before the common part, in versions 7 and 8.
    fn decode_front(d: &mut Decoder, version: u16) -> Result<Self, DecodeError> {
        let mut op = Self::default();
        if version >= 8 {
            op.pgid = d.get()?;
            op.hobj.hash = d.u32()?;
        } else {
            op.pgid = d.get::<PgId>()?.into();
            op.hobj.hash = op.pgid.pgid.seed;
        }
        op.map_epoch = d.u32()?;
        op.flags = d.u32()?;
        if version < 8 {
            d.get::<EVersion>()?; // formerly the version to reassert
        }
        op.explicit_reqid = d.get()?;
        if version >= 8 {
            d.get::<Trace>()?;
        }
        if version >= 9 {
            d.versioned("jspan_context", u8::MAX, |_, _| Ok(()))?;
        }
        Ok(op)
    }

    /// Versions 3 to 6, which older kernels use.
    fn decode_old(d: &mut Decoder, frame: &MessageFrame) -> Result<Self, DecodeError> {
        let mut op = Self { client_inc: d.u32()?, map_epoch: d.u32()?, flags: d.u32()?, ..Self::default() };
        op.mtime = d.get()?;
        d.get::<EVersion>()?;
        let locator: ObjectLocator = d.get()?;
        op.pgid = d.get::<PgId>()?.into();
        op.decode_tail(d, &frame.data)?;
        op.retry_attempt = if frame.version >= 4 { d.i32()? } else { -1 };
        op.features = if frame.version >= 5 { d.u64()? } else { 0 };
        if frame.version >= 6 {
            op.explicit_reqid = d.get()?;
        }
        op.hobj.hash = op.pgid.pgid.seed;
        op.set_place(locator);
        if op.explicit_reqid.name == EntityName::default() && op.explicit_reqid.tid == 0 {
            op.explicit_reqid.inc = op.client_inc.cast_signed();
        }
        Ok(op)
    }
}

impl Payload for MOSDOp {
    const KIND: u16 = 42;
    const NAME: &'static str = "MOSDOp";
    const VERSION: u16 = 8;
    const COMPAT: u16 = 3;
    const PRIORITY: u16 = crate::PRIO_CLIENT_OP;

    fn encode_payload(&self, e: &mut Encoder, frame: &mut MessageFrame) {
        e.put(&self.pgid);
        e.u32(self.hobj.hash);
        e.u32(self.map_epoch);
        e.u32(self.flags);
        e.put(&self.explicit_reqid);
        e.put(&Trace::default());
        e.u32(self.client_inc);
        e.put(&self.mtime);
        e.put(&locator_of(&self.hobj));
        e.put(&self.hobj.oid);
        e.u16(u16::try_from(self.ops.len()).expect("an operation has fewer than 65,536 ops"));
        self.ops.iter().for_each(|op| e.put(op));
        e.u64(self.hobj.snap);
        e.u64(self.snap_seq);
        e.put(&self.snaps);
        e.i32(self.retry_attempt);
        e.u64(self.features);
        frame.data = OsdOp::join_data(&self.ops).into();
    }

    fn decode_payload(d: &mut Decoder, frame: &MessageFrame) -> Result<Self, DecodeError> {
        refuse_older(frame, 3, Self::NAME)?;
        if frame.version < 7 {
            return Self::decode_old(d, frame);
        }
        let mut op = Self::decode_front(d, frame.version)?;
        op.client_inc = d.u32()?;
        op.mtime = d.get()?;
        let locator = d.get()?;
        op.decode_tail(d, &frame.data)?;
        op.retry_attempt = d.i32()?;
        op.features = d.u64()?;
        op.set_place(locator);
        Ok(op)
    }
}

/// For an object with its key, or for a PG with the hash (Ceph: `get_object_locator`).
fn locator_of(hobj: &HObject) -> ObjectLocator {
    if hobj.oid.is_empty() {
        return ObjectLocator { hash: hobj.hash.into(), nspace: hobj.nspace.clone(), ..ObjectLocator::pool(hobj.pool) };
    }
    hobj.into()
}

/// The ops of a message, each with the length of its payload.
fn decode_heads(
    d: &mut Decoder,
    count: impl FnOnce(&mut Decoder) -> Result<u32, DecodeError>,
) -> Result<Vec<(OsdOp, u32)>, DecodeError> {
    let at = d.pos();
    let count = count(d)?;
    if count as usize > d.remaining() / OSD_OP_SIZE {
        return Err(DecodeError::Count { at, count: count.into(), left: d.remaining() });
    }
    (0..count).map(|_| OsdOp::decode_head(d)).collect()
}

/// The result of one op, whose `indata` is empty here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpResult {
    pub op: OsdOp,
    /// 0, a negative errno, or the op's return value.
    pub rval: i32,
    pub outdata: DataSegment,
}

/// `MOSDOpReply`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MOSDOpReply {
    pub oid: ByteStr,
    pub pgid: PgId,
    /// The request's flags, with `ONDISK` or `ACK` for what has been achieved.
    pub flags: i64,
    /// 0, a negative errno, or the operation's return value.
    pub result: i32,
    /// For clients that do not know the following two fields.
    pub bad_replay_version: EVersion,
    pub map_epoch: Epoch,
    pub ops: Vec<OpResult>,
    /// The request's.
    pub retry_attempt: i32,
    /// The version of the write; zero for reads.
    pub replay_version: EVersion,
    /// The object's version as users see it.
    pub user_version: Version,
    /// Another object to use instead.
    pub redirect: Option<RequestRedirect>,
}

impl Default for MOSDOpReply {
    fn default() -> Self {
        Self {
            oid: ByteStr::default(),
            pgid: PgId::default(),
            flags: 0,
            result: 0,
            bad_replay_version: EVersion::ZERO,
            map_epoch: 0,
            ops: Vec::new(),
            retry_attempt: -1,
            replay_version: EVersion::ZERO,
            user_version: 0,
            redirect: None,
        }
    }
}

impl MOSDOpReply {
    /// A reply to `request` with its ops, but without payloads and results. `reached` is `osd_flag::ONDISK`, `ACK`, or
    /// both.
    pub fn to(request: &MOSDOp, result: i32, map_epoch: Epoch, reached: u32) -> Self {
        const REACHED: u32 = osd_flag::ONDISK | osd_flag::ONNVRAM | osd_flag::ACK;
        let bare = |op: &OsdOp| OpResult {
            op: OsdOp { op: op.op, flags: op.flags, args: op.args, indata: Bytes::new() },
            ..OpResult::default()
        };
        Self {
            oid: request.hobj.oid.clone(),
            pgid: request.pgid.pgid,
            flags: (request.flags & !REACHED | reached).into(),
            result,
            map_epoch,
            ops: request.ops.iter().map(bare).collect(),
            retry_attempt: request.retry_attempt,
            ..Self::default()
        }
    }

    /// The size of the data that it returns.
    pub fn data_len(&self) -> u64 {
        self.ops.iter().map(|op| op.outdata.len() as u64).sum()
    }

    /// Sets the versions after a write (Ceph: `set_reply_versions`). Old clients read the first field, and rely on
    /// watches not changing it.
    pub fn set_reply_versions(&mut self, version: EVersion, user_version: Version) {
        self.replay_version = version;
        self.user_version = user_version;
        self.bad_replay_version = version;
        if user_version != 0 {
            self.bad_replay_version.version = user_version;
        }
    }

    /// Sets the versions after a read of an object that does not exist (Ceph: `set_enoent_reply_versions`).
    pub fn set_enoent_reply_versions(&mut self, version: EVersion, user_version: Version) {
        self.user_version = user_version;
        self.bad_replay_version = version;
    }

    /// The concatenated data of the results. That of a single one, and large data, is shared, not copied.
    fn join_outdata(&self) -> DataSegment {
        let mut with_data = self.ops.iter().filter(|o| !o.outdata.is_empty());
        match (with_data.next(), with_data.next()) {
            (None, _) => DataSegment::default(),
            (Some(only), None) => only.outdata.clone(),
            _ => DataSegment::concat(
                &self.ops.iter().flat_map(|o| o.outdata.parts().cloned()).collect::<Vec<_>>(),
                &KnownCrcs::NONE,
            ),
        }
    }
}

impl Payload for MOSDOpReply {
    const KIND: u16 = 43;
    const NAME: &'static str = "MOSDOpReply";
    const VERSION: u16 = 8;
    const COMPAT: u16 = 2;

    fn encode_payload(&self, e: &mut Encoder, frame: &mut MessageFrame) {
        e.put(&self.oid);
        e.put(&self.pgid);
        e.i64(self.flags);
        e.i32(self.result);
        e.put(&self.bad_replay_version);
        e.u32(self.map_epoch);
        e.u32(self.ops.len() as u32);
        for o in &self.ops {
            o.op.encode_head(e, u32::try_from(o.outdata.len()).expect("no result reaches 4 GiB"));
        }
        e.i32(self.retry_attempt);
        self.ops.iter().for_each(|o| e.i32(o.rval));
        e.put(&self.replay_version);
        e.u64(self.user_version);
        e.put(&self.redirect);
        e.put(&Trace::default());
        frame.data = self.join_outdata();
    }

    fn decode_payload(d: &mut Decoder, frame: &MessageFrame) -> Result<Self, DecodeError> {
        // Version 7 came with release 10.
        refuse_older(frame, 7, Self::NAME)?;
        let (oid, pgid, flags, result) = (d.get()?, d.get()?, d.i64()?, d.i32()?);
        let (bad_replay_version, map_epoch) = (d.get()?, d.u32()?);
        let heads = decode_heads(d, Decoder::u32)?;
        let retry_attempt = d.i32()?;
        let mut data = Decoder::new(frame.data.to_bytes());
        let result_of = |(op, len): (OsdOp, u32)| {
            let rval = d.i32()?;
            Ok(OpResult { op, rval, outdata: data.take(len as usize)?.into() })
        };
        let ops = heads.into_iter().map(result_of).collect::<Result<_, DecodeError>>()?;
        let (replay_version, user_version, redirect) = (d.get()?, d.u64()?, d.get()?);
        Ok(Self {
            oid,
            pgid,
            flags,
            result,
            bad_replay_version,
            map_epoch,
            ops,
            retry_attempt,
            replay_version,
            user_version,
            redirect,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_without_a_usual_length_may_return_more_than_expected() {
        let may = |op| MOSDOp { ops: vec![op], ..MOSDOp::default() }.may_return_more();
        let read = |len| may(OsdOp::extent(op::READ, 0, len, Bytes::new()));
        assert_eq!([0, 1, 4 << 20, 1 << 30].map(read), [true, false, false, true]);
        let other = |code| may(OsdOp { op: code, ..OsdOp::default() });
        assert_eq!([op::OMAPGETVALS, op::GETXATTRS, op::CALL, op::PGNLS].map(other), [true; 4]);
        assert_eq!([op::STAT, op::WRITE, op::OMAPSETVALS, op::WATCH].map(other), [false; 4]);
    }

    #[test]
    fn a_small_request_needs_memory_for_what_it_generates_or_sums() {
        let needed =
            |op, args| MOSDOp { ops: vec![OsdOp::new(op, args, vec![0; 4])], ..MOSDOp::default() }.memory_needed();
        let same = |length| needed(op::WRITESAME, OpArgs::WriteSame { offset: 0, length, data_length: 4 });
        assert_eq!([same(8000), same(u64::MAX)], [8004, (128 << 20) + 4]);
        assert_eq!(needed(op::CHECKSUM, OpArgs::Checksum { offset: 0, length: 8000, chunk_size: 0, kind: 0 }), 8004);
    }
}
