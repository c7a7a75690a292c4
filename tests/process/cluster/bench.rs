//! `headwater bench` and its subcommands: their output, exit codes and cleanup.

use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{ports, run};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::net::TcpStream;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

#[test]
fn bench_leaves_no_streams_when_it_finishes_or_is_interrupted() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        let bench = |flags: &str| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
            command.args(["bench", "--connections=2", "--streams=3", "--url", &node.base()]);
            command.args(flags.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
            command.kill_on_drop(true).spawn()
        };
        let streams = async || {
            let output = node.try_command(&["ls"]).await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stdout)?.matches("/bench-").count())
        };

        let output = timeout(WAIT_TIMEOUT, bench("--duration=200ms --register=2 --json")?.wait_with_output())
            .await??;
        ensure!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let rows = report["rows"].as_array().context("no rows")?;
        ensure!(rows.len() == 6 && rows.iter().all(|row| row["errors"] == 0), "{report}");
        ensure!(report["ratios"]["append rate / bare HTTP rate"].is_f64(), "{report}");
        ensure!(streams().await? == 0);

        let mut child = bench("--duration=1h --rate=10")?;
        let mut lines = BufReader::new(child.stderr.take().context("no stderr")?).lines();
        while !timeout(WAIT_TIMEOUT, lines.next_line()).await??.context("no progress")?.contains("of 3600 s")
        {
        }
        ensure!(streams().await? == 3);
        let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("no process")?;
        kill_process(pid, Signal::INT)?;
        ensure!(timeout(WAIT_TIMEOUT, child.wait()).await??.code() == Some(130));
        ensure!(streams().await? == 0);
        Ok(())
    });
}

#[test]
fn bench_counts_each_append_of_a_batch() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
        command.args("bench --batch=4 --streams=4 --connections=2 --duration=200ms --no-baseline".split(' '));
        let output = command.args(["--json", "--url", &format!("{}/t", node.base())]).output().await?;
        ensure!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout)?;
        // Each stream gets one more append when it is set up.
        let stored = node.admin().metric("headwater_stream_appends_total").await? - 4.0;
        ensure!(
            report["rows"][0]["errors"] == 0 && report["rows"][0]["count"] == stored,
            "{stored}: {report}"
        );
        Ok(())
    });
}

/// Runs a subcommand that starts nodes on the client ports at these `offsets`, and returns its report.
async fn report_of(args: &str, offsets: impl IntoIterator<Item = u16>) -> Result<Value> {
    let offsets: Vec<u16> =
        offsets.into_iter().flat_map(|client| [client, client + 100, client + 200]).collect();
    let (port, dir) = (ports::reserve_with_offsets(&offsets[1..]), tempfile::tempdir()?);
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command
        .arg("bench")
        .args(args.split(' '))
        .args(["--json", "--port", &port.to_string(), "--dir"])
        .arg(dir.path());
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    for offset in offsets {
        ensure!(TcpStream::connect(("127.0.0.1", port + offset)).is_err(), "a node is still running");
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Checks that the report has `count` rows, each with a positive `key`.
fn expect_rows(report: &Value, count: usize, key: &str) -> Result<()> {
    let rows = report["rows"].as_array().context("no rows")?;
    ensure!(rows.len() == count && rows.iter().all(|row| row[key].as_f64() > Some(0.0)), "{report}");
    Ok(())
}

#[test]
fn failover_reports_the_downtime() {
    run(async { expect_rows(&report_of("failover --kills=1 --evict-after=5s", 0..3).await?, 2, "median_s") });
}

#[test]
fn readers_reports_memory_and_delivery_time() {
    run(async {
        let report = report_of("readers --readers=20 --streams=2", [0]).await?;
        let is_positive = |key: &str| report[key].as_f64() > Some(0.0);
        ensure!(is_positive("bytes_with_readers") && is_positive("append_heard_by_all_s"), "{report}");
        Ok(())
    });
}

#[test]
fn restore_reports_each_step() {
    run(async { expect_rows(&report_of("restore --streams=10", [0]).await?, 4, "seconds") });
}
