//! Places streams by node load, so that a busy stream weighs more than an idle one.
//!
//! The rule is in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::v3::{
    Candidate, Description, Policy, Subject, Verdict, export_policy, without_configuration,
};

/// Chooses the node with the fewest streams among those with the lowest load per slot.
pub struct LeastLoaded;

impl Policy for LeastLoaded {
    fn describe() -> Description {
        let summary = "Of the nodes that carry the least for their slots, the one with the fewest streams.";
        Description::new("least-loaded", env!("CARGO_PKG_VERSION"), summary).with_load()
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        Verdict::prefer(
            decide::least_loaded(subject.proposer, candidates),
            "fewest streams among the least loaded nodes",
        )
    }
}

export_policy!(LeastLoaded);
