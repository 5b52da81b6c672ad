//! Copying an object: `COPY_GET` returns its state in pieces, `COPY_FROM` replaces an object by such a copy.
//!
//! The source may be in any pool and on any OSD. So `COPY_FROM` first returns [`Blocked::Remote`]; the OSD runs a
//! [`Fetch`] and has the vector executed again with the result. Only a snapshot of the same object is read directly.
//!
//! Ceph: `PrimaryLogPG::do_copy_get`, `_copy_some`, `process_copy_chunk`, `finish_copyfrom`.

mod fetch;
mod piece;

use bytes::Bytes;
use cls::Errno;
use denc::{ByteStr, Decoder, Encoder, to_bytes};
use messages::{MOSDOp, MOSDOpReply};
use os::TxOp;
use sorted::SortedMap;
use types::errno::{EFBIG, EINVAL, EIO, ENOENT, EOPNOTSUPP};
use types::osd_op::copy_from_flag;
use types::{ObjectLocator, OpArgs, OsdOp, OsdReqId, SnapId, UTime, Version, object_flag, op, osd_flag};

use super::exec::{Exec, Step, Stop, decoded, kib};
use super::{Blocked, Executed, OpEnv, Volume, execute};

pub use fetch::Fetch;

use piece::{Cursor, Piece};

/// The source of a `COPY_FROM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteCopy {
    pub oid: ByteStr,
    pub locator: ObjectLocator,
    pub snap: SnapId,
    /// The user version that the source must have; 0 for any.
    pub version: Version,
    /// Bits of [`copy_from_flag`].
    pub flags: u8,
    pub fadvise: u32,
}

/// The result of fetching a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copied {
    pub source: RemoteCopy,
    pub outcome: Result<CopyData, Errno>,
}

/// Everything that a copy takes over from its source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyData {
    pub mtime: UTime,
    pub user_version: Version,
    pub data: Bytes,
    /// By the names that clients use.
    pub attrs: SortedMap<ByteStr, Bytes>,
    pub omap_header: Bytes,
    pub omap: SortedMap<ByteStr, Bytes>,
    pub data_digest: Option<u32>,
    pub omap_digest: Option<u32>,
    pub truncate_seq: u64,
    pub truncate_size: u64,
    /// Recent requests on the source. If a client repeats one on the copy, it counts as done.
    pub reqids: Vec<(OsdReqId, Version)>,
    pub reqid_return_codes: SortedMap<u32, i32>,
}

/// The reply to a `COPY_GET` of an object that does not exist.
pub(super) fn reply_not_found(env: &OpEnv, msg: &MOSDOp) -> Executed {
    let mut reply = MOSDOpReply::to(msg, -ENOENT, env.epoch, osd_flag::ACK | osd_flag::ONDISK);
    if let Some(first) = reply.ops.first_mut() {
        first.rval = -ENOENT;
        first.outdata = to_bytes(&Piece { size: u64::MAX, ..Piece::default() }, types::features::ALL).into();
    }
    Executed::Reply { reply: Box::new(reply), effects: None, read: Volume::default() }
}

impl Exec<'_, '_> {
    /// `COPY_GET`: the next piece after a cursor, of about the size that the client asks for.
    pub fn copy_get(&mut self, input: &Bytes) -> Step<Bytes> {
        let (cursor, max): (Cursor, u64) = decoded(input)?;
        let oi = &self.before.oi;
        let mut piece = Piece {
            size: oi.size,
            mtime: oi.mtime,
            cursor,
            data_digest: oi.test_flag(object_flag::DATA_DIGEST).then_some(oi.data_digest),
            omap_digest: oi.test_flag(object_flag::OMAP_DIGEST).then_some(oi.omap_digest),
            truncate_seq: oi.truncate_seq,
            truncate_size: oi.truncate_size,
            ..Piece::default()
        };
        match self.goid.hobj.is_head() {
            true => piece.snap_seq = self.snapset.seq,
            false => piece.snaps = self.snapset.clone_snaps.get(&self.goid.hobj.snap).cloned().unwrap_or_default(),
        }
        if !piece.cursor.attr_complete {
            piece.attrs = self.xattrs()?;
            piece.cursor.attr_complete = true;
        }
        let left = self.copy_data(&mut piece, max)?;
        self.copy_omap(&mut piece, left)?;
        Ok(to_bytes(&piece, self.env.peer.features))
    }

    /// Returns how many bytes are left for the omap.
    fn copy_data(&mut self, piece: &mut Piece, max: u64) -> Step<u64> {
        let at = piece.cursor.data_offset;
        if max == 0 || piece.cursor.data_complete {
            return Ok(max);
        }
        let len = max.min(piece.size.checked_sub(at).ok_or(EINVAL)?);
        piece.data = self.bytes_now(at, len)?;
        piece.cursor.data_offset = at + len;
        piece.cursor.data_complete = at + len == piece.size;
        Ok(max - len)
    }

    fn copy_omap(&mut self, piece: &mut Piece, left: u64) -> Step {
        if !self.env.pool.supports_omap() || !self.before.oi.is_omap() {
            piece.cursor.omap_complete = true;
            return Ok(());
        }
        if left == 0 || piece.cursor.omap_complete || !piece.cursor.data_complete {
            return Ok(());
        }
        let mut e = Encoder::new(0);
        let count_at = e.reserve_u32();
        let (mut count, mut last) = (0, None);
        let after = piece.cursor.omap_offset.clone();
        if after.is_empty() {
            piece.omap_header = self.omap_header()?;
            // No scan finds the empty key, but the omap's digest covers it.
            if let Some(value) = self.omap_values(std::slice::from_ref(&after))?.remove(&after) {
                e.put(&after);
                e.put(&value);
                count += 1;
            }
        }
        let more = self.scan(after.as_bytes(), b"", u64::MAX, |key, value| {
            let fits = last.is_none() || (e.len() as u64) < left + 4;
            if fits {
                e.put(key);
                e.put(value);
                count += 1;
                last = Some(key.clone());
            }
            fits
        })?;
        e.fill_u32(count_at, count);
        if count > 0 {
            piece.omap_data = e.finish();
        }
        match last {
            Some(key) if more => piece.cursor.omap_offset = key,
            _ => piece.cursor.omap_complete = true,
        }
        Ok(())
    }

