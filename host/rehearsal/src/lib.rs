//! Finds the decisions that a policy would change, above all what it would refuse, reject or fail on that works
//! under the active one, which of that one's rules it would lift, and what outages would do under it.
//!
//! The functions block, and their cost does not depend on the number of streams. Each call is one step, which
//! takes a new sample and continues in it from a cursor.
//!
//! `simulate` and `timeline` need no cluster. They run a policy on described nodes, step by step or over time.

#![warn(unreachable_pub)]

mod causes;
mod groups;
mod label_change;
mod labelled;
mod layout;
mod made_up;
mod moves;
mod node_change;
mod outages;
mod permissions;
mod placements;
mod recorded;
mod requests;
mod router;
mod sample;
mod senders;
pub mod simulate;
mod situation;
mod stream_requests;
pub mod timeline;

pub use causes::likely_causes;
pub use label_change::label_change;
pub use node_change::node_change;
pub use outages::{OutageOptions, has_zones};
pub use permissions::lifted_constraints;
pub use placements::placements;
pub use requests::{Requests, requests};

use headwater_node_admin_api::difference::DecisionChanges;
use headwater_node_admin_api::outages::Outage;
use headwater_node_admin_api::rehearsal::{Regression, RegressionExample, RegressionKind, SampleCursor};
use headwater_node_admin_api::stream_groups::StreamGroup;
use headwater_node_metadata::decision::Harm;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

const MAX_EXAMPLES: usize = 6;
const MAX_EXAMPLES_PER_REASON: usize = 3;

/// The result for streams or for requests.
#[derive(Debug, Default)]
pub struct Findings {
    /// What this step and the earlier ones have tried.
    pub cursor: SampleCursor,
    /// How many are left for later steps.
    pub remaining: u64,
    /// Those that would stop working, and those that a rule would no longer stop.
    pub regressions: Vec<Regression>,
    /// How the decisions of this step would change.
    pub changes: DecisionChanges,
    /// What was not tried.
    pub gaps: Vec<String>,
    /// Whose recent requests would be rejected.
    pub lockouts: Vec<String>,
    /// Which requests would be newly admitted, or which nodes newly permitted.
    pub lifted: Vec<String>,
    /// The older requests, and the made-up requests and streams, that would stop working.
    pub warnings: Vec<String>,
    /// The sampled streams for which something is lifted or would stop working. `lifted` and `warnings` omit them.
    pub stream_groups: Vec<StreamGroup>,
    /// Why the nodes may not know all clients.
    pub caveats: Vec<String>,
    /// Whether the sample has only made-up items.
    pub is_made_up: bool,
    /// The headers that were not recorded with a request among the regressions, and may be why it fails.
    pub unknown_headers: BTreeSet<String>,
    /// Whether a refused stream among the regressions would be placed if it had more labels.
    pub lacks_labels: bool,
    /// What each outage would do to the streams of this step.
    pub outages: Vec<Outage>,
    /// A scenario file with a stream that an outage strands.
    pub scenario: Option<String>,
}

impl Findings {
    fn starting_at(cursor: SampleCursor) -> Findings {
        Findings { cursor, ..Findings::default() }
    }

    /// Calls `attempt` for the items after the cursor, while `has_time` returns true.
    ///
    /// The order is that of the hashes of their keys. Unlike an index, it is the same in the next step's sample.
    fn try_each<T, K: Hash>(
        &mut self,
        items: Vec<T>,
        key: impl Fn(&T) -> K,
        has_time: &dyn Fn() -> bool,
        mut attempt: impl FnMut(&mut Findings, T),
    ) {
        let mut pending = Vec::from_iter(items.into_iter().map(|item| (hash(key(&item)), item)));
        pending.retain(|(hash, _)| *hash > self.cursor.last);
        pending.sort_by_key(|(hash, _)| *hash);
        self.remaining = pending.len() as u64;
        for (hash, item) in pending.into_iter().take_while(|_| has_time()) {
            headwater_node_env::fail_point_blocking!("rehearsal.item");
            self.cursor = SampleCursor { tried: self.cursor.tried + 1, last: hash };
            self.remaining -= 1;
            attempt(self, item);
        }
    }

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
            let position = examples.partition_point(|it| it.input < input);
            examples.insert(position, RegressionExample { input, reason });
        }
    }
}

/// Never 0, which is the cursor before the first item.
fn hash(key: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn steps_try_each_item_once_while_the_sample_changes() {
        let mut cursor = SampleCursor::default();
        let mut tried = Vec::new();
        for step in 0.. {
            let newer = 2000 + 50 * step..2050 + 50 * step;
            let items = Vec::from_iter(newer.chain(0..1189_u64));
            let time = Cell::new(122_u32);
            let has_time = || time.replace(time.get().saturating_sub(1)) > 0;
            let mut findings = Findings::starting_at(cursor);
            findings.try_each(items, |item| *item, &has_time, |_, item| tried.push(item));
            cursor = findings.cursor;
            if findings.remaining == 0 {
                break;
            }
            assert_eq!(cursor.tried, 122 * (step + 1));
        }
        assert_eq!(cursor.tried, tried.len() as u64);
        tried.retain(|item| *item < 2000);
        tried.sort_unstable();
        assert_eq!(tried, Vec::from_iter(0..1189));
    }
}
