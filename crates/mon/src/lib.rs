//! The monitor: its services over the replicated log, and its commands.
//!
//! [`Mon`] is the node. Requests that change the state add *changes*. All changes that gather while a proposal is being
//! committed form the next one. When it is committed, the changes are applied, subscribers are notified, and replies are
//! sent. Requests that only read are answered from the applied state.
//!
//! ```text
//! input ─► handler ─► Pending ─propose─► quorum::Raft─committed─► State::apply ─► subscribers, answers
//! ```
//!
//! `commands/` has the commands, `osd_service/` decides which OSDs are up, `health/` has a file for each health check,
//! `subs.rs` sends maps and settings, `state.rs` has the replicated state.
//!
//! Invariants (`check.rs`):
//! - At most one proposal is in flight. Meanwhile, requests that change the state are deferred, in order.
//! - A reply is not sent before everything that it depends on is committed.

#![forbid(unsafe_code)]

mod access;
mod auth;
mod auth_queue;
mod change;
mod check;
mod client_counts;
mod clocks;
mod commands;
mod config_db;
mod core;
mod counters;
mod forward;
mod fsmap;
mod handlers;
mod health;
mod http;
pub mod injected_bugs;
mod jobs;
mod keys;
mod logins;
mod map_fetch;
mod members;
mod mkfs;
mod osd_service;
mod peers;
mod pending;
mod pgmap;
mod quorum_record;
pub mod rebuild;
mod refused_logins;
mod replication;
mod send_maps;
mod session;
mod snapshot;
mod state;
mod subs;

use types::Uuid;

pub use crate::core::Mon;
pub use crate::http::HttpStatus;

/// The configuration of a monitor.
#[derive(Clone, Default)]
pub struct Setup {
    /// `a`, `b`, …
    pub name: String,
    /// The id of the cluster. A store of another cluster is refused.
    pub fsid: Uuid,
    pub listening: node::Listening,
    /// The monitors by rank, with their addresses: for a new cluster, its founders. Unknown names are empty. Once there is a
    /// replicated state, it takes precedence.
    pub mons: Vec<(String, types::EntityAddr)>,
    /// Where monitors listen for clients of messenger v1, by name, if that is configured.
    pub v1_addrs: sorted::SortedMap<String, types::EntityAddr>,
    /// Whether this monitor, if its store is empty, is a founder of the cluster. True only for its first start: if its store
    /// was lost, it no longer knows what it voted for, and has to join as a new member.
    pub is_founder: bool,
    /// From the configuration file and the command line: (option, value).
    pub options: Vec<(String, String)>,
    pub hostname: String,
    /// For `$pid` in options.
    pub pid: u32,
    /// Information about the host (kernel, distribution, CPU).
    pub metadata: sorted::SortedMap<String, String>,
    /// The key that the monitors share, until there is a replicated state that has it. For a new cluster also the keys of
    /// other entities, such as `client.admin`; those that are missing are generated.
    pub keyring: ::auth::Keyring,
    /// The seed for keys: random, except in simulations.
    pub entropy: [u8; 32],
}

/// Without what keys are made from.
impl std::fmt::Debug for Setup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut setup = f.debug_struct("Setup");
        setup.field("name", &self.name).field("fsid", &self.fsid).field("mons", &self.mons);
        setup.finish_non_exhaustive()
    }
}
