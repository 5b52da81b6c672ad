//! The metadata of an object: its size, attributes, and where its blocks are.
//!
//! ```text
//! onode:  version, number, size, omap number, attributes, omap header, blocks if it is small
//! chunk:  32 blocks (128 KiB of an object); one row each if the object is larger than that, which its clones share
//! block:  where it lies (in units of 4 KiB, 0 = a hole) and the crc32c of its 4 KiB, or one of the blocks in a
//!         compressed extent
//! ```
//! A version byte and plain numbers; the row's own checksum is added by `kv`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use denc::{ByteStr, Decode, DecodeError, Decoder, Encode, Encoder};
use sorted::SortedMap;

use crate::alloc::Phys;
use crate::chunk_map::PerChunk;
use crate::extent::Extent;
use crate::kv::KvError;
use crate::patch::Patch;
use crate::space::Counts;

pub const BLOCK: u64 = os::BLOCK;
/// Blocks in a chunk.
pub const CHUNK_BLOCKS: u64 = 32;
/// Objects up to this size keep their blocks in the onode.
pub const INLINE_SIZE: u64 = CHUNK_BLOCKS * BLOCK;

/// The version of onodes without allocation hints, of those with them, of those that know their space or have chunks of
/// others, and of those with patches.
const VERSION: u8 = 1;
const WITH_HINTS: u8 = 2;
const WITH_SPACE: u8 = 3;
const WITH_PATCHES: u8 = 4;

/// A block of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Block {
    /// Zeros that are not stored.
    #[default]
    Hole,
    /// Stored as it is, with its crc32c.
    Plain { phys: Phys, crc: u32 },
    /// One of the blocks in a compressed extent.
    Packed(Arc<Extent>, u8),
}

impl Block {
    pub fn is_hole(&self) -> bool {
        matches!(self, Self::Hole)
    }

    pub fn extent(&self) -> Option<&Arc<Extent>> {
        if let Self::Packed(extent, _) = self { Some(extent) } else { None }
    }

    fn is_in(&self, extent: &Extent) -> bool {
        self.extent().is_some_and(|e| e.place() == extent.place())
    }
}

/// The blocks of one chunk of an object. Blocks beyond the vector's end are holes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chunk(pub Vec<Block>);

impl Chunk {
    pub fn get(&self, i: usize) -> Block {
        self.0.get(i).cloned().unwrap_or_default()
    }

    pub fn set(&mut self, i: usize, block: Block) {
        if self.0.len() <= i {
            self.0.resize(i + 1, Block::default());
        }
        self.0[i] = block;
        while self.0.last().is_some_and(Block::is_hole) {
            self.0.pop();
        }
    }

    /// Which blocks are in this extent.
    pub fn blocks_in<'a>(&'a self, extent: &'a Extent) -> impl Iterator<Item = (usize, &'a Block)> {
        self.0.iter().enumerate().filter(|(_, block)| block.is_in(extent))
    }

    /// Whether any block is in this extent.
    pub fn has(&self, extent: &Extent) -> bool {
        self.blocks_in(extent).next().is_some()
    }

    /// The compressed extents that it refers to, each once.
    pub fn extents(&self) -> impl Iterator<Item = &Arc<Extent>> {
        let is_first = |i: usize, extent: &Extent| !self.0[..i].iter().rev().any(|b| b.is_in(extent));
        self.0.iter().enumerate().filter_map(move |(i, block)| block.extent().filter(|e| is_first(i, e)))
    }

    /// The places on the disk of blocks that are not compressed.
    pub fn plain_places(&self) -> impl Iterator<Item = Phys> {
        self.0.iter().filter_map(|b| if let Block::Plain { phys, .. } = b { Some(*phys) } else { None })
    }

    /// The places on the disk of its compressed extents.
    pub fn packed_places(&self) -> impl Iterator<Item = Phys> {
        self.extents().flat_map(|extent| extent.places())
    }

    /// All places on the disk that it owns.
    pub fn places(&self) -> impl Iterator<Item = Phys> {
        self.plain_places().chain(self.packed_places())
    }

    pub fn mem_bytes(&self) -> usize {
        self.0.capacity() * size_of::<Block>() + self.extents().map(|e| e.mem_bytes()).sum::<usize>()
    }
}

/// Set in a chunk's count: places have 48 bits instead of 32, since one of them is beyond 16 TiB.
const WIDE: u8 = 0x80;
/// Set in a chunk's count: its compressed extents follow, and each block begins with where it is.
const PACKED: u8 = 0x40;
/// Where a block is that is in no extent.
const HOLE: u8 = 0xff;
const PLAIN: u8 = 0xfe;

pub fn put_place(e: &mut Encoder, phys: Phys, wide: bool) {
    e.u32(phys as u32);
    if wide {
        e.u16((phys >> 32) as u16);
    }
}

