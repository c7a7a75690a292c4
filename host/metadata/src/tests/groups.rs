//! Groups and the cause of a first use.

use super::*;
use crate::decision::*;
use crate::version::{V15, V16};

const ONE: Session = Session { node: NodeId(1), epoch: Epoch(100) };

/// Groups by the first segment. Avoids nodes without a zone, and gives the cause as its reason.
fn fewest_groups(request: &PlaceRequest<'_>) -> Verdict {
    let Some(context) = request.context else { return Verdict::NoPreference("no context".into()) };
    let groups = |id| context.nodes.iter().find(|node| node.id == id).map(|node| node.groups);
    let permitted = request.candidates.iter().filter(|it| it.labels.contains_key("zone"));
    match permitted.min_by_key(|it| groups(it.id)) {
        Some(candidate) => Verdict::Node(candidate.id, format!("{:?}", context.cause).into()),
        None => Verdict::Refuse("no zone".into()),
    }
}

fn first_segment(name: &str) -> Option<Arc<str>> {
    Some(name[..name[1..].find('/').map_or(name.len(), |end| end + 2)].into())
}

fn activate(cluster: &mut Cluster, config: &str) {
    let settings = Settings { config: Config::new(config), on_failure: OnFailure::Refuse, can_refuse: true };
    applied(
        cluster.propose(ONE, Command::ActivateConfigured { policy: sha256(b"p"), settings, after: None }),
    );
}

fn grouping(version: u32) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.state.version = version;
    cluster.placement.verdict = Some(fewest_groups);
    cluster.placement.group = Some(first_segment);
    let needs = Needs { labels: true, load: false };
    let put = Command::PutPolicy { name: "p".into(), version: "1".into(), needs, component: "p".into() };
    applied(cluster.propose(ONE, put));
    activate(&mut cluster, "");
    cluster
}

/// Creates a stream if necessary, places it and returns its node.
fn place(cluster: &mut Cluster, name: &str) -> u64 {
    let existing = cluster.state.stream_by_name(name).map(|stream| stream.id);
    let stream = existing.unwrap_or_else(|| cluster.create(ONE, name));
    placed(cluster.place(ONE, stream));
    cluster.stream(stream).destination().unwrap().0
}

fn groups_per_node(cluster: &Cluster) -> [u64; 3] {
    [1, 2, 3].map(|node| cluster.state.groups.others_on(NodeId(node), None))
}

fn decided(cluster: &Cluster, by: u64, streams: &[StreamId]) -> Vec<Command> {
    let mut commands: Vec<_> = streams.iter().map(|&stream| Command::Place { stream }).collect();
    cluster.state.attach_decisions(&cluster.placement, NodeId(by), &mut commands);
    commands
}

#[test]
fn streams_join_their_group_and_no_other() {
    let mut cluster = grouping(V16);
    let nodes = ["/a/1", "/ab/1", "/a/2", "/c/1", "/a", "/ab/2"].map(|name| place(&mut cluster, name));
    assert_eq!((nodes, groups_per_node(&cluster)), ([1, 2, 1, 3, 1, 2], [1, 1, 1]));
    assert_eq!(&*cluster.state.history(StreamId(3))[0].decision.reason, "with its group /a");
    assert_eq!(cluster.state.group_members("/a").count(), 3);
    let decoded = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!(decoded.group("/a".into()), cluster.state.group("/a".into()));
    assert_eq!(decoded.groups.others_on(NodeId(2), None), 1);
}

