//! What the commands say when the nodes change under an active policy.

use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use serde_json::Value;

pub(super) const REQUIRE: &str = "[[place]]\nprefix = '/de/'\nrequire.land = 'de'\n";

/// Three nodes with these labels, and the streams `/de/a`, which requires `land=de`, and `/free`.
async fn start_labelled(cluster: &mut Cluster, labels: [&str; 3]) -> Result<()> {
    start(cluster, 3).await?;
    for (node, labels) in (1..).zip(labels) {
        expect_on(cluster, 1, &format!("label {node} {labels}"), 0, &[]).await?;
    }
    cluster.write_operator_file("rules.toml", REQUIRE)?;
    expect_on(cluster, 1, "policy deploy rules.toml", 0, &[]).await?;
    for stream in ["/de/a", "/free"] {
        placed_stream(cluster, 1, stream).await?;
    }
    Ok(())
}

#[test]
fn a_change_that_strands_streams_warns_and_has_a_dry_run() {
    scenario(async |cluster| {
        start_labelled(cluster, ["land=fr", "land=de", "land=fr"]).await?;
        let reason = "/de/a: rule \"/de/\" requires land=de";
        for change in
            ["label 2 land=DE", "label 2 --remove land", "slots 2 0", "remove 2", "remove 2 --force"]
        {
            expect_on(cluster, 1, &format!("{change} --dry-run"), 0, &["would leave 1 of 2", reason]).await?;
        }
        let node = cluster.api(1).node(2).await?;
        ensure!(
            node["labels"]["land"] == "de" && node["slots"] != 0 && node["state"] == "registered",
            "{node}"
        );
        for change in ["label 2 disk=ssd", "slots 2 9", "slots 3 0", "remove 3"] {
            expect_on(cluster, 1, &format!("{change} --dry-run"), 0, &["would leave 0 of 2"]).await?;
        }
        expect_on(cluster, 1, "slots 9 1 --dry-run", 1, &["node 9 not found"]).await?;

        let warning = ["warning: ", "will leave 1 of 2", reason];
        for (change, repair) in
            [("label 2 land=DE", "label 2 land=de"), ("slots 2 0", "slots 2 1"), ("drain 2", "undrain 2")]
        {
            let node = expect_on(cluster, 1, &format!("{change} --json"), 0, &warning).await?.stdout;
            assert_eq!(serde_json::from_str::<Value>(&node)?["id"], 2);
            let output = cluster.try_command(1, &Vec::from_iter(repair.split(' '))).await?;
            ensure!(output.code == 0 && output.stderr.is_empty(), "{output:?}");
        }
        expect_on(cluster, 1, "remove 2 --force", 0, &warning).await?;
        Ok(())
    });
}

#[test]
fn a_node_that_is_out_of_service_gets_the_same_warnings() {
    scenario(async |cluster| {
        start_labelled(cluster, ["land=fr", "land=de", "land=fr"]).await?;
        let warning = ["would leave 1 of 2", "/de/a: rule \"/de/\" requires land=de"];
        let expect_warnings = async |cluster: &Cluster| {
            for change in ["label 2 land=DE", "label 2 --remove land", "slots 2 0", "drain 2", "remove 2"] {
                expect_on(cluster, 1, &format!("{change} --dry-run"), 0, &warning).await?;
            }
            expect_on(cluster, 1, "label 2 disk=ssd --dry-run", 0, &["would leave 0 of 2"]).await
        };

        expect_on(cluster, 1, "drain 2", 0, &[]).await?;
        expect_warnings(cluster).await?;
        expect_on(cluster, 1, "undrain 2", 0, &[]).await?;

        cluster.stop(2).await;
        eventually("node 2 has stopped", || async {
            let node = cluster.api(1).node(2).await?;
            ensure!(node["state"] == "evicted", "{node}");
            Ok(())
        })
        .await?;
        expect_warnings(cluster).await?;
        expect_on(cluster, 1, "label 2 land=DE", 0, &["warning: ", "will leave 1 of 2"]).await?;
        Ok(())
    });
}

