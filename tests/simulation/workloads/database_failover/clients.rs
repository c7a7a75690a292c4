//! Clients that create, append and delete without retries, and the check of what they were promised.

use crate::harness::{BINARY, Database, sleep_ms, url};
use anyhow::{Context, Result, ensure};
use headwater_harness::Client;
use headwater_harness::http::Request;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const WRITERS: u64 = 3;
/// A short stream is deleted when so many later ones exist.
const SHORT_STREAMS: u64 = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The state of the database when a response arrived.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    pub position: usize,
    pub promotions: u32,
    pub time: Instant,
}

#[derive(Default)]
struct Stream {
    created: Option<Acknowledgement>,
    /// One for each append that was sent. Append `n` is the text `n;`.
    appends: Vec<Option<Acknowledgement>>,
    is_delete_sent: bool,
    deleted: Option<Acknowledgement>,
}

/// Records what clients send, and what is acknowledged. Cheap to clone.
#[derive(Clone)]
pub struct Clients {
    client: Client,
    database: Database,
    nodes: u64,
    streams: Arc<Mutex<BTreeMap<String, Stream>>>,
}

impl Clients {
    pub fn new(client: Client, database: Database, nodes: u64) -> Clients {
        Clients { client, database, nodes, streams: Arc::default() }
    }

    /// Writes to a few long streams, and to a short one after each `pause_ms`, until the result is dropped.
    pub fn start(&self, pause_ms: u64) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            tasks.spawn(self.clone().write_long_stream(writer));
        }
        tasks.spawn(self.clone().write_short_streams(pause_ms));
        tasks
    }

    async fn write_long_stream(self, writer: u64) {
        let name = format!("/long/{writer}");
        self.create(writer, &name, false).await;
        for turn in writer..u64::MAX {
            self.append(turn, &name).await;
            sleep_ms(600 + 170 * writer).await;
        }
    }

    async fn write_short_streams(self, pause_ms: u64) {
        for number in 0..u64::MAX {
            let name = format!("/short/{number}");
            self.create(number, &name, number.is_multiple_of(2)).await;
            self.append(number, &name).await;
            if let Some(old) = number.checked_sub(SHORT_STREAMS) {
                self.delete(number, &format!("/short/{old}")).await;
            }
            sleep_ms(pause_ms).await;
        }
    }

    async fn create(&self, turn: u64, name: &str, has_body: bool) {
        self.update(name, |stream| stream.appends.extend(has_body.then_some(None)));
        let body = if has_body { "0;" } else { "" };
        let created = self.send(self.client.put(self.url(turn, name)).body(body)).await;

        self.update(name, |stream| {
            stream.created = created;
            stream.appends.fill(created);
        });
    }

    async fn append(&self, turn: u64, name: &str) {
        let number = self.update(name, |stream| {
            stream.appends.push(None);
            stream.appends.len() - 1
        });
        let appended = self.send(self.client.post(self.url(turn, name)).body(format!("{number};"))).await;
        self.update(name, |stream| stream.appends[number] = appended);
    }

    async fn delete(&self, turn: u64, name: &str) {
        self.update(name, |stream| stream.is_delete_sent = true);
        let deleted = self.send(self.client.delete(self.url(turn, name))).await;
        self.update(name, |stream| stream.deleted = deleted);
    }

    fn url(&self, turn: u64, name: &str) -> String {
        url(1 + turn % self.nodes, name)
    }

    fn update<T>(&self, name: &str, change: impl FnOnce(&mut Stream) -> T) -> T {
        change(self.streams.lock().unwrap().entry(name.to_owned()).or_default())
    }

    async fn send(&self, request: Request<'_>) -> Option<Acknowledgement> {
        let response = request.content_type(BINARY).limit(REQUEST_TIMEOUT).follow().await.ok()?;
        let acknowledgement = Acknowledgement {
            position: self.database.position(),
            promotions: self.database.promotions(),
            time: Instant::now(),
        };
        response.status.is_success().then_some(acknowledgement)
    }

    /// When the last append was acknowledged.
    pub fn last_append(&self) -> Option<Instant> {
        let streams = self.streams.lock().unwrap();
        let appends = streams.values().flat_map(|stream| stream.appends.iter().flatten());
        appends.map(|append| append.time).max()
    }

    /// Reads every stream through node 1. Each must be whole, and have all changes for which `must_survive` holds.
    pub async fn verify(&self, must_survive: impl Fn(&Acknowledgement) -> bool) -> Result<()> {
        let streams = std::mem::take(&mut *self.streams.lock().unwrap());
        for (name, stream) in &streams {
            let contents = self.read(name).await?;
            stream
                .check(contents.as_deref(), &must_survive)
                .with_context(|| format!("{name}: {contents:?}"))?;
        }

        *self.streams.lock().unwrap() = streams;
        Ok(())
    }

    async fn read(&self, name: &str) -> Result<Option<String>> {
        let head = crate::harness::retry(self.client.head(url(1, name))).await?;
        if head.status == 404 {
            return Ok(None);
        }

        let contents = self.client.read_all(&url(1, name)).await.context("a stream is not whole")?;
        Ok(Some(String::from_utf8(contents.into())?))
    }
}

impl Stream {
    fn check(&self, contents: Option<&str>, must_survive: impl Fn(&Acknowledgement) -> bool) -> Result<()> {
        let is_kept = |change: &Option<Acknowledgement>| change.as_ref().is_some_and(&must_survive);
        let Some(contents) = contents else {
            ensure!(self.is_delete_sent || !is_kept(&self.created), "the stream was replicated and is lost");
            return Ok(());
        };
        ensure!(!is_kept(&self.deleted), "the stream was deleted and is back");

        let found: Vec<usize> = contents.split_terminator(';').map(str::parse).collect::<Result<_, _>>()?;
        ensure!(BTreeSet::from_iter(&found).len() == found.len(), "an append is stored twice");
        ensure!(found.iter().all(|number| *number < self.appends.len()), "an append was never sent");

        let expected =
            Vec::from_iter((0..self.appends.len()).filter(|number| is_kept(&self.appends[*number])));
        let kept = Vec::from_iter(found.into_iter().filter(|number| is_kept(&self.appends[*number])));
        ensure!(kept == expected, "appends were replicated and are lost; expected {expected:?}");
        Ok(())
    }
}
