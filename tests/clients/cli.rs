//! The CLI's stream commands when a node is unreachable or temporarily unavailable.

use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Node, Receiver, eventually, placed_stream, ports, run};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

fn tail(url: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(["tail", "/tail", "--url", url]).args(arguments).kill_on_drop(true);
    command
}

/// Waits until the node has a live reader.
async fn wait_for_reader(node: &Node) -> Result<()> {
    eventually("the reader", || async {
        ensure!(node.admin().metric("headwater_http_live_readers").await? >= 1.0, "no live reader");
        Ok(())
    })
    .await
}

#[test]
fn tail_reports_an_unreachable_node() {
    run(async {
        let address = format!("127.0.0.1:{}", ports::reserve());
        let unreachable = &format!("http://{address}");
        for (arguments, cause) in [(vec![], address.as_str()), (vec!["--offset", "a b"], "is not a URL")] {
            let ended = timeout(WAIT_TIMEOUT, tail(unreachable, &arguments).output())
                .await
                .context("the command did not exit")??;
            let printed = String::from_utf8_lossy(&ended.stderr);
            ensure!(!ended.status.success() && printed.contains(cause), "{}: {printed}", ended.status);
        }
        Ok(())
    });
}

/// If a failover turns into lost records, the user must learn that an operator has to act.
#[test]
fn each_new_retry_reason_is_printed() {
    run(async {
        let node = Receiver::start(json!({ "detail": "records are lost" })).await?;
        node.respond_with(502, None);
        let mut reader = tail(&node.url(), &[]).stderr(Stdio::piped()).spawn()?;
        let mut printed = BufReader::new(reader.stderr.take().context("no stderr")?).lines();
        for status in [502, 503] {
            node.respond_with(status, None);
            let line = timeout(WAIT_TIMEOUT, printed.next_line()).await.context("nothing was printed")??;
            let line = line.context("the command exited")?;
            ensure!(line.contains(&format!("records are lost ({status}, ")), "{line}");
        }
        Ok(())
    });
}

/// `tail` reconnects when its node is back, and must not skip what was appended in between.
#[test]
fn tail_misses_nothing_while_its_node_restarts() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        client.create(node.url("/tail")).await?;
        client.append(node.url("/tail"), "old").await?;
        let mut reader = tail(&node.base(), &[]).stdout(Stdio::piped()).spawn()?;
        let pid =
            reader.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)).context("no process id")?;
        wait_for_reader(node).await?;
        // Stop the reader, so that it reconnects only after the append.
        kill_process(pid, Signal::STOP)?;
        node.kill().await?;
        node.start().await?;
        client.append(node.url("/tail"), "new").await?;
        kill_process(pid, Signal::CONT)?;
        let mut read = [0; 3];
        let mut stdout = reader.stdout.take().context("no stdout")?;
        timeout(WAIT_TIMEOUT, stdout.read_exact(&mut read)).await.context("nothing was printed")??;
        ensure!(&read == b"new", "printed {read:?}");
        Ok(())
    });
}

/// A read can be sent again, and so can a line, which has a sequence number.
#[test]
fn tail_and_append_survive_failover_when_forwarded() {
    run(async {
        let cluster = headwater_harness::cluster!().arg("--routing", "forward").start().await?;
        let owner = cluster.node(placed_stream(&cluster, cluster.node(1), "/tail").await?);
        let relay = cluster.other_than(owner.id())?;
        let mut reader = tail(&relay.base(), &[]).stdout(Stdio::piped()).spawn()?;
        let mut stdout = reader.stdout.take().context("no stdout")?;
        let mut read = [0; 4];
        wait_for_reader(owner).await?;
        let mut writer = Command::new(env!("CARGO_BIN_EXE_headwater"));
        writer.args(["append", "/tail", "--lines", "--url", &relay.base()]).kill_on_drop(true);
        let mut writer = writer.stdin(Stdio::piped()).spawn()?;
        let mut input = writer.stdin.take().context("no stdin")?;
        input.write_all(b"one\n").await?;
        timeout(WAIT_TIMEOUT, stdout.read_exact(&mut read)).await.context("nothing was printed")??;
        ensure!(&read == b"one\n", "printed {read:?}");

        // Both have a request in flight when the owner dies.
        wait_for_reader(owner).await?;
        owner.pause()?;
        let forwarded = async || relay.admin().metric("headwater_http_forwards_total").await;
        let before = forwarded().await?;
        input.write_all(b"two\n").await?;
        eventually("the line to be forwarded", || async {
            ensure!(forwarded().await? > before, "not forwarded");
            Ok(())
        })
        .await?;
        owner.kill().await?;
        drop(input);
        let ended = timeout(WAIT_TIMEOUT, writer.wait())
            .await
            .context("the command did not exit at the end of its input")??;
        ensure!(ended.success(), "{ended}");
        timeout(WAIT_TIMEOUT, stdout.read_exact(&mut read)).await.context("nothing more was printed")??;
        ensure!(&read == b"two\n", "printed {read:?}");
        let whole = cluster.client().read_all(&relay.url("/tail")).await?;
        ensure!(whole == "first of /tail\none\ntwo\n", "{whole:?}");
        Ok(())
    });
}
