//! A policy that passes validation and later loops, is slow or redirects in a circle.

use crate::harness::operator::{add_latency, placed_stream, start, start_with, start_with_slots};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use headwater_guest_build::hostile::{Deed, Entry, When, hostile};
use headwater_harness::load::Shape;
use headwater_harness::{eventually, prebuilt};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

pub(super) async fn activate(cluster: &Cluster, name: &str, component: Vec<u8>) -> Result<()> {
    let admin = cluster.api(1);
    let pushed = admin.put_policy(name, component.into()).await?;
    let digest = pushed.expect(201)?.json()?["digest"].as_str().context("no digest")?.to_owned();
    admin.activate(&digest).await?;
    cluster.assert_converged().await;
    routed_by(cluster, &digest).await
}

/// Waits until every node routes with this policy, which starts a moment after it applies the activation.
pub(super) async fn routed_by(cluster: &Cluster, digest: &str) -> Result<()> {
    eventually(&format!("policy {digest} to route everywhere"), || async {
        for node in cluster.running() {
            let policy = cluster.api(node).cluster().await?["policy"].clone();
            ensure!(policy["routing"] == digest, "node {node}: {policy}");
        }
        Ok(())
    })
    .await
}

/// The sum of all numbers in a value, because fallbacks may be grouped by cause.
fn total(value: &Value) -> u64 {
    match value {
        Value::Number(number) => number.as_u64().unwrap_or(0),
        Value::Array(list) => list.iter().map(total).sum(),
        Value::Object(map) => map.values().map(total).sum(),
        _ => 0,
    }
}

pub(super) async fn fallbacks(cluster: &Cluster, id: u64) -> Result<u64> {
    Ok(total(&cluster.api(id).cluster().await?["policy"]["fallbacks"]))
}

/// How often the native rule decided on node 3 for this cause.
async fn native_decisions(cluster: &Cluster, decision: &str, cause: &str) -> Result<u64> {
    let metrics = cluster.api(3).metrics().await?;
    let series = format!("headwater_policy_fallbacks_total{{decision=\"{decision}\",cause=\"{cause}\"}} ");
    let value = metrics.lines().find_map(|line| line.strip_prefix(series.as_str()));
    Ok(value.map_or(Ok(0), str::parse)?)
}

/// Cases: WSM-02.
#[test]
fn a_looping_policy_is_suspended() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        let load = cluster.start_load(Shape { pause: Duration::from_millis(50), ..Shape::default() }).await?;

        // Request looping placements through all three nodes until the load has made enough progress. Every
        // node evaluates them in sequence.
        activate(cluster, "placing", hostile(Entry::Place, Deed::Loop, When::Provoked)?).await?;
        let enough = AtomicBool::new(false);
        let create = |through: u64| {
            let (cluster, enough) = (&*cluster, &enough);
            async move {
                let mut number = 0;
                while number < 15 || !enough.load(Relaxed) {
                    let stream = format!("/boom/{through}/{number}");
                    placed_stream(cluster, through, &stream).await?;
                    number += 1;
                }
                anyhow::Ok(())
            }
        };
        let appends = async {
            load.progress(100).await?;
            enough.store(true, Relaxed);
            Ok(())
        };
        tokio::try_join!(create(1), create(2), create(3), appends)?;
        // Each node runs the policy for 16 consecutive failures, and then for one placement in 64.
        let (looped, suspended) = (
            native_decisions(cluster, "placement", "fuel").await?,
            native_decisions(cluster, "placement", "suspended").await?,
        );
        ensure!(looped >= 16 && suspended >= 29, "{looped} placements looped, {suspended} were skipped");
        ensure!(
            looped <= 16 + (looped + suspended) / 64,
            "{looped} placements looped, {suspended} were skipped"
        );
        let policy = &cluster.api(2).cluster().await?["policy"];
        let why = policy["without_effect"].as_str().context("the suspension is not reported")?;
        ensure!(why.contains("`placing` keeps failing") && !why.contains("rollback"), "{why}");

        // Looping routes on node 3. It runs the policy for 100 consecutive failures, and then for one request
        // in 1,000.
        activate(cluster, "routing", hostile(Entry::Route, Deed::Loop, When::Provoked)?).await?;
        let client = cluster.client();
        let at_once = (0..32).map(|_| client.get(url(3, "/boom/3/0")).follow());
        for response in join_all(at_once).await {
            response?.expect(200)?;
        }
        eventually("the policy to be suspended", || async {
            cluster.client().get(url(3, "/boom/3/0")).follow().await?.expect(200)?;
            ensure!(native_decisions(cluster, "route", "suspended").await? > 500);
            Ok(())
        })
        .await?;
        let (looped, suspended) = (
            native_decisions(cluster, "route", "fuel").await?,
            native_decisions(cluster, "route", "suspended").await?,
        );
        // Requests that were in flight at the hundredth failure also ran the policy.
        ensure!(looped <= 200 + suspended / 1000, "{looped} requests ran the policy, {suspended} did not");
        // The policy can still be replaced, and its successor is not suspended.
        activate(cluster, "rendezvous", prebuilt("rendezvous")?.to_vec()).await?;
        let skipped = native_decisions(cluster, "route", "suspended").await?;
        for _ in 0..5 {
            cluster.client().get(url(3, "/boom/3/0")).follow().await?.expect(200)?;
        }
        ensure!(
            native_decisions(cluster, "route", "suspended").await? == skipped,
            "the next policy is also suspended"
        );

        cluster.verify_load(load).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Gives the node's next process the real size of the metadata cache. The simulation's tiny one causes snapshots.
