//! `spirula disk rm`: removes an OSD once no data depends on it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use store::{Contents, Superblock, durable};
use types::{Uuid, error_chain};

use super::add::{find, has_other_store, moved_to, number_of, other_host, other_host_in};
use super::faster;
use super::replace::PEERING_TIMEOUT;
use crate::dir::{ClusterDir, Daemon, is_same, write_file};
use crate::host::{Cluster, drain, purge, service, wait};
use crate::osd_folder::written_uuid;
use crate::{interrupt, lock, osd_folder};

/// The files of an OSD in a folder that it was given.
const FILES: [&str; 5] = ["store", "keyring", "block", "ready", "uuid"];

pub(super) fn rm(dir: &ClusterDir, osd: &str, force: bool) -> Result<()> {
    let daemon: Daemon = osd.parse()?;
    let Daemon::Osd(id) = daemon else { bail!("{osd} is not an OSD") };
    dir.find(&daemon)?;
    check_folder(dir, &daemon)?;
    interrupt::catch();
    let mut cluster = Cluster::open(dir)?;
    let remove_folder = |said: String| {
        service::remove(dir, &daemon)?;
        detach(dir, &daemon).map(|()| say!("{said}"))
    };
    let moved = |host| format!("{osd} belongs to {host}, where its disk is now; only its folder here was removed");
    let (uuid, has_successor) = (uuid_of(dir, id), has_successor(dir, &mut cluster, id)?);
    // Only its UUID tells an OSD whose disk has moved from another one with the same number.
    if let Some(host) = other_host(dir, &mut cluster, id)?.filter(|_| uuid.is_none() || !has_successor) {
        return remove_folder(moved(host));
    }
    if has_successor {
        return remove_folder(format!(
            "the cluster has another {osd} by now; only the folder of the old one was removed"
        ));
    }
    if let Some(host) = moved_to(dir, &mut cluster, id)? {
        return remove_folder(moved(host));
    }
    if !force {
        check_if_forgotten(dir, &mut cluster, id)?;
        drain::run(&mut cluster, &[id.into()])?;
    }
    let _lock = lock::take(dir, "disk-rm")?;
    if uuid_of(dir, id) != uuid {
        bail!("the disk of {osd} has changed meanwhile, so it was not removed");
    }
    if !force {
        if let Some(why) = wait::unsafe_to_destroy(&mut cluster, &[id.into()])? {
            bail!("{osd} is needed again, and was not removed: {why}; the same command drains it again");
        }
        // A purge ends the wait for the drain, too.
        check_if_forgotten(dir, &mut cluster, id)?;
    }
    interrupt::check()?;
    service::remove(dir, &daemon)?;
    if interrupt::is_interrupted() {
        bail!("interrupted; {osd} is stopped, and still has its data: `spirula start {osd}` starts it again");
    }
    // Now that it is down, the manager would call that safe only if all PGs of the cluster are clean.
    purge(&mut cluster, id.into(), true)?;
    let data = dir.data(&daemon);
    if store::is_linked(&data) {
        // The main device goes last: until then, the others are known to be its.
        let devices: Vec<PathBuf> = faster::linked(&data).into_iter().rev().collect();
        let wiped: Vec<Result<(), String>> = devices.iter().map(|device| wipe(&data, device)).collect();
        detach(dir, &daemon)?;
        say!("removed {osd}");
        devices.iter().zip(wiped).for_each(|(device, wiped)| report(device, wiped));
        return Ok(());
    }
    let place = fs::canonicalize(&data).unwrap_or_else(|_| data.clone());
    let erased = why_not_erased(dir, id).map_or_else(|| erase(&place), |why| Err(why.to_owned()));
    let detached = detach(dir, &daemon);
    say!("removed {osd}");
    report(&place, erased);
    detached
}

fn report(place: &Path, erased: Result<(), String>) {
    match erased {
        Ok(()) => say!("{} is free", place.display()),
        Err(why) => say!("{} was not erased: {why}", place.display()),
    }
}

