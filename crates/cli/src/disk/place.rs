//! Where an OSD's data is: a disk of its own, or a folder, such as the mount point of a file system.
//!
//! Whatever is there already stays: a place must be empty, or hold an OSD of this cluster.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{FileTypeExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use sorted::SortedMap;
use store::{DevicePaths, Role, Store, Superblock, SuperblockError};
use types::{Uuid, error_chain};

use super::faster::{self, Faster};
use super::scan;
use crate::create::random_uuid;
use crate::dir::{ClusterDir, Daemon, is_same, write_file};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    Folder(PathBuf),
    Device(PathBuf),
}

/// The OSD that a place has or gets.
#[derive(Debug, Default)]
struct Identity {
    uuid: String,
    /// Its number, if it has a store.
    number: Option<i32>,
}

impl Identity {
    /// That of a store with this metadata.
    fn of(uuid: Uuid, meta: &SortedMap<String, String>) -> Self {
        let number = meta.get("daemon").and_then(|name| name.strip_prefix("osd.")?.parse().ok());
        Self { uuid: uuid.to_string(), number }
    }

    /// That of an OSD without a store, as a file has it. If there is none, it is made.
    fn written(file: &Path) -> Result<Self> {
        if let Ok(uuid) = fs::read_to_string(file) {
            return Ok(Self { uuid: uuid.trim().to_owned(), number: None });
        }
        let uuid = random_uuid()?.to_string();
        write_file(file, &format!("{uuid}\n"))?;
        Ok(Self { uuid, number: None })
    }
}

/// A place that can be used.
#[derive(Debug)]
pub(super) struct Prepared {
    pub place: Place,
    pub uuid: String,
    /// The number of the OSD whose data is there.
    pub number: Option<i32>,
    /// What else a new store gets.
    pub faster: Faster,
    /// The OSD of this host that uses it already, because a command was interrupted or is repeated.
    pub osd: Option<i32>,
}

impl Prepared {
    /// How much space the OSD has here, in bytes.
    pub fn size(&self, dir: &ClusterDir) -> Result<u64> {
        let size = |device: &Path| scan::find(dir, device).map_or(0, |disk| disk.size);
        let db = self.faster.iter().filter(|(role, _)| *role == Role::Db).map(|(_, device)| size(device));
        Ok(match &self.place {
            Place::Folder(_) => self.place.capacity()?.unwrap_or(0),
            Place::Device(device) => size(device) + db.sum::<u64>(),
        })
    }
}

/// Files in a new file system that are nobody's data.
const NO_DATA: [&str; 2] = ["lost+found", "uuid.new"];

impl Place {
    fn parse(text: &str) -> Result<Self> {
        let path = fs::canonicalize(text).with_context(|| format!("cannot use {text}"))?;
        let kind = fs::metadata(&path).with_context(|| format!("cannot use {text}"))?.file_type();
        match (kind.is_dir(), kind.is_block_device()) {
            (true, _) => Ok(Self::Folder(path)),
            (_, true) => Ok(Self::Device(path)),
            _ => bail!("{text} is neither a disk nor a folder"),
        }
    }

    /// Checks a place, and gives the OSD there its identity. After that, the same command finds it again. `replaced` is the
    /// OSD that moves there without its data.
    ///
    /// # Errors
    /// If something else is there; says what.
    pub fn prepare(dir: &ClusterDir, text: &str, faster: Faster, replaced: Option<i32>) -> Result<Prepared> {
        let place = Self::parse(text)?;
        let osd = place.user(dir)?;
        let Identity { uuid, number } = match &place {
            Self::Folder(_) if !faster.is_empty() => bail!("--db and --wal are for disks, and {text} is a folder"),
            Self::Folder(folder) => prepare_folder(dir, folder)?,
            Self::Device(device) => prepare_device(dir, device, osd)?,
        };
        if let Self::Device(device) = &place {
            faster::check(dir, device, &faster, &uuid, replaced)?;
            check_not_in_use(dir, device, &faster, replaced)?;
        }
        let is_its = |device: &Path| store::identify(device).is_some_and(|found| found.uuid.to_string() == uuid);
        if let (Place::Device(device), Some((_, other))) = (&place, faster.iter().find(|(_, other)| !is_its(other)))
            && is_its(device)
        {
            bail!(
                "{text} already has a store, without {}; nothing was changed; if all PGs are active without its OSD and no \
                 object is unfound, `spirula store wipe {text} --yes` erases it, and `spirula disk replace` makes a new one",
                other.display()
            );
        }
        Ok(Prepared { place, uuid, number, faster, osd })
    }