pub fn get_place(d: &mut Decoder, wide: bool) -> Result<Phys, DecodeError> {
    let (low, high) = (d.u32()?, if wide { d.u16()? } else { 0 });
    Ok(Phys::from(high) << 32 | Phys::from(low))
}

impl Encode for Chunk {
    fn encode(&self, e: &mut Encoder) {
        let extents: Vec<&Arc<Extent>> = self.extents().collect();
        let mut places = self.plain_places().chain(extents.iter().flat_map(|extent| extent.places()));
        let wide = places.any(|phys| u32::try_from(phys).is_err());
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        e.u8(self.0.len() as u8 | flag(wide, WIDE) | flag(!extents.is_empty(), PACKED));
        if !extents.is_empty() {
            e.u8(extents.len() as u8);
            extents.iter().for_each(|extent| extent.encode(e, wide));
        }
        for block in &self.0 {
            match block {
                Block::Hole if !extents.is_empty() => e.u8(HOLE),
                Block::Packed(extent, i) => {
                    let at = extents.iter().position(|e| e.place() == extent.place());
                    e.u8(at.expect("all extents were collected") as u8);
                    e.u8(*i);
                }
                Block::Hole | Block::Plain { .. } => {
                    let (phys, crc) = if let Block::Plain { phys, crc } = block { (*phys, *crc) } else { (0, 0) };
                    if !extents.is_empty() {
                        e.u8(PLAIN);
                    }
                    put_place(e, phys, wide);
                    e.u32(crc);
                }
            }
        }
    }
}

impl Decode for Chunk {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let count = d.u8()?;
        let (n, wide) = (count & !(WIDE | PACKED), count & WIDE != 0);
        if u64::from(n) > CHUNK_BLOCKS {
            return Err(DecodeError::Invalid { what: "blocks in a chunk", value: count.into() });
        }
        let plain = |d: &mut Decoder| match (get_place(d, wide)?, d.u32()?) {
            (0, _) => Ok(Block::Hole),
            (phys, crc) => Ok(Block::Plain { phys, crc }),
        };
        if count & PACKED == 0 {
            let mut blocks = Vec::with_capacity(n.into());
            for _ in 0..n {
                blocks.push(plain(d)?);
            }
            return Ok(Self(blocks));
        }
        let extents = (0..d.u8()?).map(|_| Extent::decode(d, wide).map(Arc::new)).collect::<Result<Vec<_>, _>>()?;
        let mut block = || match d.u8()? {
            HOLE => Ok(Block::Hole),
            PLAIN => plain(d),
            at => {
                let (extent, i) = (extents.get(usize::from(at)), d.u8()?);
                let extent = extent.filter(|e| i < e.blocks);
                let invalid = DecodeError::Invalid { what: "block in a compressed extent", value: i.into() };
                Ok(Block::Packed(extent.ok_or(invalid)?.clone(), i))
            }
        };
        (0..n).map(|_| block()).collect::<Result<_, _>>().map(Self)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Onode {
    /// Identifies its own chunk rows. Never reused.
    pub id: u64,
    pub size: u64,
    /// Identifies its omap rows; 0 if it never had any. Clearing an omap assigns a new number.
    pub omap_id: u64,
    /// An onode that was just decoded lacks those with a patch: see [`Self::complete`].
    pub attrs: SortedMap<ByteStr, Bytes>,
    /// For the attributes that are stored as a base and a patch.
    pub patches: SortedMap<ByteStr, Patch>,
    pub omap_header: Bytes,
    /// The blocks, unless `chunked`.
    pub inline: Chunk,
    pub chunked: bool,
    /// The numbers of the other chunk rows that it has, or 0 where it has its own: clones have the same rows until one of
    /// them changes.
    pub borrowed: PerChunk,
    /// The space of its chunks, so that a clone need not read them; older stores do not know it.
    pub held: Option<Counts>,
    /// What clients say of its use (Ceph: `CEPH_OSD_ALLOC_HINT_FLAG_*`).
    pub hints: u32,
}

impl Onode {
    /// Adds the attributes that have a patch. `base_of` reads the row of a base.
    pub fn complete(&mut self, mut base_of: impl FnMut(u64) -> Result<Option<Bytes>, KvError>) -> Result<(), KvError> {
        for (name, patch) in &self.patches {
            let value = base_of(patch.base)?.and_then(|base| patch.apply(&base));
            let lost = || KvError::Db(format!("the row of the attribute `{name}` is missing or does not belong to it"));
            self.attrs.insert(name.clone(), value.ok_or_else(lost)?);
        }
        Ok(())
    }

    /// The number under which a chunk has its row.
    pub fn chunk_id(&self, number: u64) -> u64 {
        match self.borrowed.get(number as u32) {
            0 => self.id,
            other => other,
        }
    }