/// Removes an OSD's files from a folder. The identity goes last: until then, the command can be repeated.
fn erase(place: &Path) -> Result<(), String> {
    for file in FILES.map(|file| place.join(file)) {
        match if file.is_dir() { fs::remove_dir_all(&file) } else { fs::remove_file(&file) } {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                return Err(format!("cannot remove {}: {e}", file.display()));
            }
            _ => {}
        }
    }
    // Its disk may have failed.
    let _ = durable::sync_folder(place);
    Ok(())
}

/// Why the place to which an OSD's folder links is left as it is: another file system may be mounted there by now.
fn why_not_erased(dir: &ClusterDir, id: i32) -> Option<&'static str> {
    let osd = Daemon::Osd(id);
    if check_store(dir, &osd).is_err() {
        return Some("it holds the store of another daemon");
    }
    let data = dir.data(&osd);
    let has_files = FILES.iter().any(|file| data.join(file).exists());
    (data.is_symlink() && has_files && uuid_of(dir, id).is_none())
        .then_some("nothing there shows that it is this OSD's")
}

/// Refuses an OSD whose folder has the store of another one, unless it only links to a place that has been given to that one.
pub(super) fn check_folder(dir: &ClusterDir, osd: &Daemon) -> Result<()> {
    let data = dir.data(osd);
    let is_reused = dir.daemons()?.iter().any(|other| other != osd && is_same(&dir.data(other), &data));
    if is_reused && data.is_symlink() { Ok(()) } else { check_store(dir, osd) }
}

