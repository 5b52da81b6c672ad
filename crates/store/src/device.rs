//! The devices below the store: ranges of bytes that are durable once synced.
//!
//! A write that is not followed by a successful `sync` of the same device may be lost, entirely or in units of 4 KiB.
//! The store assumes nothing else. What a write beyond the end leaves out, and what a greater length reveals, is zeros.

#![allow(unsafe_code, reason = "some system calls have no safe interface")]

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use os::{DeviceSpace, FasterDevices};

use crate::aligned::{ALIGN, AlignedBuf, is_aligned};
use crate::alloc::Run;
use crate::cache_guard::CacheGuard;
use crate::cow;
use crate::onode::BLOCK;
use crate::raw::{DeviceError, DiscardUnit, Segments, disk};
use crate::ring_batch;
use crate::volume::{self, FolderVolume, Volume, WaitForSpace};

/// How often something is read before it counts as damaged.
const READ_TRIES: usize = 3;

/// Whether a write has failed for lack of space.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Reads until that succeeds, at most [`READ_TRIES`] times. `drop_cached` makes the next attempt go to the disk.
pub fn read_repeatedly<T, E>(mut read: impl FnMut() -> Result<T, E>, drop_cached: impl Fn()) -> Result<T, E> {
    (1..READ_TRIES).fold(read(), |found, _| {
        found.or_else(|_| {
            drop_cached();
            read()
        })
    })
}

/// Reads these runs of blocks [repeatedly](read_repeatedly), until `verified` accepts them.
pub fn read_runs<T>(
    device: &dyn BlockDevice,
    runs: &[Run],
    verified: impl Fn(Vec<u8>) -> io::Result<T>,
) -> io::Result<T> {
    let read = || {
        let mut data = Vec::new();
        runs.iter().try_for_each(|(first, n)| device.read_onto(first * BLOCK, (n * BLOCK) as usize, &mut data))?;
        verified(data)
    };
    read_repeatedly(read, || runs.iter().for_each(|(first, n)| device.drop_cached(first * BLOCK, n * BLOCK)))
}

/// A file or a disk. All calls block; the store makes the slow ones on its own threads.
pub trait BlockDevice: Send + Sync + fmt::Debug {
    /// Fills `buf`. Reading beyond the end is an error.
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()>;
    /// Writing beyond the end extends the device.
    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()>;
    /// As one `write_at` of all parts, one after the other.
    fn write_parts_at(&self, off: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_at(off, &parts.concat())
    }
    /// As `write_at`, for data that is unlikely to be read again soon. Offset and length must be multiples of 4 KiB; if
    /// `data` is aligned in memory as well, nothing is copied.
    fn write_direct_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.write_at(off, data)
    }
    /// As one `write_direct_at` of all parts, one after the other.
    fn write_direct_parts_at(&self, off: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_direct_at(off, &parts.concat())
    }
    /// As `write_at`, for large data that may be read again soon: it stays in the page cache if later reads can find it
    /// there.
    fn write_cached_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.write_at(off, data)
    }
    /// As `write_direct_at`, and returns `true` if the data is on stable storage already, without a `sync`. That is faster
    /// where a sync would wait for other data on the device as well.
    fn write_through_at(&self, off: u64, data: &[u8]) -> io::Result<bool> {
        self.write_direct_at(off, data).map(|()| false)
    }
    /// Tells the device that a range will not be read before it is written again. Returns `false` if it has no use for
    /// that.
    fn discard(&self, _off: u64, _len: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// The unit in which the device frees space. A discard frees only the units that it covers completely.
    fn discard_unit(&self) -> DiscardUnit {
        DiscardUnit::default()
    }
    /// Returns the space of a range of a file to the file system; `false` if that is not supported.
    fn punch_hole(&self, _off: u64, _len: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// The ranges between the holes of a file, in order; `None` if they are unknown.
    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        None
    }
    /// Whether the block at this offset of a file shares its space with a snapshot or another file.
    fn is_shared(&self, _off: u64) -> bool {
        false
    }
    /// Begins to write out what the page cache holds of a range, so that the next sync has less to do.
    fn start_writing_out(&self, _off: u64, _len: u64) {}
    /// Returns once everything written is on stable storage.
    fn sync(&self) -> io::Result<()>;
    fn len(&self) -> u64;
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Fails if it is a disk that has become smaller since it was opened.
    fn check_size(&self) -> io::Result<()> {
        Ok(())
    }
    /// The space that it occupies: less than its length if it is sparse.
    fn allocated(&self) -> u64 {
        self.len()
    }
    /// It takes and gives back space in steps of this size, so the rest of the last one is there even if it cannot grow.
    fn step(&self) -> u64 {
        1
    }
    /// How much more it can occupy; `None` if that is unknown, or there is no limit.
    fn room_to_grow(&self) -> Option<u64> {
        None
    }
    /// Extends the device with zeros, or truncates it.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Appends `n` bytes to `out`, or nothing on an error. Large reads may bypass the cache.
    fn read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let start = out.len();
        out.resize(start + n, 0);
        let read = self.read_at(off, &mut out[start..]);
        if read.is_err() {
            out.truncate(start);
        }
        read
    }
    /// As `read_onto`, always bypassing the cache.
    fn read_from_disk(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        self.read_onto(off, n, out)
    }
    /// As `read_from_disk` of each run of blocks, with `depth` in flight; `None` if the device cannot do that.
    fn read_together(&self, _runs: &[Run], _depth: usize) -> io::Result<Option<Bytes>> {
        Ok(None)
    }
    /// Whether [`Self::in_page_cache`] can tell.
    fn tells_cached(&self) -> bool {
        false
    }
    /// Whether the page cache is known to hold all of a range.
    fn in_page_cache(&self, _off: u64, _n: usize) -> bool {
        false
    }
    /// The file to read from with io_uring, if it is one.
    fn file(&self) -> Option<&File> {
        None
    }
    /// As `read_onto`, but returns `false` instead of waiting for the disk.
    fn try_read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        self.read_onto(off, n, out).map(|()| true)
    }
    /// Begins to read a range into the page cache, without waiting for it. Only a hint.
    fn start_reading(&self, _off: u64, _n: usize) {}
    /// Drops what the page cache has read of a range. If the disk has returned wrong data, another read would get the same.
    fn drop_cached(&self, _off: u64, _len: u64) {}
}

