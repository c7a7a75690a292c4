//! Unusual JSON is returned with its tokens unchanged, as one valid array, by every node.

use super::common::{open_events, restart_all, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::eventually;

const JSON: &str = "application/json";

/// Valid bodies and the messages that they contain.
const GOOD: &[(&str, &[&str])] = &[
    ("[[]]", &["[]"]),
    ("[[[1]]]", &["[[1]]"]),
    (" [ 1 , [ 2 ] ] ", &["1", "[ 2 ]"]),
    ("null", &["null"]),
    ("\"x\"", &["\"x\""]),
    ("12345678901234567890", &["12345678901234567890"]),
    ("1e400", &["1e400"]),
    ("[-0,1.10]", &["-0", "1.10"]),
    ("{\"a\":1,\"a\":2}", &["{\"a\":1,\"a\":2}"]),
    ("\"\\ud800\"", &["\"\\ud800\""]),
    ("\"\\u0000,]\\\"\"", &["\"\\u0000,]\\\"\""]),
    ("{\"\u{e9}\u{1f600}\u{2028}\": [1,\n2]}", &["{\"\u{e9}\u{1f600}\u{2028}\": [1,\n2]}"]),
];

async fn append(cluster: &Cluster, node: u64, stream: &str, body: Vec<u8>) -> Result<u16> {
    let client = cluster.client();
    let append = client.post(url(node, stream)).content_type(JSON).body(body);
    Ok(append.follow().await?.status.as_u16())
}

/// Checks that every node returns these messages as one array, to catch-up and live readers. Messages from one
/// append are on separate lines.
async fn holds(cluster: &Cluster, stream: &str, expected: &[String]) -> Result<()> {
    let expected = format!("[{}]", expected.join(","));
    for node in cluster.running() {
        let read =
            cluster.client().get(url(node, &format!("{stream}?offset=-1"))).follow().await?.expect(200)?;
        ensure!(read.header("content-type").is_some_and(|it| it.starts_with(JSON)), "{}", read.describe());
        ensure!(read.text() == expected, "node {node}: {}, not {expected}", read.text());
        let mut events = open_events(cluster, node, &format!("{stream}?offset=-1&live=sse")).await?;
        // Each event is a separate array, so join them as a client would.
        let live = events.up_to_date().await?.data.join("").replace("][", ",");
        ensure!(live == expected, "live from node {node}: {live}, not {expected}");
    }
    Ok(())
}

/// Cases: HTP-07.
#[test]
fn valid_json_is_returned_unchanged() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let (stream, fork) = ("/htp07/good", "/htp07/fork");
        let create = client.put(url(1, stream)).content_type("application/json; charset=utf-8");
        create.body("[]").follow().await?.expect(201)?;
        let (mut expected, mut middle) = (Vec::new(), String::new());
        for (number, (body, messages)) in GOOD.iter().enumerate() {
            let status = append(cluster, 1 + number as u64 % 3, stream, body.as_bytes().to_vec()).await?;
            ensure!(status == 204, "{body}: {status}");
            expected.push(messages.join(",\n"));
            if number == GOOD.len() / 2 {
                let head = client.head(url(2, stream)).follow().await?;
                middle = head.next_offset().context("no offset")?.to_owned();
            }
        }
        holds(cluster, stream, &expected).await?;
        cluster.move_to_next_node(stream).await?;
        holds(cluster, stream, &expected).await?;
        // Read from the middle, and across the boundary between a source and its fork.
        let rest = client.get(url(3, &format!("{stream}?offset={middle}"))).follow().await?;
        let whole = format!("[{}]", expected.join(","));
        ensure!(whole.ends_with(&rest.text()[1..]) && rest.text().len() < whole.len(), "{}", rest.text());
        let forking = client.put(url(1, fork)).header("stream-forked-from", stream);
        forking.follow().await?.expect(201)?;
        ensure!(append(cluster, 2, fork, b"[\"fork\",[]]".to_vec()).await? == 204);
        let mut forked = expected.clone();
        forked.push("\"fork\",\n[]".to_owned());
        holds(cluster, fork, &forked).await?;
        restart_all(cluster).await?;
        eventually("both streams after a restart", || async {
            holds(cluster, stream, &expected).await?;
            holds(cluster, fork, &forked).await
        })
        .await
    });
}

/// Cases: HTP-07.
#[test]
fn invalid_json_is_rejected_entirely() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let stream = "/htp07/bad";
        client.put(url(2, stream)).content_type(JSON).follow().await?.expect(201)?;
        ensure!(append(cluster, 1, stream, b"0".to_vec()).await? == 204);
        let deep = |levels: usize| [vec![b'['; levels], vec![b']'; levels]].concat();
        let utf16: Vec<u8> = "{\"a\":1}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let bad: Vec<Vec<u8>> = vec![
            b"[]".to_vec(),
            b" [ ] ".to_vec(),
            b"  ".to_vec(),
            b"[1,2,]".to_vec(),
            b"[1,2,{\"a\"}]".to_vec(),
            b"{\"a\":1}\n{\"a\":2}".to_vec(),
            b"1 2".to_vec(),
            b"// no\n1".to_vec(),
            b"'x'".to_vec(),
            b"\"\xff\"".to_vec(),
            b"\"a\nb\"".to_vec(),
            "\u{feff}1".as_bytes().to_vec(),
            utf16,
            deep(129),
            deep(100_000),
        ];
        for (number, body) in bad.into_iter().enumerate() {
            let status = append(cluster, 1 + number as u64 % 3, stream, body.clone()).await?;
            ensure!(status == 400, "{:?}: {status}", String::from_utf8_lossy(&body[..body.len().min(40)]));
        }
        ensure!(append(cluster, 3, stream, deep(128)).await? == 204, "the maximum depth is rejected");
        let numbers: Vec<String> = (0..1_000_000u32).map(|n| n.to_string()).collect();
        ensure!(append(cluster, 1, stream, format!("[{}]", numbers.join(",")).into_bytes()).await? == 204);
        let nested = String::from_utf8(deep(127))?;
        let expected = format!("[0,{nested},{}]", numbers.join(",\n"));
        for node in cluster.running() {
            let read = client.get(url(node, &format!("{stream}?offset=-1"))).follow().await?;
            ensure!(read.text() == expected, "{} bytes, not {}", read.body.len(), expected.len());
        }
        Ok(())
    });
}
