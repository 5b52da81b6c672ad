//! The file system that holds a store: how much space it has, and what happens when a write finds it full.
//!
//! Transactions are accepted before their space is allocated, and others write to the same file system. So an accepted
//! write may find it full, and the store could not continue after an error. Therefore
//!
//! - such writes get the space of free blocks in the file `block`;
//! - a file `reserve` holds back more space, which is released piece by piece;
//! - once that is used up, writes wait until somebody frees space. Until then the volume [is full](Volume::is_full), and
//!   nothing more is accepted.

#![allow(unsafe_code, reason = "some system calls have no safe interface")]

use std::fmt;
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::alloc::Run;
use crate::device::{BlockDevice, is_full};
use crate::holes::SpareBlocks;

/// What a store needs to know about a file system.
pub trait FileSystem: Send + Sync + fmt::Debug {
    /// Free and total bytes.
    fn space(&self) -> io::Result<(u64, u64)>;
    /// Sets the size of the reserve. If there is too little space, it may end up smaller.
    fn set_reserve(&self, bytes: u64) -> io::Result<()>;
    fn reserve(&self) -> u64;
    /// How long these figures may be cached. A disk cannot fill up the reserve in this time.
    fn max_age(&self) -> Duration {
        Duration::from_millis(50)
    }
}

/// Who else uses the free space.
#[derive(Clone, Default)]
pub enum Share {
    /// Nobody else: the total is the size of the file system.
    #[default]
    Exclusive,
    /// This many stores at the moment, including this one.
    Shared(Arc<dyn Fn() -> u64 + Send + Sync>),
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exclusive => f.write_str("Exclusive"),
            Self::Shared(stores) => write!(f, "Shared({})", stores()),
        }
    }
}

/// The space available to a store, and what it uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeSpace {
    /// The store's share of the free space, minus what the reserve still lacks.
    pub free: u64,
    /// The most that the store could use.
    pub total: u64,
    /// What its files occupy: object data, and metadata that is allocated in `kv` but not on the file system.
    pub data: u64,
    pub metadata_to_come: u64,
}

impl VolumeSpace {
    /// What is left for data if so many bytes are in use. Free blocks that have been written before need no new space on
    /// the file system.
    pub fn left(&self, used: u64) -> u64 {
        (self.free + self.data).saturating_sub(used + self.metadata_to_come)
    }
}

const SHARERS_FRESH: Duration = Duration::from_secs(5);
/// How often a waiting write is retried.
const RETRY: Duration = Duration::from_millis(100);
const COMPLAIN_EVERY: Duration = Duration::from_secs(60);
/// How often a write releases spare blocks before it turns to the reserve. They free nothing if a snapshot has them.
const SPARE_TRIES: u32 = 4;
/// The reserve gets no further ones for so long then.
const RETRY_SPARE: Duration = Duration::from_secs(600);
/// The reserve is released in pieces of at least this size, …
const PIECE: u64 = 1 << 20;
/// … and only kept when so little is free that others might use it all up before the next check.
const PLENTY: u64 = 8 << 30;
/// On a small file system, which several stores may share, no reserve exceeds this fraction.
const SMALL_PART: u64 = 32;

#[derive(Debug, Default)]
struct Known {
    space: Option<(Instant, VolumeSpace)>,
    /// When the stores that share the file system were counted, and their number.
    stores: Option<(Instant, u64)>,
    complained: Option<Instant>,
    /// When spare blocks were last released for the reserve in vain.
    spare_gained_nothing: Option<Instant>,
}

/// See the module documentation.
#[derive(Debug)]
pub struct Volume {
    /// `None`: space is unlimited.
    below: Option<Arc<dyn FileSystem>>,
    share: Mutex<Share>,
    known: Mutex<Known>,
    /// The intended size of the reserve.
    reserve: Mutex<u64>,
    spare: Mutex<Option<SpareBlocks>>,
    /// The store is open: writes wait for space instead of failing.
    waits: AtomicBool,
    /// The number of writes that are waiting.
    waiting: AtomicU32,
    stopped: Condvar,
}

