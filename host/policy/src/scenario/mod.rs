//! The scenario file format: a cluster state and the expected decisions, in TOML or JSON. `run.rs` calls the
//! policy and `expect.rs` compares the results. The types here cover interface 0.2.0, and `file.rs` has the full
//! format.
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
//! expect = 1                              # or [1, 2], "none", { 1 = 80, 2 = 20 } with count = 100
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
pub(crate) use export::{export_decision, export_placement, export_route};
pub use file::Suite;
pub use run::{Outcome, run};

use crate::routing::{Decision, Operation, Ownership};
use crate::trial::Node;
use headwater_metadata::NodeId;
use serde::Deserialize;

/// A file of test cases for one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// A description for readers.
    #[serde(default)]
    pub about: String,
    /// The name of the policy under test, as in its description. Any policy is accepted if absent.
    pub policy: Option<String>,
    /// The cluster that each case starts from.
    #[serde(default)]
    pub nodes: Vec<Node>,
    /// Placement test cases.
    #[serde(default)]
    pub place: Vec<Place>,
    /// Routing test cases.
    #[serde(default)]
    pub route: Vec<Route>,
}

/// A placement test case, whose streams are placed in sequence.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Place {
    /// The name of the case.
    pub name: String,
    /// The stream's path. `{n}` is replaced by its number, starting at 1.
    pub stream: String,
    /// Its content type.
    #[serde(default = "json", rename = "content-type")]
    pub content_type: String,
    /// The proposing node. Defaults to the first node.
    pub proposer: Option<u64>,
    /// The number of streams to place. Each placement affects the counts that the next one sees.
    #[serde(default = "once")]
    pub count: u64,
    /// The cluster of this case, instead of the file's.
    pub nodes: Option<Vec<Node>>,
    /// The expected owners.
    pub expect: Expected,
    /// The tolerance for each count.
    #[serde(default)]
    pub within: u64,
    /// The expected fallback cause, if the native rule is expected to decide.
    pub fallback: Option<String>,
}

/// A routing test case.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The name of the case.
    pub name: String,
    /// The node that receives the request.
    pub here: u64,
    /// The requested operation.
    pub operation: OperationSpec,
    /// The stream's ownership state.
    pub ownership: OwnershipSpec,
    /// The expected decision.
    pub expect: DecisionSpec,
}

/// An operation in a scenario file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub enum OperationSpec {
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
pub enum OwnershipSpec {
    Unregistered,
    Unplaced,
    Placed(u64),
    Opened(u64),
    /// The source and the target.
    Transferring(u64, u64),
    Closed(u64),
}

/// A routing decision in a scenario file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub enum DecisionSpec {
    Here,
    Redirect(u64),
    Forward(u64),
}

fn json() -> String {
    "application/json".to_owned()
}

fn once() -> u64 {
    1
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

impl Scenario {
    /// Parses a scenario: as JSON if it starts like an object, and as TOML otherwise.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        let scenario: Scenario = syntax::parse(text).map_err(ScenarioError::Form)?;
        scenario.validate()?;
        Ok(scenario)
    }

    fn validate(&self) -> Result<(), ScenarioError> {
        Suite::from(self.clone()).validate()
    }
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

impl From<DecisionSpec> for Decision {
    fn from(spec: DecisionSpec) -> Decision {
        match spec {
            DecisionSpec::Here => Decision::Here,
            DecisionSpec::Redirect(node) => Decision::Redirect(NodeId(node)),
            DecisionSpec::Forward(node) => Decision::Forward(NodeId(node)),
        }
    }
}

#[cfg(test)]
#[path = "scenario_test.rs"]
mod tests;
