//! The metadata's address space on raw devices.
//!
//! It is made of segments, which get their blocks when they are first written: from the metadata's own device as long as
//! that has space, then from the free blocks of the main device, which data uses as well.
//!
//! Invariants:
//! - A segment in use is in the superblock, or was never synced. So after a crash, each block belongs to the metadata or
//!   is free, and unsynced writes are lost at most.
//! - The length in the superblock is rounded up to a whole segment. What that adds may contain anything.
//! - Blocks are only free again after a superblock without them is on the disk.

mod move_back;

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, RwLockReadGuard, RwLockWriteGuard};

use os::DeviceSpace;

use crate::aligned::AlignedBuf;
use crate::alloc::{Allocator, Run};
use crate::device::BlockDevice;
use crate::onode::BLOCK;
use crate::raw::discard::{self, Discards};
use crate::raw::label::{KvSpace, Label, PLACES, Piece, Role};
use crate::raw::{label, space::SharedAllocator};

/// How much is written at once when a segment is filled with zeros.
const ZEROS: usize = 1 << 20;

#[derive(Debug)]
struct Map {
    kv: KvSpace,
    /// Pieces that the superblock on the disk still has.
    dropped: Vec<Piece>,
    /// The superblock on the disk differs.
    changed: bool,
    /// From here on, what is beyond the end is zeros. Before it may be what was there before the end moved.
    clean_from: u64,
    /// How many blocks of `kv` are on the main device. Each write asks, and there can be thousands of pieces.
    on_main: u64,
}

impl Map {
    fn new(kv: KvSpace, changed: bool) -> Self {
        let clean_from = kv.len.next_multiple_of(kv.segment * BLOCK);
        Self { on_main: blocks_on_main(&kv.pieces), kv, dropped: Vec::new(), changed, clean_from }
    }

    fn add(&mut self, pieces: Vec<Piece>) {
        self.on_main += blocks_on_main(&pieces);
        self.kv.pieces.extend(pieces);
        self.kv.pieces.sort_unstable_by_key(|piece| piece.at);
        join(&mut self.kv.pieces);
        self.changed = true;
    }

    /// Gives up the blocks at these addresses. They are free after the next sync.
    fn remove(&mut self, addresses: Range<u64>) {
        for piece in std::mem::take(&mut self.kv.pieces) {
            let end = piece.at + piece.blocks;
            let [from, to] = [addresses.start, addresses.end].map(|at| at.clamp(piece.at, end));
            let part = |from: u64, to: u64| {
                (from < to).then(|| Piece {
                    at: from,
                    first: piece.first + from - piece.at,
                    blocks: to - from,
                    ..piece
                })
            };
            self.kv.pieces.extend(part(piece.at, from).into_iter().chain(part(to, end)));
            self.dropped.extend(part(from, to));
        }
        self.on_main = blocks_on_main(&self.kv.pieces);
        self.changed = true;
    }
}

fn blocks_on_main(pieces: &[Piece]) -> u64 {
    pieces.iter().filter(|piece| piece.on == Role::Block).map(|piece| piece.blocks).sum()
}

/// See the module documentation.
#[derive(Debug)]
pub struct Segments {
    block: Arc<dyn BlockDevice>,
    db: Option<Arc<dyn BlockDevice>>,
    /// The superblock that `db` had when it was opened.
    db_label: Option<Label>,
    map: RwLock<Map>,
    /// Blocks of a segment.
    segment: u64,
    /// The blocks of the main device that are always in use.
    fixed: Vec<Range<u64>>,
    /// Held while segments get blocks, are written, or move.
    writing: Mutex<()>,
    /// The address behind the last segment that could not be moved to `db`.
    movable_from: AtomicU64,
    /// Held while the superblock is written. What is written last, except for the map.
    label: Mutex<Label>,
    /// Until the store is complete, no superblock is written.
    complete: AtomicBool,
    /// [`Label::is_crowded`], as of the last superblock.
    is_crowded: AtomicBool,
    /// The free blocks of `db`.
    db_space: Option<SharedAllocator>,
    /// The device that only has the log.
    wal: Option<(Arc<dyn BlockDevice>, DeviceSpace)>,
    /// The free blocks of `block`; `None` while the store opens and does not know them yet.
    block_space: Mutex<Option<SharedAllocator>>,
    /// What to discard, if the device is to be told.
    discards: OnceLock<Discards>,
}

