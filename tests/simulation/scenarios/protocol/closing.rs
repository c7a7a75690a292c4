//! A stream is closed while readers wait. Each gets the last bytes before it sees the end.

use super::common::{add_latency, open_events, other_than, start};
use crate::harness::{Cluster, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::{Client, eventually, scale};

/// Reads by long-poll from the start to the end of the stream.
async fn polls(client: Client, url: String) -> Result<Vec<u8>> {
    let (mut all, mut offset) = (Vec::new(), "-1".to_owned());
    loop {
        let response = eventually("an owner to poll", || async {
            let response = client.get(format!("{url}?offset={offset}&live=long-poll")).follow().await;
            ensure!(!matches!(&response, Ok(response) if response.status == 503), "between two owners");
            Ok(response)
        });
        let response = response.await??;
        ensure!(matches!(response.status.as_u16(), 200 | 204), "{}", response.describe());
        all.extend_from_slice(&response.body);
        offset = response.next_offset().context("no offset")?.to_owned();
        if response.header("stream-closed") == Some("true") {
            return Ok(all);
        }
    }
}

/// Reads by SSE from the start to the end, and reconnects if a response ends early.
async fn events(cluster: &Cluster, node: u64, stream: &str) -> Result<Vec<u8>> {
    let (mut all, mut offset) = (Vec::new(), "-1".to_owned());
    loop {
        let events = eventually("an owner to read from", || async {
            let events = open_events(cluster, node, &format!("{stream}?offset={offset}&live=sse")).await;
            ensure!(!matches!(&events, Ok(events) if events.head.status == 503), "between two owners");
            Ok(events)
        });
        let mut events = events.await??;
        while let Ok(Some(event)) = events.next().await {
            if event.kind == "data" {
                all.extend(event.data.into_bytes());
                continue;
            }
            let control: serde_json::Value = serde_json::from_str(&event.data)?;
            offset = control["streamNextOffset"].as_str().context("no offset")?.to_owned();
            if control["streamClosed"] == true {
                ensure!(events.next().await?.is_none(), "an event after the end");
                return Ok(all);
            }
        }
    }
}

/// Checks that every node treats the stream as closed.
async fn is_closed(cluster: &Cluster, stream: &str, content: &str) -> Result<()> {
    let client = cluster.client();
    let mut ends = Vec::new();
    for node in cluster.running() {
        let url = url(node, stream);
        let head = client.head(&url).follow().await?.expect(200)?;
        ensure!(head.header("stream-closed") == Some("true"), "{}", head.describe());
        let end = head.next_offset().context("no offset")?.to_owned();
        let append = client.post(&url).content_type("text/plain").body("more").follow().await?.expect(409)?;
        ensure!(append.header("stream-closed") == Some("true"), "{}", append.describe());
        ensure!(append.next_offset() == Some(&end), "{}", append.describe());
        let poll = client.get(format!("{url}?offset={end}&live=long-poll")).follow().await?.expect(204)?;
        ensure!(poll.header("stream-closed") == Some("true"), "{}", poll.describe());
        ensure!(client.read_all(&url).await? == content, "node {node}");
        // Closing again succeeds, but reopening does not.
        client.post(&url).header("stream-closed", "true").follow().await?.expect(204)?;
        client.put(&url).content_type("text/plain").follow().await?.expect(409)?;
        ends.push(end);
    }
    ensure!(ends.windows(2).all(|pair| pair[0] == pair[1]), "{ends:?}");
    Ok(())
}

/// Cases: HTP-12.
#[test]
fn readers_get_the_last_bytes_before_the_end() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        add_latency(cluster);
        let rounds = scale("HEADWATER_ROUNDS", 10, 200);
        for round in 0..rounds {
            let stream = format!("/htp12/{round}");
            let client = cluster.client();
            let entry = url(1 + round % 3, &stream);
            client.put(&entry).content_type("text/plain").follow().await?.expect(201)?;
            client.post(&entry).content_type("text/plain").body("first,").follow().await?.expect(204)?;
            let readers = try_join_all((0..8).map(async |number| {
                let node = 1 + number % 3;
                match number % 2 {
                    0 => polls(cluster.client(), url(node, &stream)).await,
                    _ => events(cluster, node, &stream).await,
                }
            }));
            let etag = client.get(&entry).follow().await?.header("etag").context("no ETag")?.to_owned();
            let moves = async {
                if round % 3 == 0 {
                    cluster.move_to_next_node(&stream).await?;
                }
                Ok(())
            };
            let closes = async {
                // Each round closes at another point of the readers' requests and of the transfer.
                sleep_ms(round % 10 * 15).await;
                // With a last message, or without one.
                let body = if round % 4 == 3 { "" } else { "the last" };
                let close = client.post(&entry).content_type("text/plain").header("stream-closed", "true");
                let closed = close.body(body).follow().await?.expect(204)?;
                ensure!(closed.header("stream-closed") == Some("true"), "{}", closed.describe());
                Ok(format!("first,{body}"))
            };
            let (reads, (), content) = tokio::try_join!(readers, moves, closes)?;
            for read in reads {
                ensure!(read == content.as_bytes(), "round {round}: {:?}", String::from_utf8_lossy(&read));
            }
            let now = client.get(&entry).header("if-none-match", &etag).follow().await?.expect(200)?;
            ensure!(now.header("etag") != Some(&etag), "closing did not change the ETag");
            is_closed(cluster, &stream, &content).await?;
        }
        Ok(())
    });
}

/// Cases: HTP-12.
#[test]
fn an_acknowledged_close_survives_failover() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        for round in 0..2 {
            let stream = format!("/htp12/killed/{round}");
            let client = cluster.client();
            client.put(url(1, &stream)).content_type("text/plain").follow().await?.expect(201)?;
            let first = client.post(url(1, &stream)).content_type("text/plain").body("first,");
            first.follow().await?.expect(204)?;
            let owner = cluster.agreed_owner(&stream).await?;
            let other = other_than(cluster, owner);
            let reader = tokio::spawn(polls(cluster.client(), url(other, &stream)));
            // Lets the reader start to wait.
            sleep_ms(10).await;
            let close =
                client.post(url(owner, &stream)).content_type("text/plain").header("stream-closed", "true");
            close.body("the last").send().await?.expect(204)?;
            cluster.kill(owner);
            eventually("the other nodes to see the close", || is_closed(cluster, &stream, "first,the last"))
                .await?;
            // The reader was redirected to the owner and may have been connected when it died. If so, it reads again.
            let read = match reader.await? {
                Ok(read) => read,
                Err(_) => polls(cluster.client(), url(other, &stream)).await?,
            };
            ensure!(read == b"first,the last", "{read:?}");
            cluster.restart(owner).await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
