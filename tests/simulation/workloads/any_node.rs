//! The any-node workload: every node forwards appends and relays live reads, during kills, partitions and transfers.
//!
//! Besides the history, it checks that an SSE response ends only when its own node is killed or has no session.

use super::chaos::{Options, Report, report_of, set_evict_after};
use crate::harness::{CLIENT_PORT, Cluster, NODES, client_url, machine, sleep_ms, url};
use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::try_join_all;
use headwater_harness::chaos::Random;
use headwater_harness::history::{Event, History};
use headwater_harness::load::{Load, Shape};
use headwater_harness::raw::Raw;
use headwater_harness::sse::Events;
use headwater_harness::{Client, eventually};
use headwater_node_admin_api::Phase;
use headwater_node_env::sim::World;
use headwater_node_metadata::Session;
use headwater_node_server::Components;
use headwater_node_server::config::Routing;
use http::Method;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Readers per node: one that stays connected, one that reconnects often and two that poll.
const READERS: u64 = 4;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Partition,
    Transfer,
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| {
        let random = Random::new(seed);
        Simulation { seed, bug: options.bug, cluster, random, batched: 0, shared: 0, upstream: 0 }.run().await
    })
}

struct Simulation {
    seed: u64,
    bug: Option<&'static str>,
    cluster: Cluster,
    random: Random,
    /// Totals of the processes that have ended.
    batched: u64,
    shared: u64,
    upstream: u64,
}

impl Simulation {
    async fn run(mut self) -> Result<()> {
        self.start().await;
        let client = self.cluster.client();
        let shape =
            Shape { streams: 1, writers: 1, producers: 2, readers: 0, pause: Duration::from_millis(350) };
        let load = Load::start_at(&client, NODES.map(client_url).into(), shape).await?;
        let stream = &*load.streams()[0];
        let processes =
            Processes(RefCell::new(NODES.map(|node| (node, self.cluster.parts(node).clone())).into()));
        let reader = |number: u64| Reader {
            id: 1_000 + number,
            node: 1 + number / READERS,
            stream,
            world: self.cluster.world.clone(),
            client: &client,
            history: load.history(),
            processes: &processes,
            offset: RefCell::new("-1".to_owned()),
        };
        let readers: Vec<Reader> = (0..READERS * 3).map(reader).collect();
        let reading = try_join_all(readers.iter().map(|reader| reader.run(self.random.below(u64::MAX))));
        let faults = async {
            let mut faults = [Fault::Kill, Fault::Partition, Fault::Transfer];
            faults.rotate_left(self.random.below(3) as usize);
            load.progress(5).await?;
            for fault in faults {
                self.round(fault, stream, &processes).await?;
                load.progress(5).await?;
            }
            catch_up(&client, stream, &readers).await
        };
        tokio::select! {
            biased;
            result = faults => result?,
            Err(error) = reading => return Err(error),
        }
        drop(readers);
        load.verify_at(&client, NODES.map(|node| (node, client_url(node))).into()).await?;
        NODES.into_iter().for_each(|node| self.count(node));
        let Simulation { seed, batched, shared, upstream, .. } = self;
        println!("seed {seed}: {batched} batched appends, {shared} shared reads, {upstream} upstream reads");
        ensure!(batched > 0 && shared > 0 && upstream > 0, "nothing was batched, shared or relayed");
        Ok(())
    }

    async fn start(&mut self) {
        let seed = self.seed;
        self.cluster.configure(move |config| {
            config.client.routing = Routing::Forward;
            set_evict_after(seed, config, 1);
            config.client.sse_life = Duration::from_secs(3_600);
        });
        self.cluster.max_store_latency_ms = self.random.below(10);
        NODES.into_iter().for_each(|node| self.plant_bug(node));
        self.cluster.bootstrap(3).await;
        // Peers are slower than clients, so that a client can overtake a message between nodes.
        for from in NODES {
            for to in NODES.into_iter().filter(|to| *to != from) {
                let delay = Duration::from_millis(5 + self.random.below(45));
                self.cluster.world.delay(&machine(from), &machine(to), delay);
            }
        }
    }

    fn plant_bug(&self, node: u64) {
        self.bug.iter().for_each(|bug| self.cluster.fail_point(node, bug, "error"));
    }

    fn count(&mut self, node: u64) {
        let counters = self.cluster.parts(node).frontend.fanout_counters();
        self.batched += self.cluster.hits(node, "http.batch.received");
        self.shared += counters.shared_reads;
        self.upstream += counters.upstream_reads;
    }

