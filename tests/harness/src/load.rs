//! Writers and readers that keep running during faults and record what they observe.
//!
//! Plain writers send each record once. Idempotent producers retry until it is acknowledged, so each of their
//! records must be stored once and none may get a client error.

use crate::cluster::Cluster;
use crate::history::{Event, History, Outcome, RecordId};
use crate::http::{Client, Response, TimedOut};
use crate::{checker, eventually};
use anyhow::{Context, Result, anyhow};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Longer than any fault, and than any clock offset of the nodes.
const TTL_SECONDS: &str = "600";

/// The size of a load.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Number of streams.
    pub streams: u64,
    /// Writers per stream.
    pub writers: u64,
    /// Idempotent producers per stream.
    pub producers: u64,
    /// Readers per stream. Every second one uses long-polls.
    pub readers: u64,
    /// How long a writer pauses after each append.
    pub pause: Duration,
}

impl Default for Shape {
    fn default() -> Self {
        Shape { streams: 4, writers: 2, producers: 1, readers: 1, pause: Duration::ZERO }
    }
}

/// A running load.
pub struct Load {
    history: History,
    streams: Vec<String>,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

/// What each task needs to reach the cluster and record its results.
#[derive(Clone)]
struct Worker {
    client: Client,
    bases: Vec<String>,
    history: History,
    stop: watch::Receiver<bool>,
    pause: Duration,
}

impl Load {
    /// Creates the streams and starts the writers and readers, spread over the nodes.
    pub async fn start(cluster: &Cluster, shape: Shape) -> Result<Load> {
        let bases = cluster.nodes().iter().map(crate::Node::base).collect();
        // Each load on a cluster gets its own streams.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let prefix = format!("/load/{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Load::start_under(&prefix, cluster.client(), bases, shape).await
    }

    /// Starts a load on the nodes at `bases`. Stream names are fixed, so that a simulation is reproducible.
    pub async fn start_at(client: &Client, bases: Vec<String>, shape: Shape) -> Result<Load> {
        Load::start_under("/load", client, bases, shape).await
    }

    async fn start_under(prefix: &str, client: &Client, bases: Vec<String>, shape: Shape) -> Result<Load> {
        let (history, stop) = (History::default(), watch::Sender::new(false));
        let (mut streams, mut tasks) = (Vec::new(), Vec::new());
        for number in 0..shape.streams {
            let stream = format!("{prefix}/{number}");
            let create = client.put(format!("{}{stream}", bases[0])).content_type("application/octet-stream");
            // The first stream has a TTL. It is always in use, so any response that says it expired is wrong.
            let create = if number == 0 { create.header("stream-ttl", TTL_SECONDS) } else { create };
            create.create().await?;
            for task in 0..shape.writers + shape.producers + shape.readers {
                let (client, bases, pause) = (client.clone(), bases.clone(), shape.pause);
                let worker =
                    Worker { client, bases, history: history.clone(), stop: stop.subscribe(), pause };
                let (stream, id) = (stream.clone(), number * 100 + task);
                let (writers, producers) = (shape.writers, shape.writers + shape.producers);
                tasks.push(tokio::spawn(async move {
                    match task {
                        task if task < writers => worker.write(&stream, id).await,
                        task if task < producers => worker.produce(&stream, id).await,
                        task => worker.read(&stream, id, (task + number) % 2 == 1).await,
                    }
                }));
            }
            streams.push(stream);
        }
        Ok(Load { history, streams, stop, tasks })
    }

    /// The history so far.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The streams' paths.
    pub fn streams(&self) -> &[String] {
        &self.streams
    }

    /// Waits until `more` further appends are acknowledged.
    pub async fn progress(&self, more: usize) -> Result<()> {
        let goal = self.history.acked() + more;
        eventually(&format!("{more} more acknowledged appends"), || async {
            let acked = self.history.acked();
            (acked >= goal).then_some(()).with_context(|| format!("{acked} of {goal}"))
        })
        .await
    }

    /// Stops the load, reads every stream through every running node, and checks the history. Also checks that
    /// the nodes have the same state.
    pub async fn verify(self, cluster: &Cluster) -> Result<()> {
        let nodes = cluster.running().map(|node| (node.id(), node.base())).collect();
        self.verify_at(cluster.client(), nodes).await?;
        cluster.same_state().await.map(|_| ())
    }

    /// Stops the load and checks its history through the nodes with these ids and base URLs.
    pub async fn verify_at(self, client: &Client, nodes: Vec<(u64, String)>) -> Result<()> {
        self.stop.send_replace(true);
        for task in self.tasks {
            task.await?;
        }
        for stream in &self.streams {
            for (id, base) in &nodes {
                read_whole(client, base, stream, 1_000_000 + id, &self.history).await?;
            }
        }
        println!("load: {}", self.history.summary());
        checker::check(&self.history).map_err(|report| anyhow!("{report}{}", self.history.tail()))
    }
}

async fn read_whole(client: &Client, base: &str, stream: &str, reader: u64, history: &History) -> Result<()> {
    let mut from = "-1".to_owned();
    loop {
        let (next, up_to_date) = eventually(&format!("a read of {stream} through {base}"), || async {
            read_once(client, base, stream, reader, &from, "", history).await
        })
        .await?;
        if up_to_date {
            return Ok(());
        }
        from = next;
    }
}

async fn read_once(
    client: &Client,
    base: &str,
    stream: &str,
    reader: u64,
    from: &str,
    more: &str,
    history: &History,
) -> Result<(String, bool)> {
    let began = history.now();
    let response = client.get(format!("{base}{stream}?offset={from}{more}")).follow().await?;
    // A long-poll that times out returns 204, which counts as an empty read.
    if !matches!(response.status.as_u16(), 200 | 204) {
        record_unexpected(history, stream, began, &response);
        anyhow::bail!("a read returned {}", response.describe());
    }
    let next = response.next_offset().context("no Stream-Next-Offset")?.to_owned();
    let up_to_date = response.up_to_date();
    let (from, body) = (from.to_owned(), response.text());
    history.record(stream, began, Event::Read { reader, from, next: next.clone(), body, up_to_date });
    Ok((next, up_to_date))
}

/// Records a response that is not a temporary error. The load's requests are valid, so no other is allowed.
fn record_unexpected(history: &History, stream: &str, began: Duration, response: &Response) {
    if !matches!(response.status.as_u16(), 502..=504 | 507) {
        history.record(stream, began, Event::Unexpected { response: response.describe() });
    }
}

impl Worker {
    fn base(&self, id: u64, turn: u64) -> &str {
        let index = usize::try_from(id + turn).unwrap_or(0) % self.bases.len();
        &self.bases[index]
    }

