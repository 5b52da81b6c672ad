//! Memory for small data on its way through the log.
//!
//! Such data is freed by another thread, much of it at once, and in the order in which it came. Copies that follow each other
//! in a large buffer are cheaper for that than an allocation each. They are also aligned, so direct I/O needs no further copy.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::aligned::ALIGN;

/// The size of a buffer. It is freed with the last copy in it.
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub struct Arena {
    /// Empty; its capacity is what is left of the current buffer.
    rest: BytesMut,
}

impl Arena {
    /// A copy of `data`. Only whole blocks go into the arena.
    pub fn copy(&mut self, data: &[u8]) -> Bytes {
        if !data.len().is_multiple_of(ALIGN) || data.len() > BUFFER_BYTES / 4 {
            return Bytes::copy_from_slice(data);
        }
        if self.rest.capacity() < data.len() {
            self.rest = BytesMut::with_capacity(BUFFER_BYTES);
            let padding = self.rest.as_ptr().align_offset(ALIGN);
            self.rest.resize(padding, 0);
            self.rest.advance(padding);
        }
        self.rest.extend_from_slice(data);
        self.rest.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aligned::is_aligned;

    #[test]
    fn copies_keep_their_bytes_and_whole_blocks_are_aligned() {
        let mut arena = Arena::default();
        let lens = [ALIGN, 100, 3 * ALIGN, 0, ALIGN + 1, BUFFER_BYTES / 4, 2 * BUFFER_BYTES];
        let originals: Vec<_> = lens.iter().cycle().zip(0..70).map(|(len, fill)| vec![fill; *len]).collect();
        let copies: Vec<_> = originals.iter().map(|data| arena.copy(data)).collect();
        assert!(copies == originals);
        let mut in_arena = copies.iter().filter(|copy| [ALIGN, 3 * ALIGN, BUFFER_BYTES / 4].contains(&copy.len()));
        assert!(in_arena.all(|copy| is_aligned(copy)));
    }
}
