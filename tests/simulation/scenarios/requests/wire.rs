//! Redirects at the byte level: names and queries are preserved, HEAD has no body, `Expect` works, and no
//! body is lost silently.

use crate::harness::{CLIENT_PORT, Cluster, client_url, url};
use crate::scenarios::protocol::common::{exchange, other_than, placed_stream, start};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::raw::{Head, request};
use std::time::Duration;

const BYTES: (&str, &str) = ("content-type", "application/octet-stream");

/// Follows one redirect and checks that its `Location` repeats the target, in ASCII.
async fn follow(
    cluster: &Cluster,
    node: u64,
    method: &str,
    target: &str,
    body: &[u8],
) -> Result<(Head, Vec<u8>)> {
    let (head, response) = exchange(cluster, node, method, target, &[BYTES], body).await?;
    if head.status != 307 {
        return Ok((head, response));
    }
    let location = head.header("location").context("a 307 without Location")?;
    let owner = cluster.running().into_iter().find(|node| location.starts_with(&client_url(*node)));
    let owner = owner.with_context(|| format!("{location} is no node's address"))?;
    let target = &target.replace("日本", "%E6%97%A5%E6%9C%AC");
    ensure!(location == url(owner, target), "{target:?} became {location:?}");
    exchange(cluster, owner, method, target, &[BYTES], body).await
}

/// Cases: RTE-05.
#[test]
fn redirects_preserve_names() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let long = format!("/rte05/{}", "n".repeat(1024));
        let names = [
            "/rte05/a%20b",
            "/rte05/a%2Fb",
            "/rte05/a/b",
            "/rte05/100%25",
            "/rte05/%e2%82%ac",
            "/rte05/%E2%82%AD",
            "/rte05/%E6%97%A5",
            "/rte05/日本",
            "/rte05/a+b",
            "/rte05/a;b=c",
            "/rte05/..%2fx",
            "/rte05/a//b",
            "/rte05/a/./c",
            "/rte05/a/../b",
            "/rte05/slash/",
            "/rte05/%3F",
            "/rte05/%23",
            &long,
        ];
        for (turn, name) in names.into_iter().enumerate() {
            let first = 1 + turn as u64 % 3;
            let (created, _) = exchange(cluster, first, "PUT", name, &[BYTES], b"").await?;
            if created.status == 400 {
                for node in cluster.running() {
                    let (read, _) = exchange(cluster, node, "GET", name, &[], b"").await?;
                    ensure!(read.status == 400, "{name:?} is refused by one node and {read:?} by another");
                }
                continue;
            }
            ensure!(created.status == 201, "{name:?}: {created:?}");
            // A distinct body shows that two names never map to one stream.
            let body = format!("only in {name}");
            let (appended, _) = follow(cluster, first, "POST", name, body.as_bytes()).await?;
            ensure!((200..300).contains(&appended.status), "{name:?}: {appended:?}");
            for node in cluster.running() {
                let (head, read) = follow(cluster, node, "GET", name, b"").await?;
                ensure!(head.status == 200 && read == body.as_bytes(), "{name:?}: {head:?} {read:?}");
                let (head, _) = follow(cluster, node, "HEAD", name, b"").await?;
                ensure!(head.status == 200, "{name:?}: {head:?}");
            }
        }
        for name in ["/rte05/%zz", "/rte05/%", "/rte05/%4", "/rte05/a%00b"] {
            for node in cluster.running() {
                for method in ["PUT", "GET", "POST"] {
                    let body: &[u8] = if method == "POST" { b"x" } else { b"" };
                    let (head, _) = exchange(cluster, node, method, name, &[BYTES], body).await?;
                    ensure!(head.status == 400, "{method} {name:?}: {head:?}");
                }
            }
        }
        // Streams are listed under the names that were sent.
        let listed = cluster.api(1).streams("/rte05/a").await?;
        ensure!(listed.iter().any(|s| s["name"] == "/rte05/a%2Fb"), "{listed:?}");
        ensure!(listed.iter().any(|s| s["name"] == "/rte05/a/b"), "{listed:?}");
        Ok(())
    });
}

