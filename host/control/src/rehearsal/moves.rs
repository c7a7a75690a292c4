//! Sums up the streams that a policy would place on other nodes, by the first segment of their names.

use super::groups::{first_segment, shared_directory};
use headwater_metadata::NodeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const MAX_LINES: usize = 5;

/// The groups by first segment, and by whether the active policy refuses them.
#[derive(Default)]
pub(super) struct Moves(BTreeMap<(String, bool), Group>);

#[derive(Default)]
struct Group {
    /// The name of its only stream, or else the directory that they share.
    name: String,
    streams: u64,
    now: BTreeSet<NodeId>,
    next: BTreeSet<NodeId>,
}

impl Moves {
    /// `now` is `None` for a refusal.
    pub fn add(&mut self, name: &str, now: Option<NodeId>, next: NodeId) {
        let group = self.0.entry((first_segment(name), now.is_none())).or_default();
        group.name = if group.streams == 0 { name.to_owned() } else { shared_directory(&group.name, name) };
        group.streams += 1;
        group.now.extend(now);
        group.next.insert(next);
    }

    /// Such as ``places `/paid/` on node 3 instead of node 1``. Refused groups come first, then the largest.
    pub fn lines(self) -> Vec<String> {
        let mut groups = Vec::from_iter(self.0.into_values());
        groups.sort_by_key(|group| (!group.now.is_empty(), Reverse(group.streams)));

        let mut lines = Vec::new();
        for Group { name, now, next, .. } in groups.iter().take(MAX_LINES) {
            let instead = if now.is_empty() {
                ", which is refused now".to_owned()
            } else {
                format!(" instead of {}", nodes(now))
            };
            lines.push(format!("places `{name}` on {}{instead}", nodes(next)));
        }

        if groups.len() > MAX_LINES {
            let streams: u64 = groups[MAX_LINES..].iter().map(|group| group.streams).sum();
            lines.push(format!("places {streams} more differently"));
        }
        lines
    }
}

fn nodes(ids: &BTreeSet<NodeId>) -> String {
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", Vec::from_iter(ids.iter().map(NodeId::to_string)).join(", "))
}
