//! Partitions between nodes while clients and the store stay reachable: what the minority serves, and how it
//! rejoins.

use crate::harness::{Cluster, Writer, run, seconds, sleep_ms, until};
use http::{Method, StatusCode};
use std::time::Duration;

fn name(node: u64) -> String {
    format!("n{node}")
}

fn others(node: u64) -> [u64; 2] {
    [1 + node % 3, 1 + (node + 1) % 3]
}

fn leader(cluster: &Cluster) -> u64 {
    (1..=3).find(|node| cluster.parts(*node).metadata.status().is_leader).expect("no leader")
}

fn term(cluster: &Cluster) -> u64 {
    (1..=3).map(|node| cluster.parts(node).metadata.status().term).max().unwrap()
}

fn isolate(cluster: &Cluster, node: u64) {
    others(node).iter().for_each(|other| cluster.world.cut(&name(node), &name(*other)));
}

fn heal(cluster: &Cluster, node: u64) {
    others(node).iter().for_each(|other| cluster.world.heal(&name(node), &name(*other)));
}

/// Creates streams until one is open on `node`, and returns it with its writer.
async fn owned_by(cluster: &Cluster, node: u64) -> (String, Writer) {
    loop {
        let path = format!("/{}", cluster.parts(1).metadata.view().totals().total());
        let mut writer = Writer::new(cluster, &path).await;
        writer.append(cluster, node).await;
        if cluster.owner(node, &path) == Some(node) {
            return (path, writer);
        }
    }
}

/// Each writer appends through its node for `time`.
async fn write(cluster: &Cluster, writers: &mut [(u64, &mut Writer)], time: Duration) {
    let end = tokio::time::Instant::now() + time;
    let writing = writers.iter_mut().map(|(node, writer)| async move {
        while tokio::time::Instant::now() < end {
            writer.append(cluster, *node).await;
            sleep_ms(250).await;
        }
    });
    futures_util::future::join_all(writing).await;
}

/// Waits until all nodes serve and have the same state.
async fn settled(cluster: &Cluster) {
    for node in 1..=3 {
        cluster.wait_until_serving(node).await;
    }
    cluster.assert_converged().await;
}

/// Isolates a node under load until its streams fail over. Returns how much the term grew when it rejoined.
async fn cut_off(cluster: &Cluster, node: u64) -> u64 {
    let [other, _] = others(node);
    let (path, mut mine) = owned_by(cluster, node).await;
    let (_, mut theirs) = owned_by(cluster, other).await;
    isolate(cluster, node);
    let moved = || cluster.owner(other, &path).is_some_and(|owner| owner != node);
    write(cluster, &mut [(node, &mut mine), (other, &mut theirs)], seconds(10)).await;
    while !moved() {
        mine.append(cluster, other).await;
        sleep_ms(10).await;
    }
    assert_eq!(mine.append(cluster, other).await.status, StatusCode::NO_CONTENT);
    // The old owner is unaware of the new one. It may return its data, but not report it as up to date.
    let acked = mine.acked();
    for _ in 0..20 {
        let read = cluster.request(node, Method::GET, &path, "").await;
        assert!(!read.headers.contains_key("stream-up-to-date"), "{read:?}");
        assert_ne!(mine.append(cluster, node).await.status, StatusCode::NO_CONTENT);
    }
    assert_eq!(mine.acked(), acked);
    write(cluster, &mut [(other, &mut mine), (other, &mut theirs)], seconds(10)).await;
    let before = others(node).map(|it| cluster.parts(it).metadata.status().term).into_iter().max().unwrap();
    heal(cluster, node);
    settled(cluster).await;
    write(cluster, &mut [(node, &mut mine), (other, &mut theirs)], Duration::from_secs(5)).await;
    for reader in 1..=3 {
        mine.verify(cluster, reader).await;
        theirs.verify(cluster, reader).await;
    }
    term(cluster) - before
}

/// Cases: RFT-06.
#[test]
fn minority_serves_no_stale_tail_and_rejoins_quietly() {
    run(async {
        let cluster = Cluster::three(41).await;
        let leader_id = leader(&cluster);
        assert!(
            cut_off(&cluster, others(leader_id)[0]).await <= 1,
            "the rejoining follower caused elections"
        );
        let leader_id = leader(&cluster);
        assert!(cut_off(&cluster, leader_id).await <= 1, "the rejoining leader caused elections");
        assert_ne!(leader(&cluster), leader_id);
    });
}

