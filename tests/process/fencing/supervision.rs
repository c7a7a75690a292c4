//! A node keeps working when stderr fails, and exits when a critical task does.

use anyhow::{Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::{Node, placed_stream, run};
use std::io;
use tokio::process::Command;

async fn dropped_lines(node: &Node) -> Result<f64> {
    node.admin().metric("headwater_log_dropped_lines_total").await
}

/// The first append is redirected to the dead owner, so this also needs the command to retry.
#[test]
fn failover_and_commands_work_with_a_closed_stderr() {
    run(async {
        let cluster = headwater_harness::cluster!().prepare().await?;
        let (_, closed) = io::pipe()?;
        for node in cluster.nodes() {
            node.spawn_with_stderr(Some(closed.try_clone()?.into()))?;
        }
        cluster.start_all().await?;
        cluster.formed().await?;
        let owner = placed_stream(&cluster, cluster.node(1), "/a").await?;
        let survivor = cluster.other_than(owner)?;
        survivor.command(&["policy", "activate", "native"]).await?;
        cluster.node(owner).kill().await?;

        let mut append = Command::new(env!("CARGO_BIN_EXE_headwater"));
        append.args(["append", &survivor.url("/a"), "second", "--content-type", "application/octet-stream"]);
        let status = append.stderr(closed).kill_on_drop(true).status().await?;
        ensure!(status.success(), "{status}");
        assert_eq!(cluster.client().read_all(&survivor.url("/a")).await?, "first of /a\nsecond");
        ensure!(dropped_lines(survivor).await? > 0.0);
        Ok(())
    });
}

#[test]
fn a_blocked_stderr_does_not_stall_a_node() {
    run(async {
        let builder = headwater_harness::cluster!().nodes(1).env("HEADWATER_LOG", "headwater_node=debug");
        let cluster = builder.prepare().await?;
        let (node, (_unread, stderr)) = (cluster.node(1), io::pipe()?);
        node.spawn_with_stderr(Some(stderr.into()))?;
        node.wait_ready().await?;
        // Each request logs its target.
        let url = node.url(&format!("/missing?padding={}", "x".repeat(30_000)));
        for _ in 0..80 {
            cluster.client().get(&url).send().await?.expect(404)?;
        }
        ensure!(dropped_lines(node).await? > 0.0);
        placed_stream(&cluster, node, "/a").await?;
        assert_eq!(node.terminate().await?, Ended::Code(0));
        Ok(())
    });
}

#[test]
fn a_panic_in_a_critical_task_exits_the_node() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).prepare().await?;
        let node = cluster.node(1);
        // The last two tasks run only with a WAL store.
        let wal_store = format!("--wal-store=file://{}/wal", cluster.dir().display());
        node.configure(|settings| settings.args.push(wal_store));
        for task in ["liveness", "archiver", "control", "recent-segments", "wal-position"] {
            let fault = format!("task.{task}=error");
            node.configure(|settings| drop(settings.env.insert("HEADWATER_FAULTS".into(), fault)));
            node.spawn()?;
            assert_eq!(node.wait_exit(headwater_harness::REQUEST_TIMEOUT).await?, Ended::Code(1), "{task}");
            let log = node.log_since_start();
            ensure!(log.contains(&format!("critical task `{task}` panicked")), "{log}");
            ensure!(log.contains(&format!("fail point task.{task}")), "no panic message: {log}");
        }
        Ok(())
    });
}
