//! Chaos with default settings, in which nodes stay alive but work only in part.
//!
//! Each seed makes the peers of a serving node take it for dead, and then injects one more fault. No read may be
//! stale and no acknowledged append lost, and the healthy majority must serve every stream within a limit.

use super::chaos::{Options, Report, report_of, wal_of};
use crate::harness::{Cluster, FORWARD, NODES, NodeFault, Wal, client_url, machine, sleep_ms, until};
use anyhow::{Result, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::load::{Load, Shape};
use headwater_node_env::sim::Firewall;
use http::Method;
use std::time::Duration;
use tokio::time::timeout;

/// A stream that only [`refuse`] writes, so that its owner finds no seal.
const QUIET: &str = "/quiet";

const NETWORK_FAULTS: [NodeFault; 7] = [
    NodeFault::Inbound(Firewall::Drop),
    NodeFault::Outbound(Firewall::Drop),
    NodeFault::Outbound(Firewall::Reject),
    NodeFault::Isolated(Firewall::Drop),
    NodeFault::CutLink,
    NodeFault::Vanished,
    NodeFault::FlappingPeers,
];
/// These do not affect a file WAL.
const STORE_FAULTS: [NodeFault; 3] = [NodeFault::NoStore, NodeFault::SlowStore, NodeFault::FlappingStore];

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| run(seed, cluster, options.bug).await)
}

async fn run(seed: u64, mut cluster: Cluster, bug: Option<&str>) -> Result<()> {
    let mut random = Random::new(seed);
    cluster.max_store_latency_ms = random.below(30);
    for node in NODES {
        bug.into_iter().for_each(|bug| cluster.fail_point(node, bug, "error"));
        cluster.world.disk(&machine(node)).set_slow(Duration::from_millis(random.below(4)));
        for peer in NODES {
            cluster.world.delay(&machine(node), &machine(peer), Duration::from_millis(random.below(5)));
        }
    }
    // The time limits are those of the default failover, so every seed has it.
    cluster.fast_failover = true;
    cluster.start_with_defaults().await;
    let shape = Shape { streams: 3, writers: 0, producers: 1, readers: 0, pause: Duration::from_millis(500) };
    let load = Load::start_at(&cluster.client(), NODES.map(client_url).into(), shape).await?;
    refuse(&cluster, &mut random).await?;

    let store_faults = if wal_of(seed) == Wal::Objects { &STORE_FAULTS[..] } else { &[] };
    let faults = [&NETWORK_FAULTS, store_faults].concat();
    let (fault, node) = (faults[random.below(faults.len() as u64) as usize], 1 + random.below(3));
    println!("seed {seed}: {fault:?} on node {node}, leader {:?}", cluster.leader());
    place(&cluster, &load.streams()[0], node).await;
    sleep_ms(random.below(500)).await;
    let active = cluster.inject(fault, node);
    cluster.expect_service(fault, node, load.streams()).await?;
    drop(active);
    load.progress(3).await?;
    load.verify_at(&cluster.client(), NODES.map(|node| (node, client_url(node))).into()).await?;
    cluster.assert_converged().await;
    Ok(())
}

async fn place(cluster: &Cluster, path: &str, node: u64) {
    until(|| {
        let view = cluster.parts(1).metadata.view();
        view.unrecovered().next().is_none() && cluster.owner(1, path).is_some()
    })
    .await;
    if cluster.owner(1, path) != Some(node) {
        cluster.transfer(path, node).await;
    }
    until(|| NODES.into_iter().all(|seen_by| cluster.owner(seen_by, path) == Some(node))).await;
}

/// Refuses connections to an owner, and reads from it as soon as its successor has acknowledged an append.
async fn refuse(cluster: &Cluster, random: &mut Random) -> Result<()> {
    let owner = 1 + random.below(3);
    cluster.create(1, QUIET).await;
    cluster.append(1, QUIET, "old").await;
    place(cluster, QUIET, owner).await;
    sleep_ms(200 + random.below(200)).await;
    let fault = if random.below(3) == 0 { NodeFault::Inbound } else { NodeFault::Isolated }(Firewall::Reject);
    let active = cluster.inject(fault, owner);
    let append = async {
        while !cluster
            .follow_with(1 + owner % 3, Method::POST, QUIET, FORWARD, "new")
            .await
            .status
            .is_success()
        {
            sleep_ms(10).await;
        }
    };
    ensure!(
        timeout(Duration::from_secs(2), append).await.is_ok(),
        "no failover after {fault:?} on node {owner}"
    );
    if let Ok(read) =
        timeout(Duration::from_millis(400), cluster.request(owner, Method::GET, QUIET, "")).await
    {
        let is_stale = read.headers.contains_key("stream-up-to-date") && !read.body.ends_with(b"new");
        ensure!(!is_stale, "a stale read was up to date: {read:?}");
    }
    drop(active);
    ensure!(cluster.read(owner, QUIET).await == "oldnew", "acknowledged and lost: an append to {QUIET}");
    cluster.wait_until_healthy().await;
    Ok(())
}
