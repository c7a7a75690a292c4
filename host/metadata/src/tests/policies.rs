//! Policy commands, and the calls that placement makes to a policy.

use super::*;
use crate::apply::policies::MAX_COMPONENT;
use bytes::Bytes;

pub(super) fn put(name: &str, component: &[u8]) -> Command {
    Command::PutPolicy {
        name: name.into(),
        version: "1".into(),
        needs: Needs::default(),
        component: Bytes::copy_from_slice(component),
    }
}

fn activate(policy: Digest) -> Command {
    Command::ActivatePolicy { policy, after: None }
}

/// A cluster of three nodes with an active policy that returns `choice`.
fn with_policy(choice: Verdict, needs: Needs) -> (Cluster, Digest) {
    let mut cluster = Cluster::of(3);
    cluster.placement = Fake::choosing(choice);
    let one = session(1, 100);
    let component = Bytes::from_static(b"component");
    let digest = sha256(&component);
    let put = Command::PutPolicy { name: "p".into(), version: "1".into(), needs, component };
    assert_eq!(applied(cluster.propose(one, put)), Answer::Policy(digest));
    assert_eq!(applied(cluster.propose(one, activate(digest))), Answer::Policy(digest));
    (cluster, digest)
}

#[test]
fn a_policy_is_put_activated_and_rolled_back() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let a = sha256(b"a");
    let b = sha256(b"b");
    assert_eq!(rejected(cluster.propose(one, activate(a))), Rejection::NoPolicy(a));

    applied(cluster.propose(one, put("p", b"a")));
    redundant(cluster.propose(one, put("p", b"a")));
    applied(cluster.propose(one, put("p", b"b")));
    assert_eq!(cluster.state.policy_by_name("p").map(|it| it.digest), Some(b));
    applied(cluster.propose(one, put("p", b"a")));
    assert_eq!(cluster.state.policy_by_name("p").map(|it| it.digest), Some(a), "the newest of its name");

    assert_eq!(cluster.state.active_policy().policy, Digest::BUILTIN);
    applied(cluster.propose(one, activate(a)));
    applied(cluster.propose(one, activate(b)));
    let index = cluster.index;
    redundant(cluster.propose(one, activate(b)));
    let before = [Digest::BUILTIN, a].into();
    assert_eq!(*cluster.state.active_policy(), Active { policy: b, index, before, shadow: None, failing: 0 });

    applied(cluster.propose(one, activate(a)));
    assert_eq!(cluster.state.active_policy().previous(), Some(b));
    applied(cluster.propose(one, activate(Digest::BUILTIN)));
    assert_eq!(
        cluster.state.active_policy().policy,
        Digest::BUILTIN,
        "the built-in rule is always available"
    );

    let trail: Vec<PolicyChange> = cluster.state.audit().map(|it| it.change).collect();
    let puts = [PolicyChange::Put; 3];
    assert_eq!(trail, [&puts[..], &[PolicyChange::Activated; 4]].concat());
}

/// Activates one policy with each of these configurations.
fn configured_in_turn(version: u32, configs: impl IntoIterator<Item = String>) -> Cluster {
    let mut cluster = Cluster { is_unchecked: true, ..Cluster::at_version(version) };
    let one = session(1, 100);
    applied(cluster.propose(one, put("p", b"a")));
    for config in configs {
        let settings = decision::Settings { config: Config::new(&config), ..decision::Settings::default() };
        applied(
            cluster.propose(one, Command::ActivateConfigured { policy: sha256(b"a"), settings, after: None }),
        );
    }

    invariants::check(&cluster.state);
    cluster
}

#[test]
fn the_audit_trail_stores_settings_from_version_21() {
    let configs = |cluster: &Cluster| {
        Vec::from_iter(cluster.state.audit_with_settings().map(|(_, settings)| settings?.config))
    };

    let earlier = configured_in_turn(version::V20, ["1", "2"].map(String::from));
    assert!(earlier.state.audited_settings.map().is_empty());
    assert_eq!(configs(&earlier), [None, None, Some(sha256(b"2"))]);

    let later = configured_in_turn(version::V21, ["1", "2"].map(String::from));
    assert_eq!(configs(&later), [None, Some(sha256(b"1")), Some(sha256(b"2"))]);
}

