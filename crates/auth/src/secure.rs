//! msgr2.1's secure mode: frames under AES-128-GCM.
//!
//! ```text
//!  head (96 bytes)                            rest of segment 0         the other segments
//!  preamble (32) │ start of segment 0 (48) │ tag   … padded to 16 │ tag   each padded to 16 │ epilogue (16) │ tag
//! ```
//! Each of the three parts is encrypted on its own; the second is there only if segment 0 is longer than 48 bytes, the
//! third only if there are more segments. So a reader knows the lengths before it has the rest, and trusts them.
//!
//! Key and first nonces come from the connection's secret: 16 bytes of key, then 12 for what the client receives and 12
//! for what it sends. A nonce is 4 fixed bytes and a counter of 8, which grows by one with each part.
//!
//! msgr2.0 encrypts a whole frame at once, lengths included, and repeats nonces after 2^32 frames. Only releases before
//! 14.2.11 and 15.2.5 lack msgr2.1: they are offered crc mode.

use bytes::{Bytes, BytesMut};

use crate::Side;
use crate::cipher::{Gcm, TAG_LEN};

const PREAMBLE_LEN: usize = 32;
const INLINE_LEN: usize = 48;
const BLOCK_LEN: usize = 16;
const SEGMENTS: usize = 4;
/// First byte of the epilogue: the sender has finished the frame, or given it up.
const LATE_COMPLETE: u8 = 0x0e;
const LATE_ABORTED: u8 = 0x01;

/// Bytes of each frame's first part.
pub const HEAD_LEN: usize = PREAMBLE_LEN + INLINE_LEN + TAG_LEN;

/// Why a frame in secure mode cannot be read. The connection is of no use any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame was changed on its way, or repeated")]
    Tag,
    #[error("a frame ends with the unknown status {0}")]
    Status(u8),
    #[error("{got} bytes for a frame of {wanted}")]
    Length { wanted: usize, got: usize },
}

/// The keys of both directions. `None` without a secret.
pub(crate) fn pair(secret: &[u8], side: Side) -> Option<(Sealer, Opener)> {
    let (key, nonces) = secret.split_first_chunk()?;
    let (to_client, nonces) = nonces.split_first_chunk()?;
    let (to_server, _) = nonces.split_first_chunk()?;
    let (ours, theirs) = match side {
        Side::Client => (to_server, to_client),
        Side::Server => (to_client, to_server),
    };
    Some((Sealer { gcm: Gcm::new(key), nonce: Nonce(*ours) }, Opener { gcm: Gcm::new(key), nonce: Nonce(*theirs) }))
}

/// Not secret, unlike the key.
#[derive(Debug)]
struct Nonce([u8; 12]);

impl Nonce {
    /// The nonce for this part. None comes twice: the counter has 64 bits.
    fn next(&mut self) -> [u8; 12] {
        let now = self.0;
        let (_, counter) = self.0.split_last_chunk_mut::<8>().expect("12 bytes");
        *counter = u64::from_le_bytes(*counter).wrapping_add(1).to_le_bytes();
        now
    }
}

fn padded(len: usize) -> usize {
    len.next_multiple_of(BLOCK_LEN)
}

/// Encrypts what we send.
#[derive(Debug)]
pub struct Sealer {
    gcm: Gcm,
    nonce: Nonce,
}

impl Sealer {
    /// Appends a frame. `preamble` is that of crc mode, with its crc; it counts the segments `first` and `others`, which
    /// may consist of several parts.
    pub fn put_frame(&mut self, preamble: &[u8; PREAMBLE_LEN], first: &[u8], others: &[&[&[u8]]], out: &mut Vec<u8>) {
        let (inline, rest) = first.split_at(first.len().min(INLINE_LEN));
        let others_len: usize = others.iter().map(|parts| padded(parts.iter().map(|part| part.len()).sum())).sum();
        out.reserve(HEAD_LEN + padded(rest.len()) + others_len + BLOCK_LEN + 2 * TAG_LEN);

        self.put_part(out, |out| {
            out.extend_from_slice(preamble);
            out.extend_from_slice(inline);
            out.resize(out.len() + INLINE_LEN - inline.len(), 0);
        });
        if !rest.is_empty() {
            self.put_part(out, |out| put_padded(out, &[rest]));
        }
        if !others.is_empty() {
            self.put_part(out, |out| {
                others.iter().for_each(|segment| put_padded(out, segment));
                put_padded(out, &[&[LATE_COMPLETE]]);
            });
        }
    }

    /// Encrypts what `fill` appends, and adds its tag.
    fn put_part(&mut self, out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        let start = out.len();
        fill(out);
        let tag = self.gcm.seal(self.nonce.next(), &mut out[start..]);
        out.extend_from_slice(&tag);
    }
}

fn put_padded(out: &mut Vec<u8>, parts: &[&[u8]]) {
    let start = out.len();
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.resize(start + padded(out.len() - start), 0);
}

/// The first part of a frame, decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// As in crc mode: it tells the lengths of the segments, which the caller checks against its limits.
    pub preamble: [u8; PREAMBLE_LEN],
    /// The start of segment 0.
    pub inline: [u8; INLINE_LEN],
}

/// Decrypts what we receive: [`Opener::open_head`], then [`Opener::open_rest`], frame after frame.
#[derive(Debug)]
pub struct Opener {
    gcm: Gcm,
    nonce: Nonce,
}

impl Opener {
    /// # Errors
    /// [`FrameError::Tag`].
    pub fn open_head(&mut self, mut head: [u8; HEAD_LEN]) -> Result<Head, FrameError> {
        let open = self.open_part(&mut head)?;
        let (preamble, inline) = open.split_first_chunk().expect("a head has a preamble");
        Ok(Head { preamble: *preamble, inline: *inline.first_chunk().expect("and 48 bytes more") })
    }

