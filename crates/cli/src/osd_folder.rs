//! Checks a daemon's folder before the daemon starts, and explains what is wrong and what to do.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use store::{DeviceError, KvError, OpenError, Role, Superblock, SuperblockError, WalError};
use types::{Uuid, error_chain};

use crate::dir::{ClusterDir, Daemon};
use crate::read_progress::ReadProgress;

/// The folder of a daemon's store: `store` in the daemon's folder or, if the store is on raw devices, the daemon's folder
/// itself, which has links to them.
pub fn store_of(data: &Path) -> PathBuf {
    if store::is_linked(data) { data.to_owned() } else { data.join("store") }
}

/// What a starting daemon is doing, if it converts a store of an older format. That takes minutes for a large one.
fn conversion(dir: &ClusterDir, daemon: &Daemon) -> Option<String> {
    let bytes = store::converted_bytes(&store_of(&dir.data(daemon)))?;
    Some(match bytes >> 20 {
        0 => format!("{daemon} converts its store to the new format: it checks the old metadata"),
        mib => format!("{daemon} converts its store to the new format: {mib} MiB of metadata are written"),
    })
}

/// The same, or else how far it is if it has gone on reading. After damage it checks all metadata, which can take half an hour
/// on a large hard disk.
pub fn start_progress(dir: &ClusterDir, daemon: &Daemon, reads: Option<&mut ReadProgress>) -> Option<String> {
    conversion(dir, daemon).or_else(|| Some(format!("{daemon} reads its store: {} MiB so far", reads?.advanced()?)))
}

/// The UUID that an OSD's folder names, whatever its store says.
pub(crate) fn written_uuid(data: &Path) -> Option<Uuid> {
    std::fs::read_to_string(data.join("uuid")).ok()?.trim().parse().ok()
}

/// The OSD's UUID, if its folder is usable.
///
/// # Errors
/// What is missing, damaged or belongs to another daemon, and what to do.
pub fn uuid(dir: &ClusterDir, osd: i32) -> Result<Uuid> {
    let daemon = Daemon::Osd(osd);
    let data = dir.data(&daemon);
    let entries = std::fs::read_dir(&data).map_err(|e| match e.kind() {
        ErrorKind::PermissionDenied => {
            anyhow::anyhow!("no permission to read {}: {}", data.display(), owner(&data))
        }
        _ => anyhow::anyhow!("cannot read {}: {e}", data.display()),
    })?;
    if entries.count() == 0 {
        bail!("{} is empty: mount the OSD's disk, or restore the folder; {}", data.display(), replace_osd(dir, osd));
    }
    check_none_hidden(&data)?;
    let store = store_of(&data);
    let superblock = match Superblock::read(&store) {
        Ok(superblock) => Some(superblock),
        // The store does not exist yet, or was moved away. If only its superblock is missing, `Store::mkfs` notices.
        Err(SuperblockError::Missing) => None,
        Err(e) => bail!(why_not_open(&e.into(), dir, &daemon)),
    };
    if let Some(superblock) = &superblock {
        check_owner(dir, &daemon, superblock)?;
    }
    let file = data.join("uuid");
    let written = std::fs::read_to_string(&file).map(|text| text.trim().parse::<Uuid>());
    match (written, superblock) {
        (Ok(Ok(uuid)), _) => Ok(uuid),
        // The superblock has a copy of the UUID.
        (_, Some(superblock)) => Ok(superblock.uuid),
        (Err(e), None) => bail!("cannot read {} ({e}): restore it; {}", file.display(), replace_osd(dir, osd)),
        (Ok(Err(_)), None) => bail!("{} contains no UUID: restore it; {}", file.display(), replace_osd(dir, osd)),
    }
}

