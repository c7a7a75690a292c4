//! A clock that runs fast or slow.

use headwater_node_env::{BoxFuture, Clock};
use std::sync::Arc;
use std::time::Duration;

/// Counts `per_mille` milliseconds per second from its creation. Timers are not affected.
pub struct DriftingClock {
    inner: Arc<dyn Clock>,
    start: Duration,
    per_mille: u32,
}

impl DriftingClock {
    pub fn new(inner: Arc<dyn Clock>, per_mille: u32) -> DriftingClock {
        DriftingClock { start: inner.monotonic(), inner, per_mille }
    }

    fn apply(&self, reading: Duration) -> Duration {
        let elapsed = self.inner.monotonic() - self.start;
        reading + elapsed * self.per_mille / 1_000 - elapsed
    }
}

impl Clock for DriftingClock {
    fn wall_ms(&self) -> u64 {
        self.apply(Duration::from_millis(self.inner.wall_ms())).as_millis().try_into().unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.apply(self.inner.monotonic())
    }

    fn boot(&self) -> Duration {
        self.apply(self.inner.boot())
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.inner.sleep(duration)
    }
}
