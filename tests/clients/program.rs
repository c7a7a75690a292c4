//! Runs the JavaScript and Python programs in this directory. They take arguments, print lines of JSON, and
//! treat a line on stdin as a signal. Their stderr, which includes the logs of their nodes, becomes the test's.

use anyhow::{Context, Result, bail, ensure};
use headwater_harness::wait::{WAIT_TIMEOUT, wait_until};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;

/// The remedy for a missing tool.
const INSTALL: &str = "run `tests/run install`";

/// A running client program.
pub struct Program {
    name: String,
    child: Child,
    lines: Arc<Mutex<Vec<Value>>>,
    output: JoinHandle<()>,
    errors: JoinHandle<()>,
}

impl Program {
    /// Starts a JavaScript program.
    pub fn node(script: &str, arguments: &[&str]) -> Result<Program> {
        let modules = directory().join("../node_modules");
        let manifest = modules.join("@durable-streams/client/package.json");
        ensure!(manifest.exists(), "the clients from npm are not in {}: {INSTALL}", modules.display());
        Program::start(Path::new("node"), script, arguments)
    }

    /// Starts a Python program, with the packages of `tests/requirements.txt`.
    pub fn python(script: &str, arguments: &[&str]) -> Result<Program> {
        Program::start(&headwater_harness::tools::python()?, script, arguments)
    }

    fn start(interpreter: &Path, script: &str, arguments: &[&str]) -> Result<Program> {
        let mut child = Command::new(interpreter)
            .arg(directory().join(script))
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot run {}: {INSTALL}", interpreter.display()))?;
        let lines = Arc::<Mutex<Vec<Value>>>::default();
        let printed = lines.clone();
        let mut output = BufReader::new(child.stdout.take().context("no output")?).lines();
        let output = tokio::spawn(async move {
            while let Ok(Some(line)) = output.next_line().await {
                let line = serde_json::from_str(&line).unwrap_or(Value::String(line));
                printed.lock().unwrap_or_else(PoisonError::into_inner).push(line);
            }
        });
        let mut errors = BufReader::new(child.stderr.take().context("no stderr")?).split(b'\n');
        let errors = tokio::spawn(async move {
            while let Ok(Some(line)) = errors.next_segment().await {
                eprintln!("{}", String::from_utf8_lossy(&line));
            }
        });
        Ok(Program { name: format!("{script} {}", arguments.join(" ")), child, lines, output, errors })
    }

    /// The lines printed so far.
    pub fn lines(&self) -> Vec<Value> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until `find` matches the printed lines. Fails at once if the program exits first.
    pub async fn wait_for<T>(&mut self, what: &str, find: impl Fn(&[Value]) -> Option<T>) -> Result<T> {
        let what = format!("{}: {what}", self.name);
        let found = wait_until(&what, WAIT_TIMEOUT, || {
            // Not the exit status, because the last lines may be read after the exit.
            let has_ended = self.output.is_finished();
            let found = find(&self.lines());
            async move {
                ensure!(found.is_some() || has_ended, "nothing yet");
                Ok(found)
            }
        });
        match found.await.with_context(|| self.last_lines())? {
            Some(found) => Ok(found),
            None => bail!("{what}: the program exited\n{}", self.diagnostics().await),
        }
    }

    /// Writes a line to the program's stdin.
    pub async fn signal(&mut self) -> Result<()> {
        let input = self.child.stdin.as_mut().context("no input")?;
        input.write_all(b"\n").await?;
        Ok(input.flush().await?)
    }

    /// Waits until the program exits successfully, and returns its last line.
    pub async fn result(mut self) -> Result<Value> {
        let ended = tokio::time::timeout(WAIT_TIMEOUT, self.child.wait()).await;
        let name = self.name.clone();
        let status = match ended {
            Ok(status) => status?,
            Err(_) => {
                let _ = self.child.kill().await;
                bail!("{name} did not exit\n{}", self.diagnostics().await);
            }
        };
        ensure!(status.success(), "{name}: {status}\n{}", self.diagnostics().await);
        let _ = (&mut self.output).await;
        self.lines().pop().with_context(|| format!("{name} printed nothing"))
    }

    /// Kills the program, waits for the rest of its stderr, and returns its last lines.
    async fn diagnostics(&mut self) -> String {
        let _ = self.child.kill().await;
        let _ = (&mut self.errors).await;
        self.last_lines()
    }

    fn last_lines(&self) -> String {
        let lines = self.lines();
        let last = lines.iter().rev().take(5).rev().map(|line| line.to_string().chars().take(300).collect());
        last.collect::<Vec<String>>().join("\n")
    }
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients")
}
