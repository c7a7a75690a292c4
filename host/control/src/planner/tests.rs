//! Tests of constraints and damping. `assignment_test.rs` covers shares.

use super::*;
use headwater_node_metadata::decision::{PlaceRequest, Settings, Verdict};
use headwater_node_metadata::testing::{Cluster, session, slots, three};
use headwater_node_metadata::{
    Digest, Entry, LabelChange, NativePlacement, Needs, Outcome, Position, Rejection, sha256, version,
};
use std::sync::LazyLock;
use std::time::Duration;

const COOLDOWN_MS: u64 = 300_000;
static NO_TRAFFIC: LazyLock<ClusterTraffic> = LazyLock::new(ClusterTraffic::default);

struct Policy(fn(&PlaceRequest<'_>) -> Verdict);

impl Placement for Policy {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.0(request)
    }
    headwater_node_metadata::plain_placement!();
    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }
}

const ONLY_3: Policy = Policy(|request| first(request, |it| it.id.0 == 3));
const PREFER_3: Policy =
    Policy(|request| first(request, |it| it.id.0 == 3 || request.trigger == Trigger::Check));

/// Chooses the first permitted candidate.
fn first(request: &PlaceRequest<'_>, permitted: impl Fn(&&Candidate) -> bool) -> Verdict {
    let node = request.candidates.iter().find(permitted);
    node.map_or_else(|| Verdict::Refuse("no match".into()), |it| Verdict::Node(it.id, "match".into()))
}

fn apply(cluster: &mut Cluster, node: u64, command: Command) {
    let outcome = cluster.propose(session(node, 10), command);
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
}

/// Three nodes with this many open streams, under a policy that can refuse.
fn cluster(counts: [u64; 3]) -> Cluster {
    let mut cluster = three();
    cluster.apply(Entry::Upgrade(version::LATEST));
    for (node, count) in (1..).zip(counts) {
        for number in 0..count {
            cluster.open_stream(session(node, 10), &format!("/{node}/{number}"));
        }
    }
    let name = "p".into();
    let version = "1".into();
    let needs = Needs::default();
    apply(&mut cluster, 1, Command::PutPolicy { name, version, needs, component: b"p".as_slice().into() });
    let settings = Settings { can_refuse: true, ..Settings::default() };
    apply(&mut cluster, 1, Command::ActivateConfigured { policy: sha256(b"p"), settings, after: None });
    cluster
}

/// Replaces the custom policy.
pub(crate) fn activate_default(cluster: &mut Cluster) {
    let (policy, component) = headwater_node_policy::builtin();
    let name = "least-ratio".into();
    let version = "1".into();
    let needs = Needs::default();
    apply(cluster, 1, Command::PutPolicy { name, version, needs, component: component.into() });
    apply(cluster, 1, Command::ActivatePolicy { policy, after: None });
}

fn view(counts: [u64; 3], is_default: bool) -> View {
    let mut cluster = cluster(counts);
    if is_default {
        activate_default(&mut cluster);
    }
    cluster.state.view()
}

fn change_a_label(cluster: &mut Cluster) {
    let labels = Some([("k".to_owned(), "v".to_owned())].into());
    apply(cluster, 1, Command::SetNode { node: NodeId(1), slots: None, labels, draining: None });
}

/// Transfers stream 1 at time 0.
fn transfer(cluster: &mut Cluster, target: u64, trigger: Trigger) {
    let view = cluster.state.view();
    let before = view.stream(StreamId(1)).unwrap();
    let stream = before.id;
    let epoch = before.epoch;
    let source = before.ownership.last_node().unwrap();
    apply(cluster, 1, view.transfer_command(before, NodeId(target), trigger, ""));
    apply(cluster, source.0, Command::Release { stream, epoch, end: Position(0), touched_ms: 0 });
    apply(cluster, target, view.open_command(stream, epoch));
}

fn options() -> Options<'static> {
    static IDLE: BTreeMap<StreamId, StreamLoad> = BTreeMap::new();
    Options { busy: &IDLE, traffic: &NO_TRAFFIC, damping: None, has_time: &|| true }
}

fn manual(cluster: &Cluster, policy: &dyn Placement) -> Plan {
    rebalance(&cluster.state.view(), policy, &options())
}

fn automatic(cluster: &Cluster, policy: &dyn Placement, now_ms: u64) -> Plan {
    let damping = Damping { now_ms, ..Damping::default() };
    rebalance(&cluster.state.view(), policy, &Options { damping: Some(&damping), ..options() })
}

fn targets(plan: &Plan) -> Vec<u64> {
    plan.steps.iter().map(|step| step.transfer.target.0).collect()
}

