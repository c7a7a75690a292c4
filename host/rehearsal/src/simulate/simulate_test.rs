use super::*;
use headwater_node_metadata::decision::Config;

fn setup(nodes: &str, streams: u64, events: &[&str]) -> Setup {
    let nodes = parse_nodes(nodes).expect("nodes");
    let mut parsed = Vec::new();
    for event in events {
        let event = parse_event(event, &nodes, &parsed).expect("an event");
        parsed.push(event);
    }
    Setup { nodes, streams, names: None, tenants: 10, proposer: None, events: parsed, rebalance: false }
}

fn run(setup: &Setup) -> Result<Vec<Step>, SimulateError> {
    let builtin = Trial::load(headwater_node_policy::builtin().1, &Config::default()).expect("loads");
    simulate(&builtin, setup).map(|simulated| simulated.steps)
}

fn streams(step: &Step) -> Vec<u64> {
    step.spread.nodes.iter().map(|share| share.streams).collect()
}

#[test]
fn streams_follow_slots_and_stay_put() {
    let steps = run(&setup("a:4,b:1", 100, &["join:c:5", "leave:a"])).expect("runs");
    assert_eq!(
        steps.iter().map(|step| step.what.as_str()).collect::<Vec<_>>(),
        ["100 streams placed", "c joins with slots 5", "a leaves"]
    );
    assert_eq!((streams(&steps[0]), steps[0].moved, steps[0].would_move), (vec![80, 20], 0, Some(0)));
    assert_eq!(steps[0].spread.skew, 0.0);
    // The new node has half of all slots, so a rebalance would move exactly half of the streams.
    assert_eq!((streams(&steps[1]), steps[1].moved, steps[1].would_move), (vec![80, 20, 0], 0, Some(50)));
    assert_eq!(steps[1].spread.skew, 1.0);
    assert_eq!((streams(&steps[2]), steps[2].moved), (vec![20, 80], 80));
}

#[test]
fn rebalance_moves_the_predicted_streams() {
    let mut setup = setup("a,b", 100, &["join:c:2", "drain:a"]);
    setup.rebalance = true;
    let steps = run(&setup).expect("runs");
    assert_eq!((streams(&steps[1]), steps[1].moved, steps[1].would_move), (vec![25, 25, 50], 50, Some(0)));
    assert_eq!(steps[2].spread.nodes[0].streams, 0);
    assert_eq!(steps[2].spread.nodes[0].of_its_share, None);
    assert_eq!(agreement(&steps[1], &steps[1]), 100);
    assert!(agreement(&steps[1], &steps[2]) < 100);
}

#[test]
fn without_candidates_streams_have_no_owner() {
    let steps = run(&setup("a:0,b", 10, &["leave:b", "slots:a:1", "join:b"])).expect("runs");
    assert_eq!((streams(&steps[1]), steps[1].spread.unplaced), (vec![0], 10));
    assert_eq!((steps[2].would_move, steps[3].spread.unplaced), (Some(10), 10));
    assert_eq!(steps[3].spread.nodes.iter().map(|node| node.id).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn rejects_unknown_and_duplicate_nodes() {
    assert_eq!(run(&setup("a", 1, &["leave:b"])), Err(SimulateError::NoNode("b".to_owned())));
    assert_eq!(run(&setup("a", 1, &["join:a"])), Err(SimulateError::Twice("a".to_owned())));
    let nobody = Setup { proposer: Some("z".to_owned()), ..setup("a", 1, &[]) };
    assert_eq!(run(&nobody), Err(SimulateError::NoNode("z".to_owned())));
}

#[test]
fn counts_nodes_per_tenant() {
    let steps = run(&Setup { tenants: 2, ..setup("a,b,c", 100, &[]) }).expect("runs");
    assert_eq!(steps[0].spread.nodes_of_a_tenant, (3, 3.0, 3));
}

#[test]
fn parses_nodes_and_events() {
    let nodes = parse_nodes("a:4:zone=eu:disk=ssd, 1:2,b").expect("nodes");
    let summary: Vec<_> = nodes.iter().map(|n| (n.name.as_str(), n.node.id, n.node.slots)).collect();
    assert_eq!(summary, [("a", 2, 4), ("1", 1, 2), ("b", 3, 1)]);
    assert_eq!(nodes[0].node.labels["disk"], "ssd");
    for wrong in ["", ",", ":4", "a:b", "a:1:2", "a:-1", "zone=eu", "a:1:=x"] {
        assert!(parse_nodes(wrong).is_err(), "{wrong}");
    }
    let invalid = parse_nodes("a:1:zone-fallback=y,z").expect_err("z may be a zone").to_string();
    assert!(invalid.contains("z:1 for a node") && invalid.contains("--nodes-from"), "{invalid}");
    assert_eq!(parse_nodes("a:1:zone=y,z:1").expect("nodes")[1].name, "z");
    let Ok(Event::Join(joins)) = parse_event("join:c:3:zone=x", &nodes, &[]) else { panic!("joins") };
    assert_eq!((joins.node.id, joins.node.slots, joins.node.labels["zone"].as_str()), (4, 3, "x"));
    let Ok(Event::Join(back)) = parse_event("join:a", &nodes, &[]) else { panic!("joins") };
    assert_eq!(back.node.id, 2);
    for wrong in ["join", "join:", "leave:", "slots:a", "slots:a:x", "explode:a"] {
        assert!(parse_event(wrong, &nodes, &[]).is_err(), "{wrong}");
    }
}

#[test]
fn simulation_stops_at_its_deadline() {
    let builtin = Trial::load(headwater_node_policy::builtin().1, &Config::default()).expect("loads");
    let asked = std::cell::Cell::new(0);
    let time = || asked.replace(asked.get() + 1) < 7;
    assert_eq!(simulate_while(&builtin, &setup("a,b", 10, &[]), &time), Err(SimulateError::TooSlow));
    assert_eq!(asked.get(), 8);
}
