//! Buffers for reads. Large data starts at an aligned address, so that it can be read with direct I/O.

use bytes::Bytes;

use crate::aligned::ALIGN;

/// Reads from this size on are aligned.
const LARGE: usize = 256 << 10;

#[derive(Debug)]
pub struct ReadBuffer {
    /// The data is appended to this.
    pub buf: Vec<u8>,
    /// Where the data starts.
    start: usize,
}

impl ReadBuffer {
    /// An empty buffer with capacity for `bytes`.
    pub fn new(bytes: usize) -> Self {
        if bytes < LARGE {
            return Self { buf: Vec::with_capacity(bytes), start: 0 };
        }
        let mut buf: Vec<u8> = Vec::with_capacity(bytes + ALIGN);
        let start = buf.as_ptr().align_offset(ALIGN);
        buf.resize(start, 0);
        Self { buf, start }
    }

    pub fn into_bytes(self) -> Bytes {
        Bytes::from(self.buf).slice(self.start..)
    }
}

impl AsRef<[u8]> for ReadBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buf[self.start..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aligned::is_aligned;

    #[test]
    fn large_data_is_aligned_and_comes_without_the_padding() {
        for n in [100, LARGE, 1 << 20] {
            let mut buffer = ReadBuffer::new(n);
            buffer.buf.resize(buffer.buf.len() + n, 7);
            let bytes = buffer.into_bytes();
            assert!(bytes == vec![7; n] && (n < LARGE || is_aligned(&bytes)));
        }
    }
}
