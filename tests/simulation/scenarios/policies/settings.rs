//! Policy configuration, failure modes and the failure log, through the admin API.

use crate::harness::{Cluster, run, until};
use headwater_node_metadata::{Command, Needs, Outcome};
use headwater_node_policy::FuelBudget;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const PROBE: &[u8] = include_bytes!("../../../../guest/prebuilt/probe.wasm");

pub(super) async fn with_probe(seed: u64) -> Cluster {
    let cluster = Cluster::three(seed).await;
    let put = Command::PutPolicy {
        name: "probe".into(),
        version: "1".into(),
        needs: Needs::default(),
        component: PROBE.into(),
    };
    assert!(matches!(cluster.parts(1).metadata.propose(put).await, Ok(Outcome::Applied(_))));
    cluster
}

pub(super) async fn post(cluster: &Cluster, action: &str, body: Value, status: u16) -> Value {
    let response =
        cluster.admin(1, Method::POST, &format!("/admin/policies/{action}"), &body.to_string()).await;
    assert_eq!(response.status, status, "{response:?}");
    response.json()
}

/// Activates `probe` without a rehearsal.
pub(super) async fn activate(cluster: &Cluster, mut body: Value) -> Value {
    body["digest"] = "probe".into();
    body["check"] = false.into();
    post(cluster, "activate", body, 200).await["settings"].take()
}

pub(super) async fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.admin(1, Method::GET, path, "").await.json()
}

pub(super) async fn place(cluster: &Cluster, path: &str) -> u64 {
    cluster.create(1, path).await;
    cluster.append(1, path, "x").await;
    cluster.assert_converged().await;
    cluster.owner(1, path).unwrap()
}

#[test]
fn settings_are_replicated_kept_and_rolled_back() {
    run(async {
        let mut cluster = with_probe(71).await;
        let first =
            activate(&cluster, json!({ "config": "highest /\necho /echo", "on_failure": "refuse" })).await;
        assert_eq!(place(&cluster, "/a").await, 3);
        assert_eq!(activate(&cluster, json!({})).await, first, "omitted settings are kept");

        let second = activate(&cluster, json!({ "config": "lowest /" })).await;
        assert_eq!(second["on_failure"], "refuse");
        assert!(second["version"].as_u64() > first["version"].as_u64());
        assert_eq!([place(&cluster, "/b").await, place(&cluster, "/echo").await], [1, 1]);

        cluster.kill(2);
        cluster.start(2).await;
        assert_eq!(post(&cluster, "rollback", json!({}), 200).await["settings"]["config"], first["config"]);
        assert_eq!(place(&cluster, "/c").await, 3);
        for node in 1..=3 {
            assert_eq!(cluster.request(node, Method::GET, "/echo", "").await.status, 403);
        }

        let fault_limit = |name| cluster.parts(1).metadata.view().policy_by_name(name).unwrap().fault_limit;
        for (request, expected) in [
            (json!({ "on_failure": "fallback", "rollback_after": 5 }), Some(5)),
            (json!({ "config": "refuse /none", "on_failure": "fallback" }), Some(5)),
            (json!({ "on_failure": "refuse" }), None),
            (json!({ "on_failure": "fallback", "rollback_after": 5 }), Some(5)),
            (json!({ "on_failure": "fallback", "rollback_after": 0 }), None),
            (json!({ "on_failure": "fallback", "rollback_after": 7 }), Some(7)),
            (json!({}), None),
            (json!({ "on_failure": "fallback", "rollback_after": 7 }), Some(7)),
        ] {
            activate(&cluster, request.clone()).await;
            assert_eq!(fault_limit("probe"), expected, "{request}");
        }
        let other = post(&cluster, "activate", json!({ "digest": "least-ratio", "check": false }), 200).await;
        assert_eq!(other["settings"]["config"], "", "another policy inherits nothing");
        assert_eq!(fault_limit("least-ratio"), None);
    });
}

#[test]
fn invalid_settings_change_nothing() {
    run(async {
        let cluster = with_probe(72).await;
        place(&cluster, "/a").await;
        let before = get(&cluster, "/admin/policies").await;
        for (body, status, expected) in [
            (
                json!({ "digest": "probe", "config": "typo", "on_failure": "fallback", "rollback_after": 1 }),
                422,
                "line 1",
            ),
            (json!({ "digest": "probe", "config": "load-panic" }), 422, "panicked at"),
            (json!({ "digest": "probe", "config": "x".repeat(65537) }), 413, "limit is 65536"),
            (
                json!({ "digest": "probe", "on_failure": "refuse", "rollback_after": 1 }),
                400,
                "automatic rollback",
            ),
            (json!({ "digest": "probe", "rollback_after": 1 }), 400, "pass `--on-failure fallback`"),
            (json!({ "digest": "probe", "on_failure": "ignore" }), 400, "fallback"),
            (json!({ "digest": "least-ratio", "config": "x" }), 422, "takes no configuration"),
            (json!({ "digest": "native", "config": "x" }), 400, "takes no configuration"),
            (json!({ "digest": "probe", "probation": "0s" }), 400, "from 1s to 1d"),
            (json!({ "digest": "native", "probation": "5m" }), 400, "never fails"),
            (
                json!({ "digest": "probe", "config": "refuse /", "on_failure": "fallback", "rollback_after": 1 }),
                409,
                "would refuse",
            ),
            (json!({ "digest": "rules" }), 404, "push builtin:rules"),
        ] {
            let problem = post(&cluster, "activate", body, status).await;
            assert!(problem["detail"].as_str().unwrap().contains(expected), "{problem}");
        }
        let after = get(&cluster, "/admin/policies").await;
        assert_eq!((&after["audit"], &after["settings"]), (&before["audit"], &before["settings"]));
    });
}

