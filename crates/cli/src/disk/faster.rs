//! The faster devices of an OSD: `block.db` for its metadata and `block.wal` for its log. Usually, several OSDs on hard disks
//! have a partition or a logical volume each on one SSD.

use std::fs;
use std::io::{Seek, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use store::{Identity, Role};
use types::{Uuid, error_chain};

use super::scan;
use crate::dir::{ClusterDir, Daemon, is_same, write_file};
use crate::osd_folder::written_uuid;

/// What the user gives.
#[derive(Debug, Clone, Default, Args)]
pub struct FasterArgs {
    /// A partition or logical volume on a faster disk, for metadata (and the log, without --wal)
    #[arg(long, value_name = "DEVICE")]
    db: Option<PathBuf>,
    /// A partition or logical volume on a faster disk, for the log
    #[arg(long, value_name = "DEVICE")]
    wal: Option<PathBuf>,
}

/// Devices by what they are for.
pub(super) type Faster = Vec<(Role, PathBuf)>;

impl FasterArgs {
    /// # Errors
    /// If there is no such device.
    pub fn devices(&self) -> Result<Faster> {
        let given = [(Role::Wal, &self.wal), (Role::Db, &self.db)];
        let given = given.into_iter().filter_map(|(role, device)| Some((role, device.as_ref()?)));
        let device = |(role, device): (Role, &PathBuf)| {
            let path = fs::canonicalize(device).with_context(|| format!("cannot use {}", device.display()))?;
            Ok((role, path))
        };
        given.map(device).collect()
    }
}

/// Refuses devices that cannot be used beside the disk `block`, and those that hold anything, unless that is from the OSD
/// that is `replaced`, or from an interrupted command.
pub(super) fn check(dir: &ClusterDir, block: &Path, faster: &Faster, uuid: &str, replaced: Option<i32>) -> Result<()> {
    check_usable(block, faster)?;
    for (_, device) in faster {
        let name = device.display();
        let found = store::identify(device);
        if found.is_some_and(|found| found.uuid.to_string() == uuid || is_of(&found, dir, replaced)) {
            continue;
        }
        let Some(found) = scan::find(dir, device) else { bail!("{name} is not a disk, partition or logical volume") };
        // The log of an OSD needs less than an OSD.
        let uses: Vec<&str> = found.uses.iter().map(String::as_str).filter(|what| *what != scan::TOO_SMALL).collect();
        if !uses.is_empty() {
            bail!("{name} is not free: {}; nothing was changed", uses.join("; "));
        }
    }
    Ok(())
}

/// Each device has one use, and room for it.
fn check_usable(block: &Path, faster: &Faster) -> Result<()> {
    let mut used = vec![block];
    for (_, device) in faster {
        let name = device.display();
        if used.contains(&device.as_path()) {
            bail!("{name} is given twice: the disk, --db and --wal must be different devices; nothing was changed");
        }
        used.push(device);
        let size = fs::File::open(device).and_then(|mut file| file.seek(SeekFrom::End(0)));
        if size.with_context(|| format!("cannot use {name}"))? < store::DEVICE_SIZE_MIN {
            bail!("{name} is smaller than {} MiB; nothing was changed", store::DEVICE_SIZE_MIN >> 20);
        }
    }
    Ok(())
}

/// The devices that an OSD's folder links to, the main one first.
pub(super) fn linked(data: &Path) -> Vec<PathBuf> {
    Role::ALL.into_iter().filter_map(|role| fs::canonicalize(data.join(role.link())).ok()).collect()
}

/// Whether a device has the log or the metadata of this OSD.
fn is_of(found: &Identity, dir: &ClusterDir, osd: Option<i32>) -> bool {
    let is = |key: &str, ours: &str| found.meta.get(key).is_some_and(|value| value == ours);
    let fsid = dir.conf().ok().and_then(|conf| conf.get("global", "fsid").map(str::to_owned));
    found.role != Role::Block
        && fsid.is_some_and(|fsid| is("fsid", &fsid))
        && osd.is_some_and(|osd| is("daemon", &format!("osd.{osd}")))
}

/// The devices that have the log or the metadata of any store of this OSD.
fn of_osd(dir: &ClusterDir, osd: i32) -> Faster {
    let is_its = |device: PathBuf| {
        let found = store::identify(&device).filter(|found| is_of(found, dir, Some(osd)))?;
        Some((found.role, device))
    };
    scan::devices().into_iter().filter_map(is_its).collect()
}

/// A file that names the devices which a replacement does not take over. Its repetition must not erase them: the old disk may
/// be the last copy of a PG, and the OSD's folder no longer tells.
pub(super) struct Spared(PathBuf);

impl Spared {
    pub fn of(dir: &ClusterDir, osd: i32) -> Self {
        Self(dir.state_file(&format!("spared-osd.{osd}")))
    }

    /// Records all devices of the OSD except for the `new` ones.
    pub fn record(&self, dir: &ClusterDir, osd: i32, new: &Faster) -> Result<()> {
        let mut others = of_osd(dir, osd);
        others.retain(|(_, device)| !new.iter().any(|(_, new)| is_same(device, new)));
        self.write(&others)
    }

    fn write(&self, devices: &Faster) -> Result<()> {
        write_file(&self.0, &devices.iter().filter_map(|(_, device)| Self::line(device)).collect::<String>())
    }

    /// Devices may have other names after a boot.
    fn line(device: &Path) -> Option<String> {
        store::identify(device).map(|found| format!("{} {}\n", found.uuid, found.role.link()))
    }

    /// Removes the recorded devices from `found`, unless the OSD still uses them: then that replacement has changed nothing.
    fn leave_out(&self, data: &Path, found: &mut Faster) {
        let spared = fs::read_to_string(&self.0).unwrap_or_default();
        let is_used = |role: Role, device: &Path| store::is_linked(data) && is_same(device, &data.join(role.link()));
        found.retain(|(role, device)| {
            is_used(*role, device) || Self::line(device).is_none_or(|line| !spared.contains(&line))
        });
    }

    /// Whether a replacement has begun and not ended.
    fn exists(&self) -> bool {
        self.0.exists()
    }

    pub fn remove(self) {
        let _ = fs::remove_file(self.0);
    }
}

/// Those that an OSD had before its disk was replaced. They are of no use without that. `known` is the OSD's UUID according to
/// the cluster. `is_unfinished`: the replacement was interrupted, perhaps after it had erased them. The `unwanted` kinds are
/// left out.
///
/// # Errors
/// If there are several for one purpose.
pub(super) fn left_by(
    dir: &ClusterDir,
    osd: i32,
    known: Option<Uuid>,
    is_unfinished: bool,
    unwanted: &[Role],
) -> Result<Faster> {
    let mut found = of_osd(dir, osd);
    let data = dir.data(&Daemon::Osd(osd));
    let spared = Spared::of(dir, osd);
    if spared.exists() {
        spared.leave_out(&data, &mut found);
    } else if !is_unfinished {
        leave_out_retired(&data, known, &mut found);
    }
    if is_unfinished {
        found.extend(erased(&data));
    }
    found.retain(|(role, _)| !unwanted.contains(role));
    in_use(&data, found)
}

/// Removes the devices of an OSD's earlier stores from `found`: somebody may have kept them to read an old disk.
fn leave_out_retired(data: &Path, known: Option<Uuid>, found: &mut Faster) {
    if let Some(uuid) = written_uuid(data).or(known) {
        found.retain(|(_, device)| store::identify(device).is_some_and(|found| found.uuid == uuid));
    }
}

/// The one of `faster` that belongs to an OSD's store. It does not matter what the main disk holds: that may be unplugged, and an
/// empty one may have got its name. `known` is the OSD's UUID according to the cluster.
pub(super) fn needed_by_old_disk<'a>(data: &Path, known: Option<Uuid>, faster: &'a Faster) -> Option<&'a Path> {
    let uuid = known.or_else(|| written_uuid(data))?;
    let mut devices = faster.iter().map(|(_, device)| device.as_path());
    devices.find(|device| store::identify(device).is_some_and(|found| found.uuid == uuid))
}

