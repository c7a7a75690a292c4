//! Reads with `tail`, `since` and `before`, and pages of the admin API.

use crate::harness::{CLIENT_PORT, Cluster, NODES, next, retry, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_harness::Response;
use headwater_harness::openapi::{Description, Seen};
use headwater_harness::sse::Events;
use headwater_node_protocol::time;
use headwater_node_server::config::Routing;
use serde_json::{Value, json};
use std::time::Duration;

const JSON: &str = "application/json";

/// Creates a stream on node 1.
async fn create(cluster: &Cluster, stream: &str, content_type: &str, body: &str) -> Result<()> {
    cluster.client().put(url(1, stream)).content_type(content_type).follow().await?.expect(201)?;
    append(cluster, stream, content_type, body).await?;
    cluster.move_stream(stream, 1).await
}

/// Returns the next offset.
async fn append(cluster: &Cluster, stream: &str, content_type: &str, body: &str) -> Result<String> {
    let client = cluster.client();
    let response =
        retry(client.post(url(1, stream)).content_type(content_type).body(body.to_owned())).await?;
    Ok(response.expect(204)?.next_offset().context("no offset")?.to_owned())
}

async fn get(cluster: &Cluster, node: u64, target: &str) -> Result<Response> {
    let response = cluster.client().get(url(node, target)).follow().await?;
    Description::clients().verify(&Seen::of("GET", "/stream", &response))?;
    Ok(response)
}

fn start_of(response: &Response) -> Result<&str> {
    response.header("stream-offset").with_context(|| response.describe())
}

/// Reads a JSON stream backwards, two messages at a time.
async fn pages(cluster: &Cluster, node: u64, stream: &str) -> Result<Value> {
    let (mut pages, mut before) = (Vec::new(), String::new());
    while pages.last() != Some(&json!([])) {
        let page = get(cluster, node, &format!("{stream}?offset=-1&tail=2{before}")).await?.expect(200)?;
        ensure!(page.up_to_date(), "{}", page.describe());
        before = format!("&before={}", start_of(&page)?);
        pages.push(page.json()?);
    }
    Ok(pages.into())
}

#[test]
fn pages_are_the_same_through_any_node_and_without_an_owner() {
    scenario(async |cluster| {
        cluster
            .start_three_with(5, |config| {
                config.storage.idle_close = Duration::from_secs(20);
                config.client.routing =
                    if config.node.node_id == 3 { Routing::Forward } else { Routing::Redirect };
            })
            .await?;
        create(cluster, "/a", JSON, r#"[1, "2,", [3, 3]]"#).await?;
        append(cluster, "/a", JSON, "[4, 5]").await?;
        let client = cluster.client();

        // The fork and the trim are inside an append.
        let last = get(cluster, 1, "/a?tail=1").await?;
        let fork = client.put(url(1, "/fork")).header("stream-forked-from", "/a");
        fork.header("stream-fork-offset", start_of(&last)?).follow().await?.expect(201)?;
        append(cluster, "/fork", JSON, "6").await?;
        client.post(url(1, "/a")).header("stream-closed", "true").follow().await?.expect(204)?;
        let (first, kept) = (get(cluster, 1, "/a?tail=5").await?, get(cluster, 1, "/a?tail=3").await?);
        sleep_ms(12_000).await;
        let trim = json!({ "before": start_of(&kept)? });
        cluster.api(1).post("/admin/streams/a/trim", &trim).await?.expect(200)?;

        for wait in [1_000, 60_000] {
            sleep_ms(wait).await;
            for node in NODES {
                assert_eq!(pages(cluster, node, "/a").await?, json!([[4, 5], [[3, 3]], []]));
                assert_eq!(pages(cluster, node, "/fork").await?, json!([[4, 6], ["2,", [3, 3]], [1], []]));
                let all = get(cluster, node, "/a?since=1970-01-01T00:00:00+02:00").await?.expect(200)?;
                ensure!(all.json()? == json!([[3, 3], 4, 5]) && all.header("stream-closed").is_some());
                ensure!(all.header("headwater-earliest-offset") == Some(start_of(&kept)?));
                get(cluster, node, &format!("/a?tail=1&before={}", start_of(&first)?)).await?.expect(410)?;
            }
        }
        ensure!(cluster.owner(1, "/a").is_none());
        Ok(())
    });
}

#[test]
fn only_pages_are_cached_without_revalidation() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        create(cluster, "/a", "text/plain", "one\ntwo\nthr").await?;
        let (client, newest) = (cluster.client(), get(cluster, 1, "/a?offset=-1&tail=2").await?);
        ensure!(newest.body == "two\nthr" && newest.header("cache-control") == Some("public, no-cache"));
        ensure!(
            newest.header("access-control-expose-headers").is_some_and(|it| it.contains("stream-offset"))
        );
        let etag = newest.header("etag").context("no entity tag")?;
        let again = || client.get(url(1, "/a?offset=-1&tail=2")).header("if-none-match", etag).send();
        ensure!(start_of(&again().await?.expect(304)?)? == start_of(&newest)?);
        append(cluster, "/a", "text/plain", "ee\nfour\n").await?;
        ensure!(again().await?.expect(200)?.body == "three\nfour\n");

        let page = get(cluster, 1, &format!("/a?tail=2&before={}", start_of(&newest)?)).await?;
        ensure!(
            page.body == "one\n" && page.header("cache-control").is_some_and(|it| it.contains("max-age=60"))
        );
        Ok(())
    });
}

