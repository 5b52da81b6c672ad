//! Atomic lists of changes to objects.

use bytes::Bytes;
use denc::ByteStr;
use sorted::SortedMap;
use types::GHObject;

use crate::{Coll, Splice};

/// The maximum size of an object (Ceph: BlueStore's `OBJECT_MAX_SIZE`). Cores enforce a much lower limit
/// (`osd_max_object_size`); stores and the decoder check this one.
pub const OBJECT_SIZE_MAX: u64 = 0xffff_ffff;

/// One change. Changes that add something create the object if it does not exist; changes that remove something do
/// nothing then. Unlike Ceph, whose OSD asserts in some of these cases. [`ApplyError`](crate::ApplyError) lists what is
/// refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxOp {
    /// The lowest `bits` bits of the hash identify the PG ([`Coll::holds`]).
    MkColl {
        coll: Coll,
        bits: u32,
    },
    /// The collection must be empty.
    RmColl {
        coll: Coll,
    },
    /// Moves the objects whose hash ends in `rem` (in the lowest `bits` bits) to `dest`, which must exist and be of the
    /// same pool. To split a PG into several, the children are created with their own bits first.
    SplitColl {
        coll: Coll,
        bits: u32,
        rem: u32,
        dest: Coll,
    },
    /// Moves all objects to `dest`, a PG that agrees in the lowest `bits` bits, and removes `coll`.
    MergeColl {
        coll: Coll,
        dest: Coll,
        bits: u32,
    },
    /// `OP_CREATE`: as `Touch`, when the writer knows that the object does not exist.
    Create {
        coll: Coll,
        oid: GHObject,
    },
    Touch {
        coll: Coll,
        oid: GHObject,
    },
    /// Extends the object as needed. An empty write creates the object and leaves its size as it is.
    Write {
        coll: Coll,
        oid: GHObject,
        off: u64,
        data: Bytes,
        fadvise: u32,
    },
    /// The same as writing zeros, but leaves a hole.
    Zero {
        coll: Coll,
        oid: GHObject,
        off: u64,
        len: u64,
    },
    Truncate {
        coll: Coll,
        oid: GHObject,
        size: u64,
    },
    /// Removes the object with its attributes and omap. Does nothing if it does not exist.
    Remove {
        coll: Coll,
        oid: GHObject,
    },
    SetAttrs {
        coll: Coll,
        oid: GHObject,
        attrs: SortedMap<ByteStr, Bytes>,
    },
    /// Not in Ceph. Changes parts of an attribute, if it exists. If the splices [do not fit](crate::spliced), this copy has
    /// another value than their author expects, and the attribute is removed.
    SpliceAttr {
        coll: Coll,
        oid: GHObject,
        name: ByteStr,
        splices: Vec<Splice>,
    },
    RmAttr {
        coll: Coll,
        oid: GHObject,
        name: ByteStr,
    },
    RmAttrs {
        coll: Coll,
        oid: GHObject,
    },
    /// Replaces `dest` with a copy of `oid`, which must exist: data, attributes and omap.
    Clone {
        coll: Coll,
        oid: GHObject,
        dest: GHObject,
    },
    /// Copies a range of data, including holes, from `oid`, which must exist. `dest` is extended as needed.
    CloneRange {
        coll: Coll,
        oid: GHObject,
        dest: GHObject,
        off: u64,
        len: u64,
        dest_off: u64,
    },
    OmapClear {
        coll: Coll,
        oid: GHObject,
    },
    OmapSet {
        coll: Coll,
        oid: GHObject,
        keys: SortedMap<ByteStr, Bytes>,
    },
    OmapRm {
        coll: Coll,
        oid: GHObject,
        keys: Vec<ByteStr>,
    },
    /// Removes keys in `first..last`.
    OmapRmRange {
        coll: Coll,
        oid: GHObject,
        first: ByteStr,
        last: ByteStr,
    },
    OmapSetHeader {
        coll: Coll,
        oid: GHObject,
        header: Bytes,
    },
    /// Moves an object, possibly to another collection, replacing the destination. Does nothing if it does not exist.
    MoveRename {
        coll: Coll,
        oid: GHObject,
        dest_coll: Coll,
        dest: GHObject,
    },
    SetAllocHint {
        coll: Coll,
        oid: GHObject,
        object_size: u64,
        write_size: u64,
        flags: u32,
    },
}

impl TxOp {
    /// The collection that the change affects, and the second one of those that have two.
    pub fn colls(&self) -> (Coll, Option<Coll>) {
        match self {
            Self::SplitColl { coll, dest, .. } | Self::MergeColl { coll, dest, .. } => (*coll, Some(*dest)),
            Self::MoveRename { coll, dest_coll, .. } => (*coll, Some(*dest_coll)),
            Self::MkColl { coll, .. }
            | Self::RmColl { coll }
            | Self::Create { coll, .. }
            | Self::Touch { coll, .. }
            | Self::Write { coll, .. }
            | Self::Zero { coll, .. }
            | Self::Truncate { coll, .. }
            | Self::Remove { coll, .. }
            | Self::SetAttrs { coll, .. }
            | Self::SpliceAttr { coll, .. }
            | Self::RmAttr { coll, .. }
            | Self::RmAttrs { coll, .. }
            | Self::Clone { coll, .. }
            | Self::CloneRange { coll, .. }
            | Self::OmapClear { coll, .. }
            | Self::OmapSet { coll, .. }
            | Self::OmapRm { coll, .. }
            | Self::OmapRmRange { coll, .. }
            | Self::OmapSetHeader { coll, .. }
            | Self::SetAllocHint { coll, .. } => (*coll, None),
        }
    }
}

/// `ObjectStore::Transaction`: changes that are applied in order, all or none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction {
    pub ops: Vec<TxOp>,
}

impl Transaction {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    pub fn push(&mut self, op: TxOp) {
        self.ops.push(op);
    }

    /// The size of the data that it writes.
    pub fn data_len(&self) -> usize {
        self.ops.iter().map(|op| if let TxOp::Write { data, .. } = op { data.len() } else { 0 }).sum()
    }

    pub fn append(&mut self, other: Self) {
        if self.ops.is_empty() {
            // The usual case, and ops are large to copy.
            *self = other;
        } else {
            self.ops.extend(other.ops);
        }
    }
}
