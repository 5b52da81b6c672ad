//! Writes large data to its final place before the log records that refer to it.
//!
//! Nothing durable refers to the blocks being written, so they can be written as soon as a transaction is submitted, in
//! any order. Two threads do it: the commit thread, until the data of its batch is written, and a second writer that
//! keeps the disk busy while the commit thread syncs or copies. When there is nothing to write, the second writer does
//! chores that the commit thread need not wait for.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard};

use crate::device::BlockDevice;
use crate::record::Piece;

/// Counts pieces in the order in which they were queued.
pub type Seq = u64;

#[derive(Debug, Default)]
pub struct DirectWrites {
    queue: Mutex<Queue>,
    /// Signals the second writer: there is something to do, or it must stop.
    put: Condvar,
    /// Signals that a piece was written, or that writing failed.
    written: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Piece>,
    /// The number of the first waiting piece.
    first: Seq,
    /// The pieces being written now, at most one per writer.
    writing: Vec<Seq>,
    /// The second writer is waiting to be notified.
    asleep: bool,
    /// Chores were requested.
    chores: bool,
    stopping: bool,
    failed: bool,
}

impl Queue {
    fn take(&mut self) -> Option<(Seq, Piece)> {
        let piece = self.waiting.pop_front()?;
        let seq = self.first;
        self.first += 1;
        self.writing.push(seq);
        Some((seq, piece))
    }

    /// Whether all pieces before `end` are written.
    fn all_written(&self, end: Seq) -> bool {
        self.first >= end && self.writing.iter().all(|seq| *seq >= end)
    }
}

impl DirectWrites {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Queues pieces. They are in place once [`Self::write_before`] returns for the position that this returns.
    pub fn put(&self, pieces: Vec<Piece>) -> Seq {
        let mut queue = self.lock();
        let wake = !pieces.is_empty() && std::mem::take(&mut queue.asleep);
        queue.waiting.extend(pieces);
        let end = queue.first + queue.waiting.len() as u64;
        drop(queue);
        if wake {
            self.put.notify_one();
        }
        end
    }

    /// Helps writing until all pieces before `end` are in place.
    ///
    /// # Errors
    /// `Some` if a write by this thread failed: the caller must call [`Self::fail`]. `None` if another thread's did.
    pub fn write_before(&self, end: Seq, device: &dyn BlockDevice) -> Result<(), Option<io::Error>> {
        let mut queue = self.lock();
        loop {
            if queue.failed {
                return Err(None);
            }
            if queue.all_written(end) {
                return Ok(());
            }
            queue = match queue.first < end {
                true => self.write_one(queue, device).map_err(Some)?,
                false => self.written.wait(queue).unwrap_or_else(|p| p.into_inner()),
            };
        }
    }

    /// Writes the oldest waiting piece; there must be one. A piece whose write fails counts as being written for ever.
    fn write_one<'a>(
        &'a self,
        mut queue: MutexGuard<'a, Queue>,
        device: &dyn BlockDevice,
    ) -> io::Result<MutexGuard<'a, Queue>> {
        let (seq, piece) = queue.take().expect("the caller looked");
        drop(queue);
        piece.write_to(device)?;
        let mut queue = self.lock();
        queue.writing.retain(|s| *s != seq);
        self.written.notify_all();
        Ok(queue)
    }

    /// Asks the second writer to do its chores.
    pub fn request_chores(&self) {
        let mut queue = self.lock();
        queue.chores = true;
        let wake = std::mem::take(&mut queue.asleep);
        drop(queue);
        if wake {
            self.put.notify_one();
        }
    }

    /// Runs the second writer until [`Self::stop`]; the commit thread writes what is left.
    ///
    /// # Errors
    /// As [`Self::write_before`].
    pub fn write_all(&self, device: &dyn BlockDevice, mut chores: impl FnMut()) -> io::Result<()> {
        let mut queue = self.lock();
        while !queue.stopping && !queue.failed {
            if !queue.waiting.is_empty() {
                queue = self.write_one(queue, device)?;
            } else if std::mem::take(&mut queue.chores) {
                drop(queue);
                chores();
                queue = self.lock();
            } else {
                queue.asleep = true;
                queue = self.put.wait(queue).unwrap_or_else(|p| p.into_inner());
            }
        }
        Ok(())
    }

    pub fn stop(&self) {
        self.lock().stopping = true;
        self.put.notify_all();
    }

    /// Wakes everybody who waits for data that will never be written.
    pub fn fail(&self) {
        self.lock().failed = true;
        self.put.notify_all();
        self.written.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;

    use super::*;
    use crate::onode::BLOCK;
    use crate::sim::SimDevice;

    fn pieces(numbers: std::ops::Range<u64>) -> Vec<Piece> {
        numbers
            .map(|n| Piece { phys: n, blocks: 1, data: Bytes::from(vec![n as u8; BLOCK as usize]), cached: false })
            .collect()
    }

    #[test]
    fn one_writer_alone_writes_just_what_it_was_asked_for() {
        let (data, device) = (DirectWrites::default(), SimDevice::default());
        let first = data.put(pieces(0..3));
        assert_eq!((first, data.put(Vec::new()), data.put(pieces(3..5))), (3, 3, 5));
        data.write_before(first, &device).unwrap();
        assert_eq!(device.len(), 3 * BLOCK);
    }

    #[test]
    fn two_writers_bring_all_to_its_place() {
        let (data, device) = (DirectWrites::default(), SimDevice::default());
        std::thread::scope(|scope| {
            let other = scope.spawn(|| data.write_all(&device, || {}));
            for i in 0..50 {
                let end = data.put(pieces(i * 4..i * 4 + 4));
                data.write_before(end, &device).unwrap();
                let mut block = [0; BLOCK as usize];
                for n in 0..end {
                    device.read_at(n * BLOCK, &mut block).unwrap();
                    assert_eq!(block, [n as u8; BLOCK as usize], "block {n} of {end}");
                }
            }
            data.stop();
            other.join().unwrap().unwrap();
        });
    }

    #[test]
    fn the_second_writer_does_chores_once_for_each_time_it_is_asked_and_data_first() {
        let (data, device) = (DirectWrites::default(), SimDevice::default());
        let end = data.put(pieces(0..2));
        data.request_chores();
        let mut left = 3;
        let chores = || {
            assert!(data.lock().all_written(end));
            left -= 1;
            match left {
                0 => data.stop(),
                _ => data.request_chores(),
            }
        };
        data.write_all(&device, chores).unwrap();
        assert_eq!(left, 0);
        data.lock().stopping = false;
        data.request_chores();
        data.write_all(&device, || data.fail()).unwrap();
    }

    #[test]
    fn who_waits_for_the_other_writer_is_told_that_it_failed() {
        let data = DirectWrites::default();
        let end = data.put(pieces(0..1));
        let taken = data.lock().take();
        assert!(taken.is_some());
        std::thread::scope(|scope| {
            let waits = scope.spawn(|| data.write_before(end, &SimDevice::default()));
            data.fail();
            assert_matches!(waits.join().unwrap(), Err(None));
        });
    }
}
