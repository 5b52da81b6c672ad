//! `ceph::BitVector<2>`: the states of many objects, four to a byte, the first in the highest bits.
//!
//! ```text
//! 0    length of the header (14)
//! 4    header: a versioned frame with the number of states
//! 18   states, in blocks of 4096 bytes
//!      length of the footer (0 if there are no checksums)
//!      footer: the header's checksum, the number of blocks, each block's checksum
//! ```

use std::ops::Range;

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use types::crc32c;

/// The offset of the states.
pub const HEADER_LEN: u64 = 18;
const PER_BYTE: u64 = 4;
const BLOCK: u64 = 4096;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BitVector {
    len: u64,
    data: Vec<u8>,
}

/// The number of bytes for `len` states.
pub fn data_len(len: u64) -> u64 {
    len.div_ceil(PER_BYTE)
}

/// The blocks with a range of states, which must not be empty.
pub fn blocks_of(states: &Range<u64>) -> Range<u64> {
    states.start / PER_BYTE / BLOCK..(states.end - 1) / PER_BYTE / BLOCK + 1
}

/// The range of these blocks within the `data_len` bytes of states.
pub fn block_bytes(blocks: &Range<u64>, data_len: u64) -> Range<u64> {
    blocks.start * BLOCK..(blocks.end * BLOCK).min(data_len)
}

/// The range of the checksums of these blocks in the object.
pub fn block_sums(blocks: &Range<u64>, data_len: u64) -> Range<u64> {
    // The states are followed by the footer's length, the header's checksum and the number of checksums.
    let first = HEADER_LEN + data_len + 12;
    first + 4 * blocks.start..first + 4 * blocks.end
}

pub fn sums(data: &[u8]) -> impl ExactSizeIterator<Item = u32> {
    data.chunks(BLOCK as usize).map(|block| crc32c(0, block))
}

pub fn get(data: &[u8], at: u64) -> u8 {
    data[(at / PER_BYTE) as usize] >> shift(at) & 3
}

pub fn set(data: &mut [u8], at: u64, state: u8) {
    let byte = &mut data[(at / PER_BYTE) as usize];
    *byte = *byte & !(3 << shift(at)) | (state & 3) << shift(at);
}

/// Sets those states in a range that `applies` to; returns whether there were any. A range can have 256 million.
pub fn replace(data: &mut [u8], range: Range<u64>, applies: impl Fn(u8) -> bool, new: u8) -> bool {
    const LOW_BITS: u8 = 0b0101_0101;
    let chosen = [0, 1, 2, 3].map(|state| if applies(state) { LOW_BITS } else { 0 });
    let (first, last) = (range.start / PER_BYTE, (range.end - 1) / PER_BYTE);
    let (in_first, in_last) = (0xff >> (6 - shift(range.start)), 0xff << shift(range.end - 1));
    let mut found = 0;
    for (i, byte) in (first..).zip(&mut data[first as usize..=last as usize]) {
        let used = if i == first { in_first } else { 0xff } & if i == last { in_last } else { 0xff };
        let (high, low) = (*byte >> 1, *byte);
        let matches =
            !high & !low & chosen[0] | !high & low & chosen[1] | high & !low & chosen[2] | high & low & chosen[3];
        let mask = (3 * matches) & used;
        *byte = *byte & !mask | ((new & 3) * LOW_BITS) & mask;
        found |= mask;
    }
    found != 0
}

fn shift(at: u64) -> u64 {
    6 - 2 * (at % PER_BYTE)
}

/// Decodes the number of states.
pub fn decode_header(d: &mut Decoder) -> Result<u64, DecodeError> {
    d.with_length(|d| d.versioned("ceph::BitVector", 1, |d, _| d.u64()))
}

