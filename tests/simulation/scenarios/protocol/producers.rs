//! Idempotent producers whose requests are reordered, duplicated and sent through different nodes.

use super::common::{add_latency, start};
use crate::harness::{CLIENT_PORT, Cluster, NODES, machine, next, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use headwater_harness::{Client, Response, scale};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;

async fn send(client: &Client, url: &str, id: &str, epoch: &str, seq: &str, body: &str) -> Result<Response> {
    let append = client.post(url).content_type("text/plain").body(body.to_owned());
    let append = append.header("producer-id", id).header("producer-epoch", epoch);
    append.header("producer-seq", seq).follow().await
}

/// Sends one batch as a client would. It retries after a gap, which means that an earlier batch is still in flight.
async fn deliver(client: &Client, url: &str, epoch: u64, seq: u64, sent: &AtomicU64) -> Result<bool> {
    let body = format!("{epoch}.{seq}\n");
    loop {
        let response = send(client, url, "pipe", &epoch.to_string(), &seq.to_string(), &body).await?;
        sent.fetch_add(1, Ordering::Relaxed);
        match response.status.as_u16() {
            200 | 204 => {
                let highest = response.header("producer-seq").context("no Producer-Seq")?.parse::<u64>()?;
                ensure!(highest >= seq, "{}", response.describe());
                return Ok(response.status == 200);
            }
            403 => return Ok(false),
            // The stream is changing owners. A retry is safe.
            503 => sleep_ms(20).await,
            409 => {
                let expected = response
                    .header("producer-expected-seq")
                    .context("no Producer-Expected-Seq")?
                    .parse::<u64>()?;
                let received =
                    response.header("producer-received-seq").context("no Producer-Received-Seq")?;
                ensure!(expected < seq && received == seq.to_string(), "{}", response.describe());
                sleep_ms(1).await;
            }
            _ => bail!("{}", response.describe()),
        }
    }
}

/// Keeps five batches in flight through varying nodes, and sends every fifth twice. The first batch starts the
/// epoch, so it is stored before the others are sent.
async fn pipeline(cluster: &Cluster, stream: &str, epoch: u64, batches: u64) -> Result<()> {
    let urls: Vec<String> = NODES.map(|node| url(node, stream)).into();
    let (next, sent) = (Arc::new(AtomicU64::new(1)), Arc::new(AtomicU64::new(0)));
    ensure!(deliver(&cluster.client(), &urls[0], epoch, 0, &sent).await?, "the first batch is not new");
    let mut lanes = JoinSet::new();
    for lane in 0..5 {
        let (urls, next, sent, client) = (urls.clone(), next.clone(), sent.clone(), cluster.client());
        lanes.spawn(async move {
            let mut new = 0;
            loop {
                let seq = next.fetch_add(1, Ordering::Relaxed);
                if seq >= batches {
                    return anyhow::Ok(new);
                }
                let [one, other] = [seq * 7 + lane, seq].map(|way| &urls[(way % 3) as usize]);
                new += u64::from(deliver(&client, one, epoch, seq, &sent).await?);
                let again = seq % 5 == 0 && deliver(&client, other, epoch, seq, &sent).await?;
                ensure!(!again, "batch {seq} was stored twice");
                // Makes the batches outlast two transfers.
                sleep_ms(3).await;
            }
        });
    }
    let mut new = 1;
    while let Some(lane) = lanes.join_next().await {
        new += lane??;
    }
    ensure!(new == batches, "{new} of {batches} were new");
    ensure!(sent.load(Ordering::Relaxed) > batches, "nothing was sent twice");
    Ok(())
}

/// Cases: HTP-09.
#[test]
fn pipelined_batches_are_stored_once_in_order() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        add_latency(cluster);
        let batches = scale("HEADWATER_BATCHES", 500, 10_000);
        let stream = "/htp09/pipe";
        cluster.client().put(url(1, stream)).content_type("text/plain").follow().await?.expect(201)?;
        let moving = async {
            for _ in 0..2 {
                cluster.move_to_next_node(stream).await?;
            }
            Ok(())
        };
        tokio::try_join!(pipeline(cluster, stream, 0, batches), moving)?;
        pipeline(cluster, stream, 1, 20).await?;
        let line = |epoch: u64| move |seq: u64| format!("{epoch}.{seq}\n");
        let expected: String = (0..batches).map(line(0)).chain((0..20).map(line(1))).collect();
        cluster.expect_content(stream, &expected).await
    });
}

