//! Settings, refusals, rechecks, carried decisions and history.

use super::*;
use crate::decision::history::{MAX_EVENTS, MAX_HISTORIES};
use crate::decision::settings::MAX_ROLLBACKS;
use crate::decision::*;

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

/// Requires the zone that the configuration names, and fails on `/bad`.
fn require_zone(request: &PlaceRequest<'_>) -> Verdict {
    if request.subject.name.starts_with("/bad") {
        return Verdict::Fault("panic\n".repeat(100).into());
    }
    match request.candidates.iter().find(|it| it.labels["zone"] == request.config.text()) {
        Some(candidate) => Verdict::Node(candidate.id, "in the zone".into()),
        None => Verdict::Refuse("not in the zone".into()),
    }
}

fn activate(cluster: &mut Cluster, zone: &str) -> Outcome {
    let settings = Settings { config: Config::new(zone), on_failure: OnFailure::Refuse, can_refuse: true };
    cluster.propose(ONE, Command::ActivateConfigured { policy: sha256(b"p"), settings, after: None })
}

fn requiring(zone: &str) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.state.version = version::V15;
    cluster.placement.verdict = Some(require_zone);
    let needs = Needs { labels: true, load: false };
    applied(cluster.propose(
        ONE,
        Command::PutPolicy { name: "p".into(), version: "1".into(), needs, component: "p".into() },
    ));
    applied(activate(&mut cluster, zone));
    cluster
}

fn label(cluster: &mut Cluster, node: u64, zone: &str) {
    let labels = Some(BTreeMap::from([("zone".into(), zone.into())]));
    applied(
        cluster.propose(ONE, Command::SetNode { node: NodeId(node), slots: None, labels, draining: None }),
    );
}

fn roll_back(cluster: &mut Cluster, faults: u64) -> Outcome {
    let Active { policy, index, .. } = *cluster.state.active_policy();
    cluster.propose(ONE, Command::RollBackPolicy { policy, index, faults })
}

fn decided(cluster: &Cluster, stream: StreamId) -> Command {
    let mut commands = [Command::Place { stream }];
    cluster.state.attach_decisions(&cluster.placement, ONE.node, &mut commands);
    commands[0].clone()
}

fn owner(node: u64) -> Answer {
    Answer::Owner(NodeId(node))
}

#[test]
fn refusals_do_not_affect_the_fencing_digest() {
    let mut refusing = requiring("none");
    let mut placing = requiring("none");
    placing.placement.verdict = None;
    let [refusal, placement] = [&mut refusing, &mut placing].map(|cluster| {
        let stream = cluster.create(ONE, "/a");
        cluster.place(ONE, stream)
    });
    assert_eq!(applied(refusal), Answer::PlacementRefused("not in the zone".into()));
    assert_eq!(placed(placement), owner(1));
    assert_eq!(refusing.state.digests().fencing, placing.state.digests().fencing);
    assert_ne!(refusing.state.digests().placement, placing.state.digests().placement);

    // After the reset, both apply the proposer's refusal.
    let stream = StreamId(1);
    for cluster in [&mut refusing, &mut placing] {
        applied(cluster.propose(ONE, Command::ResetPlacement));
        assert_eq!(rejected(cluster.place(ONE, stream)), Rejection::StaleDecision);
    }
    let command = decided(&refusing, stream);
    assert_eq!(placing.propose(ONE, command.clone()), refusing.propose(ONE, command));
    assert_eq!(refusing.state.digests(), placing.state.digests());
    assert!(placing.state.refused().eq([stream]));
}

#[test]
fn failures_refuse_only_their_own_streams() {
    let mut cluster = requiring("z3");
    let bad = cluster.create(ONE, "/bad");
    let good = cluster.create(ONE, "/good");
    for _ in 0..40 {
        let Answer::PlacementRefused(reason) = applied(cluster.place(ONE, bad)) else { panic!("placed") };
        assert!(reason.starts_with("the policy failed: panic panic") && reason.len() == MAX_REASON);
    }
    assert_eq!(cluster.state.history(bad).len(), 1);
    assert_eq!(placed(cluster.place(ONE, good)), owner(3));
    assert_eq!(rejected(roll_back(&mut cluster, 40)), Rejection::RollbackNotAllowed);
}

#[test]
fn placements_are_rechecked_after_a_change() {
    let mut cluster = requiring("z3");
    let stream = cluster.create(ONE, "/a");
    assert_eq!(placed(cluster.place(ONE, stream)), owner(3));
    label(&mut cluster, 2, "z3");
    assert_eq!(cluster.effective(stream), Effective::Unplaced);
    assert_eq!(placed(cluster.place(ONE, stream)), owner(3), "a permitted node keeps the stream");
    let open = cluster.state.open_command(stream, StreamEpoch(0));
    label(&mut cluster, 3, "other");
    assert_eq!(rejected(cluster.propose(session(3, 100), open)), Rejection::StaleDecision);
    assert_eq!(rejected(cluster.open(session(3, 100), stream, 0)), Rejection::StaleDecision);
    assert_eq!(placed(cluster.place(ONE, stream)), owner(2));
}

