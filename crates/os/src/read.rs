//! The read interface for cores.

use std::ops::ControlFlow;

use std::time::Duration;

use bytes::Bytes;
use denc::ByteStr;
use sorted::SortedMap;
use types::{GHObject, IntervalSet, PoolId};

use crate::residency::InMemory;
use crate::{Coll, Residency};

/// The unit in which objects share data.
pub const BLOCK: u64 = 4096;

/// Collects the result of [`ObjectRead::omap_between`]. Callers do not know how large the values are, so a page also ends
/// with the pair that takes it past a limit in bytes.
#[derive(Debug)]
pub struct OmapPage {
    pairs: Vec<(ByteStr, Bytes)>,
    max: usize,
    bytes: usize,
    has_more: bool,
}

impl OmapPage {
    const BYTES_MAX: usize = 1 << 20;

    /// For at most `max` pairs.
    pub fn new(max: usize) -> Self {
        Self { pairs: Vec::new(), max, bytes: 0, has_more: false }
    }

    /// Adds the next pair, unless the page is full.
    pub fn add(&mut self, key: &[u8], value: &Bytes) -> ControlFlow<()> {
        self.has_more = self.pairs.len() >= self.max || self.bytes >= Self::BYTES_MAX;
        if self.has_more {
            return ControlFlow::Break(());
        }
        self.bytes += key.len() + value.len();
        self.pairs.push((key.into(), value.clone()));
        ControlFlow::Continue(())
    }

    /// The pairs, and whether there are more.
    pub fn finish(self) -> (Vec<(ByteStr, Bytes)>, bool) {
        (self.pairs, self.has_more)
    }
}

/// The numbers of the blocks of an object that ranges touch, in order and each once.
pub fn blocks_touched(ranges: &IntervalSet, size: u64) -> impl Iterator<Item = u64> {
    let mut next = 0;
    ranges.iter().take_while(move |(off, _)| *off < size).flat_map(move |(off, len)| {
        let end = off.saturating_add(len).div_ceil(BLOCK).min(size.div_ceil(BLOCK));
        std::mem::replace(&mut next, end).max(off / BLOCK)..end
    })
}

/// The length of a block of an object, if one of `other_size` can share it: a partial one only with an object of the same size.
pub fn shareable_len(block: u64, size: u64, other_size: u64) -> Option<u64> {
    (block < size.min(other_size) / BLOCK || size == other_size).then(|| BLOCK.min(size - block * BLOCK))
}

/// The space that the key of a row may take once more, because the store's indexes repeat it. Short keys are negligible.
pub fn index_bytes(key_len: usize) -> usize {
    if key_len > 1 << 10 { key_len } else { 0 }
}

/// The first key after all those that begin with `prefix`; `None` if there is none.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// Why a read failed. A missing object is not an error but `Ok(None)`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The disk failed, or returned data with a wrong checksum. Other copies may be intact.
    #[error("{coll}/{oid} at {off}: {why}")]
    Io { coll: Coll, oid: Box<GHObject>, off: u64, why: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectStat {
    pub size: u64,
}

/// `store_statfs_t`: the store's space, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Statfs {
    pub total: u64,
    pub available: u64,
    /// The space that objects' data occupies on the disk, and its logical size.
    pub allocated: u64,
    pub stored: u64,
    /// The space of the log, and of metadata other than omaps.
    pub internal_metadata: u64,
    pub omap_allocated: u64,
    pub compressed: CompressedSpace,
    /// Commits or checkpoints wait until somebody frees space on the file system.
    pub waits_for_space: bool,
}

/// The size of a device, and how much of it is in use, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceSpace {
    pub size: u64,
    pub used: u64,
}

/// The devices that a store has beside the one for data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FasterDevices {
    /// `block.db`
    pub db: Option<DeviceSpace>,
    /// `block.wal`
    pub wal: Option<DeviceSpace>,
    /// Bytes of metadata that are on the device for data, because `block.db` had no space for them.
    pub spilled: u64,
}

/// The space that a pool's objects occupy on the disk, and their logical size without holes, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PoolSpace {
    pub allocated: u64,
    pub stored: u64,
    pub compressed: CompressedSpace,
}

/// What is compressed of objects' data, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompressedSpace {
    /// Before compression.
    pub original: u64,
    /// After it.
    pub compressed: u64,
    /// What it occupies on the disk.
    pub allocated: u64,
    /// About what it would occupy without compression. Unlike in `original`, what clones share counts once.
    pub allocated_if_plain: u64,
}

/// How many pieces of data a store has compressed and decompressed since it was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompressionCounts {
    pub kept: u64,
    /// They were stored as they were, since too little was gained.
    pub rejected: u64,
    /// Of both kinds, those that were compressed while their transaction was submitted, not beforehand.
    pub inline: u64,
    pub compress_time: Duration,
    pub decompressed: u64,
    pub decompress_time: Duration,
}

