//! Backpressure and admission under the lowest `--memory-limit`.

use crate::harness::{CLIENT_PORT, Cluster, sleep_ms, url};
use crate::scenarios::operations::diagnosis::problems;
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::raw::request;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

const MIB: usize = 1 << 20;
const BINARY: (&str, &str) = ("content-type", "application/octet-stream");

async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.flags = vec!["--memory-limit", "128MiB"];
    cluster.bootstrap(1).await;
    cluster.client().create(url(1, "/a")).await?;
    Ok(())
}

/// Sends a request on a new connection and returns its status. A 503 must have `Retry-After`.
pub(super) async fn status(cluster: &Cluster, method: &str, path: &str, length: usize) -> Result<u16> {
    let mut socket = cluster.socket(1, CLIENT_PORT).await?;
    socket.send(request(method, path, &[BINARY], &vec![0; length])).await?;
    let head = socket.head().await?;
    ensure!((head.status == 503) == head.header("retry-after").is_some(), "{head:?}");
    Ok(head.status)
}

pub async fn set_resident(cluster: &Cluster, mib: u64) -> Result<()> {
    let (disk, dir) = (&cluster.parts(1).env.disk, Path::new("/proc/self"));
    disk.create_dir_all(dir)?;
    disk.write_atomic(&dir.join("status"), format!("VmRSS: {} kB\n", mib << 10).as_bytes())?;
    sleep_ms(200).await;
    Ok(())
}

#[test]
fn appends_beyond_the_uncommitted_share_do_not_wait_for_the_commit_timer() {
    scenario(async |cluster| {
        start(cluster).await?;
        let clock = &cluster.parts(1).env.clock;
        let started = clock.monotonic();
        for length in [MIB, 5 * MIB, 5 * MIB, 5 * MIB] {
            assert_eq!(status(cluster, "POST", "/a", length).await?, 204);
        }
        let elapsed = clock.monotonic() - started;
        ensure!(elapsed < Duration::from_secs(5), "{elapsed:?}");
        assert_eq!(status(cluster, "POST", "/a", 6 * MIB).await?, 413);
        Ok(())
    });
}

#[test]
fn bodies_beyond_the_upload_share_get_503() {
    scenario(async |cluster| {
        start(cluster).await?;
        let mut stalled = Vec::new();
        for _ in 0..2 {
            let mut socket = cluster.socket(1, CLIENT_PORT).await?;
            socket.send(&request("POST", "/a", &[BINARY], &vec![0; 5 * MIB])[..5 * MIB]).await?;
            stalled.push(socket);
        }
        sleep_ms(200).await;
        assert_eq!(status(cluster, "POST", "/a", MIB).await?, 503);
        drop(stalled);
        sleep_ms(200).await;
        assert_eq!(status(cluster, "POST", "/a", MIB).await?, 204);
        Ok(())
    });
}

#[test]
fn stalled_uploads_make_room_for_others() {
    scenario(async |cluster| {
        start(cluster).await?;
        // These fill the share and its reserve for small bodies.
        let mut stalled = Vec::new();
        for _ in 0..181 {
            let mut socket = cluster.socket(1, CLIENT_PORT).await?;
            socket.send(&request("POST", "/a", &[BINARY], &vec![0; 64 << 10])[..5_000]).await?;
            stalled.push(socket);
        }
        sleep_ms(100).await;
        assert_eq!(status(cluster, "POST", "/a", 4 << 10).await?, 204);
        assert_eq!(status(cluster, "POST", "/a", 64 << 10).await?, 503);

        sleep_ms(3_000).await;
        assert_eq!(status(cluster, "POST", "/a", MIB).await?, 204);
        let mut ended = 0;
        for socket in &mut stalled {
            if socket.receives_within(Duration::from_millis(1)).await {
                assert_eq!(socket.head().await?.status, 503);
                ended += 1;
            }
        }
        ensure!((10..=100).contains(&ended), "{ended} uploads were ended, but half of the share holds 85");
        Ok(())
    });
}

#[test]
fn long_heads_beyond_their_memory_get_503_before_they_are_complete() {
    scenario(async |cluster| {
        start(cluster).await?;
        let partial = format!("GET /a HTTP/1.1\r\nhost: n\r\nx-padding: {}", "x".repeat(120 << 10));
        let mut stalled = Vec::new();
        let mut refused = loop {
            let mut socket = cluster.socket(1, CLIENT_PORT).await?;
            socket.send(&partial).await?;
            if socket.receives_within(Duration::from_millis(20)).await {
                break socket;
            }
            stalled.push(socket);
            ensure!(stalled.len() < 200, "no head was refused");
        };
        let head = refused.head().await?;
        ensure!(head.status == 503 && head.header("retry-after").is_some(), "{head:?}");
        assert_eq!(status(cluster, "POST", "/a", 1).await?, 204);

        // A body is no head, whether it is stored, or drained after its response.
        let mut socket = cluster.socket(1, CLIENT_PORT).await?;
        for (path, expected) in [("/a", 204), ("/missing", 404), ("/a", 204)] {
            socket.send(request("POST", path, &[BINARY], &vec![0; MIB])).await?;
            let head = socket.head().await?;
            assert_eq!(head.status, expected);
            socket.body(&head).await?;
        }

        // A later head of a connection counts like its first.
        socket.send(&partial).await?;
        assert_eq!(socket.head().await?.status, 503);

        drop(stalled);
        sleep_ms(200).await;
        let mut socket = cluster.socket(1, CLIENT_PORT).await?;
        socket.send(format!("{partial}\r\n\r\n")).await?;
        assert_eq!(socket.head().await?.status, 200);
        Ok(())
    });
}

#[test]
fn critical_pressure_rejects_only_new_streams_and_large_bodies() {
    scenario(async |cluster| {
        start(cluster).await?;
        set_resident(cluster, 120).await?;
        for (method, path, length, expected) in [
            ("PUT", "/b", 0, 503),
            ("POST", "/a", 65 << 10, 503),
            ("POST", "/a", 64 << 10, 204),
            ("PUT", "/a", 0, 200),
            ("GET", "/a", 0, 200),
            ("GET", "/a?offset=now&live=sse", 0, 200),
            ("DELETE", "/a", 0, 204),
        ] {
            assert_eq!(status(cluster, method, path, length).await?, expected, "{method} {path}");
        }
        assert_eq!(problems(cluster, 1).await?, ["memory_low@1"]);
        set_resident(cluster, 100).await?;
        assert_eq!(status(cluster, "PUT", "/b", 65 << 10).await?, 201);
        Ok(())
    });
}

#[test]
fn waiting_requests_hold_no_view() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream_on(1, "/a").await?;
        let forwarded = ("headwater-follow-redirects", "0");
        let requests = [
            request("GET", "/a?offset=now&live=long-poll", &[forwarded], &[]),
            request("GET", "/a?offset=now&live=sse", &[forwarded], &[]),
            request("POST", "/a", &[forwarded, BINARY], &[0; 2_000])[..1_000].to_vec(),
        ];
        let (mut sockets, mut views) = (Vec::new(), Vec::new());
        for node in [1, 2] {
            for request in &requests {
                let mut socket = cluster.socket(node, CLIENT_PORT).await?;
                socket.send(request).await?;
                views.push(Arc::downgrade(&cluster.parts(node).metadata.view()));
                sockets.push(socket);
            }
        }
        sleep_ms(100).await;
        cluster.create(1, "/b").await;
        sleep_ms(3_000).await;
        assert_eq!(Vec::from_iter(views.iter().map(Weak::strong_count)), [0; 6]);
        Ok(())
    });
}
