//! The interface of an object store.
//!
//! A [`Transaction`] is an atomic list of changes to objects in collections. [`ObjectRead`] is what a core may read
//! while it decides. [`MemStore`] is the reference model: the simplest correct implementation, with which the real
//! store is compared in tests.

#![forbid(unsafe_code)]

mod coll;
mod compression;
mod memstore;
mod read;
mod read_through;
mod residency;
mod scrub_read;
mod splice;
mod transaction;
mod wire;

pub use coll::Coll;
pub use compression::{Algorithm, Compression, CompressionMode, Payload, PoolCompression};
pub use memstore::{ApplyError, MemStore};
pub use read::{
    BLOCK, CompressedSpace, CompressionCounts, DeviceSpace, FasterDevices, ObjectRead, ObjectStat, OmapPage, PoolSpace,
    ReadError, Statfs, blocks_touched, index_bytes, prefix_end, shareable_len,
};
pub use read_through::{ColdStore, ReadThrough};
pub use residency::{Access, AccessKind, Residency};
pub use scrub_read::ScrubRead;
pub use splice::{Splice, spliced};
pub use transaction::{OBJECT_SIZE_MAX, Transaction, TxOp};
