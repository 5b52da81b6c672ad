//! Reading objects: the blocks are looked up under the lock of the state, and read without it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use os::{Access, AccessKind, Coll, ReadError};
use types::{DataSegment, GHObject, IntervalSet};

use crate::alloc::{Phys, Run};
use crate::buffers::ReadBuffer;
use crate::crc::crc32c;
use crate::device::DIRECT_READ;
use crate::extent::Extent;
use crate::freed::FreedMark;
use crate::gather::{self, Gathered};
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, Onode, chunk_key};
use crate::patch::base_key;
use crate::record::Piece;
use crate::state::{Shared, State};

/// Where reads may find data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Anywhere,
    /// Only the disk itself: what is cached proves nothing about it.
    Disk,
}

/// How many blocks are decompressed at once by a caller that cannot wait.
const UNPACKED_MAX: u64 = CHUNK_BLOCKS;
/// How many runs such a caller reads from the page cache: each takes a system call.
const RUNS_MAX: usize = 256;
/// How many bytes it reads, including holes.
const BYTES_MAX: usize = 4 << 20;

/// Pending pieces that overlap blocks `first..last`, in order.
fn overlapping(pending: &BTreeMap<Phys, Piece>, first: Phys, last: Phys) -> impl Iterator<Item = &Piece> {
    let before = pending.range(..first).next_back().filter(|(start, p)| *start + p.blocks > first);
    before.into_iter().chain(pending.range(first..last)).map(|(_, p)| p)
}

fn pending_in(pending: &BTreeMap<Phys, Piece>, first: Phys, last: Phys) -> Vec<Piece> {
    overlapping(pending, first, last).cloned().collect()
}

fn any_pending(pending: &BTreeMap<Phys, Piece>, first: Phys, last: Phys) -> bool {
    overlapping(pending, first, last).next().is_some()
}

/// Splits blocks into holes, contiguous runs on the disk, and successive blocks of a compressed extent.
pub fn contiguous_runs(blocks: &[Block]) -> impl Iterator<Item = &[Block]> {
    blocks.chunk_by(|a, b| match (a, b) {
        (Block::Hole, Block::Hole) => true,
        (Block::Plain { phys, .. }, Block::Plain { phys: next, .. }) => phys + 1 == *next,
        (Block::Packed(extent, i), Block::Packed(other, next)) => extent.place() == other.place() && i + 1 == *next,
        _ => false,
    })
}

/// Appends `len` bytes of a piece from block `first` on; the piece must cover them.
fn append_piece(piece: &Piece, first: Phys, len: usize, out: &mut Vec<u8>) {
    let end = out.len() + len;
    let from = piece.data.get((first - piece.phys) as usize * BLOCK as usize..).unwrap_or_default();
    out.extend_from_slice(&from[..from.len().min(len)]);
    out.resize(end, 0);
}

/// Copies the overlap of `piece` and the blocks from `first` on into `buf`.
pub fn copy_piece(piece: &Piece, first: Phys, buf: &mut [u8]) {
    let n = buf.len() as u64 / BLOCK;
    let (start, end) = (piece.phys.max(first), (piece.phys + piece.blocks).min(first + n));
    if start >= end {
        return;
    }
    let to = &mut buf[((start - first) as usize * BLOCK as usize)..((end - first) as usize * BLOCK as usize)];
    let from = piece.data.get((start - piece.phys) as usize * BLOCK as usize..).unwrap_or_default();
    let have = from.len().min(to.len());
    to[..have].copy_from_slice(&from[..have]);
    to[have..].fill(0);
}

/// In each message about data that does not match its checksum.
pub const WRONG_CRC: &str = "crc32c is";

/// The checksum of these blocks together, unless one is a hole or compressed.
fn stored_crc(blocks: &[Block]) -> Option<u32> {
    let crc_of = |block: &Block| if let Block::Plain { crc, .. } = block { Some(*crc) } else { None };
    blocks
        .iter()
        .all(|block| crc_of(block).is_some())
        .then(|| types::crc32c_of_blocks(blocks.iter().filter_map(crc_of)))
}

