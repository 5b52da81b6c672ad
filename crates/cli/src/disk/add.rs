//! `spirula disk add`: makes an OSD. `spirula disk replace` does so for one that has lost its disk.
//!
//! ```text
//! identity in the place ─► number from the monitors ─► folder in /var/lib/ceph/osd ─► key ─► start
//! ```
//!
//! Each step finds what an interrupted command has done, because the monitors give the same identity the same number.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use store::Superblock;
use types::{Uuid, errno};

use super::faster::Faster;
use super::place::{self, Place, Prepared};
use crate::dir::{ClusterDir, Daemon, write_file};
use crate::host::{Cluster, Refused, check_name, mon_host, service, wait};
use crate::{keyrings, lock, osd_folder, process, tools};

const UP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn add(dir: &ClusterDir, place: &str, faster: Faster) -> Result<()> {
    let _lock = lock::take(dir, "disk-add")?;
    let prepared = Place::prepare(dir, place, faster, None)?;
    let mut cluster = Cluster::open(dir)?;
    if dir.conf()?.get("osd", "crush_location").is_none() {
        check_name(dir, &mut cluster)?;
    }
    // It is about to be useful that this host knows all monitors.
    mon_host::update(dir)?;
    refuse_old_data(&mut cluster, place, &prepared)?;
    // This host may still have the folder of a disk that has moved, and see the disk as well.
    if let Some(number) = prepared.number
        && (prepared.osd.is_none() && is_up(&mut cluster, number)? || other_host(dir, &mut cluster, number)?.is_some())
    {
        bail!("{place} is in use by osd.{number}, which runs on another host; nothing was changed");
    }
    let id = make(dir, &mut cluster, &prepared, prepared.number)?;
    say!("osd.{id} runs on {place}; `ceph -s` shows how data moves to it");
    Ok(())
}

/// Refuses a place that an OSD used before it got another disk.
pub(super) fn refuse_old_data(cluster: &mut Cluster, place: &str, prepared: &Prepared) -> Result<()> {
    if let Some(number) = prepared.number
        && has_other_store(cluster, number, &prepared.uuid)?
    {
        let free = match &prepared.place {
            Place::Device(device) => format!("`spirula store wipe {} --yes` frees it", device.display()),
            Place::Folder(_) => "delete what it contains to use it again".to_owned(),
        };
        bail!(
            "{place} has old data of osd.{number}, which has another disk now; nothing was changed; if all PGs are active and \
             no object is unfound, {free}; otherwise keep it for `spirula store export`"
        );
    }
    Ok(())
}

/// Makes and starts the OSD for a place, perhaps under a given number. Returns its number.
pub(super) fn make(dir: &ClusterDir, cluster: &mut Cluster, new: &Prepared, number: Option<i32>) -> Result<i32> {
    let mut command = json!({"prefix": "osd new", "uuid": new.uuid});
    if let Some(number) = number {
        command["id"] = json!(number.to_string());
    }
    let answer = cluster.json(command)?;
    let id = answer["osdid"].as_i64().and_then(|id| i32::try_from(id).ok()).context("the monitors gave no number")?;
    let osd = Daemon::Osd(id);
    if new.osd != Some(id) || !new.place.has_store() {
        // After a power failure, systemd may have started it without its disk.
        service::stop(dir, &osd)?;
        forget_predecessor(dir, &osd, &new.uuid)?;
        new.place.attach(dir, id, &new.uuid, &new.faster)?;
    } else if let Place::Device(_) = new.place {
        // They may have been plugged in since the disk was added.
        place::link_faster(&dir.data(&osd), &new.uuid)?;
    }
    if let Some(size) = new.place.capacity()? {
        let mut conf = dir.conf()?;
        if conf.get(&osd.to_string(), "bluestore_block_size").is_none() {
            conf.set(&osd.to_string(), "bluestore_block_size", &size.to_string());
            write_file(&dir.conf_file(), conf.text())?;
        }
    }
    keyrings::make_for_osd(dir, id)?;
    move_here(cluster, id, dir.conf()?.get(&osd.to_string(), "crush_location"))?;
    service::start(dir, &osd)?;
    wait::until(Some(UP_TIMEOUT), || Ok((!is_up(cluster, id)?).then(|| format!("{osd} is not up yet"))))?;
    Ok(id)
}

