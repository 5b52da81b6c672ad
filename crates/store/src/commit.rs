//! Commits transactions, and makes checkpoints.
//!
//! The order on which the crash safety of the format rests:
//!
//! ```text
//! commit      large data → sync block → log record → sync log → report
//! deferred    small data to its final place, some time after its log record
//! checkpoint  all its transactions committed, their data in place → sync block → rows and mark, atomically
//!             → free blocks → trim log
//! ```

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::alloc::{Phys, Run};
use crate::backlog::Backlog;
use crate::device::{BlockDevice, Layout};
use crate::direct_writes::{DirectWrites, Seq};
use crate::discard;
use crate::kv::Table;
use crate::onode::BLOCK;
use crate::overlay::Overlay;
use crate::pace::Pace;
use crate::record::{Piece, Record};
use crate::state::Shared;
use crate::wal::{LogFile, Wal};

/// How often to look for an event that nobody announces.
const POLL: Duration = Duration::from_millis(5);
/// The maximum size of a batch in bytes, unless a single record is larger.
const BATCH_MAX: usize = 4 << 20;
/// The same for one in [`Queue::spent`].
const SPENT_MAX: usize = 64 << 10;

/// The commit thread writes deferred data itself when this many times [`Options::deferred_bytes`](crate::Options) have
/// piled up.
const DEFERRED_MAX: usize = 8;

/// Adjacent small data that will not be read soon bypasses the page cache from this size on. Each such write waits for the
/// disk, which would take too long for scattered blocks.
const UNCACHED_MIN: usize = 128 << 10;

/// How many runs of blocks a checkpoint frees while reads and writes wait.
const FREED_TOGETHER: usize = 4096;

/// A submitted transaction.
#[derive(Debug)]
pub struct Queued {
    /// `None` if nobody waits for it.
    pub token: Option<u64>,
    pub record: Record,
    /// Where its large data goes, …
    pub direct: Vec<Phys>,
    /// … and the position in [`DirectWrites`] up to which that must be written first.
    pub data_end: Seq,
    /// See [`OldData::Damaged`](crate::stage::OldData::Damaged).
    pub found_damage: bool,
}

#[derive(Debug, Default)]
pub struct Queue {
    items: VecDeque<Queued>,
    /// How many of them may be committed now.
    ready: usize,
    /// The commit thread is waiting to be notified.
    asleep: bool,
    stopping: bool,
    /// Nothing more will be committed.
    ended: bool,
    /// The last committed transaction. Its data is in place or in `deferred`.
    committed_txn: u64,
    /// Small batches that were committed, without their data. The submitting thread frees them, and can use their memory again.
    spent: Vec<Queued>,
}

/// Small data that is in the log but not yet in its final place.
///
/// It is gathered because successive commits often write adjacent blocks, and one large write costs a third of many
/// small ones. Until then reads find it in `Shared::pending`; after a crash, replay writes it.
#[derive(Debug, Default)]
struct Deferred {
    pieces: Vec<Piece>,
    bytes: usize,
}

#[derive(Debug)]
pub struct Committer {
    pub shared: Arc<Shared>,
    backlog: Arc<Backlog>,
    queue: Mutex<Queue>,
    /// Signals that something was queued, or that the store is stopping.
    queued: Condvar,
    direct_writes: DirectWrites,
    wal: Mutex<Wal>,
    log_file: Arc<LogFile>,
    deferred: Mutex<Deferred>,
    /// Held while deferred pieces are written, so that whoever holds it and finds none knows that all have been
    /// written. Locked before `deferred`.
    writing_deferred: Mutex<()>,
    /// Signals that an overlay was frozen, committed or checkpointed, or that the store is stopping.
    progressed: Condvar,
    /// Counts these signals, so that none is missed between checking a condition and waiting.
    progress_count: Mutex<u64>,
    pace: Mutex<Pace>,
    /// Without threads: what was committed to make room, and is reported by the next [`Self::step`].
    unreported: Mutex<Vec<u64>>,
    /// [`Layout::is_fragmented`], as of the last step of tidying.
    was_fragmented: AtomicBool,
    /// How often the checkpoint thread has found nothing to tidy.
    tidy_ends: AtomicU64,
}

