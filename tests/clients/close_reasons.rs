//! Close timers and close reasons in the Rust client, the commands and the admin API.

use crate::common::{ENTRY, start};
use anyhow::{Context, Result, ensure};
use headwater_client::{AppendOptions, Client, CloseReason, CreateOptions, ErrorKind, ListOptions, START};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, Node, eventually, run};
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::process::Command;
use tokio::time::timeout;

struct Printed {
    stdout: String,
    stderr: String,
}

/// Runs a stream command against a node, and checks its exit code.
async fn headwater(node: &Node, line: &str, code: i32) -> Result<Printed> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(line.split(' ')).env("HEADWATER_URL", node.base()).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(WAIT_TIMEOUT, command.output()).await.context("the command did not exit")??;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(code), "{line}: {} {stderr}", output.status);
    Ok(Printed { stdout: String::from_utf8(output.stdout)?, stderr })
}

/// Like [`headwater`], and checks that stderr contains `expected`.
async fn reports(node: &Node, line: &str, code: i32, expected: &str) -> Result<()> {
    let stderr = headwater(node, line, code).await?.stderr;
    ensure!(stderr.contains(expected), "{line}: {stderr}");
    Ok(())
}

async fn head(node: &Node, name: &str) -> Result<Value> {
    Ok(serde_json::from_str(&headwater(node, &format!("head {name} --json"), 0).await?.stdout)?)
}

async fn start_with_listing() -> Result<Cluster> {
    let builder = headwater_harness::cluster!().nodes(1);
    builder.each(|settings| settings.args.push("--allow-listing".to_owned())).start().await
}

#[test]
fn the_library_renews_closes_and_learns_why() {
    run(async {
        let cluster = start(&[]).await?;
        let client = Client::new(cluster.node(ENTRY).base())?;
        let stream = client.stream("/stopped");
        assert_eq!(stream.renew().await.err().map(|error| error.kind()), Some(ErrorKind::NotFound));
        let limited = CreateOptions::default().close_after(3600);
        ensure!(stream.create_with_options("text/plain", limited.clone()).await?);
        ensure!(!stream.create_with_options("text/plain", limited).await?);
        stream.append("one").await?;
        stream.renew().await?;
        assert_eq!(stream.head().await?.close_after, Some(3600));

        for reason in [CloseReason::Stopped, CloseReason::Failed] {
            assert_eq!(stream.close_with(Some(reason)).await?.reason, Some(CloseReason::Stopped));
        }
        assert_eq!(stream.head().await?.close_reason, Some(CloseReason::Stopped));
        for error in [stream.renew().await.err(), stream.append("late").await.err()] {
            let error = error.context("a closed stream accepted a request")?;
            assert_eq!(
                (error.kind(), error.close_reason()),
                (ErrorKind::Closed, Some(&CloseReason::Stopped))
            );
        }

        let failed = client.stream("/failed");
        failed.create("text/plain").await?;
        failed.append_with("last", AppendOptions::default().close_reason(CloseReason::Failed)).await?;
        let abandoned = client.stream("/abandoned");
        abandoned.create_with_options("text/plain", CreateOptions::default().close_after(1)).await?;
        for (stream, reason) in [(failed, CloseReason::Failed), (abandoned, CloseReason::Abandoned)] {
            let mut tail = stream.tail(START).await?;
            while timeout(WAIT_TIMEOUT, tail.next()).await.context("the stream does not end")??.is_some() {}
            assert_eq!(tail.close_reason(), Some(&reason));
        }
        Ok(())
    });
}

