//! A shadow policy evaluates live decisions. Its results are counted and compared, but have no effect.

use super::hostile::fallbacks;
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_guest_build::hostile::{Deed, Entry, When, hostile};
use headwater_harness::{eventually, prebuilt};
use serde_json::{Value, json};

/// Pushes a policy and waits until every node runs it as the shadow.
async fn begin(cluster: &Cluster, name: &str, component: impl Into<bytes::Bytes>) -> Result<String> {
    let admin = cluster.api(1);
    let pushed = admin.put_policy(name, component.into()).await?.expect(201)?.json()?;
    let digest = pushed["digest"].as_str().context("no digest")?.to_owned();
    admin.post("/admin/policies/shadow", &json!({ "digest": name })).await?.expect(200)?;
    eventually("all nodes to run the shadow", || async {
        let found = findings(cluster).await?;
        ensure!(found["digest"] == digest.as_str() && found["nodes"] == json!([1, 2, 3]), "{found}");
        Ok(())
    })
    .await?;
    Ok(digest)
}

async fn findings(cluster: &Cluster) -> Result<Value> {
    cluster.api(2).get("/admin/policies/shadow").await?.expect(200)?.json()
}

async fn evaluated(cluster: &Cluster, placements: u64) -> Result<Value> {
    eventually(&format!("{placements} placements to be evaluated"), || async {
        let found = findings(cluster).await?;
        ensure!(found["placements"]["judged"] == placements, "{found}");
        Ok(found)
    })
    .await
}

#[test]
fn a_shadow_is_compared_but_has_no_effect() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        begin(cluster, "highest-id", prebuilt("highest-id")?).await?;
        let mut owners = [0; 3];
        for number in 0..9 {
            let through = 1 + number % 3;
            let owner = placed_stream(cluster, through, &format!("/shadowed/{number}")).await?;
            owners[usize::try_from(owner)? - 1] += 1;
        }
        ensure!(owners == [3; 3], "the shadow affected placement: {owners:?}");
        let found = evaluated(cluster, 9).await?;
        let placements = &found["placements"];
        ensure!(placements["agreed"] == 3, "{found}");
        ensure!(placements["differed"]["other-node"]["count"] == 6, "{found}");
        let example = &placements["differed"]["other-node"]["examples"][0];
        ensure!(example["candidate"] == "node 3" && example["decided"] != "node 3", "{found}");
        // Both send requests to the owner.
        let routes = &found["routes"];
        ensure!(routes["judged"].as_u64() >= Some(9) && routes["agreed"] == routes["judged"], "{found}");
        let stdout = cluster.command(1, &["policy", "shadow"]).await?;
        ensure!(stdout.contains("placements: 9 evaluated, 3 matched"), "{stdout}");
        let metric = cluster.api(1).metric("headwater_policy_shadow_judged_total").await?;
        ensure!(metric > 0.0, "the metric is zero");
        cluster.assert_converged().await;

        // A faulty shadow is reported and affects nothing else.
        begin(cluster, "loop", hostile(Entry::Place, Deed::Loop, When::Provoked)?).await?;
        for number in 0..3 {
            placed_stream(cluster, 1 + number, &format!("/boom/{number}")).await?;
        }
        let found = evaluated(cluster, 3).await?;
        ensure!(found["placements"]["differed"]["fuel"]["count"] == 3, "{found}");
        for id in cluster.running() {
            ensure!(
                fallbacks(cluster, id).await? == 0,
                "the shadow's faults were counted as the active one's"
            );
        }

        cluster.command(3, &["policy", "shadow", "--stop"]).await?;
        eventually("the shadow to stop on node 2", || async {
            let found = findings(cluster).await?;
            ensure!(found["digest"].is_null(), "{found}");
            Ok(())
        })
        .await?;
        let list = cluster.api(3).policies().await?;
        let audit = list["audit"].as_array().context("no audit log")?;
        ensure!(audit.last().is_some_and(|last| last["change"] == "shadow-ended"), "{list}");
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn the_command_waits_for_a_slow_compilation() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        cluster.fail_point(2, "policy.compile", "error");
        cluster.command(1, &["policy", "push", "builtin:highest-id", "--name", "slow"]).await?;

        let compilation = async {
            sleep_ms(45_000).await;
            cluster.fail_point(2, "policy.compile", "off");
        };
        let texts = ["waiting for node 2 to compile the policy", "slow is the shadow policy"];
        let (shadowed, ()) =
            tokio::join!(expect_on(cluster, 1, "policy shadow slow", 0, &texts), compilation);
        shadowed.map(drop)
    });
}