/// Checks the data of blocks that are not compressed.
pub fn verify(blocks: &[Block], data: &[u8]) -> Result<(), (usize, String)> {
    // Data that is in none of the processor's caches is summed three times as fast in one go.
    if blocks.len() > 1 && stored_crc(blocks).is_some_and(|crc| crc == crc32c(data)) {
        return Ok(());
    }
    for (i, (block, bytes)) in blocks.iter().zip(data.as_chunks::<{ BLOCK as usize }>().0).enumerate() {
        let Block::Plain { phys, crc } = block else { continue };
        let got = crc32c(bytes);
        if got != *crc {
            return Err((i, format!("block {phys}: {WRONG_CRC} {got:08x}, should be {crc:08x}")));
        }
    }
    Ok(())
}

pub fn decode_row<T: denc::Decode>(table: Table, row: Bytes) -> Result<T, KvError> {
    denc::from_bytes(row).map_err(|e| KvError::Db(format!("a row of table {table:?} cannot be decoded: {e}")))
}

/// The blocks that an object or a chunk has in its row.
pub fn blocks_in_row(table: Table, row: Bytes) -> Result<Chunk, KvError> {
    match table {
        Table::Object => decode_row::<Onode>(table, row).map(|onode| onode.inline),
        _ => decode_row(table, row),
    }
}

/// An onode that is in no cache.
pub fn read_onode(state: &State, key: &[u8], wait: Wait) -> Result<Option<Arc<Onode>>, KvError> {
    let Some(row) = state.layers.look_up(Table::Object, key, wait)? else { return Ok(None) };
    let mut onode: Onode = decode_row(Table::Object, row)?;
    onode.complete(|id| state.layers.look_up(Table::Attribute, &base_key(id), wait))?;
    Ok(Some(Arc::new(onode)))
}

/// A chunk that is in no cache; one without a row consists of holes.
pub fn read_chunk(state: &State, id: u64, number: u64, wait: Wait) -> Result<Arc<Chunk>, KvError> {
    let row = state.layers.look_up(Table::Chunk, &chunk_key(id, number), wait)?;
    Ok(Arc::new(row.map(|row| decode_row(Table::Chunk, row)).transpose()?.unwrap_or_default()))
}

/// Where the data of a read is. Looked up under the lock, then read without it.
#[derive(Debug)]
pub struct Plan {
    pub off: u64,
    pub end: u64,
    pub blocks: Vec<Block>,
    /// Taken at the look-up.
    pub mark: FreedMark,
}

/// Whole blocks that were read, and their plan; `None` if there is no such object.
type Planned = Option<(Plan, Bytes)>;

/// Plans a read of the object with this key.
type LookUp<'a> = dyn Fn(&State, &[u8], Wait) -> Result<Option<Plan>, KvError> + 'a;

impl Plan {
    /// Cuts the requested range out of whole blocks.
    pub fn cut(&self, whole: &Bytes) -> Bytes {
        let skip = (self.off % BLOCK) as usize;
        whole.slice(skip..skip + (self.end - self.off) as usize)
    }

    /// As [`Self::cut`], with the checksum that a message needs, if the stored ones give it.
    fn cut_segment(&self, whole: &Bytes) -> DataSegment {
        let data = self.cut(whole);
        let crc = (data.len() == whole.len()).then(|| stored_crc(&self.blocks)).flatten();
        // Ceph's variant does not invert the result.
        DataSegment::received(data, crc.map(|crc| !crc))
    }

    fn bytes(&self) -> usize {
        self.blocks.len() * BLOCK as usize
    }
}

impl Shared {
    /// The onode as of `state`.
    pub fn onode(&self, state: &State, key: &[u8], wait: Wait) -> Result<Option<Arc<Onode>>, KvError> {
        if let Some(found) = self.lock_onodes().get(key) {
            return Ok(found);
        }
        let onode = read_onode(state, key, wait)?;
        self.lock_onodes().insert(key.to_vec(), onode.clone());
        Ok(onode)
    }

    /// The chunk as of `state`.
    pub fn chunk(&self, state: &State, id: u64, number: u64, wait: Wait) -> Result<Arc<Chunk>, KvError> {
        if let Some(found) = self.lock_chunks().get(&(id, number)) {
            return Ok(found);
        }
        let chunk = read_chunk(state, id, number, wait)?;
        self.lock_chunks().insert((id, number), chunk.clone());
        Ok(chunk)
    }

