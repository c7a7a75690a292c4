//! Oversized, repeated and malformed headers. Owners and other nodes both send an error before they close the
//! connection, and the invalid input reaches neither a response nor the metadata.

use crate::common::three_nodes;
use anyhow::{Context, Result, ensure};
use headwater_harness::raw::{Head, Raw};
use headwater_harness::{Node, placed_stream, run};

const STREAM: &str = "/htp03/heads";

/// Sends a head and reads the response, which may arrive before the head is fully sent.
async fn send(node: &Node, head: &[u8]) -> Result<Head> {
    let mut raw = Raw::connect(&node.base()).await?;
    let (_, response) = raw.send_until_head(head).await?;
    Ok(response)
}

fn get(target: &str, headers: &str) -> Vec<u8> {
    format!("GET {target} HTTP/1.1\r\nhost: a\r\n{headers}\r\n").into_bytes()
}

fn post(headers: &str) -> Vec<u8> {
    format!("POST {STREAM} HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n{headers}\r\nx").into_bytes()
}

/// Cases: HTP-03.
#[test]
fn oversized_heads_get_a_problem_response() {
    run(async {
        let cluster = &three_nodes().await?;
        let owner = placed_stream(cluster, cluster.node(1), STREAM).await?;
        let nodes = [cluster.node(owner), cluster.other_than(owner)?];
        let long = |length: usize| "n".repeat(length);
        let header = |name: &str, length: usize| format!("{name}: {}\r\n", "v".repeat(length));
        let headers = |count: usize| (0..count).map(|n| format!("x-{n}: 1\r\n")).collect::<String>();
        let cases: Vec<(&str, Vec<u8>, &[u16])> = vec![
            ("a name of 8 KB", get(&format!("/{}", long(8 << 10)), ""), &[414]),
            ("a URL of 64 KB", get(&format!("/{}", long(64 << 10)), ""), &[414]),
            ("a URL of 1 MB", get(&format!("/{}", long(1 << 20)), ""), &[414, 431]),
            ("a query of 40 KB", get(&format!("{STREAM}?offset=-1&x={}", long(40 << 10)), ""), &[414]),
            ("a root of 8 KB", get(&format!("/{}/__ds/jwks.json", long(8 << 10)), ""), &[414]),
            ("a subscription of 40 KB", get(&format!("/__ds/subscriptions/{}", long(40 << 10)), ""), &[414]),
            ("a header of 1 MB", get(STREAM, &header("x", 1 << 20)), &[431]),
            ("101 headers", get(STREAM, &headers(101)), &[431]),
            ("10,000 headers", get(STREAM, &headers(10_000)), &[431]),
            ("two lengths", post("content-type: a/b\r\ncontent-length: 2\r\n"), &[400]),
            ("a folded line", post("content-type: a/b\r\n c\r\n"), &[400]),
            ("an invalid header name", get(STREAM, "a b: 1\r\n"), &[400]),
        ];
        for (what, head, statuses) in cases {
            for node in nodes {
                let response = send(node, &head).await.with_context(|| format!("{what} at {}", node.id()))?;
                ensure!(statuses.contains(&response.status), "{what} at {}: {response:?}", node.id());
                // Even when hyper rejects the request before the server's code runs.
                let kind = response.header("content-type");
                ensure!(
                    kind == Some("application/problem+json"),
                    "{what} without a problem body: {response:?}"
                );
                ensure!(response.header("access-control-allow-origin") == Some("*"), "{what}: {response:?}");
            }
        }
        // Large heads within the limits are served or redirected.
        for head in [get(STREAM, &header("x", 64 << 10)), get(STREAM, &headers(90))] {
            ensure!(send(nodes[0], &head).await?.status == 200);
            ensure!(send(nodes[1], &head).await?.status == 307);
        }
        Ok(())
    });
}
