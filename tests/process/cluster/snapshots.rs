//! A node detects foreign or damaged data, and a failed flush.

use anyhow::{Context, Result, ensure};
use headwater_harness::node::{Ended, copy_dir};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Builder, Cluster, eventually, files_below, run};
use std::fs;
use std::path::{Path, PathBuf};

const EVERY: &str = "100";

fn builder() -> Builder {
    headwater_harness::cluster!().arg("--snapshot-every", EVERY)
}

/// Proposes `count` metadata commands, each in its own log entry.
async fn commands(cluster: &Cluster, prefix: &str, count: u64) -> Result<()> {
    let node = cluster.running().next().context("no node is running")?;
    for number in 0..count {
        cluster.client().create(node.url(&format!("{prefix}/{number}"))).await?;
    }
    Ok(())
}

/// Starts a node that must exit with an error, and returns its log.
async fn refused(cluster: &Cluster, id: u64) -> Result<String> {
    let node = cluster.node(id);
    node.spawn()?;
    let ended = node.wait_exit(WAIT_TIMEOUT).await?;
    ensure!(ended == Ended::Code(1), "exited with {ended:?}: {}", node.last_lines(10));
    Ok(node.log_since_start())
}

#[test]
fn foreign_directories_and_stores_are_rejected() {
    run(async {
        let ours = headwater_harness::cluster!().nodes(1).start().await?;
        let theirs = headwater_harness::cluster!().nodes(1).start().await?;
        ours.node(1).terminate().await?;
        theirs.node(1).terminate().await?;

        // Another cluster's store with this cluster's data directory.
        let store = ours.store_url().to_owned();
        ours.node(1).configure(|settings| settings.store = theirs.store_url().to_owned());
        let printed = refused(&ours, 1).await?;
        ensure!(printed.contains("cluster"), "a foreign store is refused with: {printed}");
        ours.node(1).configure(|settings| settings.store = store);

        // Another cluster's data directory with this cluster's store.
        let data = ours.node(1).settings().data;
        let own = data.with_extension("own");
        fs::rename(&data, &own)?;
        theirs.node(1).copy_data(&data)?;
        let printed = refused(&ours, 1).await?;
        ensure!(printed.contains("cluster"), "a foreign data directory is refused with: {printed}");
        fs::remove_dir_all(&data)?;
        fs::rename(&own, &data)?;

        // With its own data directory and store, the node starts.
        ours.node(1).start().await
    });
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    CutBy(u64),
    ZeroEnd,
    FlipMiddle,
    Delete,
    Directory,
    OfAnotherNode,
}

fn damage(file: &Path, other: &Path, how: Damage) -> Result<()> {
    let mut bytes = fs::read(file)?;
    match how {
        Damage::CutBy(count) => {
            bytes.truncate(bytes.len().saturating_sub(usize::try_from(count)?));
            fs::write(file, bytes)?;
        }
        Damage::ZeroEnd => {
            let start = bytes.len().saturating_sub(4096);
            bytes[start..].fill(0);
            fs::write(file, bytes)?;
        }
        Damage::FlipMiddle => {
            let middle = bytes.len() / 2;
            if let Some(byte) = bytes.get_mut(middle) {
                *byte ^= 0x10;
            }
            fs::write(file, bytes)?;
        }
        Damage::Delete => fs::remove_file(file)?,
        Damage::Directory => {
            fs::remove_file(file)?;
            fs::create_dir(file)?;
        }
        Damage::OfAnotherNode => {
            fs::copy(other, file)?;
        }
    }
    Ok(())
}

