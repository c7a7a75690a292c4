//! Replays recorded placements against another policy.
//!
//! Each call gets the recorded candidates, with stream counts adjusted for the policy's own earlier choices.
//! When a node's recorded count drops, its most recently placed streams are assumed to have ended, wherever
//! the policy put them. Load is not recorded, so policies see none.

use super::{Named, Simulated, Spread, Step};
use headwater_node_metadata::decision::{Context, Trigger};
use headwater_node_metadata::{NodeId, StreamId, StreamLabels, Subject};
use headwater_node_policy::{Description, History, Node, PlacementRecord, ResourceError, Trial};
use std::collections::BTreeMap;

/// Runs a policy on the recorded placements. `moved` counts those whose owner differs from the recorded one.
pub fn replay(policy: &Trial, history: &History) -> Result<Simulated, ResourceError> {
    let mut counts = Counts::default();
    let mut owners = Vec::new();
    let mut fallbacks = BTreeMap::new();
    for record in &history.placements {
        record.candidates.iter().for_each(|(id, _, assigned)| counts.recorded(*id, *assigned));
        let nodes: Vec<Node> = record
            .candidates
            .iter()
            .map(|(id, slots, assigned)| {
                let node = node(history, *id, *slots);
                Node { assigned: counts.corrected(*id, *assigned), ..node }
            })
            .collect();
        let subject = Subject {
            id: StreamId(record.id),
            name: record.stream.as_str().into(),
            content_type: record.content_type.as_str().into(),
            proposer: NodeId(record.proposer),
            proposer_labels: policy.visible(&node(history, record.proposer, 1).labels),
            labels: StreamLabels::from_iter(history.stream_labels.get(&record.stream).into_iter().flatten()),
        };

        let candidates = policy.candidates(&nodes);
        let placed = policy.decide(&subject, &candidates, None, Trigger::FirstUse, &Context::default())?;
        let owner = placed.node.map(|node| node.0);
        if let Some(cause) = placed.fallback {
            *fallbacks.entry(cause.as_str()).or_default() += 1;
        }
        counts.placed(record.owner, owner.unwrap_or(record.owner));
        owners.push(owner);
    }

    let what = format!("{} recorded placements, decided again", owners.len());
    let step = step(history, what, owners, fallbacks);
    Ok(Simulated { policy: policy.description().clone(), steps: vec![step] })
}

/// How many streams each node would have if the policy had decided.
#[derive(Default)]
struct Counts {
    /// The difference from each node's recorded count.
    ahead: BTreeMap<u64, i64>,
    /// For the streams recorded on each node, the owners that the policy chose, oldest first.
    came: BTreeMap<u64, Vec<u64>>,
    /// Each node's recorded count after the last placement.
    had: BTreeMap<u64, u64>,
}

impl Counts {
    /// Updates a node with its recorded count at the next placement.
    fn recorded(&mut self, node: u64, assigned: u64) {
        let ended = self.had.insert(node, assigned).unwrap_or(assigned).saturating_sub(assigned);
        for _ in 0..ended {
            let Some(there) = self.came.get_mut(&node).and_then(Vec::pop) else { break };
            self.shift(there, node);
        }
    }

    fn corrected(&self, node: u64, assigned: u64) -> u64 {
        assigned.saturating_add_signed(self.ahead.get(&node).copied().unwrap_or(0))
    }

    /// Accounts for a stream with its recorded owner and the owner that the policy chose.
    fn placed(&mut self, recorded: u64, policy: u64) {
        self.came.entry(recorded).or_default().push(policy);
        *self.had.entry(recorded).or_default() += 1;
        self.shift(recorded, policy);
    }

    fn shift(&mut self, from: u64, to: u64) {
        *self.ahead.entry(from).or_default() -= 1;
        *self.ahead.entry(to).or_default() += 1;
    }
}

/// Presents the recorded placements as a simulation result.
pub fn recorded(history: &History) -> Simulated {
    let owners = history.placements.iter().map(|record| Some(record.owner)).collect();
    let step = step(history, "the placements as they were".to_owned(), owners, BTreeMap::new());
    let policy = Description {
        name: "recorded".to_owned(),
        version: "history".to_owned(),
        summary: "What the cluster decided then.".to_owned(),
        ..Description::default()
    };
    Simulated { policy, steps: vec![step] }
}

