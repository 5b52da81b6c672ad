//! What a deep scrub reads of an object.

use bytes::Bytes;
use types::{GHObject, IntervalSet};

use crate::{Coll, ObjectRead, ReadError};

/// A read from the disk itself, since what is cached proves nothing about it. The result has the data of one range after the
/// other, as far as the object goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrubRead {
    pub coll: Coll,
    pub oid: GHObject,
    /// They begin and end at multiples of [`BLOCK`](crate::BLOCK), except that the last one may end anywhere.
    pub ranges: IntervalSet,
    /// If the disk has at most so many bytes of this data in one place on average, the store may defragment it. With 0 it
    /// never does.
    pub fragment_max: u64,
}

impl ScrubRead {
    /// Carries it out on a store that has neither caches nor fragments.
    ///
    /// # Errors
    /// As [`ObjectRead::read`].
    pub fn read_from(&self, store: &dyn ObjectRead) -> Result<Option<Bytes>, ReadError> {
        let parts = self.ranges.iter().map(|(off, len)| store.read(self.coll, &self.oid, off, len));
        Ok(parts.collect::<Result<Option<Vec<Bytes>>, _>>()?.map(|parts| parts.concat().into()))
    }
}
