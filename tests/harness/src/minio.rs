//! A real MinIO server on loopback, with one bucket.

use crate::watchdog::Watchdog;
use crate::{ports, tools, wait_until};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A store URL in the bucket.
pub const STORE_URL: &str = "s3://headwater/test";
const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";
const REGION: &str = "eu-west-1";

/// A running server.
pub struct Minio {
    child: Child,
    _watchdog: Watchdog,
    endpoint: String,
}

impl Minio {
    /// Starts a server with its data and log in `directory`.
    pub async fn start(directory: &Path) -> Result<Minio> {
        let address = format!("127.0.0.1:{}", ports::reserve());
        let log = File::create(directory.join("minio.log"))?;
        let child = Command::new(tools::minio()?)
            .args(["server", "--address", &address])
            .arg(directory.join("minio"))
            .env_clear()
            .env("HOME", directory)
            .envs([("MINIO_UPDATE", "off"), ("MINIO_CALLHOME_ENABLE", "off"), ("MINIO_BROWSER", "off")])
            .envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)])
            .env("MINIO_SITE_REGION", REGION)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start MinIO")?;
        let minio =
            Minio { _watchdog: Watchdog::start(&child)?, child, endpoint: format!("http://{address}") };
        wait_until("MinIO", Duration::from_secs(60), || minio.put_bucket("", "")).await?;
        Ok(minio)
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

    /// Enables versioning on the bucket.
    pub async fn enable_versioning(&self) -> Result<()> {
        let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.put_bucket("?versioning=", body).await
    }

    async fn put_bucket(&self, query: &str, body: &str) -> Result<()> {
        let output = tokio::process::Command::new("curl")
            .args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "30", "-X", "PUT"])
            .args(["--aws-sigv4", &format!("aws:amz:{REGION}:s3")])
            .args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")])
            .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: application/xml"])
            .args(["--data-binary", body, &format!("{}/headwater{query}", self.endpoint)])
            .output()
            .await?;
        ensure!(output.status.success(), "cannot configure the bucket: {output:?}");
        Ok(())
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
