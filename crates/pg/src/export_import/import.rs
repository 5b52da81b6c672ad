//! Writes an exported PG into a store, and removes a PG from one.

use std::io::Read;

use bytes::Bytes;
use os::{Coll, ObjectRead, ReadError, Transaction, TxOp};
use types::{EVersion, GHObject, HObject, ObjectInfo, SpgId};

use super::for_each_object;
use super::format::{FileError, Frame, Frames, Totals};
use super::known_blocks::KnownBlocks;
use crate::object::OI_ATTR;
use crate::persist::{self, Dirty, Leftovers, Parts};
use crate::pg::LoadError;
use crate::snap_map::{self, SnapMap};

/// A transaction is submitted once it has this much data or this many operations.
const TXN_BYTES: usize = 4 << 20;
const TXN_OPS: usize = 512;
const BLOCK: usize = os::BLOCK as usize;
/// Smaller objects share nothing, because that takes a commit for each.
const SHARED_MIN: u64 = 16 << 10;

/// Why a PG could not be imported or removed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("cannot read the store: {0}")]
    Read(#[from] ReadError),
    #[error("cannot write to the store: {0}")]
    Submit(String),
}

/// Submits a transaction. Reads must show it at once; it must be durable when the import reports success.
pub type Submit<'a> = dyn FnMut(Transaction) -> Result<(), String> + 'a;

/// Writes an exported PG into the store. The caller has verified the file and that this store may hold the PG. `bits`
/// is the number of hash bits that select the PG's objects; `extra` is added to the first transaction.
///
/// # Errors
/// If the file is invalid or the store fails. The partly imported PG stays marked as being deleted.
pub fn import(
    input: impl Read,
    store: &dyn ObjectRead,
    bits: u32,
    extra: Transaction,
    submit: &mut Submit<'_>,
) -> Result<Totals, ImportError> {
    let (mut frames, head) = Frames::new(input)?;
    let id = head.pgid;
    let coll = Coll::Pg(id);
    let mut importer = Importer {
        store,
        id,
        coll,
        txn: extra,
        bytes: 0,
        clones: SnapMap::default(),
        at: None,
        info: None,
        known: KnownBlocks::default(),
        may_share: false,
        submit,
    };
    importer.txn.push(TxOp::MkColl { coll, bits });
    // The mark and the PG's metadata go into one transaction, before any object.
    persist::mark_deleting(id, Leftovers::MayBeBad, &mut importer.txn);
    let mut skipped = Vec::new();
    let mut begun = false;
    while let Some(frame) = frames.next()? {
        if !begun && !matches!(frame, Frame::PgMeta(_)) {
            importer.flush()?;
            begun = true;
        }
        let in_place = match frame {
            Frame::PgMeta(keys) => {
                importer.txn.push(TxOp::OmapSet { coll, oid: GHObject::pgmeta(id.pgid), keys });
                !begun
            }
            Frame::Skipped { oid, need } => {
                skipped.push((oid.hobj, need));
                true
            }
            Frame::Head(_) | Frame::End(_) => false,
            object => importer.object(object)?,
        };
        if !in_place {
            return Err(FileError::Misplaced(frames.last()).into());
        }
    }
    importer.end_object();
    importer.flush()?;
    importer.finish(skipped)?;
    Ok(frames.totals())
}

struct Importer<'a, 'b> {
    store: &'a dyn ObjectRead,
    id: SpgId,
    coll: Coll,
    txn: Transaction,
    bytes: usize,
    clones: SnapMap,
    /// The object that the following data and omap frames belong to.
    at: Option<GHObject>,
    /// Its info, which is written last: backfill would keep an incomplete object that has the right version.
    info: Option<Bytes>,
    /// The data of its family so far, and whether it may share any.
    known: KnownBlocks,
    may_share: bool,
    submit: &'a mut Submit<'b>,
}

