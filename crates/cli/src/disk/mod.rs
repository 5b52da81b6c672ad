//! `spirula disk`: this host's disks, and the OSDs on them.

mod add;
mod faster;
mod place;
mod relink;
mod remove;
mod replace;
mod scan;

use anyhow::{Result, bail};
use clap::Subcommand;
use serde_json::Value;
use store::Role;

pub(crate) use self::add::other_host;
use self::faster::FasterArgs;
pub use self::relink::{LAST_BLOCK, TemporaryLinks, relink};
use crate::host::Root;

#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// List this host's disks: what is on each, and whether it is free
    Ls {
        /// Output format
        #[arg(long, value_parser = ["plain", "json"], default_value = "plain")]
        format: String,
        #[command(flatten)]
        root: Root,
    },
    /// Make an OSD on each of some free disks, and start it now and at each boot
    ///
    /// A disk with an OSD of this cluster, from another host, is started as it is, with its data.
    Add {
        /// A disk, such as /dev/sdb, or an empty folder, such as the mount point of a file system
        #[arg(required = true)]
        places: Vec<String>,
        #[command(flatten)]
        faster: FasterArgs,
        #[command(flatten)]
        root: Root,
    },
    /// Replace the disk of an OSD: it keeps its number, and its data is copied from other OSDs
    ///
    /// Without --db and --wal, it keeps the devices that it has for metadata and log, unless they are dead.
    Replace {
        /// The OSD with the old disk, such as osd.3
        osd: String,
        /// The new disk
        place: String,
        #[command(flatten)]
        faster: FasterArgs,
        /// Give up its device for metadata
        #[arg(long, conflicts_with = "db")]
        no_db: bool,
        /// Give up its device for the log
        #[arg(long, conflicts_with = "wal")]
        no_wal: bool,
        /// Although data becomes unavailable
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        root: Root,
    },
    /// Move all data away from an OSD, then remove it and free its disk
    Rm {
        /// The OSD, such as osd.3
        osd: String,
        /// Do not wait until the data has other copies, although some may be lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        root: Root,
    },
}

/// # Errors
/// One line: what failed, why, and what to do.
pub fn run(command: &DiskCommand) -> Result<()> {
    match command {
        DiskCommand::Ls { format, root } => {
            ls(&scan::disks(&root.files()?), format == "json");
            Ok(())
        }
        DiskCommand::Add { places, faster, root } => {
            let (dir, faster) = (root.member()?, faster.devices()?);
            if !faster.is_empty() && places.len() > 1 {
                bail!("--db and --wal are for one OSD: add one disk at a time");
            }
            places.iter().try_for_each(|place| add::add(&dir, place, faster.clone()))
        }
        DiskCommand::Replace { osd, place, faster, no_db, no_wal, force, root } => {
            let unwanted: Vec<Role> =
                [no_db.then_some(Role::Db), no_wal.then_some(Role::Wal)].into_iter().flatten().collect();
            replace::replace(&root.member()?, osd, place, faster.devices()?, &unwanted, *force)
        }
        DiskCommand::Rm { osd, force, root } => remove::rm(&root.member()?, osd, *force),
    }
}

fn ls(disks: &[scan::Disk], as_json: bool) {
    if as_json {
        return say!("{}", disks.iter().map(scan::Disk::to_json).collect::<Value>());
    }
    say!("{:<14} {:>9} {:<5} {:<28} CONTENTS", "DISK", "SIZE", "CLASS", "MODEL");
    for disk in disks {
        let uses = if disk.is_free() { "free".to_owned() } else { disk.uses.join("; ") };
        let model: String = disk.model.chars().take(28).collect();
        say!("{:<14} {:>9} {:<5} {model:<28} {uses}", disk.path.display(), size(disk.size), disk.class);
    }
}

/// `3.6 TiB`.
pub(crate) fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let unit = (0..units.len()).rfind(|n| bytes >> (10 * n) > 0).unwrap_or(0);
    format!("{:.1} {}", bytes as f64 / (1u64 << (10 * unit)) as f64, units[unit])
}
