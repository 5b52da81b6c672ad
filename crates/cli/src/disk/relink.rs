//! Finds the devices of an OSD that have got other names since it was made.
//!
//! The links in its folder name a disk by its serial number. Virtual disks often have none, and then `/dev/vdb` may be another
//! disk after each boot. What is on a disk says whose it is.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use store::{Identity, Role};

use super::{place, scan};
use crate::osd_folder::written_uuid;

/// A second link to the main device, for an OSD of which nothing else says that it has one.
pub const LAST_BLOCK: &str = "block.last";

/// Corrects each link in an OSD's folder that does not lead to its store, if another device of this machine has it. Also
/// restores lost links if the OSD `has_disk`, had one at its last start, or another link is left, because it would begin an
/// empty store without them. Others need not wait for the disks of this machine.
///
/// # Errors
/// If a link cannot be replaced, several devices have its store, or none has that of a lost link or of one that leads to an earlier
/// store.
pub fn relink(data: &Path, has_disk: bool) -> Result<()> {
    relink_among(data, has_disk, &scan::devices)
}

fn relink_among(data: &Path, has_disk: bool, devices: &dyn Fn() -> Vec<PathBuf>) -> Result<()> {
    let Some(uuid) = written_uuid(data) else { return Ok(()) };
    let with_uuid =
        |device: &Path, role| store::identify(device).filter(|found| found.role == role && found.uuid == uuid);
    // The main device is linked first.
    let main = || with_uuid(&data.join(Role::Block.link()), Role::Block);
    let is_its = |device: &Path, role| {
        let found = with_uuid(device, role).filter(|found| !found.is_replaced_in(data));
        found.is_some_and(|found| role == Role::Block || !main().is_some_and(|main| found.is_outdated(&main)))
    };
    let last = std::fs::read_link(data.join(LAST_BLOCK)).ok().map(|to| data.join(to));
    let had_disk = has_disk || last.is_some() || Role::ALL.iter().any(|role| data.join(role.link()).is_symlink());
    // The folder of an OSD without a disk is a link.
    let are_lost = had_disk && !data.is_symlink() && !store::is_linked(data) && !data.join("store").exists();
    for role in Role::ALL {
        let link = data.join(role.link());
        let is_needed = are_lost || link.is_symlink() || main().is_some_and(|main| main.others.contains(&role));
        if !is_needed || is_its(&link, role) {
            continue;
        }
        let mut all: Vec<PathBuf> = devices().into_iter().filter(|device| is_its(device, role)).collect();
        if all.is_empty() {
            // It may be a file, which is not among the devices.
            all.extend(last.clone().filter(|device| is_its(device, role)));
        }
        if let Some(device) = only_one(&all, &link)? {
            match with_uuid(&link, role) {
                Some(_) => tracing::warn!(
                    "{} led to an earlier store of this OSD; the present one is on {}",
                    link.display(),
                    device.display()
                ),
                None => tracing::info!("{} has another name now: {}", link.display(), device.display()),
            }
            place::link(&place::stable_name(device), &link)?;
        } else if role == Role::Block && main().is_some() {
            bail!(
                "{} leads to a disk that the OSD had before its present store was made, and no disk of this host has that \
                 store: attach it; only if it is lost, delete {} to go back to the old one",
                link.display(),
                data.join(store::CREATED_FILE).display()
            );
        } else if are_lost && role == Role::Block {
            let command = if has_disk {
                "disk replace".to_owned()
            } else {
                format!("store mkfs --dir {} --block …", data.display())
            };
            bail!(
                "{} is missing, and no disk of this host has that store: attach the disk, or give the OSD a new one with \
                 `spirula {command}`",
                link.display()
            );
        }
    }
    if !has_disk && let Err(e) = remember_block(data) {
        tracing::warn!("{e:#}");
    }
    Ok(())
}

/// A folder with links to the devices of a store that no OSD's folder leads to any more. It is removed with this value.
#[derive(Debug)]
pub struct TemporaryLinks(PathBuf);

impl TemporaryLinks {
    /// `None` if `disk` has no part of a store.
    ///
    /// # Errors
    /// If it is not the main device, or another one is missing.
    pub fn to(disk: &Path) -> Result<Option<Self>> {
        Self::among(disk, &scan::devices)
    }

