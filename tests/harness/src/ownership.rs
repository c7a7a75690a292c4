//! Helpers shared by the ownership tests.

use crate::wait::WAIT_TIMEOUT;
use crate::{Client, Cluster, Node, eventually, placed_stream, reads_everywhere, transfer};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Tracks numbered lines that are each sent once, and which of them were acknowledged.
#[derive(Default)]
pub struct Lines {
    /// The number of lines sent.
    pub sent: u64,
    /// The numbers of the acknowledged lines.
    pub acked: BTreeSet<u64>,
}

impl Lines {
    /// The next line and its number.
    pub fn next_line(&mut self) -> (u64, String) {
        self.sent += 1;
        (self.sent, format!("line {:06}\n", self.sent))
    }

    /// Sends a line once. Without a response, it may or may not be stored.
    pub async fn append(&mut self, client: &Client, url: String) -> Result<()> {
        let (number, line) = self.next_line();
        let request = client.post(url).content_type("application/octet-stream").body(line);
        let response = request.follow().await?;
        ensure!(response.status.is_success(), "{}", response.describe());
        self.acked.insert(number);
        Ok(())
    }

    /// Checks that every acknowledged line is stored, that none is duplicated, and that all nodes return the
    /// same data and have the same state.
    pub async fn verify(&self, cluster: &Cluster, stream: &str, first: &str) -> Result<()> {
        let node = cluster.running().next().context("no node is running")?;
        let read = eventually("a complete read", || cluster_read(cluster, node, stream)).await?;
        let lines = read.strip_prefix(first).context("the first record is missing")?;
        let mut found = BTreeSet::new();
        for line in lines.lines() {
            let number = line.strip_prefix("line ").and_then(|n| n.parse::<u64>().ok());
            let number = number.with_context(|| format!("not a line: {line:?}"))?;
            ensure!(found.insert(number), "line {number} is stored twice");
        }
        let lost: Vec<_> = self.acked.difference(&found).collect();
        ensure!(lost.is_empty(), "acknowledged and lost: {lost:?}");
        reads_everywhere(cluster, stream, read.as_bytes()).await?;
        cluster.same_state().await.map(|_| ())
    }
}

async fn cluster_read(cluster: &Cluster, node: &Node, stream: &str) -> Result<String> {
    Ok(String::from_utf8(cluster.client().read_all(&node.url(stream)).await?.into())?)
}

/// Creates a stream with one record, open on `owner`. Returns the record.
pub async fn owned_by(cluster: &Cluster, owner: u64, stream: &str) -> Result<String> {
    placed_stream(cluster, cluster.node(1), stream).await?;
    if cluster.owner(stream).await? != Some(owner) {
        transfer(cluster, stream, owner).await?;
    }
    Ok(format!("first of {stream}\n"))
}

/// The epoch of a node's session as another node sees it.
pub async fn epoch(cluster: &Cluster, through: u64, id: u64) -> Result<u64> {
    cluster.node(through).admin().node(id).await?["epoch"].as_u64().context("no epoch")
}

/// Sends lines through a node until one is acknowledged.
pub async fn append_with_retries(cluster: &Cluster, lines: &mut Lines, url: String) -> Result<()> {
    let start_time = Instant::now();
    loop {
        match lines.append(cluster.client(), url.clone()).await {
            Ok(()) => return Ok(()),
            Err(why) if start_time.elapsed() > WAIT_TIMEOUT => {
                bail!("no append after {WAIT_TIMEOUT:?}: {why:#}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}
