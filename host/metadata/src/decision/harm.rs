//! Ranks decisions, so that rehearsals and probation agree on what a regression is.

use super::Decision;

/// What a decision means for clients. A regression is an increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// The request is served as the policy intends.
    None,
    /// The policy failed, and the native rule decided.
    Fallback,
    /// The client gets an error.
    Error,
}

impl Harm {
    /// The harm of a placement.
    pub fn of(decision: &Decision) -> Harm {
        match decision.node {
            None => Harm::Error,
            Some(_) if decision.failed => Harm::Fallback,
            Some(_) => Harm::None,
        }
    }
}
