//! The replies workload: writers of streams with `Headwater-Close-After` die, while nodes, the store and clocks fail.
//!
//! - A writer that still runs is *live*. Its stream must never be closed as `abandoned`.
//! - The stream of a dead writer must be. That is early within [`LIMIT`] of sending the last acknowledged request, or
//!   of the end of an outage that restarts the wait.
//! - Every acknowledged token is stored once, and in order.
//!
//! For a dead writer, only an outage of the whole cluster counts, and one of the store only if it outlasts the limit:
//! an idle node makes no requests that could show it an earlier one. At most one clock is wrong, and none drifts.

mod writer;

use super::chaos::{Options, Report, report_of, set_evict_after, wal_of};
use crate::harness::{Cluster, Ending, NODES, Reader, Wal, machine, sleep_ms};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use headwater_harness::chaos::Random;
use headwater_harness::{Client, wait_until};
use headwater_node_env::sim::Offsets;
use headwater_node_server::config::Routing;
use http::Method;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use writer::{Fate, Reply};

const LIMIT: Duration = Duration::from_secs(5);
/// Faults per run.
const ROUNDS: u64 = 3;
/// Writers at a time.
const LANES: u64 = 4;
/// How long after a stream is due its owner can tell a store that is down from a slow one.
const NOTICE_TIME: Duration = Duration::from_secs(3);
const MAX_SKEW: Duration = Duration::from_secs(20);
/// How long a stream may stay open without a reader, and then be listed as open.
const MAX_DELAY: Duration = Duration::from_secs(30 + 12);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Shutdown,
    ClusterPowerCut,
    Pause,
    Partition,
    LostQuorum,
    StoreCut,
    StoreCutOfOne,
}

const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::Kill,
    Fault::Shutdown,
    Fault::ClusterPowerCut,
    Fault::Pause,
    Fault::Partition,
    Fault::LostQuorum,
    Fault::StoreCut,
    Fault::StoreCut,
    Fault::StoreCutOfOne,
];

/// A time in which no node could accept an append.
struct Outage {
    start: Instant,
    end: Instant,
    /// Whether the nodes kept running, so that only a request to the store could show it to them.
    is_silent: bool,
}

impl Outage {
    /// Whether it must restart a wait that began at `wait_start` or later, and that no writer renewed after `silent_since`.
    fn restarts(&self, wait_start: Instant, silent_since: Instant) -> bool {
        let latest_due = self.start.max(silent_since) + LIMIT;
        let is_noticed = !self.is_silent || self.end > latest_due + NOTICE_TIME;
        self.start < wait_start + LIMIT && self.end > wait_start && is_noticed
    }
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |mut cluster| {
        let mut random = Random::new(seed);
        start(seed, &mut cluster, &mut random).await;
        let writers = Writers {
            client: cluster.client().with_batches(),
            is_done: Cell::new(false),
            all: RefCell::default(),
        };
        let lanes = try_join_all((0..LANES).map(|lane| writers.run_lane(seed, lane)));
        let faults = async {
            let outages = inject_faults(seed, &mut cluster, &mut random).await;
            writers.is_done.set(true);
            outages
        };
        let (outages, _) = tokio::try_join!(biased; faults, lanes)?;
        verify(seed, &cluster, writers.all.take(), &outages).await
    })
}

async fn start(seed: u64, cluster: &mut Cluster, random: &mut Random) {
    let is_released_early = random.below(2) == 0;
    cluster.configure(move |config| {
        config.client.routing = Routing::Forward;
        set_evict_after(seed, config, 2);
        if is_released_early {
            config.storage.idle_close = Duration::from_secs(1);
        }
    });
    cluster.flags = vec!["--allow-listing"];
    cluster.max_store_latency_ms = random.below(30);
    cluster.bootstrap(3).await;
}

struct Writers {
    client: Client,
    is_done: Cell<bool>,
    all: RefCell<Vec<(Reply, Option<Reader>)>>,
}

impl Writers {
    /// Writes one reply after another. The first lane has one reply that lasts, and in the second every writer dies.
    async fn run_lane(&self, seed: u64, lane: u64) -> Result<()> {
        let mut random = Random::new(seed * LANES + lane);
        for number in 0.. {
            let life = Duration::from_millis(random.below(8_000));
            let fate = match (lane, random.below(4)) {
                (0, _) => Fate::Lasts(&self.is_done),
                (_, 0) => Fate::Dies(Duration::ZERO),
                (1, _) | (_, 1) => Fate::Dies(life),
                _ => Fate::Finishes(life),
            };
            let mut reply = Reply::create(&self.client, format!("/{lane}/{number}"), &mut random).await?;
            let mut reader = None;
            if random.below(3) > 0 {
                reader = Some(Reader::over(self.client.clone(), &reply.nodes, &reply.stream));
            }
            reply
                .write(fate, &mut random)
                .await
                .with_context(|| format!("the writer of /{lane}/{number}"))?;
            self.all.borrow_mut().push((reply, reader));
            sleep_ms(random.below(2_000)).await;
            if self.is_done.get() {
                break;
            }
        }
        Ok(())
    }
}

