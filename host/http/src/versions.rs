//! Refuses the requests that an unfinished upgrade would misread.

use crate::error::{Problem, RETRY_AFTER};
use crate::shared::Shared;
use headwater_node_metadata::NodeId;
use http::StatusCode;
use std::time::Duration;

impl Shared {
    /// Fails unless the cluster has reached `version`, which `feature` needs.
    pub(crate) async fn require_version(
        &self,
        version: u32,
        feature: &str,
        deadline: Duration,
    ) -> Result<(), Problem> {
        if self.log.view().version() < version {
            // The upgrade may just have been finalized through another node.
            self.with_quorum(deadline, self.read_barrier(deadline)).await??;
        }
        if self.log.view().version() >= version {
            return Ok(());
        }
        let detail = format!(
            "{feature} needs cluster version {version}: upgrade every node, then run `headwater upgrade finalize`"
        );
        Err(Problem::new(StatusCode::CONFLICT, "not-finalized", detail))
    }

    /// Fails if a node would silently ignore `feature`, because its release does not support `version`.
    pub(crate) fn require_release(&self, node: NodeId, version: u32, feature: &str) -> Result<(), Problem> {
        let view = self.log.view();
        let live = view.node(node).and_then(|node| node.live.as_ref());
        if live.is_none_or(|live| live.info.max_version() >= version) {
            return Ok(());
        }
        let detail = format!(
            "node {node} serves this stream and runs a release without {feature}; retry after it is upgraded"
        );
        Err(Problem::unavailable(detail, RETRY_AFTER))
    }
}
