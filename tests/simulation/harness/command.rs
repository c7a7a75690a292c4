//! Runs `headwater` commands on the machine `operator`, on the simulated network, disk and clock.

use super::{ADMIN_PORT, Cluster, machine};
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::ExitCode;

const OPERATOR: &str = "operator";

/// What a command has printed, and its exit code.
#[derive(Debug)]
pub struct Output {
    pub code: u8,
    pub stdout: String,
    pub stderr: String,
}

impl Cluster {
    /// Runs a command with exactly these arguments.
    pub async fn run_command(&self, args: &[&str]) -> Result<Output> {
        let output = Box::pin(headwater_node_cli::capture::run(args, self.world.env(OPERATOR))).await;
        let code =
            (0..=u8::MAX).find(|code| ExitCode::from(*code) == output.status).context("no exit code")?;
        Ok(Output { code, stdout: String::from_utf8(output.stdout)?, stderr: output.stderr })
    }

    /// Runs a command against a node's admin listener.
    pub async fn try_command(&self, node: u64, args: &[&str]) -> Result<Output> {
        // The admin API rejects host names, to prevent DNS rebinding.
        let addresses = self.world.env(OPERATOR).net.resolve(&machine(node)).await?;
        let admin = format!("http://{}:{ADMIN_PORT}", addresses[0]);
        self.run_command(&[args, &["--admin", &admin]].concat()).await
    }

    /// Like [`Cluster::try_command`], but the command must succeed. Returns its stdout.
    pub async fn command(&self, node: u64, args: &[&str]) -> Result<String> {
        let output = self.try_command(node, args).await?;
        ensure!(output.code == 0, "{args:?}: {output:?}");
        Ok(output.stdout)
    }

    /// Writes a file that commands can read.
    pub fn write_operator_file(&self, path: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        let disk = self.world.env(OPERATOR).disk;
        let path = Path::new(path);
        disk.create_dir_all(path.parent().context("the path has no directory")?)?;
        Ok(disk.write_atomic(path, contents.as_ref())?)
    }
}
