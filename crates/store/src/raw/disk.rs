//! System calls for block devices, and for files that serve as such.

#![allow(unsafe_code, reason = "some system calls have no safe interface")]

use std::fs::{File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::device::Access;
use crate::raw::{DeviceError, DiscardUnit};
use crate::superblock::{DYING, DYING_POLL};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Block,
    /// A file that serves as a device.
    File,
}

/// The size of a device or a file. Seeking to the end of a device would take a lock that reads share, and so hold up all of
/// them behind a slow one.
pub fn len(file: &File) -> io::Result<u64> {
    let meta = file.metadata()?;
    if !meta.file_type().is_block_device() {
        return Ok(meta.len());
    }
    let (request, mut len) = (libc::_IOR::<usize>(0x12, 114), 0_u64);
    // SAFETY: this is `BLKGETSIZE64`: the kernel writes a number of 64 bits to `len`, which lives until the call returns. The
    // descriptor is open as long as `file` is.
    match unsafe { libc::ioctl(file.as_raw_fd(), request, &raw mut len) } {
        0 => Ok(len),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Known before the path is opened, because opening a pipe would wait for its other end.
fn kind(path: &Path) -> Result<Kind, DeviceError> {
    match path.metadata().map_err(|e| DeviceError::new(path, e))?.file_type() {
        t if t.is_block_device() => Ok(Kind::Block),
        t if t.is_file() => Ok(Kind::File),
        _ => Err(DeviceError::NoDevice(path.display().to_string())),
    }
}

/// Opens a device for reading, whoever else uses it.
pub fn open_for_reading(path: &Path) -> Result<File, DeviceError> {
    kind(path)?;
    File::open(path).map_err(|e| DeviceError::new(path, e))
}

/// Opens a device for this process alone. The kernel refuses that (O_EXCL) while it is mounted, or part of a RAID or a
/// logical volume; the lock is for files, and keeps udev from probing the device.
pub fn open_exclusively(path: &Path, access: Access) -> Result<(File, Kind), DeviceError> {
    let kind = kind(path)?;
    // Linux may refuse only the first write.
    if access != Access::Read && is_read_only(path) {
        return Err(DeviceError::ReadOnly(path.display().to_string()));
    }
    let give_up = Instant::now() + DYING;
    loop {
        let opened = access.options().custom_flags(libc::O_EXCL).open(path);
        let locked = opened.and_then(|file| match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(ErrorKind::ResourceBusy.into()),
            Err(TryLockError::Error(e)) => Err(e),
        });
        match locked {
            Ok(file) => return Ok((file, kind)),
            Err(e) if e.kind() == ErrorKind::ResourceBusy && Instant::now() < give_up => std::thread::sleep(DYING_POLL),
            Err(e) if e.kind() == ErrorKind::ResourceBusy => {
                return Err(DeviceError::InUse(path.display().to_string()));
            }
            Err(e) => return Err(DeviceError::new(path, e)),
        }
    }
}

/// The kernel's folder for a block device.
fn in_sysfs(path: &Path) -> Option<PathBuf> {
    sysfs_of(&std::fs::metadata(path).ok()?)
}

fn sysfs_of(meta: &Metadata) -> Option<PathBuf> {
    let (major, minor) = (libc::major(meta.rdev()), libc::minor(meta.rdev()));
    meta.file_type().is_block_device().then(|| format!("/sys/dev/block/{major}:{minor}").into())
}

/// What a block device discards only as a whole; `None` if it does not say.
pub fn discard_unit(file: &File) -> Option<DiscardUnit> {
    discard_unit_in(&sysfs_of(&file.metadata().ok()?)?)
}

fn discard_unit_in(sys: &Path) -> Option<DiscardUnit> {
    let number = |name: &str| std::fs::read_to_string(sys.join(name)).ok()?.trim().parse::<u64>().ok();
    // A partition has the queue of its disk.
    let len = number("queue/discard_granularity").or_else(|| number("../queue/discard_granularity"))?;
    (len > 0).then(|| DiscardUnit { len, first: number("discard_alignment").unwrap_or(0) })
}

fn is_read_only(path: &Path) -> bool {
    in_sysfs(path).and_then(|sys| std::fs::read_to_string(sys.join("ro")).ok()).is_some_and(|flag| flag.trim() == "1")
}

/// The numbers of a disk's partitions that the kernel knows, whatever its partition table says now.
pub fn partitions(path: &Path) -> Vec<libc::c_int> {
    numbered_partitions(path).map(|(number, _)| number).collect()
}

/// Their devices.
pub fn partition_paths(path: &Path) -> Vec<PathBuf> {
    numbered_partitions(path).map(|(_, device)| device).collect()
}

fn numbered_partitions(path: &Path) -> impl Iterator<Item = (libc::c_int, PathBuf)> {
    let entries = in_sysfs(path).and_then(|sys| std::fs::read_dir(sys).ok()).into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let number = std::fs::read_to_string(entry.path().join("partition")).ok()?.trim().parse().ok()?;
        Some((number, Path::new("/dev").join(entry.file_name())))
    })
}

