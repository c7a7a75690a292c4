//! A real MinIO server on loopback, with one bucket.

use crate::watchdog::Watchdog;
use crate::{eventually, files_below, ports, tools};
use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A store URL in the bucket.
pub const STORE_URL: &str = "s3://headwater/test";
const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";
const REGION: &str = "eu-west-1";

/// A server.
pub struct Minio {
    process: Option<(Child, Watchdog)>,
    directory: PathBuf,
    endpoint: String,
}

impl Minio {
    /// Starts a server with its data and log in `directory`.
    pub async fn start(directory: &Path) -> Result<Minio> {
        let endpoint = format!("http://127.0.0.1:{}", ports::reserve());
        let mut minio = Minio { process: None, directory: directory.to_owned(), endpoint };
        minio.spawn()?;
        eventually("MinIO", || minio.call("PUT", "", "")).await?;
        Ok(minio)
    }

    /// Kills the server if it is running, and starts it with the same data and port.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill();
        self.spawn()?;
        eventually("MinIO", || self.call("GET", "?location=", "")).await
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        if let Some((mut child, _watchdog)) = self.process.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let (child, _) = self.process.as_ref().context("MinIO is not running")?;
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    /// The keys of all objects below [`STORE_URL`], from the server's files.
    pub fn keys(&self) -> Vec<String> {
        let root = self.directory.join("minio/headwater/test");
        let key = |file: &PathBuf| {
            Some(file.strip_prefix(&root).ok()?.to_str()?.strip_suffix("/xl.meta")?.to_owned())
        };
        files_below(&root).iter().filter_map(key).collect()
    }

    fn spawn(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.directory.join("minio.log"))?;
        let child = Command::new(tools::minio()?)
            .args(["server", "--address", self.endpoint.trim_start_matches("http://")])
            .arg(self.directory.join("minio"))
            .env_clear()
            .env("HOME", &self.directory)
            .envs([("MINIO_UPDATE", "off"), ("MINIO_CALLHOME_ENABLE", "off"), ("MINIO_BROWSER", "off")])
            .envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)])
            .env("MINIO_SITE_REGION", REGION)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start MinIO")?;
        let watchdog = Watchdog::start(&child)?;
        self.process = Some((child, watchdog));
        Ok(())
    }

    /// The variables that give a client access.
    pub fn environment(&self) -> BTreeMap<String, String> {
        let variables = [
            // This name takes precedence over any other endpoint in the environment.
            ("AWS_ENDPOINT_URL_S3", self.endpoint.as_str()),
            ("AWS_METADATA_ENDPOINT", self.endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ("AWS_REGION", REGION),
        ];
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// The server's URL.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Lets unsigned requests do anything in the bucket.
    pub(crate) async fn allow_anonymous_access(&self) -> Result<()> {
        let resources = ["arn:aws:s3:::headwater", "arn:aws:s3:::headwater/*"];
        let statement =
            json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": resources });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
        self.call("PUT", "?policy=", &policy.to_string()).await
    }

    /// Sets the bucket's versioning to `Enabled` or `Suspended`.
    pub async fn set_versioning(&self, status: &str) -> Result<()> {
        let body = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.call("PUT", "?versioning=", &body).await
    }

    /// Sends a request for the bucket.
    async fn call(&self, method: &str, query: &str, body: &str) -> Result<()> {
        let output = tokio::process::Command::new("curl")
            .args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "30", "-X", method])
            .args(["--aws-sigv4", &format!("aws:amz:{REGION}:s3")])
            .args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")])
            .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: application/xml"])
            .args(["--data-binary", body, &format!("{}/headwater{query}", self.endpoint)])
            .output()
            .await?;
        ensure!(output.status.success(), "{method} of the bucket failed: {output:?}");
        Ok(())
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.kill();
    }
}
