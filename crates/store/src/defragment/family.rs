//! Finds all owners of blocks, since each of them has to learn the new place.
//!
//! The store only counts the owners of a block. They are looked for in the later clones and the head of the object, at the same
//! offset, and all are found if they are as many as were counted. Earlier clones are left out: the scrub has been
//! there, and would tear their blocks apart again.

use std::collections::BTreeSet;
use std::sync::Arc;

use os::{Access, AccessKind, Coll, ObjectRead};
use sorted::SortedMap;
use types::{GHObject, IntervalSet};

use super::Placed;
use crate::chunk_map::{PerChunk, owners_key};
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, CHUNK_BLOCKS, Onode};
use crate::owners::{Owners, group_key, place};
use crate::read::decode_row;
use crate::reader::Reader;
use crate::state::{Shared, State};

/// How many objects a move may change, …
const MEMBERS_MAX: usize = 64;
/// … and how many of their rows, since the OSD waits for it.
const ROWS_MAX: usize = 1024;

impl Reader {
    /// The object, followed by those that may share these blocks with it. Prefetches what
    /// [`Shared::are_owned_by`] needs, for which transactions would otherwise wait.
    pub(super) fn family(&self, coll: Coll, oid: &GHObject, blocks: &[Placed]) -> Vec<GHObject> {
        let shared = &self.shared;
        let ranges: IntervalSet = blocks.iter().map(|block| (block.number * BLOCK, BLOCK)).collect();
        let write = |(off, len)| Access::new(coll, oid.clone(), AccessKind::Write { off, len, after_clone: false });
        shared.prefetch(&ranges.iter().map(write).collect::<Vec<_>>());
        let (mut family, state) = (vec![oid.clone()], shared.read_state());
        if shared.are_owned_by(&state, coll, &family, blocks).is_ok_and(|are| !are.contains(&false)) {
            return family;
        }
        drop(state);
        let chunks: Vec<u64> = by_chunk(blocks).map(|part| part[0].number / CHUNK_BLOCKS).collect();
        let max = MEMBERS_MAX.min(ROWS_MAX / chunks.len());
        shared.prefetch(&[Access::new(coll, oid.clone(), AccessKind::List { max })]);
        let listed = self.list(coll, oid, max).map(|(found, _)| found).unwrap_or_default();
        family.extend(listed.into_iter().filter(|other| other != oid && other.hobj.is_same_family(&oid.hobj)));
        let read = |chunk: &u64| AccessKind::Read { off: chunk * CHUNK_BLOCKS * BLOCK, len: 1 };
        let reads = family.iter().flat_map(|oid| chunks.iter().map(|n| Access::new(coll, oid.clone(), read(n))));
        shared.prefetch(&reads.collect::<Vec<_>>());
        family
    }
}

impl Shared {
    /// For each of the blocks, whether it is in use, and by nothing but these objects.
    pub(super) fn are_owned_by(
        &self,
        state: &State,
        coll: Coll,
        family: &[GHObject],
        blocks: &[Placed],
    ) -> Result<Vec<bool>, KvError> {
        let keys = family.iter().filter_map(|oid| state.key_in(coll, oid));
        let onodes = keys.filter_map(|key| self.onode(state, &key, Wait::Yes).transpose());
        let onodes: Vec<Arc<Onode>> = onodes.collect::<Result<_, _>>()?;
        let mut found = Vec::new();
        for part in by_chunk(blocks) {
            found.extend(self.count_owners(state, &onodes, part)?);
        }
        Ok(found.into_iter().zip(further_owners(state, blocks)?).map(|(found, further)| found == 1 + further).collect())
    }

    /// How many owners each of these blocks of one chunk has among the objects. All counts are 0 if the first object shares
    /// its row with one that is not among them.
    fn count_owners(&self, state: &State, onodes: &[Arc<Onode>], blocks: &[Placed]) -> Result<Vec<u32>, KvError> {
        let (number, mut counts) = (blocks[0].number / CHUNK_BLOCKS, vec![0; blocks.len()]);
        let row_of = |onode: &Onode| onode.chunked.then(|| onode.chunk_id(number));
        if let Some(id) = onodes.first().and_then(|first| row_of(first).filter(|id| *id != first.id)) {
            let row = state.layers.get(Table::ChunkOwners, &owners_key(id))?;
            let others: PerChunk = row.map(|row| decode_row(Table::ChunkOwners, row)).transpose()?.unwrap_or_default();
            if onodes.iter().filter(|onode| row_of(onode) == Some(id)).count() as u64 <= others.get(number as u32) {
                return Ok(counts);
            }
        }
        let mut rows = BTreeSet::new();
        // A row that several objects have is one owner.
        for onode in onodes.iter().filter(|o| o.has_chunk(number) && row_of(o).is_none_or(|id| rows.insert(id))) {
            let mut chunk = None;
            for (block, count) in blocks.iter().zip(&mut counts) {
                *count +=
                    u32::from(self.block_of(state, onode, &mut chunk, block.number, Wait::Yes)? == block.to_block());
            }
        }
        Ok(counts)
    }
}

fn by_chunk(blocks: &[Placed]) -> impl Iterator<Item = &[Placed]> {
    blocks.chunk_by(|a, b| a.number / CHUNK_BLOCKS == b.number / CHUNK_BLOCKS)
}

/// How many owners each of the blocks has besides the first.
fn further_owners(state: &State, blocks: &[Placed]) -> Result<Vec<u32>, KvError> {
    let mut groups: SortedMap<u32, Owners> = SortedMap::new();
    let count = |block: &Placed| {
        let (group, bit) = place(block.phys);
        if state.may_share_blocks && !groups.contains_key(&group) {
            let row = state.layers.get(Table::Shared, &group_key(group))?;
            groups.insert(group, row.map(|row| decode_row(Table::Shared, row)).transpose()?.unwrap_or_default());
        }
        Ok(groups.get(&group).map_or(0, |owners| owners.further_of(bit)))
    };
    blocks.iter().map(count).collect()
}