    /// Block `i` of an object; `chunk` is the one that was looked up last.
    pub fn block_of(
        &self,
        state: &State,
        onode: &Onode,
        chunk: &mut Option<(u64, Arc<Chunk>)>,
        i: u64,
        wait: Wait,
    ) -> Result<Block, KvError> {
        if !onode.chunked {
            return Ok(onode.inline.get(usize::try_from(i).unwrap_or(usize::MAX)));
        }
        let number = i / CHUNK_BLOCKS;
        if chunk.as_ref().is_none_or(|(n, _)| *n != number) {
            *chunk = Some((number, self.chunk(state, onode.chunk_id(number), number, wait)?));
        }
        Ok(chunk.as_ref().map_or(Block::default(), |(_, c)| c.get((i % CHUNK_BLOCKS) as usize)))
    }

    /// The blocks that overlap a range of bytes.
    fn blocks_in(&self, state: &State, onode: &Onode, off: u64, end: u64, wait: Wait) -> Result<Vec<Block>, KvError> {
        let mut chunk = None;
        (off / BLOCK..end.div_ceil(BLOCK)).map(|i| self.block_of(state, onode, &mut chunk, i, wait)).collect()
    }

    /// Appends blocks to `out` and verifies them. Data that is still in `pending` is read from memory even with
    /// [`Source::Disk`]. An error names the index of the bad block.
    pub fn read_blocks(&self, blocks: &[Block], from: Source, out: &mut Vec<u8>) -> Result<(), (usize, String)> {
        self.read_blocks_with(&Gathered::default(), blocks, from, out)
    }

    /// As [`Self::read_blocks`], but waits for the disk less often. An error may name a block before the bad one.
    fn gather_blocks(&self, blocks: &[Block], from: Source, out: &mut Vec<u8>) -> Result<(), (usize, String)> {
        let (mut at, is_large) = (0, blocks.len() * BLOCK as usize >= DIRECT_READ);
        for part in gather::parts(blocks) {
            let gathered = self.gather(part, from, is_large).map_err(|e| (at, e.to_string()))?;
            self.read_blocks_with(&gathered, part, from, out).map_err(|(i, why)| (at + i, why))?;
            at += part.len();
        }
        Ok(())
    }

    /// Gives the disk all that a part of a read needs. What is not returned goes to the page cache, if it may be read there.
    fn gather(&self, part: &[Block], from: Source, is_large: bool) -> std::io::Result<Gathered> {
        let (device, mut runs) = (&*self.devices.block, self.runs_on_disk(part, from));
        if runs.len() < 2 {
            return Ok(Gathered::default());
        }
        // A direct read of cached data would cost a request for each run.
        let is_direct = from == Source::Disk || is_large && device.tells_cached();
        if is_direct && from == Source::Anywhere {
            runs.retain(|(first, n)| !device.in_page_cache(first * BLOCK, (n * BLOCK) as usize));
        }
        let gathered = if is_direct { self.gatherers.read(device, &runs, from)? } else { None };
        if gathered.is_none() && from == Source::Anywhere {
            gather::start_reading(device, &runs);
        }
        Ok(gathered.unwrap_or_default())
    }

    /// The places that a read of these blocks needs, except those with data that is still in `pending`.
    fn runs_on_disk(&self, blocks: &[Block], from: Source) -> Vec<Run> {
        let is_unpacked = |run: &[Block]| match &run[0] {
            Block::Packed(extent, _) => from == Source::Anywhere && self.unpacked.get(extent).is_some(),
            _ => false,
        };
        let mut runs: Vec<Run> =
            contiguous_runs(blocks).filter(|run| !is_unpacked(run)).flat_map(gather::places).collect();
        let pending = self.lock_pending();
        runs.retain(|(first, n)| !any_pending(&pending, *first, first + n));
        runs
    }

    /// As [`Self::read_blocks`]; reads only what `gathered` lacks.
    fn read_blocks_with(
        &self,
        gathered: &Gathered,
        blocks: &[Block],
        from: Source,
        out: &mut Vec<u8>,
    ) -> Result<(), (usize, String)> {
        let (mut i, mut last_extent) = (0, None);
        for run in contiguous_runs(blocks) {
            let start = out.len();
            match &run[0] {
                Block::Hole => out.resize(start + run.len() * BLOCK as usize, 0),
                Block::Plain { phys, .. } => {
                    self.read_run(gathered, *phys, run.len(), from, out).map_err(|why| (i, why))?;
                    let verified =
                        verify(run, &out[start..]).inspect_err(|_| self.drop_cached(&[(*phys, run.len() as u64)]));
                    verified.map_err(|(bad, why)| (i + bad, why))?;
                }
                Block::Packed(extent, first) => {
                    let read = || self.read_extent_with(gathered, extent, from);
                    // Overwritten blocks cut an extent into parts, but one read of the disk proves all of them.
                    let was_read = last_extent.replace(extent.place()) == Some(extent.place());
                    let unpacked_from = if was_read { Source::Anywhere } else { from };
                    let part = self.read_part(extent, *first, run.len(), unpacked_from, read, out);
                    part.inspect_err(|_| self.drop_cached(&extent.runs)).map_err(|why| (i, why))?;
                }
            }
            i += run.len();
        }
        Ok(())
    }

