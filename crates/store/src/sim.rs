//! Simulated disks that lose unsynced writes, for tests and for the simulator.
//!
//! A [`SimDisk`] holds the devices of one store in memory. [`SimDisk::crash`] returns the disk as it might be after a
//! power failure: with all synced writes, and of the unsynced ones, for each page of 4 KiB, those up to some point. The
//! old disk stays usable, so that a store which is dropped after the crash may still write to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use sorted::SortedSet;
use types::Uuid;

use crate::alloc::Run;
use crate::device::{BlockDevice, Devices, Layout};
use crate::raw::{Disks, Role};
use crate::store::OpenError;
use crate::superblock::Superblock;
use crate::volume::{FileSystem, Volume, WaitForSpace};

const PAGE: usize = 4096;
type Page = Arc<[u8; PAGE]>;

/// Logs begin as many pages of zeros, which are in memory once.
static ZEROS: LazyLock<Page> = LazyLock::new(|| [0; PAGE].into());

/// What a crash does to unsynced writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashLoss {
    /// Keeps all, as `kill -9` does.
    None,
    /// Loses all.
    All,
    /// Keeps a random number of the writes to each page, independently of other pages.
    Random,
    /// Keeps everything written before a random moment.
    Suffix,
}

/// Injected faults and counters of a disk, shared by its devices.
#[derive(Debug, Default)]
struct Faults {
    /// Writes and syncs that still succeed; `None`: all.
    ops_left: Option<u64>,
    ops: u64,
    syncs: u64,
    /// Bytes.
    discarded: u64,
}

impl Faults {
    fn spend(&mut self) -> io::Result<()> {
        self.ops += 1;
        match &mut self.ops_left {
            None => Ok(()),
            Some(0) => Err(io::Error::other("simulated disk failure")),
            Some(n) => {
                *n -= 1;
                Ok(())
            }
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Content {
    pages: BTreeMap<u64, Page>,
    len: u64,
}

impl Content {
    fn read(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        if off + buf.len() as u64 > self.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (page, at, from, n) in pieces(off, buf.len()) {
            match self.pages.get(&page) {
                Some(p) => buf[from..from + n].copy_from_slice(&p[at..at + n]),
                None => buf[from..from + n].fill(0),
            }
        }
        Ok(())
    }

    fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.pages.retain(|page, _| page * (PAGE as u64) < len);
            if let Some(p) = self.pages.get_mut(&(len / PAGE as u64)) {
                Arc::make_mut(p)[(len % PAGE as u64) as usize..].fill(0);
            }
        }
        self.len = len;
    }
}

/// Splits a range into pages: (page, offset in it, offset in the buffer, bytes).
fn pieces(off: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize, usize)> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let pos = off + from as u64;
        let at = (pos % PAGE as u64) as usize;
        let n = (len - from).min(PAGE - at);
        let piece = (pos / PAGE as u64, at, from, n);
        from += n;
        (n > 0).then_some(piece)
    })
}

#[derive(Debug, Default)]
struct Inner {
    now: Content,
    synced: Content,
    /// Writes since the last sync: operation count of the whole disk, page, and its new content.
    unsynced: Vec<(u64, u64, Page)>,
    ignores_syncs: bool,
    /// The next sync fails.
    has_lost_writes: bool,
    /// Pages that cannot be read until they are overwritten.
    unreadable: SortedSet<u64>,
    /// Pages of which the page cache has wrong contents.
    misread: BTreeSet<u64>,
    /// Pages whose sync has failed. As in Linux, they count as clean: no later sync writes them.
    unwritten: BTreeSet<u64>,
    /// Pages that share their space with a snapshot.
    shared: BTreeSet<u64>,
    /// This many further reads fail.
    reads_failing: u32,
    failed_reads: u64,
    bytes_written: u64,
    /// The pages that were read or written since the page cache was emptied; `None` if it never was.
    cached: Option<BTreeSet<u64>>,
    waits: u64,
    reads_singly: bool,
    hides_cache: bool,
}

impl Inner {
    fn check_readable(&mut self, off: u64, len: usize) -> io::Result<()> {
        if self.reads_failing > 0 {
            self.reads_failing -= 1;
            return Err(io::Error::other("simulated read error"));
        }
        if !self.unreadable.is_empty() && pieces(off, len).any(|(page, ..)| self.unreadable.contains(&page)) {
            self.failed_reads += 1;
            return Err(io::Error::other("simulated unreadable sector"));
        }
        Ok(())
    }

