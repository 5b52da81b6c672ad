//! What opening a store does: replays the log, and computes from the rows what is kept in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use os::Coll;

use crate::alloc::{Allocator, Phys, Run};
use crate::bitmap::Bitmap;
use crate::chunk_map::CountedOwners;
use crate::data_label;
use crate::device::{Access, Devices, Layout};
use crate::holes::{self, SpareBlocks};
use crate::key;
use crate::key_filter::KeyFilter;
use crate::kv::{KvBase, KvError, Table};
use crate::onode::{BLOCK, Chunk, Onode, parse_chunk_key};
use crate::overlay::{Layers, Overlay};
use crate::owners::{GROUP, Owners, parse_group_key, place};
use crate::raw::{self, SharedAllocator};
use crate::read::decode_row;
use crate::record::{Meta, decode_meta};
use crate::space::{Count, Counts, Space};
use crate::state::reserve;
use crate::store::OpenError;
use crate::superblock::Superblock;
use crate::wal::{LogDamage, ReplayError, Wal};

/// A replay needs less free space than this on its file system.
const ENOUGH_FOR_REPLAY: u64 = 2 << 30;

/// Opens the files of an existing store. An empty file means that data was lost, and must not pass for a new store.
pub fn open_existing(dir: &Path, superblock: &Superblock, access: Access) -> Result<Devices, OpenError> {
    if raw::is_linked(dir) {
        return raw::open(dir, access);
    }
    // Its file system may not be mounted.
    let is_dangling = |path: &PathBuf| path.is_symlink() && matches!(path.try_exists(), Ok(false));
    if let Some(link) = ["block", "wal", "kv"].map(|name| dir.join(name)).into_iter().find(is_dangling) {
        return Err(raw::DeviceError::Missing(dir.join(link.read_link()?).display().to_string()).into());
    }
    let devices = Devices::open_files(dir, access)?;
    if devices.kv.is_empty() {
        return Err(OpenError::EmptyFile("kv"));
    }
    if devices.block.is_empty() {
        return Err(OpenError::EmptyFile("block"));
    }
    if let Some(owner) = data_label::owner(&*devices.block).filter(|owner| *owner != superblock.uuid) {
        return Err(OpenError::ForeignData(owner));
    }
    Ok(devices)
}

/// Replays the log into the checkpoint.
pub fn recover(devices: &Devices, base: &dyn KvBase, superblock: &Superblock) -> Result<Wal, OpenError> {
    recover_with(devices, base, superblock, LogDamage::Refused)
}

pub fn recover_with(
    devices: &Devices,
    base: &dyn KvBase,
    superblock: &Superblock,
    damage: LogDamage,
) -> Result<Wal, OpenError> {
    let share = |taken: &[Run]| {
        devices.volume.set_spare(spare_during_replay(devices, base, superblock.size, taken));
        raw::share_during_replay(devices, base, superblock.size, taken)
    };
    let replayed = replay(devices, base, superblock, damage, share);
    // Later writes use these blocks.
    devices.volume.set_spare(None);
    replayed
}

/// On a file system that may be too full for the checkpoint that ends a replay: the blocks that neither the last checkpoint
/// nor the log needs.
fn spare_during_replay(devices: &Devices, base: &dyn KvBase, size: u64, taken: &[Run]) -> Option<SpareBlocks> {
    if !matches!(devices.layout, Layout::Files) || !devices.volume.has_less_than(ENOUGH_FOR_REPLAY) {
        return None;
    }
    let mut free = Allocator::with_taken(size / BLOCK, base.used_blocks().ok()??, taken)?;
    holes::find(&*devices.block, &mut free);
    Some(SpareBlocks::new(&devices.block, SharedAllocator::new(free)))
}

/// As [`recover`], without relying on the stored map of used blocks: if that is wrong, new metadata could overwrite objects.
pub fn recover_for_repair(
    devices: &Devices,
    base: &Arc<dyn KvBase>,
    superblock: &Superblock,
) -> Result<Wal, OpenError> {
    let share = |taken: &[Run]| raw::share_during_repair(devices, base, superblock.size, taken);
    replay(devices, &**base, superblock, LogDamage::Refused, share)
}

