//! Maps the bytes of an image to its objects (Ceph: `Striper`).
//!
//! Without striping, object N holds the bytes from N × object size on. With striping, units of `stripe_unit` bytes are
//! distributed over a set of `stripe_count` objects until these are full, and then over the next set:
//!
//! ```text
//! stripe_count 3, two units per object:   object 0: a d   1: b e   2: c f   3: g j   …
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

/// [`Self::new`] checks the values, so that calculations cannot overflow or divide by zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    pub order: u8,
    pub stripe_unit: u64,
    pub stripe_count: u64,
}

/// A range of an image that is contiguous in an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    pub object: u64,
    /// The position in the object.
    pub offset: u64,
    pub len: u64,
    /// The position in the image.
    pub at: u64,
}

impl Layout {
    /// `None` if a value is invalid: the object size must be a multiple of the unit, and nothing may be 0.
    pub fn new(order: u8, stripe_unit: u64, stripe_count: u64) -> Option<Self> {
        let size = 1_u64.checked_shl(order.into())?;
        let is_valid = order <= 32
            && stripe_unit > 0
            && size.is_multiple_of(stripe_unit)
            && stripe_count > 0
            && stripe_count <= 1 << 20;
        is_valid.then_some(Self { order, stripe_unit, stripe_count })
    }

    pub fn plain(order: u8) -> Option<Self> {
        Self::new(order, 1_u64.checked_shl(order.into())?, 1)
    }

    pub fn object_size(&self) -> u64 {
        1 << self.order
    }

    /// The number of bytes in a set of objects.
    pub fn period(&self) -> u64 {
        self.object_size() * self.stripe_count
    }

    /// With one object per set, there is no difference between many units and one.
    fn unit(&self) -> u64 {
        if self.stripe_count == 1 { self.object_size() } else { self.stripe_unit }
    }

    /// The largest number of objects for an image of this size.
    pub fn objects(&self, size: u64) -> u64 {
        let (whole, rest) = (size / self.period(), size % self.period());
        // The last set may have fewer objects.
        whole * self.stripe_count + rest.div_ceil(self.unit()).min(self.stripe_count)
    }

    /// The piece from `at` to the end of its unit, or to `end`.
    fn piece(&self, at: u64, end: u64) -> Piece {
        let unit = self.unit();
        let (block, within) = (at / unit, at % unit);
        let (stripe, position) = (block / self.stripe_count, block % self.stripe_count);
        let stripes = self.object_size() / unit;
        Piece {
            object: stripe / stripes * self.stripe_count + position,
            offset: stripe % stripes * unit + within,
            len: (unit - within).min(end - at),
            at,
        }
    }

    /// The pieces of a range, in the order of the image.
    pub fn pieces(&self, offset: u64, len: u64) -> impl Iterator<Item = Piece> + use<> {
        let (layout, end) = (*self, offset + len);
        let mut at = offset;
        std::iter::from_fn(move || {
            let piece = (at < end).then(|| layout.piece(at, end))?;
            at += piece.len;
            Some(piece)
        })
    }

    /// The objects that a range of the image touches, each with its part of it. An object's pieces of it are adjacent.
    pub fn ranges(&self, offset: u64, len: u64) -> impl Iterator<Item = (u64, Range<u64>)> + use<> {
        let (layout, period, end) = (*self, self.period(), offset + len);
        (offset / period..end.div_ceil(period)).flat_map(move |set| {
            let (from, to) = (offset.max(set * period), end.min((set + 1).saturating_mul(period)));
            let mut ranges = BTreeMap::new();
            for Piece { object, offset, len, .. } in layout.pieces(from, to - from) {
                ranges.entry(object).or_insert(offset..offset).end = offset + len;
            }
            ranges
        })
    }

    /// The pieces of an object that are within the first `size` bytes of the image.
    pub fn of_object(&self, object: u64, size: u64) -> impl Iterator<Item = Piece> + use<> {
        let (layout, unit) = (*self, self.unit());
        let (set, position) = (object / self.stripe_count, object % self.stripe_count);
        let stripes = self.object_size() / unit;
        (0..stripes).map_while(move |stripe| {
            let block = (set * stripes + stripe).checked_mul(layout.stripe_count)?.checked_add(position)?;
            let at = block.checked_mul(unit).filter(|at| *at < size)?;
            Some(Piece { object, offset: stripe * unit, len: unit.min(size - at), at })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_striping_objects_are_contiguous() {
        let layout = Layout::plain(22).expect("a layout");
        let pieces: Vec<_> = layout.pieces((4 << 20) - 10, 30).collect();
        assert_eq!(pieces.len(), 2);
        assert_eq!(pieces[0], Piece { object: 0, offset: (4 << 20) - 10, len: 10, at: (4 << 20) - 10 });
        assert_eq!(pieces[1], Piece { object: 1, offset: 0, len: 20, at: 4 << 20 });
        assert_eq!([0, 1, 4 << 20, (4 << 20) + 1].map(|size| layout.objects(size)), [0, 1, 1, 2]);
    }

    /// Ceph's `Striper::get_num_objects` returns the same numbers.
    #[test]
    fn the_last_set_has_only_the_objects_that_it_needs() {
        let layout = Layout::new(16, 4096, 3).expect("a layout");
        let counted = [1, 4096, 4097, 3 * 4096, 3 << 16, (3 << 16) + 1].map(|size| layout.objects(size));
        assert_eq!(counted, [1, 1, 2, 3, 3, 4]);
    }

    #[test]
    fn pieces_of_the_image_and_of_its_objects_are_the_same() {
        let layout = Layout::new(13, 2048, 3).expect("a layout");
        let size = 100_000;
        let mut seen = std::collections::BTreeMap::new();
        for piece in layout.pieces(0, size) {
            assert!(seen.insert((piece.object, piece.offset), piece).is_none());
            assert!(piece.object < layout.objects(size));
        }
        let back: Vec<_> = (0..layout.objects(size)).flat_map(|no| layout.of_object(no, size)).collect();
        assert_eq!(back, seen.into_values().collect::<Vec<_>>());
    }

    #[test]
    fn invalid_layouts_are_refused() {
        for (order, unit, count) in
            [(22, 0, 1), (22, 4096, 0), (22, 3000, 2), (12, 8192, 1), (64, 1, 1), (22, 4096, 1 << 40)]
        {
            assert_eq!(Layout::new(order, unit, count), None);
        }
    }
}
