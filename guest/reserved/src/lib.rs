//! Reserves nodes for path prefixes, which a node label lists. Matching streams go to those nodes, and other
//! streams do not.
//!
//! The rule is in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::v3::{
    Candidate, Description, Policy, Subject, Verdict, export_policy, without_configuration,
};

/// Chooses the least full node reserved for the stream's longest prefix, or else an unreserved node.
pub struct Reserved;

impl Policy for Reserved {
    fn describe() -> Description {
        let summary = "Nodes labelled reserved=/prefix take the streams below it and no others; the rest goes \
                       to nodes without that label.";
        Description::new("reserved", env!("CARGO_PKG_VERSION"), summary).with_labels()
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        Verdict::prefer(
            decide::by_prefix(&subject.name, candidates),
            "fewest streams per slot among the nodes for its prefix",
        )
    }
}

export_policy!(Reserved);
