//! SSE readers that connect through a node other than the owner, during transfers, failover and the end of a
//! response's lifetime.

use crate::common::{ENTRY, move_all, start};
use crate::program::Program;
use anyhow::{Context, Result, ensure};
use headwater_harness::raw::{Head, Raw, request};
use headwater_harness::{Cluster, eventually, placed_stream, run, scale};
use serde_json::{Value, json};

/// Appends consecutive numbers to several streams.
struct Writer<'c> {
    cluster: &'c Cluster,
    streams: &'c [String],
    next: u64,
}

impl Writer<'_> {
    /// Appends the next number to each stream. The producer headers make retries safe.
    async fn write(&mut self) -> Result<()> {
        let (client, number) = (self.cluster.client(), self.next.to_string());
        for stream in self.streams {
            eventually(&format!("number {number} in {stream}"), || async {
                let append = client.post(self.cluster.url(ENTRY, stream)).content_type("application/json");
                let append = append.header("producer-id", "writer").header("producer-epoch", "0");
                let response = append.header("producer-seq", &number).body(number.clone()).follow().await?;
                ensure!(response.status.is_success(), "{}", response.describe());
                Ok(())
            })
            .await?;
        }
        self.next += 1;
        Ok(())
    }

    /// Appends one more number to each stream and waits until every reader has it.
    async fn reach(&mut self, readers: &mut Program) -> Result<()> {
        self.write().await?;
        let goal = self.next;
        let all = |lines: &[Value]| (lines.last()?["least"].as_u64()? >= goal).then_some(());
        readers.wait_for(&format!("every reader at {goal}"), all).await
    }
}

async fn sum(cluster: &Cluster, metric: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in cluster.running() {
        sum += node.admin().metric(&format!("headwater_http_{metric}_total")).await?;
    }
    Ok(sum)
}

/// Cases: RTE-08.
#[test]
fn readers_resume_without_gaps_or_duplicates() {
    run(async {
        let readers = u32::try_from(scale("HEADWATER_READERS", 50, 2_000))?;
        // Only node 2 ends responses early, so every reader is connected when node 1 is killed.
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

        // Planned transfers disconnect nobody.
        for target in [2, 1] {
            move_all(&cluster, &streams, target).await?;
            writer.reach(&mut program).await?;
        }
        let sent_away = sum(&cluster, "sent_away").await?;
        ensure!(sent_away == 0.0, "{sent_away} of {readers} readers were disconnected");
        // An unplanned failover.
        cluster.node(1).kill().await?;
        writer.reach(&mut program).await?;
        // The responses reach the end of their lifetime.
        let start_time = sum(&cluster, "sse_streams").await?;
        eventually("every reader to reconnect", || async {
            let again = sum(&cluster, "sse_streams").await? - start_time;
            ensure!(again >= f64::from(readers), "{again} reconnected");
            Ok(())
        })
        .await?;
        writer.reach(&mut program).await?;

        for stream in &streams {
            let close = cluster.client().post(cluster.url(ENTRY, stream)).header("stream-closed", "true");
            close.follow().await?.expect(204)?;
        }
        let result = program.result().await?;
        ensure!(result["wrong"] == json!([]), "lost or duplicated: {result}");
        let all: Vec<u64> = (0..readers).map(|_| writer.next).collect();
        ensure!(result["seen"] == json!(all), "{} were written: {result}", writer.next);
        println!(
            "{readers} readers: {} connections broke; at most {} connected per second",
            result["broken"], result["peak"]
        );
        cluster.same_state().await.map(|_| ())
    });
}

/// The client reports the cut as an error. The reader then resumes from its offset.
#[test]
fn an_official_client_reports_an_error_when_its_node_is_killed() {
    run(async {
        let cluster = start(&["--routing", "forward"]).await?;
        let streams = ["/events/killed".to_owned()];
        let url = cluster.url(ENTRY, &streams[0]);
        cluster.client().put(&url).content_type("application/json").follow().await?.expect(201)?;
        let mut writer = Writer { cluster: &cluster, streams: &streams, next: 0 };
        let mut program = Program::node("readers.js", &["1", &url])?;
        // The client catches up without SSE.
        writer.reach(&mut program).await?;
        writer.reach(&mut program).await?;

        cluster.node(ENTRY).restart_hard().await?;
        writer.reach(&mut program).await?;

        cluster.client().post(&url).header("stream-closed", "true").follow().await?.expect(204)?;
        let result = program.result().await?;
        ensure!(result["wrong"] == json!([]) && result["seen"] == json!([writer.next]), "{result}");
        ensure!(result["broken"] == 1, "the client should report one error: {result}");
        Ok(())
    });
}

