//! What recent scans found, so that the next ones need not step over removed rows.
//!
//! A removed row stays in the layers until merges drop it. Whoever removes rows and then looks for the next ones, as the
//! trimming of a snapshot and the deletion of a collection do, would pass all of them each time: half a second after a
//! million objects.
//!
//! Invariants:
//! - Between `from` and `to` of a range, the layers below the running transaction have the rows in `keys`, and no others.
//! - Ranges are sorted, and do not overlap.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use crate::kv::Table;

/// How many ranges are kept, and how many of them may be ones in which nothing was removed.
const RANGES_MAX: usize = 128;
const UNCHANGED_MAX: usize = 8;
/// How many keys a range may have, and all of them together.
const KEYS_MAX: usize = 1024;
const ALL_KEYS_MAX: usize = 8 * KEYS_MAX;
/// How many checkpoints an unused range outlasts if rows were removed in it.
const IDLE_MAX: u32 = 256;
/// Looking up a row takes about as long as stepping over this many removed ones.
const LOOK_UP_COST: usize = 16;
/// More keys are never looked up one by one: merges may have dropped the removed rows long ago.
const ISOLATED_MAX: usize = 64;

#[derive(Debug)]
pub struct KnownRange {
    pub table: Table,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
    pub keys: BTreeSet<Vec<u8>>,
    /// Calls of [`Scanned::expire`] since it was used.
    idle: u32,
    /// The number of the last scan in it.
    scan: u64,
    /// How many rows in it have been removed.
    removed: usize,
}

impl KnownRange {
    /// `None` if nobody is likely to look for it again.
    pub fn new(table: Table, from: &[u8], to: &[u8]) -> Option<Self> {
        let removed_in_order = matches!(table, Table::Object | Table::Omap);
        let keys = BTreeSet::new();
        removed_in_order.then(|| Self { table, from: from.into(), to: to.into(), keys, idle: 0, scan: 0, removed: 0 })
    }

    /// Adds the next key that was found. The range ends before the first one that is too many.
    pub fn push(&mut self, key: &[u8]) {
        match self.keys.len() < KEYS_MAX {
            true => _ = self.keys.insert(key.into()),
            false => self.end_before(key),
        }
    }

    /// For a key that is greater than all in [`Self::keys`].
    pub fn end_before(&mut self, key: &[u8]) {
        if *key < *self.to {
            self.to = key.into();
        }
    }

    /// Ends the range before the first key that is too many. The beginning stays: that is where a queue has its removed rows.
    fn shorten(&mut self, keys_max: usize) {
        while self.keys.len() > keys_max {
            self.to = self.keys.pop_last().expect("it has keys");
        }
    }

    fn key_from(&self, from: &[u8]) -> Option<&Vec<u8>> {
        self.keys.range::<[u8], _>((Included(from), Unbounded)).next()
    }
}

/// See the file's documentation.
#[derive(Debug, Default)]
pub struct Scanned {
    ranges: Vec<KnownRange>,
    scans: u64,
}

impl Scanned {
    /// How many ranges begin at this key or before it.
    fn count_up_to(&self, table: Table, key: &[u8]) -> usize {
        self.ranges.partition_point(|range| (range.table, &range.from[..]) <= (table, key))
    }

    fn with(&mut self, table: Table, key: &[u8]) -> Option<&mut KnownRange> {
        let last = self.count_up_to(table, key).checked_sub(1)?;
        Some(&mut self.ranges[last]).filter(|range| range.table == table && *key < *range.to)
    }

    fn use_with(&mut self, table: Table, key: &[u8]) -> Option<&KnownRange> {
        let found = self.with(table, key)?;
        found.idle = 0;
        Some(found)
    }

    /// The first place from `from` on where there can be a row.
    pub fn skip(&mut self, table: Table, from: &[u8]) -> Option<Vec<u8>> {
        let range = self.use_with(table, from)?;
        Some(range.key_from(from).unwrap_or(&range.to).clone())
    }

    /// The first key from `from` on, if it is among so many removed rows that it is better looked up by itself.
    pub fn next_isolated(&mut self, table: Table, from: &[u8]) -> Option<Vec<u8>> {
        let is_sparse = |range: &&KnownRange| range.keys.len() <= ISOLATED_MAX.min(1 + range.removed / LOOK_UP_COST);
        let range = self.use_with(table, from).filter(is_sparse)?;
        range.key_from(from).cloned()
    }

    /// All keys in `from..to`, if they are known.
    pub fn keys(&mut self, table: Table, from: &[u8], to: &[u8]) -> Option<Vec<Vec<u8>>> {
        let range = self.use_with(table, from).filter(|range| *range.to >= *to)?;
        Some(range.keys.iter().filter(|key| *from <= ***key && ***key < *to).cloned().collect())
    }

    pub fn add(&mut self, mut new: KnownRange) {
        let first = self.ranges.partition_point(|old| (old.table, &old.to) < (new.table, &new.from));
        for mut old in self.ranges.drain(first..self.count_up_to(new.table, &new.to)) {
            // `append` would build the whole set again for each short scan.
            if old.keys.len() > new.keys.len() {
                std::mem::swap(&mut old.keys, &mut new.keys);
            }
            new.keys.extend(old.keys);
            new.from = old.from.min(new.from);
            new.to = old.to.max(new.to);
            new.removed += old.removed;
        }
        self.scans += 1;
        new.shorten(KEYS_MAX);
        self.ranges.insert(first, KnownRange { scan: self.scans, ..new });
        self.limit(UNCHANGED_MAX, |range| range.removed == 0);
        self.limit(RANGES_MAX, |_| true);
        self.limit_keys();
    }

