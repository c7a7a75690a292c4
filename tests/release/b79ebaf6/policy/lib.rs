//! A Headwater policy. The configuration and the placement rule are in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::v3::{Candidate, Description, Policy, Subject, Verdict, export_policy};

/// The configured policy.
pub struct ThisPolicy(decide::Config);

impl Policy for ThisPolicy {
    fn describe() -> Description {
        // Add `.with_labels()`, `.with_load()` or `.with_request()` to receive those inputs.
        let summary = "Picks the node with the fewest streams.";
        Description::new("pinned", env!("CARGO_PKG_VERSION"), summary)
    }

    fn configure(text: &str) -> Result<Self, String> {
        decide::parse(text).map(Self)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        decide::choose(&self.0, subject, candidates)
    }

    // The default `route` sends a request to the owner, or handles it locally if there is none.
}

export_policy!(ThisPolicy);
