//! The rows of one table in an overlay: a hash map that is sorted only when somebody needs the order.
//!
//! Most rows are set, perhaps replaced, and not looked at again before their checkpoint. In a B-tree, each of them would cost
//! several cache misses and three allocations. Here keys and values are appended to large blocks, and a value is replaced in
//! place if the new one fits.

use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use crate::key::common_len;

/// Blocks grow from the first size to the second; only a row that is larger gets a larger one.
const BLOCK_MIN: usize = if cfg!(test) { 64 } else { 2 << 10 };
const BLOCK_MAX: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };
/// Memory per row in addition to key and value, with what growing and sorting take.
const ROW_OVERHEAD: usize = 96;
/// No more rows are left unsorted: a scan would have to sort them all at once.
const UNSORTED_MAX: usize = if cfg!(test) { 200 } else { 32 << 10 };
/// A sorted run is merged with the next one unless it is this many times as long.
const RUN_RATIO: usize = 4;
/// How often rows are sorted by a part of their keys before whole keys are compared: enough for kind of collection, pool
/// and hash.
const SORT_PASSES: u32 = 3;
/// So few rows are sorted by their whole keys at once.
const FEW_ROWS: usize = 4;

/// A key, and its value unless the row was removed.
pub type Row<'a> = (&'a [u8], Option<&'a [u8]>);

/// An index into [`RowMap::places`].
type RowId = u32;

/// Where a key is. Its value follows it.
#[derive(Debug, Clone, Copy)]
struct Place {
    block: u32,
    start: u32,
    key_len: u32,
    value_len: Option<u32>,
    /// The longest value that fits.
    room: u32,
}

impl Place {
    fn key(&self) -> Range<usize> {
        self.start as usize..self.start as usize + self.key_len as usize
    }

    fn value(&self) -> Option<Range<usize>> {
        let start = self.key().end;
        self.value_len.map(|len| start..start + len as usize)
    }
}

/// Rows that were set or removed.
#[derive(Debug, Default)]
pub struct RowMap {
    blocks: Vec<Vec<u8>>,
    /// Their size without the free space in the last one.
    stored: usize,
    /// The sum of [`os::index_bytes`].
    index_bytes: usize,
    places: Vec<Place>,
    /// With the hash of each key, so that growing the table reads none of them.
    by_hash: HashTable<(u32, RowId)>,
    hasher: RandomState,
    /// The first rows, in runs that are each sorted by key. The longest comes first.
    runs: Mutex<Vec<Arc<[RowId]>>>,
}

/// The table uses both the lowest and the highest bits.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("no key or value reaches 4 GiB")
}

/// The first eight bytes, padded with zeros. If the heads of two strings differ, they are ordered as the strings are.
fn head(bytes: &[u8]) -> u64 {
    let padded = || std::array::from_fn(|i| bytes.get(i).copied().unwrap_or(0));
    u64::from_be_bytes(bytes.first_chunk::<8>().copied().unwrap_or_else(padded))
}

fn common_prefix<'a>(a: &'a [u8], b: &[u8]) -> &'a [u8] {
    if b.starts_with(a) { a } else { &a[..common_len(a, b)] }
}

impl RowMap {
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Approximate memory use.
    pub fn mem_bytes(&self) -> usize {
        self.stored + self.places.len() * ROW_OVERHEAD
    }

    /// What the keys may take once more in the indexes of a checkpoint.
    pub fn index_bytes(&self) -> usize {
        self.index_bytes
    }

    /// Removes all rows. A map with one block keeps its memory.
    pub fn clear(&mut self) {
        match &mut self.blocks[..] {
            [] => {}
            [block] if block.capacity() <= BLOCK_MAX => {
                block.clear();
                (self.stored, self.index_bytes) = (0, 0);
                self.places.clear();
                self.by_hash.clear();
                self.runs = Mutex::default();
            }
            _ => *self = Self::default(),
        }
    }

