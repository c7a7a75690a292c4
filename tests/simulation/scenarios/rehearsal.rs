//! What a rehearsal counts, through the admin API.

use super::helpers::sleep_ms;
use super::policy_settings::{activate, place, post, with_probe};
use crate::harness::{Cluster, run};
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
        activate(&cluster, json!({ "config": config })).await;
        let adding = async |line| rehearse(&cluster, json!({ "config": format!("{config}\n{line}") })).await;
        assert_eq!(adding("highest /").await, "");
        assert_eq!(adding("refuse /new/").await, "refused /new/1");
        assert_eq!(adding("invalid /new/").await, "placement-failed /new/1");
        assert_eq!(adding("refuse /gone/").await, "refused /gone/1\nrefused /gone/example (if created)");
        assert_eq!(rehearse(&cluster, json!({ "on_failure": "refuse" })).await, "placement-failed /bug/1");
    });
}

#[test]
fn the_requests_of_all_nodes_are_rehearsed() {
    run(async {
        let cluster = with_probe(175).await;
        let read = async || {
            cluster.client().get(super::helpers::url(3, "/a")).header("x-deny", "1").send().await.unwrap()
        };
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
