//! What a tree consists of at one time: runs of segments, from the newest to the oldest.
//!
//! Invariants:
//! - The keys of a run's slices ascend, and no key is in two of them.
//! - Of several rows with the same key, the one in the newest run counts.
//! - Runs that are being merged are neighbours, and are followed by the run that grows from them. Their keys are all
//!   larger than those of that run.
//! - No scan sees a row of an omap in [`Version::dropped`]. Nobody looks one up, since no object has its number.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

use super::cache::BlockCache;
use super::cells::Blob;
use super::filter::Probe;
use super::long_keys::in_manifest;
use super::segment::{Counts, Description, RowPlace, Segment, tree_key};
use super::storage::Storage;
use super::usage::Usage;
use crate::key::parse_numbered;
use crate::kv::{KvError, Mark, Table, Wait};

/// At least this many runs are merged at once. With more, each row is written fewer times, but look-ups visit more runs.
const MERGED_MIN: usize = 4;
/// As long as they are small, these many: their filters are in the processor's cache.
const SMALL_MERGED_MIN: usize = 8;
const SMALL: u64 = if cfg!(test) { 100_000 } else { 64 << 20 };
/// To merge a row takes as long as to copy this many bytes.
const ROW_COST: u64 = 512;
/// A look-up probes the filters of this many runs at once.
const PROBED_TOGETHER: usize = if cfg!(test) { 3 } else { 10 };

/// The part of a segment that still counts.
#[derive(Debug, Clone)]
pub struct Slice {
    pub segment: Arc<Segment>,
    /// Rows up to this key have been merged into another run.
    pub after: Option<Arc<[u8]>>,
    /// The row with that key, if the manifest has only its beginning.
    pub after_place: Option<RowPlace>,
}

impl Slice {
    pub fn whole(segment: Segment) -> Self {
        Self { segment: Arc::new(segment), after: None, after_place: None }
    }

    /// Whether a key that lies in the segment's range counts.
    pub fn has(&self, key: &[u8]) -> bool {
        self.after.as_ref().is_none_or(|after| **after < *key)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Complete,
    /// Its rows move to the next run that is `Growing`.
    Merging,
    Growing,
}

#[derive(Debug, Clone, Default)]
pub struct Run {
    pub phase: Phase,
    pub slices: Vec<Slice>,
    /// About how many bytes the large rows have that it removes from older runs. It is not stored.
    pub removes_large: u64,
}

impl Run {
    /// Bytes of its rows.
    pub fn bytes(&self) -> u64 {
        self.slices.iter().map(|s| u64::from(s.segment.described.bytes)).sum()
    }

    /// Bytes of its rows before a key, to within a block.
    pub fn bytes_before(&self, storage: &Storage, key: &[u8]) -> Result<u64, KvError> {
        let (before, rest) = self.slices.split_at(self.slice_from(key));
        let within = rest.first().map_or(Ok(0), |slice| slice.segment.bytes_before(storage, key))?;
        Ok(before.iter().map(|s| s.segment.described.bytes).chain([within]).map(u64::from).sum())
    }

    /// How many rows it has, and how many of them say that there is none any more.
    fn counts(&self) -> (u64, u64) {
        let counts = self.slices.iter().map(|s| s.segment.described.counts);
        counts.fold((0, 0), |(rows, removed), c| (rows + u64::from(c.rows), removed + u64::from(c.removed)))
    }

    /// What it costs to merge it, in bytes. Its size alone would not do, since only the result of a merge is compressed.
    fn cost(&self) -> u64 {
        self.bytes() + ROW_COST * self.counts().0
    }

    /// The first slice that has keys from `key` on.
    pub fn slice_from(&self, key: &[u8]) -> usize {
        self.slices.partition_point(|s| *s.segment.described.last < *key)
    }