/// `share` finds free blocks for the checkpoint, given those that the log has taken.
fn replay(
    devices: &Devices,
    base: &dyn KvBase,
    superblock: &Superblock,
    damage: LogDamage,
    share: impl FnOnce(&[Run]) -> Result<(), OpenError>,
) -> Result<Wal, OpenError> {
    base.set_reserve(reserve(superblock.size.min(devices.volume.size().unwrap_or(u64::MAX))));
    let mark = base.mark()?;
    // Everything before the mark was synced, so a log that does not reach it was truncated later.
    if mark.wal_pos % superblock.wal_ring > devices.wal.len() {
        return Err(OpenError::TruncatedLog { len: devices.wal.len(), mark: mark.wal_pos % superblock.wal_ring });
    }
    // After a failed sync, the page cache can hold a batch that no later sync writes.
    devices.wal.drop_cached(0, devices.wal.len());
    let from_mark = || {
        let mut wal = Wal::new(devices.wal.clone(), superblock.wal_ring, superblock.tag(), mark);
        wal.damage = damage;
        wal
    };
    let (mut wal, end) = (from_mark(), superblock.size / BLOCK);
    let mut replayed = Overlay::default();
    let mut spilled_to: Vec<Run> = Vec::new();
    let mut freed = Bitmap::default();
    // Nothing is written until the whole log has been checked.
    wal.replay(|txn, record| {
        // The batch at the mark may begin with transactions that the checkpoint contains. Their blocks may have been
        // reused since.
        if txn <= mark.applied_txn {
            return Ok(());
        }
        let meta = match record.meta()? {
            Meta::Inline(meta) => meta,
            Meta::Spilled(spilled) => {
                let meta = spilled.read(&*devices.block, end).map_err(ReplayError::SpilledMeta)?;
                spilled_to.extend(spilled.runs);
                meta
            }
        };
        let before = (replayed.taken.len(), replayed.freed.len());
        replayed.next_id = decode_meta(meta, &mut replayed)?;
        replayed.last_txn = txn;
        // Only a checkpoint lets a block be used again.
        let blocks = |&(first, n): &Run| first.min(end)..first.saturating_add(n).min(end);
        if replayed.taken[before.0..].iter().flat_map(blocks).any(|block| freed.contains(block)) {
            return Err(ReplayError::OldMetadata);
        }
        replayed.freed[before.1..].iter().for_each(|run| _ = freed.change(blocks(run), true));
        for piece in record.pieces {
            if piece.phys.saturating_add(piece.blocks) > end || piece.data.len() as u64 > piece.blocks * BLOCK {
                return Err(denc::DecodeError::Invalid { what: "block in the log", value: piece.phys }.into());
            }
        }
        Ok(())
    })?;
    let logged = (replayed.last_txn > 0).then(|| mark.applied_txn + 1..wal.next_txn());
    if wal.next_txn() <= mark.applied_txn {
        // The batch at the mark was synced before the checkpoint, which has its first transactions.
        tracing::warn!("the log has lost transactions that were synced: its disk is damaged, or ignores flushes");
    }
    // The next replay would skip numbers that the checkpoint has, and later writes could complete a torn batch by chance.
    let first_unused = (wal.next_txn() + u64::from(wal.ends_with_torn_batch())).max(mark.applied_txn + 1);
    if first_unused > wal.next_txn() {
        wal.skip_to(first_unused);
        (replayed.last_txn, replayed.next_id) = (first_unused - 1, replayed.next_id.max(mark.next_id));
    }
    if replayed.last_txn > 0 {
        let taken: Vec<Run> = replayed.taken.iter().chain(&spilled_to).copied().collect();
        share(&taken)?;
        if let Some(txns) = logged {
            write_pieces(devices, from_mark(), txns)?;
        }
        devices.block.sync()?;
        // The process that extended the log may have ended before it synced it, but the new mark must lie within it.
        devices.wal.sync()?;
        let mark = wal.mark_after(replayed.last_txn, replayed.next_id);
        base.apply(&replayed, mark)?;
        base.refresh()?;
        wal.trim(mark);
    }
    Ok(wal)
}

/// Writes the data that these transactions have in the log to its place.
fn write_pieces(devices: &Devices, mut wal: Wal, txns: Range<u64>) -> Result<(), OpenError> {
    let mut written = Ok(());
    wal.read_records(|txn, record| {
        if txns.contains(&txn) && written.is_ok() {
            written = record.pieces.iter().try_for_each(|piece| piece.write_to(&*devices.block));
        }
        Ok(())
    })?;
    if wal.next_txn() != txns.end {
        return Err(OpenError::Recovery("the log was different when it was read again".to_owned()));
    }
    Ok(written?)
}

/// What is kept in memory about the blocks and objects of a store.
pub struct Claimed {
    pub alloc: Allocator,
    /// The filter of existing objects, if they were all seen.
    pub present: Option<KeyFilter>,
    /// The space used by pools.
    pub space: Space,
}

/// Finds the blocks in use: as of the last checkpoint, or, if that does not tell, by going through all objects.
pub fn find_blocks(devices: &Devices, layers: &Layers, size: u64) -> Result<Claimed, OpenError> {
    let (used, space) = match layers.base.usage() {
        Ok(Some(known)) => known,
        Ok(None) => return claim_blocks(layers, size),
        Err(e) => {
            tracing::warn!("the used blocks are counted again: {e}");
            let counted = claim_blocks(layers, size)?;
            raw::share_during_replay(devices, &*layers.base, size, [])?;
            // Otherwise they are counted at each start, until there is space.
            if layers.base.has_room_for_usage(counted.alloc.bitmap()) {
                layers.base.set_usage(counted.alloc.bitmap(), &counted.space)?;
            }
            return Ok(counted);
        }
    };
    let alloc = Allocator::with(size / BLOCK, used).ok_or(OpenError::BlocksBeyondEnd)?;
    Ok(Claimed { alloc, present: None, space })
}

