//! Voters that are far apart. A simulated link carries one chunk at a time, so a message on a busy connection
//! takes up to twice the configured delay.

use crate::harness::{Cluster, NODES, machine, next, sleep_ms, until};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_node_metadata::NodeId;
use std::time::Duration;
use tokio::time::{Instant, timeout};

fn set_round_trip(cluster: &Cluster, millis: u64) {
    for from in 1..=4 {
        for to in (1..=4).filter(|to| *to != from) {
            cluster.world.delay(&machine(from), &machine(to), Duration::from_millis(millis / 2));
        }
    }
}

/// Fails if an idle cluster loses its quorum or a lease, or holds an election.
async fn stay_idle(cluster: &Cluster, time: Duration) -> Result<()> {
    let (start, term) = (Instant::now(), cluster.parts(1).metadata.status().term);
    while start.elapsed() < time {
        sleep_ms(100).await;
        for node in NODES {
            let (metadata, elapsed) = (&cluster.parts(node).metadata, start.elapsed());
            let (status, session) = (metadata.status(), metadata.view().session_of(NodeId(node)));
            ensure!(status.quorum, "node {node} lost the quorum after {elapsed:?}");
            ensure!(status.term == term, "election after {elapsed:?}");
            let has_lease = session.is_some_and(|session| metadata.lease().holds(session));
            // The default failover has short leases, and accepts a gap between two of them.
            ensure!(has_lease || cluster.fast_failover, "node {node} lost its lease after {elapsed:?}");
        }
    }
    Ok(())
}

/// Kills the leader. Returns its id and the time until another node leads.
async fn kill_leader(cluster: &mut Cluster) -> (u64, Duration) {
    let leader = cluster.wait_for_leader().await;
    let start = Instant::now();
    cluster.kill(leader);
    cluster.wait_for_leader().await;
    (leader, start.elapsed())
}

/// Forms a cluster, leaves it idle, fails over, adds a node from a snapshot and removes the leader.
pub(super) async fn exercise(cluster: &mut Cluster, round_trip: u64, evict_after: u64) -> Result<()> {
    set_round_trip(cluster, round_trip);
    cluster.start_three_with(evict_after, |config| config.cluster.snapshot_every = 10).await?;
    cluster.open_stream_on(cluster.wait_for_leader().await, "/far").await?;
    stay_idle(cluster, Duration::from_secs(120)).await?;

    let start = Instant::now();
    let (dead, election) = kill_leader(cluster).await;
    cluster.append_with_retry(next(dead), "/far", "second,").await?;
    println!("election after {election:?}, append after {:?}", start.elapsed());
    ensure!(election < Duration::from_secs(evict_after), "the election took {election:?}");

    let leader = cluster.wait_for_leader().await;
    until(|| cluster.parts(leader).metadata.status().purged.is_some()).await;
    cluster.restart(4).await?;
    let status = || cluster.parts(4).metadata.status();
    ensure!(status().counters.snapshot_chunks_received > 0, "node 4 joined without a snapshot");
    until(|| status().voters.iter().all(|voter| voter.node != NodeId(dead))).await;

    cluster.remove_node(leader, leader).await?;
    cluster.expect_content("/far", "first,second,").await
}

#[test]
fn defaults_work_at_a_round_trip_of_150_ms() {
    scenario(async |cluster| exercise(cluster, 150, 5).await);
}

#[test]
fn peer_rtt_allows_a_round_trip_of_400_ms() {
    scenario(async |cluster| {
        cluster.flags = vec!["--peer-rtt", "400ms"];
        exercise(cluster, 400, 7).await
    });
}

#[test]
fn failover_by_timeout_keeps_the_leases_at_both_round_trips() {
    for (round_trip, evict_after, flag) in [(150, 5, None), (400, 7, Some("--peer-rtt=400ms"))] {
        scenario(async |cluster| {
            cluster.fast_failover = false;
            cluster.flags.extend(flag);
            exercise(cluster, round_trip, evict_after).await
        });
    }
}

#[test]
fn planted_heartbeat_timeout_of_one_interval_loses_the_quorum() {
    scenario(async |cluster| {
        cluster.fast_failover = false;
        for node in NODES {
            cluster.fail_point(node, "bug.heartbeat_timeout", "error");
        }
        cluster.start_three(5).await?;
        // Until every node has its first lease.
        sleep_ms(1_000).await;
        set_round_trip(cluster, 120);
        let error = stay_idle(cluster, Duration::from_secs(30)).await.unwrap_err().to_string();
        println!("{error}");
        // A lease can end just before the quorum does.
        ensure!(error.contains("lost the quorum") || error.contains("lost its lease"), "{error}");
        let quorum_is_lost = || NODES.into_iter().any(|node| !cluster.parts(node).metadata.status().quorum);
        timeout(Duration::from_secs(2), until(quorum_is_lost)).await.context("every node has the quorum")
    });
}

#[test]
fn a_local_election_takes_at_most_18_heartbeats() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let mut times = Vec::new();
        for _ in 0..7 {
            sleep_ms(1_000).await;
            let (dead, time) = kill_leader(cluster).await;
            times.push(time);
            cluster.restart(dead).await?;
        }
        times.sort();
        println!("{times:?}");
        // The median, because a split vote needs a second round.
        ensure!(times[3] <= Duration::from_millis(1_800), "{times:?}");
        Ok(())
    });
}
