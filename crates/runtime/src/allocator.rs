//! The program's memory allocator: mimalloc, with two additions for OSDs. docs/PERFORMANCE.md has what each of them gains.
//!
//! - Large byte buffers are in huge pages, because their data goes to and from the disk directly. In ordinary pages, a MiB is
//!   256 pieces for the kernel to pin and for the disk to gather, more than many disks take in one request. Huge pages for the
//!   whole heap would take up to half as much memory again.
//! - The threads of event loops use small blocks again as soon as they have freed them. mimalloc first hands out the other
//!   free blocks of a page, which are no longer in the processor's cache.

#![allow(unsafe_code, reason = "an allocator has no safe interface")]

mod huge_pages;
mod thread_cache;

use std::alloc::{GlobalAlloc, Layout};
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::time::Duration;

use libmimalloc_sys::{
    mi_collect, mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc_aligned,
};

use self::huge_pages::HugePages;
use self::thread_cache::SizeClass;

/// The sizes of buffers that get huge pages.
const LARGE: RangeInclusive<usize> = 128 << 10..=32 << 20;
/// The alignment of all that `mi_malloc` returns for as many bytes or more. `mi_malloc_aligned` would take a larger block.
const ALIGN: usize = 16;
/// How often [`release_unused_memory`] should be called.
pub(crate) const RELEASE_EVERY: Duration = Duration::from_secs(5);

static HUGE_PAGES: OnceLock<HugePages> = OnceLock::new();

/// From now on, [`Allocator`] uses huge pages, and caches small blocks for the calling thread, which leak if it exits.
pub fn tune_allocator_for_osd() {
    thread_cache::enable();
    // SAFETY: the block is only used for its address.
    unsafe {
        let block = mi_malloc(ALIGN);
        huge_pages::allow_outside(block.cast());
        mi_free(block);
    }
    if let Some(pages) = HugePages::reserve() {
        let _ = HUGE_PAGES.set(pages);
    }
}

/// Caches small blocks for a further thread that lives as long as the daemon.
pub(crate) fn cache_small_blocks() {
    thread_cache::enable();
}

/// Gives the huge pages back to the system that were not used since the last call.
pub(crate) fn release_unused_memory() {
    HUGE_PAGES.get().inspect(|pages| pages.release_unused());
}

/// Gives the heap's free pages back to the system without the usual delay.
pub(crate) fn trim_heap() {
    // SAFETY: it touches no block that is in use.
    unsafe { mi_collect(true) };
}

/// Lets other threads have the calling thread's empty pages. Otherwise it keeps one for each size of block that it has used:
/// 6 MiB for those between 10 and 80 KiB alone.
pub(crate) fn release_thread_pages() {
    // SAFETY: it touches no block that is in use.
    unsafe { mi_collect(false) };
}

/// For `#[global_allocator]`.
#[derive(Debug)]
pub struct Allocator;

