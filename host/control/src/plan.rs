//! Plans a node's background actions from the view and the time since each session retired. Pure.
//!
//! An action is planned again until the view shows it done, so a failed attempt loses nothing.

use headwater_node_metadata::{
    LockIdentity, Node, NodeId, Ownership, Retired, RetiredBy, Session, StreamId, View,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum concurrent transfers per node.
pub(crate) const MAX_CONCURRENT_TRANSFERS: usize = 64;
/// The same for a node that gives all its streams away. They share commits, and its shutdown has a time limit.
pub(crate) const MAX_DRAIN_TRANSFERS: usize = 512;
/// Eviction periods after which a restarted node loses its claim on its streams.
const CLAIM_PERIODS: u32 = 3;

/// A planned action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Seal and replay the WAL of a retired session, and release its streams.
    Recover(Session),
    /// Let any node take the streams of a replaced session that its own node did not recover in time.
    Disown(Session),
    /// Flush and release a stream with a pending transfer.
    HandOver(StreamId),
    /// Cancel a transfer whose target no longer accepts streams.
    Withdraw(StreamId),
    /// Find new owners for the open streams of this draining node.
    Empty,
    /// Request a new placement for a stream that was placed here and never opened.
    PlaceAgain(StreamId),
    /// Open a stream that was just transferred here.
    PreOpen(StreamId),
}

/// The inputs of [`plan`].
pub struct Facts<'a> {
    /// The published view.
    pub view: &'a View,
    /// This session.
    pub me: Session,
    /// The data-directory lock that this process holds.
    pub lock: &'a LockIdentity,
    /// Time since this process saw each session retire. Zero if missing.
    pub known_for: &'a BTreeMap<Session, Duration>,
    /// Streams transferred here that are not open yet.
    pub arrived: &'a BTreeSet<StreamId>,
}

/// Returns the actions due now, in order.
pub fn plan(facts: &Facts<'_>) -> Vec<Action> {
    let mut actions = Vec::new();
    for ended in facts.view.unrecovered() {
        let known_for = facts.known_for.get(&ended.session).copied().unwrap_or_default();
        if ended.keeps_streams() && known_for >= ended.evict_after * CLAIM_PERIODS {
            actions.push(Action::Disown(ended.session));
        }
        if recovery_delay(facts, ended).is_some_and(|after| known_for >= after) {
            actions.push(Action::Recover(ended.session));
        }
    }
    let limit =
        if facts.view.gives_away(facts.me.node) { MAX_DRAIN_TRANSFERS } else { MAX_CONCURRENT_TRANSFERS };
    actions.extend(outgoing_transfers(facts).take(limit));
    actions.extend(drain_actions(facts));
    actions.extend(facts.arrived.iter().take(MAX_CONCURRENT_TRANSFERS).map(|id| Action::PreOpen(*id)));
    actions
}

/// How long after seeing a session retire this node should recover it.
///
/// The session's lease may last two more lease periods, unless it was evicted for missed heartbeats or this
/// process holds its data directory lock, which proves that its process is gone. A restarted node goes first
/// for its own session. The others follow one eviction period apart, in an order that rotates by session.
/// A node that is set aside never goes first. All periods come from the retired session's configuration, which may
/// differ from this node's.
fn recovery_delay(facts: &Facts<'_>, ended: &Retired) -> Option<Duration> {
    // A session evicted for missed heartbeats has no lease left. For one with a lease bound, the recovery waits.
    let starts_at_once = ended.why == RetiredBy::Silent || facts.view.lease_bound(ended.session).is_some();
    let leases = if starts_at_once { Duration::ZERO } else { ended.evict_after / 3 * 2 };
    let is_aside = |node| facts.view.set_aside(node).is_some();
    if ended.session.node == facts.me.node {
        let same_lock = ended.lock == *facts.lock;
        let turn = ended.evict_after * u32::from(is_aside(facts.me.node));
        return Some(turn + if same_lock { Duration::ZERO } else { leases });
    }
    let registered = facts.view.sessions().map(|live| live.session.node);
    let mut others: Vec<NodeId> = registered.filter(|node| *node != ended.session.node).collect();
    let first = usize::try_from(ended.session.epoch.0.checked_rem(others.len() as u64)?).unwrap_or(0);
    others.rotate_left(first);
    others.sort_by_key(|node| is_aside(*node));
    let turn = u32::try_from(others.iter().position(|node| *node == facts.me.node)?).unwrap_or(u32::MAX);
    // A restarted node recovers its own session first.
    let is_back = ended.why == RetiredBy::Replaced || facts.view.session_of(ended.session.node).is_some();
    let own_first = is_back && !is_aside(ended.session.node);
    Some(leases + ended.evict_after.saturating_mul(turn.saturating_add(u32::from(own_first))))
}

/// Actions for open streams with a pending transfer.
fn outgoing_transfers<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = Action> + 'a {
    let view = facts.view;
    let me = facts.me;
    view.leaving(me.node).filter_map(|id| view.stream(id)).filter_map(move |stream| {
        let target = stream.transfer.filter(|_| stream.ownership == Ownership::Opened(me))?.target;
        // The target may have stopped accepting streams since the transfer was proposed.
        let refuses = !view.node(target).is_some_and(Node::takes_streams);
        Some(if refuses { Action::Withdraw(stream.id) } else { Action::HandOver(stream.id) })
    })
}

/// Actions for a draining node, if another node can accept its streams.
fn drain_actions(facts: &Facts<'_>) -> Vec<Action> {
    let view = facts.view;
    let me = facts.me;
    if !view.gives_away(me.node) {
        return Vec::new();
    }
    let staying = |id: StreamId| view.stream(id).is_some_and(|it| it.transfer.is_none());
    let has_capacity = view.leaving(me.node).take(MAX_DRAIN_TRANSFERS).count() < MAX_DRAIN_TRANSFERS;
    let empty = (has_capacity && view.open_in(me).any(staying)).then_some(Action::Empty);
    empty
        .into_iter()
        .chain(view.placed_on(me.node).take(MAX_CONCURRENT_TRANSFERS).map(Action::PlaceAgain))
        .collect()
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
