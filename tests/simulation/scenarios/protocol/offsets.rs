//! Offsets that were never issued, or that belong to another stream or to a deleted one of the same name. Every
//! node rejects them in every read mode, and never returns old data.

use super::common::{exchange, placed_stream, start};
use crate::harness::{CLIENT_PORT, Cluster, NODES, client_url, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::raw::request;
use serde_json::json;

const MODES: [&str; 3] = ["", "&live=long-poll", "&live=sse"];

fn escaped(offset: &str) -> String {
    offset.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// The status of a read from this offset, after following a redirect to the owner.
async fn read(cluster: &Cluster, node: u64, stream: &str, offset: &str, mode: &str) -> Result<u16> {
    let target = format!("{stream}?offset={offset}{mode}");
    let (head, _) = exchange(cluster, node, "GET", &target, &[], b"").await?;
    if head.status != 307 {
        return Ok(head.status);
    }
    let location = head.header("location").context("a 307 without Location")?;
    let owner = NODES.into_iter().find(|it| location.starts_with(&client_url(*it))).context("no owner")?;
    let (head, _) = exchange(cluster, owner, "GET", &target, &[], b"").await?;
    Ok(head.status)
}

async fn tail_of(cluster: &Cluster, stream: &str) -> Result<String> {
    let head = cluster.client().head(url(1, stream)).follow().await?.expect(200)?;
    Ok(head.next_offset().context("no offset")?.to_owned())
}

async fn refused_everywhere(cluster: &Cluster, stream: &str, offsets: &[(&str, String)]) -> Result<()> {
    for (what, offset) in offsets {
        for mode in MODES {
            for node in cluster.running() {
                let status = read(cluster, node, stream, offset, mode).await?;
                ensure!(status == 400, "{what}{mode} at node {node}: {status}");
            }
        }
    }
    Ok(())
}

/// Cases: HTP-06.
#[test]
fn malformed_and_foreign_offsets_are_rejected() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let stream = "/htp06/stream";
        client.create(url(1, stream)).await?;
        client.append(url(1, stream), "first").await?;
        let first = tail_of(cluster, stream).await?;
        client.append(url(1, stream), "second").await?;
        let tail = tail_of(cluster, stream).await?;
        ensure!(first < tail && tail.len() <= 256, "{first} is not before {tail}");

        // Offsets of another stream, of a deleted stream with the same name, and from beyond a fork point.
        let (other, again, fork) = ("/htp06/other", "/htp06/again", "/htp06/fork");
        client.create(url(2, other)).await?;
        client.append(url(2, other), "first").await?;
        let foreign = tail_of(cluster, other).await?;
        client.create(url(3, again)).await?;
        client.append(url(3, again), "first").await?;
        let former = tail_of(cluster, again).await?;
        client.delete(url(3, again)).follow().await?.expect(204)?;
        client.create(url(3, again)).await?;
        client.append(url(3, again), "first").await?;
        let forking = client.put(url(1, fork)).header("stream-forked-from", stream);
        forking.header("stream-fork-offset", &first).follow().await?.expect(201)?;

        // Changing one digit gives an offset inside a record or beyond the tail.
        let changed = |offset: &str, at: usize| {
            let digit = if offset.as_bytes()[at] == b'1' { '2' } else { '1' };
            format!("{}{digit}{}", &offset[..at], &offset[at + 1..])
        };
        let mut bad: Vec<(&str, String)> =
            ["-2", "-1%20", "NOW", "%2B1", "0x10", "%00", "0", "1e3", "now%00"]
                .map(|offset| ("malformed", offset.to_owned()))
                .to_vec();
        bad.extend([
            ("2^63", (1u128 << 63).to_string()),
            ("2^64-1", u64::MAX.to_string()),
            ("2^64", (1u128 << 64).to_string()),
            ("40 digits", "9".repeat(40)),
            ("1 KB", "a".repeat(1024)),
            ("upper case", tail.to_uppercase()),
            ("inside a record", changed(&first, 15)),
            ("far ahead of the tail", changed(&tail, 0)),
            ("a corrupted offset", changed(&tail, tail.len() - 1)),
            ("another stream's", foreign),
        ]);
        bad.retain(|(_, offset)| *offset != tail);
        refused_everywhere(cluster, stream, &bad).await?;
        refused_everywhere(cluster, again, &[("a deleted stream's", former)]).await?;
        // A fork accepts the offsets that it inherits, but no later ones of its source, however long it grows.
        refused_everywhere(cluster, fork, &[("the source's tail", tail.clone())]).await?;
        client.append(url(1, fork), "longer than what its source has").await?;
        refused_everywhere(cluster, fork, &[("the source's tail, within the fork's length", tail.clone())])
            .await?;
        refused_everywhere(cluster, stream, &[("the fork's tail", tail_of(cluster, fork).await?)]).await?;
        let trim = json!({ "before": tail });
        cluster.api(1).post(&format!("/admin/streams{fork}/trim"), &trim).await?.expect(400)?;
        for node in cluster.running() {
            ensure!(read(cluster, node, fork, &first, "").await? == 200);
            ensure!(
                read(cluster, node, stream, &escaped(&first), "").await? == 200,
                "a percent-encoded offset is rejected"
            );
        }

        // A transfer changes neither which offsets are valid nor which are invalid.
        cluster.move_to_next_node(stream).await?;
        for node in cluster.running() {
            let rest =
                client.get(url(node, &format!("{stream}?offset={first}"))).follow().await?.expect(200)?;
            ensure!(rest.body == "second" && rest.next_offset() == Some(&tail), "{}", rest.describe());
        }
        refused_everywhere(cluster, stream, &bad[..4]).await
    });
}

/// The query determines a long-poll's offset, even if a reconnecting browser adds this header.
///
/// Cases: HTP-06.
#[test]
fn long_polls_ignore_last_event_id() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let stream = "/htp06/events";
        let owner = placed_stream(cluster, 1, stream).await?;
        let mut raw = cluster.socket(owner, CLIENT_PORT).await?;
        let path = format!("{stream}?offset=-1&live=long-poll");
        raw.send(request("GET", &path, &[("last-event-id", "18446744073709551616")], b"")).await?;
        let head = raw.head().await?;
        ensure!(head.status == 200, "{head:?}");
        ensure!(raw.body(&head).await? == format!("first of {stream}\n").as_bytes());
        Ok(())
    });
}

#[test]
fn offsets_and_entity_tags_of_another_cluster_are_rejected() {
    scenario(async |cluster| {
        let mut old = Cluster::new(u64::MAX);
        let url = url(1, "/chat");
        for (cluster, text) in [(&mut old, "old"), (&mut *cluster, "new")] {
            start(cluster, 1).await?;
            cluster.client().create(&url).await?;
            cluster.client().append(&url, text).await?;
        }

        let client = cluster.client();
        let read = old.client().get(&url).send().await?.expect(200)?;
        let (offset, etag) =
            (read.next_offset().context("no offset")?, read.header("etag").context("no tag")?);
        client.get(format!("{url}?offset={offset}")).send().await?.expect(400)?;
        client.post(format!("{url}/__ds/trim?before={offset}")).send().await?.expect(400)?;
        assert_eq!(client.get(&url).header("if-none-match", etag).send().await?.expect(200)?.text(), "new");
        Ok(())
    });
}
