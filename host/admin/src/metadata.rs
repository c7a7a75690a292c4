//! Reads and changes the replicated metadata, mapping failures to HTTP statuses.

use crate::{AdminState, Problem};
use headwater_node_metadata::{Command, Digest, Outcome, Rejection, View};
use headwater_node_raft::ProposeError;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;

const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough for a working store, and keeps a repair within a second if the store is down.
const URGENT_ARCHIVE_TIMEOUT: Duration = Duration::from_millis(700);

/// A linearizable read if one completes quickly, otherwise the local view: operators need the API most when there
/// is no quorum.
pub(crate) async fn latest_view(state: &AdminState) -> Arc<View> {
    let _ = state.env.timeout(READ_BARRIER_TIMEOUT, state.metadata.barrier()).await;
    state.metadata.view()
}

/// Proposes a command and waits until it is archived. A redundant command succeeds.
pub(crate) async fn propose(state: &AdminState, command: Command) -> Result<Outcome, Problem> {
    // Operators need these while the store is down. They are archived when it returns.
    let is_urgent = matches!(
        command,
        Command::Evict { .. }
            | Command::RollBackPolicy { .. }
            | Command::CancelTransfer { .. }
            | Command::SetAutoRebalance(headwater_node_metadata::AutoRebalance { enabled: false, .. })
    ) || command.as_activate() == Some(Digest::BUILTIN);
    crate::quorum::require(state)?;
    let result = state.metadata.propose(crate::audit::authored(command)).await;
    // A rejection waits too: it may be the response to a retry.
    if result.is_ok() && is_urgent {
        state.env.timeout(URGENT_ARCHIVE_TIMEOUT, wait_for_archive(state)).await;
    } else if result.is_ok() {
        wait_for_archive(state).await?;
    }
    check_outcome(result)
}

/// Waits until a restore would keep the changes in the local view, even without the WAL store.
pub(crate) async fn wait_for_archive(state: &AdminState) -> Result<(), Problem> {
    let archived = state.metadata.archive(state.metadata.last_observable()).await;
    archived
        .map_err(|error| Problem::unavailable(format!("{error}; the change may be in effect, so retry it")))
}

/// Turns a failed or rejected proposal into a problem.
pub(crate) fn check_outcome(result: Result<Outcome, ProposeError>) -> Result<Outcome, Problem> {
    match result {
        Ok(Outcome::Rejected(rejection)) => Err(rejected(&rejection)),
        Ok(outcome) => Ok(outcome),
        Err(error @ ProposeError::TooLarge { .. }) => {
            Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()))
        }
        Err(error) => Err(Problem::unavailable(error.to_string())),
    }
}

pub(crate) fn rejected(rejection: &Rejection) -> Problem {
    Problem::rejected(status(rejection), rejection)
}

fn status(rejection: &Rejection) -> StatusCode {
    match rejection {
        Rejection::NoStream(_) | Rejection::NoPolicy(_) | Rejection::NoPin(_) | Rejection::NoToken(_) => {
            StatusCode::NOT_FOUND
        }
        Rejection::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
        Rejection::Invalid(_) => StatusCode::BAD_REQUEST,
        // This concerns the proposer's own session, so a retry can succeed.
        Rejection::NotRegistered { .. } => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    }
}