    /// Whether a range can be read without waiting. Usually every second page can, so that both ways to read are taken.
    fn is_cached(&self, off: u64, len: usize) -> bool {
        pieces(off, len).all(|(page, ..)| self.cached.as_ref().map_or(page % 2 == 0, |cached| cached.contains(&page)))
    }

    fn cache(&mut self, off: u64, len: usize) {
        if let Some(cached) = &mut self.cached {
            cached.extend(pieces(off, len).map(|(page, ..)| page));
        }
    }
}

/// A file system that the devices of a disk share with other users.
#[derive(Debug)]
pub struct SimSpace {
    size: u64,
    /// Bytes used by the devices, by others, and by the reserve.
    taken: Mutex<[u64; 3]>,
}

impl SimSpace {
    fn new(size: u64) -> Arc<Self> {
        Arc::new(Self { size, taken: Mutex::default() })
    }

    /// A copy in which the devices use this many bytes.
    fn after_crash(&self, used: u64) -> Arc<Self> {
        let [_, others, reserve] = *locked(&self.taken);
        Arc::new(Self { size: self.size, taken: Mutex::new([used, others, reserve]) })
    }

    fn free(taken: &[u64; 3], size: u64) -> u64 {
        size.saturating_sub(taken.iter().sum())
    }

    /// Changes the space that the devices use.
    fn take(&self, pages: i64) -> io::Result<()> {
        let mut taken = locked(&self.taken);
        if pages > 0 && Self::free(&taken, self.size) < pages.unsigned_abs() * PAGE as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        taken[0] = taken[0].saturating_add_signed(pages * PAGE as i64);
        Ok(())
    }

    /// Lets others use this much space, or all that is free.
    pub fn set_used_by_others(&self, bytes: u64) {
        let mut taken = locked(&self.taken);
        taken[1] = 0;
        taken[1] = bytes.min(Self::free(&taken, self.size));
    }
}

impl FileSystem for SimSpace {
    fn space(&self) -> io::Result<(u64, u64)> {
        Ok((Self::free(&locked(&self.taken), self.size), self.size))
    }

    fn set_reserve(&self, bytes: u64) -> io::Result<()> {
        let mut taken = locked(&self.taken);
        taken[2] = 0;
        taken[2] = bytes.min(Self::free(&taken, self.size));
        Ok(())
    }

    fn reserve(&self) -> u64 {
        locked(&self.taken)[2]
    }

    fn max_age(&self) -> Duration {
        Duration::ZERO
    }
}

/// One device of a [`SimDisk`].
#[derive(Debug, Default)]
pub struct SimDevice {
    faults: Arc<Mutex<Faults>>,
    space: Option<Arc<SimSpace>>,
    inner: Mutex<Inner>,
}

fn locked<T>(m: &Mutex<T>) -> MutexGuard<'_, T> {
    m.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

impl SimDevice {
    fn new(faults: &Arc<Mutex<Faults>>, space: Option<Arc<SimSpace>>, content: Content) -> Arc<Self> {
        let inner = Inner { now: content.clone(), synced: content, ..Inner::default() };
        Arc::new(Self { faults: faults.clone(), space, inner: inner.into() })
    }

    /// Lets syncs succeed without effect, to check that a test notices.
    pub fn ignore_syncs(&self) {
        locked(&self.inner).ignores_syncs = true;
    }

    /// The last sync has failed with an I/O error: what it did not write stays in the page cache only.
    pub fn give_up_unsynced(&self) {
        let Inner { unsynced, unwritten, .. } = &mut *locked(&self.inner);
        unwritten.extend(unsynced.drain(..).map(|(_, page, _)| page));
    }

    /// Takes a snapshot, which lasts until a crash: overwriting the present pages takes new space, and punching them frees none.
    pub fn snapshot(&self) {
        let mut inner = locked(&self.inner);
        inner.shared = inner.now.pages.keys().copied().collect();
    }

    /// Flips the bits of `mask` in one byte, synced or not.
    pub fn flip_bits(&self, off: u64, mask: u8) {
        let mut inner = locked(&self.inner);
        let Inner { now, synced, .. } = &mut *inner;
        for content in [now, synced] {
            let page = content.pages.entry(off / PAGE as u64).or_insert_with(|| [0; PAGE].into());
            Arc::make_mut(page)[(off % PAGE as u64) as usize] ^= mask;
        }
    }

