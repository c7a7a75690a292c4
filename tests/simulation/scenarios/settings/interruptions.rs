//! Large files, and runs that do not reach their end.

use super::{FILE, apply, apply_nothing, export, recorded_after, requiring};
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, NODES, Wal, next, sleep_ms, until};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tokio::time::Instant;

fn quotas(count: usize) -> String {
    let lines = (0..count).map(|number| format!("'/tenants/{number}/' = {{ streams = {number} }}\n"));
    format!("[quotas]\n{}", String::from_iter(lines))
}

fn count_quotas(cluster: &Cluster, node: u64) -> usize {
    cluster.parts(node).metadata.view().quotas().count()
}

async fn start_on_a_bucket(cluster: &mut Cluster) -> Result<()> {
    start(cluster, 3).await?;
    cluster.set_peer_latency(1);
    cluster.store_links.values().for_each(|link| link.send_modify(|link| link.is_realistic = true));
    Ok(())
}

#[test]
fn ten_thousand_quotas_are_set_and_removed_within_a_minute_each() {
    scenario_on(Wal::Objects, async |cluster| {
        start_on_a_bucket(cluster).await?;
        for count in [10_000, 0] {
            let start = Instant::now();
            apply(cluster, quotas(count), "--prune", 0, &["applying: ", " of 10000 changes"]).await?;

            println!("from {} to {count} quotas in {:?}", 10_000 - count, start.elapsed());
            ensure!(start.elapsed() < Duration::from_secs(60) && count_quotas(cluster, 1) == count);
        }
        Ok(())
    });
}

#[test]
fn a_file_that_would_pass_the_limit_on_prefixes_changes_nothing() {
    let defaults = |parent: &str, count| {
        let lines = (0..count).map(|number| format!("'/{parent}/{number}/' = {{ ttl = '1d' }}\n"));
        format!("[defaults]\n{}", String::from_iter(lines))
    };
    scenario(async |cluster| {
        start(cluster, 1).await?;
        apply(cluster, defaults("old", 6000), "", 0, &[]).await?;

        for (file, cause) in [
            (defaults("new", 6000), "12000 prefixes would have defaults"),
            (quotas(100_001), "100001 prefixes would have quotas"),
        ] {
            let file = format!("nodes.1.slots = 2\n{file}");
            for flags in ["--prune", "--prune --dry-run"] {
                apply_nothing(cluster, &file, flags, 1, &["no setting was changed", cause]).await?;
            }
        }

        // As the refusal says.
        apply(cluster, defaults("new", 4000), "--prune", 0, &["applied 10000 changes"]).await?;
        Ok(())
    });
}

#[test]
fn a_change_by_somebody_else_during_the_run_fails_it() {
    scenario_on(Wal::Objects, async |cluster| {
        start_on_a_bucket(cluster).await?;
        let file = format!("erasure.deadline = '1d'\n{}", quotas(2000));
        let interfere = async {
            until(|| count_quotas(cluster, 1) > 0).await;
            expect_on(cluster, 2, "erasure --deadline 7d", 0, &[]).await
        };
        tokio::try_join!(biased; apply(cluster, &file, "", 1, &["differs from the file in erasure"]), interfere)?;
        Ok(())
    });
}

#[test]
fn a_command_that_is_killed_at_any_step_is_completed_by_the_next() {
    scenario_on(Wal::Objects, async |cluster| {
        start_on_a_bucket(cluster).await?;
        let file = |key: &str| {
            let nodes = format!("nodes.2.labels.{key} = 'x'\nnodes.3.labels.{key} = 'x'\n");
            format!("{nodes}{}{}", requiring(&format!("{key} = 'x'")), quotas(200).replace("tenants", key))
        };
        apply(cluster, file("first"), "--prune", 0, &[]).await?;

        // The labels with the policy, and then the quotas.
        for steps in 1..=3 {
            let file = file(&format!("key{steps}"));
            let (last, _) = recorded_after(cluster, 0).await?.pop().context("no record")?;
            let reached = async {
                while recorded_after(cluster, last).await?.len() < steps {
                    sleep_ms(10).await;
                }
                anyhow::Ok(())
            };
            tokio::select! {
                biased;
                result = reached => result?,
                result = apply(cluster, &file, "--prune", 0, &[]) => anyhow::bail!("not interrupted: {result:?}"),
            }

            ensure!(placed_stream(cluster, 1, &format!("/a/{steps}")).await? != 1);
            apply(cluster, &file, "--prune", 0, &["applied"]).await?;
            apply(cluster, &file, "--prune --dry-run", 0, &[]).await?;
        }
        Ok(())
    });
}

#[test]
fn the_loss_of_the_leader_halfway_loses_nothing() {
    for through_leader in [true, false] {
        scenario_on(Wal::Objects, async |cluster| {
            start_on_a_bucket(cluster).await?;
            cluster.write_operator_file(FILE, quotas(1000))?;
            let leader = cluster.wait_for_leader().await;
            let survivor = next(leader);

            let command = ["apply", FILE];
            let kill = async {
                until(|| count_quotas(cluster, survivor) >= 300).await;
                cluster.pause(leader);
                cluster.world.kill(&crate::harness::machine(leader));
                count_quotas(cluster, survivor)
            };
            let entry = if through_leader { leader } else { survivor };
            let (first, before) = tokio::join!(biased; cluster.try_command(entry, &command), kill);
            let first = first?;
            ensure!(before < 1000 && count_quotas(cluster, survivor) >= before);
            ensure!(
                (first.code == 0 && !through_leader) || first.stderr.contains("repeat the command"),
                "{first:?}"
            );

            cluster.kill(leader);
            cluster.start(leader).await;
            expect_on(cluster, survivor, &format!("apply {FILE}"), 0, &[]).await?;
            cluster.assert_converged().await;
            ensure!(NODES.iter().all(|node| count_quotas(cluster, *node) == 1000));
            ensure!(export(cluster).await?.contains(r#""/tenants/999/" = { streams = 999 }"#));
            Ok(())
        });
    }
}
