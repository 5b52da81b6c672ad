//! How a pool's data is compressed: its `compression_*` options, or else `bluestore_compression_*`.

use bytes::Bytes;
use sorted::SortedMap;
use types::{GHObject, PoolId, alloc_hint};

use crate::Coll;

/// Which data is compressed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CompressionMode {
    #[default]
    None,
    /// Only what a client says is compressible.
    Passive,
    /// All but what a client says is incompressible.
    Aggressive,
    Force,
}

impl CompressionMode {
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "none" => Self::None,
            "passive" => Self::Passive,
            "aggressive" => Self::Aggressive,
            "force" => Self::Force,
            _ => return None,
        })
    }
}

/// Ceph's numbers, which the store's format uses as well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Algorithm {
    Snappy = 1,
    Zlib = 2,
    Zstd = 3,
    Lz4 = 4,
}

impl Algorithm {
    pub const ALL: [Self; 4] = [Self::Snappy, Self::Zlib, Self::Zstd, Self::Lz4];

    /// `None` for `none` and the empty name: nothing is compressed.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|a| a.name() == name)
    }

    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|a| *a as u8 == code)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Snappy => "snappy",
            Self::Zlib => "zlib",
            Self::Zstd => "zstd",
            Self::Lz4 => "lz4",
        }
    }
}

/// The settings of a pool.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Compression {
    pub mode: CompressionMode,
    pub algorithm: Algorithm,
    /// Compressed data is only stored if it takes no more than this part of the space.
    pub required_ratio: f64,
    /// Data is compressed in pieces of this size, …
    pub min_blob_size: u64,
    /// … or of this one in objects that are read in order and not overwritten.
    pub max_blob_size: u64,
}

/// The pools whose data may be compressed.
pub type PoolCompression = SortedMap<PoolId, Compression>;

/// Data that is about to be written, so that a store can compress it beforehand. The store recognises it by its address.
/// If the write turns out differently, that costs time and changes no result.
#[derive(Debug)]
pub struct Payload {
    pub coll: Coll,
    pub oid: GHObject,
    /// `None` for the end of the object.
    pub off: Option<u64>,
    pub data: Bytes,
    /// The object's allocation hints, if the write sets them.
    pub hints: Option<u32>,
}

impl Compression {
    /// The size of the pieces in which an object with these allocation hints is compressed; `None` if it is not (Ceph:
    /// `BlueStore::_choose_write_options`).
    pub fn blob_size(&self, hints: u32) -> Option<u64> {
        let has = |flags| hints & flags != 0;
        let compresses = match self.mode {
            CompressionMode::None => false,
            CompressionMode::Passive => has(alloc_hint::COMPRESSIBLE),
            CompressionMode::Aggressive => !has(alloc_hint::INCOMPRESSIBLE),
            CompressionMode::Force => true,
        };
        let in_order = has(alloc_hint::SEQUENTIAL_READ)
            && has(alloc_hint::APPEND_ONLY | alloc_hint::IMMUTABLE)
            && !has(alloc_hint::RANDOM_READ | alloc_hint::RANDOM_WRITE);
        compresses.then_some(if in_order { self.max_blob_size } else { self.min_blob_size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_hints_decide_unless_the_mode_does() {
        let size = |mode, hints| {
            let algorithm = Algorithm::Lz4;
            Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 1, max_blob_size: 2 }.blob_size(hints)
        };
        use CompressionMode::{Aggressive, Force, None as Never, Passive};
        let (yes, no) = (alloc_hint::COMPRESSIBLE, alloc_hint::INCOMPRESSIBLE);
        assert_eq!([0, yes, no].map(|hints| size(Never, hints)), [None; 3]);
        assert_eq!([0, yes, no].map(|hints| size(Passive, hints)), [None, Some(1), None]);
        assert_eq!([0, yes, no].map(|hints| size(Aggressive, hints)), [Some(1), Some(1), None]);
        assert_eq!([0, yes, no].map(|hints| size(Force, hints)), [Some(1); 3]);
        let in_order = alloc_hint::SEQUENTIAL_READ | alloc_hint::IMMUTABLE;
        let all = [in_order, alloc_hint::SEQUENTIAL_READ, in_order | alloc_hint::RANDOM_READ];
        assert_eq!(all.map(|hints| size(Force, hints)), [Some(2), Some(1), Some(1)]);
    }
}
