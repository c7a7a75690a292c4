//! Three nodes with TLS, tokens, forwarding and `locality`, on MinIO with the WAL in PostgreSQL.

use crate::stream::MARKER;
use anyhow::{Result, ensure};
use headwater_harness::Cluster;
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::postgres::Postgres;
use headwater_harness::tools::release_binary;
use std::path::PathBuf;
use tokio::process::Command;

/// The node that is paused but never restarted, so that a leak accumulates in it.
pub const SURVIVOR: u64 = 1;
pub const PREFIX: &str = "/endurance/";
const WAL_TABLE: &str = "wal";

pub struct Deployment {
    pub cluster: Cluster,
    /// For the streams below [`PREFIX`].
    pub token: String,
    binary: PathBuf,
}

pub struct Stores {
    pub minio: Minio,
    pub postgres: Postgres,
}

impl Deployment {
    pub async fn start() -> Result<(Deployment, Stores)> {
        let binary = release_binary().unwrap_or_else(|| env!("CARGO_BIN_EXE_headwater").into());
        let postgres = Postgres::start().await?;
        let cluster = headwater_harness::cluster!()
            .tls()
            .admin_token("the-admin-token-of-the-endurance-test")
            .arg("--auth", "required")
            .arg("--routing", "forward")
            .arg("--memory-limit", "256MiB")
            .each(postgres.as_wal_store(WAL_TABLE))
            .prepare()
            .await?;
        let minio = Minio::start(cluster.dir()).await?;
        for node in cluster.nodes() {
            node.configure(|settings| {
                settings.binary = Some(binary.clone());
                settings.store = STORE_URL.to_owned();
                settings.env.extend(minio.environment());
            });
        }
        cluster.start_all().await?;
        cluster.formed().await?;

        let mut deployment = Deployment { cluster, token: String::new(), binary };
        let create = ["token", "create", "--prefix", PREFIX, "--allow", "create,append,read,delete,list"];
        deployment.token = deployment.command(&create).await?.trim().to_owned();
        deployment.command(&["policy", "push", "builtin:locality", "--name", "locality"]).await?;
        deployment.command(&["policy", "activate", "locality"]).await?;
        deployment.command(&["rebalance", "--auto", "on", "--cooldown", "30s"]).await?;
        Ok((deployment, Stores { minio, postgres }))
    }

    /// Runs a command that must succeed, with the credentials of a node. Returns its output.
    pub async fn command(&self, args: &[&str]) -> Result<String> {
        let node = self.cluster.node(SURVIVOR);
        let mut command = Command::new(&self.binary);
        command.args(args).envs(node.settings().env).env_remove("HEADWATER_WAL_STORE").kill_on_drop(true);
        command.env("HEADWATER_ADMIN_URL", node.admin().base()).env("HEADWATER_URL", node.base());
        command.env("HEADWATER_CA_FILE", self.cluster.ca_file()).env("HEADWATER_TOKEN", &self.token);
        let output = command.output().await?;
        let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        ensure!(output.status.success(), "headwater {} failed: {stdout}{stderr}", args[0]);
        Ok(stdout)
    }

    pub fn backup_url(&self) -> String {
        format!("file://{}", self.cluster.dir().join("backup").display())
    }
}

impl Stores {
    /// Counts the data objects in MinIO, and the WAL groups in PostgreSQL that hold records. Identities, seals and
    /// the metadata archive outlive all streams.
    pub async fn count_stream_data(&self) -> Result<[usize; 2]> {
        let objects = self.minio.keys().iter().filter(|key| key.starts_with("data/")).count();
        let query = format!("SELECT count(*) FROM {WAL_TABLE} WHERE position('{MARKER}' IN contents) > 0");
        Ok([objects, self.postgres.sql(&query).await?.parse()?])
    }
}