    fn among(disk: &Path, devices: &dyn Fn() -> Vec<PathBuf>) -> Result<Option<Self>> {
        let Some(main) = store::identify(disk).filter(|_| !disk.is_dir()) else { return Ok(None) };
        let name = disk.display();
        if main.role != Role::Block {
            bail!("{name} holds {main}: name the disk with its data");
        }
        let folder = std::env::temp_dir().join(format!("spirula-{}", crate::create::random_uuid()?));
        std::fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let links = Self(folder);
        place::link(&std::path::absolute(disk)?, &links.0.join(Role::Block.link()))?;
        for role in main.others.iter().copied() {
            let is_its = |found: Identity| found.role == role && found.uuid == main.uuid && !found.is_outdated(&main);
            let all: Vec<PathBuf> =
                devices().into_iter().filter(|one| store::identify(one).is_some_and(is_its)).collect();
            let found: Vec<&PathBuf> = all.iter().filter(|device| !scan::is_part_of_any(device, &all)).collect();
            let link = role.link();
            match found[..] {
                [device] => place::link(device, &links.0.join(link))?,
                [] => bail!("{name} cannot be read without its {link}, and no disk of this host has that: attach it"),
                [first, second, ..] => {
                    bail!(
                        "both {} and {} have the {link} of {name}: detach the copy",
                        first.display(),
                        second.display()
                    )
                }
            }
        }
        Ok(Some(links))
    }