    /// `COPY_FROM`, `COPY_FROM2`: replaces the object by a copy of another one, including its version.
    pub fn copy_from(&mut self, osd_op: &OsdOp) -> Step {
        let OpArgs::CopyFrom { snapid, src_version, flags, src_fadvise_flags } = osd_op.args else {
            return Err(EINVAL.into());
        };
        let extended = osd_op.op == op::COPY_FROM2;
        if extended && flags & !copy_from_flag::ALL != 0 {
            return Err(EINVAL.into());
        }
        let mut d = Decoder::new(osd_op.indata.clone());
        let (oid, locator): (ByteStr, ObjectLocator) = d.get().map_err(|_| EINVAL)?;
        let truncate: Option<(u32, u64)> = match extended && flags & copy_from_flag::TRUNCATE_SEQ != 0 {
            true => Some(d.get().map_err(|_| EINVAL)?),
            false => None,
        };
        let dest = &self.goid.hobj;
        let same_name = (&oid, &locator.key, &locator.nspace) == (&dest.oid, &dest.key, &dest.nspace);
        let is_family = same_name && locator.pool == dest.pool;
        if is_family && snapid == dest.snap {
            return Err(EINVAL.into());
        }
        let source = RemoteCopy { oid, locator, snap: snapid, version: src_version, flags, fadvise: src_fadvise_flags };
        let outcome = match self.env.copied {
            Some(copied) if copied.source == source => copied.outcome.clone(),
            _ if is_family => self.fetch_snapshot(source)?,
            _ => return Err(Stop::Blocked(Blocked::Remote(Box::new(source)))),
        };
        self.replace_by(outcome.map_err(Stop::Refused)?, truncate)
    }

    /// Fetches a snapshot of the object itself. A request to the PG would wait for the lock that this op holds.
    fn fetch_snapshot(&mut self, source: RemoteCopy) -> Step<Result<CopyData, Errno>> {
        let mut fetch = Fetch::new(source, self.env.cfg.copy_chunk);
        loop {
            let request = fetch.request(self.env.pgid, self.goid.hobj.hash, self.env.epoch);
            match execute(self.env, &request) {
                Executed::Reply { reply, .. } => {
                    if let Some(copied) = fetch.on_reply(&reply) {
                        return Ok(copied.outcome);
                    }
                }
                Executed::Blocked(why) => return Err(Stop::Blocked(why)),
                Executed::Write(_) | Executed::Drop => return Err(EIO.into()),
            }
        }
    }

    fn replace_by(&mut self, copy: CopyData, truncate: Option<(u32, u64)>) -> Step {
        let has_omap = !copy.omap.is_empty() || !copy.omap_header.is_empty();
        if has_omap && !self.env.pool.supports_omap() {
            return Err(EOPNOTSUPP.into());
        }
        if copy.data.len() as u64 > self.env.cfg.max_object_size {
            return Err(EFBIG.into());
        }
        let (coll, oid, old, new) = (self.coll(), self.goid.clone(), self.obs.oi.size, copy.data.len() as u64);
        if self.obs.exists {
            self.push(TxOp::Remove { coll, oid: oid.clone() });
        }
        self.create_object();
        if new > 0 {
            self.push(TxOp::Write { coll, oid: oid.clone(), off: 0, data: copy.data, fadvise: 0 });
        }
        if !copy.omap_header.is_empty() {
            self.push(TxOp::OmapSetHeader { coll, oid: oid.clone(), header: copy.omap_header });
        }
        if !copy.omap.is_empty() {
            self.push(TxOp::OmapSet { coll, oid: oid.clone(), keys: copy.omap });
        }
        if !copy.attrs.is_empty() {
            let attrs = copy.attrs.into_iter().map(|(n, v)| (super::attr::stored_name(n.as_bytes()), v)).collect();
            self.push(TxOp::SetAttrs { coll, oid, attrs });
        }
        self.modified.insert(0, old);
        self.clean.mark_data_region_dirty(0, old.max(new));
        self.clean.mark_omap_dirty();
        self.resize(new);
        self.note_alloc_hint(0, 0, 0);
        self.stats.num_wr += 1;
        self.stats.num_wr_kb += kib(new);
        let oi = &mut self.obs.oi;
        (oi.truncate_seq, oi.truncate_size) = match truncate {
            Some((seq, size)) => (seq.into(), size),
            None => (copy.truncate_seq, copy.truncate_size),
        };
        match copy.data_digest {
            Some(crc) => oi.set_data_digest(crc),
            None => oi.clear_data_digest(),
        }
        match copy.omap_digest {
            Some(crc) => oi.set_omap_digest(crc),
            None => oi.clear_omap_digest(),
        }
        match has_omap {
            true => oi.set_flag(object_flag::OMAP),
            false => oi.clear_flag(object_flag::OMAP),
        }
        self.copied = Some(super::exec::CopiedMeta {
            user_version: copy.user_version,
            mtime: copy.mtime,
            reqids: copy.reqids,
            reqid_return_codes: copy.reqid_return_codes.into_iter().collect(),
        });
        Ok(())
    }
}