    fn is_running(&self) -> bool {
        !*self.stop.borrow()
    }

    async fn write(&self, stream: &str, writer: u64) {
        let mut turn = 0;
        for number in 0.. {
            if !self.is_running() {
                return;
            }
            let record = RecordId { writer, number };
            let began = self.history.now();
            let outcome = self.send(stream, self.base(writer, turn), record, began, false).await;
            if matches!(outcome, Outcome::Unknown { .. }) {
                // Try another node next.
                turn += 1;
            }
            self.history.record(stream, began, Event::Append { record, outcome });
            tokio::time::sleep(self.pause).await;
        }
    }

    async fn produce(&self, stream: &str, writer: u64) {
        let mut turn = 0;
        for number in 0.. {
            let record = RecordId { writer, number };
            let began = self.history.now();
            let outcome = loop {
                let outcome = self.send(stream, self.base(writer, turn), record, began, true).await;
                if !matches!(outcome, Outcome::Unknown { .. }) || !self.is_running() {
                    break outcome;
                }
                turn += 1;
            };
            self.history.record(stream, began, Event::Append { record, outcome });
            if !self.is_running() {
                return;
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    /// Sends a record once, optionally with producer headers.
    async fn send(
        &self,
        stream: &str,
        base: &str,
        record: RecordId,
        began: Duration,
        producer: bool,
    ) -> Outcome {
        let request = self.client.post(format!("{base}{stream}")).content_type("application/octet-stream");
        let mut request = request.body(record.line()).limit(crate::REQUEST_TIMEOUT);
        if producer {
            request = request
                .header("producer-id", &format!("producer-{}", record.writer))
                .header("producer-epoch", "0")
                .header("producer-seq", &record.number.to_string());
        }
        let why = match request.follow().await {
            // A producer gets 204 if the record was already stored.
            Ok(response) if producer && response.status == 204 => return Outcome::Repeated,
            Ok(response) if producer && response.header("headwater-resent").is_some() => {
                return Outcome::Repeated;
            }
            Ok(response) if response.status.is_success() => match response.next_offset() {
                Some(next) => return Outcome::Acked { next: next.to_owned(), by: response.url },
                None => response.describe(),
            },
            Ok(response) => {
                record_unexpected(&self.history, stream, began, &response);
                response.describe()
            }
            Err(error) => {
                if error.is::<TimedOut>() {
                    let response = format!("{error:#}");
                    self.history.record(stream, began, Event::Unexpected { response });
                }
                format!("{error:#}")
            }
        };
        // Do not flood a cluster that rejects requests.
        tokio::time::sleep(Duration::from_millis(50)).await;
        Outcome::Unknown { why }
    }

    async fn read(&self, stream: &str, reader: u64, waits: bool) {
        let (mut turn, mut from) = (0, "-1".to_owned());
        let mut stop = self.stop.clone();
        loop {
            let base = self.base(reader, turn);
            let more = if waits && from != "-1" { "&live=long-poll" } else { "" };
            let read = tokio::select! {
                biased;
                read = read_once(&self.client, base, stream, reader, &from, more, &self.history) => read,
                // The writers have stopped, so a long-poll would get nothing.
                _ = stop.wait_for(|stop| *stop) => return,
            };
            match read {
                // Restart from the beginning now and then, so that positions are read twice.
                Ok((_, true)) if turn % 64 == 7 => from = "-1".to_owned(),
                Ok((next, _)) => from = next,
                Err(_) => {}
            }
            turn += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl History {
    /// How much was written, acknowledged and read, for messages.
    fn summary(&self) -> String {
        let (mut appends, mut acked, mut repeated, mut reads) = (0, 0, 0, 0);
        for entry in self.by_stream().into_values().flatten() {
            acked += usize::from(entry.is_acked());
            match entry.event {
                Event::Append { outcome, .. } => {
                    appends += 1;
                    repeated += usize::from(outcome == Outcome::Repeated);
                }
                Event::Read { .. } => reads += 1,
                Event::Unexpected { .. } => {}
            }
        }
        format!("{appends} appends, {acked} acknowledged, {repeated} as duplicates, {reads} reads")
    }

    /// The failures among the last entries of each stream, for messages.
    fn tail(&self) -> String {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for entry in self.by_stream().into_values().flatten() {
            if let Event::Append { outcome: Outcome::Unknown { why }, .. } = entry.event {
                let why: String = why.chars().take(160).collect();
                *counts.entry(why).or_default() += 1;
            }
        }
        let lines = counts.into_iter().take(20).map(|(why, count)| format!("{count} x {why}\n"));
        lines.collect()
    }
}