/// One device for each purpose: the only one, or that which the OSD's folder links to. Others were retired earlier.
fn in_use(data: &Path, mut found: Faster) -> Result<Faster> {
    let is_linked = |(role, device): &(Role, PathBuf)| is_same(device, &data.join(role.link()));
    let linked: Vec<Role> = found.iter().filter(|one| is_linked(one)).map(|(role, _)| *role).collect();
    found.retain(|one| is_linked(one) || !linked.contains(&one.0));
    for (i, (role, device)) in found.iter().enumerate() {
        if let Some((_, other)) = found[..i].iter().find(|(of, _)| of == role) {
            bail!(
                "both {} and {} were the OSD's {}: name one with --db or --wal; nothing was changed",
                other.display(),
                device.display(),
                role.link()
            );
        }
    }
    Ok(found)
}

/// Those that an OSD's folder links to, and that hold nothing: the command that erased them was interrupted before they had
/// a new store.
pub(super) fn erased(data: &Path) -> Faster {
    let linked = |role: Role| Some((role, fs::canonicalize(data.join(role.link())).ok()?));
    let is_erased =
        |(_, device): &(Role, PathBuf)| store::contents(device).is_ok_and(|found| found.may_be_unfinished());
    [Role::Wal, Role::Db].into_iter().filter_map(linked).filter(is_erased).collect()
}