fn locked<T>(m: &Mutex<T>) -> MutexGuard<'_, T> {
    m.lock().unwrap_or_else(|p| p.into_inner())
}

/// No blocks were free for a segment. Unlike a device that refuses a write, that puts nothing in doubt.
#[derive(Debug, thiserror::Error)]
#[error("no space is left for metadata")]
pub struct NoFreeSegment;

fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, NoFreeSegment)
}

/// How many blocks a segment should have: 16 MiB, less on small devices, and more on those on which the list of segments
/// would become too long.
pub fn segment_blocks(size: u64) -> u64 {
    (size >> 10).min(16 << 20).max(size >> 20).max(16 * BLOCK).next_power_of_two() / BLOCK
}

impl Segments {
    /// `complete`: the devices have their superblocks.
    pub fn new(
        block: Arc<dyn BlockDevice>,
        db: Option<(Arc<dyn BlockDevice>, &Label)>,
        label: Label,
        complete: bool,
    ) -> io::Result<Self> {
        let kv = label.kv.clone();
        let space_of = |(device, db_label): &(Arc<dyn BlockDevice>, &Label)| {
            let pieces = kv.pieces.iter().filter(|piece| piece.on == Role::Db).map(|p| p.first..p.first + p.blocks);
            // Not beyond the size in its label, or shrinking it to that would go unnoticed. Earlier versions have gone beyond.
            let end = pieces.clone().map(|piece| piece.end).fold(db_label.superblock.size / BLOCK, u64::max);
            let mut free = Allocator::new(end.min(device.len() / BLOCK));
            claim(&mut free, fixed(db_label).into_iter().chain(pieces))?;
            Ok::<_, io::Error>(SharedAllocator::new(free))
        };
        Ok(Self {
            segment: kv.segment,
            fixed: fixed(&label),
            db_space: db.as_ref().map(space_of).transpose()?,
            wal: None,
            db_label: db.as_ref().map(|(_, label)| (*label).clone()),
            db: db.map(|(device, _)| device),
            block,
            map: RwLock::new(Map::new(kv, !complete)),
            writing: Mutex::default(),
            movable_from: AtomicU64::new(0),
            is_crowded: label.is_crowded().into(),
            label: Mutex::new(label),
            complete: complete.into(),
            block_space: Mutex::default(),
            discards: OnceLock::new(),
        })
    }

    /// The same metadata on what `wrap` makes of its devices. `block` is that of the main one.
    pub fn copy_on(
        &self,
        block: Arc<dyn BlockDevice>,
        wrap: fn(&Arc<dyn BlockDevice>) -> Arc<dyn BlockDevice>,
    ) -> io::Result<Self> {
        let db = self.db.as_ref().zip(self.db_label.as_ref()).map(|(device, label)| (wrap(device), label));
        Self::new(block, db, locked(&self.label).clone(), true)
    }

    /// From now on, the device is told which space is free.
    pub fn enable_discards(&self) {
        self.discards.get_or_init(|| Discards::new(self.block.discard_unit()));
    }

    /// Records that blocks are free.
    pub fn note_freed(&self, runs: &[Run]) {
        if let Some((discards, space)) = self.discards.get().zip(self.space(Role::Block)) {
            discards.add(runs, &space);
        }
    }

    /// See [`Discards::age`].
    pub fn age_discards(&self) {
        if let Some(discards) = self.discards.get() {
            discards.age();
        }
    }

    /// See [`discard::free_space`].
    pub fn trim(&self) -> io::Result<Option<u64>> {
        self.space(Role::Block).map_or(Ok(None), |space| discard::free_space(&*self.block, &space))
    }

    /// Discards one large range of free space; `false` if there is none.
    pub fn discard(&self) -> bool {
        let (discards, space) = (self.discards.get(), self.space(Role::Block));
        let check_owner = || self.check_not_taken_over();
        discards.zip(space).is_some_and(|(discards, space)| discards.run(&*self.block, &space, check_owner))
    }