#[test]
fn settings_leave_the_audit_trail_with_their_entries() {
    let cluster = configured_in_turn(version::V21, (0..300).map(|number| number.to_string()));
    assert!(cluster.state.audited_settings.map().keys().eq(cluster.state.audit.map().keys()));
}

#[test]
fn the_last_rollbacks_keep_their_configurations_from_version_23() {
    let kept_after_rollbacks = |version| {
        let mut cluster = configured_in_turn(version, (1..=20).map(|number| number.to_string()));
        for _ in 0..18 {
            let Active { policy, index, .. } = *cluster.state.active_policy();
            applied(cluster.propose(session(1, 100), Command::RollBackPolicy { policy, index, faults: 0 }));
        }
        invariants::check(&cluster.state);

        let state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
        let kept = state.kept_activations();
        Vec::from_iter(kept.iter().filter_map(|(_, settings)| settings.config.text().parse::<u32>().ok()))
    };

    assert_eq!(kept_after_rollbacks(version::V22), [2, 1]);
    assert_eq!(kept_after_rollbacks(version::V23), Vec::from_iter((2..=18).chain([1])));
}

#[test]
fn a_policy_in_use_is_not_removed() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let digests = [b"a", b"b", b"c"].map(|it| sha256(it));
    for component in [b"a", b"b", b"c"] {
        applied(cluster.propose(one, put("p", component)));
    }
    let remove = |policy| Command::RemovePolicy { policy };
    applied(cluster.propose(one, activate(digests[0])));
    applied(cluster.propose(one, activate(digests[1])));
    assert_eq!(rejected(cluster.propose(one, remove(digests[0]))), Rejection::PolicyInUse(digests[0]));
    assert_eq!(rejected(cluster.propose(one, remove(digests[1]))), Rejection::PolicyInUse(digests[1]));
    applied(cluster.propose(one, remove(digests[2])));
    assert_eq!(rejected(cluster.propose(one, remove(digests[2]))), Rejection::NoPolicy(digests[2]));
}

#[test]
fn fault_rollback_applies_once() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let [a, b] = [b"a", b"b"].map(|it| sha256(it));
    for component in [b"a", b"b"] {
        applied(cluster.propose(one, put("p", component)));
        applied(cluster.propose(one, activate(sha256(component))));
    }
    applied(cluster.propose(one, Command::LimitFaults { policy: b, faults: Some(5) }));
    let index = cluster.state.active_policy().index;
    let fails = |policy, index| Command::RollBackPolicy { policy, index, faults: 7 };
    redundant(cluster.propose(one, fails(b, index - 1)));
    assert_eq!(applied(cluster.propose(two, fails(b, index))), Answer::Policy(a));
    // A late duplicate has no effect, because the restored policy has a new activation.
    assert_eq!(redundant(cluster.propose(one, fails(b, index))), Answer::Policy(a));
    let active = cluster.state.active_policy().clone();
    assert_eq!((active.policy, active.previous()), (a, Some(Digest::BUILTIN)), "b is not on the stack");
    let last = cluster.state.audit().last().expect("a trail").clone();
    assert_eq!((last.change, last.policy, last.by), (PolicyChange::RolledBack(7), b, two));
    // Two failing policies do not alternate.
    assert_eq!(applied(cluster.propose(one, fails(a, active.index))), Answer::Policy(Digest::BUILTIN));
}

