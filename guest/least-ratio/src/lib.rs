//! The default policy: places each stream on the node with the fewest streams per slot.

use headwater_policy_sdk::v3::*;

/// Chooses the lowest `assigned / slots`. Ties go to the lowest node id.
pub struct LeastRatio;

impl Policy for LeastRatio {
    fn describe() -> Description {
        Description::new(
            "least-ratio",
            env!("CARGO_PKG_VERSION"),
            "The node with the fewest streams for its slots takes the next one; ties go to the lowest id.",
        )
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, _: &Subject, candidates: &[Candidate]) -> Verdict {
        // The cluster stores the reason of each decision, and this one would always be the same.
        Verdict::prefer(least_ratio(candidates), "")
    }
}

export_policy!(LeastRatio);