#[test]
fn stale_transfer_does_not_reach_the_target() {
    let mut cluster = requiring("z1");
    label(&mut cluster, 2, "z1");
    let stream = cluster.create(ONE, "/a");
    applied(cluster.propose(ONE, cluster.state.open_command(stream, StreamEpoch(0))));
    let transfer = cluster.state.transfer_command(cluster.stream(stream), NodeId(2), Trigger::Manual, "");
    applied(cluster.propose(ONE, transfer.clone()));
    label(&mut cluster, 2, "other");
    assert_eq!(rejected(cluster.propose(ONE, transfer)), Rejection::StaleDecision);
    applied(cluster.release(ONE, stream, 1, 0));
    assert_eq!(cluster.effective(stream), Effective::Unplaced);
    assert_eq!(placed(cluster.place(ONE, stream)), owner(1));
}

#[test]
fn carried_decisions_are_validated() {
    let mut cluster = requiring("z3");
    let info = NodeInfo { engine: Digest([8; 32]), ..info(2, 1) };
    applied(cluster.register(Register { info, ..registration(2, 200) }));
    let stream = cluster.create(ONE, "/a");
    let command = decided(&cluster, stream);
    applied(cluster.set(ONE, 3, None, Some(true)));
    assert_eq!(rejected(cluster.propose(ONE, command.clone())), Rejection::StaleDecision);
    applied(cluster.set(ONE, 3, None, Some(false)));
    applied(activate(&mut cluster, "z2"));
    assert_eq!(rejected(cluster.propose(ONE, command)), Rejection::StaleDecision);
    let command = decided(&cluster, stream);
    cluster.placement.verdict = Some(|_| panic!("apply ran the policy"));
    assert_eq!(placed(cluster.propose(ONE, command)), owner(2));
}

#[test]
fn a_restore_approves_nothing() {
    let mut cluster = requiring("z3");
    let stream = cluster.create(ONE, "/a");
    placed(cluster.place(ONE, stream));
    let restored = cluster.state.into_restored(NodeId(3));
    assert!(restored.is_enforced() && !restored.is_approved(restored.stream(stream).unwrap(), NodeId(3)));
}

#[test]
fn rollback_restores_the_configuration() {
    let mut cluster = requiring("first");
    redundant(activate(&mut cluster, "first"));
    assert!(matches!(rejected(activate(&mut cluster, &"x".repeat(MAX_CONFIG + 1))), Rejection::TooLarge(_)));
    applied(activate(&mut cluster, "second"));
    applied(roll_back(&mut cluster, 0));
    assert_eq!(cluster.state.policy_settings().config.text(), "first");
    assert_eq!(applied(roll_back(&mut cluster, 0)), Answer::Policy(Digest::BUILTIN));
    assert!(!cluster.state.is_enforced());
    for version in 0..MAX_ROLLBACKS + 5 {
        applied(activate(&mut cluster, &version.to_string()));
    }
    assert_eq!(cluster.state.rollback_stack().len(), MAX_ROLLBACKS);
}

#[test]
fn history_is_bounded() {
    let mut cluster = requiring("z3");
    let stream = cluster.create(ONE, "/a");
    for round in 0..10 {
        applied(cluster.transfer(ONE, stream, 0, 1 + round % 2));
    }
    let events = cluster.state.history(stream).to_vec();
    assert_eq!((events.len(), events[MAX_EVENTS - 1].index), (MAX_EVENTS, cluster.index));
    for id in 2..=MAX_HISTORIES as u64 + 1 {
        cluster.state.history.push(StreamId(id), Event { index: cluster.index + id, ..events[0].clone() });
    }
    assert_eq!(cluster.state.history(stream), []);
    assert_eq!(cluster.state.history.events.map().len(), MAX_HISTORIES);
}

