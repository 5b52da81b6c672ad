//! Shortens the transaction of an op vector without changing its result.
//!
//! Some operations take time in proportion to the object, however short they are: a rollback copies the omap, the removal
//! of a range goes through its keys or blocks, and each change of an attribute moves the others. Thousands of them in one request
//! would stop every member of the PG for minutes, or take all of its memory.

use std::collections::BTreeMap;

use os::{BLOCK, Coll, TxOp};
use sorted::SortedMap;
use types::GHObject;

/// All of `ops` must change the object `oid`, and none may read it.
pub(super) fn compact(ops: &mut Vec<TxOp>, coll: Coll, oid: &GHObject) {
    if let Some(last) = ops.iter().rposition(|op| matches!(op, TxOp::Remove { .. })) {
        ops.drain(..last);
    }
    // A copy replaces the attributes that were set before it.
    let first = ops.iter().rposition(|op| matches!(op, TxOp::Clone { .. })).map_or(0, |at| at + 1);
    if ops[first..].iter().filter(|op| changes_attrs(op)).count() > 1 {
        merge_attrs(ops, first, coll, oid);
    }
    if ops.iter().filter(|op| matches!(op, TxOp::OmapRmRange { .. })).count() > 1 {
        separate_ranges(ops);
    }
    if ops.iter().filter(|op| matches!(op, TxOp::Zero { .. })).count() > 1 {
        separate_zeros(ops);
    }
}

fn changes_attrs(op: &TxOp) -> bool {
    matches!(op, TxOp::SetAttrs { .. } | TxOp::RmAttr { .. })
}

/// Replaces the changes of attributes from `first` on with the last change of each.
fn merge_attrs(ops: &mut Vec<TxOp>, first: usize, coll: Coll, oid: &GHObject) {
    let mut last = BTreeMap::new();
    for op in ops.extract_if(first.., |op| changes_attrs(op)) {
        match op {
            TxOp::SetAttrs { attrs, .. } => last.extend(attrs.into_iter().map(|(name, value)| (name, Some(value)))),
            TxOp::RmAttr { name, .. } => _ = last.insert(name, None),
            _ => unreachable!("only changes of attributes are taken"),
        }
    }
    // From the end, so that no attribute is moved and then removed.
    let removed = last.iter().rev().filter(|(_, value)| value.is_none());
    ops.extend(removed.map(|(name, _)| TxOp::RmAttr { coll, oid: oid.clone(), name: name.clone() }));
    let attrs: SortedMap<_, _> = last.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    if !attrs.is_empty() {
        ops.push(TxOp::SetAttrs { coll, oid: oid.clone(), attrs });
    }
}

/// Leaves out of each removed range of omap keys what a later one removes anyway.
fn separate_ranges(ops: &mut Vec<TxOp>) {
    let (mut later, mut reversed) = (Ranges::default(), Vec::with_capacity(ops.len()));
    for op in ops.drain(..).rev() {
        match op {
            TxOp::OmapRmRange { coll, oid, first, last } => {
                let remove = |(first, last)| TxOp::OmapRmRange { coll, oid: oid.clone(), first, last };
                reversed.extend(later.insert(first, last).into_iter().map(remove));
            }
            other => reversed.push(other),
        }
    }
    ops.extend(reversed.into_iter().rev());
}

/// Leaves out of each zeroed range the whole blocks that a later one zeroes anyway. No block is split, since an unreadable
/// one would stay so.
fn separate_zeros(ops: &mut Vec<TxOp>) {
    let (mut later, mut reversed) = (Ranges::default(), Vec::with_capacity(ops.len()));
    for op in ops.drain(..).rev() {
        match op {
            TxOp::Zero { coll, oid, off, len } if len >= 2 * BLOCK => {
                let (first, end) = (off.next_multiple_of(BLOCK), (off + len) / BLOCK * BLOCK);
                let parts = later.insert(first, end).into_iter().chain([(off, first), (end, off + len)]);
                let zero = |(off, end)| TxOp::Zero { coll, oid: oid.clone(), off, len: end - off };
                reversed.extend(parts.filter(|(off, end)| off < end).map(zero));
            }
            other => reversed.push(other),
        }
    }
    ops.extend(reversed.into_iter().rev());
}

/// Ranges that do not overlap: the beginning of each by its end, which is not a part of it.
#[derive(Default)]
struct Ranges<T>(BTreeMap<T, T>);