/// A client with one HTTP/2 connection to each node.
async fn http2_client(cluster: &Cluster) -> Result<Client> {
    let mut senders = BTreeMap::new();
    for node in NODES {
        let authority = format!("{}:{CLIENT_PORT}", machine(node));
        let connection = cluster.world.env("client").net.connect(&authority).await?;
        let (sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(connection)).await?;
        tokio::spawn(driver);
        senders.insert(machine(node), sender);
    }

    Ok(Client::over(move |request| {
        let sender = request.uri().host().and_then(|host| senders.get(host)).cloned();
        Box::pin(async move { Ok(sender.context("unknown host")?.send_request(request).await?) })
    }))
}

/// Sends groups of five in reverse order on one connection. An early batch waits for its turn.
///
/// Cases: HTP-09.
#[test]
fn reordered_http2_batches_are_stored_in_order() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/htp09/http2";
        let urls = NODES.map(|node| url(node, stream));
        cluster.client().put(&urls[1]).content_type("text/plain").follow().await?.expect(201)?;
        let (client, sent) = (http2_client(cluster).await?, AtomicU64::new(0));
        ensure!(deliver(&client, &urls[0], 0, 0, &sent).await?, "the first batch is not new");
        let groups = 20;
        for group in 0..groups {
            let url = &urls[group % 3];
            let five = (1..=5).rev().map(|place| deliver(&client, url, 0, group as u64 * 5 + place, &sent));
            let new = try_join_all(five).await?;
            ensure!(new == [true; 5], "{new:?} of the five batches of group {group} were new");
        }
        let batches = 1 + groups as u64 * 5;
        let early = cluster.metric_sum(&NODES, "headwater_stream_early_total").await?;
        ensure!(early > 0.0, "no batch arrived early");
        let expected: String = (0..batches).map(|seq| format!("0.{seq}\n")).collect();
        cluster.expect_content(stream, &expected).await
    });
}

/// Cases: HTP-09.
#[test]
fn an_old_epoch_is_fenced() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        add_latency(cluster);
        let stream = "/htp09/epochs";
        let client = cluster.client();
        client.put(url(2, stream)).content_type("text/plain").follow().await?.expect(201)?;
        // The new epoch starts while requests of the old one are in flight. Each is either stored or rejected.
        send(&client, &url(1, stream), "p", "0", "0", "a\n").await?.expect(200)?;
        let old: Vec<_> = (1..=5u64)
            .map(|seq| {
                let (client, url) = (cluster.client(), url(1 + seq % 3, stream));
                tokio::spawn(async move {
                    sleep_ms(seq * 2).await;
                    send(&client, &url, "p", "0", &seq.to_string(), "old\n").await
                })
            })
            .collect();
        sleep_ms(5).await;
        let new = send(&client, &url(3, stream), "p", "1", "0", "new\n").await?.expect(200)?;
        ensure!(new.header("producer-epoch") == Some("1"), "{}", new.describe());
        let mut landed = 0;
        for request in old {
            let response = request.await??;
            match response.status.as_u16() {
                200 => landed += 1,
                403 => ensure!(response.header("producer-epoch") == Some("1"), "{}", response.describe()),
                409 => {}
                _ => bail!("{}", response.describe()),
            }
        }
        let text = String::from_utf8(client.read_all(&url(1, stream)).await?.to_vec())?;
        ensure!(text == format!("a\n{}new\n", "old\n".repeat(landed)), "{landed} were stored: {text:?}");
        Ok(())
    });
}

