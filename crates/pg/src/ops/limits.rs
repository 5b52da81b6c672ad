//! Limits that Ceph does not have. Without them, a short request could take all memory of an OSD, or leave something that no
//! message between OSDs can carry. The receiver would refuse such a message each time it is sent. The sizes of messages here are
//! those that OSDs of every version accept.

use std::collections::BTreeMap;

use bytes::Bytes;
use denc::ByteStr;
use os::{ReadError, TxOp};
use sorted::SortedMap;
use types::errno::{EFBIG, EMSGSIZE};
use types::{GHObject, SnapId};

use super::Blocked;
use super::exec::{Exec, Step, Stop};
use super::snapset_splices::snapset_bytes;
use crate::env::PgConfig;
use crate::object::SS_ATTR;
use crate::snap_map;

/// What the ops of a request may read and write in all. A message has at most 512 MiB of data.
pub const REQUEST_BYTES_MAX: u64 = 480 << 20;
/// An object's attributes and omap header together, and each value in its omap. Recovery sends them in the front of one
/// message, which has at most 128 MiB.
pub const ATTRS_BYTES_MAX: u64 = 100 << 20;
/// The data of a push, which is in that front too.
pub const RECOVERY_CHUNK_MAX: u64 = 8 << 20;
/// The ranges in all overlaps of an object's clones, which take 16 bytes each in its snapset.
pub const OVERLAP_RANGES_MAX: usize = 1 << 18;
/// Past that, an overlap keeps only its largest ranges. Recovery uses none that has many more.
pub(super) const OVERLAP_RANGES_KEPT: usize = 8;
/// The watchers of an object. A push has them twice.
pub(super) const WATCHERS_MAX: usize = 1 << 15;
/// A snapset may take this fraction of the limit for attributes besides it. A message has room for that twice, and for the
/// overlaps' growth.
const SMALL_SNAPSET_DIVISOR: u64 = 16;
/// An omap key. Recovery repeats it in the front of a message, to say how far it is.
pub const OMAP_KEY_MAX: usize = 1 << 20;
/// The results that the log keeps of a write, unless `osd_max_write_op_reply_len` is more than a quarter of this. Peering
/// sends thousands of them in the front of one message.
pub(super) const RETURNS_BYTES_MAX: usize = 4 << 10;
/// What each result takes there besides its data.
pub(crate) const RETURN_BYTES: usize = 8;
/// What an operation of a transaction takes besides its data, in memory and in messages, roughly.
const OP_BYTES: u64 = 512;
/// What a block counts as that is mapped or truncated, and a range of an overlap that a rollback goes through.
const VISIT_BYTES: u64 = 16;
/// An omap that is copied for a snapshot may be this many times as large as a request. A record has less than 4 GiB.
const CLONED_OMAP_FACTOR: u64 = 4;
/// The same for all that a write puts into one record. That has at most 4 GiB, with the attributes of up to three objects.
const RECORD_FACTOR: u64 = 7;
/// What an entry of an omap takes in that record besides its key and value, roughly.
const ROW_BYTES: u64 = 32;

/// The encoded size of keys and values.
pub(crate) fn pairs_bytes<'a>(pairs: impl IntoIterator<Item = (&'a ByteStr, &'a Bytes)>) -> u64 {
    pairs.into_iter().map(|(key, value)| (key.len() + value.len() + 8) as u64).sum()
}

/// The size of an operation with what it stores.
pub(crate) fn written_bytes(op: &TxOp) -> u64 {
    let stored = match op {
        // However little is written, it takes a block of its own.
        TxOp::Write { data, .. } => os::BLOCK.max(data.len() as u64),
        TxOp::OmapSetHeader { header, .. } => header.len() as u64,
        TxOp::SetAttrs { attrs: pairs, .. } | TxOp::OmapSet { keys: pairs, .. } => pairs_bytes(pairs),
        TxOp::OmapRm { keys, .. } => keys.iter().map(|key| key.len() as u64 + 4).sum(),
        _ => 0,
    };
    OP_BYTES + stored
}

fn damaged(oid: &GHObject, error: &ReadError) -> Stop {
    Stop::Blocked(Blocked::Damaged { soid: oid.hobj.clone(), why: error.to_string() })
}

impl PgConfig {
    /// Whether a snapset of this size fits into a message twice, whatever other attributes its object has.
    pub(crate) fn is_small_snapset(&self, bytes: usize) -> bool {
        bytes as u64 <= self.attrs_bytes_max / SMALL_SNAPSET_DIVISOR
    }
}

impl Exec<'_, '_> {
    /// Checked before each op and each write of a method, so a single read is never refused, and before a write is
    /// submitted.
    pub fn check_request_bytes(&self) -> Step {
        let bytes = self.data_bytes + self.visited * VISIT_BYTES;
        if bytes <= self.env.cfg.request_bytes_max { Ok(()) } else { Err(Stop::Refused(EMSGSIZE)) }
    }

    /// Counts metadata that a method has read. It may decode all of it, and return nothing.
    pub fn note_examined(&mut self, bytes: u64) {
        self.visited += bytes / VISIT_BYTES;
    }

