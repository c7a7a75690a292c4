//! Host bindings for both interface versions, and conversions from the metadata types.

use crate::placement::PlaceInput;
use crate::routing::{Decision, Operation, Ownership};
use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::{NodeId, Subject};
use v2::routing as wit_routing;

/// The WIT package of policies.
pub(crate) const PACKAGE: &str = "headwater:policy";
/// The supported versions of the package.
pub const VERSIONS: [&str; 2] = ["0.2.0", "0.3.0"];

/// Generates the bindings of one version, with conversions for the records that all versions share.
macro_rules! bindings {
    ($module:ident, $path:tt) => {
        pub(crate) mod $module {
            #[allow(missing_docs, clippy::all)]
            mod generated {
                wasmtime::component::bindgen!({ path: $path, world: "policy" });
            }

            pub(crate) use generated::exports::headwater::policy::*;
            pub(crate) use generated::{Policy, PolicyIndices};

            pub(super) fn labels(from: &std::collections::BTreeMap<String, String>) -> Vec<placement::Label> {
                from.iter().map(|(key, value)| placement::Label { key: key.clone(), value: value.clone() }).collect()
            }

            pub(crate) fn candidate(from: &headwater_node_metadata::Candidate) -> placement::Candidate {
                placement::Candidate {
                    id: from.id.0,
                    slots: from.slots,
                    assigned: from.assigned,
                    labels: labels(&from.labels),
                    load: from.load.map(|reported| placement::Load {
                        appends: reported.load.appends,
                        bytes: reported.load.bytes,
                        open: reported.load.open,
                        memory: reported.load.memory,
                        placed_since: reported.placed_since,
                    }),
                }
            }

            pub(crate) fn description(from: about::Description) -> crate::Description {
                let needs = headwater_node_metadata::Needs {
                    labels: from.needs.contains(about::Needs::LABELS),
                    load: from.needs.contains(about::Needs::LOAD),
                };
                crate::Description { name: from.name, version: from.version, summary: from.summary, needs }
            }
        }
    };
}

bindings!(v2, "wit/0.2.0");
bindings!(v3, "wit/0.3.0");

/// The optional interface beside 0.3.0.
pub(crate) mod extension {
    #[allow(missing_docs, clippy::all)]
    mod generated {
        wasmtime::component::bindgen!({ path: "wit/context", world: "extension" });
    }

    pub(crate) use generated::exports::headwater::context::inputs;
    pub(crate) use generated::{Extension, ExtensionIndices};
}

/// The optional interface for stream labels.
pub(crate) mod labels {
    #[allow(missing_docs, clippy::all)]
    mod generated {
        wasmtime::component::bindgen!({ path: "wit/extras", world: "with-labels" });
    }

    pub(crate) use generated::exports::headwater::extras::stream_labels;
    pub(crate) use generated::{WithLabels, WithLabelsIndices};
}

/// The optional interface for reports.
pub(crate) mod report {
    #[allow(missing_docs, clippy::all)]
    mod generated {
        wasmtime::component::bindgen!({ path: "wit/extras", world: "with-report" });
    }

    pub(crate) use generated::exports::headwater::extras::reporting;
    pub(crate) use generated::{WithReport as Reporting, WithReportIndices as ReportingIndices};
}

pub(crate) fn subject_v2(from: &Subject) -> v2::placement::Subject {
    v2::placement::Subject {
        id: from.id.0,
        name: from.name.to_string(),
        content_type: from.content_type.to_string(),
        proposer: from.proposer.0,
        proposer_labels: v2::labels(&from.proposer_labels),
    }
}

pub(crate) fn subject_v3(input: PlaceInput<'_>) -> v3::placement::Subject {
    use v3::placement::Trigger as Wit;
    let from = input.subject;
    v3::placement::Subject {
        id: from.id.0,
        name: from.name.to_string(),
        content_type: from.content_type.to_string(),
        proposer: from.proposer.0,
        proposer_labels: v3::labels(&from.proposer_labels),
        previous: input.previous.map(|node| node.0),
        trigger: match input.trigger {
            Trigger::FirstUse => Wit::FirstUse,
            Trigger::Failover => Wit::Failover,
            Trigger::Revival => Wit::Revival,
            Trigger::Drain => Wit::Drain,
            Trigger::Shutdown => Wit::Shutdown,
            Trigger::Rebalance => Wit::Rebalance,
            Trigger::Check | Trigger::Manual | Trigger::Forced => Wit::Check,
        },
    }
}

impl From<Operation> for wit_routing::Operation {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Create => wit_routing::Operation::Create,
            Operation::Append => wit_routing::Operation::Append,
            Operation::Read => wit_routing::Operation::Read,
            Operation::Tail => wit_routing::Operation::Tail,
            Operation::Inspect => wit_routing::Operation::Inspect,
            Operation::Delete => wit_routing::Operation::Delete,
        }
    }
}

impl From<Ownership> for wit_routing::Ownership {
    fn from(ownership: Ownership) -> Self {
        match ownership {
            Ownership::Unregistered => wit_routing::Ownership::Unregistered,
            Ownership::Unplaced => wit_routing::Ownership::Unplaced,
            Ownership::Placed(node) => wit_routing::Ownership::Placed(node.0),
            Ownership::Opened(node) => wit_routing::Ownership::Opened(node.0),
            Ownership::Transferring { source, target } => {
                wit_routing::Ownership::Transferring(wit_routing::Transfer {
                    source: source.0,
                    target: target.0,
                })
            }
            Ownership::Closed(node) => wit_routing::Ownership::Closed(node.0),
        }
    }
}

impl From<wit_routing::Decision> for Decision {
    fn from(decision: wit_routing::Decision) -> Self {
        match decision {
            wit_routing::Decision::ServeHere => Decision::Here,
            wit_routing::Decision::Redirect(node) => Decision::Redirect(NodeId(node)),
            wit_routing::Decision::Forward(node) => Decision::Forward(NodeId(node)),
        }
    }
}
