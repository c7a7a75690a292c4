//! What a rehearsal counts, through the admin API.

use super::settings::{activate, get, place, post, with_probe};
use crate::harness::{Cluster, run, sleep_ms, url};
use headwater_guest_build::hostile::{self, Deed, Entry, When};
use headwater_node_metadata::{Command, Needs, Outcome};
use http::Method;
use serde_json::{Value, json};

/// Each example as `KIND INPUT`, then the gaps.
async fn rehearse(cluster: &Cluster, request: Value) -> String {
    let verdict = post(cluster, "probe/rehearse", request, 200).await;
    let mut lines = Vec::new();
    for regression in verdict["regressions"].as_array().unwrap() {
        let examples = regression["examples"].as_array().unwrap().iter();
        lines.extend(examples.map(|example| format!("{} {}", regression["kind"], example["input"])));
    }
    assert_eq!(verdict["passed"], lines.is_empty());
    lines.extend(verdict["gaps"].as_array().unwrap().iter().map(Value::to_string));
    lines.join("\n").replace('"', "")
}

#[test]
fn only_streams_that_get_worse_fail_a_rehearsal() {
    run(async {
        let cluster = with_probe(174).await;
        for path in ["/old/1", "/bug/1", "/new/1", "/gone/1"] {
            place(&cluster, path).await;
        }
        cluster.follow(1, Method::DELETE, "/gone/1", "").await;
        let config = "refuse /old/\npanic /bug/";
        activate(&cluster, json!({ "config": config, "on_failure": "fallback" })).await;
        let adding = async |line| {
            rehearse(&cluster, json!({ "config": format!("{config}\n{line}"), "on_failure": "fallback" }))
                .await
        };
        assert_eq!(adding("highest /").await, "");
        assert_eq!(adding("refuse /new/").await, "refused /new/1");
        assert_eq!(adding("invalid /new/").await, "placement-failed /new/1");
        assert_eq!(adding("refuse /gone/").await, "refused /gone/1");
        assert_eq!(rehearse(&cluster, json!({ "on_failure": "refuse" })).await, "placement-failed /bug/1");
    });
}

#[test]
fn the_requests_of_all_nodes_are_rehearsed() {
    run(async {
        let cluster = with_probe(175).await;
        let read = async || cluster.client().get(url(3, "/a")).header("x-deny", "1").send().await.unwrap();
        let finds = async |config: &str, expected: &str| {
            let found = rehearse(&cluster, json!({ "config": config })).await;
            assert!(found.starts_with(expected), "{config}: {found}");
        };
        read().await;
        finds("echo /a", "rejected read /a from").await;
        finds("route-panic /a", "route-failed read /a from").await;

        let config = "reject-header x-deny";
        finds(config, "requests that were sampled without the header x-deny").await;
        post(&cluster, "shadow", json!({ "digest": "probe", "config": config }), 200).await;
        sleep_ms(11_000).await;
        read().await;
        finds(config, "rejected read /a").await;

        activate(&cluster, json!({ "config": config })).await;
        assert_eq!(rehearse(&cluster, json!({ "config": "echo /a" })).await, "", "it is rejected already");
        cluster.pause(3);
        finds("echo /a", "the requests of node 3 are missing").await;
    });
}

#[test]
fn requests_are_tried_without_a_header_that_was_not_recorded() {
    run(async {
        let cluster = with_probe(176).await;
        let read =
            async |path: &str| cluster.client().get(url(3, path)).header("x-key", "1").send().await.unwrap();
        let finds = async |config: &str, expected: &str| {
            let found = rehearse(&cluster, json!({ "config": config })).await;
            assert!(found.starts_with(expected), "{config}: {found}");
        };
        let (by_path, required) = ("header x-key\necho /old", "require-header x-key");
        read("/old").await;
        finds("header x-key", "requests that were sampled without the header x-key were tried").await;
        finds("header x-key\nroute-panic /old", "route-failed read /old").await;
        finds(by_path, "rejected read /old").await;
        finds(required, "rejected read /old").await;

        post(&cluster, "shadow", json!({ "digest": "probe", "config": required }), 200).await;
        sleep_ms(11_000).await;
        read("/new").await;
        finds(required, "requests that were sampled without the header x-key were left out").await;
        finds(by_path, "rejected read /old").await;
    });
}

#[test]
fn a_fault_in_any_trigger_fails_a_rehearsal() {
    run(async {
        let cluster = with_probe(177).await;
        place(&cluster, "/bug/1").await;
        let only = async |trigger: &str, verb: &str| {
            rehearse(&cluster, json!({ "config": format!("only {trigger}\n{verb} /bug/") })).await
        };
        assert_eq!(only("FirstUse", "panic").await, "placement-failed /bug/1");
        for (trigger, verb, remark) in [
            ("Revival", "panic", "when reopened"),
            ("Failover", "sticky", "in a failover"),
            ("Drain", "sticky", "in a drain"),
            ("Shutdown", "sticky", "in a shutdown"),
            ("Rebalance", "invalid", "in a rebalance"),
            ("Rebalance", "sticky", "in a rebalance off its owner"),
            ("Check", "panic", "in a check of its owner"),
            ("Check", "sticky", "in a check of another node"),
        ] {
            assert_eq!(only(trigger, verb).await, format!("placement-failed /bug/1 ({remark})"));
        }
        for trigger in ["Failover", "Drain", "Shutdown", "Rebalance", "Check"] {
            assert_eq!(only(trigger, "refuse").await, "", "{trigger}");
        }
        assert_eq!(listed_faults(&cluster).await, 0);
    });
}

