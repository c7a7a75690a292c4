//! `Headwater-Close-Reason` is in every response that reports the close, and lasts as long as the stream.

use super::{
    CLOSE_AFTER, REASON, as_producer, close, expect_closed, head, post, put, renewal, wait_for_release,
};
use crate::harness::{CLIENT_PORT, Cluster, Reader, retry, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;
use headwater_harness::sse::Events;
use headwater_node_env::Connection;
use headwater_node_server::config::Routing;
use headwater_node_store::testing::{Fault, Op};
use serde_json::Value;

const OWNER: u64 = 1;
/// Has no slots.
const ENTRY: u64 = 2;

/// Streams that are closed while they are open on a node, and their reasons.
const WRITTEN: [(&str, Option<&str>); 5] = [
    ("/abandoned", Some("abandoned")),
    ("/plain", None),
    ("/stopped", Some("stopped")),
    ("/failed", Some("failed")),
    ("/copied", Some("abandoned")),
];
/// A stream that is created closed.
const CREATED: (&str, Option<&str>) = ("/created", Some("failed"));

async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster
        .start_three_with(5, |config| {
            config.client.routing = Routing::Forward;
            config.node.slots = u32::from(config.node.node_id != ENTRY);
        })
        .await
}

/// Opens the streams of [`WRITTEN`] on node 1, each with a producer's append.
async fn open_all(cluster: &Cluster) -> Result<()> {
    let client = cluster.client();
    // The stream with the short limit is last, so that the others do not use up its time.
    for (stream, _) in WRITTEN.into_iter().rev() {
        let limit = if stream == "/abandoned" { "3" } else { "3600" };
        put(&client, OWNER, stream).header(CLOSE_AFTER, limit).create().await?;
        as_producer(post(&client, OWNER, stream, "one\ntwo\n")).follow().await?.expect(200)?;
        cluster.move_stream(stream, OWNER).await?;
    }
    Ok(())
}

async fn close_all(cluster: &Cluster, node: u64) -> Result<()> {
    let client = cluster.client();
    Reader::start(cluster, &[node], "/abandoned").ending().await?;
    let closes = [
        close(&client, node, "/plain"),
        close(&client, node, "/stopped").header(REASON, "stopped"),
        post(&client, node, "/failed", "last\n").header("stream-closed", "true").header(REASON, "failed"),
        close(&client, node, "/copied").header("headwater-copy", "true").header(REASON, "abandoned"),
    ];
    for (request, (_, reason)) in closes.into_iter().zip(&WRITTEN[1..]) {
        expect_closed(&request.send().await?.expect(204)?, *reason)?;
    }
    let create = put(&client, node, CREATED.0).header("stream-closed", "true").header(REASON, "failed");
    expect_closed(&create.body("one\ntwo\n").create().await?, CREATED.1)
}

/// Creates the streams that [`expect_reasons`] checks.
pub async fn close_in_every_way(cluster: &Cluster) -> Result<()> {
    open_all(cluster).await?;
    close_all(cluster, OWNER).await
}

/// Checks every kind of response for each stream from [`close_in_every_way`].
pub async fn expect_reasons(cluster: &Cluster, node: u64) -> Result<()> {
    let client = cluster.client();
    for (stream, reason) in WRITTEN {
        expect_reason(cluster, node, stream, reason).await?;
        let duplicate = as_producer(post(&client, node, stream, "one\ntwo\n")).follow().await?;
        expect_closed(&duplicate.expect(204)?, reason)?;
    }
    expect_reason(cluster, node, CREATED.0, CREATED.1).await
}

/// The requests that need no owner are first, so that they find a released stream still released.
async fn expect_reason(cluster: &Cluster, node: u64, stream: &str, reason: Option<&str>) -> Result<()> {
    let client = cluster.client();
    let headers = retry(client.head(url(node, stream))).await?.expect(200)?;
    expect_closed(&headers, reason)?;
    let tail = headers.next_offset().context("no offset")?;
    let reads = [
        ("offset=-1".to_owned(), 200),
        ("offset=now".to_owned(), 200),
        (format!("offset={tail}"), 200),
        ("offset=-1&tail=1".to_owned(), 200),
        ("offset=-1&since=2001-01-01T00:00:00Z".to_owned(), 200),
        ("offset=-1&live=long-poll".to_owned(), 200),
        ("offset=now&live=long-poll".to_owned(), 204),
        (format!("offset={tail}&live=long-poll"), 204),
    ];
    for (query, status) in reads {
        let response = client.get(url(node, &format!("{stream}?{query}"))).follow().await?;
        expect_closed(&response.expect(status)?, reason)?;
    }
    for query in ["offset=-1", "offset=now", "offset=-1&tail=1"] {
        let path = format!("{stream}?{query}&live=sse");
        let events = Events::over(cluster.socket(node, CLIENT_PORT).await?, &path).await?;
        expect_last_event(events, reason).await.with_context(|| format!("{path} on node {node}"))?;
    }

    let changes = [
        (put(&client, node, stream).header("stream-closed", "true"), 200),
        (post(&client, node, stream, "x"), 409),
        // Too large for a batch.
        (post(&client, node, stream, &"x".repeat(17_000)), 409),
        (post(&client, node, stream, "x").header("stream-closed", "true").header(REASON, "stopped"), 409),
        (close(&client, node, stream), 204),
        (close(&client, node, stream).header(REASON, "stopped"), 204),
        (close(&client, node, stream).header(REASON, "failed"), 204),
        (renewal(&client, node, stream), 409),
    ];
    for (request, status) in changes {
        expect_closed(&request.follow().await?.expect(status)?, reason)?;
    }

    // These need not report the close, but must not report it without its reason.
    let read = client.get(url(node, stream)).follow().await?;
    let others = [
        client.get(url(node, stream)).header("if-none-match", read.header("etag").context("no ETag")?),
        client.get(url(node, &format!("{stream}?offset=-1&tail=1&before={tail}"))),
        close(&client, node, stream).header("if-match", "\"other\""),
        put(&client, node, stream),
    ];
    for request in others {
        let response = request.follow().await?;
        if response.header("stream-closed").is_some() {
            expect_closed(&response, reason)?;
        }
    }
    Ok(())
}

