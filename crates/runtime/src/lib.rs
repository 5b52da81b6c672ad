//! Runs a [`node::Node`] with real sockets, disks and clocks.
//!
//! Start at [`run_node`]. The parts:
//! - [`Endpoints`]: the listening sockets. They are bound before the node is created, so that it knows its ports.
//! - [`Disk`]: the interface to the store. Submitting returns at once; [`Completions`] report from any thread what has
//!   become durable.
//! - `driver`: the event loop. One thread owns the node, its sockets and its messengers, and never blocks. Disks are
//!   read by other threads, so that heartbeats are answered however slow the disk is.
//! - `background`: threads for what the event loop cannot wait for, or seldom needs.
//! - `workers`: optional threads for the sockets of clients.
//! - [`AdminHandle`]: commands from within the process or from the admin socket.
//! - [`Allocator`]: where the program's memory comes from.
//!
//! Each turn of the loop reads and handles what has arrived, each client's requests for one time slice at most, commits all new
//! transactions as a group (`group_commit` may let them wait for more), and writes to each connection once.

// A few modules allow it, and explain each use.
#![deny(unsafe_code)]
#![allow(clippy::disallowed_methods, reason = "drivers have clocks and threads")]

mod admin;
mod allocator;
mod background;
mod clock;
mod describe;
mod disk;
mod driver;
mod files;
mod group_commit;
mod listener;
mod load;
mod local_time;
mod log;
mod log_queue;
mod memory_tuner;
mod net;
mod poller;
mod run;
mod sockets;
mod stdio;
mod store_disk;
mod workers;

pub use admin::{AdminHandle, AdminQueue};
pub use allocator::{Allocator, tune_allocator_for_osd};
pub use disk::{BulkRead, Completion, CompletionQueue, Completions, Disk, MemDisk, completions};
pub use files::{open_files, raise_file_limit};
pub use local_time::utc_offset;
pub use log::{FlushLogOnDrop, flush_log, init_daemon_log, init_tool_log};
pub use net::{BindError, Endpoints, Listen};
pub use run::{RuntimeConfig, entropy, run_node};
pub use shell::Identity;
pub use store_disk::StoreDisk;
