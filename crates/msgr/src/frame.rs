//! Frames: a preamble, up to four segments, checksums.
//!
//! ```text
//!          preamble (32 bytes)                    msgr2.1: segment 0, its crc, segments 1–3, and
//!  tag, count, 4 × (length, align), 0, crc        an epilogue (status, 3 crcs) if there are several
//!                                                 msgr2.0: segments 0–3, epilogue (flags, 4 crcs)
//! ```
//! The seed of the preamble's crc is 0, and that of a segment's −1. Neither is inverted at the end. In secure mode, the
//! preamble is the same, and what follows is encrypted instead of summed ([`auth::secure`]).
//!
//! Invariants:
//! - Memory is not reserved on the basis of announced lengths alone: a length above the limit for its segment ends the
//!   connection, and below it the buffer grows as bytes arrive.
//! - A peer without a session can make this side buffer no more than a control frame.
//! - A frame is returned only when it is complete and all checksums are correct. Its segments share the receive buffer.

use auth::secure::{HEAD_LEN, Head, Opener, Sealer};
use bytes::{Buf as _, Bytes, BytesMut};
use types::{BlockCrcs, DataSegment, MessageFrame, crc32c};

use crate::error::ProtocolError;
use crate::recv_buffer::{DataPlace, READ_MAX, ReadSize, split_frame};
use crate::tx::TxQueue;

macro_rules! tags {
    ($($name:ident = $code:literal),* $(,)?) => {
        /// The type of a frame.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Tag { $($name = $code),* }

        impl Tag {
            fn from_code(code: u8) -> Result<Self, ProtocolError> {
                match code {
                    $($code => Ok(Self::$name),)*
                    _ => Err(ProtocolError::UnknownTag(code)),
                }
            }
        }
    };
}

tags! {
    Hello = 1,
    AuthRequest = 2,
    AuthBadMethod = 3,
    AuthReplyMore = 4,
    AuthRequestMore = 5,
    AuthDone = 6,
    AuthSignature = 7,
    ClientIdent = 8,
    ServerIdent = 9,
    IdentMissingFeatures = 10,
    SessionReconnect = 11,
    SessionReset = 12,
    SessionRetry = 13,
    SessionRetryGlobal = 14,
    SessionReconnectOk = 15,
    Wait = 16,
    Message = 17,
    Keepalive2 = 18,
    Keepalive2Ack = 19,
    Ack = 20,
}

/// The layout of frames with checksums.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Codec {
    /// msgr2.0 with checksums: clients of release 14, and kernels before 5.11.
    CrcRev0,
    /// msgr2.1 with checksums.
    #[default]
    CrcRev1,
}

/// The maximum length of segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// A control frame.
    pub control: u32,
    pub front: u32,
    pub middle: u32,
    pub data: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self { control: 1 << 20, front: 128 << 20, middle: 16 << 20, data: 512 << 20 }
    }
}

impl Limits {
    /// The limits during the handshake, in which there are only control frames.
    pub(crate) fn handshake(self) -> Self {
        Self { control: self.control, front: 0, middle: 0, data: 0 }
    }

    /// The limits in a lossless session, where a message that is refused would be sent again forever, and hold up all others.
    pub(crate) fn lossless(self) -> Self {
        Self { front: self.front.saturating_mul(4), data: self.data.saturating_mul(4), ..self }
    }

    fn max(&self, tag: Tag, index: usize) -> u32 {
        match (tag, index) {
            (Tag::Message, 1) => self.front,
            (Tag::Message, 2) => self.middle,
            (Tag::Message, 3) => self.data,
            _ => self.control,
        }
    }
}

const PREAMBLE: usize = 32;
const SEGMENTS: usize = 4;
const ALIGN: u16 = 8;
/// The alignment that Ceph gives for message data.
const DATA_ALIGN: u16 = 4096;
const LATE_COMPLETE: u8 = 0x0e;
const LATE_ABORTED: u8 = 0x01;

/// A complete frame with correct checksums.
#[derive(Debug, Clone)]
pub struct Frame {
    pub tag: Tag,
    pub segments: [Bytes; SEGMENTS],
    /// The checksum of the last of the four, if the frame had one for it.
    pub data_crc: Option<u32>,
    /// Those of its blocks, if it is large.
    pub block_crcs: Option<BlockCrcs>,
}

