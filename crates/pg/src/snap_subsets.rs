//! Finds the ranges of an object that recovery need not send, because the receiver can copy them from another member of
//! its family (the head and its clones). Members share the ranges that were not written between their snapshots;
//! `clone_overlap` has them.
//!
//! Overlaps exist between neighbours, so two members share the intersection of all overlaps between them. Clones never
//! change, so their ranges are still valid when the push arrives. The head can change: before an object is completed from
//! it, [`shared_with_head`] must still include those ranges.
//!
//! Ceph: `ReplicatedBackend::calc_head_subsets`, `calc_clone_subsets`.

use std::collections::BTreeMap;

use os::BLOCK;
use types::{HObject, IntervalSet, SNAP_HEAD, SnapId, SnapSet};

/// Ranges that have this size on average are worth copying, however many there are: they keep their blocks shared.
const LARGE_RANGE: u64 = 8 << 10;

/// The sources from which the receiver assembles an object.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Subsets {
    /// Ranges to be sent.
    pub data: IntervalSet,
    /// Ranges to be copied from other members of the family.
    pub clones: BTreeMap<HObject, IntervalSet>,
}

/// Computes the sources for a head of `size` bytes. `has` tells which clones the receiver has; `limit` is the largest
/// number of small ranges to copy, and 0 copies nothing.
pub(crate) fn head_subsets(
    set: &SnapSet,
    head: &HObject,
    size: u64,
    has: impl Fn(&HObject) -> bool,
    limit: usize,
) -> Subsets {
    let mut out = Subsets { data: whole(size), clones: BTreeMap::new() };
    let older = set.clones.iter().rev().map(|clone| (*clone, *clone));
    out.share((head, size), older, set, has);
    out.limited(size, limit)
}

/// Computes the sources for a clone; `None` if it is not in the snapset. `has` is also called for the head.
pub(crate) fn clone_subsets(
    set: &SnapSet,
    soid: &HObject,
    has: impl Fn(&HObject) -> bool,
    limit: usize,
) -> Option<Subsets> {
    let size = *set.clone_size.get(&soid.snap)?;
    let at = set.clones.iter().position(|c| *c == soid.snap)?;
    let mut out = Subsets { data: whole(size), clones: BTreeMap::new() };
    let (older, newer) = (&set.clones[..at], &set.clones[at + 1..]);
    out.share((soid, size), older.iter().rev().map(|clone| (*clone, *clone)), set, &has);
    // The overlap of two neighbours is stored with the older one.
    let newer = newer.iter().chain(&[SNAP_HEAD]).zip(&set.clones[at..]);
    out.share((soid, size), newer.map(|(member, before)| (*member, *before)), set, &has);
    Some(out.limited(size, limit))
}

/// The ranges that a clone shares with the head.
pub(crate) fn shared_with_head(set: &SnapSet, clone: SnapId) -> IntervalSet {
    let Some(size) = set.clone_size.get(&clone).filter(|_| set.clone_overlap.contains_key(&clone)) else {
        return IntervalSet::new();
    };
    let overlaps: Vec<&IntervalSet> = set.clone_overlap.range(clone..).map(|(_, overlap)| &**overlap).collect();
    in_all(&overlaps, *size)
}

/// The ranges below `size` that all overlaps have. It goes by halves: one after the other, the ranges of a fragmented overlap
/// would be copied for each of thousands of others.
fn in_all(overlaps: &[&IntervalSet], size: u64) -> IntervalSet {
    if overlaps.len() < 2 {
        let mut shared = whole(size);
        overlaps.iter().for_each(|overlap| shared.intersection_of(overlap));
        return shared;
    }
    let (near, far) = overlaps.split_at(overlaps.len() / 2);
    let mut shared = in_all(near, size);
    if !shared.is_empty() {
        shared.intersection_of(&in_all(far, size));
    }
    shared
}

fn whole(size: u64) -> IntervalSet {
    IntervalSet::from_iter([(0, size)])
}

/// The part of the ranges that fills blocks, of which the last one ends with the object.
fn whole_blocks(ranges: &IntervalSet, size: u64) -> IntervalSet {
    let inner = |(off, len): (u64, u64)| {
        let (start, end) =
            (off.next_multiple_of(BLOCK), if off + len == size { size } else { (off + len) / BLOCK * BLOCK });
        (start < end).then(|| (start, end - start))
    };
    ranges.iter().filter_map(inner).collect()
}

