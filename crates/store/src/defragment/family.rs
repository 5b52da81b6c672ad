//! Finds all owners of blocks, since each of them has to learn the new place.
//!
//! The store only counts the owners of a block. They are looked for in the later clones and the head of the object, at the same
//! offset, and all are found if they are as many as were counted. Earlier clones are left out: the scrub has been
//! there, and would tear their blocks apart again.

use std::sync::Arc;

use os::{Access, AccessKind, Coll, ObjectRead};
use sorted::SortedMap;
use types::{GHObject, IntervalSet};

use super::Placed;
use crate::kv::{KvError, Wait};
use crate::onode::{BLOCK, CHUNK_BLOCKS, Onode};
use crate::reader::Reader;
use crate::state::{Shared, State};

/// How many objects a move may change, …
const MEMBERS_MAX: usize = 64;
/// … and how many of their rows, since the OSD waits for it.
const ROWS_MAX: usize = 1024;

impl Reader {
    /// The object, followed by those that may share these blocks with it, and what [`Shared::are_owned_by`] says of them.
    /// Prefetches what that needs, for which transactions would otherwise wait.
    pub(super) fn family(&self, coll: Coll, oid: &GHObject, blocks: &[Placed]) -> Option<(Vec<GHObject>, Vec<bool>)> {
        let shared = &self.shared;
        let write = |oid: &GHObject, off, len| {
            Access::new(coll, oid.clone(), AccessKind::Write { off, len, after_clone: false })
        };
        let owned_by = |family: &[GHObject]| shared.are_owned_by(&shared.read_state(), coll, family, blocks).ok();
        let ranges: IntervalSet = blocks.iter().map(|block| (block.number * BLOCK, BLOCK)).collect();
        shared.prefetch(&ranges.iter().map(|(off, len)| write(oid, off, len)).collect::<Vec<_>>());
        let mut family = vec![oid.clone()];
        let mut are_owned = owned_by(&family)?;
        if are_owned.contains(&false) {
            let offsets: Vec<u64> = by_chunk(blocks).map(|part| part[0].number * BLOCK).collect();
            let max = MEMBERS_MAX.min(ROWS_MAX / offsets.len());
            shared.prefetch(&[Access::new(coll, oid.clone(), AccessKind::List { max })]);
            let listed = self.list(coll, oid, max).map(|(found, _)| found).unwrap_or_default();
            family.extend(listed.into_iter().filter(|other| other != oid && other.hobj.is_same_family(&oid.hobj)));
            let writes = family.iter().flat_map(|oid| offsets.iter().map(|off| write(oid, *off, BLOCK)));
            shared.prefetch(&writes.collect::<Vec<_>>());
            are_owned = owned_by(&family)?;
        }
        Some((family, are_owned))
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
        let further = state.further_owners(blocks.iter().map(|block| block.phys))?;
        Ok(found.into_iter().zip(further).map(|(found, further)| found == 1 + further).collect())
    }

    /// How many owners each of these blocks of one chunk has among the objects. A row that several of them have is one owner,
    /// and none if any other object has it too.
    fn count_owners(&self, state: &State, onodes: &[Arc<Onode>], blocks: &[Placed]) -> Result<Vec<u32>, KvError> {
        let (number, mut counts) = (blocks[0].number / CHUNK_BLOCKS, vec![0; blocks.len()]);
        let mut rows: SortedMap<u64, (&Onode, u64)> = SortedMap::new();
        for onode in onodes.iter().filter(|onode| onode.has_chunk(number)) {
            rows.entry(onode.chunk_id(number)).or_insert((onode, 0)).1 += 1;
        }
        for (onode, members) in rows.into_values() {
            if members <= state.further_row_owners(onode, number)? {
                continue;
            }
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
