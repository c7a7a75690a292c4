//! The deadline of a takeover. A predecessor can respond and still be unable to hand over, as when its key for the
//! store was revoked. One deadline covers every step that needs it.

use crate::{Components, NodeError};
use headwater_node_raft::StartError;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Copying the metadata takes long if there is much of it. Raft notices much sooner if the predecessor is gone.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Resolves if a single node has not got its predecessor's vote in time. It must then restore.
pub(crate) async fn overdue(parts: &Components) -> NodeError {
    let metadata = &parts.metadata;
    // The entry that adds this member follows all earlier ones.
    let has_metadata = || {
        let status = metadata.status();
        status.voters.contains(&status.me) || status.learners.contains(&status.me)
    };
    let is_done = !parts.settings.mode().restores_itself()
        || (holds_within(parts, COPY_TIMEOUT, has_metadata).await
            && holds_within(parts, HANDOVER_TIMEOUT, || metadata.is_sole_voter()).await);
    if is_done {
        return std::future::pending().await;
    }
    metadata.require_restore();
    StartError::Join("it responds, but has not handed over in time".to_owned()).into()
}

/// Counts checks instead of time, so that a pause of this process does not count.
async fn holds_within(parts: &Components, timeout: Duration, condition: impl Fn() -> bool) -> bool {
    for _ in 0..timeout.as_millis() / CHECK_INTERVAL.as_millis() {
        if condition() {
            return true;
        }
        parts.env.clock.sleep(CHECK_INTERVAL).await;
    }
    condition()
}