    /// Removes the rows up to `key`, which have been merged; returns the segments that are not needed any more.
    pub fn remove_merged(&mut self, storage: &Storage, key: &Arc<[u8]>) -> Result<Vec<Slice>, KvError> {
        let whole = self.slices.partition_point(|s| s.segment.described.last <= *key);
        let gone = self.slices.drain(..whole).collect();
        if let Some(first) = self.slices.first_mut() {
            first.mark_merged(storage, key)?;
        }
        Ok(gone)
    }
}

#[derive(Debug, Clone, Default)]
pub struct Version {
    /// Counts commits.
    pub number: u64,
    pub mark: Mark,
    pub runs: Vec<Run>,
    pub usage: Usage,
    /// The numbers of omaps that were dropped without marking each of their rows as removed. Merges leave these rows out.
    pub dropped: BTreeSet<u64>,
    /// The beginnings of long keys that could not be read. Among keys that begin so, the bounds of slices are unknown. It is
    /// not stored.
    pub unreadable: Vec<Arc<[u8]>>,
    /// Where its manifest is, for those who cannot wait for a commit. It is not stored.
    pub manifest: Option<Blob>,
}

impl Version {
    /// Whether a row belongs to an omap in [`Self::dropped`].
    pub fn is_dropped(&self, key: &[u8]) -> bool {
        let is_in_list = |key| parse_numbered(key).is_some_and(|(id, _)| self.dropped.contains(&id));
        !self.dropped.is_empty() && key.strip_prefix(&[Table::Omap as u8]).is_some_and(is_in_list)
    }

    pub fn is_merging(&self) -> bool {
        self.runs.iter().any(|run| run.phase != Phase::Complete)
    }

    /// Bytes of all rows.
    pub fn bytes(&self) -> u64 {
        self.runs.iter().map(Run::bytes).sum()
    }

    /// Whether merging all runs is worth it on a full disk, where it should free at least so many bytes.
    pub fn is_worth_merging(&self, gain_min: u64) -> bool {
        let removed: u64 = self.runs.iter().map(|run| self.removed_by(run)).sum();
        removed >= self.gain_worth_a_merge().max(gain_min)
    }

    /// How many bytes a merge of all runs should free.
    pub fn gain_worth_a_merge(&self) -> u64 {
        self.bytes() / 16
    }

    /// The bytes of the segments that have only rows of one omap.
    pub fn omap_bytes_at_least(&self, id: u64) -> u64 {
        let [from, to] = [id, id + 1].map(|id| tree_key(Table::Omap, &id.to_be_bytes()));
        let slices =
            self.runs.iter().flat_map(|run| run.slices[run.slice_from(&from)..run.slice_from(&to)].iter().skip(1));
        slices.map(|slice| u64::from(slice.segment.described.bytes)).sum()
    }

    /// None may be merging.
    pub fn start_merge_of_all(&mut self) {
        self.start_merge(0..self.runs.len());
    }

    /// Begins a merge of the newest runs that take at most so many bytes together, if there are several. Returns the number of the
    /// run that grows from them.
    pub fn start_merge_of_newest(&mut self, bytes_max: u64) -> Option<usize> {
        let mut bytes = 0;
        let fits = |run: &&Run| {
            bytes += run.slices.iter().map(|slice| slice.segment.blob.len).sum::<u64>();
            run.phase == Phase::Complete && bytes <= bytes_max
        };
        let count = Some(self.runs.iter().take_while(fits).count()).filter(|count| *count > 1)?;
        self.start_merge(0..count);
        Some(count)
    }

    /// Chooses runs to merge: neighbours of about the same size, so that sizes grow by a factor, and each row is written
    /// only a few times.
    pub fn start_merges(&mut self) {
        let outdated = self.outdated();
        if outdated.len() > 1 {
            self.start_merge(outdated);
        }
        let mut at = 0;
        while at < self.runs.len() {
            let group = self.group_from(at);
            at += 1;
            if let Some(group) = group {
                at = group.end + 1;
                self.start_merge(group);
            }
        }
    }

    /// About how many bytes the rows have that `run` removes.
    pub fn removed_by(&self, run: &Run) -> u64 {
        let (bytes, rows) = self.runs.iter().fold((0, 0), |(b, n), run| (b + run.bytes(), n + run.counts().0));
        (bytes / rows.max(1) * run.counts().1).max(run.removes_large.min(bytes))
    }

    fn start_merge(&mut self, group: Range<usize>) {
        self.runs[group.clone()].iter_mut().for_each(|run| run.phase = Phase::Merging);
        self.runs.insert(group.end, Run { phase: Phase::Growing, ..Run::default() });
    }

    /// The oldest runs, if a third of the oldest one's rows may have been removed by the others.
    fn outdated(&self) -> Range<usize> {
        let first = self.runs.iter().rposition(|run| run.phase != Phase::Complete).map_or(0, |i| i + 1);
        let Some((oldest, newer)) = self.runs[first..].split_last() else { return 0..0 };
        let removed: u64 = newer.iter().map(|run| run.counts().1).sum();
        let row_bytes = oldest.bytes() / oldest.counts().0.max(1);
        if 3 * removed * row_bytes < oldest.bytes() { 0..0 } else { first..self.runs.len() }
    }

