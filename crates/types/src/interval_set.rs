//! Sets of numbers as intervals: removed snapshots, clean regions of objects, overlaps of clones.
//!
//! Invariants: intervals are sorted and not empty, neither overlap nor touch, and do not extend beyond `u64::MAX`.
//! Most sets are in PG log entries and have one interval, so a plain vector takes the least memory.

use std::fmt;

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

/// `interval_set<snapid_t>`, `interval_set<uint64_t>`: each interval's start and length.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IntervalSet(Vec<(u64, u64)>);

impl IntervalSet {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees unused memory.
    pub fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn num_intervals(&self) -> usize {
        self.0.len()
    }

    /// The number of elements.
    pub fn size(&self) -> u64 {
        self.0.iter().map(|(_, l)| l).sum()
    }

    /// The intervals as `(start, length)`, in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, u64)> + '_ {
        self.0.iter().copied()
    }

    pub fn range_start(&self) -> Option<u64> {
        self.0.first().map(|(s, _)| *s)
    }

    /// One past the last number.
    pub fn range_end(&self) -> Option<u64> {
        self.0.last().map(|(s, l)| s + l)
    }

    /// The interval that contains `n`.
    pub fn interval_of(&self, n: u64) -> Option<(u64, u64)> {
        let (s, l) = *self.0.get(self.0.partition_point(|(s, l)| s + l <= n))?;
        (s <= n).then_some((s, l))
    }

    pub fn contains(&self, n: u64) -> bool {
        self.interval_of(n).is_some()
    }

    /// Whether it contains all of `start..start+len`.
    pub fn contains_range(&self, start: u64, len: u64) -> bool {
        len == 0 || self.interval_of(start).is_some_and(|(s, l)| len <= l - (start - s))
    }

    /// The indices of the intervals that overlap `start..end`.
    fn overlapping(&self, start: u64, end: u64) -> std::ops::Range<usize> {
        if start >= end {
            return 0..0;
        }
        let from = self.0.partition_point(|(s, l)| s + l <= start);
        from..self.0.partition_point(|(s, _)| *s < end).max(from)
    }

    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.iter().all(|(s, l)| other.contains_range(s, l))
    }

    /// Adds one number.
    pub fn insert_one(&mut self, n: u64) {
        self.insert(n, 1);
    }

    /// Adds `start..start+len`, of which parts may be contained already (Ceph: `union_insert`).
    pub fn insert(&mut self, start: u64, len: u64) {
        if len == 0 {
            return;
        }
        let end = start.saturating_add(len);
        // Merge the intervals that touch or overlap the new one.
        let lo = self.0.partition_point(|(s, l)| s + l < start);
        let hi = self.0.partition_point(|(s, _)| *s <= end);
        let from = self.0[lo..hi].first().map_or(start, |(s, _)| start.min(*s));
        let to = self.0[lo..hi].last().map_or(end, |(s, l)| end.max(s + l));
        self.0.splice(lo..hi, [(from, to - from)]);
    }

    /// Removes `start..start+len`, of which parts may be absent.
    pub fn erase(&mut self, start: u64, len: u64) {
        let end = start.saturating_add(len);
        let hit = self.overlapping(start, end);
        let (Some((first, _)), Some((s, l))) = (self.0[hit.clone()].first(), self.0[hit.clone()].last()) else {
            return;
        };
        let (first, last) = (*first, s + l);
        let before = (first < start).then(|| (first, start - first));
        let after = (last > end).then(|| (end, last - end));
        self.0.splice(hit, before.into_iter().chain(after));
    }

    pub fn union_of(&mut self, other: &Self) {
        other.iter().for_each(|(s, l)| self.insert(s, l));
    }

    pub fn subtract(&mut self, other: &Self) {
        /// Erasing needs no new list, but may move all intervals each time.
        const ERASED_MAX: usize = 16;
        match other.num_intervals() <= ERASED_MAX {
            true => other.iter().for_each(|(s, l)| self.erase(s, l)),
            false => self.intersection_of(&other.complement()),
        }
    }

    fn complement(&self) -> Self {
        let starts = std::iter::once(0).chain(self.iter().map(|(s, l)| s + l));
        let ends = self.iter().map(|(s, _)| s).chain([u64::MAX]);
        Self(starts.zip(ends).filter(|(start, end)| start < end).map(|(start, end)| (start, end - start)).collect())
    }

    pub fn intersection_of(&mut self, other: &Self) {
        if self == other {
            return;
        }
        let (mut out, mut rest) = (Vec::new(), &other.0[..]);
        for (s, l) in self.iter() {
            let is_before = |(os, ol): &(u64, u64)| os + ol <= s;
            // Similar sets need no search.
            let near = rest.iter().take(4).position(|interval| !is_before(interval));
            rest = &rest[near.unwrap_or_else(|| rest.partition_point(is_before))..];
            // No two of these touch each other, because no two intervals of either set do.
            for (os, ol) in rest.iter().take_while(|(os, _)| *os < s + l) {
                let from = s.max(*os);
                out.push((from, (s + l).min(os + ol) - from));
            }
        }
        self.0 = out;
    }

    /// The `n` smallest elements, to process a set in portions.
    pub fn first_n(&self, n: u64) -> Self {
        let mut left = n;
        let mut out = Self::default();
        for (s, l) in self.iter() {
            out.insert(s, l.min(left));
            left -= l.min(left);
        }
        out
    }
}

impl FromIterator<(u64, u64)> for IntervalSet {
    /// From pairs of start and length.
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(items: I) -> Self {
        let mut out = Self::default();
        items.into_iter().for_each(|(s, l)| out.insert(s, l));
        out
    }
}

