//! A policy that passes validation and misbehaves later. The node keeps running, the native rule decides, the
//! fallbacks are counted, and all nodes keep the same state.
//!
//! These tests need the stacks or the CPU time of a node's real threads, or block one of them. The simulation has
//! the others.

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_guest_build::hostile::{Deed, Entry, When, hostile};
use headwater_harness::{Cluster, eventually, placed_stream, prebuilt, reads_everywhere, run};
use serde_json::Value;
use std::time::Duration;

async fn activate(cluster: &Cluster, name: &str, component: Vec<u8>) -> Result<()> {
    let admin = cluster.node(1).admin();
    let pushed = admin.put_policy(name, component.into()).await?;
    let digest = pushed.expect(201)?.json()?["digest"].as_str().context("no digest")?.to_owned();
    admin.activate(&digest).await?;
    cluster.settled().await?;
    routed_by(cluster, &digest).await
}

/// Waits until every node routes with this policy, which starts a moment after it applies the activation.
pub async fn routed_by(cluster: &Cluster, digest: &str) -> Result<()> {
    eventually(&format!("policy {digest} to route everywhere"), || async {
        for node in cluster.running() {
            let policy = node.admin().cluster().await?["policy"].clone();
            ensure!(policy["routing"] == digest, "node {}: {policy}", node.id());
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

async fn fallbacks(cluster: &Cluster, id: u64) -> Result<u64> {
    Ok(total(&cluster.node(id).admin().cluster().await?["policy"]["fallbacks"]))
}

/// The native rule's next choice: the node with the fewest streams per slot, and the lowest id on a tie.
async fn native_choice(cluster: &Cluster) -> Result<u64> {
    let nodes = cluster.node(1).admin().nodes().await?;
    let load = |n: &Value| (n["assigned"].as_u64().unwrap_or(0), n["id"].as_u64().unwrap_or(0));
    nodes.iter().map(load).min().map(|(_, id)| id).context("no nodes")
}

/// Cases: WSM-01, WSM-02, WSM-03.
#[test]
fn failed_placement_uses_the_native_rule() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let behaviours = [
            ("loop", Deed::Loop),
            ("recurse", Deed::Recurse),
            ("memory", Deed::Memory),
            ("panic", Deed::Panic),
            ("nobody", Deed::Names(99)),
            ("nonsense", Deed::BadResult),
        ];
        for (index, (name, behaviour)) in behaviours.into_iter().enumerate() {
            activate(&cluster, name, hostile(Entry::Place, behaviour, When::Provoked)?).await?;
            let through = cluster.node(1 + index as u64 % 3);
            // For other names the policy works, and always chooses the first candidate.
            ensure!(
                placed_stream(&cluster, through, &format!("/calm/{name}")).await? == 1,
                "{name} is ignored"
            );
            let mut before = Vec::new();
            for id in cluster.ids() {
                before.push(fallbacks(&cluster, id).await?);
            }
            for number in 0..2 {
                let stream = format!("/boom/{name}/{number}");
                let expected = native_choice(&cluster).await?;
                let owner = placed_stream(&cluster, through, &stream).await?;
                ensure!(owner == expected, "{name}: {owner} instead of {expected}");
            }
            cluster.settled().await.with_context(|| format!("after {name}"))?;
            for (id, before) in cluster.ids().into_iter().zip(before) {
                let after = fallbacks(&cluster, id).await?;
                ensure!(after >= before + 2, "{name}: node {id} counts {after} fallbacks after {before}");
            }
        }
        for node in cluster.nodes() {
            ensure!(node.poll_exit().is_none(), "node {} ended", node.id());
        }
        cluster.kill_all().await?;
        cluster.start_all().await?;
        cluster.settled().await?;
        reads_everywhere(&cluster, "/boom/loop/0", b"first of /boom/loop/0\n").await
    });
}

/// Cases: WSM-01, WSM-02, WSM-03.
#[test]
fn failed_routing_uses_the_native_rule() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        for (name, behaviour) in [
            ("loop", Deed::Loop),
            ("recurse", Deed::Recurse),
            ("memory", Deed::Memory),
            ("panic", Deed::Panic),
            ("nobody", Deed::Names(99)),
            ("nonsense", Deed::BadResult),
        ] {
            activate(&cluster, name, hostile(Entry::Route, behaviour, When::Provoked)?).await?;
            // It misbehaves on node 3.
            let before = fallbacks(&cluster, 3).await?;
            let stream = format!("/routed/{name}");
            placed_stream(&cluster, cluster.node(3), &stream).await?;
            let first = format!("first of {stream}\n");
            reads_everywhere(&cluster, &stream, first.as_bytes()).await?;
            let after = fallbacks(&cluster, 3).await?;
            ensure!(after > before, "{name}: node 3 counts {after} fallbacks after {before}");
        }
        cluster.settled().await.map(|_| ())
    });
}

