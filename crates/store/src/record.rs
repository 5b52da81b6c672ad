//! A logged transaction, as `wal` writes it.

use std::io;

use bytes::Bytes;
use denc::{DecodeError, Decoder};

use crate::aligned::AlignedBuf;
use crate::alloc::{Phys, Run};
use crate::crc::crc32c;
use crate::device::{BlockDevice, read_runs};
use crate::kv::Table;
use crate::onode::BLOCK;
use crate::overlay::Overlay;
use crate::space::Space;

/// Pieces from this size on are written with direct I/O; a commit would wait longer for smaller ones than with the page cache.
pub const DIRECT_IO_MIN: usize = 512 << 10;

/// Object data and its final place on the block device. Missing bytes at the end are zeros.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub phys: Phys,
    pub blocks: u64,
    pub data: Bytes,
    /// It should stay in the page cache, since it may be read soon.
    pub cached: bool,
}

impl Piece {
    /// Writes the data to its final place.
    pub fn write_to(&self, device: &dyn BlockDevice) -> io::Result<()> {
        let at = self.phys * BLOCK;
        let full = self.blocks as usize * BLOCK as usize;
        if self.data.len() == full {
            return match (full >= DIRECT_IO_MIN, self.cached) {
                (true, true) => device.write_cached_at(at, &self.data),
                (true, false) => device.write_direct_at(at, &self.data),
                (false, _) => device.write_at(at, &self.data),
            };
        }
        let mut padded = Vec::with_capacity(full);
        padded.extend_from_slice(&self.data);
        padded.resize(full, 0);
        device.write_at(at, &padded)
    }
}

/// Refers to encoded changes that do not fit into the log. Nothing else refers to their blocks, and the transaction
/// itself frees them, so that they become available once a checkpoint contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpilledMeta {
    pub runs: Vec<Run>,
    bytes: u32,
    crc: u32,
}

/// Set in a record's meta length: the meta is a [`SpilledMeta`].
const IS_SPILLED: u32 = 1 << 31;

/// Set in a number of places: they have 64 bits instead of 32, since one of them is beyond 16 TiB.
const WIDE: u32 = 1 << 31;

/// The number of these places, with [`WIDE`] if need be.
fn count_of_places(mut places: impl ExactSizeIterator<Item = Phys>) -> u32 {
    let count = places.len() as u32;
    if places.any(|phys| u32::try_from(phys).is_err()) { count | WIDE } else { count }
}

/// Reads the number of places, each followed by `more` bytes, and whether they have 64 bits.
fn read_count(d: &mut Decoder, more: usize) -> Result<(usize, bool), DecodeError> {
    let word = d.u32()?;
    let (count, wide) = (word & !WIDE, word & WIDE != 0);
    if count as usize > d.remaining() / (more + if wide { 8 } else { 4 }) {
        return Err(DecodeError::Invalid { what: "number of places in the log", value: count.into() });
    }
    Ok((count as usize, wide))
}

fn read_place(d: &mut Decoder, wide: bool) -> Result<Phys, DecodeError> {
    if wide { d.u64() } else { d.u32().map(Phys::from) }
}

impl SpilledMeta {
    /// For changes that are written to these blocks.
    pub fn new(runs: Vec<Run>, meta: &Bytes) -> Self {
        Self { runs, bytes: meta.len() as u32, crc: crc32c(meta) }
    }

    /// The writes that store the changes.
    pub fn pieces(&self, meta: &Bytes) -> Vec<Piece> {
        let mut rest = meta.clone();
        let mut pieces = Vec::new();
        for &(phys, blocks) in &self.runs {
            // A partial block gets a piece of its own, since padding copies the piece.
            let whole = blocks.min(rest.len() as u64 / BLOCK);
            if whole > 0 {
                pieces.push(Piece {
                    phys,
                    blocks: whole,
                    data: rest.split_to(whole as usize * BLOCK as usize),
                    cached: false,
                });
            }
            if whole < blocks {
                pieces.push(Piece {
                    phys: phys + whole,
                    blocks: blocks - whole,
                    data: std::mem::take(&mut rest),
                    cached: false,
                });
            }
        }
        pieces
    }

    fn encode(&self) -> Bytes {
        let mut e = denc::Encoder::with_capacity(0, 12 + 12 * self.runs.len());
        e.u32(self.bytes);
        e.u32(self.crc);
        let count = count_of_places(self.runs.iter().map(|(first, _)| *first));
        e.u32(count);
        for (first, n) in &self.runs {
            if count & WIDE != 0 {
                e.u64(*first)
            } else {
                e.u32(*first as u32)
            }
            e.u32(*n as u32);
        }
        e.finish()
    }

    fn decode(raw: Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(raw);
        let (bytes, crc) = (d.u32()?, d.u32()?);
        let (count, wide) = read_count(&mut d, 4)?;
        let runs = (0..count).map(|_| Ok((read_place(&mut d, wide)?, d.u32()?.into())));
        let runs = runs.collect::<Result<Vec<_>, DecodeError>>()?;
        Ok(Self { runs, bytes, crc })
    }

    /// Reads the changes back. `disk_blocks` is the size of the disk.
    pub fn read(&self, device: &dyn BlockDevice, disk_blocks: u64) -> io::Result<Bytes> {
        let wrong = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        let room: u64 = self.runs.iter().map(|(_, n)| n * BLOCK).sum();
        let inside = |(first, n): &Run| first.saturating_add(*n) <= disk_blocks;
        if !self.runs.iter().all(inside) || room < self.bytes.into() || room > disk_blocks * BLOCK {
            return Err(wrong("a transaction's changes are recorded beyond the end of the disk"));
        }
        read_runs(device, &self.runs, |mut meta| {
            meta.truncate(self.bytes as usize);
            if crc32c(&meta) != self.crc {
                return Err(wrong("a transaction's changes, stored outside the log, do not match their checksum"));
            }
            Ok(meta.into())
        })
    }
}

