//! The space of the device, in cells of 64 KiB.

use std::io;
use std::ops::Range;

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

use crate::crc::crc32c;
use crate::device::{BlockDevice, read_repeatedly};

pub const CELL: u64 = 64 << 10;

/// Bytes that begin at a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Blob {
    pub cell: u32,
    pub len: u64,
}

impl Blob {
    fn cells(self) -> usize {
        self.len.div_ceil(CELL) as usize
    }

    /// Where it ends on the device.
    pub fn end(self) -> u64 {
        u64::from(self.cell) * CELL + self.len
    }

    /// Reads a part of it.
    pub fn read(self, device: &dyn BlockDevice, part: Range<u64>) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        device.read_onto(u64::from(self.cell) * CELL + part.start, (part.end - part.start) as usize, &mut out)?;
        Ok(out)
    }

    /// A part that has this checksum, if the page cache has it.
    pub fn read_from_memory(self, device: &dyn BlockDevice, part: Range<u64>, crc: u32) -> Option<Vec<u8>> {
        let (mut out, at) = (Vec::new(), u64::from(self.cell) * CELL + part.start);
        let is_read = device.try_read_onto(at, (part.end - part.start) as usize, &mut out).ok()?;
        (is_read && crc32c(&out) == crc).then_some(out)
    }

    /// See [`BlockDevice::start_reading`].
    pub fn start_reading(self, device: &dyn BlockDevice, part: Range<u64>) {
        device.start_reading(u64::from(self.cell) * CELL + part.start, (part.end - part.start) as usize);
    }

    /// Reads a part that has this checksum, or says why that is impossible.
    pub fn read_verified(self, device: &dyn BlockDevice, part: Range<u64>, crc: u32) -> Result<Vec<u8>, String> {
        let read = || match self.read(device, part.clone()) {
            Ok(found) if crc32c(&found) == crc => Ok(found),
            Ok(_) => Err("does not match its checksum".to_owned()),
            Err(e) => Err(format!("cannot be read: {e}")),
        };
        read_repeatedly(read, || device.drop_cached(u64::from(self.cell) * CELL + part.start, part.end - part.start))
    }
}

impl Encode for Blob {
    fn encode(&self, e: &mut Encoder) {
        e.u32(self.cell);
        e.u64(self.len);
    }
}

impl Decode for Blob {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { cell: d.u32()?, len: d.u64()? })
    }
}

/// Which cells are in use.
#[derive(Debug, Clone, Default)]
pub struct Cells(Vec<bool>);

impl Cells {
    /// Marks the cells of a blob as in use; `false` if one of them is already.
    pub fn claim(&mut self, blob: Blob) -> bool {
        let first = blob.cell as usize;
        let end = first + blob.cells();
        if self.0.len() < end {
            self.0.resize(end, false);
        }
        let free = self.0[first..end].iter().all(|used| !used);
        self.0[first..end].fill(true);
        free
    }

    pub fn free(&mut self, blob: Blob) {
        let first = blob.cell as usize;
        self.0[first..first + blob.cells()].fill(false);
    }

    /// Finds space for `len` bytes, and claims it.
    #[cfg(test)]
    pub fn alloc(&mut self, len: u64) -> Blob {
        let blob = self.find(len);
        self.claim(blob);
        blob
    }

    /// The first space that is large enough, so that the device stays short.
    pub fn find(&self, len: u64) -> Blob {
        let n = len.div_ceil(CELL) as usize;
        let mut start = 0;
        for (i, used) in self.0.iter().enumerate() {
            if *used {
                start = i + 1;
            } else if i + 1 - start == n {
                break;
            }
        }
        Blob { cell: u32::try_from(start).expect("256 TiB of metadata are out of reach"), len }
    }

    /// The same if this blob were claimed first.
    pub fn find_after(&self, taken: Blob, len: u64) -> Blob {
        let mut cells = self.clone();
        cells.claim(taken);
        cells.find(len)
    }

    /// The smallest space that is large enough on a device that ends at `end`.
    pub fn find_smallest(&self, len: u64, end: u64) -> Option<Blob> {
        let mut cells = self.0.clone();
        cells.resize((end / CELL) as usize, false);
        let mut next = 0;
        let places = cells.split(|used| *used).map(|gap| {
            let cell = next;
            next += gap.len() + 1;
            (gap.len() as u64 * CELL, cell as u32)
        });
        places.filter(|(bytes, _)| *bytes >= len).min().map(|(_, cell)| Blob { cell, len })
    }

    /// The sizes of the gaps between cells in use.
    pub fn gaps(&self) -> impl Iterator<Item = u64> {
        let gaps = self.0[..(self.end() / CELL) as usize].split(|used| *used).filter(|gap| !gap.is_empty());
        gaps.map(|gap| gap.len() as u64 * CELL)
    }

    /// The bytes of all cells in use.
    pub fn used(&self) -> u64 {
        self.0.iter().filter(|used| **used).count() as u64 * CELL
    }

    /// The end of the last cell in use.
    pub fn end(&self) -> u64 {
        self.0.iter().rposition(|used| *used).map_or(0, |last| (last as u64 + 1) * CELL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_that_is_free_again_is_used_before_the_device_grows() {
        let mut cells = Cells::default();
        let blobs = [3 * CELL, 1, CELL + 1, CELL].map(|len| cells.alloc(len));
        assert_eq!(blobs.map(|b| b.cell), [0, 3, 4, 6]);
        cells.free(blobs[2]);
        assert_eq!(cells.alloc(3 * CELL).cell, 7);
        assert_eq!((cells.alloc(5).cell, cells.alloc(CELL).cell, cells.alloc(CELL).cell), (4, 5, 10));
        assert!(!cells.claim(blobs[0]));
        assert_eq!(cells.end(), 11 * CELL);
    }
}
