//! The wrong-store workload: under client load, nodes are started on a copied, an older or an empty store.
//!
//! A seed determines the WAL format, which nodes make the mistake, how they went down and what else is down.

use super::chaos::{Options, Report, report_of, set_evict_after};
use crate::harness::{Cluster, NODES, StoreLocation, client_url, machine, sleep_ms};
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use headwater_harness::chaos::Random;
use headwater_harness::load::{Load, Shape};
use headwater_node_admin_api::Phase;
use headwater_node_metadata::NodeId;
use std::time::Duration;
use tokio::time::Instant;

const ROUNDS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// Copied after the nodes went down.
    Copied,
    /// Copied before data was committed.
    Older,
    Empty,
}

#[derive(Clone, Copy, Debug)]
enum Stop {
    Terminate,
    Kill,
    PowerCut,
}

#[derive(Debug)]
struct Mistake {
    kind: Kind,
    stop: Stop,
    /// The nodes that go down, in the order in which they start again.
    down: Vec<u64>,
    /// Those that start on the wrong store.
    wrong: Vec<u64>,
    /// Whether the node also has an empty data directory.
    erased: bool,
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| {
        Simulation { seed, bug: options.bug, cluster, random: Random::new(seed) }.run().await
    })
}

struct Simulation {
    seed: u64,
    bug: Option<&'static str>,
    cluster: Cluster,
    random: Random,
}

impl Simulation {
    async fn run(mut self) -> Result<()> {
        let seed = self.seed;
        self.cluster.configure(move |config| set_evict_after(seed, config, 2));
        self.cluster.max_store_latency_ms = self.random.below(30);
        for node in NODES.map(machine) {
            self.cluster.world.disk(&node).set_slow(Duration::from_millis(self.random.below(4)));
            self.cluster.world.delay("client", &node, Duration::from_millis(5 + self.random.below(30)));
        }
        self.cluster.bootstrap(3).await;
        let client = self.cluster.client();
        let shape =
            Shape { streams: 3, writers: 1, producers: 1, readers: 1, pause: Duration::from_millis(200) };
        let load = Load::start_at(&client, NODES.map(client_url).into(), shape).await?;
        for _ in 0..ROUNDS {
            load.progress(10).await?;
            let mistake = self.choose();
            println!("seed {}: {mistake:?}", self.seed);
            self.round(&mistake, &load).await.with_context(|| format!("{mistake:?}"))?;
        }
        load.progress(10).await?;
        load.verify_at(&client, NODES.map(|node| (node, client_url(node))).into()).await?;
        self.cluster.assert_converged().await;
        Ok(())
    }

    fn choose(&mut self) -> Mistake {
        let random = &mut self.random;
        let kind =
            [Kind::Copied, Kind::Copied, Kind::Older, Kind::Older, Kind::Empty][random.below(5) as usize];
        let (down, wrong) =
            match [(1, 1), (1, 1), (2, 1), (2, 2), (3, 1), (3, 2), (3, 3)][random.below(7) as usize] {
                // A majority on a current copy, with no node left on the original, has moved the cluster.
                (3, _) if kind == Kind::Copied => (3, 1),
                counts => counts,
            };
        let mut nodes = NODES.to_vec();
        nodes.rotate_left(random.below(3) as usize);
        nodes.truncate(down);
        let wrong = nodes[..wrong].to_vec();
        nodes.rotate_left(random.below(down as u64) as usize);
        let stop = [Stop::Terminate, Stop::Kill, Stop::PowerCut][random.below(3) as usize];
        Mistake { kind, stop, erased: down == 1 && random.below(3) == 0, down: nodes, wrong }
    }

    async fn pause_below(&mut self, millis: u64) {
        sleep_ms(self.random.below(millis)).await;
    }