impl<T: Ord + Clone> Ranges<T> {
    /// Adds a range; returns those parts of it that are new.
    fn insert(&mut self, mut first: T, mut end: T) -> Vec<(T, T)> {
        let (mut new, mut at) = (Vec::new(), first.clone());
        if first >= end {
            return new;
        }
        while let Some((old_end, old_first)) =
            self.0.range(at.clone()..).next().filter(|(_, old_first)| **old_first <= end)
        {
            let (old_first, old_end) = (old_first.clone(), old_end.clone());
            self.0.remove(&old_end);
            if at < old_first {
                new.push((at, old_first.clone()));
            }
            (first, at) = (first.min(old_first), old_end);
        }
        match at < end {
            true => new.push((at, end.clone())),
            false => end = at,
        }
        self.0.insert(end, first);
        new
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use denc::ByteStr;
    use os::{MemStore, ObjectRead, Transaction};
    use types::HObject;

    use super::*;

    const COLL: Coll = Coll::Meta;

    fn object(name: &str) -> GHObject {
        HObject { oid: name.into(), pool: -1, ..HObject::default() }.into()
    }

    fn random_op(random: &mut impl FnMut(u64) -> u64) -> TxOp {
        let (coll, oid, kind) = (COLL, object("head"), random(26));
        let value = Bytes::from(random(1000).to_string());
        let mut key = || ByteStr::from(random(10).to_string());
        match kind {
            0 => TxOp::Remove { coll, oid },
            1 => TxOp::Clone { coll, oid: object("clone"), dest: oid },
            2 => TxOp::Write { coll, oid, off: value.len() as u64, data: value, fadvise: 0 },
            3..6 => TxOp::SetAttrs { coll, oid, attrs: [(key(), value)].into() },
            6..8 => TxOp::RmAttr { coll, oid, name: key() },
            8..14 => TxOp::OmapSet { coll, oid, keys: [(key(), value)].into() },
            14..20 => TxOp::OmapRmRange { coll, oid, first: key(), last: key() },
            20 => TxOp::Truncate { coll, oid, size: random(20) * 1024 },
            21 => TxOp::Write { coll, oid, off: random(20) * 1024, data: vec![1; 5000].into(), fadvise: 0 },
            _ => TxOp::Zero { coll, oid, off: random(10) * 1024, len: random(16) * 1024 },
        }
    }

    /// The contents of the head after these operations, and the write of its info that follows every vector.
    fn outcome(ops: &[TxOp]) -> impl PartialEq + std::fmt::Debug + use<> {
        let (coll, head) = (COLL, object("head"));
        let mut all = vec![TxOp::MkColl { coll, bits: 0 }];
        for name in ["head", "clone"] {
            let pairs: SortedMap<_, _> = (0..10).map(|n| (n.to_string().into(), Bytes::from(name))).collect();
            all.push(TxOp::SetAttrs { coll, oid: object(name), attrs: pairs.clone() });
            all.push(TxOp::OmapSet { coll, oid: object(name), keys: pairs });
            all.push(TxOp::Write { coll, oid: object(name), off: 0, data: name.repeat(4000).into(), fadvise: 0 });
        }
        all.extend(ops.iter().cloned().chain([TxOp::Touch { coll, oid: head.clone() }]));
        let mut store = MemStore::new();
        store.apply(&Transaction { ops: all }).unwrap();
        let omap = store.omap_range(coll, &head, None, 100).unwrap();
        (store.read(coll, &head, 0, 1 << 20).unwrap(), store.attrs(coll, &head).unwrap(), omap)
    }

    #[test]
    fn the_result_is_the_same_and_no_key_is_in_two_removed_ranges() {
        let mut state = 1_u64;
        let mut random = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        };
        for _ in 0..5000 {
            let ops: Vec<TxOp> = (0..random(25)).map(|_| random_op(&mut random)).collect();
            let mut compacted = ops.clone();
            compact(&mut compacted, COLL, &object("head"));
            assert_eq!(outcome(&compacted), outcome(&ops), "{ops:?}");
            for key in (0..10).map(|n| ByteStr::from(n.to_string())) {
                let has_key =
                    |op: &&TxOp| matches!(op, TxOp::OmapRmRange { first, last, .. } if (first..last).contains(&&key));
                assert!(compacted.iter().filter(has_key).count() <= 1, "{compacted:?}");
            }
        }
    }

    #[test]
    fn no_whole_block_is_zeroed_twice() {
        let zero = |n| TxOp::Zero { coll: COLL, oid: object("head"), off: n, len: 128 << 20 };
        let mut ops: Vec<TxOp> = (0..10_000).map(zero).collect();
        compact(&mut ops, COLL, &object("head"));
        let bytes: u64 = ops.iter().map(|op| if let TxOp::Zero { len, .. } = op { *len } else { 0 }).sum();
        assert!((128 << 20..256 << 20).contains(&bytes), "{bytes}");
    }
}
