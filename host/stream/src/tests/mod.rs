//! Multi-node tests in one process, with a real metadata state machine and WAL, an in-memory store, a paused
//! clock and injected crashes.

mod ages;
mod attached;
mod attacks;
mod batches;
mod clocks;
mod crash;
mod fake;
mod forks;
mod history;
mod holds;
mod life;
mod long_reads;
mod losses;
mod ownership;
mod producers;
mod real;
mod recoveries;
mod since;
mod surplus;
mod trims;

/// Whether tests run at full scale, as in `tests/run long`.
pub(crate) fn is_long() -> bool {
    std::env::var_os("HEADWATER_TEST_LONG").is_some()
}

/// Advances the paused clock.
#[allow(clippy::disallowed_methods, reason = "tests own this clock")]
async fn pause(time: std::time::Duration) {
    tokio::time::sleep(time).await;
}

/// Waits until this holds.
async fn until(mut holds: impl AsyncFnMut() -> bool) {
    for _ in 0..6_000 {
        if holds().await {
            return;
        }
        pause(std::time::Duration::from_millis(10)).await;
    }
    panic!("the condition was not met within a minute");
}
