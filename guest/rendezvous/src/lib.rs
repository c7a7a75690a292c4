//! Rendezvous hashing: a stream's name determines its node. A node that joins or leaves moves only its own
//! share of the streams.
//!
//! The rule is in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::v3::{
    Candidate, Description, Policy, Subject, Verdict, export_policy, without_configuration,
};

/// Chooses the node with the lowest lot for the stream's name, weighted by slots.
pub struct Rendezvous;

impl Policy for Rendezvous {
    fn describe() -> Description {
        let summary = "Stable hashing by name, weighted by slots: a node that joins or leaves moves its own \
                       share and nothing else.";
        Description::new("rendezvous", env!("CARGO_PKG_VERSION"), summary)
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        Verdict::prefer(decide::lowest_lot(&subject.name, candidates), "the lowest lot for its name")
    }
}

export_policy!(Rendezvous);
