//! A node that works only in part loses its streams, and takes no other node with it.

use crate::harness::{Cluster, FORWARD, NODES, NodeFault, Wal, machine, next, sleep_ms, until};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use futures_util::future::join_all;
use headwater_harness::eventually;
use headwater_node_env::sim::Firewall;
use headwater_node_metadata::NodeId;
use headwater_node_metadata::health::{Evidence, Health};
use http::Method;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const MAX_LAG: Duration = Duration::from_secs(4);

fn with_defaults(test: impl AsyncFn(&Cluster, u64) -> Result<()>) {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(20);
        cluster.start_with_defaults().await;
        test(cluster, cluster.wait_for_leader().await).await
    });
}

fn set_aside(cluster: &Cluster, seen_by: u64, node: u64) -> Option<Health> {
    cluster.parts(seen_by).metadata.view().set_aside(NodeId(node))
}

/// Long-polls a stream through a node. Returns the longest times without data, and without any response.
async fn follow(cluster: &Cluster, node: u64, path: &str, time: Duration) -> (Duration, Duration) {
    let (end, mut offset) = (Instant::now() + time, "-1".to_owned());
    let (mut last_data, mut lag, mut silence) = (Instant::now(), Duration::ZERO, Duration::ZERO);
    while Instant::now() < end {
        let (target, sent) = (format!("{path}?offset={offset}&live=long-poll"), Instant::now());
        let response = timeout_at(end, cluster.follow_with(node, Method::GET, &target, FORWARD, "")).await;
        (lag, silence) = (lag.max(last_data.elapsed()), silence.max(sent.elapsed()));
        if let Some(response) = response.ok().filter(|response| response.status == 200) {
            (offset, last_data) =
                (response.headers["stream-next-offset"].to_str().unwrap().into(), Instant::now());
        }
        sleep_ms(100).await;
    }
    (lag, silence)
}

/// Injects a network fault into the node that is `distance` after the leader, while all nodes have live readers.
fn survives_network_fault(fault: NodeFault, distance: usize) {
    with_defaults(async |cluster, leader| {
        let node = (0..distance).fold(leader, |node, _| next(node));
        let (paths, time) = (["/a", "/b"].map(String::from), Duration::from_secs(7));
        let mut writers = [cluster.writer_on(node, "/a").await?, cluster.writer_on(next(node), "/b").await?];
        let before = cluster.candidates(node);
        let faulty = async {
            sleep_ms(1_000).await;
            let (active, start) = (cluster.inject(fault, node), Instant::now());
            let out = cluster.expect_service(fault, node, &paths).await?;
            tokio::time::sleep_until(start + MAX_LAG).await;
            let ready = cluster.admin(out, Method::GET, "/ready", "").await;
            ensure!(ready.status == 503, "node {out} is ready after {:?}", start.elapsed());
            Ok((active, out))
        };
        let readers =
            NODES.map(|via| join_all(paths.iter().map(move |path| follow(cluster, via, path, time))));
        let writes = writers.iter_mut().map(|writer| writer.run(cluster, next(next(node)), time));
        let (faulty, readers, _) = tokio::join!(faulty, join_all(readers), join_all(writes));
        let (_active, out) = faulty?;
        for (via, readers) in NODES.into_iter().zip(readers) {
            let waits = readers.iter().map(|(lag, silence)| if via == out { silence } else { lag });
            ensure!(waits.max() <= Some(&MAX_LAG), "readers on node {via}, without node {out}: {readers:?}");
        }
        sleep_ms(6_000).await;
        let others: Vec<_> = before.into_iter().filter(|session| session.node.0 != out).collect();
        ensure!(cluster.candidates(next(out)) == others && cluster.leader() != Some(out));
        cluster.check_service(out, &paths).await?;
        // By now, the node may have heard of entries that it cannot get.
        for path in &paths {
            let read = cluster.follow_with(out, Method::GET, path, FORWARD, "");
            ensure!(timeout_at(Instant::now() + MAX_LAG, read).await.is_ok(), "{path} hangs on node {out}");
        }
        Ok(())
    });
}

#[test]
fn a_leader_behind_a_firewall_evicts_no_healthy_node() {
    survives_network_fault(NodeFault::Inbound(Firewall::Drop), 0);
}

#[test]
fn a_follower_behind_a_firewall_loses_its_streams() {
    survives_network_fault(NodeFault::Inbound(Firewall::Drop), 1);
}

#[test]
fn a_cut_link_to_the_leader_costs_one_node() {
    survives_network_fault(NodeFault::CutLink, 0);
}