/// The epoch of each node's session. An eviction ends the session.
async fn epochs(cluster: &Cluster) -> Result<Vec<u64>> {
    let nodes = cluster.node(1).admin().nodes().await?;
    nodes.iter().map(|node| node["epoch"].as_u64().with_context(|| format!("no session: {node}"))).collect()
}

/// Checks that the policy ran out of fuel on node 3 until it was suspended.
async fn expect_suspension(cluster: &Cluster, decision: &str) -> Result<()> {
    for cause in ["fuel", "suspended"] {
        let series = format!("headwater_policy_fallbacks_total{{decision=\"{decision}\",cause=\"{cause}\"}}");
        ensure!(cluster.node(3).admin().metric(&series).await? > 0.0, "{series} is 0");
    }
    Ok(())
}

/// The loops must not delay heartbeats for as long as the default failover waits.
///
/// Cases: WSM-02.
#[test]
fn a_looping_policy_evicts_no_node() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let before = epochs(&cluster).await?;

        // Every node runs each placement, and suspends the policy after 16 failures.
        activate(&cluster, "placing", hostile(Entry::Place, Deed::Loop, When::Provoked)?).await?;
        let streams: Vec<_> = (0..24).map(|number| format!("/boom/{number}")).collect();
        let nodes = cluster.nodes().iter().cycle();
        try_join_all(streams.iter().zip(nodes).map(|(stream, node)| placed_stream(&cluster, node, stream)))
            .await?;
        expect_suspension(&cluster, "placement").await?;

        // Routes loop on node 3, in many requests at once. It suspends the policy after at most 100 failures.
        activate(&cluster, "routing", hostile(Entry::Route, Deed::Loop, When::Provoked)?).await?;
        let urls: Vec<_> = streams.iter().map(|stream| cluster.url(3, stream)).collect();
        for _ in 0..8 {
            try_join_all(urls.iter().map(|url| cluster.client().read_all(url))).await?;
        }
        expect_suspension(&cluster, "route").await?;

        cluster.settled().await?;
        let after = epochs(&cluster).await?;
        ensure!(after == before, "a node was evicted: epochs {after:?} after {before:?}");
        Ok(())
    });
}

/// Otherwise, a restart with another build would have to recompile every policy in the log.
///
/// Cases: WSM-02.
#[test]
fn activation_waits_for_the_previous_snapshot() {
    run(async {
        let cluster =
            headwater_harness::cluster!().slow_eviction().arg("--snapshot-every", "1000000").start().await?;
        let node = cluster.node(2);
        // A placement that waits for compilation can be slow enough to trigger the snapshot early.
        eventually("the default policy to be compiled", || async {
            let policy = &node.admin().cluster().await?["policy"];
            ensure!(policy["name"] == "least-ratio" && policy["routing"] == policy["digest"]);
            Ok(())
        })
        .await?;
        placed_stream(&cluster, node, "/placed").await?;
        node.admin().arm("raft.snapshot.written", "pause").await?;
        activate(&cluster, "rendezvous", prebuilt("rendezvous")?.to_vec()).await?;
        // Upload first: on a busy machine, compilation alone outlasts the timeout below.
        let admin = cluster.node(1).admin();
        admin.put_policy("reserved", prebuilt("reserved")?.to_vec().into()).await?.expect(201)?;
        let mut next = Box::pin(admin.activate("reserved"));
        let early = tokio::time::timeout(Duration::from_secs(2), &mut next).await;
        ensure!(early.is_err(), "activated before node 2 has saved what least-ratio decided");
        // The native rule needs no compilation, so its activation never waits.
        cluster.node(1).admin().activate("native").await?;
        ensure!(next.await.is_err(), "an earlier activation overrode a later one");
        node.admin().arm("raft.snapshot.written", "off").await?;
        cluster.node(1).admin().activate("reserved").await?;
        cluster.settled().await.map(|_| ())
    });
}

/// The policy's own placements also need a snapshot, but replaying them needs no other policy.
///
/// Cases: WSM-02.
#[test]
fn a_slow_policy_does_not_delay_its_rollback() {
    run(async {
        let cluster =
            headwater_harness::cluster!().slow_eviction().arg("--snapshot-every", "1000000").start().await?;
        let (node, admin) = (cluster.node(2), cluster.node(1).admin());
        activate(&cluster, "rendezvous", prebuilt("rendezvous")?.to_vec()).await?;
        node.admin().arm("raft.snapshot.written", "pause").await?;
        node.admin().arm("raft.apply.placement.2", "sleep:1100*1").await?;
        placed_stream(&cluster, cluster.node(1), "/slow").await?;
        ensure!(node.admin().metric("headwater_raft_snapshots_for_policies_total").await? == 1.0);
        admin.rollback().await?;
        // Its placements now belong to a replaced policy.
        let mut next = Box::pin(admin.activate("rendezvous"));
        let early = tokio::time::timeout(Duration::from_secs(2), &mut next).await;
        ensure!(early.is_err(), "activated before node 2 has saved what rendezvous decided");
        node.admin().arm("raft.snapshot.written", "off").await?;
        next.await?;
        cluster.settled().await.map(|_| ())
    });
}
