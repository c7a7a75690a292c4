//! Counts the allocations of the simulated processes on this thread.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

/// Allocations and reallocations, and the bytes that they requested.
#[derive(Clone, Copy, Debug)]
pub struct Allocations {
    pub calls: usize,
    pub bytes: usize,
}

thread_local! {
    /// Only `Some` while a process runs.
    static CURRENT: Cell<Option<Allocations>> = const { Cell::new(None) };
    /// Only `Some` during [`measure`].
    static TOTAL: Cell<Option<Allocations>> = const { Cell::new(None) };
}

/// Returns what all processes allocate while `work` runs.
pub async fn measure<T>(work: impl Future<Output = T>) -> (T, Allocations) {
    TOTAL.set(Some(Allocations { calls: 0, bytes: 0 }));
    (work.await, TOTAL.take().unwrap())
}

/// Attributes the allocations of `step` to a process.
pub(super) fn count(step: impl FnOnce()) {
    CURRENT.set(TOTAL.get());
    step();
    TOTAL.set(CURRENT.take());
}

fn record(size: usize) {
    if let Some(Allocations { calls, bytes }) = CURRENT.get() {
        CURRENT.set(Some(Allocations { calls: calls + 1, bytes: bytes + size }));
    }
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is passed on unchanged, and `record` does not allocate.
#[allow(unsafe_code, reason = "wraps the allocator of the binary")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record(layout.size());
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record(layout.size());
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record(size);
        unsafe { MiMalloc.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }
}