    /// Makes the next attempt to read these blocks go to the disk.
    pub fn drop_cached(&self, runs: &[(Phys, u64)]) {
        runs.iter().for_each(|(first, n)| self.devices.block.drop_cached(first * BLOCK, n * BLOCK));
    }

    /// Appends `blocks` blocks of a compressed extent from block `first` on. `read` reads what is stored.
    fn read_part(
        &self,
        extent: &Arc<Extent>,
        first: u8,
        blocks: usize,
        from: Source,
        read: impl Fn() -> Result<Vec<u8>, String>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        if blocks == usize::from(extent.blocks) {
            return self.packer.unpack(extent, &read()?, out);
        }
        let whole = match self.unpacked.get(extent).filter(|_| from == Source::Anywhere) {
            Some(known) => known,
            None => {
                let mut whole = Vec::with_capacity(usize::from(extent.blocks) * BLOCK as usize);
                self.packer.unpack(extent, &read()?, &mut whole)?;
                let whole: Arc<[u8]> = whole.into();
                self.unpacked.put(extent, whole.clone());
                whole
            }
        };
        let start = usize::from(first) * BLOCK as usize;
        out.extend_from_slice(&whole[start..start + blocks * BLOCK as usize]);
        Ok(())
    }

    /// What is stored of a compressed extent.
    pub fn read_extent(&self, extent: &Extent, from: Source) -> Result<Vec<u8>, String> {
        self.read_extent_with(&Gathered::default(), extent, from)
    }

    fn read_extent_with(&self, gathered: &Gathered, extent: &Extent, from: Source) -> Result<Vec<u8>, String> {
        let mut stored = Vec::with_capacity((extent.stored_blocks() * BLOCK) as usize);
        extent
            .runs
            .iter()
            .try_for_each(|(first, n)| self.read_run(gathered, *first, *n as usize, from, &mut stored))?;
        Ok(stored)
    }

    /// Reads contiguous blocks, those that are still in `pending` from memory.
    fn read_run(
        &self,
        gathered: &Gathered,
        first: Phys,
        blocks: usize,
        from: Source,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        if let Some(data) = gathered.get(first, blocks as u64) {
            out.extend_from_slice(data);
            return Ok(());
        }
        let (start, len) = (out.len(), blocks * BLOCK as usize);
        let waiting = pending_in(&self.lock_pending(), first, first + blocks as u64);
        if append_if_covered(&waiting, first, blocks, out) {
            return Ok(());
        }
        let device = &self.devices.block;
        let read = |off, len, out: &mut Vec<u8>| match from {
            Source::Anywhere => device.read_onto(off, len, out),
            Source::Disk => device.read_from_disk(off, len, out),
        };
        match read(first * BLOCK, len, out) {
            // Blocks that are not written yet may lie beyond the end of the file, or on a bad sector.
            Err(_) if !waiting.is_empty() => {
                for at in (first..).take(blocks) {
                    if waiting.iter().any(|p| (p.phys..p.phys + p.blocks).contains(&at)) {
                        out.resize(out.len() + BLOCK as usize, 0);
                    } else {
                        read(at * BLOCK, BLOCK as usize, out).map_err(|e| e.to_string())?;
                    }
                }
            }
            other => other.map_err(|e| e.to_string())?,
        }
        for piece in waiting {
            copy_piece(&piece, first, &mut out[start..]);
        }
        Ok(())
    }

    /// `None` if there is no such object.
    pub fn plan(&self, state: &State, key: &[u8], off: u64, len: u64, wait: Wait) -> Result<Option<Plan>, KvError> {
        let Some(onode) = self.onode(state, key, wait)? else { return Ok(None) };
        let end = off.saturating_add(len).min(onode.size);
        let mark = self.recently_freed.mark();
        if off >= end {
            return Ok(Some(Plan { off: 0, end: 0, blocks: Vec::new(), mark }));
        }
        Ok(Some(Plan { off, end, blocks: self.blocks_in(state, &onode, off, end, wait)?, mark }))
    }

