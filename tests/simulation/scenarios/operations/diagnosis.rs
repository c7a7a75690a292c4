//! `/admin/problems` names a fault within ten seconds, and forgets it soon after it ends.

use crate::harness::operator::expect_on;
use crate::harness::{Cluster, NODES, Wal, machine, next, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_harness::prebuilt;
use headwater_node_env::sim::Offsets;
use headwater_node_metadata::{Command, Needs};
use headwater_node_store::testing::{Fault, Op};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

const DEFAULT_EVICT_AFTER: u64 = 5;
const DEADLINE: Duration = Duration::from_secs(10);

/// The problems as `code` or `code@node`.
pub async fn problems(cluster: &Cluster, node: u64) -> Result<Vec<String>> {
    let api = cluster.api(node);
    let response = timeout(Duration::from_millis(2_100), api.get("/admin/problems")).await??;
    let problems: Vec<Value> = serde_json::from_value(response.expect(200)?.json()?)?;
    let summarize = |problem: &Value| {
        let node = problem["node"].as_u64().map_or(String::new(), |node| format!("@{node}"));
        format!("{}{node}", problem["code"].as_str().unwrap())
    };
    Ok(problems.iter().map(summarize).collect())
}

/// Polls like a dashboard until the condition holds, for at most ten seconds.
async fn expect(cluster: &Cluster, node: u64, holds: impl Fn(&[String]) -> bool) -> Result<()> {
    let mut last = Vec::new();
    let polling = async {
        loop {
            last = problems(cluster, node).await?;
            if holds(&last) {
                return Ok(());
            }
            sleep_ms(1_000).await;
        }
    };
    let result = timeout(DEADLINE, polling).await;
    result.with_context(|| format!("node {node} reports {last:?}"))?
}

pub async fn expect_named(cluster: &Cluster, node: u64, expected: &[&str]) -> Result<()> {
    let all = |found: &[String]| expected.iter().all(|code| found.iter().any(|it| it == code));
    expect(cluster, node, all).await.with_context(|| format!("expected {expected:?}"))
}

pub async fn expect_healthy(cluster: &Cluster) -> Result<()> {
    let nodes = cluster.running().into_iter().map(|node| expect(cluster, node, <[String]>::is_empty));
    futures_util::future::try_join_all(nodes).await.map(drop).context("expected no problems")
}

pub async fn activate_probe(cluster: &Cluster, config: &str) -> Result<()> {
    let (name, version, component) = ("probe".into(), "1".into(), prebuilt("probe")?);
    let put = Command::PutPolicy { name, version, needs: Needs::default(), component };
    cluster.parts(1).metadata.propose(put).await?;
    let api = cluster.api(1);
    let activation = json!({ "digest": "probe", "config": config, "on_failure": "fallback" });
    api.activate_with(activation).await?;
    Ok(())
}

#[test]
fn a_growing_and_working_cluster_has_no_problems() {
    scenario(async |cluster| {
        for node in 1..=4 {
            cluster.start(node).await;
            for _ in 0..6 {
                for observer in cluster.running() {
                    let found = problems(cluster, observer).await?;
                    ensure!(found.is_empty(), "node {observer} of {node}: {found:?}");
                }
                sleep_ms(1_000).await;
            }
            cluster.open_stream(&format!("/{node}")).await?;
        }
        sleep_ms(1_000).await;
        let traffic = cluster.api(2).get("/admin/traffic").await?.expect(200)?.json()?;
        let nodes = traffic["nodes"].as_array().context("no nodes")?;
        let total = |key: &str| nodes.iter().filter_map(|node| node[key].as_u64()).sum::<u64>();
        ensure!(nodes.len() == 4 && total("appends") == 4 && total("appended_bytes") == 24, "{traffic}");
        ensure!(total("requests") >= 8 && total("errors") == 0, "{traffic}");
        let length = |value: &Value| value.as_array().map_or(0, Vec::len);
        ensure!(length(&nodes[0]["append_latency"]) == length(&traffic["latency_bounds"]) + 1, "{traffic}");
        Ok(())
    });
}

#[test]
fn a_dead_follower_is_named_until_it_returns_or_is_removed() {
    scenario(async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        let leader = cluster.wait_for_leader().await;
        let (dead, other) = (next(leader), next(next(leader)));
        let expected = [&format!("node_unreachable@{dead}"), "quorum_at_risk"];
        cluster.kill(dead);
        tokio::try_join!(expect_named(cluster, leader, &expected), expect_named(cluster, other, &expected))?;
        let traffic = cluster.api(other).get("/admin/traffic").await?.json()?;
        ensure!(traffic["missing_nodes"] == json!([dead]), "{traffic}");
        sleep_ms(40_000).await;
        ensure!(problems(cluster, other).await? == expected, "after the eviction");
        cluster.restart(dead).await?;
        expect_healthy(cluster).await?;

        cluster.stop(dead).await;
        let removal = cluster.api(leader).post(&format!("/admin/nodes/{dead}/remove"), &json!({})).await?;
        ensure!(removal.status.is_success(), "{}", removal.describe());
        expect_healthy(cluster).await
    });
}