    /// From now on, only pages that are read or written are in memory.
    pub fn empty_page_cache(&self) {
        let mut inner = locked(&self.inner);
        (inner.cached, inner.waits) = (Some(BTreeSet::new()), 0);
    }

    /// From now on, it cannot read runs together, as where io_uring is forbidden.
    pub fn read_singly(&self) {
        locked(&self.inner).reads_singly = true;
    }

    /// From now on, it does not tell what is in the page cache, as before Linux 6.5.
    pub fn hide_cache(&self) {
        locked(&self.inner).hides_cache = true;
    }

    /// How many reads have waited for the disk since then.
    pub fn waits(&self) -> u64 {
        locked(&self.inner).waits
    }

    /// How many bytes were ever written.
    pub fn bytes_written(&self) -> u64 {
        locked(&self.inner).bytes_written
    }

    /// The pages that were ever written, in order.
    pub fn used_pages(&self) -> Vec<u64> {
        locked(&self.inner).synced.pages.keys().copied().collect()
    }

    /// Turns pages of zeros into holes, which read the same. Everything must be synced.
    pub fn forget_pages_of_zeros(&self) {
        let Inner { now, synced, .. } = &mut *locked(&self.inner);
        for content in [now, synced] {
            content.pages.retain(|_, page| *page != *ZEROS);
        }
    }

    /// Makes a page unreadable until it is overwritten (a latent sector error).
    pub fn make_page_unreadable(&self, page: u64) {
        locked(&self.inner).unreadable.insert(page);
    }

    /// The disk has returned wrong contents for all its pages. Reads get those until the page cache drops them.
    pub fn misread_everything(&self) {
        let inner = &mut *locked(&self.inner);
        inner.misread = inner.now.pages.keys().copied().collect();
    }

    /// The same for one page.
    pub fn misread(&self, page: u64) {
        locked(&self.inner).misread.insert(page);
    }

    /// How many reads have met an unreadable page.
    pub fn failed_reads(&self) -> u64 {
        locked(&self.inner).failed_reads
    }

    /// Makes the next `n` reads fail.
    pub fn fail_reads(&self, n: u32) {
        locked(&self.inner).reads_failing = n;
    }

    /// The kernel fails to write what is not synced yet, and drops it from the page cache. Only the next sync reports that.
    pub fn fail_write_back(&self) {
        let mut inner = locked(&self.inner);
        let Inner { now, synced, unsynced, has_lost_writes, .. } = &mut *inner;
        for (_, page, _) in unsynced.drain(..) {
            match synced.pages.get(&page) {
                Some(old) => now.pages.insert(page, old.clone()),
                None => now.pages.remove(&page),
            };
            *has_lost_writes = true;
        }
    }

    /// Overwrites page `to` with the content of page `from` (a misdirected write).
    pub fn misdirect_write(&self, from: u64, to: u64) {
        let mut inner = locked(&self.inner);
        let Inner { now, synced, .. } = &mut *inner;
        for content in [now, synced] {
            if let Some(page) = content.pages.get(&from).cloned() {
                content.pages.insert(to, page);
            }
        }
    }

    /// Reverts a page to its state before the first write (a lost write).
    pub fn lose_page_writes(&self, page: u64) {
        let mut inner = locked(&self.inner);
        let Inner { now, synced, .. } = &mut *inner;
        for content in [now, synced] {
            content.pages.remove(&page);
        }
    }

    fn after_crash(&self, lost: CrashLoss, cut: u64, random: &mut dyn FnMut(u64) -> u64) -> Content {
        let inner = locked(&self.inner);
        if lost == CrashLoss::None {
            return inner.now.clone();
        }
        let mut out = inner.synced.clone();
        let mut by_page: BTreeMap<u64, Vec<(u64, &Page)>> = BTreeMap::new();
        for (when, page, content) in &inner.unsynced {
            by_page.entry(*page).or_default().push((*when, content));
        }
        for (page, versions) in by_page {
            let kept = match lost {
                CrashLoss::None | CrashLoss::All => 0,
                CrashLoss::Random => random(versions.len() as u64 + 1) as usize,
                CrashLoss::Suffix => versions.iter().filter(|(when, _)| *when < cut).count(),
            };
            if let Some((_, content)) = kept.checked_sub(1).map(|i| versions[i]) {
                out.pages.insert(page, content.clone());
                out.len = out.len.max((page + 1) * PAGE as u64).min(inner.now.len.max(out.len));
            }
        }
        out
    }
}

