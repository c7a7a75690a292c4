//! Runs commands of the documentation as a user would, with the binary under test on `PATH`.

use anyhow::{Context, Result, bail, ensure};
use headwater_harness::eventually;
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use tempfile::NamedTempFile;

/// A running script. Dropping it kills every process that it started.
pub struct Shell {
    child: Child,
    output: NamedTempFile,
}

impl Shell {
    pub fn start(script: &str, directory: &Path, variables: &[(&str, String)]) -> Result<Shell> {
        Shell::spawn(Command::new("sh").args(["-ec", script]).stdin(Stdio::null()), directory, variables)
    }

    /// Starts a shell that keeps its variables, functions and jobs from one [`enter`](Shell::enter) to the next.
    pub async fn open(directory: &Path, variables: &[(&str, String)]) -> Result<Shell> {
        let shell = Shell::spawn(Command::new("bash").stdin(Stdio::piped()), directory, variables)?;
        // The shell leads its own process group, and exits if the test is killed.
        shell.enter("trap 'outcome=failed' ERR; trap 'kill -9 -$$' EXIT").await?;
        Ok(shell)
    }

    /// Clears the output, runs the commands, and returns whether all of them succeeded.
    pub async fn enter(&self, commands: &str) -> Result<bool> {
        self.output.as_file().set_len(0)?;
        let mut stdin = self.child.stdin.as_ref().context("the shell runs a script")?;
        writeln!(stdin, "outcome=ok; {{ {commands}\n}} </dev/null; echo \" [finished: $outcome]\"")?;
        self.prints("[finished: ").await.with_context(|| commands.to_owned())?;
        Ok(self.output().contains("[finished: ok]"))
    }

    fn spawn(command: &mut Command, directory: &Path, variables: &[(&str, String)]) -> Result<Shell> {
        let binaries = Path::new(env!("CARGO_BIN_EXE_headwater")).parent().context("no directory")?;
        let output = NamedTempFile::new()?;
        let log = File::options().append(true).open(output.path())?;
        let child = command
            .current_dir(directory)
            .env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH")?))
            .env("no_proxy", "*")
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        Ok(Shell { child, output })
    }

    /// Stdout and stderr so far.
    pub fn output(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap_or_default()
    }

    pub async fn prints(&self, text: &str) -> Result<()> {
        eventually(&format!("the output {text:?}"), || async {
            let output = self.output();
            ensure!(output.contains(text), "{output}");
            Ok(())
        })
        .await
    }

    pub async fn exit(&mut self) -> Result<ExitStatus> {
        let status = eventually("the script to exit", || {
            let status = self.child.try_wait();
            async move {
                match status? {
                    Some(status) => Ok(status),
                    None => bail!("it is running"),
                }
            }
        })
        .await;
        status.with_context(|| self.output())
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Once the script has exited, its id may belong to another process.
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}
