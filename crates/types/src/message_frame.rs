//! A message between its encoding (crate `messages`) and its transport (crate `msgr`).

use bytes::Bytes;

use crate::DataSegment;

/// `ceph_msg_header2` without its sequence numbers, and the message's three segments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MessageFrame {
    /// The type number, such as 42 for `MOSDOp`.
    pub kind: u16,
    pub tid: u64,
    pub priority: u16,
    /// The version of the encoding, and the oldest version that a reader must know.
    pub version: u16,
    pub compat_version: u16,
    /// How the receiver should align the data.
    pub data_off: u16,
    pub front: Bytes,
    pub middle: Bytes,
    pub data: DataSegment,
}

impl MessageFrame {
    /// The length of its three segments.
    pub fn len(&self) -> usize {
        self.front.len() + self.middle.len() + self.data.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
