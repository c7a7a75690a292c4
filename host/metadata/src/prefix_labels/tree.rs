//! A persistent B-tree whose leaves pack the text of their entries into one string.
//!
//! An `OrdMap` takes over twice the memory, with two allocations for each prefix and leaves that are half empty. The
//! shape of a tree depends on its history, so no digest or stored form may depend on the shape.

use super::StreamLabels;
use std::sync::Arc;

/// A node with more entries or children splits. Nodes never merge, but an empty one is removed.
const MAX_WIDTH: usize = if cfg!(test) { 4 } else { 32 };

/// What is set on one prefix.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Entry<'a> {
    pub(super) prefix: &'a str,
    /// The text of a [`StreamLabels`].
    pub(super) labels: &'a str,
    /// The log index of their last change.
    pub(super) changed: u64,
}

/// An entry in its leaf.
#[derive(Clone, Copy)]
pub(super) struct Labelled<'a> {
    text: &'a Arc<str>,
    slot: &'a Slot,
}

impl<'a> Labelled<'a> {
    pub(super) fn entry(self) -> Entry<'a> {
        let Slot { start, middle, end, changed } = *self.slot;
        let prefix = &self.text[start as usize..middle as usize];
        let labels = &self.text[middle as usize..end as usize];
        Entry { prefix, labels, changed }
    }

    /// Shares the text of the leaf.
    pub(super) fn labels(self) -> StreamLabels {
        StreamLabels::within(Arc::clone(self.text), self.slot.middle..self.slot.end)
    }
}

/// Entries by prefix. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Tree(Arc<Node>);

#[derive(Clone, Debug)]
enum Node {
    Leaf(Leaf),
    Branch(Vec<Child>),
}

#[derive(Clone, Debug)]
struct Child {
    /// The lowest prefix that belongs here. The first child of a branch also takes lower ones.
    from: Arc<str>,
    tree: Tree,
}

#[derive(Clone, Debug, Default)]
struct Leaf {
    text: Arc<str>,
    slots: Arc<[Slot]>,
}

/// In the text of a leaf, the prefix is at `start..middle` and its labels are at `middle..end`.
#[derive(Clone, Copy, Debug)]
struct Slot {
    start: u32,
    middle: u32,
    end: u32,
    changed: u64,
}

impl Tree {
    pub(super) fn new() -> Tree {
        Tree::of(Node::Leaf(Leaf::default()))
    }

    fn of(node: Node) -> Tree {
        Tree(Arc::new(node))
    }

    pub(super) fn get(&self, prefix: &str) -> Option<Labelled<'_>> {
        match &*self.0 {
            Node::Leaf(leaf) => leaf.search(prefix).ok().map(|at| leaf.at(at)),
            Node::Branch(children) => children[child_for(children, prefix)].tree.get(prefix),
        }
    }

    /// The entries from `first` on, in order.
    pub(super) fn starting_at<'a>(
        &'a self,
        first: &str,
    ) -> Box<dyn Iterator<Item = Labelled<'a>> + Send + 'a> {
        match &*self.0 {
            Node::Leaf(leaf) => {
                let (Ok(start) | Err(start)) = leaf.search(first);
                Box::new((start..leaf.slots.len()).map(move |at| leaf.at(at)))
            }
            Node::Branch(children) => {
                let at = child_for(children, first);
                let later = children[at + 1..].iter().flat_map(|child| child.tree.starting_at(""));
                Box::new(children[at].tree.starting_at(first).chain(later))
            }
        }
    }

    /// Inserts or replaces an entry. One without labels removes the prefix.
    pub(super) fn put(&mut self, new: Entry<'_>) {
        if let Some(upper) = self.put_and_split(new) {
            let lower = Child { from: Arc::default(), tree: self.clone() };
            *self = Tree::of(Node::Branch(vec![lower, upper]));
        } else if self.is_empty() {
            *self = Tree::new();
        }
    }

    /// Returns the upper half of the top node, if that has become too wide.
    fn put_and_split(&mut self, new: Entry<'_>) -> Option<Child> {
        match Arc::make_mut(&mut self.0) {
            Node::Leaf(leaf) => leaf.put_and_split(new),
            Node::Branch(children) => put_in_branch(children, new),
        }
    }

    fn is_empty(&self) -> bool {
        match &*self.0 {
            Node::Leaf(leaf) => leaf.slots.is_empty(),
            Node::Branch(children) => children.is_empty(),
        }
    }
}

fn child_for(children: &[Child], prefix: &str) -> usize {
    children[1..].partition_point(|child| *child.from <= *prefix)
}

fn put_in_branch(children: &mut Vec<Child>, new: Entry<'_>) -> Option<Child> {
    let at = child_for(children, new.prefix);
    if let Some(upper) = children[at].tree.put_and_split(new) {
        children.insert(at + 1, upper);
    } else if children[at].tree.is_empty() {
        children.remove(at);
    }
    if children.len() <= MAX_WIDTH {
        return None;
    }

    let upper = children.split_off(children.len() / 2);
    let from = Arc::clone(&upper[0].from);
    Some(Child { from, tree: Tree::of(Node::Branch(upper)) })
}

impl Leaf {
    fn pack(entries: &[Entry<'_>]) -> Leaf {
        let bytes: usize = entries.iter().map(|entry| entry.prefix.len() + entry.labels.len()).sum();
        let mut text = String::with_capacity(bytes);
        let mut slots = Vec::with_capacity(entries.len());
        for entry in entries {
            let start = text.len() as u32;
            text.push_str(entry.prefix);
            let middle = text.len() as u32;
            text.push_str(entry.labels);
            slots.push(Slot { start, middle, end: text.len() as u32, changed: entry.changed });
        }
        Leaf { text: text.into(), slots: slots.into() }
    }

    fn at(&self, at: usize) -> Labelled<'_> {
        Labelled { text: &self.text, slot: &self.slots[at] }
    }

    fn search(&self, prefix: &str) -> Result<usize, usize> {
        let text = self.text.as_bytes();
        self.slots
            .binary_search_by(|slot| text[slot.start as usize..slot.middle as usize].cmp(prefix.as_bytes()))
    }

    fn put_and_split(&mut self, new: Entry<'_>) -> Option<Child> {
        let old = std::mem::take(self);
        let mut entries = Vec::with_capacity(old.slots.len() + 1);
        entries.extend((0..old.slots.len()).map(|at| old.at(at).entry()));
        entries.retain(|entry| entry.prefix != new.prefix);
        if !new.labels.is_empty() {
            let at = entries.partition_point(|entry| entry.prefix < new.prefix);
            entries.insert(at, new);
        }

        let kept = if entries.len() > MAX_WIDTH { entries.len() / 2 } else { entries.len() };
        let (lower, upper) = entries.split_at(kept);
        *self = Leaf::pack(lower);

        let from = Arc::from(upper.first()?.prefix);
        Some(Child { from, tree: Tree::of(Node::Leaf(Leaf::pack(upper))) })
    }
}
