//! Writers, live readers and forks. They retry on another node after a temporary error, and fail on any other.

use crate::deployment::{Deployment, PREFIX};
use crate::stream::{FORKER, PLAIN, PRODUCER, Record, Stream};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use headwater_harness::http::Request;
use headwater_harness::sse::take_event;
use headwater_harness::tenant::Tenant;
use headwater_harness::{Client, REQUEST_TIMEOUT, Response};
use http_body_util::BodyExt;
use serde_json::Value;
use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const JSON: &str = "application/json";
const STREAMS: usize = 12;
/// The limits of the first streams. Each keeps more than a reader can fall behind.
const RETENTION: [(&str, &str); 2] = [("headwater-retain-age", "90"), ("headwater-retain-bytes", "1000000")];
const APPEND_INTERVAL: Duration = Duration::from_millis(150);
/// How long the writers of a stream use one node, before `locality` has to follow them to the next.
const WRITER_STAY: Duration = Duration::from_secs(120);
const PURGE_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than any fault and its recovery.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);

pub struct Clients {
    client: Client,
    bases: Vec<String>,
    streams: Vec<Stream>,
    start: Instant,
    stopped: Cell<bool>,
}

fn is_temporary(status: http::StatusCode) -> bool {
    matches!(status.as_u16(), 502..=504)
}

impl Clients {
    /// Creates the streams.
    pub async fn new(deployment: &Deployment) -> Result<Clients> {
        let stream = |number| Stream {
            number,
            name: format!("{PREFIX}{number}"),
            retention: RETENTION.get(number / 2).copied(),
            ..Stream::default()
        };
        let cluster = &deployment.cluster;
        let clients = Clients {
            client: Client::trusting(&cluster.authority()?.pem(), false)?.with_token(&deployment.token)?,
            bases: cluster.nodes().iter().map(headwater_harness::Node::base).collect(),
            streams: (0..STREAMS).map(stream).collect(),
            start: Instant::now(),
            stopped: Cell::new(false),
        };
        for stream in &clients.streams {
            clients.send("PUT", &stream.name, 0, stream.retention.as_slice(), "").await?;
        }
        Ok(clients)
    }

    /// Runs until [`Clients::stop`]. Then closes the streams, and waits until the readers have reached their ends.
    pub async fn run(&self) -> Result<()> {
        let streams = self.streams.iter().map(async |stream| {
            let write = async {
                tokio::try_join!(self.produce(stream), self.write_plain(stream))?;
                self.send("POST", &stream.name, 0, &[("stream-closed", "true")], "").await
            };
            tokio::try_join!(write, self.read_events(stream), self.long_poll(stream))
                .with_context(|| stream.name.clone())
        });
        tokio::try_join!(try_join_all(streams), self.fork()).map(drop)
    }

    /// Starts a tenant that fills its quota and purges its data.
    pub async fn start_tenant(&self, deployment: &Deployment) -> Result<Tenant> {
        let admins = deployment.cluster.nodes().iter().map(headwater_harness::Node::admin).collect();
        Tenant::start(&self.client, self.bases.clone(), admins, PREFIX, PURGE_INTERVAL).await
    }

    pub fn stop(&self) {
        self.stopped.set(true);
    }

    /// Waits until both readers of every stream have received an append that was acknowledged from now on.
    pub async fn progress(&self) -> Result<()> {
        let length = |stream: &Stream| stream.acknowledged.borrow().len() + stream.unknown.borrow().len();
        // Each of the two writers may have an append in flight.
        let goals: Vec<usize> = self.streams.iter().map(|stream| length(stream) + 3).collect();
        headwater_harness::wait_until("appends and live reads", OUTAGE_TIMEOUT, || async {
            for (stream, goal) in self.streams.iter().zip(&goals) {
                ensure!(length(stream) >= *goal, "{} accepts no appends", stream.name);
                let last = stream.acknowledged.borrow().iter().rev().nth(2).copied();
                for reader in [&stream.by_events, &stream.by_long_poll] {
                    let received =
                        reader.borrow().records.iter().rev().take(1_000).any(|it| Some(*it) == last);
                    ensure!(received, "a reader of {} has not received {last:?}", stream.name);
                }
            }
            Ok(())
        })
        .await
    }

