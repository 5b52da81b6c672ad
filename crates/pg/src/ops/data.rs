//! Ops that read an object's data.
//!
//! Small ranges are read at once if they are in memory. Others are collected and read asynchronously, so that a slow disk
//! does not delay other ops; then the vector is executed again with the data. An op whose data is missing counts as successful
//! meanwhile, so that the ranges of later ops are read in the same round.

use bytes::Bytes;
use denc::Encoder;
use messages::OpResult;
use types::errno::{EINVAL, ENOENT, MAX_ERRNO};
use types::osd_op::{OpArgs, checksum_type};
use types::{DataSegment, KnownCrcs, crc32c};

use super::exec::{Exec, Step, Stop, kib};
use super::xxhash::{xxh32, xxh64};
use super::{Blocked, ReadRange};

/// The largest synchronous read, if it is in memory. Other ops of the OSD wait meanwhile.
const SYNC_READ_MAX: u64 = 64 << 10;

/// Offset and length of all extents with the holes between them, if one read of that costs less than a read of each.
fn dense_span(extents: &[(u64, u64)]) -> Option<(u64, u64)> {
    const EXTENTS_MIN: usize = 16;
    /// Holes need no disk, but memory and the time to zero it.
    const SPAN_MAX: u64 = 8 << 20;
    const SPAN_PER_EXTENT_MAX: u64 = 32 << 10;
    let ((start, _), (last, len)) = (extents.first()?, extents.last()?);
    let span = last + len - start;
    let is_dense = span <= SPAN_MAX.min(extents.len() as u64 * SPAN_PER_EXTENT_MAX);
    (extents.len() >= EXTENTS_MIN && is_dense).then_some((*start, span))
}

impl Exec<'_, '_> {
    /// Reads a range within the object; `None` if that must be done asynchronously.
    fn bytes(&mut self, off: u64, len: u64) -> Step<Option<Bytes>> {
        if len == 0 {
            return Ok(Some(Bytes::new()));
        }
        self.check_stored()?;
        self.data_bytes += len;
        let range = || ReadRange { soid: self.goid.hobj.clone(), off, len };
        if !self.env.prefetched.is_empty()
            && let Some(data) = self.env.prefetched.get(&range())
        {
            return self.check_length(off, len, data.len() as u64).map(|()| Some(data.to_bytes()));
        }
        if len <= SYNC_READ_MAX
            && let Some(read) = self.env.store.try_read(self.coll(), &self.goid, off, len)
        {
            let data = read.map_err(|e| self.damaged(e))?.unwrap_or_default();
            return self.check_length(off, len, data.len() as u64).map(|()| Some(data));
        }
        self.wanted.push(range());
        Ok(None)
    }

    /// The checksum of the first range that was read for this vector; usually that is the only one.
    fn known_crcs(&self) -> KnownCrcs {
        self.env.prefetched.values().next().map_or(KnownCrcs::NONE, DataSegment::known_crcs)
    }

    /// ENOENT if earlier ops of the vector have created the object: the store does not have its data yet.
    fn check_stored(&self) -> Step {
        if self.before.exists { Ok(()) } else { Err(ENOENT.into()) }
    }

    /// Detects an object that is shorter on disk than its info says, or gone.
    fn check_length(&self, off: u64, len: u64, found: u64) -> Step {
        let had = self.before.oi.size.saturating_sub(off).min(len);
        if found < had {
            let why = format!("only {found} of {had} bytes at offset {off} exist");
            return Err(Stop::Blocked(Blocked::Damaged { soid: self.soid().clone(), why }));
        }
        Ok(())
    }

    /// Like [`Self::bytes`], for an op that cannot continue without the data.
    pub fn bytes_now(&mut self, off: u64, len: u64) -> Step<Bytes> {
        self.bytes(off, len)?.ok_or_else(|| self.wait_for_reads())
    }

    /// Stops the vector until the ranges that it wants have been read.
    pub fn wait_for_reads(&mut self) -> Stop {
        Stop::Blocked(Blocked::Read(std::mem::take(&mut self.wanted)))
    }