/// A valid preamble.
#[derive(Debug, Clone, Copy)]
struct Preamble {
    tag: Tag,
    count: usize,
    len: [u32; SEGMENTS],
}

impl Preamble {
    fn parse(raw: &[u8], limits: &Limits) -> Result<Self, ProtocolError> {
        let crc = u32::from_le_bytes(raw[28..32].try_into().expect("4 bytes"));
        if crc32c(0, &raw[..28]) != crc {
            return Err(ProtocolError::PreambleCrc);
        }
        let tag = Tag::from_code(raw[0])?;
        let count = usize::from(raw[1]);
        if !(1..=SEGMENTS).contains(&count) {
            return Err(ProtocolError::SegmentCount(raw[1]));
        }
        if count > 1 && tag != Tag::Message {
            return Err(ProtocolError::ControlSegments(tag));
        }
        let mut len = [0; SEGMENTS];
        for (index, slot) in len.iter_mut().enumerate().take(count) {
            let at = 2 + 6 * index;
            *slot = u32::from_le_bytes(raw[at..at + 4].try_into().expect("4 bytes"));
            let max = limits.max(tag, index);
            if *slot > max {
                return Err(ProtocolError::SegmentTooLong { tag, index, len: *slot, max });
            }
        }
        if count > 1 && len[count - 1] == 0 {
            return Err(ProtocolError::LastSegmentEmpty);
        }
        Ok(Self { tag, count, len })
    }

    /// The lengths of the segments that there are.
    fn lens(&self) -> &[u32] {
        &self.len[..self.count]
    }

    /// The number of bytes that follow the preamble.
    fn body_len(&self, codec: Codec) -> usize {
        let payload: usize = self.len.iter().map(|l| *l as usize).sum();
        payload
            + match codec {
                Codec::CrcRev0 => 1 + 4 * SEGMENTS,
                Codec::CrcRev1 => {
                    let first = if self.len[0] > 0 { 4 } else { 0 };
                    let epilogue = if self.count > 1 { 1 + 4 * (SEGMENTS - 1) } else { 0 };
                    first + epilogue
                }
            }
    }
}

/// Splits the received bytes into frames.
#[derive(Debug)]
pub struct FrameReader {
    codec: Codec,
    limits: Limits,
    buf: BytesMut,
    read_size: ReadSize,
    preamble: Option<Preamble>,
    /// Of the large data that has arrived of the current frame, unless that is encrypted.
    block_crcs: Option<BlockCrcs>,
    /// In secure mode: decrypts frames, and the first part of the current one.
    opener: Option<(Opener, Option<Head>)>,
    /// The raw bytes of the frames so far, which the signatures of the handshake need.
    record: Option<Vec<u8>>,
}

impl FrameReader {
    pub fn new(limits: Limits) -> Self {
        Self {
            codec: Codec::default(),
            limits,
            buf: BytesMut::new(),
            read_size: ReadSize::default(),
            preamble: None,
            block_crcs: None,
            opener: None,
            record: Some(Vec::new()),
        }
    }

    pub fn set_codec(&mut self, codec: Codec) {
        self.codec = codec;
    }

    /// From the next frame on, all are encrypted.
    pub(crate) fn set_opener(&mut self, opener: Opener) {
        self.opener = Some((opener, None));
    }

    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// The buffer, with space after its content for the driver to read into.
    pub fn recv_buf(&mut self) -> &mut BytesMut {
        let (missing, data) = (self.missing(), self.data_place());
        // An unauthenticated peer must not make us allocate much just by announcing a length. Its limits allow no data.
        let most = if self.record.is_some() && data.is_none() { READ_MAX } else { usize::MAX };
        self.read_size.make_room(&mut self.buf, missing.min(most), data);
        &mut self.buf
    }

    /// The data of the message that is being received.
    fn data_place(&self) -> Option<DataPlace> {
        let preamble = self.preamble.filter(|p| p.len[SEGMENTS - 1] > 0)?;
        let (before, len) = (&preamble.len[..SEGMENTS - 1], preamble.len[SEGMENTS - 1]);
        let (at, header) = match &self.opener {
            Some((_, head)) => (Opener::offset_after(before), &head.as_ref()?.inline[..]),
            None => {
                let header_crc = if self.codec == Codec::CrcRev1 && before[0] > 0 { 4 } else { 0 };
                (header_crc + before.iter().map(|len| *len as usize).sum::<usize>(), &self.buf[..])
            }
        };
        Some(DataPlace { at, len, in_page: crate::message::data_offset(header) })
    }

