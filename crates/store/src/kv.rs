//! The metadata's rows, and [`KvBase`], which stores them at every checkpoint.
//!
//! New stores have a [`TreeBase`]. Older ones may have a [`RedbBase`], if there was no space to convert them.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::bitmap::Bitmap;
use crate::device::{BlockDevice, is_full};
use crate::overlay::Overlay;
use crate::redb_base::RedbBase;
use crate::space::Space;
use crate::tree::{self, TreeBase};

/// The tables of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Collection → how many bits of the hash select its objects.
    Coll,
    /// Collection and object → onode.
    Object,
    /// Object number and chunk → chunk.
    Chunk,
    /// Omap number and key → value.
    Omap,
    /// Group of blocks → which of them have more than one owner.
    Shared,
    /// Number of chunk rows → how many further objects have each of them.
    ChunkOwners,
    /// Number → base of a large attribute.
    Attribute,
}

impl Table {
    pub const ALL: [Self; 7] =
        [Self::Coll, Self::Object, Self::Chunk, Self::Omap, Self::Shared, Self::ChunkOwners, Self::Attribute];

    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code)).copied()
    }
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum KvError {
    #[error("metadata: {0}")]
    Db(String),
    /// It cannot be written, because the file system or the device is full.
    #[error("metadata: {0}")]
    Full(String),
    #[error("metadata: a row of table {0:?} does not match its checksum")]
    BadCrc(Table),
    #[error("metadata: the tree in `kv` is damaged{0}")]
    Damaged(String),
    /// Never with [`Wait::Yes`].
    #[error("metadata: it is not in memory")]
    NotInMemory,
}

/// Whether a look-up may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    Yes,
    No,
    /// No, but the disk begins to read what is missing.
    Later,
}

impl KvError {
    /// `what` failed because of `e`.
    pub(crate) fn io(what: &str, e: &io::Error) -> Self {
        let why = format!("{what}: {e}");
        if is_full(e) { Self::Full(why) } else { Self::Db(why) }
    }
}

/// How much of the log the checkpoint contains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mark {
    /// Where replay starts in the log, and the first transaction of the batch there.
    pub wal_pos: u64,
    pub wal_txn: u64,
    /// The checkpoint contains all transactions up to this one.
    pub applied_txn: u64,
    /// Objects, omaps and bases of attributes have numbers below this.
    pub next_id: u64,
}

impl Mark {
    /// That of an empty store.
    pub fn first() -> Self {
        Self { wal_txn: 1, next_id: 1, ..Self::default() }
    }
}

pub type Row = (Vec<u8>, Bytes);
pub type Rows<'a> = Box<dyn Iterator<Item = Result<Row, KvError>> + 'a>;

