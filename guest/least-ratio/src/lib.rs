//! The default policy: places each stream on the node with the fewest streams per slot, and routes to that node.

use headwater_policy_sdk::v3::*;
use std::cmp::Ordering;

/// Has no configuration.
pub struct LeastRatio;

impl Policy for LeastRatio {
    fn describe() -> Description {
        let summary =
            "The node with the fewest streams for its slots takes the next one; ties go to the lowest id.";
        Description::new("least-ratio", env!("CARGO_PKG_VERSION"), summary)
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, _: &Subject, candidates: &[Candidate]) -> Verdict {
        let able = candidates.iter().filter(|node| node.slots > 0);
        let best = able.min_by(|a, b| compare_ratios(a, b).then(a.id.cmp(&b.id)));

        // The cluster stores the reason of each decision, and this one would always be the same.
        Verdict::prefer(best.map(|node| node.id), "")
    }

    fn route(&self, here: NodeId, _: Operation, ownership: Ownership, _: &Request) -> Decision {
        match ownership.owner() {
            Some(owner) if owner != here => Decision::Redirect(owner),
            // This node owns the stream, or has it placed if the request needs an owner.
            _ => Decision::ServeHere,
        }
    }
}

/// Compares `assigned / slots`. Cross-multiplying keeps it exact.
fn compare_ratios(a: &Candidate, b: &Candidate) -> Ordering {
    let left = u128::from(a.assigned) * u128::from(b.slots);
    let right = u128::from(b.assigned) * u128::from(a.slots);
    left.cmp(&right)
}

export_policy!(LeastRatio);
