//! Reads the data of pieces. The data that is wanted may be scattered over an object, so a piece can take several reads.

use std::collections::BTreeMap;

use bytes::Bytes;
use node::Token;
use os::ReadError;
use types::IntervalSet;

use super::piece::Piece;

/// Reading a gap of this size costs less than another read.
const GAP_MAX: u64 = 16 << 10;
/// The most reads for one piece.
const READS_MAX: usize = 64;

/// The next ranges to read from `from` on, as offset and length: at most `max_bytes` in all. Each begins and ends with data
/// that is wanted.
pub(super) fn ranges_to_read(wanted: &IntervalSet, from: u64, max_bytes: u64) -> Vec<(u64, u64)> {
    let (mut reads, mut left) = (Vec::<(u64, u64)>::new(), max_bytes.max(1));
    let wanted = wanted.iter().map(|(off, len)| (off.max(from), off.saturating_add(len)));
    for (start, end) in wanted.filter(|(start, end)| start < end) {
        let gap = reads.last().map(|(off, len)| start - (off + len)).filter(|gap| *gap <= GAP_MAX && *gap < left);
        if gap.is_none() {
            if left == 0 || reads.len() == READS_MAX {
                break;
            }
            reads.push((start, 0));
        }
        let len = (gap.unwrap_or(0) + (end - start)).min(left);
        reads.last_mut().expect("there is one").1 += len;
        left -= len;
    }
    reads
}

/// A range of an object that has been read, or is being read.
#[derive(Debug)]
pub(super) struct Part {
    pub off: u64,
    pub data: Option<Bytes>,
}

/// The pieces whose data is being read.
#[derive(Debug, Default)]
pub(crate) struct PieceReads {
    /// By the token of the first read. The reads of one piece are started together, so no other token lies between theirs.
    pieces: BTreeMap<Token, (Piece, BTreeMap<Token, Part>)>,
}

impl PieceReads {
    /// `reads` has the token and the offset of each.
    pub(super) fn started(&mut self, piece: Piece, reads: &[(Token, u64)]) {
        let parts = reads.iter().map(|(token, off)| (*token, Part { off: *off, data: None })).collect();
        self.pieces.insert(reads[0].0, (piece, parts));
    }

    /// Returns the piece if this read was its last, or has failed.
    pub(super) fn done(
        &mut self,
        token: Token,
        result: Result<Option<Bytes>, ReadError>,
    ) -> Option<(Piece, Result<Vec<Part>, ReadError>)> {
        let (&first, (_, parts)) = self.pieces.range_mut(..=token).next_back()?;
        let part = parts.get_mut(&token)?;
        let result = result.map(|data| part.data = Some(data.unwrap_or_default()));
        if result.is_ok() && parts.values().any(|part| part.data.is_none()) {
            return None;
        }
        let (piece, parts) = self.pieces.remove(&first)?;
        Some((piece, result.map(|()| parts.into_values().collect())))
    }

    /// Drops these pieces; their reads will be ignored.
    pub fn forget(&mut self, which: impl Fn(&Piece) -> bool) {
        self.pieces.retain(|_, (piece, _)| !which(piece));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_ranges_are_read_together_and_far_ones_apart() {
        let wanted = IntervalSet::from_iter([(0, 10), (100, 10), (1 << 20, 50), (2 << 20, 50)]);
        assert_eq!(ranges_to_read(&wanted, 0, 1000), [(0, 110), (1 << 20, 50), (2 << 20, 50)]);
        assert_eq!(ranges_to_read(&wanted, 5, 125), [(5, 105), (1 << 20, 20)]);
        assert_eq!(ranges_to_read(&wanted, 0, 30), [(0, 10), (100, 10), (1 << 20, 10)]);
        assert_eq!(ranges_to_read(&wanted, 0, 10), [(0, 10)]);
        assert_eq!(ranges_to_read(&wanted, 3 << 20, 10), []);
        let many: IntervalSet = (0..100).map(|i| (i << 20, 1)).collect();
        assert_eq!(ranges_to_read(&many, 0, 1000).len(), READS_MAX);
    }
}
