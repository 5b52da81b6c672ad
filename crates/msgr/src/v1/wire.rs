//! The structures of messenger v1, little-endian and without padding (Ceph: `include/msgr.h`).

use denc::{DecodeError, Decoder, Encoder};
use types::{EntityName, MessageFrame, crc32c};

use crate::tx::TxQueue;

/// `CEPH_MSGR_TAG_*` in the handshake: the server's answers to a [`Connect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyTag {
    /// Connected.
    Ready = 1,
    /// The server does not know the session. The client starts a new one.
    ResetSession = 2,
    Wait = 3,
    RetrySession = 4,
    RetryGlobal = 5,
    BadProtocolVersion = 10,
    BadAuthorizer = 11,
    /// The client lacks features.
    Features = 12,
    /// As [`Self::Ready`]. Both sides then send the number of the last message that they have received.
    Seq = 13,
    /// The client has to answer a challenge.
    ChallengeAuthorizer = 16,
}

/// `CEPH_MSGR_TAG_*` after the handshake: what follows.
pub mod tag {
    pub const CLOSE: u8 = 6;
    pub const MESSAGE: u8 = 7;
    pub const ACK: u8 = 8;
    pub const KEEPALIVE: u8 = 9;
    pub const KEEPALIVE2: u8 = 14;
    pub const KEEPALIVE2_ACK: u8 = 15;
}

/// `ceph_msg_connect`. The authorizer follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connect {
    pub features: u64,
    pub host_type: u32,
    pub global_seq: u32,
    pub connect_seq: u32,
    pub protocol_version: u32,
    /// The authentication method, or 0 without an authorizer.
    pub authorizer_protocol: u32,
    pub authorizer_len: u32,
    pub flags: u8,
}

impl Connect {
    pub const LEN: usize = 33;

    pub fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            features: d.u64()?,
            host_type: d.u32()?,
            global_seq: d.u32()?,
            connect_seq: d.u32()?,
            protocol_version: d.u32()?,
            authorizer_protocol: d.u32()?,
            authorizer_len: d.u32()?,
            flags: d.u8()?,
        })
    }
}

/// `ceph_msg_connect_reply`. The authorizer's answer follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectReply {
    pub tag: ReplyTag,
    pub features: u64,
    pub global_seq: u32,
    pub connect_seq: u32,
    pub protocol_version: u32,
    pub flags: u8,
}

impl ConnectReply {
    pub fn encode(&self, authorizer: &[u8]) -> bytes::Bytes {
        let mut e = Encoder::with_capacity(0, 26 + authorizer.len());
        e.u8(self.tag as u8);
        e.u64(self.features);
        e.u32(self.global_seq);
        e.u32(self.connect_seq);
        e.u32(self.protocol_version);
        e.u32(u32::try_from(authorizer.len()).expect("the answer to an authorizer is short"));
        e.u8(self.flags);
        e.raw(authorizer);
        e.finish()
    }
}

/// `ceph_msg_header`, without the sender's name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Header {
    pub seq: u64,
    pub tid: u64,
    pub kind: u16,
    pub priority: u16,
    pub version: u16,
    pub front_len: u32,
    pub middle_len: u32,
    pub data_len: u32,
    pub data_off: u16,
    pub compat_version: u16,
    pub crc: u32,
}

impl Header {
    pub const LEN: usize = 53;
    const CRC_AT: usize = Self::LEN - 4;

    /// `None` if the checksum is wrong.
    pub fn parse(h: &[u8; Self::LEN]) -> Option<Self> {
        let u16_at = |at: usize| u16::from_le_bytes([h[at], h[at + 1]]);
        let u32_at = |at: usize| u32::from_le_bytes(h[at..at + 4].try_into().expect("4 bytes"));
        let u64_at = |at: usize| u64::from_le_bytes(h[at..at + 8].try_into().expect("8 bytes"));
        let header = Self {
            seq: u64_at(0),
            tid: u64_at(8),
            kind: u16_at(16),
            priority: u16_at(18),
            version: u16_at(20),
            front_len: u32_at(22),
            middle_len: u32_at(26),
            data_len: u32_at(30),
            data_off: u16_at(34),
            // 36..45 is the sender's name, which the connection knows.
            compat_version: u16_at(45),
            crc: u32_at(Self::CRC_AT),
        };
        (crc32c(0, &h[..Self::CRC_AT]) == header.crc).then_some(header)
    }