impl BlockDevice for SimDevice {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        let mut inner = locked(&self.inner);
        inner.check_readable(off, buf.len())?;
        inner.waits += u64::from(!inner.is_cached(off, buf.len()));
        inner.cache(off, buf.len());
        inner.now.read(off, buf)?;
        for (_, _, from, n) in pieces(off, buf.len()).filter(|(page, ..)| inner.misread.contains(page)) {
            buf[from..from + n].fill(0xbd);
        }
        Ok(())
    }

    fn drop_cached(&self, off: u64, len: u64) {
        let pages = off / PAGE as u64..(off + len).div_ceil(PAGE as u64);
        let Inner { now, synced, misread, unwritten, .. } = &mut *locked(&self.inner);
        misread.retain(|page| !pages.contains(page));
        for page in unwritten.extract_if(pages, |_| true) {
            now.pages.insert(page, synced.pages.get(&page).unwrap_or(&ZEROS).clone());
        }
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        let when = {
            let mut faults = locked(&self.faults);
            faults.spend()?;
            faults.ops
        };
        let mut inner = locked(&self.inner);
        if pieces(off, data.len()).any(|(page, .., n)| n < PAGE && inner.unreadable.contains(&page)) {
            return Err(io::Error::other("simulated unreadable sector, of which only a part is written"));
        }
        inner.cache(off, data.len());
        let Inner { now, unsynced, unreadable, misread, unwritten, shared, .. } = &mut *inner;
        if let Some(space) = &self.space {
            let is_new = |page: &u64| !now.pages.contains_key(page) || shared.contains(page);
            let new = pieces(off, data.len()).filter(|(page, ..)| is_new(page)).count();
            space.take(new as i64)?;
        }
        for (page, at, from, n) in pieces(off, data.len()) {
            unreadable.remove(&page);
            misread.remove(&page);
            unwritten.remove(&page);
            shared.remove(&page);
            let p = now.pages.entry(page).or_insert_with(|| ZEROS.clone());
            if p[at..at + n] != data[from..from + n] {
                Arc::make_mut(p)[at..at + n].copy_from_slice(&data[from..from + n]);
            }
            unsynced.push((when, page, p.clone()));
        }
        now.len = now.len.max(off + data.len() as u64);
        inner.bytes_written += data.len() as u64;
        Ok(())
    }

    /// Makes these pages durable, but nothing that was written before. A failure in between leaves the write unsynced, so
    /// that a crash may tear it. Now and then the device does not support it, as files do not.
    fn write_through_at(&self, off: u64, data: &[u8]) -> io::Result<bool> {
        self.write_at(off, data)?;
        let mut faults = locked(&self.faults);
        if faults.ops.is_multiple_of(4) {
            return Ok(false);
        }
        faults.spend()?;
        drop(faults);
        let mut inner = locked(&self.inner);
        if !inner.ignores_syncs {
            let Inner { now, synced, unsynced, .. } = &mut *inner;
            let written = off / PAGE as u64..(off + data.len() as u64).div_ceil(PAGE as u64);
            unsynced.retain(|(_, page, _)| !written.contains(page));
            synced.pages.extend(now.pages.range(written).map(|(page, content)| (*page, content.clone())));
            synced.len = synced.len.max(off + data.len() as u64);
        }
        Ok(true)
    }

    fn sync(&self) -> io::Result<()> {
        {
            let mut faults = locked(&self.faults);
            faults.spend()?;
            faults.syncs += 1;
        }
        let mut inner = locked(&self.inner);
        if std::mem::take(&mut inner.has_lost_writes) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        if !inner.ignores_syncs {
            let Inner { now, synced, unsynced, .. } = &mut *inner;
            for (_, page, content) in unsynced.drain(..) {
                synced.pages.insert(page, content);
            }
            synced.set_len(now.len);
        }
        Ok(())
    }

    /// Fills the range with other bytes at once, synced or not: whatever needs it would notice. Also if it fails.
    fn discard(&self, off: u64, len: u64) -> io::Result<bool> {
        let mut inner = locked(&self.inner);
        let Inner { now, synced, unsynced, .. } = &mut *inner;
        let pages = off / PAGE as u64..(off + len) / PAGE as u64;
        unsynced.retain(|(_, page, _)| !pages.contains(page));
        for content in [now, synced] {
            let written: Vec<u64> = content.pages.range(pages.clone()).map(|(page, _)| *page).collect();
            written.into_iter().for_each(|page| drop(content.pages.insert(page, [0xdb; PAGE].into())));
        }
        let mut faults = locked(&self.faults);
        faults.discarded += len;
        faults.spend().map(|()| true)
    }

    /// Takes effect at once, synced or not.
    fn punch_hole(&self, off: u64, len: u64) -> io::Result<bool> {
        self.discard(off, len)?;
        let mut inner = locked(&self.inner);
        let mut freed = 0;
        for page in off / PAGE as u64..(off + len) / PAGE as u64 {
            freed += i64::from(inner.now.pages.remove(&page).is_some() && !inner.shared.remove(&page));
            inner.synced.pages.remove(&page);
        }
        if let Some(space) = &self.space {
            space.take(-freed)?;
        }
        Ok(true)
    }

    fn is_shared(&self, off: u64) -> bool {
        locked(&self.inner).shared.contains(&(off / PAGE as u64))
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        let pages: Vec<u64> = locked(&self.inner).now.pages.keys().copied().collect();
        let bytes = |run: &[u64]| run[0] * PAGE as u64..(run[0] + run.len() as u64) * PAGE as u64;
        Some(pages.chunk_by(|a, b| a + 1 == *b).map(bytes).collect())
    }

    fn read_together(&self, runs: &[Run], depth: usize) -> io::Result<Option<Bytes>> {
        let (mut inner, mut data) = (locked(&self.inner), Vec::new());
        if inner.reads_singly {
            return Ok(None);
        }
        inner.waits += runs.len().div_ceil(depth) as u64;
        for (first, n) in runs {
            let (off, len, start) = (first * PAGE as u64, *n as usize * PAGE, data.len());
            inner.check_readable(off, len)?;
            data.resize(start + len, 0);
            inner.now.read(off, &mut data[start..])?;
        }
        Ok(Some(data.into()))
    }

    fn tells_cached(&self) -> bool {
        !locked(&self.inner).hides_cache
    }

    fn in_page_cache(&self, off: u64, n: usize) -> bool {
        self.tells_cached() && locked(&self.inner).is_cached(off, n)
    }

    fn start_reading(&self, off: u64, n: usize) {
        locked(&self.inner).cache(off, n);
    }

    fn try_read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        if !locked(&self.inner).is_cached(off, n) {
            return Ok(false);
        }
        self.read_onto(off, n, out).map(|()| true)
    }

    fn len(&self) -> u64 {
        locked(&self.inner).now.len
    }

    fn allocated(&self) -> u64 {
        (locked(&self.inner).now.pages.len() * PAGE) as u64
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        locked(&self.faults).spend()?;
        let mut inner = locked(&self.inner);
        let before = inner.now.pages.len();
        inner.now.set_len(len);
        if let Some(space) = &self.space {
            space.take(inner.now.pages.len() as i64 - before as i64)?;
        }
        inner.unsynced.retain(|(_, page, _)| page * (PAGE as u64) < len);
        Ok(())
    }
}

