//! The streams of whole processes, in one process: a real metadata state, a real write-ahead log over
//! an object store in memory, a clock that tests own, and crashes between any two requests.

mod attacks;
mod clocks;
mod crash;
mod fake;
mod forks;
mod life;
mod ownership;
mod real;
mod trims;

/// Lets the paused clock run on.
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
    panic!("it did not come about within a minute");
}
