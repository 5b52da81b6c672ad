//! The space that each pool's data uses, for `ceph df`.
//!
//! Kept in memory, and stored at every checkpoint, as the free blocks are.

use std::ops::{Add, AddAssign, Neg, Range};

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use os::{CompressedSpace, PoolSpace};
use sorted::SortedMap;
use types::PoolId;

use crate::extent::Extent;
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, Onode};

/// What objects use, or by how much that has changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Blocks of the objects that are no holes.
    pub data: i64,
    /// Places that the objects own on the disk, and how many of them another object had before. The difference is what
    /// they take there.
    pub places: i64,
    pub shared: i64,
    /// Bytes in `data` that lie beyond the objects' ends.
    pub slack: i64,
    /// What is compressed of `data`, `places` and `shared`, and its length in bytes.
    pub packed_data: i64,
    pub packed_places: i64,
    pub packed_shared: i64,
    pub packed_bytes: i64,
}

impl Counts {
    fn to_array(self) -> [i64; 8] {
        let Self { data, places, shared, slack, packed_data, packed_places, packed_shared, packed_bytes } = self;
        [data, places, shared, slack, packed_data, packed_places, packed_shared, packed_bytes]
    }

    fn from_array(counts: [i64; 8]) -> Self {
        let [data, places, shared, slack, packed_data, packed_places, packed_shared, packed_bytes] = counts;
        Self { data, places, shared, slack, packed_data, packed_places, packed_shared, packed_bytes }
    }
}

impl Add for Counts {
    type Output = Self;

    fn add(mut self, other: Self) -> Self {
        self += other;
        self
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        let (sum, more) = (self.to_array(), other.to_array());
        *self = Self::from_array(std::array::from_fn(|i| sum[i] + more[i]));
    }
}

impl Neg for Counts {
    type Output = Self;

    fn neg(self) -> Self {
        Self::from_array(self.to_array().map(|n| -n))
    }
}

/// A bit for each number that is not 0, then these numbers.
impl Encode for Counts {
    fn encode(&self, e: &mut Encoder) {
        let numbers = self.to_array();
        e.u8(numbers.iter().rev().fold(0, |bits, n| bits << 1 | u8::from(*n != 0)));
        numbers.into_iter().filter(|n| *n != 0).for_each(|n| e.i64(n));
    }
}

impl Decode for Counts {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let (bits, mut counts) = (d.u8()?, [0; 8]);
        for (_, n) in counts.iter_mut().enumerate().filter(|(i, _)| bits >> i & 1 == 1) {
            *n = d.i64()?;
        }
        Ok(Self::from_array(counts))
    }
}

impl Counts {
    /// One block of an object, without the extent that it is in.
    pub fn block(block: &Block) -> Self {
        match block {
            Block::Hole => Self::default(),
            Block::Plain { .. } => Self::plain(1),
            Block::Packed(..) => Self { data: 1, packed_data: 1, ..Self::default() },
        }
    }

    /// So many blocks that are stored as they are.
    pub fn plain(blocks: i64) -> Self {
        Self { data: blocks, places: blocks, ..Self::default() }
    }

    /// A compressed extent, without the blocks in it.
    pub fn extent(extent: &Extent) -> Self {
        let places = extent.stored_blocks().cast_signed();
        Self { places, packed_places: places, packed_bytes: extent.len.into(), ..Self::default() }
    }

    pub fn chunk(chunk: &Chunk) -> Self {
        let mut counts = Self::default();
        chunk.0.iter().for_each(|block| counts += Self::block(block));
        chunk.extents().for_each(|extent| counts += Self::extent(extent));
        counts
    }

    /// This many plain and compressed blocks were counted for other objects before.
    pub fn shared((plain, packed): (i64, i64)) -> Self {
        Self { shared: plain + packed, packed_shared: packed, ..Self::default() }
    }

    /// All of these places were counted for other objects before.
    pub fn as_shared(self) -> Self {
        Self::shared((self.places - self.packed_places, self.packed_places))
    }