/// Cases: RTE-06.
#[test]
fn redirects_preserve_the_query() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let stream = "/rte06";
        let owner = placed_stream(cluster, 2, stream).await?;
        let other = other_than(cluster, owner);
        let long = format!("?offset=-1&pad={}", "q".repeat(8 * 1024));
        for query in [
            "?offset=-1",
            "?offset=now",
            "?",
            "?offset=",
            "?offset=1&offset=2",
            "?x=%26%3D&offset=-1",
            "?offset=-1&unknown=1&unknown=2",
            "?offset=garbage",
            &long,
        ] {
            let target = format!("{stream}{query}");
            let (here, bytes_here) = exchange(cluster, owner, "GET", &target, &[], b"").await?;
            let (there, bytes_there) = follow(cluster, other, "GET", &target, b"").await?;
            ensure!(here.status == there.status, "{query:?}: {} here, {} there", here.status, there.status);
            ensure!(bytes_here == bytes_there, "{query:?} reads other bytes through another node");
        }
        for query in ["?offset=", "?offset=-1&offset=-1"] {
            let (head, _) = follow(cluster, other, "GET", &format!("{stream}{query}"), b"").await?;
            ensure!(head.status == 400, "{query:?}: {head:?}");
        }
        let (head, _) = exchange(
            cluster,
            other,
            "GET",
            &format!("{stream}?offset=now&live=long-poll&cursor=123"),
            &[],
            b"",
        )
        .await?;
        let expected = url(owner, &format!("{stream}?offset=now&live=long-poll&cursor=123"));
        ensure!(head.status == 307 && head.header("location") == Some(&expected), "{head:?}");
        Ok(())
    });
}

/// Cases: RTE-07.
#[test]
fn head_responses_have_no_body() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let stream = "/rte07";
        let owner = placed_stream(cluster, 2, stream).await?;
        let other = other_than(cluster, owner);
        for (node, target, status) in [
            (other, stream, 307),
            (owner, stream, 200),
            (other, "/rte07-missing", 404),
            (owner, "/rte07-missing", 404),
        ] {
            let mut raw = cluster.socket(node, CLIENT_PORT).await?;
            raw.send(request("HEAD", target, &[], b"")).await?;
            let head = raw.head().await?;
            ensure!(head.status == status, "HEAD {target} at {node}: {head:?}");
            // The next response follows immediately, with no body in between.
            raw.send(request("GET", &format!("{target}?offset=-1"), &[], b"")).await?;
            let next = raw.head().await?;
            ensure!(next.status == status, "GET after HEAD {target}: {next:?}");
            raw.body(&next).await?;
            ensure!(raw.unread().is_empty(), "bytes after the response: {:?}", raw.unread());
        }
        Ok(())
    });
}

/// Cases: RTE-12.
#[test]
fn redirects_never_lose_a_body() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let closing = [BYTES, ("stream-closed", "true")];
        for number in 0..3 {
            let stream = format!("/rte12/{number}");
            let owner = placed_stream(cluster, 1, &stream).await?;
            let other = other_than(cluster, owner);

            // A client that resends an empty body after a redirect gets an error.
            let (head, _) = exchange(cluster, other, "POST", &stream, &[BYTES], b"lost?").await?;
            ensure!(head.status == 307, "{head:?}");
            let (head, _) = exchange(cluster, owner, "POST", &stream, &[BYTES], b"").await?;
            ensure!(head.status == 400, "an empty append returned {head:?}");

            // With Stream-Closed, an empty body would be a valid close, so the request is never redirected.
            let (head, _) = exchange(cluster, other, "POST", &stream, &closing, b"the last").await?;
            ensure!((200..300).contains(&head.status), "{head:?}");
            let (head, body) = follow(cluster, other, "GET", &stream, b"").await?;
            let expected = format!("first of {stream}\nthe last");
            ensure!(body == expected.as_bytes(), "{:?}", String::from_utf8_lossy(&body));
            ensure!(head.header("stream-closed") == Some("true"), "{head:?}");
        }
        // A create with a body is served by the node that receives it.
        let (head, _) = exchange(cluster, 2, "PUT", "/rte12/put", &[BYTES], b"initial").await?;
        ensure!(head.status == 201, "{head:?}");
        cluster.expect_content("/rte12/put", "initial").await
    });
}

