//! Which blocks belong to more than one object, and to how many.
//!
//! A clone has the same blocks as its source: no data is copied. Each block then has an owner more, and becomes free when
//! the last of them gives it up.
//!
//! Invariant: the table `shared` has a row for each group of [`GROUP`] blocks of which any has more than one owner. A
//! block that it does not list has one owner or is free.

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use sorted::SortedMap;

use crate::alloc::Phys;

/// Blocks that one row covers: a bit of a `u128` for each. Numbers of groups have 32 bits, which allow 2 PiB.
pub const GROUP: u64 = u128::BITS as u64;

/// The group of a block, and its bit there. The last group is beyond the end of any disk.
pub fn place(phys: Phys) -> (u32, u128) {
    (u32::try_from(phys / GROUP).unwrap_or(u32::MAX), 1 << (phys % GROUP))
}

/// Collects successive blocks of the same group into sets. A block that is there twice begins a new one: an object can share
/// blocks with itself.
pub fn by_group(places: impl Iterator<Item = Phys>) -> impl Iterator<Item = (u32, u128)> {
    let mut places = places.map(place).peekable();
    std::iter::from_fn(move || {
        let (group, mut set) = places.next()?;
        while let Some((_, bit)) = places.next_if(|(next, bit)| *next == group && set & bit == 0) {
            set |= bit;
        }
        Some((group, set))
    })
}

/// The blocks of a set.
pub fn places_in(group: u32, mut set: u128) -> impl Iterator<Item = Phys> {
    std::iter::from_fn(move || {
        let bit = (set != 0).then(|| set.trailing_zeros())?;
        set &= set - 1;
        Some(u64::from(group) * GROUP + u64::from(bit))
    })
}

/// The key of a group's row.
pub fn group_key(group: u32) -> Vec<u8> {
    group.to_be_bytes().into()
}

pub fn parse_group_key(key: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(key.try_into().ok()?))
}

/// The blocks of a group that have more than one owner: a set for each number of further owners.
/// No set is empty, and no block is in two of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Owners(SortedMap<u32, u128>);

impl Owners {
    fn put(&mut self, further: u32, blocks: u128) {
        if blocks != 0 {
            *self.0.entry(further).or_default() |= blocks;
        }
    }

    /// Takes `blocks` out of their sets. Returns these parts of the sets, and the blocks that were in none.
    fn take(&mut self, blocks: u128) -> (Vec<(u32, u128)>, u128) {
        let (mut parts, mut unshared) = (Vec::new(), blocks);
        self.0.retain(|further, set| {
            if *set & blocks != 0 {
                parts.push((*further, *set & blocks));
                unshared &= !*set;
                *set &= !blocks;
            }
            *set != 0
        });
        (parts, unshared)
    }

    /// Gives each of `blocks` another owner.
    pub fn add(&mut self, blocks: u128) {
        let (parts, unshared) = self.take(blocks);
        self.put(1, unshared);
        parts.into_iter().for_each(|(further, set)| self.put(further + 1, set));
    }

    /// Takes an owner from each of `blocks`; returns those that had only one, which are free now.
    pub fn remove(&mut self, blocks: u128) -> u128 {
        let (parts, unshared) = self.take(blocks);
        parts.into_iter().filter(|(further, _)| *further > 1).for_each(|(further, set)| self.put(further - 1, set));
        unshared
    }

    /// The blocks with more than one owner.
    pub fn blocks(&self) -> u128 {
        self.0.values().fold(0, |all, set| all | set)
    }

    /// How many owners one block has besides the first.
    pub fn further_of(&self, block: u128) -> u32 {
        self.0.iter().find(|(_, set)| **set & block != 0).map_or(0, |(further, _)| *further)
    }

    /// Sets that number.
    pub fn set_further(&mut self, block: u128, further: u32) {
        self.take(block);
        if further > 0 {
            self.put(further, block);
        }
    }

    /// The number of further owners of all blocks together.
    pub fn further(&self) -> u64 {
        self.0.iter().map(|(further, set)| u64::from(*further) * u64::from(set.count_ones())).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Encode for Owners {
    fn encode(&self, e: &mut Encoder) {
        for (further, set) in &self.0 {
            e.u32(*further);
            e.u64(*set as u64);
            e.u64((set >> 64) as u64);
        }
    }
}

impl Decode for Owners {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let (mut owners, mut all) = (Self::default(), 0);
        while !d.is_empty() {
            let (further, set) = (d.u32()?, u128::from(d.u64()?) | u128::from(d.u64()?) << 64);
            if further == 0 || set == 0 || all & set != 0 || owners.0.contains_key(&further) {
                return Err(DecodeError::Invalid { what: "owners of blocks", value: further.into() });
            }
            owners.put(further, set);
            all |= set;
        }
        Ok(owners)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_free_when_as_many_owners_gave_it_up_as_took_it() {
        let mut owners = Owners::default();
        owners.add(0b111);
        owners.add(0b110);
        assert_eq!((owners.blocks(), owners.further()), (0b111, 5));
        assert_eq!(owners.remove(0b1011), 0b1000);
        assert_eq!((owners.blocks(), owners.further()), (0b110, 3));
        assert_eq!(owners.remove(0b110), 0);
        assert_eq!(owners.remove(0b111), 0b011);
        assert_eq!(owners.remove(0b100), 0b100);
        assert!(owners.is_empty());
    }

    #[test]
    fn sets_have_each_block_as_often_as_it_was_named() {
        let places = [5, 127, 128, 130, 130, 7];
        let sets: Vec<_> = by_group(places.into_iter()).collect();
        assert_eq!(sets, [(0, 1 << 5 | 1 << 127), (1, 0b101), (1, 0b100), (0, 1 << 7)]);
        assert!(sets.into_iter().flat_map(|(group, set)| places_in(group, set)).eq(places));
    }

    #[test]
    fn a_row_comes_back_and_one_that_contradicts_itself_is_refused() {
        let mut owners = Owners::default();
        owners.add(1 << 127 | 1);
        owners.add(1);
        let row = denc::to_bytes(&owners, 0);
        assert_eq!(denc::from_bytes::<Owners>(row.clone()), Ok(owners));
        assert!(denc::from_bytes::<Owners>([&row[..], &row[..]].concat()).is_err());
        assert!(denc::from_bytes::<Owners>(row.slice(1..)).is_err());
    }
}
