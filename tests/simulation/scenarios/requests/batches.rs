//! `POST {root}/__ds/appends`. `access/batches.rs` compares it with single requests.

use crate::harness::{BINARY, CLIENT_PORT, Cluster, Socket, Wal, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_client::{AppendOptions, Client, ErrorKind};
use headwater_harness::raw::request;
use headwater_harness::{Response, batches};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

fn append(stream: &str, text: &str) -> Value {
    json!({ "stream": stream, "headers": { "content-type": BINARY }, "text": text })
}

async fn send(cluster: &Cluster, node: u64, entries: &[Value]) -> Result<Response> {
    cluster.client().post(url(node, "/t/__ds/appends")).body(batches::body(entries)).send().await
}

/// Sends a batch on a connection of its own, without waiting for the response.
async fn send_raw(cluster: &Cluster, node: u64, entries: &[Value]) -> Result<Socket> {
    let mut socket = cluster.socket(node, CLIENT_PORT).await?;
    socket.send(request("POST", "/t/__ds/appends", &[], batches::body(entries).as_bytes())).await?;
    Ok(socket)
}

fn set_store_latency(cluster: &Cluster, millis: u64) {
    for link in cluster.store_links.values() {
        link.send_modify(|link| link.delay = Duration::from_millis(millis));
    }
}

/// Starts three nodes, each with the stream `/t/NODE`. Returns what each stream holds.
async fn start(cluster: &mut Cluster, evict_after: u64) -> Result<String> {
    cluster.start_three(evict_after).await?;
    for node in 1..=3 {
        cluster.open_stream_on(node, &format!("/t/{node}")).await?;
    }
    cluster.try_read(1, "/t/1").await
}

#[test]
fn entries_reach_each_owner_in_their_order() {
    scenario(async |cluster| {
        let first = start(cluster, 5).await?;
        let mut entries = Vec::new();
        // `%32` is another spelling of `2`. The large entry does not fit the channel that the others take.
        let large = "b".repeat(20_000);
        for (second, text) in [("2", "a"), ("%32", &large), ("/t/2", "c")] {
            entries.extend([append("1", text), append(second, text)]);
        }
        entries.extend([append("missing", "x"), json!({ "stream": "3", "renew": true })]);
        let results = batches::results(send(cluster, 1, &entries).await?)?;
        let statuses = Vec::from_iter(results.iter().map(|result| result.status.as_u16()));
        ensure!(statuses == [204, 204, 204, 204, 204, 204, 404, 204], "{statuses:?}");
        for stream in ["/t/1", "/t/2"] {
            cluster.expect_content(stream, &format!("{first}a{large}c")).await?;
        }
        Ok(())
    });
}

#[test]
fn a_stream_whose_owner_hangs_holds_up_no_other() {
    scenario(async |cluster| {
        start(cluster, 60).await?;
        cluster.pause(3);
        let mut entries = vec![append("3", "x"); 20];
        entries.extend([append("1", "x"), append("2", "x")]);
        let began = Instant::now();
        let client = cluster.client();
        let mut response =
            client.post(url(1, "/t/__ds/appends")).body(batches::body(&entries)).open().await?;
        ensure!(response.headers()["x-accel-buffering"] == "no");
        let mut text = String::new();
        while text.matches('\n').count() < 2 {
            text +=
                str::from_utf8(&response.frame().await.context("no more results")??.into_data().unwrap())?;
        }
        ensure!(began.elapsed() < Duration::from_millis(300), "{:?}", began.elapsed());
        for line in text.lines() {
            let (index, result) = batches::parse_result(line)?;
            ensure!(index >= 20 && result.status == 204, "{line}");
        }
        // The entries that wait for each other share one deadline.
        let rest = response.into_body().collect().await?.to_bytes();
        ensure!(str::from_utf8(&rest)?.lines().count() == 20 && began.elapsed() < Duration::from_secs(12));
        cluster.resume(3);
        Ok(())
    });
}

#[test]
fn a_batch_runs_to_its_end_after_its_client_hangs_up() {
    scenario_on(Wal::Objects, async |cluster| {
        let mut expected = start(cluster, 5).await?;
        set_store_latency(cluster, 20);
        let texts = Vec::from_iter((0..50).map(|number| format!("{number},")));
        let entries = Vec::from_iter(texts.iter().map(|text| append("1", text)));

        // Node 2 forwards the entries, one after another.
        for (node, waits_for_status) in [(1, true), (2, true), (1, false), (2, false)] {
            let mut socket = send_raw(cluster, node, &entries).await?;
            if waits_for_status {
                ensure!(socket.head().await?.status == 200);
            }
            drop(socket);

            sleep_ms(10_000).await;
            expected += &texts.concat();
            cluster.expect_content("/t/1", &expected).await?;
        }
        Ok(())
    });
}

#[test]
fn batches_whose_clients_have_gone_keep_their_memory() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.flags = vec!["--memory-limit", "128MiB"];
        start(cluster, 60).await?;
        cluster.pause(3);

        // The missing stream has a result at once. The share for uploads holds two such batches.
        let mut entries = vec![append("3", "x"); 799];
        entries.push(append("missing", "x"));
        let mut statuses = Vec::new();
        for _ in 0..3 {
            statuses.push(send_raw(cluster, 1, &entries).await?.head().await?.status);
        }
        ensure!(statuses == [200, 200, 503], "{statuses:?}");

        sleep_ms(11_000).await;
        ensure!(send_raw(cluster, 1, &entries).await?.head().await?.status == 200);
        cluster.resume(3);
        Ok(())
    });
}