/// An OSD that was purged or destroyed counts as safe to destroy, even if it has the last copy of a PG.
fn check_if_forgotten(dir: &ClusterDir, cluster: &mut Cluster, id: i32) -> Result<()> {
    let Some(uuid) = uuid_of(dir, id) else { return Ok(()) };
    if number_of(cluster, &uuid.to_string())?.is_some() {
        return Ok(());
    }
    let is_whole = |pg: &Value| {
        let is = |state: &str| pg["state"].as_str().is_some_and(|all| all.split('+').any(|one| one == state));
        let names_it = pg["acting"].as_array().is_some_and(|osds| osds.contains(&id.into()));
        is("active") && !is("stale") && !names_it && pg["stat_sum"]["num_objects_unfound"] == 0
    };
    let until = Instant::now() + PEERING_TIMEOUT;
    loop {
        let answer = cluster.json(json!({"prefix": "pg ls"}))?;
        let Some(pg) = answer["pg_stats"].as_array().into_iter().flatten().find(|pg| !is_whole(pg)) else {
            return Ok(());
        };
        if Instant::now() > until {
            bail!(
                "the cluster no longer has osd.{id}, but PG {} may need its data: `spirula disk add` of its disk brings it \
                 back; nothing was changed; --force erases it nevertheless",
                pg["pgid"].as_str().unwrap_or_default()
            );
        }
        interrupt::check()?;
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Whether the OSD that has this number now is another one than that of this host.
fn has_successor(dir: &ClusterDir, cluster: &mut Cluster, id: i32) -> Result<bool> {
    if let Some(uuid) = uuid_of(dir, id) {
        return has_other_store(cluster, id, &uuid.to_string());
    }
    // Nothing here says any more which one it was.
    Ok(find(cluster, id)?.is_some_and(|found| other_host_in(&found).is_some()))
}

/// Checks that the store in an OSD's folder is not another one's: file systems may have been mounted in other places.
fn check_store(dir: &ClusterDir, osd: &Daemon) -> Result<()> {
    let data = dir.data(osd);
    match Superblock::read(&osd_folder::store_of(&data)) {
        // Another disk has got its name; `wipe` leaves that alone.
        Ok(superblock) if store::is_linked(&data) && written_uuid(&data) != Some(superblock.uuid) => Ok(()),
        Ok(superblock) => osd_folder::check_owner(dir, osd, &superblock),
        Err(_) => Ok(()),
    }
}

/// The UUID of an OSD of this host, even if its disk is dead.
fn uuid_of(dir: &ClusterDir, osd: i32) -> Option<Uuid> {
    check_store(dir, &Daemon::Osd(osd)).ok()?;
    osd_folder::uuid(dir, osd).ok().or_else(|| written_uuid(&dir.data(&Daemon::Osd(osd))))
}

/// Erases the disk of the OSD in `data`, unless something else is there: after a reboot, another disk may have its name.
fn wipe(data: &Path, device: &Path) -> Result<(), String> {
    match store::contents(device) {
        Ok(Contents::Store(found)) if written_uuid(data) == Some(found.uuid) => {
            store::wipe(device).map_err(|e| error_chain(&e))
        }
        Ok(found) => Err(format!("{} holds {found}", device.display())),
        Err(e) => Err(error_chain(&e)),
    }
}

/// Refuses an OSD whose folder contains its store instead of linking to it.
pub(super) fn check_detachable(dir: &ClusterDir, osd: &Daemon) -> Result<()> {
    let data = dir.data(osd);
    if !data.is_symlink() && data.join("store").exists() {
        bail!(
            "{0} contains the data of the old {osd}: once that is stopped, unmount the folder or move it away, or delete it \
             if nobody needs it (`rm -r {0}`), then run the same command again",
            data.display()
        );
    }
    Ok(())
}

/// Removes the folder of an OSD, or the link to it, and its settings. The data itself stays.
pub(super) fn detach(dir: &ClusterDir, osd: &Daemon) -> Result<()> {
    check_detachable(dir, osd)?;
    let data = dir.data(osd);
    let removed = match fs::symlink_metadata(&data) {
        Ok(meta) if meta.is_symlink() => fs::remove_file(&data).and_then(|()| durable::sync_parent(&data)),
        Ok(_) => fs::remove_dir_all(&data).and_then(|()| durable::sync_parent(&data)),
        Err(_) => Ok(()),
    };
    removed.with_context(|| format!("cannot remove {}", data.display()))?;
    let mut conf = dir.conf()?;
    if conf.get(&osd.to_string(), "bluestore_block_size").is_some() {
        conf.remove(&osd.to_string(), "bluestore_block_size");
        write_file(&dir.conf_file(), conf.text())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use store::{DevicePaths, Geometry, Store};

    use super::*;

    #[test]
    fn only_the_disk_of_the_removed_osd_is_erased() {
        let lab = std::env::temp_dir().join(format!("spirula-disk-rm-{}", std::process::id()));
        let [first, second] = [1, 2].map(|osd| {
            let (data, block) = (lab.join(format!("osd.{osd}")), lab.join(format!("disk{osd}")));
            fs::create_dir_all(&data).expect("a temporary folder");
            fs::File::create(&block).and_then(|disk| disk.set_len(100 << 20)).expect("there is space");
            let uuid = Uuid::from_random([osd; 16]);
            fs::write(data.join("uuid"), format!("{uuid}\n")).expect("there is space");
            let meta = [("daemon".to_owned(), format!("osd.{osd}"))].into();
            let devices = DevicePaths { block: block.clone(), ..DevicePaths::default() };
            Store::mkfs_on(&devices, &data, uuid, meta, true).expect("the disk is empty");
            (data, block)
        });
        let swapped = wipe(&first.0, &second.1);
        let own = wipe(&first.0, &first.1);
        let left = [&first.1, &second.1].map(|disk| store::identify(disk).map(|found| found.meta["daemon"].clone()));
        let _ = fs::remove_dir_all(&lab);
        assert!(swapped.as_ref().is_err_and(|why| why.contains("holds the store of osd.2")), "{swapped:?}");
        assert_eq!((own, left), (Ok(()), [None, Some("osd.2".to_owned())]));
    }

    fn host(name: &str) -> (PathBuf, ClusterDir) {
        let root = std::env::temp_dir().join(format!("spirula-disk-{name}-{}", std::process::id()));
        let dir = ClusterDir::host(&root).expect("a path");
        fs::create_dir_all(root.join("etc/ceph")).expect("a temporary folder");
        write_file(&dir.conf_file(), "[global]\nfsid = f\n").expect("there is space");
        (root, dir)
    }

    #[test]
    fn a_place_without_the_identity_of_an_osd_is_not_erased() {
        let (root, dir) = host("foreign");
        let (place, data) = (root.join("mnt"), dir.data(&Daemon::Osd(3)));
        fs::create_dir_all(place.join("store/photos")).expect("a temporary folder");
        fs::create_dir_all(data.parent().expect("it is in a folder")).expect("a temporary folder");
        std::os::unix::fs::symlink(&place, &data).expect("there is no such link yet");
        let foreign = why_not_erased(&dir, 3);
        fs::write(place.join("uuid"), format!("{}\n", Uuid::from_random([3; 16]))).expect("there is space");
        let own = why_not_erased(&dir, 3);
        let _ = fs::remove_dir_all(&root);
        assert_eq!((foreign.is_some(), own), (true, None));
    }

    #[test]
    fn an_osd_is_not_removed_while_its_folder_has_the_store_of_another_one() {
        let (root, dir) = host("swapped");
        let store = dir.make_data(&Daemon::Osd(3)).expect("a temporary folder").join("store");
        let meta = [("daemon".to_owned(), "osd.4".to_owned())].into();
        Store::mkfs(&store, &Geometry::new(Uuid::default(), 64 << 20), meta).expect("it is empty");
        let refused = rm(&dir, "osd.3", true).map_err(|e| e.to_string());
        let _ = fs::remove_dir_all(&root);
        assert!(refused.as_ref().is_err_and(|why| why.contains("belongs to daemon osd.4")), "{refused:?}");
    }

    #[test]
    fn a_disk_of_another_cluster_is_not_erased() {
        let (root, dir) = host("foreign");
        let (data, block, uuid) = (dir.make_data(&Daemon::Osd(3)).unwrap(), root.join("disk"), Uuid([1; 16]));
        fs::File::create(&block).unwrap().set_len(100 << 20).unwrap();
        fs::write(data.join("uuid"), uuid.to_string()).unwrap();
        let meta = [("fsid".to_owned(), "g".to_owned())].into();
        Store::mkfs_on(&DevicePaths { block, ..DevicePaths::default() }, &data, uuid, meta, true).unwrap();
        let refused = rm(&dir, "osd.3", true).unwrap_err().to_string();
        let _ = fs::remove_dir_all(&root);
        assert!(refused.contains("belongs to cluster g"), "{refused}");
    }

    #[test]
    fn a_folder_that_contains_its_store_is_not_detached() {
        let (root, dir) = host("mounted");
        let store = dir.make_data(&Daemon::Osd(3)).unwrap().join("store");
        fs::create_dir(&store).unwrap();
        assert!(detach(&dir, &Daemon::Osd(3)).is_err() && store.exists());
        let _ = fs::remove_dir_all(&root);
    }

    #[test]
    fn a_link_to_the_store_of_another_osd_is_removed_only_if_that_one_uses_the_place() {
        let (root, dir) = host("reused");
        let (place, meta) = (root.join("mnt"), [("daemon".to_owned(), "osd.5".to_owned())].into());
        Store::mkfs(&place.join("store"), &Geometry::new(Uuid::default(), 64 << 20), meta).expect("it is empty");
        let is_removable = [3, 5].map(|osd| {
            let data = dir.data(&Daemon::Osd(osd));
            fs::create_dir_all(data.parent().expect("a folder")).expect("there is space");
            std::os::unix::fs::symlink(&place, data).expect("there is space");
            check_folder(&dir, &Daemon::Osd(3)).is_ok()
        });
        let _ = fs::remove_dir_all(&root);
        assert_eq!(is_removable, [false, true]);
    }

    #[test]
    fn an_osd_whose_disk_is_gone_is_still_told_from_its_successor() {
        let (root, dir) = host("gone");
        let (data, uuid) = (dir.make_data(&Daemon::Osd(3)).expect("a temporary folder"), Uuid::from_random([1; 16]));
        fs::write(data.join("uuid"), format!("{uuid}\n")).expect("there is space");
        std::os::unix::fs::symlink(root.join("gone"), data.join("block")).expect("there is space");
        let found = uuid_of(&dir, 3);
        let _ = fs::remove_dir_all(&root);
        assert_eq!(found, Some(uuid));
    }
}
