//! The life of a `serve` process: one node, or with `--auto-restore` a second one after an interrupted takeover.

use crate::auto_restore::Succession;
use crate::{Node, NodeError, Settings, exit_if_removed, startup};
use futures_util::FutureExt;
use headwater_env::{BoxFuture, Env};
use headwater_node_api::Exit;
use headwater_raft::internal::TAKEOVER_INTERRUPTED;
use headwater_raft::{Fatal, StartError};
use headwater_store::internal::Stores;
use std::time::Duration;

/// A process that is replaced this soon after it has replaced another may be one of two under a supervisor.
const RIVALRY_WINDOW: Duration = Duration::from_secs(120);
/// How long such a process delays its exit, and so its restart.
const EXIT_DELAY: Duration = Duration::from_secs(30);
/// The listeners of a node close a moment after it has ended.
const REBIND_INTERVAL: Duration = Duration::from_millis(50);
const REBIND_ATTEMPTS: u32 = 100;

/// Starts a node, and serves until `stop` resolves or it may not serve any more. `stores` overrides the configured
/// store.
pub fn run(
    settings: Settings,
    env: Env,
    stores: Option<Stores>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<Exit, NodeError>> {
    let process = Process { settings, env, stores, stop: stop.shared(), succession: Succession::default() };
    Box::pin(process.run())
}

struct Process {
    settings: Settings,
    env: Env,
    stores: Option<Stores>,
    stop: futures_util::future::Shared<BoxFuture<'static, ()>>,
    succession: Succession,
}

impl Process {
    async fn run(mut self) -> Result<Exit, NodeError> {
        let mut ended = self.run_node().await;
        if !self.settings.cluster.auto_restore {
            return ended;
        }
        if let Err(error) = &ended
            && is_interrupted_takeover(error)
        {
            tracing::warn!(%error, "cannot take over from the previous process; restoring from the store instead");
            ended = self.restore_instead().await;
        }
        if matches!(ended, Ok(Exit::Replaced | Exit::Fenced)) && self.succession.had_rival {
            tracing::warn!(
                "replaced soon after starting. If two containers run with --auto-restore, stop one. Exiting in {} s \
                 or on SIGTERM, so that they do not keep replacing each other",
                EXIT_DELAY.as_secs()
            );
            self.env.timeout(EXIT_DELAY, self.stop).await;
        }
        ended
    }

    async fn restore_instead(&mut self) -> Result<Exit, NodeError> {
        self.succession.give_up_takeover();
        for _ in 1..REBIND_ATTEMPTS {
            match self.run_node().await {
                Err(NodeError::Listen { .. }) => self.env.clock.sleep(REBIND_INTERVAL).await,
                ended => return ended,
            }
        }
        self.run_node().await
    }

    async fn serve(&mut self, node: Node) -> Result<Exit, NodeError> {
        let metadata = node.parts.metadata.clone();
        let started = self.env.clock.monotonic();
        let ended = node.run(self.stop.clone()).await;
        let is_old = self.env.clock.monotonic() > started + RIVALRY_WINDOW;
        // Its successor has probably died, so the restart must not wait.
        let has_kept_vote =
            matches!(ended, Ok(Exit::Replaced)) && metadata.status().voters.contains(&metadata.me());
        if is_old || has_kept_vote {
            self.succession.had_rival = false;
        }
        ended
    }

    async fn run_node(&mut self) -> Result<Exit, NodeError> {
        let starting = startup::run_stages(
            self.settings.clone(),
            self.env.clone(),
            self.stores.clone(),
            &mut self.succession,
        );
        let started = tokio::select! {
            biased;
            () = self.stop.clone() => return Ok(Exit::Done),
            started = starting => started,
        };
        match started {
            Ok(node) => self.serve(node).await,
            Err(_) if self.succession.has_lost => {
                tracing::error!("exiting: another process has restored the cluster first");
                Ok(Exit::Fenced)
            }
            Err(error) => exit_if_removed(self.settings.node_id(), error),
        }
    }
}

fn is_interrupted_takeover(error: &NodeError) -> bool {
    match error {
        NodeError::Start(StartError::Join(_) | StartError::NothingToJoin) => true,
        NodeError::Fatal(Fatal::Raft(why)) => why == TAKEOVER_INTERRUPTED,
        _ => false,
    }
}