    pub fn folder(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryLinks {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn remember_block(data: &Path) -> Result<()> {
    let last = data.join(LAST_BLOCK);
    match std::fs::read_link(data.join(Role::Block.link())).ok() {
        now if now == std::fs::read_link(&last).ok() => Ok(()),
        Some(device) => place::link(&device, &last),
        None => std::fs::remove_file(&last).with_context(|| format!("cannot remove {}", last.display())),
    }
}

/// The device for a link, of all that have its part of the store.
pub(super) fn only_one<'a>(all: &'a [PathBuf], link: &Path) -> Result<Option<&'a PathBuf>> {
    let mut found = all.iter().filter(|device| !scan::is_part_of_any(device, all));
    match (found.next(), found.next()) {
        // One may be a snapshot, which lacks the latest writes.
        (Some(first), Some(second)) => bail!(
            "both {} and {} have the store of {2}: detach the copy, or link the current one with `ln -sfn DEVICE {2}`",
            first.display(),
            second.display(),
            link.display()
        ),
        (only, _) => Ok(only),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use store::{DevicePaths, Store};
    use types::Uuid;

    use super::*;

    #[test]
    fn a_disk_without_a_folder_gets_links_to_all_devices_of_its_store() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-temporary-{}", std::process::id()));
        fs::create_dir_all(&lab).unwrap();
        let [block, db, empty] = ["disk", "ssd", "empty"].map(|name| {
            fs::File::create(lab.join(name)).unwrap().set_len(100 << 20).unwrap();
            lab.join(name)
        });
        let devices = DevicePaths { block: block.clone(), db: Some(db.clone()), wal: None };
        Store::mkfs_on(&devices, &lab.join("osd"), Uuid::from_random([1; 16]), [].into(), true).unwrap();
        fs::remove_dir_all(lab.join("osd")).unwrap();
        let all = || vec![empty.clone(), block.clone(), db.clone()];
        let links = TemporaryLinks::among(&block, &all).unwrap().unwrap();
        let folder = links.folder().to_owned();
        let opens = Store::open_read_only(&folder, store::Options::default()).is_ok();
        drop(links);
        let is_store = [&empty, &lab].map(|place| TemporaryLinks::among(place, &all).unwrap().is_some());
        let errors = [&block, &db].map(|disk| TemporaryLinks::among(disk, &Vec::new).unwrap_err().to_string());
        let is_left = (folder.exists(), block.exists());
        let _ = fs::remove_dir_all(&lab);
        assert_eq!((opens, is_left, is_store), (true, (false, true), [false; 2]));
        assert!(errors[0].contains("without its block.db") && errors[1].contains("name the disk"), "{errors:?}");
    }

    #[test]
    fn disks_that_have_swapped_their_names_are_found() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-relink-{}", std::process::id()));
        fs::create_dir_all(&lab).expect("a temporary folder");
        let disks = ["vda", "vdb", "vdc"].map(|name| lab.join(name));
        let folders = [0, 1].map(|osd| {
            let (data, uuid) = (lab.join(format!("ceph-{osd}")), Uuid::from_random([osd; 16]));
            let disk = &disks[usize::from(osd)];
            fs::File::create(disk).and_then(|file| file.set_len(100 << 20)).expect("there is space");
            let devices = DevicePaths { block: disk.clone(), db: None, wal: None };
            Store::mkfs_on(&devices, &data, uuid, [].into(), true).expect("the disk is empty");
            fs::write(data.join("uuid"), format!("{uuid}\n")).expect("there is space");
            data
        });
        for (from, to) in [(0, 2), (1, 0), (2, 1)] {
            fs::rename(&disks[from], &disks[to]).expect("the same folder");
        }
        assert!(scan::holds_other(&disks[0], &folders[0]) && !scan::holds_other(&disks[1], &folders[0]));
        let relinked = folders.each_ref().map(|data| relink_among(data, true, &|| disks.to_vec()));
        let found = folders.each_ref().map(|data| fs::read_link(data.join("block")));
        fs::remove_file(folders[1].join("block")).expect("it exists");
        let restored =
            relink_among(&folders[1], true, &|| disks.to_vec()).map(|()| fs::read_link(folders[1].join("block")));
        fs::copy(&disks[0], &disks[2]).expect("there is space");
        fs::remove_file(folders[1].join("block")).expect("it exists");
        let copied = relink_among(&folders[1], true, &|| disks.to_vec()).map_err(|e| e.to_string());
        // One that is missing keeps its link, which says where it was.
        fs::remove_file(&disks[1]).expect("it exists");
        let missing =
            relink_among(&folders[0], true, &|| disks.to_vec()).map(|()| fs::read_link(folders[0].join("block")));
        fs::remove_file(folders[0].join("block")).expect("it exists");
        let lost = relink_among(&folders[0], true, &|| disks.to_vec()).map_err(|e| e.to_string());
        let _ = fs::remove_dir_all(&lab);
        assert!(lost.as_ref().is_err_and(|why| why.contains("no disk of this host has that store")), "{lost:?}");
        assert!(relinked.iter().all(Result::is_ok), "{relinked:?}");
        assert_eq!(found.map(|link| link.expect("a link")), [disks[1].clone(), disks[0].clone()]);
        assert_eq!(restored.expect("a device has it").expect("a link"), disks[0]);
        assert!(copied.as_ref().is_err_and(|why| why.contains("vda and") && why.contains("vdc have")), "{copied:?}");
        assert_eq!(missing.expect("nothing is changed").expect("a link"), disks[1]);
    }

