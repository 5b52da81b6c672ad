//! The store against its model, with disks that fail and lose what was not synced.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod attributes;
mod compression;
mod crash;
mod damage;
mod defragment;
mod families;
mod files;
mod fragmented;
mod full;
mod full_of_metadata;
mod gen_txn;
mod holes;
mod mixed_files;
mod model;
mod old_format;
mod prefetch;
mod raw;
mod rescue;
mod reused_blocks;
mod sharing;
mod spillover;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
