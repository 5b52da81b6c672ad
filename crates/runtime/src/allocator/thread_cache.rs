//! Small free blocks that a thread keeps for itself. The one that it freed last is used first.

use std::cell::Cell;
use std::ptr::null_mut;

const SIZE_MAX: usize = 8 << 10;
const CLASSES: usize = 32;
/// How many blocks of each class are kept: up to 3.2 MiB in all.
const KEPT: usize = 64;

/// The sizes of blocks are those that mimalloc has, so that nothing more is wasted: multiples of 16, and from 64 on four in
/// each power of two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeClass {
    number: usize,
    pub size: usize,
}

impl SizeClass {
    /// The smallest one for so many bytes; `None` for 0, and if they are too many.
    pub fn of(bytes: usize) -> Option<Self> {
        let last = bytes.checked_sub(1).filter(|last| *last < SIZE_MAX)?;
        let shift = (last | 64).ilog2() as usize - 2;
        let steps = last >> shift;
        Some(Self { number: 4 * (shift - 4) + steps, size: (steps + 1) << shift })
    }
}

/// The addresses are not kept in the blocks themselves, since reading one would wait for memory that is often not cached.
struct Cache {
    is_enabled: Cell<bool>,
    lens: [Cell<u8>; CLASSES],
    blocks: [[Cell<*mut u8>; KEPT]; CLASSES],
}

thread_local! {
    // Without a destructor, so it is there as long as the thread allocates.
    static CACHE: Cache = const {
        Cache {
            is_enabled: Cell::new(false),
            lens: [const { Cell::new(0) }; CLASSES],
            blocks: [const { [const { Cell::new(null_mut()) }; KEPT] }; CLASSES],
        }
    };
}

/// Other threads keep nothing.
pub fn enable() {
    CACHE.with(|cache| cache.is_enabled.set(true));
}

pub fn take(class: SizeClass) -> Option<*mut u8> {
    CACHE.with(|cache| {
        let len = &cache.lens[class.number];
        len.set(len.get().checked_sub(1)?);
        Some(cache.blocks[class.number][usize::from(len.get())].get())
    })
}

/// `false` if there is no room for the block.
///
/// # Safety
/// It has the size of the class, is aligned to 16 bytes, and is no longer used.
pub unsafe fn keep(class: SizeClass, block: *mut u8) -> bool {
    CACHE.with(|cache| {
        let len = &cache.lens[class.number];
        let place = cache.blocks[class.number].get(usize::from(len.get())).filter(|_| cache.is_enabled.get());
        let Some(place) = place else { return false };
        place.set(block);
        len.set(len.get() + 1);
        true
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_size_has_the_smallest_class_that_is_large_enough() {
        let mut classes: Vec<SizeClass> = (1..=SIZE_MAX).map(|bytes| SizeClass::of(bytes).unwrap()).collect();
        assert!(classes.iter().zip(1..).all(|(class, bytes)| class.size >= bytes && classes[class.size - 1] == *class));
        classes.dedup();
        assert!(classes.iter().map(|class| class.number).eq(0..CLASSES));
        assert!(classes.iter().map(|class| class.size).take(10).eq([16, 32, 48, 64, 80, 96, 112, 128, 160, 192]));
        assert_eq!([0, SIZE_MAX + 1].map(SizeClass::of), [None, None]);
    }
}
