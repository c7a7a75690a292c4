//! A different policy is pushed and activated in a running cluster. New placements follow it on every node, no
//! stream moves, no process restarts, and the policy survives restarts.

use crate::cores::run;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_guest_build::hostile::{Deed, Entry, When, component, module, world};
use headwater_harness::{Cluster, eventually, prebuilt};
use serde_json::Value;
use std::collections::BTreeMap;

/// Places `count` streams through the nodes in turn, and returns their owners.
async fn place(cluster: &Cluster, prefix: &str, count: u64) -> Result<BTreeMap<String, u64>> {
    let mut owners = BTreeMap::new();
    for number in 0..count {
        let stream = format!("{prefix}/{number}");
        let through = cluster.node(1 + number % 3);
        cluster.client().create(through.url(&stream)).await?;
        cluster.client().append(through.url(&stream), "x").await?;
        let owner = cluster.owner(&stream).await?.context("no owner after an append")?;
        owners.insert(stream, owner);
    }
    Ok(owners)
}

async fn unmoved(cluster: &Cluster, owners: &BTreeMap<String, u64>) -> Result<()> {
    for (stream, owner) in owners {
        let now = cluster.owner(stream).await?;
        ensure!(now == Some(*owner), "{stream} moved from {owner} to {now:?}");
    }
    Ok(())
}

async fn active(cluster: &Cluster, id: u64) -> Result<Value> {
    Ok(cluster.node(id).admin().cluster().await?["policy"].clone())
}

async fn active_everywhere(cluster: &Cluster, digest: &str) -> Result<()> {
    eventually(&format!("policy {digest} on all nodes"), || async {
        for node in cluster.running() {
            let policy = active(cluster, node.id()).await?;
            ensure!(policy["digest"] == digest, "node {} runs {policy}", node.id());
        }
        Ok(())
    })
    .await
}

#[test]
fn a_policy_is_swapped_without_a_restart() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let epochs: Vec<Value> =
            cluster.node(1).admin().nodes().await?.iter().map(|n| n["epoch"].clone()).collect();
        let built_in = active(&cluster, 1).await?["digest"].as_str().context("no digest")?.to_owned();

        let first = place(&cluster, "/swap/first", 9).await?;
        for id in 1..=3 {
            ensure!(first.values().filter(|o| **o == id).count() == 3, "the built-in rule gave {first:?}");
        }

        let pushed = cluster.node(2).admin().put_policy("highest-id", prebuilt("highest-id")?).await?;
        let digest = pushed.expect(201)?.json()?["digest"].as_str().context("no digest")?.to_owned();
        // Pushing does not activate.
        ensure!(active(&cluster, 2).await?["digest"] == built_in.as_str());
        let response = cluster.node(3).admin().activate(&digest).await?;
        ensure!(response["digest"] == digest.as_str(), "{response}");
        ensure!(
            active(&cluster, 3).await?["digest"] == digest.as_str(),
            "not active on the node that activated it"
        );
        active_everywhere(&cluster, &digest).await?;

        let second = place(&cluster, "/swap/second", 9).await?;
        ensure!(second.values().all(|owner| *owner == 3), "the new rule gave {second:?}");
        unmoved(&cluster, &first).await?;
        let now: Vec<Value> =
            cluster.node(1).admin().nodes().await?.iter().map(|n| n["epoch"].clone()).collect();
        ensure!(now == epochs, "a process was restarted");

        // The policy survives a restart of every node.
        cluster.kill_all().await?;
        cluster.start_all().await?;
        active_everywhere(&cluster, &digest).await?;
        let third = place(&cluster, "/swap/third", 3).await?;
        ensure!(third.values().all(|owner| *owner == 3), "after the restart it gave {third:?}");
        unmoved(&cluster, &second).await?;

        let response = cluster.node(1).admin().rollback().await?;
        ensure!(response["digest"] == built_in.as_str(), "{response}");
        active_everywhere(&cluster, &built_in).await?;
        let fourth = place(&cluster, "/swap/fourth", 6).await?;
        ensure!(fourth.values().all(|owner| *owner != 3), "after the rollback it gave {fourth:?}");
        unmoved(&cluster, &third).await?;

        cluster.kill_all().await?;
        cluster.start_all().await?;
        active_everywhere(&cluster, &built_in).await?;
        unmoved(&cluster, &fourth).await?;
        cluster.settled().await?;
        Ok(())
    });
}

