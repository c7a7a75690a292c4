//! Forwarding instead of redirecting, by a flag or by a policy.

use super::hostile::activate;
use super::placing::slots;
use crate::harness::operator::{add_latency, start_with, start_with_slots};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_guest_build::hostile::{Deed, Entry, When, component, module, world};
use headwater_node_server::config::Routing;
use serde_json::json;

/// Cases: RTE-02.
#[test]
fn forwarding_works_with_unreachable_advertised_addresses() {
    scenario(async |cluster| {
        // The advertised addresses are unreachable.
        start_with(cluster, 3, |config| {
            config.client.routing = Routing::Forward;
            config.client.advertise =
                Some(format!("http://unreachable-{}.invalid:4437", config.node.node_id));
        })
        .await?;
        let client = cluster.client();
        for number in 0..6 {
            let url = url(1, &format!("/private/{number}"));
            let typed = |method| client.request(method, &url).content_type("text/plain");
            typed("PUT").send().await?.expect(201)?;
            let response = typed("POST").body("x").send().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            ensure!(client.get(&url).send().await?.expect(200)?.body == "x");
        }
        let forwards = cluster.api(1).metric("headwater_http_forwards_total").await?;
        ensure!(forwards > 0.0, "everything was on node 1");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// A policy that forwards instead of redirecting. It sends a stream without an owner to `gateway`, if given.
fn forwarding(gateway: Option<u64>) -> Result<Vec<u8>> {
    let mut good = module(Entry::Place, Deed::NoAnswer, When::Provoked);
    if let Some(gateway) = gateway {
        let here = "(local.set $owner (local.get 0))";
        ensure!(good.contains(here), "the module has changed");
        good = good.replace(here, &format!("(local.set $owner (i64.const {gateway}))"));
    }
    // Decision 1 is a redirect, and 2 a forward.
    let elsewhere = "(i64.ne (local.get $owner) (local.get 0))";
    ensure!(good.contains(elsewhere), "the module has changed");
    component(&world()?, &good.replace(elsewhere, &format!("(i32.shl {elsewhere} (i32.const 1))")))
}

/// Cases: RTE-01, RTE-02.
#[test]
fn a_forwarding_policy_forwards_once() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start_with_slots(cluster, &[1, 0, 0]).await?;
        activate(cluster, "forwarding", forwarding(None)?).await?;
        let digest = cluster.api(1).cluster().await?["policy"]["digest"].clone();
        let digest = digest.as_str().and_then(|digest| digest.get(..12)).context("no digest")?.to_owned();
        let client = cluster.client();
        for through in [2, 3] {
            let url = url(through, &format!("/relayed/{through}"));
            let typed = |method| client.request(method, &url).content_type("text/plain");
            // Redirects are not followed, so one would fail these checks.
            typed("PUT").send().await?.expect(201)?;
            let live = client.get(format!("{url}?offset=-1&live=long-poll"));
            let (read, written) = tokio::join!(live.send(), typed("POST").body("x").send());
            let responses =
                [written?.expect(204)?, read?.expect(200)?, typed("HEAD").send().await?.expect(200)?];
            ensure!(responses[1].body == "x", "{}", responses[1].describe());
            for response in responses {
                ensure!(response.header("headwater-owner") == Some("1"), "{}", response.describe());
                ensure!(response.header("headwater-policy") == Some(&digest), "{}", response.describe());
            }
            typed("DELETE").send().await?.expect(204)?;
        }
        let metric = |node: u64, name: &'static str| {
            let admin = cluster.api(node);
            async move { admin.metric(name).await }
        };
        for node in [2, 3] {
            ensure!(
                metric(node, "headwater_http_forwards_total").await? >= 4.0,
                "node {node} forwarded nothing"
            );
            ensure!(metric(node, "headwater_http_redirects_total").await? == 0.0, "node {node} redirected");
            ensure!(
                metric(node, "headwater_http_relayed_here_total").await? == 0.0,
                "forwarded to node {node}"
            );
        }
        ensure!(metric(1, "headwater_http_forwards_total").await? == 0.0, "forwarded twice");
        // During transfers, a request is forwarded once or rejected, and never redirected.
        let stream = placed_stream_of(cluster).await?;
        cluster.api(2).set_node(2, &json!({ "slots": 1 })).await?;
        for turn in 0..10_u64 {
            let to = json!({ "stream": stream, "to": 2 - turn % 2 });
            let moved = cluster.api(3).post("/admin/transfer", &to).await?;
            ensure!(matches!(moved.status.as_u16(), 202 | 409), "{}", moved.describe());
            for through in cluster.running() {
                let response = client.post(url(through, &stream)).content_type("text/plain").body("x");
                let response = response.send().await?;
                ensure!(matches!(response.status.as_u16(), 204 | 503), "{}", response.describe());
            }
        }
        // A stream without an owner is placed before the request is forwarded, even if the policy names a node.
        slots(cluster, [0, 1, 0]).await?;
        activate(cluster, "gateway", forwarding(Some(1))?).await?;
        for through in cluster.running() {
            let url = url(through, &format!("/gateway/{through}"));
            let typed = |method| client.request(method, &url).content_type("text/plain");
            typed("PUT").header("stream-ttl", "3600").send().await?.expect(201)?;
            if through == 3 {
                // A read renews the TTL, which only the owner can do.
                typed("GET").send().await?.expect(200)?;
            }
            let response = typed("POST").body("x").send().await?.expect(204)?;
            ensure!(
                matches!(response.header("headwater-owner"), Some("2") | None),
                "{}",
                response.describe()
            );
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

async fn placed_stream_of(cluster: &Cluster) -> Result<String> {
    let client = cluster.client();
    let url = url(3, "/to-and-fro");
    for (method, body) in [("PUT", ""), ("POST", "x")] {
        let request = client.request(method, &url).content_type("text/plain").body(body);
        ensure!(request.send().await?.status.is_success());
    }
    Ok("/to-and-fro".to_owned())
}
