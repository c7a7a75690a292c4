//! Recent failed calls on this node, with the input that reproduces them. Bounded and not replicated.

use headwater_node_metadata::Digest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

const MAX_FAILURES: usize = 16;
/// Each scenario contains the configuration, and a node's failures must fit in one RPC response.
const MAX_SCENARIO_BYTES: usize = 1 << 20;

/// A failed call. Sent between nodes, so the field order is fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The policy.
    pub policy: Digest,
    /// Unix time of the last occurrence, in milliseconds.
    pub at_ms: u64,
    /// The name of the [`Cause`](crate::Cause).
    pub cause: String,
    /// The panic message and location, or a description of the trap.
    pub message: String,
    /// A summary of the input.
    pub input: String,
    /// A scenario file that repeats the call.
    pub scenario: String,
}

impl Failure {
    /// A short identifier that is the same for all occurrences on all nodes.
    pub fn id(&self) -> String {
        let key = format!("{:?}", self.key());
        crate::digest_of(key.as_bytes()).to_string()[..8].to_owned()
    }

    fn key(&self) -> (Digest, &str, &str) {
        (self.policy, &self.input, &self.message)
    }
}

#[derive(Default)]
pub(crate) struct FailureLog(Mutex<VecDeque<Failure>>);

impl FailureLog {
    /// Replaces an earlier occurrence, so that a retrying client does not displace other failures.
    pub(crate) fn record(&self, failure: Failure) {
        let mut failures = self.0.lock();
        failures.retain(|earlier| earlier.key() != failure.key());
        failures.push_back(failure);
        while failures.len() > MAX_FAILURES
            || failures.iter().map(|failure| failure.scenario.len()).sum::<usize>() > MAX_SCENARIO_BYTES
        {
            failures.pop_front();
        }
    }

    pub(crate) fn to_vec(&self) -> Vec<Failure> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_recent_distinct_failures_within_limits() {
        let log = FailureLog::default();
        let record = |input: usize, size: usize| {
            log.record(Failure {
                policy: Digest([1; 32]),
                at_ms: 0,
                cause: "trap".to_owned(),
                message: String::new(),
                input: input.to_string(),
                scenario: "x".repeat(size),
            });
        };
        let inputs = || log.to_vec().into_iter().map(|failure| failure.input).collect::<Vec<_>>();
        [1, 2, 1, 1].into_iter().for_each(|input| record(input, 1));
        assert_eq!(inputs(), ["2", "1"]);
        (0..100).for_each(|input| record(input, 1));
        assert_eq!(inputs().len(), MAX_FAILURES);
        (0..3).for_each(|input| record(input, MAX_SCENARIO_BYTES / 2));
        assert_eq!(inputs(), ["1", "2"]);
    }
}