    /// The runs from number `first` on that are worth merging.
    fn group_from(&self, first: usize) -> Option<Range<usize>> {
        let complete = |i: usize| self.runs.get(i).filter(|run| run.phase == Phase::Complete).map(Run::cost);
        let (mut end, mut largest, mut all) = (first, u64::MAX / 2, 0);
        while let Some(cost) = complete(end).filter(|cost| *cost <= 2 * largest) {
            largest = if end == first { cost } else { largest.max(cost) };
            all += cost;
            end += 1;
        }
        if end - first < if largest < SMALL { SMALL_MERGED_MIN } else { MERGED_MIN } {
            return None;
        }
        // With the oldest run, replaced rows go away. That is worth it when they may be a third of all.
        if end + 1 == self.runs.len() && complete(end).is_some_and(|cost| cost <= 2 * all) {
            end += 1;
        }
        Some(first..end)
    }

    /// The segments and other blobs on the device.
    pub fn blobs(&self) -> impl Iterator<Item = Blob> {
        let slices = self.runs.iter().flat_map(|run| &run.slices);
        slices.map(|s| s.segment.blob).chain(self.usage.blobs())
    }
}

/// The beginning of a key. It is long enough to tell most segments apart, since it includes an object's hash.
/// As numbers, it sorts like its bytes without a call to `memcmp`.
type Start = (u128, u128);

fn start_of(key: &[u8]) -> Start {
    let mut halves = [[0; 16]; 2];
    let len = key.len().min(size_of::<Start>());
    halves.as_flattened_mut()[..len].copy_from_slice(&key[..len]);
    (u128::from_be_bytes(halves[0]), u128::from_be_bytes(halves[1]))
}

/// A version as readers see it.
#[derive(Debug)]
pub struct View {
    pub version: Arc<Version>,
    /// For each run, how the last keys of its segments begin. They are side by side in memory: with thousands of segments,
    /// most of a look-up would be waiting for memory.
    lasts: Vec<Box<[Start]>>,
}

impl View {
    pub fn of(version: Arc<Version>) -> Self {
        let lasts = |run: &Run| run.slices.iter().map(|s| start_of(&s.segment.described.last)).collect();
        Self { lasts: version.runs.iter().map(lasts).collect(), version }
    }

    pub fn get(&self, storage: &Storage, cache: &BlockCache, key: &[u8], wait: Wait) -> Result<Option<Bytes>, KvError> {
        self.version.check_readable(key, key)?;
        let (probe, start) = (Probe::of(key), start_of(key));
        for first in (0..self.lasts.len()).step_by(PROBED_TOGETHER) {
            let segments: [_; PROBED_TOGETHER] = std::array::from_fn(|i| self.segment_for(first + i, key, start));
            for (segment, may_contain) in segments.into_iter().zip(Segment::may_contain_each(segments, &probe)) {
                if may_contain
                    && let Some(segment) = segment
                    && let Some(found) = segment.get(storage, cache, key, &probe, wait)?
                {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }

    /// The only segment of run number `run` that can have the key, which begins with `start`.
    fn segment_for(&self, run: usize, key: &[u8], start: Start) -> Option<&Arc<Segment>> {
        let (lasts, slices) = (self.lasts.get(run)?, &self.version.runs.get(run)?.slices);
        let first = lasts.partition_point(|last| *last < start);
        // The whole last key is another cache miss, and is needed only if it begins like the key.
        let alike = if *lasts.get(first)? == start { lasts[first..].partition_point(|last| *last == start) } else { 0 };
        let before = slices[first..first + alike].partition_point(|slice| *slice.segment.described.last < *key);
        let slice = slices.get(first + before)?;
        slice.has(key).then_some(&slice.segment)
    }
}

/// Tells which keys the older runs may have, so that nothing is written to hide a row that does not exist. Keys must be
/// asked for in ascending order.
#[derive(Debug)]
pub struct Older<'a> {
    storage: &'a Storage,
    version: Arc<Version>,
    /// The number of the first of these runs, …
    first: usize,
    /// … and for each the slice that may have the next key.
    at: Vec<usize>,
}

impl<'a> Older<'a> {
    /// For the runs from number `first` on.
    pub fn new(storage: &'a Storage, version: Arc<Version>, first: usize) -> Self {
        let at = vec![0; version.runs.len().saturating_sub(first)];
        Self { storage, version, first, at }
    }

    /// If they may have the key: the average size of the rows in its segment.
    pub fn row_bytes(&mut self, key: &[u8]) -> Result<Option<u64>, KvError> {
        let probe = Probe::of(key);
        for (run, at) in self.version.runs[self.first.min(self.version.runs.len())..].iter().zip(&mut self.at) {
            let is_before = |slice: &Slice| *slice.segment.described.last < *key;
            if run.slices.get(*at).is_some_and(is_before) {
                *at += run.slices[*at..].partition_point(is_before);
            }
            if let Some(slice) = run.slices.get(*at).filter(|slice| slice.has(key))
                && slice.segment.may_contain(self.storage, &probe, Wait::Yes)?
            {
                let Description { bytes, counts, .. } = slice.segment.described;
                return Ok(Some(u64::from(bytes / counts.rows.max(1))));
            }
        }
        Ok(None)
    }
}

const FORMAT: u8 = 1;
/// Begins with [`Version::dropped`], and is only used while there are any.
const FORMAT_WITH_DROPPED: u8 = 2;
/// [`Usage::further_parts`] follow that. Only used if there are any.
const FORMAT_WITH_PARTS: u8 = 3;
/// Shortens [long keys](super::long_keys). Only used if there are any.
const FORMAT_WITH_PLACES: u8 = 4;

/// What a manifest has about each slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SliceLayout {
    /// The first stores of format 4 do not have the numbers of rows.
    Uncounted,
    Counted,
    /// The places of its two keys follow them.
    WithPlaces,
}

impl Encode for RowPlace {
    fn encode(&self, e: &mut Encoder) {
        e.u32(self.block);
        e.u32(self.end);
    }
}

impl Decode for RowPlace {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { block: d.u32()?, end: d.u32()? })
    }
}

