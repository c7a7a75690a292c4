//! The default TTL and retention of a prefix.

use crate::harness::{BINARY, Cluster, NODES, retry, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use serde_json::{Value, json};

type Headers<'a> = &'a [(&'a str, &'a str)];

async fn set(cluster: &Cluster, request: Value) -> Result<()> {
    cluster.api(1).post("/admin/defaults", &request).await?.expect(200).map(drop)
}

/// Sends a `PUT`, and checks its status and `Stream-TTL`.
async fn put(
    cluster: &Cluster,
    node: u64,
    (stream, headers): (&str, Headers<'_>),
    status: u16,
    ttl: Option<&str>,
) -> Result<()> {
    let client = cluster.client();
    let request = client.put(url(node, stream)).content_type(BINARY);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
    let response = retry(request).await?.expect(status)?;
    ensure!(response.header("stream-ttl") == ttl, "{stream}: {}", response.describe());
    Ok(())
}

#[test]
fn a_put_can_be_repeated_after_the_defaults_change_and_after_a_restore() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        cluster.open_stream("/a/earlier").await?;
        set(cluster, json!({ "prefix": "/a/", "ttl": "1h", "retain_bytes": 100 })).await?;
        set(cluster, json!({ "prefix": "/a/kept/" })).await?;
        let streams: [(&str, Headers<'_>, Option<&str>); 7] = [
            ("/a/plain", &[], Some("3600")),
            ("/a/own", &[("stream-ttl", "7200")], Some("7200")),
            ("/a/aged", &[("headwater-retain-age", "60")], Some("3600")),
            ("/a/kept/s", &[], None),
            ("/ab", &[], None),
            ("/a/fork", &[("stream-forked-from", "/a/earlier")], Some("3600")),
            ("/a/inherits", &[("stream-forked-from", "/a/own")], Some("7200")),
        ];
        for (stream, headers, ttl) in streams {
            put(cluster, 2, (stream, headers), 201, ttl).await?;
        }
        for (stream, bytes) in [("/a/plain", json!(100)), ("/a/fork", json!(100)), ("/a/aged", Value::Null)] {
            ensure!(cluster.api(3).stream(stream).await?["retention"]["bytes"] == bytes, "{stream}");
        }

        set(cluster, json!({ "prefix": "/a/", "ttl": "3h" })).await?;
        for is_restored in [false, true] {
            if is_restored {
                cluster.rebuild().await?;
            }
            for node in cluster.running() {
                for (stream, headers, ttl) in streams {
                    put(cluster, node, (stream, headers), 200, ttl).await?;
                }
                put(cluster, node, ("/a/earlier", &[]), 200, None).await?;
                put(cluster, node, ("/a/own", &[]), 409, None).await?;
                put(cluster, node, ("/a/plain", &[("stream-ttl", "10800")]), 409, None).await?;
            }
        }
        put(cluster, 1, ("/a/restored", &[]), 201, Some("10800")).await
    });
}

#[test]
fn defaults_expire_and_trim_only_new_streams() {
    scenario(async |cluster| {
        cluster.start_three(30).await?;
        cluster.open_stream("/tmp/earlier").await?;
        set(cluster, json!({ "prefix": "/tmp/", "ttl": "5s" })).await?;
        set(cluster, json!({ "prefix": "/logs/", "retain_age": "5s" })).await?;
        for stream in ["/tmp/s", "/logs/s"] {
            cluster.open_stream(stream).await?;
        }
        let admin = cluster.api(2);
        admin.request("DELETE", "/admin/defaults?prefix=/tmp/", |it| it).await?.expect(200)?;
        cluster.open_stream("/tmp/later").await?;
        eventually("the trim", || async {
            sleep_ms(1_000).await;
            cluster.expect_content("/logs/s", "").await
        })
        .await?;
        for node in NODES {
            cluster.client().head(url(node, "/tmp/s")).follow().await?.expect(404)?;
        }
        cluster.expect_content("/tmp/earlier", "first,").await?;
        cluster.expect_content("/tmp/later", "first,").await
    });
}
