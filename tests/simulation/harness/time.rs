//! Waiting on simulated time.

use std::time::Duration;

/// `short` seconds, multiplied by `HEADWATER_TIMES` (by 10 in the long run).
pub fn seconds(short: u64) -> Duration {
    Duration::from_secs(short * headwater_harness::scale("HEADWATER_TIMES", 1, 10))
}

pub async fn sleep_ms(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Waits up to one simulated minute for a condition.
pub async fn until(mut holds: impl FnMut() -> bool) {
    for _ in 0..6_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for a condition");
}
