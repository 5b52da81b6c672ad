//! A region of transparent huge pages, from which buffers are handed out.
//!
//! A buffer gets the first place that is large enough, so that few pages are in use. Pages are kept while they are used again
//! and again: the kernel may have to move other memory to find one.
//!
//! Where the kernel has no huge pages, the region has ordinary ones, and still saves asking for new memory for each buffer.
//! [`HugePages`] never allocates.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

const PAGE: usize = 2 << 20;
/// More than an OSD holds of large writes at a time by default: its own clients' and those of two other primaries.
const PAGES: usize = 128;
/// Buffers consist of these.
const UNIT: usize = PAGE / UNITS_OF_PAGE;
const UNITS_OF_PAGE: usize = u32::BITS as usize;

#[derive(Debug)]
pub struct HugePages {
    /// The address of the first page. The region is never unmapped.
    start: usize,
    units: Mutex<Units>,
}

/// Which parts of the region are in use.
#[derive(Debug)]
struct Units {
    /// For each page, a bit for each unit that belongs to a buffer.
    taken: [u32; PAGES],
    /// A bit for each page that may take memory, …
    resident: u128,
    /// … and for each that was used since the last release.
    recent: u128,
}

/// Allows huge pages for this process, but not for its heap, of which `heap` is an address. mimalloc turns them off for the whole
/// process.
pub fn allow_outside(heap: *const u8) {
    /// Linux knows it since 6.18.
    const EXCEPT_ADVISED: usize = 1 << 1;
    // SAFETY: it changes no memory.
    let disable =
        |on: usize, flags: usize| unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, on, flags, 0_usize, 0_usize) };
    if disable(1, EXCEPT_ADVISED) == 0 {
        return;
    }
    // Older kernels may use them for everything. mimalloc's first mapping has room for a heap of 1 GiB.
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else { return };
    let Some(heap) = maps.lines().filter_map(mapping).find(|mapping| mapping.contains(&heap.addr())) else { return };
    // SAFETY: the advice changes no contents.
    unsafe { libc::madvise(std::ptr::without_provenance_mut(heap.start), heap.len(), libc::MADV_NOHUGEPAGE) };
    disable(0, 0);
}

/// The addresses in a line of `/proc/self/maps`.
fn mapping(line: &str) -> Option<Range<usize>> {
    let (start, end) = line.split_once(' ')?.0.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

impl HugePages {
    /// `None` if the kernel refuses.
    pub fn reserve() -> Option<Self> {
        let (len, flags) = ((PAGES + 1) * PAGE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE);
        // SAFETY: a new anonymous mapping at a place that the kernel chooses affects no other memory.
        let mapped = unsafe { libc::mmap(std::ptr::null_mut(), len, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0) };
        if mapped == libc::MAP_FAILED {
            return None;
        }
        // SAFETY: the advice changes no contents.
        unsafe { libc::madvise(mapped, len, libc::MADV_HUGEPAGE) };
        Some(Self { start: mapped.expose_provenance().next_multiple_of(PAGE), units: Mutex::new(Units::new()) })
    }

    fn lock(&self) -> MutexGuard<'_, Units> {
        self.units.lock().unwrap_or_else(|p| p.into_inner())
    }

    fn at(&self, offset: usize) -> *mut u8 {
        std::ptr::with_exposed_provenance_mut(self.start + offset)
    }

    /// A buffer with any contents; `None` if there is no space.
    pub fn alloc(&self, bytes: usize) -> Option<*mut u8> {
        self.lock().take(bytes.div_ceil(UNIT)).map(|first| self.at(first * UNIT))
    }

    pub fn contains(&self, buffer: *mut u8) -> bool {
        (self.start..self.start + PAGES * PAGE).contains(&buffer.addr())
    }

    /// # Safety
    /// [`Self::alloc`] has returned the buffer for this size, and it is no longer used.
    pub unsafe fn free(&self, buffer: *mut u8, bytes: usize) {
        let first = (buffer.addr() - self.start) / UNIT;
        self.lock().flip(first..first + bytes.div_ceil(UNIT));
    }

    /// Gives the pages back to the system that were not used since the last call.
    pub fn release_unused(&self) {
        let mut units = self.lock();
        let unused = units.take_unused();
        for page in (0..PAGES).filter(|page| unused >> page & 1 == 1) {
            // SAFETY: no buffer is in this page, and none is handed out while the lock is held.
            unsafe { libc::madvise(self.at(page * PAGE).cast(), PAGE, libc::MADV_DONTNEED) };
        }
    }
}

