//! Labels and a policy that change together.

use super::{DIFFERS, apply, apply_nothing, export, recorded, requiring};
use crate::harness::Cluster;
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};

/// Applies a file, and checks that one request has changed the nodes and the policy.
async fn apply_in_one_step(cluster: &Cluster, file: &str, flags: &str) -> Result<()> {
    let earlier = recorded(cluster).await?.len();
    apply(cluster, file, flags, 0, &["rehearsal passed"]).await?;
    apply(cluster, file, "--prune --dry-run", 0, &[]).await?;

    let requests = recorded(cluster).await?.split_off(earlier);
    let count = |words| requests.iter().filter(|request| request.contains(words)).count();
    ensure!(count("activated policy") == 1 && count("changed node") == 0, "{requests:?}");
    Ok(())
}

fn lands(one: &str, two: &str) -> String {
    format!("nodes.1.labels.land = '{one}'\nnodes.2.labels.land = '{two}'\n")
}

#[test]
fn moving_a_rule_from_one_label_to_another_takes_one_file() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let files = [
            format!("nodes.2.labels.country = 'de'\n{}", requiring("country = 'de'")),
            // Another key, another value, and then two nodes that swap their values.
            lands("fr", "de") + &requiring("land = 'de'"),
            lands("fr", "DE") + &requiring("land = 'DE'"),
            lands("DE", "fr") + &requiring("land = 'fr'"),
        ];
        for (number, file) in files.iter().enumerate() {
            apply_in_one_step(cluster, file, "--prune").await?;
            assert_eq!(placed_stream(cluster, 1, &format!("/a/{number}")).await?, 2);
        }
        ensure!(!export(cluster).await?.contains("country"));
        Ok(())
    });
}

#[test]
fn a_file_that_strands_streams_or_lifts_a_rule_needs_its_flag() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        apply(cluster, lands("fr", "de") + &requiring("land = 'de'"), "", 0, &[]).await?;
        placed_stream(cluster, 1, "/a/1").await?;

        let strands = lands("fr", "dd");
        let overwrites = lands("de", "de");
        for (file, texts) in [
            (strands.clone(), ["would refuse", "--force"]),
            (lands("fr", "de") + &requiring("land = 'fr'"), ["permits node 1", "--allow-looser"]),
            (overwrites.clone(), ["permits node 1", "--allow-looser"]),
        ] {
            for flags in ["", "--dry-run"] {
                apply_nothing(cluster, &file, flags, 1, &texts).await?;
            }
        }
        apply_nothing(cluster, &strands, "--allow-looser", 1, &["would refuse"]).await?;

        // A pool can grow.
        apply(cluster, "nodes.3.labels.land = 'de'", "", 0, &[]).await?;
        apply(cluster, overwrites, "--allow-looser", 0, &["permits node 1"]).await?;
        apply(cluster, requiring("land = 'nowhere'"), "--force", 0, &["rehearsal failed", "applied"]).await?;
        ensure!(export(cluster).await?.contains("nowhere"));
        Ok(())
    });
}

#[test]
fn before_version_23_only_a_step_of_several_changes_is_refused() {
    scenario(async |cluster| {
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        start(cluster, 2).await?;

        let label = "nodes.2.labels.land = 'de'\nquotas.'/a/'.streams = 9\nrebalance.budget = 7\n";
        let both = format!("{label}{}", requiring("land = 'de'"));
        for flags in ["", "--dry-run", "--force"] {
            apply_nothing(cluster, &both, flags, 1, &["upgrade finalize"]).await?;
        }
        apply(cluster, label, "", 0, &["applied 3 changes"]).await?;
        apply(cluster, &both, "", 0, &["applied 1 change"]).await?;
        Ok(())
    });
}

#[test]
fn force_bans_a_prefix_that_is_in_use() {
    const BAN: &str = "[policy]\npath = 'builtin:rules'\n\
        config = \"route = [{ prefix = '/a/', action = 'reject', reason = 'banned' }]\"";
    scenario(async |cluster| {
        start(cluster, 1).await?;
        placed_stream(cluster, 1, "/a/1").await?;

        apply_nothing(cluster, BAN, "", 1, &["would reject", "--force"]).await?;
        apply(cluster, BAN, "--force", 0, &[]).await?;
        ensure!(placed_stream(cluster, 1, "/a/2").await.is_err());
        Ok(())
    });
}

#[test]
fn the_plan_says_how_many_streams_will_move() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        apply(cluster, lands("de", "fr") + &requiring("land = 'de'"), "", 0, &[]).await?;
        for number in 0..3 {
            placed_stream(cluster, 1, &format!("/a/{number}")).await?;
        }

        let flags = "--allow-looser --dry-run";
        apply_nothing(cluster, lands("fr", "de"), flags, DIFFERS, &["3 streams will move"]).await?;
        Ok(())
    });
}

#[test]
fn fallback_is_never_implied() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for line in ["policy list", "policy activate native"] {
            expect_on(cluster, 1, line, 0, &[]).await?;
            let exported = export(cluster).await?;
            ensure!(!exported.contains("on-failure"), "{exported}");

            // Release 0.2.0 exported the key.
            let earlier = exported.replace("[policy]\n", "[policy]\non-failure = \"fallback\"\n");
            for file in [exported, earlier] {
                apply_nothing(cluster, file, "--prune --dry-run", 0, &[]).await?;
            }
        }

        let rules = "[policy]\npath = 'builtin:rules'\n";
        for mode in ["", "on-failure = 'refuse'"] {
            let file = format!("{rules}rollback-after = 3\n{mode}");
            for flags in ["", "--dry-run", "--force"] {
                apply_nothing(cluster, &file, flags, 1, &["line 1: ", "fallback"]).await?;
            }
        }
        apply(cluster, rules, "", 0, &[r#"on-failure "fallback" -> "refuse""#]).await?;
        Ok(())
    });
}

#[test]
fn a_listed_node_that_is_replaced_fails_the_check_while_streams_need_it() {
    scenario(async |cluster| {
        start(cluster, 4).await?;
        let file = format!("[nodes]\n1 = {{}}\n2 = {{}}\n3.labels.land = 'de'\n{}", requiring("land = 'de'"));
        apply(cluster, &file, "", 0, &["left alone: node 4"]).await?;
        placed_stream(cluster, 1, "/a/1").await?;

        cluster.stop(3).await;
        let stranded = ["node 3 is not running", "permits no other", "does not list node 4"];
        for flags in ["", "--dry-run", "--prune --dry-run"] {
            apply_nothing(cluster, &file, flags, 1, &stranded).await?;
        }

        let repaired = file.replace("[nodes]\n", "[nodes]\n4.labels.land = 'de'\n");
        apply(cluster, repaired, "", 0, &["line 5: node 3 is not running"]).await?;
        assert_eq!(placed_stream(cluster, 1, "/a/2").await?, 4);
        Ok(())
    });
}
