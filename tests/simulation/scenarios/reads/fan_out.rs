//! Many SSE readers of one stream.

use crate::harness::{Cluster, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::sse::Events;
use headwater_node_env::Connection;
use std::time::Duration;

const READERS: usize = 8;
const FOLLOWS: &str = "headwater_stream_follows_total";

pub type Reader = Events<Box<dyn Connection>>;

pub async fn open_text_stream(cluster: &Cluster) -> Result<()> {
    cluster.create(1, "/a").await;
    cluster.append(1, "/a", "first").await;
    cluster.move_stream("/a", 1).await
}

pub async fn expect_text(reader: &mut Reader, expected: &str) -> Result<()> {
    let mut text = String::new();
    while text.len() < expected.len() {
        text.extend(reader.until(|_| true).await?.data);
    }
    ensure!(text == expected, "got {} bytes that differ from the {} appended", text.len(), expected.len());
    Ok(())
}

#[test]
fn readers_share_reads_and_a_stalled_reader_misses_nothing() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.sse_life = Duration::from_secs(600)).await?;
        open_text_stream(cluster).await?;
        let mut readers = Vec::new();
        for _ in 0..=READERS {
            readers.push(cluster.tail_events(1, "/a?offset=now&live=sse").await?);
        }
        let (mut stalled, mut all) = (readers.remove(READERS), String::new());
        let before = cluster.metric_sum(&[1], FOLLOWS).await?;
        let small = (0..50).map(|n| format!("{n}é,"));
        // The first size goes through the feed and the second is too large for it.
        let large = (0..20).map(|n| n.to_string().repeat([30_000, 70_000][n % 2]));
        for (n, record) in small.clone().chain(large).chain(small).enumerate() {
            if n == 50 {
                let follows = cluster.metric_sum(&[1], FOLLOWS).await? - before;
                ensure!((50.0..100.0).contains(&follows), "{follows} reads for 50 appends");
                // Longer than the keep-alive interval.
                sleep_ms(40_000).await;
            }
            cluster.append(1, "/a", &record).await;
            for reader in &mut readers {
                expect_text(reader, &record).await?;
            }
            all += &record;
        }
        expect_text(&mut stalled, &all).await
    });
}

#[test]
fn readers_outlast_a_transfer_and_end_after_a_close() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_text_stream(cluster).await?;
        let mut readers = Vec::new();
        // Enough for one task to poll their connections.
        for _ in 0..40 {
            readers.push(cluster.tail_events(1, "/a?offset=now&live=sse").await?);
        }
        for (owner, record) in [(1, "one"), (2, "two"), (2, "three")] {
            cluster.move_stream("/a", owner).await?;
            cluster.append(owner, "/a", record).await;
            for reader in &mut readers {
                expect_text(reader, record).await?;
            }
        }
        let start = tokio::time::Instant::now();
        cluster.client().post(url(2, "/a")).header("stream-closed", "true").send().await?.expect(204)?;
        for reader in &mut readers {
            reader.until(|control| control["streamClosed"] == true).await?;
            ensure!(reader.next().await?.is_none());
        }
        ensure!(start.elapsed() < Duration::from_secs(5), "the readers ended after {:?}", start.elapsed());
        Ok(())
    });
}
