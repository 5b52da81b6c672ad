//! Reads through the public interface.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use denc::ByteStr;
use os::{
    Access, Coll, CompressionCounts, FasterDevices, ObjectRead, ObjectStat, OmapPage, Payload, PoolSpace, ReadError,
    ReadThrough, Residency, Statfs,
};
use sorted::SortedMap;
use types::{DataSegment, GHObject, IntervalSet, PoolId};

use crate::key;
use crate::kv::{Table, Wait};
use crate::onode::{BLOCK, Onode};
use crate::state::{Shared, State};
use crate::store::Store;

/// Reads from a store; cheap to clone, usable from any thread.
#[derive(Debug, Clone)]
pub struct Reader {
    pub(crate) shared: Arc<Shared>,
}

impl Reader {
    /// The data if it is in memory. `None` means that [`ObjectRead::read`] would have to wait for the disk, takes long,
    /// or fails.
    pub fn try_read_now(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Option<Bytes>> {
        self.shared.try_read_object(coll, oid, off, len)
    }

    /// As [`ObjectRead::read`]. Large data of whole blocks comes with its checksum.
    ///
    /// # Errors
    /// As [`ObjectRead::read`].
    pub fn read_segment(
        &self,
        coll: Coll,
        oid: &GHObject,
        off: u64,
        len: u64,
    ) -> Result<Option<DataSegment>, ReadError> {
        self.shared.read_object(coll, oid, off, len)
    }

    /// Reads from the disk what the store would otherwise wait for during these accesses. Transactions go on
    /// meanwhile.
    pub fn prefetch(&self, accesses: &[Access]) {
        self.shared.prefetch(accesses);
    }

    /// Compresses data for a transaction that is submitted while `payloads` still exists. Does not read from the disk.
    pub fn precompress(&self, payloads: &Arc<[Payload]>) {
        self.shared.precompress(payloads);
    }

    fn onode(&self, coll: Coll, oid: &GHObject) -> Result<Option<Arc<Onode>>, ReadError> {
        self.onode_in(&self.shared.read_state(), coll, oid)
    }

    /// For callers that go on to read its rows, which must be of the same state.
    pub(crate) fn onode_in(&self, state: &State, coll: Coll, oid: &GHObject) -> Result<Option<Arc<Onode>>, ReadError> {
        let Some(key) = state.key_in(coll, oid) else { return Ok(None) };
        self.shared.onode(state, &key, Wait::Yes).map_err(|e| self.shared.io_error(coll, oid, 0, e))
    }
}

impl Residency for Reader {
    fn is_cold(&self) -> bool {
        self.shared.is_cold()
    }

    fn would_wait(&self, access: &Access) -> bool {
        self.shared.would_wait(access)
    }
}

impl ObjectRead for Reader {
    fn residency(&self) -> &dyn Residency {
        self
    }

    fn statfs(&self) -> Statfs {
        self.shared.statfs()
    }

    fn space_for_checkpoint(&self) -> u64 {
        let state = self.shared.read_state();
        state.layers.checkpoint_bytes() + state.pending_free * BLOCK
    }

    fn compression_counts(&self) -> CompressionCounts {
        self.shared.packer.counts()
    }

    fn defragmented_bytes(&self) -> u64 {
        self.shared.defragmented_bytes.load(Ordering::Relaxed)
    }

    fn faster_devices(&self) -> FasterDevices {
        self.shared.devices.layout.faster_devices()
    }

    fn is_compacting(&self) -> bool {
        self.shared.compaction.is_pending()
    }

    fn space_by_pool(&self) -> SortedMap<PoolId, PoolSpace> {
        self.shared.read_state().space.by_pool()
    }

    fn collections(&self) -> Vec<Coll> {
        self.shared.read_state().colls.keys().copied().collect()
    }

    fn collection_exists(&self, coll: Coll) -> bool {
        self.shared.read_state().colls.contains_key(&coll)
    }

    fn stat(&self, coll: Coll, oid: &GHObject) -> Result<Option<ObjectStat>, ReadError> {
        Ok(self.onode(coll, oid)?.map(|o| ObjectStat { size: o.size }))
    }

    fn read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<Bytes>, ReadError> {
        Ok(self.read_segment(coll, oid, off, len)?.map(|data| data.to_bytes()))
    }

    fn try_read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        self.try_read_now(coll, oid, off, len).map(Ok)
    }