/// Cases: HTP-09.
#[test]
fn every_node_validates_epochs_and_sequences() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        for node in NODES {
            let stream = format!("/htp09/codes/{node}");
            let owned_by = url(next(node), &stream);
            let url = url(node, &stream);
            client.put(owned_by).content_type("text/plain").follow().await?.expect(201)?;
            let most = ((1u64 << 53) - 1).to_string();
            let beyond = (1u64 << 53).to_string();
            for (epoch, seq, status) in [
                ("0", "1", 409),
                ("0", "0", 200),
                ("0", "0", 204),
                ("0", "2", 409),
                ("0", "1", 200),
                ("0", "0", 204),
                ("1", "3", 400),
                ("1", "0", 200),
                ("0", "2", 403),
                ("0", "0", 403),
                ("-1", "0", 400),
                ("1", "-1", 400),
                ("1", "01", 400),
                ("1", "", 400),
                (&beyond, "0", 400),
                (&most, "0", 200),
                (&most, &most, 409),
                (&most, &beyond, 400),
            ] {
                let response = send(&client, &url, "p", epoch, seq, "x").await?;
                ensure!(response.status == status, "{epoch}.{seq}: {}", response.describe());
            }
            send(&client, &url, "", "0", "0", "x").await?.expect(400)?;
            for lacks in ["producer-id", "producer-epoch", "producer-seq"] {
                let mut append = client.post(&url).content_type("text/plain").body("x");
                for name in ["producer-id", "producer-epoch", "producer-seq"] {
                    if name != lacks {
                        append = append.header(name, "0");
                    }
                }
                append.follow().await?.expect(400)?;
            }
            ensure!(client.read_all(&url).await?.len() == 4, "one byte for each 200");
        }
        Ok(())
    });
}

/// Writers on different nodes each expect the tail that they last saw, while the stream moves. The accepted
/// appends must form one chain, each starting at the offset that it expected.
#[test]
fn appends_require_the_expected_offset() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        add_latency(cluster);
        let client = cluster.client();
        let stream = "/expected/chain";
        let created = client.put(url(1, stream)).content_type("text/plain").follow().await?;
        let first = created.expect(201)?.next_offset().context("no offset")?.to_owned();
        let writers: Vec<_> = (0..4u64)
            .map(|writer| {
                let (url, mut end) = (url(1 + writer % 3, stream), first.clone());
                let client = client.clone();
                tokio::spawn(async move {
                    let (mut taken, mut refused) = (Vec::new(), 0);
                    while taken.len() < 25 {
                        let body = format!("{writer}.{};", taken.len());
                        let append = client.post(&url).content_type("text/plain").body(body.clone());
                        let response = append.header("stream-expected-offset", &end).follow().await?;
                        if response.status == 503 && response.header("retry-after").is_some() {
                            // The stream is changing owners, and nothing was stored.
                            sleep_ms(20).await;
                            continue;
                        }
                        ensure!(matches!(response.status.as_u16(), 204 | 409), "{}", response.describe());
                        let next = response.next_offset().context("no offset")?.to_owned();
                        match response.status.as_u16() {
                            204 => taken.push((end, next.clone(), body)),
                            _ => refused += 1,
                        }
                        end = next;
                    }
                    Ok((taken, refused))
                })
            })
            .collect();
        cluster.move_to_next_node(stream).await?;
        let (mut links, mut refusals) = (BTreeMap::new(), 0);
        for writer in writers {
            let (taken, refused) = writer.await??;
            links.extend(taken.into_iter().map(|(expected, next, body)| (expected, (next, body))));
            refusals += refused;
        }
        ensure!(refusals > 0, "no append conflicted");
        ensure!(links.len() == 100, "the accepted appends expected {} distinct offsets", links.len());
        let (mut end, mut whole) = (first, String::new());
        while let Some((next, body)) = links.remove(&end) {
            whole.push_str(&body);
            end = next;
        }
        ensure!(links.is_empty(), "not part of the chain: {links:?}");
        cluster.expect_content(stream, &whole).await?;

        // Another stream's offset does not match the tail, and only issued offsets are valid.
        client.create(url(2, "/expected/other")).await?;
        let other = client.head(url(2, "/expected/other")).follow().await?;
        let foreign = other.next_offset().context("no offset")?;
        for (wrong, status) in [(foreign, 409), ("-1", 400), ("now", 400), ("0", 400)] {
            for node in cluster.running() {
                let append = client.post(url(node, stream)).content_type("text/plain").body("x");
                append.header("stream-expected-offset", wrong).follow().await?.expect(status)?;
            }
        }
        Ok(())
    });
}