/// The devices of one store.
#[derive(Debug, Clone)]
pub struct Devices {
    /// Object data, in blocks of 4 KiB.
    pub block: Arc<dyn BlockDevice>,
    /// The write-ahead log.
    pub wal: Arc<dyn BlockDevice>,
    /// The checkpointed metadata.
    pub kv: Arc<dyn BlockDevice>,
    /// The file system that they are on.
    pub(crate) volume: Arc<Volume>,
    pub(crate) layout: Layout,
}

/// What `block` contains besides object data.
#[derive(Debug, Clone)]
pub(crate) enum Layout {
    /// Nothing: log and metadata are in files of their own.
    Files,
    /// Superblocks, and what has no device of its own.
    Raw(Arc<Segments>),
    /// The same, while the store is only looked at: these blocks.
    Reserved(Vec<Range<u64>>),
}

impl Layout {
    /// The blocks of `block` that hold no object data.
    pub fn reserved(&self) -> Vec<Range<u64>> {
        match self {
            Self::Files => Vec::new(),
            Self::Raw(segments) => segments.reserved(),
            Self::Reserved(blocks) => blocks.clone(),
        }
    }

    /// How many blocks [`Self::reserved`] has.
    pub fn reserved_blocks(&self) -> u64 {
        match self {
            Self::Files => 0,
            Self::Raw(segments) => segments.reserved_blocks(),
            Self::Reserved(blocks) => blocks.iter().map(|blocks| blocks.end - blocks.start).sum(),
        }
    }

    /// The space on a device that only has metadata; none if there is no such device.
    pub fn db_space(&self) -> DeviceSpace {
        if let Self::Raw(segments) = self { segments.db_space().unwrap_or_default() } else { DeviceSpace::default() }
    }

    pub fn faster_devices(&self) -> FasterDevices {
        let Self::Raw(segments) = self else { return FasterDevices::default() };
        let db = segments.db_space();
        FasterDevices { db, wal: segments.wal_space(), spilled: db.map_or(0, |_| segments.allocated()) }
    }

    /// See [`Segments::move_back`].
    pub fn move_metadata_back(&self) -> io::Result<bool> {
        if let Self::Raw(segments) = self { segments.move_back() } else { Ok(false) }
    }