    /// `READ`: the data, and the arguments for the reply. Length 0 reads to the end (Ceph: `do_read`). Unlike Ceph, this
    /// does not check the object's data digest: the store verifies each block that it reads, and scrub compares digests.
    pub fn read_op(
        &mut self,
        offset: u64,
        length: u64,
        truncate_size: u64,
        truncate_seq: u32,
    ) -> Step<(DataSegment, OpArgs)> {
        let size = self.size_seen(offset, length, truncate_size, truncate_seq);
        let wanted = if length == 0 { size } else { length };
        let len = wanted.min(size.saturating_sub(offset));
        let data = self.bytes(offset, len)?.unwrap_or_default();
        self.stats.num_rd += 1;
        self.stats.num_rd_kb += kib(len);
        let length = data.len() as u64;
        Ok((DataSegment::of(data, &self.known_crcs()), OpArgs::Extent { offset, length, truncate_size, truncate_seq }))
    }

    /// The size as the client sees it. It may know of a truncation that has not reached this OSD yet.
    fn size_seen(&self, offset: u64, length: u64, truncate_size: u64, truncate_seq: u32) -> u64 {
        let reaches = offset.saturating_add(length) > truncate_size;
        match self.obs.oi.truncate_seq < u64::from(truncate_seq) && reaches {
            true => self.obs.oi.size.min(truncate_size),
            false => self.obs.oi.size,
        }
    }

    fn extents(&mut self, offset: u64, length: u64) -> Step<Vec<(u64, u64)>> {
        self.check_stored()?;
        let len = length.min(self.before.oi.size.saturating_sub(offset));
        if len == 0 {
            return Ok(Vec::new());
        }
        self.visited += len / os::BLOCK;
        let (store, coll) = (self.env.store, self.coll());
        let extents = store.extents(coll, &self.goid, offset, len).map_err(|e| self.damaged(e))?;
        // What the disk has lost at the end must not pass for a hole.
        if extents.last().is_none_or(|(off, n)| off + n < offset + len) {
            let stored = store.stat(coll, &self.goid).map_err(|e| self.damaged(e))?.map_or(0, |stat| stat.size);
            self.check_length(offset, len, stored.saturating_sub(offset))?;
        }
        Ok(extents)
    }

    /// Appends the data of each extent, as far as it is there yet.
    fn read_extents(&mut self, extents: &[(u64, u64)], pieces: &mut Vec<Bytes>) -> Step {
        // Holes do not count against the limit of a request's size, so only its first read may include them.
        let Some((start, span)) = dense_span(extents).filter(|_| self.data_bytes == 0) else {
            for (off, len) in extents {
                pieces.push(self.bytes(*off, *len)?.unwrap_or_default());
            }
            return Ok(());
        };
        if let Some(all) = self.bytes(start, span)? {
            pieces.extend(extents.iter().map(|(off, len)| all.slice((off - start) as usize..).slice(..*len as usize)));
        }
        self.data_bytes = extents.iter().map(|(_, len)| len).sum();
        Ok(())
    }

    /// `MAPEXT`: the extents that have data.
    pub fn map_extents(&mut self, offset: u64, length: u64) -> Step<Bytes> {
        let extents = self.extents(offset, length)?;
        let bytes = denc::to_bytes(&extents, 0);
        self.stats.num_rd += 1;
        self.stats.num_rd_kb += kib(bytes.len() as u64);
        Ok(bytes)
    }

    /// `SPARSE_READ`: the extents that have data, and their contents. Unlike release 16, this accepts reads
    /// that name a truncation: kernels, and clients from release 18 on, send them.
    pub fn sparse_read(
        &mut self,
        offset: u64,
        length: u64,
        truncate_size: u64,
        truncate_seq: u32,
        out: &mut OpResult,
    ) -> Step<i32> {
        let size = self.size_seen(offset, length, truncate_size, truncate_seq);
        let extents = self.extents(offset, length.min(size.saturating_sub(offset)))?;
        // The first is set below, to the list of extents and the length of the others.
        let mut pieces = Vec::with_capacity(1 + extents.len());
        pieces.push(Bytes::new());
        self.read_extents(&extents, &mut pieces)?;
        let total: usize = pieces.iter().map(Bytes::len).sum();
        let mut e = Encoder::with_capacity(0, 8 + 16 * extents.len());
        e.put(&extents);
        e.u32(total as u32);
        pieces[0] = e.finish();
        out.outdata = DataSegment::concat(&pieces, &self.known_crcs());
        if let OpArgs::Extent { length, .. } = &mut out.op.args {
            *length = total as u64;
        }
        self.stats.num_rd += 1;
        self.stats.num_rd_kb += kib(total as u64);
        Ok(0)
    }