    /// Bytes that follow the head, from the lengths of the segments that the preamble counts.
    pub fn rest_len(segments: &[u32]) -> usize {
        let part = |len: usize| if len > 0 { len + TAG_LEN } else { 0 };
        let (rest, others) = part_lens(segments);
        part(rest) + part(others)
    }

    /// Where the segment after these begins in what follows the head.
    pub fn offset_after(segments: &[u32]) -> usize {
        let (first, others) = segments.split_at(segments.len().min(1));
        Self::rest_len(first) + others.iter().map(|len| padded(*len as usize)).sum::<usize>()
    }

    /// Opens what follows the head; its length is [`Self::rest_len`]. `None` if the sender has given the frame up.
    ///
    /// # Errors
    /// Any [`FrameError`].
    pub fn open_rest(
        &mut self,
        head: &Head,
        segments: &[u32],
        mut rest: BytesMut,
    ) -> Result<Option<[Bytes; SEGMENTS]>, FrameError> {
        let wanted = Self::rest_len(segments);
        if rest.len() != wanted || !(1..=SEGMENTS).contains(&segments.len()) {
            return Err(FrameError::Length { wanted, got: rest.len() });
        }
        let mut out: [Bytes; SEGMENTS] = Default::default();
        let (rest_len, others_len) = part_lens(segments);
        let first_len = segments[0] as usize;
        let mut first = BytesMut::with_capacity(first_len);
        first.extend_from_slice(&head.inline[..first_len.min(INLINE_LEN)]);
        if rest_len > 0 {
            let mut part = rest.split_to(rest_len + TAG_LEN);
            first.extend_from_slice(&self.open_part(&mut part)?[..first_len - INLINE_LEN]);
        }
        out[0] = first.freeze();
        if others_len == 0 {
            return Ok(Some(out));
        }
        self.open_part(&mut rest)?;
        let mut rest = rest.freeze();
        for (segment, len) in out.iter_mut().zip(segments).skip(1) {
            *segment = rest.split_to(padded(*len as usize)).slice(..*len as usize);
        }
        match rest[0] & 0x0f {
            LATE_COMPLETE => Ok(Some(out)),
            LATE_ABORTED => Ok(None),
            _ => Err(FrameError::Status(rest[0])),
        }
    }

    /// Decrypts one part in place; gives it without its tag.
    fn open_part<'a>(&mut self, part: &'a mut [u8]) -> Result<&'a mut [u8], FrameError> {
        self.gcm.open(self.nonce.next(), part).ok_or(FrameError::Tag)
    }
}

/// Bytes in the second part and in the third, without tags.
fn part_lens(segments: &[u32]) -> (usize, usize) {
    let Some((first, others)) = segments.split_first() else { return (0, 0) };
    let others_len: usize = others.iter().map(|len| padded(*len as usize)).sum();
    let epilogue = if others.is_empty() { 0 } else { BLOCK_LEN };
    (padded(*first as usize).saturating_sub(INLINE_LEN), others_len + epilogue)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn client_and_server() -> ((Sealer, Opener), (Sealer, Opener)) {
        let secret: Vec<u8> = (0..64).collect();
        (pair(&secret, Side::Client).unwrap(), pair(&secret, Side::Server).unwrap())
    }

    #[test]
    fn lengths_are_those_of_the_specification() {
        let mut sealer = client_and_server().0.0;
        for (lens, total) in [
            (&[0][..], 96),
            (&[48], 96),
            (&[49], 96 + 16 + 16),
            (&[41, 0, 0, 1], 96 + 16 + 16 + 16),
            (&[41, 17], 96 + 32 + 16 + 16),
            (&[100, 16], 96 + 64 + 16 + 16 + 16 + 16),
        ] {
            let data = [0; 100];
            let segments: Vec<&[u8]> = lens.iter().map(|len| &data[..*len as usize]).collect();
            let mut frame = Vec::new();
            let others: Vec<_> = segments[1..].chunks(1).collect();
            sealer.put_frame(&[0; 32], segments[0], &others, &mut frame);
            assert_eq!((frame.len(), HEAD_LEN + Opener::rest_len(lens)), (total, total), "{lens:?}");
        }
    }

    #[test]
    fn a_frame_that_is_changed_repeated_or_left_out_is_noticed() {
        let lens = [60, 20];
        let read = |opener: &mut Opener, frame: &[u8]| {
            let (head, rest) = frame.split_first_chunk().unwrap();
            let head = opener.open_head(*head)?;
            opener.open_rest(&head, &lens, BytesMut::from(rest))
        };
        let ((mut sealer, _), (_, mut opener)) = client_and_server();
        let (mut first, mut second) = (Vec::new(), Vec::new());
        sealer.put_frame(&[0; 32], &[1; 60], &[&[&[2; 20]]], &mut first);
        sealer.put_frame(&[0; 32], &[1; 60], &[&[&[2; 20]]], &mut second);
        for at in 0..first.len() {
            let mut changed = first.clone();
            changed[at] ^= 1;
            assert_eq!(read(&mut client_and_server().1.1, &changed), Err(FrameError::Tag), "byte {at}");
        }
        assert_eq!(read(&mut client_and_server().1.1, &second), Err(FrameError::Tag));
        assert!(read(&mut opener, &first).is_ok());
        assert_eq!(read(&mut opener, &first), Err(FrameError::Tag));
        assert_matches!(read(&mut client_and_server().1.1, &first[..first.len() - 1]), Err(FrameError::Length { .. }));
    }
}
