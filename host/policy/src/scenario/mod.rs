//! The scenario file format: a cluster state and the expected decisions, in TOML or JSON. `run.rs` calls the
//! policy and `expect.rs` compares the results. `file.rs` has the types of a file.
//!
//! ```toml
//! policy = "zone-affinity"                # optional: the policy under test
//!
//! [[nodes]]
//! id = 1
//! slots = 4                               # 1 when absent
//! assigned = 7                            # 0 when absent
//! labels = { zone = "a" }
//!
//! [[place]]
//! name = "in the zone of the request"
//! stream = "/orders/1"
//! proposer = 1
//! expect = 1                              # or [1, 2], { zone = "a" }, "none", { 1 = 80, 2 = 20 } with count = 100
//!
//! [[route]]
//! name = "to the owner"
//! here = 1
//! operation = "append"
//! ownership = { opened = 2 }
//! expect = { redirect = 2 }
//! ```

mod expect;
mod export;
mod file;
mod inputs;
mod outages;
mod run;
mod syntax;

pub use expect::{Expected, Line};
pub use export::export_outage;
pub(crate) use export::{export_case, export_decision, export_placement, export_route};
pub use file::Suite;
pub use run::Outcome;

use crate::routing::{Operation, Ownership};
use headwater_node_metadata::NodeId;
use serde::Deserialize;

/// An operation in a scenario file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub(crate) enum OperationSpec {
    Create,
    Append,
    Read,
    Tail,
    Inspect,
    Delete,
}

/// An ownership state in a scenario file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub(crate) enum OwnershipSpec {
    Unregistered,
    Unplaced,
    Placed(u64),
    Opened(u64),
    /// The source and the target.
    Transferring(u64, u64),
    Closed(u64),
}

/// An invalid scenario file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScenarioError {
    /// A syntax or schema error.
    #[error("{0}")]
    Form(String),
    /// A case is well-formed but inconsistent.
    #[error("{case:?}: {what}")]
    Meaning {
        /// The name of the case.
        case: String,
        /// What is wrong.
        what: String,
    },
}

impl From<OperationSpec> for Operation {
    fn from(spec: OperationSpec) -> Operation {
        match spec {
            OperationSpec::Create => Operation::Create,
            OperationSpec::Append => Operation::Append,
            OperationSpec::Read => Operation::Read,
            OperationSpec::Tail => Operation::Tail,
            OperationSpec::Inspect => Operation::Inspect,
            OperationSpec::Delete => Operation::Delete,
        }
    }
}

impl From<OwnershipSpec> for Ownership {
    fn from(spec: OwnershipSpec) -> Ownership {
        match spec {
            OwnershipSpec::Unregistered => Ownership::Unregistered,
            OwnershipSpec::Unplaced => Ownership::Unplaced,
            OwnershipSpec::Placed(node) => Ownership::Placed(NodeId(node)),
            OwnershipSpec::Opened(node) => Ownership::Opened(NodeId(node)),
            OwnershipSpec::Transferring(source, target) => {
                Ownership::Transferring { source: NodeId(source), target: NodeId(target) }
            }
            OwnershipSpec::Closed(node) => Ownership::Closed(NodeId(node)),
        }
    }
}

#[cfg(test)]
#[path = "scenario_test.rs"]
mod tests;