    /// Whether free space is so scattered that metadata may soon find none.
    pub fn is_fragmented(&self) -> bool {
        matches!(self, Self::Raw(segments) if segments.is_fragmented())
    }

    /// Records that object data has left these blocks, and that nothing durable refers to them.
    pub fn note_freed(&self, runs: &[Run]) {
        if let Self::Raw(segments) = self {
            segments.note_freed(runs);
        }
    }

    pub fn is_raw(&self) -> bool {
        !matches!(self, Self::Files)
    }
}

/// What is done with a file or device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Works on a file system or device that is read-only, too.
    Read,
    Write,
    /// As `Write`, and creates a file that is missing.
    Create,
}

impl Access {
    pub(crate) fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(self != Self::Read).create(self == Self::Create).truncate(false);
        options
    }
}

impl Devices {
    pub(crate) fn open_files(dir: &Path, access: Access) -> io::Result<Self> {
        let volume = Volume::new(Some(Arc::new(FolderVolume::open(dir)?)));
        let open = |name: &str| -> io::Result<Arc<dyn BlockDevice>> {
            let file = FileDevice::open_for(&dir.join(name), access);
            let below = Arc::new(file.map_err(|e| io::Error::new(e.kind(), format!("`{name}`: {e}")))?);
            Ok(Arc::new(WaitForSpace { below, volume: volume.clone() }))
        };
        let (block, wal, kv) = (open("block")?, open("wal")?, open("kv")?);
        Ok(Self { block, wal, kv, volume: volume.clone(), layout: Layout::Files })
    }
}

/// A file or a block device. Reads and writes go through the page cache. Where the file system supports it, direct writes, and
/// large reads of data that is not cached, bypass it. Measured for writes of 4 MiB: 2.5 GB/s at 0.06 CPU seconds per
/// GB, against 0.34 GB/s at 2.8 through the cache; for uncached reads of 4 MiB: the disk's speed either way, at 0.08
/// against 0.36.
#[derive(Debug)]
pub struct FileDevice {
    file: File,
    /// The same file opened with O_DIRECT.
    direct: Option<File>,
    /// Buffers for unaligned data, as many as were ever in use at once.
    buffers: Mutex<Vec<AlignedBuf>>,
    /// The file system accepts O_DIRECT when opening, but not for writes.
    refused: AtomicBool,
    /// A sync has failed. Locked while one is running.
    sync_failed: Mutex<bool>,
    /// The kernel can report what its page cache holds (since 6.5).
    tells_cached: bool,
    /// The last attempt to read without waiting found nothing in the page cache.
    missed: AtomicBool,
    len: AtomicU64,
    /// For a device, and for a file that serves as one: its length is fixed.
    disk: Option<disk::Kind>,
    guard: CacheGuard,
    name: String,
}

/// A direct write from one buffer is split into pieces of this size: 1 MiB at a time is faster than 4 (with three writers: 1.6 GB/s
/// against 1.3), and data that must be copied for alignment stays in the CPU's cache.
const DIRECT_CHUNK: usize = 1 << 20;

/// Reads from this size on bypass the page cache: caching them costs more than it gains, and would evict small data
/// that is read often.
pub const DIRECT_READ: usize = 1 << 20;

impl FileDevice {
    pub fn open(path: &Path, create: bool) -> io::Result<Self> {
        Self::open_for(path, if create { Access::Create } else { Access::Write })
    }

    fn open_for(path: &Path, access: Access) -> io::Result<Self> {
        let file = access.options().open(path)?;
        let len = file.metadata()?.len();
        if access == Access::Create && len == 0 {
            cow::turn_off(&file);
        }
        Ok(Self::new(path, file, len, None, access))
    }

    /// Opens a device, or a file that serves as one, for this process alone.
    ///
    /// # Errors
    /// It is missing, read-only, in use, or something else.
    pub(crate) fn open_disk(path: &Path, access: Access) -> Result<Self, DeviceError> {
        let (file, kind) = disk::open_exclusively(path, access)?;
        let len = disk::len(&file).map_err(|e| DeviceError::new(path, e))?;
        let device = Self::new(path, file, len / ALIGN as u64 * ALIGN as u64, Some(kind), access);
        if kind == disk::Kind::Block {
            // The kernel keeps pages while anybody has the device open, even if another host has written to it since.
            device.drop_cached(0, len);
        }
        Ok(device)
    }