    pub fn extend(&mut self, bytes: &[u8]) {
        self.buf.extend_from_slice(bytes);
    }

    /// How many more bytes the next step needs.
    fn missing(&self) -> usize {
        let first = if self.opener.is_some() { HEAD_LEN } else { PREAMBLE };
        let need = self.preamble.map_or(first, |p| self.body_len(p));
        need.saturating_sub(self.buf.len())
    }

    /// The length of a frame that has arrived only in part, if its preamble is complete; else 0.
    pub fn partial_frame(&self) -> usize {
        self.preamble.map_or(0, |p| self.body_len(p))
    }

    /// The number of bytes that follow the preamble, or the first part of an encrypted frame.
    fn body_len(&self, preamble: Preamble) -> usize {
        match self.opener {
            Some(_) => Opener::rest_len(preamble.lens()),
            None => preamble.body_len(self.codec),
        }
    }

    /// The number of received bytes that are not part of a complete frame.
    pub fn buffered(&self) -> usize {
        self.buf.len()
    }

    pub(crate) fn recorded(&self) -> &[u8] {
        self.record.as_deref().unwrap_or_default()
    }

    pub(crate) fn stop_recording(&mut self) {
        self.record = None;
    }

    /// Takes `n` raw bytes if they have arrived, for the banner.
    pub(crate) fn take_raw(&mut self, n: usize) -> Option<Bytes> {
        (self.buf.len() >= n).then(|| self.take(n))
    }

    pub(crate) fn peek(&self) -> &[u8] {
        &self.buf
    }

    fn take(&mut self, n: usize) -> Bytes {
        let bytes = split_frame(&mut self.buf, n).freeze();
        if let Some(record) = &mut self.record {
            record.extend_from_slice(&bytes);
        }
        bytes
    }

    /// A copy, which is cheaper than a share of the buffer.
    fn take_preamble(&mut self) -> Option<[u8; PREAMBLE]> {
        let raw = *self.buf.first_chunk::<PREAMBLE>()?;
        self.buf.advance(PREAMBLE);
        if let Some(record) = &mut self.record {
            record.extend_from_slice(&raw);
        }
        Some(raw)
    }

    /// The next complete frame. Frames that the sender aborted are skipped.
    ///
    /// # Errors
    /// If the frame is invalid. Nothing more can be read from this connection.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, ProtocolError> {
        if self.opener.is_some() {
            return self.next_sealed_frame();
        }
        loop {
            let preamble = match self.preamble {
                Some(p) => p,
                None => {
                    let Some(raw) = self.take_preamble() else { return Ok(None) };
                    *self.preamble.insert(Preamble::parse(&raw, &self.limits)?)
                }
            };
            self.sum_large_data(preamble);
            let Some(body) = self.take_raw(preamble.body_len(self.codec)) else { return Ok(None) };
            self.preamble = None;
            let frame = match self.codec {
                Codec::CrcRev0 => open_rev0(preamble, body, self.block_crcs.take())?,
                Codec::CrcRev1 => open_rev1(preamble, body, self.block_crcs.take())?,
            };
            if frame.is_some() {
                return Ok(frame);
            }
        }
    }
}

impl FrameReader {
    /// Sums what has arrived since the last call, before it leaves the processor's cache.
    fn sum_large_data(&mut self, preamble: Preamble) {
        if preamble.len[SEGMENTS - 1] as usize >= DataSegment::SHARED_MIN
            && let Some(DataPlace { at, len, in_page }) = self.data_place()
            && let Some(arrived) = self.buf.get(at..self.buf.len().min(at + len as usize))
        {
            self.block_crcs.get_or_insert_with(|| BlockCrcs::new(in_page.into())).catch_up(arrived);
        }
    }

