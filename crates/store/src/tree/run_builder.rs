//! Writes rows to as many segments as they need.

use std::sync::Arc;

use super::segment::{Builder, Segment};
use super::version::{Run, Slice};
use super::writer::Writer;
use crate::kv::KvError;

#[derive(Default)]
pub struct RunBuilder {
    segment: Builder,
    run: Run,
}

impl RunBuilder {
    pub fn compressing() -> Self {
        Self { segment: Builder::compressing(), ..Self::default() }
    }

    /// The same for a run that has its first segments already.
    pub fn continuing(run: Run) -> Self {
        Self { run, ..Self::compressing() }
    }

    pub fn push(&mut self, writer: &mut Writer, key: &[u8], value: Option<&[u8]>) -> Result<(), KvError> {
        self.segment.push(key, value);
        if self.segment.is_full() { self.end_segment(writer) } else { Ok(()) }
    }

    /// Writes all rows so far, and returns their run. More may follow.
    pub fn flush(&mut self, writer: &mut Writer) -> Result<Run, KvError> {
        self.end_segment(writer)?;
        Ok(self.run.clone())
    }

    pub fn is_between_segments(&self) -> bool {
        self.segment.is_empty()
    }

    fn end_segment(&mut self, writer: &mut Writer) -> Result<(), KvError> {
        if !self.segment.is_empty() {
            let (blob, described) = self.segment.finish(|bytes| writer.write(bytes))?;
            self.run.slices.push(Slice { segment: Arc::new(Segment::new(blob, described)), after: None });
        }
        Ok(())
    }

    pub fn finish(mut self, writer: &mut Writer) -> Result<Run, KvError> {
        self.end_segment(writer)?;
        Ok(self.run)
    }
}
