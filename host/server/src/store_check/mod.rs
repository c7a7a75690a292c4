//! Keeps a node from serving on a copy of the store, or on an older state of it. A copy has the same cluster id,
//! so bootstrapping cannot tell. The contract is in `docs/design/store-identity.md`.
//!
//! - `position`: before Raft starts, the archive must reach as far as this data directory has seen it
//! - `peers`, `verdict`: before each registration, the peers must see what this node writes
//! - `contents`: if no peer serves yet, the store must have the newest objects of the metadata
//! - `wal_store`: the last two for a separate WAL store
//! - `watch`: while the node serves, a store must keep what it has made durable

mod contents;
mod peers;
pub mod position;
mod verdict;
pub mod wal_store;
pub mod watch;

pub use peers::respond;

use crate::{Components, NodeError};
use headwater_metadata::NodeId;
use headwater_raft::StartError;
use headwater_store::StoreError;
use std::collections::BTreeSet;
use std::time::Duration;
use verdict::Verdict;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the store is known to be the cluster's, and fails if it is known not to be.
pub async fn verify(parts: &Components) -> Result<(), NodeError> {
    // Planted bug: see tests/simulation/workloads/planted.rs.
    headwater_env::fail_point!("bug.skip_store_check", {
        return Ok(());
    });
    let (mut differed, mut logged) = (false, None);
    loop {
        let verdict = match parts.metadata.barrier().await {
            Ok(()) => peers::compare(parts).await,
            Err(error) => Verdict::Undecided(error.to_string()),
        };
        // Exiting needs two rounds in a row, each with its own marker.
        let is_confirmed = std::mem::replace(&mut differed, matches!(verdict, Verdict::Different(_)));
        let cause = match verdict {
            Verdict::InUse => return Ok(()),
            Verdict::Agreed => match contents::find_missing(parts).await {
                Ok(None) => return Ok(()),
                Ok(Some(object)) => return Err(outdated(&format!("it lacks {object}")).into()),
                Err(error) => Some(error.to_string()),
            },
            Verdict::Different(nodes) if is_confirmed => return Err(different(&nodes).into()),
            Verdict::Different(_) => None,
            Verdict::Undecided(cause) => Some(cause),
        };
        if let Some(cause) = cause.filter(|cause| logged.as_ref() != Some(cause)) {
            tracing::warn!(cause, "cannot register yet: verifying that --store is the cluster's store");
            logged = Some(cause);
        }
        parts.env.clock.sleep(RETRY_INTERVAL).await;
    }
}

fn different(nodes: &BTreeSet<NodeId>) -> StartError {
    StartError::Refused(format!(
        "--store is a copy, not the store of {}. Serving from it would lose acknowledged appends. Set --store and \
         its endpoint variables as on the other nodes. To move the cluster, stop all nodes, copy the store and \
         start them all on the copy",
        verdict::list(nodes)
    ))
}

fn outdated(evidence: &str) -> StoreError {
    StoreError::Failed {
        what: "match the metadata".into(),
        reason: format!(
            "{evidence}, so it is an older copy of the cluster's store. Set --store to the current store, or copy \
             that again while all nodes are stopped. If only this copy is left, run \
             `headwater restore --older-copy` on it with an empty data directory, which discards the later changes"
        ),
    }
}
