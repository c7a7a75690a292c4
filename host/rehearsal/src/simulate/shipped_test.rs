//! Simulations of the shipped policies.

use super::*;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::shipped;

fn policy(name: &str) -> Trial {
    Trial::load(shipped::get(name).expect("shipped"), &Config::default()).expect("loads")
}

fn setup(nodes: &str, streams: u64, event: &str) -> Setup {
    let nodes = parse_nodes(nodes).expect("nodes");
    let events = vec![parse_event(event, &nodes, &[]).expect("an event")];
    Setup { nodes, streams, names: None, tenants: 20, proposer: None, events, rebalance: false }
}

#[test]
fn join_would_move_a_proportional_share() {
    let setup = setup("a:4,b:4", 1000, "join:c:4");
    let steps =
        ["rendezvous", "least-ratio"].map(|name| simulate(&policy(name), &setup).expect("runs").steps);
    for steps in &steps {
        assert!(steps[1].would_move.is_some_and(|n| n.abs_diff(333) < 70), "{:?}", steps[1].would_move);
    }
    assert!(agreement(&steps[0][0], &steps[1][0]) < 1000, "they place differently");
}

#[test]
fn tenant_shuffle_limits_tenants_to_two_nodes() {
    let setup = setup("a,b,c,d,e,f", 600, "leave:a");
    for step in simulate(&policy("tenant-shuffle"), &setup).expect("runs").steps {
        assert_eq!(step.spread.nodes_of_a_tenant.2, 2);
        assert!(step.spread.nodes_of_a_tenant.0 >= 1);
    }
    let spread = simulate(&policy("least-ratio"), &setup).expect("runs").steps[0].spread.nodes_of_a_tenant;
    assert_eq!(spread.2, 6, "without it, some tenant uses every node");
}

#[test]
fn groups_stay_whole_through_events_and_rebalances() {
    let config = Config::new("[[place]]\nprefix = '/tenant-'\ntogether = true");
    let rules = policy("rules").configured(&config).expect("a valid configuration");
    for (event, rebalance) in [("leave:a", false), ("join:d", true), ("drain:a", true)] {
        let steps = simulate(&rules, &Setup { rebalance, ..setup("a,b,c", 60, event) }).expect("runs").steps;
        assert!(steps.iter().all(|step| step.spread.nodes_of_a_tenant.2 == 1), "{event}: {steps:?}");
        assert!(steps[1].moved > 0 && steps[1].would_move == Some(0), "{event}: {steps:?}");
    }
}

#[test]
fn simulation_uses_the_name_template() {
    let placed = |names: Option<&str>| {
        let nodes = parse_nodes("a:1:reserved=/logs,b:1").expect("nodes");
        let names = names.map(str::to_owned);
        let setup = Setup {
            nodes,
            streams: 10,
            names,
            tenants: 10,
            proposer: None,
            events: vec![],
            rebalance: false,
        };
        let steps = simulate(&policy("reserved"), &setup).expect("runs").steps;
        steps[0].spread.nodes.iter().map(|node| node.streams).collect::<Vec<_>>()
    };
    assert_eq!(placed(None), [0, 10]);
    assert_eq!(placed(Some("/logs/{n}")), [10, 0]);
}

#[test]
fn simulation_retries_refused_streams() {
    let config = Config::new("[[place]]\nprefix = '/'\nrequire = { kind = 'gpu' }");
    let trial = policy("rules").configured(&config).unwrap();
    let mut nodes = parse_nodes("1,2:1:kind=gpu,3:1:kind=gpu").unwrap();
    let events = vec![Event::Drain("2".into()), Event::Leave("2".into()), Event::Join(nodes.pop().unwrap())];
    for rebalance in [false, true] {
        let nodes = nodes.clone();
        let events = events.clone();
        let setup = Setup { nodes, streams: 1, names: None, tenants: 1, proposer: None, events, rebalance };
        let owners: Vec<_> =
            simulate(&trial, &setup).unwrap().steps.iter().map(|step| step.owners[0]).collect();
        assert_eq!(owners, [Some(2), Some(2), None, Some(3)]);
    }
}
