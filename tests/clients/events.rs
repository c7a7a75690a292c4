//! Readers of server-sent events who come through a node that has not the stream: when the stream moves,
//! when its owner dies, and when their time is over.

use crate::common::{ENTRY, move_all, start};
use crate::program::Program;
use anyhow::{Context, Result, ensure};
use headwater_harness::raw::{Head, Raw, request};
use headwater_harness::{Cluster, eventually, placed_stream, run, scale};
use serde_json::{Value, json};

/// Numbers, appended to several streams while things happen.
struct Writer<'c> {
    cluster: &'c Cluster,
    streams: &'c [String],
    next: u64,
}

impl Writer<'_> {
    /// The next number to each stream, once, however often it is sent.
    async fn write(&mut self) -> Result<()> {
        let (client, number) = (self.cluster.client(), self.next.to_string());
        for stream in self.streams {
            eventually(&format!("number {number} in {stream}"), || async {
                let append = client.post(self.cluster.url(ENTRY, stream)).content_type("application/json");
                let append = append.header("producer-id", "writer").header("producer-epoch", "0");
                let answer = append.header("producer-seq", &number).body(number.clone()).follow().await?;
                ensure!(answer.status.is_success(), "{}", answer.describe());
                Ok(())
            })
            .await?;
        }
        self.next += 1;
        Ok(())
    }

    /// Writes one more to each, and waits until every reader has it.
    async fn reach(&mut self, readers: &mut Program) -> Result<()> {
        self.write().await?;
        let goal = self.next;
        let all = |lines: &[Value]| (lines.last()?["least"].as_u64()? >= goal).then_some(());
        readers.says(&format!("every reader at {goal}"), all).await
    }
}

async fn sum(cluster: &Cluster, metric: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in cluster.running() {
        sum += node.admin().metric(&format!("headwater_http_{metric}_total")).await?;
    }
    Ok(sum)
}

#[test]
fn rte_08_readers_come_back_once_each_from_the_right_place() {
    run(async {
        let readers = u32::try_from(scale("HEADWATER_READERS", 50, 2_000))?;
        // Only node 2 ends responses early, so every reader is connected when a stream leaves node 1.
        let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]).each(|settings| {
            let life = if settings.id == 2 { "3s" } else { "10m" };
            settings.args.extend(["--sse-life", life].map(str::to_owned));
        });
        let cluster = cluster.start().await?;
        let streams: Vec<String> = (0..5).map(|number| format!("/events/{number}")).collect();
        for stream in &streams {
            let create = cluster.client().put(cluster.url(ENTRY, stream)).content_type("application/json");
            create.follow().await?.expect(201)?;
        }
        let mut writer = Writer { cluster: &cluster, streams: &streams, next: 0 };
        writer.write().await?;
        move_all(&cluster, &streams, 1).await?;
        let urls = streams.iter().map(|stream| cluster.url(ENTRY, stream));
        let arguments: Vec<String> = [readers.to_string()].into_iter().chain(urls).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let mut program = Program::node("readers.js", &arguments)?;
        writer.reach(&mut program).await?;

        // Planned: who has to go goes at a moment of its own.
        let before = sum(&cluster, "sent_away").await?;
        for target in [2, 1] {
            move_all(&cluster, &streams, target).await?;
            writer.reach(&mut program).await?;
        }
        let sent_away = sum(&cluster, "sent_away").await? - before;
        ensure!(sent_away >= f64::from(readers), "{sent_away} of {readers} readers were sent away");
        // Not planned.
        cluster.node(1).kill().await?;
        writer.reach(&mut program).await?;
        // Their time is over.
        let begun = sum(&cluster, "sse_streams").await?;
        eventually("every reader to come again", || async {
            let again = sum(&cluster, "sse_streams").await? - begun;
            ensure!(again >= f64::from(readers), "{again} came");
            Ok(())
        })
        .await?;
        writer.reach(&mut program).await?;

        for stream in &streams {
            let close = cluster.client().post(cluster.url(ENTRY, stream)).header("stream-closed", "true");
            close.follow().await?.expect(204)?;
        }
        let result = program.result().await?;
        ensure!(result["wrong"] == json!([]), "lost or doubled: {result}");
        let all: Vec<u64> = (0..readers).map(|_| writer.next).collect();
        ensure!(result["seen"] == json!(all), "{} were written: {result}", writer.next);
        println!(
            "{readers} readers: {} broke; at most {} came in a second",
            result["broken"], result["peak"]
        );
        cluster.same_state().await.map(|_| ())
    });
}

/// What a browser's `EventSource` sends; `id` when it comes again.
async fn event_source(cluster: &Cluster, stream: &str, id: Option<&str>) -> Result<(Raw, Head)> {
    let mut headers = vec![("accept", "text/event-stream"), ("cache-control", "no-cache")];
    headers.extend(id.map(|id| ("last-event-id", id)));
    let mut raw = Raw::connect(&cluster.node(ENTRY).base()).await?;
    raw.send(request("GET", &format!("{stream}?offset=-1&live=sse"), &headers, b"")).await?;
    let head = raw.head().await?;
    Ok((raw, head))
}

/// The values of a field in a text of events.
fn field<'t>(text: &'t str, name: &str) -> Vec<&'t str> {
    text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':')).collect()
}

