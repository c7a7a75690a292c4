//! The waiting and logging of a step that a node repeats until it can register.

use headwater_node_env::Env;
use std::fmt::Display;
use std::time::Duration;

/// The failures of one step. Only the first is logged, because an outage would otherwise flood the log.
pub(crate) struct Retries<'a> {
    env: &'a Env,
    step: &'static str,
    interval: Duration,
    has_failed: bool,
}

impl<'a> Retries<'a> {
    pub(crate) fn new(env: &'a Env, step: &'static str, interval: Duration) -> Retries<'a> {
        Retries { env, step, interval, has_failed: false }
    }

    /// Whether an earlier attempt has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Records a failure, and waits until the next attempt is due.
    pub(crate) async fn wait(&mut self, why: impl Display) {
        if !self.has_failed {
            tracing::warn!(%why, "cannot register yet: {}", self.step);
            self.has_failed = true;
        }
        self.env.clock.sleep(self.interval).await;
    }
}
