//! Compresses a transaction's data before it is applied, so that nobody has to wait for the store's state meanwhile.
//! Other threads may have done that already ([`crate::precompressed`]).

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::Builder;
use std::time::Instant;

use bytes::Bytes;
use os::{Coll, Compression, CompressionCounts, OBJECT_SIZE_MAX, Payload, PoolCompression, Transaction, TxOp};
use types::GHObject;

use crate::compress::Compressor;
use crate::crc::crc32c;
use crate::extent::Extent;
use crate::key;
use crate::kv::Wait;
use crate::onode::{BLOCK, CHUNK_BLOCKS};
use crate::precompressed::{Parameters, Precompressed};
use crate::state::Shared;

/// A further thread pays off for this much data.
const BYTES_PER_THREAD: usize = 256 << 10;

/// Whose data is compressed, and how.
#[derive(Debug, Default)]
pub struct Packer {
    pools: RwLock<Arc<PoolCompression>>,
    /// The store's recorded format does not allow compressed data: programs that cannot read it would not refuse the
    /// store.
    forbidden: AtomicBool,
    /// As many as were ever in use at once.
    compressors: Mutex<Vec<Compressor>>,
    counts: Mutex<CompressionCounts>,
    precompressed: Precompressed,
}

/// What could be compressed of one write.
#[derive(Debug, Default)]
pub struct Packed {
    /// The data of all extents, each filled up to whole blocks.
    pub data: Bytes,
    pub extents: Vec<PackedExtent>,
}

#[derive(Debug)]
pub struct PackedExtent {
    /// Which block of the object is the first one in it.
    pub first: u64,
    /// Where its data begins.
    pub at: usize,
    /// Not stored yet: its places are missing.
    pub extent: Extent,
}

/// The packed writes of a transaction, by the number of the operation.
pub type PackedWrites = BTreeMap<usize, Packed>;

impl Packer {
    pub fn set(&self, pools: PoolCompression) {
        *self.pools.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(pools);
        self.precompressed.drop_unused();
    }

    pub fn forbid(&self) {
        self.forbidden.store(true, Ordering::Relaxed);
    }

    pub fn is_allowed(&self) -> bool {
        !self.forbidden.load(Ordering::Relaxed)
    }

    pub fn counts(&self) -> CompressionCounts {
        *self.lock_counts()
    }

    fn lock_counts(&self) -> MutexGuard<'_, CompressionCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// [`Extent::unpack`], counted.
    pub fn unpack(&self, extent: &Extent, stored: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let began = Instant::now();
        extent.unpack(stored, out)?;
        let mut counts = self.lock_counts();
        counts.decompressed += 1;
        counts.decompress_time += began.elapsed();
        Ok(())
    }