#[test]
fn the_entries_of_one_stream_share_writes_of_the_wal() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.bootstrap(1).await;
        let names = Vec::from_iter((0..50).map(|number| number.to_string()));
        for name in &names {
            cluster.open_stream(&format!("/t/{name}")).await?;
        }
        set_store_latency(cluster, 50);

        let began = Instant::now();
        send(cluster, 1, &Vec::from_iter(names.iter().map(|name| append(name, "x")))).await?.expect(200)?;
        let for_many_streams = began.elapsed();

        // Every hundredth has no body, and fails without waiting for the others.
        let text = |index: usize| if index % 100 == 50 { String::new() } else { format!("{index},") };
        let entries = Vec::from_iter((0..1_000).map(|index| append("0", &text(index))));
        let began = Instant::now();
        let response = send(cluster, 1, &entries).await?.expect(200)?;
        let elapsed = began.elapsed();
        ensure!(elapsed <= 2 * for_many_streams, "{elapsed:?}, and {for_many_streams:?} for 50 streams");

        let mut offsets = Vec::new();
        for (position, line) in response.text().lines().enumerate() {
            let (index, result) = batches::parse_result(line)?;
            let status = if text(index).is_empty() { 400 } else { 204 };
            ensure!(index == position && result.status == status, "line {position}: {line}");
            offsets.extend(result.next_offset().map(str::to_owned));
        }
        ensure!(offsets.len() == 990 && offsets.is_sorted_by(|earlier, later| earlier < later));
        cluster.expect_content("/t/0", &format!("first,x{}", String::from_iter((0..1_000).map(text)))).await
    });
}

#[test]
fn a_refused_batch_stores_nothing() {
    scenario(async |cluster| {
        let first = start(cluster, 5).await?;
        let valid = append("1", "x");
        for (rest, status, cause) in [
            (vec![append("../other", "x")], 400, "below /t/"),
            (vec![append("2/__ds/trim", "")], 400, "reserved"),
            (vec![json!({ "stream": "2", "headers": { "x-forwarded-for": "10.0.0.1" } })], 400, "cannot set"),
            (vec![json!("x")], 400, "line 2 (index 1)"),
            (vec![valid.clone(); 1_000], 413, "1000 entries"),
            (vec![append("2", &"x".repeat(1 << 20))], 413, "1048576 bytes"),
        ] {
            let response = send(cluster, 1, &[vec![valid.clone()], rest].concat()).await?.expect(status)?;
            ensure!(response.text().contains(cause), "{}", response.describe());
        }
        let client = cluster.client();
        let request = client.post(url(1, "/t/__ds/appends")).body(valid.to_string());
        request.clone().header("if-match", "\"1\"").send().await?.expect(400)?;
        request.header("content-encoding", "gzip").send().await?.expect(415)?;
        client.get(url(1, "/t/__ds/appends")).send().await?.expect(405)?;

        let utf16 = Vec::from_iter(format!("\u{feff}{valid}").encode_utf16().flat_map(u16::to_le_bytes));
        let response = client.post(url(1, "/t/__ds/appends")).body(utf16).send().await?.expect(400)?;
        ensure!(response.text().contains("UTF-16"), "{}", response.describe());

        for (path, route) in [("appends/", "appends"), ("Appends", "appends"), ("renew/", "renew")] {
            let request = client.post(url(1, &format!("/t/__ds/{path}"))).body(valid.to_string());
            let response = request.send().await?.expect(404)?;
            ensure!(
                response.text().contains(&format!("end with `/__ds/{route}`")),
                "{}",
                response.describe()
            );
        }
        cluster.expect_content("/t/1", &first).await
    });
}

#[test]
fn the_rust_client_appends_to_several_owners_without_a_redirect() {
    scenario(async |cluster| {
        let first = start(cluster, 5).await?;
        let client = Client::builder(url(1, "")).env(cluster.world.env("application")).build()?;
        let streams = ["/t/1", "/t/2", "/t/3"].map(|name| client.stream(name).with_content_type(BINARY));
        let mut batch = client.batch();
        batch.append(&streams[0], &b"\xff\x00"[..]);
        batch.append_with(&streams[1], "\"ü\"\n", AppendOptions::default().close(true));
        batch.append(&streams[1], "late");
        batch.append(&streams[2], "x");
        let results = batch.send().await;
        let errors = Vec::from_iter(results.iter().map(|result| result.as_ref().err().map(|it| it.kind())));
        ensure!(errors == [None, None, Some(ErrorKind::Closed), None], "{results:?}");
        ensure!(streams[2].url() == url(1, "/t/3"));
        ensure!(results[3].clone()? == streams[2].head().await?.next_offset);
        ensure!(cluster.client().read_all(&url(1, "/t/1")).await?.ends_with(b"\xff\x00"));
        cluster.expect_content("/t/2", &format!("{first}\"ü\"\n")).await
    });
}