/// A durable batch.
#[derive(Debug, Default)]
pub struct Committed {
    pub tokens: Vec<u64>,
}

/// What a record takes in the log at most: a batch adds up to 128 bytes.
pub fn log_bytes(record: &Record) -> u64 {
    record.len() as u64 + 128
}

fn body_len(batch: &[Queued]) -> usize {
    batch.iter().map(|q| q.record.len()).sum()
}

/// Writes pieces, sorted by block; adjacent ones with a single write.
fn write_small(device: &dyn BlockDevice, pieces: &[Piece]) -> std::io::Result<()> {
    for row in pieces.chunk_by(|a, b| a.phys + a.blocks == b.phys && a.cached == b.cached) {
        if let [piece] = row {
            piece.write_to(device)?;
            continue;
        }
        let at = row[0].phys * BLOCK;
        let len: usize = row.iter().map(|piece| (piece.blocks * BLOCK) as usize).sum();
        let parts: Vec<_> = row.iter().flat_map(padded).collect();
        if row[0].cached || len < UNCACHED_MIN {
            device.write_parts_at(at, &parts)?;
        } else {
            device.write_direct_parts_at(at, &parts)?;
        }
    }
    Ok(())
}

/// The data of a piece, and the zeros that fill its blocks.
fn padded(piece: &Piece) -> impl Iterator<Item = &[u8]> {
    static ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
    let end = (piece.blocks * BLOCK) as usize;
    let zeros = (piece.data.len()..end).step_by(ZEROS.len()).map(move |at| &ZEROS[..ZEROS.len().min(end - at)]);
    std::iter::once(&piece.data[..]).chain(zeros)
}

fn locked<T>(m: &Mutex<T>) -> MutexGuard<'_, T> {
    m.lock().unwrap_or_else(|p| p.into_inner())
}

impl Committer {
    pub fn new(shared: Arc<Shared>, wal: Wal) -> Self {
        let committed_txn = wal.next_txn() - 1;
        let backlog = shared.read_state().backlog.clone();
        Self {
            shared,
            backlog,
            queue: Mutex::new(Queue { committed_txn, ..Queue::default() }),
            queued: Condvar::new(),
            direct_writes: DirectWrites::default(),
            log_file: wal.file(),
            wal: Mutex::new(wal),
            deferred: Mutex::default(),
            writing_deferred: Mutex::default(),
            progressed: Condvar::new(),
            progress_count: Mutex::new(0),
            pace: Mutex::default(),
            unreported: Mutex::default(),
            was_fragmented: AtomicBool::new(false),
            tidy_ends: AtomicU64::new(0),
        }
    }

    /// Must be called in the order of transaction numbers. The transaction is committed after the next
    /// [`Self::release`].
    pub fn enqueue(&self, token: Option<u64>, record: Record, direct: Vec<Piece>, found_damage: bool) {
        let places = direct.iter().map(|p| p.phys).collect();
        let data_end = self.direct_writes.put(direct);
        locked(&self.queue).items.push_back(Queued { token, record, direct: places, data_end, found_damage });
    }

    /// How many transactions without a token wait for their commit to begin.
    pub fn queued_without_token(&self) -> usize {
        locked(&self.queue).items.iter().filter(|q| q.token.is_none()).count()
    }

    /// Allows everything queued to be committed, as one batch if it fits.
    pub fn release(&self) {
        let mut queue = locked(&self.queue);
        queue.ready = queue.items.len();
        queue.spent.clear();
        // Notifying costs a system call.
        let wake = queue.ready > 0 && std::mem::take(&mut queue.asleep);
        drop(queue);
        if wake {
            self.queued.notify_one();
        }
    }