/// The faults of the probe, as node 1 lists them.
async fn listed_faults(cluster: &Cluster) -> u64 {
    let list = get(cluster, "/admin/policies").await;
    let probe = list["policies"].as_array().unwrap().iter().find(|it| it["name"] == "probe");
    probe.unwrap()["faults"].as_u64().unwrap()
}

#[test]
fn a_fault_in_a_rebalance_counts_unless_it_is_a_dry_run() {
    run(async {
        let cluster = with_probe(178).await;
        place(&cluster, "/bug/1").await;
        activate(&cluster, json!({ "config": "only Rebalance\ninvalid /bug/" })).await;
        post(&cluster, "probe/preview", json!({}), 200).await;
        get(&cluster, "/admin/explain?stream=/bug/1").await;
        for dry_run in [true, false] {
            let body = json!({ "dry_run": dry_run }).to_string();
            let response = cluster.admin(2, Method::POST, "/admin/rebalance", &body).await;
            assert_eq!(listed_faults(&cluster).await == 0, dry_run, "{response:?}");
        }
    });
}

#[test]
fn any_node_lists_a_fault_in_a_drain() {
    run(async {
        let cluster = with_probe(179).await;
        activate(&cluster, json!({ "config": "highest /" })).await;
        assert_eq!(place(&cluster, "/bug/1").await, 3);
        activate(&cluster, json!({ "config": "only Drain\nsticky /bug/", "on_failure": "refuse" })).await;
        cluster.admin(1, Method::POST, "/admin/nodes/3", r#"{"draining":true}"#).await;
        sleep_ms(3_000).await;
        assert!(listed_faults(&cluster).await > 0);
        let log = get(&cluster, "/admin/policy-failures").await;
        assert_eq!(log["failures"][0]["input"], "place /bug/1 (Drain, previous owner 3, candidates 1,2)");
    });
}

/// A policy whose `route` traps if `condition` holds. Its parameters are `here`, the operation, the tag of the
/// ownership, and the nodes of the ownership.
fn trapping_if(condition: &str) -> Vec<u8> {
    const PROVOKED: &str = "(i64.ge_u (local.get 0) (i64.const 3))";
    let module = hostile::module(Entry::Route, Deed::Panic, When::Provoked);
    assert!(module.contains(PROVOKED));
    hostile::component(&hostile::world().unwrap(), &module.replace(PROVOKED, condition)).unwrap()
}

#[test]
fn each_request_is_rehearsed_in_each_state_of_its_stream() {
    run(async {
        let mut cluster = Cluster::new(180);
        cluster.bootstrap(1).await;
        place(&cluster, "/a").await;
        cluster.read(1, "/a").await;
        for (tag, comparison, remark) in [
            (0, "ne", "unregistered"),
            (1, "ne", "unplaced"),
            (2, "ne", "placed on another node"),
            (3, "ne", "opened by another node"),
            (4, "eq", "transferring away"),
            (4, "ne", "transferring to that node"),
            (5, "eq", "closed by that node"),
            (5, "ne", "closed by another node"),
        ] {
            let is_read = "(i32.eq (local.get 1) (i32.const 2))";
            let has_state = format!("(i32.eq (local.get 2) (i32.const {tag}))");
            let has_node = format!("(i64.{comparison} (local.get 0) (local.get 3))");
            let component = trapping_if(&format!("(i32.and {is_read} (i32.and {has_state} {has_node}))"));
            let put = Command::PutPolicy {
                name: "probe".into(),
                version: "1".into(),
                needs: Needs::default(),
                component: component.into(),
            };
            assert!(matches!(cluster.parts(1).metadata.propose(put).await, Ok(Outcome::Applied(_))));
            let found = rehearse(&cluster, json!({})).await;
            assert!(found.starts_with("route-failed read /a"), "{remark}: {found}");
            assert!(found.ends_with(&format!("(if its stream is {remark})")), "{remark}: {found}");
        }
    });
}

#[test]
fn a_rehearsal_fails_if_only_some_requests_of_a_client_have_a_required_header() {
    run(async {
        let cluster = with_probe(179).await;
        activate(&cluster, json!({ "config": "header x-key" })).await;
        let client = cluster.client();
        for number in 0..10 {
            let request = client.get(url(1, "/a"));
            let request = if number % 2 == 0 { request.header("x-key", "1") } else { request };
            request.send().await.unwrap();
        }

        for config in ["require-header x-key", "reject-header x-key"] {
            let rehearsal = post(&cluster, "probe/rehearse", json!({ "config": config }), 200).await;
            assert_eq!(rehearsal["regressions"][0]["kind"], "rejected", "{rehearsal}");
            let requests = &rehearsal["difference"]["requests"];
            assert_eq!([&requests["newly_rejected"], &requests["unchanged"]], [1, 1], "{rehearsal}");
        }
    });
}
