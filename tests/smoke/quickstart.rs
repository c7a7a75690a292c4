//! The README's quick start: `headwater dev`, the stream commands and a clean shutdown.

use crate::cores::run;
use anyhow::{Context, Result, ensure};
use headwater_harness::dev::{Dev, directory, reserve_ports};
use headwater_harness::tools::release_binary;
use headwater_harness::{Client, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

fn binary() -> PathBuf {
    release_binary().unwrap_or_else(|| env!("CARGO_BIN_EXE_headwater").into())
}

/// Runs a command against the cluster and returns its stdout.
fn headwater(dev: &Dev, arguments: &[&str], input: Option<&str>) -> Result<String> {
    let mut child = Command::new(binary())
        .args(arguments)
        .env("HEADWATER_URL", dev.url(1, ""))
        .env("HEADWATER_ADMIN_URL", format!("http://127.0.0.1:{}", dev.port + 100))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.unwrap_or_default().as_bytes())?;
    }
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "headwater {arguments:?}: {}\n{text}\n{errors}", output.status);
    Ok(text)
}

async fn all_ready(dev: &Dev) -> Result<()> {
    let client = Client::new();
    eventually("three nodes", || async {
        for node in 0..3 {
            let url = format!("http://127.0.0.1:{}/ready", dev.port + 100 + node);
            client.get(url).send().await.and_then(|a| a.expect(200)).with_context(|| dev.printed())?;
        }
        Ok(())
    })
    .await
}

/// An orphan that has exited remains as a zombie if the container's first process does not reap it.
fn is_running(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status"))
        .is_ok_and(|status| !(status.contains("State:\tZ") && status.contains("Threads:\t1\n")))
}

#[test]
fn dev_serves_and_exits_cleanly() {
    run(async {
        let directory = directory("dev");
        let mut dev = Dev::start(&binary(), &directory, reserve_ports(), &[])?;
        all_ready(&dev).await?;
        eventually("the three URLs", || async {
            let printed = dev.printed();
            for node in 1..=3 {
                ensure!(printed.contains(&dev.url(node, "")), "node {node}'s URL is not in: {printed}");
            }
            let is_debug_build = release_binary().is_none() && cfg!(debug_assertions);
            ensure!(!is_debug_build || printed.contains("cargo build --release"), "{printed}");
            Ok(())
        })
        .await?;

        let secret = fs::metadata(directory.join("dev/secret"))?.permissions().mode();
        ensure!(secret & 0o777 == 0o600, "others can read the cluster's secret: {secret:o}");

        headwater(&dev, &["create", "/greetings"], None)?;
        headwater(&dev, &["append", "/greetings"], Some("hello\n"))?;
        let read = headwater(&dev, &["read", "/greetings"], None)?;
        ensure!(read.contains("hello"), "the client reads {read:?}");
        let client = Client::new();
        let listed = client.get(dev.url(1, "/__ds/streams")).send().await?.expect(200)?.json()?;
        ensure!(listed["streams"][0]["name"] == "/greetings", "{listed}");
        for node in 1..=3 {
            let read = client.read_all(&dev.url(node, "/greetings")).await?;
            ensure!(read.starts_with(b"hello"), "node {node} returns {read:?}");
        }
        ensure!(headwater(&dev, &["ls"], None)?.contains("/greetings"));
        ensure!(headwater(&dev, &["stream", "/greetings"], None)?.contains("/greetings"));
        headwater(&dev, &["head", "/greetings"], None)?;
        let nodes = headwater(&dev, &["nodes"], None)?;
        let printed = String::from_utf8(Command::new(binary()).arg("-V").output()?.stdout)?;
        let version = printed.trim_end().strip_prefix("headwater").context("no version")?;
        ensure!(nodes.lines().filter(|row| row.ends_with(version)).count() >= 2, "{printed}{nodes}");
        let status = headwater(&dev, &["cluster"], None)?;
        ensure!(status.contains(" released)"), "{status}");
        // These need the policies and the SDK that the binary embeds.
        headwater(&dev, &["policy", "push", "builtin:highest-id", "--name", "highest-id"], None)?;
        headwater(&dev, &["policy", "activate", "highest-id"], None)?;
        headwater(&dev, &["create", "/swapped"], None)?;
        headwater(&dev, &["append", "/swapped"], Some("hello\n"))?;
        let explained = headwater(&dev, &["explain", "/swapped"], None)?;
        ensure!(explained.contains("highest-id"), "{explained}");
        headwater(
            &dev,
            &["policy", "new", "mine", "--dir", &directory.join("mine").to_string_lossy()],
            None,
        )?;
        ensure!(directory.join("mine/sdk/src/bindings/policy.rs").is_file());
        let has_fail_points = cfg!(any(debug_assertions, feature = "faults")) && release_binary().is_none();
        let fail_points = client.get(format!("http://127.0.0.1:{}/admin/faults", dev.port + 100));
        fail_points.send().await?.expect(if has_fail_points { 200 } else { 404 })?;

        dev.interrupt()?;
        let code = dev.ended().await?;
        ensure!(code == Some(0), "dev ended with {code:?}");
        let printed = dev.printed();
        let dir = directory.join("dev");
        ensure!(printed.contains(&dir.display().to_string()), "the directory is not named: {printed}");
        for node in 0..3 {
            let address = format!("127.0.0.1:{}", dev.port + node);
            ensure!(std::net::TcpStream::connect(&address).is_err(), "{address} is still served");
        }

        // A restart reuses the data.
        let port = dev.port;
        drop(dev);
        let dev = Dev::start(&binary(), &directory, port, &[])?;
        all_ready(&dev).await?;
        let read = headwater(&dev, &["read", "/greetings"], None)?;
        ensure!(read.contains("hello"), "after a restart the client reads {read:?}");
        drop(dev);
        let fewer = Command::new(binary())
            .args(["dev", "--nodes", "1", "--port"])
            .arg(port.to_string())
            .arg("--dir")
            .arg(&dir)
            .output()?;
        let printed = String::from_utf8_lossy(&fewer.stderr);
        ensure!(
            !fewer.status.success() && printed.contains("--nodes 3"),
            "one node of three was accepted: {printed}"
        );
        fs::remove_dir_all(&directory)?;
        Ok(())
    });
}