    /// Whether other data may have been written to the blocks of a plan.
    pub fn may_be_reused(&self, plan: &Plan) -> bool {
        self.recently_freed.may_include(plan.mark, contiguous_runs(&plan.blocks).flat_map(gather::places))
    }

    pub fn read_object(
        &self,
        coll: Coll,
        oid: &GHObject,
        off: u64,
        len: u64,
    ) -> Result<Option<DataSegment>, ReadError> {
        let range = || std::iter::once((off, len));
        let plan = || self.plan_with(coll, oid, range(), &|state, key, wait| self.plan(state, key, off, len, wait));
        let error = |i: usize, why| self.io_error(coll, oid, (off / BLOCK + i as u64) * BLOCK, why);
        Ok(self.read_planned(Source::Anywhere, &plan, &error)?.map(|(plan, whole)| plan.cut_segment(&whole)))
    }

    /// Reads the ranges of an [`os::ScrubRead`] from the disk itself. Returns their blocks, one range after the other.
    pub fn read_ranges(&self, coll: Coll, oid: &GHObject, ranges: &IntervalSet) -> Result<Planned, ReadError> {
        let look_up = |state: &State, key: &[u8], wait| {
            let Some(mut all) = self.plan(state, key, 0, 0, wait)? else { return Ok(None) };
            for (off, len) in ranges.iter() {
                assert!(off.is_multiple_of(BLOCK) && all.end.is_multiple_of(BLOCK), "ranges are whole blocks");
                let Some(part) = self.plan(state, key, off, len, wait)? else { break };
                all.end += part.end - part.off;
                all.blocks.extend(part.blocks);
                // The object ends here.
                if part.end - part.off < len {
                    break;
                }
            }
            Ok(Some(all))
        };
        let number = |i: usize| os::blocks_touched(ranges, u64::MAX).nth(i).unwrap_or(0);
        let error = |i: usize, why| self.io_error(coll, oid, number(i) * BLOCK, why);
        self.read_planned(Source::Disk, &|| self.plan_with(coll, oid, ranges.iter(), &look_up), &error)
    }

    /// Plans a read of these ranges with `look_up`, which gets the object's key.
    fn plan_with(
        &self,
        coll: Coll,
        oid: &GHObject,
        ranges: impl Iterator<Item = (u64, u64)>,
        look_up: &LookUp,
    ) -> Result<Option<Plan>, ReadError> {
        let locked = |wait| {
            let state = self.read_state();
            state.key_in(coll, oid).map_or(Ok(None), |key| look_up(&state, &key, wait))
        };
        let (mut found, mut ranges) = (locked(Wait::No), ranges.peekable());
        let first = ranges.peek().map_or(0, |(off, _)| *off);
        if matches!(found, Err(KvError::NotInMemory)) {
            // Transactions would wait while the plan reads metadata.
            let accesses = ranges.map(|(off, len)| Access::new(coll, oid.clone(), AccessKind::Read { off, len }));
            self.prefetch(&accesses.collect::<Vec<_>>());
            found = locked(Wait::Yes);
        }
        found.map_err(|e| self.io_error(coll, oid, first, e))
    }

    /// Reads and verifies the blocks that `plan` finds. `error` gets the index of a bad one.
    fn read_planned(
        &self,
        from: Source,
        plan: &dyn Fn() -> Result<Option<Plan>, ReadError>,
        error: &dyn Fn(usize, String) -> ReadError,
    ) -> Result<Planned, ReadError> {
        let Some(mut now) = plan()? else { return Ok(None) };
        // What the last read gave, if the plan has not changed since.
        let mut before: Option<Result<Bytes, _>> = None;
        loop {
            let mut buf = ReadBuffer::new(now.bytes());
            // After an error, one run is read after the other, to tell which is bad.
            let read = if matches!(before, Some(Err(_))) { Self::read_blocks } else { Self::gather_blocks };
            let read = read(self, &now.blocks, from, &mut buf.buf).map(|()| buf.into_bytes());
            if !self.may_be_reused(&now)
                && let Ok(data) = read
            {
                return Ok(Some((now, data)));
            }
            // The object may have changed meanwhile, and its old blocks may have been reused. It may even have them again,
            // so only a result that persists is real. The lock is not held while the disk is read: a bad sector can take
            // half a minute.
            let Some(next) = plan()? else { return Ok(None) };
            before = match (read, before) {
                _ if next.blocks != now.blocks => None,
                (Ok(data), Some(Ok(earlier))) if data == earlier => return Ok(Some((now, data))),
                (Err((i, why)), Some(Err(_))) => return Err(error(i, why)),
                (read @ Err(_), _) => {
                    // Runs behind the bad one came from the disk with it, and may be as wrong.
                    self.drop_cached(&contiguous_runs(&now.blocks).flat_map(gather::places).collect::<Vec<_>>());
                    Some(read)
                }
                (read, _) => Some(read),
            };
            now = next;
        }
    }

