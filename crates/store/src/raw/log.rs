//! The log's part of a device.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::device::BlockDevice;

/// Each batch is written through to stable storage where the device supports it. A sync of a device that has data as well
/// would also write all data that waits in the page cache, and commits would wait for it.
#[derive(Debug)]
pub struct LogDevice {
    below: Arc<dyn BlockDevice>,
    start: u64,
    len: u64,
    /// At first because of what another process may have written.
    needs_sync: AtomicBool,
}

impl LogDevice {
    pub fn new(below: Arc<dyn BlockDevice>, start: u64, len: u64) -> Self {
        Self { below, start, len, needs_sync: AtomicBool::new(true) }
    }

    fn place(&self, off: u64, len: usize) -> io::Result<u64> {
        match off + len as u64 <= self.len {
            true => Ok(self.start + off),
            false => Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("the log has only {} bytes", self.len))),
        }
    }
}

impl BlockDevice for LogDevice {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.below.read_at(self.place(off, buf.len())?, buf)
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.needs_sync.store(true, Ordering::Relaxed);
        self.below.write_at(self.place(off, data.len())?, data)
    }

    fn write_direct_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        if !self.below.write_through_at(self.place(off, data.len())?, data)? {
            self.needs_sync.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn drop_cached(&self, off: u64, len: u64) {
        if let Ok(at) = self.place(off, len as usize) {
            self.below.drop_cached(at, len);
        }
    }

    fn sync(&self) -> io::Result<()> {
        if self.needs_sync.swap(false, Ordering::Relaxed) { self.below.sync() } else { Ok(()) }
    }

    fn len(&self) -> u64 {
        self.len
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the size of the log is fixed"))
    }
}
