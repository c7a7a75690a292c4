//! Paces the retries that the client cannot make by itself.

use headwater_node_env::{Backoff, Env};
use std::time::Duration;

pub(crate) struct Retry<'a> {
    env: &'a Env,
    backoff: Backoff,
    first_failure: Option<Duration>,
}

impl<'a> Retry<'a> {
    pub(crate) fn new(env: &'a Env) -> Retry<'a> {
        let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        Retry { env, backoff, first_failure: None }
    }

    /// Waits before the next attempt. Returns `false` instead if `timeout` has passed since the first call.
    pub(crate) async fn wait(&mut self, timeout: Duration) -> bool {
        let now = self.env.clock.monotonic();
        if now - *self.first_failure.get_or_insert(now) > timeout {
            return false;
        }
        self.backoff.wait(self.env).await;
        true
    }
}
