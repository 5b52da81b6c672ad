//! Messages in frames: the header with its sequence numbers, and three segments whose content msgr does not decode.

use types::{DataSegment, MessageFrame};

use crate::error::ProtocolError;
use crate::frame::{Codec, Frame, Tag, put_frame};
use crate::tx::TxQueue;

const HEADER: usize = 41;
/// `CEPH_MSG_FOOTER_COMPLETE | CEPH_MSG_FOOTER_NOCRC`, as every message of real Ceph has it over
/// msgr2.
const FLAGS: u8 = 3;

/// The first segment of a message.
pub(crate) fn message_header(m: &MessageFrame, seq: u64, ack_seq: u64) -> [u8; HEADER] {
    let mut h = [0; HEADER];
    h[0..8].copy_from_slice(&seq.to_le_bytes());
    h[8..16].copy_from_slice(&m.tid.to_le_bytes());
    h[16..18].copy_from_slice(&m.kind.to_le_bytes());
    h[18..20].copy_from_slice(&m.priority.to_le_bytes());
    h[20..22].copy_from_slice(&m.version.to_le_bytes());
    // 22..26 is the padding before the data, which is unused.
    h[26..28].copy_from_slice(&m.data_off.to_le_bytes());
    h[28..36].copy_from_slice(&ack_seq.to_le_bytes());
    h[36] = FLAGS;
    h[37..39].copy_from_slice(&m.compat_version.to_le_bytes());
    h
}

/// How the receiver should align the data, from the beginning of a header; 0 if that has not arrived.
pub(crate) fn data_offset(header: &[u8]) -> u16 {
    header.get(26..28).map_or(0, |h| u16::from_le_bytes([h[0], h[1]]))
}

/// Appends a message.
pub fn put_message(tx: &mut TxQueue, codec: Codec, m: &MessageFrame, seq: u64, ack_seq: u64) {
    put_frame(tx, codec, Tag::Message, &message_header(m, seq, ack_seq), Some(m));
}

/// A received message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Received {
    pub seq: u64,
    /// The last message that the peer has received.
    pub ack_seq: u64,
    pub message: MessageFrame,
}

/// Decodes a frame with tag `Message`.
///
/// # Errors
/// [`ProtocolError::HeaderLength`].
pub fn open_message(frame: Frame) -> Result<Received, ProtocolError> {
    let [header, front, middle, data] = frame.segments;
    let h: &[u8; HEADER] = header[..].try_into().map_err(|_| ProtocolError::HeaderLength(header.len()))?;
    let u16_at = |at: usize| u16::from_le_bytes([h[at], h[at + 1]]);
    let u64_at = |at: usize| u64::from_le_bytes(h[at..at + 8].try_into().expect("8 bytes"));
    Ok(Received {
        seq: u64_at(0),
        ack_seq: u64_at(28),
        message: MessageFrame {
            tid: u64_at(8),
            kind: u16_at(16),
            priority: u16_at(18),
            version: u16_at(20),
            data_off: u16_at(26),
            compat_version: u16_at(37),
            front,
            middle,
            data: DataSegment::received_in_blocks(data, frame.data_crc, frame.block_crcs.unwrap_or_default()),
        },
    })
}
