//! Failover with default settings, and the faults that must not cause one.

use crate::harness::{FORWARD, NODES, NodeFault, StoreLink, Wal, machine, next, sleep_ms, until};
use crate::scenarios::{scenario, scenario_on};
use anyhow::ensure;
use futures_util::future::join_all;
use headwater_node_env::sim::Firewall;
use http::Method;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

#[test]
fn one_request_rides_through_a_crash() {
    for (wal, latency_ms) in [(Wal::Files, 0), (Wal::Objects, 30)] {
        scenario_on(wal, async |cluster| {
            cluster.base_store_latency = Duration::from_millis(latency_ms);
            cluster.start_with_defaults().await;
            for kills_leader in [false, true] {
                let leader = cluster.wait_for_leader().await;
                let owner = if kills_leader { leader } else { next(leader) };
                let mut writer = cluster.writer_on(owner, &format!("/{kills_leader}")).await?;
                writer.run(cluster, owner, Duration::from_secs(1)).await;
                cluster.kill(owner);
                let start = Instant::now();
                sleep_ms(5).await;
                let response = writer.append(cluster, next(owner)).await;
                let pause = start.elapsed();
                ensure!(
                    response.status == 204 && pause < Duration::from_secs(1),
                    "after {pause:?}: {response:?}"
                );
                cluster.restart(owner).await?;
                cluster.wait_until_healthy().await;
                writer.verify(cluster, owner).await;
            }
            Ok(())
        });
    }
}

#[test]
fn requests_to_a_vanished_node_end_at_its_eviction() {
    for is_leader in [false, true] {
        scenario(async |cluster| {
            cluster.start_with_defaults().await;
            let leader = cluster.wait_for_leader().await;
            let owner = if is_leader { leader } else { next(leader) };
            let mut writer = cluster.writer_on(owner, "/a").await?;
            cluster.writer_on(owner, "/b").await?;
            let forward = || cluster.follow_with(next(owner), Method::POST, "/b", FORWARD, "x");
            ensure!(forward().await.status == 204);
            let (fault, start) = (cluster.inject(NodeFault::Vanished, owner), Instant::now());
            let response = forward().await;
            ensure!(response.status == 502, "{response:?}");
            ensure!(writer.append(cluster, next(owner)).await.status == 204);
            ensure!(start.elapsed() < Duration::from_secs(3), "appends paused for {:?}", start.elapsed());
            drop(fault);
            writer.verify(cluster, owner).await;
            Ok(())
        });
    }
}

#[test]
fn an_explicit_timeout_is_not_shortened() {
    scenario(async |cluster| {
        cluster.fast_failover = false;
        cluster.start_three(5).await?;
        let (leader, before) = (cluster.wait_for_leader().await, cluster.candidates(1));
        cluster.kill(next(leader));
        sleep_ms(4_500).await;
        ensure!(cluster.candidates(leader) == before);
        sleep_ms(1_500).await;
        ensure!(cluster.candidates(leader).len() == 2);
        Ok(())
    });
}

#[test]
fn resets_pauses_and_distance_are_not_failures() {
    scenario(async |cluster| {
        cluster.start_with_defaults().await;
        let state = || (cluster.candidates(1), cluster.leader());
        let before = state();
        NODES.into_iter().for_each(|node| cluster.world.reset(&machine(node), &machine(next(node))));
        sleep_ms(2_000).await;
        cluster.set_peer_latency(75);
        sleep_ms(10_000).await;
        ensure!(state() == before, "{:?}", state());
        let bound = cluster.parts(1).metadata.view().lease_bound(before.0[1]);
        ensure!(bound > Some(Duration::from_millis(500)), "the lease did not follow the round trip");
        NODES.into_iter().for_each(|node| cluster.pause(node));
        sleep_ms(10_000).await;
        NODES.into_iter().for_each(|node| cluster.resume(node));
        sleep_ms(6_000).await;
        ensure!(cluster.candidates(1) == before.0);
        Ok(())
    });
}

#[test]
fn a_busy_owner_that_is_cut_off_cannot_outrun_the_seal() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(60);
        cluster.start_with_defaults().await;
        let (cluster, paths) = (&*cluster, ["/a", "/b"].map(String::from));
        let mut writers = [cluster.writer_on(2, "/a").await?, cluster.writer_on(2, "/b").await?];
        let (fault, start) = (NodeFault::Isolated(Firewall::Drop), Instant::now());
        let active = cluster.inject(fault, 2);
        let writes = writers.iter_mut().map(|writer| async move {
            while writer.append(cluster, 2).await.status == 204 && start.elapsed() < fault.limit() {}
        });
        tokio::join!(cluster.expect_service(fault, 2, &paths), join_all(writes)).0?;
        drop(active);
        join_all(writers.iter().map(|writer| writer.verify(cluster, 1))).await;
        Ok(())
    });
}

#[test]
fn one_node_recovers_on_a_slow_store_and_leaves_room() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_with_defaults().await;
        let (mut lost, mut healthy) =
            (cluster.writer_on(2, "/lost").await?, cluster.writer_on(3, "/healthy").await?);
        while lost.acked() < 140 {
            lost.append(cluster, 2).await;
        }
        // The recovery outlasts the turn of the second node.
        let slots = Some(Arc::new(Semaphore::new(8)));
        let slow = StoreLink { delay: Duration::from_millis(300), slots, ..StoreLink::default() };
        cluster.store_links.values().for_each(|link| drop(link.send_replace(slow.clone())));
        cluster.world.start_trace();
        cluster.kill(2);
        let start = Instant::now();
        while cluster.owner(1, "/lost").is_some() {
            let sent = Instant::now();
            ensure!(healthy.append(cluster, 3).await.status == 204);
            ensure!(sent.elapsed() < Duration::from_millis(1_500), "an append took {:?}", sent.elapsed());
            ensure!(start.elapsed() < Duration::from_secs(10), "the recovery takes too long");
        }
        ensure!(start.elapsed() > Duration::from_secs(6), "the second node had no turn");
        let trace = cluster.world.take_trace();
        let reads = trace.iter().filter(|event| event.contains("ok=true"));
        let reads: Vec<_> =
            reads.filter_map(|event| event.split_once(" get wal/2/")?.1.split(' ').next()).collect();
        let objects = BTreeSet::from_iter(&reads).len();
        // The store has only just become slow, so the first reads are hedged.
        let stats = [1, 3].into_iter().flat_map(|node| cluster.parts(node).stores.main.request_stats());
        let hedges: u64 = stats.filter(|it| it.method == "get").map(|it| it.hedges).sum();
        let repeated = (reads.len() - objects) as u64;
        ensure!(objects >= 139 && repeated <= hedges.min(12), "{} reads of {objects} objects", reads.len());
        lost.verify(cluster, 1).await;
        Ok(())
    });
}

#[test]
fn a_recovery_without_progress_is_replaced() {
    scenario(async |cluster| {
        cluster.start_with_defaults().await;
        let writer = cluster.writer_on(2, "/a").await?;
        [1, 3].into_iter().for_each(|node| cluster.fail_point(node, "recover.sealed", "pause"));
        cluster.kill(2);
        let is_waiting = |node: &u64| cluster.hits(*node, "recover.sealed") == 0;
        until(|| ![1, 3].iter().all(is_waiting)).await;
        let (second, start) = ([1, 3].into_iter().find(is_waiting).unwrap(), Instant::now());
        cluster.fail_point(second, "recover.sealed", "off");
        writer.verify(cluster, second).await;
        ensure!((4..8).contains(&start.elapsed().as_secs()), "replaced after {:?}", start.elapsed());
        Ok(())
    });
}