#[test]
fn only_a_custom_policy_can_time_out() {
    for (is_default, has_time, expected) in
        [(true, false, (6, false)), (false, true, (6, false)), (false, false, (0, true))]
    {
        let view = view([9, 0, 0], is_default);
        let plan = rebalance(&view, &NativePlacement, &Options { has_time: &|| has_time, ..options() });
        assert_eq!((plan.steps.len(), plan.timed_out), expected);
    }
}

#[test]
fn refusals_do_not_count_towards_the_drain_limit() {
    let view = cluster([5, 0, 0]).state.view();
    let policy = Policy(|request| first(request, |_| request.subject.id.0 > 3));
    let plan = drain(&view, NodeId(1), &policy, &NO_TRAFFIC, (1..=5).map(StreamId), 1);
    assert_eq!((plan.blocked.len(), targets(&plan)), (3, vec![2]));
}

#[test]
fn violators_move_even_if_busy_or_are_reported_as_blocked() {
    let mut cluster = cluster([2, 1, 9]);
    let busy = [(StreamId(1), StreamLoad { appends: 1000, bytes: 0 })].into();
    let plan = rebalance(&cluster.state.view(), &ONLY_3, &Options { busy: &busy, ..options() });
    assert_eq!(targets(&plan), [3, 3, 3]);
    assert!(plan.steps.iter().all(|step| step.fixes_violation));
    apply(&mut cluster, 1, slots(3, 0));
    let plan = manual(&cluster, &ONLY_3);
    assert_eq!((plan.steps.len(), plan.blocked.len()), (0, 12));
}

#[test]
fn a_node_over_a_limit_loses_only_its_excess() {
    let at_most_4 = Policy(|request| first(request, |it| it.assigned < 4));
    assert_eq!(targets(&manual(&cluster([6, 0, 0]), &at_most_4)), [2, 2]);
}

#[test]
fn a_label_change_invalidates_the_plan() {
    let mut cluster = cluster([1, 0, 0]);
    let step = manual(&cluster, &ONLY_3).steps.remove(0);
    change_a_label(&mut cluster);
    assert_eq!(cluster.propose(session(1, 10), step.command), Outcome::Rejected(Rejection::StaleDecision));
}

#[test]
fn small_differences_move_nothing_automatically() {
    let damping = Damping::default();
    for (counts, moves) in [([3, 3, 4], false), ([98, 100, 103], false), ([90, 100, 110], true)] {
        for is_default in [false, true] {
            let view = view(counts, is_default);
            let plan = rebalance(&view, &NativePlacement, &Options { damping: Some(&damping), ..options() });
            assert_eq!(!plan.steps.is_empty(), moves, "{counts:?}");
        }
    }
}

#[test]
fn cooldown_follows_voluntary_moves_only() {
    for (trigger, cooling) in [(Trigger::Rebalance, 1), (Trigger::Manual, 1), (Trigger::Shutdown, 0)] {
        let mut cluster = cluster([1, 0, 0]);
        transfer(&mut cluster, 2, trigger);
        let plan = automatic(&cluster, &PREFER_3, COOLDOWN_MS - 1);
        assert_eq!((plan.cooling_down, plan.steps.len() as u64), (cooling, 1 - cooling), "{trigger:?}");
        assert_eq!(targets(&automatic(&cluster, &PREFER_3, COOLDOWN_MS)), [3]);
        assert_eq!(targets(&manual(&cluster, &PREFER_3)), [3]);
    }
}

#[test]
fn a_violator_skips_the_cooldown_only_after_a_change_of_constraints() {
    let mut cluster = cluster([1, 0, 0]);
    transfer(&mut cluster, 2, Trigger::Forced);
    assert!(automatic(&cluster, &ONLY_3, 1).steps.is_empty());
    change_a_label(&mut cluster);
    assert_eq!(targets(&automatic(&cluster, &ONLY_3, 1)), [3]);
    assert!(automatic(&cluster, &PREFER_3, 1).steps.is_empty());
}

#[test]
fn returns_to_an_earlier_owner_extend_the_cooldown_and_are_reported() {
    let mut cluster = cluster([1, 0, 0]);
    for (target, factor, unstable) in [(2, 1, 0), (1, 4, 0), (2, 16, 1), (1, 64, 1)] {
        transfer(&mut cluster, target, Trigger::Rebalance);
        let plan = automatic(&cluster, &PREFER_3, factor * COOLDOWN_MS - 1);
        assert_eq!((plan.steps.len(), plan.unstable.count), (0, unstable));
        assert_eq!(targets(&automatic(&cluster, &PREFER_3, factor * COOLDOWN_MS)), [3]);
    }
}

fn evacuation(cluster: &Cluster, policy: &dyn Placement) -> Plan {
    plan(&cluster.state.view(), policy, &options(), Scope::Forbidden)
}

