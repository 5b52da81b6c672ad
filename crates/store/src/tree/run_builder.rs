//! Writes rows to as many segments as they need. On a full device, each ends before it is too large for the gaps.

use super::cells::CELL;
use super::long_keys::in_manifest;
use super::room::{GAP_MIN, MERGE_MIN};
use super::segment::{Builder, Segment};
use super::version::{Older, Run, Slice};
use super::writer::Writer;
use crate::kv::KvError;

/// Rows from this size on count in [`Run::removes_large`].
const LARGE_ROW: u64 = 4096;

#[derive(Default)]
pub struct RunBuilder {
    segment: Builder,
    /// How much space there is for that segment; 0 before it has begun.
    len_max: u64,
    run: Run,
    /// [`Writer::room_to_merge`] after the last segment, since data may have taken space meanwhile.
    room_left: Option<usize>,
    /// The length of the keys of all rows that it removes.
    pub removed_key_bytes: usize,
}

impl RunBuilder {
    pub fn compressing() -> Self {
        Self { segment: Builder::compressing(), ..Self::default() }
    }

    /// The same for a run that has its first segments already.
    pub fn continuing(run: Run) -> Self {
        Self { run, ..Self::compressing() }
    }

    /// Begins a new segment if the present one has no space for a row; `false` if the new one has none either.
    fn make_room(&mut self, writer: &mut Writer, key: &[u8], value: Option<&[u8]>) -> Result<bool, KvError> {
        if self.segment.len_with(key, value) <= self.len_max {
            return Ok(true);
        }
        self.end_segment(writer)?;
        let len = self.segment.len_with(key, value);
        self.len_max = writer.room_for_segment(len);
        Ok(len <= self.len_max)
    }

    /// Counts what the removal of a key will free; `false` if no older run has it.
    pub fn count_removal(&mut self, older: &mut Older, key: &[u8]) -> Result<bool, KvError> {
        let bytes = older.row_bytes(key)?;
        self.run.removes_large += bytes.filter(|bytes| *bytes >= LARGE_ROW).unwrap_or(0);
        self.removed_key_bytes += bytes.map_or(0, |_| key.len());
        Ok(bytes.is_some())
    }

    /// Adds a row even if there seems to be no space: a checkpoint cannot leave any out.
    pub fn push(&mut self, writer: &mut Writer, key: &[u8], value: Option<&[u8]>) -> Result<(), KvError> {
        self.make_room(writer, key, value)?;
        self.append(writer, key, value)
    }

    /// Adds a row unless there is no space for it; returns whether it did.
    pub fn try_push(&mut self, writer: &mut Writer, key: &[u8], value: Option<&[u8]>) -> Result<bool, KvError> {
        // A removal must not wait: nothing could remove it in turn, and only merges free what it removes.
        let is_large = value.is_some_and(|value| (key.len() + value.len()) as u64 >= GAP_MIN);
        if !self.make_room(writer, key, value)?
            || is_large && !writer.may_merge_large(self.segment.len_with(key, value))
        {
            return Ok(false);
        }
        self.append(writer, key, value).map(|()| true)
    }

    fn append(&mut self, writer: &mut Writer, key: &[u8], value: Option<&[u8]>) -> Result<(), KvError> {
        self.len_max = self.len_max.max(CELL);
        self.segment.push(key, value);
        if self.segment.is_full(writer.segment_bytes) { self.end_segment(writer) } else { Ok(()) }
    }

    /// Writes all rows so far, and returns their run. More may follow.
    pub fn flush(&mut self, writer: &mut Writer) -> Result<Run, KvError> {
        self.end_segment(writer)?;
        Ok(self.run.clone())
    }

    pub fn is_between_segments(&self) -> bool {
        self.segment.is_empty()
    }

    /// No more than this may be added of rows that can as well wait.
    pub fn room_left(&self) -> usize {
        self.room_left.unwrap_or(usize::MAX)
    }

    fn end_segment(&mut self, writer: &mut Writer) -> Result<(), KvError> {
        if !self.segment.is_empty() {
            let (blob, described) = self.segment.finish(|bytes| writer.write(bytes))?;
            writer.manifest_growth += in_manifest(&described.last, described.last_place).len() as u64;
            self.run.slices.push(Slice::whole(Segment::new(blob, described)));
            let room = writer.room_to_merge();
            self.room_left = Some(if room >= MERGE_MIN { room } else { 0 });
            self.len_max = 0;
        }
        Ok(())
    }

    pub fn finish(mut self, writer: &mut Writer) -> Result<Run, KvError> {
        self.end_segment(writer)?;
        Ok(self.run)
    }
}