    pub fn fail(&self, what: &str, e: impl std::fmt::Display) -> String {
        let why = format!("{}: {what}: {e}", self.shared.disk);
        let _ = self.shared.failed.set(why.clone());
        self.direct_writes.fail();
        self.notify_progress();
        why
    }

    fn data_failed(&self, e: Option<std::io::Error>) -> String {
        match (e, self.shared.failed.get()) {
            (None, Some(why)) => why.clone(),
            (e, _) => self.fail("data cannot be written", e.unwrap_or_else(|| std::io::Error::other("unknown"))),
        }
    }

    fn failed(&self) -> bool {
        self.shared.failed.get().is_some()
    }

    fn notify_progress(&self) {
        *locked(&self.progress_count) += 1;
        self.progressed.notify_all();
    }

    fn progress_count(&self) -> u64 {
        *locked(&self.progress_count)
    }

    /// Waits for a signal after number `seen`, for at most a second.
    fn wait_for_progress(&self, seen: u64) {
        self.wait_for_progress_within(seen, Duration::from_secs(1));
    }

    fn wait_for_progress_within(&self, seen: u64, limit: Duration) {
        let count = locked(&self.progress_count);
        let _ = self.progressed.wait_timeout_while(count, limit, |now| *now == seen);
    }

    pub fn stop(&self) {
        {
            let mut queue = locked(&self.queue);
            queue.stopping = true;
            queue.ready = queue.items.len();
        }
        self.direct_writes.stop();
        self.queued.notify_all();
        self.notify_progress();
    }

    fn ended(&self) -> bool {
        locked(&self.queue).ended
    }

    /// Takes the next batch from the queue.
    fn take(&self, queue: &mut Queue) -> Vec<Queued> {
        let max = BATCH_MAX.min(self.shared.batch_max());
        let mut bytes = 0;
        let mut batch = Vec::new();
        while let Some(item) = queue.items.front().filter(|_| batch.len() < queue.ready) {
            bytes += item.record.len();
            if !batch.is_empty() && bytes > max {
                break;
            }
            batch.extend(queue.items.pop_front());
        }
        queue.ready -= batch.len();
        batch
    }

    /// Makes a batch durable and reports it at once. Returns the size of all deferred data.
    fn commit(&self, mut batch: Vec<Queued>, report: &mut dyn FnMut(Committed)) -> Result<usize, String> {
        if batch.iter().any(|q| !q.direct.is_empty() || q.found_damage) {
            let block = &*self.shared.devices.block;
            let end = batch.last().map_or(0, |q| q.data_end);
            self.direct_writes.write_before(end, block).map_err(|e| self.data_failed(e))?;
            block.sync().map_err(|e| self.fail("data cannot be synced", e))?;
            self.mark_written(batch.iter().flat_map(|q| q.direct.iter().copied()));
        }
        let last_txn = {
            let mut wal = locked(&self.wal);
            let records: Vec<_> = batch.iter().map(|q| &q.record).collect();
            wal.append(&records).map_err(|e| self.fail("the log cannot be written", e))?;
            wal.next_txn() - 1
        };
        self.shared.devices.wal.sync().map_err(|e| self.fail("the log cannot be synced", e))?;
        report(Committed { tokens: batch.iter().filter_map(|q| q.token).collect() });
        let bytes = {
            let mut deferred = locked(&self.deferred);
            for piece in batch.iter_mut().flat_map(|q| q.record.pieces.drain(..)) {
                deferred.bytes += piece.blocks as usize * BLOCK as usize;
                deferred.pieces.push(piece);
            }
            deferred.bytes
        };
        let mut queue = locked(&self.queue);
        queue.committed_txn = last_txn;
        if queue.spent.is_empty() && body_len(&batch) <= SPENT_MAX {
            queue.spent.append(&mut batch);
        }
        Ok(bytes)
    }