/// Removes the folder of an OSD that had this number before, and that the cluster no longer has, because somebody removed it
/// with `ceph osd purge`. Its data stays.
fn forget_predecessor(dir: &ClusterDir, osd: &Daemon, uuid: &str) -> Result<()> {
    let data = dir.data(osd);
    // A link may lead to the mount point of a dead disk.
    let is_other = std::fs::read_to_string(data.join("uuid")).map_or(data.is_symlink(), |old| old.trim() != uuid);
    if is_other { super::remove::detach(dir, osd) } else { Ok(()) }
}

/// Whether the cluster uses an OSD.
pub(super) fn is_up(cluster: &mut Cluster, id: i32) -> Result<bool> {
    let tree = cluster.json(json!({"prefix": "osd tree"}))?;
    let nodes = ["nodes", "stray"].iter().filter_map(|list| tree[*list].as_array()).flatten();
    Ok(nodes.into_iter().any(|node| node["id"] == id && node["status"] == "up"))
}

/// Whether the OSD with this number is another one than that with this UUID: it got a new disk, or was removed and made again.
pub(super) fn has_other_store(cluster: &mut Cluster, id: i32, uuid: &str) -> Result<bool> {
    Ok(is_other(&cluster.json(json!({"prefix": "osd dump"}))?, id, uuid))
}

/// The number that the cluster has given to the OSD with this UUID.
pub(super) fn number_of(cluster: &mut Cluster, uuid: &str) -> Result<Option<i32>> {
    let dump = cluster.json(json!({"prefix": "osd dump"}))?;
    let found = dump["osds"].as_array().into_iter().flatten().find(|osd| osd["uuid"] == uuid);
    Ok(found.and_then(|osd| i32::try_from(osd["osd"].as_i64()?).ok()))
}

fn is_other(dump: &Value, id: i32, uuid: &str) -> bool {
    let mut osds = dump["osds"].as_array().into_iter().flatten();
    let known =
        osds.find(|osd| osd["osd"] == id).and_then(|osd| osd["uuid"].as_str()).and_then(|uuid| uuid.parse().ok());
    // That of a destroyed OSD is zero.
    known.is_some_and(|known: Uuid| !known.is_zero() && uuid.parse().ok() != Some(known))
}

/// The host on which an OSD runs, if it is not this one. This one may have a folder for it: its disk may have moved.
pub(crate) fn other_host(dir: &ClusterDir, cluster: &mut Cluster, id: i32) -> Result<Option<String>> {
    if process::pid(dir, &Daemon::Osd(id)).is_some() || !is_up(cluster, id)? {
        return Ok(None);
    }
    Ok(other_host_in(&cluster.json(json!({"prefix": "osd find", "id": id.to_string()}))?))
}

/// The host to which the disk of an OSD has moved, even if that is down: it ran there last, and its store is not here.
pub(super) fn moved_to(dir: &ClusterDir, cluster: &mut Cluster, id: i32) -> Result<Option<String>> {
    let osd = Daemon::Osd(id);
    let Some(found) = find(cluster, id)? else { return Ok(None) };
    let is = |uuid: Uuid| found["osd_fsid"] == uuid.to_string();
    let has_store = Superblock::read(&osd_folder::store_of(&dir.data(&osd))).is_ok_and(|store| is(store.uuid));
    let host = other_host_in(&found).filter(|_| !has_store && !is(Uuid::default()));
    if host.is_some() {
        // Or this one has another name now, and a dead disk.
        check_name(dir, cluster)?;
    }
    Ok(host)
}

/// What `osd find` says; `None` if the cluster has no such OSD.
pub(super) fn find(cluster: &mut Cluster, id: i32) -> Result<Option<Value>> {
    unless_absent(cluster.json(json!({"prefix": "osd find", "id": id.to_string()})))
}

/// The answer to a command; `None` if that was refused with `ENOENT`.
pub(super) fn unless_absent(answer: Result<Value>) -> Result<Option<Value>> {
    match answer {
        Err(error) if error.downcast_ref::<Refused>().is_some_and(|refused| refused.errno == errno::ENOENT) => Ok(None),
        found => found.map(Some),
    }
}

/// The host on which an OSD ran last according to `osd find`, if it is not this one.
pub(super) fn other_host_in(found: &Value) -> Option<String> {
    found["host"].as_str().filter(|host| !host.is_empty() && *host != tools::hostname()).map(str::to_owned)
}

