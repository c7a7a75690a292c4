//! Helpers for the users of a [`Log`].
//!
//! A command whose outcome matters is retried until it gets a response. Such commands carry ids and epochs,
//! and a session's entries apply in order, so a retry is harmless and completes after the first attempt is
//! reflected in the local view. Callers must check the view, not just the response.

use headwater_node_env::{Backoff, Env};
use headwater_node_metadata::{Command, Outcome};
use headwater_node_raft::{NoQuorum, ProposeError};
use std::time::Duration;

#[doc(inline)]
pub use headwater_node_raft::Log;

/// Runs `operation`, and cancels it if the quorum is found to be lost after `grace`. It may still take effect.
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
