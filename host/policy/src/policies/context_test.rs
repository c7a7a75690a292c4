//! The optional interface: traffic, groups and warnings.

use super::tests::check;
use super::*;
use crate::Loaded;
use crate::builtin;
use headwater_node_metadata::decision::{
    self, Context, Group, GroupRequest, Inputs, NodeContext, Rates, Traffic, Trigger, Verdict,
};
use headwater_node_metadata::{Candidate, Placement, StreamId, Subject};

const PROBE: &[u8] = include_bytes!("../../../../guest/prebuilt/probe.wasm");

fn candidates() -> [Candidate; 2] {
    [1, 2].map(|id| Candidate { id: NodeId(id), slots: 1, assigned: 0, labels: [].into(), load: None })
}

fn decide(config: &str, trigger: Trigger) -> (Option<u64>, String) {
    let subject = Subject {
        id: StreamId(1),
        name: "/rooms/a/chat".into(),
        content_type: "text/plain".into(),
        proposer: NodeId(1),
        proposer_labels: [].into(),
        labels: Default::default(),
    };
    let rates = Rates { appends: 0.5, ..Rates::default() };
    let traffic = Some(Traffic { total: rates, via: vec![(NodeId(3), rates)] });
    let context = Context {
        cause: decision::PlacementCause::Read,
        traffic: None,
        group: Some(Group { prefix: "/rooms/a".into(), streams: 4, home: Some(NodeId(2)), traffic }),
        nodes: vec![NodeContext { id: NodeId(3), groups: 7, load: Some(rates), ..NodeContext::default() }],
    };
    let trial = Loaded::new(PROBE, None).unwrap().trial(&Config::new(config)).unwrap();
    let decided = trial.decide(&subject, &candidates(), None, trigger, &context).unwrap();
    (decided.node.map(|node| node.0), decided.reason.to_string())
}

#[test]
fn the_policy_receives_its_context() {
    let expected = r#"Read, writer Some(3), group Some(("/rooms/a", 4, Some(2))), nodes [(3, 7, true)]"#;
    assert_eq!(decide("context /", Trigger::Rebalance), (Some(1), expected.to_owned()));
}

#[test]
fn a_stream_joins_its_group_unless_the_policy_refuses() {
    assert_eq!(decide("group /rooms/", Trigger::FirstUse), (Some(2), "with its group /rooms/a".to_owned()));
    assert_eq!(decide("group /rooms/\nrefuse /", Trigger::FirstUse).0, None);
}

#[test]
fn invalid_groups_are_logged_faults() {
    let policies = Policies::new(Options::default()).unwrap();
    let policy = digest_of(PROBE);
    policies.arrive(policy, PROBE.into());
    let group =
        |config| policies.group(&GroupRequest { policy, config: &Config::new(config), name: "/rooms/ab/1" });
    assert_eq!(group("group /rooms/"), Ok(Some("/rooms/ab".into())));
    assert_eq!((group("group /users/"), group("")), (Ok(None), Ok(None)));
    for (config, expected) in [
        ("group-as /rooms/a", "the group \"/rooms/a\" is not one or more whole segments"),
        ("group-as /", "the group \"/\" is not"),
        ("group-panic /", "cannot group /rooms/ab/1"),
        ("group-spin /", "fuel"),
    ] {
        let result = group(config);
        assert!(matches!(&result, Err(Verdict::Fault(message)) if message.contains(expected)), "{result:?}");
    }
    assert_eq!((policies.faults(policy), policies.failures().len()), (4, 4));
    assert_eq!(policies.failures()[0].input, "group of /rooms/ab/1");
    assert_eq!(
        policies.inputs(policy, &Config::new("context /")),
        Inputs { traffic: true, ..Inputs::default() }
    );
    policies.arrive(builtin().0, builtin().1.into());
    assert_eq!(policies.inputs(builtin().0, &Config::default()), Inputs::default());
}

#[test]
fn check_runs_the_optional_functions() {
    let check = |config| check(PROBE, Some(&Config::new(config)), 1).map_err(|error| error.to_string());
    check("group /").unwrap();
    for (config, expected) in [
        ("group-as /ten", "naming the group of /tenant-0/: the group \"/ten\" is not"),
        ("inputs-panic", "cannot select inputs"),
    ] {
        let error = check(config).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn warnings_are_bounded_single_lines() {
    let trial = Loaded::new(PROBE, None).unwrap().trial(&Config::new(&"warn odd\n".repeat(30))).unwrap();
    assert_eq!(trial.warnings(&candidates()), ["odd on 2 nodes"; 20]);
}
