//! A compound operation on an object, and its result.

use bytes::Bytes;
use denc::{ByteStr, Encoder};
use messages::OpResult;
use types::osd_op::{OpArgs, OsdOp, cmpxattr, op, osd_flag};
use types::{HObject, ObjectLocator, PoolId, SNAP_DIR, SNAP_HEAD, SnapContext, SnapId, UTime, Version};

/// An operation on an object or, with [`Self::on_pg`], on a PG. Its ops are applied in order, all or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectOp {
    pub pool: PoolId,
    pub oid: ByteStr,
    /// If this is not empty, it determines the PG instead of the name.
    pub key: ByteStr,
    pub nspace: ByteStr,
    /// For operations on a PG, a hash that belongs to it.
    pub hash: Option<u32>,
    /// The snapshot to read.
    pub snap: SnapId,
    /// The existing snapshots, for writes.
    pub snapc: SnapContext,
    pub ops: Vec<OsdOp>,
    /// Bits of [`osd_flag`]; `READ` and `WRITE` follow from the ops.
    pub flags: u32,
    /// For writes; by default the time of submission.
    pub mtime: Option<UTime>,
}

/// The result of an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpReply {
    /// A negative errno, or the return value of the last op.
    pub result: i32,
    /// The object's user version.
    pub version: Version,
    pub ops: Vec<OpResult>,
}

impl OpReply {
    pub fn failed(errno: i32) -> Self {
        Self { result: -errno.abs(), ..Self::default() }
    }

    /// The output of the `n`th op.
    pub fn data(&self, n: usize) -> Bytes {
        self.ops.get(n).map(|o| o.outdata.to_bytes()).unwrap_or_default()
    }

    /// # Errors
    /// The positive errno.
    pub fn ok(self) -> Result<Self, i32> {
        if self.result < 0 { Err(-self.result) } else { Ok(self) }
    }
}

impl ObjectOp {
    pub fn new(pool: PoolId, oid: impl Into<ByteStr>) -> Self {
        Self {
            pool,
            oid: oid.into(),
            key: ByteStr::default(),
            nspace: ByteStr::default(),
            hash: None,
            snap: SNAP_HEAD,
            snapc: SnapContext::default(),
            ops: Vec::new(),
            flags: 0,
            mtime: None,
        }
    }

    /// An operation on the PG to which this hash belongs.
    pub fn on_pg(pool: PoolId, nspace: impl Into<ByteStr>, hash: u32) -> Self {
        Self { nspace: nspace.into(), hash: Some(hash), ..Self::new(pool, ByteStr::default()) }
    }

    pub fn in_namespace(mut self, nspace: impl Into<ByteStr>) -> Self {
        self.nspace = nspace.into();
        self
    }

    pub fn with_key(mut self, key: impl Into<ByteStr>) -> Self {
        self.key = key.into();
        self
    }

    pub fn with_flags(mut self, flags: u32) -> Self {
        self.flags |= flags;
        self
    }

    pub fn push(mut self, op: OsdOp) -> Self {
        use types::osd_op::{is_pg, is_read, is_write};
        if is_read(op.op) || is_pg(op.op) {
            self.flags |= osd_flag::READ;
        }
        if is_write(op.op) {
            self.flags |= osd_flag::WRITE;
        }
        self.ops.push(op);
        self
    }

    pub fn is_write(&self) -> bool {
        self.flags & osd_flag::WRITE != 0
    }

    fn plain(self, code: u16, indata: impl Into<Bytes>) -> Self {
        self.push(OsdOp::new(code, OpArgs::default(), indata))
    }

    // --- data

    pub fn read(self, offset: u64, length: u64) -> Self {
        self.push(OsdOp::extent(op::READ, offset, length, Bytes::new()))
    }

    /// Fails with `MAX_ERRNO` plus the offset of the first difference.
    pub fn cmpext(self, offset: u64, data: Bytes) -> Self {
        self.push(OsdOp::extent(op::CMPEXT, offset, data.len() as u64, data))
    }

    pub fn stat(self) -> Self {
        self.plain(op::STAT, Bytes::new())
    }

    pub fn write(self, offset: u64, data: Bytes) -> Self {
        self.push(OsdOp::extent(op::WRITE, offset, data.len() as u64, data))
    }