#[test]
fn the_commands_renew_close_and_show_why() {
    run(async {
        let cluster = start(&[]).await?;
        let node = cluster.node(ENTRY);
        for mistake in ["0", "1500ms", "366d"] {
            headwater(node, &format!("create /a --close-after {mistake}"), 2).await?;
        }
        reports(node, "renew /a", 1, "does not exist").await?;
        headwater(node, "create /a --close-after 1h", 0).await?;
        headwater(node, "create /a --close-after 2h", 1).await?;
        headwater(node, "append /a one", 0).await?;
        reports(node, "renew /a", 0, "renewed").await?;
        assert_eq!(head(node, "/a").await?["close_after"], 3600);
        let shown = node.command(&["stream", "/a"]).await?;
        ensure!(shown.contains("after 1h without an append or a renewal"), "{shown}");

        headwater(node, "close /a --reason abandoned", 2).await?;
        headwater(node, "append /a two --reason failed", 2).await?;
        reports(node, "close /a --reason stopped", 0, "the stream is closed (stopped)").await?;
        // Until the next commit, only the owner knows this.
        eventually("the reason", || async {
            let shown = node.command(&["stream", "/a"]).await?;
            assert_eq!(shown.contains("accepts no more appends"), shown.contains("(stopped)"), "{shown}");
            ensure!(shown.contains("(stopped)"), "{shown}");
            Ok(())
        })
        .await?;
        reports(node, "close /a --reason failed", 0, "the reason was not recorded").await?;
        reports(node, "renew /a", 1, "the close reason is `stopped`").await?;
        assert_eq!(head(node, "/a").await?["close_reason"], "stopped");

        headwater(node, "create /b", 0).await?;
        headwater(node, "append /b last --close --reason failed", 0).await?;
        let read = headwater(node, "read /b", 0).await?;
        ensure!(read.stdout == "last" && read.stderr.ends_with("closed (failed)\n"), "{}", read.stderr);
        headwater(node, "create /c", 0).await?;
        reports(node, "close /c", 0, "the stream is closed\n").await
    });
}

#[test]
fn a_default_ends_a_tail_and_is_counted() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        for mistake in [&["0s"][..], &["366d"], &["1s", "--forever"]] {
            let arguments = [&["defaults", "set", "/chat/", "--close-after"], mistake].concat();
            ensure!(!node.try_command(&arguments).await?.status.success(), "{mistake:?} succeeded");
        }
        node.command(&["defaults", "set", "/chat/", "--close-after", "1s"]).await?;
        let listed = node.command(&["defaults", "list"]).await?;
        ensure!(listed.contains("CLOSE AFTER") && listed.trim_end().ends_with(" 1s"), "{listed}");

        cluster.client().put(node.url("/chat/1")).body("half a reply").create().await?;
        let tail = headwater(node, "tail /chat/1 --offset -1", 0).await?;
        assert_eq!(tail.stdout, "half a reply");
        ensure!(tail.stderr.ends_with("the stream is closed (abandoned)\n"), "{}", tail.stderr);
        eventually("the metric", || async {
            let count = node.admin().metric("headwater_streams_abandoned_total").await?;
            ensure!(count == 1.0, "{count} streams");
            Ok(())
        })
        .await
    });
}

#[test]
fn listings_show_the_state_in_either_order() {
    run(async {
        let cluster = start_with_listing().await?;
        let (node, http) = (cluster.node(1), cluster.client());
        http.put(node.url("/chat/1")).header("stream-closed", "true").create().await?;
        let stopped = http.put(node.url("/chat/2")).header("stream-closed", "true");
        stopped.header("headwater-close-reason", "stopped").create().await?;
        for name in ["/chat/3", "/chats", "/a"] {
            http.create(node.url(name)).await?;
        }

        for api in [format!("--url {}", node.base()), format!("--admin {}", node.admin().base())] {
            let listed = headwater(node, &format!("ls /chat/ --state --reverse {api}"), 0).await?;
            assert_eq!(listed.stdout, "open       /chat/3\nstopped    /chat/2\nclosed     /chat/1\n");
            let listed = headwater(node, &format!("ls /chat/2 --json {api}"), 0).await?;
            let row: Value = serde_json::from_str(&listed.stdout)?;
            assert_eq!((&row["closed"], &row["close_reason"]), (&json!(true), &json!("stopped")));
        }
        let path = "/admin/streams?prefix=/chat/&order=desc&limit=1&after=/chat/3";
        let page: Value = node.admin().get(path).await?.expect(200)?.json()?;
        assert_eq!((&page["streams"][0]["name"], &page["next"]), (&json!("/chat/2"), &json!("/chat/2")));
        node.admin().get("/admin/streams?order=up").await?.expect(400)?;

        let client = Client::new(node.base())?;
        let latest = ListOptions::default().descending(true).limit(1);
        let first = client.list_with("/chat/", latest.clone()).await?;
        assert_eq!((first.streams[0].name.as_str(), first.streams[0].is_closed()), ("/chat/3", Some(false)));
        let second = client.list_with("/chat/", latest.after(first.next.context("no next page")?)).await?;
        assert_eq!(second.streams[0].close_reason(), Some(CloseReason::Stopped));
        Ok(())
    });
}
