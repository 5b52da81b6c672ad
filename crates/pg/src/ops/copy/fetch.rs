//! Fetches the source of a `COPY_FROM` piece by piece from the OSD that leads its PG.

use bytes::{Bytes, BytesMut};
use cls::Errno;
use denc::{ByteStr, from_bytes, to_bytes};
use messages::{MOSDOp, MOSDOpReply};
use sorted::SortedMap;
use types::errno::{EINVAL, EIO, EMSGSIZE};
use types::osd_op::copy_from_flag;
use types::{Epoch, HObject, OpArgs, OsdOp, SNAP_HEAD, SpgId, UTime, op, osd_flag};

use super::piece::{Cursor, Piece};
use super::{Copied, CopyData, RemoteCopy};
use crate::injected_bugs::{self, Bug};
use crate::ops::limits::REQUEST_BYTES_MAX;

/// A source that is being fetched.
#[derive(Debug, Clone)]
pub struct Fetch {
    source: RemoteCopy,
    /// The size of the pieces in bytes.
    chunk: u64,
    cursor: Cursor,
    /// Modification time, size and digests of the source: they tell it apart from another object that replaces it, and
    /// may have the same user version, since copies take that over.
    state: Option<(UTime, u64, Option<u32>, Option<u32>)>,
    got: CopyData,
    data: BytesMut,
    /// The size of the pieces so far.
    bytes: u64,
}

impl Fetch {
    /// Fetches the source in pieces of about `chunk` bytes.
    pub fn new(source: RemoteCopy, chunk: u64) -> Self {
        let got = CopyData { user_version: source.version, ..CopyData::default() };
        Self { source, chunk, cursor: Cursor::default(), state: None, got, data: BytesMut::new(), bytes: 0 }
    }

    pub fn source(&self) -> &RemoteCopy {
        &self.source
    }

    /// The request for the next piece, to be sent to the source's primary. `hash` is the object's.
    pub fn request(&self, pgid: SpgId, hash: u32, map_epoch: Epoch) -> MOSDOp {
        const FLAGS: [(u8, u32); 5] = [
            (copy_from_flag::FLUSH, osd_flag::FLUSH),
            (copy_from_flag::IGNORE_CACHE, osd_flag::IGNORE_CACHE),
            (copy_from_flag::IGNORE_OVERLAY, osd_flag::IGNORE_OVERLAY),
            (copy_from_flag::MAP_SNAP_CLONE, osd_flag::MAP_SNAP_CLONE),
            (copy_from_flag::RWORDERED, osd_flag::RWORDERED),
        ];
        let s = &self.source;
        let asked = FLAGS.iter().filter(|(bit, _)| s.flags & bit != 0).fold(0, |all, (_, flag)| all | flag);
        let get = OsdOp {
            flags: s.fadvise,
            ..OsdOp::new(op::COPY_GET, OpArgs::CopyGet { max: self.chunk }, to_bytes(&(&self.cursor, self.chunk), 0))
        };
        let assert_version = |ver| OsdOp::new(op::ASSERT_VER, OpArgs::AssertVer { unused: 0, ver }, Bytes::new());
        let is_guarded = self.got.user_version != 0 && !injected_bugs::has(Bug::MixedCopy);
        let guard = is_guarded.then(|| assert_version(self.got.user_version));
        MOSDOp {
            pgid,
            hobj: HObject {
                oid: s.oid.clone(),
                key: s.locator.key.clone(),
                nspace: s.locator.nspace.clone(),
                pool: s.locator.pool,
                snap: if s.snap == 0 { SNAP_HEAD } else { s.snap },
                hash,
                max: false,
            },
            map_epoch,
            flags: osd_flag::READ | osd_flag::KNOWN_REDIR | asked,
            ops: guard.into_iter().chain([get]).collect(),
            features: types::features::ALL,
            ..MOSDOp::default()
        }
    }

    /// Handles a reply. `Some` if the copy is complete or has failed; otherwise the next piece must be requested.
    pub fn on_reply(&mut self, reply: &MOSDOpReply) -> Option<Copied> {
        let outcome = match self.add_piece(reply) {
            Ok(false) => return None,
            Ok(true) => {
                self.got.data = std::mem::take(&mut self.data).freeze();
                Ok(std::mem::take(&mut self.got))
            }
            Err(errno) => Err(errno),
        };
        Some(Copied { source: self.source.clone(), outcome })
    }

    /// The source has been replaced.
    fn start_again(&mut self) -> Result<bool, Errno> {
        *self = Self::new(self.source.clone(), self.chunk);
        Ok(false)
    }

    /// True if it was the last piece.
    fn add_piece(&mut self, reply: &MOSDOpReply) -> Result<bool, Errno> {
        if reply.result < 0 {
            // The source is now shorter than what we have.
            let is_replaced = -reply.result == EINVAL && self.state.is_some();
            return if is_replaced { self.start_again() } else { Err(-reply.result) };
        }
        let raw = reply.ops.last().ok_or(EIO)?.outdata.to_bytes();
        self.bytes += raw.len() as u64;
        if self.bytes > REQUEST_BYTES_MAX {
            return Err(EMSGSIZE);
        }
        let piece: Piece = from_bytes(raw).map_err(|_| EIO)?;
        let progress = piece.cursor != self.cursor;
        if !progress && !piece.cursor.is_complete() {
            return Err(EIO);
        }
        let state = (piece.mtime, piece.size, piece.data_digest, piece.omap_digest);
        if self.state.is_some_and(|before| before != state) && !injected_bugs::has(Bug::MixedCopy) {
            return self.start_again();
        }
        self.state = Some(state);
        let got = &mut self.got;
        got.user_version = reply.user_version;
        got.mtime = piece.mtime;
        got.attrs.extend(piece.attrs);
        self.data.extend_from_slice(&piece.data);
        if !piece.omap_header.is_empty() {
            got.omap_header = piece.omap_header;
        }
        if !piece.omap_data.is_empty() {
            let pairs: SortedMap<ByteStr, Bytes> = from_bytes(piece.omap_data).map_err(|_| EIO)?;
            // Unlike `extend`, this does not go through the earlier ones again.
            pairs.into_iter().for_each(|(key, value)| _ = got.omap.insert(key, value));
        }
        (got.data_digest, got.omap_digest) = (piece.data_digest, piece.omap_digest);
        (got.truncate_seq, got.truncate_size) = (piece.truncate_seq, piece.truncate_size);
        (got.reqids, got.reqid_return_codes) = (piece.reqids, piece.reqid_return_codes);
        self.cursor = piece.cursor;
        if !self.cursor.is_complete() {
            return Ok(false);
        }
        let intact = self.got.data_digest.is_none_or(|crc| crc == types::crc32c(u32::MAX, &self.data));
        if self.data.len() as u64 == piece.size && intact { Ok(true) } else { Err(EIO) }
    }
}
