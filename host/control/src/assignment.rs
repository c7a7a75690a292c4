//! Plans stream transfers for drains and rebalances from a view and a placement policy.
//!
//! Pure: `execute` performs drains and `rebalance` performs rebalances.

use headwater_metadata::{
    Candidate, Command, Digest, NodeId, Ownership, Placement, Reported, Stream, StreamEpoch, StreamId, View,
    least_ratio,
};
use headwater_node_stream::StreamLoad;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Alias of [`Remaining`].
pub use self::Remaining as Left;

/// A planned transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The stream.
    pub stream: StreamId,
    /// Its name, for display.
    pub name: Arc<str>,
    /// Its epoch.
    pub epoch: StreamEpoch,
    /// The current owner.
    pub source: NodeId,
    /// The new owner.
    pub target: NodeId,
}

impl Move {
    fn of(stream: &Stream, source: NodeId, target: NodeId) -> Move {
        Move { stream: stream.id, name: stream.name.clone(), epoch: stream.epoch, source, target }
    }

    /// The command that starts the transfer.
    pub fn command(&self) -> Command {
        Command::Transfer { stream: self.stream, epoch: self.epoch, target: self.target }
    }
}

/// Chooses new owners for up to `limit` streams open on `node`, skipping pending transfers. Calls the active
/// policy on behalf of `node` and falls back to the built-in rule.
pub fn away(view: &View, node: NodeId, placement: &dyn Placement, limit: usize) -> Vec<Move> {
    let mut candidates = projected_candidates(view);
    candidates.retain(|it| it.id != node);
    let open = view.session_of(node).into_iter().flat_map(|session| view.open_in(session));
    let staying = open.filter_map(|id| view.stream(id)).filter(|it| it.transfer.is_none()).take(limit);
    let choose = |stream: &Arc<Stream>| {
        let target = view.choose(placement, node, stream, &candidates)?.node;
        candidates.iter_mut().filter(|it| it.id == target).for_each(Candidate::take);
        Some(Move::of(stream, node, target))
    };
    staying.filter_map(choose).collect()
}

/// The candidates, with their stream counts after pending transfers complete.
fn projected_candidates(view: &View) -> Vec<Candidate> {
    let mut candidates = view.choices();
    candidates.iter_mut().for_each(|it| it.assigned = projected_count(view, it.id));
    candidates
}

fn projected_count(view: &View, node: NodeId) -> u64 {
    let (coming, leaving) = (view.coming(node).count() as u64, view.leaving(node).count() as u64);
    (view.assigned(node).total() + coming).saturating_sub(leaving)
}

/// Registered nodes with no slots, and hence no share. Excludes draining nodes, which transfer their own
/// streams.
fn without_slots(view: &View) -> impl Iterator<Item = NodeId> {
    let nodes = view.nodes().filter(|node| node.live.is_some() && !node.empties() && node.slots == 0);
    nodes.map(|node| node.id)
}

/// Plans the fewest transfers that restore each node's share.
///
/// Under the built-in policy (digest `built_in`), shares are proportional to slots. A custom policy places
/// every stream again as if it had no owner, with per-stream load from `busy`. Nodes without slots lose all
/// their streams. Draining nodes are left to transfer their own.
pub fn rebalance(
    view: &View,
    placement: &dyn Placement,
    built_in: Digest,
    busy: &BTreeMap<StreamId, StreamLoad>,
) -> Vec<Move> {
    match view.asked_policy() {
        Some(policy) if policy.digest != built_in => by_policy(view, placement, busy),
        _ => by_share(view),
    }
}

/// A node's transferable streams, cheapest first: those that are not open, then those opened the fewest
/// times.
fn movable(view: &View, node: NodeId) -> Vec<Arc<Stream>> {
    let open = view.session_of(node).into_iter().flat_map(|session| view.open_in(session));
    let open = open.filter_map(|id| view.stream(id)).filter(|it| it.transfer.is_none());
    let mut open: Vec<_> = open.cloned().collect();
    open.sort_by_key(|stream| (stream.epoch, stream.id));
    let placed = view.placed_on(node).filter_map(|id| view.stream(id)).cloned();
    placed.chain(open).collect()
}

