//! Block device images in a cluster, compatible with Ceph's librbd.
//!
//! Use [`Image`] for reading an image, and [`Writer`] for changing it. [`create`], [`remove`] and [`clone`] work on
//! whole images, and a [`Pool`] contains them. Everything accesses the cluster through the trait [`Cluster`], whose
//! calls block; use several threads for parallel requests.
//!
//! ```text
//! rbd_directory, rbd_id.NAME     names and IDs          directory.rs
//! rbd_header.ID                  size, snapshots, …     header.rs; its lock: owner.rs
//! rbd_object_map.ID[.SNAP]       which objects exist    object_map.rs
//! rbd_data.ID.N                  the data               data.rs, layout.rs
//! ```
//!
//! Invariants:
//! - We change an image with the feature `exclusive-lock` only while we own its lock, and release the lock only when no
//!   operation is in progress.
//! - The object map contains every object that exists: it is updated before an object is created, and after it is
//!   removed.
//! - A write returns when all copies are on disk. There is no cache.

#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods, reason = "the library runs in the threads of its callers")]

mod clone;
mod cluster;
mod config;
mod create;
mod data;
mod deep_copy;
mod diff;
pub mod directory;
mod flatten;
mod header;
mod image;
mod journal;
#[cfg(test)]
mod killed;
mod layout;
pub mod lock;
pub mod migration;
pub mod mirror;
pub mod nbd;
mod notify;
mod object_map;
mod owner;
mod remove;
mod resize;
mod snapshot;
pub mod stranded;
pub mod stream;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod trim;
#[cfg(test)]
mod with_others;
mod work;

pub use clone::{CloneOptions, clone};
pub use cls::rbd::{ChildSpec, SnapshotNamespace, features};
pub use cluster::{Cluster, Errno, Pool, Result};
pub use config::PoolOptions;
pub use create::{CreateOptions, create};
pub use header::{Header, Snap, flag};
pub use image::{Image, Writer};
pub use layout::Layout;
pub use remove::{Keep, purge_trash, remove, remove_from_trash, remove_if_same, remove_or_keep};
pub use snapshot::Quiesce;
pub use work::{Progress, each, quiet};
