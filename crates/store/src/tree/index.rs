//! The end of a segment: its filter, and where its blocks are.
//!
//! ```text
//! index:  for each block a key (no larger than its first one, larger than all before), its end, its checksum, and how many
//!         bytes it has when it is decompressed (LZ4; 0: it is not compressed)
//! ```

use std::ops::Range;

use bytes::Bytes;
use denc::{DecodeError, Decoder, Encoder};

use super::filter::Filter;

#[derive(Debug, Default)]
pub struct Index {
    pub filter: Filter,
    /// The keys of all blocks, one after the other.
    keys: Vec<u8>,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    /// Where its key is in [`Index::keys`].
    key: Range<u32>,
    end: u32,
    crc: u32,
    plain_len: u32,
}

/// A block as it is stored.
#[derive(Debug, Clone)]
pub struct StoredBlock {
    /// Where it is in the segment.
    pub place: Range<u32>,
    pub crc: u32,
    /// Its size before it was compressed, or 0.
    pub plain_len: u32,
}

impl Index {
    /// Adds a block that begins where the last one ends.
    pub fn push(&mut self, key: &[u8], end: u32, crc: u32, plain_len: u32) {
        let start = self.keys.len() as u32;
        self.keys.extend_from_slice(key);
        self.entries.push(Entry { key: start..self.keys.len() as u32, end, crc, plain_len });
    }

    fn key(&self, entry: &Entry) -> &[u8] {
        &self.keys[entry.key.start as usize..entry.key.end as usize]
    }

    /// The number of the only block that can have the key.
    pub fn block_with(&self, key: &[u8]) -> Option<usize> {
        self.entries.partition_point(|entry| self.key(entry) <= key).checked_sub(1)
    }

    pub fn block(&self, n: usize) -> Option<StoredBlock> {
        let Entry { end, crc, plain_len, .. } = *self.entries.get(n)?;
        let start = n.checked_sub(1).map_or(0, |before| self.entries[before].end);
        Some(StoredBlock { place: start..end, crc, plain_len })
    }

    pub fn mem_bytes(&self) -> usize {
        self.filter.as_bytes().len() + self.keys.capacity() + self.entries.capacity() * size_of::<Entry>()
    }

    pub fn encode(&self) -> Bytes {
        let mut e = Encoder::with_capacity(0, self.mem_bytes());
        e.blob(self.filter.as_bytes());
        e.u32(self.entries.len() as u32);
        for entry in &self.entries {
            e.blob(self.key(entry));
            [entry.end, entry.crc, entry.plain_len].into_iter().for_each(|n| e.u32(n));
        }
        e.finish()
    }

    /// That of a segment with this many bytes of blocks.
    pub fn decode(raw: Vec<u8>, bytes: u32) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(raw.into());
        let filter = Filter::from_bytes(&d.blob()?).ok_or(DecodeError::Invalid { what: "filter", value: 0 })?;
        // The first stores of format 4 compress no metadata, and do not have `plain_len`.
        let early = d.clone();
        let index = decode_entries(d, bytes, true).or_else(|e| decode_entries(early, bytes, false).map_err(|_| e))?;
        Ok(Self { filter, ..index })
    }
}

fn decode_entries(mut d: Decoder, bytes: u32, has_plain_len: bool) -> Result<Index, DecodeError> {
    let numbers = if has_plain_len { 16 } else { 12 };
    let n = d.count(numbers)?;
    let (keys, entries) = (Vec::with_capacity(d.remaining() - n * numbers), Vec::with_capacity(n));
    let mut index = Index { filter: Filter::default(), keys, entries };
    for _ in 0..n {
        index.push(&d.blob()?, d.u32()?, d.u32()?, if has_plain_len { d.u32()? } else { 0 });
    }
    d.expect_end()?;
    match index.entries.last().map_or(0, |last| last.end) {
        end if end == bytes && index.entries.is_sorted_by_key(|entry| entry.end) => Ok(index),
        end => Err(DecodeError::Invalid { what: "end of a segment's blocks", value: end.into() }),
    }
}
