//! Finds all owners of blocks, since each of them has to learn the new place.
//!
//! The store only counts the owners of a block. They are looked for in the later clones and the head of the object, at the same
//! offset, and all are found if they are as many as were counted. Earlier clones are left out: a scrub has read their blocks
//! before, and must not move them twice.

use std::collections::BTreeSet;

use os::{Access, AccessKind, Coll, ObjectRead};
use sorted::SortedMap;
use types::{GHObject, IntervalSet};

use super::Placed;
use crate::kv::{KvError, Table, Wait};
use crate::onode::{BLOCK, CHUNK_BLOCKS};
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
        let mut family = vec![oid.clone()];
        if further_owners(&shared.read_state(), blocks).is_ok_and(|counts| counts.iter().all(|count| *count == 0)) {
            return family;
        }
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
        let (mut found, mut rows) = (vec![0; blocks.len()], BTreeSet::new());
        for key in family.iter().filter_map(|oid| state.key_in(coll, oid)) {
            let Some(onode) = self.onode(state, &key, Wait::Yes)? else { continue };
            let mut counts = &mut found[..];
            for part in by_chunk(blocks) {
                let counts = counts.split_off_mut(..part.len()).expect("there is one for each block");
                let (number, mut chunk) = (part[0].number / CHUNK_BLOCKS, None);
                // A row that several objects have is one owner.
                if onode.chunked && !rows.insert((onode.chunk_id(number), number)) {
                    continue;
                }
                for (block, count) in part.iter().zip(counts) {
                    *count += u32::from(
                        self.block_of(state, &onode, &mut chunk, block.number, Wait::Yes)? == block.to_block(),
                    );
                }
            }
        }
        Ok(found.into_iter().zip(further_owners(state, blocks)?).map(|(found, further)| found == 1 + further).collect())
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