/// An `EventSource` asks for ever where a redirect led it, and gives up at any status but 200. So it is not
/// redirected, and hears "come again" in place of a refusal that will pass.
#[test]
fn rte_08_an_event_source_is_neither_led_to_a_node_that_dies_nor_turned_away() {
    run(async {
        let cluster = start(&[]).await?;
        let stream = "/events/source";
        let owner = placed_stream(&cluster, cluster.node(ENTRY), stream).await?;
        let (mut raw, head) = event_source(&cluster, stream, None).await?;
        ensure!(head.status == 200, "{head:?}");
        let ended = tokio::spawn(async move { raw.body(&head).await });
        let node = cluster.node(owner).admin();
        eventually("the reader", || async {
            ensure!(node.metric("headwater_http_live_readers").await? >= 1.0, "nobody reads");
            Ok(())
        })
        .await?;
        cluster.node(owner).kill().await?;
        // The answer ends whole although the node that gave it is gone.
        let text = String::from_utf8(ended.await??)?;
        let id = field(&text, "id").pop().context("no id")?.to_owned();
        ensure!(field(&text, "retry").len() == 1 && text.ends_with("\n\n"), "{text:?}");

        // Nobody has the stream now.
        let (mut raw, head) = event_source(&cluster, stream, Some(&id)).await?;
        ensure!(head.status == 200 && head.header("content-type") == Some("text/event-stream"), "{head:?}");
        let text = String::from_utf8(raw.body(&head).await?)?;
        ensure!(field(&text, "retry").len() == 1 && field(&text, "data").is_empty(), "{text:?}");

        eventually("the last record", || cluster.client().append(cluster.url(ENTRY, stream), "last")).await?;
        let close = cluster.client().post(cluster.url(ENTRY, stream)).header("stream-closed", "true");
        close.follow().await?.expect(204)?;
        let (mut raw, head) = event_source(&cluster, stream, Some(&id)).await?;
        let text = String::from_utf8(raw.body(&head).await?)?;
        ensure!(field(&text, "data").first() == Some(&"bGFzdA=="), "it goes on with {text:?}");
        let id = field(&text, "id").pop().context("no id")?;
        // The stream is closed and all is read: only this status keeps an event source from coming again.
        let (_, head) = event_source(&cluster, stream, Some(id)).await?;
        ensure!(head.status == 204, "{head:?}");
        let (_, head) = event_source(&cluster, stream, Some("nonsense")).await?;
        ensure!(head.status == 400, "{head:?}");
        for metric in ["mended", "put_off", "forwards_for_safety"] {
            let count = cluster.node(ENTRY).admin().metric(&format!("headwater_http_{metric}_total")).await?;
            ensure!(count >= 1.0, "{metric}: {count}");
        }
        cluster.same_state().await.map(|_| ())
    });
}

/// A node relays over one connection to each other node, and live readers stay: none of them may wait until
/// another one has gone.
#[test]
fn hundreds_of_readers_are_relayed_at_once_and_hold_nobody_up() {
    run(async {
        let cluster = start(&[]).await?;
        let stream = "/events/many";
        placed_stream(&cluster, cluster.node(ENTRY), stream).await?;
        let mut readers = Vec::new();
        for _ in 0..300 {
            let (raw, head) = event_source(&cluster, stream, None).await?;
            ensure!(head.status == 200, "reader {}: {head:?}", readers.len());
            readers.push(raw);
        }
        let live = cluster.node(ENTRY).admin().metric("headwater_http_live_readers").await?;
        ensure!(live >= 300.0, "{live} are read to");
        // The head may be as long as at the node itself.
        let long = format!("{stream}?offset=-1&live=sse&x={}", "y".repeat(20_000));
        let mut raw = Raw::connect(&cluster.node(ENTRY).base()).await?;
        raw.send(request("GET", &long, &[("accept", "text/event-stream")], b"")).await?;
        let head = raw.head().await?;
        ensure!(head.status == 200, "{head:?}");
        Ok(())
    });
}

/// More than a node holds for one reader: it goes out in parts, and arrives whole.
#[test]
fn a_very_large_message_is_relayed_to_an_event_source() {
    run(async {
        let cluster = start(&[]).await?;
        let stream = "/events/large";
        let (client, url) = (cluster.client(), cluster.url(ENTRY, stream));
        client.put(&url).content_type("application/json").follow().await?.expect(201)?;
        let messages = json!([1, "x".repeat(5 << 20), { "last": true }]);
        let append = client.post(&url).content_type("application/json").header("stream-closed", "true");
        append.body(messages.to_string()).follow().await?.expect(204)?;
        let (mut raw, head) = event_source(&cluster, stream, None).await?;
        ensure!(head.status == 200, "it was not relayed: {head:?}");
        let text = String::from_utf8(raw.body(&head).await?)?;
        let mut read = Vec::new();
        for event in text.split("\n\n").filter(|event| event.starts_with("event: data\n")) {
            let part: Vec<Value> = serde_json::from_str(&field(event, "data").join("\n"))?;
            read.extend(part);
        }
        ensure!(json!(read) == messages, "{} messages came", read.len());
        ensure!(text.contains("\"streamClosed\":true"), "no end");
        Ok(())
    });
}
