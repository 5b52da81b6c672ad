//! The rows of several runs in one order.

use std::ops::Range;
use std::sync::Arc;

use super::filter::hash;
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
                slice.segment.may_contain(self.storage, hash(part))
            }
            _ => Ok(true),
        }
    }

    /// Goes to the next row of a run, or the first one from `from` on; `false` at its end.
    fn advance(&self, at: &mut RunCursor, from: &[u8]) -> Result<bool, KvError> {
        while let Some(slice) = self.version.runs[at.run].slices.get(at.slice) {
            if at.cursor.is_none() {
                let first = slice.after.as_deref().map_or(from, |after| from.max(after));
                at.cursor = Some(Cursor::new(slice.segment.clone(), self.storage, first)?);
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
    /// Newest run first. Each is at a row.
    cursors: Vec<RunCursor>,
    /// Which of them has the present row.
    present: Option<usize>,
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
        Self { source: Source { storage, reading, version }, cursors: Vec::new(), present: None, passed: 0 }
    }

    fn add(&mut self, mut cursor: RunCursor, from: &[u8]) -> Result<(), KvError> {
        if self.source.advance(&mut cursor, from)? {
            self.cursors.push(cursor);
        }
        Ok(())
    }

    /// Goes to the next row; `false` at the end.
    pub fn next(&mut self) -> Result<bool, KvError> {
        if let Some(present) = self.present.take() {
            // Rows of older runs with the same key do not count. The present one moves last, so that they can be compared.
            for i in (present..self.cursors.len()).rev() {
                if i != present && self.cursors[i].key() != self.cursors[present].key() {
                    continue;
                }
                self.passed += self.cursors[i].bytes();
                if !self.source.advance(&mut self.cursors[i], &[])? {
                    self.cursors.remove(i);
                }
            }
        }
        // The first of equal keys, which is the newest.
        self.present = (0..self.cursors.len()).min_by_key(|i| self.cursors[*i].key());
        Ok(self.present.is_some())
    }

    /// The key of the present row.
    pub fn key(&self) -> &[u8] {
        self.present.map_or(&[], |i| self.cursors[i].key())
    }

    /// Its value; `None` if it was removed.
    pub fn value(&self) -> Option<&[u8]> {
        self.present.and_then(|i| self.cursors[i].cursor.as_ref()?.value())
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
