//! Applies the `--label` flags that have changed since the node first registered. From cluster version 23, its
//! registration does that.

use crate::Components;
use headwater_node_admin_api::values;
use headwater_node_metadata::{Command, Outcome, Session};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Retries until the node's labels have every flag that no operator has overridden. Other labels stay.
pub(crate) async fn apply_changed(parts: Arc<Components>, session: Session) {
    while let Some(labels) = wanted(&parts) {
        let command =
            Command::SetNode { node: parts.node, slots: None, labels: Some(labels.clone()), draining: None };
        match parts.metadata.under(session).propose(command).await {
            Ok(Outcome::Rejected(error)) => return tracing::warn!(%error, "failed to apply --label"),
            Ok(_) => return tracing::info!(?labels, "applied the changed --label"),
            Err(error) => tracing::debug!(%error, "failed to apply --label; retrying"),
        }
        parts.env.clock.sleep(RETRY_INTERVAL).await;
    }
}

/// All labels that the node should have, unless it has them.
fn wanted(parts: &Components) -> Option<BTreeMap<String, String>> {
    let view = parts.metadata.view();
    let node = view.node(parts.node)?;
    let changed = view.ignored_labels(node);
    if changed.is_empty() {
        return None;
    }

    let mut labels = BTreeMap::clone(&node.labels);
    labels.extend(changed);
    let checked = values::labels(Vec::from_iter(labels));
    checked.inspect_err(|error| tracing::warn!(%error, "failed to apply --label")).ok()
}
