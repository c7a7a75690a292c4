//! The admin API changes nodes and the policy in one step, and rehearses it.

use super::difference::with_rules;
use super::settings::{get, place, post};
use crate::harness::operator::{expect_on, start};
use crate::harness::{Cluster, run};
use crate::scenarios::scenario;
use http::Method;
use serde_json::{Value, json};

/// The rule that `/a/` requires a label.
fn requiring(key: &str, value: &str) -> String {
    format!("[[place]]\nprefix = '/a/'\nrequire.{key} = '{value}'\n")
}

fn labelled(node: u64, key: &str, value: &str) -> Value {
    json!({ "node": node, "labels": { key: value } })
}

/// The active configuration, and each node's slots and labels.
async fn placement(cluster: &Cluster) -> Value {
    let nodes = get(cluster, "/admin/nodes").await;
    let nodes = nodes.as_array().unwrap().iter().map(|node| json!([node["slots"], node["labels"]]));
    json!([get(cluster, "/admin/policies").await["settings"]["config"], Vec::from_iter(nodes)])
}

/// Expects a refusal that contains `text` and changes nothing.
async fn refuse(cluster: &Cluster, request: &Value, status: u16, text: &str) {
    let before = placement(cluster).await;
    let refusal = post(cluster, "activate", request.clone(), status).await;
    assert!(refusal["detail"].as_str().unwrap().contains(text), "{request}: {refusal}");
    assert_eq!(placement(cluster).await, before, "{request}");
}

/// Three nodes, of which node 2 is in the EU and has the stream `/a/1`, and node 3 is in the US.
async fn in_the_eu(seed: u64) -> Cluster {
    let cluster = with_rules(seed, 3, "").await;
    let nodes = [labelled(2, "region", "eu"), labelled(3, "region", "us")];
    post(
        &cluster,
        "activate",
        json!({ "digest": "rules", "config": requiring("region", "eu"), "nodes": nodes }),
        200,
    )
    .await;
    assert_eq!(place(&cluster, "/a/1").await, 2);
    cluster
}

/// Moves the rule to another label, on the basis of a rehearsal.
async fn rehearsed_move(cluster: &Cluster) -> Value {
    let mut request =
        json!({ "config": requiring("area", "europe"), "nodes": [labelled(2, "area", "europe")] });
    let rehearsal = post(cluster, "rules/rehearse", request.clone(), 200).await;
    assert_eq!(rehearsal["passed"], true, "{rehearsal}");

    request["digest"] = "rules".into();
    request["replaces"] = rehearsal["active_version"].clone();
    request["replaces_nodes"] = rehearsal["active_nodes"].clone();
    request
}

#[test]
fn a_rule_moves_to_another_label_in_one_request_that_can_be_repeated() {
    run(async {
        let mut cluster = in_the_eu(701).await;
        let request = rehearsed_move(&cluster).await;

        // Neither outdates the rehearsal.
        cluster.kill(3);
        cluster.start(3).await;
        cluster.start(4).await;

        let active = post(&cluster, "activate", request.clone(), 200).await;
        assert_eq!(get(&cluster, "/admin/nodes/2").await["labels"], json!({ "area": "europe" }));
        assert_eq!(place(&cluster, "/a/2").await, 2);

        let repeated = post(&cluster, "activate", request, 200).await;
        assert_eq!(repeated["activated_index"], active["activated_index"]);
    });
}

#[test]
fn other_labels_or_slots_outdate_a_rehearsal() {
    run(async {
        let cluster = in_the_eu(702).await;
        for change in [json!({ "slots": 5 }), json!({ "labels": { "area": "europe" } })] {
            let request = rehearsed_move(&cluster).await;
            cluster.api(1).set_node(3, &change).await.unwrap();
            refuse(&cluster, &request, 409, "the labels or slots of node 3 have changed").await;
        }
    });
}

#[test]
fn a_change_of_nodes_alone_keeps_the_activation_and_its_settings() {
    run(async {
        let cluster = with_rules(703, 3, "").await;
        let activation = json!({
            "digest": "rules", "config": "# kept", "on_failure": "fallback", "rollback_after": 5, "probation": "1h",
        });
        post(&cluster, "activate", activation, 200).await;
        let before = get(&cluster, "/admin/policies").await;

        let nodes = json!([{ "node": 1, "slots": 3 }, labelled(2, "disk", "nvme")]);
        for request in [json!({ "nodes": nodes }), json!({ "on_failure": "fallback" })] {
            let rehearsal = post(&cluster, "rules/rehearse", request, 200).await;
            let inherited =
                json!([rehearsal["config"], rehearsal["on_failure"], rehearsal["rollback_after"]]);
            assert_eq!(inherited, json!(["# kept", "fallback", 5]));
        }
        post(&cluster, "activate", json!({ "digest": "rules", "nodes": nodes }), 200).await;

        let expected = json!(["# kept", [[3, {}], [1, { "disk": "nvme" }], [1, {}]]]);
        assert_eq!(placement(&cluster).await, expected);
        assert_eq!(get(&cluster, "/admin/policies").await, before);
    });
}

