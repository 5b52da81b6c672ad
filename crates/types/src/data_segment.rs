//! The data segment of a message.
//!
//! The payload of a large write arrives in one message, gives its object's digest, and leaves in one message for each replica.
//! The types here let all of these share its buffer and its checksum. Replies share the buffers of large reads in the same way.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::block_crcs::BlockCrcs;
use crate::crc::{crc32c, crc32c_continued};

/// Bytes in one or several buffers. Segments with the same bytes are equal, however they are divided.
#[derive(Debug, Clone)]
pub struct DataSegment(Buffers);

#[derive(Debug, Clone)]
enum Buffers {
    /// Its checksum is computed whenever it is needed.
    Plain(Bytes),
    Shared(Arc<[Part]>),
}

#[derive(Debug)]
struct Part {
    bytes: Bytes,
    /// With a seed of all ones.
    crc: OnceLock<u32>,
    blocks: BlockCrcs,
}

impl Part {
    fn new(bytes: Bytes, crc: Option<u32>) -> Self {
        Self { bytes, crc: crc.map_or_else(OnceLock::new, OnceLock::from), blocks: BlockCrcs::default() }
    }

    fn crc32c(&self, seed: u32) -> u32 {
        crc32c_continued(seed, *self.crc.get_or_init(|| crc32c(u32::MAX, &self.bytes)), self.bytes.len())
    }
}

impl DataSegment {
    /// Less data is cheaper to copy and to sum again than to keep track of.
    pub const SHARED_MIN: usize = 32 << 10;

    /// A segment that has arrived or was read, with its `crc32c(u32::MAX, _)` if that was verified.
    pub fn received(bytes: Bytes, crc: Option<u32>) -> Self {
        Self::received_in_blocks(bytes, crc, BlockCrcs::default())
    }

    /// The same, with the checksums of its blocks.
    pub fn received_in_blocks(bytes: Bytes, crc: Option<u32>, blocks: BlockCrcs) -> Self {
        if bytes.len() < Self::SHARED_MIN {
            return bytes.into();
        }
        Self(Buffers::Shared([Part { blocks, ..Part::new(bytes, crc) }].into()))
    }

    /// One part after the other, without a copy. Each is summed at most once, for all clones, and not at all if `known` has
    /// its checksum.
    pub fn join(parts: impl IntoIterator<Item = Bytes>, known: &KnownCrcs) -> Self {
        let part = |bytes: Bytes| {
            let crc = known.find(&bytes).and_then(|part| part.crc.get().copied());
            Part::new(bytes, crc)
        };
        Self(Buffers::Shared(parts.into_iter().map(part).collect()))
    }

    /// A single buffer, with its checksum if `known` has that.
    pub fn of(bytes: Bytes, known: &KnownCrcs) -> Self {
        if known.find(&bytes).is_some() { Self::join([bytes], known) } else { bytes.into() }
    }

    /// As [`Self::join`], but the parts are copied if they are small on average.
    pub fn concat(parts: &[Bytes], known: &KnownCrcs) -> Self {
        if parts.iter().map(Bytes::len).sum::<usize>() <= parts.len() * Self::SHARED_MIN / 2 {
            return Bytes::from(parts.concat()).into();
        }
        Self::join(parts.iter().cloned(), known)
    }

    pub fn parts(&self) -> impl Iterator<Item = &Bytes> {
        let (plain, shared) = match &self.0 {
            Buffers::Plain(bytes) => (Some(bytes), &[][..]),
            Buffers::Shared(parts) => (None, &parts[..]),
        };
        plain.into_iter().chain(shared.iter().map(|part| &part.bytes))
    }