/// A `store mkfs` that failed leaves links, which hide the old store when that is moved back.
fn check_none_hidden(data: &Path) -> Result<()> {
    let is_empty = || store::contents(&data.join(Role::Block.link())).is_ok_and(|found| found.may_be_unfinished());
    if store::is_linked(data) && data.join("store/superblock").exists() && is_empty() {
        bail!(
            "{0}/block leads to a device without a store, but {0}/store has one: to use that, delete the links {0}/block*",
            data.display()
        );
    }
    Ok(())
}

/// Checks that a store belongs to this daemon of this cluster.
///
/// # Errors
/// If it belongs to another one.
pub fn check_owner(dir: &ClusterDir, daemon: &Daemon, superblock: &Superblock) -> Result<()> {
    let store = store_of(&dir.data(daemon));
    let fsid = dir.conf()?.get("global", "fsid").unwrap_or_default().to_owned();
    for (key, what, ours) in [("fsid", "cluster", fsid), ("daemon", "daemon", daemon.to_string())] {
        if let Some(theirs) = superblock.meta.get(key).filter(|theirs| **theirs != ours) {
            bail!(
                "the store in {} belongs to {what} {theirs}, not to {ours}: move it back; nothing was changed",
                store.display()
            );
        }
    }
    Ok(())
}

/// Says that a daemon's `store` was a mount point when it was last opened.
const MOUNT_MARK: &str = "store.mounted";

fn is_mount_point(folder: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let device = |path: &Path| std::fs::metadata(path).ok().map(|meta| meta.dev());
    let [own, parent] = [folder, &folder.join("..")].map(|path| (device(path), mount_id(path)));
    own != parent
}

/// A bind mount has a number of its own, even if it is on the same device.
fn mount_id(folder: &Path) -> Option<String> {
    use std::os::fd::AsRawFd;
    let opened = std::fs::File::open(folder).ok()?;
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", opened.as_raw_fd())).ok()?;
    info.lines().find(|line| line.starts_with("mnt_id:")).map(str::to_owned)
}

/// To be called when the store in a daemon's folder is complete. Without the mark, a missing mount goes unnoticed, which is
/// no reason not to start.
pub fn remember_mount(data: &Path) {
    let (mark, store) = (data.join(MOUNT_MARK), data.join("store"));
    let _ = match (store.is_dir() && is_mount_point(&store), mark.exists()) {
        (true, false) => crate::dir::write_file(&mark, "").ok(),
        (false, true) => std::fs::remove_file(&mark).ok(),
        _ => None,
    };
}

/// To be called before an empty store is made in a daemon's folder.
///
/// # Errors
/// If its last one is on a file system that is not mounted now.
pub fn check_mounted(data: &Path) -> Result<()> {
    let store = data.join("store");
    if let Some(to) = std::fs::read_link(&store).ok().filter(|_| !store.exists()) {
        bail!("{} leads to {}, which does not exist: mount its file system", store.display(), to.display());
    }
    if data.join(MOUNT_MARK).exists() && store.is_dir() && !is_mount_point(&store) {
        bail!(
            "nothing is mounted on {}, which had a file system of its own: mount it; only if that is lost, delete {} to begin \
             an empty store",
            store.display(),
            data.join(MOUNT_MARK).display()
        );
    }
    Ok(())
}

const UNREADABLE: &str = "cannot be read or written";
const IF_LOST: &str = "if its disk is lost";

/// Whether a daemon that did not start has said, with [`why_not_open`], that its disk is the reason.
pub fn is_disk_failure(why: &str) -> bool {
    why.contains(UNREADABLE) || why.contains(IF_LOST)
}

