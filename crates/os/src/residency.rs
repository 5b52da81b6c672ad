//! Whether a store has in memory what an operation will need.

use types::GHObject;

use crate::Coll;

/// A part of an object that is about to be read or changed. With a length of 0, only its attributes are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRange {
    pub coll: Coll,
    pub oid: GHObject,
    pub off: u64,
    /// May reach beyond the end of the object.
    pub len: u64,
    pub is_written: bool,
}

/// Tells a driver when it should prefetch. The answers are hints: a wrong one costs time, and changes no result.
pub trait Residency {
    /// Whether the store has had to wait for its disk lately. To be asked once for each request; if not, the request is
    /// not worth a closer look.
    fn is_cold(&self) -> bool;

    /// Whether the store would wait for its disk to find the range, or to change it. Reading its data does not count,
    /// since a node does not wait for that.
    fn would_wait(&self, range: &ObjectRange) -> bool;
}
