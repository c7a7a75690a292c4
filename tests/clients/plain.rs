//! Generic HTTP clients: `curl` and Node's `fetch`.

use crate::common::{ENTRY, start};
use crate::program::Program;
use anyhow::{Context, Result, ensure};
use headwater_harness::run;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;

/// Runs curl, which must succeed, and returns its stdout.
pub async fn curl(arguments: &[&str], input: &str) -> Result<String> {
    let mut child = tokio::process::Command::new("curl")
        .args(["--silent", "--show-error", "--fail-with-body", "--location", "--max-time", "30"])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot run curl: run `tests/run install`")?;
    child.stdin.take().context("no input")?.write_all(input.as_bytes()).await?;
    let output = child.wait_with_output().await?;
    let printed = String::from_utf8_lossy(&output.stderr);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "curl {arguments:?}: {} {printed}{text}", output.status);
    Ok(text)
}

#[test]
fn curl_follows_redirects_and_survives_failover() {
    run(async {
        let cluster = start(&[]).await?;
        let url = cluster.url(ENTRY, "/clients/curl");
        let text = ["-H", "Content-Type: text/plain"];
        curl(&[&["-X", "PUT", &url], &text[..]].concat(), "").await?;
        curl(&[&["-X", "POST", &url, "-d", "one\n"], &text[..]].concat(), "").await?;
        // Also from a pipe: curl buffers its input and resends it after a redirect.
        curl(&[&["-X", "POST", &url, "--data-binary", "@-"], &text[..]].concat(), "two\n").await?;
        let all = format!("{url}?offset=-1");
        let read = curl(&[&all], "").await?;
        ensure!(read == "one\ntwo\n", "{read:?}");

        let owner = cluster.agreed_owner("/clients/curl").await?;
        cluster.node(owner).kill().await?;
        // curl retries temporary errors when told to. The sequence number prevents a duplicate.
        let producer = ["Producer-Id: curl", "Producer-Epoch: 0", "Producer-Seq: 0"];
        let producer = producer.iter().flat_map(|header| ["-H", header]).collect::<Vec<_>>();
        let retry = ["--retry", "60", "--retry-all-errors", "--retry-delay", "1", "--retry-max-time", "60"];
        let append = [&["-X", "POST", &url, "-d", "three\n"], &text[..], &producer, &retry].concat();
        curl(&append, "").await?;
        curl(&append, "").await?;
        let read = curl(&[&all], "").await?;
        ensure!(read == "one\ntwo\nthree\n", "{read:?}");
        let close = ["-X", "POST", &url, "-H", "Stream-Closed: true", "-d", "last\n"];
        curl(&[&close[..], &text].concat(), "").await?;
        // The stream is closed, so its events end.
        let events = curl(&["-N", &format!("{url}?offset=-1&live=sse")], "").await?;
        ensure!(events.contains("data:three\ndata:last\n"), "{events}");
        ensure!(events.contains("\"streamClosed\":true"), "{events}");
        cluster.same_state().await.map(|_| ())
    });
}

#[test]
fn node_fetch_works_through_a_node_that_redirects() {
    run(async {
        let cluster = start(&[]).await?;
        let url = cluster.url(ENTRY, "/clients/fetch");
        let steps = Program::node("fetch.js", &[&url])?.result().await?;
        let status = |step: &str| steps[step]["status"].as_u64();
        ensure!(status("create") == Some(201), "{steps}");
        // A stream cannot be resent, so every body is forwarded unless the client asks for a redirect.
        for step in
            ["text", "bytes", "stream", "json text", "json bytes", "json stream", "own agent", "follows"]
        {
            ensure!(status(step) == Some(204) && !steps[step]["next"].is_null(), "{steps}");
            ensure!(steps[step]["redirected"] == (step == "follows"), "{step}: {steps}");
        }
        ensure!(steps["messages"]["body"] == "[1,2,3,4,5]", "{steps}");
        ensure!(steps["read"]["body"] == "one,two,three," && steps["read"]["redirected"] == true, "{steps}");
        ensure!(status("close") == Some(204), "{steps}");
        ensure!(steps["long-poll"]["body"] == "last", "{steps}");
        let events = steps["events"]["body"].as_str().unwrap_or_default();
        ensure!(events.contains("last") && events.contains("\"streamClosed\":true"), "{steps}");
        ensure!(status("head") == Some(200) && status("delete") == Some(204), "{steps}");
        ensure!(status("gone") == Some(404), "{steps}");
        Ok(())
    });
}

#[test]
fn a_browser_reads_a_compressed_history_through_a_fetch_relay() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (url, text) = (cluster.url(1, "/relayed"), "a line of history\n".repeat(200));
        cluster.client().put(&url).content_type("text/plain").body(text.clone()).send().await?.expect(201)?;
        let seen = Program::node("relay.js", &[&url])?.result().await?;
        ensure!(seen["text"] == text.as_str() && seen["coding"] == "gzip", "{seen}");
        Ok(())
    });
}