    /// What an object has, whoever has it as well.
    pub fn own(self) -> Self {
        Self { shared: 0, packed_shared: 0, slack: 0, ..self }
    }

    fn space(self) -> PoolSpace {
        let bytes = |n: i64| n.max(0).cast_unsigned();
        let blocks = |n: i64| bytes(n) * BLOCK;
        let unshared = (self.packed_places - self.packed_shared) as f64 / self.packed_places.max(1) as f64;
        PoolSpace {
            allocated: blocks(self.places - self.shared),
            stored: bytes(self.data * BLOCK.cast_signed() - self.slack),
            compressed: CompressedSpace {
                original: blocks(self.packed_data),
                compressed: bytes(self.packed_bytes),
                allocated_if_plain: (blocks(self.packed_data) as f64 * unshared) as u64,
                allocated: blocks(self.packed_places - self.packed_shared),
            },
        }
    }
}

/// By pool; `None` stands for the OSD's own objects (maps, its superblock).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Space(SortedMap<Option<PoolId>, Counts>);

impl Space {
    pub fn add(&mut self, pool: Option<PoolId>, counts: Counts) {
        let sum = self.0.entry(pool).or_default();
        *sum += counts;
        if *sum == Counts::default() {
            self.0.remove(&pool);
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (pool, counts) in &other.0 {
            self.add(*pool, *counts);
        }
    }

    /// The number of allocated blocks.
    pub fn blocks(&self) -> u64 {
        self.0.values().map(|c| c.places - c.shared).sum::<i64>().cast_unsigned()
    }

    /// All pools together.
    pub fn total(&self) -> PoolSpace {
        let mut total = Counts::default();
        self.0.values().for_each(|counts| total += *counts);
        total.space()
    }

    pub fn by_pool(&self) -> SortedMap<PoolId, PoolSpace> {
        self.0.iter().filter_map(|(pool, c)| Some(((*pool)?, c.space()))).collect()
    }
}

impl Encode for Space {
    fn encode(&self, e: &mut Encoder) {
        e.u32(self.0.len() as u32);
        for (pool, counts) in &self.0 {
            e.bool(pool.is_some());
            e.i64(pool.unwrap_or_default());
            e.put(counts);
        }
    }
}

impl Space {
    /// Decodes all that is left, since it is the last part of whatever contains it.
    ///
    /// # Errors
    /// If there is anything else.
    pub fn decode_rest(d: &mut Decoder) -> Result<Self, DecodeError> {
        let rest = d.rest();
        let decoded = denc::from_bytes::<Self>(rest.clone());
        // Early stores of format 4 have another encoding, which might pass for this one.
        if decoded.as_ref().is_ok_and(|space| denc::to_bytes(space, 0) == rest) {
            return decoded;
        }
        Self::decode_early(rest).or(decoded)
    }

    /// As the first stores of format 4 have it: with all numbers, or only `places`, `shared` and `slack`.
    fn decode_early(raw: Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(raw);
        let n = d.count(POOL_BYTES + 3 * 8)?;
        let has_all = d.remaining() == n * (POOL_BYTES + 8 * 8);
        let counts = |d: &mut Decoder| {
            let mut numbers = [0; 8];
            for number in &mut numbers[if has_all { 0..8 } else { 1..4 }] {
                *number = d.i64()?;
            }
            // Without compression, each block has a place.
            numbers[0] = if has_all { numbers[0] } else { numbers[1] };
            Ok(Counts::from_array(numbers))
        };
        let space = (0..n).map(|_| Ok((decode_pool(&mut d)?, counts(&mut d)?))).collect::<Result<_, DecodeError>>()?;
        d.expect_end()?;
        Ok(Self(space))
    }
}

/// What a pool takes before its counts.
const POOL_BYTES: usize = 9;

fn decode_pool(d: &mut Decoder) -> Result<Option<PoolId>, DecodeError> {
    let (is_pool, pool) = (d.bool()?, d.i64()?);
    Ok(is_pool.then_some(pool))
}

impl Decode for Space {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let n = d.count(POOL_BYTES)?;
        (0..n).map(|_| Ok((decode_pool(d)?, d.get()?))).collect::<Result<_, _>>().map(Self)
    }
}