/// Why a daemon's store cannot be opened and what to do, on one line.
pub fn why_not_open(error: &OpenError, dir: &ClusterDir, daemon: &Daemon) -> String {
    let data = dir.data(daemon);
    let store = store_of(&data);
    let at = store.display();
    let full = |e: &dyn std::fmt::Display| match std::fs::read_link(data.join("block")) {
        Ok(disk) => format!(
            "{at}: {e}: {} is full, but no data is lost: enlarge it, or save its PGs with `spirula store export`; {}",
            disk.display(),
            replace_store(dir, daemon)
        ),
        Err(_) => format!(
            "{at}: {e}: the file system has no space for what the store must write first; free some or enlarge it, then \
             run `spirula start {daemon} --dir {dir}`"
        ),
    };
    let other = |why: String| {
        // The store's errors keep only the text. `repair` finds nothing if the disk refuses only writes.
        let first = match why.contains(&std::io::Error::from_raw_os_error(libc::EIO).to_string()) {
            true => "the disk is failing, or is a thin volume without space: check `dmesg`; if it has lost data, ",
            false => "",
        };
        format!("{at}: {why}; {first}`spirula store repair --dir {}` says what helps", data.display())
    };
    let io = |e: &std::io::Error| match e.kind() {
        ErrorKind::PermissionDenied => format!("{at}: {e}; {}", owner(&data)),
        ErrorKind::StorageFull => full(e),
        ErrorKind::NotFound => format!("{at}: {e}: restore it, or {}", replace_store(dir, daemon)),
        _ if e.raw_os_error() == Some(libc::EIO) => match std::fs::read_link(data.join("block")) {
            Ok(disk) => format!("{} {UNREADABLE}: {e}{}", disk.display(), replace_disk(dir, daemon)),
            Err(_) => format!("{at} {UNREADABLE}: {e}{}", replace_disk(dir, daemon)),
        },
        _ => other(e.to_string()),
    };
    match error {
        OpenError::Io(e) | OpenError::Superblock(SuperblockError::Io(e)) => io(e),
        OpenError::Kv(e @ KvError::Full(_)) => full(e),
        OpenError::Superblock(SuperblockError::InUse) => {
            format!("{at} is in use: {daemon} is already running, or another program has its store open")
        }
        OpenError::Device(e @ DeviceError::ReadOnly(device)) => {
            format!("{at}: {e}; if nobody has set that on purpose, check `dmesg`, and run `blockdev --setrw {device}`")
        }
        OpenError::Superblock(SuperblockError::Device(DeviceError::Io { device, source }))
            if source.raw_os_error() == Some(libc::EIO) =>
        {
            format!("{device} {UNREADABLE}: {source}{}", replace_disk(dir, daemon))
        }
        // These are no signs of lost data.
        OpenError::Device(e @ DeviceError::InUse(device))
        | OpenError::Superblock(SuperblockError::Device(e @ DeviceError::InUse(device))) => {
            format!("{at}: {e}; `lsblk {device}` and `fuser -v {device}` show who has it")
        }
        OpenError::Device(e @ (DeviceError::UnknownLink(_) | DeviceError::NamedTwice(_))) => format!("{at}: {e}"),
        OpenError::Superblock(SuperblockError::Device(_)) | OpenError::Device(_) => {
            format!("{at}: {}{}", error_chain(error), replace_disk(dir, daemon))
        }
        OpenError::ForeignData(_)
        | OpenError::Superblock(SuperblockError::OtherFormat(_) | SuperblockError::OtherFormatOrDamaged(_)) => {
            format!("{at}: {}", error_chain(error))
        }
        OpenError::Superblock(_)
        | OpenError::MissingSuperblock
        | OpenError::EmptyFile(_)
        | OpenError::TruncatedLog { .. } => {
            format!("{at}: {error}; restore the file, or {}", replace_store(dir, daemon))
        }
        OpenError::Wal(e @ (WalError::Foreign | WalError::OldLog | WalError::OldMetadata)) => {
            format!("{at}: {e}; nothing was changed; put back the right one, or {}", replace_store(dir, daemon))
        }
        _ => other(error_chain(error)),
    }
}

/// What to do if an OSD's disk is lost.
fn replace_disk(dir: &ClusterDir, daemon: &Daemon) -> String {
    match daemon {
        Daemon::Osd(_) if dir.is_host() => format!("; {IF_LOST}: `spirula disk replace {daemon} /dev/…`"),
        Daemon::Osd(id) => format!("; {}", replace_osd(dir, *id)),
        Daemon::Mon(_) => String::new(),
    }
}

