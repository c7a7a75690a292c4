//! Keeps two changes that are each safe from together leaving the streams of a prefix without a node.

use crate::digest::sha;
use crate::model::Digest;
use crate::state::State;

/// Bounds the work in apply. It also keeps the tenants of a large platform from outdating a change of their parent
/// for ever.
const MAX_COMPARED_PREFIXES: usize = 100;

impl State {
    /// Summarizes the state on which a change of the labels of `prefix` is judged: the policy, the nodes' labels, and
    /// the labels above, on and below the prefix. While the prefix has no streams, only that counts.
    pub fn label_basis(&self, prefix: &str) -> Digest {
        if !self.has_streams_below(prefix) {
            return Digest(sha("label basis", &()));
        }

        let inherited = prefix.rsplit_once('/').map(|(parent, _)| self.stream_labels(parent));
        let labelled = self.labelled_prefixes(prefix, None).take(MAX_COMPARED_PREFIXES);
        let in_use = Vec::from_iter(labelled.filter(|(labelled, _)| self.has_streams_below(labelled)));
        Digest(sha("label basis", &(self.constraints_index(), inherited, in_use)))
    }
}
