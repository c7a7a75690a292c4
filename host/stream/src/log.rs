//! The interface to the replicated metadata, as a trait so that tests can use an in-memory log.
//!
//! A command whose outcome matters is retried until it gets a response. Such commands carry ids and epochs,
//! and a session's entries apply in order, so a retry is harmless and completes after the first attempt is
//! reflected in the local view. Callers must check the view, not just the response.

use headwater_env::{Backoff, BoxFuture, Env};
use headwater_metadata::{Command, LogPoint, Outcome, RetiredBy, StreamId, View};
use headwater_raft::{Metadata, NoQuorum, NotArchived, ProposeError, Unavailable};
use headwater_store::Store;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The replicated metadata.
pub trait Log: Send + Sync + 'static {
    /// The local view.
    fn view(&self) -> Arc<View>;
    /// The last entry in the local view, if it is known.
    fn reached(&self) -> Option<LogPoint>;
    /// Notifies when a view is published.
    fn views(&self) -> watch::Receiver<u64>;
    /// Proposes a command for the session and waits until the local view reflects it.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
    /// Waits until the local view contains everything committed before the call.
    fn barrier(&self) -> BoxFuture<'_, Result<(), Unavailable>>;
    /// Why the session ended.
    fn session_end(&self) -> watch::Receiver<Option<RetiredBy>>;
    /// Waits until the metadata archive, if there is one, covers a committed index.
    #[doc(hidden)]
    fn archive(&self, _index: u64) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(async { Ok(()) })
    }
    /// Waits until the metadata archive, if there is one, covers all observable changes in the local view.
    #[doc(hidden)]
    fn archive_observable(&self) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(async { Ok(()) })
    }
    /// Whether the creation of a stream or offset lineage is known to be archived.
    #[doc(hidden)]
    fn is_archived(&self, _id: StreamId) -> bool {
        false
    }
    /// The unreachable voters, if they prevent a quorum.
    #[doc(hidden)]
    fn no_quorum(&self) -> Option<NoQuorum> {
        None
    }
}

impl Log for Metadata {
    fn view(&self) -> Arc<View> {
        Metadata::view(self)
    }

    fn reached(&self) -> Option<LogPoint> {
        Metadata::reached(self)
    }

    fn views(&self) -> watch::Receiver<u64> {
        Metadata::views(self)
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(Metadata::propose(self, command))
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(Metadata::barrier(self))
    }

    fn session_end(&self) -> watch::Receiver<Option<RetiredBy>> {
        Metadata::session_end(self)
    }

    fn archive(&self, index: u64) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(Metadata::archive(self, index))
    }

    fn archive_observable(&self) -> BoxFuture<'_, Result<(), NotArchived>> {
        Box::pin(Metadata::archive_observable(self))
    }

    fn is_archived(&self, id: StreamId) -> bool {
        Metadata::is_archived(self, id)
    }

    fn no_quorum(&self) -> Option<NoQuorum> {
        Metadata::no_quorum(self)
    }
}

/// Returns whether objects that the local view no longer needs may be deleted. Must precede every deletion.
///
/// Archives the view and advances the store's GC watermark, so that neither a restore nor a node runs on older
/// metadata. Returns false on failure and during a backup.
pub async fn note_reached(log: &dyn Log, store: &Store) -> bool {
    let Some(reached) = log.reached() else { return false };
    if let Err(why) = log.archive(reached.index).await {
        tracing::debug!(%why, "deferring deletion");
        return false;
    }
    if let Err(why) = store.note_reached(reached).await {
        tracing::debug!(%why, "failed to write the GC watermark; deferring deletion");
        return false;
    }
    !log.view().is_pinned()
}

/// Runs `operation`, and cancels it if the quorum is found to be lost after `grace`. It may still take effect.
#[doc(hidden)]
pub async fn unless_no_quorum<T>(
    log: &dyn Log,
    env: &Env,
    grace: Duration,
    mut operation: impl Future<Output = T> + Unpin,
) -> Result<T, NoQuorum> {
    let mut delay = grace;
    loop {
        if let Some(output) = env.timeout(delay, &mut operation).await {
            return Ok(output);
        }
        if let Some(error) = log.no_quorum() {
            return Err(error);
        }
        delay = Duration::from_millis(250);
    }
}

/// Retries a proposal until it has an outcome. Fails if the session has ended or the command can never be
/// proposed. The outcome is that of the last attempt, so callers must check the view.
pub async fn settle(log: &dyn Log, env: &Env, command: Command) -> Result<Outcome, ProposeError> {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        match log.propose(command.clone()).await {
            Ok(outcome) => return Ok(outcome),
            Err(ProposeError::Unavailable(_) | ProposeError::Unknown) => backoff.wait(env).await,
            Err(error) => return Err(error),
        }
    }
}
