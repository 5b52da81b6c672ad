//! Which parts of an object a write has left as they were.

use std::fmt;

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

use crate::interval_set::IntervalSet;

/// The maximum number of clean intervals (Ceph: `osd_object_clean_region_max_num_intervals`).
const CLEAN_INTERVALS_MAX: usize = 10;
/// The range of all offsets.
const ALL_BYTES: u64 = u64::MAX;

/// `ObjectCleanRegions`: which parts of an object an entry did not change, so that recovery copies only the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectCleanRegions {
    clean_offsets: Offsets,
    pub clean_omap: bool,
    pub new_object: bool,
}

/// A set of offsets. Each entry of a log has one, so the usual ones take no memory of their own.
///
/// Invariant: a set has the first form that can hold it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Offsets {
    Empty,
    All,
    AllBut { start: u32, len: u32 },
    Other(Box<IntervalSet>),
}

impl Offsets {
    /// `None` if the range is empty, or too large for this form.
    fn all_but(start: u64, len: u64) -> Option<Self> {
        Some(Self::AllBut { start: start.try_into().ok()?, len: len.try_into().ok().filter(|len| *len > 0)? })
    }

    fn intervals(&self) -> impl Iterator<Item = (u64, u64)> {
        let (own, other) = match self {
            Self::Empty => ([(0, 0); 2], None),
            Self::All => ([(0, 0), (0, ALL_BYTES)], None),
            Self::AllBut { start, len } => {
                let end = u64::from(*start) + u64::from(*len);
                ([(0, u64::from(*start)), (end, ALL_BYTES - end)], None)
            }
            Self::Other(set) => ([(0, 0); 2], Some(set.iter())),
        };
        own.into_iter().filter(|(_, len)| *len > 0).chain(other.into_iter().flatten())
    }

    fn to_set(&self) -> IntervalSet {
        self.intervals().collect()
    }

    /// Drops the shortest intervals if there are too many, so that their data counts as changed.
    fn trimmed(mut set: IntervalSet) -> Self {
        while set.num_intervals() > CLEAN_INTERVALS_MAX
            && let Some((start, len)) = set.iter().min_by_key(|(_, len)| *len)
        {
            set.erase(start, len);
        }
        set.into()
    }
}

impl From<IntervalSet> for Offsets {
    fn from(mut set: IntervalSet) -> Self {
        let Some((first, last)) = set.iter().next().zip(set.iter().next_back()) else { return Self::Empty };
        let usual = match (set.num_intervals(), first, last) {
            _ if set.range_end() != Some(ALL_BYTES) => None,
            (1, (0, _), _) => Some(Self::All),
            (1, (end, _), _) => Self::all_but(0, end),
            (2, (0, start), (end, _)) => Self::all_but(start, end - start),
            _ => None,
        };
        usual.unwrap_or_else(|| {
            set.shrink_to_fit();
            Self::Other(Box::new(set))
        })
    }
}

impl Default for ObjectCleanRegions {
    /// Nothing was changed.
    fn default() -> Self {
        Self { clean_offsets: Offsets::All, clean_omap: true, new_object: false }
    }
}

impl ObjectCleanRegions {
    pub fn fully_dirty() -> Self {
        Self { clean_offsets: Offsets::Empty, clean_omap: false, new_object: true }
    }

    pub fn mark_data_region_dirty(&mut self, offset: u64, len: u64) {
        let first = Offsets::all_but(offset, len).filter(|_| self.clean_offsets == Offsets::All);
        self.clean_offsets = first.unwrap_or_else(|| {
            let mut clean = self.clean_offsets.to_set();
            clean.erase(offset, len);
            Offsets::trimmed(clean)
        });
    }

    pub fn mark_omap_dirty(&mut self) {
        self.clean_omap = false;
    }

    pub fn mark_fully_dirty(&mut self) {
        *self = Self::fully_dirty();
    }

    /// The ranges of data that may have changed.
    pub fn dirty_data(&self) -> IntervalSet {
        let mut dirty = IntervalSet::from_iter([(0, ALL_BYTES)]);
        self.clean_offsets.intervals().for_each(|(start, len)| dirty.erase(start, len));
        dirty
    }

    /// Combines this with the entry that follows: what neither of them changed.
    pub fn merge(&mut self, o: &Self) {
        let mut clean = self.clean_offsets.to_set();
        clean.intersection_of(&o.clean_offsets.to_set());
        self.clean_offsets = Offsets::trimmed(clean);
        self.clean_omap &= o.clean_omap;
    }
}

impl fmt::Display for ObjectCleanRegions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (omap, new) = (u8::from(self.clean_omap), u8::from(self.new_object));
        write!(f, "clean_offsets: {}, clean_omap: {omap}, new_object: {new}", self.clean_offsets.to_set())
    }
}

impl Encode for ObjectCleanRegions {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(1, 1, |e| {
            e.u32(self.clean_offsets.intervals().count() as u32);
            for (start, len) in self.clean_offsets.intervals() {
                e.u64(start);
                e.u64(len);
            }
            e.bool(self.clean_omap);
            e.bool(self.new_object);
        });
    }
}

impl Decode for ObjectCleanRegions {
    const MIN_SIZE: usize = 6;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("ObjectCleanRegions", 1, |d, v| {
            if v < 1 {
                return Err(DecodeError::TooOld { what: "ObjectCleanRegions", version: v });
            }
            Ok(Self { clean_offsets: d.get::<IntervalSet>()?.into(), clean_omap: d.bool()?, new_object: d.bool()? })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_means_and_encodes_the_same_as_a_plain_set() {
        let numbers = [0, 1, 4096, u32::MAX.into(), 1 << 32, ALL_BYTES - 1, ALL_BYTES];
        let ranges: Vec<(u64, u64)> = numbers.iter().flat_map(|start| numbers.map(|len| (*start, len))).collect();
        for dirty in ranges.iter().flat_map(|first| ranges.iter().map(|second| [*first, *second])) {
            let mut plain = IntervalSet::from_iter([(0, ALL_BYTES)]);
            let [mut marked, mut merged] = [(); 2].map(|()| ObjectCleanRegions::default());
            for (start, len) in dirty {
                let mut one = ObjectCleanRegions::default();
                one.mark_data_region_dirty(start, len);
                merged.merge(&one);
                marked.mark_data_region_dirty(start, len);
                plain.erase(start, len);
            }
            let encoded = denc::to_bytes(&marked, 0);
            assert_eq!(encoded[6..encoded.len() - 2], denc::to_bytes(&plain, 0), "{dirty:?}");
            assert_eq!([merged, denc::from_bytes(encoded).unwrap()], [marked.clone(), marked], "{dirty:?}");
        }
    }

    #[test]
    fn a_single_write_takes_no_memory_of_its_own() {
        for start in [0, 8192] {
            let clean = IntervalSet::from_iter([(0, start), (start + 4096, ALL_BYTES)]);
            assert_eq!(Offsets::from(clean), Offsets::AllBut { start: start as u32, len: 4096 });
        }
    }
}
