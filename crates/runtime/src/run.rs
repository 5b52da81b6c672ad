//! Runs a node, and says how.

use std::io::Read as _;
use std::path::PathBuf;

use node::Node;
use shell::{Identity, Limits};
use types::EntityName;

use crate::admin::AdminQueue;
use crate::disk::{CompletionQueue, Disk};
use crate::driver::Driver;
use crate::net::Endpoints;

/// How to run a node.
#[derive(Debug)]
pub struct RuntimeConfig {
    /// `osd.3`; a client starts with number −1 and is assigned one.
    pub name: EntityName,
    /// The id in a keyring: `3` for `osd.3`, `admin` for `client.admin`.
    pub entity_id: String,
    /// The name of the manager inside a monitor, which uses [`node::Endpoint::Mgr`].
    pub mgr: Option<(EntityName, String)>,
    /// What it proves its identity with.
    pub identity: Identity,
    pub admin_socket: Option<PathBuf>,
    /// Receives commands from within the process.
    pub admin: Option<AdminQueue>,
    /// The maximum number of concurrent reads of data, and that of prefetches.
    pub read_threads: usize,
    /// The maximum number of messages whose data is compressed at once.
    pub compression_threads: usize,
    /// How many threads serve clients beside the node's own, each with a [`node::Shard`]. With 0, that does it all.
    pub workers: usize,
    /// Limits for each client.
    pub limits: Limits,
    /// Whether SIGTERM and SIGINT become [`node::Input::Shutdown`]; clients simply end.
    pub handle_signals: bool,
}

impl RuntimeConfig {
    pub fn new(name: EntityName, entity_id: impl Into<String>, identity: Identity) -> Self {
        Self {
            name,
            entity_id: entity_id.into(),
            mgr: None,
            identity,
            admin_socket: None,
            admin: None,
            read_threads: 8,
            compression_threads: 1,
            workers: 0,
            limits: Limits::default(),
            handle_signals: true,
        }
    }
}

/// Random bytes that are good enough for secrets.
///
/// # Errors
/// If `/dev/urandom` cannot be read.
pub fn entropy() -> std::io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Runs a node on this thread until it outputs [`node::Output::Exit`]; returns its exit code.
///
/// # Errors
/// If a thread, the admin socket, a listener or a signal handler cannot be set up.
pub fn run_node<N: Node, D: Disk>(
    node: N,
    endpoints: Endpoints,
    disk: D,
    completions: CompletionQueue,
    config: RuntimeConfig,
) -> anyhow::Result<i32> {
    Driver::new(node, endpoints, disk, completions, config)?.run()
}