#[test]
fn a_label_counts_the_open_streams_that_it_forbids() {
    scenario(async |cluster| {
        start_labelled(cluster, ["land=fr", "land=de", "land=fr"]).await?;
        placed_stream(cluster, 1, "/de/b").await?;
        let no_node = ["2 streams will stay on a forbidden node, because no other is permitted"];
        expect_on(cluster, 1, "label 2 land=fr --dry-run", 0, &no_node).await?;

        expect_on(cluster, 1, "label 3 land=de", 0, &[]).await?;
        let expect_forbidden = async |change: &str, count: u64| -> Result<()> {
            let report = expect_on(cluster, 1, &format!("label {change} --dry-run --json"), 0, &[]).await?;
            let report: Value = serde_json::from_str(&report.stdout)?;
            ensure!(report["forbidden"] == count && report["stranded"] == 0, "{change}: {report}");
            Ok(())
        };
        expect_forbidden("2 --remove land", 2).await?;
        expect_forbidden("2 disk=ssd", 0).await?;
        expect_forbidden("3 land=fr", 0).await?;

        expect_on(
            cluster,
            1,
            "label 2 land=fr",
            0,
            &["2 streams will move off nodes that the change forbids"],
        )
        .await?;
        // They are forbidden already, so another label is not the cause.
        expect_forbidden("2 disk=ssd", 0).await
    });
}

#[test]
fn doctor_fails_for_a_rule_that_has_shrunk_and_for_a_lost_quorum() {
    scenario(async |cluster| {
        start_labelled(cluster, ["land=fr", "land=de", "land=de"]).await?;
        expect_on(cluster, 1, "doctor --survive node", 0, &[]).await?;
        expect_on(cluster, 1, "doctor --survive zone", 1, &["outage_not_rehearsed", "no node has a zone"])
            .await?;
        for label in ["label 1 zone=a", "label 2 zone=a", "label 3 zone=b"] {
            expect_on(cluster, 1, label, 0, &[]).await?;
        }
        let quorum = "the loss of zone a would take the quorum";
        let report =
            expect_on(cluster, 1, "policy deploy rules.toml --survive zone --dry-run", 0, &[]).await?;
        let report = report.stdout;
        ensure!(report.lines().next().is_some_and(|verdict| verdict.contains(quorum)), "{report}");
        expect_on(cluster, 1, "doctor --survive zone --json", 1, &["outage_loses_quorum", quorum]).await?;
        expect_on(cluster, 1, "doctor --survive node", 0, &[]).await?;

        expect_on(cluster, 1, "label 3 land=fr", 0, &[]).await?;
        let shrunk = ["outage_strands_streams: the loss of node 2 would leave 1 of 2", "requires land=de"];
        expect_on(cluster, 1, "doctor --survive node", 1, &shrunk).await?;
        expect_on(cluster, 1, "doctor", 0, &[]).await?;

        cluster.client().delete(url(2, "/de/a")).follow().await?.expect(204)?;
        expect_on(cluster, 1, "label 2 land=fr", 0, &[]).await?;
        expect_on(cluster, 1, "doctor --survive node", 1, &["even without an outage", "requires land=de"])
            .await?;
        Ok(())
    });
}

#[test]
fn explain_says_why_a_stream_is_not_on_a_node() {
    scenario(async |cluster| {
        start_labelled(cluster, ["land=fr", "land=de", "land=de"]).await?;
        let refusal = ["node 1    is refused by the policy", "requires land=de: node 1 does not match"];
        expect_on(cluster, 1, "explain /de/a --node 1", 0, &refusal).await?;
        expect_on(cluster, 1, "explain /de/a --node 3", 0, &["node 3    is permitted", "prefers node 2"])
            .await?;
        expect_on(cluster, 1, "explain /de/a --node 9", 1, &["node 9 not found"]).await?;
        expect_on(cluster, 1, "slots 3 0", 0, &[]).await?;
        expect_on(cluster, 1, "drain 3", 0, &[]).await?;
        let excluded = ["\"no-candidate\"", "it is draining and has no slots"];
        expect_on(cluster, 1, "explain /de/a --node 3 --json", 0, &excluded).await?;
        Ok(())
    });
}