    /// A device that is only looked at.
    pub(crate) fn read_only(path: &Path, file: File) -> io::Result<Self> {
        let len = disk::len(&file)?;
        Ok(Self::new(path, file, len, Some(disk::Kind::File), Access::Read))
    }

    fn new(path: &Path, file: File, len: u64, disk: Option<disk::Kind>, access: Access) -> Self {
        let direct = access.options().custom_flags(libc::O_DIRECT).open(path);
        let name = path.display().to_string();
        if let Err(e) = &direct {
            tracing::info!(
                "{name} is accessed through the page cache: the file system does not support O_DIRECT ({e})"
            );
        }
        let tells_cached = cached_pages(&file, 0, ALIGN).is_some();
        let (direct, buffers) = (direct.ok(), Mutex::default());
        Self {
            file,
            direct,
            buffers,
            refused: false.into(),
            sync_failed: Mutex::default(),
            tells_cached,
            missed: false.into(),
            len: len.into(),
            disk,
            guard: CacheGuard::default(),
            name,
        }
    }

    fn ends_early(&self, wanted: u64) -> io::Error {
        let len = disk::len(&self.file).unwrap_or_default();
        let text = format!("{} has only {len} bytes, not {wanted}: its end is lost", self.name);
        io::Error::new(io::ErrorKind::UnexpectedEof, text)
    }

    /// Appends `n` bytes to `out`, from `file` or, if it rejects the alignment, through the page cache.
    fn read_through<'a>(&'a self, mut file: &'a File, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let mut done = 0;
        while done < n {
            match append(file, off + done as u64, n - done, 0, out) {
                Err(e) if e.kind() == io::ErrorKind::InvalidInput && !std::ptr::eq(file, &self.file) => {
                    // For a scrub, a cached copy would hide damage on the disk.
                    self.drop_cached(off, n as u64);
                    file = &self.file;
                }
                Ok(0) => {
                    out.truncate(out.len() - done);
                    return Err(self.ends_early(off + n as u64));
                }
                Ok(more) => done += more,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => {
                    out.truncate(out.len() - done);
                    return Err(e);
                }
            }
        }
        Ok(())
    }

    fn lock_buffers(&self) -> MutexGuard<'_, Vec<AlignedBuf>> {
        self.buffers.lock().unwrap_or_else(|p| p.into_inner())
    }

    fn guarded(&self, off: u64, len: usize, is_direct: bool, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let written = match self.disk {
            Some(disk::Kind::Block) => self.guard.write(off, len, is_direct, write),
            _ => write(),
        };
        written.map_err(|e| self.with_disk_name(e))
    }

    /// Says which of a store's disks has failed, and whether it has shrunk: Linux reports that as ENOSPC or EIO.
    fn with_disk_name(&self, e: io::Error) -> io::Error {
        if self.disk.is_none() {
            return e;
        }
        self.check_size().err().unwrap_or_else(|| io::Error::new(e.kind(), format!("{}: {e}", self.name)))
    }

    /// The file for a direct write, unless the write or the file system rules that out.
    fn direct_for(&self, off: u64, len: usize) -> Option<&File> {
        let whole = off.is_multiple_of(ALIGN as u64) && len.is_multiple_of(ALIGN);
        self.direct.as_ref().filter(|_| whole && !self.refused.load(Ordering::Relaxed))
    }

    /// Makes a write with direct I/O; `false` if the file system refuses.
    fn try_direct(&self, off: u64, len: usize, write: impl FnOnce() -> io::Result<()>) -> io::Result<bool> {
        #[cfg(test)]
        others::write()?;
        match self.guarded(off, len, true, write) {
            Ok(()) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => {
                if !self.refused.swap(true, Ordering::Relaxed) {
                    let name = &self.name;
                    tracing::info!(
                        "{name} is written through the page cache: the file system refused a write with O_DIRECT ({e})"
                    );
                }
                Ok(false)
            }
            Err(e) => Err(e),
        }
    }
}

