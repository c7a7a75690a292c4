//! The labels of prefixes: merging, limits, approvals and evacuations.

use super::*;
use crate::decision::{OnFailure, Settings, Trigger};
use std::time::Duration;

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

/// Requires the zone of the stream's label.
fn same_zone(request: &PlaceRequest<'_>) -> Verdict {
    let zone = request.subject.labels.get("zone");
    match request.candidates.iter().find(|node| Some(node.labels["zone"].as_str()) == zone) {
        Some(node) => Verdict::Node(node.id, "in the zone".into()),
        None => Verdict::Refuse("not in the zone".into()),
    }
}

/// Three nodes under that policy, which is on probation. `/t/a` and `/t/b` require node 1.
fn enforcing() -> Cluster {
    let mut cluster = Cluster::at_version(version::V23);
    applied(cluster.register(registration(2, 100)));
    applied(cluster.register(registration(3, 100)));
    cluster.placement.verdict = Some(same_zone);

    let needs = Needs { labels: true, load: false };
    let put = Command::PutPolicy { name: "p".into(), version: "1".into(), needs, component: "p".into() };
    applied(cluster.propose(ONE, put));
    let settings = Settings { config: Config::default(), on_failure: OnFailure::Fallback, can_refuse: true };
    let activate =
        cluster.state.activate_command(sha256(b"p"), settings, None, Some(Duration::from_secs(60)));
    applied(cluster.propose(ONE, activate));
    applied(cluster.propose(ONE, Command::EndEvacuation { basis: cluster.state.evacuation_index() }));

    applied(label(&mut cluster, "/t/a", "zone=z1"));
    applied(label(&mut cluster, "/t/b", "zone=z1"));
    cluster
}

/// A word without `=` removes a label.
fn change(prefix: &str, words: &str) -> LabelChange {
    let mut change = LabelChange { prefix: prefix.into(), ..LabelChange::default() };
    for word in words.split(' ') {
        match word.split_once('=') {
            Some((key, value)) => _ = change.set.insert(key.into(), value.into()),
            None => _ = change.remove.insert(word.into()),
        }
    }
    change
}

fn label(cluster: &mut Cluster, prefix: &str, words: &str) -> Outcome {
    cluster.propose(ONE, Command::SetLabels { change: change(prefix, words), ignored_by: None, basis: None })
}

fn placed_stream(cluster: &mut Cluster, name: &str) -> StreamId {
    let stream = cluster.create(ONE, name);
    assert_eq!(placed(cluster.place(ONE, stream)), Answer::Owner(NodeId(1)));
    stream
}

fn pending(cluster: &Cluster) -> Vec<StreamId> {
    cluster.state.relabelled_streams().into_iter().flatten().collect()
}

#[test]
fn whole_segments_match_and_the_longer_prefix_wins() {
    let mut cluster = Cluster::at_version(version::V23);
    applied(label(&mut cluster, "", "plan=free region=us"));
    applied(label(&mut cluster, "/t/a", "plan=pro old=1"));
    applied(label(&mut cluster, "/t/a", "status=new old"));
    applied(label(&mut cluster, "/t/a/eu/x", "region=eu"));
    redundant(label(&mut cluster, "/t/a", "plan=pro absent"));

    for (name, labels) in [
        ("/t/ab", "plan=free region=us"),
        ("/t/a", "plan=pro region=us status=new"),
        ("/t/a/eu/", "plan=pro region=us status=new"),
        ("/t/a/eu/x/y", "plan=pro region=eu status=new"),
    ] {
        assert_eq!(cluster.state.stream_labels(name).to_string(), labels, "{name}");
    }

    applied(label(&mut cluster, "/t/a", "plan status"));
    assert_eq!(cluster.state.labelled_prefix_count(), 2);
    assert_eq!(cluster.state.stream_labels("/t/a/eu/x").to_string(), "plan=free region=eu");
}