impl Encode for Version {
    fn encode(&self, e: &mut Encoder) {
        let parts = self.usage.further_parts();
        let format = match (parts.len(), self.dropped.len()) {
            _ if self.has_long_keys() => FORMAT_WITH_PLACES,
            (0, 0) => FORMAT,
            (0, _) => FORMAT_WITH_DROPPED,
            _ => FORMAT_WITH_PARTS,
        };
        e.u8(format);
        if format >= FORMAT_WITH_DROPPED {
            e.u32(self.dropped.len() as u32);
            self.dropped.iter().for_each(|id| e.u64(*id));
        }
        if format >= FORMAT_WITH_PARTS {
            e.u32(parts.len() as u32);
            for (first, part) in parts {
                e.u64(*first);
                e.put(part);
            }
        }
        let Mark { wal_pos, wal_txn, applied_txn, next_id } = self.mark;
        [self.number, wal_pos, wal_txn, applied_txn, next_id].into_iter().for_each(|n| e.u64(n));
        e.u32(self.runs.len() as u32);
        for run in &self.runs {
            e.u8(run.phase as u8);
            e.u32(run.slices.len() as u32);
            for Slice { segment, after, after_place } in &run.slices {
                let Description { bytes, counts: Counts { rows, removed }, tail_crc, last, last_place } =
                    &segment.described;
                e.put(&segment.blob);
                [bytes, rows, removed, tail_crc].into_iter().for_each(|n| e.u32(*n));
                e.blob(in_manifest(last, *last_place));
                // No key is empty.
                e.blob(in_manifest(after.as_deref().unwrap_or_default(), *after_place));
                if format >= FORMAT_WITH_PLACES {
                    e.put(&(*last_place, *after_place));
                }
            }
        }
        e.put(&self.usage);
    }
}

impl Decode for Version {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        match d.u8()? {
            FORMAT => {}
            format @ FORMAT_WITH_DROPPED..=FORMAT_WITH_PLACES => {
                let dropped = (0..d.count(8)?).map(|_| d.u64()).collect::<Result<_, _>>()?;
                let n = if format >= FORMAT_WITH_PARTS { d.count(13)? } else { 0 };
                let parts = (0..n).map(|_| Ok((d.u64()?, d.get()?))).collect::<Result<Vec<_>, DecodeError>>()?;
                let layout = if format == FORMAT_WITH_PLACES { SliceLayout::WithPlaces } else { SliceLayout::Counted };
                let mut version = Self { dropped, ..decode_version(d, layout)? };
                parts.into_iter().try_for_each(|(first, part)| version.usage.push_part(first, part))?;
                return Ok(version);
            }
            compat => {
                return Err(DecodeError::TooNew { what: "metadata tree", compat, known: FORMAT_WITH_PLACES });
            }
        }
        let mut early = d.clone();
        decode_version(d, SliceLayout::Counted).or_else(|e| {
            let version = decode_version(&mut early, SliceLayout::Uncounted).map_err(|_| e)?;
            *d = early;
            Ok(version)
        })
    }
}

