//! Raises the size of a store in files: when an OSD is configured for more, and whenever a monitor needs more.
//!
//! `block` is extended before the superblock says so, and the new blocks are used only after that. So a crash leaves at most a
//! file that is longer than necessary.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use os::Transaction;

use crate::device::BlockDevice;
use crate::onode::BLOCK;
use crate::state::Shared;
use crate::superblock::Superblock;

/// Returns the new size.
pub fn enlarge_files(dir: &Path, block: &dyn BlockDevice, superblock: Superblock, size: u64) -> io::Result<u64> {
    // It is longer if the superblock is from a backup.
    let size = size.max(block.len());
    block.set_len(size)?;
    block.sync()?;
    Superblock { size, ..superblock }.write(dir)?;
    Ok(size)
}

/// See [`crate::Options::grows`].
#[derive(Debug)]
pub struct Growth {
    dir: PathBuf,
    superblock: Superblock,
    /// After a failure: how much must be needed for the next attempt, which costs a sync.
    retry_at: AtomicU64,
}

impl Growth {
    pub fn new(dir: &Path, superblock: Superblock) -> Self {
        Self { dir: dir.to_owned(), superblock, retry_at: AtomicU64::new(0) }
    }

    /// Keeps half of the store free after this transaction, if it can.
    pub fn make_room(&self, shared: &Shared, txn: &Transaction) {
        let blocks = shared.read_state().alloc.lock().used() + txn.ops.len() as u64;
        let needed = blocks * BLOCK + txn.data_len() as u64 + shared.wal_ring + shared.devices.kv.len();
        if 2 * needed <= shared.size() || needed < self.retry_at.load(Ordering::Relaxed) {
            return;
        }
        let size = (2 * needed).next_power_of_two();
        match enlarge_files(&self.dir, &*shared.devices.block, self.superblock.clone(), size) {
            Ok(size) => shared.enlarge(size),
            Err(e) => {
                tracing::warn!("{}: the store cannot grow: {e}", shared.disk);
                let left = shared.size().saturating_sub(needed);
                self.retry_at.store(needed + if left > shared.size() / 8 { left / 4 } else { 0 }, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::device::others;
    use crate::{Geometry, Options, Store, fsck};

    #[test]
    fn a_store_on_a_full_file_system_keeps_its_size_until_there_is_space() {
        let dir = std::env::temp_dir().join(format!("spirula-growth-{}", std::process::id()));
        let geometry = Geometry { uuid: Default::default(), size: 32 << 20, wal_ring: 2 << 20 };
        Store::mkfs(&dir, &geometry, Default::default()).unwrap();
        others::fill_after(0);
        let size = Store::grow(&dir, 64 << 20);
        others::fill_after(u64::MAX);
        assert_eq!(size.unwrap(), 32 << 20);
        Store::open_unthreaded(&dir, Options::default()).unwrap().close().unwrap();
        assert_eq!(fsck(&dir), []);
        assert_eq!(Store::grow(&dir, 64 << 20).unwrap(), 64 << 20);
        // Too large for ext4, but not for XFS.
        std::assert_matches!(Store::grow(&dir, 1 << 45), Ok(size) if size == 64 << 20 || size == 1 << 45);
        std::fs::remove_dir_all(dir).unwrap();
    }
}
