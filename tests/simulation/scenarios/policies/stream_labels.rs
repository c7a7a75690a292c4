//! What a policy sees of the labels of a stream's prefixes.

use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::{batches, eventually, prebuilt};
use serde_json::json;

const OCTETS: &str = "application/octet-stream";

async fn activate(cluster: &Cluster, config: &str, status: u16) -> Result<String> {
    let body = json!({ "digest": "probe", "config": config, "check": false });
    Ok(cluster.api(1).post("/admin/policies/activate", &body).await?.expect(status)?.text())
}

async fn start_with_probe(cluster: &mut Cluster, nodes: u64) -> Result<()> {
    start(cluster, nodes).await?;
    cluster.api(1).put_policy("probe", prebuilt("probe")?).await?.expect(201)?;
    Ok(())
}

async fn label(cluster: &Cluster, arguments: &str) -> Result<()> {
    expect_on(cluster, 1, &format!("label {arguments}"), 0, &[]).await.map(drop)
}

#[test]
fn routing_sees_the_current_labels_on_every_way_to_a_stream() {
    scenario(async |cluster| {
        start_with_probe(cluster, 3).await?;
        activate(cluster, "route-label status", 200).await?;
        let client = cluster.client();
        for stream in ["/t/acme/a", "/t/acme2/a"] {
            placed_stream(cluster, 1, stream).await?;
            // These decisions are now in each node's cache.
            for node in 1..=3 {
                client.append(url(node, stream), "x").await?;
            }
        }

        label(cluster, "/t/acme/ status=suspended plan=pro").await?;
        for node in 1..=3 {
            let headers = [("content-type".to_owned(), OCTETS.to_owned())];
            let entries = batches::body(&[batches::entry("/t/acme/a", &headers, b"x")]);
            let mut responses =
                batches::results(client.post(url(node, "/__ds/appends")).body(entries).send().await?)?;
            for request in [
                client.post(url(node, "/t/acme/a")).content_type(OCTETS).body("x"),
                client.get(url(node, "/t/%61cme/a")),
                client.put(url(node, "/t/acme/new")),
                client.put(url(node, "/fork")).header("stream-forked-from", "/t/acme/a"),
            ] {
                responses.push(request.send().await?);
            }
            for response in responses {
                assert_eq!(
                    response.expect(403)?.json()?["detail"],
                    "labels [status=suspended]",
                    "node {node}"
                );
            }
            client.append(url(node, "/t/acme2/a"), "x").await?;
        }

        label(cluster, "/t/acme/ --remove status").await?;
        for node in 1..=3 {
            client.append(url(node, "/t/acme/a"), "x").await?;
        }
        Ok(())
    });
}

#[test]
fn a_signup_keeps_the_cached_decisions() {
    scenario(async |cluster| {
        start_with_probe(cluster, 1).await?;
        activate(cluster, "route-label status", 200).await?;
        let client = cluster.client();
        let calls = async || cluster.api(1).metric("headwater_policy_call_duration_seconds_count").await;
        label(cluster, "/t/acme/ status=suspended customer=1").await?;
        client.get(url(1, "/t/acme/a")).send().await?.expect(403)?;
        let before = calls().await?;
        ensure!(before > 0.0);

        label(cluster, "/t/new/ status=suspended customer=2").await?;
        for stream in ["/t/acme/a", "/t/new/a"] {
            client.get(url(1, stream)).send().await?.expect(403)?;
        }
        assert_eq!(calls().await?, before, "a label that the policy does not read is not in the key");
        Ok(())
    });
}

#[test]
fn placement_sees_inherited_labels_and_an_export_carries_them() {
    scenario(async |cluster| {
        start_with_probe(cluster, 3).await?;
        activate(cluster, "place-label plan\nplace-label region", 200).await?;
        label(cluster, "/t/ plan=free region=eu").await?;
        label(cluster, "/t/acme/ plan=pro owner=ann").await?;

        let client = cluster.client();
        placed_stream(cluster, 2, "/other").await?;
        client.create(url(2, "/t/acme/a")).await?;
        let append = client.post(url(2, "/t/acme/a")).content_type(OCTETS).body("x");
        let refusal = append.send().await?.expect(503)?.text();
        ensure!(refusal.contains("labels [plan=pro region=eu]"), "{refusal}");
        cluster.assert_converged().await;

        let labels = r#"stream-labels = { "owner" = "ann", "plan" = "pro", "region" = "eu" }"#;
        expect_on(cluster, 3, "explain /t/acme/a --export", 0, &[labels]).await?;
        Ok(())
    });
}

#[test]
fn a_shadow_sees_labels_that_the_active_policy_does_not_read() {
    scenario(async |cluster| {
        start_with_probe(cluster, 1).await?;
        label(cluster, "/t/acme/ plan=pro").await?;
        let shadow = json!({ "digest": "probe", "config": "place-label plan\nroute-label plan" });
        cluster.api(1).post("/admin/policies/shadow", &shadow).await?.expect(200)?;
        let findings = async || cluster.api(1).get("/admin/policies/shadow").await?.expect(200)?.json();
        eventually("the shadow to run", || async {
            ensure!(findings().await?["nodes"] == json!([1]));
            Ok(())
        })
        .await?;

        placed_stream(cluster, 1, "/t/acme/a").await?;
        eventually("the shadow to differ", || async {
            let found = findings().await?;
            for (decisions, kind) in [("placements", "refuse"), ("routes", "reject")] {
                let candidate = found[decisions]["differed"][kind]["examples"][0]["candidate"].to_string();
                ensure!(candidate.contains("labels [plan=pro]"), "{found}");
            }
            Ok(())
        })
        .await
    });
}

#[test]
fn a_configuration_that_reads_labels_waits_for_version_23() {
    scenario(async |cluster| {
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        start_with_probe(cluster, 1).await?;
        for config in ["place-label plan", "route-label plan"] {
            let refusal = activate(cluster, config, 409).await?;
            ensure!(refusal.contains("requires cluster version 23, but the cluster is at 22"), "{refusal}");
            let shadow = json!({ "digest": "probe", "config": config });
            cluster.api(1).post("/admin/policies/shadow", &shadow).await?.expect(409)?;
        }
        activate(cluster, "highest /", 200).await?;

        cluster.parts(1).metadata.finalize_upgrade().await?;
        activate(cluster, "place-label plan", 200).await?;
        let refusal = activate(cluster, "route-label a=b", 422).await?;
        ensure!(refusal.contains("a stream label that cannot exist"), "{refusal}");
        Ok(())
    });
}