    /// Whether this chunk begins before its end.
    pub fn has_chunk(&self, number: u64) -> bool {
        number < self.size.div_ceil(INLINE_SIZE)
    }

    /// The numbers of all chunk rows that it may have, and for which chunks.
    pub fn chunk_rows(&self) -> impl Iterator<Item = (Range<u32>, u64)> {
        self.borrowed.runs().chain([(0..u32::MAX, self.id)])
    }

    /// The attributes that its own row has.
    fn whole_attrs(&self) -> impl Iterator<Item = (&ByteStr, &Bytes)> {
        self.attrs.iter().filter(|(name, _)| !self.patches.contains_key(*name))
    }

    /// Approximate memory use.
    pub fn mem_bytes(&self) -> usize {
        let attrs: usize = self.attrs.iter().map(|(k, v)| k.len() + v.len() + 96).sum();
        let patches: usize = self.patches.values().map(Patch::mem_bytes).sum();
        184 + attrs + patches + self.omap_header.len() + self.inline.mem_bytes() + self.borrowed.mem_bytes()
    }
}

impl Encode for Onode {
    fn encode(&self, e: &mut Encoder) {
        let version = match (self.held, self.hints) {
            _ if !self.patches.is_empty() => WITH_PATCHES,
            (Some(_), _) => WITH_SPACE,
            (None, 0) => VERSION,
            (None, _) => WITH_HINTS,
        };
        e.u8(version);
        e.u64(self.id);
        e.u64(self.size);
        e.u64(self.omap_id);
        e.bool(self.chunked);
        e.put(&self.inline);
        e.put(&self.omap_header);
        e.u32(self.whole_attrs().count() as u32);
        for (name, value) in self.whole_attrs() {
            e.put(name);
            e.put(value);
        }
        if version >= WITH_HINTS {
            e.u32(self.hints);
        }
        if version >= WITH_PATCHES {
            e.put(&self.patches);
            e.bool(self.held.is_some());
        }
        if let Some(held) = &self.held {
            e.put(held);
            e.put(&self.borrowed);
        }
    }
}

/// Values are copied out of a larger row. Otherwise a small one would keep all of it in the cache, uncounted, after the others
/// have changed.
const SHARED_ROW_MAX: usize = 1024;

impl Decode for Onode {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let is_large = d.remaining() > SHARED_ROW_MAX;
        let version = d.u8()?;
        if !(VERSION..=WITH_PATCHES).contains(&version) {
            return Err(DecodeError::TooNew { what: "onode", compat: version, known: WITH_PATCHES });
        }
        let (id, size, omap_id, chunked) = (d.u64()?, d.u64()?, d.u64()?, d.bool()?);
        let (inline, omap_header, attrs) = (d.get()?, d.get()?, d.get()?);
        let hints = if version >= WITH_HINTS { d.u32()? } else { 0 };
        let (patches, has_space) =
            if version >= WITH_PATCHES { (d.get()?, d.bool()?) } else { (SortedMap::new(), version == WITH_SPACE) };
        let (held, borrowed) = if has_space { (Some(d.get()?), d.get()?) } else { Default::default() };
        let mut onode = Self { id, size, omap_id, attrs, patches, omap_header, inline, chunked, borrowed, held, hints };
        if is_large {
            onode
                .attrs
                .values_mut()
                .chain([&mut onode.omap_header])
                .for_each(|value| *value = Bytes::copy_from_slice(value));
        }
        Ok(onode)
    }
}

/// Object number and chunk number from the key of a chunk row.
pub fn parse_chunk_key(key: &[u8]) -> Option<(u64, u32)> {
    let (id, number) = key.split_first_chunk()?;
    Some((u64::from_be_bytes(*id), u32::from_be_bytes(number.try_into().ok()?)))
}

/// Divides a range of block numbers where chunks begin.
pub fn by_chunk(Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let numbers = start / CHUNK_BLOCKS..end.div_ceil(CHUNK_BLOCKS);
    numbers.map(move |n| start.max(n * CHUNK_BLOCKS)..end.min((n + 1) * CHUNK_BLOCKS)).filter(|part| !part.is_empty())
}

/// The key of a chunk row.
pub fn chunk_key(id: u64, chunk: u64) -> Vec<u8> {
    crate::key::numbered(id, &(chunk as u32).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_row_is_not_kept_alive_by_its_onode() {
        let attrs = [("large".into(), vec![1; 60_000].into()), ("small".into(), "x".into())].into();
        let row =
            Bytes::from(denc::to_bytes(&Onode { attrs, omap_header: "h".into(), ..Onode::default() }, 0).to_vec());
        let onode: Onode = denc::from_bytes(row.clone()).unwrap();
        assert!(row.is_unique() && onode.attrs.len() == 2);
    }
}
