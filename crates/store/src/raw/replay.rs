//! Free blocks for metadata while a store is being opened or repaired, before its allocator exists.

use std::sync::Arc;

use crate::alloc::{Allocator, Run};
use crate::device::{Devices, Layout};
use crate::kv::{KvBase, KvError, Table};
use crate::onode::{BLOCK, Chunk, Onode};
use crate::overlay::Layers;
use crate::raw::{SharedAllocator, claim};
use crate::read::decode_row;
use crate::store::OpenError;

/// Lets the checkpoint that ends a replay use blocks that were free at the last one, and that the log has not `taken`
/// since. So neither the old state nor the new one needs them, and the replay can be repeated.
pub fn share_during_replay<'a>(
    devices: &Devices,
    base: &dyn KvBase,
    size: u64,
    taken: impl IntoIterator<Item = &'a Run>,
) -> Result<(), OpenError> {
    let Layout::Raw(segments) = &devices.layout else { return Ok(()) };
    let used = base.used_blocks()?.ok_or_else(|| OpenError::Recovery("its free blocks are unknown".to_owned()))?;
    let mut free = Allocator::with_taken(size / BLOCK, used, taken).ok_or(OpenError::BlocksBeyondEnd)?;
    claim(&mut free, devices.layout.reserved())?;
    segments.share(SharedAllocator::new(free));
    Ok(())
}

/// Lets a repair use the blocks that no object has at the last checkpoint, whatever else the metadata says, and that the
/// log has not `taken` since.
pub fn share_during_repair(
    devices: &Devices,
    base: &Arc<dyn KvBase>,
    size: u64,
    taken: &[Run],
) -> Result<(), OpenError> {
    let Layout::Raw(segments) = &devices.layout else { return Ok(()) };
    let mut free = Allocator::new(size / BLOCK);
    claim(&mut free, devices.layout.reserved())?;
    for (first, n) in taken {
        (*first..first + n).for_each(|block| _ = free.claim(block));
    }
    let layers = Layers::over(base.clone());
    let mut claim = |chunk: &Chunk| chunk.places().for_each(|phys| _ = free.claim(phys));
    layers.scan_all::<KvError>(Table::Object, &mut |_, row| {
        claim(&decode_row::<Onode>(Table::Object, row.clone())?.inline);
        Ok(())
    })?;
    layers.scan_all::<KvError>(Table::Chunk, &mut |_, row| {
        claim(&decode_row(Table::Chunk, row.clone())?);
        Ok(())
    })?;
    segments.share(SharedAllocator::new(free));
    Ok(())
}
