//! Computes the digest of a clone or its head without reading its holes, or the blocks that it shares with the member before it.
//!
//! Unlike Ceph, which reads each clone in full: an image with a hundred snapshots would be read a hundred times. Only the
//! store says what is shared, never the snapset, which may be wrong.

use std::ops::RangeInclusive;

use os::{BLOCK, Coll, ObjectRead};
use types::{HObject, IntervalSet, crc32c, crc32c_continued};

/// Members are read one after the other, which would slow down small ones. For larger ones, the store and the digest would
/// take too long in one step.
const SIZES: RangeInclusive<u64> = 32 << 10..=128 << 20;

/// A member of a family whose data is being read, or has been.
#[derive(Debug)]
pub(super) struct MemberRead {
    pub soid: HObject,
    size: u64,
    /// For each block, with all ones as the seed.
    crcs: Vec<u32>,
    unrequested: IntervalSet,
    /// The bytes whose checksums are not known yet.
    left: u64,
}

impl MemberRead {
    /// `before` is the last member that was read completely, of any family. `None` if the object is better read by itself.
    pub fn new(store: &dyn ObjectRead, coll: Coll, soid: &HObject, size: u64, before: Option<&Self>) -> Option<Self> {
        let before = before.filter(|before| before.soid.is_same_family(soid));
        if !SIZES.contains(&size) || !soid.is_snap() && before.is_none() {
            return None;
        }
        let (oid, whole) = (soid.clone().into(), size / BLOCK * BLOCK);
        let mut crcs = vec![crc32c(u32::MAX, &[0; BLOCK as usize]); size.div_ceil(BLOCK) as usize];
        // After an error, everything is read, and the reads report it.
        let data = store.extents(coll, &oid, 0, whole).unwrap_or_else(|_| vec![(0, whole)]);
        let in_blocks = |(off, len): (u64, u64)| (off - off % BLOCK, (off % BLOCK + len).next_multiple_of(BLOCK));
        let mut unrequested: IntervalSet = data.into_iter().map(in_blocks).chain([(whole, size - whole)]).collect();
        if let Some(before) = before {
            let whole_blocks = IntervalSet::from_iter([(0, size.min(before.size) / BLOCK * BLOCK)]);
            let shared = store.shared_ranges(coll, &oid, &whole_blocks, &[before.soid.clone().into()]);
            let shared = shared.ok().and_then(|mut of_each| of_each.pop()).unwrap_or_default();
            for (off, len) in shared.iter() {
                let blocks = (off / BLOCK) as usize..((off + len) / BLOCK) as usize;
                crcs[blocks.clone()].copy_from_slice(&before.crcs[blocks]);
            }
            unrequested.subtract(&shared);
        }
        Some(Self { soid: soid.clone(), size, crcs, left: unrequested.size(), unrequested })
    }

    /// The ranges of the next read. `len_max` is a multiple of the block size.
    pub fn next_ranges(&mut self, len_max: u64) -> Option<IntervalSet> {
        let ranges = self.unrequested.first_n(len_max);
        self.unrequested.erase(0, ranges.range_end()?);
        Some(ranges)
    }

    /// Adds the data of ranges that [`Self::next_ranges`] has returned.
    pub fn add(&mut self, ranges: &IntervalSet, data: &[u8]) {
        for (number, block) in os::blocks_touched(ranges, self.size).zip(data.chunks(BLOCK as usize)) {
            self.crcs[number as usize] = crc32c(u32::MAX, block);
        }
        self.left -= data.len() as u64;
    }

    /// `None` until all data has been added.
    pub fn digest(&self) -> Option<u32> {
        let lens = (0..self.size).step_by(BLOCK as usize).map(|off| BLOCK.min(self.size - off) as usize);
        let blocks = self.crcs.iter().zip(lens);
        (self.left == 0).then(|| blocks.fold(u32::MAX, |digest, (crc, len)| crc32c_continued(digest, *crc, len)))
    }
}

