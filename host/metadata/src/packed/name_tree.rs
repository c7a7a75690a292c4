//! A persistent B+ tree from names to stream ids, without an allocation per name. Each entry carries the usage
//! below it, so the usage of any prefix is a sum along two paths.
//!
//! Empty nodes are removed, but sparse ones are not merged: a node's size follows its contents.

use super::List;
use crate::model::StreamId;
use crate::tenant::Usage;
use std::sync::Arc;

/// A node splits above either limit, which bounds the cost of copying it.
const MAX_KEYS: usize = if cfg!(test) { 4 } else { 64 };
const MAX_KEY_BYTES: usize = 4 << 10;
/// With fewer keys in each node, the branches would hold a second copy of most long names.
const MIN_SPLIT_KEYS: usize = if cfg!(test) { 4 } else { 16 };

#[derive(Clone, Debug, Default)]
pub(crate) struct NameTree(Arc<Node>);

#[derive(Clone, Debug)]
enum Node {
    Leaf(List<(StreamId, Usage)>),
    /// Each key is a lower bound of its child. The first key is unused.
    Branch(List<(Arc<Node>, Usage)>),
}

impl Default for Node {
    fn default() -> Node {
        Node::Leaf(List::default())
    }
}

impl NameTree {
    pub(crate) fn get(&self, name: &str) -> Option<StreamId> {
        let (mut node, key) = (&*self.0, name.as_bytes());
        loop {
            match node {
                Node::Branch(children) => node = &children.values[children.child(key)].0,
                Node::Leaf(ids) => return ids.search(0, key).ok().map(|index| ids.values[index].0),
            }
        }
    }

    /// The usage of the name `prefix` and of the names below it.
    pub(crate) fn usage(&self, prefix: &str) -> Usage {
        // `0` follows `/`.
        let [next, below, end] = [b'\0', b'/', b'0'].map(|byte| [prefix.as_bytes(), &[byte]].concat());
        self.0.usage_between(prefix.as_bytes(), &next).plus(self.0.usage_between(&below, &end))
    }

    /// Adds a name, or replaces its values.
    pub(crate) fn insert(&mut self, name: &str, id: StreamId, usage: Usage) {
        if let (_, Some(right)) = Arc::make_mut(&mut self.0).insert(name.as_bytes(), id, usage) {
            let mut children = List::default();
            children.insert(0, &[], (self.0.clone(), self.0.total()));
            children.insert(1, right.first_key(), (right.clone(), right.total()));
            self.0 = Arc::new(Node::Branch(children));
        }
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<StreamId> {
        let removed = Arc::make_mut(&mut self.0).remove(name.as_bytes());
        while let Node::Branch(children) = &*self.0
            && let [(only, _)] = &children.values[..]
        {
            self.0 = only.clone();
        }
        removed.map(|(id, _)| id)
    }

    /// The names that are at least `first`, in order.
    pub(crate) fn iter_from<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a [u8], StreamId)> + use<'a> {
        // The path to the next name: each node with its next index.
        let (mut path, mut node) = (Vec::new(), &*self.0);
        loop {
            match node {
                Node::Branch(children) => {
                    let index = children.child(first.as_bytes());
                    path.push((node, index + 1));
                    node = &children.values[index].0;
                }
                Node::Leaf(ids) => {
                    path.push((node, ids.lower_bound(first.as_bytes())));
                    break;
                }
            }
        }
        std::iter::from_fn(move || {
            loop {
                let (node, index) = path.pop()?;
                if index < node.len() {
                    path.push((node, index + 1));
                    match node {
                        Node::Branch(children) => path.push((&*children.values[index].0, 0)),
                        Node::Leaf(ids) => return Some((ids.bytes(index), ids.values[index].0)),
                    }
                }
            }
        })
    }
}

impl PartialEq for NameTree {
    fn eq(&self, other: &NameTree) -> bool {
        self.iter_from("").eq(other.iter_from("")) && self.0.total() == other.0.total()
    }
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(ids) => ids.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn first_key(&self) -> &[u8] {
        match self {
            Node::Leaf(ids) => ids.bytes(0),
            Node::Branch(children) => children.bytes(0),
        }
    }

    fn total(&self) -> Usage {
        match self {
            Node::Leaf(ids) => sum(&ids.values),
            Node::Branch(children) => sum(&children.values),
        }
    }

    /// The usage of the keys in `from..to`.
    fn usage_between(&self, from: &[u8], to: &[u8]) -> Usage {
        match self {
            Node::Leaf(ids) => sum(&ids.values[ids.lower_bound(from)..ids.lower_bound(to)]),
            Node::Branch(children) => match &children.values[children.child(from)..=children.child(to)] {
                [(only, _)] => only.usage_between(from, to),
                [(first, _), between @ .., (last, _)] => {
                    first.usage_between(from, to).plus(sum(between)).plus(last.usage_between(from, to))
                }
                [] => Usage::default(),
            },
        }
    }

