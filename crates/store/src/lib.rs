//! The durable object store: write-ahead log, overlay, allocator, checksums, fsck.
//!
//! A [`Store`] takes `os::Transaction`s, shows them to reads at once, and reports each when it is on stable storage.
//! Start at [`Store::submit`]. The order of writes and syncs is in `commit`, the log in `wal`, rows in `tree` and
//! `overlay`; `docs/formats/store.md` argues why every crash is safe.
//!
//! ```text
//! submit ─► stage ─► overlay (reads see it) ─► queue ─► one log record, one shared sync ─► committed
//!                       └─ frozen overlay ─► checkpoint into the tree ─► log space and freed blocks come back
//! ```
//!
//! Invariants:
//! - A token is reported only after the transaction is synced, and all transactions before it.
//! - A block that anything durable refers to is never overwritten.
//! - A write or sync that fails ends the store: nothing is reported after it.

#![allow(clippy::disallowed_methods, reason = "the store has threads of its own")]

mod aligned;
mod alloc;
mod arena;
mod backlog;
mod bitmap;
mod buffers;
mod cache_credit;
mod cache_guard;
mod chunk_map;
mod commit;
mod compaction;
mod compress;
mod convert;
mod cow;
mod crc;
mod data_label;
mod defragment;
mod device;
mod direct_writes;
mod discard;
pub mod durable;
mod extent;
mod freed;
mod fsck;
mod gather;
mod growth;
mod holes;
mod key;
mod key_filter;
mod kv;
mod longest_runs;
mod onode;
mod overlay;
mod owners;
mod ownership;
mod pace;
mod pack;
mod page_sums;
mod patch;
mod precompressed;
mod prefetch;
mod priority;
mod raw;
mod read;
mod reader;
mod recent;
mod record;
mod recover;
mod redb_base;
mod repair;
mod ring_batch;
mod ring_reads;
mod row_map;
mod scanned;
mod scratch;
mod shared_ranges;
pub mod sim;
mod space;
mod stage;
mod state;
mod store;
mod superblock;
mod tree;
mod unpacked;
mod volume;
mod wal;

pub use convert::converted_bytes;
pub use defragment::{Scattered, Scrubbed};
pub use device::{BlockDevice, Devices, FileDevice};
pub use fsck::{Depth, Finding, Remedy, fsck, fsck_devices, fsck_to};
pub use kv::{KvError, Table};
pub use raw::{
    CREATED_FILE, Contents, DeviceError, DevicePaths, Identity, Role, SIZE_MIN as DEVICE_SIZE_MIN, check_not_in_use,
    contents, identify, is_linked, partition_paths, wipe,
};
pub use reader::Reader;
pub use record::DIRECT_IO_MIN;
pub use repair::{Repaired, repair};
pub use ring_reads::{ReadRequest, RingReads};
pub use stage::SubmitError;
pub use state::Options;
pub use store::{Geometry, OpenError, Store, StoreEvent, StoreFailed};
pub use superblock::{Superblock, SuperblockError};
pub use volume::{FileSystem, Share, space};
pub use wal::WalError;
