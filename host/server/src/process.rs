//! The life of a `serve` process: one node, or with `--auto-restore` another one after a failed attempt.

use crate::sockets::Sockets;
use crate::start::standby::{self, History, Hold};
use crate::start::{self, RetryReason, StartFailure};
use crate::{Node, NodeError, Settings, exit_if_removed};
use futures_util::FutureExt;
use futures_util::future::{Shared, join};
use headwater_node_admin_api::Exit;
use headwater_node_env::{BoxFuture, Env};
use headwater_node_raft::{DirError, Fatal, StartError};
use headwater_node_store::Stores;
use std::time::Duration;

/// A process that is replaced this soon after it has replaced another may be one of two under a supervisor.
const RIVALRY_WINDOW: Duration = Duration::from_secs(120);
/// How long such a process delays its exit, and so its restart.
const EXIT_DELAY: Duration = Duration::from_secs(30);
/// How much longer than `--drain-timeout` a stop may take with `--single`.
const STOP_MARGIN: Duration = Duration::from_millis(1500);
/// The same, including the notice to a standby.
const NOTICE_MARGIN: Duration = Duration::from_millis(1800);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts a node, and serves until `stop` resolves or it may not serve any more. `stores` overrides the configured
/// store.
pub fn run(
    settings: Settings,
    env: Env,
    stores: Option<Stores>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, anyhow::Result<Exit>> {
    let clock = env.clock.clone();
    let stop = stop.map(move |()| clock.monotonic()).boxed().shared();
    let process = Process { settings, env, stores, stop, sockets: None, history: History::default() };
    Box::pin(process.run())
}

struct Process {
    settings: Settings,
    env: Env,
    stores: Option<Stores>,
    /// Resolves with the time at which the process was asked to stop.
    stop: Shared<BoxFuture<'static, Duration>>,
    sockets: Option<Sockets>,
    history: History,
}

/// How an attempt to run the node has ended.
enum Outcome {
    /// The process exits with this result.
    Ended(Result<Exit, NodeError>),
    /// A single node was replaced by a process that it may itself have replaced just before.
    Rival(Exit),
    /// With `--single`, another process serves instead. An attempt that lost before it could register has no nonce.
    StandBy { nonce: Option<u128> },
    /// With `--single`, the attempt has not begun, because others like it have failed.
    Held(Hold),
    /// A single node cannot continue with its data directory.
    Retry(RetryReason, NodeError),
}

impl Process {
    async fn run(mut self) -> anyhow::Result<Exit> {
        let result = self.run_attempts().await;
        self.sockets = None;

        if let Some(responder) = &self.history.responder {
            let mut deadline = self.env.clock.monotonic() + NOTICE_TIMEOUT;
            if let Some(asked) = self.stop.peek() {
                deadline = deadline.min(*asked + self.settings.process.drain_timeout + NOTICE_MARGIN);
            }
            let is_clean = result.is_ok();
            let recorded = async { is_clean && responder.record_success().await };
            self.env.timeout_at(deadline, join(recorded, responder.announce_exit())).await;
        }
        result
    }

    async fn run_attempts(&mut self) -> anyhow::Result<Exit> {
        let mut last = None;
        loop {
            last = match self.attempt(last).await {
                Outcome::Ended(result) => return Ok(result?),
                Outcome::Rival(exit) => {
                    self.delay_exit().await;
                    return Ok(exit);
                }
                Outcome::StandBy { nonce } => {
                    self.history.replaced = nonce.or(self.history.replaced);
                    self.stand_by(None).await?;
                    Some(RetryReason::Replaced)
                }
                Outcome::Held(hold) => {
                    self.stand_by(Some(hold)).await?;
                    self.history.vacancy.is_some().then_some(RetryReason::Replaced)
                }
                // That attempt was a restore, which is the last resort.
                Outcome::Retry(_, error) if matches!(last, Some(RetryReason::Outdated(_))) => {
                    return Err(error.into());
                }
                Outcome::Retry(retry_reason, error) => {
                    tracing::warn!(
                        cause = cause_of(&error),
                        "cannot continue with the data directory; replacing it"
                    );
                    self.history.end_attempt();
                    Some(retry_reason)
                }
            };
        }
    }

    async fn attempt(&mut self, retry_reason: Option<RetryReason>) -> Outcome {
        let settings = self.settings.clone();
        let starting = start::run_stages(
            settings,
            self.env.clone(),
            self.stores.clone(),
            retry_reason,
            &mut self.sockets,
            &mut self.history,
        );
        let started = tokio::select! {
            biased;
            _ = self.stop.clone() => return Outcome::Ended(Ok(Exit::Done)),
            started = starting => started,
        };

        match started {
            Ok(node) if self.settings.mode().restores_itself() => self.serve_as_only_node(node).await,
            Ok(node) => {
                self.sockets = None;
                Outcome::Ended(node.run(self.stop.clone().map(drop)).await)
            }
            Err(StartFailure::Failed(error)) => {
                Outcome::Ended(exit_if_removed(self.settings.node_id(), error))
            }
            Err(StartFailure::Retry(retry_reason, error)) => Outcome::Retry(retry_reason, error),
            Err(StartFailure::Held(hold)) => Outcome::Held(hold),
            Err(StartFailure::Declined(error)) => {
                tracing::error!(
                    "cannot serve again: {error}. If no other container runs, restart this one first"
                );
                Outcome::StandBy { nonce: None }
            }
            Err(StartFailure::Preempted) => {
                standby::log_replacement(&self.settings, "another process has restored the cluster first");
                if standby::is_enabled(&self.settings) {
                    Outcome::StandBy { nonce: None }
                } else {
                    Outcome::Rival(Exit::Fenced)
                }
            }
        }
    }

    async fn serve_as_only_node(&mut self, node: Node) -> Outcome {
        let metadata = node.parts.metadata.clone();
        let nonce = node.parts.nonce;
        let may_have_displaced = node.may_have_displaced;

        let started = self.env.clock.monotonic();
        let exit = match self.run_until_stopped(node).await {
            Ok(exit @ (Exit::Replaced | Exit::Fenced)) => exit,
            Err(error) if metadata.needs_restore() => {
                return Outcome::Retry(RetryReason::Outdated(metadata.status().cluster), error);
            }
            result => return Outcome::Ended(result),
        };

        let status = metadata.status();
        if standby::is_enabled(&self.settings) && !metadata.view().is_removed(status.me.node) {
            return Outcome::StandBy { nonce: Some(nonce) };
        }

        let is_young = self.env.clock.monotonic() <= started + RIVALRY_WINDOW;
        // Its successor has probably died then, so the restart must not wait.
        let has_kept_vote = exit == Exit::Replaced && status.voters.contains(&status.me);
        if may_have_displaced && is_young && !has_kept_vote {
            Outcome::Rival(exit)
        } else {
            Outcome::Ended(Ok(exit))
        }
    }

    /// With `--single`, abandons a stop that takes too long. Like a kill, that loses nothing.
    async fn run_until_stopped(&mut self, node: Node) -> Result<Exit, NodeError> {
        let audit = node.started.audit.clone();
        let stop = async {
            self.stop.clone().await;
            self.sockets = None;
        };
        let overdue = async {
            self.stop.clone().await;
            self.env.clock.sleep(self.settings.process.drain_timeout + STOP_MARGIN).await;
            audit.finish_repair().await;
        };

        tokio::select! {
            biased;
            result = node.run(stop) => result,
            () = overdue, if self.settings.mode().is_container() => {
                tracing::warn!("timed out shutting down; the next start recovers the streams from the WAL");
                Ok(Exit::Done)
            }
        }
    }

    /// Returns when the next attempt is due, or when the process is asked to stop, which that attempt then sees.
    async fn stand_by(&mut self, hold: Option<Hold>) -> Result<(), NodeError> {
        let Process { settings, env, stores, stop, sockets, history } = self;
        let responder = history.responder.clone();
        history.end_attempt();
        // A start that has served and was then replaced has not failed.
        let recorded = async {
            if let Some(responder) = responder {
                responder.record_success().await;
            }
        };
        let waiting = Box::pin(start::stand_by(settings, env, stores.clone(), hold, sockets, history));
        tokio::select! {
            biased;
            _ = stop.clone() => Ok(()),
            ((), result) = join(recorded, waiting) => result,
        }
    }

    async fn delay_exit(&mut self) {
        self.sockets = None;
        tracing::warn!(
            "replaced soon after starting. If two containers run with --auto-restore, stop one. Exiting in {} s \
             or on SIGTERM, so that they do not keep replacing each other",
            EXIT_DELAY.as_secs()
        );
        self.env.timeout(EXIT_DELAY, self.stop.clone()).await;
    }
}

/// The cause of a retry, without the remedies for a cluster of several nodes.
fn cause_of(error: &NodeError) -> String {
    match error {
        NodeError::Dir(DirError::Damaged { path, why })
        | NodeError::Start(StartError::Dir(DirError::Damaged { path, why })) => {
            format!("{}: {why}", path.display())
        }
        NodeError::Start(StartError::Join(why)) => {
            format!("cannot take over from the previous process: {why}")
        }
        NodeError::Start(StartError::NothingToJoin) => "the previous process has disappeared".to_owned(),
        NodeError::Start(StartError::Behind(_)) => "it is older than the store".to_owned(),
        NodeError::Start(StartError::Refused(why)) | NodeError::Fatal(Fatal::Raft(why)) => why.clone(),
        error => error.to_string(),
    }
}