impl BlockDevice for FileDevice {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buf, off).map_err(|e| match e.kind() {
            io::ErrorKind::UnexpectedEof => self.ends_early(off + buf.len() as u64),
            _ => e,
        })
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        #[cfg(test)]
        others::write()?;
        self.guarded(off, data.len(), false, || self.file.write_all_at(data, off))?;
        self.len.fetch_max(off + data.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn write_parts_at(&self, off: u64, parts: &[&[u8]]) -> io::Result<()> {
        #[cfg(test)]
        others::write()?;
        let len: usize = parts.iter().map(|part| part.len()).sum();
        self.guarded(off, len, false, || write_all_parts(&self.file, off, parts))?;
        self.len.fetch_max(off + len as u64, Ordering::Relaxed);
        Ok(())
    }

    fn write_direct_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        let Some(file) = self.direct_for(off, data.len()) else { return self.write_at(off, data) };
        let mut buffer = match is_aligned(data) {
            true => None,
            false => Some(self.lock_buffers().pop().unwrap_or_default()),
        };
        let mut at = off;
        for chunk in data.chunks(DIRECT_CHUNK) {
            let aligned = match &mut buffer {
                None => chunk,
                Some(buffer) => {
                    buffer.clear();
                    buffer.extend_from_slice(chunk);
                    buffer.as_slice()
                }
            };
            if !self.try_direct(at, aligned.len(), || file.write_all_at(aligned, at))? {
                self.write_at(at, chunk)?;
            }
            at += chunk.len() as u64;
        }
        self.lock_buffers().extend(buffer);
        self.len.fetch_max(at, Ordering::Relaxed);
        Ok(())
    }

    fn write_direct_parts_at(&self, off: u64, parts: &[&[u8]]) -> io::Result<()> {
        let len = parts.iter().map(|part| part.len()).sum();
        let Some(file) = self.direct_for(off, len) else { return self.write_parts_at(off, parts) };
        if !parts.iter().all(|part| is_aligned(part) && part.len().is_multiple_of(ALIGN)) {
            return self.write_direct_at(off, &parts.concat());
        }
        if !self.try_direct(off, len, || write_all_parts(file, off, parts))? {
            return self.write_parts_at(off, parts);
        }
        self.len.fetch_max(off + len as u64, Ordering::Relaxed);
        Ok(())
    }

    fn write_cached_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        if self.direct.is_some() && !self.tells_cached {
            return self.write_direct_at(off, data);
        }
        self.write_at(off, data)
    }

    fn write_through_at(&self, off: u64, data: &[u8]) -> io::Result<bool> {
        match self.direct_for(off, data.len()) {
            // Only on a device does such a write flush what was written before it.
            Some(file) if is_aligned(data) && self.disk == Some(disk::Kind::Block) => {
                let is_synced = self.try_direct(off, data.len(), || disk::write_through(file, off, data))?;
                if is_synced { Ok(true) } else { self.write_at(off, data).map(|()| false) }
            }
            _ => self.write_direct_at(off, data).map(|()| false),
        }
    }

    fn discard(&self, off: u64, len: u64) -> io::Result<bool> {
        self.disk.map_or(Ok(false), |kind| disk::discard(&self.file, kind, off, len))
    }

    fn discard_unit(&self) -> DiscardUnit {
        disk::discard_unit(&self.file).unwrap_or_default()
    }

    fn punch_hole(&self, off: u64, len: u64) -> io::Result<bool> {
        disk::discard(&self.file, disk::Kind::File, off, len)
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        volume::data_ranges(&self.file)
    }

    fn is_shared(&self, off: u64) -> bool {
        cow::is_shared(&self.file, off)
    }

    fn start_writing_out(&self, off: u64, len: u64) {
        // SAFETY: the descriptor is open as long as `self` is, and no memory is passed.
        let started = unsafe {
            libc::sync_file_range(self.file.as_raw_fd(), off as i64, len as i64, libc::SYNC_FILE_RANGE_WRITE)
        };
        // Only a hint: an error comes back from `sync`.
        debug_assert!(started == 0 || io::Error::last_os_error().raw_os_error() != Some(libc::EBADF));
    }

    fn sync(&self) -> io::Result<()> {
        // The kernel reports a failed write only to the first sync after it. Another thread's sync must not succeed then.
        let mut failed = self.sync_failed.lock().unwrap_or_else(|p| p.into_inner());
        if *failed {
            return Err(io::Error::other(format!("{}: an earlier sync failed", self.name)));
        }
        self.file.sync_data().inspect_err(|_| *failed = true).map_err(|e| self.with_disk_name(e))
    }

    fn len(&self) -> u64 {
        self.len.load(Ordering::Relaxed)
    }

    fn check_size(&self) -> io::Result<()> {
        let (name, was) = (&self.name, self.len());
        match self.disk.and_then(|_| disk::len(&self.file).ok()) {
            Some(0) if was > 0 => Err(io::Error::other(format!("{name} has disappeared: see `dmesg` for the cause"))),
            Some(size) if size < was => {
                Err(io::Error::other(format!("{name} has shrunk from {was} to {size} bytes: give it its size back")))
            }
            _ => Ok(()),
        }
    }

    fn allocated(&self) -> u64 {
        if self.disk.is_some() { self.len() } else { volume::allocated(&self.file) }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if self.disk.is_some() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the size of a device is fixed"));
        }
        self.file.set_len(len)?;
        self.len.store(len, Ordering::Relaxed);
        Ok(())
    }

    fn read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        out.reserve(n);
        let aligned = is_direct(off, n, out);
        let direct = self.direct.as_ref().filter(|_| n >= DIRECT_READ && aligned && !self.in_page_cache(off, n));
        self.read_through(direct.unwrap_or(&self.file), off, n, out)
    }

    fn read_from_disk(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let Some(file) = &self.direct else {
            self.drop_cached(off, n as u64);
            return self.read_through(&self.file, off, n, out);
        };
        out.reserve(n);
        if is_direct(off, n, out) {
            return self.read_through(file, off, n, out);
        }
        // Reads into an aligned buffer and copies: such reads are small.
        let mut aligned: Vec<u8> = Vec::with_capacity(n + ALIGN);
        let start = aligned.as_ptr().align_offset(ALIGN);
        aligned.resize(start, 0);
        self.read_through(file, off, n, &mut aligned)?;
        out.extend_from_slice(&aligned[start..]);
        Ok(())
    }

    fn read_together(&self, runs: &[Run], depth: usize) -> io::Result<Option<Bytes>> {
        if self.direct.is_none() {
            runs.iter().for_each(|(first, n)| self.drop_cached(first * BLOCK, n * BLOCK));
        }
        ring_batch::read(self.direct.as_ref().unwrap_or(&self.file), runs, depth)
    }

    fn tells_cached(&self) -> bool {
        self.tells_cached
    }

    fn in_page_cache(&self, off: u64, n: usize) -> bool {
        self.tells_cached && cached_pages(&self.file, off, n).is_some_and(|pages| pages * ALIGN as u64 >= n as u64)
    }

    fn file(&self) -> Option<&File> {
        Some(&self.file)
    }

    fn try_read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        if self.direct.is_some() && n >= DIRECT_READ {
            // RWF_NOWAIT would trigger readahead of everything into the page cache.
            return Ok(false);
        }
        // A vain attempt makes the kernel read these pages from the disk by themselves. The caller reads them together with
        // others, which costs less.
        if self.tells_cached && self.missed.load(Ordering::Relaxed) && !self.in_page_cache(off, n) {
            return Ok(false);
        }
        let read = match append(&self.file, off, n, libc::RWF_NOWAIT, out) {
            // Some file systems do not know the flag.
            Err(e) if e.raw_os_error() == Some(libc::EOPNOTSUPP) && self.in_page_cache(off, n) => {
                append(&self.file, off, n, 0, out)?
            }
            Err(e) if matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EOPNOTSUPP | libc::EINTR)) => 0,
            other => other?,
        };
        if read < n {
            // At most the beginning was cached.
            out.truncate(out.len() - read);
        }
        // Seldom, so that threads that only read do not slow each other down.
        if self.missed.load(Ordering::Relaxed) != (read < n) {
            self.missed.store(read < n, Ordering::Relaxed);
        }
        Ok(read == n)
    }

    fn start_reading(&self, off: u64, n: usize) {
        // SAFETY: the descriptor is open as long as `self` is, and no memory is passed.
        unsafe { libc::posix_fadvise(self.file.as_raw_fd(), off as i64, n as i64, libc::POSIX_FADV_WILLNEED) };
    }

    fn drop_cached(&self, off: u64, len: u64) {
        /// The kernel drops only whole folios, which can be this large.
        const FOLIO_MAX: u64 = 2 << 20;
        let (start, end) = (off - off % FOLIO_MAX, (off + len.max(1)).next_multiple_of(FOLIO_MAX));
        // SAFETY: as in `start_reading`.
        unsafe {
            libc::posix_fadvise(self.file.as_raw_fd(), start as i64, (end - start) as i64, libc::POSIX_FADV_DONTNEED)
        };
    }
}

