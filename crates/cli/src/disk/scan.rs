//! The disks and logical volumes of this machine, as the kernel lists them in `/sys`, and what each is used for.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use store::Contents;

use crate::dir::{ClusterDir, Daemon};
use crate::osd_folder::written_uuid;

/// An OSD needs at least this much.
const SIZE_MIN: u64 = 1 << 30;
pub const TOO_SMALL: &str = "smaller than 1 GiB";

#[derive(Debug, Clone)]
pub struct Disk {
    /// `/dev/sdb`, `/dev/mapper/group-volume`
    pub path: PathBuf,
    pub model: String,
    pub serial: String,
    pub size: u64,
    /// `hdd`, `ssd` or `nvme`.
    pub class: &'static str,
    /// What is on it, with the partition that has it. Empty if the disk is free.
    pub uses: Vec<String>,
    /// The OSD of this host that uses it.
    pub osd: Option<i32>,
}

/// What the kernel knows besides `/sys/block`.
struct Usage {
    /// Mount points by `major:minor`.
    mounts: BTreeMap<String, String>,
    /// Devices that are used for swapping.
    swaps: Vec<PathBuf>,
    /// OSDs of this host by the `major:minor` of their device, or of the file system that contains them.
    osds: BTreeMap<String, i32>,
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

/// All disks and logical volumes; those that can hold no OSD, such as optical drives, are left out.
pub fn disks(dir: &ClusterDir) -> Vec<Disk> {
    let usage = Usage::read(dir);
    names(Path::new("/sys/block")).iter().filter_map(|name| disk(name, &usage)).collect()
}

/// A disk, a partition or a logical volume, by its name in `/dev`.
pub fn find(dir: &ClusterDir, device: &Path) -> Option<Disk> {
    disk(device.file_name()?.to_str()?, &Usage::read(dir))
}

/// All devices that may hold a part of an OSD: disks, partitions and logical volumes.
pub fn devices() -> Vec<PathBuf> {
    let all = names(Path::new("/sys/class/block"));
    all.iter().filter(|name| !is_unusable(name)).map(|name| Path::new("/dev").join(name)).collect()
}

/// Whether one of `others` is built on a device, as a multipath device is on each path to its disk.
pub fn is_part_of_any(device: &Path, others: &[PathBuf]) -> bool {
    let holders = Path::new("/sys/class/block").join(device.file_name().unwrap_or_default()).join("holders");
    names(&holders).iter().any(|holder| others.contains(&Path::new("/dev").join(holder)))
}

/// Whether there is nothing known on a device, although an OSD's folder may link to its name.
pub fn is_blank(device: &Path) -> bool {
    matches!(store::contents(device), Ok(Contents::Nothing | Contents::DataAtEnd | Contents::Unknown(_)))
}

/// Whether a device to which an OSD's folder links holds something else, because another disk has got that name.
pub fn holds_other(device: &Path, data: &Path) -> bool {
    match store::contents(device) {
        Ok(Contents::Store(found)) => written_uuid(data).is_some_and(|uuid| uuid != found.uuid),
        Ok(Contents::Other(_) | Contents::ReusedStore(..)) => true,
        _ => false,
    }
}

fn is_unusable(name: &str) -> bool {
    ["ram", "zram", "sr", "fd", "nbd", "rbd"].iter().any(|kind| name.starts_with(kind))
}

fn disk(name: &str, usage: &Usage) -> Option<Disk> {
    let sys = std::fs::canonicalize(Path::new("/sys/class/block").join(name)).ok()?;
    let size = read(&sys.join("size")).parse::<u64>().unwrap_or(0) * 512;
    if is_unusable(name) || size == 0 {
        return None;
    }
    // That of a partition is in the folder of its disk.
    let queue = [sys.as_path(), sys.parent()?].into_iter().map(|of| of.join("queue")).find(|queue| queue.exists())?;
    let class = match read(&queue.join("rotational")).as_str() {
        "1" => "hdd",
        _ if name.starts_with("nvme") => "nvme",
        _ => "ssd",
    };
    let first = |files: [&str; 2]| files.iter().map(|f| read(&sys.join(f))).find(|s| !s.is_empty()).unwrap_or_default();
    let path = match read(&sys.join("dm/name")).as_str() {
        "" => Path::new("/dev").join(name),
        volume => Path::new("/dev/mapper").join(volume),
    };
    let mut uses: Vec<String> = usage.of(&path, &sys).into_iter().collect();
    for part in names(&sys).iter().filter(|part| sys.join(part).join("partition").exists()) {
        let at = Path::new("/dev").join(part);
        let what = usage.of(&at, &sys.join(part)).unwrap_or_else(|| "empty".to_owned());
        uses.push(format!("{part}: {what}"));
    }
    if uses.is_empty() && read(&sys.join("ro")) == "1" {
        uses.push("read-only".to_owned());
    }
    if uses.is_empty() && size < SIZE_MIN {
        uses.push(TOO_SMALL.to_owned());
    }
    let number = read(&sys.join("dev"));
    Some(Disk {
        model: first(["device/model", "loop/backing_file"]),
        serial: first(["device/serial", "serial"]),
        osd: usage.osds.get(&number).copied(),
        path,
        size,
        class,
        uses,
    })
}

impl Usage {
    fn read(dir: &ClusterDir) -> Self {
        let mounts = read(Path::new("/proc/self/mountinfo"));
        let mount = |line: &str| {
            let mut fields = line.split(' ').skip(2);
            Some((fields.next()?.to_owned(), fields.nth(1)?.to_owned()))
        };
        let swaps = read(Path::new("/proc/swaps"));
        let osds = dir.daemons().unwrap_or_default().into_iter().filter_map(|daemon| match daemon {
            Daemon::Osd(id) => Some((device_of(&dir.data(&daemon))?, id)),
            Daemon::Mon(_) => None,
        });
        Self {
            mounts: mounts.lines().filter_map(mount).collect(),
            swaps: swaps.lines().skip(1).filter_map(|line| line.split_whitespace().next()).map(PathBuf::from).collect(),
            osds: osds.collect(),
        }
    }