    pub fn write_full(self, data: Bytes) -> Self {
        self.push(OsdOp::extent(op::WRITEFULL, 0, data.len() as u64, data))
    }

    pub fn append(self, data: Bytes) -> Self {
        self.push(OsdOp::extent(op::APPEND, 0, data.len() as u64, data))
    }

    pub fn truncate(self, size: u64) -> Self {
        self.push(OsdOp::extent(op::TRUNCATE, size, 0, Bytes::new()))
    }

    pub fn zero(self, offset: u64, length: u64) -> Self {
        self.push(OsdOp::extent(op::ZERO, offset, length, Bytes::new()))
    }

    pub fn remove(self) -> Self {
        self.plain(op::DELETE, Bytes::new())
    }

    /// Deletes the object even if the cluster is full. Clients hold back what has neither flag, and OSDs beyond the failsafe
    /// ratio accept only `FULL_TRY`.
    pub fn remove_to_free_space(self) -> Self {
        self.remove().with_flags(osd_flag::FULL_FORCE | osd_flag::FULL_TRY)
    }

    /// `exclusive`: fail with `EEXIST` if the object exists.
    pub fn create(self, exclusive: bool) -> Self {
        let flags = if exclusive { types::osd_op::op_flag::EXCL } else { 0 };
        self.push(OsdOp { op: op::CREATE, flags, ..OsdOp::default() })
    }

    pub fn assert_version(self, ver: Version) -> Self {
        self.push(OsdOp::new(op::ASSERT_VER, OpArgs::AssertVer { unused: 0, ver }, Bytes::new()))
    }

    // --- attributes

    fn xattr(self, code: u16, name: impl AsRef<[u8]>, value: &[u8], cmp: (u8, u8)) -> Self {
        let name = name.as_ref();
        let args = OpArgs::Xattr {
            name_len: name.len() as u32,
            value_len: value.len() as u32,
            cmp_op: cmp.0,
            cmp_mode: cmp.1,
        };
        self.push(OsdOp::new(code, args, [name, value].concat()))
    }

    pub fn setxattr(self, name: impl AsRef<[u8]>, value: &[u8]) -> Self {
        self.xattr(op::SETXATTR, name, value, (0, 0))
    }

    pub fn getxattr(self, name: &str) -> Self {
        self.xattr(op::GETXATTR, name, &[], (0, 0))
    }

    pub fn rmxattr(self, name: impl AsRef<[u8]>) -> Self {
        self.xattr(op::RMXATTR, name, &[], (0, 0))
    }

    /// Fails the operation unless the attribute compares like `how` (`cmpxattr::EQ`, …) with `value`.
    pub fn cmpxattr(self, name: &str, how: u8, value: &[u8]) -> Self {
        self.xattr(op::CMPXATTR, name, value, (how, cmpxattr::MODE_STRING))
    }

    /// All attributes, as an encoded map.
    pub fn getxattrs(self) -> Self {
        self.plain(op::GETXATTRS, Bytes::new())
    }

    // --- omap