    /// Returns the key's previous usage, and the upper half if the node was split.
    fn insert(&mut self, key: &[u8], id: StreamId, usage: Usage) -> (Usage, Option<Arc<Node>>) {
        let (old, right) = match self {
            Node::Leaf(ids) => match ids.search(0, key) {
                Ok(index) => (std::mem::replace(&mut ids.values[index], (id, usage)).1, None),
                Err(index) => {
                    ids.insert(index, key, (id, usage));
                    (Usage::default(), ids.split_if_full().map(Node::Leaf))
                }
            },
            Node::Branch(children) => {
                let index = children.child(key);
                let (child, total) = &mut children.values[index];
                let (old, right) = Arc::make_mut(child).insert(key, id, usage);
                *total = total.minus(old).plus(usage);
                let Some(right) = right else { return (old, None) };
                let moved = right.total();
                *total = total.minus(moved);
                children.insert(index + 1, right.first_key(), (right.clone(), moved));
                (old, children.split_if_full().map(Node::Branch))
            }
        };
        (old, right.map(Arc::new))
    }

    fn remove(&mut self, key: &[u8]) -> Option<(StreamId, Usage)> {
        match self {
            Node::Leaf(ids) => ids.search(0, key).ok().map(|index| ids.remove(index)),
            Node::Branch(children) => {
                let index = children.child(key);
                let (child, total) = &mut children.values[index];
                let (id, usage) = Arc::make_mut(child).remove(key)?;
                *total = total.minus(usage);
                if child.len() == 0 {
                    children.remove(index);
                }
                Some((id, usage))
            }
        }
    }
}

fn sum<V>(entries: &[(V, Usage)]) -> Usage {
    entries.iter().fold(Usage::default(), |total, (_, usage)| total.plus(*usage))
}

impl<V: Clone> List<V> {
    /// Binary search from index `low`, with the result of [`slice::binary_search`].
    fn search(&self, mut low: usize, key: &[u8]) -> Result<usize, usize> {
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            match self.bytes(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The index of the first key that is at least `key`.
    fn lower_bound(&self, key: &[u8]) -> usize {
        self.search(0, key).unwrap_or_else(|next| next)
    }

    /// The index of the child that covers `key`.
    fn child(&self, key: &[u8]) -> usize {
        self.search(1, key).unwrap_or_else(|next| next - 1)
    }

    fn split_if_full(&mut self) -> Option<List<V>> {
        if self.len() < MIN_SPLIT_KEYS || (self.len() <= MAX_KEYS && self.bytes.len() <= MAX_KEY_BYTES) {
            return None;
        }
        let middle = self.len() / 2;
        let start = self.start(middle);
        let right = List {
            bytes: self.bytes.split_off(start),
            ends: self.ends.drain(middle..).map(|end| end - start as u32).collect(),
            values: self.values.split_off(middle),
        };
        // Unlike shrinking, copying is sure to release the spare capacity.
        *self = List::clone(self);
        Some(right)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn every_version_matches_a_plain_map(
            steps in proptest::collection::vec(("[a/.0ü]{0,4}", any::<bool>()), 0..250),
            stretch in prop_oneof![Just(1), Just(700)],
        ) {
            let (mut tree, mut model, mut versions) = (NameTree::default(), BTreeMap::new(), Vec::new());
            let removals = steps.iter().map(|(name, _)| (name.clone(), false));
            for ((name, insert), id) in steps.iter().cloned().chain(removals).zip(0..) {
                let name = name.repeat(stretch);
                prop_assert_eq!(tree.get(&name), model.get(&name).copied());
                if insert {
                    tree.insert(&name, StreamId(id), Usage { streams: 1, bytes: id });
                    model.insert(name.clone(), StreamId(id));
                } else {
                    prop_assert_eq!(tree.remove(&name), model.remove(&name));
                }
                if id % 10 == 0 {
                    versions.push((tree.clone(), model.clone(), name));
                }
            }
            prop_assert_eq!(tree.0.len(), 0);
            for (tree, model, first) in versions {
                let expected = model.range(first.clone()..).map(|(name, id)| (name.as_bytes(), *id));
                prop_assert!(tree.iter_from(&first).eq(expected));
                for prefix in ["", "a", "/", &first] {
                    let covers = |name: &str| name == prefix || name.starts_with(&format!("{prefix}/"));
                    let covered = model.iter().filter(|(name, _)| covers(name));
                    let usages = covered.map(|(_, id)| Usage { streams: 1, bytes: id.0 });
                    prop_assert_eq!(tree.usage(prefix), usages.fold(Usage::default(), Usage::plus));
                }
            }
        }
    }
}