    /// The OSD of this host that is here.
    fn user(&self, dir: &ClusterDir) -> Result<Option<i32>> {
        let osds = dir.daemons()?.into_iter().filter_map(|daemon| match daemon {
            Daemon::Osd(id) => Some((id, dir.data(&daemon))),
            Daemon::Mon(_) => None,
        });
        let found = osds.into_iter().find(|(_, data)| match self {
            Self::Folder(folder) => is_same(folder, data),
            Self::Device(device) => {
                fs::canonicalize(data.join("block")).is_ok_and(|block| block == *device)
                    && !scan::holds_other(device, data)
                    // A new disk that has the name of a lost one is free, unless a command was interrupted.
                    && (!scan::is_blank(device) || is_being_made(dir, device, data))
            }
        });
        Ok(found.map(|(id, _)| id))
    }

    /// Whether the OSD's store is complete. That in a folder is made when the OSD starts.
    pub fn has_store(&self) -> bool {
        match self {
            Self::Folder(_) => true,
            Self::Device(device) => store::identify(device).is_some(),
        }
    }

    /// Makes the OSD's folder, with links to its data.
    pub fn attach(&self, dir: &ClusterDir, osd: i32, uuid: &str, faster: &Faster) -> Result<()> {
        let data = dir.data(&Daemon::Osd(osd));
        let parent = data.parent().context("an OSD's folder has a parent")?;
        store::durable::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
        match self {
            Self::Folder(folder) => link(folder, &data),
            Self::Device(device) => attach_device(dir, device, osd, uuid, faster),
        }
    }

    /// How much an OSD may store here; `None` if its disk says so itself.
    pub fn capacity(&self) -> Result<Option<u64>> {
        let Self::Folder(folder) = self else { return Ok(None) };
        let space = fs::File::open(folder).and_then(|folder| store::space(&folder));
        let (free, _) = space.with_context(|| format!("cannot determine the free space of {}", folder.display()))?;
        Ok(Some((free >> 20 << 20).min(crate::create::OSD_SIZE_MAX)))
    }
}

/// Replaces an old link, but nothing else. There is always one of the two links, whatever happens: an OSD without any would
/// begin an empty store.
pub(super) fn link(to: &Path, at: &Path) -> Result<()> {
    let attempt = || {
        if fs::symlink_metadata(at).is_ok_and(|old| !old.is_symlink()) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let temporary = at.with_extension("new");
        let _ = fs::remove_file(&temporary);
        symlink(to, &temporary)?;
        store::durable::rename(&temporary, at)
    };
    attempt().with_context(|| format!("cannot create the link {}", at.display()))
}