#[test]
fn invalid_policies_are_rejected_with_a_reason() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let admin = cluster.node(1).admin();
        for (name, bytes) in [("text", "not a component"), ("module", "\0asm\u{1}\0\0\0")] {
            let response = admin.put_policy(name, Bytes::from(bytes)).await?.expect(422)?;
            ensure!(response.header("content-type") == Some("application/problem+json"), "{response:?}");
            ensure!(!response.json()?["detail"].is_null(), "{}", response.describe());
        }
        // The audit log records the time and the reason.
        let list = admin.policies().await?;
        let audit = list["audit"].as_array().context("no audit log")?;
        let refused: Vec<_> = audit.iter().filter(|change| change["change"] == "refused").collect();
        ensure!(refused.len() == 2 && refused[0]["name"] == "text", "{list}");
        ensure!(refused.iter().all(|change| change["why"].is_string()), "{list}");
        ensure!(audit.iter().all(|change| change["at_ms"].as_u64() > Some(1_700_000_000_000)), "{list}");
        let clock = world()?.replace("world policy {", "world policy {\n  import now: func() -> u64;");
        let curious = module(Entry::Place, Deed::NoAnswer, When::Always).replacen(
            "(module",
            "(module (import \"$root\" \"now\" (func $now (result i64)))",
            1,
        );
        let refused = admin.put_policy("curious", component(&clock, &curious)?.into()).await?.expect(422)?;
        ensure!(refused.text().contains("imports: now"), "{}", refused.describe());
        let nine_megabytes = Bytes::from(vec![0; 9 << 20]);
        admin.put_policy("large", nine_megabytes).await?.expect(413)?;
        // The built-in policy's name is reserved, because a rollback relies on it.
        admin.put_policy("least-ratio", prebuilt("highest-id")?).await?.expect(409)?;
        // A request from a web page in a local browser is rejected.
        let url = format!("{}/admin/policies/activate", admin.base());
        let forged = cluster.client().post(url).header("origin", "http://page.example");
        forged.body(r#"{"digest":"native"}"#).send().await?.expect(401)?;
        // The CLI sends the whole name, even if it contains a URL delimiter.
        let file = format!("{}/guest/prebuilt/highest-id.wasm", env!("CARGO_MANIFEST_DIR"));
        for name in ["text?x", "text#x", "text/x", "te xt", ".."] {
            let pushed = cluster.node(1).try_command(&["policy", "push", &file, "--name", name]).await?;
            ensure!(pushed.status.code() == Some(1), "{name}: {pushed:?}");
        }
        let list = admin.policies().await?;
        ensure!(list["policies"].as_array().is_some_and(|p| p.len() == 1), "{list}");
        Ok(())
    });
}

#[test]
fn a_failed_compilation_is_retried() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let busy = cluster.node(2).admin();
        busy.arm("policy.compile", "error*1").await?;
        let pushed = cluster.node(1).admin().put_policy("highest-id", prebuilt("highest-id")?).await?;
        let digest = pushed.expect(201)?.json()?["digest"].clone();
        eventually("a failed compilation", || async {
            ensure!(cluster.node(2).log().contains("fail point policy.compile"), "not yet");
            Ok(())
        })
        .await?;
        // An activation waits until all nodes have compiled the policy.
        let activate = serde_json::json!({ "digest": digest });
        cluster.node(3).admin().post("/admin/policies/activate", &activate).await?.expect(200)?;
        Ok(())
    });
}