/// The bytes of an object's last block beyond its end. `block` looks a block up by index.
pub fn slack<E>(size: u64, block: impl FnOnce(u64) -> Result<Block, E>) -> Result<i64, E> {
    let over = size % BLOCK;
    Ok(if over == 0 || block(size / BLOCK)?.is_hole() { 0 } else { (BLOCK - over).cast_signed() })
}

/// Some chunks of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Chunked {
    /// The number of their rows.
    id: u64,
    first: u32,
    end: u32,
    pool: Option<PoolId>,
    /// Of the whole object.
    size: u64,
}

impl Chunked {
    /// What the object has of this chunk beyond its end.
    fn slack(&self, number: u32, chunk: &Chunk) -> i64 {
        let (in_chunk, in_object) = (self.size / BLOCK % CHUNK_BLOCKS, self.size / BLOCK / CHUNK_BLOCKS);
        let last = if in_object == u64::from(number) { chunk.get(in_chunk as usize) } else { Block::default() };
        let Ok(slack) = slack(self.size, |_| Ok::<_, std::convert::Infallible>(last));
        slack
    }
}

/// Sums up a store's rows: first all objects, then all chunks.
#[derive(Debug, Default)]
pub struct Count {
    pub space: Space,
    /// The objects with chunks.
    chunked: Vec<Chunked>,
    sorted: bool,
}

impl Count {
    /// `shared` of its blocks were counted for other objects.
    pub fn object(&mut self, pool: Option<PoolId>, onode: &Onode, shared: Counts) {
        if onode.chunked {
            let rows = onode.chunk_rows().map(|(Range { start, end }, id)| (id, start, end));
            let size = onode.size;
            return self.chunked.extend(rows.map(|(id, first, end)| Chunked { id, first, end, pool, size }));
        }
        let Ok(slack) = slack(onode.size, |i| Ok::<_, std::convert::Infallible>(onode.inline.get(i as usize)));
        self.add(pool, &onode.inline, slack, shared);
    }

    /// `shared` of its blocks were counted for other objects.
    pub fn chunk(&mut self, id: u64, number: u32, chunk: &Chunk, shared: Counts) {
        if !std::mem::replace(&mut self.sorted, true) {
            self.chunked.sort_unstable();
        }
        let at = self.chunked.partition_point(|part| part.id < id);
        let parts = self.chunked[at..].iter().take_while(|part| part.id == id).copied();
        let owners: Vec<_> = parts.filter(|part| (part.first..part.end).contains(&number)).collect();
        for (i, owner) in owners.into_iter().enumerate() {
            let shared = if i == 0 { shared } else { Counts::chunk(chunk).as_shared() };
            self.add(owner.pool, chunk, owner.slack(number, chunk), shared);
        }
    }

    fn add(&mut self, pool: Option<PoolId>, chunk: &Chunk, slack: i64, shared: Counts) {
        let mut counts = Counts { slack, ..Counts::chunk(chunk) };
        counts += shared;
        self.space.add(pool, counts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_of_early_stores_are_read_as_well() {
        let counts = |n: i64| Counts { data: 300 * n, places: 300 * n, shared: n, slack: 5, ..Counts::default() };
        // With 8 pools, the lengths would fit both.
        for pools in [0, 1, 2, 8, 16] {
            let space = Space((0..pools).map(|n| ((n > 0).then_some(n), counts(n + 1))).collect());
            let early = |numbers: Range<usize>| {
                let mut e = Encoder::with_capacity(0, 0);
                e.u32(pools as u32);
                for (pool, counts) in &space.0 {
                    e.bool(pool.is_some());
                    e.i64(pool.unwrap_or_default());
                    counts.to_array()[numbers.clone()].iter().for_each(|n| e.i64(*n));
                }
                e.finish()
            };
            for raw in [denc::to_bytes(&space, 0), early(1..4), early(0..8)] {
                assert_eq!(Space::decode_rest(&mut Decoder::new(raw)), Ok(space.clone()));
            }
        }
    }
}
