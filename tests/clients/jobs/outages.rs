//! A command under `run` outlives the failures of its log.

use super::{Process, expect_log, headwater, one_node};
use anyhow::{Context, ensure};
use headwater_harness::{eventually, run};
use rustix::process::{Signal, kill_process};
use std::fmt::Write;

#[test]
fn a_million_lines_are_exact_through_a_kill_of_the_owner() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let script = "seq 500000; read line; seq 500001 1000000";
        let fallback = cluster.node(2).base();
        let mut job =
            Process::start(&cluster, &format!("run /log --fallback-url {fallback} -- sh -c '{script}'"))?;
        job.prints("\n500000\n").await?;
        let owner = cluster.node(cluster.agreed_owner("/log").await?);
        // The pause makes sure that the owner dies with an append in flight.
        owner.pause()?;
        job.write("\n").await?;
        job.prints("\n600000\n").await?;
        owner.kill().await?;
        job.exits(0).await?;
        let mut expected = String::new();
        for number in 1..=1_000_000 {
            writeln!(expected, "{number}")?;
        }
        ensure!(job.stdout() == expected, "stdout differs");
        expect_log(&cluster, "/log", expected, "completed").await
    });
}

#[test]
fn output_beyond_the_buffer_leaves_a_marked_gap() {
    const BYTES: usize = 12_000_000;
    run(async {
        let cluster = one_node().await?;
        let script = format!("echo ready; read line; head -c {BYTES} /dev/zero; echo printed; cat");
        let mut job = Process::start(&cluster, &format!("run /log --outage-timeout 3s -- sh -c '{script}'"))?;
        job.prints("ready\n").await?;
        cluster.node(1).kill().await?;
        job.write("\n").await?;
        job.prints("the buffer is full").await?;
        job.prints("printed\n").await?;
        cluster.node(1).start().await?;
        let url = cluster.url(1, "/log");
        eventually("the buffer to be stored", || async {
            ensure!(cluster.client().read_all(&url).await?.len() > 7 << 20, "the log is short");
            Ok(())
        })
        .await?;
        job.write("last\n").await?;
        drop(job.child.stdin.take());
        job.exits(0).await?;

        let log = String::from_utf8(cluster.client().read_all(&url).await?.to_vec())?;
        ensure!(log.ends_with("\nlast\n"), "the log did not resume");
        let (stored, dropped) = count_bytes(&log)?;
        assert_eq!(stored + dropped, job.stdout().len());
        job.prints(&format!("the log is incomplete: {dropped} bytes")).await
    });
}

/// The bytes of output that a log holds, and those that its markers report as dropped.
fn count_bytes(log: &str) -> anyhow::Result<(usize, usize)> {
    let mut parts = log.split("\n[headwater: ");
    let mut stored = parts.next().unwrap_or_default().len();
    let mut dropped = 0;
    for part in parts {
        let (count, output) =
            part.split_once(" bytes of output were dropped during an outage]\n").context("invalid marker")?;
        dropped += count.parse::<usize>()?;
        stored += output.len();
    }
    Ok((stored, dropped))
}

#[test]
fn a_lost_log_is_reported_and_the_command_continues() {
    run(async {
        let cluster = one_node().await?;
        let start = async |arguments: &str| {
            let script = "echo ready; read line; echo finished; exit 7";
            let job = Process::start(&cluster, &format!("run {arguments} -- sh -c '{script}'"))?;
            job.prints("ready\n").await?;
            anyhow::Ok(job)
        };
        let deleted = start("/deleted").await?;
        headwater(&cluster, "delete /deleted", 0).await?;
        deleted.prints("continues without its log").await?;

        let abandoned = start("/abandoned --close-after 3").await?;
        kill_process(abandoned.pid, Signal::STOP)?;
        headwater(&cluster, "tail /abandoned --exit-status", 5).await?;
        kill_process(abandoned.pid, Signal::CONT)?;
        abandoned.prints("continues without its log").await?;

        let unreachable = start("/unreachable --outage-timeout 1s").await?;
        cluster.node(1).kill().await?;

        for mut job in [deleted, abandoned, unreachable] {
            job.write("\n").await?;
            job.exits(7).await?;
            assert_eq!(job.stdout(), "ready\nfinished\n");
            job.prints("the log is incomplete").await?;
        }
        Ok(())
    });
}

#[test]
fn a_job_outlives_the_stream_that_has_replaced_its_log() {
    run(async {
        let cluster = one_node().await?;
        let script = "echo ready; read line; echo more; read line; sleep 3; exit 7";
        let mut job = Process::start(&cluster, &format!("run /job -- sh -c '{script}'"))?;
        expect_log(&cluster, "/job", "ready\n", "open").await?;

        // No renewal may find the name free.
        kill_process(job.pid, Signal::STOP)?;
        headwater(&cluster, "delete /job", 0).await?;
        headwater(&cluster, "create /job --content-type text/plain", 0).await?;
        kill_process(job.pid, Signal::CONT)?;
        job.write("\n").await?;
        job.prints("continues without its log").await?;

        headwater(&cluster, "close /job", 0).await?;
        job.write("\n").await?;
        job.exits(7).await
    });
}

#[test]
fn a_writer_that_ends_leaves_the_successor_of_its_stream_alone() {
    run(async {
        let cluster = one_node().await?;
        let job = Process::start(&cluster, "run /job -- sh -c 'read line; echo $line; read line; exit 7'")?;
        headwater(&cluster, "create /lines --content-type text/plain", 0).await?;
        let lines = Process::start(&cluster, "append /lines --lines --close")?;

        for (name, mut writer, status) in [("/job", job, 7), ("/lines", lines, 1)] {
            writer.write("old\n").await?;
            expect_log(&cluster, name, "old\n", "open").await?;

            // No renewal may find the name free.
            kill_process(writer.pid, Signal::STOP)?;
            headwater(&cluster, &format!("delete {name}"), 0).await?;
            headwater(&cluster, &format!("create {name} --content-type text/plain"), 0).await?;
            writer.child.stdin = None;
            kill_process(writer.pid, Signal::CONT)?;

            writer.exits(status).await?;
            writer.prints("another has its name").await?;
            expect_log(&cluster, name, "", "open").await?;
        }
        Ok(())
    });
}