#[test]
fn pages_cover_each_prefix_once() {
    let mut cluster = Cluster::at_version(version::V23);
    for (prefix, words) in [("/t", "a=1"), ("/t-x", "a=1"), ("/t/a", "b=1"), ("/t/b", "b=1"), ("/tx", "b=1")]
    {
        applied(label(&mut cluster, prefix, words));
    }

    let page = |after| Vec::from_iter(cluster.state.labelled_prefixes("/t", after).map(|(prefix, _)| prefix));
    assert_eq!(page(None), ["/t", "/t/a", "/t/b"]);
    assert_eq!(page(Some("/t")), ["/t/a", "/t/b"]);
    assert_eq!(page(Some("/t/a")), ["/t/b"]);
}

#[test]
fn invalid_and_excessive_labels_are_rejected() {
    let mut cluster = Cluster::at_version(version::V23);
    let deepest = "/x".repeat(MAX_LABEL_DEPTH);
    for (prefix, words) in [
        ("t", "a=1"),
        ("/t/", "a=1"),
        ("/%61", "a=1"),
        (&format!("{deepest}/x"), "a=1"),
        ("/t", "=1"),
        ("/t", "ü=1"),
        ("/t", "a="),
        ("/t", "a=1\0b"),
        ("/t", "a=1 a"),
        ("/t", &format!("{}=1", "k".repeat(MAX_LABEL_KEY + 1))),
        ("/t", &format!("a={}", "v".repeat(MAX_LABEL_VALUE + 1))),
    ] {
        let rejection = rejected(label(&mut cluster, prefix, words));
        assert!(matches!(rejection, Rejection::Invalid(_)), "{prefix} {words}: {rejection}");
    }

    let most = Vec::from_iter((0..MAX_PREFIX_LABELS).map(|key| format!("{key}=1"))).join(" ");
    applied(label(&mut cluster, &deepest, &most));
    assert!(matches!(rejected(label(&mut cluster, &deepest, "more=1")), Rejection::TooLarge(_)));
    applied(label(&mut cluster, &deepest, "more=1 0"));
    assert_eq!(cluster.state.stream_labels(&format!("{deepest}/x/y")).get("more"), Some("1"));

    let outcome = label(&mut Cluster::at_version(version::V22), "/t", "a=1");
    assert_eq!(rejected(outcome), Rejection::NeedsVersion(version::V23));
}

#[test]
fn a_value_with_a_misplaced_space_is_rejected() {
    for value in ["suspended ", " suspended", "suspended\u{a0}", "pro status=suspended"] {
        assert!(crate::check_label("plan", value).is_err(), "{value:?}");
    }
    for value in ["Acme Inc.", "YWNtZQ=="] {
        assert_eq!(crate::check_label("owner", value), Ok(()));
    }
}

#[test]
fn a_change_leaves_the_deployment_and_other_prefixes_alone() {
    let mut cluster = enforcing();
    placed_stream(&mut cluster, "/t/a/1");
    let other = placed_stream(&mut cluster, "/t/b/1");
    let open = cluster.state.open_command(other, StreamEpoch(0));
    let before = cluster.state.clone();

    applied(label(&mut cluster, "/t/a", "zone=z2"));
    // The longer prefix overrides this.
    applied(label(&mut cluster, "/t", "zone=z3"));
    assert_eq!(cluster.state.active_policy(), before.active_policy());
    assert_eq!(cluster.state.constraints_index(), before.constraints_index());
    assert!(cluster.state.probation().is_some());
    assert_eq!(cluster.effective(other), Effective::Placed(NodeId(1)));
    applied(cluster.propose(ONE, open));
}

