//! Hypothetical views, for planning with a policy or a node that differs from the cluster's.

use super::Settings;
use crate::model::{Digest, NodeId, Session, StreamId};
use crate::records::{Live, LiveExtension, Node, Progress, Reported};
use crate::state::State;
use crate::view::View;
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

impl State {
    /// A view in which `policy` has just been activated. Its cost does not depend on the number of streams.
    pub fn with_policy(&self, policy: Digest, settings: Settings) -> View {
        let mut state = self.clone();
        state.set_active(self.index, policy, settings);
        state.view()
    }

    /// A view in which a node has other slots or labels. It must only be used for planning.
    pub fn with_node(&self, node: Node) -> View {
        let mut state = self.clone();
        state.put_node(node);
        state.view()
    }

    /// A view in which a node runs, and is neither draining nor set aside, unless it was removed. It must only be
    /// used for planning.
    pub fn with_node_in_service(&self, id: NodeId) -> View {
        let Some(node) = self.node(id).filter(|_| !self.is_removed(id)) else { return self.view() };
        // A stopped node borrows the registration of another, so that it adds no engine to the cluster.
        let Some(model) = node.live.as_ref().or_else(|| self.sessions().next()) else { return self.view() };
        let session = Session { node: id, epoch: node.highest };
        let live = Live { session, leaving: false, added: LiveExtension::default(), ..Live::clone(model) };

        let mut state = self.clone();
        state.put_node(Node { live: Some(Arc::new(live)), draining: false, ..node.clone() });
        state.live.insert(session, Progress::default());
        // Once one node has reported its load, only those that have are candidates.
        let has_reports = self.registered_nodes().any(|other| self.reported(other.id).is_some());
        if has_reports && self.reported(id).is_none() {
            state.loads.insert(id, Reported::default());
        }
        state.view()
    }

    /// A view in which `policy` is active and the nodes have only the streams that `keep` selects. Its other
    /// indexes and its digests do not match that, so it must only be used for planning.
    pub fn hypothetical(&self, policy: Digest, settings: Settings, keep: impl Fn(StreamId) -> bool) -> View {
        let mut state = self.clone();
        state.set_active(self.index, policy, settings);
        let derived = &mut state.derived;
        derived.placed = select(&derived.placed, &keep);
        derived.open = select(&derived.open, &keep);
        for transfers in [&mut derived.leaving, &mut derived.coming] {
            *transfers = transfers.iter().copied().filter(|(_, id)| keep(*id)).collect();
        }
        state.view()
    }
}

fn select<K: Ord + Copy>(
    index: &OrdMap<K, OrdSet<StreamId>>,
    keep: impl Fn(StreamId) -> bool,
) -> OrdMap<K, OrdSet<StreamId>> {
    let kept = |ids: &OrdSet<StreamId>| ids.iter().copied().filter(|id| keep(*id)).collect::<OrdSet<_>>();
    index.iter().map(|(key, ids)| (*key, kept(ids))).collect()
}
