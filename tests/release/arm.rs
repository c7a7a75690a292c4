//! One node of the ARM64 binary in a cluster with two native ones: `tests/run long arm`.

use anyhow::{Context, Result, ensure};
use headwater_harness::tools::release_binary;
use headwater_harness::{Cluster, eventually, placed_stream, prebuilt, reads_everywhere, run, transfer};
use std::path::PathBuf;

/// The ARM node, which the policy `highest-id` chooses for every stream.
const ARM: u64 = 3;
const POLICY_CALLS: &str = r#"headwater_policy_call_duration_seconds_count{decision="placement"}"#;

/// Activates a policy, places streams through every node, and returns their names and owners.
async fn place_with(cluster: &Cluster, policy: &str) -> Result<Vec<(String, u64)>> {
    let admin = cluster.node(1).admin();
    let pushed = admin.put_policy(policy, prebuilt(policy)?).await?.expect(201)?.json()?;
    let digest = pushed["digest"].as_str().context("no digest")?;
    eventually("the emulated node to compile the policy", || admin.activate(digest)).await?;
    cluster.same_state().await?;
    let mut placed = Vec::new();
    for node in cluster.nodes() {
        let calls = node.admin().metric(POLICY_CALLS).await?;
        for number in 0..4 {
            let stream = format!("/{policy}/{}/{number}", node.id());
            let owner = placed_stream(cluster, node, &stream).await?;
            placed.push((stream, owner));
        }
        ensure!(node.admin().metric(POLICY_CALLS).await? > calls, "node {} did not run {policy}", node.id());
    }
    Ok(placed)
}

async fn verify(cluster: &Cluster, placed: &[(String, u64)]) -> Result<()> {
    for (stream, _) in placed {
        reads_everywhere(cluster, stream, format!("first of {stream}\n").as_bytes()).await?;
    }
    cluster.same_state().await?;
    // Nodes repair differences, so equal digests alone prove too little.
    for node in cluster.running() {
        let differences = node.admin().metric("headwater_raft_state_differences_total").await?;
        ensure!(differences == 0.0, "node {} found {differences} digest differences", node.id());
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn an_arm_node_agrees_with_two_native_nodes() {
    run(async {
        let arm = std::env::var_os("HEADWATER_TEST_ARM_WRAPPER");
        let arm = PathBuf::from(arm.context("no ARM binary: use `tests/run long arm`")?);
        let cluster = headwater_harness::cluster!()
            .each(move |node| node.binary = if node.id == ARM { Some(arm.clone()) } else { release_binary() })
            .slow_eviction()
            .start()
            .await?;
        let mut placed = place_with(&cluster, "highest-id").await?;
        ensure!(placed.iter().all(|(_, owner)| *owner == ARM), "the policy did not decide: {placed:?}");
        placed.extend(place_with(&cluster, "rendezvous").await?);
        verify(&cluster, &placed).await?;

        // Each processor reads the objects that the other wrote.
        for (stream, owner) in &placed {
            transfer(&cluster, stream, if *owner == ARM { 1 } else { ARM }).await?;
        }
        verify(&cluster, &placed).await?;

        cluster.node(ARM).kill().await?;
        cluster.node(ARM).start().await?;
        verify(&cluster, &placed).await
    });
}