    /// As [`Self::read_object`]; `None` if that would have to wait for the disk, takes long, or fails.
    pub fn try_read_object(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Option<Bytes>> {
        let state = self.read_state();
        let Some(key) = state.key_in(coll, oid) else { return Some(None) };
        let Some(plan) = self.plan(&state, &key, off, len, Wait::No).ok()? else { return Some(None) };
        // Each read for a client is tried this way first.
        self.cache_credit.note_read(plan.bytes() as u64);
        let is_scattered = || plan.blocks.len() > RUNS_MAX && contiguous_runs(&plan.blocks).nth(RUNS_MAX).is_some();
        if plan.bytes() > BYTES_MAX || is_scattered() {
            return None;
        }
        let mut buffer = ReadBuffer::new(plan.bytes());
        let buf = &mut buffer.buf;
        let (mut unpacked, mut last_extent) = (0, None);
        for run in contiguous_runs(&plan.blocks) {
            let start = buf.len();
            match &run[0] {
                Block::Hole => buf.resize(start + run.len() * BLOCK as usize, 0),
                Block::Plain { phys, .. } => {
                    self.try_read_run(*phys, run.len(), buf)?;
                    verify(run, &buf[start..]).ok()?;
                }
                Block::Packed(extent, first) => {
                    if last_extent.replace(extent.place()) != Some(extent.place()) {
                        unpacked += u64::from(extent.blocks);
                    }
                    if unpacked > UNPACKED_MAX {
                        return None;
                    }
                    let read = || self.try_read_extent(extent).ok_or_else(String::new);
                    self.read_part(extent, *first, run.len(), Source::Anywhere, read, buf).ok()?;
                }
            }
        }
        Some(Some(plan.cut(&buffer.into_bytes())))
    }

    /// As [`Self::read_extent`]; `None` if that would have to wait for the disk, or fails.
    pub fn try_read_extent(&self, extent: &Extent) -> Option<Vec<u8>> {
        let mut stored = Vec::with_capacity((extent.stored_blocks() * BLOCK) as usize);
        extent.runs.iter().try_for_each(|(first, n)| self.try_read_run(*first, *n as usize, &mut stored))?;
        Some(stored)
    }

    /// Whether some of these blocks are not in their final place yet.
    pub fn is_pending(&self, first: Phys, end: Phys) -> bool {
        any_pending(&self.lock_pending(), first, end)
    }

    /// As [`Self::read_run`]; `None` if that would have to wait for the disk, or fails.
    pub fn try_read_run(&self, first: Phys, blocks: usize, out: &mut Vec<u8>) -> Option<()> {
        let (start, waiting) = (out.len(), pending_in(&self.lock_pending(), first, first + blocks as u64));
        if !append_if_covered(&waiting, first, blocks, out) {
            let read = self.devices.block.try_read_onto(first * BLOCK, blocks * BLOCK as usize, out);
            read.ok()?.then_some(())?;
            waiting.iter().for_each(|piece| copy_piece(piece, first, &mut out[start..]));
        }
        Some(())
    }
}

/// Appends contiguous blocks to `out` if these pieces have all of them, and returns whether they do.
fn append_if_covered(pieces: &[Piece], first: Phys, blocks: usize, out: &mut Vec<u8>) -> bool {
    let (end, start, len) = (first + blocks as u64, out.len(), blocks * BLOCK as usize);
    let covered: u64 = pieces.iter().map(|p| (p.phys + p.blocks).min(end) - p.phys.max(first)).sum();
    match pieces {
        _ if covered < blocks as u64 => return false,
        [piece] => append_piece(piece, first, len, out),
        _ => {
            out.resize(start + len, 0);
            pieces.iter().for_each(|piece| copy_piece(piece, first, &mut out[start..]));
        }
    }
    true
}