#[test]
fn an_evacuation_empties_only_forbidden_nodes_even_if_they_have_no_slots() {
    let mut cluster = cluster([2, 1, 4]);
    apply(&mut cluster, 1, slots(1, 0));
    assert_eq!(targets(&evacuation(&cluster, &PREFER_3)), [0; 0]);
    assert_eq!(targets(&evacuation(&cluster, &ONLY_3)), [3; 3]);
}

#[test]
fn a_forced_transfer_holds_without_its_history_until_the_constraints_change() {
    let mut cluster = cluster([1, 0, 0]);
    transfer(&mut cluster, 2, Trigger::Forced);
    // These displace its history.
    for number in 0..10_000 {
        let id = cluster.create(session(1, 10), &format!("/later/{number}"));
        let view = cluster.state.view();
        apply(
            &mut cluster,
            1,
            view.transfer_command(view.stream(id).unwrap(), NodeId(3), Trigger::Manual, ""),
        );
    }
    assert_eq!(cluster.state.history(StreamId(1)), []);
    assert_eq!(targets(&evacuation(&cluster, &ONLY_3)), [0; 0]);

    change_a_label(&mut cluster);
    assert_eq!(targets(&evacuation(&cluster, &ONLY_3)), [3]);
}

#[test]
fn a_blocked_evacuation_does_not_ask_the_policy_again_while_the_cluster_is_idle() {
    let view = cluster([2, 0, 0]).state.view();
    let mut rebalancer = Rebalancer::default();
    let refuses = Policy(|request| first(request, |_| false));
    assert!(rebalancer.tick(Duration::ZERO, &view, &refuses, &NO_TRAFFIC).is_empty());
    assert_eq!(rebalancer.end_of_evacuation(&view), None);

    let must_not_run = Policy(|_| panic!("the policy was asked again"));
    for second in 1..3600 {
        rebalancer.tick(Duration::from_secs(second), &view, &must_not_run, &NO_TRAFFIC);
    }
}

/// Requires the node that the stream's label names. It must not be asked about a stream without one.
const LABELLED_NODE: Policy = Policy(|request| {
    let required = request.subject.labels.get("node").expect("the policy was asked about another prefix");
    first(request, |candidate| candidate.id.to_string() == required)
});

/// Three nodes with two streams each, and no evacuation.
fn evacuated() -> Cluster {
    let mut cluster = cluster([2, 2, 2]);
    let basis = cluster.state.evacuation_index();
    apply(&mut cluster, 1, Command::EndEvacuation { basis });
    cluster
}

fn require_node(cluster: &mut Cluster, prefix: &str, node: u64) {
    let set = [("node".to_owned(), node.to_string())].into();
    let change = LabelChange { prefix: prefix.into(), set, ..LabelChange::default() };
    apply(cluster, 1, Command::SetLabels { change, ignored_by: None, basis: None });
}

#[test]
fn the_evacuation_of_a_prefix_visits_only_its_streams() {
    let mut cluster = evacuated();
    require_node(&mut cluster, "/1", 3);
    require_node(&mut cluster, "/1/0", 2);
    assert_eq!(targets(&evacuation(&cluster, &LABELLED_NODE)), [2, 3]);
}

#[test]
fn a_blocked_prefix_does_not_delay_the_evacuation_of_another() {
    let mut cluster = evacuated();
    let mut rebalancer = Rebalancer::default();
    require_node(&mut cluster, "/1", 9);
    assert!(rebalancer.tick(Duration::ZERO, &cluster.state.view(), &LABELLED_NODE, &NO_TRAFFIC).is_empty());

    require_node(&mut cluster, "/2", 3);
    let steps = rebalancer.tick(Duration::from_secs(2), &cluster.state.view(), &LABELLED_NODE, &NO_TRAFFIC);
    assert_eq!(steps[0].transfer.target, NodeId(3));
}

#[test]
fn a_change_after_the_last_plan_is_still_evacuated() {
    let mut cluster = evacuated();
    let mut rebalancer = Rebalancer::default();
    require_node(&mut cluster, "/1", 1);
    assert!(rebalancer.tick(Duration::ZERO, &cluster.state.view(), &LABELLED_NODE, &NO_TRAFFIC).is_empty());

    require_node(&mut cluster, "/2", 3);
    let end = rebalancer.end_of_evacuation(&cluster.state.view()).unwrap();
    apply(&mut cluster, 1, end);
    assert_eq!(rebalancer.end_of_evacuation(&cluster.state.view()), None);
    assert_eq!(targets(&evacuation(&cluster, &LABELLED_NODE)), [3, 3]);
}

#[test]
fn moves_that_labels_demand_are_not_reported_as_unstable() {
    let mut cluster = cluster([1, 0, 0]);
    for target in [2, 1, 2, 1] {
        require_node(&mut cluster, "/1", target);
        transfer(&mut cluster, target, Trigger::Rebalance);
    }
    assert_eq!(automatic(&cluster, &LABELLED_NODE, 1).unstable.count, 0);
}
