//! The `headwater-client` crate against real nodes.

use anyhow::{Context, Result, ensure};
use headwater_client::{AppendOptions, Client, ErrorKind, Expiry, NOW, Reader, START};
use headwater_harness::run;
use headwater_harness::wait::WAIT_TIMEOUT;
use tokio::time::timeout;

/// Reads messages until there are `count`, or the reader ends.
async fn take(reader: &mut Reader, count: usize) -> Result<Vec<usize>> {
    let mut messages = Vec::new();
    while messages.len() < count
        && let Some(chunk) = timeout(WAIT_TIMEOUT, reader.next()).await.context("no data arrives")??
    {
        messages.extend(chunk.messages::<usize>()?);
    }
    Ok(messages)
}

#[test]
fn a_stream_from_create_to_delete() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let first = Client::new(cluster.node(1).base())?.stream("/a b");
        ensure!(first.create_with("application/json", Expiry::Ttl(3600)).await?);
        ensure!(!first.create_with("application/json", Expiry::Ttl(3600)).await?);
        let offset = first.append("[1, 2]").await?;

        let owner = cluster.node(cluster.agreed_owner("/a%20b").await?);
        let stream = Client::new(cluster.other_than(owner.id())?.base())?.stream("a b");
        let mut tail = stream.tail(NOW).await?;
        assert_eq!(stream.url(), owner.url("/a%20b"));
        let at_offset = AppendOptions::default().expected_offset(&offset);
        stream.append_with("3", at_offset.clone()).await?;
        assert_eq!(
            stream.append_with("4", at_offset).await.err().map(|it| it.kind()),
            Some(ErrorKind::Conflict)
        );
        let end = stream.close().await?;
        assert_eq!(stream.append("4").await.err().map(|it| it.kind()), Some(ErrorKind::Closed));

        assert_eq!(take(&mut tail, usize::MAX).await?, [3]);
        assert_eq!(take(&mut stream.read(START), usize::MAX).await?, [1, 2, 3]);
        assert_eq!(take(&mut stream.read(&offset), usize::MAX).await?, [3]);
        assert_eq!(stream.trim(NOW).await.err().and_then(|it| it.status()), Some(400));
        assert_eq!(stream.trim(&offset).await?, offset);
        assert_eq!(take(&mut stream.read(START), usize::MAX).await?, [3]);
        let metadata = stream.head().await?;
        assert_eq!((metadata.closed, metadata.next_offset, metadata.expiry), (true, end, Expiry::Ttl(3600)));
        stream.delete().await?;
        assert_eq!(stream.head().await.err().map(|it| it.kind()), Some(ErrorKind::NotFound));
        Ok(())
    });
}

#[test]
fn a_producer_and_a_tail_survive_failover() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let setup = Client::new(cluster.node(1).base())?.stream("/numbers");
        setup.create("application/json").await?;
        setup.append("0").await?;
        let owner = cluster.node(cluster.agreed_owner("/numbers").await?);
        // The first configured node dies too.
        let client = Client::builder(owner.base()).node(cluster.other_than(owner.id())?.base()).build()?;
        let stream = client.stream("/numbers");
        let (producer, mut tail) = (stream.producer().await?, stream.tail(START).await?);

        let write = async {
            let mut next = 1;
            // Requests are in flight when the owner dies, and the producer continues until well after that.
            let mut stop_at = None;
            while stop_at.is_none_or(|stop_at| producer.stored() < stop_at) {
                for _ in 0..10 {
                    producer.send(next.to_string()).await?;
                    next += 1;
                }
                if stop_at.is_none() && producer.stored() >= 200 {
                    owner.kill().await?;
                    stop_at = Some(next + 200);
                }
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            producer.flush().await?;
            stream.close().await?;
            anyhow::Ok(usize::try_from(next)?)
        };
        let (count, followed) = tokio::try_join!(write, take(&mut tail, usize::MAX))?;
        ensure!(followed.into_iter().eq(0..count), "the tail has a gap or a duplicate");
        let stored = take(&mut stream.read(START), usize::MAX).await?;
        ensure!(stored.into_iter().eq(0..count), "the stream has a gap or a duplicate");
        Ok(())
    });
}

#[test]
fn a_named_producer_needs_a_higher_epoch() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let stream = Client::new(cluster.node(1).base())?.stream("/epochs");
        stream.create("application/json").await?;
        for (epoch, error) in
            [(2, None), (2, Some(ErrorKind::Fenced)), (3, None), (1, Some(ErrorKind::Fenced))]
        {
            let producer = stream.named_producer("writer", epoch).await?;
            assert_eq!(producer.send("1,2").await.err().map(|it| it.kind()), Some(ErrorKind::InvalidInput));
            producer.send(epoch.to_string()).await?;
            assert_eq!(producer.flush().await.err().map(|it| it.kind()), error, "epoch {epoch}");
        }
        assert_eq!(take(&mut stream.read(START), usize::MAX).await?, [2, 3]);
        Ok(())
    });
}
