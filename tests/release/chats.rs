//! The history of a cluster that has served many short streams, for the rolling upgrade.

use anyhow::{Result, ensure};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_harness::{Cluster, scale};

const CONCURRENCY: usize = 48;

/// Runs `step` with the number and a URL of each chat.
async fn for_each<F>(cluster: &Cluster, step: impl Fn(u64, String) -> F) -> Result<()>
where
    F: Future<Output = Result<()>>,
{
    let chats = stream::iter(0..scale("HEADWATER_CHATS", 100, 20_000));
    let steps =
        chats.map(|chat| step(chat, cluster.url(1 + chat % 3, &format!("/chats/{}/{chat}", chat % 97))));
    steps.buffer_unordered(CONCURRENCY).try_collect().await
}

/// Such a chat has a second run and a checkpoint, and is closed.
fn is_answered(chat: u64) -> bool {
    chat.is_multiple_of(5)
}

fn is_deleted(chat: u64) -> bool {
    chat.is_multiple_of(7)
}

pub async fn write(cluster: &Cluster) -> Result<()> {
    let client = cluster.client();
    for_each(cluster, |chat, url| async move {
        let create = client.put(&url).content_type("text/plain").header("stream-ttl", "2592000");
        create.body(format!("question {chat}")).create().await?;
        if is_answered(chat) {
            let append = client.post(&url).content_type("text/plain").header("stream-seq", "1");
            append.header("stream-closed", "true").body(", answer").follow().await?.expect(204)?;
        }
        if is_deleted(chat) {
            client.delete(&url).follow().await?.expect(204)?;
        }
        Ok(())
    })
    .await
}

pub async fn verify(cluster: &Cluster) -> Result<()> {
    let client = cluster.client();
    for_each(cluster, |chat, url| async move {
        let response = client.get(&url).follow().await?;
        if is_deleted(chat) {
            return response.expect(404).map(drop);
        }
        let expected = format!("question {chat}{}", if is_answered(chat) { ", answer" } else { "" });
        let is_closed = response.header("stream-closed").is_some();
        ensure!(
            response.text() == expected && is_closed == is_answered(chat),
            "{url}: {}",
            response.describe()
        );
        Ok(())
    })
    .await
}