#[test]
fn an_offset_overrides_tail_and_since_but_not_before() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        create(cluster, "/a", JSON, "1").await?;
        let mut ends = Vec::new();
        for body in ["2", "3", "4"] {
            ends.push(append(cluster, "/a", JSON, body).await?);
        }
        let query = format!("/a?tail=2&before={}&max-bytes=1", ends[1]);
        let first = get(cluster, 2, &format!("{query}&offset=-1")).await?;
        ensure!(first.body == "[2]" && !first.up_to_date(), "{}", first.describe());
        let second = get(cluster, 2, &format!("{query}&offset={}", ends[0])).await?;
        ensure!(second.body == "[3]" && second.up_to_date(), "{}", second.describe());
        let resent = format!("/a?tail=1&since=2999-01-01T00:00:00Z&offset={}", ends[0]);
        ensure!(get(cluster, 2, &resent).await?.body == "[3,4]");

        cluster.open_stream("/bytes").await?;
        for (target, cause) in [
            ("/a?tail=0".to_owned(), "positive integer"),
            ("/a?since=10m".to_owned(), "RFC 3339"),
            ("/a?tail=1&before=null".to_owned(), "Stream-Offset"),
            (format!("{query}&offset=-1&live=long-poll"), "cannot be combined"),
            (format!("{query}&offset={}", ends[2]), "is after `before`"),
            (format!("/bytes?before={}", ends[0]), "not issued by this stream"),
            ("/bytes?tail=1".to_owned(), "has neither"),
        ] {
            let response = get(cluster, 2, &target).await?.expect(400)?;
            ensure!(response.text().contains(cause), "{}", response.describe());
        }
        Ok(())
    });
}

#[test]
fn live_reads_begin_with_the_history_and_resume_without_it() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
        for node in [1, 2] {
            let stream = &format!("/{node}");
            create(cluster, stream, JSON, "[1, 2]").await?;
            sleep_ms(5_000).await;
            let since = time::format(cluster.world.env("client").now_ms());
            let empty = get(cluster, node, &format!("{stream}?since={since}")).await?;
            ensure!(empty.body == "[]" && empty.up_to_date(), "{}", empty.describe());
            let target = format!("{stream}?offset=-1&since={since}&live=long-poll");
            let later = async {
                sleep_ms(2_000).await;
                append(cluster, stream, JSON, "[3, 4]").await
            };
            let (polled, end) = tokio::try_join!(get(cluster, node, &target), later)?;
            ensure!(polled.json()? == json!([3, 4]) && start_of(&polled)? == start_of(&empty)?);

            let target = format!("{stream}?offset=-1&tail=2&live=sse");
            let mut events = Events::over(cluster.socket(node, CLIENT_PORT).await?, &target).await?;
            let opening = events.until(|_| true).await?;
            ensure!(opening.data.is_empty() && opening.control["streamNextOffset"] == start_of(&empty)?);
            ensure!(events.head.header("stream-offset") == Some(start_of(&empty)?));
            assert_eq!(events.up_to_date().await?.data, ["[3,\n4]"]);
            append(cluster, stream, JSON, "[5, 6, 7]").await?;
            assert_eq!(events.up_to_date().await?.data, ["[5,\n6,\n7]"]);

            let client = cluster.client();
            client.post(url(1, stream)).header("stream-closed", "true").follow().await?.expect(204)?;
            let resumed = client.get(url(node, &target)).header("last-event-id", &end).send().await?;
            ensure!(
                resumed.text().contains("data:[5,") && !resumed.text().contains("4]"),
                "{}",
                resumed.text()
            );
        }
        Ok(())
    });
}

