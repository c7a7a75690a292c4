//! Interface 0.3.0: configuration, verdicts and failures.

use super::tests::check;
use super::*;
use crate::builtin;
use headwater_node_metadata::decision::{MAX_CONFIG, PlaceRequest, Trigger, Verdict};
use headwater_node_metadata::{Candidate, Placement, StreamId, Subject};

const PROBE: &[u8] = include_bytes!("../../../../guest/prebuilt/probe.wasm");

fn policies() -> Policies {
    let policies = Policies::new(Options::default()).unwrap();
    policies.arrive(digest_of(PROBE), PROBE.into());
    policies
}

fn decide(placement: &dyn Placement, config: &str, name: &str) -> Verdict {
    let candidate = |id| Candidate { id: NodeId(id), slots: 1, assigned: 0, labels: [].into(), load: None };
    placement.decide(&PlaceRequest {
        policy: digest_of(PROBE),
        config: &Config::new(config),
        subject: &Subject {
            id: StreamId(1),
            name: name.into(),
            content_type: "text/plain".into(),
            proposer: NodeId(1),
            proposer_labels: [].into(),
            labels: Default::default(),
        },
        candidates: &[1, 2].map(candidate),
        previous: Some(NodeId(3)),
        trigger: Trigger::Drain,
        context: None,
    })
}

#[test]
fn each_call_uses_its_own_configuration() {
    let policies = policies();
    let node = |id| Verdict::Node(NodeId(id), "Drain, previous Some(3)".into());
    // The second round runs after evictions from the cache.
    for _ in 0..2 {
        assert_eq!(decide(&policies, "", "/a"), node(1));
        assert_eq!(decide(&policies, "highest /a", "/a"), node(2));
        assert_eq!(decide(&policies, "highest /b", "/a"), node(1));
        assert_eq!(decide(&policies, "refuse /a", "/a"), Verdict::Refuse("refused by probe".into()));
        assert!(matches!(decide(&policies, "abstain /a", "/a"), Verdict::NoPreference(_)));
    }
    assert_eq!((policies.faults(digest_of(PROBE)), policies.failures()), (0, Vec::new()));
}

#[test]
fn a_configuration_in_use_is_prepared_once() {
    let policies = policies();
    decide(&policies, "", "/a");
    let entry = policies.find(digest_of(PROBE)).unwrap();
    let prepared = |text: &str| entry.configure(&Config::new(text)).unwrap().1;
    let first = prepared("highest /a");
    for other in 0..10 {
        prepared(&format!("refuse /{other}"));
        decide(&policies, "highest /a", "/a");
    }
    assert!(Arc::ptr_eq(&first, &prepared("highest /a")));
    assert!(policies.needs_preparation(entry.digest, &Config::new("refuse /0")), "the cache is bounded");
}

#[test]
fn failure_messages_are_deterministic() {
    let one = policies();
    let other = policies();
    for (config, expected) in [
        ("panic /a", "cannot place /a"),
        ("spin /a", "out of fuel"),
        ("load-panic", "panicked at"),
        ("prepare-panic", "validating its configuration: panicked at"),
        ("prepare-spin", "validating its configuration: out of fuel"),
        ("typo", "invalid configuration: line 1"),
    ] {
        let verdict = decide(&one, config, "/a");
        assert!(matches!(&verdict, Verdict::Fault(message) if message.contains(expected)), "{verdict:?}");
        assert_eq!(decide(&other, config, "/a"), verdict);
    }
    decide(&one, "invalid /a", "/a");
    let failures = one.failures();
    let causes: Vec<_> = failures.iter().map(|failure| &failure.cause).collect();
    assert_eq!(causes, ["trap", "fuel", "trap", "not-a-candidate"]);
    assert_eq!(failures[0].input, "place /a (Drain, previous owner 3, candidates 1,2)");
    assert!(failures[0].message.contains(".rs:"), "{failures:?}");
}