#[test]
fn another_configuration_can_be_forecast_and_shadowed() {
    run(async {
        let cluster = with_probe(73).await;
        activate(&cluster, json!({ "config": "highest /" })).await;
        assert_eq!(
            post(&cluster, "probe/simulate", json!({ "streams": 6 }), 200).await["nodes"][2]["gets"],
            6
        );
        let config = "refuse /\necho /a";
        assert_eq!(
            post(&cluster, "probe/simulate", json!({ "streams": 6, "config": config }), 200).await["unplaced"],
            6
        );

        post(&cluster, "shadow", json!({ "digest": "probe", "config": config }), 200).await;
        let findings = || cluster.parts(1).policies.findings().map(|(_, findings)| findings);
        until(|| findings().is_some()).await;
        assert_eq!(place(&cluster, "/a").await, 3);
        until(|| findings().is_some_and(|it| it.placements.judged() > 0 && it.routes.judged() > 0)).await;
        let report = get(&cluster, "/admin/policies/shadow").await;
        assert_eq!(
            report["placements"]["differed"]["refuse"]["examples"][0]["candidate"],
            "refuse: refused by probe"
        );
        assert!(report["routes"]["differed"]["reject"].to_string().contains("path=/a"), "{report}");

        post(&cluster, "shadow", json!({ "digest": "probe", "config": "" }), 200).await;
        until(|| findings().is_some_and(|it| it.placements.judged() == 0)).await;
    });
}

#[test]
fn any_node_lists_the_failures_of_all_nodes() {
    run(async {
        let mut cluster = with_probe(74).await;
        activate(&cluster, json!({ "config": "panic /a\nroute-panic /b", "on_failure": "fallback" })).await;
        place(&cluster, "/a").await;
        cluster.request(3, Method::GET, "/b", "").await;
        let log = get(&cluster, "/admin/policy-failures").await;
        let nodes = |message: &str| {
            let failures = log["failures"].as_array().unwrap().iter();
            let matching = failures.filter(|it| it["message"].as_str().unwrap().ends_with(message));
            matching.map(|it| it["nodes"].clone()).collect::<Value>()
        };
        assert_eq!(
            (nodes("cannot place /a"), nodes("cannot route /b")),
            (json!([[1, 2, 3]]), json!([[3]])),
            "{log}"
        );
        cluster.kill(3);
        assert_eq!(get(&cluster, "/admin/policy-failures").await["missing_nodes"], json!([3]));
    });
}

#[test]
fn a_repeated_routing_trap_needs_no_new_instances() {
    run(async {
        let cluster = with_probe(76).await;
        let policies = &cluster.parts(1).policies;
        let long = format!("/trap{}", "x".repeat(1_000));
        for (on_failure, status) in [("fallback", 404), ("refuse", 503)] {
            let config = "route-panic /trap\nroute-spin /spin\necho /echo";
            activate(&cluster, json!({ "config": config, "on_failure": on_failure })).await;
            for path in ["/trap", "/spin", &long] {
                let (before, started) = (policies.counters(), Instant::now());
                // More than the consecutive faults that suspend a policy.
                for _ in 0..120 {
                    assert_eq!(cluster.request(1, Method::GET, path, "").await.status, status);
                }
                let after = policies.counters();
                let instances = after.routing_instances - before.routing_instances;
                assert!(instances <= 2 + started.elapsed().as_secs(), "{instances} with {on_failure}");
                assert!(after.fallbacks() - before.fallbacks() >= 120, "every request counts as a fault");
                assert_eq!(cluster.request(1, Method::GET, "/echo", "").await.status, 403);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            let before = policies.counters().routing_discarded;
            cluster.request(1, Method::GET, "/trap", "").await;
            assert_eq!(policies.counters().routing_discarded, before + 1, "the input is tried again");
        }
    });
}

#[test]
fn a_failure_for_lack_of_fuel_names_the_budget() {
    run(async {
        let mut cluster = Cluster::new(76);
        cluster.bootstrap(1).await;
        let generous = "4".parse::<FuelBudget>().unwrap().apply_to(PROBE).unwrap();
        cluster.api(1).put_policy("probe", generous.into()).await.unwrap().expect(201).unwrap();
        activate(&cluster, json!({ "config": "spin /spin", "on_failure": "fallback" })).await;

        place(&cluster, "/spin/1").await;
        let reason = get(&cluster, "/admin/explain?stream=/spin/1").await["chosen"].to_string();
        assert!(
            reason.contains("`place` needs more than") && reason.contains("now 4, at most 64"),
            "{reason}"
        );
    });
}
