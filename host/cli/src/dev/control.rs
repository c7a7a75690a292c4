//! `headwater dev kill` and `headwater dev restart`.
//!
//! They reach `dev` through a socket in its directory. Reading stdin instead would suspend a background job.

use crate::local_cluster::LocalCluster;
use crate::output::out;
use anyhow::{Context, Result, anyhow, bail};
use clap::Subcommand;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

const SOCKET: &str = "dev.sock";
const MAX_MESSAGE_BYTES: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The text to print, or the cause of a failure.
type Response = Result<String, String>;

#[derive(Subcommand, Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum NodeCommand {
    /// Kill a node of the running development cluster, as in a crash.
    Kill {
        /// Node id.
        id: u16,
    },
    /// Start a node of the running development cluster again. If it still runs, it is killed first.
    Restart {
        /// Node id.
        id: u16,
    },
}

impl fmt::Display for NodeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeCommand::Kill { id } => write!(f, "kill node {id}"),
            NodeCommand::Restart { id } => write!(f, "restart node {id}"),
        }
    }
}

/// Sends a command to the `dev` that uses `dir`, and prints the outcome.
pub(crate) async fn request(dir: &Path, command: NodeCommand) -> Result<Exit> {
    let mut stream = UnixStream::connect(dir.join(SOCKET)).await.map_err(|error| {
        anyhow!(
            "cannot {command}: found no running cluster in {}: {error}. Start `headwater dev`, or pass its --dir",
            dir.display()
        )
    })?;
    let stopped = || format!("cannot {command}: `headwater dev` did not respond; see its output");
    send(&mut stream, &command).await.with_context(stopped)?;
    let response: Response = receive(&mut stream).await.with_context(stopped)?;
    let outcome = response.map_err(|cause| anyhow!("cannot {command}: {cause}"))?;
    out!("{outcome}");
    Ok(Exit::Done)
}

/// Receives and executes the commands in `dev`.
pub(crate) struct Control {
    env: Env,
    path: PathBuf,
    listener: Option<UnixListener>,
    killed: BTreeSet<u16>,
}

impl Control {
    /// Only reports a failure, because the cluster works without the socket.
    pub(crate) async fn listen(env: &Env, dir: &Path) -> Control {
        let path = dir.join(SOCKET);
        // A killed `dev` leaves its socket behind.
        if UnixStream::connect(&path).await.is_err() {
            let _ = env.disk.remove(&path);
        }
        let listener = UnixListener::bind(&path);
        if let Err(error) = &listener {
            note!(
                "cannot listen on {}: {error}. To use `dev kill` and `dev restart`, choose another --dir",
                path.display()
            );
        }
        Control { env: env.clone(), path, listener: listener.ok(), killed: BTreeSet::new() }
    }

    /// Whether a node was killed on request and has not been restarted.
    pub(crate) fn expects_restart(&self) -> bool {
        !self.killed.is_empty()
    }

    /// Waits for a connection. Cancel safe.
    pub(crate) async fn accept(&self) -> UnixStream {
        let Some(listener) = &self.listener else { return std::future::pending().await };
        loop {
            match listener.accept().await {
                Ok((stream, _)) => return stream,
                Err(_) => self.env.clock.sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Executes the connection's command.
    pub(crate) async fn serve(&mut self, mut stream: UnixStream, cluster: &mut LocalCluster) {
        let received = self.env.timeout(REQUEST_TIMEOUT, receive::<NodeCommand>(&mut stream)).await;
        let Some(Ok(command)) = received else { return };
        let response: Response = self.execute(command, cluster).await.map_err(|error| format!("{error:#}"));
        if let Ok(outcome) = &response {
            note!("{outcome}");
        }
        let _ = send(&mut stream, &response).await;
    }

    async fn execute(&mut self, command: NodeCommand, cluster: &mut LocalCluster) -> Result<String> {
        let (NodeCommand::Kill { id } | NodeCommand::Restart { id }) = command;
        let count = cluster.nodes.len();
        let Some(index) = cluster.nodes.iter().position(|node| node.id == id) else {
            bail!("no such node; choose an id from 1 to {count}");
        };
        let was_running = cluster.children[index].try_wait()?.is_none();
        if was_running {
            cluster.children[index].kill().await?;
        }
        if matches!(command, NodeCommand::Kill { .. }) {
            self.killed.insert(id);
            return Ok(format!("node {id} {}", if was_running { "was killed" } else { "is already down" }));
        }
        cluster.restart(index).await?;
        let pid = cluster.children[index].id().unwrap_or_default();
        let state = if cluster.running() <= count / 2 {
            "has started, but too many others are down: restart them too"
        } else {
            match self.env.timeout(READY_TIMEOUT, cluster.wait_node_ready(index)).await {
                Some(Ok(())) => "is ready",
                Some(Err(_)) => bail!("it failed to start; see its log in the output of `headwater dev`"),
                None => "has started, but is not ready yet: run `headwater doctor`",
            }
        };
        self.killed.remove(&id);
        Ok(format!("node {id} {state} (pid {pid})"))
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        if self.listener.is_some() {
            let _ = self.env.disk.remove(&self.path);
        }
    }
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    Ok(stream.write_all(line.as_bytes()).await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> Result<T> {
    let line = BufReader::new(stream.take(MAX_MESSAGE_BYTES)).lines().next_line().await?;
    Ok(serde_json::from_str(&line.context("the connection was closed")?)?)
}
