//! The parts of recovery messages: what to copy of an object, how far the copy has come, and its pieces.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use denc::{ByteStr, Decode, DecodeError, Decoder, Encode, Encoder};
use sorted::SortedMap;

use crate::framed::framed;
use crate::hobject::HObject;
use crate::ids::EVersion;
use crate::interval_set::IntervalSet;
use crate::object::{ObjectInfo, SnapSet};

/// `ObjectRecoveryInfo`: what is to be recovered of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectRecoveryInfo {
    pub soid: HObject,
    pub version: EVersion,
    /// `u64::MAX` in a pull if the puller does not know the size.
    pub size: u64,
    pub oi: ObjectInfo,
    /// Only for a head or a snapdir.
    pub ss: Arc<SnapSet>,
    /// The ranges that have to be copied.
    pub copy_subset: IntervalSet,
    /// The ranges that the receiver can clone from objects that it has.
    pub clone_subset: BTreeMap<HObject, IntervalSet>,
    /// The receiver has an older version and keeps the ranges that did not change.
    pub object_exist: bool,
    // Ceph does not have the following fields. They are only encoded if one is set, and older versions skip them.
    /// In a pull: the source may leave out blocks that the object shares with those in `clone_subset`, if its head has this
    /// version. In the answer: its head had this version.
    pub head_version: Option<EVersion>,
    /// The ranges in `clone_subset` that the source has found to be shared on its disk.
    pub shared_blocks: IntervalSet,
}

impl Encode for ObjectRecoveryInfo {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(3, 1, |e| {
            self.soid.encode(e);
            self.version.encode(e);
            self.size.encode(e);
            self.oi.encode(e);
            self.ss.encode(e);
            self.copy_subset.encode(e);
            self.clone_subset.encode(e);
            self.object_exist.encode(e);
            if self.head_version.is_some() || !self.shared_blocks.is_empty() {
                self.head_version.encode(e);
                self.shared_blocks.encode(e);
            }
        });
    }
}

impl Decode for ObjectRecoveryInfo {
    const MIN_SIZE: usize = 85;

    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let what = "ObjectRecoveryInfo";
        d.versioned(what, 3, |d, version| {
            if version < 2 {
                return Err(DecodeError::TooOld { what, version });
            }
            let mut info = Self {
                soid: d.get()?,
                version: d.get()?,
                size: d.get()?,
                oi: d.get()?,
                ss: d.get()?,
                copy_subset: d.get()?,
                clone_subset: d.get()?,
                object_exist: version >= 3 && d.bool()?,
                ..Self::default()
            };
            if version == 3 && !d.is_empty() {
                (info.head_version, info.shared_blocks) = (d.get()?, d.get()?);
            }
            Ok(info)
        })
    }
}

/// `ObjectRecoveryProgress`: how much of an object has been copied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectRecoveryProgress {
    pub first: bool,
    pub data_complete: bool,
    pub data_recovered_to: u64,
    /// The first omap key that has not been copied.
    pub omap_recovered_to: ByteStr,
    pub omap_complete: bool,
}

impl ObjectRecoveryProgress {
    pub fn is_complete(&self) -> bool {
        self.data_complete && self.omap_complete
    }
}

framed! { ObjectRecoveryProgress, "ObjectRecoveryProgress", 1, compat 1, min 1;
    first, data_complete, data_recovered_to, omap_recovered_to, omap_complete;
}

/// `PushOp`: a piece of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushOp {
    pub soid: HObject,
    pub version: EVersion,
    /// The ranges of `data_included`, concatenated.
    pub data: Bytes,
    pub data_included: IntervalSet,
    pub omap_header: Bytes,
    pub omap_entries: SortedMap<ByteStr, Bytes>,
    pub attrset: SortedMap<ByteStr, Bytes>,
    pub recovery_info: ObjectRecoveryInfo,
    pub before_progress: ObjectRecoveryProgress,
    pub after_progress: ObjectRecoveryProgress,
}

impl Encode for PushOp {
    fn encode(&self, e: &mut Encoder) {
        /// Lengths, and the fields of the message that follow.
        const SMALL_FIELDS: usize = 80;
        // Snapsets can be large, and a buffer that has to grow after the data would take twice the memory.
        let mut rest = Encoder::new(e.features());
        rest.put(&self.attrset);
        rest.put(&self.recovery_info);
        rest.put(&self.after_progress);
        rest.put(&self.before_progress);
        e.versioned(1, 1, |e| {
            e.put(&self.soid);
            e.put(&self.version);
            let omap: usize = self.omap_entries.iter().map(|(key, value)| 8 + key.len() + value.len()).sum();
            let ranges = 16 * self.data_included.iter().count();
            e.reserve(self.data.len() + ranges + self.omap_header.len() + omap + rest.len() + SMALL_FIELDS);
            e.put(&self.data);
            e.put(&self.data_included);
            e.put(&self.omap_header);
            e.put(&self.omap_entries);
            e.raw(rest.as_slice());
        });
    }
}

impl Decode for PushOp {
    const MIN_SIZE: usize = 6;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("PushOp", 1, |d, version| {
            if version < 1 {
                return Err(DecodeError::TooOld { what: "PushOp", version });
            }
            Ok(Self {
                soid: d.get()?,
                version: d.get()?,
                data: d.get()?,
                data_included: d.get()?,
                omap_header: d.get()?,
                omap_entries: d.get()?,
                attrset: d.get()?,
                recovery_info: d.get()?,
                after_progress: d.get()?,
                before_progress: d.get()?,
            })
        })
    }
}

/// `PushReplyOp`: acknowledges a piece.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushReplyOp {
    pub soid: HObject,
}

framed! { PushReplyOp, "PushReplyOp", 1, compat 1, min 1; soid; }

/// `PullOp`: asks for the next piece of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullOp {
    pub soid: HObject,
    pub recovery_info: ObjectRecoveryInfo,
    pub recovery_progress: ObjectRecoveryProgress,
}

framed! { PullOp, "PullOp", 1, compat 1, min 1; soid, recovery_info, recovery_progress; }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_with_large_attributes_takes_no_more_memory_than_it_needs() {
        let attrset = [("snapset".into(), vec![1; 20_000].into())].into();
        let omap_entries = (0..100).map(|n| (n.to_string().as_str().into(), "value".into())).collect();
        let data_included = (0..32).map(|n| (n << 13, 4096)).collect();
        let data = vec![2; 128 << 10].into();
        let push = PushOp { data, data_included, omap_entries, attrset, ..PushOp::default() };
        let mut e = Encoder::new(u64::MAX);
        e.put(&push);
        let encoded = Vec::from(e.finish());
        assert!(encoded.capacity() < encoded.len() + 100, "{} for {} bytes", encoded.capacity(), encoded.len());
        assert_eq!(denc::from_bytes::<PushOp>(encoded).unwrap(), push);
    }
}
