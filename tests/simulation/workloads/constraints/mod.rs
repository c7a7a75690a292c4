//! The constraints workload: `require` and `together` rules under kills, drains, shutdowns, label changes and policy swaps.
//!
//! In its second form, the labels of prefixes decide what a stream requires.

mod labels;
mod oracle;

use crate::harness::{Cluster, NODES, client_url, machine, sleep_ms};
use crate::workloads::chaos::{Options, Report, report_of, set_evict_after};
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::Client;
use headwater_harness::chaos::Random;
use headwater_node_metadata::decision::{Config, OnFailure, Settings};
use headwater_node_metadata::{Command, Digest, Needs, NodeId, Outcome};
use http::Method;
use oracle::Oracle;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

const KINDS: [&str; 2] = ["gpu", "cpu"];
const STREAMS: [&str; 9] =
    ["/a/1/x", "/a/1/y", "/a/1/z", "/a/12/x", "/a/12/y", "/b/1", "/b/1/x", "/b/2/x", "/free"];
const ROUNDS: u64 = 8;
/// Covers a node that is set aside for crashing, which returns after twice the life of its previous process.
const RETURN_TIMEOUT: Duration = Duration::from_secs(300);

/// Acknowledged records and their streams.
type Acknowledged = Arc<Mutex<Vec<(&'static str, String)>>>;

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| Simulation::start(seed, cluster, options.bug).await.run().await)
}

/// Runs one seed in which the labels of prefixes keep changing.
pub fn simulate_labels(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| {
        Simulation { has_labels: true, ..Simulation::start(seed, cluster, options.bug).await }.run().await
    })
}

struct Simulation {
    cluster: Cluster,
    random: Random,
    bug: Option<&'static str>,
    has_labels: bool,
    oracle: Arc<Mutex<Oracle>>,
    observers: BTreeMap<u64, AbortHandle>,
}

impl Simulation {
    async fn start(seed: u64, mut cluster: Cluster, bug: Option<&'static str>) -> Simulation {
        let mut random = Random::new(seed);
        let idle_close = Duration::from_secs(if random.below(2) == 0 { 1 } else { 600 });
        cluster.configure(move |config| {
            set_evict_after(seed, config, 1);
            config.storage.idle_close = idle_close;
            config.node.label = vec![Vec::from_iter(kind(KINDS[usize::from(config.node.node_id > 1)]))];
        });
        cluster.max_store_latency_ms = random.below(30);
        for (from, to) in NODES.into_iter().flat_map(|from| NODES.map(|to| (from, to))) {
            cluster.world.delay(&machine(from), &machine(to), Duration::from_millis(random.below(25)));
        }
        cluster.bootstrap(3).await;
        cluster.assert_converged().await;
        Simulation {
            cluster,
            random,
            bug,
            has_labels: false,
            oracle: Arc::default(),
            observers: BTreeMap::new(),
        }
    }

    async fn run(mut self) -> Result<()> {
        NODES.into_iter().for_each(|node| self.observe(node));
        let needs = Needs { labels: true, load: false };
        self.propose(Command::PutPolicy {
            name: "rules".into(),
            version: "1".into(),
            needs,
            component: rules().into(),
        })
        .await?;
        // Before the activation, because the oracle misses the changes of prefixes that have no streams.
        self.reset_labels().await?;
        self.activate_rules(true).await?;
        for prefix in ["/a/1/", "/b/2/"] {
            self.cluster.open_on_create(prefix).await;
        }
        let (acknowledged, mut writers) = (Acknowledged::default(), JoinSet::new());
        for stream in STREAMS {
            self.cluster.create(1, stream).await;
            let random = Random::new(self.random.below(u64::MAX));
            writers.spawn(write(self.cluster.client(), stream, random, acknowledged.clone()));
        }
        for _ in 0..ROUNDS {
            self.round().await?;
        }
        writers.shutdown().await;
        // With a node of each kind, every refused stream must become available again.
        for (node, label) in NODES.into_iter().zip(KINDS) {
            self.set_node(node, Some(label), None).await?;
        }
        self.reset_labels().await?;
        self.join_groups().await?;
        self.evacuate_prefixes().await?;
        for stream in STREAMS {
            self.cluster.append(1, stream, "last\n").await;
            let content = self.cluster.read(2, stream).await;
            for (_, record) in acknowledged.lock().unwrap().iter().filter(|it| it.0 == stream) {
                ensure!(content.contains(record), "{stream} lost {record:?}");
            }
        }
        self.cluster.assert_converged().await;
        self.oracle.lock().unwrap().verify()
    }

    /// Manual transfers and other policies split groups. A rebalance must join them again.
    async fn join_groups(&mut self) -> Result<()> {
        self.activate_rules(true).await?;
        for stream in STREAMS {
            self.cluster.append(1, stream, "open\n").await;
        }
        // A node that is set aside as doubtful keeps its streams in a rebalance.
        self.wait_for_candidates().await?;
        let mut split = None;
        // A transfer that was pending, or a node that was not ready, takes another attempt.
        for _ in 0..5 {
            self.cluster.admin(1, Method::POST, "/admin/rebalance", "{}").await;
            sleep_ms(700).await;
            split = oracle::split_group(&self.cluster.parts(1).metadata.view());
            if split.is_none() {
                return Ok(());
            }
        }
        bail!("the group {split:?} stays split")
    }

    /// Waits until every node accepts streams.
    async fn wait_for_candidates(&self) -> Result<()> {
        let metadata = &self.cluster.parts(1).metadata;
        let all_accept = async {
            while metadata.view().choices().len() < NODES.len() {
                sleep_ms(100).await;
            }
        };
        timeout(RETURN_TIMEOUT, all_accept).await.context("a node does not accept streams again")
    }

