//! The inputs on which routing failed recently.
//!
//! A trap costs an instance, and the next one has to load the configuration. So an input that keeps failing is
//! called only once per second, and gets the same fault in between.

use super::{Operation, Ownership, RequestData, RouteRequest};
use crate::counters::Cause;
use crate::fault::Fault;
use crate::program::Program;
use headwater_node_metadata::NodeId;
use parking_lot::RwLock;
use std::collections::VecDeque;
use std::time::Duration;

const MAX_INPUTS: usize = 256;
const REPLAY_TIME: Duration = Duration::from_secs(1);

/// An owned copy of a call's input, of any length.
#[derive(PartialEq)]
struct Input(NodeId, Operation, Ownership, Option<RequestData>);

impl Input {
    fn capture(input: RouteRequest<'_>, program: &Program) -> Input {
        let request = input.request.map(|request| RequestData::capture(request, program));
        Input(input.here, input.operation, input.ownership, request)
    }
}

struct Entry {
    input: Input,
    fault: Fault,
    /// Monotonic.
    replay_until: Duration,
}

/// The failed inputs of one activation, oldest first.
#[derive(Default)]
pub(super) struct RecentFaults(RwLock<VecDeque<Entry>>);

impl RecentFaults {
    /// The fault to return instead of calling the policy.
    pub(super) fn replay(&self, input: RouteRequest<'_>, program: &Program, now: Duration) -> Option<Fault> {
        let entries = self.0.read();
        // The latest entry is the last to expire.
        entries.back().filter(|entry| now < entry.replay_until)?;
        let input = Input::capture(input, program);
        let entry = entries.iter().rfind(|entry| now < entry.replay_until && entry.input == input)?;
        // Whether a result names a valid node depends on the cluster.
        (entry.fault.cause != Cause::Nonsense).then(|| entry.fault.clone())
    }

    /// Whether a call with this input has failed in a way that no fresh instance prevents.
    pub(super) fn has_failed(&self, input: RouteRequest<'_>, program: &Program) -> bool {
        let input = Input::capture(input, program);
        self.0.read().iter().any(|entry| entry.input == input && entry.fault.cause != Cause::Nonsense)
    }

    /// Records a fault. Returns false if it only repeats one of the last second.
    pub(super) fn record(
        &self,
        input: RouteRequest<'_>,
        program: &Program,
        fault: &Fault,
        now: Duration,
    ) -> bool {
        let input = Input::capture(input, program);
        let mut entries = self.0.write();
        let position = entries.iter().rposition(|entry| entry.input == input);
        let earlier = position.map(|position| &entries[position]).filter(|entry| entry.fault == *fault);
        if earlier.is_some_and(|entry| now < entry.replay_until) {
            return false;
        }

        if let Some(position) = position.or((entries.len() == MAX_INPUTS).then_some(0)) {
            entries.remove(position);
        }
        entries.push_back(Entry { input, fault: fault.clone(), replay_until: now + REPLAY_TIME });
        true
    }
}