    fn next_sealed_frame(&mut self) -> Result<Option<Frame>, ProtocolError> {
        let Some((opener, head)) = &mut self.opener else { return Ok(None) };
        loop {
            let (preamble, first) = match (self.preamble, *head) {
                (Some(preamble), Some(first)) => (preamble, first),
                _ => {
                    let Some(raw) = self.buf.first_chunk::<HEAD_LEN>() else { return Ok(None) };
                    let first = *head.insert(opener.open_head(*raw)?);
                    let _ = self.buf.split_to(HEAD_LEN);
                    (*self.preamble.insert(Preamble::parse(&first.preamble, &self.limits)?), first)
                }
            };
            let rest = Opener::rest_len(preamble.lens());
            if self.buf.len() < rest {
                return Ok(None);
            }
            let rest = split_frame(&mut self.buf, rest);
            (self.preamble, *head) = (None, None);
            if let Some(segments) = opener.open_rest(&first, preamble.lens(), rest)? {
                return Ok(Some(Frame { tag: preamble.tag, segments, data_crc: None, block_crcs: None }));
            }
        }
    }
}

/// Returns the checksum if it is correct. `blocks` belong to the last of the four segments.
fn check(
    tag: Tag,
    index: usize,
    segment: &[u8],
    crc: &[u8],
    blocks: Option<&mut BlockCrcs>,
) -> Result<u32, ProtocolError> {
    let crc = u32::from_le_bytes(crc.try_into().expect("the caller cut 4 bytes"));
    let found = match blocks {
        Some(blocks) if index == SEGMENTS - 1 => blocks.crc32c(segment),
        _ => crc32c(u32::MAX, segment),
    };
    if found == crc { Ok(crc) } else { Err(ProtocolError::SegmentCrc { tag, index }) }
}

fn open_rev1(p: Preamble, mut body: Bytes, mut block_crcs: Option<BlockCrcs>) -> Result<Option<Frame>, ProtocolError> {
    let head = body.split_to(p.len[0] as usize);
    if !head.is_empty() {
        check(p.tag, 0, &head, &body[..4], None)?;
        body.advance(4);
    }
    let mut segment = |index: usize| body.split_to(p.len[index] as usize);
    let segments = [head, segment(1), segment(2), segment(3)];
    if p.count == 1 {
        return Ok(Some(Frame { tag: p.tag, segments, data_crc: None, block_crcs: None }));
    }
    match body[0] & 0x0f {
        LATE_COMPLETE => {}
        LATE_ABORTED => return Ok(None),
        _ => return Err(ProtocolError::LateStatus { tag: p.tag, status: body[0] }),
    }
    let mut crcs = [None; SEGMENTS];
    for (i, segment) in segments.iter().enumerate().take(p.count).skip(1) {
        crcs[i] = Some(check(p.tag, i, segment, &body[4 * i - 3..4 * i + 1], block_crcs.as_mut())?);
    }
    Ok(Some(Frame { tag: p.tag, segments, data_crc: crcs[SEGMENTS - 1], block_crcs }))
}

fn open_rev0(p: Preamble, mut body: Bytes, mut block_crcs: Option<BlockCrcs>) -> Result<Option<Frame>, ProtocolError> {
    let mut segments: [Bytes; SEGMENTS] = Default::default();
    for (segment, len) in segments.iter_mut().zip(p.len) {
        *segment = body.split_to(len as usize);
    }
    if body[0] & LATE_ABORTED != 0 {
        return Ok(None);
    }
    let mut crcs = [None; SEGMENTS];
    for (i, segment) in segments.iter().enumerate().take(p.count) {
        crcs[i] = Some(check(p.tag, i, segment, &body[4 * i + 1..4 * i + 5], block_crcs.as_mut())?);
    }
    Ok(Some(Frame { tag: p.tag, segments, data_crc: crcs[SEGMENTS - 1], block_crcs }))
}

