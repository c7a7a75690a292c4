//! Counts what a copy has done, and prints it to stderr.

use crate::output::format::{byte_size, plural};
use headwater_env::Env;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Progress {
    pub streams: Cell<u64>,
    /// Streams whose copy has caught up at least once.
    pub reached: Cell<u64>,
    pub closed: Cell<u64>,
    pub gone: Cell<u64>,
    pub failed: Cell<u64>,
    pub copied_bytes: Cell<u64>,
    /// Data that the destination already had.
    pub matched_bytes: Cell<u64>,
    /// The monotonic time at which the last complete round began. All older data is copied.
    pub complete_until: Cell<Option<Duration>>,
}

impl Progress {
    pub async fn print(&self, env: &Env) -> Infallible {
        loop {
            env.clock.sleep(INTERVAL).await;
            let Some(until) = self.complete_until.get() else {
                note!("copying: {} of {}{}", self.reached.get(), self.total(), self.details());
                continue;
            };
            let open = self.streams.get() - self.closed.get() - self.gone.get() - self.failed.get();
            let lag = (env.clock.monotonic() - until).as_secs_f64();
            note!("following {}, lag {lag:.1} s{}", plural(open, "open stream"), self.details());
        }
    }

    pub fn summary(&self) -> String {
        let complete = self.streams.get() - self.gone.get() - self.failed.get();
        format!("copied {complete} of {}{}", self.total(), self.details())
    }

    fn total(&self) -> String {
        plural(self.streams.get(), "stream")
    }

    fn details(&self) -> String {
        let (copied, matched) = (byte_size(self.copied_bytes.get()), byte_size(self.matched_bytes.get()));
        let mut text = format!(", {copied} written, {matched} already there");
        for (count, state) in [(self.gone.get(), "no longer at the source"), (self.failed.get(), "failed")] {
            if count > 0 {
                text += &format!(", {count} {state}");
            }
        }
        text
    }
}
