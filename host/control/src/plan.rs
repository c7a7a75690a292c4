//! Decides what this node shall do unasked. Pure: a view, who this is, and for how long it has known of
//! each ended session.
//!
//! `execute.rs` carries the actions out. The same action comes again until the view shows that it is
//! done, so nothing is lost when an attempt fails.

use headwater_metadata::{
    LockIdentity, Node, NodeId, Ownership, Retired, RetiredBy, Session, StreamId, View,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// So many streams of a node are on their way at a time.
pub const AT_A_TIME: usize = 64;
/// After so many eviction periods a restarted node loses its claim on its own streams.
const CLAIM: u32 = 3;

/// Something to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Seal the log of an ended session, replay it, let go of its streams.
    Recover(Session),
    /// The node of a replaced session did not recover it in time: its streams are anybody's.
    Disown(Session),
    /// Flush and close an open stream that is on its way to another node.
    HandOver(StreamId),
    /// Take back a move to a node that takes nothing any more.
    Withdraw(StreamId),
    /// Find new owners for open streams of this node, which is being emptied.
    Empty,
    /// Have a stream placed again that was placed on this node and never opened.
    PlaceAgain(StreamId),
    /// Open a stream that another node has just let go of for this one.
    PreOpen(StreamId),
}

/// What the decision rests on.
pub struct Facts<'a> {
    /// The published view.
    pub view: &'a View,
    /// This session.
    pub me: Session,
    /// The data-directory lock that this process holds.
    pub lock: &'a LockIdentity,
    /// For how long this process has known that a session ended; one that is not here ended just now.
    pub known_for: &'a BTreeMap<Session, Duration>,
    /// Streams that another node has let go of for this one, and that are not open yet.
    pub arrived: &'a BTreeSet<StreamId>,
}

/// What there is to do now, in order.
pub fn plan(facts: &Facts<'_>) -> Vec<Action> {
    let mut actions = Vec::new();
    for ended in facts.view.unrecovered() {
        let known_for = facts.known_for.get(&ended.session).copied().unwrap_or_default();
        if ended.keeps_streams() && known_for >= ended.evict_after * CLAIM {
            actions.push(Action::Disown(ended.session));
        }
        if due(facts, ended).is_some_and(|after| known_for >= after) {
            actions.push(Action::Recover(ended.session));
        }
    }
    actions.extend(departures(facts).take(AT_A_TIME));
    actions.extend(emptying(facts));
    actions.extend(facts.arrived.iter().take(AT_A_TIME).map(|id| Action::PreOpen(*id)));
    actions
}

/// When it is this node's turn to recover the session, counted from when it heard of its end.
///
/// A lease of the session may still run for two lease times, unless the session was evicted for
/// silence, or this process holds the very lock that the session held: then its process is gone. A
/// restarted node comes first for its own session; the others follow one eviction period apart,
/// beginning with another node for each session. All periods are those that the session itself ran with:
/// this node's own may be another.
fn due(facts: &Facts<'_>, ended: &Retired) -> Option<Duration> {
    // Who was evicted for silence had no lease left.
    let leases = if ended.why == RetiredBy::Silent { Duration::ZERO } else { ended.evict_after / 3 * 2 };
    if ended.session.node == facts.me.node {
        let same_lock = ended.lock == *facts.lock;
        return Some(if same_lock { Duration::ZERO } else { leases });
    }
    let registered = facts.view.sessions().map(|live| live.session.node);
    let others: Vec<NodeId> = registered.filter(|node| *node != ended.session.node).collect();
    let place = others.iter().position(|node| *node == facts.me.node)?;
    let first = usize::try_from(ended.session.epoch.0 % others.len() as u64).unwrap_or(0);
    let turn = u32::try_from((place + others.len() - first) % others.len()).unwrap_or(u32::MAX);
    // A node that came back takes care of what it left.
    let own_first = ended.why == RetiredBy::Replaced || facts.view.session_of(ended.session.node).is_some();
    Some(leases + ended.evict_after.saturating_mul(turn.saturating_add(u32::from(own_first))))
}

/// Open streams on their way to another node.
fn departures<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = Action> + 'a {
    let (view, me) = (facts.view, facts.me);
    view.leaving(me.node).filter_map(|id| view.stream(id)).filter_map(move |stream| {
        let target = stream.transfer.filter(|_| stream.ownership == Ownership::Opened(me))?.target;
        // It was a target when the move was asked for, and has become none since.
        let refuses = !view.node(target).is_some_and(Node::takes_streams);
        Some(if refuses { Action::Withdraw(stream.id) } else { Action::HandOver(stream.id) })
    })
}

/// What a node does that is being emptied while somebody could take its streams.
fn emptying(facts: &Facts<'_>) -> Vec<Action> {
    let (view, me) = (facts.view, facts.me);
    if !view.gives_away(me.node) {
        return Vec::new();
    }
    let staying = |id: StreamId| view.stream(id).is_some_and(|it| it.transfer.is_none());
    let room = view.leaving(me.node).take(AT_A_TIME).count() < AT_A_TIME;
    let empty = (room && view.open_in(me).any(staying)).then_some(Action::Empty);
    empty.into_iter().chain(view.placed_on(me.node).take(AT_A_TIME).map(Action::PlaceAgain)).collect()
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