impl Units {
    fn new() -> Self {
        Self { taken: [0; PAGES], resident: 0, recent: 0 }
    }

    /// Takes the first `n` free units in a row; returns the first of them.
    fn take(&mut self, n: usize) -> Option<usize> {
        // All units in `first..end` are free.
        let (mut first, mut end) = (0, 0);
        while end - first < n {
            let place = end % UNITS_OF_PAGE;
            let rest = self.taken.get(end / UNITS_OF_PAGE)? >> place;
            if rest & 1 == 1 {
                end += rest.trailing_ones() as usize;
                first = end;
            } else {
                end += (rest.trailing_zeros() as usize).min(UNITS_OF_PAGE - place);
            }
        }
        self.flip(first..first + n);
        Some(first)
    }

    /// Marks free units as taken, or taken ones as free.
    fn flip(&mut self, units: Range<usize>) {
        for unit in units {
            self.taken[unit / UNITS_OF_PAGE] ^= 1 << (unit % UNITS_OF_PAGE);
            self.recent |= 1 << (unit / UNITS_OF_PAGE);
        }
        self.resident |= self.recent;
    }

    /// A bit for each page that has been empty since the last call, and takes memory.
    fn take_unused(&mut self) -> u128 {
        let in_use = self.taken.iter().rfold(0, |pages, units| pages << 1 | u128::from(*units != 0));
        let unused = self.resident & !in_use & !std::mem::take(&mut self.recent);
        self.resident &= !unused;
        unused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the kernel may use huge pages at this address.
    fn is_eligible(at: *const u8) -> bool {
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let mut lines = maps.lines().skip_while(|line| mapping(line).is_none_or(|range| !range.contains(&at.addr())));
        lines.find_map(|line| line.strip_prefix("THPeligible:")).unwrap().trim() == "1"
    }

    #[test]
    fn large_buffers_of_an_osd_get_huge_pages_and_its_heap_does_not() {
        let setting = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
        let has_huge_pages = setting.is_ok_and(|setting| !setting.contains("[never]"));
        crate::allocator::tune_allocator_for_osd();
        let are_eligible = [1 << 20, 100].map(|bytes| {
            let layout = std::alloc::Layout::array::<u8>(bytes).unwrap();
            // SAFETY: the layout is not empty.
            is_eligible(unsafe { std::alloc::GlobalAlloc::alloc(&crate::allocator::Allocator, layout) })
        });
        assert_eq!(are_eligible, [has_huge_pages, false]);
    }

    #[test]
    fn a_buffer_gets_the_first_place_that_a_plain_search_finds() {
        let (mut units, mut is_taken, mut buffers) = (Units::new(), [false; PAGES * UNITS_OF_PAGE], Vec::new());
        let (mut random, mut refused) = (1_u64, 0);
        for _ in 0..1500 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (n, choice) = (1 + (random >> 33) as usize % 70, (random >> 45) as usize);
            if choice % 3 == 0 && !buffers.is_empty() {
                let buffer: Range<usize> = buffers.swap_remove(choice % buffers.len());
                is_taken[buffer.clone()].fill(false);
                units.flip(buffer);
                continue;
            }
            let first = units.take(n);
            assert_eq!(first, is_taken.windows(n).position(|place| !place.contains(&true)));
            refused += usize::from(first.is_none());
            first.inspect(|first| is_taken[*first..first + n].fill(true));
            buffers.extend(first.map(|first| first..first + n));
        }
        assert!(refused > 10, "{refused}");
    }

    #[test]
    fn a_page_is_released_once_when_it_was_empty_for_a_whole_period() {
        let mut units = Units::new();
        assert_eq!([units.take(1), units.take(3 * UNITS_OF_PAGE)], [Some(0), Some(1)]);
        assert_eq!([units.take_unused(), units.take_unused()], [0, 0]);
        units.flip(1..1 + 3 * UNITS_OF_PAGE);
        assert_eq!([(); 3].map(|()| units.take_unused()), [0, 0b1110, 0]);
    }
}