/// Where memory of a layout comes from, unless there is none; then it is mimalloc's.
#[derive(Clone, Copy)]
enum Source {
    /// It has the whole size of its class in any case.
    Cache(SizeClass),
    HugePages(&'static HugePages),
    Mimalloc,
}

impl Source {
    fn of(layout: Layout) -> Self {
        match SizeClass::of(layout.size()) {
            Some(class) if layout.align() <= ALIGN => Self::Cache(class),
            _ if layout.align() == 1 && LARGE.contains(&layout.size()) => {
                HUGE_PAGES.get().map_or(Self::Mimalloc, Self::HugePages)
            }
            _ => Self::Mimalloc,
        }
    }
}

// SAFETY: each block has at least the size and alignment that were asked for, and goes back to where it came from: its address
// tells whether it is in huge pages, and the cache only holds blocks of mimalloc.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: any size may be asked for.
        let malloc = |size| unsafe { mi_malloc(size) }.cast();
        match Source::of(layout) {
            Source::Cache(class) => thread_cache::take(class).unwrap_or_else(|| malloc(class.size)),
            Source::HugePages(pages) => pages.alloc(layout.size()).unwrap_or_else(|| malloc(layout.size())),
            Source::Mimalloc if layout.align() <= ALIGN => malloc(layout.size()),
            // SAFETY: the alignment of a layout is a power of two.
            Source::Mimalloc => unsafe { mi_malloc_aligned(layout.size(), layout.align()) }.cast(),
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are passed on, and a new block has the layout's size.
        unsafe {
            if let Source::Mimalloc = Source::of(layout) {
                return mi_zalloc_aligned(layout.size(), layout.align()).cast();
            }
            let block = self.alloc(layout);
            if !block.is_null() {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller got the block for this layout, and no longer uses it.
        unsafe {
            match Source::of(layout) {
                Source::Cache(class) if thread_cache::keep(class, block) => {}
                Source::HugePages(pages) if pages.contains(block) => pages.free(block, layout.size()),
                _ => mi_free(block.cast()),
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that the new layout is valid, and that it got the block for the old one. Both blocks have
        // at least as much as is copied.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(size, layout.align());
            match (Source::of(layout), Source::of(new_layout)) {
                (Source::Cache(old), Source::Cache(new)) if old == new => block,
                (Source::Mimalloc, Source::Mimalloc) if layout.align() <= ALIGN => {
                    mi_realloc(block.cast(), size).cast()
                }
                (Source::Mimalloc, Source::Mimalloc) => mi_realloc_aligned(block.cast(), size, layout.align()).cast(),
                _ => {
                    let new = self.alloc(new_layout);
                    if !new.is_null() {
                        new.copy_from_nonoverlapping(block, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                    new
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allocates, resizes and frees blocks of all kinds, and checks that each keeps its own contents.
    fn churn(seed: u64, blocks: &mut Vec<(usize, Layout, u8)>) {
        let mut random = seed;
        let mut below = |n: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) as usize % n
        };
        for step in 0..4000 {
            let (bits, fill) = (1 + below(21), step as u8);
            let (size, align) = (1 + below(1 << bits), [1, 1, 8, 16, 4096][below(5)]);
            let old = (blocks.len() > below(100)).then(|| blocks.swap_remove(below(blocks.len())));
            let layout = Layout::from_size_align(size, old.map_or(align, |(_, layout, _)| layout.align())).unwrap();
            // SAFETY: each block is used within its layout, and not after it was resized or freed.
            unsafe {
                let holds =
                    |block: *mut u8, len: usize, fill| std::slice::from_raw_parts(block, len) == vec![fill; len];
                let (block, kept, before) = match old.map(|(at, old, fill)| (at as *mut u8, old, fill)) {
                    None => (Allocator.alloc_zeroed(layout), size, 0),
                    Some((block, old, fill)) if below(2) == 0 => {
                        (Allocator.realloc(block, old, size), size.min(old.size()), fill)
                    }
                    Some((block, old, fill)) => {
                        assert!(holds(block, old.size(), fill));
                        Allocator.dealloc(block, old);
                        continue;
                    }
                };
                assert!(block.addr().is_multiple_of(layout.align()) && holds(block, kept, before));
                block.write_bytes(fill, size);
                blocks.push((block as usize, layout, fill));
            }
            release_unused_memory();
        }
    }

    /// How many of mimalloc's pages the calling thread has for blocks of more than 10 KiB.
    fn medium_pages() -> usize {
        use std::ffi::c_void;

        use libmimalloc_sys::{mi_heap_area_t, mi_theap_get_default, mi_theap_t};

        type Visit = extern "C" fn(*const c_void, &mi_heap_area_t, *mut c_void, usize, &mut usize) -> bool;
        unsafe extern "C" {
            fn mi_theap_visit_blocks(heap: *const mi_theap_t, each_block: bool, visit: Visit, n: &mut usize) -> bool;
        }
        extern "C" fn count(_: *const c_void, page: &mi_heap_area_t, _: *mut c_void, _: usize, n: &mut usize) -> bool {
            *n += usize::from(page.block_size > 10 << 10);
            true
        }
        let mut pages = 0;
        // SAFETY: these are the calling thread's own pages.
        unsafe { mi_theap_visit_blocks(mi_theap_get_default(), false, count, &mut pages) };
        pages
    }

    #[test]
    fn a_thread_of_a_pool_keeps_no_pages_for_the_buffers_of_its_earlier_jobs() {
        let (pool, (results, done)) = (crate::background::Pool::new("test", 1).unwrap(), std::sync::mpsc::channel());
        for kib in (12..=80).step_by(4) {
            let results = results.clone();
            // SAFETY: any size may be asked for.
            pool.spawn(move || results.send((unsafe { mi_malloc(kib << 10) } as usize, medium_pages())).unwrap());
            let (block, pages) = done.recv().unwrap();
            // SAFETY: it is not used.
            unsafe { mi_free(block as *mut _) };
            assert!((1..=4).contains(&pages), "{pages} pages at {kib} KiB");
        }
    }

    #[test]
    fn blocks_keep_their_contents_wherever_they_come_from_and_whoever_frees_them() {
        let mut blocks = Vec::new();
        churn(1, &mut blocks);
        tune_allocator_for_osd();
        churn(2, &mut blocks);
        let is_in = |pages: &HugePages| blocks.iter().any(|(at, ..)| pages.contains(*at as *mut u8));
        assert!(HUGE_PAGES.get().is_some_and(is_in));
        std::thread::scope(|threads| {
            threads.spawn(|| churn(3, &mut blocks));
            churn(4, &mut Vec::new());
        });
        churn(5, &mut blocks);
    }
}
