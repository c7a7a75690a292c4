//! Runs policies: WebAssembly components that decide placement and routing.
//!
//! A policy has no imports, and its fuel, memory and stack are bounded. When it fails, the native rule
//! decides or the stream is refused. This crate never uses the network, reads a clock only to time
//! policies, and uses the disk only for the compilation cache.
//!
//! - `policies.rs`: the node's policy registry. Start here
//! - `engine.rs`, `bindings.rs`: engines, limits, fingerprint and WIT bindings
//! - `program.rs`, `config.rs`: instances of both interface versions, and their configuration
//! - `fuel.rs`: the fuel budget that a component declares
//! - `fault.rs`, `failures.rs`: panic messages and the log of failed calls
//! - `console.rs`, `decisions.rs`: what a policy prints offline, and the log of recent decisions
//! - `code/`: bounded compilation and its cache
//! - `placement.rs`, `routing.rs`, `time_budget.rs`: individual calls and their time limit
//! - `routing/classes/`: the table and the sample of routed requests
//! - `context.rs`, `labels.rs`: the optional interfaces for traffic, groups and warnings, and for stream labels
//! - `shadow.rs`: evaluates a candidate policy without effect
//! - `check.rs`, `metering.rs`, `validation.rs`: checks on push
//! - `cost.rs`: the cost of a placement, for `policy check`
//! - `counters.rs`, `history.rs`: metrics, and the export of recent placements
//! - `trial.rs`, `scenario/`: run a policy without a cluster
//! - `report/`: the optional interface through which a policy describes its rules and their mistakes

#![warn(unreachable_pub)]

mod bindings;
mod check;
mod code;
mod config;
mod console;
mod context;
mod cost;
mod counters;
mod decisions;
mod engine;
mod failures;
mod fault;
mod features;
mod fuel;
mod history;
mod labels;
mod metering;
mod placement;
mod policies;
mod program;
pub mod report;
mod routing;
pub mod scenario;
mod shadow;
pub mod shipped;
mod time_budget;
mod trial;
mod validation;

pub use bindings::VERSIONS as INTERFACE_VERSIONS;
pub use check::{CheckError, Description, Report, check};
pub use code::{CompilationCache, compiler, limit_compiler_memory};
pub use console::Console;
pub use cost::Cost;
pub use counters::{Cause, Counts};
pub use decisions::ExportedDecision;
pub use engine::{Limits, MAX_COMPONENT_BYTES};
pub use failures::Failure;
pub use fuel::FuelBudget;
pub use history::{History, PlacementRecord};
pub use labels::LabelKeys;
pub use metering::all_is_metered;
pub use policies::{LivePlanner, NotReady, Options, Planner, Policies, Purpose};
pub use routing::{
    Action, ClassDecision, ClassFilter, ClassKey, ClassReport, Decision, Memory, Network, Operation,
    Ownership, RECENT_REQUESTS, RequestClass, RequestSource, RouteOutcome, RouteReplay, RouteRequest,
    RouteVerdict, SampledRequest, ShadowVerdict, native_route, normalize_host,
};
pub use shadow::{Differences, Example, Findings, Tally};
pub use trial::{Groups, Loaded, Node, ResourceError, Situation, Trial, TrialPlacement};

use headwater_node_metadata::Digest;
use sha2::{Digest as _, Sha256};

/// Returns the digest and component of the default policy, *least-ratio*, which is embedded in the binary.
pub fn builtin() -> (Digest, &'static [u8]) {
    (Digest::LEAST_RATIO, BUILTIN)
}

/// Whether `digest`, in hex, is that of the default policy of any release.
pub fn is_builtin(digest: &str) -> bool {
    Digest::DEFAULT_POLICIES.iter().any(|default| default.to_string() == digest)
}

const BUILTIN: &[u8] = include_bytes!("../prebuilt/least-ratio.wasm");

/// The SHA-256 of a component, which identifies it in the cluster.
pub fn digest_of(component: &[u8]) -> Digest {
    Digest(Sha256::digest(component).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builtin_digest_matches_its_component() {
        let (digest, component) = builtin();
        assert_eq!(digest, digest_of(component));
    }
}
