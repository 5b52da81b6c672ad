//! Scenarios: whole clusters of the real cores and stores, on one thread.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod backfill;
mod compression;
mod copies;
mod damage;
mod defragment;
mod explained;
mod full;
mod injected_bugs;
mod isolated;
mod keys;
mod large_replies;
mod maps;
mod marked_down;
mod mons;
mod outdated_stores;
mod pg_num;
mod resends;
mod scale;
mod scenarios;
mod seeds;
mod shards;
mod sharing;
mod snapshots;
mod takeovers;
mod watches;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
