//! Queries. Requests read only a `View`, an immutable copy published after each applied batch at the cost of
//! a few reference counts.
//!
//! `effective` resolves ownership for routing. It alone resolves the streams of ended sessions, lazily, which
//! keeps eviction cheap.

use crate::command::SessionState;
use crate::model::*;
use crate::placement::Candidate;
use crate::records::*;
use crate::state::{State, Totals};
use crate::storage::Order;
use imbl::OrdSet;
use imbl::ordset::DiffItem;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// An immutable copy of the state. Dereferences to [`State`].
#[derive(Clone, Debug, Default)]
pub struct View(State);

impl Deref for View {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

/// A stream's effective ownership, for routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effective {
    /// The stream does not exist.
    Unregistered,
    /// Needs placement: never placed, refused, or placed on a node that is unregistered, draining or not
    /// checked against the current policy.
    Unplaced,
    /// Placed on this node, or left there by its own restart.
    Placed(NodeId),
    /// Open in this live session.
    Opened(Session),
    /// A transfer is pending: all requests go to the target.
    Transferring(Transfer),
    /// Released, or its owner was evicted. Any node may open it once any pending recovery is done, with or
    /// without placing it first.
    Released(NodeId),
}

/// The number of streams that a node has, for drains and status output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Assigned {
    /// Placed on it.
    pub placed: u64,
    /// Open in any of its sessions.
    pub opened: u64,
}

impl Assigned {
    /// The count that placement uses.
    pub fn total(&self) -> u64 {
        self.placed + self.opened
    }
}

impl State {
    /// An immutable copy.
    pub fn view(&self) -> View {
        View(self.clone())
    }

    /// Log index of the last applied entry.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Looks up a stream, including a deleted one that is kept for its forks.
    pub fn stream(&self, id: StreamId) -> Option<&Arc<Stream>> {
        self.streams.get(id)
    }