    /// Writes committed small data to its final place.
    fn write_deferred(&self) -> Result<(), String> {
        // Another thread may have taken pieces that it could not write. A checkpoint without them would lose them.
        let _writing =
            self.writing_deferred.lock().map_err(|_| self.fail("data cannot be written", "a thread panicked"))?;
        if let Some(why) = self.shared.failed.get() {
            return Err(why.clone());
        }
        let Deferred { mut pieces, .. } = std::mem::take(&mut *locked(&self.deferred));
        pieces.sort_unstable_by_key(|p| p.phys);
        let block = &*self.shared.devices.block;
        write_small(block, &pieces).map_err(|e| self.fail("data cannot be written", e))?;
        // Otherwise the sync of the next checkpoint writes all of it at once, and commits wait for the disk.
        if let (Some(first), Some(last)) = (pieces.first(), pieces.last()) {
            block.start_writing_out(first.phys * BLOCK, (last.phys + last.blocks - first.phys) * BLOCK);
        }
        // Borrowed, so that their data is not freed under the lock that every submit needs.
        self.mark_written(pieces.iter().map(|p| p.phys));
        Ok(())
    }

    /// Whether this much deferred data is worth a write.
    fn is_worth_writing(&self, bytes: usize) -> bool {
        bytes >= self.shared.options.deferred_bytes
    }

    /// These pieces are now in their final place, where reads find them.
    fn mark_written(&self, pieces: impl Iterator<Item = Phys>) {
        let mut pending = self.shared.lock_pending();
        pieces.for_each(|phys| drop(pending.remove(&phys)));
    }

    fn has_space(&self, batch: &[Queued]) -> bool {
        locked(&self.wal).has_space(body_len(batch))
    }

    /// Whether the log file would have to grow for this batch although the file system is low on space.
    fn log_would_grow(&self, batch: &[Queued]) -> bool {
        let is_low = self.shared.is_low_on_space();
        self.log_file.set_fixed_len(is_low);
        if !is_low {
            return false;
        }
        // What waits, and what the active overlay still takes before it is frozen.
        let waiting: u64 = locked(&self.queue).items.iter().map(|q| log_bytes(&q.record)).sum();
        let mut wal = locked(&self.wal);
        wal.set_to_come(waiting + self.shared.freeze_bytes() + self.shared.record_max() as u64);
        let (grows, goes_round) = (wal.would_grow(body_len(batch)), wal.would_go_round(body_len(batch)));
        drop(wal);
        if goes_round {
            // The overlay must not outgrow what is left of the log, even if the file system has space again by then.
            self.shared.write_state().freeze();
        }
        grows
    }

    fn oldest_frozen(&self) -> Option<Arc<Overlay>> {
        self.shared.read_state().layers.frozen.front().cloned()
    }

    fn check_not_taken_over(&self) -> Result<(), String> {
        let Layout::Raw(segments) = &self.shared.devices.layout else { return Ok(()) };
        segments.check_not_taken_over().map_err(|e| self.fail("the store cannot be used", e))
    }

    /// Checkpoints the oldest frozen overlay; `false` if there is none, or it is not committed yet.
    fn checkpoint(&self) -> Result<bool, String> {
        let Some(overlay) = self.oldest_frozen() else { return Ok(false) };
        if self.committed_txn() < overlay.last_txn {
            return Ok(false);
        }
        self.check_not_taken_over()?;
        self.write_deferred()?;
        self.shared.devices.block.sync().map_err(|e| self.fail("data cannot be synced", e))?;
        let mark = locked(&self.wal).mark_after(overlay.last_txn, overlay.next_id);
        let base = self.shared.read_state().layers.base.clone();
        base.apply(&overlay, mark).map_err(|e| self.fail("a checkpoint failed", e))?;
        // Before the overlay is gone: a full log without a frozen overlay would be a failure.
        locked(&self.wal).trim(mark);
        self.free_blocks(&overlay.freed);
        {
            // Outside the lock, since it takes longer the more metadata there is.
            let mut refresh = base.prepare_refresh();
            let mut state = self.shared.write_state();
            refresh().map_err(|e| self.fail("a checkpoint cannot be read", e))?;
            state.layers.frozen.pop_front();
            state.backlog.pop();
            state.layers.base_ids = overlay.next_id;
            state.check();
            if cfg!(debug_assertions) {
                state.check_slowly();
            }
        }
        self.notify_progress();
        self.shared.divide_cache();
        Ok(true)
    }

