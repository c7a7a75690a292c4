//! The binary as a container runs it: configured by variables, which the commands of `docker exec` share.

mod access;
#[cfg(target_os = "linux")]
mod addresses;
#[cfg(target_os = "linux")]
mod default_acl;
mod json_log;
mod probe;
mod variables;
#[cfg(target_os = "linux")]
mod volumes;

use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{eventually, ports, test_dir};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

struct Container {
    dir: PathBuf,
    variables: BTreeMap<&'static str, String>,
    /// The program and its first arguments.
    entrypoint: Vec<&'static str>,
}

impl Container {
    fn new() -> Result<Container> {
        let mut container = Container {
            dir: test_dir()?,
            variables: BTreeMap::new(),
            entrypoint: vec![env!("CARGO_BIN_EXE_headwater")],
        };
        fs::create_dir(container.path("volume"))?;
        fs::create_dir(container.path("tmp"))?;

        let admin = format!("127.0.0.1:{}", ports::reserve());
        container.set("HEADWATER_SINGLE", "true");
        container.set("HEADWATER_STORE", container.path("store"));
        container.set("HEADWATER_APP_TOKEN", TOKEN);
        container.set("HEADWATER_ADMIN", &admin);
        container.set("HEADWATER_ADMIN_URL", admin);
        container.set("HEADWATER_PEER", "127.0.0.1:0");
        container.set("PORT", ports::reserve().to_string());
        container.set("TMPDIR", container.path("tmp"));
        Ok(container)
    }

    fn set(&mut self, name: &'static str, value: impl Into<String>) {
        self.variables.insert(name, value.into());
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.entrypoint[0]);
        command.args(&self.entrypoint[1..]).args(line.split_whitespace());
        command.env_clear().envs(&self.variables).current_dir(self.path("volume")).kill_on_drop(true);
        command
    }

    fn spawn(&self, flags: &str) -> Result<Child> {
        let mut command = self.command(&format!("serve --exit-with-stdin {flags}"));
        Ok(command.stdin(Stdio::piped()).stderr(fs::File::create(self.path("node.log"))?).spawn()?)
    }

    /// Starts the node, and waits until `headwater probe ready` passes.
    async fn start(&self, flags: &str) -> Result<Child> {
        let node = self.spawn(flags)?;
        self.wait_for("probe ready").await?;
        Ok(node)
    }

    /// Repeats a command until it succeeds.
    async fn wait_for(&self, line: &str) -> Result<String> {
        eventually(line, || self.exec(line, 0)).await.with_context(|| self.log())
    }

    /// Runs a command that must exit with `code`, and returns all that it prints.
    async fn exec(&self, line: &str, code: i32) -> Result<String> {
        let output = timeout(WAIT_TIMEOUT, self.command(line).output()).await??;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(code), "{line}: {}: {text}", output.status);
        ensure!(!text.contains(TOKEN), "{line} shows a secret: {text}");
        Ok(text)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("node.log")).unwrap_or_default()
    }
}

fn expect_text(text: &str, expected: &str) -> Result<()> {
    ensure!(text.contains(expected), "expected `{expected}` in: {text}");
    Ok(())
}
