//! Manual rollback, and automatic rollback of a policy that exceeds its failure limit.

use super::hostile::fallbacks;
use crate::harness::operator::{placed_stream, start};
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use headwater_guest_build::hostile::{Deed, Entry, When, hostile};
use headwater_harness::{eventually, prebuilt};
use serde_json::{Value, json};

#[test]
fn a_failing_policy_is_rolled_back_once() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let admin = cluster.api(1);
        let before = admin.cluster().await?["policy"]["digest"].clone();
        let component = hostile(Entry::Place, Deed::Panic, When::Provoked)?;
        let pushed = admin.put_policy("frail", component.into()).await?.expect(201)?.json()?;
        let frail = pushed["digest"].as_str().context("no digest")?;
        admin.activate(frail).await?;
        // Without a limit, failures cause no rollback.
        for number in 0..6 {
            placed_stream(cluster, 1 + number % 3, &format!("/boom/free/{number}")).await?;
        }
        for id in cluster.running() {
            ensure!(fallbacks(cluster, id).await? >= 6, "node {id} counts no faults");
        }
        admin.rollback().await?;

        admin
            .activate_with(json!({ "digest": "frail", "on_failure": "fallback", "rollback_after": 5 }))
            .await?;
        for number in 0..5 {
            ensure!(admin.cluster().await?["policy"]["digest"] == frail, "rolled back after {number} faults");
            placed_stream(cluster, 1 + number % 3, &format!("/boom/limited/{number}")).await?;
        }
        eventually("the previous policy on all nodes", || async {
            for node in cluster.running() {
                let policy = cluster.api(node).cluster().await?["policy"].clone();
                ensure!(policy["digest"] == before && policy["routing"] == before, "node {node}: {policy}");
            }
            Ok(())
        })
        .await?;
        let list = admin.policies().await?;
        let audit = list["audit"].as_array().context("no audit log")?;
        let rolled_back = audit.iter().filter(|it| it["change"] == "rolled-back");
        // The first rollback was manual.
        let rolled_back: Vec<&Value> = rolled_back.filter(|it| it["faults"].is_u64()).collect();
        ensure!(rolled_back.len() == 1 && rolled_back[0]["digest"] == frail, "{list}");
        ensure!(rolled_back[0]["faults"].as_u64() >= Some(5), "{list}");
        ensure!(list["previous"] != frail, "a rollback would bring it back: {list}");
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn each_rollback_goes_one_step_further_back() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let admin = cluster.api(1);
        let first = admin.cluster().await?["policy"]["digest"].clone();
        let mut digests = Vec::new();
        for name in ["rendezvous", "highest-id"] {
            let pushed = admin.put_policy(name, prebuilt(name)?).await?.expect(201)?.json()?;
            let digest = pushed["digest"].as_str().context("no digest")?.to_owned();
            admin.activate(&digest).await?;
            digests.push(digest);
        }
        // A node that restores its state from a snapshot or the log also has the rollback history.
        cluster.kill(2);
        cluster.restart(2).await?;
        let native = "0".repeat(64);
        let way: [(u64, Value); 3] = [(2, digests[0].as_str().into()), (3, first), (1, native.into())];
        for (through, expected) in way {
            let response = cluster.api(through).rollback().await?;
            ensure!(response["digest"] == expected, "{response} instead of {expected}");
        }
        admin.post("/admin/policies/rollback", &json!({})).await?.expect(409)?;
        cluster.assert_converged().await;
        Ok(())
    });
}
