//! Messages that an OSD sends to clients on its own: notifications and backoffs.

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use types::{Epoch, HObject, SpgId};

use crate::MessageFrame;
use crate::payload::{Payload, message};

/// The kind of a [`MWatchNotify`] (Ceph: `CEPH_WATCH_EVENT_*`).
pub mod watch_event {
    /// To a watcher: a notification.
    pub const NOTIFY: u8 = 1;
    /// To the notifier: all watchers have answered, or the timeout has passed.
    pub const NOTIFY_COMPLETE: u8 = 2;
    /// To a watcher: its watch has ended.
    pub const DISCONNECT: u8 = 3;
}

/// `MWatchNotify`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MWatchNotify {
    /// One of [`watch_event`].
    pub opcode: u8,
    /// The client's number for the watch or notify.
    pub cookie: u64,
    pub ver: u64,
    /// The OSD's number for the notify.
    pub notify_id: u64,
    /// The notifier's data for the watchers.
    pub payload: Bytes,
    /// For a finished notify, 0 or a negative errno.
    pub return_code: i32,
    /// The global id of the notifier.
    pub notifier_gid: u64,
    /// For a finished notify, the answers and the watchers that did not answer, encoded.
    pub replies: Bytes,
}

impl Payload for MWatchNotify {
    const KIND: u16 = 44;
    const NAME: &'static str = "MWatchNotify";
    const VERSION: u16 = 3;
    const COMPAT: u16 = 1;

    fn encode_payload(&self, e: &mut Encoder, frame: &mut MessageFrame) {
        e.u8(1); // the version, from before headers contained one
        e.u8(self.opcode);
        e.u64(self.cookie);
        e.u64(self.ver);
        e.u64(self.notify_id);
        e.blob(&self.payload);
        e.i32(self.return_code);
        e.u64(self.notifier_gid);
        frame.data = self.replies.clone().into();
    }

    fn decode_payload(d: &mut Decoder, frame: &MessageFrame) -> Result<Self, DecodeError> {
        let inner = d.u8()?;
        let (opcode, cookie, ver, notify_id) = (d.u8()?, d.u64()?, d.u64()?, d.u64()?);
        let payload = if inner >= 1 { d.blob()? } else { Bytes::new() };
        let return_code = if frame.version >= 2 { d.i32()? } else { 0 };
        let notifier_gid = if frame.version >= 3 { d.u64()? } else { 0 };
        let replies = frame.data.to_bytes();
        Ok(Self { opcode, cookie, ver, notify_id, payload, return_code, notifier_gid, replies })
    }
}

/// The kind of a backoff (Ceph: `CEPH_OSD_BACKOFF_OP_*`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum BackoffOp {
    /// From the OSD: the client must not send operations on this range.
    #[default]
    Block = 1,
    /// From the client: acknowledges a block.
    AckBlock = 2,
    /// From the OSD: the client may continue.
    Unblock = 3,
}

impl Encode for BackoffOp {
    fn encode(&self, e: &mut Encoder) {
        e.u8(*self as u8);
    }
}

impl Decode for BackoffOp {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        match d.u8()? {
            1 => Ok(Self::Block),
            2 => Ok(Self::AckBlock),
            3 => Ok(Self::Unblock),
            value => Err(DecodeError::Invalid { what: "backoff op", value: value.into() }),
        }
    }
}

/// `MOSDBackoff`: stops and restarts a client's ops on `begin..end` (one object if they are equal).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDBackoff {
    pub pgid: SpgId,
    pub map_epoch: Epoch,
    pub op: BackoffOp,
    /// Unique within the session.
    pub id: u64,
    pub begin: HObject,
    pub end: HObject,
}
message!(MOSDBackoff = 61, v 1 / 1; pgid, map_epoch, op, id, begin, end);
