//! Compressed extents: several blocks of an object that are stored together, in less space.
//!
//! An object refers to the blocks in an extent one by one, so that others can take the place of some of them. The extent
//! is stored as long as any object refers to any of its blocks. Each chunk that does owns the extent's place on the disk
//! once (see `owners`); its first place identifies it.

use denc::{DecodeError, Decoder, Encoder};
use os::Algorithm;

use crate::alloc::{Phys, Run};
use crate::compress::decompress;
use crate::crc::crc32c;
use crate::onode::{BLOCK, CHUNK_BLOCKS, get_place, put_place};
use crate::read::WRONG_CRC;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    pub algorithm: Algorithm,
    /// How many blocks are in it, …
    pub blocks: u8,
    /// … the crc32c of their data without the zeros that fill the last one, …
    pub plain_crc: u32,
    /// … and length and crc32c of what is stored.
    pub len: u32,
    pub crc: u32,
    /// Where it is stored. Never empty.
    pub runs: Box<[Run]>,
}

impl Extent {
    /// Its first place on the disk.
    pub fn place(&self) -> Phys {
        self.runs[0].0
    }

    /// All its places.
    pub fn places(&self) -> impl Iterator<Item = Phys> + '_ {
        self.runs.iter().flat_map(|(first, n)| *first..first + n)
    }

    /// The number of blocks that it takes on the disk.
    pub fn stored_blocks(&self) -> u64 {
        u64::from(self.len).div_ceil(BLOCK)
    }

    /// Approximate memory use.
    pub fn mem_bytes(&self) -> usize {
        size_of::<Self>() + self.runs.len() * size_of::<Run>()
    }

    /// Decompresses what was read from its places into `out`, which gets all of its blocks.
    pub fn unpack(&self, stored: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let stored = stored.get(..self.len as usize).ok_or("too little was read")?;
        let at = |why: String| format!("compressed extent at block {}: {why}", self.place());
        let (found, wanted) = (crc32c(stored), self.crc);
        if found != wanted {
            return Err(at(format!("{WRONG_CRC} {found:08x}, should be {wanted:08x}")));
        }
        let start = out.len();
        out.resize(start + usize::from(self.blocks) * BLOCK as usize, 0);
        let data = &mut out[start..];
        let len = decompress(self.algorithm, stored, data).map_err(|e| at(e.to_string()))?;
        if crc32c(&data[..len]) != self.plain_crc {
            return Err(at("it decompresses to something else".to_owned()));
        }
        // Some algorithms use the rest of the buffer.
        data[len..].fill(0);
        Ok(())
    }

    pub fn encode(&self, e: &mut Encoder, wide: bool) {
        e.u8(self.algorithm as u8);
        e.u8(self.blocks);
        e.u32(self.plain_crc);
        e.u32(self.len);
        e.u32(self.crc);
        for (first, n) in &self.runs {
            put_place(e, *first, wide);
            e.u8(*n as u8);
        }
    }

    pub fn decode(d: &mut Decoder, wide: bool) -> Result<Self, DecodeError> {
        let invalid = |value: u64| DecodeError::Invalid { what: "compressed extent", value };
        let (code, blocks) = (d.u8()?, d.u8()?);
        let algorithm = Algorithm::from_code(code).ok_or(invalid(code.into()))?;
        let (plain_crc, len, crc) = (d.u32()?, d.u32()?, d.u32()?);
        let mut extent = Self { algorithm, blocks, plain_crc, len, crc, runs: Box::default() };
        if u64::from(blocks) > CHUNK_BLOCKS || extent.stored_blocks() >= blocks.into() || len == 0 {
            return Err(invalid(len.into()));
        }
        let mut left = extent.stored_blocks();
        let mut runs = Vec::with_capacity(1);
        while left > 0 {
            let (first, n) = (get_place(d, wide)?, u64::from(d.u8()?));
            if first == 0 || n == 0 || n > left {
                return Err(invalid(first));
            }
            runs.push((first, n));
            left -= n;
        }
        extent.runs = runs.into();
        Ok(extent)
    }
}