fn expecting(stream: &str, expect: &str, length: usize) -> Vec<u8> {
    format!(
        "POST {stream} HTTP/1.1\r\nhost: test\r\ncontent-type: application/octet-stream\r\n\
         content-length: {length}\r\nexpect: {expect}\r\n\r\n"
    )
    .into_bytes()
}

/// Cases: RTE-13.
#[test]
fn only_the_owner_sends_100_continue() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let stream = "/rte13";
        let owner = placed_stream(cluster, 2, stream).await?;
        let other = other_than(cluster, owner);

        // At the owner: 100, then the body, then the final response.
        let mut raw = cluster.socket(owner, CLIENT_PORT).await?;
        raw.send(expecting(stream, "100-continue", 5)).await?;
        ensure!(raw.head().await?.status == 100);
        raw.send("hello").await?;
        let response = raw.head().await?;
        ensure!((200..300).contains(&response.status), "{response:?}");

        // At another node: a redirect without 100. The client either omits its body or sends it anyway.
        for sends_anyway in [false, true] {
            let mut raw = cluster.socket(other, CLIENT_PORT).await?;
            raw.send(expecting(stream, "100-continue", 5)).await?;
            let response = raw.head().await?;
            ensure!(response.status == 307, "{response:?}");
            raw.body(&response).await?;
            let mut rest = if sends_anyway { b"hello".to_vec() } else { Vec::new() };
            rest.extend(request("GET", "/rte13-missing?offset=-1", &[], b""));
            // Closing the connection is also correct. A second response to the POST is not.
            if raw.send(rest).await.is_ok()
                && let Ok(next) = raw.head().await
            {
                let framed = if sends_anyway { next.status == 404 } else { matches!(next.status, 404 | 400) };
                ensure!(framed, "sends anyway: {sends_anyway}, then {next:?}");
            }
        }

        // No 100 if the request fails regardless of its body.
        let mut raw = cluster.socket(owner, CLIENT_PORT).await?;
        raw.send(expecting("/rte13-missing", "100-continue", 5)).await?;
        let response = raw.head().await?;
        ensure!(response.status == 404, "{response:?}");

        let mut raw = cluster.socket(owner, CLIENT_PORT).await?;
        raw.send(expecting(stream, "nonsense", 5)).await?;
        let response = raw.head().await?;
        ensure!(response.status == 417, "{response:?}");

        // A pause before the body is not mistaken for its end.
        let mut raw = cluster.socket(owner, CLIENT_PORT).await?;
        raw.send(expecting(stream, "100-continue", 5)).await?;
        ensure!(raw.head().await?.status == 100);
        ensure!(
            raw.silent_for(Duration::from_millis(300)).await?,
            "a response arrived before the body was sent"
        );
        raw.send("again").await?;
        ensure!((200..300).contains(&raw.head().await?.status));
        let read = cluster.client().read_all(&url(owner, stream)).await?;
        ensure!(read == format!("first of {stream}\nhelloagain"), "{read:?}");
        Ok(())
    });
}

/// Cases: RTE-12.
#[test]
fn a_large_closing_append_is_forwarded_intact() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let client = cluster.client();
        let big = vec![b'c'; 2 << 20];
        for number in 0..4 {
            let stream = format!("/closing/{number}");
            let owner = placed_stream(cluster, 1, &stream).await?;
            let other = other_than(cluster, owner);
            let append = client.post(url(other, &stream)).content_type("application/octet-stream");
            let response = append.header("stream-closed", "true").body(big.clone()).send().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            let read = client.read_all(&url(owner, &stream)).await?;
            ensure!(read.ends_with(&big), "{} bytes are stored", read.len());
        }
        Ok(())
    });
}