fn prepare_folder(dir: &ClusterDir, folder: &Path) -> Result<Identity> {
    let file = folder.join("uuid");
    match Superblock::read(&folder.join("store")) {
        Ok(superblock) => {
            let fsid = fsid_of(dir)?;
            if let Some(theirs) = superblock.meta.get("fsid").filter(|theirs| **theirs != fsid) {
                bail!("{} holds an OSD of cluster {theirs}; nothing was changed", folder.display());
            }
            if let Some(daemon) = superblock.meta.get("daemon").filter(|daemon| !daemon.starts_with("osd.")) {
                bail!("{} holds the store of {daemon}; nothing was changed", folder.display());
            }
            return Ok(Identity::of(superblock.uuid, &superblock.meta));
        }
        Err(SuperblockError::Missing) => {}
        Err(e) => {
            bail!("{} holds a store that cannot be used: {}; nothing was changed", folder.display(), error_chain(&e))
        }
    }
    if file.exists() {
        return Identity::written(&file);
    }
    let entries = fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?;
    let mut found = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    if let Some(name) = found.find(|name| !NO_DATA.contains(&name.as_str())) {
        bail!("{} is not empty: it contains {name}; nothing was changed", folder.display());
    }
    Identity::written(&file)
}

/// Where the identity of a new OSD is until it has a folder.
fn pending(dir: &ClusterDir, device: &Path) -> PathBuf {
    let device = stable_name(device);
    let name = device.file_name().unwrap_or_default().to_string_lossy().into_owned();
    dir.state_file(&format!("new-{name}"))
}

fn prepare_device(dir: &ClusterDir, device: &Path, osd: Option<i32>) -> Result<Identity> {
    let (name, unfinished) = (device.display(), pending(dir, device));
    let found = store::identify(device);
    if found.is_some() {
        let _ = fs::remove_file(&unfinished);
    }
    match osd {
        // A command was interrupted before the store was complete.
        Some(_) if unfinished.exists() => return Identity::written(&unfinished),
        Some(osd) => {
            return Ok(Identity { uuid: crate::osd_folder::uuid(dir, osd)?.to_string(), number: Some(osd) });
        }
        None => {}
    }
    if let Some(found) = found {
        // From another host, or the folder was lost.
        return match found.meta.get("fsid") {
            Some(fsid) if *fsid == fsid_of(dir)? && found.role == Role::Block => {
                Ok(Identity::of(found.uuid, &found.meta))
            }
            _ => bail!("{name} is not free: it holds {found}; nothing was changed"),
        };
    }
    let Some(disk) = scan::find(dir, device) else {
        bail!("{name} is not a disk, partition or logical volume: `spirula disk ls` lists them");
    };
    if !disk.is_free() {
        bail!("{name} is not free: {}; nothing was changed", disk.uses.join("; "));
    }
    Identity::written(&unfinished)
}

/// Another process may hold a device that looks free. Making the store would notice that, but only after the OSD that it
/// replaces is destroyed.
fn check_not_in_use(dir: &ClusterDir, device: &Path, faster: &Faster, replaced: Option<i32>) -> Result<()> {
    let running = replaced.map(Daemon::Osd).filter(|osd| crate::process::pid(dir, osd).is_some());
    let own = running.map(|osd| faster::linked(&dir.data(&osd))).unwrap_or_default();
    let all = faster.iter().map(|(_, other)| other.as_path()).chain([device]);
    let mut new = all.filter(|device| store::identify(device).is_none() && !own.iter().any(|own| own == device));
    new.try_for_each(store::check_not_in_use).map_err(|e| anyhow!("{}; nothing was changed", error_chain(&e)))
}

fn fsid_of(dir: &ClusterDir) -> Result<String> {
    Ok(dir.conf()?.get("global", "fsid").unwrap_or_default().to_owned())
}