/// Whether a read into the end of `out` is aligned for direct I/O.
fn is_direct(off: u64, n: usize, out: &[u8]) -> bool {
    [off as usize, n, out.as_ptr_range().end as usize].iter().all(|x| x.is_multiple_of(ALIGN))
}

/// How many pages of this range the page cache holds; `None` if the kernel cannot tell.
fn cached_pages(file: &File, off: u64, n: usize) -> Option<u64> {
    /// `cachestat`, which has the same number on every architecture.
    const NUMBER: libc::c_long = 451;
    let range = [off, n as u64];
    // Pages that are cached, dirty, under writeback, evicted, and recently evicted.
    let mut counts = [0u64; 5];
    // SAFETY: the kernel reads a `cachestat_range` (offset and length) from `range` and writes a `cachestat` to
    // `counts`. Both arrays have exactly these layouts and live until the call returns; the descriptor is open as long
    // as `file` is.
    let answer = unsafe { libc::syscall(NUMBER, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0) };
    (answer == 0).then_some(counts[0])
}

/// Reads at most `n` bytes to the end of `out`, and returns how many. The memory is not zeroed first: that took a tenth
/// of the time of a large read.
fn append(file: &File, off: u64, n: usize, flags: libc::c_int, out: &mut Vec<u8>) -> io::Result<usize> {
    out.reserve(n);
    let spare = &mut out.spare_capacity_mut()[..n];
    let iov = libc::iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: spare.len() };
    // SAFETY: `iov` describes `spare`, which is borrowed exclusively until the call returns; the kernel writes at most
    // `iov_len` bytes to it and reads none; the descriptor is open as long as `file` is.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &iov, 1, off as i64, flags) };
    let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has initialised the first `read` bytes after the old end, and `read` is at most `n`, which is
    // reserved. (Test: `a_read_appends_just_what_the_file_holds`.)
    unsafe { out.set_len(out.len() + read) };
    Ok(read)
}

