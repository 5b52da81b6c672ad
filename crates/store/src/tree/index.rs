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
use crate::key::common_len;

/// Collects the index of a new segment.
#[derive(Debug, Default)]
pub struct IndexBuilder {
    blocks: Vec<(Bytes, BlockEnd)>,
    key_bytes: usize,
}

impl IndexBuilder {
    /// Adds a block that begins where the last one ends.
    pub fn push(&mut self, key: &[u8], end: u32, crc: u32, plain_len: u32) {
        self.blocks.push((Bytes::copy_from_slice(key), BlockEnd { end, crc, plain_len }));
        self.key_bytes += key.len();
    }

    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// What [`Self::encode`] would add to the filter after one more block, with a key of this length.
    pub fn len_with(&self, key_len: usize) -> usize {
        8 + 16 * (self.blocks.len() + 1) + self.key_bytes + key_len
    }

    pub fn encode(self, filter: &Filter) -> Bytes {
        let mut e = Encoder::new(0);
        e.blob(&filter.to_bytes());
        e.u32(self.blocks.len() as u32);
        for (key, BlockEnd { end, crc, plain_len }) in self.blocks {
            e.blob(&key);
            [end, crc, plain_len].into_iter().for_each(|n| e.u32(n));
        }
        e.finish()
    }
}

#[derive(Debug, Clone, Copy)]
struct BlockEnd {
    end: u32,
    crc: u32,
    plain_len: u32,
}

/// An index as it is kept in memory. Most of a key is the same in a whole segment, and is kept once.
#[derive(Debug)]
pub struct Index {
    pub filter: Filter,
    /// How the keys of all blocks but the first begin. The first block needs no key.
    prefix: Box<[u8]>,
    /// The rest of each of these keys, one after the other, …
    rests: Box<[u8]>,
    /// … and where each begins, followed by the end of the last one.
    rest_starts: Box<[u32]>,
    blocks: Box<[BlockEnd]>,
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
    fn new(filter: Filter, entries: &[(Bytes, BlockEnd)]) -> Self {
        let keys = || entries.iter().skip(1).map(|(key, _)| &key[..]);
        let prefix = keys().reduce(|prefix, key| &prefix[..common_len(prefix, key)]).unwrap_or_default();
        let (mut rests, mut rest_starts) = (Vec::new(), vec![0]);
        for key in keys() {
            rests.extend_from_slice(&key[prefix.len()..]);
            rest_starts.push(rests.len() as u32);
        }
        let blocks = entries.iter().map(|(_, block)| *block).collect();
        Self { filter, prefix: prefix.into(), rests: rests.into(), rest_starts: rest_starts.into(), blocks }
    }

    /// The number of the only block that can have the key.
    pub fn block_with(&self, key: &[u8]) -> usize {
        let (mut first, mut last) = (0, self.blocks.len().saturating_sub(1));
        let Some(rest) = key.strip_prefix(&*self.prefix) else { return if *key < *self.prefix { first } else { last } };
        while first < last {
            let middle = first.midpoint(last);
            // The key of the block after that one.
            let next = &self.rests[self.rest_starts[middle] as usize..self.rest_starts[middle + 1] as usize];
            (first, last) = if next <= rest { (middle + 1, last) } else { (first, middle) };
        }
        first
    }

    pub fn block(&self, n: usize) -> Option<StoredBlock> {
        let BlockEnd { end, crc, plain_len } = *self.blocks.get(n)?;
        let start = n.checked_sub(1).map_or(0, |before| self.blocks[before].end);
        Some(StoredBlock { place: start..end, crc, plain_len })
    }

    pub fn mem_bytes(&self) -> usize {
        let keys = self.prefix.len() + self.rests.len() + size_of_val(&*self.rest_starts);
        self.filter.mem_bytes() + keys + size_of_val(&*self.blocks)
    }

    /// That of a segment with this many bytes of blocks.
    pub fn decode(raw: Vec<u8>, bytes: u32) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(raw.into());
        let filter = Filter::from_bytes(&d.blob()?).ok_or(DecodeError::Invalid { what: "filter", value: 0 })?;
        // The first stores of format 4 compress no metadata, and do not have `plain_len`.
        let early = d.clone();
        let entries = decode_entries(d, bytes, true).or_else(|e| decode_entries(early, bytes, false).map_err(|_| e))?;
        Ok(Self::new(filter, &entries))
    }
}

fn decode_entries(mut d: Decoder, bytes: u32, has_plain_len: bool) -> Result<Vec<(Bytes, BlockEnd)>, DecodeError> {
    let n = d.count(if has_plain_len { 16 } else { 12 })?;
    let mut entries = Vec::with_capacity(n);
    for _ in 0..n {
        let (key, end, crc) = (d.blob()?, d.u32()?, d.u32()?);
        entries.push((key, BlockEnd { end, crc, plain_len: if has_plain_len { d.u32()? } else { 0 } }));
    }
    d.expect_end()?;
    match entries.last().map_or(0, |(_, last)| last.end) {
        end if end == bytes && entries.is_sorted_by_key(|(_, block)| block.end) => Ok(entries),
        end => Err(DecodeError::Invalid { what: "end of a segment's blocks", value: end.into() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(keys: &[&str]) -> Index {
        let mut builder = IndexBuilder::default();
        keys.iter().zip(1..).for_each(|(key, end)| builder.push(key.as_bytes(), end, 0, 0));
        Index::decode(builder.encode(&Filter::new(&[])).to_vec(), keys.len() as u32).unwrap()
    }

    #[test]
    fn a_key_is_in_the_last_block_whose_key_is_not_larger() {
        let all = ["", "a", "b", "ba", "bb", "bba", "bbb", "bbba", "bbc", "bc", "c"];
        for chosen in 1..1_u32 << all.len() {
            let keys: Vec<_> = (0..all.len()).filter(|i| chosen >> i & 1 == 1).map(|i| all[i]).collect();
            let index = index(&keys);
            for key in all {
                let wanted = keys.iter().rposition(|first| *first <= key).unwrap_or(0);
                assert_eq!(index.block_with(key.as_bytes()), wanted, "{key} in {keys:?}");
            }
        }
    }

    #[test]
    fn what_keys_have_in_common_takes_memory_once() {
        let keys: Vec<_> = (0..100).map(|n| format!("{n:0100}")).collect();
        let keys: Vec<_> = ["0"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        assert!(index(&keys).mem_bytes() < 100 * 20);
    }
}
