//! Short chats through random nodes, and the work that they cause for the metadata.

use crate::harness::{BINARY, Cluster, sleep_ms, until, url};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::chaos::Random;
use headwater_harness::{Client, scale};
use std::time::Duration;
use tokio::time::sleep;

/// The appends of a chat. More would add nothing to the metadata.
const APPENDS: u64 = 3;
const APPEND_PAUSE_MS: u64 = 100;

/// Chats that have ended.
pub struct Chats {
    count: u64,
    before: Work,
    after: Work,
}

/// Counters, summed over all nodes.
#[derive(Default)]
struct Work {
    entries_proposed: u64,
    entries_applied: u64,
    log_flushes: u64,
    wal_bytes: u64,
}

impl Chats {
    /// Runs the chats, and waits until their owners have released them.
    pub async fn run(cluster: &Cluster, random: &mut Random) -> Result<Chats> {
        let count = scale("HEADWATER_SCALE_CHATS", 50, 50);
        let rate = scale("HEADWATER_SCALE_RATE", 25, 25);
        let client = cluster.client();
        let nodes = cluster.running();
        let before = Work::read(cluster).await?;

        let mut chats = Vec::new();
        for number in 0..count {
            let node = nodes[random.below(nodes.len() as u64) as usize];
            let delay = Duration::from_millis(random.below(1_000 * count / rate));
            chats.push(chat(&client, node, number, delay));
        }
        try_join_all(chats).await?;

        until(|| {
            let view = cluster.parts(1).metadata.view();
            view.sessions().all(|live| view.open_count(live.session) == 0)
        })
        .await;
        cluster.assert_converged().await;
        Ok(Chats { count, before, after: Work::read(cluster).await? })
    }

    /// Includes what the nodes have done meanwhile for other reasons, such as their load reports.
    pub fn work_per_chat(&self) -> String {
        let per_chat = |counter: fn(&Work) -> u64| {
            (counter(&self.after) - counter(&self.before)) as f64 / self.count as f64
        };
        format!(
            "for each chat, {:.1} entries proposed, {:.0} applied, {:.0} Raft flushes and {:.0} WAL bytes",
            per_chat(|work| work.entries_proposed),
            per_chat(|work| work.entries_applied),
            per_chat(|work| work.log_flushes),
            per_chat(|work| work.wal_bytes),
        )
    }

    /// Reads every chat through `node`.
    pub async fn verify(&self, cluster: &Cluster, node: u64) -> Result<()> {
        for number in 0..self.count {
            let expected = String::from_iter((0..APPENDS).map(|index| message(number, index)));
            let found = cluster.try_read(node, &path(number)).await?;
            ensure!(found == expected, "chat {number} reads {found:?}, expected {expected:?}");
        }
        Ok(())
    }
}

impl Work {
    async fn read(cluster: &Cluster) -> Result<Work> {
        let nodes = cluster.running();
        let wal_bytes = cluster.metric_sum(&nodes, "headwater_wal_bytes_total").await? as u64;

        let mut work = Work { wal_bytes, ..Work::default() };
        for node in nodes {
            let counters = cluster.parts(node).metadata.status().counters;
            work.entries_proposed += counters.entries_proposed;
            work.entries_applied += counters.entries_applied;
            work.log_flushes += counters.log_flushes;
        }
        Ok(work)
    }
}

/// Creates, writes and closes a stream. The cluster is healthy, so no request may fail.
async fn chat(client: &Client, node: u64, number: u64, delay: Duration) -> Result<()> {
    sleep(delay).await;
    let url = url(node, &path(number));
    client.put(&url).content_type(BINARY).follow().await?.expect(201)?;

    for index in 0..APPENDS {
        client.append_once(&url, message(number, index)).await?;
        sleep_ms(APPEND_PAUSE_MS).await;
    }

    client.post(&url).header("stream-closed", "true").follow().await?.expect(204)?;
    Ok(())
}

fn path(number: u64) -> String {
    format!("/chats/{number}")
}

fn message(number: u64, index: u64) -> String {
    format!("<{number}.{index}>")
}
