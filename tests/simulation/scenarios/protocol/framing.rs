//! A body's length must be unambiguous, so that a proxy and the server agree on it.

use super::common::start;
use crate::harness::{CLIENT_PORT, url};
use crate::scenarios::scenario;
use anyhow::ensure;

const NAME: &str = "/framing/ambiguous";

/// RFC 9112, 6.1: the length is ignored and the connection closed, whichever header comes first. The bytes that
/// follow are not parsed as a request.
#[test]
fn nothing_is_served_after_content_length_with_transfer_encoding() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let node = 1;
        cluster.open_stream_on(node, NAME).await?;

        let head = format!("POST {NAME} HTTP/1.1\r\nHost: a\r\nContent-Type: application/octet-stream\r\n");
        let chunks = "1\r\na\r\n0\r\n\r\n";
        let hidden = format!("{head}Content-Length: 1\r\n\r\n!");
        let chunked = "Transfer-Encoding: chunked";
        for length in [3, chunks.len() + hidden.len()] {
            let length = format!("Content-Length: {length}");
            for (first, second) in [(&*length, chunked), (chunked, &*length)] {
                let mut raw = cluster.socket(node, CLIENT_PORT).await?;
                raw.send(format!("{head}{first}\r\n{second}\r\n\r\n{chunks}{hidden}")).await?;
                let response = raw.head().await?;
                ensure!(response.status == 204, "{first} before {second}: {response:?}");
                ensure!(response.header("connection") == Some("close"), "{response:?}");
                ensure!(raw.closes().await, "the connection stays open");
                ensure!(raw.unread().is_empty(), "the bytes that followed got a response");
            }
        }
        cluster.expect_content(NAME, "first,aaaa").await
    });
}

/// Some servers end a trailer at a bare line feed and others do not. They would disagree on whether the bytes
/// after it are a request, so a head with two body lengths could hide there.
#[test]
fn line_feeds_in_trailers_are_rejected() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/framing/trailers";
        cluster.client().create(url(1, stream)).await?;
        let head = format!("POST {stream} HTTP/1.1\r\nHost: a\r\nContent-Type: application/octet-stream\r\n");
        let chunked = "Transfer-Encoding: chunked\r\n";
        let hiding = "x: y\n\nP / H\nContent-Length: 1000\n\n\r\n\r\n";
        let mut refused = 0;
        for node in cluster.running() {
            let mut raw = cluster.socket(node, CLIENT_PORT).await?;
            let hidden = format!("{head}Content-Length: 6\r\n{chunked}\r\n1\r\n!\r\n0\r\n\r\n");
            raw.send(format!("{head}{chunked}\r\n5\r\nhello\r\n0\r\n{hiding}{hidden}")).await?;
            // A node that is not the owner redirects without reading the body.
            let response = raw.head().await?;
            ensure!([307, 400].contains(&response.status), "node {node}: {response:?}");
            refused += usize::from(response.status == 400);
            ensure!(raw.closes().await, "node {node}: the connection stays open");
            let after = String::from_utf8_lossy(raw.unread()).into_owned();
            ensure!(!after.contains("HTTP/1.1"), "the bytes that followed got a response: {after}");
        }
        ensure!(refused > 0, "no node read the body");
        cluster.expect_content(stream, "").await
    });
}

/// Heads that hyper accepts but other parsers may read differently, and bodies that would be stored still encoded.
#[test]
fn ambiguous_heads_are_rejected() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/framing/heads";
        cluster.client().create(url(1, stream)).await?;
        let typed = "content-type: application/octet-stream\r\n";
        let sized = "content-length: 5\r\n\r\nhello";
        let chunks = "\r\n5\r\nhello\r\n0\r\n\r\n";
        for (what, rest, status) in [
            ("no host", sized.to_owned(), 400),
            ("two hosts", format!("host: a\r\nhost: a\r\n{sized}"), 400),
            ("an invalid host", format!("host: a/b\r\n{sized}"), 400),
            ("another coding", format!("host: a\r\ntransfer-encoding: gzip, chunked\r\n{chunks}"), 400),
            (
                "chunked twice",
                format!("host: a\r\ntransfer-encoding: chunked\r\ntransfer-encoding: chunked\r\n{chunks}"),
                400,
            ),
            ("a compressed body", format!("host: a\r\ncontent-encoding: gzip\r\n{sized}"), 415),
        ] {
            for node in cluster.running() {
                let mut raw = cluster.socket(node, CLIENT_PORT).await?;
                raw.send(format!("POST {stream} HTTP/1.1\r\n{typed}{rest}")).await?;
                let response = raw.head().await?;
                ensure!(response.status == status, "{what} at node {node}: {response:?}");
            }
        }
        ensure!(cluster.api(1).metric("headwater_http_ambiguous_heads_total").await? == 5.0);
        cluster.expect_content(stream, "").await
    });
}

/// Chunks are copied in runs, which end at a count, at a size, where the buffer must grow, and at the end of the body.
#[test]
fn many_chunks_are_stored_in_order_or_not_at_all() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let stream = "/framing/chunks";
        cluster.client().create(url(1, stream)).await?;
        let head = format!(
            "POST {stream} HTTP/1.1\r\nhost: a\r\ncontent-type: application/octet-stream\r\n\
             transfer-encoding: chunked\r\n\r\n"
        );

        let mut content = String::new();
        let mut chunks = String::new();
        for number in 0..3_000 {
            let width = if number % 700 == 699 { 30_000 } else { number % 90 };
            let chunk = format!("{number:width$},");
            chunks += &format!("{:x}\r\n{chunk}\r\n", chunk.len());
            content += &chunk;
        }

        let mut raw = cluster.socket(1, CLIENT_PORT).await?;
        for (end, status) in [("0\r\n\r\n", 204), ("0\r\nx: y\r\n\r\n", 204), ("z\r\n", 400)] {
            raw.send(format!("{head}{chunks}{end}")).await?;
            let response = raw.head().await?;
            ensure!(response.status == status, "{end:?}: {response:?}");
        }
        cluster.expect_content(stream, &content.repeat(2)).await
    });
}
