//! Runs one cluster for each core, however many test threads there are.
//!
//! A node compiles policies at a low priority, so further clusters would starve it past the harness's timeouts.

use anyhow::Result;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use tokio::runtime::Builder;
use tokio::sync::Semaphore;

static CORES: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));

pub fn on_a_free_core<T>(test: impl FnOnce() -> T) -> T {
    let runtime = Builder::new_current_thread().build().expect("cannot start a runtime");
    let _core = runtime.block_on(CORES.acquire()).expect("the semaphore is never closed");
    test()
}

/// Like [`headwater_harness::run`]. The test's timeout starts once it has a core.
pub fn run(test: impl Future<Output = Result<()>>) {
    on_a_free_core(|| headwater_harness::run(test));
}