#[test]
fn the_cost_of_a_cold_read_follows_the_result() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let lines = format!("{}\n", "x".repeat(1023)).repeat(1024);
        create(cluster, "/a", "text/plain", &lines).await?;
        let mut ends = Vec::new();
        for _ in 0..7 {
            ends.push(append(cluster, "/a", "text/plain", &lines).await?);
        }
        sleep_ms(2_000).await;
        let since = time::format(cluster.world.env("client").now_ms());
        append(cluster, "/a", "text/plain", &lines[..50 << 10]).await?;
        let mut owner = 1;
        for query in ["tail=50".to_owned(), format!("since={since}"), format!("tail=50&before={}", ends[0])] {
            owner = next(owner);
            cluster.move_stream("/a", owner).await?;
            let fetched = || cluster.parts(owner).stores.main.counters().snapshot().get_bytes;
            let before = fetched();
            ensure!(get(cluster, owner, &format!("/a?{query}")).await?.body == lines[..50 << 10], "{query}");
            ensure!(fetched() - before < 1 << 20, "{query} fetched {} bytes", fetched() - before);
        }
        Ok(())
    });
}

/// The response, and the data of each message.
async fn admin_page(cluster: &Cluster, request: Value) -> Result<(Value, Vec<String>)> {
    let response = cluster.api(2).post("/admin/tail", &request).await?.expect(200)?.json()?;
    let mut texts = Vec::new();
    for message in response["page"]["messages"].as_array().context("no messages")? {
        texts.push(String::from_utf8(STANDARD.decode(message["data"].as_str().context("no data")?)?)?);
    }
    Ok((response, texts))
}

#[test]
fn the_admin_api_pages_in_both_directions() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let large = json!("1,".repeat(50_000)).to_string();
        create(cluster, "/a", JSON, &format!("[1, {large}, [2,\n2]]")).await?;
        sleep_ms(5_000).await;
        let since = time::format(cluster.world.env("client").now_ms());
        append(cluster, "/a", JSON, "[3, 4]").await?;

        let (newest, texts) = admin_page(cluster, json!({ "stream": "/a", "limit": 3 })).await?;
        assert_eq!(texts, ["[2,\n2]", "3", "4"]);
        ensure!(newest["page"]["has_earlier"] == true && newest["page"]["has_later"] == false, "{newest}");
        let request = json!({ "stream": "/a", "limit": 3, "before": newest["page"]["start_offset"] });
        let (oldest, texts) = admin_page(cluster, request).await?;
        assert_eq!(texts, ["1", &large[..4096]]);
        ensure!(oldest["page"]["has_earlier"] == false && oldest["page"]["has_later"] == true);
        ensure!(oldest["page"]["messages"][1]["size"] == large.len());
        let request = json!({ "stream": "/a", "limit": 2, "offset": oldest["next_offset"] });
        assert_eq!(admin_page(cluster, request).await?.1, ["[2,\n2]", "3"]);
        let (timed, texts) =
            admin_page(cluster, json!({ "stream": "/a", "limit": 1, "since": since })).await?;
        ensure!(texts == ["3"] && timed["next_offset"] == newest["page"]["messages"][2]["offset"], "{timed}");

        create(cluster, "/text", "text/plain", "a\nb\nc").await?;
        assert_eq!(admin_page(cluster, json!({ "stream": "/text", "limit": 2 })).await?.1, ["b\n", "c"]);
        create(cluster, "/bytes", "image/png", &"x".repeat(1_025)).await?;
        let (_, rows) = admin_page(cluster, json!({ "stream": "/bytes", "limit": 2 })).await?;
        assert_eq!(rows, ["x".repeat(1_024), "x".to_owned()]);
        for request in [
            json!({ "stream": "/a", "limit": 201 }),
            json!({ "stream": "/a", "since": since }),
            json!({ "stream": "/a", "limit": 1, "since": "10m" }),
        ] {
            cluster.api(2).post("/admin/tail", &request).await?.expect(400)?;
        }
        Ok(())
    });
}
