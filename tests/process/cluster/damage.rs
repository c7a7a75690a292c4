//! What clients and operators see when the store has lost data. Races and timing are in `host/stream`.

use anyhow::{Context, Result, bail, ensure};
use headwater_client::ErrorKind;
use headwater_harness::{Client, Cluster, Node, Response, eventually, files_below, reads_everywhere, run};
use std::fs;
use std::path::PathBuf;
use std::process::Output;
use tokio::process::Command;

/// Checks the exit code and returns everything that the command printed.
fn printed(output: Output, code: i32) -> Result<String> {
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{}: {text}", output.status);
    Ok(text)
}

async fn headwater(code: i32, args: &[&str]) -> Result<String> {
    printed(Command::new(env!("CARGO_BIN_EXE_headwater")).args(args).kill_on_drop(true).output().await?, code)
}

fn expect_damaged(response: Response) -> Result<()> {
    let response = response.expect(424)?;
    ensure!(
        response.json()?["code"] == "damaged" && response.header("retry-after").is_none(),
        "{response:?}"
    );
    Ok(())
}

/// Reads like a client that retries, and returns the data before the damage and the offset of the damage.
async fn read_to_damage(client: &Client, url: &str) -> Result<(String, String)> {
    let (mut data, mut offset) = (String::new(), "-1".to_owned());
    loop {
        let response = eventually("a complete response", || async {
            let response = client.get(format!("{url}?offset={offset}")).follow().await?;
            ensure!(!response.status.is_server_error(), "{}", response.describe());
            Ok(response)
        });
        let response = response.await?;
        if response.status != 200 {
            return expect_damaged(response).map(|()| (data, offset));
        }
        data += &response.text();
        ensure!(!response.up_to_date(), "{url} is up to date after {data:?}");
        offset = response.next_offset().context("no offset")?.to_owned();
    }
}

/// Every way to read `stream` through `node` ends in damage. Returns the data before it.
async fn expect_unreadable(node: &Node, stream: &str) -> Result<String> {
    let (client, url) = (Client::new(), node.url(stream));
    let (data, offset) = read_to_damage(&client, &url).await?;
    ensure!(read_to_damage(&Client::http2(), &url).await?.0 == data, "HTTP/2 differs");
    for live in ["long-poll", "sse"] {
        let request =
            client.get(format!("{url}?offset={offset}&live={live}")).header("accept", "text/event-stream");
        eventually(live, || async { expect_damaged(request.clone().follow().await?) }).await?;
    }
    let error = headwater(1, &["read", stream, "--url", &node.base()]).await?;
    ensure!(error.starts_with(&data) && error.contains("headwater doctor"), "{error}");
    let mut reader = headwater_client::Client::new(node.base())?.stream(stream).tail(&offset).await?;
    match reader.next().await {
        Err(error) if error.kind() == ErrorKind::Damaged => Ok(data),
        other => bail!("the client returned {other:?}"),
    }
}

/// Waits until `doctor` reports `code` and the metric shows a loss. Returns the output of `doctor`.
async fn expect_reported(node: &Node, code: &str) -> Result<String> {
    eventually(code, || async {
        let text = printed(node.try_command(&["doctor"]).await?, 1)?;
        ensure!(text.contains(code), "{text}");
        ensure!(node.admin().metric("headwater_stream_damaged_streams_total").await? > 0.0, "no metric");
        Ok(text)
    })
    .await
}

async fn expect_healthy(node: &Node) -> Result<()> {
    eventually("no problems", || async { printed(node.try_command(&["doctor"]).await?, 0).map(drop) }).await
}

/// Waits until the node has recovered a session.
pub async fn expect_recovery(node: &Node) -> Result<()> {
    eventually("the recovery", || async {
        ensure!(node.admin().metric("headwater_stream_recoveries_total").await? > 0.0, "not recovered");
        Ok(())
    })
    .await
}

/// Commits three records of `/s` to an object each, forks it, and returns the second object.
async fn three_objects(cluster: &Cluster) -> Result<PathBuf> {
    let (client, url) = (cluster.client(), cluster.url(1, "/s"));
    client.create(&url).await?;
    for record in ["first,", "needle,", "last"] {
        client.append(&url, record).await?;
        eventually("the release", || async {
            let stream = cluster.node(1).admin().stream("/s").await?;
            ensure!(stream["ownership"] == "closed", "{stream}");
            Ok(())
        })
        .await?;
    }
    client.put(cluster.url(1, "/fork")).header("stream-forked-from", "/s").create().await?;
    let has_needle = |path: &PathBuf| fs::read(path).is_ok_and(|it| it.windows(6).any(|it| it == b"needle"));
    files_below(&cluster.store_dir().join("data")).into_iter().find(has_needle).context("no object")
}

