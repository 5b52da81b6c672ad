//! One placement group: peering, log, operations, replication, recovery.
//!
//! A [`Pg`] is a value that an OSD embeds. Calls go in, [`PgOutput`]s come out; see [`Env`].
//!
//! Where to start:
//! - `pg`: [`Pg`] is what every copy has (`copy`) and the role of this OSD: `primary`, `replica`, or deletion (`remove`).
//! - A new interval: `maps`, then `peering`, `active`, `reserve`, and `recovery` or `backfill`.
//! - A client's op: `client`, then [`ops`], which says what an op code does, and `replicated`, which writes it. Whether
//!   the client may do it: `session`.
//! - `check`: the invariants, and what happens if one is broken.
//!
//! How the OSD drives it:
//! - It creates a PG with [`Pg::create`] or [`Pg::create_for_peer`] (the monitors or a peer say that it should exist) or
//!   loads it with [`Pg::load`]. The PG is then at some map epoch. One that has [`Pg::remains`] counts as absent.
//! - For each later map it calls [`Pg::advance_map`], in order and without a gap, and
//!   [`Pg::activate_map`] after the newest one. A map may split a PG ([`Pg::advance_map`] gives its
//!   children) or merge some ([`Pg::leave`], [`Pg::absorb`]).
//! - [`Pg::client_message`] and [`Pg::peer_message`] take messages. A message that needs a later map than
//!   the PG's is kept until the PG has it.
//! - [`Pg::committed`] and [`Pg::read_done`] answer what the PG asked for; [`Pg::step`] goes on with
//!   what needs no answer, and [`Pg::wake`] comes when [`Pg::next_wakeup`] says.
//! - Between these calls, other threads may try [`Pg::read_on_shard`].

#![forbid(unsafe_code)]

mod accesses;
mod active;
mod awaited;
mod backfill;
mod backoff;
mod bad_copies;
mod block_deque;
mod check;
mod choose;
mod client;
pub mod client_load;
mod copy;
mod create;
mod decoded_snapsets;
mod early_history;
mod env;
pub mod export_import;
mod extra_dups;
mod given_up;
pub mod injected_bugs;
mod inspect;
mod interval;
mod lease;
mod log;
mod log_admission;
mod log_trim;
mod log_write;
mod lost;
mod lost_writes;
mod maps;
mod merge_log;
mod merge_pg;
mod missing;
mod missing_loc;
pub mod object;
mod old_copy;
mod op_counts;
mod op_queue;
pub mod ops;
mod other_copies;
mod payloads;
mod peering;
mod perf_groups;
mod persist;
mod pg;
mod pipelining;
mod prefetch;
mod primary;
mod query;
mod reads;
mod rebuilt_snapset;
mod recovery;
mod recovery_prefetch;
mod refusals;
mod remove;
mod replica;
mod replica_read;
mod replicated;
mod reply_size;
mod request_index;
mod resend;
mod reserve;
mod route;
mod salvage;
pub mod scrub;
mod session;
mod shard_read;
mod shared_blocks;
mod snap_map;
mod snap_recovery;
mod snap_subsets;
mod snap_trim;
mod space;
mod space_needed;
mod split;
mod state_history;
mod stats;
pub mod track;
mod unanswered;
mod waiting;
pub mod watch;

pub use accesses::accesses;
pub use client::waiting_op;
pub use decoded_snapsets::DecodedSnapsets;
pub use early_history::EarlyHistory;
pub use env::{ClockDelta, Env, MergeReady, PgConfig, PgOutput, Tokens};
pub use lost::Lost;
pub use op_counts::{Latency, OpCounts};
pub use payloads::payloads;
pub use perf_groups::PerfGroups;
pub use pg::{LoadError, Pg};
pub use refusals::{Refusals, Refused, refusal};
pub use remove::Urgency;
pub use replica_read::answer_without_pg;
pub use route::{Stray, route, stray_message};
pub use session::Session;
pub use shard_read::ShardEnv;
pub use snap_map::clone_index;
pub use space::{PeerSpace, PoolSize};
pub use state_history::{StateTimes, add_times, dump_times};
