//! Schedules expiry sweeps and retention trims in rate-limited batches. Only the leader runs them, but
//! concurrent runs are safe.

use crate::Controller;
use headwater_node_stream::Streams;
use std::sync::Arc;
use std::time::Duration;

/// Delay between batches, which gives other proposals priority.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// A periodic maintenance job.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Job {
    /// Deletes expired streams.
    Sweep,
    /// Trims streams to their retention limits.
    Trim,
    /// Drops the runs that large trims and deletions have left.
    DropRuns,
}

impl Job {
    /// The interval between passes.
    fn interval(self) -> Duration {
        match self {
            Job::Sweep => Duration::from_secs(1),
            Job::Trim | Job::DropRuns => Duration::from_secs(2),
        }
    }

    /// Runs the job until cancelled.
    pub(crate) async fn run(self, controller: Arc<Controller>, streams: Streams) {
        let mut delay = self.interval();
        loop {
            controller.env.clock.sleep(delay).await;
            delay = self.interval();
            if !controller.metadata.status().is_leader {
                continue;
            }
            let result = match self {
                Job::Sweep => streams.sweep().await,
                Job::Trim => streams.trim_overdue().await,
                Job::DropRuns => streams.drop_runs().await.map(usize::from),
            };
            match result {
                Ok(0) => {}
                Ok(streams) => {
                    tracing::debug!(work = ?self, streams, "finished a stream maintenance batch");
                    delay = BATCH_DELAY;
                }
                Err(why) => tracing::debug!(work = ?self, %why, "stream maintenance failed"),
            }
        }
    }
}