    /// Makes the blocks available that a durable checkpoint has released. After the deletion of fragmented objects there
    /// are a million runs, so the state is locked for a part of them at a time.
    fn free_blocks(&self, runs: &[Run]) {
        for part in runs.chunks(FREED_TOGETHER) {
            // Neighbours are faster to free, and whoever waits for the lock gets it meanwhile.
            let mut part = part.to_vec();
            part.sort_unstable();
            {
                let mut state = self.shared.write_state();
                self.shared.recently_freed.note(&part);
                state.pending_free -= part.iter().map(|(_, n)| n).sum::<u64>();
                let mut alloc = state.alloc.lock();
                part.iter().for_each(|run| alloc.free(*run));
                if self.shared.devices.layout.is_raw() {
                    crate::raw::claim_probed_blocks(&mut alloc);
                }
            }
            self.shared.devices.layout.note_freed(&part);
        }
    }

    /// See [`crate::Store::compact`].
    pub fn request_compaction(&self) {
        self.shared.write_state().freeze();
        self.shared.compaction.request(self.next_txn());
        self.notify_progress();
    }

    /// Takes a step of [`crate::kv::KvBase::tidy`], or else moves metadata back to its own device.
    fn tidy(&self) -> Result<bool, String> {
        let base = self.shared.read_state().layers.base.clone();
        if self.shared.compaction.begins(|| self.oldest_frozen().map(|overlay| overlay.last_txn)) {
            // Other steps follow a checkpoint, which has checked that.
            self.check_not_taken_over()?;
            base.request_compaction();
        }
        let layout = &self.shared.devices.layout;
        let is_fragmented = layout.is_fragmented();
        // No write is admitted that would continue the merges, and nothing counts the rows that others have replaced.
        if !self.was_fragmented.swap(is_fragmented, Ordering::Relaxed) && is_fragmented {
            tracing::warn!(
                "free space is too fragmented for metadata to grow: the OSD counts as full, and compacts it"
            );
            base.request_compaction();
        }
        let gain_min = [self.shared.shortage(), self.shared.spillover()].into_iter().flatten().min();
        let tidied = base.tidy(gain_min).map_err(|e| self.fail("metadata cannot be merged", e))?;
        if tidied {
            base.refresh().map_err(|e| self.fail("a checkpoint cannot be read", e))?;
            return Ok(true);
        }
        let moved = layout.move_metadata_back().map_err(|e| self.fail("metadata cannot be moved to `block.db`", e))?;
        if !moved && !base.tidying_awaits_readers() {
            self.shared.compaction.end();
        }
        Ok(moved)
    }

    /// Removed metadata frees no space before its checkpoint, and no write may be admitted that would lead to one.
    /// `next_txn` is the number that the next transaction had a moment ago.
    fn freeze_if_short_of_space(&self, next_txn: u64) {
        let is_nearly_full = self.shared.shortage().is_some();
        if is_nearly_full || self.shared.spillover().is_some() {
            let may_refuse_writes = is_nearly_full && self.shared.is_close_to_full();
            let mut state = self.shared.write_state();
            let is_idle = state.next_txn == next_txn;
            let has_drops = state.layers.active.drops(Table::Omap).next().is_some();
            // A spillover may last for good, so it must not cost a busy store more checkpoints.
            if has_drops && (is_idle || is_nearly_full) || is_idle && may_refuse_writes {
                state.freeze();
            }
        }
    }

    fn next_txn(&self) -> u64 {
        self.shared.read_state().next_txn
    }

    // Without threads.

    /// If nothing is queued, does what the checkpoint thread does when it is idle.
    pub fn idle_step(&self) -> Result<(), String> {
        if locked(&self.queue).items.is_empty() && !self.failed() {
            self.shared.check_for_snapshots();
            self.freeze_if_short_of_space(self.next_txn());
            while self.checkpoint()? || self.tidy()? {}
        }
        Ok(())
    }