    /// If there are too many keys, leaves each range its share. That of the last scan stays whole: the next one may continue it.
    fn limit_keys(&mut self) {
        if self.ranges.iter().map(|range| range.keys.len()).sum::<usize>() > ALL_KEYS_MAX {
            let share = (ALL_KEYS_MAX - KEYS_MAX) / self.ranges.len();
            self.ranges.iter_mut().filter(|range| range.scan != self.scans).for_each(|range| range.shorten(share));
        }
    }

    /// If there are more than `max` ranges of a kind, forgets the one whose scan was longest ago.
    fn limit(&mut self, max: usize, is_of_kind: fn(&KnownRange) -> bool) {
        let scans = || self.ranges.iter().filter(|range| is_of_kind(range)).map(|range| range.scan);
        if scans().count() > max {
            let oldest = scans().min();
            self.ranges.retain(|range| Some(range.scan) != oldest);
        }
    }

    /// A row was set or removed.
    pub fn change(&mut self, table: Table, key: &[u8], is_set: bool) {
        let Some(range) = self.with(table, key) else { return };
        match is_set {
            true => _ = range.keys.insert(key.into()),
            false => range.removed += usize::from(range.keys.remove(key)),
        }
        range.shorten(KEYS_MAX);
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Called for each checkpoint. Forgets what is not used: ranges make changes a little slower.
    pub fn expire(&mut self) {
        self.ranges.retain_mut(|range| {
            range.idle += 1;
            range.idle <= if range.removed > 0 { IDLE_MAX } else { 1 }
        });
        self.limit_keys();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: &str, to: &str, keys: &[&str]) -> KnownRange {
        let mut range = KnownRange::new(Table::Omap, from.as_bytes(), to.as_bytes()).unwrap();
        keys.iter().for_each(|key| range.push(key.as_bytes()));
        range
    }

    #[test]
    fn the_removed_beginning_of_a_queue_stays_known_beside_long_scans_and_other_ones() {
        let names: Vec<String> = (0..=3000).map(|n| format!("q{n:04}")).collect();
        let keys: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut scanned = Scanned::default();
        for (from, to) in [(0, 300), (300, 3000)] {
            scanned.add(range(keys[from], keys[to], &keys[from..to]));
        }
        keys[..2000].iter().for_each(|key| scanned.change(Table::Omap, key.as_bytes(), false));
        (0..2 * UNCHANGED_MAX).for_each(|n| scanned.add(range(&format!("{n:02}a"), &format!("{n:02}b"), &[])));
        assert_eq!(scanned.skip(Table::Omap, b"q0000").unwrap(), keys[KEYS_MAX].as_bytes());
    }

    #[test]
    fn a_range_does_not_keep_all_keys_that_are_set_in_it() {
        let mut scanned = Scanned::default();
        scanned.add(range("a", "z", &[]));
        let key = |n: usize| format!("q{n:04}").into_bytes();
        (0..3000).rev().for_each(|n| scanned.change(Table::Omap, &key(n), true));
        assert_eq!(scanned.keys(Table::Omap, b"a", &key(KEYS_MAX)), Some((0..KEYS_MAX).map(key).collect()));
        assert_eq!(scanned.keys(Table::Omap, b"a", b"z"), None);
    }

    #[test]
    fn rows_that_were_removed_in_order_are_one_empty_range() {
        let mut scanned = Scanned::default();
        scanned.add(range("a", "d", &["a", "b"]));
        scanned.add(range("d", "k", &["e", "g"]));
        let skip = |scanned: &mut Scanned| scanned.skip(Table::Omap, b"a").map(|key| String::from_utf8(key).unwrap());
        assert_eq!(skip(&mut scanned).unwrap(), "a");
        ["a", "b", "e"].iter().for_each(|key| scanned.change(Table::Omap, key.as_bytes(), false));
        assert_eq!(skip(&mut scanned).unwrap(), "g");
        assert_eq!(scanned.keys(Table::Omap, b"b", b"k"), Some(vec![b"g".to_vec()]));
        assert_eq!(scanned.keys(Table::Omap, b"b", b"l"), None, "nobody has looked so far");
        scanned.change(Table::Omap, b"c", true);
        assert_eq!(skip(&mut scanned).unwrap(), "c");
        scanned.add(range("x", "y", &[]));
        (0..IDLE_MAX).for_each(|_| scanned.expire());
        assert_eq!(scanned.ranges.len(), 1);
        scanned.expire();
        assert!(scanned.is_empty());
    }

    #[test]
    fn many_queues_stay_known_with_a_limited_number_of_keys() {
        let mut scanned = Scanned::default();
        let key = |queue: usize, n: usize| format!("{queue:03}.{n:03}");
        for queue in (0..2 * RANGES_MAX).rev() {
            let keys: Vec<String> = (0..500).map(|n| key(queue, n)).collect();
            scanned.add(range(&keys[0], &key(queue, 999), &keys.iter().map(String::as_str).collect::<Vec<_>>()));
            scanned.change(Table::Omap, keys[0].as_bytes(), false);
        }
        for queue in 0..2 * RANGES_MAX {
            let next = scanned.skip(Table::Omap, key(queue, 0).as_bytes());
            assert_eq!(next, (queue < RANGES_MAX).then(|| key(queue, 1).into_bytes()));
        }
        assert!(scanned.ranges.iter().map(|range| range.keys.len()).sum::<usize>() <= ALL_KEYS_MAX);
        assert_eq!(scanned.ranges[0].keys.len(), 499);
    }
}