    fn pools(&self) -> Arc<PoolCompression> {
        self.pools.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Compresses the pieces of a write, with up to `threads` threads. Their number does not change the result.
    fn pack(&self, how: &Compression, pieces: &[Piece], data: &[u8], threads: usize) -> Packed {
        let threads = threads.min(data.len() / BYTES_PER_THREAD).max(1);
        let mut shares = pieces.chunks(pieces.len().div_ceil(threads).max(1));
        let own = shares.next().unwrap_or_default();
        std::thread::scope(|scope| {
            let start = |share| {
                let thread = Builder::new().name("store-compress".into());
                (share, thread.spawn_scoped(scope, move || self.compress(how, share, data)))
            };
            let others: Vec<_> = shares.map(start).collect();
            let (mut packed, mut extents) = self.compress(how, own, data);
            for (share, thread) in others {
                let (more, its) = match thread {
                    Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                    Err(_) => self.compress(how, share, data),
                };
                extents.extend(its.into_iter().map(|extent| PackedExtent { at: packed.len() + extent.at, ..extent }));
                packed.extend_from_slice(&more);
            }
            Packed { data: packed.into(), extents }
        })
    }

    /// The parts of a [`Packed`] for some pieces.
    fn compress(&self, how: &Compression, pieces: &[Piece], data: &[u8]) -> (Vec<u8>, Vec<PackedExtent>) {
        let compressors = || self.compressors.lock().unwrap_or_else(PoisonError::into_inner);
        let mut compressor = compressors().pop().unwrap_or_default();
        let (mut packed, mut extents) = (Vec::new(), Vec::new());
        let began = Instant::now();
        for (first, blocks, part) in pieces.iter().cloned() {
            let plain = &data[part];
            let Some(stored) = compressor.compress(how.algorithm, plain) else { continue };
            let (len, places) = (stored.len() as u32, (stored.len() as u64).div_ceil(BLOCK));
            // As in Ceph, the limit is rounded up to whole blocks.
            let limit = ((blocks * BLOCK) as f64 * how.required_ratio) as u64;
            if places >= blocks || places > limit.div_ceil(BLOCK) {
                continue;
            }
            let (plain_crc, crc, at) = (crc32c(plain), crc32c(stored), packed.len());
            packed.extend_from_slice(stored);
            packed.resize(at + (places * BLOCK) as usize, 0);
            let (algorithm, blocks) = (how.algorithm, blocks as u8);
            let extent = Extent { algorithm, blocks, plain_crc, len, crc, runs: Box::default() };
            extents.push(PackedExtent { first, at, extent });
        }
        compressors().push(compressor);
        let mut counts = self.lock_counts();
        counts.compress_time += began.elapsed();
        counts.kept += extents.len() as u64;
        counts.rejected += (pieces.len() - extents.len()) as u64;
        (packed, extents)
    }
}

/// A part of a write: the first block of the object, the number of blocks, and where their data is.
type Piece = (u64, u64, Range<usize>);

/// Splits a write into pieces of up to `size` bytes that can be compressed. They do not cross the borders of chunks, and never
/// are single blocks. Only the last block of the write may be incomplete.
fn pieces(off: u64, len: usize, size: u64) -> impl Iterator<Item = Piece> {
    let size = (size / BLOCK).clamp(2, CHUNK_BLOCKS);
    let end = off + len as u64;
    let (mut next, last) = (off.div_ceil(BLOCK), end.div_ceil(BLOCK));
    std::iter::from_fn(move || {
        (next < last).then(|| {
            let (first, in_chunk) = (next, next % CHUNK_BLOCKS);
            let stop = ((in_chunk / size + 1) * size).min(CHUNK_BLOCKS);
            next = (first - in_chunk + stop).min(last);
            let part = (first * BLOCK - off) as usize..((next * BLOCK).min(end) - off) as usize;
            (first, next - first, part)
        })
    })
    .filter(|(_, blocks, _)| *blocks > 1)
}

/// `None` if a write is not compressed. `hints` gives the allocation hints of its object.
fn parameters(
    pools: &PoolCompression,
    coll: Coll,
    off: u64,
    data: &[u8],
    hints: impl FnOnce() -> u32,
) -> Option<Parameters> {
    let (Coll::Pg(pg) | Coll::Temp(pg)) = coll else { return None };
    let len = data.len() as u64;
    let how = *pools.get(&pg.pgid.pool).filter(|_| len > BLOCK && off.saturating_add(len) <= OBJECT_SIZE_MAX)?;
    Some(Parameters { how, off_in_chunk: off % (CHUNK_BLOCKS * BLOCK), piece_size: how.blob_size(hints())? })
}

impl Shared {
    /// Compresses what the pools' settings and the clients' hints say.
    pub fn pack(&self, txn: &Transaction) -> PackedWrites {
        let mut writes = PackedWrites::new();
        let pools = self.packer.pools();
        if pools.is_empty() || !self.packer.is_allowed() {
            return writes;
        }
        let mut hints: BTreeMap<(Coll, &GHObject), u32> = BTreeMap::new();
        for (i, op) in txn.ops.iter().enumerate() {
            let TxOp::Write { coll, oid, off, data, .. } = op else { continue };
            let hints = || *hints.entry((*coll, oid)).or_insert_with(|| self.hints_after(txn, *coll, oid));
            let Some(parameters) = parameters(&pools, *coll, *off, data, hints) else { continue };
            let known = self.packer.precompressed.take(data, &parameters);
            let mut packed = known.unwrap_or_else(|| {
                self.packer.lock_counts().inline += pieces(*off, data.len(), parameters.piece_size).count() as u64;
                self.pack_write(&parameters, data)
            });
            let chunk_start = (off - parameters.off_in_chunk) / BLOCK;
            packed.extents.iter_mut().for_each(|extent| extent.first += chunk_start);
            if !packed.extents.is_empty() {
                writes.insert(i, packed);
            }
        }
        writes
    }

