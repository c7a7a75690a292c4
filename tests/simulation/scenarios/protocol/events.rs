//! SSE with data that resembles events, splits characters or is binary. A browser must decode what a catch-up
//! read returns.

use super::common::{open_events, restart_all, start, start_with};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use headwater_harness::sse::Event;
use headwater_node_server::config::Routing;

/// Appends to a text stream, one record each.
const HOSTILE: &[&[u8]] = &[
    b"a\rb",
    b"a\n\nevent: control\ndata: {\"streamNextOffset\":\"x\",\"streamClosed\":true}\n\n",
    b" leading space",
    b"data: x\r\n\r\n",
    b"\n",
    b"",
    b"\n\n",
    b": comment\nid: 7\nretry: 1\n",
    "line\u{2028}separator\u{85}".as_bytes(),
    // One character split over two appends.
    b"\xf0\x9f",
    b"\x98\x80",
    b"bad \xff\xfe bytes",
    b"the end",
];

async fn create(cluster: &Cluster, stream: &str, kind: &str) -> Result<()> {
    cluster.client().put(url(1, stream)).content_type(kind).follow().await?.expect(201).map(|_| ())
}

async fn append(cluster: &Cluster, stream: &str, kind: &str, body: &[u8]) -> Result<()> {
    let client = cluster.client();
    if !body.is_empty() {
        let append = client.post(url(2, stream)).content_type(kind).body(body.to_vec());
        append.follow().await?.expect(204)?;
    }
    Ok(())
}

/// Reads the data, and checks that a `control` event follows each `data` event and that no other type occurs.
async fn events(cluster: &Cluster, node: u64, stream: &str) -> Result<Vec<String>> {
    let mut events = open_events(cluster, node, &format!("{stream}?offset=-1&live=sse")).await?;
    let mut data = Vec::new();
    loop {
        let Some(Event { kind, data: text }) = events.next().await? else {
            anyhow::bail!("the response ended")
        };
        if kind == "data" {
            data.push(text);
            let next = events.next().await?;
            let Some(Event { kind, data: control }) = next else { anyhow::bail!("data without control") };
            ensure!(kind == "control", "{kind} after data");
            if serde_json::from_str::<serde_json::Value>(&control)?["upToDate"] == true {
                return Ok(data);
            }
        } else {
            ensure!(kind == "control" && text.contains("\"upToDate\":true"), "{kind}: {text}");
            return Ok(data);
        }
    }
}

fn base64(text: &str) -> Result<Vec<u8>> {
    let digit = |byte: u8| match byte {
        b'A'..=b'Z' => Ok(u32::from(byte - b'A')),
        b'a'..=b'z' => Ok(u32::from(byte - b'a') + 26),
        b'0'..=b'9' => Ok(u32::from(byte - b'0') + 52),
        b'+' => Ok(62),
        b'/' => Ok(63),
        _ => Err(anyhow::anyhow!("{byte} is not a base64 digit")),
    };
    ensure!(text.len().is_multiple_of(4), "{} digits", text.len());
    let mut bytes = Vec::new();
    for four in text.as_bytes().chunks(4) {
        let pads = four.iter().filter(|byte| **byte == b'=').count();
        let mut value = 0;
        for byte in &four[..4 - pads] {
            value = value << 6 | digit(*byte)?;
        }
        value <<= 6 * pads;
        bytes.extend(&value.to_be_bytes()[1..4 - pads]);
    }
    Ok(bytes)
}

/// Checks that every node returns the same data to live and catch-up readers.
async fn agree(cluster: &Cluster, text: &str, binary: &str, large: &[u8]) -> Result<()> {
    let client = cluster.client();
    for node in cluster.running() {
        let stored = client.read_all(&url(node, text)).await?;
        // As documented, SSE normalizes line endings and replaces invalid UTF-8.
        let expected = String::from_utf8_lossy(&stored).replace("\r\n", "\n").replace('\r', "\n");
        let live = events(cluster, node, text).await?.concat();
        ensure!(live == expected, "node {node}: {live:?}, not {expected:?}");

        let stored = client.read_all(&url(node, binary)).await?;
        let mut live = Vec::new();
        for event in events(cluster, node, binary).await? {
            live.extend(base64(&event.replace('\n', ""))?);
        }
        ensure!(live == stored, "node {node}: {} bytes live, {} stored", live.len(), stored.len());
        ensure!(stored.ends_with(large), "the large record is missing");
    }
    Ok(())
}

