//! Moving a PG from one stopped OSD's store to another's: the code behind `spirula store export` and `import`
//! (Ceph: `ceph-objectstore-tool --op export` and `import`). `docs/formats/pg-export.md` describes the file.
//!
//! Invariants:
//! - An incomplete or damaged file is refused before anything is written: frames are numbered and checksummed, and
//!   the last one holds the totals.
//! - A partly imported PG is marked as being deleted, so that an OSD that starts on it removes it.
//! - An object that could not be read at the export is in the missing set of the imported copy.

mod export;
mod format;
mod import;
mod known_blocks;
#[cfg(test)]
mod tests;

pub use export::{ExportError, Exported, export};
pub use format::{FileError, Head, Totals, check};
pub use import::{ImportError, bytes_in, import, remove_pg};

use os::{Coll, ObjectRead, ReadError, Transaction};
use types::{GHObject, HObject, PgInfo, SpgId};

use crate::pg::LoadError;
use crate::{persist, snap_map};

/// A PG's own metadata in a store, in brief.
#[derive(Debug)]
pub struct Summary {
    pub info: PgInfo,
    /// The epoch of the last OSD map that it processed.
    pub epoch: types::Epoch,
    /// Objects in its missing set.
    pub missing: usize,
    pub deleting: bool,
}

/// Reads the metadata of a PG that the store holds.
///
/// # Errors
/// If it cannot be read or decoded.
pub fn summary(id: SpgId, store: &dyn ObjectRead) -> Result<Summary, LoadError> {
    let stored = persist::read(id, store)?;
    let missing = stored.missing.len();
    Ok(Summary { info: stored.info, epoch: stored.epoch, missing, deleting: stored.deleting.is_some() })
}

/// Objects listed at a time.
const LIST_BATCH: usize = 512;

/// Calls `each` for every object of a collection except the one with the PG's metadata.
///
/// # Errors
/// If the objects cannot be listed, or if `each` fails.
pub fn for_each_object<E: From<ReadError>>(
    store: &dyn ObjectRead,
    coll: Coll,
    mut each: impl FnMut(GHObject) -> Result<(), E>,
) -> Result<(), E> {
    let mut from = Some(GHObject::min());
    while let Some(at) = from {
        let (objects, next) = store.list(coll, &at, LIST_BATCH)?;
        objects.into_iter().filter(|o| !o.is_pgmeta()).try_for_each(&mut each)?;
        from = next;
    }
    Ok(())
}

/// Extends a transaction that removes objects so that it also updates the index of clones.
///
/// # Errors
/// If the index cannot be read.
pub fn update_snap_index(store: &dyn ObjectRead, coll: Coll, txn: &mut Transaction) -> Result<(), ReadError> {
    snap_map::SnapMap::default().prepare(store, coll, txn)
}

/// The version of an object in the store; `None` if its info cannot be read or decoded.
pub(crate) fn stored_version(store: &dyn ObjectRead, coll: Coll, oid: &GHObject) -> Option<types::EVersion> {
    let raw = store.attr(coll, oid, crate::object::OI_ATTR.as_bytes()).ok()??;
    denc::from_bytes::<types::ObjectInfo>(raw).ok().map(|oi| oi.version)
}

/// The number of clones in a head's snapset.
pub fn clone_count(store: &dyn ObjectRead, coll: Coll, head: &HObject) -> usize {
    let raw = store.attr(coll, &head.clone().into(), crate::object::SS_ATTR.as_bytes()).ok().flatten();
    raw.and_then(|raw| denc::from_bytes::<types::SnapSet>(raw).ok()).map_or(0, |set| set.clones.len())
}
