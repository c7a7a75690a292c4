//! A redirect reaches a client that is still uploading, over real sockets.

use crate::common::three_nodes;
use anyhow::{Context, ensure};
use headwater_harness::raw::Raw;
use headwater_harness::{placed_stream, run};

const BYTES: (&str, &str) = ("content-type", "application/octet-stream");

/// Cases: RTE-10.
#[test]
fn a_large_upload_receives_its_redirect() {
    run(async {
        let cluster = &three_nodes().await?;
        let stream = "/rte10";
        let owner = placed_stream(cluster, cluster.node(1), stream).await?;
        let other = cluster.other_than(owner)?;
        let body = vec![b'l'; 50 << 20];
        let length = body.len().to_string();
        let sized = [BYTES, ("content-length", length.as_str())];
        let chunked = [BYTES, ("transfer-encoding", "chunked")];
        let mut chunks = Vec::new();
        for chunk in body.chunks(1 << 20) {
            chunks.extend(format!("{:x}\r\n", chunk.len()).into_bytes());
            chunks.extend(chunk);
            chunks.extend(b"\r\n");
        }
        chunks.extend(b"0\r\n\r\n");
        for turn in 0..10 {
            let (headers, payload) = if turn % 2 == 0 { (&sized, &body) } else { (&chunked, &chunks) };
            let mut text = format!("POST {stream} HTTP/1.1\r\nhost: test\r\n");
            for (name, value) in headers {
                text.push_str(&format!("{name}: {value}\r\n"));
            }
            let mut raw = Raw::connect(&other.base()).await?;
            raw.send(text + "\r\n").await?;
            let (sent, head) = raw.send_until_head(payload).await.with_context(|| format!("turn {turn}"))?;
            ensure!(head.status == 307, "{head:?}");
            ensure!(sent < 32 << 20, "{sent} bytes were accepted before the redirect");
        }
        // A client that keeps sending after the response is eventually disconnected.
        let mut raw = Raw::connect(&other.base()).await?;
        raw.send(format!("POST {stream} HTTP/1.1\r\nhost: test\r\ncontent-type: text/plain\r\n")).await?;
        raw.send("content-length: 5000000000\r\n\r\n").await?;
        ensure!(raw.head().await?.status == 307);
        let chunk = vec![b'e'; 1 << 20];
        let mut taken: u64 = 0;
        while raw.send(&chunk).await.is_ok() {
            taken += 1;
            ensure!(taken < 2_000, "{taken} MiB were accepted after the redirect");
        }
        // The owner accepts a large body from a well-behaved client.
        let small = vec![b's'; 8 << 20];
        cluster.client().append(other.url(stream), small).await?;
        Ok(())
    });
}