/// The row changes of a transaction, or where they are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Meta {
    Inline(Bytes),
    Spilled(SpilledMeta),
}

/// A logged transaction: row changes, and the data that goes through the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    meta: Bytes,
    spilled: bool,
    pub pieces: Vec<Piece>,
}

impl Record {
    pub fn new(meta: Meta, pieces: Vec<Piece>) -> Self {
        match meta {
            Meta::Inline(meta) => Self { meta, spilled: false, pieces },
            Meta::Spilled(spilled) => Self { meta: spilled.encode(), spilled: true, pieces },
        }
    }

    /// # Errors
    /// If it is a malformed [`SpilledMeta`].
    pub fn meta(&self) -> Result<Meta, DecodeError> {
        match self.spilled {
            false => Ok(Meta::Inline(self.meta.clone())),
            true => SpilledMeta::decode(self.meta.clone()).map(Meta::Spilled),
        }
    }

    fn count_of_pieces(&self) -> u32 {
        count_of_places(self.pieces.iter().map(|p| p.phys))
    }

    pub fn len(&self) -> usize {
        let head = if self.count_of_pieces() & WIDE != 0 { 16 } else { 12 };
        8 + self.meta.len() + self.pieces.iter().map(|p| head + p.data.len()).sum::<usize>()
    }

    pub fn write(&self, out: &mut AlignedBuf) {
        let u32 = |out: &mut AlignedBuf, v: usize| out.extend_from_slice(&(v as u32).to_le_bytes());
        u32(out, self.meta.len() | if self.spilled { IS_SPILLED as usize } else { 0 });
        let count = self.count_of_pieces();
        u32(out, count as usize);
        for p in &self.pieces {
            let place = p.phys.to_le_bytes();
            out.extend_from_slice(if count & WIDE != 0 { &place } else { &place[..4] });
            u32(out, p.blocks as usize);
            u32(out, p.data.len());
        }
        out.extend_from_slice(&self.meta);
        self.pieces.iter().for_each(|p| out.extend_from_slice(&p.data));
    }

    pub fn read(d: &mut Decoder) -> Result<Self, DecodeError> {
        let word = d.u32()?;
        let (meta_len, spilled) = ((word & !IS_SPILLED) as usize, word & IS_SPILLED != 0);
        let (count, wide) = read_count(d, 8)?;
        let heads = (0..count).map(|_| Ok((read_place(d, wide)?, d.u32()?.into(), d.u32()? as usize)));
        let heads = heads.collect::<Result<Vec<_>, DecodeError>>()?;
        let meta = d.take(meta_len)?;
        let piece = |(phys, blocks, len)| Ok(Piece { phys, blocks, data: d.take(len)?, cached: false });
        Ok(Self { meta, spilled, pieces: heads.into_iter().map(piece).collect::<Result<_, DecodeError>>()? })
    }
}

/// Appends the row changes of a transaction.
pub fn encode_meta(changes: &Overlay, next_id: u64, e: &mut denc::Encoder) {
    e.u64(next_id);
    let drops: Vec<_> = Table::ALL.into_iter().flat_map(|t| changes.drops(t).map(move |id| (t, id))).collect();
    e.u32(drops.len() as u32);
    for (table, id) in drops {
        e.u8(table as u8);
        e.u64(id);
    }
    for table in Table::ALL {
        for (key, value) in changes.rows(table) {
            e.u8(table as u8 | if value.is_some() { 0x80 } else { 0 });
            e.blob(key);
            if let Some(value) = value {
                e.blob(value);
            }
        }
    }
    e.u8(USAGE);
    for runs in [&changes.taken, &changes.freed] {
        e.u32(runs.len() as u32);
        for (first, blocks) in runs {
            e.u64(*first);
            e.u64(*blocks);
        }
    }
    e.put(&changes.space);
}

/// Stands where a table would: the blocks that the transaction takes and gives back follow, and the space of pools.
const USAGE: u8 = 0x7f;

/// Decodes row changes into an overlay; returns the next free number.
pub fn decode_meta(meta: Bytes, into: &mut Overlay) -> Result<u64, DecodeError> {
    let table = |code: u8| {
        Table::from_code(code & 0x7f).ok_or(DecodeError::Invalid { what: "table in the log", value: code.into() })
    };
    let mut d = Decoder::new(meta);
    let next_id = d.u64()?;
    for _ in 0..d.count(9)? {
        let t = table(d.u8()?)?;
        into.drop_numbered(t, d.u64()?);
    }
    while !d.is_empty() {
        let code = d.u8()?;
        if code == USAGE {
            for runs in [&mut into.taken, &mut into.freed] {
                let n = d.count(16)?;
                runs.extend((0..n).map(|_| Ok((d.u64()?, d.u64()?))).collect::<Result<Vec<_>, DecodeError>>()?);
            }
            into.space.merge(&Space::decode_rest(&mut d)?);
            continue;
        }
        let key = d.blob()?;
        let value = if code & 0x80 != 0 { Some(d.blob()?) } else { None };
        into.set(table(code)?, &key, value.as_deref());
    }
    Ok(next_id)
}
