//! Membership over a cluster's life: replacing dead nodes, restarting with new addresses, and internal errors.
//! Partitions and slow links are tested on simulated time, in `tests/simulation/raft` and `tests/simulation`.

use anyhow::{Context, Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{
    Client, Cluster, REQUEST_TIMEOUT, Response, eventually, placed_stream, reads_everywhere, run,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, JoinSet};

/// Creates streams one at a time through the given nodes until stopped, and measures the longest gap between two.
struct Creator {
    created: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<Duration>,
}

impl Creator {
    fn start(urls: Vec<String>) -> Creator {
        let (created, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (counter, stopping) = (created.clone(), stop.clone());
        let task = tokio::spawn(async move {
            let (client, mut longest, mut last) = (Client::new(), Duration::ZERO, Instant::now());
            for number in 0_usize.. {
                if stopping.load(Ordering::Relaxed) {
                    break;
                }
                let url = format!("{}/created/{number}", urls[number % urls.len()]);
                let response =
                    client.put(url).content_type("text/plain").limit(REQUEST_TIMEOUT).follow().await;
                if response.is_ok_and(|response| response.status.is_success()) {
                    counter.fetch_add(1, Ordering::Relaxed);
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            longest.max(last.elapsed())
        });
        Creator { created, stop, task }
    }

    /// Waits until `more` further streams are created.
    async fn progress(&self, more: u64) -> Result<()> {
        let before = self.created.load(Ordering::Relaxed);
        eventually("creates", || async {
            let created = self.created.load(Ordering::Relaxed) - before;
            ensure!(created >= more, "{created} of {more}");
            Ok(())
        })
        .await
    }

    async fn stop(self) -> Result<Duration> {
        self.stop.store(true, Ordering::Relaxed);
        Ok(self.task.await?)
    }
}

/// The node ids of the voters, according to one node.
async fn voters(cluster: &Cluster, through: u64) -> Result<Vec<u64>> {
    let view = cluster.node(through).admin().cluster().await?;
    let voters = view["voters"].as_array().context("no voters")?;
    let mut ids: Vec<u64> = voters.iter().filter_map(|it| it.as_u64().or(it["node"].as_u64())).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Cases: RFT-07.
#[test]
fn a_dead_node_is_replaced_under_load() {
    run(async {
        let mut cluster = headwater_harness::cluster!().arg("--evict-after", "3s").start().await?;
        let mut streams = Vec::new();
        for number in 0..6 {
            let stream = format!("/replaced/{number}");
            placed_stream(&cluster, cluster.node(1), &stream).await?;
            streams.push(stream);
        }
        let creator = Creator::start(vec![cluster.node(1).base(), cluster.node(2).base()]);
        // The node is lost permanently, with its disk and its address.
        cluster.node(3).kill().await?;
        cluster.node(3).wipe()?;
        creator.progress(10).await.context("after the failure")?;
        cluster.add(4).await?.start().await?;
        eventually("the new node to replace the dead voter", || async {
            let found = voters(&cluster, 1).await?;
            ensure!(found == [1, 2, 4], "the voters are {found:?}");
            Ok(())
        })
        .await?;
        for stream in &streams {
            cluster.client().append(cluster.url(4, stream), "after\n").await?;
            reads_everywhere(&cluster, stream, format!("first of {stream}\nafter\n").as_bytes()).await?;
            ensure!(cluster.owner(stream).await? != Some(3), "the dead node still owns {stream}");
        }
        creator.progress(10).await.context("after the replacement")?;
        println!("the longest pause between two creates was {:?}", creator.stop().await?);
        cluster.settled().await.map(|_| ())
    });
}

async fn redirects_to_current_addresses(cluster: &Cluster, stream: &str) -> Result<()> {
    let bases: Vec<String> = cluster.nodes().iter().map(headwater_harness::Node::base).collect();
    for node in cluster.running() {
        let response = cluster.client().get(node.url(stream)).send().await?;
        let Some(location) = response.header("location") else { continue };
        ensure!(bases.iter().any(|base| location.starts_with(base.as_str())), "sent to {location}");
    }
    Ok(())
}

/// Cases: RFT-09.
#[test]
fn nodes_restart_in_any_order_with_new_addresses() {
    run(async {
        let cluster = headwater_harness::cluster!().arg("--evict-after", "3s").start().await?;
        let load =
            Load::start(&cluster, Shape { streams: 3, writers: 1, readers: 0, ..Shape::default() }).await?;
        load.progress(50).await?;
        let stream = "/restarted/stream";
        placed_stream(&cluster, cluster.node(1), stream).await?;
        // All are killed under load. Two of three restart, which is a quorum.
        cluster.kill_all().await?;
        for id in [3, 2] {
            cluster.node(id).spawn()?;
        }
        for id in [3, 2] {
            cluster.node(id).wait_ready().await?;
        }
        load.progress(20).await?;
        cluster.node(1).start().await?;
        load.verify(&cluster).await?;

        // Every port changes, no node has `--join`, and the node that bootstrapped the cluster starts last.
        let mut text = format!("first of {stream}\n");
        for round in 0..2 {
            cluster.kill_all().await?;
            for id in cluster.ids() {
                cluster.move_addresses(id).await?;
                cluster.node(id).configure(|settings| settings.join.clear());
            }
            for id in [3, 2] {
                cluster.node(id).spawn()?;
            }
            for id in [3, 2] {
                cluster.node(id).wait_ready().await?;
            }
            let line = format!("round {round}\n");
            text.push_str(&line);
            eventually("an append", || cluster.client().append(cluster.url(2, stream), line.clone())).await?;
            cluster.node(1).start().await?;
            cluster.settled().await?;
            reads_everywhere(&cluster, stream, text.as_bytes()).await?;
            redirects_to_current_addresses(&cluster, stream).await?;
        }
        Ok(())
    });
}

/// Sends twenty concurrent creates, spread over the nodes. None may hang.
async fn burst(cluster: &Cluster, prefix: &str) -> Result<Vec<Response>> {
    let mut in_flight = JoinSet::new();
    for number in 0..20 {
        let url = cluster.url(1 + number % 3, &format!("{prefix}/{number}"));
        in_flight.spawn(async move {
            Client::new().put(url).content_type("text/plain").limit(Duration::from_secs(15)).send().await
        });
    }
    let mut responses = Vec::new();
    while let Some(response) = in_flight.join_next().await {
        // The exiting node may break a connection, but no request may time out.
        match response? {
            Ok(response) => responses.push(response),
            Err(error) => ensure!(
                !format!("{error:#}").contains("no final response"),
                "{prefix}: a call hangs: {error:#}"
            ),
        }
    }
    Ok(responses)
}

/// Cases: RFT-12.
#[test]
fn an_internal_raft_error_hangs_no_request() {
    run(async {
        let cluster = headwater_harness::cluster!()
            .arg("--snapshot-every", "40")
            .arg("--evict-after", "3s")
            .start()
            .await?;
        for (round, (point, cause)) in [
            ("raft.apply", "raft.apply"),
            ("raft.log.read", "raft.log.read"),
            ("raft.snapshot.written", "raft.snapshot.written"),
            ("raft.peer.read", "written by another version"),
        ]
        .into_iter()
        .enumerate()
        {
            let leader = cluster.leader().await?;
            // Only a follower can fail to decode what the leader sends.
            let broken = if round % 2 == 0 && point != "raft.peer.read" { leader } else { 1 + leader % 3 };
            let node = cluster.node(broken);
            node.admin().arm(point, "error").await?;
            let (mut refused, mut ended) = (0, None);
            for number in 0..20 {
                let responses = burst(&cluster, &format!("/inside/{round}/{number}")).await.context(point)?;
                refused += responses.iter().filter(|response| response.status == 503).count();
                ended = node.poll_exit();
                if ended.is_some() {
                    break;
                }
            }
            let ended = match ended {
                Some(ended) => ended,
                None => node.wait_exit(WAIT_TIMEOUT).await?,
            };
            ensure!(ended == Ended::Code(1), "{point}: exited with {ended:?}");
            let printed = node.log_since_start();
            ensure!(printed.contains(cause), "{point}: the cause is not logged: {}", node.last_lines(10));
            println!("{point}: {refused} requests got 503");
            // The other two keep serving.
            for number in 0..5 {
                let url = cluster.url(1 + broken % 3, &format!("/inside/after-{round}/{number}"));
                cluster.ensure_stream(&url).await?;
            }
            node.start().await.with_context(|| point.to_owned())?;
            cluster.settled().await.with_context(|| point.to_owned())?;
        }
        Ok(())
    });
}

#[test]
fn a_node_names_its_unreachable_peer_address() {
    run(async {
        let mut cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, closed) =
            (cluster.add(2).await?, format!("127.0.0.1:{}", headwater_harness::ports::reserve()));
        node.configure(|settings| settings.advertise_peer = Some(closed.clone()));
        node.spawn()?;
        eventually("the address in the log", || async {
            ensure!(node.log().contains(&format!("receives nothing at {closed}")), "{}", node.last_lines(5));
            Ok(())
        })
        .await?;
        ensure!(!node.log().contains("restore"), "{}", node.log());
        Ok(())
    });
}
