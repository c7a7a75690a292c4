//! Five to nine nodes in three zones, whose machines are replaced and whose zones fail.
//!
//! The operator waits for nothing but `/ready`. The voters must then be running and spread over the zones, and no
//! acknowledged append may be lost.

use super::chaos::{Options, Report, report_of};
use crate::harness::{Cluster, Container, client_url, sleep_ms};
use anyhow::{Result, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::load::{Load, Shape};
use headwater_node_admin_api::Exit;
use std::time::Duration;
use tokio::time::sleep;

const ROUNDS: u64 = 3;
const ZONES: [char; 3] = ['a', 'b', 'c'];

#[derive(Clone, Copy, Debug)]
enum Event {
    Refresh,
    KillAndReplace,
    Restart,
    ZoneFailure,
}

const NODE_EVENTS: [Event; 3] = [Event::Refresh, Event::KillAndReplace, Event::Restart];

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| run(seed, cluster).await)
}

async fn run(seed: u64, mut cluster: Cluster) -> Result<()> {
    let mut random = Random::new(seed);
    (cluster.fast_failover, cluster.max_store_latency_ms) = (true, random.below(30));
    let size = 5 + random.below(5);
    let mut zones = Vec::from_iter(ZONES.into_iter().cycle().take(size as usize));
    for last in 1..zones.len() {
        zones.swap(last, random.below(last as u64 + 1) as usize);
    }
    cluster.start_in_zones(&String::from_iter(zones)).await;
    let shape = Shape { streams: 4, writers: 0, producers: 1, readers: 0, pause: Duration::from_millis(500) };
    let load =
        Load::start_at(&cluster.client(), (1..=size + ROUNDS).map(client_url).collect(), shape).await?;
    // One round is always the failure of a zone.
    let zone_round = random.below(ROUNDS);
    for round in 0..ROUNDS {
        sleep_ms(random.below(500)).await;
        let event =
            if round == zone_round { Event::ZoneFailure } else { NODE_EVENTS[random.below(3) as usize] };
        // Mostly a voter, because learners are easy to replace.
        let nodes = if random.below(4) == 0 { cluster.running() } else { Vec::from_iter(cluster.voters()) };
        let node = nodes[random.below(nodes.len() as u64) as usize];
        println!(
            "seed {seed}: {event:?} on node {node} of {:?}, leader {:?}",
            cluster.zones,
            cluster.leader()
        );
        match event {
            Event::Refresh => cluster.replace(node, size + 1 + round, false).await,
            Event::KillAndReplace => cluster.replace(node, size + 1 + round, true).await,
            Event::Restart => {
                cluster.stop(node).await;
                cluster.start_ready(node).await;
            }
            Event::ZoneFailure => {
                let failed = cluster.fail_zone(cluster.zones[&node], random.below(2) == 0);
                cluster.expect_zone_failover(&failed, load.streams()).await?;
                // Sometimes long enough for its voter to be replaced.
                sleep(Duration::from_secs(10 * random.below(2))).await;
                cluster.repair_zone(&failed).await;
            }
        }
        let (voters, running) = (cluster.voters(), cluster.running());
        ensure!(voters.iter().all(|voter| running.contains(voter)), "voters {voters:?}, running {running:?}");
        ensure!(cluster.voter_zones() == "abc", "voters {voters:?} in zones {}", cluster.voter_zones());
    }
    load.progress(3).await?;
    let redeployed = redeploy(&mut cluster, &mut random).await?;
    let hosts = redeployed.iter().map(|container| container.host);
    let nodes = hosts.take(2).map(|host| (host, client_url(host)));
    load.verify_at(&cluster.client(), nodes.collect()).await?;
    cluster.assert_converged().await;
    Ok(())
}

/// Replaces all voters at about the same time, by containers with their ids and empty disks.
async fn redeploy(cluster: &mut Cluster, random: &mut Random) -> Result<Vec<Container>> {
    let voters = cluster.voters();
    let mut successors = Vec::new();
    for &node in &voters {
        successors.push(cluster.container(100 + node, node, false));
        sleep_ms(random.below(2) * random.below(300)).await;
    }
    for &node in &voters {
        ensure!(cluster.wait_for_exit(node).await? == Exit::Replaced);
    }
    for successor in &mut successors {
        successor.ready(cluster).await?;
    }
    Ok(successors)
}