fn decode_version(d: &mut Decoder, layout: SliceLayout) -> Result<Version, DecodeError> {
    let number = d.u64()?;
    let mark = Mark { wal_pos: d.u64()?, wal_txn: d.u64()?, applied_txn: d.u64()?, next_id: d.u64()? };
    let runs = (0..d.count(5)?).map(|_| decode_run(d, layout)).collect::<Result<_, _>>()?;
    Ok(Version { number, mark, runs, usage: d.get()?, ..Version::default() })
}

fn decode_run(d: &mut Decoder, layout: SliceLayout) -> Result<Run, DecodeError> {
    let is_counted = layout != SliceLayout::Uncounted;
    let phase = match d.u8()? {
        0 => Phase::Complete,
        1 => Phase::Merging,
        2 => Phase::Growing,
        other => return Err(DecodeError::Invalid { what: "phase of a run", value: other.into() }),
    };
    let n = d.count(if is_counted { 36 } else { 28 })?;
    let slice = |_| {
        let (blob, bytes) = (d.get()?, d.u32()?);
        // Runs whose rows were not counted are merged at the first opportunity, and then they are.
        let counts = if is_counted { Counts { rows: d.u32()?, removed: d.u32()? } } else { Counts::default() };
        let (tail_crc, last) = (d.u32()?, d.blob()?);
        if last.is_empty() {
            return Err(DecodeError::Invalid { what: "length of a segment's last key", value: 0 });
        }
        let after = d.blob()?;
        let after = (!after.is_empty()).then(|| after.to_vec().into());
        let (last_place, after_place) = if layout == SliceLayout::WithPlaces { d.get()? } else { (None, None) };
        let described = Description { bytes, counts, tail_crc, last: last.to_vec().into(), last_place };
        Ok(Slice { segment: Arc::new(Segment::new(blob, described)), after, after_place })
    };
    Ok(Run { phase, slices: (0..n).map(slice).collect::<Result<_, DecodeError>>()?, removes_large: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs of these sizes, from the newest to the oldest.
    fn version(sizes: &[u32]) -> Version {
        let run = |size: &u32| {
            let bytes = size * SMALL as u32 / 10;
            let described =
                Description { bytes, counts: Counts::default(), tail_crc: 0, last: (*b"key").into(), last_place: None };
            let segment = Segment::new(Blob { cell: 1, len: bytes.into() }, described);
            Run { slices: vec![Slice::whole(segment)], ..Run::default() }
        };
        Version { runs: sizes.iter().map(run).collect(), ..Version::default() }
    }

    /// The phase of each run after merges have started: `.` complete, `m` merging, `>` growing.
    fn merges(sizes: &[u32]) -> String {
        let mut version = version(sizes);
        version.start_merges();
        version.runs.iter().map(|run| ['.', 'm', '>'][run.phase as usize]).collect()
    }

    #[test]
    fn neighbours_of_about_the_same_size_are_merged() {
        assert_eq!(merges(&[50, 50, 50]), "...");
        assert_eq!(merges(&[50, 40, 60, 50]), "mmmm>");
        assert_eq!(merges(&[50, 40, 60, 50, 900]), "mmmm>.");
        assert_eq!(merges(&[50, 40, 60, 50, 10, 900, 800, 1000, 950, 9000]), "mmmmm>mmmm>.");
        assert_eq!(merges(&[900, 10, 20, 900, 800]), "mmmmm>");
    }

    #[test]
    fn small_ones_wait_for_more() {
        assert_eq!(merges(&[5, 5, 5, 5, 5, 5, 5, 90]), "........");
        assert_eq!(merges(&[5, 5, 5, 5, 5, 5, 5, 5, 90]), "mmmmmmmm>.");
    }

    #[test]
    fn the_oldest_run_takes_part_when_much_of_it_may_be_outdated() {
        assert_eq!(merges(&[50, 50, 50, 50, 300]), "mmmmm>");
        assert_eq!(merges(&[50, 50, 50, 50, 300, 10000]), "mmmm>..");
    }
}