    /// Commits everything queued, and makes the checkpoints that are due.
    pub fn step(&self) -> Result<Committed, String> {
        let mut done = Committed { tokens: std::mem::take(&mut locked(&self.unreported)) };
        self.release();
        while self.commit_next(&mut done.tokens)? {}
        Ok(done)
    }

    /// The same for the next batch that is released, whose tokens it adds; `false` if there is none.
    pub fn commit_next(&self, tokens: &mut Vec<u64>) -> Result<bool, String> {
        if let Some(why) = self.shared.failed.get() {
            return Err(why.clone());
        }
        let batch = self.take(&mut locked(&self.queue));
        if batch.is_empty() {
            return Ok(false);
        }
        while self.log_would_grow(&batch) || !self.has_space(&batch) {
            if self.checkpoint()? {
                continue;
            }
            if self.has_space(&batch) {
                break;
            } else {
                return Err(self.fail("the log is full", "nothing in it can be checkpointed"));
            }
        }
        let deferred = self.commit(batch, &mut |c| tokens.extend(c.tokens))?;
        if self.is_worth_writing(deferred) {
            self.write_deferred()?;
        }
        if self.shared.options.discard {
            self.shared.freeze_if_much_was_deleted();
        }
        while self.checkpoint()? {}
        self.shared.discard_all(&|| false);
        Ok(true)
    }

    /// Checkpoints everything. The queue must be empty.
    pub fn flush(&self) -> Result<(), String> {
        self.shared.write_state().freeze();
        while self.checkpoint()? {}
        Ok(())
    }

    // With threads.

    /// Runs the commit thread until the store stops or fails.
    pub fn commit_loop(&self, report: &mut dyn FnMut(Committed)) -> Result<(), String> {
        let ended = self.commit_all(report);
        locked(&self.queue).ended = true;
        self.notify_progress();
        ended
    }

    fn commit_all(&self, report: &mut dyn FnMut(Committed)) -> Result<(), String> {
        let mut announced = None;
        loop {
            let batch = {
                let mut queue = locked(&self.queue);
                while queue.ready == 0 {
                    if queue.stopping {
                        return Ok(());
                    }
                    queue.asleep = true;
                    queue = self.queued.wait(queue).unwrap_or_else(|p| p.into_inner());
                }
                queue.asleep = false;
                self.take(&mut queue)
            };
            self.wait_for_space(&batch)?;
            let deferred = self.commit(batch, report)?;
            if self.is_worth_writing(deferred / DEFERRED_MAX) {
                self.write_deferred()?;
            } else if self.is_worth_writing(deferred) || locked(&self.wal).wanted_len().is_some() {
                self.direct_writes.request_chores();
            }
            // Once for each overlay, not after each commit during its checkpoint: notifying costs a system call.
            let ready = self.ready_for_checkpoint();
            if ready > announced {
                announced = ready;
                self.notify_progress();
            }
        }
    }

    /// Runs the second writer of large data until the store stops or fails. It also writes deferred data and extends
    /// the log file, so that commits need not wait for either.
    pub fn data_loop(&self) -> Result<(), String> {
        // An error ends the store, and this thread with it.
        let mut chores = Ok(());
        let written = self.direct_writes.write_all(&*self.shared.devices.block, || chores = self.run_chores());
        written.map_err(|e| self.data_failed(Some(e)))?;
        chores
    }

    fn run_chores(&self) -> Result<(), String> {
        let deferred = locked(&self.deferred).bytes;
        if self.is_worth_writing(deferred) {
            self.write_deferred()?;
        }
        let wanted = locked(&self.wal).wanted_len();
        if let Some(len) = wanted {
            self.log_file.extend_to(len).map_err(|e| self.fail("the log cannot be written", e))?;
        }
        Ok(())
    }