    pub fn omap_set<'a>(self, pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let pairs: sorted::SortedMap<ByteStr, Bytes> =
            pairs.into_iter().map(|(k, v)| (k.into(), Bytes::copy_from_slice(v))).collect();
        self.plain(op::OMAPSETVALS, denc::to_bytes(&pairs, 0))
    }

    /// Up to `max` pairs with keys after `after`: an encoded map, and a flag whether there are more.
    pub fn omap_get(self, after: &[u8], max: u64) -> Self {
        let mut e = Encoder::new(0);
        e.put(&ByteStr::from(after));
        e.u64(max);
        e.put(&ByteStr::default()); // a prefix to filter by
        self.plain(op::OMAPGETVALS, e.finish())
    }

    /// The pairs with these keys, as an encoded map.
    pub fn omap_get_by_keys<'a>(self, keys: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let keys: sorted::SortedSet<ByteStr> = keys.into_iter().map(Into::into).collect();
        self.plain(op::OMAPGETVALSBYKEYS, denc::to_bytes(&keys, 0))
    }

    pub fn omap_rm_keys<'a>(self, keys: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let keys: sorted::SortedSet<ByteStr> = keys.into_iter().map(Into::into).collect();
        self.plain(op::OMAPRMKEYS, denc::to_bytes(&keys, 0))
    }

    /// Fails the operation unless each value compares like `cmpxattr::EQ`, `LT` or `GT` with the one given here. A
    /// missing value is empty.
    pub fn omap_cmp<'a>(self, pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8], u8)>) -> Self {
        let pairs =
            pairs.into_iter().map(|(key, value, how)| (key.into(), (Bytes::copy_from_slice(value), how.into())));
        let pairs: sorted::SortedMap<ByteStr, (Bytes, i32)> = pairs.collect();
        self.plain(op::OMAP_CMP, denc::to_bytes(&pairs, 0))
    }

    pub fn omap_clear(self) -> Self {
        self.plain(op::OMAPCLEAR, Bytes::new())
    }

    pub fn omap_get_header(self) -> Self {
        self.plain(op::OMAPGETHEADER, Bytes::new())
    }

    pub fn omap_set_header(self, header: Bytes) -> Self {
        self.plain(op::OMAPSETHEADER, header)
    }

    // --- classes, listing

    /// Calls a method of an object class. `writes`: the method can change the object.
    pub fn call(self, class: &str, method: &str, input: &[u8], writes: bool) -> Self {
        let flag = if writes { osd_flag::WRITE } else { osd_flag::READ };
        self.push(OsdOp::call(class, method, input)).with_flags(flag)
    }

    /// Lists the objects of a PG, starting at `from`. Use this with [`Self::on_pg`].
    pub fn pgnls(self, from: &HObject, max: u64, start_epoch: u32) -> Self {
        let args = OpArgs::Pgls { count: max, start_epoch };
        self.push(OsdOp::new(op::PGNLS, args, denc::to_bytes(from, 0)))
    }

    /// Restores the object from a snapshot.
    pub fn rollback(self, snapid: SnapId) -> Self {
        self.push(OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid }, Bytes::new()))
    }

    /// Replaces the object by another one of the same pool, or by one of its snapshots.
    pub fn copy_from(self, source: &str, snapid: SnapId) -> Self {
        let args = OpArgs::CopyFrom { snapid, src_version: 0, flags: 0, src_fadvise_flags: 0 };
        let source = denc::to_bytes(&(ByteStr::from(source), ObjectLocator::pool(self.pool)), 0);
        self.push(OsdOp::new(op::COPY_FROM, args, source))
    }

    /// Lists the object's clones.
    pub fn list_snaps(self) -> Self {
        Self { snap: SNAP_DIR, ..self }.plain(op::LIST_SNAPS, Bytes::new())
    }

    pub fn set_alloc_hint(self, expected_object_size: u64, expected_write_size: u64, flags: u32) -> Self {
        let args = OpArgs::AllocHint { expected_object_size, expected_write_size, flags };
        self.push(OsdOp::new(op::SETALLOCHINT, args, Bytes::new()))
    }

    /// The ranges that hold data, as an encoded map.
    pub fn mapext(self, offset: u64, length: u64) -> Self {
        self.push(OsdOp::extent(op::MAPEXT, offset, length, Bytes::new()))
    }

    pub fn list_watchers(self) -> Self {
        self.plain(op::LIST_WATCHERS, Bytes::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_follow_from_the_ops() {
        let op = ObjectOp::new(1, "a").cmpxattr("n", cmpxattr::EQ, b"1").setxattr("n", b"2");
        assert_eq!(op.flags, osd_flag::READ | osd_flag::WRITE);
        assert_eq!(&op.ops[0].indata[..], b"n1");
        assert!(!ObjectOp::new(1, "a").stat().is_write());
        assert_eq!(ObjectOp::on_pg(1, "", 5).pgnls(&HObject::min(), 10, 3).flags, osd_flag::READ);
    }

    #[test]
    fn a_deletion_to_free_space_has_the_flags_that_ceph_s_rados_sets() {
        let op = ObjectOp::new(1, "a").remove_to_free_space();
        assert_eq!(op.flags, osd_flag::WRITE | osd_flag::FULL_FORCE | osd_flag::FULL_TRY);
    }
}
