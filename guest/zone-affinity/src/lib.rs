//! Places a stream in the zone of the node that received its first request. Falls back to that node's
//! fallback zones, and then to any zone.
//!
//! The rule is in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::v3::{
    Candidate, Description, Policy, Subject, Verdict, export_policy, without_configuration,
};

/// Chooses the least full node in the nearest zone that has a candidate.
pub struct ZoneAffinity;

impl Policy for ZoneAffinity {
    fn describe() -> Description {
        let summary = "The least filled node in the zone of the node that the request arrived at, then in \
                       that node's zone-fallback, in order, then anywhere.";
        Description::new("zone-affinity", env!("CARGO_PKG_VERSION"), summary).with_labels()
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        Verdict::prefer(decide::nearest(subject, candidates), "fewest streams per slot in the nearest zone")
    }
}

export_policy!(ZoneAffinity);
