//! Has streams deleted that are over and that nobody asks for, and others trimmed to the limits that were set
//! for them. The leader does it, in parts with pauses; a second node at it would do no harm.

use crate::Controller;
use headwater_node_stream::Streams;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two parts while there is more: what else is proposed comes first.
const PAUSE: Duration = Duration::from_millis(20);

/// What is done over and over.
#[derive(Clone, Copy, Debug)]
pub enum Upkeep {
    /// Deletes streams whose life is over.
    Sweep,
    /// Drops what streams have beyond their limits.
    Trim,
}

impl Upkeep {
    /// It is looked so often.
    fn interval(self) -> Duration {
        match self {
            Upkeep::Sweep => Duration::from_secs(1),
            Upkeep::Trim => Duration::from_secs(2),
        }
    }

    /// Does it for ever.
    pub async fn run(self, controller: Arc<Controller>, streams: Streams) {
        let mut pause = self.interval();
        loop {
            controller.env.clock.sleep(pause).await;
            pause = self.interval();
            if !controller.metadata.status().is_leader {
                continue;
            }
            let judged = match self {
                Upkeep::Sweep => streams.sweep().await,
                Upkeep::Trim => streams.trim_overdue().await,
            };
            match judged {
                Ok(0) => {}
                Ok(streams) => {
                    tracing::debug!(work = ?self, streams, "did a part of the upkeep");
                    pause = PAUSE;
                }
                Err(why) => tracing::debug!(work = ?self, %why, "the upkeep of streams failed"),
            }
        }
    }
}