#[test]
fn nothing_from_before_a_change_opens_a_stream() {
    for (prefix, words) in [("/t/a", "zone=z2"), ("/t/a/1", "zone=z2"), ("/t/a", "zone"), ("", "plan=pro")] {
        let mut cluster = enforcing();
        let stream = cluster.create(ONE, "/t/a/1");
        let mut place = [Command::Place { stream }];
        cluster.state.attach_decisions(&cluster.placement, ONE.node, &mut place);
        placed(cluster.place(ONE, stream));
        let open = cluster.state.open_command(stream, StreamEpoch(0));
        let transfer = cluster.state.transfer_command(cluster.stream(stream), NodeId(3), Trigger::Forced, "");

        applied(label(&mut cluster, prefix, words));
        assert_eq!(cluster.effective(stream), Effective::Unplaced);
        for command in [place[0].clone(), open, transfer] {
            assert_eq!(rejected(cluster.propose(ONE, command)), Rejection::StaleDecision);
        }
    }
}

#[test]
fn a_pending_transfer_is_checked_again_before_its_target_opens() {
    let mut cluster = enforcing();
    let stream = placed_stream(&mut cluster, "/t/a/1");
    applied(cluster.propose(ONE, cluster.state.open_command(stream, StreamEpoch(0))));
    applied(label(&mut cluster, "/t/a", "zone=z2"));
    let transfer = cluster.state.transfer_command(cluster.stream(stream), NodeId(2), Trigger::Rebalance, "");
    applied(cluster.propose(ONE, transfer));

    applied(label(&mut cluster, "/t/a", "zone=z3"));
    applied(cluster.release(ONE, stream, 1, 0));
    assert_eq!(cluster.effective(stream), Effective::Unplaced);
    assert_eq!(placed(cluster.place(ONE, stream)), Answer::Owner(NodeId(3)));
}

#[test]
fn a_stream_does_not_join_its_group_on_a_node_that_its_labels_forbid() {
    let mut cluster = enforcing();
    cluster.placement.group = Some(|_| Some("/t/a".into()));
    placed_stream(&mut cluster, "/t/a/1");
    applied(label(&mut cluster, "/t/a/eu", "zone=z2"));

    let stream = cluster.create(ONE, "/t/a/eu/1");
    assert_eq!(placed(cluster.place(ONE, stream)), Answer::Owner(NodeId(2)));
}

#[test]
fn only_a_change_that_can_forbid_a_node_starts_an_evacuation() {
    let mut cluster = enforcing();
    let stream = placed_stream(&mut cluster, "/t/a/1");
    placed_stream(&mut cluster, "/t/b/1");
    applied(label(&mut cluster, "/t/new", "zone=z2"));
    assert!(!cluster.state.is_evacuating());

    let activation = cluster.state.active_policy().index;
    for (words, ignored_by, expected) in [("a=1", activation, vec![]), ("a=2", activation - 1, vec![stream])]
    {
        let change = change("/t/a", words);
        applied(
            cluster.propose(ONE, Command::SetLabels { change, ignored_by: Some(ignored_by), basis: None }),
        );
        assert_eq!(pending(&cluster), expected);
    }
}

#[test]
fn the_end_of_an_evacuation_keeps_later_changes() {
    let mut cluster = enforcing();
    placed_stream(&mut cluster, "/t/a/1");
    let later = placed_stream(&mut cluster, "/t/b/1");
    applied(label(&mut cluster, "/t/a", "plan=pro"));
    let end = Command::EndEvacuation { basis: cluster.state.evacuation_index() };

    applied(label(&mut cluster, "/t/b", "zone"));
    applied(cluster.propose(ONE, end.clone()));
    redundant(cluster.propose(ONE, end));
    assert_eq!(pending(&cluster), [later]);
}

#[test]
fn the_root_replaces_too_many_pending_prefixes() {
    let mut cluster = enforcing();
    let streams = Vec::from_iter((0..5).map(|number| placed_stream(&mut cluster, &format!("/t/a/{number}"))));
    for number in 0..5 {
        applied(label(&mut cluster, &format!("/t/a/{number}"), "zone=z2"));
    }

    assert_eq!(cluster.state.relabelled.map().len(), 1);
    assert_eq!(pending(&cluster), streams);
}