impl Subsets {
    /// Copies as much as possible from the nearest member that the receiver has. `neighbours` are the members in order of
    /// distance, each with the clone that has its overlap with the one before.
    fn share(
        &mut self,
        (soid, size): (&HObject, u64),
        neighbours: impl Iterator<Item = (SnapId, SnapId)> + Clone,
        set: &SnapSet,
        has: impl Fn(&HObject) -> bool,
    ) {
        let mut members = neighbours.clone().map(|(member, _)| soid.with_snap(member)).enumerate();
        let Some((distance, nearest)) = members.find(|(_, member)| has(member)) else { return };
        let overlaps =
            neighbours.take(distance + 1).map(|(_, of)| set.clone_overlap.get(&of).map(|overlap| &**overlap));
        let Some(overlaps) = overlaps.collect::<Option<Vec<_>>>() else { return };
        let mut shared = in_all(&overlaps, size);
        if shared.is_empty() {
            return;
        }
        // Another member may already provide a part. A block that is put together from two would be shared with neither.
        for other in self.clones.values_mut() {
            let mut taken_over = whole_blocks(&shared, size);
            taken_over.subtract(&whole_blocks(other, size));
            other.subtract(&taken_over);
            shared.subtract(other);
        }
        self.data.subtract(&shared);
        self.clones.insert(nearest, shared);
        self.clones.retain(|_, ranges| !ranges.is_empty());
    }

    /// Many small ranges cost more than they save.
    fn limited(self, size: u64, limit: usize) -> Self {
        let ranges: usize = self.clones.values().map(IntervalSet::num_intervals).sum();
        let bytes: u64 = self.clones.values().map(IntervalSet::size).sum();
        let are_large = limit > 0 && bytes >= ranges as u64 * LARGE_RANGE;
        match (ranges <= limit, are_large) {
            (true, _) => self,
            (false, true) => self.in_whole_blocks(size),
            (false, false) => Self { data: whole(size), clones: BTreeMap::new() },
        }
    }

