//! The commands and options of `spirula`, with their help texts.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::disk::DiskCommand;
use crate::host::HostCommand;
use crate::net::NetCommand;
use crate::{dir, tools};

#[derive(Debug, Parser)]
#[command(name = "spirula", version = types::version::program(), about = "A storage cluster for Ceph clients")]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Args)]
pub struct DirArg {
    /// The cluster's folder [default: the folder of CEPH_CONF, or ./spirula-data]
    #[arg(long, env = "SPIRULA_DIR")]
    dir: Option<PathBuf>,
}

impl DirArg {
    /// The folder given by the user, or the one that contains the file `CEPH_CONF`, or else a folder here, or this host.
    pub fn path(&self) -> PathBuf {
        self.given().unwrap_or_else(Self::without_variables)
    }

    /// The folder that commands use without `--dir`.
    pub fn usual() -> PathBuf {
        let of_env = || std::env::var_os("SPIRULA_DIR").map(PathBuf::from);
        of_env().or_else(dir::of_ceph_conf).unwrap_or_else(Self::without_variables)
    }

    fn without_variables() -> PathBuf {
        dir::of_conf(&tools::default_conf()).map_or_else(dir::default, dir::into_root)
    }

    /// The same for a cluster that may not exist yet: this host's own does not count.
    pub fn path_for_new(&self) -> PathBuf {
        self.given().unwrap_or_else(dir::default)
    }

    fn given(&self) -> Option<PathBuf> {
        self.dir.clone().or_else(dir::of_ceph_conf)
    }
}

/// Any cluster: one of ours by its folder, or one of Ceph by its configuration.
#[derive(Debug, Args)]
pub struct ClusterArg {
    /// The cluster's folder [default: the folder of CEPH_CONF, or ./spirula-data]
    #[arg(long, env = "SPIRULA_DIR")]
    dir: Option<PathBuf>,
    /// The ceph.conf of any cluster, including Ceph's own
    #[arg(short, long)]
    conf: Option<PathBuf>,
}

