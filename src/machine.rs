//! Information about this machine, for the daemons' metadata.

use std::io::{Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use sorted::SortedMap;

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

pub fn hostname() -> String {
    let name = read("/proc/sys/kernel/hostname");
    let short = name.split('.').next().unwrap_or_default();
    if short.is_empty() { "localhost".to_owned() } else { short.to_owned() }
}

/// The time since this machine was booted.
pub fn uptime() -> Option<Duration> {
    Duration::try_from_secs_f64(read("/proc/uptime").split(' ').next()?.parse().ok()?).ok()
}

/// The fields of `ceph osd metadata` and `ceph mon metadata` that describe the machine.
pub fn metadata() -> SortedMap<String, String> {
    let os: SortedMap<String, String> = read("/etc/os-release")
        .lines()
        .filter_map(|l| l.split_once('='))
        .map(|(k, v)| (k.to_owned(), v.trim_matches('"').to_owned()))
        .collect();
    let of_os = |key: &str| os.get(key).cloned().unwrap_or_default();
    let kilobytes = |key: &str| {
        let meminfo = read("/proc/meminfo");
        let line = meminfo.lines().find(|l| l.starts_with(key)).unwrap_or_default().to_owned();
        line.split_whitespace().nth(1).unwrap_or("0").to_owned()
    };
    let cpu = read("/proc/cpuinfo")
        .lines()
        .find(|l| l.starts_with("model name"))
        .and_then(|l| l.split_once(':'))
        .map_or_else(String::new, |(_, v)| v.trim().to_owned());
    [
        ("arch", std::env::consts::ARCH.to_owned()),
        ("cpu", cpu),
        ("distro", of_os("ID")),
        ("distro_description", of_os("PRETTY_NAME")),
        ("distro_version", of_os("VERSION_ID")),
        ("kernel_description", read("/proc/sys/kernel/version")),
        ("kernel_version", read("/proc/sys/kernel/osrelease")),
        ("mem_swap_kb", kilobytes("SwapTotal")),
        ("mem_total_kb", kilobytes("MemTotal")),
        ("os", "Linux".to_owned()),
    ]
    .into_iter()
    .map(|(k, v)| (k.to_owned(), v))
    .collect()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// The name in `/dev`.
    name: String,
    /// The device class: `hdd`, `ssd` or `nvme`.
    kind: &'static str,
    /// `MODEL_SERIAL`; empty if unknown.
    id: String,
    /// Its link in `/dev/disk/by-path`, which tells its slot; empty if there is none.
    slot: String,
    can_discard: bool,
}

/// The disk that contains a file or a folder, or that `path` itself is, if the kernel knows it.
pub fn disk(path: &Path) -> Option<Disk> {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let meta = std::fs::metadata(path).ok()?;
    let dev = if meta.file_type().is_block_device() { meta.rdev() } else { meta.dev() };
    let sys = format!("/sys/dev/block/{}:{}", libc::major(dev), libc::minor(dev));
    let device = std::fs::canonicalize(sys).ok()?;
    // For a partition, the queue is in the disk's folder, one level up.
    let disk = [device.as_path(), device.parent()?].into_iter().find(|d| d.join("queue/rotational").exists())?;
    let of = |file: &str| read(&disk.join(file).display().to_string());
    let name = disk.file_name()?.to_str()?.to_owned();
    let kind = match of("queue/rotational") == "1" {
        true => "hdd",
        false if name.starts_with("nvme") => "nvme",
        false => "ssd",
    };
    // Virtual disks have it in another place.
    let serial = Some(of("device/serial")).filter(|s| !s.is_empty()).unwrap_or_else(|| of("serial"));
    let slot = link_to(&Path::new("/dev").join(&name), Path::new("/dev/disk/by-path")).unwrap_or_default();
    let can_discard = of("queue/discard_granularity").parse::<u64>().is_ok_and(|bytes| bytes > 0);
    Some(Disk { name, kind, id: disk_id(&of("device/model"), &serial), slot, can_discard })
}

/// The link in `folder` that leads to `target`; of several, the first by name.
fn link_to(target: &Path, folder: &Path) -> Option<String> {
    let links = folder.read_dir().ok()?.flatten().map(|entry| entry.path());
    links.filter(|link| link.canonicalize().is_ok_and(|to| to == target)).min().map(|link| link.display().to_string())
}

/// Joins model and serial number; empty without a serial number, because the model alone does not identify a disk.
fn disk_id(model: &str, serial: &str) -> String {
    if serial.is_empty() {
        return String::new();
    }
    format!("{model} {serial}").split_whitespace().collect::<Vec<_>>().join("_")
}

/// The fields of `ceph osd metadata` and `ceph mon metadata` that list a daemon's disks (Ceph: `get_device_metadata`).
pub fn inventory<'a>(disks: impl IntoIterator<Item = &'a Disk>) -> Vec<(&'static str, String)> {
    let by_name: SortedMap<&str, &Disk> = disks.into_iter().map(|disk| (&*disk.name, disk)).collect();
    if by_name.is_empty() {
        return Vec::new();
    }
    let names: Vec<&str> = by_name.keys().copied().collect();
    let pairs = |value: fn(&Disk) -> &str| {
        let known = by_name.values().filter(|disk| !value(disk).is_empty());
        known.map(|disk| format!("{}={}", disk.name, value(disk))).collect::<Vec<_>>().join(",")
    };
    vec![
        ("devices", names.join(",")),
        ("device_ids", pairs(|disk| &disk.id)),
        ("device_paths", pairs(|disk| &disk.slot)),
    ]
}

