//! Seeded random faults. A round's seed alone determines its faults, their targets and their duration, so a
//! failing round can be replayed as far as real processes allow.
//!
//! A round has up to three concurrent faults: one each for processes, the network and the store. The kinds
//! rotate with coprime periods, so seven consecutive rounds cover every kind, and 210 every combination. A
//! fault counts as covered only if it affected something.

use crate::cluster::Cluster;
use crate::load::Load;
use crate::node::{Ended, Node};
use crate::s3::{Effect, Rule};
use crate::{eventually, wait_until};
use anyhow::{Context, Result, anyhow, ensure};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A random number generator (SplitMix64).
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// The next number below `limit`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit.max(1)
    }
}

/// The seed of this run: `HEADWATER_SEED`, or the one that `tests/run long simulation` has drawn. Otherwise it is a
/// constant, so that results depend only on the code.
pub fn seed() -> u64 {
    let seed = std::env::var("HEADWATER_SEED").or_else(|_| std::env::var("HEADWATER_TEST_DRAWN_SEED"));
    seed.ok().and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

/// The number of consecutive rounds that cover every kind of fault.
pub const EVERY_KIND: u64 = 7;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`, and a restart after a while.
    Kill,
    /// All nodes are killed at once.
    KillAll,
    /// `SIGSTOP` for a while.
    Pause,
    /// `SIGTERM`, and a restart.
    Stop,
    /// The node is killed and restarts with its clock set ahead.
    Clock,
    /// An operator evicts a live node.
    Evict,
    /// The node's peer traffic is silently dropped. It still reaches the store and clients.
    Isolate,
    /// The node's peer connections are reset.
    Reset,
    /// The node's requests to its peers are dropped. Their requests still reach it.
    Mute,
    /// The peers' connections to the node are delayed.
    Delay,
    /// The store applies requests and loses the responses.
    StoreLosesResponses,
    /// The store applies requests and reports failure.
    StoreFalseErrors,
    /// The store rejects requests with 503.
    StoreRejects,
    /// The store is slow.
    StoreSlow,
    /// One node cannot reach the store.
    StoreCut,
    /// An operator transfers streams during the round.
    Transfer,
}

use Fault::*;

const PROCESSES: [Option<Fault>; 7] =
    [Some(Kill), Some(Pause), Some(KillAll), None, Some(Clock), Some(Stop), Some(Evict)];
const NETWORKS: [Option<Fault>; 5] = [Some(Isolate), None, Some(Delay), Some(Reset), Some(Mute)];
const STORES: [Option<Fault>; 6] = [
    Some(StoreLosesResponses),
    Some(StoreSlow),
    None,
    Some(StoreCut),
    Some(StoreRejects),
    Some(StoreFalseErrors),
];

/// The faults of one round.
#[derive(Clone, Debug)]
pub struct Round {
    /// The round's seed.
    pub seed: u64,
    /// The faults, each with its target node. Some kinds ignore the target.
    pub faults: Vec<(Fault, u64)>,
    /// How long they last.
    pub duration: Duration,
    /// The number of appends to acknowledge before the faults start.
    after: usize,
    /// Randomness for the clock offset and other choices.
    entropy: u64,
}

impl Round {
    /// Derives a round from its seed.
    pub fn of(seed: u64, nodes: u64, on_s3: bool) -> Round {
        let mut random = Random::new(seed);
        let turn = |kinds: &[Option<Fault>]| kinds[usize::try_from(seed % kinds.len() as u64).unwrap_or(0)];
        // A directory store has no connection that could fail. It can only be slow.
        let store = turn(&STORES).filter(|fault| on_s3 || *fault == StoreSlow);
        let transfer = seed.is_multiple_of(2).then_some(Transfer);
        let kinds = [turn(&PROCESSES), turn(&NETWORKS), store, transfer];
        let faults = kinds.into_iter().flatten().map(|kind| (kind, 1 + random.below(nodes))).collect();
        // Every third round lasts long enough for a silent node to lose its streams.
        let long = if seed.is_multiple_of(3) { 4_000 } else { 0 };
        Round {
            seed,
            faults,
            duration: Duration::from_millis(100 + long + random.below(3_000)),
            after: 1 + usize::try_from(random.below(40)).unwrap_or(0),
            entropy: random.below(u64::MAX),
        }
    }
}

/// How long a fault may be extended until it has affected something.
const MAX_EXTENSION: Duration = Duration::from_secs(20);

impl Round {
    /// Waits for the round's duration, and then until the fault has had an effect. Returns whether it has.
    async fn last(&self, affected: impl Fn() -> bool) -> bool {
        tokio::time::sleep(self.duration).await;
        let affected = wait_until("the fault to have an effect", MAX_EXTENSION, || async {
            ensure!(affected());
            Ok(())
        });
        affected.await.is_ok()
    }
}

/// How often each kind of fault had an effect.
#[derive(Debug, Default)]
pub struct Seen(BTreeMap<Fault, u64>);

impl Seen {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: Seen) {
        for (fault, count) in other.0 {
            *self.0.entry(fault).or_default() += count;
        }
    }

    /// Fails unless every kind of fault in these rounds had an effect.
    pub fn covers(&self, seed: u64, rounds: u64, nodes: u64, on_s3: bool) -> Result<()> {
        for (fault, _) in (seed..seed + rounds).flat_map(|seed| Round::of(seed, nodes, on_s3).faults) {
            ensure!(self.0.contains_key(&fault), "{fault:?} never had an effect: {:?}", self.0);
        }
        Ok(())
    }
}

/// Runs `count` rounds of faults under load, with consecutive seeds. After each round, all nodes must be ready
/// and the load must make progress.
pub async fn rounds(cluster: &Cluster, load: &Load, seed: u64, count: u64) -> Result<Seen> {
    let mut seen = Seen::default();
    for seed in seed..seed + count {
        let round = Round::of(seed, cluster.ids().len() as u64, cluster.store_proxy().is_ok());
        let context = || format!("round {seed}: {:?} for {:?}", round.faults, round.duration);
        println!("{}", context());
        load.progress(round.after).await.with_context(context)?;
        let faults = round.faults.iter().map(|(fault, node)| inject(cluster, load, &round, *fault, *node));
        for affected in join_all(faults).await {
            if let Some(fault) = affected.with_context(context)? {
                *seen.0.entry(fault).or_default() += 1;
            }
        }
        for node in cluster.nodes() {
            node.wait_ready().await.with_context(context)?;
        }
        load.progress(5).await.with_context(context)?;
    }
    Ok(seen)
}

/// Injects a fault for the round's duration and then clears it. Returns the fault if it had an effect.
async fn inject(
    cluster: &Cluster,
    load: &Load,
    round: &Round,
    fault: Fault,
    node: u64,
) -> Result<Option<Fault>> {
    let affected = match fault {
        Kill | KillAll | Pause | Stop | Clock => {
            on_process(cluster, round, fault, cluster.node(node)).await?;
            true
        }
        Isolate | Reset | Mute | Delay => on_network(cluster, round, fault, node).await?,
        StoreSlow if cluster.store_proxy().is_err() => on_puts(cluster, round).await,
        StoreLosesResponses | StoreFalseErrors | StoreRejects | StoreSlow | StoreCut => {
            let effect = match fault {
                StoreLosesResponses => Effect::LoseResponse,
                StoreFalseErrors => Effect::FailAfterApplying(500),
                StoreRejects => Effect::FailWithoutApplying(503),
                StoreSlow => Effect::Delay(Duration::from_millis(300)),
                _ => Effect::Hang,
            };
            let rule = match fault {
                StoreCut => Rule::of_node(effect, node),
                _ => Rule::new(effect, |_, _| true).percent(40),
            };
            let proxy = cluster.store_proxy()?;
            let before = proxy.affected();
            proxy.plant(vec![rule]);
            let affected = round.last(|| proxy.affected() > before).await;
            proxy.clear();
            affected
        }
        Evict => {
            let evicted = eventually("an eviction", || evict(cluster, node)).await;
            evicted.is_ok()
        }
        Transfer => transfer(cluster, load, round).await,
    };
    Ok(affected.then_some(fault))
}

async fn on_process(cluster: &Cluster, round: &Round, fault: Fault, node: &Node) -> Result<()> {
    match fault {
        KillAll => {
            cluster.kill_all().await?;
            cluster.nodes().iter().try_for_each(Node::spawn)
        }
        Pause => {
            node.pause()?;
            tokio::time::sleep(round.duration).await;
            node.resume()
        }
        Stop => {
            let ended = node.terminate().await?;
            ensure!(ended == Ended::Code(0), "node {} ended with {ended:?}", node.id());
            node.spawn()
        }
        Clock => {
            node.kill().await?;
            // Only forward. A separate test covers a clock that goes back.
            let ahead = 1_000 + round.entropy % 60_000;
            node.configure(|settings| {
                let offset = settings.env.entry("HEADWATER_FAULT_CLOCK_OFFSET_MS".to_owned()).or_default();
                *offset = (offset.parse::<u64>().unwrap_or(0) + ahead).to_string();
            });
            node.spawn()
        }
        _ => {
            node.kill().await?;
            tokio::time::sleep(round.duration).await;
            node.spawn()
        }
    }
}

async fn on_network(cluster: &Cluster, round: &Round, fault: Fault, node: u64) -> Result<bool> {
    let proxies = cluster.ids().into_iter().map(|id| cluster.peer_proxy(id)).collect::<Result<Vec<_>>>()?;
    let affected = || proxies.iter().map(|proxy| proxy.affected()).sum::<u64>();
    let before = affected();
    match fault {
        Delay => cluster.peer_proxy(node)?.delay(Duration::from_millis(80)),
        Mute => cluster.mute(node)?,
        _ => {
            if fault == Reset {
                proxies.iter().for_each(|proxy| proxy.reset_when_cut());
            }
            cluster.isolate(node)?;
        }
    }
    let affected = round.last(|| affected() > before).await;
    cluster.heal();
    Ok(affected)
}

/// Slows every node's writes to a store that has no proxy.
async fn on_puts(cluster: &Cluster, round: &Round) -> bool {
    let point = "store.wal.before_put";
    let start_time = Instant::now();
    let mut affected = false;
    // A node that is killed meanwhile restarts without the fail point, so retry until one is armed.
    while !affected && start_time.elapsed() < MAX_EXTENSION {
        for node in cluster.running() {
            affected |= node.admin().arm(point, "sleep:200").await.is_ok();
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::time::sleep(round.duration.saturating_sub(start_time.elapsed())).await;
    for node in cluster.running() {
        let _ = node.admin().arm(point, "off").await;
    }
    affected
}

/// Evicts a live node through any other node that responds.
async fn evict(cluster: &Cluster, node: u64) -> Result<()> {
    let mut last = None;
    for other in cluster.running().filter(|other| other.id() != node) {
        match other.admin().evict(node).await {
            Ok(()) => return Ok(()),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| anyhow!("no other node is running")))
}

/// Transfers the load's streams to random nodes for the round's duration, and at least once.
async fn transfer(cluster: &Cluster, load: &Load, round: &Round) -> bool {
    let mut random = Random::new(round.entropy);
    let mut pick = |among: usize| usize::try_from(random.below(among as u64)).unwrap_or(0);
    let (nodes, streams) = (cluster.nodes(), load.streams());
    let (until, mut affected) = (Instant::now() + round.duration, false);
    while Instant::now() < until || (!affected && Instant::now() < until + MAX_EXTENSION) {
        let (through, to, stream) = (pick(nodes.len()), pick(nodes.len()), pick(streams.len()));
        let admin = nodes[through].admin();
        let request = admin.transfer(&streams[stream], nodes[to].id());
        affected |= matches!(tokio::time::timeout(MAX_EXTENSION, request).await, Ok(Ok(())));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    affected
}