#[test]
fn a_budget_multiplies_the_fuel_and_errors_state_it() {
    let failure = |component: &[u8], config: &str| {
        check(component, Some(&Config::new(config)), 1).unwrap_err().to_string()
    };
    let error = failure(PROBE, "spin /");
    assert!(error.contains("`place` needs more than") && error.contains("(now 1, at most 64)"), "{error}");
    assert!(error.ends_with("look for an endless loop"), "{error}");

    let generous = "10".parse::<FuelBudget>().unwrap().apply_to(PROBE).unwrap();
    let amount = |error: &str| {
        error.split_once("more than ").unwrap().1.split_once(';').unwrap().0.parse::<u64>().unwrap()
    };
    assert_eq!(amount(&failure(&generous, "spin /")), 10 * amount(&error));
    let error = failure(&generous, "prepare-spin");
    assert!(error.ends_with("`prepare` needs more than 500000000; do less work in it"), "{error}");
}

#[test]
fn planner_refuses_until_compiled() {
    let policies = policies();
    let plan = || decide(&Planner(&policies), "highest /a", "/a");
    assert!(matches!(plan(), Verdict::Refuse(reason) if reason.contains("not compiled")));
    policies.prepare(digest_of(PROBE), PROBE.into()).unwrap();
    assert!(matches!(plan(), Verdict::Node(NodeId(2), _)));
    assert_eq!(policies.counters().placements, 0);
}

#[test]
fn check_runs_the_policy_with_its_configuration() {
    let check = |component, config: &str| check(component, Some(&Config::new(config)), 1);
    let checked = check(PROBE, "header X-Tenant\nrefuse /").unwrap();
    assert!(checked.configurable && checked.needs_request);
    assert_eq!(checked.headers, ["x-tenant"]);
    for (component, config, expected) in [
        (PROBE, "refuse /a\ntypo", "invalid configuration: line 2"),
        (PROBE, "panic /", "cannot place /tenant-"),
        (PROBE, "route-panic /", "cannot route /tenant-"),
        (PROBE, "header Cookie", "credentials"),
        (PROBE, &"\n".repeat(MAX_CONFIG + 1), "the limit is 65536"),
        (builtin().1, "x", "takes no configuration"),
    ] {
        let error = check(component, config).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn push_does_not_require_a_configuration() {
    // Results: a description at 16, an error at 64, "no preference" at 128, and zeros at 256.
    let module = r#"(module
        (memory (export "memory") 1)
        (data (i32.const 0) "zone")
        (data (i32.const 20) "\04\00\00\00\00\00\00\00\04")
        (data (i32.const 64) "\01\00\00\00\00\00\00\00\04")
        (data (i32.const 128) "\01")
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
        (func (export "headwater:policy/about@0.3.0#describe") (result i32) (i32.const 16))
        (func (export "headwater:policy/diagnostics@0.3.0#panic-buffer") (result i32) (i32.const 256))
        (func (export "headwater:policy/configuration@0.3.0#prepare") (param i32 i32) (result i32)
            (select (i32.const 256) (i32.const 64) (local.get 1)))
        (func (export "headwater:policy/configuration@0.3.0#load") (param i32 i32))
        (func (export "headwater:policy/placement@0.3.0#place")
            (param i64 i32 i32 i32 i32 i64 i32 i32 i32 i64 i32 i32 i32) (result i32) (i32.const 128))
        (func (export "headwater:policy/routing@0.3.0#route")
            (param i64 i32 i32 i64 i64) (result i32) (i32.const 256))
        (func (export "headwater:policy/routing@0.3.0#route-request")
            (param i64 i32 i32 i64 i64 i32 i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32) unreachable))"#;

    let wit = include_str!("../../../../wit/0.3.0/policy.wit");
    let component = headwater_guest_build::hostile::component(wit, module).unwrap();
    let policies = policies();
    let digest = digest_of(&component);

    let pushed = policies.check(&component, None, 1, &|| true).unwrap();
    assert_eq!(pushed.missing_config.as_deref(), Some("zone"));

    policies.prepare(digest, component.into()).unwrap();
    let check = |config| policies.check_config(digest, &Config::new(config), 1, &|| true);
    assert_eq!(check("").unwrap_err().to_string(), "the policy needs a configuration: zone");
    assert_eq!(check("a"), Ok(()));
}