fn locked<T>(m: &Mutex<T>) -> MutexGuard<'_, T> {
    m.lock().unwrap_or_else(|p| p.into_inner())
}

impl Volume {
    pub fn new(below: Option<Arc<dyn FileSystem>>) -> Arc<Self> {
        Arc::new(Self {
            below,
            share: Mutex::default(),
            known: Mutex::default(),
            reserve: Mutex::default(),
            spare: Mutex::default(),
            waits: AtomicBool::new(false),
            waiting: AtomicU32::new(0),
            stopped: Condvar::new(),
        })
    }

    /// Sets how the store shares free space, and the size of its reserve.
    pub fn configure(&self, share: Share, reserve: u64) {
        *locked(&self.share) = share;
        *locked(&self.reserve) = reserve;
        locked(&self.known).stores = None;
        self.count_sharers();
    }

    /// Counts the stores that share the free space, unless that was done recently. It may read from other disks, so it must
    /// not be called where a client waits.
    pub fn count_sharers(&self) {
        if locked(&self.known).stores.is_some_and(|(at, _)| at.elapsed() < SHARERS_FRESH) {
            return;
        }
        let Share::Shared(count) = locked(&self.share).clone() else { return };
        let stores = count().max(1);
        locked(&self.known).stores = Some((Instant::now(), stores));
    }

    /// Lets writes use the space of these blocks.
    pub(crate) fn set_spare(&self, spare: Option<SpareBlocks>) {
        *locked(&self.spare) = spare;
    }

    /// The size of the file system, if it reports one.
    pub(crate) fn size(&self) -> Option<u64> {
        Some(self.below.as_ref()?.space().ok()?.1).filter(|size| *size > 0)
    }

    /// Whether the file system has less than this free.
    pub(crate) fn has_less_than(&self, bytes: u64) -> bool {
        self.below.as_ref().is_some_and(|below| below.space().is_ok_and(|(free, _)| free < bytes))
    }

    /// Sets whether writes wait for space.
    pub fn set_waits_for_space(&self, waits: bool) {
        // Under the lock that waiting writes hold while they check.
        let _known = locked(&self.known);
        self.waits.store(waits, Ordering::Relaxed);
        self.stopped.notify_all();
    }

    /// The space for a store with these files; `None` if it is unlimited or unknown.
    pub fn space(&self, block: &dyn BlockDevice, wal: &dyn BlockDevice, kv: &dyn BlockDevice) -> Option<VolumeSpace> {
        let below = self.below.as_ref()?;
        let mut known = locked(&self.known);
        if let Some((at, space)) = known.space
            && at.elapsed() < below.max_age()
        {
            return Some(space);
        }
        // Some file systems do not report their size.
        let (free, size) = below.space().ok().filter(|(_, size)| *size > 0)?;
        let reserve = below.reserve();
        let missing = self.wanted_reserve(free, size).saturating_sub(reserve);
        let (data, metadata) = (block.allocated(), kv.allocated());
        let mut space = VolumeSpace {
            free: free.saturating_sub(missing),
            total: size,
            data,
            metadata_to_come: kv.len().saturating_sub(metadata),
        };
        if let Some((_, stores)) = known.stores {
            space.free = (free / stores).saturating_sub(missing);
            space.total = data + metadata + wal.allocated() + reserve + free / stores;
        }
        known.space = Some((Instant::now(), space));
        Some(space)
    }