    /// The allocation hints that a transaction leaves an object with. As in Ceph, they apply to all of its writes.
    fn hints_after<'a>(&self, txn: &'a Transaction, of: Coll, mut object: &'a GHObject) -> u32 {
        for op in txn.ops.iter().rev() {
            match op {
                TxOp::SetAllocHint { coll, oid, flags, .. } if (*coll, oid) == (of, object) => return *flags,
                TxOp::Remove { coll, oid } if (*coll, oid) == (of, object) => return 0,
                TxOp::Clone { coll, oid, dest } if (*coll, dest) == (of, object) => object = oid,
                _ => {}
            }
        }
        self.size_and_hints(of, object, Wait::Yes).1
    }

    /// See [`crate::Reader::precompress`].
    pub fn precompress(&self, payloads: &Arc<[Payload]>) {
        let pools = self.packer.pools();
        self.packer.precompressed.drop_unused();
        for (i, Payload { coll, oid, off, data, hints }) in payloads.iter().enumerate() {
            let stored = || self.size_and_hints(*coll, oid, Wait::No);
            // Appends that are still to come before this one do no harm if they have whole chunks.
            let (off, hints) = (off.unwrap_or_else(|| stored().0), || hints.unwrap_or_else(|| stored().1));
            if let Some(parameters) = parameters(&pools, *coll, off, data, hints).filter(|_| self.packer.is_allowed()) {
                self.packer.precompressed.insert(payloads, i, parameters, self.pack_write(&parameters, data));
            }
        }
    }

    /// Counts the blocks from the beginning of the write's first chunk.
    fn pack_write(&self, Parameters { how, off_in_chunk, piece_size }: &Parameters, data: &[u8]) -> Packed {
        let pieces: Vec<Piece> = pieces(*off_in_chunk, data.len(), *piece_size).collect();
        self.packer.pack(how, &pieces, data, self.options.compression_threads)
    }

    /// The size and the allocation hints of an object; 0 if it does not exist or cannot be read, which applying the
    /// transaction will show.
    fn size_and_hints(&self, coll: Coll, oid: &GHObject, wait: Wait) -> (u64, u32) {
        let found = self.onode(&self.read_state(), &key::object(coll, oid), wait);
        found.ok().flatten().map_or((0, 0), |onode| (onode.size, onode.hints))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_lie_on_a_grid_in_each_chunk_and_have_several_blocks() {
        let of = |off, len, size| pieces(off, len, size).collect::<Vec<_>>();
        assert_eq!(of(0, 4096, 65536), []);
        assert_eq!(of(0, 4097, 65536), [(0, 2, 0..4097)]);
        assert_eq!(of(100, 3996 + 8192, 65536), [(1, 2, 3996..3996 + 8192)]);
        // A single block is left at the end.
        assert_eq!(of(8192, 60_000, 65536), [(2, 14, 0..57_344)]);
        assert_eq!(of(120_000, 70_000, 1 << 30), [(30, 2, 2880..11_072), (32, 15, 11_072..70_000)]);
        assert_eq!(
            of(0, 32_768, 1),
            [(0, 2, 0..8192), (2, 2, 8192..16_384), (4, 2, 16_384..24_576), (6, 2, 24_576..32_768)]
        );
    }

    #[test]
    fn several_threads_give_the_same_result_as_one() {
        let (mode, algorithm) = (os::CompressionMode::Force, os::Algorithm::Zstd);
        let how = Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 0, max_blob_size: 0 };
        // Every third piece is noise.
        let byte = |i: u32| {
            if (i >> 16).is_multiple_of(3) { crc32c(&(u64::from(i) * u64::from(i)).to_le_bytes()) } else { i / 999 }
        };
        let data: Vec<u8> = (0..1_500_000).map(|i| byte(i) as u8).collect();
        let pieces: Vec<Piece> = pieces(0, data.len(), 64 << 10).collect();
        let [one, four] = [1, 4].map(|threads| Packer::default().pack(&how, &pieces, &data, threads));
        assert!((10..pieces.len()).contains(&one.extents.len()), "{}", one.extents.len());
        assert!(one.data == four.data);
        assert_eq!(format!("{:?}", one.extents), format!("{:?}", four.extents));
    }
}
