//! Checks that the prebuilt components match their sources and decide like their native builds.
//!
//! Needs neither the Wasm target nor a network. `rebuilt.rs` compiles the components again.

// Reads files from the repository, so the ban on direct I/O does not apply.
#![allow(clippy::disallowed_methods)]

mod native;

use bytes::Bytes;
use headwater_guest_build::{Manifest, Workspace, differences};
use headwater_node_env::Env;
use headwater_node_metadata::NodeId;
use headwater_node_metadata::decision::{Settings, Verdict};
use headwater_node_metadata::testing::first_use;
use headwater_node_policy::{
    Decision, Operation, Options, Ownership, Policies, RouteRequest, builtin, check, digest_of, native_route,
    shipped,
};
use headwater_policy_sdk::v3;
use least_ratio::LeastRatio;
use native::{Numbers, case, decide_alike, decides_as_native, inputs, route_case, say};
use std::collections::BTreeSet;

/// The expected decision on node 1 for every ownership state, local and remote, with and without a pending
/// transfer.
fn routes_from_node_one() -> Vec<(Ownership, Decision)> {
    use Ownership::*;
    let here = NodeId(1);
    let there = NodeId(2);
    let third = NodeId(3);
    let moving = |source, target| Transferring { source, target };
    vec![
        (Unregistered, Decision::Here),
        (moving(there, here), Decision::Here),
        (moving(here, there), Decision::Redirect(there)),
        (moving(there, third), Decision::Redirect(third)),
        (Opened(here), Decision::Here),
        (Opened(there), Decision::Redirect(there)),
        (Placed(here), Decision::Here),
        (Placed(there), Decision::Redirect(there)),
        (Unplaced, Decision::Here),
        (Closed(here), Decision::Here),
        (Closed(there), Decision::Here),
    ]
}

#[test]
fn native_and_component_routes_match_the_table() {
    let policies = Policies::new(Options::default()).expect("engines");
    let (digest, component) = builtin();
    policies.prepare(digest, Bytes::from_static(component)).expect("compiles");
    policies.activate(digest, &Settings::default()).expect("ready");
    let operations = [
        Operation::Create,
        Operation::Append,
        Operation::Read,
        Operation::Tail,
        Operation::Inspect,
        Operation::Delete,
    ];
    for (ownership, expected) in routes_from_node_one() {
        assert_eq!(native_route(NodeId(1), ownership), expected, "natively: {ownership:?}");
        for operation in operations {
            let routed = policies.route(RouteRequest::new(NodeId(1), operation, ownership, None), |_| true);
            assert_eq!(
                (routed.action.decision(), routed.fallback),
                (expected, None),
                "{operation:?} {ownership:?}"
            );
        }
    }
}

#[test]
fn manifest_matches_the_sources() {
    let found = differences(&Workspace::default()).expect("readable");
    assert!(found.is_empty(), "run `cargo build-policies`:\n{}", found.join("\n"));
    say("all hashes match the sources");
}

#[test]
fn the_built_in_policy_is_the_prebuilt_one() {
    let manifest = Manifest::read(&Workspace::default()).expect("manifest");
    assert_eq!(builtin().0.to_string(), manifest.policies["least-ratio"].component);
    assert_eq!(builtin().0, digest_of(builtin().1));
}

#[test]
fn the_default_policy_is_short() {
    let source = std::fs::read_to_string(Workspace::default().root().join("guest/least-ratio/src/lib.rs"));
    assert!(source.expect("readable").lines().count() < 50);
}

#[test]
fn components_match_their_native_builds() {
    let workspace = Workspace::default();
    for name in workspace.policies().expect("policies") {
        let component = std::fs::read(workspace.component(&name)).expect("prebuilt");
        let (report, _) = check(&component, None, 10, None, &*Env::real().clock).expect("accepted");
        assert_eq!(report.description.name, name);
        let interfaces = ["about", "configuration", "diagnostics", "placement", "routing"];
        let ours = interfaces.into_iter().map(|it| format!("headwater:policy/{it}@0.3.0"));
        let optional = ["context/inputs", "extras/stream-labels", "extras/reporting"];
        let ours = ours.chain(optional.map(|interface| format!("headwater:{interface}@0.1.0")));
        assert_eq!(BTreeSet::from_iter(report.exports), BTreeSet::from_iter(ours), "{name}");
        decides_as_native(&name, &component);
    }
}

/// The default rule in C.
#[test]
fn c_policy_matches_the_native_rule() {
    let workspace = Workspace::default();
    let component = std::fs::read(workspace.component("least-ratio-c")).expect("prebuilt");
    let (report, _) = check(&component, None, 100, None, &*Env::real().clock).expect("accepted");
    assert_eq!(report.description.name, "least-ratio-c");
    decide_alike::<LeastRatio>(&component, "");
}

#[test]
fn built_in_policy_matches_the_fallback() {
    let policies = Policies::new(Options::default()).expect("engines");
    policies.arrive(builtin().0, Bytes::from_static(builtin().1));
    let mut numbers = Numbers(2);
    for _ in 0..inputs() {
        let (subject, candidates) = case(&mut numbers);
        let fallback = headwater_node_metadata::least_ratio::choose(&candidates)
            .map_or(Verdict::NoPreference("".into()), |node| Verdict::Node(node, "".into()));
        assert_eq!(first_use(&policies, builtin().0, &subject, &candidates), fallback, "{candidates:?}");
        let (here, operation, ownership) = route_case(&mut numbers);
        let routed = policies.route(RouteRequest::new(here, operation.0, ownership.0, None), |_| true);
        assert_eq!(
            routed.action.decision(),
            headwater_node_policy::native_route(here, ownership.0),
            "not active: native"
        );
    }
}

#[test]
fn every_policy_except_the_probe_is_embedded() {
    let mut names = Workspace::default().policies().expect("policies");
    names.retain(|name| name != "probe");
    assert_eq!(Vec::from_iter(shipped::names()), names);
}

#[test]
fn the_sdk_and_the_host_weigh_traffic_equally() {
    for [appends, bytes, readers] in [[1.0, 0.0, 0.0], [0.0, 1.0, 0.0], [0.0, 0.0, 1.0]] {
        let host = headwater_node_metadata::decision::Rates { appends, bytes, readers };
        assert_eq!(v3::Rates { appends, bytes, readers }.cost(), host.cost());
    }
}
