use super::*;
use headwater_node_metadata::testing::{Cluster, session};
use headwater_node_metadata::{Command, Entry, Outcome, StreamEpoch};

/// Healthy nodes at the latest version, of which the first three vote. Node 1 leads and node 2 responds.
struct Case {
    cluster: Cluster,
    now_ms: u64,
    is_current: bool,
    voters: BTreeSet<NodeId>,
    lost: LostVoters,
    durations: Durations,
    responses: BTreeMap<NodeId, Response>,
}

fn report(time_ms: u64, round_trip_ms: u64) -> Response {
    Response::Report(
        NodeReport { time_ms, ..NodeReport::default() },
        Duration::ZERO..Duration::from_millis(round_trip_ms),
    )
}

impl Case {
    fn at_version_14(count: u64) -> Case {
        let mut cluster = Cluster::default();
        (1..=count).for_each(|node| cluster.register(session(node, 10)));
        Case {
            cluster,
            now_ms: 0,
            is_current: true,
            voters: (1..=count.min(3)).map(NodeId).collect(),
            lost: LostVoters::default(),
            durations: Durations::new(),
            responses: (1..=count).map(|node| (NodeId(node), report(100_000, 1))).collect(),
        }
    }

    fn new(count: u64) -> Case {
        let mut case = Case::at_version_14(count);
        case.cluster.apply(Entry::Upgrade(version::LATEST));
        case
    }

    fn propose(&mut self, command: Command) {
        let outcome = self.cluster.propose(session(1, 10), command);
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    }

    fn kill(&mut self, node: u64) {
        self.responses.insert(NodeId(node), Response::Unreachable("connection refused".into()));
    }

    fn report(&mut self, node: u64) -> &mut NodeReport {
        let Some(Response::Report(report, _)) = self.responses.get_mut(&NodeId(node)) else {
            panic!("no report")
        };
        report
    }

    fn problems(&self) -> Vec<ClusterProblem> {
        problems(&Evidence {
            now_ms: self.now_ms,
            here: NodeId(2),
            view: &self.cluster.state.view(),
            is_current: self.is_current,
            voters: &self.voters,
            lost: &self.lost,
            leader: Some(NodeId(1)),
            durations: &self.durations,
            responses: &self.responses,
            requires_tokens: &BTreeMap::new(),
        })
    }

    #[track_caller]
    fn expect(&self, expected: &[&str]) {
        let summarize = |it: &ClusterProblem| {
            let node = it.node.map_or(String::new(), |node| format!(" {node}"));
            format!("{} {}{node}{}", it.severity, it.code, if it.stale { " stale" } else { "" })
        };
        assert_eq!(Vec::from_iter(self.problems().iter().map(summarize)), expected);
    }

    #[track_caller]
    fn expect_text(&self, text: &str) {
        let problems = self.problems();
        assert!(problems[0].message.contains(text), "{problems:?}");
    }
}

#[test]
fn healthy_clusters_have_no_problems() {
    for count in [1, 2, 3, 100] {
        Case::new(count).expect(&[]);
    }
    let mut joining = Case::at_version_14(0);
    joining.is_current = false;
    joining.expect(&[]);
    let mut mixed = Case::new(3);
    mixed.responses.insert(NodeId(3), Response::NoReport);
    mixed.expect(&[]);
}

#[test]
fn missing_voters_endanger_and_then_lose_the_quorum() {
    let mut case = Case::new(3);
    case.kill(3);
    case.expect(&["error node_unreachable 3", "error quorum_at_risk"]);
    case.kill(1);
    case.is_current = false;
    case.report(2).findings.push(error(NO_LEADER, String::new(), ""));
    case.expect(&["error quorum_lost", "error node_unreachable 1", "error node_unreachable 3"]);
    case.expect_text("cannot reach nodes 1, 3");
    assert!(case.problems().iter().all(|it| !it.remedy.contains("remove")), "removal needs a quorum");

    let mut five = Case::new(5);
    five.voters.extend([NodeId(4), NodeId(5)]);
    five.kill(5);
    five.expect(&["error node_unreachable 5"]);
}

#[test]
fn lost_data_directories_are_not_blamed_on_the_network() {
    let lose = |case: &mut Case, nodes: &[u64]| {
        let lost =
            nodes.iter().map(|node| headwater_node_raft::Member { member: *node, node: NodeId(*node) });
        case.lost = LostVoters::new(&Vec::from_iter(lost), &[[1, 2, 3].into()]);
    };
    let mut case = Case::new(3);
    lose(&mut case, &[3]);
    case.report(1).unreachable.push(NodeId(3));
    case.report(3).unreachable.push(NodeId(3));
    case.expect(&["error quorum_at_risk"]);
    assert!(case.problems()[0].remedy.contains("wait for its /ready"));

    case.kill(1);
    case.is_current = false;
    case.expect(&["error quorum_lost", "error node_unreachable 1"]);
    assert!(case.problems()[0].remedy.starts_with("start node 1 or"));

    lose(&mut case, &[1, 3]);
    case.expect(&["error quorum_lost"]);
    assert!(case.problems()[0].remedy.starts_with("stop all nodes and run `headwater restore`"));
}

#[test]
fn an_unreachable_learner_matters_less_once_evicted_and_not_once_removed() {
    let mut case = Case::new(4);
    case.kill(4);
    case.expect(&["error node_unreachable 4"]);
    case.propose(Command::Evict { session: session(4, 10), silent: false });
    case.expect(&["warning node_unreachable 4"]);
    case.propose(Command::RemoveNode { node: NodeId(4) });
    case.expect(&[]);
}

