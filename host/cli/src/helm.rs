//! What differs in a pod of the Helm chart, where only a Job can run `headwater restore`.

use crate::output::format::sanitize;
use anyhow::{Result, bail};
use headwater_node_recovery::Restore;

/// Where the manual has the steps.
pub const RESTORE_STEPS: &str = "docs/kubernetes.md#restore";

/// Whether the chart has started this process.
pub fn is_in_chart() -> bool {
    std::env::var_os("HEADWATER_HELM_RELEASE").is_some_and(|release| !release.is_empty())
}

/// Leads from an error that advises a restore to the steps for it.
pub fn with_restore_steps(message: String) -> String {
    if is_in_chart() && message.contains("`headwater restore") && !message.contains(RESTORE_STEPS) {
        return format!("{message} (with Helm, see {RESTORE_STEPS})");
    }
    message
}

/// Fails if any old node responds. Nobody confirms the Job's restore, and such a node may only be waiting for its peers.
pub async fn check_all_stopped(restore: &Restore) -> Result<()> {
    if let Some((node, address)) = restore.survivors().await?.first() {
        bail!(
            "cannot restore: node {node} still responds at {}. Nothing was changed. Scale its StatefulSet to zero \
             first, as in {RESTORE_STEPS}",
            sanitize(address)
        );
    }
    Ok(())
}
