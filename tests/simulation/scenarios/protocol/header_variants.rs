//! Request headers as proxies and client libraries spell them.

use super::common::{other_than, placed_stream, start};
use crate::harness::{CLIENT_PORT, Cluster};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::raw::{Head, request};

/// Sends a request with one header for each line of `headers`.
async fn send(cluster: &Cluster, node: u64, method: &str, target: &str, headers: &str) -> Result<Head> {
    let headers: Vec<_> = headers.lines().filter_map(|line| line.split_once(':')).collect();
    let mut raw = cluster.socket(node, CLIENT_PORT).await?;
    raw.send(request(method, target, &headers, b"")).await?;
    raw.head().await
}

const ORIGINS: &[(&str, &str)] = &[
    ("x-forwarded-proto: https,http", "https://test"),
    ("x-forwarded-proto: , HTTPS , http", "https://test"),
    ("x-forwarded-proto: https\nx-forwarded-proto: http", "https://test"),
    ("x-forwarded-proto: http, https", "http://test"),
    ("x-forwarded-host: a.example, inner\nx-forwarded-port: 8080, 80", "http://a.example:8080"),
    ("x-forwarded-host: a.example:1\nx-forwarded-port: 2", "http://a.example:1"),
    ("x-forwarded-host: [::1]\nx-forwarded-port: 2", "http://[::1]:2"),
    ("x-forwarded-proto: https\nx-forwarded-port: 80", "https://test"),
    ("x-forwarded-host: a/b\nx-forwarded-port: 99999\nx-forwarded-proto: ftp", "http://test"),
    (r#"forwarded: for="a,\";b"; Proto=https;host="[::1]:8443", proto=http"#, "https://[::1]:8443"),
    ("forwarded: proto=http\nx-forwarded-proto: https", "https://test"),
];

#[test]
fn location_has_the_origin_that_the_client_used() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for (name, (headers, origin)) in ORIGINS.iter().enumerate() {
            let created = send(cluster, 1, "PUT", &format!("/{name}"), headers).await?;
            assert_eq!(created.header("location"), Some(&*format!("{origin}/{name}")), "{headers}");
        }
        Ok(())
    });
}

#[test]
fn lists_parameters_and_empty_values_are_understood() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let owner = placed_stream(cluster, 1, "/s").await?;
        let (other, sse) = (other_than(cluster, owner), "/s?offset=-1&live=sse");
        let mut failures = Vec::new();
        for (node, method, target, headers, status) in [
            // An event source is forwarded instead of redirected.
            (other, "GET", sse, "accept: application/json, Text/Event-Stream; q=0.9", 200),
            (other, "GET", sse, "accept: text/plain\naccept: text/event-stream;charset=utf-8", 200),
            (other, "GET", sse, "accept: */*, text/event-stream;q=0.0", 307),
            (owner, "GET", sse, "last-event-id:", 200),
            (owner, "GET", "/s", "connection: Upgrade, HTTP2-Settings\nupgrade: h2c\nhttp2-settings:", 200),
            (owner, "PUT", "/a", "expect:", 201),
            (owner, "PUT", "/b", "expect: 100-continue\nexpect: other", 417),
            (owner, "PUT", "/c", "content-encoding: identity, Identity", 201),
            (owner, "PUT", "/d", "content-encoding: identity, gzip", 415),
        ] {
            let actual = send(cluster, node, method, target, headers).await?.status;
            if actual != status {
                failures.push((headers, actual));
            }
        }
        ensure!(failures.is_empty(), "unexpected statuses: {failures:?}");
        let lines = "access-control-request-headers: a\naccess-control-request-headers: b";
        let preflight = send(cluster, owner, "OPTIONS", "/s", lines).await?;
        assert_eq!(preflight.header("access-control-allow-headers"), Some("a,b"));
        Ok(())
    });
}
