//! Finds what a policy would refuse, reject or fail on that works under the active one.
//!
//! The functions block, and their cost does not depend on the number of streams.

mod causes;
mod placements;
mod requests;
mod sample;

pub use causes::likely_causes;
pub use placements::placements;
pub use requests::requests;

use headwater_metadata::decision::Decision;
use headwater_node_api::rehearsal::{Regression, RegressionExample, RegressionKind};

const MAX_EXAMPLES: usize = 6;
const MAX_EXAMPLES_PER_REASON: usize = 3;

/// The result for streams or for requests.
#[derive(Debug, Default)]
pub struct Findings {
    /// How many were tried.
    pub tried: u64,
    /// Those that would stop working.
    pub regressions: Vec<Regression>,
    /// What was not tried.
    pub gaps: Vec<String>,
}

impl Findings {
    fn add(&mut self, kind: RegressionKind, input: String, reason: String) {
        let index = self.regressions.iter().position(|it| it.kind == kind).unwrap_or_else(|| {
            self.regressions.push(Regression { kind, count: 0, examples: Vec::new() });
            self.regressions.len() - 1
        });
        let Regression { count, examples, .. } = &mut self.regressions[index];
        *count += 1;
        let similar = examples.iter().filter(|it| it.reason == reason).count();
        if examples.len() < MAX_EXAMPLES
            && similar < MAX_EXAMPLES_PER_REASON
            && examples.iter().all(|it| it.input != input)
        {
            examples.push(RegressionExample { input, reason });
        }
    }
}

/// What a decision means for clients. A regression is an increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    None,
    /// The policy failed, and the native rule decided.
    Fallback,
    /// The client gets an error.
    Error,
}

impl Harm {
    pub(crate) fn of(decision: &Decision) -> Harm {
        match decision.node {
            None => Harm::Error,
            Some(_) if decision.failed => Harm::Fallback,
            Some(_) => Harm::None,
        }
    }
}

/// Takes from each source in turn, so that a time limit cuts all of them alike.
fn interleave<T>(sources: impl IntoIterator<Item = Vec<T>>) -> Vec<T> {
    let mut ranked: Vec<_> = sources.into_iter().flat_map(|source| source.into_iter().enumerate()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, item)| item).collect()
}