/// Writes the parts one after the other, without copying them to one buffer first.
fn write_all_parts(file: &File, mut off: u64, parts: &[&[u8]]) -> io::Result<()> {
    let mut slices: Vec<_> = parts.iter().copied().filter(|part| !part.is_empty()).map(IoSlice::new).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        let count = rest.len().min(libc::UIO_MAXIOV as usize) as libc::c_int;
        // SAFETY: `IoSlice` has the layout of `iovec`, and `rest` has at least `count` of them. The kernel only reads them
        // and their bytes, which are borrowed until the call returns; the descriptor is open as long as `file` is.
        // (Test: `parts_are_written_one_after_the_other`.)
        let written = unsafe { libc::pwritev(file.as_raw_fd(), rest.as_ptr().cast(), count, off as i64) };
        match usize::try_from(written).map_err(|_| io::Error::last_os_error()) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                off += n as u64;
                IoSlice::advance_slices(&mut rest, n);
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Other users of the file system, who fill it while a test writes to files.
#[cfg(test)]
pub(crate) mod others {
    use std::cell::Cell;
    use std::io;

    thread_local! {
        static WRITES_LEFT: Cell<u64> = const { Cell::new(u64::MAX) };
    }

    /// This thread's writes find no space after the next `n`, whatever the file system says about its free space.
    pub fn fill_after(n: u64) {
        WRITES_LEFT.set(n);
    }

    pub fn write() -> io::Result<()> {
        match WRITES_LEFT.get() {
            u64::MAX => Ok(()),
            0 => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
            n => {
                WRITES_LEFT.set(n - 1);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_written_one_after_the_other() {
        let path = std::env::temp_dir().join(format!("spirula-parts-{}", std::process::id()));
        let device = FileDevice::open(&path, true).unwrap();
        let data: Vec<u8> = (0..20_000u32).map(|i| (i % 251) as u8).collect();
        // More than one system call takes, and some of them empty.
        let parts: Vec<&[u8]> = data.chunks(7).flat_map(|part| [part, &part[..0]]).collect();
        device.write_parts_at(100, &parts).unwrap();
        assert_eq!(device.len(), 20_100);
        assert_eq!(std::fs::read(&path).unwrap()[100..], data[..]);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn parts_are_written_directly_whether_or_not_they_are_aligned() {
        let path = std::env::temp_dir().join(format!("spirula-direct-parts-{}", std::process::id()));
        let mut data = AlignedBuf::default();
        // More blocks than one system call takes.
        (0..1100u32).for_each(|n| data.extend_from_slice(&n.to_le_bytes().repeat(ALIGN / 4)));
        for (off, part_len) in [(ALIGN, ALIGN), (ALIGN, 5000), (100, ALIGN)] {
            let device = FileDevice::open(&path, true).unwrap();
            let parts: Vec<_> = data.as_slice().chunks(part_len).rev().collect();
            device.write_direct_parts_at(off as u64, &parts).unwrap();
            assert_eq!(device.len() as usize, off + data.len());
            assert!(std::fs::read(&path).unwrap()[off..] == parts.concat());
            assert!(!device.refused.load(Ordering::Relaxed));
            std::fs::remove_file(&path).unwrap();
        }
    }

    #[test]
    fn a_failed_write_names_its_disk_and_says_if_that_has_shrunk() {
        let path = std::env::temp_dir().join(format!("spirula-failing-{}", std::process::id()));
        let file = File::create(&path).unwrap();
        file.set_len(8192).unwrap();
        let device = FileDevice::open_disk(&path, Access::Read).unwrap();
        let error = || device.write_at(0, b"data").unwrap_err().to_string();
        assert!(error().starts_with(&format!("{}: Bad file descriptor", path.display())), "{}", error());
        file.set_len(4096).unwrap();
        assert!(error().starts_with(&format!("{} has shrunk from 8192 to 4096 bytes", path.display())), "{}", error());
        file.set_len(0).unwrap();
        assert!(error().starts_with(&format!("{} has disappeared", path.display())), "{}", error());
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_read_from_the_disk_that_is_refused_for_its_alignment_uses_nothing_cached() {
        let path = std::env::temp_dir().join(format!("spirula-unaligned-{}", std::process::id()));
        let device = FileDevice::open(&path, true).unwrap();
        std::fs::remove_file(path).unwrap();
        device.write_at(0, &vec![7; 2 << 20]).unwrap();
        device.sync().unwrap();
        let is_refused = device.direct.as_ref().is_some_and(|file| file.read_at(&mut [0; 3], 1).is_err());
        let mut out = Vec::new();
        device.read_from_disk((1 << 20) + 1, 3, &mut out).unwrap();
        assert_eq!(out, [7; 3]);
        assert!(!is_refused || !device.in_page_cache(0, 2 << 20));
    }

    #[test]
    fn without_direct_io_reads_from_the_disk_use_nothing_cached() {
        let path = std::env::temp_dir().join(format!("spirula-undirect-{}", std::process::id()));
        let device = FileDevice { direct: None, ..FileDevice::open(&path, true).unwrap() };
        std::fs::remove_file(path).unwrap();
        let stays_cached = |read: &dyn Fn()| {
            device.write_at(0, &vec![7; 2 << 20]).unwrap();
            device.sync().unwrap();
            read();
            device.in_page_cache(0, 2 << 20)
        };
        // A file system in memory has nothing else.
        let expected = stays_cached(&|| device.drop_cached(0, 1));
        assert_eq!(stays_cached(&|| device.read_from_disk(1 << 20, ALIGN, &mut Vec::new()).unwrap()), expected);
        assert_eq!(stays_cached(&|| _ = device.read_together(&[(256, 1), (300, 1)], 2).unwrap()), expected);
    }

    #[test]
    fn a_read_appends_just_what_the_file_holds() {
        let path = std::env::temp_dir().join(format!("spirula-device-{}", std::process::id()));
        let device = FileDevice::open(&path, true).unwrap();
        let data: Vec<u8> = (0..20_000u32).map(|i| (i % 251) as u8).collect();
        device.write_at(0, &data).unwrap();
        let mut out = b"before".to_vec();
        device.read_onto(5000, 9000, &mut out).unwrap();
        assert_eq!((&out[..6], &out[6..]), (&b"before"[..], &data[5000..14_000]));
        if device.try_read_onto(0, 100, &mut out).unwrap() {
            assert_eq!(out[9006..], data[..100]);
        }
        let len = out.len();
        assert!(device.read_onto(19_000, 2000, &mut out).is_err());
        assert!(!device.try_read_onto(19_000, 2000, &mut out).unwrap());
        assert_eq!(out.len(), len);
        std::fs::remove_file(path).unwrap();
    }
}
