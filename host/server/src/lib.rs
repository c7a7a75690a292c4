//! Builds a node from its configuration, runs it and shuts it down.
//!
//! `process.rs` is the life of a `serve` process. It starts a node (`start/`), which verifies the store
//! (`store_check/`), registers a session (`session.rs`) and then serves (`serving.rs`).

#![warn(unreachable_pub)]

mod addresses;
mod archive;
mod audit;
mod callbacks;
mod components;
pub mod config;
mod credentials;
mod initial_policy;
pub mod input;
mod labels;
mod memory;
mod metering;
mod peer_rtt;
mod peer_service;
pub mod policy_source;
mod policy_sync;
mod process;
mod raise;
mod removal;
mod retries;
pub mod secret;
mod serving;
mod session;
mod settings;
mod sockets;
mod start;
mod store_check;
mod store_probe;
mod tls;
mod wal_store;

pub use components::Components;
pub use headwater_node_admin::Notice;
pub use headwater_node_control::used_memory;
pub use headwater_node_raft::DirError;
pub use initial_policy::PolicyFlags;
pub use memory::MemoryLimit;
pub use process::run;
pub(crate) use removal::exit_if_removed;
pub use session::SessionError;
pub use settings::{Platform, Settings, SingleDefaults};
pub use start::{BootstrapError, start};
pub use tls::PeerTlsFlags;

use crate::config::ConfigError;
use headwater_node_admin_api::{Exit, Phase};
use headwater_node_env::{BoxFuture, Listener};
use headwater_node_metadata::Epoch;
use headwater_node_raft::{Fatal, StartError};
use headwater_node_store::StoreError;
use headwater_node_traces::Exporter;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Why a node did not start, or ended with an error.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Invalid configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A file with a secret.
    #[error("{0}")]
    Secret(String),
    /// The data directory.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// A listener.
    #[error("{flag}: {error}")]
    Listen {
        /// The setting that named the address.
        flag: &'static str,
        /// The underlying error.
        error: io::Error,
    },
    /// The store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Bootstrapping or joining failed.
    #[error(transparent)]
    Belong(#[from] BootstrapError),
    /// A restore has failed for good.
    #[error("cannot restore from the store: {0:#}")]
    NotRestored(anyhow::Error),
    /// The engines of policies.
    #[error("policies: {0}")]
    Policies(String),
    /// The metadata log.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The session.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The raft member stopped while the node ran.
    #[error("node stopped: {0}")]
    Fatal(Fatal),
}

/// A node that has started and waits to be run.
pub struct Node {
    parts: Arc<Components>,
    client: Arc<dyn Listener>,
    epoch: Epoch,
    /// Whether another process of this node may have been serving when it started.
    may_have_displaced: bool,
    started: serving::Started,
    initial_policy: initial_policy::InitialPolicy,
    tasks: JoinSet<()>,
    traces: Option<Exporter>,
}

/// The addresses that a node really listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// For clients.
    pub client: SocketAddr,
    /// For other nodes.
    pub peer: SocketAddr,
}

impl Node {
    /// The node's components.
    pub fn parts(&self) -> &Arc<Components> {
        &self.parts
    }

    /// The addresses that it really listens on.
    pub fn addresses(&self) -> Addresses {
        Addresses { client: self.client.local(), peer: self.parts.metadata.listening() }
    }

    /// Serves until `stop` resolves or the node may not serve any more.
    pub async fn run(self, stop: impl Future<Output = ()>) -> Result<Exit, NodeError> {
        // `stop` stays on this side of a channel, because it is generic and need not be `Send`.
        let (sender, stopped) = oneshot::channel();
        let mut running = self.run_until(stopped);
        tokio::select! {
            biased;
            () = stop => drop(sender),
            ended = &mut running => return ended,
        }
        running.await
    }

    fn run_until(self, stopped: oneshot::Receiver<()>) -> BoxFuture<'static, Result<Exit, NodeError>> {
        Box::pin(self.serve(stopped))
    }

    async fn serve(self, stopped: oneshot::Receiver<()>) -> Result<Exit, NodeError> {
        let Node { parts, started, client, epoch, initial_policy, mut tasks, traces, .. } = self;
        // A single node may outlive its session, so its port must respond until it is asked to stop.
        let mut kept_client = parts.settings.mode().restores_itself().then(|| client.clone());
        let stop = async {
            stopped.await.unwrap_or_default();
            kept_client = None;
        };

        let metering = metering::Metering::load(parts.clone());
        let serving =
            Box::pin(serving::serve(&parts, &started, &metering, client, epoch, initial_policy, stop));
        let ended = tokio::select! {
            biased;
            ended = removal::exit_when_removed(&parts, serving) => ended,
            () = archive::superseded(&parts, &started.archiver) => Ok(Exit::Fenced),
            error = start::takeover::overdue(&parts) => Err(error),
            never = metering.run() => match never {},
        };
        metering.save().await;

        // A node that was removed, was replaced by a restore or needs one may not have seen its session end.
        if matches!(ended, Ok(Exit::Fenced)) || parts.metadata.needs_restore() {
            serving::abandon_streams(&parts).await;
        }

        let ended = ended.or_else(|why| {
            let exit = match &why {
                NodeError::Fatal(Fatal::PlaceTaken) | NodeError::Session(SessionError::Replaced { .. }) => {
                    Exit::Replaced
                }
                NodeError::Fatal(Fatal::Differs(_)) => Exit::Differs,
                _ => return Err(why),
            };
            if exit == Exit::Replaced {
                start::standby::log_replacement(&parts.settings, why);
            } else {
                tracing::error!("exiting: {why}");
            }
            Ok(exit)
        });

        parts.frontend.stop();
        let mut unavailable = JoinSet::new();
        if let Some(client) = kept_client {
            let process = parts.frontend.process_routes().clone();
            unavailable.spawn(headwater_node_http::listen_without_node(client, parts.env.clone(), process));
        }
        if let Ok(exit) = &ended {
            parts.phase.send_replace(Phase::Ended(*exit));
        }

        // Concurrently, so that a slow collector does not delay the handover of the leadership.
        let leave = async {
            if matches!(ended, Ok(Exit::Done)) {
                parts.metadata.announce_stop().await;
            }
            // Until then, this node may still lead: its successor needs the archiver, and its supervisor `/health`.
            parts.metadata.step_down().await;
            tasks.abort_all();
            parts.metadata.shutdown().await;
        };
        match traces {
            Some(traces) => tokio::join!(leave, traces.shutdown()).0,
            None => leave.await,
        }
        ended
    }
}