fn by_share(view: &View) -> Vec<Move> {
    let mut nodes = projected_candidates(view);
    nodes.extend(without_slots(view).map(|id| Candidate {
        id,
        slots: 0,
        assigned: projected_count(view, id),
        labels: BTreeMap::new(),
        load: None,
    }));
    let (mut above, mut below) = (Vec::new(), Vec::new());
    for (node, share) in nodes.iter().zip(shares(&nodes)) {
        match node.assigned.checked_sub(share) {
            Some(surplus) => above.push((node.id, surplus)),
            None => below.push((node.clone(), share)),
        }
    }
    let mut moves = Vec::new();
    for (source, surplus) in above.into_iter().filter(|(_, surplus)| *surplus > 0) {
        for stream in movable(view, source).into_iter().take(usize::try_from(surplus).unwrap_or(usize::MAX)) {
            below.retain(|(node, share)| node.assigned < *share);
            let wanting: Vec<Candidate> = below.iter().map(|(node, _)| node.clone()).collect();
            let Some(target) = least_ratio::choose(&wanting) else { return moves };
            below.iter_mut().filter(|(it, _)| it.id == target).for_each(|(it, _)| it.assigned += 1);
            moves.push(Move::of(&stream, source, target));
        }
    }
    moves
}

/// Apportions streams by slots. Remainders go first to nodes already above their share, which avoids
/// transfers, and then by largest fraction.
fn shares(nodes: &[Candidate]) -> Vec<u64> {
    let total: u128 = nodes.iter().map(|node| u128::from(node.assigned)).sum();
    let slots: u128 = nodes.iter().map(|node| u128::from(node.slots)).sum::<u128>().max(1);
    let parts = nodes.iter().map(|node| total * u128::from(node.slots));
    let (mut shares, cut): (Vec<u64>, Vec<u128>) =
        parts.map(|part| (u64::try_from(part / slots).unwrap_or(u64::MAX), part % slots)).unzip();
    let left = total.saturating_sub(shares.iter().map(|share| u128::from(*share)).sum());
    let mut order: Vec<usize> = (0..nodes.len()).filter(|at| cut[*at] > 0).collect();
    order.sort_by_key(|at| (nodes[*at].assigned <= shares[*at], std::cmp::Reverse(cut[*at]), nodes[*at].id));
    for at in order.into_iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
        shares[at] += 1;
    }
    shares
}

/// Places every stream with the policy, starting at the fullest node. This minimizes transfers for
/// count-based policies and does not affect others.
fn by_policy(view: &View, placement: &dyn Placement, busy: &BTreeMap<StreamId, StreamLoad>) -> Vec<Move> {
    let mut nodes = projected_candidates(view);
    let mut moves = Vec::new();
    for source in without_slots(view) {
        for stream in movable(view, source) {
            let Some(target) = view.choose(placement, source, &stream, &nodes) else { return moves };
            let work = busy.get(&stream.id).copied().unwrap_or_default();
            nodes.iter_mut().filter(|it| it.id == target.node).for_each(|it| shift(it, work, true));
            moves.push(Move::of(&stream, source, target.node));
        }
    }
    moves.extend(place_busy_streams(view, placement, busy, &mut nodes));
    // The remaining streams are idle, so moving them would not relieve a loaded node.
    nodes.iter_mut().for_each(|it| it.load = None);
    let idle = |node| movable(view, node).into_iter().filter(|it| !busy.contains_key(&it.id));
    let mut left: Vec<_> = nodes.iter().map(|node| idle(node.id).collect::<Vec<_>>().into_iter()).collect();
    loop {
        let unvisited = (0..nodes.len()).filter(|at| left[*at].len() > 0);
        let fullest = unvisited.reduce(|a, b| if fuller(&nodes[b], &nodes[a]) { b } else { a });
        let Some(at) = fullest else { return moves };
        let Some(stream) = left[at].next() else { return moves };
        let source = nodes[at].id;
        nodes[at].assigned = nodes[at].assigned.saturating_sub(1);
        let target = policy_target(view, placement, source, &stream, &nodes);
        nodes.iter_mut().filter(|it| it.id == target).for_each(|it| it.assigned += 1);
        if target != source {
            moves.push(Move::of(&stream, source, target));
        }
    }
}