#[test]
fn a_group_stays_whole_when_its_node_fails_or_is_forbidden() {
    for fails in [true, false] {
        let mut cluster = grouping(V16);
        for name in ["/a/1", "/b/1", "/b/2", "/b/3", "/b/4"] {
            place(&mut cluster, name);
        }
        let unlabel =
            Command::SetNode { node: NodeId(2), slots: None, labels: Some([].into()), draining: None };
        applied(if fails { cluster.evict(ONE, session(2, 100)) } else { cluster.propose(ONE, unlabel) });
        assert_eq!(place(&mut cluster, "/b/1"), 3);
        // Now the policy would choose node 1 for the rest.
        applied(cluster.delete(ONE, StreamId(1), 0));
        assert_eq!(["/b/2", "/b/3", "/b/4"].map(|name| place(&mut cluster, name)), [3; 3]);
        assert_eq!(groups_per_node(&cluster), [0, 0, 1]);
    }
}

#[test]
fn a_group_follows_transfers_and_ends_with_its_last_owner() {
    let mut cluster = grouping(V16);
    let stream = StreamId(1);
    place(&mut cluster, "/a/1");
    applied(cluster.propose(ONE, cluster.state.open_command(stream, StreamEpoch(0))));
    applied(cluster.transfer(ONE, stream, 1, 3));
    assert_eq!(groups_per_node(&cluster), [0, 0, 1]);
    applied(cluster.propose(ONE, Command::CancelTransfer { stream, epoch: StreamEpoch(1) }));
    assert_eq!(groups_per_node(&cluster), [1, 0, 0]);
    applied(cluster.release(ONE, stream, 1, 0));
    assert!(cluster.state.groups.members.map().is_empty());
    assert_eq!(["/b/1", "/a/2", "/a/1"].map(|name| place(&mut cluster, name)), [1, 2, 2]);
}

#[test]
fn streams_from_before_the_activation_attract_their_group() {
    let mut cluster = grouping(V16);
    assert_eq!(["/a/1", "/b/1"].map(|name| place(&mut cluster, name)), [1, 2]);
    assert!(cluster.state.clone().into_restored(NodeId(1)).groups.members.map().is_empty());
    activate(&mut cluster, "changed");
    assert_eq!(groups_per_node(&cluster), [0, 0, 0]);
    assert_eq!(place(&mut cluster, "/b/2"), 2);
}

#[test]
fn a_decided_transfer_records_the_group_and_who_decided() {
    let mut cluster = grouping(V16);
    let stream = cluster.create(ONE, "/a/1");
    let native = Decision { node: Some(NodeId(3)), by: Digest::BUILTIN, failed: false, reason: "".into() };
    let group = Some("/a".into());
    let command =
        cluster.state.decided_transfer(cluster.stream(stream), NodeId(3), Trigger::Drain, &native, group);
    assert_eq!(command.since(), V16);
    let bytes = rmp_serde::to_vec(&command).unwrap();
    applied(cluster.propose(ONE, rmp_serde::from_slice(&bytes).unwrap()));
    assert_eq!(cluster.state.history(stream)[0].decision, native);
    assert_eq!(groups_per_node(&cluster), [0, 0, 1]);
}

#[test]
fn concurrent_proposers_agree_on_a_home() {
    let mut cluster = grouping(V16);
    applied(cluster.propose(ONE, Command::ResetPlacement));
    let [a1, b1, b2, b3] = ["/a/1", "/b/1", "/b/2", "/b/3"].map(|name| cluster.create(ONE, name));
    let first = decided(&cluster, 1, &[a1, b1, b2]);
    let second = decided(&cluster, 2, &[b3]);
    cluster.batch(ONE, first);
    cluster.batch(session(2, 100), second);
    assert_eq!([a1, b1, b2, b3].map(|it| cluster.stream(it).destination().unwrap().0), [1, 2, 2, 2]);
    assert_eq!(cluster.effective(b3), Effective::Unplaced, "the policy has not permitted the home yet");
    cluster.batch(ONE, decided(&cluster, 1, &[b3]));
    assert_eq!(cluster.effective(b3), Effective::Placed(NodeId(2)));
}