async fn inject_faults(seed: u64, cluster: &mut Cluster, random: &mut Random) -> Result<Vec<Outage>> {
    let skewed = machine(1 + random.below(3));
    let mut outages = Vec::new();
    for _ in 0..ROUNDS {
        let max_skew_ms = MAX_SKEW.as_millis() as u64;
        let wall_ms = i64::try_from(random.below(2 * max_skew_ms))? - i64::try_from(max_skew_ms)?;
        cluster.world.set_offsets(&skewed, Offsets { wall_ms, ..Offsets::default() });
        sleep_ms(1_000 + random.below(3_000)).await;

        let fault = FAULTS[random.below(FAULTS.len() as u64) as usize];
        let node = 1 + random.below(3);
        let duration = Duration::from_millis(500 + random.below(12_000));
        let description = format!("{fault:?} node={node} duration={duration:?} skew={skewed}:{wall_ms}ms");
        println!("seed {seed}: {description}");
        cluster.world.record(format_args!("fault {description}"), &[]);
        let start = Instant::now();
        let stopped = inject(cluster, fault, node).await;
        sleep(duration).await;
        let end = Instant::now();
        match fault {
            Fault::ClusterPowerCut => outages.push(Outage { start, end, is_silent: false }),
            // A file WAL does not need the object store.
            Fault::StoreCut if wal_of(seed) == Wal::Objects => {
                outages.push(Outage { start, end, is_silent: true })
            }
            _ => {}
        }
        repair(cluster, &stopped).await?;
    }
    Ok(outages)
}

/// Returns the nodes that must be started again.
async fn inject(cluster: &mut Cluster, fault: Fault, node: u64) -> Vec<u64> {
    match fault {
        Fault::Kill => cluster.kill(node),
        Fault::Shutdown => {
            cluster.stop(node).await;
        }
        Fault::ClusterPowerCut => {
            for node in NODES {
                cluster.power_cut(node);
            }
        }
        Fault::Pause => cluster.pause(node),
        Fault::Partition => cluster.isolate(node),
        Fault::LostQuorum => {
            cluster.kill(node);
            cluster.kill(1 + node % 3);
        }
        Fault::StoreCut => {
            for link in cluster.store_links.values() {
                link.send_modify(|link| link.is_cut = true);
            }
        }
        Fault::StoreCutOfOne => cluster.store_links[&node].send_modify(|link| link.is_cut = true),
    }
    let running = cluster.running();
    NODES.into_iter().filter(|node| !running.contains(node)).collect()
}

async fn repair(cluster: &mut Cluster, stopped: &[u64]) -> Result<()> {
    for node in NODES {
        cluster.rejoin(node);
        cluster.store_links[&node].send_modify(|link| link.is_cut = false);
        if stopped.contains(&node) {
            cluster
                .try_start(cluster.config(node))
                .await
                .with_context(|| format!("restarting node {node}"))?;
        } else {
            cluster.resume(node);
        }
    }
    for node in NODES {
        if let Some(exit) = cluster.exit_result(node).await {
            bail!("node {node} exited unexpectedly: {exit:?}");
        }
        cluster.wait_until_serving(node).await;
    }
    Ok(())
}

async fn verify(
    seed: u64,
    cluster: &Cluster,
    replies: Vec<(Reply, Option<Reader>)>,
    outages: &[Outage],
) -> Result<()> {
    // A listing opens no stream, so it does not help those without a reader to end.
    wait_until("every reply to end", LIMIT + MAX_DELAY + MAX_SKEW, || expect_all_closed(cluster)).await?;
    let mut abandoned = 0;
    let mut finished = 0;
    for (reply, reader) in replies {
        let reader = reader.unwrap_or_else(|| Reader::start(cluster, &NODES, &reply.stream));
        let ending = reader.ending().await?;
        verify_ending(&reply, &ending, outages).with_context(|| format!("{}: {ending:?}", reply.stream))?;
        let stored = cluster.read(1, &reply.stream).await;
        ensure!(stored == ending.text, "{} has {stored:?}, but its reader saw {ending:?}", reply.stream);
        if reply.is_finished {
            finished += 1;
        } else {
            abandoned += 1;
        }
    }
    println!("seed {seed}: {abandoned} abandoned and {finished} finished replies");
    ensure!(abandoned > 0 && finished > 0, "{abandoned} abandoned and {finished} finished replies");
    cluster.assert_converged().await;
    Ok(())
}

async fn expect_all_closed(cluster: &Cluster) -> Result<()> {
    sleep(Duration::from_secs(1)).await;
    let response = cluster.request(1, Method::GET, "/__ds/streams?limit=1000", "").await;
    ensure!(response.status == 200, "{response:?}");
    for row in response.json()["streams"].as_array().context("no streams")? {
        ensure!(row["closed"] == true, "{row}");
    }
    Ok(())
}

fn verify_ending(reply: &Reply, ending: &Ending, outages: &[Outage]) -> Result<()> {
    let acknowledged = writer::text(reply.tokens);
    if reply.is_finished {
        ensure!(ending.reason.as_deref() == reply.reason, "expected the reason {:?}", reply.reason);
        ensure!(ending.text == acknowledged, "{} tokens were acknowledged", reply.tokens);
        return Ok(());
    }
    ensure!(ending.reason.as_deref() == Some("abandoned"), "its writer died");
    // The writer may have died with an append in flight.
    let is_complete = ending.text == acknowledged || ending.text == writer::text(reply.tokens + 1);
    ensure!(is_complete, "{} tokens were acknowledged", reply.tokens);
    let mut wait_start = reply.renewed;
    for outage in outages {
        if outage.restarts(wait_start, reply.died) {
            wait_start = outage.end;
        }
    }
    let early = (wait_start + LIMIT).saturating_duration_since(ending.at);
    ensure!(early.is_zero(), "closed {early:?} early");
    Ok(())
}