    /// `CMPEXT`: bytes past the end compare as zeros. The errno encodes the offset of the first difference.
    pub fn compare_extent(
        &mut self,
        offset: u64,
        length: u64,
        truncate_size: u64,
        truncate_seq: u32,
        input: &Bytes,
        out: &mut OpResult,
    ) -> Step {
        let mut size = self.obs.oi.size;
        if self.obs.oi.truncate_seq < u64::from(truncate_seq) && offset.saturating_add(length) > truncate_size {
            size = truncate_size;
        }
        let len = length.min(size.saturating_sub(offset));
        out.op.args = OpArgs::Extent { offset, length: len, truncate_size, truncate_seq };
        let data = match len == 0 || !self.before.exists || self.before.oi.is_whiteout() {
            true => Some(Bytes::new()),
            false => self.counted_bytes(offset, len)?,
        };
        let Some(data) = data else { return Ok(()) };
        let stored = data.iter().chain(std::iter::repeat(&0));
        match input.iter().zip(stored).position(|(a, b)| a != b) {
            None => Ok(()),
            Some(at) => Err(Stop::Errno(MAX_ERRNO.saturating_add(i32::try_from(at).unwrap_or(i32::MAX)))),
        }
    }

    /// Reads at most to the end of the object, as for length 0, and updates the statistics.
    fn counted_bytes(&mut self, offset: u64, length: u64) -> Step<Option<Bytes>> {
        let size = self.obs.oi.size;
        let wanted = if length == 0 { size } else { length };
        let data = self.bytes(offset, wanted.min(size.saturating_sub(offset)))?;
        self.stats.num_rd += 1;
        self.stats.num_rd_kb += kib(data.as_ref().map_or(0, Bytes::len) as u64);
        Ok(data)
    }

    /// Like [`Self::counted_bytes`], for an op or class that cannot continue without the data.
    pub fn read_now(&mut self, offset: u64, length: u64) -> Step<Bytes> {
        self.counted_bytes(offset, length)?.ok_or_else(|| self.wait_for_reads())
    }

    /// `CHECKSUM`: the checksums of all chunks, each starting with the value in the input.
    pub fn checksum(
        &mut self,
        offset: u64,
        length: u64,
        chunk: u32,
        kind: u8,
        input: &Bytes,
        out: &mut OpResult,
    ) -> Step {
        let aligned = |len: u64| chunk == 0 || len.is_multiple_of(chunk.into());
        if chunk > 0 && length == 0 || !aligned(length) {
            return Err(EINVAL.into());
        }
        let size = self.obs.oi.size;
        let len = match (offset, length) {
            (0, 0) => size,
            _ if offset >= size => return Ok(()),
            _ => length.min(size - offset),
        };
        out.op.args = OpArgs::Checksum { offset, length: len, chunk_size: chunk, kind };
        if !aligned(len) {
            return Err(EINVAL.into());
        }
        let init_size = match kind {
            checksum_type::XXHASH32 | checksum_type::CRC32C => 4,
            checksum_type::XXHASH64 => 8,
            _ => return Err(EINVAL.into()),
        };
        let init = input.get(..init_size).ok_or(EINVAL)?;
        let init = init.iter().rev().fold(0_u64, |n, b| n << 8 | u64::from(*b));
        let data = if len == 0 { Some(Bytes::new()) } else { self.counted_bytes(offset, len)? };
        let Some(data) = data else { return Ok(()) };
        if data.len() as u64 != len {
            return Err(EINVAL.into());
        }
        let chunk = if chunk == 0 { data.len() } else { chunk as usize };
        let count = data.len().checked_div(chunk).unwrap_or(0);
        let mut e = Encoder::with_capacity(0, 4 + 8 * count);
        e.u32(count as u32);
        for piece in data.chunks(chunk.max(1)) {
            match kind {
                checksum_type::XXHASH32 => e.u32(xxh32(init as u32, piece)),
                checksum_type::XXHASH64 => e.u64(xxh64(init, piece)),
                _ => e.u32(crc32c(init as u32, piece)),
            }
        }
        out.outdata = e.finish().into();
        Ok(())
    }
}