impl Disk {
    fn rotational(&self) -> String {
        u8::from(self.kind == "hdd").to_string()
    }
}

/// The fields of `ceph osd metadata` about the disks of an OSD's store, with BlueStore's names, which dashboards and Rook
/// expect. The kernel shows no disk below the file systems of containers, for example.
pub fn store_metadata(block: Option<&Disk>, db: Option<&Disk>, wal: Option<&Disk>) -> Vec<(&'static str, String)> {
    let mut fields = inventory([block, db, wal].into_iter().flatten());
    // As in Ceph, each OSD has a class: monitoring programs read the columns of `ceph df` by their number.
    fields.push(("default_device_class", block.map_or("hdd", |disk| disk.kind).to_owned()));
    if let Some(block) = block {
        fields.extend([
            ("rotational", block.rotational()),
            ("journal_rotational", wal.or(db).unwrap_or(block).rotational()),
            ("bluestore_bdev_rotational", block.rotational()),
            ("bluestore_bdev_type", block.kind.to_owned()),
            ("bluestore_bdev_devices", block.name.clone()),
            ("bluestore_bdev_support_discard", u8::from(block.can_discard).to_string()),
        ]);
    }
    fields
}

/// The fields of `ceph osd metadata` about the devices that an OSD has for its metadata (`block.db`) and its log (`block.wal`).
pub fn faster_devices(data: &Path) -> Vec<(&'static str, String)> {
    let found = |link: &str| std::fs::canonicalize(data.join(link)).ok();
    let (db, wal) = (found("block.db"), found("block.wal"));
    let flag = |is_so: bool| u8::from(is_so).to_string();
    let mut fields = vec![
        ("bluefs_dedicated_db", flag(db.is_some())),
        ("bluefs_dedicated_wal", flag(wal.is_some())),
        ("bluefs_single_shared_device", flag(db.is_none() && wal.is_none())),
    ];
    let names = [
        (db, ["bluefs_db_dev_node", "bluefs_db_size", "bluefs_db_type", "bluefs_db_devices"]),
        (wal, ["bluefs_wal_dev_node", "bluefs_wal_size", "bluefs_wal_type", "bluefs_wal_devices"]),
    ];
    for (device, names) in names.into_iter().filter_map(|(device, names)| Some((device?, names))) {
        let end = std::fs::File::open(&device).and_then(|mut file| file.seek(SeekFrom::End(0)));
        let disk = disk(&device);
        let kind = disk.as_ref().map_or("", |disk| disk.kind).to_owned();
        let name = disk.map(|disk| disk.name).unwrap_or_default();
        fields.extend(names.into_iter().zip([device.display().to_string(), end.unwrap_or(0).to_string(), kind, name]));
    }
    fields
}

/// A random seed, not for secrets.
pub fn seed() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::hash::RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(name: &str, kind: &'static str, id: &str) -> Disk {
        Disk { name: name.to_owned(), kind, id: id.to_owned(), slot: String::new(), can_discard: false }
    }

    #[test]
    fn a_disk_is_named_by_model_and_serial_number() {
        assert_eq!(disk_id("Samsung SSD 970 ", "S4EV "), "Samsung_SSD_970_S4EV");
        assert_eq!((disk_id("", "S4EV"), disk_id("QEMU HARDDISK", "")), ("S4EV".to_owned(), String::new()));
    }

    #[test]
    fn the_slot_of_a_disk_is_the_first_link_that_leads_to_it() {
        let folder = std::env::temp_dir().join(format!("spirula-by-path-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();
        for (link, target) in
            [("pci-0", "/dev/gone"), ("pci-1", "/dev/zero"), ("pci-2", "/dev/null"), ("pci-3", "/dev/null")]
        {
            std::os::unix::fs::symlink(target, folder.join(link)).unwrap();
        }
        let found = ["/dev/null", "/dev/full"].map(|disk| link_to(Path::new(disk), &folder));
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!(found, [Some(folder.join("pci-2").display().to_string()), None]);
    }

    #[test]
    fn ids_and_slots_are_listed_where_they_are_known() {
        let in_slot = Disk { slot: "/dev/disk/by-path/pci-1".to_owned(), ..disk("sdb", "hdd", "") };
        let expected =
            [("devices", "sda,sdb"), ("device_ids", "sda=X_1"), ("device_paths", "sdb=/dev/disk/by-path/pci-1")];
        assert_eq!(
            inventory([&in_slot, &disk("sda", "hdd", "X_1")]),
            expected.map(|(name, value)| (name, value.to_owned()))
        );
    }

    #[test]
    fn every_osd_has_a_device_class() {
        let disk = disk("nvme0n1", "nvme", "");
        for (disk, class) in [(Some(&disk), "nvme"), (None, "hdd")] {
            assert!(store_metadata(disk, None, None).contains(&("default_device_class", class.to_owned())), "{disk:?}");
        }
    }

    #[test]
    fn an_osd_lists_the_disk_of_its_metadata_and_log_once() {
        let (slow, fast) = (disk("sdb", "hdd", "H_1"), disk("nvme0n1", "nvme", "N_2"));
        let fields: SortedMap<_, _> = store_metadata(Some(&slow), Some(&fast), Some(&fast)).into_iter().collect();
        let names = ["devices", "device_ids", "bluestore_bdev_devices", "rotational", "journal_rotational"];
        assert_eq!(names.map(|name| &*fields[name]), ["nvme0n1,sdb", "nvme0n1=N_2,sdb=H_1", "sdb", "1", "0"]);
    }
}
