use super::*;
use crate::simulate::{Setup, parse_event, parse_nodes};
use headwater_node_metadata::decision::Config;
use headwater_node_policy::shipped;

fn setup(streams: u64, tenants: u64) -> Setup {
    let nodes = parse_nodes("a,b,c").unwrap();
    Setup { nodes, streams, names: None, tenants, proposer: None, events: Vec::new(), rebalance: false }
}

fn simulate(
    policy: &str,
    config: &str,
    workload: Workload,
    events: &[(u64, &str)],
) -> Result<Timeline, Error> {
    let component = shipped::get(policy).unwrap();
    let trial = Trial::load(component, &Config::new(config)).unwrap();
    let change = |text: &str| match text.strip_prefix("undrain:") {
        Some(name) => Change::Undrain(name.to_owned()),
        None => Change::Event(parse_event(text, &workload.nodes, &[]).unwrap()),
    };
    let changes = events.iter().map(|(second, text)| (*second, change(text))).collect();
    let rebalance = AutoRebalance { enabled: true, ..AutoRebalance::default() };
    run(&trial, component, &Script { workload, changes, seconds: 90, rebalance })
}

fn streams(timeline: &Timeline) -> Vec<u64> {
    timeline.nodes.iter().map(|it| it.named.node.assigned).collect()
}

#[test]
fn a_new_node_gets_its_share_after_the_settle_time_and_within_the_budget() {
    let workload = Workload::zipf(&setup(120, 10), 100.0, 0.0).unwrap();
    let timeline = simulate("least-ratio", "", workload, &[(5, "join:d")]).unwrap();
    let moves = [15, 16, 17, 90].map(|second| timeline.samples[second].figures.moves);
    assert_eq!((moves, streams(&timeline)), ([0, 10, 20, 30], vec![30; 4]));
    let imbalance = [5, 6, 90].map(|second| (timeline.samples[second].figures.imbalance * 100.0).round());
    assert_eq!(imbalance, [0.0, 33.0, 0.0]);
}

#[test]
fn following_writers_trades_locality_for_balance() {
    let setup = Setup { proposer: Some("a".to_owned()), ..setup(40, 10) };
    let workload = Workload::zipf(&setup, 1000.0, 1.0).unwrap();
    let timeline =
        simulate("rules", "[[place]]\nprefix = '/'\nfollow-writers = true", workload, &[]).unwrap();
    let [first, settled, last] = [0, 60, 90].map(|second| timeline.samples[second].figures);
    assert!(first.imbalance > 1.99 && first.forwarded == Some(0.0), "{first:?}");
    assert!(last.imbalance < 0.15 && last.forwarded > Some(0.6), "{last:?}");
    assert_eq!(settled, last);
}

#[test]
fn groups_are_split_only_by_a_policy_without_them() {
    let workload = Workload::zipf(&setup(60, 12), 100.0, 1.0).unwrap();
    let events = [(5, "leave:a"), (10, "join:a"), (40, "drain:b"), (45, "undrain:b")];
    let config = "[[place]]\nprefix = '/tenant-'\ntogether = true";
    let together = simulate("rules", config, workload.clone(), &events).unwrap();
    assert!(together.samples.iter().all(|it| it.split == 0 && it.unplaced == 0), "{together:?}");
    assert!(
        together.groups.by_policy && streams(&together).iter().all(|streams| *streams > 0),
        "{together:?}"
    );
    let apart = simulate("rules", "", workload, &events).unwrap().groups;
    assert!(!apart.by_policy && apart.split > 6, "{apart:?}");
}

#[test]
fn streams_wait_for_a_node_and_unknown_nodes_are_errors() {
    let workload = Workload::zipf(&setup(6, 1), 100.0, 0.0).unwrap();
    let events = [(1, "leave:a"), (1, "leave:b"), (1, "leave:c"), (3, "join:d")];
    let timeline = simulate("least-ratio", "", workload.clone(), &events).unwrap();
    assert_eq!([1, 2, 4].map(|second| timeline.samples[second].unplaced), [0, 6, 0]);
    assert_eq!(timeline.samples[4].figures.forwarded, Some(0.0));
    let error = simulate("least-ratio", "", workload, &[(1, "undrain:z")]).unwrap_err();
    assert_eq!(error.to_string(), "unknown node \"z\"");
}
