//! Small reads that wait for the disk without occupying a thread, through io_uring.
//!
//! A thread for each such read costs more than the read itself: waking it, and being woken by it. Where the kernel or a
//! container forbids io_uring, there is no [`RingReads`], and threads do it.
//!
//! As in [`crate::read`], the blocks are looked up under the lock of the state and read without it. If they may have been
//! reused meanwhile, the read has to be repeated in another way.

#![allow(unsafe_code, reason = "the kernel writes to a buffer after the call has returned")]

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;

use ::types::GHObject;
use bytes::Bytes;
use io_uring::{IoUring, opcode, types};
use os::Coll;

use crate::buffers::ReadBuffer;
use crate::kv::Wait;
use crate::onode::{BLOCK, Block};
use crate::read::{Plan, verify};
use crate::reader::Reader;
use crate::state::Shared;

/// How many reads may be in progress; a power of two.
const DEPTH: u32 = 256;
/// The largest read, in blocks.
const BLOCKS_MAX: usize = 16;

/// A read that was asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRequest {
    /// Chosen by the caller.
    pub token: u64,
    pub coll: Coll,
    pub oid: GHObject,
    pub off: u64,
    pub len: u64,
}

struct InProgress {
    request: ReadRequest,
    plan: Plan,
    /// The kernel writes to its spare capacity.
    buffer: ReadBuffer,
}

/// See the file's documentation.
pub struct RingReads {
    ring: IoUring,
    finished: OwnedFd,
    shared: Arc<Shared>,
    /// By the number that the kernel returns.
    in_progress: Vec<Option<InProgress>>,
    free: Vec<usize>,
    unsubmitted: bool,
}

impl std::fmt::Debug for RingReads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RingReads({} in progress)", DEPTH as usize - self.free.len())
    }
}

impl RingReads {
    /// # Errors
    /// The kernel has no io_uring, or forbids it.
    pub fn new(reader: &Reader) -> io::Result<Self> {
        // Without interrupting this thread for each one that finishes, where the kernel can.
        let ring = IoUring::builder().setup_coop_taskrun().build(DEPTH).or_else(|_| IoUring::new(DEPTH))?;
        // SAFETY: the call takes no pointers.
        let event = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
        if event < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just made, and nobody else has it.
        let finished = unsafe { OwnedFd::from_raw_fd(event) };
        ring.submitter().register_eventfd(finished.as_raw_fd())?;
        Ok(Self {
            ring,
            finished,
            shared: reader.shared.clone(),
            in_progress: (0..DEPTH).map(|_| None).collect(),
            free: (0..DEPTH as usize).collect(),
            unsubmitted: false,
        })
    }

    /// Signalled whenever a read has finished. It need not be read.
    ///
    /// # Errors
    /// Too many files are open.
    pub fn finished_event(&self) -> io::Result<OwnedFd> {
        self.finished.try_clone()
    }

    /// Begins a read, which the next [`Self::submit`] passes to the kernel. `false` if it has to be done in another way:
    /// it is too large, its data is not in one place or not on the disk, or too many are in progress.
    pub fn start(&mut self, request: &ReadRequest) -> bool {
        let Some(plan) = self.plan(request) else { return false };
        let [Block::Plain { phys, .. }, ..] = plan.blocks[..] else { return false };
        let Some(file) = self.shared.devices.block.file() else { return false };
        let Some(number) = self.free.pop() else { return false };
        let len = plan.blocks.len() * BLOCK as usize;
        let mut buffer = ReadBuffer::new(len);
        let to = buffer.buf.spare_capacity_mut();
        assert!(to.len() >= len, "the buffer has room for the read");
        let read = opcode::Read::new(types::Fd(file.as_raw_fd()), to.as_mut_ptr().cast(), len as u32)
            .offset(phys * BLOCK)
            .build()
            .user_data(number as u64);
        self.in_progress[number] = Some(InProgress { request: request.clone(), plan, buffer });
        // SAFETY: the buffer's memory stays where it is in `in_progress`, which drops it only after the kernel has reported
        // the read (`Drop` leaks what is left), and nobody else uses it until then. The file is open as long as `shared` is.
        let queued = unsafe { self.ring.submission().push(&read) };
        if queued.is_err() {
            self.in_progress[number] = None;
            self.free.push(number);
            return false;
        }
        self.unsubmitted = true;
        true
    }

    /// The blocks of a read that this can do: contiguous, not compressed, and all of them on the disk.
    fn plan(&self, request: &ReadRequest) -> Option<Plan> {
        if request.len > BLOCKS_MAX as u64 * BLOCK {
            return None;
        }
        let state = self.shared.read_state();
        let key = state.key_in(request.coll, &request.oid)?;
        let plan = self.shared.plan(&state, &key, request.off, request.len, Wait::No).ok()??;
        let [Block::Plain { phys: first, .. }, ..] = plan.blocks[..] else { return None };
        let mut places = plan.blocks.iter().zip(first..);
        let contiguous = places.all(|(block, at)| matches!(block, Block::Plain { phys, .. } if *phys == at));
        let end = first + plan.blocks.len() as u64;
        (plan.blocks.len() <= BLOCKS_MAX && contiguous && !self.shared.is_pending(first, end)).then_some(plan)
    }

    /// Passes everything that was started to the kernel.
    pub fn submit(&mut self) {
        if self.unsubmitted {
            // If the kernel is out of memory, it takes only some, and the next call tries again.
            let failed = self.ring.submit().is_err();
            self.unsubmitted = failed || !self.ring.submission().is_empty();
        }
    }

    /// The next read that has finished, with its data. `None` instead of the data: it has to be repeated in another way.
    pub fn next_finished(&mut self) -> Option<(ReadRequest, Option<Bytes>)> {
        let done = self.ring.completion().next()?;
        let number = done.user_data() as usize;
        let InProgress { request, plan, mut buffer } = self.in_progress[number].take()?;
        self.free.push(number);
        let len = plan.blocks.len() * BLOCK as usize;
        if usize::try_from(done.result()) != Ok(len) {
            return Some((request, None));
        }
        let start = buffer.buf.len();
        // SAFETY: the kernel has initialised `len` bytes after the old end, which are within the capacity.
        unsafe { buffer.buf.set_len(start + len) };
        let intact = !self.shared.may_be_reused(&plan) && verify(&plan.blocks, &buffer.buf[start..]).is_ok();
        Some((request, intact.then(|| plan.cut(&buffer.into_bytes()))))
    }
}

impl Drop for RingReads {
    fn drop(&mut self) {
        // The kernel may still write to these buffers.
        std::mem::forget(std::mem::take(&mut self.in_progress));
    }
}
