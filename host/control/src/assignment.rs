//! Which streams go from where to where: to empty a node, and to bring the assignment back to the shares
//! that the policy gives. Pure: a view, and the policy's placement as a question.
//!
//! Decides, moves nothing. `execute.rs` empties nodes, `rebalance.rs` carries a balancing out.

use headwater_metadata::{
    Candidate, Command, Digest, NodeId, Ownership, Placement, Reported, Stream, StreamEpoch, StreamId, View,
    least_ratio,
};
use headwater_node_stream::Busy;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A stream that shall be on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The stream.
    pub stream: StreamId,
    /// Its name, for people.
    pub name: Arc<str>,
    /// Its epoch.
    pub epoch: StreamEpoch,
    /// Who has it.
    pub source: NodeId,
    /// Who shall have it.
    pub target: NodeId,
}

impl Move {
    fn of(stream: &Stream, source: NodeId, target: NodeId) -> Move {
        Move { stream: stream.id, name: stream.name.clone(), epoch: stream.epoch, source, target }
    }

    /// What has to be proposed for it.
    pub fn command(&self) -> Command {
        Command::Transfer { stream: self.stream, epoch: self.epoch, target: self.target }
    }
}

/// New owners for up to `limit` streams that a node has open, by the active policy, or the built-in rule
/// where it does not say. The policy is asked on behalf of the node. Streams on their way are left out.
pub fn away(view: &View, node: NodeId, placement: &dyn Placement, limit: usize) -> Vec<Move> {
    let mut candidates = expected(view);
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

/// The candidates with the streams that they will have once pending moves are over.
fn expected(view: &View) -> Vec<Candidate> {
    let mut candidates = view.choices();
    candidates.iter_mut().for_each(|it| it.assigned = will_have(view, it.id));
    candidates
}

fn will_have(view: &View, node: NodeId) -> u64 {
    let (coming, leaving) = (view.coming(node).count() as u64, view.leaving(node).count() as u64);
    (view.assigned(node).total() + coming).saturating_sub(leaving)
}

/// Registered nodes that have no slots, so that nothing is their share. Those that are emptied are left out:
/// they give away what they have by themselves.
fn without_slots(view: &View) -> impl Iterator<Item = NodeId> {
    let nodes = view.nodes().filter(|node| node.live.is_some() && !node.empties() && node.slots == 0);
    nodes.map(|node| node.id)
}

/// The fewest moves that give every node its share again. A share goes by slots where the built-in
/// rule decides (`built_in` names its component); another policy is asked for each stream anew, as if the
/// stream had no owner, and what it answers counts; `busy` says what streams take, for one that places by
/// load. A node without slots gives back what it has; one that is emptied does that by itself.
pub fn rebalance(
    view: &View,
    placement: &dyn Placement,
    built_in: Digest,
    busy: &BTreeMap<StreamId, Busy>,
) -> Vec<Move> {
    match view.asked_policy() {
        Some(policy) if policy.digest != built_in => as_asked(view, placement, busy),
        _ => by_share(view),
    }
}

/// Streams of a node that can be moved, the ones first whose move costs least: those that are not open,
/// then those that were opened the fewest times.
fn movable(view: &View, node: NodeId) -> Vec<Arc<Stream>> {
    let open = view.session_of(node).into_iter().flat_map(|session| view.open_in(session));
    let open = open.filter_map(|id| view.stream(id)).filter(|it| it.transfer.is_none());
    let mut open: Vec<_> = open.cloned().collect();
    open.sort_by_key(|stream| (stream.epoch, stream.id));
    let placed = view.placed_on(node).filter_map(|id| view.stream(id)).cloned();
    placed.chain(open).collect()
}

fn by_share(view: &View) -> Vec<Move> {
    let mut nodes = expected(view);
    nodes.extend(without_slots(view).map(|id| Candidate {
        id,
        slots: 0,
        assigned: will_have(view, id),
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

/// What each node should have, by slots, in whole streams. What does not divide goes to nodes that have
/// more than their part already, so that nothing moves for it, and then where the most is cut off.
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

/// Asks the policy for every stream, beginning at the fullest node: a policy that counts then says the
/// same with the fewest moves, and one that does not count says the same in any order.
fn as_asked(view: &View, placement: &dyn Placement, busy: &BTreeMap<StreamId, Busy>) -> Vec<Move> {
    let mut nodes = expected(view);
    let mut moves = Vec::new();
    for source in without_slots(view) {
        for stream in movable(view, source) {
            let Some(target) = view.choose(placement, source, &stream, &nodes) else { return moves };
            let work = busy.get(&stream.id).copied().unwrap_or_default();
            nodes.iter_mut().filter(|it| it.id == target.node).for_each(|it| shift(it, work, true));
            moves.push(Move::of(&stream, source, target.node));
        }
    }
    moves.extend(busy_ones(view, placement, busy, &mut nodes));
    // What is left brings no load: who carries much need not be rid of it.
    nodes.iter_mut().for_each(|it| it.load = None);
    let idle = |node| movable(view, node).into_iter().filter(|it| !busy.contains_key(&it.id));
    let mut left: Vec<_> = nodes.iter().map(|node| idle(node.id).collect::<Vec<_>>().into_iter()).collect();
    loop {
        let unasked = (0..nodes.len()).filter(|at| left[*at].len() > 0);
        let fullest = unasked.reduce(|a, b| if fuller(&nodes[b], &nodes[a]) { b } else { a });
        let Some(at) = fullest else { return moves };
        let Some(stream) = left[at].next() else { return moves };
        let source = nodes[at].id;
        nodes[at].assigned = nodes[at].assigned.saturating_sub(1);
        let target = wanted(view, placement, source, &stream, &nodes);
        nodes.iter_mut().filter(|it| it.id == target).for_each(|it| it.assigned += 1);
        if target != source {
            moves.push(Move::of(&stream, source, target));
        }
    }
}

/// Where the policy wants a stream that `source` has. One that fails wants nothing: what it has placed stays.
fn wanted(
    view: &View,
    placement: &dyn Placement,
    source: NodeId,
    stream: &Stream,
    nodes: &[Candidate],
) -> NodeId {
    let chosen = view.choose(placement, source, stream, nodes).filter(|chosen| !chosen.failed);
    chosen.map_or(source, |chosen| chosen.node)
}

/// Asks the policy for the streams that bring load, the busiest first. One moves only where it is better
/// off: with it, the new node carries less than the old one does now. So nothing goes to and fro.
fn busy_ones(
    view: &View,
    placement: &dyn Placement,
    busy: &BTreeMap<StreamId, Busy>,
    nodes: &mut [Candidate],
) -> Vec<Move> {
    let open = |(id, work): (&StreamId, &Busy)| {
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
        let target = wanted(view, placement, source, stream, nodes);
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

/// Gives a node an open stream with its work, or takes it away.
fn shift(node: &mut Candidate, work: Busy, gain: bool) {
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
        u128::from(Busy { appends: load.appends, bytes: load.bytes }.cost())
    };
    cost(a) * u128::from(b.slots) < cost(b) * u128::from(a.slots)
}

fn fuller(a: &Candidate, b: &Candidate) -> bool {
    u128::from(a.assigned) * u128::from(b.slots) > u128::from(b.assigned) * u128::from(a.slots)
}

/// How far emptying a node has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Left {
    /// Streams that it still has.
    pub left: u64,
    /// Of these, on their way to another node.
    pub moving: u64,
    /// Of these, open in an ended session whose log is not replayed yet.
    pub recovering: u64,
    /// Of these, without a node that could take them.
    pub without_candidate: u64,
}

/// What a node that is being emptied still has, and what holds it.
pub fn left(view: &View, node: NodeId) -> Left {
    let assigned = view.assigned(node);
    // What is placed on a node without a session is placed anew when somebody asks for it.
    let placed = if view.session_of(node).is_some() { assigned.placed } else { 0 };
    let left = placed + assigned.opened;
    let ended = view.unrecovered().filter(|ended| ended.session.node == node);
    let recovering = ended.map(|ended| view.open_count(ended.session)).sum();
    let waiting = |id: &StreamId| view.stream(*id).is_some_and(|it| view.waits_for_recovery(it).is_none());
    let moving = view.leaving(node).filter(waiting).count() as u64;
    let without_candidate =
        if view.gives_away(node) { 0 } else { left.saturating_sub(moving).saturating_sub(recovering) };
    Left { left, moving, recovering, without_candidate }
}

#[cfg(test)]
#[path = "assignment_test.rs"]
mod tests;