impl BitVector {
    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, at: u64) -> u8 {
        get(&self.data, at)
    }

    pub fn set(&mut self, at: u64, state: u8) {
        set(&mut self.data, at, state);
    }

    /// Sets new entries to `state`.
    pub fn resize(&mut self, len: u64, state: u8) {
        let had = self.len;
        self.len = len;
        self.data.resize(data_len(len) as usize, 0);
        // Fill whole bytes at once, and the states before and after them one by one.
        let first = had.next_multiple_of(PER_BYTE).min(len);
        let last = (len / PER_BYTE * PER_BYTE).max(first);
        (had..first).chain(last..len).for_each(|at| set(&mut self.data, at, state));
        if first < last {
            self.data[(first / PER_BYTE) as usize..(last / PER_BYTE) as usize].fill((state & 3) * 0b0101_0101);
        }
    }

    /// Changes each byte with `change(byte, bits in use, index)`. Returns whether anything changed.
    pub fn update(&mut self, change: impl Fn(u8, u8, usize) -> u8) -> bool {
        let (whole, rest) = (self.len / PER_BYTE, self.len % PER_BYTE);
        let mut changed = false;
        for (i, byte) in self.data.iter_mut().enumerate() {
            let used = if i as u64 == whole { !(0xff >> (2 * rest)) } else { 0xff };
            let new = change(*byte, used, i);
            changed |= new != *byte;
            *byte = new;
        }
        changed
    }

    /// The byte at an index and its bits in use; none are in use past the end.
    pub fn byte(&self, i: usize) -> (u8, u8) {
        let used = match self.len.saturating_sub(i as u64 * PER_BYTE) {
            rest @ 0..PER_BYTE => !(0xff_u8.checked_shr(2 * rest as u32).unwrap_or(0)),
            _ => 0xff,
        };
        (self.data.get(i).copied().unwrap_or(0), used)
    }

    /// Encodes the vector without checksums, which clients do not need.
    pub fn encode_plain(&self, e: &mut Encoder) {
        self.encode_states(e);
        e.u32(0);
    }

    /// Returns the header's checksum.
    fn encode_states(&self, e: &mut Encoder) -> u32 {
        e.with_length(|e| e.versioned(1, 1, |e| e.u64(self.len)));
        let header = e.len() - HEADER_LEN as usize + 4;
        let sum = crc32c(0, &e.as_slice()[header..]);
        e.raw(&self.data);
        sum
    }
}

impl Encode for BitVector {
    fn encode(&self, e: &mut Encoder) {
        let header_sum = self.encode_states(e);
        e.with_length(|e| {
            e.u32(header_sum);
            let sums = sums(&self.data);
            e.u32(sums.len() as u32);
            sums.for_each(|sum| e.u32(sum));
        });
    }
}

impl Decode for BitVector {
    const MIN_SIZE: usize = 22;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let invalid = |what| DecodeError::Invalid { what, value: 0 };
        let header = d.clone().blob()?;
        let len = decode_header(d)?;
        // Fails if the states are missing, before anything is allocated for the length.
        let size = usize::try_from(data_len(len)).map_err(|_| invalid("ceph::BitVector size"))?;
        let data = d.slice(size)?.to_vec();
        let mut footer = Decoder::new(d.blob()?);
        if !footer.is_empty() {
            if footer.u32()? != crc32c(0, &header) {
                return Err(invalid("ceph::BitVector header sum"));
            }
            let sums = sums(&data);
            if footer.u32()? as usize != sums.len() {
                return Err(invalid("ceph::BitVector number of sums"));
            }
            for sum in sums {
                if footer.u32()? != sum {
                    return Err(invalid("ceph::BitVector block sum"));
                }
            }
        }
        Ok(Self { len, data })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use denc::{from_bytes, to_bytes};

    #[test]
    fn resizing_keeps_old_states_and_fills_in_the_new_one() {
        let mut v = BitVector::default();
        v.resize(3, 1);
        v.resize(10, 3);
        let states: Vec<u8> = (0..10).map(|at| v.get(at)).collect();
        assert_eq!(states, [1, 1, 1, 3, 3, 3, 3, 3, 3, 3]);
        v.resize(2, 0);
        v.resize(4, 2);
        assert_eq!((0..4).map(|at| v.get(at)).collect::<Vec<_>>(), [1, 1, 2, 2]);
    }

    #[test]
    fn replacing_changes_the_chosen_states_of_a_range_and_no_others() {
        let before = [0b0001_1011, 0b1110_0100, 0b0111_0010];
        for range in (0..12).flat_map(|start| (start + 1..=12).map(move |end| start..end)) {
            for (chosen, new) in (0..16).flat_map(|chosen| (0..4).map(move |new| (chosen, new))) {
                let applies = |state: u8| chosen >> state & 1 == 1;
                let (mut got, mut expected) = (before, before);
                let found = range.clone().filter(|at| applies(get(&before, *at)));
                found.clone().for_each(|at| set(&mut expected, at, new));
                assert_eq!((replace(&mut got, range.clone(), applies, new), got), (found.count() > 0, expected));
            }
        }
    }

    #[test]
    fn checksums_detect_a_changed_bit() {
        let mut v = BitVector::default();
        v.resize(20_000, 1);
        let good = to_bytes(&v, 0);
        assert_eq!(from_bytes(good.clone()), Ok(v));
        for at in [10, 18, 4500, 5020] {
            let mut bad = good.to_vec();
            bad[at] ^= 1;
            assert!(from_bytes::<BitVector>(bad).is_err(), "byte {at}");
        }
    }
}