/// What to do if a store's files are lost for good.
fn replace_store(dir: &ClusterDir, daemon: &Daemon) -> String {
    match daemon {
        Daemon::Osd(_) if store::is_linked(&dir.data(daemon)) => {
            format!(
                "if no PG needs its data, create an empty store, which recovers from the other OSDs: {}",
                reformat(dir, daemon)
            )
        }
        Daemon::Osd(_) => format!(
            "move {} away and run `spirula start {daemon} --dir {dir}`: it creates an empty store, which recovers from the \
             other OSDs",
            dir.data(daemon).join("store").display()
        ),
        Daemon::Mon(_) => format!(
            "replace the monitor: `spirula rm-mon {daemon} --dir {dir}`, then `spirula add-mon --dir {dir}`; if no other \
             monitor is running, see `spirula mon rebuild --help`"
        ),
    }
}

/// The commands that give an OSD a new store on the raw devices that it has. They lack `--yes`, so that `wipe` first shows
/// what it would erase: after a boot, another disk may have the same name.
fn reformat(dir: &ClusterDir, osd: &Daemon) -> String {
    let data = dir.data(osd);
    let (mut commands, mut options) = (Vec::new(), String::new());
    for (role, option) in [(Role::Block, " --block"), (Role::Db, " --db"), (Role::Wal, " --wal")] {
        let Ok(device) = std::fs::read_link(data.join(role.link())).map(|to| data.join(to)) else { continue };
        commands.push(format!("`spirula store wipe {}`", device.display()));
        // `disk replace` takes the disk without an option.
        let option = if dir.is_host() && role == Role::Block { "" } else { option };
        options += &format!("{option} {}", device.display());
    }
    commands.push(match dir.is_host() {
        true => format!("`spirula disk replace {osd}{options}`"),
        false => format!("`spirula store mkfs --dir {}{options}`", data.display()),
    });
    commands.join(", then ")
}

/// What to do if nothing is left that identifies the OSD.
fn replace_osd(dir: &ClusterDir, osd: i32) -> String {
    format!(
        "if its data is lost, add a new OSD with `spirula add-osd --dir {dir}`, run `ceph osd out {osd}`, and when `ceph \
         osd safe-to-destroy {osd}` agrees, `ceph osd purge {osd} --yes-i-really-mean-it` and delete the folder"
    )
}