#[test]
fn dev_kills_and_restarts_a_node() {
    run(async {
        let directory = directory("restart");
        let dir = directory.join("dev").display().to_string();
        let mut dev = Dev::start(&binary(), &directory, reserve_ports(), &["--nodes", "1"])?;
        dev.banner().await?;
        let control =
            |dev: &Dev, verb: &str, id: &str| headwater(dev, &["dev", verb, id, "--dir", &dir], None);
        headwater(&dev, &["create", "/kept"], None)?;
        headwater(&dev, &["append", "/kept"], Some("hello\n"))?;

        ensure!(control(&dev, "kill", "2").is_err_and(|error| error.to_string().contains("no such node")));
        ensure!(control(&dev, "kill", "1")?.contains("was killed"));
        ensure!(std::net::TcpStream::connect(("127.0.0.1", dev.port)).is_err(), "the node still runs");
        ensure!(control(&dev, "kill", "1")?.contains("already down"));
        ensure!(control(&dev, "restart", "1")?.contains("is ready"));
        let restarted = control(&dev, "restart", "1")?;
        ensure!(headwater(&dev, &["read", "/kept"], None)?.contains("hello"));

        // Any other exit of the last node ends `dev`.
        let pid = restarted.rsplit_once("pid ").context("no process id")?.1.trim_end_matches([')', '\n']);
        kill_process(Pid::from_raw(pid.parse()?).context("invalid process id")?, Signal::KILL)?;
        ensure!(
            dev.ended().await? == Some(1) && dev.printed().contains("node 1 exited"),
            "{}",
            dev.printed()
        );
        ensure!(
            control(&dev, "restart", "1")
                .is_err_and(|error| error.to_string().contains("no running cluster"))
        );
        drop(dev);
        Ok(fs::remove_dir_all(directory)?)
    });
}

#[test]
fn dev_reports_a_port_in_use() {
    run(async {
        let directory = directory("taken");
        let base = reserve_ports();
        let _taken = std::net::TcpListener::bind(("127.0.0.1", base + 1))?;
        let mut dev = Dev::start(&binary(), &directory, base, &[])?;
        let code = dev.ended().await?;
        ensure!(code == Some(1), "dev ended with {code:?}: {}", dev.printed());
        ensure!(dev.printed().contains(&(base + 1).to_string()), "the port is not named: {}", dev.printed());
        drop(dev);
        fs::remove_dir_all(&directory)?;
        Ok(())
    });
}

#[test]
fn nodes_exit_when_dev_is_killed() {
    run(async {
        let directory = directory("orphans");
        let mut dev = Dev::start(&binary(), &directory, reserve_ports(), &[])?;
        let banner = dev.banner().await?;
        let pids: Vec<_> = banner.lines().filter_map(|line| Some(line.split_once("    pid ")?.1)).collect();
        ensure!(pids.len() == 3 && pids.iter().all(|pid| is_running(pid)), "{banner}");
        dev.child.kill()?;
        dev.ended().await?;
        // A node closes its ports before it has finished writing to the directory.
        eventually("the nodes to exit", || async {
            for pid in &pids {
                ensure!(!is_running(pid), "process {pid} still runs");
            }
            Ok(())
        })
        .await?;
        drop(dev);
        fs::remove_dir_all(&directory)?;
        Ok(())
    });
}

#[test]
fn dev_demo_labels_nodes_and_keeps_appending() {
    run(async {
        let directory = directory("demo");
        let mut dev = Dev::start(&binary(), &directory, reserve_ports(), &["--demo"])?;
        let (banner, client) = (dev.banner().await?, Client::new());
        let url =
            banner.lines().find_map(|line| line.strip_prefix("dashboard ")).context("no dashboard URL")?;
        let page = client.get(url).send().await?.expect(200)?;
        ensure!(
            page.header("content-security-policy").is_some_and(|it| it.starts_with("default-src 'none'"))
        );
        let nodes = headwater(&dev, &["nodes"], None)?;
        ensure!(["zone=a", "zone=b", "zone=c", "disk=nvme"].iter().all(|it| nodes.contains(it)), "{nodes}");
        let streams = headwater(&dev, &["ls"], None)?;
        ensure!(["/acme/", "/globex/", "/initech/"].iter().all(|it| streams.contains(it)), "{streams}");
        eventually("more messages", || async {
            let messages = client.get(dev.url(1, "/globex/sensor-01")).follow().await?.json()?;
            ensure!(messages[2]["value"].is_u64(), "{messages}");
            Ok(())
        })
        .await?;
        dev.interrupt()?;
        ensure!(dev.ended().await? == Some(0) && dev.printed().contains(" --demo`"), "{}", dev.printed());

        let dev = Dev::start(&binary(), &directory, dev.port, &["--demo"])?;
        eventually("an even placement", || async {
            let nodes = client.get(format!("{url}admin/nodes")).send().await?.json()?;
            ensure!(
                dev.printed().contains("Ctrl-C") && (0..3).all(|at| nodes[at]["opened"] == 20),
                "{nodes}"
            );
            Ok(())
        })
        .await?;
        drop(dev);
        Ok(fs::remove_dir_all(directory)?)
    });
}
