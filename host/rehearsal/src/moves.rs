//! Sums up the streams that a policy would place on other nodes, by the widest prefix that differs as a whole.

use super::groups::describe_nodes;
use headwater_node_admin_api::stream_groups::shared_directory;
use headwater_node_metadata::NodeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MAX_LINES: usize = 5;

#[derive(Default)]
pub(super) struct Moves {
    /// Each stream with its node now, unless it is refused, and its next one.
    moved: Vec<(Arc<str>, Option<NodeId>, NodeId)>,
    unchanged: BTreeSet<Arc<str>>,
}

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
    pub(crate) fn add(&mut self, name: Arc<str>, now: Option<NodeId>, next: NodeId) {
        self.moved.push((name, now, next));
    }

    pub(crate) fn add_unchanged(&mut self, name: Arc<str>) {
        self.unchanged.insert(name);
    }

    /// Such as ``places `/paid/` on node 3 instead of node 1``. Refused groups come first, then the largest.
    pub(crate) fn lines(self) -> Vec<String> {
        let mut groups = BTreeMap::<(&str, bool), Group>::new();
        for (name, now, next) in &self.moved {
            let group = groups.entry((self.prefix_of(name), now.is_none())).or_default();
            group.name =
                if group.streams == 0 { name.to_string() } else { shared_directory(&group.name, name) };
            group.streams += 1;
            group.now.extend(*now);
            group.next.insert(*next);
        }

        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_by_key(|group| (!group.now.is_empty(), Reverse(group.streams)));
        let mut lines = Vec::from_iter(groups.iter().take(MAX_LINES).map(|group| self.describe(group)));
        if groups.len() > MAX_LINES {
            let streams: u64 = groups[MAX_LINES..].iter().map(|group| group.streams).sum();
            lines.push(format!("places {streams} more differently"));
        }
        lines
    }

    /// The widest directory of a name without an unchanged stream, or else its own. Never the root.
    fn prefix_of<'a>(&self, name: &'a str) -> &'a str {
        let mut directories = name.match_indices('/').skip(1).map(|(at, _)| &name[..=at]);
        let own = directories.clone().last().unwrap_or(name);
        directories.find(|directory| !self.has_unchanged(directory)).unwrap_or(own)
    }

    fn has_unchanged(&self, prefix: &str) -> bool {
        self.unchanged.range(Arc::<str>::from(prefix)..).next().is_some_and(|name| name.starts_with(prefix))
    }

    fn describe(&self, Group { name, streams, now, next }: &Group) -> String {
        let part = if *streams > 1 && self.has_unchanged(name) {
            format!("{streams} streams of ")
        } else {
            String::new()
        };
        let instead = if now.is_empty() {
            ", which is refused now".to_owned()
        } else {
            format!(" instead of {}", describe_nodes(now))
        };
        format!("places {part}`{name}` on {}{instead}", describe_nodes(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_no_prefix_that_has_unchanged_streams() {
        let mut moves = Moves::default();
        for name in ["/t/a/1", "/t/a/x/2", "/t/a/3", "/t/c/1", "/t/c/2", "/u/1", "/u/2"] {
            moves.add(name.into(), Some(NodeId(1)), NodeId(2));
        }
        for name in ["/t/b/1", "/u/3"] {
            moves.add_unchanged(name.into());
        }

        let expected = ["`/t/a/`", "`/t/c/`", "2 streams of `/u/`"];
        assert_eq!(moves.lines(), expected.map(|part| format!("places {part} on node 2 instead of node 1")));
    }
}
