//! A minimal policy that is easy to recognize in tests: it always chooses the highest node id.

use headwater_policy_sdk::v3::{
    Candidate, Description, Policy, Subject, Verdict, export_policy, without_configuration,
};

/// Places every stream on the node with the highest id.
pub struct HighestId;

impl Policy for HighestId {
    fn describe() -> Description {
        Description::new("highest-id", env!("CARGO_PKG_VERSION"), "The highest node id takes everything.")
    }

    fn configure(text: &str) -> Result<Self, String> {
        without_configuration(Self, text)
    }

    fn place(&self, _: &Subject, candidates: &[Candidate]) -> Verdict {
        Verdict::prefer(candidates.iter().map(|candidate| candidate.id).max(), "the highest id")
    }
}

export_policy!(HighestId);

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_policy_sdk::v3::Choice;

    #[test]
    fn chooses_the_highest_id() {
        let node = |id| Candidate { id, slots: 1, assigned: 100 - id, labels: Vec::new(), load: None };
        assert_eq!(
            HighestId.place(&Subject::default(), &[node(1), node(9), node(4)]).choice,
            Choice::Node(9)
        );
        assert_eq!(HighestId.place(&Subject::default(), &[]).choice, Choice::NoPreference);
    }
}
