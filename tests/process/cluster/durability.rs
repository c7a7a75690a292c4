//! `kill -9` of one or all nodes under write load, on both stores. Every acknowledged append survives, once and
//! in order, and nothing is served before it is durable.

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::s3::{Effect, Rule};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Builder, Cluster, Store, eventually, is_long, run, scale};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

fn rounds() -> u64 {
    scale("HEADWATER_ROUNDS", 3, 50)
}

/// The number of appends between two kills. It varies by round and is the same in every run.
fn distance(round: u64) -> usize {
    1 + usize::try_from(round * 7919 % 97).unwrap_or(0)
}

/// A pause in the short form keeps the writers from taking the CPU from the other tests.
fn shape() -> Shape {
    Shape { pause: Duration::from_millis(if is_long() { 0 } else { 100 }), ..Default::default() }
}

fn builder(store: Store) -> Builder {
    headwater_harness::cluster!().slow_eviction().store(store).arg("--idle-close", "2s")
}

async fn kill_one_at_a_time(cluster: &Cluster) -> Result<()> {
    let load = Load::start(cluster, shape()).await?;
    load.progress(50).await?;
    for round in 0..rounds() {
        let victim = cluster.node(1 + round % 3);
        load.progress(distance(round)).await?;
        victim.restart_hard().await?;
        victim.wait_ready().await?;
    }
    load.progress(50).await?;
    load.verify(cluster).await?;
    cluster.settled().await?;
    Ok(())
}

async fn kill_all_at_once(cluster: &Cluster) -> Result<()> {
    let load = Load::start(cluster, shape()).await?;
    load.progress(50).await?;
    for round in 0..rounds() {
        load.progress(distance(round)).await?;
        cluster.kill_all().await?;
        cluster.start_all().await?;
    }
    load.progress(50).await?;
    load.verify(cluster).await?;
    cluster.settled().await?;
    Ok(())
}

#[test]
fn kill_9_of_one_node_loses_nothing_on_file() {
    run(async { kill_one_at_a_time(&builder(Store::File).start().await?).await });
}

#[test]
fn kill_9_of_all_nodes_loses_nothing_on_file() {
    run(async { kill_all_at_once(&builder(Store::File).start().await?).await });
}

#[test]
fn kill_9_of_one_node_loses_nothing_on_s3() {
    run(async {
        let cluster = builder(Store::S3).start().await?;
        let proxy = cluster.store_proxy()?;
        proxy.plant(vec![Rule::puts(Effect::LoseResponse).percent(3)]);
        kill_one_at_a_time(&cluster).await?;
        let (met, puts) = (proxy.affected(), proxy.requests("PUT"));
        println!("{met} of {puts} puts lost their response");
        ensure!(met > 0, "none of {puts} puts lost its response");
        Ok(())
    });
}

#[test]
fn kill_9_of_all_nodes_loses_nothing_on_s3() {
    run(async { kill_all_at_once(&builder(Store::S3).start().await?).await });
}

/// Cases: OBJ-03.
#[test]
fn lost_put_responses_are_harmless() {
    run(async {
        let cluster = builder(Store::S3).start().await?;
        let proxy = cluster.store_proxy()?;
        let load = Load::start(&cluster, shape()).await?;
        load.progress(50).await?;
        let epochs = epochs(&cluster).await?;
        for effect in [
            Effect::LoseResponse,
            Effect::FailAfterApplying(500),
            Effect::FailAfterApplying(409),
            Effect::FailAfterApplying(412),
        ] {
            let before = proxy.affected();
            proxy.plant(vec![Rule::puts(effect).percent(20)]);
            load.progress(if is_long() { 150 } else { 80 }).await?;
            ensure!(proxy.affected() > before, "{effect:?} affected no put");
        }
        proxy.clear();
        load.progress(50).await?;
        load.verify(&cluster).await?;
        ensure!(self::epochs(&cluster).await? == epochs, "a healthy node fenced itself");
        let mut own = 0.0;
        for node in cluster.nodes() {
            own += node.admin().metric("headwater_store_lost_answers_total").await?;
        }
        ensure!(own > 0.0, "no node found its own object after a lost response");
        cluster.settled().await?;
        Ok(())
    });
}

/// Cases: OBJ-01.
#[test]
fn store_throttling_ends_no_session() {
    run(async {
        let cluster = builder(Store::S3).start().await?;
        let proxy = cluster.store_proxy()?;
        let load = Load::start(&cluster, shape()).await?;
        load.progress(50).await?;
        let epochs = epochs(&cluster).await?;
        // In S3, deletes are POSTs and listings are GETs. A data object is read only if it is not in memory.
        for (method, percent) in [("PUT", 30), ("GET", 100), ("POST", 100)] {
            for status in [503, 429] {
                let rule = Rule::new(Effect::FailWithoutApplying(status), move |actual, _| {
                    actual.as_str() == method
                });
                proxy.plant(vec![rule.percent(percent)]);
                load.progress(if is_long() { 100 } else { 40 }).await?;
            }
        }
        ensure!(proxy.affected() > 0, "no request was refused");
        proxy.clear();
        load.progress(50).await?;
        load.verify(&cluster).await?;
        ensure!(self::epochs(&cluster).await? == epochs, "a session ended because the store was slow");
        cluster.settled().await?;
        Ok(())
    });
}