/// The kinds of faster device that an OSD's folder links to, even if they are gone, and that are not among the `new` ones.
pub(super) fn given_up(data: &Path, new: &Faster) -> impl Iterator<Item = Role> {
    let is_given_up = |role: &Role| data.join(role.link()).is_symlink() && new.iter().all(|(kept, _)| kept != role);
    [Role::Db, Role::Wal].into_iter().filter(is_given_up)
}

/// Erases what an OSD with another disk had there.
pub(super) fn clear(dir: &ClusterDir, faster: &Faster, osd: i32, uuid: &str) -> Result<()> {
    for (_, device) in faster {
        let old = store::identify(device).filter(|found| is_of(found, dir, Some(osd)));
        if old.is_some_and(|found| found.uuid.to_string() != uuid) {
            store::wipe(device).map_err(|e| anyhow::anyhow!("cannot erase the old contents: {}", error_chain(&e)))?;
        }
    }
    Ok(())
}

/// The faster devices of an OSD whose disk came from another host, as far as they came along.
pub(super) fn of_store(uuid: &str) -> Faster {
    let is_its = |device: PathBuf| {
        let found = store::identify(&device).filter(|found| found.uuid.to_string() == uuid)?;
        (found.role != Role::Block).then_some((found.role, device))
    };
    scan::devices().into_iter().filter_map(is_its).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_that_are_too_small_or_given_twice_are_refused() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-faster-{}", std::process::id()));
        fs::create_dir_all(&lab).expect("a temporary folder");
        let [disk, ssd, small] = [("disk", 64), ("ssd", 64), ("small", 63)].map(|(name, mib)| {
            let path = lab.join(name);
            fs::File::create(&path).and_then(|file| file.set_len(mib << 20)).expect("there is space");
            path
        });
        let check = |wal: Option<&PathBuf>, db: &PathBuf| {
            let wal = wal.map(|wal| (Role::Wal, wal.clone()));
            let faster = wal.into_iter().chain([(Role::Db, db.clone())]).collect();
            check_usable(&disk, &faster).map_err(|e| e.to_string())
        };
        let found = [check(None, &ssd), check(None, &disk), check(Some(&ssd), &ssd), check(None, &small)];
        let _ = fs::remove_dir_all(&lab);
        let twice = |device: &PathBuf| {
            let why = "is given twice: the disk, --db and --wal must be different devices; nothing was changed";
            Err(format!("{} {why}", device.display()))
        };
        let too_small = Err(format!("{} is smaller than 64 MiB; nothing was changed", small.display()));
        assert_eq!(found, [Ok(()), twice(&disk), twice(&ssd), too_small]);
    }

    #[test]
    fn of_two_devices_for_metadata_only_the_linked_one_is_used_again() {
        let data = std::env::temp_dir().join(format!("spirula-disk-retired-{}", std::process::id()));
        fs::create_dir_all(&data).expect("a temporary folder");
        let found: Faster = ["retired", "current"].map(|name| (Role::Db, data.join(name))).into();
        found.iter().try_for_each(|(_, device)| fs::write(device, "")).expect("there is space");
        let without_link = in_use(&data, found.clone()).ok();
        std::os::unix::fs::symlink(&found[1].1, data.join("block.db")).expect("there is space");
        let with_link = in_use(&data, found.clone()).ok();
        let _ = fs::remove_dir_all(&data);
        assert_eq!((without_link, with_link), (None, Some(found[1..].to_vec())));
    }

    #[test]
    fn a_device_that_was_given_up_is_not_used_again_but_one_whose_link_is_lost_is() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-given-up-{}", std::process::id()));
        let data = lab.join("osd");
        fs::create_dir_all(&data).expect("a temporary folder");
        let [block, db] = ["disk", "ssd"].map(|name| {
            fs::File::create(lab.join(name)).and_then(|file| file.set_len(100 << 20)).expect("there is space");
            lab.join(name)
        });
        let [old, new] = [1, 2].map(|byte| Uuid::from_random([byte; 16]));
        let devices = store::DevicePaths { block, db: Some(db.clone()), wal: None };
        store::Store::mkfs_on(&devices, &data, old, [].into(), true).expect("they are empty");
        fs::remove_file(data.join("block.db")).expect("it is linked");
        let is_used = |known| {
            let mut found = vec![(Role::Db, db.clone())];
            leave_out_retired(&data, known, &mut found);
            !found.is_empty()
        };
        let by_folder = [old, new].map(|uuid| {
            fs::write(data.join("uuid"), format!("{uuid}\n")).expect("there is space");
            is_used(None)
        });
        std::os::unix::fs::symlink(lab.join("dead"), data.join("block.db")).expect("there is space");
        let after_its_successor_died = is_used(None);
        fs::remove_dir_all(&data).expect("it is there");
        let by_cluster = [Some(old), Some(new), None].map(is_used);
        let _ = fs::remove_dir_all(&lab);
        assert_eq!((by_folder, after_its_successor_died, by_cluster), ([true, false], false, [true, false, true]));
    }

    #[test]
    fn an_old_disk_needs_its_metadata_even_if_it_is_unplugged_or_its_folder_is_lost() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-needed-{}", std::process::id()));
        let (data, uuid) = (lab.join("osd"), Uuid::from_random([1; 16]));
        fs::create_dir_all(&data).unwrap();
        let [block, db, other] = ["disk", "ssd", "other"].map(|name| {
            fs::File::create(lab.join(name)).unwrap().set_len(100 << 20).unwrap();
            lab.join(name)
        });
        let devices = store::DevicePaths { block: block.clone(), db: Some(db.clone()), wal: None };
        store::Store::mkfs_on(&devices, &data, uuid, [].into(), true).unwrap();
        fs::write(data.join("uuid"), uuid.to_string()).unwrap();
        let is_needed =
            |device: &PathBuf, known| needed_by_old_disk(&data, known, &vec![(Role::Db, device.clone())]).is_some();
        let present = [is_needed(&db, None), is_needed(&other, None)];
        fs::rename(&other, &block).unwrap();
        let unplugged = is_needed(&db, None);
        fs::remove_dir_all(&data).unwrap();
        let without_folder = is_needed(&db, Some(uuid));
        let _ = fs::remove_dir_all(&lab);
        assert_eq!((present, unplugged, without_folder), ([true, false], true, true));
    }

    #[test]
    fn a_device_that_an_interrupted_replacement_has_spared_is_not_taken_over() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-spared-{}", std::process::id()));
        let data = lab.join("osd");
        fs::create_dir_all(&data).expect("a temporary folder");
        let [block, db, wal] = ["disk", "db", "wal"].map(|name| {
            fs::File::create(lab.join(name)).and_then(|file| file.set_len(100 << 20)).expect("there is space");
            lab.join(name)
        });
        let all: Faster = vec![(Role::Db, db.clone()), (Role::Wal, wal.clone())];
        let devices = store::DevicePaths { block, db: Some(db), wal: Some(wal) };
        store::Store::mkfs_on(&devices, &data, Uuid::from_random([1; 16]), [].into(), true).expect("they are empty");
        let spared = Spared(lab.join("spared"));
        spared.write(&all[..1].to_vec()).expect("there is space");
        let (mut before, mut after) = (all.clone(), all.clone());
        spared.leave_out(&data, &mut before);
        fs::remove_dir_all(&data).expect("it is there");
        spared.leave_out(&data, &mut after);
        let _ = fs::remove_dir_all(&lab);
        assert_eq!([&before[..], &after[..]], [&all[..], &all[1..]]);
    }

    #[test]
    fn replace_can_give_up_a_device_but_not_name_it_as_well() {
        use clap::Parser;
        let is_accepted = |options: &str| {
            crate::args::Cli::try_parse_from(format!("spirula disk replace osd.3 disk {options}").split(' ')).is_ok()
        };
        assert_eq!(["--no-db", "--no-db --no-wal", "--no-wal --db ssd"].map(is_accepted), [true; 3]);
        assert_eq!(["--no-db --db ssd", "--no-wal --wal ssd"].map(is_accepted), [false; 2]);
    }
}
