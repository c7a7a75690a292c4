//! Usage and quotas by prefix.

use crate::harness::{BINARY, Cluster, NODES, next, retry, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use headwater_harness::Response;
use serde_json::{Value, json};
use tokio::time::Instant;

async fn set(cluster: &Cluster, request: Value) -> Result<()> {
    cluster.api(1).post("/admin/quotas", &request).await?.expect(200)?;
    sleep_ms(1_000).await;
    Ok(())
}

async fn append(cluster: &Cluster, node: u64, stream: &str, bytes: usize) -> Result<Response> {
    retry(cluster.client().post(url(node, stream)).content_type(BINARY).body("x".repeat(bytes))).await
}

/// Checks that all nodes report what reading the streams of each tenant finds. `shared` is what the tenant's forks
/// inherit from data that their sources still have.
async fn expect_recount(cluster: &Cluster, shared: [u64; 2], step: &str) -> Result<()> {
    sleep_ms(15_000).await;
    let mut expected = Vec::new();
    for (prefix, shared) in ["/t/a/", "/t/b/"].into_iter().zip(shared) {
        let (streams, mut bytes) = (cluster.api(1).streams(prefix).await?, 0);
        for stream in &streams {
            bytes += cluster.try_read(1, stream["name"].as_str().context("no name")?).await?.len() as u64;
        }
        expected.push(json!({
            "prefix": prefix, "streams": streams.len(), "bytes": bytes - shared, "quota": null,
            "appended_bytes": null, "read_bytes": null, "requests": null, "since_ms": null,
        }));
    }
    for node in cluster.running() {
        let report = cluster.api(node).get("/admin/usage?prefix=/t").await?.expect(200)?.json()?;
        ensure!(report["segments"] == json!(expected), "after {step}, expected {expected:?}: {report}");
    }
    Ok(())
}

#[test]
fn usage_equals_a_recount_after_crashes_transfers_forks_trims_and_a_restore() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        let (client, streams) = (cluster.client(), ["/t/a/1", "/t/a/2", "/t/b/1", "/t/b/deep/2"]);
        for stream in streams {
            cluster.open_stream(stream).await?;
        }
        client.put(url(2, "/t/b/body")).body("created").create().await?;
        client.put(url(2, "/t/a/fork")).header("stream-forked-from", "/t/a/1").create().await?;
        client.append(url(3, "/t/a/fork"), "own").await?;
        cluster.move_to_next_node("/t/a/2").await?;
        for stream in streams {
            append(cluster, 1, stream, 100).await?.expect(204)?;
        }
        let victim = cluster.agreed_owner("/t/a/2").await?;
        cluster.kill(victim);
        append(cluster, next(victim), "/t/a/2", 1_000).await?.expect(204)?;
        cluster.restart(victim).await?;
        expect_recount(cluster, ["first,".len() as u64, 0], "a crash").await?;

        for stream in ["/t/a/1", "/t/b/1"] {
            let path = format!("/admin/streams{stream}/trim");
            cluster.api(1).post(&path, &json!({ "keep": 0 })).await?.expect(200)?;
        }
        client.delete(url(2, "/t/b/deep/2")).follow().await?.expect(204)?;
        expect_recount(cluster, [0, 0], "trims").await?;

        client.delete(url(2, "/t/a/1")).follow().await?.expect(204)?;
        append(cluster, 1, "/t/b/1", 10).await?.expect(204)?;
        cluster.rebuild().await?;
        expect_recount(cluster, [0, 0], "a restore").await
    });
}

#[test]
fn a_deleted_or_expired_source_counts_only_for_what_its_fork_reads() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        let client = cluster.client();
        for (tenant, ttl) in [("/t/a", "3600"), ("/t/b", "10")] {
            let source = format!("{tenant}/source");
            client.put(url(1, &source)).header("stream-ttl", ttl).create().await?;
            let first = append(cluster, 1, &source, 6).await?.expect(204)?;
            append(cluster, 1, &source, 1_000_000).await?.expect(204)?;
            let fork = client.put(url(1, &format!("{tenant}/fork"))).header("stream-ttl", "3600");
            let offset = first.next_offset().context("no offset")?;
            fork.header("stream-forked-from", &source).header("stream-fork-offset", offset).create().await?;
        }
        set(cluster, json!({ "prefix": "/t/", "bytes": 1_000 })).await?;
        client.delete(url(2, "/t/a/source")).follow().await?.expect(204)?;
        append(cluster, 1, "/t/a/fork", 1).await?.expect(403)?;
        sleep_ms(60_000).await;
        expect_recount(cluster, [0, 0], "a minute").await?;
        append(cluster, 1, "/t/a/fork", 1).await?.expect(204)?;
        cluster.rebuild().await?;
        cluster.expect_content("/t/a/fork", "xxxxxxx").await?;
        cluster.expect_content("/t/b/fork", "xxxxxx").await
    });
}