    /// What a disk or partition is used for, or else what is on it.
    fn of(&self, path: &Path, sys: &Path) -> Option<String> {
        let number = read(&sys.join("dev"));
        if let Some(osd) = self.osds.get(&number).filter(|_| !is_blank(path)) {
            return Some(format!("osd.{osd}"));
        }
        let on_it = store::contents(path).map(|found| (found != Contents::Nothing).then(|| found.to_string()));
        if let Some(at) = self.mounts.get(&number) {
            let what = on_it.ok().flatten().unwrap_or_else(|| "a file system".to_owned());
            return Some(format!("{what}, mounted at {at}"));
        }
        if self.swaps.iter().any(|swap| swap == path) {
            return Some("swap, in use".to_owned());
        }
        let holders = names(&sys.join("holders"));
        let holders: Vec<String> = holders.iter().map(|holder| holder_name(holder)).collect();
        match on_it {
            Ok(Some(what)) if !holders.is_empty() => Some(format!("{what}: {}", holders.join(", "))),
            Ok(None) if !holders.is_empty() => Some(format!("in use by {}", holders.join(", "))),
            Ok(what) => what,
            Err(why) => Some(format!("cannot be read: {}", types::error_chain(&why))),
        }
    }
}

/// `ceph-…/osd-block-…` for the volume `dm-3`. Volumes of `ceph-volume` have such names.
fn holder_name(holder: &str) -> String {
    let name = read(&Path::new("/sys/block").join(holder).join("dm/name"));
    match name.as_str() {
        "" => holder.to_owned(),
        name if name.starts_with("ceph-") && name.contains("osd--") => format!("Ceph OSD ({name})"),
        name => name.to_owned(),
    }
}

/// The `major:minor` of the device that an OSD uses: its own, or the one with its file system.
fn device_of(data: &Path) -> Option<String> {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let number = |dev| format!("{}:{}", libc::major(dev), libc::minor(dev));
    let block = std::fs::metadata(data.join("block")).ok().filter(|meta| meta.file_type().is_block_device());
    if let Some(block) = block {
        return (!holds_other(&data.join("block"), data)).then(|| number(block.rdev()));
    }
    // A folder in the system's own file system uses no disk of its own.
    let (own, root) = (std::fs::metadata(data).ok()?.dev(), std::fs::metadata("/").ok()?.dev());
    (own != root).then(|| number(own))
}

impl Disk {
    pub fn is_free(&self) -> bool {
        self.uses.is_empty()
    }

    pub fn to_json(&self) -> Value {
        json!({"path": self.path, "model": self.model, "serial": self.serial, "size": self.size, "class": self.class,
            "free": self.is_free(), "uses": self.uses, "osd": self.osd})
    }
}
