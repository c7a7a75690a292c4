//! One node: a `headwater serve` process with its ports, data directory and log. It can be killed, paused,
//! stopped, wiped and restarted, and it dies with the test process.

use crate::admin::Admin;
use crate::http::Client;
use crate::proxy::Sources;
use crate::wait::{self, wait_until};
use crate::watchdog::Watchdog;
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, getrlimit, kill_process, prlimit, waitid,
};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Long, because a command may wait for many streams to move.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs a program with a pseudoterminal as stdin, on which the first argument has been typed.
pub const ON_TERMINAL: &str = "
import os, sys
keyboard, terminal = os.openpty()
os.write(keyboard, sys.argv[1].encode())
os.set_inheritable(keyboard, True)
os.dup2(terminal, 0)
os.execv(sys.argv[2], sys.argv[2:])
";

/// A node's startup settings. Change them between starts with [`Node::configure`].
#[derive(Clone, Debug)]
pub struct Settings {
    /// The node id.
    pub id: u64,
    /// The binary that serves, if not the cluster's. Commands always use the cluster's.
    pub binary: Option<PathBuf>,
    /// Port of the client listener.
    pub port: u16,
    /// Port of the admin listener.
    pub admin_port: u16,
    /// Port of the peer listener.
    pub peer_port: u16,
    /// The advertised peer address, if it differs from the listener's.
    pub advertise_peer: Option<String>,
    /// The data directory.
    pub data: PathBuf,
    /// The store's URL.
    pub store: String,
    /// The peer addresses for `--join`.
    pub join: Vec<String>,
    /// `--slots`, when given.
    pub slots: Option<u32>,
    /// Additional flags.
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: BTreeMap<String, String>,
}

struct Running {
    child: Child,
    _watchdog: Watchdog,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// With this exit code.
    Code(i32),
    /// By this signal.
    Signal(i32),
}

/// A node of a cluster under test.
pub struct Node {
    binary: PathBuf,
    log: PathBuf,
    secret: PathBuf,
    ca_file: PathBuf,
    settings: Mutex<Settings>,
    running: Mutex<Option<Running>>,
    client: Client,
    sources: Sources,
    id: u64,
}