#[test]
fn groups_do_not_affect_the_fencing_digest() {
    let mut grouped = grouping(V16);
    let mut plain = grouping(V16);
    plain.placement = Fake::default();
    for cluster in [&mut grouped, &mut plain] {
        place(cluster, "/a/1");
        place(cluster, "/b/1");
        let stream = cluster.create(ONE, "/b/2");
        let decision = Decision { node: Some(NodeId(3)), by: sha256(b"p"), failed: false, reason: "".into() };
        let added = DecisionExtension { group: Some("/b".into()), ..Default::default() };
        let basis = cluster.state.constraints_index();
        placed(cluster.propose(ONE, Command::PlaceDecided { stream, basis, decision, added }));
    }
    assert_eq!([&grouped, &plain].map(|it| it.stream(StreamId(3)).destination().unwrap().0), [2, 3]);
    assert_eq!(grouped.state.digests().fencing, plain.state.digests().fencing);
}

#[test]
fn a_group_must_be_whole_segments_of_the_name() {
    for group in ["/rooms/a", "/rooms/a/", "/rooms/a//"] {
        assert_eq!(group_prefix("/rooms/a/chat", group), Ok("/rooms/a".into()));
    }
    for group in ["", "/", "/room", "rooms", "/other", "/rooms/a/chat/more", &"ü".repeat(999)] {
        assert!(group_prefix("/rooms/a/chat", group).is_err(), "{group}");
    }
    let mut cluster = grouping(V16);
    cluster.placement.group = Some(|_| Some("/other".into()));
    let stream = cluster.create(ONE, "/a/1");
    let Answer::PlacementRefused(reason) = applied(cluster.place(ONE, stream)) else { panic!("placed") };
    assert!(reason.starts_with("the policy failed: the group \"/other\" is not"), "{reason}");
}

#[test]
fn only_a_first_use_has_a_cause() {
    let mut cluster = grouping(V16);
    let stream = cluster.create(ONE, "/a/1");
    placed(cluster.propose(ONE, cluster.state.place_command(stream, PlacementCause::Write)));
    assert_eq!(&*cluster.state.history(stream)[0].decision.reason, "Write");
    assert_eq!(cluster.state.place_command(stream, PlacementCause::Write), Command::Place { stream });
}

#[test]
fn version_15_ignores_optional_inputs() {
    let mut grouped = grouping(V15);
    let mut plain = grouping(V15);
    plain.placement.group = None;
    let logs = [&mut grouped, &mut plain].map(|cluster| {
        assert_eq!(["/a/1", "/a/2", "/a/3"].map(|name| place(cluster, name)), [1, 2, 3]);
        let stream = cluster.create(ONE, "/a/4");
        let first = Command::PlaceFirst { stream, cause: PlacementCause::Read };
        assert_eq!(rejected(cluster.propose(ONE, first)), Rejection::NeedsVersion(V16));
        let commands = decided(cluster, 1, &[stream]);
        assert!(commands.iter().all(|command| command.since() <= V15), "{commands:?}");
        cluster.batch(ONE, commands.clone());
        commands
    });
    assert_eq!(logs[0], logs[1]);
    assert_eq!(snapshot::encode(&grouped.state), snapshot::encode(&plain.state));
}

/// The extension must add no bytes to the commands of version 15, in the log or in a digest.
#[test]
fn version_15_commands_keep_their_encoding() {
    #[derive(serde::Serialize)]
    enum Released {
        PlaceDecided { stream: StreamId, basis: u64, decision: Decision },
    }
    let stream = StreamId(1);
    let basis = 2;
    let decision = Decision { node: None, by: Digest::BUILTIN, failed: false, reason: "no".into() };
    let released = Released::PlaceDecided { stream, basis, decision: decision.clone() };
    let current = Command::PlaceDecided { stream, basis, decision, added: Default::default() };
    assert_eq!(rmp_serde::to_vec(&current).unwrap(), rmp_serde::to_vec(&released).unwrap());
    // The first byte is the variant's position.
    assert_eq!(postcard::to_vec(&current).unwrap()[1..], postcard::to_vec(&released).unwrap()[1..]);
}