#[test]
fn two_dead_nodes_are_named_and_the_rest_is_stale() {
    scenario(async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        let leader = cluster.wait_for_leader().await;
        let (dead, survivor) = ([leader, next(leader)], next(next(leader)));
        let api = cluster.api(survivor);
        ensure!(api.cluster().await?["stale"] == false && api.node(leader).await?["stale"] == false);
        dead.into_iter().for_each(|node| cluster.kill(node));
        let [first, second] = dead.map(|node| format!("node_unreachable@{node}"));
        expect_named(cluster, survivor, &["quorum_lost", &first, &second]).await?;
        sleep_ms(40_000).await;
        ensure!(problems(cluster, survivor).await?.len() == 3);
        ensure!(api.cluster().await?["stale"] == true && api.node(leader).await?["stale"] == true);
        for node in dead {
            cluster.restart(node).await?;
        }
        expect_healthy(cluster).await
    });
}

#[test]
fn a_partitioned_voter_is_named_on_both_sides() {
    for leads in [false, true] {
        scenario(async move |cluster| {
            cluster.start_three(DEFAULT_EVICT_AFTER).await?;
            let leader = cluster.wait_for_leader().await;
            let node = if leads { leader } else { next(leader) };
            expect_healthy(cluster).await?;
            cluster.isolate(node);
            let [isolated, other] = [node, next(node)].map(|node| format!("node_unreachable@{node}"));
            let (inside, outside) = (["quorum_lost", &other], [&isolated, "quorum_at_risk"]);
            tokio::try_join!(
                expect_named(cluster, node, &inside),
                expect_named(cluster, next(node), &outside)
            )?;
            sleep_ms(20_000).await;
            cluster.rejoin(node);
            expect_healthy(cluster).await
        });
    }
}

#[test]
fn a_broken_link_is_named_by_a_node_that_reaches_both_ends() {
    scenario(async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        let leader = cluster.wait_for_leader().await;
        let (node, observer) = (next(leader), next(next(leader)));
        cluster.world.cut(&machine(leader), &machine(node));
        expect_named(cluster, observer, &[&format!("node_partitioned@{node}")]).await?;
        cluster.rejoin(node);
        expect_healthy(cluster).await
    });
}

#[test]
fn failing_store_is_named_in_an_idle_cluster() {
    scenario(async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        for (fault, code) in
            [(Fault::Denied, "store_failing"), (Fault::Hang, "store_failing"), (Fault::Full, "store_full")]
        {
            cluster.faults.add(Op::Put, "", fault, u64::MAX);
            expect_named(cluster, 2, &[code]).await?;
            cluster.faults.clear();
            expect_healthy(cluster).await?;
        }
        Ok(())
    });
}

#[test]
fn store_is_probed_only_on_request() {
    for fault in [Fault::Unavailable, Fault::Hang] {
        scenario(async |cluster| {
            cluster.start_three(DEFAULT_EVICT_AFTER).await?;
            cluster.faults.add(Op::Put, "probe/", fault.clone(), u64::MAX);
            sleep_ms(20_000).await;
            ensure!(cluster.faults.failed() == 0, "a test write without a request");
            for op in [Op::Put, Op::Get] {
                cluster.faults.add(op, "", fault.clone(), u64::MAX);
            }
            sleep_ms(9_000).await;
            let found = problems(cluster, 1).await?;
            ensure!(found == ["store_failing"], "{found:?}");
            cluster.faults.clear();
            expect_healthy(cluster).await
        });
    }
}

