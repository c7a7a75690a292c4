//! Remembers since when a recurring job has been failing.

use parking_lot::Mutex;
use std::time::Duration;

/// The failures of a job since it last succeeded.
#[derive(Debug, Default)]
pub struct Outage(Mutex<Option<(Duration, String)>>);

impl Outage {
    /// Records a failure at a monotonic time.
    pub fn fail(&self, now: Duration, cause: impl ToString) {
        let mut outage = self.0.lock();
        let since = outage.as_ref().map_or(now, |(since, _)| *since);
        *outage = Some((since, cause.to_string()));
    }

    /// Records that the job has succeeded, or is no longer this node's.
    pub fn end(&self) {
        *self.0.lock() = None;
    }

    /// How long the job has been failing, and the latest cause.
    pub fn current(&self, now: Duration) -> Option<(Duration, String)> {
        self.0.lock().clone().map(|(since, cause)| (now.saturating_sub(since), cause))
    }
}
