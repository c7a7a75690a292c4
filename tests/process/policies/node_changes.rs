//! What the commands say when the nodes change under an active policy.

use super::outages::{REQUIRE, expect_on};
use anyhow::{Result, ensure};
use headwater_harness::{Cluster, eventually, placed_stream, run};
use serde_json::Value;

/// Three nodes with these labels, and the streams `/de/a`, which requires `land=de`, and `/free`.
async fn start(labels: [&str; 3]) -> Result<Cluster> {
    let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
    for (node, labels) in (1..).zip(labels) {
        expect_on(&cluster, &format!("label {node} {labels}"), 0, &[]).await?;
    }
    std::fs::write(cluster.dir().join("rules.toml"), REQUIRE)?;
    expect_on(&cluster, "policy deploy rules.toml", 0, &[]).await?;
    for stream in ["/de/a", "/free"] {
        placed_stream(&cluster, cluster.node(1), stream).await?;
    }
    Ok(cluster)
}

#[test]
fn a_change_that_strands_streams_warns_and_has_a_dry_run() {
    run(async {
        let cluster = start(["land=fr", "land=de", "land=fr"]).await?;
        let reason = "/de/a: rule \"/de/\" requires land=de";
        for change in
            ["label 2 land=DE", "label 2 --remove land", "slots 2 0", "remove 2", "remove 2 --force"]
        {
            expect_on(&cluster, &format!("{change} --dry-run"), 0, &["would leave 1 of 2", reason]).await?;
        }
        let node = cluster.node(1).admin().node(2).await?;
        ensure!(
            node["labels"]["land"] == "de" && node["slots"] != 0 && node["state"] == "registered",
            "{node}"
        );
        for change in ["label 2 disk=ssd", "slots 2 9", "slots 3 0", "remove 3"] {
            expect_on(&cluster, &format!("{change} --dry-run"), 0, &["would leave 0 of 2"]).await?;
        }
        expect_on(&cluster, "slots 9 1 --dry-run", 1, &["node 9 not found"]).await?;

        let warning = ["warning: ", "will leave 1 of 2", reason];
        for (change, repair) in
            [("label 2 land=DE", "label 2 land=de"), ("slots 2 0", "slots 2 1"), ("drain 2", "undrain 2")]
        {
            let node = expect_on(&cluster, &format!("{change} --json"), 0, &warning).await?;
            assert_eq!(serde_json::from_str::<Value>(&node)?["id"], 2);
            let output = cluster.node(1).try_command(&Vec::from_iter(repair.split(' '))).await?;
            ensure!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        }
        expect_on(&cluster, "remove 2 --force", 0, &warning).await?;
        Ok(())
    });
}

#[test]
fn a_node_that_is_out_of_service_gets_the_same_warnings() {
    run(async {
        let cluster = start(["land=fr", "land=de", "land=fr"]).await?;
        let warning = ["would leave 1 of 2", "/de/a: rule \"/de/\" requires land=de"];
        let expect_warnings = async || {
            for change in ["label 2 land=DE", "label 2 --remove land", "slots 2 0", "drain 2", "remove 2"] {
                expect_on(&cluster, &format!("{change} --dry-run"), 0, &warning).await?;
            }
            expect_on(&cluster, "label 2 disk=ssd --dry-run", 0, &["would leave 0 of 2"]).await
        };

        expect_on(&cluster, "drain 2", 0, &[]).await?;
        expect_warnings().await?;
        expect_on(&cluster, "undrain 2", 0, &[]).await?;

        cluster.node(2).terminate().await?;
        eventually("node 2 has stopped", || async {
            let node = cluster.node(1).admin().node(2).await?;
            ensure!(node["state"] == "evicted", "{node}");
            Ok(())
        })
        .await?;
        expect_warnings().await?;
        expect_on(&cluster, "label 2 land=DE", 0, &["warning: ", "will leave 1 of 2"]).await?;
        Ok(())
    });
}