    pub fn len(&self) -> usize {
        self.parts().map(Bytes::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The bytes in one buffer. Those of a segment that has arrived are not copied.
    pub fn to_bytes(&self) -> Bytes {
        match &self.0 {
            Buffers::Plain(bytes) => bytes.clone(),
            Buffers::Shared(parts) if parts.len() == 1 => parts[0].bytes.clone(),
            Buffers::Shared(parts) => parts.iter().map(|part| &part.bytes[..]).collect::<Vec<_>>().concat().into(),
        }
    }

    pub fn crc32c(&self, seed: u32) -> u32 {
        match &self.0 {
            Buffers::Plain(bytes) => crc32c(seed, bytes),
            Buffers::Shared(parts) => parts.iter().fold(seed, |crc, part| part.crc32c(crc)),
        }
    }

    /// Whether the checksums that it remembers still match its bytes. Only faulty memory changes them.
    pub fn is_intact(&self) -> bool {
        let Buffers::Shared(parts) = &self.0 else { return true };
        parts.iter().all(|part| part.crc.get().is_none_or(|crc| *crc == crc32c(u32::MAX, &part.bytes)))
    }

    pub fn known_crcs(&self) -> KnownCrcs {
        match &self.0 {
            Buffers::Plain(_) => KnownCrcs::NONE,
            Buffers::Shared(parts) => KnownCrcs(Some(parts.clone())),
        }
    }
}

impl Default for DataSegment {
    fn default() -> Self {
        Bytes::new().into()
    }
}

impl From<Bytes> for DataSegment {
    fn from(bytes: Bytes) -> Self {
        Self(Buffers::Plain(bytes))
    }
}

impl PartialEq for DataSegment {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for DataSegment {}

/// The checksums of a segment's buffers. A buffer is recognised by its address and length; it can neither change nor be freed
/// while this refers to it. This is only a cache, so all values are equal.
#[derive(Clone, Default)]
pub struct KnownCrcs(Option<Arc<[Part]>>);

impl KnownCrcs {
    pub const NONE: Self = Self(None);

    /// The same as [`crc32c`], for any data.
    pub fn crc32c(&self, seed: u32, data: &[u8]) -> u32 {
        self.find(data).map_or_else(|| crc32c(seed, data), |part| part.crc32c(seed))
    }

    /// The inverted checksum of a block, as stores have it, if it was computed when the block arrived.
    pub fn of_block(&self, block: &[u8]) -> Option<u32> {
        let in_part =
            |part: &Part| part.blocks.get(block.as_ptr().addr().checked_sub(part.bytes.as_ptr().addr())?, block.len());
        self.0.as_ref()?.iter().find_map(in_part)
    }

    fn find(&self, data: &[u8]) -> Option<&Part> {
        self.0.as_ref()?.iter().find(|part| std::ptr::eq(&part.bytes[..], data))
    }
}

impl fmt::Debug for KnownCrcs {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("KnownCrcs")
    }
}

impl PartialEq for KnownCrcs {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KnownCrcs {}

#[cfg(test)]
mod tests {
    use super::*;

    fn large() -> Bytes {
        (0..DataSegment::SHARED_MIN + 3).map(|i| (i % 251) as u8).collect()
    }

    #[test]
    fn joined_parts_have_the_bytes_and_the_checksum_of_the_whole() {
        let parts = ["head".into(), large(), Bytes::new(), "tail".into()];
        let whole = Bytes::from(parts.concat());
        for crc in [None, Some(crc32c(u32::MAX, &parts[1]))] {
            let known = DataSegment::received(parts[1].clone(), crc).known_crcs();
            let joined = DataSegment::join(parts.clone(), &known);
            assert_eq!((joined.len(), &joined), (whole.len(), &whole.clone().into()));
            for seed in [0, 7, u32::MAX] {
                assert_eq!(joined.crc32c(seed), crc32c(seed, &whole));
            }
        }
    }

    #[test]
    fn a_known_checksum_is_used_for_its_own_buffer_alone() {
        // A wrong one shows where it is used.
        let data = large();
        let known = DataSegment::received(data.clone(), Some(1)).known_crcs();
        assert_eq!(known.crc32c(u32::MAX, &data), 1);
        assert_eq!(DataSegment::join([data.clone()], &known).crc32c(u32::MAX), 1);
        for other in [large(), data.slice(1..), data.slice(..data.len() - 1)] {
            assert_eq!(known.crc32c(u32::MAX, &other), crc32c(u32::MAX, &other));
        }
    }

    #[test]
    fn small_parts_are_copied_and_large_ones_shared() {
        for (parts, buffers) in [(vec!["a".into(), "b".into()], 1), (vec!["a".into(), large()], 2)] {
            let all = DataSegment::concat(&parts, &KnownCrcs::NONE);
            assert_eq!((all.parts().count(), all.to_bytes()), (buffers, Bytes::from(parts.concat())));
        }
    }
}