#[test]
fn a_cut_link_between_followers_costs_one_node() {
    survives_network_fault(NodeFault::CutLink, 1);
}

#[test]
fn an_isolated_node_turns_its_readers_away() {
    for distance in [0, 1] {
        survives_network_fault(NodeFault::Isolated(Firewall::Drop), distance);
    }
}

/// Checks that a busy stream leaves the leader or a follower, which then stays out.
fn moves_for_good(fault: NodeFault) {
    for is_leader in [false, true] {
        with_defaults(async |cluster, leader| {
            let (node, paths) = (if is_leader { leader } else { next(leader) }, ["/a".to_owned()]);
            let mut writer = cluster.writer_on(node, "/a").await?;
            let _active = cluster.inject(fault, node);
            tokio::select! {
                biased;
                out = cluster.expect_service(fault, node, &paths) => out?,
                _ = writer.run(cluster, next(node), Duration::MAX) => unreachable!(),
            };
            sleep_ms(12_000).await;
            for _ in 0..20 {
                sleep_ms(1_000).await;
                ensure!(cluster.candidates(next(node)).len() == 2, "node {node} is back, or another is out");
            }
            ensure!(cluster.leader() != Some(node));
            cluster.check_service(node, &paths).await
        });
    }
}

#[test]
fn a_node_without_the_store_loses_its_streams() {
    moves_for_good(NodeFault::NoStore);
}

#[test]
fn a_node_with_a_slow_store_loses_its_streams() {
    moves_for_good(NodeFault::SlowStore);
}

#[test]
fn a_node_with_flapping_peer_links_loses_its_streams() {
    moves_for_good(NodeFault::FlappingPeers);
}

#[test]
fn a_node_with_a_flapping_store_link_loses_its_streams() {
    moves_for_good(NodeFault::FlappingStore);
}

#[test]
fn a_node_that_lags_behind_the_log_is_set_aside() {
    with_defaults(async |cluster, leader| {
        let mut writer = cluster.writer_on(next(leader), "/a").await?;
        cluster.fail_point(next(leader), "raft.apply", "pause");
        for path in ["/b", "/c", "/d"] {
            cluster.create(leader, path).await;
        }
        sleep_ms(22_000).await;
        let evidence = set_aside(cluster, leader, next(leader)).map(|health| health.evidence);
        ensure!(evidence == Some(Evidence::LaggingLog), "{evidence:?}");
        ensure!(writer.append(cluster, leader).await.status == 204);
        ensure!(cluster.owner(leader, "/a") != Some(next(leader)));
        Ok(())
    });
}

/// Creates streams through `via`, and fails if one takes no append within 2 s or is placed on `avoided`.
async fn expect_new_streams_elsewhere(cluster: &Cluster, via: u64, avoided: u64) -> Result<()> {
    for _ in 0..6 {
        let path = format!("/new/{}", cluster.parts(via).env.now_ms());
        let write = async {
            cluster.create(via, &path).await;
            cluster.append(via, &path, "x").await;
        };
        ensure!(tokio::time::timeout(Duration::from_secs(2), write).await.is_ok(), "{path} took no append");
        ensure!(cluster.owner(via, &path) != Some(avoided), "{path} is on node {avoided}");
    }
    Ok(())
}

#[test]
fn a_node_whose_disk_stalls_gets_no_new_streams() {
    for is_leader in [false, true] {
        with_defaults(async |cluster, leader| {
            let node = if is_leader { leader } else { next(leader) };
            let (healthy, disk) = (next(node), cluster.world.disk(&machine(node)));
            let mut writer = cluster.writer_on(node, "/a").await?;
            disk.set_slow(Duration::from_secs(60));
            sleep_ms(5_000).await;
            expect_new_streams_elsewhere(cluster, healthy, node).await?;
            let evidence = set_aside(cluster, healthy, node).map(|health| health.evidence);
            ensure!(evidence == Some(Evidence::StalledDisk), "{evidence:?}");
            let (codes, all) = cluster.diagnose(healthy).await?;
            ensure!(codes.contains(&"data_disk_stalled".to_owned()), "{all}");

            disk.set_slow(Duration::ZERO);
            writer.run(cluster, healthy, Duration::from_secs(60)).await;
            cluster.wait_until_healthy().await;
            writer.verify(cluster, node).await;
            Ok(())
        });
    }
}