#[test]
fn only_a_label_that_is_overwritten_or_removed_can_lift_a_rule() {
    run(async {
        let cluster = in_the_eu(704).await;
        let mut overwrites = json!({ "digest": "rules", "nodes": [labelled(3, "region", "eu")] });
        refuse(&cluster, &overwrites, 409, "Set `allow_looser`").await;

        let renames = json!({
            "digest": "rules",
            "config": requiring("area", "europe"),
            "nodes": [labelled(2, "area", "europe"), labelled(3, "area", "europe")],
        });
        refuse(&cluster, &renames, 409, "/a/").await;

        // The pool grows, even while the policy changes.
        let config = requiring("region", "eu") + "# larger";
        let grows = json!({ "digest": "rules", "config": config, "nodes": [labelled(1, "region", "eu")] });
        post(&cluster, "activate", grows, 200).await;

        overwrites["allow_looser"] = true.into();
        post(&cluster, "activate", overwrites, 200).await;

        let config = requiring("region", "eu") + "exclude.shared = 'yes'";
        let nodes = json!([{ "node": 3, "labels": { "region": "eu", "shared": "yes" } }]);
        post(&cluster, "activate", json!({ "digest": "rules", "config": config, "nodes": nodes }), 200).await;
        let removes = json!({ "digest": "rules", "nodes": [labelled(3, "region", "eu")] });
        refuse(&cluster, &removes, 409, "Set `allow_looser`").await;
    });
}

#[test]
fn an_activation_is_rehearsed_unless_its_caller_opts_out() {
    run(async {
        let cluster = in_the_eu(705).await;
        refuse(&cluster, &json!({ "digest": "least-ratio" }), 409, "Set `allow_looser`").await;
        refuse(&cluster, &json!({ "digest": "native", "check": true }), 409, "Set `allow_looser`").await;
        let nodes = [labelled(2, "region", "asia")];
        refuse(&cluster, &json!({ "digest": "native", "nodes": nodes }), 409, "Set `allow_looser`").await;

        let mut strands = json!({ "digest": "rules", "config": requiring("disk", "tape"), "nodes": nodes });
        refuse(&cluster, &strands, 409, "Set `check` to false").await;
        strands["check"] = false.into();
        post(&cluster, "activate", strands, 200).await;
        assert_eq!(get(&cluster, "/admin/nodes/2").await["labels"]["region"], "asia");

        // The ways out.
        post(&cluster, "rollback", json!({}), 200).await;
        post(&cluster, "activate", json!({ "digest": "native" }), 200).await;
    });
}

#[test]
fn invalid_nodes_change_nothing() {
    run(async {
        let cluster = in_the_eu(706).await;
        for (second, status, text) in [
            (labelled(9, "disk", "nvme"), 404, "node 9 not found"),
            (labelled(1, "disk", "nvme"), 400, "lists node 1 twice"),
            (labelled(3, "a=b", "c"), 400, "invalid label key"),
        ] {
            let nodes = json!([{ "node": 1, "slots": 4 }, second]);
            let request = json!({ "digest": "rules", "config": "", "nodes": nodes, "check": false });
            refuse(&cluster, &request, status, text).await;
        }
    });
}

#[test]
fn before_cluster_version_23_a_request_changes_the_policy_or_one_node() {
    run(async {
        let mut cluster = Cluster::new(707);
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        cluster.bootstrap(2).await;
        cluster.admin(1, Method::POST, "/admin/shipped-policies/rules", "{}").await;
        let limited = json!({ "digest": "rules", "on_failure": "fallback", "rollback_after": 5 });
        post(&cluster, "activate", limited, 200).await;
        post(&cluster, "activate", json!({ "digest": "rules", "nodes": [labelled(2, "region", "eu")] }), 200)
            .await;
        let rehearsal = post(&cluster, "rules/rehearse", json!({ "on_failure": "fallback" }), 200).await;
        assert_eq!((&rehearsal["active_nodes"], &rehearsal["rollback_after"]), (&json!([]), &json!(5)));

        let mut requests = [
            json!({ "nodes": [labelled(1, "area", "asia"), labelled(2, "area", "europe")] }),
            json!({ "config": requiring("region", "eu"), "nodes": [labelled(1, "region", "eu")] }),
        ];
        for request in &mut requests {
            post(&cluster, "rules/rehearse", request.clone(), 409).await;
            request["digest"] = "rules".into();
            refuse(&cluster, request, 409, "headwater upgrade finalize").await;
        }

        assert_eq!(cluster.admin(1, Method::POST, "/admin/upgrade/finalize", "").await.status, 200);
        for request in requests {
            post(&cluster, "activate", request, 200).await;
        }
    });
}

#[test]
fn a_file_or_a_directory_of_rules_can_be_shadowed() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for (path, value) in [("/git/rules.toml", "eu"), ("/git", "us")] {
            let rules = requiring("region", value);
            cluster.write_operator_file("/git/rules.toml", &rules)?;
            expect_on(cluster, 1, &format!("policy shadow {path}"), 0, &["rules is the shadow policy"])
                .await?;
            assert_eq!(get(cluster, "/admin/policies").await["shadow_config"], rules);
        }
        expect_on(cluster, 1, "policy shadow missing.toml", 1, &["missing.toml"]).await?;
        Ok(())
    });
}
