//! Whether a store has in memory what an operation will need.

use denc::ByteStr;
use types::{GHObject, IntervalSet};

use crate::Coll;

/// Something that is about to be looked up or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    pub coll: Coll,
    pub oid: GHObject,
    pub kind: AccessKind,
}

impl Access {
    pub fn new(coll: Coll, oid: impl Into<GHObject>, kind: AccessKind) -> Self {
        Self { coll, oid: oid.into(), kind }
    }
}

/// What is done with the object. Ranges may reach beyond its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessKind {
    /// Its size, attributes or omap header are read or changed. All other kinds but [`Self::List`] include this.
    Attrs,
    /// Reading the data itself does not count, since a node does not wait for that.
    Read { off: u64, len: u64 },
    /// With a length of `u64::MAX`, the object is truncated there. With `after_clone`, it is cloned first.
    Write { off: u64, len: u64, after_clone: bool },
    /// These ranges are cloned into another object, at the same offsets.
    Share(IntervalSet),
    /// These keys of its omap are read.
    OmapKeys(Vec<ByteStr>),
    /// At most `max` keys of its omap are read or removed.
    OmapRange { from: ByteStr, before: Option<ByteStr>, max: usize },
    /// At most `max` objects of the collection are listed, from this one on.
    List { max: usize },
}

impl AccessKind {
    pub const READ_ALL: Self = Self::Read { off: 0, len: u64::MAX };
    pub const CLONE: Self = Self::Write { off: 0, len: 0, after_clone: true };
    pub const REMOVE: Self = Self::Write { off: 0, len: u64::MAX, after_clone: false };
}

/// Tells when to prefetch. The answers are hints: a wrong one costs time, and changes no result.
pub trait Residency {
    /// Whether the store has had to wait for its disk lately. To be asked once for each request; if not, the request is
    /// not worth a closer look.
    fn is_cold(&self) -> bool;

    /// Whether the store would wait for its disk.
    fn would_wait(&self, access: &Access) -> bool;
}

/// For a store that never has to wait.
pub(crate) struct InMemory;

impl Residency for InMemory {
    fn is_cold(&self) -> bool {
        false
    }

    fn would_wait(&self, _: &Access) -> bool {
        false
    }
}