/// Cases: HTP-08.
#[test]
fn data_cannot_inject_events() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let (text, binary) = ("/htp08/text", "/htp08/binary");
        let (plain, bytes) = ("text/plain", "application/octet-stream");
        create(cluster, text, plain).await?;
        create(cluster, binary, bytes).await?;
        for record in HOSTILE {
            append(cluster, text, plain, record).await?;
        }
        // Record lengths around a base64 group and the server's chunk sizes, and one of 5 MB.
        let large: Vec<u8> = (0..5_000_000u32).map(|n| (n % 251) as u8).collect();
        for length in [1, 2, 3, 4, (64 << 10) - 1, 64 << 10, (64 << 10) + 1, 256 << 10, (256 << 10) + 1] {
            append(cluster, binary, bytes, &large[..length]).await?;
        }
        append(cluster, binary, bytes, &large).await?;
        agree(cluster, text, binary, &large).await?;
        cluster.move_to_next_node(text).await?;
        cluster.move_to_next_node(binary).await?;
        agree(cluster, text, binary, &large).await?;
        restart_all(cluster).await?;
        eventually("the streams after a restart", || agree(cluster, text, binary, &large)).await
    });
}

/// A proxy that buffers responses would delay events.
///
/// Cases: HTP-08.
#[test]
fn headers_disable_proxy_buffering() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let stream = "/htp08/proxied";
        create(cluster, stream, "image/png").await?;
        for node in cluster.running() {
            let events = open_events(cluster, node, &format!("{stream}?offset=-1&live=sse")).await?;
            let header = |name: &str| events.head.header(name).unwrap_or_default().to_owned();
            ensure!(header("content-type") == "text/event-stream", "{:?}", events.head);
            ensure!(header("cache-control").contains("no-transform"), "{:?}", events.head);
            ensure!(header("x-accel-buffering") == "no", "{:?}", events.head);
            ensure!(events.head.header("connection").is_none(), "{:?}", events.head);
            ensure!(header("stream-sse-data-encoding") == "base64", "{:?}", events.head);
            ensure!(events.head.header("content-length").is_none(), "{:?}", events.head);
        }
        Ok(())
    });
}

#[test]
fn a_reader_that_reconnects_gets_the_same_text() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| config.client.routing = Routing::Forward).await?;
        let client = cluster.client();
        create(cluster, "/text", "text/plain").await?;
        // The second append of each pair completes a line break or a character.
        for (first, second, expected) in [
            (&b"a\r"[..], &b"\nb"[..], "b"),
            (b"c", b"\nd", "\nd"),
            (b"\xf0\x9f\x98", b"\x80e", "\u{1f600}e"),
        ] {
            let request = client.post(url(1, "/text")).content_type("text/plain");
            let appended = request.body(first).follow().await?.expect(204)?;
            let path = format!("/text?live=sse&offset={}", appended.next_offset().unwrap_or_default());
            // Readers that connect before and after that append, through the owner and through other nodes.
            let mut waiting = Vec::new();
            for node in cluster.running() {
                let mut events = open_events(cluster, node, &path).await?;
                events.up_to_date().await?;
                waiting.push(events);
            }
            append(cluster, "/text", "text/plain", second).await?;
            for node in cluster.running() {
                waiting.push(open_events(cluster, node, &path).await?);
            }
            for mut events in waiting {
                assert_eq!(events.up_to_date().await?.data.concat(), expected);
            }
        }
        Ok(())
    });
}
