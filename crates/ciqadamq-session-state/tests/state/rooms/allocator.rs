//! An allocator that counts for each thread, and so for each test.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
    static FREED_BYTES: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

// SAFETY: Both methods pass their arguments to the system's allocator, and the counters allocate nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: The caller has the same duties.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        FREED_BYTES.set(FREED_BYTES.get() + size_class(layout.size()));
        // SAFETY: The block is from `System`, with this layout.
        unsafe { System.dealloc(block, layout) }
    }
}

/// The memory that a value holds in the broker, whose allocator is jemalloc.
pub fn memory_of<T>(value: T) -> usize {
    let before = FREED_BYTES.get();
    drop(value);
    FREED_BYTES.get() - before
}

/// The number of allocations of some work.
pub fn allocations_of(work: impl FnOnce()) -> usize {
    let before = ALLOCATIONS.get();
    work();
    ALLOCATIONS.get() - before
}

/// jemalloc has four sizes for each doubling.
fn size_class(bytes: usize) -> usize {
    if bytes <= 8 { 8 } else { bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16)) }
}