impl ClusterArg {
    /// The cluster's configuration, which may not exist.
    ///
    /// # Errors
    /// If the folder contains no cluster.
    pub fn conf(&self) -> anyhow::Result<PathBuf> {
        Ok(match (&self.conf, &self.dir) {
            (Some(conf), _) => conf.clone(),
            (None, Some(dir)) => dir::ClusterDir::open(dir)?.conf_file(),
            (None, None) => {
                let given = std::env::var_os("CEPH_CONF").filter(|v| !v.is_empty());
                given.map_or_else(tools::default_conf, PathBuf::from)
            }
        })
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster on this machine, and create it first if the folder is empty; returns when it is healthy
    Up {
        #[command(flatten)]
        dir: DirArg,
        /// Number of OSDs in a new cluster [default: 3]
        #[arg(long)]
        osds: Option<i32>,
        /// Number of monitors in a new cluster [default: 1]
        #[arg(long)]
        mons: Option<i32>,
        /// First port of a new cluster [default: a free range]
        #[arg(long)]
        port: Option<u16>,
        /// Maximum size of each OSD in a new cluster, such as 10G [default: an equal share of the free space]
        #[arg(long, value_parser = size)]
        osd_size: Option<u64>,
        /// Ceph option for a new cluster; can be repeated
        #[arg(long, value_name = "OPTION=VALUE")]
        set: Vec<String>,
    },
    /// Stop all daemons of a cluster; its data is kept
    Down {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Start one daemon
    Start {
        /// The daemon, such as mon.a or osd.1
        daemon: String,
        #[command(flatten)]
        dir: DirArg,
    },
    /// Shut down one daemon cleanly
    Stop {
        /// The daemon, such as mon.a or osd.1
        daemon: String,
        #[command(flatten)]
        dir: DirArg,
    },
    /// Kill one daemon (SIGKILL)
    Kill {
        /// The daemon, such as mon.a or osd.1
        daemon: String,
        #[command(flatten)]
        dir: DirArg,
    },
    /// Add an OSD to a cluster and start it; prints its ID
    AddOsd {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Add a monitor to a cluster and start it; prints its name
    AddMon {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Remove a monitor from a cluster and delete its data
    RmMon {
        /// The monitor, such as mon.c
        daemon: String,
        #[command(flatten)]
        dir: DirArg,
    },
    /// Restart a cluster's daemons with this program, one at a time, while clients go on
    ///
    /// Monitors come first. Each daemon waits until all data has its copies again. If anything goes wrong, the upgrade stops
    /// and says how to go back; the same command continues it. On a host, it upgrades the host's daemons, and says on which
    /// host to go on.
    Upgrade(crate::upgrade::UpgradeArgs),
    /// Demonstrate a failure on a temporary cluster, showing PG states as they change; without a name, list the drills
    Drill {
        /// The drill, or `all`
        name: Option<String>,
        /// Keep the cluster afterwards, for inspection
        #[arg(long)]
        keep: bool,
    },
    /// Clusters of several machines: create one, add this host, and manage hosts
    #[command(subcommand)]
    Host(HostCommand),
    /// This host's disks: list them, and give them to the cluster
    #[command(subcommand)]
    Disk(DiskCommand),
    /// The network between the hosts
    #[command(subcommand)]
    Net(NetCommand),
    /// Explain why a cluster is not healthy, what that means for its data, and which commands help
    #[command(aliases = ["status", "health"])]
    Explain(crate::explain::ExplainArgs),
    /// Watch the cluster live: OSDs, pools, images, clients and slow operations, and what is wrong
    Top(crate::top::TopArgs),
    /// Show repaired objects by disk, and recent repairs
    Repairs {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Check, repair, export or edit the store of a stopped OSD
    #[command(subcommand)]
    Store(StoreCommand),
    /// Recover from the loss of all monitors
    #[command(subcommand)]
    Mon(MonCommand),
    /// Turn on keys in a running cluster that was created without them
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Compile, decompile and test CRUSH maps, like `crushtool`
    #[command(subcommand)]
    Crush(crate::crush::CrushCommand),
    /// Ceph's `ceph` command, without Ceph's packages
    #[command(disable_help_flag = true)]
    Ceph {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Ceph's `rados` command, without Ceph's packages
    #[command(disable_help_flag = true)]
    Rados {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Ceph's `rbd` command, without Ceph's packages; `rbd serve` exports an image over NBD
    #[command(disable_help_flag = true)]
    Rbd {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Write the man pages and the completions for shells to a folder, for a package
    #[command(hide = true)]
    WriteManual { folder: PathBuf },
    /// Run a daemon in the foreground (`up` and `start` do this in the background)
    #[command(hide = true)]
    RunDaemon {
        daemon: String,
        #[command(flatten)]
        dir: DirArg,
    },
}

#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Give all daemons keys and let clients use theirs, then list the clients that connect without one
    ///
    /// Restarts the daemons one after another, while the cluster is in use. If it is interrupted, run it again.
    Enable {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Refuse clients without a key, if none is connected any more
    Require {
        #[command(flatten)]
        dir: DirArg,
        /// Lock out clients that are still connected without a key
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Check a store without changing it; prints one line per problem, and exits with 1 if there are any
    Fsck {
        #[command(flatten)]
        store: StoreArg,
        /// Do not read the objects' data, which takes a day or more on a large hard disk
        #[arg(long)]
        metadata_only: bool,
    },
    /// Repair the problems that `fsck` finds, as far as that needs no guessing; for the others, say what helps
    Repair {
        #[command(flatten)]
        store: StoreArg,
        /// Only print what would be done
        #[arg(long)]
        dry_run: bool,
        /// Do not read the objects' data; it repairs the same, but does not name damaged objects
        #[arg(long)]
        metadata_only: bool,
    },
    /// Create an OSD's store on raw devices: whole disks, partitions or logical volumes without a file system
    ///
    /// The OSD's folder gets links to them. An OSD that had another store fills the new one from the other OSDs.
    Mkfs {
        /// The OSD's folder, such as spirula-data/osd.3; it is created if necessary
        #[arg(long)]
        dir: PathBuf,
        /// The device for data
        #[arg(long, value_name = "DEVICE")]
        block: PathBuf,
        /// A faster device for the log
        #[arg(long, value_name = "DEVICE")]
        wal: Option<PathBuf>,
        /// A faster device for metadata, and for the log unless --wal is given
        #[arg(long, value_name = "DEVICE")]
        db: Option<PathBuf>,
    },
    /// Let a store on raw devices use all of their space after they became larger; each start of the OSD does so, too
    Grow(StoreArg),
    /// Tell an SSD or a thinly provisioned volume about all free space of a store on raw devices, as `fstrim` does
    Trim(StoreArg),
    /// Destroy what a device holds, so that `mkfs` accepts it; without --yes, only print what that is
    Wipe {
        device: PathBuf,
        #[arg(long)]
        yes: bool,
    },
    /// List the PGs in a store, or the objects of one PG
    List {
        #[command(flatten)]
        store: StoreArg,
        pgid: Option<String>,
    },
    /// Write a PG to a file, with its log and all its objects; the store is not changed
    Export {
        #[command(flatten)]
        store: StoreArg,
        pgid: String,
        /// The file to create; it must not exist
        file: PathBuf,
        /// Leave out objects that cannot be read; the imported copy records them as missing. If the store's log is
        /// damaged, also leave out the writes from there on
        #[arg(long)]
        skip_unreadable: bool,
    },
    /// Import a PG from an export file; the store must not have that PG yet
    Import {
        #[command(flatten)]
        store: StoreArg,
        file: PathBuf,
        /// Only check whether the import is possible
        #[arg(long)]
        dry_run: bool,
        /// Although the maps between are forgotten, or the file lacks writes: no newer copy of the PG can exist
        #[arg(long)]
        force: bool,
    },
    /// Remove an object from a store; without --yes, only print what would be lost
    RemoveObject {
        #[command(flatten)]
        store: StoreArg,
        pgid: String,
        object: String,
        /// The object's namespace
        #[arg(long, short = 'N', default_value = "")]
        namespace: String,
        /// Remove the clone with this ID instead of the object itself; write 0x before an ID from `store list`
        #[arg(long, value_parser = clone_id)]
        clone: Option<u64>,
        #[arg(long)]
        yes: bool,
    },
    /// Remove a PG from a store; without --yes, only print what would be lost
    RemovePg {
        #[command(flatten)]
        store: StoreArg,
        pgid: String,
        #[arg(long)]
        yes: bool,
    },
    /// Damage an object but keep its checksums valid, so that only a comparison of replicas can find it
    #[command(hide = true)]
    CorruptObject {
        #[command(flatten)]
        store: StoreArg,
        pgid: String,
        object: String,
        /// Damage the clone with this ID instead of the object itself; write 0x before an ID from `store list`
        #[arg(long, value_parser = clone_id)]
        clone: Option<u64>,
        /// The part to damage
        #[arg(long, value_enum, default_value = "data")]
        what: Corrupt,
        /// Set an attribute to these bytes
        #[arg(long, num_args = 2, value_names = ["NAME", "HEX"], conflicts_with = "what")]
        set_attr: Option<Vec<String>>,
        /// Remove an attribute
        #[arg(long, conflicts_with_all = ["what", "set_attr"])]
        rm_attr: Option<String>,
        /// Truncate or extend the data to this size
        #[arg(long, conflicts_with_all = ["what", "set_attr", "rm_attr"])]
        truncate: Option<u64>,
    },
}

/// A stopped OSD's store.
#[derive(Debug, clap::Args)]
pub struct StoreArg {
    /// The OSD's folder, such as spirula-data/osd.0; for list and export also a disk
    #[arg(long)]
    pub dir: PathBuf,
}

/// The part of an object that `corrupt-object` damages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Corrupt {
    Data,
    Omap,
    Attr,
    Snapset,
}

#[derive(Debug, Subcommand)]
pub enum MonCommand {
    /// Rebuild the store of one monitor from the maps of stopped OSDs, and report what could not be recovered
    Rebuild {
        #[command(flatten)]
        dir: DirArg,
        /// The monitor to rebuild
        #[arg(long, default_value = "mon.a")]
        daemon: String,
        /// The folders of all remaining OSDs, such as spirula-data/osd.*
        #[arg(long, required = true, num_args = 1..)]
        from_osds: Vec<PathBuf>,
    },
}

fn size(text: &str) -> Result<u64, String> {
    match types::options::parse_size(text) {
        Some(bytes) if bytes >= 1 << 30 => Ok(bytes),
        Some(_) => Err("an OSD needs at least 1G".to_owned()),
        None => Err("use a size such as 10G".to_owned()),
    }
}

/// Decimal, as `rados listsnaps` prints it, or hexadecimal after `0x`.
fn clone_id(text: &str) -> Result<u64, std::num::ParseIntError> {
    text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| u64::from_str_radix(hex, 16))
}
