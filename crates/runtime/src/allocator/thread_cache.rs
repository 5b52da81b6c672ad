//! Small free blocks that a thread keeps for itself. The one that it freed last is used first.

use std::cell::Cell;
use std::ptr::null_mut;

const SIZE_MAX: usize = 8 << 10;
const CLASSES: usize = 32;
/// How many blocks of each class are kept: up to 3.2 MiB in all.
const KEPT: u32 = 64;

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

/// Each block begins with the address of the next one.
struct FreeList {
    first: Cell<*mut u8>,
    /// How many more it takes.
    room: Cell<u32>,
}

thread_local! {
    // Without a destructor, so it is there as long as the thread allocates.
    static LISTS: [FreeList; CLASSES] =
        const { [const { FreeList { first: Cell::new(null_mut()), room: Cell::new(0) } }; CLASSES] };
}

/// Other threads keep nothing.
pub fn enable() {
    LISTS.with(|lists| lists.iter().for_each(|list| list.room.set(KEPT)));
}

pub fn take(class: SizeClass) -> Option<*mut u8> {
    LISTS.with(|lists| {
        let list = &lists[class.number];
        let block = Some(list.first.get()).filter(|block| !block.is_null())?;
        // SAFETY: `keep` wrote an address there, and nobody else has had the block since.
        list.first.set(unsafe { block.cast::<*mut u8>().read() });
        list.room.set(list.room.get() + 1);
        Some(block)
    })
}

/// `false` if there is no room for the block.
///
/// # Safety
/// It has the size of the class, is aligned to 16 bytes, and is no longer used.
pub unsafe fn keep(class: SizeClass, block: *mut u8) -> bool {
    LISTS.with(|lists| {
        let list = &lists[class.number];
        let Some(room) = list.room.get().checked_sub(1) else { return false };
        // SAFETY: as the caller promises, and no class is smaller than an address.
        unsafe { block.cast::<*mut u8>().write(list.first.replace(block)) };
        list.room.set(room);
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