    /// Like [`State::stream`], for background work that visits many streams. It caches nothing.
    pub fn peek_stream(&self, id: StreamId) -> Option<Cow<'_, Stream>> {
        self.streams.peek(id)
    }

    /// All streams by id, including deleted ones that are kept for their forks. Unlike lookups, this caches nothing.
    pub fn all_streams(&self) -> impl Iterator<Item = Cow<'_, Stream>> {
        self.streams.scan()
    }

    /// The stream with the lowest id from `first` on, including a deleted one that is kept for its forks.
    pub fn next_stream_from(&self, first: StreamId) -> Option<StreamId> {
        self.streams.scan_from(first).next().map(|stream| stream.id)
    }

    /// Whether a stream, including a deleted one, was ever open at this epoch. A WAL record for one that was
    /// not proves that this state lacks acknowledged entries.
    pub fn ever_opened(&self, id: StreamId, epoch: StreamEpoch) -> bool {
        match self.stream(id) {
            Some(stream) => epoch <= stream.epoch,
            None => id < self.next_stream,
        }
    }

    /// Looks up a stream by name, including a deleted one that is kept for its forks. From cluster version
    /// 15, an equivalent spelling matches if no stored name does.
    pub fn stream_by_name(&self, name: &str) -> Option<&Arc<Stream>> {
        self.stream(self.resolve(name)?)
    }

    /// Streams whose name starts with `prefix` and is greater than `after`, sorted by name. Skips deleted
    /// streams.
    pub fn streams_by_name<'a>(
        &'a self,
        after: Option<&str>,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Stream>> + 'a {
        self.streams_in_order(after, prefix, Order::Ascending)
    }

    /// Like [`State::streams_by_name`], but backwards: the names are less than `after`, and the greatest is first.
    pub fn streams_by_name_desc<'a>(
        &'a self,
        after: Option<&str>,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Stream>> + 'a {
        self.streams_in_order(after, prefix, Order::Descending)
    }

    /// [`State::streams_by_name`] in either order.
    pub fn streams_in_order<'a>(
        &'a self,
        after: Option<&str>,
        prefix: &'a str,
        order: Order,
    ) -> impl Iterator<Item = &'a Arc<Stream>> + use<'a> {
        self.resolve_prefix(prefix.into(), after.map(Arc::from), order)
            .filter_map(|id| self.stream(id))
            .filter(|stream| !stream.deleted)
    }

    /// The number of streams in each ownership state.
    pub fn totals(&self) -> Totals {
        self.derived.totals
    }

    /// A node that registered at least once.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// All nodes that ever registered, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.map().values()
    }

    /// The nodes that have a session, by id. Its cost does not depend on the nodes that have left.
    pub fn registered_nodes(&self) -> impl Iterator<Item = &Node> {
        self.live.map().keys().filter_map(|session| self.node(session.node))
    }

    /// The registered session of a node.
    pub fn session_of(&self, node: NodeId) -> Option<Session> {
        self.node(node)?.session()
    }

    /// The registered sessions, by node.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Live>> {
        self.registered_nodes().filter_map(|node| node.live.as_ref())
    }

    /// The state of a session.
    pub fn session_state(&self, session: Session) -> SessionState {
        if self.session_of(session.node) == Some(session) {
            return SessionState::Registered;
        }
        if self.is_pruned(session) {
            return SessionState::Retired(RetiredBy::Replaced);
        }
        self.retired.get(&session).map_or(SessionState::Unknown, |retired| SessionState::Retired(retired.why))
    }

    /// Number of the last entry and trim point of a registered session.
    pub fn progress(&self, session: Session) -> Option<&Progress> {
        self.live.get(&session)
    }

    /// A session that ended.
    pub fn retired(&self, session: Session) -> Option<&Retired> {
        self.retired.get(&session)
    }

    /// Ended sessions that have not been pruned, by node and epoch.
    pub fn all_retired(&self) -> impl Iterator<Item = &Retired> {
        self.retired.map().values()
    }

    /// Whether an ended session's WAL must be kept because it has the only copy of some data. It is kept
    /// permanently if the state cannot account for its records, and otherwise until each stream that lost
    /// records in it is deleted or its loss is accepted.
    pub fn keeps_log(&self, ended: &Retired) -> bool {
        let undecided = |id| self.stream(id).is_some_and(|stream| stream.damaged && !stream.deleted);
        ended.unexplained || ended.lost.iter().copied().any(undecided)
    }

    /// Ended sessions whose WAL has not been sealed and replayed yet, by node and epoch.
    pub fn unrecovered(&self) -> impl Iterator<Item = &Retired> {
        self.derived.unrecovered.iter().filter_map(|session| self.retired(*session))
    }

    /// Streams open in a session, registered or ended.
    pub fn open_in(&self, session: Session) -> impl Iterator<Item = StreamId> {
        self.derived.open.get(&session).into_iter().flat_map(OrdSet::iter).copied()
    }

    /// How many streams are open in a session.
    pub fn open_count(&self, session: Session) -> u64 {
        self.derived.open.get(&session).map_or(0, |open| open.len() as u64)
    }

    /// Streams placed on a node and not open.
    pub fn placed_on(&self, node: NodeId) -> impl Iterator<Item = StreamId> {
        self.derived.placed.get(&node).into_iter().flat_map(OrdSet::iter).copied()
    }

    /// How many streams a node has, whether it is registered or not.
    pub fn assigned(&self, node: NodeId) -> Assigned {
        let sessions = Session { node, epoch: Epoch(0) }..=Session { node, epoch: Epoch(u64::MAX) };
        Assigned {
            placed: self.derived.placed.get(&node).map_or(0, |placed| placed.len() as u64),
            opened: self.derived.open.range(sessions).map(|(_, open)| open.len() as u64).sum(),
        }
    }

    /// Streams that reject appends until an operator accepts a loss.
    pub fn damaged(&self) -> impl ExactSizeIterator<Item = StreamId> {
        self.derived.damaged.iter().copied()
    }

    /// Pending transfers, by source.
    pub fn transfers(&self) -> impl Iterator<Item = &Arc<Stream>> {
        self.derived.leaving.iter().filter_map(|(_, id)| self.stream(*id))
    }

    /// How many transfers are pending.
    pub fn transfer_count(&self) -> usize {
        self.derived.leaving.len()
    }

    /// Streams with a pending transfer away from this node.
    pub fn leaving(&self, source: NodeId) -> impl Iterator<Item = StreamId> {
        let all = (source, StreamId(0))..=(source, StreamId(u64::MAX));
        self.derived.leaving.range(all).map(|(_, id)| *id)
    }

    /// Streams with a pending transfer to this node.
    pub fn coming(&self, target: NodeId) -> impl Iterator<Item = StreamId> {
        let all = (target, StreamId(0))..=(target, StreamId(u64::MAX));
        self.derived.coming.range(all).map(|(_, id)| *id)
    }

    /// Streams that are not open and are past their expiry at `now_ms`, each with that time. They are in that
    /// order, follow `after` and may be held. Open streams are expired by their owners.
    pub fn expired(
        &self,
        now_ms: u64,
        after: Option<(u64, StreamId)>,
    ) -> impl Iterator<Item = (u64, StreamId)> {
        self.derived.expiring.due(now_ms, after)
    }

    /// The forks of a stream, including deleted ones that are kept for their own forks.
    pub fn forks_of(&self, source: StreamId) -> impl Iterator<Item = &Arc<Stream>> {
        let all = (source, StreamId(0))..=(source, StreamId(u64::MAX));
        self.derived.forks.range(all).filter_map(|((_, id), _)| self.stream(id))
    }

    /// A stream's retention limits.
    pub fn retention(&self, stream: StreamId) -> Retention {
        self.limits(stream).unwrap_or_default()
    }

    /// The active policy.
    pub fn active_policy(&self) -> &Active {
        &self.active
    }

    /// A policy by the SHA-256 of its component.
    pub fn policy(&self, digest: Digest) -> Option<&Policy> {
        self.policies.get(&digest)
    }

    /// The newest policy of a name.
    pub fn policy_by_name(&self, name: &str) -> Option<&Policy> {
        self.policies().filter(|policy| &*policy.name == name).max_by_key(|policy| policy.put_index)
    }

    /// All policies, by digest.
    pub fn policies(&self) -> impl Iterator<Item = &Policy> {
        self.policies.map().values()
    }

    /// The recent policy changes, oldest first.
    pub fn audit(&self) -> impl Iterator<Item = &Audit> {
        self.audit.map().values()
    }

    /// The engine fingerprint that all registered sessions have in common.
    pub(crate) fn common_engine(&self) -> Option<Digest> {
        match self.derived.engines.len() {
            1 => self.derived.engines.keys().next().copied(),
            _ => None,
        }
    }

    /// A registered node's last load report.
    pub fn reported(&self, node: NodeId) -> Option<&Reported> {
        self.loads.get(&node)
    }

    /// The nodes that can be assigned streams, by id, with the inputs in `needs`. A newly registered node is
    /// not serving yet, so it becomes a candidate with its first load report, unless no eligible node has
    /// reported.
    pub fn candidates(&self, needs: Needs) -> Vec<Candidate> {
        let serves = |node: &Node| node.takes_streams() && self.reported(node.id).is_some();
        let any = self.registered_nodes().any(serves);
        let takers =
            self.registered_nodes().filter(|node| if any { serves(node) } else { node.takes_streams() });
        takers.map(|node| self.candidate(node, needs)).collect()
    }

    pub(crate) fn candidate(&self, node: &Node, needs: Needs) -> Candidate {
        Candidate {
            id: node.id,
            slots: node.slots,
            assigned: self.assigned(node.id).total(),
            labels: if needs.labels { (*node.labels).clone() } else { BTreeMap::new() },
            load: self.reported(node.id).filter(|_| needs.load).copied(),
        }
    }

    /// Whether any node may be given streams.
    pub fn has_candidate(&self) -> bool {
        self.registered_nodes().any(Node::takes_streams)
    }

    /// A stream's effective ownership, for routing.
    pub fn effective(&self, stream: &Stream) -> Effective {
        if stream.deleted {
            return Effective::Unregistered;
        }
        if let Some(transfer) = stream.transfer {
            return Effective::Transferring(transfer);
        }
        match stream.ownership {
            Ownership::Unplaced | Ownership::Refused(_) => Effective::Unplaced,
            Ownership::Released(node) => Effective::Released(node),
            Ownership::Placed(node) if self.placement_holds(node) && self.is_approved(stream, node) => {
                Effective::Placed(node)
            }
            Ownership::Placed(_) => Effective::Unplaced,
            Ownership::Opened(session) => match self.retired(session) {
                None => Effective::Opened(session),
                Some(ended) if ended.keeps_streams() && self.session_of(session.node).is_some() => {
                    Effective::Placed(session.node)
                }
                Some(_) => Effective::Released(session.node),
            },
        }
    }

    /// Whether a placement on this node is still valid: the node is registered, and is not draining unless no
    /// other node could accept the stream.
    pub(crate) fn placement_holds(&self, node: NodeId) -> bool {
        match self.node(node) {
            Some(node) if node.live.is_some() => !node.empties() || !self.has_candidate(),
            _ => false,
        }
    }

    /// Whether a node must transfer its streams: it is draining or shutting down, and another node could
    /// accept them. Such a node also does not reopen released streams.
    pub fn gives_away(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(Node::empties) && self.has_candidate()
    }

    /// Streams that are placed on a node now but were not in `before`, with their earlier ownership. The cost
    /// is proportional to the number of changes.
    pub fn newly_placed<'a>(
        &'a self,
        before: &'a State,
        node: NodeId,
    ) -> impl Iterator<Item = (StreamId, Option<Ownership>)> + 'a {
        let empty = OrdSet::new();
        let then = before.derived.placed.get(&node).unwrap_or(&empty).clone();
        let now = self.derived.placed.get(&node).unwrap_or(&empty).clone();
        let added = then.diff(&now).filter_map(|it| match it {
            DiffItem::Add(id) => Some(*id),
            _ => None,
        });
        let added: Vec<StreamId> = added.collect();
        added.into_iter().map(|id| (id, before.stream(id).map(|stream| stream.ownership)))
    }

    /// The ended session whose recovery this stream is waiting for. Until then, the stream cannot be opened,
    /// deleted or inspected.
    pub fn waits_for_recovery(&self, stream: &Stream) -> Option<Session> {
        match stream.ownership {
            Ownership::Opened(session) if self.retired(session).is_some() => Some(session),
            _ => None,
        }
    }
}