#[test]
fn repeated_crashes_set_a_node_aside() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_with_defaults().await;
        // It is the leader at its first crash.
        for crashes in 1..=5 {
            cluster.kill(1);
            sleep_ms(500 * (crashes % 2)).await;
            cluster.start(1).await;
            sleep_ms(200).await;
            ensure!(set_aside(cluster, 2, 1).is_some() == (crashes >= 3), "after {crashes} crashes");
            if crashes >= 3 {
                expect_new_streams_elsewhere(cluster, 2, 1).await?;
            }
            sleep_ms(4_000).await;
        }
        let (codes, all) = cluster.diagnose(2).await?;
        ensure!(codes == ["node_set_aside"] && all.contains("keeps crashing"), "{all}");
        cluster.wait_until_healthy().await;
        Ok(())
    });
}

#[test]
fn planned_restarts_set_no_node_aside() {
    for drain_timeout in [20, 0].map(Duration::from_secs) {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.configure(move |config| config.process.drain_timeout = drain_timeout);
            cluster.bootstrap(3).await;
            for _ in 0..4 {
                cluster.stop(1).await;
                cluster.start_ready(1).await;
                sleep_ms(1_000).await;
                ensure!(set_aside(cluster, 2, 1).is_none());
            }
            Ok(())
        });
    }
}

#[test]
fn a_fault_that_most_nodes_share_moves_nothing() {
    with_defaults(async |cluster, _| {
        let (mut writer, before) = (cluster.writer_on(2, "/a").await?, cluster.candidates(1));
        for (fault, nodes) in
            [(NodeFault::SlowStore, 1..=3), (NodeFault::NoStore, 1..=3), (NodeFault::SlowStore, 2..=3)]
        {
            let active: Vec<_> = nodes.map(|node| cluster.inject(fault, node)).collect();
            writer.run(cluster, 2, Duration::from_secs(12)).await;
            drop(active);
            sleep_ms(4_000).await;
            ensure!(cluster.candidates(1) == before && cluster.owner(1, "/a") == Some(2), "after {fault:?}");
        }
        Ok(())
    });
}

#[test]
fn operators_see_a_node_that_is_set_aside_until_it_returns() {
    with_defaults(async |cluster, leader| {
        let (api, node) = (cluster.api(leader), 3);
        ensure!(leader == 1);
        for steady_seconds in [15, 30] {
            let active = cluster.inject(NodeFault::CutLink, 2);
            sleep_ms(4_000).await;
            let info = api.node(node).await?;
            ensure!(info["set_aside"].to_string().contains("link to node 2"), "{info}");
            ensure!(api.metrics().await?.contains("broken_link"));
            eventually("the diagnosis", || async {
                let problems = api.get("/admin/problems").await?.text();
                ensure!(
                    problems.contains("node_set_aside") && problems.contains("link_broken"),
                    "{problems}"
                );
                Ok(())
            })
            .await?;
            drop(active);
            let start = Instant::now();
            until(|| set_aside(cluster, leader, node).is_none()).await;
            ensure!(
                start.elapsed().as_secs().abs_diff(steady_seconds) <= 1,
                "returned after {:?}",
                start.elapsed()
            );
        }
        Ok(())
    });
}

#[test]
fn a_flag_turns_the_response_off() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.flags = vec!["--no-set-aside"];
        cluster.start_with_defaults().await;
        let before = cluster.candidates(1);
        for fault in
            [NodeFault::CutLink, NodeFault::Inbound(Firewall::Drop), NodeFault::Inbound(Firewall::Reject)]
        {
            let _active = cluster.inject(fault, 2);
            sleep_ms(8_000).await;
            ensure!(cluster.candidates(1) == before, "after {fault:?}");
        }
        cluster.kill(2);
        sleep_ms(2_000).await;
        ensure!(cluster.candidates(1).len() == 2, "a dead node is still replaced");
        Ok(())
    });
}

#[test]
fn a_firewall_is_handled_with_an_explicit_timeout() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.fast_failover = false;
        cluster.start_three(2).await?;
        for is_leader in [true, false] {
            let leader = cluster.wait_for_leader().await;
            let (node, fault) =
                (if is_leader { leader } else { next(leader) }, NodeFault::Inbound(Firewall::Drop));
            let path = format!("/{is_leader}");
            cluster.writer_on(node, &path).await?;
            let mut others = cluster.candidates(node);
            others.retain(|session| session.node.0 != node);
            let active = cluster.inject(fault, node);
            cluster.expect_service(fault, node, &[path]).await?;
            ensure!(cluster.candidates(next(node)) == others);
            drop(active);
            until(|| NODES.into_iter().all(|node| cluster.candidates(node).len() == 3)).await;
        }
        Ok(())
    });
}