#[test]
fn rollbacks_walk_back_through_activations() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let [a, b, c, bad] = [b"a", b"b", b"c", b"d"].map(|it| sha256(it));
    for component in [b"a", b"b", b"c", b"d"] {
        applied(cluster.propose(one, put("p", component)));
    }
    for policy in [a, b, a, c, b, bad] {
        applied(cluster.propose(one, activate(policy)));
    }
    let back = |cluster: &mut Cluster| {
        let active = cluster.state.active_policy().clone();
        cluster
            .propose(one, Command::RollBackPolicy { policy: active.policy, index: active.index, faults: 0 })
    };
    assert_eq!(applied(back(&mut cluster)), Answer::Policy(b));
    // Removed policies are skipped. The next rollback target cannot be removed.
    let remove = |policy| Command::RemovePolicy { policy };
    assert_eq!(rejected(cluster.propose(one, remove(c))), Rejection::PolicyInUse(c));
    applied(cluster.propose(one, remove(a)));
    applied(cluster.propose(one, remove(bad)));
    // Joining nodes get the rollback stack from a snapshot.
    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).expect("a snapshot");
    for policy in [c, Digest::BUILTIN] {
        assert_eq!(applied(back(&mut cluster)), Answer::Policy(policy));
    }
    assert_eq!(redundant(back(&mut cluster)), Answer::Policy(Digest::BUILTIN), "there is nothing before it");

    // A rollback can also switch from the built-in rule to a policy, which the same entry then runs.
    applied(cluster.propose(one, activate(b)));
    applied(cluster.propose(one, activate(Digest::BUILTIN)));
    let stream = cluster.create(one, "/s");
    let index = cluster.state.active_policy().index;
    let back = Command::RollBackPolicy { policy: Digest::BUILTIN, index, faults: 0 };
    let entry = Batch { session: one, number: 1, at_ms: 0, commands: vec![back, Command::Place { stream }] };
    assert_eq!(cluster.state.asks_policy(&Entry::Batch(entry.clone())), Some(ENGINE));
    applied(cluster.batch(one, entry.commands).remove(0));
    assert_eq!(
        cluster.placement.calls.lock().expect("not poisoned").last().expect("the policy was called").0,
        b
    );
}

#[test]
fn placement_reports_the_deciding_policy() {
    let (mut cluster, digest) = with_policy(Verdict::Node(NodeId(3), "".into()), Needs::default());
    let one = session(1, 100);
    let stream = cluster.create(one, "/s");
    let next = cluster.create(one, "/t");
    assert_eq!(applied(cluster.place(one, stream)), Answer::Placed { node: NodeId(3), by: digest });
    cluster.placement = Fake::choosing(Verdict::Node(NodeId(9), "".into()));
    let built_in = Answer::Placed { node: NodeId(1), by: Digest::BUILTIN };
    assert_eq!(applied(cluster.place(one, next)), built_in, "there is no node 9");
}

/// Cases: WSM-02.
#[test]
fn failing_policy_is_suspended_and_probed() {
    let (mut cluster, digest) = with_policy(Verdict::Fault("".into()), Needs::default());
    let one = session(1, 100);
    let calls = |cluster: &Cluster| cluster.placement.calls.lock().expect("not poisoned").len();
    let place = |cluster: &mut Cluster, count: usize| {
        let before = calls(cluster);
        for _ in 0..count {
            place_and_delete(cluster, one);
        }
        calls(cluster) - before
    };
    // Each placement is applied to a copy as well.
    let once = place(&mut cluster, 1);
    assert_eq!(place(&mut cluster, 15), 15 * once, "it may fail for a while");
    assert_eq!(place(&mut cluster, 48), 0, "suspended");
    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).expect("a snapshot");
    assert_eq!(place(&mut cluster, 64), once, "probed once");
    cluster.placement = Fake::choosing(Verdict::Node(NodeId(3), "".into()));
    assert_eq!(place(&mut cluster, 1_000), 1_000 * once, "a success ends the suspension");
    assert_eq!(cluster.state.active_policy().failing, 0);

    // A new activation resets the failure score.
    cluster.placement = Fake::choosing(Verdict::Node(NodeId(9), "".into()));
    place(&mut cluster, 20);
    assert!(cluster.state.active_policy().is_suspended(), "choosing a non-candidate is a failure");
    applied(cluster.propose(one, activate(Digest::BUILTIN)));
    applied(cluster.propose(one, activate(digest)));
    assert!(!cluster.state.active_policy().is_suspended());
}

/// Makes one placement without growing the state, which the invariant checks rehash after every entry.
fn place_and_delete(cluster: &mut Cluster, by: Session) {
    let stream = cluster.create(by, "/placed");
    placed(cluster.place(by, stream));
    applied(cluster.propose(by, Command::DeleteStream { stream, epoch: StreamEpoch(0) }));
}

/// Every node pays for each failure, so an occasional success must not permit many more of them.
///
/// Cases: WSM-02.
#[test]
fn mostly_failing_policy_stays_suspended() {
    let (mut cluster, _) = with_policy(Verdict::Fault("".into()), Needs::default());
    let one = session(1, 100);
    let mut calls = 0;
    let mut failures = 0;
    for number in 0..2_000 {
        let fails = number % 4 != 0;
        cluster.placement = Fake::choosing(if fails {
            Verdict::Fault("".into())
        } else {
            Verdict::Node(NodeId(3), "".into())
        });
        place_and_delete(&mut cluster, one);
        let was_called = !cluster.placement.calls.lock().expect("not poisoned").is_empty();
        calls += u32::from(was_called);
        failures += u32::from(was_called && fails);
    }
    assert!((16..=16 + 2_000 / 16).contains(&failures) && calls > failures, "{failures} of {calls} failed");
}