/// Synchronous reads that include all submitted transactions, committed or not. For metadata, omap and small data; use
/// `node::Output::Read` for large reads.
pub trait ObjectRead {
    fn collections(&self) -> Vec<Coll>;
    fn collection_exists(&self, coll: Coll) -> bool;

    /// `None` if there is no such object.
    fn stat(&self, coll: Coll, oid: &GHObject) -> Result<Option<ObjectStat>, ReadError>;

    /// Up to `len` bytes from `off`, fewer at the end of the object; holes read as zeros. `None` if there is no such
    /// object.
    fn read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<Bytes>, ReadError>;

    /// As [`Self::read`], or `None` if that has to wait for a disk.
    fn try_read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        Some(self.read(coll, oid, off, len))
    }

    /// The ranges in `off..off+len` that hold data, as (offset, length).
    fn extents(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Vec<(u64, u64)>, ReadError>;

    /// For each of `others`, ranges in which it is known to have the same data as `oid`, without reading any. They are
    /// among the [`blocks_touched`] by `wanted`, and no holes. A block is given for the first object that has it; in very
    /// large objects some may be left out.
    fn shared_ranges(
        &self,
        coll: Coll,
        oid: &GHObject,
        wanted: &IntervalSet,
        others: &[GHObject],
    ) -> Result<Vec<IntervalSet>, ReadError>;

    fn attr(&self, coll: Coll, oid: &GHObject, name: &[u8]) -> Result<Option<Bytes>, ReadError>;
    fn attrs(&self, coll: Coll, oid: &GHObject) -> Result<Option<SortedMap<ByteStr, Bytes>>, ReadError>;

    fn omap_header(&self, coll: Coll, oid: &GHObject) -> Result<Bytes, ReadError>;
    /// Those of `keys` that exist.
    fn omap_values(&self, coll: Coll, oid: &GHObject, keys: &[ByteStr])
    -> Result<SortedMap<ByteStr, Bytes>, ReadError>;
    /// Key-value pairs in order: those after `after` (from the first one if `None`), at most `max`, and fewer if they are
    /// [large](OmapPage); and whether there are more.
    fn omap_range(
        &self,
        coll: Coll,
        oid: &GHObject,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<(Vec<(ByteStr, Bytes)>, bool), ReadError> {
        self.omap_between(coll, oid, after, None, max)
    }
    /// The same for keys below `before`. Callers that know an end should say so: beyond it, a store may have to step over many
    /// removed keys before it finds the next one.
    fn omap_between(
        &self,
        coll: Coll,
        oid: &GHObject,
        after: Option<&[u8]>,
        before: Option<&[u8]>,
        max: usize,
    ) -> Result<(Vec<(ByteStr, Bytes)>, bool), ReadError>;

    /// All pairs of an omap. Not for daemons: it may be very large.
    fn whole_omap(&self, coll: Coll, oid: &GHObject) -> Result<Vec<(ByteStr, Bytes)>, ReadError> {
        let mut all: Vec<(ByteStr, Bytes)> = Vec::new();
        loop {
            let (page, more) = self.omap_range(coll, oid, all.last().map(|(key, _)| key.as_bytes()), usize::MAX)?;
            all.extend(page);
            if !more {
                return Ok(all);
            }
        }
    }

    /// The objects of a collection from `from` on in `ghobject_t` order, at most `max`, and the next object if there
    /// are more.
    fn list(&self, coll: Coll, from: &GHObject, max: usize) -> Result<(Vec<GHObject>, Option<GHObject>), ReadError>;

    /// What of all this is in memory.
    fn residency(&self) -> &dyn Residency {
        &InMemory
    }

    /// Total and used space.
    fn statfs(&self) -> Statfs;

    /// About how much of what [`Self::statfs`] calls available is needed for the next checkpoint, or is free only after it.
    fn space_for_checkpoint(&self) -> u64 {
        0
    }

    /// The space on the devices for metadata and log, if there are any.
    fn faster_devices(&self) -> FasterDevices;

    /// Whether a compaction of the metadata was asked for and is not over.
    fn is_compacting(&self) -> bool {
        false
    }

    fn compression_counts(&self) -> CompressionCounts {
        CompressionCounts::default()
    }

    /// How much data was moved after [`ScrubRead`](crate::ScrubRead)s since the store was opened.
    fn defragmented_bytes(&self) -> u64 {
        0
    }

    /// The space used by each pool's data. Pools without data may be missing.
    fn space_by_pool(&self) -> SortedMap<PoolId, PoolSpace>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_where_its_last_byte_can_be_counted_up() {
        assert_eq!([&b"ab"[..], b"a\xff\xff"].map(prefix_end), [Some(b"ac".to_vec()), Some(b"b".to_vec())]);
        assert_eq!([&b""[..], b"\xff"].map(prefix_end), [None, None]);
    }
}