impl Importer<'_, '_> {
    /// Handles a frame of an object. False if the frame is out of place.
    fn object(&mut self, frame: Frame) -> Result<bool, ImportError> {
        let coll = self.coll;
        match frame {
            Frame::Object(mut o) => {
                self.end_object();
                let oid = o.oid;
                let follows_clone = self.at.as_ref().is_some_and(|at| at.hobj.is_same_family(&oid.hobj));
                self.may_share = (follows_clone || oid.hobj.is_snap()) && o.size >= SHARED_MIN;
                if !follows_clone {
                    self.known = KnownBlocks::default();
                } else if self.may_share {
                    self.flush()?;
                }
                self.bytes += o.attrs.values().map(Bytes::len).sum::<usize>() + o.omap_header.len();
                self.txn.push(TxOp::Touch { coll, oid: oid.clone() });
                self.txn.push(TxOp::Truncate { coll, oid: oid.clone(), size: o.size });
                self.info = o.attrs.remove(OI_ATTR.as_bytes());
                self.txn.ops.extend(hint(coll, &oid, self.info.as_ref()));
                self.txn.push(TxOp::SetAttrs { coll, oid: oid.clone(), attrs: o.attrs });
                if !o.omap_header.is_empty() {
                    self.txn.push(TxOp::OmapSetHeader { coll, oid: oid.clone(), header: o.omap_header });
                }
                if oid.hobj.is_snap() {
                    self.bytes += snap_map::index_bytes(&oid.hobj, o.snaps.len());
                    self.clones.set(&oid.hobj, o.snaps);
                }
                self.at = Some(oid);
            }
            Frame::Data { off, data } => {
                let Some(oid) = self.at.clone() else { return Ok(false) };
                self.bytes += data.len();
                self.write(&oid, off, &data)?;
            }
            Frame::Omap(keys) => {
                let Some(oid) = self.at.clone() else { return Ok(false) };
                self.bytes += keys.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>();
                self.txn.push(TxOp::OmapSet { coll, oid, keys });
            }
            _ => return Ok(false),
        }
        if self.bytes >= TXN_BYTES || self.txn.ops.len() >= TXN_OPS {
            self.flush()?;
        }
        Ok(true)
    }

    fn end_object(&mut self) {
        if let Some((oid, info)) = self.at.clone().zip(self.info.take()) {
            self.txn.push(TxOp::SetAttrs { coll: self.coll, oid, attrs: [(OI_ATTR.into(), info)].into() });
        }
    }