/// Makes the folder of an OSD that has a disk of its own, and its store, unless the disk has one.
fn attach_device(dir: &ClusterDir, device: &Path, osd: i32, uuid: &str, faster: &Faster) -> Result<()> {
    let daemon = Daemon::Osd(osd);
    let data = dir.make_data(&daemon)?;
    write_file(&data.join("uuid"), &format!("{uuid}\n"))?;
    let stable = stable_name(device);
    if store::identify(device).is_some() {
        link(&stable, &data.join(Role::Block.link()))?;
        link_faster(&data, uuid)?;
    } else {
        // Once they are erased, only these links say that they are this OSD's.
        for (role, device) in faster {
            link(&stable_name(device), &data.join(role.link()))?;
        }
        fs::File::open(&data).and_then(|data| data.sync_all()).context("cannot write the links to the devices")?;
        faster::clear(dir, faster, osd, uuid)?;
        let of = |role| faster.iter().find(|(of, _)| *of == role).map(|(_, device)| stable_name(device));
        let meta = [("daemon".to_owned(), daemon.to_string()), ("fsid".to_owned(), fsid_of(dir)?)].into();
        let devices = DevicePaths { block: stable, wal: of(Role::Wal), db: of(Role::Db) };
        let discard = crate::conf::discards(&dir.conf()?, &daemon.to_string());
        Store::mkfs_on(&devices, &data, uuid.parse::<Uuid>().map_err(anyhow::Error::msg)?, meta, discard)?;
    }
    let _ = fs::remove_file(pending(dir, device));
    Ok(())
}

/// Adds the missing links to the faster devices of an existing store.
pub(super) fn link_faster(data: &Path, uuid: &str) -> Result<()> {
    let found = faster::of_store(uuid);
    for role in [Role::Wal, Role::Db] {
        let all: Vec<PathBuf> = found.iter().filter(|(of, _)| *of == role).map(|(_, device)| device.clone()).collect();
        let at = data.join(role.link());
        if !at.is_symlink()
            && let Some(device) = super::relink::only_one(&all, &at)?
        {
            link(&stable_name(device), &at)?;
        }
    }
    Ok(())
}

/// Whether a command was interrupted while it made a store for this OSD on the disk `text`.
pub(super) fn is_unfinished(dir: &ClusterDir, text: &str, osd: i32) -> bool {
    fs::canonicalize(text).is_ok_and(|device| is_being_made(dir, &device, &dir.data(&Daemon::Osd(osd))))
}

/// Whether the unfinished store on a device is that of the OSD with the folder `data`.
fn is_being_made(dir: &ClusterDir, device: &Path, data: &Path) -> bool {
    fs::read(pending(dir, device)).is_ok_and(|uuid| fs::read(data.join("uuid")).is_ok_and(|its| its == uuid))
}

