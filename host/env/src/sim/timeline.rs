//! Simulated time, and the trace of events stamped with it.

use parking_lot::Mutex;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;
use tokio::runtime::{EnterGuard, Handle};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep};

pub(super) struct Timeline {
    /// The runtime that created the world. It owns time even if processes have runtimes of their own.
    runtime: Option<Handle>,
    start: Instant,
    trace: Mutex<Option<Vec<String>>>,
}

impl Timeline {
    pub(super) fn new() -> Timeline {
        Timeline { runtime: Handle::try_current().ok(), start: Instant::now(), trace: Mutex::default() }
    }

    fn enter(&self) -> Option<EnterGuard<'_>> {
        self.runtime.as_ref().map(Handle::enter)
    }

    pub(super) fn elapsed(&self) -> Duration {
        let _runtime = self.enter();
        self.start.elapsed()
    }

    pub(super) fn sleep(&self, duration: Duration) -> Sleep {
        let _runtime = self.enter();
        tokio::time::sleep(duration)
    }

    /// Spawns a task that keeps running while the calling process is paused.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let _runtime = self.enter();
        tokio::spawn(task).abort_handle()
    }

    pub(super) fn replace_trace(&self, trace: Option<Vec<String>>) -> Option<Vec<String>> {
        std::mem::replace(&mut self.trace.lock(), trace)
    }

    pub(super) fn record(&self, event: fmt::Arguments<'_>, payload: &[u8]) {
        if let Some(trace) = &mut *self.trace.lock() {
            let mut line = format!("{} {event}", self.elapsed().as_millis());
            if !payload.is_empty() {
                let mut hasher = DefaultHasher::new();
                hasher.write(payload);
                line += &format!(" len={} hash={:016x}", payload.len(), hasher.finish());
            }
            trace.push(line);
        }
    }
}