#[test]
fn the_first_verdict_of_a_probation_stands() {
    let mut cluster = requiring("old");
    cluster.state.version = version::V17;
    let start = |cluster: &mut Cluster| {
        let settings = Settings { config: Config::new("new"), ..cluster.state.policy_settings().clone() };
        let after = cluster.state.active_policy().index;
        let period = std::time::Duration::from_secs(60);
        cluster.propose(ONE, Command::ActivateOnProbation { policy: sha256(b"p"), settings, after, period });
        cluster.state.active_policy().index
    };
    let end = |cluster: &mut Cluster, index, failure: Option<&str>| {
        cluster.propose(ONE, Command::EndProbation { index, failure: failure.map(Into::into) });
        (cluster.state.policy_settings().config.text().to_owned(), cluster.state.probation().is_some())
    };
    let first = start(&mut cluster);
    let restored = crate::snapshot::decode(&crate::snapshot::encode(&cluster.state)).unwrap();
    assert!(restored.probation().is_some());
    assert_eq!(end(&mut cluster, first, Some("refused")), ("old".into(), false));
    assert_eq!(&*cluster.state.audit().last().unwrap().why, "refused");

    let second = start(&mut cluster);
    assert_eq!(end(&mut cluster, first, Some("late")), ("new".into(), true));
    assert_eq!(end(&mut cluster, second, None), ("new".into(), false));
    assert_eq!(start(&mut cluster), second);
    assert_eq!(end(&mut cluster, second, Some("late")), ("new".into(), false));
}

fn in_zone(zone: &str) -> NodeSettings {
    NodeSettings { slots: None, labels: Some([("zone".into(), zone.into())].into()) }
}

/// Requires `zone` and gives it to node 1, on the basis of the cluster as it is.
fn move_to(cluster: &Cluster, zone: &str) -> PlacementChange {
    let state = &cluster.state;
    let settings_of =
        |node: &Node| NodeSettings { slots: Some(node.slots), labels: Some((*node.labels).clone()) };
    PlacementChange {
        basis: PlacementBasis {
            activation: state.active_policy().index,
            fault_limit: state.fault_limit(),
            nodes: state.nodes().map(|node| (node.id, settings_of(node))).collect(),
        },
        policy: sha256(b"p"),
        settings: Settings { config: Config::new(zone), ..state.policy_settings().clone() },
        fault_limit: None,
        probation: None,
        nodes: [(NodeId(1), in_zone(zone))].into(),
    }
}

fn change_placement(cluster: &mut Cluster, change: &PlacementChange) -> Outcome {
    cluster.propose(ONE, Command::ChangePlacement(Box::new(change.clone())))
}

fn requiring_at_v23(zone: &str) -> Cluster {
    let mut cluster = requiring(zone);
    cluster.state.version = version::V23;
    cluster
}

#[test]
fn a_placement_change_is_whole_and_can_be_repeated() {
    let mut cluster = requiring_at_v23("old");
    let mut change = move_to(&cluster, "new");
    change.settings.on_failure = OnFailure::Fallback;
    change.fault_limit = Some(5);

    let mut unknown_node = change.clone();
    unknown_node.nodes.insert(NodeId(9), in_zone("new"));
    assert_eq!(
        change_placement(&mut cluster, &unknown_node),
        Outcome::Rejected(Rejection::NoNode(NodeId(9)))
    );
    assert!(cluster.state.is_at(&change.basis));

    applied(change_placement(&mut cluster, &change));
    assert_eq!(cluster.state.policy_settings().config.text(), "new");
    assert_eq!(cluster.state.fault_limit(), Some(5));
    assert!(cluster.state.node_has(NodeId(1), &in_zone("new")));
    assert!(matches!(change_placement(&mut cluster, &change), Outcome::Redundant(_)));

    // The cluster is no longer what the change leads to.
    label(&mut cluster, 2, "other");
    assert_eq!(change_placement(&mut cluster, &change), Outcome::Rejected(Rejection::StaleDecision));
}

#[test]
fn a_placement_change_is_rejected_after_another_change() {
    let others: [fn(&mut Cluster); 3] = [
        |cluster| drop(applied(activate(cluster, "other"))),
        |cluster| label(cluster, 3, "other"),
        |cluster| {
            let slots = Command::SetNode { node: NodeId(3), slots: Some(7), labels: None, draining: None };
            applied(cluster.propose(ONE, slots));
        },
    ];
    for other in others {
        let mut cluster = requiring_at_v23("old");
        let change = move_to(&cluster, "new");
        other(&mut cluster);
        assert_eq!(change_placement(&mut cluster, &change), Outcome::Rejected(Rejection::StaleDecision));
        assert!(!cluster.state.node_has(NodeId(1), &in_zone("new")));
    }
}

#[test]
fn a_placement_change_of_nodes_alone_is_no_activation() {
    let mut cluster = requiring_at_v23("old");
    let history =
        |state: &State| (state.active_policy().clone(), state.rollback_stack(), state.audit().count());
    let before = history(&cluster.state);

    let change = move_to(&cluster, "old");
    applied(change_placement(&mut cluster, &change));
    assert!(cluster.state.node_has(NodeId(1), &in_zone("old")));
    assert_eq!(history(&cluster.state), before);
}