    fn extents(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Vec<(u64, u64)>, ReadError> {
        let state = self.shared.read_state();
        let Some(onode) = self.onode_in(&state, coll, oid)? else { return Ok(Vec::new()) };
        let end = off.saturating_add(len).min(onode.size);
        let mut chunk = None;
        let mut out: Vec<(u64, u64)> = Vec::new();
        let mut at = off;
        while at < end {
            let i = at / BLOCK;
            let stop = end.min((i + 1) * BLOCK);
            let block = self.shared.block_of(&state, &onode, &mut chunk, i, Wait::Yes);
            if !block.map_err(|e| self.shared.io_error(coll, oid, at, e))?.is_hole() {
                match out.last_mut() {
                    Some((start, n)) if *start + *n == at => *n += stop - at,
                    _ => out.push((at, stop - at)),
                }
            }
            at = stop;
        }
        Ok(out)
    }

    fn shared_ranges(
        &self,
        coll: Coll,
        oid: &GHObject,
        wanted: &IntervalSet,
        others: &[GHObject],
    ) -> Result<Vec<IntervalSet>, ReadError> {
        let state = self.shared.read_state();
        let Some(onode) = self.onode_in(&state, coll, oid)? else { return Ok(vec![IntervalSet::new(); others.len()]) };
        let others = others.iter().map(|other| self.onode_in(&state, coll, other)).collect::<Result<Vec<_>, _>>()?;
        self.shared.shared_ranges(&state, &onode, wanted, &others).map_err(|e| self.shared.io_error(coll, oid, 0, e))
    }

    fn attr(&self, coll: Coll, oid: &GHObject, name: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.onode(coll, oid)?.and_then(|o| o.attrs.get(name).cloned()))
    }

    fn attrs(&self, coll: Coll, oid: &GHObject) -> Result<Option<SortedMap<ByteStr, Bytes>>, ReadError> {
        Ok(self.onode(coll, oid)?.map(|o| o.attrs.clone()))
    }

    fn omap_header(&self, coll: Coll, oid: &GHObject) -> Result<Bytes, ReadError> {
        Ok(self.onode(coll, oid)?.map(|o| o.omap_header.clone()).unwrap_or_default())
    }

    fn omap_values(
        &self,
        coll: Coll,
        oid: &GHObject,
        keys: &[ByteStr],
    ) -> Result<SortedMap<ByteStr, Bytes>, ReadError> {
        let mut out = SortedMap::new();
        let state = self.shared.read_state();
        let Some(id) = self.onode_in(&state, coll, oid)?.map(|o| o.omap_id).filter(|id| *id != 0) else {
            return Ok(out);
        };
        for k in keys {
            let found = state.layers.get(Table::Omap, &key::numbered(id, k.as_bytes()));
            if let Some(value) = found.map_err(|e| self.shared.io_error(coll, oid, 0, e))? {
                out.insert(k.clone(), value);
            }
        }
        Ok(out)
    }

    fn omap_between(
        &self,
        coll: Coll,
        oid: &GHObject,
        after: Option<&[u8]>,
        before: Option<&[u8]>,
        max: usize,
    ) -> Result<(Vec<(ByteStr, Bytes)>, bool), ReadError> {
        let mut page = OmapPage::new(max);
        let state = self.shared.read_state();
        let Some(id) = self.onode_in(&state, coll, oid)?.map(|o| o.omap_id).filter(|id| *id != 0) else {
            return Ok(page.finish());
        };
        let (mut from, to) = key::omap_bounds(id, after.unwrap_or_default(), before);
        if after.is_some() {
            from.push(0);
        }
        let scanned = state.layers.scan(None, Table::Omap, &from, &to, &mut |k, v| page.add(&k[8..], v));
        scanned.map_err(|e| self.shared.io_error(coll, oid, 0, e))?;
        Ok(page.finish())
    }

    fn list(&self, coll: Coll, from: &GHObject, max: usize) -> Result<(Vec<GHObject>, Option<GHObject>), ReadError> {
        let mut page = Vec::new();
        let mut next = None;
        let mut bad = false;
        let state = self.shared.read_state();
        let Some(bits) = state.colls.get(&coll) else { return Ok((page, None)) };
        let (first, end) = key::bounds(coll, *bits);
        let start = key::object(coll, from).max(first);
        let scanned = state.layers.scan(None, Table::Object, &start, &end, &mut |k, _| {
            let Some((_, oid)) = key::parse_object(k) else {
                bad = true;
                return ControlFlow::Break(());
            };
            if page.len() >= max {
                next = Some(oid);
                return ControlFlow::Break(());
            }
            page.push(oid);
            ControlFlow::Continue(())
        });
        scanned.map_err(|e| self.shared.io_error(coll, from, 0, e))?;
        match bad {
            true => Err(self.shared.io_error(coll, from, 0, "an object's key cannot be read")),
            false => Ok((page, next)),
        }
    }
}

impl ReadThrough for Store {
    fn below(&self) -> &dyn ObjectRead {
        &self.reader
    }
}