/// An OSD whose disk comes from another host belongs to this one from now on.
fn move_here(cluster: &mut Cluster, id: i32, configured: Option<&str>) -> Result<()> {
    let found = cluster.json(json!({"prefix": "osd find", "id": id.to_string()}))?;
    let Some((old, args)) = move_for(&found, configured, &tools::hostname()) else { return Ok(()) };
    // The weight is that of the old place.
    cluster.ask(&json!({"prefix": "osd crush create-or-move", "id": id.to_string(), "weight": 1.0, "args": args}))?;
    say!("osd.{id} has moved here from host {old}");
    Ok(())
}

/// The old bucket and the new location of an OSD that must move, given `osd find` and `crush_location`.
fn move_for<'a>(found: &'a Value, configured: Option<&str>, here: &str) -> Option<(&'a str, Vec<String>)> {
    let old = found["crush_location"]["host"].as_str()?;
    let place = crush::location_of_osd(configured.unwrap_or_default(), here);
    // If it last ran here, an operator has put it where it is.
    let has_stayed = configured.is_some() && found["host"] == here;
    let args = place.iter().map(|(kind, name)| format!("{kind}={name}"));
    (place["host"] != old && !has_stayed).then(|| (old, args.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_removed_osd_is_free_unless_it_contains_its_data() {
        let root = std::env::temp_dir().join(format!("spirula-disk-again-{}", std::process::id()));
        let (dir, osd) = (ClusterDir::host(&root).expect("a path"), Daemon::Osd(3));
        std::fs::create_dir_all(root.join("etc/ceph")).expect("a temporary folder");
        write_file(&dir.conf_file(), "[osd.3]\nbluestore_block_size = 9\n").expect("there is space");
        let data = dir.make_data(&osd).expect("a temporary folder");
        std::fs::write(data.join("uuid"), "old\n").expect("there is space");
        let forget = |uuid| forget_predecessor(&dir, &osd, uuid).map(|()| data.exists()).map_err(|e| e.to_string());
        std::fs::create_dir(data.join("store")).expect("a temporary folder");
        let with_data = [forget("old"), forget("new")];
        std::fs::remove_dir(data.join("store")).expect("it is empty");
        let found = (
            forget("old"),
            forget("new"),
            dir.conf().expect("it can be read").get("osd.3", "bluestore_block_size").is_some(),
        );
        let _ = std::fs::remove_dir_all(&root);
        assert_eq!(with_data[0], Ok(true));
        assert!(with_data[1].as_ref().is_err_and(|why| why.contains("contains the data of the old osd.3")));
        assert_eq!(found, (Ok(true), Ok(false), false));
    }

    #[test]
    fn a_link_to_the_mount_point_of_a_dead_disk_is_removed() {
        let root = std::env::temp_dir().join(format!("spirula-disk-unmounted-{}", std::process::id()));
        let (dir, osd) = (ClusterDir::host(&root).unwrap(), Daemon::Osd(3));
        let (data, mount_point) = (dir.data(&osd), root.join("mnt"));
        for folder in [&root.join("etc/ceph"), &mount_point, data.parent().unwrap()] {
            std::fs::create_dir_all(folder).unwrap();
        }
        write_file(&dir.conf_file(), "").unwrap();
        std::os::unix::fs::symlink(&mount_point, &data).unwrap();
        forget_predecessor(&dir, &osd, "new").unwrap();
        let left = (data.is_symlink(), mount_point.exists());
        let _ = std::fs::remove_dir_all(&root);
        assert_eq!(left, (false, true));
    }

    #[test]
    fn an_osd_from_another_host_moves_to_the_configured_location() {
        let moved = |ran_on: Option<&str>, configured| {
            let found = json!({"host": ran_on, "crush_location": {"host": "a"}});
            move_for(&found, configured, "b").map(|(_, args)| args.join(" "))
        };
        assert_eq!(moved(Some("a"), None).as_deref(), Some("host=b root=default"));
        for ran_on in [Some("a"), None] {
            assert_eq!(moved(ran_on, Some("rack=r2")).as_deref(), Some("host=b rack=r2 root=default"));
        }
        assert_eq!([moved(Some("b"), Some("rack=r2")), moved(Some("a"), Some("host=a"))], [None, None]);
    }

    #[test]
    fn an_old_disk_is_told_from_that_which_its_osd_has_now() {
        let [old, now] = [1, 2].map(|byte| Uuid::from_random([byte; 16]).to_string());
        let dump = json!({"osds": [{"osd": 3, "uuid": now}, {"osd": 4, "uuid": Uuid::default().to_string()}]});
        assert_eq!(
            [(3, &old), (3, &now), (4, &old), (5, &old)].map(|(id, uuid)| is_other(&dump, id, uuid)),
            [true, false, false, false]
        );
    }
}
