//! The totals of appended bytes, read bytes and requests.

use crate::harness::{BINARY, Cluster, NODES, next, operator, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::chaos::{self, Random};
use headwater_harness::{Client, batches, is_long};
use headwater_node_metadata::NodeId;
use headwater_node_server::Settings;
use headwater_node_server::config::Routing;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Appended bytes, read bytes and requests.
type Totals = [u64; 3];

/// `max_age_seconds` of the report.
const MAX_AGE_MS: u64 = 15_000;

fn forward(config: &mut Settings) {
    config.client.routing = Routing::Forward;
}

async fn set_quota(cluster: &Cluster, prefix: &str, each: bool) -> Result<()> {
    let quota = json!({ "prefix": prefix, "each": each, "streams": 1_000_000 });
    cluster.api(1).post("/admin/quotas", &quota).await?.expect(200)?;
    sleep_ms(1_000).await;
    Ok(())
}

async fn report(cluster: &Cluster, prefix: &str) -> Result<Value> {
    let node = *cluster.running().first().context("no node is running")?;
    cluster.api(node).get(&format!("/admin/usage?prefix={prefix}")).await?.expect(200)?.json()
}

fn totals_in(usage: &Value) -> Result<Totals> {
    let totals = json!([usage["appended_bytes"], usage["read_bytes"], usage["requests"]]);
    serde_json::from_value(totals).with_context(|| format!("no totals in {usage}"))
}

async fn totals(cluster: &Cluster, prefix: &str) -> Result<Totals> {
    totals_in(&report(cluster, prefix).await?["total"])
}

async fn expect_totals(cluster: &Cluster, prefix: &str, expected: Totals) -> Result<()> {
    sleep_ms(MAX_AGE_MS).await;
    let found = totals(cluster, prefix).await?;
    ensure!(found == expected, "{prefix} has {found:?}, expected {expected:?}");
    Ok(())
}

/// How many reports of a node have been applied.
fn reports_of(cluster: &Cluster, node: u64) -> u64 {
    cluster.parts(node).metadata.view().last_usage_report(NodeId(node))
}

/// Sends one append of ten bytes, and returns whether it was acknowledged.
async fn try_append(client: &Client, node: u64, stream: &str) -> bool {
    let response = client.post(url(node, stream)).content_type(BINARY).body("0123456789").follow().await;
    response.is_ok_and(|response| response.status == 204)
}

/// Appends ten bytes once a second.
async fn append_for(cluster: &Cluster, node: u64, stream: &str, seconds: u64) -> Result<()> {
    let client = cluster.client();
    for _ in 0..seconds {
        ensure!(try_append(&client, node, stream).await, "an append through node {node} failed");
        sleep_ms(1_000).await;
    }
    Ok(())
}

fn nothing_counts_twice(configure: fn(&mut Settings)) {
    scenario(async |cluster| {
        cluster.start_three_with(5, configure).await?;
        cluster.open_stream_on(1, "/t/a/s").await?;
        cluster.open_stream_on(2, "/t/b/s").await?;
        cluster.open_stream("/other").await?;
        set_quota(cluster, "/t/", true).await?;
        set_quota(cluster, "/t/", false).await?;
        ensure!(totals(cluster, "/t/a/").await? == [0; 3]);
        let started_ms = cluster.parts(1).env.now_ms();

        let client = cluster.client();
        let mut read = 0;
        for node in NODES {
            let stream = url(node, "/t/a/s");
            let append = client.post(&stream).content_type(BINARY).body("12345");
            append.clone().follow().await?.expect(204)?;
            client.post(&stream).content_type("text/csv").body("refused").follow().await?.expect(409)?;

            let produce = append.header("producer-id", &node.to_string());
            let produce = produce.header("producer-epoch", "0").header("producer-seq", "0");
            produce.clone().follow().await?.expect(200)?;
            produce.follow().await?.expect(204)?;

            let headers = [("content-type".to_owned(), BINARY.to_owned())];
            let entries = ["/t/a/s", "/t/b/s", "/other"].map(|name| batches::entry(name, &headers, b"123"));
            let batch = client.post(url(node, "/__ds/appends")).body(batches::body(&entries));
            ensure!(batches::results(batch.send().await?)?.iter().all(|result| result.status == 204));

            for query in ["offset=-1", "offset=-1&live=long-poll"] {
                read +=
                    client.get(format!("{stream}?{query}")).follow().await?.expect(200)?.body.len() as u64;
            }
            client.head(&stream).follow().await?.expect(200)?;
            client.put(url(node, &format!("/t/b/{node}"))).body("1234567").create().await?;
        }

        let first = [3 * (5 + 5 + 3), read, 3 * 8];
        let second = [3 * (3 + 7), 0, 3 * 2];
        expect_totals(cluster, "/t/", [0, 1, 2].map(|index| first[index] + second[index])).await?;
        let segments = &report(cluster, "/t/").await?["segments"];
        ensure!([totals_in(&segments[0])?, totals_in(&segments[1])?] == [first, second], "{segments}");

        let since_ms = segments[0]["since_ms"].as_u64().context("no time")?;
        ensure!(since_ms.abs_diff(started_ms) <= MAX_AGE_MS, "{since_ms} is not near {started_ms}");
        ensure!(report(cluster, "/other").await?["total"]["requests"].is_null());
        Ok(())
    });
}

#[test]
fn redirected_requests_duplicates_and_batches_count_once() {
    nothing_counts_twice(|_| {});
}

#[test]
fn forwarded_requests_duplicates_and_batches_count_once() {
    nothing_counts_twice(forward);
}

#[test]
fn events_count_once_and_while_they_are_sent() {
    scenario(async |cluster| {
        cluster.start_three_with(5, forward).await?;
        cluster.open_stream_on(1, "/t/a/s").await?;
        set_quota(cluster, "/t/", true).await?;

        // One reader on the owner, and two that share a relay.
        let client = cluster.client();
        let open = |node| client.get(url(node, "/t/a/s?offset=-1&live=sse")).open();
        let mut readers = try_join_all([1, 2, 2].map(open)).await?;
        let mut read = 0;
        for round in 1..=2 {
            append_for(cluster, 3, "/t/a/s", 1).await?;
            sleep_ms(MAX_AGE_MS).await;
            let found = totals(cluster, "/t/a/").await?;

            let earlier = read;
            for reader in &mut readers {
                while let Ok(frame) = timeout(Duration::from_millis(50), reader.body_mut().frame()).await {
                    read += frame
                        .context("the events have ended")??
                        .data_ref()
                        .map_or(0, |data| data.len() as u64);
                }
            }
            // A keep-alive may have been sent since the last report.
            ensure!(found[1] > earlier && found[1] <= read && read - found[1] < 20, "{found:?} of {read}");
            ensure!([found[0], found[2]] == [10 * round, 3 + round], "{found:?}");
        }
        Ok(())
    });
}

/// Appends and reads through random nodes for a while. Returns what was sent and what has succeeded.
async fn random_traffic(cluster: &Cluster, random: &mut Random, seconds: u64) -> (Totals, Totals) {
    let client = cluster.client();
    let nodes = cluster.running();
    let mut sent = [0; 3];
    let mut done = [0; 3];

    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end {
        let node = nodes[random.below(nodes.len() as u64) as usize];
        let stream = format!("/t/a/{}", 1 + random.below(3));
        sent[2] += 1;
        if random.below(2) == 0 {
            let is_stored = try_append(&client, node, &stream).await;
            sent[0] += 10;
            done[0] += 10 * u64::from(is_stored);
            done[2] += u64::from(is_stored);
        } else if let Ok(response) = client.get(url(node, &stream)).follow().await
            && response.status == 200
        {
            sent[1] += response.body.len() as u64;
            done[1] += response.body.len() as u64;
            done[2] += 1;
        }
        sleep_ms(random.below(500)).await;
    }
    (sent, done)
}

async fn start_with_a_stream_on_each_node(cluster: &mut Cluster) -> Result<()> {
    cluster.start_three_with(2, forward).await?;
    for node in NODES {
        cluster.open_stream_on(node, &format!("/t/a/{node}")).await?;
    }
    set_quota(cluster, "/t/", true).await
}

fn add(sum: &mut Totals, more: Totals) {
    sum.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

fn is_within(found: Totals, least: Totals, most: Totals) -> bool {
    (0..3).all(|index| (least[index]..=most[index]).contains(&found[index]))
}

#[test]
fn totals_are_exact_without_a_kill_and_never_exceed_what_was_sent() {
    scenario(async |cluster| {
        start_with_a_stream_on_each_node(cluster).await?;
        let mut random = Random::new(chaos::seed());

        let mut sent = [0; 3];
        for node in NODES {
            let (more, done) = random_traffic(cluster, &mut random, 7).await;
            ensure!(more == done, "only {done:?} of {more:?} succeeded");
            add(&mut sent, more);

            // The node is evicted with counts that it has not reported.
            let epoch = cluster.session_epoch(node, node).await?;
            cluster.isolate(node);
            sleep_ms(12_000).await;
            cluster.rejoin(node);
            sleep_ms(5_000).await;
            cluster.wait_until_placeable(node).await?;
            ensure!(cluster.session_epoch(node, node).await? > epoch);
        }
        expect_totals(cluster, "/t/a/", sent).await?;

        let mut least = sent;
        for _ in 0..if is_long() { 12 } else { 3 } {
            // Only what follows this part may be lost.
            let (more, done) = random_traffic(cluster, &mut random, 5).await;
            add(&mut sent, more);
            add(&mut least, done);
            add(&mut sent, random_traffic(cluster, &mut random, 11).await.0);

            let victim = 1 + random.below(3);
            cluster.kill(victim);
            add(&mut sent, random_traffic(cluster, &mut random, 5).await.0);
            cluster.restart(victim).await?;

            let found = totals(cluster, "/t/a/").await?;
            ensure!(is_within(found, least, sent), "{found:?} is not between {least:?} and {sent:?}");
        }

        sleep_ms(MAX_AGE_MS).await;
        let found = totals(cluster, "/t/a/").await?;
        ensure!(is_within(found, least, sent), "{found:?} is not between {least:?} and {sent:?}");
        Ok(())
    });
}

#[test]
fn stopping_every_node_in_turn_loses_nothing_and_nor_does_a_restore() {
    scenario(async |cluster| {
        start_with_a_stream_on_each_node(cluster).await?;
        for node in NODES {
            append_for(cluster, node, &format!("/t/a/{node}"), 1).await?;
        }
        cluster.stop(1).await;
        ensure!(
            totals(cluster, "/t/a/").await? >= [10, 0, 1],
            "a node that never returns must have reported"
        );

        // The last node has no quorum to report to.
        cluster.move_stream("/t/a/3", 3).await?;
        cluster.stop(2).await;
        append_for(cluster, 3, "/t/a/3", 2).await?;
        cluster.stop(3).await;

        // The second start must not add the saved counts again.
        for _ in 0..2 {
            for node in NODES {
                cluster.discard(node);
            }
            for node in NODES {
                cluster.try_start(cluster.config(node)).await?;
            }
            for node in NODES {
                cluster.wait_until_serving(node).await;
            }
            expect_totals(cluster, "/t/a/", [50, 0, 5]).await?;
        }

        cluster.rebuild().await?;
        append_for(cluster, 1, "/t/a/1", 1).await?;
        expect_totals(cluster, "/t/a/", [60, 0, 6]).await
    });
}

#[test]
fn without_a_quorum_a_report_is_repeated_and_a_crash_still_loses_little() {
    scenario(async |cluster| {
        cluster.start_three(300).await?;
        let owner = cluster.wait_for_leader().await;
        let others = [next(owner), next(next(owner))];
        cluster.open_stream_on(owner, "/t/a/s").await?;
        set_quota(cluster, "/t/", true).await?;

        // The first report times out, and is applied once the others are back.
        others.into_iter().for_each(|node| cluster.pause(node));
        append_for(cluster, owner, "/t/a/s", 70).await?;
        others.into_iter().for_each(|node| cluster.resume(node));
        sleep_ms(10_000).await;
        expect_totals(cluster, "/t/a/", [700, 0, 70]).await?;
        ensure!(reports_of(cluster, owner) == 2, "the waiting counts must not pile up as reports");

        others.into_iter().for_each(|node| cluster.pause(node));
        append_for(cluster, owner, "/t/a/s", 70).await?;
        cluster.kill(owner);
        others.into_iter().for_each(|node| cluster.resume(node));
        cluster.restart(owner).await?;
        sleep_ms(MAX_AGE_MS).await;
        let found = totals(cluster, "/t/a/").await?;
        ensure!(is_within(found, [1_100, 0, 110], [1_400, 0, 140]), "{found:?}");
        Ok(())
    });
}

/// Creates a stream for each of these tenants without a request, which would count.
async fn create_tenants(cluster: &Cluster, names: impl Iterator<Item = String>) -> Result<Vec<String>> {
    let streams = Vec::from_iter(names.map(|name| format!("/t/{name}/s")));
    for chunk in streams.chunks(1_000) {
        try_join_all(chunk.iter().map(|stream| cluster.create_while_held(stream, BINARY))).await?;
    }
    Ok(streams)
}

#[test]
fn a_node_writes_one_entry_in_ten_seconds_and_none_while_idle() {
    const BUSY: usize = 1_000;
    const ROUNDS: u64 = 2;
    scenario(async |cluster| {
        operator::start(cluster, 1).await?;
        let tenants = if is_long() { 100_000 } else { 2 * BUSY };
        let streams = create_tenants(cluster, (0..tenants).map(|number| format!("{number:06}"))).await?;
        set_quota(cluster, "/t/", true).await?;

        let client = cluster.client();
        let index = || cluster.parts(1).metadata.view().index();
        let before = index();
        let started = Instant::now();
        for _ in 0..ROUNDS {
            for stream in &streams[..BUSY] {
                client.head(url(1, stream)).send().await?.expect(200)?;
                sleep_ms(9).await;
            }
        }
        let most = started.elapsed().as_secs() / 10 + 2;
        sleep_ms(10_000).await;
        ensure!(index() - before <= most && reports_of(cluster, 1) >= 2, "{} entries", index() - before);

        let page = report(cluster, "/t/").await?;
        let segments = page["segments"].as_array().context("no segments")?;
        ensure!(segments.len() == BUSY && segments.iter().all(|segment| segment["requests"] == ROUNDS));

        let reported = reports_of(cluster, 1);
        sleep_ms(60_000).await;
        ensure!(reports_of(cluster, 1) == reported, "an idle node has reported");
        Ok(())
    });
}

#[test]
fn counts_that_exceed_one_entry_are_divided() {
    scenario(async |cluster| {
        operator::start(cluster, 1).await?;
        let streams = create_tenants(cluster, (0..300).map(|number| format!("{number:04000}"))).await?;
        set_quota(cluster, "/t/", true).await?;

        let client = cluster.client();
        for stream in &streams {
            client.head(url(1, stream)).send().await?.expect(200)?;
        }
        sleep_ms(MAX_AGE_MS).await;

        let page = report(cluster, "/t/").await?;
        let segments = page["segments"].as_array().context("no segments")?;
        ensure!(segments.len() == 300 && segments.iter().all(|segment| segment["requests"] == 1));
        ensure!(reports_of(cluster, 1) == 2);
        Ok(())
    });
}

#[test]
fn totals_outlast_the_quota_and_the_streams_and_invented_names_have_none() {
    scenario(async |cluster| {
        operator::start(cluster, 1).await?;
        set_quota(cluster, "/t/", true).await?;
        let client = cluster.client();

        // A tenant that comes and goes between two reports.
        client.put(url(1, "/t/brief/s")).create().await?;
        client.delete(url(1, "/t/brief/s")).send().await?.expect(204)?;
        client.get(url(1, "/t/missing/s")).send().await?.expect(404)?;
        let fork = client.put(url(1, "/t/failed/s")).header("stream-forked-from", "/missing");
        fork.send().await?.expect(404)?;

        client.put(url(1, "/t/a/s")).create().await?;
        expect_totals(cluster, "/t/a/", [0, 0, 1]).await?;
        let since_ms = report(cluster, "/t/a/").await?["total"]["since_ms"].clone();

        for (command, is_counted) in [
            ("quota set /t/a/ --bytes 1MiB", true),
            ("quota remove /t/a/", true),
            ("quota remove /t/ --each", false),
            ("quota set /t/ --each --streams 5", true),
        ] {
            let mut expected = totals(cluster, "/t/a/").await?;
            operator::expect_on(cluster, 1, command, 0, &[]).await?;
            sleep_ms(1_000).await;
            append_for(cluster, 1, "/t/a/s", 1).await?;
            add(&mut expected, if is_counted { [10, 0, 1] } else { [0; 3] });
            expect_totals(cluster, "/t/a/", expected).await.context(command)?;
        }

        // These counts are not reported yet when their stream and their quota go.
        append_for(cluster, 1, "/t/a/s", 1).await?;
        client.delete(url(1, "/t/a/s")).send().await?.expect(204)?;
        for command in ["quota remove /t/ --each", "purge --wait"] {
            operator::expect_on(cluster, 1, command, 0, &[]).await?;
        }
        expect_totals(cluster, "/t/a/", [40, 0, 6]).await?;

        let lines = cluster.command(1, &["usage", "/t/", "--json"]).await?;
        let segments = lines.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        let listed =
            Vec::from_iter(segments.iter().map(|it| json!([it["prefix"], it["streams"], it["requests"]])));
        ensure!(listed == [json!(["/t/a/", 0, 6]), json!(["/t/brief/", 0, 2])], "{lines}");
        ensure!(segments[0]["since_ms"] == since_ms, "{lines}");
        operator::expect_on(cluster, 1, "usage /t/", 0, &["APPENDED", "SINCE", "40 B"]).await.map(drop)
    });
}

#[test]
fn nothing_is_metered_before_the_upgrade() {
    scenario(async |cluster| {
        cluster.act_as_release(1, 22);
        operator::start(cluster, 1).await?;
        cluster.stop(1).await;
        cluster.restart(1).await?;

        set_quota(cluster, "/t/", true).await?;
        cluster.open_stream("/t/a/s").await?;
        sleep_ms(MAX_AGE_MS).await;
        ensure!(report(cluster, "/t/a/").await?["total"]["requests"].is_null());
        operator::expect_on(cluster, 1, "usage /t/", 0, &["cluster version 23"]).await?;

        operator::expect_on(cluster, 1, "upgrade finalize", 0, &[]).await?;
        append_for(cluster, 1, "/t/a/s", 2).await?;
        expect_totals(cluster, "/t/a/", [20, 0, 2]).await
    });
}

#[test]
fn top_shows_catch_up_reads_on_the_node_that_sent_them() {
    const BYTES: f64 = 2_000.0;
    scenario(async |cluster| {
        cluster.start_three_with(5, forward).await?;
        let client = cluster.client();
        client.put(url(1, "/archive")).body(vec![b'x'; BYTES as usize]).create().await?;
        cluster.open_stream_on(1, "/t/a/s").await?;
        client.append(url(1, "/t/a/s"), vec![b'x'; BYTES as usize]).await?;

        for _ in 0..70 {
            sleep_ms(500).await;
            client.get(url(2, "/t/a/s")).send().await?.expect(200)?;
            client.get(url(3, "/archive")).send().await?.expect(200)?;
        }
        let top = cluster.api(1).get("/admin/top").await?.expect(200)?.json()?;
        let is_near =
            |found: &Value, rate: f64| found.as_f64().is_some_and(|it| (it / rate - 1.0).abs() < 0.15);
        for stream in top["streams"].as_array().context("no streams")? {
            let node = if stream["name"] == "/archive" { 3 } else { 2 };
            let rates = &stream["rates"];
            ensure!(is_near(&rates["reads"], 2.0) && is_near(&rates["read_bytes"], 2.0 * BYTES), "{top}");
            let mut via = stream["via"].as_array().into_iter().flatten();
            ensure!(via.any(|via| via["node"] == node && via["rates"]["reads"] == rates["reads"]), "{top}");
        }
        ensure!(is_near(&top["total"]["rates"]["reads"], 4.0), "{top}");

        sleep_ms(65_000).await;
        operator::expect_on(cluster, 1, "top", 0, &["No stream has"]).await.map(drop)
    });
}
