//! No ordinary signal ends a node without a log line and a drain.

use anyhow::{Context, Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, eventually, placed_stream, ports, run, test_dir};
use rustix::process::Signal;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

const DRAINED: &str = "flushing and releasing streams";

/// Runs a program on a new terminal, with our stderr. A line on stdin closes the terminal, once `dev` has printed
/// its banner there. The end of stdin sends SIGTERM.
const IN_TERMINAL: &str = "
import os, pty, signal, sys
log = os.dup(2)
pid, terminal = pty.fork()
if pid == 0:
    os.dup2(log, 2)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    os.execvp(sys.argv[1], sys.argv[1:])
shown = b''
while sys.argv[2] == 'dev' and b'Ctrl-C' not in shown:
    shown += os.read(terminal, 4096)
sys.stdin.readline()
os.close(terminal)
os.killpg(pid, signal.SIGHUP)  # As a shell does for its jobs.
sys.stdin.read()
os.kill(pid, signal.SIGTERM)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
";

/// `serve` or `dev` with one node, in a terminal.
struct Terminal {
    child: Child,
    dir: PathBuf,
    port: u16,
}

impl Terminal {
    async fn start(wrapper: Option<&str>, command: &str) -> Result<Terminal> {
        let (dir, port) = (test_dir()?, ports::reserve_with_offsets(&[100, 200]));
        let arguments = match command {
            "dev" => format!("dev --nodes 1 --port {port}"),
            _ => format!(
                "serve --node-id 1 --data data --store memory:// --listen 127.0.0.1:{port} --admin 127.0.0.1:{} \
                 --peer 127.0.0.1:{}",
                port + 100,
                port + 200
            ),
        };
        let child = Command::new("python3")
            .args(["-c", IN_TERMINAL])
            .args(wrapper)
            .arg(env!("CARGO_BIN_EXE_headwater"))
            .args(arguments.split(' '))
            .env("HEADWATER_LOG", "info,openraft=off")
            .current_dir(&dir)
            .stdin(Stdio::piped())
            .stderr(std::fs::File::create(dir.join("node.log"))?)
            .spawn()?;
        let terminal = Terminal { child, dir, port };
        eventually("the node to serve", || terminal.create("/before")).await?;
        Ok(terminal)
    }

    async fn create(&self, stream: &str) -> Result<()> {
        let url = format!("http://127.0.0.1:{}{stream}", self.port);
        Client::new().create(url).await.map(drop).with_context(|| self.log())
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("node.log")).unwrap_or_default()
    }

    async fn close(&mut self) -> Result<()> {
        Ok(self.child.stdin.as_mut().context("no stdin")?.write_all(b"\n").await?)
    }

    async fn wait_for(&self, line: &str) -> Result<()> {
        eventually(line, || async { self.log().contains(line).then_some(()).context(self.log()) }).await
    }

    async fn terminate(&mut self) -> Result<()> {
        drop(self.child.stdin.take());
        let status = tokio::time::timeout(WAIT_TIMEOUT, self.child.wait()).await??;
        ensure!(status.success() && self.log().contains(DRAINED), "{status}: {}", self.log());
        Ok(())
    }
}

#[test]
fn a_service_ignores_reload_signals_and_drains_on_the_others() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/a").await?;
        node.signal(Signal::PIPE)?;
        for (signal, name) in
            [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::USR2, "USR2"), (Signal::ALARM, "ALRM")]
        {
            node.signal(signal)?;
            let line = format!("ignoring SIG{name}");
            eventually(&line, || async { node.log().contains(&line).then_some(()).context("not logged") })
                .await?;
            cluster.client().append(node.url("/a"), "x").await?;
        }
        for (signal, name) in [(Signal::QUIT, "QUIT"), (Signal::INT, "INT"), (Signal::TERM, "TERM")] {
            if !node.is_running() {
                node.start().await?;
            }
            node.signal(signal)?;
            assert_eq!(node.wait_exit(WAIT_TIMEOUT).await?, Ended::Code(0), "SIG{name}");
            let log = node.log_since_start();
            ensure!(log.contains(&format!("received SIG{name}")) && log.contains(DRAINED), "{log}");
        }
        Ok(())
    });
}

#[test]
fn closing_the_terminal_drains_the_node() {
    run(async {
        for command in ["serve", "dev"] {
            let mut terminal = Terminal::start(None, command).await?;
            terminal.close().await?;
            terminal.wait_for("received SIGHUP").await?;
            terminal.terminate().await?;
        }
        Ok(())
    });
}

#[test]
fn a_node_under_nohup_outlives_its_terminal() {
    run(async {
        for command in ["serve", "dev"] {
            let mut terminal = Terminal::start(Some("nohup"), command).await?;
            terminal.close().await?;
            terminal.wait_for("ignoring SIGHUP").await?;
            terminal.create("/after").await?;
            terminal.terminate().await?;
        }
        Ok(())
    });
}
