//! Keeps streams on as few nodes as their load allows, because on a bucket each busy node pays for its own WAL.
//!
//! The rule is [`pack::choose`] of the SDK, and the configuration is in `limits.rs`.

mod limits;

use headwater_policy_sdk::v3::pack::{self, Limits};
use headwater_policy_sdk::v3::{Candidate, Description, Policy, Subject, Verdict, export_policy};

/// Fills one node after another, up to the configured limits.
pub struct Pack(Limits);

impl Policy for Pack {
    fn describe() -> Description {
        let summary = "Fills one node before it uses the next, so that few nodes write to the store.";
        Description::new("pack", env!("CARGO_PKG_VERSION"), summary).with_load()
    }

    fn configure(text: &str) -> Result<Self, String> {
        limits::parse(text).map(Self)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        match pack::choose(subject, &Vec::from_iter(candidates), &self.0) {
            Some((node, reason)) => Verdict::node(node, reason),
            None => Verdict::no_preference("no node has slots"),
        }
    }
}

export_policy!(Pack);
