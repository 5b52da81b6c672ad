//! A store that leaves its reads to another one.

use bytes::Bytes;
use denc::ByteStr;
use sorted::SortedMap;
use types::{GHObject, IntervalSet, PoolId};

use crate::{
    Access, Coll, CompressionCounts, FasterDevices, ObjectRead, ObjectStat, PoolSpace, ReadError, Residency, Statfs,
};

/// Who implements this has all of [`ObjectRead`].
pub trait ReadThrough {
    /// The store that reads.
    fn below(&self) -> &dyn ObjectRead;

    /// Whether [`ObjectRead::try_read`] may find data.
    fn has_data_in_memory(&self) -> bool {
        true
    }

    /// What metadata counts as in memory.
    fn in_memory(&self) -> &dyn Residency {
        self.below().residency()
    }
}

/// For tests and simulations: a store that says it would wait for these accesses, and never does.
pub struct ColdStore<'a> {
    pub store: &'a dyn ObjectRead,
    pub would_wait: &'a dyn Fn(&Access) -> bool,
}

impl Residency for ColdStore<'_> {
    fn is_cold(&self) -> bool {
        true
    }

    fn would_wait(&self, access: &Access) -> bool {
        (self.would_wait)(access)
    }
}

impl ReadThrough for ColdStore<'_> {
    fn below(&self) -> &dyn ObjectRead {
        self.store
    }

    fn in_memory(&self) -> &dyn Residency {
        self
    }
}

impl<T: ReadThrough> ObjectRead for T {
    fn try_read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        self.has_data_in_memory().then(|| self.below().try_read(coll, oid, off, len))?
    }

    fn read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<Bytes>, ReadError> {
        self.below().read(coll, oid, off, len)
    }

    fn collections(&self) -> Vec<Coll> {
        self.below().collections()
    }

    fn collection_exists(&self, coll: Coll) -> bool {
        self.below().collection_exists(coll)
    }

    fn stat(&self, coll: Coll, oid: &GHObject) -> Result<Option<ObjectStat>, ReadError> {
        self.below().stat(coll, oid)
    }

    fn extents(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Vec<(u64, u64)>, ReadError> {
        self.below().extents(coll, oid, off, len)
    }

    fn shared_ranges(
        &self,
        coll: Coll,
        oid: &GHObject,
        wanted: &IntervalSet,
        others: &[GHObject],
    ) -> Result<Vec<IntervalSet>, ReadError> {
        self.below().shared_ranges(coll, oid, wanted, others)
    }

    fn attr(&self, coll: Coll, oid: &GHObject, name: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.below().attr(coll, oid, name)
    }

    fn attrs(&self, coll: Coll, oid: &GHObject) -> Result<Option<SortedMap<ByteStr, Bytes>>, ReadError> {
        self.below().attrs(coll, oid)
    }

    fn omap_header(&self, coll: Coll, oid: &GHObject) -> Result<Bytes, ReadError> {
        self.below().omap_header(coll, oid)
    }

    fn omap_values(
        &self,
        coll: Coll,
        oid: &GHObject,
        keys: &[ByteStr],
    ) -> Result<SortedMap<ByteStr, Bytes>, ReadError> {
        self.below().omap_values(coll, oid, keys)
    }

    fn omap_between(
        &self,
        coll: Coll,
        oid: &GHObject,
        after: Option<&[u8]>,
        before: Option<&[u8]>,
        max: usize,
    ) -> Result<(Vec<(ByteStr, Bytes)>, bool), ReadError> {
        self.below().omap_between(coll, oid, after, before, max)
    }

    fn list(&self, coll: Coll, from: &GHObject, max: usize) -> Result<(Vec<GHObject>, Option<GHObject>), ReadError> {
        self.below().list(coll, from, max)
    }

    fn residency(&self) -> &dyn Residency {
        self.in_memory()
    }

    fn statfs(&self) -> Statfs {
        self.below().statfs()
    }

    fn space_for_checkpoint(&self) -> u64 {
        self.below().space_for_checkpoint()
    }

    fn defragmented_bytes(&self) -> u64 {
        self.below().defragmented_bytes()
    }

    fn compression_counts(&self) -> CompressionCounts {
        self.below().compression_counts()
    }

    fn faster_devices(&self) -> FasterDevices {
        self.below().faster_devices()
    }

    fn is_compacting(&self) -> bool {
        self.below().is_compacting()
    }

    fn space_by_pool(&self) -> SortedMap<PoolId, PoolSpace> {
        self.below().space_by_pool()
    }
}
