//! Shuffle sharding: each tenant (the first path segment) has its own small set of nodes, so a misbehaving
//! tenant affects two nodes instead of the whole cluster.
//!
//! The rule is in `decide.rs`.

pub mod decide;

use headwater_policy_sdk::v3::{
    Candidate, Description, Policy, Subject, Verdict, export_policy, without_configuration,
};

/// Chooses the least full node in the tenant's shard.
pub struct TenantShuffle;

impl Policy for TenantShuffle {
    fn describe() -> Description {
        let summary = "Each tenant (the first path segment) has two nodes of its own choice; the less filled \
                       one takes its streams.";
        Description::new("tenant-shuffle", env!("CARGO_PKG_VERSION"), summary)
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        Verdict::prefer(
            decide::within_the_shard(&subject.name, candidates),
            "fewest streams per slot in its tenant's shard",
        )
    }
}

export_policy!(TenantShuffle);