    /// `None` if the row was neither set nor removed.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.find(self.hash(key), key).map(|id| self.row(id).1)
    }

    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let hash = self.hash(key);
        let Some(id) = self.find(hash, key) else { return self.add(hash, key, value) };
        let place = Place { value_len: value.map(length), ..self.places[id as usize] };
        self.places[id as usize] = match value.zip(place.value()) {
            // With room to grow, or a value that does so again and again would leave many copies.
            Some((value, _)) if length(value) > place.room => self.append(key, Some(value), place.room / 2),
            Some((value, at)) => {
                self.blocks[place.block as usize][at].copy_from_slice(value);
                place
            }
            None => place,
        };
    }

    /// Adds the rows of `later`, which replace those with the same key. What is left in `later` is unspecified.
    pub fn absorb(&mut self, later: &mut Self) {
        if later.stored <= self.stored.max(BLOCK_MAX) {
            return later.unsorted().for_each(|(key, value)| self.set(key, value));
        }
        // A copy of the larger map would double the memory that a huge transaction takes.
        std::mem::swap(self, later);
        for (key, value) in later.unsorted() {
            let hash = self.hash(key);
            if self.find(hash, key).is_none() {
                self.add(hash, key, value);
            }
        }
    }

    /// All rows, in no particular order.
    pub fn unsorted(&self) -> impl Iterator<Item = Row<'_>> {
        (0..self.places.len() as RowId).map(|id| self.row(id))
    }

    /// The rows from this key on, sorted.
    pub fn sorted_from<'a>(&'a self, from: &[u8]) -> impl Iterator<Item = Row<'a>> + use<'a> {
        let start = |run: &[RowId]| run.partition_point(|id| self.key(*id) < from);
        let mut cursors: Vec<_> = self.sort().into_iter().map(|run| (start(&run), run)).collect();
        std::iter::from_fn(move || {
            let heads = cursors.iter_mut().filter_map(|(at, run)| Some((self.row(*run.get(*at)?), at)));
            let (row, at) = heads.min_by_key(|((key, _), _)| *key)?;
            *at += 1;
            Some(row)
        })
    }

    fn hash(&self, key: &[u8]) -> u32 {
        self.hasher.hash_one(key) as u32
    }

    fn find(&self, hash: u32, key: &[u8]) -> Option<RowId> {
        self.by_hash.find(widen(hash), |(other, id)| *other == hash && self.key(*id) == key).map(|(_, id)| *id)
    }

    fn key(&self, id: RowId) -> &[u8] {
        let place = &self.places[id as usize];
        &self.blocks[place.block as usize][place.key()]
    }

    fn row(&self, id: RowId) -> Row<'_> {
        let place = &self.places[id as usize];
        let block = &self.blocks[place.block as usize];
        (&block[place.key()], place.value().map(|at| &block[at]))
    }

    fn add(&mut self, hash: u32, key: &[u8], value: Option<&[u8]>) {
        let id = RowId::try_from(self.places.len()).expect("so many rows do not fit into memory");
        let place = self.append(key, value, 0);
        self.places.push(place);
        self.index_bytes += os::index_bytes(key.len());
        self.by_hash.insert_unique(widen(hash), (hash, id), |(hash, _)| widen(*hash));
        if self.places.len().is_multiple_of(UNSORTED_MAX) {
            self.sort();
        }
    }

    /// Stores a row, with `spare` bytes after it.
    fn append(&mut self, key: &[u8], value: Option<&[u8]>, spare: u32) -> Place {
        let bytes = value.unwrap_or_default();
        let room = length(bytes).saturating_add(spare);
        let len = key.len() + room as usize;
        let free = self.blocks.last().map(|block| block.capacity() - block.len());
        if free.is_none_or(|free| free < len) {
            self.stored += free.unwrap_or(0);
            self.blocks.push(Vec::with_capacity(self.stored.next_power_of_two().clamp(BLOCK_MIN, BLOCK_MAX).max(len)));
        }
        let number = self.blocks.len() - 1;
        let block = &mut self.blocks[number];
        let (start, key_len) = (length(block), length(key));
        block.extend_from_slice(key);
        block.extend_from_slice(bytes);
        block.resize(start as usize + len, 0);
        self.stored += len;
        Place { block: number as u32, start, key_len, value_len: value.map(length), room }
    }

    /// Sorts the rows that were added since the last call, and returns all runs.
    fn sort(&self) -> Vec<Arc<[RowId]>> {
        let mut runs = self.runs.lock().unwrap_or_else(|p| p.into_inner());
        let sorted: usize = runs.iter().map(|run| run.len()).sum();
        if sorted < self.places.len() {
            let mut rows: Vec<(u64, RowId)> = (sorted as RowId..self.places.len() as RowId).map(|id| (0, id)).collect();
            self.sort_by_heads(&mut rows, SORT_PASSES);
            let mut run: Vec<RowId> = rows.iter().map(|(_, id)| *id).collect();
            while let Some(before) = runs.pop_if(|before| before.len() < RUN_RATIO * run.len()) {
                run = [&before[..], &run].concat();
            }
            if run.len() > rows.len() {
                // The stable sort only merges parts that are sorted already.
                run.sort_by_key(|id| self.key(*id));
            }
            runs.push(run.into());
        }
        runs.clone()
    }

    /// Sorts rows by key. Reading a key may take two cache misses, so each row gets a copy of the bytes that follow the
    /// common prefix, and only rows that agree in those are looked at again.
    fn sort_by_heads(&self, rows: &mut [(u64, RowId)], passes: u32) {
        if passes == 0 || rows.len() <= FEW_ROWS {
            rows.sort_unstable_by_key(|(_, id)| self.key(*id));
            return;
        }
        let common = rows.iter().fold(self.key(rows[0].1), |prefix, (_, id)| common_prefix(prefix, self.key(*id)));
        rows.iter_mut().for_each(|row| row.0 = head(&self.key(row.1)[common.len()..]));
        rows.sort_unstable();
        for equal in rows.chunk_by_mut(|a, b| a.0 == b.0).filter(|equal| equal.len() > 1) {
            self.sort_by_heads(equal, passes - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::tree::tests::Rng;

    #[test]
    fn it_behaves_as_a_sorted_map() {
        let mut map = RowMap::default();
        for seed in 0..40 {
            let mut rng = Rng(seed + 1);
            let mut model: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
            let (keys, scan_every) = (1 + rng.below(3000), 1 + rng.below(700));
            for step in 0..[3, 2000][seed as usize % 2] {
                let key = |rng: &mut Rng| rng.below(keys).to_string().trim_start_matches('0').as_bytes().to_vec();
                let len = [0, 1, 7, 8, 40, 2000][rng.below(6) as usize];
                let (set, value) = (key(&mut rng), (rng.below(4) > 0).then(|| vec![step as u8; len]));
                map.set(&set, value.as_deref());
                model.insert(set, value);
                let other = key(&mut rng);
                assert_eq!(map.get(&other), model.get(&other).map(Option::as_deref));
                if step % scan_every == 0 {
                    let expected = model.range(other.clone()..).map(|(key, value)| (&key[..], value.as_deref()));
                    assert!(map.sorted_from(&other).eq(expected), "seed {seed}, step {step}");
                }
            }
            let mut all: Vec<_> = map.unsorted().collect();
            all.sort_unstable();
            assert!(all.into_iter().eq(model.iter().map(|(key, value)| (&key[..], value.as_deref()))));
            map.clear();
            assert_eq!((map.sorted_from(&[]).count(), map.mem_bytes()), (0, 0));
        }
    }

    #[test]
    fn keys_are_sorted_that_have_long_parts_in_common_or_end_in_zeros() {
        let parts: [&[u8]; 4] = [&[0], &[0; 9], &[7; 11], &[0xff]];
        for seed in 1..40 {
            let (mut map, mut rng) = (RowMap::default(), Rng(seed));
            for _ in 0..500 {
                let key: Vec<_> = (0..rng.below(9)).map(|_| parts[rng.below(4) as usize]).collect();
                map.set(&key.concat(), None);
            }
            let mut expected: Vec<_> = map.unsorted().collect();
            expected.sort_unstable();
            assert!(map.sorted_from(&[]).eq(expected), "seed {seed}");
        }
    }

    #[test]
    fn later_rows_replace_earlier_ones_and_a_larger_map_is_not_copied() {
        // Every third row is a removal.
        let rows = |count: u32, fill: u8| -> BTreeMap<_, _> {
            let keys = (0..count).map(|n| n * u32::from(fill));
            keys.map(|n| (n.to_be_bytes(), (n / u32::from(fill) % 3 > 0).then_some([fill; 20]))).collect()
        };
        let map_of = |rows: &BTreeMap<[u8; 4], Option<[u8; 20]>>| {
            let mut map = RowMap::default();
            rows.iter().for_each(|(key, value)| map.set(key, value.as_ref().map(|v| &v[..])));
            map
        };
        for (before, after) in [(0, 5), (5, 5), (900, 300), (300, 900), (0, 900)] {
            let (mut model, added) = (rows(before, 2), rows(after, 5));
            let (mut map, mut later) = (map_of(&model), map_of(&added));
            let place = later.key(0).as_ptr();
            map.absorb(&mut later);
            assert_eq!(map.key(0).as_ptr() == place, after == 900);
            model.extend(added);
            assert!(map.sorted_from(&[]).eq(model.iter().map(|(key, v)| (&key[..], v.as_ref().map(|v| &v[..])))));
            assert!(model.iter().all(|(key, v)| map.get(key) == Some(v.as_ref().map(|v| &v[..]))));
        }
    }

    #[test]
    fn a_value_that_is_replaced_takes_no_more_memory() {
        let mut map = RowMap::default();
        map.set(b"key", Some(&[1; 100]));
        let before = map.mem_bytes();
        [Some(&[2; 100][..]), None, Some(&[3; 5]), Some(&[4; 100])]
            .into_iter()
            .for_each(|value| map.set(b"key", value));
        assert_eq!((map.get(b"key"), map.mem_bytes()), (Some(Some(&[4; 100][..])), before));
    }

    #[test]
    fn a_scan_after_each_row_leaves_few_runs() {
        let mut map = RowMap::default();
        for n in 0..5000_u32 {
            map.set(&n.to_le_bytes(), None);
            assert!(map.sort().len() <= 7);
        }
    }

    #[test]
    fn a_value_that_keeps_growing_takes_a_few_times_its_size() {
        let (mut map, value) = (RowMap::default(), [7; 20_000]);
        (0..=value.len()).for_each(|len| map.set(b"key", Some(&value[..len])));
        assert_eq!(map.get(b"key"), Some(Some(&value[..])));
        assert!(map.mem_bytes() < 5 * value.len(), "{}", map.mem_bytes());
    }
}