#[test]
fn a_component_has_one_name() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    applied(cluster.propose(one, put("p", b"a")));
    let named = Rejection::PolicyNamed(sha256(b"a"), "p".to_owned());
    assert_eq!(rejected(cluster.propose(one, put("q", b"a"))), named);
    assert!(cluster.state.policy_by_name("p").is_some());
    applied(cluster.propose(one, Command::RemovePolicy { policy: sha256(b"a") }));
    applied(cluster.propose(one, put("q", b"a")));
}

#[test]
fn shadow_policy_does_not_decide() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let [a, b] = [b"a", b"b"].map(|it| sha256(it));
    for component in [b"a", b"b"] {
        applied(cluster.propose(one, put("p", component)));
    }
    applied(cluster.propose(one, activate(a)));
    let shadow = |policy| Command::ShadowPolicy { policy };
    assert_eq!(rejected(cluster.propose(one, shadow(Some(a)))), Rejection::PolicyInUse(a));
    assert_eq!(rejected(cluster.propose(one, shadow(Some(sha256(b"c"))))), Rejection::NoPolicy(sha256(b"c")));
    applied(cluster.propose(one, shadow(Some(b))));
    redundant(cluster.propose(one, shadow(Some(b))));
    let remove = Command::RemovePolicy { policy: b };
    assert_eq!(rejected(cluster.propose(one, remove)), Rejection::PolicyInUse(b));
    assert_eq!(cluster.state.active_policy().policy, a);
    applied(cluster.propose(one, activate(b)));
    assert_eq!(cluster.state.active_policy().shadow, None, "the shadow became active");
    applied(cluster.propose(one, shadow(Some(a))));
    applied(cluster.propose(one, shadow(None)));
    redundant(cluster.propose(one, shadow(None)));
}

#[test]
fn component_size_and_count_are_limited() {
    let mut cluster = Cluster::at_version(crate::version::V22);
    let one = session(1, 100);
    let largest_of = |byte| vec![byte; MAX_COMPONENT];
    let too_large = vec![0; MAX_COMPONENT + 1];
    let index = cluster.index + 1;
    let mut copy = cluster.state.clone();
    let outcome = copy.apply_command(index, one, 0, &put("p", &too_large), &cluster.placement);
    assert!(matches!(rejected(outcome), Rejection::TooLarge(_)));
    for (fits, byte) in [(true, 1), (true, 2), (true, 3), (false, 4)] {
        let outcome = copy.apply_command(index, one, 0, &put("p", &largest_of(byte)), &cluster.placement);
        assert_eq!(matches!(outcome, Outcome::Applied(_)), fits, "{byte} of the largest");
    }
    for n in 0..MAX_POLICIES + 8 {
        applied(cluster.propose(one, put("p", &n.to_le_bytes())));
    }
    assert!(matches!(rejected(cluster.propose(one, put("p", b"one more"))), Rejection::TooLarge(_)));
}

#[test]
fn uploads_do_not_displace_an_activation_from_the_audit_trail() {
    let mut cluster = Cluster::at_version(crate::version::V22);
    let one = session(1, 100);
    applied(cluster.propose(one, put("kept", b"kept")));
    applied(cluster.propose(one, Command::ActivatePolicy { policy: crate::sha256(b"kept"), after: None }));

    for _ in 0..200 {
        applied(cluster.propose(one, put("tried", b"tried")));
        applied(cluster.propose(one, Command::RemovePolicy { policy: crate::sha256(b"tried") }));
    }
    assert_eq!(cluster.state.audit().next().map(|entry| entry.change), Some(crate::PolicyChange::Activated));
    assert_eq!(cluster.state.audit().count(), 257);
}

#[test]
fn audit_trail_is_bounded() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    for n in 0..300 {
        let command = if n % 2 == 0 { put("a", b"1") } else { put("a", b"2") };
        applied(cluster.propose(one, command));
    }
    assert_eq!(cluster.state.audit().count(), 256);
}

