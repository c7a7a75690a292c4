//! What differs in a pod of the Helm chart, where only a Job can run `headwater restore`.

use crate::output::format::sanitize;
use anyhow::{Error, Result, anyhow};
use headwater_node_restore::{Restore, RestoreBlocked};

/// Where the manual has the steps.
pub(crate) const RESTORE_STEPS: &str = "docs/kubernetes.md#restore";

/// Whether the chart has started this process.
pub(crate) fn is_in_chart() -> bool {
    std::env::var_os("HEADWATER_HELM_RELEASE").is_some_and(|release| !release.is_empty())
}

/// Leads from an error that advises a restore to the steps for it.
pub(crate) fn with_restore_steps(message: String) -> String {
    if is_in_chart() && message.contains("`headwater restore") && !message.contains(RESTORE_STEPS) {
        return format!("{message} (with Helm, see {RESTORE_STEPS})");
    }
    message
}

/// Fails if any old node responds. Nobody confirms the Job's restore, and such a node may only be waiting for its peers.
pub(crate) async fn check_all_stopped(restore: &Restore) -> Result<()> {
    if let Some((node, address)) = restore.survivors().await?.first() {
        return Err(refusal(&format!("cannot restore: node {node} still responds at {}", sanitize(address))));
    }
    Ok(())
}

/// Gives the error of a restore's plan a remedy that works in a Job, which has no other directory and can stop no node.
pub(crate) fn explain_plan_error(error: Error) -> Error {
    match error.downcast_ref::<RestoreBlocked>() {
        Some(blocked) if is_in_chart() => refusal(blocked.cause()),
        _ => error,
    }
}

fn refusal(cause: &str) -> Error {
    anyhow!(
        "{cause}. Nothing was changed. Scale to zero first, and set the old volumes aside, as in {RESTORE_STEPS}. A \
         cluster that works needs no restore"
    )
}
