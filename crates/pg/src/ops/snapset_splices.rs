//! Stores and replicates only the part of a snapset that a write changes. Unlike Ceph, which sends all of it every time.
//!
//! A snapset grows with every clone, by 16 bytes for each range that was written, but a write that makes no clone changes at
//! most the overlap of the newest one. The splices for that also name the snapset's length and `seq`, and the size of that
//! overlap. A copy in which these differ loses its snapset, so that nobody trusts it until it is repaired.
//!
//! Invariant: a snapset is spliced only if this primary has sent all of it in this interval, and nothing but its writes has
//! changed the object since. So a snapset that was changed while its OSD was stopped, or by a salvage, is sent whole first.

use std::sync::Arc;

use denc::{Encoder, to_bytes};
use os::{Splice, Transaction, TxOp};
use types::{IntervalSet, SnapId, SnapSet, features};

use super::WriteSet;
use super::exec::{Exec, SS_NAME};

/// A replica sets this bit in the `tid` of its confirmation of an activation if it knows [`TxOp::SpliceAttr`].
pub(crate) const SPLICES_ATTRS: u64 = 2;

/// Sizes in the encoding of a snapset: its version and that of the oldest reader, …
const VERSIONS: usize = 2;
/// … a length or count, …
const COUNT: usize = 4;
/// … a snapshot's ID or a clone's size, …
const NUMBER: usize = 8;
/// … and an interval.
const INTERVAL: usize = 16;

impl Exec<'_, '_> {
    /// What makes the new snapset from the stored one after `txn`. `None` if it has to be written whole.
    pub(super) fn snapset_splices(&self, txn: &Transaction) -> Option<Vec<Splice>> {
        let was_sent = self.env.splice_snapsets_after.is_some_and(|version| self.before.oi.version > version);
        if !was_sent || self.snapset.clones.is_empty() || !txn.ops.iter().all(keeps_snapset) {
            return None;
        }
        let (old, new) = (&self.snapset_before, &self.snapset);
        let splices = splices(old, new)?;
        debug_assert_eq!(os::spliced(to_bytes(old, features::ALL), &splices), Some(to_bytes(new, features::ALL)));
        Some(splices)
    }
}

impl WriteSet {
    /// Whether it gives a head with clones a new version without sending its snapset, as the record of a digest does.
    pub(crate) fn leaves_out_snapset(&self) -> bool {
        let has_snapset = |op: &TxOp| match op {
            TxOp::SetAttrs { attrs, .. } => attrs.contains_key(&*SS_NAME),
            op => matches!(op, TxOp::SpliceAttr { .. }),
        };
        self.contexts.iter().any(|context| !context.ssc.clones.is_empty()) && !self.txn.ops.iter().any(has_snapset)
    }
}

/// Whether an op of a client's write leaves the stored snapset as it is.
fn keeps_snapset(op: &TxOp) -> bool {
    use TxOp as T;
    let is_data = matches!(op, T::Touch { .. } | T::Write { .. } | T::Zero { .. } | T::Truncate { .. });
    let is_omap = matches!(
        op,
        T::OmapSet { .. } | T::OmapRm { .. } | T::OmapRmRange { .. } | T::OmapSetHeader { .. } | T::OmapClear { .. }
    );
    is_data || is_omap || matches!(op, T::SetAllocHint { .. } | T::SetAttrs { .. } | T::RmAttr { .. })
}

/// The splices between two encodings. `None` if more than the newest overlap differs, or if they would save little.
fn splices(old: &Arc<SnapSet>, new: &Arc<SnapSet>) -> Option<Vec<Splice>> {
    let ((clone, before), (_, after)) = (old.clone_overlap.last_key_value()?, new.clone_overlap.last_key_value()?);
    if !Arc::ptr_eq(old, new) && !agree_but_for_newest_overlap(old, new) {
        return None;
    }
    let (overlap_at, len) = layout(old);
    let new_len = len - INTERVAL * before.num_intervals() + INTERVAL * after.num_intervals();
    let (same, removed, added) = difference(before, after);
    let header = |len: usize| to_bytes(&((len - VERSIONS - COUNT) as u32, old.seq), 0);
    let count = |overlap: &IntervalSet| to_bytes(&(*clone, overlap.num_intervals() as u32), 0);
    let intervals = |overlap: &IntervalSet, n| {
        let mut e = Encoder::with_capacity(0, INTERVAL * n);
        overlap.iter().skip(same).take(n).for_each(|interval| e.put(&interval));
        e.finish()
    };
    let splices = [
        (VERSIONS, header(len), header(new_len)),
        (overlap_at, count(before), count(after)),
        (overlap_at + NUMBER + COUNT + INTERVAL * same, intervals(before, removed), intervals(after, added)),
    ];
    let splices = splices.map(|(at, old, new)| Splice { at: at as u32, old, new });
    (2 * splices.iter().map(Splice::bytes).sum::<usize>() < new_len).then(|| splices.into())
}

fn agree_but_for_newest_overlap(old: &SnapSet, new: &SnapSet) -> bool {
    let SnapSet { seq, snaps, clones, clone_overlap, clone_size, clone_snaps } = old;
    let older = clone_overlap.len() - 1;
    (seq, snaps, clones, clone_size, clone_snaps)
        == (&new.seq, &new.snaps, &new.clones, &new.clone_size, &new.clone_snaps)
        && clone_overlap.keys().eq(new.clone_overlap.keys())
        && clone_overlap.values().take(older).eq(new.clone_overlap.values().take(older))
}

/// The length of a snapset's encoding.
pub(crate) fn snapset_bytes(set: &SnapSet) -> usize {
    layout(set).1
}

/// Where the newest overlap begins in the encoding, and the length of the encoding.
fn layout(set: &SnapSet) -> (usize, usize) {
    let list = |snaps: &Vec<SnapId>| COUNT + NUMBER * snaps.len();
    let overlap = |overlap: &Arc<IntervalSet>| NUMBER + COUNT + INTERVAL * overlap.num_intervals();
    let header = VERSIONS + COUNT + NUMBER + size_of::<bool>();
    let overlaps = COUNT + set.clone_overlap.values().map(overlap).sum::<usize>();
    let overlaps_end = header + list(&set.snaps) + list(&set.clones) + overlaps;
    let sizes = COUNT + 2 * NUMBER * set.clone_size.len();
    let snaps = COUNT + set.clone_snaps.values().map(|snaps| NUMBER + list(snaps)).sum::<usize>();
    let newest = set.clone_overlap.last_key_value().map_or(0, |(_, newest)| overlap(newest));
    (overlaps_end - newest, overlaps_end + sizes + snaps)
}

/// How many intervals are the same at the start, and how many are then replaced by how many. The rest is the same again.
fn difference(old: &IntervalSet, new: &IntervalSet) -> (usize, usize, usize) {
    let first = old.iter().zip(new.iter()).take_while(|(a, b)| a == b).count();
    let (removed, added) = (old.num_intervals() - first, new.num_intervals() - first);
    let last = old.iter().rev().zip(new.iter().rev()).take(removed.min(added)).take_while(|(a, b)| a == b).count();
    (first, removed - last, added - last)
}
