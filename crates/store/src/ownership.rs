//! Looks up how many owners blocks and chunk rows have.

use sorted::SortedMap;

use crate::alloc::Phys;
use crate::chunk_map::{PerChunk, owners_key};
use crate::kv::{KvError, Table};
use crate::onode::Onode;
use crate::owners::{Owners, group_key, place};
use crate::read::decode_row;
use crate::state::State;

impl State {
    /// The further owners of the blocks in a group.
    pub fn owners_of_group(&self, group: u32) -> Result<Owners, KvError> {
        self.row_or_default(Table::Shared, &group_key(group))
    }

    /// How many further objects have the chunk rows of a number.
    pub fn owners_of_chunks(&self, id: u64) -> Result<PerChunk, KvError> {
        self.row_or_default(Table::ChunkOwners, &owners_key(id))
    }

    fn row_or_default<T: denc::Decode + Default>(&self, table: Table, key: &[u8]) -> Result<T, KvError> {
        self.layers.get(table, key)?.map_or_else(|| Ok(T::default()), |row| decode_row(table, row))
    }

    /// How many other objects have the same row for this chunk. Such a row counts as one owner of its blocks.
    pub fn further_row_owners(&self, onode: &Onode, chunk: u64) -> Result<u64, KvError> {
        match onode.chunk_id(chunk) {
            id if id == onode.id => Ok(0),
            id => Ok(self.owners_of_chunks(id)?.get(chunk as u32)),
        }
    }

    /// How many owners each of these blocks has besides the first.
    pub fn further_owners(&self, blocks: impl Iterator<Item = Phys>) -> Result<Vec<u32>, KvError> {
        let mut groups: SortedMap<u32, Owners> = SortedMap::new();
        let count = |(group, bit): (u32, u128)| {
            if self.may_share_blocks && !groups.contains_key(&group) {
                groups.insert(group, self.owners_of_group(group)?);
            }
            Ok(groups.get(&group).map_or(0, |owners| owners.further_of(bit)))
        };
        blocks.map(place).map(count).collect()
    }
}