/// The policy's target for a stream on `source`. If the policy fails, the stream stays.
fn policy_target(
    view: &View,
    placement: &dyn Placement,
    source: NodeId,
    stream: &Stream,
    nodes: &[Candidate],
) -> NodeId {
    let chosen = view.choose(placement, source, stream, nodes).filter(|chosen| !chosen.failed);
    chosen.map_or(source, |chosen| chosen.node)
}

/// Places the streams that carry load, busiest first. To prevent oscillation, a stream moves only if the
/// target would then carry less than the source does now.
fn place_busy_streams(
    view: &View,
    placement: &dyn Placement,
    busy: &BTreeMap<StreamId, StreamLoad>,
    nodes: &mut [Candidate],
) -> Vec<Move> {
    let open = |(id, work): (&StreamId, &StreamLoad)| {
        let stream = view.stream(*id).filter(|it| it.transfer.is_none())?;
        match stream.ownership {
            Ownership::Opened(session) if view.session_of(session.node) == Some(session) => {
                Some((*work, session.node, stream))
            }
            _ => None,
        }
    };
    let mut streams: Vec<_> = busy.iter().filter_map(open).collect();
    streams.sort_by_key(|(work, _, stream)| (Reverse(work.cost()), stream.id));
    let mut moves = Vec::new();
    for (work, source, stream) in streams {
        let Some(from) = nodes.iter().position(|it| it.id == source) else { continue };
        let before = nodes[from].clone();
        shift(&mut nodes[from], work, false);
        let target = policy_target(view, placement, source, stream, nodes);
        let to = nodes.iter().position(|it| it.id == target).filter(|to| *to != from);
        let after = to.map(|to| {
            let mut after = nodes[to].clone();
            shift(&mut after, work, true);
            (to, after)
        });
        match after.filter(|(_, after)| carries_less(after, &before)) {
            Some((to, after)) => {
                nodes[to] = after;
                moves.push(Move::of(stream, source, target));
            }
            None => nodes[from] = before,
        }
    }
    moves
}

/// Adds an open stream and its load to a node, or removes them.
fn shift(node: &mut Candidate, work: StreamLoad, gain: bool) {
    let by = |old: u64, by: u64| if gain { old.saturating_add(by) } else { old.saturating_sub(by) };
    node.assigned = by(node.assigned, 1);
    if let Some(Reported { load, .. }) = &mut node.load {
        load.appends = by(load.appends, work.appends);
        load.bytes = by(load.bytes, work.bytes);
        load.open = by(load.open, 1);
    }
}

fn carries_less(a: &Candidate, b: &Candidate) -> bool {
    let cost = |it: &Candidate| {
        let load = it.load.unwrap_or_default().load;
        u128::from(StreamLoad { appends: load.appends, bytes: load.bytes }.cost())
    };
    cost(a) * u128::from(b.slots) < cost(b) * u128::from(a.slots)
}

fn fuller(a: &Candidate, b: &Candidate) -> bool {
    u128::from(a.assigned) * u128::from(b.slots) > u128::from(b.assigned) * u128::from(a.slots)
}

/// The streams that remain on a draining node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remaining {
    /// Total remaining streams.
    pub left: u64,
    /// Those with a pending transfer.
    pub moving: u64,
    /// Those open in a retired session that awaits recovery.
    pub recovering: u64,
    /// Those that no node can accept.
    pub without_candidate: u64,
}

/// Counts a draining node's remaining streams by what they are waiting for.
pub fn left(view: &View, node: NodeId) -> Remaining {
    let assigned = view.assigned(node);
    // Streams placed on a node without a session are placed again on their next request.
    let placed = if view.session_of(node).is_some() { assigned.placed } else { 0 };
    let left = placed + assigned.opened;
    let ended = view.unrecovered().filter(|ended| ended.session.node == node);
    let recovering = ended.map(|ended| view.open_count(ended.session)).sum();
    let waiting = |id: &StreamId| view.stream(*id).is_some_and(|it| view.waits_for_recovery(it).is_none());
    let moving = view.leaving(node).filter(waiting).count() as u64;
    let without_candidate =
        if view.gives_away(node) { 0 } else { left.saturating_sub(moving).saturating_sub(recovering) };
    Remaining { left, moving, recovering, without_candidate }
}

#[cfg(test)]
#[path = "assignment_test.rs"]
mod tests;