    /// Whether writes are waiting for space.
    pub fn is_full(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    fn wanted_reserve(&self, free: u64, size: u64) -> u64 {
        if free < PLENTY { (*locked(&self.reserve)).min(size / SMALL_PART) } else { 0 }
    }

    /// Refills the reserve as far as there is space again, on the file system or in spare blocks.
    pub fn refill(&self) {
        let Some(below) = &self.below else { return };
        let Ok((free, size)) = below.space() else { return };
        let (wanted, has) = (self.wanted_reserve(free, size), below.reserve());
        if wanted <= has || self.is_full() {
            return;
        }
        // Leaves some space free: a write may be about to need it.
        if free / 2 > wanted - has {
            // If this fails, a later call tries again.
            let _ = below.set_reserve(wanted);
        } else if locked(&self.known).spare_gained_nothing.is_none_or(|at| at.elapsed() > RETRY_SPARE)
            && self.use_spare(wanted - has)
        {
            // Merges of metadata count on the reserve, but not on spare blocks.
            let gained = below.space().map_or(0, |(now, _)| now.saturating_sub(free));
            if gained == 0 || below.set_reserve(wanted.min(has + gained)).is_err() {
                locked(&self.known).spare_gained_nothing = Some(Instant::now());
            }
        }
    }

    /// Releases some spare blocks for a write; `false` if there are none.
    fn use_spare(&self, bytes: u64) -> bool {
        let released = locked(&self.spare).as_mut().is_some_and(|spare| spare.release(bytes));
        locked(&self.known).space = None;
        released
    }

    /// Releases some of the reserve for a write; `false` if there is none left.
    fn use_reserve(&self, bytes: u64) -> bool {
        let Some(below) = &self.below else { return false };
        let mut known = locked(&self.known);
        known.space = None;
        let reserve = below.reserve();
        // Twice the size, since the next write will need some too. At least one piece, even for a write of 0 bytes such
        // as a new length: otherwise it would be retried forever.
        let less = reserve.saturating_sub((2 * bytes.max(1)).next_multiple_of(PIECE));
        reserve > 0 && below.set_reserve(less).is_ok()
    }

    /// Waits for a moment; `false` if writes no longer wait.
    fn wait(&self) -> bool {
        let mut known = locked(&self.known);
        known.space = None;
        if !self.waits.load(Ordering::Relaxed) {
            return false;
        }
        if known.complained.is_none_or(|at| at.elapsed() > COMPLAIN_EVERY) {
            known.complained = Some(Instant::now());
            tracing::error!("the file system is full and the reserve is used up: writes wait until space is freed");
        }
        drop(self.stopped.wait_timeout(known, RETRY));
        self.waits.load(Ordering::Relaxed)
    }

    fn write(&self, bytes: u64, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let (mut waiting, mut spare_tries) = (None, 0);
        loop {
            match write() {
                Err(e) if is_full(&e) => {
                    // The reserve last: it works on any file system.
                    if spare_tries < SPARE_TRIES && self.use_spare(bytes) {
                        spare_tries += 1;
                        continue;
                    }
                    if self.use_reserve(bytes) {
                        continue;
                    }
                    spare_tries = 0;
                    waiting.get_or_insert_with(|| Waiting::new(&self.waiting));
                    if !self.wait() {
                        return Err(e);
                    }
                }
                other => return other,
            }
        }
    }
}

/// Counts a waiting write until it is dropped.
struct Waiting<'a>(&'a AtomicU32);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicU32) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A device whose writes wait for space instead of failing.
#[derive(Debug)]
pub struct WaitForSpace {
    pub below: Arc<dyn BlockDevice>,
    pub volume: Arc<Volume>,
}