    /// Takes a node away, changes the constraints meanwhile and brings it back.
    async fn round(&mut self) -> Result<()> {
        let (fault, node) = (self.random.below(5), self.choose(&NODES));
        match fault {
            0 | 1 => self.cluster.kill(node),
            2 => _ = self.cluster.stop(node).await,
            3 => self.set_node(node, None, Some(true)).await?,
            _ => self.move_streams().await?,
        }
        let is_down = fault <= 2;
        if is_down {
            // The views of a killed process can no longer read its disk.
            self.observers[&node].abort();
        }
        for _ in 0..self.random.below(3) {
            self.change_constraints().await?;
            self.pause(500).await?;
        }
        self.pause(2_500).await?;
        if is_down {
            self.cluster.start(node).await;
            self.observe(node);
        }
        self.set_node(node, None, Some(false)).await?;
        self.pause(1_000).await
    }

    /// Lets up to `longest_ms` pass.
    async fn pause(&mut self, longest_ms: u64) -> Result<()> {
        let duration_ms = self.random.below(longest_ms);
        if self.has_labels {
            return self.change_labels_for(duration_ms).await;
        }

        sleep_ms(duration_ms).await;
        Ok(())
    }

    async fn change_constraints(&mut self) -> Result<()> {
        match self.random.below(8) {
            0 => self.propose(Command::ActivatePolicy { policy: Digest::BUILTIN, after: None }).await,
            // Makes proposers decide, as different engines do.
            1 => self.propose(Command::ResetPlacement).await,
            2..=4 => {
                let (node, label) = (self.choose(&NODES), self.choose(&KINDS));
                self.set_node(node, Some(label), None).await
            }
            _ => {
                let together = self.random.below(4) > 0;
                self.activate_rules(together).await
            }
        }
    }

    async fn activate_rules(&mut self, together: bool) -> Result<()> {
        let rule = |prefix| {
            let kind = self.choose(&KINDS);
            let constraint = if self.has_labels {
                "same = ['kind']".into()
            } else {
                format!("require = {{ kind = {kind:?} }}")
            };
            format!("[[place]]\nprefix = {prefix:?}\n{constraint}\ntogether = {together}\n")
        };
        let config = Config::new(&["/a/", "/b/"].map(rule).concat());
        let on_failure = self.choose(&[OnFailure::Fallback, OnFailure::Refuse]);
        let settings = Settings { config, on_failure, can_refuse: true };
        self.propose(Command::ActivateConfigured {
            policy: headwater_node_policy::digest_of(rules()),
            settings,
            after: None,
        })
        .await
    }

    async fn move_streams(&mut self) -> Result<()> {
        for path in ["/admin/rebalance", "/admin/transfer", "/admin/transfer", "/admin/transfer"] {
            let (via, to, stream) = (self.choose(&NODES), self.choose(&NODES), self.choose(&STREAMS));
            let order = format!(r#"{{"stream":"{stream}","to":{to}}}"#);
            let body = if path == "/admin/transfer" { &order } else { "{}" };
            let response = self.cluster.admin(via, Method::POST, path, body).await;
            ensure!(matches!(response.status.as_u16(), 200 | 202 | 409 | 503), "{path}: {response:?}");
        }
        Ok(())
    }

    async fn set_node(&mut self, node: u64, label: Option<&str>, draining: Option<bool>) -> Result<()> {
        self.propose(Command::SetNode { node: NodeId(node), slots: None, labels: label.map(kind), draining })
            .await
    }

    async fn propose(&mut self, command: Command) -> Result<()> {
        for _ in 0..50 {
            let via = self.choose(&self.cluster.running());
            let metadata = &self.cluster.parts(via).metadata;
            if let Ok(outcome) = metadata.propose(command.clone()).await {
                ensure!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
                self.oracle.lock().unwrap().observe(&metadata.view(), &metadata.view());
                return Ok(());
            }
            sleep_ms(200).await;
        }
        bail!("timed out proposing a command")
    }

    fn observe(&mut self, node: u64) {
        if let Some(bug) = self.bug {
            self.cluster.fail_point(node, bug, "error");
        }
        let (metadata, oracle) = (self.cluster.parts(node).metadata.clone(), self.oracle.clone());
        let observer = tokio::spawn(async move {
            let (mut views, mut before) = (metadata.views(), metadata.view());
            while views.changed().await.is_ok() {
                let after = metadata.view();
                oracle.lock().unwrap().observe(&before, &after);
                before = after;
            }
        });
        self.observers.insert(node, observer.abort_handle());
    }

    fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }
}

/// Appends through random nodes, with pauses that let the stream go idle.
async fn write(client: Client, stream: &'static str, mut random: Random, acknowledged: Acknowledged) {
    for number in 0..u64::MAX {
        let longest = if random.below(4) == 0 { 4_000 } else { 400 };
        sleep_ms(random.below(longest)).await;
        let (url, record) = (client_url(1 + random.below(3)) + stream, format!("<{number}>\n"));
        let response = client.post(url).content_type("text/plain").body(record.clone()).follow().await;
        if response.is_ok_and(|response| response.status == 204) {
            acknowledged.lock().unwrap().push((stream, record));
        }
    }
}

fn rules() -> &'static [u8] {
    headwater_node_policy::shipped::get("rules").unwrap()
}

fn kind(value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([("kind".to_owned(), value.to_owned())])
}