/// R2 and Google Cloud Storage accept one write to a key per second.
#[test]
fn throttled_writes_of_a_start_record_log_no_warning() {
    run(async {
        let cluster = builder(Store::S3).nodes(1).start().await?;
        let node = cluster.node(1);
        let proxy = cluster.store_proxy()?;
        node.terminate().await?;

        // Each write that follows an accepted one is refused, so the fifth completes the record.
        let writes = Arc::new(AtomicU64::new(0));
        let counter = writes.clone();
        proxy.plant(vec![Rule::new(Effect::FailWithoutApplying(429), move |method, path| {
            method == "PUT" && path.contains("/starts/") && counter.fetch_add(1, Relaxed) % 2 == 1
        })]);
        node.configure(|settings| {
            settings.env.insert("HEADWATER_SINGLE".to_owned(), "true".to_owned());
            settings.env.insert("HEADWATER_AUTH".to_owned(), "none".to_owned());
        });
        node.start().await?;
        eventually("the complete record", || async {
            ensure!(writes.load(Relaxed) >= 5);
            Ok(())
        })
        .await?;

        let log = node.log_since_start();
        ensure!(!log.lines().any(|line| line.contains("WARN") && line.contains("starts/")), "{log}");
        Ok(())
    });
}

/// Restarts a node with one HTTP method denied or, without one, with a missing bucket.
async fn probe_fails(denied: Option<&'static str>, operation: &str) -> Result<()> {
    let cluster = builder(Store::S3).nodes(1).start().await?;
    let (node, proxy, store) = (cluster.node(1), cluster.store_proxy()?, cluster.store_url());
    node.kill().await?;
    match denied {
        Some(denied) => proxy
            .plant(vec![Rule::new(Effect::FailWithoutApplying(403), move |method, path| {
                method == denied && (path.contains("/probe/") || denied == "POST")
            })]),
        None => node.configure(|settings| settings.store = store.replace("headwater", "elsewhere")),
    }
    node.spawn()?;
    let (ended, log) = (node.wait_exit(WAIT_TIMEOUT).await?, node.log_since_start());
    ensure!(ended == Ended::Code(1), "{denied:?}: ended with {ended:?}: {log}");
    ensure!(log.contains(&format!("probe failed to {operation}")), "{denied:?}: {log}");
    proxy.clear();
    node.configure(|settings| settings.store = store.to_owned());
    node.start().await
}

/// Cases: OBJ-09.
#[test]
fn a_missing_permission_or_bucket_fails_startup() {
    run(async {
        // Concurrently, because each node retries for 30 seconds before it exits.
        tokio::try_join!(
            probe_fails(Some("PUT"), "create"),
            probe_fails(Some("GET"), "read"),
            probe_fails(Some("POST"), "delete"),
            probe_fails(None, "create")
        )?;
        Ok(())
    });
}

async fn epochs(cluster: &Cluster) -> Result<Vec<serde_json::Value>> {
    let nodes = cluster.node(1).admin().nodes().await?;
    Ok(nodes.into_iter().map(|node| node["epoch"].clone()).collect())
}

/// They are written with direct I/O. The sizes are on both sides of the threshold and of a block's boundary.
#[test]
fn large_appends_survive_a_kill_before_and_after_their_commit() {
    const SIZES: [usize; 4] = [512 << 10, (512 << 10) - 1, (1 << 20) + 1, (3 << 20) - 128];

    run(async {
        let builder = builder(Store::File).nodes(1).env("HEADWATER_FAULTS", "stream.append.busy_wal=error");
        let cluster = builder.start().await?;
        let (client, node) = (cluster.client(), cluster.node(1));
        let url = |writer: u8| node.url(&format!("/large/{writer}"));
        let bodies = |writer: u8| SIZES.map(|len| Vec::from_iter((writer..251).cycle().take(len)));
        let write = async |writer| {
            for body in bodies(writer) {
                client.append(url(writer), body).await?;
            }
            anyhow::Ok(())
        };

        try_join_all((0..4).map(|writer| client.create(url(writer)))).await?;
        try_join_all((0..4).map(write)).await?;
        let was_written_once = async || {
            let in_wal = node.admin().metric("headwater_wal_bytes_total").await?;
            ensure!(in_wal < (5 * SIZES[1]) as f64, "the WAL has {in_wal} bytes");
            anyhow::Ok(())
        };
        was_written_once().await?;
        node.restart_hard().await?;
        node.wait_ready().await?;

        try_join_all((0..4).map(write)).await?;
        was_written_once().await?;
        eventually("the release of the streams", || async {
            ensure!(node.admin().metric("headwater_open_streams").await? == 0.0);
            Ok(())
        })
        .await?;
        node.restart_hard().await?;
        node.wait_ready().await?;

        for writer in 0..4 {
            ensure!(
                client.read_all(&url(writer)).await? == bodies(writer).concat().repeat(2),
                "writer {writer}"
            );
        }
        Ok(())
    });
}
