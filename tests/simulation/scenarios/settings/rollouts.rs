//! Labels and a policy that change together.

use super::{apply, apply_nothing, export, recorded, requiring};
use crate::harness::Cluster;
use crate::harness::operator::{placed_stream, start};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};

/// Applies a file, and returns its changes of nodes and its activation, in order.
async fn steps(cluster: &Cluster, file: &str) -> Result<Vec<String>> {
    let earlier = recorded(cluster).await?.len();
    apply(cluster, file, "--prune", 0, &["rehearsal passed"]).await?;
    apply(cluster, file, "--prune --dry-run", 0, &[]).await?;

    let requests = recorded(cluster).await?;
    let steps =
        requests[earlier..].iter().filter_map(|request| match Vec::from_iter(request.split(' '))[..] {
            ["setNode", node, ..] => Some(node.to_owned()),
            ["activatePolicy", ..] => Some("policy".to_owned()),
            _ => None,
        });
    Ok(steps.collect())
}

#[test]
fn a_label_is_added_required_renamed_and_moved() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let added = format!("nodes.2.labels.land = 'de'\n{}", requiring("land = 'de'"));
        assert_eq!(steps(cluster, &added).await?, ["2", "policy"]);
        ensure!(placed_stream(cluster, 1, "/a/1").await? == 2);

        let renamed = format!("nodes.2.labels.country = 'de'\n{}", requiring("country = 'de'"));
        assert_eq!(steps(cluster, &renamed).await?, ["2", "policy", "2"]);
        ensure!(!export(cluster).await?.contains("land"));

        // Node 2 must keep its value until node 3 has it.
        apply(cluster, "nodes.3.labels.country = 'fr'", "", 0, &[]).await?;
        let moved = "nodes.2.labels.country = 'fr'\nnodes.3.labels.country = 'de'";
        assert_eq!(steps(cluster, moved).await?, ["3", "2"]);
        ensure!(placed_stream(cluster, 1, "/a/2").await? == 3);
        Ok(())
    });
}

#[test]
fn a_value_changes_before_the_policy_that_requires_it() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        apply(cluster, "nodes.2.labels.tier = 'silver'", "", 0, &[]).await?;
        let file = format!("nodes.2.labels.tier = 'gold'\n{}", requiring("tier = 'gold'"));
        assert_eq!(steps(cluster, &file).await?, ["2", "policy"]);
        Ok(())
    });
}

#[test]
fn a_file_that_strands_streams_or_lifts_a_rule_is_refused() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let nodes =
            |one: &str, two: &str| format!("nodes.1.labels.land = '{one}'\nnodes.2.labels.land = '{two}'\n");
        apply(cluster, nodes("fr", "de") + &requiring("land = 'de'"), "", 0, &[]).await?;
        placed_stream(cluster, 1, "/a/1").await?;

        let lifts = nodes("fr", "de") + &requiring("land = 'fr'");
        for (file, texts) in [
            (nodes("fr", "dd"), ["would refuse", "correct the labels"]),
            (lifts.clone(), ["permits node 1", "--allow-looser"]),
            // The label and the rule would have to change at the same moment.
            (nodes("fr", "DE") + &requiring("land = 'DE'"), ["it would have no node", "Split the file"]),
            // Some node always has the label, but for a while it would be the wrong one.
            (nodes("de", "fr") + &requiring("land = 'fr'"), ["between two changes", "Split the file"]),
        ] {
            for flags in ["", "--dry-run"] {
                apply_nothing(cluster, &file, flags, 1, &texts).await?;
            }
        }

        // As the refusal says.
        let first = format!("nodes.2.labels.next = 'DE'\n{}", requiring("next = 'DE'"));
        apply(cluster, first, "", 0, &[]).await?;
        apply(cluster, nodes("fr", "DE") + &requiring("land = 'DE'"), "--prune", 0, &[]).await?;

        apply(cluster, lifts, "--allow-looser", 0, &["warning: the policy permits node 1"]).await?;
        Ok(())
    });
}

#[test]
fn no_step_permits_a_node_that_both_files_forbid() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        apply(
            cluster,
            format!("nodes.2.labels = {{ a = 'x', b = 'x' }}\n{}", requiring("a = 'x'")),
            "",
            0,
            &[],
        )
        .await?;
        placed_stream(cluster, 1, "/a/1").await?;

        // Under the old rule, the new label would open node 1.
        let file = format!("nodes.1.labels.a = 'x'\n{}", requiring("b = 'x'"));
        assert_eq!(steps(cluster, &file).await?, ["policy", "1"]);
        Ok(())
    });
}
