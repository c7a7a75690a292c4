//! A persistent B+ tree from names to stream ids, without an allocation per name.
//!
//! Empty nodes are removed, but sparse ones are not merged: a node's size follows its contents.

use super::List;
use crate::model::StreamId;
use std::sync::Arc;

/// A node splits above either limit, which bounds the cost of copying it.
const MAX_KEYS: usize = if cfg!(test) { 4 } else { 64 };
const MAX_KEY_BYTES: usize = 4 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct NameTree(Arc<Node>);

#[derive(Clone, Debug)]
enum Node {
    Leaf(List<StreamId>),
    /// Each key is a lower bound of its child. The first key is unused.
    Branch(List<Arc<Node>>),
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
                Node::Branch(children) => node = &children.values[children.child(key)],
                Node::Leaf(ids) => return ids.search(0, key).ok().map(|index| ids.values[index]),
            }
        }
    }

    pub(crate) fn insert(&mut self, name: &str, id: StreamId) {
        if let Some(right) = Arc::make_mut(&mut self.0).insert(name.as_bytes(), id) {
            let mut children = List::default();
            children.insert(0, &[], self.0.clone());
            children.insert(1, right.first_key(), right.clone());
            self.0 = Arc::new(Node::Branch(children));
        }
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<StreamId> {
        let id = Arc::make_mut(&mut self.0).remove(name.as_bytes());
        while let Node::Branch(children) = &*self.0
            && let [only] = &children.values[..]
        {
            self.0 = only.clone();
        }
        id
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
                    node = &children.values[index];
                }
                Node::Leaf(ids) => {
                    let (Ok(index) | Err(index)) = ids.search(0, first.as_bytes());
                    path.push((node, index));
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
                        Node::Branch(children) => path.push((&*children.values[index], 0)),
                        Node::Leaf(ids) => return Some((ids.bytes(index), ids.values[index])),
                    }
                }
            }
        })
    }
}

impl PartialEq for NameTree {
    fn eq(&self, other: &NameTree) -> bool {
        self.iter_from("").eq(other.iter_from(""))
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

    /// Returns the upper half if the node was split.
    fn insert(&mut self, key: &[u8], id: StreamId) -> Option<Arc<Node>> {
        let right = match self {
            Node::Leaf(ids) => {
                match ids.search(0, key) {
                    Ok(index) => ids.values[index] = id,
                    Err(index) => ids.insert(index, key, id),
                }
                Node::Leaf(ids.split_if_full()?)
            }
            Node::Branch(children) => {
                let index = children.child(key);
                let right = Arc::make_mut(&mut children.values[index]).insert(key, id)?;
                children.insert(index + 1, right.first_key(), right.clone());
                Node::Branch(children.split_if_full()?)
            }
        };
        Some(Arc::new(right))
    }

    fn remove(&mut self, key: &[u8]) -> Option<StreamId> {
        match self {
            Node::Leaf(ids) => ids.search(0, key).ok().map(|index| ids.remove(index)),
            Node::Branch(children) => {
                let index = children.child(key);
                let id = Arc::make_mut(&mut children.values[index]).remove(key);
                if children.values[index].len() == 0 {
                    children.remove(index);
                }
                id
            }
        }
    }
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

    /// The index of the child that covers `key`.
    fn child(&self, key: &[u8]) -> usize {
        self.search(1, key).unwrap_or_else(|next| next - 1)
    }

    fn split_if_full(&mut self) -> Option<List<V>> {
        // Both halves need two keys, or long names would make the tree degenerate.
        if self.len() < 4 || (self.len() <= MAX_KEYS && self.bytes.len() <= MAX_KEY_BYTES) {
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
            steps in proptest::collection::vec(("[abü]{0,4}", any::<bool>()), 0..250),
            stretch in prop_oneof![Just(1), Just(700)],
        ) {
            let (mut tree, mut model, mut versions) = (NameTree::default(), BTreeMap::new(), Vec::new());
            let removals = steps.iter().map(|(name, _)| (name.clone(), false));
            for ((name, insert), id) in steps.iter().cloned().chain(removals).zip(0..) {
                let name = name.repeat(stretch);
                prop_assert_eq!(tree.get(&name), model.get(&name).copied());
                if insert {
                    tree.insert(&name, StreamId(id));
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
            }
        }
    }
}
