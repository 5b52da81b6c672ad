//! What recent scans found, so that the next ones need not step over removed rows.
//!
//! A removed row stays in the layers until merges drop it. Whoever removes rows and then looks for the next ones, as the
//! trimming of a snapshot and the deletion of a collection do, would pass all of them each time: half a second after a
//! million objects.
//!
//! Invariant: between `from` and `to` of a range, the layers below the running transaction have the rows in `keys`, and no
//! others.

use std::collections::BTreeSet;

use crate::kv::Table;

/// How many ranges are kept, …
const RANGES: usize = 8;
/// … and how many keys each of them may have.
const KEYS_MAX: usize = 1024;

#[derive(Debug)]
pub struct KnownRange {
    pub table: Table,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
    pub keys: BTreeSet<Vec<u8>>,
    /// Since the last [`Scanned::expire`].
    used: bool,
    /// A row in it has been removed.
    has_removals: bool,
}

impl KnownRange {
    /// `None` if nobody is likely to look for it again.
    pub fn new(table: Table, from: &[u8], to: &[u8]) -> Option<Self> {
        let removed_in_order = matches!(table, Table::Object | Table::Omap);
        let keys = BTreeSet::new();
        removed_in_order.then(|| Self {
            table,
            from: from.into(),
            to: to.into(),
            keys,
            used: true,
            has_removals: false,
        })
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
    fn shorten(&mut self) {
        while self.keys.len() > KEYS_MAX {
            self.to = self.keys.pop_last().expect("it has keys");
        }
    }

    fn contains(&self, table: Table, key: &[u8]) -> bool {
        self.table == table && *self.from <= *key && *key < *self.to
    }

    fn touches(&self, other: &Self) -> bool {
        self.table == other.table && self.from <= other.to && other.from <= self.to
    }
}

/// The ranges, the one that was found last at the end.
#[derive(Debug, Default)]
pub struct Scanned(Vec<KnownRange>);

impl Scanned {
    fn with(&mut self, table: Table, key: &[u8]) -> Option<&mut KnownRange> {
        let found = self.0.iter_mut().find(|range| range.contains(table, key))?;
        found.used = true;
        Some(found)
    }

    /// The first place from `from` on where there can be a row.
    pub fn skip(&mut self, table: Table, from: &[u8]) -> Option<Vec<u8>> {
        let range = self.with(table, from)?;
        let next = range.keys.range::<[u8], _>((std::ops::Bound::Included(from), std::ops::Bound::Unbounded)).next();
        Some(next.unwrap_or(&range.to).clone())
    }

    /// All keys in `from..to`, if they are known.
    pub fn keys(&mut self, table: Table, from: &[u8], to: &[u8]) -> Option<Vec<Vec<u8>>> {
        let range = self.with(table, from).filter(|range| *range.to >= *to)?;
        Some(range.keys.iter().filter(|key| *from <= ***key && ***key < *to).cloned().collect())
    }

    pub fn add(&mut self, mut new: KnownRange) {
        let old: Vec<_> = self.0.extract_if(.., |old| old.touches(&new)).collect();
        for mut old in old {
            // `append` would build the whole set again for each short scan.
            if old.keys.len() > new.keys.len() {
                std::mem::swap(&mut old.keys, &mut new.keys);
            }
            new.keys.extend(old.keys);
            new.from = old.from.min(new.from);
            new.to = old.to.max(new.to);
            new.has_removals |= old.has_removals;
        }
        new.shorten();
        if self.0.len() == RANGES {
            self.0.remove(self.0.iter().position(|range| !range.has_removals).unwrap_or(0));
        }
        self.0.push(new);
    }

    /// A row was set or removed.
    pub fn change(&mut self, table: Table, key: &[u8], is_set: bool) {
        for range in self.0.iter_mut().filter(|range| range.contains(table, key)) {
            match is_set {
                true => _ = range.keys.insert(key.into()),
                false => range.has_removals |= range.keys.remove(key),
            }
            range.shorten();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets what was not used since this was last called: each range makes changes a little slower.
    pub fn expire(&mut self) {
        self.0.retain_mut(|range| std::mem::take(&mut range.used));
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
        (0..2 * RANGES).for_each(|n| scanned.add(range(&format!("{n:02}a"), &format!("{n:02}b"), &[])));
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
        scanned.expire();
        scanned.expire();
        assert!(scanned.is_empty());
    }
}