    /// Reads every stream through every node, and checks it against what its clients saw.
    pub async fn check(&self) -> Result<()> {
        let (mut acknowledged, mut unknown, mut trimmed) = (0, 0, 0);
        for stream in &self.streams {
            for node in 0..self.bases.len() {
                let stored = self.read_all(&stream.name, node).await?;
                stream.check(&stored).with_context(|| stream.name.clone())?;
                trimmed += usize::from(node == 0 && stored.len() < stream.by_events.borrow().records.len());
            }
            acknowledged += stream.acknowledged.borrow().len();
            unknown += stream.unknown.borrow().len();
        }
        println!("appends: {acknowledged} acknowledged, {unknown} with an unknown outcome");
        let limited = self.streams.iter().filter(|stream| stream.retention.is_some()).count();
        ensure!(trimmed == limited, "retention trimmed {trimmed} of {limited} streams");
        Ok(())
    }

    fn request(&self, method: &str, target: &str, node: usize) -> Request<'_> {
        self.client.request(method, format!("{}{target}", self.bases[node % self.bases.len()]))
    }

    /// Repeats an idempotent request, on one node after another, until it succeeds.
    async fn send(
        &self,
        method: &str,
        target: &str,
        first_node: usize,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Response> {
        let (start, mut node) = (Instant::now(), first_node);
        loop {
            let request = self.request(method, target, node).content_type(JSON).body(body.to_owned());
            let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            let error = match request.send().await {
                Ok(response) if response.status.is_success() => return Ok(response),
                // An earlier attempt may have deleted it.
                Ok(response) if method == "DELETE" && response.status == 404 && node > first_node => {
                    return Ok(response);
                }
                Ok(response) if is_temporary(response.status) => response.describe(),
                Ok(response) => bail!("{method} returned {}", response.describe()),
                Err(error) => format!("{error:#}"),
            };
            ensure!(start.elapsed() < OUTAGE_TIMEOUT, "{method} {target} timed out: {error}");
            node += 1;
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn writers_node(&self, stream: &Stream) -> usize {
        stream.number + (self.start.elapsed().as_secs() / WRITER_STAY.as_secs()) as usize
    }

    async fn append_once(&self, name: &str, node: usize, record: Record) -> Result<()> {
        let (id, seq) = (record.writer.to_string(), record.number.to_string());
        let headers = [("producer-id", id.as_str()), ("producer-epoch", "0"), ("producer-seq", &seq)];
        self.send("POST", name, node, &headers, &record.encode()).await.map(drop)
    }

    async fn produce(&self, stream: &Stream) -> Result<()> {
        for number in (0..).take_while(|_| !self.stopped.get()) {
            let record = Record { writer: PRODUCER, number };
            self.append_once(&stream.name, self.writers_node(stream), record).await?;
            stream.acknowledged.borrow_mut().push(record);
            sleep(APPEND_INTERVAL).await;
        }
        Ok(())
    }

    async fn write_plain(&self, stream: &Stream) -> Result<()> {
        let (mut record, mut failures) = (Record { writer: PLAIN, number: 0 }, 0);
        while !self.stopped.get() {
            let request = self.request("POST", &stream.name, self.writers_node(stream) + failures);
            failures += 1;
            match request.content_type(JSON).body(record.encode()).send().await {
                Ok(response) if response.status.is_success() => {
                    stream.acknowledged.borrow_mut().push(record);
                    (record.number, failures) = (record.number + 1, 0);
                }
                Ok(response) if !is_temporary(response.status) => {
                    bail!("POST returned {}", response.describe())
                }
                // This promises that nothing was stored, so the record is sent again.
                Ok(response) if response.header("retry-after").is_some() => {}
                _ => {
                    stream.unknown.borrow_mut().insert(record);
                    record.number += 1;
                }
            }
            sleep(APPEND_INTERVAL).await;
        }
        Ok(())
    }

    async fn long_poll(&self, stream: &Stream) -> Result<()> {
        loop {
            let target =
                format!("{}?live=long-poll&offset={}", stream.name, stream.by_long_poll.borrow().offset);
            let response = self.send("GET", &target, stream.number + 1, &[], "").await?;
            if response.status == 200 {
                stream.by_long_poll.borrow_mut().records.extend(Record::decode(&response.text())?);
            }
            stream.by_long_poll.borrow_mut().offset = response.next_offset().context("no offset")?.to_owned();
            if response.header("stream-closed").is_some() {
                return Ok(());
            }
            sleep(APPEND_INTERVAL).await;
        }
    }

    async fn read_events(&self, stream: &Stream) -> Result<()> {
        for node in stream.number.. {
            let target = format!("{}?live=sse&offset={}", stream.name, stream.by_events.borrow().offset);
            sleep(RETRY_INTERVAL).await;
            let Ok(Ok(response)) = timeout(REQUEST_TIMEOUT, self.request("GET", &target, node).open()).await
            else {
                continue;
            };
            if is_temporary(response.status()) {
                continue;
            }
            ensure!(response.status() == 200, "{target} returned {response:?}");
            let (mut body, mut text, mut pending) = (response.into_body(), Vec::new(), Vec::new());
            while let Ok(Some(Ok(frame))) = timeout(REQUEST_TIMEOUT, body.frame()).await {
                text.extend_from_slice(&frame.into_data().unwrap_or_default());
                while let Some(event) = take_event(&mut text)? {
                    if event.kind == "data" {
                        pending.extend(Record::decode(&event.data)?);
                        continue;
                    }
                    let (control, mut received): (Value, _) =
                        (serde_json::from_str(&event.data)?, stream.by_events.borrow_mut());
                    received.records.append(&mut pending);
                    received.offset = control["streamNextOffset"].as_str().context("no offset")?.to_owned();
                    if control["streamClosed"] == true {
                        return Ok(());
                    }
                }
            }
        }
        unreachable!("the range is endless")
    }

    async fn read_all(&self, name: &str, node: usize) -> Result<Vec<Record>> {
        let (mut records, mut offset) = (Vec::new(), "-1".to_owned());
        loop {
            let response = self.send("GET", &format!("{name}?offset={offset}"), node, &[], "").await?;
            records.extend(Record::decode(&response.text())?);
            if response.up_to_date() {
                return Ok(records);
            }
            offset = response.next_offset().context("no offset")?.to_owned();
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Forks each stream in turn and appends to the fork. Checks and deletes it when the source's turn comes again.
    async fn fork(&self) -> Result<()> {
        let mut forks = VecDeque::new();
        let check = async |(name, source, expected): &(String, &Stream, Vec<Record>), node| {
            source.check_stored(&self.read_all(name, node).await?, expected).with_context(|| name.clone())
        };
        self.progress().await?;
        let sources = self.streams.iter().cycle().enumerate();
        for (number, source) in sources.take_while(|_| !self.stopped.get()) {
            let (name, mut received) = (format!("{PREFIX}forks/{number}"), source.by_events.borrow().clone());
            let headers =
                [("stream-forked-from", source.name.as_str()), ("stream-fork-offset", &received.offset)];
            self.send("PUT", &name, number, &headers, "").await?;
            let record = Record { writer: FORKER, number: 0 };
            self.append_once(&name, number, record).await?;
            received.records.push(record);
            forks.push_back((name, source, received.records));
            if let Some(oldest) = (forks.len() > STREAMS).then(|| forks.pop_front()).flatten() {
                check(&oldest, number).await?;
                self.send("DELETE", &oldest.0, number, &[], "").await?;
            }
            sleep(Duration::from_secs(8)).await;
        }
        for fork in &forks {
            check(fork, 0).await?;
        }
        Ok(())
    }
}
