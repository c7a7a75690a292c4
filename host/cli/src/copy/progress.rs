//! Counts what a copy has done, and prints it to stderr.

use crate::output::format::{byte_size, plural};
use headwater_node_env::Env;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// What the last visit to a stream found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    Closed,
    /// Deleted or expired, with no copy that would outlive it for good.
    Gone,
    /// Left out, because the copy of a Yjs document is whole only without it.
    Skipped,
    Failed,
}

#[derive(Default)]
pub(crate) struct Progress {
    pub streams: Cell<u64>,
    open: Cell<u64>,
    closed: Cell<u64>,
    gone: Cell<u64>,
    skipped: Cell<u64>,
    failed: Cell<u64>,
    /// The number of streams that the check at the end of `--follow` has yet to visit.
    pub unchecked: Cell<u64>,
    pub copied_bytes: Cell<u64>,
    /// Data that the destination already had.
    matched_bytes: Cell<u64>,
    /// The monotonic time at which the last complete round began. All older data is copied.
    pub complete_until: Cell<Option<Duration>>,
}

impl Progress {
    /// The number of streams in this state.
    pub(crate) fn count(&self, state: State) -> &Cell<u64> {
        match state {
            State::Open => &self.open,
            State::Closed => &self.closed,
            State::Gone => &self.gone,
            State::Skipped => &self.skipped,
            State::Failed => &self.failed,
        }
    }

    pub(crate) fn add_matched(&self, bytes: u64) {
        // The check compares data that is already counted.
        if self.unchecked.get() == 0 {
            self.matched_bytes.update(|count| count + bytes);
        }
    }

    pub(crate) async fn print(&self, env: &Env) -> Infallible {
        loop {
            env.clock.sleep(INTERVAL).await;
            if self.unchecked.get() > 0 {
                note!("checking: {} of {} left{}", self.unchecked.get(), self.total(), self.details());
            } else if let Some(until) = self.complete_until.get() {
                let lag = (env.clock.monotonic() - until).as_secs_f64();
                note!(
                    "following {}, lag {lag:.1} s{}",
                    plural(self.open.get(), "open stream"),
                    self.details()
                );
            } else {
                note!("copying: {} of {}{}", self.complete(), self.total(), self.details());
            }
        }
    }

    pub(crate) fn summary(&self) -> String {
        format!("copied {} of {}{}", self.complete(), self.total(), self.details())
    }

    fn complete(&self) -> u64 {
        self.open.get() + self.closed.get()
    }

    fn total(&self) -> String {
        plural(self.streams.get(), "stream")
    }

    fn details(&self) -> String {
        let copied = byte_size(self.copied_bytes.get());
        let matched = byte_size(self.matched_bytes.get());
        let mut text = format!(", {copied} written, {matched} already there");
        for (count, state) in [
            (self.gone.get(), "no longer at the source"),
            (self.skipped.get(), "skipped"),
            (self.failed.get(), "failed"),
        ] {
            if count > 0 {
                text += &format!(", {count} {state}");
            }
        }
        text
    }
}