    /// Checks that recovery can send each of these omap entries.
    pub fn check_omap_entries(&self, entries: &SortedMap<ByteStr, Bytes>) -> Step {
        let fits = |(key, value): (&ByteStr, &Bytes)| {
            key.len() <= OMAP_KEY_MAX && value.len() as u64 <= self.env.cfg.attrs_bytes_max
        };
        if entries.iter().all(fits) { Ok(()) } else { Err(EFBIG.into()) }
    }

    /// Checks that the write fits into a single record of the store's log. That also has the index of a new clone, the omaps
    /// that are copied for a snapshot or a rollback, and the keys of the ranges that are removed.
    pub fn check_record_bytes(&self) -> Step {
        let [cloned_max, record_max] = [CLONED_OMAP_FACTOR, RECORD_FACTOR].map(|n| n * self.env.cfg.request_bytes_max);
        let copied = |oid, max| self.omap_bytes(oid, (None, None), |key, value| key.len() + value.len(), max);
        let mut bytes = self.data_bytes;
        if self.needs_clone() {
            bytes += snap_map::index_bytes(self.soid(), self.new_snaps()) as u64;
            if self.before.oi.is_omap() {
                bytes += copied(&self.goid, cloned_max)?;
            }
        }
        for op in &self.txn.ops {
            let room = record_max.saturating_sub(bytes);
            bytes += match op {
                TxOp::Clone { oid, .. } => copied(oid, room)?,
                TxOp::OmapRmRange { first, last, .. } => {
                    self.omap_bytes(&self.goid, (Some(first), Some(last)), |key, _| key.len(), room)?
                }
                _ => 0,
            };
        }
        if bytes <= record_max { Ok(()) } else { Err(EFBIG.into()) }
    }

    /// The size of the rows between two keys in a record. EFBIG once that is more than `max`.
    fn omap_bytes(
        &self,
        oid: &GHObject,
        (after, before): (Option<&ByteStr>, Option<&ByteStr>),
        row_bytes: fn(&ByteStr, &Bytes) -> usize,
        max: u64,
    ) -> Step<u64> {
        const PAGE: usize = 64;
        let (mut after, mut bytes) = (after.cloned(), 0);
        loop {
            let [from, to] = [after.as_ref(), before].map(|key| key.map(ByteStr::as_bytes));
            let page = self.env.store.omap_between(self.coll(), oid, from, to, PAGE);
            let (rows, has_more) = page.map_err(|e| damaged(oid, &e))?;
            bytes += rows.iter().map(|(key, value)| ROW_BYTES + row_bytes(key, value) as u64).sum::<u64>();
            if bytes > max {
                return Err(EFBIG.into());
            }
            if !has_more {
                return Ok(bytes);
            }
            after = rows.last().map(|(key, _)| key.clone());
        }
    }

    /// How many snapshots were made since the object's last write.
    fn new_snaps(&self) -> usize {
        self.snapc.snaps.iter().take_while(|snap| **snap > self.snapset.seq).count()
    }

    /// Checks the size that attributes and omap header have after a vector that sets any, or adds a clone to a large snapset.
    pub fn check_attrs_bytes(&self) -> Step {
        let growth = if self.needs_clone() { self.new_snaps() * size_of::<SnapId>() } else { 0 };
        let has_large_snapset = growth > 0 && !self.env.cfg.is_small_snapset(snapset_bytes(&self.snapset) + growth);
        let sets_any =
            |op: &TxOp| matches!(op, TxOp::SetAttrs { .. } | TxOp::OmapSetHeader { .. } | TxOp::Clone { .. });
        if !has_large_snapset && !self.txn.ops.iter().any(sets_any) {
            return Ok(());
        }
        let (mut attrs, mut header) = (BTreeMap::new(), 0);
        let (store, coll) = (self.env.store, self.coll());
        if self.before.exists {
            attrs.extend(store.attrs(coll, &self.goid).map_err(|e| self.damaged(e))?.unwrap_or_default());
            header = store.omap_header(coll, &self.goid).map_err(|e| self.damaged(e))?.len();
        }
        for op in &self.txn.ops {
            match op {
                TxOp::SetAttrs { attrs: set, .. } => attrs.extend(set.clone()),
                TxOp::RmAttr { name, .. } => _ = attrs.remove(name),
                TxOp::OmapSetHeader { header: set, .. } => header = set.len(),
                TxOp::OmapClear { .. } => header = 0,
                // A rollback.
                TxOp::Clone { oid, .. } => {
                    attrs.extend(store.attrs(coll, oid).map_err(|e| damaged(oid, &e))?.unwrap_or_default());
                    header = store.omap_header(coll, oid).map_err(|e| damaged(oid, &e))?.len();
                }
                TxOp::Remove { .. } => {
                    attrs.retain(|name, _| name == SS_ATTR);
                    header = 0;
                }
                _ => (),
            }
        }
        let bytes = pairs_bytes(&attrs) + (header + growth) as u64;
        if bytes <= self.env.cfg.attrs_bytes_max { Ok(()) } else { Err(EFBIG.into()) }
    }
}