    /// Delays commits as the log fills up, so that they rarely have to stop; waits while it is full.
    fn wait_for_space(&self, batch: &[Queued]) -> Result<(), String> {
        self.keep_pace(batch);
        loop {
            let seen = self.progress_count();
            if let Some(why) = self.shared.failed.get() {
                return Err(why.clone());
            }
            // Asked first: if a checkpoint ended in between, the log would go round without `log_would_grow` having seen it.
            let can_checkpoint = self.can_checkpoint();
            let lags = self.backlog.is_too_long(self.committed_txn());
            if lags || self.log_would_grow(batch) && (can_checkpoint || self.can_checkpoint()) {
                self.wait_for_progress(seen);
                continue;
            }
            if self.has_space(batch) {
                return Ok(());
            }
            if self.oldest_frozen().is_none() && !self.has_space(batch) {
                return Err(self.fail("the log is full", "nothing in it can be checkpointed"));
            }
            self.wait_for_progress(seen);
        }
    }

    fn keep_pace(&self, batch: &[Queued]) {
        let (used, ring) = (locked(&self.wal).used(), self.shared.wal_ring);
        if used <= ring / 2 {
            return;
        }
        let seen = self.progress_count();
        if self.can_checkpoint() {
            let delay = locked(&self.pace).delay(Instant::now(), body_len(batch) as u64, used, ring);
            self.wait_for_progress_within(seen, delay);
        }
    }

    /// Whether a checkpoint is running, or could run without another commit.
    fn can_checkpoint(&self) -> bool {
        self.ready_for_checkpoint().is_some()
    }

    /// The last transaction of the newest frozen overlay that is committed as a whole.
    fn ready_for_checkpoint(&self) -> Option<u64> {
        self.backlog.ready(self.committed_txn())
    }

    fn committed_txn(&self) -> u64 {
        locked(&self.queue).committed_txn
    }

    /// Runs the checkpoint thread until the commit thread, which may be waiting for it, has ended, or the store fails.
    pub fn checkpoint_loop(&self) -> Result<(), String> {
        let (mut next_check, mut has_changed) = (Instant::now(), true);
        loop {
            let seen = self.progress_count();
            self.shared.devices.volume.count_sharers();
            self.shared.devices.volume.refill();
            if std::mem::replace(&mut has_changed, true) {
                self.shared.measure_omaps();
            }
            let now = Instant::now();
            if now >= next_check {
                self.shared.check_for_snapshots();
                // It can be slow on a file system with many snapshots.
                next_check = now + 100 * now.elapsed();
            }
            if let Layout::Raw(segments) = &self.shared.devices.layout {
                segments.check_sizes().map_err(|e| self.fail("a device cannot be used", e))?;
            }
            if self.can_checkpoint() {
                locked(&self.pace).checkpoint_begins(Instant::now());
                self.checkpoint()?;
                locked(&self.pace).checkpoint_ends(Instant::now());
                continue;
            }
            if self.ended() || self.failed() {
                return Ok(());
            }
            if self.tidy()? {
                continue;
            }
            has_changed = false;
            let base = self.shared.read_state().layers.base.clone();
            if base.tidying_awaits_readers() {
                self.wait_for_progress_within(seen, POLL);
                continue;
            }
            self.tidy_ends.fetch_add(1, Ordering::Relaxed);
            let next_txn = self.next_txn();
            self.wait_for_progress(seen);
            if self.progress_count() == seen {
                self.freeze_if_short_of_space(next_txn);
            }
        }
    }

    /// Discards free space, until the store stops or fails.
    pub fn discard_loop(&self) -> Result<(), String> {
        /// The kernel holds up reads and writes through the page cache during a discard, so a longer rest follows each.
        const REST_FACTOR: u32 = 9;
        /// A discard that takes minutes has waited for a volume that was away.
        const REST_MAX: Duration = Duration::from_mins(1);
        let (shared, mut checked, mut aged) = (&self.shared, Instant::now(), Instant::now());
        loop {
            if checked.elapsed() >= discard::PERIOD {
                checked = Instant::now();
                shared.freeze_if_much_was_deleted();
                if checked >= aged + shared.discard_period() {
                    shared.age_discards();
                    aged = checked;
                }
            }
            let start = Instant::now();
            let goes_on = shared.discard_next();
            // Also after one that has failed, which may have taken long.
            let rested = Instant::now() + (start.elapsed() * REST_FACTOR).min(REST_MAX);
            let until = if goes_on { rested } else { rested.max(checked + discard::PERIOD) };
            if !self.rest_until(until) {
                return Ok(());
            }
        }
    }