    fn read_map(&self) -> RwLockReadGuard<'_, Map> {
        self.map.read().unwrap_or_else(|p| p.into_inner())
    }

    fn write_map(&self) -> RwLockWriteGuard<'_, Map> {
        self.map.write().unwrap_or_else(|p| p.into_inner())
    }

    fn device(&self, on: Role) -> &dyn BlockDevice {
        match (on, &self.db) {
            (Role::Db, Some(db)) => &**db,
            _ => &*self.block,
        }
    }

    fn space(&self, on: Role) -> Option<SharedAllocator> {
        match on {
            Role::Db => self.db_space.clone(),
            _ => locked(&self.block_space).clone(),
        }
    }

    /// The blocks of the main device that hold no object data.
    pub fn reserved(&self) -> Vec<Range<u64>> {
        let mut out = self.fixed.clone();
        let map = self.read_map();
        let pieces = map.kv.pieces.iter().chain(&map.dropped).filter(|piece| piece.on == Role::Block);
        out.extend(pieces.map(|p| p.first..p.first + p.blocks));
        out
    }

    /// How many blocks [`Self::reserved`] has.
    pub fn reserved_blocks(&self) -> u64 {
        let map = self.read_map();
        let fixed: u64 = self.fixed.iter().map(|blocks| blocks.end - blocks.start).sum();
        fixed + map.on_main + blocks_on_main(&map.dropped)
    }

    /// The metadata grows in steps of this size.
    pub fn segment_bytes(&self) -> u64 {
        self.segment * BLOCK
    }

    /// How much the metadata can grow if this much stays free on the main device.
    pub fn room_keeping(&self, bytes: u64) -> u64 {
        let room = |(on, kept): (Role, u64)| {
            let space = self.space(on)?;
            let space = space.lock();
            Some((space.blocks() - space.used()).saturating_sub(kept) / self.segment * self.segment * BLOCK)
        };
        [(Role::Db, 0), (Role::Block, bytes / BLOCK)].into_iter().filter_map(room).sum()
    }

    /// The space on the device for metadata, if there is one.
    pub fn db_space(&self) -> Option<DeviceSpace> {
        let space = self.db_space.as_ref()?.lock();
        Some(DeviceSpace { size: space.blocks() * BLOCK, used: space.used() * BLOCK })
    }

    /// The same for the device that only has the log.
    pub fn wal_space(&self) -> Option<DeviceSpace> {
        self.wal.as_ref().map(|(_, space)| *space)
    }

    /// Says that the log has a device of its own.
    #[must_use]
    pub fn with_wal(self, wal: Option<(Arc<dyn BlockDevice>, DeviceSpace)>) -> Self {
        Self { wal, ..self }
    }

    /// The store's devices, the main one first.
    pub fn devices(&self) -> impl Iterator<Item = (Role, &dyn BlockDevice)> {
        let wal = self.wal.iter().map(|(wal, _)| (Role::Wal, &**wal));
        [(Role::Block, &*self.block)].into_iter().chain(wal).chain(self.db.iter().map(|db| (Role::Db, &**db)))
    }

    /// Checks that no device has shrunk since the store was opened. Otherwise that would show only as damage, and perhaps
    /// much later.
    pub fn check_sizes(&self) -> io::Result<()> {
        self.devices().try_for_each(|(_, device)| device.check_size())
    }

    /// Checks that the store was not started or replaced meanwhile. Locks do not prevent that on another host, or under another
    /// name of the device.
    pub fn check_not_taken_over(&self) -> io::Result<()> {
        let found = label::read_from_disk(&*self.block);
        let ours = locked(&self.label);
        if found.is_some_and(|found| found.created != ours.created || found.generation > ours.generation) {
            return Err(io::Error::other("another process uses its disk, on another host or under another name"));
        }
        Ok(())
    }

    /// That of the main device.
    pub fn generation(&self) -> u64 {
        locked(&self.label).generation
    }

    /// Whether the list of segments is so long that metadata should not grow any more.
    pub fn is_fragmented(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }

    /// From now on, segments get their blocks from here.
    pub fn share(&self, free: SharedAllocator) {
        *locked(&self.block_space) = Some(free);
    }

    /// Declares the store complete: its next sync writes the superblock.
    pub fn complete(&self) -> io::Result<()> {
        self.complete.store(true, Ordering::Relaxed);
        self.sync()
    }

    /// Changes the superblock on the disk.
    pub fn relabel(&self, change: impl FnOnce(&mut Label)) -> io::Result<()> {
        change(&mut locked(&self.label));
        self.mark_changed();
        self.sync()
    }

    /// Has the next sync write the superblock.
    pub fn mark_changed(&self) {
        self.write_map().changed = true;
    }

    /// Finds blocks for a segment, in as few pieces as there are long enough free runs.
    fn allocate_on(&self, on: Role, mut at: u64) -> Option<Vec<Piece>> {
        let piece = |run: Range<u64>| {
            let piece = Piece { at, on, first: run.start, blocks: run.end - run.start };
            at += piece.blocks;
            piece
        };
        Some(self.space(on)?.take(self.segment)?.into_iter().map(piece).collect())
    }

    /// Ensures that all of `blocks` are on a device. `writing` must be locked.
    fn provide(&self, blocks: Range<u64>) -> io::Result<()> {
        for at in (blocks.start / self.segment * self.segment..blocks.end).step_by(self.segment as usize) {
            if find(&self.read_map().kv.pieces, at).is_some() {
                continue;
            }
            let pieces = [Role::Db, Role::Block].into_iter().find_map(|on| self.allocate_on(on, at));
            let pieces = pieces.ok_or_else(no_space)?;
            // Before the segment is in the map, so that a sync which records it has synced these zeros, too.
            let zero =
                |piece: &Piece| fill_with_zeros(self.device(piece.on), piece.first * BLOCK, piece.blocks * BLOCK);
            if let Err(e) = pieces.iter().try_for_each(zero) {
                pieces.iter().for_each(|piece| self.give_back(piece));
                return Err(e);
            }
            self.write_map().add(pieces);
        }
        Ok(())
    }

    /// Frees a piece that no superblock lists.
    fn give_back(&self, piece: &Piece) {
        if let Some(space) = self.space(piece.on) {
            space.give_back(piece.first..piece.first + piece.blocks);
        }
        if piece.on == Role::Block {
            self.note_freed(&[(piece.first, piece.blocks)]);
        }
    }

    /// Reads, even beyond the length.
    fn read_mapped(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.parts(off, buf.len(), |place, part| match place {
            Some((device, at)) => device.read_at(at, &mut buf[part]),
            None => {
                buf[part].fill(0);
                Ok(())
            }
        })
    }

    /// Fills what a greater length would reveal with zeros.
    fn reveal(&self, to: u64) -> io::Result<()> {
        let (from, end) = {
            let map = self.read_map();
            (map.kv.len, to.min(map.clean_from))
        };
        self.parts(from, end.saturating_sub(from) as usize, |place, part| match place {
            Some((device, at)) => device.write_at(at, &vec![0; part.len()]),
            None => Ok(()),
        })
    }

    /// Syncs the devices, and then writes the superblock if the map has changed to `kv`.
    fn sync_with(&self, label: &mut Label, kv: Option<KvSpace>) -> io::Result<()> {
        if let Some(db) = &self.db {
            db.sync()?;
        }
        if self.db.is_none() || kv.is_some() || self.allocated() > 0 {
            self.block.sync()?;
        }
        let Some(kv) = kv else { return Ok(()) };
        // Whole segments, so that not every write at the end changes the superblock.
        label.kv = KvSpace { len: kv.len.next_multiple_of(self.segment * BLOCK), ..kv };
        label.written += 1;
        self.is_crowded.store(label.is_crowded(), Ordering::Relaxed);
        label.write(&*self.block)
    }

    /// Calls `each` with the parts of a range: the device and the place there, or `None` for zeros, and the part of the
    /// buffer.
    fn parts(
        &self,
        off: u64,
        len: usize,
        mut each: impl FnMut(Option<(&dyn BlockDevice, u64)>, Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut done = 0;
        while done < len {
            let at = off + done as u64;
            let (place, left) = {
                let map = self.read_map();
                let pieces = &map.kv.pieces;
                match find(pieces, at / BLOCK) {
                    Some(i) => {
                        let Piece { at: start, on, first, blocks } = pieces[i];
                        (Some((on, at - start * BLOCK + first * BLOCK)), (start + blocks) * BLOCK - at)
                    }
                    None => {
                        let next = pieces.partition_point(|piece| piece.at * BLOCK <= at);
                        (None, pieces.get(next).map_or(u64::MAX, |piece| piece.at * BLOCK - at))
                    }
                }
            };
            let n = left.min((len - done) as u64) as usize;
            each(place.map(|(on, place)| (self.device(on), place)), done..done + n)?;
            done += n;
        }
        Ok(())
    }
}

