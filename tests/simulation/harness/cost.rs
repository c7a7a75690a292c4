//! Counts the allocations and clock reads of the simulated processes on this thread.

use headwater_node_env::{BoxFuture, Clock};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Including reallocations.
    pub allocations: usize,
    pub allocated_bytes: usize,
    pub clock_reads: usize,
}

thread_local! {
    /// Only `Some` while a process runs.
    static CURRENT: Cell<Option<Cost>> = const { Cell::new(None) };
    /// Only `Some` during [`measure`].
    static TOTAL: Cell<Option<Cost>> = const { Cell::new(None) };
}

/// Returns the cost of all processes while `work` runs.
pub async fn measure<T>(work: impl Future<Output = T>) -> (T, Cost) {
    TOTAL.set(Some(Cost::default()));
    (work.await, TOTAL.take().unwrap())
}

/// Attributes the cost of `step` to a process.
pub(super) fn count(step: impl FnOnce()) {
    CURRENT.set(TOTAL.get());
    step();
    TOTAL.set(CURRENT.take());
}

fn charge(change: impl FnOnce(&mut Cost)) {
    if let Some(mut cost) = CURRENT.get() {
        change(&mut cost);
        CURRENT.set(Some(cost));
    }
}

fn record(size: usize) {
    charge(|cost| {
        cost.allocations += 1;
        cost.allocated_bytes += size;
    });
}

pub(super) struct CountingClock(pub Arc<dyn Clock>);

impl CountingClock {
    fn read(&self) -> &dyn Clock {
        charge(|cost| cost.clock_reads += 1);
        &*self.0
    }
}

impl Clock for CountingClock {
    fn wall_ms(&self) -> u64 {
        self.read().wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.read().monotonic()
    }

    fn boot(&self) -> Duration {
        self.read().boot()
    }

    // A real timer reads the clock to compute its deadline.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.read().sleep(duration)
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