#[test]
fn a_label_counts_the_open_streams_that_it_forbids() {
    run(async {
        let cluster = start(["land=fr", "land=de", "land=fr"]).await?;
        placed_stream(&cluster, cluster.node(1), "/de/b").await?;
        let no_node = ["would leave 2 open streams", "label a node that the policy permits"];
        expect_on(&cluster, "label 2 land=fr --dry-run", 0, &no_node).await?;

        expect_on(&cluster, "label 3 land=de", 0, &[]).await?;
        let expect_forbidden = async |change: &str, count: u64| {
            let report = expect_on(&cluster, &format!("label {change} --dry-run --json"), 0, &[]).await?;
            let report: Value = serde_json::from_str(&report)?;
            ensure!(report["forbidden"] == count && report["stranded"] == 0, "{change}: {report}");
            Ok(())
        };
        expect_forbidden("2 --remove land", 2).await?;
        expect_forbidden("2 disk=ssd", 0).await?;
        expect_forbidden("3 land=fr", 0).await?;

        let warning = [
            "warning: the new labels of node 2 will leave 2 open streams",
            "run `headwater rebalance` to move",
        ];
        expect_on(&cluster, "label 2 land=fr", 0, &warning).await?;
        // They are forbidden already, so another label is not the cause.
        expect_forbidden("2 disk=ssd", 0).await
    });
}

#[test]
fn doctor_fails_for_a_rule_that_has_shrunk_and_for_a_lost_quorum() {
    run(async {
        let cluster = start(["land=fr", "land=de", "land=de"]).await?;
        expect_on(&cluster, "doctor --survive node", 0, &[]).await?;
        expect_on(&cluster, "doctor --survive zone", 1, &["outage_not_rehearsed", "no node has a zone"])
            .await?;
        for label in ["label 1 zone=a", "label 2 zone=a", "label 3 zone=b"] {
            expect_on(&cluster, label, 0, &[]).await?;
        }
        let quorum = "the loss of zone a would take the quorum";
        let report = expect_on(&cluster, "policy deploy rules.toml --survive zone --dry-run", 0, &[]).await?;
        ensure!(report.lines().next().is_some_and(|verdict| verdict.contains(quorum)), "{report}");
        expect_on(&cluster, "doctor --survive zone --json", 1, &["outage_loses_quorum", quorum]).await?;
        expect_on(&cluster, "doctor --survive node", 0, &[]).await?;

        expect_on(&cluster, "label 3 land=fr", 0, &[]).await?;
        let shrunk = ["outage_strands_streams: the loss of node 2 would leave 1 of 2", "requires land=de"];
        expect_on(&cluster, "doctor --survive node", 1, &shrunk).await?;
        expect_on(&cluster, "doctor", 0, &[]).await?;

        cluster.client().delete(cluster.node(2).url("/de/a")).follow().await?.expect(204)?;
        expect_on(&cluster, "label 2 land=fr", 0, &[]).await?;
        expect_on(&cluster, "doctor --survive node", 1, &["even without an outage", "requires land=de"])
            .await?;
        Ok(())
    });
}

#[test]
fn explain_says_why_a_stream_is_not_on_a_node() {
    run(async {
        let cluster = start(["land=fr", "land=de", "land=de"]).await?;
        let refusal = ["node 1    is refused by the policy", "requires land=de: node 1 does not match"];
        expect_on(&cluster, "explain /de/a --node 1", 0, &refusal).await?;
        expect_on(&cluster, "explain /de/a --node 3", 0, &["node 3    is permitted", "prefers node 2"])
            .await?;
        expect_on(&cluster, "explain /de/a --node 9", 1, &["node 9 not found"]).await?;
        expect_on(&cluster, "slots 3 0", 0, &[]).await?;
        expect_on(&cluster, "drain 3", 0, &[]).await?;
        let excluded = ["\"no-candidate\"", "it is draining and has no slots"];
        expect_on(&cluster, "explain /de/a --node 3 --json", 0, &excluded).await?;
        Ok(())
    });
}