/// The piece that contains a block.
fn find(pieces: &[Piece], block: u64) -> Option<usize> {
    let i = pieces.partition_point(|piece| piece.at <= block).checked_sub(1)?;
    (block < pieces[i].at + pieces[i].blocks).then_some(i)
}

/// Joins pieces that are neighbours in the address space and on the device.
fn join(pieces: &mut Vec<Piece>) {
    pieces.dedup_by(|next, piece| {
        let joined =
            piece.on == next.on && piece.at + piece.blocks == next.at && piece.first + piece.blocks == next.first;
        if joined {
            piece.blocks += next.blocks;
        }
        joined
    });
}

pub fn fill_with_zeros(device: &dyn BlockDevice, off: u64, len: u64) -> io::Result<()> {
    let mut zeros = AlignedBuf::default();
    zeros.resize(ZEROS.min(len as usize));
    let mut done = 0;
    while done < len {
        let n = (len - done).min(ZEROS as u64);
        device.write_direct_at(off + done, &zeros.as_slice()[..n as usize])?;
        done += n;
    }
    Ok(())
}

/// The blocks of a device that are always in use: its superblocks, and the log if it is there.
fn fixed(label: &Label) -> Vec<Range<u64>> {
    let blocks = |from: u64, to: u64| from / BLOCK..to.div_ceil(BLOCK);
    // Block 0 never belongs to anything.
    vec![1..label::AREA / BLOCK, blocks(PLACES[1], PLACES[1] + label::AREA), blocks(label::LOG_AT, label.space_at())]
}

