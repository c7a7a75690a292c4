//! Runs nginx as a single foreground process.

use crate::eventually;
use crate::watchdog::Watchdog;
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use tokio::net::TcpStream;

/// A running nginx. Dropping it stops the process.
pub struct Nginx {
    process: Child,
    _watchdog: Watchdog,
}

impl Nginx {
    /// Starts nginx in `dir` with this content of the `http` block, and waits for its loopback `port`.
    pub async fn start(dir: &Path, http: &str, port: u16) -> Result<Nginx> {
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|module| format!("{module}_temp_path nginx-{module};"))
            .concat();
        let main = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
        fs::write(dir.join("nginx.conf"), format!("{main} http {{ access_log off; {temporary}\n{http} }}"))?;
        let process = Command::new("nginx")
            .args(["-c", "nginx.conf", "-p"])
            .arg(dir)
            .stderr(File::create(dir.join("nginx.log"))?)
            .spawn()
            .context("cannot start nginx: run `tests/run install`")?;
        let nginx = Nginx { _watchdog: Watchdog::start(&process)?, process };
        eventually("nginx listens", || async { Ok(TcpStream::connect(("127.0.0.1", port)).await?) }).await?;
        Ok(nginx)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
