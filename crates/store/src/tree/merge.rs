//! The rows of several runs in one order.

use std::ops::Range;
use std::sync::Arc;

use super::filter::Probe;
use super::segment::{Cursor, Reading, numbered_part};
use super::storage::Storage;
use super::version::Version;
use crate::kv::KvError;

/// Goes through the rows of one run.
#[derive(Debug)]
struct RunCursor {
    run: usize,
    slice: usize,
    cursor: Option<Cursor>,
    /// All further rows of the slice are wanted.
    started: bool,
}

impl RunCursor {
    fn key(&self) -> &[u8] {
        self.cursor.as_ref().map_or(&[], |c| c.key())
    }

    /// The length of the row.
    fn bytes(&self) -> usize {
        self.cursor.as_ref().map_or(0, |c| c.key().len() + c.value().map_or(0, <[u8]>::len))
    }
}

#[derive(Debug)]
struct Source<'a> {
    storage: &'a Storage,
    reading: Reading<'a>,
    version: Arc<Version>,
}

impl Source<'_> {
    fn cursor(&self, run: usize, from: &[u8]) -> RunCursor {
        RunCursor { run, slice: self.version.runs[run].slice_from(from), cursor: None, started: false }
    }

    /// Whether a run can have rows in `from..to`. If they all belong to one object or omap, its filter knows.
    fn may_have(&self, cursor: &RunCursor, from: &[u8], to: &[u8]) -> Result<bool, KvError> {
        let Some(slice) = self.version.runs[cursor.run].slices.get(cursor.slice) else { return Ok(false) };
        match numbered_part(from) {
            Some(part) if is_within(part, to) && *slice.segment.described.last >= *to => {
                slice.segment.may_contain(self.storage, &Probe::of(part), self.reading.wait())
            }
            _ => Ok(true),
        }
    }

    /// Goes to the next row of a run, or the first one from `from` on; `false` at its end.
    fn advance(&self, at: &mut RunCursor, from: &[u8]) -> Result<bool, KvError> {
        while let Some(slice) = self.version.runs[at.run].slices.get(at.slice) {
            if at.cursor.is_none() {
                let first = slice.after.as_deref().map_or(from, |after| from.max(after));
                at.cursor = Some(Cursor::new(slice.segment.clone(), self.storage, first, self.reading.wait())?);
                at.started = false;
            }
            let Some(cursor) = &mut at.cursor else { break };
            while cursor.next(self.storage, self.reading)? {
                if at.started || cursor.key() >= from && slice.has(cursor.key()) {
                    at.started = true;
                    return Ok(true);
                }
            }
            at.cursor = None;
            at.slice += 1;
        }
        Ok(false)
    }
}

/// Goes through the rows of several runs. Of rows with the same key, only the newest one is seen.
#[derive(Debug)]
pub struct Merge<'a> {
    source: Source<'a>,
    cursors: Vec<RunCursor>,
    /// Those that are at a row, sorted by its key; of equal keys, that of the newest run comes first.
    order: Vec<usize>,
    /// Whether the first of them has the present row.
    has_begun: bool,
    /// The keys and values that it has left behind, those of older rows included.
    pub passed: usize,
}

impl<'a> Merge<'a> {
    /// Starts before the first row of these runs.
    pub fn new(storage: &'a Storage, version: Arc<Version>, runs: Range<usize>) -> Result<Self, KvError> {
        let mut merge = Self::empty(storage, Reading::Segments, version);
        for run in runs {
            merge.add(merge.source.cursor(run, &[]), &[])?;
        }
        Ok(merge)
    }

    /// Whether one of these runs sets or removes a key.
    pub fn has_row(
        storage: &'a Storage,
        version: Arc<Version>,
        runs: Range<usize>,
        key: &[u8],
    ) -> Result<bool, KvError> {
        let source = Source { storage, reading: Reading::Segments, version };
        for run in runs {
            let mut cursor = source.cursor(run, key);
            if source.advance(&mut cursor, key)? && cursor.key() == key {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Starts before the first row with at least the key `from`. The caller stops at `to`.
    pub fn range(
        storage: &'a Storage,
        reading: Reading<'a>,
        version: Arc<Version>,
        from: &[u8],
        to: &[u8],
    ) -> Result<Self, KvError> {
        let mut merge = Self::empty(storage, reading, version);
        for run in 0..merge.source.version.runs.len() {
            let cursor = merge.source.cursor(run, from);
            if merge.source.may_have(&cursor, from, to)? {
                merge.add(cursor, from)?;
            }
        }
        Ok(merge)
    }

    fn empty(storage: &'a Storage, reading: Reading<'a>, version: Arc<Version>) -> Self {
        let source = Source { storage, reading, version };
        Self { source, cursors: Vec::new(), order: Vec::new(), has_begun: false, passed: 0 }
    }

    /// Newer runs must be added first.
    fn add(&mut self, cursor: RunCursor, from: &[u8]) -> Result<(), KvError> {
        self.cursors.push(cursor);
        self.advance(self.cursors.len() - 1, from)
    }

    /// Moves a cursor that is not in `order` to its next row, and sorts it in unless it has ended.
    fn advance(&mut self, moved: usize, from: &[u8]) -> Result<(), KvError> {
        if self.source.advance(&mut self.cursors[moved], from)? {
            let row = (self.cursors[moved].key(), moved);
            let place = self.order.partition_point(|other| (self.cursors[*other].key(), *other) < row);
            self.order.insert(place, moved);
        }
        Ok(())
    }

    /// Goes to the next row; `false` at the end.
    pub fn next(&mut self) -> Result<bool, KvError> {
        if std::mem::replace(&mut self.has_begun, true) && !self.order.is_empty() {
            // Rows of older runs with the same key do not count.
            let older = self.order[1..].iter().take_while(|i| self.cursors[**i].key() == self.key()).count();
            for _ in 0..=older {
                let passed = self.order.remove(0);
                self.passed += self.cursors[passed].bytes();
                self.advance(passed, &[])?;
            }
        }
        Ok(!self.order.is_empty())
    }

    /// The key of the present row.
    pub fn key(&self) -> &[u8] {
        self.order.first().map_or(&[], |i| self.cursors[*i].key())
    }

    /// Its value; `None` if it was removed.
    pub fn value(&self) -> Option<&[u8]> {
        self.cursors[*self.order.first()?].cursor.as_ref()?.value()
    }
}

/// Whether all keys below `to` that are not below `part` begin with `part`.
fn is_within(part: &[u8], to: &[u8]) -> bool {
    to.starts_with(part) || {
        let mut next = part.to_vec();
        // Numbers are far from their maximum, so the last eight bytes can be counted up.
        if let Some(number) = next.last_chunk_mut::<8>() {
            *number = (u64::from_be_bytes(*number).saturating_add(1)).to_be_bytes();
        }
        to == next
    }
}