/// The name of a device that stays the same when disks are found in another order.
pub(super) fn stable_name(device: &Path) -> PathBuf {
    let links = fs::read_dir("/dev/disk/by-id").into_iter().flatten().flatten().map(|entry| entry.path());
    let mut same: Vec<PathBuf> = links.filter(|link| fs::canonicalize(link).is_ok_and(|to| to == device)).collect();
    same.sort();
    same.into_iter().next().unwrap_or_else(|| device.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_replacement_still_knows_the_device_for_metadata() {
        let root = std::env::temp_dir().join(format!("spirula-disk-place-{}", std::process::id()));
        let dir = ClusterDir::host(&root).expect("a path");
        fs::create_dir_all(root.join("etc/ceph")).expect("a temporary folder");
        write_file(&dir.conf_file(), "[global]\nfsid = f\n").expect("there is space");
        let device = |name: &str, size: u64| {
            let path = root.join(name);
            fs::File::create(&path).and_then(|file| file.set_len(size)).expect("there is space");
            path
        };
        let [old, db, new] = [("old", 100 << 20), ("db", 100 << 20), ("new", 1 << 20)].map(|(n, size)| device(n, size));
        let meta = [("daemon".to_owned(), "osd.3".to_owned()), ("fsid".to_owned(), "f".to_owned())].into();
        let devices = DevicePaths { block: old, db: Some(db.clone()), wal: None };
        Store::mkfs_on(&devices, &root.join("before"), Uuid::from_random([1; 16]), meta, true).expect("they are empty");

        // The new disk is too small for a store, so that the command ends after it has erased the old metadata.
        let uuid = Uuid::from_random([2; 16]).to_string();
        let failed = Place::Device(new).attach(&dir, 3, &uuid, &vec![(Role::Db, db.clone())]);
        let found = (store::identify(&db).is_none(), faster::erased(&dir.data(&Daemon::Osd(3))));
        let _ = fs::remove_dir_all(&root);
        assert!(failed.is_err());
        assert_eq!(found, (true, vec![(Role::Db, db)]));
    }

    #[test]
    fn a_folder_with_the_store_of_a_monitor_or_a_damaged_one_is_refused() {
        let root = std::env::temp_dir().join(format!("spirula-disk-foreign-{}", std::process::id()));
        let (dir, folder) = (ClusterDir::host(&root).expect("a path"), root.join("mnt"));
        fs::create_dir_all(root.join("etc/ceph")).expect("a temporary folder");
        write_file(&dir.conf_file(), "[global]\nfsid = f\n").expect("there is space");
        let meta = [("daemon".to_owned(), "mon.a".to_owned())].into();
        Store::mkfs(&folder.join("store"), &store::Geometry::new(Uuid::default(), 64 << 20), meta).expect("it is new");
        fs::write(folder.join("uuid"), "some").expect("there is space");
        let why = || prepare_folder(&dir, &folder).err().map(|e| e.to_string()).unwrap_or_default();
        let of_monitor = why();
        fs::write(folder.join("store/superblock"), "damaged").expect("there is space");
        let damaged = why();
        let _ = fs::remove_dir_all(&root);
        assert!(of_monitor.contains("the store of mon.a"), "{of_monitor}");
        assert!(damaged.contains("a store that cannot be used"), "{damaged}");
    }

    #[test]
    fn a_link_that_cannot_be_replaced_stays() {
        let folder = std::env::temp_dir().join(format!("spirula-disk-link-{}", std::process::id()));
        let (at, file) = (folder.join("block"), folder.join("file"));
        fs::create_dir_all(&folder).and_then(|()| fs::write(&file, "data")).expect("a temporary folder");
        let linked = ["/dev/old", "/dev/new", &"x".repeat(5000)].map(|to| link(Path::new(to), &at).is_ok());
        let found = (fs::read_link(&at).ok(), link(&at, &file).is_ok(), fs::read_to_string(&file).ok());
        let _ = fs::remove_dir_all(&folder);
        assert_eq!(linked, [true, true, false]);
        assert_eq!(found, (Some("/dev/new".into()), false, Some("data".to_owned())));
    }

    #[test]
    fn a_new_disk_with_the_name_of_a_lost_one_is_free() {
        let root = std::env::temp_dir().join(format!("spirula-disk-name-{}", std::process::id()));
        let dir = ClusterDir::host(&root).expect("a path");
        let (disk, data) = (root.join("vdb"), dir.data(&Daemon::Osd(2)));
        fs::create_dir_all(&data).expect("a temporary folder");
        let blank = || fs::File::create(&disk).and_then(|file| file.set_len(100 << 20)).expect("there is space");
        blank();
        let devices = DevicePaths { block: disk.clone(), db: None, wal: None };
        Store::mkfs_on(&devices, &data, Uuid::from_random([1; 16]), [].into(), true).expect("the disk is empty");
        let place = Place::Device(fs::canonicalize(&disk).expect("it exists"));
        let before = place.user(&dir);
        blank();
        let after = place.user(&dir);
        // A command is interrupted that makes another OSD there, or this one.
        let unfinished = pending(&dir, &disk);
        fs::create_dir_all(unfinished.parent().expect("it is in a folder")).expect("a temporary folder");
        let [for_other, for_it] = ["another\n", "its\n"].map(|uuid| {
            fs::write(data.join("uuid"), "its\n").and_then(|()| fs::write(&unfinished, uuid)).expect("there is space");
            place.user(&dir)
        });
        let _ = fs::remove_dir_all(&root);
        assert_eq!(
            [before, after, for_other, for_it].map(|user| user.expect("a folder")),
            [Some(2), None, None, Some(2)]
        );
    }
}