/// Marks ranges of blocks as in use by something other than object data.
pub fn claim(free: &mut Allocator, ranges: impl IntoIterator<Item = Range<u64>>) -> io::Result<()> {
    for blocks in ranges {
        if !free.claim_all(blocks.clone()) {
            let block = free.bitmap().next_present(blocks.start..blocks.end - 1);
            let why =
                format!("block {block} belongs to the metadata and to something else, or is beyond the device's end");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        free.set_reserved(|reserved| reserved + (blocks.end - blocks.start));
    }
    Ok(())
}

impl BlockDevice for Segments {
    fn step(&self) -> u64 {
        self.segment_bytes()
    }

    fn room_to_grow(&self) -> Option<u64> {
        Some(self.room_keeping(0))
    }

    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        let len = self.len();
        if off + buf.len() as u64 > len {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("the metadata has only {len} bytes")));
        }
        self.read_mapped(off, buf)
    }

    fn try_read_onto(&self, off: u64, n: usize, out: &mut Vec<u8>) -> io::Result<bool> {
        let (start, mut is_read) = (out.len(), off + n as u64 <= self.len());
        let read = self.parts(off, n, |place, part| {
            is_read = is_read && place.map_or(Ok(false), |(device, at)| device.try_read_onto(at, part.len(), out))?;
            Ok(())
        });
        if read.is_err() || !is_read {
            out.truncate(start);
        }
        read.map(|()| is_read)
    }

    fn start_reading(&self, off: u64, n: usize) {
        let _ = self.parts(off, n, |place, part| {
            place.into_iter().for_each(|(device, at)| device.start_reading(at, part.len()));
            Ok(())
        });
    }

    fn drop_cached(&self, off: u64, len: u64) {
        let _ = self.parts(off, len as usize, |place, part| {
            place.into_iter().for_each(|(device, at)| device.drop_cached(at, part.len() as u64));
            Ok(())
        });
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        let _writing = locked(&self.writing);
        let end = off + data.len() as u64;
        self.provide(off / BLOCK..end.div_ceil(BLOCK))?;
        if end > self.len() {
            self.reveal(off)?;
            let mut map = self.write_map();
            let segment = self.segment * BLOCK;
            map.changed |= map.kv.len.next_multiple_of(segment) < end;
            map.kv.len = map.kv.len.max(end);
        }
        self.parts(off, data.len(), |place, part| match place {
            Some((device, at)) => device.write_at(at, &data[part]),
            None => Err(no_space()),
        })
    }

    fn sync(&self) -> io::Result<()> {
        // Another thread may be writing a superblock on which this one relies.
        let mut label = locked(&self.label);
        let (kv, mut dropped) = {
            let mut map = self.write_map();
            let writes = map.changed && self.complete.load(Ordering::Relaxed);
            map.changed &= !writes;
            match writes {
                true => (Some(map.kv.clone()), std::mem::take(&mut map.dropped)),
                false => (None, Vec::new()),
            }
        };
        let writes = kv.is_some();
        if let Err(error) = self.sync_with(&mut label, kv) {
            // Another thread's sync must not succeed without the superblock either.
            let mut map = self.write_map();
            map.changed |= writes;
            map.dropped.append(&mut dropped);
            return Err(error);
        }
        for piece in dropped {
            self.give_back(&piece);
        }
        Ok(())
    }

    fn len(&self) -> u64 {
        self.read_map().kv.len
    }

    /// The space that it takes on the main device.
    fn allocated(&self) -> u64 {
        self.read_map().on_main * BLOCK
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if len > self.len() {
            self.reveal(len)?;
        }
        let mut map = self.write_map();
        if len < map.kv.len {
            map.clean_from = len.next_multiple_of(self.segment * BLOCK);
        }
        map.remove(len.div_ceil(BLOCK).next_multiple_of(self.segment)..u64::MAX);
        map.kv.len = len;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::{CrashLoss, SimDisk};

    #[test]
    fn a_sync_after_one_that_failed_writes_the_superblock_too() {
        let (end, data) = (4 << 20, [7; 100]);
        let failures = (0..).take_while(|ops| {
            let disk = SimDisk::raw(64 << 20, 1 << 20, &[]);
            let (kv, free) = disk.raw_metadata();
            let (len, used) = (kv.len(), free.lock().used());
            let sync_twice = || {
                disk.fail_after(Some(*ops));
                let failed = kv.sync().is_err();
                disk.fail_after(None);
                kv.sync().unwrap();
                failed
            };
            kv.write_at(end, &data).unwrap();
            let failed = sync_twice();
            let mut found = [0; 100];
            disk.crash(CrashLoss::All, &mut |_| 0).raw_metadata().0.read_at(end, &mut found).unwrap();
            assert_eq!(found, data, "{ops} writes and syncs succeed");
            kv.set_len(len).unwrap();
            assert_eq!((sync_twice(), free.lock().used()), (failed, used));
            failed
        });
        assert!(failures.count() > 3);
    }

    #[test]
    fn a_segment_that_cannot_be_written_is_free_again() {
        let disk = SimDisk::raw(64 << 20, 1 << 20, &[]);
        let (kv, free) = disk.raw_metadata();
        let used = free.lock().used();
        disk.fail_after(Some(0));
        assert!(kv.write_at(4 << 20, &[1; 100]).is_err());
        assert_eq!(free.lock().used(), used);
    }

    /// A process that is killed leaves a superblock that is not synced, and a power failure one that is in one place only.
    #[test]
    fn what_is_synced_after_a_start_does_not_depend_on_a_half_written_superblock() {
        let (at, data) = (4 << 20, [7; 100]);
        for (others, loses_power) in [(&[(Role::Db, 20 << 20)][..], false), (&[], true)] {
            let failures = (0..).take_while(|ops| {
                let disk = SimDisk::raw(64 << 20, 1 << 20, others);
                let kv = disk.raw_metadata().0;
                kv.write_at(at, &[1; 100]).unwrap();
                disk.fail_after(Some(*ops));
                let failed = kv.sync().is_err();
                disk.fail_after(None);
                let disk = if loses_power { disk.crash(CrashLoss::All, &mut |_| 0) } else { disk };
                let kv = disk.raw_metadata().0;
                kv.write_at(at, &data).unwrap();
                kv.sync().unwrap();
                for bad_copy in [None].into_iter().chain(PLACES.map(Some).into_iter().filter(|_| loses_power)) {
                    let (disk, mut found) = (disk.crash(CrashLoss::All, &mut |_| 0), [0; 100]);
                    bad_copy.into_iter().for_each(|place| disk.block.make_page_unreadable(place / BLOCK));
                    let read = disk.raw_metadata().0.read_at(at, &mut found);
                    assert!(read.is_ok() && found == data, "{others:?}, {ops} steps, bad: {bad_copy:?}");
                }
                failed
            });
            assert!(failures.count() > 3);
        }
    }
}