#[test]
fn the_stream_count_is_exact_under_races_and_survives_a_restore() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        set(cluster, json!({ "prefix": "/t/", "each": true, "streams": 5 })).await?;
        let client = cluster.client();
        client.put(url(1, "/t/a/source")).body("data").create().await?;
        cluster.set_peer_latency(5);
        let creates = (0..18).map(|number| {
            let request = client.put(url(1 + number % 3, &format!("/t/a/{number}")));
            retry(if number % 2 == 0 { request.header("stream-forked-from", "/t/a/source") } else { request })
        });
        let responses = join_all(creates).await.into_iter().collect::<Result<Vec<_>>>()?;
        let count = |status| responses.iter().filter(|response| response.status == status).count();
        ensure!((count(201), count(403)) == (4, 14), "{} created, {} refused", count(201), count(403));

        cluster.rebuild().await?;
        let problem = retry(client.put(url(1, "/t/a/more"))).await?.expect(403)?.json()?;
        ensure!(problem.to_string().contains("/t/a/ uses 5 of 5 streams"), "{problem}");
        client.put(url(1, "/t/a/source")).follow().await?.expect(200)?;
        client.create(url(1, "/t/b/1")).await?;
        client.delete(url(1, "/t/a/source")).follow().await?.expect(204)?;
        client.put(url(1, "/t/a/more")).create().await.map(drop)
    });
}

#[test]
fn writers_on_all_nodes_overshoot_by_less_than_five_seconds() {
    const LIMIT: usize = 90_000;
    const RECORD: usize = 1_000;
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let cluster = &*cluster;
        for node in NODES {
            cluster.open_stream_on(node, &format!("/t/a/{node}")).await?;
        }
        cluster.open_stream("/t/b/1").await?;
        set(cluster, json!({ "prefix": "/t/", "each": true, "bytes": LIMIT })).await?;
        let client = cluster.client();
        let produce = |seq| {
            let request = client.post(url(1, "/t/a/1")).content_type(BINARY).body("p");
            retry(
                request.header("producer-id", "p").header("producer-epoch", "0").header("producer-seq", seq),
            )
        };
        produce("0").await?.expect(200)?;

        // Ten records per second on each node, so that the limit is reached long before a regular commit.
        let writers = NODES.map(async |node| {
            for written in 0..200 {
                let response = append(cluster, node, &format!("/t/a/{node}"), RECORD).await?;
                if response.status != 204 {
                    ensure!(response.expect(403)?.text().contains("quota-exceeded"));
                    return Ok(written * RECORD);
                }
                sleep_ms(100).await;
            }
            anyhow::bail!("node {node} refuses nothing")
        });
        let written = join_all(writers).await.into_iter().sum::<Result<usize>>()?;
        ensure!((LIMIT - RECORD..LIMIT + 5 * 30 * RECORD).contains(&written), "{written} bytes");

        produce("0").await?.expect(204)?;
        produce("1").await?.expect(507)?;
        client.put(url(2, "/t/a/new")).follow().await?.expect(403)?;
        append(cluster, 1, "/t/b/1", RECORD).await?.expect(204)?;
        let mut stored = 0;
        for node in NODES {
            stored += cluster.try_read(1, &format!("/t/a/{node}")).await?.matches('x').count();
        }
        ensure!(stored == written, "{stored} of {written} bytes are readable");
        client.post(url(1, "/t/a/2")).header("stream-closed", "true").follow().await?.expect(204)?;

        client.delete(url(1, "/t/a/2")).follow().await?.expect(204)?;
        cluster.api(1).post("/admin/streams/t/a/3/trim", &json!({ "keep": 0 })).await?.expect(200)?;
        let freed = Instant::now();
        while produce("1").await?.status != 200 {
            ensure!(freed.elapsed().as_secs() < 2, "still refused");
            sleep_ms(100).await;
        }
        Ok(())
    });
}

