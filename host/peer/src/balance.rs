//! The leader's findings about policy violations and automatic rebalancing.

use headwater_node_metadata::StreamId;
use serde::{Deserialize, Serialize};

const MAX_EXAMPLES: usize = 20;

/// The response of [`PeerService::balance`](crate::PeerService::balance).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BalanceReport {
    /// Open streams on a forbidden node, with the constraints index at which they were checked.
    pub violations: Option<(u64, StreamSample)>,
    /// The latest automatic plan.
    pub auto: AutoReport,
}

/// The state of automatic rebalancing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AutoReport {
    /// Planned transfers that have not started.
    pub pending: u64,
    /// Streams in their cool-down.
    pub cooling_down: u64,
    /// Streams that stay because the policy keeps changing its choice.
    pub unstable: StreamSample,
    /// Why the plan is missing or incomplete.
    pub problem: Option<String>,
}

/// A number of streams, and the first few with a reason each.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StreamSample {
    /// The total.
    pub count: u64,
    /// The first few.
    pub examples: Vec<(StreamId, String)>,
}

impl StreamSample {
    /// Adds a stream.
    pub fn push(&mut self, stream: StreamId, reason: &str) {
        self.count += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples.push((stream, reason.to_owned()));
        }
    }
}
