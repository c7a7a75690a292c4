//! Tests of drain and rebalance planning.

use super::*;
use crate::planner::tests::activate_default;
use crate::planner::{self, Options};
use headwater_node_metadata::decision::{PlaceRequest, Verdict};
use headwater_node_metadata::testing::*;
use headwater_node_metadata::{
    Candidate, Command, Digest, NativePlacement, Needs, Outcome, Placement, Position, StreamEpoch,
    least_ratio,
};
use headwater_node_peer::ClusterTraffic;
use headwater_node_stream::StreamLoad;
use std::collections::BTreeMap;

fn moves_of(plan: planner::Plan) -> Vec<Move> {
    plan.steps.into_iter().map(|step| step.transfer).collect()
}

/// Up to `limit` transfers of a drain.
fn away(view: &View, node: NodeId, placement: &dyn Placement, limit: usize) -> Vec<Move> {
    let streams = planner::open_streams(view, node).map(|it| it.id);
    moves_of(planner::drain(view, node, placement, &ClusterTraffic::default(), streams, limit))
}

fn rebalance(view: &View, placement: &dyn Placement, busy: &BTreeMap<StreamId, StreamLoad>) -> Vec<Move> {
    let options = Options { busy, traffic: &ClusterTraffic::default(), damping: None, has_time: &|| true };
    moves_of(planner::rebalance(view, placement, &options))
}

/// A policy implemented by a closure.
struct Policy<F>(F);

impl<F: Fn(&[Candidate]) -> Verdict + Send + Sync> Placement for Policy<F> {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.0(request.candidates)
    }
    headwater_node_metadata::plain_placement!();
    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }
}

/// Places every stream on one node, if that is a candidate.
fn all_to(node: u64) -> impl Placement {
    Policy(move |_: &[Candidate]| Verdict::Node(NodeId(node), "".into()))
}

/// Fails for every stream.
fn failing() -> impl Placement {
    Policy(|_: &[Candidate]| Verdict::Fault("".into()))
}

/// The built-in rule as a custom policy.
fn counting() -> impl Placement {
    Policy(|candidates: &[Candidate]| {
        least_ratio::choose(candidates)
            .map_or(Verdict::NoPreference("".into()), |node| Verdict::Node(node, "".into()))
    })
}

fn applied(outcome: Outcome) {
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
}

/// Opens the given number of streams on each of the three nodes.
fn with(counts: [u64; 3]) -> Cluster {
    let mut cluster = three();
    for (node, count) in (1..).zip(counts) {
        for number in 0..count {
            cluster.open_stream(session(node, 10), &format!("/{node}/{number}"));
        }
    }
    cluster
}

/// Activates an arbitrary policy. The test supplies its decisions.
fn with_policy(cluster: &mut Cluster) {
    let by = session(1, 10);
    let put = Command::PutPolicy {
        name: "p".into(),
        version: "1".into(),
        needs: Needs::default(),
        component: b"p".as_slice().into(),
    };
    applied(cluster.propose(by, put));
    applied(
        cluster.propose(
            by,
            Command::ActivatePolicy { policy: headwater_node_metadata::sha256(b"p"), after: None },
        ),
    );
}

fn counts(moves: &[Move], what: impl Fn(&Move) -> NodeId) -> Vec<(u64, usize)> {
    let mut counts = std::collections::BTreeMap::new();
    moves.iter().for_each(|it| *counts.entry(what(it).0).or_default() += 1);
    counts.into_iter().collect()
}

/// Applies every move: the transfer, the release by its source and the open by its target.
fn carry_out(cluster: &mut Cluster, moves: &[Move]) {
    for it in moves {
        let transfer = Command::Transfer { stream: it.stream, epoch: it.epoch, target: it.target };
        applied(cluster.propose(session(1, 10), transfer));
        let release =
            Command::Release { stream: it.stream, epoch: it.epoch, end: Position(0), touched_ms: 0 };
        applied(cluster.propose(session(it.source.0, 10), release));
        let open = Command::Open { stream: it.stream, epoch: it.epoch };
        applied(cluster.propose(session(it.target.0, 10), open));
    }
}