    /// Sleeps; `false` as soon as the store has stopped or failed.
    fn rest_until(&self, until: Instant) -> bool {
        loop {
            let seen = self.progress_count();
            if self.ended() || self.failed() {
                return false;
            }
            let Some(left) = until.checked_duration_since(Instant::now()) else { return true };
            self.wait_for_progress_within(seen, left);
        }
    }

    /// Waits for checkpoints, so that freed blocks become available. Called by the submitting thread when the disk is
    /// nearly full. Ends early if `gives_up`.
    pub fn reclaim(&self, threads: bool, gives_up: &dyn Fn() -> bool) -> Result<(), String> {
        if !threads {
            let done = self.step()?;
            locked(&self.unreported).extend(done.tokens);
            return self.flush();
        }
        self.release();
        self.shared.write_state().freeze();
        loop {
            let seen = self.progress_count();
            if self.oldest_frozen().is_none() || self.failed() || gives_up() {
                return Ok(());
            }
            self.notify_progress();
            self.wait_for_progress(seen + 1);
        }
    }

    /// After [`Self::reclaim`]: waits for merges as long as they are `needed`, and get anywhere.
    pub fn await_merges(&self, threads: bool, needed: &dyn Fn() -> bool) -> Result<(), String> {
        if !threads {
            while needed() && self.tidy()? {}
            return Ok(());
        }
        let ends = self.tidy_ends.load(Ordering::Relaxed);
        while needed() && self.tidy_ends.load(Ordering::Relaxed) == ends && !self.failed() {
            self.notify_progress();
            self.wait_for_progress_within(self.progress_count(), POLL);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// Records the first block, the number of blocks, and whether it is direct, of each write.
    #[derive(Debug, Default)]
    struct Recorder(Mutex<Vec<(u64, u64, bool)>>);

    impl Recorder {
        fn record(&self, off: u64, data: &[u8], is_direct: bool) -> io::Result<()> {
            locked(&self.0).push((off / BLOCK, data.len() as u64 / BLOCK, is_direct));
            Ok(())
        }
    }

    impl BlockDevice for Recorder {
        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
            unreachable!()
        }
        fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
            self.record(off, data, false)
        }
        fn write_direct_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
            self.record(off, data, true)
        }
        fn sync(&self) -> io::Result<()> {
            unreachable!()
        }
        fn len(&self) -> u64 {
            unreachable!()
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }
    }

    #[test]
    fn a_piece_is_padded_with_zeros_to_the_end_of_its_blocks() {
        for len in [0, 100, 4096, 5000, 3 * 4096] {
            let mut expected = vec![1_u8; len];
            let piece = Piece { phys: 1, blocks: 3, data: expected.clone().into(), cached: true };
            expected.resize(3 * 4096, 0);
            assert_eq!(padded(&piece).collect::<Vec<_>>().concat(), expected);
        }
    }

    #[test]
    fn small_data_bypasses_the_page_cache_only_if_much_of_it_is_adjacent_and_not_read_soon() {
        let pieces = [(1..51, true), (51..101, false), (200..210, false)].into_iter().flat_map(|(blocks, cached)| {
            blocks.map(move |phys| Piece { phys, blocks: 1, data: vec![1; 100].into(), cached })
        });
        let device = Recorder::default();
        write_small(&device, &pieces.collect::<Vec<_>>()).unwrap();
        assert_eq!(*locked(&device.0), [(1, 50, false), (51, 50, true), (200, 10, false)]);
    }
}