/// The node's background task looks at the quotas only twice a second.
#[test]
fn a_quota_that_is_removed_at_once_refuses_nothing_afterwards() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        for stream in ["/t/a", "/t/b"] {
            let quota = json!({ "prefix": stream, "bytes": 100 });
            cluster.api(1).post("/admin/quotas", &quota).await?.expect(200)?;
            cluster.open_stream(stream).await?;
            append(cluster, 1, stream, 100).await?.expect(204)?;
            append(cluster, 1, stream, 4).await?.expect(403)?;
            cluster
                .api(1)
                .request("DELETE", &format!("/admin/quotas?prefix={stream}"), |it| it)
                .await?
                .expect(200)?;
            sleep_ms(1_000).await;
            append(cluster, 1, stream, 4).await?.expect(204)?;
        }
        Ok(())
    });
}

/// Six appends in one second end up in one run, and fill the quota of `/t/`.
async fn fill_with_one_run(cluster: &Cluster, stream: &str, size: usize) -> Result<()> {
    for letter in b'a'..=b'f' {
        cluster.client().append(url(1, stream), vec![letter; size]).await?;
    }
    append(cluster, 1, stream, 1).await?.expect(403).map(drop)
}

fn letters(letters: &str, size: usize) -> String {
    letters.chars().map(|letter| letter.to_string().repeat(size)).collect()
}

#[test]
fn retention_frees_a_full_quota_without_splitting_an_append() {
    for size in [500, 100_000] {
        scenario(async |cluster| {
            cluster.bootstrap(1).await;
            set(cluster, json!({ "prefix": "/t/", "bytes": 6 * size })).await?;
            let (client, retained) = (cluster.client(), (3 * size / 2).to_string());
            let create = client.put(url(1, "/t/a")).content_type(BINARY);
            create.header("headwater-retain-bytes", &retained).create().await?;
            fill_with_one_run(cluster, "/t/a", size).await?;
            sleep_ms(6_000).await;
            ensure!(cluster.try_read(1, "/t/a").await? == letters("ef", size));
            append(cluster, 1, "/t/a", size).await?.expect(204)?;
            Ok(())
        });
    }
}

#[test]
fn a_trim_by_size_frees_a_full_quota_except_for_what_a_fork_inherits() {
    scenario(async |cluster| {
        const SIZE: usize = 50_000;
        cluster.start_three(5).await?;
        set(cluster, json!({ "prefix": "/t/", "bytes": 6 * SIZE })).await?;
        let client = cluster.client();
        client.create(url(1, "/t/a")).await?;
        fill_with_one_run(cluster, "/t/a", SIZE).await?;
        let trim = async |keep: usize| {
            cluster.api(2).post("/admin/streams/t/a/trim", &json!({ "keep": keep })).await?.expect(200)?;
            sleep_ms(1_000).await;
            cluster.api(2).get("/admin/usage?prefix=/t").await?.json()?["total"]["bytes"]
                .as_u64()
                .context("no usage")
        };
        assert_eq!(trim(4 * SIZE - 1).await?, 4 * SIZE as u64);
        cluster.expect_content("/t/a", &letters("cdef", SIZE)).await?;
        append(cluster, 1, "/t/a", 1).await?.expect(204)?;

        client.put(url(1, "/fork")).header("stream-forked-from", "/t/a").create().await?;
        ensure!(trim(SIZE).await? > 4 * SIZE as u64);
        cluster.expect_content("/t/a", &(letters("f", SIZE) + "x")).await?;
        cluster.expect_content("/fork", &(letters("cdef", SIZE) + "x")).await
    });
}

#[test]
fn workers_are_woken_at_the_limit() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        cluster.open_stream_on(1, "/t/wake").await?;
        let spec = json!({ "type": "pull-wake", "pattern": "*", "wake_stream": "wake" });
        for node in [1, 2] {
            cluster.open_stream_on(node, &format!("/t/{node}")).await?;
            let mut spec = spec.clone();
            spec["pattern"] = node.to_string().into();
            let subscription = client.put(url(1, &format!("/t/__ds/subscriptions/on-{node}")));
            subscription.body(spec.to_string()).send().await?.expect(201)?;
        }
        // The wake stream's owner writes the first event itself, and receives the second.
        set(cluster, json!({ "prefix": "/t/wake", "bytes": 1 })).await?;
        append(cluster, 1, "/t/wake", 1).await?.expect(403)?;
        for node in [1, 2] {
            append(cluster, node, &format!("/t/{node}"), 1).await?.expect(204)?;
            sleep_ms(900).await;
            let events = cluster.try_read(1, "/t/wake").await?;
            ensure!(events.contains(&format!("on-{node}")), "{events}");
        }
        Ok(())
    });
}