    /// Injects a fault, mostly on the stream's owner, and repairs it.
    async fn round(&mut self, fault: Fault, stream: &str, processes: &Processes) -> Result<()> {
        let any = 1 + self.random.below(3);
        let node = self.cluster.owner(any, stream).filter(|_| self.random.below(4) > 0).unwrap_or(any);
        let duration = Duration::from_millis(100 + self.random.below(2_000));
        println!("seed {}: {fault:?} node={node} duration={duration:?}", self.seed);
        self.cluster.world.record(format_args!("fault {fault:?} node={node}"), &[]);
        match fault {
            Fault::Kill => {
                self.count(node);
                processes.0.borrow_mut().remove(&node);
                self.cluster.kill(node);
                sleep(duration).await;
                self.plant_bug(node);
                self.cluster.try_start(self.cluster.config(node)).await?;
                processes.0.borrow_mut().insert(node, self.cluster.parts(node).clone());
            }
            Fault::Partition => {
                self.cluster.isolate(node);
                sleep(duration).await;
                self.cluster.rejoin(node);
            }
            Fault::Transfer => {
                for to in [1 + node % 3, 1 + self.random.below(3)] {
                    let request = format!(r#"{{"stream":"{stream}","to":{to}}}"#);
                    let response = self.cluster.admin(any, Method::POST, "/admin/transfer", &request).await;
                    ensure!(matches!(response.status.as_u16(), 200 | 202 | 409 | 503), "{response:?}");
                    sleep(duration / 3).await;
                }
            }
        }
        for node in NODES {
            self.cluster.wait_until_serving(node).await;
        }
        Ok(())
    }
}

/// The running process of each node.
struct Processes(RefCell<BTreeMap<u64, Arc<Components>>>);

impl Processes {
    /// The session that a node serves, unless any node knows that it has ended.
    fn session(&self, node: u64) -> Option<Session> {
        let processes = self.0.borrow();
        let Phase::Serving(session) = *processes.get(&node)?.phase.borrow() else { return None };
        processes.values().all(|parts| parts.metadata.view().retired(session).is_none()).then_some(session)
    }
}

/// Waits until every reader has what the stream has now.
async fn catch_up(client: &Client, stream: &str, readers: &[Reader<'_>]) -> Result<()> {
    let tail = eventually("the tail", || async {
        let response = client.head(url(1, stream)).send().await?.expect(200)?;
        response.next_offset().map(str::to_owned).context("no offset")
    });
    let tail = tail.await?;
    eventually("every reader to reach the tail", || async {
        match readers.iter().find(|reader| *reader.offset.borrow() < tail) {
            Some(reader) => bail!("reader {} is at {}, not {tail}", reader.id, reader.offset.borrow()),
            None => Ok(()),
        }
    })
    .await
}

/// A live reader that always uses the same node.
struct Reader<'a> {
    id: u64,
    node: u64,
    stream: &'a str,
    world: World,
    client: &'a Client,
    history: &'a History,
    processes: &'a Processes,
    offset: RefCell<String>,
}

impl Reader<'_> {
    /// Reads until it is cancelled or finds a violation.
    async fn run(&self, seed: u64) -> Result<()> {
        let mut random = Random::new(seed);
        loop {
            match self.id % READERS {
                0 => self.events(u64::MAX).await?,
                1 => self.events(1 + random.below(4)).await?,
                _ => self.poll().await?,
            }
            sleep_ms(1 + random.below(700)).await;
        }
    }

    fn target(&self, live: &str) -> String {
        format!("{}?offset={}&live={live}", self.stream, self.offset.borrow())
    }

    fn record(&self, began: Duration, next: &str, body: String, up_to_date: bool) {
        let from = self.offset.replace(next.to_owned());
        let read = Event::Read { reader: self.id, from, next: next.to_owned(), body, up_to_date };
        self.history.record(self.stream, began, read);
    }

    async fn poll(&self) -> Result<()> {
        let began = self.history.now();
        let request = self.client.get(url(self.node, &self.target("long-poll")));
        let Ok(response) = request.send().await else { return Ok(()) };
        match (response.status.as_u16(), response.next_offset()) {
            (200 | 204, Some(next)) => self.record(began, next, response.text(), response.up_to_date()),
            (502 | 503, _) => {}
            _ => bail!("reader {}: {}", self.id, response.describe()),
        }
        Ok(())
    }

    /// Reads this many `control` events, unless the connection breaks.
    async fn events(&self, count: u64) -> Result<()> {
        let (began, target) = (self.history.now(), self.target("sse"));
        let session = self.processes.session(self.node);
        let address = format!("{}:{CLIENT_PORT}", machine(self.node));
        let Ok(socket) = self.world.env("client").net.connect(&address).await else { return Ok(()) };
        let Ok(mut events) = Events::over(Raw::over(socket), &target).await else { return Ok(()) };
        if matches!(events.head.status, 502 | 503) {
            return Ok(());
        }
        ensure!(events.head.status == 200, "reader {}: {:?}", self.id, events.head);
        let (mut body, mut left) = (Vec::new(), count);
        while left > 0 {
            let Ok(event) = events.next().await else { return Ok(()) };
            // A node without a session ends live reads, and forwards new ones, which then end with their owner.
            if event.is_none() && (session.is_none() || session != self.processes.session(self.node)) {
                return Ok(());
            }
            let event =
                event.with_context(|| format!("node {} ended the response of {}", self.node, self.id))?;
            if event.kind == "data" {
                body.extend(STANDARD.decode(&event.data)?);
                continue;
            }
            let control: serde_json::Value = serde_json::from_str(&event.data)?;
            let next = control["streamNextOffset"].as_str().context("no offset")?;
            self.record(
                began,
                next,
                String::from_utf8(std::mem::take(&mut body))?,
                control["upToDate"] == true,
            );
            left -= 1;
        }
        Ok(())
    }
}