/// Cases: RFT-03.
#[test]
fn a_damaged_file_is_repaired_or_reported() {
    run(async {
        let cluster = builder().start().await?;
        commands(&cluster, "/damaged", 150).await?;
        cluster.settled().await?;
        let node = cluster.node(2);
        node.terminate().await?;
        let data = node.settings().data;
        let intact = data.with_extension("intact");
        let kept: Vec<PathBuf> = files_below(&data)
            .into_iter()
            .filter_map(|file| file.strip_prefix(&data).map(Path::to_owned).ok())
            .filter(|file| file != Path::new("lock"))
            .collect();
        ensure!(kept.len() >= 3, "the data directory holds {kept:?}");
        let (mut started, mut named) = (0, 0);
        for file in kept {
            let damages = [
                Damage::CutBy(1),
                Damage::CutBy(100),
                Damage::ZeroEnd,
                Damage::FlipMiddle,
                Damage::Delete,
                Damage::OfAnotherNode,
                Damage::Directory,
            ];
            for how in damages {
                // A node that refused to start has acknowledged nothing, so its directory can be restored.
                if !intact.exists() {
                    copy_dir(&data, &intact)?;
                }
                if !data.join(&file).is_file() {
                    continue;
                }
                let others = cluster.node(1).settings().data;
                let other = Some(others.join(&file)).filter(|f| f.is_file());
                let other = other.unwrap_or_else(|| others.join("identity"));
                damage(&data.join(&file), &other, how).with_context(|| format!("{how:?} {file:?}"))?;
                match outcome(&cluster, &file, how).await? {
                    true => {
                        started += 1;
                        fs::remove_dir_all(&intact)?;
                    }
                    false => {
                        named += 1;
                        fs::remove_dir_all(&data)?;
                        fs::rename(&intact, &data)?;
                    }
                }
            }
        }
        println!("{started} kinds of damage were repaired, {named} were reported");
        ensure!(named > 0, "no damage was detected");
        // The documented remedy for all of these is an empty data directory.
        node.wipe()?;
        node.start().await?;
        cluster.settled().await.map(|_| ())
    });
}

/// Starts node 2. Returns true if it serves with the same state as the others, and false if it exits and names
/// the file or its directory.
async fn outcome(cluster: &Cluster, file: &Path, how: Damage) -> Result<bool> {
    let node = cluster.node(2);
    node.spawn()?;
    let what = format!("{how:?} of {}", file.display());
    match node.wait_ready().await {
        Ok(()) => {
            cluster.settled().await.with_context(|| what)?;
            node.terminate().await?;
            Ok(true)
        }
        Err(error) => {
            ensure!(!node.is_running(), "{what}: the node neither serves nor exits: {error:#}");
            let printed = node.log_since_start();
            let name = file.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
            let dir = node.settings().data.display().to_string();
            ensure!(printed.contains(&name) || printed.contains(&dir), "{what} is not named: {printed}");
            Ok(false)
        }
    }
}

/// Makes sure that node 3 is not the leader and that all nodes follow the leader. Returns the leader.
async fn leader_other_than_3(cluster: &Cluster) -> Result<u64> {
    if cluster.leader().await? == 3 {
        cluster.node(3).kill().await?;
        eventually("another leader", || async {
            ensure!(cluster.leader().await? != 3, "node 3 leads");
            Ok(())
        })
        .await?;
        cluster.node(3).start().await?;
    }
    cluster.settled().await?;
    cluster.leader().await
}

/// Fails a flush of entries or votes on node 3, and returns the line that it logs.
async fn fails_to_flush(cluster: &Cluster, what: &str) -> Result<String> {
    // Node 3 must be a follower, so that it receives entries or votes below.
    let leader = leader_other_than_3(cluster).await?;
    let node = cluster.node(3);
    if what == "votes" {
        // No election can start before the fail point is armed, and none can be won without node 3's vote.
        // So that vote is the next thing that it flushes.
        let follower = cluster.node(3 - leader);
        follower.pause()?;
        cluster.node(leader).kill().await?;
        node.admin().arm("raft.log.sync", "error*1").await?;
        follower.resume()?;
    } else {
        node.admin().arm("raft.log.sync", "error*1").await?;
        commands(cluster, "/flush/entries", 20).await?;
    }
    let ended = node.wait_exit(WAIT_TIMEOUT).await?;
    ensure!(ended != Ended::Code(0), "the node exited with code 0");
    let printed = node.log_since_start();
    let failed = printed.lines().find(|line| line.contains("raft log write failed"));
    let failed = failed.with_context(|| format!("the failure is not logged: {printed}"))?;
    ensure!(!printed.contains("retrying"), "a flush was retried");
    cluster.start_all().await?;
    cluster.settled().await?;
    Ok(failed.to_owned())
}

/// Cases: RFT-14.
#[test]
fn a_failed_flush_stops_the_node() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        commands(&cluster, "/flush/before", 5).await?;
        let failed = fails_to_flush(&cluster, "entries").await?;
        ensure!(!failed.contains("entries=0"), "no entries were flushed: {failed}");
        ensure!(failed.contains("votes=0"), "votes were flushed: {failed}");
        let failed = fails_to_flush(&cluster, "votes").await?;
        ensure!(!failed.contains("votes=0"), "no votes were flushed: {failed}");
        ensure!(failed.contains("entries=0"), "entries were flushed: {failed}");
        Ok(())
    });
}