/// Locks a mutex and ignores poisoning by a test that panicked.
pub(crate) fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Node {
    pub(crate) fn new(
        binary: PathBuf,
        dir: &Path,
        secret: PathBuf,
        settings: Settings,
        client: Client,
        sources: Sources,
    ) -> Node {
        let id = settings.id;
        let name = settings.data.file_name().map_or_else(|| id.to_string(), |n| n.to_string_lossy().into());
        let log = dir.join(format!("{name}.log"));
        Node {
            binary,
            log,
            secret,
            ca_file: crate::tls::ca_file(dir),
            settings: Mutex::new(settings),
            running: Mutex::new(None),
            client,
            sources,
            id,
        }
    }

    /// The node id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The settings for the next start.
    pub fn settings(&self) -> Settings {
        held(&self.settings).clone()
    }

    /// Changes the settings for the next start.
    pub fn configure(&self, change: impl FnOnce(&mut Settings)) {
        change(&mut held(&self.settings));
    }

    /// The base URL for clients.
    pub fn base(&self) -> String {
        let settings = held(&self.settings);
        settings.base(settings.port)
    }

    /// The URL of a stream at this node.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base())
    }

    /// A client for the node's admin listener, with the token that the node has generated, if any.
    pub fn admin(&self) -> Admin {
        let settings = held(&self.settings);
        let generated = fs::read_to_string(settings.data.join("admin-token")).ok();
        let with_token = generated.and_then(|token| self.client.clone().with_token(&token).ok());
        Admin::new(with_token.unwrap_or_else(|| self.client.clone()), settings.base(settings.admin_port))
    }

    /// Runs a `headwater` command against the node's admin listener and waits for it to exit.
    pub async fn try_command(&self, args: &[&str]) -> Result<Output> {
        let mut command = tokio::process::Command::new(&self.binary);
        command.args(args).args(["--admin", self.admin().base()]).kill_on_drop(true);
        command.env("HEADWATER_DATA", self.settings().data);
        command.envs(self.ca_file.exists().then_some(("SSL_CERT_FILE", &self.ca_file)));
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
        Ok(output.with_context(|| format!("{args:?} timed out after {COMMAND_TIMEOUT:?}"))??)
    }

    /// Runs `headwater restore` into its data directory. Any `input` is typed on a terminal.
    pub async fn restore(&self, args: &[&str], input: &str) -> Result<Output> {
        let settings = self.settings();
        let mut command = tokio::process::Command::new(&self.binary);
        if !input.is_empty() {
            command = tokio::process::Command::new("python3");
            command.args(["-c", ON_TERMINAL, input]).arg(&self.binary);
        }
        command
            .args(["restore", "--store", &settings.store, "--node-id", &settings.id.to_string()])
            .arg("--data")
            .arg(&settings.data)
            .arg("--cluster-secret-file")
            .arg(&self.secret)
            .args(args)
            .envs(&settings.env)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(command.output().await?)
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub async fn command(&self, args: &[&str]) -> Result<String> {
        let output = self.try_command(args).await?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{args:?}: {} {printed}", output.status);
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The advertised address of the peer listener.
    pub fn peer_url(&self) -> String {
        let settings = held(&self.settings);
        settings.advertise_peer.clone().unwrap_or_else(|| format!("http://127.0.0.1:{}", settings.peer_port))
    }

    /// The node's whole log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Whether a process was started and has not been seen to exit.
    pub fn is_running(&self) -> bool {
        held(&self.running).is_some()
    }

    /// Starts the process and waits until it is ready.
    pub async fn start(&self) -> Result<()> {
        self.spawn()?;
        self.wait_ready().await
    }

    /// Starts the process.
    pub fn spawn(&self) -> Result<()> {
        self.spawn_with_stderr(None)
    }

    /// Starts the process. Its stderr defaults to the log file.
    pub fn spawn_with_stderr(&self, stderr: Option<Stdio>) -> Result<()> {
        let mut running = held(&self.running);
        ensure!(running.is_none(), "node {} is already running", self.id);
        let settings = held(&self.settings).clone();
        let mut log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        writeln!(log, "--- start")?;
        let binary = settings.binary.as_ref().unwrap_or(&self.binary);
        let mut command = Command::new(binary);
        command
            .arg("serve")
            .args(["--node-id", &settings.id.to_string()])
            .arg("--data")
            .arg(&settings.data)
            .args(["--store", &settings.store])
            .args(["--listen", &format!("127.0.0.1:{}", settings.port)])
            .args(["--admin", &format!("127.0.0.1:{}", settings.admin_port)])
            .args(["--peer", &format!("127.0.0.1:{}", settings.peer_port)])
            .arg("--cluster-secret-file")
            .arg(&self.secret)
            .args(settings.join.iter().flat_map(|url| ["--join", url]))
            .args(settings.advertise_peer.iter().flat_map(|url| ["--advertise-peer", url]))
            .args(settings.slots.iter().flat_map(|slots| ["--slots".to_owned(), slots.to_string()]))
            .args(&settings.args)
            .env("RUST_BACKTRACE", "1")
            // Tests send any `Host` and `Origin`.
            .env("HEADWATER_AUTH", "none")
            .envs(&settings.env)
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(stderr.unwrap_or_else(|| log.into()));
        let child = command.spawn().with_context(|| format!("start {}", binary.display()))?;
        self.sources.add(child.id(), self.id);
        *running = Some(Running { _watchdog: Watchdog::start(&child)?, child });
        Ok(())
    }

    /// Waits until the node is ready and can be assigned streams. Fails at once if the process exits.
    pub async fn wait_ready(&self) -> Result<()> {
        let what = format!("node {} to be ready", self.id);
        let mut ended = None;
        let ready = wait_until(&what, wait::WAIT_TIMEOUT, || {
            ended = ended.or_else(|| self.poll_exit());
            let (admin, id) = (self.admin(), self.id);
            async move {
                match ended {
                    Some(_) => Ok(()),
                    None => {
                        admin.ready().await?;
                        // No stream is placed on a node before its first load report, which may come a moment later.
                        let info = admin.node(id).await?;
                        ensure!(!info["load"].is_null(), "no load report yet: {info}");
                        Ok(())
                    }
                }
            }
        });
        ready.await?;
        match ended {
            Some(how) => bail!("node {} exited during startup: {how:?}\n{}", self.id, self.last_lines(20)),
            None => Ok(()),
        }
    }

    /// The last lines of its log.
    pub fn last_lines(&self, count: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// The log since its last start.
    pub fn log_since_start(&self) -> String {
        let log = self.log();
        log.rsplit("--- start\n").next().unwrap_or_default().to_owned()
    }

    fn pid(&self) -> Result<Pid> {
        let running = held(&self.running);
        let running = running.as_ref().with_context(|| format!("node {} is not running", self.id))?;
        i32::try_from(running.child.id()).ok().and_then(Pid::from_raw).context("no process id")
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(self.pid()?, signal)?)
    }

    /// `kill -9`, without waiting.
    pub fn send_kill(&self) -> Result<()> {
        self.signal(Signal::KILL)
    }

    /// `kill -9`, and waits until the process is gone.
    pub async fn kill(&self) -> Result<()> {
        self.send_kill()?;
        self.wait_exit(wait::WAIT_TIMEOUT).await.map(|_| ())
    }

    /// `SIGSTOP`, and waits until every thread has stopped. On a busy machine some keep running for a moment.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)?;
        let (pid, start_time) = (self.pid()?, Instant::now());
        // `NOWAIT` leaves the state waitable, so that pausing twice works.
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while waitid(WaitId::Pid(pid), options)?.is_none() {
            ensure!(start_time.elapsed() < wait::WAIT_TIMEOUT, "node {} does not stop", self.id);
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// `SIGCONT`.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// `SIGTERM`, and waits for the exit code.
    pub async fn terminate(&self) -> Result<Ended> {
        self.signal(Signal::TERM)?;
        self.wait_exit(wait::WAIT_TIMEOUT).await
    }

    /// Kills the node and restarts it with the same data, without waiting until it is ready.
    pub async fn restart_hard(&self) -> Result<()> {
        self.kill().await?;
        self.spawn()
    }

    /// Limits the number of open files, without closing any. Returns the previous limit.
    pub fn limit_files(&self, limit: u64) -> Result<u64> {
        let pid = self.pid()?;
        // The node inherited its hard limit from this process.
        let new = Rlimit { current: Some(limit), maximum: getrlimit(Resource::Nofile).maximum };
        Ok(prlimit(Some(pid), Resource::Nofile, new)?.current.unwrap_or(u64::MAX))
    }

    /// How many files the process has open.
    pub fn open_files(&self) -> Result<u64> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.pid()?.as_raw_nonzero()))?.count() as u64)
    }

    /// The user and system CPU time of the process.
    pub fn cpu_time(&self) -> Result<Duration> {
        /// The unit of times in /proc (`USER_HZ`).
        const TICK: Duration = Duration::from_millis(10);
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid()?.as_raw_nonzero()))?;

        // The parenthesized command name can contain spaces.
        let (_, fields) = stat.rsplit_once(')').context("cannot parse /proc/PID/stat")?;
        let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u32>);
        Ok(TICK * ticks.sum::<Result<u32, _>>()?)
    }

    /// How the process exited, or `None` if it has not.
    pub fn poll_exit(&self) -> Option<Ended> {
        let mut running = held(&self.running);
        let status = running.as_mut()?.child.try_wait().ok()??;
        if let Some(ended) = running.take() {
            self.sources.remove(ended.child.id());
        }
        Some(match (status.code(), status.signal()) {
            (Some(code), _) => Ended::Code(code),
            (None, signal) => Ended::Signal(signal.unwrap_or(0)),
        })
    }

    /// Waits until the process exits.
    pub async fn wait_exit(&self, limit: Duration) -> Result<Ended> {
        let what = format!("node {} to exit", self.id);
        wait_until(&what, limit, || {
            let ended = self.poll_exit();
            async move { ended.context("still running") }
        })
        .await
    }

    /// Deletes the data directory of a stopped node.
    pub fn wipe(&self) -> Result<()> {
        ensure!(!self.is_running(), "node {} is running", self.id);
        let data = self.settings().data;
        fs::remove_dir_all(&data).with_context(|| format!("wipe {}", data.display()))
    }

    /// Copies the data directory of a stopped node.
    pub fn copy_data(&self, to: &Path) -> Result<()> {
        copy_dir(&self.settings().data, to)
    }

    pub(crate) fn kill_now(&self) {
        if let Some(mut running) = held(&self.running).take() {
            self.sources.remove(running.child.id());
            let _ = running.child.kill();
            let _ = running.child.wait();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill_now();
    }
}

/// Copies a directory recursively.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

/// Writes a file with this content.
pub(crate) fn write(path: &Path, content: &str) -> Result<()> {
    let mut file = File::create(path)?;
    Ok(file.write_all(content.as_bytes())?)
}