fn step(
    history: &History,
    what: String,
    owners: Vec<Option<u64>>,
    fallbacks: BTreeMap<&'static str, u64>,
) -> Step {
    // Use each node's last recorded slots.
    let last: BTreeMap<u64, u32> = history
        .placements
        .iter()
        .flat_map(|record| &record.candidates)
        .map(|(id, slots, _)| (*id, *slots))
        .collect();
    let nodes: Vec<Named> = last
        .into_iter()
        .map(|(id, slots)| Named { name: id.to_string(), node: node(history, id, slots) })
        .collect();

    let mut numbers = BTreeMap::new();
    let tenants: Vec<u64> = history
        .placements
        .iter()
        .map(|record| {
            let next = numbers.len() as u64;
            *numbers.entry(tenant(record)).or_insert(next)
        })
        .collect();

    let differs = |(record, owner): &(&PlacementRecord, &Option<u64>)| **owner != Some(record.owner);
    let moved = history.placements.iter().zip(&owners).filter(differs).count() as u64;
    let spread = Spread::of(&nodes, tenants.into_iter().zip(owners.iter().copied()));
    Step { what, spread, moved, would_move: None, fallbacks, owners }
}

/// The first segment of the path.
fn tenant(record: &PlacementRecord) -> &str {
    record.stream.trim_start_matches('/').split('/').next().unwrap_or_default()
}

fn node(history: &History, id: u64, slots: u32) -> Node {
    let labels = history.labels.get(&id).cloned().unwrap_or_default();
    Node { labels, ..Node::new(id, slots) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::decision::Config;
    use headwater_node_policy::builtin;

    fn record(id: u64, owner: u64, candidates: &[(u64, u32, u64)]) -> PlacementRecord {
        PlacementRecord {
            id,
            stream: format!("/tenant/{id}"),
            content_type: "text/plain".to_owned(),
            proposer: 1,
            owner,
            policy: None,
            candidates: candidates.to_vec(),
        }
    }

    #[test]
    fn recorded_policy_reproduces_its_placements() {
        let placements = vec![
            record(1, 1, &[(1, 1, 0), (2, 1, 0)]),
            record(2, 2, &[(1, 1, 1), (2, 1, 0)]),
            record(3, 1, &[(1, 1, 1), (2, 1, 1)]),
        ];
        let history = History { placements, ..History::default() };
        let builtin = Trial::load(builtin().1, &Config::default()).expect("loads");
        let again = replay(&builtin, &history).expect("runs");
        assert_eq!(again.steps[0].moved, 0);
        assert_eq!(again.steps[0].owners, recorded(&history).steps[0].owners);
    }

    #[test]
    fn counts_reflect_the_replayed_decisions() {
        // Every stream was recorded on node 1, and the recorded counts reflect that.
        let placements = (0..10).map(|n| record(n, 1, &[(1, 1, n), (2, 1, 0)])).collect();
        let history = History { placements, ..History::default() };
        let builtin = Trial::load(builtin().1, &Config::default()).expect("loads");
        let step = &replay(&builtin, &history).expect("runs").steps[0];
        let streams: Vec<u64> = step.spread.nodes.iter().map(|share| share.streams).collect();
        assert_eq!(
            (streams, step.moved),
            (vec![5, 5], 5),
            "with unadjusted counts, node 2 would receive nine"
        );
    }

    #[test]
    fn ended_streams_are_not_counted() {
        // Each stream ends before the next is placed, so node 1 always has the lowest ratio.
        let placements = (0..10).map(|n| record(n, 2, &[(1, 1, 0), (2, 1, 0)])).collect();
        let history = History { placements, ..History::default() };
        let builtin = Trial::load(builtin().1, &Config::default()).expect("loads");
        let owners = &replay(&builtin, &history).expect("runs").steps[0].owners;
        assert_eq!(*owners, vec![Some(1); 10]);
    }
}