    /// Writes data, and shares the blocks that an earlier member of the family has in the same place.
    fn write(&mut self, oid: &GHObject, off: u64, data: &Bytes) -> Result<(), ImportError> {
        let coll = self.coll;
        let blocks = (off..).step_by(BLOCK).zip(data.chunks(BLOCK));
        let sources: Vec<_> =
            blocks.map(|(at, block)| self.may_share.then(|| self.known.note(oid.hobj.snap, at, block))?).collect();
        let mut start = 0;
        for run in sources.chunk_by(|a, b| a == b) {
            let part = data.slice(start..data.len().min(start + run.len() * BLOCK));
            let (off, len, dest) = (off + start as u64, part.len() as u64, oid.clone());
            start += part.len();
            self.txn.push(match run[0].map(|snap| GHObject::from(oid.hobj.with_snap(snap))) {
                Some(oid) if self.store.read(coll, &oid, off, len)?.is_some_and(|theirs| theirs == part) => {
                    TxOp::CloneRange { coll, oid, dest, off, len, dest_off: off }
                }
                _ => TxOp::Write { coll, oid: dest, off, data: part, fadvise: 0 },
            });
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ImportError> {
        let mut txn = std::mem::take(&mut self.txn);
        std::mem::take(&mut self.clones).prepare(self.store, self.coll, &mut txn)?;
        self.bytes = 0;
        if txn.is_empty() { Ok(()) } else { (self.submit)(txn).map_err(ImportError::Submit) }
    }

    /// Reads the PG back, adds skipped objects to its missing set, and removes the mark that it is being deleted.
    fn finish(&mut self, mut skipped: Vec<(HObject, EVersion)>) -> Result<(), ImportError> {
        let mut stored = persist::read(self.id, self.store)?;
        // What backfill has not reached may have been deleted long ago.
        skipped.retain(|(soid, _)| *soid <= stored.info.last_backfill);
        let mut txn = Transaction::new();
        if !skipped.is_empty() {
            for (soid, need) in &skipped {
                // The copy may have needed another version already: a later one, or the one before a divergent write.
                match stored.missing.get(soid).filter(|item| !item.need.is_zero()) {
                    Some(_) => stored.missing.revise_have(soid, EVersion::ZERO),
                    None => stored.missing.add(soid, *need, EVersion::ZERO, false),
                }
            }
            // Peering asks for the missing set only of a copy that does not look complete.
            stored.info.last_complete = EVersion::ZERO;
            let persist::Stored { epoch, info, past, mut log, mut missing, .. } = stored;
            let parts = Parts { id: self.id, epoch, info: &info, past: &past, log: &mut log, missing: &mut missing };
            persist::write(Dirty { info: true, ..Dirty::default() }, parts, &mut txn);
        }
        persist::unmark_deleting(self.id, &mut txn);
        (self.submit)(txn).map_err(ImportError::Submit)
    }
}

/// The hint that an object with this info had, if it concerns compression.
fn hint(coll: Coll, oid: &GHObject, info: Option<&Bytes>) -> Option<TxOp> {
    let info: ObjectInfo = denc::from_bytes(info?.clone()).ok()?;
    let (object_size, write_size, flags) = (info.expected_object_size, info.expected_write_size, info.alloc_hint_flags);
    (flags != 0).then(|| TxOp::SetAllocHint { coll, oid: oid.clone(), object_size, write_size, flags })
}

/// Roughly how much a transaction stores.
pub fn bytes_in(txn: &Transaction) -> u64 {
    txn.ops.iter().map(crate::ops::limits::written_bytes).sum()
}

/// Removes a PG and returns the number of its objects. It is marked as being deleted first, so that an OSD that starts
/// after a crash finishes the removal.
///
/// # Errors
/// If the store fails.
pub fn remove_pg(id: SpgId, store: &dyn ObjectRead, submit: &mut Submit<'_>) -> Result<u64, ImportError> {
    let coll = Coll::Pg(id);
    let mut txn = Transaction::new();
    persist::mark_deleting(id, Leftovers::MayBeBad, &mut txn);
    submit(txn).map_err(ImportError::Submit)?;
    let mut removed = 0;
    for coll in [Coll::Temp(id), coll] {
        if !store.collection_exists(coll) {
            continue;
        }
        let mut objects = Vec::new();
        for_each_object::<ReadError>(store, coll, |oid| {
            objects.push(oid);
            Ok(())
        })?;
        removed += objects.len() as u64;
        let mut objects = objects.into_iter().peekable();
        while objects.peek().is_some() {
            let (mut txn, mut bytes) = (Transaction::new(), 0);
            while let Some(oid) = objects.next_if(|_| txn.ops.len() < TXN_OPS && bytes < TXN_BYTES) {
                if oid.hobj.is_snap() {
                    bytes += snap_map::index_bytes(&oid.hobj, SnapMap::default().current(store, &oid.hobj)?.len());
                }
                txn.push(TxOp::Remove { coll, oid });
            }
            super::update_snap_index(store, coll, &mut txn)?;
            submit(txn).map_err(ImportError::Submit)?;
        }
        let mut txn = Transaction::new();
        txn.push(TxOp::Remove { coll, oid: GHObject::pgmeta(id.pgid) });
        txn.push(TxOp::RmColl { coll });
        submit(txn).map_err(ImportError::Submit)?;
    }
    Ok(removed)
}