/// Asserts that the objects have the blocks that [`find_blocks`] found. It reads all rows, so it is for tests.
pub fn check_blocks(found: &Claimed, layers: &Layers, size: u64) -> Result<(), OpenError> {
    let counted = match claim_blocks(layers, size) {
        // Release builds open a store with damaged rows, so these must too.
        Err(OpenError::Kv(KvError::Damaged(_))) => return Ok(()),
        counted => counted?,
    };
    assert!(counted.alloc.bitmap() == found.alloc.bitmap(), "the checkpoint has the blocks of all objects");
    // Which pool a block belongs to that is shared between pools depends on the order.
    let (all, stored) = (&counted.space, &found.space);
    let sums = [all, stored].map(|space| (space.blocks(), space.total()));
    assert_eq!(sums[0], sums[1], "the checkpoint has the space of all objects: {all:?}, {stored:?}");
    Ok(())
}

/// Goes through all objects to find the blocks in use.
pub fn claim_blocks(layers: &Layers, size: u64) -> Result<Claimed, OpenError> {
    let mut alloc = Allocator::new(size / BLOCK);
    // The shared blocks of each group, and how many of their further owners were not found yet.
    let mut shared: BTreeMap<u32, (u128, u64)> = BTreeMap::new();
    layers.scan_all::<OpenError>(Table::Shared, &mut |key, row| {
        let owners: Owners = decode_row(Table::Shared, row.clone())?;
        let group = parse_group_key(key).filter(|group| u64::from(*group) * GROUP < size / BLOCK);
        let group = group.ok_or_else(|| OpenError::BadRow(format!("shared blocks {key:02x?}")))?;
        shared.insert(group, (owners.blocks(), owners.further()));
        Ok(())
    })?;
    let mut present = KeyFilter::default();
    let mut count = Count::default();
    let mut chunk_owners = CountedOwners::default();
    let mut claim_places = |places: &mut dyn Iterator<Item = Phys>, owner: &dyn Fn() -> String| {
        let mut again = 0;
        for phys in places.filter(|phys| !alloc.claim(*phys)) {
            let (group, bit) = place(phys);
            let Some((_, missing)) = shared.get_mut(&group).filter(|(blocks, _)| blocks & bit != 0) else {
                return Err(OpenError::BadBlock { block: phys, owner: owner() });
            };
            *missing = missing.checked_sub(1).ok_or_else(|| miscounted(group))?;
            again += 1;
        }
        Ok(again)
    };
    let mut claim = |chunk: &Chunk, owner: &dyn Fn() -> String| {
        let plain = claim_places(&mut chunk.plain_places(), owner)?;
        Ok::<_, OpenError>(Counts::shared((plain, claim_places(&mut chunk.packed_places(), owner)?)))
    };
    layers.scan_all::<OpenError>(Table::Object, &mut |key, row| {
        present.insert(key);
        let onode: Onode = decode_row(Table::Object, row.clone())?;
        let owner = || key::parse_object(key).map_or(String::new(), |(c, o)| format!("{c} {o}"));
        count.object(key::pool(key), &onode, claim(&onode.inline, &owner)?);
        chunk_owners.add(&onode);
        Ok(())
    })?;
    layers.scan_all::<OpenError>(Table::Chunk, &mut |key, row| {
        let chunk = decode_row(Table::Chunk, row.clone())?;
        let again = claim(&chunk, &|| format!("chunk {key:02x?}"))?;
        if let Some((id, number)) = parse_chunk_key(key) {
            count.chunk(id, number, &chunk, again);
        }
        Ok(())
    })?;
    let mut wrong = None;
    chunk_owners.compare(layers, &mut |id, _| wrong = Some(id))?;
    if let Some(id) = wrong {
        return Err(OpenError::MiscountedChunks(id));
    }
    match shared.iter().find(|(_, (_, missing))| *missing > 0) {
        Some((group, _)) => Err(miscounted(*group)),
        None => Ok(Claimed { alloc, present: Some(present), space: count.space }),
    }
}

fn miscounted(group: u32) -> OpenError {
    let first = u64::from(group) * GROUP;
    OpenError::Miscounted { first, last: first + GROUP - 1 }
}

pub fn read_colls(layers: &Layers) -> Result<BTreeMap<Coll, u32>, OpenError> {
    let mut colls = BTreeMap::new();
    layers.scan_all::<OpenError>(Table::Coll, &mut |key, row| {
        let bad = || OpenError::BadRow(format!("collection {key:02x?}"));
        let bits = row.as_ref().try_into().map_err(|_| bad())?;
        colls.insert(key::parse_coll(key).ok_or_else(bad)?, u32::from_le_bytes(bits));
        Ok(())
    })?;
    Ok(colls)
}