#[cfg(test)]
mod tests {
    use os::{MemStore, Transaction, TxOp};
    use types::{GHObject, SNAP_HEAD};

    use super::*;

    const COLL: Coll = Coll::Meta;
    const SIZE: u64 = 40 * BLOCK + 100;

    fn member(snap: u64) -> HObject {
        HObject { oid: "o".into(), snap, ..HObject::default() }
    }

    fn write(off: u64, len: u64) -> TxOp {
        let data = (0..len).map(|i| (1 + off + i + i / 251) as u8).collect();
        TxOp::Write { coll: COLL, oid: member(SNAP_HEAD).into(), off, data, fadvise: 0 }
    }

    /// Clone 1, and a head that differs from it by `change`.
    fn family(change: Option<TxOp>) -> MemStore {
        let clone = TxOp::Clone { coll: COLL, oid: member(SNAP_HEAD).into(), dest: member(1).into() };
        let ops = [TxOp::MkColl { coll: COLL, bits: 0 }, write(0, SIZE), clone].into_iter().chain(change).collect();
        let mut store = MemStore::new();
        store.apply(&Transaction { ops }).unwrap();
        store
    }

    /// Reads a member, the last ranges first, and checks its digest. Also returns how many bytes were read.
    fn read(store: &MemStore, snap: u64, before: Option<&MemberRead>) -> (MemberRead, u64) {
        let oid = GHObject::from(member(snap));
        let whole = store.read(COLL, &oid, 0, u64::MAX).unwrap().unwrap();
        let mut read = MemberRead::new(store, COLL, &oid.hobj, whole.len() as u64, before).unwrap();
        let reads: Vec<_> = std::iter::from_fn(|| read.next_ranges(3 * BLOCK)).collect();
        for ranges in reads.iter().rev() {
            assert_eq!(read.digest(), None);
            let data: Vec<_> = ranges.iter().map(|(off, len)| &whole[off as usize..][..len as usize]).collect();
            read.add(ranges, &data.concat());
        }
        assert_eq!(read.digest(), Some(crc32c(u32::MAX, &whole)));
        (read, reads.iter().map(IntervalSet::size).sum())
    }

    #[test]
    fn a_member_has_the_digest_of_all_its_data_although_only_its_own_blocks_are_read() {
        let (coll, oid) = (COLL, GHObject::from(member(SNAP_HEAD)));
        for (change, bytes) in [
            (None, 100),
            (Some(write(BLOCK + 7, BLOCK)), 2 * BLOCK + 100),
            (Some(write(SIZE, 2 * BLOCK)), 2 * BLOCK + 100),
            (Some(TxOp::Zero { coll, oid: oid.clone(), off: 0, len: 3 * BLOCK }), 100),
            (Some(TxOp::Zero { coll, oid: oid.clone(), off: 5, len: 3 * BLOCK }), 2 * BLOCK + 100),
            (Some(TxOp::Truncate { coll, oid: oid.clone(), size: 9000 * BLOCK + 1 }), BLOCK + 1),
            (Some(TxOp::Truncate { coll, oid: oid.clone(), size: 20 * BLOCK + 5 }), 5),
            (Some(TxOp::Truncate { coll, oid: oid.clone(), size: 20 * BLOCK }), 0),
        ] {
            let store = family(change.clone());
            let (clone, first) = read(&store, 1, None);
            assert_eq!((first, read(&store, SNAP_HEAD, Some(&clone)).1), (SIZE, bytes), "{change:?}");
        }
    }

    #[test]
    fn an_object_without_clones_is_read_by_itself() {
        let store = family(None);
        let (clone, _) = read(&store, 1, None);
        let other = HObject { oid: "other".into(), ..member(SNAP_HEAD) };
        assert!(MemberRead::new(&store, COLL, &other, SIZE, Some(&clone)).is_none());
    }
}