impl BlockDevice for WaitForSpace {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.below.read_at(off, buf)
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.volume.write(data.len() as u64, || self.below.write_at(off, data))
    }

    fn write_parts_at(&self, off: u64, parts: &[&[u8]]) -> io::Result<()> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.volume.write(bytes, || self.below.write_parts_at(off, parts))
    }

    fn write_direct_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.volume.write(data.len() as u64, || self.below.write_direct_at(off, data))
    }

    fn write_direct_parts_at(&self, off: u64, parts: &[&[u8]]) -> io::Result<()> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.volume.write(bytes, || self.below.write_direct_parts_at(off, parts))
    }

    fn write_cached_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.volume.write(data.len() as u64, || self.below.write_cached_at(off, data))
    }

    fn punch_hole(&self, off: u64, len: u64) -> io::Result<bool> {
        self.below.punch_hole(off, len)
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        self.below.data_ranges()
    }

    fn is_shared(&self, off: u64) -> bool {
        self.below.is_shared(off)
    }

    fn start_writing_out(&self, off: u64, len: u64) {
        self.below.start_writing_out(off, len);
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn len(&self) -> u64 {
        self.below.len()
    }

    fn allocated(&self) -> u64 {
        self.below.allocated()
    }

    fn room_to_grow(&self) -> Option<u64> {
        let below = self.volume.below.as_ref()?;
        let (free, _) = below.space().ok().filter(|(_, size)| *size > 0)?;
        // The other half is for writes that were accepted.
        Some(free + below.reserve() / 2)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.volume.write(0, || self.below.set_len(len))
    }

    fn read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        self.below.read_onto(off, n, out)
    }

    fn read_from_disk(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        self.below.read_from_disk(off, n, out)
    }

    fn read_together(&self, runs: &[Run], depth: usize) -> io::Result<Option<Bytes>> {
        self.below.read_together(runs, depth)
    }

    fn tells_cached(&self) -> bool {
        self.below.tells_cached()
    }

    fn in_page_cache(&self, off: u64, n: usize) -> bool {
        self.below.in_page_cache(off, n)
    }

    fn file(&self) -> Option<&File> {
        self.below.file()
    }

    fn try_read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        self.below.try_read_onto(off, n, out)
    }

    fn start_reading(&self, off: u64, n: usize) {
        self.below.start_reading(off, n);
    }

    fn drop_cached(&self, off: u64, len: u64) {
        self.below.drop_cached(off, len);
    }
}

/// The file system of a folder.
#[derive(Debug)]
pub struct FolderVolume {
    folder: File,
    path: PathBuf,
}

/// The name of the reserve's file, which has no contents.
const RESERVE: &str = "reserve";
/// The unit in which POSIX counts the space of a file, regardless of the block size.
const STAT_BLOCK: u64 = 512;

impl FolderVolume {
    pub fn open(folder: &Path) -> io::Result<Self> {
        Ok(Self { folder: File::open(folder)?, path: folder.join(RESERVE) })
    }
}

impl FileSystem for FolderVolume {
    fn space(&self) -> io::Result<(u64, u64)> {
        space(&self.folder)
    }

    fn set_reserve(&self, bytes: u64) -> io::Result<()> {
        if bytes == 0 {
            return std::fs::remove_file(&self.path);
        }
        let file = File::options().write(true).create(true).truncate(false).open(&self.path)?;
        if reserved(&file.metadata()?) > bytes {
            return file.set_len(bytes);
        }
        // SAFETY: fallocate takes numbers and accesses no memory; the descriptor is open as long as `file` is.
        let result = unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, bytes.cast_signed()) };
        match result {
            0 => Ok(()),
            _ => {
                let error = io::Error::last_os_error();
                // A partial reserve is useful, but the file's length must not exceed its allocated space.
                let _ = file.set_len(allocated(&file));
                Err(error)
            }
        }
    }

    fn reserve(&self) -> u64 {
        std::fs::metadata(&self.path).map_or(0, |m| reserved(&m))
    }
}

/// How much a reserve holds back. One that was copied as a sparse file has only its length.
fn reserved(file: &Metadata) -> u64 {
    file.len().min(file.blocks() * STAT_BLOCK)
}

