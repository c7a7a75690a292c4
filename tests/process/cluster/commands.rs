//! Commands after a user's mistake or an interruption: nothing is lost, and stderr names the remedy.

use anyhow::{Context, Result, ensure};
use headwater_harness::run;
use headwater_harness::wait::WAIT_TIMEOUT;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::fs::File;
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

fn headwater(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.kill_on_drop(true);
    command
}

/// Runs a command that must fail, and returns its stderr.
async fn refused(command: &mut Command) -> Result<String> {
    let ended = timeout(WAIT_TIMEOUT, command.spawn()?.wait_with_output())
        .await
        .context("the command did not exit")??;
    let printed = String::from_utf8_lossy(&ended.stderr).into_owned();
    ensure!(ended.status.code() == Some(1), "{}: {printed}", ended.status);
    Ok(printed)
}

#[test]
fn operator_mistakes_change_nothing() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        let base = node.base();
        let push = ["policy", "push", "builtin", "--name", "x", "--admin", &base];
        let printed = refused(&mut headwater(&push)).await?;
        ensure!(printed.contains("--admin URL"), "{printed}");
        client.get(node.url("/admin/policies/x")).send().await?.expect(404)?;

        let evicted = node.try_command(&["evict", "1"]).await?;
        let printed = String::from_utf8_lossy(&evicted.stderr);
        ensure!(evicted.status.code() == Some(1) && printed.contains("--force"), "{printed}");
        ensure!(node.admin().node(1).await?["state"] == "registered");

        client.create(node.url("/kept")).await?;
        client.put(node.url("/sized")).body("x".repeat(1536)).create().await?;
        let listed = node.command(&["ls", "-l"]).await?;
        let rows = Vec::from_iter(listed.lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" ")));
        ensure!(
            rows[..2] == ["OWNER SIZE NAME", "- 0 B /kept"] && rows[2].ends_with(" 1.5 KiB /sized"),
            "{listed}"
        );
        let both = json!({ "age": "10080m", "bytes": 1_u64 << 30 });
        let none = json!({ "age": null, "bytes": null });
        for (limits, kept) in [
            (&["--age", "7d"][..], json!({ "age": "10080m", "bytes": null })),
            (&["--bytes", "1GiB"], both.clone()),
            (&[], both),
            (&["--forever"], none),
        ] {
            node.command(&[&["retain", "/kept"], limits].concat()).await?;
            let now = node.admin().stream("/kept").await?["retention"].take();
            ensure!(now == kept, "after {limits:?}: {now}");
        }
        for (change, labels) in [
            (&["zone=a", "rack=1"][..], json!({ "zone": "a", "rack": "1" })),
            (&["zone=b"], json!({ "zone": "b", "rack": "1" })),
            (&["--remove", "rack"], json!({ "zone": "b" })),
        ] {
            let printed = node.command(&[&["label", "1"], change].concat()).await?;
            ensure!(printed.starts_with("node      1 (registered)\nlabels    "), "{printed}");
            let now = node.admin().node(1).await?["labels"].take();
            ensure!(now == labels, "after {change:?}: {now}");
        }

        node.command(&["policy", "activate", "native"]).await?;
        let listed = node.command(&["policy", "list"]).await?;
        ensure!(listed.lines().any(|line| line.contains("active") && line.contains("native")), "{listed}");
        let log = node.command(&["policy", "log"]).await?;
        let last = log.lines().last().context("the log is empty")?;
        ensure!(last.contains(" native ") && last.ends_with(" activated"), "{log}");
        node.command(&["policy", "activate", "least-ratio"]).await?;
        let listed = node.command(&["policy", "list"]).await?;
        ensure!(listed.lines().any(|line| line.contains("previous") && line.contains("native")), "{listed}");

        let spec = json!({ "type": "pull-wake", "pattern": "*", "wake_stream": "wake" });
        let url = node.url("/shop/__ds/subscriptions/billing");
        client.put(url).body(spec.to_string()).send().await?.expect(201)?;
        let listed = node.command(&["subscriptions"]).await?;
        ensure!(listed.contains("/shop/") && listed.contains("billing"), "{listed}");
        Ok(())
    });
}

/// Starts a `tail` that has printed the stream's content and waits for more.
async fn tail(base: &str) -> Result<Child> {
    let mut reader = headwater(&["tail", "/lines", "--offset", "-1", "--url", base]).spawn()?;
    let mut line = [0; 4];
    let output = reader.stdout.as_mut().context("no stdout")?;
    timeout(WAIT_TIMEOUT, output.read_exact(&mut line)).await.context("nothing was printed")??;
    ensure!(&line == b"one\n", "printed {line:?}");
    Ok(reader)
}

#[test]
fn append_and_tail_work_in_pipelines() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        let base = node.base();
        client.create(node.url("/lines")).await?;
        let append = ["append", "/lines", "--url", &base];
        let endless = File::open("/dev/zero")?;
        let printed = refused(headwater(&append).stdin(endless)).await?;
        ensure!(printed.contains("32 MiB"), "{printed}");

        let mut writer = headwater(&[&append[..], &["--lines"]].concat()).stdin(Stdio::piped()).spawn()?;
        let mut input = writer.stdin.take().context("no stdin")?;
        input.write_all(b"one\n").await?;
        input.flush().await?;
        let mut reader = tail(&base).await?;
        drop(reader.stdout.take());
        let ended = timeout(WAIT_TIMEOUT, reader.wait())
            .await
            .context("the command did not exit after its stdout closed")??;
        ensure!(ended.success(), "{ended}");

        let reader = tail(&base).await?;
        let pid =
            reader.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)).context("no process id")?;
        kill_process(pid, Signal::INT)?;
        let ended =
            timeout(WAIT_TIMEOUT, reader.wait_with_output()).await.context("the command did not exit")??;
        let printed = String::from_utf8_lossy(&ended.stderr);
        ensure!(
            ended.status.code() == Some(130) && printed.contains("next offset"),
            "{}: {printed}",
            ended.status
        );

        // Input from a pipe cannot be read again, so the command must retry it.
        node.restart_hard().await?;
        input.write_all(b"two\n").await?;
        drop(input);
        let ended = timeout(WAIT_TIMEOUT, writer.wait())
            .await
            .context("the command did not exit at the end of its input")??;
        ensure!(ended.success(), "{ended}");
        ensure!(client.read_all(&node.url("/lines")).await? == "one\ntwo\n");
        Ok(())
    });
}

#[test]
fn a_failed_write_to_stdout_is_an_error() {
    run(async {
        let full = File::options().write(true).open("/dev/full")?;
        let serve = ["serve", "--node-id", "1", "--data", "/d", "--store", "file:///s", "--dump-config"];
        let printed = refused(headwater(&serve).stdout(full)).await?;
        ensure!(printed.contains("stdout"), "{printed}");
        Ok(())
    });
}