/// The name was reused, and the isolated node knows only the earlier stream.
#[test]
fn isolated_owner_returns_503_for_a_newer_offset() {
    run(async {
        let cluster = Cluster::three(47).await;
        let (owner, other) = (2, 1);
        let (path, _) = owned_by(&cluster, owner).await;
        let old = cluster.parts(owner).streams.load_full().unwrap().session();
        isolate(&cluster, owner);
        until(|| cluster.parts(other).metadata.view().retired(old).is_some_and(|ended| ended.recovered))
            .await;
        assert_eq!(
            cluster.follow_retrying(other, Method::DELETE, &path, "").await.status,
            StatusCode::NO_CONTENT
        );
        cluster.create(other, &path).await;
        let appended = cluster.follow_retrying(other, Method::POST, &path, "new").await;
        let offset = appended.headers["stream-next-offset"].to_str().unwrap();
        let response = cluster.request(owner, Method::GET, &format!("{path}?offset={offset}"), "").await;
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{response:?}");
    });
}

/// Cases: RFT-06.
#[test]
fn node_behind_the_purge_point_gets_a_snapshot() {
    run(async {
        let mut cluster = Cluster::new(42);
        for node in 1..=3 {
            let mut config = cluster.config(node);
            config.cluster.snapshot_every = 50;
            cluster.try_start(config).await.unwrap();
            cluster.wait_until_serving(node).await;
        }
        until(|| cluster.parts(1).metadata.status().voters.len() == 3).await;
        let leader_id = leader(&cluster);
        let away = others(leader_id)[0];
        isolate(&cluster, away);
        let status = |node| cluster.parts(node).metadata.status();
        let (before, last) = (status(away).counters.snapshots_installed, status(away).last_log);
        let mut number = 0;
        while status(leader_id).purged <= Some(last) {
            cluster.create(leader_id, &format!("/{number}")).await;
            sleep_ms(100).await;
            number += 1;
            assert!(number < 2_000, "the log was never purged: {:?}", status(leader_id));
        }
        heal(&cluster, away);
        // Nothing new is written.
        settled(&cluster).await;
        assert!(status(away).counters.snapshots_installed > before);
        assert_eq!(cluster.read(away, "/0").await, "");
    });
}

/// Cases: RFT-06.
#[test]
fn one_way_cuts_lose_nothing() {
    run(async {
        let cluster = Cluster::three(43).await;
        for round in 0..4 {
            // The node can only send, then only receive. First the leader, then a follower.
            let leader_id = leader(&cluster);
            let node = if round < 2 { leader_id } else { others(leader_id)[0] };
            let (_, mut writer) = owned_by(&cluster, node).await;
            let [other, third] = others(node);
            for far in [other, third] {
                match round % 2 {
                    0 => cluster.world.cut_one_way(&name(far), &name(node)),
                    _ => cluster.world.cut_one_way(&name(node), &name(far)),
                }
            }
            write(&cluster, &mut [(node, &mut writer)], seconds(8)).await;
            write(&cluster, &mut [(other, &mut writer)], seconds(8)).await;
            heal(&cluster, node);
            settled(&cluster).await;
            write(&cluster, &mut [(node, &mut writer)], Duration::from_secs(5)).await;
            for reader in 1..=3 {
                writer.verify(&cluster, reader).await;
            }
        }
    });
}

/// Cases: RFT-06.
#[test]
fn flapping_follower_link_rarely_moves_streams() {
    run(async {
        let cluster = three_with_timeouts(44).await;
        let follower = others(leader(&cluster))[0];
        flaps(&cluster, follower, |_| follower).await;
    });
}

/// Cases: RFT-06.
#[test]
fn flapping_leader_link_rarely_moves_streams() {
    run(async {
        let cluster = three_with_timeouts(45).await;
        let first = leader(&cluster);
        flaps(&cluster, first, leader).await;
        assert!(term(&cluster) > 5, "the leader was never cut off: term {}", term(&cluster));
    });
}

/// Repeatedly isolates the node that `choose_node` returns while a client appends through `node`. Each cut is
/// long enough for an election and too short for an eviction, including the heartbeats missed around it.
async fn flaps(cluster: &Cluster, node: u64, choose_node: impl Fn(&Cluster) -> u64) {
    let (path, mut writer) = owned_by(cluster, node).await;
    let epoch =
        |cluster: &Cluster| cluster.parts(node).metadata.view().stream_by_name(&path).unwrap().epoch.0;
    let before = epoch(cluster);
    let flaps = seconds(5).as_secs();
    for _ in 0..flaps {
        let cut = choose_node(cluster);
        isolate(cluster, cut);
        write(cluster, &mut [(node, &mut writer)], Duration::from_secs(3)).await;
        heal(cluster, cut);
        write(cluster, &mut [(node, &mut writer)], Duration::from_secs(7)).await;
    }
    settled(cluster).await;
    let moves = epoch(cluster) - before;
    assert!(moves <= flaps / 5, "{moves} moves in {flaps} flaps");
    writer.verify(cluster, 1).await;
}

/// Three voters with `--failover timeout`, which tolerate a partition of a few seconds.
async fn three_with_timeouts(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed);
    cluster.fast_failover = false;
    cluster.bootstrap(3).await;
    cluster
}
