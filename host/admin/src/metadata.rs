//! Reads and changes the replicated metadata, mapping failures to HTTP statuses.

use crate::{AdminState, Problem};
use headwater_metadata::{Command, Outcome, Rejection, View};
use headwater_raft::ProposeError;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;

const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// A linearizable read if one completes quickly, otherwise the local view: operators need the API most when there
/// is no quorum.
pub async fn latest_view(state: &AdminState) -> Arc<View> {
    let _ = state.env.timeout(READ_BARRIER_TIMEOUT, state.metadata.barrier()).await;
    state.metadata.view()
}

/// Proposes a command. A redundant command succeeds.
pub async fn propose(state: &AdminState, command: Command) -> Result<Outcome, Problem> {
    check_outcome(state.metadata.propose(command).await)
}

/// Turns a failed or rejected proposal into a problem.
pub fn check_outcome(result: Result<Outcome, ProposeError>) -> Result<Outcome, Problem> {
    match result {
        Ok(Outcome::Rejected(rejection)) => Err(Problem::new(status(&rejection), rejection.to_string())),
        Ok(outcome) => Ok(outcome),
        Err(error @ ProposeError::TooLarge { .. }) => {
            Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()))
        }
        Err(error) => Err(Problem::unavailable(error.to_string())),
    }
}

fn status(rejection: &Rejection) -> StatusCode {
    match rejection {
        Rejection::NoStream(_) | Rejection::NoPolicy(_) => StatusCode::NOT_FOUND,
        Rejection::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
        // This concerns the proposer's own session, so a retry can succeed.
        Rejection::NotRegistered { .. } => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    }
}
