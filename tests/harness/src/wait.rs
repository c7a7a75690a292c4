//! Waiting for conditions. A fixed sleep is slow on a fast machine and wrong on a slow one, so these functions
//! poll, and report the last error on a timeout.

use anyhow::{Result, anyhow};
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for a condition that should hold within seconds.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between polls is this fraction of the time waited so far, so that a long wait is cheap.
const PAUSE_DIVISOR: u32 = 16;
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Polls until the result is `Ok`. After `limit` on the runtime's clock, fails with `what` and the last error.
pub async fn wait_until<T, F>(what: &str, limit: Duration, mut check: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let start = Instant::now();
    loop {
        let error = match check().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if start.elapsed() > limit {
            return Err(anyhow!("timed out after {limit:?} waiting for {what}; last error: {error:#}"));
        }
        tokio::time::sleep((start.elapsed() / PAUSE_DIVISOR).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

/// [`wait_until`] with the default timeout.
pub async fn eventually<T, F>(what: &str, check: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    wait_until(what, WAIT_TIMEOUT, check).await
}