async fn expect_last_event(mut events: Events<Box<dyn Connection>>, reason: Option<&str>) -> Result<()> {
    let last = events.until(|control| control["streamClosed"] == true).await?.control;
    ensure!(last.get("closeReason") == reason.map(Value::from).as_ref(), "expected {reason:?}: {last}");
    Ok(())
}

#[test]
fn waiting_readers_get_the_reason_on_the_owner_and_through_another_node() {
    scenario(async |cluster| {
        start(cluster).await?;
        open_all(cluster).await?;
        let mut readers = Vec::new();
        for (stream, reason) in WRITTEN {
            // The readers on one node share a feed, except for the lone one on node 3.
            for node in [OWNER, OWNER, ENTRY, ENTRY] {
                let events = cluster.tail_events(node, &format!("{stream}?offset=now&live=sse")).await?;
                readers.push((Some(events), Reader::start(cluster, &[node], stream), reason));
            }
            readers.push((None, Reader::start(cluster, &[3], stream), reason));
        }
        sleep_ms(100).await;
        close_all(cluster, ENTRY).await?;
        for (events, long_poll, reason) in readers {
            if let Some(events) = events {
                expect_last_event(events, reason).await?;
            }
            let ending = long_poll.ending().await?;
            ensure!(ending.reason.as_deref() == reason, "expected {reason:?}: {ending:?}");
        }
        Ok(())
    });
}

#[test]
fn every_response_has_the_first_reason_before_and_after_the_release() {
    scenario(async |cluster| {
        start(cluster).await?;
        close_in_every_way(cluster).await?;
        expect_reasons(cluster, OWNER).await?;
        expect_reasons(cluster, ENTRY).await?;
        for (stream, _) in WRITTEN {
            wait_for_release(cluster, stream).await;
        }
        expect_reasons(cluster, ENTRY).await
    });
}

#[test]
fn the_reason_survives_a_failover_and_a_restore_before_its_commit() {
    for is_restored in [false, true] {
        scenario(async |cluster| {
            start(cluster).await?;
            open_all(cluster).await?;
            // The stream that is created closed needs a data object, so another node creates it.
            cluster.faults_of(OWNER).one_in(1, Op::Put, "data/", Fault::Hang);
            close_all(cluster, ENTRY).await?;
            cluster.kill(OWNER);
            cluster.faults_of(OWNER).clear();
            if is_restored {
                cluster.erase("n1");
                cluster.rebuild().await?;
            }
            expect_reasons(cluster, cluster.running()[0]).await
        });
    }
}

#[test]
fn the_reason_survives_a_restart_and_a_restore_after_its_commit() {
    scenario(async |cluster| {
        cluster.configure(|config| config.cluster.snapshot_every = 5);
        cluster.start(1).await;
        close_in_every_way(cluster).await?;
        cluster.stop(1).await;
        cluster.restart(1).await?;
        expect_reasons(cluster, 1).await?;
        cluster.rebuild().await?;
        expect_reasons(cluster, 1).await?;

        // A new stream of the same name starts without one.
        let client = cluster.client();
        client.delete(url(1, "/stopped")).send().await?.expect(204)?;
        put(&client, 1, "/stopped").header("stream-closed", "true").create().await?;
        expect_closed(&head(cluster, 1, "/stopped").await?, None)
    });
}

#[test]
fn a_web_page_may_send_and_read_the_headers() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        put(&client, 1, "/s").header(CLOSE_AFTER, "60").create().await?;
        let origin = "http://localhost:3000";
        for path in ["/s", "/s/__ds/renew"] {
            let preflight = client.request("OPTIONS", url(1, path)).header("origin", origin);
            let preflight = preflight.header("access-control-request-method", "POST");
            let requested = format!("{CLOSE_AFTER},{REASON}");
            let response = preflight.header("access-control-request-headers", &requested).send().await?;
            expect_listed(&response.expect(204)?, "access-control-allow-headers")?;
        }
        let response = client.head(url(1, "/s")).header("origin", origin).send().await?.expect(200)?;
        expect_listed(&response, "access-control-expose-headers")
    });
}

fn expect_listed(response: &Response, header: &str) -> Result<()> {
    let names = response.header(header).unwrap_or_default().to_lowercase();
    ensure!(names.contains(CLOSE_AFTER) && names.contains(REASON), "{header}: {names}");
    Ok(())
}