pub(super) fn keep_normal_cache(cluster: &Cluster, node: u64) {
    cluster.fail_point(node, "raft.engine.tiny", "off");
}

async fn snapshot_of(cluster: &Cluster, node: u64) -> Result<()> {
    eventually("a snapshot", || async {
        ensure!(cluster.api(node).metric("headwater_raft_snapshots_built_total").await? >= 1.0);
        Ok(())
    })
    .await
}

async fn restart_runs_no_policy(cluster: &mut Cluster, node: u64) -> Result<()> {
    cluster.kill(node);
    cluster.restart(node).await?;
    cluster.assert_converged().await;
    ensure!(
        cluster.api(node).metric("headwater_policy_placements_total").await? == 0.0,
        "the policy ran again"
    );
    cluster.assert_converged().await;
    Ok(())
}

/// Cases: WSM-02.
#[test]
fn slow_placements_are_not_replayed() {
    scenario(async |cluster| {
        let node = 1;
        keep_normal_cache(cluster, node);
        start_with(cluster, 3, |config| config.cluster.snapshot_every = 1_000_000).await?;
        // A placement that waits for compilation would count as slow.
        let policy = cluster.api(node).cluster().await?["policy"].clone();
        routed_by(cluster, policy["digest"].as_str().context("no digest")?).await?;
        placed_stream(cluster, 2, "/quick").await?;
        ensure!(cluster.api(node).metric("headwater_raft_snapshots_for_policies_total").await? == 0.0);
        cluster.fail_point(node, "raft.apply.placement.1", "sleep:1100*1");
        placed_stream(cluster, 2, "/slow").await?;
        snapshot_of(cluster, node).await?;
        ensure!(cluster.api(node).metric("headwater_raft_snapshots_for_policies_total").await? == 1.0);
        restart_runs_no_policy(cluster, node).await
    });
}

/// Cases: WSM-02.
#[test]
fn a_replaced_policy_is_not_replayed() {
    scenario(async |cluster| {
        let node = 1;
        keep_normal_cache(cluster, node);
        start_with(cluster, 3, |config| config.cluster.snapshot_every = 1_000_000).await?;
        activate(cluster, "rendezvous", prebuilt("rendezvous")?.to_vec()).await?;
        placed_stream(cluster, 2, "/placed").await?;
        ensure!(cluster.api(node).metric("headwater_raft_snapshots_for_policies_total").await? == 0.0);
        activate(cluster, "reserved", prebuilt("reserved")?.to_vec()).await?;
        snapshot_of(cluster, node).await?;
        restart_runs_no_policy(cluster, node).await
    });
}

/// Cases: RTE-01.
#[test]
fn a_policys_redirect_loop_is_stopped() {
    scenario(async |cluster| {
        start_with_slots(cluster, &[0, 0, 1]).await?;
        // Node 3 owns every stream, but the policy redirects to node 1, which redirects back.
        activate(cluster, "circle", hostile(Entry::Route, Deed::Names(1), When::Provoked)?).await?;
        let stream = "/circle";
        let client = cluster.client();
        for node in cluster.running() {
            for method in ["PUT", "POST", "GET", "HEAD"] {
                let request = client.request(method, url(node, stream));
                let request = request.content_type("application/octet-stream");
                let request = if method == "POST" { request.body("x") } else { request };
                let response = request.follow().await?;
                ensure!(response.hops.len() <= 3, "{method} took {:?}", response.hops);
                let fine = response.status.is_success() || matches!(response.status.as_u16(), 503 | 508);
                ensure!(fine, "{method} through node {node}: {}", response.describe());
            }
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
