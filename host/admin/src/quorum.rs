//! Fails changes early while there is no quorum, and names the unreachable voters.

use crate::{AdminState, Problem};
use headwater_node_stream::log::unless_no_quorum;
use std::pin::pin;
use std::time::Duration;

/// Longer than a read barrier, so that a handler can report a more specific error.
const GRACE: Duration = Duration::from_secs(6);

/// Refuses a change before it is proposed, so that it cannot take effect when the quorum returns.
pub(crate) fn require(state: &AdminState) -> Result<(), Problem> {
    state.metadata.no_quorum().map_or(Ok(()), |error| Err(Problem::unavailable(error.to_string())))
}

/// Ends a change that is still waiting when the quorum is found to be lost.
pub(crate) async fn limit_wait<T>(
    state: &AdminState,
    change: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let result = unless_no_quorum(&state.metadata, &state.env, GRACE, pin!(change)).await;
    result.map_err(|error| Problem::unavailable(format!("{error}; the change may still take effect")))?
}