#[test]
fn drain_fills_the_lowest_share_first() {
    let cluster = with([6, 3, 1]);
    let moves = away(&cluster.state.view(), NodeId(1), &NativePlacement, 100);
    assert_eq!(counts(&moves, |it| it.target), [(2, 2), (3, 4)]);
    let some = away(&cluster.state.view(), NodeId(1), &NativePlacement, 2);
    assert_eq!(some, moves[..2], "at most the requested number");
}

#[test]
fn drain_consults_the_active_policy() {
    let mut cluster = with([4, 0, 0]);
    with_policy(&mut cluster);
    assert_eq!(counts(&away(&cluster.state.view(), NodeId(1), &all_to(3), 9), |it| it.target), [(3, 4)]);
    // The policy's choice must be a candidate, which the draining node is not.
    assert_eq!(
        counts(&away(&cluster.state.view(), NodeId(1), &all_to(1), 9), |it| it.target),
        [(2, 2), (3, 2)]
    );
}

#[test]
fn pending_transfers_count_towards_their_target() {
    let mut cluster = with([4, 0, 0]);
    for stream in [StreamId(1), StreamId(2)] {
        let transfer = Command::Transfer { stream, epoch: StreamEpoch(1), target: NodeId(2) };
        applied(cluster.propose(session(1, 10), transfer));
    }
    let moves = away(&cluster.state.view(), NodeId(1), &NativePlacement, 9);
    assert_eq!(moves.iter().map(|it| it.stream.0).collect::<Vec<_>>(), [3, 4]);
    assert_eq!(counts(&moves, |it| it.target), [(3, 2)]);
}

#[test]
fn drain_without_candidates_reports_the_reason() {
    let mut cluster = with([5, 0, 0]);
    for command in [drain(1), drain(2), slots(3, 0)] {
        applied(cluster.propose(session(1, 10), command));
    }
    let view = cluster.state.view();
    assert_eq!(away(&view, NodeId(1), &NativePlacement, 9), []);
    assert_eq!(left(&view, NodeId(1)), Remaining { left: 5, without_candidate: 5, ..Remaining::default() });
    applied(cluster.propose(session(1, 10), slots(3, 1)));
    let transfer = Command::Transfer { stream: StreamId(1), epoch: StreamEpoch(1), target: NodeId(3) };
    applied(cluster.propose(session(1, 10), transfer));
    let view = cluster.state.view();
    assert_eq!(left(&view, NodeId(1)), Remaining { left: 5, moving: 1, ..Remaining::default() });
    cluster.register(session(1, 20));
    let recovering = Remaining { left: 5, recovering: 5, ..Remaining::default() };
    assert_eq!(
        left(&cluster.state.view(), NodeId(1)),
        recovering,
        "it waits for the log of its last session"
    );
}

/// No node would ever move such a stream, so a drain would never finish.
#[test]
fn placements_on_a_departed_node_are_moved() {
    let mut cluster = with([0, 0, 2]);
    let one = session(1, 10);
    let placed = cluster.create(one, "/placed");
    let there = Command::Transfer { stream: placed, epoch: StreamEpoch(0), target: NodeId(3) };
    applied(cluster.propose(one, there));
    applied(cluster.propose(one, drain(3)));
    assert_eq!(left(&cluster.state.view(), NodeId(3)), Remaining { left: 3, ..Remaining::default() });
    applied(cluster.propose(one, Command::Evict { session: session(3, 10), silent: false }));
    let recovering = Remaining { left: 2, recovering: 2, ..Remaining::default() };
    assert_eq!(left(&cluster.state.view(), NodeId(3)), recovering);
}

#[test]
fn rebalance_is_minimal_and_idempotent() {
    for (have, moved) in [
        ([150, 150, 0], 100),
        ([300, 0, 0], 200),
        ([100, 100, 100], 0),
        ([2, 1, 1], 0),
        ([1, 1, 2], 0),
        ([3, 1, 0], 1),
        ([0, 0, 0], 0),
    ] {
        let mut cluster = with(have);
        let moves = rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new());
        assert_eq!(moves.len(), moved, "{have:?}");
        carry_out(&mut cluster, &moves);
        assert_eq!(rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new()), [], "{have:?}");
    }
}