/// The devices of one store in memory, with fault injection.
#[derive(Debug, Clone)]
pub struct SimDisk {
    pub block: Arc<SimDevice>,
    pub wal: Arc<SimDevice>,
    pub kv: Arc<SimDevice>,
    faults: Arc<Mutex<Faults>>,
    space: Option<Arc<SimSpace>>,
    /// For a raw disk: which devices it has besides `block`. Then `wal` and `kv` are `block.wal` and `block.db`.
    raw: Option<Vec<Role>>,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimDisk {
    pub fn new() -> Self {
        Self::with(None, Default::default())
    }

    /// `contents` are those of `block`, `wal` and `kv`.
    fn with(space: Option<Arc<SimSpace>>, contents: [Content; 3]) -> Self {
        let faults = Arc::default();
        let [block, wal, kv] = contents.map(|content| SimDevice::new(&faults, space.clone(), content));
        Self { block, wal, kv, faults, space, raw: None }
    }

    /// A raw disk with an empty store. Its log has `ring` bytes; `others` says which devices it has besides `block`, and
    /// how large they are.
    pub fn raw(size: u64, ring: u64, others: &[(Role, u64)]) -> Self {
        let content = |len| Content { len, ..Content::default() };
        let len_of = |role| others.iter().find(|(r, _)| *r == role).map_or(0, |(_, len)| *len);
        let mut disk = Self::with(None, [size, len_of(Role::Wal), len_of(Role::Db)].map(content));
        disk.raw = Some(others.iter().map(|(role, _)| *role).collect());
        let formatted = disk.disks().format(Uuid::from_random([9; 16]), ring, 7, 1, Default::default(), true);
        formatted.expect("the disk is large enough, and nothing fails yet");
        disk
    }

    fn disks(&self) -> Disks {
        let device = |role: Role| {
            let device = match role {
                Role::Block => &self.block,
                Role::Wal => &self.wal,
                Role::Db => &self.kv,
            };
            (role, role.link().to_owned(), device.clone() as Arc<dyn BlockDevice>)
        };
        let others = self.raw.iter().flatten().copied();
        Disks(std::iter::once(Role::Block).chain(others).map(device).collect())
    }

    pub fn is_raw(&self) -> bool {
        self.raw.is_some()
    }

    /// The devices of a raw disk, as its superblocks describe them.
    ///
    /// # Errors
    /// As when a store is opened.
    pub fn raw_devices(&self) -> Result<(Devices, Superblock), OpenError> {
        self.disks().devices()
    }

    /// Lets the store of a raw disk use all of its devices, as an OSD does when it starts.
    ///
    /// # Errors
    /// As when a store is opened.
    pub fn grow(&self) -> Result<u64, OpenError> {
        self.disks().grow()
    }

    /// An empty disk on a file system of this size.
    pub fn within(size: u64) -> (Self, Arc<SimSpace>) {
        let space = SimSpace::new(size);
        (Self::with(Some(space.clone()), Default::default()), space)
    }

    pub fn devices(&self) -> Devices {
        let volume = Volume::new(self.space.clone().map(|space| space as Arc<dyn FileSystem>));
        let last = |below: &Arc<SimDevice>| -> Arc<dyn BlockDevice> {
            Arc::new(WaitForSpace { below: below.clone(), volume: volume.clone() })
        };
        match self.space {
            None => {
                let (block, wal, kv) = (self.block.clone(), self.wal.clone(), self.kv.clone());
                Devices { block, wal, kv, volume, layout: Layout::Files }
            }
            Some(_) => {
                let (block, wal, kv) = (last(&self.block), last(&self.wal), last(&self.kv));
                Devices { block, wal, kv, volume, layout: Layout::Files }
            }
        }
    }

    /// The disk after a power failure. `random(n)` returns a number below `n`.
    pub fn crash(&self, lost: CrashLoss, random: &mut dyn FnMut(u64) -> u64) -> Self {
        let (devices, ops) = ([&self.block, &self.wal, &self.kv], locked(&self.faults).ops);
        // Just before one of the writes that are not synced, or after all of them.
        let times =
            devices.map(|device| locked(&device.inner).unsynced.iter().map(|(when, ..)| *when).collect::<Vec<_>>());
        let cuts = Vec::from_iter(BTreeSet::from_iter(times.into_iter().flatten().chain([ops + 1])));
        let cut = cuts[random(cuts.len() as u64) as usize];
        let contents = devices.map(|device| device.after_crash(lost, cut, random));
        let used = contents.iter().map(|content| (content.pages.len() * PAGE) as u64).sum();
        let space = self.space.as_ref().map(|space| space.after_crash(used));
        Self { raw: self.raw.clone(), ..Self::with(space, contents) }
    }

    /// Lets `n` more writes and syncs succeed, and then none; `None` ends the fault.
    pub fn fail_after(&self, n: Option<u64>) {
        locked(&self.faults).ops_left = n;
    }

    /// The number of writes and syncs so far.
    pub fn ops(&self) -> u64 {
        locked(&self.faults).ops
    }

    /// The number of bytes that were discarded.
    pub fn discarded(&self) -> u64 {
        locked(&self.faults).discarded
    }

    pub fn syncs(&self) -> u64 {
        locked(&self.faults).syncs
    }
}

#[cfg(test)]
impl SimDisk {
    /// The metadata of a raw disk, and the disk's free blocks.
    pub(crate) fn raw_metadata(&self) -> (Arc<crate::raw::Segments>, crate::raw::SharedAllocator) {
        let Layout::Raw(segments) = self.raw_devices().unwrap().0.layout else { panic!("it is a raw disk") };
        let mut free = crate::alloc::Allocator::new(self.block.len() / crate::onode::BLOCK);
        crate::raw::claim(&mut free, segments.reserved()).unwrap();
        let free = crate::raw::SharedAllocator::new(free);
        segments.share(free.clone());
        (segments, free)
    }
}