    /// The header of a message from `us`.
    pub fn of(m: &MessageFrame, seq: u64) -> Self {
        let len = |len: usize| u32::try_from(len).expect("no segment reaches 4 GiB");
        Self {
            seq,
            tid: m.tid,
            kind: m.kind,
            priority: m.priority,
            version: m.version,
            front_len: len(m.front.len()),
            middle_len: len(m.middle.len()),
            data_len: len(m.data.len()),
            data_off: m.data_off,
            compat_version: m.compat_version,
            crc: 0,
        }
    }

    /// Writes the header, and sets its checksum.
    pub fn encode(&mut self, us: EntityName) -> [u8; Self::LEN] {
        let mut h = [0; Self::LEN];
        h[0..8].copy_from_slice(&self.seq.to_le_bytes());
        h[8..16].copy_from_slice(&self.tid.to_le_bytes());
        h[16..18].copy_from_slice(&self.kind.to_le_bytes());
        h[18..20].copy_from_slice(&self.priority.to_le_bytes());
        h[20..22].copy_from_slice(&self.version.to_le_bytes());
        h[22..26].copy_from_slice(&self.front_len.to_le_bytes());
        h[26..30].copy_from_slice(&self.middle_len.to_le_bytes());
        h[30..34].copy_from_slice(&self.data_len.to_le_bytes());
        h[34..36].copy_from_slice(&self.data_off.to_le_bytes());
        h[36] = us.kind;
        h[37..45].copy_from_slice(&us.num.to_le_bytes());
        h[45..47].copy_from_slice(&self.compat_version.to_le_bytes());
        self.crc = crc32c(0, &h[..Self::CRC_AT]);
        h[Self::CRC_AT..].copy_from_slice(&self.crc.to_le_bytes());
        h
    }
}

/// `ceph_msg_footer`, and `ceph_msg_footer_old`, which has no signature.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footer {
    pub front_crc: u32,
    pub middle_crc: u32,
    pub data_crc: u32,
    pub signature: u64,
    pub flags: u8,
}

impl Footer {
    /// The sender has completed the message. Without it, the content is to be ignored.
    pub const COMPLETE: u8 = 1;
    /// There is no checksum of the data.
    pub const NO_DATA_CRC: u8 = 2;
    pub const SIGNED: u8 = 4;

    const OLD_LEN: usize = 13;
    const LEN: usize = 21;

    pub fn len(with_signature: bool) -> usize {
        if with_signature { Self::LEN } else { Self::OLD_LEN }
    }

    /// Reads either kind, which differ in length.
    pub fn parse(f: &[u8]) -> Self {
        let u32_at = |at: usize| u32::from_le_bytes(f[at..at + 4].try_into().expect("4 bytes"));
        let signature = if f.len() == Self::LEN { f[12..20].try_into().expect("8 bytes") } else { [0; 8] };
        Self {
            front_crc: u32_at(0),
            middle_crc: u32_at(4),
            data_crc: u32_at(8),
            signature: u64::from_le_bytes(signature),
            flags: f[f.len() - 1],
        }
    }

    pub fn put(&self, tx: &mut TxQueue, with_signature: bool) {
        let mut f = [0; Self::LEN];
        f[0..4].copy_from_slice(&self.front_crc.to_le_bytes());
        f[4..8].copy_from_slice(&self.middle_crc.to_le_bytes());
        f[8..12].copy_from_slice(&self.data_crc.to_le_bytes());
        f[12..20].copy_from_slice(&self.signature.to_le_bytes());
        let len = Self::len(with_signature);
        f[len - 1] = self.flags;
        tx.put(&f[..len]);
    }
}
