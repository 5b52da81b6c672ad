//! A device that remembers the checksums of its pages, for `redb`, which does not verify what it reads.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::crc::crc32c;
use crate::device::{BlockDevice, read_repeatedly};

const PAGE: usize = 4096;

/// A read fails unless each page is as it was first read, or last written.
///
/// Invariant: `sums` has the checksum of every page that was read or completely written since this was created, and 0 for
/// the others. A page is never read while it is written.
#[derive(Debug)]
pub struct PageSums {
    below: Arc<dyn BlockDevice>,
    sums: Mutex<Vec<u32>>,
}

impl PageSums {
    pub fn over(below: Arc<dyn BlockDevice>) -> Arc<dyn BlockDevice> {
        Arc::new(Self { below, sums: Mutex::default() })
    }

    fn sums(&self) -> MutexGuard<'_, Vec<u32>> {
        self.sums.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Remembers the pages that are new, and returns the first of the others that has changed.
    fn changed(&self, first: usize, pages: &[u8]) -> Option<usize> {
        (first..).zip(pages.as_chunks::<PAGE>().0).find_map(|(n, page)| {
            let found = crc32c(page).max(1);
            let mut sums = self.sums();
            if sums.len() <= n {
                sums.resize(n + 1, 0);
            }
            if sums[n] == 0 {
                sums[n] = found;
            }
            (sums[n] != found).then_some(n)
        })
    }

    fn forget(&self, off: u64, end: u64) {
        let mut sums = self.sums();
        let pages = off as usize / PAGE..(end as usize).div_ceil(PAGE).min(sums.len());
        if let Some(pages) = sums.get_mut(pages) {
            pages.fill(0);
        }
    }

    fn read_pages(&self, first: usize, pages: &mut [u8]) -> io::Result<()> {
        let (off, len) = ((first * PAGE) as u64, pages.len() as u64);
        let read = || {
            self.below.read_at(off, pages)?;
            let Some(page) = self.changed(first, pages) else { return Ok(()) };
            let text = format!("page {page} of `kv` has changed since it was written");
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        };
        read_repeatedly(read, || self.below.drop_cached(off, len))
    }
}

impl BlockDevice for PageSums {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        let (first, skipped) = (off as usize / PAGE, off as usize % PAGE);
        if skipped == 0 && buf.len().is_multiple_of(PAGE) {
            return self.read_pages(first, buf);
        }
        // The header is only a part of its page.
        let end = skipped + buf.len();
        let available = (self.len() as usize).saturating_sub(first * PAGE);
        let mut pages = vec![0; end.next_multiple_of(PAGE).min(available).max(end)];
        self.read_pages(first, &mut pages)?;
        buf.copy_from_slice(&pages[skipped..end]);
        Ok(())
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.forget(off, off + data.len() as u64);
        self.below.write_at(off, data)?;
        if off.is_multiple_of(PAGE as u64) {
            self.changed(off as usize / PAGE, data);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn len(&self) -> u64 {
        self.below.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.below.set_len(len)?;
        self.forget(len, u64::MAX);
        Ok(())
    }
}