/// Sends the request of a browser's `EventSource`, with `id` on a reconnect.
async fn event_source(cluster: &Cluster, stream: &str, id: Option<&str>) -> Result<(Raw, Head)> {
    let mut headers = vec![("accept", "text/event-stream"), ("cache-control", "no-cache")];
    headers.extend(id.map(|id| ("last-event-id", id)));
    let mut raw = Raw::connect(&cluster.node(ENTRY).base()).await?;
    raw.send(request("GET", &format!("{stream}?offset=-1&live=sse"), &headers, b"")).await?;
    let head = raw.head().await?;
    Ok((raw, head))
}

/// The values of one field in SSE text.
fn field<'t>(text: &'t str, name: &str) -> Vec<&'t str> {
    text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':')).collect()
}

/// An `EventSource` always reconnects to the target of a redirect, and gives up on any status but 200. So it is
/// never redirected, and it gets a `retry` field instead of a temporary error.
///
/// Cases: RTE-08.
#[test]
fn an_event_source_survives_failover() {
    run(async {
        let cluster = start(&[]).await?;
        let stream = "/events/source";
        let owner = placed_stream(&cluster, cluster.node(ENTRY), stream).await?;
        let (mut raw, head) = event_source(&cluster, stream, None).await?;
        ensure!(head.status == 200, "{head:?}");
        let ended = tokio::spawn(async move { raw.body(&head).await });
        cluster.node(owner).kill().await?;
        eventually("the last record", || cluster.client().append(cluster.url(ENTRY, stream), "last")).await?;
        let close = cluster.client().post(cluster.url(ENTRY, stream)).header("stream-closed", "true");
        close.follow().await?.expect(204)?;
        // One response has it all, although the owner has died.
        let text = String::from_utf8(ended.await??)?;
        ensure!(field(&text, "retry").len() == 1 && field(&text, "data").contains(&"bGFzdA=="), "{text:?}");
        let id = field(&text, "id")[0].to_owned();

        let (mut raw, head) = event_source(&cluster, stream, Some(&id)).await?;
        let text = String::from_utf8(raw.body(&head).await?)?;
        ensure!(field(&text, "data").first() == Some(&"bGFzdA=="), "resumed with {text:?}");
        let id = field(&text, "id").pop().context("no id")?;
        // The stream is closed and fully read. Only this status stops an `EventSource` from reconnecting.
        let (_, head) = event_source(&cluster, stream, Some(id)).await?;
        ensure!(head.status == 204, "{head:?}");
        let (_, head) = event_source(&cluster, stream, Some("nonsense")).await?;
        ensure!(head.status == 400, "{head:?}");
        cluster.same_state().await?;

        // Without a quorum, the stream gets no new owner.
        cluster.node(3 - owner).kill().await?;
        let (mut raw, head) = event_source(&cluster, stream, Some(id)).await?;
        ensure!(head.status == 200 && head.header("content-type") == Some("text/event-stream"), "{head:?}");
        let text = String::from_utf8(raw.body(&head).await?)?;
        ensure!(field(&text, "retry").len() == 1 && field(&text, "data").is_empty(), "{text:?}");
        for metric in ["put_off", "forwards_for_safety"] {
            ensure!(sum(&cluster, metric).await? >= 1.0, "no {metric}");
        }
        Ok(())
    });
}

/// Live readers are long-lived, so none may wait for another to finish.
#[test]
fn hundreds_of_readers_are_forwarded_concurrently() {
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
        ensure!(live >= 300.0, "{live} live readers");
        // A forwarded request may have as long a head as a direct one.
        let long = format!("{stream}?offset=-1&live=sse&x={}", "y".repeat(20_000));
        let mut raw = Raw::connect(&cluster.node(ENTRY).base()).await?;
        raw.send(request("GET", &long, &[("accept", "text/event-stream")], b"")).await?;
        let head = raw.head().await?;
        ensure!(head.status == 200, "{head:?}");
        Ok(())
    });
}

/// The message is too large to share or buffer, so it is sent in parts. It must arrive complete.
#[test]
fn a_large_message_is_forwarded_intact() {
    run(async {
        // An unoptimised node can take longer to parse the message than a failover does.
        let cluster = start(&["--evict-after", "20s"]).await?;
        let stream = "/events/large";
        let (client, url) = (cluster.client(), cluster.url(ENTRY, stream));
        client.put(&url).content_type("application/json").follow().await?.expect(201)?;
        let messages = json!([1, "x".repeat(5 << 20), { "last": true }]);
        let append = client.post(&url).content_type("application/json").header("stream-closed", "true");
        append.body(messages.to_string()).follow().await?.expect(204)?;
        let (mut raw, head) = event_source(&cluster, stream, None).await?;
        ensure!(head.status == 200, "not forwarded: {head:?}");
        let text = String::from_utf8(raw.body(&head).await?)?;
        let mut read = Vec::new();
        for event in text.split("\n\n").filter(|event| event.starts_with("event: data\n")) {
            let part: Vec<Value> = serde_json::from_str(&field(event, "data").join("\n"))?;
            read.extend(part);
        }
        ensure!(json!(read) == messages, "{} messages received", read.len());
        ensure!(text.contains("\"streamClosed\":true"), "no end");
        Ok(())
    });
}