    async fn round(&mut self, mistake: &Mistake, load: &Load) -> Result<()> {
        let older = match mistake.kind {
            Kind::Older => Some(self.copy_and_commit(load).await?),
            _ => None,
        };
        self.pause_below(1_500).await;
        for &node in &mistake.down {
            match mistake.stop {
                Stop::Terminate => drop(self.cluster.stop(node).await),
                Stop::Kill => self.cluster.kill(node),
                Stop::PowerCut => self.cluster.power_cut(node),
            }
            self.cluster.world.kill(&machine(node));
        }
        if mistake.erased {
            self.cluster.erase(&machine(mistake.down[0]));
        }
        self.pause_below(3_000).await;
        let store = older.unwrap_or_else(|| match mistake.kind {
            Kind::Empty => self.cluster.empty_store(),
            _ => self.cluster.copy_store(),
        });
        let before = store.contents().await;
        self.start_wrongly(mistake, &store).await?;
        ensure!(store.contents().await == before, "a node wrote to the wrong store");
        self.correct(mistake).await
    }

    /// Copies the store, and waits until the cluster has committed a data object that the copy lacks.
    async fn copy_and_commit(&mut self, load: &Load) -> Result<StoreLocation> {
        let copy = self.cluster.copy_store();
        let keys = copy.contents().await;
        let is_new =
            |object| !keys.iter().any(|(key, _)| *key == headwater_node_store::layout::data(object).as_ref());
        while !self.cluster.parts(1).metadata.view().newest_objects().any(is_new) {
            load.progress(5).await?;
        }
        Ok(copy)
    }

    /// Starts the nodes that are down, and watches those on the wrong store for a while.
    async fn start_wrongly(&mut self, mistake: &Mistake, store: &StoreLocation) -> Result<()> {
        let mut starts = Vec::new();
        for &node in &mistake.down {
            self.cluster.set_store(node, mistake.wrong.contains(&node).then_some(store));
            starts.push(self.launch(node));
            self.pause_below(1_000).await;
        }
        for (node, started) in mistake.down.iter().zip(join_all(starts).await) {
            match started {
                Ok(running) => self.cluster.adopt(running),
                Err(error) => ensure!(mistake.wrong.contains(node), "node {node} did not start: {error}"),
            }
        }
        let deadline = Instant::now() + Duration::from_secs(12);
        loop {
            let running =
                Vec::from_iter(self.cluster.running().into_iter().filter(|it| mistake.wrong.contains(it)));
            for &node in &running {
                let phase = self.cluster.parts(node).phase.borrow().clone();
                ensure!(!matches!(phase, Phase::Serving(_)), "node {node} serves from the wrong store");
            }
            if running.is_empty() || Instant::now() > deadline {
                return Ok(());
            }
            sleep_ms(20).await;
        }
    }

    fn launch(&mut self, node: u64) -> impl Future<Output = crate::harness::Started> + use<> {
        if let Some(bug) = self.bug {
            self.cluster.fail_point(node, bug, "error");
        }
        let mut config = self.cluster.config(node);
        // Without --join, an empty directory and an empty store are a new cluster.
        if config.node_id() == NodeId(1) {
            config.cluster.join = vec![format!("n2:{}", crate::harness::PEER_PORT)];
        }
        self.cluster.launch(&machine(node), config)
    }

    /// Restarts what is not running on the right store, and waits until the next mistake may be made.
    async fn correct(&mut self, mistake: &Mistake) -> Result<()> {
        let running = self.cluster.running();
        // A node that a majority on another store outvotes exits too.
        let nodes = NODES.into_iter().filter(|node| mistake.wrong.contains(node) || !running.contains(node));
        let nodes = Vec::from_iter(nodes);
        for &node in &nodes {
            ensure!(mistake.down.contains(&node), "node {node} was serving and has exited");
            self.cluster.discard(node);
            self.cluster.set_store(node, None);
        }
        for started in join_all(Vec::from_iter(nodes.into_iter().map(|node| self.launch(node)))).await {
            self.cluster.adopt(started?);
        }
        for node in NODES {
            self.cluster.wait_until_ready(node).await;
        }
        Ok(())
    }
}