    /// Sends the blocks that are shared only in part. The receiver would write each of them up to five times in one transaction,
    /// which nobody has reserved space for.
    fn in_whole_blocks(self, size: u64) -> Self {
        let mut out = Self { data: whole(size), clones: BTreeMap::new() };
        for (member, ranges) in self.clones {
            let shared = whole_blocks(&ranges, size);
            out.data.subtract(&shared);
            out.clones.extend((!shared.is_empty()).then_some((member, shared)));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(list: &[(u64, u64)]) -> IntervalSet {
        list.iter().copied().collect()
    }

    fn soid(snap: SnapId) -> HObject {
        HObject { oid: "o".into(), pool: 1, snap, ..HObject::default() }
    }

    /// Three clones of 100 bytes. Bytes 0 to 9 were written between clones 2 and 4, 10 to 19 between 4 and 6, and 20 to 29
    /// since 6.
    fn family() -> SnapSet {
        let mut set = SnapSet { seq: 6, clones: vec![2, 4, 6], ..SnapSet::default() };
        for (clone, written) in [(2, 0), (4, 10), (6, 20)] {
            let mut overlap = whole(100);
            overlap.erase(written, 10);
            set.clone_overlap.insert(clone, overlap.into());
            set.clone_size.insert(clone, 100);
            set.clone_snaps.insert(clone, vec![clone]);
        }
        set
    }

    #[test]
    fn a_head_copies_unchanged_ranges_from_the_newest_clone() {
        let head = soid(SNAP_HEAD);
        let got = head_subsets(&family(), &head, 100, |_| true, 10);
        assert_eq!(got.data, ranges(&[(20, 10)]));
        assert_eq!(got.clones, [(soid(6), ranges(&[(0, 20), (30, 70)]))].into());
        let got = head_subsets(&family(), &head, 100, |c| c.snap == 2, 10);
        assert_eq!(got.data, ranges(&[(0, 30)]));
        assert_eq!(got.clones, [(soid(2), ranges(&[(30, 70)]))].into());
        let got = head_subsets(&family(), &head, 25, |_| true, 10);
        assert_eq!((got.data, got.clones), (ranges(&[(20, 5)]), [(soid(6), ranges(&[(0, 20)]))].into()));
    }

    #[test]
    fn a_clone_copies_from_both_neighbours_without_overlap() {
        let got = clone_subsets(&family(), &soid(4), HObject::is_snap, 10).expect("a member");
        assert_eq!(got.data, ranges(&[]));
        assert_eq!(got.clones, [(soid(2), ranges(&[(10, 90)])), (soid(6), ranges(&[(0, 10)]))].into());
        let got = clone_subsets(&family(), &soid(2), |c| c.snap == 6, 10).expect("a member");
        assert_eq!(got.data, ranges(&[(0, 20)]));
        assert_eq!(clone_subsets(&family(), &soid(3), |_| true, 10), None);
    }

    #[test]
    fn a_block_comes_from_the_neighbour_that_has_all_of_it() {
        let (size, mut set) = (3 * BLOCK + 100, family());
        set.clone_size.insert(4, size);
        set.clone_overlap.insert(2, ranges(&[(0, BLOCK + 10), (BLOCK + 20, 2 * BLOCK)]).into());
        set.clone_overlap.insert(4, whole(size).into());
        let got = clone_subsets(&set, &soid(4), HObject::is_snap, 10).expect("a member");
        let (older, newer) = ([(0, BLOCK), (2 * BLOCK, BLOCK)], [(BLOCK, BLOCK), (3 * BLOCK, 100)]);
        assert_eq!(
            got,
            Subsets { data: ranges(&[]), clones: [(soid(2), ranges(&older)), (soid(6), ranges(&newer))].into() }
        );
    }

    #[test]
    fn a_clone_copies_from_the_head_if_there_is_no_newer_clone() {
        let got = clone_subsets(&family(), &soid(4), |c| c.is_head(), 10).expect("a member");
        assert_eq!(got.data, ranges(&[(10, 20)]));
        assert_eq!(got.clones, [(soid(SNAP_HEAD), ranges(&[(0, 10), (30, 70)]))].into());
        assert_eq!(shared_with_head(&family(), 4), ranges(&[(0, 10), (30, 70)]));
        assert_eq!(shared_with_head(&family(), 5), ranges(&[]));
    }

    /// One overlap after the other, this takes minutes.
    #[test]
    fn a_fragmented_overlap_is_not_copied_for_each_newer_clone() {
        let (size, mut set) = (1 << 20, SnapSet { clones: (1..=20_000).collect(), ..SnapSet::default() });
        let fragments: IntervalSet = (0..200_000).map(|n| (2 * n, 1)).collect();
        for clone in 1..=20_000 {
            set.clone_overlap.insert(clone, if clone == 2 { fragments.clone() } else { whole(size) }.into());
            set.clone_size.insert(clone, size);
        }
        assert_eq!(shared_with_head(&set, 1), fragments);
        let got = clone_subsets(&set, &soid(1), HObject::is_head, usize::MAX).expect("a member");
        assert_eq!(got.clones, [(soid(SNAP_HEAD), fragments)].into());
    }

    #[test]
    fn an_object_with_too_many_ranges_is_sent_whole() {
        let got = head_subsets(&family(), &soid(SNAP_HEAD), 100, |_| true, 1);
        assert_eq!(got, Subsets { data: whole(100), clones: BTreeMap::new() });
    }

    #[test]
    fn an_image_object_with_many_scattered_writes_stays_shared() {
        let (size, mut set) = (4 << 20, family());
        let written: IntervalSet = (0..200).map(|n| (n * 20_480, 4096)).collect();
        let mut overlap = whole(size);
        overlap.subtract(&written);
        set.clone_overlap.insert(6, overlap.into());
        assert_eq!(head_subsets(&set, &soid(SNAP_HEAD), size, |_| true, 10).data, written);
        assert_eq!(head_subsets(&set, &soid(SNAP_HEAD), size, |_| true, 0).data, whole(size));
    }

    #[test]
    fn of_many_ranges_only_whole_blocks_are_copied() {
        let (size, mut set) = (4 << 20, family());
        let mut overlap = whole(size);
        overlap.subtract(&(0..200).map(|n| (n * 12_288 + 1024, 512)).collect());
        set.clone_overlap.insert(6, overlap.into());
        let got = head_subsets(&set, &soid(SNAP_HEAD), size, |_| true, 10);
        assert_eq!(got.data, (0..200).map(|n| (n * 12_288, BLOCK)).collect());
        assert_eq!(got.clones[&soid(6)].size(), size - 200 * BLOCK);
    }

    #[test]
    fn a_receiver_without_clones_gets_the_whole_object() {
        let got = clone_subsets(&family(), &soid(4), |_| false, 10);
        assert_eq!(got, Some(Subsets { data: whole(100), clones: BTreeMap::new() }));
    }
}
