//! The queue between a daemon's threads and the one that writes its log.
//!
//! Nobody who logs waits for the log: it may be on the disk whose slowness is being reported, or go to a journal that has
//! stopped reading. Lines that do not fit into the queue are dropped and counted.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// About a second of the most detailed logging.
const BYTES_MAX: usize = 4 << 20;

/// What the writer has to do next.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Open the file again, before the text is written.
    pub reopens: bool,
    pub text: Vec<u8>,
    /// The number of lines after the text that did not fit.
    pub dropped: u64,
}

#[derive(Debug, Default)]
struct State {
    next: Option<Batch>,
    /// How many batches were begun, and how many are written.
    begun: u64,
    written: u64,
}

#[derive(Debug, Default)]
pub struct LogQueue {
    state: Mutex<State>,
    has_batch: Condvar,
    has_written: Condvar,
}

impl LogQueue {
    pub fn push(&self, line: &[u8]) {
        self.change_next(|batch| match batch.text.len() < BYTES_MAX {
            true => batch.text.extend_from_slice(line),
            false => batch.dropped += 1,
        });
    }

    pub fn request_reopen(&self) {
        self.change_next(|batch| batch.reopens = true);
    }

    /// Waits until all that is queued now has been written; `false` if that takes longer than `limit`.
    pub fn flush(&self, limit: Duration) -> bool {
        let state = self.lock();
        let begun = state.begun;
        let waited = self.has_written.wait_timeout_while(state, limit, |state| state.written < begun);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// Waits for a batch and passes it to `write`. Only one thread may call this.
    pub fn write_next(&self, write: impl FnOnce(Batch)) {
        let waited = self.has_batch.wait_while(self.lock(), |state| state.next.is_none());
        let batch = waited.unwrap_or_else(PoisonError::into_inner).next.take();
        write(batch.expect("it was waited for"));
        self.lock().written += 1;
        self.has_written.notify_all();
    }

    fn change_next(&self, change: impl FnOnce(&mut Batch)) {
        let mut state = self.lock();
        let is_new = state.next.is_none();
        state.begun += u64::from(is_new);
        change(state.next.get_or_insert_default());
        drop(state);
        if is_new {
            self.has_batch.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn while_the_writer_is_busy_lines_are_queued_up_to_the_limit_and_then_counted() {
        let (queue, line) = (LogQueue::default(), vec![b'x'; BYTES_MAX / 4]);
        queue.push(b"first");
        queue.write_next(|batch| {
            assert_eq!(batch.text, b"first");
            (0..7).for_each(|_| queue.push(&line));
            queue.request_reopen();
        });
        queue.write_next(|batch| assert!(batch == Batch { reopens: true, text: line.repeat(4), dropped: 3 }));
    }

    #[test]
    fn a_flush_waits_for_lines_that_are_queued_or_being_written() {
        let queue = LogQueue::default();
        assert!(queue.flush(Duration::ZERO));
        queue.push(b"line");
        assert!(!queue.flush(Duration::ZERO));
        queue.write_next(|_| assert!(!queue.flush(Duration::ZERO)));
        assert!(queue.flush(Duration::ZERO));
    }
}
