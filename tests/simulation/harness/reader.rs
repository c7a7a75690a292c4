//! A live reader that notes when and how its stream ends.

use super::{Cluster, url};
use anyhow::{Context, Result, ensure};
use headwater_harness::Client;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const RETRY_PAUSE: Duration = Duration::from_millis(100);
const END_TIMEOUT: Duration = Duration::from_secs(90);

/// What a reader has seen when it gets `Stream-Closed`.
#[derive(Debug)]
pub struct Ending {
    pub at: Instant,
    pub reason: Option<String>,
    pub text: String,
}

/// Long-polls a stream from its start, in the background.
pub struct Reader {
    pub stream: String,
    task: JoinHandle<Result<Ending>>,
}

impl Reader {
    /// Reads through the first node, and turns to the next one whenever a request fails.
    pub fn start(cluster: &Cluster, nodes: &[u64], stream: &str) -> Reader {
        Reader::over(cluster.client(), nodes, stream)
    }

    /// Like [`Reader::start`], for a task that cannot borrow the cluster.
    pub fn over(client: Client, nodes: &[u64], stream: &str) -> Reader {
        let urls = nodes.iter().map(|node| url(*node, stream)).collect();
        Reader { stream: stream.to_owned(), task: tokio::spawn(follow(client, urls)) }
    }

    /// Waits until the stream is closed.
    pub async fn ending(self) -> Result<Ending> {
        let finished = timeout(END_TIMEOUT, self.task).await;
        finished.with_context(|| format!("timed out waiting for {} to end", self.stream))??
    }
}

async fn follow(client: Client, mut urls: Vec<String>) -> Result<Ending> {
    let mut offset = "-1".to_owned();
    let mut text = String::new();
    loop {
        let request = client.get(format!("{}?offset={offset}&live=long-poll", urls[0]));
        let response = match request.header("headwater-follow-redirects", "0").send().await {
            Ok(response) if !response.status.is_server_error() => response,
            _ => {
                urls.rotate_left(1);
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        ensure!(response.status.is_success(), "{}", response.describe());
        text.push_str(&response.text());
        if response.header("stream-closed").is_some() {
            let reason = response.header("headwater-close-reason").map(str::to_owned);
            return Ok(Ending { at: Instant::now(), reason, text });
        }
        offset = response.next_offset().context("no offset")?.to_owned();
    }
}
