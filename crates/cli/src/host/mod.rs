//! `spirula host`: makes this machine part of a cluster of several, and removes it again.
//!
//! On a host, everything lies where Ceph has it ([`crate::dir::ClusterDir::host`]), and each daemon is started at boot
//! (`service.rs`). Each command can be repeated: it continues where it was interrupted.

mod address;
mod cluster;
pub(crate) mod drain;
mod init;
mod join;
mod members;
pub mod mon_host;
mod reach;
pub(crate) mod service;
pub(crate) mod turn;
pub(crate) mod wait;

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};

pub(crate) use self::cluster::{Cluster, Refused, ask_text};
pub(crate) use self::members::{check_name, purge};
use crate::dir::ClusterDir;
use crate::process;

/// What the commands for hosts and disks have in common.
#[derive(Debug, Clone, Args)]
pub struct Root {
    /// Keep all files below this folder instead of in /etc, /var and /run, for tests
    #[arg(long, value_name = "DIR", default_value = "/", hide = true)]
    root: PathBuf,
}

impl Root {
    /// The files of this host, whether or not it is part of a cluster yet.
    pub(crate) fn files(&self) -> Result<ClusterDir> {
        if !process::is_root() && self.root.as_os_str() == "/" {
            bail!("only root can do this: use sudo");
        }
        ClusterDir::host(&self.root)
    }

    /// The files of this host, which must be part of a cluster.
    pub(crate) fn member(&self) -> Result<ClusterDir> {
        let dir = self.files()?;
        if !dir.holds_cluster() {
            bail!("this host is not part of a cluster: see `spirula host init --help` and `spirula host join --help`");
        }
        dir.check_layout()?;
        Ok(dir)
    }
}

#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// Create a cluster, with this host's monitor as its first; prints the command with which other hosts join
    Init {
        /// This host's address for clients and other hosts
        #[arg(long)]
        addr: String,
        /// A separate network for the traffic between OSDs, such as 10.1.0.0/24
        #[arg(long, value_name = "NETWORK")]
        cluster_network: Option<String>,
        #[command(flatten)]
        root: Root,
    },
    /// Make a token with which one new host can join within an hour
    Token {
        /// For how many minutes it is valid
        #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = clap::value_parser!(i64).range(1..=1440))]
        ttl: i64,
        #[command(flatten)]
        root: Root,
    },
    /// Add this host to a cluster; the first five hosts get a monitor
    Join {
        /// The address of any host with a monitor
        host: String,
        /// From `spirula host token` on any host of the cluster; `-`: from standard input, which others cannot see
        #[arg(long)]
        token: String,
        /// This host's address for clients and other hosts [default: that from which it reaches the cluster]
        #[arg(long)]
        addr: Option<String>,
        #[command(flatten)]
        root: Root,
    },
    /// Tell the cluster that this host has another address, and move its daemons there, one after the other
    Address {
        /// The new address, which this host must have already
        addr: String,
        /// Restart its OSDs at once, although data becomes unavailable for that time
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        root: Root,
    },
    /// List the hosts with their monitors and OSDs
    Ls {
        /// Output format
        #[arg(long, value_parser = ["plain", "json"], default_value = "plain")]
        format: String,
        #[command(flatten)]
        root: Root,
    },
    /// Move all data away from a host's OSDs, and wait until that is done; it keeps serving meanwhile
    Drain {
        host: String,
        #[command(flatten)]
        root: Root,
    },
    /// Remove a host that is drained, or lost, with its monitor and OSDs
    Rm {
        host: String,
        /// Although data would be lost or unavailable
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        root: Root,
    },
    /// Start all daemons of this host that are not running; systemd does this at boot
    Start {
        #[command(flatten)]
        root: Root,
    },
    /// Stop all daemons of this host, if the others can do without them
    Stop {
        /// Although data becomes unavailable
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        root: Root,
    },
}

/// # Errors
/// One line: what failed, why, and what to do.
pub fn run(command: &HostCommand) -> Result<()> {
    match command {
        HostCommand::Init { addr, cluster_network, root } => init::run(root, addr, cluster_network.as_deref()),
        HostCommand::Token { ttl, root } => {
            say!("{}", join::new_token(&mut Cluster::open(&root.member()?)?, ttl * 60)?);
            Ok(())
        }
        HostCommand::Join { host, token, addr, root } => join::run(root, host, token, addr.as_deref()),
        HostCommand::Address { addr, force, root } => address::run(&root.member()?, addr, *force),
        HostCommand::Ls { format, root } => members::ls(&root.member()?, format == "json"),
        HostCommand::Drain { host, root } => members::drain(&root.member()?, host),
        HostCommand::Rm { host, force, root } => members::rm(&root.member()?, host, *force),
        HostCommand::Start { root } => service::start_all(&root.member()?),
        HostCommand::Stop { force, root } => members::stop(&root.member()?, *force),
    }
}