/// Makes the kernel forget them, as `partx -d` does.
pub fn remove_partitions(path: &Path) -> io::Result<()> {
    /// `struct blkpg_partition`.
    #[repr(C)]
    struct Partition {
        start_and_length: [libc::c_longlong; 2],
        number: libc::c_int,
        names: [u8; 128],
    }
    /// `struct blkpg_ioctl_arg`.
    #[repr(C)]
    struct Request {
        op: libc::c_int,
        flags: libc::c_int,
        len: libc::c_int,
        partition: *const Partition,
    }
    const BLKPG: u32 = 0x1269;
    const DEL_PARTITION: libc::c_int = 2;
    for number in partitions(path) {
        let (file, partition) = (File::open(path)?, Partition { start_and_length: [0; 2], number, names: [0; 128] });
        let len = size_of::<Partition>() as libc::c_int;
        let request = Request { op: DEL_PARTITION, flags: 0, len, partition: &raw const partition };
        // SAFETY: the kernel reads `request` and the partition to which it points, which have its layouts and live until the
        // call returns. The descriptor is open as long as `file` is.
        if unsafe { libc::ioctl(file.as_raw_fd(), BLKPG as _, &raw const request) } != 0 {
            let e = io::Error::last_os_error();
            return Err(io::Error::new(e.kind(), format!("the kernel does not give up its partition {number}: {e}")));
        }
    }
    Ok(())
}

/// Writes to a block device, and returns once the data, and all that was written with direct I/O before, is on stable
/// storage. `file` must have been opened with O_DIRECT, and all must be aligned.
pub fn write_through(file: &File, mut off: u64, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        let part = libc::iovec { iov_base: data.as_ptr().cast_mut().cast(), iov_len: data.len() };
        // SAFETY: the kernel reads one `iovec` and the `data.len()` bytes to which it points, all of which live until the
        // call returns. The descriptor is open as long as `file` is.
        let written =
            unsafe { libc::pwritev2(file.as_raw_fd(), &raw const part, 1, off.cast_signed(), libc::RWF_DSYNC) };
        match usize::try_from(written) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(n) => (off, data) = (off + n as u64, &data[n..]),
            Err(_) => match io::Error::last_os_error() {
                e if e.kind() == ErrorKind::Interrupted => {}
                e => return Err(e),
            },
        }
    }
    Ok(())
}

/// The smallest unit that a block device can address.
fn sector_size(file: &File) -> io::Result<u64> {
    let mut size: libc::c_uint = 0;
    // SAFETY: the kernel writes an `int` to `size`, which lives until the call returns. The descriptor is open as long as
    // `file` is.
    match unsafe { libc::ioctl(file.as_raw_fd(), libc::BLKSSZGET, &raw mut size) } {
        0 => Ok(size.into()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Discards a range, or the whole sectors in it if those are larger than our blocks; `false` if the device does not support it.
pub fn discard(file: &File, kind: Kind, off: u64, len: u64) -> io::Result<bool> {
    /// `BLKDISCARD`, which has the same number on every architecture that the standard library supports on Linux, except
    /// for some on which the direction bits differ; those answer with ENOTTY.
    const BLKDISCARD: u32 = 0x1277;
    let result = match kind {
        Kind::Block => {
            let sector = sector_size(file)?;
            let (start, end) = (off.next_multiple_of(sector), (off + len) / sector * sector);
            if end <= start {
                return Ok(true);
            }
            let range = [start, end - start];
            // SAFETY: the kernel reads two numbers of 64 bits from `range`, which lives until the call returns. The
            // descriptor is open as long as `file` is.
            unsafe { libc::ioctl(file.as_raw_fd(), BLKDISCARD as _, range.as_ptr()) }
        }
        Kind::File => {
            let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
            // SAFETY: fallocate takes numbers and accesses no memory; the descriptor is open as long as `file` is.
            unsafe { libc::fallocate(file.as_raw_fd(), mode, off.cast_signed(), len.cast_signed()) }
        }
    };
    if result == 0 {
        return Ok(true);
    }
    match io::Error::last_os_error() {
        e if matches!(e.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOTTY | libc::ENOSYS)) => Ok(false),
        e => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_partition_discards_the_units_of_its_disk_at_its_own_offset() {
        let disk = std::env::temp_dir().join(format!("spirula-sysfs-{}", std::process::id()));
        ["queue", "sda1"].iter().for_each(|folder| fs::create_dir_all(disk.join(folder)).unwrap());
        fs::write(disk.join("sda1/discard_alignment"), "3145728\n").unwrap();
        let found = ["0\n", "4194304\n"].map(|granularity| {
            fs::write(disk.join("queue/discard_granularity"), granularity).unwrap();
            [&disk, &disk.join("sda1")].map(|sys| discard_unit_in(sys))
        });
        fs::remove_dir_all(&disk).unwrap();
        assert_eq!(found, [[None, None], [0, 3 << 20].map(|first| Some(DiscardUnit { len: 4 << 20, first }))]);
    }
}
