//! The file of an export. It gets its name only when it is complete and durable: its source may be deleted next, and an
//! export that fails must neither destroy the last one nor pass for a whole one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use store::durable;

#[derive(Debug)]
pub struct ExportFile {
    pub file: File,
    path: PathBuf,
    /// Where it is until it is finished; `None` if it is written in place.
    unfinished: Option<PathBuf>,
    may_replace: bool,
}

impl ExportFile {
    /// # Errors
    /// EEXIST if there is such a file, EBUSY if another export is writing it.
    pub fn create_new(path: &Path) -> io::Result<Self> {
        check_absent(path)?;
        Self::beside(path, 0o666, false)
    }

    /// Keeps the mode and owner of an existing file. Links, devices and pipes are written in place, and so are files in
    /// folders that we cannot change.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let Ok(old) = path.symlink_metadata() else { return Self::beside(path, 0o666, true) };
        if old.is_file() {
            // A rename would ignore that it is read-only.
            OpenOptions::new().write(true).open(path)?;
            let like_old = |new: Self| {
                fchown(&new.file, Some(old.uid()), Some(old.gid()))?;
                new.file.set_permissions(old.permissions()).map(|()| new)
            };
            match Self::beside(path, 0o600, true).and_then(like_old) {
                Err(e)
                    if matches!(
                        e.kind(),
                        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::Unsupported
                    ) => {}
                result => return result,
            }
        }
        Ok(Self { file: File::create(path)?, path: path.to_owned(), unfinished: None, may_replace: true })
    }

    fn beside(path: &Path, mode: u32, may_replace: bool) -> io::Result<Self> {
        let unfinished = path.with_added_extension("unfinished");
        if let Ok(other) = OpenOptions::new().append(true).open(&unfinished) {
            lock(&other)?;
            // Its export was killed.
            fs::remove_file(&unfinished)?;
        }
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&unfinished)?;
        lock(&file)?;
        Ok(Self { file, path: path.to_owned(), unfinished: Some(unfinished), may_replace })
    }

    /// # Errors
    /// If the file cannot be synced or renamed.
    pub fn finish(mut self) -> io::Result<()> {
        match self.file.sync_all() {
            // A pipe or a terminal.
            Err(e) if e.kind() == ErrorKind::InvalidInput => {}
            synced => synced?,
        }
        let Some(unfinished) = &self.unfinished else {
            // Through a link, the file may have been created.
            let real = fs::canonicalize(&self.path).ok().filter(|real| real.is_file());
            return real.map_or(Ok(()), |real| durable::sync_parent(&real));
        };
        if !self.may_replace {
            check_absent(&self.path)?;
        }
        match durable::rename(unfinished, &self.path) {
            // The file itself is mounted there, as in a container.
            Err(e) if e.kind() == ErrorKind::ResourceBusy => {
                fs::copy(unfinished, &self.path).and_then(|_| File::open(&self.path)?.sync_all())
            }
            renamed => renamed.map(|()| self.unfinished = None),
        }
    }
}

impl Drop for ExportFile {
    fn drop(&mut self) {
        if let Some(unfinished) = &self.unfinished {
            let _ = fs::remove_file(unfinished);
        }
    }
}

fn check_absent(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok() { Err(io::Error::from_raw_os_error(libc::EEXIST)) } else { Ok(()) }
}

/// EBUSY if another export is writing the file. Not every file system has locks.
fn lock(file: &File) -> io::Result<()> {
    match file.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(io::Error::from_raw_os_error(libc::EBUSY)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn path(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("spirula-export-{name}-{}", std::process::id()))
    }

    #[test]
    fn the_last_export_stays_until_the_next_is_finished_and_passes_on_its_mode() {
        let path = path("again");
        fs::write(&path, "last").unwrap();
        fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).unwrap();
        fs::write(path.with_added_extension("unfinished"), "of a killed export").unwrap();
        let mut export = ExportFile::create(&path).unwrap();
        export.file.write_all(b"next").unwrap();
        assert!(ExportFile::create(&path).is_err_and(|e| e.kind() == ErrorKind::ResourceBusy));
        assert_eq!(fs::read(&path).unwrap(), b"last");
        export.finish().unwrap();
        assert_eq!((fs::read(&path).unwrap(), path.metadata().unwrap().mode() & 0o777), (b"next".to_vec(), 0o640));
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_new_export_does_not_replace_a_file_that_has_appeared_meanwhile() {
        let path = path("new");
        let export = ExportFile::create_new(&path).unwrap();
        fs::write(&path, "other").unwrap();
        assert!(export.finish().is_err() && !path.with_added_extension("unfinished").exists());
        assert_eq!(fs::read(&path).unwrap(), b"other");
        fs::remove_file(path).unwrap();
    }
}
