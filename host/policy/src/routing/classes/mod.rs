//! The requests that this node has routed, for operators and rehearsals. In memory only, and never shown to a policy.
//!
//! `table.rs` counts them by class, which keeps quiet clients. `slots.rs` samples the recent ones, which shows what is
//! inside a merged class.

mod class;
mod merge;
mod names;
mod network;
mod report;
mod shadow;
mod slots;
mod table;
#[cfg(test)]
mod tests;

pub use class::{ClassDecision, ClassKey, RequestClass, RouteVerdict};
pub(crate) use names::Names;
pub use network::Network;
pub use report::{ClassFilter, ClassReport, RECENT_REQUESTS};
pub(crate) use shadow::ShadowClasses;
pub use shadow::ShadowVerdict;

use super::sample::{recorded_name, without_header_values};
use super::{Action, Operation, Ownership, RequestSource, SampledRequest};
use parking_lot::Mutex;
use slots::Slots;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use table::{Identity, Table};

/// With the index and spare capacity, the table stays within 2 MiB. It fits in one RPC response with the slots.
const MAX_BYTES: usize = 1536 << 10;
/// An example is replaced at most this often, so most requests copy nothing.
const EXAMPLE_SECONDS: u64 = 10;

/// A request and what routing did with it.
#[derive(Clone, Copy)]
pub(crate) struct Routed<'a> {
    pub operation: Operation,
    pub ownership: Ownership,
    pub action: &'a Action,
    pub request: &'a dyn RequestSource,
}

pub(crate) struct RequestClasses {
    started: Duration,
    records: Mutex<Records>,
}

struct Records {
    table: Table<RouteVerdict>,
    slots: Slots,
}

impl RequestClasses {
    pub(crate) fn new(now: Duration) -> RequestClasses {
        let records = Records { table: Table::new(MAX_BYTES), slots: Slots::new() };
        RequestClasses { started: now, records: Mutex::new(records) }
    }

    /// Counts a request in its class, and offers it to the sample. `headers` names those that an example keeps.
    pub(super) fn record(&self, now: Duration, routed: Routed<'_>, headers: impl Fn() -> Vec<String>) {
        let Routed { operation, ownership, action, request } = routed;
        let now = now.as_secs();
        let identity = Identity::of(operation, request);
        let verdict = RouteVerdict::of(action, |text| without_header_values(text, request, &headers()));
        let capture = || Arc::new(SampledRequest::capture(operation, ownership, request, headers()));

        let Records { table, slots } = &mut *self.records.lock();
        table.record(now, &identity, &verdict, capture);

        if let Some(slot) = slots.claim(now, identity.fingerprint, verdict.is_rejection()) {
            let activation = table.activation;
            let example = capture();
            slots.fill(
                slot,
                ClassDecision { verdict, count: 0, last: now, activation, example, example_time: now },
            );
        }
    }

    /// Marks all decisions so far as those of an earlier policy.
    pub(crate) fn policy_changed(&self) {
        self.records.lock().table.activation += 1;
    }

    pub(crate) fn report(&self, now: Duration, filter: &ClassFilter) -> ClassReport {
        let records = self.records.lock();
        let activation = records.table.activation;
        let mut classes = match filter {
            ClassFilter::All => records.with_samples(|_| true),
            ClassFilter::RejectionsOf(name) => {
                records.with_samples(|key| key.names.contains(recorded_name(name)))
            }
        };
        drop(records);

        if matches!(filter, ClassFilter::RejectionsOf(_)) {
            for class in &mut classes {
                class.decisions.retain(|decision| decision.verdict.is_rejection());
            }
        }
        ClassReport::new(classes, self.started, now, activation)
    }
}

impl Records {
    /// Copies some classes, and adds the sampled requests to the merged ones. The others have their own example.
    fn with_samples(&self, is_selected: impl Fn(&ClassKey) -> bool) -> Vec<RequestClass> {
        let mut classes = BTreeMap::new();
        for (position, class) in self.table.classes().iter().enumerate() {
            if is_selected(&class.key) {
                classes.insert(position, class.clone());
            }
        }

        for decision in self.slots.decisions() {
            let identity = Identity::of(decision.example.operation, &decision.example.data);
            let class = self.table.find(&identity).and_then(|position| classes.get_mut(&position));
            if let Some(class) = class.filter(|class| class.key.is_merged()) {
                class.decisions.push(decision.clone());
            }
        }
        classes.into_values().collect()
    }
}
