//! Prints the progress of a run to stderr.

use super::schedule::Schedule;
use crate::output::format::plural;
use headwater_node_env::{Env, count};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Progress {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl Progress {
    pub(crate) fn record(&self, succeeded: bool) {
        count(if succeeded { &self.succeeded } else { &self.failed });
    }

    /// Prints a line every second, with the rate during that second.
    pub(crate) async fn print(&self, env: &Env, label: &str, schedule: Schedule) -> Infallible {
        let start = env.clock.monotonic();
        let mut last_time = start;
        let mut last_count = 0;
        loop {
            env.clock.sleep(Duration::from_secs(1)).await;
            let now = env.clock.monotonic();
            let succeeded = self.succeeded.load(Relaxed);
            let position = match schedule.duration() {
                Some(duration) => format!("{} of {} s", (now - start).as_secs(), duration.as_secs_f64()),
                None => format!("{succeeded} of {}", schedule.total().unwrap_or_default()),
            };
            let rate = (succeeded - last_count) as f64 / (now - last_time).as_secs_f64();
            note!("  {label}: {position}, {rate:.0}/s, {}", plural(self.failed.load(Relaxed), "error"));
            (last_time, last_count) = (now, succeeded);
        }
    }
}