/// The preamble of a frame, and how many of the message's segments it has. Trailing empty segments are omitted.
fn preamble(tag: Tag, head: &[u8], message: Option<&MessageFrame>) -> ([u8; PREAMBLE], usize) {
    let rest = message.map_or([0; SEGMENTS - 1], |m| [m.front.len(), m.middle.len(), m.data.len()]);
    let others = rest.iter().rposition(|len| *len > 0).map_or(0, |i| i + 1);
    let mut preamble = [0; PREAMBLE];
    preamble[0] = tag as u8;
    preamble[1] = 1 + others as u8;
    let lens = std::iter::once(head.len()).chain(rest[..others].iter().copied());
    for (i, len) in lens.enumerate() {
        let len = u32::try_from(len).expect("no segment reaches 4 GiB");
        let align = if i == SEGMENTS - 1 { DATA_ALIGN } else { ALIGN };
        preamble[2 + 6 * i..6 + 6 * i].copy_from_slice(&len.to_le_bytes());
        preamble[6 + 6 * i..8 + 6 * i].copy_from_slice(&align.to_le_bytes());
    }
    let crc = crc32c(0, &preamble[..28]);
    preamble[28..].copy_from_slice(&crc.to_le_bytes());
    (preamble, others)
}

/// Appends an encrypted frame.
pub(crate) fn put_sealed_frame(
    tx: &mut TxQueue,
    sealer: &mut Sealer,
    tag: Tag,
    head: &[u8],
    message: Option<&MessageFrame>,
) {
    let (preamble, others) = preamble(tag, head, message);
    let mut frame = Vec::new();
    match message {
        Some(m) => {
            let data: Vec<&[u8]> = m.data.parts().map(|part| &part[..]).collect();
            let rest: [&[&[u8]]; SEGMENTS - 1] = [&[&m.front], &[&m.middle], &data];
            sealer.put_frame(&preamble, head, &rest[..others], &mut frame);
        }
        None => sealer.put_frame(&preamble, head, &[], &mut frame),
    }
    tx.put_bytes(&frame.into());
}

/// Appends a frame with segment `head`, followed by the segments of `message`.
pub fn put_frame(tx: &mut TxQueue, codec: Codec, tag: Tag, head: &[u8], message: Option<&MessageFrame>) {
    let (preamble, others) = preamble(tag, head, message);
    tx.put(&preamble);
    tx.put(head);
    match codec {
        Codec::CrcRev1 => {
            if !head.is_empty() {
                tx.put(&crc32c(u32::MAX, head).to_le_bytes());
            }
            if let Some(message) = message.filter(|_| others > 0) {
                let mut epilogue = [0; 1 + 4 * (SEGMENTS - 1)];
                epilogue[0] = LATE_COMPLETE;
                put_segments(tx, message, others, &mut epilogue[1..]);
                tx.put(&epilogue);
            }
        }
        Codec::CrcRev0 => {
            let mut epilogue = [0; 1 + 4 * SEGMENTS];
            epilogue[1..5].copy_from_slice(&crc32c(u32::MAX, head).to_le_bytes());
            if let Some(message) = message {
                put_segments(tx, message, others, &mut epilogue[5..]);
            }
            tx.put(&epilogue);
        }
    }
}