/// Stores checkpoints. Readers see the state of the last [`Self::refresh`].
pub trait KvBase: Send + Sync + fmt::Debug {
    /// A [`RedbBase`] always waits.
    fn get(&self, table: Table, key: &[u8], wait: Wait) -> Result<Option<Bytes>, KvError>;
    /// How often readers have waited for the disk since the last call.
    fn take_waits(&self) -> u32 {
        0
    }
    /// Rows in `from..to`.
    fn range(&self, table: Table, from: &[u8], to: &[u8], wait: Wait) -> Result<Rows<'_>, KvError>;
    /// `false` only if the table has no rows. It does not step over removed ones, of which there may be millions.
    fn may_have_rows(&self, table: Table) -> Result<bool, KvError> {
        Ok(self.range(table, &[], &[0xff; 16], Wait::Yes)?.next().transpose()?.is_some())
    }
    /// About how much space a table takes, with the rows that merges have yet to drop; 0 if unknown. May wait for the disk.
    fn table_bytes(&self, _table: Table) -> Result<u64, KvError> {
        Ok(0)
    }
    /// Applies all changes and the mark atomically and durably.
    fn apply(&self, changes: &Overlay, mark: Mark) -> Result<(), KvError>;
    /// Keeps [`Self::apply`] from reading older rows, which may be damaged. It then neither merges nor removes the rows of
    /// dropped numbers, so this is only for a copy that will be discarded.
    fn stop_reading_old_rows(&self) {}
    /// Takes a step towards giving back the space of removed rows, if the disk needs it or has needed it. `gain_min`:
    /// space is short, and so many bytes would help. Returns whether it took one; then [`Self::refresh`] must follow.
    fn tidy(&self, _gain_min: Option<u64>) -> Result<bool, KvError> {
        Ok(false)
    }
    /// Whether [`Self::tidy`] has taken no step only because readers still use the space that it would free.
    fn tidying_awaits_readers(&self) -> bool {
        false
    }
    /// Lets [`Self::tidy`] merge all rows once, however little that frees.
    fn request_compaction(&self) {}
    fn set_cache_bytes(&self, _bytes: usize) {}
    /// Tells how much space merges can rely on when the disk is full.
    fn set_reserve(&self, _bytes: u64) {}
    fn refresh(&self) -> Result<(), KvError>;
    /// Does the part of [`Self::refresh`] that takes time, and returns the rest, to be called once. Dropping that takes time, too.
    fn prepare_refresh(&self) -> Box<dyn FnMut() -> Result<(), KvError> + '_> {
        Box::new(|| self.refresh())
    }
    fn mark(&self) -> Result<Mark, KvError>;
    /// Verifies everything; `false` if something is damaged that can be rebuilt.
    fn check(&mut self) -> Result<bool, KvError>;
    /// The blocks in use and the space of each pool as of [`Self::mark`]; `None` if the rows must be counted.
    fn usage(&self) -> Result<Option<(Bitmap, Space)>, KvError> {
        Ok(None)
    }
    /// The blocks in use, counted again if [`Self::usage`] cannot be read.
    fn used_blocks(&self) -> Result<Option<Bitmap>, KvError> {
        Ok(None)
    }
    /// How much of the space that it occupies can take new rows of up to this size, as of the last [`Self::refresh`].
    fn unused(&self, _row_bytes: u64) -> u64 {
        0
    }
    /// The same with the smaller gaps, which are otherwise left to merges.
    fn unused_with_small_gaps(&self, row_bytes: u64) -> u64 {
        self.unused(row_bytes)
    }
    /// Segments are tiny in tests otherwise.
    #[cfg(test)]
    fn set_segment_bytes(&self, _bytes: usize) {}
    /// Whether a few small checkpoints fit if the device cannot grow beyond `len`, as of the last [`Self::refresh`].
    fn has_room_within(&self, _len: u64) -> bool {
        true
    }
    /// Whether [`Self::set_usage`] would leave enough space for checkpoints.
    fn has_room_for_usage(&self, _used: &Bitmap) -> bool {
        true
    }
    /// Corrects [`Self::usage`], durably.
    fn set_usage(&self, _used: &Bitmap, _space: &Space) -> Result<(), KvError> {
        Ok(())
    }
}

/// Opens what is on the device; an empty one gets a tree.
pub fn open(device: Arc<dyn BlockDevice>, cache_bytes: usize) -> Result<Box<dyn KvBase>, KvError> {
    Ok(match has_redb(&*device)? {
        true => Box::new(RedbBase::open(device, cache_bytes)?),
        false => Box::new(TreeBase::open(device, cache_bytes)?),
    })
}

/// As [`open`], for a store that will be used: damage must not go unnoticed.
pub fn open_verified(device: Arc<dyn BlockDevice>, cache_bytes: usize) -> Result<Arc<dyn KvBase>, KvError> {
    Ok(match has_redb(&*device)? {
        true => Arc::new(RedbBase::open_checked(device, cache_bytes)?),
        // Verifies what it reads.
        false => Arc::new(TreeBase::open(device, cache_bytes)?),
    })
}

/// Whether the device has the metadata of an older store.
pub fn has_redb(device: &dyn BlockDevice) -> Result<bool, KvError> {
    let is_tree = device.is_empty() || tree::is_tree(device).map_err(|e| KvError::Db(e.to_string()))?;
    Ok(!is_tree)
}