#[test]
fn a_crashed_node_is_a_warning_for_six_hours() {
    let mut case = Case::new(4);
    case.kill(4);
    case.cluster.apply(Entry::Silent(session(4, 10)));
    case.expect(&["warning node_unreachable 4"]);

    case.propose(Command::RecoverSession { session: session(4, 10), streams: Vec::new(), last: true });
    case.now_ms = 6 * 3_600_000 - 1;
    case.expect(&["warning node_unreachable 4"]);
    case.now_ms += 1;
    case.expect(&[]);
}

#[test]
fn a_broken_link_is_one_problem_of_the_node_without_a_leader() {
    let mut case = Case::new(3);
    case.report(1).unreachable.push(NodeId(3));
    case.report(3).unreachable.push(NodeId(1));
    case.report(3).findings.push(error(NO_LEADER, String::new(), ""));
    case.expect(&["error node_partitioned 3"]);
    case.kill(3);
    case.expect(&["error node_unreachable 3", "error quorum_at_risk"]);
}

#[test]
fn findings_are_merged_and_errors_come_first() {
    let mut case = Case::new(3);
    case.report(1).findings.push(warning("store_slow", "slow".into(), ""));
    for node in [2, 3] {
        case.report(node).findings.push(error("store_full", "full".into(), ""));
    }
    case.expect(&["error store_full", "warning store_slow 1"]);
    case.expect_text("nodes 2, 3: full");
    case.report(1).findings.push(error("store_full", "quota".into(), ""));
    case.expect_text("node 1: quota (likewise nodes 2, 3)");
}

#[test]
fn latency_is_not_mistaken_for_clock_skew() {
    let mut case = Case::new(3);
    for (time_ms, round_trip_ms, expected) in [
        (101_900, 1, None),
        (103_500, 1_900, None),
        (103_500, 1, Some("3.5 s ahead of")),
        (40_000, 1, Some("60 s behind")),
        (u64::MAX, 1, Some("days ahead of")),
    ] {
        case.responses.insert(NodeId(2), report(time_ms, round_trip_ms));
        case.expect(expected.map(|_| "warning clock_skew 2").as_slice());
        expected.into_iter().for_each(|text| case.expect_text(text));
    }
}

#[test]
fn damaged_streams_are_named_until_the_loss_is_accepted_or_they_are_deleted() {
    let mut case = Case::new(3);
    let [first, second] = ["/a", "/b"].map(|name| case.cluster.open_stream(session(1, 10), name));
    let epoch = StreamEpoch(1);
    for stream in [first, second] {
        case.propose(Command::GiveUp { stream, epoch });
    }
    case.expect(&["error streams_damaged"]);
    case.expect_text("2 streams: /a, /b");
    case.propose(Command::AcceptLoss { stream: first, epoch, now_ms: 0 });
    case.expect_text("1 stream: /b");
    case.propose(Command::DeleteStream { stream: second, epoch });
    case.expect(&[]);
}

#[test]
fn some_node_must_accept_streams() {
    let set = |node, slots, draining| Command::SetNode { node: NodeId(node), slots, labels: None, draining };
    let mut case = Case::new(2);
    case.propose(set(1, None, Some(true)));
    case.expect(&[]);
    case.propose(set(2, Some(0), None));
    case.expect(&["error no_candidate"]);
    case.propose(set(1, None, Some(false)));
    case.expect(&[]);
}

#[test]
fn a_recovery_is_stuck_after_a_while() {
    let mut case = Case::new(3);
    case.cluster.open_stream(session(3, 10), "/a");
    case.propose(Command::Evict { session: session(3, 10), silent: false });
    case.durations.insert(Condition::Recovery(session(3, 10)), Duration::from_secs(29));
    case.expect(&[]);
    case.durations.insert(Condition::Recovery(session(3, 10)), Duration::from_secs(30));
    case.expect(&["error recovery_stuck 3"]);
    case.expect_text("1 stream unavailable");
    [1, 3].into_iter().for_each(|node| case.kill(node));
    case.is_current = false;
    case.expect(&["error quorum_lost", "error node_unreachable 1", "error node_unreachable 3"]);
}

#[test]
fn problems_from_unconfirmed_metadata_are_stale() {
    let mut case = Case::at_version_14(3);
    case.cluster.apply(Entry::Upgrade(version::OLDEST_SERVED));
    case.expect(&["warning upgrade_unfinalized"]);
    case.is_current = false;
    case.expect(&["warning upgrade_unfinalized stale"]);
}

#[test]
fn a_node_is_named_while_it_is_set_aside() {
    let evidence = health::Evidence::BrokenLink { peer: NodeId(2) };
    let set = |grade| Command::SetHealth { session: session(3, 10), grade, evidence };
    let mut case = Case::new(3);
    case.propose(set(health::Grade::Doubtful));
    case.expect(&["warning node_set_aside 3"]);
    case.expect_text("ago and gets no new streams: its link to node 2 is broken");
    case.propose(set(health::Grade::Unfit));
    case.expect_text("gives up its streams");
    case.is_current = false;
    case.expect(&["warning node_set_aside 3 stale"]);
    case.propose(set(health::Grade::Healthy));
    case.expect(&[]);
}

#[test]
fn a_zone_with_a_majority_is_a_warning_only_if_there_is_an_alternative() {
    for (zones, is_warned) in
        [("aabbcc", true), ("aaabc", true), ("abcab", false), ("aabb", false), ("aab", false)]
    {
        let mut case = Case::new(zones.len() as u64);
        for (node, zone) in (1..).map(NodeId).zip(zones.chars()) {
            let labels = Some([("zone".to_owned(), zone.to_string())].into());
            case.propose(Command::SetNode { node, slots: None, labels, draining: None });
        }
        case.expect(if is_warned { &["warning voters_in_one_zone"] } else { &[] });
    }
}