/// Appends the first `count` segments of a message, and writes their checksums to `crcs`.
fn put_segments(tx: &mut TxQueue, m: &MessageFrame, count: usize, crcs: &mut [u8]) {
    for (segment, crc) in [&m.front, &m.middle].into_iter().zip(crcs.as_chunks_mut().0).take(count) {
        *crc = crc32c(u32::MAX, segment).to_le_bytes();
        tx.put_bytes(segment);
    }
    if count == SEGMENTS - 1 {
        crcs[8..].copy_from_slice(&m.data.crc32c(u32::MAX).to_le_bytes());
        m.data.parts().for_each(|part| tx.put_bytes(part));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recv_buffer::GROW_MAX;

    /// A frame with so many bytes, as it is sent.
    fn frame_of(bytes: usize) -> Bytes {
        let mut tx = TxQueue::default();
        put_frame(&mut tx, Codec::default(), Tag::Hello, &vec![7; bytes], None);
        tx.take_all()
    }

    #[test]
    fn a_connection_has_little_memory_before_and_after_a_large_frame() {
        let (mut reader, frame) = (FrameReader::new(Limits::default()), frame_of(1 << 20));
        reader.extend(&frame[..PREAMBLE]);
        assert!(reader.next_frame().unwrap().is_none() && reader.recv_buf().capacity() <= 2 * READ_MAX);
        reader.extend(&frame[PREAMBLE..]);
        reader.extend(&frame[..3]);
        assert_eq!(reader.next_frame().unwrap().unwrap().segments[0].len(), 1 << 20);
        assert!(reader.recv_buf().capacity() <= 2 * READ_MAX && reader.peek() == &frame[..3]);
    }

    #[test]
    fn large_data_is_aligned_in_each_mode() {
        let key = auth::CryptoKey::generate(auth::KeyType::Aes, types::UTime::ZERO, &mut auth::Random::new([7; 32]));
        let session = auth::Session { key, connection_secret: vec![9; 64].into() };
        let (front, middle, data) = (vec![1; 203].into(), vec![2; 5].into(), Bytes::from(vec![3; 300_000]).into());
        let sent = MessageFrame { data_off: 4082, front, middle, data, ..MessageFrame::default() };
        let header = crate::message::message_header(&sent, 1, 0);
        for codec in [Some(Codec::CrcRev0), Some(Codec::CrcRev1), None] {
            let (mut reader, mut tx) = (FrameReader::new(Limits::default()), TxQueue::default());
            reader.stop_recording();
            if let Some(codec) = codec {
                reader.set_codec(codec);
                put_frame(&mut tx, codec, Tag::Message, &header, Some(&sent));
            } else {
                reader.set_opener(session.secure(auth::Side::Server).unwrap().1);
                let mut sealer = session.secure(auth::Side::Client).unwrap().0;
                put_sealed_frame(&mut tx, &mut sealer, Tag::Message, &header, Some(&sent));
            }
            let frame = tx.take_all().chunks(1448).find_map(|packet| {
                reader.recv_buf().extend_from_slice(packet);
                reader.next_frame().unwrap()
            });
            assert_eq!(frame.unwrap().segments[3].as_ptr() as usize % 4096, 4082, "{codec:?}");
        }
    }

    #[test]
    fn the_blocks_of_large_data_are_summed_as_they_arrive_and_damage_anywhere_is_found() {
        let data: Bytes = (0..100_000_u32).map(|i| (i % 251) as u8).collect();
        let sent = MessageFrame { data_off: 4082, front: "front".into(), data: data.into(), ..MessageFrame::default() };
        for (codec, step) in [(Codec::CrcRev0, 1448), (Codec::CrcRev1, 7), (Codec::CrcRev1, usize::MAX)] {
            let receive = |wire: &[u8]| {
                let mut reader = FrameReader::new(Limits::default());
                reader.set_codec(codec);
                let mut frames = Vec::new();
                for packet in wire.chunks(step) {
                    reader.extend(packet);
                    while let Some(frame) = reader.next_frame()? {
                        frames.push(crate::message::open_message(frame)?.message.data);
                    }
                }
                Ok(frames)
            };
            let mut tx = TxQueue::default();
            for message in [&sent, &MessageFrame { data: Bytes::from(vec![9; 50_000]).into(), ..sent.clone() }] {
                crate::message::put_message(&mut tx, codec, message, 1, 0);
            }
            let wire = tx.take_all();
            let received: Vec<DataSegment> = receive(&wire).unwrap();
            assert!(received.len() == 2 && received[0] == sent.data);
            for segment in received {
                let (known, bytes) = (segment.known_crcs(), segment.to_bytes());
                for block in bytes[14..].as_chunks::<4096>().0 {
                    assert_eq!(
                        (known.of_block(block), known.of_block(&block.clone())),
                        (Some(!crc32c(u32::MAX, block)), None)
                    );
                }
            }
            let start = wire.windows(3).position(|bytes| bytes == b"ont").unwrap() + 3;
            for at in [0, 13, 14, 50_000, 99_999] {
                let mut damaged = wire.to_vec();
                damaged[start + at] ^= 1;
                std::assert_matches!(receive(&damaged), Err(ProtocolError::SegmentCrc { index: 3, .. }));
            }
        }
    }

    #[test]
    fn after_the_handshake_a_large_frame_gets_its_space_in_steps() {
        let mut reader = FrameReader::new(Limits { control: u32::MAX, ..Limits::default() });
        reader.stop_recording();
        reader.extend(&frame_of(3 * GROW_MAX)[..PREAMBLE]);
        assert!(reader.next_frame().unwrap().is_none());
        assert!((GROW_MAX..2 * GROW_MAX).contains(&reader.recv_buf().capacity()));
    }
}
