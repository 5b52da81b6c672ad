//! File systems that copy on write.
//!
//! The store counts on overwriting its free blocks in place. So it turns copy-on-write off for its files on Btrfs. While a
//! snapshot or a reflink copy shares them, overwriting takes new space anyway, on XFS too: such free blocks do not count as
//! available, and while there are any, all free blocks are [returned](crate::holes).

#![allow(unsafe_code, reason = "some system calls have no safe interface")]

use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::atomic::Ordering;

use crate::onode::BLOCK;
use crate::state::Shared;

/// In how many places of `block` sharing is looked for. Listing all of its extents could take minutes.
const SAMPLES: u64 = 128;
/// What `chattr +C` sets.
const FS_NOCOW_FL: libc::c_int = 0x0080_0000;

impl Shared {
    /// Estimates how much of the free space in `block` a snapshot or a copy shares.
    pub fn check_for_snapshots(&self) {
        if self.devices.layout.is_raw() {
            return;
        }
        let alloc = self.read_state().alloc.clone();
        let end = alloc.lock().never_written();
        let samples = (0..SAMPLES).map(|n| end * (2 * n + 1) / (2 * SAMPLES));
        let spare = samples.filter(|block| alloc.lock().is_spare(*block));
        let found = spare.filter(|block| self.devices.block.is_shared(block * BLOCK)).count() as u64;
        // Twice as much, because promising too much makes even deletions wait.
        let bytes = 2 * found * (end * BLOCK / SAMPLES);
        if self.free_in_snapshots.swap(bytes, Ordering::Relaxed) == 0 && bytes > 0 {
            let disk = &self.disk;
            tracing::info!("{disk} shares space with a snapshot or a copy: deleting data that both have frees nothing");
        }
    }
}

/// Turns copy-on-write off for a file on Btrfs, which only works while it is empty.
pub fn turn_off(file: &File) {
    if let Some(flags) = btrfs_flags(file) {
        // SAFETY: the kernel reads an int, which lives until the call returns; the descriptor is open as long as `file` is.
        // A failure is reported by `warn_if_on`.
        unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_SETFLAGS, &(flags | FS_NOCOW_FL)) };
    }
}

/// Warns about a store that an earlier version has created on Btrfs, or that was copied there.
pub fn warn_if_on(dir: &Path) {
    let flags = File::open(dir.join("wal")).ok().and_then(|file| btrfs_flags(&file));
    if flags.is_some_and(|flags| flags & FS_NOCOW_FL == 0) {
        tracing::warn!(
            "{} uses copy-on-write, which is slow and wastes space; see \"File systems\" in docs/OPERATING.md",
            dir.display()
        );
    }
}

/// What `lsattr` shows; `None` on other file systems.
fn btrfs_flags(file: &File) -> Option<libc::c_int> {
    let (mut stat, mut flags) = (MaybeUninit::<libc::statfs>::zeroed(), 0);
    // SAFETY: the kernel writes a `statfs` to `stat`, which consists of integers, and an int to `flags`. The descriptor is open
    // as long as `file` is. (Test: `new_cluster` in tests/clients/file_systems.py.)
    let is_known = unsafe {
        libc::fstatfs(file.as_raw_fd(), stat.as_mut_ptr()) == 0
            && stat.assume_init().f_type as u32 == libc::BTRFS_SUPER_MAGIC as u32
            && libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETFLAGS, &raw mut flags) == 0
    };
    is_known.then_some(flags)
}

/// The kernel's `fiemap`, followed by one `fiemap_extent`.
#[derive(Default)]
#[repr(C)]
struct Fiemap {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
    extent_location: [u64; 5],
    extent_flags: u32,
    extent_reserved: [u32; 3],
}

/// Whether the block at this offset of a file is shared; `false` if the file system does not tell.
pub fn is_shared(file: &File, off: u64) -> bool {
    const FS_IOC_FIEMAP: u32 = 0xc020_660b;
    const FIEMAP_EXTENT_SHARED: u32 = 0x2000;
    let mut map = Fiemap { start: off, length: BLOCK, extent_count: 1, ..Fiemap::default() };
    // SAFETY: the kernel reads the header of `map`, and writes that and at most `extent_count` extents. The descriptor is open
    // as long as `file` is. (Test: `full_with_copy` in tests/clients/file_systems.py.)
    let result = unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP as _, &raw mut map) };
    result == 0 && map.extent_flags & FIEMAP_EXTENT_SHARED != 0
}
