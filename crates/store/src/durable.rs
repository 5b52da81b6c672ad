//! Changes of folders that survive a power failure. Syncing a file does not sync its name.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

/// Makes the creation or removal of `path` durable, unless its folder may not be read or its file system syncs no folders.
///
/// # Errors
/// Those of the disk.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    sync(path.parent().unwrap_or(&path))
}

/// Makes a folder durable that somebody may just have copied or moved there: the files directly in it, and its name. If that is
/// a link, then its real name as well. Links in it are not followed: they may lead to a disk that hangs.
///
/// # Errors
/// Those of the disk.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    let if_possible = |synced: io::Result<()>| match synced {
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::ReadOnlyFilesystem) => Ok(()),
        synced => synced,
    };
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type().is_ok_and(|kind| kind.is_file()) {
            if_possible(sync(&entry.path()))?;
        }
    }
    if_possible(sync(path))?;
    if_possible(sync_parent(&fs::canonicalize(path)?))?;
    if path.is_symlink() { if_possible(sync_parent(path)) } else { Ok(()) }
}

fn sync(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match File::open(path).and_then(|file| file.sync_all()) {
        Err(e) if matches!(e.kind(), PermissionDenied | InvalidInput | Unsupported) => Ok(()),
        synced => synced,
    }
}

/// # Errors
/// As [`fs::create_dir_all`].
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let new = path.ancestors().take_while(|folder| !folder.exists()).count();
    fs::create_dir_all(&path)?;
    path.ancestors().take(new).try_for_each(sync_parent)
}

/// Gives a file the owner of the one that it will replace, as far as we may: its owner must still be able to use it after
/// `sudo`.
pub fn inherit_owner(new: &File, old: &Path) {
    if let Ok(old) = fs::metadata(old) {
        let _ = fchown(new, Some(old.uid()), Some(old.gid())).or_else(|_| fchown(new, None, Some(old.gid())));
    }
}

/// The same with its mode.
pub(crate) fn inherit_access(new: &File, old: &Path) {
    inherit_owner(new, old);
    if let Ok(old) = fs::metadata(old) {
        let _ = new.set_permissions(old.permissions());
    }
}

/// Makes the new name durable.
///
/// # Errors
/// As [`fs::rename`].
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}
