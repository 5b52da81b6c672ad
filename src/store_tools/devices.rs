//! Stores on raw devices.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use cli::args::StoreArg;
use cli::dir::{ClusterDir, Daemon};
use store::{Contents, DevicePaths, Role, Store};
use types::Uuid;

use super::{Mode, open, store_dir};

/// Creates an OSD's store.
pub fn mkfs(osd: &Path, devices: &DevicePaths) -> Result<i32> {
    let osd = std::path::absolute(osd)?;
    let daemon = osd.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<Daemon>().ok());
    let (Some(cluster), Some(daemon @ Daemon::Osd(id))) = (osd.parent(), daemon) else {
        bail!(
            "{} is not the folder of an OSD: use one such as spirula-data/osd.3; on a host, `spirula disk add` and `spirula \
             disk replace` create stores",
            osd.display()
        );
    };
    let cluster = ClusterDir::open(cluster)?;
    if osd.join("store/superblock").exists() {
        bail!("{daemon} has a store in {0}/store: move that away first; nothing was changed", osd.display());
    }
    // After a boot, a link may lead to the disk of another OSD.
    let uuid = std::fs::read_to_string(osd.join("uuid")).unwrap_or_default();
    let linked = |link| Some((link, holds(&osd.join(link), &uuid)?));
    if let Some((link, found)) = [Role::Block.link(), cli::disk::LAST_BLOCK].into_iter().find_map(linked) {
        bail!(
            "{0}/{link} leads to {found}; nothing was changed; if no PG needs its data, erase its devices with `spirula store \
             wipe`, or delete the links {0}/block* to keep them as they are",
            osd.display()
        );
    }
    let is_new = !osd.exists();
    let made = mkfs_for(&cluster, &osd, id, devices);
    if made.is_err() && is_new {
        // The next attempt has another UUID, and would take these for the devices of another store.
        let uuid = std::fs::read_to_string(osd.join("uuid")).unwrap_or_default();
        for device in Role::ALL.map(|role| osd.join(role.link())).iter().filter(|link| holds(link, &uuid).is_some()) {
            let _ = store::wipe(device);
        }
        // `spirula up` would start an OSD there.
        let _ = std::fs::remove_dir_all(&osd);
    }
    made.with_context(|| format!("cannot create a store for {daemon}"))?;
    cli::say!("{daemon} has an empty store on {}; `spirula start {daemon} --dir {cluster}`", devices.block.display());
    Ok(0)
}

/// What a device has of the store with this UUID.
fn holds(device: &Path, uuid: &str) -> Option<store::Identity> {
    store::identify(device).filter(|found| found.uuid.to_string() == uuid.trim())
}

fn mkfs_for(cluster: &ClusterDir, osd: &Path, id: i32, devices: &DevicePaths) -> Result<()> {
    cli::create::make_osd(cluster, id)?;
    let uuid = std::fs::read_to_string(osd.join("uuid"))?.trim().parse::<Uuid>();
    let uuid = uuid.map_err(|e| anyhow::anyhow!("{}/uuid: {e}", osd.display()))?;
    let conf = cluster.conf()?;
    let fsid = conf.get("global", "fsid").context("ceph.conf has no fsid")?;
    let meta = [("daemon".to_owned(), Daemon::Osd(id).to_string()), ("fsid".to_owned(), fsid.to_owned())].into();
    Ok(Store::mkfs_on(devices, osd, uuid, meta, cli::conf::discards(&conf, &Daemon::Osd(id).to_string()))?)
}

/// Discards all free space.
pub fn trim(at: &StoreArg) -> Result<i32> {
    let dir = store_dir(&at.dir)?;
    if !store::is_linked(&dir) {
        bail!("{} is not on raw devices: its OSD returns free space to the file system by itself", dir.display());
    }
    let (store, ()) = open(at, Mode::Change, |_| Ok(()))?;
    match store.trim().with_context(|| format!("cannot trim the store in {}", dir.display()))? {
        Some(bytes) => cli::say!("{}: {bytes} bytes trimmed", dir.display()),
        None => bail!("{}: its device does not support discard", dir.display()),
    }
    Ok(0)
}

pub fn grow(dir: &Path) -> Result<i32> {
    if !store::is_linked(dir) {
        bail!("{} is not on raw devices: its OSD grows to `bluestore_block_size` when it starts", dir.display());
    }
    let size = Store::grow(dir, 0).with_context(|| format!("cannot enlarge the store in {}", dir.display()))?;
    cli::say!("{} has {size} bytes", dir.display());
    if let Some(db) = store::identify(&dir.join(Role::Db.link())) {
        cli::say!(
            "{} has {} bytes; metadata that has spilled over moves back while the OSD runs",
            Role::Db.link(),
            db.size
        );
    }
    Ok(0)
}

pub fn wipe(device: &Path, yes: bool) -> Result<i32> {
    let contents = store::contents(device)?;
    // Such files are not locked while their OSD runs.
    let file = device.canonicalize()?;
    if file.is_file() && file.with_file_name("superblock").exists() {
        bail!("{} is a file of a store in a folder, not a disk; nothing was changed", device.display());
    }
    // Whoever means one partition of a shared SSD must not destroy the OSDs on the others.
    let in_partition =
        |partition: PathBuf| Some(format!("{} holds {}", partition.display(), store::identify(&partition)?));
    let mut stores: Vec<String> = store::partition_paths(device).into_iter().filter_map(in_partition).collect();
    if !stores.is_empty() {
        stores.sort();
        bail!(
            "{}; nothing was changed; to erase all of {}, wipe these partitions first",
            stores.join("; "),
            device.display()
        );
    }
    if contents == Contents::Nothing {
        if yes {
            // The kernel may still know partitions.
            store::wipe(device)?;
        }
        cli::say!("{} holds nothing", device.display());
    } else if yes {
        store::wipe(device)?;
        cli::say!("{} held {contents}, and is empty now", device.display());
    } else {
        cli::say!("{} holds {contents}; with --yes, it is lost", device.display());
        return Ok(1);
    }
    Ok(0)
}