/// Free and total bytes of the file system that a file or folder is on.
///
/// # Errors
/// If the system cannot tell.
pub fn space(file: &File) -> io::Result<(u64, u64)> {
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: the kernel writes a `statvfs` to `stat`, which has space for one; the descriptor is open as long as `file`
    // is.
    if unsafe { libc::fstatvfs(file.as_raw_fd(), stat.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: it consists of integers, for which zeros are valid.
    let stat = unsafe { stat.assume_init() };
    let unit = stat.f_frsize;
    Ok((stat.f_bavail * unit, stat.f_blocks * unit))
}

/// The disk space that a file occupies.
pub fn allocated(file: &File) -> u64 {
    file.metadata().map_or(0, |m| m.blocks() * STAT_BLOCK)
}

/// The ranges between the holes of a file; `None` if its file system does not tell them.
pub fn data_ranges(file: &File) -> Option<Vec<Range<u64>>> {
    let seek = |from: u64, whence: libc::c_int| {
        // SAFETY: lseek takes numbers and accesses no memory; the descriptor is open as long as `file` is.
        let found = unsafe { libc::lseek(file.as_raw_fd(), from.cast_signed(), whence) };
        u64::try_from(found).map_err(|_| io::Error::last_os_error())
    };
    let (mut ranges, mut end, len) = (Vec::new(), 0, file.metadata().ok()?.len());
    loop {
        let start = match seek(end, libc::SEEK_DATA) {
            Ok(start) => start,
            Err(e) => return (e.raw_os_error() == Some(libc::ENXIO)).then_some(ranges),
        };
        // A file system that does not know calls all of it data.
        end = seek(start, libc::SEEK_HOLE).ok().filter(|end| *end > start && end - start < len)?;
        ranges.push(start..end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file system without free space except its reserve.
    #[derive(Debug)]
    struct Full(Mutex<u64>);

    impl FileSystem for Full {
        fn space(&self) -> io::Result<(u64, u64)> {
            Ok((0, 1 << 30))
        }

        fn set_reserve(&self, bytes: u64) -> io::Result<()> {
            *locked(&self.0) = bytes;
            Ok(())
        }

        fn reserve(&self) -> u64 {
            *locked(&self.0)
        }
    }

    #[test]
    fn holes_in_a_real_file_free_its_space_and_are_found_again() {
        let path = std::env::temp_dir().join(format!("spirula-holes-{}", std::process::id()));
        let file = crate::FileDevice::open(&path, true).unwrap();
        std::fs::remove_file(&path).unwrap();
        file.set_len(100 * PIECE).unwrap();
        assert_eq!(file.data_ranges(), Some(vec![]));
        file.write_at(2 * PIECE, &vec![7; 8 * PIECE as usize]).unwrap();
        assert!(file.punch_hole(4 * PIECE, 4 * PIECE).unwrap());
        assert_eq!(file.data_ranges(), Some(vec![2 * PIECE..4 * PIECE, 8 * PIECE..10 * PIECE]));
        assert_eq!(file.allocated() / PIECE, 4);
    }

    #[test]
    fn a_reserve_that_was_copied_as_a_sparse_file_is_allocated_again() {
        let folder = std::env::temp_dir().join(format!("spirula-sparse-reserve-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let file = File::create(folder.join(RESERVE)).unwrap();
        file.set_len(8 * PIECE).unwrap();
        let below = FolderVolume::open(&folder).unwrap();
        let before = below.reserve();
        below.set_reserve(4 * PIECE).unwrap();
        let after = [below.reserve(), allocated(&file)];
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!((before, after.map(|bytes| bytes / PIECE)), (0, [4, 4]));
    }

    #[test]
    fn asking_for_the_space_does_not_count_the_stores_that_share_it() {
        let volume = Volume::new(Some(Arc::new(Full(Mutex::new(0)))));
        let counted = Arc::new(AtomicU32::new(0));
        let counter = counted.clone();
        volume.configure(Share::Shared(Arc::new(move || counter.fetch_add(1, Ordering::Relaxed).into())), 0);
        locked(&volume.known).stores = Instant::now().checked_sub(2 * SHARERS_FRESH).map(|long_ago| (long_ago, 1));
        let path = std::env::temp_dir().join(format!("spirula-sharers-{}", std::process::id()));
        let file = crate::FileDevice::open(&path, true).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(volume.space(&file, &file, &file).is_some());
        assert_eq!(counted.load(Ordering::Relaxed), 1);
        (0..2).for_each(|_| volume.count_sharers());
        assert_eq!(counted.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn on_a_full_file_system_the_reserve_makes_room_for_writes_of_any_length() {
        for (bytes, left) in [(0, 7), (1, 7), (2 * PIECE, 4), (100 * PIECE, 0)] {
            let below = Arc::new(Full(Mutex::new(8 * PIECE)));
            let volume = Volume::new(Some(below.clone()));
            let mut tries = 0;
            let written = volume.write(bytes, || {
                tries += 1;
                assert!(tries < 3, "a write of {bytes} bytes is tried again though nothing was given up for it");
                if below.reserve() == 8 * PIECE { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
            });
            assert_eq!((written.is_ok(), below.reserve()), (true, left * PIECE), "{bytes} bytes");
        }
    }
}