#[test]
fn shares_follow_slots() {
    let mut cluster = with([60, 10, 10]);
    applied(cluster.propose(session(1, 10), slots(2, 2)));
    let moves = rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new());
    assert_eq!((moves.len(), counts(&moves, |it| it.target)), (40, vec![(2, 30), (3, 10)]));
    applied(cluster.propose(session(1, 10), slots(1, 0)));
    let moves = rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new());
    assert_eq!(counts(&moves, |it| it.source), [(1, 60)]);
    assert_eq!(counts(&moves, |it| it.target), [(2, 43), (3, 17)], "80 over shares of 2 and 1: 53 and 27");
    applied(cluster.propose(session(1, 10), drain(1)));
    let moves = rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new());
    assert_eq!(counts(&moves, |it| it.source), [(3, 3)], "a draining node gets no streams: 13 and 7");
    // The policy also places the streams of a node without slots.
    applied(cluster.propose(session(1, 10), undrain(1)));
    with_policy(&mut cluster);
    let moves = rebalance(&cluster.state.view(), &all_to(3), &BTreeMap::new());
    assert_eq!(counts(&moves, |it| it.source), [(1, 60), (2, 10)]);
    assert_eq!(counts(&moves, |it| it.target), [(3, 70)]);
    for node in [2, 3] {
        applied(cluster.propose(session(1, 10), slots(node, 0)));
    }
    assert_eq!(
        rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new()),
        [],
        "there are no candidates"
    );

    activate_default(&mut cluster);
    assert_eq!(
        rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new()),
        [],
        "nor for the default policy"
    );
}

#[test]
fn released_and_least_opened_streams_move_first() {
    let mut cluster = with([3, 0, 0]);
    let one = session(1, 10);
    let release =
        Command::Release { stream: StreamId(1), epoch: StreamEpoch(1), end: Position(0), touched_ms: 0 };
    applied(cluster.propose(one, release));
    applied(cluster.propose(one, Command::Open { stream: StreamId(1), epoch: StreamEpoch(1) }));
    let placed = cluster.create(one, "/1/placed");
    let here = Command::Transfer { stream: placed, epoch: StreamEpoch(0), target: NodeId(1) };
    applied(cluster.propose(one, here));
    let moves = rebalance(&cluster.state.view(), &NativePlacement, &BTreeMap::new());
    assert_eq!(moves.iter().map(|it| it.stream).collect::<Vec<_>>(), [placed, StreamId(2)]);
}

#[test]
fn only_a_custom_policy_is_consulted() {
    let mut cluster = with([4, 4, 4]);
    with_policy(&mut cluster);
    let moves = rebalance(&cluster.state.view(), &all_to(2), &BTreeMap::new());
    assert_eq!(counts(&moves, |it| it.source), [(1, 4), (3, 4)]);
    assert_eq!(counts(&moves, |it| it.target), [(2, 8)]);

    activate_default(&mut cluster);
    assert_eq!(rebalance(&cluster.state.view(), &all_to(2), &BTreeMap::new()), [], "its shares are known");
}

#[test]
fn streams_stay_if_the_policy_fails() {
    let mut cluster = with([8, 4, 0]);
    with_policy(&mut cluster);
    assert_eq!(rebalance(&cluster.state.view(), &failing(), &BTreeMap::new()), []);
}

#[test]
fn counting_policy_balances_with_the_fewest_moves() {
    let mut cluster = with([150, 150, 0]);
    with_policy(&mut cluster);
    let moves = rebalance(&cluster.state.view(), &counting(), &BTreeMap::new());
    assert_eq!((moves.len(), counts(&moves, |it| it.target)), (100, vec![(3, 100)]));
    carry_out(&mut cluster, &moves);
    assert_eq!(rebalance(&cluster.state.view(), &counting(), &BTreeMap::new()), []);
}
