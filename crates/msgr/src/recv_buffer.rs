//! Decides how much space a connection's buffer has for the next read, and where in memory large data arrives.

use bytes::{Buf as _, BytesMut};

/// How much a connection reads at once. It begins with little, because most connections of an OSD carry only heartbeats, and
/// there are several to each peer; whoever sends more gets more.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadSize(usize);

const READ_FIRST: usize = 4 * 1024;
pub(crate) const READ_MAX: usize = 64 * 1024;
/// With less space than this, a read is not worth its cost.
const READ_MIN: usize = 8 * 1024;
/// The most space for the rest of a frame, unless as much has arrived already: an object of the usual size, and headers.
pub(crate) const GROW_MAX: usize = (4 << 20) + READ_MAX;
/// Copying more than this to a larger buffer costs more than the read that it saves.
const COPY_MAX: usize = READ_MAX / 2;

impl Default for ReadSize {
    fn default() -> Self {
        Self(READ_FIRST)
    }
}

impl ReadSize {
    /// Makes space for the next read, if `missing` more bytes are known to come: with `data`, all the rest of the frame.
    pub fn make_room(&mut self, buf: &mut BytesMut, missing: usize, data: Option<DataPlace>) {
        let (spare, growth) = (buf.capacity() - buf.len(), missing.min(buf.len().max(GROW_MAX)));
        let is_last_growth = spare < missing && growth == missing;
        if let Some(data) = data.filter(|data| is_last_growth && data.len >= ALIGNED_MIN) {
            *buf = aligned_buffer(buf, missing, data);
            return;
        }
        if spare == 0 && !buf.is_empty() {
            // The last read has filled it, so there may be more.
            self.0 = (2 * self.0).min(READ_MAX);
        }
        if is_last_growth || spare < missing.clamp(1, READ_MIN) {
            buf.reserve(growth.max(self.0));
        } else if spare < READ_MIN.min(self.0 / 2) && missing < spare && buf.len() <= COPY_MAX {
            buf.reserve(self.0);
        }
    }
}

/// Takes the first `n` bytes. A large frame takes its memory with it, which an idle connection would otherwise keep.
pub(crate) fn split_frame(buf: &mut BytesMut, n: usize) -> BytesMut {
    let frame = buf.split_to(n);
    if n > READ_MAX && buf.len() <= READ_MAX {
        *buf = BytesMut::from(&buf[..]);
    }
    frame
}

/// From this size on, the data of a message is received at the alignment that the sender asks for. A store can then write
/// it with direct I/O without copying it.
const ALIGNED_MIN: u32 = 64 * 1024;
const PAGE: usize = 4096;

/// The data segment of a message that has arrived in part.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DataPlace {
    /// Where it begins in the buffer.
    pub at: usize,
    pub len: u32,
    /// Where in a page the sender wants it to begin.
    pub in_page: u16,
}

/// A buffer that begins with `received`, has space for `missing` more bytes, and in which the data is aligned.
fn aligned_buffer(received: &[u8], missing: usize, data: DataPlace) -> BytesMut {
    let mut buf = BytesMut::with_capacity(PAGE + received.len() + missing);
    let skip = (usize::from(data.in_page) + PAGE - (buf.as_ptr() as usize + data.at) % PAGE) % PAGE;
    buf.resize(skip, 0);
    buf.advance(skip);
    buf.extend_from_slice(received);
    buf
}
