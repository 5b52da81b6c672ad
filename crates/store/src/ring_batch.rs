//! Reads many parts of a file at once through io_uring, and waits for all of them.

#![allow(unsafe_code, reason = "the kernel writes to a buffer after the call has returned")]

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;

use bytes::Bytes;
use io_uring::{IoUring, opcode, types};

use crate::aligned::ALIGN;
use crate::alloc::Run;
use crate::onode::BLOCK;

/// How many reads a thread can have in progress; a power of two.
const DEPTH: usize = 32;

thread_local! {
    /// `None` where the kernel or a container forbids io_uring. It has no reads in progress between calls.
    static RING: RefCell<Option<IoUring>> = RefCell::new(IoUring::new(DEPTH as u32).ok());
}

/// The data of these runs, one after the other, read `depth` at a time. `None` if they have to be read in another way.
///
/// # Errors
/// The disk cannot read one of them.
pub fn read(file: &File, runs: &[Run], depth: usize) -> io::Result<Option<Bytes>> {
    let len = runs.iter().map(|(_, n)| (n * BLOCK) as usize).sum::<usize>();
    // Aligned, for direct I/O.
    let mut buffer: Vec<u8> = Vec::with_capacity(len + ALIGN);
    let start = buffer.as_ptr().align_offset(ALIGN);
    buffer.resize(start, 0);
    for runs in runs.chunks(depth.clamp(1, DEPTH)) {
        if !RING.with_borrow_mut(|ring| append(ring, file, runs, &mut buffer))? {
            return Ok(None);
        }
    }
    Ok(Some(Bytes::from(buffer).slice(start..)))
}

/// Appends at most [`DEPTH`] runs to a buffer that has room for them, and returns whether it did.
fn append(slot: &mut Option<IoUring>, file: &File, runs: &[Run], buffer: &mut Vec<u8>) -> io::Result<bool> {
    let Some(ring) = slot else { return Ok(false) };
    let mut spare = buffer.spare_capacity_mut();
    let mut total = 0;
    let reads: Vec<_> = runs
        .iter()
        .map(|(first, n)| {
            let len = (n * BLOCK) as usize;
            let to = spare.split_off_mut(..len).expect("the buffer has room");
            total += len;
            let read = opcode::Read::new(types::Fd(file.as_raw_fd()), to.as_mut_ptr().cast(), len as u32);
            read.offset(first * BLOCK).build().user_data(len as u64)
        })
        .collect();
    // SAFETY: each read has its own part of the buffer's spare capacity. That is not touched or freed before all reads have
    // been reported, or else it is leaked. The file is borrowed as long.
    if unsafe { ring.submission().push_multiple(&reads) }.is_err() {
        return Ok(false);
    }
    while ring.completion().len() < reads.len() {
        if ring.submit_and_wait(reads.len()).is_err_and(|e| e.kind() != ErrorKind::Interrupted) {
            std::mem::forget(std::mem::take(buffer));
            *slot = None;
            return Ok(false);
        }
    }
    let failed: Vec<i32> =
        ring.completion().filter(|done| done.result() != done.user_data() as i32).map(|done| done.result()).collect();
    if let Some(errno) = failed.iter().map(|result| -result).find(|errno| is_of_disk(*errno)) {
        return Err(io::Error::from_raw_os_error(errno));
    }
    if failed.is_empty() {
        // SAFETY: the kernel has initialised all parts, which are the first `total` bytes of the spare capacity.
        unsafe { buffer.set_len(buffer.len() + total) };
    }
    Ok(failed.is_empty())
}

/// Other errors may come from the way of reading: the kernel is too old, or the file system rejects the alignment.
fn is_of_disk(errno: i32) -> bool {
    matches!(errno, libc::EIO | libc::ENODATA | libc::EILSEQ | libc::ETIMEDOUT)
}