/// As Ceph prints it: `[1~3,8~1]`, in hex.
impl fmt::Display for IntervalSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (i, (s, l)) in self.iter().enumerate() {
            if i > 0 {
                f.write_str(",")?;
            }
            write!(f, "{s:x}~{l:x}")?;
        }
        f.write_str("]")
    }
}

impl fmt::Debug for IntervalSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Encode for IntervalSet {
    fn encode(&self, e: &mut Encoder) {
        e.reserve(4 + 16 * self.0.len());
        e.u32(u32::try_from(self.0.len()).expect("no set has 2^32 intervals"));
        for (start, len) in self.iter() {
            // One write instead of two, because a snapset can have thousands.
            e.raw([start.to_le_bytes(), len.to_le_bytes()].as_flattened());
        }
    }
}

impl Decode for IntervalSet {
    const MIN_SIZE: usize = 4;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let n = d.count(16)?;
        let (numbers, _) = d.slice(16 * n)?.as_chunks();
        let interval = |pair: &[[u8; 8]; 2]| pair.map(u64::from_le_bytes).into();
        let mut raw: Vec<(u64, u64)> = numbers.as_chunks().0.iter().map(interval).collect();
        if let Some((_, len)) = raw.iter().find(|(start, len)| start.checked_add(*len).is_none()) {
            return Err(DecodeError::Invalid { what: "interval_set length", value: *len });
        }
        let are_apart = raw.windows(2).all(|pair| pair[0].0 + pair[0].1 < pair[1].0);
        if are_apart && raw.iter().all(|(_, len)| *len > 0) {
            return Ok(Self(raw));
        }
        // Sorted, so that each insertion appends.
        raw.sort_unstable();
        Ok(raw.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtracting_many_intervals_is_the_same_as_erasing_each() {
        let every = |step: u64, len, from| (0..40).map(|n| (from + n * step, len)).collect::<IntervalSet>();
        let to_the_end = every(9, 2, 0).iter().chain([(400, u64::MAX - 400)]).collect();
        let sets = [every(7, 3, 0), every(5, 4, 11), every(20, 1, 3), to_the_end, every(1, 1, 50), IntervalSet::new()];
        for (set, other) in sets.iter().flat_map(|set| sets.iter().map(move |other| (set, other))) {
            let (mut subtracted, mut erased) = (set.clone(), set.clone());
            subtracted.subtract(other);
            other.iter().for_each(|(start, len)| erased.erase(start, len));
            assert_eq!(subtracted, erased);
        }
    }

    fn set(items: &[(u64, u64)]) -> IntervalSet {
        items.iter().copied().collect()
    }

    #[test]
    fn neighbours_merge_and_holes_split() {
        let mut s = set(&[(1, 2), (3, 1), (10, 5)]);
        assert_eq!(s.to_string(), "[1~3,a~5]");
        s.erase(11, 2);
        assert_eq!(s, set(&[(1, 3), (10, 1), (13, 2)]));
        s.insert(0, 20);
        assert_eq!(s, set(&[(0, 20)]));
        s.erase(5, u64::MAX);
        assert_eq!(s.size(), 5);
    }

    #[test]
    fn taking_nothing_out_of_the_middle_cuts_nothing() {
        let mut s = set(&[(0, 20)]);
        s.erase(5, 0);
        assert_eq!((&s, s.num_intervals()), (&set(&[(0, 20)]), 1));
        assert_eq!(denc::from_bytes(denc::to_bytes(&s, 0)), Ok(s));
    }

    #[test]
    fn set_operations_agree_with_a_set_of_numbers() {
        use std::collections::BTreeSet;
        let numbers = |s: &IntervalSet| s.iter().flat_map(|(a, l)| a..a + l).collect::<BTreeSet<u64>>();
        let mut seed = 7_u64;
        let mut random = |n: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % n
        };
        for _ in 0..500 {
            let mut draw = || (0..random(6)).map(|_| (random(40), random(8))).collect::<IntervalSet>();
            let (a, b) = (draw(), draw());
            let (na, nb) = (numbers(&a), numbers(&b));
            let with = |f: fn(&mut IntervalSet, &IntervalSet)| {
                let mut out = a.clone();
                f(&mut out, &b);
                numbers(&out)
            };
            assert_eq!(with(IntervalSet::union_of), &na | &nb);
            assert_eq!(with(IntervalSet::subtract), &na - &nb);
            assert_eq!(with(IntervalSet::intersection_of), &na & &nb);
            assert_eq!(a.is_subset_of(&b), na.is_subset(&nb));
            assert!((0..50).all(|n| a.contains(n) == na.contains(&n)));
            assert_eq!(numbers(&a.first_n(3)), na.iter().copied().take(3).collect());
        }
    }

    #[test]
    fn intervals_out_of_order_are_read_and_endless_ones_are_not() {
        let bytes = |items: &[(u64, u64)]| denc::to_bytes(&items.to_vec(), 0);
        assert_eq!(denc::from_bytes(bytes(&[(9, 1), (1, 2), (2, 3)])), Ok(set(&[(1, 4), (9, 1)])));
        assert_eq!(denc::from_bytes(bytes(&[(1, 2), (3, 1)])), Ok(set(&[(1, 3)])));
        assert_eq!(denc::from_bytes(bytes(&[(1, 2), (5, 0)])), Ok(set(&[(1, 2)])));
        assert!(denc::from_bytes::<IntervalSet>(bytes(&[(2, u64::MAX)])).is_err());
    }
}