#[test]
fn policy_receives_candidates_in_id_order() {
    let (mut cluster, digest) = with_policy(Verdict::Node(NodeId(3), "".into()), Needs::default());
    let stream = cluster.create(session(2, 100), "/s");
    assert_eq!(placed(cluster.place(session(2, 100), stream)), Answer::Owner(NodeId(3)));
    let calls = cluster.placement.calls.lock().expect("not poisoned").clone();
    let (policy, subject, candidates) = calls.last().expect("the policy was called");
    assert_eq!(*policy, digest);
    assert_eq!((subject.id, &*subject.name, subject.proposer), (stream, "/s", NodeId(2)));
    assert!(subject.proposer_labels.is_empty());
    assert_eq!(candidates.iter().map(|it| it.id.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(candidates.iter().all(|it| it.labels.is_empty()));
}

#[test]
fn labels_are_passed_on_request() {
    let (mut cluster, _) = with_policy(Verdict::NoPreference("".into()), Needs { labels: true, load: false });
    let stream = cluster.create(session(2, 100), "/s");
    placed(cluster.place(session(2, 100), stream));
    let calls = cluster.placement.calls.lock().expect("not poisoned").clone();
    let (_, subject, candidates) = calls.last().expect("the policy was called");
    assert_eq!(subject.proposer_labels["zone"], "z2");
    assert_eq!(candidates[2].labels["zone"], "z3");
}

#[test]
fn load_is_passed_on_request() {
    let (mut cluster, _) =
        with_policy(Verdict::Node(NodeId(2), "".into()), Needs { labels: false, load: true });
    let one = session(1, 100);
    let two = session(2, 100);
    let load = Load { appends: 7, bytes: 9, open: 1, memory: 5 };
    let place = |cluster: &mut Cluster, name: &str| {
        let stream = cluster.create(one, name);
        placed(cluster.place(one, stream));
        let calls = cluster.placement.calls.lock().expect("not poisoned").clone();
        let (_, _, candidates) = calls.into_iter().next_back().expect("the policy was called");
        candidates.into_iter().map(|it| it.load).collect::<Vec<_>>()
    };
    assert_eq!(place(&mut cluster, "/a"), [None; 3], "no node has reported");
    for node in [1, 3] {
        applied(cluster.propose(session(node, 100), Command::Report { load: Load::default() }));
    }
    applied(cluster.propose(two, Command::Report { load }));
    assert_eq!(place(&mut cluster, "/b")[1], Some(Reported { load, placed_since: 0 }));
    assert_eq!(place(&mut cluster, "/c")[1], Some(Reported { load, placed_since: 1 }));
    applied(cluster.propose(two, Command::Report { load }));
    let idle = Some(Reported::default());
    assert_eq!(place(&mut cluster, "/d"), [idle, Some(Reported { load, placed_since: 0 }), idle]);
    // A report is dropped when its session ends, and cleared by a reset.
    applied(cluster.propose(one, Command::Report { load }));
    applied(cluster.propose(one, Command::Evict { session: two, silent: false }));
    assert_eq!(cluster.state.reported(NodeId(2)), None);
    applied(cluster.propose(one, Command::ResetPlacement));
    assert_eq!(cluster.state.reported(NodeId(1)), idle.as_ref());
}

#[test]
fn new_node_is_a_candidate_after_reporting() {
    let mut cluster = Cluster::of(3);
    let report = |cluster: &mut Cluster, node: u64| {
        applied(cluster.propose(session(node, 100), Command::Report { load: Load::default() }));
        cluster.state.choices().iter().map(|candidate| candidate.id.0).collect::<Vec<_>>()
    };
    assert_eq!(cluster.state.choices().len(), 3, "without any report, all nodes are candidates");
    assert_eq!(report(&mut cluster, 1), [1]);
    assert_eq!(report(&mut cluster, 3), [1, 3]);
    assert_eq!(report(&mut cluster, 2), [1, 2, 3]);
}

#[test]
fn built_in_rule_is_the_fallback() {
    for choice in
        [Verdict::NoPreference("".into()), Verdict::Fault("".into()), Verdict::Node(NodeId(9), "".into())]
    {
        let (mut cluster, _) = with_policy(choice.clone(), Needs::default());
        let stream = cluster.create(session(1, 100), "/s");
        assert_eq!(placed(cluster.place(session(1, 100), stream)), Answer::Owner(NodeId(1)));
        let invalid = cluster.placement.invalid.lock().expect("not poisoned").clone();
        let expected =
            if choice == Verdict::Node(NodeId(9), "".into()) { vec![NodeId(9); 2] } else { vec![] };
        assert_eq!(invalid, expected, "reported once per call");
    }
}

#[test]
fn policy_cannot_choose_a_draining_node() {
    let (mut cluster, _) = with_policy(Verdict::Node(NodeId(3), "".into()), Needs::default());
    let one = session(1, 100);
    applied(cluster.set(one, 3, None, Some(true)));
    let stream = cluster.create(one, "/s");
    assert_eq!(placed(cluster.place(one, stream)), Answer::Owner(NodeId(1)));
}

#[test]
fn policy_is_skipped_while_engines_differ() {
    let (mut cluster, digest) = with_policy(Verdict::Node(NodeId(3), "".into()), Needs::default());
    let one = session(1, 100);
    assert_eq!(cluster.state.common_engine(), Some(ENGINE));
    let other = NodeInfo { engine: Digest([8; 32]), ..info(2, 1) };
    applied(cluster.register(Register { info: other.clone(), ..registration(2, 200) }));
    assert_eq!(cluster.state.common_engine(), None);
    let stream = cluster.create(one, "/s");
    let place =
        Entry::Batch(Batch { session: one, number: 1, at_ms: 0, commands: vec![Command::Place { stream }] });
    assert_eq!(cluster.state.asks_policy(&place), None);
    let evict = Command::Evict { session: session(2, 200), silent: false };
    let commands = vec![evict, Command::Place { stream }];
    let both = Entry::Batch(Batch { session: one, number: 1, at_ms: 0, commands });
    assert_eq!(cluster.state.asks_policy(&both), Some(ENGINE), "the other engine is evicted first");
    assert_eq!(placed(cluster.place(one, stream)), Answer::Owner(NodeId(1)));
    assert_eq!(cluster.state.active_policy().policy, digest, "it stays active");
    applied(cluster.evict(one, session(2, 200)));
    assert_eq!(cluster.state.common_engine(), Some(ENGINE), "ended sessions do not count");
    assert_eq!(cluster.state.asks_policy(&place), Some(ENGINE));
    let next = cluster.create(one, "/t");
    assert_eq!(placed(cluster.place(one, next)), Answer::Owner(NodeId(3)));
}

#[test]
fn only_placements_run_the_policy() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let stream = cluster.create(one, "/s");
    applied(cluster.propose(one, put("p", b"a")));
    let entry = |commands| Entry::Batch(Batch { session: one, number: 1, at_ms: 0, commands });
    let place = Command::Place { stream };
    assert_eq!(cluster.state.asks_policy(&entry(vec![place.clone()])), None);
    let commands = vec![activate(sha256(b"a")), place];
    assert_eq!(cluster.state.asks_policy(&entry(commands)), Some(ENGINE));
    assert_eq!(cluster.state.asks_policy(&entry(vec![activate(sha256(b"a"))])), None);
    assert_eq!(cluster.state.asks_policy(&Entry::Register(registration(1, 100))), None);
}

#[test]
fn reset_unplaces_all_but_open_streams() {
    let (mut cluster, digest) = with_policy(Verdict::Node(NodeId(3), "".into()), Needs::default());
    let one = session(1, 100);
    let placed = cluster.create(one, "/placed");
    applied(cluster.place(one, placed));
    let opened = cluster.opened(one, "/opened");
    let commands = vec![Command::Place { stream: placed }, Command::ResetPlacement];
    let outcomes = cluster.batch(session(2, 100), commands);
    assert_eq!(
        outcomes[0],
        Outcome::Redundant(Answer::Done),
        "outcomes earlier in the same entry are cleared too"
    );
    assert_eq!(cluster.stream(placed).ownership, Ownership::Unplaced);
    assert_eq!(cluster.stream(opened).ownership, Ownership::Opened(one));
    assert_eq!((cluster.assigned(1), cluster.assigned(3)), (1, 0));
    assert_eq!(cluster.state.active_policy().policy, Digest::BUILTIN);
    assert!(cluster.state.policy(digest).is_some(), "policies stay");
}