#[test]
fn a_store_outage_under_load_also_stalls_the_archive_and_recoveries() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        let leader = cluster.wait_for_leader().await;
        let owner = next(leader);
        cluster.open_stream_on(owner, "/s").await?;
        cluster.faults.add(Op::Put, "", Fault::Unavailable, u64::MAX);
        cluster.kill(owner);
        cluster.client().put(url(leader, "/new")).send().await?.expect(503)?;
        expect_named(cluster, leader, &["store_failing", &format!("archive_lag@{leader}")]).await?;
        sleep_ms(20_000).await;
        expect_named(cluster, leader, &[&format!("recovery_stuck@{owner}")]).await?;
        cluster.faults.clear();
        cluster.restart(owner).await?;
        expect_healthy(cluster).await
    });
}

#[test]
fn crashed_nodes_are_a_warning_unless_they_return_or_are_removed() {
    scenario_on(Wal::Objects, async |cluster| {
        for node in 1..=7 {
            cluster.start_ready(node).await;
        }
        cluster.stop(4).await;
        (5..=7).for_each(|node| cluster.kill(node));
        sleep_ms(60_000).await;

        // A node that has restarted since knows of them too.
        cluster.stop(2).await;
        cluster.start_ready(2).await;
        expect(cluster, 2, |found| {
            found == ["node_unreachable@5", "node_unreachable@6", "node_unreachable@7"]
        })
        .await?;
        expect_on(cluster, 2, "doctor", 0, &["without a shutdown", "headwater remove 5"]).await?;

        cluster.command(2, &["remove", "5"]).await?;
        cluster.start_ready(6).await;
        expect(cluster, 2, |found| found == ["node_unreachable@7"]).await
    });
}

#[test]
fn a_slow_store_is_a_warning() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start(1).await;
        cluster.base_store_latency = Duration::from_millis(1_200);
        cluster.start(2).await;
        expect(cluster, 1, |found| found == ["store_slow@2"]).await
    });
}

#[test]
fn a_trapping_policy_is_named_until_it_is_replaced_or_stops_failing() {
    scenario(async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        activate_probe(cluster, "panic /trap").await?;
        cluster.open_stream("/trap").await?;
        expect_named(cluster, 2, &["policy_failing"]).await?;

        activate_probe(cluster, "route-panic /trap\nabstain /").await?;
        cluster.open_stream("/other").await?;
        sleep_ms(3_000).await;
        expect_healthy(cluster).await?;
        cluster.client().head(url(3, "/trap")).send().await?;
        expect_named(cluster, 2, &["policy_failing@3"]).await?;
        sleep_ms(55_000).await;
        expect_healthy(cluster).await
    });
}

#[test]
fn refused_streams_stuck_transfers_and_skewed_clocks_are_named() {
    scenario(async |cluster| {
        cluster.start_three(DEFAULT_EVICT_AFTER).await?;
        cluster.open_stream_on(1, "/moving").await?;
        activate_probe(cluster, "refuse /refused").await?;
        cluster.client().create(url(1, "/refused")).await?;
        cluster.client().get(url(1, "/refused?offset=-1&live=long-poll")).follow().await?.expect(503)?;
        cluster.fail_point(1, "transfer.pending", "pause");
        let transfer = json!({ "stream": "/moving", "to": 2, "force": true });
        cluster.api(1).post("/admin/transfer", &transfer).await?.expect(202)?;
        cluster.world.set_offsets(&machine(3), Offsets { wall_ms: -5_000, ..Offsets::default() });
        sleep_ms(25_000).await;
        expect_named(cluster, 3, &["streams_refused", "transfer_stuck@1", "clock_skew@3"]).await?;

        cluster.fail_point(1, "transfer.pending", "off");
        cluster.client().delete(url(1, "/refused")).follow().await?.expect(204)?;
        NODES.into_iter().for_each(|node| cluster.world.set_offsets(&machine(node), Offsets::default()));
        expect_healthy(cluster).await
    });
}
