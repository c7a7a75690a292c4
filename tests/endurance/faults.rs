//! Injects one fault after another, and waits after each until the cluster serves all clients again.

use crate::clients::Clients;
use crate::deployment::{SURVIVOR, Stores};
use anyhow::{Context, Result, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::node::Ended;
use headwater_harness::{Cluster, Node};
use rustix::process::Signal;
use std::time::Duration;
use tokio::time::{Instant, sleep};

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillNode,
    KillMajority,
    WipeNode,
    RestartNode,
    PauseNode,
    PauseLeader,
    KillMinio,
    PauseMinio,
    StopPostgres,
    PausePostgres,
    KillNodeAndBothStores,
}

const FAULTS: [Fault; 11] = [
    Fault::KillNode,
    Fault::KillMajority,
    Fault::WipeNode,
    Fault::RestartNode,
    Fault::PauseNode,
    Fault::PauseLeader,
    Fault::KillMinio,
    Fault::PauseMinio,
    Fault::StopPostgres,
    Fault::PausePostgres,
    Fault::KillNodeAndBothStores,
];

pub async fn inject(
    cluster: &Cluster,
    stores: &mut Stores,
    clients: &Clients,
    seed: u64,
    end: Instant,
) -> Result<()> {
    let (mut random, mut round, mut count) = (Random::new(seed), Vec::new(), 0);
    while Instant::now() < end {
        // Each round has every fault once.
        if round.is_empty() {
            round.extend(FAULTS);
        }
        let fault = round.swap_remove(random.below(round.len() as u64) as usize);
        let node = restartable(cluster)[random.below(2) as usize];
        // On both sides of the times that lead to an eviction.
        let length = Duration::from_millis(500 + random.below(8_000));
        let start = Instant::now();
        apply(fault, cluster, stores, node, length).await.with_context(|| format!("{fault:?}"))?;
        cluster.start_all().await?;
        clients.progress().await.with_context(|| format!("after {fault:?}"))?;
        cluster.formed().await?;
        println!("{fault:?} for {length:.1?}: recovered after {:.1?}", start.elapsed());
        count += 1;
        sleep(Duration::from_millis(random.below(10_000))).await;
        for node in cluster.nodes() {
            ensure!(node.poll_exit().is_none(), "node {} exited after {fault:?}", node.id());
        }
    }
    println!("faults: {count}, from seed {seed}");
    Ok(())
}

fn restartable(cluster: &Cluster) -> Vec<&Node> {
    cluster.nodes().iter().filter(|node| node.id() != SURVIVOR).collect()
}

/// Leaves the stores running. Stopped nodes are started by the caller.
async fn apply(
    fault: Fault,
    cluster: &Cluster,
    stores: &mut Stores,
    node: &Node,
    length: Duration,
) -> Result<()> {
    match fault {
        Fault::KillNode => node.kill().await?,
        Fault::KillMajority => {
            for node in restartable(cluster) {
                node.kill().await?;
            }
        }
        Fault::WipeNode => {
            node.kill().await?;
            node.wipe()?;
        }
        Fault::RestartNode => {
            let ended = node.terminate().await?;
            ensure!(ended == Ended::Code(0), "node {} exited with {ended:?}", node.id());
        }
        Fault::PauseNode | Fault::PauseLeader => {
            let node = if matches!(fault, Fault::PauseLeader) {
                cluster.node(cluster.leader().await?)
            } else {
                node
            };
            node.pause()?;
            sleep(length).await;
            return node.resume();
        }
        Fault::KillMinio => {
            stores.minio.kill();
            sleep(length).await;
            return stores.minio.restart().await;
        }
        Fault::PauseMinio => {
            stores.minio.signal(Signal::STOP)?;
            sleep(length).await;
            return stores.minio.signal(Signal::CONT);
        }
        Fault::StopPostgres => {
            stores.postgres.stop().await?;
            sleep(length).await;
            return stores.postgres.restart().await;
        }
        Fault::PausePostgres => {
            let _paused = stores.postgres.pause()?;
            sleep(length).await;
            return Ok(());
        }
        Fault::KillNodeAndBothStores => {
            stores.minio.kill();
            tokio::try_join!(node.kill(), stores.postgres.stop())?;
            sleep(length).await;
            return tokio::try_join!(stores.minio.restart(), stores.postgres.restart()).map(drop);
        }
    }
    sleep(length).await;
    Ok(())
}