    #[test]
    fn the_link_to_a_faster_device_shows_that_the_main_one_is_missing() {
        let data = std::env::temp_dir().join(format!("spirula-disk-unlinked-{}", std::process::id()));
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("uuid"), Uuid::from_random([1; 16]).to_string()).unwrap();
        let without = relink_among(&data, false, &Vec::new);
        std::os::unix::fs::symlink("vdb", data.join("block.wal")).unwrap();
        let with = relink_among(&data, false, &Vec::new);
        fs::remove_dir_all(&data).unwrap();
        assert!(without.is_ok() && with.unwrap_err().to_string().contains("block is missing"));
    }

    #[test]
    fn an_osd_that_has_started_on_a_single_device_does_not_start_without_it() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-single-{}", std::process::id()));
        fs::create_dir_all(&lab).unwrap();
        let (data, disk, uuid) = (lab.join("osd.0"), lab.join("vda"), Uuid::from_random([1; 16]));
        fs::File::create(&disk).unwrap().set_len(64 << 20).unwrap();
        Store::mkfs_on(&DevicePaths { block: disk.clone(), db: None, wal: None }, &data, uuid, [].into(), true)
            .unwrap();
        fs::write(data.join("uuid"), format!("{uuid}\n")).unwrap();
        let start = || relink_among(&data, false, &Vec::new).map_err(|e| e.to_string());
        start().unwrap();
        fs::remove_file(data.join("block")).unwrap();
        let restored = start().map(|()| fs::read_link(data.join("block")).unwrap());
        [data.join("block"), disk.clone()].iter().for_each(|file| fs::remove_file(file).unwrap());
        let lost = start();
        // Once it has a store in its folder, that can be moved away for an empty one.
        fs::create_dir(data.join("store")).unwrap();
        start().unwrap();
        fs::remove_dir(data.join("store")).unwrap();
        let in_folder = start();
        fs::remove_dir_all(&lab).unwrap();
        assert_eq!((restored, in_folder), (Ok(disk), Ok(())));
        assert!(lost.unwrap_err().contains("`spirula store mkfs --dir"));
    }

    #[test]
    fn the_devices_of_an_earlier_store_with_the_same_uuid_are_never_used() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-retired-{}", std::process::id()));
        fs::create_dir_all(&lab).unwrap();
        let (data, uuid) = (lab.join("osd.0"), Uuid::from_random([1; 16]));
        let [old, new] = [["vda", "vdb"], ["vdc", "vdd"]].map(|names| names.map(|name| lab.join(name)));
        let links = ["block", "block.db"].map(|name| data.join(name));
        for disks in [&old, &new] {
            disks.iter().for_each(|disk| fs::File::create(disk).unwrap().set_len(64 << 20).unwrap());
            links.iter().for_each(|link| _ = fs::remove_file(link));
            let devices = DevicePaths { block: disks[0].clone(), db: Some(disks[1].clone()), wal: None };
            Store::mkfs_on(&devices, &data, uuid, [].into(), true).unwrap();
        }
        fs::write(data.join("uuid"), format!("{uuid}\n")).unwrap();
        let start = |attached: &[PathBuf]| {
            let relinked = relink_among(&data, true, &|| attached.to_vec()).map_err(|e| e.to_string());
            relinked.map(|()| links.each_ref().map(|link| fs::read_link(link).unwrap()))
        };
        old.iter().zip(&links).for_each(|(disk, link)| place::link(disk, link).unwrap());
        let all = [old.clone(), new.clone()].concat();
        let (without_new, with_both) = (start(&old), start(&all));
        fs::remove_file(&links[1]).unwrap();
        let without_link = start(&all);
        // As if a version that does not know this file had made the store.
        fs::write(data.join(store::CREATED_FILE), format!("{uuid} 1\n")).unwrap();
        let with_old_record = start(&all);
        fs::remove_dir_all(&lab).unwrap();
        assert!(without_new.unwrap_err().contains("before its present store was made"));
        assert_eq!([with_both, without_link, with_old_record], [(); 3].map(|()| Ok(new.clone())));
    }

    #[test]
    fn an_outdated_copy_of_a_faster_device_is_never_linked() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-outdated-{}", std::process::id()));
        fs::create_dir_all(&lab).unwrap();
        let [data, block, db, copy, moved] = ["ceph-0", "vda", "vdb", "vdc", "vdd"].map(|name| lab.join(name));
        [&block, &db].iter().for_each(|disk| fs::File::create(disk).unwrap().set_len(64 << 20).unwrap());
        let (uuid, devices) = (Uuid::from_random([1; 16]), DevicePaths { block, db: Some(db.clone()), wal: None });
        Store::mkfs_on(&devices, &data, uuid, [].into(), true).unwrap();
        fs::write(data.join("uuid"), format!("{uuid}\n")).unwrap();
        fs::copy(&db, &copy).unwrap();
        Store::open_unthreaded(&data, store::Options::default()).unwrap();
        fs::rename(&db, &moved).unwrap();
        let linked = [vec![copy.clone()], vec![copy, moved.clone()]].map(|all| {
            relink_among(&data, true, &|| all.clone()).unwrap();
            fs::read_link(data.join("block.db")).unwrap()
        });
        let _ = fs::remove_dir_all(&lab);
        assert_eq!(linked, [db, moved]);
    }
}
