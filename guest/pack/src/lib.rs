//! Keeps streams on as few nodes as their load allows, because on a bucket each busy node pays for its own WAL.
//!
//! The rule is in `decide.rs`, and the configuration in `limits.rs`.

mod decide;
mod limits;

use headwater_policy_sdk::v3::{Candidate, Description, Policy, Subject, Verdict, export_policy};
use limits::Limits;

/// Fills one node after another, up to the configured limits.
pub struct Pack(Limits);

impl Policy for Pack {
    fn describe() -> Description {
        let summary = "Fills one node before it uses the next, so that few nodes write to the store.";
        Description::new("pack", env!("CARGO_PKG_VERSION"), summary).with_load()
    }

    fn configure(text: &str) -> Result<Self, String> {
        Limits::parse(text).map(Self)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        decide::place(subject, candidates, self.0)
    }
}

export_policy!(Pack);
