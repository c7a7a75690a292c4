//! How streams end: `Headwater-Close-After`, renewals and close reasons.

mod clocks;
mod costs;
mod listing;
mod outages;
mod reasons;
mod renewal;
mod settings;
mod timer;
mod uploads;

pub use reasons::{close_in_every_way, expect_reasons};

use crate::harness::{Cluster, Reader, until, url};
use anyhow::{Result, ensure};
use headwater_harness::http::Request;
use headwater_harness::{Client, Response};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

pub const CLOSE_AFTER: &str = "headwater-close-after";
pub const REASON: &str = "headwater-close-reason";
pub const TEXT: &str = "text/plain";
const ABANDONED_TOTAL: &str = "headwater_streams_abandoned_total";

/// The limit of the streams from [`create`].
pub const LIMIT: Duration = Duration::from_secs(10);
const LATE_WITH_READER: Duration = Duration::from_secs(2);
const LATE_WITHOUT_READER: Duration = Duration::from_secs(30);
/// An `--idle-close` that releases a stream well before its limit.
const QUICK_RELEASE: Duration = Duration::from_secs(1);

/// The times between which a stream's wait began.
#[derive(Clone, Copy)]
pub struct Wait {
    earliest: Instant,
    latest: Instant,
}

impl Wait {
    /// A wait that began between `earliest` and now.
    pub fn since(earliest: Instant) -> Wait {
        Wait { earliest, latest: Instant::now() }
    }

    /// Sends a request that starts the wait.
    async fn started_by(request: Request<'_>, status: u16) -> Result<Wait> {
        let sent = Instant::now();
        request.follow().await?.expect(status)?;
        Ok(Wait::since(sent))
    }

    /// Checks that the reader sees the timer's close in time, and returns what it has read.
    pub async fn expect_end(self, reader: Reader) -> Result<String> {
        let stream = reader.stream.clone();
        let ending = reader.ending().await?;
        ensure!(ending.reason.as_deref() == Some("abandoned"), "{stream}: {ending:?}");
        let early = (self.earliest + LIMIT).saturating_duration_since(ending.at);
        ensure!(early.is_zero(), "{stream} was closed {early:?} early");
        let late = ending.at.saturating_duration_since(self.latest + LIMIT);
        ensure!(late <= LATE_WITH_READER, "{stream} was closed {late:?} late");
        Ok(ending.text)
    }

    /// Starts a reader of each stream, and checks that all end in time.
    pub async fn expect_ends(self, cluster: &Cluster, streams: &[&str]) -> Result<()> {
        let nodes = cluster.running();
        let readers: Vec<_> = streams.iter().map(|stream| Reader::start(cluster, &nodes, stream)).collect();
        for reader in readers {
            self.expect_end(reader).await?;
        }
        Ok(())
    }

    /// Checks that the streams, and no others, are closed in time although no request touches them.
    async fn expect_unread_ends(self, cluster: &Cluster, streams: &[&str]) -> Result<()> {
        let nodes = cluster.running();
        sleep_until(self.earliest + LIMIT - Duration::from_millis(50)).await;
        let mut closed = cluster.metric_sum(&nodes, ABANDONED_TOTAL).await?;
        ensure!(closed == 0.0, "{closed} of {streams:?} were closed early");
        let deadline = self.latest + LIMIT + LATE_WITHOUT_READER;
        while closed < streams.len() as f64 && Instant::now() < deadline {
            sleep_until(deadline.min(Instant::now() + Duration::from_secs(2))).await;
            closed = cluster.metric_sum(&nodes, ABANDONED_TOTAL).await?;
        }
        ensure!(closed == streams.len() as f64, "{closed} of {streams:?} were closed in time");
        for stream in streams {
            expect_closed(&head(cluster, nodes[0], stream).await?, Some("abandoned"))?;
        }
        Ok(())
    }
}

pub fn put<'c>(client: &'c Client, node: u64, stream: &str) -> Request<'c> {
    client.put(url(node, stream)).content_type(TEXT)
}

pub fn post<'c>(client: &'c Client, node: u64, stream: &str, body: &str) -> Request<'c> {
    client.post(url(node, stream)).content_type(TEXT).body(body.to_owned())
}

/// A close without a body.
pub fn close<'c>(client: &'c Client, node: u64, stream: &str) -> Request<'c> {
    client.post(url(node, stream)).header("stream-closed", "true")
}

pub fn renewal<'c>(client: &'c Client, node: u64, stream: &str) -> Request<'c> {
    client.post(url(node, &format!("{stream}/__ds/renew")))
}

/// Makes the request the first of a producer.
pub fn as_producer(request: Request<'_>) -> Request<'_> {
    request.header("producer-id", "p").header("producer-epoch", "0").header("producer-seq", "0")
}

/// Creates a stream that is closed after [`LIMIT`].
pub async fn create(cluster: &Cluster, stream: &str) -> Result<Wait> {
    let client = cluster.client();
    let request = put(&client, 1, stream).header(CLOSE_AFTER, &LIMIT.as_secs().to_string());
    Wait::started_by(request, 201).await
}

/// Creates a stream that is closed after [`LIMIT`], and opens it by appending `first,`.
pub async fn open(cluster: &Cluster, stream: &str) -> Result<Wait> {
    create(cluster, stream).await?;
    append(cluster, 1, stream, "first,").await
}

async fn append(cluster: &Cluster, node: u64, stream: &str, body: &str) -> Result<Wait> {
    Wait::started_by(post(&cluster.client(), node, stream, body), 204).await
}

async fn renew(cluster: &Cluster, node: u64, stream: &str) -> Result<Wait> {
    Wait::started_by(renewal(&cluster.client(), node, stream), 204).await
}

pub async fn head(cluster: &Cluster, node: u64, stream: &str) -> Result<Response> {
    cluster.client().head(url(node, stream)).follow().await?.expect(200)
}

async fn wait_for_release(cluster: &Cluster, stream: &str) {
    until(|| cluster.running().into_iter().all(|node| cluster.owner(node, stream).is_none())).await;
}

/// Waits until another node sees that `owner` has lost the stream.
async fn wait_for_failover(cluster: &Cluster, owner: u64, stream: &str) -> Wait {
    until(|| cluster.running().into_iter().any(|node| cluster.owner(node, stream) != Some(owner))).await;
    // The change was proposed a little earlier.
    Wait::since(Instant::now() - Duration::from_millis(100))
}

pub fn expect_closed(response: &Response, reason: Option<&str>) -> Result<()> {
    let is_closed = response.header("stream-closed") == Some("true");
    ensure!(is_closed && response.header(REASON) == reason, "expected {reason:?}: {}", response.describe());
    let is_exposed =
        response.header("access-control-expose-headers").is_some_and(|names| names.contains(REASON));
    ensure!(reason.is_none() || is_exposed, "a web page cannot read the reason: {}", response.describe());
    Ok(())
}

fn expect_open(response: &Response) -> Result<()> {
    let is_open = response.header("stream-closed").is_none() && response.header(REASON).is_none();
    ensure!(is_open, "expected an open stream: {}", response.describe());
    Ok(())
}

pub fn expect_problem(response: Response, status: u16, code: &str) -> Result<Response> {
    let response = response.expect(status)?;
    ensure!(response.json()?["code"] == code, "expected {code}: {}", response.describe());
    Ok(response)
}
