//! A policy for Headwater. Only the glue is here; the rule itself is in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::{Candidate, Description, NodeId, Policy, Subject, export_policy};

/// The policy.
pub struct ThisPolicy;

impl Policy for ThisPolicy {
    fn describe() -> Description {
        // To see the nodes' labels, add `.with_labels()`.
        Description::new("pinned", env!("CARGO_PKG_VERSION"), "The node with the fewest streams takes the next one.")
    }

    fn place(subject: &Subject, candidates: &[Candidate]) -> Option<NodeId> {
        decide::choose(subject, candidates)
    }

    // `route` has a default: to the owner, and here when there is none.
}

export_policy!(ThisPolicy);