#[test]
fn a_missing_object_is_damage_until_it_is_put_back() {
    run(async {
        let builder = headwater_harness::cluster!().nodes(2).slow_eviction().arg("--routing", "forward");
        let cluster = builder.arg("--idle-close", "1s").start().await?;
        let (object, aside) = (three_objects(&cluster).await?, cluster.dir().join("aside"));
        fs::rename(&object, &aside)?;
        for node in cluster.nodes() {
            let data = tokio::try_join!(expect_unreadable(node, "/s"), expect_unreadable(node, "/fork"))?;
            ensure!(data.0 == "first," && data.1 == "first,", "{data:?}");
        }
        let key = object.strip_prefix(cluster.store_dir())?.display().to_string();
        ensure!(
            expect_reported(cluster.node(1), "objects_damaged").await?.contains(&key),
            "{key} is not named"
        );
        cluster.client().append(cluster.url(1, "/s"), ",more").await?;

        fs::rename(aside, object)?;
        expect_healthy(cluster.node(1)).await?;
        reads_everywhere(&cluster, "/s", b"first,needle,last,more").await
    });
}

#[test]
fn the_offset_that_doctor_shows_trims_a_truncated_object() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().arg("--idle-close", "1s");
        let cluster = cluster.start().await?;
        let node = cluster.node(1);
        fs::write(three_objects(&cluster).await?, "")?;
        ensure!(expect_unreadable(node, "/s").await? == "first,");
        let problem = expect_reported(node, "objects_damaged").await?;
        let offset = problem.split("before offset ").nth(1).and_then(|rest| rest.split(',').next());
        node.command(&["trim", "/s", "--before", offset.context("no offset")?]).await?;
        expect_healthy(node).await?;
        reads_everywhere(&cluster, "/s", b"last").await
    });
}

/// A node that died with `/s` open, and whose WAL directory is gone.
async fn without_wal_directory() -> Result<Cluster> {
    let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
    cluster.client().put(cluster.url(1, "/s")).content_type("text/plain").body("first,").create().await?;
    cluster
        .client()
        .post(cluster.url(1, "/s"))
        .content_type("text/plain")
        .body("lost")
        .send()
        .await?
        .expect(204)?;
    archive_changes(cluster.node(1)).await?;
    cluster.kill_all().await?;
    fs::remove_dir_all(cluster.store_dir().join("files"))?;
    Ok(cluster)
}

/// Creates and first opens reach the archive within a second. An admin change waits for it.
pub(super) async fn archive_changes(node: &Node) -> Result<()> {
    node.admin().set_node(node.id(), &serde_json::json!({ "labels": { "archived": "yes" } })).await.map(drop)
}

async fn expect_gap_until_accepted(cluster: &Cluster) -> Result<()> {
    let (node, client) = (cluster.node(1), cluster.client());
    let append = client.post(node.url("/s")).content_type("text/plain").body("new");
    let data = expect_unreadable(node, "/s").await?;
    // On a slow machine the append was committed before the node died.
    ensure!(data == "first," || data == "first,lost", "{data}");
    expect_damaged(append.clone().send().await?)?;
    expect_reported(node, "streams_damaged").await?;
    node.command(&["stream", "/s", "--accept-loss"]).await?;
    append.send().await?.expect(204)?;
    expect_healthy(node).await?;
    reads_everywhere(cluster, "/s", format!("{data}new").as_bytes()).await
}

#[test]
fn recovery_reports_a_missing_wal_directory() {
    run(async {
        let cluster = without_wal_directory().await?;
        cluster.start_all().await?;
        expect_gap_until_accepted(&cluster).await
    });
}

#[test]
fn verify_and_restore_fail_if_a_stream_needs_the_missing_wal_directory() {
    run(async {
        let cluster = without_wal_directory().await?;
        let node = cluster.node(1);
        node.wipe()?;
        let report = headwater(1, &["verify", "--store", cluster.store_url()]).await?;
        let refusal = printed(node.restore(&["--yes"], "").await?, 1)?;
        for text in [report, refusal] {
            ensure!(text.contains("files/1/") && text.contains(" /s"), "{text}");
        }
        printed(node.restore(&["--yes", "--allow-missing-wals"], "").await?, 0)?;
        node.start().await?;
        expect_gap_until_accepted(&cluster).await
    });
}

#[test]
fn verify_and_restore_need_the_wal_of_a_live_session_without_open_streams() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let (node, verify) = (cluster.node(1), ["verify", "--store", cluster.store_url()]);
        cluster.client().put(node.url("/s")).content_type("text/plain").body("kept").create().await?;
        archive_changes(node).await?;
        node.kill().await?;
        node.wipe()?;
        let wals = cluster.store_dir().join("files");
        let wal = fs::read_dir(wals.join("1"))?.next().context("no WAL")??.path();
        fs::create_dir(wal.with_extension("sealed"))?;
        fs::write(wal.with_extension("sealed").join("end"), "version 9\n")?;
        for text in [headwater(1, &verify).await?, printed(node.restore(&["--dry-run"], "").await?, 1)?] {
            ensure!(text.contains("unsupported format version"), "{text}");
        }

        // It could hold creates that the archive lacks.
        fs::remove_dir_all(wals)?;
        for text in [headwater(1, &verify).await?, printed(node.restore(&["--yes"], "").await?, 1)?] {
            ensure!(text.contains("files/1/") && text.contains("directory not found"), "{text}");
        }
        printed(node.restore(&["--yes", "--allow-missing-wals"], "").await?, 0)?;
        node.start().await?;
        expect_recovery(node).await?;
        reads_everywhere(&cluster, "/s", b"kept").await
    });
}