/// Who owns a folder, and what to do about it.
fn owner(folder: &Path) -> String {
    use std::os::unix::fs::MetadataExt;
    let Ok(meta) = std::fs::metadata(folder) else { return "ask its owner".to_owned() };
    format!(
        "it belongs to user {} (mode {:o}); start the cluster as that user, or get access with `chown -R` and `chmod -R u+rwX`",
        meta.uid(),
        meta.mode() & 0o777
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_empty_store_is_made_where_a_mount_is_missing() {
        let data = std::env::temp_dir().join(format!("spirula-mount-{}", std::process::id()));
        std::fs::create_dir_all(&data).unwrap();
        std::os::unix::fs::symlink("/proc", data.join("store")).unwrap();
        remember_mount(&data);
        let mounted = check_mounted(&data).is_ok();
        std::fs::remove_file(data.join("store")).unwrap();
        std::fs::create_dir(data.join("store")).unwrap();
        let missing = check_mounted(&data).is_ok();
        // The store was copied there.
        remember_mount(&data);
        let moved = check_mounted(&data).is_ok();
        std::fs::remove_dir_all(&data).unwrap();
        assert_eq!([mounted, missing, moved], [true, false, true]);
    }

    #[test]
    fn a_store_that_a_link_to_an_empty_device_hides_is_named() {
        let root = std::env::temp_dir().join(format!("spirula-hidden-{}", std::process::id()));
        let dir = ClusterDir::new(&root).unwrap();
        let data = dir.make_data(&Daemon::Osd(3)).unwrap();
        std::fs::create_dir(data.join("store")).unwrap();
        std::fs::write(data.join("store/superblock"), "").unwrap();
        std::fs::File::create(root.join("disk")).unwrap().set_len(64 << 20).unwrap();
        std::os::unix::fs::symlink(root.join("disk"), data.join("block")).unwrap();
        let said = uuid(&dir, 3).unwrap_err().to_string();
        std::fs::remove_dir_all(&root).unwrap();
        assert!(said.contains("store has one"), "{said}");
    }

    #[test]
    fn an_io_error_is_blamed_on_the_disk_whichever_part_of_the_store_reports_it() {
        let dir = ClusterDir::new(Path::new("cluster")).unwrap();
        let blames_disk = |error: OpenError| why_not_open(&error, &dir, &Daemon::Osd(3)).contains("check `dmesg`");
        let eio = format!("block: {}", std::io::Error::from_raw_os_error(libc::EIO));
        assert!(blames_disk(std::io::Error::other(eio.clone()).into()));
        assert!(blames_disk(KvError::Db(eio.clone()).into()) && blames_disk(OpenError::Recovery(eio)));
        assert!(!blames_disk(OpenError::BlocksBeyondEnd));
    }

    #[test]
    fn a_faster_device_that_cannot_be_read_is_named_as_failed() {
        let dir = ClusterDir::new(Path::new("cluster")).unwrap();
        let error =
            DeviceError::Io { device: "/dev/fast".into(), source: std::io::Error::from_raw_os_error(libc::EIO) };
        let said = why_not_open(&SuperblockError::from(error).into(), &dir, &Daemon::Osd(3));
        assert!(said.starts_with("/dev/fast ") && is_disk_failure(&said), "{said}");
    }

    #[test]
    fn advice_is_given_once_and_a_needless_link_is_no_reason_to_give_up_an_osd() {
        let dir = ClusterDir::new(Path::new("cluster")).unwrap();
        let said = |error: OpenError| why_not_open(&error, &dir, &Daemon::Osd(3));
        assert_eq!(said(KvError::Damaged(String::new()).into()).matches("store repair").count(), 1);
        assert!(said(DeviceError::UnknownLink("block.db").into()).ends_with("remove the link"));
    }

    #[test]
    fn a_busy_device_is_no_reason_to_give_up_an_osd() {
        let dir = ClusterDir::new(Path::new("cluster")).unwrap();
        let said = why_not_open(&DeviceError::InUse("/dev/fast".into()).into(), &dir, &Daemon::Osd(3));
        assert!(said.ends_with("`fuser -v /dev/fast` show who has it"), "{said}");
    }

    #[test]
    fn the_commands_for_a_new_store_on_raw_devices_are_complete_and_fit_the_kind_of_cluster() {
        let root = std::env::temp_dir().join(format!("spirula-reformat-{}", std::process::id()));
        let advice = |dir: ClusterDir| {
            let data = dir.make_data(&Daemon::Osd(3)).unwrap();
            for (link, device) in [("block", "/dev/slow"), ("block.db", "/dev/fast")] {
                std::os::unix::fs::symlink(device, data.join(link)).unwrap();
            }
            why_not_open(&WalError::OldLog.into(), &dir, &Daemon::Osd(3))
        };
        let (on_host, in_folder) =
            (advice(ClusterDir::host(&root).unwrap()), advice(ClusterDir::new(&root.join("c")).unwrap()));
        std::fs::remove_dir_all(&root).unwrap();
        let wipe = "`spirula store wipe /dev/slow`, then `spirula store wipe /dev/fast`, then `spirula";
        assert!(on_host.ends_with(&format!("{wipe} disk replace osd.3 /dev/slow --db /dev/fast`")), "{on_host}");
        let mkfs = format!("store mkfs --dir {}/c/osd.3 --block /dev/slow --db /dev/fast`", root.display());
        assert!(in_folder.ends_with(&format!("{wipe} {mkfs}")), "{in_folder}");
    }
}
